//! Behaviour under far more requests than the servers can handle: throughput, memory, health checks, and recovery
//! afterwards.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use serde_json::Value;
use tokio::task::{JoinSet, LocalSet};

use crate::cluster::Cluster;
use crate::http::Connection;
use crate::load::{self, RequestKind};
use crate::run_load_with_retry;

/// Results for one kind of request.
pub struct OverloadResults {
    kind: RequestKind,
    /// Requests per second with [`FEW`] connections.
    peak: f64,
    /// Served requests per second with [`MANY`] connections.
    served: f64,
    /// Refused requests per second with [`MANY`] connections.
    refused: f64,
    /// Slowest answer of the health checks, which are sent ten times per second. The next field has the number of good
    /// answers and of all.
    slowest_health: Duration,
    healthy: (usize, usize),
    /// Resident memory of the active node before the overload, and its maximum during it.
    memory: (u64, u64),
    /// Requests per second with [`FEW`] connections in the first second after the overload.
    after: f64,
}

pub async fn measure(cluster: &Cluster, time: Duration) -> Result<Vec<OverloadResults>, String> {
    load::write_all_keys(cluster, cluster.active_node().await?, FEW).await?;
    let mut figures = Vec::new();
    for kind in [RequestKind::Read, RequestKind::Write] {
        eprintln!("{kind:?}");
        let peak = run_load_with_retry(cluster, kind, FEW, Duration::from_secs(5)).await?.rate;
        let active = cluster.active_node().await?;
        let memory = || cluster.resident_bytes_per_node().get(active).copied().unwrap_or_default();
        let before = memory();
        let counts = Rc::new(Counts::default());
        let (local, mut tasks) = (LocalSet::new(), JoinSet::new());
        let end = Instant::now() + time;
        for connection in 0..MANY {
            let requests = Rc::new(load::build_requests(kind, connection % FEW, cluster));
            tasks.spawn_local_on(send_requests(cluster.address(active), requests, end, Rc::clone(&counts)), &local);
        }
        let (health, most) = (RefCell::new(Vec::new()), Cell::new(0));
        let watch = async {
            while Instant::now() < end {
                let began = Instant::now();
                let answer = cluster.call(active, "GET", "sys/health", &Value::Null).await;
                health.borrow_mut().push((began.elapsed(), matches!(answer, Ok((200, _)))));
                most.set(most.get().max(memory()));
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        local.run_until(async { tokio::join!(watch, async { while tasks.join_next().await.is_some() {} }) }).await;
        let after = load::run(cluster, cluster.active_node().await?, kind, FEW, Duration::from_secs(1)).await?.rate;
        let health = health.into_inner();
        figures.push(OverloadResults {
            kind,
            peak,
            served: counts.served.get() as f64 / time.as_secs_f64(),
            refused: counts.refused.get() as f64 / time.as_secs_f64(),
            slowest_health: health.iter().map(|(took, _)| *took).max().unwrap_or_default(),
            healthy: (health.iter().filter(|(_, good)| *good).count(), health.len()),
            memory: (before, most.get()),
            after,
        });
    }
    Ok(figures)
}

#[derive(Default)]
struct Counts {
    served: Cell<u64>,
    refused: Cell<u64>,
}

/// Sends requests until the end. Opens a new connection if the old one was closed.
async fn send_requests(address: SocketAddr, requests: Rc<Vec<Vec<u8>>>, end: Instant, counts: Rc<Counts>) {
    let mut requests = requests.iter().cycle();
    while Instant::now() < end {
        let Ok(mut connection) = Connection::open(address).await else {
            counts.refused.set(counts.refused.get() + 1);
            tokio::time::sleep(Duration::from_millis(10)).await;
            continue;
        };
        while Instant::now() < end
            && let Some(request) = requests.next()
        {
            match tokio::time::timeout(PATIENCE, connection.send(request)).await {
                Ok(Ok(answer)) if answer.status == 200 => counts.served.set(counts.served.get() + 1),
                Ok(Ok(_)) => counts.refused.set(counts.refused.get() + 1),
                _ => {
                    counts.refused.set(counts.refused.get() + 1);
                    break;
                }
            }
        }
    }
}

/// Returns the results as text.
pub fn format_table(figures: &[OverloadResults]) -> String {
    let mut text = format!(
        "| load | {FEW} connections | {MANY} connections | refused | health, slowest | good | memory | in the second after |\n\
         |---|---|---|---|---|---|---|---|\n"
    );
    for figures in figures {
        text.push_str(&format!(
            "| {:?} | {:.0} | {:.0} ({:.2}) | {:.0} | {:.0} ms | {} of {} | {} MB, then {} MB | {:.0} |\n",
            figures.kind,
            figures.peak,
            figures.served,
            figures.served / figures.peak,
            figures.refused,
            figures.slowest_health.as_secs_f64() * 1e3,
            figures.healthy.0,
            figures.healthy.1,
            figures.memory.0 / 1_000_000,
            figures.memory.1 / 1_000_000,
            figures.after
        ));
    }
    text
}

/// Number of connections with which a cluster has its highest throughput.
const FEW: usize = 64;

/// Number of connections during the overload.
const MANY: usize = 2000;

/// Time after which a client cancels a request.
const PATIENCE: Duration = Duration::from_secs(30);
