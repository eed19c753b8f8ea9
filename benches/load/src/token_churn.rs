//! Creates short-lived tokens at the highest rate, beside writes of secrets, and shows whether their deletion keeps pace.
//! With a database, one lease expires during each row.

use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::cold_start::disk_use;
use crate::load::RequestKind;
use crate::log_archive::poll;
use crate::{Args, leases, run_load_with_retry};

/// Time of the load behind one row.
const ROW_TIME: Duration = Duration::from_secs(30);

const LEASE_TTL: Duration = Duration::from_secs(20);

pub async fn measure(args: &Args, directory: &Path, seconds: u64) -> Result<String, String> {
    let cluster = Cluster::start("holdfast", &args.holdfast, directory, args.port).await?;
    cluster
        .call_active("POST", "sys/auth/token/tune", &json!({ "default_lease_ttl": 10, "max_lease_ttl": 10 }))
        .await?;
    if !args.database.is_empty() {
        leases::set_up(&cluster, cluster.active_node().await?, &args.database).await?;
        cluster.call_active("POST", "database/roles/app", &json!({ "default_ttl": LEASE_TTL.as_secs() })).await?;
    }
    let mut text =
        String::from("| seconds | tokens a second | p99 | KV writes a second | overdue | lease revoked after |");
    text += " leader's memory | its disk |\n|---|---|---|---|---|---|---|---|\n";
    for row in 1..=seconds / ROW_TIME.as_secs() {
        let (tokens, writes, revocation) = tokio::join!(
            run_load_with_retry(&cluster, RequestKind::Token, 64, ROW_TIME),
            run_load_with_retry(&cluster, RequestKind::Write, 4, ROW_TIME),
            time_revocation(&cluster, args)
        );
        let (tokens, writes, active) = (tokens?, writes?, cluster.active_node().await?);
        let metrics = poll(&cluster, "sys/metrics", |_| true).await?;
        let gauges = metrics["Gauges"].as_array().into_iter().flatten();
        let waits = gauges.filter(|gauge| gauge["Name"].to_string().contains("expire.overdue"));
        let line = format!(
            "| {} | {:.0} | {} ms | {:.0} | {:.1} s | {} | {} MB | {} MB |\n",
            row * ROW_TIME.as_secs(),
            tokens.rate,
            tokens.quantile(0.99).as_millis(),
            writes.rate,
            waits.filter_map(|gauge| gauge["Value"].as_f64()).fold(0.0, f64::max),
            revocation?.map_or("-".into(), |time| format!("{:.1} s", time.as_secs_f64())),
            cluster.resident_bytes_per_node().get(active).copied().unwrap_or_default() / 1_000_000,
            disk_use(&cluster.data_dir(active)) / 1_000_000,
        );
        eprint!("{line}");
        text += &line;
    }
    Ok(text)
}

/// Creates a lease, and returns the time from its expiry until the database has revoked it and its record is deleted.
async fn time_revocation(cluster: &Cluster, args: &Args) -> Result<Option<Duration>, String> {
    if args.database.is_empty() {
        return Ok(None);
    }
    let expiry = Instant::now() + LEASE_TTL;
    cluster.call_active("GET", "database/creds/app", &Value::Null).await?;
    tokio::time::sleep_until(expiry.into()).await;
    leases::wait_all_revoked(cluster).await?;
    Ok(Some(expiry.elapsed()))
}
