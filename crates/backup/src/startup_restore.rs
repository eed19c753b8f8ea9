//! `server -restore`: an empty node creates a cluster with the state of a backup. No init is needed, whose keys would be
//! useless after the restore. The flag is safe on all nodes at once.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;

use crate::log_archive::startup::{Backup, BackupChoices, is_url, surrounding_folders};
use crate::receive::describe_origin;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::records::{codec, plain};
use holdfast_core::Core;
use holdfast_node::history::{Cause, Entry, History};
use holdfast_node::relatives::founder::{FoundingGuard, FoundingState, Offer, RunningCluster};
use holdfast_node::seal::ClusterKey;
use holdfast_raft::command::{Batch, CommandBody, Write};

/// File in the data directory while this node founds a cluster. It tells such a node from one that has joined a cluster,
/// and has not received or applied its data yet.
const MARKER_FILE: &str = "restoring";

/// By this file, an operator declares the silent `retry_join` targets lost, and confirms a flag that was used before.
const PERMIT_FILE: &str = "restore-alone";

/// Has the argument with which this node has joined a cluster. It may name another backup than that of the founder.
const ARGUMENT_FILE: &str = "restore-argument";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartupOutcome {
    Restored,
    HasData,
    /// Another node has restored the backup, or its cluster still runs.
    Joins,
}

/// Maximum wait for the version of the new cluster.
const VERSION_WAIT: Duration = Duration::from_secs(30);

/// Maximum time for the search for later backups. A folder that cannot be listed must not prevent a restore.
const SEARCH_DEADLINE: Duration = Duration::from_secs(60);

/// Time between two checks of the log or the version.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Maximum attempts to commit each record of the new cluster.
const PROPOSAL_ATTEMPTS: usize = 12;

/// Creates the cluster and restores the backup, unless this node has data or a target has that cluster. The unseal keys of
/// the backup unseal it.
///
/// # Errors
/// If the backup is invalid, the disk fails, or the operator seems to expect other data than this node would serve.
// An `async fn` would be compiled again, with the code of Raft that it awaits, by each crate that calls it.
#[inline(never)]
pub fn restore_or_join<'a>(core: &'a Core, argument: &'a Path) -> BoxFuture<'a, Result<StartupOutcome>> {
    Box::pin(async move {
        let (disk, marker) = (core.raft.disk(), core.raft.data_dir().join(MARKER_FILE));
        let founding = FoundingGuard::new(&core.node);
        let is_resumed = disk.read_if_exists(&marker).await?.is_some();
        let outcome =
            match core.node.seal_config().await?.is_some() || core.raft.identity().cluster().is_some() && !is_resumed {
                true => require_same_source(core, argument).await.map(|()| StartupOutcome::HasData)?,
                false => restore_if_founder(core, argument, &founding, &marker).await?,
            };
        for file in [core.raft.data_dir().join(PERMIT_FILE), marker] {
            if disk.read_if_exists(&file).await?.is_some() {
                disk.remove(&file).await?;
            }
        }
        Ok(outcome)
    })
}

async fn find_backups(core: &Core, argument: &Path) -> Result<BackupChoices> {
    BackupChoices::find(&core.runtime, core.mounts.environment(), argument).await
}

/// Refuses a corrected argument on a node that has restored another backup: it would go on serving the wrong data.
async fn require_same_source(core: &Core, argument: &Path) -> Result<()> {
    let own = core.raft.identity().cluster().map(|cluster| cluster.id).unwrap_or_default();
    let entries = core.node.stored_history().await?.map(|(history, _)| history.entries).unwrap_or_default();
    let source = entries
        .into_iter()
        .rfind(|entry| entry.cluster_id == own && entry.source.is_some())
        .and_then(|entry| entry.source);
    let Some((first, identifier)) = source.filter(|(first, _)| Path::new(first) != argument) else { return Ok(()) };
    let joined_with = core.raft.disk().read_if_exists(&core.raft.data_dir().join(ARGUMENT_FILE)).await?;
    if joined_with.is_some_and(|joined_with| joined_with == argument.as_os_str().as_encoded_bytes()) {
        return Ok(());
    }
    // A flag that names nothing must not stop a node with data.
    let Ok(Ok(backup)) = find_backups(core, argument).await.map(|found| found.into_only(core.runtime.clock.now()))
    else {
        return Ok(());
    };
    match backup.origin().await {
        Ok(origin) if origin.cluster_id != own && backup.identifier(&origin) != identifier => {
            Err(Error::invalid(format!(
                "this node has the data that -restore={first} has restored, and nothing was changed. To start from the other \
             backup, stop all nodes and move their data directories aside. To keep the data, remove the flag"
            )))
        }
        _ => Ok(()),
    }
}

async fn restore_if_founder(
    core: &Core,
    argument: &Path,
    founding: &FoundingGuard<'_>,
    marker: &Path,
) -> Result<StartupOutcome> {
    let (offer, backup) = find_offer(core, argument).await;
    // A node with a log cannot join a cluster.
    if core.node.is_in_cluster() || core.raft.log_end().is_some() {
        founding.set(FoundingState::Founding);
    } else if let Some(cluster) = founding.choose_founder(offer, &core.raft.data_dir().join(PERMIT_FILE)).await? {
        require_relative(core, argument, &cluster).await?;
        let text = Bytes::copy_from_slice(argument.as_os_str().as_encoded_bytes());
        core.raft.disk().replace(&core.raft.data_dir().join(ARGUMENT_FILE), text).await?;
        return Ok(StartupOutcome::Joins);
    }
    let backup = backup?;
    let received = backup.receive(core).await?;
    core.runtime.trace.event("restore", format_args!("founding"));
    let identifier = backup.identifier(&received.origin);
    core.raft.disk().replace(marker, Bytes::new()).await?;
    core.raft.initialize(&core.raft.transport().advertised_address()).await.map_err(Error::Unavailable)?;
    core.node.wait_for_leadership().await?;
    apply_log(core).await?;
    if core.node.seal_config().await?.is_some() {
        received.discard().await;
        return Ok(StartupOutcome::HasData);
    }
    // An earlier attempt may have created the cluster already.
    if core.raft.identity().cluster().is_none() {
        create_cluster(core).await?;
    }
    wait_for_version(core).await?;
    let (time, cluster_id) =
        (core.runtime.clock.now(), core.raft.identity().cluster().map(|cluster| cluster.id).unwrap_or_default());
    tracing::warn!("restoring a snapshot: the new cluster starts with {}", describe_origin(&received.origin, time));
    let source = Some((argument.to_string_lossy().into_owned(), identifier));
    let entry =
        Entry { id: cluster_id.clone(), cluster_id, cause: Cause::StartupRestore, time, source, ..Entry::default() };
    let history = received.origin.continued_by(entry, &History::default());
    core.raft.restore(received.stage(Some(&history)).await?, true).await?;
    Ok(StartupOutcome::Restored)
}

/// Returns the backup of this node, and what the other nodes compare with theirs.
async fn find_offer(core: &Core, argument: &Path) -> (Offer, Result<Backup>) {
    let mut without_backup = Offer::Nothing;
    let found = async {
        let choices = find_backups(core, argument).await;
        // A directory that exists, but cannot be read, may have the newest backup.
        if !is_url(argument) && !matches!(choices, Ok(_) | Err(Error::Invalid(_))) {
            without_backup = Offer::Unclear;
        }
        let choices = choices?;
        if choices.has_local_choice() {
            without_backup = Offer::Unclear;
        }
        let backup = choices.into_only(core.runtime.clock.now())?;
        let origin = backup.origin().await?;
        // The other nodes may not see the later backups, and must not restore either.
        Box::pin(require_unused(core, argument, &backup.identifier(&origin)))
            .await
            .inspect_err(|_| without_backup = Offer::Unclear)?;
        Ok::<_, Error>((Offer::Backup(origin.cluster_id.clone(), backup.last_position(&origin)), Ok(backup)))
    };
    let found = found.await;
    found.unwrap_or_else(|error| {
        tracing::warn!(%error, "-restore: this node has no backup to restore");
        (without_backup, Err(error))
    })
}

/// Refuses a flag that is left from an earlier restore. An empty node remembers nothing, but the backups of the cluster that
/// the flag has founded name it.
async fn require_unused(core: &Core, argument: &Path, identifier: &str) -> Result<()> {
    let permit = core.raft.data_dir().join(PERMIT_FILE);
    if core.runtime.is_rehearsal() || core.raft.disk().read(&permit).await.is_ok() {
        return Ok(());
    }
    let source = Some((argument.to_string_lossy().into_owned(), identifier.to_string()));
    for folder in surrounding_folders(argument) {
        let latest = format!("{folder}@latest");
        let search = async { Ok::<_, Error>(find_backups(core, Path::new(&latest)).await?.origins().await) };
        let Ok(Ok(origins)) = tokio::time::timeout(SEARCH_DEADLINE, search).await else { continue };
        if let Some(used) = origins.iter().flat_map(|origin| origin.history().entries).find(|it| it.source == source) {
            return Err(Error::invalid(format!(
                "nothing was restored: this flag has already restored this backup at {}, and that cluster has stored \
                 newer backups. Use -restore={latest} to find them. To restore the old backup again, create the file {} \
                 and start this node first",
                used.time.rfc3339(),
                permit.display()
            )));
        }
    }
    Ok(())
}

/// Refuses to join a cluster that has nothing to do with the backup. Without a readable backup the node joins, because the
/// flag may be left from an earlier disaster.
async fn require_relative(
    core: &Core,
    argument: &Path,
    RunningCluster { target, id, keys }: &RunningCluster,
) -> Result<()> {
    let origins = match find_backups(core, argument).await {
        Ok(found) => found.origins().await,
        Err(_) => Vec::new(),
    };
    let mut known = origins.iter().flat_map(|origin| &origin.init).flat_map(|init| &init.cluster_keys).peekable();
    if known.peek().is_some() && !known.any(|key| keys.contains(key)) {
        return Err(Error::invalid(format!(
            "the cluster {id:?} runs at {target}, and the backup is from another one. Stop that cluster, or remove either \
             the target or the flag"
        )));
    }
    tracing::warn!("-restore: restoring nothing, since the cluster {id:?} runs at {target}: this node joins it");
    Ok(())
}

/// Waits until the node has applied its whole log, which may contain the restore of an interrupted attempt. There is no
/// deadline, because that takes as long as the restore itself.
async fn apply_log(core: &Core) -> Result<()> {
    while core.state.linearize().await.is_err() {
        if core.raft.fault().is_some() {
            return Err(Error::Unavailable("the storage failed while the node applied its log".into()));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        core.node.wait_for_leadership().await?;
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
    use crate::testing::{empty_core, initialized_core, save_snapshot};

    #[tokio::test]
    async fn an_empty_node_starts_from_a_snapshot_only_once() {
        let ((lost, unsealed), core) = (initialized_core().await, empty_core().await);
        let path = Path::new("/data/saved.snap");
        core.runtime.disk.replace(path, save_snapshot(&lost, &unsealed).await).await.unwrap();
        assert_eq!(restore_or_join(&core, path).await, Ok(StartupOutcome::Restored));
        let seal = core.node.seal_config().await.unwrap();
        assert!(seal.is_some() && seal == lost.node.seal_config().await.unwrap(), "the old shares unseal the node");
        let epoch = core.raft.state().epoch();
        assert_eq!(restore_or_join(&core, path).await, Ok(StartupOutcome::HasData));
        assert_eq!(core.raft.state().epoch(), epoch);
        lost.raft.stop().await;
        core.raft.stop().await;
    }
}
