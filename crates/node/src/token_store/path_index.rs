//! The index of tokens by the path that has created them, for lists and revocations of leases by prefix.
//!
//! A key has the namespace, a code for each part of the path, and the token's hash. Storage keys are not encrypted, so a code
//! is an HMAC: first of the part in lower case, because users' names ignore case, and then of its spelling. The index only
//! names candidates, and its readers check the records.

use bytes::Bytes;

use super::RecordWriter;
use holdfast_backend::logical::Result;
use holdfast_backend::token::{Entry, Hash, Salt, keys};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind};
use holdfast_raft::barrier::BarrierTxn;
use holdfast_raft::state::State;

/// Nodes of earlier versions create tokens without this index.
pub const CLUSTER_VERSION: u32 = 8;

/// Further parts of a path have no code.
pub const PARTS_MAX: usize = 16;

/// The first byte of a code. The byte 0 follows the last code.
const PART: u8 = 1;

/// Length of a code without its spelling, and with it.
const FOLDED_BYTES: usize = 7;
pub const CODE_BYTES: usize = FOLDED_BYTES + 3;

/// The key of the last token that [`add_old_tokens`] has read; empty when it has finished.
const CURSOR: &[u8] = &[Kind::TokenPath as u8];

/// Returns a part of a path as users' names compare: in lower case, and without repeated spaces.
pub fn fold(part: &str) -> String {
    part.split_whitespace().collect::<Vec<_>>().join(" ").to_lowercase()
}

fn code(salt: &Salt, part: &str) -> [u8; CODE_BYTES] {
    let (folded, mut code) = (fold(part), [0; CODE_BYTES]);
    code[0] = PART;
    code[1..FOLDED_BYTES].copy_from_slice(&salt.hash(&format!("path\n{folded}"))[..FOLDED_BYTES - 1]);
    if folded != part {
        code[FOLDED_BYTES..].copy_from_slice(&salt.hash(&format!("spelling\n{part}"))[..CODE_BYTES - FOLDED_BYTES]);
    }
    code
}

/// Returns the beginning of the keys of the paths that begin with these parts, in this spelling.
pub fn prefix<'a>(salt: &Salt, namespace: NamespaceId, parts: impl Iterator<Item = &'a str>) -> Vec<u8> {
    let mut prefix = [CURSOR, &namespace.number().to_be_bytes()].concat();
    parts.take(PARTS_MAX).for_each(|part| prefix.extend(code(salt, part)));
    prefix
}

pub fn key(salt: &Salt, hash: &Hash, entry: &Entry) -> Bytes {
    let prefix = prefix(salt, NamespaceId::new(entry.namespace), entry.path.split('/'));
    [prefix.as_slice(), &[0], hash].concat().into()
}

/// Returns the token of a key; `None` for the cursor.
pub fn parse_key(key: &[u8]) -> Option<Hash> {
    key.last_chunk().copied()
}

/// Returns the beginning that a key shares with all others in its folder below `prefix`; `None` if it is in no folder.
pub fn folder_of<'a>(key: &'a [u8], prefix: &[u8]) -> Option<&'a [u8]> {
    (key.get(prefix.len()) == Some(&PART)).then(|| key.get(..prefix.len() + CODE_BYTES))?
}

/// Returns the beginnings of the keys below `folder` in all spellings that tokens have, in order.
pub async fn spellings(state: &State, salt: &Salt, namespace: NamespaceId, folder: &str) -> Result<Vec<Vec<u8>>> {
    let mut found = vec![prefix(salt, namespace, std::iter::empty())];
    for part in folder.split_terminator('/').take(PARTS_MAX) {
        for known in std::mem::take(&mut found) {
            let mut from = [&known, &code(salt, part)[..FOLDED_BYTES]].concat();
            let to = schema::prefix_end(&from);
            while let Some(spelling) = state.keys(&from, &to, 1).await?.first().and_then(|key| folder_of(key, &known)) {
                from = schema::prefix_end(spelling);
                found.push(spelling.to_vec());
            }
        }
    }
    Ok(found)
}

/// Returns whether every token is in the index. That is not so after an upgrade, or the restore of an older backup.
pub async fn is_complete(txn: &mut BarrierTxn) -> Result<bool> {
    Ok(txn.get_untracked(CURSOR).await?.is_some_and(|cursor| cursor.is_empty()))
}

/// For a state whose tokens were all created with the index.
pub fn mark_complete(txn: &mut impl RecordWriter) {
    txn.put(Bytes::from_static(CURSOR), b"");
}

/// Adds a page of the tokens from before [`CLUSTER_VERSION`]. Returns whether there was any work.
pub async fn add_old_tokens(txn: &mut BarrierTxn, salt: &Salt, page: usize) -> Result<bool> {
    let all = [Kind::Token as u8];
    let from = match txn.get(CURSOR).await? {
        Some(last) if last.is_empty() => return Ok(false),
        Some(last) => schema::key_after(&last),
        None => all.to_vec(),
    };
    // Requests change tokens all the time, but never their paths. So the commit checks only the keys of their accessors,
    // which end with them.
    let (tokens, mut found) = (txn.scan_untracked(&from, &schema::prefix_end(&all), page).await?, Vec::new());
    for (stored, record) in &tokens {
        let entry = Entry::decode(stored, record)?;
        if let Some(hash) = keys::parse_token(stored).filter(|_| !entry.orphaning) {
            found.push((hash, keys::accessor(&salt.hash(&entry.accessor)), key(salt, &hash, &entry)));
        }
    }
    txn.prefetch(found.iter().map(|(_, accessor, _)| accessor.clone()).collect()).await?;
    for (hash, accessor, key) in found {
        if txn.get(&accessor).await?.is_some() || super::get(txn, &hash).await?.is_some() {
            txn.put(key, b"");
        }
    }
    txn.raw_txn().require_cluster_version(CLUSTER_VERSION);
    txn.put(Bytes::from_static(CURSOR), tokens.get(page - 1).map_or(&[][..], |(last, _)| last));
    Ok(true)
}
