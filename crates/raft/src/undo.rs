//! Lets the leader save the state that a restore replaces. Writes wait from before that snapshot until the restore is
//! applied, so the snapshot has every acknowledged write.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use serde::{Deserialize, Serialize};

use crate::gate::PauseGuard;
use crate::staged::PIECE;
use crate::transport::MessageKind;
use crate::transport::messages::encode;
use crate::transport::restore::{PIECE_DEADLINE, RestoreRequest};
use crate::types::Incarnation;
use crate::{ProposeError, Raft};
use holdfast_base::runtime::disk::FileOptions;

/// Pause between two checks whether the writes in flight have ended.
const DRAIN_POLL: Duration = Duration::from_millis(5);

/// The result of saving the state that a restore has replaced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndoReport {
    /// `node_id` of the leader.
    pub node: String,
    /// The path of the snapshot on that node, or the reason why there is none.
    pub file: Result<String, String>,
}

impl Raft {
    /// Returns the content of an undo file in pieces, from the first member that has the file.
    ///
    /// # Errors
    /// If no member that answers has it.
    pub async fn read_undo_file(&self, name: &str) -> io::Result<BoxStream<'static, io::Result<Bytes>>> {
        let own = self.identity().incarnation();
        let others = self.member_map().into_keys().filter(|member| *member != own);
        for member in std::iter::once(own).chain(others) {
            if read_undo_piece(self, member, name, 0).await.is_err() {
                continue;
            }
            let pieces =
                stream::try_unfold((self.clone(), name.to_string(), 0), move |(raft, name, offset)| async move {
                    let piece = read_undo_piece(&raft, member, &name, offset).await?;
                    let next = offset + piece.len() as u64;
                    io::Result::Ok((next > offset).then_some((piece, (raft, name, next))))
                });
            return Ok(pieces.boxed());
        }
        Err(io::Error::new(io::ErrorKind::NotFound, format!("no running node has the undo file {name:?}")))
    }
}

async fn read_undo_piece(raft: &Raft, member: Incarnation, name: &str, offset: u64) -> io::Result<Bytes> {
    if member == raft.identity().incarnation() {
        return read_piece(raft, name, offset, PIECE).await;
    }
    let request = encode(&RestoreRequest::ReadUndoFile { name: name.to_string(), offset });
    raft.transport().call(member, MessageKind::Restore, request, PIECE_DEADLINE).await.map_err(io::Error::other)
}

/// Reads a part of an undo file. The name may come from a client, so it must not reach other files.
pub(crate) async fn read_piece(raft: &Raft, name: &str, offset: u64, length_max: usize) -> io::Result<Bytes> {
    let stem = name.strip_prefix("undo-").and_then(|rest| rest.strip_suffix(".snap"));
    if !stem.is_some_and(|stem| stem.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')) {
        return Err(io::ErrorKind::NotFound.into());
    }
    let file = raft.disk().open(&raft.data_dir().join(name), FileOptions::READ).await?;
    let left = usize::try_from(file.size().await?.saturating_sub(offset)).unwrap_or(usize::MAX);
    if left == 0 { Ok(Bytes::new()) } else { file.read_at(offset, left.min(length_max)).await }
}

/// Runs `work` while no write is in flight. The caller holds the lock of restores, and keeps the guard until the restore
/// is applied.
///
/// # Errors
/// If this node has lost its leadership meanwhile: another leader may have accepted writes.
pub(crate) async fn pause_writes_for<T>(
    raft: &Raft,
    work: impl Future<Output = T>,
) -> Result<(PauseGuard<'_>, T), ProposeError> {
    let (gate, (term, ..)) = (&raft.inner().gate, raft.term_and_indexes());
    let paused = gate.pause_writes();
    let save = async {
        while gate.is_busy() {
            tokio::time::sleep(DRAIN_POLL).await;
        }
        work.await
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
