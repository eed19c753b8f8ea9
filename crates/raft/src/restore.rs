//! Restores a snapshot archive (protocol.md, section 6). The node that receives the archive checks all of it and
//! writes the state into a file that is named by its hash. The leader makes the other members fetch that file. When a
//! quorum has the file, one command makes its content the state of every node (`state_machine/restore.rs`). A node
//! without the file fetches it first.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use crate::Raft;
use crate::command::{CommandBody, Outcome};
use crate::error::ProposeError;
use crate::node::DiskAllowance;
use crate::staged::{PIECE, StagedFile, has_file};
use crate::transport::messages::encode;
use crate::transport::restore::{OrderReply, RestoreRequest, download_staged_file};
use crate::transport::{CallError, MessageKind};
use crate::types::Incarnation;
use crate::undo;
use holdfast_base::runtime::delay::hold_point;
use holdfast_base::runtime::disk::FileOptions;
use holdfast_base::runtime::failpoint::mark;

pub use crate::transport::restore::{OrderHandler, RestoreOrder};

/// Deadline of the whole transfer. It is long because a large file takes long; a lost node is noticed earlier.
const DEADLINE: Duration = Duration::from_secs(6 * 3600);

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

    /// Removes a file that the caller will not restore. If another restore or copy may need the file, it stays until the
    /// log is purged.
    pub async fn discard(&self, file: &StagedFile) {
        self.inner().pinned_files.discard(self.disk(), self.data_dir(), file).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::staged::{IncomingFile, PinnedFiles};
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
