//! `plugin_directory`, the keys beside it, and the `plugin` stanzas.

use std::path::PathBuf;

use crate::ConfigError;
use crate::section::{ConfigWarnings, Section};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plugins {
    /// Without it, no plugin runs.
    pub directory: Option<PathBuf>,
    /// The parent of the folders for the plugins' sockets; `None` for `TMPDIR`.
    pub temp_directory: Option<PathBuf>,
    /// Further files and folders that plugins may read.
    pub readable_paths: Vec<PathBuf>,
    /// Further variables of the server's environment that plugins get.
    pub passed_variables: Vec<String>,
    pub declared: Vec<PluginStanza>,
}

/// A plugin that needs no registration by the API.
#[derive(Clone, PartialEq, Eq)]
pub struct PluginStanza {
    /// `auth`, `database` or `secret`.
    pub kind: String,
    pub name: String,
    pub version: String,
    pub command: String,
    pub sha256: String,
    pub args: Vec<String>,
    pub env: Vec<String>,
}

/// `env` may have secrets.
impl std::fmt::Debug for PluginStanza {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "plugin {:?} {:?}", self.kind, self.name)
    }
}

/// A plugin that cannot run is no reason to keep the server from starting, so most problems are warnings.
pub(crate) fn read(top: &Section<'_>, has_landlock: bool, notes: &mut ConfigWarnings) -> Result<Plugins, ConfigError> {
    let mut directory = top.path("plugin_directory")?.filter(|path| !path.as_os_str().is_empty());
    if has_landlock && directory.take().is_some() {
        let reason = "no plugin runs, because landlock = true forbids other programs";
        notes.warnings.push(top.key_error("plugin_directory", reason).to_string());
    }
    let mut declared = Vec::new();
    let own = ["command", "sha256sum", "version", "image", "binary_name", "args", "env"];
    for (labels, section) in top.labelled_device_blocks("plugin", &own)? {
        let text = |key| section.text(key).map(Option::unwrap_or_default);
        let (version, command, sha256) = (text("version")?, text("command")?, text("sha256sum")?);
        let (args, env) = (section.unsplit_list("args")?, section.unsplit_list("env")?);
        let (image, _) = (text("image")?, text("binary_name")?);
        let problem = match &labels[..] {
            _ if !image.is_empty() => {
                "images are not downloaded: put the program into plugin_directory, and set command"
            }
            _ if command.is_empty() || sha256.is_empty() => "command and sha256sum are required",
            [kind, name] if ["auth", "database", "secret"].contains(&kind.as_str()) => {
                declared.push(PluginStanza {
                    kind: kind.clone(),
                    name: name.clone(),
                    version,
                    command,
                    sha256,
                    args,
                    env,
                });
                section.finish(notes)?;
                continue;
            }
            _ => "expected plugin \"TYPE\" \"NAME\", with the type auth, database or secret",
        };
        notes.warnings.push(section.block_error(&format!("this plugin does not run: {problem}")).to_string());
    }
    Ok(Plugins {
        directory,
        temp_directory: top.path("plugin_tmpdir")?,
        readable_paths: top.list("plugin_readable_paths")?.into_iter().map(PathBuf::from).collect(),
        passed_variables: top.list("plugin_passed_variables")?,
        declared,
    })
}
