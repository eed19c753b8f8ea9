//! The clock by which leases and tokens expire.
//!
//! If the system clock jumps forward, by a mistake of an operator or of a time server, all leases and tokens would
//! expire at once, and that cannot be undone. So a jump counts only after it has lasted for five minutes. Until then,
//! time continues from before the jump.

use std::time::Duration;

use super::clock_skew::ClockSkew;
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::runtime::{Clock, UnixTime};
use holdfast_base::sync::Mutex;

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

/// Like [`ExpiryClock::now`], but never far from most members: the system clock may have been wrong from the start.
pub fn time_in_cluster(steady: &ExpiryClock, clock: &Clock, skew: &ClockSkew) -> UnixTime {
    steady.time_from_readings(shifted(clock, skew.verdict().majority_ms), clock.boot())
}

/// Returns the time up to which jobs delete what has expired. That cannot be undone, so a quorum must have reached it.
pub fn deletion_time(steady: &ExpiryClock, clock: &Clock, skew: &ClockSkew) -> UnixTime {
    match skew.verdict().confirmed_ms {
        0 => time_in_cluster(steady, clock, skew),
        behind_ms => time_in_cluster(steady, clock, skew).min(shifted(clock, behind_ms)),
    }
}

/// Forgets the earlier readings, which may be from a clock that was wrong at the start.
pub fn restart_clock(steady: &ExpiryClock) {
    *steady.0.lock() = None;
}

fn shifted(clock: &Clock, offset_ms: i64) -> UnixTime {
    plant!("clock-believed-at-once", let offset_ms = 0_i64);
    UnixTime(clock.now().0.saturating_add(offset_ms.saturating_mul(1_000_000)))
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
        plant!("clock-believed-at-once", let off = Duration::ZERO);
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
