//! Finds the members that still run, before a recovery counts the others as lost. A member may have a new address, so
//! the search tries the addresses of `peers.json`, the stored ones, and the node's join targets. Only a member's key
//! identifies it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use openraft::Membership;
use serde::{Deserialize, Serialize};

use crate::address_book::SignedPeer;
use crate::log::Log;
use crate::transport::{MessageKind, Transport, is_majority};
use crate::types::{Incarnation, LogId, Member};
use holdfast_base::records::plain::SealConfig;
use holdfast_base::runtime::Clock;
use holdfast_base::runtime::failpoint::plant;

/// Time after the last new answer at which silent members count as lost. So a member that has just started also gets
/// the answer of this node.
const PATIENCE: Duration = Duration::from_secs(5);

/// The same time while a listed member is silent. It is longer because operators start the nodes one after another.
const PATIENCE_LISTED: Duration = Duration::from_secs(120);

/// Deadline for one member's answer.
const DEADLINE: Duration = Duration::from_secs(1);

/// Pause between two attempts to ask the members.
const PAUSE: Duration = Duration::from_millis(250);

/// Interval of the log lines about the wait.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The answer of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PeerReply {
    pub(crate) end: Option<LogId>,
    /// Whether the member is being recovered too.
    pub(crate) recovers: bool,
}

/// The program that runs a recovery.
pub trait RecoveryHost: Sync {
    /// Returns the possible cluster addresses of the join targets that are known now.
    fn target_addresses(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns whether the first search for targets is still running.
    fn is_searching(&self) -> bool {
        false
    }

    /// Receives the seal's configuration, before the first wait.
    fn set_seal_config(&self, _config: Option<&SealConfig>) {}

    /// Receives a sentence that names the members for which the node waits.
    fn report_wait(&self, _reason: &str) {}
}

/// The input of the search.
pub(crate) struct Search<'a> {
    pub(crate) transport: &'a Transport,
    pub(crate) host: &'a dyn RecoveryHost,
    pub(crate) membership: &'a Membership<Incarnation, Member>,
    /// All members except this node.
    pub(crate) others: &'a BTreeMap<Incarnation, Member>,
    /// The members that `peers.json` lists.
    pub(crate) listed: &'a BTreeSet<Incarnation>,
    /// The end of this node's log.
    pub(crate) end: Option<LogId>,
}

/// The result of the search.
#[derive(Default)]
pub(crate) struct Survivors {
    pub(crate) replies: BTreeMap<Incarnation, PeerReply>,
    /// The label of a node that has joined the cluster after this node's last entry.
    pub(crate) newer: Option<String>,
    /// The member that was found at each address.
    found: BTreeMap<String, Incarnation>,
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

pub(crate) async fn query_log_end(transport: &Transport, node: Incarnation, deadline: Duration) -> Option<PeerReply> {
    let answer = transport.call(node, MessageKind::LogEnd, Bytes::new(), deadline).await.ok()?;
    postcard::from_bytes(&answer).ok()
}

impl Search<'_> {
    /// Asks until a quorum has answered, or until further waiting is useless.
    pub(crate) async fn run(&self, clock: &Clock) -> Survivors {
        let mut survivors = Survivors::default();
        let (mut last_answer, mut next_log) = (clock.boot(), Duration::ZERO);
        loop {
            let reason = format!("recovery: waiting for {}", self.describe(&self.awaited(&survivors)));
            self.host.report_wait(&reason);
            if clock.boot() >= next_log {
                tracing::warn!("{reason}; this node stays sealed meanwhile");
                next_log = clock.boot() + LOG_INTERVAL;
            }
            // The results of a search that ends during this round are tried only in the next one.
            let (answers_before, has_targets) = (survivors.replies.len(), !self.host.is_searching());
            self.greet_addresses(&mut survivors).await;
            let silent = self.silent(&survivors);
            let replies = join_all(silent.iter().map(|id| query_log_end(self.transport, *id, DEADLINE))).await;
            survivors.replies.extend(silent.into_iter().zip(replies).filter_map(|(id, reply)| Some((id, reply?))));
            if survivors.replies.len() > answers_before || !has_targets {
                last_answer = clock.boot();
            }
            let is_hopeless = survivors.newer.is_some() || self.refusal(&survivors).is_some();
            let patience = if is_hopeless || self.missing(&survivors).is_empty() { PATIENCE } else { PATIENCE_LISTED };
            let is_over = self.has_quorum(&survivors) || self.transport.is_removed() || self.recovered_peer().is_some();
            if is_over || clock.boot().saturating_sub(last_answer) > patience {
                return survivors;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Returns whether this node and the members that have answered can elect a leader.
    pub(crate) fn has_quorum(&self, survivors: &Survivors) -> bool {
        let running = survivors.replies.keys().copied().chain([self.transport.identity().incarnation()]).collect();
        self.membership.get_joint_config().iter().all(|voters| is_majority(&running, voters))
    }

    /// Returns the listed members that have not answered.
    pub(crate) fn missing(&self, survivors: &Survivors) -> Vec<Incarnation> {
        self.silent(survivors).into_iter().filter(|id| self.listed.contains(id)).collect()
    }

    /// Returns the address and the reason of a member that runs, but does not admit this node.
    pub(crate) fn refusal(&self, survivors: &Survivors) -> Option<(String, String)> {
        self.silent(survivors).into_iter().find_map(|id| self.transport.refusal_by(id))
    }

    /// Returns the address of a node that was recovered and is still sealed.
    pub(crate) fn recovered_peer(&self) -> Option<String> {
        self.transport.recovered_peer()
    }

    /// Returns the labels of members with their addresses, for a message.
    pub(crate) fn describe(&self, members: &[Incarnation]) -> String {
        let describe = |id: &Incarnation| {
            Some(format!("{:?} at {}", self.others.get(id)?.label, self.transport.member_addresses(*id).join(" or ")))
        };
        let mut texts: Vec<String> = members.iter().filter_map(describe).collect();
        texts.sort();
        texts.join(", ")
    }

    fn silent(&self, survivors: &Survivors) -> Vec<Incarnation> {
        self.others.keys().copied().filter(|id| !survivors.replies.contains_key(id)).collect()
    }

    fn awaited(&self, survivors: &Survivors) -> Vec<Incarnation> {
        let missing = self.missing(survivors);
        if missing.is_empty() { self.silent(survivors) } else { missing }
    }

    /// Greets whichever node has each address, and so learns where the members are. A member that was recovered or
    /// replaced has a new key, so that calls do not reach it, but it can prove that this node was removed.
    async fn greet_addresses(&self, survivors: &mut Survivors) {
        let silent = self.silent(survivors);
        let stored: BTreeSet<String> = silent.iter().flat_map(|id| self.transport.member_addresses(*id)).collect();
        let mut addresses = stored.clone();
        addresses.extend(self.host.target_addresses());
        // A member that has answered may finish its recovery first. It must not count as another recovered node then.
        addresses.retain(|address| survivors.found.get(address).is_none_or(|id| silent.contains(id)));
        let peers = join_all(addresses.iter().map(|address| self.greet(address))).await;
        for (address, peer) in addresses.into_iter().zip(peers) {
            let Some(SignedPeer { grant, .. }) = peer else { continue };
            if self.others.contains_key(&grant.incarnation) {
                survivors.found.insert(address, grant.incarnation);
            } else if stored.contains(&address) || self.may_be_ahead(grant.incarnation).await {
                survivors.newer = Some(grant.label);
            }
        }
    }

    async fn greet(&self, address: &str) -> Option<SignedPeer> {
        plant!("recovers-beside-recovered", return None);
        tokio::time::timeout(DEADLINE, self.transport.discover_peer(address)).await.ok()?.ok()
    }

    /// A node that was removed earlier may still run at a target. Its log is not longer than this one.
    async fn may_be_ahead(&self, node: Incarnation) -> bool {
        query_log_end(self.transport, node, DEADLINE).await.is_none_or(|reply| reply.end > self.end)
    }
}
