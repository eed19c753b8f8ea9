//! The history of the state: the foundings, promotions and restores that have led to it (protocol.md, "Rules of
//! recovery"). Each backup contains this record, so a cluster can tell its own backups from those of a clone.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::Node;
use crate::relatives::service_record;
use crate::state::UnsealedKeys;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::token::Hash;
use holdfast_base::records::codec::{self, Record};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::plain::Init;
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::UnixTime;
use holdfast_raft::lineage::{self, SERVICE, ServiceRecord};
use holdfast_raft::sites::Mode;

/// Name of the record for operators.
pub const NAME: &str = "core/history";

/// Number of entries that the record keeps. A backup from before them is restored like that of an ancestor.
const ENTRIES_MAX: usize = 256;

/// Time for which the state before a restore or a recovery stays available: as an undo file, and in backups.
pub const UNDO_TIME: Duration = Duration::from_secs(7 * 24 * 3600);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// The oldest first.
    pub entries: Vec<Entry>,
}

impl Record for History {
    const NAME: &'static str = "history";
}

/// The beginning of a period in which one cluster has only appended to its log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub id: String,
    pub cluster_id: String,
    pub cause: Cause,
    pub time: UnixTime,
    /// The last log index of the previous period, in the log of that period's cluster.
    pub predecessor_end: u64,
    /// Time of the restored data.
    pub data_time: Option<UnixTime>,
    /// Name of the snapshot with the replaced state, in the data directory of the node that was the leader. The leader
    /// may have added the suffix of a kept file.
    pub undo_file: Option<String>,
    /// Whether the restored backup was the undo file of the previous entry.
    pub is_undo: bool,
    /// The argument of `-restore`, and the identifier of the backup that it named.
    pub source: Option<(String, String)>,
    /// Unused, but part of the stored form: the tokens that a rollback has kept for its caller.
    pub kept_tokens: Vec<Hash>,
    /// Unused, but part of the stored form: the creation times of the credentials that a rollback has deleted.
    pub discarded: Vec<(UnixTime, UnixTime)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    #[default]
    Init,
    Promotion,
    /// `raft recover` or `peers.json`.
    Recovery,
    StartupRestore,
    /// A restore in place.
    Replacement,
    /// The merge of a backup with the present state, by release 0.4.0 or 0.5.0. It has ended the later batch tokens.
    Rollback,
}

impl Cause {
    pub fn name(self) -> &'static str {
        match self {
            Cause::Init => "init",
            Cause::Promotion => "promotion",
            Cause::Recovery => "recovery",
            Cause::StartupRestore => "startup-restore",
            Cause::Replacement => "replacement",
            Cause::Rollback => "rollback",
        }
    }
}

/// What a backup says about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupOrigin {
    pub cluster_id: String,
    pub term: u64,
    pub index: u64,
    /// Time of the data.
    pub time: Option<UnixTime>,
    pub init: Option<Init>,
    /// `None` in a backup from before release 0.4.0.
    pub history: Option<History>,
}

impl BackupOrigin {
    /// Returns the history of the backup, which is one entry if it has no record.
    pub fn history(&self) -> History {
        let created = self.init.as_ref().map(|init| init.created).unwrap_or_default();
        let stored = self.history.clone().filter(|history| !history.entries.is_empty());
        stored.unwrap_or_else(|| History::first(&self.cluster_id, created))
    }

    /// Returns the history of a cluster that takes all of its state from the backup. It inherits the later rollbacks of the
    /// `replaced` history, so that the batch tokens that they have ended stay refused. The backup judges its own time.
    pub fn continued_by(&self, entry: Entry, replaced: &History) -> History {
        let mut history = self.history();
        // The index of a secondary's snapshot is not one of its primary's log.
        let mut end = if history.last().cluster_id == self.cluster_id { self.index } else { 0 };
        let mut rollbacks: Vec<&Entry> = replaced.rollbacks_in_force().collect();
        rollbacks.retain(|rollback| {
            self.time.is_none_or(|time| is_after_backup(rollback.time, time))
                && history.entries.iter().all(|own| own.id != rollback.id)
        });
        for rollback in rollbacks.into_iter().rev() {
            let (predecessor_end, data_time) = (std::mem::take(&mut end), rollback.data_time.max(self.time));
            history = history.with(Entry { predecessor_end, data_time, is_undo: false, ..rollback.clone() });
        }
        history.with(Entry { predecessor_end: end, data_time: self.time, ..entry })
    }
}

impl History {
    fn first(cluster_id: &str, created: UnixTime) -> History {
        let first = Entry { id: cluster_id.into(), cluster_id: cluster_id.into(), time: created, ..Entry::default() };
        History { entries: vec![first] }
    }

    /// Returns the entry of the present period.
    pub fn last(&self) -> Entry {
        self.entries.last().cloned().unwrap_or_default()
    }

    #[must_use]
    pub fn with(mut self, entry: Entry) -> History {
        self.entries.push(entry);
        self.entries.drain(..self.entries.len().saturating_sub(ENTRIES_MAX));
        self
    }

    /// Returns the restore that has begun the present period. A rollback does not count, since it keeps the restored leases.
    pub(crate) fn last_restore(&self) -> Option<&Entry> {
        let last = self.entries.iter().rfind(|entry| entry.cause != Cause::Rollback)?;
        matches!(last.cause, Cause::StartupRestore | Cause::Replacement).then_some(last)
    }

    /// Returns whether a rollback has discarded the changes of this time.
    pub fn has_discarded(&self, time: UnixTime) -> bool {
        self.rollbacks_in_force()
            .any(|entry| entry.data_time.is_some_and(|backup| is_after_backup(time, backup)) && time <= entry.time)
    }

    /// Returns the rollbacks that are not undone, the latest first. Only the undo that follows a rollback directly reverses
    /// it, until another rollback discards that undo. So the dates of other rollbacks, which may be wrong, can only discard more.
    fn rollbacks_in_force(&self) -> impl Iterator<Item = &Entry> {
        let (mut oldest_backup, mut is_undone) = (UnixTime(i64::MAX), false);
        self.entries.iter().rev().filter(move |entry| {
            let is_in_force = !std::mem::take(&mut is_undone) && entry.cause == Cause::Rollback;
            let Some(backup) = entry.data_time.filter(|_| is_in_force) else { return false };
            is_undone = entry.is_undo && entry.time < oldest_backup;
            oldest_backup = oldest_backup.min(backup);
            true
        })
    }

    /// Returns the id of the cluster that had this data at a time.
    pub fn cluster_at(&self, time: UnixTime) -> Option<&str> {
        let entry = self.entries.iter().rfind(|entry| entry.time <= time).or(self.entries.first());
        entry.map(|entry| entry.cluster_id.as_str())
    }

    /// Returns whether a restore has brought the records of this time from another cluster.
    pub fn is_inherited(&self, time: UnixTime) -> bool {
        let is_restore = |entry: &&Entry| matches!(entry.cause, Cause::StartupRestore | Cause::Replacement);
        let mut later = self.entries.iter().filter(|entry| entry.time > time).filter(is_restore);
        later.any(|entry| self.cluster_at(time) != Some(&entry.cluster_id))
    }

    /// Returns whether a backup of this cluster has writes that a recovery has lost. Only entries after `after` count.
    pub fn lacks_writes_of(&self, index: u64, time: UnixTime, after: UnixTime) -> bool {
        let recoveries = self.entries.iter().filter(|entry| entry.cause == Cause::Recovery && entry.time > after);
        recoveries.into_iter().any(|entry| time <= entry.time && index > entry.predecessor_end)
    }

    /// Returns the time of the last restore or recovery.
    pub fn last_break(&self) -> Option<UnixTime> {
        let entry = self.entries.iter().rfind(|entry| !matches!(entry.cause, Cause::Init | Cause::Promotion));
        entry.map(|entry| entry.time)
    }
}

/// The time of a backup has only whole seconds.
fn is_after_backup(time: UnixTime, backup: UnixTime) -> bool {
    time.seconds() > backup.seconds()
}

/// Returns the key of the record. It is plain, so that a node without keys can read it in a backup.
pub fn key() -> Bytes {
    schema::key(Kind::History, b"")
}

impl Node {
    /// Returns the stored record with its revision.
    ///
    /// # Errors
    /// If it cannot be read.
    pub async fn stored_history(&self) -> Result<Option<(History, u64)>> {
        let Some(found) = self.raft.state().get(&key()).await? else { return Ok(None) };
        Ok(Some((codec::decode(&key(), &found.value)?, found.revision)))
    }

    /// Returns the history, including the entries that [`Node::record_history`] has yet to commit.
    ///
    /// # Errors
    /// If a record cannot be read.
    pub async fn history(&self) -> Result<History> {
        let init: Init = self.state.read_plain(Kind::Init).await?.ok_or(Error::Sealed)?;
        let (standing, cluster_id) = (self.raft.state().site().standing, init.cluster_id);
        let stored = self.stored_history().await?.map(|(history, _)| history);
        let mut history = stored.unwrap_or_else(|| History::first(&cluster_id, init.created));
        if standing.mode == Mode::Secondary {
            return Ok(history);
        }
        let own = Entry { cluster_id: cluster_id.clone(), ..Entry::default() };
        if history.last().cluster_id != cluster_id {
            let (id, time) = (format!("{cluster_id}-{}", standing.turn), self.runtime.clock.now());
            let predecessor_end = standing.source.and_then(|source| source.fork).map_or(0, |fork| fork.index);
            history = history.with(Entry { id, cause: Cause::Promotion, time, predecessor_end, ..own.clone() });
        }
        if let Some(ServiceRecord { founding: id, recovery: Some((predecessor_end, time)), .. }) =
            service_record(self).await?
            && history.entries.iter().all(|entry| entry.id != id)
        {
            history = history.with(Entry { id, cause: Cause::Recovery, time, predecessor_end, ..own });
        }
        Ok(history)
    }

    /// Background job: commits the entries of the init, a promotion or a recovery.
    ///
    /// # Errors
    /// If the commit fails.
    pub async fn record_history(&self, unsealed: &UnsealedKeys, term: u64) -> Result<()> {
        let mut txn = self.state.begin_job(unsealed, NamespaceId::ROOT, term);
        let (txn_keys, service_key) = (txn.raw_txn(), lineage::key(SERVICE));
        let (before, service) = (txn_keys.get(&key()).await?, txn_keys.get(&service_key).await?);
        let history = codec::encode(&self.history().await?);
        if before.is_none_or(|before| before.value != history) {
            txn_keys.put_plain(key(), history);
        }
        let service: Option<ServiceRecord> =
            service.map(|found| codec::decode(&service_key, &found.value)).transpose()?;
        if let Some(service) = service.filter(|service| service.recovery.is_some()) {
            txn_keys.put_plain(service_key, codec::encode(&ServiceRecord { recovery: None, ..service }));
        }
        self.state.commit(txn).await
    }

    /// Returns whether a backup is from this cluster, an ancestor or another site, and not from a clone or a rehearsal.
    ///
    /// # Errors
    /// If a record cannot be read.
    pub async fn is_related_to(&self, origin: &BackupOrigin) -> Result<bool> {
        // Such a cluster has its keys from its init or from replication, so with these keys it is another site.
        let was_never_restored =
            origin.history.is_none() && origin.init.as_ref().is_none_or(|init| init.cluster_keys.len() == 1);
        Ok(was_never_restored
            || self.ancestor_clusters(&self.history().await?).await?.contains(&origin.history().last().cluster_id))
    }

    /// Returns the ids of all clusters that have had this data, the latest first.
    ///
    /// # Errors
    /// If a record cannot be read.
    pub async fn ancestor_clusters(&self, history: &History) -> Result<Vec<String>> {
        let mut ids: Vec<String> = history.entries.iter().rev().map(|entry| entry.cluster_id.clone()).collect();
        ids.dedup();
        ids.extend(self.replaced_cluster_ids().await?);
        Ok(ids)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(cluster_id: &str, index: u64, history: Option<&History>) -> BackupOrigin {
        BackupOrigin { cluster_id: cluster_id.into(), index, history: history.cloned(), ..BackupOrigin::default() }
    }

    fn entry(id: &str, cluster_id: &str, cause: Cause, predecessor_end: u64) -> Entry {
        Entry {
            id: id.into(),
            cluster_id: cluster_id.into(),
            cause,
            predecessor_end,
            time: UnixTime(100),
            ..Entry::default()
        }
    }

    #[test]
    fn a_clone_continues_the_history_of_its_backup() {
        let first = History::first("a", UnixTime(0));
        let clone = origin("a", 20, Some(&first)).continued_by(entry("c", "c", Cause::StartupRestore, 0), &first);
        assert_eq!(clone.last().predecessor_end, 20);
        assert_eq!([99, 100].map(|time| clone.cluster_at(UnixTime(time))), [Some("a"), Some("c")]);
    }

    #[test]
    fn a_recovery_lacks_the_later_writes_of_earlier_backups() {
        let history = History::first("a", UnixTime(0)).with(entry("r", "a", Cause::Recovery, 50));
        let lacks = |index, time, after| history.lacks_writes_of(index, UnixTime(time), UnixTime(after));
        assert_eq!(
            [lacks(51, 99, 0), lacks(50, 99, 0), lacks(51, 101, 0), lacks(51, 99, 100)],
            [true, false, false, false]
        );
    }

    fn at(seconds: i64) -> UnixTime {
        UnixTime(seconds * 1_000_000_000)
    }

    fn rollback((backup, time): (i64, i64), is_undo: bool) -> Entry {
        Entry { data_time: Some(at(backup)), time: at(time), is_undo, ..entry("r", "a", Cause::Rollback, 0) }
    }

    /// Creates a token, a backup, another token and an undo file. Then rolls back to each of the `files` so far, which
    /// have a date and the dates of their tokens, and repeats all this from there.
    fn check_each_rollback(history: &History, tokens: &[i64], files: &[(i64, Vec<i64>)]) {
        let now = 10 * history.entries.len() as i64;
        let in_backup = [tokens, &[now]].concat();
        let in_undo_file = [&in_backup[..], &[now + 4]].concat();
        let files = [files, &[(now + 2, in_backup), (now + 6, in_undo_file)]].concat();
        let valid = |history: &History, until: i64| -> Vec<i64> {
            let created = (0..until).filter(|second| matches!(second % 10, 0 | 4));
            created.filter(|second| !history.has_discarded(at(*second))).collect()
        };
        for (date, kept) in &files {
            let is_undo = *date == now - 4;
            let after = history.clone().with(rollback((*date, now + 6), is_undo));
            assert!(valid(&after, now + 6).iter().all(|token| kept.contains(token)), "a token returned: {after:?}");
            assert!(!after.has_discarded(at(now + 7)), "a new token is refused: {after:?}");
            if is_undo || history.entries.is_empty() {
                let before = History { entries: history.entries[..history.entries.len().saturating_sub(1)].to_vec() };
                assert_eq!(valid(&after, now + 6), valid(&before, *date), "{after:?}");
            }
            if after.entries.len() < 5 {
                check_each_rollback(&after, kept, &files);
            }
        }
    }

    #[test]
    fn no_series_of_rollbacks_returns_a_token_that_the_restored_state_lacks() {
        check_each_rollback(&History::default(), &[], &[]);
    }

    #[test]
    fn wrong_dates_of_other_rollbacks_return_no_token() {
        let (judged, dates) = (rollback((40, 60), false), [10, 40, 45, 55, 60, 65, 900]);
        for period in dates.into_iter().flat_map(|backup| dates.map(|time| (backup, time))) {
            let others = [rollback(period, false), rollback((period.1, 70), true)];
            for (count, position) in [(1, 0), (1, 1), (2, 0), (2, 2)] {
                let mut entries = others[..count].to_vec();
                entries.insert(position, judged.clone());
                let history = History { entries };
                assert!(history.has_discarded(at(50)), "{history:?}");
            }
        }
    }

    #[test]
    fn a_restore_returns_only_the_ended_tokens_that_its_backup_accepts() {
        let first = History::first("a", at(0));
        let restore = |replaced: &History, time: i64| {
            let backup = BackupOrigin { time: Some(at(time)), ..origin("a", 5, Some(&first)) };
            backup.continued_by(entry("s", "a", Cause::Replacement, 0), replaced)
        };
        let ended = |history: &History| [30, 45, 55, 65].map(|time| history.has_discarded(at(time)));
        let rolled_back = first.clone().with(rollback((40, 60), false));
        assert_eq!(ended(&restore(&rolled_back, 20)), [false, true, true, false]);
        assert_eq!(ended(&restore(&restore(&rolled_back, 20), 10)), [false, true, true, false]);
        assert_eq!(ended(&restore(&rolled_back, 50)), [false, false, true, false]);
        assert_eq!(ended(&restore(&rolled_back, 60)), [false; 4], "its undo file");
        let undone = rolled_back.with(Entry { id: "u".into(), ..rollback((60, 70), true) });
        assert_eq!(ended(&restore(&undone, 20)), [false, false, false, true]);
    }

    #[test]
    fn the_record_has_a_fixed_form() {
        let history = History::first("a", UnixTime(1)).with(entry("r", "a", Cause::Rollback, 50));
        assert_eq!(hex::encode(codec::encode(&history)), "0102016101610002000000000000000172016105c80132000000000000");
        let merged =
            Entry { kept_tokens: vec![[7; 32]], discarded: vec![(UnixTime(1), UnixTime(2))], ..history.last() };
        let expected = format!("01010172016105c801320000000001{}010204", "07".repeat(32));
        assert_eq!(hex::encode(codec::encode(&History { entries: vec![merged] })), expected);
    }
}
