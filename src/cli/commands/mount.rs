//! `secrets` and `auth` share the commands that enable, disable, list, tune and move mounts.

use std::io::IsTerminal;
use std::time::Duration;

use serde_json::{Map, Value, json};

use super::policy_explain::print_warnings;
use super::{clean_path, exact_args};
use crate::cli::context::Context;
use crate::cli::output::{self, Format};
use crate::cli::{Failure, Outcome, progress, table, value};
use crate::client::{ApiRequest, Client};
use holdfast_base::duration::format_like_go;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MountKind {
    Secrets,
    Auth,
}

#[derive(Debug, clap::Args)]
pub struct PathArg {
    #[arg(value_name = "PATH")]
    pub(super) args: Vec<String>,
}

/// The present path and the new one.
#[derive(Debug, clap::Args)]
pub struct Move {
    #[arg(value_name = "SOURCE DESTINATION")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct List {
    #[arg(hide = true)]
    pub(super) args: Vec<String>,
}

/// Settings that can be set when the mount is enabled, and changed later.
#[derive(Debug, Default, clap::Args)]
pub struct Settings {
    /// A response header that the mount may set. May be given several times, or as a list with commas.
    #[arg(long, value_name = "string")]
    allowed_response_headers: Vec<String>,
    /// A request field that audit logs show in plain text. May be given several times, or as a list with commas.
    #[arg(long, value_name = "string")]
    audit_non_hmac_request_keys: Vec<String>,
    /// A response field that audit logs show in plain text. May be given several times, or as a list with commas.
    #[arg(long, value_name = "string")]
    audit_non_hmac_response_keys: Vec<String>,
    /// Default TTL of leases and tokens. Without it the server's default applies.
    #[arg(long, value_name = "duration", value_parser = Ttl::parse)]
    default_lease_ttl: Option<Ttl>,
    /// Description of the mount.
    #[arg(long, value_name = "string")]
    description: Option<String>,
    /// Whether the mount is listed for clients without a token: "unauth" or "hidden".
    #[arg(long, value_name = "string")]
    listing_visibility: Option<String>,
    /// Maximum TTL of leases and tokens. Without it the server's limit applies.
    #[arg(long, value_name = "duration", value_parser = Ttl::parse)]
    max_lease_ttl: Option<Ttl>,
    /// An option of the engine or method, key=value. May be given several times.
    #[arg(long, value_name = "key=value", value_parser = crate::cli::args::parse_pair)]
    options: Vec<(String, String)>,
    /// A request header that the mount may read. May be given several times, or as a list with commas.
    #[arg(long, value_name = "string")]
    passthrough_request_headers: Vec<String>,
    /// Version of the plugin.
    #[arg(long, value_name = "string")]
    plugin_version: Option<String>,
    /// Version of the engine, if it has several, such as 2 for kv.
    #[arg(long, value_name = "int", value_parser = crate::cli::args::parse_integer)]
    version: Option<i64>,
}

/// Settings that can only be set when the mount is enabled.
#[derive(Debug, Default, clap::Args)]
pub struct Enable {
    #[command(flatten)]
    settings: Settings,
    /// Accepted for compatibility.
    #[arg(long)]
    external_entropy_access: bool,
    /// Not replicated to other clusters.
    #[arg(long)]
    local: bool,
    /// Path of the mount. The default is its type.
    #[arg(long, value_name = "string")]
    path: Option<String>,
    /// Name of the plugin if the type is "plugin".
    #[arg(long, value_name = "string")]
    plugin_name: Option<String>,
    /// Wrap critical values with the seal as well.
    #[arg(long)]
    seal_wrap: bool,
    #[arg(value_name = "TYPE")]
    args: Vec<String>,
}

/// A duration; `system` or a negative duration means the server's default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ttl {
    negative: bool,
    length: Duration,
}

impl Ttl {
    fn parse(text: &str) -> Result<Ttl, String> {
        let text = if text == "system" { "-1s" } else { text };
        let length = crate::cli::args::parse_duration(text.strip_prefix('-').unwrap_or(text));
        let length = length.map_err(|_| format!("time: invalid duration {text:?}"))?;
        Ok(Ttl { negative: text.starts_with('-') && !length.is_zero(), length })
    }

    /// Returns the value for a new mount.
    fn format_for_enable(ttl: Option<Ttl>) -> String {
        let ttl = ttl.unwrap_or_default();
        format!("{}{}", if ttl.negative { "-" } else { "" }, format_like_go(ttl.length))
    }

    /// Returns the value for a change; empty means no change.
    fn format_for_tune(ttl: Option<Ttl>) -> String {
        match ttl {
            Some(ttl) if ttl.negative => "system".to_string(),
            Some(ttl) if !ttl.length.is_zero() => format_like_go(ttl.length),
            _ => String::new(),
        }
    }
}

impl MountKind {
    fn display_name(self) -> &'static str {
        match self {
            MountKind::Secrets => "secrets engine",
            MountKind::Auth => "auth method",
        }
    }

    fn api_path(self) -> &'static str {
        match self {
            MountKind::Secrets => "sys/mounts",
            MountKind::Auth => "sys/auth",
        }
    }
}

impl Settings {
    /// Returns the settings for the mount's `config`.
    fn config(&self) -> Map<String, Value> {
        let mut config = Map::from_iter([("force_no_cache".to_string(), false.into())]);
        let lists = [
            ("audit_non_hmac_request_keys", &self.audit_non_hmac_request_keys),
            ("audit_non_hmac_response_keys", &self.audit_non_hmac_response_keys),
            ("passthrough_request_headers", &self.passthrough_request_headers),
            ("allowed_response_headers", &self.allowed_response_headers),
        ];
        for (key, values) in lists.into_iter().filter(|(_, values)| !values.is_empty()) {
            let entries = crate::cli::args::list_entries(values);
            // Like Vault's client, this one clears a list with one empty entry.
            config.insert(key.to_string(), if entries.is_empty() { json!([""]) } else { entries.into() });
        }
        let texts = [("listing_visibility", &self.listing_visibility), ("plugin_version", &self.plugin_version)];
        for (key, text) in texts {
            if let Some(text) = text {
                config.insert(key.to_string(), text.clone().into());
            }
        }
        config
    }

    fn options(&self) -> Value {
        let mut options: Map<String, Value> =
            self.options.iter().map(|(key, value)| (key.clone(), value.clone().into())).collect();
        if let Some(version) = self.version.filter(|version| *version > 0) {
            options.insert("version".to_string(), version.to_string().into());
        }
        if options.is_empty() { Value::Null } else { Value::Object(options) }
    }

    /// Returns the body that changes a mount.
    fn tune_body(&self) -> Map<String, Value> {
        let mut body = self.config();
        body.insert("options".to_string(), self.options());
        body.insert("default_lease_ttl".to_string(), Ttl::format_for_tune(self.default_lease_ttl).into());
        body.insert("max_lease_ttl".to_string(), Ttl::format_for_tune(self.max_lease_ttl).into());
        if let Some(description) = &self.description {
            body.insert("description".to_string(), description.clone().into());
        }
        body
    }
}

/// Enables a mount. `config` contains the settings that only this kind has.
pub async fn enable(context: &Context, kind: MountKind, enable: Enable, config: Map<String, Value>) -> Outcome {
    let [name] = exact_args(enable.args.clone())?;
    let mut name = name.trim().to_string();
    if name == "plugin" {
        name = enable.plugin_name.clone().ok_or_else(|| Failure::local("The plugin type requires -plugin-name"))?;
    }
    let path = match &enable.path {
        Some(path) => clean_path(path),
        None => name.clone(),
    };
    let body = enable_body(&enable, &name, config);
    let client = context.client().await?;
    let done = context.send(&client, ApiRequest::post(format!("{}/{path}", kind.api_path()), body)).await;
    match kind {
        MountKind::Secrets => {
            done.map_err(|failure| failure.context("Error enabling"))?;
            output::print_line(&format!("Success! Enabled the {name} secrets engine at: {path}/"));
        }
        MountKind::Auth => {
            done.map_err(|failure| failure.context(format!("Error enabling {name} auth")))?;
            output::print_line(&format!("Success! Enabled {name} auth method at: {path}/"));
        }
    }
    Ok(0)
}

fn enable_body(enable: &Enable, name: &str, more: Map<String, Value>) -> Value {
    let settings = &enable.settings;
    let mut config = settings.config();
    config.insert("options".to_string(), Value::Null);
    config.insert("default_lease_ttl".to_string(), Ttl::format_for_enable(settings.default_lease_ttl).into());
    config.insert("max_lease_ttl".to_string(), Ttl::format_for_enable(settings.max_lease_ttl).into());
    config.extend(more);
    json!({
        "type": name,
        "description": settings.description.as_deref().unwrap_or_default(),
        "config": config,
        "local": enable.local,
        "seal_wrap": enable.seal_wrap,
        "external_entropy_access": enable.external_entropy_access,
        "options": settings.options(),
    })
}

pub async fn disable(context: &Context, kind: MountKind, disable: PathArg) -> Outcome {
    let [given] = exact_args(disable.args)?;
    let mut path = clean_path(&given);
    let client = context.client().await?;
    let exact = given.trim_matches('/');
    // White space around a path is a typing mistake, unless there is a mount with exactly that name.
    if exact != path && read_mounts(context, &client, kind).await?.contains_key(&format!("{exact}/")) {
        path = exact.to_string();
    }
    let done = context.send(&client, ApiRequest::delete(format!("{}/{path}", kind.api_path()))).await;
    let done =
        done.map_err(|failure| failure.context(format!("Error disabling {} at {path}/", kind.display_name())))?;
    print_warnings(context, done.secret().unwrap_or_default().warnings());
    output::print_line(&format!("Success! Disabled the {} (if it existed) at: {path}/", kind.display_name()));
    Ok(0)
}

/// Changes the settings of a mount. `more` contains the settings that only this kind has.
pub async fn tune(
    context: &Context,
    kind: MountKind,
    args: Vec<String>,
    settings: &Settings,
    more: Map<String, Value>,
) -> Outcome {
    let [path] = exact_args(args)?;
    let path = clean_path(&path);
    let mut body = settings.tune_body();
    body.extend(more);
    send_tune(context, kind, &path, Value::Object(body)).await
}

/// Upgrades a KV store to version 2.
pub async fn enable_versioning(context: &Context, path: &str) -> Outcome {
    let settings = Settings { version: Some(2), ..Settings::default() };
    send_tune(context, MountKind::Secrets, &clean_path(path), Value::Object(settings.tune_body())).await
}

async fn send_tune(context: &Context, kind: MountKind, path: &str, body: Value) -> Outcome {
    let below = if kind == MountKind::Auth { "auth/" } else { "" };
    let client = context.client().await?;
    let done = context.send(&client, ApiRequest::post(format!("sys/mounts/{below}{path}/tune"), body)).await;
    let done = done.map_err(|failure| failure.context(format!("Error tuning {} {path}/", kind.display_name())))?;
    print_consequences(context, done.secret().unwrap_or_default().warnings());
    output::print_line(&format!("Success! Tuned the {} at: {path}/", kind.display_name()));
    Ok(0)
}

/// Prints the warnings about a move or an upgrade. The first one only says that the work has begun.
fn print_consequences(context: &Context, warnings: &[String]) {
    print_warnings(context, warnings.get(1..).unwrap_or_default());
}

/// Moves a mount and waits until the move is complete.
pub async fn move_mount(context: &Context, kind: MountKind, relocate: Move) -> Outcome {
    let [from, to] = exact_args(relocate.args)?;
    let (from, to) = (full_mount_path(kind, &from), full_mount_path(kind, &to));
    let what = format!("{} {from} to {to}", kind.display_name());
    let client = context.client().await?;
    if !context.is_dry_run() {
        confirm_move_into_root(context, &client, &from, &to).await?;
    }
    let request = ApiRequest::post("sys/remount", json!({ "from": from, "to": to }));
    context.check_dry_run_of_all(&client, &[request.clone(), ApiRequest::get("sys/remount/status/*")])?;
    let answer = context.write(&client, request).await;
    let answer = answer.map_err(|failure| failure.context(format!("Error moving {what}")))?.unwrap_or_default();
    print_consequences(context, answer.warnings());
    let id = answer.get("migration_id").and_then(Value::as_str).unwrap_or_default().to_string();
    output::print_line(&format!("Started moving {what}, with migration ID {id}"));
    if !progress::with_spinner(&format!("Moving {what}"), wait_for_move(context, &client, &what, &id)).await? {
        return Err(Failure::server(format!("Failure! Error encountered moving {what}, with migration ID {id}")));
    }
    output::print_line(&format!("Success! Finished moving {what}, with migration ID {id}"));
    Ok(0)
}

/// Asks before a child's mount moves into the root, where it has no sandbox. A mistyped namespace names such a move.
/// Without a terminal, it only warns.
async fn confirm_move_into_root(context: &Context, client: &Client, from: &str, to: &str) -> Result<(), Failure> {
    let first_name = |path: &str| path.split('/').next().unwrap_or_default().to_string();
    // `None` if the token may not read namespaces.
    let is_child_of_root = async |name: String| {
        let found = context.send_optional(client, ApiRequest::get(format!("sys/namespaces/{name}"))).await.ok()?;
        Some(found.is_some_and(|found| found.get("path") == Some(&json!(format!("{name}/")))))
    };
    if from.matches('/').count() < 2
        || first_name(from) == first_name(to)
        || is_child_of_root(first_name(from)).await == Some(false)
        || is_child_of_root(first_name(to)).await == Some(true)
    {
        return Ok(());
    }
    output::print_error(&format!(
        "{to} seems to be in the root namespace. There the mount can use the server's credentials, files and local services, \
         with the settings that its tenant has chosen."
    ));
    if !std::io::stdin().is_terminal() || context.global.non_interactive {
        return Ok(());
    }
    output::print_error("Type yes to move it:");
    match std::io::stdin().lines().next() {
        Some(Ok(answer)) if answer.trim() == "yes" => Ok(()),
        _ => Err(Failure::local("The mount was not moved")),
    }
}

/// Waits for the end of a move, and returns whether it succeeded.
async fn wait_for_move(context: &Context, client: &Client, what: &str, id: &str) -> Result<bool, Failure> {
    let mut pause = POLL_FIRST;
    loop {
        let answer = context.send_optional(client, ApiRequest::get(format!("sys/remount/status/{id}"))).await;
        let answer = answer.map_err(|failure| failure.context(format!("Error checking migration status of {what}")))?;
        let info = answer.as_ref().and_then(|answer| answer.get("migration_info"));
        match info.and_then(|info| info["status"].as_str()).unwrap_or_default() {
            "success" => return Ok(true),
            "failure" => return Ok(false),
            _ => {}
        }
        if pause == POLL_FIRST {
            output::print_line(&format!("Waiting for terminal status in migration of {what}, with migration ID {id}"));
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(POLL_LAST);
    }
}

/// Ends the path with a slash. The API's paths of auth methods start with `auth/`, which users leave out.
fn full_mount_path(kind: MountKind, path: &str) -> String {
    let path = clean_path(path);
    let below = path.starts_with("auth/") || path.contains("/auth/");
    if kind == MountKind::Auth && !below { format!("auth/{path}/") } else { format!("{path}/") }
}

pub async fn list(context: &Context, kind: MountKind, list: List) -> Outcome {
    exact_args::<0>(list.args)?;
    let client = context.client().await?;
    let plural = match kind {
        MountKind::Secrets => "Error listing secrets engines",
        MountKind::Auth => "Error listing enabled authentications",
    };
    let mut mounts = read_mounts(context, &client, kind).await.map_err(|failure| failure.context(plural))?;
    for mount in mounts.values_mut().filter_map(Value::as_object_mut) {
        for key in ["deprecation_status", "plugin_version", "running_plugin_version", "running_sha256"] {
            mount.entry(key).or_insert_with(|| "".into());
        }
    }
    if context.format != Format::Table {
        return output::print_structured(context, &mounts);
    }
    let mut mounts: Vec<_> = mounts.iter().collect();
    mounts.sort_by_key(|(path, _)| *path);
    // The variable DETAILED applies only to `list`.
    let detailed = context.global.detailed;
    let row = if detailed { detailed_row } else { brief_row };
    let rows: Vec<Vec<String>> = mounts.into_iter().map(|(path, mount)| row(kind, path, mount)).collect();
    let header = match (kind, detailed) {
        (MountKind::Secrets, false) => BRIEF[..4].to_vec(),
        (MountKind::Auth, false) => BRIEF.to_vec(),
        (_, true) => DETAILED.map(|title| if title == SPECIFIC { kind.extra_column().0 } else { title }).to_vec(),
    };
    output::print_line(&table::format_table(&header, &rows));
    Ok(0)
}

pub async fn read_mounts(context: &Context, client: &Client, kind: MountKind) -> Result<Map<String, Value>, Failure> {
    let answer = context.send_optional(client, ApiRequest::get(kind.api_path())).await?;
    Ok(answer.and_then(|answer| answer.data).unwrap_or_default())
}

impl MountKind {
    /// Returns the title and key of the column that only this kind has.
    fn extra_column(self) -> (&'static str, &'static str) {
        match self {
            MountKind::Secrets => ("Force No Cache", "force_no_cache"),
            MountKind::Auth => ("Token Type", "token_type"),
        }
    }
}

fn field_text(mount: &Value, key: &str) -> String {
    match &mount[key] {
        Value::Null => String::new(),
        value => value::format_like_go(value),
    }
}

fn brief_row(kind: MountKind, path: &str, mount: &Value) -> Vec<String> {
    let mut row = vec![
        path.to_string(),
        field_text(mount, "type"),
        field_text(mount, "accessor"),
        field_text(mount, "description"),
    ];
    if kind == MountKind::Auth {
        row.push(field_text(mount, "plugin_version"));
    }
    row
}

fn detailed_row(kind: MountKind, path: &str, mount: &Value) -> Vec<String> {
    let config = &mount["config"];
    let name = field_text(mount, "type");
    let without_leases = matches!(name.trim_start_matches("ns_"), "system" | "cubbyhole");
    let ttl = |key: &str| match config[key].as_i64() {
        _ if without_leases => String::new(),
        None | Some(0) => "system".to_string(),
        Some(seconds) => seconds.to_string(),
    };
    let options = match &mount["options"] {
        Value::Null => "map[]".to_string(),
        options => value::format_like_go(options),
    };
    let flag = |value: &Value| value.as_bool().unwrap_or(false).to_string();
    vec![
        path.to_string(),
        name.clone(),
        field_text(mount, "accessor"),
        ttl("default_lease_ttl"),
        ttl("max_lease_ttl"),
        match kind {
            MountKind::Secrets => flag(&config["force_no_cache"]),
            MountKind::Auth => field_text(config, kind.extra_column().1),
        },
        if mount["local"].as_bool() == Some(true) { "local" } else { "replicated" }.to_string(),
        flag(&mount["seal_wrap"]),
        flag(&mount["external_entropy_access"]),
        options,
        field_text(mount, "description"),
        field_text(mount, "uuid"),
        field_text(mount, "plugin_version"),
        field_text(mount, "running_plugin_version"),
        field_text(mount, "running_sha256"),
        field_text(mount, "deprecation_status"),
    ]
}

const BRIEF: [&str; 5] = ["Path", "Type", "Accessor", "Description", "Version"];
const SPECIFIC: &str = "";
const DETAILED: [&str; 16] = [
    "Path",
    "Plugin",
    "Accessor",
    "Default TTL",
    "Max TTL",
    SPECIFIC,
    "Replication",
    "Seal Wrap",
    "External Entropy Access",
    "Options",
    "Description",
    "UUID",
    "Version",
    "Running Version",
    "Running SHA256",
    "Deprecation Status",
];
const POLL_FIRST: Duration = Duration::from_millis(50);
const POLL_LAST: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_contains_only_the_given_settings() {
        assert_eq!(
            Value::Object(Settings::default().tune_body()),
            json!({ "options": null, "default_lease_ttl": "", "max_lease_ttl": "", "force_no_cache": false })
        );
        let settings = Settings {
            default_lease_ttl: Some(Ttl::parse("-1").unwrap()),
            max_lease_ttl: Some(Ttl::parse("100h").unwrap()),
            description: Some(String::new()),
            options: vec![("a".into(), "b".into())],
            version: Some(2),
            allowed_response_headers: vec!["X, Y".into(), "Z".into()],
            ..Settings::default()
        };
        assert_eq!(
            Value::Object(settings.tune_body()),
            json!({
                "options": { "a": "b", "version": "2" }, "default_lease_ttl": "system", "max_lease_ttl": "100h0m0s",
                "description": "", "force_no_cache": false, "allowed_response_headers": ["X", "Y", "Z"],
            })
        );
    }

    #[test]
    fn lifetimes_have_the_format_of_go() {
        assert!(Ttl::parse("x").is_err());
        assert_eq!(Ttl::format_for_enable(None), "0s");
        assert_eq!(Ttl::format_for_enable(Ttl::parse("-1s").ok()), "-1s");
        assert_eq!(Ttl::format_for_tune(Ttl::parse("0").ok()), "");
    }

    #[test]
    fn auth_methods_have_paths_below_auth() {
        for (kind, path, full) in [
            (MountKind::Secrets, "/secret/", "secret/"),
            (MountKind::Auth, "userpass", "auth/userpass/"),
            (MountKind::Auth, "auth/userpass/", "auth/userpass/"),
            (MountKind::Auth, "ns1/auth/userpass", "ns1/auth/userpass/"),
        ] {
            assert_eq!(full_mount_path(kind, path), full);
        }
    }
}
