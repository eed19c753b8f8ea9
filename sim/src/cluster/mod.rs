//! A cluster as driver and clients see it. There are two kinds: the simulator ([`crate::world`]) and the real processes
//! of `holdfast-chaos`. Both run the same steps, load and checks.

pub mod http;

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;

use crate::base::outcome::Violation;
use crate::base::rng::SeededRng;
pub use crate::base::sites::node_name;
use crate::base::sites::{Site, SiteLayout};
use crate::base::trace::TraceLog;
use crate::cluster::http::HttpClient;
use crate::config::installation::BACKUP;
use crate::fault::delays::Delays;
use crate::fault::dependencies::{Dependency, Failure};
use crate::fault::routes::Routes;
use crate::fault::{AuditFault, DiskFault, KmsFaultMode, ServiceFaultMode};
use crate::services::accounts::Accounts;
use crate::services::kms::SealConfig;

/// Time after which a process that does not shut down is killed.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// State of a node's process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProcessStatus {
    Running,
    /// The process was killed and not started again.
    Down,
    /// The process ended by itself with this message.
    Exited(String),
}

/// Changes that a driver can make to a cluster. Nodes are numbers from 0.
pub enum ClusterChange {
    /// Kills processes. The data that they wrote stays.
    Crash(Vec<usize>),
    /// Cuts the power of machines. Data that was not synced is lost.
    PowerCut(Vec<usize>),
    /// Shuts a process down, and waits for its end.
    Stop(usize),
    /// Starts a process, and ends a running one first.
    Start(usize),
    /// Suspends processes.
    Pause(Vec<usize>),
    /// Continues suspended processes.
    Resume(Vec<usize>),
    /// Drops the messages from `from` to `to`.
    Cut { from: Vec<usize>, to: Vec<usize> },
    /// Breaks the connections between nodes. With `rejects`, new ones are refused. Only the simulator can do this.
    Reset { from: Vec<usize>, to: Vec<usize>, rejects: bool },
    /// Drops all packets to the cluster port of these nodes. Only the simulator can do this.
    BlockPort(Vec<usize>),
    /// Ends cuts, rejections, blocks, loss and latency of all links.
    HealLinks,
    /// Replaces the firewalls and balancers between sites. Only the simulator has them.
    Routes(Routes),
    /// Sets the loss and the maximum latency on all links of these nodes.
    Degrade {
        nodes: Vec<usize>,
        /// Lost messages in a million.
        loss_millionths: u64,
        /// Maximum latency of a message.
        latency_max: Option<Duration>,
    },
    /// Lets a dependency fail for one node.
    Break(usize, &'static Dependency, Failure),
    /// Ends that failure.
    Repair(usize),
    /// Lets all nodes register in Consul from their next start. Only the simulator can do this.
    AddConsul,
    /// Breaks a disk.
    Disk(usize, DiskFault),
    /// Heals a disk.
    HealDisk(usize),
    /// Breaks or heals the audit devices of a node.
    Audit(usize, AuditFault),
    /// Flips bits of a synced byte in a file whose path contains this text. The driver draws the byte.
    Rot(usize, String, SeededRng),
    /// Deletes all files on a disk.
    Wipe(usize),
    /// Copies a disk and gives the copy a name.
    Image(usize, String),
    /// Replaces a disk's data by the copy of that name.
    RestoreImage(usize, String),
    /// Gives a node the address of this generation at its next start.
    Readdress(usize, u8),
    /// Installs the next release on a node that started with the old one. Only the simulator can do this.
    Upgrade(usize),
    /// Lets a node that is down continue without the other nodes after its next start.
    Recover(usize),
    /// Lets a wiped node start as a rehearsal of this snapshot. Only the simulator can do this.
    Rehearse(usize, bytes::Bytes),
    /// Lets a wiped node start with `-restore` of this snapshot, and says whether its silent targets are lost. Only the
    /// simulator can do this.
    Restore(usize, bytes::Bytes, bool),
    /// Sets whether the node's configuration has `retry_join` from its next start until it is wiped.
    SetTargets(usize, bool),
    /// Starts the host of the bucket, unless it runs. Only the simulator has one.
    AddBucket,
    /// Changes the behaviour of a KMS.
    Kms {
        /// The KMS's number. Without it, the change applies to every KMS.
        number: Option<u8>,
        mood: KmsFaultMode,
    },
    /// Replaces the seals in a node's configuration.
    Configure(usize, SealConfig),
    /// Makes a process reload its configuration.
    Reload(usize),
    /// Changes the behaviour of the services that hand out accounts. Only the simulator has them.
    Services(ServiceFaultMode),
    /// Moves a node's wall clock. Only the simulator can do this.
    MoveClock {
        node: usize,
        /// Nanoseconds by which the clock moves forward; negative values move it back.
        ns: i64,
    },
}

impl ClusterChange {
    /// Returns whether nodes of one cluster may afterwards have different entries at a committed index.
    pub fn may_begin_second_history(&self) -> bool {
        matches!(self, Self::RestoreImage(..) | Self::Recover(_) | Self::Restore(..) | Self::Rehearse(..))
    }
}

impl fmt::Display for ClusterChange {
    /// Writes the change as the trace has it. `explain` reads this text.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = |node: &usize| format!("n{}", node + 1);
        match self {
            ClusterChange::Crash(nodes) => write!(f, "crash {}", format_node_names(nodes)),
            ClusterChange::PowerCut(nodes) => write!(f, "power-cut {}", format_node_names(nodes)),
            ClusterChange::Stop(it) => write!(f, "stop {}", node(it)),
            ClusterChange::Start(it) => write!(f, "start {}", node(it)),
            ClusterChange::Pause(nodes) => write!(f, "pause {}", format_node_names(nodes)),
            ClusterChange::Resume(nodes) => write!(f, "resume {}", format_node_names(nodes)),
            ClusterChange::Cut { from, to } => {
                write!(f, "cut {} -> {}", format_node_names(from), format_node_names(to))
            }
            ClusterChange::Reset { from, to, rejects } => {
                let name = if *rejects { "reject" } else { "reset" };
                write!(f, "{name} {} -> {}", format_node_names(from), format_node_names(to))
            }
            ClusterChange::BlockPort(nodes) => write!(f, "block-port {}", format_node_names(nodes)),
            ClusterChange::HealLinks => f.write_str("heal links"),
            ClusterChange::Routes(routes) => write!(f, "routes {routes}"),
            ClusterChange::Degrade { nodes, loss_millionths, latency_max } => {
                write!(f, "degrade {} loss={loss_millionths} latency={latency_max:?}", format_node_names(nodes))
            }
            ClusterChange::Disk(it, fault) => write!(f, "disk {} {fault:?}", node(it)),
            ClusterChange::HealDisk(it) => write!(f, "disk {} Healed", node(it)),
            ClusterChange::Audit(it, fault) => write!(f, "audit {} {fault:?}", node(it)),
            ClusterChange::Rot(it, path, _) => write!(f, "rot {} {path}", node(it)),
            ClusterChange::Wipe(it) => write!(f, "wipe {}", node(it)),
            ClusterChange::Image(it, name) => write!(f, "image {} {name}", node(it)),
            ClusterChange::RestoreImage(it, name) => write!(f, "restore-image {} {name}", node(it)),
            ClusterChange::Readdress(it, generation) => write!(f, "readdress {} {generation}", node(it)),
            ClusterChange::Upgrade(it) => write!(f, "upgrade {}", node(it)),
            ClusterChange::Rehearse(it, _) => write!(f, "rehearse {}", node(it)),
            ClusterChange::SetTargets(it, has_targets) => write!(f, "targets {} {has_targets}", node(it)),
            ClusterChange::Restore(it, ..) => write!(f, "restore {}", node(it)),
            ClusterChange::Break(it, dependency, failure) => {
                write!(f, "break {} {} {}", node(it), dependency.name, failure.name())
            }
            ClusterChange::Repair(it) => write!(f, "repair {}", node(it)),
            ClusterChange::AddConsul => f.write_str("add consul"),
            ClusterChange::AddBucket => f.write_str("add bucket"),
            ClusterChange::Recover(it) => write!(f, "recover {}", node(it)),
            ClusterChange::Kms { number: None, mood } => write!(f, "kms {mood:?}"),
            ClusterChange::Kms { number: Some(number), mood } => write!(f, "kms-{number} {mood:?}"),
            ClusterChange::Configure(it, stanza) => write!(f, "configure {} {stanza:?}", node(it)),
            ClusterChange::Reload(it) => write!(f, "reload {}", node(it)),
            ClusterChange::Services(mood) => write!(f, "services {mood:?}"),
            ClusterChange::MoveClock { node: it, ns } => write!(f, "clock {} {}ms", node(it), ns / 1_000_000),
        }
    }
}

/// Functions that each kind of cluster offers.
pub trait Cluster: Send + Sync + 'static {
    /// Returns the seed of all draws.
    fn seed(&self) -> u64;

    /// Returns the number of nodes.
    fn size(&self) -> usize;

    /// Returns the number of nodes at each site.
    fn sites(&self) -> SiteLayout {
        SiteLayout::single(self.size())
    }

    /// Returns the log of events.
    fn trace(&self) -> &TraceLog;

    /// Returns a new client without connections.
    fn new_client(&self) -> HttpClient;

    /// Returns the present address of a node.
    fn address(&self, node: usize) -> IpAddr;

    /// Returns the state of a node's process.
    fn status(&self, node: usize) -> ProcessStatus;

    /// Whether the process is suspended.
    fn is_paused(&self, node: usize) -> bool;

    /// Whether the node's disk has a fault now.
    fn has_disk_fault(&self, node: usize) -> bool;

    /// Whether [`ClusterChange::Rot`] would find a byte to damage. Only the simulator knows this.
    fn can_rot(&self, _node: usize, _path: &str) -> bool {
        true
    }

    /// Whether the node has used its broken dependency. Only the simulator knows this.
    fn has_met_failure(&self, _node: usize) -> bool {
        true
    }
    /// Whether a disk or a link is slow or unreliable now.
    fn is_degraded(&self) -> bool {
        (0..self.size()).any(|node| self.has_disk_fault(node))
    }

    /// Whether the node has logged since its last start that it does not take part in the cluster.
    fn refuses_to_join(&self, node: usize) -> bool;

    /// Returns the folder for the nodes' automatic snapshots.
    fn snapshot_folder(&self) -> String {
        BACKUP.to_string()
    }

    /// Returns the content of a file on a node's disk, if the disk is simulated.
    fn file_content(&self, _node: usize, _path: &std::path::Path) -> Option<Vec<u8>> {
        None
    }

    /// Returns the files that a node sees in the folder of snapshots.
    fn snapshot_files(&self, _node: usize) -> Vec<std::path::PathBuf> {
        Vec::new()
    }

    /// Searches the files of loaded snapshots for marked secrets. They are gone at the end of the run.
    fn scan_scratch_files(&self) {}

    /// Returns the records of the outside services that hand out accounts, if the cluster has any.
    fn accounts(&self) -> Option<&Accounts> {
        None
    }

    /// Returns the delays and stalls of the nodes' tasks, if they are simulated.
    fn delays(&self) -> Option<&Delays> {
        None
    }

    /// Adds to the run's time limit, for a wait that no scenario can foresee.
    fn extend_time_limit(&self, _by: Duration) {}

    /// Makes a change and returns when it has taken effect.
    ///
    /// The error is a text. It means that the harness failed, not the server.
    fn apply_change(&self, change: ClusterChange) -> BoxFuture<'_, Result<(), String>>;
}

/// The driver's access to a cluster. Clones share it.
#[derive(Clone)]
pub struct ClusterHandle {
    cluster: Arc<dyn Cluster>,
    primary: Arc<Mutex<Site>>,
    avoided: Arc<Mutex<BTreeSet<usize>>>,
}

impl ClusterHandle {
    pub fn new(cluster: impl Cluster) -> ClusterHandle {
        ClusterHandle { cluster: Arc::new(cluster), primary: Arc::new(Mutex::new(Site::Main)), avoided: Arc::default() }
    }

    /// Returns the site of the clients: the one that the operator made the primary last.
    pub fn primary(&self) -> Site {
        *self.primary.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Moves the clients, as a change of DNS would. Calls that have begun stay at their node.
    pub fn send_clients_to(&self, site: Site) {
        *self.primary.lock().unwrap_or_else(PoisonError::into_inner) = site;
    }

    /// Draws a node of a site for a client's call.
    pub fn draw_node(&self, site: Site, draw: &SeededRng) -> usize {
        let nodes: Vec<usize> = self.sites().nodes(site).filter(|node| !self.is_avoided(*node)).collect();
        if nodes.is_empty() { self.sites().nodes(site).start } else { draw.choose(&nodes) }
    }

    /// Takes a node out of the clients' load balancer, or puts it back. The answers of a copy belong to another history.
    pub fn set_avoided(&self, node: usize, is_avoided: bool) {
        let mut avoided = self.avoided.lock().unwrap_or_else(PoisonError::into_inner);
        if is_avoided {
            avoided.insert(node);
        } else {
            avoided.remove(&node);
        }
    }

    pub fn is_avoided(&self, node: usize) -> bool {
        self.avoided.lock().unwrap_or_else(PoisonError::into_inner).contains(&node)
    }

    /// Notes a change in the trace and makes it. An error is a violation of the class *harness*.
    pub async fn apply_change(&self, change: ClusterChange) -> Result<(), Violation> {
        self.trace_event(format_args!("{change}"));
        self.cluster.apply_change(change).await.map_err(Violation::harness)
    }

    /// Adds an event of the world to the trace.
    pub fn trace_event(&self, text: fmt::Arguments<'_>) {
        self.trace().event("world", "world", text);
    }

    /// Returns the nodes whose process runs and is not suspended.
    pub fn live_nodes(&self) -> Vec<usize> {
        (0..self.size()).filter(|node| self.status(*node) == ProcessStatus::Running && !self.is_paused(*node)).collect()
    }
}

impl std::ops::Deref for ClusterHandle {
    type Target = dyn Cluster;

    fn deref(&self) -> &(dyn Cluster + 'static) {
        self.cluster.as_ref()
    }
}

/// Returns the names of nodes as the trace has them.
pub fn format_node_names(nodes: &[usize]) -> String {
    nodes.iter().map(|node| node_name(*node)).collect::<Vec<_>>().join(",")
}
