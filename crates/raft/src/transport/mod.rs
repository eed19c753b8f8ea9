//! The cluster port: TLS with raw keys, admission by hello, one multiplexed connection for each peer and direction, and
//! calls with deadlines whose errors distinguish *not sent* from *outcome unknown*.
//!
//! | file | purpose |
//! |---|---|
//! | `tls` | proves that a peer has its private key |
//! | `admission`, `refusal` | which nodes are admitted, and why the others are not |
//! | `duplicates` | keeps a second process of a member out |
//! | `frame`, `kind`, `outbox`, `mux`, `serve` | one connection |
//! | `link`, `dial` | the connection to one peer, made on demand |
//! | `accept` | the listener |
//! | `sites` | connections to other clusters, for replication |
//! | `copies` | contacts between a cluster and a restored copy of it |
//! | `diverged` | the verdict that this node has diverged, and what it still answers |
//! | `peers` | the current data about each peer |
//! | `network`, `raft_server`, `messages`, `snapshot`, `checkpoints` | openraft's RPCs over these connections |

mod accept;
pub mod admission;
mod checkpoints;
mod confirm_leadership;
mod copies;
mod dial;
mod diverged;
mod duplicates;
pub mod frame;
mod handshake_slots;
pub mod kind;
mod link;
pub mod messages;
mod mux;
pub mod network;
mod outbox;
mod peers;
pub mod raft_server;
mod refusal;
pub(crate) mod restore;
mod serve;
mod sites;
pub mod snapshot;
pub mod tls;
mod too_old;
pub(crate) mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tokio::task::AbortHandle;

pub use admission::{REMOVED, RemovalNotice};
pub(crate) use confirm_leadership::is_majority;
pub use copies::CopyHook;
pub use dial::{DialError, JoinReply};
pub use kind::MessageKind;
pub use mux::CallError;
pub use peers::PeerStatus;
pub use raft_server::RpcActivity;
pub use serve::Handler;
pub use sites::SiteConnection;

use self::link::PeerLink;
use self::mux::{LEAVE, Mux};
use self::peers::PeerTable;
use self::serve::HandlerTable;
use self::tls::Tls;
use crate::address_book::{AddressBook, SignedPeer};
use crate::grant::PublicKey;
use crate::identity::Identity;
use crate::types::{Incarnation, LogId, Member};
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::runtime::{Listener, Runtime};
use holdfast_base::sync::{Mutex, RwLock};
use holdfast_base::telemetry::LogThrottle;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConnectionPurpose {
    /// A connection between members.
    Member,
    /// A connection from a node that wants to become a member.
    Join,
    /// A connection between two clusters that replicate.
    Site,
}

/// The other end of a connection, as proved by TLS and the hello.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerInfo {
    /// For a member, the incarnation is proved; for a joining node, it is its own claim, bound to its key.
    pub incarnation: Incarnation,
    /// For a member, the label in its grant; for a joining node, its own claim; for another site, its cluster's id.
    pub label: String,
    /// The key that TLS has proved.
    pub public_key: PublicKey,
    pub purpose: ConnectionPurpose,
    /// Socket address of the peer; only known for incoming connections.
    pub remote: Option<SocketAddr>,
}

/// Limits and deadlines. The defaults suit a heartbeat interval of 100 ms.
#[derive(Clone, Debug)]
pub struct TransportConfig {
    /// Deadline from connecting to the answer of the hello, in both directions.
    pub handshake: Duration,
    /// Interval at which a connection checks whether its peer is silent.
    pub ping_interval: Duration,
    /// Interval of pings on an idle connection.
    pub idle_ping: Duration,
    /// Time without an answer to a ping after which new requests use another connection.
    pub suspect_after: Duration,
    /// Time without an answer to a ping after which a connection is closed.
    pub dead_after: Duration,
    /// Pause after a failed attempt to connect. It doubles with each failure, up to `max_backoff`.
    pub min_backoff: Duration,
    pub max_backoff: Duration,
    /// Interval at which this node connects to members without a connection, so that they learn its conditions; zero
    /// switches this off.
    pub keep_connected: Duration,
    /// Deadline of an AppendEntries in a stream, including the follower's sync.
    pub append_deadline: Duration,
    /// Maximum number of connections that wait for the answer to their hello at the same time.
    pub max_handshakes: usize,
    /// Maximum number of connections of joining nodes at the same time.
    pub max_joiners: usize,
    /// Time after which a joining node's connection is closed.
    pub joiner_lifetime: Duration,
    /// Maximum size of one message in bytes.
    pub max_message: usize,
    /// Maximum size of the requests in flight, in bytes: for each lane on the sending side, for the whole connection
    /// on the receiving side.
    pub max_in_flight: u32,
    /// Maximum number of requests of one connection that run here at the same time.
    pub max_requests: usize,
    /// Maximum size of the answers that wait until a peer reads them, in bytes. A peer that sends requests but does
    /// not read the answers loses its connection.
    pub max_unread: usize,
    /// The latest version of the cluster that this node supports, as it reports to other nodes.
    pub knows: u32,
    /// Whether the node starts with `-restore`. Other such nodes must not take it for one without a backup meanwhile.
    pub is_founding: bool,
}

impl TransportConfig {
    /// Returns the limits of a connection that any node can open. A joining node only asks for a challenge and sends
    /// an answer.
    pub(crate) fn joiner_limits(&self) -> TransportConfig {
        TransportConfig {
            max_message: JOIN_MESSAGE,
            max_in_flight: 2 * JOIN_MESSAGE as u32,
            max_requests: 16,
            max_unread: 2 * JOIN_MESSAGE,
            ..self.clone()
        }
    }
}

/// Maximum size of a joining message in bytes: a grant with members and address cards.
const JOIN_MESSAGE: usize = 256 << 10;

impl Default for TransportConfig {
    fn default() -> TransportConfig {
        TransportConfig {
            handshake: Duration::from_secs(1),
            ping_interval: Duration::from_millis(100),
            idle_ping: Duration::from_secs(1),
            suspect_after: Duration::from_millis(300),
            dead_after: Duration::from_secs(2),
            min_backoff: Duration::from_millis(20),
            max_backoff: Duration::from_millis(500),
            keep_connected: Duration::from_millis(500),
            append_deadline: Duration::from_secs(5),
            max_handshakes: 64,
            max_joiners: 16,
            joiner_lifetime: Duration::from_secs(60),
            max_message: holdfast_base::limits::MESSAGE_BYTES_MAX,
            max_in_flight: 64 << 20,
            max_requests: 4096,
            max_unread: 512 << 20,
            is_founding: false,
            knows: crate::version::KNOWN,
        }
    }
}

/// A node's end of the cluster port. Cheap to clone; clones share everything.
#[derive(Clone)]
pub struct Transport(Arc<TransportInner>);

struct TransportInner {
    runtime: Runtime,
    identity: Identity,
    book: AddressBook,
    tls: Tls,
    config: Arc<TransportConfig>,
    for_joiners: Arc<TransportConfig>,
    dispatch: HandlerTable,
    links: Mutex<BTreeMap<Incarnation, Arc<PeerLink>>>,
    accepted: accept::InboundConnections,
    facts: Mutex<PeerTable>,
    hooks: RwLock<Hooks>,
    /// This node, and the voters that answered fastest when it last confirmed its leadership.
    fastest_voters: Mutex<BTreeSet<Incarnation>>,
    /// Limits the log lines about nodes that this node does not admit, and about nodes that do not admit this node.
    not_admitted: LogThrottle,
    /// Limits the log lines about a snapshot that is sent again and again.
    snapshot_attempts: LogThrottle,
    /// Signals that a connection of a member has ended.
    disconnected: Notify,
    /// The evidence that this node has diverged.
    divergence: watch::Sender<Option<String>>,
    stopped: AtomicBool,
    /// One task for each listener.
    listening: Mutex<Vec<AbortHandle>>,
    /// One signal for the task that keeps connections open, one for the task that saves the address book.
    stop: [Notify; 2],
}

/// Returns the log index at which the removal of an incarnation was committed.
pub type RemovedHook = Arc<dyn Fn(Incarnation) -> Option<u64> + Send + Sync>;
/// Function that is called with the reason when a member reports that this node's log has lost entries. It must not
/// block.
pub type LogLostHook = Arc<dyn Fn(&str) + Send + Sync>;
/// Returns whether a removed incarnation must not learn of its removal yet. It gets the address of an unsealed one.
pub type PostponeHook = Arc<dyn Fn(Incarnation, Option<&str>) -> bool + Send + Sync>;

#[derive(Clone, Default)]
struct Hooks {
    postpone: Option<PostponeHook>,
    removed: Option<RemovedHook>,
    log_lost: Option<LogLostHook>,
    site: Option<sites::SiteHook>,
    copy: Option<CopyHook>,
}

impl Transport {
    /// Starts to serve `listeners`, and informs peers that this node is reachable at `advertise` (`host:port`). The
    /// address book is in the identity's directory.
    ///
    /// # Errors
    /// If the address book or the file `diverged` cannot be read.
    pub async fn start(
        runtime: &Runtime,
        identity: Identity,
        listeners: Vec<Listener>,
        advertise: &str,
        config: TransportConfig,
    ) -> io::Result<Transport> {
        let book = AddressBook::open(runtime, identity.directory()).await?;
        let tls = Tls::new(&identity, &runtime.clock)?;
        let facts = Mutex::new(PeerTable::new(advertise, config.is_founding));
        let transport = Transport(Arc::new(TransportInner {
            runtime: runtime.clone(),
            identity,
            book,
            tls,
            dispatch: HandlerTable::default(),
            fastest_voters: Mutex::default(),
            links: Mutex::default(),
            accepted: accept::InboundConnections::new(&config),
            for_joiners: Arc::new(config.joiner_limits()),
            config: Arc::new(config),
            facts,
            hooks: RwLock::default(),
            not_admitted: LogThrottle::default(),
            snapshot_attempts: LogThrottle::default(),
            disconnected: Notify::new(),
            divergence: watch::Sender::new(None),
            stopped: AtomicBool::new(false),
            listening: Mutex::default(),
            stop: [Notify::new(), Notify::new()],
        }));
        transport.load_divergence().await?;
        transport.register(MessageKind::Conditions, peers::report_handler(&transport));
        transport.serve_start_checks();
        let listening =
            listeners.into_iter().map(|listener| tokio::spawn(transport.clone().listen(listener)).abort_handle());
        transport.listener_tasks().extend(listening);
        tokio::spawn(transport.clone().keep_connected());
        tokio::spawn(transport.clone().save_address_book());
        Ok(transport)
    }

    /// Sends a request to a member and waits for its answer. Connects if necessary.
    ///
    /// # Errors
    /// [`CallError`] says whether the request may be repeated.
    pub async fn call(
        &self,
        peer: Incarnation,
        kind: MessageKind,
        body: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        plant!("repeat-forward" if kind == MessageKind::Forward, {
            let first = self.call_once(peer, kind, body.clone(), deadline).await;
            if !matches!(first, Err(CallError::Unknown(_))) {
                return first;
            }
        });
        self.call_once(peer, kind, body, deadline).await
    }

    async fn call_once(
        &self,
        peer: Incarnation,
        kind: MessageKind,
        body: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        let until = tokio::time::Instant::now() + deadline;
        let mux = self.connection_for(kind, peer, deadline).await?;
        mux.call(kind, body, until.saturating_duration_since(tokio::time::Instant::now())).await
    }

    /// Registers or replaces the handler of a kind.
    pub fn register(&self, kind: MessageKind, handler: Handler) {
        self.0.dispatch.register(kind, handler);
    }

    /// Sets the function that finds removals. Without it no node counts as removed.
    pub fn on_removed(&self, hook: RemovedHook) {
        self.0.hooks.write().removed = Some(hook);
    }

    /// Sets the function that is called when this node's log has lost entries.
    pub fn on_log_lost(&self, hook: LogLostHook) {
        self.0.hooks.write().log_lost = Some(hook);
    }

    /// Sets the current membership: the members to stay connected to, their keys, and their addresses.
    pub fn set_members(&self, members: BTreeMap<Incarnation, Member>) {
        self.peer_table().members = members;
    }

    /// Disconnects a removed incarnation. It can send no new requests, its connections close as soon as requests in
    /// progress are answered (one of them may be the very request for its removal), and its address is deleted. Call
    /// this when the removal is committed and the function of [`on_removed`](Transport::on_removed) finds it.
    pub fn evict(&self, incarnation: Incarnation) {
        let link = self.links().remove(&incarnation);
        if let Some(link) = link {
            link.close_gracefully("the peer was removed");
        }
        self.0.accepted.drain_peer(incarnation);
        self.0.book.forget(incarnation);
        let mut facts = self.peer_table();
        facts.members.remove(&incarnation);
        facts.peers.remove(&incarnation);
        facts.sent_snapshots.remove(&incarnation);
    }

    pub fn identity(&self) -> &Identity {
        &self.0.identity
    }

    pub fn address_book(&self) -> &AddressBook {
        &self.0.book
    }

    pub fn config(&self) -> &TransportConfig {
        &self.0.config
    }

    /// Returns this node's own card, or `None` until it belongs to a cluster.
    pub fn signed_peer(&self) -> Option<SignedPeer> {
        let grant = self.0.identity.cluster()?.grant;
        let (sequence, address) = self.peer_table().advertised_address();
        Some(SignedPeer {
            grant,
            record: crate::address_book::AddressRecord::sign(&self.0.identity, sequence, &address),
        })
    }

    /// Returns the address that this node sends to other nodes as its own.
    pub fn advertised_address(&self) -> String {
        self.peer_table().advertised_address().1
    }

    /// Sets the data about the log for hellos: the last log id, and the term of the vote that was on disk when the
    /// process started. That term never falls, so a lower one in a later start reveals a rolled-back disk.
    pub fn set_log_position(&self, term_at_start: u64, last_log: Option<LogId>) {
        let mut facts = self.peer_table();
        (facts.term, facts.last_log) = (term_at_start, last_log);
    }

    /// Declines requests of this kind from now on. Their senders learn that the requests were not carried out.
    pub fn decline(&self, kind: MessageKind) {
        self.0.dispatch.unregister(kind);
        // An answer to a probe promises that forwarded requests are served.
        if kind == MessageKind::Forward {
            self.0.dispatch.unregister(MessageKind::Probe);
        }
    }

    /// Declines all requests from now on.
    pub fn decline_all(&self) {
        self.0.dispatch.clear();
    }

    /// Stops listening, sends the remaining answers, closes all connections and writes the address book. Removes all
    /// handlers.
    pub async fn shutdown(&self) {
        if self.0.stopped.swap(true, Ordering::AcqRel) {
            return;
        }
        self.listener_tasks().drain(..).for_each(|listening| listening.abort());
        for stop in &self.0.stop {
            stop.notify_one();
        }
        self.0.dispatch.clear();
        self.drain(LEAVE).await;
        let muxes = self.muxes();
        let links = std::mem::take(&mut *self.links());
        muxes.iter().filter(|mux| mux.has_replied_to_all()).for_each(Mux::send_goodbye);
        let parted = async {
            while !muxes.iter().all(Mux::is_closed) {
                tokio::time::sleep(ANSWERED_POLL).await;
            }
        };
        let _ = tokio::time::timeout(PART, parted).await;
        for link in links.values() {
            link.close("this node is stopping");
        }
        self.0.accepted.close_all();
        self.0.book.mark_acks_dirty();
        if let Err(error) = self.0.book.save().await {
            tracing::warn!(%error, "could not write the address book");
        }
    }

    /// Waits until all requests of other members are answered, at most for `within`. Call
    /// [`decline_all`](Transport::decline_all) first.
    pub async fn drain(&self, within: Duration) {
        let muxes = self.muxes();
        let answered = async {
            while !muxes.iter().all(Mux::has_replied_to_all) {
                tokio::time::sleep(ANSWERED_POLL).await;
            }
        };
        let _ = tokio::time::timeout(within, answered).await;
    }

    fn muxes(&self) -> Vec<Mux> {
        let mut muxes: Vec<Mux> = self.links().values().filter_map(|link| link.mux_even_if_closing()).collect();
        muxes.extend(self.0.accepted.muxes().into_values().flatten());
        muxes
    }

    /// Returns the limits of a connection with this purpose, which this node has accepted or opened.
    fn limits_for(&self, purpose: ConnectionPurpose, is_accepted: bool) -> Arc<TransportConfig> {
        match purpose {
            ConnectionPurpose::Member => Arc::clone(&self.0.config),
            ConnectionPurpose::Join => Arc::clone(&self.0.for_joiners),
            ConnectionPurpose::Site if is_accepted => Arc::new(self.0.config.inbound_site_limits()),
            ConnectionPurpose::Site => Arc::new(self.0.config.outbound_site_limits()),
        }
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.0.stopped.load(Ordering::Acquire)
    }

    fn removal_index(&self, incarnation: Incarnation) -> Option<u64> {
        let hook = self.0.hooks.read().removed.clone();
        hook.and_then(|hook| hook(incarnation))
    }

    fn links(&self) -> MutexGuard<'_, BTreeMap<Incarnation, Arc<PeerLink>>> {
        self.0.links.lock()
    }

    fn peer_table(&self) -> MutexGuard<'_, PeerTable> {
        self.0.facts.lock()
    }

    fn listener_tasks(&self) -> MutexGuard<'_, Vec<AbortHandle>> {
        self.0.listening.lock()
    }

    async fn save_address_book(self) {
        loop {
            tokio::select! {
                biased;
                () = self.0.stop[1].notified() => return,
                () = self.0.book.wait_for_change() => {}
                () = tokio::time::sleep(SAVE_ACKNOWLEDGED) => self.0.book.mark_acks_dirty(),
            }
            if let Err(error) = self.0.book.save().await {
                tracing::warn!(%error, "could not write the address book");
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
    }

    /// Sets the function that postpones removals. Without it, none is postponed.
    pub fn postpone_removals(&self, hook: PostponeHook) {
        self.0.hooks.write().postpone = Some(hook);
    }
}

/// Time that a peer has to close its side after this node has announced the end of the connection.
const PART: Duration = Duration::from_millis(200);
/// Interval at which this node checks whether all requests are answered.
const ANSWERED_POLL: Duration = Duration::from_millis(5);

/// Maximum age of the acknowledgements in the address book's file.
const SAVE_ACKNOWLEDGED: Duration = Duration::from_secs(10);

impl std::fmt::Debug for Transport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Transport({:016x})", self.0.identity.incarnation())
    }
}

#[cfg(test)]
mod golden_tests;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
