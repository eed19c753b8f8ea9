//! Mixes logins, reads and writes for minutes, with TLS and an audit device, so that compactions, checkpoints and the expiry
//! of tokens take part. The clusters run one after the other, because such work goes on between the rounds of a load.

use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::cluster::Cluster;
use crate::load::{self, LoadResults, RequestKind, quantile};
use crate::{Args, run_load_with_retry};

/// The loads that run at the same time: name, kind, connections.
const MIX: [(&str, RequestKind, usize); 3] =
    [("logins", RequestKind::Login, 8), ("reads", RequestKind::Read, 40), ("writes", RequestKind::Write, 16)];

/// The tokens of the logins expire after this time. Nothing is counted until then.
const TOKEN_TTL: Duration = Duration::from_secs(30);

/// The audit log is emptied at this interval, so that it does not fill the disk.
const SLICE: Duration = Duration::from_secs(10);

pub async fn measure(args: &Args, directory: &Path, time: Duration) -> Result<String, String> {
    let mut text = String::from("| server | load | per second | p50 | p99 |\n|---|---|---|---|---|\n");
    for (name, program, port) in args.programs() {
        let cluster = Cluster::start_with(name, program, directory, port, true).await?;
        load::prepare_logins(&cluster).await?;
        cluster.call_active("POST", "auth/approle/role/load", &json!({ "token_ttl": TOKEN_TTL.as_secs() })).await?;
        load::write_all_keys(&cluster, cluster.active_node().await?, MIX[1].2).await?;
        run_mix(&cluster, TOKEN_TTL).await?;
        let began = Instant::now();
        let latencies = run_mix(&cluster, time).await?;
        let seconds = began.elapsed().as_secs_f64();
        for ((load, ..), mut latencies) in MIX.into_iter().zip(latencies) {
            latencies.sort();
            let [p50, p99] = [0.5, 0.99].map(|share| quantile(&latencies, share).as_secs_f64() * 1e3);
            let rate = latencies.len() as f64 / seconds;
            text += &format!("| {name} | {load} | {rate:.0} | {p50:.1} ms | {p99:.1} ms |\n");
        }
    }
    Ok(text)
}

/// Returns the latencies of each load.
async fn run_mix(cluster: &Cluster, time: Duration) -> Result<[Vec<Duration>; 3], String> {
    let mut latencies = [const { Vec::new() }; 3];
    for _ in 0..time.as_secs().div_ceil(SLICE.as_secs()) {
        let loads = MIX.map(|(_, kind, connections)| run_load_with_retry(cluster, kind, connections, SLICE));
        let results: Vec<LoadResults> = futures_util::future::try_join_all(loads).await?;
        latencies.iter_mut().zip(results).for_each(|(all, slice)| all.extend(slice.latencies));
        cluster.empty_audit_log();
    }
    Ok(latencies)
}
