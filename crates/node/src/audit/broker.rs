//! Writes audit entries to all devices of this node. An entry is accepted as soon as one file has synced it. If no such
//! file takes it, any other device is enough.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde_json::Value;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::definition::Definition;
use super::device::{Acceptance, Device, Owner, Refusal, RefusalReasons, WriteAck};
use super::entry::{self, Event, LoggedRequest, Outcome, RelatedPath, RequestDetails, ResponseDetails};
use super::filter::EntryFilter;
use super::options::Options;
use super::redact::Redactor;
use holdfast_backend::logical::data_text;
use holdfast_base::limits;
use holdfast_base::runtime::delay::{DelayPoint, delay};
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::runtime::meter::run_in_slot;
use holdfast_base::runtime::{Offload, Runtime};
use holdfast_base::sync::RwLock;
use holdfast_base::telemetry::{Metric, Metrics};
use holdfast_base::text::json;

type Devices = Arc<Vec<Arc<Device>>>;

/// Audit devices of this node.
pub struct Broker {
    runtime: Runtime,
    metrics: Metrics,
    devices: RwLock<Devices>,
    /// Number for the next device.
    next_device_id: AtomicU64,
    /// Limits the devices that are tested at the same time, before they are enabled.
    test_permits: Arc<Semaphore>,
}

/// Permit to test a device that is not enabled yet.
pub type DeviceTestPermit = OwnedSemaphorePermit;

/// No device has accepted an entry. The text has the reason of each device.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no audit device accepts entries: {reasons}")]
pub struct AuditError {
    reasons: String,
    is_share_full: bool,
}

impl AuditError {
    /// Returns whether a working device refused the entry because its tenant has filled its share of the queue.
    pub fn is_share_full(&self) -> bool {
        self.is_share_full
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeviceHealth {
    pub path: String,
    /// Why the device does not accept entries now.
    pub trouble: Option<String>,
    /// Number of entries that the device lost since this process started.
    pub missed: u64,
    /// Free bytes of the device's disk, if it writes to a file.
    pub free: Option<u64>,
    /// Public key that verifies the checkpoints in the log, if it has a hash chain.
    pub chain_key: Option<String>,
}

/// A device that this node uses.
pub struct RunningDevice {
    pub definition: Definition,
    pub options: Options,
    /// Whether requests can rely on it, judged by its last write.
    pub works: bool,
}

/// Definition of a device to run, with its checked options and its salt.
pub struct DeviceSpec {
    pub definition: Definition,
    /// The options of the definition, checked.
    pub options: Options,
    /// Salt for the hashes of the device.
    pub salt: [u8; 32],
    /// Whether to sign checkpoints. Only with the cluster's salt, because other salts are lost and could
    /// not verify them later.
    pub signs: bool,
}

impl DeviceSpec {
    /// Returns a device for a test, which hashes nothing. It signs no checkpoint, so the enabled device continues after it.
    fn for_test(definition: &Definition, options: &Options) -> DeviceSpec {
        DeviceSpec { definition: definition.clone(), options: options.clone(), salt: [0; 32], signs: false }
    }
}

impl Broker {
    /// Creates a broker without devices, which accepts every entry.
    pub fn new(runtime: Runtime, metrics: Metrics) -> Broker {
        let trials = Arc::new(Semaphore::new(limits::AUDIT_TRIALS));
        Broker { runtime, metrics, devices: RwLock::default(), next_device_id: AtomicU64::new(1), test_permits: trials }
    }

    /// Starts and stops devices, so that exactly these run. Unchanged devices keep running.
    /// A device whose [`Definition::salt_id`] is in `imported` makes its hashes with that salt,
    /// which it had in Vault or OpenBao.
    pub fn set_devices(&self, wanted: Vec<DeviceSpec>, imported: &BTreeMap<[u8; 16], String>) {
        let finish = |mut device: Device| {
            if let Some(salt) = imported.get(&device.definition.salt_id) {
                device.redactor = super::redact::Redactor::with_salt(salt.as_bytes(), &device.options);
            }
            Arc::new(device)
        };
        let mut devices = self.devices.write();
        let known: BTreeMap<String, Arc<Device>> =
            devices.iter().map(|device| (device.definition.path.clone(), Arc::clone(device))).collect();
        let device = |wanted: DeviceSpec| match known.get(&wanted.definition.path) {
            Some(known) if known.matches_spec(&wanted) && known.salt == wanted.salt => Arc::clone(known),
            Some(known) if known.matches_spec(&wanted) => finish(known.with_salt(self.allocate_device_id(), wanted)),
            _ => finish(self.start_device(wanted, None)),
        };
        *devices = Arc::new(wanted.into_iter().map(device).collect());
    }

    fn allocate_device_id(&self) -> u64 {
        self.next_device_id.fetch_add(1, Ordering::Relaxed)
    }

    fn start_device(&self, wanted: DeviceSpec, trial: Option<DeviceTestPermit>) -> Device {
        Device::start(self.allocate_device_id(), wanted, &self.runtime, &self.metrics, trial)
    }

    /// Returns a permit to test a device. Returns `None` if too many earlier tests still hang: a hanging disk blocks a
    /// thread until it answers, even after the client has given up, and the enabled devices need threads too.
    pub fn acquire_test_permit(&self) -> Option<DeviceTestPermit> {
        Arc::clone(&self.test_permits).try_acquire_owned().ok()
    }

    /// Writes a test entry to a device that is not enabled yet.
    ///
    /// # Errors
    /// If the device did not accept the entry, with the reason.
    pub async fn test_device(&self, definition: &Definition, options: &Options) -> Result<(), AuditError> {
        let deadline = options.write_timeout * 2;
        let trial = self
            .acquire_test_permit()
            .ok_or_else(|| AuditError { reasons: OTHERS_HANG.into(), is_share_full: false })?;
        let device = self.start_device(DeviceSpec::for_test(definition, options), Some(trial));
        let (vote, accepted) = WriteAck::new();
        let notice = entry::notice_line(self.runtime.clock.now(), "request", "sys/audit/test", None);
        device.enqueue(notice, Owner::Root, Some(&vote));
        drop(vote);
        match tokio::time::timeout(deadline, accepted).await {
            Ok(Ok(Ok(()))) => Ok(()),
            Ok(Ok(Err(reasons))) => Err(audit_error(std::slice::from_ref(&device), &reasons)),
            _ => Err(audit_error(std::slice::from_ref(&device), &[])),
        }
    }

    /// Checks that a device could write now, whether it runs or not. It adds no entry, which could break the hash chain of a
    /// running device.
    ///
    /// # Errors
    /// The reason why the device accepts no entries.
    pub async fn check_device(&self, definition: &Definition, options: &Options) -> Result<(), String> {
        let running = self.devices().iter().find(|device| device.definition == *definition).cloned();
        if let Some(device) = running {
            return device.check().await;
        }
        let trial = self.acquire_test_permit().ok_or(OTHERS_HANG)?;
        self.start_device(DeviceSpec::for_test(definition, options), Some(trial)).check().await
    }

    pub fn running_devices(&self) -> Vec<RunningDevice> {
        let devices = self.devices();
        let describe = |device: &Arc<Device>| RunningDevice {
            definition: device.definition.clone(),
            options: device.options.clone(),
            works: is_relied_on(&devices, device),
        };
        devices.iter().map(describe).collect()
    }

    /// Writes the entry of a request, before the request is served or refused. A deferred entry is only queued: its
    /// response, or [`Broker::confirm_request`], waits for it.
    ///
    /// # Errors
    /// If no device has accepted the entry. The request must not be served.
    pub async fn log_request(&self, event: &Event<'_>, details: RequestDetails) -> Result<LoggedRequest, AuditError> {
        let devices = self.devices();
        if devices.is_empty() {
            return Ok(LoggedRequest { details, ..LoggedRequest::default() });
        }
        let began = self.runtime.clock.boot();
        let (vote, accepted) = WriteAck::new();
        let mut logged =
            LoggedRequest { common_fields: Vec::with_capacity(devices.len()), details, ..LoggedRequest::default() };
        run_in_slot(
            &self.runtime.offload,
            logged.details.tenant.unwrap_or_default(),
            json::has_size(&event.request.data, LONG_BYTES),
            || {
                for device in select_devices(&devices, event, &logged.details.related) {
                    let common = entry::format_common_fields(event, &logged.details, &device.redactor);
                    device.defer(
                        entry::request_line(event, &common, &device.redactor),
                        logged.details.owner(event.request),
                        has_vote(&devices, device).then_some(&vote),
                    );
                    logged.common_fields.push((device.number, common));
                }
            },
        )
        .await;
        let is_deferred = logged.details.is_deferred && vote.has_copies();
        drop(vote);
        let result = if is_deferred {
            *logged.deferred.lock() = Some(accepted);
            Ok(())
        } else {
            devices.iter().for_each(|device| device.flush());
            self.wait_for_acceptance(&devices, accepted).await
        };
        self.record_metrics(
            began,
            &result,
            [Metric::AuditRequest, Metric::AuditRequestSeconds, Metric::AuditRequestFailures],
        );
        result.map(|()| logged)
    }

    /// Waits for the entry of a request, if it is still deferred.
    ///
    /// # Errors
    /// If no device has accepted the entry. The request must not change anything.
    pub async fn confirm_request(&self, logged: &LoggedRequest) -> Result<(), AuditError> {
        let Some(accepted) = logged.deferred.lock().take() else { return Ok(()) };
        let devices = self.devices();
        devices.iter().for_each(|device| device.flush());
        let result = self.wait_for_acceptance(&devices, accepted).await;
        result.inspect_err(|_| self.metrics.add(Metric::AuditRequestFailures, 1))
    }

    /// Writes the entry of a response, before the response is sent.
    ///
    /// # Errors
    /// If no device has accepted the entry. The response must not be sent.
    pub async fn log_response(
        &self,
        event: &Event<'_>,
        logged: &LoggedRequest,
        outcome: Outcome<'_>,
        facts: ResponseDetails<'_>,
    ) -> Result<(), AuditError> {
        let devices = self.devices();
        plant!("answers-unaudited", return Ok(()));
        if devices.is_empty() {
            return Ok(());
        }
        let began = self.runtime.clock.boot();
        let (vote, accepted) = WriteAck::new();
        let answer = outcome.ok();
        let is_long =
            answer.and_then(|answer| answer.data.as_ref()).is_some_and(|data| json::has_size(data, LONG_BYTES))
                || answer.and_then(data_text::get).is_some_and(is_text_slow_to_hash)
                || answer
                    .and_then(|answer| answer.raw.as_ref())
                    .is_some_and(|raw| !Offload::is_small_input(raw.body.len()));
        run_in_slot(&self.runtime.offload, logged.details.tenant.unwrap_or_default(), is_long, || {
            for device in select_devices(&devices, event, &logged.details.related) {
                let shown = logged.common_fields.iter().find(|(number, _)| *number == device.number);
                let line = match shown {
                    Some((_, common)) => {
                        entry::response_line(event, &logged.details, outcome, facts, common, &device.redactor)
                    }
                    // The device was added while the request was served.
                    None => {
                        let common = entry::format_common_fields(event, &logged.details, &device.redactor);
                        entry::response_line(event, &logged.details, outcome, facts, &common, &device.redactor)
                    }
                };
                device.enqueue(line, logged.details.owner(event.request), has_vote(&devices, device).then_some(&vote));
            }
        })
        .await;
        drop(vote);
        self.confirm_request(logged).await?;
        let result = self.wait_for_acceptance(&devices, accepted).await;
        self.record_metrics(
            began,
            &result,
            [Metric::AuditResponse, Metric::AuditResponseSeconds, Metric::AuditResponseFailures],
        );
        result
    }

    async fn wait_for_acceptance(&self, devices: &[Arc<Device>], accepted: Acceptance) -> Result<(), AuditError> {
        let accepted = accepted.await;
        delay(DelayPoint::Audit).await;
        let Err(reasons) = accepted.unwrap_or_else(|_| Err(RefusalReasons::new())) else { return Ok(()) };
        let mut error = audit_error(devices, &reasons);
        // If a device works, only this entry was refused.
        if !devices.iter().any(|device| is_relied_on(devices, device)) {
            error.reasons += REMEDY;
        }
        Err(error)
    }

    fn record_metrics(
        &self,
        began: Duration,
        result: &Result<(), AuditError>,
        [summary, histogram, failures]: [Metric; 3],
    ) {
        let took = self.runtime.clock.boot().saturating_sub(began);
        self.metrics.observe(summary, took);
        self.metrics.observe(histogram, took);
        if result.is_err() {
            self.metrics.add(failures, 1);
        }
    }

    /// Writes an entry of type `kind` about the audit log itself to all devices. Does not wait for it.
    pub fn log_notice(&self, kind: &str, said: &Value) {
        for device in self.devices().iter() {
            device.enqueue(
                entry::notice_line(self.runtime.clock.now(), kind, "sys/audit", Some(said)),
                Owner::Root,
                None,
            );
        }
    }

    /// Writes an entry of type `kind` to all devices, about an event at `path` that no client has asked for.
    ///
    /// # Errors
    /// If no device has accepted the entry.
    pub async fn log_event(&self, kind: &str, path: &str, said: &Value) -> Result<(), AuditError> {
        let devices = self.devices();
        if devices.is_empty() {
            return Ok(());
        }
        let (vote, accepted) = WriteAck::new();
        for device in devices.iter() {
            device.enqueue(
                entry::notice_line(self.runtime.clock.now(), kind, path, Some(said)),
                Owner::Root,
                has_vote(&devices, device).then_some(&vote),
            );
        }
        drop(vote);
        self.wait_for_acceptance(&devices, accepted).await
    }

    /// Returns whether the devices would accept all entries, judged by their last writes. If not, tells the
    /// devices to retry soon.
    pub fn can_audit(&self) -> bool {
        let devices = self.devices();
        let able = devices.is_empty()
            || devices
                .iter()
                .any(|device| device.options.choice.covers_all_entries() && is_relied_on(&devices, device));
        if !able {
            devices.iter().for_each(|device| device.retry_soon());
        }
        able
    }

    /// Returns whether any audit device is enabled.
    pub fn is_on(&self) -> bool {
        !self.devices().is_empty()
    }

    /// Calls `describe` with each device, and with whether the device accepts entries.
    pub fn map_devices<T>(&self, describe: impl Fn(&Definition, bool) -> T) -> Vec<T> {
        self.devices().iter().map(|device| describe(&device.definition, device.is_healthy())).collect()
    }

    pub fn health(&self) -> Vec<DeviceHealth> {
        let devices = self.devices();
        let all: Vec<_> = devices.iter().map(|device| device.health()).collect();
        let degraded = all.iter().filter(|device| device.trouble.is_some()).count();
        self.metrics.set(Metric::AuditDevicesDegraded, degraded as f64);
        match all.iter().filter_map(|device| device.free).min() {
            Some(free) => self.metrics.set(Metric::AuditFreeBytes, free as f64),
            // The last device with a file was removed.
            None => self.metrics.clear(Metric::AuditFreeBytes),
        }
        all
    }

    /// Returns the hash of a text in the log of the device at `path`; `None` if the device does not exist.
    pub fn hash(&self, path: &str, text: &str) -> Option<String> {
        self.redactors()
            .into_iter()
            .find(|(known, _)| known == path)
            .map(|(_, redactor)| redactor.hash(text.as_bytes()))
    }

    /// Returns the redactor of each device, by path.
    pub fn redactors(&self) -> Vec<(String, Redactor)> {
        self.devices().iter().map(|device| (device.definition.path.clone(), device.redactor.clone())).collect()
    }

    /// Reopens all log files, after a rotation.
    pub fn reopen(&self) {
        self.devices().iter().for_each(|device| device.reopen());
    }

    /// Waits until the devices have written their queued entries, at most for `within`.
    pub async fn drain(&self, within: Duration) {
        let devices = self.devices();
        devices.iter().for_each(|device| device.flush());
        let all = async {
            while devices.iter().any(|device| !device.is_idle()) {
                tokio::time::sleep(DRAIN_POLL).await;
            }
        };
        if tokio::time::timeout(within, all).await.is_err() {
            tracing::warn!("stopping before the audit devices have written all entries: some may be lost");
        }
    }

    fn devices(&self) -> Devices {
        Arc::clone(&self.devices.read())
    }

    /// Returns whether each unfiltered device has missed this number of deadlines in a row. Requests have then failed for seconds,
    /// although the end of a late write has counted as a recovery.
    pub fn have_devices_missed(&self, deadlines: u32) -> bool {
        let devices = self.devices();
        let is_needed = |device: &Device| device.options.choice.covers_all_entries() && has_vote(&devices, device);
        devices.iter().all(|device| !is_needed(device) || device.missed_deadlines() >= deadlines)
    }
}

/// Returns whether a write of `device` lets a request go on. UDP counts only on a node that has nothing better.
fn has_vote(devices: &[Arc<Device>], device: &Device) -> bool {
    device.options.notices_loss() || !devices.iter().any(|other| other.options.is_sufficient())
}

fn is_relied_on(devices: &[Arc<Device>], device: &Device) -> bool {
    has_vote(devices, device) && device.is_healthy()
}

/// Returns the devices for an entry: those that want it and have room in their queue. Includes the fallback device if
/// no other working device wants the entry.
fn select_devices<'a>(
    devices: &'a [Arc<Device>],
    event: &'a Event<'_>,
    related: &'a [RelatedPath],
) -> impl Iterator<Item = &'a Arc<Device>> {
    let uses = || related.iter().flat_map(|path| path.operations.iter().map(move |operation| (path, *operation)));
    let is_left = |matches: &dyn Fn(&EntryFilter) -> bool| {
        !devices.iter().any(|other| matches(&other.options.choice) && is_relied_on(devices, other))
    };
    let wanting = devices.iter().filter(move |device| match &device.options.choice {
        EntryFilter::Rest => {
            is_left(&|other| other.matches(event))
                || uses().any(|(path, operation)| {
                    is_left(&|other| other.matches_related(event, path, operation) == Some(true))
                })
        }
        filter => {
            filter.matches(event)
                || uses().any(|(path, operation)| filter.matches_related(event, path, operation) != Some(false))
        }
    });
    wanting.filter(|device| !device.is_backlogged())
}

/// Returns whether hashing JSON text must not block this thread. It has at most one value more than it has commas.
fn is_text_slow_to_hash(text: &[u8]) -> bool {
    text.len() >= LONG_BYTES
        || text.len() + text.iter().filter(|byte| **byte == b',').count() * VALUE_BYTES >= LONG_BYTES
}

/// Maximum size of data that is hashed on the thread of the request.
const LONG_BYTES: usize = 64 << 10;

/// Extra cost per value, in bytes, because the hash works in blocks.
const VALUE_BYTES: usize = 128;

fn audit_error<D: std::borrow::Borrow<Device>>(devices: &[D], reasons: &[(String, Refusal)]) -> AuditError {
    let why = |device: &D| {
        let device: &Device = device.borrow();
        let no_trouble = match device.options.choice {
            _ if !device.options.notices_loss() => "UDP does not confirm entries",
            EntryFilter::Those(_) => "its filter excludes the entry",
            _ => "no answer in time",
        };
        let path = &device.definition.path;
        let reason = reasons.iter().find(|(refusing, _)| refusing == path).map(|(_, reason)| reason.to_string());
        let trouble = device.health().trouble.or(reason).unwrap_or_else(|| no_trouble.into());
        format!("{path}: {trouble}")
    };
    AuditError {
        reasons: devices.iter().map(why).collect::<Vec<_>>().join("; "),
        is_share_full: reasons.iter().any(|(_, reason)| *reason == Refusal::ShareFull),
    }
}

/// What operators can do if all devices fail, for example because they came with the snapshot of another cluster.
pub const REMEDY: &str = ". If they cannot be repaired, replace them on this node with `operator audit-override`";

/// Error if too many device tests hang.
pub const OTHERS_HANG: &str = "too many earlier tests of audit devices are still waiting for an answer";

const DRAIN_POLL: Duration = Duration::from_millis(10);
