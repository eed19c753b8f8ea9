//! Stores the rest of the log before it may be lost: a restore discards it, and the disks of a stopped cluster may be
//! discarded. A broken bucket must prevent neither, so a failure is only logged.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep, timeout};

use super::find_schedule;
use super::point::RestorePoint;
use super::writer::ArchiveWriter;
use crate::Backups;
use holdfast_backend::logical::{Error, Result};
use holdfast_core::Core;

/// Maximum time that a request waits until the rest of the log is stored.
pub(super) const FLUSH_DEADLINE: Duration = Duration::from_secs(10);

/// Maximum time that a stopping node waits until the rest of the log is stored.
const STOP_DEADLINE: Duration = Duration::from_secs(4);

/// Time after which a stopping node assumes that the quorum has stopped too.
const QUORUM_WAIT: Duration = Duration::from_secs(1);

/// Maximum time for that wait, and for the upload of the writes that have no restore point.
const CLOSE_DEADLINE: Duration = Duration::from_secs(3);

/// A flush waits this long for a restore point, and then stores the earlier ones.
const POINT_WAIT: Duration = Duration::from_secs(2);

/// Time between two checks for that point.
const POINT_POLL: Duration = Duration::from_millis(50);

/// Maximum time that a stopping standby waits for the cluster's last write and its restore point.
const LINGER_MAX: Duration = Duration::from_secs(3);

/// Time without a write after which a stopping standby assumes that it has seen the last one.
const QUIET_TIME: Duration = Duration::from_millis(500);

/// The writer of a stopping node, which can continue its timeline after the node has handed the leadership over.
pub struct FormerWriter(Option<Arc<ArchiveWriter>>);

/// Stores the rest of the log, so that the restore can be undone.
pub(crate) async fn flush_before_restore(core: &Core) {
    let flush: BoxFuture<'_, Result<()>> = Box::pin(flush_on_any_node(core));
    if let Err(error) = timeout(FLUSH_DEADLINE, flush).await.unwrap_or_else(|_| Err(flush_timeout())) {
        tracing::warn!(%error, "could not archive the last writes before a restore, which will discard them");
    }
}

/// Stores the rest of the log if this node archives it. The next leader may be stopping too, or may lack the log.
// An `async fn` would be compiled again by the crate that calls it.
#[inline(never)]
pub fn flush_before_handover(core: &Core) -> BoxFuture<'_, FormerWriter> {
    Box::pin(async move {
        let writer = active_writer(core);
        if let Some(writer) = &writer {
            log_stop_failure(commit_and_store(core, writer).await);
        }
        FormerWriter(writer)
    })
}

/// Stores the writes that were accepted since the handover. Call it when the node accepts no more requests.
#[inline(never)]
pub fn flush_before_exit(core: &Core, former: FormerWriter) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        if active_writer(core).is_none() {
            // If all nodes stop at once, the active node needs this one for the quorum of its last restore point.
            let _ = timeout(LINGER_MAX, wait_for_last_point(core)).await;
        }
        let writer = match (active_writer(core), former.0) {
            (Some(writer), _) => {
                log_stop_failure(commit_and_store(core, &writer).await);
                writer
            }
            (None, Some(writer)) => {
                log_stop_failure(store_within(core, &writer, STOP_DEADLINE).await);
                writer
            }
            (None, None) => return,
        };
        let closed = timeout(CLOSE_DEADLINE, close_without_quorum(core, &writer)).await;
        log_stop_failure(closed.unwrap_or_else(|_| Err(too_late("the last upload"))));
    })
}

pub(super) fn flush_timeout() -> Error {
    Error::Unavailable(format!("the newest writes were not archived within {FLUSH_DEADLINE:?}"))
}

async fn flush_on_any_node(core: &Core) -> Result<()> {
    let Some((name, schedule)) = find_schedule(core).await? else { return Ok(()) };
    if !core.replication.is_serving() {
        return Ok(());
    }
    if let Some(writer) = Backups::of(core).log_archive.writer(&name) {
        // The earlier points are worth storing, even if a full disk refuses this one.
        let point = writer.commit_point(core).await;
        return writer.store_segments(core).await.and(point).map(drop);
    }
    // A standby cannot commit a point, but it has the same log.
    core.state.linearize().await?;
    let (index, end) = (Backups::of(core).log_archive.last_write(), Instant::now() + POINT_WAIT);
    while !has_point_after(core, index).await? && Instant::now() < end {
        sleep(POINT_POLL).await;
    }
    ArchiveWriter::new(core, &name, &schedule, None).await?.store_segments(core).await.map(drop)
}

fn active_writer(core: &Core) -> Option<Arc<ArchiveWriter>> {
    let writer = Backups::of(core).log_archive.writer.lock().upgrade();
    writer.filter(|_| core.node.is_active())
}

async fn commit_and_store(core: &Core, writer: &ArchiveWriter) -> Result<()> {
    let end = Instant::now() + STOP_DEADLINE;
    // The other nodes may have stopped already.
    let point = timeout(POINT_WAIT, writer.commit_point(core)).await.unwrap_or_else(|_| Err(too_late("the commit")));
    store_within(core, writer, end.saturating_duration_since(Instant::now())).await.and(point.map(drop))
}

/// Stores the writes that no restore point includes, if no leader can commit one any more.
async fn close_without_quorum(core: &Core, writer: &ArchiveWriter) -> Result<()> {
    let archive = &Backups::of(core).log_archive;
    if has_point_after(core, archive.last_write()).await?
        || timeout(QUORUM_WAIT, core.raft.read_index()).await.is_ok_and(|index| index.is_ok())
    {
        return Ok(());
    }
    // Not the present time, at which a leader beyond a partition may have accepted further writes.
    let time = *archive.last_attempt.lock();
    writer.close_timeline(core, time).await
}

async fn store_within(core: &Core, writer: &ArchiveWriter, deadline: Duration) -> Result<()> {
    timeout(deadline, writer.store_segments(core)).await.map_err(|_| too_late("the upload"))?.map(drop)
}

/// Waits until the writes have ended and a restore point includes them. Returns at once if no archive runs.
async fn wait_for_last_point(core: &Core) -> Result<()> {
    if find_schedule(core).await?.is_none() || !core.replication.is_serving() || core.runtime.is_rehearsal() {
        return Ok(());
    }
    loop {
        let index = Backups::of(core).log_archive.last_write();
        sleep(QUIET_TIME).await;
        if has_point_after(core, index).await? && Backups::of(core).log_archive.last_write() == index {
            return Ok(());
        }
    }
}

async fn has_point_after(core: &Core, index: u64) -> Result<bool> {
    Ok(RestorePoint::newest(core).await?.is_some_and(|point| point.index >= index))
}

fn too_late(what: &str) -> Error {
    Error::Unavailable(format!("{what} took too long"))
}

fn log_stop_failure(result: Result<()>) {
    if let Err(error) = result {
        tracing::warn!(%error, "stopping, but the archive may lack the last writes: they remain on the nodes' disks");
    }
}
