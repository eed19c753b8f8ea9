//! Makes a failing scenario smaller: removes every part without which the same property is still violated (Zeller and
//! Hildebrandt 2002, delta debugging).

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

use toml::{Table, Value};

use crate::failure_case::FailureCase;
use crate::program::child_process::{self, RunResult};
use crate::scenario::{ScenarioError, parse, read_text, write::format_scenario};

/// The smallest failing scenario that was found.
pub struct ShrunkScenario {
    /// Text of the scenario.
    pub scenario: String,
    pub name: String,
    /// A seed with which it fails.
    pub seed: u64,
    /// The failed run.
    pub result: RunResult,
    /// Number of steps before and after.
    pub steps: (usize, usize),
    /// Number of runs.
    pub runs: usize,
}

/// Shrinks the scenario of a case. A smaller scenario changes the events of a seed, so each one is tried with the
/// case's seed and `seeds` others, `jobs` at the same time. Each success is reported to `tell`. Fails if the case does
/// not fail, or if a file cannot be written.
pub fn shrink(case: &FailureCase, seeds: u64, jobs: usize, tell: &dyn Fn(&str)) -> Result<ShrunkScenario, String> {
    if crate::script::is_case(&case.scenario) {
        return Err("a script cannot be shrunk: its failure names the one request and disturbance".into());
    }
    let (name, original) = read_text(&case.scenario, case.seed).map_err(|ScenarioError(error)| error)?;
    let mut best: Table = original.parse().map_err(|error: toml::de::Error| error.message().to_string())?;
    let folder = tempfile::tempdir().map_err(|error| error.to_string())?;
    let trial = Shrinker { case, name: &name, folder: folder.path(), seeds, jobs, runs: AtomicUsize::new(0) };
    let ran = child_process::run(&case.arguments(), None);
    let wanted =
        ran.violated_property().ok_or_else(|| format!("this run does not fail: {}", ran.last_line))?.to_string();
    let before = count_steps(&best);
    let mut found = (case.seed, ran);
    loop {
        let next = smaller_candidates(&best).into_iter().find_map(|candidate| {
            let found = trial.find_failing_seed(&candidate, &wanted, found.0)?;
            Some((candidate, found))
        });
        let Some((candidate, with)) = next else { break };
        (best, found) = (candidate, with);
        tell(&format!("{} steps, seed {}: {wanted}", count_steps(&best), found.0));
    }
    let runs = trial.runs.load(Ordering::Relaxed);
    Ok(ShrunkScenario {
        scenario: format_scenario(&best),
        name,
        seed: found.0,
        result: found.1,
        steps: (before, count_steps(&best)),
        runs,
    })
}

/// Does the same as [`shrink`], prints the smaller scenario, and keeps its failure in a folder below `into`.
pub fn shrink_into(case: &FailureCase, seeds: u64, jobs: usize, into: &Path) -> Result<(), String> {
    let small = shrink(case, seeds, jobs, &|text| eprintln!("{text}"))?;
    let failed = |error: std::io::Error| format!("{}: {error}", into.display());
    let folder = tempfile::tempdir().map_err(failed)?;
    let path = folder.path().join(format!("{}.toml", small.name));
    std::fs::write(&path, &small.scenario).map_err(failed)?;
    let smaller = FailureCase { scenario: path.display().to_string(), seed: small.seed, ..case.clone() };
    let kept = smaller.write_folder(into, &small.result)?;
    println!("{}\n{}", small.scenario, small.result.last_line);
    println!(
        "{} of {} steps are left after {} runs\nfolder: {}",
        small.steps.1,
        small.steps.0,
        small.runs,
        kept.display()
    );
    Ok(())
}

struct Shrinker<'a> {
    case: &'a FailureCase,
    name: &'a str,
    folder: &'a Path,
    seeds: u64,
    jobs: usize,
    runs: AtomicUsize,
}

impl Shrinker<'_> {
    /// Returns the first seed with which the candidate violates the same property, and its run.
    fn find_failing_seed(&self, candidate: &Table, wanted: &str, seed: u64) -> Option<(u64, RunResult)> {
        let text = format_scenario(candidate);
        // Without the step that names a node, later steps with this name are invalid.
        parse(self.name, &text).ok()?;
        let path = self.folder.join(format!("{}.toml", self.name));
        std::fs::write(&path, text).ok()?;
        let seeds = Mutex::new(std::iter::once(seed).chain((1..=self.seeds).filter(|other| *other != seed)));
        let found = Mutex::new(None);
        std::thread::scope(|scope| {
            for _ in 0..self.jobs.max(1) {
                scope.spawn(|| {
                    loop {
                        let next = seeds.lock().unwrap_or_else(PoisonError::into_inner).next();
                        let Some(seed) = next else { return };
                        if found.lock().unwrap_or_else(PoisonError::into_inner).is_some() {
                            return;
                        }
                        let case = FailureCase { scenario: path.display().to_string(), seed, ..self.case.clone() };
                        let ran = child_process::run(&case.arguments(), None);
                        self.runs.fetch_add(1, Ordering::Relaxed);
                        if ran.violated_property() == Some(wanted) {
                            found.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert((seed, ran));
                        }
                    }
                });
            }
        });
        found.into_inner().unwrap_or_else(PoisonError::into_inner)
    }
}

fn count_steps(scenario: &Table) -> usize {
    crate::scenario::write::steps(scenario).count()
}

/// Returns scenarios that are a little smaller, the smallest first.
fn smaller_candidates(scenario: &Table) -> Vec<Table> {
    let mut found = Vec::new();
    let steps: Vec<Value> = scenario.get("step").and_then(Value::as_array).cloned().unwrap_or_default();
    let with_steps = |steps: Vec<Value>| {
        let mut smaller = scenario.clone();
        smaller.insert("step".into(), Value::Array(steps));
        smaller
    };
    let mut size = steps.len().div_ceil(2);
    while size > 0 {
        for from in (0..steps.len()).step_by(size) {
            let rest = steps[..from].iter().chain(&steps[(from + size).min(steps.len())..]);
            found.push(with_steps(rest.cloned().collect()));
        }
        size /= 2;
    }
    // Replaces a `repeat` by its steps.
    for (at, step) in steps.iter().enumerate() {
        if let Some(inner) = step.get("steps").and_then(Value::as_array) {
            found.push(with_steps([&steps[..at], inner, &steps[at + 1..]].concat()));
        }
    }
    for key in ["access", "leases", "audit", "kms", "log_kept", "latency_max"] {
        if scenario.contains_key(key) {
            let mut smaller = scenario.clone();
            smaller.remove(key);
            found.push(smaller);
        }
    }
    for (section, key) in [("load", "clients"), ("load", "keys"), ("access", "clients"), ("objects", "clients")] {
        let value = scenario.get(section).and_then(|section| section.get(key)).and_then(Value::as_integer);
        if value.is_some_and(|value| value > 1) {
            let mut smaller = scenario.clone();
            smaller[section][key] = Value::Integer(1);
            found.push(smaller);
        }
    }
    if scenario.get("nodes").and_then(Value::as_integer).is_some_and(|nodes| nodes > 3) {
        let mut smaller = scenario.clone();
        smaller.insert("nodes".into(), Value::Integer(3));
        found.push(smaller);
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn halves_are_removed_before_single_steps() {
        let text = "name = \"x\"\nabout = \"y\"\nnodes = 5\n[load]\nclients = 3\n[[step]]\ndo = \"seal\"\n\
                    [[step]]\ndo = \"repeat\"\ntimes = \"3\"\nsteps = [{ do = \"step-down\" }, { do = \"init\" }]\n\
                    [[step]]\ndo = \"mount\"\n[[step]]\ndo = \"heal-links\"\n";
        let scenario: Table = text.parse().unwrap();
        let counts: Vec<usize> = smaller_candidates(&scenario).iter().map(count_steps).collect();
        assert_eq!(counts, [2, 2, 3, 3, 3, 3, 5, 4, 4]);
        let last = smaller_candidates(&scenario).pop().unwrap();
        assert_eq!(last["nodes"].as_integer(), Some(3));
    }
}
