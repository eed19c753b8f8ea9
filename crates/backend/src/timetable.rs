//! Finds a mount's objects whose periodic work is due, without reading the others.
//!
//! The timetable reads all objects once. From then on the node reports each written key, and only those objects are read
//! again. It decides nothing: the caller reads each due object in its transaction, and checks it there.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use crate::Call;
use crate::logical::Result;
use crate::rotation::timing::unless_future;
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::failpoint::{mark_if, plant};
use holdfast_base::sync::Mutex;

/// A node that has stopped leading reads no changes. It drops its timetable after this many.
const CHANGES_MAX: usize = 100_000;

#[derive(Default)]
pub struct Timetable(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    /// Empty until the first search.
    folders: Vec<&'static str>,
    is_complete: bool,
    /// The names that must be read again, each with the number of its last change.
    changed: BTreeMap<String, u64>,
    changes: u64,
    by_name: BTreeMap<String, UnixTime>,
    by_time: BTreeSet<(UnixTime, String)>,
    last_search: UnixTime,
    overdue: Option<Duration>,
}

impl Entries {
    fn mark_changed(&mut self, name: &str) {
        self.changes += 1;
        self.changed.insert(name.to_string(), self.changes);
    }

    fn set_time(&mut self, name: String, time: Option<UnixTime>) {
        if let Some(old) = self.by_name.remove(&name) {
            self.by_time.remove(&(old, name.clone()));
        }
        if let Some(time) = time {
            self.by_time.insert((time, name.clone()));
            self.by_name.insert(name, time);
        }
    }
}

impl Timetable {
    /// `key` of the mount's data was written or deleted.
    pub fn on_write(&self, key: &[u8]) {
        plant!("timetable-misses-write", return);
        let mut entries = self.0.lock();
        if let Some(name) = entries.folders.iter().find_map(|folder| key.strip_prefix(folder.as_bytes())) {
            entries.mark_changed(&String::from_utf8_lossy(name));
        }
        if entries.is_complete && entries.changed.len() > CHANGES_MAX {
            *entries = Entries::default();
        }
    }

    /// Makes the next search read all objects.
    pub fn clear(&self) {
        *self.0.lock() = Entries::default();
    }

    /// Returns for how long the first object has been due that the last search had no room for.
    pub fn overdue(&self) -> Option<Duration> {
        self.0.lock().overdue
    }
}

/// Returns the names of at most `limit` due objects, the most overdue first. An object has a record under its name in the
/// first of `folders`, and perhaps in the others. `due_time` gets these records, and returns when the object is due next.
pub async fn find_due<const N: usize>(
    call: &mut Call<'_>,
    folders: [&'static str; N],
    limit: usize,
    due_time: impl Fn(&[Option<Bytes>; N]) -> Result<Option<UnixTime>>,
) -> Result<Vec<String>> {
    let (table, now) = (&call.kept.timetable.0, call.now);
    let is_complete = {
        let mut entries = table.lock();
        // After a clock has been set back, the times of the table are too late.
        if entries.folders.is_empty() || unless_future(entries.last_search, now) != entries.last_search {
            *entries = Entries { folders: folders.to_vec(), ..Entries::default() };
        }
        entries.last_search = now;
        entries.is_complete
    };
    let mut after = (!is_complete).then(String::new);
    while let Some(last) = after {
        let mut names = call.txn.scan(folders[0], &last, call.limits.list_page).await?;
        names.iter().for_each(|name| table.lock().mark_changed(name));
        after = names.pop();
    }
    let changed = table.lock().changed.clone();
    for (name, change) in changed {
        let mut records = [const { None }; N];
        for (record, folder) in records.iter_mut().zip(folders) {
            *record = call.txn.peek(&format!("{folder}{name}")).await?;
        }
        let time = due_time(&records).unwrap_or_else(|error| {
            tracing::warn!(mount = call.mount, name, %error, "cannot read an object: it has no periodic work until it is written");
            None
        });
        let mut entries = table.lock();
        if entries.changed.get(&name) == Some(&change) {
            entries.changed.remove(&name);
        }
        entries.set_time(name, time);
    }
    let mut entries = table.lock();
    entries.is_complete = !entries.folders.is_empty();
    let mut due: Vec<_> =
        entries.by_time.iter().take_while(|(time, _)| *time <= now).take(limit + 1).cloned().collect();
    let left = if mark_if("timetable-second-page", due.len() > limit) { due.pop() } else { None };
    // The time 0 means "at once", and is no delay.
    entries.overdue = left.map(|(time, _)| if time == UnixTime(0) { Duration::ZERO } else { now.since(time) });
    // An object that the caller leaves as it is must not keep its place, for example after the end of its window.
    due.iter().for_each(|(_, name)| entries.mark_changed(name));
    Ok(due.into_iter().map(|(_, name)| name).collect())
}
