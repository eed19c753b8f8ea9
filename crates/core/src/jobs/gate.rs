//! The one gate between the jobs and the work that a restore has brought back. Jobs get their expiries, their unfinished
//! changes in other services and their rotations only from here.
//!
//! During the [pause](holdfast_node::pause), the gate holds all rotations, and each record that still has the revision of the
//! restore. Revocations and the removal of mounts pass, because a client has asked for them. A held token is refused anyway.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::Core;
use holdfast_backend::logical::Result;
use holdfast_backend::token;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::UnixTime;
use holdfast_node::lease::keys::DueTime;
use holdfast_node::lease::{self, MountId};
use holdfast_node::pause::{PAUSE_TIME, PauseTimer};
use holdfast_node::token_store::queues;
use holdfast_raft::barrier::Txn;

/// The earlier times in an index stand for revocations, which no pause delays.
pub(super) const FIRST_EXPIRY: UnixTime = UnixTime(2);

#[derive(Clone, Copy)]
pub(super) enum ExpiryIndex<'a> {
    Tokens(NamespaceId),
    Leases(&'a MountId),
}

/// Measures each pause as long as this node is active in the term, and wakes the jobs at its end.
pub(super) async fn time_pauses(core: &Core, term: u64) {
    let (mut timer, mut was_paused) = (PauseTimer::default(), false);
    while core.node.is_active_in(term) {
        let is_paused = core.node.advance_pause(term, &mut timer).await.unwrap_or_else(|error| {
            tracing::debug!(%error, "could not store the progress of the pause after a restore, will retry");
            true
        });
        if std::mem::replace(&mut was_paused, is_paused) && !is_paused {
            core.job_signals.on_write(None);
        }
        tokio::time::sleep(core.runtime.limits.job_pause).await;
    }
}

/// Returns whether a password or a key that is due by its schedule may be replaced.
pub async fn admits_rotation(core: &Core) -> Result<bool> {
    Ok(core.node.restore_pause().await?.is_none())
}

/// Returns the keys of a mount's unfinished changes in other services.
pub(super) async fn list_intents(core: &Core, mount: &MountId) -> Result<BTreeSet<Bytes>> {
    let prefix = schema::key(Kind::Intent, mount);
    let all = core.raft.state().all_keys(&prefix).await?;
    if let Some(pause) = core.node.restore_pause().await? {
        let found = core.mounts.mount_by_uuid(&core.node.require_unsealed().await?, mount).await?;
        if found.is_some_and(|found| !found.disabling) {
            let later = keys_after(core, pause.revision, (&prefix, &schema::prefix_end(&prefix)), usize::MAX).await?;
            return Ok(BTreeSet::from_iter(later));
        }
    }
    Ok(BTreeSet::from_iter(all))
}

impl ExpiryIndex<'_> {
    /// Returns the key at which the entries of this time begin.
    pub(super) fn key_at(self, time: UnixTime) -> Bytes {
        match self {
            ExpiryIndex::Tokens(namespace) => queues::key_in(namespace, token::keys::expiry(time, &[0; 32])),
            ExpiryIndex::Leases(mount) => lease::keys::due_key(mount, DueTime::At(time), ""),
        }
    }

    /// Returns the first keys of a range. The range joins the read set of `txn`.
    pub(super) async fn list(
        self,
        core: &Core,
        txn: &mut Txn,
        (from, to): (&[u8], &[u8]),
        limit: usize,
    ) -> Result<Vec<Bytes>> {
        let all = list_keys(txn, from, to, limit).await?;
        let pause = if all.is_empty() { None } else { core.node.restore_pause().await? };
        let Some(pause) = pause else { return Ok(all) };
        let first_held = self.key_at(FIRST_EXPIRY);
        let mut keys: Vec<Bytes> = all.into_iter().take_while(|key| *key < first_held).collect();
        // Only restored entries have expired before the restore, so the search skips them. Its date may be too late.
        let start = pause.date.min(UnixTime(core.deletion_time().0 - UnixTime(0).plus(PAUSE_TIME).0));
        let start = self.key_at(start.max(FIRST_EXPIRY));
        keys.extend(keys_after(core, pause.revision, (from.max(&start[..]), to), limit - keys.len()).await?);
        Ok(keys)
    }

    /// Returns the entry below `prefix` for which a job must wake up. It may turn out to be held when it is due.
    pub(super) async fn next(self, core: &Core, prefix: &[u8]) -> Result<Option<Bytes>> {
        let (txn, end) = (&mut Txn::new(core.raft.state().clone()), schema::prefix_end(prefix));
        let key = list_keys(txn, prefix, &end, 1).await?.pop();
        if key.is_none() || core.node.restore_pause().await?.is_none() {
            return Ok(key);
        }
        let now = self.key_at(core.deletion_time());
        match self.list(core, txn, (prefix, &now), 1).await?.pop() {
            None => Ok(list_keys(txn, &now, &end, 1).await?.pop()),
            due => Ok(due),
        }
    }
}

/// Returns the first keys of a range that were written after `revision`.
async fn keys_after(core: &Core, revision: u64, (from, to): (&[u8], &[u8]), limit: usize) -> Result<Vec<Bytes>> {
    let (mut keys, mut from) = (Vec::new(), from.to_vec());
    while keys.len() < limit && from.as_slice() < to {
        let page = core.raft.state().scan(&from, to, core.runtime.limits.scan_page).await?;
        let Some((last, _)) = page.last() else { break };
        from = schema::key_after(last);
        let later = page.into_iter().filter(|(_, found)| found.revision > revision).map(|(key, _)| key);
        keys.extend(later.take(limit - keys.len()));
        tokio::task::yield_now().await;
    }
    Ok(keys)
}

async fn list_keys(txn: &mut Txn, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Bytes>> {
    if from >= to || limit == 0 {
        return Ok(Vec::new());
    }
    Ok(txn.list(from, to, limit as u32).await?.into_iter().map(|(key, _)| key).collect())
}
