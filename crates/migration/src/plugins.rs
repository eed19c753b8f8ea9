//! Imports the catalog of external plugins, and finds the mounts that a plugin serves.

use std::collections::BTreeMap;

use super::{Conversion, ConvertOptions};
use holdfast_backend::import::{ImportError, ImportResult, Object};
use holdfast_node::mounts::plugin::MountPlugin;
use holdfast_node::mounts::table::Mount;
use holdfast_plugins::catalog::{PluginKind, PluginVersions};
use holdfast_plugins::import::parse_registration;

const CATALOG: &str = "core/plugin-catalog/";

/// The folder of the pins within the catalog.
const PINS: &str = "pinned/";

impl Conversion<'_> {
    /// Each key is `TYPE/NAME`, with a version after another slash.
    pub(super) fn import_plugins(&mut self, options: &ConvertOptions) -> ImportResult<()> {
        let mut all: BTreeMap<String, PluginVersions> = BTreeMap::new();
        self.for_each(CATALOG, "sys/plugins/catalog/", |this, key, stored| {
            let (entry, mut parts) = (Object::parse(stored)?, key.trim_start_matches(PINS).split('/'));
            let (kind, name) = (PluginKind::parse(parts.next().unwrap_or_default())?, parts.next().unwrap_or_default());
            if holdfast_plugins::catalog::is_reserved(&options.catalog, kind, name) {
                return Err(ImportError::unusable("the built-in plugin of this name serves its mounts"));
            }
            let version = entry.text("version")?;
            if key.starts_with(PINS) {
                all.entry(kind.setting(name)).or_default().pin = version;
                return Ok(());
            }
            let registration = parse_registration(&entry)?;
            let reason = format!("each node needs the file {} in its plugin_directory", registration.command);
            all.entry(kind.setting(name)).or_default().versions.insert(version, registration);
            this.report.note_change(format!("sys/plugins/catalog/{key}"), reason);
            this.report.count("sys/plugins/catalog/", "plugins");
            Ok(())
        })?;
        all.iter().for_each(|(setting, plugin)| self.put_setting(setting, plugin));
        Ok(())
    }

    /// Gives a mount to a plugin if the old catalog has its type, or if the operator has chosen one. Returns whether it did.
    pub(super) fn attach_plugin(
        &mut self,
        options: &ConvertOptions,
        entry: &Object,
        mount: &mut Mount,
    ) -> ImportResult<bool> {
        let kind = PluginKind::of_class(mount.class);
        let key = format!("{CATALOG}{}/{}", kind.name(), mount.kind);
        let is_registered =
            self.source.get(&key)?.is_some() || !self.source.keys(&format!("{key}/"), "", 1)?.is_empty();
        let chosen = options.plugins.get(&format!("{}/{}", kind.name(), mount.kind));
        if !self.namespace.record.id().is_root() || !is_registered && chosen.is_none() {
            return Ok(false);
        }
        let mut version = entry.text("plugin_version")?;
        if let Some(name) = chosen {
            self.report.note_change(
                &mount.path,
                format!("it works, and its leases end, only while the plugin {name:?} is registered"),
            );
            (mount.kind, version) = (name.clone(), String::new());
        }
        // The first start of the plugin adds its special paths.
        mount.plugin =
            Some(MountPlugin { version, backend_uuid: entry.text("backend_aware_uuid")?, ..MountPlugin::default() });
        Ok(true)
    }
}
