//! `sys/mounts` and `sys/auth`: list, enable and disable mounts.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::tune::full_path;
use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, Recovery, delete, read, serve, update};
use crate::api::references::{MountChange, update_references};
use crate::api::sys::leases::revoke_mount_leases;
use crate::api::sys::tune::tune_new_mount;
use crate::jobs::mount_recovery::{MountRecovery, check_room};
use crate::jobs::mounts::store_disabled;
use crate::jobs::prefix_revocation::revocation_cutoff;
use crate::request::namespaces::lower_namespace_error;
use crate::request::record_sizes::charge_shown_mount;
use crate::request::revocations::vacate_path;
use holdfast_backend::MountRecovery::{Forced, Refused};
use holdfast_backend::catalog;
use holdfast_backend::logical::route::{Field, FieldKind, joined};
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::no_effect;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::failpoint::plant;
use holdfast_node::identity::twins;
use holdfast_node::mounts::table::{Mount, MountClass, uuid_text};
use holdfast_raft::barrier::BarrierTxn;

/// Fields of the mount that serves a path: its path, followed by the fields of [`SHOWN`].
pub(super) const PLACED: &[Field] =
    joined![&[Field::new("path", FieldKind::Text, "Path of the mount that serves the requested path.")], SHOWN];

/// Fields of a mount.
const SHOWN: &[Field] = &[
    Field::new("accessor", FieldKind::Text, "Identifies the mount in policies and audit entries."),
    Field::new("config", FieldKind::Any, "Settings of the mount; a TTL of 0 means the server's default."),
    Field::new("deprecation_status", FieldKind::Text, "`supported`; missing for the server's own mounts."),
    Field::new("description", FieldKind::Text, "Description of the mount."),
    Field::new("external_entropy_access", FieldKind::Flag, "Value that was set when the mount was enabled."),
    Field::new("local", FieldKind::Flag, "Value that was set when the mount was enabled."),
    Field::new("options", FieldKind::Map, "Options of the engine, such as its version."),
    Field::new("plugin_version", FieldKind::Text, "The chosen version of an external plugin."),
    Field::new("running_plugin_version", FieldKind::Text, "Version of the plugin, or of the server."),
    Field::new("running_sha256", FieldKind::Text, "SHA-256 of an external plugin's file."),
    Field::new("seal_wrap", FieldKind::Flag, "Value that was set when the mount was enabled."),
    Field::new("type", FieldKind::Text, "Type of the secret engine or auth method."),
    Field::new("uuid", FieldKind::Text, "Id of the mount's data, which stays the same when the mount is moved."),
];

const NO_TYPE: &str = "backend type must be specified as a string";
const BY_PATH: &[Field] = &[Field::new("*", FieldKind::Any, "The mount at this path.")];

const ENABLE: &[Field] = &[
    Field::new("path", FieldKind::Text, "Path of the mount."),
    Field::new("type", FieldKind::Text, "Type of the secret engine or auth method, such as kv.").required_with(NO_TYPE),
    Field::new("description", FieldKind::Text, "Description of the mount.").main(),
    Field::new("config", FieldKind::Any, "Settings of the mount, with the same fields as `tune`."),
    Field::new("options", FieldKind::Map, "Options of the engine, such as version for kv."),
    Field::new(
        "local",
        FieldKind::Flag,
        "Stored and returned. There is no performance replication, so it changes nothing.",
    )
    .deprecated(),
    no_effect!("seal_wrap", Flag, "the barrier key encrypts all data, and the seal adds no second layer"),
    no_effect!("external_entropy_access", Flag, "entropy always comes from the operating system"),
    Field::new("plugin_name", FieldKind::Text, "Name of the engine if the type is `plugin`, as older clients send it.")
        .deprecated(),
    Field::new("plugin_version", FieldKind::Text, "Version of an external plugin."),
];

/// Endpoints of `sys/mounts`.
pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "mounts",
        about: "All mounts of secret engines.",
        fields: &[],
        verbs: &[read("Returns all mounts of secret engines by path.", serve!(list_mounts, value(MountClass::Secret)))
            .in_namespaces()
            .with_response_fields(BY_PATH)
            .with_top_level_data()],
    },
    Endpoint {
        path: "mounts/{path...}",
        about: "One mount of a secret engine.",
        fields: ENABLE,
        verbs: &[
            read("Returns the mount at the path.", serve!(read_mount, value(MountClass::Secret)))
                .in_namespaces()
                .with_response_fields(SHOWN)
                .with_top_level_data(),
            // A recovered mount has all its secrets.
            update("Enables a secret engine at the path.", serve!(enable_mount, value(MountClass::Secret)))
                .in_namespaces()
                .recovers(Recovery::Mount)
                .with_top_level_data(),
            delete(
                "Disables the mount at the path and deletes its data.",
                serve!(disable_mount, value(MountClass::Secret)),
            )
            .in_namespaces()
            .risky("All data of the engine is deleted, and its leases are revoked.")
            .with_top_level_data(),
        ],
    },
];

/// Endpoints of `sys/auth`.
pub(super) static AUTH_ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "auth",
        about: "All mounts of auth methods.",
        fields: &[],
        verbs: &[read("Returns all mounts of auth methods by path.", serve!(list_mounts, value(MountClass::Auth)))
            .in_namespaces()
            .with_response_fields(BY_PATH)
            .with_top_level_data()],
    },
    Endpoint {
        path: "auth/{path...}",
        about: "One mount of an auth method.",
        fields: ENABLE,
        verbs: &[
            read("Returns the mount at the path.", serve!(read_mount, value(MountClass::Auth)))
                .in_namespaces()
                .with_response_fields(SHOWN)
                .with_top_level_data(),
            update("Enables an auth method at the path.", serve!(enable_mount, value(MountClass::Auth)))
                .in_namespaces()
                .with_top_level_data(),
            delete(
                "Disables the mount at the path and deletes its data.",
                serve!(disable_mount, value(MountClass::Auth)),
            )
            .in_namespaces()
            .risky("All users and roles of the auth method are deleted, and its tokens are revoked.")
            .with_top_level_data(),
        ],
    },
];

/// Creates a mount. This writes only the mount's record: the engine later stores its data under the mount's UUID.
async fn enable_mount(core: &Core, context: &mut EndpointContext<'_>, class: MountClass) -> Result<Response> {
    let mut mount = new_mount(core, context.namespace(), context.request, class, full_path(class, context.param()))?;
    let config = context.request.map("config")?.unwrap_or_default();
    tune_new_mount(core, &mut mount, &config)?;
    check_room(core, context.txn, &mount.path).await?;
    let row = core.mounts.catalog.get(&mount.kind, class == MountClass::Auth);
    let versions = [config.get("plugin_version"), context.request.field("plugin_version")];
    let version = versions.into_iter().filter_map(|version| version?.as_str()).find(|version| !version.is_empty());
    if row.is_none() || version.is_some() {
        core.plugins()?.attach(context.txn, &mut mount, version.unwrap_or_default().into()).await?;
    }
    context.txn.raw_txn().require_cluster_version(row.map_or(0, |row| row.cluster_version));
    if core.mounts.describe(&mount).groups_ignore_case {
        twins::set_case_rule(context.txn, &mount.accessor, twins::CaseRule::IgnoredForGroups);
    }
    mount.store(context.txn)?;
    Ok(Response::empty())
}

/// Starts to copy the mount at `source` in a loaded snapshot to `path`. The mount appears when the copy is complete.
pub(crate) async fn recover_mount(
    core: &Core,
    txn: &mut BarrierTxn,
    path: &str,
    snapshot: &mut BarrierTxn,
    source: &str,
    snapshot_id: &str,
    force: bool,
) -> Result<Response> {
    let [path, source] = [path, source].map(|path| full_path(MountClass::Secret, path));
    let router = core.mounts.table_in_snapshot(snapshot).await?;
    let old = &router.by_path(&source).ok_or(Error::Absent)?.record;
    let refusal = match core.mounts.describe(old).mount_recovery {
        _ if old.is_moving() => Some("the mount was moving between namespaces at the time of the snapshot".into()),
        Refused => {
            let catalog = &core.mounts.catalog;
            let mut supported = catalog.names(false);
            supported.retain(|kind| {
                catalog.find(kind, false, &BTreeMap::new()).is_some_and(|it| it.describe().mount_recovery != Refused)
            });
            Some(format!("cannot recover a mount of type {}: only {} are supported", old.kind, supported.join(", ")))
        }
        Forced(loss) if !force => Some(format!("{loss}: use force to recover it")),
        _ => is_reserved(&path).then(|| format!("cannot mount \"{path}\"")),
    };
    if let Some(refusal) = refusal {
        return Err(Error::Invalid(vec![refusal]));
    }
    check_room(core, txn, &path).await?;
    let entropy = &core.runtime.entropy;
    let accessor = format!("{}_{}", old.kind, hex::encode(entropy.bytes::<4>()));
    let namespace = txn.namespace().number();
    let mount = Mount { uuid: entropy.bytes(), accessor, path, namespace, moved: None, ..Mount::clone(old) };
    MountRecovery::begin(txn, snapshot_id, old.uuid, &mount).await?;
    Ok(Response { accepted: true, ..Response::data(json!({ "changed": true, "uuid": uuid_text(&mount.uuid) })) })
}

/// Returns the record for a new mount, without the `config` of the request.
fn new_mount(core: &Core, namespace: NamespaceId, request: &Request, class: MountClass, path: String) -> Result<Mount> {
    let kind = match request.text("type")?.unwrap_or_default() {
        // Old clients send this type and name the engine in `plugin_name`.
        kind if kind == "plugin" => plugin_name(request)?,
        kind => kind,
    };
    if kind.is_empty() {
        return Err(Error::invalid(NO_TYPE));
    }
    if class == MountClass::Secret && is_reserved(&path) {
        return Err(Error::invalid(format!("cannot mount \"{path}\"")));
    }
    let (kind, options) = resolve_engine_type(class, kind, request.text_map("options")?.unwrap_or_default())?;
    let entropy = &core.runtime.entropy;
    let class_prefix = if class == MountClass::Auth { "auth_" } else { "" };
    let uuid = entropy.bytes();
    plant!("mount-keeps-its-data", let uuid = std::array::from_fn(|at| blake3::hash(path.as_bytes()).as_bytes()[at]));
    Ok(Mount {
        uuid,
        class,
        accessor: format!("{class_prefix}{kind}_{}", hex::encode(entropy.bytes::<4>())),
        path,
        kind,
        description: request.text("description")?.unwrap_or_default(),
        options,
        local: request.flag("local")?.unwrap_or(false),
        seal_wrap: request.flag("seal_wrap")?.unwrap_or(false),
        external_entropy_access: request.flag("external_entropy_access")?.unwrap_or(false),
        namespace: namespace.number(),
        ..Mount::default()
    })
}

/// Returns the engine that a request with the type `plugin` names, at its top level or in its `config`.
fn plugin_name(request: &Request) -> Result<String> {
    let within = request.data.get("config").and_then(|config| config["plugin_name"].as_str()).map(String::from);
    let name = request.text("plugin_name")?.filter(|name| !name.is_empty()).or(within);
    name.ok_or_else(|| Error::invalid("plugin_name must be provided for plugin backend"))
}

/// Returns whether the path is reserved for built-in mounts.
pub(super) fn is_reserved(path: &str) -> bool {
    ["auth/", "sys/", "cubbyhole/", "identity/", "audit/"].iter().any(|built_in| path.starts_with(built_in))
}

/// Returns the engine and its options for a `type`, which may be an alias such as `kv-v2`.
fn resolve_engine_type(
    class: MountClass,
    kind: String,
    mut options: BTreeMap<String, String>,
) -> Result<(String, BTreeMap<String, String>)> {
    let (kind, version) = match kind.as_str() {
        "kv-v1" => ("kv".to_string(), Some("1")),
        "kv-v2" => ("kv".to_string(), Some("2")),
        "generic" => ("kv".to_string(), Some("1")),
        _ => (kind, None),
    };
    match (class, kind.as_str()) {
        (MountClass::Auth, "token") => return Err(Error::invalid("token credential backend cannot be instantiated")),
        (MountClass::Secret, "system" | "identity" | "cubbyhole") => {
            return Err(Error::invalid(format!("mount type of \"{kind}\" is not mountable")));
        }
        _ => {}
    }
    if let Some(version) = version {
        options.insert("version".into(), version.into());
    }
    catalog::check_options(&kind, &options)?;
    Ok((kind, options))
}

async fn list_mounts(core: &Core, context: &mut EndpointContext<'_>, class: MountClass) -> Result<Response> {
    let router = core.mounts.table_of(context.unsealed, context.namespace()).await?;
    let shown = show_mounts(router.all(class).map(|found| &*found.record).collect(), Mount::to_json).await?;
    Ok(Response { data: Some(shown), ..Response::default() }.with_top_level_data())
}

/// Returns the JSON of mounts by their paths.
pub(super) async fn show_mounts(mounts: Vec<&Mount>, show: fn(&Mount) -> Value) -> Result<Map<String, Value>> {
    // A refused request builds nothing.
    for mount in &mounts {
        charge_shown_mount(mount).await?;
    }
    Ok(mounts.into_iter().map(|mount| (mount.api_path().to_string(), show(mount))).collect())
}

async fn read_mount(core: &Core, context: &mut EndpointContext<'_>, class: MountClass) -> Result<Response> {
    let path = full_path(class, context.param());
    match core.mounts.table_of(context.unsealed, context.namespace()).await?.by_path(&path) {
        Some(found) => {
            charge_shown_mount(&found.record).await?;
            Ok(Response::data(found.record.to_json()).with_top_level_data())
        }
        None => Err(Error::invalid(match class {
            MountClass::Secret => format!("No secret engine mount at {path}"),
            MountClass::Auth => format!("No auth engine at {}", path.trim_start_matches("auth/")),
        })),
    }
}

/// Removes the mount from the table, which frees its path and ends the tokens of an auth method immediately. Background
/// jobs then delete its data and these tokens in small steps.
async fn disable_mount(core: &Core, context: &mut EndpointContext<'_>, class: MountClass) -> Result<Response> {
    let (router, path) =
        (core.mounts.table_of(context.unsealed, context.namespace()).await?, full_path(class, context.param()));
    let Some(found) = router.by_path(&path) else {
        return check_no_lower_mount(core, context, class).await.map(|()| Response::empty());
    };
    if found.record.is_built_in() || found.record.class != class {
        return Err(Error::invalid(match class {
            MountClass::Secret => format!("cannot unmount \"{path}\""),
            MountClass::Auth => "token credential backend cannot be disabled".into(),
        }));
    }
    // Clients would repeat the request after a 503, and delete the data when the move has ended.
    if found.record.is_moving() {
        return Err(Error::invalid(format!(
            "\"{path}\" is moving here from another namespace, and disabling it would delete its data: wait for the end of \
             the move, and then move it back"
        )));
    }
    let namespace = &context.authorized.namespace;
    let warnings = update_references(core, context, namespace, &found.record, MountChange::Disable).await?;
    context.txn.expect_revision(&found.record.key(), found.revision);
    store_disabled(core, context.txn, Mount::clone(&found.record))?;
    if class == MountClass::Auth {
        let id = core.runtime.entropy.uuid();
        revoke_mount_leases(context.txn, namespace, &id, &path, revocation_cutoff(core)).await?;
        // All other tokens name the UUID of their mount, so they need no lasting record.
        if core.access.accepts_imported_batch_tokens(context.unsealed, core.lease_time()).await? {
            vacate_path(context.unsealed, context.txn, &path);
        }
    }
    let disabled_mount = core.mounts.describe(&found.record).accounts.is_some().then(|| Box::new(found.record.uuid));
    Ok(Response { warnings, disabled_mount, ..Response::empty() })
}

/// Refuses a path that names a mount of a namespace below that of the request.
async fn check_no_lower_mount(core: &Core, context: &mut EndpointContext<'_>, class: MountClass) -> Result<()> {
    let (unsealed, path) = (context.unsealed, context.param());
    let (owner, inner) = core.mounts.split_path(unsealed, context.authorized.namespace.clone(), path).await?;
    if inner == path {
        return Ok(());
    }
    let inner = full_path(class, inner.strip_prefix("auth/").unwrap_or(inner));
    let exists = core.mounts.table_of(unsealed, owner.id()).await?.by_path(&inner).is_some();
    if exists { Err(lower_namespace_error("mount", &owner)) } else { Ok(()) }
}
