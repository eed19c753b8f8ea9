//! Runs the steps of many background tasks, so that the tasks of one tenant do not delay those of the others.
//!
//! The root has its own slots. Tenants take turns for the shared slots, and a slow step gives its slot back while it
//! goes on. So a service that never answers occupies only the share of its own tenant.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::Core;
use holdfast_base::runtime::shares::TenantId;
use holdfast_base::sync::Mutex;
use holdfast_node::lease::MountId;

const ROOT: TenantId = TenantId(0);

/// Running steps of one tenant.
const STEPS_PER_TENANT: usize = 4;

/// Time after which a running step gives its shared slot back.
const SLOT_TIME: Duration = Duration::from_millis(250);

/// Wait of a scheduler without any task.
const IDLE_WAIT: Duration = Duration::from_secs(3600);

pub(super) struct Scheduler<K> {
    queue: Mutex<FairQueue<K>>,
    added: Notify,
}

impl<K: Ord + Clone> Scheduler<K> {
    /// The root gets `slots`, and all tenants together get the same number.
    pub(super) fn new(slots: usize) -> Scheduler<K> {
        Scheduler { queue: Mutex::new(FairQueue::new(slots)), added: Notify::new() }
    }

    /// Ensures that a step of the task begins after this call. A task that pauses is not woken.
    pub(super) fn add(&self, tenant: TenantId, key: K) {
        self.queue.lock().add(tenant, key);
        self.added.notify_one();
    }

    /// Does the same as [`Scheduler::add`] if the task is unfinished, and returns whether it is.
    pub(super) fn repeat(&self, key: &K) -> bool {
        self.queue.lock().repeat(key)
    }

    /// Runs forever. `step` returns the pause before the task's next step, or `None` if the task is finished.
    pub(super) async fn run<F: Future<Output = Option<Duration>>>(&self, step: impl Fn(K) -> F) {
        let mut running = FuturesUnordered::new();
        loop {
            let wait = {
                let (mut queue, now) = (self.queue.lock(), Instant::now());
                while let Some(key) = queue.start_next(now) {
                    let work = holdfast_raft::in_scope!(std::any::type_name_of_val(&step), step(key.clone()));
                    running.push(async move { (key, work.await) });
                }
                queue.next_change().map_or(IDLE_WAIT, |at| at.saturating_duration_since(now))
            };
            let done = tokio::select! {
                biased;
                Some(done) = running.next(), if !running.is_empty() => Some(done),
                _ = tokio::time::timeout(wait, self.added.notified()) => None,
            };
            if let Some((key, pause)) = done {
                self.queue.lock().finish(key, pause, Instant::now());
                // All jobs share one task of the runtime, and a step may never have waited.
                tokio::task::yield_now().await;
            }
        }
    }
}

impl Scheduler<MountId> {
    pub(super) async fn add_mount(&self, core: &Core, mount: MountId) {
        if !self.repeat(&mount) {
            // If the lookup fails, the step fails too, and reports the error.
            self.add(tenant_of_mount(core, &mount).await.unwrap_or(ROOT), mount);
        }
    }
}

pub(super) async fn tenant_of_mount(core: &Core, mount: &MountId) -> Option<TenantId> {
    let unsealed = core.node.require_unsealed().await.ok()?;
    let namespace = core.mounts.namespaces.of_mount(&unsealed, mount).await.ok()??;
    core.mounts.tenant_of(&unsealed, namespace).await.ok()
}

struct FairQueue<K> {
    slots: usize,
    tasks: BTreeMap<K, TaskState>,
    paused: BTreeSet<(Instant, K)>,
    /// The tenants with a ready or running task.
    tenants: BTreeMap<TenantId, TenantQueue<K>>,
    last_tenant: TenantId,
    /// The steps that have a shared slot, and the time at which each loses it.
    slot_ends: BTreeMap<K, Instant>,
}

struct TaskState {
    tenant: TenantId,
    /// Whether the task was added after its last step began.
    is_requested: bool,
}

struct TenantQueue<K> {
    ready: VecDeque<K>,
    running: usize,
}

impl<K> TenantQueue<K> {
    fn can_start(&self, limit: usize) -> bool {
        !self.ready.is_empty() && self.running < limit
    }
}

impl<K: Ord + Clone> FairQueue<K> {
    fn new(slots: usize) -> FairQueue<K> {
        FairQueue {
            slots,
            tasks: BTreeMap::new(),
            paused: BTreeSet::new(),
            tenants: BTreeMap::new(),
            last_tenant: ROOT,
            slot_ends: BTreeMap::new(),
        }
    }

    fn add(&mut self, tenant: TenantId, key: K) {
        if !self.repeat(&key) {
            self.tasks.insert(key.clone(), TaskState { tenant, is_requested: true });
            self.make_ready(key);
        }
    }

    fn repeat(&mut self, key: &K) -> bool {
        let Some(task) = self.tasks.get_mut(key) else { return false };
        task.is_requested = true;
        true
    }

    fn make_ready(&mut self, key: K) {
        let empty = TenantQueue { ready: VecDeque::new(), running: 0 };
        self.tenants.entry(self.tasks[&key].tenant).or_insert(empty).ready.push_back(key);
    }

    fn start_next(&mut self, now: Instant) -> Option<K> {
        self.slot_ends.retain(|_, end| *end > now);
        while self.paused.first().is_some_and(|(end, _)| *end <= now) {
            let (_, key) = self.paused.pop_first()?;
            self.make_ready(key);
        }
        let tenant = self.next_tenant()?;
        let queue = self.tenants.get_mut(&tenant)?;
        let key = queue.ready.pop_front()?;
        queue.running += 1;
        self.tasks.get_mut(&key)?.is_requested = false;
        if tenant != ROOT {
            self.last_tenant = tenant;
            self.slot_ends.insert(key.clone(), now + SLOT_TIME);
        }
        Some(key)
    }

    fn next_tenant(&self) -> Option<TenantId> {
        if self.tenants.get(&ROOT).is_some_and(|queue| queue.can_start(self.slots)) {
            return Some(ROOT);
        }
        if self.slot_ends.len() >= self.slots {
            return None;
        }
        let later = self.tenants.range((Bound::Excluded(self.last_tenant), Bound::Unbounded));
        let mut in_turn = later.chain(self.tenants.range(..=self.last_tenant));
        in_turn.find(|(tenant, queue)| **tenant != ROOT && queue.can_start(STEPS_PER_TENANT)).map(|(tenant, _)| *tenant)
    }

    fn finish(&mut self, key: K, pause: Option<Duration>, now: Instant) {
        let TaskState { tenant, is_requested } = self.tasks[&key];
        self.slot_ends.remove(&key);
        if let Some(queue) = self.tenants.get_mut(&tenant) {
            queue.running -= 1;
            if queue.running == 0 && queue.ready.is_empty() {
                self.tenants.remove(&tenant);
            }
        }
        // A backend may name an interval that never ends.
        if let Some(end) = pause.or(is_requested.then_some(Duration::ZERO)).and_then(|pause| now.checked_add(pause)) {
            self.paused.insert((end, key));
        } else {
            self.tasks.remove(&key);
        }
    }

    /// Returns the time at which the next pause ends, or the next slot becomes free.
    fn next_change(&self) -> Option<Instant> {
        self.slot_ends.values().chain(self.paused.first().map(|(end, _)| end)).min().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The hundreds of a key are its tenant.
    fn queue_with(slots: usize, keys: impl IntoIterator<Item = u32>) -> FairQueue<u32> {
        let mut queue = FairQueue::new(slots);
        keys.into_iter().for_each(|key| queue.add(TenantId(key / 100), key));
        queue
    }

    fn start_all(queue: &mut FairQueue<u32>, now: Instant) -> Vec<u32> {
        std::iter::from_fn(|| queue.start_next(now)).collect()
    }

    #[test]
    fn tenants_take_turns() {
        let (mut queue, now) = (queue_with(1, [100, 101, 102, 200, 300]), Instant::now());
        for key in [100, 200, 300, 101, 102] {
            assert_eq!(start_all(&mut queue, now), [key]);
            queue.finish(key, None, now);
        }
        assert!(queue.tasks.is_empty() && queue.tenants.is_empty() && queue.next_change().is_none());
    }

    #[test]
    fn steps_that_never_end_block_only_their_tenant() {
        let (mut queue, now) = (queue_with(4, 100..150), Instant::now());
        assert_eq!(start_all(&mut queue, now), [100, 101, 102, 103]);
        queue.add(TenantId(2), 200);
        (0..9).for_each(|key| queue.add(ROOT, key));
        assert_eq!(start_all(&mut queue, now), [0, 1, 2, 3]);
        assert_eq!(queue.next_change(), Some(now + SLOT_TIME));
        assert_eq!(start_all(&mut queue, now + SLOT_TIME), [200]);
    }

    #[test]
    fn a_request_during_a_step_is_kept_but_ends_no_pause() {
        let (mut queue, now) = (queue_with(2, [1]), Instant::now());
        assert_eq!(queue.start_next(now), Some(1));
        queue.add(ROOT, 1);
        assert_eq!(queue.start_next(now), None);
        queue.finish(1, None, now);
        assert_eq!(queue.start_next(now), Some(1));
        queue.finish(1, Some(IDLE_WAIT), now);
        queue.add(ROOT, 1);
        assert_eq!([queue.start_next(now), queue.start_next(now + IDLE_WAIT)], [None, Some(1)]);
    }
}
