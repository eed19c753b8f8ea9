//! The counts of the agent's logins.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

#[derive(Default)]
pub(in crate::agent) struct LoginMetrics {
    successes: AtomicU64,
    failures: AtomicU64,
    is_authenticated: AtomicBool,
}

impl LoginMetrics {
    /// Counts an attempt to log in. A token that the server refuses later counts as a failure.
    pub fn record(&self, has_succeeded: bool) {
        let counter = if has_succeeded { &self.successes } else { &self.failures };
        counter.fetch_add(1, Relaxed);
        self.is_authenticated.store(has_succeeded, Relaxed);
    }

    pub fn successes(&self) -> u64 {
        self.successes.load(Relaxed)
    }

    pub fn failures(&self) -> u64 {
        self.failures.load(Relaxed)
    }

    pub fn is_authenticated(&self) -> bool {
        self.is_authenticated.load(Relaxed)
    }
}
