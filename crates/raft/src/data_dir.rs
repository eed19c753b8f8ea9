//! Opens the data directory of a node: its lock, identity, log and state.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::identity::{IDENTITY_FILE, Identity, IdentityError};
use crate::log::{self, Log};
use crate::state::{EngineKind, OpenError, State};
use crate::state_machine::{self, LogSync, StateMachine};
use crate::trace_events;
use crate::transport::TransportConfig;
use crate::types::LogEndDisplay;
use crate::version;
use holdfast_base::runtime::disk::FileLock;
use holdfast_base::runtime::{Listener, Runtime};

use crate::settings::Options;

/// The settings that a node's Raft is started with.
#[derive(Clone, Debug)]
pub struct Setup {
    pub options: Options,
    /// The operator's `node_id`.
    pub label: String,
    /// `node_key_path`; `node-key` in the data directory by default.
    pub node_key_path: Option<PathBuf>,
    /// Addresses of the cluster port. The first one must work; others are used if they are free.
    pub listen: Vec<String>,
    /// `host:port` at which members reach the cluster port.
    pub advertise: String,
    pub engine: EngineKind,
    /// A directory of the real file system for RocksDB, if the data directory is not one (in simulations).
    pub engine_dir: Option<PathBuf>,
    pub log: log::Options,
    /// Whether large writes of the state continue in the background; off in simulations.
    pub background_flush: bool,
    /// Limits and deadlines of the cluster port.
    pub transport: TransportConfig,
}

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Another running process uses the data directory.
    #[error("{}: another process uses this data directory; nothing in it was touched", .0.display())]
    InUse(PathBuf),
    /// The data directory contains data of Vault or OpenBao.
    #[error(
        "{}: this is the data of another server ({found}), which Holdfast does not read. Give `path` an empty directory, and \
         convert a Raft snapshot of the other server with `holdfast migrate from-snapshot`. For file storage, run \
         `vault operator migrate` to Raft first",
        path.display()
    )]
    Foreign {
        path: PathBuf,
        /// Name of the file or directory that was recognised.
        found: String,
    },
    /// The data directory cannot be locked.
    #[error("{}: {error}", path.display())]
    Lock { path: PathBuf, error: io::Error },
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Log(#[from] log::OpenError),
    #[error(transparent)]
    State(#[from] OpenError),
    /// A newer release has written the data.
    #[error(
        "this data belongs to a cluster at version {version}; this program supports only version {knows}: start \
         the release that last used this data, or a newer one"
    )]
    Newer {
        version: u32,
        /// The latest version that this program supports.
        knows: u32,
    },
    #[error("cluster listener {address} (the port after the API's, unless cluster_address says otherwise): {error}")]
    Listen { address: String, error: io::Error },
    /// An I/O error of the address book or the certificate.
    #[error("cluster port: {0}")]
    Transport(io::Error),
    #[error("raft: {0}")]
    Raft(String),
    #[error("recovery without a quorum: {0}")]
    Recover(String),
}

/// The content of a data directory.
pub(crate) struct DataDir {
    pub(crate) identity: Identity,
    pub(crate) log: Log,
    pub(crate) machine: StateMachine,
    pub(crate) state: State,
    pub(crate) version: u32,
}

impl DataDir {
    /// Opens log and state. The caller holds the lock of the data directory.
    pub(crate) async fn open(runtime: &Runtime, setup: &Setup) -> Result<DataDir, StartError> {
        let log_dir = log_dir(&setup.options.data_dir);
        // Frees space: a node with a full disk must be able to start, and each start writes the identity file.
        log::remove_spare_segment(&runtime.disk, &log_dir).await;
        let (data_dir, key) = (&setup.options.data_dir, setup.node_key_path.as_deref());
        let identity = Identity::open(runtime, data_dir, key, &setup.label, setup.options.knows).await?;
        let log = match identity.cluster() {
            Some(_) => Log::open_as_member(runtime, &log_dir, setup.log.clone()).await?,
            None => Log::open(runtime, &log_dir, setup.log.clone()).await?,
        };
        let log_sync: LogSync = {
            let log = log.clone();
            Arc::new(move |index| {
                let log = log.clone();
                Box::pin(async move { log.sync_to(index).await })
            })
        };
        let mut options = state_machine::Options::new(setup.engine, identity.incarnation());
        options.engine_dir = setup.engine_dir.clone();
        options.background_flush = setup.background_flush;
        options.knows = setup.options.knows;
        options.flush_bytes = runtime.limits.flush_bytes;
        let (machine, state) = StateMachine::open(runtime, data_dir, options, log_sync).await?;
        let version =
            state.cluster_version().await.map_err(|source| OpenError::from_generation(machine.path(), source))?;
        if version > setup.options.knows {
            return Err(StartError::Newer { version, knows: setup.options.knows });
        }
        trace_events::trace_start(runtime, &identity, &log, &state);
        let last_log = log.last();
        if machine.is_ahead_of(last_log) {
            let what = format!("it ends at {}, before the last entry in the state", LogEndDisplay(last_log));
            return Err(log::OpenError::Lost { dir: log_dir, what }.into());
        }
        if let Some(applied) = machine.applied() {
            log.start_after_snapshot(applied);
        }
        Ok(DataDir { identity, log, machine, state, version: version.max(version::oldest_for(setup.options.knows)) })
    }
}

pub(crate) fn log_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("raft").join("log")
}

/// Opens the cluster port. The first address must work; others are used if they are free.
pub(crate) async fn bind_cluster_port(runtime: &Runtime, listen: Vec<String>) -> Result<Vec<Listener>, StartError> {
    let mut listeners = Vec::new();
    for address in listen {
        match runtime.net.listen(&address).await {
            Ok(listener) => listeners.push(listener),
            Err(error) if listeners.is_empty() => return Err(StartError::Listen { address, error }),
            Err(error) => {
                tracing::warn!(%error, "could not listen at {address}; this node uses its other cluster addresses")
            }
        }
    }
    Ok(listeners)
}

/// Refuses a data directory of Vault or OpenBao. Operators who change servers may leave `path` as it was, and a new
/// cluster beside the old data would look as if all secrets were lost.
///
/// # Errors
/// [`StartError::Foreign`] names the file or directory that was found.
pub async fn refuse_foreign_dir(runtime: &Runtime, data_dir: &Path) -> Result<(), StartError> {
    let entries = runtime.disk.list(data_dir).await.unwrap_or_default();
    if entries.iter().any(|entry| entry.name == IDENTITY_FILE) {
        return Ok(());
    }
    // The storage types `raft` and `file` of these servers create these entries.
    let foreign = entries.into_iter().find(|entry| entry.name == "vault.db" || entry.name == "core" && entry.is_dir);
    match foreign {
        Some(entry) => Err(StartError::Foreign { path: data_dir.to_path_buf(), found: entry.name }),
        None => Ok(()),
    }
}

/// Locks a data directory against other processes; creates the directory if it is missing.
pub(crate) async fn lock_data_dir(runtime: &Runtime, data_dir: &Path) -> Result<FileLock, StartError> {
    let path = data_dir.join("lock");
    let locked = async {
        runtime.disk.create_dir_all(data_dir).await?;
        runtime.disk.lock(&path).await
    };
    locked.await.map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => StartError::InUse(data_dir.to_path_buf()),
        _ => StartError::Lock { path, error },
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_base::runtime::mem_disk::MemDisk;

    #[tokio::test]
    async fn data_of_vault_is_not_overwritten() {
        for (name, is_dir, is_foreign) in
            [("vault.db", false, true), ("core", true, true), ("core", false, false), ("raft", true, false)]
        {
            let runtime = Runtime { disk: MemDisk::new().disk(), ..Runtime::real() };
            let directory = Path::new("/data");
            assert!(refuse_foreign_dir(&runtime, directory).await.is_ok(), "no directory yet");
            runtime.disk.create_dir_all(directory).await.unwrap();
            match is_dir {
                true => runtime.disk.create_dir_all(&directory.join(name)).await.unwrap(),
                false => runtime.disk.replace(&directory.join(name), b"1".as_slice().into()).await.unwrap(),
            }
            assert_eq!(refuse_foreign_dir(&runtime, directory).await.is_err(), is_foreign, "{name} {is_dir}");
            runtime.disk.replace(&directory.join(IDENTITY_FILE), b"1".as_slice().into()).await.unwrap();
            assert!(refuse_foreign_dir(&runtime, directory).await.is_ok(), "{name} beside our own data");
        }
    }
}
