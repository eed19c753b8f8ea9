//! `sys/mounts/:path/tune` and `sys/auth/:path/tune`: the settings of a mount that can change while it is in use.

use std::time::Duration;

use serde_json::{Map, Value};

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, HandlerFunctions, read, serve, update};
use crate::api::references::{MountChange, update_references};
use crate::jobs::mount_transfer::check_record_sizes;
use crate::request::audit::reveals_foreign_tokens;
use holdfast_backend::logical::endpoint::OperationHandler;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_node::mounts::table::{Mount, MountClass, TuneValue};

pub const TRIM_SLASHES: &str = "trim_request_trailing_slashes";

const CONFIG: &[Field] = &[
    Field::new(
        "default_lease_ttl",
        FieldKind::Duration,
        "Default TTL of leases; 0 or `system` for the server's default.",
    )
    .main(),
    Field::new("max_lease_ttl", FieldKind::Duration, "Maximum TTL of leases; 0 or `system` for the server's maximum.")
        .main(),
    Field::new("description", FieldKind::Text, "Description of the mount.").main(),
    Field::new("options", FieldKind::Map, "Options of the engine, which are merged with the present ones."),
    Field::new(
        "listing_visibility",
        FieldKind::Text,
        "`unauth` makes the mount visible to callers without a token; `hidden` or an empty text hides it.",
    )
    .one_of(&["hidden", "unauth"])
    .or_blank()
    .checked_by_function(),
    Field::new("passthrough_request_headers", FieldKind::List, "Request headers that are passed to the engine."),
    Field::new("allowed_response_headers", FieldKind::List, "Response headers that the engine may set."),
    Field::new(
        "audit_non_hmac_request_keys",
        FieldKind::List,
        "Fields of requests that audit devices write without hashing.",
    ),
    Field::new(
        "audit_non_hmac_response_keys",
        FieldKind::List,
        "Fields of answers that audit devices write without hashing.",
    ),
    Field::new("allowed_managed_keys", FieldKind::List, "Ignored: there are no managed keys.").deprecated(),
    Field::new(
        "token_type",
        FieldKind::Text,
        "Type of the tokens that an auth method creates: default-service, default-batch, service or batch.",
    )
    .defaults_to("default-service")
    .one_of(&["default-service", "default-batch", "service", "batch"])
    .or_blank()
    .checked_by_function(),
    Field::new(
        "user_lockout_config",
        FieldKind::Any,
        "JSON object with lockout_threshold, lockout_duration, lockout_counter_reset_duration and lockout_disable.",
    ),
    Field::new(TRIM_SLASHES, FieldKind::Flag, "Whether a write ignores a slash at the end of its path."),
    Field::new("plugin_version", FieldKind::Text, "Version of an external plugin, which restarts at once."),
    Field::new("force_no_cache", FieldKind::Flag, "Value that was set when the mount was enabled.").deprecated(),
];

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "mounts/{path...}/tune",
        about: "Settings of a mount of a secret engine.",
        fields: CONFIG,
        verbs: &tune_operations(
            serve!(read_tune, value(MountClass::Secret)),
            serve!(write_tune, value(MountClass::Secret)),
        ),
    },
    Endpoint {
        path: "auth/{path...}/tune",
        about: "Settings of a mount of an auth method.",
        fields: CONFIG,
        verbs: &tune_operations(
            serve!(read_tune, value(MountClass::Auth)),
            serve!(write_tune, value(MountClass::Auth)),
        ),
    },
];

const fn tune_operations(show: HandlerFunctions, change: HandlerFunctions) -> [OperationHandler<HandlerFunctions>; 2] {
    [
        read("Returns the settings. A TTL that is not set has the server's value.", show)
            .in_namespaces()
            .with_response_fields(CONFIG)
            .with_top_level_data(),
        update("Changes the given settings of the mount.", change).in_namespaces().with_top_level_data(),
    ]
}

async fn read_tune(core: &Core, context: &mut EndpointContext<'_>, class: MountClass) -> Result<Response> {
    let path = full_path(class, context.param());
    let router = core.mounts.table_of(context.unsealed, context.namespace()).await?;
    let found = router.by_path(&path);
    let mount = &found.ok_or_else(|| Error::invalid(format!("cannot fetch sysview for path \"{path}\"")))?.record;
    let mut data = mount.config(core.settings.default_lease_ttl, core.settings.max_lease_ttl);
    data.insert("description".into(), mount.description.clone().into());
    if !mount.options.is_empty() {
        data.insert("options".into(), serde_json::json!(mount.options));
    }
    if let Some(plugin) = mount.plugin.as_ref().filter(|plugin| !plugin.version.is_empty()) {
        data.insert("plugin_version".into(), plugin.version.clone().into());
    }
    if mount.external_entropy_access {
        data.insert("external_entropy_access".into(), true.into());
    }
    Ok(Response { data: Some(data), ..Response::default() }.with_top_level_data())
}

async fn write_tune(core: &Core, context: &mut EndpointContext<'_>, class: MountClass) -> Result<Response> {
    let path = full_path(class, context.param());
    let router = core.mounts.table_of(context.unsealed, context.namespace()).await?;
    let missing = || Error::invalid(format!("tune of path \"{path}\" failed: no mount entry found"));
    let found = router.by_path(&path).ok_or_else(missing)?;
    if found.record.is_moving() {
        return Err(crate::request::upgrades::upgrading_error(&found.record));
    }
    let request = context.request;
    let mut mount = Mount::clone(&found.record);
    let mut response = Response::empty();
    if is_untunable(&mount) {
        let known = |name: &&String| CONFIG.iter().any(|field| field.name == name.as_str());
        if let Some(name) = request.data.keys().find(known) {
            return Err(Error::invalid(format!("cannot tune parameter {name} of {path}")));
        }
    }
    tune_ttls(&mut mount, &request.data)?;
    apply_tune_settings(core, &mut mount, &request.data)?;
    mount.description = request.text("description")?.unwrap_or(mount.description);
    if let Some(version) = request.text("plugin_version")?.filter(|version| !version.is_empty()) {
        core.plugins()?.attach(context.txn, &mut mount, version).await?;
    }
    if let Some(options) = request.text_map("options")?.filter(|options| !options.is_empty()) {
        let version = |mount: &Mount| mount.options.get("version").cloned().unwrap_or_else(|| "1".into());
        let before = version(&mount);
        check_version(&before, options.get("version"))?;
        mount.options.extend(options);
        // An empty value removes an option.
        mount.options.retain(|_, value| !value.is_empty());
        holdfast_backend::catalog::check_options(&mount.kind, &mount.options)?;
        if before == "1" && version(&mount) == "2" && mount.plugin.is_none() {
            check_record_sizes(core, &mount).await?;
            mount.upgrading = true;
            response = Response { upgrades: true, ..response.warn(UPGRADING) };
            let namespace = &context.authorized.namespace;
            response.warnings.extend(update_references(core, context, namespace, &mount, MountChange::Upgrade).await?);
        }
    }
    context.txn.expect_revision(&mount.key(), found.revision);
    mount.store(context.txn)?;
    Ok(response)
}

/// Applies the `config` of a request to a new mount.
pub(super) fn tune_new_mount(core: &Core, mount: &mut Mount, config: &Map<String, Value>) -> Result<()> {
    let fields = wrap_in_request(config);
    let ttl = |name: &str| {
        let unit = if name == "max_lease_ttl" { "max" } else { "default" };
        let given = fields.text(name)?.unwrap_or_default();
        parse_ttl(&fields, name).map_err(|_| {
            Error::invalid(format!("unable to parse {unit} TTL of {given}: {}", invalid_duration_message(&given)))
        })
    };
    mount.default_lease_ttl = ttl("default_lease_ttl")?.unwrap_or_default();
    mount.max_lease_ttl = ttl("max_lease_ttl")?.unwrap_or_default();
    if !mount.max_lease_ttl.is_zero() && mount.default_lease_ttl > mount.max_lease_ttl {
        return Err(Error::invalid("given default lease TTL greater than given max lease TTL"));
    }
    if mount.max_lease_ttl.is_zero() && mount.default_lease_ttl > core.settings.max_lease_ttl {
        let bound = core.settings.max_lease_ttl.as_secs();
        let text = format!("given default lease TTL greater than system max lease TTL of {bound}");
        return Err(Error::invalid(text));
    }
    if let Some(flag) = fields.flag("force_no_cache")? {
        mount.tune.insert("force_no_cache".into(), TuneValue::Flag(flag));
    }
    let mut config = config.clone();
    if mount.class == MountClass::Secret {
        config.remove("token_type");
    }
    apply_tune_settings(core, mount, &config)
}

const UPGRADING: &str = "Upgrading mount from version 1 to version 2. This mount will be unavailable for a brief period and will resume service shortly.";

/// Returns whether the mount cannot be tuned.
fn is_untunable(mount: &Mount) -> bool {
    matches!(mount.kind.as_str(), "system" | "identity" | "cubbyhole")
}

fn check_version(before: &str, wanted: Option<&String>) -> Result<()> {
    match (before, wanted.map(String::as_str)) {
        (_, None) | (_, Some("2")) | ("1", Some("1")) => Ok(()),
        (_, Some("" | "0" | "1")) => Err(Error::invalid(format!("cannot downgrade mount from version {before}"))),
        (_, Some(other)) => Err(Error::invalid(format!("invalid version provided: {other}"))),
    }
}

/// Applies changed TTLs. The maximum must not be less than the default.
fn tune_ttls(mount: &mut Mount, config: &Map<String, Value>) -> Result<()> {
    let fields = wrap_in_request(config);
    let default = parse_ttl(&fields, "default_lease_ttl")?;
    let max = parse_ttl(&fields, "max_lease_ttl")?;
    if default.is_none() && max.is_none() {
        return Ok(());
    }
    let default = default.unwrap_or(mount.default_lease_ttl);
    let max = max.unwrap_or(mount.max_lease_ttl);
    if !max.is_zero() && max < default {
        return Err(Error::invalid(format!(
            "backend max lease TTL of {} would be less than backend default lease TTL of {}",
            max.as_secs(),
            default.as_secs()
        )));
    }
    (mount.default_lease_ttl, mount.max_lease_ttl) = (default, max);
    Ok(())
}

/// Maximum length of a tuned list. Each request to the mount reads the lists, on the threads that serve Raft.
const LIST_NAMES_MAX: usize = 256;

/// Applies the settings that depend only on the mount's record.
fn apply_tune_settings(core: &Core, mount: &mut Mount, config: &Map<String, Value>) -> Result<()> {
    let fields = wrap_in_request(config);
    for name in LISTS {
        if let Some(list) = fields.list(name)? {
            if list.len() > LIST_NAMES_MAX {
                return Err(Error::field(name, &format!("exceeds the limit of {LIST_NAMES_MAX} names")));
            }
            if name.starts_with("audit_non_hmac_") && reveals_foreign_tokens(mount, &list) {
                return Err(Error::field(
                    name,
                    "only the root namespace can log `id` or `token` of tokens in plaintext",
                ));
            }
            set_tuned_value(
                mount,
                name,
                Some(TuneValue::List(list)).filter(|list| *list != TuneValue::List(Vec::new())),
            );
        }
    }
    if let Some(visibility) = fields.text("listing_visibility")? {
        match visibility.as_str() {
            "" => set_tuned_value(mount, "listing_visibility", None),
            "unauth" | "hidden" => set_tuned_value(mount, "listing_visibility", Some(TuneValue::Text(visibility))),
            other => return Err(Error::invalid(format!("invalid listing_visibility {other}"))),
        }
    }
    if let Some(trims) = fields.flag(TRIM_SLASHES)? {
        set_tuned_value(mount, TRIM_SLASHES, trims.then_some(TuneValue::Flag(true)));
    }
    if let Some(token_type) = fields.text("token_type")? {
        tune_token_type(mount, token_type)?;
    }
    match config.get("user_lockout_config") {
        None | Some(Value::Null) => Ok(()),
        Some(Value::Object(lockout)) if lockout.is_empty() => Ok(()),
        Some(Value::Object(lockout)) => tune_lockout(core, mount, lockout),
        Some(_) => Err(Error::field("user_lockout_config", "expected an object")),
    }
}

fn tune_token_type(mount: &mut Mount, token_type: String) -> Result<()> {
    if mount.class == MountClass::Secret {
        return Err(Error::invalid("'token_type' can only be modified on auth mounts"));
    }
    if mount.kind == "token" {
        return Err(Error::invalid("'token_type' cannot be set for 'token' or 'ns_token' auth mounts"));
    }
    match token_type.as_str() {
        "" | "default-service" => set_tuned_value(mount, "token_type", None),
        "default-batch" | "service" | "batch" => {
            set_tuned_value(mount, "token_type", Some(TuneValue::Text(token_type)))
        }
        _ => return Err(Error::invalid("invalid value for 'token_type'")),
    }
    Ok(())
}

fn tune_lockout(core: &Core, mount: &mut Mount, lockout: &Map<String, Value>) -> Result<()> {
    if mount.class != MountClass::Auth || !core.mounts.describe(mount).locks_out_users {
        let text = format!("tuning of user lockout configuration for auth type \"{}\" not allowed", mount.kind);
        return Err(Error::invalid(text));
    }
    let fields = wrap_in_request(lockout);
    let seconds = |name: &str| -> Result<Option<TuneValue>> {
        let given = fields.duration(name)?;
        Ok(given.map(|duration| TuneValue::Number(i64::try_from(duration.as_secs()).unwrap_or(i64::MAX))))
    };
    let given = [
        ("user_lockout_threshold", fields.integer("lockout_threshold")?.map(TuneValue::Number)),
        ("user_lockout_duration", seconds("lockout_duration")?),
        ("user_lockout_counter_reset_duration", seconds("lockout_counter_reset_duration")?),
        ("user_lockout_disable", fields.flag("lockout_disable")?.map(TuneValue::Flag)),
    ];
    for (name, value) in given {
        let zero = if name.ends_with("disable") { TuneValue::Flag(false) } else { TuneValue::Number(0) };
        let value = value.or_else(|| mount.tune.get(name).cloned()).unwrap_or(zero);
        mount.tune.insert(name.into(), value);
    }
    Ok(())
}

pub const LISTS: [&str; 4] = [
    "audit_non_hmac_request_keys",
    "audit_non_hmac_response_keys",
    "passthrough_request_headers",
    "allowed_response_headers",
];

fn set_tuned_value(mount: &mut Mount, name: &str, value: Option<TuneValue>) {
    match value {
        Some(value) => drop(mount.tune.insert(name.into(), value)),
        None => drop(mount.tune.remove(name)),
    }
}

/// Returns a duration: zero, for the server's value, if the text is `system`; `None` if it is empty or missing.
fn parse_ttl(fields: &Request, name: &str) -> Result<Option<Duration>> {
    match fields.text(name)?.as_deref() {
        Some("system") => Ok(Some(Duration::ZERO)),
        Some("") | None => Ok(None),
        Some(text) => match holdfast_base::duration::parse(text) {
            Some(duration) => Ok(Some(duration)),
            None => Err(Error::invalid(invalid_duration_message(text))),
        },
    }
}

fn invalid_duration_message(text: &str) -> String {
    format!("time: invalid duration {text:?}")
}

/// Wraps an object in a request, whose accessors convert types as leniently as for request fields.
fn wrap_in_request(data: &Map<String, Value>) -> Request {
    Request { data: data.clone(), ..Request::internal("") }
}

/// Returns the canonical path of a mount, as in its record.
pub(super) fn full_path(class: MountClass, path: &str) -> String {
    let path = path.trim_end_matches('/');
    match class {
        MountClass::Secret => format!("{path}/"),
        MountClass::Auth => format!("auth/{path}/"),
    }
}
