//! Sends snapshots in chunks. The receiver reports which parts it lacks, so an interrupted transfer continues, even
//! after a restart. Both sides need memory for a few chunks only.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use super::messages::{decode, encode};
use super::mux::{CallError, PendingCall};
use super::{MessageKind, Transport};
use crate::types::{Incarnation, SnapshotMeta, Vote};

pub trait SnapshotSource: Send + Sync + 'static {
    /// Returns files, lengths and hashes of the snapshot. Two snapshots have different manifests.
    fn manifest(&self) -> io::Result<Bytes>;
    /// Returns at most `length` bytes of a file at `offset`, and fewer only at its end.
    fn read_chunk<'a>(&'a self, file: &'a str, offset: u64, length: usize) -> BoxFuture<'a, io::Result<Bytes>>;
    /// Checks that the files on disk match the manifest.
    ///
    /// # Errors
    /// `InvalidData` or `UnexpectedEof` if a file does not match; any other error if a file cannot be read. The error
    /// names the file.
    fn verify(&self) -> BoxFuture<'_, io::Result<()>>;
}

/// Receives a snapshot. There is one transfer at a time; a new manifest starts a new transfer.
pub trait SnapshotSink<D>: Send + Sync + 'static {
    /// Begins or continues the transfer of the snapshot with this manifest. Returns the missing parts.
    fn begin(&self, manifest: Bytes) -> BoxFuture<'_, io::Result<Vec<MissingRange>>>;
    /// Stores a chunk of the latest transfer. The calls are polled in the order in which the chunks were sent,
    /// without gaps in a file. The next call may begin before the last one has ended, so an implementation needs a
    /// fair lock.
    fn write_chunk(&self, file: String, offset: u64, bytes: Bytes) -> BoxFuture<'_, io::Result<()>>;
    /// Checks that nothing is missing or damaged, and makes the snapshot durable. Returns the data to install. The
    /// next `begin` returns damaged parts as missing.
    fn finish(&self) -> BoxFuture<'_, io::Result<D>>;
}

/// A missing part of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingRange {
    pub file: String,
    /// Offset of the first missing byte.
    pub from: u64,
    /// End of the missing part, which is the length of the file.
    pub to: u64,
}

/// The transfer that a chunk belongs to: the first bytes of the manifest's BLAKE3 hash.
pub(super) type TransferId = [u8; 16];

pub(super) fn transfer_id(manifest: &[u8]) -> TransferId {
    let hash = blake3::hash(manifest);
    std::array::from_fn(|at| hash.as_bytes()[at])
}

/// Asks which parts are missing.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct BeginRequest {
    pub(super) vote: Vote,
    pub(super) manifest: Bytes,
}

/// The answer to [`BeginRequest`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum BeginReply {
    Missing(Vec<MissingRange>),
    /// The receiver has seen a higher vote, so the sender is no longer the leader.
    HigherVote(Vote),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ChunkRequest {
    pub(super) transfer: TransferId,
    pub(super) file: String,
    pub(super) offset: u64,
    pub(super) bytes: Bytes,
}

/// Tells the receiver that all chunks were sent, so that it installs the snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct FinishRequest {
    pub(super) transfer: TransferId,
    pub(super) vote: Vote,
    pub(super) meta: SnapshotMeta,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum SendError {
    #[error("the snapshot cannot be read: {0}")]
    Read(io::Error),
    /// The files have changed since the snapshot was taken.
    #[error("the snapshot is damaged: {0}")]
    Damaged(io::Error),
    #[error(transparent)]
    Call(#[from] CallError),
}

/// Sends the missing parts of a snapshot and makes the receiver install it. Returns the receiver's vote afterwards.
pub(super) async fn send<D: SnapshotSource>(
    transport: &Transport,
    target: Incarnation,
    vote: Vote,
    meta: SnapshotMeta,
    data: &D,
    install_deadline: Duration,
) -> Result<Vote, SendError> {
    let manifest = data.manifest().map_err(SendError::Read)?;
    let transfer = transfer_id(&manifest);
    let begin = encode(&BeginRequest { vote, manifest });
    let begun = transport.call(target, MessageKind::SnapshotBegin, begin, CHUNK_DEADLINE).await?;
    let missing = match decode(&begun)? {
        BeginReply::Missing(missing) => missing,
        BeginReply::HigherVote(vote) => return Ok(vote),
    };
    // All chunks use one connection, so that they arrive in the order in which they are sent.
    let mux = transport.connection(target, transport.config().handshake).await?;
    let mut sent: VecDeque<PendingCall> = VecDeque::new();
    let limits = transport.0.runtime.limits;
    for MissingRange { file, from, to } in missing {
        let mut offset = from;
        while offset < to {
            let bytes = data.read_chunk(&file, offset, limits.snapshot_chunk).await.map_err(SendError::Read)?;
            if bytes.is_empty() {
                return Err(SendError::Read(io::ErrorKind::UnexpectedEof.into()));
            }
            let next = offset + bytes.len() as u64;
            let chunk = encode(&ChunkRequest { transfer, file: file.clone(), offset, bytes });
            sent.push_back(mux.start_call(MessageKind::SnapshotChunk, chunk).await?);
            offset = next;
            if sent.len() >= limits.snapshot_chunks_in_flight
                && let Some(first) = sent.pop_front()
            {
                first.wait(CHUNK_DEADLINE).await?;
            }
        }
    }
    for pending in sent {
        pending.wait(CHUNK_DEADLINE).await?;
    }
    let finish = encode(&FinishRequest { transfer, vote, meta });
    match transport.call(target, MessageKind::SnapshotFinish, finish, install_deadline).await {
        Ok(answer) => Ok(decode(&answer)?),
        // The disk of either node may have damaged the snapshot. If it was this node's, sending the snapshot again
        // would always fail.
        Err(error @ CallError::Remote(_)) => {
            data.verify().await.map_err(|error| match error.kind() {
                io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => SendError::Damaged(error),
                // This error does not mean that the files are damaged.
                _ => SendError::Read(error),
            })?;
            Err(error.into())
        }
        Err(error) => Err(error.into()),
    }
}

/// Deadline of a chunk, including reading, sending and writing.
const CHUNK_DEADLINE: Duration = Duration::from_secs(10);
