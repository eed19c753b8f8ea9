//! Clients that write at a steady rate to whichever node accepts writes, and remember what was acknowledged.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::cluster::Cluster;
use crate::http::{Connection, format_request, read_to_end};

const CONNECTIONS: u32 = 32;

/// Time after which a client gives a write up, and asks the next node.
const PATIENCE: Duration = Duration::from_secs(3);

/// The running clients. They end when this value is dropped.
pub struct Writers(Arc<WriterState>);

struct WriterState {
    nodes: Vec<SocketAddr>,
    /// Number of the node that gets the writes.
    target: AtomicUsize,
    token: String,
    /// Each secret's name, with the time of its acknowledgement.
    acknowledged: Mutex<Vec<(String, Instant)>>,
    is_over: AtomicBool,
}

impl Writers {
    /// Starts `rate` writes a second. Each write creates a new secret.
    pub fn start(nodes: Vec<SocketAddr>, token: &str, rate: u32) -> Writers {
        let (target, acknowledged, is_over) = Default::default();
        let shared = Arc::new(WriterState { nodes, target, token: token.into(), acknowledged, is_over });
        for client in 0..CONNECTIONS {
            tokio::spawn(run_writer(Arc::clone(&shared), client, Duration::from_secs(1) / rate.max(1)));
        }
        Writers(shared)
    }

    /// Sends the next writes to this node, so that no standby has to forward them.
    pub fn set_target(&self, node: SocketAddr) {
        let number = self.0.nodes.iter().position(|known| *known == node).unwrap_or_default();
        self.0.target.store(number, Ordering::Relaxed);
    }

    /// Returns the number of acknowledged writes.
    pub fn acknowledged_count(&self) -> usize {
        self.0.lock_acknowledged_writes().len()
    }

    /// Returns for each acknowledged write that the cluster lacks when it was acknowledged.
    pub async fn find_missing_writes(&self, cluster: &Cluster) -> Result<Vec<Instant>, String> {
        let written = self.0.lock_acknowledged_writes().clone();
        let active = cluster.address(cluster.active_node().await?);
        let listed = read_to_end(active, "secret/metadata/stream/?list=true", &cluster.token).await;
        let listed = listed.map_err(|error| error.to_string())?;
        let listed: Value = serde_json::from_slice(&listed).map_err(|error| error.to_string())?;
        let names = listed["data"]["keys"].as_array().into_iter().flatten();
        let names: BTreeSet<&str> = names.filter_map(Value::as_str).collect();
        Ok(written.into_iter().filter(|(name, _)| !names.contains(name.as_str())).map(|(_, at)| at).collect())
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        self.0.is_over.store(true, Ordering::Relaxed);
    }
}

impl WriterState {
    fn lock_acknowledged_writes(&self) -> MutexGuard<'_, Vec<(String, Instant)>> {
        self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One client. `gap` is the time between two writes of all clients together.
async fn run_writer(shared: Arc<WriterState>, client: u32, gap: Duration) {
    let mut ticks = tokio::time::interval_at(tokio::time::Instant::now() + gap * client, gap * CONNECTIONS);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    let body = crate::load::secret_body();
    let (mut open, mut number): (Option<(usize, Connection)>, u64) = (None, 0);
    while !shared.is_over.load(Ordering::Relaxed) {
        ticks.tick().await;
        number += 1;
        let (name, target) = (format!("{client}-{number}"), shared.target.load(Ordering::Relaxed));
        let sent = format_request("POST", &format!("secret/data/stream/{name}"), &shared.token, &body);
        let kept = open.take().filter(|(node, _)| *node == target);
        let attempt = async {
            let mut connection = match kept {
                Some((_, connection)) => connection,
                None => Connection::open(shared.nodes[target]).await.ok()?,
            };
            let is_done = connection.send(&sent).await.ok()?.status == 200;
            is_done.then_some(connection)
        };
        match tokio::time::timeout(PATIENCE, attempt).await {
            Ok(Some(connection)) => {
                shared.lock_acknowledged_writes().push((name, Instant::now()));
                open = Some((target, connection));
            }
            // Fails if another client has chosen the next node already.
            _ => {
                let next = (target + 1) % shared.nodes.len();
                let _ = shared.target.compare_exchange(target, next, Ordering::Relaxed, Ordering::Relaxed);
            }
        }
    }
}
