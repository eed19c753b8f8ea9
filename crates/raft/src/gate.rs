//! The gate that every proposal passes. It limits the proposals in flight, and holds new ones back while leadership
//! changes hands: the next leader needs the whole log, and under load the log would grow faster than the next leader
//! catches up. A restore holds back only writes, while it saves the state that it replaces.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::watch;

use crate::error::ProposeError;
use holdfast_base::limits;
use holdfast_base::runtime::failpoint::mark;

/// The gate; it is open except while a [`CloseGuard`] exists.
pub(crate) struct ProposalGate {
    closed: watch::Sender<bool>,
    /// True while a [`PauseGuard`] exists. Seals, changes of the membership and a hand-over do not wait for it.
    writes_paused: watch::Sender<bool>,
    bytes: AtomicUsize,
}

/// Keeps the gate closed until it is dropped.
pub(crate) struct CloseGuard<'a>(&'a ProposalGate);

/// Holds writes back until it is dropped.
pub(crate) struct PauseGuard<'a>(&'a ProposalGate);

/// A proposal in flight, until this value is dropped.
pub(crate) struct ProposalPermit<'a> {
    gate: &'a ProposalGate,
    bytes: usize,
}

impl Default for ProposalGate {
    fn default() -> ProposalGate {
        let (closed, writes_paused) = (watch::Sender::new(false), watch::Sender::new(false));
        ProposalGate { closed, writes_paused, bytes: AtomicUsize::new(0) }
    }
}

impl ProposalGate {
    /// Waits until the gate is open, and counts a proposal of at least one byte as in flight.
    ///
    /// # Errors
    /// [`ProposeError::Refused`] if too many bytes are in flight.
    pub(crate) async fn acquire_permit(&self, bytes: usize) -> Result<ProposalPermit<'_>, ProposeError> {
        loop {
            let before = self.bytes.fetch_add(bytes, Ordering::SeqCst);
            let passed = ProposalPermit { gate: self, bytes };
            if before + bytes > limits::PROPOSALS_BYTES_MAX {
                return Err(ProposeError::Refused("too many writes are in progress".into()));
            }
            // The proposal is counted before the gate is checked. So if the gate is closed and no proposal is in
            // flight, none can follow.
            if !*self.closed.borrow() {
                return Ok(passed);
            }
            mark("proposal-during-hand-over");
            drop(passed);
            self.wait_until_open().await;
        }
    }

    /// Like [`ProposalGate::acquire_permit`], but also waits while writes are paused.
    pub(crate) async fn acquire_write_permit(&self, bytes: usize) -> Result<ProposalPermit<'_>, ProposeError> {
        loop {
            let passed = self.acquire_permit(bytes).await?;
            if !*self.writes_paused.borrow() {
                return Ok(passed);
            }
            drop(passed);
            self.wait_while_paused().await;
        }
    }

    async fn wait_while_paused(&self) {
        let _ = self.writes_paused.subscribe().wait_for(|is_paused| !is_paused).await;
    }

    /// Only one task at a time may pause the writes.
    pub(crate) fn pause_writes(&self) -> PauseGuard<'_> {
        self.writes_paused.send_replace(true);
        PauseGuard(self)
    }

    /// Returns whether a proposal is in flight.
    pub(crate) fn is_busy(&self) -> bool {
        self.bytes.load(Ordering::SeqCst) > 0
    }

    /// Closes the gate; returns `None` if the gate is already closed.
    pub(crate) fn close(&self) -> Option<CloseGuard<'_>> {
        let closed = self.closed.send_if_modified(|closed| !std::mem::replace(closed, true));
        // `CloseGuard` is created only if this call closed the gate, because dropping it opens the gate.
        if closed { Some(CloseGuard(self)) } else { None }
    }

    pub(crate) async fn wait_until_open(&self) {
        let _ = self.closed.subscribe().wait_for(|closed| !closed).await;
    }
}

impl Drop for CloseGuard<'_> {
    fn drop(&mut self) {
        self.0.closed.send_replace(false);
    }
}

impl Drop for PauseGuard<'_> {
    fn drop(&mut self) {
        self.0.writes_paused.send_replace(false);
    }
}

impl Drop for ProposalPermit<'_> {
    fn drop(&mut self) {
        self.gate.bytes.fetch_sub(self.bytes, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::poll;

    use super::*;
    use crate::command::{Batch, CommandBody};
    use crate::node::DiskAllowance;

    #[tokio::test]
    async fn a_closed_gate_holds_proposals_until_closed_is_dropped() {
        let gate = ProposalGate::default();
        let passed = gate.acquire_permit(10).await;
        assert!(passed.is_ok() && gate.is_busy());
        let closed = gate.close();
        assert!(closed.is_some() && gate.close().is_none());
        let mut closer = Box::pin(async {
            let _closed = closed;
            std::future::pending::<()>().await;
        });
        assert!(poll!(closer.as_mut()).is_pending());
        let mut waiting = Box::pin(gate.acquire_permit(1));
        assert!(poll!(waiting.as_mut()).is_pending());
        drop(passed);
        assert!(!gate.is_busy(), "a waiting proposal is not in flight");
        drop(closer);
        assert!(waiting.await.is_ok());
        assert!(gate.close().is_some());
    }

    #[tokio::test]
    async fn a_pause_holds_back_only_writes() {
        let gate = ProposalGate::default();
        let paused = gate.pause_writes();
        let mut write = Box::pin(gate.acquire_write_permit(1));
        assert!(poll!(write.as_mut()).is_pending() && !gate.is_busy());
        assert!(gate.acquire_permit(1).await.is_ok() && gate.close().is_some());
        drop(paused);
        assert!(write.await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_write_of_a_seal_passes_a_pause() {
        let [leader] = crate::testing::cluster().await;
        let (raft, second) = (&leader.raft, std::time::Duration::from_secs(1));
        let _paused = raft.inner().gate.pause_writes();
        for (allowance, passes) in [(DiskAllowance::LastSpace, false), (DiskAllowance::Seal, true)] {
            let write = raft.propose_with_allowance(CommandBody::Batch(Batch::default()), allowance, second);
            assert_eq!(tokio::time::timeout(2 * second, write).await.is_ok(), passes, "{allowance:?}");
        }
    }

    #[tokio::test]
    async fn bytes_in_flight_are_bounded() {
        let gate = ProposalGate::default();
        let most = gate.acquire_permit(limits::PROPOSALS_BYTES_MAX).await;
        assert!(matches!(gate.acquire_permit(1).await, Err(ProposeError::Refused(_))));
        drop(most);
        assert!(!gate.is_busy() && gate.acquire_permit(1).await.is_ok());
    }
}
