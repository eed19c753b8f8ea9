//! The clock by which leases and tokens expire.
//!
//! If the system clock jumps forward, by a mistake of an operator or of a time server, all leases and tokens would
//! expire at once, and that cannot be undone. So a jump counts only after it has lasted for five minutes. Until then,
//! time continues from before the jump.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use super::clock_skew::{ClockSkew, SkewVerdict};
use holdfast_base::runtime::{Clock, UnixTime};
use holdfast_base::sync::Mutex;
use holdfast_raft::types::Incarnation;

/// Smaller differences are ordinary corrections of the clock.
const LEAP: Duration = Duration::from_secs(10);

/// A jump counts after this time.
const PROBATION: Duration = Duration::from_secs(300);

/// The last readings of the node's clocks.
#[derive(Default)]
pub struct ExpiryClock(Mutex<Option<ClockReading>>);

#[derive(Clone, Copy)]
struct ClockReading {
    wall: UnixTime,
    boot: Duration,
    /// Boot time at which the current jump was first seen.
    jumped: Option<Duration>,
}

/// The one source of the times by which tokens and leases expire. It knows this node's clock and those of the other members.
pub struct ClusterTime {
    clock: Clock,
    steady: ExpiryClock,
    skew: ClockSkew,
    /// A copy of [`SkewVerdict::majority_ms`], which each request reads without a lock.
    majority_ms: AtomicI64,
    is_confirmed: AtomicBool,
}

impl ClusterTime {
    pub fn new(clock: Clock) -> ClusterTime {
        let (steady, skew, majority_ms, is_confirmed) = Default::default();
        ClusterTime { clock, steady, skew, majority_ms, is_confirmed }
    }

    /// Returns the time by which a token is dated and refused: the later of this node's and that of most members.
    pub fn for_access(&self) -> UnixTime {
        self.shifted(self.majority_ms.load(Ordering::Relaxed).max(0))
    }

    /// Returns the time by which a backup is dated: the earlier of this node's and that of most members. So no later token
    /// has an earlier date.
    pub fn for_backups(&self) -> UnixTime {
        self.shifted(self.majority_ms.load(Ordering::Relaxed).min(0))
    }

    /// Like [`ExpiryClock::now`], but never far from most members: the system clock may have been wrong from the start.
    pub fn for_leases(&self) -> UnixTime {
        self.steady.time_from_readings(self.shifted(self.majority_ms.load(Ordering::Relaxed)), self.clock.boot())
    }

    /// Returns the time up to which jobs delete what has expired. That cannot be undone, so a quorum must have reached it.
    pub fn for_deletion(&self) -> UnixTime {
        match self.skew().confirmed_ms {
            0 => self.for_leases(),
            behind_ms => self.for_leases().min(self.shifted(behind_ms)),
        }
    }

    pub fn skew(&self) -> SkewVerdict {
        self.skew.verdict()
    }

    /// Returns whether a quorum has agreed on the time since this node started.
    pub fn is_confirmed(&self) -> bool {
        self.is_confirmed.load(Ordering::Relaxed)
    }

    /// Takes the arguments of [`ClockSkew::record`].
    pub fn record_offset(
        &self,
        cluster: (&[Incarnation], Option<Incarnation>),
        member: Incarnation,
        offset_ms: Option<i64>,
    ) {
        let verdict = self.skew.record(cluster, member, offset_ms);
        self.majority_ms.store(verdict.majority_ms, Ordering::Relaxed);
        if verdict.is_agreed && !self.is_confirmed.swap(true, Ordering::Relaxed) {
            // The earlier readings may be from a clock that was wrong at the start.
            *self.steady.0.lock() = None;
        }
    }

    /// Returns to this node's own clock.
    pub fn forget_offsets(&self) {
        self.skew.clear();
        self.majority_ms.store(0, Ordering::Relaxed);
    }

    fn shifted(&self, offset_ms: i64) -> UnixTime {
        UnixTime(self.clock.now().0.saturating_add(offset_ms.saturating_mul(1_000_000)))
    }
}

impl ExpiryClock {
    /// Returns the time, without jumps of the last five minutes.
    pub fn now(&self, clock: &Clock) -> UnixTime {
        self.time_from_readings(clock.now(), clock.boot())
    }

    fn time_from_readings(&self, wall: UnixTime, boot: Duration) -> UnixTime {
        let mut seen = self.0.lock();
        let before = seen.unwrap_or(ClockReading { wall, boot, jumped: None });
        let expected = before.wall.plus(boot.saturating_sub(before.boot));
        let off = wall.abs_diff(expected);
        if off > LEAP {
            let leapt = before.jumped.unwrap_or_else(|| {
                tracing::warn!(
                    seconds = off.as_secs(),
                    "the system clock jumped; if it stays there for five minutes, leases and tokens expire by the new time"
                );
                boot
            });
            if boot.saturating_sub(leapt) < PROBATION {
                *seen = Some(ClockReading { jumped: Some(leapt), ..before });
                return expected;
            }
        }
        *seen = Some(ClockReading { wall, boot, jumped: None });
        wall
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_whose_clock_is_behind_refuses_tokens_by_the_time_of_the_majority() {
        let (clock, hour) = (holdfast_base::runtime::Runtime::real().clock, Duration::from_secs(3600));
        let (time, before) = (ClusterTime::new(clock.clone()), clock.now());
        time.record_offset((&[1, 2, 3], None), 2, Some(3_600_000));
        assert!(time.for_access() < before.plus(hour));
        time.record_offset((&[1, 2, 3], None), 3, Some(3_600_000));
        assert!(time.for_access() >= before.plus(hour));
    }

    #[test]
    fn a_jump_counts_after_five_minutes() {
        let steady = ExpiryClock::default();
        let at = |wall: u64, boot: u64| {
            let now = steady.time_from_readings(UnixTime(0).plus(Duration::from_secs(wall)), Duration::from_secs(boot));
            now.seconds()
        };
        assert_eq!(at(1000, 0), 1000);
        assert_eq!(at(1109, 100), 1109, "a correction");
        assert_eq!(at(4709, 100), 1109);
        assert_eq!(at(4809, 200), 1209, "time goes on");
        assert_eq!(at(1309, 300), 1309, "it was a mistake");
        assert_eq!(at(4909, 300), 1309);
        assert_eq!(at(5208, 599), 1608);
        assert_eq!(at(5209, 600), 5209, "it lasts");
        assert_eq!(at(5210, 601), 5210);
        assert_eq!(at(10, 602), 5211, "back, too");
        assert_eq!(at(310, 902), 310);
    }
}
