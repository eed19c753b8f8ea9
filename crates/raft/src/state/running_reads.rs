//! The reads of the state that wait for the disk, so that a leader notices when that disk hangs.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_base::sync::Mutex;
use tokio::time::Instant;

/// The last number, and the start of each read by its number.
#[derive(Default)]
pub(crate) struct RunningReads(Mutex<(u64, BTreeMap<u64, Instant>)>);

impl RunningReads {
    pub(super) fn run<T>(&self, read: impl FnOnce() -> T) -> T {
        let number = {
            let (last, starts) = &mut *self.0.lock();
            *last += 1;
            starts.insert(*last, Instant::now());
            *last
        };
        let _running = RunningRead(self, number);
        read()
    }

    /// Returns how long the oldest read has been running.
    pub(super) fn longest(&self) -> Duration {
        self.0.lock().1.first_key_value().map_or(Duration::ZERO, |(_, start)| start.elapsed())
    }
}

/// Ends the read also after a panic.
struct RunningRead<'a>(&'a RunningReads, u64);

impl Drop for RunningRead<'_> {
    fn drop(&mut self) {
        self.0.0.lock().1.remove(&self.1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_reads_do_not_hide_one_that_hangs() {
        let reads = RunningReads::default();
        reads.run(|| {
            let inside = Instant::now();
            reads.run(|| ());
            let since = inside.elapsed();
            assert!(reads.longest() >= since);
        });
        assert_eq!(reads.longest(), Duration::ZERO);
    }
}
