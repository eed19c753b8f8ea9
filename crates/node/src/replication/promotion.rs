//! The two halves of a switch. Each waits for the other site: a demotion until the secondaries have everything, a
//! promotion until [`role`](super::role) allows it.

use std::time::Duration;

use futures_util::StreamExt;
use tokio::time::Instant;

use super::messages::{ClusterInfo, SiteRequest};
use super::modes::{ENTRANCE, PrimaryAddress};
use super::records::{self, FormerPrimary, PeerCluster, PromotionClaim};
use super::role::{PromotionVerdict, ReignReport, RoleInputs, SecondaryFaults, SiteReplies, WriteLoss};
use super::serve::SIBLING_WAIT;
use super::{LOOK, Replication};
use crate::state::UnsealedKeys;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::runtime::delay::hold_point;
use holdfast_base::runtime::failpoint::{mark_if, plant};
use holdfast_raft::sites::{Mode, ModeTransition};
use holdfast_raft::state::Site;

/// Time that a promotion waits for the answers of the other sites.
const ASK_WAIT: Duration = Duration::from_secs(2);

/// Longest time that a demotion or a promotion waits for the last writes.
const FINAL_WAIT: Duration = Duration::from_secs(10);

const RETIRED_SHARES: &str = "The shares that the primary had retired count here, and after a failback at both sites: \
                              replace them with operator rekey.";

/// The result of a demotion.
pub struct DemotionResult {
    /// The last position of the reign.
    pub last_wal: u64,
    /// Whether there is a secondary, and each has confirmed that it has all writes.
    pub is_in_step: bool,
    /// Ids of the secondaries that have not confirmed it.
    pub lagging: Vec<String>,
    /// Whether the primary before this one has not become its secondary.
    pub has_former: bool,
}

/// The answers of the other sites before a promotion.
#[derive(Default)]
struct PromotionSurvey {
    others: SiteReplies,
    /// The highest reign that one of the sites knows.
    reign: u64,
    /// The report of this secondary's primary.
    reign_report: Option<ReignReport>,
    /// Whether this secondary's primary has only refused it.
    is_refused: bool,
}

impl Replication {
    /// Ends this primary's reign, and waits for its secondaries. Writes that come later in the log are refused, so the
    /// secondaries can get all that were acknowledged.
    pub async fn demote(&self) -> Result<DemotionResult> {
        let site = self.site();
        self.expect_mode(&site, Mode::Primary)?;
        self.commit_mode_change(&site, ModeTransition::Demote { reign: site.standing.reign }, Vec::new()).await?;
        let (site, deadline) = (self.site(), Instant::now() + FINAL_WAIT);
        loop {
            let demotion = DemotionResult::from_views(&site, &self.member_views().await);
            if demotion.lagging.is_empty() || Instant::now() >= deadline {
                return Ok(demotion);
            }
            tokio::time::sleep(LOOK / 4).await;
        }
    }

    /// Makes this secondary the primary of the next reign. Returns warnings, above all about writes that may be missing.
    ///
    /// # Errors
    /// 400 if the role of this site does not allow it.
    pub async fn promote(&self, unsealed: &UnsealedKeys, force: bool, entrance: Option<String>) -> Result<Vec<String>> {
        let (site, deadline) = (self.site(), Instant::now() + FINAL_WAIT);
        self.expect_mode(&site, Mode::Secondary)?;
        let followed = records::primary(&site)?.map(|primary| primary.with_all_addresses());
        let answers = self.survey_sites(&site, followed.as_ref()).await;
        hold_point("promotion").await;
        let (reign, warnings) = loop {
            if let Some(decided) = self.decide_promotion(&site, &answers, force, Instant::now() >= deadline)? {
                break decided;
            }
            tokio::time::sleep(LOOK).await;
        };
        // A demoted primary that is promoted again keeps its secondaries, and still has to stop its former primary.
        let kept = [records::SECONDARIES, records::FORMER, records::PREDECESSORS];
        let stays = |name: &[u8]| kept.iter().any(|prefix| name.starts_with(prefix));
        let mut writes = records::delete_matching(&self.site(), |name| !stays(name));
        let claim = PromotionClaim::sign(unsealed.secrets.cluster_key.signing_key(), &site.standing.set, reign);
        writes.push(records::put(records::CLAIM, &claim));
        writes.extend(followed.map(|peer| records::put(records::FORMER, &FormerPrimary { peer })));
        writes.extend(entrance.map(|address| records::put(ENTRANCE, &PrimaryAddress(address))));
        self.commit_mode_change(&site, ModeTransition::Promote { reign }, writes).await?;
        Ok(warnings)
    }

    /// Returns the next reign and the warnings of a promotion that began at `before`; `None` if it has to wait.
    fn decide_promotion(
        &self,
        before: &Site,
        answers: &PromotionSurvey,
        force: bool,
        is_late: bool,
    ) -> Result<Option<(u64, Vec<String>)>> {
        let (site, seen) = (self.site(), self.own_view());
        if mark_if("mode-changed-during-promotion", site.standing.turn != before.standing.turn) {
            return Err(Error::Conflict);
        }
        let facts = self.role_inputs(&site, &seen, true)?;
        // The commit fails by itself if this node is no longer the active one.
        let mut facts =
            RoleInputs { faults: SecondaryFaults { lacks_leader: false, is_sealed: false, ..facts.faults }, ..facts };
        facts.contact.news = facts.contact.news.max(answers.reign_report);
        facts.contact.is_refused |= answers.is_refused;
        match facts.promotion_verdict(answers.others) {
            PromotionVerdict::Impossible(reason) => {
                return Err(Error::invalid(format!("this secondary cannot be promoted: {reason}")));
            }
            PromotionVerdict::AwaitsWrites(_) if !is_late => return Ok(None),
            PromotionVerdict::AwaitsSilence(_) if !is_late && !force => return Ok(None),
            PromotionVerdict::NeedsForce(reason)
            | PromotionVerdict::AwaitsWrites(reason)
            | PromotionVerdict::AwaitsSilence(reason)
                if !force =>
            {
                return Err(Error::invalid(format!("{reason}; force=true promotes this secondary anyway")));
            }
            _ => {}
        }
        let loss = facts.possible_loss(answers.others).map(|loss| match loss {
            WriteLoss::Lag(reason) => format!("{reason} {}", seen.describe_possible_loss(&site)),
            WriteLoss::Reign(warning) => warning.to_string(),
        });
        let shares = facts.faults.has_retired_shares.then(|| RETIRED_SHARES.to_string());
        let reign = facts.latest_reign().max(answers.reign) + 1;
        plant!("promotion-keeps-reign", let reign = reign - 1);
        Ok(Some((reign, loss.into_iter().chain(shares).chain(seen.clock_warning()).collect())))
    }

    /// Asks the primary of this secondary, or the sites that a demoted primary knows.
    async fn survey_sites(&self, site: &Site, followed: Option<&PeerCluster>) -> PromotionSurvey {
        let mut peers: Vec<PeerCluster> = followed.cloned().into_iter().collect();
        peers.extend(records::rival_sites(site));
        let mut open: Vec<&str> = peers.iter().map(|peer| peer.cluster_id.as_str()).collect();
        let (ask, mut found, mut has_refusal) =
            (SiteRequest::About { confirmed: true }, PromotionSurvey::default(), false);
        let mut answers = self.call_all::<ClusterInfo>(&peers, &ask, ASK_WAIT);
        // One confirmed answer speaks for its whole cluster.
        while !open.is_empty()
            && let Some((peer, answer)) = answers.next().await
        {
            let is_settled = match answer {
                Ok(about) => {
                    found.reign = found.reign.max(about.reign);
                    found.reign_report = found.reign_report.max(followed.map(|_| about.reign_report()));
                    found.others.has_answer = true;
                    found.others.has_primary |= about.is_serving();
                    found.others.claimed = found.others.claimed.max(about.claim.map_or(0, |claim| claim.reign));
                    about.is_confirmed
                }
                Err(error) => {
                    has_refusal |= matches!(error, Error::Forbidden(_));
                    false
                }
            };
            open.retain(|id| !is_settled || *id != peer.cluster_id);
        }
        found.is_refused = followed.is_some() && has_refusal && !found.others.has_answer;
        found.others.is_complete = open.is_empty() && (followed.is_some() || site.standing.source.is_some());
        let is_demoted = found.others.is_complete && !found.others.has_primary;
        if let Some(primary) = followed.filter(|_| is_demoted) {
            let answer = self.query_silent_sibling(primary).await;
            (found.others.is_complete, found.others.has_silent_sibling) = (answer.is_some(), answer == Some(true));
        }
        found
    }

    /// Returns the first answer to [`SiteRequest::Siblings`].
    async fn query_silent_sibling(&self, primary: &PeerCluster) -> Option<bool> {
        let ask = SiteRequest::Siblings;
        let mut answers = self.call_all(std::slice::from_ref(primary), &ask, SIBLING_WAIT + ASK_WAIT);
        while let Some((_, answer)) = answers.next().await {
            if let Ok(is_silent) = answer {
                return Some(is_silent);
            }
        }
        None
    }
}
