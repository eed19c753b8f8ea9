//! Lets the leader save the state that a restore replaces. Writes wait from before that snapshot until the restore is
//! applied, so the snapshot has every acknowledged write.

use std::time::Duration;

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::gate::PauseGuard;
use crate::{ProposeError, Raft};

/// Pause between two checks whether the writes in flight have ended.
const DRAIN_POLL: Duration = Duration::from_millis(5);

/// Saves the present state, and leaves this number of bytes free for the restore. Returns `None` if the cluster has no
/// data yet.
pub type UndoSaver = Box<dyn Fn(u64) -> BoxFuture<'static, Option<UndoReport>> + Send + Sync>;

/// The result of saving the state that a restore has replaced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndoReport {
    /// `node_id` of the leader.
    pub node: String,
    /// The path of the snapshot on that node, or the reason why there is none.
    pub file: Result<String, String>,
}

/// Sets the function that each restore calls on the leader. Only the first call has an effect.
pub fn set_undo_saver(raft: &Raft, saver: UndoSaver) {
    let _ = raft.inner().undo_saver.set(saver);
}

/// Saves the state. The caller holds the lock of restores, and keeps the guard until the restore is applied.
///
/// # Errors
/// If this node has lost its leadership meanwhile: another leader may have accepted writes.
pub(crate) async fn pause_and_save(
    raft: &Raft,
    restore_bytes: u64,
) -> Result<(PauseGuard<'_>, Option<UndoReport>), ProposeError> {
    let (gate, (term, ..)) = (&raft.inner().gate, raft.term_and_indexes());
    let paused = gate.pause_writes();
    let Some(saver) = raft.inner().undo_saver.get() else { return Ok((paused, None)) };
    let save = async {
        while gate.is_busy() {
            tokio::time::sleep(DRAIN_POLL).await;
        }
        saver(restore_bytes).await
    };
    let has_lost_term = || !raft.is_leader() || raft.term_and_indexes().0 != term;
    let lose_term = async {
        let mut changes = raft.watch_leadership();
        while !has_lost_term() {
            changes.changed().await;
        }
    };
    tokio::select! {
        biased;
        () = lose_term => {}
        report = save => if !has_lost_term() {
            return Ok((paused, report));
        },
    }
    Err(ProposeError::Refused("the leader has changed before the restore: send the snapshot again".into()))
}
