//! One client sends its worst requests from 64 connections while the active node is killed. The figures show whether the
//! cluster and another tenant notice it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::{join, join_all};
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::Args;
use crate::cluster::{Cluster, NODES, sleep_before_poll};
use crate::flood_requests::{Flooder, create_token, prepare_root, prepare_tenant};
use crate::http::{Connection, format_request};
use crate::load::quantile;
use crate::log_archive::poll;

const CONNECTIONS: usize = 64;

/// A node with more resident memory is killed, as in a container with this limit.
const MEMORY_CAP: u64 = 1 << 30;

/// Time after which a probe counts as failed.
const PROBE_DEADLINE: Duration = Duration::from_secs(10);

/// The number of answers by the name of the request and the status. 0 stands for no answer, or a streamed one.
type Statuses = RefCell<BTreeMap<&'static str, BTreeMap<u16, u64>>>;

/// The state that the probes share with the operator.
#[derive(Default)]
struct ProbeControl {
    is_stopped: AtomicBool,
    /// One bit for each node that is killed on purpose.
    down: AtomicUsize,
}

#[derive(Default)]
struct ProbeResults {
    latencies: Vec<Duration>,
    failures: Vec<String>,
}

#[derive(Default)]
struct NodeResults {
    exits: usize,
    peaks: [u64; NODES],
}

pub async fn measure(args: &Args, directory: &Path, seconds: u64) -> Result<String, String> {
    let mut cluster = Cluster::start("holdfast", &args.holdfast, directory, args.port).await?;
    cluster.call_active("POST", "sys/namespaces/quiet", &json!({})).await?;
    cluster.call_active("POST", "quiet/sys/mounts/kv", &json!({ "type": "kv" })).await?;
    cluster.call_active("POST", "quiet/kv/a", &json!({ "a": "b" })).await?;
    let read = format_request("GET", "quiet/kv/a", &create_token(&cluster, "quiet/", &["kv/*"], false).await?, "");
    let mut flooder = match args.flood_in_root {
        true => prepare_root(&cluster, args.flood_mb * 1_000_000).await?,
        false => prepare_tenant(&cluster, args.flood_mb * 1_000_000).await?,
    };
    // A long computation keeps the tenant's other requests waiting, so a run without it loads the nodes differently.
    flooder.requests.retain(|(name, _)| args.load.split(',').any(|text| name.contains(text)));
    if flooder.requests.is_empty() {
        return Err("no request has the text of --load in its name".into());
    }
    eprintln!("stored {} MB", flooder.stored_bytes / 1_000_000);
    cluster
        .call_active("POST", "sys/audit/file", &json!({ "type": "file", "options": { "file_path": "discard" } }))
        .await?;

    let (leader, control) = (cluster.active_node().await?, Arc::new(ProbeControl::default()));
    let addresses: [SocketAddr; NODES] = std::array::from_fn(|node| cluster.address(node));
    // The probes have a thread of their own, so that the flood's long bodies do not delay them in this program.
    let shared = Arc::clone(&control);
    let probes = std::thread::spawn(move || run_probes(&shared, addresses, leader, &read));
    let (statuses, mut nodes) = (Statuses::default(), NodeResults::default());
    let flood = join_all((0..CONNECTIONS).map(|number| run_flood(&flooder, number, addresses, &statuses)));
    let elections = tokio::select! {
        biased;
        done = fail_over(&mut cluster, leader, &control, &mut nodes, Duration::from_secs(seconds) / 2) => done,
        _ = flood => Err("the flood has ended".into()),
    };
    control.is_stopped.store(true, Ordering::Relaxed);
    let (health, reads) = probes.join().map_err(|_| "the probes have panicked")??;

    let mut text = format!("| figure | with {} MB of records |\n|---|---|\n", flooder.stored_bytes / 1_000_000);
    let mut add = |name: &str, value: String| text += &format!("| {name} | {value} |\n");
    let milliseconds =
        |results: &ProbeResults, share| format!("{} ms", quantile(&results.latencies, share).as_millis());
    let failed = |results: &ProbeResults| {
        let first = results.failures.first().map(|first| format!(", first: {first}")).unwrap_or_default();
        format!("{} of {}{first}", results.failures.len(), results.latencies.len())
    };
    add("nodes that ended, or exceeded 1 GiB", nodes.exits.to_string());
    add("unplanned elections", elections.map_or_else(|error| format!("unknown: {error}"), |count| count.to_string()));
    add("peak memory of each node", format!("{:?} MB", nodes.peaks.map(|bytes| bytes / 1_000_000)));
    add("slowest answer of `sys/health`", milliseconds(&health, 1.0));
    add("`sys/health` without an answer", failed(&health));
    add("failed reads of another tenant", failed(&reads));
    add("their p99", milliseconds(&reads, 0.99));
    add("the slowest of them", milliseconds(&reads, 1.0));
    for (name, statuses) in statuses.borrow().iter() {
        add(&format!("statuses of {name}"), format!("{statuses:?}"));
    }
    Ok(text)
}

/// Kills and restarts the leader between two periods of `half`. Returns the number of terms that began in these periods.
async fn fail_over(
    cluster: &mut Cluster,
    leader: usize,
    control: &ProbeControl,
    nodes: &mut NodeResults,
    half: Duration,
) -> Result<u64, String> {
    let mut elections = 0;
    for is_after_kill in [false, true] {
        let (first, end) = (current_term(cluster).await?, Instant::now() + half);
        if is_after_kill {
            cluster.restart(leader).await?;
            control.down.store(0, Ordering::Relaxed);
        }
        while Instant::now() < end {
            for node in 0..NODES {
                let Some(peak) = cluster.peak_resident_bytes(node) else { continue };
                nodes.peaks[node] = nodes.peaks[node].max(peak);
                // A process that has ended has no memory.
                if peak == 0 || peak > MEMORY_CAP {
                    nodes.exits += 1;
                    cluster.kill(node);
                }
            }
            sleep_before_poll().await;
        }
        elections += current_term(cluster).await? - first;
        if !is_after_kill {
            control.down.store(1 << leader, Ordering::Relaxed);
            cluster.kill(leader);
        }
    }
    Ok(elections)
}

async fn current_term(cluster: &Cluster) -> Result<u64, String> {
    let state = poll(cluster, "sys/storage/raft/autopilot/state", |state| state["servers"].is_object()).await?;
    let servers = state["servers"].as_object().into_iter().flat_map(|servers| servers.values());
    servers.filter_map(|server| server["last_term"].as_u64()).max().ok_or_else(|| "autopilot names no term".into())
}

/// Repeats one kind of request forever. After an error it continues at the next node.
async fn run_flood(flooder: &Flooder, number: usize, addresses: [SocketAddr; NODES], statuses: &Statuses) {
    let (name, request) = &flooder.requests[number % flooder.requests.len()];
    let count = |status: u16| *statuses.borrow_mut().entry(name).or_default().entry(status).or_default() += 1;
    for address in addresses.into_iter().cycle().skip(number / flooder.requests.len()) {
        if let Ok(mut connection) = Connection::open(address).await {
            while let Ok(answer) = connection.send(request).await {
                count(answer.status);
            }
            count(0);
        }
        sleep_before_poll().await;
    }
}

/// Asks all nodes for their health, and reads another tenant's secret at the two nodes that are not killed.
fn run_probes(
    control: &ProbeControl,
    addresses: [SocketAddr; NODES],
    leader: usize,
    read: &[u8],
) -> Result<(ProbeResults, ProbeResults), String> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| error.to_string())?;
    let health = format_request("GET", "sys/health", "", "");
    let of_health = (0..NODES).map(|node| probe(control, node, addresses[node], &health, |_| true));
    let survivors = (0..NODES).filter(|node| *node != leader);
    let of_reads = survivors.map(|node| probe(control, node, addresses[node], read, |status| status == 200));
    let merge = |parts: Vec<ProbeResults>| {
        let mut all = ProbeResults::default();
        for mut part in parts {
            all.latencies.append(&mut part.latencies);
            all.failures.append(&mut part.failures);
        }
        all.latencies.sort();
        all
    };
    let (health, reads) = runtime.block_on(join(join_all(of_health), join_all(of_reads)));
    Ok((merge(health), merge(reads)))
}

async fn probe(
    control: &ProbeControl,
    node: usize,
    address: SocketAddr,
    request: &[u8],
    is_good: fn(u16) -> bool,
) -> ProbeResults {
    let (mut results, mut kept) = (ProbeResults::default(), None);
    let is_down = || control.down.load(Ordering::Relaxed) & (1 << node) != 0;
    while !control.is_stopped.load(Ordering::Relaxed) {
        sleep(Duration::from_millis(10)).await;
        let (began, was_down) = (Instant::now(), is_down());
        let exchange = async {
            let mut connection = match kept.take() {
                Some(connection) => connection,
                None => Connection::open(address).await?,
            };
            let answer = connection.send(request).await?;
            if !is_good(answer.status) {
                return Err(std::io::Error::other(format!(
                    "{} {}",
                    answer.status,
                    String::from_utf8_lossy(answer.body)
                )));
            }
            Ok(connection)
        };
        let outcome = timeout(PROBE_DEADLINE, exchange).await.unwrap_or_else(|late| Err(late.into()));
        if !was_down && !is_down() {
            results.latencies.push(began.elapsed());
            results.failures.extend(outcome.as_ref().err().map(|error| error.to_string().trim().to_string()));
        }
        kept = outcome.ok();
    }
    results
}
