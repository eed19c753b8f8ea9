//! The one snapshot that the active node holds beside the live data. It is not replicated: a seal, a restore, a
//! restart, a change of the leader or of the replication mode discards it.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::Backups;
use crate::receive::unrelated_error;
use crate::scratch::{LoadProgress, ScratchSnapshot, disk_error};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::failpoint::mark;
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::sync::Mutex;
use holdfast_core::Core;
use holdfast_core::feature::SnapshotView;
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::barrier::{BarrierTxn, Txn};
use holdfast_raft::scratch::ScratchFolder;

/// A snapshot is unloaded after this time, as in Vault.
const LIFETIME: Duration = Duration::from_secs(72 * 3600);

/// Interval of the checks whether the snapshot must be discarded.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The place of the loaded snapshot.
#[derive(Default)]
pub(crate) struct SnapshotSlot(Mutex<Option<Arc<LoadedSnapshot>>>);

/// The request of a load.
#[derive(Default)]
pub(crate) struct LoadSource {
    pub(crate) schedule: Option<String>,
    pub(crate) url: Option<String>,
    pub(crate) undo_file: Option<String>,
    /// Whether the snapshot may be that of a clone.
    pub(crate) force: bool,
}

pub(crate) struct LoadedSnapshot {
    pub(crate) id: String,
    /// Raft term and epoch of the live state at the start of the load.
    term: u64,
    pub(crate) epoch: u64,
    /// Log index of the last change of the replication mode.
    turn: u64,
    cluster_id: String,
    created: UnixTime,
    /// Boot time of the expiry, so that a step of the system clock does not move it.
    deadline: Duration,
    pub(crate) source: LoadSource,
    progress: LoadProgress,
    status: watch::Sender<LoadStatus>,
    /// Reason for the last failed recovery of a mount.
    mount_error: Mutex<Option<String>>,
}

#[derive(Clone)]
enum LoadStatus {
    Loading,
    Ready(Arc<ScratchSnapshot>),
    /// The load has failed, or the snapshot was discarded. This status is final.
    Ended(Error),
}

/// Takes the slot, and runs `fill` in a task.
///
/// # Errors
/// 400 if another snapshot is loaded. A failed load is replaced.
pub(crate) fn start_load(
    core: &Core,
    source: LoadSource,
    progress: LoadProgress,
    fill: BoxFuture<'static, Result<ScratchSnapshot>>,
) -> Result<Arc<LoadedSnapshot>> {
    let site = core.raft.state().site();
    let loaded = Arc::new(LoadedSnapshot {
        id: core.runtime.entropy.uuid(),
        term: core.node.active_term().ok_or(Error::Standby)?,
        epoch: site.epoch,
        turn: site.standing.turn,
        cluster_id: core.node.health().cluster_id,
        created: core.runtime.clock.now(),
        deadline: core.runtime.clock.boot() + LIFETIME,
        source,
        progress,
        status: watch::Sender::new(LoadStatus::Loading),
        mount_error: Mutex::default(),
    });
    let mut slot = Backups::of(core).loaded_snapshot.0.lock();
    if let Some(other) = slot.as_ref().filter(|other| !other.has_ended() && other.discard_reason(core).is_none()) {
        return Err(Error::invalid(format!("the snapshot {} is already loaded: unload it first", other.id)));
    }
    *slot = Some(Arc::clone(&loaded));
    tokio::spawn(Arc::clone(&loaded).run(core.clone(), fill));
    Ok(loaded)
}

/// Returns the snapshot in the slot, with any status.
pub(crate) fn current(core: &Core) -> Option<Arc<LoadedSnapshot>> {
    let loaded = Backups::of(core).loaded_snapshot.0.lock().clone();
    loaded.filter(|loaded| loaded.discard_reason(core).is_none())
}

/// # Errors
/// 400 for an unknown id. Clients would take a 404 for a secret that the snapshot lacks.
pub(crate) fn find(core: &Core, id: &str) -> Result<Arc<LoadedSnapshot>> {
    current(core).filter(|loaded| loaded.id == id).ok_or_else(|| {
        Error::invalid(
            "no loaded snapshot has this id: after a seal, a restore or a change of the leader, load it again",
        )
    })
}

impl SnapshotSlot {
    /// Unloads the snapshot, if it has this id or `id` is `None`.
    pub(crate) fn unload(&self, id: Option<&str>, reason: &str) {
        let removed = self.0.lock().take_if(|loaded| id.is_none_or(|id| id == loaded.id));
        if let Some(loaded) = removed {
            loaded.set_status(LoadStatus::Ended(unloaded_error(reason)));
        }
    }
}

fn unloaded_error(reason: &str) -> Error {
    Error::Unavailable(format!("the snapshot was unloaded, because {reason}"))
}

impl SnapshotView for LoadedSnapshot {
    /// The live keyring has all earlier keys.
    fn begin(&self, core: &Core, unsealed: &UnsealedKeys, namespace: NamespaceId) -> Result<BarrierTxn> {
        let state = self.contents()?.state.state();
        plant!("snapshot-read-is-live", let state = core.raft.state().clone());
        let txn = Txn::new(state);
        Ok(BarrierTxn::new(txn, Arc::clone(&unsealed.keyring), core.runtime.entropy.clone()).in_namespace(namespace))
    }

    fn set_mount_error(&self, error: &Error) {
        *self.mount_error.lock() = Some(error.to_string());
    }
}

impl LoadedSnapshot {
    /// # Errors
    /// 400 unless the snapshot is ready.
    pub(crate) fn contents(&self) -> Result<Arc<ScratchSnapshot>> {
        match &*self.status.borrow() {
            LoadStatus::Ready(contents) => Ok(Arc::clone(contents)),
            LoadStatus::Loading => Err(Error::invalid("the snapshot is still loading: wait until its status is ready")),
            LoadStatus::Ended(error) => Err(Error::invalid(format!("the snapshot is not loaded: {error}"))),
        }
    }

    /// # Errors
    /// The reason why the load has failed.
    pub(crate) async fn wait_until_ready(&self) -> Result<()> {
        self.wait_for(|status| !matches!(status, LoadStatus::Loading)).await;
        match &*self.status.borrow() {
            LoadStatus::Ended(error) => Err(error.clone()),
            _ => Ok(()),
        }
    }

    pub(crate) async fn wait_until_unloaded(&self) {
        self.wait_for(|status| matches!(status, LoadStatus::Ended(_))).await;
    }

    pub(crate) fn to_json(&self) -> Value {
        let mut shown = match &*self.status.borrow() {
            LoadStatus::Loading => json!({ "status": "loading", "progress": self.progress.to_json() }),
            LoadStatus::Ended(error) => json!({ "status": "error", "error": error.to_string() }),
            LoadStatus::Ready(contents) => {
                let (index, time) = (contents.meta.index, contents.time.map(UnixTime::rfc3339));
                let cluster_id = contents.meta.holdfast.as_ref().map(|own| &own.cluster_id);
                json!({ "status": "ready", "index": index, "time": time, "data_cluster_id": cluster_id })
            }
        };
        shown["snapshot_id"] = json!(self.id);
        shown["cluster_id"] = json!(self.cluster_id);
        shown["created_at"] = json!(self.created.rfc3339());
        shown["expires_at"] = json!(self.created.plus(LIFETIME).rfc3339());
        shown["auto_snapshot_config"] = json!(self.source.schedule);
        shown["auto_config_name"] = json!(self.source.schedule);
        shown["url"] = json!(self.source.url);
        shown["undo_file"] = json!(self.source.undo_file);
        shown["mount_error"] = json!(*self.mount_error.lock());
        if let Value::Object(fields) = &mut shown {
            fields.retain(|_, value| !value.is_null());
        }
        shown
    }

    /// Loads the snapshot, and keeps it until it must be discarded.
    async fn run(self: Arc<Self>, core: Core, fill: BoxFuture<'static, Result<ScratchSnapshot>>) {
        tokio::select! {
            biased;
            () = self.wait_until_unloaded() => {}
            error = self.wait_for_discard(&core) => self.set_status(LoadStatus::Ended(error)),
            Err(error) = self.load(&core, fill) => self.set_status(LoadStatus::Ended(error)),
        }
    }

    async fn load(&self, core: &Core, fill: BoxFuture<'static, Result<ScratchSnapshot>>) -> Result<()> {
        let filled = AssertUnwindSafe(fill).catch_unwind().await;
        let mut contents = filled.map_err(|_| Error::Internal("the load ended with a panic".into()))??;
        contents.require_own(&core.node.require_unsealed().await?)?;
        let origin = contents.origin().await?;
        if !self.source.force && !core.node.is_related_to(&origin).await? {
            return Err(unrelated_error(core, &origin));
        }
        contents.state.flush().await.map_err(disk_error)?;
        self.set_status(LoadStatus::Ready(Arc::new(contents)));
        Ok(())
    }

    async fn wait_for_discard(&self, core: &Core) -> Error {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if let Some(reason) = self.discard_reason(core) {
                mark("loaded-snapshot-discarded");
                return unloaded_error(reason);
            }
            if let Err(error) = ScratchFolder::of(&core.raft).require_space(0).await {
                return unloaded_error(&error.to_string());
            }
            if let Some(fault) = self.contents().ok().and_then(|contents| contents.state.state().fault()) {
                return unloaded_error(&format!("its files cannot be read: {fault}"));
            }
        }
    }

    /// A leader whose quorum is silent for a moment keeps its snapshot.
    fn discard_reason(&self, core: &Core) -> Option<&'static str> {
        let (raft, site) = (&core.raft, core.raft.state().site());
        if raft.leader_term().is_some_and(|term| term != self.term)
            || raft.leader().is_some_and(|leader| leader != raft.identity().incarnation())
        {
            Some("the leader has changed")
        } else if site.epoch != self.epoch {
            Some("the cluster was restored")
        } else if site.standing.turn != self.turn {
            Some("the mode of replication has changed")
        } else {
            (core.runtime.clock.boot() >= self.deadline).then_some("it has expired")
        }
    }

    fn has_ended(&self) -> bool {
        matches!(*self.status.borrow(), LoadStatus::Ended(_))
    }

    async fn wait_for(&self, condition: fn(&LoadStatus) -> bool) {
        // The sender lives as long as this snapshot.
        let _ = self.status.subscribe().wait_for(condition).await;
    }

    fn set_status(&self, next: LoadStatus) {
        let id = &self.id;
        self.status.send_if_modified(|status| {
            match (&*status, &next) {
                (LoadStatus::Ended(_), _) => return false,
                (LoadStatus::Loading, LoadStatus::Ended(error)) => {
                    tracing::warn!(id, %error, "could not load a snapshot; the live data is unchanged");
                }
                (_, LoadStatus::Ended(error)) => tracing::info!(id, "{error}"),
                _ => tracing::info!(id, "loaded a snapshot beside the live data"),
            }
            *status = next;
            true
        });
    }
}
