//! The table of audit devices: starts and stops the devices of this node, as the configuration and the cluster's settings say.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::Core;
use holdfast_backend::logical::Result;
use holdfast_backend::token::Salt;
use holdfast_base::records::codec::{self, Record};
use holdfast_base::records::schema;
use holdfast_base::runtime::Runtime;
use holdfast_base::runtime::path_advice::persistent_log_path;
use holdfast_base::sync::Mutex;
use holdfast_base::telemetry::{LogThrottle, Metrics};
use holdfast_node::audit::broker::{DeviceSpec, REMEDY};
use holdfast_node::audit::options::Target;
use holdfast_node::audit::{Broker, Definition, DefinitionSource, DeviceLimits, EmergencyDevice, Options};
use holdfast_node::state::UnsealedKeys;
use holdfast_node::state::views::{Table, TableView};

/// Settings of the audit log, from the configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditSettings {
    /// This node's own devices. They replace devices of the cluster at the same path.
    pub devices: Vec<Definition>,
    /// Files and addresses that devices enabled by the API may write to.
    pub confines: DeviceLimits,
    /// The emergency device: an operator configured it to replace the cluster's devices on this node.
    pub stand_in: Option<EmergencyDevice>,
}

impl AuditSettings {
    /// Returns the devices that only this node has.
    fn local_devices(&self) -> Vec<Definition> {
        self.devices.iter().cloned().chain(self.stand_in.as_ref().map(EmergencyDevice::definition)).collect()
    }

    /// Returns the devices of a node with these settings, in a cluster that has enabled `of_cluster`.
    fn all_devices(&self, of_cluster: &[Definition]) -> Vec<Definition> {
        let local = self.local_devices();
        let is_replaced = |path: &str| self.stand_in.is_some() || local.iter().any(|device| device.path == path);
        local.iter().chain(of_cluster.iter().filter(|device| !is_replaced(&device.path))).cloned().collect()
    }
}

/// Name of the setting with the devices that the API enabled.
pub const DEVICES: &str = "audit-devices";

/// Name of the setting with the request headers to log.
pub const HEADERS: &str = "audit-headers";

/// Devices that the API enabled, in one record.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct StoredDevices(pub Vec<Definition>);

impl Record for StoredDevices {
    const NAME: &'static str = "setting";
}

/// Name of the setting with the [`ImportedSalts`].
pub const IMPORTED_SALTS: &str = "imported-audit-salts";

/// The salts that devices had in Vault or OpenBao, by [`Definition::salt_id`]. With them old and new logs have the same
/// hashes.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct ImportedSalts(pub BTreeMap<[u8; 16], String>);

impl Record for ImportedSalts {
    const NAME: &'static str = "setting";
}

impl std::fmt::Debug for ImportedSalts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ImportedSalts")
    }
}

/// Request headers to log, by name in lower case, and whether each is hashed. All are in one record.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct StoredHeaders(pub BTreeMap<String, bool>);

impl Record for StoredHeaders {
    const NAME: &'static str = "setting";
}

/// A setting, decoded if it is about the audit log.
#[derive(Clone, Debug)]
enum DecodedSetting {
    Devices(StoredDevices),
    Headers(StoredHeaders),
    Salts(ImportedSalts),
    Other,
}

/// Settings of the audit log that are stored in the cluster.
#[derive(Debug, Default)]
pub(crate) struct AuditTable {
    devices: Vec<Definition>,
    /// Names in lower case, and whether each value is hashed.
    pub(super) headers: Vec<(String, bool)>,
    imported_salts: ImportedSalts,
}

impl AuditTable {
    fn from_settings(all: Table<DecodedSetting>) -> AuditTable {
        let mut table = AuditTable::default();
        for found in all.into_values() {
            match (*found.record).clone() {
                DecodedSetting::Devices(StoredDevices(devices)) => table.devices = devices,
                DecodedSetting::Headers(StoredHeaders(headers)) => table.headers = headers.into_iter().collect(),
                DecodedSetting::Salts(salts) => table.imported_salts = salts,
                DecodedSetting::Other => {}
            }
        }
        table
    }
}

fn decode_setting(key: &[u8], bytes: &[u8]) -> Result<DecodedSetting> {
    let is = |name: &str| key == schema::key(schema::Kind::Setting, name.as_bytes());
    Ok(match () {
        () if is(DEVICES) => DecodedSetting::Devices(codec::decode(key, bytes)?),
        () if is(HEADERS) => DecodedSetting::Headers(codec::decode(key, bytes)?),
        () if is(IMPORTED_SALTS) => DecodedSetting::Salts(codec::decode(key, bytes)?),
        () => DecodedSetting::Other,
    })
}

/// The audit devices of this node, and the settings that they were started with.
pub struct AuditDevices {
    pub(crate) broker: Broker,
    table: TableView<DecodedSetting, AuditTable>,
    local: Mutex<LocalAuditState>,
    /// Limits the log lines about devices with invalid options.
    throttle: LogThrottle,
}

struct LocalAuditState {
    settings: AuditSettings,
    /// The devices of the cluster, as last read. A sealed node keeps them.
    of_cluster: Vec<Definition>,
    /// Whether the use of the emergency device was written to its log.
    is_emergency_logged: bool,
    /// The cluster's settings that the running devices were started with. The inner `None` means that they could not be
    /// read.
    applied: Option<Option<Arc<AuditTable>>>,
    /// Random salt for hashes until the cluster's salt can be read. These hashes match no others.
    salt: Salt,
    /// Whether this node is currently considered able to write audit entries.
    can_audit: bool,
    /// Time since which the devices contradict `can_audit` (boot time).
    contradicted_since: Option<Duration>,
}

impl AuditDevices {
    pub(crate) fn new(runtime: &Runtime, metrics: &Metrics, settings: AuditSettings) -> AuditDevices {
        let salt = Salt(runtime.entropy.bytes());
        AuditDevices {
            broker: Broker::new(runtime.clone(), metrics.clone()),
            table: TableView::new(schema::Kind::Setting, decode_setting, AuditTable::from_settings).with_prefixes(&[
                DEVICES,
                HEADERS,
                IMPORTED_SALTS,
            ]),
            local: Mutex::new(LocalAuditState {
                settings,
                of_cluster: Vec::new(),
                is_emergency_logged: false,
                applied: None,
                salt,
                can_audit: true,
                contradicted_since: None,
            }),
            throttle: LogThrottle::default(),
        }
    }

    /// Reads the settings again after a write to `key`; `None` means any key.
    pub(crate) fn mark_dirty(&self, key: Option<&[u8]>) {
        self.table.mark_dirty(key);
    }

    /// Returns the devices that only this node has.
    pub(crate) fn local_devices(&self) -> Vec<Definition> {
        self.lock_state().settings.local_devices()
    }

    /// Returns whether an emergency device replaces the cluster's devices on this node.
    pub(crate) fn has_emergency_device(&self) -> bool {
        self.lock_state().settings.stand_in.is_some()
    }

    pub(crate) fn device_limits(&self) -> DeviceLimits {
        self.lock_state().settings.confines.clone()
    }

    pub(super) fn settings(&self) -> AuditSettings {
        self.lock_state().settings.clone()
    }

    /// Returns the devices that this node would have with other settings.
    pub(super) fn devices_with(&self, settings: &AuditSettings) -> Vec<Definition> {
        settings.all_devices(&self.lock_state().of_cluster)
    }

    pub(super) fn replace_settings(&self, settings: AuditSettings) {
        let mut own = self.lock_state();
        own.is_emergency_logged = own.is_emergency_logged && own.settings.stand_in == settings.stand_in;
        own.settings = settings;
        own.applied = None;
    }

    fn lock_state(&self) -> MutexGuard<'_, LocalAuditState> {
        self.local.lock()
    }

    /// Starts and stops devices according to the configuration and the cluster's settings. A sealed node has no
    /// `table`.
    fn sync_devices(&self, core: &Core, table: Option<&Arc<AuditTable>>, salt: Option<&Salt>) {
        let (runtime, mut own) = (&core.runtime, self.lock_state());
        let is_applied = match (&own.applied, table) {
            (Some(Some(applied)), Some(table)) => Arc::ptr_eq(applied, table),
            // A sealed node keeps the devices that it had before.
            (Some(_), None) => true,
            _ => false,
        };
        if is_applied {
            return;
        }
        if let Some(table) = table {
            own.of_cluster.clone_from(&table.devices);
        }
        let mut wanted = Vec::new();
        for definition in &own.settings.all_devices(&own.of_cluster) {
            // The limits for devices of the API were checked on the node that enabled the device. Since then, any
            // tool may have emptied or moved its file.
            match Options::parse(&definition.kind, &definition.options, DefinitionSource::Config) {
                Ok(mut options) => {
                    leave_private_tmp(core, &definition.path, &mut options);
                    let (signs, salt) = (salt.is_some(), device_salt(salt.unwrap_or(&own.salt), definition));
                    wanted.push(DeviceSpec { definition: definition.clone(), options, salt, signs });
                }
                Err(error) if self.throttle.allows(&runtime.clock, &definition.path) => {
                    tracing::error!(device = definition.path, "audit device not started: {error}");
                }
                Err(_) => {}
            }
        }
        self.broker.set_devices(wanted, table.map_or(&BTreeMap::new(), |table| &table.imported_salts.0));
        if let Some(stand_in) = own.settings.stand_in.as_ref().filter(|_| !own.is_emergency_logged) {
            self.broker.log_notice("override", &json!(stand_in));
            tracing::warn!("this node has an emergency audit device: it {}", stand_in.definition().description);
        }
        own.is_emergency_logged = true;
        own.applied = Some(table.cloned());
    }
}

/// Directs a synced file that systemd would delete to the unit's `LogsDirectory=`. The API refuses such a path, but the
/// configuration, an earlier release or another cluster's snapshot may name it.
fn leave_private_tmp(core: &Core, device: &str, options: &mut Options) {
    let logs = core.mounts.environment().get("LOGS_DIRECTORY").and_then(|all| all.split(':').next());
    if let (Target::File(file), Some(logs)) = (&mut options.target, logs)
        && file.sync
        && let Some(path) = persistent_log_path(&core.raft.disk().for_audit_logs(), &file.path, Path::new(logs))
    {
        let (old, new) = (file.path.display(), path.display());
        tracing::warn!(device, "systemd would delete the audit log {old} at each stop: writing to {new} instead");
        file.path = path;
    }
}

/// Returns the salt of a device. It is made from the cluster's salt, so that all nodes have the same hashes and
/// definitions hold no secret.
fn device_salt(salt: &Salt, device: &Definition) -> [u8; 32] {
    salt.hash(&format!("audit device\n{}\n{}", hex::encode(device.salt_id), device.path))
}

/// Time for which the devices must work, or fail, before [`Core::can_audit`] changes.
const ABLE_PAUSE: Duration = Duration::from_secs(3);

impl Core {
    /// Starts and stops devices after a change of the cluster's settings. Returns the settings, or `None` on a sealed
    /// node.
    pub(crate) async fn sync_audit_devices(&self, unsealed: Option<&UnsealedKeys>) -> Result<Option<Arc<AuditTable>>> {
        let Some(unsealed) = unsealed else {
            self.auditing.sync_devices(self, None, None);
            return Ok(None);
        };
        let table = self.auditing.table.get(self.raft.state(), &unsealed.keyring).await?;
        self.auditing.sync_devices(self, Some(&table), Some(&unsealed.secrets.salt));
        Ok(Some(table))
    }

    /// Does the same without a request, on a sealed or an unsealed node.
    pub(super) async fn refresh_audit_devices(&self) {
        let unsealed = match self.node.cached_secrets() {
            Some(_) => self.node.require_unsealed().await.ok(),
            None => None,
        };
        let _ = self.sync_audit_devices(unsealed.as_ref()).await;
    }

    /// Reopens all audit files, after a log rotation.
    pub fn reopen_audit(&self) {
        self.auditing.broker.reopen();
    }

    /// Waits until the audit devices have written all entries, at most for the time `within`.
    pub async fn drain_audit(&self, within: Duration) {
        self.auditing.broker.drain(within).await;
    }

    /// Returns whether this node can write audit entries, which an active node must. Failures shorter than
    /// [`ABLE_PAUSE`] do not count, unless the devices hang.
    pub(crate) async fn can_audit(&self) -> bool {
        self.refresh_audit_devices().await;
        let (now, able) = (self.runtime.clock.boot(), self.auditing.broker.can_audit());
        // If their common collector hangs, each successor would otherwise add its pause to the time of passing health checks.
        let deadlines = || if self.raft.has_auditless_peer() { 1 } else { 2 };
        let is_proven = !able && self.auditing.broker.have_devices_missed(deadlines());
        let mut own = self.auditing.lock_state();
        if able == own.can_audit {
            own.contradicted_since = None;
        } else if is_proven || now.saturating_sub(*own.contradicted_since.get_or_insert(now)) >= ABLE_PAUSE {
            own.can_audit = able;
            own.contradicted_since = None;
            match able {
                true => tracing::info!("an audit device accepts entries again: this node may become active"),
                false => tracing::error!("no audit device accepts entries: another node must become active{REMEDY}"),
            }
        }
        own.can_audit
    }
}
