//! `sys/replication/*`: disaster-recovery replication. [`holdfast_node::replication`] does the work.

use std::time::Duration;

use serde_json::json;

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, read, serve, update};
use crate::request::operation_token::{self, FIELD as OPERATION_TOKEN};
use holdfast_backend::logical::response::WrapInfo;
use holdfast_backend::logical::route::{AuditMode, Field, FieldKind};
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::no_effect;
use holdfast_base::url::UrlParts;
use holdfast_config::address::HostPort;
use holdfast_raft::sites::Mode;

/// Lifetime of an activation token whose request names none.
const TOKEN_TTL: Duration = Duration::from_secs(30 * 60);

/// Maximum length of a secondary's id in bytes.
const ID_BYTES: usize = 128;

/// Maximum number of addresses in `update_primary_addrs`.
const ADDRESSES_MAX: usize = 64;

const CLUSTER_ADDR: Field = Field::new(
    "primary_cluster_addr",
    FieldKind::Text,
    "Address of a TCP load balancer in front of this cluster's cluster ports; by default secondaries connect to the members.",
);
const ID: Field = Field::new("id", FieldKind::Text, "Name of the secondary.").required();
const TOKEN: Field = Field::new("token", FieldKind::Text, "Activation token from the primary.").secret().trimmed();
const API_ADDR: Field = no_effect!("primary_api_addr", Text, "sites use only the cluster port");
const CA_FILE: Field = no_effect!("ca_file", Text, "the token contains the primary's keys");
const CA_PATH: Field = no_effect!("ca_path", Text, "the token contains the primary's keys");

const IN_STEP: Field = Field::new(
    "secondaries_in_step",
    FieldKind::Flag,
    "After a demotion: whether there is a secondary, and each has confirmed that it has all writes.",
);
const LAGGING: Field = Field::new(
    "lagging_secondaries",
    FieldKind::List,
    "After a demotion: ids of the secondaries that may lack writes.",
);
const LAST_WAL: Field = Field::new("last_wal", FieldKind::Integer, "Position of a primary.");

const REVOKED: &str = "The revoked site gets no more writes. It keeps the root key, the encryption keys and all secrets that \
                       it has, and it can create batch tokens that this cluster accepts. If you do not trust it, call \
                       sys/rotate/batch-token-key and sys/rotate, and replace those secrets.";

const FORMER_MAY_SERVE: &str = "The primary before this one does not follow it. If that site has not learned of the \
                                promotion, it serves without this cluster's writes until a secondary of this cluster is \
                                promoted.";

const STATUS: &[Field] = &[
    Field::new("mode", FieldKind::Text, "`disabled`, `primary` or `secondary`."),
    Field::new("role", FieldKind::Text, "The mode in detail, such as `following`, `final`, `demoted` or `superseded`."),
    Field::new("cluster_id", FieldKind::Text, "Id that a primary and its secondaries share."),
    Field::new(
        "state",
        FieldKind::Text,
        "`running` on a primary; else `stream-wals`, `merkle-diff`, `merkle-sync` or `idle`.",
    ),
    Field::new("reign", FieldKind::Integer, "Number of the primary; it rises with each promotion."),
    Field::new(
        "merkle_root",
        FieldKind::Text,
        "Hash of the replicated data; equal at both sites at the same position.",
    ),
    LAST_WAL,
    IN_STEP,
    LAGGING,
    Field::new("last_dr_wal", FieldKind::Integer, "The same as `last_wal`."),
    Field::new("last_remote_wal", FieldKind::Integer, "The primary's position that a secondary has reached."),
    Field::new("known_secondaries", FieldKind::List, "Ids of all activation tokens that are not revoked."),
    Field::new("secondaries", FieldKind::Any, "One object for each secondary, with its connection and last heartbeat."),
    Field::new("primaries", FieldKind::Any, "One object for the primary, with its connection and last heartbeat."),
    Field::new("secondary_id", FieldKind::Text, "The primary's name for this secondary."),
    Field::new(
        "connection_state",
        FieldKind::Text,
        "`ready`, `connecting`, `transientfailure`, or `idle` without a primary.",
    ),
    Field::new("primary_cluster_addr", FieldKind::Text, "The first address that secondaries try."),
    Field::new("known_primary_cluster_addrs", FieldKind::List, "All known cluster addresses of the primary."),
    Field::new("last_start", FieldKind::Moment, "When the present stream began."),
    Field::new("last_error", FieldKind::Text, "Why the secondary does not follow its primary; empty while it does."),
    Field::new(
        "lag_seconds",
        FieldKind::Any,
        "Writes of this many last seconds may be missing; null if that is unknown.",
    ),
    Field::new("lag_entries", FieldKind::Any, "Log entries that were missing at the primary's last answer, or null."),
    Field::new("sync_progress", FieldKind::Integer, "Number of records that the present copy has compared."),
    Field::new("sync_total_keys", FieldKind::Integer, "Number of all records of the present copy."),
    Field::new(
        "diverged",
        FieldKind::Flag,
        "Whether the secondary's data differs from the primary's at the same position.",
    ),
    Field::new("corrupted_merkle_tree", FieldKind::Flag, "The same as `diverged`."),
    Field::new(
        "last_corruption_check_epoch",
        FieldKind::Text,
        "A constant: the sites compare their data all the time.",
    ),
    Field::new("last_reindex_epoch", FieldKind::Text, "Always 0."),
    Field::new(
        "promotable",
        FieldKind::Flag,
        "Whether the secondary could take over without `force` if the primary were lost.",
    ),
    Field::new("not_promotable_reason", FieldKind::Text, "Why the secondary could not take over; empty if it could."),
];

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "replication/status",
        about: "State of all kinds of replication.",
        fields: &[],
        verbs: &[read("Returns the state of each kind of replication.", serve!(anonymous = all_statuses))
            .with_audit_mode(AuditMode::Silent)
            .with_response_fields(&[
                Field::new("dr", FieldKind::Any, "The data of `sys/replication/dr/status`."),
                Field::new(
                    "performance",
                    FieldKind::Any,
                    "Mode of performance replication, which is always `disabled`.",
                ),
            ])
            .without_authentication()
            .on_secondary()],
    },
    Endpoint {
        path: "replication/dr/status",
        about: "State of disaster-recovery replication.",
        fields: &[],
        verbs: &[read("Returns the mode, the position and the lag.", serve!(anonymous = status))
            .with_audit_mode(AuditMode::Silent)
            .with_response_fields(STATUS)
            .without_authentication()
            .on_secondary()],
    },
    Endpoint {
        path: "replication/dr/primary/enable",
        about: "Start of disaster-recovery replication, with this cluster as the primary.",
        fields: &[CLUSTER_ADDR],
        verbs: &[update("Makes this cluster the primary of a new set.", serve!(enable_primary)).journaled()],
    },
    Endpoint {
        path: "replication/dr/primary/disable",
        about: "End of disaster-recovery replication on a primary.",
        fields: &[],
        verbs: &[update(
            "Cuts all secondaries off; the cluster keeps serving.",
            serve!(disable_replication, value(Mode::Primary)),
        )
        .journaled()],
    },
    Endpoint {
        path: "replication/dr/primary/demote",
        about: "Demotion of the primary, before a secondary is promoted.",
        fields: &[],
        verbs: &[update("Makes this cluster a secondary without a primary: it stops serving.", serve!(demote))
            .journaled()
            .with_response_fields(&[LAST_WAL, IN_STEP, LAGGING])],
    },
    Endpoint {
        path: "replication/dr/primary/secondary-token",
        about: "Activation token for a new secondary. Its holder gets the root key and all data.",
        fields: &[
            ID,
            Field::new("ttl", FieldKind::Duration, "Time in which the token must be used; 30 minutes by default."),
            Field::new("secondary_public_key", FieldKind::Text, "Not supported: must be empty."),
        ],
        verbs: &[update("Returns the token in `wrap_info`.", serve!(create_secondary_token)).journaled().sudo()],
    },
    Endpoint {
        path: "replication/dr/primary/revoke-secondary",
        about: "Revocation of a secondary, or of its unused activation token.",
        fields: &[ID],
        verbs: &[update("Disconnects the secondary, which keeps the data that it has.", serve!(revoke_secondary))
            .journaled()],
    },
    Endpoint {
        path: "replication/dr/secondary/enable",
        about: "Start of disaster-recovery replication, with this cluster as a secondary.",
        fields: &[TOKEN.required(), API_ADDR, CA_FILE, CA_PATH],
        verbs: &[update("Replaces all data of this cluster by a copy of the primary's.", serve!(enable_secondary))
            .journaled()],
    },
    Endpoint {
        path: "replication/dr/secondary/promote",
        about: "Promotion of this secondary to the primary.",
        fields: &[
            OPERATION_TOKEN,
            CLUSTER_ADDR,
            Field::new(
                "force",
                FieldKind::Flag,
                "Whether to promote although another site may serve, or writes are known to be missing.",
            ),
        ],
        verbs: &[update("Makes this cluster the primary: it begins to serve.", serve!(promote))
            .journaled()
            .for_dr_operators()],
    },
    Endpoint {
        path: "replication/dr/secondary/update-primary",
        about: "Change of this secondary's primary, or of the primary's addresses.",
        fields: &[
            OPERATION_TOKEN,
            TOKEN,
            Field::new(
                "update_primary_addrs",
                FieldKind::List,
                "Cluster addresses of the present primary; not with `token`.",
            ),
            API_ADDR,
            CA_FILE,
            CA_PATH,
        ],
        verbs: &[update("Follows the token's primary, or none if `token` is empty.", serve!(update_primary))
            .journaled()
            .for_dr_operators()],
    },
    Endpoint {
        path: "replication/dr/secondary/disable",
        about: "End of disaster-recovery replication on a secondary.",
        fields: &[OPERATION_TOKEN],
        verbs: &[update(
            "Leaves the set; the cluster then serves its copy.",
            serve!(disable_replication, value(Mode::Secondary)),
        )
        .journaled()
        .for_dr_operators()],
    },
    Endpoint {
        path: "replication/dr/secondary/operation-token/delete",
        about: "Deletion of a DR operation token that was made from shares.",
        fields: &[OPERATION_TOKEN],
        verbs: &[update("Deletes the token of this request.", serve!(delete_operation_token))
            .journaled()
            .for_dr_operators()],
    },
];

async fn all_statuses(core: &Core, _: &Request) -> Result<Response> {
    let dr = core.replication.status(core.auditing.broker.can_audit()).await?;
    Ok(Response::data(json!({ "dr": dr, "performance": { "mode": "disabled" } })))
}

async fn status(core: &Core, _: &Request) -> Result<Response> {
    Ok(Response::data(core.replication.status(core.auditing.broker.can_audit()).await?))
}

async fn enable_primary(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    require_cluster_port(core, Mode::Primary)?;
    core.replication.enable_primary(cluster_addr(context.request)?).await?;
    Ok(warn_without_shares(core, Response::empty().warn("This cluster is now the DR primary. It keeps serving.")).await)
}

async fn warn_without_shares(core: &Core, response: Response) -> Response {
    let text = "This cluster has no recovery shares. If the other site has none either, a promotion needs \
                `operator generate-root -dr-token -config=FILE` on a node: create recovery shares at the primary.";
    if core.replication.lacks_shares().await { response.warn(text) } else { response }
}

/// A secondary needs the port too: after its promotion, the other site follows it.
fn require_cluster_port(core: &Core, mode: Mode) -> Result<()> {
    if core.settings.node.storage_type != "raft" {
        let mode = mode.name();
        return Err(Error::invalid(format!("a {mode} needs the storage \"raft\": with others it has no cluster port")));
    }
    Ok(())
}

async fn disable_replication(core: &Core, _: &mut EndpointContext<'_>, mode: Mode) -> Result<Response> {
    core.replication.disable(mode).await?;
    Ok(Response::empty().warn("DR replication is disabled. This cluster serves its data on its own."))
}

async fn demote(core: &Core, _: &mut EndpointContext<'_>) -> Result<Response> {
    let demotion = core.replication.demote().await?;
    let (last, lagging) = (demotion.last_wal, demotion.lagging);
    let data = json!({ "last_wal": last, "secondaries_in_step": demotion.is_in_step, "lagging_secondaries": lagging });
    let mut response = Response::data(data)
        .warn(format!("This cluster is now a DR secondary and serves no clients. Its last_wal is {last}."));
    response.warnings.extend(demotion.has_former.then(|| FORMER_MAY_SERVE.to_string()));
    Ok(match (demotion.is_in_step, lagging.join(", ")) {
        (true, _) => response,
        (false, ids) if ids.is_empty() => response.warn("It has no secondary, so no other site gets its writes."),
        (false, ids) => response.warn(format!(
            "These secondaries may lack its last writes: {ids}. Promote none of them while lagging_secondaries in \
             sys/replication/dr/status of this cluster lists it."
        )),
    })
}

async fn create_secondary_token(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    if context.request.text("secondary_public_key")?.is_some_and(|key| !key.is_empty()) {
        return Err(Error::field("secondary_public_key", "is not supported: leave it out, and keep the token secret"));
    }
    let ttl = context.request.duration("ttl")?.filter(|ttl| !ttl.is_zero()).unwrap_or(TOKEN_TTL);
    let ttl = ttl.min(core.settings.max_lease_ttl);
    let info = WrapInfo {
        token: core
            .replication
            .create_activation_token(context.unsealed, context.txn, &requested_secondary_id(context.request)?, ttl)
            .await?,
        accessor: String::new(),
        ttl,
        creation_time: core.runtime.clock.now(),
        creation_path: context.request.path.clone(),
        wrapped_accessor: None,
    };
    Ok(warn_without_shares(core, Response { wrap_info: Some(info), ..Response::default() }).await)
}

async fn revoke_secondary(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let had_copy = core.replication.revoke_secondary(context.txn, &requested_secondary_id(context.request)?).await?;
    Ok(if had_copy { Response::empty().warn(REVOKED) } else { Response::empty() })
}

async fn enable_secondary(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    require_cluster_port(core, Mode::Secondary)?;
    core.replication
        .join_as_secondary(context.unsealed, Mode::Disabled, &context.request.text("token")?.unwrap_or_default())
        .await?;
    let response = Response::empty().warn(
        "This cluster is now a DR secondary and serves no clients. The first copy replaces its data, tokens and shares by \
         the primary's; sys/replication/dr/status shows the progress.",
    );
    Ok(warn_without_shares(core, response).await)
}

async fn promote(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let force = context.request.flag("force")?.unwrap_or(false);
    let warnings = core.replication.promote(context.unsealed, force, cluster_addr(context.request)?).await?;
    let mut response = Response::empty().warn("This cluster is now the DR primary and serves clients.");
    response.warnings.extend(warnings);
    Ok(response)
}

async fn update_primary(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    const FIELD: &str = "update_primary_addrs";
    let addresses = context.request.list(FIELD)?.unwrap_or_default();
    let done = match (context.request.text("token")?.as_deref(), addresses.len()) {
        (None, 0) => return Err(Error::invalid("send either token or update_primary_addrs")),
        (Some(""), 0) => core.replication.forget_primary().await.map(|()| "This secondary has no primary now."),
        (Some(token), 0) => {
            let joined = core.replication.join_as_secondary(context.unsealed, Mode::Secondary, token).await;
            joined.map(|()| "This secondary follows the new primary. Writes that only this cluster has are undone.")
        }
        (None | Some(""), ..=ADDRESSES_MAX) => {
            let addresses = addresses.iter().map(|text| parse_cluster_address(FIELD, text)).collect::<Result<_>>()?;
            core.replication.set_primary_addresses(addresses).await.map(|()| "This secondary uses the new addresses.")
        }
        (None | Some(""), _) => {
            return Err(Error::field(FIELD, &format!("expected at most {ADDRESSES_MAX} addresses")));
        }
        (Some(_), _) => return Err(Error::field(FIELD, "cannot be combined with token")),
    };
    Ok(Response::empty().warn(done?))
}

async fn delete_operation_token(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    if !core.replication.is_secondary() {
        return Err(operation_token::not_secondary_error());
    }
    operation_token::delete(context.txn, context.authorized.caller()?)?;
    Ok(Response::empty())
}

fn requested_secondary_id(request: &Request) -> Result<String> {
    let is_name = |id: &String| (1..=ID_BYTES).contains(&id.len()) && !id.chars().any(char::is_control);
    request
        .text("id")?
        .filter(is_name)
        .ok_or_else(|| Error::field("id", &format!("expected a name of 1 to {ID_BYTES} bytes")))
}

fn cluster_addr(request: &Request) -> Result<Option<String>> {
    let text = request.text(CLUSTER_ADDR.name)?.filter(|text| !text.is_empty());
    text.map(|text| parse_cluster_address(CLUSTER_ADDR.name, &text)).transpose()
}

/// Returns `host:port` of a cluster address, which may be a URL.
fn parse_cluster_address(field: &str, text: &str) -> Result<String> {
    let bare = UrlParts::split(text).map_or(text, |url| url.after_scheme).trim_end_matches('/');
    HostPort::parse(bare, Some(8201)).map(|address| address.to_string()).map_err(|reason| Error::field(field, &reason))
}
