//! The result of a run, and the exit code for each class of failure.

use std::fmt;
use std::time::Duration;

/// Class of a violation. Its number is the exit code of `run`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ViolationClass {
    /// The server panicked.
    Crash = 10,
    /// A safety property was violated.
    Safety = 11,
    /// The cluster did not serve again in time.
    Liveness = 12,
    /// Two runs of one seed differ.
    NonDeterminism = 13,
    /// The simulator or the scenario is wrong. The run says nothing about the server.
    Harness = 14,
}

impl fmt::Display for ViolationClass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ViolationClass::Crash => "crash",
            ViolationClass::Safety => "safety",
            ViolationClass::Liveness => "liveness",
            ViolationClass::NonDeterminism => "non-determinism",
            ViolationClass::Harness => "harness",
        })
    }
}

/// A property that did not hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub class: ViolationClass,
    /// Name of the property, as in the table of `check/mod.rs`.
    pub property: &'static str,
    /// Description in one line.
    pub what: String,
    /// The step that failed, if the violation comes from one.
    pub step: Option<FailedStep>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailedStep {
    /// Line number in the scenario's file.
    pub line: usize,
    /// Time of the failure, since the start of the run.
    pub time: Duration,
}

impl FailedStep {
    /// Returns the time of the failed step that the text of a violation names, in nanoseconds.
    pub fn time_in(violation: &str) -> Option<u64> {
        let (_, millis) = violation.strip_suffix(" ms)")?.rsplit_once(" of the scenario, after ")?;
        millis.parse::<u64>().ok()?.checked_mul(1_000_000)
    }
}

impl fmt::Display for FailedStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Rounded up, so that the time is not before the start of the step.
        write!(f, "(line {} of the scenario, after {} ms)", self.line, self.time.as_nanos().div_ceil(1_000_000))
    }
}

impl Violation {
    pub fn safety(property: &'static str, what: impl Into<String>) -> Violation {
        Violation { class: ViolationClass::Safety, property, what: what.into(), step: None }
    }

    pub fn liveness(property: &'static str, what: impl Into<String>) -> Violation {
        Violation { class: ViolationClass::Liveness, property, what: what.into(), step: None }
    }

    /// A mistake in the simulator or the scenario.
    pub fn harness(what: impl Into<String>) -> Violation {
        Violation { class: ViolationClass::Harness, property: "harness", what: what.into(), step: None }
    }

    pub fn crash(what: impl Into<String>) -> Violation {
        Violation { class: ViolationClass::Crash, property: "no-panic", what: what.into(), step: None }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}: {}", self.class, self.property, self.what.replace('\n', " | "))?;
        self.step.map_or(Ok(()), |step| write!(f, " {step}"))
    }
}

/// Result of a run, which `run` prints at its end.
#[derive(Clone, Debug)]
pub struct RunOutcome {
    pub scenario: String,
    pub seed: u64,
    /// Simulated time in seconds.
    pub sim_seconds: f64,
    /// Number of events in the trace.
    pub events: u64,
    pub digest: String,
    /// Violations, the most severe first. Empty if all properties held.
    pub violations: Vec<Violation>,
}

impl RunOutcome {
    /// Returns 0, or the class of the first violation.
    pub fn exit_code(&self) -> i32 {
        self.violations.first().map_or(0, |violation| violation.class as i32)
    }
}

impl fmt::Display for RunOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RunOutcome { scenario, seed, sim_seconds, events, digest, violations } = self;
        write!(f, "scenario={scenario} seed={seed} sim_seconds={sim_seconds:.3} events={events} digest={digest} ")?;
        match violations.first() {
            None => f.write_str("ok"),
            Some(violation) => write!(f, "VIOLATION {violation}"),
        }
    }
}
