//! A copy cannot harm its original (protocol.md, "Rules of recovery"). A copy is another cluster that has restored a
//! snapshot of this one. It cannot know whether this cluster is lost, so the nodes here decide that (`verdict.rs`).

mod verdict;

use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};

use self::verdict::{Observation, PROVEN_PREFIX, Verdict, Verdicts};
use crate::Node;
use crate::state::UnsealedKeys;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::codec;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::sync::Mutex;
use holdfast_base::telemetry::{LogThrottle, Metric};
use holdfast_raft::conditions::NodeCondition;
use holdfast_raft::join::{decode, encode};
use holdfast_raft::lineage::{self, ReplacedCluster};
use holdfast_raft::transport::{MessageKind, REMOVED};

/// Under `Kind::Lineage`: prefix of the ids of recorded copies. All records of this kind are decoded alike, so the
/// value is a [`ReplacedCluster`] without keys.
const RECORD_PREFIX: &str = "copy/";

/// The message of a node that obeys a successor, in its log and in its answers.
const SUPERSEDED: &str = "this node was removed from service, because another cluster has restored a snapshot of its \
    cluster. Its data is unchanged, and may be newer than the snapshot. To join the restored cluster, stop this node, \
    move its data directory aside and start it again. To keep the old cluster, stop all nodes of both, and start only \
    the old ones, without the file `yielded` in their data directories";

/// The message of a node whose cluster was started beside a serving relative.
const MISTAKE: &str = "this cluster has stopped, because it began to serve while a cluster with the same data \
    served. Its data is unchanged, and may have writes that the other one lacks. \
    To join the serving cluster, stop this node, move its data directory aside and start it \
    again. To keep this cluster, stop all nodes of both, and run `operator raft recover` here";

/// Interval at which the verdicts are updated.
const UPDATE_INTERVAL: Duration = Duration::from_millis(500);

/// Deadline for a member's list of copies.
const EXCHANGE_DEADLINE: Duration = Duration::from_secs(1);

/// Time for which the metrics report a contact. A serving node contacts its targets twice a minute.
const CONTACT_LIFETIME: Duration = Duration::from_secs(100);

/// Time for which a copy admits no node after such a contact. It is shorter, because it delays a recovery.
const JOIN_PAUSE: Duration = Duration::from_secs(45);

#[derive(Default)]
pub(crate) struct CopyTracker {
    state: Mutex<CopyState>,
    throttle: LogThrottle,
}

#[derive(Default)]
struct CopyState {
    verdicts: Verdicts,
    /// Whether this starting node still has to try its `retry_join` targets.
    is_searching: bool,
    is_superseded: bool,
    /// Whether the rule for relatives has stopped this cluster permanently.
    is_mistake: bool,
    /// Boot time of the last answer of any copy.
    last_contact: Option<Duration>,
}

impl CopyTracker {
    fn state(&self) -> MutexGuard<'_, CopyState> {
        self.state.lock()
    }

    /// Takes note of a record of `Kind::Lineage`, by the rest of its key.
    pub(crate) fn load_record(&self, name: &str) {
        if let Some(id) = name.strip_prefix(RECORD_PREFIX) {
            self.state().verdicts.set_recorded(id);
        }
    }
}

impl Node {
    /// Updates the verdicts, and reports unrecorded copies to the other members, until the node stops.
    // The future is boxed so that this crate compiles it, and not the crate that awaits it.
    #[inline(never)]
    pub fn watch_copies(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut has_yielded = false;
            loop {
                if !has_yielded && self.is_self_removed() && !self.copies.state().is_mistake {
                    has_yielded = crate::relatives::record_yield(&self).await;
                }
                let unrecorded = self.judge_copies(&[]).verdicts.unrecorded(|_| true);
                if !unrecorded.is_empty() {
                    // A leader without a quorum sends heartbeats too, so only a read index proves the service.
                    if self.is_cluster_serving() && self.raft.read_index().await.is_ok() {
                        unrecorded.iter().for_each(|id| self.copies.state().verdicts.ignore(id));
                    }
                    self.exchange_copies().await;
                }
                tokio::time::sleep(UPDATE_INTERVAL).await;
            }
        })
    }

    /// Exchanges the ids of unrecorded copies with all members, since not every member may reach a copy.
    pub async fn exchange_copies(&self) {
        let (own, known) = (self.raft.identity().incarnation(), self.encode_unrecorded_copies());
        let members = self.raft.member_map().into_keys().filter(|member| *member != own);
        let transport = self.raft.transport();
        let calls: Vec<_> = members
            .map(|member| transport.call(member, MessageKind::Copies, known.clone(), EXCHANGE_DEADLINE))
            .collect();
        for answer in join_all(calls).await.into_iter().flatten() {
            self.receive_copies(&answer);
        }
    }

    /// Sets whether this starting node is looking for a successor. Meanwhile it is unsealed only if its cluster serves.
    pub fn set_searching_successor(&self, is_searching: bool) {
        self.copies.state().is_searching = is_searching;
    }

    /// Returns whether this node is active, or follows an unsealed leader.
    pub fn is_cluster_serving(&self) -> bool {
        if self.is_active() {
            return true;
        }
        let leader = self.raft.leader().filter(|_| self.raft.has_leader());
        let leader = leader.and_then(|leader| self.raft.transport().peer(leader));
        leader
            .is_some_and(|leader| leader.connected && leader.conditions.is_some() && !leader.has(NodeCondition::Sealed))
    }

    /// Background job: records the copies beside which this cluster has served, so that no later start obeys them.
    pub async fn record_copies(&self, unsealed: &UnsealedKeys) -> Result<()> {
        let ignored = self.copies.state().verdicts.unrecorded(|verdict| verdict == Verdict::Ignore);
        for id in ignored {
            let (mut txn, key) =
                (self.state.begin_in(unsealed, NamespaceId::ROOT), lineage::key(&format!("{RECORD_PREFIX}{id}")));
            txn.raw_txn().allow_disk_reserve();
            txn.raw_txn().put_plain(key, codec::encode(&ReplacedCluster::default()));
            self.state.commit(txn).await?;
            self.copies.state().verdicts.set_recorded(&id);
            tracing::warn!(copy = id, "recorded a restored copy of this cluster: all nodes ignore it from now on");
        }
        Ok(())
    }

    pub fn update_copy_gauges(&self) {
        let (now, contact) = (self.runtime.clock.boot(), self.copies.state().last_contact);
        let has_contact = contact.is_some_and(|at| now.saturating_sub(at) <= CONTACT_LIFETIME);
        self.metrics.set_flag(Metric::CopyRunning, has_contact);
        self.metrics.set_flag(Metric::OriginalRunning, self.raft.transport().unsealed_originals(CONTACT_LIFETIME) > 0);
    }

    /// Returns the message for clients of a node that [was removed](Node::is_self_removed).
    pub fn removal_message(&self) -> &'static str {
        match self.raft.transport().removal_notice() {
            Some(_) => REMOVED,
            None if self.copies.state().is_mistake => MISTAKE,
            None => SUPERSEDED,
        }
    }

    pub(crate) fn recorded_copies(&self) -> Vec<String> {
        self.copies.state().verdicts.recorded()
    }

    /// Stops all running members until their next start, although the cluster serves.
    pub(crate) async fn obey_successor(&self, founding: &str) {
        drop(self.judge_copies(&[format!("{PROVEN_PREFIX}{founding}")]));
        self.exchange_copies().await;
    }

    /// Sets the relative beside which this cluster was started by mistake.
    pub(crate) fn set_stopped_by(&self, relative: Option<&str>) {
        // At the start after `raft recover`, the entry that ends the stop is not applied yet.
        let (_, last, applied) = self.raft.term_and_indexes();
        let is_current = self.cached_secrets().is_some() || self.raft.has_leader() || applied >= last.max(1);
        let mut state = self.copies.state();
        if let Some(relative) = relative.filter(|_| !state.is_mistake && is_current) {
            tracing::error!(relative, "{MISTAKE}");
        }
        state.is_mistake = relative.is_some();
        self.raft.transport().set_superseded(state.is_superseded || state.is_mistake);
    }

    /// Returns whether this node must stay sealed, because a successor may have replaced its cluster.
    pub(crate) fn may_have_successor(&self) -> bool {
        let cluster_serves = self.is_cluster_serving();
        let state = self.judge_copies(&[]);
        let is_unsettled = !state.verdicts.unrecorded(|verdict| verdict != Verdict::Ignore).is_empty();
        state.is_searching && !cluster_serves || is_unsettled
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

    /// Listens for copies that this node or another member has found.
    pub(crate) fn serve_copy_reports(&self) {
        let node = self.clone();
        self.raft.transport().on_copy(Arc::new(move |id: &str, address: &str| {
            node.judge_copies(&[id.to_string()]).last_contact = Some(node.runtime.clock.boot());
            if node.copies.throttle.allows(&node.runtime.clock, id) {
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
            Arc::new(move |_, body| {
                node.receive_copies(&body);
                Box::pin(std::future::ready(Ok(node.encode_unrecorded_copies())))
            }),
        );
    }

    fn encode_unrecorded_copies(&self) -> Bytes {
        encode(&self.copies.state().verdicts.unrecorded(|_| true))
    }

    fn receive_copies(&self, body: &[u8]) {
        match decode::<Vec<String>>(body) {
            Ok(ids) => drop(self.judge_copies(&ids)),
            Err(error) => tracing::debug!(%error, "ignoring a member's malformed list of copies"),
        }
    }

    /// Adds copies, updates all verdicts and carries them out. Returns the new state.
    fn judge_copies(&self, found: &[String]) -> MutexGuard<'_, CopyState> {
        let (now, is_sealed) = (self.runtime.clock.boot(), self.cached_secrets().is_none());
        let observation = Observation { now, cluster_serves: self.is_cluster_serving(), is_sealed };
        let mut state = self.copies.state();
        found.iter().for_each(|id| state.verdicts.add(id, now));
        state.verdicts.update(observation);
        let successor = state.verdicts.unrecorded(|verdict| verdict == Verdict::Obey).pop();
        if state.is_superseded != successor.is_some() {
            state.is_superseded = successor.is_some();
            self.raft.transport().set_superseded(state.is_superseded || state.is_mistake);
            match successor {
                Some(successor) => tracing::error!(successor, "{SUPERSEDED}"),
                None => tracing::warn!(
                    "the cluster of this node has served beside its copy: this node can be unsealed again"
                ),
            }
        }
        state
    }
}
