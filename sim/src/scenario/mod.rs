//! Scenarios: TOML files in `scenarios/` with a cluster, a load and a list of steps that disturb them. Times and
//! choices are ranges from which the seed draws.

mod files;
mod parser;
mod ranges;
pub mod step_kinds;
pub mod swarm;
mod timeouts;
pub mod write;

use std::ops::Range;
use std::time::Duration;

pub use files::{folder, is_built_in, list_all, load, load_or_draw, overriding_file, planted_bug_names, read_text};
pub use parser::{parse, parse_with_nodes};
pub use ranges::parse_duration;
pub use timeouts::extend_timeouts;

use crate::base::sites::{Site, SiteLayout};
use crate::fault::{AuditFault, DiskFault, KmsFaultMode};
use crate::services::kms::SealConfig;

/// A scenario after all checks.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// Name of the scenario and of its file.
    pub name: String,
    /// One sentence: the fault, and what the cluster must do.
    pub about: String,
    /// Number of nodes, at both sites together.
    pub nodes: usize,
    pub sites: SiteLayout,
    /// Whether the steps initialise the cluster and start the load. Otherwise the driver does both before the first
    /// step.
    pub bare: bool,
    /// The seals in the nodes' first configurations, or `None` if there is no KMS.
    pub kms: Option<SealConfig>,
    /// The same for the site `dr`.
    pub dr_kms: Option<SealConfig>,
    /// Simulated time after which the run ends as failed.
    pub limit: Duration,
    /// Maximum latency of a message on a healthy link.
    pub latency_max: Duration,
    /// Bytes of log after which a node takes a snapshot and drops the older log. If missing, the seed draws a number.
    pub log_kept: Option<u64>,
    /// The nodes' factor on Raft's timeouts.
    pub performance_multiplier: u32,
    /// The audit devices of each node: `file` (on its own disk), `synced-file` (survives a power loss), `own-file` (no
    /// other node has its path) and `socket` (sends to a log collector).
    pub audit: Vec<String>,
    /// Whether the nodes start as programs of an older release.
    pub old_release: bool,
    /// The latest cluster version that the older release knows.
    pub old_version: u32,
    /// Whether every seed has many delays and stalls of tasks, or no seed has any. If missing, the seed decides.
    pub stalls: Option<bool>,
    pub load: crate::workload::kv::KvConfig,
    /// The load on tokens, policies, mounts and wrapped answers, if there is one.
    pub access: Option<crate::workload::access::AccessConfig>,
    /// The load on accounts with leases, if there is one.
    pub leases: Option<crate::workload::leases::LeaseConfig>,
    /// The load on objects of all kinds, if there is one.
    pub objects: Option<crate::workload::objects::ObjectsConfig>,
    /// The steps, in order.
    pub steps: Vec<Step>,
}

#[derive(Clone, Debug)]
pub struct Step {
    /// Line number in the scenario's file.
    pub line: usize,
    /// Kind and keys of the step, as text.
    pub summary: String,
    pub action: Action,
    /// Name for the nodes of this step, which later steps may use.
    pub bind: Option<String>,
}

/// The nodes that a step applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeSelector {
    All,
    /// The active node, once there is one.
    Leader,
    /// A random running node that is not active.
    Follower,
    /// A random running node.
    Any,
    /// Random running nodes. The other nodes have no majority without them.
    Quorum,
    /// A node by its number, from 0.
    Node(usize),
    /// The nodes to which an earlier step gave this name.
    Bound(String),
    /// All nodes except these (`others:a,b`).
    Others(Vec<String>),
    /// A random node that is none of these (`other:a,b`).
    Other(Vec<String>),
    /// Nodes of this site (`leader@dr`). Without a site, nodes are chosen at the primary.
    At(Box<NodeSelector>, Site),
}

/// Effect of a step.
#[derive(Clone, Debug)]
pub enum Action {
    Wait(Range<Duration>),
    /// Initialises the cluster through the first node.
    Init,
    /// Enters unseal shares until the nodes are unsealed or have enough pending shares.
    Unseal(NodeSelector),
    Mount,
    StartLoad,
    /// Stops the clients and waits for their last calls.
    StopLoad,
    /// Kills processes. The data that they wrote stays.
    Crash(NodeSelector),
    /// Starts processes and, unless `sealed` is set, enters shares as soon as they answer.
    Start {
        who: NodeSelector,
        /// Whether the nodes stay sealed.
        sealed: bool,
    },
    /// Cuts the power of machines. Unsynced data is lost.
    PowerCut(NodeSelector),
    /// Stops all I/O of processes for some time.
    Pause {
        who: NodeSelector,
        span: Range<Duration>,
    },
    /// Drops the messages from `from` to `to`.
    Cut {
        from: NodeSelector,
        to: NodeSelector,
    },
    /// Drops all messages between these nodes and the others.
    Isolate(NodeSelector),
    /// Ends all cuts, loss and latency.
    HealLinks,
    /// Sets message loss and latency on the links of nodes.
    Degrade {
        who: NodeSelector,
        /// Lost messages in a million.
        loss_millionths: u64,
        /// Maximum latency of a message.
        latency_max: Option<Duration>,
    },
    Disk {
        who: NodeSelector,
        fault: DiskFault,
    },
    HealDisk(NodeSelector),
    /// Breaks the audit devices of nodes.
    Audit {
        who: NodeSelector,
        fault: AuditFault,
    },
    /// Flips bits of a synced byte in a file whose path contains `path`. The node must be down.
    Rot {
        who: NodeSelector,
        /// A part of the file's path.
        path: String,
    },
    /// Deletes all files on the disks of nodes that are down.
    Wipe(NodeSelector),
    /// Lets nodes that are down continue without the other nodes after their next start.
    Recover(NodeSelector),
    /// Copies the disks of nodes that are down. The step's `as` names the copies.
    Image(NodeSelector),
    /// Puts a copy back on the disk of its node, which must be down.
    RestoreImage(String),
    /// Installs the present release on nodes that are down.
    Upgrade(NodeSelector),
    /// Waits until the features of the present release work, because the cluster's version was upgraded.
    ExpectRisen(Duration),
    /// Checks that the features of the present release are refused during this time.
    ExpectNotRisen(Range<Duration>),
    /// Gives nodes new addresses at their next start.
    Readdress(NodeSelector),
    /// Seals the cluster with `sys/seal`.
    Seal,
    /// Changes the behaviour of the database and the service that hand out accounts.
    Services(crate::fault::ServiceFaultMode),
    /// Lets one of five transactions end with an unknown outcome, for this time.
    LoseAnswers(Range<Duration>),
    /// Revokes all leases.
    RevokeLeases,
    /// Changes the password of the database user that creates the accounts.
    RotateRoot,
    /// Kills the next node that reaches this event of a call to an outside service, at that moment.
    CrashAt {
        /// `intent committed`, `intent carried out` or `result committed`.
        event: String,
        /// The step fails if no node reaches the event in this time.
        within: Duration,
    },
    MoveClock {
        who: NodeSelector,
        by: Duration,
        /// Whether the clocks move back instead of forward.
        back: bool,
    },
    /// Changes the behaviour of one KMS or both.
    Kms {
        /// 1 or 2, or `None` for both.
        number: Option<u8>,
        mood: KmsFaultMode,
    },
    /// Replaces the configurations of nodes.
    Configure {
        who: NodeSelector,
        /// The seals in the configurations.
        seal: SealConfig,
    },
    /// Makes processes reload their configuration.
    Reload(NodeSelector),
    /// Enters recovery keys until they have ended a deliberate seal.
    Lift(NodeSelector),
    /// Enters the unseal shares until the seal migration is complete. These nodes are killed meanwhile.
    Migrate(Option<NodeSelector>),
    /// Waits until nodes are unsealed by the seals in their configuration.
    ExpectSeal {
        who: NodeSelector,
        /// The seals in the configuration.
        seal: SealConfig,
        /// Longest time to wait.
        within: Duration,
    },
    StepDown,
    RemovePeer(NodeSelector),
    /// Creates a root token from the shares, and uses it.
    GenerateRoot,
    /// Creates new unseal shares, which are invalid until they are verified.
    MakeShares,
    /// Verifies the new shares, which makes them valid and the old ones invalid. These nodes are killed meanwhile.
    ReplaceShares(NodeSelector),
    /// Lets autopilot remove members that are dead for a minute, as long as three voters stay.
    CleanUpDead,
    /// Waits until the cluster has this number of members.
    ExpectPeers {
        count: usize,
        /// Longest time to wait.
        within: Duration,
    },
    /// Saves a snapshot through a node. The step's `as` names it. No client may write until the snapshot is restored.
    SaveSnapshot(NodeSelector),
    /// Restores a snapshot. These nodes are killed meanwhile and start again.
    RestoreSnapshot {
        /// Name of the snapshot.
        image: String,
        /// Nodes that are killed, if any.
        who: Option<NodeSelector>,
    },
    /// Founds a new cluster on a wiped node and restores a snapshot of the old cluster there.
    TakeOver {
        /// Name of the snapshot.
        image: String,
        who: NodeSelector,
    },
    /// Lets the active node take snapshots automatically, at this interval.
    ScheduleSnapshots(Duration),
    /// Waits until this number of further automatic snapshots were taken.
    ExpectSnapshots {
        count: usize,
        /// Longest time to wait.
        within: Duration,
    },
    /// Waits until a node refuses writes because its disk is full, while secrets can still be deleted and snapshots
    /// saved.
    ExpectFull {
        who: NodeSelector,
        /// Longest time to wait.
        within: Duration,
    },
    /// Waits until a node is active, for this time at most (L1).
    WaitActive(Duration),
    /// Waits until a node acknowledges a new write (L1).
    Progress {
        who: NodeSelector,
        /// Longest time to wait.
        within: Duration,
    },
    /// Checks that a node answers every read in time.
    ExpectReads {
        who: NodeSelector,
        /// Duration of the check.
        span: Range<Duration>,
        /// Longest time for each read.
        within: Duration,
    },
    /// For this long no node may be active.
    ExpectNoActive(Range<Duration>),
    /// Waits until nodes are sealed and answer no path that needs a token.
    ExpectSealed {
        who: NodeSelector,
        /// Longest time to wait.
        within: Duration,
    },
    /// Waits until sealed nodes are unsealed by the valid shares, and checks that invalid shares do not unseal them.
    ExpectShares {
        who: NodeSelector,
        /// Longest time to wait.
        within: Duration,
    },
    /// Waits until a node refuses to take part: it ends by itself or emits the event `refuse`.
    ExpectRefusal {
        who: NodeSelector,
        /// Longest time to wait.
        within: Duration,
    },
    /// Waits until a node reports that it was removed, serves nothing, and is no member.
    ExpectRemoved {
        who: NodeSelector,
        /// Longest time to wait.
        within: Duration,
    },
    /// A step that needs two sites.
    Sites(SiteAction),
    /// Only gives nodes a name.
    Choose(NodeSelector),
    /// Leaves nodes dead in the finale.
    Abandon(NodeSelector),
    /// Repeats steps.
    Repeat {
        times: Range<u64>,
        steps: Vec<Step>,
    },
    /// Runs steps while a second operator runs others.
    Race {
        steps: Vec<Step>,
        /// The steps of the second operator.
        rival: Vec<Step>,
    },
    /// A step that stops tasks at a point of the server's code, or lets them continue.
    Hold(HoldAction),
    /// Sends one request of the API.
    Call(ApiCall),
}

/// Effect of a step for a hold point.
#[derive(Clone, Debug)]
pub enum HoldAction {
    /// Holds the next `count` tasks of these nodes that reach the point.
    Begin { point: &'static str, who: NodeSelector, count: usize },
    /// Waits until these tasks are held, for this time at most.
    Await { point: &'static str, within: Duration },
    /// Lets the tasks at this point continue.
    Release(&'static str),
}

/// The request of a step `call`.
#[derive(Clone, Debug)]
pub struct ApiCall {
    pub who: NodeSelector,
    pub method: hyper::Method,
    /// The path after `/v1/`.
    pub path: String,
    pub body: Option<serde_json::Value>,
    /// The statuses that the answer may have.
    pub statuses: Vec<u16>,
}

/// Effect of a step that needs two sites.
#[derive(Clone, Copy, Debug)]
pub enum SiteAction {
    /// Makes `main` a primary and `dr` its secondary, without waiting for the first copy.
    Replicate,
    Demote(Site),
    /// Promotes a site and sends the clients there. It is a planned switch if the primary was demoted before.
    Promote {
        site: Site,
        /// Whether the site is promoted although its primary answers.
        force: bool,
    },
    /// Gives a secondary a new activation token of the present primary.
    Follow(Site),
    /// Revokes the secondary, and checks that it gets no later write.
    RevokeSecondary,
    /// Drops all messages between the sites.
    CutSites,
    /// Waits until the secondary has everything that the primary has now, for this time at most.
    ExpectInStep(Duration),
    /// Waits until all running nodes of a site report that it is a secondary.
    ExpectSecondary {
        site: Site,
        /// Longest time to wait.
        within: Duration,
    },
    /// Waits until a former primary that has just started refuses clients, and checks that it serves none before.
    ExpectFenced {
        site: Site,
        /// Longest time to wait.
        within: Duration,
    },
    /// Checks that a promotion without `force` is refused.
    ExpectNoPromotion(Site),
    /// Connects the sites, and lets the free operator play a number of rounds between these two.
    OperateFreely {
        least: u64,
        most: u64,
    },
}

/// The reason why a scenario is invalid: a text with file, line and key.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ScenarioError(pub String);
