//! `sys/seal`, `sys/step-down`, `sys/ha-status` and `sys/storage/raft/*`: endpoints that act on the cluster itself.

use futures_util::future::join_all;
use serde_json::{Value, json};

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, read, serve, update};
use crate::request::operation_token;
use holdfast_backend::logical::route::{AuditMode, Field, FieldKind};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_base::telemetry::Metric;
use holdfast_raft::MemberStatus;

const CONFIGURATION: &[Field] =
    &[Field::new("config", FieldKind::Any, "`servers`, and the log `index` of the last change of members.")];
const MEMBER: &[Field] = &[
    Field::new("server_id", FieldKind::Text, "Node id of the member.").required_with("no server id provided"),
    operation_token::FIELD,
];

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "seal",
        about: "Seals the cluster or one node: the keys are removed from memory until the next unseal.",
        fields: &[
            Field::new(
                "scope",
                FieldKind::Text,
                "`node` seals only the node that gets the request; by default all nodes are sealed.",
            )
            .one_of(&["cluster", "node"]),
            operation_token::FIELD,
        ],
        verbs: &[update("Seals the cluster, or only this node.", serve!(seal))
            .journaled()
            .in_rehearsal()
            .risky("Sealed nodes serve no secrets until they are unsealed.")
            .refusing_unknown_fields()
            .this_node()
            .with_audit_mode(AuditMode::Later)
            .with_duration_metrics(&[Metric::SealWithRequest])
            .for_dr_operators()],
    },
    Endpoint {
        path: "step-down",
        about: "Change of the active node.",
        fields: &[],
        verbs: &[update("Makes the active node a standby, and another node active.", serve!(step_down))
            .journaled()
            .risky("Requests wait until another node is active.")
            .with_duration_metrics(&[Metric::StepDown])
            .for_dr_operators()],
    },
    Endpoint {
        path: "ha-status",
        about: "Members of the cluster, as the active node sees them.",
        fields: &[],
        verbs: &[read("Returns the members of the cluster.", serve!(ha_status))
            .in_namespaces()
            .with_response_fields(&[Field::new("nodes", FieldKind::Any, "One object for each member.")])
            .with_top_level_data()
            .for_dr_operators()],
    },
    Endpoint {
        path: "storage/raft/configuration",
        about: "Voters and non-voters of the cluster.",
        fields: &[operation_token::FIELD],
        verbs: &[
            read("Returns the voters and non-voters with their addresses.", serve!(read_raft_configuration))
                .with_response_fields(CONFIGURATION)
                .without_quorum()
                .for_dr_operators(),
            update("Does the same, with a DR operation token in the body.", serve!(read_raft_configuration))
                .read_only()
                .with_response_fields(CONFIGURATION)
                .for_dr_operators(),
        ],
    },
    Endpoint {
        path: "storage/raft/remove-peer",
        about: "Permanent removal of a member from the cluster.",
        fields: MEMBER,
        verbs: &[update("Removes the member from the cluster.", serve!(remove_peer))
            .journaled()
            .risky("The node stops serving. It can join again after you move its data directory aside.")
            .for_dr_operators()],
    },
    Endpoint {
        path: "storage/raft/promote",
        about: "Promotion of a non-voter to a voter.",
        fields: MEMBER,
        verbs: &[update("Makes the member a voter.", serve!(promote)).journaled().for_dr_operators()],
    },
    Endpoint {
        path: "storage/raft/demote",
        about: "Demotion of a voter: it keeps all data and serves requests, but the quorum does not depend on it.",
        fields: MEMBER,
        verbs: &[update("Makes the member a non-voter.", serve!(demote)).journaled().for_dr_operators()],
    },
];

// The functions below do not use the request's transaction.

async fn seal(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    core.node.seal_cluster(context.request).await
}

async fn step_down(core: &Core, _: &mut EndpointContext<'_>) -> Result<Response> {
    // A single node stays active: there is no other node.
    if !core.raft.is_alone() {
        core.raft.step_down().await.map_err(Error::Unavailable)?;
    }
    Ok(Response::empty())
}

async fn promote(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    core.node.set_voter_status(context.unsealed, context.request, true).await
}

async fn demote(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    core.node.set_voter_status(context.unsealed, context.request, false).await
}

async fn read_raft_configuration(core: &Core, _: &mut EndpointContext<'_>) -> Result<Response> {
    // A script may stop an old node as soon as this list shows the new one as a voter.
    let members = core.raft.settled_members().await;
    let has_leader = core.raft.has_leader();
    let servers: Vec<Value> = members
        .into_iter()
        .map(|member| {
            let shown = json!({
                "address": member.address,
                "leader": member.leader && has_leader,
                "node_id": member.label,
                "protocol_version": "3",
                "voter": member.voter,
            });
            mark_if_sealed(core, &member, shown)
        })
        .collect();
    let config = json!({ "index": core.raft.membership_index(), "servers": servers });
    Ok(mark_if_no_quorum(core, Response::data(json!({ "config": config }))))
}

/// Adds `sealed` to the description of a sealed member. Other members have only the fields that Vault has.
fn mark_if_sealed(core: &Core, member: &MemberStatus, mut shown: Value) -> Value {
    if core.raft.transport().peer(member.incarnation).is_some_and(|peer| peer.is_sealed()) {
        shown["sealed"] = true.into();
    }
    shown
}

/// Marks the answer of a node that has no quorum.
pub(super) fn mark_if_no_quorum(core: &Core, response: Response) -> Response {
    if core.node.is_active() {
        return response;
    }
    let (name, why) = (core.raft.identity().label(), core.node.quorum_loss_reason());
    let why = why.unwrap_or_else(|| "there is no active node".into());
    response.warn(format!("{why}. This is only what node {name} knows; it may be outdated"))
}

async fn ha_status(core: &Core, _: &mut EndpointContext<'_>) -> Result<Response> {
    // Asks all members in parallel, since a dead one answers only with a timeout.
    let nodes = join_all(core.raft.members().into_iter().map(async |member| {
        let node_info = core.node.fetch_node_info(member.incarnation).await.unwrap_or_default();
        let shown = json!({
            "hostname": if node_info.host.is_empty() { &member.label } else { &node_info.host },
            "api_address": node_info.api_address,
            "cluster_address": format!("https://{}", member.address),
            "active_node": member.leader,
            "last_echo": member.last_heard.map(|at| at.rfc3339()),
            "version": node_info.version,
        });
        mark_if_sealed(core, &member, shown)
    }));
    Ok(Response::data(json!({ "nodes": nodes.await })).with_top_level_data())
}

/// Removes a member by its label from the membership and from the network, and adds its incarnation to the list of
/// removed ones.
async fn remove_peer(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let label = context.request.required_text("server_id")?;
    core.node.remove_member(context.unsealed, &label).await?;
    Ok(Response::empty())
}
