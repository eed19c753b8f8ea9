//! `operator audit-override`: a file in a node's data directory with an audit device that replaces all devices of the
//! cluster. After a restore on another site those may not work there. Then no request would be served, and nobody could
//! disable the devices.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use holdfast_base::runtime::Runtime;
use holdfast_config::Config;
use holdfast_node::audit::{DefinitionSource, EmergencyDevice, Options};

const FILE: &str = "audit-override.json";

/// Returns the device in this node's data; `None` if there is none. An unreadable file is logged.
pub(super) async fn load_device(config: &Config, runtime: &Runtime) -> Option<EmergencyDevice> {
    let directory = config.storage.path.as_ref()?;
    if runtime.is_rehearsal() {
        return Some(super::rehearsal::audit_device(directory, runtime).await);
    }
    let file = directory.join(FILE);
    match read(runtime, &file).await {
        Ok(found) => found,
        Err(error) => {
            tracing::error!("could not read {}, using the cluster's audit devices: {error}", file.display());
            None
        }
    }
}

async fn read(runtime: &Runtime, file: &Path) -> io::Result<Option<EmergencyDevice>> {
    let Some(text) = runtime.disk.read_if_exists(file).await? else { return Ok(None) };
    let found: EmergencyDevice = serde_json::from_slice(&text).map_err(io::Error::other)?;
    Options::parse(&found.kind, &found.options, DefinitionSource::Config).map_err(io::Error::other)?;
    Ok(Some(found))
}

/// Returns the path of the file.
async fn override_file_path(
    runtime: &Runtime,
    files: &[PathBuf],
    environment: &BTreeMap<String, String>,
) -> Result<PathBuf, String> {
    let interfaces = runtime.net.interfaces().unwrap_or_default();
    let config = holdfast_config::load_unsupervised(&runtime.disk, files, environment, &interfaces).await;
    let config = config.map_err(|error| error.to_string())?;
    let data = config.storage.path.ok_or("the configuration has no data directory")?;
    match runtime.disk.list(&data).await {
        Ok(_) => Ok(data.join(FILE)),
        Err(error) => Err(format!("{}: {error}", data.display())),
    }
}

/// Returns the device of the node with this configuration.
///
/// # Errors
/// The error says what is wrong with the configuration or the file.
pub async fn read_device(
    runtime: &Runtime,
    files: &[PathBuf],
    environment: &BTreeMap<String, String>,
) -> Result<Option<EmergencyDevice>, String> {
    let file = override_file_path(runtime, files, environment).await?;
    read(runtime, &file).await.map_err(|error| format!("{}: {error}", file.display()))
}

/// Sets the device; `None` removes it. The server reads the file at its start and at SIGHUP.
///
/// # Errors
/// The error says what is wrong with the configuration, the device or the file.
pub async fn write_device(
    runtime: &Runtime,
    files: &[PathBuf],
    environment: &BTreeMap<String, String>,
    device: Option<&EmergencyDevice>,
) -> Result<(), String> {
    let file = override_file_path(runtime, files, environment).await?;
    let done = match device {
        None => match runtime.disk.remove(&file).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        },
        Some(device) => {
            Options::parse(&device.kind, &device.options, DefinitionSource::Config)?;
            let text = serde_json::to_vec_pretty(device).map_err(|error| error.to_string())?;
            match runtime.disk.replace(&file, text.into()).await {
                // The command may run as root, but the server must be able to read the file.
                Ok(()) => holdfast_base::runtime::real::inherit_directory_owner(&file),
                failed => failed,
            }
        }
    };
    done.map_err(|error| format!("{}: {error}", file.display()))
}
