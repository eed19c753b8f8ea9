//! Starts a node's Raft: identity, log, state, transport and openraft, in this order, because each needs the one
//! before.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver;

use crate::Raft;
use crate::identity::{IDENTITY_FILE, Identity, IdentityError};
use crate::log::{self, Log};
use crate::node::{OpenRaft, Options};
use crate::recover;
use crate::restore;
use crate::scratch::ScratchFolder;
use crate::settings;
use crate::state::{EngineKind, OpenError, State};
use crate::state_machine::{self, LogSync, StateMachine};
use crate::trace_events;
use crate::transport::{Transport, TransportConfig};
use crate::types::LogEndDisplay;
use crate::version;
use holdfast_base::runtime::disk::FileLock;
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::runtime::{Listener, Runtime, raft_rt};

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

/// Time that requests of other members may still take after the node has stopped accepting new ones.
const STOP_WAIT: Duration = Duration::from_millis(200);

impl Raft {
    /// Starts Raft with a data directory.
    // The future is boxed so that this crate compiles it, and not the crate that awaits it.
    #[inline(never)]
    pub fn start(runtime: &Runtime, setup: Setup) -> BoxFuture<'_, Result<Raft, StartError>> {
        Box::pin(Raft::open_and_start(runtime, setup))
    }

    async fn open_and_start(runtime: &Runtime, setup: Setup) -> Result<Raft, StartError> {
        // The directory must be locked before the log is read: an incomplete write at the end of the log may belong to
        // another running process.
        let lock = lock_data_dir(runtime, &setup.options.data_dir).await?;
        let scratch = ScratchFolder::open(runtime, &setup).await;
        recover::recover_if_requested(runtime, &setup, &recover::NoHost).await?;
        let DataDir { identity, log, mut machine, state, version } = DataDir::open(runtime, &setup).await?;
        let Setup { options, label, listen, advertise, engine, transport, .. } = setup;
        let incarnation = identity.incarnation();
        let listeners = bind_cluster_port(runtime, listen).await?;
        let transport = Transport::start(runtime, identity.clone(), listeners, &advertise, transport)
            .await
            .map_err(StartError::Transport)?;
        let (_, term_at_start) = log.recovered_position();
        // A received snapshot was acknowledged too, although the log may not contain its index yet.
        transport.set_log_position(term_at_start, log.last().max(machine.applied()));
        let (disowned, shown) = (log.clone(), log_dir(&options.data_dir).display().to_string());
        transport.on_log_lost(Arc::new(move |reason| disowned.mark_entries_lost(&format!("{shown}: {reason}"))));
        let pinned = restore::PinnedFiles::open(&runtime.disk, &options.data_dir).await;
        machine.set_fetcher(restore::build_fetcher(&transport, &runtime.disk, &options.data_dir, pinned.clone()));
        let config = settings::config(&label, options.timing, runtime.limits.append_entries);
        // A restarted leader stands again for its old term. `raft_server.rs` has the other half of this bug.
        plant!("restore-leadership", let config = {
            use openraft::storage::{RaftLogReader, RaftLogStorage};
            let vote = log.clone().read_vote().await.ok().flatten();
            if let Some(vote) = vote.filter(|vote| vote.committed && vote.leader_id.voted_for == incarnation) {
                let before = crate::types::Vote::new_committed(vote.leader_id.term.saturating_sub(1), incarnation);
                let _ = log.clone().save_vote(&before).await;
            }
            openraft::Config { enable_leader_restore: Some(true), ..config }
        });
        let config = config.validate().map_err(|error| StartError::Raft(error.to_string()))?;
        let network = transport.network();
        let built = OpenRaft::build(incarnation, Arc::new(config), network, log.clone(), machine);
        let seed = runtime.entropy.next_u64();
        let openraft = raft_rt::with_seed(seed, built).await.map_err(|error| StartError::Raft(error.to_string()))?;
        let served = transport.serve_raft(&openraft, &log, &options.data_dir, engine);
        let raft =
            Raft::new(runtime.clone(), openraft, log, (state, scratch, pinned), transport, served, identity, options);
        raft.inner().version.store(version, Ordering::Relaxed);
        raft.hold_dir_lock(lock);
        let changes = trace_events::trace_changes(&runtime.trace, raft.inner().openraft.metrics(), &raft.inner().log);
        let observe = tokio::spawn(changes);
        raft.serve_read_index();
        raft.serve_leader_health();
        raft.serve_failover_polls();
        raft.serve_restores();
        raft.serve_version_raises();
        crate::survivors::serve_log_end(raft.transport(), &raft.inner().log, false);
        let mut metrics = raft.inner().openraft.metrics();
        raft_rt::with_seed(seed ^ 1, async { raft.inner().openraft.run() }).await;
        // Until openraft's first report, the node seems to have no members, term or log. The report needs no I/O.
        metrics.changed().await.map_err(|_| StartError::Raft("it stopped during its start".into()))?;
        let leadership = tokio::spawn(raft_rt::with_seed(seed ^ 2, raft.clone().manage_leadership()));
        let log = tokio::spawn(raft.clone().compact_log());
        let members = tokio::spawn(raft.clone().watch_membership());
        let changes = tokio::spawn(raft.clone().finish_membership_changes());
        let version = tokio::spawn(raft.clone().raise_version_loop());
        let health = tokio::spawn(raft.clone().report_leader_health());
        let failover = tokio::spawn(raft.clone().replace_dead_leaders());
        raft.register_tasks([observe, leadership, failover, log, members, changes, version, health]);
        raft.register_tasks([tokio::spawn(crate::divergence::watch_for_divergence(raft.clone()))]);
        Ok(raft)
    }

    /// Passes each new membership to the transport, until the node stops.
    async fn watch_membership(self) {
        let mut changes = self.watch_leadership();
        let mut last_logged = None;
        loop {
            let index = self.membership_index();
            if last_logged != Some(index) {
                self.transport().set_members(self.member_map());
                last_logged = Some(index);
            }
            changes.changed().await;
        }
    }

    /// Stops Raft and the cluster port.
    pub async fn stop(&self) {
        self.inner().is_stopping.store(true, Ordering::SeqCst);
        self.abort_tasks();
        // openraft would report each request after its end as an error, so decline the requests first.
        self.transport().decline_all();
        self.transport().drain(STOP_WAIT).await;
        let _ = self.inner().openraft.shutdown().await;
        self.transport().shutdown().await;
        self.inner().log.shutdown().await;
        self.release_dir_lock();
    }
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
        let version = version::read_cluster_version(&state)
            .await
            .map_err(|source| OpenError::from_generation(machine.path(), source))?;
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

fn log_dir(data_dir: &Path) -> PathBuf {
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
    use crate::command::CommandBody;
    use crate::testing::{cluster, wait_until};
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

    #[tokio::test(start_paused = true)]
    async fn a_node_knows_its_members_right_after_the_start() {
        let [a, _b] = cluster().await;
        a.raft.stop().await;
        let raft = Raft::start(&a.runtime, a.setup.clone()).await.unwrap();
        assert_eq!((raft.has_members(), raft.is_voter(), raft.is_alone()), (true, true, false));
        assert_eq!(raft.initialize(&a.setup.advertise).await, Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_panic_of_the_state_machine_is_a_fault_and_a_stop_is_none() {
        let [a, b, c] = cluster().await;
        let openraft = &c.raft.inner().openraft;
        openraft.external_state_machine_request(|_| panic!("a bug in apply")).await.unwrap();
        a.raft.propose(CommandBody::Noop).await.unwrap();
        wait_until("the node reports the fault", || c.raft.fault().is_some()).await;
        b.raft.stop().await;
        assert_eq!(b.raft.fault(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_without_its_log_does_not_start() {
        let [a] = cluster().await;
        a.raft.stop().await;
        // The file that records the log's end is lost too, so only the identity shows that there was a log.
        a.runtime.disk.remove_all(&a.setup.options.data_dir.join("raft")).await.unwrap();
        // A service manager starts the node again and again.
        for _ in 0..2 {
            let error = Raft::start(&a.runtime, a.setup.clone()).await.err().expect("its votes and entries are lost");
            assert!(error.to_string().contains("it is missing, but this node belongs to a cluster"), "{error}");
        }
    }
}
