//! Keeps one instance running for each mount of a plugin, while this node is active.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::catalog::{self, PluginKind};
use crate::instance::Instance;
use crate::process::{Process, Tasks};
use crate::storage::{Claim, Tenure};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::telemetry::Metric;
use holdfast_core::Core;
use holdfast_core::jobs::gate::admits_rotation;
use holdfast_node::lease::MountId;
use holdfast_node::mounts::table::{Mount, MountClass, read_mount};

/// The longest time that a request waits for a start.
const START_PATIENCE: Duration = Duration::from_secs(20);

const ROLLBACK_INTERVAL: Duration = Duration::from_secs(60);

/// A process that does not answer a ping in this time is killed. An instance that has lived as long restarts at once.
const PING_INTERVAL: Duration = Duration::from_secs(10);

const PAUSE_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Default)]
enum State {
    #[default]
    Starting,
    Running(Arc<Instance>),
    Failed(String),
}

#[derive(Clone, Default)]
struct Slot {
    state: State,
    /// Counts the restarts that were asked for.
    generation: u64,
}

#[derive(Default)]
pub(crate) struct Supervisor {
    slots: watch::Sender<BTreeMap<MountId, Slot>>,
    /// Signals a change of the mounts.
    pub changed: Notify,
}

/// Returns whether an instance that has started with the first record can serve the second.
fn has_same_setup(one: &Mount, other: &Mount) -> bool {
    let version = |mount: &Mount| mount.plugin.as_ref().map(|plugin| plugin.version.clone());
    (&one.path, &one.options, version(one)) == (&other.path, &other.options, version(other))
}

/// Returns the mounts of plugins, also those that are disabled and still have data.
pub(crate) async fn plugin_mounts(core: &Core) -> Result<Vec<Arc<Mount>>> {
    let table = core.mounts.table_of(&core.node.require_unsealed().await?, NamespaceId::ROOT).await?;
    let all = table.all(MountClass::Secret).chain(table.all(MountClass::Auth)).chain(&table.disabling);
    Ok(all.filter(|found| found.record.plugin.is_some()).map(|found| Arc::clone(&found.record)).collect())
}

/// Counts a trouble of a mount, for the alert on mounts whose work fails.
pub(crate) fn count_trouble(core: &Core, mount: &Mount) {
    core.metrics.add_with_labels(Metric::MountWorkTrouble, &[&mount.path, "failed"], 1);
}

impl Supervisor {
    /// Runs until it is dropped, which kills all instances.
    pub async fn run(self: &Arc<Self>, core: &Core) {
        let (mut runners, mut tenure) = (BTreeMap::<MountId, (Arc<Mount>, Tasks)>::new(), None);
        loop {
            if std::mem::replace(&mut tenure, Tenure::of(core)) != tenure {
                runners.clear();
                self.clear();
            }
            if let (Some(tenure), Ok(mounts)) = (tenure, plugin_mounts(core).await) {
                let mounts: BTreeMap<_, _> = mounts.into_iter().map(|mount| (mount.uuid, mount)).collect();
                runners.retain(|uuid, _| mounts.contains_key(uuid));
                self.slots
                    .send_if_modified(|slots| slots.extract_if(.., |uuid, _| !mounts.contains_key(uuid)).count() > 0);
                for (uuid, mount) in mounts {
                    let (known, _) = runners.entry(uuid).or_insert_with(|| {
                        let mut task = Tasks::default();
                        self.slots.send_modify(|slots| drop(slots.insert(uuid, Slot::default())));
                        task.spawn(Arc::clone(self).keep_running(core.clone(), tenure, Arc::clone(&mount)));
                        (Arc::clone(&mount), task)
                    });
                    if !has_same_setup(known, &mount) {
                        self.restart(&uuid);
                    }
                    *known = mount;
                }
            }
            let _ = timeout(PING_INTERVAL, self.changed.notified()).await;
        }
    }

    pub fn clear(&self) {
        self.slots.send_modify(BTreeMap::clear);
    }

    /// Lets the open requests of the mount end, and starts the plugin with its present registration.
    pub fn restart(&self, uuid: &MountId) {
        self.slots.send_modify(|slots| {
            if let Some(slot) = slots.get_mut(uuid) {
                *slot = Slot { state: State::Starting, generation: slot.generation + 1 };
            }
        });
    }

    /// Ends the pauses of the plugins that have failed.
    pub fn retry_failed(&self) {
        let is_failed = |slot: &Slot| matches!(slot.state, State::Failed(_));
        let failed: Vec<MountId> =
            self.slots.borrow().iter().filter(|(_, slot)| is_failed(slot)).map(|(uuid, _)| *uuid).collect();
        failed.iter().for_each(|uuid| self.restart(uuid));
    }

    /// Waits until the mount's plugin runs. The inner error says why it has failed, which only operators may learn.
    pub async fn wait_for(&self, core: &Core, mount: &Mount) -> Result<Result<Arc<Instance>, String>> {
        if core.settings.plugins.directory.is_none() {
            return Err(Error::Unavailable(catalog::NO_DIRECTORY.into()));
        }
        let (deadline, mut slots, mut present) =
            (Instant::now() + START_PATIENCE, self.slots.subscribe(), None::<Arc<Mount>>);
        loop {
            let tenure = Tenure::of(core).ok_or(Error::Standby)?;
            let state = slots.borrow_and_update().get(&mount.uuid).map(|slot| slot.state.clone());
            match state {
                Some(State::Failed(reason)) => return Ok(Err(reason)),
                Some(State::Running(instance))
                    if instance.claim.is_some_and(|claim| claim.tenure == tenure)
                        && instance.client.is_running()
                        && has_same_setup(&instance.mount, present.as_deref().unwrap_or(mount)) =>
                {
                    return Ok(Ok(instance));
                }
                _ => {}
            }
            // The caller's record may be older than the instance.
            let found = core.mounts.mount_by_uuid(&core.node.require_unsealed().await?, &mount.uuid).await?;
            if present.replace(found.ok_or(Error::Conflict)?).is_some() {
                let changed = tokio::time::timeout_at(deadline, slots.changed()).await;
                changed
                    .map_err(|_| Error::Unavailable(format!("the plugin of {} is still starting", mount.path)))?
                    .ok();
            }
        }
    }

    /// Sets the state, unless a restart was asked for since `generation`.
    fn publish(&self, uuid: &MountId, generation: u64, state: State) {
        self.slots.send_if_modified(|slots| {
            slots.get_mut(uuid).filter(|slot| slot.generation == generation).map(|slot| slot.state = state).is_some()
        });
    }

    async fn wait_for_restart(&self, uuid: &MountId, generation: u64) {
        let is_asked =
            |slots: &BTreeMap<MountId, Slot>| slots.get(uuid).is_some_and(|slot| slot.generation != generation);
        let _ = self.slots.subscribe().wait_for(is_asked).await;
    }

    async fn keep_running(self: Arc<Self>, core: Core, tenure: Tenure, mount: Arc<Mount>) {
        let (uuid, mut pause) = (mount.uuid, Duration::ZERO);
        loop {
            let generation = self.slots.borrow().get(&uuid).map_or(0, |slot| slot.generation);
            let failure = match start(&core, tenure, uuid).await {
                Ok((instance, _process)) => {
                    let began = Instant::now();
                    self.publish(&uuid, generation, State::Running(Arc::clone(&instance)));
                    let reason = tokio::select! {
                        biased;
                        reason = watch_instance(&core, &instance) => reason,
                        () = self.wait_for_restart(&uuid, generation) => {
                            tokio::select! {
                                biased;
                                () = instance.stop() => {}
                                _ = watch_instance(&core, &instance) => {}
                            }
                            continue;
                        }
                    };
                    if began.elapsed() >= PING_INTERVAL {
                        pause = Duration::ZERO;
                    }
                    format!("the plugin {:?} {reason}", mount.kind)
                }
                // The mount has changed, or this tenure is about to end.
                Err(Error::Conflict | Error::Standby | Error::Sealed) => {
                    sleep(Duration::from_millis(50)).await;
                    continue;
                }
                Err(error) => error.to_string(),
            };
            count_trouble(&core, &mount);
            tracing::warn!(
                mount = mount.path,
                failure,
                ?pause,
                "the plugin of a mount has failed: starting it again after a pause"
            );
            if !pause.is_zero() {
                self.publish(&uuid, generation, State::Failed(failure));
                let _ = timeout(pause, self.wait_for_restart(&uuid, generation)).await;
            }
            self.publish(&uuid, generation, State::Starting);
            pause = (pause * 2).clamp(Duration::from_secs(1), PAUSE_MAX);
        }
    }
}

async fn start(core: &Core, tenure: Tenure, uuid: MountId) -> Result<(Arc<Instance>, Process)> {
    let (claim, mount) = Claim::take(core, tenure, uuid).await?;
    let (kind, plugin) = (PluginKind::of_class(mount.class), mount.plugin.clone().unwrap_or_default());
    let chosen = catalog::resolve(core, &mut tenure.begin(core).await?, kind, &mount.kind, &plugin.version).await?;
    let (instance, process) = Instance::start(core, mount, &chosen, Some(claim)).await?;
    // No request may reach a new version by the special paths of the old one.
    let mut txn = tenure.begin(core).await?;
    let mut mount = read_mount(&mut txn, &uuid).await?.ok_or(Error::Conflict)?;
    if let Some(plugin) = mount.plugin.as_mut().filter(|plugin| plugin.running != instance.running) {
        plugin.running = instance.running.clone();
        txn.raw_txn().allow_disk_reserve();
        mount.store(&mut txn)?;
        core.state.commit(txn).await?;
    }
    // As in Vault, the mount still serves requests, so that an operator can correct its settings.
    if let Err(error) = instance.initialize().await {
        tracing::warn!(mount = mount.path, %error, "a plugin could not initialize itself: it still gets requests");
    }
    Ok((Arc::new(instance), process))
}

/// Does the periodic work of an instance. Returns the reason of its end.
async fn watch_instance(core: &Core, instance: &Instance) -> String {
    let pings = async {
        loop {
            sleep(PING_INTERVAL).await;
            if timeout(PING_INTERVAL, instance.ping()).await != Ok(true) {
                return "does not answer".to_string();
            }
        }
    };
    let rollbacks = async {
        loop {
            sleep(ROLLBACK_INTERVAL).await;
            // The periodic work may rotate passwords, so it pauses after a restore.
            if admits_rotation(core).await == Ok(true)
                && let Err(error) = instance.roll_back().await
            {
                count_trouble(core, &instance.mount);
                tracing::warn!(mount = instance.mount.path, %error, "the periodic work of a plugin failed, will retry");
            }
        }
    };
    tokio::select! {
        biased;
        reason = instance.client.wait_for_end() => reason,
        reason = pings => reason,
        reason = rollbacks => reason,
    }
}
