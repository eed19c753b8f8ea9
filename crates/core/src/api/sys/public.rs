//! Endpoints that need no token: the state of the node, init, unseal and join.

use serde_json::json;

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, RowScope, read, serve, update};
use crate::jobs::gauges::update_gauges;
use holdfast_backend::logical::route::{AuditMode, Field, FieldKind};
use holdfast_backend::logical::{Error, RawBody, Request, Response, Result};
use holdfast_base::telemetry::Metric;
use holdfast_base::telemetry::render::{OPENMETRICS_TYPE, PROMETHEUS_TYPE, preferred_format};
use holdfast_node::unseal::response_without_envelope;

const PROBED: &[Field] = &[
    Field::new("ok", FieldKind::Flag, "Result of the check; the HTTP status is 200 if it is true, else 503."),
    Field::new("reason", FieldKind::Text, "Why the check failed."),
];

/// All endpoints but `metrics` work without a token.
pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "health",
        about: "State of the node for load balancers and probes, as an HTTP status.",
        fields: &[
            Field::new("standbyok", FieldKind::Flag, "Whether a standby returns the status of an active node."),
            Field::new(
                "perfstandbyok",
                FieldKind::Flag,
                "Whether a performance standby returns the status of an active node.",
            ),
            Field::new("activecode", FieldKind::Integer, "HTTP status of an active node; default 200."),
            Field::new("standbycode", FieldKind::Integer, "HTTP status of a standby; default 429."),
            Field::new("sealedcode", FieldKind::Integer, "HTTP status of a sealed node; default 503."),
            Field::new("uninitcode", FieldKind::Integer, "HTTP status of a node that is not initialized; default 501."),
            Field::new(
                "removedcode",
                FieldKind::Integer,
                "HTTP status of a node that was removed from the cluster; default 530.",
            ),
            Field::new(
                "haunhealthycode",
                FieldKind::Integer,
                "HTTP status of a standby that has no connection to an active node; default 474.",
            ),
            Field::new(
                "performancestandbycode",
                FieldKind::Integer,
                "HTTP status of a performance standby; default 473.",
            ),
            Field::new(
                "drsecondarycode",
                FieldKind::Integer,
                "HTTP status of a disaster recovery secondary; default 472.",
            ),
        ],
        verbs: &[read("Returns the node's state.", serve!(anonymous = health_placeholder))
            .scope(RowScope::IgnoresNamespace)
            .with_response_fields(HEALTH)
            .without_authentication()
            .without_envelope()],
    },
    Endpoint {
        path: "health/live",
        about: "Whether the server process works. If not, restart it.",
        fields: &[],
        verbs: &[read("Returns whether the server process works.", serve!(anonymous = health_placeholder))
            .scope(RowScope::IgnoresNamespace)
            .with_response_fields(PROBED)
            .without_authentication()
            .without_envelope()],
    },
    Endpoint {
        path: "health/ready",
        about: "Whether the node serves requests, itself or through the active node.",
        fields: &[],
        verbs: &[read("Returns whether the node serves requests.", serve!(anonymous = health_placeholder))
            .scope(RowScope::IgnoresNamespace)
            .with_response_fields(PROBED)
            .without_authentication()
            .without_envelope()],
    },
    Endpoint {
        path: "health/write",
        about: "Whether the node accepts writes. It does not if the active node's disk is nearly full.",
        fields: &[],
        verbs: &[read("Returns whether the node accepts writes.", serve!(anonymous = health_placeholder))
            .scope(RowScope::IgnoresNamespace)
            .with_response_fields(PROBED)
            .without_authentication()
            .without_envelope()],
    },
    Endpoint {
        path: "seal-status",
        about: "Whether the node is sealed, and the progress of an unseal.",
        fields: &[],
        verbs: &[read("Returns the state of the seal.", serve!(anonymous = read_seal_status))
            .scope(RowScope::IgnoresNamespace)
            .on_secondary()
            .with_audit_mode(AuditMode::Silent)
            .with_response_fields(SEAL_STATUS)
            .without_authentication()
            .without_envelope()],
    },
    Endpoint {
        path: "init",
        about: "Initialization of a new cluster.",
        fields: &[
            Field::new("secret_shares", FieldKind::Integer, "Number of shares of the seal key."),
            Field::new("secret_threshold", FieldKind::Integer, "Number of shares that unseal a node."),
            Field::new("pgp_keys", FieldKind::List, "A PGP key in base64 for each share, which encrypts the share."),
            Field::new(
                "recovery_shares",
                FieldKind::Integer,
                "Number of shares of the recovery key, if a KMS unseals the cluster; 0 for no recovery key.",
            ),
            Field::new(
                "recovery_threshold",
                FieldKind::Integer,
                "Number of recovery shares that are required together.",
            ),
            Field::new(
                "recovery_pgp_keys",
                FieldKind::List,
                "A PGP key in base64 for each recovery share, which encrypts the share.",
            ),
            Field::new("root_token_pgp_key", FieldKind::Text, "A PGP key in base64, which encrypts the root token."),
        ],
        verbs: &[
            read("Returns whether the node belongs to an initialized cluster.", serve!(anonymous = read_init_status))
                .on_secondary()
                .with_audit_mode(AuditMode::Silent)
                .with_response_fields(HAS_CLUSTER)
                .without_authentication()
                .without_envelope(),
            update(
                "Initializes a cluster with this node. Only this answer contains the shares.",
                serve!(anonymous = init),
            )
            .journaled()
            .on_secondary()
            .with_audit_mode(AuditMode::AnswerLater)
            .this_node()
            .with_response_fields(NEW_CLUSTER)
            .allows_large_body()
            .without_authentication()
            .without_envelope(),
        ],
    },
    Endpoint {
        path: "unseal",
        about: "Unseal of a node with shares of the seal key, or of the recovery key if a KMS unseals the cluster.",
        fields: &[
            Field::new("key", FieldKind::Text, "An unseal share, in hex or base64.").secret(),
            Field::new("reset", FieldKind::Flag, "Whether to discard the shares received so far."),
            Field::new("migrate", FieldKind::Flag, "Whether to migrate to the seal in this node's configuration."),
        ],
        verbs: &[update("Adds the share and returns the progress of the unseal.", serve!(anonymous = unseal))
            .journaled()
            .on_secondary()
            .with_audit_mode(AuditMode::Later)
            .this_node()
            .with_response_fields(SEAL_STATUS)
            .without_authentication()
            .without_envelope()],
    },
    Endpoint {
        path: "leader",
        about: "The active node.",
        fields: &[],
        verbs: &[read("Returns the addresses of the active node.", serve!(anonymous = read_leader))
            .scope(RowScope::IgnoresNamespace)
            .on_secondary()
            .with_audit_mode(AuditMode::Silent)
            .with_response_fields(LEADER)
            .without_authentication()
            .without_envelope()],
    },
    Endpoint {
        path: "seal-backend-status",
        about: "Seals in this node's configuration, and whether each can unseal the cluster.",
        fields: &[],
        verbs: &[read("Returns the state of each seal.", serve!(anonymous = read_seal_backend_status))
            .on_secondary()
            .with_audit_mode(AuditMode::Silent)
            .with_response_fields(SEAL_BACKENDS)
            .without_authentication()
            .without_envelope()
            .this_node()],
    },
    Endpoint {
        path: "metrics",
        about: "Metrics of the node that gets the request.",
        fields: &[
            Field::new(
                "format",
                FieldKind::Text,
                "`prometheus`, `openmetrics` or `json`; by default the format in the header `Accept`, else JSON.",
            )
            .one_of(&["json", "prometheus", "openmetrics"])
            .or_blank(),
            Field::new(
                "sealedok",
                FieldKind::Flag,
                "Whether a sealed node tells Prometheus that it is sealed and not active, instead of answering 503.",
            ),
        ],
        verbs: &[read("Returns the metrics.", serve!(read_metrics, anonymous(HandlerDecides) = metrics_without_token))
            .on_secondary()
            .with_audit_mode(AuditMode::Silent)
            .with_response_fields(FIGURES)
            .with_top_level_data()
            .this_node()],
    },
    Endpoint {
        path: "storage/raft/join",
        about: "Join of a new node to a cluster.",
        fields: &[
            Field::new("leader_api_addr", FieldKind::Text, "API address of a member of the cluster."),
            Field::new("leader_ca_cert", FieldKind::Text, "CA certificate for the member's API, in PEM.").user_data(),
            Field::new("leader_client_cert", FieldKind::Text, "Client certificate for the member's API, in PEM."),
            Field::new("leader_client_key", FieldKind::Text, "Private key of the client certificate, in PEM.").secret(),
            Field::new("retry", FieldKind::Flag, "Whether to retry until the node has joined."),
            Field::new(
                "leader_tls_servername",
                FieldKind::Text,
                "Expected name in the member's certificate; by default its host.",
            ),
            Field::new("non_voter", FieldKind::Flag, "Whether the node joins without a vote."),
            Field::new("auto_join", FieldKind::Text, "Refused: name the nodes by leader_api_addr."),
        ],
        verbs: &[update("Joins the cluster of the given member.", serve!(anonymous = join))
            .journaled()
            .on_secondary()
            .this_node()
            .with_response_fields(JOINED)
            .allows_large_body()
            .without_authentication()
            .without_envelope()],
    },
    Endpoint {
        path: "storage/raft/bootstrap/claim",
        about: "Used between nodes: choice of the node that founds a new cluster.",
        fields: &[
            Field::new("node_id", FieldKind::Text, "Name of the node that wants to found the cluster."),
            Field::new("incarnation", FieldKind::Text, "Id of that node's data directory."),
            Field::new("seal_proof", FieldKind::Any, "Proof that the node can use the same seal."),
        ],
        verbs: &[update(
            "Stores the claim, and returns whether the node has a cluster.",
            serve!(anonymous = claim_founding),
        )
        .on_secondary()
        .with_audit_mode(AuditMode::Silent)
        .this_node()
        .without_authentication()],
    },
    Endpoint {
        path: "storage/raft/bootstrap/challenge",
        about: "Used between nodes: challenge for a node that joins.",
        fields: &[],
        verbs: &[update("Returns a challenge.", serve!(anonymous = serve_join_challenge))
            .on_secondary()
            .with_audit_mode(AuditMode::Silent)
            .without_authentication()],
    },
    Endpoint {
        path: "storage/raft/bootstrap/answer",
        about: "Used between nodes: proof of a node that joins.",
        fields: &[Field::new("*", FieldKind::Any, "The proof that the node knows the key.")],
        verbs: &[update("Checks the proof and lets the node join.", serve!(anonymous = serve_join_answer))
            .on_secondary()
            .with_audit_mode(AuditMode::Silent)
            .without_authentication()],
    },
];

const HAS_CLUSTER: &[Field] =
    &[Field::new("initialized", FieldKind::Flag, "Whether the node belongs to an initialized cluster.")];

const NEW_CLUSTER: &[Field] = &[
    Field::new("keys", FieldKind::List, "Shares of the seal key in hex, encrypted if PGP keys were given."),
    Field::new("keys_base64", FieldKind::List, "Shares of the seal key in base64, encrypted if PGP keys were given."),
    Field::new(
        "recovery_keys",
        FieldKind::List,
        "Shares of the recovery key in hex, if a KMS unseals the cluster; encrypted if PGP keys were given.",
    ),
    Field::new("recovery_keys_base64", FieldKind::List, "Shares of the recovery key in base64."),
    Field::new("root_token", FieldKind::Text, "The root token, which may do everything; in base64 if it is encrypted."),
];

const LEADER: &[Field] = &[
    Field::new("ha_enabled", FieldKind::Flag, "Whether the cluster can have several nodes."),
    Field::new("is_self", FieldKind::Flag, "Whether this node is the active one."),
    Field::new("active_time", FieldKind::Text, "When this node became active."),
    Field::new("leader_address", FieldKind::Text, "API address of the active node."),
    Field::new("leader_cluster_address", FieldKind::Text, "Cluster address of the active node."),
    Field::new("performance_standby", FieldKind::Flag, "Always false."),
    Field::new("performance_standby_last_remote_wal", FieldKind::Integer, "Always 0."),
    Field::new("raft_committed_index", FieldKind::Integer, "Index of the last log entry."),
    Field::new("raft_applied_index", FieldKind::Integer, "Index of the last applied log entry."),
];

const JOINED: &[Field] = &[Field::new(
    "joined",
    FieldKind::Flag,
    "Whether the node has the cluster's challenge, so that it can be unsealed now.",
)];

const FIGURES: &[Field] = &[
    Field::new("Timestamp", FieldKind::Text, "When the metrics were collected."),
    Field::new("Counters", FieldKind::Any, "Counters, which only increase."),
    Field::new("Gauges", FieldKind::Any, "Gauges, which rise and fall."),
    Field::new("Points", FieldKind::Any, "Always empty."),
    Field::new("Samples", FieldKind::Any, "Samples, such as the durations of requests."),
    Field::new("Summaries", FieldKind::Any, "Always empty."),
];

const HEALTH: &[Field] = &[
    Field::new("initialized", FieldKind::Flag, "Whether the node belongs to an initialized cluster."),
    Field::new("sealed", FieldKind::Flag, "Whether the node is sealed."),
    Field::new("standby", FieldKind::Flag, "Whether the node is a standby."),
    Field::new("performance_standby", FieldKind::Flag, "Whether the node is a standby that serves reads."),
    Field::new(
        "replication_dr_mode",
        FieldKind::Text,
        "Mode of disaster recovery replication: `disabled`, `primary`, `secondary`, or `unknown` if the node is sealed.",
    ),
    Field::new("last_wal", FieldKind::Integer, "Position of a DR primary."),
    Field::new(
        "replication_performance_mode",
        FieldKind::Text,
        "Mode of performance replication: `disabled`, or `unknown` if the node is sealed.",
    ),
    Field::new("server_time_utc", FieldKind::Integer, "Time of the node, in seconds since 1970."),
    Field::new("version", FieldKind::Text, "Version of the server."),
    Field::new("cluster_name", FieldKind::Text, "Name of the cluster."),
    Field::new("cluster_id", FieldKind::Text, "Id of the cluster."),
    Field::new("enterprise", FieldKind::Flag, "Always false."),
    Field::new("clock_skew_ms", FieldKind::Integer, "Always 0."),
    Field::new("echo_duration_ms", FieldKind::Integer, "Always 0."),
    Field::new("replication_primary_canary_age_ms", FieldKind::Integer, "Always 0."),
];

const SEAL_BACKENDS: &[Field] = &[
    Field::new(
        "healthy",
        FieldKind::Flag,
        "Whether this node has verified that all its seals work, and that one can unseal it.",
    ),
    Field::new("unhealthy_since", FieldKind::Moment, "When the first seal failed; missing if all seals work."),
    Field::new(
        "fully_wrapped",
        FieldKind::Flag,
        "Whether this node has verified that each enabled stanza can unseal the cluster, and that no other seal can.",
    ),
    Field::new(
        "backends",
        FieldKind::Any,
        "One object for each seal with name, type, configured, disabled, healthy, wrapped and key_id.",
    ),
];

const SEAL_STATUS: &[Field] = &[
    Field::new("type", FieldKind::Text, "Type of the seal, such as `shamir`."),
    Field::new("initialized", FieldKind::Flag, "Whether the node belongs to an initialized cluster."),
    Field::new("sealed", FieldKind::Flag, "Whether the node is sealed."),
    Field::new("t", FieldKind::Integer, "Number of shares that unseal the node."),
    Field::new("n", FieldKind::Integer, "Number of all shares."),
    Field::new("progress", FieldKind::Integer, "Number of shares received so far."),
    Field::new("nonce", FieldKind::Text, "Id of the current unseal attempt."),
    Field::new("version", FieldKind::Text, "Version of the server."),
    Field::new("build_date", FieldKind::Text, "When the server was built (RFC 3339)."),
    Field::new("commit_date", FieldKind::Text, "When the server's source code was committed (RFC 3339)."),
    Field::new("migration", FieldKind::Flag, "Whether a migration to another seal is in progress."),
    Field::new("recovery_seal", FieldKind::Flag, "Whether the cluster has a recovery key, as with a KMS."),
    Field::new("recovery_seal_type", FieldKind::Text, "Type of the recovery key's shares."),
    Field::new("unseal_error", FieldKind::Text, "Why the KMS could not unseal this node."),
    Field::new(
        "unseal_remedy",
        FieldKind::Text,
        "How to fix it: `passing` (wait), `person` (change a permission or the state of a key), `configuration`.",
    ),
    Field::new("unseal_next_try", FieldKind::Moment, "When the node retries with the KMS."),
    Field::new("storage_type", FieldKind::Text, "Type of the storage."),
    Field::new("cluster_name", FieldKind::Text, "Name of the cluster."),
    Field::new("cluster_id", FieldKind::Text, "Id of the cluster."),
];

/// Listeners answer health probes themselves, so that probes work even if the core hangs.
async fn health_placeholder(_: &Core, _: &Request) -> Result<Response> {
    Err(Error::Unsupported)
}

async fn read_seal_status(core: &Core, _: &Request) -> Result<Response> {
    core.node.seal_status(Vec::new()).await
}

async fn init(core: &Core, request: &Request) -> Result<Response> {
    core.node.init(request).await
}

async fn unseal(core: &Core, request: &Request) -> Result<Response> {
    core.node.unseal(request).await
}

async fn read_seal_backend_status(core: &Core, _: &Request) -> Result<Response> {
    core.node.seal_backend_status().await
}

async fn join(core: &Core, request: &Request) -> Result<Response> {
    core.node.serve_join_request(request).await
}

async fn claim_founding(core: &Core, request: &Request) -> Result<Response> {
    core.node.serve_claim(request).await
}

async fn serve_join_challenge(core: &Core, _: &Request) -> Result<Response> {
    core.node.serve_bootstrap_challenge().await
}

async fn serve_join_answer(core: &Core, request: &Request) -> Result<Response> {
    core.node.serve_bootstrap_answer(request).await
}

async fn read_metrics(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    render_metrics(core, context.request)
}

/// Returns all metrics if the listener needs no token for them. A sealed node cannot check a token, so it reports only
/// what `sys/health` tells everybody.
async fn metrics_without_token(core: &Core, request: &Request) -> Result<Option<Response>> {
    if request.client.access.metrics {
        return render_metrics(core, request).map(Some);
    }
    let is_sealed = core.node.cached_secrets().is_none();
    if !is_sealed || !core.settings.serves_scrapers || request.flag("sealedok")? != Some(true) {
        return Ok(None);
    }
    update_gauges(core);
    let mut body = core.metrics.render_unlabelled(&[Metric::Unsealed, Metric::Active]);
    if core.raft.divergence_reason().is_some() {
        body.push_str(&core.metrics.render_unlabelled_gauge(Metric::RaftDiverged));
    }
    let raw = RawBody { content_type: PROMETHEUS_TYPE, body: body.into(), status: 200 };
    Ok(Some(Response { raw: Some(raw), ..Response::default() }))
}

async fn read_init_status(core: &Core, _: &Request) -> Result<Response> {
    Ok(response_without_envelope(json!({ "initialized": core.node.seal_config().await?.is_some() })))
}

async fn read_leader(core: &Core, _: &Request) -> Result<Response> {
    if core.settings.node.storage_type != "raft" {
        return Ok(response_without_envelope(json!({
            "ha_enabled": false,
            "is_self": false,
            "active_time": "0001-01-01T00:00:00Z",
            "leader_address": "",
            "leader_cluster_address": "",
            "performance_standby": false,
            "performance_standby_last_remote_wal": 0,
        })));
    }
    let is_self = core.node.is_active();
    let (_, last, applied) = core.raft.term_and_indexes();
    let (api, cluster) = core.node.leader_addresses();
    Ok(response_without_envelope(json!({
        "ha_enabled": true,
        "is_self": is_self,
        "active_time": core.node.active_since().map_or_else(|| "0001-01-01T00:00:00Z".into(), |at| at.rfc3339()),
        "leader_address": api,
        "leader_cluster_address": cluster,
        "performance_standby": false,
        "performance_standby_last_remote_wal": 0,
        "raft_committed_index": last,
        "raft_applied_index": applied,
    })))
}

/// Returns the metrics as text for scrapers or as JSON.
fn render_metrics(core: &Core, request: &Request) -> Result<Response> {
    update_gauges(core);
    // Scrapers send an `Accept` header, and many are configured without a format.
    let accept = request.headers.get("accept").map_or("", String::as_str);
    let format = request.text("format")?.filter(|format| !format.is_empty());
    let (content_type, body) = match format.as_deref().or_else(|| preferred_format(accept)) {
        Some("prometheus" | "openmetrics") if !core.settings.serves_scrapers => {
            return Err(Error::invalid(
                "prometheus is not enabled: the configuration has prometheus_retention_time = 0",
            ));
        }
        Some("prometheus") => (PROMETHEUS_TYPE, core.metrics.render_prometheus()),
        Some("openmetrics") => (OPENMETRICS_TYPE, core.metrics.render_openmetrics()),
        _ => {
            let figures = core.metrics.render_json();
            return Ok(Response { data: Some(figures), ..Response::default() }.with_top_level_data());
        }
    };
    let raw = RawBody { content_type, body: body.into(), status: 200 };
    Ok(Response { raw: Some(raw), ..Response::default() })
}
