//! The verdict that this node has diverged (`crate::divergence`), its file, and the requests that such a node answers.

use std::io;

use super::{MessageKind, Transport};
use holdfast_base::runtime::failpoint::plant;

/// A text file: the incarnation, and in the next line the evidence. It has no effect after a recovery, which creates a
/// new incarnation.
const DIVERGED_FILE: &str = "diverged";

/// Maximum number of characters of the evidence that are read from the file.
const EVIDENCE_MAX: usize = 1000;

/// Returns whether a diverged node answers this kind of request. None of these uses its log or its state.
pub(super) fn is_answered(kind: MessageKind) -> bool {
    matches!(
        kind,
        MessageKind::Conditions | MessageKind::Status | MessageKind::Seal | MessageKind::Clock | MessageKind::Journal
    )
}

impl Transport {
    /// Returns the evidence that this node has diverged, if it has.
    pub(crate) fn divergence(&self) -> Option<String> {
        self.0.divergence.borrow().clone()
    }

    pub(crate) async fn wait_for_divergence(&self) {
        // The sender lives as long as `self`.
        let _ = self.0.divergence.subscribe().wait_for(Option::is_some).await;
    }

    /// Declines entries, votes and all requests for data from now on. Only the first evidence is kept.
    pub(crate) fn mark_diverged(&self, evidence: String) {
        self.0.dispatch.restrict_to_diverged();
        self.0.divergence.send_modify(|known| *known = known.take().or(Some(evidence)));
    }

    /// Makes the verdict hold after restarts.
    pub(crate) async fn store_divergence(&self) -> io::Result<()> {
        let Some(evidence) = self.divergence() else { return Ok(()) };
        let text = format!("{}\n{evidence}\n", self.identity().incarnation());
        self.0.runtime.disk.replace(&self.identity().directory().join(DIVERGED_FILE), text.into()).await
    }

    /// Reads the verdict of an earlier process.
    pub(super) async fn load_divergence(&self) -> io::Result<()> {
        plant!("divergence-forgotten", return Ok(()));
        let path = self.identity().directory().join(DIVERGED_FILE);
        let named = |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
        let Some(bytes) = self.0.runtime.disk.read_if_exists(&path).await.map_err(named)? else { return Ok(()) };
        let text = String::from_utf8_lossy(&bytes);
        let mut lines = text.lines();
        if lines.next().and_then(|line| line.parse().ok()) == Some(self.identity().incarnation()) {
            self.mark_diverged(lines.next().unwrap_or_default().chars().take(EVIDENCE_MAX).collect());
        }
        Ok(())
    }
}
