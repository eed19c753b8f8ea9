//! The two halves of a switch. Each waits for the other site: a demotion until the secondaries have everything, a
//! promotion until [`role`](super::role) allows it.

use std::time::Duration;

use futures_util::StreamExt;
use tokio::time::Instant;

use super::messages::{About, Ask, SIBLINGS_VERSION};
use super::modes::{ENTRANCE, Entrance};
use super::records::{self, Claim, Former, Peer};
use super::role::{Facts, Faults, Loss, News, Others, Verdict};
use super::serve::SIBLING_WAIT;
use super::{LOOK, Replication};
use crate::logical::{Error, Result};
use crate::raft::sites::{Change, Mode};
use crate::raft::state::Site;
use crate::runtime::delay::hold_point;
use crate::runtime::failpoint::{marked, mutant};
use crate::state::Unsealed;

/// Time that a promotion waits for the answers of the other sites.
const ASK_WAIT: Duration = Duration::from_secs(2);

/// Longest time that a demotion or a promotion waits for the last writes.
const FINAL_WAIT: Duration = Duration::from_secs(10);

const RETIRED_SHARES: &str = "The shares that the primary had retired count here, and after a failback at both sites: \
                              replace them with operator rekey.";

/// The result of a demotion.
pub(crate) struct Demotion {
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
struct Answers {
    others: Others,
    /// The highest reign that one of the sites knows.
    reign: u64,
    /// The report of this secondary's primary.
    news: Option<News>,
    /// Whether this secondary's primary has only refused it.
    is_refused: bool,
}

impl Replication {
    /// Ends this primary's reign, and waits for its secondaries. Writes that come later in the log are refused, so the
    /// secondaries can get all that were acknowledged.
    pub(crate) async fn demote(&self) -> Result<Demotion> {
        let site = self.site();
        self.expect_mode(&site, Mode::Primary)?;
        self.turn(&site, Change::Demote { reign: site.standing.reign }, Vec::new()).await?;
        let (site, deadline) = (self.site(), Instant::now() + FINAL_WAIT);
        loop {
            let demotion = Demotion::of(&site, &self.seen_by_members().await);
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
    pub(crate) async fn promote(
        &self,
        unsealed: &Unsealed,
        force: bool,
        entrance: Option<String>,
    ) -> Result<Vec<String>> {
        let (site, deadline) = (self.site(), Instant::now() + FINAL_WAIT);
        self.expect_mode(&site, Mode::Secondary)?;
        let followed = records::primary(&site)?.map(|primary| primary.reachable());
        let answers = self.ask_others(&site, followed.as_ref()).await;
        hold_point("promotion").await;
        let (reign, warnings) = loop {
            if let Some(decided) = self.decide(&site, &answers, force, Instant::now() >= deadline)? {
                break decided;
            }
            tokio::time::sleep(LOOK).await;
        };
        // A demoted primary that is promoted again keeps its secondaries, and still has to stop its former primary.
        let kept = [records::SECONDARIES, records::FORMER, records::PREDECESSORS];
        let stays = |name: &[u8]| kept.iter().any(|prefix| name.starts_with(prefix));
        let mut writes = records::delete(&self.site(), |name| !stays(name));
        let claim = Claim::sign(unsealed.secrets.cluster_key.signing_key(), &site.standing.set, reign);
        writes.push(records::put(records::CLAIM, &claim));
        writes.extend(followed.map(|peer| records::put(records::FORMER, &Former { peer })));
        writes.extend(entrance.map(|address| records::put(ENTRANCE, &Entrance(address))));
        self.turn(&site, Change::Promote { reign }, writes).await?;
        Ok(warnings)
    }

    /// Returns the next reign and the warnings of a promotion that began at `before`; `None` if it has to wait.
    fn decide(
        &self,
        before: &Site,
        answers: &Answers,
        force: bool,
        is_late: bool,
    ) -> Result<Option<(u64, Vec<String>)>> {
        let (site, seen) = (self.site(), self.seen());
        if marked("mode-changed-during-promotion", site.standing.turn != before.standing.turn) {
            return Err(Error::Conflict);
        }
        let facts = self.facts(&site, &seen, true)?;
        // The commit fails by itself if this node is no longer the active one.
        let mut facts = Facts { faults: Faults { lacks_leader: false, is_sealed: false, ..facts.faults }, ..facts };
        facts.contact.news = facts.contact.news.max(answers.news);
        facts.contact.is_refused |= answers.is_refused;
        match facts.promotion(answers.others) {
            Verdict::Impossible(reason) => {
                return Err(Error::invalid(format!("this secondary cannot be promoted: {reason}")));
            }
            Verdict::AwaitsWrites(_) if !is_late => return Ok(None),
            Verdict::AwaitsSilence(_) if !is_late && !force => return Ok(None),
            Verdict::NeedsForce(reason) | Verdict::AwaitsWrites(reason) | Verdict::AwaitsSilence(reason) if !force => {
                return Err(Error::invalid(format!("{reason}; force=true promotes this secondary anyway")));
            }
            _ => {}
        }
        let loss = facts.loss(answers.others).map(|loss| match loss {
            Loss::Lag(reason) => format!("{reason} {}", seen.possible_loss(&site)),
            Loss::Reign(warning) => warning.to_string(),
        });
        let shares = facts.faults.has_retired_shares.then(|| RETIRED_SHARES.to_string());
        let reign = facts.latest_reign().max(answers.reign) + u64::from(!mutant("promotion-keeps-reign"));
        Ok(Some((reign, loss.into_iter().chain(shares).chain(seen.clock_warning()).collect())))
    }

    /// Asks the primary of this secondary, or the sites that a demoted primary knows.
    async fn ask_others(&self, site: &Site, followed: Option<&Peer>) -> Answers {
        let mut peers: Vec<Peer> = followed.cloned().into_iter().collect();
        peers.extend(records::rivals(site));
        let mut open: Vec<&str> = peers.iter().map(|peer| peer.cluster_id.as_str()).collect();
        let (ask, mut found, mut has_refusal) = (Ask::About { confirmed: true }, Answers::default(), false);
        let (mut answers, mut version) = (self.ask_all::<About>(&peers, &ask, ASK_WAIT), 0);
        // One confirmed answer speaks for its whole cluster.
        while !open.is_empty()
            && let Some((peer, answer)) = answers.next().await
        {
            let is_settled = match answer {
                Ok(about) => {
                    (found.reign, version) = (found.reign.max(about.reign), version.max(about.version));
                    found.news = found.news.max(followed.map(|_| about.news()));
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
        if let Some(primary) = followed.filter(|_| is_demoted && version >= SIBLINGS_VERSION) {
            let answer = self.ask_about_siblings(primary).await;
            (found.others.is_complete, found.others.has_silent_sibling) = (answer.is_some(), answer == Some(true));
        }
        found
    }

    /// Returns the first answer to [`Ask::Siblings`].
    async fn ask_about_siblings(&self, primary: &Peer) -> Option<bool> {
        let ask = Ask::Siblings;
        let mut answers = self.ask_all(std::slice::from_ref(primary), &ask, SIBLING_WAIT + ASK_WAIT);
        while let Some((_, answer)) = answers.next().await {
            if let Ok(is_silent) = answer {
                return Some(is_silent);
            }
        }
        None
    }
}
