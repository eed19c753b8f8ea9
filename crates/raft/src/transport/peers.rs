//! The current data about this node and each peer: connection, last message, conditions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use super::admission::{ConditionsReport, Introduction, RemovalNotice, encode};
use super::dial::MAX_REFUSALS;
use super::kind::MessageKind;
use super::mux::Mux;
use super::serve::Handler;
use super::{PeerInfo, Transport};
use crate::address_book::StartInfo;
use crate::conditions::{Conditions, NodeCondition};
use crate::grant::{Grant, PublicKey};
use crate::types::{Incarnation, LogId, Member};
use holdfast_base::runtime::{Clock, UnixTime};

/// The current data about a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    pub incarnation: Incarnation,
    /// The peer's address, if known.
    pub address: Option<String>,
    pub connected: bool,
    /// Time since the last message from the peer, by the boot clock; `None` if there was none in this process.
    pub last_heard: Option<Duration>,
    /// The conditions that the peer last reported; `None` if it has sent no report in this process.
    pub conditions: Option<Conditions>,
    /// Whether the peer has reported in this process that it is fit.
    pub fit: bool,
    /// The latest version of the cluster that the peer supports, from its last hello to this process.
    pub knows: Option<u32>,
}

impl PeerStatus {
    /// Returns whether a message from the peer has arrived within `limit`.
    pub fn is_recent(&self, limit: Duration) -> bool {
        self.last_heard.is_some_and(|age| age <= limit)
    }

    /// Returns whether the peer's last report has this condition.
    pub fn has(&self, condition: NodeCondition) -> bool {
        self.conditions.is_some_and(|conditions| conditions.contains(condition))
    }

    /// Returns whether the peer is connected and has reported that it is sealed.
    pub fn is_sealed(&self) -> bool {
        self.connected && self.has(NodeCondition::Sealed)
    }

    /// Returns whether the peer's disk accepts entries, according to its last report.
    pub fn can_write(&self) -> bool {
        self.conditions.is_none_or(Conditions::can_write)
    }

    /// Returns the wall-clock time of the last message from the peer.
    pub fn last_heard_at(&self, clock: &Clock) -> Option<UnixTime> {
        let age = i64::try_from(self.last_heard?.as_nanos()).unwrap_or(i64::MAX);
        Some(UnixTime(clock.now().0.saturating_sub(age)))
    }
}

/// The data about this node and its peers.
pub(super) struct PeerTable {
    pub(super) members: BTreeMap<Incarnation, Member>,
    pub(super) peers: BTreeMap<Incarnation, PeerState>,
    pub(super) term: u64,
    pub(super) last_log: Option<LogId>,
    pub(super) removed: Option<RemovalNotice>,
    pub(super) recovered_peer: Option<String>,
    /// Whether this node obeys a copy as the successor of its cluster.
    pub(super) is_superseded: bool,
    /// Whether this node runs `-restore` or `init`.
    pub(super) is_founding: bool,
    pub(super) has_vacancy: bool,
    /// On a copy: the boot time of the last hello of each unsealed node of the original.
    pub(super) unsealed_originals: BTreeMap<Incarnation, Duration>,
    /// Reasons why peers do not admit this node, by the address that it connected to.
    pub(super) refusals: BTreeMap<String, String>,
    /// The address and the reason of the last refusal by each member.
    member_refusals: BTreeMap<Incarnation, (String, String)>,
    /// The version that each too old member supports.
    pub(super) too_old_members: BTreeMap<Incarnation, u32>,
    /// The same for other sites, by the ids of their clusters.
    pub(super) too_old_sites: BTreeMap<String, u32>,
    /// Addresses at which this node has reached itself.
    pub(super) own_addresses: BTreeSet<String>,
    /// This node's grants of older clusters that its cluster has replaced, by the ids of these clusters.
    pub(super) old_grants: BTreeMap<String, Grant>,
    /// The cluster's version, as this node has applied it.
    pub(super) cluster_version: u32,
    /// Log index of the last snapshot that was sent to each peer, or is being sent.
    pub(super) sent_snapshots: BTreeMap<Incarnation, u64>,
    /// Whether files of a snapshot of this node have changed since it was taken.
    pub(super) has_damaged_snapshot: bool,
    pub(super) searches: super::duplicates::Searches,
    /// The leader, while it has a quorum.
    pub(super) leader: Option<Incarnation>,
    report: ConditionsReport,
    /// The other conditions. They follow the report in its message; a hello lacks them.
    further: Conditions,
    advertise: String,
    sequence: u64,
}

/// The data about one peer, except its connections.
#[derive(Clone, Debug, Default)]
pub(super) struct PeerState {
    pub(super) report: Option<ConditionsReport>,
    further: Conditions,
    pub(super) heard: Option<Duration>,
    pub(super) knows: Option<u32>,
    /// The address in its own last hello. The address book also takes the cards that other nodes pass on.
    pub(super) address: Option<String>,
}

impl PeerState {
    fn conditions(&self) -> Option<Conditions> {
        Some(self.report?.unfit.union(self.further))
    }
}

impl PeerTable {
    pub(super) fn new(advertise: &str, is_founding: bool) -> PeerTable {
        PeerTable {
            members: BTreeMap::new(),
            peers: BTreeMap::new(),
            term: 0,
            last_log: None,
            removed: None,
            recovered_peer: None,
            is_superseded: false,
            is_founding,
            has_vacancy: false,
            unsealed_originals: BTreeMap::new(),
            refusals: BTreeMap::new(),
            member_refusals: BTreeMap::new(),
            too_old_members: BTreeMap::new(),
            too_old_sites: BTreeMap::new(),
            own_addresses: BTreeSet::new(),
            old_grants: BTreeMap::new(),
            cluster_version: crate::version::FIRST,
            sent_snapshots: BTreeMap::new(),
            has_damaged_snapshot: false,
            leader: None,
            further: Conditions::default(),
            searches: BTreeMap::new(),
            // A node counts as sealed until it reports something else.
            report: ConditionsReport { unfit: Conditions::of([NodeCondition::Sealed]), ..Default::default() },
            advertise: advertise.to_string(),
            sequence: 0,
        }
    }

    pub(super) fn advertised_address(&self) -> (u64, String) {
        (self.sequence, self.advertise.clone())
    }

    /// Returns whether this node has reached itself at this address.
    pub(super) fn is_own_address(&self, address: &str) -> bool {
        self.advertise == address || self.own_addresses.contains(address)
    }

    /// Stores a refusal if the node with `key` is a member. A node of another cluster may have the same address.
    pub(super) fn store_member_refusal(&mut self, key: PublicKey, address: &str, reason: &str) {
        if let Some(id) = self.member_with_key(key) {
            self.member_refusals.insert(id, (address.to_string(), reason.to_string()));
        }
    }

    pub(super) fn store_refusal(&mut self, address: &str, reason: &str) {
        if self.refusals.len() < MAX_REFUSALS || self.refusals.contains_key(address) {
            self.refusals.insert(address.to_string(), reason.to_string());
        }
    }

    pub(super) fn member_with_key(&self, key: PublicKey) -> Option<Incarnation> {
        self.members.iter().find(|(_, member)| member.public_key == key).map(|(id, _)| *id)
    }

    /// Stores a report if it is newer than the stored one. A hello lacks the further conditions, which arrive in a message.
    fn store_report(&mut self, peer: Incarnation, report: ConditionsReport, further: Option<Conditions>) {
        let facts = self.peers.entry(peer).or_default();
        let order = |report: ConditionsReport| (report.counter, report.sequence);
        if facts.report.is_none_or(|old| order(report) > order(old) || report == old && further.is_some()) {
            (facts.report, facts.further) = (Some(report), further.unwrap_or_default());
        }
    }
}

impl Transport {
    /// Returns all peers that are members or have sent a message, by incarnation.
    pub fn peers(&self) -> Vec<PeerStatus> {
        let mut open: BTreeMap<Incarnation, Vec<Mux>> = self.0.accepted.muxes();
        for (incarnation, link) in self.links().iter() {
            open.entry(*incarnation).or_default().extend(link.mux());
        }
        let now = self.0.runtime.clock.boot();
        let facts = self.peer_table();
        let own = self.0.identity.incarnation();
        let known = facts.members.keys().chain(facts.peers.keys()).chain(open.keys());
        let known: std::collections::BTreeSet<Incarnation> = known.copied().filter(|peer| *peer != own).collect();
        let status = |incarnation: Incarnation| {
            let (member, peer) = (facts.members.get(&incarnation), facts.peers.get(&incarnation));
            let open = open.get(&incarnation).map_or(&[][..], Vec::as_slice);
            let report = peer.and_then(|peer| peer.report);
            let heard = open.iter().map(Mux::last_received_at).chain(peer.and_then(|peer| peer.heard)).max();
            PeerStatus {
                incarnation,
                address: self.0.book.address(incarnation).or_else(|| member.map(|member| member.address.clone())),
                connected: open.iter().any(Mux::is_usable),
                last_heard: heard.map(|heard| now.saturating_sub(heard)),
                conditions: peer.and_then(PeerState::conditions),
                fit: report.is_some_and(|report| report.unfit.is_fit()),
                knows: peer.and_then(|peer| peer.knows),
            }
        };
        known.into_iter().map(status).collect()
    }

    pub fn peer(&self, incarnation: Incarnation) -> Option<PeerStatus> {
        self.peers().into_iter().find(|peer| peer.incarnation == incarnation)
    }

    /// Returns whether any peer has reported a full disk. It is cheap enough for each write.
    pub(crate) fn has_full_peer(&self) -> bool {
        self.peer_table()
            .peers
            .values()
            .any(|peer| peer.report.is_some_and(|report| report.unfit.contains(NodeCondition::DiskFull)))
    }

    /// Returns the proof that this node was removed, if a member has shown it.
    pub fn removal_notice(&self) -> Option<RemovalNotice> {
        self.peer_table().removed.clone()
    }

    /// Returns whether a member has proved that this node was removed, or this node obeys a successor of its cluster.
    pub fn is_removed(&self) -> bool {
        let table = self.peer_table();
        table.removed.is_some() || table.is_superseded
    }

    /// Returns the address of a node that has answered a hello as recovered and still sealed. That answer has no proof,
    /// so it may prevent an action, but must never cause one.
    pub(crate) fn recovered_peer(&self) -> Option<String> {
        self.peer_table().recovered_peer.clone()
    }

    /// Returns whether a snapshot of this node's state is damaged, so that another node must send snapshots.
    pub fn has_damaged_snapshot(&self) -> bool {
        self.peer_table().has_damaged_snapshot
    }

    /// Returns the reasons why peers do not admit this node: for each address, the refusal of the last attempt to
    /// connect.
    pub fn refusals(&self) -> Vec<(String, String)> {
        self.peer_table().refusals.iter().map(|(address, reason)| (address.clone(), reason.clone())).collect()
    }

    /// Returns the address and the reason of a member's last refusal to admit this node.
    pub(crate) fn refusal_by(&self, member: Incarnation) -> Option<(String, String)> {
        self.peer_table().member_refusals.get(&member).cloned()
    }

    /// Sets the cluster's version. Nodes that do not support it are no longer admitted.
    pub fn set_cluster_version(&self, version: u32) {
        self.peer_table().cluster_version = version;
    }

    /// Sets this node's grants of older clusters that its cluster has replaced.
    pub fn set_old_grants(&self, grants: BTreeMap<String, Grant>) {
        self.peer_table().old_grants = grants;
    }

    /// Returns the log index of the last snapshot that was sent to a peer, or is being sent.
    pub fn sent_snapshot_index(&self, peer: Incarnation) -> Option<u64> {
        self.peer_table().sent_snapshots.get(&peer).copied()
    }

    /// Returns the conditions that this node has last reported.
    pub fn conditions(&self) -> Conditions {
        let table = self.peer_table();
        table.report.unfit.union(table.further)
    }

    /// Sets this node's conditions among [`Conditions::UNFIT`], and sends them to all peers over open connections.
    pub(crate) fn set_unfit_conditions(&self, unfit: Conditions) {
        self.update_report(|facts| {
            std::mem::replace(&mut facts.report.unfit, unfit) != unfit || facts.report.sequence == 0
        });
    }

    pub(crate) fn set_further_conditions(&self, conditions: Conditions) {
        self.update_report(|facts| std::mem::replace(&mut facts.further, conditions) != conditions);
    }

    pub(crate) fn conditions_of(&self, peer: Incarnation) -> Conditions {
        self.peer_table().peers.get(&peer).and_then(PeerState::conditions).unwrap_or_default()
    }

    pub(crate) fn set_leader(&self, leader: Option<Incarnation>) {
        self.peer_table().leader = leader;
    }

    /// Sends this node's report to all peers if `change` returns true.
    fn update_report(&self, change: impl FnOnce(&mut PeerTable) -> bool) {
        let report = {
            let mut facts = self.peer_table();
            if !change(&mut facts) {
                return;
            }
            facts.report.sequence += 1;
            (self.own_report(&facts), facts.further.0)
        };
        let body = bytes::Bytes::from(encode(&report));
        let mut open: Vec<Mux> = self.links().values().filter_map(|link| link.mux()).collect();
        open.extend(self.0.accepted.muxes().into_values().flatten());
        for mux in open.iter().filter(|mux| mux.peer().purpose == super::ConnectionPurpose::Member) {
            mux.notify(MessageKind::Conditions, body.clone());
        }
    }

    /// Returns the data that this node sends about itself when a connection is made.
    pub(super) fn introduction(&self, purpose: super::ConnectionPurpose) -> Introduction {
        let (card, book) = match purpose {
            super::ConnectionPurpose::Member => (self.signed_peer(), self.0.book.signed_peers()),
            super::ConnectionPurpose::Join => (None, Vec::new()),
            super::ConnectionPurpose::Site => (self.signed_peer(), Vec::new()),
        };
        let identity = &self.0.identity;
        let facts = self.peer_table();
        Introduction {
            incarnation: identity.incarnation(),
            start: StartInfo { counter: identity.start_count(), nonce: identity.nonce(), term: facts.term },
            last_log: facts.last_log,
            report: self.own_report(&facts),
            card,
            book,
        }
    }

    /// Stores the data that a member sent when a connection was made. Sends the member a new report if it
    /// differs from `told`, the last report that this node sent.
    pub(super) fn on_connected(&self, mux: &Mux, theirs: &Introduction, knows: u32, sent_report: ConditionsReport) {
        let peer = mux.peer().incarnation;
        let own = {
            let mut facts = self.peer_table();
            facts.too_old_members.remove(&peer);
            facts.store_report(peer, theirs.report, None);
            let state = facts.peers.entry(peer).or_default();
            (state.knows, state.address) = (Some(knows), theirs.card.as_ref().map(|card| card.record.address.clone()));
            (self.own_report(&facts), facts.further.0)
        };
        if own != (sent_report, 0) {
            mux.notify(MessageKind::Conditions, encode(&own).into());
        }
    }

    /// Removes a connection that has ended.
    pub(super) fn on_disconnected(&self, mux: &Mux) {
        let peer = mux.peer().incarnation;
        if let Some(facts) = self.peer_table().peers.get_mut(&peer) {
            facts.heard = facts.heard.max(Some(mux.last_received_at()));
        }
        self.0.book.mark_acks_dirty();
        self.0.disconnected.notify_one();
    }

    /// Waits until a connection of a member has ended since the last call. Only one task may wait.
    pub(crate) async fn wait_for_disconnect(&self) {
        self.0.disconnected.notified().await;
    }

    fn own_report(&self, facts: &PeerTable) -> ConditionsReport {
        ConditionsReport { counter: self.0.identity.start_count(), ..facts.report }
    }

    fn receive_report(&self, peer: &PeerInfo, body: &[u8]) {
        let Ok(report) = super::admission::decode::<ConditionsReport>(body) else { return };
        let conditions =
            super::admission::decode::<(ConditionsReport, u32)>(body).ok().map(|(_, bits)| Conditions(bits));
        self.peer_table().store_report(peer.incarnation, report, conditions);
    }
}

/// Returns the handler of messages about a peer's conditions.
pub(super) fn report_handler(transport: &Transport) -> Handler {
    let weak: Weak<super::TransportInner> = Arc::downgrade(&transport.0);
    Arc::new(move |peer, body| {
        if let Some(inner) = weak.upgrade() {
            Transport(inner).receive_report(&peer, &body);
        }
        Box::pin(std::future::ready(Ok(bytes::Bytes::new())))
    })
}
