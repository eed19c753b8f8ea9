//! Of two related clusters that reach each other, only one serves (protocol.md, "Rules of recovery").
//!
//! *Relatives* have the same cluster key, but different foundings: one has restored the other's snapshot, or both were
//! recovered from the same cluster. The active node asks each stranger at its own `retry_join` targets for a signed
//! [`Claim`], and decides only about its own cluster. So a clone cannot stop a cluster that does not list it.

mod claim;
pub mod founder;
pub mod freeze;
pub(crate) mod recoveries;
pub(crate) mod removed;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use self::claim::{COUNTS_ALL_BREAKS, Claim, Decision};
use self::founder::FoundingState;
use self::freeze::{Awake, detect_freeze};
use self::recoveries::SignedReport;
use self::removed::RemovedMembers;
use crate::Node;
use crate::state::UnsealedKeys;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::codec;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::sync::Mutex;
use holdfast_base::telemetry::LogThrottle;
use holdfast_raft::grant::{PublicKey, SignatureBytes};
use holdfast_raft::join::{decode, encode};
use holdfast_raft::lineage::{self, SERVICE, ServiceRecord};
use holdfast_raft::transport::{DialError, MessageKind};
use holdfast_raft::types::Incarnation;

/// Time without service that counts as a break. An election or the restart of a node takes less.
const BREAK: Duration = Duration::from_secs(30);

/// A node writes this file when it obeys a removal or a successor. Its cluster then cannot win by a later break of that
/// successor, until an operator deletes the file. The node is usually sealed, so it can commit no record.
const YIELDED_FILE: &str = "yielded";

/// Time between two rounds of questions, while there are strangers.
const ASK_INTERVAL: Duration = Duration::from_secs(5);

/// Deadline for the answer of one node.
const ANSWER_DEADLINE: Duration = Duration::from_secs(2);

/// Maximum number of strangers in memory, and of recorded mistakes.
const RELATIVES_MAX: usize = 64;

type Nonce = [u8; 16];

/// The signal reports a new stranger.
#[derive(Default)]
pub(crate) struct Relatives(Mutex<RelativesState>, Notify, Awake);

#[derive(Default)]
struct RelativesState {
    /// Cluster addresses of targets at which a node of another cluster has answered.
    strangers: BTreeSet<String>,
    /// Boot time of the last probe that has shown the cluster serving.
    last_service: Option<Duration>,
    /// The end of the last break, while the record does not show it. A full disk delays the record.
    unrecorded_break: Option<UnixTime>,
    /// Boot time at which the process was last seen running.
    last_awake: Option<Duration>,
    /// Cluster addresses of all other targets.
    targets: BTreeSet<String>,
    /// Whether the targets were not asked since the last freeze.
    has_frozen: bool,
    /// Cluster addresses of targets that have told this node to try again later.
    postponing: BTreeSet<String>,
    /// The term in which this recovered node has announced its first service.
    starting_term: Option<u64>,
    /// The boot time until which this node waits for a recovered node, and the cluster address of that node.
    awaited: Option<(Duration, String)>,
    throttle: LogThrottle,
    founding: FoundingState,
    removed: RemovedMembers,
}

/// The answer to [`MessageKind::Relatives`].
#[derive(Serialize, Deserialize)]
enum Answer {
    /// The node runs `-restore`.
    Restoring(FoundingState),
    Member(MemberAnswer),
}

#[derive(Serialize, Deserialize)]
struct MemberAnswer {
    cluster_id: String,
    keys: Vec<PublicKey>,
    /// The cluster address of the leader, unless the cluster is stopped or an operator has sealed it.
    leader: Option<String>,
    /// Whether the node is stopped or removed, or an operator has sealed the cluster.
    is_retired: bool,
    /// Only from the active node.
    claim: Option<(Box<Claim>, SignatureBytes)>,
}

impl Relatives {
    fn strangers(&self) -> BTreeSet<String> {
        self.0.lock().strangers.clone()
    }

    pub(crate) fn set_stranger(&self, address: &str, is_stranger: bool) {
        let strangers = &mut self.0.lock().strangers;
        if !is_stranger {
            strangers.remove(address);
        } else if strangers.len() < RELATIVES_MAX && strangers.insert(address.to_string()) {
            self.1.notify_one();
        }
    }

    /// `None` means that this node is sealed, so that it cannot know of a break.
    pub(crate) fn set_last_service(&self, at: Option<Duration>) {
        self.0.lock().last_service = at;
    }
}

/// Writes [`YIELDED_FILE`], and returns whether that has worked.
pub(crate) async fn record_yield(node: &Node) -> bool {
    node.raft.disk().replace(&node.raft.data_dir().join(YIELDED_FILE), Bytes::new()).await.is_ok()
}

pub(crate) async fn service_record(node: &Node) -> Result<Option<ServiceRecord>> {
    let key = lineage::key(SERVICE);
    Ok(node.raft.state().get(&key).await?.map(|found| codec::decode(&key, &found.value)).transpose()?)
}

impl Node {
    /// Answers the questions of other clusters, and of nodes that run `-restore`.
    pub fn serve_relative_questions(&self) {
        let this = self.clone();
        self.raft.transport().register(
            MessageKind::Relatives,
            Arc::new(move |_, body| {
                let node = this.clone();
                Box::pin(async move {
                    let nonce: Nonce = decode(&body).map_err(|error| error.to_string())?;
                    // In this order, a node that becomes active meanwhile shows either its start or its claim.
                    let report = recoveries::own_report(&node, &nonce).await.unwrap_or_default();
                    let answer = answer(&node, &nonce).await.map_err(|error| error.to_string())?;
                    Ok(report.map_or_else(|| encode(&answer), |report| encode(&(&answer, report))))
                })
            }),
        );
    }
}

async fn answer(node: &Node, nonce: &Nonce) -> Result<Answer> {
    let founding = node.relatives.0.lock().founding;
    if founding != FoundingState::Off {
        return Ok(Answer::Restoring(founding));
    }
    let cluster = node.raft.identity().cluster().filter(|_| !node.runtime.is_rehearsal()).ok_or(Error::Sealed)?;
    let is_retired = node.is_self_removed() || node.seal_record().await?.is_some();
    let may_serve = node.raft.has_leader() && !is_retired;
    let leader = node.raft.leader().filter(|_| may_serve).and_then(|leader| node.raft.member_map().remove(&leader));
    let mut claim = None;
    // The read index of this call is the confirmation by a quorum.
    if let Ok(unsealed) = node.require_unsealed_active().await
        && let Some(record) = present_record(node, &unsealed).await?.filter(|record| record.stopped_by.is_none())
    {
        let own = own_claim(node, &unsealed, &record).await?;
        let signature = SignatureBytes::sign(unsealed.secrets.cluster_key.signing_key(), &own.signed_bytes(nonce));
        claim = Some((Box::new(own), signature));
    }
    let leader = leader.map(|leader| leader.address);
    let keys = node.trusted_keys().await?;
    Ok(Answer::Member(MemberAnswer { cluster_id: cluster.id, keys, leader, is_retired, claim }))
}

async fn ask(node: &Node, address: &str, nonce: &Nonce) -> std::result::Result<(Incarnation, Answer), DialError> {
    ask_with_report(node, address, nonce).await.map(|(incarnation, answer, _)| (incarnation, answer))
}

async fn ask_with_report(
    node: &Node,
    address: &str,
    nonce: &Nonce,
) -> std::result::Result<(Incarnation, Answer, Option<SignedReport>), DialError> {
    let unreachable = |reason: String| DialError::Unreachable { address: address.into(), reason };
    let asked = node.raft.transport().ask_about_cluster(address, Bytes::copy_from_slice(nonce), ANSWER_DEADLINE);
    let asked = tokio::time::timeout(ANSWER_DEADLINE, asked).await;
    let (incarnation, body) = asked.map_err(|_| unreachable("no answer in time".into()))??;
    let (answer, rest) = postcard::take_from_bytes(&body).map_err(|error| unreachable(error.to_string()))?;
    Ok((incarnation, answer, decode(rest).ok()))
}

/// Returns the claim of a stranger's cluster, if that is a relative and serves.
async fn fetch_claim(node: &Node, key: PublicKey, mut address: String) -> Option<Claim> {
    let nonce: Nonce = node.runtime.entropy.bytes();
    // The second question goes to the leader.
    for _ in 0..2 {
        let (_, Answer::Member(answer)) = ask(node, &address, &nonce).await.ok()? else { return None };
        if !answer.keys.contains(&key) {
            return None;
        }
        match answer.claim {
            Some((claim, signature)) => return signature.verify(&key, &claim.signed_bytes(&nonce)).then_some(*claim),
            None => address = answer.leader?,
        }
    }
    None
}

async fn own_claim(node: &Node, unsealed: &UnsealedKeys, record: &ServiceRecord) -> Result<Claim> {
    let mut replaced = node.replaced_cluster_ids().await?;
    // Only a node that knows that it has not yielded may win by its successor's break.
    let has_yielded =
        !matches!(node.raft.disk().read_if_exists(&node.raft.data_dir().join(YIELDED_FILE)).await, Ok(None));
    replaced.extend((!has_yielded).then(|| COUNTS_ALL_BREAKS.into()));
    Ok(Claim {
        founding: record.founding.clone(),
        cluster_id: unsealed.secrets.cluster.cluster_id.clone(),
        replaced,
        first_served: record.first_served,
        serves_since: record.serves_since,
        mistakes: record.mistakes.clone(),
        now: node.runtime.clock.now(),
    })
}

/// Returns the record as it should be stored; `None` if this cluster keeps none.
async fn present_record(node: &Node, unsealed: &UnsealedKeys) -> Result<Option<ServiceRecord>> {
    if node.runtime.is_rehearsal() || node.raft.state().mode() == holdfast_raft::sites::Mode::Secondary {
        return Ok(None);
    }
    let (init, now) = (&unsealed.secrets.cluster, node.runtime.clock.now());
    let (founding, key) = (init.cluster_id.clone(), Some(unsealed.secrets.cluster_key.public()));
    let new = ServiceRecord { founding, key, first_served: now, serves_since: now, ..ServiceRecord::default() };
    detect_freeze(node);
    let break_end = node.relatives.0.lock().unrecorded_break;
    Ok(Some(match service_record(node).await? {
        // The cluster is new, or was upgraded. An earlier release has served beside its recorded copies.
        None => {
            let first_served = init.created.min(now);
            let serves_since = break_end.unwrap_or(first_served);
            ServiceRecord { first_served, serves_since, mistakes: node.recorded_copies(), ..new }
        }
        Some(stored) if stored.key.is_none() => {
            let ServiceRecord { founding, recovery, mistakes, lost_members, .. } = stored;
            ServiceRecord { founding, recovery, mistakes, lost_members, ..new }
        }
        // The cluster has restored the snapshot of another one.
        Some(stored) if stored.key != key => new,
        Some(stored) => ServiceRecord { serves_since: break_end.unwrap_or(stored.serves_since), ..stored },
    }))
}

/// Runs before a node becomes active. After a break, it asks the relatives before the cluster serves again.
pub(crate) async fn check_before_service(node: &Node, unsealed: &UnsealedKeys, term: u64) -> Result<()> {
    detect_freeze(node);
    let has_break = {
        let (mut state, now) = (node.relatives.0.lock(), node.runtime.clock.boot());
        let has_break = state.has_break(now);
        state.unrecorded_break = has_break.then(|| node.runtime.clock.now());
        has_break
    };
    // The previous active node may have stopped the cluster.
    node.load_lineage().await?;
    let mut strangers = BTreeSet::new();
    if has_break {
        strangers = recoveries::wait_for_recoveries(node, unsealed.secrets.cluster_key.public(), term).await?;
        strangers.extend(node.relatives.strangers());
    }
    match update_record(node, unsealed, term, strangers).await {
        Err(error @ (Error::Unknown(_) | Error::Conflict | Error::Standby)) => return Err(error),
        // A cluster with full disks must still serve reads.
        Err(error) => tracing::warn!(%error, "could not record since when the cluster serves, will retry"),
        Ok(()) => {}
    }
    if node.is_self_removed() { Err(Error::Standby) } else { Ok(()) }
}

/// Keeps the record current and asks the strangers while this node is active, until it stops.
pub(crate) async fn run(node: &Node) {
    loop {
        let _ = tokio::time::timeout(ASK_INTERVAL, node.relatives.1.notified()).await;
        let round = async {
            match node.active_term() {
                Some(term) => {
                    update_record(node, &node.require_unsealed().await?, term, node.relatives.strangers()).await
                }
                None => removed::release_notices(node).await,
            }
        };
        if let Err(error) = round.await {
            tracing::debug!(%error, "could not compare this cluster with its relatives, will retry");
        }
    }
}

async fn update_record(node: &Node, unsealed: &UnsealedKeys, term: u64, mut strangers: BTreeSet<String>) -> Result<()> {
    let (key, mut txn) = (lineage::key(SERVICE), node.state.begin_job(unsealed, NamespaceId::ROOT, term));
    let stored = txn.raw_txn().get(&key).await?.map(|found| found.value);
    let removed = node.relatives.0.lock().removed.unasked();
    let set_asked = || removed.iter().for_each(|(id, _)| node.relatives.0.lock().removed.set_asked(*id));
    let known_break = node.relatives.0.lock().unrecorded_break;
    let Some(mut record) = present_record(node, unsealed).await? else {
        set_asked();
        return Ok(());
    };
    strangers.extend(freeze::unasked_targets(node));
    strangers.extend(removed.iter().map(|(_, address)| address.clone()));
    plant!("relatives-not-asked", let strangers = BTreeSet::<String>::new());
    let public = unsealed.secrets.cluster_key.public();
    let claims: Vec<_> = strangers.into_iter().map(|address| fetch_claim(node, public, address)).collect();
    let claims = join_all(claims).await;
    detect_freeze(node);
    if node.relatives.0.lock().unrecorded_break != known_break {
        return Err(Error::Conflict);
    }
    node.relatives.0.lock().has_frozen = false;
    let mut successor = None;
    for theirs in claims.into_iter().flatten() {
        let own = own_claim(node, unsealed, &record).await?;
        match own.decide(&theirs) {
            Decision::Continue => {}
            Decision::TheyAreMistake => {
                record.mistakes.push(theirs.founding);
                record.mistakes.drain(..record.mistakes.len().saturating_sub(RELATIVES_MAX));
            }
            Decision::StopAsMistake => record.stopped_by = Some(theirs.cluster_id),
            Decision::StopForSuccessor => {
                // Otherwise this cluster would stop its successor if it started first after a power cut.
                if own.counts_all_breaks_with(&theirs) {
                    record.stopped_by = Some(theirs.cluster_id);
                }
                successor = Some(theirs.founding);
            }
        }
    }
    let value = codec::encode(&record);
    let store = async {
        if stored.as_ref() == Some(&value) {
            return Ok(());
        }
        txn.raw_txn().put_plain(key, value);
        node.state.commit(txn).await?;
        node.load_lineage().await
    };
    let result = store.await;
    // A cluster with full disks must stop too.
    if let Some(founding) = successor {
        node.obey_successor(&founding).await;
    }
    result?;
    set_asked();
    node.relatives.0.lock().unrecorded_break.take_if(|end| Some(*end) == known_break);
    Ok(())
}
