//! The messages whose layout between nodes is ours, because openraft's own differs from that of released versions.

use openraft::errors::RaftError;
use openraft::raft::{AppendError, AppendResult, VoteRequest, VoteResponse};
use openraft::storage::RaftStateMachine;
use serde::{Deserialize, Serialize};

use super::mux::CallError;
use crate::types::{LogId, TypeConfig, Vote};

/// The answer to an AppendEntries. A conflict has no hint, so the leader searches for the last common entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum AppendReply {
    Success,
    /// The follower accepted the entries up to this one. No release sends it.
    PartialSuccess(Option<LogId>),
    Conflict,
    HigherVote(Vote),
}

impl From<AppendResult<TypeConfig>> for AppendReply {
    fn from(result: AppendResult<TypeConfig>) -> AppendReply {
        match result {
            Ok(_) => AppendReply::Success,
            Err(AppendError::Conflict { log_id: _, hint: _ }) => AppendReply::Conflict,
            Err(AppendError::HigherVote(vote)) => AppendReply::HigherVote(vote),
        }
    }
}

impl AppendReply {
    /// Returns the result of a request with the entries after `previous`, up to `last`.
    pub(super) fn into_result(
        self,
        previous: Option<LogId>,
        last: Option<LogId>,
    ) -> Result<AppendResult<TypeConfig>, CallError> {
        Ok(match (self, previous) {
            (AppendReply::Success, _) => Ok(last),
            (AppendReply::PartialSuccess(accepted), _) => Ok(accepted),
            (AppendReply::Conflict, Some(log_id)) => Err(AppendError::Conflict { log_id, hint: None }),
            (AppendReply::Conflict, None) => {
                let fault = "the follower reports a conflict, but the request had no previous entry";
                return Err(CallError::Remote(fault.into()));
            }
            (AppendReply::HigherVote(vote), _) => Err(AppendError::HigherVote(vote)),
        })
    }
}

/// A request for a vote or a pre-vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ballot {
    pub(crate) vote: Vote,
    pub(crate) last_log_id: Option<LogId>,
    /// The leader has handed over or is dead, so the voter disregards its lease. No read relies on a lease.
    pub(crate) overrides_lease: bool,
}

impl From<VoteRequest<TypeConfig>> for Ballot {
    fn from(request: VoteRequest<TypeConfig>) -> Ballot {
        let VoteRequest { vote, last_log_id, leadership_transfer_from } = request;
        Ballot { vote, last_log_id, overrides_lease: leadership_transfer_from.is_some() }
    }
}

impl Ballot {
    /// Asks this node for its vote.
    pub(crate) async fn vote<SM: RaftStateMachine<TypeConfig>>(
        self,
        voter: &openraft::Raft<TypeConfig, SM>,
    ) -> Result<VoteResponse<TypeConfig>, RaftError<TypeConfig>> {
        let mut request = VoteRequest::new(self.vote, self.last_log_id);
        if self.overrides_lease {
            // openraft disregards a lease only if the request names the vote that the voter has.
            request.leadership_transfer_from = Some(voter.with_raft_state(|state| *state.vote_ref()).await?);
        }
        voter.vote(request).await
    }

    /// Asks this node whether it would grant the vote. Its lease always applies.
    pub(super) async fn pre_vote<SM: RaftStateMachine<TypeConfig>>(
        self,
        voter: &openraft::Raft<TypeConfig, SM>,
    ) -> Result<VoteResponse<TypeConfig>, RaftError<TypeConfig>> {
        voter.pre_vote(VoteRequest::new(self.vote, self.last_log_id)).await
    }
}
