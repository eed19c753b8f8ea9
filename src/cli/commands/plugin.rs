//! `plugin`: register, list and reload external plugins.

use serde_json::{Value, json};

use super::{exact_args, optional_arg};
use crate::cli::context::Context;
use crate::cli::output::{self, Format};
use crate::cli::{Failure, Outcome, table};
use crate::client::{ApiRequest, ApiSecret};

const CATALOG: &str = "sys/plugins/catalog";

#[derive(Debug, clap::Args)]
pub(crate) struct Plugin {
    #[command(subcommand)]
    command: PluginCommand,
}

#[derive(Debug, clap::Subcommand)]
enum PluginCommand {
    /// Remove a plugin from the catalog.
    Deregister(PluginArgs),
    /// Display a plugin of the catalog.
    Info(PluginArgs),
    /// List the built-in and the external plugins.
    List(List),
    /// Add a program in plugin_directory to the catalog.
    Register(Register),
    /// Restart a plugin with its present registration.
    Reload(Reload),
}

#[derive(Debug, clap::Args)]
struct PluginArgs {
    /// Version of the plugin, such as v1.2.0.
    #[arg(long, value_name = "string", default_value = "", hide_default_value = true)]
    version: String,
    #[arg(value_name = "TYPE NAME")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
struct List {
    #[arg(value_name = "[TYPE]")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
struct Register {
    /// An argument of the program. May be given several times.
    #[arg(long = "args", value_name = "string")]
    arguments: Vec<String>,
    /// Name of the file in plugin_directory. The default is NAME.
    #[arg(long, value_name = "string")]
    command: Option<String>,
    /// A variable of the program, NAME=VALUE. May be given several times.
    #[arg(long, value_name = "string")]
    env: Vec<String>,
    /// SHA-256 of the file, in hex. Required.
    #[arg(long, value_name = "string")]
    sha256: Option<String>,
    #[command(flatten)]
    plugin: PluginArgs,
}

#[derive(Debug, clap::Args)]
struct Reload {
    /// Paths of the mounts whose plugins restart. May be given several times.
    #[arg(long, value_name = "string", value_delimiter = ',')]
    mounts: Vec<String>,
    /// Name of the plugin, instead of -mounts.
    #[arg(long, value_name = "string")]
    plugin: Option<String>,
    /// "global" or empty, with the same result.
    #[arg(long, value_name = "string", default_value = "", hide_default_value = true)]
    scope: String,
    /// Type of the plugin: auth, database or secret. The default is all.
    #[arg(long = "type", value_name = "string")]
    kind: Option<String>,
    #[arg(hide = true)]
    args: Vec<String>,
}

pub(super) async fn run(context: &Context, plugin: Plugin) -> Outcome {
    match plugin.command {
        PluginCommand::Deregister(named) => deregister(context, named).await,
        PluginCommand::Info(named) => info(context, named).await,
        PluginCommand::List(args) => list(context, args).await,
        PluginCommand::Register(args) => register(context, args).await,
        PluginCommand::Reload(args) => reload(context, args).await,
    }
}

impl PluginArgs {
    /// Returns the path in the catalog, and the name.
    fn locate(&self) -> Result<(String, String), Failure> {
        let [kind, name] = exact_args(self.args.clone())?;
        Ok((format!("{CATALOG}/{}/{name}", check_kind(&kind)?), name))
    }

    async fn read(&self, context: &Context) -> Result<Option<ApiSecret>, Failure> {
        let (path, name) = self.locate()?;
        let answer = context
            .send_optional(&context.client().await?, ApiRequest::get(path).query("version", &self.version))
            .await;
        answer.map_err(|failure| failure.context(format!("Error reading plugin named {name}")))
    }

    fn missing_text(&self) -> String {
        let version = if self.version.is_empty() { "without a version" } else { &self.version };
        format!("The catalog has no plugin {} {version}", self.args.join(" "))
    }
}

fn check_kind(kind: &str) -> Result<&str, Failure> {
    match kind {
        "auth" | "database" | "secret" => Ok(kind),
        _ => Err(Failure::local(format!("{kind:?} is not a supported plugin type: expected auth, database or secret"))),
    }
}

async fn register(context: &Context, register: Register) -> Outcome {
    let (path, name) = register.plugin.locate()?;
    let sha256 =
        register.sha256.ok_or_else(|| Failure::local("SHA256 is required for all plugins, please provide -sha256"))?;
    let (command, version) = (register.command.unwrap_or_else(|| name.clone()), register.plugin.version);
    let body = json!({ "args": register.arguments, "command": command, "env": register.env, "sha256": sha256, "version": version });
    let answer = context.write(&context.client().await?, ApiRequest::put(path, body)).await;
    let answer = answer.map_err(|failure| failure.context(format!("Error registering plugin {name}")))?;
    output::print_write_result(context, answer.as_ref(), &format!("Success! Registered plugin: {name}"))
}

async fn deregister(context: &Context, named: PluginArgs) -> Outcome {
    let (path, name) = named.locate()?;
    // The server's answer does not show that another version is meant.
    if named.read(context).await?.is_none() {
        let (kind, version) = (&named.args[0], &named.version);
        output::print_line(&format!(
            "Plugin {name:?} (type: {kind:?}, version {version:?}) does not exist in the catalog"
        ));
        return Ok(0);
    }
    let answer =
        context.write(&context.client().await?, ApiRequest::delete(path).query("version", &named.version)).await;
    let answer = answer.map_err(|failure| failure.context(format!("Error deregistering plugin named {name}")))?;
    output::print_write_result(
        context,
        answer.as_ref(),
        &format!("Success! Deregistered {} plugin: {name}", named.args[0]),
    )
}

async fn info(context: &Context, named: PluginArgs) -> Outcome {
    let mut answer = named.read(context).await?.ok_or_else(|| Failure::server(named.missing_text()))?;
    // Scripts expect the fields that Vault's client prints, also the empty ones.
    let mut sent = answer.data.take().unwrap_or_default();
    let texts = ["command", "deprecation_status", "name", "oci_image", "runtime", "sha256", "version"];
    let no_args = if context.format == Format::Table { json!([]) } else { Value::Null };
    let defaults =
        texts.map(|name| (name, json!(""))).into_iter().chain([("args", no_args), ("builtin", json!(false))]);
    let shown =
        defaults.map(|(name, default)| (name.into(), sent.remove(name).filter(|it| !it.is_null()).unwrap_or(default)));
    answer.data = Some(shown.collect());
    match context.format == Format::Table || context.field().is_some() {
        true => output::print_secret(context, &answer),
        false => output::print_structured(context, &answer.data),
    }
}

async fn list(context: &Context, list: List) -> Outcome {
    let kind = optional_arg(list.args, "0 or 1")?;
    let kind = kind.as_deref().map(check_kind).transpose()?;
    let answer = context.send_optional(&context.client().await?, ApiRequest::get(CATALOG)).await;
    let mut data = answer
        .map_err(|failure| failure.context("Error listing available plugins"))?
        .and_then(|it| it.data)
        .unwrap_or_default();
    let mut plugins = data.remove("detailed").and_then(|all| all.as_array().cloned()).unwrap_or_default();
    plugins.retain(|plugin| kind.is_none_or(|kind| plugin["type"] == kind));
    if context.format != Format::Table {
        data.retain(|name, _| kind.is_none_or(|kind| name == kind));
        data.insert("details".into(), plugins.into());
        return output::print_structured(context, &data);
    }
    plugins
        .iter_mut()
        .filter_map(Value::as_object_mut)
        .for_each(|plugin| _ = plugin.insert("container".into(), "false".into()));
    let columns: &[(&str, &str)] = match (context.global.detailed, kind) {
        (true, _) => &[
            ("Name", "name"),
            ("Type", "type"),
            ("Version", "version"),
            ("Container", "container"),
            ("Deprecation Status", "deprecation_status"),
        ],
        (false, None) => &[("Name", "name"), ("Type", "type"), ("Version", "version")],
        (false, Some(_)) => &[("Name", "name"), ("Version", "version")],
    };
    let row = |plugin: &Value| {
        columns.iter().map(|(_, field)| plugin[field].as_str().unwrap_or_default().to_string()).collect()
    };
    let header: Vec<&str> = columns.iter().map(|(title, _)| *title).collect();
    output::print_line(&table::format_table(&header, &plugins.iter().map(row).collect::<Vec<Vec<String>>>()));
    Ok(0)
}

async fn reload(context: &Context, reload: Reload) -> Outcome {
    exact_args::<0>(reload.args)?;
    let (path, body, what) = match (reload.plugin, reload.kind, reload.mounts.is_empty()) {
        (Some(name), Some(kind), true) => {
            (format!("{}/{name}", check_kind(&kind)?), json!({ "scope": reload.scope }), format!("plugin: {name}"))
        }
        (Some(name), None, true) => {
            ("backend".into(), json!({ "plugin": name, "scope": reload.scope }), format!("plugin: {name}"))
        }
        (None, None, false) => (
            "backend".into(),
            json!({ "mounts": reload.mounts, "scope": reload.scope }),
            format!("mounts: [{}]", reload.mounts.join(" ")),
        ),
        _ => return Err(Failure::local("Give either -plugin, which may have a -type, or -mounts")),
    };
    let answer =
        context.write(&context.client().await?, ApiRequest::put(format!("sys/plugins/reload/{path}"), body)).await;
    let answer = answer.map_err(|failure| failure.context("Error reloading plugin/mounts"))?;
    answer.iter().flat_map(ApiSecret::warnings).for_each(|warning| output::print_error(&format!("WARNING! {warning}")));
    output::print_line(&format!("Success! Reloaded {what}"));
    Ok(0)
}
