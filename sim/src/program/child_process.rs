//! Runs a scenario in its own process, for `sweep`, `shrink` and others: process-wide state of one run must not affect
//! another run.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::base::outcome::ViolationClass;

/// Result of a run.
#[derive(Clone, Debug)]
pub struct RunResult {
    pub code: i32,
    pub last_line: String,
    /// Processor time that the run used.
    pub cost: Duration,
    /// Steps and places in the code that the run reached.
    pub reached: Coverage,
    /// The lines that the run has printed after [`NOTE`].
    pub notes: Vec<String>,
}

impl RunResult {
    /// Returns the class and the property of the violation, without the details.
    pub fn violated_property(&self) -> Option<&str> {
        let (_, rest) = self.last_line.split_once("VIOLATION ")?;
        Some(rest.split(':').next().unwrap_or(rest))
    }
}

/// Kinds of steps, named places in the code and rare Raft events that runs reached.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    pub steps: BTreeSet<String>,
    /// Named places in the server's code, and rare Raft events.
    pub points: BTreeSet<String>,
    /// Branches for races and second pages.
    pub marks: BTreeSet<String>,
}

impl Coverage {
    /// Returns the line that a run prints.
    pub fn to_line(&self) -> String {
        let joined = |names: &BTreeSet<String>| names.iter().cloned().collect::<Vec<_>>().join(",");
        format!("{REACHED}{} {} {}", joined(&self.steps), joined(&self.points), joined(&self.marks))
    }

    fn parse(text: &str) -> Coverage {
        let mut lists = text.split(' ');
        let mut names = || {
            lists.next().unwrap_or_default().split(',').filter(|name| !name.is_empty()).map(str::to_string).collect()
        };
        Coverage { steps: names(), points: names(), marks: names() }
    }

    pub fn merge(&mut self, other: Coverage) {
        self.steps.extend(other.steps);
        self.points.extend(other.points);
        self.marks.extend(other.marks);
    }
}

/// Runs this program with these arguments for `run`. The log goes to the file `log`, or is dropped.
pub fn run(arguments: &[String], log: Option<&Path>) -> RunResult {
    let begun = Instant::now();
    let program = std::env::current_exe().unwrap_or_else(|_| "holdfast-sim".into());
    let stderr = log.and_then(|path| File::create(path).ok()).map_or_else(Stdio::null, Stdio::from);
    let mut command = Command::new(program);
    // A build with madsim does not report the processor time.
    let flag = (!cfg!(madsim)).then_some(COST_FLAG);
    command.arg("run").args(arguments).args(flag).stdin(Stdio::null()).stderr(stderr);
    let (code, text) = match command.output() {
        Ok(output) => {
            let code = output.status.code().unwrap_or(ViolationClass::Crash as i32);
            (code, String::from_utf8_lossy(&output.stdout).into_owned())
        }
        Err(error) => (ViolationClass::Harness as i32, error.to_string()),
    };
    let reported_cost = text.lines().find_map(|line| line.strip_prefix(COST)?.parse().ok());
    let cost = reported_cost.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    let reached = text.lines().find_map(|line| line.strip_prefix(REACHED)).map(Coverage::parse).unwrap_or_default();
    let last_line = text.lines().last().filter(|line| line.starts_with("scenario=")).map(str::to_string);
    let last_line = last_line.unwrap_or_else(|| {
        let said = text.lines().last().unwrap_or_default();
        format!("{} VIOLATION ended without a result, exit code {code} {said}", arguments.join(" "))
    });
    let notes = text.lines().filter_map(|line| line.strip_prefix(NOTE)).map(str::to_string).collect();
    RunResult { code, last_line, cost: cost.unwrap_or_else(|| begun.elapsed()), reached, notes }
}

/// Flag that makes a run print its processor time and the places that it reached.
pub const COST_FLAG: &str = "--cost";
/// Start of the line with a run's processor time in seconds. A killed run does not print it.
pub const COST: &str = "core_seconds=";
/// Start of the lines with which a script reports its cases to a search.
pub const NOTE: &str = "note=";
const REACHED: &str = "reached=";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_of_reached_places_can_be_parsed() {
        let names = |names: &[&str]| names.iter().map(|name| name.to_string()).collect();
        let reached =
            Coverage { steps: names(&["crash", "start"]), points: names(&["skip-fsync"]), marks: names(&["a", "b"]) };
        assert_eq!(Coverage::parse(reached.to_line().strip_prefix(REACHED).unwrap()), reached);
        assert_eq!(Coverage::parse(Coverage::default().to_line().strip_prefix(REACHED).unwrap()), Coverage::default());
    }

    #[test]
    fn a_violation_is_class_and_property() {
        let ran = |last_line: &str| RunResult {
            code: 11,
            last_line: last_line.into(),
            cost: Duration::ZERO,
            reached: Coverage::default(),
            notes: Vec::new(),
        };
        assert_eq!(
            ran("scenario=x seed=1 VIOLATION safety durable: op1: lost").violated_property(),
            Some("safety durable")
        );
        assert_eq!(ran("scenario=x seed=1 ok").violated_property(), None);
    }
}
