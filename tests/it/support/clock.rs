//! Clocks that a test can set.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_base::runtime::clock::ClockSource;
use holdfast_base::runtime::{Clock, Runtime, UnixTime};
use holdfast_core::Core;

use super::wait_until;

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

/// A clock that has skipped this number of seconds.
struct SkippingClock(Clock, Arc<AtomicU64>);

impl ClockSource for SkippingClock {
    fn now(&self) -> UnixTime {
        self.0.now().plus(Duration::from_secs(self.1.load(Ordering::SeqCst)))
    }

    fn boot(&self) -> Duration {
        self.0.boot() + Duration::from_secs(self.1.load(Ordering::SeqCst))
    }
}

/// Returns a real runtime, and the number of seconds that its wall clock and its boot clock have skipped.
pub fn skipping_runtime() -> (Runtime, Arc<AtomicU64>) {
    let (real, skipped) = (Runtime::real(), Arc::new(AtomicU64::new(0)));
    (Runtime { clock: Clock::new(SkippingClock(real.clock.clone(), Arc::clone(&skipped))), ..real }, skipped)
}

/// Lets time pass on a node with a [`skipping_runtime`], until the pause after its restore has ended.
pub async fn end_pause(core: &Core, skipped: &AtomicU64) {
    wait_until("the pause ends", async || {
        let is_over = core.node.restore_pause().await.expect("a readable state").is_none();
        skipped.fetch_add(if is_over { 0 } else { 5 * 60 }, Ordering::SeqCst);
        is_over
    })
    .await;
}
