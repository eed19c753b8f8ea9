//! Disaster-recovery replication (protocol.md, section 8; ADR 18). A secondary is a whole cluster. Its leader pulls
//! from any member of the primary what committed entries have done, and proposes that to its own Raft
//! ([`holdfast_raft::sites`]).
//!
//! | file | task |
//! |---|---|
//! | `records`, `messages` | what a site stores about other sites, and what sites send to each other |
//! | `activation` | the token that lets a cluster become a secondary, and the handing over of the root key |
//! | `role` | the roles of a site, and all decisions that follow from them, without I/O |
//! | `modes`, `promotion` | enable, disable and the choice of a primary; demote and promote |
//! | `serve` | a primary's answers |
//! | `connection`, `pull`, `peer_order` | a secondary's connection, its loop, and the order in which it asks the primary's members |
//! | `ranges`, `copy` | the first copy, a gap in the log and a failback: compare ranges, fetch those that differ |
//! | `ancestry` | whether the primary has had the writes that a copy overwrites |
//! | `seals`, `root_key` | a secondary's seal and secrets beside the primary's keys, and the way of a new root key |
//! | `fence` | stops a primary when a later one exists |
//! | `status` | lag, status and metrics |

mod activation;
mod ancestry;
mod connection;
mod copy;
mod fence;
mod messages;
mod modes;
mod peer_order;
mod promotion;
mod pull;
mod ranges;
mod records;
mod role;
mod root_key;
mod seals;
mod serve;
mod status;

use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join4};

use crate::Node;
use crate::state::SharedState;
use holdfast_backend::logical::Error;
use holdfast_base::runtime::Runtime;
use holdfast_base::runtime::TaskLock;
use holdfast_base::sync::Mutex;
use holdfast_base::telemetry::{LogThrottle, Metrics};
use holdfast_raft::Raft;
use holdfast_raft::sites::{Mode, REFUSAL};
use holdfast_raft::state::Site;
use holdfast_raft::transport::{MessageKind, PeerInfo};

/// Time between two checks whether this node leads.
const LOOK: Duration = Duration::from_millis(100);

/// Writes a snapshot of the present state to a file.
pub type SnapshotSaver = Box<dyn Fn(PathBuf) -> BoxFuture<'static, Result<(), Error>> + Send + Sync>;

/// Writes an entry to the audit log, and waits until a device has accepted it.
pub type AuditWriter = Box<dyn Fn(serde_json::Value) -> BoxFuture<'static, Result<(), Error>> + Send + Sync>;

/// This node's part in replication. Cheap to clone.
#[derive(Clone)]
pub struct Replication(Arc<ReplicationInner>);

/// The parts that all clones of a [`Replication`] share.
pub struct ReplicationInner {
    runtime: Runtime,
    raft: Raft,
    node: Node,
    state: SharedState,
    metrics: Metrics,
    serving: serve::SecondarySessions,
    /// The progress of the loop in `pull`, on the leader of a secondary.
    progress: Mutex<status::PullProgress>,
    /// The last result of [`Replication::lacks_shares`], for the gauges, which cannot wait for the disk.
    lacked_shares: AtomicBool,
    /// Whether a secondary was silent when this node last looked, as the leader of their primary.
    has_silent_secondary: AtomicBool,
    fence: fence::Fence,
    snapshot_saver: SnapshotSaver,
    audit: AuditWriter,
    /// Limits the log lines that other sites can cause.
    throttle: LogThrottle,
    /// A copy may replace the keyring. So work that encrypts records of a secondary holds this lock.
    pub keys_stay: TaskLock,
}

impl std::ops::Deref for Replication {
    type Target = ReplicationInner;

    fn deref(&self) -> &ReplicationInner {
        &self.0
    }
}

impl Replication {
    pub fn new(
        node: Node,
        state: SharedState,
        metrics: Metrics,
        keep_snapshot: SnapshotSaver,
        audit: AuditWriter,
    ) -> Replication {
        Replication(Arc::new(ReplicationInner {
            runtime: node.runtime.clone(),
            raft: node.raft.clone(),
            node,
            state,
            metrics,
            serving: serve::SecondarySessions::default(),
            progress: Mutex::default(),
            lacked_shares: AtomicBool::new(false),
            has_silent_secondary: AtomicBool::new(false),
            fence: fence::Fence::default(),
            snapshot_saver: keep_snapshot,
            audit,
            throttle: LogThrottle::default(),
            keys_stay: TaskLock::default(),
        }))
    }

    /// Answers the requests of other sites, and those of members about other sites.
    pub fn serve_cluster_port(&self) {
        type RequestHandler = fn(Replication, PeerInfo, Bytes) -> BoxFuture<'static, Result<Bytes, String>>;
        let answers: [(MessageKind, RequestHandler); 3] = [
            (MessageKind::Replicate, |this, peer, body| {
                Box::pin(async move { this.handle_site_request(&peer.label, &body).await })
            }),
            (MessageKind::Activate, |this, peer, body| {
                Box::pin(async move { this.handle_activation(&peer, &body).await })
            }),
            (MessageKind::Sites, |this, _, body| Box::pin(async move { Ok(this.handle_member_request(&body)) })),
        ];
        let transport = self.raft.transport();
        for (kind, answer) in answers {
            let this = self.clone();
            transport.register(kind, Arc::new(move |peer, body| answer(this.clone(), peer, body)));
        }
        let state = self.raft.state().clone();
        transport.set_site_hook(Arc::new(move |grant| {
            records::admitted_peer(&state.site(), &grant.cluster_id).is_some_and(|peer| grant.verify(&peer.keys))
        }));
    }

    /// Does the work of the present mode, until the node stops. Without replication it only waits.
    // The future is boxed so that this crate compiles it, and not the crate that awaits it.
    #[inline(never)]
    pub fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(self.run_modes())
    }

    async fn run_modes(self) {
        loop {
            let standing = self.site().standing;
            tokio::select! {
                biased;
                () = self.raft.state().wait_for_mode_change(standing.turn) => {}
                () = self.run_mode(standing.mode), if standing.mode != Mode::Disabled => {}
            }
            *lock(&self.progress) = status::PullProgress::default();
            self.release_unused_sessions();
        }
    }

    /// Takes the claim that a member passes on, if the request has one. Returns this node's view of the other sites.
    fn handle_member_request(&self, body: &[u8]) -> Bytes {
        if let Ok(later) = messages::decode(body) {
            self.record_later_reign(later);
        }
        messages::encode(&self.own_view())
    }

    async fn run_mode(&self, mode: Mode) {
        let lead = async {
            let leads = || self.raft.leader() == Some(self.raft.identity().incarnation());
            loop {
                wait_until(|| self.raft.leader_term().is_some()).await;
                let duty: BoxFuture<'_, ()> = match mode {
                    Mode::Secondary => Box::pin(self.follow_primary()),
                    _ => Box::pin(self.fence_former_primary()),
                };
                let watch: BoxFuture<'_, ()> = Box::pin(self.watch_secondaries());
                let call: BoxFuture<'_, ()> = Box::pin(self.fence_predecessors());
                // A copy may take long, so it continues while the quorum is only slow.
                tokio::select! {
                    biased;
                    () = wait_until(|| !leads()) => {}
                    _ = join4(duty, watch, call, self.watch_shares()) => wait_until(|| !leads()).await,
                }
                *lock(&self.progress) = status::PullProgress::default();
            }
        };
        let tend = async {
            loop {
                self.release_unused_sessions();
                self.audit_demotion();
                self.demote_if_superseded().await;
                tokio::time::sleep(2 * LOOK).await;
            }
        };
        tokio::select! {
            biased;
            () = tend => {}
            () = lead => {}
        }
    }

    pub fn is_secondary(&self) -> bool {
        self.raft.state().mode() == Mode::Secondary
    }

    /// Returns whether another cluster has redeemed an activation token, and was not revoked.
    pub fn has_secondaries(&self) -> bool {
        records::secondary_peers(&self.site()).next().is_some()
    }

    /// Returns the cluster version that the present records may need. A secondary's copy needs that of its primary.
    pub fn data_version(&self) -> u32 {
        let site = self.site();
        let primary = records::last_primary(&site).ok().flatten().filter(|_| site.standing.has_copy);
        self.raft.cluster_version().max(primary.map_or(0, |primary| primary.version))
    }

    fn site(&self) -> Site {
        self.raft.state().site()
    }
}

/// Returns the error for a request that a secondary does not serve. A client that keeps its connection would never
/// reach the site that serves, so the connection ends.
pub fn secondary_error() -> Error {
    Error::With { error: Box::new(Error::invalid(REFUSAL)), headers: vec![("connection", "close".into())] }
}

async fn wait_until(holds: impl Fn() -> bool) {
    while !holds() {
        tokio::time::sleep(LOOK).await;
    }
}

fn lock<T>(of: &Mutex<T>) -> MutexGuard<'_, T> {
    of.lock()
}
