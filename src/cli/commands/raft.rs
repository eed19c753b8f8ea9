//! `operator raft`: join, list-peers, recover, remove-peer. The rest is in [`super::autopilot`] and
//! [`super::snapshot`].

use std::path::PathBuf;

use serde_json::{Value, json};

use super::dr_token::DrToken;
use super::{autopilot, exact_args, exact_args_alt_message, optional_arg, snapshot};
use crate::cli::context::Context;
use crate::cli::output::{self, Format};
use crate::cli::{Failure, Outcome, data, progress, table};
use crate::client::ApiRequest;
use crate::client::api::RaftPeer;
use crate::server::recover::RecoveryOutcome;

/// This command groups the subcommands for a Raft cluster: join a node, list and remove peers.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum RaftCommand {
    /// Show and configure autopilot, which monitors the members.
    #[command(subcommand)]
    Autopilot(autopilot::Autopilot),
    /// Make a voter a non-voter.
    Demote(ServerId),
    /// Join a node to the Raft cluster.
    Join(Join),
    /// List the Raft peers.
    ListPeers(ListPeers),
    /// Make a non-voter a voter.
    Promote(ServerId),
    /// Continue a cluster that has lost its quorum permanently with a single node.
    Recover(Recover),
    /// Remove a node from the Raft cluster.
    RemovePeer(RemovePeer),
    /// Save and restore the whole state of the cluster.
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotCommand),
}

#[derive(Debug, clap::Args)]
pub struct Join {
    /// Port of addresses found by auto-join. The default is 8200.
    #[arg(long, value_name = "uint", value_parser = crate::cli::args::parse_integer, hide = true)]
    auto_join_port: Option<i64>,
    /// Scheme of addresses found by auto-join. The default is https.
    #[arg(long, value_name = "string", hide = true)]
    auto_join_scheme: Option<String>,
    /// PEM certificate of the CA that signed the leader's certificate, or @file.
    #[arg(long, value_name = "string", default_value = "")]
    leader_ca_cert: String,
    /// PEM client certificate for the leader, or @file.
    #[arg(long, value_name = "string", default_value = "")]
    leader_client_cert: String,
    /// PEM private key of that certificate, or @file.
    #[arg(long, value_name = "string", default_value = "")]
    leader_client_key: String,
    /// Join as a non-voter. It has all data and serves requests, but does not vote.
    #[arg(long)]
    non_voter: bool,
    /// Retry until the node has joined.
    #[arg(long)]
    retry: bool,
    #[arg(value_name = "<leader-api-addr>")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct ListPeers {
    #[command(flatten)]
    dr_token: DrToken,
    #[arg(hide = true)]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct ServerId {
    #[arg(value_name = "<server_id>")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct RemovePeer {
    #[command(flatten)]
    dr_token: DrToken,
    #[arg(value_name = "<server_id>")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct Recover {
    /// The configuration of the node that continues, as for "server". Also from VAULT_CONFIG_PATH.
    #[arg(long, value_name = "string")]
    config: Vec<PathBuf>,
    #[arg(hide = true)]
    args: Vec<String>,
}

pub(crate) async fn execute(context: &Context, raft: RaftCommand) -> Outcome {
    match raft {
        RaftCommand::Autopilot(args) => autopilot::run(context, args).await,
        RaftCommand::Demote(args) => set_voter_status(context, args, "demote").await,
        RaftCommand::Join(args) => join(context, args).await,
        RaftCommand::ListPeers(args) => list_peers(context, args).await,
        RaftCommand::Promote(args) => set_voter_status(context, args, "promote").await,
        RaftCommand::Recover(args) => recover(context, args).await,
        RaftCommand::RemovePeer(args) => remove_peer(context, args).await,
        RaftCommand::Snapshot(args) => snapshot::execute(context, args).await,
    }
}

async fn join(context: &Context, join: Join) -> Outcome {
    let target = optional_arg(join.args, "0-1")?.unwrap_or_default().trim().to_string();
    let (auto_join, address) =
        if target.contains("provider=") { (target, String::new()) } else { (String::new(), target) };
    let body = json!({
        "auto_join": auto_join,
        "auto_join_scheme": join.auto_join_scheme.unwrap_or_default(),
        "auto_join_port": join.auto_join_port.unwrap_or(0),
        "leader_api_addr": address,
        "leader_ca_cert": text_or_file(context, &join.leader_ca_cert).await?,
        "leader_client_cert": text_or_file(context, &join.leader_client_cert).await?,
        "leader_client_key": text_or_file(context, &join.leader_client_key).await?,
        "retry": join.retry,
        "non_voter": join.non_voter,
    });
    let client = context.client().await?;
    let answer: Result<Value, Failure> =
        context.send_and_parse(&client, ApiRequest::post("sys/storage/raft/join", body)).await;
    let mut answer = answer.map_err(|failure| failure.context("Error joining the node to the Raft cluster"))?;
    let answer = match answer.get_mut("data") {
        Some(data) if data.is_object() => data.take(),
        _ => answer,
    };
    let joined = answer["joined"].as_bool().unwrap_or(false);
    if context.format != Format::Table {
        return output::print_structured(context, &json!({ "joined": joined }));
    }
    output::print_line(&table::format_key_values(&[("Joined".to_string(), joined.to_string())]));
    Ok(0)
}

async fn text_or_file(context: &Context, text: &str) -> Result<String, Failure> {
    let Some(path) = text.strip_prefix('@') else {
        return Ok(text.to_string());
    };
    let text = data::read_text_file(&context.runtime, path).await;
    text.map_err(|reason| Failure::local(format!("Failed to parse TLS file: {reason}")))
}

async fn list_peers(context: &Context, list: ListPeers) -> Outcome {
    let client = list.dr_token.client(context).await?;
    let answer = context.send_optional(&client, ApiRequest::get("sys/storage/raft/configuration")).await;
    let answer = answer.map_err(|failure| failure.context("Error reading the raft cluster configuration"))?;
    let Some(answer) = answer else {
        return Err(Failure::server("No raft cluster configuration found"));
    };
    if context.format != Format::Table {
        return output::print_secret(context, &answer);
    }
    let servers = answer.get("config").and_then(|config| config.get("servers")).cloned().unwrap_or_default();
    let peers: Vec<RaftPeer> = serde_json::from_value(servers.clone())
        .map_err(|error| Failure::server(format!("Error reading the raft cluster configuration: {error}")))?;
    let rows: Vec<Vec<String>> = peers
        .into_iter()
        .enumerate()
        .map(|(at, peer)| {
            let role = if peer.leader { "leader" } else { "follower" };
            let state = if servers[at]["sealed"] == true { "sealed" } else { role };
            vec![peer.node_id, peer.address, state.to_string(), peer.voter.to_string()]
        })
        .collect();
    output::print_line(&table::format_table(&["Node", "Address", "State", "Voter"], &rows));
    // Without a quorum, the node answers with its own view.
    answer.warnings().iter().for_each(|warning| output::print_error(warning));
    Ok(0)
}

async fn recover(context: &Context, args: Recover) -> Outcome {
    exact_args::<0>(args.args)?;
    let mut files = args.config;
    if files.is_empty() {
        files.extend(context.env.setting("CONFIG_PATH").map(PathBuf::from));
    }
    let environment = crate::server::environment_variables();
    let recovered = crate::server::recover::recover(&context.runtime, &files, &environment);
    let recovered = progress::with_spinner("Asking the other members", recovered).await;
    let (outcome, age) = recovered.map_err(|reason| Failure::local(format!("Nothing was changed: {reason}")))?;
    let text = match outcome {
        RecoveryOutcome::Alone => "Nothing was changed: this node is already the only voter. Start it.".to_string(),
        RecoveryOutcome::Quorum => {
            return Err(Failure::local(
                "Nothing was changed: together with this node, a quorum of the cluster is running. Start it; remove lost \
                 members with \"operator raft remove-peer\".",
            ));
        }
        RecoveryOutcome::Elsewhere { label } => {
            format!("{label} has a longer log and continues the cluster: start this node as it is.")
        }
        RecoveryOutcome::Done { mut removed, kept } => {
            removed.sort();
            let mut text = "This node is now the only voter. Start it.".to_string();
            if !removed.is_empty() {
                text += &format!(" Removed members: {}.", removed.join(", "));
            }
            if !kept.is_empty() {
                text += &format!(" Members that are running and will vote again: {}.", kept.join(", "));
            }
            text += &format!("\n{age}");
            text += "\nDo not recover another node too: while this node is down, that would create a second cluster.";
            text + "\nTo bring a removed node back, move its data directory aside and start it: it joins as a new node. Removed \
                    nodes that start together with their old data can form a second cluster."
        }
    };
    output::print_line(&text);
    Ok(0)
}

async fn set_voter_status(context: &Context, server: ServerId, how: &str) -> Outcome {
    let [id] = exact_args_alt_message(server.args)?;
    let client = context.client().await?;
    let request = ApiRequest::put(format!("sys/storage/raft/{how}"), json!({ "server_id": id.trim() }));
    let done = context.write(&client, request).await;
    let answer = done.map_err(|failure| failure.context(format!("Error trying to {how} the server")))?;
    output::print_line(&format!("Server {how}d successfully!"));
    match answer.filter(|answer| !answer.warnings().is_empty()) {
        Some(answer) => output::print_secret(context, &answer),
        None => Ok(0),
    }
}

async fn remove_peer(context: &Context, remove: RemovePeer) -> Outcome {
    let [id] = exact_args_alt_message(remove.args)?;
    let client = remove.dr_token.client(context).await?;
    let request = ApiRequest::put("sys/storage/raft/remove-peer", json!({ "server_id": id.trim() }));
    let done = context.send(&client, request).await;
    done.map_err(|failure| failure.context("Error removing the peer from raft cluster"))?;
    output::print_line("Peer removed successfully!");
    Ok(0)
}
