//! A node with its seal and its role, mounts, leases, identity, audit devices and replication between sites.
//!
//! A module may use the modules in its own row and in the rows below, but none above. `tests/tidy/` checks this
//! table against the code.
//!
//! | module | what it is |
//! |---|---|
//! | [`replication`] | disaster recovery: keeps a second cluster in step with this one |
//! | this file and all others | the state of this node: sealed or not, active or standby, and the members of the cluster |
//! | [`discovery`] | the addresses at which a node looks for its cluster: written ones, and those from DNS, Kubernetes or AWS |
//! | [`identity`] | entities, aliases and groups; the entity of a login and its policies |
//! | [`mounts`] | the mount table: finds the engine that serves a path |
//! | [`namespace`] | the tree of namespaces: their records and indexes |
//! | [`state`] | transactions and cached records of the replicated state |
//! | [`audit`] | audit devices: the format of entries, hashing of secrets, writing to files, syslog and sockets |
//! | [`token_store`] | stores service tokens, and encrypts batch tokens |
//! | [`lease`] | records and indexes of leases |
//! | [`object_store`] | object stores for snapshots |
//! | [`seal`] | unwraps the root key: with shares that operators hold, or with a KMS |
//! | [`record_writer`] | the target of new records: a transaction, or the import of a foreign snapshot |
#![forbid(unsafe_code)]

pub mod admit;
pub mod audit;
pub mod autopilot;
pub mod discovery;
pub mod health;
pub mod history;
pub mod identity;
pub(crate) mod join;
pub mod lease;
#[cfg(test)]
mod member_tests;
pub(crate) mod members;
pub mod mounts;
pub mod namespace;
pub mod node_info;
pub mod non_voters;
pub mod object_store;
pub mod pause;
pub mod record_writer;
pub mod relatives;
pub mod replication;
pub mod rewound_passwords;
pub(crate) mod role;
pub mod seal;
pub mod self_init;
pub mod state;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod token_store;
pub mod unseal;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::Notify;
use tokio::task::AbortHandle;

use crate::mounts::Mounts;
use crate::state::SharedState;
use crate::unseal::{attempts, init, keys, shares};
use holdfast_base::runtime::Runtime;
use holdfast_base::telemetry::Metrics;
use holdfast_raft::Raft;
use holdfast_raft::barrier::Barrier;

/// The message of a rehearsal, in its status and its refusals.
pub const REHEARSAL: &str = "this server is a rehearsal of a restore: it serves only reads and logins, from a snapshot";

/// Settings of this node in its cluster, from the configuration.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Name for a new cluster; empty means a random name.
    pub cluster_name: String,
    /// Address of this node for clients.
    pub api_addr: String,
    /// Address of this node for members.
    pub cluster_addr: String,
    /// `storage_type` in the answer of `sys/seal-status`: `raft`, `inmem` or `file`.
    pub storage_type: String,
    /// Time between two searches for dead members.
    pub reconcile_interval: Duration,
    /// Whether this node joins as a non-voter.
    pub non_voter: bool,
}

/// This node and its cluster. Cheap to clone.
#[derive(Clone)]
pub struct Node(Arc<NodeInner>);

/// The parts that all clones of a [`Node`] share.
pub struct NodeInner {
    pub runtime: Runtime,
    settings: Settings,
    pub raft: Raft,
    pub barrier: Barrier,
    metrics: Metrics,
    state: SharedState,
    mounts: Arc<Mounts>,
    hooks: Box<dyn NodeHooks>,
    /// Wakes the background jobs of the active node.
    pub work_signal: Arc<Notify>,
    keys: keys::Keys,
    role: role::Role,
    proof: health::probe::Proof,
    links: health::reachability::MemberLinks,
    members: members::MemberTracker,
    relatives: relatives::Relatives,
    joining: join::JoinTracker,
    unsealing: shares::UnsealState,
    pending_seals: unseal::pending::PendingSeals,
    pub seals: unseal::auto_unseal::ConfiguredSeals,
    pgp_checks: init::PgpCheckLock,
    /// Attempts to create a root token or new unseal shares.
    pub attempts: attempts::Attempts,
    pub self_init: self_init::SelfInitState,
}

impl std::ops::Deref for Node {
    type Target = NodeInner;

    fn deref(&self) -> &NodeInner {
        &self.0
    }
}

/// Functions of the modules above that a node calls.
pub trait NodeHooks: Send + Sync {
    /// Returns whether the audit devices accept entries. Otherwise this node must not lead.
    fn can_audit(&self) -> BoxFuture<'_, bool>;

    /// Starts the background jobs of a term in which this node is active. Returns `None` if the node is stopping.
    fn start_jobs(&self, term: u64) -> Option<AbortHandle>;

    /// Returns whether the role of this cluster in replication lets this node serve clients.
    fn serves_clients(&self) -> bool;

    /// Deletes all cached data that was decrypted with the keys.
    fn clear_decrypted_caches(&self);
}

/// The modules below, which a node uses.
pub struct NodeDeps {
    pub runtime: Runtime,
    pub settings: Settings,
    pub raft: Raft,
    pub barrier: Barrier,
    pub metrics: Metrics,
    pub state: SharedState,
    pub mounts: Arc<Mounts>,
}

impl Node {
    /// Creates a sealed standby. `work_came` wakes the background jobs that `above` starts.
    pub fn new(below: NodeDeps, above: Box<dyn NodeHooks>, work_came: Arc<Notify>) -> Node {
        let NodeDeps { runtime, settings, raft, barrier, metrics, state, mounts } = below;
        Node(Arc::new(NodeInner {
            runtime,
            settings,
            raft,
            barrier,
            metrics,
            state,
            mounts,
            hooks: above,
            work_signal: work_came,
            keys: keys::Keys::default(),
            role: role::Role::default(),
            proof: health::probe::Proof::default(),
            links: health::reachability::MemberLinks::default(),
            members: members::MemberTracker::default(),
            relatives: relatives::Relatives::default(),
            joining: join::JoinTracker::default(),
            unsealing: shares::UnsealState::default(),
            pending_seals: unseal::pending::PendingSeals::default(),
            seals: unseal::auto_unseal::ConfiguredSeals::default(),
            pgp_checks: init::PgpCheckLock::default(),
            attempts: attempts::Attempts::default(),
            self_init: self_init::SelfInitState::default(),
        }))
    }

    /// Reacts to a write of `key` to the replicated state; `None` means that all of the state has changed.
    pub fn on_write(&self, key: Option<&[u8]>) {
        self.keys.on_write(key);
        self.unsealing.on_write(key);
        if let Some(removed) = self.members.on_write(key, self.raft.state().applied() + 1) {
            self.raft.evict(removed);
        }
    }
}
