//! Compares this replica with the leader, and stops it if they differ (protocol.md, section 6). Raft assumes that disks
//! keep what they have synced. After a disk was rolled back, a leader can lack committed entries, and use their indexes
//! and even their terms again.
//!
//! | evidence | found |
//! |---|---|
//! | a leader has another term at a committed index | in each of its messages, by `transport/raft_server.rs` |
//! | the states differ after the same index | with each read index, by [`ReadPoint::reach`] |
//! | this node has applied more than the leader's log holds | with each read index, by the leader's answer |
//!
//! No evidence depends on time or lag. Each [`Raft::read_question`] has a [`Question`], and its [`Answer`] follows the
//! read index.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::state::SetHash;
use crate::transport::messages::encode;
use crate::types::Incarnation;
use crate::{Raft, ReadIndexError};
use holdfast_base::runtime::failpoint::plant;

/// Interval of the comparisons of a node that serves no reads.
const INTERVAL: Duration = Duration::from_secs(10);

/// Pause after a failed comparison, and after a failed attempt to store the verdict.
const RETRY: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
pub(crate) struct Question {
    /// The last index that the node had applied before it asked.
    applied: u64,
    /// The node, and its [`Raft::compared_index`]. They are only for the leader's status.
    node: Incarnation,
    compared: u64,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Answer {
    /// The hash of the leader's state after `index`, which is at least the read index and the index in the question.
    Hash { index: u64, hash: SetHash },
    /// The leader's log ends before the index in the question.
    ShortLog { end: u64 },
}

/// A read index, and the leader's state to compare there.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadPoint {
    index: u64,
    /// `None` on the leader itself.
    answer: Option<(Incarnation, Answer)>,
}

impl Raft {
    /// Returns why this node has stopped as diverged and what the operator can do, or `None` if it has not diverged.
    pub fn divergence_reason(&self) -> Option<String> {
        self.transport().divergence().map(|evidence| {
            format!(
                "this node has diverged from its cluster: {evidence}. The usual cause is a rolled-back disk, here or on \
                 another node. This node neither serves nor votes, also after a restart. It keeps its data, which may have \
                 writes that the others lack. To continue with the leader's data, move this data directory aside and join \
                 again. To continue with this node's data, stop all nodes, move the data directories of ALL other nodes aside, \
                 and run `operator raft recover` on this node only: other nodes that keep their data form a second cluster"
            )
        })
    }

    /// Waits until this node has diverged.
    pub async fn wait_for_divergence(&self) {
        self.transport().wait_for_divergence().await;
    }

    /// Returns the highest index at which this process has found its state equal to a leader's, or 0.
    pub fn compared_index(&self) -> u64 {
        self.inner().reads.compared_index()
    }

    /// Returns the [`Raft::compared_index`] that a member has last reported to this node as its leader.
    pub fn compared_index_of(&self, member: Incarnation) -> Option<u64> {
        self.inner().reads.members_compared.lock().get(&member).copied().filter(|index| *index > 0)
    }

    pub(crate) fn divergence_question(&self) -> Question {
        let (node, compared) = (self.identity().incarnation(), self.compared_index());
        Question { applied: self.state().observed_index(), node, compared }
    }

    /// Returns the encoded [`Answer`], once this node has applied `read_index`. A quorum must have confirmed that index
    /// after the question was made: only then must this log have all entries that the other node had applied.
    pub(crate) async fn divergence_answer(
        &self,
        question: Question,
        read_index: u64,
    ) -> Result<Vec<u8>, ReadIndexError> {
        let Question { applied, node, compared } = question;
        self.inner().reads.members_compared.lock().insert(node, compared);
        let end = self.log_end().map_or(0, |end| end.index).max(read_index);
        if applied > end {
            return Ok(encode(&Answer::ShortLog { end }).into());
        }
        let wanted = read_index.max(applied);
        self.state().wait_applied(wanted).await.map_err(|error| ReadIndexError(error.to_string()))?;
        let found = self.state().first_hash_from(wanted);
        let (index, hash) = found.ok_or_else(|| ReadIndexError(format!("no hash of index {wanted}")))?;
        Ok(encode(&Answer::Hash { index, hash }).into())
    }
}

impl ReadPoint {
    /// Returns a read index of this node as the leader.
    pub(crate) fn own(index: u64) -> ReadPoint {
        ReadPoint { index, answer: None }
    }

    /// Reads the result of [`Raft::answer_read_question`]. Returns `None` if it is malformed.
    pub fn from_leader(leader: Incarnation, index: u64, answer: &[u8]) -> Option<ReadPoint> {
        Some(ReadPoint { index, answer: Some((leader, postcard::from_bytes(answer).ok()?)) })
    }

    /// Waits until this node has applied the index, and compares its state with the leader's. Returns the index, or
    /// `None` if the caller must ask again, because a snapshot or many later entries have replaced the hash.
    ///
    /// # Errors
    /// If the index is not applied in time, or if this node has diverged.
    pub async fn reach(self, raft: &Raft) -> Result<Option<u64>, ReadIndexError> {
        let index = match self.answer {
            None => self.index,
            Some((_, Answer::Hash { index, .. })) => index.max(self.index),
            Some((leader, Answer::ShortLog { end })) => {
                let applied = raft.state().observed_index();
                return Err(diverge(
                    raft,
                    leader,
                    &format!("ends its log at index {end}, but this node has applied {applied}"),
                ));
            }
        };
        match tokio::time::timeout(raft.timing().max_leaderless_time(), raft.state().wait_applied(index)).await {
            Ok(applied) => applied.map_err(|error| ReadIndexError(error.to_string()))?,
            Err(_) => return Err(ReadIndexError(format!("index {index} was not applied in time"))),
        }
        if let Some((leader, Answer::Hash { index, hash })) = self.answer {
            plant!("latest-hashes-compared" if raft.state().set_hash() != hash, {
                return Err(diverge(raft, leader, "has another state"));
            });
            match raft.state().first_hash_from(index).filter(|(found, _)| *found == index) {
                Some((_, own)) if own == hash => raft.inner().reads.record_comparison(index),
                Some(_) => return Err(diverge(raft, leader, &format!("has other data at index {index}"))),
                None => return Ok(None),
            }
        }
        check_not_diverged(raft).map(|()| Some(index))
    }
}

pub(crate) fn check_not_diverged(raft: &Raft) -> Result<(), ReadIndexError> {
    raft.transport().divergence().map_or(Ok(()), |_| Err(diverged_error()))
}

fn diverge(raft: &Raft, leader: Incarnation, finding: &str) -> ReadIndexError {
    let label = raft.member_map().remove(&leader).unwrap_or_default().label;
    raft.transport().mark_diverged(format!("the leader {label} {finding}"));
    diverged_error()
}

fn diverged_error() -> ReadIndexError {
    ReadIndexError("this node has diverged".into())
}

/// Compares this node with its leaders until it diverges or stops. A diverged node then stores the verdict, and ends
/// its Raft, so that it starts no election and takes no checkpoint.
pub(crate) async fn watch_for_divergence(raft: Raft) {
    let was_stored = raft.transport().divergence().is_some();
    tokio::select! {
        biased;
        () = raft.wait_for_divergence() => {}
        () = compare_regularly(&raft) => {}
    }
    tracing::error!("{}", raft.divergence_reason().unwrap_or_default());
    raft.inner().runtime.trace.event("raft", format_args!("diverged"));
    // This is a task of its own: `Raft::stop` aborts the present task, and then waits for the same shutdown.
    let openraft = raft.inner().openraft.clone();
    tokio::spawn(async move { openraft.shutdown().await });
    if was_stored {
        return;
    }
    if let Err(error) = raft.transport().store_divergence().await {
        tracing::warn!(%error, "could not record on disk that this node has diverged, will retry");
        while raft.transport().store_divergence().await.is_err() {
            tokio::time::sleep(RETRY).await;
        }
    }
}

/// Compares at each change of the leader, and then at intervals, also on a sealed node. Never returns.
async fn compare_regularly(raft: &Raft) {
    let (mut changes, mut pause) = (raft.watch_leadership(), INTERVAL);
    loop {
        let _ = tokio::time::timeout(pause, changes.changed()).await;
        pause = INTERVAL;
        if let Some(leader) = raft.leader().filter(|leader| *leader != raft.identity().incarnation()) {
            // This does not share the questions of clients, which would then wait for a lost leader.
            let compared = async { raft.ask_for_read_point(leader).await?.reach(raft).await };
            if !matches!(compared.await, Ok(Some(_))) {
                pause = RETRY;
            }
        }
    }
}

#[cfg(test)]
mod tests;
