//! Cores in memory for the tests of snapshots. They run no background jobs.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use serde_json::{Map, json};

use crate::save::save_archive;
use holdfast_base::telemetry::Metrics;
use holdfast_core::{AuditSettings, Core, Settings};
use holdfast_node::state::{UnsealedKeys, testing};
use holdfast_raft::barrier::Barrier;

/// Starts a node that has no data and no cluster.
pub(crate) async fn empty_core() -> Core {
    let (runtime, raft) = testing::empty_node().await;
    let settings = Settings {
        node: holdfast_node::testing::settings(&raft.transport().advertised_address()),
        default_lease_ttl: Duration::from_secs(3600),
        max_lease_ttl: Duration::from_secs(3600),
        user_lockout: BTreeMap::new(),
        usage_gauge_period: None,
        lease_steps: None,
        serves_scrapers: false,
        log_slow_requests: None,
        audit: AuditSettings::default(),
        plugins: Default::default(),
        standby_reads: false,
        sanitized: Map::new(),
    };
    let metrics = Metrics::new(runtime.clock.clone());
    Core::new(
        Default::default(),
        vec![Box::new(crate::Backups::default())],
        runtime,
        settings,
        raft,
        Barrier::new(),
        metrics,
    )
}

/// Starts a cluster of one node. The node stays sealed: the returned keys decrypt only the records of the test.
pub(crate) async fn initialized_core() -> (Core, UnsealedKeys) {
    let core = empty_core().await;
    let request = holdfast_node::testing::request(&json!({ "secret_shares": 1, "secret_threshold": 1 }));
    core.node.init(&request).await.expect("a new cluster");
    let unsealed = testing::new_unsealed_keys(&core.runtime);
    (core, unsealed)
}

/// Returns a snapshot of the present state.
pub(crate) async fn save_snapshot(core: &Core, unsealed: &UnsealedKeys) -> Bytes {
    let mut parts = save_archive(core, unsealed).await.expect("a snapshot").rest.expect("a body");
    let mut archive = Vec::new();
    while let Some(part) = parts.recv().await {
        archive.extend_from_slice(&part);
    }
    archive.into()
}
