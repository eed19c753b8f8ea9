//! Compares a cluster of three Holdfast nodes with clusters of OpenBao, Vault or another Holdfast: on the same machine
//! and disk, with the same load, at the same time. The loads alternate between the clusters in short rounds, so that
//! other work on the machine affects all. The ratios are medians over the rounds.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a tool for developers")]
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "a tool beside the server: it runs real processes"
)]

mod audit;
mod cluster;
mod cold_start;
mod disk;
mod flood;
mod flood_requests;
mod http;
mod leases;
mod load;
mod log_archive;
mod overload;
mod report;
mod restore;
mod scale;
mod self_check;
mod silent_host;
mod sites;
mod snapshots;
mod steady_state;
mod token_churn;
mod writers;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;

use cluster::Cluster;
use load::RequestKind;
use report::{Comparison, Report};

/// Compares Holdfast with OpenBao, and with Vault or another Holdfast.
#[derive(Parser)]
struct Args {
    /// Path of the Holdfast program.
    #[arg(long, default_value = "holdfast")]
    holdfast: PathBuf,
    /// Path of the OpenBao program.
    #[arg(long, default_value = "bao")]
    bao: PathBuf,
    /// Path of a Vault program, to compare with too.
    #[arg(long)]
    vault: Option<PathBuf>,
    /// Path of another Holdfast program, to compare with too.
    #[arg(long)]
    baseline: Option<PathBuf>,
    /// Afterwards, compare again on new clusters with TLS and a file audit device, without kills.
    #[arg(long)]
    production: bool,
    /// With `--production`: Holdfast does not sync its audit file, like OpenBao and Vault.
    #[arg(long)]
    without_sync: bool,
    /// Folder on the disk to measure. The data goes into a temporary folder in it.
    #[arg(long, default_value = ".")]
    dir: PathBuf,
    /// First of 40 free ports.
    #[arg(long, default_value_t = 23100)]
    port: u16,
    /// Number of rounds for each load.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Duration of each load in a round, in seconds.
    #[arg(long, default_value_t = 4)]
    seconds: u64,
    /// Number of kills of the active node.
    #[arg(long, default_value_t = 9)]
    kills: usize,
    /// Leave OpenBao out.
    #[arg(long)]
    alone: bool,
    /// Run only the loads, or the requests of `--flood`, with this text in their names. Commas separate several texts.
    #[arg(long, default_value = "")]
    load: String,
    /// Instead of the loads: write this many megabytes to a Holdfast cluster, then kill and restart all nodes.
    #[arg(long)]
    cold_start_mb: Option<u64>,
    /// Instead of the loads: measure a Holdfast cluster with this many secrets, and a tenth as many tokens.
    #[arg(long)]
    scale: Option<u64>,
    /// Instead of the loads: measure a Holdfast cluster with this many leases. Needs `--database`.
    #[arg(long)]
    leases: Option<u64>,
    /// URL of the PostgreSQL server for the leases.
    #[arg(long, default_value = "")]
    database: String,
    /// Give the active node a processor for itself during the reads of `--leases`, as if it had its own machine. Start
    /// the database server on the other processors.
    #[arg(long)]
    apart: bool,
    /// Instead of the loads: measure the cost of audit devices for a Holdfast cluster.
    #[arg(long)]
    audit: bool,
    /// Instead of the loads: measure the cost of saving a snapshot in both clusters, with this many secrets.
    #[arg(long)]
    snapshots: Option<u64>,
    /// Instead of the loads: measure the log archive of a Holdfast cluster with this many secrets.
    #[arg(long)]
    log_archive: Option<u64>,
    /// Instead of the loads: measure the self-check of a backup with this many secrets.
    #[arg(long)]
    self_check: Option<u64>,
    /// Instead of the loads: measure a restore to a time with this many secrets.
    #[arg(long)]
    restore: Option<u64>,
    /// Instead of the loads: mix logins, reads and writes for this many seconds on each cluster, with TLS and audit.
    #[arg(long)]
    steady_state: Option<u64>,
    /// Instead of the loads: create tokens with a TTL of ten seconds for this many seconds. With `--database`, leases
    /// expire meanwhile.
    #[arg(long)]
    token_churn: Option<u64>,
    /// Instead of the loads: fill a tenant with its worst records, and send its worst requests for this many seconds. The
    /// active node is killed at half time.
    #[arg(long)]
    flood: Option<u64>,
    /// Let `--flood` use an ordinary token of the root namespace, under rate limits and a lease count quota.
    #[arg(long)]
    flood_in_root: bool,
    /// End the fill of `--flood` after this many megabytes of requests, unless a quota ends it earlier.
    #[arg(long, default_value_t = 4000)]
    flood_mb: u64,
    /// Instead of the loads: send requests over 2000 connections to a Holdfast cluster for a minute.
    #[arg(long)]
    overload: bool,
    /// Instead of the loads: freeze the active node once in each round, with a `performance_multiplier` of 1 and of 5.
    #[arg(long)]
    silent_host: bool,
    /// Instead of the loads: replicate this many secrets to a second Holdfast cluster, and fail over to it. Changes the
    /// firewall, so start it with `benches/load/two-sites`, which gives it a network of its own.
    #[arg(long)]
    two_sites: Option<u64>,
    /// Writes per second during `--two-sites`.
    #[arg(long, default_value_t = 1000)]
    rate: u32,
    /// Format of the output: table or json.
    #[arg(long, default_value = "table")]
    format: String,
}

impl Args {
    /// Returns the name, the program and the first port of each cluster to compare. Holdfast's is the first.
    fn programs(&self) -> impl Iterator<Item = (&'static str, &PathBuf, u16)> {
        let programs = [
            ("holdfast", Some(&self.holdfast)),
            ("bao", Some(&self.bao).filter(|_| !self.alone)),
            ("vault", self.vault.as_ref()),
            ("baseline", self.baseline.as_ref()),
        ];
        let with_ports = programs.into_iter().zip((self.port..).step_by(10));
        with_ports.filter_map(|((name, program), port)| Some((name, program?, port)))
    }
}

/// The loads of a round, in order: name, kind, connections.
const LOADS: [(&str, RequestKind, usize); 17] = [
    ("writes, 64 connections", RequestKind::Write, 64),
    ("writes, 1 connection", RequestKind::Write, 1),
    ("reads, 64 connections", RequestKind::Read, 64),
    ("reads, 1 connection", RequestKind::Read, 1),
    ("reads at a standby, 64", RequestKind::ReadAtStandby, 64),
    ("reads at a standby, 1", RequestKind::ReadAtStandby, 1),
    ("tokens, 16 connections", RequestKind::Token, 16),
    ("logins, 16 connections", RequestKind::Login, 16),
    ("certificates, 16", RequestKind::Certificate, 16),
    ("transit encrypt, 16", RequestKind::Encrypt, 16),
    ("transit decrypt, 16", RequestKind::Decrypt, 16),
    ("transit sign P-256, 16", RequestKind::Sign("p256"), 16),
    ("transit verify P-256, 16", RequestKind::Verify("p256"), 16),
    ("transit sign Ed25519, 16", RequestKind::Sign("ed25519"), 16),
    ("transit verify Ed25519, 16", RequestKind::Verify("ed25519"), 16),
    ("transit sign RSA, 16", RequestKind::Sign("rsa"), 16),
    ("transit verify RSA, 16", RequestKind::Verify("rsa"), 16),
];

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let args = Args::parse_from(std::env::args().map(|arg| match arg.strip_prefix("-format=") {
        Some(format) => format!("--format={format}"),
        None => arg,
    }));
    match measure(&args).await {
        Ok(text) => println!("{}", text.trim_end()),
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}

async fn measure(args: &Args) -> Result<String, String> {
    let directory = args.dir.join(format!("holdfast-load-{}", std::process::id()));
    std::fs::create_dir_all(&directory).map_err(|error| format!("{}: {error}", directory.display()))?;
    let directory = directory.canonicalize().map_err(|error| error.to_string())?;
    let json = args.format == "json";
    let result = match (args.cold_start_mb, args.scale) {
        _ if args.leases.is_some() => {
            measure_leases(args, &directory).await.map(|figures| report::format_leases(&figures, json))
        }
        _ if args.snapshots.is_some() => {
            measure_snapshots(args, &directory).await.map(|figures| snapshots::format_table(&figures))
        }
        _ if args.log_archive.is_some() => log_archive::measure(args, &directory, args.log_archive.unwrap_or(0)).await,
        _ if args.self_check.is_some() => self_check::measure(args, &directory, args.self_check.unwrap_or(0)).await,
        _ if args.restore.is_some() => restore::measure(args, &directory, args.restore.unwrap_or(0)).await,
        _ if args.token_churn.is_some() => token_churn::measure(args, &directory, args.token_churn.unwrap_or(0)).await,
        _ if args.steady_state.is_some() => {
            steady_state::measure(args, &directory, Duration::from_secs(args.steady_state.unwrap_or(0))).await
        }
        _ if args.flood.is_some() => flood::measure(args, &directory, args.flood.unwrap_or(0)).await,
        _ if args.silent_host => {
            async { silent_host::measure(start_clusters(args, &directory, false).await?, args.rounds).await }.await
        }
        _ if args.two_sites.is_some() => sites::measure(args, &directory).await,
        (Some(megabytes), _) => measure_cold_start(args, &directory, megabytes)
            .await
            .map(|outcome| report::format_cold_start(&outcome, json)),
        (None, Some(keys)) => {
            measure_scale(args, &directory, keys).await.map(|figures| report::format_scale(&figures, json))
        }
        (None, None) if args.overload => {
            measure_overload(args, &directory).await.map(|figures| overload::format_table(&figures))
        }
        (None, None) if args.audit => {
            measure_audit(args, &directory).await.map(|figures| audit::format_table(&figures))
        }
        (None, None) => compare_setups(args, &directory, json).await,
    };
    if result.is_ok() {
        let _ = std::fs::remove_dir_all(&directory);
    } else {
        eprintln!("the servers' logs are in {}", directory.display());
    }
    result
}

/// Runs one load on the active node or on a standby. Repeats it if the active node changes meanwhile.
async fn run_load_with_retry(
    cluster: &Cluster,
    kind: RequestKind,
    connections: usize,
    time: Duration,
) -> Result<load::LoadResults, String> {
    let mut last = String::new();
    for _ in 0..5 {
        let active = cluster.active_node().await?;
        let node = if kind == RequestKind::ReadAtStandby { (active + 1) % cluster::NODES } else { active };
        match load::run(cluster, node, kind, connections, time).await {
            Ok(outcome) => return Ok(outcome),
            Err(error) => last = error,
        }
        eprintln!("trying again: {last}");
    }
    Err(last)
}

async fn measure_cold_start(
    args: &Args,
    directory: &std::path::Path,
    megabytes: u64,
) -> Result<cold_start::ColdStartResults, String> {
    let mut cluster = Cluster::start("holdfast", &args.holdfast, directory, args.port).await?;
    cold_start::measure(&mut cluster, megabytes * 1_000_000).await
}

async fn measure_snapshots(
    args: &Args,
    directory: &std::path::Path,
) -> Result<Vec<snapshots::SnapshotResults>, String> {
    let mut clusters = vec![Cluster::start("holdfast", &args.holdfast, directory, args.port).await?];
    if !args.alone {
        clusters.push(Cluster::start("bao", &args.bao, directory, args.port + 12).await?);
    }
    snapshots::measure(&clusters, args.snapshots.unwrap_or_default()).await
}

async fn measure_overload(args: &Args, directory: &std::path::Path) -> Result<Vec<overload::OverloadResults>, String> {
    let cluster = Cluster::start("holdfast", &args.holdfast, directory, args.port).await?;
    overload::measure(&cluster, Duration::from_secs(60)).await
}

async fn measure_audit(args: &Args, directory: &std::path::Path) -> Result<audit::AuditResults, String> {
    let cluster = Cluster::start("holdfast", &args.holdfast, directory, args.port).await?;
    audit::measure(&cluster, directory, args.rounds, Duration::from_secs(args.seconds)).await
}

async fn measure_scale(args: &Args, directory: &std::path::Path, keys: u64) -> Result<scale::ScaleResults, String> {
    let mut cluster = Cluster::start("holdfast", &args.holdfast, directory, args.port).await?;
    scale::measure(&mut cluster, keys, keys / 10).await
}

async fn measure_leases(args: &Args, directory: &std::path::Path) -> Result<leases::LeaseResults, String> {
    let mut ours = Cluster::start("holdfast", &args.holdfast, directory, args.port).await?;
    let theirs = match args.alone {
        true => None,
        false => Some(Cluster::start("bao", &args.bao, directory, args.port + 10).await?),
    };
    leases::measure(&mut ours, theirs.as_ref(), args).await
}

async fn compare_setups(args: &Args, directory: &std::path::Path, json: bool) -> Result<String, String> {
    let plain = compare_servers(args, directory, false).await?;
    if !args.production {
        return Ok(if json { plain.to_json().to_string() } else { plain.format_table() });
    }
    let production = compare_servers(args, &directory.join("production"), true).await;
    // A failure of the second part must not lose the figures of the first.
    let production = production.map_err(|error| format!("{}\n{error}", plain.format_table()))?;
    if json {
        let mut both = plain.to_json();
        both["production"] = production.to_json();
        return Ok(both.to_string());
    }
    Ok(format!("{}\nWith TLS and a file audit device:\n\n{}", plain.format_table(), production.format_table()))
}

/// Starts the clusters of all programs at the same time. Holdfast's is the first.
async fn start_clusters(args: &Args, directory: &std::path::Path, is_production: bool) -> Result<Vec<Cluster>, String> {
    let starts =
        args.programs().map(|(name, program, port)| Cluster::start_with(name, program, directory, port, is_production));
    futures_util::future::try_join_all(starts).await
}

async fn compare_servers(args: &Args, directory: &std::path::Path, is_production: bool) -> Result<Report, String> {
    let mut clusters = start_clusters(args, directory, is_production).await?;
    if is_production && args.without_sync {
        clusters[0].call_active("DELETE", "sys/audit/file", &serde_json::json!({})).await?;
        clusters[0].enable_audit(serde_json::json!({ "sync": "none" })).await?;
    }
    let mut report = Report::new(&clusters)?;
    let loads = LOADS.into_iter().filter(|(name, ..)| args.load.split(',').any(|text| name.contains(text)));
    let reads = loads.clone().any(|(_, kind, _)| matches!(kind, RequestKind::Read | RequestKind::ReadAtStandby));
    for cluster in &mut clusters {
        if loads.clone().any(|(name, ..)| name.starts_with("transit")) {
            load::prepare_transit(cluster).await?;
        }
        if loads.clone().any(|(_, kind, _)| kind == RequestKind::Login) {
            load::prepare_logins(cluster).await?;
        }
        if loads.clone().any(|(_, kind, _)| kind == RequestKind::Certificate) {
            load::prepare_certificates(cluster).await?;
        }
        if reads {
            load::write_all_keys(cluster, cluster.active_node().await?, 64).await?;
        }
    }
    for round in 0..args.rounds {
        report.syncs.extend(disk::sync_latencies(directory, 200).map_err(|error| error.to_string())?);
        for (name, kind, connections) in loads.clone() {
            eprintln!("round {} of {}: {name}", round + 1, args.rounds);
            let mut outcomes = Vec::new();
            for cluster in &clusters {
                outcomes
                    .push(run_load_with_retry(cluster, kind, connections, Duration::from_secs(args.seconds)).await?);
                cluster.empty_audit_log();
            }
            report.add(name, Comparison::new(outcomes));
        }
    }
    for (server, cluster) in report.servers.iter_mut().zip(&clusters) {
        server.loaded_memory = cluster.resident_bytes_per_node();
    }
    for kill in 0..if is_production { 0 } else { args.kills } {
        for (server, cluster) in report.servers.iter_mut().zip(&mut clusters) {
            let gap = load::measure_failover(cluster).await?;
            eprintln!("kill {} of {}: {}: {gap:?}", kill + 1, args.kills, cluster.name);
            server.gaps.push(gap);
        }
    }
    clusters.swap_remove(0).stop().await?;
    report.sort_results();
    Ok(report)
}
