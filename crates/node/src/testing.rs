//! Nodes in memory for tests. They run no background tasks.
#![cfg_attr(not(test), allow(dead_code, reason = "only the tests of this crate use some of it"))]

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use serde_json::Value;
use tokio::task::AbortHandle;

use crate::mounts::Mounts;
use crate::state::SharedState;
use crate::{Node, NodeDeps, NodeHooks, Settings};
use holdfast_backend::logical::Request;
use holdfast_backend::token::ttl::TtlBounds;
use holdfast_base::runtime::Runtime;
use holdfast_base::telemetry::Metrics;
use holdfast_raft::Raft;
use holdfast_raft::barrier::Barrier;
use holdfast_raft::data_dir::Setup;

struct NoHooks;

impl NodeHooks for NoHooks {
    fn can_audit(&self) -> BoxFuture<'_, bool> {
        Box::pin(async { true })
    }

    fn start_jobs(&self, _term: u64) -> Option<AbortHandle> {
        None
    }

    fn serves_clients(&self) -> bool {
        true
    }

    fn clear_decrypted_caches(&self) {}
}

/// Returns the settings of a node whose cluster port has this address.
pub fn settings(address: &str) -> Settings {
    Settings {
        cluster_name: "test".into(),
        api_addr: format!("http://{}", address.replace(":8201", ":8200")),
        cluster_addr: format!("https://{address}"),
        storage_type: "raft".into(),
        reconcile_interval: Duration::from_secs(10),
        non_voter: false,
    }
}

/// Starts a sealed node.
pub(crate) async fn start(runtime: Runtime, setup: Setup) -> Node {
    let settings = settings(&setup.advertise);
    let raft = Raft::start(&runtime, setup).await.expect("Raft starts");
    let (metrics, hour) = (Metrics::new(runtime.clock.clone()), Duration::from_secs(3600));
    let state = SharedState::new(runtime.clone(), raft.clone(), metrics.clone());
    let mounts = Arc::new(Mounts::new(runtime.clone(), state.clone(), TtlBounds { default: hour, max: hour }));
    let below = NodeDeps { runtime, settings, raft, barrier: Barrier::new(), metrics, state, mounts };
    let node = Node::new(below, Box::new(NoHooks), Arc::default());
    let weak = Arc::downgrade(&node.0);
    node.raft.state().on_change(Arc::new(move |key: Option<&[u8]>| {
        if let Some(parts) = weak.upgrade() {
            Node(parts).on_write(key);
        }
    }));
    node
}

/// Returns a request with these fields.
pub fn request(data: &Value) -> Request {
    Request { data: data.as_object().cloned().expect("an object"), ..Request::internal("sys/test") }
}
