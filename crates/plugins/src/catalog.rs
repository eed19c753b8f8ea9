//! The registrations of plugins: in the cluster's settings, and in the `plugin` stanzas of this node.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use holdfast_backend::catalog::Catalog;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::plugin::PLUGINS_VERSION;
use holdfast_base::records::codec::Record;
use holdfast_core::Core;
use holdfast_node::mounts::table::MountClass;
use holdfast_node::state::settings;
use holdfast_raft::barrier::BarrierTxn;

/// The start of the names of the settings.
pub(crate) const FOLDER: &str = "plugins/";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PluginKind {
    Auth,
    Database,
    Secret,
}

impl PluginKind {
    pub const ALL: [PluginKind; 3] = [PluginKind::Auth, PluginKind::Database, PluginKind::Secret];

    pub fn name(self) -> &'static str {
        match self {
            PluginKind::Auth => "auth",
            PluginKind::Database => "database",
            PluginKind::Secret => "secret",
        }
    }

    pub fn parse(name: &str) -> Result<PluginKind> {
        let found = PluginKind::ALL.into_iter().find(|kind| kind.name() == name);
        found.ok_or_else(|| Error::invalid(format!("{name:?} is not a supported plugin type")))
    }

    pub fn of_class(class: MountClass) -> PluginKind {
        if class == MountClass::Auth { PluginKind::Auth } else { PluginKind::Secret }
    }

    /// Returns the name of the setting that has the [`PluginVersions`] of a plugin.
    pub fn setting(self, name: &str) -> String {
        format!("{FOLDER}{}/{name}", self.name())
    }
}

/// All registrations of one type and name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PluginVersions {
    /// The empty version stands for a plugin without one.
    pub versions: BTreeMap<String, Registration>,
    /// The version that all mounts run; empty for none.
    pub pin: String,
}

impl Record for PluginVersions {
    const NAME: &'static str = "plugin";

    fn required_version(&self) -> u32 {
        PLUGINS_VERSION
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    /// The name of a file in `plugin_directory`.
    pub command: String,
    pub sha256: String,
    pub args: Vec<String>,
    /// Each is `NAME=VALUE`.
    pub env: Vec<String>,
}

pub(crate) const NO_DIRECTORY: &str = "no plugin can run: this node's configuration has no plugin_directory";

impl Registration {
    pub(crate) fn path(&self, core: &Core) -> Result<PathBuf> {
        if self.command.contains('/') || matches!(self.command.as_str(), "" | "." | "..") {
            return Err(Error::field("command", "expected the name of a file in plugin_directory, without a path"));
        }
        let missing = || Error::invalid(NO_DIRECTORY);
        Ok(core.settings.plugins.directory.as_ref().ok_or_else(missing)?.join(&self.command))
    }
}

impl PluginVersions {
    /// Returns what runs for a mount or connection that names `version`. Without a pin and a version, that is the registration
    /// without a version, or else the highest.
    pub(crate) fn choose(&self, version: &str) -> Option<(&String, &Registration)> {
        let wanted = if self.pin.is_empty() { version } else { &self.pin };
        let highest = || self.versions.iter().max_by_key(|(version, _)| parse_version(version));
        self.versions.get_key_value(wanted).or_else(|| highest().filter(|_| wanted.is_empty()))
    }
}

fn parse_version(version: &str) -> Option<semver::Version> {
    version.strip_prefix('v').unwrap_or(version).parse().ok()
}

/// Returns a version with its `v`.
pub(crate) fn canonical_version(version: &str) -> Result<String> {
    match parse_version(version) {
        _ if version.is_empty() => Ok(String::new()),
        Some(parsed) => Ok(format!("v{parsed}")),
        None => Err(Error::invalid(format!("version {version:?} is not a valid semantic version, such as v1.2.0"))),
    }
}

/// Returns only the registrations of the API.
pub(crate) async fn load_stored(txn: &mut BarrierTxn, kind: PluginKind, name: &str) -> Result<PluginVersions> {
    Ok(settings::get(txn, &kind.setting(name)).await?.unwrap_or_default())
}

pub(crate) fn store(txn: &mut BarrierTxn, kind: PluginKind, name: &str, plugin: &PluginVersions) {
    match *plugin == PluginVersions::default() {
        true => settings::delete(txn, &kind.setting(name)),
        false => settings::put(txn, &kind.setting(name), plugin),
    }
}

/// Returns the versions that the `plugin` stanzas give to a plugin.
pub(crate) fn declared(core: &Core, kind: PluginKind, name: &str) -> BTreeMap<String, Registration> {
    let stanzas =
        core.settings.plugins.declared.iter().filter(|stanza| stanza.kind == kind.name() && stanza.name == name);
    let versions = stanzas.cloned().map(|stanza| {
        let registration =
            Registration { command: stanza.command, sha256: stanza.sha256, args: stanza.args, env: stanza.env };
        (canonical_version(&stanza.version).unwrap_or(stanza.version), registration)
    });
    versions.collect()
}

pub(crate) async fn load(core: &Core, txn: &mut BarrierTxn, kind: PluginKind, name: &str) -> Result<PluginVersions> {
    let mut plugin = load_stored(txn, kind, name).await?;
    plugin.versions.extend(declared(core, kind, name));
    Ok(plugin)
}

/// Returns the version that [`PluginVersions::choose`] chooses, with its registration.
pub(crate) async fn resolve(
    core: &Core,
    txn: &mut BarrierTxn,
    kind: PluginKind,
    name: &str,
    version: &str,
) -> Result<(String, Registration)> {
    let plugin = load(core, txn, kind, name).await?;
    let chosen = plugin.choose(&canonical_version(version)?);
    chosen
        .map(|(version, registration)| (version.clone(), registration.clone()))
        .ok_or_else(|| not_found_error(name, version))
}

pub(crate) fn not_found_error(name: &str, version: &str) -> Error {
    let version = if version.is_empty() { String::new() } else { format!(", version={version}") };
    Error::invalid(format!("plugin not found in the catalog: {name}{version}"))
}

/// Returns the names of the external plugins of one type, sorted.
pub(crate) async fn external_names(core: &Core, txn: &mut BarrierTxn, kind: PluginKind) -> Result<Vec<String>> {
    let mut names = txn.list(&settings::key(&kind.setting("")), "", usize::MAX).await?;
    let declared = core.settings.plugins.declared.iter().filter(|stanza| stanza.kind == kind.name());
    names.extend(declared.map(|stanza| stanza.name.clone()));
    names.sort();
    names.dedup();
    Ok(names)
}

pub(crate) fn built_in_names(catalog: &Catalog, kind: PluginKind) -> Vec<&str> {
    if kind != PluginKind::Database {
        return catalog.names(kind == PluginKind::Auth);
    }
    let engines = catalog.names(false).into_iter().filter_map(|name| catalog.find(name, false, &BTreeMap::new()));
    engines.flat_map(|engine| engine.describe().database_plugins).copied().collect()
}

/// Returns whether a mount or connection of this name would not reach the plugin, or would be taken for a built-in one.
pub fn is_reserved(catalog: &Catalog, kind: PluginKind, name: &str) -> bool {
    const OF_CORE: &str = "cubbyhole generic identity kv kv-v1 kv-v2 plugin system token";
    OF_CORE.split(' ').any(|own| own == name)
        || built_in_names(catalog, kind).contains(&name)
        || kind != PluginKind::Database && catalog.get(name, kind == PluginKind::Auth).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        let registration =
            Registration { command: "c".into(), sha256: "s".into(), args: vec!["a".into()], env: vec!["e".into()] };
        let plugin = PluginVersions { versions: [("v".into(), registration)].into(), pin: "p".into() };
        holdfast_base::records::codec::assert_stored_as(&plugin, "01010176016301730101610101650170");
    }

    #[test]
    fn a_pin_wins_over_a_version_and_no_other_version_stands_in() {
        for (registered, pin, asked, chosen) in [
            ("v1.9.0,v1.10.0", "", "", Some("v1.10.0")),
            (",v1.9.0", "", "", Some("")),
            (",v1.9.0", "", "v1.9.0", Some("v1.9.0")),
            (",v1.9.0", "", "v2.0.0", None),
            ("v1.9.0,v1.10.0", "v1.9.0", "v1.10.0", Some("v1.9.0")),
        ] {
            let versions = registered.split(',').map(|version| (version.into(), Registration::default())).collect();
            let plugin = PluginVersions { versions, pin: pin.into() };
            assert_eq!(plugin.choose(asked).map(|(version, _)| version.as_str()), chosen, "{registered} {pin} {asked}");
        }
    }
}
