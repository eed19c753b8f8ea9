//! A gate for all I/O of a node. While it is closed, the node can neither send nor receive, use its disk, nor run
//! blocking jobs.
//!
//! It simulates a suspended process. Unlike after a real SIGSTOP, the node's timers continue, but the node's decisions
//! have no effect outside before the gate opens. `docs/simulation-reference.md` explains the difference.

use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};

/// A gate, which is open at first. Clones share it.
#[derive(Clone, Default)]
pub struct IoGate(Arc<Mutex<GateState>>);

#[derive(Default)]
struct GateState {
    shut: bool,
    waiting: Vec<Waker>,
}

impl IoGate {
    pub fn close(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).shut = true;
    }

    /// Opens the gate and wakes the waiting tasks in the order in which they came.
    pub fn open(&self) {
        let waiting = {
            let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            state.shut = false;
            std::mem::take(&mut state.waiting)
        };
        waiting.into_iter().for_each(Waker::wake);
    }

    /// Whether the gate is closed.
    pub fn is_closed(&self) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).shut
    }

    pub fn poll_open(&self, context: &mut Context<'_>) -> Poll<()> {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if !state.shut {
            return Poll::Ready(());
        }
        if !state.waiting.iter().any(|waker| waker.will_wake(context.waker())) {
            state.waiting.push(context.waker().clone());
        }
        Poll::Pending
    }

    pub async fn wait_until_open(&self) {
        std::future::poll_fn(|context| self.poll_open(context)).await
    }
}
