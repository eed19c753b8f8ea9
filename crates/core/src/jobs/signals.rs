//! Reports written keys to the jobs. A job reads its index once in a term and once after a restore, and learns of all
//! other work from here. A node that runs no jobs collects nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::Notify;

use crate::jobs::children::ChildTask;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::Kind;
use holdfast_base::runtime::UnixTime;
use holdfast_base::sync::Mutex;
use holdfast_base::telemetry::LogThrottle;
use holdfast_node::lease::{MountId, keys};
use holdfast_node::token_store::queues;

/// Pause between two pages while a new active node fills a timetable.
pub(super) const SCAN_PAUSE: Duration = Duration::from_millis(1);

#[derive(Default)]
pub(crate) struct JobSignals {
    pub(super) leases: Subscribers<Timetable<MountId>>,
    pub(super) tokens: Subscribers<Timetable<NamespaceId>>,
    pub(super) children: Subscribers<BTreeSet<ChildTask>>,
    /// Wakes the job for child namespaces.
    pub(super) child_marked: Notify,
    /// Wakes the job that carries out intents.
    pub(super) intent_stored: Notify,
    /// Limits the log lines about each mount's periodic work.
    pub(super) mount_troubles: LogThrottle,
    /// For each namespace, the mark of the revoked token that had the last turn.
    pub(super) last_revocation: Mutex<BTreeMap<NamespaceId, Vec<u8>>>,
    /// For each namespace with a backlog, the expiry time that the last step has reached. Without it, each step would skip
    /// all index keys that were just deleted.
    pub(super) last_expiry: Mutex<BTreeMap<NamespaceId, UnixTime>>,
}

impl JobSignals {
    /// `key` was written or deleted; `None` means all keys.
    pub(crate) fn on_write(&self, key: Option<&[u8]>) {
        let Some(key) = key else {
            self.leases.update(|inbox| inbox.needs_scan = true);
            self.children.update(|inbox| inbox.needs_scan = true);
            self.tokens.update(|inbox| inbox.needs_scan = true);
            return;
        };
        if let Some((mount, at)) = parse_due_time(key) {
            self.leases.update(|inbox| inbox.work.add(mount, at));
        } else if let Some((namespace, at)) = queues::parse_due_time(key) {
            self.tokens.update(|inbox| inbox.work.add(namespace, at));
        } else if let Some(task) = ChildTask::of_key(key) {
            self.children.update(|inbox| inbox.work.extend([task.clone()]));
            if !matches!(task, ChildTask::PeriodicWork(_)) {
                self.child_marked.notify_one();
            }
        }
    }
}

/// Returns the mount and the time in a key of `Kind::LeaseDue` or `Kind::LeaseRetry`.
pub(super) fn parse_due_time(key: &[u8]) -> Option<(MountId, UnixTime)> {
    if ![Kind::LeaseDue as u8, Kind::LeaseRetry as u8].contains(key.first()?) {
        return None;
    }
    let (mount, due, _) = keys::parse_schedule_key(key)?;
    Some((mount, due.expiry_time().unwrap_or(UnixTime(0))))
}

pub(super) struct Inbox<T> {
    pub(super) work: T,
    /// Whether the job must read its whole index.
    pub(super) needs_scan: bool,
}

/// The jobs of two terms may overlap for a moment, so each has its own inbox.
#[derive(Default)]
pub(super) struct Subscribers<T>(Mutex<Vec<Weak<Mutex<Inbox<T>>>>>);

impl<T: Default> Subscribers<T> {
    pub(super) fn subscribe(&self) -> Arc<Mutex<Inbox<T>>> {
        let inbox = Arc::new(Mutex::new(Inbox { work: T::default(), needs_scan: true }));
        let mut all = self.0.lock();
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&inbox));
        inbox
    }

    fn update(&self, change: impl Fn(&mut Inbox<T>)) {
        for inbox in self.0.lock().iter().filter_map(Weak::upgrade) {
            change(&mut inbox.lock());
        }
    }
}

/// For each mount or namespace, a time before which none of its leases or tokens is due.
#[derive(Default)]
pub(super) struct Timetable<K> {
    by_owner: BTreeMap<K, UnixTime>,
    by_time: BTreeSet<(UnixTime, K)>,
}

impl<K: Ord + Copy> Timetable<K> {
    pub(super) fn add(&mut self, owner: K, at: UnixTime) {
        if self.by_owner.get(&owner).is_none_or(|known| at < *known) {
            if let Some(later) = self.by_owner.insert(owner, at) {
                self.by_time.remove(&(later, owner));
            }
            self.by_time.insert((at, owner));
        }
    }

    /// Removes the owners that are due. The caller adds each again, with the time of its next work.
    pub(super) fn take_due(&mut self, now: UnixTime) -> Vec<K> {
        let mut due = Vec::new();
        while let Some((_, owner)) = self.by_time.first().copied().filter(|(at, _)| *at <= now) {
            self.by_time.pop_first();
            self.by_owner.remove(&owner);
            due.push(owner);
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_is_due_once_at_its_earliest_time() {
        let signals = JobSignals::default();
        let inbox = signals.leases.subscribe();
        for (mount, at) in [(1, 30), (1, 10), (1, 20), (2, 40)] {
            signals.on_write(Some(&keys::retry_key(&[mount; 16], UnixTime(at), "id")[..]));
        }
        let due = [9, 10, 39, 40].map(|now| inbox.lock().work.take_due(UnixTime(now)));
        assert_eq!(due, [vec![], vec![[1_u8; 16]], vec![], vec![[2; 16]]]);
    }
}
