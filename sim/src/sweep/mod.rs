//! Runs many seeds of many scenarios in parallel, each in its own process.

pub mod determinism;
mod marks;
mod report;
mod shard;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError, mpsc};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};
pub use marks::MarkCoverage;
pub use report::escape_xml;
use report::{Failure, RunRecord, SweepReport};
pub use shard::Shard;

use crate::base::outcome::ViolationClass;
use crate::program::child_process::{self, Coverage, RunResult};

/// Settings of a sweep.
pub struct SweepConfig {
    pub scenarios: Vec<String>,
    /// First seed, and the seed after the last one.
    pub seeds: std::ops::Range<u64>,
    /// Duration of the sweep. If set, it runs all scenarios with the first seed, then with the next one, and ignores
    /// the end of `seeds`.
    pub lasts: Option<Duration>,
    /// Number of processes at the same time.
    pub jobs: usize,
    /// Whether to run each seed twice and compare the last lines, which have the digests of the traces.
    pub twice: bool,
    /// Further arguments for each `run`.
    pub extra: Vec<String>,
    /// Keeps a failure and returns its folder, or the reason why this was impossible.
    pub keep: Option<SaveFailure>,
    /// Places in the code that runs should reach.
    pub points: BTreeSet<String>,
    pub marks: MarkCoverage,
    /// The part of the runs that this sweep makes.
    pub shard: Shard,
    /// File for the results in JUnit's format.
    pub junit: Option<PathBuf>,
}

/// Keeps the failure of a scenario and a seed.
pub type SaveFailure = Box<dyn Fn(&str, u64, &RunResult) -> Result<String, String> + Sync>;

struct FinishedRun {
    scenario: String,
    seed: u64,
    result: RunResult,
    /// Folder of the failure, if failures are kept.
    failure_folder: Option<Result<String, String>>,
}

/// Runs the sweep, scenario after scenario, and returns the exit code: 0, or the code of the most severe failure.
/// Prints each failing seed at once, with the command that replays it, and each scenario after its last seed. So an
/// interrupted sweep has already printed its results.
pub fn sweep(sweep: &SweepConfig) -> i32 {
    sweep_runs(sweep, shard_runs(sweep), false)
}

/// Does the same as [`sweep`] for these scenarios and seeds. With `lists_coverage`, the summary names the steps, places
/// and marks instead of counting them.
pub fn sweep_runs(sweep: &SweepConfig, runs: impl Iterator<Item = (String, u64)> + Send, lists_coverage: bool) -> i32 {
    // A wrong path fails before the runs, and an interrupted sweep leaves no results of an earlier one.
    if !write_junit(sweep, "") {
        return ViolationClass::Harness as i32;
    }
    if sweep.lasts.is_none() && count_planned_runs(sweep, None) == 0 {
        eprintln!("error: --shard {}: this part has no runs; use fewer parts or more seeds", sweep.shard);
        return ViolationClass::Harness as i32;
    }
    let mut report = SweepReport::default();
    let begun = Instant::now();
    let is_planned =
        |scenario: &str, seed| sweep.seeds.contains(&seed) && sweep.scenarios.iter().any(|planned| planned == scenario);
    let queue = Mutex::new(runs.chain(sweep.marks.extra_runs(is_planned)));
    let (sender, receiver) = mpsc::channel();
    let mut scenarios: BTreeMap<String, RunTotals> = BTreeMap::new();
    let mut progress = Progress::new(sweep, begun);
    std::thread::scope(|scope| {
        for _ in 0..sweep.jobs.max(1) {
            let (sender, queue) = (sender.clone(), &queue);
            scope.spawn(move || {
                loop {
                    let next = queue.lock().unwrap_or_else(PoisonError::into_inner).next();
                    let Some((scenario, seed)) = next else { return };
                    if sender.send(run_seed(sweep, scenario, seed)).is_err() {
                        return;
                    }
                }
            });
        }
        drop(sender);
        for run in receiver {
            let failure = (run.result.code != 0).then(|| describe_failure(sweep, &run));
            if let Some(failure) = &failure {
                progress.print_line(&failure.details);
            }
            report.add(&run.scenario, RunRecord { seed: run.seed, cost: run.result.cost, failure });
            let tally = scenarios.entry(run.scenario.clone()).or_default();
            tally.add(&run.result);
            if sweep.lasts.is_none() && tally.costs.len() as u64 == count_planned_runs(sweep, Some(&run.scenario)) {
                progress.print_line(&format!("{:<28} {tally}", run.scenario));
            }
            progress.add(&run.result);
        }
    });
    progress.bar.finish_and_clear();
    let mut all = RunTotals::default();
    scenarios.into_values().for_each(|tally| all.merge(tally));
    if lists_coverage {
        println!("{}", progress.format_coverage(&sweep.points));
        if let Some(line) = sweep.marks.summary() {
            println!("{line}");
        }
    } else {
        let Coverage { steps, points, marks } = &progress.reached;
        println!(
            "reached {} kinds of steps, {} places in the code and {} marks",
            steps.len(),
            points.len(),
            marks.len()
        );
    }
    let lost = sweep.marks.errors();
    lost.iter().for_each(|error| eprintln!("error: {error}"));
    println!("{}", report.summary());
    println!("{:<28} {all}, took {:.0} s", "all", begun.elapsed().as_secs_f64());
    let is_written = write_junit(sweep, &report.to_junit());
    if all.code == 0 && (!is_written || !lost.is_empty()) { ViolationClass::Harness as i32 } else { all.code }
}

/// Writes the JUnit file, if the sweep has one. Prints the error and returns false if that fails.
fn write_junit(sweep: &SweepConfig, text: &str) -> bool {
    let Some(path) = &sweep.junit else { return true };
    let folder = path.parent().unwrap_or(Path::new(""));
    let written = std::fs::create_dir_all(folder).and_then(|()| std::fs::write(path, text));
    written.inspect_err(|error| eprintln!("error: --junit {}: {error}", path.display())).is_ok()
}

/// Returns the runs of this shard in their order.
pub fn shard_runs(sweep: &SweepConfig) -> impl Iterator<Item = (String, u64)> + Send + '_ {
    let (positions, begun) = (0..sweep.scenarios.len(), Instant::now());
    let all: Box<dyn Iterator<Item = (usize, u64)> + Send> = match sweep.lasts {
        None => Box::new(positions.flat_map(|position| sweep.seeds.clone().map(move |seed| (position, seed)))),
        Some(lasts) => {
            let all = (sweep.seeds.start..).flat_map(move |seed| positions.clone().map(move |at| (at, seed)));
            Box::new(all.take_while(move |_| begun.elapsed() < lasts))
        }
    };
    let own = all.filter(|(position, seed)| sweep.shard.contains(*position, *seed));
    own.map(|(position, seed)| (sweep.scenarios[position].clone(), seed))
}

/// Returns the number of this shard's runs, of one scenario or of all.
fn count_planned_runs(sweep: &SweepConfig, scenario: Option<&str>) -> u64 {
    let chosen = sweep.scenarios.iter().enumerate().filter(|(_, name)| scenario.is_none_or(|own| own == *name));
    chosen.map(|(position, _)| sweep.shard.count_runs(position, &sweep.seeds)).fold(0, u64::saturating_add)
}

fn describe_failure(sweep: &SweepConfig, run: &FinishedRun) -> Failure {
    let kept = match &run.failure_folder {
        Some(Ok(folder)) => format!("\n    folder: {folder}"),
        Some(Err(error)) => format!("\n    not kept: {error}"),
        None => String::new(),
    };
    let violated = match run.result.code == ViolationClass::NonDeterminism as i32 {
        true => ViolationClass::NonDeterminism.to_string(),
        false => run.result.violated_property().unwrap_or("no result").to_string(),
    };
    let details = format!("{}\n    replay: {}{kept}", run.result.last_line, replay_command(sweep, run));
    Failure { code: run.result.code, violated, details, folder: run.failure_folder.clone().and_then(Result::ok) }
}

/// Progress of the sweep: a bar on a terminal, otherwise a line each minute.
struct Progress {
    bar: ProgressBar,
    is_terminal: bool,
    begun: Instant,
    last_printed: Instant,
    runs: u64,
    failed: u64,
    reached: Coverage,
}

impl Progress {
    fn new(sweep: &SweepConfig, begun: Instant) -> Progress {
        let is_terminal = std::io::stderr().is_terminal();
        let total = count_planned_runs(sweep, None);
        let (bar, template) = match sweep.lasts {
            _ if !is_terminal => (ProgressBar::hidden(), ""),
            Some(_) => (ProgressBar::new_spinner(), "{spinner} {elapsed} {msg}"),
            None => (ProgressBar::new(total), "{bar:30} {pos}/{len} seeds, {eta} left {msg}"),
        };
        let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
        let (runs, failed, reached) = Default::default();
        Progress { bar: bar.with_style(style), is_terminal, begun, last_printed: begun, runs, failed, reached }
    }

    fn add(&mut self, ran: &RunResult) {
        self.runs += 1;
        self.failed += u64::from(ran.code != 0);
        self.reached.merge(ran.reached.clone());
        let rate = self.runs as f64 / self.begun.elapsed().as_secs_f64().max(0.001);
        let Coverage { steps, points, .. } = &self.reached;
        let text = format!(
            "{rate:.1} runs a second, {} failed; reached {} kinds of steps and {} places in the code",
            self.failed,
            steps.len(),
            points.len()
        );
        self.bar.inc(1);
        if !self.is_terminal && self.last_printed.elapsed() >= MINUTE {
            self.last_printed = Instant::now();
            eprintln!("{:>6.0} s: {} runs, {text}", self.begun.elapsed().as_secs_f64(), self.runs);
        }
        self.bar.set_message(text);
    }

    fn print_line(&self, text: &str) {
        self.bar.suspend(|| println!("{text}"));
    }

    /// Returns the reached steps and places, and the `points` that no run reached.
    fn format_coverage(&self, points: &BTreeSet<String>) -> String {
        let Coverage { steps, points: seen, .. } = &self.reached;
        let list = |names: &mut dyn Iterator<Item = &String>| names.cloned().collect::<Vec<_>>().join(" ");
        let missed = list(&mut points.difference(seen));
        let missed = if missed.is_empty() { String::new() } else { format!("\nnot reached: {missed}") };
        format!("steps: {}\nplaces in the code: {}{missed}", list(&mut steps.iter()), list(&mut seen.iter()))
    }
}

/// Results of several runs.
#[derive(Default)]
struct RunTotals {
    /// Processor time of each run.
    costs: Vec<Duration>,
    failed: usize,
    /// Exit code of the most severe failure.
    code: i32,
}

impl RunTotals {
    fn add(&mut self, ran: &RunResult) {
        let failed = usize::from(ran.code != 0);
        self.merge(RunTotals { costs: vec![ran.cost], failed, code: ran.code });
    }

    fn merge(&mut self, other: RunTotals) {
        self.costs.extend(other.costs);
        self.failed += other.failed;
        self.code = [self.code, other.code].into_iter().filter(|code| *code != 0).min().unwrap_or(0);
    }
}

impl fmt::Display for RunTotals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut costs = self.costs.clone();
        costs.sort_unstable();
        let rank = |percent: usize| costs.get((costs.len() * percent).div_ceil(100).saturating_sub(1));
        let seconds = |percent: usize| rank(percent).map_or(0.0, Duration::as_secs_f64);
        write!(f, "runs={} failed={} core seconds: ", costs.len(), self.failed)?;
        write!(f, "median={:.2} p99={:.2} max={:.2}", seconds(50), seconds(99), seconds(100))
    }
}

/// Runs a seed, twice if requested. A run with two different results has failed, whatever the results are.
fn run_seed(sweep: &SweepConfig, scenario: String, seed: u64) -> FinishedRun {
    let words = [scenario.clone(), "--seed".to_string(), seed.to_string()];
    let arguments: Vec<String> = words.into_iter().chain(sweep.extra.iter().cloned()).collect();
    let mut ran = child_process::run(&arguments, None);
    sweep.marks.record_reached(&ran.reached.marks);
    if sweep.twice {
        let second = child_process::run(&arguments, None);
        if ran.last_line != second.last_line {
            let last_line =
                format!("{}\n{}\nVIOLATION {}", ran.last_line, second.last_line, ViolationClass::NonDeterminism);
            ran = RunResult { code: ViolationClass::NonDeterminism as i32, last_line, ..ran };
        }
    }
    let kept = sweep.keep.as_ref().filter(|_| ran.code != 0).map(|keep| keep(&scenario, seed, &ran));
    FinishedRun { scenario, seed, result: ran, failure_folder: kept }
}

fn replay_command(sweep: &SweepConfig, run: &FinishedRun) -> String {
    let extra: String = sweep.extra.iter().map(|word| format!(" {word}")).collect();
    let program = std::env::args().next().unwrap_or_default();
    let program = program.rsplit('/').next().unwrap_or_default();
    let what = format!("{} --seed {}{extra}", run.scenario, run.seed);
    match run.result.code == ViolationClass::NonDeterminism as i32 {
        true => format!("{program} verify {what}"),
        false => format!("{program} run {what} --trace trace.txt"),
    }
}

/// Time between two lines of progress, if the output is no terminal.
const MINUTE: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tally_has_percentiles_and_the_most_severe_code() {
        let mut tally = RunTotals::default();
        for seed in 1..=200u64 {
            let code = [0, 12, 11][usize::from(seed == 7) + 2 * usize::from(seed == 9)];
            let cost = Duration::from_millis(10 * seed);
            tally.add(&RunResult {
                code,
                last_line: String::new(),
                cost,
                reached: Coverage::default(),
                notes: Vec::new(),
            });
        }
        assert_eq!(tally.to_string(), "runs=200 failed=2 core seconds: median=1.00 p99=1.98 max=2.00");
        assert_eq!(tally.code, 11);
        assert_eq!(RunTotals::default().to_string(), "runs=0 failed=0 core seconds: median=0.00 p99=0.00 max=0.00");
    }
}
