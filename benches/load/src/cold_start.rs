//! A cluster with much data: the size of its log while it is filled, and the time until it serves after all nodes were
//! killed and restarted.

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};

use serde_json::json;
use tokio::task::{JoinSet, LocalSet};

use crate::cluster::{Cluster, NODES};
use crate::http::{Connection, format_request};

/// Results of the measurement.
pub struct ColdStartResults {
    /// Total size of the written values in bytes.
    pub filled: u64,
    /// Largest size of a node's log directory on disk, in bytes.
    pub log_peak: u64,
    /// Size of a node's data on disk after the fill, in bytes.
    pub data: u64,
    /// Time from the start of all processes to the first answered read, with unsealing.
    pub until_read: Duration,
    /// Time from the last unseal to the first answered read.
    pub read_after_unseal: Duration,
    /// Time from the last unseal to the first acknowledged write.
    pub write_after_unseal: Duration,
    /// Resident memory of each node afterwards, in bytes.
    pub memory: Vec<u64>,
}

/// Writes this number of bytes to a cluster, kills all nodes and restarts them.
pub async fn measure(cluster: &mut Cluster, bytes: u64) -> Result<ColdStartResults, String> {
    let count = bytes / VALUE as u64;
    let log_peak = write_secrets(cluster, count).await?;
    let data = disk_use(&cluster.data_dir(0));
    for node in 0..NODES {
        cluster.kill(node);
    }
    let started = Instant::now();
    for node in 0..NODES {
        cluster.start_node(node)?;
    }
    for node in 0..NODES {
        cluster.unseal(node).await?;
    }
    let unsealed = Instant::now();
    let read = format_request("GET", &secret_path(0, (count - 1) / CONNECTIONS), &cluster.token, "");
    let write = format_request("POST", "secret/data/after", &cluster.token, r#"{"data":{"a":"b"}}"#);
    wait_first_success(cluster, &read).await?;
    let read = Instant::now();
    wait_first_success(cluster, &write).await?;
    Ok(ColdStartResults {
        filled: count * VALUE as u64,
        log_peak,
        data,
        until_read: read - started,
        read_after_unseal: read - unsealed,
        write_after_unseal: unsealed.elapsed(),
        memory: cluster.resident_bytes_per_node(),
    })
}

/// Writes `count` values. Returns the largest size of a log during that time.
async fn write_secrets(cluster: &Cluster, count: u64) -> Result<u64, String> {
    let active = cluster.active_node().await?;
    let (address, token) = (cluster.address(active), Rc::new(cluster.token.clone()));
    let body = Rc::new(json!({ "data": { "value": "x".repeat(VALUE) } }).to_string());
    let (local, mut tasks) = (LocalSet::new(), JoinSet::new());
    for connection in 0..CONNECTIONS {
        let (token, body) = (Rc::clone(&token), Rc::clone(&body));
        tasks.spawn_local_on(
            async move {
                let mut client = Connection::open(address).await.map_err(|error| error.to_string())?;
                for at in (connection..count).step_by(CONNECTIONS as usize) {
                    let sent = format_request("POST", &secret_path(connection, at / CONNECTIONS), &token, &body);
                    let answer = client.send(&sent).await.map_err(|error| error.to_string())?;
                    if answer.status != 200 {
                        return Err(format!("{} {}", answer.status, String::from_utf8_lossy(answer.body)));
                    }
                }
                Ok(())
            },
            &local,
        );
    }
    let log = cluster.data_dir(active).join("raft");
    let mut peak = 0;
    let mut look = tokio::time::interval(Duration::from_millis(200));
    local
        .run_until(async {
            loop {
                tokio::select! {
                    biased;
                    done = tasks.join_next() => match done {
                        None => return Ok(peak),
                        Some(done) => done.map_err(|error| error.to_string())??,
                    },
                    _ = look.tick() => peak = peak.max(disk_use(&log)),
                }
            }
        })
        .await
}

/// Sends a request to all nodes in turn until one answers with status 200.
async fn wait_first_success(cluster: &Cluster, sent: &[u8]) -> Result<(), String> {
    let deadline = Instant::now() + PATIENCE;
    let mut last = String::from("no answer");
    while Instant::now() < deadline {
        for node in 0..NODES {
            let Ok(mut connection) = Connection::open(cluster.address(node)).await else { continue };
            match connection.send(sent).await {
                Ok(answer) if answer.status == 200 => return Ok(()),
                Ok(answer) => last = format!("{} {}", answer.status, String::from_utf8_lossy(answer.body)),
                Err(error) => last = error.to_string(),
            }
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Err(format!("the cluster does not serve after the restart: {last}"))
}

fn secret_path(connection: u64, at: u64) -> String {
    format!("secret/data/fill/{connection}/{at}")
}

/// Returns the size of a directory on disk, in bytes. A file with two names counts once.
pub fn disk_use(directory: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt;
    let mut seen = std::collections::BTreeMap::new();
    let mut open: Vec<PathBuf> = vec![directory.to_path_buf()];
    while let Some(directory) = open.pop() {
        for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
            match entry.metadata() {
                Ok(metadata) if metadata.is_dir() => open.push(entry.path()),
                Ok(metadata) => drop(seen.insert(metadata.ino(), metadata.blocks() * 512)),
                Err(_) => {}
            }
        }
    }
    seen.values().sum()
}

/// Size of a value in bytes.
const VALUE: usize = 190_000;

const CONNECTIONS: u64 = 4;

/// Longest time until the cluster serves again.
const PATIENCE: Duration = Duration::from_secs(60);
