//! The cost of saving a snapshot, compared with OpenBao with the same secrets: duration, memory, and the latency of
//! writes meanwhile.

use std::cell::Cell;
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::http::{Connection, count_body_bytes, format_request, read_to_end};
use crate::load::{RequestKind, quantile};
use crate::log_archive::poll;
use crate::scale::send_numbered_requests;
use crate::{Args, run_load_with_retry};

/// The paths of the schedule of [`start_with_backup`].
pub const CONFIG: &str = "sys/storage/raft/snapshot-auto/config/bench";
pub const STATUS: &str = "sys/storage/raft/snapshot-auto/status/bench";

/// Results for one server.
pub struct SnapshotResults {
    pub name: &'static str,
    /// Size of a snapshot in bytes.
    pub bytes: u64,
    /// Median duration of a snapshot without other load.
    pub time: Duration,
    /// Additional resident memory of the active node during the first snapshot, in bytes.
    pub memory: u64,
    /// p99 latency of writes over 16 connections without a snapshot.
    pub before: Duration,
    /// p99 latency of writes over 16 connections while snapshots are saved continuously.
    pub during: Duration,
    /// Duration of `snapshot load`, and the memory in bytes that the load and a read of each secret add. Only for Holdfast.
    pub loaded: Option<(Duration, u64)>,
}

/// Writes this number of secrets to all clusters, then measures one cluster after another.
pub async fn measure(clusters: &[Cluster], secrets: u64) -> Result<Vec<SnapshotResults>, String> {
    for cluster in clusters {
        write_secrets(cluster, secrets).await?;
    }
    let mut figures = Vec::new();
    for cluster in clusters {
        eprintln!("{}: snapshots", cluster.name);
        figures.push(measure_cluster(cluster, secrets).await?);
    }
    Ok(figures)
}

/// Starts a cluster with this many secrets, and a scheduled snapshot of them.
pub async fn start_with_backup(args: &Args, directory: &Path, secrets: u64) -> Result<Cluster, String> {
    let mut cluster = Cluster::start("holdfast", &args.holdfast, directory, args.port).await?;
    write_secrets(&cluster, secrets).await?;
    let schedule = json!({
        "interval": "24h", "storage_type": "local", "path_prefix": directory.join("backups"), "local_max_space": 0,
        "verify_interval": 0,
    });
    cluster.call_active("POST", CONFIG, &schedule).await?;
    poll(&cluster, STATUS, |status| status["last_snapshot_url"].as_str().is_some_and(|url| !url.is_empty())).await?;
    // Later work would reuse the memory that the writes have freed. The first count then fills the cache of the live data.
    cluster.restart_all().await?;
    poll(&cluster, "sys/metrics", |metrics| metrics["Gauges"].to_string().contains("secret.kv.count")).await?;
    Ok(cluster)
}

pub async fn write_secrets(cluster: &Cluster, secrets: u64) -> Result<(), String> {
    cluster.call_active("POST", "sys/mounts/plain", &json!({ "type": "kv" })).await?;
    let (value, root) = (json!({ "value": "x".repeat(100) }).to_string(), cluster.token.clone());
    let write = |key: u64| format_request("POST", &format!("plain/{}/{key}", key / 1000), &root, &value);
    for from in (0..secrets).step_by(PART) {
        eprintln!("{}: {from} of {secrets} secrets", cluster.name);
        let keys = from..secrets.min(from + PART as u64);
        send_numbered_requests(cluster, cluster.active_node().await?, 64, keys, &write).await?;
    }
    Ok(())
}

async fn measure_cluster(cluster: &Cluster, secrets: u64) -> Result<SnapshotResults, String> {
    // First fill all buffers of the node, so that later growth is caused by the snapshot.
    let before = run_load_with_retry(cluster, RequestKind::Write, 16, TIME).await?.quantile(0.99);
    let (mut times, mut bytes, mut memory) = (Vec::new(), 0, 0);
    for _ in 0..SAVES {
        let began = Instant::now();
        let (saved, added) = measure_memory_growth(cluster, download_snapshot(cluster)).await?;
        times.push(began.elapsed());
        bytes = saved?;
        if times.len() == 1 {
            memory = added;
        }
    }
    times.sort();
    let loaded = if cluster.name == "holdfast" { Some(measure_load(cluster, secrets).await?) } else { None };
    let writes_end = Cell::new(false);
    let saves = async {
        while !writes_end.get() {
            download_snapshot(cluster).await?;
        }
        Ok::<(), String>(())
    };
    let writes = async {
        let outcome = run_load_with_retry(cluster, RequestKind::Write, 16, TIME).await;
        writes_end.set(true);
        outcome
    };
    let (saved, outcome) = tokio::join!(saves, writes);
    saved?;
    let during = quantile(&outcome?.latencies, 0.99);
    Ok(SnapshotResults { name: cluster.name, bytes, time: times[times.len() / 2], memory, before, during, loaded })
}

/// Loads a snapshot beside the live data, reads each secret in it, and unloads it.
async fn measure_load(cluster: &Cluster, secrets: u64) -> Result<(Duration, u64), String> {
    const LOAD: &str = "sys/storage/raft/snapshot-load";
    let failed = |error: std::io::Error| format!("loading a snapshot: {error}");
    let (active, root) = (cluster.active_node().await?, cluster.token.clone());
    let snapshot = read_to_end(cluster.address(active), "sys/storage/raft/snapshot", &root).await.map_err(failed)?;
    let length = snapshot.len();
    let head = format!(
        "POST /v1/{LOAD} HTTP/1.1\r\nHost: localhost\r\nX-Vault-Token: {root}\r\nContent-Length: {length}\r\n\r\n"
    );
    let request = [head.into_bytes(), snapshot].concat();
    let work = async {
        let (began, mut connection) =
            (Instant::now(), Connection::open(cluster.address(active)).await.map_err(failed)?);
        let answer: Value =
            serde_json::from_slice(connection.send(&request).await.map_err(failed)?.body).unwrap_or_default();
        let time = began.elapsed();
        let id = answer["data"]["snapshot_id"].as_str().ok_or_else(|| format!("loading a snapshot: {answer}"))?;
        let read =
            |key: u64| format_request("GET", &format!("plain/{}/{key}?read_snapshot_id={id}", key / 1000), &root, "");
        send_numbered_requests(cluster, active, 64, 0..secrets, &read).await?;
        cluster.call_active("DELETE", &format!("{LOAD}/{id}"), &json!({})).await.map(|()| time)
    };
    let (time, memory) = measure_memory_growth(cluster, work).await?;
    Ok((time?, memory))
}

/// Requests a snapshot and drops its data. Returns its size.
async fn download_snapshot(cluster: &Cluster) -> Result<u64, String> {
    let address = cluster.address(cluster.active_node().await?);
    let saved = count_body_bytes(address, "sys/storage/raft/snapshot", &cluster.token).await;
    saved.map_err(|error| format!("{}: {error}", cluster.name))
}

/// Runs `work`. Returns its result, and the largest growth of the active node's resident memory meanwhile.
pub async fn measure_memory_growth<T>(cluster: &Cluster, work: impl Future<Output = T>) -> Result<(T, u64), String> {
    let active = cluster.active_node().await?;
    let memory = || cluster.resident_bytes_per_node().get(active).copied().unwrap_or_default();
    let (before, most) = (memory(), Cell::new(0));
    let watch = async {
        loop {
            most.set(most.get().max(memory()));
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::select! {
        biased;
        done = work => Ok((done, most.get().saturating_sub(before))),
        () = watch => Err("it cannot end".into()),
    }
}

/// Returns the results as text, with the ratio of the durations.
pub fn format_table(figures: &[SnapshotResults]) -> String {
    let mut text = String::from(
        "| server | snapshot | saved in | more memory | write p99 before | meanwhile | ratio |\n|---|---|---|---|---|---|---|\n",
    );
    for SnapshotResults { name, bytes, time, memory, before, during, .. } in figures {
        text.push_str(&format!(
            "| {name} | {} MB | {:.2} s | {} MB | {:.1} ms | {:.1} ms | {:.2} |\n",
            bytes / 1_000_000,
            time.as_secs_f64(),
            memory / 1_000_000,
            before.as_secs_f64() * 1e3,
            during.as_secs_f64() * 1e3,
            during.as_secs_f64() / before.as_secs_f64()
        ));
    }
    for (time, memory) in figures.iter().filter_map(|figures| figures.loaded) {
        let (seconds, megabytes) = (time.as_secs_f64(), memory / 1_000_000);
        text.push_str(&format!("\nloaded beside the live data in {seconds:.2} s, with {megabytes} MB more memory\n"));
    }
    if let [ours, theirs] = figures {
        text.push_str(&format!("\n{:.2} times as fast\n", theirs.time.as_secs_f64() / ours.time.as_secs_f64()));
    }
    text
}

/// Number of secrets between two lines of progress.
const PART: usize = 50_000;

/// Number of snapshots, from which the median duration is taken.
const SAVES: usize = 5;

/// Duration of each load.
const TIME: Duration = Duration::from_secs(8);
