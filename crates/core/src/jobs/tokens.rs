//! Background jobs for tokens: expiry, unfinished revocations, orphaning, tidying. Each step is one small commit that
//! fails if the Raft term has changed. Marks in the state hold the progress, so the next active node continues there.

use bytes::Bytes;

use crate::Core;
use crate::jobs::backlog::{Queue, Step};
use crate::jobs::gate::ExpiryIndex;
use crate::jobs::leases::expire_token_leases;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::token::{Hash, keys};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::failpoint::mark_if;
use holdfast_kv::cubbyhole;
use holdfast_node::lease;
use holdfast_node::state::UnsealedKeys;
use holdfast_node::token_store::{self, queues};
use holdfast_raft::barrier::BarrierTxn;

/// A step under the pressure of a backlog takes this many pages, because it waits for its commit much longer than it works.
const PRESSED_PAGES: usize = 5;

/// Returns the size of a step, and whether it lets requests run between two tokens.
fn step_size(core: &Core, queue: Queue, page: usize) -> (usize, bool) {
    if core.backlogs.is_pressed(|other| other == queue) { (PRESSED_PAGES * page, false) } else { (page, true) }
}

/// Deletes a page of a namespace's expired tokens, in the order in which they expired.
pub(crate) async fn expire_tokens(
    core: &Core,
    unsealed: &UnsealedKeys,
    namespace: NamespaceId,
    term: u64,
    page: usize,
) -> Result<bool> {
    let mut txn = core.state.begin_job(unsealed, namespace, term);
    let now = core.deletion_time();
    let (size, yields) = step_size(core, Queue::Tokens(namespace), page);
    let start = core.job_signals.last_expiry.lock().remove(&namespace).filter(|start| *start <= now);
    let index = ExpiryIndex::Tokens(namespace);
    let (from, to) =
        (index.key_at(start.unwrap_or_default()), queues::key_in(namespace, keys::expiry_upper_bound(now)));
    let listed = index.list(core, txn.raw_txn(), (&from, &to), size).await?;
    let mut expired: Vec<(UnixTime, Hash)> = listed.iter().filter_map(|key| queues::parse_expiry(key)).collect();
    let (has_more, overdue) = (expired.len() == size, expired.first().map(|(at, _)| now.since(*at)));
    core.backlogs.record_step(Queue::Tokens(namespace), Step { items: expired.len(), page, has_more, overdue });
    holdfast_base::runtime::delay::hold_point("expired-tokens-listed").await;
    let Some(cubbyholes) = find_cubbyhole_prefix(core, unsealed).await? else { return Ok(false) };
    let loaded = txn.prefetch_page(expired.iter().map(|(_, hash)| keys::token(hash)).collect()).await?;
    expired.truncate(loaded);
    let dependents = expired.iter().flat_map(|(_, hash)| cubbyholes.dependent_prefixes(hash));
    let empty = core.raft.state().are_prefixes_empty(dependents.map(|prefix| [prefix]).collect()).await?;
    for ((at, hash), empty) in expired.iter().zip(empty.as_chunks().0) {
        if yields {
            tokio::task::yield_now().await;
        }
        match token_store::get(&mut txn, hash).await? {
            Some(entry) if entry.is_expired(now) => {
                let is_bare = try_make_bare(&mut txn, cubbyholes.dependent_prefixes(hash), *empty).await?;
                token_store::revoke_in_background(&mut txn, &unsealed.secrets.salt, hash, &entry, is_bare);
            }
            // The token was deleted or renewed: the index entry is outdated.
            _ => {
                holdfast_base::runtime::failpoint::mark("token-changed-during-expiry");
                txn.delete(queues::key_in(namespace, keys::expiry(*at, hash)))
            }
        }
    }
    core.state.commit(txn).await?;
    core.job_signals.last_expiry.lock().extend(expired.last().filter(|_| has_more).map(|(at, _)| (namespace, *at)));
    Ok(!expired.is_empty())
}

/// Returns whether a token leaves nothing behind, after it has deleted a cubbyhole with one record, such as a wrapped
/// answer. If a request adds something to the token before the commit, the commit fails.
async fn try_make_bare(txn: &mut BarrierTxn, prefixes: [Vec<u8>; 3], are_empty: [bool; 3]) -> Result<bool> {
    let ([children, cubbyhole, leases], [true, has_no_cubbyhole, true]) = (prefixes, are_empty) else {
        return Ok(false);
    };
    if has_no_cubbyhole {
        txn.raw_txn().expect_empty(&cubbyhole);
    } else {
        let [record] = &txn.scan_keys(&cubbyhole, &schema::prefix_end(&cubbyhole), 2).await?[..] else {
            return Ok(false);
        };
        txn.delete(record.clone());
    }
    txn.raw_txn().expect_empty(&children);
    txn.raw_txn().expect_empty(&leases);
    Ok(true)
}

/// Continues the revocation of tokens: revokes a page of their children, and deletes the marks of tokens without
/// children. The marks take turns, so that a token with many children or leases does not delay the others.
pub(crate) async fn finish_revocations(
    core: &Core,
    unsealed: &UnsealedKeys,
    namespace: NamespaceId,
    term: u64,
    page: usize,
) -> Result<bool> {
    let marks = next_revocation_marks(core, namespace).await?;
    let Some(cubbyholes) = find_cubbyhole_prefix(core, unsealed).await? else { return Ok(false) };
    let mut txn = core.state.begin_job(unsealed, NamespaceId::ROOT, term);
    let (size, yields) = step_size(core, Queue::Revocations(namespace), page);
    let mut left = size;
    for mark in &marks {
        let Some(hash) = queues::parse_token(mark).filter(|_| left > 0) else { break };
        core.job_signals.last_revocation.lock().insert(namespace, mark.to_vec());
        let Some(last) = txn.get(mark).await? else { continue };
        let all = keys::children_prefix(&hash);
        // Starts after the last child, so that the store need not skip deleted keys each time.
        let from = if last.is_empty() { all.to_vec() } else { schema::key_after(&last) };
        if last.is_empty() {
            // These steps have commits of their own. After a restore the token may be valid again.
            let epoch = txn.raw_txn().epoch();
            if expire_token_leases(core, unsealed, term, epoch, &hash).await? {
                break;
            }
            delete_cubbyhole(core, epoch, &cubbyholes.for_token(&hash)).await?;
        }
        // The search for children does not join the read set, because then every node would repeat it in `apply`. This
        // is safe: a request that adds a child has the parent in its read set, and the parent is deleted.
        let mut children = core.raft.state().keys(&from, &schema::prefix_end(&all), left).await?;
        let mut hashes: Vec<Hash> = children.iter().filter_map(|key| keys::parse_child(key)).collect();
        let loaded = txn.prefetch_page(hashes.iter().map(keys::token).collect()).await?;
        if loaded < hashes.len() {
            // Large tokens end the step early.
            children.truncate(loaded);
            hashes.truncate(loaded);
            left = loaded;
            if loaded == 0 {
                break;
            }
        }
        let left_behind = hashes.iter().map(|child| cubbyholes.dependent_prefixes(child)).collect();
        let bare = core.raft.state().are_prefixes_empty(left_behind).await?;
        for (child, is_bare) in hashes.into_iter().zip(bare) {
            txn.delete(keys::child(&hash, &child));
            if yields {
                tokio::task::yield_now().await;
            }
            if let Some(entry) = token_store::get(&mut txn, &child).await? {
                token_store::revoke_in_background(&mut txn, &unsealed.secrets.salt, &child, &entry, is_bare);
            }
        }
        match children.last() {
            Some(last) if mark_if("children-second-page", children.len() == left) => txn.put(mark.clone(), last),
            _ => token_store::finish_revocation(&mut txn, namespace, &hash),
        }
        // A mark without children also costs a step, so it counts as one child.
        left = left.saturating_sub(children.len().max(1));
    }
    let has_more = left == 0 || marks.len() == core.runtime.limits.revoke_page;
    let step = Step { items: size - left, page, has_more, overdue: None };
    core.backlogs.record_step(Queue::Revocations(namespace), step);
    core.state.commit(txn).await?;
    Ok(!marks.is_empty())
}

async fn next_revocation_marks(core: &Core, namespace: NamespaceId) -> Result<Vec<Bytes>> {
    let all = queues::key_in(namespace, keys::revocation_prefix());
    let last = core.job_signals.last_revocation.lock().remove(&namespace);
    if let Some(last) = last {
        let (from, to) = (schema::key_after(&last), schema::prefix_end(&all));
        let later = core.raft.state().keys(&from, &to, core.runtime.limits.revoke_page).await?;
        if !later.is_empty() {
            return Ok(later);
        }
    }
    list_marker_keys(core, &all).await
}

/// Revokes a page of the tokens of the transaction's namespace, which is deleted. Returns whether there were any.
pub(super) async fn revoke_namespace_tokens(
    core: &Core,
    unsealed: &UnsealedKeys,
    txn: &mut BarrierTxn,
    page: usize,
) -> Result<bool> {
    let all = keys::namespace_prefix(txn.namespace());
    let mut index = core.raft.state().keys(&all, &schema::prefix_end(&all), page).await?;
    let cubbyholes = find_cubbyhole_prefix(core, unsealed).await?;
    let cubbyholes = cubbyholes.ok_or_else(|| Error::Internal("the root has no cubbyhole mount".into()))?;
    let mut hashes: Vec<Hash> = index.iter().filter_map(|key| keys::parse_of_namespace(key)).collect();
    let loaded = txn.prefetch_page(hashes.iter().map(keys::token).collect()).await?;
    if loaded < hashes.len() {
        // The caller takes an empty page for the end.
        index.truncate(loaded.max(1));
        hashes.truncate(loaded.max(1));
    }
    let dependents = hashes.iter().map(|hash| cubbyholes.dependent_prefixes(hash)).collect();
    let bare = core.raft.state().are_prefixes_empty(dependents).await?;
    for (hash, is_bare) in hashes.into_iter().zip(bare) {
        if let Some(entry) = token_store::get(txn, &hash).await? {
            token_store::revoke_in_background(txn, &unsealed.secrets.salt, &hash, &entry, is_bare);
        }
    }
    index.iter().for_each(|key| txn.delete(key.clone()));
    Ok(!index.is_empty())
}

/// Continues the revocation of tokens whose children stay valid: turns a page of children into orphans.
pub(crate) async fn finish_orphaning(
    core: &Core,
    unsealed: &UnsealedKeys,
    namespace: NamespaceId,
    term: u64,
    page: usize,
) -> Result<bool> {
    let marks = list_marker_keys(core, &queues::key_in(namespace, keys::orphaning_prefix())).await?;
    for mark in &marks {
        let Some(hash) = queues::parse_token(mark) else { continue };
        let mut txn = core.state.begin_job(unsealed, NamespaceId::ROOT, term);
        // A restore since the list may have made the token valid again.
        if txn.get(mark).await?.is_none() {
            continue;
        }
        let from = keys::children_prefix(&hash);
        let children = txn.scan_keys(&from, &schema::prefix_end(&from), page as u32).await?;
        let count = token_store::orphans_per_commit(&mut txn, &children, core.raft.entry_bytes_max()).await?;
        token_store::make_orphans(&mut txn, &children[..count]).await?;
        let is_last_page = count == children.len() && count < page;
        if is_last_page {
            // The last child is an orphan, so the token can be deleted. The new mark lets the next step delete its
            // cubbyhole.
            txn.delete(mark.clone());
            txn.delete(keys::token(&hash));
            token_store::begin_revocation(&mut txn, namespace, &hash);
        }
        core.state.commit(txn).await?;
    }
    Ok(!marks.is_empty())
}

/// Checks the next page of the accessor and child indexes, if a client has started a tidy operation. It should never
/// find anything, because an index entry is written in the same commit as its record.
pub(crate) async fn finish_tidying(core: &Core, unsealed: &UnsealedKeys, term: u64, page: usize) -> Result<bool> {
    let mut txn = core.state.begin_job(unsealed, NamespaceId::ROOT, term);
    let Some(last) = txn.get(&keys::tidy_marker()).await? else { return Ok(false) };
    let from = if last.is_empty() { vec![Kind::Accessor as u8] } else { schema::key_after(&last) };
    let found = core.raft.state().scan(&from, &[Kind::TokenExpiry as u8], page).await?;
    let mut removed = 0u32;
    for (key, stored) in &found {
        removed += u32::from(match keys::parse_child(key).filter(|_| key[0] == Kind::TokenChild as u8) {
            Some(child) => tidy_child(core, &mut txn, key, &child).await?,
            None => tidy_accessor(core, &mut txn, key, &unsealed.keyring.open(key, &stored.value)?).await?,
        });
    }
    match found.last() {
        Some((last, _)) if mark_if("tidy-second-page", found.len() == page) => txn.put(keys::tidy_marker(), last),
        _ => txn.delete(keys::tidy_marker()),
    }
    core.state.commit(txn).await?;
    tracing::info!(looked_at = found.len(), removed, "checked a page of the token indexes for unused entries");
    Ok(true)
}

/// Deletes an accessor whose token does not exist. Returns whether it did.
async fn tidy_accessor(core: &Core, txn: &mut BarrierTxn, key: &Bytes, token: &[u8]) -> Result<bool> {
    let hash: Hash = token.try_into().map_err(|_| Error::Internal("an accessor names no token".into()))?;
    let token = keys::token(&hash);
    // The first read is cheap and does not join the read set.
    let lost = core.raft.state().get(&token).await?.is_none() && txn.get(&token).await?.is_none();
    if lost {
        txn.delete(key.clone());
    }
    Ok(lost)
}

/// Deletes the index entry of a child that does not exist, and marks a child without a parent for revocation. Returns
/// whether the entry was wrong.
async fn tidy_child(core: &Core, txn: &mut BarrierTxn, key: &Bytes, child: &Hash) -> Result<bool> {
    let (state, child) = (core.raft.state(), keys::token(child));
    let Some(parent) = key.get(1..33).and_then(|hash| Hash::try_from(hash).ok()) else { return Ok(false) };
    if state.get(&child).await?.is_none() && txn.get(&child).await?.is_none() {
        txn.delete(key.clone());
        return Ok(true);
    }
    let (token, [mark, of_child]) = (keys::token(&parent), queues::revocation_flags(&parent));
    let lost = state.get(&token).await?.is_none()
        && state.get(&mark).await?.is_none()
        && state.get(&of_child).await?.is_none()
        && txn.get(&token).await?.is_none()
        && !token_store::is_being_revoked(txn, &parent).await?;
    if lost {
        txn.put(mark, b"");
    }
    Ok(lost)
}

async fn list_marker_keys(core: &Core, from: &[u8]) -> Result<Vec<Bytes>> {
    let found = core.raft.state().scan(from, &schema::prefix_end(from), core.runtime.limits.revoke_page).await?;
    Ok(found.into_iter().map(|(mark, _)| mark).collect())
}

async fn delete_cubbyhole(core: &Core, epoch: u64, cubbyhole: &[u8]) -> Result<()> {
    if !core.raft.state().scan(cubbyhole, &schema::prefix_end(cubbyhole), 1).await?.is_empty() {
        while mark_if("cubbyhole-second-page", core.state.delete_page(epoch, cubbyhole).await?) {}
    }
    Ok(())
}

async fn find_cubbyhole_prefix(core: &Core, unsealed: &UnsealedKeys) -> Result<Option<CubbyholePrefix>> {
    let router = core.mounts.table_of(unsealed, NamespaceId::ROOT).await?;
    let mount = router.by_path("cubbyhole/").map(|found| &found.record);
    Ok(mount.map(|mount| CubbyholePrefix(schema::mount_prefix(mount.namespace, &mount.uuid))))
}

/// Prefix of all cubbyholes.
struct CubbyholePrefix(Vec<u8>);

impl CubbyholePrefix {
    /// Returns the prefix of one token's cubbyholes. Without the slash it includes those in lower namespaces.
    fn for_token(&self, hash: &Hash) -> Vec<u8> {
        [&self.0[..], cubbyhole::prefix(hash).trim_end_matches('/').as_bytes()].concat()
    }

    /// Returns the prefixes of a token's children, cubbyhole and leases.
    fn dependent_prefixes(&self, hash: &Hash) -> [Vec<u8>; 3] {
        [keys::children_prefix(hash).to_vec(), self.for_token(hash), lease::keys::token_index_prefix(hash).to_vec()]
    }
}
