//! Reads the indexes of tokens and leases by expiry, without the entries that a recent restore [holds](history::hold).
//! A held token is refused anyway, but its leases and those of its children wait for the end of the hold.

use bytes::Bytes;

use crate::Core;
use holdfast_backend::logical::Result;
use holdfast_backend::token;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema;
use holdfast_base::runtime::UnixTime;
use holdfast_node::lease::keys::DueTime;
use holdfast_node::lease::{self, MountId};
use holdfast_node::token_store::queues;
use holdfast_raft::barrier::Txn;

/// The earlier times in an index stand for revocations, which no hold delays.
pub(super) const FIRST_EXPIRY: UnixTime = UnixTime(2);

#[derive(Clone, Copy)]
pub(super) enum ExpiryIndex<'a> {
    Tokens(NamespaceId),
    Leases(&'a MountId),
}

pub(super) struct NextExpiry {
    pub(super) key: Option<Bytes>,
    /// The time at which the keys that may have been left out become due.
    pub(super) hold_end: Option<UnixTime>,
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
        let hold = if all.is_empty() { None } else { core.node.restore_hold(core.lease_time()).await? };
        let Some(hold) = hold else { return Ok(all) };
        let first_held = self.key_at(FIRST_EXPIRY);
        let mut keys: Vec<Bytes> = all.into_iter().take_while(|key| *key < first_held).collect();
        // Only a restored entry can have expired before the restore.
        let mut from = from.max(&self.key_at(hold.start)).to_vec();
        while keys.len() < limit && from.as_slice() < to {
            let page = core.raft.state().scan(&from, to, core.runtime.limits.scan_page).await?;
            let Some((last, _)) = page.last() else { break };
            from = schema::key_after(last);
            let later = page.into_iter().filter(|(_, found)| found.revision > hold.revision).map(|(key, _)| key);
            keys.extend(later.take(limit - keys.len()));
            tokio::task::yield_now().await;
        }
        Ok(keys)
    }

    /// Returns the entry below `prefix` for which a job must wake up. It may turn out to be held when it is due.
    pub(super) async fn next(self, core: &Core, prefix: &[u8]) -> Result<NextExpiry> {
        let (txn, end) = (&mut Txn::new(core.raft.state().clone()), schema::prefix_end(prefix));
        let key = list_keys(txn, prefix, &end, 1).await?.pop();
        let hold = if key.is_none() { None } else { core.node.restore_hold(core.lease_time()).await? };
        let Some(hold) = hold else { return Ok(NextExpiry { key, hold_end: None }) };
        let now = self.key_at(core.deletion_time());
        let key = match self.list(core, txn, (prefix, &now), 1).await?.pop() {
            None => list_keys(txn, &now, &end, 1).await?.pop(),
            due => due,
        };
        Ok(NextExpiry { key, hold_end: Some(hold.end) })
    }
}

async fn list_keys(txn: &mut Txn, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Bytes>> {
    if from >= to || limit == 0 {
        return Ok(Vec::new());
    }
    Ok(txn.list(from, to, limit as u32).await?.into_iter().map(|(key, _)| key).collect())
}
