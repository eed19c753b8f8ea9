//! The process of one node: Raft, the core, and the tasks that join the cluster. It is `server/` without the listeners.

use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use holdfast_base::runtime::Runtime;
use holdfast_base::telemetry::Metrics;
use holdfast_core::Core;
use holdfast_core::Settings;
use holdfast_node::Node;
use holdfast_node::admit::JoinReply;
use holdfast_raft::barrier::Barrier;
use holdfast_raft::data_dir::Setup;
use holdfast_raft::settings::Options;
use holdfast_raft::settings::Timing;
use holdfast_raft::state::EngineKind;
use holdfast_raft::transport::{MessageKind, TransportConfig};
use holdfast_raft::{Raft, join, log};

/// Settings of a process.
pub struct ProcessSpec {
    /// The `node_id` of the configuration.
    pub label: String,
    /// `host:port` of the cluster port.
    pub address: String,
    /// Cluster addresses of the other nodes.
    pub others: Vec<String>,
    /// Size of a log segment in bytes.
    pub segment_bytes: u64,
    /// Length of the log since the last checkpoint at which the node takes a new one, in bytes.
    pub checkpoint_log_bytes: u64,
}

/// Starts the node. Its tasks run until the process is killed. The error is the reason why the node gave up.
pub async fn start(spec: ProcessSpec, runtime: Runtime) -> Result<Core, String> {
    let timing = Timing::new(1);
    let setup = Setup {
        options: Options {
            data_dir: PathBuf::from("/data"),
            timing,
            entry_bytes_max: holdfast_base::limits::ENTRY_BYTES_MAX,
            checkpoint_log_bytes: spec.checkpoint_log_bytes,
            knows: holdfast_raft::version::KNOWN,
        },
        label: spec.label,
        node_key_path: None,
        listen: vec![spec.address.clone()],
        advertise: spec.address.clone(),
        engine: EngineKind::Memory,
        engine_dir: None,
        log: log::Options { segment_bytes: spec.segment_bytes, ..log::Options::default() },
        background_flush: false,
        transport: TransportConfig {
            suspect_after: timing.heartbeat * 4,
            dead_after: timing.max_leaderless_time() * 2,
            ..TransportConfig::default()
        },
    };
    let raft = Raft::start(&runtime, setup).await.map_err(|error| error.to_string())?;
    let settings = Settings {
        node: holdfast_node::Settings {
            cluster_name: "interleave".into(),
            api_addr: format!("https://{}", spec.address),
            cluster_addr: format!("https://{}", spec.address),
            storage_type: "raft".into(),
            reconcile_interval: Duration::from_secs(10),
            non_voter: false,
        },
        default_lease_ttl: Duration::from_secs(32 * 24 * 3600),
        max_lease_ttl: Duration::from_secs(32 * 24 * 3600),
        user_lockout: holdfast_config::lockout::Lockouts::new(),
        usage_gauge_period: None,
        lease_steps: None,
        serves_scrapers: true,
        log_slow_requests: None,
        audit: holdfast_core::AuditSettings::default(),
        plugins: Default::default(),
        standby_reads: true,
        sanitized: Default::default(),
    };
    let metrics = Metrics::new(runtime.clock.clone());
    let core = Core::new(
        holdfast::catalog::all(),
        holdfast::features::all(),
        runtime,
        settings,
        raft,
        Barrier::new(),
        metrics,
    );
    core.node.load_cluster_state().await.map_err(|error| error.to_string())?;
    core.node.serve_cluster_port();
    tokio::spawn(core.node.clone().follow_role());
    tokio::spawn(core.node.clone().run_seal_driver());
    tokio::spawn(keep_joining(core.node.clone(), spec.others));
    Ok(core)
}

/// Joins the cluster of the first node that answers. Contacts the other nodes again when there is no leader.
async fn keep_joining(node: Node, others: Vec<String>) {
    loop {
        for address in &others {
            match node.is_in_cluster() {
                true if node.knows_no_leader() => drop(node.discover_member(address).await),
                true => {}
                false => join_at(&node, address).await,
            }
        }
        let _ = tokio::time::timeout(Duration::from_millis(500), node.wait_for_join_input()).await;
    }
}

async fn join_at(node: &Node, address: &str) {
    if node.wants_challenge()
        && let Some(JoinReply::Challenge(challenge)) =
            send_join_message(node, address, MessageKind::JoinChallenge, Bytes::new()).await
    {
        node.store_challenge(*challenge, address);
    }
    let Some(Ok(answer)) = node.join_answer() else { return };
    let granted = match send_join_message(node, address, MessageKind::JoinAnswer, join::encode(&answer)).await {
        Some(JoinReply::Granted(granted)) => node.accept_grant(&granted).await.is_ok(),
        _ => false,
    };
    if !granted {
        node.drop_challenge();
    }
}

/// Sends a message to `address`, and a second time to the address that the reply names.
async fn send_join_message(node: &Node, address: &str, kind: MessageKind, message: Bytes) -> Option<JoinReply> {
    let mut address = address.to_string();
    for _ in 0..2 {
        let bytes = node.send_join_message(&address, kind, message.clone(), Duration::from_secs(3)).await.ok()?;
        match join::decode(&bytes).ok()? {
            JoinReply::Elsewhere(active) => address = active,
            reply => return Some(reply),
        }
    }
    None
}
