//! `operator raft recover`: makes one node of a cluster that has lost its quorum continue without the others. A node
//! that starts with `peers.json` does the same.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Once};
use std::time::Duration;

use super::waiting::WaitingHandler;
use super::{ServerError, Tuning, build, join, process};
use holdfast_base::records::plain::SealConfig;
use holdfast_base::runtime::{Pool, Runtime};
use holdfast_config::storage::StorageKind;
use holdfast_core::journal::bundle::Journal;
use holdfast_core::journal::data_age::last_leader_contact;
use holdfast_node::discovery::JoinTargets;
use holdfast_raft::data_dir::Setup;
pub use holdfast_raft::recover::RecoveryOutcome;
use holdfast_raft::recover::{PEERS, RecoveryHost, apply_peers_file, recover_stopped_node};

/// Time for the answers of the API after a refused recovery.
const DRAIN: Duration = Duration::from_secs(1);

/// Recovers the node of a server with these configuration files and this environment. Also returns a sentence on the age
/// of its data.
///
/// # Errors
/// If the node must not or cannot be recovered.
pub(crate) async fn recover(
    runtime: &Runtime,
    files: &[PathBuf],
    environment: &BTreeMap<String, String>,
) -> Result<(RecoveryOutcome, String), String> {
    let interfaces = runtime.net.interfaces().unwrap_or_default();
    let config = holdfast_config::load_unsupervised(&runtime.disk, files, environment, &interfaces).await;
    let mut config = config.map_err(|error| error.to_string())?;
    let path = match (config.storage.kind, config.storage.path.clone()) {
        (StorageKind::Raft, Some(path)) => path,
        _ => return Err("this command needs storage \"raft\"".into()),
    };
    if !Tuning::default().disk_engine.is_built() {
        return Err("this program was built without RocksDB (cargo feature \"rocksdb\")".into());
    }
    let identity = path.join(holdfast_raft::identity::IDENTITY_FILE);
    if runtime
        .disk
        .read_if_exists(&identity)
        .await
        .map_err(|error| format!("{}: {error}", identity.display()))?
        .is_none()
    {
        return Err(format!("{}: there is no data of a node here", path.display()));
    }
    // The command may run as another user, but the server must be able to open these files.
    let owner = runtime.offload.run(Pool::Disk, move || holdfast_base::runtime::real::foreign_owner(&identity)).await;
    if let Some(owner) = owner.map_err(|error| format!("{}: {error}", path.display()))? {
        return Err(format!(
            "{} belongs to {owner}: run this command as that user (sudo -u {owner} ...)",
            path.display()
        ));
    }
    process::ensure_node_id(&mut config, runtime).await?;
    let setup = build::raft_setup(&config, runtime, Tuning::default());
    let targets = JoinTargets::new(&config.storage, runtime, &Arc::new(environment.clone()));
    let targets = targets.map_err(|error| error.to_string())?;
    let host = Host { targets: &targets, own_address: &setup.advertise, api: None };
    let outcome = host.search_during(recover_stopped_node(runtime, &setup, &host)).await;
    Ok((outcome.map_err(|error| error.to_string())?, describe_data_age(runtime, &setup).await))
}

async fn describe_data_age(runtime: &Runtime, setup: &Setup) -> String {
    let journal = Journal::read(&runtime.disk, &setup.options.data_dir).await.ok();
    let age = match journal.as_ref().and_then(last_leader_contact) {
        Some((cluster, time)) => format!(
            "This node has the data of the cluster {cluster:?} up to {}, when it last had a leader.",
            time.format_with_age(runtime.clock.now())
        ),
        None => "The journal of this node does not show how old its data is.".into(),
    };
    age + " If a snapshot or the log archive is newer, restore that instead. A DR secondary may be newer too: promote it."
}

/// The listeners of a node that has started with `peers.json`.
pub(super) struct EarlyApi {
    pub(super) http: holdfast_http::Server,
    pub(super) handler: Arc<WaitingHandler>,
}

/// Carries out `peers.json`. If the node has to wait for members, this opens the API and calls `on_wait` once.
pub(super) async fn start_with_peers_file(
    runtime: &Runtime,
    setup: &Setup,
    targets: &JoinTargets,
    api: &EarlyApi,
    on_wait: fn(),
) -> Result<(), ServerError> {
    let opened = Once::new();
    let open = || {
        opened.call_once(|| {
            api.http.accept();
            on_wait();
        })
    };
    let host = Host { targets, own_address: &setup.advertise, api: Some((&api.handler, &open)) };
    tracing::warn!("{PEERS}: {}", describe_data_age(runtime, setup).await);
    let applied = host.search_during(apply_peers_file(runtime, setup, &host)).await;
    if applied.is_err() {
        api.http.shutdown(DRAIN).await;
    }
    Ok(applied?)
}

/// Gives a recovery the join targets, and shows its progress in the API.
struct Host<'a> {
    targets: &'a JoinTargets,
    own_address: &'a str,
    /// The handler, and the function that opens its listeners.
    api: Option<(&'a WaitingHandler, &'a (dyn Fn() + Sync))>,
}

impl Host<'_> {
    /// Runs the searches of `auto_join` until the recovery ends.
    async fn search_during<T>(&self, recovery: impl Future<Output = T>) -> T {
        let searches = async {
            self.targets.clone().run().await;
            std::future::pending().await
        };
        tokio::select! {
            biased;
            result = recovery => result,
            never = searches => never,
        }
    }
}

impl RecoveryHost for Host<'_> {
    fn target_addresses(&self) -> Vec<String> {
        let targets = self.targets.current().targets;
        targets.iter().flat_map(|target| join::cluster_addresses(self.own_address, target)).collect()
    }

    fn is_searching(&self) -> bool {
        !self.targets.has_searched()
    }

    fn set_seal_config(&self, config: Option<&SealConfig>) {
        if let Some((handler, _)) = self.api {
            handler.set_seal_config(config);
        }
    }

    fn report_wait(&self, reason: &str) {
        if let Some((handler, open)) = self.api {
            handler.set_reason(reason);
            open();
        }
    }
}
