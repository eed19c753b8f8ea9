//! The running Raft of one node, and its parts. The modules of its row in `lib.rs` add its methods.

mod proposals;
mod status;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::gate::ProposalGate;
use crate::group::ProposalQueue;
use crate::identity::Identity;
use crate::leader_health::LeaderHealth;
use crate::log::Log;
use crate::log_steps::SecondaryPositions;
use crate::read_index::ReadIndexState;
use crate::scratch::ScratchFolder;
use crate::settings::Options;
use crate::staged::PinnedFiles;
use crate::state::State;
use crate::state_machine::StateMachine;
use crate::transport::Transport;
use crate::transport::raft_server::RpcActivity;
use crate::types::{Incarnation, Member, TypeConfig};
use holdfast_base::runtime::Runtime;
use holdfast_base::runtime::TaskLock;
use holdfast_base::runtime::disk::FileLock;

pub use proposals::DiskAllowance;
pub use status::{LeadershipWatcher, MemberStatus};

pub(crate) type OpenRaft = openraft::Raft<TypeConfig, StateMachine>;

/// A running Raft. Cheap to clone.
#[derive(Clone)]
pub struct Raft(Arc<RaftInner>);

pub(crate) struct RaftInner {
    pub(crate) runtime: Runtime,
    pub(crate) openraft: OpenRaft,
    pub(crate) log: Log,
    pub(crate) state: State,
    pub(crate) transport: Transport,
    served: RpcActivity,
    pub(crate) identity: Identity,
    pub(crate) options: Options,
    pub(crate) fit: AtomicBool,
    pub(crate) reported_conditions: AtomicU32,
    /// True from the beginning of [`Raft::stop`] on.
    pub(crate) is_stopping: AtomicBool,
    /// End of the log at the check before the last one of [`Raft::compact_log`]; the maximum until there were two checks.
    pub(crate) past_end: AtomicU64,
    /// The highest version of the cluster that this node has seen.
    pub(crate) version: AtomicU32,
    pub(crate) gate: ProposalGate,
    pub(crate) queue: ProposalQueue,
    pub(crate) reads: ReadIndexState,
    pub(crate) leader_health: LeaderHealth,
    pub(crate) locks: WorkLocks,
    pub(crate) followers: SecondaryPositions,
    pub(crate) scratch: ScratchFolder,
    pub(crate) pinned_files: PinnedFiles,
    pub(crate) order_handler: OnceLock<crate::transport::restore::OrderHandler>,
    until_stop: HeldResources,
}

/// Locks around work that only one task may do at a time.
#[derive(Default)]
pub(crate) struct WorkLocks {
    /// Locked during a change of the membership, which may take two entries.
    pub(crate) changing: TaskLock,
    /// This lock is held during a restore. Meanwhile no file of a restore is removed.
    pub(crate) restoring: TaskLock,
    /// This lock is held while a file is fetched for another member: two fetches would write to the same file.
    pub(crate) fetching: TaskLock,
}

/// The resources that the node releases when it stops.
#[derive(Default)]
struct HeldResources {
    tasks: holdfast_base::sync::Mutex<Vec<tokio::task::AbortHandle>>,
    /// Lock of the data directory.
    lock: holdfast_base::sync::Mutex<Option<FileLock>>,
}

impl Raft {
    pub(crate) fn new(
        runtime: Runtime,
        openraft: OpenRaft,
        log: Log,
        (state, scratch, pinned_files): (State, ScratchFolder, PinnedFiles),
        transport: Transport,
        served: RpcActivity,
        identity: Identity,
        options: Options,
    ) -> Raft {
        Raft(Arc::new(RaftInner {
            runtime,
            openraft,
            log,
            state,
            transport,
            served,
            identity,
            options,
            fit: AtomicBool::new(false),
            reported_conditions: AtomicU32::default(),
            is_stopping: AtomicBool::new(false),
            past_end: AtomicU64::new(u64::MAX),
            version: AtomicU32::default(),
            gate: ProposalGate::default(),
            queue: ProposalQueue::default(),
            reads: ReadIndexState::default(),
            leader_health: LeaderHealth::default(),
            locks: WorkLocks::default(),
            followers: SecondaryPositions::default(),
            scratch,
            pinned_files,
            order_handler: OnceLock::new(),
            until_stop: HeldResources::default(),
        }))
    }

    /// Aborts these tasks when the node stops.
    pub(crate) fn register_tasks<const N: usize>(&self, tasks: [tokio::task::JoinHandle<()>; N]) {
        let mut kept = self.0.until_stop.tasks.lock();
        kept.extend(tasks.iter().map(tokio::task::JoinHandle::abort_handle));
    }

    pub(crate) fn abort_tasks(&self) {
        for task in self.0.until_stop.tasks.lock().drain(..) {
            task.abort();
        }
    }

    /// Keeps other processes out of the data directory until [`Raft::release_dir_lock`].
    pub(crate) fn hold_dir_lock(&self, lock: FileLock) {
        *self.0.until_stop.lock.lock() = Some(lock);
    }

    pub(crate) fn release_dir_lock(&self) {
        self.0.until_stop.lock.lock().take();
    }

    pub(crate) fn inner(&self) -> &Arc<RaftInner> {
        &self.0
    }

    /// Returns the replicated state, as far as this node has applied it.
    pub fn state(&self) -> &State {
        &self.0.state
    }

    pub fn identity(&self) -> &Identity {
        &self.0.identity
    }

    /// Returns the largest size of a command that this node proposes, in bytes.
    pub fn entry_bytes_max(&self) -> usize {
        self.0.options.entry_bytes_max
    }

    pub fn timing(&self) -> crate::settings::Timing {
        self.0.options.timing
    }

    pub fn transport(&self) -> &Transport {
        &self.0.transport
    }

    pub fn data_dir(&self) -> &std::path::Path {
        &self.0.options.data_dir
    }

    pub fn disk(&self) -> &holdfast_base::runtime::Disk {
        &self.0.runtime.disk
    }

    /// Calls `observer`, which must not block, with the duration of each sync of the log.
    pub fn observe_syncs(&self, observer: impl Fn(Duration) + Send + Sync + 'static) {
        self.0.log.observe_syncs(observer);
    }

    /// Makes this node the only voter of a new Raft cluster. Does nothing if there is a membership already.
    pub async fn initialize(&self, address: &str) -> Result<(), String> {
        if self.has_members() {
            return Ok(());
        }
        let me = self.own_member(address);
        let members = BTreeMap::from([(self.0.identity.incarnation(), me)]);
        self.0.openraft.initialize(members).await.map_err(|error| error.to_string())
    }

    pub(crate) fn own_member(&self, address: &str) -> Member {
        let identity = &self.0.identity;
        Member { label: identity.label(), address: address.to_string(), public_key: identity.public_key() }
    }

    /// Closes all connections of a removed member.
    pub fn evict(&self, incarnation: Incarnation) {
        self.0.transport.evict(incarnation);
    }

    /// Sets whether this node may lead permanently, which means that it is unsealed and can audit. Informs the other
    /// members if this, or the state of the node's disk, has changed since the last call.
    pub fn set_leader_eligibility(&self, unsealed: bool, audits: bool) {
        self.0.fit.store(unsealed && audits, Ordering::SeqCst);
        self.0.openraft.runtime_config().elect(self.stands_at_once());
        self.0.transport.set_unfit_conditions(crate::own_conditions::unfit(self, !unsealed, !audits));
    }
}
