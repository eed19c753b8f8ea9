//! The messages about restores, and the download of a staged file from another member.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use holdfast_base::runtime::disk::{Disk, FileOptions};

use crate::error::ProposeError;
use crate::staged::{FileFetcher, IncomingFile, PinnedFiles, StagedFile, has_file};
use crate::transport::messages::encode;
use crate::transport::{MessageKind, Transport};
use crate::types::Incarnation;

/// Deadline of one read from a member.
pub(crate) const PIECE_DEADLINE: Duration = Duration::from_secs(10);

/// Pause between two attempts to get a file from any member.
const PAUSE: Duration = Duration::from_secs(1);

/// Number of failed attempts after which the file counts as lost.
const ROUNDS: u32 = 60;

/// Requests to a member.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum RestoreRequest {
    /// Return the bytes of a file from `offset` on.
    Read { file: StagedFile, offset: u64 },
    /// Fetch this file from the asking node, and answer when it is durable.
    Fetch(StagedFile),
    /// No supported release sends this. It keeps the numbers of the later requests.
    Retired,
    /// Fetch this file from the asking node, and pass it to the [`OrderHandler`]. The answer is an [`OrderReply`].
    Order(RestoreOrder),
    /// Return the bytes of an undo file from `offset` on; none at its end.
    ReadUndoFile { name: String, offset: u64 },
}

/// A restore that the leader prepares itself.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RestoreOrder {
    pub file: StagedFile,
    /// Always true: the file becomes the state. Release 0.5.0 expects this field.
    pub(crate) is_final: bool,
    /// The argument of the [`OrderHandler`].
    pub argument: Bytes,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum OrderReply {
    Done(Bytes),
    /// The outcome is unknown, for this reason.
    Unknown(String),
}

/// Carries out an order on the leader, by `Raft::restore_prepared`.
pub type OrderHandler = Box<dyn Fn(RestoreOrder) -> BoxFuture<'static, Result<Bytes, ProposeError>> + Send + Sync>;

/// Returns the function that the state machine calls to get a file: it asks all members until one sends the file.
pub(crate) fn build_fetcher(transport: &Transport, disk: &Disk, data_dir: &Path, pinned: PinnedFiles) -> FileFetcher {
    let (transport, disk, data_dir) = (transport.clone(), disk.clone(), data_dir.to_path_buf());
    Arc::new(move |file| {
        let (transport, disk, data_dir) = (transport.clone(), disk.clone(), data_dir.clone());
        let pinned = pinned.clone();
        Box::pin(async move {
            pinned.pin(&file).await;
            let mut rounds = 0;
            while rounds < ROUNDS {
                if let Ok(opened) = disk.open(&file.path(&data_dir), FileOptions::READ).await {
                    return Ok(opened);
                }
                let peers = transport.peers();
                for peer in peers.iter().filter(|peer| peer.connected) {
                    let fetched = download_staged_file(&transport, &disk, &data_dir, peer.incarnation, file, 1).await;
                    let opened = match fetched {
                        Ok(()) => disk.open(&file.path(&data_dir), FileOptions::READ).await,
                        Err(error) => Err(error),
                    };
                    match opened {
                        Ok(opened) => return Ok(opened),
                        Err(error) => {
                            tracing::debug!(%error, "could not get the snapshot to restore from a member, trying the next member")
                        }
                    }
                }
                // Attempts do not count while all other members are unreachable: the file may still exist.
                rounds += u32::from(peers.is_empty() || peers.iter().any(|peer| peer.connected));
                tokio::time::sleep(PAUSE).await;
                if transport.is_stopped() {
                    return Err(io::Error::other("this node is stopping, and has not received the file to restore"));
                }
            }
            let text = "the cluster was restored while this node was away, and no member has the restored file any more: \
                        move this node's data directory aside and start it again";
            Err(io::Error::new(io::ErrorKind::NotFound, text))
        })
    })
}

pub(crate) async fn download_staged_file(
    transport: &Transport,
    disk: &Disk,
    data_dir: &Path,
    from: Incarnation,
    file: StagedFile,
    by: u64,
) -> io::Result<()> {
    if has_file(disk, data_dir, &file).await {
        return Ok(());
    }
    let mut incoming: Option<IncomingFile> = None;
    let mut offset = 0;
    loop {
        let ask = encode(&RestoreRequest::Read { file, offset });
        let piece = transport.call(from, MessageKind::Restore, ask, PIECE_DEADLINE).await.map_err(io::Error::other)?;
        let writing = match &mut incoming {
            Some(writing) => writing,
            // Only now is it certain that the other member has the file.
            None => {
                // Two tasks may fetch the file at the same time: one that applies the restore, and one that works for
                // another member.
                let name = u64::from_le_bytes(std::array::from_fn(|at| file.hash[at])) ^ by;
                incoming.insert(IncomingFile::begin(disk, data_dir, name, file.len).await?)
            }
        };
        writing.write(&piece).await?;
        offset += piece.len() as u64;
        if offset >= file.len || piece.is_empty() {
            break;
        }
    }
    let Some(incoming) = incoming else { return Err(io::ErrorKind::UnexpectedEof.into()) };
    match incoming.finish().await? {
        found if found == file => Ok(()),
        found => {
            let _ = disk.remove(&found.path(data_dir)).await;
            Err(io::Error::new(io::ErrorKind::InvalidData, "the received file to restore is damaged"))
        }
    }
}
