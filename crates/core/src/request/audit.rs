//! Connects requests with the audit devices: starts the devices of this node, and writes the entries of requests and
//! responses.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, MutexGuard};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::Core;
use crate::request::authorize::{AuthorizedRequest, Caller};
use crate::request::related_paths;
use holdfast_backend::Backend;
use holdfast_backend::logical::route::{AuditMode, OperationSpec};
use holdfast_backend::logical::{Error, Operation, Request, Response, Result};
use holdfast_backend::token::{self, Salt};
use holdfast_base::records::codec::{self, Record};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema;
use holdfast_base::runtime::Runtime;
use holdfast_base::runtime::shares::TenantId;
use holdfast_base::sync::Mutex;
use holdfast_base::telemetry::{LogThrottle, Metrics};
use holdfast_kv::kv2::Kv2;
use holdfast_node::audit::broker::{DeviceSpec, REMEDY};
use holdfast_node::audit::entry::{IssuedToken, ResponseDetails};
use holdfast_node::audit::{
    Broker, Definition, DefinitionSource, DeviceLimits, EmergencyDevice, Event, LoggedRequest, MountInfo, Options,
    Outcome, RequestDetails,
};
use holdfast_node::lease;
use holdfast_node::lease::keys::DueTime;
use holdfast_node::mounts::table::{Mount, MountClass, TuneValue};
use holdfast_node::state::UnsealedKeys;
use holdfast_node::state::views::{Table, TableView};
use holdfast_node::token_store;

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
}

/// Name of the setting with the devices that the API enabled.
pub(crate) const DEVICES: &str = "audit-devices";

/// Name of the setting with the request headers to log.
pub(crate) const HEADERS: &str = "audit-headers";

/// Devices that the API enabled, in one record.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct StoredDevices(pub Vec<Definition>);

impl Record for StoredDevices {
    const NAME: &'static str = "setting";
}

/// Name of the setting with the [`ImportedSalts`].
pub(crate) const IMPORTED_SALTS: &str = "imported-audit-salts";

/// The salts that devices had in Vault or OpenBao, by [`Definition::salt_id`]. With them old and new logs have the same
/// hashes.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct ImportedSalts(pub BTreeMap<[u8; 16], String>);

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
pub(crate) struct StoredHeaders(pub BTreeMap<String, bool>);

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
    headers: Vec<(String, bool)>,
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

    fn lock_state(&self) -> MutexGuard<'_, LocalAuditState> {
        self.local.lock()
    }

    /// Starts and stops devices according to the configuration and the cluster's settings. A sealed node has no
    /// `table`, and uses the configuration alone.
    fn sync_devices(&self, runtime: &Runtime, table: Option<&Arc<AuditTable>>, salt: Option<&Salt>) {
        let mut own = self.lock_state();
        let is_applied = match (&own.applied, table) {
            (Some(Some(applied)), Some(table)) => Arc::ptr_eq(applied, table),
            // A sealed node keeps the devices that it had before.
            (Some(_), None) => true,
            _ => false,
        };
        if is_applied {
            return;
        }
        let of_node = own.settings.local_devices();
        let is_replaced =
            |path: &str| own.settings.stand_in.is_some() || of_node.iter().any(|device| device.path == path);
        let enabled = table.iter().flat_map(|table| &table.devices).filter(|device| !is_replaced(&device.path));
        let mut wanted = Vec::new();
        for definition in of_node.iter().chain(enabled) {
            // The limits for devices of the API were checked on the node that enabled the device. Since then, any
            // tool may have emptied or moved its file.
            match Options::parse(&definition.kind, &definition.options, DefinitionSource::Config) {
                Ok(options) => {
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

/// Returns the salt of a device. It is made from the cluster's salt, so that all nodes have the same hashes and
/// definitions hold no secret.
pub(crate) fn device_salt(salt: &Salt, device: &Definition) -> [u8; 32] {
    salt.hash(&format!("audit device\n{}\n{}", hex::encode(device.salt_id), device.path))
}

/// Time for which the devices must work, or fail, before [`Core::can_audit`] changes.
const ABLE_PAUSE: Duration = Duration::from_secs(3);

/// The share of the audit queues for requests without a valid token. Their paths do not count, because any client could
/// then fill the share of any tenant. No tenant has this number, which is that of the root.
const ANONYMOUS: TenantId = TenantId(schema::NAMESPACE_ROOT);

const SHARE_FULL: &str =
    "quota exceeded: too many audit entries of this tenant, or of requests without a token, wait to be written";

/// Proof that an audit device has accepted the entry of a request, with the data for the entry of its response.
pub(crate) struct AuditReceipt {
    logged: LoggedRequest,
    caller: Option<Arc<token::Entry>>,
    identity_policies: Vec<String>,
    mount: Option<Arc<Mount>>,
    operation: Operation,
    table: Option<Arc<AuditTable>>,
    names_refusal: bool,
    /// The token in the response of the latest attempt.
    pub(super) issued: Option<Box<IssuedToken>>,
    has_wrong_credentials: AtomicBool,
}

impl AuditReceipt {
    /// Notes that an auth method has refused a password or a similar credential.
    pub(crate) fn note_wrong_credentials(&self) {
        self.has_wrong_credentials.store(true, Ordering::Relaxed);
    }

    /// Returns whether the entry says that the request was refused.
    pub(crate) fn names_refusal(&self) -> bool {
        self.names_refusal
    }

    fn event<'a>(&'a self, core: &Core, request: &'a Request, refusal: Option<&'a Error>) -> Event<'a> {
        Event {
            time: core.runtime.clock.now(),
            request,
            operation: self.operation,
            caller: self.caller.as_deref(),
            identity_policies: &self.identity_policies,
            mount: self.mount.as_deref().map(|mount| mount_info(mount, &request.path)),
            refusal,
            headers: self.table.as_deref().map_or(&[], |table| &table.headers),
        }
    }
}

/// Fields of a move or copy of KV secrets that are not hashed. They are paths, which the entries of other requests have
/// in plain text too.
static TRANSFER_PATHS: LazyLock<[String; 2]> = LazyLock::new(|| ["source", "destination"].map(String::from));

/// The folder of a search, which is not hashed for the same reason.
static SEARCH_PATH: LazyLock<[String; 1]> = LazyLock::new(|| ["path".into()]);

/// Returns whether the body of a request or its response may be a secret as a whole. That includes a secret that a client
/// sends to a mistyped mount, or to KV version 2 in the form of version 1.
fn has_user_data(mount: Option<&Mount>, request: &Request) -> bool {
    let Some(mount) = mount else { return !request.path.starts_with("sys/") };
    let is_declared = |name: &String| Kv2.endpoints().iter().flat_map(|row| row.fields).any(|field| field.name == name);
    match mount.kind.as_str() {
        "kv" => !mount.is_versioned_kv() || !request.data.keys().all(is_declared),
        "cubbyhole" => true,
        _ => matches!(request.path.trim_end_matches('/'), "sys/wrapping/wrap" | "sys/wrapping/unwrap"),
    }
}

/// Returns whether a mount's list of plain fields would put tokens of other namespaces into the log. Requests to a child's
/// token mount can contain them, so its administrators must not choose these fields.
pub(crate) fn reveals_foreign_tokens(mount: &Mount, plain_fields: &[String]) -> bool {
    mount.kind == "token"
        && !NamespaceId::new(mount.namespace).is_root()
        && plain_fields.iter().any(|name| ["id", "token"].contains(&name.as_str()))
}

fn mount_info<'a>(mount: &'a Mount, path: &str) -> MountInfo<'a> {
    let names = |key: &str| match mount.tune.get(key) {
        _ if related_paths::is_transfer(path) => TRANSFER_PATHS.as_slice(),
        // The tuning of a migrated mount was not checked.
        Some(TuneValue::List(names)) if !reveals_foreign_tokens(mount, names) => names.as_slice(),
        _ => &[],
    };
    MountInfo {
        path: &mount.path,
        kind: &mount.kind,
        accessor: &mount.accessor,
        class: if mount.class == MountClass::Auth { "auth" } else { "secret" },
        plain_request_keys: match path.trim_end_matches('/') {
            "sys/kv/search" => SEARCH_PATH.as_slice(),
            _ => names("audit_non_hmac_request_keys"),
        },
        plain_response_keys: names("audit_non_hmac_response_keys"),
    }
}

/// Returns the accessors of the tokens that a response contains, without a token that was only renewed.
fn issued_accessors(renews: bool, response: &Response) -> Vec<String> {
    let mut accessors = Vec::new();
    if !renews {
        accessors.extend(response.auth.as_ref().map(|auth| auth.accessor.clone()));
    }
    if let Some(info) = &response.wrap_info {
        accessors.push(info.accessor.clone());
        accessors.extend(info.wrapped_accessor.clone());
    }
    accessors.retain(|accessor| !accessor.is_empty());
    accessors
}

impl Core {
    /// Starts and stops devices after a change of the cluster's settings. Returns the settings, or `None` on a sealed
    /// node.
    pub(crate) async fn sync_audit_devices(&self, unsealed: Option<&UnsealedKeys>) -> Result<Option<Arc<AuditTable>>> {
        let Some(unsealed) = unsealed else {
            self.auditing.sync_devices(&self.runtime, None, None);
            return Ok(None);
        };
        let table = self.auditing.table.get(self.raft.state(), &unsealed.keyring).await?;
        self.auditing.sync_devices(&self.runtime, Some(&table), Some(&unsealed.secrets.salt));
        Ok(Some(table))
    }

    /// Applies the settings of a configuration that was reloaded.
    pub fn reload_audit(&self, settings: AuditSettings) {
        let mut own = self.auditing.lock_state();
        own.is_emergency_logged = own.is_emergency_logged && own.settings.stand_in == settings.stand_in;
        own.settings = settings;
        own.applied = None;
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
    /// [`ABLE_PAUSE`] do not count.
    pub(crate) async fn can_audit(&self) -> bool {
        let unsealed = match self.node.cached_secrets() {
            Some(_) => self.node.require_unsealed().await.ok(),
            None => None,
        };
        let _ = self.sync_audit_devices(unsealed.as_ref()).await;
        let (now, able) = (self.runtime.clock.boot(), self.auditing.broker.can_audit());
        let is_proven = !able && self.auditing.broker.are_devices_late();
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

    /// Writes the audit entry of a request, before the request is carried out or refused.
    ///
    /// # Errors
    /// If no device accepts the entry.
    pub(crate) async fn audit_request(
        &self,
        unsealed: Option<&UnsealedKeys>,
        request: &Request,
        audit: AuditMode,
        caller: Option<&Caller>,
        mount: Option<&Arc<Mount>>,
        authorized: &Result<AuthorizedRequest>,
    ) -> Result<AuditReceipt> {
        let table = self.sync_audit_devices(unsealed).await?;
        let audited = AuditReceipt {
            logged: LoggedRequest::default(),
            caller: caller.map(|caller| Arc::clone(&caller.entry)),
            identity_policies: caller.map(|caller| caller.identity.policies.clone()).unwrap_or_default(),
            mount: mount.cloned(),
            operation: authorized.as_ref().map_or(request.operation, |authorized| authorized.operation),
            table,
            names_refusal: authorized.is_err(),
            issued: None,
            has_wrong_credentials: AtomicBool::new(false),
        };
        self.log_request(unsealed, request, audit, audited, caller, authorized.as_ref().map(Some)).await
    }

    /// Writes the audit entry of a request that needs no token, or that failed before its token was checked.
    pub(crate) async fn audit_before_auth(
        &self,
        request: &Request,
        audit: AuditMode,
        refusal: Option<&Error>,
    ) -> Result<AuditReceipt> {
        let unsealed = self.node.require_unsealed().await.ok();
        let mount = match &unsealed {
            Some(unsealed) => self.route_of(unsealed, request).await.map(|routed| routed.mount),
            None => None,
        };
        let table = self.sync_audit_devices(unsealed.as_ref()).await?;
        let operation = request.operation;
        let audited = AuditReceipt {
            logged: LoggedRequest::default(),
            caller: None,
            identity_policies: Vec::new(),
            mount,
            operation,
            table,
            names_refusal: refusal.is_some(),
            issued: None,
            has_wrong_credentials: AtomicBool::new(false),
        };
        self.log_request(unsealed.as_ref(), request, audit, audited, None, refusal.map_or(Ok(None), Err)).await
    }

    async fn log_request(
        &self,
        unsealed: Option<&UnsealedKeys>,
        request: &Request,
        audit: AuditMode,
        mut audited: AuditReceipt,
        caller: Option<&Caller>,
        verdict: std::result::Result<Option<&AuthorizedRequest>, &Error>,
    ) -> Result<AuditReceipt> {
        let lower_groups = caller.map(|caller| caller.lower_groups.as_slice()).unwrap_or_default();
        let mut details = RequestDetails::default();
        details.has_user_data = has_user_data(audited.mount.as_deref(), request);
        for level in lower_groups.iter().filter(|level| !level.policies.is_empty()) {
            details.namespace_policies.insert(level.path.clone(), level.policies.clone());
        }
        if let (Some(unsealed), Some(caller)) = (unsealed, &audited.caller) {
            let found = self.mounts.namespaces.get(unsealed, NamespaceId::new(caller.namespace)).await?;
            let child = found.filter(|found| !found.is_root());
            details.tenant = child.as_ref().and_then(|child| Some(child.tenant()?.id));
            details.caller_namespace = child.map(|child| (child.public_id().to_string(), child.path().to_string()));
        } else {
            details.tenant = Some(ANONYMOUS);
        }
        if let (Some(unsealed), Ok(Some(authorized))) = (unsealed, verdict)
            && caller.is_some()
            && self.auditing.broker.is_on()
        {
            details.acl = Some(Arc::clone(&authorized.acl));
            details.caseless.clone_from(&authorized.caseless);
            for level in lower_groups {
                let found = Box::pin(self.mounts.namespaces.get(unsealed, level.namespace)).await?;
                let id = found.map(|found| found.public_id().to_string()).unwrap_or_default();
                details.lower_namespaces.push((id, level.path.clone()));
            }
        }
        let refusal = verdict.err();
        details.related = match unsealed {
            Some(unsealed) => related_paths::find(&self.mounts, unsealed, request).await?,
            None => Vec::new(),
        };
        match self.auditing.broker.log_request(&audited.event(self, request, refusal), details).await {
            Ok(logged) => audited.logged = logged,
            Err(refused) if audit == AuditMode::Later => {
                let (path, from) = (&request.path, &request.client.address);
                let by = audited.caller.as_ref().map(|caller| caller.display_name.as_str()).unwrap_or_default();
                tracing::error!(
                    request_id = request.id,
                    %from,
                    by,
                    "{path}: audit entry of the request not written yet: {refused}"
                );
            }
            Err(refused) if refused.is_share_full() => {
                return Err(Error::TooMany { message: SHARE_FULL.into(), headers: vec![("Retry-After", "1".into())] });
            }
            Err(refused) => return Err(Error::Unavailable(refused.to_string())),
        }
        Ok(audited)
    }

    /// Writes the audit entry of a response. Returns the response to send, which is an error if no device accepts the
    /// entry.
    pub(crate) async fn audit_outcome(
        &self,
        request: &Request,
        verb: Option<&OperationSpec>,
        audited: Option<&AuditReceipt>,
        outcome: Result<Response>,
    ) -> Result<Response> {
        let audit = verb.map_or(AuditMode::Strict, |verb| verb.audit);
        // Without devices there is nothing to write, unless this request has enabled the first one.
        if !self.auditing.broker.is_on() && audit != AuditMode::Devices {
            return outcome;
        }
        let early;
        let audited = match (audited, &outcome) {
            (Some(audited), _) => audited,
            // The active node serves the request and writes the entries.
            (None, Err(Error::Standby)) => return outcome,
            (None, outcome) => {
                early = Box::pin(self.audit_before_auth(request, audit, outcome.as_ref().err())).await?;
                &early
            }
        };
        if audit == AuditMode::Devices
            && let Ok(unsealed) = self.node.require_unsealed().await
        {
            // A new device logs the response to the request that enabled it.
            let _ = self.sync_audit_devices(Some(&unsealed)).await;
        }
        let event = audited.event(self, request, None);
        let shown: Outcome<'_> = outcome.as_ref();
        let has_wrong_credentials = audited.has_wrong_credentials.load(Ordering::Relaxed);
        let facts = ResponseDetails { issued: audited.issued.as_deref(), has_wrong_credentials };
        let written = self.auditing.broker.log_response(&event, &audited.logged, shown, facts).await;
        match written {
            // The active node answers the request and writes its own entries.
            Err(_) if matches!(outcome, Err(Error::Standby)) => outcome,
            Err(refused) if outcome.is_ok() && audit == AuditMode::AnswerLater => {
                let path = &request.path;
                tracing::error!(
                    request_id = request.id,
                    "{path}: audit entry of the response not written yet: {refused}"
                );
                outcome
            }
            Err(refused) if audit != AuditMode::Later => {
                Err(Box::pin(self.withhold_response(request, verb, outcome, refused.to_string())).await)
            }
            _ => outcome,
        }
    }

    /// Revokes tokens and a lease that were just created.
    async fn revoke_issued_credentials(
        &self,
        request: &Request,
        accessors: &[String],
        lease: Option<&str>,
    ) -> Result<()> {
        for _ in 0..self.runtime.limits.conflict_retries {
            let unsealed = self.node.require_unsealed().await?;
            let namespace = self.mounts.namespaces.of_request(&unsealed, request).await?;
            let (mut txn, salt) = (self.state.begin_in(&unsealed, namespace.id()), &unsealed.secrets.salt);
            for accessor in accessors {
                if let Some((hash, entry)) = token_store::find_by_accessor(&mut txn, salt, accessor).await? {
                    token_store::revoke(&mut txn, salt, &hash, &entry);
                }
            }
            if let Some(id) = lease
                && let Some(lease) = lease::store::get(&mut txn, id).await?
            {
                lease::store::request_revocation(&mut txn, &lease.mount, id, DueTime::Now);
            }
            match self.state.commit(txn).await {
                Err(Error::Conflict) => {}
                done => return done,
            }
        }
        Err(Error::Conflict)
    }

    /// Replaces a response that no audit device has logged by an error, and revokes the tokens and the lease in it.
    async fn withhold_response(
        &self,
        request: &Request,
        verb: Option<&OperationSpec>,
        outcome: Result<Response>,
        reason: String,
    ) -> Error {
        let renews = verb.is_some_and(|verb| verb.renews);
        let reads = matches!(request.operation, Operation::Read | Operation::List | Operation::Scan | Operation::Help);
        match outcome {
            Err(error @ (Error::Unknown(_) | Error::Internal(_))) => error,
            // The reason of a refusal is information too, so it is not sent.
            Err(_) => Error::Unavailable(reason),
            Ok(response) => {
                let accessors = issued_accessors(renews, &response);
                // A renewed lease stays valid: its client had it before.
                let lease = response.lease.as_ref().filter(|_| !renews);
                if (!accessors.is_empty() || lease.is_some())
                    && let Err(error) =
                        self.revoke_issued_credentials(request, &accessors, lease.map(|lease| lease.id.as_str())).await
                {
                    tracing::error!(
                        request_id = request.id,
                        %error,
                        "could not revoke the tokens or lease of a withheld response; they are valid until they expire"
                    );
                }
                match reads && response.auth.is_none() && response.wrap_info.is_none() && response.lease.is_none() {
                    true => Error::Unavailable(reason),
                    false => Error::Unknown(reason),
                }
            }
        }
    }
}
