//! The files of one cluster's archive. Their names say everything that the status and the retention need, so these
//! work without the right to read the bucket. This file does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::protection::Protection;
use crate::records::Schedule;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::runtime::UnixTime;

/// Random bytes in the name of a timeline.
pub(super) const TIMELINE_BYTES: usize = 8;

/// Number of periods that an error names.
const CHOICES_MAX: usize = 8;

const NEEDS_LOST_KEY: &str = "needs a key that this cluster does not have: open it on a spare node with \
                              `server -restore=FOLDER@TIME -rehearsal`";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct SegmentName {
    /// Index before the first entry.
    pub(super) after: u64,
    /// Index and term of the last entry.
    pub(super) last: u64,
    pub(super) term: u64,
    /// Time of the last restore point up to here; zero if the timeline has none yet.
    pub(super) until: UnixTime,
    /// Fingerprint of the key that has sealed the file. The content of the file does not repeat it.
    #[serde(skip)]
    pub(super) key: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SnapshotName {
    pub(super) index: u64,
    /// Time of a restore point that is not before `index`.
    pub(super) time: UnixTime,
    /// Fingerprint of the key that has sealed the file.
    pub(super) key: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FileName {
    Snapshot(SnapshotName),
    Segment(SegmentName),
}

/// The files of one history without a break, with their sizes.
#[derive(Default)]
struct Timeline {
    snapshots: BTreeMap<SnapshotName, u64>,
    segments: BTreeMap<SegmentName, u64>,
    /// A replay that begins at this index or later needs no file in cold storage.
    warm_from: u64,
}

#[derive(Default)]
pub(crate) struct Inventory {
    /// The name is empty for files that are directly in the folder.
    timelines: BTreeMap<String, Timeline>,
    lost_keys: LostKeys,
}

/// Fingerprints of keys that have sealed files, but are not in the keyring. These files only wait for their expiry.
#[derive(Default)]
struct LostKeys(BTreeSet<u64>);

/// Times that can be restored, including both ends.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Period {
    pub(super) from: UnixTime,
    pub(super) to: UnixTime,
    pub(super) timeline: String,
    /// The segments of the period, joined.
    log: SegmentName,
}

/// The time that an operator asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RestoreTarget {
    Time(UnixTime),
    Latest,
}

/// The files that restore a time, with their sizes.
#[derive(Clone)]
pub(crate) struct ReplayPlan {
    pub(super) timeline: String,
    pub(super) time: UnixTime,
    pub(super) snapshot: (SnapshotName, u64),
    pub(super) segments: Vec<(SegmentName, u64)>,
}

impl RestoreTarget {
    pub(crate) fn parse(text: &str) -> Result<RestoreTarget> {
        if text == "latest" {
            return Ok(RestoreTarget::Latest);
        }
        holdfast_base::time::parse(text)
            .map(RestoreTarget::Time)
            .map_err(|error| Error::invalid(format!("{error}; or use `latest`")))
    }
}

impl SegmentName {
    /// Returns the start of the names of all segments that begin after this index.
    pub(super) fn name_prefix(after: u64) -> String {
        format!("{after:016}-")
    }
}

impl FileName {
    /// Returns the path below the cluster's folder.
    pub(super) fn path(self, timeline: &str) -> String {
        let slash = if timeline.is_empty() { "" } else { "/" };
        let (numbers, key, ending) = match self {
            FileName::Snapshot(SnapshotName { index, time, key }) => (format!("{index:016}-{}", time.0), key, "snap"),
            FileName::Segment(SegmentName { after, last, term, until, key }) => {
                (format!("{after:016}-{last:016}-{term}-{}", until.0), key, "seg")
            }
        };
        let key = key.map(|key| format!("-k{key:016x}")).unwrap_or_default();
        format!("{timeline}{slash}{numbers}{key}.{ending}")
    }

    /// Reverses [`FileName::path`]. Returns `None` for every path that the archive does not create.
    pub(super) fn parse(path: &str) -> Option<(&str, FileName)> {
        let (timeline, file) = path.split_once('/').unwrap_or(("", path));
        let (stem, ending) = file.split_once('.')?;
        let (stem, key) = match stem.split_once("-k") {
            Some((stem, key)) => (stem, Some(u64::from_str_radix(key, 16).ok()?)),
            None => (stem, None),
        };
        let numbers: Vec<u64> = stem.split('-').map(|number| number.parse().ok()).collect::<Option<_>>()?;
        let time = UnixTime(i64::try_from(*numbers.last()?).ok()?);
        let name = match (ending, &numbers[..]) {
            ("snap", &[index, _]) => FileName::Snapshot(SnapshotName { index, time, key }),
            ("seg", &[after, last, term, _]) if after < last && last < u64::MAX => {
                FileName::Segment(SegmentName { after, last, term, until: time, key })
            }
            _ => return None,
        };
        ((timeline.is_empty() || is_timeline(timeline)) && name.path(timeline) == path).then_some((timeline, name))
    }
}

pub(super) fn is_timeline(name: &str) -> bool {
    name.len() == 2 * TIMELINE_BYTES && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

impl LostKeys {
    fn contains(&self, key: Option<u64>) -> bool {
        key.is_some_and(|key| self.0.contains(&key))
    }
}

impl Timeline {
    /// Joins the segments that touch or overlap. A deposed leader may store entries that the next one stores again.
    fn joined_segments(&self, lost: &LostKeys) -> Vec<SegmentName> {
        let mut joined: Vec<SegmentName> = Vec::new();
        for segment in self.segments.keys().filter(|segment| !lost.contains(segment.key)) {
            match joined.last_mut() {
                Some(log) if segment.last <= log.last => {}
                Some(log) if segment.after <= log.last => *log = SegmentName { after: log.after, ..*segment },
                _ => joined.push(*segment),
            }
        }
        joined
    }

    /// Returns the snapshots that `log` continues to their restore point, the oldest first.
    fn snapshots_in<'a>(
        &'a self,
        log: SegmentName,
        lost: &'a LostKeys,
    ) -> impl DoubleEndedIterator<Item = (SnapshotName, u64)> + 'a {
        let all =
            self.snapshots.iter().map(|(name, size)| (*name, *size)).filter(move |(name, _)| !lost.contains(name.key));
        all.filter(move |(name, _)| (log.after..log.last).contains(&name.index) && name.time <= log.until)
    }
}

impl Inventory {
    pub(super) fn insert(&mut self, timeline: &str, name: FileName, size: u64) {
        let timeline = self.timelines.entry(timeline.to_string()).or_default();
        match name {
            FileName::Snapshot(name) => timeline.snapshots.insert(name, size),
            FileName::Segment(name) => timeline.segments.insert(name, size),
        };
    }

    /// Adds a listed file, if the archive has created it.
    pub(super) fn insert_path(&mut self, path: &str, size: u64, is_cold: bool) {
        let Some((timeline, name)) = FileName::parse(path) else { return };
        self.insert(timeline, name, size);
        if is_cold {
            self.mark_cold(timeline, name);
        }
    }

    /// Notes that a file is in cold storage.
    pub(super) fn mark_cold(&mut self, timeline: &str, name: FileName) {
        let Some(timeline) = self.timelines.get_mut(timeline) else { return };
        timeline.warm_from = timeline.warm_from.max(match name {
            FileName::Snapshot(name) => name.index.saturating_add(1),
            FileName::Segment(name) => name.last,
        });
    }

    pub(super) fn remove(&mut self, timeline: &str, name: FileName) {
        let Some(timeline) = self.timelines.get_mut(timeline) else { return };
        match name {
            FileName::Snapshot(name) => timeline.snapshots.remove(&name),
            FileName::Segment(name) => timeline.segments.remove(&name),
        };
    }

    /// Removes from the periods and plans all listed files whose key is not among these fingerprints.
    pub(super) fn restrict_to_keys(&mut self, known: &BTreeSet<u64>) {
        for files in self.timelines.values() {
            let keys = files.snapshots.keys().map(|name| name.key).chain(files.segments.keys().map(|name| name.key));
            self.lost_keys.0.extend(keys.flatten().filter(|key| !known.contains(key)));
        }
    }

    /// Returns the segment with the newest entry, and its timeline.
    pub(super) fn last_segment(&self) -> Option<(&str, SegmentName)> {
        let all =
            self.timelines.iter().flat_map(|(name, files)| files.segments.keys().map(move |one| (name.as_str(), *one)));
        all.max_by_key(|(_, segment)| (segment.term, segment.last))
    }

    /// Returns the newest snapshot from which the segments lead to the end of a timeline.
    pub(super) fn last_snapshot(&self, timeline: &str) -> Option<SnapshotName> {
        let files = self.timelines.get(timeline)?;
        let log = files.joined_segments(&self.lost_keys).pop()?;
        files.snapshots_in(log, &self.lost_keys).next_back().map(|(name, _)| name)
    }

    /// Returns a file that the end of a timeline needs here, and that `other` lacks.
    pub(super) fn find_needed_file_missing_in(&self, other: &Inventory, timeline: &str) -> Option<FileName> {
        let (files, snapshot, empty) =
            (self.timelines.get(timeline)?, self.last_snapshot(timeline)?, Timeline::default());
        let listed = other.timelines.get(timeline).unwrap_or(&empty);
        if !listed.snapshots.contains_key(&snapshot) {
            return Some(FileName::Snapshot(snapshot));
        }
        let mut needed = files.segments.keys().filter(|segment| segment.last > snapshot.index);
        needed.find(|segment| !listed.segments.contains_key(segment)).copied().map(FileName::Segment)
    }

    /// Returns the newest timeline, and the index after which segments are missing behind its newest snapshot.
    pub(super) fn find_gap_at_end(&self) -> Option<(&str, u64)> {
        let (timeline, _) = self.last_segment()?;
        let files = self.timelines.get(timeline)?;
        let (snapshot, logs) = (files.snapshots.keys().next_back()?, files.joined_segments(&LostKeys::default()));
        let before_gap = logs.iter().rev().nth(1).map_or(0, |log| log.last).max(snapshot.index);
        (logs.last()?.after > snapshot.index).then_some((timeline, before_gap))
    }

    /// Returns the restorable periods, the oldest first.
    pub(super) fn periods(&self) -> Vec<Period> {
        self.find_periods(&self.lost_keys)
    }

    /// Returns the times that need a lost key. `server -restore` opens them, since it uses the keyring of their time.
    pub(super) fn periods_without_key(&self) -> Vec<Period> {
        if self.lost_keys.0.is_empty() {
            return Vec::new();
        }
        let (loadable, mut parts) = (self.periods(), Vec::new());
        for mut rest in self.find_periods(&LostKeys::default()) {
            for period in &loadable {
                if period.timeline == rest.timeline && (rest.from..=rest.to).contains(&period.to) {
                    parts.push(Period { to: UnixTime(period.from.0 - 1), ..rest.clone() });
                    rest.from = UnixTime(period.to.0.saturating_add(1));
                }
            }
            parts.push(rest);
        }
        parts.retain(|part| part.from <= part.to);
        parts
    }

    /// Returns the parts of `periods` that may need files in cold storage. Lifecycle rules move the oldest files first.
    pub(super) fn periods_in_cold_storage(&self, periods: &[Period]) -> Vec<Period> {
        let cold_part = |period: &Period| {
            let files = self.timelines.get(&period.timeline)?;
            let warm = files.snapshots_in(period.log, &self.lost_keys).find(|(name, _)| name.index >= files.warm_from);
            let to = warm.map_or(period.to, |(name, _)| UnixTime(name.time.0 - 1));
            (period.from <= to).then(|| Period { to, ..period.clone() })
        };
        periods.iter().filter_map(cold_part).collect()
    }

    fn find_periods(&self, lost: &LostKeys) -> Vec<Period> {
        let mut periods = Vec::new();
        for (timeline, files) in &self.timelines {
            for log in files.joined_segments(lost) {
                if let Some((first, _)) = files.snapshots_in(log, lost).next() {
                    periods.push(Period { from: first.time, to: log.until, timeline: timeline.clone(), log });
                }
            }
        }
        periods.sort();
        periods
    }

    /// Chooses the files for a time.
    ///
    /// # Errors
    /// 400 with the choices, unless exactly one period has the time.
    pub(crate) fn plan(&self, target: RestoreTarget, timeline: Option<&str>) -> Result<ReplayPlan> {
        let all = self.periods();
        let is_chosen = |period: &Period| timeline.is_none_or(|name| name == period.timeline);
        let periods = || all.iter().filter(|period| is_chosen(period));
        if let RestoreTarget::Time(time) = target {
            let has_time = |period: &Period| is_chosen(period) && (period.from..=period.to).contains(&time);
            if !all.iter().any(has_time) && self.periods_without_key().iter().any(has_time) {
                return Err(refusal(&format!("{} {NEEDS_LOST_KEY}", time.rfc3339()), &all, time));
            }
        }
        let Some(newest) = periods().max_by_key(|period| period.to) else {
            let subject = if timeline.is_some() { "this timeline" } else { "the archive" };
            let reason = format!("{subject} has no restorable period: a snapshot or its segments are missing");
            return Err(refusal(&reason, &all, UnixTime(i64::MAX)));
        };
        let time = match target {
            RestoreTarget::Time(time) => time,
            RestoreTarget::Latest => newest.to,
        };
        let refuse = |reason: &str| refusal(reason, &all, time);
        let chosen = self.timelines.iter().filter(|(name, _)| timeline.is_none_or(|wanted| wanted == name.as_str()));
        let has_later_files = chosen.map(|(_, files)| files).any(|files| {
            files.segments.keys().any(|segment| segment.until > newest.to || segment.term > newest.log.term)
                || files.snapshots.keys().any(|snapshot| snapshot.time > newest.to)
        });
        // A recovery from an outdated survivor begins a timeline before the end of another one.
        let end_of =
            |period: &Period| if period.timeline == newest.timeline { newest.log.last } else { newest.log.after };
        let has_later_period = periods().any(|period| period.log.last > end_of(period));
        if target == RestoreTarget::Latest && (has_later_files || has_later_period) {
            return Err(refuse(
                "the latest state is uncertain, as files are missing or timelines conflict: name a time",
            ));
        }
        let matching: Vec<&Period> = periods().filter(|period| (period.from..=period.to).contains(&time)).collect();
        let problem = match matching[..] {
            [period] => return self.plan_in(period, time).ok_or_else(|| refuse("a snapshot is missing")),
            [] if periods().all(|period| time < period.from) => "is before the start of the archive",
            [] if time > newest.to && !has_later_files => "is after the end of the archive",
            [] => "is in a gap of the archive, where segments are missing or were never stored",
            _ => "is in several timelines: choose one",
        };
        Err(refuse(&format!("{} {problem}", time.rfc3339())))
    }

    fn plan_in(&self, period: &Period, time: UnixTime) -> Option<ReplayPlan> {
        let files = self.timelines.get(&period.timeline)?;
        let snapshot = files.snapshots_in(period.log, &self.lost_keys).rfind(|(name, _)| name.time <= time)?;
        let (mut reached, mut segments) = (snapshot.0.index, Vec::new());
        for (segment, size) in &files.segments {
            if segment.last > reached && !self.lost_keys.contains(segment.key) {
                segments.push((*segment, *size));
                reached = segment.last;
                if segment.until >= time {
                    break;
                }
            }
        }
        Some(ReplayPlan { timeline: period.timeline.clone(), time, snapshot, segments })
    }

    /// Returns the files that no time in the schedule's window needs, the oldest first. Nothing expires
    /// while the end of the timeline `current` cannot be restored.
    pub(super) fn expired_files(&self, schedule: &Schedule, current: &str, now: UnixTime) -> Vec<(String, FileName)> {
        let mut expired = Vec::new();
        let (Some(start), Some(newest)) = (self.window_start(schedule, now), self.last_snapshot(current)) else {
            return expired;
        };
        for (timeline, files) in self.timelines.iter().filter(|(timeline, _)| is_timeline(timeline)) {
            let needed = files.snapshots.keys().rfind(|snapshot| snapshot.time <= start).map_or(0, |one| one.index);
            let has_ended = files.segments.keys().all(|segment| segment.until < start)
                && files.snapshots.keys().all(|snapshot| snapshot.time < start);
            let kept_from = match timeline == current {
                true => needed.min(newest.index),
                false if has_ended => u64::MAX,
                false => needed,
            };
            let snapshots = files.snapshots.keys().filter(|one| one.index < kept_from).copied().map(FileName::Snapshot);
            let segments = files.segments.keys().filter(|one| one.last <= kept_from).copied().map(FileName::Segment);
            expired.extend(snapshots.chain(segments).map(|name| (timeline.clone(), name)));
        }
        expired.sort_by_key(|(_, name)| match name {
            FileName::Snapshot(name) => name.time,
            FileName::Segment(name) => name.until,
        });
        expired
    }

    /// Removes from expired files those of each timeline that has a protected one.
    pub(super) fn keep_protected(&self, expired: &mut Vec<(String, FileName)>, protection: &Protection) {
        let is_protected = |files: &Timeline| {
            let segments = files.segments.keys().map(|one| (one.last, one.until));
            let mut all =
                segments.chain(files.snapshots.keys().map(|one| (one.index, one.time))).filter(|(_, time)| time.0 > 0);
            all.any(|(index, time)| protection.is_recent(time) || protection.has_lost_writes(index, time))
        };
        let protected: BTreeSet<&String> =
            self.timelines.iter().filter(|(_, files)| is_protected(files)).map(|(name, _)| name).collect();
        expired.retain(|(timeline, _)| !protected.contains(timeline));
    }

    pub(super) fn has_other_timeline(&self, current: &str) -> bool {
        self.timelines.keys().any(|timeline| timeline != current)
    }

    /// Removes from expired files those of each timeline but `current` that was written at the time of a foreign snapshot.
    /// A clone of a disk has the same folder, so its own log does not show who has written a timeline.
    pub(super) fn keep_foreign(&self, expired: &mut Vec<(String, FileName)>, current: &str, foreign: &[UnixTime]) {
        let is_foreign = |files: &Timeline| {
            let times = files.segments.keys().map(|one| one.until).chain(files.snapshots.keys().map(|one| one.time));
            let times = times.filter(|time| time.0 > 0);
            let span = times.clone().min().zip(times.max());
            span.is_some_and(|(first, last)| foreign.iter().any(|time| (first..=last).contains(time)))
        };
        let timelines = self.timelines.iter().filter(|(name, files)| *name != current && is_foreign(files));
        let kept: BTreeSet<&String> = timelines.map(|(name, _)| name).collect();
        expired.retain(|(timeline, _)| !kept.contains(timeline));
    }

    /// Returns the earliest time that must stay restorable. `retain` counts both intervals and snapshots, so neither
    /// many new timelines nor a long outage displace the history.
    fn window_start(&self, schedule: &Schedule, now: UnixTime) -> Option<UnixTime> {
        let ago = |span: Duration| UnixTime(now.0.saturating_sub(UnixTime(0).plus(span).0));
        let mut times: Vec<UnixTime> =
            self.timelines.values().flat_map(|one| one.snapshots.keys()).map(|one| one.time).collect();
        // Snapshots from a clock that was ahead must not displace the others.
        times.retain(|time| *time <= now);
        times.sort();
        let oldest = usize::try_from(schedule.retain).ok().and_then(|count| times.get(times.len().checked_sub(count)?));
        let [by_count, _] = schedule.retention_spans();
        let by_age = schedule.age_cutoff(times.iter().copied(), now);
        by_count.zip(oldest).map(|(span, oldest)| ago(span).min(*oldest)).max(by_age)
    }
}

/// Returns the times between periods that are sorted by their starts.
pub(super) fn gaps(periods: &[Period]) -> Vec<(UnixTime, UnixTime)> {
    let (mut gaps, mut end) = (Vec::new(), None::<UnixTime>);
    for period in periods {
        gaps.extend(end.filter(|end| *end < period.from).map(|end| (end, period.from)));
        end = end.max(Some(period.to));
    }
    gaps
}

/// Returns an error that names the periods nearest to `time`.
pub(super) fn refusal(reason: &str, periods: &[Period], time: UnixTime) -> Error {
    let mut nearest: Vec<&Period> = periods.iter().collect();
    nearest.sort_by_key(|period| period.from.since(time).max(time.since(period.to)));
    nearest.truncate(CHOICES_MAX);
    nearest.sort();
    let mut text = reason.to_string();
    for (number, Period { from, to, timeline, .. }) in nearest.into_iter().enumerate() {
        text += if number == 0 { "; restorable: " } else { ", " };
        text += &format!("{} to {}", from.rfc3339(), to.rfc3339());
        if !timeline.is_empty() {
            text += &format!(" (timeline {timeline})");
        }
    }
    Error::invalid(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &str = "aaaaaaaaaaaaaaaa";
    const NEW: &str = "bbbbbbbbbbbbbbbb";

    /// In these tests, the time of a file equals its last index.
    fn segment(after: u64, last: u64) -> FileName {
        FileName::Segment(SegmentName { after, last, term: 1, until: UnixTime(last as i64), key: None })
    }

    fn snapshot(index: u64) -> FileName {
        FileName::Snapshot(SnapshotName { index, time: UnixTime(index as i64), key: None })
    }

    fn sample() -> Inventory {
        let mut inventory = Inventory::default();
        for name in [snapshot(5), segment(0, 10), segment(10, 15), segment(10, 20), snapshot(25), segment(15, 30)] {
            inventory.insert(OLD, name, 1);
        }
        for name in [snapshot(45), segment(40, 50), segment(50, 60), segment(60, 70)] {
            inventory.insert(NEW, name, 1);
        }
        inventory
    }

    fn at(time: i64) -> RestoreTarget {
        RestoreTarget::Time(UnixTime(time))
    }

    #[track_caller]
    fn assert_refused(inventory: &Inventory, target: RestoreTarget, words: &str) {
        let error = inventory.plan(target, None).err().unwrap().to_string();
        assert!(error.contains(words) && error.contains(OLD), "{error}");
    }

    #[test]
    fn only_own_names_are_recognized() {
        let path = "aaaaaaaaaaaaaaaa/0000000000000001-0000000000000002-1-2.seg";
        assert_eq!(FileName::parse(path), Some((OLD, segment(1, 2))));
        assert!(path.starts_with(&format!("{OLD}/{}", SegmentName::name_prefix(1))));
        assert_eq!(FileName::parse("0000000000000003-3.snap"), Some(("", snapshot(3))));
        for other in [format!("{path}.new"), format!("{OLD}/{path}"), path.replace(OLD, "saved"), "3-3.snap".into()] {
            assert_eq!(FileName::parse(&other), None, "{other}");
        }
    }

    #[test]
    fn a_plan_begins_at_the_last_snapshot_before_the_time() {
        let files = |target| {
            let plan = sample().plan(target, None).unwrap();
            (plan.snapshot.0.index, plan.segments.iter().map(|(name, _)| name.last).collect::<Vec<_>>())
        };
        assert_eq!(files(at(10)), (5, vec![10]));
        assert_eq!(files(at(24)), (5, vec![10, 15, 20, 30]));
        assert_eq!(files(at(25)), (25, vec![30]));
        assert_eq!(files(RestoreTarget::Latest), (45, vec![50, 60, 70]));
    }

    #[test]
    fn other_times_are_refused_with_the_choices() {
        let mut inventory = sample();
        assert_eq!(gaps(&inventory.periods()), [(UnixTime(30), UnixTime(45))]);
        assert_refused(&inventory, at(4), "before the start");
        assert_refused(&inventory, at(31), "in a gap");
        assert_refused(&inventory, at(71), "after the end");
        inventory.insert(OLD, segment(30, 47), 1);
        assert_refused(&inventory, at(46), "several timelines");
        assert_eq!(inventory.plan(at(46), Some(OLD)).unwrap().timeline, OLD);
        inventory.remove(NEW, segment(50, 60));
        assert_refused(&inventory, at(65), "in a gap");
        assert_refused(&inventory, RestoreTarget::Latest, "files are missing");
    }

    #[test]
    fn only_the_loss_of_a_needed_file_counts() {
        for (timeline, name, counts) in
            [(OLD, snapshot(25), false), (NEW, snapshot(45), true), (NEW, segment(60, 70), true)]
        {
            let mut listed = sample();
            listed.remove(timeline, name);
            assert_eq!(sample().find_needed_file_missing_in(&listed, NEW), counts.then_some(name));
        }
    }

    #[test]
    fn times_with_a_lost_key_are_listed_apart() {
        let mut inventory = sample();
        for file in [
            "0000000000000030-0000000000000033-1-33-k0000000000000001.seg",
            "0000000000000033-0000000000000038-1-38-k0000000000000002.seg",
            "0000000000000032-32-k0000000000000002.snap",
        ] {
            inventory.insert(OLD, FileName::parse(file).unwrap().1, 1);
        }
        assert_eq!(inventory.plan(at(38), None).unwrap().snapshot.0.index, 32);
        inventory.restrict_to_keys(&BTreeSet::from([1]));
        let ends = |periods: Vec<Period>| periods.iter().map(|one| (one.from.0, one.to.0)).collect::<Vec<_>>();
        assert_eq!(ends(inventory.periods()), [(5, 33), (45, 70)]);
        assert_eq!(ends(inventory.periods_without_key()), [(34, 38)]);
        assert_eq!(inventory.plan(at(33), None).unwrap().snapshot.0.index, 25);
        assert_refused(&inventory, at(34), "needs a key");
    }

    #[test]
    fn times_that_need_cold_files_are_listed() {
        let mut inventory = sample();
        for (timeline, name, expected) in [
            (OLD, snapshot(5), vec![(5, 24)]),
            (OLD, segment(15, 30), vec![(5, 30)]),
            (NEW, segment(40, 50), vec![(5, 30), (45, 70)]),
        ] {
            inventory.mark_cold(timeline, name);
            let cold = inventory.periods_in_cold_storage(&inventory.periods());
            assert_eq!(cold.iter().map(|one| (one.from.0, one.to.0)).collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn a_clock_far_ahead_does_not_expire_the_history() {
        const HOUR: u64 = 3600 * 1_000_000_000;
        let schedule = Schedule { retain: 0, retain_days: 1, ..Schedule::sample() };
        let expired_at = |now: u64| -> Vec<FileName> {
            let mut inventory = Inventory::default();
            inventory.insert(NEW, segment(0, now * HOUR + 1), 1);
            for hour in (1..=25).chain([now]) {
                inventory.insert(NEW, snapshot(hour * HOUR), 1);
            }
            let expired = inventory.expired_files(&schedule, NEW, UnixTime((now * HOUR) as i64));
            expired.into_iter().map(|(_, name)| name).collect()
        };
        assert_eq!(expired_at(26), [snapshot(HOUR)]);
        assert_eq!(expired_at(9000), [snapshot(HOUR), snapshot(2 * HOUR)]);
    }

    #[test]
    fn every_time_of_the_window_stays_restorable() {
        let expired = |inventory: &Inventory, retain, now| -> Vec<FileName> {
            let schedule = Schedule { interval: Duration::from_nanos(50), retain, ..Schedule::sample() };
            inventory.expired_files(&schedule, NEW, UnixTime(now)).into_iter().map(|(_, name)| name).collect()
        };
        let mut inventory = sample();
        assert_eq!(expired(&inventory, 1, 74), []);
        assert_eq!(expired(&inventory, 1, 75), [snapshot(5), segment(0, 10), segment(10, 15), segment(10, 20)]);
        let old = [snapshot(5), segment(0, 10), segment(10, 15), segment(10, 20), snapshot(25), segment(15, 30)];
        assert_eq!(expired(&inventory, 1, 9000), old, "the old timeline, in the order of age");
        assert_eq!(expired(&inventory, 3, 9000), [], "three snapshots stay after an outage");
        inventory.remove(NEW, segment(50, 60));
        assert_eq!(expired(&inventory, 1, 9000), [], "the present cannot be restored");
    }
}
