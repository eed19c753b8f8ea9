//! `operator`: init, unseal, seal, change-seal, step-down, key-status, rotate, members. The rest is in [`super::raft`].

use std::io::IsTerminal;

use http::Method;
use serde_json::{Value, json};

use super::key_share::{DEFAULT_SHARES, DEFAULT_THRESHOLD, read_pgp_keys};
use super::{
    audit_override, bench, diagnose, exact_args, generate_root, incident, key_share, optional_arg, raft, rekey, status,
};
use crate::cli::context::Context;
use crate::cli::output::{self, Format};
use crate::cli::{EXIT_SERVER, Failure, Outcome, prompt, table, value};
use crate::client::api::{InitRequest, InitResponse, SealStatus};
use crate::client::{ApiRequest, Client};

/// This command groups the subcommands for a cluster: initialize it, seal and unseal its nodes, manage its keys and
/// its peers.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum OperatorCommand {
    /// Use an audit device on this node instead of the cluster's.
    AuditOverride(Box<audit_override::AuditOverride>),
    /// Measure the latency of syncs and commits on a disk.
    Bench(bench::Bench),
    /// Make the cluster's seal match the seal stanzas.
    ChangeSeal(ChangeSeal),
    /// Check whether a server can start with its configuration on this machine.
    Diagnose(diagnose::Diagnose),
    /// Generate a new root token.
    GenerateRoot(Box<generate_root::GenerateRoot>),
    /// Initialize a cluster.
    Init(Box<Init>),
    /// Print term, age and use of the key that data is encrypted with.
    KeyStatus(NoArgs),
    /// List the nodes of the cluster.
    Members(NoArgs),
    /// Interact with the Raft cluster.
    #[command(subcommand)]
    Raft(raft::RaftCommand),
    /// Create new unseal keys, without a token.
    Rekey(Box<rekey::Rekey>),
    /// Rotate the key that data is encrypted with.
    Rotate(NoArgs),
    /// Create new unseal keys, with a token.
    RotateKeys(Box<rekey::Rekey>),
    /// Seal the cluster.
    Seal(Seal),
    /// Force the active node to resign.
    StepDown(NoArgs),
    /// Unseal a node.
    Unseal(Unseal),
    /// Collect the nodes' journals after an outage.
    Incident(incident::Incident),
    /// List the objects of a running server that this release treats more strictly.
    UpgradeCheck(super::migrate::UpgradeCheck),
    /// Check configuration files, but not the machine.
    ValidateConfig(diagnose::ConfigFiles),
}

#[derive(Debug, clap::Args)]
pub struct NoArgs {
    #[arg(hide = true)]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct Init {
    /// Number of unseal keys to create. The default is 5.
    #[arg(long, alias = "n", value_name = "int", value_parser = crate::cli::args::parse_integer)]
    key_shares: Option<i64>,
    /// Number of unseal keys that are needed to unseal. The default is 3.
    #[arg(long, alias = "t", value_name = "int", value_parser = crate::cli::args::parse_integer)]
    key_threshold: Option<i64>,
    /// PGP keys to encrypt the unseal keys with: a file for each, in order, separated by commas.
    #[arg(long, value_name = "file,...", value_delimiter = ',')]
    pgp_keys: Vec<String>,
    /// PGP key to encrypt the initial root token with.
    #[arg(long, value_name = "file")]
    root_token_pgp_key: Option<String>,
    /// Only print whether the cluster is initialized. The exit code is 0 if so, and 2 if not.
    #[arg(long)]
    status: bool,
    /// Number of recovery keys to create; 0 for none. The default is 5.
    #[arg(long, value_name = "int", value_parser = crate::cli::args::parse_integer, help_heading = AUTO)]
    recovery_shares: Option<i64>,
    /// Number of recovery keys that are needed. The default is 3.
    #[arg(long, value_name = "int", value_parser = crate::cli::args::parse_integer, help_heading = AUTO)]
    recovery_threshold: Option<i64>,
    /// PGP keys to encrypt the recovery keys with.
    #[arg(long, value_name = "file,...", value_delimiter = ',', help_heading = AUTO)]
    recovery_pgp_keys: Vec<String>,
    #[arg(hide = true)]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct Seal {
    /// Seal only the node at the address, not the whole cluster.
    #[arg(long)]
    node: bool,
    #[arg(hide = true)]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct ChangeSeal {
    /// Change the seal without asking the other nodes. A node with other stanzas may not unseal again.
    #[arg(long)]
    force: bool,
    #[arg(hide = true)]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct Unseal {
    /// The key is part of a seal migration.
    #[arg(long)]
    migrate: bool,
    /// Discard the keys that were entered so far.
    #[arg(long)]
    reset: bool,
    #[arg(value_name = "[KEY]")]
    args: Vec<String>,
}

pub(crate) async fn execute(context: &Context, operator: OperatorCommand) -> Outcome {
    match operator {
        OperatorCommand::AuditOverride(args) => audit_override::run(context, *args).await,
        OperatorCommand::Bench(args) => bench::run(context, args).await,
        OperatorCommand::ChangeSeal(args) => change_seal(context, args).await,
        OperatorCommand::UpgradeCheck(args) => super::migrate::check_upgrade(context, args).await,
        OperatorCommand::ValidateConfig(files) => diagnose::validate_config(context, files).await,
        OperatorCommand::Diagnose(args) => diagnose::run(context, args).await,
        OperatorCommand::GenerateRoot(args) => generate_root::run(context, *args).await,
        OperatorCommand::Init(args) => init(context, *args).await,
        OperatorCommand::KeyStatus(args) => key_status(context, args).await,
        OperatorCommand::Members(args) => members(context, args).await,
        OperatorCommand::Raft(raft) => raft::execute(context, raft).await,
        OperatorCommand::Rekey(args) => rekey::run(context, &rekey::REKEY, *args).await,
        OperatorCommand::Rotate(args) => rotate(context, args).await,
        OperatorCommand::RotateKeys(args) => rekey::run(context, &rekey::ROTATE, *args).await,
        OperatorCommand::Seal(args) => seal(context, args).await,
        OperatorCommand::StepDown(args) => step_down(context, args).await,
        OperatorCommand::Unseal(args) => unseal(context, args).await,
        OperatorCommand::Incident(args) => incident::run(context, args).await,
    }
}

async fn init(context: &Context, init: Init) -> Outcome {
    exact_args::<0>(init.args.clone())?;
    let client = context.client().await?;
    if init.status {
        return init_status(context, &client).await;
    }
    // The type of the server's seal decides whether the shares are unseal or recovery shares.
    let given = |count: Option<_>| count.filter(|count| *count != 0);
    let recovery = !context.is_dry_run() && client.seal_status().await.is_ok_and(|seal| seal.recovery_seal);
    let mut request = InitRequest::default();
    if recovery && init.recovery_shares == Some(0) {
        // There are no recovery keys; an operator with a token can create some later.
    } else if recovery {
        request.recovery_shares = init.recovery_shares.unwrap_or(DEFAULT_SHARES);
        request.recovery_threshold = given(init.recovery_threshold).unwrap_or(DEFAULT_THRESHOLD);
        request.recovery_pgp_keys = read_pgp_keys(context, &init.recovery_pgp_keys).await?;
    } else {
        request.secret_shares = given(init.key_shares).unwrap_or(DEFAULT_SHARES);
        request.secret_threshold = given(init.key_threshold).unwrap_or(DEFAULT_THRESHOLD);
        request.pgp_keys = read_pgp_keys(context, &init.pgp_keys).await?;
    }
    if let Some(key) = init.root_token_pgp_key {
        request.root_token_pgp_key = read_pgp_keys(context, &[key]).await?.unwrap_or_default().concat();
    }
    let body = serde_json::to_value(&request).map_err(|error| Failure::local(error.to_string()))?;
    let answer: Result<InitResponse, Failure> =
        context.send_and_parse(&client, ApiRequest::put("sys/init", body)).await;
    let answer = answer.map_err(|failure| failure.context("Error initializing"))?;
    output::fall_back_to_stderr();
    if context.format != Format::Table {
        return output::print_structured(context, &init_json(&request, &answer));
    }
    output::print_line(&init_text(context, &request, &answer));
    Ok(0)
}

async fn init_status(context: &Context, client: &Client) -> Outcome {
    let answer: Result<Value, Failure> = context.send_and_parse(client, ApiRequest::get("sys/init")).await;
    let answer = answer.map_err(|failure| failure.context("Error checking initialization status").with_exit_code(1))?;
    let initialized = answer["initialized"].as_bool().unwrap_or(false);
    let code = if initialized { 0 } else { EXIT_SERVER };
    if context.format != Format::Table {
        output::print_structured(context, &json!({ "Initialized": initialized }))?;
        return Ok(code);
    }
    output::print_line(if initialized { "Vault is initialized" } else { "Vault is not initialized" });
    Ok(code)
}

fn init_json(request: &InitRequest, answer: &InitResponse) -> Value {
    json!({
        "unseal_keys_b64": answer.keys_base64,
        "unseal_keys_hex": answer.keys,
        "unseal_shares": request.secret_shares,
        "unseal_threshold": request.secret_threshold,
        "recovery_keys_b64": answer.recovery_keys_base64.clone().unwrap_or_default(),
        "recovery_keys_hex": answer.recovery_keys.clone().unwrap_or_default(),
        "recovery_keys_shares": request.recovery_shares,
        "recovery_keys_threshold": request.recovery_threshold,
        "root_token": answer.root_token,
    })
}

fn init_text(context: &Context, request: &InitRequest, answer: &InitResponse) -> String {
    let keys = |name: &str, keys: &[String]| -> String {
        keys.iter().enumerate().map(|(at, key)| format!("{name} Key {}: {key}\n", at + 1)).collect()
    };
    let recovery = answer.recovery_keys_base64.as_deref().unwrap_or_default();
    let mut text = keys("Unseal", &answer.keys_base64);
    text.push_str(&keys("Recovery", recovery));
    text.push_str(&format!("\nInitial Root Token: {}\n", answer.root_token));
    if answer.keys_base64.is_empty() {
        text.push_str("\nSuccess! Vault is initialized");
        if !recovery.is_empty() {
            text.push_str(&format!(
                "\n\nRecovery key initialized with {} key shares and a key threshold of {}. Please\nsecurely distribute the \
                 key shares printed above.",
                request.recovery_shares, request.recovery_threshold
            ));
        }
        return text;
    }
    let (shares, threshold) = (request.secret_shares, request.secret_threshold);
    let program = &context.brand.program;
    let rekey = if program == "bao" { "rotate-keys" } else { "rekey" };
    text.push_str(&format!(
        "
Vault initialized with {shares} key shares and a key threshold of {threshold}. Please securely
distribute the key shares printed above. When the Vault is re-sealed,
restarted, or stopped, you must supply at least {threshold} of these keys to unseal it
before it can start servicing requests.

Vault does not store the generated root key. Without at least {threshold} keys to
reconstruct the root key, Vault will remain permanently sealed!

It is possible to generate new unseal keys, provided you have a quorum
of existing unseal keys shares. See \"{program} operator {rekey}\" for more
information."
    ));
    text
}

async fn unseal(context: &Context, unseal: Unseal) -> Outcome {
    let key = optional_arg(unseal.args, "1")?;
    let client = context.client().await?;
    let request = if unseal.reset {
        ApiRequest::put("sys/unseal", json!({ "reset": true }))
    } else {
        let key = match key {
            Some(key) if key.trim() == "-" => key_share::read_stdin()?,
            Some(key) => key,
            None => prompt_for_key(context)?,
        };
        ApiRequest::put("sys/unseal", json!({ "key": key.trim(), "reset": false, "migrate": unseal.migrate }))
    };
    let doing = if unseal.reset { "Error resetting unseal process" } else { "Error unsealing" };
    let seal: Result<SealStatus, Failure> = context.send_and_parse(&client, request).await;
    let seal = seal.map_err(|failure| failure.context(doing))?;
    status::show(context, &client, &seal).await
}

fn prompt_for_key(context: &Context) -> Result<String, Failure> {
    if context.global.non_interactive {
        return Err(Failure::local(
            "Refusing to read from stdin with -non-interactive specified; specify unseal\nkey as an argument to this command",
        ));
    }
    if let Some(key) = key_share::read_piped_input()? {
        return Ok(key);
    }
    prompt::read_hidden("Unseal Key (will be hidden): ", std::io::stdout()).map_err(|reason| {
        Failure::local(format!(
            "An error occurred attempting to ask for an unseal key. The raw error message
is shown below, but usually this is because you attempted to pipe a value
into the unseal command or you are executing outside of a terminal (tty). You
should run the unseal command from a terminal for maximum security. If this
is not an option, the unseal key can be provided as the first argument to the
unseal command. The raw error was:  {reason}"
        ))
    })
}

async fn seal(context: &Context, seal: Seal) -> Outcome {
    exact_args::<0>(seal.args)?;
    let client = context.client().await?;
    if !seal.node {
        confirm_cluster_seal(context)?;
    }
    let request = ApiRequest::new(Method::PUT, "sys/seal");
    let request = if seal.node { request.query("scope", "node") } else { request };
    let answer = context.write(&client, request).await;
    let answer = answer.map_err(|failure| failure.context("Error sealing"))?;
    output::print_line("Success! Vault is sealed.");
    if !seal.node {
        output::print_error(&output::wrap_text(CLUSTER_SEALED, 0));
    }
    // Holdfast's servers report which nodes have confirmed.
    match answer.filter(|answer| !answer.is_empty() || !answer.warnings().is_empty()) {
        Some(answer) => output::print_secret(context, &answer),
        None => Ok(0),
    }
}

/// Asks on a terminal, because Vault's operators use this command to take one node out of service.
fn confirm_cluster_seal(context: &Context) -> Result<(), Failure> {
    if !std::io::stdin().is_terminal() || context.global.non_interactive || context.is_dry_run() {
        return Ok(());
    }
    output::print_error("This seals all nodes of the cluster; -node seals only one. Type yes to seal all:");
    match std::io::stdin().lines().next() {
        Some(Ok(answer)) if answer.trim() == "yes" => Ok(()),
        _ => Err(Failure::local("Nothing was sealed")),
    }
}

async fn change_seal(context: &Context, change: ChangeSeal) -> Outcome {
    exact_args::<0>(change.args)?;
    let client = context.client().await?;
    let answer = context.write(&client, ApiRequest::put("sys/change-seal", json!({ "force": change.force }))).await;
    match answer.map_err(|failure| failure.context("Error changing the seal"))? {
        Some(answer) if !answer.warnings().is_empty() => output::print_secret(context, &answer),
        _ => {
            output::print_line("Success! The cluster's seal matches the stanzas.");
            Ok(0)
        }
    }
}

async fn step_down(context: &Context, args: NoArgs) -> Outcome {
    exact_args::<0>(args.args)?;
    let client = context.client().await?;
    let done = context.send(&client, ApiRequest::new(Method::PUT, "sys/step-down")).await;
    done.map_err(|failure| failure.context("Error stepping down"))?;
    output::print_line(&format!("Success! Stepped down: {}", client.config().address));
    Ok(0)
}

async fn key_status(context: &Context, args: NoArgs) -> Outcome {
    exact_args::<0>(args.args)?;
    let client = context.client().await?;
    let status = read_key_status(context, &client).await?;
    show_key_status(context, &status, None)
}

async fn rotate(context: &Context, args: NoArgs) -> Outcome {
    exact_args::<0>(args.args)?;
    let client = context.client().await?;
    let request = ApiRequest::new(Method::POST, "sys/rotate/keyring");
    context.check_dry_run_of_all(&client, &[request.clone(), ApiRequest::get("sys/key-status")])?;
    let done = context.send(&client, request).await;
    done.map_err(|failure| failure.context("Error rotating key"))?;
    let status = read_key_status(context, &client).await?;
    show_key_status(context, &status, Some("Success! Rotated key\n"))
}

async fn members(context: &Context, _args: NoArgs) -> Outcome {
    let client = context.client().await?;
    let mut answer: Value = context.send_and_parse(&client, ApiRequest::get("sys/ha-status")).await?;
    let mut nodes = match answer.get_mut("data").map(Value::take) {
        Some(mut data) if data.is_object() => data["nodes"].take(),
        _ => answer["nodes"].take(),
    };
    if context.format != Format::Table {
        let members = nodes.as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut);
        for member in members.filter(|_| context.brand.follows_vault()) {
            for name in ["echo_duration_ms", "clock_skew_ms", "replication_primary_canary_age_ms"] {
                member.entry(name).or_insert_with(|| 0.into());
            }
        }
        return output::print_structured(context, &json!({ "Nodes": nodes }));
    }
    let text = |value: &Value| match value {
        Value::Null => String::new(),
        value => value::format_like_go(value),
    };
    const COLUMNS: [&str; 7] =
        ["hostname", "api_address", "cluster_address", "active_node", "version", "upgrade_version", "last_echo"];
    let nodes = nodes.as_array().map(Vec::as_slice).unwrap_or_default();
    let mut rows: Vec<Vec<String>> =
        nodes.iter().map(|node| COLUMNS.iter().map(|key| text(&node[*key])).collect()).collect();
    let mut titles =
        vec!["Host Name", "API Address", "Cluster Address", "Active Node", "Version", "Upgrade Version", "Last Echo"];
    if nodes.iter().any(|node| node["sealed"] == true) {
        titles.push("Seal");
        for (row, node) in rows.iter_mut().zip(nodes) {
            row.push(if node["sealed"] == true { "sealed".into() } else { String::new() });
        }
    }
    output::print_line(&table::format_table(&titles, &rows));
    Ok(0)
}

async fn read_key_status(context: &Context, client: &Client) -> Result<Value, Failure> {
    let answer: Result<Value, Failure> = context.send_and_parse(client, ApiRequest::get("sys/key-status")).await;
    let mut answer = answer.map_err(|failure| failure.context("Error reading key status"))?;
    Ok(match answer.get_mut("data") {
        Some(data) if data.is_object() => data.take(),
        _ => answer,
    })
}

fn show_key_status(context: &Context, status: &Value, title: Option<&str>) -> Outcome {
    let (term, encryptions) = (&status["term"], &status["encryptions"]);
    let installed = status["install_time"].as_str().unwrap_or_default();
    if context.format != Format::Table {
        let data = json!({ "term": term, "install_time": installed, "encryptions": encryptions });
        return output::print_structured(context, &data);
    }
    if let Some(title) = title {
        output::print_line(title);
    }
    let line = |name: &str, value: String| vec![name.to_string(), value];
    output::print_line(&table::format_columns(&[
        line("Key Term", term.to_string()),
        line("Install Time", to_rfc822(installed)),
        line("Encryption Count", encryptions.to_string()),
    ]));
    Ok(0)
}

/// Converts RFC 3339 to RFC 822: `24 Nov 26 22:56 UTC`.
fn to_rfc822(rfc3339: &str) -> String {
    match rfc3339.parse::<jiff::Timestamp>() {
        Ok(time) => time.strftime("%d %b %y %H:%M UTC").to_string(),
        Err(_) => rfc3339.to_string(),
    }
}

const CLUSTER_SEALED: &str = "The whole cluster is sealed; \"operator seal -node\" seals only one node. To lift the seal, \
    enter the unseal or recovery keys with \"operator unseal\". If there are none, restart a node.";

const AUTO: &str = "Auto Unseal Options";

#[cfg(test)]
mod tests {
    #[test]
    fn install_time_has_the_format_of_vaults_client() {
        assert_eq!(super::to_rfc822("2026-11-24T22:56:40.239022799Z"), "24 Nov 26 22:56 UTC");
    }
}
