//! Plants small bugs by the hundred in a copy of the source, such as a negated condition or a skipped statement, all in
//! one build. Then it looks for a scenario or a unit test that finds each of them. `ci/plant` calls it;
//! `docs/simulation-reference.md` explains how to use it.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a tool for developers")]
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "outside the simulation: it writes files and starts programs"
)]

mod bug_runner;
mod bug_sites;
mod mark_guards;
mod source_copy;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bug_runner::{BugRunner, Verdict};
use bug_sites::BugSite;
use clap::Parser;
use source_copy::Program;

#[derive(Parser)]
#[command(about = "Plants bugs and shows which of them no scenario and no unit test finds")]
struct Cli {
    /// Draws the bugs
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of bugs
    #[arg(long, default_value_t = 200)]
    bugs: usize,
    /// Disable the guard at each mark, instead of drawing bugs
    #[arg(long, conflicts_with_all = ["seed", "bugs"])]
    marks: bool,
    /// Only write the copy and list its bugs; build and run nothing
    #[arg(long)]
    list: bool,
    /// Seeds of each scenario, in this order. Without a value, only the runs of scenarios/marks.txt are used
    #[arg(long, value_delimiter = ',', num_args = 0.., default_value = "1")]
    scenario_seeds: Vec<u64>,
    /// Processor seconds for scenarios with each bug, before the unit tests
    #[arg(long, default_value_t = 10)]
    first: u64,
    /// Processor seconds for further scenarios with each bug that the unit tests did not find
    #[arg(long, default_value_t = 60)]
    more: u64,
    /// Judge only the bugs whose names begin with one of these
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Number of bugs that are judged at the same time
    #[arg(long, default_value_t = 1)]
    jobs: usize,
    /// Run no scenarios
    #[arg(long)]
    only_tests: bool,
    /// Build and run no unit tests
    #[arg(long, conflicts_with = "only_tests")]
    only_scenarios: bool,
    /// Folder for the copy and the results. The next call continues there
    #[arg(long)]
    into: PathBuf,
}

fn main() {
    if let Err(error) = plant_and_check(&Cli::parse()) {
        eprintln!("error: {error}");
        std::process::exit(1);
    }
}

fn plant_and_check(cli: &Cli) -> Result<(), String> {
    let root = std::env::current_dir().map_err(|error| error.to_string())?;
    let copy = cli.into.join("tree");
    let (sites, marks, bugs_max) = if cli.marks {
        let guards = source_copy::find_mark_guards(&root)?;
        (guards.sites, guards.places, usize::MAX)
    } else {
        (source_copy::find_all_sites(&root, cli.seed)?, BTreeMap::new(), cli.bugs)
    };
    eprintln!("{} places", sites.len());
    let mut refused: BTreeSet<String> = read_lines(&cli.into.join("refused")).into_iter().collect();
    let first_program = if cli.only_scenarios { Program::Simulator } else { Program::Tests };
    let (bugs, planted, programs) = loop {
        let bugs = source_copy::select_sites(sites.clone(), &refused, bugs_max);
        let planted = source_copy::plant_bugs(&root, &copy, &bugs)?;
        write_lines(&cli.into.join("bugs"), &bugs.iter().map(describe_bug).collect::<Vec<_>>())?;
        if cli.list {
            bugs.iter().for_each(|bug| println!("{}", describe_bug(bug)));
            print_marks_without_bugs(&marks, &bugs);
            return Ok(());
        }
        match source_copy::build(&copy, &first_program, &planted)? {
            Ok(programs) => break (bugs, planted, programs),
            Err(found) => {
                eprintln!("{} bugs do not compile, others take their place", found.len());
                refused.extend(found);
                write_lines(&cli.into.join("refused"), &refused.iter().cloned().collect::<Vec<_>>())?;
            }
        }
    };
    let tests = if cli.only_scenarios { Vec::new() } else { programs };
    let simulator = match cli.only_tests {
        true => None,
        false => source_copy::build(&copy, &Program::Simulator, &planted)?
            .map_err(|_| "the simulator does not compile")?
            .pop(),
    };
    let judge = BugRunner::new(&copy, &tests, simulator, &cli.scenario_seeds)?;
    let whole: Duration = judge.baselines.iter().map(|known| known.cost).sum();
    eprintln!(
        "{} scenarios and tests pass without a bug, in {} processor seconds",
        judge.baselines.len(),
        whole.as_secs()
    );
    // Bugs that were found before stay found: the same bug has the same name.
    let kept = read_lines(&cli.into.join("found"));
    let found: BTreeMap<String, String> = kept
        .iter()
        .filter_map(|line| line.split_once(' ').map(|(name, by)| (name.to_string(), by.to_string())))
        .collect();
    let chosen = |bug: &&BugSite| cli.only.is_empty() || cli.only.iter().any(|start| bug.name.starts_with(start));
    let left: Vec<&BugSite> = bugs.iter().filter(chosen).filter(|bug| !found.contains_key(&bug.name)).collect();
    let results = Mutex::new((found, BTreeMap::new()));
    let queue = Mutex::new(left.iter());
    let one = |bug: &BugSite| -> Result<(), String> {
        let verdict = judge.try_bug(&bug.name, Duration::from_secs(cli.first), Duration::from_secs(cli.more))?;
        let mut results = lock(&results);
        let (found, survived) = &mut *results;
        match verdict {
            Verdict::Found(by) => {
                println!("{} found by {by}", bug.name);
                found.insert(bug.name.clone(), by);
            }
            Verdict::Survived => drop(survived.insert(bug.name.clone(), format!("{} is not found", describe_bug(bug)))),
            Verdict::NotReached => {
                drop(survived.insert(bug.name.clone(), format!("{} is not reached", describe_bug(bug))))
            }
        }
        let found: Vec<String> = found.iter().map(|(name, by)| format!("{name} {by}")).collect();
        write_lines(&cli.into.join("found"), &found)?;
        write_lines(&cli.into.join("survived"), &survived.values().cloned().collect::<Vec<_>>())
    };
    let work = || {
        loop {
            let next = lock(&queue).next();
            match next {
                Some(bug) => one(bug)?,
                None => return Ok::<(), String>(()),
            }
        }
    };
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..cli.jobs.max(1)).map(|_| scope.spawn(work)).collect();
        workers.into_iter().try_for_each(|worker| worker.join().unwrap_or_else(|_| Err("a worker panicked".into())))
    })?;
    let (found, survived) = &*lock(&results);
    let count = bugs.iter().filter(|bug| found.contains_key(&bug.name)).count();
    let survived: Vec<&str> = survived.values().map(String::as_str).collect();
    print_marks_without_bugs(&marks, &bugs);
    println!("{}\n{count} of {} bugs were found", survived.join("\n"), bugs.len());
    Ok(())
}

fn print_marks_without_bugs(marks: &BTreeMap<String, String>, bugs: &[BugSite]) {
    for (name, place) in marks.iter().filter(|(name, _)| bugs.iter().all(|bug| bug.name != **name)) {
        println!("{name} {place} has no condition that can be disabled: review it by hand");
    }
}

fn lock<T>(value: &Mutex<T>) -> MutexGuard<'_, T> {
    value.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the line for a bug: name, place, change and changed text.
fn describe_bug(bug: &BugSite) -> String {
    let text: Vec<&str> = bug.original.split_whitespace().collect();
    format!("{} {}:{} {}: {}: `{}`", bug.name, bug.file, bug.line, bug.function, bug.what, text.join(" "))
}

fn read_lines(path: &Path) -> Vec<String> {
    fs::read_to_string(path).unwrap_or_default().lines().map(str::to_string).collect()
}

fn write_lines(path: &Path, lines: &[String]) -> Result<(), String> {
    let text: String = lines.iter().map(|line| format!("{line}\n")).collect();
    fs::write(path, text).map_err(|error| format!("{}: {error}", path.display()))
}
