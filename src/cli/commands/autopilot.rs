//! `operator raft autopilot`: get-config, set-config, state.

use serde_json::{Map, Value, json};

use super::dr_token::DrToken;
use super::exact_args_alt_message;
use crate::cli::context::Context;
use crate::cli::output::{self, Format};
use crate::cli::{Failure, Outcome, suggest, table};
use crate::client::ApiRequest;

/// This command groups the subcommands for autopilot, which monitors the members of a Raft cluster.
#[derive(Debug, clap::Subcommand)]
pub enum Autopilot {
    /// Return the configuration of autopilot.
    GetConfig(NoArgs),
    /// Modify the configuration of autopilot.
    SetConfig(SetConfig),
    /// Display the state of the members as autopilot sees it.
    State(NoArgs),
}

#[derive(Debug, clap::Args)]
pub struct NoArgs {
    #[command(flatten)]
    dr_token: DrToken,
    #[arg(hide = true)]
    args: Vec<String>,
}

/// `operator raft autopilot set-config`. Settings are flags, or arguments without dashes.
#[derive(Debug, clap::Args)]
pub struct SetConfig {
    #[command(flatten)]
    dr_token: DrToken,
    /// Whether dead servers are removed. This needs -min-quorum.
    #[arg(long, value_name = "bool", num_args = 0..=1, require_equals = true, default_missing_value = "true",
        value_parser = crate::cli::args::parse_boolean)]
    cleanup_dead_servers: Option<bool>,
    /// Time without contact after which a member counts as dead.
    #[arg(long, value_name = "duration")]
    dead_server_last_contact_threshold: Option<String>,
    /// Time without contact after which a member is not healthy.
    #[arg(long, value_name = "duration")]
    last_contact_threshold: Option<String>,
    /// Number of missing log entries above which a member is not healthy.
    #[arg(long, value_name = "uint", value_parser = crate::cli::args::parse_unsigned)]
    max_trailing_logs: Option<u64>,
    /// Number of voters that always remain: at least 3.
    #[arg(long, value_name = "uint", value_parser = crate::cli::args::parse_unsigned)]
    min_quorum: Option<u64>,
    /// Time that a new node must be healthy before it votes.
    #[arg(long, value_name = "duration")]
    server_stabilization_time: Option<String>,
    #[arg(value_name = "[SETTING=VALUE]...")]
    args: Vec<String>,
}

/// The settings: name in the API and title in the table.
const SETTINGS: [(&str, &str); 6] = [
    ("cleanup_dead_servers", "Cleanup Dead Servers"),
    ("last_contact_threshold", "Last Contact Threshold"),
    ("dead_server_last_contact_threshold", "Dead Server Last Contact Threshold"),
    ("server_stabilization_time", "Server Stabilization Time"),
    ("min_quorum", "Min Quorum"),
    ("max_trailing_logs", "Max Trailing Logs"),
];

/// A setting of Vault Enterprise, which Vault's client prints for each server.
const UPGRADE_MIGRATION: (&str, &str) = ("disable_upgrade_migration", "Disable Upgrade Migration");

const CONFIGURATION: &str = "sys/storage/raft/autopilot/configuration";

pub async fn run(context: &Context, autopilot: Autopilot) -> Outcome {
    match autopilot {
        Autopilot::GetConfig(args) => get_config(context, args).await,
        Autopilot::SetConfig(args) => set_config(context, args).await,
        Autopilot::State(args) => show_state(context, args).await,
    }
}

async fn get_config(context: &Context, args: NoArgs) -> Outcome {
    let [] = exact_args_alt_message(args.args)?;
    let mut config = read(context, &args.dr_token, CONFIGURATION).await?;
    config.entry(UPGRADE_MIGRATION.0).or_insert(Value::Bool(false));
    if context.format != Format::Table {
        return output::print_structured(context, &config);
    }
    let rows = SETTINGS.into_iter().chain([UPGRADE_MIGRATION]);
    let shown: Vec<table::Row> = rows.map(|(name, title)| (title.to_string(), field_text(&config, name))).collect();
    output::print_line(&table::format_key_values(&shown));
    Ok(0)
}

async fn set_config(context: &Context, mut set: SetConfig) -> Outcome {
    let dr_token = std::mem::take(&mut set.dr_token);
    let body = parse_settings(set)?;
    let client = dr_token.client(context).await?;
    context.send(&client, ApiRequest::put(CONFIGURATION, Value::Object(body))).await?;
    Ok(0)
}

/// Reads the settings from flags and from arguments without dashes.
fn parse_settings(set: SetConfig) -> Result<Map<String, Value>, Failure> {
    let flags = json!({
        "cleanup_dead_servers": set.cleanup_dead_servers,
        "dead_server_last_contact_threshold": set.dead_server_last_contact_threshold,
        "last_contact_threshold": set.last_contact_threshold,
        "max_trailing_logs": set.max_trailing_logs,
        "min_quorum": set.min_quorum,
        "server_stabilization_time": set.server_stabilization_time,
    });
    let mut body: Map<String, Value> = flags.as_object().cloned().unwrap_or_default();
    body.retain(|_, value| !value.is_null());
    for arg in set.args {
        let (name, value) =
            arg.split_once('=').ok_or_else(|| Failure::local(format!("{arg:?}: expected a setting as name=value")))?;
        let known = name.replace('-', "_");
        if !SETTINGS.iter().any(|(setting, _)| *setting == known) {
            let names = SETTINGS.map(|(setting, _)| setting.replace('_', "-"));
            let names = names.iter().map(String::as_str);
            return Err(Failure::local(suggest::add_suggestion(
                format!("there is no setting {name:?}"),
                name,
                "",
                names,
            )));
        }
        body.insert(known, value.into());
    }
    Ok(body)
}

async fn show_state(context: &Context, args: NoArgs) -> Outcome {
    let [] = exact_args_alt_message(args.args)?;
    let state = read(context, &args.dr_token, "sys/storage/raft/autopilot/state").await?;
    if context.format != Format::Table {
        return output::print_structured(context, &to_go_field_names(&state));
    }
    output::print_line(&format_state(&state));
    Ok(0)
}

async fn read(context: &Context, dr_token: &DrToken, path: &str) -> Result<Map<String, Value>, Failure> {
    let client = dr_token.client(context).await?;
    let answer = context.send_optional(&client, ApiRequest::get(path)).await?;
    let answer = answer.ok_or_else(|| Failure::server("No data found"))?;
    answer.warnings().iter().for_each(|warning| output::print_error(warning));
    Ok(answer.data.clone().unwrap_or_default())
}

fn format_state(state: &Map<String, Value>) -> String {
    let list = |name: &str| {
        let labels = state.get(name).and_then(Value::as_array).cloned().unwrap_or_default();
        labels.iter().filter_map(Value::as_str).map(|label| format!("   {label}\n")).collect::<String>()
    };
    let mut text = String::new();
    for (title, name) in [("Healthy:", "healthy"), ("Failure Tolerance:", "failure_tolerance"), ("Leader:", "leader")] {
        text += &format!("{title:<33}{}\n", self::field_text(state, name));
    }
    text += &format!("Voters:\n{}", list("voters"));
    if state.contains_key("non_voters") {
        text += &format!("Non Voters:\n{}", list("non_voters"));
    }
    text += "Servers:\n";
    let servers = state.get("servers").and_then(Value::as_object).cloned().unwrap_or_default();
    for (id, server) in &servers {
        text += &format!("   {id}\n");
        let server = server.as_object().cloned().unwrap_or_default();
        let reason = Some(("Cannot Serve", "reason")).filter(|_| server.contains_key("reason"));
        for (title, name) in SHOWN.into_iter().chain(reason) {
            text += &format!("      {:<19}{}\n", format!("{title}:"), self::field_text(&server, name));
        }
    }
    text
}

const SHOWN: [(&str, &str); 10] = [
    ("Name", "name"),
    ("Address", "address"),
    ("Status", "status"),
    ("Node Status", "node_status"),
    ("Healthy", "healthy"),
    ("Last Contact", "last_contact"),
    ("Last Term", "last_term"),
    ("Last Index", "last_index"),
    ("Version", "version"),
    ("Node Type", "node_type"),
];

fn field_text(map: &Map<String, Value>, name: &str) -> String {
    match map.get(name) {
        Some(Value::String(text)) => text.clone(),
        Some(Value::Null) | None => String::new(),
        Some(value) => value.to_string(),
    }
}

/// Renames the fields like Vault's Go client, because scripts read those names.
fn to_go_field_names(state: &Map<String, Value>) -> Value {
    let server = |server: &Value| {
        let field = |name: &str| server.get(name).cloned().unwrap_or_default();
        json!({
            "ID": field("id"),
            "Name": field("name"),
            "Address": field("address"),
            "NodeStatus": field("node_status"),
            "LastContact": field("last_contact"),
            "LastTerm": field("last_term"),
            "LastIndex": field("last_index"),
            "Healthy": field("healthy"),
            "StableSince": field("stable_since"),
            "Status": field("status"),
            "Version": field("version"),
            "UpgradeVersion": "",
            "RedundancyZone": "",
            "NodeType": field("node_type"),
        })
    };
    let servers = state.get("servers").and_then(Value::as_object).cloned().unwrap_or_default();
    let servers: Map<String, Value> = servers.iter().map(|(id, found)| (id.clone(), server(found))).collect();
    let field = |name: &str| state.get(name).cloned().unwrap_or_default();
    json!({
        "RedundancyZones": null,
        "Healthy": field("healthy"),
        "FailureTolerance": field("failure_tolerance"),
        "Servers": servers,
        "Leader": field("leader"),
        "Voters": field("voters"),
        "NonVoters": field("non_voters"),
        "Upgrade": null,
        "OptimisticFailureTolerance": 0,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(args: &[&str]) -> SetConfig {
        SetConfig {
            dr_token: DrToken::default(),
            cleanup_dead_servers: Some(true),
            dead_server_last_contact_threshold: None,
            last_contact_threshold: None,
            max_trailing_logs: None,
            min_quorum: None,
            server_stabilization_time: None,
            args: args.iter().map(ToString::to_string).collect(),
        }
    }

    #[test]
    fn settings_are_taken_with_and_without_dashes() {
        let body = parse_settings(set(&["dead-server-last-contact-threshold=24h", "min_quorum=3"])).expect("settings");
        let expected = json!({
            "cleanup_dead_servers": true, "dead_server_last_contact_threshold": "24h", "min_quorum": "3"
        });
        assert_eq!(Value::Object(body), expected);
        assert!(parse_settings(set(&["min-quorom=3"])).is_err() && parse_settings(set(&["min-quorum"])).is_err());
    }
}
