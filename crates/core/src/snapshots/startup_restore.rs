//! `server -restore=FILE`: an empty node creates a cluster with the state of a snapshot. No init is needed, whose keys
//! would be useless after the restore.

use std::path::Path;
use std::time::Duration;

use futures_util::TryStreamExt;
use futures_util::future::BoxFuture;

use crate::Core;
use crate::snapshots::log_archive::startup::ArchiveSource;
use crate::snapshots::restore::{receive_archive, restore_archive};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::records::{codec, plain};
use holdfast_base::runtime::disk::FileOptions;
use holdfast_base::runtime::failpoint::plant;
use holdfast_node::seal::ClusterKey;
use holdfast_node::unseal::init::wait_for_leadership;
use holdfast_raft::command::{Batch, CommandBody, Write};

/// Maximum wait for the version of the new cluster.
const VERSION_WAIT: Duration = Duration::from_secs(30);

/// Time between two checks of the log or the version.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Maximum attempts to commit each record of the new cluster.
const PROPOSAL_ATTEMPTS: usize = 12;

/// Creates the cluster and restores the snapshot; the unseal keys of the snapshot unseal it. A node with data keeps its
/// data, so that a restart with the same arguments changes nothing. Returns whether the snapshot was restored.
///
/// # Errors
/// If the snapshot is invalid, or the disk fails.
// An `async fn` would be compiled again, with the code of Raft that it awaits, by each crate that calls it.
#[inline(never)]
pub fn restore_at_startup<'a>(core: &'a Core, archive: &'a Path) -> BoxFuture<'a, Result<bool>> {
    Box::pin(restore_if_empty(core, archive))
}

async fn restore_if_empty(core: &Core, archive: &Path) -> Result<bool> {
    plant!("startup-restore-not-resumed" if core.raft.identity().cluster().is_some(), return Ok(false));
    if core.node.seal_config().await?.is_some() {
        return Ok(false);
    }
    let received = match ArchiveSource::find(&core.runtime.disk, archive).await? {
        Some(source) => source.stage(core).await?,
        None => {
            let file = core.runtime.disk.open(archive, FileOptions::READ).await?;
            receive_archive(core, file.into_stream().map_err(Error::from)).await?
        }
    };
    core.raft.initialize(&core.raft.transport().advertised_address()).await.map_err(Error::Unavailable)?;
    wait_for_leadership(&core.node).await?;
    apply_log(core).await?;
    if core.node.seal_config().await?.is_some() {
        received.discard(core).await;
        return Ok(false);
    }
    // An earlier attempt may have created the cluster already.
    if core.raft.identity().cluster().is_none() {
        create_cluster(core).await?;
    }
    wait_for_version(core).await?;
    restore_archive(core, &received, true).await?;
    Ok(true)
}

/// Waits until the node has applied its whole log, which may contain the restore of an interrupted attempt. There is no
/// deadline, because that takes as long as the restore itself.
async fn apply_log(core: &Core) -> Result<()> {
    plant!("startup-restore-repeated", return Ok(()));
    while core.state.linearize().await.is_err() {
        if core.raft.fault().is_some() {
            return Err(Error::Unavailable("the storage failed while the node applied its log".into()));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        wait_for_leadership(&core.node).await?;
    }
    Ok(())
}

/// Waits until the node reports the version that a restore needs. The report lags behind the commit if the record is not
/// in memory, and an interrupted attempt may not have committed it.
async fn wait_for_version(core: &Core) -> Result<()> {
    let risen = async {
        while core.raft.cluster_version() < core.raft.supported_version() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let waited = tokio::time::timeout(VERSION_WAIT, risen).await;
    waited.map_err(|_| Error::Unavailable("the new cluster did not store its version in time".into()))
}

/// Commits the record of a new cluster. Its key signs only this node's membership, because the restore replaces the key
/// by that of the snapshot.
async fn create_cluster(core: &Core) -> Result<()> {
    let entropy = &core.runtime.entropy;
    let (key, cluster_id) = (ClusterKey::generate(entropy), entropy.uuid());
    let cluster_name = match core.settings.node.cluster_name.as_str() {
        "" => format!("vault-cluster-{}", hex::encode(entropy.bytes::<4>())),
        name => name.to_string(),
    };
    let created = core.runtime.clock.now();
    let record = plain::Init { cluster_id, cluster_name, cluster_keys: vec![key.public()], created };
    let epoch = core.raft.state().epoch();
    let writes = vec![Write::Put { key: schema::key(Kind::Init, b""), value: codec::encode(&record) }];
    propose_idempotent(core, CommandBody::Batch(Batch { epoch, writes, ..Batch::default() })).await?;
    // The node is alone, so the cluster can use the newest version that this node supports. A restore needs it.
    propose_idempotent(core, CommandBody::ClusterVersion { epoch, version: core.raft.supported_version() }).await?;
    core.node.join_own_cluster(&record, &key).await
}

/// Proposes a command again while its outcome is unknown, as on a slow disk. An error would end the process.
async fn propose_idempotent(core: &Core, command: CommandBody) -> Result<()> {
    for _ in 1..PROPOSAL_ATTEMPTS {
        match core.state.propose(command.clone()).await {
            Err(error @ Error::Unknown(_)) => {
                plant!("startup-restore-gives-up", return Err(error));
                tracing::warn!(%error, "-restore: could not create the cluster, will retry");
            }
            outcome => return outcome.map(drop),
        }
    }
    core.state.propose(command).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshots::testing::{empty_core, initialized_core, save_snapshot};

    #[tokio::test]
    async fn an_empty_node_starts_from_a_snapshot_only_once() {
        let ((lost, unsealed), core) = (initialized_core().await, empty_core().await);
        let path = Path::new("/data/saved.snap");
        core.runtime.disk.replace(path, save_snapshot(&lost, &unsealed).await).await.unwrap();
        assert_eq!(restore_at_startup(&core, path).await, Ok(true));
        let seal = core.node.seal_config().await.unwrap();
        assert!(seal.is_some() && seal == lost.node.seal_config().await.unwrap(), "the old shares unseal the node");
        let epoch = core.raft.state().epoch();
        assert_eq!(restore_at_startup(&core, path).await, Ok(false));
        assert_eq!(core.raft.state().epoch(), epoch);
        lost.raft.stop().await;
        core.raft.stop().await;
    }
}
