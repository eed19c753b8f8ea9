//! Begins and commits transactions.

use std::sync::Arc;

use crate::state::SharedState;
use crate::state::UnsealedKeys;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::limits::PROPOSAL_DEADLINE;
use holdfast_base::records::codec;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::delay::hold_point;
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::runtime::{box_in_place, meter};
use holdfast_base::telemetry::Metric;
use holdfast_raft::barrier::Txn;
use holdfast_raft::barrier::{BarrierTxn, NameHashing};
use holdfast_raft::command::{CommandBody, Outcome};
use holdfast_raft::node::DiskAllowance;

impl SharedState {
    /// Begins a transaction on the current state. Records of the whole cluster are in the root namespace.
    pub fn begin_in(&self, unsealed: &UnsealedKeys, namespace: NamespaceId) -> BarrierTxn {
        let txn = Txn::new(self.raft.state().clone());
        BarrierTxn::new(txn, Arc::clone(&unsealed.keyring), self.runtime.entropy.clone())
            .in_namespace(namespace)
            .with_read_timing(self.runtime.clock.clone())
            .with_name_hashing(NameHashing { salt: unsealed.secrets.salt.0 })
    }

    /// Commits the transaction; does nothing if it wrote nothing.
    ///
    /// # Errors
    /// [`Error::Conflict`] if a record in the read set has changed, [`Error::Standby`] or [`Error::Unavailable`] if the
    /// transaction was certainly not committed, [`Error::Unknown`] if that is unknown.
    pub async fn commit(&self, mut txn: BarrierTxn) -> Result<()> {
        txn.take_read_durations().into_iter().for_each(|took| self.metrics.observe_barrier_get(took));
        txn.take_list_durations().into_iter().for_each(|took| self.metrics.observe(Metric::BarrierList, took));
        if txn.is_read_only() {
            return Ok(());
        }
        hold_point("commit").await;
        // The transaction may have got its keys before a restore, and its epoch after it.
        let epoch = txn.raw_txn().epoch();
        if epoch > 0 && !Box::pin(self.stores_keys_of(&txn.keyring(), epoch)).await? {
            return Err(Error::Conflict);
        }
        let (needed, version) = (txn.raw_txn().required_cluster_version(), self.raft.cluster_version());
        if needed > version {
            return Err(Error::Unavailable(format!(
                "this needs version {needed} of the cluster, which has {version}: {}",
                self.raft.upgrade_instructions(needed)
            )));
        }
        while let Some(batch) = txn.take_prior_batch() {
            self.propose_with_allowance(CommandBody::Batch(batch), DiskAllowance::Ordinary).await?;
        }
        let deletion = txn.has_deletes().then(|| self.runtime.clock.boot());
        let allowance = txn.raw_txn().disk_allowance();
        let body = CommandBody::Batch(txn.into_batch());
        plant!("answer-before-commit", {
            let state = self.clone();
            tokio::spawn(async move { state.propose(body).await });
            return Ok(());
        });
        if holdfast_base::runtime::failpoint::is_losing_replies() && self.runtime.entropy.random_below(5) == 0 {
            // As after a deadline, the command may be applied before or after the caller gets the error.
            let patience = std::time::Duration::from_millis(self.runtime.entropy.random_below(20));
            let _ = tokio::time::timeout(patience, self.propose_with_allowance(body, allowance)).await;
            return Err(lost_reply_error());
        }
        self.propose_with_allowance(body, allowance).await?;
        if let Some(begun) = deletion {
            self.metrics.observe(Metric::BarrierDelete, self.runtime.clock.boot().saturating_sub(begun));
        }
        Ok(())
    }

    /// Proposes a command and waits until it is applied on this node. Returns whether more work is left.
    ///
    /// # Errors
    /// As [`SharedState::commit`]; [`Error::Invalid`] if `apply` refused the command.
    pub async fn propose(&self, body: CommandBody) -> Result<bool> {
        let deletes = matches!(body, CommandBody::DeletePrefix { .. });
        let allowance = if deletes { DiskAllowance::Reserve } else { DiskAllowance::Ordinary };
        let done = self.propose_with_allowance(body, allowance).await;
        match self.runtime.limits.lost_answers {
            1.. if self.runtime.entropy.random_below(self.runtime.limits.lost_answers) == 0 => Err(lost_reply_error()),
            _ => done,
        }
    }

    async fn propose_with_allowance(&self, body: CommandBody, allowance: DiskAllowance) -> Result<bool> {
        let clock = &self.runtime.clock;
        let begun = clock.boot();
        // The future is boxed, because it has two kilobytes: reads, which are most requests, do not need that space.
        let proposal = box_in_place(|| self.raft.propose_with_allowance(body, allowance, PROPOSAL_DEADLINE));
        // Other writes, hand-overs and restores wait for the proposals in flight.
        match meter::shared(proposal).await {
            Ok(applied) => match applied.outcome {
                Outcome::Done { more } => {
                    let took = clock.boot().saturating_sub(begun);
                    self.metrics.observe_commit(took);
                    self.metrics.observe(Metric::BarrierPut, took);
                    self.metrics.add(Metric::RaftApply, 1);
                    Ok(more)
                }
                Outcome::Conflict { .. } => Err(Error::Conflict),
                Outcome::Refused { reason } => Err(Error::invalid(reason)),
            },
            Err(error) => Err(error.into()),
        }
    }
}

fn lost_reply_error() -> Error {
    Error::Unknown("the simulation has lost the answer".into())
}

impl SharedState {
    /// Begins a transaction that commits only in this Raft term.
    pub fn begin_job(&self, unsealed: &UnsealedKeys, namespace: NamespaceId, term: u64) -> BarrierTxn {
        let mut txn = self.begin_in(unsealed, namespace);
        txn.raw_txn().bind_to_term(term);
        // Background jobs expire, revoke and delete, so they may use the space that is reserved for this.
        txn.raw_txn().allow_disk_reserve();
        txn
    }

    /// Deletes a limited number of keys, unless a snapshot was restored since `epoch`. Returns whether more keys are
    /// left.
    pub async fn delete_page(&self, epoch: u64, prefix: &[u8]) -> Result<bool> {
        let prefix = bytes::Bytes::copy_from_slice(prefix);
        self.propose(CommandBody::DeletePrefix { epoch, prefix, limit: self.runtime.limits.delete_page }).await
    }

    /// Ensures that later reads see all writes that were acknowledged before this call.
    pub async fn linearize(&self) -> Result<()> {
        plant!("read-without-leadership", return Ok(()));
        self.raft.read_index().await.map(drop).map_err(|_| Error::Standby)
    }

    /// Confirms that this node leads, and that no acknowledged write has changed what the transaction has read.
    ///
    /// # Errors
    /// [`Error::Standby`] or [`Error::Conflict`].
    pub(crate) async fn confirm_reads(&self, txn: &mut BarrierTxn) -> Result<()> {
        self.linearize().await?;
        if txn.raw_txn().is_outdated().await? {
            return Err(Error::Conflict);
        }
        self.raft.leader_term().map(drop).ok_or(Error::Standby)
    }

    /// Reads an unencrypted record whose key is only its kind.
    pub(crate) async fn read_plain<T: codec::Record>(&self, kind: Kind) -> Result<Option<T>> {
        let key = schema::key(kind, b"");
        let stored = self.raft.state().get(&key).await?;
        Ok(stored.map(|stored| codec::decode(&key, &stored.value)).transpose()?)
    }
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::state::testing::{new_unsealed_keys, single_node};
    use holdfast_base::telemetry::Metrics;
    use holdfast_raft::version::KNOWN;

    #[derive(Serialize, Deserialize)]
    struct OfVersion(u32);

    impl codec::Record for OfVersion {
        const NAME: &'static str = "sample";

        fn required_version(&self) -> u32 {
            self.0
        }
    }

    #[tokio::test]
    async fn a_record_of_a_later_version_is_refused() {
        let (runtime, raft) = single_node().await;
        let unsealed = new_unsealed_keys(&runtime);
        let state = SharedState::new(runtime.clone(), raft, Metrics::new(runtime.clock.clone()));
        let commit = async |version| {
            let mut txn = state.begin_in(&unsealed, NamespaceId::ROOT);
            txn.put_record(schema::key(Kind::Setting, b"sample"), &OfVersion(version));
            state.commit(txn).await
        };
        assert_eq!(commit(KNOWN).await, Ok(()));
        let refused = commit(KNOWN + 1).await.unwrap_err().to_string();
        assert!(refused.contains(&format!("needs version {} of the cluster", KNOWN + 1)), "{refused}");
    }
}
