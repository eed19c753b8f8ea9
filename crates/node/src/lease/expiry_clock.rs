//! The clock by which leases and tokens expire. It is the system clock, unless that differs from the majority of the members.
//!
//! If all clocks jump forward, by a mistake of an operator or of a time server, all leases and tokens would end at once,
//! and that cannot be undone. So the jobs accept a jump only after it has lasted for five minutes. Until then, their time
//! continues from before the jump.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use super::clock_skew::{ClockSkew, SKEW_MIN_MS};
use holdfast_base::runtime::{Clock, UnixTime};
use holdfast_base::sync::Mutex;
use holdfast_raft::types::Incarnation;

/// Smaller differences are ordinary corrections of the clock.
const LEAP: Duration = Duration::from_secs(10);

/// A jump counts after this time.
const PROBATION: Duration = Duration::from_secs(300);

/// The last readings of the node's clocks.
#[derive(Default)]
struct ExpiryClock(Mutex<Option<ClockReading>>);

#[derive(Clone, Copy)]
struct ClockReading {
    wall: UnixTime,
    boot: Duration,
    /// Boot time at which the current jump was first seen.
    jumped: Option<Duration>,
}

/// Stands for an unknown origin of the majority's time.
const UNKNOWN: i64 = i64::MIN;

/// The one source of the times by which tokens and leases expire. It knows this node's clock and those of the other members.
pub struct ClusterTime {
    clock: Clock,
    steady: ExpiryClock,
    skew: Mutex<ClockSkew>,
    /// Copies from the verdict of `skew`, which each request reads without a lock.
    majority: AtomicI64,
    is_behind_leader: AtomicBool,
    is_confirmed: AtomicBool,
    /// The time of this node when the majority last corrected it back, in nanoseconds.
    withdrawn_time: AtomicI64,
}

impl ClusterTime {
    pub fn new(clock: Clock) -> ClusterTime {
        let (steady, skew, is_behind_leader, is_confirmed, withdrawn_time) = Default::default();
        let majority = AtomicI64::new(UNKNOWN);
        ClusterTime { clock, steady, skew, majority, is_behind_leader, is_confirmed, withdrawn_time }
    }

    /// Returns the time by which tokens, backups and the records of engines are dated and refused.
    pub fn for_access(&self) -> UnixTime {
        self.corrected(self.clock.now())
    }

    /// Like [`ClusterTime::for_access`], but without the jumps of the last five minutes.
    pub fn for_leases(&self) -> UnixTime {
        self.steady.time_from_readings(self.for_access(), self.clock.boot())
    }

    /// Returns the time up to which jobs delete what has expired. That cannot be undone, so a quorum must have reached it.
    pub fn for_deletion(&self) -> UnixTime {
        let (now, reached) = (self.for_leases(), self.skew.lock().verdict.reached);
        reached.map(|origin| self.time_at(origin)).filter(|reached| differ(*reached, now)).map_or(now, |at| at.min(now))
    }

    /// Returns a time after which this node has dated no token and no lease.
    pub fn for_revocation(&self) -> UnixTime {
        let is_corrected = self.error_ms() != 0;
        let withdrawn = UnixTime(if is_corrected { self.withdrawn_time.load(Ordering::Relaxed) } else { 0 });
        self.for_access().max(self.for_leases()).max(withdrawn)
    }

    /// Returns by how much the majority is ahead of the system clock, or behind it if negative; 0 if they agree.
    pub fn error_ms(&self) -> i64 {
        let own = self.clock.now();
        self.corrected(own).0.saturating_sub(own.0) / 1_000_000
    }

    /// Returns whether the active node may refuse tokens that this node would accept.
    pub fn is_behind_leader(&self) -> bool {
        self.is_behind_leader.load(Ordering::Relaxed)
    }

    /// Returns whether a quorum has agreed on the time since this node started.
    pub fn is_confirmed(&self) -> bool {
        self.is_confirmed.load(Ordering::Relaxed)
    }

    /// Records the present time of a member, in milliseconds; `None` if it does not answer. `cluster` has all members, and
    /// the leader.
    pub fn record_time(
        &self,
        cluster: (&[Incarnation], Option<Incarnation>),
        member: Incarnation,
        time_ms: Option<i64>,
    ) {
        let (mut skew, before) = (self.skew.lock(), self.for_access());
        let (own_ms, boot_ms) = (self.clock.now().0 / 1_000_000, UnixTime(0).plus(self.clock.boot()).0 / 1_000_000);
        let verdict = skew.record(cluster, own_ms - boot_ms, member, time_ms.map(|ms| ms.saturating_sub(boot_ms)));
        self.majority.store(verdict.majority.unwrap_or(UNKNOWN), Ordering::Relaxed);
        self.is_behind_leader.store(verdict.is_behind_leader, Ordering::Relaxed);
        let after = self.for_access();
        if after < before && differ(after, before) {
            self.withdrawn_time.store(before.0, Ordering::Relaxed);
        }
        if verdict.is_agreed && !self.is_confirmed.swap(true, Ordering::Relaxed) {
            // The earlier readings may be from a clock that was wrong at the start.
            *self.steady.0.lock() = None;
        }
    }

    /// Returns to this node's own clock.
    pub fn forget_members(&self) {
        let mut skew = self.skew.lock();
        *skew = ClockSkew::default();
        self.majority.store(UNKNOWN, Ordering::Relaxed);
        self.is_behind_leader.store(false, Ordering::Relaxed);
    }

    fn corrected(&self, own: UnixTime) -> UnixTime {
        match self.majority.load(Ordering::Relaxed) {
            UNKNOWN => own,
            origin => Some(self.time_at(origin)).filter(|majority| differ(*majority, own)).unwrap_or(own),
        }
    }

    /// Returns the present time of the clock with this origin.
    fn time_at(&self, origin: i64) -> UnixTime {
        UnixTime(origin.saturating_mul(1_000_000)).plus(self.clock.boot())
    }
}

fn differ(first: UnixTime, second: UnixTime) -> bool {
    first.abs_diff(second) >= Duration::from_millis(SKEW_MIN_MS)
}

impl ExpiryClock {
    /// Returns the time, without jumps of the last five minutes.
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
    use std::sync::Arc;

    use super::*;
    use holdfast_base::runtime::clock::ClockSource;

    const NOW: i64 = 1_000_000;

    /// Stands still, and is wrong by this number of seconds.
    struct WrongClock(Arc<AtomicI64>);

    impl ClockSource for WrongClock {
        fn now(&self) -> UnixTime {
            UnixTime((NOW + self.0.load(Ordering::Relaxed)) * 1_000_000_000)
        }

        fn boot(&self) -> Duration {
            Duration::from_secs(500)
        }
    }

    #[test]
    fn the_time_of_the_majority_outlasts_each_change_of_the_system_clock() {
        let errors = [0, 4, -4, 30, -30, 3600, -3600];
        for (first, second) in errors.into_iter().flat_map(|first| errors.map(|second| (first, second))) {
            let error = Arc::new(AtomicI64::new(first));
            let time = ClusterTime::new(Clock::new(WrongClock(Arc::clone(&error))));
            time.record_time((&[1, 2, 3], None), 2, Some(NOW * 1000));
            assert_eq!(time.for_access().seconds(), NOW + first, "one member is no majority");
            time.record_time((&[1, 2, 3], None), 3, Some(NOW * 1000));
            assert_eq!(time.for_revocation().seconds(), NOW + first.max(0), "tokens may have the wrong date");
            error.store(second, Ordering::Relaxed);
            let times = [time.for_access(), time.for_leases(), time.for_deletion()].map(UnixTime::seconds);
            assert_eq!((times, time.error_ms()), ([NOW; 3], -1000 * second), "{first} s, then {second} s");
        }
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
