//! Recovers a cluster that has lost its quorum permanently (protocol.md, section 6). It runs on one stopped node. The
//! lost members are removed from the membership in the node's log, and the node gets a new incarnation, so that no
//! lost member confuses it with the old one. Members that still answer stay, first as learners. The lost members are
//! put on the list of removed members: if one of them comes back, it learns that it was removed, and stays out of the
//! cluster.
//!
//! After the recovery every entry in this node's log counts as committed. So the recovery must run on the node with
//! the longest log. It is refused if another reachable member has a longer log or was recovered already, or if the
//! reachable members are a quorum. In that case `peers.json` only gives the members' new addresses.
//!
//! An operator may follow a message on all nodes at once. So no message advises anything that lets a node recover alone.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use openraft::entry::RaftEntry;
use openraft::impls::leader_id_std::LeaderId;
use openraft::storage::{IOFlushed, RaftLogStorage, RaftStateMachine};
use openraft::vote::RaftVote;
use openraft::{EntryPayload, Membership, RaftLogReader};

use crate::command::{Batch, Command, CommandBody, Write};
use crate::data_dir::{self, DataDir, Setup, StartError};
use crate::lineage::{self, SERVICE, ServiceRecord};
use crate::peers_file::{self, ListedPeer};
use crate::survivors::{self, PeerReply, Search};
use crate::transport::{REMOVED, Transport};
use crate::types::{Entry, Incarnation, LogEndDisplay, LogId, Member, Vote};
use holdfast_base::records::schema::{self, Kind as Record};
use holdfast_base::records::{codec, plain};
use holdfast_base::runtime::{Pool, Runtime};

pub use crate::survivors::RecoveryHost;

/// The file in which operators list the remaining nodes, as with Vault and OpenBao: `{"id": NODE_ID, "address": ADDRESS}`
/// for each node. The same file is on each of these nodes.
pub const PEERS: &str = "raft/peers.json";

/// The end of each message that asks for another `peers.json`.
const SAME_FILE: &str =
    "All remaining nodes need the same file: nodes that list only themselves become separate clusters";

/// The result of a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecoveryOutcome {
    /// This node is the only voter now.
    Done {
        /// Labels of the lost members, which were removed.
        removed: Vec<String>,
        /// Labels of the members that answer and stay.
        kept: Vec<String>,
    },
    /// This node was already the only voter.
    Alone,
    /// The reachable voters are a quorum, so no recovery is needed.
    Quorum,
    /// Another node, which has a longer log, continues the cluster and adds this one.
    Elsewhere { label: String },
}

/// A program without join targets and without an API.
pub(crate) struct NoHost;

impl RecoveryHost for NoHost {}

/// The result of asking the other members.
enum Answers {
    Quorum,
    Minority(BTreeMap<Incarnation, PeerReply>),
}

/// The cluster's membership and epoch, from the whole log, including entries that may not be committed.
struct LatestMembership {
    membership: Membership<Incarnation, Member>,
    /// The state's epoch after the whole log has been applied.
    epoch: u64,
    /// The epoch before, if the last command that raises it is a secondary's copy: only `apply` knows whether its checks
    /// hold.
    or_epoch: Option<u64>,
    /// The record of the seal. It is only shown, so it may come from a batch whose checks fail.
    seal: Option<Bytes>,
    /// The [`ServiceRecord`].
    service: Option<Bytes>,
}

/// Runs the recovery of `peers.json` before [`Raft::start`](crate::Raft::start), which otherwise runs it without a host.
///
/// # Errors
/// If the file is unusable, the recovery is refused, or the data directory cannot be used.
#[inline(never)]
pub fn apply_peers_file<'a>(
    runtime: &'a Runtime,
    setup: &'a Setup,
    host: &'a dyn RecoveryHost,
) -> BoxFuture<'a, Result<(), StartError>> {
    Box::pin(async move {
        let _lock = data_dir::lock_data_dir(runtime, &setup.options.data_dir).await?;
        recover_if_requested(runtime, setup, host).await
    })
}

/// Makes a stopped node the only voter of its cluster. It also looks for members at the targets of `host`.
///
/// # Errors
/// If the node is running, if there is a quorum or a longer log elsewhere, or if the data directory cannot be used.
// The future is boxed so that this crate compiles it, and not the crate that awaits it.
#[inline(never)]
pub fn recover_stopped_node<'a>(
    runtime: &'a Runtime,
    setup: &'a Setup,
    host: &'a dyn RecoveryHost,
) -> BoxFuture<'a, Result<RecoveryOutcome, StartError>> {
    Box::pin(async move {
        let _lock = data_dir::lock_data_dir(runtime, &setup.options.data_dir).await?;
        recover(runtime, setup, None, host).await
    })
}

/// Runs the recovery if the data directory contains `peers.json`.
pub(crate) async fn recover_if_requested(
    runtime: &Runtime,
    setup: &Setup,
    host: &dyn RecoveryHost,
) -> Result<(), StartError> {
    let path = setup.options.data_dir.join(PEERS);
    let failed = |error: &dyn std::fmt::Display| StartError::Recover(format!("{}: {error}", path.display()));
    let Some(file) = runtime.disk.read_if_exists(&path).await.map_err(|error| failed(&error))? else { return Ok(()) };
    let listed = peers_file::parse(&file, &setup.advertise).map_err(|error| failed(&error))?;
    if !listed.iter().any(|peer| peer.label == setup.label) {
        let label = &setup.label;
        return Err(failed(&format!(
            "it does not list this node, whose node_id is {label:?}. Correct the file, or delete it here. {SAME_FILE}"
        )));
    }
    let recovered = recover(runtime, setup, Some(&listed), host).await?;
    match recovered {
        RecoveryOutcome::Quorum => tracing::warn!(
            "a quorum answers, so all members stay: stored their addresses, removing {}. Remove lost members with \
             `operator raft remove-peer`",
            path.display()
        ),
        _ => tracing::warn!(?recovered, "recovery without a quorum has finished, removing {}", path.display()),
    }
    for ListedPeer { label, .. } in listed.iter().filter(|peer| peer.non_voter) {
        tracing::warn!("{PEERS}: non_voter has no effect: if {label:?} votes, use `operator raft demote`");
    }
    remove_peers_file(runtime, setup).await.map(drop)
}

/// Removes `peers.json` durably, because it would start a recovery at a later start. Returns whether it existed.
async fn remove_peers_file(runtime: &Runtime, setup: &Setup) -> Result<bool, StartError> {
    let path = setup.options.data_dir.join(PEERS);
    let failed = |error: io::Error| StartError::Recover(format!("{}: {error}", path.display()));
    let exists = runtime.disk.read_if_exists(&path).await.map_err(failed)?.is_some();
    if exists {
        runtime.disk.remove(&path).await.map_err(failed)?;
        runtime.disk.sync_dir(path.parent().unwrap_or(&path)).await.map_err(failed)?;
    }
    Ok(exists)
}

/// Returns a refusal that the next start must not retry. Its message says what has happened to `peers.json`.
async fn refuse_and_remove_peers_file(runtime: &Runtime, setup: &Setup, reason: &str) -> StartError {
    StartError::Recover(match remove_peers_file(runtime, setup).await {
        Ok(false) => reason.to_string(),
        Ok(true) => format!("{reason}. {PEERS} was deleted, so the next start attempts no recovery"),
        Err(error) => format!("{reason}. Delete {PEERS} before the next start; this node could not ({error})"),
    })
}

/// `file` has the entries of `peers.json`, if that file has started the recovery.
async fn recover(
    runtime: &Runtime,
    setup: &Setup,
    file: Option<&[ListedPeer]>,
    host: &dyn RecoveryHost,
) -> Result<RecoveryOutcome, StartError> {
    let mut stored = DataDir::open(runtime, setup).await?;
    let recovered = recover_data_dir(runtime, setup, &mut stored, file, host).await;
    stored.log.shutdown().await;
    // Closing a database waits for its threads, so it runs on another thread.
    runtime.offload.run(Pool::State, move || drop(stored)).await;
    recovered
}

async fn recover_data_dir(
    runtime: &Runtime,
    setup: &Setup,
    stored: &mut DataDir,
    file: Option<&[ListedPeer]>,
    host: &dyn RecoveryHost,
) -> Result<RecoveryOutcome, StartError> {
    let refused = |text: String| Err(StartError::Recover(text));
    let latest = stored.latest_membership().await.map_err(unreadable_error)?;
    let own = stored.identity.incarnation();
    let voters: BTreeSet<Incarnation> = latest.membership.voter_ids().collect();
    if voters.is_empty() {
        let advice = file.map(|_| format!(": delete {PEERS} here, and let it join the recovered cluster"));
        let advice = advice.unwrap_or_default();
        return refused(format!("this node belongs to no cluster, so there is nothing to recover{advice}"));
    }
    if voters.iter().eq([&own]) && !latest.is_stopped_by_relative() {
        return Ok(RecoveryOutcome::Alone);
    }
    let others: BTreeMap<Incarnation, Member> =
        latest.membership.nodes().filter(|(id, _)| **id != own).map(|(id, member)| (*id, member.clone())).collect();
    // A node without a grant continues an interrupted attempt. It does not ask the other members again, because they
    // would no longer answer it.
    let here = match stored.identity.cluster() {
        None => BTreeMap::new(),
        Some(_) if voters.iter().eq([&own]) => BTreeMap::new(),
        Some(_) => match query_members(runtime, setup, stored, &latest, &others, file, host).await? {
            Answers::Quorum => return Ok(RecoveryOutcome::Quorum),
            Answers::Minority(replies) => replies,
        },
    };
    let end = stored.log.last();
    let ahead = here
        .iter()
        .filter(|(id, peer_reply)| peer_reply.end > end || peer_reply.recovers && peer_reply.end == end && **id > own);
    if let Some((id, peer_reply)) = ahead.max_by_key(|(id, peer_reply)| (peer_reply.end, **id)) {
        let label = others.get(id).map_or_else(String::new, |member| member.label.clone());
        if peer_reply.recovers {
            return Ok(RecoveryOutcome::Elsewhere { label });
        }
        let reason = format!(
            "{label} has a longer log (up to {}, here up to {}). Stop {label} and run the recovery there",
            LogEndDisplay(peer_reply.end),
            LogEndDisplay(end)
        );
        // The operator stops that member next. If a supervisor restarted this node then, both would recover.
        return Err(refuse_and_remove_peers_file(runtime, setup, &reason).await);
    }
    let (kept, gone): (BTreeMap<_, _>, BTreeMap<_, _>) = others.into_iter().partition(|(id, _)| here.contains_key(id));
    let labels =
        |members: &BTreeMap<Incarnation, Member>| members.values().map(|member| member.label.clone()).collect();
    let recovered = RecoveryOutcome::Done { removed: labels(&gone), kept: labels(&kept) };
    let before = Member { label: setup.label.clone(), public_key: stored.identity.public_key(), ..Member::default() };
    // The identity is reset first: if the node stops here it has no grant, and the next attempt continues from there.
    stored.identity.reset().await?;
    let gone: BTreeMap<_, _> = gone.into_iter().chain([(own, before)]).collect();
    let lost: Vec<Incarnation> = gone.keys().copied().collect();
    let mut writes = removal_writes(gone);
    let recovery = Some((end.map_or(0, |id| id.index), runtime.clock.now()));
    // Otherwise a clone that still runs would count as the successor of this cluster.
    let (key, founding) = (lineage::key(SERVICE), runtime.entropy.uuid());
    let before = latest.service.as_ref().and_then(|value| codec::decode::<ServiceRecord>(&key, value).ok());
    let ServiceRecord { mistakes, mut lost_members, .. } = before.unwrap_or_default();
    lost_members.extend(lost);
    let service = ServiceRecord { founding, recovery, mistakes, lost_members, ..ServiceRecord::default() };
    writes.push(Write::Put { key, value: codec::encode(&service) });
    let epochs = latest.or_epoch.into_iter().chain([latest.epoch]).collect();
    stored.append_membership(&setup.advertise, epochs, kept, writes).await.map_err(unreadable_error)?;
    Ok(recovered)
}

/// Asks the other members for the ends of their logs. Only the member itself can answer that.
async fn query_members(
    runtime: &Runtime,
    setup: &Setup,
    stored: &DataDir,
    latest: &LatestMembership,
    others: &BTreeMap<Incarnation, Member>,
    file: Option<&[ListedPeer]>,
    host: &dyn RecoveryHost,
) -> Result<Answers, StartError> {
    let listed = find_listed_members(file.unwrap_or_default(), &setup.label, others)?;
    let listeners = data_dir::bind_cluster_port(runtime, setup.listen.clone()).await?;
    let identity = stored.identity.clone();
    let transport = Transport::start(runtime, identity, listeners, &setup.advertise, setup.transport.clone()).await;
    let transport = transport.map_err(StartError::Transport)?;
    transport.set_log_position(stored.log.recovered_position().1, stored.log.last());
    transport.set_members(others.clone());
    survivors::serve_log_end(&transport, &stored.log, true);
    // The addresses are stored, because the file is deleted before a member that starts later has answered.
    let addresses = listed.iter().filter_map(|(id, peer)| Some((*id, peer.address.clone()?))).collect();
    if let Err(error) = transport.address_book().store_listed_addresses(addresses).await {
        transport.shutdown().await;
        return Err(StartError::Transport(error));
    }
    let seal = latest.seal.as_ref().and_then(|value| codec::decode(&seal_key(), value).ok());
    host.set_seal_config(seal.as_ref());
    let (membership, listed) = (&latest.membership, &listed.into_keys().collect());
    let search = Search { transport: &transport, host, membership, others, listed, end: stored.log.last() };
    let survivors = search.run(&runtime.clock).await;
    transport.shutdown().await;

    let refuse_once = async |reason: &str| Err(refuse_and_remove_peers_file(runtime, setup, reason).await);
    if transport.is_removed() {
        return refuse_once(REMOVED).await;
    }
    if let Some(address) = search.recovered_peer() {
        // Removed nodes that start together may be a quorum of the old members.
        let reason = format!(
            "the node at {address} has already been recovered, and is still sealed: unseal it, or stop it if it belongs \
             to another cluster. If `operator raft list-peers` there shows this node, start this node without a \
             recovery. If not, move its data directory aside first"
        );
        return refuse_once(&reason).await;
    }
    if search.has_quorum(&survivors) {
        return Ok(Answers::Quorum);
    }
    if let Some(label) = &survivors.newer {
        let reason = format!(
            "{label} has joined the cluster after this node's last entry. Start this node without a recovery. If the \
             cluster then has no quorum, run the recovery there"
        );
        return refuse_once(&reason).await;
    }
    if let Some((address, reason)) = search.refusal(&survivors) {
        return Err(StartError::Recover(format!("the member at {address} answers: {reason}")));
    }
    let missing = search.missing(&survivors);
    if !missing.is_empty() {
        return Err(StartError::Recover(format!(
            "{PEERS} lists members that do not answer: {}. Start them too, or correct their addresses. Leave a member \
             out only if its data is lost. {SAME_FILE}",
            search.describe(&missing)
        )));
    }
    // This comes after the shutdown, because a member that connects at the last moment may be recovering too.
    let met = transport.peers().into_iter().filter(|peer| peer.knows.is_some()).map(|peer| peer.incarnation);
    if let Some(member) = met.filter(|id| !survivors.replies.contains_key(id)).find_map(|id| others.get(&id)) {
        let reason = format!(
            "{} is running but does not report the end of its log: stop it if it is lost \
             permanently. If it has only just started, repeat the recovery",
            member.label
        );
        return refuse_once(&reason).await;
    }
    Ok(Answers::Minority(survivors.replies))
}

/// Returns the entry of each other member that `peers.json` lists. During a replacement, two members have one label.
fn find_listed_members<'a>(
    file: &'a [ListedPeer],
    own_label: &str,
    others: &BTreeMap<Incarnation, Member>,
) -> Result<BTreeMap<Incarnation, &'a ListedPeer>, StartError> {
    let labels: BTreeSet<&str> = others.values().map(|member| member.label.as_str()).chain([own_label]).collect();
    if let Some(ListedPeer { label, .. }) = file.iter().find(|peer| !labels.contains(peer.label.as_str())) {
        return Err(StartError::Recover(format!(
            "{PEERS} lists {label:?}, which is not a member: this node knows {labels:?}. Correct the id; a new node is \
             not listed, but joins later. If it has joined while this node was down, delete the file here. {SAME_FILE}"
        )));
    }
    let entry_of = |member: &Member| file.iter().find(|peer| peer.label == member.label && peer.label != own_label);
    Ok(others.iter().filter_map(|(id, member)| Some((*id, entry_of(member)?))).collect())
}

fn removal_writes(gone: BTreeMap<Incarnation, Member>) -> Vec<Write> {
    let removals = gone.into_iter().map(|(id, Member { label, public_key, .. })| Write::Put {
        key: schema::key(Record::Removed, &id.to_be_bytes()),
        value: codec::encode(&plain::RemovedMember { label, public_key }),
    });
    removals.collect()
}

fn seal_key() -> Bytes {
    schema::key(Record::SealConfig, b"")
}

impl DataDir {
    async fn latest_membership(&mut self) -> io::Result<LatestMembership> {
        let (applied, membership) = self.machine.applied_state().await?;
        let seal = self.state.get(&seal_key()).await?.map(|stored| stored.value);
        let service = self.state.get(&lineage::key(SERVICE)).await?.map(|stored| stored.value);
        let membership = membership.membership().clone();
        let mut latest = LatestMembership { membership, epoch: self.state.epoch(), or_epoch: None, seal, service };
        let end = self.log.last().map_or(0, |id| id.index + 1);
        let mut next = applied.map_or(0, |id| id.index + 1);
        while next < end {
            let entries = self.log.limited_get_log_entries(next, end).await?;
            let Some(last) = entries.last() else { break };
            next = last.log_id.index + 1;
            entries.into_iter().for_each(|entry| latest.apply_entry(entry));
        }
        Ok(latest)
    }

    /// Appends the new membership, in a new term, and then the writes for each possible epoch.
    async fn append_membership(
        &mut self,
        address: &str,
        epochs: Vec<u64>,
        mut nodes: BTreeMap<Incarnation, Member>,
        writes: Vec<Write>,
    ) -> io::Result<()> {
        let own = self.identity.incarnation();
        let (label, public_key) = (self.identity.label(), self.identity.public_key());
        nodes.insert(own, Member { label, address: address.to_string(), public_key });
        let membership = Membership::new(vec![BTreeSet::from([own])], nodes).map_err(io::Error::other)?;
        let (last, (_, voted)) = (self.log.last(), self.log.recovered_position());
        let term = voted.max(last.map_or(0, |id| id.leader_id.term)) + 1;
        self.log.save_vote(&Vote::from_leader_id(LeaderId { term, voted_for: own }, false)).await?;
        let first = last.map_or(0, |id| id.index + 1);
        let id = |index| LogId { leader_id: term.into(), index };
        let mut entries = vec![Entry::new(id(first), EntryPayload::Membership(membership))];
        let mut end = first;
        for epoch in epochs {
            end += 1;
            let removal = CommandBody::Batch(Batch { epoch, writes: writes.clone(), ..Batch::default() });
            entries.push(Entry::new(id(end), EntryPayload::Normal(Command::encode(&removal))));
        }
        self.log.append(entries, IOFlushed::noop()).await?;
        self.log.sync_to(end).await
    }
}

impl LatestMembership {
    fn is_stopped_by_relative(&self) -> bool {
        let record = self.service.as_ref().and_then(|value| codec::decode(&lineage::key(SERVICE), value).ok());
        record.is_some_and(|record: ServiceRecord| record.stopped_by.is_some())
    }

    fn apply_entry(&mut self, entry: Entry) {
        match entry.payload {
            EntryPayload::Membership(membership) => self.membership = membership,
            EntryPayload::Normal(command) if command.replaces_state() => {
                // A restore that was proposed in another epoch does nothing.
                if let Some(body) = command.decode().ok().filter(|body| body.epoch() == Some(self.epoch)) {
                    self.or_epoch = matches!(body, CommandBody::Adopt(_)).then_some(self.epoch);
                    self.epoch += 1;
                }
            }
            // The state on disk is as old as its last flush, which may be before the initialization.
            EntryPayload::Normal(command) => {
                let batches = match command.decode() {
                    Ok(CommandBody::Batch(batch)) => vec![batch],
                    Ok(CommandBody::Group(batches)) => batches,
                    _ => return,
                };
                let (seal, service) = (seal_key(), lineage::key(SERVICE));
                for write in batches.into_iter().flat_map(|batch| batch.writes) {
                    match write {
                        Write::Put { key, value } if key == seal => self.seal = Some(value),
                        Write::Put { key, value } if key == service => self.service = Some(value),
                        _ => {}
                    }
                }
            }
            EntryPayload::Blank => {}
        }
    }
}

fn unreadable_error(error: io::Error) -> StartError {
    StartError::Recover(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Raft;
    use crate::sites::{InstallCopy, Position, SiteWrites};
    use crate::staged::StagedFile;
    use crate::state::SetHash;
    use crate::testing::{Voter, cluster, setup_at, wait_until};
    use holdfast_base::runtime::UnixTime;
    use holdfast_base::runtime::mem_disk::MemDisk;

    #[tokio::test(start_paused = true)]
    async fn a_running_quorum_prevents_a_recovery() {
        let [_a, _b, c] = cluster().await;
        c.raft.stop().await;
        assert_eq!(recover_stopped_node(&c.runtime, &c.setup, &NoHost).await.unwrap(), RecoveryOutcome::Quorum);
    }

    #[tokio::test(start_paused = true)]
    async fn a_running_member_with_a_longer_log_prevents_a_recovery() {
        let [a, b, c, d] = cluster().await;
        b.raft.stop().await;
        a.raft.propose(CommandBody::Noop).await.unwrap();
        c.raft.stop().await;
        d.raft.stop().await;
        let refused = recover_stopped_node(&b.runtime, &b.setup, &NoHost).await.unwrap_err();
        assert!(refused.to_string().ends_with("Stop a and run the recovery there"), "{refused}");

        let path = b.setup.options.data_dir.join(PEERS);
        b.runtime.disk.replace(&path, r#"[{"id": "b"}]"#.into()).await.unwrap();
        let refused = Raft::start(&b.runtime, b.setup.clone()).await.err().expect("a has a longer log");
        assert!(refused.to_string().contains("the recovery there. raft/peers.json was deleted"), "{refused}");
        assert_eq!(b.memory.bytes(&path), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_recovered_node_prevents_a_recovery_but_an_emptied_one_does_not() {
        let [a, b] = cluster().await;
        a.raft.stop().await;
        b.raft.stop().await;
        recover_stopped_node(&a.runtime, &a.setup, &NoHost).await.unwrap();
        let sealed = Raft::start(&a.runtime, a.setup.clone()).await.unwrap();
        let refused = recover_stopped_node(&b.runtime, &b.setup, &NoHost).await.unwrap_err();
        assert!(refused.to_string().contains("a:8201 has already been recovered"), "{refused}");

        sealed.stop().await;
        let emptied = Runtime { disk: MemDisk::new().disk(), ..a.runtime.clone() };
        let _joining = Raft::start(&emptied, a.setup.clone()).await.unwrap();
        let done = RecoveryOutcome::Done { removed: vec!["a".into()], kept: Vec::new() };
        assert_eq!(recover_stopped_node(&b.runtime, &b.setup, &NoHost).await.unwrap(), done);
    }

    /// A file that stayed would start another recovery at a later start.
    #[tokio::test(start_paused = true)]
    async fn a_peers_file_is_used_once() {
        let [a, b] = cluster().await;
        a.raft.stop().await;
        b.raft.stop().await;
        let path = a.setup.options.data_dir.join(PEERS);
        a.runtime.disk.replace(&path, r#"[{"id": "a"}]"#.into()).await.unwrap();
        let raft = Raft::start(&a.runtime, a.setup.clone()).await.unwrap();
        wait_until("it is the only voter", || raft.is_voter() && raft.is_alone()).await;
        assert_eq!(a.memory.bytes(&path), None);
    }

    struct Targets(&'static [&'static str]);

    impl RecoveryHost for Targets {
        fn target_addresses(&self) -> Vec<String> {
            self.0.iter().map(ToString::to_string).collect()
        }
    }

    /// Stops a node, and returns its settings for the address `new-LABEL:8201`.
    async fn stop_and_move(voter: &Voter) -> Setup {
        voter.raft.stop().await;
        setup_at(&voter.setup.label, &format!("new-{}", voter.setup.label))
    }

    /// Writes a `peers.json` with the new addresses of these nodes.
    async fn write_file(voter: &Voter, labels: &[&str]) {
        let entry = |label: &&str| serde_json::json!({ "id": label, "address": format!("new-{label}:8201") });
        let text = labels.iter().map(entry).collect::<serde_json::Value>().to_string();
        voter.runtime.disk.replace(&voter.setup.options.data_dir.join(PEERS), text.into()).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn listed_addresses_outlast_the_file() {
        let [a, b, c] = cluster().await;
        let moved = [stop_and_move(&a).await, stop_and_move(&b).await, stop_and_move(&c).await];
        write_file(&a, &["a", "b", "c"]).await;
        let _b = Raft::start(&b.runtime, moved[1].clone()).await.unwrap();
        Raft::start(&a.runtime, moved[0].clone()).await.unwrap().stop().await;
        assert_eq!(a.memory.bytes(&a.setup.options.data_dir.join(PEERS)), None);

        let restarted = Raft::start(&a.runtime, moved[0].clone()).await.unwrap();
        let _c = Raft::start(&c.runtime, moved[2].clone()).await.unwrap();
        wait_until("a finds c", || restarted.transport().peer(c.id()).is_some_and(|peer| peer.connected)).await;
        assert_eq!((restarted.identity().incarnation(), restarted.member_map().len()), (a.id(), 3));
    }

    #[tokio::test(start_paused = true)]
    async fn survivors_that_start_a_minute_apart_choose_one_node() {
        let [a, b, c, d, e] = cluster().await;
        let moved = [stop_and_move(&a).await, stop_and_move(&b).await];
        for lost in [&c, &d, &e] {
            lost.raft.stop().await;
        }
        let start_after = async |seconds, voter: &Voter, setup: &Setup| {
            write_file(voter, &["a", "b"]).await;
            tokio::time::sleep(std::time::Duration::from_secs(seconds)).await;
            apply_peers_file(&voter.runtime, setup, &Targets(&["new-a:8201", "new-b:8201"])).await.unwrap();
            Raft::start(&voter.runtime, setup.clone()).await.unwrap()
        };
        let (first, second) = tokio::join!(start_after(0, &a, &moved[0]), start_after(60, &b, &moved[1]));
        let mut members = [first.member_map().len(), second.member_map().len()];
        members.sort_unstable();
        assert_eq!(members, [2, 5], "one node has recovered, and keeps the other");
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_at_a_target_is_not_lost() {
        let [a, b, c] = cluster().await;
        a.raft.stop().await;
        c.raft.stop().await;
        let _b = Raft::start(&b.runtime, stop_and_move(&b).await).await.unwrap();
        let recovered = recover_stopped_node(&a.runtime, &a.setup, &Targets(&["new-b:8201"])).await;
        assert_eq!(recovered.unwrap(), RecoveryOutcome::Quorum);
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_that_refuses_at_a_target_is_not_lost() {
        let [a, b, c] = cluster().await;
        a.raft.stop().await;
        c.raft.stop().await;
        let moved = Raft::start(&b.runtime, stop_and_move(&b).await).await.unwrap();
        let later_start = crate::address_book::StartInfo { counter: 100, nonce: 1, term: 1 };
        moved
            .transport()
            .address_book()
            .check_start(a.id(), later_start, Some(LogId { leader_id: 9_u64.into(), index: 99 }))
            .unwrap();
        let refused = recover_stopped_node(&a.runtime, &a.setup, &Targets(&["new-b:8201"])).await.unwrap_err();
        assert!(
            refused.to_string().contains("the member at new-b:8201 answers: this directory is a copy"),
            "{refused}"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_file_stays_and_changes_nothing() {
        let [a, b] = cluster().await;
        a.raft.stop().await;
        b.raft.stop().await;
        for (labels, expected) in [
            (&["b"][..], r#"it does not list this node, whose node_id is "a""#),
            (&["a", "x"], r#"lists "x", which is not a member: this node knows {"a", "b"}"#),
            (&["a", "b"], r#"do not answer: "b" at b:8201 or new-b:8201"#),
        ] {
            write_file(&a, labels).await;
            let refused = Raft::start(&a.runtime, a.setup.clone()).await.err().expect(expected).to_string();
            assert!(refused.contains(expected) && refused.ends_with(SAME_FILE), "{refused}");
            assert!(remove_peers_file(&a.runtime, &a.setup).await.unwrap());
        }
        assert_eq!(Raft::start(&a.runtime, a.setup.clone()).await.unwrap().member_map().len(), 2);
    }

    #[test]
    fn only_a_copy_of_the_primary_leaves_the_epoch_in_doubt() {
        let file = StagedFile { hash: [7; 32], len: 9 };
        let restore = |epoch| CommandBody::Restore { epoch, file, foreign: false };
        let copy = |epoch| {
            let at = Position { reign: 1, term: 1, index: 1 };
            let site = SiteWrites { before: SetHash::default(), writes: Vec::new() };
            CommandBody::Adopt(Box::new(InstallCopy { epoch, turn: 0, file, at, current_at: UnixTime(1), site }))
        };
        let mut latest =
            LatestMembership { membership: Membership::default(), epoch: 4, or_epoch: None, seal: None, service: None };
        let mut epochs_after = |body: CommandBody| {
            let id = LogId { leader_id: 1_u64.into(), index: 1 };
            latest.apply_entry(Entry::new(id, EntryPayload::Normal(Command::encode(&body))));
            (latest.epoch, latest.or_epoch)
        };
        assert_eq!(epochs_after(restore(4)), (5, None));
        assert_eq!(epochs_after(copy(4)), (5, None), "a command of another epoch does nothing");
        assert_eq!(epochs_after(copy(5)), (6, Some(5)));
        assert_eq!(epochs_after(restore(6)), (7, None));
    }
}
