//! Creates, revokes, renews and uses tokens within a transaction. These functions take the HMAC of an id, never the id.

pub mod batch;
pub mod imported;
pub mod path_index;
pub mod queues;

use crate::record_writer::RecordWriter;
use holdfast_backend::token::{Entry, Hash, Salt, keys};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema;
use holdfast_base::runtime::UnixTime;
use holdfast_raft::barrier::{BarrierError, BarrierTxn};

/// Creates a token. The caller has checked that the token does not exist and that its parent is valid.
pub fn create(txn: &mut impl RecordWriter, salt: &Salt, hash: &Hash, entry: &Entry) {
    assert_eq!(entry.namespace, txn.namespace().number(), "a token of another namespace");
    txn.put_record(keys::token(hash), entry);
    if let Some(key) = namespace_index_key(hash, entry) {
        txn.put(key, b"");
    }
    txn.put(keys::accessor(&salt.hash(&entry.accessor)), hash);
    txn.put(path_index::key(salt, hash, entry), b"");
    if let Some(parent) = &entry.parent {
        txn.put(keys::child(parent, hash), b"");
    }
    if let Some(expires) = entry.expires {
        txn.put(queue_key(entry, keys::expiry(expires, hash)), b"");
    }
}

fn queue_key(entry: &Entry, key: bytes::Bytes) -> bytes::Bytes {
    queues::key_in(NamespaceId::new(entry.namespace), key)
}

fn namespace_index_key(hash: &Hash, entry: &Entry) -> Option<bytes::Bytes> {
    let namespace = NamespaceId::new(entry.namespace);
    (!namespace.is_root()).then(|| keys::of_namespace(namespace, hash))
}

/// Returns a valid token's record. Returns `None` also for a revoked token whose children are being made orphans.
///
/// # Errors
/// If the store or the barrier fails.
pub async fn get(txn: &mut BarrierTxn, hash: &Hash) -> Result<Option<Entry>, BarrierError> {
    Ok(get_including_revoked(txn, hash).await?.filter(|entry| !entry.orphaning))
}

/// Does the same as [`get`], but also returns the record of a revoked token.
///
/// # Errors
/// If the store or the barrier fails.
pub async fn get_including_revoked(txn: &mut BarrierTxn, hash: &Hash) -> Result<Option<Entry>, BarrierError> {
    let key = keys::token(hash);
    match txn.get(&key).await? {
        None => Ok(None),
        Some(bytes) => Ok(Some(Entry::decode(&key, &bytes)?)),
    }
}

/// Finds the token of an accessor, among those of the transaction's namespace.
///
/// # Errors
/// If the store or the barrier fails.
pub async fn find_by_accessor(
    txn: &mut BarrierTxn,
    salt: &Salt,
    accessor: &str,
) -> Result<Option<(Hash, Entry)>, BarrierError> {
    let Some(bytes) = txn.get(&keys::accessor(&salt.hash(accessor))).await? else { return Ok(None) };
    let hash: Hash = bytes.as_ref().try_into().map_err(|_| BarrierError::Format)?;
    let found = get(txn, &hash).await?;
    let is_own = |entry: &Entry| entry.namespace == txn.namespace().number();
    Ok(found.filter(is_own).map(|entry| (hash, entry)))
}

/// Replaces the record, and moves the token in the index by expiry.
pub fn update(txn: &mut BarrierTxn, hash: &Hash, old: &Entry, new: &Entry) {
    if old.expires != new.expires {
        if let Some(expires) = old.expires {
            txn.delete(queue_key(old, keys::expiry(expires, hash)));
        }
        if let Some(expires) = new.expires {
            txn.put(queue_key(new, keys::expiry(expires, hash)), b"");
        }
    }
    txn.put_record(keys::token(hash), new);
}

/// Revokes a token. The commit makes it and all its descendants invalid, because a token is valid only as long as its
/// parents are. Background work then removes their records and the token's cubbyhole.
pub fn revoke(txn: &mut BarrierTxn, salt: &Salt, hash: &Hash, entry: &Entry) {
    remove_record(txn, salt, hash, entry);
    begin_revocation(txn, NamespaceId::new(entry.namespace), hash);
}

/// Marks a deleted token, so that background work removes its children, leases and cubbyhole.
pub fn begin_revocation(txn: &mut BarrierTxn, namespace: NamespaceId, hash: &Hash) {
    revocation_keys(namespace, hash).into_iter().for_each(|key| txn.put(key, b""));
}

/// Reverses [`begin_revocation`].
pub fn finish_revocation(txn: &mut BarrierTxn, namespace: NamespaceId, hash: &Hash) {
    revocation_keys(namespace, hash).into_iter().for_each(|key| txn.delete(key));
}

fn revocation_keys(namespace: NamespaceId, hash: &Hash) -> Vec<bytes::Bytes> {
    let [mark, of_child] = queues::revocation_flags(hash);
    if namespace.is_root() { vec![mark] } else { vec![queues::key_in(namespace, mark), of_child] }
}

/// Returns whether the revocation of a token of any namespace is unfinished.
///
/// # Errors
/// If the store or the barrier fails.
pub async fn is_being_revoked(txn: &mut BarrierTxn, hash: &Hash) -> Result<bool, BarrierError> {
    let [of_root, of_child] = queues::revocation_flags(hash);
    Ok(txn.get(&of_root).await?.is_some() || txn.get(&of_child).await?.is_some())
}

/// Does the same as [`revoke`], for background work. With `is_bare` (the token has no children and no cubbyhole), no
/// work is left for this token, so that removing a tree needs only one commit per page.
pub fn revoke_in_background(txn: &mut BarrierTxn, salt: &Salt, hash: &Hash, entry: &Entry, is_bare: bool) {
    match is_bare {
        true => remove_record(txn, salt, hash, entry),
        false => revoke(txn, salt, hash, entry),
    }
}

/// Revokes a token whose children stay valid. Its record stays, marked as invalid, until background work has made all
/// children orphans.
pub fn revoke_before_orphaning(txn: &mut BarrierTxn, salt: &Salt, hash: &Hash, entry: &Entry) {
    remove_record(txn, salt, hash, entry);
    let left = Entry { orphaning: true, parent: None, expires: None, ..entry.clone() };
    txn.put_record(keys::token(hash), &left);
    txn.put(queue_key(entry, keys::orphaning_marker(hash)), b"");
}

/// Removes the parent of the tokens in `children`, which are keys of [`keys::child`].
///
/// # Errors
/// If the store or the barrier fails.
pub async fn make_orphans(txn: &mut BarrierTxn, children: &[bytes::Bytes]) -> Result<(), BarrierError> {
    for key in children {
        txn.delete(key.clone());
        let Some(hash) = keys::parse_child(key) else { continue };
        if let Some(old) = get(txn, &hash).await? {
            update(txn, &hash, &old, &Entry { parent: None, ..old.clone() });
        }
    }
    Ok(())
}

/// Returns how many of these children [`make_orphans`] can rewrite in half a log entry. The first one always counts.
///
/// # Errors
/// If the store or the barrier fails.
pub async fn orphans_per_commit(
    txn: &mut BarrierTxn,
    children: &[bytes::Bytes],
    entry_bytes_max: usize,
) -> Result<usize, BarrierError> {
    let mut bytes = 0;
    for (index, key) in children.iter().enumerate() {
        let Some(hash) = keys::parse_child(key) else { continue };
        bytes += txn.get(&keys::token(&hash)).await?.map_or(0, |record| record.len());
        if bytes > entry_bytes_max / 2 {
            return Ok(index.max(1));
        }
    }
    Ok(children.len())
}

/// Removes a token's record and index entries.
pub fn remove_record(txn: &mut BarrierTxn, salt: &Salt, hash: &Hash, entry: &Entry) {
    txn.delete(keys::token(hash));
    if let Some(key) = namespace_index_key(hash, entry) {
        txn.delete(key);
    }
    txn.delete(keys::accessor(&salt.hash(&entry.accessor)));
    txn.delete(path_index::key(salt, hash, entry));
    if let Some(expires) = entry.expires {
        txn.delete(queue_key(entry, keys::expiry(expires, hash)));
    }
    if let Some(parent) = &entry.parent {
        txn.delete(keys::child(parent, hash));
    }
}

/// Returns at most `limit` tokens of the transaction's namespace that have expired at `now`, ordered by expiry.
///
/// # Errors
/// If the store fails.
pub async fn list_expired(
    txn: &mut BarrierTxn,
    now: UnixTime,
    limit: u32,
) -> Result<Vec<(UnixTime, Hash)>, BarrierError> {
    let from = queues::key_in(txn.namespace(), schema::key(schema::Kind::TokenExpiry, b""));
    let to = queues::key_in(txn.namespace(), keys::expiry_upper_bound(now));
    let found = txn.scan_keys(&from, &to, limit).await?;
    Ok(found.iter().filter_map(|key| queues::parse_expiry(key)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_raft::barrier::testing::Store;
    use holdfast_raft::command::Outcome;

    const SALT: Salt = Salt([7; 32]);
    const PARENT: Hash = [1; 32];
    const CHILD: Hash = [2; 32];

    fn entry(accessor: &str, parent: Option<Hash>, expires: Option<UnixTime>) -> Entry {
        Entry { accessor: accessor.into(), parent, expires, ..Entry::default() }
    }

    async fn store_with_token_tree() -> Store {
        let mut store = Store::new().await;
        let mut txn = store.begin();
        create(&mut txn, &SALT, &PARENT, &entry("p", None, None));
        create(&mut txn, &SALT, &CHILD, &entry("c", Some(PARENT), Some(UnixTime(50))));
        store.commit(txn).await;
        store
    }

    #[tokio::test]
    async fn a_token_is_found_by_accessor_and_expiry_and_leaves_nothing() {
        let mut store = store_with_token_tree().await;
        let mut txn = store.begin();
        let (hash, old) = find_by_accessor(&mut txn, &SALT, "c").await.unwrap().unwrap();
        assert_eq!((hash, old.parent), (CHILD, Some(PARENT)));
        assert_eq!(list_expired(&mut txn, UnixTime(49), 9).await.unwrap(), []);
        assert_eq!(list_expired(&mut txn, UnixTime(50), 9).await.unwrap(), [(UnixTime(50), CHILD)]);

        let renewed = Entry { expires: Some(UnixTime(90)), ..old.clone() };
        update(&mut txn, &CHILD, &old, &renewed);
        store.commit(txn).await;
        let mut txn = store.begin();
        assert_eq!(list_expired(&mut txn, UnixTime(89), 9).await.unwrap(), []);
        assert_eq!(list_expired(&mut txn, UnixTime(90), 9).await.unwrap(), [(UnixTime(90), CHILD)]);

        revoke_in_background(&mut txn, &SALT, &CHILD, &renewed, true);
        store.commit(txn).await;
        let left = store.keys().await;
        assert_eq!(left[..2], [keys::token(&PARENT), keys::accessor(&SALT.hash("p"))]);
        assert!(matches!(&left[2..], [by_path] if by_path.ends_with(&PARENT)), "{left:?}");
    }

    #[tokio::test]
    async fn indexing_old_tokens_conflicts_with_a_removal_but_not_with_a_renewal() {
        for is_removed in [false, true] {
            let mut store = store_with_token_tree().await;
            let (mut job, mut request) = (store.begin(), store.begin());
            assert!(path_index::add_old_tokens(&mut job, &SALT, 9).await.unwrap());
            let old = get(&mut request, &CHILD).await.unwrap().unwrap();
            match is_removed {
                true => remove_record(&mut request, &SALT, &CHILD, &old),
                false => update(&mut request, &CHILD, &old, &Entry { expires: Some(UnixTime(90)), ..old.clone() }),
            }
            store.commit(request).await;
            assert_eq!(matches!(store.commit(job).await, Outcome::Conflict { .. }), is_removed);
        }
    }

    #[tokio::test]
    async fn children_of_a_revoked_token_can_become_orphans() {
        let mut store = store_with_token_tree().await;
        let mut txn = store.begin();
        let parent = get(&mut txn, &PARENT).await.unwrap().unwrap();
        revoke_before_orphaning(&mut txn, &SALT, &PARENT, &parent);
        store.commit(txn).await;
        let mut txn = store.begin();
        assert_eq!(get(&mut txn, &PARENT).await.unwrap(), None);
        assert!(get_including_revoked(&mut txn, &PARENT).await.unwrap().is_some_and(|left| left.orphaning));
        assert!(find_by_accessor(&mut txn, &SALT, "p").await.unwrap().is_none());

        make_orphans(&mut txn, &[keys::child(&PARENT, &CHILD)]).await.unwrap();
        store.commit(txn).await;
        let mut txn = store.begin();
        assert_eq!(get(&mut txn, &CHILD).await.unwrap().unwrap().parent, None);
        assert!(!store.keys().await.contains(&keys::child(&PARENT, &CHILD)));
    }
}
