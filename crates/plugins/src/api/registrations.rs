//! `sys/plugins/catalog` and `sys/plugins/pins`.

use serde_json::{Map, Value, json};

use super::named_plugin;
use crate::catalog::{self, PluginKind, PluginVersions, Registration, built_in_names, canonical_version};
use crate::instance::Instance;
use crate::process::Process;
use crate::supervisor::plugin_mounts;
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_core::Core;
use holdfast_core::api::endpoint::EndpointContext;
use holdfast_node::lease::store::any_secret;
use holdfast_node::mounts::plugin::MountPlugin;
use holdfast_node::mounts::table::{Mount, MountClass};
use holdfast_node::mounts::view::MountView;

const BUILT_IN_VERSION: &str = concat!("v", env!("CARGO_PKG_VERSION"), "+builtin.holdfast");

const VERSIONS_MAX: usize = 64;

/// Returns the external plugins that the namespace of the request can use.
async fn load_all(
    core: &Core,
    context: &mut EndpointContext<'_>,
    kind: PluginKind,
) -> Result<Vec<(String, PluginVersions)>> {
    let mut all = Vec::new();
    if context.namespace().is_root() {
        for name in catalog::external_names(core, context.txn, kind).await? {
            let plugin = catalog::load(core, context.txn, kind, &name).await?;
            all.push((name, plugin));
        }
    }
    Ok(all)
}

fn all_names<'a>(core: &'a Core, kind: PluginKind, external: &'a [(String, PluginVersions)]) -> Vec<&'a str> {
    let mut names = built_in_names(&core.mounts.catalog, kind);
    names.extend(external.iter().map(|(name, _)| name.as_str()));
    names.sort_unstable();
    names.dedup();
    names
}

pub(super) async fn list_of_type(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let kind = PluginKind::parse(context.param()).map_err(|_| Error::Unsupported)?;
    Ok(Response::data(json!({ "keys": all_names(core, kind, &load_all(core, context, kind).await?) })))
}

pub(super) async fn list_all(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (mut data, mut detailed) = (Map::new(), Vec::new());
    for kind in PluginKind::ALL {
        let (external, first) = (load_all(core, context, kind).await?, detailed.len());
        data.insert(kind.name().into(), json!(all_names(core, kind, &external)));
        detailed.extend(built_in_names(&core.mounts.catalog, kind).into_iter().map(|name| {
            json!({ "builtin": true, "deprecation_status": "supported", "name": name, "type": kind.name(), "version": BUILT_IN_VERSION })
        }));
        for (name, plugin) in external {
            detailed.extend(plugin.versions.into_iter().map(|(version, registration)| {
                json!({ "builtin": false, "name": name, "sha256": registration.sha256, "type": kind.name(), "version": version })
            }));
        }
        detailed[first..].sort_by(|one: &Value, other| one["name"].as_str().cmp(&other["name"].as_str()));
    }
    data.insert("detailed".into(), detailed.into());
    Ok(Response::data(data.into()))
}

fn requested_version(request: &Request) -> Result<String> {
    canonical_version(&request.text("version")?.unwrap_or_default())
}

pub(super) async fn read(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let ((kind, name), version) =
        (named_plugin(context).map_err(|_| Error::Absent)?, requested_version(context.request)?);
    if built_in_names(&core.mounts.catalog, kind).contains(&name) {
        return Ok(Response::data(json!({
            "args": null, "builtin": true, "command": "", "declarative": false, "deprecation_status": "supported",
            "name": name, "oci": false, "sha256": "", "version": BUILT_IN_VERSION,
        })));
    }
    let plugin = catalog::load(core, context.txn, kind, name).await?;
    let found = plugin.versions.get(&version).filter(|_| context.namespace().is_root()).ok_or(Error::Absent)?;
    Ok(Response::data(json!({
        "args": found.args, "builtin": false, "command": found.command, "name": name, "sha256": found.sha256, "version": version,
    })))
}

/// Returns the plugin that a change names.
fn changed_plugin<'a>(core: &Core, context: &EndpointContext<'a>) -> Result<(PluginKind, &'a str, String)> {
    let ((kind, name), version) = (named_plugin(context)?, requested_version(context.request)?);
    if !context.namespace().is_root() {
        return Err(Error::invalid("only the root namespace can have external plugins"));
    }
    if catalog::declared(core, kind, name).contains_key(&version) {
        return Err(Error::invalid("a plugin stanza of the configuration has this plugin: change it there"));
    }
    Ok((kind, name, version))
}

/// A text is one entry, because an argument or a value may contain commas.
fn parse_entries(request: &Request, field: &str) -> Result<Vec<String>> {
    match request.field(field) {
        Some(Value::String(text)) if !text.is_empty() => Ok(vec![text.clone()]),
        _ => Ok(request.list(field)?.unwrap_or_default()),
    }
}

fn parse_registration(request: &Request) -> Result<Registration> {
    let (command, sha256) =
        (request.required_text("command")?, request.required_text("sha256")?.trim().to_ascii_lowercase());
    if sha256.len() != 64 || hex::decode(&sha256).is_err() {
        return Err(Error::field("sha256", "expected 64 hexadecimal digits"));
    }
    let env = parse_entries(request, "env")?;
    if !env.iter().all(|pair| pair.split_once('=').is_some_and(|(name, _)| !name.is_empty())) {
        return Err(Error::field("env", "expected NAME=VALUE in each entry"));
    }
    Ok(Registration { command, sha256, args: parse_entries(request, "args")?, env })
}

/// Starts the program, and returns the version that it reports.
async fn probe(core: &Core, kind: PluginKind, name: &str, registration: &Registration) -> Result<String> {
    let class = match kind {
        PluginKind::Database => return Process::start(core, kind, name, registration).await?.client.version().await,
        PluginKind::Auth => MountClass::Auth,
        PluginKind::Secret => MountClass::Secret,
    };
    let plugin = Some(MountPlugin { backend_uuid: core.runtime.entropy.uuid(), ..MountPlugin::default() });
    let mount = Mount { kind: name.into(), class, plugin, ..Mount::default() };
    Ok(Instance::start(core, mount, &(String::new(), registration.clone()), None).await?.0.running.version)
}

pub(super) async fn register(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let ((kind, name, given), registration) = (changed_plugin(core, context)?, parse_registration(context.request)?);
    if catalog::is_reserved(&core.mounts.catalog, kind, name) {
        return Err(Error::invalid(format!("{name:?} is built in: register the plugin under another name")));
    }
    let reported = probe(core, kind, name, &registration).await.map_err(|error| Error::invalid(error.to_string()))?;
    let version = match canonical_version(&reported)? {
        reported if reported.is_empty() => given,
        reported if given.is_empty() || given == reported => reported,
        reported => return Err(Error::field("version", &format!("the plugin reports the version {reported}"))),
    };
    let mut plugin = catalog::load_stored(context.txn, kind, name).await?;
    plugin.versions.insert(version, registration);
    if plugin.versions.len() > VERSIONS_MAX {
        return Err(Error::invalid(format!(
            "a plugin can have at most {VERSIONS_MAX} versions: deregister an old one"
        )));
    }
    catalog::store(context.txn, kind, name, &plugin);
    Ok(Response::empty())
}

pub(super) async fn deregister(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (kind, name, version) = changed_plugin(core, context)?;
    let mut plugin = catalog::load_stored(context.txn, kind, name).await?;
    if plugin.versions.remove(&version).is_some() {
        if !version.is_empty() && plugin.pin == version {
            return Err(Error::invalid("this version is pinned: remove the pin first"));
        }
        store_unless_needed(core, context, kind, name, plugin).await?;
    }
    Ok(Response::empty())
}

/// Refuses a change after which a mount or a connection could not start. Its running process would hide that until a failover.
async fn store_unless_needed(
    core: &Core,
    context: &mut EndpointContext<'_>,
    kind: PluginKind,
    name: &str,
    mut plugin: PluginVersions,
) -> Result<()> {
    catalog::store(context.txn, kind, name, &plugin);
    plugin.versions.extend(catalog::declared(core, kind, name));
    core.mounts.table_in_txn(context.txn).await?;
    if kind == PluginKind::Database {
        return check_connections(core, context, name, &plugin).await;
    }
    for mount in plugin_mounts(core).await? {
        let version = mount.plugin.as_ref().map_or("", |plugin| &plugin.version);
        if (PluginKind::of_class(mount.class), mount.kind.as_str()) == (kind, name)
            && plugin.choose(version).is_none()
            && (!mount.disabling || any_secret(context.txn, &mount.uuid, |_| true).await?)
        {
            return Err(Error::invalid(format!(
                "the mount {} needs this version: disable it, or tune its plugin_version",
                mount.path
            )));
        }
    }
    Ok(())
}

async fn check_connections(
    core: &Core,
    context: &mut EndpointContext<'_>,
    name: &str,
    plugin: &PluginVersions,
) -> Result<()> {
    let table = core.mounts.table_of(context.unsealed, context.namespace()).await?;
    let mounts: Vec<&Mount> =
        table.all(MountClass::Secret).chain(&table.disabling).map(|found| &*found.record).collect();
    for mount in mounts {
        let Some(backend) = core.mounts.backend(mount) else { continue };
        let Some(find_uses) = backend.describe().find_plugin_uses else { continue };
        let uses = find_uses(&mut MountView::new(context.txn, mount.namespace, &mount.uuid), name).await?;
        for used in uses {
            let is_own = |secret: &Value| backend.leases().revocation_setting(secret).as_ref() == Some(&used.setting);
            if plugin.choose(&canonical_version(&used.version).unwrap_or_default()).is_none()
                && (!used.is_deleted && !mount.disabling || any_secret(context.txn, &mount.uuid, is_own).await?)
            {
                return Err(Error::invalid(format!(
                    "the connection {}{} needs this version: write its plugin_version, or delete it and revoke its leases",
                    mount.path, used.setting
                )));
            }
        }
    }
    Ok(())
}

fn show_pin(kind: PluginKind, name: &str, plugin: &PluginVersions) -> Option<Value> {
    (!plugin.pin.is_empty()).then(|| json!({ "name": name, "type": kind.name(), "version": plugin.pin }))
}

pub(super) async fn list_pins(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let mut pins = Vec::new();
    for kind in PluginKind::ALL {
        pins.extend(
            load_all(core, context, kind).await?.iter().filter_map(|(name, plugin)| show_pin(kind, name, plugin)),
        );
    }
    Ok(Response::data(json!({ "pinned_versions": pins })))
}

pub(super) async fn read_pin(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (kind, name) = named_plugin(context)?;
    show_pin(kind, name, &catalog::load_stored(context.txn, kind, name).await?).map(Response::data).ok_or(Error::Absent)
}

pub(super) async fn pin(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (kind, name) = named_plugin(context)?;
    let version = canonical_version(&context.request.required_text("version")?)?;
    let plugin = catalog::load_stored(context.txn, kind, name).await?;
    if !plugin.versions.contains_key(&version) && !catalog::declared(core, kind, name).contains_key(&version) {
        return Err(catalog::not_found_error(name, &version));
    }
    catalog::store(context.txn, kind, name, &PluginVersions { pin: version, ..plugin });
    Ok(Response::empty())
}

pub(super) async fn unpin(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (kind, name) = named_plugin(context)?;
    let plugin = catalog::load_stored(context.txn, kind, name).await?;
    if !plugin.pin.is_empty() {
        store_unless_needed(core, context, kind, name, PluginVersions { pin: String::new(), ..plugin }).await?;
    }
    Ok(Response::empty())
}
