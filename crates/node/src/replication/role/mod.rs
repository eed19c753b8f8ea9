//! The roles of a site and the rules for changing them, without time, I/O or locks. Requests, `sys/health`, the status
//! and the commands all ask here. [`DrState::after_transition`] carries a change out; `docs/protocol.md` has a table of the roles.

#[cfg(test)]
mod tests;

use std::time::Duration;

use serde::{Deserialize, Serialize};

use holdfast_base::runtime::failpoint::plant;
use holdfast_raft::sites::{DrState, Mode};

/// A primary that has sent nothing for this time counts as lost.
pub(super) const SILENCE: Duration = Duration::from_secs(5);

/// The role of a site, as far as one node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SiteRole {
    /// The site does not replicate.
    Disabled,
    Primary,
    /// A primary that has the proof of a later reign. Its demotion is not committed yet.
    Overruled,
    /// A former primary that knows of no later reign.
    Demoted,
    /// The site knows of a later reign than that of its data.
    Superseded,
    /// A secondary before its first copy.
    Empty,
    /// A secondary that has data from an earlier primary, and nothing from the present one.
    Joining,
    Following,
    /// A secondary whose primary was demoted, and which lacks the last writes.
    Draining,
    /// A secondary with all writes of its demoted primary.
    Final,
    /// A secondary that has forgotten its primary.
    Detached,
}

impl SiteRole {
    pub fn is_serving(self) -> bool {
        matches!(self, SiteRole::Disabled | SiteRole::Primary)
    }

    /// Returns the role's name in the status.
    pub fn name(self) -> &'static str {
        match self {
            SiteRole::Disabled => "disabled",
            SiteRole::Primary => "primary",
            SiteRole::Overruled => "overruled",
            SiteRole::Demoted => "demoted",
            SiteRole::Superseded => "superseded",
            SiteRole::Empty => "empty",
            SiteRole::Joining => "joining",
            SiteRole::Following => "following",
            SiteRole::Draining => "draining",
            SiteRole::Final => "final",
            SiteRole::Detached => "detached",
        }
    }
}

/// A primary's report about the reigns. A later report is greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct ReignReport {
    /// The highest reign that the primary knows.
    pub reign: u64,
    pub is_demoted: bool,
}

/// Whether a secondary has a primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum PrimaryLink {
    #[default]
    None,
    Forgotten,
    Known,
}

/// The experience of a secondary's leader with the primary.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct PrimaryContact {
    /// Time since the last bytes from a node that can send writes.
    pub silence: Duration,
    /// Whether the last node that answered has refused this secondary.
    pub is_refused: bool,
    pub news: Option<ReignReport>,
}

/// The faults of a secondary itself.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SecondaryFaults {
    /// The cluster version that the copy needs and the version of this cluster, if that is lower.
    pub lacks_version: Option<(u32, u32)>,
    pub lacks_leader: bool,
    pub is_sealed: bool,
    pub lacks_space: bool,
    pub lacks_audit: bool,
    /// Whether the primary has replaced the shares that still unseal this site.
    pub has_retired_shares: bool,
    /// Whether this site has no shares from which operators could make an operation token.
    pub lacks_shares: bool,
}

const NO_SHARES: &str = "it has no recovery shares, so only `operator generate-root -dr-token -config=FILE` on one \
                         of its nodes creates an operation token: create recovery shares at the primary";

/// The facts that decide about the role.
#[derive(Clone, Copy, Debug)]
pub(super) struct RoleInputs<'a> {
    pub dr_state: &'a DrState,
    /// The later reign that a claim has proved to this node since the last change of the mode.
    pub claimed: Option<u64>,
    pub link: PrimaryLink,
    /// Whether this site was promoted, and the primary before it has not become its secondary.
    pub has_former: bool,
    pub contact: PrimaryContact,
    pub faults: SecondaryFaults,
}

/// The claim of another site, whose signature is checked separately.
#[derive(Clone, Copy, Debug)]
pub(super) struct RivalClaim {
    pub reign: u64,
    /// Whether a quorum of that site has confirmed that it is a primary now, or that its successor is.
    pub is_serving: bool,
    /// Whether that site was a secondary of this one.
    pub was_secondary: bool,
}

/// The answers of the other sites right before a promotion. The default stands for silence.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SiteReplies {
    /// Whether any node has answered, with or without a quorum.
    pub has_answer: bool,
    /// Whether one of the sites is a primary with a quorum.
    pub has_primary: bool,
    /// Whether each site has confirmed its mode.
    pub is_complete: bool,
    /// The highest reign in which one of the sites was the primary, as far as their claims show.
    pub claimed: u64,
    /// Whether the demoted primary has another secondary that no longer asks it for writes.
    pub has_silent_sibling: bool,
}

/// The decision about a promotion. The texts are reasons for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum PromotionVerdict {
    /// Not even `force` promotes the site.
    Impossible(String),
    NeedsForce(&'static str),
    /// The missing writes are on their way. A promotion waits for them, also with `force`.
    AwaitsWrites(&'static str),
    /// A promotion without `force` waits until the primary is demoted or silent.
    AwaitsSilence(&'static str),
    Allowed,
}

/// The writes that a promotion may lose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteLoss {
    /// The writes of the lag. The text says why they may be missing.
    Lag(&'static str),
    /// All writes of another reign. The text is the whole warning.
    Reign(&'static str),
}

const PRIMARY_SERVES: &str = "the primary still answers and has not been demoted: demote it first";
const SUPERSEDED: &str = "another promotion has begun a later reign, and this site lacks its writes: call \
                          update-primary with a token of the present primary";
pub(super) const RETIRED_SHARES: &str = "the primary has new recovery shares, and only the retired shares unseal this \
                                         site: give it a KMS too (operator unseal -migrate)";

impl<'a> RoleInputs<'a> {
    /// Returns the facts of a site that knows nothing about other sites and has no fault.
    pub fn new(standing: &'a DrState, claimed: Option<u64>) -> RoleInputs<'a> {
        let (contact, faults) = (PrimaryContact::default(), SecondaryFaults::default());
        RoleInputs { dr_state: standing, claimed, link: PrimaryLink::None, has_former: false, contact, faults }
    }

    pub fn role(&self) -> SiteRole {
        let standing = self.dr_state;
        let news = self.contact.news;
        plant!("follows-replaced-primary", let news = news.filter(|news| {
            standing.followed.is_some_and(|followed| news.reign <= followed.position.reign)
        }));
        match (standing.mode, standing.source, standing.followed) {
            (Mode::Disabled, ..) => SiteRole::Disabled,
            (Mode::Primary, ..) if self.claimed.is_some() => SiteRole::Overruled,
            (Mode::Primary, ..) => SiteRole::Primary,
            _ if !standing.has_copy => SiteRole::Empty,
            (_, Some(source), _) if self.latest_reign() > source.start.position.reign => {
                plant!("overruled-site-promotable", return SiteRole::Demoted);
                SiteRole::Superseded
            }
            (_, Some(_), _) => SiteRole::Demoted,
            // The stored reign does not count here: after a rehearsal it is higher than that of the primary.
            (_, None, Some(followed)) => match news {
                Some(news) if news.reign > followed.position.reign => SiteRole::Superseded,
                _ if followed.is_final => SiteRole::Final,
                Some(news) if news.reign == followed.position.reign && news.is_demoted => SiteRole::Draining,
                _ if self.link == PrimaryLink::Known => SiteRole::Following,
                _ => SiteRole::Detached,
            },
            // Release aafa7ad4 deleted the position together with the primary.
            (_, None, None) if self.link == PrimaryLink::None => SiteRole::Detached,
            (_, None, None) => SiteRole::Joining,
        }
    }

    /// Returns the highest reign that this node knows.
    pub fn latest_reign(&self) -> u64 {
        let heard = self.claimed.max(self.contact.news.map(|news| news.reign));
        self.dr_state.reign.max(heard.unwrap_or(0))
    }

    /// Returns the later reign to which this site yields, if the claim of `rival` is news of one.
    pub fn superseding_reign(&self, rival: RivalClaim) -> Option<u64> {
        plant!("rehearsal-stops-primary", let rival = RivalClaim { is_serving: true, ..rival });
        // A site that was promoted and demoted again has rehearsed. If it stopped this one, no site would serve.
        if !rival.is_serving {
            return None;
        }
        // Two sites that were promoted without knowing of each other have the same reign: the former secondary wins.
        // The loser notes a higher reign, so that it still knows of its defeat after its demotion.
        let own = self.latest_reign();
        match self.role() {
            SiteRole::Disabled => None,
            _ if rival.reign > own => Some(rival.reign),
            SiteRole::Primary | SiteRole::Demoted if rival.was_secondary && rival.reign == own => Some(own + 1),
            _ => None,
        }
    }

    /// Returns whether this site sends its claim of `reign` to a primary that it has replaced. `successor` is the reign of
    /// another site that serves now. Without such a site, the claim of a demoted site would leave no site that serves.
    pub fn should_send_claim(&self, reign: u64, successor: Option<u64>) -> bool {
        self.role() == SiteRole::Primary || successor > Some(reign)
    }

    /// Returns the reason why this cluster would misread its copy.
    pub fn version_obstacle(&self) -> Option<String> {
        let (needed, version) = self.faults.lacks_version.filter(|_| self.dr_state.has_copy)?;
        Some(format!(
            "the primary's data needs version {needed} of the cluster, and this one has {version}: upgrade its nodes"
        ))
    }

    /// Returns the reason why this secondary could not take over without `force` if all other sites were lost now.
    pub fn promotion_obstacle(&self) -> Option<String> {
        let alone = RoleInputs { contact: PrimaryContact { silence: SILENCE, ..self.contact }, ..*self };
        match alone.promotion_verdict(SiteReplies::default()) {
            PromotionVerdict::Impossible(reason) => Some(reason),
            PromotionVerdict::NeedsForce(reason)
            | PromotionVerdict::AwaitsWrites(reason)
            | PromotionVerdict::AwaitsSilence(reason) => Some(reason.to_string()),
            // A prepared batch token still promotes the site, but the site cannot know whether anybody has one.
            PromotionVerdict::Allowed => self.faults.lacks_shares.then(|| NO_SHARES.to_string()),
        }
    }

    pub fn promotion_verdict(&self, others: SiteReplies) -> PromotionVerdict {
        if let Some(reason) = self.serving_obstacle() {
            return PromotionVerdict::Impossible(reason);
        }
        let is_receiving = self.link == PrimaryLink::Known && self.contact.silence < SILENCE;
        let lacks_writes = |reason| match is_receiving || others.has_answer {
            true => PromotionVerdict::AwaitsWrites(reason),
            false => PromotionVerdict::NeedsForce(reason),
        };
        match self.role() {
            _ if others.has_primary => PromotionVerdict::NeedsForce(PRIMARY_SERVES),
            _ if self.is_superseded(others) => PromotionVerdict::NeedsForce(SUPERSEDED),
            SiteRole::Joining => lacks_writes("this secondary has received nothing from its present primary yet"),
            SiteRole::Draining => lacks_writes("the last writes of the demoted primary have not arrived yet"),
            SiteRole::Following if self.contact.is_refused => {
                PromotionVerdict::NeedsForce("the primary refuses this secondary, so it may still serve")
            }
            _ if self.dr_state.followed.is_some_and(|followed| followed.diverged) => {
                PromotionVerdict::NeedsForce("its data differs from the primary's, and is not mended yet")
            }
            _ if self.faults.has_retired_shares => PromotionVerdict::NeedsForce(RETIRED_SHARES),
            SiteRole::Following if is_receiving => {
                plant!("switch-does-not-wait", return PromotionVerdict::Allowed);
                PromotionVerdict::AwaitsSilence("the primary still sends to this secondary and has not been demoted")
            }
            _ => PromotionVerdict::Allowed,
        }
    }

    /// Returns what a promotion may lose now; `None` if it is proved that it loses nothing.
    pub fn possible_loss(&self, others: SiteReplies) -> Option<WriteLoss> {
        plant!("overruled-site-promotable" if self.role() == SiteRole::Demoted, return None);
        Some(match self.role() {
            _ if self.is_superseded(others) => WriteLoss::Reign(
                "Another promotion had begun a later reign than that of this site's data. All writes of that reign \
                 may be missing here.",
            ),
            SiteRole::Joining => WriteLoss::Reign(
                "This site has received nothing from its last primary. All writes of that primary may be missing here.",
            ),
            SiteRole::Draining => WriteLoss::Lag("The last writes of the demoted primary have not arrived."),
            SiteRole::Final if others.has_silent_sibling => WriteLoss::Reign(
                "The primary was demoted, and all its writes are here. It does not hear from another of its \
                 secondaries: if that site was promoted, both sites serve now, and its writes are missing here.",
            ),
            SiteRole::Final | SiteRole::Demoted if others.is_complete && !others.has_primary && !self.has_former => {
                return None;
            }
            SiteRole::Final => WriteLoss::Reign(
                "The primary was demoted, and all its writes until then are here. It does not confirm that now: if it \
                 was promoted again, its later writes are missing.",
            ),
            SiteRole::Demoted => WriteLoss::Reign(
                "This site has all its own writes. If another site has served in the meantime, the writes of that \
                 site may be missing here.",
            ),
            _ => WriteLoss::Lag("The primary was not demoted."),
        })
    }

    fn is_superseded(&self, others: SiteReplies) -> bool {
        match self.role() {
            SiteRole::Demoted => others.claimed > self.dr_state.reign,
            role => role == SiteRole::Superseded,
        }
    }

    /// Returns the reason why this site could not serve at all.
    fn serving_obstacle(&self) -> Option<String> {
        let reason = match self.faults {
            _ if self.role() == SiteRole::Empty => "the first copy of the primary's data is not complete",
            SecondaryFaults { lacks_version: Some(_), .. } => return self.version_obstacle(),
            SecondaryFaults { lacks_leader: true, .. } => "this cluster has no leader",
            SecondaryFaults { is_sealed: true, .. } => "this cluster is sealed",
            SecondaryFaults { lacks_space: true, .. } => "the disk of its leader is nearly full: enlarge the disk",
            SecondaryFaults { lacks_audit: true, .. } => "no audit device of the primary accepts entries on this node",
            _ => return None,
        };
        Some(reason.to_string())
    }
}
