//! The costs of a backup's self-check: its time, its memory, and the latency of clients meanwhile.

use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::audit::median;
use crate::cluster::Cluster;
use crate::load::RequestKind;
use crate::log_archive::poll;
use crate::snapshots::{CONFIG, STATUS, measure_memory_growth, start_with_backup};
use crate::{Args, run_load_with_retry};

pub async fn measure(args: &Args, directory: &Path, secrets: u64) -> Result<String, String> {
    let cluster = start_with_backup(args, directory, secrets).await?;
    let began = Instant::now();
    let (checked, memory) = measure_memory_growth(&cluster, check_once(&cluster)).await?;
    checked?;
    let (seconds, megabytes) = (began.elapsed().as_secs_f64(), memory / 1_000_000);
    let mut text = format!("a self-check takes {seconds:.1} s, and {megabytes} MB more memory\n");
    let mut rounds = Vec::new();
    for _ in 0..args.rounds.max(1) {
        let before = measure_latencies(args, &cluster).await?;
        cluster.call_active("POST", CONFIG, &json!({ "verify_interval": "1s" })).await?;
        rounds.push([before, measure_latencies(args, &cluster).await?]);
        check_once(&cluster).await?;
    }
    for (at, name) in ["writes", "reads"].into_iter().enumerate() {
        let [before, during] = [0_usize, 1].map(|side| median(rounds.iter().map(|round| round[side][at])));
        text += &format!("p99 of {name} at 16 connections: {before:.1} ms before, {during:.1} ms during checks\n");
    }
    Ok(text)
}

/// Waits for the end of a check, and leaves the checks off.
async fn check_once(cluster: &Cluster) -> Result<(), String> {
    let before = poll(cluster, STATUS, |_| true).await?["last_verified_time"].take();
    cluster.call_active("POST", CONFIG, &json!({ "verify_interval": "1s" })).await?;
    poll(cluster, STATUS, |status| status["last_verified_time"] != before).await?;
    cluster.call_active("POST", CONFIG, &json!({ "verify_interval": 0 })).await
}

/// Returns the p99 of writes and of reads, in milliseconds.
async fn measure_latencies(args: &Args, cluster: &Cluster) -> Result<[f64; 2], String> {
    let mut latencies = [0.0; 2];
    for (latency, kind) in latencies.iter_mut().zip([RequestKind::Write, RequestKind::Read]) {
        let results = run_load_with_retry(cluster, kind, 16, Duration::from_secs(args.seconds)).await?;
        *latency = results.quantile(0.99).as_secs_f64() * 1e3;
    }
    Ok(latencies)
}
