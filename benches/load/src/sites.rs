//! Disaster recovery replication between two clusters of three nodes, under a steady load: the first copy, the lag, the
//! cost for the primary, a cut line, lost leaders, a planned switch and back, and the loss of the primary.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::audit::median;
use crate::cluster::{Cluster, NODES, json_string, sleep_before_poll};
use crate::http::format_request;
use crate::writers::Writers;
use crate::{Args, load, scale};

/// Group of the second site's processes.
const GROUP: u32 = 54_321;

/// Time for which the line is cut.
const CUT: Duration = Duration::from_secs(60);

/// Longest time that a secondary may need to catch up.
const PATIENCE: Duration = Duration::from_secs(1800);

/// Runs the whole measurement. Returns a table of its figures.
pub async fn measure(args: &Args, directory: &Path) -> Result<String, String> {
    let secrets = args.two_sites.unwrap_or_default();
    let mut a = Cluster::start("primary", &args.holdfast, directory, args.port).await?;
    let mut b = Cluster::start("secondary", &args.holdfast, directory, args.port + 10).await?;
    b.group = Some(GROUP);
    for node in 0..NODES {
        b.kill(node);
        b.restart(node).await?;
    }
    let (root, body) = (a.token.clone(), load::secret_body());
    let write = |key: u64| format_request("POST", &format!("secret/data/folders/{}/{key}", key / 1000), &root, &body);
    scale::send_numbered_requests(&a, a.active_node().await?, 64, 0..secrets, &write).await?;
    let kept = Credentials::create(&a).await?;
    let nodes = [&a, &b].into_iter().flat_map(|site| (0..NODES).map(|node| site.address(node))).collect();
    let writers = Writers::start(nodes, &root, args.rate);
    let mut table = Table::default();

    let alone = SteadyLoadResults::measure(args, &writers, &a, None).await?;
    table.add_row("processor time of the leader for a write, without replication", format!("{:.0} us", alone.cpu));
    a.call_active("POST", "sys/replication/dr/primary/enable", &json!({})).await?;
    let began = Instant::now();
    b.call_active(
        "POST",
        "sys/replication/dr/secondary/enable",
        &json!({ "token": create_activation_token(&a, "b").await? }),
    )
    .await?;
    b.adopt_primary_credentials(&a);
    wait_caught_up(&b, &a).await?;
    table.add_elapsed(&format!("first copy of {secrets} secrets"), began);
    let streaming = SteadyLoadResults::measure(args, &writers, &a, Some(&b)).await?;
    table.add_row("the same with a secondary", streaming.format_cpu_change(&alone));
    table.add_row("writes a second, and the largest lag", format!("{:.0}, {:.2} s", streaming.rate, streaming.lag));

    let (line, began) = (Partition::create(&a)?, Instant::now());
    table.add_row(
        "the same with the line cut",
        SteadyLoadResults::measure(args, &writers, &a, None).await?.format_cpu_change(&alone),
    );
    tokio::time::sleep(CUT.saturating_sub(began.elapsed())).await;
    drop(line);
    let began = Instant::now();
    wait_caught_up(&b, &a).await?;
    table.add_elapsed("in step again after a minute without the line", began);

    let began = Instant::now();
    let leaders = (leader(&a).await?, leader(&b).await?);
    a.kill(leaders.0);
    b.kill(leaders.1);
    wait_caught_up(&b, &a).await?;
    table.add_elapsed("in step again after a kill of both leaders", began);
    a.restart(leaders.0).await?;
    b.restart(leaders.1).await?;

    for (name, from, to) in [("planned switch", &a, &b), ("switch back", &b, &a)] {
        let began = Instant::now();
        from.call_active("POST", "sys/replication/dr/primary/demote", &json!({})).await?;
        promote(to, &kept).await?;
        table.add_elapsed(&format!("{name}: until the other site serves"), began);
        let began = Instant::now();
        let body =
            json!({ "token": create_activation_token(to, "old").await?, "dr_operation_token": kept.operation_token });
        from.retry_until_status(leader(from).await?, "POST", "sys/replication/dr/secondary/update-primary", &body, 200)
            .await?;
        wait_caught_up(from, to).await?;
        table.add_elapsed(&format!("{name}: until the old primary is in step"), began);
        table.add_row(&format!("{name}: lost writes"), writers.find_missing_writes(to).await?.len().to_string());
    }

    // The secondary has everything that was acknowledged before this time.
    let reported = Instant::now();
    let safe = reported - Duration::from_secs_f64(replication_lag(&b).await?.ok_or("the secondary reports no lag")?);
    (0..NODES).for_each(|node| a.kill(node));
    let began = Instant::now();
    promote(&b, &kept).await?;
    table.add_elapsed("primary killed: from the promotion until the secondary serves", began);
    let missing = writers.find_missing_writes(&b).await?;
    let early = missing.iter().filter(|at| **at < safe).count();
    table.add_row("lost writes, and those before the reported lag", format!("{}, {early}", missing.len()));
    Ok(table.0)
}

struct Table(String);

impl Default for Table {
    fn default() -> Table {
        Table("| figure | |\n|---|---|\n".into())
    }
}

impl Table {
    fn add_row(&mut self, name: &str, value: String) {
        eprintln!("{name}: {value}");
        self.0 += &format!("| {name} | {value} |\n");
    }

    fn add_elapsed(&mut self, name: &str, began: Instant) {
        self.add_row(name, format!("{:.1} s", began.elapsed().as_secs_f64()));
    }
}

/// Tokens and a lease that were made at the first primary and must work at both sites.
struct Credentials {
    operation_token: String,
    client_token: String,
    lease: String,
}

impl Credentials {
    async fn create(site: &Cluster) -> Result<Credentials, String> {
        let policy = r#"path "sys/replication/dr/secondary/*" { capabilities = ["update"] }"#;
        site.call_active("PUT", "sys/policies/acl/dr", &json!({ "policy": policy })).await?;
        site.call_active("POST", "sys/mounts/ssh", &json!({ "type": "ssh" })).await?;
        let role = json!({ "key_type": "otp", "default_user": "ann", "cidr_list": "127.0.0.0/8", "ttl": "24h" });
        site.call_active("POST", "ssh/roles/otp", &role).await?;
        let active = site.active_node().await?;
        let make = async |path, body: Value| site.retry_until_status(active, "POST", path, &body, 200).await;
        let batch = make("auth/token/create-orphan", json!({ "type": "batch", "policies": ["dr"] })).await?;
        let service = make("auth/token/create", json!({ "policies": ["default"], "ttl": "24h" })).await?;
        let password = make("ssh/creds/otp", json!({ "ip": "127.0.0.1" })).await?;
        Ok(Credentials {
            operation_token: json_string(&batch["auth"]["client_token"])?,
            client_token: json_string(&service["auth"]["client_token"])?,
            lease: json_string(&password["lease_id"])?,
        })
    }
}

/// Figures of some rounds of the steady load.
struct SteadyLoadResults {
    /// Microseconds of the leader's processor time for a write; median.
    cpu: f64,
    /// Writes a second; median.
    rate: f64,
    /// Largest lag in seconds.
    lag: f64,
}

impl SteadyLoadResults {
    async fn measure(
        args: &Args,
        writers: &Writers,
        primary: &Cluster,
        secondary: Option<&Cluster>,
    ) -> Result<SteadyLoadResults, String> {
        let (mut cpus, mut rates, mut largest) = (Vec::new(), Vec::new(), 0.0_f64);
        for _ in 0..args.rounds {
            let active = primary.active_node().await?;
            writers.set_target(primary.address(active));
            let (began, cpu, count) = (Instant::now(), primary.node_cpu_time(active), writers.acknowledged_count());
            while began.elapsed().as_secs() < args.seconds {
                if let Some(secondary) = secondary {
                    largest = largest.max(replication_lag(secondary).await?.unwrap_or(f64::INFINITY));
                }
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
            let written = (writers.acknowledged_count() - count) as f64;
            cpus.push(primary.node_cpu_time(active).saturating_sub(cpu).as_secs_f64() * 1e6 / written);
            rates.push(written / began.elapsed().as_secs_f64());
        }
        Ok(SteadyLoadResults { cpu: median(cpus.into_iter()), rate: median(rates.into_iter()), lag: largest })
    }

    fn format_cpu_change(&self, other: &SteadyLoadResults) -> String {
        format!("{:.0} us ({:+.1} %)", self.cpu, (self.cpu / other.cpu - 1.0) * 100.0)
    }
}

/// A firewall rule that drops all packets from the second site to the cluster ports of the first one, until this value
/// is dropped.
struct Partition;

impl Partition {
    fn create(primary: &Cluster) -> Result<Partition, String> {
        let ports: Vec<String> = (0..NODES).map(|node| primary.cluster_address(node).port().to_string()).collect();
        let rule = format!("meta skgid {GROUP} tcp dport {{ {} }} drop", ports.join(", "));
        run_nft(&format!("table ip holdfast {{ chain line {{ type filter hook output priority 0; {rule}; }}; }}"))?;
        Ok(Partition)
    }
}

impl Drop for Partition {
    fn drop(&mut self) {
        if let Err(error) = run_nft("delete table ip holdfast") {
            eprintln!("the line stays cut: {error}");
        }
    }
}

fn run_nft(command: &str) -> Result<(), String> {
    match Command::new("nft").arg(command).output() {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(format!("nft: {}", String::from_utf8_lossy(&output.stderr).trim())),
        Err(error) => Err(format!("nft: {error}")),
    }
}

/// Returns the node that leads a site, also if the site is a secondary.
async fn leader(site: &Cluster) -> Result<usize, String> {
    let began = Instant::now();
    while began.elapsed() < PATIENCE {
        for node in 0..NODES {
            if site.call(node, "GET", "sys/leader", &Value::Null).await.is_ok_and(|(_, found)| found["is_self"] == true)
            {
                return Ok(node);
            }
        }
        sleep_before_poll().await;
    }
    Err(format!("{}: no leader", site.name))
}

async fn replication_status(site: &Cluster) -> Result<Value, String> {
    let mut answer =
        site.retry_until_status(leader(site).await?, "GET", "sys/replication/dr/status", &Value::Null, 200).await?;
    Ok(answer["data"].take())
}

async fn replication_lag(secondary: &Cluster) -> Result<Option<f64>, String> {
    Ok(replication_status(secondary).await?["lag_seconds"].as_f64())
}

async fn create_activation_token(primary: &Cluster, id: &str) -> Result<String, String> {
    let (path, body) = ("sys/replication/dr/primary/secondary-token", json!({ "id": id }));
    json_string(
        &primary.retry_until_status(primary.active_node().await?, "POST", path, &body, 200).await?["wrap_info"]["token"],
    )
}

/// Waits until the secondary has everything that the primary has now, and lags by less than a second.
async fn wait_caught_up(secondary: &Cluster, primary: &Cluster) -> Result<(), String> {
    let (began, head) = (Instant::now(), replication_status(primary).await?);
    while began.elapsed() < PATIENCE {
        let own = replication_status(secondary).await?;
        let has_all = own["reign"] == head["reign"] && own["last_remote_wal"].as_u64() >= head["last_wal"].as_u64();
        if has_all && own["lag_seconds"].as_f64().is_some_and(|lag| lag < 1.0) {
            return Ok(());
        }
        sleep_before_poll().await;
    }
    Err(format!("{} does not catch up: {}", secondary.name, replication_status(secondary).await?))
}

/// Promotes a secondary, and waits until it accepts a write and knows the token and the lease.
async fn promote(site: &Cluster, kept: &Credentials) -> Result<(), String> {
    let body = json!({ "dr_operation_token": kept.operation_token });
    site.retry_until_status(leader(site).await?, "POST", "sys/replication/dr/secondary/promote", &body, 200).await?;
    site.call_active("POST", "secret/data/promoted", &json!({ "data": { "a": "b" } })).await?;
    site.call_active("POST", "auth/token/renew", &json!({ "token": kept.client_token })).await?;
    site.call_active("PUT", "sys/leases/lookup", &json!({ "lease_id": kept.lease })).await
}
