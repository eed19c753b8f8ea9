//! Scenarios: TOML files in `scenarios/` with a cluster, a load and a list of steps that disturb them. Times and
//! choices are ranges from which the seed draws.

pub mod cells;
pub mod cuts;
mod files;
mod json_schema;
mod parser;
mod ranges;
pub mod steps;
pub mod swarm;
mod timeouts;
mod warnings;
pub mod write;

use std::time::Duration;

pub use files::{
    is_built_in, list_all, load, load_or_generate, overriding_file, planted_bug_names, read_text, user_scenario_folder,
};
pub use json_schema::json_schema;
pub use parser::{parse, parse_with_nodes};
pub use ranges::parse_duration;
pub use steps::{Action, NodeSelector, Step};
pub use timeouts::extend_timeouts;
pub use warnings::print_warnings;

use crate::base::sites::SiteLayout;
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
    /// `bootstrap_expect` of nodes that initialise their cluster themselves; `None` if an operator does it.
    pub self_init: Option<usize>,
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
    /// The audit devices of each node: `file` (on its own disk), `synced-file` (with `sync=data`), `own-file` (no
    /// other node has its path) and `socket` (sends to a log collector).
    pub audit: Vec<String>,
    /// Whether the nodes start as programs of an older release.
    pub old_release: bool,
    /// The latest cluster version that the older release knows. An upgraded node knows the next one.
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

/// The reason why a scenario is invalid: a text with file, line and key.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ScenarioError(pub String);
