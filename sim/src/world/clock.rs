//! The clocks of a node: the time of its turmoil host, plus the skew of the node.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::clock::ClockSource;

use crate::base::trace::TraceLog;

/// Wall clock at the start of every simulation: 2026-01-05T00:00:00Z.
pub const EPOCH: UnixTime = UnixTime(1_767_571_200_000_000_000);

/// Error of a node's wall clock in nanoseconds. Clones share it.
#[derive(Clone, Default)]
pub struct ClockSkew(Arc<AtomicI64>);

impl ClockSkew {
    pub fn set_ns(&self, ns: i64) {
        self.0.store(ns, Ordering::Relaxed);
    }

    /// Moves the clock forward, or back if `ns` is negative.
    pub fn move_by_ns(&self, ns: i64) {
        self.0.fetch_add(ns, Ordering::Relaxed);
    }

    fn offset_ns(&self) -> i64 {
        self.0.load(Ordering::Relaxed)
    }
}

pub struct SimClock {
    time: TraceLog,
    skew: ClockSkew,
    booted: Duration,
    rebooted_at: Duration,
    jumps: ClockSkew,
}

impl SimClock {
    /// Creates the clocks of a machine that had been running for `booted` when the simulation started.
    pub fn new(time: TraceLog, skew: ClockSkew, booted: Duration) -> SimClock {
        SimClock { time, skew, booted, rebooted_at: Duration::ZERO, jumps: ClockSkew::default() }
    }

    /// Adds `jumps` to both clocks. Unlike with a skew, that time has really passed for the machine.
    #[must_use]
    pub fn with_jumps(self, jumps: ClockSkew) -> SimClock {
        SimClock { jumps, ..self }
    }

    /// Lets the boot clock begin again at this simulated time.
    #[must_use]
    pub fn with_reboot_at(self, rebooted_at: Duration) -> SimClock {
        SimClock { booted: Duration::ZERO, rebooted_at, ..self }
    }

    /// Returns the time of the host that runs now. Outside of a host it is the time of the present step.
    fn elapsed(&self) -> Duration {
        turmoil::sim_elapsed().unwrap_or_else(|| self.time.now())
            + Duration::from_nanos(self.jumps.offset_ns().unsigned_abs())
    }
}

impl ClockSource for SimClock {
    fn now(&self) -> UnixTime {
        UnixTime(EPOCH.plus(self.elapsed()).0.saturating_add(self.skew.offset_ns()))
    }

    fn boot(&self) -> Duration {
        self.booted + self.elapsed().saturating_sub(self.rebooted_at)
    }
}
