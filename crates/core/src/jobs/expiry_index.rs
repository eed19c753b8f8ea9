//! Reads the indexes of tokens and leases by expiry, without the entries that a recent restore [holds](history::hold).
//! A held token is refused anyway, but its leases and those of its children wait for the end of the hold.

use bytes::Bytes;

use crate::Core;
use holdfast_backend::logical::Result;
use holdfast_backend::token;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::UnixTime;
use holdfast_node::history;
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

pub(super) struct ExpiryPage {
    pub(super) keys: Vec<Bytes>,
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
    ) -> Result<ExpiryPage> {
        let all = list_keys(txn, from, to, limit).await?;
        let hold = if all.is_empty() { None } else { history::hold(&core.node, core.lease_time()).await? };
        let Some((restored, end)) = hold else { return Ok(ExpiryPage { keys: all, hold_end: None }) };
        let (first_held, after_held) = (self.key_at(FIRST_EXPIRY), self.key_at(UnixTime(restored.0.saturating_add(1))));
        let mut keys: Vec<Bytes> = all.into_iter().take_while(|key| *key < first_held).collect();
        keys.extend(list_keys(txn, from.max(&after_held[..]), to, limit - keys.len()).await?);
        Ok(ExpiryPage { keys, hold_end: Some(end) })
    }
}

async fn list_keys(txn: &mut Txn, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Bytes>> {
    if from >= to || limit == 0 {
        return Ok(Vec::new());
    }
    Ok(txn.list(from, to, limit as u32).await?.into_iter().map(|(key, _)| key).collect())
}
