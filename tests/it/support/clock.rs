//! A wall clock that a test can set.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_base::runtime::clock::ClockSource;
use holdfast_base::runtime::{Clock, Runtime, UnixTime};

/// A clock that is ahead by a number of seconds.
struct SkewedClock(Clock, Arc<AtomicU64>);

impl ClockSource for SkewedClock {
    fn now(&self) -> UnixTime {
        self.0.now().plus(Duration::from_secs(self.1.load(Ordering::SeqCst)))
    }

    fn boot(&self) -> Duration {
        self.0.boot()
    }
}

/// Returns a real runtime, and the number of seconds by which its wall clock is ahead.
pub fn skewed_runtime() -> (Runtime, Arc<AtomicU64>) {
    let (real, skew) = (Runtime::real(), Arc::new(AtomicU64::new(0)));
    (Runtime { clock: Clock::new(SkewedClock(real.clock.clone(), Arc::clone(&skew))), ..real }, skew)
}
