//! The recent changes of a node: first as `apply` has reported them, then as notices that all subscribers read.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::event::{self, Notice};
use holdfast_base::runtime::shares::ShareTable;
use holdfast_base::runtime::{Clock, UnixTime};
use holdfast_base::sync::Mutex;
use holdfast_raft::state::{RecordChange, RecordWatcher};

/// Each of the two lists keeps its entries for this time, and up to this size.
const AGE_MAX: Duration = Duration::from_secs(60);
const BYTES_MAX: usize = 8 << 20;

/// Time between two heartbeats. An older one is not sent, so each tells of a state that is at most this old.
pub(crate) const HEARTBEAT: Duration = Duration::from_secs(1);

/// Memory of an entry beside its texts.
const ENTRY_BYTES: usize = 256;

/// The reason why a node closes a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Closure {
    Slow,
    Quorum,
    Data,
    Access,
    Mount,
}

impl Closure {
    /// Returns the label of the metric, and the text for the client. A WebSocket's last frame has room for 123 bytes.
    pub fn describe(self) -> (&'static str, &'static str) {
        match self {
            Closure::Slow => ("slow", "the subscriber or the node has fallen behind"),
            Closure::Quorum => ("quorum", "this node cannot reach a quorum"),
            Closure::Data => ("data", "this node was sealed, or a restore or replication has replaced its data"),
            Closure::Access => ("access", "the token has ended, its policies have changed, or its namespace is locked"),
            Closure::Mount => ("mount", "a mount or a namespace was moved, upgraded, locked or deleted"),
        }
    }
}

/// Wakes the subscribers.
#[derive(Clone, Copy, Default)]
pub(crate) struct Progress {
    /// The notices include all writes that were acknowledged before this time. It changes once in a [`HEARTBEAT`].
    pub confirmed: Option<Instant>,
    /// The number of times that all subscriptions were closed, and the last reason.
    pub closures: (u64, Option<Closure>),
}

/// A list that drops its oldest entries. Each entry has a number.
struct Recent<T> {
    entries: VecDeque<Entry<T>>,
    /// Number of the first entry.
    first: u64,
    bytes: usize,
    /// The highest log index of a dropped entry.
    dropped: u64,
}

struct Entry<T> {
    index: u64,
    /// By the boot clock.
    added: Duration,
    bytes: usize,
    value: T,
}

impl<T> Recent<T> {
    const EMPTY: Recent<T> = Recent { entries: VecDeque::new(), first: 0, bytes: 0, dropped: 0 };

    fn push(&mut self, index: u64, added: Duration, bytes: usize, value: T) {
        self.bytes += bytes + ENTRY_BYTES;
        self.entries.push_back(Entry { index, added, bytes: bytes + ENTRY_BYTES, value });
    }

    fn pop_if(&mut self, holds: impl Fn(&Entry<T>) -> bool) -> Option<Entry<T>> {
        let entry = self.entries.pop_front_if(|entry| holds(entry))?;
        (self.first, self.bytes) = (self.first + 1, self.bytes - entry.bytes);
        Some(entry)
    }

    fn trim(&mut self, now: Duration) {
        loop {
            let is_full = self.bytes > BYTES_MAX;
            let Some(entry) = self.pop_if(|entry| is_full || entry.added + AGE_MAX < now) else { return };
            self.dropped = entry.index;
        }
    }
}

struct Lists {
    changes: Recent<(RecordChange, UnixTime)>,
    notices: Recent<Arc<Notice>>,
    subscribers: usize,
    has_publisher: bool,
}

/// Changes that the publisher has taken from the queue.
pub(crate) struct Taken {
    /// The highest index of the changes before these that the queue has dropped.
    pub lost: Option<u64>,
    pub changes: Vec<(RecordChange, UnixTime)>,
}

pub(crate) struct Queue {
    clock: Clock,
    lists: Mutex<Lists>,
    pub progress: watch::Sender<Progress>,
    /// Wakes the publisher.
    pub changed: Notify,
    /// The subscriptions of each tenant, and of each token.
    pub tenants: ShareTable,
    pub tokens: ShareTable,
}

impl Queue {
    pub fn new(clock: Clock) -> Queue {
        let lists = Lists { changes: Recent::EMPTY, notices: Recent::EMPTY, subscribers: 0, has_publisher: false };
        let (progress, changed, tenants, tokens) = Default::default();
        Queue { clock, lists: Mutex::new(lists), progress, changed, tenants, tokens }
    }

    /// Drops everything, and closes all subscriptions.
    pub fn reset(&self, reason: Closure) {
        let mut lists = self.lists.lock();
        (lists.changes, lists.notices) = (Recent::EMPTY, Recent::EMPTY);
        self.close_all(reason);
    }

    pub fn close_all(&self, reason: Closure) {
        self.progress.send_modify(|progress| progress.closures = (progress.closures.0 + 1, Some(reason)));
    }

    pub fn subscribers(&self) -> usize {
        self.lists.lock().subscribers
    }

    /// Counts a subscriber. Returns whether the caller must start the publisher; `None` if there are `limit` already.
    pub fn add_subscriber(&self, limit: usize) -> Option<bool> {
        let mut lists = self.lists.lock();
        (lists.subscribers < limit).then(|| {
            lists.subscribers += 1;
            !std::mem::replace(&mut lists.has_publisher, true)
        })
    }

    pub fn remove_subscriber(&self) {
        self.lists.lock().subscribers -= 1;
    }

    /// The publisher must end if this returns false.
    pub fn needs_publisher(&self) -> bool {
        let mut lists = self.lists.lock();
        lists.has_publisher = lists.subscribers > 0;
        lists.has_publisher
    }

    pub fn has_changes(&self) -> bool {
        !self.lists.lock().changes.entries.is_empty()
    }

    /// Removes at most `limit` changes up to a log index.
    pub fn take_changes(&self, index: u64, limit: usize) -> Taken {
        let changes = &mut self.lists.lock().changes;
        let lost = Some(std::mem::take(&mut changes.dropped)).filter(|index| *index > 0);
        let taken = std::iter::from_fn(|| changes.pop_if(|entry| entry.index <= index)).take(limit);
        Taken { lost, changes: taken.map(|entry| entry.value).collect() }
    }

    /// Adds notices with their log indexes.
    pub fn publish(&self, notices: Vec<(u64, Notice)>) {
        let (now, mut lists) = (self.clock.boot(), self.lists.lock());
        for (index, notice) in notices {
            let bytes = if let Notice::Event(event) = &notice { 2 * event.line.len() } else { 0 };
            lists.notices.push(index, now, bytes, Arc::new(notice));
        }
        lists.notices.trim(now);
        drop(lists);
        self.progress.send_modify(|_| ());
    }

    /// Returns the number of the first notice after the log index `after`; `None` if such notices were dropped. With
    /// `from_oldest`, returns that of the oldest notice instead.
    pub fn position(&self, after: u64, from_oldest: bool) -> Option<u64> {
        let notices = &self.lists.lock().notices;
        let earlier = notices.entries.iter().rev().skip_while(|entry| entry.index > after).count();
        (notices.dropped <= after).then(|| notices.first + if from_oldest { 0 } else { earlier as u64 })
    }

    /// Returns at most `limit` notices from the number `position` on, with their log indexes; `None` if some were dropped.
    pub fn read(&self, position: u64, limit: usize) -> Option<Vec<(u64, Arc<Notice>)>> {
        let notices = &self.lists.lock().notices;
        let skipped = usize::try_from(position.checked_sub(notices.first)?).ok()?;
        let page = notices.entries.range(skipped.min(notices.entries.len())..).take(limit);
        Some(page.map(|entry| (entry.index, Arc::clone(&entry.value))).collect())
    }
}

impl RecordWatcher for Queue {
    fn is_watched(&self, key: &[u8]) -> bool {
        event::is_watched(key)
    }

    fn on_changes(&self, changes: Vec<RecordChange>) {
        let (now, time, mut lists) = (self.clock.boot(), self.clock.now(), self.lists.lock());
        for change in changes.into_iter().map(event::without_secret) {
            let bytes = change.before.iter().chain(&change.after).chain([&change.key]).map(|part| part.len()).sum();
            lists.changes.push(change.index, now, bytes, (change, time));
        }
        lists.changes.trim(now);
        lists.notices.trim(now);
        if lists.has_publisher {
            self.changed.notify_one();
        }
    }
}
