//! `sys/storage/raft/autopilot/*`: the configuration of autopilot and the health of the members.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Map, Value, json};

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, read, serve, update};
use crate::api::sys::cluster::mark_if_no_quorum;
use crate::request::operation_token;
use holdfast_backend::logical::route::{Field, FieldKind, field_named};
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_base::duration::format_like_go;
use holdfast_node::autopilot::{Config, MemberHealth, NAME, failure_tolerance};
use holdfast_node::state::settings;
use holdfast_raft::types::Incarnation;

const FIELDS: &[Field] = &[
    Field::new("cleanup_dead_servers", FieldKind::Flag, "Whether autopilot removes dead members."),
    Field::new(
        "dead_server_last_contact_threshold",
        FieldKind::Duration,
        "A member is dead after this time without contact.",
    ),
    Field::new("last_contact_threshold", FieldKind::Duration, "A member is unhealthy after this time without contact."),
    Field::new("max_trailing_logs", FieldKind::Integer, "Number of log entries that a healthy member may lag behind."),
    Field::new("min_quorum", FieldKind::Integer, "Number of voters that autopilot always keeps."),
    Field::new(
        "server_stabilization_time",
        FieldKind::Duration,
        "How long a new node must be healthy before it votes.",
    ),
    operation_token::FIELD,
];

/// Fields of the configuration in answers, where durations are texts in Go's format.
const SHOWN: &[Field] = &[
    field_named(FIELDS, "cleanup_dead_servers"),
    Field::new(
        "dead_server_last_contact_threshold",
        FieldKind::Text,
        "A member is dead after this time without contact.",
    ),
    Field::new("last_contact_threshold", FieldKind::Text, "A member is unhealthy after this time without contact."),
    field_named(FIELDS, "max_trailing_logs"),
    field_named(FIELDS, "min_quorum"),
    Field::new("server_stabilization_time", FieldKind::Text, "How long a new node must be healthy before it votes."),
];

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "storage/raft/autopilot/configuration",
        about: "Configuration of autopilot: when a member is unhealthy or dead, and whether dead members are removed.",
        fields: FIELDS,
        verbs: &[
            read("Returns the configuration of autopilot.", serve!(read_config))
                .with_response_fields(SHOWN)
                .for_dr_operators(),
            update("Changes the given settings of autopilot.", serve!(write_config)).journaled().for_dr_operators(),
        ],
    },
    Endpoint {
        path: "storage/raft/autopilot/state",
        about: "Health of the members, as the active node sees them.",
        fields: &[],
        verbs: &[read("Returns the health of the members.", serve!(read_state))
            .with_response_fields(&[
                Field::new("cluster_version", FieldKind::Integer, "Version of the formats that the nodes may store."),
                Field::new(
                    "failure_tolerance",
                    FieldKind::Integer,
                    "Number of healthy voters beyond a majority. Sealed nodes are not healthy.",
                ),
                Field::new("healthy", FieldKind::Flag, "Whether all members are healthy."),
                Field::new("leader", FieldKind::Text, "Node id of the active node."),
                Field::new("servers", FieldKind::Any, "Members by node id."),
                Field::new("voters", FieldKind::List, "Node ids of the voters."),
            ])
            .without_quorum()
            .for_dr_operators()],
    },
];

/// Minimum of `dead_server_last_contact_threshold`.
const DEAD_AFTER_MIN: Duration = Duration::from_secs(60);

/// Minimum of `min_quorum` if dead members are removed: with fewer voters, one more failure would stop the cluster.
const QUORUM_MIN: u64 = 3;

async fn read_config(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let config = settings::get::<Config>(context.txn, NAME).await?.unwrap_or_default();
    Ok(Response { data: Some(config_to_json(&config)), ..Response::default() })
}

async fn write_config(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let config = settings::get::<Config>(context.txn, NAME).await?.unwrap_or_default();
    settings::put(context.txn, NAME, &update_config(config, context.request)?);
    Ok(Response::empty())
}

async fn read_state(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let config = settings::get::<Config>(context.txn, NAME).await?.unwrap_or_default();
    let versions = core.node.fetch_versions().await;
    let mut servers = core.node.check_members(&config, core.node.active_term());
    let has_leader = core.raft.has_leader();
    servers.iter_mut().for_each(|server| server.member.leader &= has_leader);
    let response = Response { data: Some(state_to_json(&servers, &versions, core)), ..Response::default() };
    Ok(mark_if_no_quorum(core, response))
}

fn update_config(before: Config, request: &Request) -> Result<Config> {
    let count = |name: &str| match request.integer(name)? {
        Some(count) => u64::try_from(count).map(Some).map_err(|_| Error::field(name, "must not be negative")),
        None => Ok(None),
    };
    let config = Config {
        cleanup_dead_servers: request.flag("cleanup_dead_servers")?.unwrap_or(before.cleanup_dead_servers),
        dead_server_last_contact_threshold: request
            .duration("dead_server_last_contact_threshold")?
            .unwrap_or(before.dead_server_last_contact_threshold),
        last_contact_threshold: request.duration("last_contact_threshold")?.unwrap_or(before.last_contact_threshold),
        max_trailing_logs: count("max_trailing_logs")?.unwrap_or(before.max_trailing_logs),
        min_quorum: count("min_quorum")?.unwrap_or(before.min_quorum),
        server_stabilization_time: request
            .duration("server_stabilization_time")?
            .unwrap_or(before.server_stabilization_time),
    };
    check_config(&config)?;
    Ok(config)
}

pub fn check_config(config: &Config) -> Result<()> {
    if config.cleanup_dead_servers && config.min_quorum < QUORUM_MIN {
        return Err(Error::invalid(format!(
            "min_quorum must be set when cleanup_dead_servers is set and it should at least be {QUORUM_MIN}; \
             cleanup_dead_servers: true, min_quorum: {:#x}",
            config.min_quorum
        )));
    }
    if config.dead_server_last_contact_threshold < DEAD_AFTER_MIN {
        return Err(Error::invalid(format!(
            "dead_server_last_contact_threshold should not be set to less than 1m; received: {}",
            config.dead_server_last_contact_threshold.as_secs()
        )));
    }
    Ok(())
}

fn config_to_json(config: &Config) -> Map<String, Value> {
    let shown = json!({
        "cleanup_dead_servers": config.cleanup_dead_servers,
        "dead_server_last_contact_threshold": format_like_go(config.dead_server_last_contact_threshold),
        "last_contact_threshold": format_like_go(config.last_contact_threshold),
        "max_trailing_logs": config.max_trailing_logs,
        "min_quorum": config.min_quorum,
        "server_stabilization_time": format_like_go(config.server_stabilization_time),
    });
    into_json_object(shown)
}

fn state_to_json(
    servers: &[MemberHealth],
    versions: &BTreeMap<Incarnation, String>,
    core: &Core,
) -> Map<String, Value> {
    let (term, last, _) = core.raft.term_and_indexes();
    let shown = servers.iter().map(|server| {
        let member = &server.member;
        let status = match (member.leader, member.voter) {
            (true, _) => "leader",
            (false, true) => "voter",
            (false, false) => "non-voter",
        };
        let node_status = match server.silence <= core.raft.transport().config().dead_after {
            true if server.sealed => "sealed",
            true => "alive",
            false => "failed",
        };
        let mut entry = json!({
            "id": member.label,
            "name": member.label,
            "address": member.address,
            "node_status": node_status,
            "last_contact": format_duration(server.silence),
            "last_term": server.lag.map_or(0, |_| term),
            "last_index": server.lag.map_or(0, |lag| last.saturating_sub(lag)),
            "healthy": server.healthy,
            "stable_since": server.since.rfc3339(),
            "status": status,
            "version": versions.get(&member.incarnation).map(String::as_str).unwrap_or_default(),
            "node_type": if member.voter { "voter" } else { "non-voter" },
        });
        if server.sealed {
            entry["sealed"] = true.into();
        }
        if let Some(index) = core.raft.compared_index_of(member.incarnation).filter(|_| !member.leader) {
            entry["compared_index"] = index.into();
        }
        let unfitness = || core.node.explain_unfitness(server).filter(|_| node_status != "failed");
        if let Some(reason) = core.raft.transport().too_old_member(member.incarnation).or_else(unfitness) {
            entry["reason"] = reason.into();
        }
        (member.label.clone(), entry)
    });
    let servers_shown: Map<String, Value> = shown.collect();
    let labels = |voter: bool| {
        let named = servers.iter().filter(|server| server.member.voter == voter);
        named.map(|server| server.member.label.clone()).collect::<Vec<_>>()
    };
    let leader = servers.iter().find(|server| server.member.leader).map(|server| server.member.label.clone());
    let mut state = into_json_object(json!({
        "cluster_version": core.raft.cluster_version(),
        "failure_tolerance": failure_tolerance(servers),
        "healthy": servers.iter().all(|server| server.healthy),
        "leader": leader.unwrap_or_default(),
        "servers": servers_shown,
        "voters": labels(true),
    }));
    let learners = labels(false);
    if !learners.is_empty() {
        state.insert("non_voters".into(), json!(learners));
    }
    state
}

/// Formats a duration so that Go can parse it, without fractions of milliseconds.
fn format_duration(duration: Duration) -> String {
    match duration.as_millis() {
        0 => "0s".into(),
        milliseconds => format!("{:?}", Duration::from_millis(milliseconds as u64)),
    }
}

fn into_json_object(value: Value) -> Map<String, Value> {
    match value {
        Value::Object(object) => object,
        _ => Map::new(),
    }
}
