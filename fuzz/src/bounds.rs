//! Bounds for the memory and the processor time of one input. libFuzzer's own limits are for the whole process, and for
//! the time on the clock.
#![allow(clippy::disallowed_methods, reason = "the kernel reports the use of this process in files")]

use std::sync::{Mutex, PoisonError};

#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// Growth of the resident memory at its peak.
    pub mebibytes: u64,
    /// Processor time of all threads.
    pub seconds: u64,
}

/// Runs `work`, and panics if it exceeds the bounds. Only Linux reports the numbers.
pub fn run_bounded(bounds: Bounds, work: impl FnOnce()) {
    // The numbers are those of the process, so inputs take turns.
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    // Resets the peak to the present size (proc_pid_clear_refs(5)). Without that, only a new peak is noticed.
    let _ = std::fs::write("/proc/self/clear_refs", "5");
    let before = resource_usage();
    work();
    let (Some((peak_before, ticks_before)), Some((peak, ticks))) = (before, resource_usage()) else { return };
    let (mebibytes, ticks) = (peak.saturating_sub(peak_before) / 1024, ticks.saturating_sub(ticks_before));
    assert!(mebibytes <= bounds.mebibytes, "the input took {mebibytes} MiB of memory");
    assert!(ticks <= bounds.seconds * TICKS_PER_SECOND, "the input took {} s", ticks / TICKS_PER_SECOND);
}

const TICKS_PER_SECOND: u64 = 100;

/// Returns the peak of the resident memory in KiB, and the processor time in ticks.
fn resource_usage() -> Option<(u64, u64)> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?.split_whitespace().next()?.parse().ok()?;
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    // The times in user and kernel mode are the fields 14 and 15. The name before field 3 may contain spaces.
    let times = stat.rsplit_once(')')?.1.split_whitespace().skip(11).take(2);
    Some((peak, times.map(|ticks| ticks.parse::<u64>().ok()).sum::<Option<u64>>()?))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "MiB of memory")]
    fn memory_that_was_freed_again_counts() {
        run_bounded(Bounds { mebibytes: 16, seconds: 60 }, || drop(std::hint::black_box(vec![1_u8; 64 << 20])));
    }

    #[test]
    #[should_panic(expected = "the input took 0 s")]
    fn processor_time_counts() {
        run_bounded(Bounds { mebibytes: 1024, seconds: 0 }, || {
            let ticks = || resource_usage().expect("the numbers").1;
            let began = ticks();
            while ticks() == began {}
        });
    }
}
