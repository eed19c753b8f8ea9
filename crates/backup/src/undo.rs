//! The snapshots that a node saves in its data directory before the cluster's state is replaced: by a restore, or by the
//! copy of a failback. The files of restores expire, unless they are *kept* for a key that only they have. Kept files and
//! those of failbacks stay until an operator deletes them. The files that Raft saves before a leader's snapshot expire too.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use serde::{Deserialize, Serialize};

use crate::file::{space_for_snapshot, write_snapshot};
use crate::save::open_checkpoint;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::disk::{DirEntry, FileOptions};
use holdfast_base::runtime::failpoint::plant;
use holdfast_core::Core;
use holdfast_node::history::UNDO_TIME as LIFETIME;
use holdfast_raft::MemberStatus;
use holdfast_raft::join::{decode, encode};
use holdfast_raft::state_machine::REPLACED_PREFIX;
use holdfast_raft::transport::MessageKind;
use holdfast_raft::undo::UndoReport;

/// Time between two searches for expired files.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(3600);

/// Time that a node waits for the list of another member.
const MEMBER_WAIT: Duration = Duration::from_secs(2);

const LIST_ATTEMPTS: u32 = 5;

/// The name of an undo file until it is complete.
const UNFINISHED: &str = "undo.unfinished";

const SUFFIX: &str = ".snap";

/// The end of the name of a file that never expires.
const KEPT_SUFFIX: &str = "-kept.snap";

/// Gives the file of [`write_unfinished`] its name, and logs the result.
pub(crate) async fn publish(core: &Core, saved: Result<()>, name: &str) -> UndoReport {
    let (directory, disk) = (core.raft.data_dir(), core.raft.disk());
    let path = directory.join(name);
    let rename = async {
        saved?;
        if disk.open(&path, FileOptions::READ).await.is_ok() {
            return Err(Error::Unavailable(format!("{} exists already", path.display())));
        }
        rename_durably(core, &directory.join(UNFINISHED), &path).await
    };
    let file = rename.await.map(|()| path.display().to_string());
    match &file {
        Ok(path) => {
            tracing::warn!("saved the data that the restore replaces in {path}; the file stays {}", lifetime_text(name))
        }
        Err(error) => {
            discard_unfinished(core).await;
            tracing::error!(%error, "could not save the data that the restore replaces");
        }
    }
    UndoReport { node: core.raft.identity().label(), file: file.map_err(|error| error.to_string()) }
}

fn lifetime_text(name: &str) -> &'static str {
    if is_kept(name) { "until an operator deletes it" } else { "for seven days" }
}

async fn discard_unfinished(core: &Core) {
    // The next restore overwrites the file if this fails.
    let _ = core.raft.disk().remove(&core.raft.data_dir().join(UNFINISHED)).await;
}

/// Saves the state of a former primary, before a copy from the new primary undoes its last writes.
///
/// # Errors
/// If this node is sealed, or its disk has too little space.
pub(crate) async fn save_before_failback(core: &Core, path: &Path) -> Result<()> {
    let unfinished = path.with_extension("unfinished");
    write_whole(core, &unfinished, 0).await?;
    rename_durably(core, &unfinished, path).await
}

/// Saves the present state under a temporary name. The caller has paused the writes.
pub(crate) async fn write_unfinished(core: &Core, restore_bytes: u64) -> Result<()> {
    let unfinished = core.raft.data_dir().join(UNFINISHED);
    plant!("restore-without-undo-file", return Ok(core.raft.disk().replace(&unfinished, "".into()).await?));
    write_whole(core, &unfinished, NodeFiles::read(core).await?.space_to_keep(restore_bytes)).await
}

/// The undo files of one node.
#[derive(Serialize, Deserialize)]
pub(crate) struct NodeFiles {
    /// Names, and sizes in bytes.
    pub(crate) files: Vec<(String, u64)>,
    free_bytes: u64,
}

impl NodeFiles {
    async fn read(core: &Core) -> Result<NodeFiles> {
        let files = list_undo_files(core).await?.into_iter().map(|(_, file)| (file.name, file.len)).collect();
        Ok(NodeFiles { files, free_bytes: core.raft.disk().free_space(core.raft.data_dir()).await.unwrap_or(u64::MAX) })
    }

    /// So undo files take at most about half of the space, however often the cluster is restored.
    fn space_to_keep(&self, restore_bytes: u64) -> u64 {
        self.files.iter().fold(restore_bytes, |sum, (_, size)| sum.saturating_add(*size))
    }
}

pub(crate) fn serve_cluster_port(core: &Core) {
    let weak = core.downgrade();
    core.raft.transport().register(
        MessageKind::UndoFiles,
        Arc::new(move |_, _| {
            let core = weak.upgrade();
            Box::pin(async move {
                let files = NodeFiles::read(&core.ok_or("the node is stopping")?).await;
                files.map(|files| encode(&files)).map_err(|error| error.to_string())
            })
        }),
    );
}

/// Returns the `node_id` and the files of each chosen member; `None` for one that does not answer.
pub(crate) async fn ask_members(core: &Core, is_chosen: fn(&MemberStatus) -> bool) -> Vec<(String, Option<NodeFiles>)> {
    let ask = |member: MemberStatus| async move {
        let files = match member.incarnation == core.raft.identity().incarnation() {
            true => NodeFiles::read(core).await.ok(),
            false => {
                let call =
                    core.raft.transport().call(member.incarnation, MessageKind::UndoFiles, Bytes::new(), MEMBER_WAIT);
                call.await.ok().and_then(|answer| decode(&answer).ok())
            }
        };
        (member.label, files)
    };
    join_all(core.raft.members().into_iter().filter(is_chosen).map(ask)).await
}

/// Returns why the leader could not save the present state before a restore of this size, if that is known.
pub(crate) async fn find_obstacle(core: &Core, restore_bytes: u64) -> Option<String> {
    let (node, files) = ask_members(core, |member| member.leader).await.pop()?;
    let (files, state) = (files?, open_checkpoint(core).await.ok()?.state_size().await.ok()?);
    // The leader also stores the file to restore.
    let needed = space_for_snapshot(state.bytes, files.space_to_keep(restore_bytes)).saturating_add(restore_bytes);
    let missing = needed.checked_sub(files.free_bytes).filter(|missing| *missing > 0)?;
    Some(format!("{node} lacks {} MiB of free space for the undo file", missing.div_ceil(1 << 20)))
}

async fn write_whole(core: &Core, unfinished: &Path, keep_free: u64) -> Result<()> {
    let written = write_snapshot(core, &core.node.require_unsealed().await?, unfinished, keep_free, None).await;
    if written.is_err() {
        // The next attempt overwrites the file if this fails.
        let _ = core.raft.disk().remove(unfinished).await;
    }
    written.map(drop)
}

async fn rename_durably(core: &Core, from: &Path, to: &Path) -> Result<()> {
    core.raft.disk().rename(from, to).await?;
    Ok(core.raft.disk().sync_dir(core.raft.data_dir()).await?)
}

/// Deletes this node's expired undo files, also while it is sealed or a standby. It never returns.
// An `async fn` would be compiled again by the crate that calls it.
#[inline(never)]
pub fn expire_undo_files(core: Core) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        // A crash may have left a part of the secrets. No restore runs before the node is unsealed.
        discard_unfinished(&core).await;
        loop {
            let earlier = core.runtime.clock.now();
            tokio::time::sleep(EXPIRY_INTERVAL).await;
            // A clock that is ahead only for a moment deletes nothing.
            if let Err(error) = delete_expired_files(&core, earlier.min(core.runtime.clock.now())).await {
                tracing::warn!(%error, "could not delete the expired undo files of restores, will retry in an hour");
            }
        }
    })
}

async fn delete_expired_files(core: &Core, now: UnixTime) -> Result<()> {
    let is_expired = |(time, file): &(UnixTime, DirEntry)| !is_kept(&file.name) && now.since(*time) >= LIFETIME;
    let files = [list_undo_files(core).await?, list_files(core, REPLACED_PREFIX).await?];
    for (_, file) in files.into_iter().flatten().filter(is_expired) {
        let path = core.raft.data_dir().join(file.name);
        core.raft.disk().remove(&path).await?;
        tracing::info!("deleted {}, an expired copy of replaced data", path.display());
    }
    Ok(())
}

/// Returns the undo files with their times, including the kept ones. A file that an operator has renamed is not among them.
async fn list_undo_files(core: &Core) -> Result<Vec<(UnixTime, DirEntry)>> {
    list_files(core, "undo-").await
}

async fn list_files(core: &Core, prefix: &str) -> Result<Vec<(UnixTime, DirEntry)>> {
    let mut attempts = 1..LIST_ATTEMPTS;
    let entries = loop {
        match core.raft.disk().list(core.raft.data_dir()).await {
            // Raft has renamed one of its files meanwhile.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound && attempts.next().is_some() => {}
            listed => break listed?.into_iter().filter(|entry| !entry.is_dir),
        }
    };
    Ok(entries.filter_map(|entry| Some((parse_time(entry.name.strip_prefix(prefix)?)?, entry))).collect())
}

pub(crate) fn file_name(time: UnixTime) -> String {
    format!("undo-{}{SUFFIX}", time.file_stamp())
}

/// Returns the name that a file has if it is kept.
pub(crate) fn kept_name(name: &str) -> String {
    match name.strip_suffix(SUFFIX) {
        Some(stem) if !is_kept(name) => format!("{stem}{KEPT_SUFFIX}"),
        _ => name.into(),
    }
}

pub(crate) fn is_kept(name: &str) -> bool {
    name.ends_with(KEPT_SUFFIX)
}

/// Reads a file's name after its prefix.
fn parse_time(name: &str) -> Option<UnixTime> {
    let stamp = name.strip_suffix(KEPT_SUFFIX).or(name.strip_suffix(SUFFIX))?;
    let (date, clock) = stamp.split_once('-')?;
    let (seconds, millis) = clock.split_at_checked(6)?;
    UnixTime::parse_rfc3339(&format!("{date}T{seconds}.{millis}Z")).filter(|time| time.file_stamp() == stamp)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::initialized_core;

    #[tokio::test]
    async fn only_undo_files_expire_after_seven_days() {
        let (core, _) = initialized_core().await;
        let (disk, directory) = (core.raft.disk(), core.raft.data_dir());
        let saved = UnixTime::parse_rfc3339("2026-03-01T10:15:00.25Z").unwrap();
        let kept = "undo-20260301-101500250-kept.snap";
        let others =
            ["undo-1772360100000000000.snap", "undo-20260301-101500250.snap.kept", "undo-20260301-101500.snap"];
        for name in others.into_iter().chain(["undo-20260301-101500250.snap", "replaced-20260301-101500250.snap", kept])
        {
            disk.replace(&directory.join(name), "data".into()).await.unwrap();
        }
        for (now, count) in [(UnixTime(saved.plus(LIFETIME).0 - 1), 6), (saved.plus(LIFETIME), 4)] {
            delete_expired_files(&core, now).await.unwrap();
            let files = disk.list(directory).await.unwrap();
            assert_eq!(files.iter().filter(|file| file.name.contains(".snap")).count(), count);
        }
        let listed = list_undo_files(&core).await.unwrap();
        assert_eq!(listed.iter().map(|(_, file)| file.name.as_str()).collect::<Vec<_>>(), [kept]);
        core.raft.stop().await;
    }
}
