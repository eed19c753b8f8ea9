//! Saves the state of a node that has left the service for a related cluster, since it may have writes that the other lacks.

use std::path::Path;
use std::time::Duration;

use futures_util::future::BoxFuture;

use crate::file::write_contents;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::runtime::disk::FileOptions;
use holdfast_core::Core;
use holdfast_raft::snapshot::CheckpointReader;

const FILE: &str = "yielded.snap";

const PAUSE: Duration = Duration::from_secs(1);

/// Pause after a failure, which is usually a full disk.
const RETRY_PAUSE: Duration = Duration::from_secs(60);

/// Keeps the file while this node is out of service, and deletes it when the node serves that data again. It never returns.
// An `async fn` would be compiled again by the crate that calls it.
#[inline(never)]
pub fn save_after_yield(core: Core) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let (disk, path) = (core.raft.disk(), core.raft.data_dir().join(FILE));
        // A node has no keys after a restart, so it must not replace the file.
        let mut has_file = disk.open(&path, FileOptions::READ).await.is_ok();
        loop {
            tokio::time::sleep(PAUSE).await;
            if core.node.has_yielded() && !has_file {
                match save(&core, &path).await {
                    Ok(()) => has_file = true,
                    Err(error) => {
                        tracing::error!(%error, "could not save {}, will retry; the data is unchanged", path.display());
                        tokio::time::sleep(RETRY_PAUSE).await;
                    }
                }
            } else if has_file && !core.node.has_yielded() && core.node.cached_secrets().is_some() {
                has_file = !core.node.is_cluster_serving()
                    || disk.remove(&path).await.is_err_and(|error| error.kind() != std::io::ErrorKind::NotFound);
            }
        }
    })
}

async fn save(core: &Core, path: &Path) -> Result<()> {
    let (keys, (_, last, applied)) = (core.node.take_last_keys(), core.raft.term_and_indexes());
    let checkpoint = core.raft.checkpoint_at(applied).await.map_err(Error::Unavailable)?;
    let contents = async { Ok(CheckpointReader::open(&core.runtime.offload, checkpoint).await?) };
    let (disk, unfinished) = (core.raft.disk(), path.with_extension("unfinished"));
    if let Err(error) = write_contents(core, keys.as_ref(), contents, &unfinished, 0, None).await {
        // The next attempt overwrites the file if this fails.
        let _ = disk.remove(&unfinished).await;
        return Err(error);
    }
    disk.rename(&unfinished, path).await?;
    disk.sync_dir(core.raft.data_dir()).await?;
    tracing::warn!(index = applied, "saved the data of this node as {}", path.display());
    if last > applied {
        tracing::warn!(
            last,
            "that file lacks the last log entries, which this node cannot commit: `operator raft recover` applies them"
        );
    }
    Ok(())
}
