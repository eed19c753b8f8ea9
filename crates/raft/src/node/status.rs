//! The status of this node's leader, log and members, and notifications of their changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::Fatal;
use openraft::metrics::RaftServerMetrics;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{RaftMetrics, ServerState};

use crate::types::{Incarnation, LogId, Member, TypeConfig};
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::failpoint::plant;

use crate::Raft;

/// Maximum number of entries that an up-to-date member may lack.
const CAUGHT_UP: u64 = 16;

/// A member of the cluster, as this node sees it.
#[derive(Clone, Debug)]
pub struct MemberStatus {
    pub incarnation: Incarnation,
    /// The operator's `node_id`.
    pub label: String,
    /// `host:port` of the member's cluster listener.
    pub address: String,
    pub public_key: [u8; 32],
    pub leader: bool,
    pub voter: bool,
    /// Time of the last message from the member; `None` for this node itself.
    pub last_heard: Option<UnixTime>,
}

impl Raft {
    /// Returns the term in which this node leads, if a quorum has acknowledged that within an election timeout, and no
    /// later leader has contacted this node.
    pub fn leader_term(&self) -> Option<u64> {
        if self.fault().is_some() {
            return None;
        }
        self.leader_term_from(&self.0.openraft.metrics().borrow_watched())
    }

    /// Like [`Raft::leader_term`], but computed from the given metrics.
    fn leader_term_from(&self, metrics: &RaftMetrics<TypeConfig>) -> Option<u64> {
        if metrics.state != ServerState::Leader || metrics.current_leader != Some(metrics.id) {
            return None;
        }
        let is_deposed = self.0.served.newest_leader_term() > metrics.current_term;
        if is_deposed {
            return None;
        }
        let acked = metrics.last_quorum_acked.map(|acked| acked.elapsed());
        let fresh = acked.is_some_and(|age| age < self.0.options.timing.max_leaderless_time())
            // A sole voter is its own quorum, and its acknowledgement is never renewed.
            || metrics.membership_config.membership().get_joint_config().iter().flatten().all(|id| *id == metrics.id);
        plant!("read-without-leadership", let fresh = true);
        fresh.then_some(metrics.current_term)
    }

    /// Returns the time since this node last received a message from a leader: zero for a leader that a quorum
    /// follows, `None` if there never was a message. openraft keeps the id of a lost leader; this time reveals the
    /// loss.
    pub fn time_since_leader(&self) -> Option<Duration> {
        if self.leader_term().is_some() {
            return Some(Duration::ZERO);
        }
        self.0.served.last_append().map(|at| self.0.runtime.clock.boot().saturating_sub(at))
    }

    /// Returns whether a leader with a quorum has sent this node a message within an election timeout.
    pub fn has_leader(&self) -> bool {
        let is_recent = self.time_since_leader().is_some_and(|age| age <= self.0.options.timing.max_leaderless_time());
        is_recent && (self.leader_term().is_some() || !self.has_leader_lost_quorum())
    }

    /// Returns the leader that this node knows.
    pub fn leader(&self) -> Option<Incarnation> {
        self.0.openraft.metrics().borrow_watched().current_leader
    }

    /// Like [`Raft::leader`], but also on a node whose log hangs, so that it cannot save its vote for a new leader.
    pub fn likely_leader(&self) -> Option<Incarnation> {
        self.leader().or_else(|| self.0.served.newest_leader().filter(|_| self.is_log_stuck()))
    }

    /// Returns the current term, the last log index and the applied index.
    pub fn term_and_indexes(&self) -> (u64, u64, u64) {
        let metrics = self.0.openraft.metrics();
        let metrics = metrics.borrow_watched();
        let applied = metrics.last_applied.map_or(0, |id| id.index);
        (metrics.current_term, metrics.last_log_index.unwrap_or(0), applied)
    }

    /// Returns the time since a quorum last acknowledged this leader: zero if this node is the only voter, `None` if
    /// it does not lead.
    pub fn last_contact(&self) -> Option<Duration> {
        let metrics = self.0.openraft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.state == ServerState::Leader
            && metrics.membership_config.membership().voter_ids().all(|id| id == metrics.id)
        {
            return Some(Duration::ZERO);
        }
        metrics.last_quorum_acked.map(|acked| acked.elapsed())
    }

    /// Returns notices of a new result of [`Raft::leader_term`] or [`Raft::leader`], and of a new membership.
    pub fn watch_leadership(&self) -> LeadershipWatcher {
        let role = self.0.openraft.server_metrics();
        LeadershipWatcher { raft: self.clone(), all: self.watch_metrics(), role, seen: None }
    }

    /// Returns notices of every change in openraft, which happens with each message.
    pub(crate) fn watch_metrics(&self) -> MetricsWatcher {
        MetricsWatcher(self.0.openraft.metrics())
    }

    /// Returns the duration of the log's running disk operation; zero if there is none.
    pub fn current_io_duration(&self) -> Duration {
        self.0.log.current_io_duration()
    }

    /// Returns the durations of the log's writes and syncs.
    pub fn sync_latency(&self) -> crate::log::LatencyStats {
        self.0.log.sync_latency()
    }

    /// Returns the last entry that this node has received, committed or not.
    pub fn log_end(&self) -> Option<LogId> {
        self.0.log.last()
    }

    /// Returns whether a log that ended at `end` contained the entry that is now at `index`. A leader of a later term
    /// may have replaced the old entry.
    pub fn log_contained_entry(&self, end: Option<LogId>, index: u64) -> bool {
        let term = self.0.log.term_at(index);
        end.is_some_and(|end| index <= end.index && term.is_none_or(|term| term <= end.leader_id.term))
    }

    /// Returns whether the log has this entry. If so, no leader has replaced an entry before it either.
    pub fn log_contains(&self, entry: LogId) -> bool {
        self.0.log.term_at_or_purged(entry.index) == Some(entry.leader_id.term)
    }

    /// Returns the number of free bytes on the log's disk, as of the last check; `None` if unknown.
    pub fn free_space(&self) -> Option<u64> {
        self.0.log.free_space()
    }

    /// Returns the size of the log's files in bytes.
    pub fn log_bytes(&self) -> u64 {
        self.0.log.bytes_on_disk()
    }

    /// Returns the reason why this node has diverged, or why its log, state or Raft has failed permanently. Returns
    /// `None` while they work.
    pub fn fault(&self) -> Option<String> {
        let storage = || self.0.log.fault().or_else(|| self.0.state.fault());
        self.divergence_reason().or_else(storage).or_else(|| self.fatal_error())
    }

    /// Returns the error that has stopped openraft, such as an unreadable entry or snapshot, or `None` if the node
    /// was stopped normally.
    fn fatal_error(&self) -> Option<String> {
        let metrics = self.0.openraft.metrics();
        let metrics = metrics.borrow_watched();
        match &metrics.running_state {
            Ok(()) => None,
            Err(Fatal::Stopped) if self.0.is_stopping.load(Ordering::SeqCst) => None,
            // openraft reports a panic of the state machine like a normal stop.
            Err(Fatal::Stopped) => Some("Raft has stopped unexpectedly".into()),
            Err(end) => Some(end.to_string()),
        }
    }

    pub fn has_members(&self) -> bool {
        let metrics = self.0.openraft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().voter_ids().next().is_some()
    }

    pub fn is_voter(&self) -> bool {
        let metrics = self.0.openraft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().voter_ids().any(|id| id == metrics.id)
    }

    /// Returns whether this node is the only member, or has no membership.
    pub fn is_alone(&self) -> bool {
        let metrics = self.0.openraft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().nodes().all(|(id, _)| *id == metrics.id)
    }

    /// Returns the members, by label.
    pub fn members(&self) -> Vec<MemberStatus> {
        let (leader, membership) = {
            let metrics = self.0.openraft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.current_leader, Arc::clone(&metrics.membership_config))
        };
        let voters: BTreeSet<Incarnation> = membership.membership().voter_ids().collect();
        let peers = self.0.transport.peers();
        let own = self.0.identity.incarnation();
        let mut members: Vec<MemberStatus> = membership
            .membership()
            .nodes()
            .map(|(id, member)| {
                let peer = peers.iter().find(|peer| peer.incarnation == *id);
                let known = match *id == own {
                    true => Some(self.0.transport.advertised_address()),
                    false => self.0.transport.address_book().address(*id),
                };
                MemberStatus {
                    incarnation: *id,
                    label: member.label.clone(),
                    address: known.unwrap_or_else(|| member.address.clone()),
                    public_key: member.public_key,
                    leader: leader == Some(*id),
                    voter: voters.contains(id),
                    last_heard: peer.and_then(|peer| peer.last_heard_at(&self.0.runtime.clock)),
                }
            })
            .collect();
        members.sort_by(|a, b| a.label.cmp(&b.label));
        members
    }

    /// Returns the voters that this node is not connected to.
    pub fn missing_voters(&self) -> Vec<MemberStatus> {
        let (peers, own) = (self.0.transport.peers(), self.0.identity.incarnation());
        let is_here = |id| id == own || peers.iter().any(|peer| peer.incarnation == id && peer.connected);
        self.members().into_iter().filter(|member| member.voter && !is_here(member.incarnation)).collect()
    }

    /// Returns this node's label in the membership, if its `node_id` has changed since then.
    pub fn outdated_label(&self) -> Option<String> {
        let metrics = self.0.openraft.metrics();
        let metrics = metrics.borrow_watched();
        let known = metrics.membership_config.membership().get_node(&metrics.id)?.label.clone();
        (known != self.0.identity.label()).then_some(known)
    }

    /// Returns the members in the membership, by incarnation.
    pub fn member_map(&self) -> BTreeMap<Incarnation, Member> {
        let metrics = self.0.openraft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().nodes().map(|(id, member)| (*id, member.clone())).collect()
    }

    /// Returns the log index of the current membership.
    pub fn membership_index(&self) -> u64 {
        membership_index(&self.0.openraft.metrics().borrow_watched())
    }

    /// Returns how many entries a member lacks, as seen by this leader; `None` until the member has answered.
    pub fn lag(&self, incarnation: Incarnation) -> Option<u64> {
        let metrics = self.0.openraft.metrics();
        let metrics = metrics.borrow_watched();
        let matched = metrics.replication.as_ref()?.get(&incarnation)?.as_ref()?.index;
        Some(metrics.last_log_index.unwrap_or(0).saturating_sub(matched))
    }

    /// Returns whether a member has everything that this leader's log contained one or two seconds ago. During
    /// continuous writes no member ever has the newest entries.
    pub fn has_caught_up(&self, incarnation: Incarnation) -> bool {
        let Some(lag) = self.lag(incarnation) else { return false };
        lag <= CAUGHT_UP
            || self
                .log_end()
                .is_some_and(|end| end.index.saturating_sub(lag) >= self.0.past_end.load(Ordering::Relaxed))
    }
}

fn membership_index(metrics: &RaftMetrics<TypeConfig>) -> u64 {
    metrics.membership_config.log_id().as_ref().map_or(0, |id| id.index)
}

/// Notices of changes that matter outside Raft.
pub struct LeadershipWatcher {
    raft: Raft,
    all: MetricsWatcher,
    /// At the leader, changes only with the vote, the role or the membership, not with each message.
    role: WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
    seen: Option<(Option<u64>, Option<Incarnation>, u64)>,
}

impl LeadershipWatcher {
    /// Waits for the next change; the first call may return at once.
    pub async fn changed(&mut self) {
        loop {
            let is_faulted = self.raft.fault().is_some();
            let role = self.role.borrow_and_update().clone();
            let (now, is_settled) = {
                let metrics = self.all.0.borrow_watched();
                let leading = if is_faulted { None } else { self.raft.leader_term_from(&metrics) };
                // openraft publishes the role first, so the other metrics may still have the old one.
                let has_role = (metrics.vote, metrics.state, metrics.current_leader, &metrics.membership_config)
                    == (role.vote, role.state, role.current_leader, &role.membership_config);
                let awaits_quorum = metrics.state == ServerState::Leader && leading.is_none();
                ((leading, metrics.current_leader, membership_index(&metrics)), has_role && !awaits_quorum)
            };
            if Some(now) != self.seen {
                self.seen = Some(now);
                return;
            }
            if !is_settled {
                self.all.changed().await;
                continue;
            }
            // Waking for each message would cost each write a switch of threads. A fault and the loss of the quorum do
            // not change the role, so the timer finds them.
            let heartbeat = self.raft.0.options.timing.heartbeat;
            if let Ok(Err(_stopped)) = tokio::time::timeout(heartbeat, self.role.changed()).await {
                self.all.changed().await;
            }
        }
    }
}

pub(crate) struct MetricsWatcher(WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>);

impl MetricsWatcher {
    pub async fn changed(&mut self) {
        if self.0.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}
