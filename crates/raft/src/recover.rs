//! Recovers a cluster that has lost its quorum permanently (protocol.md, section 6). It runs on one stopped node. The
//! lost members are removed from the membership in the node's log, and the node gets a new incarnation, so that no
//! lost member confuses it with the old one. Members that still answer stay, first as learners. The lost members are
//! put on the list of removed members: if one of them comes back, it learns that it was removed, and stays out of the
//! cluster.
//!
//! After the recovery every entry in this node's log counts as committed. So the recovery must run on the node with
//! the longest log. It is refused if another reachable member has a longer log or was recovered already, or if the
//! reachable members are a quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use openraft::entry::RaftEntry;
use openraft::impls::leader_id_std::LeaderId;
use openraft::storage::{IOFlushed, RaftLogStorage, RaftStateMachine};
use openraft::vote::RaftVote;
use openraft::{EntryPayload, Membership, RaftLogReader};
use serde::{Deserialize, Serialize};

use crate::Raft;
use crate::address_book::SignedPeer;
use crate::command::{Batch, Command, CommandBody, Write};
use crate::log::Log;
use crate::start::{self, DataDir, Setup, StartError};
use crate::transport::{MessageKind, REMOVED, Transport};
use crate::types::{Entry, Incarnation, LogEndDisplay, LogId, Member, Vote};
use holdfast_base::records::schema::{self, Kind as Record};
use holdfast_base::records::{codec, plain};
use holdfast_base::runtime::failpoint::mutant;
use holdfast_base::runtime::{Pool, Runtime};

/// The file in which operators list the remaining nodes, as with Vault and OpenBao: `{"id": NODE_ID}` for each node.
/// The same file is on each of these nodes.
pub const PEERS: &str = "raft/peers.json";

/// Time after which members that have not answered count as lost.
const PATIENCE: Duration = Duration::from_secs(5);

/// Time after which listed members that have not answered count as lost. It is longer because operators start the nodes
/// one after another.
const PATIENCE_LISTED: Duration = Duration::from_secs(120);

/// Deadline for one member's answer.
const DEADLINE: Duration = Duration::from_secs(1);

/// Pause between two attempts to ask the members.
const PAUSE: Duration = Duration::from_millis(250);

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

/// An entry of the file `peers.json`.
#[derive(Debug, Deserialize)]
struct PeersFileEntry {
    id: String,
}

/// The answer of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct PeerReply {
    end: Option<LogId>,
    /// Whether the member is being recovered too.
    recovers: bool,
}

/// The cluster's membership and epoch, from the whole log, including entries that may not be committed.
struct LatestMembership {
    membership: Membership<Incarnation, Member>,
    /// The state's epoch after the whole log has been applied.
    epoch: u64,
    /// The epoch before, if the last command that raises it is a secondary's copy: only `apply` knows whether its checks
    /// hold.
    or_epoch: Option<u64>,
}

/// Reports the end of this node's log to members that ask for it.
pub(crate) fn serve_log_end(transport: &Transport, log: &Log, recovers: bool) {
    let log = log.clone();
    transport.register(
        MessageKind::LogEnd,
        Arc::new(move |_, _| {
            let peer_reply = PeerReply { end: log.last(), recovers };
            Box::pin(async move {
                postcard::to_allocvec(&peer_reply).map(Bytes::from).map_err(|error| format!("the log's end: {error}"))
            })
        }),
    );
}

/// Runs the recovery if the data directory contains `peers.json`.
pub(crate) async fn recover_if_requested(runtime: &Runtime, setup: &Setup) -> Result<(), StartError> {
    let path = setup.options.data_dir.join(PEERS);
    let failed = |error: &dyn std::fmt::Display| StartError::Recover(format!("{}: {error}", path.display()));
    let Some(file) = runtime.disk.read_if_exists(&path).await.map_err(|error| failed(&error))? else { return Ok(()) };
    let listed: Vec<PeersFileEntry> = serde_json::from_slice(&file).map_err(|error| failed(&error))?;
    let (own, others): (Vec<_>, Vec<_>) = listed.into_iter().map(|one| one.id).partition(|id| *id == setup.label);
    if own.is_empty() {
        return Err(failed(&format!("it does not list this node, whose node_id is {:?}", setup.label)));
    }
    let recovered = recover(runtime, setup, &others).await?;
    tracing::warn!(?recovered, "recovery without a quorum has finished, removing {}", path.display());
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

impl Raft {
    /// Makes a stopped node the only voter of its cluster.
    ///
    /// # Errors
    /// If the node is running, if there is a quorum or a longer log elsewhere, or if the data directory cannot be used.
    // The future is boxed so that this crate compiles it, and not the crate that awaits it.
    #[inline(never)]
    pub fn recover<'a>(runtime: &'a Runtime, setup: &'a Setup) -> BoxFuture<'a, Result<RecoveryOutcome, StartError>> {
        Box::pin(Raft::lock_and_recover(runtime, setup))
    }

    async fn lock_and_recover(runtime: &Runtime, setup: &Setup) -> Result<RecoveryOutcome, StartError> {
        let _lock = start::lock_data_dir(runtime, &setup.options.data_dir).await?;
        recover(runtime, setup, &[]).await
    }
}

async fn recover(runtime: &Runtime, setup: &Setup, listed: &[String]) -> Result<RecoveryOutcome, StartError> {
    let mut stored = DataDir::open(runtime, setup).await?;
    let recovered = recover_data_dir(runtime, setup, &mut stored, listed).await;
    stored.log.shutdown().await;
    // Closing a database waits for its threads, so it runs on another thread.
    runtime.offload.run(Pool::State, move || drop(stored)).await;
    recovered
}

async fn recover_data_dir(
    runtime: &Runtime,
    setup: &Setup,
    stored: &mut DataDir,
    listed: &[String],
) -> Result<RecoveryOutcome, StartError> {
    let refused = |text: String| Err(StartError::Recover(text));
    let latest = stored.latest_membership().await.map_err(unreadable_error)?;
    let own = stored.identity.incarnation();
    let voters: BTreeSet<Incarnation> = latest.membership.voter_ids().collect();
    if voters.is_empty() {
        return refused("this node belongs to no cluster, so there is nothing to recover".into());
    }
    if voters.iter().eq([&own]) {
        return Ok(RecoveryOutcome::Alone);
    }
    let others: BTreeMap<Incarnation, Member> =
        latest.membership.nodes().filter(|(id, _)| **id != own).map(|(id, member)| (*id, member.clone())).collect();
    // A node without a grant continues an interrupted attempt. It does not ask the other members again, because they
    // would no longer answer it.
    let (here, silent) = match stored.identity.cluster() {
        Some(_) => query_members(runtime, setup, stored, &others, listed).await?,
        None => (BTreeMap::new(), None),
    };
    let answering = voters.iter().filter(|id| **id == own || here.contains_key(*id)).count();
    if answering * 2 > voters.len() {
        return Ok(RecoveryOutcome::Quorum);
    }
    if let Some(label) = silent {
        let reason = format!(
            "{label} is running but does not report the end of its log: start this release on it, or stop it if it is \
             lost permanently. If it has only just started, repeat the recovery"
        );
        return Err(refuse_and_remove_peers_file(runtime, setup, &reason).await);
    }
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
        if mutant("refused-recovery-repeats") {
            return refused(reason);
        }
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
    let gone = gone.into_iter().chain([(own, before)]).collect();
    stored
        .append_membership(&setup.advertise, latest.or_epoch.into_iter().chain([latest.epoch]).collect(), kept, gone)
        .await
        .map_err(unreadable_error)?;
    Ok(recovered)
}

/// Asks the other members for the ends of their logs. Only the member itself can answer that. Also returns a member
/// that is running but does not answer, such as one that runs release 9ed32c6.
async fn query_members(
    runtime: &Runtime,
    setup: &Setup,
    stored: &DataDir,
    others: &BTreeMap<Incarnation, Member>,
    listed: &[String],
) -> Result<(BTreeMap<Incarnation, PeerReply>, Option<String>), StartError> {
    let refused = |text: String| Err(StartError::Recover(text));
    if let Some(unknown) = listed.iter().find(|id| !others.values().any(|member| member.label == **id)) {
        return refused(format!("{PEERS} lists {unknown:?}, which is not a member"));
    }
    let listeners = start::bind_cluster_port(runtime, setup.listen.clone()).await?;
    let identity = stored.identity.clone();
    let transport = Transport::start(runtime, identity, listeners, &setup.advertise, setup.transport.clone()).await;
    let transport = transport.map_err(StartError::Transport)?;
    transport.set_log_position(stored.log.recovered_position().1, stored.log.last());
    transport.set_members(others.clone());
    serve_log_end(&transport, &stored.log, true);
    let began = runtime.clock.boot();
    let mut here: BTreeMap<Incarnation, PeerReply> = BTreeMap::new();
    let missing = loop {
        let absent = others.keys().filter(|id| !here.contains_key(*id));
        let asked = futures_util::future::join_all(absent.map(|id| query_log_end(&transport, *id))).await;
        here.extend(asked.into_iter().flatten());
        let is_missing =
            |(id, member): &(&Incarnation, &Member)| !here.contains_key(*id) && listed.contains(&member.label);
        let missing = others.iter().find(is_missing).map(|(_, member)| member.clone());
        let waited = runtime.clock.boot().saturating_sub(began);
        let patience = if missing.is_some() { PATIENCE_LISTED } else { PATIENCE };
        if here.len() == others.len() || waited > patience || transport.is_removed() {
            break missing;
        }
        tokio::time::sleep(PAUSE).await;
    };
    // A member that refuses the connection is running too.
    let refusal = transport.refusals().into_iter().next();
    // This comes after `refusal`, because a node of another cluster at such an address must not prevent the recovery.
    let absent = others.iter().filter(|(id, _)| !here.contains_key(*id));
    let probes: Vec<_> = absent.map(|(id, member)| probe_address(&transport, *id, member)).collect();
    let greeted = futures_util::future::join_all(probes).await;
    let newer = greeted.into_iter().flatten().find(|peer| !others.contains_key(&peer.grant.incarnation));
    let is_removed = transport.is_removed();
    transport.shutdown().await;
    // This comes after the shutdown, because a member that connects at the last moment may be recovering too.
    let met = transport.peers().into_iter().filter(|peer| peer.knows.is_some()).map(|peer| peer.incarnation);
    let silent = met.filter(|id| !here.contains_key(id)).find_map(|id| others.get(&id));
    let silent = silent.map(|member| member.label.clone());
    if is_removed {
        return Err(refuse_and_remove_peers_file(runtime, setup, REMOVED).await);
    }
    if let Some(address) = transport.recovered_peer().filter(|_| !mutant("recovers-beside-sealed")) {
        let reason = format!(
            "the node at {address} has already been recovered, and is still sealed: unseal it, or stop it if it belongs \
             to another cluster. Start this node without a recovery"
        );
        return Err(refuse_and_remove_peers_file(runtime, setup, &reason).await);
    }
    if let Some(peer) = newer {
        let reason = format!(
            "{} has joined the cluster after this node's last entry. Start this node without a recovery. If the cluster \
             then has no quorum, run the recovery there",
            peer.grant.label
        );
        return Err(refuse_and_remove_peers_file(runtime, setup, &reason).await);
    }
    match (missing, refusal) {
        (Some(member), _) => refused(format!(
            "{PEERS} lists {:?}, which does not answer at {}: start it too, or remove it from the file",
            member.label, member.address
        )),
        (None, Some((address, reason))) => refused(format!("the member at {address} answers: {reason}")),
        (None, None) => Ok((here, silent)),
    }
}

/// Greets whichever node has a silent member's address. A member that was recovered or replaced has a new key, so that
/// calls do not reach it, but it can prove that this node was removed. Returns the member if it admits this node.
async fn probe_address(transport: &Transport, id: Incarnation, member: &Member) -> Option<SignedPeer> {
    if mutant("recovers-beside-recovered") {
        return None;
    }
    let address = transport.address_book().address(id).unwrap_or_else(|| member.address.clone());
    tokio::time::timeout(DEADLINE, transport.discover_peer(&address)).await.ok()?.ok()
}

async fn query_log_end(transport: &Transport, member: Incarnation) -> Option<(Incarnation, PeerReply)> {
    let answer = transport.call(member, MessageKind::LogEnd, Bytes::new(), DEADLINE).await.ok()?;
    Some((member, postcard::from_bytes(&answer).ok()?))
}

impl DataDir {
    async fn latest_membership(&mut self) -> io::Result<LatestMembership> {
        let (applied, membership) = self.machine.applied_state().await?;
        let mut latest =
            LatestMembership { membership: membership.membership().clone(), epoch: self.state.epoch(), or_epoch: None };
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

    /// Appends the new membership, in a new term, and then the list of lost members for each possible epoch.
    async fn append_membership(
        &mut self,
        address: &str,
        epochs: Vec<u64>,
        mut nodes: BTreeMap<Incarnation, Member>,
        gone: BTreeMap<Incarnation, Member>,
    ) -> io::Result<()> {
        let own = self.identity.incarnation();
        let (label, public_key) = (self.identity.label(), self.identity.public_key());
        nodes.insert(own, Member { label, address: address.to_string(), public_key });
        let membership = Membership::new(vec![BTreeSet::from([own])], nodes).map_err(io::Error::other)?;
        let removals = gone.into_iter().map(|(id, Member { label, public_key, .. })| Write::Put {
            key: schema::key(Record::Removed, &id.to_be_bytes()),
            value: codec::encode(&plain::RemovedMember { label, public_key }),
        });
        let writes: Vec<Write> = removals.collect();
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
            _ => {}
        }
    }
}

fn unreadable_error(error: io::Error) -> StartError {
    StartError::Recover(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restore::StagedFile;
    use crate::sites::{InstallCopy, Position, SiteWrites};
    use crate::state::SetHash;
    use crate::testing::{cluster, wait_until};
    use holdfast_base::runtime::UnixTime;
    use holdfast_base::runtime::mem_disk::MemDisk;

    #[tokio::test(start_paused = true)]
    async fn a_running_quorum_prevents_a_recovery() {
        let [_a, _b, c] = cluster().await;
        c.raft.stop().await;
        assert_eq!(Raft::recover(&c.runtime, &c.setup).await.unwrap(), RecoveryOutcome::Quorum);
    }

    #[tokio::test(start_paused = true)]
    async fn a_running_member_with_a_longer_log_prevents_a_recovery() {
        let [a, b, c, d] = cluster().await;
        b.raft.stop().await;
        a.raft.propose(CommandBody::Noop).await.unwrap();
        c.raft.stop().await;
        d.raft.stop().await;
        let refused = Raft::recover(&b.runtime, &b.setup).await.unwrap_err();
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
        Raft::recover(&a.runtime, &a.setup).await.unwrap();
        let sealed = Raft::start(&a.runtime, a.setup.clone()).await.unwrap();
        let refused = Raft::recover(&b.runtime, &b.setup).await.unwrap_err();
        assert!(refused.to_string().contains("a:8201 has already been recovered"), "{refused}");

        sealed.stop().await;
        let emptied = Runtime { disk: MemDisk::new().disk(), ..a.runtime.clone() };
        let _joining = Raft::start(&emptied, a.setup.clone()).await.unwrap();
        let done = RecoveryOutcome::Done { removed: vec!["a".into()], kept: Vec::new() };
        assert_eq!(Raft::recover(&b.runtime, &b.setup).await.unwrap(), done);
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

    #[test]
    fn only_a_copy_of_the_primary_leaves_the_epoch_in_doubt() {
        let file = StagedFile { hash: [7; 32], len: 9 };
        let restore = |epoch| CommandBody::Restore { epoch, file, foreign: false };
        let copy = |epoch| {
            let at = Position { reign: 1, term: 1, index: 1 };
            let site = SiteWrites { before: SetHash::default(), writes: Vec::new() };
            CommandBody::Adopt(Box::new(InstallCopy { epoch, turn: 0, file, at, current_at: UnixTime(1), site }))
        };
        let mut latest = LatestMembership { membership: Membership::default(), epoch: 4, or_epoch: None };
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
