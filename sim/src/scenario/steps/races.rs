//! Steps that provoke a race: a second operator, held tasks, and single requests.

use std::ops::Range;
use std::time::Duration;

use hyper::Method;
use toml::Spanned;

use super::keys::{METHODS, StepFields};
use super::{Action, NodeSelector, Step, StepKind, step};
use crate::program::HOLD_POINTS;
use crate::scenario::parser::ParseResult;

pub(super) const KINDS: &[StepKind] = &[
    step(
        "race",
        &["steps", "rival"],
        &[],
        "runs `steps` while a second operator runs the steps `rival`, and waits for both",
        |fields| fields.parse_race(),
    ),
    step(
        "hold",
        &["point"],
        &["who", "count", "as"],
        "stops the next task of these nodes that reaches the point, or `count` tasks",
        |fields| fields.parse_hold(),
    )
    .simulator_only(NO_HOLDS),
    step(
        "wait-held",
        &["point", "within"],
        &[],
        "waits until these tasks are stopped, but at most for this time",
        |fields| {
            Ok(Action::Race(RaceAction::Hold(HoldAction::Await {
                point: fields.take_hold_point()?,
                within: fields.take_timeout()?,
            })))
        },
    )
    .simulator_only(NO_HOLDS),
    step(
        "slow-down",
        &["point", "who", "for"],
        &["as"],
        "lets each task of these nodes wait at the point for this time, until `release`",
        |fields| {
            let (point, who, time) =
                (fields.take_hold_point()?, fields.take_selector()?, fields.take_duration_range()?);
            Ok(Action::Race(RaceAction::Hold(HoldAction::SlowDown { point, who, time })))
        },
    )
    .simulator_only(NO_HOLDS),
    step("release", &["point"], &[], "lets the tasks at the point continue, and stops no further ones", |fields| {
        Ok(Action::Race(RaceAction::Hold(HoldAction::Release(fields.take_hold_point()?))))
    })
    .simulator_only(NO_HOLDS),
    step(
        "call",
        &["who", "request", "status"],
        &["body", "as"],
        "sends one request, and checks that its status is in the list",
        |fields| fields.parse_call(),
    ),
];

#[derive(Clone, Debug)]
pub enum RaceAction {
    /// Runs steps while a second operator runs others.
    Race {
        steps: Vec<Step>,
        /// The steps of the second operator.
        rival: Vec<Step>,
    },
    /// A step that stops tasks at a point of the server's code, or lets them continue.
    Hold(HoldAction),
    /// Sends one request of the API.
    Call(ApiCall),
}

/// Effect of a step for a hold point.
#[derive(Clone, Debug)]
pub enum HoldAction {
    /// Holds the next `count` tasks of these nodes that reach the point.
    Begin { point: &'static str, who: NodeSelector, count: usize },
    /// Waits until these tasks are held, for this time at most.
    Await { point: &'static str, within: Duration },
    /// Lets each task of these nodes wait at the point.
    SlowDown { point: &'static str, who: NodeSelector, time: Range<Duration> },
    /// Lets the tasks at this point continue.
    Release(&'static str),
}

/// The request of a step `call`.
#[derive(Clone, Debug)]
pub struct ApiCall {
    pub who: NodeSelector,
    pub method: Method,
    /// The path after `/v1/`.
    pub path: String,
    pub body: Option<serde_json::Value>,
    /// The statuses that the answer may have.
    pub statuses: Vec<u16>,
}

impl RaceAction {
    pub(super) fn timeout_mut(&mut self) -> Option<&mut Duration> {
        match self {
            Self::Hold(HoldAction::Await { within, .. }) => Some(within),
            _ => None,
        }
    }
}

const NO_HOLDS: &str = "a task of a real process cannot be held at a given place in the code";

/// The steps of a second operator. They cause no fault and change no keys, so the first one need not learn of them.
const RIVAL_STEPS: [&str; 7] = ["call", "wait", "wait-held", "seal", "step-down", "unseal", "restore-snapshot"];

impl StepFields<'_, '_> {
    fn parse_race(&mut self) -> ParseResult<Action> {
        let (parser, raw) = (self.parser, &mut *self.raw);
        let steps = parser.require_key(raw.steps.take(), &raw.kind, "steps")?.into_inner();
        let rival = parser.require_key(raw.rival.take(), &raw.kind, "rival")?.into_inner();
        for step in rival.iter().map(Spanned::get_ref) {
            let kind = step.kind.get_ref().as_str();
            let kills = kind == "restore-snapshot" && step.who.is_some();
            if !RIVAL_STEPS.contains(&kind) || kills {
                let what = format!("a rival kills no node, and has only these steps: {}", RIVAL_STEPS.join(", "));
                return Err(parser.error(&step.kind, "do", &what));
            }
        }
        // Each operator keeps the names that it gives.
        let rival = parser.parse_steps(rival, self.sites, &mut self.names.clone())?;
        Ok(Action::Race(RaceAction::Race { steps: parser.parse_steps(steps, self.sites, self.names)?, rival }))
    }

    fn parse_hold(&mut self) -> ParseResult<Action> {
        let who = self.take_optional_selector()?.unwrap_or(NodeSelector::All);
        let count = self.raw.count.take().map_or(1, Spanned::into_inner);
        Ok(Action::Race(RaceAction::Hold(HoldAction::Begin { point: self.take_hold_point()?, who, count })))
    }

    fn take_hold_point(&mut self) -> ParseResult<&'static str> {
        let text = self.take_key("point", |raw| raw.point.take())?;
        let point = HOLD_POINTS.iter().copied().find(|point| point == text.get_ref());
        point.ok_or_else(|| self.parser.error(&text, "point", &format!("expected one of {}", HOLD_POINTS.join(", "))))
    }

    fn parse_call(&mut self) -> ParseResult<Action> {
        let text = self.take_key("request", |raw| raw.request.take())?;
        let (method, path) = self.parser.parse_value(&text, "request", parse_request)?;
        let status = self.raw.status.take();
        let statuses = self.parser.require_key(status, &self.raw.kind, "status")?.into_inner();
        let body = self.raw.body.take().map(Spanned::into_inner);
        Ok(Action::Race(RaceAction::Call(ApiCall { who: self.take_selector()?, method, path, body, statuses })))
    }
}

/// Returns the method and the path of a text like `PUT sys/seal`.
fn parse_request(text: &str) -> Result<(Method, String), String> {
    let words = text.split_once(' ').filter(|(method, path)| METHODS.contains(method) && !path.starts_with('/'));
    let parsed = words.and_then(|(method, path)| Some((method.parse().ok()?, path.to_string())));
    parsed.ok_or_else(|| format!("expected one of {} and a path, like `PUT sys/seal`", METHODS.join(", ")))
}

#[cfg(test)]
mod tests {
    fn error(step: &str) -> String {
        crate::scenario::parse("x.toml", &format!("name = 'x'\nabout = 'y'\nstep = [{step}]")).unwrap_err().0
    }

    #[test]
    fn wrong_steps_of_a_race_are_refused() {
        assert!(error("{ do = 'hold', point = 'nowhere' }").contains("point: expected one of activation, apply"));
        let call = "{ do = 'call', who = 'n1', request = '/v1/sys/seal', status = [204] }";
        assert!(error(call).contains("request: expected one of GET"));
        for rival in ["{ do = 'crash', who = 'n1' }", "{ do = 'restore-snapshot', image = 'a', who = 'n1' }"] {
            assert!(error(&format!("{{ do = 'race', steps = [], rival = [{rival}] }}")).contains("kills no node"));
        }
        let named = "{ do = 'race', rival = [{ do = 'unseal', who = 'any', as = 'a' }], steps = [] }";
        assert!(error(&format!("{named}, {{ do = 'crash', who = 'a' }}")).contains("who"));
    }
}
