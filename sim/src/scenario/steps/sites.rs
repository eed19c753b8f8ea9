//! Steps that need two sites.

use std::time::Duration;

use super::keys::StepFields;
use super::{Action, StepKind, step};
use crate::base::sites::Site;
use crate::scenario::parser::{NEEDS_SITES, ParseResult};
use crate::scenario::ranges::parse_number_range;

pub(super) const KINDS: &[StepKind] = &[
    step(
        "replicate",
        &[],
        &[],
        "makes `main` a primary and `dr` its secondary, without waiting for the copy",
        |fields| fields.parse_site_action(|_| Ok(SiteAction::Replicate)),
    ),
    step("demote", &["site"], &[], "makes a primary a secondary", |fields| {
        fields.parse_site_action(|it| Ok(SiteAction::Demote(it.take_site()?)))
    }),
    step("promote", &["site"], &["force"], "makes a secondary the primary, and sends the clients there", |fields| {
        fields.parse_site_action(|it| Ok(SiteAction::Promote { site: it.take_site()?, force: it.take_force_flag() }))
    }),
    step("follow", &["site"], &[], "lets a secondary follow the present primary (`update-primary`)", |fields| {
        fields.parse_site_action(|it| Ok(SiteAction::Follow(it.take_site()?)))
    }),
    step("revoke-secondary", &[], &[], "revokes the secondary, and checks that it gets no later write", |fields| {
        fields.parse_site_action(|_| Ok(SiteAction::RevokeSecondary))
    }),
    step("cut-sites", &[], &[], "drops all messages between the sites", |fields| {
        fields.parse_site_action(|_| Ok(SiteAction::CutSites))
    }),
    step(
        "expect-in-step",
        &["within"],
        &[],
        "waits until the secondary's running nodes have all that the primary has now",
        |fields| fields.parse_site_action(|it| Ok(SiteAction::ExpectInStep(it.take_timeout()?))),
    ),
    step(
        "expect-secondary",
        &["site", "within"],
        &[],
        "waits until a site's running nodes report that it is a secondary",
        |fields| {
            fields.parse_site_action(|it| {
                Ok(SiteAction::ExpectSecondary { site: it.take_site()?, within: it.take_timeout()? })
            })
        },
    ),
    step(
        "expect-fenced",
        &["site", "within"],
        &[],
        "waits until a former primary refuses clients, and checks that it serves none before",
        |fields| {
            fields.parse_site_action(|it| {
                Ok(SiteAction::ExpectFenced { site: it.take_site()?, within: it.take_timeout()? })
            })
        },
    ),
    step("expect-no-promotion", &["site"], &[], "checks that a promotion without `force` is refused", |fields| {
        fields.parse_site_action(|it| Ok(SiteAction::ExpectNoPromotion(it.take_site()?)))
    }),
    step(
        "operate-freely",
        &["times"],
        &[],
        "connects the sites, and lets the free operator play this number of rounds",
        |fields| {
            fields.parse_site_action(|it| {
                let times = it.take_key("times", |raw| raw.times.take())?;
                let rounds = it.parser.parse_value(&times, "times", parse_number_range)?;
                Ok(SiteAction::OperateFreely {
                    least: rounds.start,
                    most: rounds.end.saturating_sub(1).max(rounds.start),
                })
            })
        },
    ),
];

/// Effect of a step that needs two sites.
#[derive(Clone, Copy, Debug)]
pub enum SiteAction {
    /// Makes `main` a primary and `dr` its secondary, without waiting for the first copy.
    Replicate,
    Demote(Site),
    /// Promotes a site and sends the clients there. It is a planned switch if the primary was demoted before.
    Promote {
        site: Site,
        /// Whether the site is promoted although its primary answers.
        force: bool,
    },
    /// Gives a secondary a new activation token of the present primary.
    Follow(Site),
    /// Revokes the secondary, and checks that it gets no later write.
    RevokeSecondary,
    /// Drops all messages between the sites.
    CutSites,
    /// Waits until the secondary has everything that the primary has now, for this time at most.
    ExpectInStep(Duration),
    /// Waits until all running nodes of a site report that it is a secondary.
    ExpectSecondary {
        site: Site,
        /// Longest time to wait.
        within: Duration,
    },
    /// Waits until a former primary that has just started refuses clients, and checks that it serves none before.
    ExpectFenced {
        site: Site,
        /// Longest time to wait.
        within: Duration,
    },
    /// Checks that a promotion without `force` is refused.
    ExpectNoPromotion(Site),
    /// Connects the sites, and lets the free operator play a number of rounds between these two.
    OperateFreely {
        least: u64,
        most: u64,
    },
}

impl SiteAction {
    pub(super) fn timeout_mut(&mut self) -> Option<&mut Duration> {
        match self {
            Self::ExpectInStep(within) | Self::ExpectSecondary { within, .. } | Self::ExpectFenced { within, .. } => {
                Some(within)
            }
            _ => None,
        }
    }
}

impl StepFields<'_, '_> {
    /// Reads a step that needs two sites.
    fn parse_site_action(&mut self, read: impl FnOnce(&mut Self) -> ParseResult<SiteAction>) -> ParseResult<Action> {
        if !self.sites.is_multi_site() {
            return Err(self.parser.error(&self.raw.kind, "do", NEEDS_SITES));
        }
        if self.sites.dr2 > 0 && self.raw.kind.get_ref() != "operate-freely" {
            return Err(self.parser.error(&self.raw.kind, "do", "this step works only with two sites, not with three"));
        }
        read(self).map(Action::Sites)
    }
}
