//! A cluster of real servers for the driver. Faults that the simulator applies to simulated nodes are applied to real
//! processes, networks and disks here.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::Permissions;
use std::io;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use holdfast_base::limits::DISK_RESERVE;
use holdfast_base::runtime::Runtime;
use holdfast_sim::base::trace::TraceLog;
use holdfast_sim::check::plaintext::PlaintextScanner;
use holdfast_sim::cluster::http::HttpClient;
use holdfast_sim::cluster::{Cluster, ClusterChange, ProcessStatus, node_name};
use holdfast_sim::config::installation::{DATA, ETC, NodeInstallation, all_addresses, audit_log_path, node_address};
use holdfast_sim::config::tls::Tls;
use holdfast_sim::eprintln;
use holdfast_sim::fault::dependencies::{Failure, Place};
use holdfast_sim::fault::gate::IoGate;
use holdfast_sim::fault::{AuditFault, DiskFault, damage};
use holdfast_sim::scenario::Scenario;
use holdfast_sim::services::kms::{self, Kms};
use holdfast_sim::world::node::SharedSealConfig;
use tokio::io::AsyncReadExt;

use crate::limits;
use crate::namespaces::{self, Machine};
use crate::node::Node;

#[derive(Clone)]
pub struct ProcessCluster(Arc<ClusterInner>);

struct ClusterInner {
    seed: u64,
    program: PathBuf,
    runtime: Runtime,
    trace: TraceLog,
    tls: Tls,
    kms: Vec<Kms>,
    /// Seals in the configuration of each node.
    seals: Vec<SharedSealConfig>,
    audit: Vec<String>,
    performance_multiplier: u32,
    nodes: Vec<Node>,
    /// A closed gate stops the collector of a node's audit entries from reading.
    collectors: Vec<IoGate>,
    /// Temporary folder of this run, for copies of disks and the delays of links.
    folder: PathBuf,
    links: Mutex<LinkFaults>,
}

/// Faults of the links. The firewall rules of the machines follow from them.
struct LinkFaults {
    addresses: Vec<IpAddr>,
    /// Links that are cut, as (from, to).
    cut: BTreeSet<(usize, usize)>,
    /// Lost messages in a million, in both directions.
    loss: BTreeMap<(usize, usize), u64>,
    /// Maximum delay of a message, in both directions.
    slow: BTreeMap<(usize, usize), Duration>,
}

impl ProcessCluster {
    /// Creates the machines, disks and certificates for a scenario, but starts no server. `folder` is deleted after the
    /// run, `logs` is kept.
    ///
    /// # Errors
    /// If one of these parts cannot be created.
    pub async fn new(
        scenario: &Scenario,
        seed: u64,
        program: &Path,
        folder: &Path,
        logs: &Path,
        trace: TraceLog,
    ) -> Result<ProcessCluster, String> {
        let runtime = Runtime::real();
        namespaces::create_switch(&[vec![CLIENTS.into()], (1..=kms::COUNT).map(kms::address).collect()].concat())?;
        let tls = Tls::new(seed, &all_addresses(scenario.nodes), runtime.clock.clone())?;
        let own: Vec<IpAddr> = (0..scenario.nodes).map(|node| node_address(1, node)).collect();
        let mut nodes = Vec::new();
        for (index, address) in own.iter().enumerate() {
            let name = node_name(index);
            let mut machine = Machine::new(&name, *address)?;
            if limits::has_slow_links(&scenario.steps) {
                machine.start_link_proxy(&delays_path(folder, index), seed)?;
            }
            nodes.push(Node::new(&name, folder.join(&name), machine, logs.join(format!("{name}.log")))?);
        }
        let inner = ClusterInner {
            seed,
            program: program.to_path_buf(),
            runtime,
            trace,
            tls,
            kms: scenario.kms.iter().flat_map(|_| 1..=kms::COUNT).map(Kms::new).collect(),
            seals: nodes.iter().map(|_| SharedSealConfig::default()).collect(),
            audit: scenario.audit.clone(),
            performance_multiplier: scenario.performance_multiplier,
            collectors: nodes.iter().map(|_| IoGate::default()).collect(),
            nodes,
            folder: folder.to_path_buf(),
            links: Mutex::new(LinkFaults {
                addresses: own,
                cut: BTreeSet::new(),
                loss: BTreeMap::new(),
                slow: BTreeMap::new(),
            }),
        };
        if let Some(stanza) = scenario.kms {
            inner.seals.iter().for_each(|seals| seals.set(stanza));
        }
        let processes = ProcessCluster(Arc::new(inner));
        processes.start_services().await?;
        Ok(processes)
    }

    /// Starts all servers.
    ///
    /// # Errors
    /// If a server does not start.
    pub fn start_all(&self) -> Result<(), String> {
        (0..self.size()).try_for_each(|node| self.start_node(node))
    }

    /// Kills all servers.
    pub fn kill_all(&self) {
        self.0.nodes.iter().for_each(Node::kill);
    }

    /// Collects the journal of each node into a bundle in `folder`, as an operator would do on each machine.
    pub fn collect_bundles(&self, folder: &Path) {
        for node in &self.0.nodes {
            let program = self.0.program.display().to_string();
            let output = format!("-output={}/{}.bundle", folder.display(), node.name);
            let data = path_in_node_folder(&node.root, DATA).display().to_string();
            // A wiped node and an older release have no journal.
            if let Err(error) = namespaces::run_command(&[&program, "operator", "incident", &output, &data], "") {
                eprintln!("note: {} leaves no bundle: {error}", node.name);
            }
        }
    }

    /// Returns the audit logs of the nodes; `None` if they have none.
    pub fn audit_logs(&self) -> Option<Vec<Vec<u8>>> {
        let path = |node: &Node| self.0.audit.iter().find_map(|device| audit_log_path(device, &node.name));
        let log = |node: &Node| Some(std::fs::read(path_in_node_folder(&node.root, &path(node)?)).unwrap_or_default());
        self.0.nodes.iter().map(log).collect()
    }

    /// Returns the files and logs that contain secrets in plain text.
    pub fn plaintext_leaks(&self, secrets: &[String]) -> Vec<String> {
        let search = PlaintextScanner::new(secrets);
        for node in &self.0.nodes {
            damage::for_each_file(&node.root, &mut |path, bytes| search.scan(path, bytes));
            search.scan(&format!("the log of {}", node.name), node.log().as_bytes());
        }
        search.leaks()
    }

    /// Returns the name and the log of each node.
    pub fn logs(&self) -> Vec<(String, String)> {
        self.0.nodes.iter().map(|node| (node.name.clone(), node.log())).collect()
    }

    fn start_node(&self, index: usize) -> Result<(), String> {
        let (inner, node) = (&self.0, &self.0.nodes[index]);
        // A full disk has no space for new configuration files, but those of the first start still exist.
        match self.write_node_config(index) {
            Err(error) if !node.is_full() => return Err(error),
            _ => {}
        }
        node.machine.set_connected(true)?;
        let start = node.start(&inner.program)?;
        inner.trace.event(&node.name, "node", format_args!("start {start}"));
        Ok(())
    }

    /// Writes the configuration and the certificates of a node.
    fn write_node_config(&self, index: usize) -> Result<(), String> {
        let (inner, node) = (&self.0, &self.0.nodes[index]);
        let all = self.links().addresses.clone();
        let others: Vec<IpAddr> = all.iter().copied().filter(|address| *address != all[index]).collect();
        let etc = path_in_node_folder(&node.root, ETC);
        let installation = NodeInstallation {
            label: &node.name,
            address: all[index],
            others: &others,
            root: &node.root.display().to_string(),
            performance_multiplier: inner.performance_multiplier,
            audit: &inner.audit,
            collector: &collector_address(index),
            seal: &inner.seals[index].to_hcl(),
        };
        let write = || {
            std::fs::create_dir_all(&etc)?;
            for (name, text) in installation.files(&inner.tls) {
                std::fs::write(etc.join(name), text)?;
                std::fs::set_permissions(etc.join(name), Permissions::from_mode(0o600))?;
            }
            Ok::<(), io::Error>(())
        };
        write().map_err(|error| format!("{}: {error}", etc.display()))
    }

    fn links(&self) -> MutexGuard<'_, LinkFaults> {
        self.0.links.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Applies the faults of the links to all machines.
    fn apply_link_faults(&self) -> Result<(), String> {
        let links = self.links();
        for (to, node) in self.0.nodes.iter().enumerate() {
            let lost = |(from, address): (usize, &IpAddr)| {
                let loss = links.loss.get(&(from.min(to), from.max(to))).copied().unwrap_or(0);
                (*address, if links.cut.contains(&(from, to)) { 1_000_000 } else { loss })
            };
            let lost: Vec<(IpAddr, u64)> = links.addresses.iter().enumerate().map(lost).collect();
            node.machine.set_packet_loss(&lost)?;
            let slow = |(from, address): (usize, &IpAddr)| {
                let longest = links.slow.get(&(from.min(to), from.max(to)))?;
                Some(format!("{address} {}\n", longest.as_millis()))
            };
            let slow: String = links.addresses.iter().enumerate().filter_map(slow).collect();
            std::fs::write(delays_path(&self.0.folder, to), slow).map_err(error_text)?;
        }
        Ok(())
    }

    /// Starts the simulated KMS and the collectors of audit entries in this process.
    async fn start_services(&self) -> Result<(), String> {
        for kms in self.0.kms.iter().cloned() {
            let trace = self.0.trace.for_node(&format!("kms-{}", kms.number()));
            let runtime = Runtime { trace, ..self.0.runtime.clone() };
            tokio::spawn(async move {
                if let Err(error) = kms.serve(runtime).await {
                    eprintln!("the KMS: {error}");
                }
            });
        }
        if !self.0.audit.iter().any(|kind| kind == "socket") {
            return Ok(());
        }
        for (node, gate) in self.0.collectors.iter().enumerate() {
            let listener = self.0.runtime.net.listen(&collector_address(node)).await;
            let listener = listener.map_err(|error| format!("collector: {error}"))?;
            let gate = gate.clone();
            tokio::spawn(async move {
                while let Ok((mut stream, _)) = listener.accept().await {
                    let gate = gate.clone();
                    tokio::spawn(async move {
                        let mut read = vec![0; 4096];
                        loop {
                            gate.wait_until_open().await;
                            if !matches!(stream.read(&mut read).await, Ok(1..)) {
                                return;
                            }
                        }
                    });
                }
            });
        }
        Ok(())
    }

    fn break_dependency(&self, index: usize, place: Place, failure: Failure) -> Result<(), String> {
        let node = &self.0.nodes[index];
        let fault = match failure {
            Failure::Slow => DiskFault::SlowSync(SLOW_CALL..SLOW_CALL),
            Failure::Hung => DiskFault::StuckSync,
            Failure::Full => DiskFault::Full,
            _ => DiskFault::FailSync,
        };
        let key = path_in_node_folder(&node.root, ETC).join("key.pem");
        match place {
            Place::RocksDb => self.execute_change(ClusterChange::Disk(index, fault)),
            Place::ServerLog => node.break_log(&fault),
            Place::OpenFiles => node.limit_open_files(Some(0)),
            // The C library reads this file for each lookup, on the thread that would wait for a name server.
            Place::Resolver => node.hang_path(Path::new("/etc/hosts")),
            Place::BackupMount => node.hang_path(Path::new(&self.snapshot_folder())),
            Place::TlsFiles => {
                if failure == Failure::Deleted { std::fs::remove_file(key) } else { std::fs::write(key, "no key") }
                    .map_err(error_text)?;
                node.send_sighup()
            }
            _ => Err("only the simulator can break this dependency".into()),
        }
    }

    fn execute_change(&self, change: ClusterChange) -> Result<(), String> {
        let nodes = &self.0.nodes;
        match change {
            ClusterChange::Crash(dying) => dying.iter().for_each(|node| nodes[*node].kill()),
            ClusterChange::PowerCut(dying) => {
                // A machine without power sends nothing, not even the end of a connection.
                dying.iter().try_for_each(|node| nodes[*node].machine.set_connected(false))?;
                dying.iter().for_each(|node| nodes[*node].kill());
            }
            ClusterChange::Stop(node) => nodes[node].stop(),
            ClusterChange::Start(node) => self.start_node(node)?,
            ClusterChange::Pause(paused) => paused.iter().try_for_each(|node| nodes[*node].set_paused(true))?,
            ClusterChange::Resume(paused) => {
                // Processes that were killed in the meantime cannot be resumed.
                let mut stopped = paused.iter().filter(|node| nodes[**node].is_paused());
                stopped.try_for_each(|node| nodes[*node].set_paused(false))?;
            }
            ClusterChange::Cut { from, to } => {
                let pairs = from.iter().flat_map(|from| to.iter().map(|to| (*from, *to)));
                self.links().cut.extend(pairs.filter(|(from, to)| from != to));
                self.apply_link_faults()?;
            }
            ClusterChange::HealLinks => {
                let mut links = self.links();
                (links.cut, links.loss, links.slow) = Default::default();
                drop(links);
                self.apply_link_faults()?;
            }
            ClusterChange::Degrade { nodes: chosen, loss_millionths, latency_max } => {
                let mut links = self.links();
                let pairs = chosen.iter().flat_map(|a| (0..nodes.len()).map(move |b| ((*a).min(b), (*a).max(b))));
                for (a, b) in pairs.filter(|(a, b)| a != b) {
                    links.loss.insert((a, b), loss_millionths);
                    links.slow.insert((a, b), latency_max.unwrap_or_default());
                }
                drop(links);
                self.apply_link_faults()?;
            }
            ClusterChange::Disk(node, DiskFault::Full) => nodes[node].fill_disk(false, Some(0))?,
            ClusterChange::Disk(node, DiskFault::NearlyFull) => {
                nodes[node].fill_disk(false, Some(DISK_RESERVE * 3 / 4))?
            }
            ClusterChange::Disk(node, fault) => nodes[node].set_fault(Some(fault))?,
            ClusterChange::Break(node, dependency, failure) => {
                self.break_dependency(node, dependency.place, failure)?
            }
            ClusterChange::Repair(node) => {
                self.execute_change(ClusterChange::HealDisk(node))?;
                self.write_node_config(node)?;
                nodes[node].limit_open_files(None)?;
            }
            ClusterChange::HealDisk(node) => {
                nodes[node].fill_disk(false, None)?;
                nodes[node].set_fault(None)?;
            }
            ClusterChange::Audit(node, AuditFault::FullDisk) => nodes[node].fill_disk(true, Some(0))?,
            ClusterChange::Audit(node, AuditFault::DeafCollector) => self.0.collectors[node].close(),
            ClusterChange::Audit(node, AuditFault::None) => {
                nodes[node].fill_disk(true, None)?;
                self.0.collectors[node].open();
            }
            ClusterChange::Rot(node, part, draw) => {
                let place = damage::flip_bits_in_files(&path_in_node_folder(&nodes[node].root, DATA), &part, &draw)
                    .map_err(error_text)?;
                self.0.trace.event("world", "world", format_args!("rotten {} {place}", nodes[node].name));
            }
            ClusterChange::Wipe(node) => {
                damage::remove_folder(&path_in_node_folder(&nodes[node].root, DATA)).map_err(error_text)?
            }
            ClusterChange::Image(node, name) => {
                damage::copy_tree(&path_in_node_folder(&nodes[node].root, DATA), &self.0.disk_image_folder(&name))
                    .map_err(error_text)?;
            }
            ClusterChange::RestoreImage(node, name) => {
                let data = path_in_node_folder(&nodes[node].root, DATA);
                damage::remove_folder(&data).map_err(error_text)?;
                damage::copy_tree(&self.0.disk_image_folder(&name), &data).map_err(error_text)?;
            }
            ClusterChange::Readdress(node, generation) => {
                let address = node_address(generation, node);
                nodes[node].machine.set_address(address)?;
                self.links().addresses[node] = address;
                self.apply_link_faults()?;
            }
            ClusterChange::Recover(node) => {
                let (file, text) = damage::peers_file(&nodes[node].name);
                std::fs::write(path_in_node_folder(&nodes[node].root, DATA).join(file), text).map_err(error_text)?;
            }
            ClusterChange::Kms { number, mood } => {
                let meant = self.0.kms.iter().filter(|kms| number.is_none_or(|number| kms.number() == number));
                meant.for_each(|kms| kms.set_fault_mode(mood));
            }
            ClusterChange::Configure(node, stanza) => self.0.seals[node].set(stanza),
            ClusterChange::Reload(node) => {
                self.write_node_config(node)?;
                nodes[node].send_sighup()?;
            }
            ClusterChange::Services(_)
            | ClusterChange::MoveClock { .. }
            | ClusterChange::Upgrade(_)
            | ClusterChange::Rehearse(..)
            | ClusterChange::Restore(..)
            | ClusterChange::SetTargets(..)
            | ClusterChange::Reset { .. }
            | ClusterChange::BlockPort(_)
            | ClusterChange::AddBucket
            | ClusterChange::AddConsul
            | ClusterChange::Routes(_) => {
                return Err("only the simulator supports this step".into());
            }
        }
        Ok(())
    }
}

impl Cluster for ProcessCluster {
    fn seed(&self) -> u64 {
        self.0.seed
    }

    fn size(&self) -> usize {
        self.0.nodes.len()
    }

    fn trace(&self) -> &TraceLog {
        &self.0.trace
    }

    fn new_client(&self) -> HttpClient {
        HttpClient::new(self.0.runtime.clone(), Some(Arc::clone(&self.0.tls.client)))
    }

    fn address(&self, node: usize) -> IpAddr {
        self.links().addresses[node]
    }

    fn status(&self, node: usize) -> ProcessStatus {
        self.0.nodes[node].status()
    }

    fn is_paused(&self, node: usize) -> bool {
        self.0.nodes[node].is_paused()
    }

    fn has_disk_fault(&self, node: usize) -> bool {
        self.0.nodes[node].has_fault()
    }

    fn refuses_to_join(&self, node: usize) -> bool {
        self.0.nodes[node].refuses_to_join()
    }

    fn snapshot_folder(&self) -> String {
        self.0.folder.join("backup").display().to_string()
    }

    fn snapshot_files(&self, _node: usize) -> Vec<PathBuf> {
        std::fs::read_dir(self.snapshot_folder()).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
    }

    fn apply_change(&self, change: ClusterChange) -> BoxFuture<'_, Result<(), String>> {
        let cluster = self.clone();
        Box::pin(async move {
            // A change starts programs and waits for them. Clients must continue meanwhile.
            let done = tokio::task::spawn_blocking(move || cluster.execute_change(change));
            done.await.map_err(|error| error.to_string())?
        })
    }
}

impl ClusterInner {
    /// Returns the folder for a copy of a disk.
    fn disk_image_folder(&self, name: &str) -> PathBuf {
        self.folder.join("images").join(name)
    }
}

/// Returns the file with the delays of a machine's links.
fn delays_path(folder: &Path, node: usize) -> PathBuf {
    folder.join(format!("{}.delays", node_name(node)))
}

/// Returns the real path of a file in a node's folder.
fn path_in_node_folder(root: &Path, path: &str) -> PathBuf {
    root.join(path.trim_start_matches('/'))
}

fn error_text(error: io::Error) -> String {
    error.to_string()
}

/// Returns the address that collects the audit entries of a node.
fn collector_address(node: usize) -> String {
    format!("{}:{}", IpAddr::from(CLIENTS), 9201 + node)
}

/// IP address of the clients and collectors.
const CLIENTS: [u8; 4] = [10, 0, 0, 200];

/// Time of each call to a slow dependency.
const SLOW_CALL: Duration = Duration::from_millis(60);
