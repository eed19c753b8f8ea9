//! `server -restore=FILE -rehearsal`: opens a snapshot beside production. A file in the data directory marks the
//! rehearsal, so every later start is one too. [`Runtime::for_rehearsal`] keeps it from changing anything outside.

use std::path::{Path, PathBuf};

use futures_util::TryStreamExt;
use sha2::{Digest, Sha256};

use holdfast_backup::log_archive::startup::BackupChoices;
use holdfast_base::runtime::Runtime;
use holdfast_base::runtime::disk::FileOptions;
use holdfast_config::Config;
use holdfast_node::audit::EmergencyDevice;
use holdfast_raft::identity::IDENTITY_FILE;

const MARKER_FILE: &str = "rehearsal";

/// A copy of the identity file after a failed restore. Each start changes the identity, so the two files are equal only
/// while the directory still has no data.
const FAILURE_FILE: &str = "failed-restore";

const AUDIT_FILE: &str = "rehearsal-audit.log";

/// Marks a data directory without data as that of a rehearsal. Refuses a directory with the rehearsal of another
/// snapshot: it would serve the old data, and so let an untested backup look good.
pub(super) async fn mark_directory(config: &Config, runtime: &Runtime, snapshot: Option<&Path>) -> Result<(), String> {
    let directory = config.storage.path.as_ref().ok_or("the storage needs a `path`")?;
    let (disk, failed) = (&runtime.disk, |error: std::io::Error| format!("{}: {error}", directory.display()));
    let digest = match snapshot {
        Some(path) => Some(hash_source(path, runtime).await.map_err(|error| format!("{}: {error}", path.display()))?),
        None => None,
    };
    let identity = disk.read_if_exists(&directory.join(IDENTITY_FILE)).await.map_err(failed)?;
    let failure = disk.read_if_exists(&directory.join(FAILURE_FILE)).await.map_err(failed)?;
    let has_failed = identity.is_some() && identity == failure;
    let marker = disk.read_if_exists(&directory.join(MARKER_FILE)).await.map_err(failed)?;
    if let Some(marker) = marker.filter(|_| !has_failed) {
        if digest.is_some_and(|digest| !String::from_utf8_lossy(&marker).contains(&digest)) {
            return Err(format!("{} has the rehearsal of another snapshot: use an empty `path`", directory.display()));
        }
        return Ok(());
    }
    if identity.is_some() && !has_failed {
        return Err(format!("{} has the data of a real node: give the rehearsal its own `path`", directory.display()));
    }
    let digest = digest.ok_or("name a snapshot with -restore")?;
    disk.create_dir_all(directory).await.map_err(failed)?;
    let text = format!(
        "This directory holds a rehearsal. Without this file, the server would act on production.\n\
         SHA-256 of its snapshot: {digest}\n"
    );
    disk.replace(&directory.join(MARKER_FILE), text.into()).await.map_err(failed)
}

/// Notes that a restore has failed before it created a cluster, so that a rehearsal may use the directory.
pub(super) async fn record_failed_restore(config: &Config, runtime: &Runtime) {
    // A rehearsal ignores `node_key_path`, so it could not use that identity.
    if let (Some(directory), None) = (&config.storage.path, &config.node_key_path)
        && let Ok(Some(identity)) = runtime.disk.read_if_exists(&directory.join(IDENTITY_FILE)).await
    {
        // Without the file, a rehearsal only asks for another directory.
        let _ = runtime.disk.replace(&directory.join(FAILURE_FILE), identity).await;
    }
}

/// Removes that note after a start, which has made it invalid.
pub(super) async fn forget_failed_restore(directory: &Path, runtime: &Runtime) {
    let _ = runtime.disk.remove(&directory.join(FAILURE_FILE)).await;
}

async fn hash_source(path: &Path, runtime: &Runtime) -> Result<String, String> {
    let found = BackupChoices::find(runtime, &super::process::environment().0, path).await;
    match found
        .and_then(|found| found.into_only(runtime.clock.now()))
        .map_err(|error| error.to_string())?
        .identifier_in_folder()
    {
        Some(identifier) => Ok(hex::encode(Sha256::digest(identifier))),
        None => hash_file(path, runtime).await.map_err(|error| error.to_string()),
    }
}

async fn hash_file(path: &Path, runtime: &Runtime) -> std::io::Result<String> {
    let (mut parts, mut hash) = (runtime.disk.open(path, FileOptions::READ).await?.into_stream(), Sha256::new());
    while let Some(part) = parts.try_next().await? {
        hash.update(&part);
    }
    Ok(hex::encode(hash.finalize()))
}

/// Returns the data directory if it is that of a rehearsal.
pub(super) async fn find_directory(config: &Config, runtime: &Runtime) -> Result<Option<PathBuf>, String> {
    let Some(directory) = &config.storage.path else { return Ok(None) };
    let marker = directory.join(MARKER_FILE);
    match runtime.disk.read_if_exists(&marker).await {
        Ok(found) => Ok(found.map(|_| directory.clone())),
        // The start reports this with better advice.
        Err(error) if error.kind() == std::io::ErrorKind::NotADirectory => Ok(None),
        Err(error) => Err(format!("{}: {error}", marker.display())),
    }
}

/// Removes the settings that name the files and services of production, which the runtime would refuse again and again.
pub(super) fn strip_config(config: &mut Config) {
    config.storage.retry_join.clear();
    config.storage.auto_join.clear();
    config.audit.clear();
    (config.node_key_path, config.service_registration, config.consul) = (None, None, None);
    let telemetry = &mut config.telemetry;
    (telemetry.statsite_address, telemetry.statsd_address, telemetry.dogstatsd_addr) = (None, None, None);
    telemetry.otlp = None;
}

/// Returns the device that replaces all others. The secrets are real, so their readers are still audited.
pub(super) async fn audit_device(directory: &Path, runtime: &Runtime) -> EmergencyDevice {
    let file = directory.join(AUDIT_FILE);
    let file = runtime.disk.real_path(&file).await.unwrap_or(file);
    EmergencyDevice {
        by: "-rehearsal".into(),
        time: runtime.clock.now().rfc3339(),
        kind: "file".into(),
        options: [("file_path".to_string(), file.display().to_string())].into(),
    }
}
