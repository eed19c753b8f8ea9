//! Finds links between the active node and a member that work in one direction only, as after a wrong firewall rule.
//! Only the leader's entries and heartbeats can use a connection that the receiver has opened. So Raft works while the
//! leader's cluster port is blocked, but no standby can forward a request.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::probe;
use crate::Node;
use holdfast_base::sync::Mutex;
use holdfast_raft::conditions::NodeCondition;
use holdfast_raft::transport::PeerStatus;
use holdfast_raft::types::Incarnation;

/// Least time between two hand-overs of one node. If all nodes have the fault, more elections would only add outages.
const HANDOVER_PAUSE: Duration = Duration::from_secs(600);

/// Number of election timeouts that a hand-over may take.
const HANDOVER_TIMEOUTS: u32 = 5;

/// A fault of the link to a connected member. Contains the address that cannot be reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LinkFault {
    /// The active node cannot connect to the member.
    Outgoing(String),
    /// The member's probes do not reach the active node.
    Incoming(String),
}

impl LinkFault {
    pub(crate) fn summary(&self) -> &'static str {
        match self {
            LinkFault::Outgoing(_) => "the active node cannot reach it",
            LinkFault::Incoming(_) => "it cannot reach the active node",
        }
    }
}

impl fmt::Display for LinkFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (LinkFault::Outgoing(address) | LinkFault::Incoming(address)) = self;
        write!(f, "{} at {address}", self.summary())
    }
}

/// The links to the connected members, while this node is active. Autopilot has its own rules for a silent member.
#[derive(Default)]
pub(crate) struct MemberLinks(Mutex<BTreeMap<Incarnation, MemberLink>>);

struct MemberLink {
    /// Boot time at which this node last had a connection of its own to the member.
    reached_at: Duration,
    /// Boot time of the member's last probe, or of the last moment at which none was expected.
    probed_at: Duration,
    fault: Option<LinkFault>,
}

pub(crate) fn link_fault(node: &Node, member: Incarnation) -> Option<LinkFault> {
    node.links.0.lock().get(&member)?.fault.clone()
}

pub(super) fn record_probe(node: &Node, member: Incarnation) {
    if let Some(link) = node.links.0.lock().get_mut(&member) {
        link.probed_at = node.runtime.clock.boot();
    }
}

/// Watches the links whenever this node is active, and reports it if no voter reaches it. Runs until the node
/// stops.
pub(crate) async fn watch_members(node: &Node) {
    let (mut watched_term, mut handed_over_at) = (None, None);
    loop {
        tokio::time::sleep(probe::interval(node.raft.timing()) / 2).await;
        let term = node.active_term();
        if std::mem::replace(&mut watched_term, term) != term {
            node.links.0.lock().clear();
        }
        if term.is_none() {
            continue;
        }
        update_links(node);
        let now = node.runtime.clock.boot();
        if handed_over_at.is_none_or(|at| now.saturating_sub(at) >= HANDOVER_PAUSE) && should_hand_over(node) {
            handed_over_at = Some(now);
            let address = node.raft.transport().advertised_address();
            tracing::warn!(address, "no voter reaches the cluster port of this node: handing leadership over");
            node.raft.report_condition(NodeCondition::Unreachable, true);
            let patience = node.raft.timing().max_leaderless_time() * HANDOVER_TIMEOUTS;
            if tokio::time::timeout(patience, discard_proof_when_deposed(node)).await.is_err() {
                tracing::warn!("no node took over: the next hand-over is in ten minutes at the earliest");
            }
            node.raft.report_condition(NodeCondition::Unreachable, false);
        }
    }
}

/// A proof outlasts an election, but this node may never hear of its successor. So it needs a new proof at once.
async fn discard_proof_when_deposed(node: &Node) {
    while node.is_active() {
        tokio::time::sleep(probe::RETRY_PAUSE).await;
    }
    probe::discard_proof(node);
}

/// Returns how long one direction may be silent. After a partition, a node needs time to notice its failed attempt to
/// connect, and pauses before the next one.
fn patience(node: &Node) -> Duration {
    let config = node.raft.transport().config();
    node.raft.timing().max_leaderless_time().max(config.handshake + config.max_backoff * 2)
}

fn is_out_of_service(peer: &PeerStatus) -> bool {
    peer.conditions.is_none() || peer.has(NodeCondition::Sealed) || peer.has(NodeCondition::Faulted)
}

fn update_links(node: &Node) {
    let (transport, members) = (node.raft.transport(), node.raft.members());
    let (now, patience, peers) = (node.runtime.clock.boot(), patience(node), transport.peers());
    let mut links = node.links.0.lock();
    let mut before = std::mem::take(&mut *links);
    for peer in peers.iter().filter(|peer| peer.connected) {
        let Some(member) = members.iter().find(|member| member.incarnation == peer.incarnation) else { continue };
        let mut link =
            before.remove(&peer.incarnation).unwrap_or(MemberLink { reached_at: now, probed_at: now, fault: None });
        if transport.has_outgoing_connection(peer.incarnation) {
            link.reached_at = now;
        }
        if is_out_of_service(peer) {
            link.probed_at = now;
        }
        let fault = if now.saturating_sub(link.reached_at) >= patience {
            Some(LinkFault::Outgoing(peer.address.clone().unwrap_or_default()))
        } else if now.saturating_sub(link.probed_at) >= patience {
            Some(LinkFault::Incoming(transport.advertised_address()))
        } else {
            None
        };
        match &fault {
            _ if fault == link.fault => {}
            Some(fault) => tracing::warn!(node = member.label, "a member is unhealthy: {fault}; check the firewalls"),
            None => tracing::info!(node = member.label, "the link to a member works in both directions again"),
        }
        links.insert(peer.incarnation, MemberLink { fault, ..link });
    }
}

/// Returns whether no voter reaches this node, and the voters can elect another one.
fn should_hand_over(node: &Node) -> bool {
    let (transport, members) = (node.raft.transport(), node.raft.members());
    let voters: Vec<_> = members.iter().filter(|member| member.voter).map(|member| member.incarnation).collect();
    let mut others = transport.peers();
    others.retain(|peer| peer.connected && voters.contains(&peer.incarnation));
    let is_unreachable = others.iter().all(|peer| {
        is_out_of_service(peer) || matches!(link_fault(node, peer.incarnation), Some(LinkFault::Incoming(_)))
    });
    if !is_unreachable || !others.iter().any(|peer| peer.fit) {
        return false;
    }
    // A candidate cannot ask for the vote of this node.
    others.iter().filter(|peer| peer.can_write()).count() * 2 > voters.len()
}
