//! Holds requests while the cluster elects a leader, so that clients do not notice a failover.

use std::time::Duration;

use tokio::time::Instant;

use crate::Core;
use holdfast_backend::logical::Result;
use holdfast_base::limits;

/// The wait of one request for an active node.
pub struct ElectionWait<'a> {
    core: &'a Core,
    began: Instant,
}

impl<'a> ElectionWait<'a> {
    pub fn begin(core: &'a Core) -> ElectionWait<'a> {
        ElectionWait { core, began: Instant::now() }
    }

    /// Adds the time that the request has spent on a former leader.
    pub fn extend(&mut self, time: Duration) {
        self.began += time;
    }

    /// Pauses before the next attempt. Returns false if the request must fail instead.
    pub async fn pause(&self) -> bool {
        let waited = self.began.elapsed();
        // The voters need one such time to miss a silent leader, and another one if their votes are split.
        let election = self.core.raft.timing().max_leaderless_time() * 2;
        let is_over = waited >= limits::ACTIVE_WAIT && (waited >= election || !expects_leader(self.core));
        if is_over {
            return false;
        }
        tokio::time::sleep(limits::ACTIVE_POLL).await;
        true
    }
}

/// Returns whether an election can give this node a leader.
fn expects_leader(core: &Core) -> bool {
    core.node.quorum_loss_reason().is_none() && !core.node.is_self_removed()
}

/// Takes a read index for a request that cannot be forwarded, after an election if necessary.
pub(super) async fn linearize_after_election(core: &Core) -> Result<()> {
    let wait = ElectionWait::begin(core);
    loop {
        let result = core.state.linearize().await;
        if result.is_ok() || !expects_leader(core) || !wait.pause().await {
            return result;
        }
    }
}
