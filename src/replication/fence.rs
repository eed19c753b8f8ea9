//! Ends the reign of a primary when a later one exists. The proof is the claim of a secondary that this primary has
//! admitted itself and has not revoked, or of the primary before it.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::sync::OnceCell;

use super::messages::{self, Ask};
use super::records::{self, Claim, Peer};
use super::role::{Facts, Rival};
use super::status::MEMBER_WAIT;
use super::{Replication, lock};
use crate::logical::Error;
use crate::raft::sites::{Change, Mode};
use crate::raft::state::Site;
use crate::raft::transport::Kind;
use crate::runtime::point::mutant;

/// Time that a primary's node waits for its secondaries before it serves its first request.
const FIRST_ASK: Duration = Duration::from_secs(1);

/// Time that a standby of a secondary waits for its leader before it refuses a request.
const LEADER_WAIT: Duration = Duration::from_millis(200);

/// Deadline of a call to the former primary, and the pause after a call that did not reach it.
const CALL_WAIT: Duration = Duration::from_secs(3);
const CALL_PAUSE: Duration = Duration::from_millis(500);

/// Pause between two calls to a former primary that has yielded. Operators may promote it again.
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
        let former_reigns = self.fence.former_reigns.load(Ordering::SeqCst) && self.raft.leading().is_some();
        site.standing.mode == Mode::Primary && (former_reigns || self.later_reign(site).is_some())
    }

    pub(super) fn later_reign(&self, site: &Site) -> Option<u64> {
        let later = *lock(&self.fence.later);
        later.filter(|later| later.turn == site.standing.turn).map(|later| later.reign)
    }

    /// Stops serving if `peer`, which has this mode now, proves a later reign.
    pub(super) fn take_claim(&self, peer: &Peer, mode: Mode, claim: &Claim) {
        let site = self.site();
        let was_secondary = records::secondary(&site, &peer.cluster_id).is_some();
        let facts = Facts::of(&site.standing, self.later_reign(&site));
        if let Some(reign) = facts.yields_to(Rival { reign: claim.reign, mode, was_secondary })
            && claim.is_of(peer, &site.standing.set)
        {
            tracing::warn!(cluster = peer.cluster_id, reign = claim.reign, "replication: another site was promoted");
            self.note_later_reign(LaterReign { turn: site.standing.turn, reign });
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
        let (peers, ask) = (records::rivals(&self.site()), Ask::About { confirmed: false });
        let mut answers = self.ask_all(&peers, &ask, FIRST_ASK);
        while let Some((peer, answer)) = answers.next().await {
            let Ok(about) = answer else { continue };
            if let Some(claim) = &about.claim {
                self.take_claim(peer, about.mode, claim);
            }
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
            let (reign, peers, ask) = (claim.reign, [former.peer], Ask::Claim(claim));
            let mut answers = self.ask_all(&peers, &ask, CALL_WAIT);
            let (mut reigns, mut has_yielded, mut refusals) = (false, false, 0);
            while let Some((peer, answer)) = answers.next().await {
                refusals += usize::from(matches!(answer, Err(Error::Forbidden(_))));
                let Ok(about) = answer else { continue };
                has_yielded |= about.reign >= reign && about.mode != Mode::Primary;
                reigns |= about.mode == Mode::Primary;
                if let Some(claim) = &about.claim {
                    self.take_claim(peer, about.mode, claim);
                }
            }
            self.fence.former_reigns.store(reigns && !has_yielded, Ordering::SeqCst);
            let pause = match () {
                () if refusals == peers[0].addresses.len() => REFUSED_PAUSE,
                () if has_yielded => WATCH_PAUSE,
                () => CALL_PAUSE,
            };
            tokio::time::sleep(pause).await;
        }
        self.fence.former_reigns.store(false, Ordering::SeqCst);
    }
}
