//! The part of the journal that is in memory. No method that records waits for the disk.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Notify;

use super::counters::AnswerCounters;
use super::event::{
    ACTIVITY_MS, Activity, DiskCall, Event, NodeDescription, Record, RefusalReason, SLOT_MS, Slot, WINDOW_MS,
};
use super::file;
use super::outcomes::{ClientCounts, add_counts};
use holdfast_base::runtime::{Clock, Disk};
use holdfast_base::sync::Mutex;

/// Limit of the records that wait for a failing disk: about half a day. The oldest are kept, since they show the cause.
pub(super) const BUFFER_BYTES_MAX: usize = 1 << 20;

/// Limit for each command in one minute. Some commands need no token, and must not push an incident out of the journal.
const COMMAND_REPEATS_MAX: u32 = 5;

/// Limit of all changes in one minute, in the root and in the other namespaces. Automation makes them all day.
const CHANGES_MAX: [u32; 2] = [20, 5];

/// Limit of the kinds of refusals in one minute.
const REFUSALS_MAX: usize = 4;

/// A sample that is this late shows that the process did not run.
const PAUSE_MIN_MS: u64 = 300;

/// Time after which an export leaves out a file that the disk does not deliver.
pub(super) const READ_DEADLINE: Duration = Duration::from_secs(10);

/// Collects the records of one process.
pub struct Recorder {
    pub answers: AnswerCounters,
    clock: Clock,
    process: u32,
    /// By the boot clock.
    began: Duration,
    state: Mutex<RecorderState>,
    pub(super) write_signal: Notify,
}

#[derive(Default)]
struct RecorderState {
    /// Encoded records that are not on disk yet.
    buffer: VecDeque<Bytes>,
    buffer_bytes: usize,
    dropped: u64,
    start_record: Bytes,
    activity: Activity,
    command_counts: BTreeMap<String, u32>,
    change_counts: [u32; 2],
    refusals: Vec<(String, RefusalReason)>,
    /// The index of the present window in `activity`, and its counts.
    window: (usize, ClientCounts),
    /// The counts that the metrics lack.
    unreported: ClientCounts,
    /// The uptimes of the last sample, of the end of the last pause, and of the start of each running [`DiskCall`].
    sampled_ms: u64,
    resumed_ms: u64,
    disk_calls: [Option<u64>; 2],
    is_stopped: bool,
}

impl Recorder {
    pub(crate) fn new(clock: Clock, process: u32) -> Recorder {
        let (answers, state, began) = (AnswerCounters::default(), Mutex::default(), clock.boot());
        Recorder { answers, clock, process, began, state, write_signal: Notify::new() }
    }

    /// Notes the duration of a sync on the data disk that has just ended.
    pub fn observe_sync(&self, took: Duration) {
        let mut state = self.state.lock();
        if let Some(second) = state.second_of_measurement(self.uptime_ms(), took) {
            store_longest(&mut state.activity.sync_ms, second, took);
        }
    }

    pub(super) fn observe_probe(&self, peer: String, round_trip: Duration, clock_offset_ms: i64) {
        let mut state = self.state.lock();
        let Some(second) = state.second_of_measurement(self.uptime_ms(), round_trip) else { return };
        let timing = state.activity.peers.entry(peer).or_default();
        if timing.round_trip_ms.iter().all(|other| *other == 0 || u64::from(*other) > millis(round_trip)) {
            timing.clock_offset_ms = clock_offset_ms;
        }
        store_longest(&mut timing.round_trip_ms, second, round_trip);
    }

    /// Records an operator's command. `name` must not come from the request.
    pub(crate) fn record_command(&self, name: String, took: Duration, confirmed: bool) {
        let mut state = self.state.lock();
        let count = state.command_counts.entry(name.clone()).or_default();
        if *count < COMMAND_REPEATS_MAX {
            *count += 1;
            self.push(&mut state, Event::Command { name, took_ms: millis(took), confirmed });
        }
    }

    /// Records a change of a setting. `name` must not come from the request.
    pub(crate) fn record_change(&self, name: String, is_deletion: bool, in_namespace: bool) {
        let (state, side) = (&mut *self.state.lock(), usize::from(in_namespace));
        let count = state.command_counts.entry(format!("{name} {is_deletion} {in_namespace}")).or_default();
        if *count < COMMAND_REPEATS_MAX && state.change_counts[side] < CHANGES_MAX[side] {
            *count += 1;
            state.change_counts[side] += 1;
            self.push(state, Event::Change { name, is_deletion, in_namespace });
        }
    }

    /// `name` must not come from the request.
    pub(crate) fn record_refusal(&self, name: String, reason: RefusalReason) {
        let (state, kind) = (&mut *self.state.lock(), (name, reason));
        if state.refusals.len() < REFUSALS_MAX && !state.refusals.contains(&kind) {
            state.refusals.push(kind.clone());
            self.push(state, Event::Refusal { name: kind.0, reason });
        }
    }

    pub(super) fn take_unreported_counts(&self) -> ClientCounts {
        std::mem::take(&mut self.state.lock().unreported)
    }

    pub(super) fn record(&self, event: Event) {
        self.push(&mut self.state.lock(), event);
    }

    pub(super) fn record_start(&self, node: NodeDescription) {
        let mut state = self.state.lock();
        state.sampled_ms = self.uptime_ms();
        self.push(&mut state, Event::Started(Box::new(node)));
        state.start_record = state.buffer.back().cloned().unwrap_or_default();
    }

    pub(super) fn record_stop(&self) {
        self.sample_counters();
        let mut state = self.state.lock();
        let activity = std::mem::take(&mut state.activity);
        self.push(&mut state, Event::Activity(Box::new(activity)));
        self.push(&mut state, Event::Stopped);
        state.is_stopped = true;
    }

    /// Moves the counters into the slot that has just ended. Returns the length of a pause since the last call.
    pub(super) fn sample_counters(&self) -> Option<u64> {
        let state = &mut *self.state.lock();
        let now = self.uptime_ms();
        let late = now.saturating_sub(std::mem::replace(&mut state.sampled_ms, now) + SLOT_MS);
        let middle = now.saturating_sub(SLOT_MS / 2);
        if middle >= state.activity.from_uptime_ms + ACTIVITY_MS {
            let next = Activity { from_uptime_ms: middle - middle % 1000, ..Activity::default() };
            let ended = std::mem::replace(&mut state.activity, next);
            self.push(state, Event::Activity(Box::new(ended)));
            state.command_counts.clear();
            (state.change_counts, state.refusals, state.window) = Default::default();
        }
        let Activity { from_uptime_ms, reads, writes, other_answers, service_calls, outcomes, .. } =
            &mut state.activity;
        let offset = middle.saturating_sub(*from_uptime_ms);
        let (index, window) = ((offset / SLOT_MS) as usize, (offset / WINDOW_MS) as usize);
        let failed_handshakes = std::mem::take(&mut *self.answers.failed_handshakes.lock());
        let mut sample = ClientCounts { failed_handshakes, ..ClientCounts::default() };
        let is_read_success: fn(u16) -> bool = |status| is_2xx(status) || status == 404;
        for (counter, traffic, is_success) in
            [(&self.answers.reads, reads, is_read_success), (&self.answers.writes, writes, is_2xx)]
        {
            let mut answers = BTreeMap::new();
            store_slot(&mut traffic.slots, index, counter.drain(&mut answers, is_success));
            add_counts(&mut traffic.answers, &answers);
            add_counts(&mut sample.answers, &answers);
        }
        if state.window.0 != window {
            state.window = (window, ClientCounts::default());
        }
        state.window.1.add(&sample);
        state.window.1.store(outcomes, window);
        state.unreported.add(&sample);
        store_slot(service_calls, index, self.answers.services.drain(&mut BTreeMap::new(), is_2xx));
        self.answers.others.drain(other_answers, is_2xx);
        if late < PAUSE_MIN_MS {
            return None;
        }
        state.resumed_ms = now;
        self.push(state, Event::Paused { duration_ms: late });
        Some(late)
    }

    /// Returns the journal for [`super::bundle::Journal::decode`], including the records that are not on disk.
    pub(crate) async fn export(&self, disk: &Disk, data_dir: &Path) -> Bytes {
        // Memory comes first: a record that is written meanwhile then appears twice, and readers drop the copy.
        let mut unwritten: Vec<Bytes> = self.state.lock().buffer.iter().cloned().collect();
        unwritten.push(self.start_record());
        unwritten.extend(self.current_activity());
        let mut export = match tokio::time::timeout(READ_DEADLINE, file::export(disk, data_dir)).await {
            Ok(Ok(export)) => export,
            Ok(Err(error)) if error.kind() == io::ErrorKind::NotFound => file::HEADER.to_vec(),
            _ => {
                unwritten.extend(self.encode(Event::FileUnreadable));
                file::HEADER.to_vec()
            }
        };
        for record in unwritten {
            file::push_frame(&mut export, 0, &record);
        }
        export.into()
    }

    pub(super) fn oldest_unwritten(&self) -> Option<Bytes> {
        self.state.lock().buffer.front().cloned()
    }

    pub(super) fn mark_oldest_written(&self) {
        let mut state = self.state.lock();
        let written = state.buffer.pop_front().unwrap_or_default();
        state.buffer_bytes -= written.len();
        if state.buffer.is_empty() && state.dropped > 0 {
            let count = std::mem::take(&mut state.dropped);
            self.push(&mut state, Event::RecordsDropped { count });
        }
    }

    pub(super) fn start_record(&self) -> Bytes {
        self.state.lock().start_record.clone()
    }

    /// Returns the record of the unfinished minute, or `None` after the stop.
    pub(super) fn current_activity(&self) -> Option<Bytes> {
        let state = self.state.lock();
        if state.is_stopped { None } else { self.encode(Event::Activity(Box::new(state.activity.clone()))) }
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.state.lock().is_stopped
    }

    pub(super) fn set_disk_call_running(&self, call: DiskCall, is_running: bool) {
        self.state.lock().disk_calls[call as usize] = is_running.then(|| self.uptime_ms());
    }

    /// Returns the age of the journal's oldest running call to the disk.
    pub(super) fn disk_wait_ms(&self) -> u64 {
        let oldest = self.state.lock().disk_calls.into_iter().flatten().min();
        oldest.map_or(0, |began| self.uptime_ms().saturating_sub(began))
    }

    pub(super) fn uptime(&self) -> Duration {
        self.clock.boot().saturating_sub(self.began)
    }

    pub(super) fn uptime_ms(&self) -> u64 {
        millis(self.uptime())
    }

    pub(super) fn time_ms(&self) -> i64 {
        self.clock.now().0 / 1_000_000
    }

    fn push(&self, state: &mut RecorderState, event: Event) {
        match self.encode(event) {
            Some(record) if state.buffer_bytes + record.len() <= BUFFER_BYTES_MAX => {
                state.buffer_bytes += record.len();
                state.buffer.push_back(record);
            }
            _ => state.dropped += 1,
        }
        self.write_signal.notify_one();
    }

    /// Returns `None` if the record is too long.
    fn encode(&self, event: Event) -> Option<Bytes> {
        let record = Record { process: self.process, time_ms: self.time_ms(), uptime_ms: self.uptime_ms(), event };
        postcard::to_stdvec(&record).ok().filter(|bytes| bytes.len() <= file::RECORD_BYTES_MAX).map(Bytes::from)
    }
}

impl RecorderState {
    /// Returns the index for a duration that ends now, or `None` if a pause of this process has lengthened it.
    fn second_of_measurement(&self, now: u64, took: Duration) -> Option<usize> {
        let has_paused =
            now >= self.sampled_ms + SLOT_MS + PAUSE_MIN_MS || now.saturating_sub(millis(took)) < self.resumed_ms;
        let offset = now.saturating_sub(self.activity.from_uptime_ms).min(ACTIVITY_MS - 1);
        (!has_paused).then_some((offset / 1000) as usize)
    }
}

fn is_2xx(status: u16) -> bool {
    status / 100 == 2
}

fn store_slot(slots: &mut Vec<Slot>, index: usize, slot: Slot) {
    if slot != Slot::Idle {
        slots.resize(slots.len().max(index + 1), Slot::Idle);
        slots[index] = slots[index].merge(slot);
    }
}

fn store_longest(seconds: &mut Vec<u32>, index: usize, took: Duration) {
    seconds.resize(seconds.len().max(index + 1), 0);
    seconds[index] = seconds[index].max(u32::try_from(took.as_millis() + 1).unwrap_or(u32::MAX));
}

pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
