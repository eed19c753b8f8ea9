//! Makes the runs of one case, and compares their results.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::case::{Case, CaseKind, Disturbance, Priority, Setting, list_cases};
use super::files::read_unchecked_reads;
use super::observation::Difference;
use super::parser::{Line, Request};
use super::read_sets::ReviewedReads;
use super::recorder::{Point, PointKind};
use super::rewind::{self, Stage};
use super::runner::{Part, Plan, REQUEST, RIVAL, RunReport, Runner, SerialOrder};
use super::session::{PROBE, summary};
use crate::base::outcome::{RunOutcome, Violation};
use crate::base::server_log::{LevelFilter, ServerLog};
use crate::run::install_panic_hook;

const SAME_ANSWERS: &str = "same-answers";
const SERIAL_RUN: &str = "serial-run";

/// What the plain run of a script reports to a search.
#[derive(Serialize, Deserialize)]
pub enum Note {
    Case(Priority, String),
    /// The name of a job that ran, and whether it had work.
    Job(String, bool),
}

/// Runs a case. `output` gets the trace of the run that failed, or else of the last run.
pub fn run_case(
    case: &Case,
    seed: u64,
    output: Option<Box<dyn Write + Send>>,
    log: Option<LevelFilter>,
) -> (RunOutcome, Vec<Note>) {
    install_panic_hook();
    let reviewed = Arc::new(ReviewedReads::parse(&read_unchecked_reads()));
    let runner = Runner {
        name: case.name.clone(),
        script: Arc::clone(&case.script),
        seed,
        reviewed,
        log: ServerLog::capture(log),
        is_patient: false,
        probes: Vec::new(),
    };
    let mut judge = Judge { runner, last: None, serial_runs: BTreeMap::new(), notes: Vec::new() };
    let verdict = match case.kind {
        CaseKind::Whole(setting) => judge.with_patience(|judge| judge.judge_setting(setting)),
        CaseKind::Deadline(line) => {
            [false, true].into_iter().try_for_each(|is_late| judge.run(Plan::Deadline { line, is_late }).map(drop))
        }
        CaseKind::Changes(line) => judge.judge_changes(line),
        CaseKind::Rewind(line) => {
            rewind::ends(&case.script, line).into_iter().try_for_each(|end| judge.judge_rewind((line, end)))
        }
        CaseKind::Disturbed(line, disturbance) => {
            judge.with_patience(|judge| judge.judge_disturbance(line, disturbance))
        }
    };
    let violations = verdict.err().unwrap_or_default();
    let (plan, sim_seconds, (events, digest)) = judge.last.expect("each case has a run");
    if output.is_some() {
        judge.runner.run(plan, output, &violations);
    }
    (RunOutcome { scenario: case.name.clone(), seed, sim_seconds, events, digest, violations }, judge.notes)
}

struct Judge {
    runner: Runner,
    /// The plan, the simulated seconds and the digest of the run that the verdict is about.
    last: Option<(Plan, f64, (u64, String))>,
    serial_runs: BTreeMap<SerialOrder, RunReport>,
    notes: Vec<Note>,
}

type Verdict<T = ()> = Result<T, Vec<Violation>>;

impl Judge {
    fn run(&mut self, plan: Plan) -> Verdict<RunReport> {
        let report = self.runner.run(plan, None, &[]);
        self.last = Some((plan, report.sim_seconds, report.digest.clone()));
        if report.violations.is_empty() { Ok(report) } else { Err(report.violations) }
    }

    /// Two runs may differ only because a job has paused in one of them. So a difference counts if patient runs have one too.
    fn with_patience(&mut self, judge: impl Fn(&mut Judge) -> Verdict) -> Verdict {
        let verdict = judge(self);
        let is_difference = |found: &Vec<Violation>| [SERIAL_RUN, SAME_ANSWERS].contains(&found[0].property);
        if !verdict.as_ref().is_err_and(is_difference) {
            return verdict;
        }
        self.runner.is_patient = true;
        self.serial_runs.clear();
        judge(self)
    }

    fn judge_setting(&mut self, setting: Setting) -> Verdict {
        if setting == Setting::Namespace {
            return self.run(Plan::Whole(setting)).map(drop);
        }
        let (plain, script) = (self.run(Plan::Whole(Setting::Plain))?, Arc::clone(&self.runner.script));
        if setting == Setting::Plain {
            self.notes.extend(
                list_cases(&script, &plain.records).into_iter().map(|(priority, name)| Note::Case(priority, name)),
            );
            self.notes.extend(plain.jobs.into_iter().map(|(name, has_worked)| Note::Job(name.to_string(), has_worked)));
            return Ok(());
        }
        let other = self.run(Plan::Whole(setting))?;
        // A restore may add records about itself.
        let is_compared = |name: &str| setting != Setting::Restores || !name.starts_with(PROBE);
        match other.observation.find_difference(&plain.observation, &script.text, &is_compared) {
            Some(difference) => {
                Err(vec![Violation::safety(SAME_ANSWERS, format!("unlike in the plain run, {}", difference.text))])
            }
            None => Ok(()),
        }
    }

    fn judge_changes(&mut self, line: usize) -> Verdict {
        let count = self.run(Plan::Change { line, index: 0 })?.change_count;
        (1..count).try_for_each(|index| self.run(Plan::Change { line, index }).map(drop))
    }

    fn judge_rewind(&mut self, lines: (usize, usize)) -> Verdict {
        let present = self.run(Plan::Rewind(lines, Stage::Present))?.findings;
        self.runner.probes.clone_from(&present.probes);
        let backup = self.run(Plan::Rewind(lines, Stage::Backup))?.findings;
        for stage in [Stage::Restored, Stage::Undone, Stage::UndoneTwice] {
            self.run(Plan::Rewind(lines, stage))?.findings.judge(stage, [&backup, &present]).map_err(|violation| {
                vec![Violation {
                    what: format!("lines {} to {}, {}", lines.0 + 1, lines.1, violation.what),
                    ..violation
                }]
            })?;
        }
        Ok(())
    }

    fn judge_disturbance(&mut self, line: usize, disturbance: Disturbance) -> Verdict {
        let first = SerialOrder { is_request_first: true, request: Part::Answered, rival: Part::Answered };
        let points = self.serial_run(line, disturbance, first)?.records[line].points.clone();
        let applies = |points: &[Point]| points.iter().any(|point| disturbance.applies_at(point.kind));
        // A search lists the cases by the points of the plain run.
        if !applies(&points) && !applies(&self.run(Plan::Whole(Setting::Plain))?.records[line].points) {
            let what = format!("line {} has no point at which `{}` applies", line + 1, disturbance.name());
            return Err(vec![Violation::harness(what)]);
        }
        let has_service = points.iter().any(|point| point.kind == PointKind::Service);
        for (index, point) in points.iter().enumerate().filter(|(_, point)| disturbance.applies_at(point.kind)) {
            let request = summary(&self.runner.script.lines[line].text);
            let mut place = format!("`{request}`, point {} ({point}), {}", index + 1, disturbance.name());
            if let Disturbance::Rival(rival) = disturbance {
                place += &format!(" `{}`", summary(&self.runner.script.lines[rival].text));
            }
            let judged = self.judge_point(line, disturbance, index, *point, has_service);
            judged.map_err(|violations| {
                let with_place =
                    |violation: Violation| Violation { what: format!("{place}: {}", violation.what), ..violation };
                violations.into_iter().map(with_place).collect::<Vec<_>>()
            })?;
        }
        Ok(())
    }

    fn judge_point(
        &mut self,
        line: usize,
        disturbance: Disturbance,
        index: usize,
        point: Point,
        has_service: bool,
    ) -> Verdict {
        let interrupted = self.run(Plan::Interrupted { line, disturbance, point: index, kind: point.kind })?;
        let (script, last) = (Arc::clone(&self.runner.script), self.last.clone());
        // A restore does not undo the calls to a service.
        if disturbance.is_excepted_by(&script, line) || disturbance == Disturbance::Restore && has_service {
            return Ok(());
        }
        let mut nearest: Option<(SerialOrder, Difference)> = None;
        let mut orders = possible_orders(interrupted.statuses, disturbance, point, has_service);
        let is_read = |rival: &Line| rival.is_rival && rival.request().is_some_and(Request::is_read);
        if point.is_in_job()
            && matches!(disturbance, Disturbance::Rival(rival) if is_read(&script.lines[rival]))
            && script.lines[line].request().is_some()
        {
            // The request is committed before its job begins. A read may be refused meanwhile, but must not miss the data.
            let finds_nothing = interrupted.statuses.1 == Some(404);
            orders.retain(|order| order.is_request_first && (order.rival == Part::Answered || !finds_nothing));
        }
        for order in orders {
            let is_compared = |name: &str| match name {
                // Of background work only the end state counts.
                REQUEST => order.request == Part::Answered && !point.is_in_job(),
                RIVAL => order.rival == Part::Answered,
                _ => true,
            };
            let serial = self.serial_run(line, disturbance, order)?;
            let found = interrupted.observation.find_difference(&serial.observation, &script.text, &is_compared);
            let Some(difference) = found else { return Ok(()) };
            if nearest.as_ref().is_none_or(|(_, nearest)| difference.position > nearest.position) {
                nearest = Some((order, difference));
            }
        }
        self.last = last;
        let (order, difference) = nearest.expect("there is at least one order");
        let (status, rival) = interrupted.statuses;
        let rival = rival.map(|status| format!(" and the rival {status}")).unwrap_or_default();
        let what = format!(
            "the request got {status}{rival}, but no serial run ends so; unlike with {order}, {}",
            difference.text
        );
        Err(vec![Violation::safety(SERIAL_RUN, what)])
    }

    fn serial_run(&mut self, line: usize, disturbance: Disturbance, order: SerialOrder) -> Verdict<&RunReport> {
        if !self.serial_runs.contains_key(&order) {
            let report = self.run(Plan::Serial { line, disturbance, order })?;
            self.serial_runs.insert(order, report);
        }
        Ok(&self.serial_runs[&order])
    }
}

/// Returns the serial runs that may explain these statuses of the request and its rival.
fn possible_orders(
    (status, rival_status): (u16, Option<u16>),
    disturbance: Disturbance,
    point: Point,
    has_service: bool,
) -> Vec<SerialOrder> {
    use Part::{Answered, LeftOut, Unanswered};
    let is_service_fault = matches!(disturbance, Disturbance::LostAnswer | Disturbance::Outage);
    let request_parts: &[Part] = match status {
        // Clients get the error of a service as a refusal, which must have no effect.
        400..500 if is_service_fault && has_service => &[LeftOut, Answered],
        // The request may lose its settings between two calls.
        400..500 if has_service && matches!(disturbance, Disturbance::DisableMount | Disturbance::DeleteNamespace) => {
            &[Answered, LeftOut]
        }
        // The server completes or undoes a change at a service. Otherwise 503 means that the request had no effect.
        503 if has_service => &[LeftOut, Unanswered],
        503 => &[LeftOut],
        0 | 500.. if disturbance.is_fault() => &[Unanswered, LeftOut],
        _ => &[Answered],
    };
    let rival_parts: &[Part] = match rival_status {
        Some(503) if has_service => &[LeftOut, Unanswered],
        Some(503) => &[LeftOut],
        // An object may refuse requests while a job works on it.
        Some(400..500) if point.is_in_job() => &[Answered, LeftOut],
        _ => &[Answered],
    };
    let mut orders = Vec::new();
    for (request, rival) in
        request_parts.iter().flat_map(|request| rival_parts.iter().map(move |rival| (*request, *rival)))
    {
        let has_order = request != LeftOut && rival != LeftOut && !is_service_fault;
        orders.push(SerialOrder { is_request_first: true, request, rival });
        orders.extend(has_order.then_some(SerialOrder { is_request_first: false, request, rival }));
    }
    orders
}

impl std::fmt::Display for SerialOrder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match (self.request, self.rival, self.is_request_first) {
            (Part::LeftOut, Part::LeftOut, _) => "neither request",
            (Part::LeftOut, ..) => "the disturbance alone",
            (_, Part::LeftOut, _) => "the request alone",
            (_, _, true) => "the request first",
            (_, _, false) => "the disturbance first",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_fault_excuses_an_unknown_outcome() {
        let point = Point { kind: PointKind::BeforeCommit, owner: "request" };
        let parts = |status, disturbance| {
            let mut parts = Vec::from_iter(
                possible_orders((status, None), disturbance, point, false).iter().map(|order| order.request),
            );
            parts.dedup();
            parts
        };
        assert_eq!(parts(500, Disturbance::LostAnswer), [Part::Unanswered, Part::LeftOut]);
        assert_eq!(parts(500, Disturbance::Rival(0)), [Part::Answered]);
        assert_eq!(parts(503, Disturbance::LostAnswer), [Part::LeftOut]);
        assert_eq!(parts(204, Disturbance::PowerCut), [Part::Answered]);
        let after_refusal = possible_orders((400, None), Disturbance::Outage, point, true);
        assert!(after_refusal.iter().all(|order| order.request != Part::Unanswered));
    }
}
