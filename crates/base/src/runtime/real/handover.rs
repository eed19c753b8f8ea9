//! Tells the program that a thread has handed its tasks over to another thread.
//!
//! Each computation in place moves a worker to the next thread of tokio's pool, so that in time all threads have been
//! workers. Each of them would keep a worker's free memory, which no other thread can use.

use std::cell::Cell;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

/// Least time between two calls of the hook on one thread. It bounds their cost under a flood of logins.
const HOOK_INTERVAL: Duration = Duration::from_millis(50);

static HOOK: OnceLock<fn()> = OnceLock::new();

thread_local! {
    static LAST_CALL: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Sets the function that a thread calls after a computation in place. Only the first call has an effect.
pub fn set_handover_hook(hook: fn()) {
    HOOK.get_or_init(|| hook);
}

#[cfg_attr(madsim, allow(dead_code, reason = "madsim has no threads"))]
pub(super) fn run_hook() {
    if let Some(hook) = HOOK.get()
        && LAST_CALL.get().is_none_or(|last| last.elapsed() >= HOOK_INTERVAL)
    {
        LAST_CALL.set(Some(Instant::now()));
        hook();
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    thread_local! {
        static CALLS: Cell<u32> = const { Cell::new(0) };
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn the_hook_follows_a_long_computation_on_its_thread() {
        set_handover_hook(|| CALLS.set(CALLS.get() + 1));
        let calls = tokio::spawn(async {
            let offload = super::super::offload();
            [false, true].map(|is_long| {
                offload.run_on_this_thread(is_long, || assert_eq!(CALLS.get(), 0));
                CALLS.get()
            })
        });
        assert_eq!(calls.await.unwrap(), [0, 1]);
    }
}
