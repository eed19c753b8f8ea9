//! Proposals: the checks before an entry is appended, and the wait for its result.

use std::time::Duration;

use openraft::errors::{ClientWriteError, RaftError};

use crate::command::Write;
use crate::command::{ApplyResult, Command, CommandBody};
use crate::conditions::NodeCondition;
use holdfast_base::limits;
use holdfast_base::records::schema;
use holdfast_base::runtime::delay::{DelayPoint, delay};

use crate::{ProposeError, Raft};

/// The disk space that a proposal may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum DiskAllowance {
    /// Only the space above the reserve.
    Ordinary,
    /// Also half of the reserve.
    Reserve,
    /// All space, including the rest of the log's files on a full disk. It is for the login before an emergency seal.
    LastSpace,
    /// The same for the seal itself, which does not wait for a restore either.
    Seal,
}

impl Raft {
    /// Proposes a command and waits until this node has applied it.
    ///
    /// # Errors
    /// See [`ProposeError`]. The caller may repeat the command only after `NotLeader` or a conflict.
    pub async fn propose(&self, body: CommandBody) -> Result<ApplyResult, ProposeError> {
        self.propose_with_allowance(body, DiskAllowance::Ordinary, limits::PROPOSAL_DEADLINE).await
    }

    /// Like [`Raft::propose`], with the disk space and the time that the proposal may use.
    pub async fn propose_with_allowance(
        &self,
        body: CommandBody,
        allowance: DiskAllowance,
        deadline: Duration,
    ) -> Result<ApplyResult, ProposeError> {
        let bytes = body.encoded_size();
        if bytes > self.0.options.entry_bytes_max && !self.admits_large(&body, bytes) {
            return Err(ProposeError::TooLarge { bytes });
        }
        // Seals and unseals may use the last space: an emergency seal must reach every node, and operators must be
        // able to end it.
        let may_fill_disk = allowance >= DiskAllowance::LastSpace
            || matches!(body, CommandBody::Seal { .. } | CommandBody::Unseal { .. });
        let has_reserve = allowance == DiskAllowance::Reserve && self.0.log.has_reserve();
        if !may_fill_disk && !has_reserve || self.fault().is_some() {
            self.can_write()?;
        }
        if allowance == DiskAllowance::Ordinary
            && matches!(body, CommandBody::Batch(_) | CommandBody::Follow(_))
            && let Some(reason) = self.full_quorum_reason()
            && self.is_leader()
        {
            return Err(ProposeError::Refused(reason));
        }
        crate::observe!(let tag = proposing(&body));
        delay(DelayPoint::Proposal).await;
        let passed = match body {
            CommandBody::Batch(_) if allowance != DiskAllowance::Seal => {
                self.0.gate.acquire_write_permit(bytes).await?
            }
            _ => self.0.gate.acquire_permit(bytes).await?,
        };
        let written = tokio::time::timeout(deadline, self.write_command(body, bytes)).await;
        drop(passed);
        let written = written.unwrap_or_else(|_| Err(ProposeError::timed_out()));
        crate::observe!(let written = answered(self, tag, written));
        delay(DelayPoint::Proposal).await;
        written
    }

    fn admits_large(&self, body: &CommandBody, bytes: usize) -> bool {
        match body {
            // A secondary must take every entry of its primary, whatever its own limit is.
            CommandBody::Follow(_) | CommandBody::Adopt(_) => true,
            CommandBody::Batch(batch) => {
                let exempt = batch.writes.iter().map(|write| match write {
                    Write::Put { key, value } if schema::is_exempt_from_entry_size(key) => key.len() + value.len(),
                    _ => 0,
                });
                bytes <= limits::ENTRY_BYTES_CEILING.min(self.0.options.entry_bytes_max + exempt.sum::<usize>())
            }
            _ => false,
        }
    }

    /// Appends one entry and waits until this node has applied it. Returns the result of each command in it.
    pub(crate) async fn write_entry(&self, body: CommandBody) -> Result<Vec<ApplyResult>, ProposeError> {
        let command = Command::encode(&body);
        drop(body);
        match self.0.openraft.client_write(command).await {
            Ok(written) => Ok(written.data),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => Err(ProposeError::NotLeader),
            Err(error) => {
                tracing::debug!(%error, "the outcome of a proposal is unknown");
                Err(ProposeError::Unknown("this node lost leadership in the meantime".into()))
            }
        }
    }

    /// Checks whether this node's disk has space and works.
    ///
    /// # Errors
    /// [`ProposeError::Refused`] with the reason.
    pub fn can_write(&self) -> Result<(), ProposeError> {
        if let Some(fault) = self.fault() {
            return Err(ProposeError::Refused(format!("this node is faulted: {fault}")));
        }
        let (what, condition) = match (self.0.log.has_space(), self.0.log.is_deleted()) {
            (true, _) => return Ok(()),
            (false, true) => ("a file of the Raft log was deleted or truncated", NodeCondition::LogDeleted),
            (false, false) => ("the disk is nearly full", NodeCondition::DiskFull),
        };
        Err(ProposeError::Refused(format!("{what}: {}", condition.verdict().remedy)))
    }
}
