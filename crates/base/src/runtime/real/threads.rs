//! Threads for blocking jobs, no more of them than the load needs.
//!
//! The allocator keeps some MB of free pages for each thread until it ends. Tokio's idle threads take turns, so a steady
//! load keeps all that any burst has started. Here the thread that worked last gets the next job, and the others end.

use std::collections::VecDeque;
use std::thread::{self, Thread};
use std::time::Duration;

use crate::runtime::offload::Job;
use crate::sync::Mutex;

/// Has no limit of its own: each job that finds no idle thread starts one.
pub(super) struct Threads {
    keep_alive: Duration,
    state: Mutex<State>,
}

struct State {
    jobs: VecDeque<Job>,
    /// The last one has waited for the shortest time.
    idle: Vec<Thread>,
}

impl Threads {
    pub(super) const fn new(keep_alive: Duration) -> Threads {
        Threads { keep_alive, state: Mutex::new(State { jobs: VecDeque::new(), idle: Vec::new() }) }
    }

    pub(super) fn spawn(&'static self, job: Job) {
        let idle = {
            let mut state = self.state.lock();
            state.jobs.push_back(job);
            state.idle.pop()
        };
        if let Some(thread) = idle {
            thread.unpark();
        } else if let Err(error) = thread::Builder::new().name("pool".into()).spawn(|| self.work()) {
            tracing::warn!(%error, "a thread cannot be started: its job waits for another thread");
        }
    }

    fn work(&self) {
        let own = thread::current();
        let mut state = self.state.lock();
        loop {
            while let Some(job) = state.jobs.pop_front() {
                drop(state);
                job();
                state = self.state.lock();
            }
            state.idle.push(own.clone());
            drop(state);
            thread::park_timeout(self.keep_alive);
            state = self.state.lock();
            // `spawn` removes the thread that it wakes from `idle`. A thread that is still listed got no job.
            if let Some(place) = state.idle.iter().position(|thread| thread.id() == own.id()) {
                state.idle.remove(place);
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    /// Threads end while jobs arrive, and some jobs end their threads.
    #[test]
    fn no_job_is_lost() {
        static THREADS: Threads = Threads::new(Duration::from_micros(20));
        thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    for number in 0..2000 {
                        let (sender, receiver) = mpsc::channel();
                        THREADS.spawn(Box::new(move || {
                            sender.send(number).unwrap();
                            if number % 100 == 0 {
                                std::panic::resume_unwind(Box::new(()));
                            }
                        }));
                        assert_eq!(receiver.recv_timeout(Duration::from_secs(30)), Ok(number));
                    }
                });
            }
        });
    }
}
