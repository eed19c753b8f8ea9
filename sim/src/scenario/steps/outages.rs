//! Steps that follow the clock of an incident, and measure its outage.

use std::ops::Range;
use std::time::Duration;

use super::{Action, NodeSelector, StepKind, step};
use crate::scenario::ranges::parse_duration;

pub(super) const KINDS: &[StepKind] = &[
    step("start-probe", &[], &[], "starts a client that writes every 50 ms, through each node in turn", |_| {
        Ok(Action::Outage(OutageAction::StartProbe))
    }),
    step("wait-until", &["at"], &[], "waits until this time after `start-probe`", |fields| {
        let text = fields.take_key("at", |raw| raw.at.take())?;
        Ok(Action::Outage(OutageAction::WaitUntil(fields.parser.parse_value(&text, "at", parse_duration)?)))
    }),
    step(
        "expect-outage",
        &["for"],
        &["who", "as"],
        "checks that the probe's longest time without a successful write, through any of these nodes, is in the range",
        |fields| {
            let who = fields.take_optional_selector()?.unwrap_or(NodeSelector::All);
            Ok(Action::Outage(OutageAction::Expect { who, span: fields.take_duration_range()? }))
        },
    ),
    step(
        "expect-elections",
        &["count"],
        &[],
        "checks that at most this number of Raft terms has begun since `start-probe`",
        |fields| Ok(Action::Outage(OutageAction::ExpectElections(fields.take_count()?))),
    )
    .simulator_only("real nodes emit no Raft events"),
    step("delete-policy", &[], &[], "gives the probe a token, and deletes the policy of that token", |_| {
        Ok(Action::Outage(OutageAction::DeletePolicy))
    }),
    step("restore-policy", &[], &[], "writes that policy again", |_| Ok(Action::Outage(OutageAction::RestorePolicy))),
    step(
        "expire-certificates",
        &["who"],
        &["as"],
        "lets the probe refuse the certificates of these nodes as expired",
        |fields| Ok(Action::Outage(OutageAction::Certificates { who: fields.take_selector()?, have_expired: true })),
    ),
    step("renew-certificates", &["who"], &["as"], "lets the probe accept them again", |fields| {
        Ok(Action::Outage(OutageAction::Certificates { who: fields.take_selector()?, have_expired: false }))
    }),
];

#[derive(Clone, Debug)]
pub enum OutageAction {
    StartProbe,
    /// Unlike `wait`, it makes up for the time that earlier steps took.
    WaitUntil(Duration),
    /// The highest number of new terms.
    ExpectElections(usize),
    DeletePolicy,
    RestorePolicy,
    Certificates {
        who: NodeSelector,
        have_expired: bool,
    },
    /// The range includes its end.
    Expect {
        who: NodeSelector,
        span: Range<Duration>,
    },
}
