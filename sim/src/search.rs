//! The search for bugs that no scenario was written for: the cases of all scripts, and all combinations of lag, procedure
//! and setting. With a budget, each group of cases gets a share of it.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::base::outcome::ViolationClass;
use crate::base::rng::SeededRng;
use crate::failure_case::FailureCase;
use crate::program::child_process::{self, RunResult};
use crate::scenario;
use crate::scenario::swarm::{SWARM, lag};
use crate::script::{self, Note, Priority};

pub struct SearchConfig {
    /// Beginnings of the names of the cases to run; empty for all.
    pub prefixes: Vec<String>,
    /// `None` runs all cases.
    pub budget: Option<Budget>,
    /// Decides the order of the cases, and is the seed of each.
    pub seed: u64,
    pub jobs: usize,
    /// Whether the search goes on after a failure.
    pub keeps_going: bool,
    /// Whether the search only prints the names of the cases.
    pub only_lists: bool,
    /// Further arguments for each `run`.
    pub extra_args: Vec<String>,
    /// The place for the folders of failures.
    pub failures: PathBuf,
}

/// The limit after which no further case begins.
#[derive(Clone, Copy)]
pub enum Budget {
    ProcessorTime(Duration),
    /// The number of cases after the plain runs of the scripts. They are the same on each machine.
    Cases(u32),
}

impl Budget {
    fn total(self) -> f64 {
        match self {
            Budget::ProcessorTime(time) => time.as_secs_f64(),
            Budget::Cases(count) => count.into(),
        }
    }

    fn used_by(self, group: &Group) -> f64 {
        match self {
            Budget::ProcessorTime(_) => group.cost.as_secs_f64(),
            Budget::Cases(_) if group.name == PLAIN_RUNS => 0.0,
            Budget::Cases(_) => group.runs as f64,
        }
    }
}

const UNLIMITED: Budget = Budget::ProcessorTime(Duration::MAX);

/// The name of the group with the plain run of each script.
const PLAIN_RUNS: &str = "scripts";

/// A search that goes on keeps the folders of this number of failures.
const FOLDERS_MAX: usize = 5;

/// Jobs that no script can give work, with the reasons.
const JOBS_WITHOUT_SCRIPT: [(&str, &str); 4] = [
    ("last_uses", "its records only note uses, and no request depends on them"),
    ("migrate_aliases", "it converts records of an older release"),
    ("index_token_paths", "it indexes the tokens of an older release"),
    ("index_references", "it indexes the policies, connections and OIDC objects of an older release"),
];

/// The cases of one kind.
struct Group {
    name: &'static str,
    /// Share of the budget, relative to those of the other groups.
    share: u32,
    /// The cases that have not begun, the next one last.
    waiting: Vec<String>,
    /// The number of cases that have begun.
    runs: usize,
    cost: Duration,
}

#[derive(Default)]
struct Progress {
    groups: Vec<Group>,
    notes: Vec<Note>,
    /// The exit code of each failure.
    failures: Vec<i32>,
}

/// Returns the exit code: 0, or that of the most severe failure.
pub fn search(config: &SearchConfig) -> Result<i32, String> {
    let search = Search { config, progress: Mutex::default() };
    // The plain run of a script lists its other cases.
    let plain_cases = script::plain_case_names()?;
    let is_needed = |name: &&String| {
        let script = name.trim_end_matches("plain");
        config.is_chosen(name) || config.prefixes.iter().any(|prefix| prefix.starts_with(script))
    };
    let needed: Vec<String> = plain_cases.iter().filter(is_needed).cloned().collect();
    let has_all_scripts = needed.len() == plain_cases.len();
    search.add_group(PLAIN_RUNS, 100, needed);
    search.run_groups(UNLIMITED);
    let notes = std::mem::take(&mut search.progress().notes);
    let is_failure_free = search.progress().failures.is_empty();
    if has_all_scripts && is_failure_free && config.extra_args.is_empty() {
        check_jobs(&notes)?;
    }
    let groups = list_groups(config, &notes);
    let names = || plain_cases.iter().chain(groups.iter().flat_map(|(_, _, cases)| cases));
    let unknown = config.prefixes.iter().find(|prefix| !names().any(|name| name.starts_with(prefix.as_str())));
    // A script whose plain run has failed lists no cases.
    if let Some(prefix) = unknown.filter(|_| is_failure_free) {
        return Err(format!("no case has such a name: `{prefix}`; `holdfast-sim search --list` shows all cases"));
    }
    for (name, share, cases) in groups {
        search.add_group(name, share, cases.into_iter().filter(|name| config.is_chosen(name)).collect());
    }
    if config.only_lists {
        let mut names: Vec<String> = search.progress().groups.iter().flat_map(|group| group.waiting.clone()).collect();
        names.sort();
        names.iter().for_each(|name| println!("{name}"));
    } else {
        search.run_groups(config.budget.unwrap_or(UNLIMITED));
    }
    Ok(search.summarise())
}

/// Returns the name, the share and the cases of each group.
fn list_groups(config: &SearchConfig, notes: &[Note]) -> Vec<(&'static str, u32, Vec<String>)> {
    let cases_with = |priority: Priority| {
        let names = notes.iter().filter_map(|note| match note {
            Note::Case(own, name) if *own == priority => Some(name.clone()),
            _ => None,
        });
        names.collect()
    };
    let mut groups = vec![
        ("settings and deadlines", 32, cases_with(Priority::Whole)),
        ("first disturbances", 24, cases_with(Priority::High)),
        ("other disturbances", 3, cases_with(Priority::Medium)),
        ("single commits", 1, cases_with(Priority::Low)),
        ("rewinds", 6, cases_with(Priority::Rewind)),
        ("lag", 17, lag::names()),
    ];
    // The models of the scenarios find wrong answers that all runs of a script share.
    if config.budget.is_some() {
        let scenarios = scenario::list_all().into_iter().map(|path| path.display().to_string());
        groups.push(("scenarios", 23, scenarios.chain([SWARM.to_string()]).collect()));
    }
    groups
}

/// Each job that the nodes run must have had work in some script.
fn check_jobs(notes: &[Note]) -> Result<(), String> {
    let mut jobs: BTreeMap<&str, bool> = JOBS_WITHOUT_SCRIPT.into_iter().map(|(name, _)| (name, true)).collect();
    for note in notes {
        if let Note::Job(name, has_worked) = note {
            *jobs.entry(name).or_default() |= has_worked;
        }
    }
    jobs.retain(|_, has_worked| !*has_worked);
    match jobs.is_empty() {
        true => Ok(()),
        false => Err(format!("no script gives work to these jobs: {:?}", jobs.keys())),
    }
}

impl SearchConfig {
    fn is_chosen(&self, name: &str) -> bool {
        self.prefixes.is_empty() || self.prefixes.iter().any(|prefix| name.starts_with(prefix.as_str()))
    }
}

struct Search<'a> {
    config: &'a SearchConfig,
    progress: Mutex<Progress>,
}

impl Search<'_> {
    fn add_group(&self, name: &'static str, share: u32, mut waiting: Vec<String>) {
        // The order of a case does not depend on the other cases, or on the order in which the scripts have ended.
        waiting.sort_by_cached_key(|case| SeededRng::new(self.config.seed, case).next_u64());
        self.progress().groups.push(Group { name, share, waiting, runs: 0, cost: Duration::ZERO });
    }

    fn run_groups(&self, budget: Budget) {
        std::thread::scope(|scope| {
            for _ in 0..self.config.jobs {
                scope.spawn(|| {
                    while let Some((group, name)) = self.next_case(budget) {
                        let case = FailureCase::new(&name, self.config.seed, self.config.extra_args.clone());
                        self.add_result(group, &case, &child_process::run(&case.arguments(), None));
                    }
                });
            }
        });
    }

    /// Returns the next case of the group that has used the least of its share.
    fn next_case(&self, budget: Budget) -> Option<(usize, String)> {
        let mut progress = self.progress();
        let used: f64 = progress.groups.iter().map(|group| budget.used_by(group)).sum();
        if used >= budget.total() || !progress.failures.is_empty() && !self.config.keeps_going {
            return None;
        }
        let open = progress.groups.iter_mut().enumerate().filter(|(_, group)| !group.waiting.is_empty());
        let used_share = |group: &Group| budget.used_by(group) / f64::from(group.share);
        let (index, group) = open.min_by(|(_, a), (_, b)| used_share(a).total_cmp(&used_share(b)))?;
        group.runs += 1;
        Some((index, group.waiting.pop()?))
    }

    fn add_result(&self, group: usize, case: &FailureCase, result: &RunResult) {
        let mut progress = self.progress();
        progress.groups[group].cost += result.cost;
        progress.notes.extend(result.notes.iter().filter_map(|note| serde_json::from_str(note).ok()));
        if result.code == 0 {
            return;
        }
        progress.failures.push(result.code);
        let has_folder = progress.failures.len() <= FOLDERS_MAX;
        drop(progress);
        let folder = match has_folder.then(|| case.write_folder(&self.config.failures, result)) {
            Some(Ok(folder)) => format!("\n    folder: {}", folder.display()),
            Some(Err(error)) => format!("\n    not kept: {error}"),
            None => String::new(),
        };
        println!("{}\n    replay: holdfast-sim run {}{folder}", result.last_line, case.arguments().join(" "));
    }

    fn summarise(&self) -> i32 {
        let Progress { groups, failures, .. } = &*self.progress();
        for Group { name, waiting, runs, cost, .. } in
            groups.iter().filter(|group| group.runs + group.waiting.len() > 0)
        {
            eprintln!(
                "{name:<24} {runs:>5} of {:>5} cases {:>7.1} core seconds",
                runs + waiting.len(),
                cost.as_secs_f64()
            );
        }
        let (runs, cost) =
            (groups.iter().map(|group| group.runs).sum::<usize>(), groups.iter().map(|group| group.cost));
        eprintln!(
            "summary: {} of {runs} cases failed, in {:.0} core seconds",
            failures.len(),
            cost.sum::<Duration>().as_secs_f64()
        );
        // A killed process has no class.
        failures.iter().map(|code| (*code).max(ViolationClass::Crash as i32)).min().unwrap_or(0)
    }

    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
