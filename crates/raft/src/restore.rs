//! Restores a snapshot archive (protocol.md, section 6). The node that receives the archive checks all of it and
//! writes the state into a file that is named by its hash. The leader makes the other members fetch that file. When a
//! quorum has the file, one command makes its content the state of every node (`state_machine/restore.rs`). A node
//! without the file fetches it first.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, FuturesUnordered};
use serde::{Deserialize, Serialize};

use crate::Raft;
use crate::command::{ApplyResult, CommandBody, Outcome};
use crate::node::DiskAllowance;
use crate::node::ProposeError;
use crate::snapshot::is_hex_name;
use crate::transport::messages::encode;
use crate::transport::{CallError, MessageKind, Transport};
use crate::types::Incarnation;
use crate::undo;
use holdfast_base::limits::DISK_RESERVE;
use holdfast_base::runtime::TaskLock;
use holdfast_base::runtime::delay::hold_point;
use holdfast_base::runtime::disk::{Disk, File, FileOptions};
use holdfast_base::runtime::failpoint::mark;

/// A file of keys and values in the directory of restores. [`holdfast_base::archive::pairs`] writes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagedFile {
    /// BLAKE3 hash of the content; also the file's name.
    pub hash: [u8; 32],
    /// Length in bytes.
    pub len: u64,
}

/// Requests to a member.
#[derive(Debug, Serialize, Deserialize)]
enum RestoreRequest {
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
    is_final: bool,
    /// The argument of the [`OrderHandler`].
    pub argument: Bytes,
}

#[derive(Debug, Serialize, Deserialize)]
enum OrderReply {
    Done(Bytes),
    /// The outcome is unknown, for this reason.
    Unknown(String),
}

/// Carries out an order on the leader, by [`Raft::restore_prepared`].
pub type OrderHandler = Box<dyn Fn(RestoreOrder) -> BoxFuture<'static, Result<Bytes, ProposeError>> + Send + Sync>;

/// Fetches a file; a restore waits for it. The returned file stays readable even if its name is removed meanwhile.
pub type FileFetcher = Arc<dyn Fn(StagedFile) -> BoxFuture<'static, io::Result<File>> + Send + Sync>;

/// Number of bytes in one read or write.
const PIECE: usize = 1 << 20;

/// Deadline of one read from a member.
const PIECE_DEADLINE: Duration = Duration::from_secs(10);

/// Deadline of the whole transfer. It is long because a large file takes long; a lost node is noticed earlier.
const DEADLINE: Duration = Duration::from_secs(6 * 3600);

/// Pause between two attempts to get a file from any member.
const PAUSE: Duration = Duration::from_secs(1);

/// Number of failed attempts after which the file counts as lost.
const ROUNDS: u32 = 60;

impl StagedFile {
    /// Returns the path of the file in a data directory.
    pub fn path(&self, data_dir: &Path) -> PathBuf {
        data_dir.join(DIRECTORY).join(self.name())
    }

    fn name(&self) -> String {
        hex::encode(self.hash)
    }
}

/// The files that a log entry may refer to, which [`Raft::discard`] leaves. Uploads and copies of the same state share
/// one file, because its name is its hash. Cheap to clone.
#[derive(Clone)]
pub(crate) struct PinnedFiles {
    /// Number of pins by the name of the file.
    counts: Arc<TaskLock<BTreeMap<String, usize>>>,
    /// False if the files of earlier processes could not be listed.
    is_complete: bool,
}

impl PinnedFiles {
    /// Pins the finished files of earlier processes, and removes their unfinished ones.
    pub(crate) async fn open(disk: &Disk, data_dir: &Path) -> PinnedFiles {
        let directory = data_dir.join(DIRECTORY);
        let listed = disk.list(&directory).await;
        let is_complete = listed.as_ref().err().is_none_or(|error| error.kind() == io::ErrorKind::NotFound);
        let mut counts = BTreeMap::new();
        for entry in listed.unwrap_or_default() {
            if is_unfinished_name(&entry.name) {
                // The next start tries again.
                let _ = disk.remove(&directory.join(&entry.name)).await;
            } else {
                counts.insert(entry.name, 1);
            }
        }
        PinnedFiles { counts: Arc::new(TaskLock::new(counts)), is_complete }
    }

    async fn pin(&self, file: &StagedFile) {
        *self.counts.lock().await.entry(file.name()).or_default() += 1;
    }

    /// Takes back the pin of a command that will never be carried out.
    async fn unpin(&self, file: &StagedFile) {
        let mut counts = self.counts.lock().await;
        counts.entry(file.name()).and_modify(|count| *count -= 1);
        counts.retain(|_, count| *count > 0);
    }
}

/// A file that is being written.
pub struct IncomingFile {
    disk: Disk,
    data_dir: PathBuf,
    path: PathBuf,
    file: File,
    hasher: blake3::Hasher,
    offset: u64,
    buffer: BytesMut,
}

impl IncomingFile {
    /// Creates a file. `name` distinguishes it from other files that are being written.
    ///
    /// # Errors
    /// If the disk fails, or has too little space.
    pub async fn begin(disk: &Disk, data_dir: &Path, name: u64, len: u64) -> io::Result<IncomingFile> {
        let directory = data_dir.join(DIRECTORY);
        disk.create_dir_all(&directory).await?;
        disk.sync_dir(data_dir).await?;
        let free = disk.free_space(&directory).await.unwrap_or(u64::MAX);
        // Space for the file, for the state made from it, and for the previous checkpoint, which may still be sent to
        // a member.
        let needed = len.saturating_mul(2).saturating_add(DISK_RESERVE);
        if free < needed {
            let text = format!("restoring needs {needed} bytes in {}, {free} are free", directory.display());
            return Err(io::Error::new(io::ErrorKind::StorageFull, text));
        }
        let path = directory.join(format!("{name:016x}{UNFINISHED}"));
        let file = disk.open(&path, FileOptions { truncate: true, ..FileOptions::WRITE }).await?;
        let (disk, data_dir) = (disk.clone(), data_dir.to_path_buf());
        Ok(IncomingFile {
            disk,
            data_dir,
            path,
            file,
            hasher: blake3::Hasher::new(),
            offset: 0,
            buffer: BytesMut::new(),
        })
    }

    pub async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.buffer.extend_from_slice(bytes);
        while self.buffer.len() >= PIECE {
            let piece = self.buffer.split_to(PIECE).freeze();
            self.write_piece(piece).await?;
        }
        Ok(())
    }

    async fn write_piece(&mut self, piece: Bytes) -> io::Result<()> {
        self.hasher.update(&piece);
        let written = piece.len() as u64;
        self.file.write_at(self.offset, piece).await?;
        self.offset += written;
        Ok(())
    }

    /// Syncs the file and renames it to its hash.
    pub async fn finish(mut self) -> io::Result<StagedFile> {
        let rest = self.buffer.split().freeze();
        if !rest.is_empty() {
            self.write_piece(rest).await?;
        }
        self.file.sync().await?;
        let staged = StagedFile { hash: *self.hasher.finalize().as_bytes(), len: self.offset };
        self.disk.rename(&self.path, &staged.path(&self.data_dir)).await?;
        self.disk.sync_dir(&self.data_dir.join(DIRECTORY)).await?;
        Ok(staged)
    }

    pub async fn discard(self) {
        // The next start removes the file if this fails.
        let _ = self.disk.remove(&self.path).await;
    }
}

fn is_unfinished_name(name: &str) -> bool {
    name.strip_suffix(UNFINISHED).is_some_and(|stem| is_hex_name(stem, size_of::<u64>()))
}

/// Removes all staged files, which is allowed once no log entry can refer to them.
pub(crate) async fn remove_staged_files(disk: &Disk, data_dir: &Path) {
    let directory = data_dir.join(DIRECTORY);
    for entry in disk.list(&directory).await.unwrap_or_default() {
        if is_hex_name(&entry.name, blake3::OUT_LEN) || is_unfinished_name(&entry.name) {
            // The next start tries again.
            let _ = disk.remove(&directory.join(&entry.name)).await;
        }
    }
}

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

async fn has_file(disk: &Disk, data_dir: &Path, file: &StagedFile) -> bool {
    disk.open(&file.path(data_dir), FileOptions::READ).await.is_ok()
}

async fn download_staged_file(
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

impl Raft {
    /// Answers requests of other members about restores.
    pub(crate) fn serve_restores(&self) {
        let raft = self.clone();
        self.transport().register(
            MessageKind::Restore,
            Arc::new(move |peer, body| {
                let raft = raft.clone();
                Box::pin(async move {
                    let ask = postcard::from_bytes(&body).map_err(|error| format!("a malformed request: {error}"))?;
                    raft.handle_restore_request(peer.incarnation, ask).await
                })
            }),
        );
    }

    async fn handle_restore_request(&self, peer: Incarnation, ask: RestoreRequest) -> Result<Bytes, String> {
        let (disk, data_dir) = (self.disk(), self.data_dir());
        match ask {
            RestoreRequest::Read { file, offset } => {
                let read = async {
                    let opened = disk.open(&file.path(data_dir), FileOptions::READ).await?;
                    let left = usize::try_from(file.len.saturating_sub(offset)).unwrap_or(usize::MAX);
                    opened.read_at(offset, left.min(PIECE)).await
                };
                read.await.map_err(|error| error.to_string())
            }
            RestoreRequest::Fetch(file) => self.fetch_from_peer(peer, file).await.map(|()| Bytes::new()),
            RestoreRequest::Retired => Err("this kind of restore is not supported".into()),
            RestoreRequest::Order(order) => {
                self.fetch_from_peer(peer, order.file).await?;
                let result = self.handle_order(order.clone()).await;
                self.release_file(order.file, &result).await;
                match result {
                    Ok(report) => Ok(encode(&OrderReply::Done(report))),
                    Err(ProposeError::Unknown(reason)) => Ok(encode(&OrderReply::Unknown(reason))),
                    Err(error) => Err(error.to_string()),
                }
            }
            RestoreRequest::ReadUndoFile { name, offset } => {
                undo::read_piece(self, &name, offset, PIECE).await.map_err(|error| error.to_string())
            }
        }
    }

    async fn handle_order(&self, order: RestoreOrder) -> Result<Bytes, ProposeError> {
        let handler = self.inner().order_handler.get();
        handler.ok_or_else(|| ProposeError::Refused("the leader is starting".into()))?(order).await
    }

    /// Takes back the pin of a file and removes it, unless a log entry may refer to it.
    async fn release_file<T>(&self, file: StagedFile, result: &Result<T, ProposeError>) {
        if matches!(result, Err(ProposeError::Refused(_) | ProposeError::NotLeader)) {
            self.inner().pinned_files.unpin(&file).await;
            self.discard(&file).await;
        }
    }

    async fn call_leader(&self, request: &RestoreRequest) -> Result<Bytes, ProposeError> {
        let own = self.identity().incarnation();
        let leader = self.leader().filter(|leader| *leader != own).ok_or(ProposeError::NotLeader)?;
        self.transport().call(leader, MessageKind::Restore, encode(request), DEADLINE).await.map_err(
            |error| match error {
                CallError::Unknown(reason) => ProposeError::Unknown(reason),
                error => ProposeError::Refused(error.to_string()),
            },
        )
    }

    async fn fetch_from_peer(&self, peer: Incarnation, file: StagedFile) -> Result<(), String> {
        self.inner().pinned_files.pin(&file).await;
        let _one_at_a_time = self.inner().locks.fetching.lock().await;
        let fetched = download_staged_file(self.transport(), self.disk(), self.data_dir(), peer, file, 0).await;
        fetched.map_err(|error| error.to_string())
    }

    /// On the leader: replaces the state of the cluster by a local file, without an undo file. `foreign` means that the
    /// file's state is encrypted with other keys than the cluster's: these keys come with the file, and all nodes are sealed.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn restore(&self, file: StagedFile, foreign: bool) -> Result<(), ProposeError> {
        self.inner().pinned_files.pin(&file).await;
        let restored = self.restore_prepared(file, foreign, async { Ok(()) }).await;
        self.release_file(file, &restored).await;
        restored
    }

    /// Returns when this node and a quorum have the file.
    async fn distribute(&self, file: StagedFile) -> Result<(), ProposeError> {
        self.stage_on_quorum(file).await?;
        // A committed restore must be applied: without the file this node could never start again.
        match has_file(self.disk(), self.data_dir(), &file).await {
            true => Ok(()),
            false => Err(ProposeError::Refused("the snapshot is no longer on this node's disk: send it again".into())),
        }
    }

    /// Makes a local file the shared records of this secondary, whose leader this node is. `command` makes the
    /// [`CommandBody::Adopt`] when a quorum has the file. Returns whether its checks held.
    ///
    /// # Errors
    /// See [`ProposeError`], and the errors of `command`.
    pub async fn install_copy<E: From<ProposeError>>(
        &self,
        file: StagedFile,
        command: impl Future<Output = Result<CommandBody, E>>,
    ) -> Result<bool, E> {
        self.can_write()?;
        let _one_at_a_time = self.inner().locks.restoring.lock().await;
        self.stage_on_quorum(file).await?;
        let command = command.await?;
        self.inner().pinned_files.pin(&file).await;
        if !has_file(self.disk(), self.data_dir(), &file).await {
            return Err(ProposeError::Refused("the copy is no longer on this node's disk".into()).into());
        }
        let applied = self.propose_with_allowance(command, DiskAllowance::Ordinary, DEADLINE).await?;
        let is_installed = matches!(applied.outcome, Outcome::Done { .. });
        if !is_installed {
            self.inner().pinned_files.unpin(&file).await;
        }
        Ok(is_installed)
    }

    /// Makes the other members fetch a file, and returns when a majority of all voters has it. The remaining members
    /// continue to fetch it.
    async fn stage_on_quorum(&self, file: StagedFile) -> Result<(), ProposeError> {
        let own = self.identity().incarnation();
        let members = self.members();
        let voters = members.iter().filter(|member| member.voter).count();
        let others = members.iter().filter(|member| member.incarnation != own);
        let mut fetching: FuturesUnordered<_> = others
            .map(|member| {
                let (transport, id, voter) = (self.transport().clone(), member.incarnation, member.voter);
                let label = member.label.clone();
                // Members continue to fetch the file after this function has returned.
                tokio::spawn(async move {
                    let fetched =
                        transport.call(id, MessageKind::Restore, encode(&RestoreRequest::Fetch(file)), DEADLINE).await;
                    (label, voter, fetched.map(drop))
                })
            })
            .collect();
        let mut having = 1;
        let mut last = String::new();
        while having * 2 <= voters {
            let Some(fetched) = fetching.next().await else {
                let text = format!("too few nodes could receive the snapshot: {last}");
                return Err(ProposeError::Refused(text));
            };
            match fetched {
                Ok((_, true, Ok(()))) => having += 1,
                Ok((label, _, Err(error))) => last = format!("{label}: {error}"),
                _ => {}
            }
        }
        Ok(())
    }

    /// Sets the function that carries out orders on the leader. Only the first call has an effect.
    pub fn set_restore_order_handler(&self, handler: OrderHandler) {
        let _ = self.inner().order_handler.set(handler);
    }

    /// Lets the leader carry out an order whose file this node has. Returns the result of the handler.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn send_restore_order(&self, file: StagedFile, argument: Bytes) -> Result<Bytes, ProposeError> {
        let order = RestoreOrder { file, is_final: true, argument };
        self.inner().pinned_files.pin(&file).await;
        let result =
            match self.leader_term() {
                Some(_) => self.handle_order(order).await,
                None => self.call_leader(&RestoreRequest::Order(order)).await.and_then(|reply| {
                    match postcard::from_bytes(&reply) {
                        Ok(OrderReply::Done(report)) => Ok(report),
                        Ok(OrderReply::Unknown(reason)) => Err(ProposeError::Unknown(reason)),
                        Err(error) => Err(ProposeError::Unknown(format!("a malformed answer of the leader: {error}"))),
                    }
                }),
            };
        self.release_file(file, &result).await;
        result
    }

    /// On the leader: replaces the state by a pinned file. The members fetch it first. Then writes wait from before `prepare`
    /// until the restore is applied.
    ///
    /// # Errors
    /// See [`ProposeError`], and the errors of `prepare`.
    pub async fn restore_prepared<T, E: From<ProposeError>>(
        &self,
        file: StagedFile,
        foreign: bool,
        prepare: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        self.can_write()?;
        // Prevents the removal of files meanwhile.
        let _one_at_a_time = self.inner().locks.restoring.lock().await;
        self.distribute(file).await?;
        let epoch = self.state().epoch();
        hold_point("restore").await;
        let (_paused, prepared) = undo::pause_writes_for(self, prepare).await?;
        let result = prepared?;
        match self
            .propose_with_allowance(CommandBody::Restore { epoch, file, foreign }, DiskAllowance::Ordinary, DEADLINE)
            .await?
            .outcome
        {
            Outcome::Done { .. } => Ok(result),
            Outcome::Conflict { .. } => {
                mark("restored-twice");
                Err(ProposeError::Refused("another restore finished first".into()).into())
            }
            Outcome::Refused { reason } => Err(ProposeError::Refused(reason).into()),
        }
    }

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
        return undo::read_piece(raft, name, offset, PIECE).await;
    }
    let request = encode(&RestoreRequest::ReadUndoFile { name: name.to_string(), offset });
    raft.transport().call(member, MessageKind::Restore, request, PIECE_DEADLINE).await.map_err(io::Error::other)
}

/// Returns the result of an applied restore.
pub(crate) fn applied_restore_result(index: u64) -> ApplyResult {
    ApplyResult { index, outcome: Outcome::Done { more: false } }
}

const DIRECTORY: &str = "restore";

/// Suffix of files that are being written.
const UNFINISHED: &str = ".new";

impl Raft {
    /// Takes a checkpoint that includes every write acknowledged before this call.
    ///
    /// # Errors
    /// If there is no leader, or no space.
    pub async fn checkpoint_now(&self) -> Result<crate::snapshot::Checkpoint, String> {
        let index = self.read_index().await.map_err(|error| error.to_string())?;
        let failures = self.state().checkpoints_without_space();
        let taken = async {
            loop {
                let newest = self.inner().openraft.get_snapshot().await.map_err(|error| error.to_string())?;
                if let Some(newest) =
                    newest.filter(|newest| newest.meta.last_log_id.is_some_and(|id| id.index >= index))
                {
                    return Ok(newest.snapshot);
                }
                if self.state().checkpoints_without_space() > failures {
                    let node = self.identity().label();
                    return Err(format!("no space for a snapshot on the disk of {node}: free or add space there"));
                }
                self.inner().openraft.trigger().snapshot().await.map_err(|error| error.to_string())?;
                // This loop waits with a pause instead of a notification, because each query of Raft's state causes
                // notifications itself.
                tokio::time::sleep(CHECKPOINT_POLL).await;
            }
        };
        let taken = tokio::time::timeout(CHECKPOINT_DEADLINE, taken).await;
        taken.unwrap_or_else(|_| Err("could not take a checkpoint in time: check the free disk space".into()))
    }

    /// Removes a file that the caller will not restore. If another restore or copy may need the file, it stays until the
    /// log is purged.
    pub async fn discard(&self, file: &StagedFile) {
        let pinned = &self.inner().pinned_files;
        // A restore that pins the file meanwhile waits for this lock, and then finds that the file is missing.
        let counts = pinned.counts.lock().await;
        if pinned.is_complete && !counts.contains_key(&file.name()) {
            // If this fails, the next start pins the file, and it is removed when the log of that start is purged.
            let _ = self.disk().remove(&file.path(self.data_dir())).await;
        }
    }
}

/// Deadline of a checkpoint, which hashes all new files.
const CHECKPOINT_DEADLINE: Duration = Duration::from_secs(50);

/// Interval at which the new checkpoint is looked for.
const CHECKPOINT_POLL: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{cluster, setup};
    use holdfast_base::runtime::Runtime;
    use holdfast_base::runtime::mem_disk::MemDisk;

    #[tokio::test]
    async fn a_restore_without_its_file_is_not_committed() {
        let runtime = Runtime { disk: MemDisk::new().disk(), ..Runtime::real() };
        let raft = Raft::start(&runtime, setup()).await.expect("it starts");
        raft.initialize("a:8201").await.expect("a cluster of one");
        while raft.propose(CommandBody::ClusterVersion { epoch: 0, version: crate::version::KNOWN }).await.is_err() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let refused =
            raft.restore(StagedFile { hash: [7; 32], len: 9 }, false).await.expect_err("the file does not exist");
        assert!(refused.to_string().contains("send it again"), "{refused}");
        assert_eq!(raft.state().epoch(), 0);
        raft.stop().await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_file_that_counts_for_a_quorum_is_not_discarded() {
        let [a, b] = cluster().await;
        let mut incoming = IncomingFile::begin(a.raft.disk(), a.raft.data_dir(), 1, 0).await.unwrap();
        incoming.write(b"a state").await.unwrap();
        let file = incoming.finish().await.unwrap();
        b.raft.fetch_from_peer(a.raft.identity().incarnation(), file).await.unwrap();
        for (raft, stays) in [(&a.raft, false), (&b.raft, true)] {
            raft.discard(&file).await;
            assert_eq!(has_file(raft.disk(), raft.data_dir(), &file).await, stays);
        }
        let after_restart = PinnedFiles::open(b.raft.disk(), b.raft.data_dir()).await;
        assert!(after_restart.counts.lock().await.contains_key(&file.name()));
    }

    #[tokio::test(start_paused = true)]
    async fn the_leader_reports_a_damaged_file_of_a_follower() {
        let [a, b] = cluster().await;
        let mut incoming = IncomingFile::begin(b.raft.disk(), b.raft.data_dir(), 1, 0).await.unwrap();
        incoming.write(b"a state").await.unwrap();
        let file = incoming.finish().await.unwrap();
        b.memory.flip_bits(&file.path(b.raft.data_dir()), 0, 1).unwrap();
        let refused = b.raft.send_restore_order(file, Bytes::new()).await.unwrap_err();
        assert!(matches!(&refused, ProposeError::Refused(reason) if reason.contains("is damaged")), "{refused:?}");
        assert_eq!(a.raft.state().epoch(), 0);
    }
}
