//! The cost of many leases: the time without writes after a kill, the memory for each lease, and revocation by prefix
//! while clients read. The last is compared with OpenBao, which gets fewer leases. The leases belong to the database
//! engine, with statements that do nothing.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::http::format_request;
use crate::load::{self, LoadResults, RequestKind};
use crate::scale::{median_failover_time, send_numbered_requests};
use crate::{Args, run_load_with_retry};

/// Results of the measurement.
pub struct LeaseResults {
    /// Number of leases.
    pub leases: u64,
    /// New leases per second with 16 connections.
    pub rate: f64,
    /// Additional resident memory of a node for each lease, in bytes.
    pub bytes_a_lease: f64,
    /// Median time without writes after a kill of the active node, without leases.
    pub gap_before: Duration,
    /// Median time without writes after a kill of the active node, with all leases.
    pub gap_with: Duration,
    /// Reads with 16 connections before the revocation.
    pub before: LoadResults,
    /// Reads with 16 connections during the revocation.
    pub during: LoadResults,
    /// Revoked leases per second, by prefix.
    pub revoked_rate: f64,
    /// Revoked leases per second of the other server.
    pub their_revoked_rate: Option<f64>,
}

/// Measures a cluster with this number of leases, and another server's cluster with a fiftieth of it.
pub async fn measure(ours: &mut Cluster, theirs: Option<&Cluster>, args: &Args) -> Result<LeaseResults, String> {
    let (database, leases) = (&args.database, args.leases.unwrap_or_default());
    // First fill all buffers of the nodes, so that later growth is caused by the leases.
    run_load_with_retry(ours, RequestKind::Write, 64, TIME).await?;
    let gap_before = median_failover_time(ours).await?;
    let resident = average_memory(ours);
    set_up(ours, ours.active_node().await?, database).await?;
    let began = Instant::now();
    eprintln!("{leases} leases");
    create_leases(ours, leases).await?;
    let rate = leases as f64 / began.elapsed().as_secs_f64();
    let gap_with = median_failover_time(ours).await?;
    // All nodes were restarted again, as before the first measurement, so their caches are comparable.
    let bytes_a_lease = (average_memory(ours) - resident).max(0.0) / leases.max(1) as f64;
    load::write_all_keys(ours, ours.active_node().await?, 16).await?;
    if args.apart {
        ours.pin_to_own_cpu(Some(ours.active_node().await?))?;
    }
    let before = run_load_with_retry(ours, RequestKind::Read, 16, TIME).await?;
    eprintln!("revocation");
    let began = Instant::now();
    revoke_by_prefix(ours, ours.active_node().await?).await?;
    let during = run_load_with_retry(ours, RequestKind::Read, 16, TIME).await?;
    if args.apart {
        ours.pin_to_own_cpu(None)?;
    }
    wait_all_revoked(ours).await?;
    let revoked_rate = leases as f64 / began.elapsed().as_secs_f64();
    // Print these results now: they took a quarter of an hour, and the other server may fail.
    eprintln!(
        "{rate:.0} new leases a second, {bytes_a_lease:.0} bytes of memory for each, {revoked_rate:.0} revoked a second"
    );
    eprintln!("p99 of reads: {:?} before, {:?} while they are revoked", before.quantile(0.99), during.quantile(0.99));
    let mut their_revoked_rate = None;
    if let Some(theirs) = theirs {
        let leases = leases / 50;
        eprintln!("{leases} leases of the other server");
        set_up(theirs, theirs.active_node().await?, database).await?;
        create_leases(theirs, leases).await?;
        let began = Instant::now();
        revoke_by_prefix(theirs, theirs.active_node().await?).await?;
        wait_all_revoked(theirs).await?;
        their_revoked_rate = Some(leases as f64 / began.elapsed().as_secs_f64());
    }
    Ok(LeaseResults {
        leases,
        rate,
        bytes_a_lease,
        gap_before,
        gap_with,
        before,
        during,
        revoked_rate,
        their_revoked_rate,
    })
}

pub async fn set_up(cluster: &Cluster, active: usize, database: &str) -> Result<(), String> {
    let nothing = "SELECT 1";
    let role = json!({
        "db_name": "main", "creation_statements": nothing, "revocation_statements": nothing, "default_ttl": "24h"
    });
    let config = json!({
        "plugin_name": "postgresql-database-plugin", "connection_url": database, "allowed_roles": "*",
        "max_open_connections": 16,
    });
    for (path, body) in [
        ("sys/mounts/database", json!({ "type": "database" })),
        ("database/config/main", config),
        ("database/roles/app", role),
    ] {
        let (status, answer) = cluster.call(active, "POST", path, &body).await?;
        if status >= 300 {
            return Err(format!("{}: {path}: {status} {answer}", cluster.name));
        }
    }
    Ok(())
}

/// Creates this number of leases in parts. If a change of the active node interrupts a part, the part is repeated, so
/// there may be some more leases.
async fn create_leases(cluster: &Cluster, leases: u64) -> Result<(), String> {
    let create = format_request("GET", "database/creds/app", &cluster.token, "");
    let (mut made, mut failures) = (0, 0);
    while made < leases {
        let part = PART.min(leases - made);
        match send_numbered_requests(cluster, cluster.active_node().await?, 16, 0..part, &|_| create.clone()).await {
            Ok(()) => made += part,
            Err(error) if failures == FAILURES_MAX => return Err(error),
            Err(error) => {
                eprintln!("trying again: {error}");
                failures += 1;
            }
        }
    }
    Ok(())
}

/// Returns the average resident memory of a node in bytes.
fn average_memory(cluster: &Cluster) -> f64 {
    let nodes = cluster.resident_bytes_per_node();
    nodes.iter().sum::<u64>() as f64 / nodes.len().max(1) as f64
}

async fn revoke_by_prefix(cluster: &Cluster, active: usize) -> Result<(), String> {
    let path = "sys/leases/revoke-prefix/database/creds/app";
    // OpenBao marks each lease before it answers.
    let (status, answer) = cluster.call_within(PATIENCE, active, "PUT", path, &json!({ "sync": false })).await?;
    if status < 300 { Ok(()) } else { Err(format!("{}: {path}: {status} {answer}", cluster.name)) }
}

pub async fn wait_all_revoked(cluster: &Cluster) -> Result<(), String> {
    let deadline = Instant::now() + PATIENCE;
    while Instant::now() < deadline {
        let listed = cluster
            .call(cluster.active_node().await?, "GET", "sys/leases/lookup/database?list=true", &Value::Null)
            .await;
        if let Ok((404, _)) = listed {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Err(format!("{}: some leases were not revoked", cluster.name))
}

/// Number of leases that are created before the active node is checked again.
const PART: u64 = 2000;

/// Maximum number of failed parts while the leases are created.
const FAILURES_MAX: usize = 50;

/// Duration of each load.
const TIME: Duration = Duration::from_secs(5);

/// Longest duration of the revocation.
const PATIENCE: Duration = Duration::from_secs(1200);
