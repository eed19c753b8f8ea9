//! Creates short-lived tokens at the highest rate, beside writes of secrets, and shows whether their deletion keeps pace.

use std::path::Path;
use std::time::Duration;

use serde_json::json;

use crate::cluster::Cluster;
use crate::cold_start::disk_use;
use crate::load::RequestKind;
use crate::log_archive::poll;
use crate::{Args, run_load_with_retry};

/// Time of the load behind one row.
const ROW_TIME: Duration = Duration::from_secs(30);

pub async fn measure(args: &Args, directory: &Path, seconds: u64) -> Result<String, String> {
    let cluster = Cluster::start("holdfast", &args.holdfast, directory, args.port).await?;
    cluster
        .call_active("POST", "sys/auth/token/tune", &json!({ "default_lease_ttl": 10, "max_lease_ttl": 10 }))
        .await?;
    let mut text = String::from("| seconds | tokens a second | p99 | overdue | leader's memory | its disk |\n");
    text += "|---|---|---|---|---|---|\n";
    for row in 1..=seconds / ROW_TIME.as_secs() {
        let (tokens, writes) = tokio::join!(
            run_load_with_retry(&cluster, RequestKind::Token, 64, ROW_TIME),
            run_load_with_retry(&cluster, RequestKind::Write, 4, ROW_TIME)
        );
        let (tokens, active) = (writes.and(tokens)?, cluster.active_node().await?);
        let metrics = poll(&cluster, "sys/metrics", |_| true).await?;
        let gauges = metrics["Gauges"].as_array().into_iter().flatten();
        let waits = gauges.filter(|gauge| gauge["Name"].to_string().contains("expire.overdue"));
        let line = format!(
            "| {} | {:.0} | {} ms | {:.1} s | {} MB | {} MB |\n",
            row * ROW_TIME.as_secs(),
            tokens.rate,
            tokens.quantile(0.99).as_millis(),
            waits.filter_map(|gauge| gauge["Value"].as_f64()).fold(0.0, f64::max),
            cluster.resident_bytes_per_node().get(active).copied().unwrap_or_default() / 1_000_000,
            disk_use(&cluster.data_dir(active)) / 1_000_000,
        );
        eprint!("{line}");
        text += &line;
    }
    Ok(text)
}
