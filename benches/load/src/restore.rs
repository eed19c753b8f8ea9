//! The costs of a restore to a time: its duration, and the memory of the active node.

use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::Args;
use crate::cluster::{Cluster, json_string};
use crate::log_archive::poll;
use crate::snapshots::{measure_memory_growth, start_with_backup};

const RAFT: &str = "sys/storage/raft";
const DEADLINE: Duration = Duration::from_secs(3600);

pub async fn measure(args: &Args, directory: &Path, secrets: u64) -> Result<String, String> {
    let cluster = start_with_backup(args, directory, secrets).await?;
    let (times, memory) = measure_memory_growth(&cluster, load_and_restore(&cluster)).await?;
    let ([load, restore], megabytes) = (times?.map(|time| time.as_secs_f64()), memory / 1_000_000);
    Ok(format!("the load takes {load:.1} s, the restore {restore:.1} s, and both {megabytes} MB more memory\n"))
}

/// Returns the durations of the two steps. Writes wait during a part of the second one.
async fn load_and_restore(cluster: &Cluster) -> Result<[Duration; 2], String> {
    let (active, began) = (cluster.active_node().await?, Instant::now());
    let (_, answer) =
        cluster.call(active, "POST", &format!("{RAFT}/history/load"), &json!({ "time": "latest" })).await?;
    let id = json_string(&answer["data"]["snapshot_id"])?;
    poll(cluster, &format!("{RAFT}/snapshot-load/{id}"), |load| load["status"] != "loading").await?;
    let (load, began, body) = (began.elapsed(), Instant::now(), json!({ "snapshot_id": id }));
    match cluster.call_within(DEADLINE, active, "POST", &format!("{RAFT}/history/restore"), &body).await? {
        (200, _) => Ok([load, began.elapsed()]),
        (status, answer) => Err(format!("the restore: {status} {answer}")),
    }
}
