//! Parses the steps that provoke a race: `race`, `hold` and `call`.

use std::collections::BTreeSet;

use hyper::Method;
use toml::Spanned;

use super::{ParseResult, Parser, RawStep, StepFields};
use crate::base::sites::SiteLayout;
use crate::program::HOLD_POINTS;
use crate::scenario::step_kinds::METHODS;
use crate::scenario::{Action, ApiCall, HoldAction, NodeSelector};

/// The steps of a second operator. They cause no fault and change no keys, so the first one need not learn of them.
const RIVAL_STEPS: [&str; 7] = ["call", "wait", "wait-held", "seal", "step-down", "unseal", "restore-snapshot"];

impl Parser<'_> {
    pub(super) fn race(
        &self,
        raw: &mut RawStep,
        sites: SiteLayout,
        names: &mut BTreeSet<String>,
    ) -> ParseResult<Action> {
        let steps = self.require_key(raw.steps.take(), &raw.kind, "steps")?.into_inner();
        let rival = self.require_key(raw.rival.take(), &raw.kind, "rival")?.into_inner();
        for step in rival.iter().map(Spanned::get_ref) {
            let kind = step.kind.get_ref().as_str();
            let kills = kind == "restore-snapshot" && step.who.is_some();
            if !RIVAL_STEPS.contains(&kind) || kills {
                let what = format!("a rival kills no node, and has only these steps: {}", RIVAL_STEPS.join(", "));
                return Err(self.error(&step.kind, "do", &what));
            }
        }
        // Each operator keeps the names that it gives.
        let rival = self.parse_steps(rival, sites, &mut names.clone())?;
        Ok(Action::Race { steps: self.parse_steps(steps, sites, names)?, rival })
    }
}

impl StepFields<'_, '_> {
    pub(super) fn hold(&mut self) -> ParseResult<Action> {
        let who = if self.raw.who.is_some() { self.selector()? } else { NodeSelector::All };
        let count = self.raw.count.take().map_or(1, Spanned::into_inner);
        Ok(Action::Hold(HoldAction::Begin { point: self.point()?, who, count }))
    }

    pub(super) fn point(&mut self) -> ParseResult<&'static str> {
        let text = self.take("point", |raw| raw.point.take())?;
        let point = HOLD_POINTS.iter().copied().find(|point| point == text.get_ref());
        point.ok_or_else(|| self.parser.error(&text, "point", &format!("expected one of {}", HOLD_POINTS.join(", "))))
    }

    pub(super) fn call(&mut self) -> ParseResult<Action> {
        let text = self.take("request", |raw| raw.request.take())?;
        let (method, path) = self.parser.parse_value(&text, "request", parse_request)?;
        let status = self.raw.status.take();
        let statuses = self.parser.require_key(status, &self.raw.kind, "status")?.into_inner();
        let body = self.raw.body.take().map(Spanned::into_inner);
        Ok(Action::Call(ApiCall { who: self.selector()?, method, path, body, statuses }))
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
