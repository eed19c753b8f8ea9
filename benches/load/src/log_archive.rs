//! The costs of the log archive: its share of the write rate, the time of a replay, and the memory of a loaded state.

use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::audit::median;
use crate::cluster::{Cluster, json_string, sleep_before_poll};
use crate::http::format_request;
use crate::load::RequestKind;
use crate::scale::send_numbered_requests;
use crate::snapshots::measure_memory_growth;
use crate::{Args, run_load_with_retry};

const SCHEDULES: &str = "sys/storage/raft/snapshot-auto";

/// The shortest interval, which costs most. It allows short rounds, between which the machine's speed changes little.
const ARCHIVE_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum wait for the archive or for a load.
const DEADLINE: Duration = Duration::from_secs(600);

/// Number of loads of each state.
const LOADS: usize = 3;

/// Number of secrets that are written again after an error.
const PART: u64 = 50_000;

/// The results of a load of writes. Standbys do not archive, so the last one does not depend on the machine's speed.
const WRITE_MEASURES: [&str; 3] =
    ["writes per second", "processor time per write, µs", "processor time of all nodes, in % of the standbys'"];

pub async fn measure(args: &Args, directory: &Path, secrets: u64) -> Result<String, String> {
    let writes = measure_writes(args, &directory.join("writes")).await;
    eprintln!("{}", writes.as_ref().unwrap_or_else(|error| error));
    let loads = measure_loads(args, &directory.join("loads"), secrets).await?;
    Ok(format!("{}\n{loads}", writes?))
}

/// Compares pairs of loads. The state stays small, because each start of the archive takes a snapshot.
async fn measure_writes(args: &Args, directory: &Path) -> Result<String, String> {
    let cluster = Cluster::start("holdfast", &args.holdfast, directory, args.port).await?;
    let (time, mut pairs) = (Duration::from_secs(args.seconds), Vec::new());
    run_load_with_retry(&cluster, RequestKind::Write, 64, time).await?;
    for round in 0..2 * args.rounds.max(1) {
        let mut pair = [[0.0_f64; WRITE_MEASURES.len()]; 2];
        // The order alternates, so that a trend affects both sides.
        for is_on in [round % 2 == 0, round % 2 == 1] {
            match is_on {
                true => start_archive(&cluster, &directory.join(format!("round-{round}"))).await?,
                false => delete_schedule(&cluster).await?,
            }
            // The upload of these writes makes up for the last one, which follows the measurement.
            run_load_with_retry(&cluster, RequestKind::Write, 64, ARCHIVE_INTERVAL).await?;
            let active = cluster.active_node().await?;
            let (all, own) = (cluster.cpu_time(), cluster.node_cpu_time(active));
            let results = run_load_with_retry(&cluster, RequestKind::Write, 64, time).await?;
            let all = cluster.cpu_time().saturating_sub(all).as_secs_f64();
            let own = cluster.node_cpu_time(active).saturating_sub(own).as_secs_f64();
            pair[usize::from(is_on)] = [results.rate, results.cpu.as_secs_f64() * 1e6, 100.0 * all / (all - own)];
            if is_on {
                wait_until_archived(&cluster).await?;
            }
        }
        eprintln!("without the archive {:.1?}, with it {:.1?}", pair[0], pair[1]);
        pairs.push(pair);
    }
    let mut text = format!("| median of {} pairs | archive off | on | ratio | quartiles |\n", pairs.len());
    text += "|---|---|---|---|---|\n";
    for (at, name) in WRITE_MEASURES.into_iter().enumerate() {
        let [off, on] = [0_usize, 1].map(|side| median(pairs.iter().map(|pair| pair[side][at])));
        let mut ratios: Vec<f64> = pairs.iter().map(|pair| pair[1][at] / pair[0][at]).collect();
        ratios.sort_by(f64::total_cmp);
        let half = ratios.len() / 2;
        let (low, high) = (ratios[half / 2], ratios[ratios.len() - 1 - half / 2]);
        let ratio = f64::midpoint(ratios[half - 1], ratios[half]);
        text += &format!("| {name} | {off:.0} | {on:.0} | {ratio:.3} | {low:.3} to {high:.3} |\n");
    }
    Ok(text)
}

async fn measure_loads(args: &Args, directory: &Path, secrets: u64) -> Result<String, String> {
    let mut cluster = Cluster::start("holdfast", &args.holdfast, directory, args.port + 10).await?;
    cluster.call_active("POST", "sys/mounts/plain", &json!({ "type": "kv" })).await?;
    start_archive(&cluster, &directory.join("replay")).await?;
    let mut text = String::from("| loaded state | time | processor | more memory at the peak |\n|---|---|---|---|\n");
    let value = json!({ "value": "x".repeat(100) }).to_string();
    let token = cluster.token.clone();
    let write = |key: u64| format_request("POST", &format!("plain/{}/{key}", key / 1000), &token, &value);
    for (from, to) in [(0, secrets / 10), (secrets / 10, secrets)] {
        eprintln!("writing the secrets {from} to {to}");
        for first in (from..to).step_by(PART as usize) {
            let (keys, active) = (first..to.min(first + PART), cluster.active_node().await?);
            if let Err(error) = send_numbered_requests(&cluster, active, 64, keys.clone(), &write).await {
                eprintln!("trying again, which makes the log longer: {error}");
                send_numbered_requests(&cluster, cluster.active_node().await?, 64, keys, &write).await?;
            }
        }
        text += &measure_load(&mut cluster, &format!("a log of {to} writes")).await?;
    }
    start_archive(&cluster, &directory.join("snapshot")).await?;
    text += &measure_load(&mut cluster, &format!("a snapshot of {secrets} secrets")).await?;
    Ok(text)
}

async fn delete_schedule(cluster: &Cluster) -> Result<(), String> {
    cluster.call_active("DELETE", &format!("{SCHEDULES}/config/bench"), &Value::Null).await
}

/// Begins a timeline in a new folder. Waits for its snapshot, and for that of the schedule.
async fn start_archive(cluster: &Cluster, folder: &Path) -> Result<(), String> {
    let folder = folder.display().to_string();
    let schedule = json!({
        "interval": "24h", "archive_interval": ARCHIVE_INTERVAL.as_secs(), "storage_type": "local",
        "path_prefix": folder, "local_max_space": 0, "verify_interval": 0,
    });
    delete_schedule(cluster).await?;
    cluster.call_active("POST", &format!("{SCHEDULES}/config/bench"), &schedule).await?;
    let is_ready = |status: &Value| {
        let is_in_folder = |field: &str| status[field].to_string().contains(&folder);
        status["archive_error"] == "" && is_in_folder("archive_url") && is_in_folder("last_snapshot_url")
    };
    poll(cluster, &format!("{SCHEDULES}/status/bench"), is_ready).await.map(drop)
}

/// Returns the status of the schedule.
async fn wait_until_archived(cluster: &Cluster) -> Result<Value, String> {
    let is_complete = |status: &Value| {
        !status["archive_periods"][0].is_null() && status["archive_lag"] == 0 && status["archive_error"] == ""
    };
    poll(cluster, &format!("{SCHEDULES}/status/bench"), is_complete).await
}

/// Loads the latest state several times. Returns a row with the median times and the largest growth of memory.
async fn measure_load(cluster: &mut Cluster, name: &str) -> Result<String, String> {
    wait_until_archived(cluster).await?;
    // A load would reuse the memory that the writes have freed.
    cluster.restart_all().await?;
    // The first count of a new active node fills the block cache of the live data, which is no cost of a load.
    poll(cluster, "sys/metrics", |metrics| metrics["Gauges"].to_string().contains("secret.kv.count")).await?;
    let has_one_timeline = wait_until_archived(cluster).await?["archive_periods"][1].is_null();
    let note = if has_one_timeline { "" } else { " (invalid: a new timeline has shortened the replay)" };
    let (mut times, mut cpu_times, mut memory) = (Vec::new(), Vec::new(), 0_u64);
    for _ in 0..LOADS {
        let active = cluster.active_node().await?;
        let (began, cpu) = (Instant::now(), cluster.node_cpu_time(active));
        let (path, growth) = measure_memory_growth(cluster, load_latest(cluster, active)).await?;
        times.push(began.elapsed().as_secs_f64());
        cpu_times.push(cluster.node_cpu_time(active).saturating_sub(cpu).as_secs_f64());
        memory = memory.max(growth);
        cluster.call_active("DELETE", &path?, &Value::Null).await?;
    }
    let (time, cpu) = (median(times.into_iter()), median(cpu_times.into_iter()));
    let row = format!("| {name}{note} | {time:.2} s | {cpu:.2} s | {} MB |\n", memory / 1_000_000);
    eprint!("{row}");
    Ok(row)
}

/// Returns the API path of the loaded snapshot.
async fn load_latest(cluster: &Cluster, active: usize) -> Result<String, String> {
    let (path, body) = (format!("{SCHEDULES}/snapshot-load/bench"), json!({ "time": "latest" }));
    let answer = cluster.retry_until_status(active, "POST", &path, &body, 200).await?;
    let path = format!("sys/storage/raft/snapshot-load/{}", json_string(&answer["data"]["snapshot_id"])?);
    let loaded = poll(cluster, &path, |loaded| loaded["status"] != "loading").await?;
    if loaded["status"] == "ready" { Ok(path) } else { Err(format!("the load failed: {loaded}")) }
}

pub async fn poll(cluster: &Cluster, path: &str, is_done: impl Fn(&Value) -> bool) -> Result<Value, String> {
    let began = Instant::now();
    loop {
        let (_, answer) = cluster.call(cluster.active_node().await?, "GET", path, &Value::Null).await?;
        let data = answer.get("data").unwrap_or(&answer);
        if is_done(data) {
            return Ok(data.clone());
        }
        if began.elapsed() > DEADLINE {
            return Err(format!("{path} still returns {answer}"));
        }
        sleep_before_poll().await;
    }
}
