//! The leader asks each stranger at its own `retry_join` targets for a signed [`Claim`]. So a clone cannot stop a cluster
//! that does not list it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::founder::FoundingState;
use super::freeze::detect_freeze;
use super::standing::{BREAK, Event, Profile, Standing};
use super::{apply, record_service, recoveries, removed, service_record};
use crate::Node;
use crate::state::UnsealedKeys;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::codec;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::failpoint::plant;
use holdfast_raft::grant::{PublicKey, SignatureBytes};
use holdfast_raft::join::{decode, encode};
use holdfast_raft::lineage::{self, SERVICE, ServiceRecord};
use holdfast_raft::transport::{DialError, Handler, MessageKind};
use holdfast_raft::types::Incarnation;

/// Time between two rounds of questions, while there are strangers.
const ASK_INTERVAL: Duration = Duration::from_secs(5);

/// Pause between two rounds of a leader that must wait.
const PAUSE: Duration = Duration::from_secs(1);

/// Deadline for the answer of one node.
pub(super) const ANSWER_DEADLINE: Duration = Duration::from_secs(2);

/// Entries of [`Claim::replaced`] for [`Profile::has_vacancy`]. Release 0.5.0 could verify no claim with a further field.
const VACANCY_MARKS: [&str; 2] = ["rule/complete", "rule/vacancy"];

/// By this entry, release 0.5.0 reads [`Claim::serves_since`] of a later generation too.
const BREAKS_MARK: &str = "rule/all-breaks";

pub(super) type Nonce = [u8; 16];

/// The form of a [`Profile`] between clusters. Only release 0.5.0 and earlier read the times.
#[derive(Serialize, Deserialize)]
pub(super) struct Claim {
    founding: String,
    cluster_id: String,
    replaced: Vec<String>,
    first_served: UnixTime,
    serves_since: UnixTime,
    outlived: Vec<String>,
    now: UnixTime,
}

/// The answer to [`MessageKind::Relatives`]. An offer follows the first kind, and a report may follow the second.
#[derive(Serialize, Deserialize)]
pub(super) enum Answer {
    /// The node runs `-restore` or `init`.
    Founder(FoundingState),
    Member(MemberAnswer),
}

#[derive(Serialize, Deserialize)]
pub(super) struct MemberAnswer {
    pub(super) cluster_id: String,
    pub(super) keys: Vec<PublicKey>,
    /// The cluster address of the leader, unless the cluster is stopped or an operator has sealed it.
    pub(super) leader: Option<String>,
    /// Whether the node is stopped or removed, or an operator has sealed the cluster.
    pub(super) is_retired: bool,
    /// Only from the active node.
    claim: Option<(Box<Claim>, SignatureBytes)>,
}

impl Claim {
    fn new(profile: Profile, first_served: UnixTime, now: UnixTime) -> Claim {
        let Profile { founding, cluster_id, mut replaced, lost_members, outlived, has_vacancy } = profile;
        // With these times, release 0.5.0 yields to a first generation that serves, and never to a later one.
        let serves_since = if replaced.is_empty() && lost_members == 0 { first_served } else { now };
        replaced.extend([BREAKS_MARK, VACANCY_MARKS[usize::from(has_vacancy == Some(true))]].map(String::from));
        Claim { founding, cluster_id, replaced, first_served, serves_since, outlived, now }
    }

    fn into_profile(self, lost_members: usize) -> Profile {
        let Claim { founding, cluster_id, replaced, outlived, .. } = self;
        let mark = VACANCY_MARKS.iter().position(|mark| replaced.iter().any(|entry| entry == mark));
        Profile { founding, cluster_id, replaced, lost_members, outlived, has_vacancy: mark.map(|mark| mark == 1) }
    }

    fn signed_bytes(&self, nonce: &Nonce) -> Vec<u8> {
        [b"holdfast relatives\0".as_slice(), nonce, &encode(self)].concat()
    }
}

impl Node {
    /// Answers the questions of other clusters, and of nodes that are about to found one.
    pub fn serve_relative_questions(&self) {
        let this = self.clone();
        let handler: Handler = Arc::new(move |_, body| {
            let node = this.clone();
            Box::pin(async move { answer(&node, &decode(&body)?).await.map_err(|error| error.to_string()) })
        });
        self.raft.transport().register(MessageKind::Relatives, handler);
    }
}

async fn answer(node: &Node, nonce: &Nonce) -> Result<Bytes> {
    let (founding, offer) = node.relatives.state.lock().founding.clone();
    if founding != FoundingState::Off {
        return Ok(encode(&(Answer::Founder(founding), offer)));
    }
    // In this order, a node that becomes active meanwhile shows either its start or its claim.
    let report = recoveries::own_report(node, nonce).await.unwrap_or_default();
    let cluster = node.raft.identity().cluster().filter(|_| !node.runtime.is_rehearsal()).ok_or(Error::Sealed)?;
    let is_retired = node.is_self_removed() || node.seal_record().await?.is_some();
    // A member that lags may lack the key of a snapshot that its cluster has restored.
    let is_current = async || matches!(timeout(ANSWER_DEADLINE / 2, node.state.linearize()).await, Ok(Ok(_)));
    let may_serve = node.raft.has_leader() && !is_retired && is_current().await;
    let leader = node.raft.leader().filter(|_| may_serve).and_then(|leader| node.raft.member_map().remove(&leader));
    let (mut claim, began) = (None, node.runtime.clock.boot());
    // The read index of this call is the confirmation by a quorum.
    if let Ok(unsealed) = node.require_unsealed_active().await
        && let Some(record) = present_record(node, &unsealed).await?.filter(|record| record.stopped_by.is_none())
    {
        record_service(node, began);
        let own =
            Claim::new(own_profile(node, &unsealed, &record).await?, record.first_served, node.runtime.clock.now());
        let signature = SignatureBytes::sign(unsealed.secrets.cluster_key.signing_key(), &own.signed_bytes(nonce));
        claim = (apply(node, Event::Tick) == Standing::Free).then(|| (Box::new(own), signature));
    }
    let (leader, keys) = (leader.map(|leader| leader.address), node.trusted_keys().await?);
    let answer = Answer::Member(MemberAnswer { cluster_id: cluster.id, keys, leader, is_retired, claim });
    Ok(report.map_or_else(|| encode(&answer), |report| encode(&(&answer, report))))
}

/// Returns the incarnation of the node at an address, its answer, and the bytes that follow.
pub(super) async fn ask(node: &Node, at: &str, nonce: &Nonce) -> Result<(Incarnation, Answer, Vec<u8>), DialError> {
    let unreachable = |reason: String| DialError::Unreachable { address: at.into(), reason };
    let asked = node.raft.transport().ask_about_cluster(at, Bytes::copy_from_slice(nonce), ANSWER_DEADLINE);
    let asked = timeout(ANSWER_DEADLINE, asked).await;
    let (incarnation, body) = asked.map_err(|_| unreachable("no answer in time".into()))??;
    let (answer, rest) = postcard::take_from_bytes(&body).map_err(|error| unreachable(error.to_string()))?;
    Ok((incarnation, answer, rest.to_vec()))
}

/// Gives the answers of another cluster to the state machine. Returns whether the round must be repeated. Only a leader has a
/// `round`: the cluster key, its profile, and whether it is starting.
pub(super) async fn ask_cluster(node: &Node, mut address: String, round: Option<(&PublicKey, &Profile, bool)>) -> bool {
    let (nonce, mut must_repeat) = (node.runtime.entropy.bytes(), false);
    // The second question goes to the leader.
    for _ in 0..2 {
        let Ok((other, Answer::Member(answer), rest)) = ask(node, &address, &nonce).await else { break };
        let report = recoveries::verify_report(node, &rest, &nonce);
        must_repeat |= recoveries::judge_report(node, (other, &address), report.as_ref()).await;
        let Some((key, own, is_starting)) = round else { break };
        if let Some((claim, _)) = answer.claim.filter(|(claim, proof)| proof.verify(key, &claim.signed_bytes(&nonce))) {
            let theirs = claim.into_profile(report.map_or(0, |report| report.lost_members.len()));
            apply(node, Event::Compared(own, &theirs, is_starting));
            break;
        }
        let Some(leader) = answer.leader.filter(|_| answer.keys.contains(key)) else { break };
        address = leader;
    }
    must_repeat
}

async fn own_profile(node: &Node, unsealed: &UnsealedKeys, record: &ServiceRecord) -> Result<Profile> {
    let outlived = node.relatives.state.lock().machine.outlived();
    Ok(Profile {
        founding: record.founding.clone(),
        cluster_id: unsealed.secrets.cluster.cluster_id.clone(),
        replaced: node.replaced_cluster_ids().await?,
        lost_members: record.lost_members.len(),
        outlived,
        has_vacancy: Some(node.raft.transport().has_vacancy()),
    })
}

/// Returns the record as it should be stored; `None` if this cluster keeps none.
async fn present_record(node: &Node, unsealed: &UnsealedKeys) -> Result<Option<ServiceRecord>> {
    if node.runtime.is_rehearsal() || node.raft.state().mode() == holdfast_raft::sites::Mode::Secondary {
        return Ok(None);
    }
    let (init, now) = (&unsealed.secrets.cluster, node.runtime.clock.now());
    let (founding, key) = (init.cluster_id.clone(), Some(unsealed.secrets.cluster_key.public()));
    let new =
        |time| ServiceRecord { founding, key, first_served: time, serves_since: time, ..ServiceRecord::default() };
    Ok(Some(match service_record(node).await? {
        None => new(init.created.min(now)),
        Some(stored) if stored.key.is_none() => ServiceRecord { key, first_served: now, serves_since: now, ..stored },
        // The cluster has restored the snapshot of another one.
        Some(stored) if stored.key != key => new(now),
        Some(stored) => stored,
    }))
}

/// Runs before a node becomes active. After a break, it asks the relatives before the cluster serves again.
pub(crate) async fn check_before_service(node: &Node, term: u64) -> Result<()> {
    detect_freeze(node);
    // The previous active node may have stopped the cluster.
    node.load_lineage().await?;
    let began = node.runtime.clock.boot();
    let machine = node.relatives.state.lock().machine.clone();
    let (has_break, has_outage) = (machine.has_break(began), machine.has_outage(began));
    // A sealed node meets its targets all the time. An unsealed one may have been frozen or cut off until now.
    let must_ask_all = has_break && (recoveries::announce_start(node, term).await || has_outage);
    let targets = if must_ask_all { node.targets() } else { Vec::new() };
    let targets: Vec<String> = targets.into_iter().flat_map(|target| target.addresses).collect();
    let strangers = node.relatives.state.lock().strangers.clone();
    let addresses = strangers.into_iter().chain(targets.clone()).filter(|_| has_break).collect();
    let hellos: Vec<_> = targets.iter().filter(|_| has_outage).map(|address| node.discover_member(address)).collect();
    let round = compare(node, term, addresses, has_break);
    match join(round, timeout(ANSWER_DEADLINE, join_all(hellos))).await.0 {
        Err(error @ (Error::Unknown(_) | Error::Conflict | Error::Standby | Error::Sealed)) => return Err(error),
        // A cluster with full disks must still serve reads.
        Err(error) => tracing::warn!(%error, "could not record the founding of the cluster, will retry"),
        Ok(()) => {}
    }
    let has_frozen = node.runtime.clock.boot().saturating_sub(began) >= BREAK;
    if has_frozen || node.is_self_removed() || node.may_have_successor() { Err(Error::Standby) } else { Ok(()) }
}

/// Keeps the record current and asks the strangers while this node is active, until it stops.
pub(super) async fn ask_while_active(node: &Node) {
    loop {
        let _ = timeout(ASK_INTERVAL, node.relatives.news.notified()).await;
        let round = async {
            let strangers = node.relatives.state.lock().strangers.clone();
            match node.active_term() {
                Some(term) => compare(node, term, strangers, false).await,
                None => removed::release_notices(node).await,
            }
        };
        if let Err(error) = round.await {
            tracing::debug!(%error, "could not compare this cluster with its relatives, will retry");
        }
    }
}

async fn compare(node: &Node, term: u64, mut addresses: BTreeSet<String>, is_starting: bool) -> Result<()> {
    let unsealed = &node.require_unsealed().await?;
    let removed = node.relatives.state.lock().removed.unasked();
    if let Some(record) = present_record(node, unsealed).await? {
        addresses.extend(removed.iter().map(|(_, address)| address.clone()));
        plant!("relatives-not-asked", let addresses = BTreeSet::<String>::new());
        let (key, own) = (unsealed.secrets.cluster_key.public(), own_profile(node, unsealed, &record).await?);
        apply(node, Event::Round);
        let questions: Vec<_> =
            addresses.into_iter().map(|at| ask_cluster(node, at, Some((&key, &own, is_starting)))).collect();
        let must_repeat = join_all(questions).await.contains(&true);
        let standing = apply(node, Event::Tick);
        if standing != Standing::Stopping && (must_repeat || standing != Standing::Free) {
            tokio::time::sleep(PAUSE).await;
            return Err(Error::Standby);
        }
        let winner = node.relatives.state.lock().machine.winner.clone();
        let stored = store_record(node, unsealed, term, winner.clone()).await;
        // A cluster with full disks must stop too. Its next leader decides again.
        if winner.is_some() && matches!(&stored, Err(error) if *error != Error::Conflict) {
            apply(node, Event::StopFailed);
        }
        stored?;
    }
    node.relatives.state.lock().removed.addresses.extend(removed.iter().map(|(id, _)| (*id, None)));
    Ok(())
}

async fn store_record(node: &Node, unsealed: &UnsealedKeys, term: u64, winner: Option<String>) -> Result<()> {
    let (key, mut txn) = (lineage::key(SERVICE), node.state.begin_job(unsealed, NamespaceId::ROOT, term));
    let stored = txn.raw_txn().get(&key).await?.map(|found| found.value);
    let Some(mut record) = present_record(node, unsealed).await? else { return Ok(()) };
    record.stopped_by = record.stopped_by.or(winner);
    let value = codec::encode(&record);
    if stored.as_ref() == Some(&value) {
        return Ok(());
    }
    txn.raw_txn().allow_disk_reserve();
    txn.raw_txn().put_plain(key, value);
    node.state.commit(txn).await?;
    node.load_lineage().await
}
