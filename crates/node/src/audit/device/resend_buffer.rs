//! The lines that a TCP connection has taken, until the receiver's host acknowledges them. A write only fills a buffer of
//! the kernel, so it also succeeds if that host is dead.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use holdfast_base::runtime::net::AckGauge;

/// Shortest time between two readings of the gauge, each of which costs two system calls.
pub(super) const GAUGE_PAUSE: Duration = Duration::from_millis(50);

pub(super) struct ResendBuffer {
    /// Without a gauge, no lines are kept.
    gauge: Option<AckGauge>,
    lines: VecDeque<Bytes>,
    /// Length of all `lines`.
    bytes: usize,
    /// The last reading plus the bytes written since. A lower reading is progress.
    expected: usize,
    last_reading: Instant,
    /// Time of the last progress, or of the first write after all lines were acknowledged.
    last_progress: Instant,
    /// Lines of connections that have ended.
    orphans: Vec<Bytes>,
    /// The last orphans that were sent again.
    repeated: BTreeSet<Bytes>,
}

impl ResendBuffer {
    pub(super) fn new() -> ResendBuffer {
        let now = Instant::now();
        ResendBuffer {
            gauge: None,
            lines: VecDeque::new(),
            bytes: 0,
            expected: 0,
            last_reading: now,
            last_progress: now,
            orphans: Vec::new(),
            repeated: BTreeSet::new(),
        }
    }

    /// Ends the present connection. `gauge` belongs to the next one.
    pub(super) fn replace_gauge(&mut self, gauge: Option<AckGauge>) {
        self.read_gauge();
        self.orphans.extend(self.lines.drain(..));
        (self.gauge, self.bytes, self.expected) = (gauge, 0, 0);
    }

    pub(super) fn add(&mut self, lines: &[Bytes]) {
        if self.gauge.is_none() {
            return;
        }
        if self.lines.is_empty() {
            self.last_progress = Instant::now();
        }
        let bytes: usize = lines.iter().map(Bytes::len).sum();
        self.lines.extend(lines.iter().cloned());
        self.bytes += bytes;
        self.expected += bytes;
    }

    pub(super) fn has_lines(&mut self) -> bool {
        if self.last_reading.elapsed() >= GAUGE_PAUSE {
            self.read_gauge();
        }
        !self.lines.is_empty()
    }

    /// Returns for how long the host has acknowledged nothing although lines wait.
    pub(super) fn silence(&mut self) -> Duration {
        match self.has_lines() {
            true => self.last_reading.saturating_duration_since(self.last_progress),
            false => Duration::ZERO,
        }
    }

    /// With TLS, the gauge counts more bytes than the lines have, so a line may be kept for too long, but never too briefly.
    fn read_gauge(&mut self) {
        self.last_reading = Instant::now();
        let Some(waiting) = self.gauge.as_mut().and_then(|gauge| gauge()) else { return };
        if waiting < std::mem::replace(&mut self.expected, waiting) {
            self.last_progress = self.last_reading;
        }
        while let Some(length) = self.lines.front().map(Bytes::len).filter(|length| self.bytes - length >= waiting) {
            self.bytes -= length;
            self.lines.pop_front();
        }
    }

    /// Returns the lines to send again, and the number of lost ones. A line is repeated only once, because it may be the
    /// reason why the receiver resets its connections.
    pub(super) fn take_orphans(&mut self) -> (Vec<Bytes>, usize) {
        let mut lines = std::mem::take(&mut self.orphans);
        let count = lines.len();
        if count > 0 {
            lines.retain(|line| !self.repeated.contains(line));
            self.repeated = lines.iter().cloned().collect();
        }
        let lost = count - lines.len();
        (lines, lost)
    }
}
