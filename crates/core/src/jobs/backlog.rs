//! Makes cleaning up keep pace with creating.
//!
//! A queue has a backlog while the steps of its job are full. Each creation then adds two items to the job's debt, and
//! each step subtracts its items. With some debt the job takes no pauses, and with much debt the creators wait. So a
//! backlog shrinks under any load, and one that nobody feeds takes little time from requests.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::sync::Mutex;
use holdfast_node::lease::MountId;

/// Debt from which on creators wait, in pages of the job.
const DEBT_PAGES: usize = 100;

/// Longest wait of one creator. It then goes on, so a slow job refuses no login.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// A job without a step for this time delays no creator.
const STALLED: Duration = Duration::from_secs(10);

/// A backlog without a step for this time has lost its mount or its namespace.
const ABANDONED: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Queue {
    /// Expired tokens, including those of wrapped answers.
    Tokens(NamespaceId),
    /// The children, leases and cubbyholes of revoked tokens.
    Revocations(NamespaceId),
    Leases(MountId),
    /// The periodic work of a mount, such as expired secret ids.
    Mount(NamespaceId, MountId),
}

impl Queue {
    const LABELS: [&str; 4] = ["tokens", "revocations", "leases", "mounts"];

    fn label(self) -> &'static str {
        Queue::LABELS[match self {
            Queue::Tokens(_) => 0,
            Queue::Revocations(_) => 1,
            Queue::Leases(_) => 2,
            Queue::Mount(..) => 3,
        }]
    }
}

/// One step of a job.
pub(super) struct Step {
    pub items: usize,
    /// The usual number of items in a step.
    pub page: usize,
    pub has_more: bool,
    /// The time for which the first item has been due, if the queue knows that.
    pub overdue: Option<Duration>,
}

struct Backlog {
    debt: usize,
    page: usize,
    last_step: Instant,
    /// The wait of the oldest item at the last step, or else the age of the backlog then.
    overdue: Duration,
}

#[derive(Default)]
pub(crate) struct Backlogs {
    queues: Mutex<BTreeMap<Queue, Backlog>>,
    progress: Notify,
}

impl Backlogs {
    pub(crate) fn exist(&self) -> bool {
        !self.queues.lock().is_empty()
    }

    pub(super) fn record_step(&self, queue: Queue, Step { items, page, has_more, overdue }: Step) {
        if !has_more {
            return self.remove(queue);
        }
        let now = Instant::now();
        let mut queues = self.queues.lock();
        let backlog = queues.entry(queue).or_insert(Backlog { debt: 0, page, last_step: now, overdue: Duration::ZERO });
        backlog.overdue = overdue.unwrap_or(backlog.overdue + (now - backlog.last_step));
        (backlog.debt, backlog.last_step) = (backlog.debt.saturating_sub(items), now);
        self.progress.notify_waiters();
    }

    pub(super) fn remove(&self, queue: Queue) {
        if self.queues.lock().remove(&queue).is_some() {
            self.progress.notify_waiters();
        }
    }

    pub(super) fn remove_abandoned(&self) {
        self.queues.lock().retain(|_, backlog| backlog.last_step.elapsed() < ABANDONED);
    }

    /// Returns whether the job of one of these queues must hurry.
    pub(super) fn is_pressed(&self, includes: impl Fn(Queue) -> bool) -> bool {
        self.queues.lock().iter().any(|(queue, backlog)| backlog.debt > backlog.page && includes(*queue))
    }

    /// Waits until the jobs of these queues can afford another item.
    pub(crate) async fn admit(&self, queues: &[Queue]) {
        let deadline = Instant::now() + WAIT_MAX;
        loop {
            let (progress, left) = (self.progress.notified(), deadline.saturating_duration_since(Instant::now()));
            if self.try_admit(queues) || left.is_zero() || tokio::time::timeout(left, progress).await.is_err() {
                return;
            }
        }
    }

    fn try_admit(&self, queues: &[Queue]) -> bool {
        let mut all = self.queues.lock();
        let is_full = |backlog: &Backlog| backlog.debt >= DEBT_PAGES * backlog.page;
        let mut backlogs = queues.iter().filter_map(|queue| all.get(queue));
        if backlogs.any(|backlog| is_full(backlog) && backlog.last_step.elapsed() < STALLED) {
            return false;
        }
        for queue in queues {
            if let Some(backlog) = all.get_mut(queue).filter(|backlog| !is_full(backlog)) {
                backlog.debt += 2;
            }
        }
        true
    }

    /// Returns the longest wait in each kind of queue, in seconds.
    pub(super) fn overdue_series(&self) -> [(Vec<String>, f64); 4] {
        let queues = self.queues.lock();
        Queue::LABELS.map(|label| {
            let of_kind = queues.iter().filter(|(queue, _)| queue.label() == label);
            let longest = of_kind.map(|(_, backlog)| backlog.overdue + backlog.last_step.elapsed()).max();
            (vec![label.to_string()], longest.unwrap_or_default().as_secs_f64())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUEUE: Queue = Queue::Tokens(NamespaceId::ROOT);

    fn step(has_more: bool) -> Step {
        Step { items: 10, page: 10, has_more, overdue: Some(Duration::from_secs(7)) }
    }

    #[tokio::test(start_paused = true)]
    async fn creators_get_half_of_the_speed_of_a_job_that_is_behind() {
        let backlogs = Backlogs::default();
        let admit_all = || (0..1000).take_while(|_| backlogs.try_admit(&[QUEUE])).count();
        backlogs.record_step(QUEUE, step(true));
        assert!(!backlogs.is_pressed(|_| true), "nobody feeds the queue");
        assert_eq!(admit_all(), 500);
        assert!(backlogs.is_pressed(|_| true) && backlogs.try_admit(&[Queue::Tokens(NamespaceId::new(1))]));
        backlogs.record_step(QUEUE, step(true));
        assert_eq!(admit_all(), 5);
        backlogs.admit(&[QUEUE]).await;
        assert_eq!(backlogs.overdue_series().map(|(_, seconds)| seconds.round()), [9.0, 0.0, 0.0, 0.0]);
        tokio::time::sleep(STALLED).await;
        assert_eq!(admit_all(), 1000);
        backlogs.record_step(QUEUE, step(false));
        assert!(!backlogs.exist());
    }
}
