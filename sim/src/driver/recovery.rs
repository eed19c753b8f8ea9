//! `raft recover` on the wrong node. Beside a quorum or a longer log it must lose nothing. Alone, it may lose only the
//! writes that the node did not have.

use std::time::Duration;

use super::api::PAUSE;
use super::{Driver, StepResult};
use crate::base::outcome::Violation;
use crate::check::NEW_CLUSTER;
use crate::check::raft::events_of_kind;
use crate::check::support::restores::{RESTORED, SAVED};
use crate::cluster::{ClusterChange, node_name};

const WITHIN: Duration = Duration::from_secs(60);

/// The checkers treat the log of a node that was left behind like a snapshot with this name.
const OLD_LOG: &str = "(old-log)";

impl Driver {
    pub(super) async fn try_recovery(&mut self, node: usize) -> StepResult {
        // A refusal ends the process.
        self.excused.insert(node);
        self.restart_with_recovery(node).await
    }

    async fn restart_with_recovery(&self, node: usize) -> StepResult {
        self.cluster.apply_change(ClusterChange::Stop(node)).await?;
        self.cluster.apply_change(ClusterChange::Recover(node)).await?;
        self.cluster.apply_change(ClusterChange::Start(node)).await
    }

    /// Kills a node once its log has all writes that were acknowledged before this step.
    pub(super) async fn leave_behind(&self, node: usize) -> StepResult {
        let (began, end) = (self.cluster.trace().now(), tokio::time::Instant::now() + WITHIN);
        self.expect_write_accepted(node, WITHIN).await?;
        let applied = self.members().into_iter().filter_map(|member| self.last_index(member, "apply")).max();
        while self.last_index(node, "durable") < applied {
            if tokio::time::Instant::now() > self.extended_deadline(end) {
                let what = format!("{} did not catch up within {WITHIN:?}", node_name(node));
                return Err(Violation::liveness("serves-again", what));
            }
            tokio::time::sleep(PAUSE).await;
        }
        self.cluster.apply_change(ClusterChange::Crash(vec![node])).await?;
        self.note_snapshot(SAVED, OLD_LOG, began);
        Ok(())
    }

    /// Returns the index in a node's last Raft event with this name.
    fn last_index(&self, node: usize, name: &str) -> Option<u64> {
        let node = node_name(node);
        self.cluster.trace().with_events(|events| {
            let own = events_of_kind("raft", events).filter(|event| event.event.node == node && event.name == name);
            own.last()?.number_field("index")
        })
    }

    /// Returns whether another node has loaded a newer keyring than this one.
    fn has_missed_rotation(&self, node: usize) -> bool {
        let node = node_name(node);
        self.cluster.trace().with_events(|events| {
            let own = events_of_kind("keyring", events).filter(|event| event.event.node == node);
            let own_term = own.filter_map(|event| event.number_field("term")).last();
            events_of_kind("keyring", events).any(|event| event.number_field("term") > own_term)
        })
    }

    pub(super) async fn recover_behind(&mut self, node: usize) -> StepResult {
        let began = self.cluster.trace().now();
        self.cluster.apply_change(ClusterChange::Crash(self.members())).await?;
        self.archive.has_lost_key |= self.has_missed_rotation(node);
        // The node uses the indexes of the lost entries again.
        self.cluster.trace_event(format_args!("{NEW_CLUSTER}{}", node_name(node)));
        self.restart_with_recovery(node).await?;
        let result = self.follow_advice(&[node], WITHIN).await;
        self.note_snapshot(RESTORED, OLD_LOG, began);
        result
    }
}
