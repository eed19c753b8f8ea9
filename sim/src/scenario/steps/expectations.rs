//! Steps that say what the cluster must do, and which nodes need not.

use std::ops::Range;
use std::time::Duration;

use super::{Action, NodeSelector, StepKind, step};

pub(super) const KINDS: &[StepKind] = &[
    step("wait-active", &["within"], &[], "waits until a node is active", |fields| {
        Ok(Action::Expect(ExpectAction::WaitActive(fields.take_timeout()?)))
    }),
    step("progress", &["who", "within"], &["as"], "waits until the node acknowledges a new write", |fields| {
        Ok(Action::Expect(ExpectAction::Progress { who: fields.take_selector()?, within: fields.take_timeout()? }))
    }),
    step(
        "expect-reads",
        &["who", "for", "within"],
        &["as"],
        "checks that the node answers each read within the time `within`",
        |fields| {
            Ok(Action::Expect(ExpectAction::ExpectReads {
                who: fields.take_selector()?,
                span: fields.take_duration_range()?,
                within: fields.take_timeout()?,
            }))
        },
    ),
    step("expect-risen", &["within"], &[], "waits until the cluster's version is above `old_version`", |fields| {
        Ok(Action::Expect(ExpectAction::ExpectRisen(fields.take_timeout()?)))
    }),
    step("expect-not-risen", &["for"], &[], "checks that the cluster's version stays at `old_version`", |fields| {
        Ok(Action::Expect(ExpectAction::ExpectNotRisen(fields.take_duration_range()?)))
    }),
    step("expect-no-active", &["for"], &[], "checks that no node is active", |fields| {
        Ok(Action::Expect(ExpectAction::ExpectNoActive(fields.take_duration_range()?)))
    }),
    step("expect-peers", &["count", "within"], &[], "waits until the cluster has this number of members", |fields| {
        Ok(Action::Expect(ExpectAction::ExpectPeers { count: fields.take_count()?, within: fields.take_timeout()? }))
    }),
    step(
        "expect-sealed",
        &["who", "within"],
        &["as"],
        "waits until nodes are sealed, and answer no path that needs a token",
        |fields| {
            Ok(Action::Expect(ExpectAction::ExpectSealed {
                who: fields.take_selector()?,
                within: fields.take_timeout()?,
            }))
        },
    ),
    step(
        "expect-shares",
        &["who", "within"],
        &["as"],
        "checks that only the valid shares unseal a sealed node",
        |fields| {
            Ok(Action::Expect(ExpectAction::ExpectShares {
                who: fields.take_selector()?,
                within: fields.take_timeout()?,
            }))
        },
    ),
    step(
        "expect-refusal",
        &["who", "within"],
        &["as"],
        "waits until the node refuses to take part, or ends by itself",
        |fields| {
            Ok(Action::Expect(ExpectAction::ExpectRefusal {
                who: fields.take_selector()?,
                within: fields.take_timeout()?,
            }))
        },
    ),
    step(
        "expect-removed",
        &["who", "within"],
        &["as"],
        "waits until the node reports that it was removed, and serves nothing",
        |fields| {
            Ok(Action::Expect(ExpectAction::ExpectRemoved {
                who: fields.take_selector()?,
                within: fields.take_timeout()?,
            }))
        },
    ),
    step(
        "expect-diverged",
        &["who", "within"],
        &["as"],
        "waits until the node reports that it has diverged, and serves nothing",
        |fields| {
            Ok(Action::Expect(ExpectAction::ExpectDiverged {
                who: fields.take_selector()?,
                within: fields.take_timeout()?,
            }))
        },
    ),
    step("abandon", &["who"], &["as"], "leaves nodes dead in the finale", |fields| {
        Ok(Action::Expect(ExpectAction::Abandon(fields.take_selector()?)))
    }),
];

#[derive(Clone, Debug)]
pub enum ExpectAction {
    /// Waits until a node is active, for this time at most (L1).
    WaitActive(Duration),
    /// Waits until a node acknowledges a new write (L1).
    Progress {
        who: NodeSelector,
        /// Longest time to wait.
        within: Duration,
    },
    /// Checks that a node answers every read in time.
    ExpectReads {
        who: NodeSelector,
        /// Duration of the check.
        span: Range<Duration>,
        /// Longest time for each read.
        within: Duration,
    },
    /// Waits until the cluster's version is above that of the old release.
    ExpectRisen(Duration),
    /// Checks that the cluster's version does not rise during this time.
    ExpectNotRisen(Range<Duration>),
    /// For this long no node may be active.
    ExpectNoActive(Range<Duration>),
    /// Waits until the cluster has this number of members.
    ExpectPeers {
        count: usize,
        /// Longest time to wait.
        within: Duration,
    },
    /// Waits until nodes are sealed and answer no path that needs a token.
    ExpectSealed {
        who: NodeSelector,
        /// Longest time to wait.
        within: Duration,
    },
    /// Waits until sealed nodes are unsealed by the valid shares, and checks that invalid shares do not unseal them.
    ExpectShares {
        who: NodeSelector,
        /// Longest time to wait.
        within: Duration,
    },
    /// Waits until a node refuses to take part: it ends by itself or emits the event `refuse`.
    ExpectRefusal {
        who: NodeSelector,
        /// Longest time to wait.
        within: Duration,
    },
    /// Waits until a node reports that it was removed, serves nothing, and is no member.
    ExpectRemoved {
        who: NodeSelector,
        /// Longest time to wait.
        within: Duration,
    },
    /// Waits until a node reports that it has diverged, and serves nothing.
    ExpectDiverged {
        who: NodeSelector,
        /// Longest time to wait.
        within: Duration,
    },
    /// Leaves nodes dead in the finale.
    Abandon(NodeSelector),
}

impl ExpectAction {
    pub(super) fn timeout_mut(&mut self) -> Option<&mut Duration> {
        match self {
            Self::WaitActive(within)
            | Self::ExpectRisen(within)
            | Self::Progress { within, .. }
            | Self::ExpectPeers { within, .. }
            | Self::ExpectSealed { within, .. }
            | Self::ExpectShares { within, .. }
            | Self::ExpectRefusal { within, .. }
            | Self::ExpectDiverged { within, .. }
            | Self::ExpectRemoved { within, .. } => Some(within),
            _ => None,
        }
    }
}
