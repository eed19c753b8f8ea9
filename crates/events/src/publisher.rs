//! Turns changes into notices while a node has subscribers. A standby can be ahead of the leader (ADR 16), and a client that
//! reads at the leader after an event must see the change. So a change is published only when a read index covers it.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::event::{self, Notice};
use crate::queue::{Closure, HEARTBEAT, Queue};
use holdfast_base::runtime::failpoint::plant;
use holdfast_core::request::pipeline::ElectionWait;
use holdfast_core::{Core, WeakCore};

/// The pause after a round, and its rise with each subscriber. Under many writes, a subscriber then gets several events at once.
const PAUSE: Duration = Duration::from_millis(2);
const PAUSE_PER_SUBSCRIBER: Duration = Duration::from_micros(10);

const PAGE: usize = 64;

pub(crate) async fn run(core: WeakCore, queue: Arc<Queue>) {
    let mut next_heartbeat = Instant::now() + HEARTBEAT;
    while queue.needs_publisher() {
        let Some(strong) = core.upgrade() else { return };
        match publish_after_election(&strong, &queue).await {
            Err(reason) => queue.close_all(reason),
            Ok(began) if began >= next_heartbeat => {
                next_heartbeat = began + HEARTBEAT;
                queue.progress.send_modify(|progress| progress.confirmed = Some(began));
            }
            Ok(_) => {}
        }
        drop(strong);
        tokio::time::sleep(PAUSE + PAUSE_PER_SUBSCRIBER * queue.subscribers() as u32).await;
        if !queue.has_changes() {
            let left = next_heartbeat.saturating_duration_since(Instant::now());
            let _ = tokio::time::timeout(left, queue.changed.notified()).await;
        }
    }
}

/// Returns the time before which all acknowledged writes are published.
async fn publish_after_election(core: &Core, queue: &Queue) -> Result<Instant, Closure> {
    #[allow(unused_mut, reason = "only a planted bug changes it")]
    let mut wait = ElectionWait::begin(core);
    loop {
        let began = Instant::now();
        plant!("events-without-read-index", return publish(core, queue, u64::MAX).await.map(|()| began));
        if let Ok(index) = core.raft.read_index().await {
            return publish(core, queue, index).await.map(|()| began);
        }
        plant!("events-outlive-quorum", wait.extend(began.elapsed() + Duration::from_secs(1)));
        if !wait.pause().await {
            return Err(Closure::Quorum);
        }
    }
}

async fn publish(core: &Core, queue: &Queue, index: u64) -> Result<(), Closure> {
    loop {
        let unsealed = core.node.require_unsealed().await.map_err(|_| Closure::Data)?;
        let taken = queue.take_changes(index, PAGE);
        let mut notices = Vec::from_iter(taken.lost.map(|index| (index, Notice::Loss)));
        for (change, time) in &taken.changes {
            plant!("event-skipped" if change.index % 5 == 0, continue);
            let derived = event::derive(core, &unsealed, change, *time).await.unwrap_or_else(|error| {
                tracing::warn!(%error, index = change.index, "could not read a changed record: closing the subscriptions to events");
                vec![Notice::Loss]
            });
            notices.extend(derived.into_iter().map(|notice| (change.index, notice)));
        }
        if !notices.is_empty() {
            queue.publish(notices);
        }
        if taken.changes.len() < PAGE {
            return Ok(());
        }
        tokio::task::yield_now().await;
    }
}
