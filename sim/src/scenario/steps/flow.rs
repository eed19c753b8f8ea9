//! Steps that only steer the scenario.

use std::ops::Range;
use std::time::Duration;

use super::keys::StepFields;
use super::{Action, NodeSelector, Step, StepKind, step};
use crate::scenario::parser::ParseResult;
use crate::scenario::ranges::parse_number_range;

pub(super) const KINDS: &[StepKind] = &[
    step("wait", &["for"], &[], "waits", |fields| Ok(Action::Flow(FlowAction::Wait(fields.take_duration_range()?)))),
    step("choose", &["who"], &["as"], "only gives nodes a name", |fields| {
        Ok(Action::Flow(FlowAction::Choose(fields.take_selector()?)))
    }),
    step("repeat", &["times", "steps"], &[], "repeats steps", parse_repeat),
];

#[derive(Clone, Debug)]
pub enum FlowAction {
    Wait(Range<Duration>),
    /// Only gives nodes a name.
    Choose(NodeSelector),
    /// Repeats steps.
    Repeat {
        times: Range<u64>,
        steps: Vec<Step>,
    },
}

fn parse_repeat(fields: &mut StepFields<'_, '_>) -> ParseResult<Action> {
    let times = fields.take_key("times", |raw| raw.times.take())?;
    let steps = fields.parser.require_key(fields.raw.steps.take(), &fields.raw.kind, "steps")?.into_inner();
    let steps = fields.parser.parse_steps(steps, fields.sites, fields.names)?;
    let times = fields.parser.parse_value(&times, "times", parse_number_range)?;
    Ok(Action::Flow(FlowAction::Repeat { times, steps }))
}
