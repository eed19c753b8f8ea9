//! The configuration as released programs know it. Never change this struct: programs build it field by field.

mod methods;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::section::Section;
use crate::{
    AuditStanza, ConfigError, HostPort, Listener, Log, SealStanza, ServiceRegistration, Storage, Telemetry, Url, check,
    initialize, lockout,
};
use holdfast_base::runtime::Disk;
use holdfast_base::runtime::net::Interface;

macro_rules! frozen_config {
    ($($field:ident: $type:ty,)*) => {
        /// The fields of [`crate::Config`] that released programs know.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct Config {
            $(pub $field: $type,)*
        }

        impl From<Config> for crate::Config {
            fn from(frozen: Config) -> crate::Config {
                crate::Config { $($field: frozen.$field,)* ..crate::Config::defaults() }
            }
        }

        /// Drops the later settings.
        fn freeze(open: crate::Config) -> Config {
            Config { $($field: open.$field,)* }
        }
    };
}

frozen_config! {
    storage: Storage,
    listeners: Vec<Listener>,
    api_addr: Url,
    cluster_addr: HostPort,
    cluster_name: Option<String>,
    node_key_path: Option<PathBuf>,
    log: Log,
    log_slow_requests: Option<Duration>,
    pid_file: Option<PathBuf>,
    landlock: Option<Vec<PathBuf>>,
    user_lockout: lockout::Lockouts,
    disable_mlock: bool,
    standby_reads: bool,
    default_lease_ttl: Duration,
    max_lease_ttl: Duration,
    seals: Vec<SealStanza>,
    initialize: initialize::Initialize,
    audit: Vec<AuditStanza>,
    audit_allowed_dirs: Vec<PathBuf>,
    allow_audit_log_prefixing: bool,
    directories: Vec<PathBuf>,
    service_registration: Option<ServiceRegistration>,
    ui: bool,
    telemetry: Telemetry,
    later: Vec<String>,
    warnings: Vec<String>,
}

impl Config {
    /// See [`crate::Config::dev`].
    pub fn dev(listen: &str) -> Result<Config, ConfigError> {
        crate::Config::dev(listen).map(freeze)
    }

    /// See [`crate::Config::dev_member`].
    pub fn dev_member(listen: &str, node_id: &str, path: &Path, others: &[&str]) -> Result<Config, ConfigError> {
        crate::Config::dev_member(listen, node_id, path, others).map(freeze)
    }

    /// See [`crate::Config::cluster_listen_addresses`].
    pub fn cluster_listen_addresses(&self) -> Vec<HostPort> {
        crate::Config::from(self.clone()).cluster_listen_addresses()
    }

    #[deprecated(note = "use `cluster_listen_addresses`")]
    pub fn cluster_listen(&self) -> Vec<HostPort> {
        self.cluster_listen_addresses()
    }
}

/// See [`crate::load`].
pub async fn load(disk: &Disk, paths: &[PathBuf], env: &BTreeMap<String, String>) -> Result<Config, ConfigError> {
    load_with_interfaces(disk, paths, env, &[]).await
}

/// See [`crate::load`].
pub async fn load_with_interfaces(
    disk: &Disk,
    paths: &[PathBuf],
    env: &BTreeMap<String, String>,
    interfaces: &[Interface],
) -> Result<Config, ConfigError> {
    let mut sources = crate::require_sources(disk, paths, env).await?;
    let mut config = crate::read_unsupervised(&mut sources, env, interfaces)?;
    check::check(&mut config)?;
    freeze_whole(config, Section::top_level(&sources).given_keys(PROCESS_KEYS))
}

/// See [`crate::load_dev`].
pub async fn load_dev(
    disk: &Disk,
    paths: &[PathBuf],
    env: &BTreeMap<String, String>,
    interfaces: &[Interface],
    listen: &str,
) -> Result<Config, ConfigError> {
    let sources = crate::load_sources(disk, paths, env).await?;
    let ignored = Section::top_level(&sources).given_keys(PROCESS_KEYS);
    freeze_whole(crate::read_dev(sources, env, interfaces, listen)?, ignored)
}

/// Released programs accept these keys, and list them as without an effect.
const PROCESS_KEYS: &[&str] = &[
    "administrative_namespace_path",
    "enable_response_header_hostname",
    "enable_response_header_raft_node_id",
    "log_requests_level",
];

/// Refuses any other setting that the frozen struct cannot carry, since it may be a restriction.
fn freeze_whole(mut open: crate::Config, ignored: Vec<String>) -> Result<Config, ConfigError> {
    (open.administrative_namespace, open.log_requests_level) = (None, None);
    (open.hostname_header, open.node_id_header) = (false, false);
    open.later.extend(ignored);
    open.warnings.append(&mut open.consequences);
    if open.consul.take().is_some() {
        open.warnings.push("service_registration \"consul\" has no effect: only `holdfast server` honours it".into());
    }
    let frozen = freeze(open.clone());
    match crate::Config::from(frozen.clone()) == open {
        true => Ok(frozen),
        false => Err(ConfigError::Whole("the configuration has a setting that only `holdfast server` honours".into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_base::runtime::mem_disk::MemDisk;

    #[tokio::test]
    async fn a_released_program_ignores_the_settings_of_the_process() {
        let (disk, file) = (MemDisk::new().disk(), PathBuf::from("/vault.hcl"));
        let text = "storage \"inmem\" {}\nlistener \"tcp\" {\ntls_disable = true\ntls_auto_reload = true\n}\n\
                    shutdown_delay = \"1h\"\nlog_requests_level = \"info\"\nui = true";
        disk.replace(&file, text.into()).await.unwrap();
        let config = load(&disk, &[file], &BTreeMap::new()).await.unwrap();
        let keys: Vec<_> = config.later.iter().filter_map(|name| name.rsplit(' ').next()).collect();
        assert_eq!(keys, ["shutdown_delay", "tls_auto_reload", "log_requests_level"]);
        assert!(crate::Config::from(config).ui);
    }

    #[test]
    fn a_setting_that_the_struct_lacks_is_refused() {
        let delayed = crate::Config { shutdown_delay: Duration::from_secs(1), ..crate::Config::defaults() };
        assert!(freeze_whole(delayed, Vec::new()).is_err());
        assert!(freeze_whole(crate::Config::defaults(), Vec::new()).is_ok());
    }
}
