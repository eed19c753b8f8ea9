//! The event trace of a run: a line `[ns] node kind text` for each event, and a BLAKE3 hash of all lines. Two runs of one
//! seed must have the same trace, byte for byte.

use std::fmt::{self, Write as _};
use std::io::Write;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use holdfast_base::runtime::Trace;
use holdfast_base::runtime::trace::TraceSink;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Simulated time since the start, in nanoseconds.
    pub ns: u64,
    /// The node's name (`n1`), `world` or `load`.
    pub node: String,
    /// A short name for the kind of event.
    pub kind: &'static str,
    pub text: String,
}

/// Start of the event with which a step begins. The step's line, its name and its arguments follow.
pub const STEP_EVENT: &str = "step line=";

impl Event {
    /// Returns the name of the step that begins with this event, if one does.
    pub fn step_name(&self) -> Option<&str> {
        self.text.strip_prefix(STEP_EVENT).filter(|_| self.kind == "world")?.split(' ').nth(1)
    }

    pub fn is_step_of(&self, names: &[&str]) -> bool {
        self.step_name().is_some_and(|name| names.contains(&name))
    }
}

/// Collects events. Clones share them.
#[derive(Clone)]
pub struct TraceLog(Arc<TraceInner>);

struct TraceInner {
    now_ns: AtomicU64,
    /// Time of the last event that may disturb the cluster.
    disturbed_ns: AtomicU64,
    /// Start of the run, if it uses real time.
    began: Option<std::time::Instant>,
    state: Mutex<TraceState>,
}

struct TraceState {
    hasher: blake3::Hasher,
    /// Lines that are not hashed yet: BLAKE3 is many times faster with large pieces.
    unhashed: Vec<u8>,
    /// The line of the last event. It is kept for its memory.
    line: String,
    events: u64,
    output: Option<Box<dyn Write + Send>>,
    checker_events: Vec<Event>,
    hidden: Vec<String>,
    opaque_snapshots: bool,
}

impl TraceLog {
    /// Creates a log that also writes each line to `output`.
    pub fn new(output: Option<Box<dyn Write + Send>>) -> TraceLog {
        TraceLog::build(output, None)
    }

    /// Does the same as [`TraceLog::new`] for real processes: its time is the real time since this call.
    pub fn with_real_time(output: Option<Box<dyn Write + Send>>) -> TraceLog {
        TraceLog::build(output, Some(std::time::Instant::now()))
    }

    fn build(output: Option<Box<dyn Write + Send>>, began: Option<std::time::Instant>) -> TraceLog {
        let state = TraceState {
            hasher: blake3::Hasher::new(),
            unhashed: Vec::new(),
            line: String::new(),
            events: 0,
            output,
            checker_events: Vec::new(),
            hidden: Vec::new(),
            opaque_snapshots: false,
        };
        let (now_ns, disturbed_ns) = Default::default();
        TraceLog(Arc::new(TraceInner { now_ns, disturbed_ns, began, state: Mutex::new(state) }))
    }

    /// Returns the trace for the `Runtime` of `node`.
    pub fn for_node(&self, node: &str) -> Trace {
        Trace::new(NodeSink { log: self.clone(), node: node.to_string() })
    }

    /// Replaces `path` by `/data` in all events, because the names of real directories differ between runs.
    pub fn mask_path(&self, path: &str) {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner).hidden.push(path.to_string());
    }

    /// Removes the hashes of snapshots from all events. RocksDB writes session ids into its files that cannot be
    /// seeded. The lengths of the snapshots stay.
    pub fn mask_snapshot_hashes(&self) {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner).opaque_snapshots = true;
    }

    pub fn set_now(&self, now: Duration) {
        self.0.now_ns.store(now.as_nanos() as u64, Ordering::Relaxed);
    }

    pub fn step_time(&self) -> Duration {
        Duration::from_nanos(self.0.now_ns.load(Ordering::Relaxed))
    }

    /// Returns the time since the start, real or simulated.
    pub fn now(&self) -> Duration {
        #[cfg(madsim)]
        if let Some(time) = madsim::time::TimeHandle::try_current() {
            return time.elapsed();
        }
        self.0.began.map_or_else(|| self.step_time(), |began| began.elapsed())
    }

    /// Returns the time since the last step of the scenario, start of a process or change of a role in Raft.
    pub fn idle_time(&self) -> Duration {
        self.now().saturating_sub(Duration::from_nanos(self.0.disturbed_ns.load(Ordering::Relaxed)))
    }

    /// Ends the calm.
    pub fn reset_idle_time(&self) {
        self.0.disturbed_ns.store(self.now().as_nanos() as u64, Ordering::Relaxed);
    }

    /// Adds an event.
    pub fn event(&self, node: &str, kind: &'static str, text: fmt::Arguments<'_>) {
        let ns = self.now().as_nanos() as u64;
        let mut state = self.0.state.lock().unwrap_or_else(PoisonError::into_inner);
        let state = &mut *state;
        let line = &mut state.line;
        line.clear();
        // Writing to a string fails only if the text itself fails, and then a part of it is better than none.
        let _ = write!(line, "[{ns:>12}] {node} {kind} ");
        let start = line.len();
        let _ = line.write_fmt(text);
        let text = &line[start..];
        let has_path = text.contains(REAL_DIR_PREFIX);
        if has_path || state.opaque_snapshots || text.contains('\n') {
            let mut text = text.replace('\n', " | ");
            for path in state.hidden.iter().filter(|_| has_path) {
                text = text.replace(path.as_str(), "/data");
            }
            if state.opaque_snapshots {
                text = without_snapshot_hashes(kind, text);
            }
            line.truncate(start);
            line.push_str(&text);
        }
        line.push('\n');
        state.unhashed.extend_from_slice(line.as_bytes());
        if state.unhashed.len() >= HASHED_AT_ONCE {
            state.hasher.update(&state.unhashed[..HASHED_AT_ONCE]);
            state.unhashed.drain(..HASHED_AT_ONCE);
        }
        state.events += 1;
        if let Some(output) = &mut state.output {
            // If the reader is gone, the run ends: `verify` stops at the first difference.
            if output.write_all(line.as_bytes()).is_err() {
                holdfast_allocator::exit(super::output::EXIT_CLOSED_OUTPUT);
            }
        }
        if KEPT.contains(&kind) {
            let text = line[start..line.len() - 1].to_string();
            if matches!(kind, "world" | "node") || (kind == "raft" && text.starts_with("role ")) {
                self.0.disturbed_ns.store(ns, Ordering::Relaxed);
            }
            state.checker_events.push(Event { ns, node: node.to_string(), kind, text });
        }
    }

    /// Ends the trace with the violations and a last event, by which a reader knows that the trace is complete.
    pub fn finish(&self, violations: &[impl fmt::Display]) {
        for violation in violations {
            self.event("world", "violation", format_args!("{violation}"));
        }
        self.event("world", "verdict", format_args!("violations={}", violations.len()));
        self.flush();
    }

    /// Returns the events that checkers read, in order.
    pub fn checker_events(&self) -> Vec<Event> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner).checker_events.clone()
    }

    /// Passes the events that checkers read to `look`, without copying them.
    pub fn with_events<R>(&self, look: impl FnOnce(&[Event]) -> R) -> R {
        look(&self.0.state.lock().unwrap_or_else(PoisonError::into_inner).checker_events)
    }

    /// Returns the node that emitted an event with this kind and `text` since `ns`. Only events that checkers read are
    /// found.
    pub fn find_node_with_event_since(&self, ns: u64, kind: &str, text: &str) -> Option<String> {
        let state = self.0.state.lock().unwrap_or_else(PoisonError::into_inner);
        let mut recent = state.checker_events.iter().rev().take_while(|event| event.ns >= ns);
        recent.find(|event| event.kind == kind && event.text == text).map(|event| event.node.clone())
    }

    /// Returns the number of events, and the digest so far in hex.
    pub fn digest(&self) -> (u64, String) {
        let state = self.0.state.lock().unwrap_or_else(PoisonError::into_inner);
        (state.events, state.hasher.clone().update(&state.unhashed).finalize().to_string())
    }

    /// Writes the buffered lines.
    pub fn flush(&self) {
        if let Some(output) = &mut self.0.state.lock().unwrap_or_else(PoisonError::into_inner).output {
            let _ = output.flush();
        }
    }
}

struct NodeSink {
    log: TraceLog,
    node: String,
}

impl TraceSink for NodeSink {
    fn event(&self, kind: &'static str, text: fmt::Arguments<'_>) {
        self.log.event(&self.node, kind, text);
    }
}

/// Removes the hashes of snapshots from an event. They are at the end of `rpc` and `write` events, and in the names of
/// the directories with received snapshots.
fn without_snapshot_hashes(kind: &str, mut text: String) -> String {
    let staged = kind == "disk" && text.contains(STAGING);
    if staged && text.starts_with("write ") || kind == "rpc" && text.contains("Snapshot") {
        text.truncate(text.rfind(' ').unwrap_or(text.len()));
    }
    if !staged {
        return text;
    }
    let mut parts = text.split(STAGING);
    let mut named = parts.next().unwrap_or_default().to_string();
    for part in parts {
        named.push_str(STAGING);
        named.push_str(part.trim_start_matches(|c: char| c.is_ascii_hexdigit()));
    }
    named
}

const HASHED_AT_ONCE: usize = 16 << 10;
/// Directory where the library stores received snapshots, each in a directory that is named after a hash of its bytes.
const STAGING: &str = "/staging/";
/// Start of the names of the nodes' real directories.
pub const REAL_DIR_PREFIX: &str = "holdfast-sim-";
/// Kinds of events that checkers read.
const KEPT: &[&str] = &[
    "raft",
    "world",
    "node",
    "outside",
    "plugin",
    "replication",
    "operator",
    "seal",
    "wait",
    "founding",
    "restore",
    "bucket",
    "keyring",
    "health",
    "backup",
    "download",
    "rule",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_digest_covers_node_kind_and_text() {
        let digest = |node: &str, text: &str| {
            let log = TraceLog::new(None);
            log.event(node, "raft", format_args!("{text}"));
            log.digest().1
        };
        assert_eq!(digest("n1", "a"), digest("n1", "a"));
        assert_ne!(digest("n1", "a"), digest("n2", "a"));
        assert_ne!(digest("n1", "a"), digest("n1", "b"));
    }

    #[test]
    fn the_digest_is_the_hash_of_all_lines() {
        let (log, mut lines) = (TraceLog::new(None), String::new());
        for number in 0..5000 {
            log.event("n1", "disk", format_args!("{number}"));
            lines += &format!("[           0] n1 disk {number}\n");
        }
        assert_eq!(log.digest(), (5000, blake3::hash(lines.as_bytes()).to_string()));
    }

    #[test]
    fn hidden_snapshot_hashes_do_not_change_the_digest() {
        let digest = |kind: &'static str, text: &str| {
            let log = TraceLog::new(None);
            log.mask_snapshot_hashes();
            log.event("n1", kind, format_args!("{text}"));
            log.digest().1
        };
        let chunk = |hash: &str| digest("rpc", &format!("send 1f Some(SnapshotChunk) id=1 flags=0 99 {hash}"));
        assert_eq!(chunk("aa"), chunk("bb"));
        let append = |hash: &str| digest("rpc", &format!("send 1f Some(Append) id=1 flags=0 99 {hash}"));
        assert_ne!(append("aa"), append("bb"));
        let write = |hash: &str| digest("disk", &format!("write /data/staging/{hash}/8.sst 0+99 {hash}"));
        assert_eq!(write("aa"), write("bb"));
        let log = |hash: &str| digest("disk", &format!("write /data/raft/log/0.log 0+99 {hash}"));
        assert_ne!(log("aa"), log("bb"));
    }

    #[test]
    fn an_event_is_one_line() {
        let log = TraceLog::new(None);
        log.event("n1", "raft", format_args!("a\nb"));
        assert_eq!(log.checker_events()[0].text, "a | b");
    }
}
