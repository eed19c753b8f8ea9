//! The cost of many secrets and many tokens: latency of writes with ten thousand keys and with many more, listing of a
//! large folder, memory for tokens, and reads while a token with many children is revoked.

use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use serde_json::Value;
use tokio::task::{JoinSet, LocalSet};

use crate::cluster::Cluster;
use crate::http::{Connection, format_request, read_to_end};
use crate::load::{self, LoadResults, RequestKind};

/// Results of the measurement.
pub struct ScaleResults {
    /// Number of keys at the end.
    pub keys: u64,
    /// Writes over one connection with [`FEW`] keys.
    pub few: LoadResults,
    /// Writes over one connection with all keys.
    pub many: LoadResults,
    /// Number of names in the large folder.
    pub names: usize,
    /// Median time for listing the whole folder.
    pub listing: Duration,
    /// Number of tokens, all children of one parent.
    pub tokens: u64,
    /// New tokens per second with 16 connections.
    pub token_rate: f64,
    /// Additional resident memory of the active node for each token, in bytes.
    pub bytes_a_token: f64,
    /// Median time without writes after a kill of the active node, with an empty cluster.
    pub gap_before: Duration,
    /// Median time without writes after a kill of the active node, with all secrets and tokens.
    pub gap_with: Duration,
    /// Reads with 16 connections before the parent is revoked.
    pub before: LoadResults,
    /// Reads with 16 connections directly after the revocation.
    pub during: LoadResults,
}

/// Measures a cluster with this number of keys and tokens.
pub async fn measure(cluster: &mut Cluster, keys: u64, tokens: u64) -> Result<ScaleResults, String> {
    load::run(cluster, cluster.active_node().await?, RequestKind::Write, 1, TIME).await?;
    let gap_before = median_failover_time(cluster).await?;
    let active = cluster.active_node().await?;
    let root = cluster.token.clone();
    let write =
        |key: u64| format_request("POST", &format!("secret/data/{}", secret_path(key)), &root, r#"{"data":{"a":"b"}}"#);
    eprintln!("{FEW} keys");
    send_numbered_requests(cluster, active, 64, 0..FEW, &write).await?;
    let few = load::run(cluster, active, RequestKind::Write, 1, TIME).await?;
    eprintln!("{keys} keys");
    send_numbered_requests(cluster, active, 64, FEW..keys, &write).await?;
    let many = load::run(cluster, active, RequestKind::Write, 1, TIME).await?;

    eprintln!("listings");
    let (mut listings, mut names) = (Vec::new(), 0);
    for _ in 0..5 {
        let began = Instant::now();
        let listed = read_to_end(cluster.address(active), "secret/metadata/many/?list=true", &cluster.token).await;
        let listed = listed.map_err(|error| error.to_string())?;
        listings.push(began.elapsed());
        let answer: Value = serde_json::from_slice(&listed).map_err(|error| error.to_string())?;
        names = answer["data"]["keys"].as_array().map_or(0, Vec::len);
    }
    listings.sort();

    // First fill all buffers of the nodes, so that later growth is caused by the tokens.
    load::run(cluster, active, RequestKind::Write, 64, TIME).await?;

    eprintln!("{tokens} tokens");
    let mut connection = Connection::open(cluster.address(active)).await.map_err(|error| error.to_string())?;
    let parent = format_request("POST", "auth/token/create", &cluster.token, r#"{"policies":["root"],"ttl":"24h"}"#);
    let answer = connection.send(&parent).await.map_err(|error| error.to_string())?;
    let answer: Value = serde_json::from_slice(answer.body).map_err(|error| error.to_string())?;
    let parent = answer["auth"]["client_token"].as_str().ok_or("no parent token")?.to_string();
    let memory = |cluster: &Cluster| cluster.resident_bytes_per_node().get(active).copied().unwrap_or_default();
    let (resident, began) = (memory(cluster), Instant::now());
    let create = format_request("POST", "auth/token/create", &parent, r#"{"policies":["default"],"ttl":"24h"}"#);
    send_numbered_requests(cluster, active, 16, 0..tokens, &|_| create.clone()).await?;
    let token_rate = tokens as f64 / began.elapsed().as_secs_f64();
    let bytes_a_token = memory(cluster).saturating_sub(resident) as f64 / tokens.max(1) as f64;
    let gap_with = median_failover_time(cluster).await?;
    let active = cluster.active_node().await?;
    let mut connection = Connection::open(cluster.address(active)).await.map_err(|error| error.to_string())?;
    load::write_all_keys(cluster, active, 16).await?;
    let before = load::run(cluster, active, RequestKind::Read, 16, TIME).await?;
    let revoke = format_request("POST", "auth/token/revoke-self", &parent, "");
    connection.send(&revoke).await.map_err(|error| error.to_string())?;
    let during = load::run(cluster, active, RequestKind::Read, 16, TIME).await?;
    Ok(ScaleResults {
        keys,
        few,
        many,
        names,
        listing: listings[listings.len() / 2],
        tokens,
        token_rate,
        bytes_a_token,
        gap_before,
        gap_with,
        before,
        during,
    })
}

/// Kills the active node several times. Returns the median time without writes.
pub async fn median_failover_time(cluster: &mut Cluster) -> Result<Duration, String> {
    let mut gaps = Vec::new();
    for _ in 0..KILLS {
        gaps.push(load::measure_failover(cluster).await?);
        eprintln!("kill {} of {KILLS}: {:?}", gaps.len(), gaps[gaps.len() - 1]);
    }
    gaps.sort();
    Ok(gaps[gaps.len() / 2])
}

/// Sends a request for each number over several connections. Fails at the first answer whose status is neither 200 nor
/// 204.
pub async fn send_numbered_requests(
    cluster: &Cluster,
    node: usize,
    connections: u64,
    numbers: std::ops::Range<u64>,
    make: &dyn Fn(u64) -> Vec<u8>,
) -> Result<(), String> {
    // The requests are prepared in parts, because all of them would need a gigabyte.
    let mut from = numbers.start;
    while from < numbers.end {
        let to = numbers.end.min(from + PART);
        let part: Rc<Vec<Vec<u8>>> = Rc::new((from..to).map(make).collect());
        let (local, mut tasks, next) = (LocalSet::new(), JoinSet::new(), Rc::new(Cell::new(0)));
        for _ in 0..connections {
            let (address, part, next) = (cluster.address(node), Rc::clone(&part), Rc::clone(&next));
            tasks.spawn_local_on(
                async move {
                    let mut connection = Connection::open(address).await.map_err(|error| error.to_string())?;
                    while let Some(sent) = part.get(next.replace(next.get() + 1)) {
                        let answer = connection.send(sent).await.map_err(|error| error.to_string())?;
                        if !matches!(answer.status, 200 | 204) {
                            return Err(format!("{} {}", answer.status, String::from_utf8_lossy(answer.body)));
                        }
                    }
                    Ok(())
                },
                &local,
            );
        }
        let all = async {
            while let Some(done) = tasks.join_next().await {
                done.map_err(|error| error.to_string())??;
            }
            Ok::<(), String>(())
        };
        local.run_until(all).await?;
        from = to;
    }
    Ok(())
}

/// Returns the path of a key. The first hundred thousand keys are in one folder, the others in folders of a thousand.
fn secret_path(key: u64) -> String {
    if key < FOLDER { format!("many/{key}") } else { format!("folders/{}/{key}", key / 1000) }
}

/// Number of keys in the first measurement.
const FEW: u64 = 10_000;

/// Number of names in the large folder.
const FOLDER: u64 = 100_000;

/// Number of requests that are prepared at a time.
const PART: u64 = 50_000;

/// Number of kills of the active node, from which the median is taken.
const KILLS: usize = 5;

/// Duration of each load.
const TIME: Duration = Duration::from_secs(5);
