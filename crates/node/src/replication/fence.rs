//! Ends the reign of a primary when a later one exists. The proof is the claim of a secondary that this primary has
//! admitted itself and has not revoked, or of the primary before it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::OnceCell;

use super::messages::{self, ClusterInfo, SiteRequest};
use super::records::{self, PeerCluster, Predecessor, PromotionClaim};
use super::role::{RivalClaim, RoleInputs};
use super::status::MEMBER_WAIT;
use super::{Replication, lock};
use holdfast_backend::logical::Error;
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::sync::Mutex;
use holdfast_raft::sites::{Mode, ModeTransition};
use holdfast_raft::state::Site;
use holdfast_raft::transport::MessageKind;

/// Time that a primary's node waits for its secondaries before it serves its first request.
const FIRST_ASK: Duration = Duration::from_secs(1);

/// Time that a standby of a secondary waits for its leader before it refuses a request.
const LEADER_WAIT: Duration = Duration::from_millis(200);

/// Deadline of a call to the former primary, and the pause after a call that did not reach it.
const CALL_WAIT: Duration = Duration::from_secs(3);
const CALL_PAUSE: Duration = Duration::from_millis(500);

/// Pause between two calls to a site that does not serve, but that operators may promote.
const WATCH_PAUSE: Duration = Duration::from_secs(5);

/// Pause after the former primary has refused the connection: it has revoked this cluster, or left the set.
const REFUSED_PAUSE: Duration = Duration::from_secs(30);

/// A later reign that a claim has proved.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct LaterReign {
    /// The turn of this cluster in which the claim arrived. The next turn makes the claim obsolete.
    turn: u64,
    reign: u64,
}

/// This node's knowledge of a second primary.
#[derive(Default)]
pub(super) struct Fence {
    /// Set when this process has asked the secondaries for claims.
    claims_requested: OnceCell<()>,
    later_reign: Mutex<Option<LaterReign>>,
    /// Whether the former primary called itself the primary at the last call.
    former_reigns: AtomicBool,
    /// Whether several secondaries of this site were primaries at the last call. They do not know each other.
    has_rival_successors: AtomicBool,
    /// The audit entry about a claim that has stopped this node. A sealed node lacks the cluster's audit devices.
    unaudited_demotion: Mutex<Option<Value>>,
}

impl Replication {
    /// Returns whether this cluster serves clients, as far as this node knows now.
    pub fn is_serving(&self) -> bool {
        // Each request asks, and most clusters do not replicate.
        self.raft.state().mode() == Mode::Disabled || {
            let site = self.site();
            RoleInputs::new(&site.standing, self.later_reign(&site)).role().is_serving()
        }
    }

    /// Like [`Replication::is_serving`], on an unsealed node that first makes sure. A primary that comes back from an
    /// outage learns of a promotion before it answers, and a standby learns of its own cluster's promotion.
    pub async fn confirm_serving(&self) -> bool {
        match self.raft.state().mode() {
            Mode::Primary if !self.fence.claims_requested.initialized() => {
                Box::pin(self.fence.claims_requested.get_or_init(|| self.request_claims())).await;
            }
            Mode::Secondary if !self.node.is_active() => {
                let _ = Box::pin(tokio::time::timeout(LEADER_WAIT, self.raft.read_index())).await;
            }
            _ => {}
        }
        self.is_serving()
    }

    /// Returns whether this node knows that two sites are primaries.
    pub(super) fn sees_two_primaries(&self, site: &Site) -> bool {
        let has_seen = |flag: &AtomicBool| flag.load(Ordering::SeqCst) && self.raft.leader_term().is_some();
        match site.standing.mode {
            Mode::Primary => has_seen(&self.fence.former_reigns) || self.later_reign(site).is_some(),
            _ => has_seen(&self.fence.has_rival_successors),
        }
    }

    pub(super) fn later_reign(&self, site: &Site) -> Option<u64> {
        let later = *lock(&self.fence.later_reign);
        later.filter(|later| later.turn == site.standing.turn).map(|later| later.reign)
    }

    /// Stops serving if `peer` proves a later reign. See [`RivalClaim::is_serving`].
    pub(super) fn handle_claim(&self, peer: &PeerCluster, is_serving: bool, claim: &PromotionClaim) {
        let site = self.site();
        let was_secondary = records::secondary(&site, &peer.cluster_id).is_some();
        let facts = RoleInputs::new(&site.standing, self.later_reign(&site));
        if let Some(reign) = facts.superseding_reign(RivalClaim { reign: claim.reign, is_serving, was_secondary })
            && claim.is_signed_by(peer, &site.standing.set)
        {
            tracing::warn!(cluster = peer.cluster_id, reign = claim.reign, "replication: another site was promoted");
            if facts.role().is_serving() {
                let entry = json!({ "event": "demotion", "cluster_id": peer.cluster_id, "reign": claim.reign });
                *lock(&self.fence.unaudited_demotion) = Some(entry);
            }
            self.record_later_reign(LaterReign { turn: site.standing.turn, reign });
        }
    }

    /// Writes the audit entry about a claim that has stopped this node, as soon as the node is unsealed. The demotion
    /// does not wait for it, and a device that fails keeps the entry in its queue.
    pub(super) fn audit_demotion(&self) {
        let entry = lock(&self.fence.unaudited_demotion).take_if(|_| self.node.cached_secrets().is_some());
        if let Some(entry) = entry {
            tokio::spawn((self.audit)(entry));
        }
    }

    /// Stops serving because of a claim that this node or another member has checked.
    pub(super) fn record_later_reign(&self, later: LaterReign) {
        let served = self.is_serving();
        {
            let mut known = lock(&self.fence.later_reign);
            *known = (*known).max(Some(later));
        }
        if served && !self.is_serving() {
            tracing::error!(
                "replication: another site was promoted, so this cluster stops serving; update-primary makes it a \
                 secondary of the new primary"
            );
        }
    }

    async fn request_claims(&self) {
        self.find_primaries(&records::rival_sites(&self.site()), FIRST_ASK).await;
    }

    /// Asks these sites, and takes their claims. Returns the reigns of those that are primaries now, by cluster id.
    async fn find_primaries(&self, peers: &[PeerCluster], within: Duration) -> BTreeMap<String, u64> {
        let (ask, mut primaries) = (SiteRequest::About { confirmed: true }, BTreeMap::new());
        let mut answers = self.call_all::<ClusterInfo>(peers, &ask, within);
        while let Some((peer, answer)) = answers.next().await {
            let Ok(about) = answer else { continue };
            if let Some(claim) = &about.claim {
                self.handle_claim(peer, about.is_serving(), claim);
            }
            primaries.extend(about.is_serving().then(|| (peer.cluster_id.clone(), about.reign)));
        }
        primaries
    }

    /// On the leader of a primary or a demoted one: asks the silent secondaries whether they were promoted. Their own
    /// calls may not reach this site.
    pub(super) async fn watch_secondaries(&self) {
        self.fence.has_rival_successors.store(false, Ordering::SeqCst);
        while self.site().standing.source.is_some() {
            tokio::time::sleep(WATCH_PAUSE).await;
            let silent = self.silent_secondaries(WATCH_PAUSE).await;
            self.update_secondary_gauges(&silent);
            let primaries = self.find_primaries(&silent, CALL_WAIT).await;
            for peer in &silent {
                if let Some(reign) = primaries.get(&peer.cluster_id) {
                    self.fence_secondary(peer, *reign).await;
                }
            }
            let are_rivals = primaries.len() > 1;
            if !self.fence.has_rival_successors.swap(are_rivals, Ordering::SeqCst) && are_rivals {
                tracing::error!(
                    clusters = ?primaries.keys(),
                    "replication: several secondaries of this site were promoted, and all serve until an operator \
                     demotes all but one"
                );
            }
        }
    }

    /// Sends this site's claim to a secondary that is the primary of `reign`, if this site was promoted after it.
    async fn fence_secondary(&self, secondary: &PeerCluster, reign: u64) {
        let is_confirmed = self.raft.read_index().await.is_ok();
        let claim = records::promotion_claim(&self.site()).filter(|claim| claim.reign > reign);
        if let Some(claim) = claim.filter(|_| is_confirmed && self.is_serving()) {
            let own = claim.reign;
            self.call_replaced_primary(secondary, &SiteRequest::Claim(claim), own).await;
        }
    }

    /// If this node knows of a later reign: demotes this cluster, or tells the other members, of which one leads.
    pub(super) async fn demote_if_superseded(&self) {
        // The first request should not have to wait for the secondaries.
        if self.raft.state().mode() == Mode::Primary && self.node.cached_secrets().is_some() {
            self.confirm_serving().await;
        }
        let site = self.site();
        let Some(reign) = self.later_reign(&site) else { return };
        if self.raft.leader_term().is_none() {
            plant!("claim-stays-on-standby", return);
            let (transport, later) = (self.raft.transport(), LaterReign { turn: site.standing.turn, reign });
            let members = transport.peers().into_iter().filter(|peer| peer.connected);
            let tell = |member| transport.call(member, MessageKind::Sites, messages::encode(&later), MEMBER_WAIT);
            // The next round repeats the calls that fail.
            join_all(members.map(|peer| tell(peer.incarnation)).collect::<Vec<_>>()).await;
        } else if let Err(error) = self.commit_mode_change(&site, ModeTransition::Demote { reign }, Vec::new()).await {
            tracing::debug!(%error, "replication: could not commit the demotion, will retry");
        }
    }

    /// On the leader of a promoted cluster: exchanges claims with the former primary, until that is a secondary of this
    /// cluster.
    pub(super) async fn fence_former_primary(&self) {
        self.fence.former_reigns.store(false, Ordering::SeqCst);
        while let (Some(former), Some(claim)) =
            (records::former_primary(&self.site()), records::promotion_claim(&self.site()))
        {
            // A leader that is new or was replaced may not have applied this site's demotion.
            if self.raft.read_index().await.is_err() || self.raft.state().mode() != Mode::Primary {
                tokio::time::sleep(CALL_PAUSE).await;
                continue;
            }
            let reign = claim.reign;
            let reply = self.call_replaced_primary(&former.peer, &SiteRequest::Claim(claim), reign).await;
            self.fence.former_reigns.store(reply == FenceReply::StillPrimary, Ordering::SeqCst);
            tokio::time::sleep(reply.retry_delay()).await;
        }
        self.fence.former_reigns.store(false, Ordering::SeqCst);
    }

    /// On the leader: stops the primaries that this site has replaced before its demotion, if one of them returns. Only
    /// this site has a claim that they accept.
    pub(super) async fn fence_predecessors(&self) {
        loop {
            let predecessors = records::predecessors(&self.site());
            let calls: Vec<_> = predecessors.iter().map(|predecessor| self.fence_predecessor(predecessor)).collect();
            let Some(pause) = join_all(calls).await.into_iter().min() else { return };
            tokio::time::sleep(pause).await;
        }
    }

    /// Returns the pause before the next call.
    async fn fence_predecessor(&self, Predecessor { peer, claim }: &Predecessor) -> Duration {
        let reply = self.call_replaced_primary(peer, &SiteRequest::About { confirmed: false }, claim.reign).await;
        if reply != FenceReply::StillPrimary || self.raft.read_index().await.is_err() {
            return reply.retry_delay();
        }
        let site = self.site();
        let primary = records::primary(&site).ok().flatten().map(|primary| primary.with_all_addresses());
        let successors: Vec<PeerCluster> = records::secondary_peers(&site).chain(primary).collect();
        let successor = self.find_primaries(&successors, CALL_WAIT).await.into_values().max();
        let site = self.site();
        if RoleInputs::new(&site.standing, self.later_reign(&site)).should_send_claim(claim.reign, successor) {
            let latest = records::promotion_claim(&site).unwrap_or_else(|| claim.clone());
            self.call_replaced_primary(peer, &SiteRequest::Claim(latest), claim.reign).await;
        }
        reply.retry_delay()
    }

    /// Sends a request to all nodes of a primary that this site has replaced with `reign`. Takes the claim of that
    /// primary if it was promoted again.
    async fn call_replaced_primary(&self, replaced: &PeerCluster, ask: &SiteRequest, reign: u64) -> FenceReply {
        let peers = std::slice::from_ref(replaced);
        let mut answers = self.call_all::<ClusterInfo>(peers, ask, CALL_WAIT);
        let (mut reigns, mut has_yielded, mut refusals) = (false, false, 0);
        while let Some((_, answer)) = answers.next().await {
            refusals += usize::from(matches!(answer, Err(Error::Forbidden(_))));
            let Ok(about) = answer else { continue };
            has_yielded |= about.reign >= reign && about.mode != Mode::Primary;
            let is_first = about.mode == Mode::Primary && !std::mem::replace(&mut reigns, true);
            // No quorum has confirmed this answer, so its claim does not count yet.
            if is_first && self.is_serving() && about.claim.is_some_and(|claim| claim.reign > reign) {
                self.find_primaries(peers, CALL_WAIT).await;
            }
        }
        match () {
            () if refusals == replaced.addresses.len() => FenceReply::Refuses,
            () if has_yielded => FenceReply::HasYielded,
            () if reigns => FenceReply::StillPrimary,
            () => FenceReply::Unclear,
        }
    }
}

/// The reply of a replaced primary, from the answers of all its nodes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FenceReply {
    Refuses,
    HasYielded,
    StillPrimary,
    /// It is silent, or was demoted and does not know of the later reign.
    Unclear,
}

impl FenceReply {
    fn retry_delay(self) -> Duration {
        match self {
            FenceReply::Refuses => REFUSED_PAUSE,
            FenceReply::HasYielded => WATCH_PAUSE,
            FenceReply::StillPrimary | FenceReply::Unclear => CALL_PAUSE,
        }
    }
}
