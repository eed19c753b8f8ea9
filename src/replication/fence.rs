//! Ends the reign of a primary when a later one exists. The proof is the claim of a secondary that this primary has
//! admitted itself and has not revoked, or of the primary before it.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::OnceCell;

use super::messages::{self, About, Ask};
use super::records::{self, Claim, Peer, Predecessor};
use super::role::{Facts, Rival};
use super::status::MEMBER_WAIT;
use super::{Replication, lock};
use crate::logical::Error;
use crate::raft::sites::{Change, Mode};
use crate::raft::state::Site;
use crate::raft::transport::Kind;
use crate::runtime::failpoint::mutant;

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
    asked: OnceCell<()>,
    later: Mutex<Option<LaterReign>>,
    /// Whether the former primary called itself the primary at the last call.
    former_reigns: AtomicBool,
    /// Whether several secondaries of this site were primaries at the last call. They do not know each other.
    has_rival_successors: AtomicBool,
    /// The audit entry about a claim that has stopped this node. A sealed node lacks the cluster's audit devices.
    unaudited: Mutex<Option<Value>>,
}

impl Replication {
    /// Returns whether this cluster serves clients, as far as this node knows now.
    pub(crate) fn serves_now(&self) -> bool {
        // Each request asks, and most clusters do not replicate.
        self.raft.state().mode() == Mode::Disabled || {
            let site = self.site();
            Facts::of(&site.standing, self.later_reign(&site)).role().serves()
        }
    }

    /// Like [`Replication::serves_now`], on an unsealed node that first makes sure. A primary that comes back from an
    /// outage learns of a promotion before it answers, and a standby learns of its own cluster's promotion.
    pub(crate) async fn serves(&self) -> bool {
        match self.raft.state().mode() {
            Mode::Primary if !self.fence.asked.initialized() => {
                Box::pin(self.fence.asked.get_or_init(|| self.ask_for_claims())).await;
            }
            Mode::Secondary if !self.node.is_active() => {
                let _ = Box::pin(tokio::time::timeout(LEADER_WAIT, self.raft.read_index())).await;
            }
            _ => {}
        }
        self.serves_now()
    }

    /// Returns whether this node knows that two sites are primaries.
    pub(super) fn sees_two_primaries(&self, site: &Site) -> bool {
        let has_seen = |flag: &AtomicBool| flag.load(Ordering::SeqCst) && self.raft.leading().is_some();
        match site.standing.mode {
            Mode::Primary => has_seen(&self.fence.former_reigns) || self.later_reign(site).is_some(),
            _ => has_seen(&self.fence.has_rival_successors),
        }
    }

    pub(super) fn later_reign(&self, site: &Site) -> Option<u64> {
        let later = *lock(&self.fence.later);
        later.filter(|later| later.turn == site.standing.turn).map(|later| later.reign)
    }

    /// Stops serving if `peer` proves a later reign. See [`Rival::is_serving`].
    pub(super) fn take_claim(&self, peer: &Peer, is_serving: bool, claim: &Claim) {
        let site = self.site();
        let was_secondary = records::secondary(&site, &peer.cluster_id).is_some();
        let facts = Facts::of(&site.standing, self.later_reign(&site));
        if let Some(reign) = facts.yields_to(Rival { reign: claim.reign, is_serving, was_secondary })
            && claim.is_of(peer, &site.standing.set)
        {
            tracing::warn!(cluster = peer.cluster_id, reign = claim.reign, "replication: another site was promoted");
            if facts.role().serves() {
                let entry = json!({ "event": "demotion", "cluster_id": peer.cluster_id, "reign": claim.reign });
                *lock(&self.fence.unaudited) = Some(entry);
            }
            self.note_later_reign(LaterReign { turn: site.standing.turn, reign });
        }
    }

    /// Writes the audit entry about a claim that has stopped this node, as soon as the node is unsealed. The demotion
    /// does not wait for it, and a device that fails keeps the entry in its queue.
    pub(super) fn audit_demotion(&self) {
        let entry = lock(&self.fence.unaudited).take_if(|_| self.node.secrets_now().is_some());
        if let Some(entry) = entry {
            tokio::spawn((self.audit)(entry));
        }
    }

    /// Stops serving because of a claim that this node or another member has checked.
    pub(super) fn note_later_reign(&self, later: LaterReign) {
        let served = self.serves_now();
        {
            let mut known = lock(&self.fence.later);
            *known = (*known).max(Some(later));
        }
        if served && !self.serves_now() {
            tracing::error!(
                "replication: another site was promoted, so this cluster stops serving; update-primary makes it a \
                 secondary of the new primary"
            );
        }
    }

    async fn ask_for_claims(&self) {
        self.find_primaries(&records::rivals(&self.site()), FIRST_ASK).await;
    }

    /// Asks these sites, and takes their claims. Returns the reigns of those that are primaries now, by cluster id.
    async fn find_primaries(&self, peers: &[Peer], within: Duration) -> BTreeMap<String, u64> {
        let (ask, mut primaries) = (Ask::About { confirmed: true }, BTreeMap::new());
        let mut answers = self.ask_all::<About>(peers, &ask, within);
        while let Some((peer, answer)) = answers.next().await {
            let Ok(about) = answer else { continue };
            if let Some(claim) = &about.claim {
                self.take_claim(peer, about.is_serving(), claim);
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
            let primaries = self.find_primaries(&silent, CALL_WAIT).await;
            for peer in &silent {
                if let Some(reign) = primaries.get(&peer.cluster_id) {
                    self.overrule(peer, *reign).await;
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
    async fn overrule(&self, secondary: &Peer, reign: u64) {
        let is_confirmed = self.raft.read_index().await.is_ok();
        let claim = records::claim(&self.site()).filter(|claim| claim.reign > reign);
        if let Some(claim) = claim.filter(|_| is_confirmed && self.serves_now()) {
            let own = claim.reign;
            self.call(secondary, &Ask::Claim(claim), own).await;
        }
    }

    /// If this node knows of a later reign: demotes this cluster, or tells the other members, of which one leads.
    pub(super) async fn yield_to_later_reign(&self) {
        // The first request should not have to wait for the secondaries.
        if self.raft.state().mode() == Mode::Primary && self.node.secrets_now().is_some() {
            self.serves().await;
        }
        let site = self.site();
        let Some(reign) = self.later_reign(&site) else { return };
        if self.raft.leading().is_none() {
            let (transport, later) = (self.raft.transport(), LaterReign { turn: site.standing.turn, reign });
            let members =
                transport.peers().into_iter().filter(|peer| peer.connected && !mutant("claim-stays-on-standby"));
            let tell = |member| transport.call(member, Kind::Sites, messages::encode(&later), MEMBER_WAIT);
            // The next round repeats the calls that fail.
            join_all(members.map(|peer| tell(peer.incarnation)).collect::<Vec<_>>()).await;
        } else if let Err(error) = self.turn(&site, Change::Demote { reign }, Vec::new()).await {
            tracing::debug!(%error, "replication: could not commit the demotion, will retry");
        }
    }

    /// On the leader of a promoted cluster: exchanges claims with the former primary, until that is a secondary of this
    /// cluster.
    pub(super) async fn call_former_primary(&self) {
        self.fence.former_reigns.store(false, Ordering::SeqCst);
        while let (Some(former), Some(claim)) = (records::former(&self.site()), records::claim(&self.site())) {
            // A leader that is new or was replaced may not have applied this site's demotion.
            if self.raft.read_index().await.is_err() || self.raft.state().mode() != Mode::Primary {
                tokio::time::sleep(CALL_PAUSE).await;
                continue;
            }
            let reign = claim.reign;
            let reply = self.call(&former.peer, &Ask::Claim(claim), reign).await;
            self.fence.former_reigns.store(reply == Reply::Reigns, Ordering::SeqCst);
            tokio::time::sleep(reply.pause()).await;
        }
        self.fence.former_reigns.store(false, Ordering::SeqCst);
    }

    /// On the leader: stops the primaries that this site has replaced before its demotion, if one of them returns. Only
    /// this site has a claim that they accept.
    pub(super) async fn call_predecessors(&self) {
        loop {
            let predecessors = records::predecessors(&self.site());
            let calls: Vec<_> = predecessors.iter().map(|predecessor| self.call_predecessor(predecessor)).collect();
            let Some(pause) = join_all(calls).await.into_iter().min() else { return };
            tokio::time::sleep(pause).await;
        }
    }

    /// Returns the pause before the next call.
    async fn call_predecessor(&self, Predecessor { peer, claim }: &Predecessor) -> Duration {
        let reply = self.call(peer, &Ask::About { confirmed: false }, claim.reign).await;
        if reply != Reply::Reigns || self.raft.read_index().await.is_err() {
            return reply.pause();
        }
        let site = self.site();
        let primary = records::primary(&site).ok().flatten().map(|primary| primary.reachable());
        let successors: Vec<Peer> = records::secondary_peers(&site).chain(primary).collect();
        let successor = self.find_primaries(&successors, CALL_WAIT).await.into_values().max();
        let site = self.site();
        if Facts::of(&site.standing, self.later_reign(&site)).presses_claim(claim.reign, successor) {
            let latest = records::claim(&site).unwrap_or_else(|| claim.clone());
            self.call(peer, &Ask::Claim(latest), claim.reign).await;
        }
        reply.pause()
    }

    /// Sends a request to all nodes of a primary that this site has replaced with `reign`. Takes the claim of that
    /// primary if it was promoted again.
    async fn call(&self, replaced: &Peer, ask: &Ask, reign: u64) -> Reply {
        let peers = std::slice::from_ref(replaced);
        let mut answers = self.ask_all::<About>(peers, ask, CALL_WAIT);
        let (mut reigns, mut has_yielded, mut refusals) = (false, false, 0);
        while let Some((_, answer)) = answers.next().await {
            refusals += usize::from(matches!(answer, Err(Error::Forbidden(_))));
            let Ok(about) = answer else { continue };
            has_yielded |= about.reign >= reign && about.mode != Mode::Primary;
            let is_first = about.mode == Mode::Primary && !std::mem::replace(&mut reigns, true);
            // No quorum has confirmed this answer, so its claim does not count yet.
            if is_first && self.serves_now() && about.claim.is_some_and(|claim| claim.reign > reign) {
                self.find_primaries(peers, CALL_WAIT).await;
            }
        }
        match () {
            () if refusals == replaced.addresses.len() => Reply::Refuses,
            () if has_yielded => Reply::HasYielded,
            () if reigns => Reply::Reigns,
            () => Reply::Unclear,
        }
    }
}

/// The reply of a replaced primary, from the answers of all its nodes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reply {
    Refuses,
    HasYielded,
    Reigns,
    /// It is silent, or was demoted and does not know of the later reign.
    Unclear,
}

impl Reply {
    fn pause(self) -> Duration {
        match self {
            Reply::Refuses => REFUSED_PAUSE,
            Reply::HasYielded => WATCH_PAUSE,
            Reply::Reigns | Reply::Unclear => CALL_PAUSE,
        }
    }
}
