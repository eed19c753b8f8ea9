//! Checks a change of the audit devices before it takes effect: one of the API on each member that answers, and one of a
//! reload on this node. A start, a join, an unseal and a restore are never checked.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use crate::Core;
use crate::request::audit_devices::AuditSettings;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::runtime::path_advice::{temporary_path_warning, with_remedy};
use holdfast_node::audit::broker::{OTHERS_HANG, RunningDevice};
use holdfast_node::audit::options::SHARED_CHAIN;
use holdfast_node::audit::{Definition, DefinitionSource, DeviceLimits, Options};
use holdfast_raft::transport::{CallError, MessageKind};

/// A change through the API. It is the message [`MessageKind::AuditChange`], as JSON.
#[derive(Serialize, Deserialize)]
pub(crate) struct DeviceChange {
    pub(crate) device: Definition,
    /// Whether the device is enabled, and not disabled.
    pub(crate) enables: bool,
    /// The other stored devices. A member may be sealed, or may lack the last change.
    pub(crate) others: Vec<Definition>,
}

/// Time for the check of another member. It is longer than that of a hanging device with the default `write_timeout`.
const MEMBER_DEADLINE: Duration = Duration::from_secs(8);

impl Core {
    /// Answers the questions of the active node, also while this node is sealed.
    pub fn serve_audit_checks(&self) {
        let core = self.clone();
        self.raft.transport().register(
            MessageKind::AuditChange,
            Arc::new(move |_, message| {
                let core = core.clone();
                Box::pin(async move {
                    let change = serde_json::from_slice(&message).map_err(|error| error.to_string())?;
                    core.check_change_here(&change, false).await.map(|_| Bytes::new())
                })
            }),
        );
    }

    /// Checks a change on this node, and then on all other members. Returns warnings.
    ///
    /// # Errors
    /// If a member that answers could not write its entries afterwards.
    pub(crate) async fn check_audit_change(&self, change: &DeviceChange) -> Result<Vec<String>> {
        let mut warnings = Vec::from_iter(self.check_change_here(change, true).await.map_err(Error::invalid)?);
        let message = Bytes::from(serde_json::to_vec(change).map_err(|error| Error::Internal(error.to_string()))?);
        let (transport, own) = (self.raft.transport(), self.raft.identity().incarnation());
        let members = Vec::from_iter(self.raft.members().into_iter().filter(|member| member.incarnation != own));
        let ask = |member| transport.call(member, MessageKind::AuditChange, message.clone(), MEMBER_DEADLINE);
        let answers = join_all(members.iter().map(|member| ask(member.incarnation))).await;
        let (mut refusals, mut silent) = (Vec::new(), Vec::new());
        for (member, answer) in members.iter().zip(answers) {
            match answer {
                Ok(_) => {}
                Err(CallError::Remote(reason)) => refusals.push(format!("on the node {}: {reason}", member.label)),
                Err(CallError::NotSent(_) | CallError::Unknown(_)) => silent.push(member.label.as_str()),
            }
        }
        if !refusals.is_empty() {
            return Err(Error::invalid(refusals.join("; ")));
        }
        if !silent.is_empty() && change.enables {
            warnings.push(format!(
                "these nodes are down or too old, and have not tested the device: {}",
                silent.join(", ")
            ));
        }
        Ok(warnings)
    }

    /// Returns a warning, or the reason against the change. Only the active node writes a test entry.
    async fn check_change_here(&self, change: &DeviceChange, is_active: bool) -> Result<Option<String>, String> {
        let (local, broker) = (self.auditing.local_devices(), &self.auditing.broker);
        let is_replaced = |path: &str| local.iter().any(|device| device.path == path);
        let device = &change.device;
        if is_replaced(&device.path) {
            return Ok(None);
        }
        let others = parse_all(change.others.iter().filter(|other| !is_replaced(&other.path)).chain(&local));
        if !change.enables {
            let is_needed = broker.running_devices().iter().any(|running| {
                running.definition == *device && running.works && running.options.choice.covers_all_entries()
            });
            return match !is_needed || others.is_empty() || self.has_working_device(&others).await {
                true => Ok(None),
                false => Err(OTHERS_FAIL.into()),
            };
        }
        let confines = self.auditing.device_limits();
        let options = Options::parse(&device.kind, &device.options, DefinitionSource::Api(&confines))?;
        let warning = self.check_file(&options, others.iter().map(|(_, other)| other), Some(confines)).await?;
        let tested = match is_active {
            true => broker.test_device(device, &options).await.map_err(|refused| refused.to_string()),
            false => broker.check_device(device, &options).await,
        };
        tested.map(|()| warning).map_err(|reason| format!("audit backend failed test message: {reason}"))
    }

    /// Returns whether a node with these devices could log every request now.
    async fn has_working_device(&self, devices: &[(Definition, Options)]) -> bool {
        let has_sufficient = devices.iter().any(|(_, options)| options.is_sufficient());
        for (definition, options) in devices {
            let counts = if has_sufficient { options.is_sufficient() } else { options.choice.covers_all_entries() };
            if counts && self.auditing.broker.check_device(definition, options).await.is_ok() {
                return true;
            }
        }
        false
    }

    /// Applies the settings of a configuration that was reloaded.
    ///
    /// # Errors
    /// If this node would stop auditing, or would get a broken device. The old settings stay.
    pub async fn reload_audit(&self, settings: AuditSettings) -> Result<(), String> {
        self.refresh_audit_devices().await;
        let present = self.auditing.settings();
        if settings == present {
            return Ok(());
        }
        let (running, wanted) =
            (self.auditing.broker.running_devices(), parse_all(&self.auditing.devices_with(&settings)));
        // The end of an override is an operator's command. A missing stanza may be an emptied file.
        if wanted.is_empty() && !present.devices.is_empty() {
            return Err(
                "no audit device would be left: enable another one and unseal first, or restart the node to end auditing".into()
            );
        }
        // A node without a working device has nothing to lose, and its operator needs any way out.
        if !wanted.is_empty() && self.auditing.broker.can_audit() {
            self.check_reload(&settings, &running, &wanted).await?;
        }
        for RunningDevice { definition, .. } in &running {
            if wanted.iter().all(|(kept, _)| kept.path != definition.path) {
                tracing::warn!(device = definition.path, "the reload stops an audit device");
            }
        }
        self.auditing.replace_settings(settings);
        self.refresh_audit_devices().await;
        Ok(())
    }

    async fn check_reload(
        &self,
        settings: &AuditSettings,
        running: &[RunningDevice],
        wanted: &[(Definition, Options)],
    ) -> Result<(), String> {
        for (definition, options) in wanted {
            let before = running.iter().find(|device| device.definition.path == definition.path);
            let is_stanza = settings.devices.contains(definition);
            let is_local = is_stanza || settings.stand_in.as_ref().is_some_and(|it| it.definition() == *definition);
            if before.map_or(!is_local, |device| device.definition == *definition || !device.works) {
                continue;
            }
            let named = |reason| format!("{}: {reason}", definition.path);
            if is_stanza
                && before.is_none_or(|it| (it.options.file(), it.options.chain) != (options.file(), options.chain))
            {
                let others = wanted.iter().filter(|(other, _)| other != definition).map(|(_, other)| other);
                self.check_file(options, others, None).await.map_err(named)?;
            }
            if !options.skips_test {
                self.auditing.broker.check_device(definition, options).await.map_err(named)?;
            }
        }
        if running.iter().map(|device| &device.definition).eq(wanted.iter().map(|(definition, _)| definition)) {
            return Ok(());
        }
        if !self.has_working_device(wanted).await {
            return Err("no device without a filter would accept entries, so requests would fail".into());
        }
        let has_relied_on_udp = !running.is_empty() && !running.iter().any(|device| device.options.is_sufficient());
        match has_relied_on_udp || wanted.iter().any(|(_, options)| options.is_sufficient()) {
            true => Ok(()),
            false => Err(ONLY_UDP.into()),
        }
    }

    /// Checks the place of a new file after its symbolic links are resolved. Returns a warning.
    async fn check_file<'a>(
        &self,
        options: &Options,
        others: impl Iterator<Item = &'a Options>,
        confines: Option<DeviceLimits>,
    ) -> Result<Option<String>, String> {
        let Some(file) = options.file() else { return Ok(None) };
        let others = others.filter(|other| other.chain || options.chain);
        let rivals: Vec<PathBuf> = others.filter_map(|other| other.file().map(Path::to_path_buf)).collect();
        let trial = self.auditing.broker.acquire_test_permit().ok_or_else(|| file_error(file, OTHERS_HANG))?;
        let (core, path) = (self.clone(), file.to_path_buf());
        // The task outlives this request if the disk hangs.
        let looking = tokio::spawn(async move {
            let (_trial, disk) = (trial, core.runtime.disk.for_audit_logs());
            let real = disk.real_path(&path).await.map_err(|error| file_error(&path, with_remedy(error, &path)))?;
            if let Some(mut confines) = confines {
                for directory in confines.closed.iter_mut().chain(&mut confines.allowed) {
                    if let Ok(real) = disk.real_path(directory).await {
                        *directory = real;
                    }
                }
                confines.check(&real)?;
            }
            for rival in rivals {
                if disk.real_path(&rival).await.is_ok_and(|rival| rival == real) {
                    return Err(file_error(&path, SHARED_CHAIN));
                }
            }
            Ok(temporary_path_warning(&core.raft.disk().for_audit_logs(), &real, core.raft.data_dir()).await)
        });
        match tokio::time::timeout(options.write_timeout, looking).await {
            Ok(Ok(Ok(Some(warning)))) if options.is_durable() => {
                Err(format!("file_path {warning}; choose another path, or accept the loss with sync=none"))
            }
            Ok(Ok(result)) => result,
            _ => Err(file_error(file, format_args!("no answer within {:?}", options.write_timeout))),
        }
    }
}

const OTHERS_FAIL: &str =
    "the other devices do not accept entries, so all requests would fail: repair or disable them first";

pub(crate) const ONLY_UDP: &str =
    "UDP loses entries unnoticed, so it needs another device without a filter, such as a file or a TCP socket";

fn file_error(file: &Path, reason: impl Display) -> String {
    format!("file_path {}: {reason}", file.display())
}

/// Leaves out devices whose options are invalid, because they do not run.
pub(crate) fn parse_all<'a>(devices: impl IntoIterator<Item = &'a Definition>) -> Vec<(Definition, Options)> {
    let parse = |device: &Definition| Options::parse(&device.kind, &device.options, DefinitionSource::Config).ok();
    devices.into_iter().filter_map(|device| Some((device.clone(), parse(device)?))).collect()
}
