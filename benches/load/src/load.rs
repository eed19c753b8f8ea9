//! The loads: as many requests as possible in a given time over several connections. Also the time without writes after
//! a kill of the active node.

use std::rc::Rc;
use std::time::{Duration, Instant};

use serde_json::json;
use tokio::task::{JoinSet, LocalSet};

use crate::cluster::{Cluster, NODES};
use crate::http::{Connection, Endpoint, format_request};

/// Kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// A KV version 2 write of 256 bytes.
    Write,
    /// A read of a written value.
    Read,
    /// A read through a standby.
    ReadAtStandby,
    /// A new service token.
    Token,
    /// A login with AppRole.
    Login,
    /// A new certificate with a P-256 key.
    Certificate,
    /// Encryption of 256 bytes with an AES key.
    Encrypt,
    /// Decryption of that ciphertext.
    Decrypt,
    /// A signature of 256 bytes with the key of this name.
    Sign(&'static str),
    /// Verification of that signature.
    Verify(&'static str),
}

/// Results of one load.
pub struct LoadResults {
    /// Requests per second.
    pub rate: f64,
    /// All latencies, sorted.
    pub latencies: Vec<Duration>,
    /// CPU time of all three nodes for each request.
    pub cpu: Duration,
    /// Voluntary switches of threads on all three nodes for each request.
    pub switches: f64,
}

impl LoadResults {
    /// Returns the latency that this share (0 to 1) of requests does not exceed.
    pub fn quantile(&self, share: f64) -> Duration {
        quantile(&self.latencies, share)
    }
}

/// Returns the value that this share (0 to 1) of the sorted durations does not exceed.
pub fn quantile(sorted: &[Duration], share: f64) -> Duration {
    let last = sorted.len().saturating_sub(1);
    sorted.get((sorted.len() as f64 * share) as usize).or(sorted.get(last)).copied().unwrap_or_default()
}

/// Number of keys that each connection writes in turn. Connections do not share keys.
const KEYS: usize = 100;

/// Size of a value in bytes.
const VALUE: usize = 256;

/// Sends requests of one kind to a node for some time. Fails at the first answer without status 200.
pub async fn run(
    cluster: &Cluster,
    node: usize,
    kind: RequestKind,
    connections: usize,
    time: Duration,
) -> Result<LoadResults, String> {
    let (switches, before, began) = (cluster.thread_switches(), cluster.cpu_time(), Instant::now());
    let end = began + time;
    let mut tasks = JoinSet::new();
    let local = LocalSet::new();
    for connection in 0..connections {
        let requests = Rc::new(build_requests(kind, connection, cluster));
        tasks.spawn_local_on(run_connection(cluster.endpoint(node), requests, end), &local);
    }
    let mut latencies = Vec::new();
    let outcome = local
        .run_until(async {
            while let Some(done) = tasks.join_next().await {
                latencies.extend(done.map_err(|error| error.to_string())??);
            }
            Ok::<(), String>(())
        })
        .await;
    outcome.map_err(|error| format!("{}: {kind:?}: {error}", cluster.name))?;
    let (elapsed, cpu) = (began.elapsed(), cluster.cpu_time().saturating_sub(before));
    latencies.sort();
    let count = latencies.len().max(1);
    let switches = cluster.thread_switches().saturating_sub(switches) as f64 / count as f64;
    Ok(LoadResults { rate: count as f64 / elapsed.as_secs_f64(), latencies, cpu: cpu / count as u32, switches })
}

async fn run_connection(endpoint: Endpoint, requests: Rc<Vec<Vec<u8>>>, end: Instant) -> Result<Vec<Duration>, String> {
    let mut connection = Connection::open_endpoint(&endpoint).await.map_err(|error| error.to_string())?;
    let mut latencies = Vec::with_capacity(1 << 14);
    for request in requests.iter().cycle() {
        let began = Instant::now();
        if began >= end {
            break;
        }
        let answer = connection.send(request).await.map_err(|error| error.to_string())?;
        if answer.status != 200 {
            return Err(format!("{} {}", answer.status, String::from_utf8_lossy(answer.body)));
        }
        latencies.push(began.elapsed());
    }
    Ok(latencies)
}

/// Returns the requests of one connection. Reads need existing keys, so the load `Write` must run first.
pub fn build_requests(kind: RequestKind, connection: usize, cluster: &Cluster) -> Vec<Vec<u8>> {
    let token = &cluster.token;
    let made = |key| cluster.transit_outputs.get(key).map_or("", String::as_str);
    // Base64 characters are valid base64 themselves.
    let text = "abcd".repeat(VALUE / 3);
    (0..KEYS)
        .map(|key| {
            let path = format!("secret/data/load/{connection}/{key}");
            match kind {
                RequestKind::Write => format_request("POST", &path, token, &secret_body()),
                RequestKind::Read | RequestKind::ReadAtStandby => format_request("GET", &path, token, ""),
                RequestKind::Token => {
                    format_request("POST", "auth/token/create", token, r#"{"policies":["default"],"ttl":"1h"}"#)
                }
                RequestKind::Login => {
                    format_request("POST", "auth/approle/login", "", r#"{"role_id":"load","secret_id":"load"}"#)
                }
                RequestKind::Certificate => {
                    format_request("POST", "pki/issue/load", token, r#"{"common_name":"app.example.com"}"#)
                }
                RequestKind::Encrypt => {
                    format_request("POST", "transit/encrypt/aes", token, &format!("{{\"plaintext\":\"{text}\"}}"))
                }
                RequestKind::Decrypt => format_request(
                    "POST",
                    "transit/decrypt/aes",
                    token,
                    &format!("{{\"ciphertext\":\"{}\"}}", made("aes")),
                ),
                RequestKind::Sign(key) => {
                    format_request("POST", &format!("transit/sign/{key}"), token, &format!("{{\"input\":\"{text}\"}}"))
                }
                RequestKind::Verify(key) => {
                    let body = format!("{{\"input\":\"{text}\",\"signature\":\"{}\"}}", made(key));
                    format_request("POST", &format!("transit/verify/{key}"), token, &body)
                }
            }
        })
        .collect()
}

pub fn secret_body() -> String {
    format!("{{\"data\":{{\"value\":\"{}\"}}}}", "x".repeat(VALUE))
}

pub async fn prepare_logins(cluster: &Cluster) -> Result<(), String> {
    cluster.call_active("POST", "sys/auth/approle", &json!({ "type": "approle" })).await?;
    cluster.call_active("POST", "auth/approle/role/load", &json!({ "role_id": "load", "token_ttl": "1h" })).await?;
    cluster.call_active("POST", "auth/approle/role/load/custom-secret-id", &json!({ "secret_id": "load" })).await
}

pub async fn prepare_certificates(cluster: &Cluster) -> Result<(), String> {
    cluster.call_active("POST", "sys/mounts/pki", &json!({ "type": "pki" })).await?;
    let root = json!({ "common_name": "load", "key_type": "ec", "ttl": "24h" });
    cluster.call_active("POST", "pki/root/generate/internal", &root).await?;
    let role = json!({ "allowed_domains": "example.com", "allow_subdomains": true, "key_type": "ec", "ttl": "1h" });
    cluster.call_active("POST", "pki/roles/load", &role).await
}

/// Creates the keys for the transit loads, and the ciphertext and signatures that they use.
pub async fn prepare_transit(cluster: &mut Cluster) -> Result<(), String> {
    cluster.call_active("POST", "sys/mounts/transit", &json!({ "type": "transit" })).await?;
    let (active, text) = (cluster.active_node().await?, "abcd".repeat(VALUE / 3));
    for (key, kind, does, field, made) in [
        ("aes", "aes256-gcm96", "encrypt", "plaintext", "ciphertext"),
        ("p256", "ecdsa-p256", "sign", "input", "signature"),
        ("ed25519", "ed25519", "sign", "input", "signature"),
        ("rsa", "rsa-2048", "sign", "input", "signature"),
    ] {
        cluster.call_active("POST", &format!("transit/keys/{key}"), &json!({ "type": kind })).await?;
        let path = format!("transit/{does}/{key}");
        let (_, answer) = cluster.call(active, "POST", &path, &json!({ field: text })).await?;
        let made = answer["data"][made].as_str().ok_or_else(|| format!("{}: {path}: {answer}", cluster.name))?;
        cluster.transit_outputs.insert(key, made.to_string());
    }
    Ok(())
}

/// Writes all keys of `connections` connections once.
pub async fn write_all_keys(cluster: &Cluster, node: usize, connections: usize) -> Result<(), String> {
    let local = LocalSet::new();
    let mut tasks = JoinSet::new();
    for connection in 0..connections {
        let (endpoint, requests) = (cluster.endpoint(node), build_requests(RequestKind::Write, connection, cluster));
        tasks.spawn_local_on(
            async move {
                let mut connection = Connection::open_endpoint(&endpoint).await.map_err(|error| error.to_string())?;
                for request in &requests {
                    let answer = connection.send(request).await.map_err(|error| error.to_string())?;
                    if answer.status != 200 {
                        return Err(format!("{} {}", answer.status, String::from_utf8_lossy(answer.body)));
                    }
                }
                Ok(())
            },
            &local,
        );
    }
    local
        .run_until(async {
            while let Some(done) = tasks.join_next().await {
                done.map_err(|error| error.to_string())??;
            }
            Ok(())
        })
        .await
}

/// Kills the active node and measures the time until another node acknowledges a write. Then restarts the killed node.
pub async fn measure_failover(cluster: &mut Cluster) -> Result<Duration, String> {
    measure_failover_after(cluster, Cluster::kill).await
}

/// Like [`measure_failover`], but `lose` stops the active node.
pub async fn measure_failover_after(cluster: &mut Cluster, lose: fn(&mut Cluster, usize)) -> Result<Duration, String> {
    let active = cluster.active_node().await?;
    let write = Rc::new(format_request("POST", "secret/data/failover", &cluster.token, &secret_body()));
    // First a normal load, so that both followers are up to date.
    run(cluster, active, RequestKind::Write, 1, SETTLE).await?;
    lose(cluster, active);
    let killed = Instant::now();
    let mut probes = JoinSet::new();
    let local = LocalSet::new();
    for node in (0..NODES).filter(|node| *node != active) {
        probes.spawn_local_on(write_until_accepted(cluster.endpoint(node), Rc::clone(&write)), &local);
    }
    let first = local.run_until(probes.join_next());
    match tokio::time::timeout(GIVE_UP, first).await {
        Ok(Some(Ok(()))) => {}
        _ => return Err(format!("{}: no write was accepted after a kill", cluster.name)),
    }
    let gap = killed.elapsed();
    drop((probes, local));
    cluster.kill(active);
    cluster.restart(active).await?;
    Ok(gap)
}

/// Repeats a write to one node until it is accepted.
async fn write_until_accepted(endpoint: Endpoint, write: Rc<Vec<u8>>) {
    loop {
        let attempt = async {
            let mut connection = Connection::open_endpoint(&endpoint).await.ok()?;
            connection.send(&write).await.ok().map(|answer| answer.status)
        };
        if let Ok(Some(200)) = tokio::time::timeout(PROBE, attempt).await {
            return;
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

/// Duration of the load before each kill.
const SETTLE: Duration = Duration::from_secs(2);

/// Time after which a write is repeated during a failover.
const PROBE: Duration = Duration::from_millis(250);

/// Time after which a failover counts as failed.
const GIVE_UP: Duration = Duration::from_secs(60);
