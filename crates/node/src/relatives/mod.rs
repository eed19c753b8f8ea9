//! Of two related clusters that reach each other, only one serves (protocol.md, "Rules of recovery").
//!
//! *Relatives* have the same cluster key, but different foundings: one has restored the other's snapshot, or both were
//! recovered from the same cluster. `standing` decides, and only about this cluster. This file gives it the events of every
//! node and carries out its decisions; `claim.rs` adds the events of the leader.

mod claim;
pub mod founder;
pub mod freeze;
mod recoveries;
mod removed;
mod standing;

use std::collections::BTreeSet;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all};
use tokio::sync::Notify;

pub(crate) use self::claim::check_before_service;
use self::founder::{FoundingState, Offer, TargetSource};
use self::removed::RemovedMembers;
pub(crate) use self::standing::Standing;
use self::standing::{Event, Kinship, Machine, Observation, RELATIVES_MAX};
use crate::Node;
use crate::health::probe;
use crate::state::UnsealedKeys;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::codec;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::sync::Mutex;
use holdfast_base::telemetry::{LogThrottle, Metric};
use holdfast_raft::join::{decode, encode};
use holdfast_raft::lineage::{self, ReplacedCluster, SERVICE, ServiceRecord};
use holdfast_raft::transport::{DialError, MessageKind, PeerStatus, REMOVED};
use holdfast_raft::types::Incarnation;

/// Under `Kind::Lineage`: prefix of the outlived relatives. All records of this kind are decoded alike, so the value is a
/// [`ReplacedCluster`] without keys.
const OUTLIVED_PREFIX: &str = "copy/";

/// The file with this node's incarnation and the relative to which it has yielded. Without it, the old cluster could start
/// first after a power cut, and outlive its successor. The node is usually sealed, so it can commit no record.
const YIELDED_FILE: &str = "yielded";

const YIELDED: &str = "this node was removed from service, because another cluster has taken the place of its cluster. Its \
    data is unchanged, and may be newer than that of the other cluster: it saves it as `yielded.snap`. To join the other \
    cluster, stop this node, move its data directory aside and start it again. To keep the old cluster, stop all nodes of \
    both, and start only the old ones, without the file `yielded` in their data directories";

const STOPPED: &str = "this cluster has stopped, because a cluster with the same data serves. Its data is unchanged, and \
    may have writes that the other one lacks: it saves them as `yielded.snap`. To join the serving cluster, stop this node, \
    move its data directory aside and start it again. To keep this cluster, stop all nodes of both, and run `operator raft \
    recover` here";

const TICK: Duration = Duration::from_millis(500);

/// Time for which the metrics report a contact. A serving node contacts its targets twice a minute.
const CONTACT_LIFETIME: Duration = Duration::from_secs(100);

/// Time for which a copy admits no node after such a contact. It is shorter, because it delays a recovery.
const JOIN_PAUSE: Duration = Duration::from_secs(45);

#[derive(Default)]
pub(crate) struct Relatives {
    state: Mutex<RelativesState>,
    /// Wakes the leader, which has a new address to ask.
    news: Notify,
    /// The second of the boot clock until which a sole voter with targets may serve; 0 on other nodes, which lose their quorum
    /// during a freeze. The requests that have waited in the kernel arrive before any timer, so each of them reads this value.
    awake_until: AtomicU64,
    targets: OnceLock<TargetSource>,
    throttle: LogThrottle,
}

#[derive(Default)]
struct RelativesState {
    machine: Machine,
    /// Cluster addresses of targets at which a node of another cluster has answered.
    strangers: BTreeSet<String>,
    /// Boot time of the last answer of any copy.
    last_contact: Option<Duration>,
    /// The term in which this recovered node has announced its first service.
    starting_term: Option<u64>,
    /// The relative in [`YIELDED_FILE`]; `None` until the file was read.
    in_file: Option<Option<(String, Kinship)>>,
    /// The keys that this node had when it yielded, until the snapshot takes them.
    last_keys: Option<UnsealedKeys>,
    founding: (FoundingState, Offer),
    removed: RemovedMembers,
}

/// Gives an event to the state machine, and takes this node out of service or back into it.
fn apply(node: &Node, event: Event<'_>) -> Standing {
    let (now, secrets, seems_served) = (node.runtime.clock.boot(), node.cached_secrets(), node.is_cluster_serving());
    let mut state = node.relatives.state.lock();
    let is_out = |standing| matches!(standing, Standing::Yielded | Standing::Stopped);
    let was_out = is_out(state.machine.standing);
    let standing = state.machine.apply(event, Observation { now, is_sealed: secrets.is_none(), seems_served });
    if was_out != is_out(standing) {
        let keys = node.barrier.keyring().ok().zip(secrets).filter(|_| !was_out);
        state.last_keys = keys.map(|(keyring, secrets)| UnsealedKeys { keyring, secrets });
        node.raft.transport().set_superseded(!was_out);
        match standing {
            Standing::Yielded => tracing::error!(relative = state.machine.yielded_to().map(|(id, _)| id), "{YIELDED}"),
            Standing::Stopped => tracing::error!(relative = state.machine.winner, "{STOPPED}"),
            _ => tracing::warn!("the cluster of this node serves beside its relative: this node can be unsealed again"),
        }
    }
    standing
}

/// Takes note of a successful probe that began at this boot time.
pub(crate) fn record_service(node: &Node, since: Duration) {
    apply(node, Event::Served(since));
}

/// Takes note of the answer of a `retry_join` target to this node's hello.
pub(crate) async fn record_answer(node: &Node, address: &str, answer: std::result::Result<Incarnation, &DialError>) {
    let is_stranger = match answer {
        Ok(incarnation) => !node.raft.member_map().contains_key(&incarnation),
        Err(error) => matches!(error, DialError::Refused(_) | DialError::TooOld(_)),
    };
    {
        let strangers = &mut node.relatives.state.lock().strangers;
        if !is_stranger {
            strangers.remove(address);
        } else if strangers.len() < RELATIVES_MAX && strangers.insert(address.to_string()) {
            node.relatives.news.notify_one();
        }
    }
    // A recovered node answers like this until it has compared the two clusters.
    if matches!(answer, Err(DialError::Retry(_))) {
        claim::ask_cluster(node, address.to_string(), None).await;
    }
}

pub(crate) async fn service_record(node: &Node) -> Result<Option<ServiceRecord>> {
    let key = lineage::key(SERVICE);
    Ok(node.raft.state().get(&key).await?.map(|found| codec::decode(&key, &found.value)).transpose()?)
}

/// Loads what the node has stored about relatives. `names` are those of all records of `Kind::Lineage`.
pub(crate) async fn load(node: &Node, names: &[&str]) -> Result<Standing> {
    if node.relatives.state.lock().in_file.is_none() {
        let file = node.raft.disk().read_if_exists(&node.raft.data_dir().join(YIELDED_FILE)).await?;
        // Release 0.5.0 has left empty files on sound clusters too. A recovery gives the node another incarnation.
        let content = file.and_then(|bytes| decode::<(Incarnation, (String, Kinship))>(&bytes).ok());
        let relative = content.filter(|(own, _)| *own == node.raft.identity().incarnation()).map(|(_, found)| found);
        if let Some((id, kinship)) = &relative {
            apply(node, Event::Yielded(id, *kinship));
        }
        node.relatives.state.lock().in_file = Some(relative);
    }
    let ServiceRecord { mistakes: mut outlived, stopped_by, lost_members, .. } =
        service_record(node).await?.unwrap_or_default();
    node.relatives.state.lock().removed.lost = lost_members;
    outlived.extend(names.iter().filter_map(|name| name.strip_prefix(OUTLIVED_PREFIX)).map(String::from));
    // `raft recover` deletes the grant. Its entry, which ends the stop, is applied only after the first election.
    let is_stopped = stopped_by.is_some() && node.raft.identity().cluster().is_some();
    Ok(apply(node, Event::Loaded(&outlived, is_stopped)))
}

/// Runs until the node stops.
pub(crate) async fn run(node: &Node) {
    let ticks = async {
        loop {
            if let Err(error) = tick(node).await {
                tracing::debug!(%error, "could not store a decision about a relative, will retry");
            }
            tokio::time::sleep(TICK).await;
        }
    };
    join(ticks, claim::ask_while_active(node)).await;
}

async fn tick(node: &Node) -> Result<()> {
    // The signer of a recovery's notice has a new incarnation.
    let signer = node.raft.transport().removal_notice().map(|notice| notice.by.incarnation);
    if let Some(signer) = signer.filter(|signer| !node.raft.member_map().contains_key(signer)) {
        apply(node, Event::Yielded(&format!("node-{signer:016x}"), Kinship::Recovery));
    }
    let is_leader = node.raft.leader() == Some(node.raft.identity().incarnation());
    let (standing, now) = (apply(node, if is_leader { Event::Tick } else { Event::Round }), node.runtime.clock.boot());
    // A sealed node sends no probes by itself.
    if matches!(standing, Standing::Waiting | Standing::Yielded) && probe::ask_leader(node).await.is_ok() {
        record_service(node, now);
    }
    if !node.relatives.state.lock().machine.successors().is_empty() {
        node.exchange_successors().await;
    }
    store_yield(node).await?;
    let outlived = node.relatives.state.lock().machine.unrecorded_outlived();
    for id in outlived.iter().filter(|_| node.is_active()) {
        let mut txn = node.state.begin_in(&node.require_unsealed().await?, NamespaceId::ROOT);
        txn.raw_txn().allow_disk_reserve();
        let key = lineage::key(&format!("{OUTLIVED_PREFIX}{id}"));
        txn.raw_txn().put_plain(key, codec::encode(&ReplacedCluster::default()));
        node.state.commit(txn).await?;
        tracing::warn!(copy = id, "recorded a restored copy of this cluster: all nodes ignore it from now on");
        node.load_lineage().await?;
    }
    Ok(())
}

/// Writes or deletes [`YIELDED_FILE`].
async fn store_yield(node: &Node) -> Result<()> {
    let relative = node.relatives.state.lock().machine.yielded_to();
    let in_file = node.relatives.state.lock().in_file.clone().flatten();
    let (disk, path) = (node.raft.disk(), node.raft.data_dir().join(YIELDED_FILE));
    match &relative {
        _ if relative == in_file => return Ok(()),
        Some(relative) => disk.replace(&path, encode(&(node.raft.identity().incarnation(), relative))).await?,
        None => disk.remove(&path).await?,
    }
    node.relatives.state.lock().in_file = Some(relative);
    Ok(disk.sync_dir(node.raft.data_dir()).await?)
}

impl Node {
    /// Listens for the relatives that this node or another member has found, and for their questions.
    pub(crate) fn serve_relatives(&self) {
        let node = self.clone();
        self.raft.transport().on_copy(Arc::new(move |id: &str, address: &str, is_in_place: bool| {
            apply(&node, Event::Met(id, if is_in_place { Kinship::Successor } else { Kinship::Copy }));
            node.relatives.state.lock().last_contact = Some(node.runtime.clock.boot());
            if node.relatives.throttle.allows(&node.runtime.clock, id) {
                tracing::warn!(
                    copy = id,
                    address,
                    "a restored copy of this cluster runs at a retry_join target, with other data: stop one of the two"
                );
            }
        }));
        let node = self.clone();
        self.raft.transport().register(
            MessageKind::Copies,
            Arc::new(move |_, body| Box::pin(std::future::ready(Ok(node.merge_successors(&body))))),
        );
        self.serve_relative_questions();
        let node = self.clone();
        self.raft.transport().postpone_removals(Arc::new(move |id, address| removed::postpones(&node, id, address)));
    }

    /// Exchanges the ids of unrecorded successors with all members, since not every member may reach them.
    pub async fn exchange_successors(&self) {
        let (own, known) = (self.raft.identity().incarnation(), self.merge_successors(&[]));
        let members = self.raft.member_map().into_keys().filter(|member| *member != own);
        let call = |member| self.raft.transport().call(member, MessageKind::Copies, known.clone(), 2 * TICK);
        let calls: Vec<_> = members.map(call).collect();
        for answer in join_all(calls).await.into_iter().flatten() {
            self.merge_successors(&answer);
        }
    }

    /// Adds a member's list, and returns that of this node.
    fn merge_successors(&self, list: &[u8]) -> Bytes {
        for id in decode::<Vec<String>>(list).unwrap_or_default() {
            apply(self, Event::Met(&id, Kinship::Successor));
        }
        encode(&self.relatives.state.lock().machine.successors())
    }

    /// Sets whether this starting node is looking for a successor. Meanwhile it is unsealed only if its cluster serves.
    pub fn set_searching_successor(&self, is_searching: bool) {
        apply(self, Event::Searching(is_searching));
    }

    /// Returns whether this node must stay sealed, because another cluster may have replaced its own.
    pub(crate) fn may_have_successor(&self) -> bool {
        apply(self, Event::Tick) != Standing::Free
    }

    /// Returns whether this node is out of service for a relative.
    pub fn has_yielded(&self) -> bool {
        matches!(self.relatives.state.lock().machine.standing, Standing::Yielded | Standing::Stopped)
    }

    /// Returns the keys that this node had when it yielded, once.
    pub fn take_last_keys(&self) -> Option<UnsealedKeys> {
        self.relatives.state.lock().last_keys.take()
    }

    /// Returns the message for clients of a node that [was removed](Node::is_self_removed).
    pub fn removal_message(&self) -> &'static str {
        match self.raft.transport().removal_notice() {
            Some(_) => REMOVED,
            None if self.relatives.state.lock().machine.standing == Standing::Stopped => STOPPED,
            None => YIELDED,
        }
    }

    /// Returns whether this node is active, or follows an unsealed leader.
    pub fn is_cluster_serving(&self) -> bool {
        let leader = || self.raft.transport().peer(self.raft.leader().filter(|_| self.raft.has_leader())?);
        let is_unsealed = |peer: PeerStatus| peer.connected && peer.conditions.is_some() && !peer.is_sealed();
        self.is_active() || leader().is_some_and(is_unsealed)
    }

    pub fn update_copy_gauges(&self) {
        let (now, contact) = (self.runtime.clock.boot(), self.relatives.state.lock().last_contact);
        let has_contact = contact.is_some_and(|at| now.saturating_sub(at) <= CONTACT_LIFETIME);
        self.metrics.set_flag(Metric::CopyRunning, has_contact);
        self.metrics.set_flag(Metric::OriginalRunning, self.raft.transport().unsealed_originals(CONTACT_LIFETIME) > 0);
    }

    /// Refuses a join at a copy whose original still runs. An empty node joins the first target that answers, so the copy
    /// would take over the replaced nodes of its original one by one.
    pub(crate) fn require_no_running_original(&self) -> Result<()> {
        if self.raft.transport().unsealed_originals(JOIN_PAUSE) == 0 {
            return Ok(());
        }
        Err(Error::Unavailable(format!(
            "this cluster is a restored copy, and its original still runs: it admits nodes {} seconds after the last \
             unsealed node of the original has stopped",
            JOIN_PAUSE.as_secs()
        )))
    }
}
