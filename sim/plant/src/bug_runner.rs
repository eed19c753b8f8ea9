//! Runs scenarios and unit tests with a bug until one of them fails.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// Processor seconds after which a run with a bug is ended, and real seconds, which pass faster on a busy machine. More
/// are added if the run takes long without a bug.
const SPINS: u64 = 30;
const HANGS: u64 = 100;
/// Processor seconds of the unit tests that are run in one process.
const GROUP: f64 = 5.0;
/// Exit code of `timeout` for a program that it has ended.
const TIMED_OUT: i32 = 124;

/// A scenario with a seed, or a unit test.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Check {
    Scenario(String, u64),
    Test(String),
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Check::Scenario(name, seed) => write!(f, "{name} --seed {seed}"),
            Check::Test(name) => write!(f, "{name}"),
        }
    }
}

/// Returns the names of the scenarios in all folders of `scenarios/` except `negative/`, and in those of the backends.
fn scenario_names(copy: &Path) -> std::io::Result<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    let backends = fs::read_dir(copy.join("tests/backends"))?.map(|entry| entry.map(|it| it.path().join("scenarios")));
    for topic in fs::read_dir(copy.join("scenarios"))?.map(|entry| entry.map(|it| it.path())).chain(backends) {
        let topic = topic?;
        if topic.is_dir() && !topic.ends_with("negative") {
            for file in fs::read_dir(topic)? {
                names.extend(file?.file_name().to_string_lossy().strip_suffix(".toml").map(String::from));
            }
        }
    }
    Ok(names)
}

/// Returns the runs of `scenarios/marks.txt`. They meet races that few other seeds meet.
fn runs_that_reach_marks(copy: &Path) -> Result<Vec<Check>, String> {
    let path = copy.join("scenarios/marks.txt");
    let text = fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;
    let parse = |line: &str| {
        let mut words = line.split('#').next()?.split_whitespace().skip(1);
        Some(Check::Scenario(words.next()?.to_string(), words.next()?.parse().ok()?))
    };
    Ok(text.lines().filter_map(parse).collect())
}

/// What a check does without a bug.
#[derive(Clone, Debug)]
pub struct Baseline {
    pub check: Check,
    pub cost: Duration,
    /// Names of the bugs whose places it reaches.
    reaches: BTreeSet<String>,
}

pub struct BugRunner {
    copy: PathBuf,
    /// The program of each unit test, by the name of the test.
    tests: BTreeMap<String, PathBuf>,
    simulator: PathBuf,
    pub baselines: Vec<Baseline>,
}

impl BugRunner {
    /// Runs all unit tests, and all scenarios if there is a simulator, once without a bug. The results are kept in
    /// `copy`, and used again until the programs change. Checks that fail without a bug are left out.
    pub fn new(
        copy: &Path,
        test_programs: &[PathBuf],
        simulator: Option<PathBuf>,
        seeds: &[u64],
    ) -> Result<BugRunner, String> {
        let mut judge =
            BugRunner { copy: copy.into(), tests: BTreeMap::new(), simulator: PathBuf::new(), baselines: Vec::new() };
        for program in test_programs {
            let list = Command::new(program).args(["--list", "--format", "terse"]).current_dir(copy).output();
            let list = list.map_err(|error| format!("{}: {error}", program.display()))?;
            let list = String::from_utf8_lossy(&list.stdout).into_owned();
            let names = list.lines().filter_map(|line| line.strip_suffix(": test")).map(String::from);
            judge.tests.extend(names.clone().map(|name| (name, program.clone())));
            let stem = program.file_name().unwrap_or_default().to_string_lossy();
            judge.record_baselines(&format!("reached-by-{stem}"), program, names.map(Check::Test).collect())?;
        }
        if let Some(simulator) = simulator {
            judge.simulator = simulator.clone();
            let names = scenario_names(copy).map_err(|error| format!("could not list the scenarios: {error}"))?;
            let all = seeds.iter().flat_map(|seed| names.iter().map(|name| Check::Scenario(name.to_string(), *seed)));
            let all: BTreeSet<Check> = all.chain(runs_that_reach_marks(copy)?).collect();
            judge.record_baselines("reached-by-scenarios", &simulator, all.into_iter().collect())?;
        }
        judge.baselines.sort_by_key(|known| known.cost);
        Ok(judge)
    }

    fn record_baselines(&mut self, file: &str, program: &Path, checks: Vec<Check>) -> Result<(), String> {
        let path = self.copy.join(file);
        let failed = |error: std::io::Error| format!("{}: {error}", path.display());
        let changed = |path: &Path| fs::metadata(path).and_then(|metadata| metadata.modified());
        let is_new = changed(&path).is_ok_and(|kept| changed(program).is_ok_and(|built| built < kept));
        let text = if is_new { fs::read_to_string(&path).map_err(failed)? } else { String::new() };
        let mut kept: BTreeMap<String, String> = text
            .lines()
            .filter_map(|line| line.split_once('\t').map(|(name, rest)| (name.to_string(), rest.to_string())))
            .collect();
        for check in checks {
            let name = check.to_string();
            // A test that needs a quiet machine may pass the next time.
            if kept.get(&name).is_none_or(|rest| !rest.starts_with("0\t")) {
                let begun = Instant::now();
                let (code, said) = self.run_checks(std::slice::from_ref(&check), None, Duration::from_secs(60))?;
                let cost = said.lines().find_map(|line| line.strip_prefix("core_seconds=")?.parse().ok());
                let cost = cost.unwrap_or_else(|| begun.elapsed().as_secs_f64());
                if code != 0 {
                    eprintln!("left out, because it fails without a bug: {name}");
                }
                kept.insert(name.clone(), format!("{code}\t{cost:.3}\t{}", parse_reached_sites(&said).join(" ")));
                let lines: Vec<String> = kept.iter().map(|(name, rest)| format!("{name}\t{rest}\n")).collect();
                fs::write(&path, lines.concat()).map_err(failed)?;
            }
            let mut fields = kept[&name].split('\t');
            let code = fields.next();
            let cost = fields.next().and_then(|seconds| seconds.parse().ok()).unwrap_or(0.0);
            let reaches = fields.next().unwrap_or_default().split(' ').map(str::to_string).collect();
            if code == Some("0") {
                self.baselines.push(Baseline { check, cost: Duration::from_secs_f64(cost), reaches });
            }
        }
        Ok(())
    }

    /// Runs checks that reach a bug: first the cheapest scenarios for the time `first`, then the unit tests, and then
    /// further scenarios for the time `more`. Returns the first check that fails, and its last line.
    pub fn try_bug(&self, bug: &str, first: Duration, more: Duration) -> Result<Verdict, String> {
        let reaching = self.baselines.iter().filter(|known| known.reaches.contains(bug));
        let (scenarios, tests): (Vec<&Baseline>, Vec<&Baseline>) =
            reaching.partition(|known| matches!(known.check, Check::Scenario(..)));
        if scenarios.is_empty() && tests.is_empty() {
            return Ok(Verdict::NotReached);
        }
        let mut spent = Duration::ZERO;
        let mut tests = Some(tests);
        for known in scenarios {
            if spent >= first
                && let Some(found) = self.try_unit_tests(bug, tests.take())?
            {
                return Ok(found);
            }
            if spent > first + more {
                break;
            }
            spent += known.cost;
            let scenario = std::slice::from_ref(&known.check);
            let (code, said) = self.run_checks(scenario, Some(bug), known.cost)?;
            // 13 and 14 say nothing about the server.
            let has_failed = (10..=12).contains(&code) || code == TIMED_OUT;
            if has_failed && self.is_failure_caused_by(bug, scenario, known.cost)? {
                let last = said.lines().rfind(|line| line.contains("VIOLATION")).unwrap_or("it hangs");
                let last = last.split_once("VIOLATION ").map_or(last, |(_, what)| what);
                return Ok(Verdict::Found(format!("{}: {last}", known.check)));
            }
        }
        Ok(self.try_unit_tests(bug, tests.take())?.unwrap_or(Verdict::Survived))
    }

    /// Runs unit tests with a bug, program by program, and of each program the quickest first.
    fn try_unit_tests(&self, bug: &str, tests: Option<Vec<&Baseline>>) -> Result<Option<Verdict>, String> {
        let mut tests = tests.unwrap_or_default();
        tests.sort_by_key(|test| self.test_program(&test.check));
        let mut tests = tests.into_iter().peekable();
        while let Some(program) = tests.peek().map(|test| self.test_program(&test.check)) {
            let (mut group, mut cost) = (Vec::new(), 0.0);
            while let Some(next) = tests.next_if(|next| {
                self.test_program(&next.check) == program && (cost == 0.0 || cost + next.cost.as_secs_f64() <= GROUP)
            }) {
                cost += next.cost.as_secs_f64();
                group.push(next.check.clone());
            }
            let cost = Duration::from_secs_f64(cost);
            let (code, said) = self.run_checks(&group, Some(bug), cost)?;
            if code == 0 {
                continue;
            }
            let failed = said.lines().find_map(|line| line.strip_prefix("test ")?.strip_suffix(" ... FAILED"));
            let (checks, by) = match failed {
                Some(failed) => (vec![Check::Test(failed.to_string())], format!("the unit test {failed}")),
                None => {
                    let what = if code == TIMED_OUT { "hang" } else { "end early" };
                    let by = format!("unit tests such as {}, which {what}", group[0]);
                    (group, by)
                }
            };
            if self.is_failure_caused_by(bug, &checks, cost)? {
                return Ok(Some(Verdict::Found(by)));
            }
        }
        Ok(None)
    }

    /// Returns whether checks that have failed pass without the bug, and fail with it again. A busy machine or a changed
    /// scenario file lets them fail too.
    fn is_failure_caused_by(&self, bug: &str, checks: &[Check], cost: Duration) -> Result<bool, String> {
        Ok(self.run_checks(checks, None, cost)?.0 == 0 && self.run_checks(checks, Some(bug), cost)?.0 != 0)
    }

    fn test_program(&self, check: &Check) -> Option<&PathBuf> {
        self.tests.get(&check.to_string())
    }

    /// Runs one scenario, or unit tests of one program in one process. Returns the exit code and the output. Without a bug
    /// the run takes the processor time `cost`.
    fn run_checks(&self, checks: &[Check], bug: Option<&str>, cost: Duration) -> Result<(i32, String), String> {
        let (spins, hangs) = (SPINS + 5 * cost.as_secs(), HANGS + 10 * cost.as_secs());
        let mut command = Command::new("timeout");
        command.args(["-k", "5", &hangs.to_string(), "nice", "prlimit", &format!("--cpu={spins}")]);
        command.current_dir(&self.copy).stdin(Stdio::null());
        if let Some(Check::Scenario(name, seed)) = checks.first() {
            command.arg(&self.simulator).args(["run", name, "--seed", &seed.to_string(), "--cost"]);
            command.args(bug.into_iter().flat_map(|bug| ["--mutant", bug])).stderr(Stdio::null());
        } else {
            let program =
                checks.first().and_then(|check| self.test_program(check)).ok_or("no program has this test")?;
            command.arg(program).arg("--exact").args(checks.iter().map(Check::to_string));
            match bug {
                Some(bug) => command.env("HOLDFAST_TEST_MUTANT", bug),
                None => command.env("HOLDFAST_TEST_REACHED", "1").arg("--nocapture"),
            };
        }
        let output = command.output().map_err(|error| format!("timeout: {error}"))?;
        let said = [output.stdout, output.stderr].concat();
        Ok((output.status.code().unwrap_or(TIMED_OUT), String::from_utf8_lossy(&said).into_owned()))
    }
}

/// Returns the names of the reached places: in the simulator's line, or in the lines of a unit test.
fn parse_reached_sites(said: &str) -> Vec<&str> {
    let mut found = Vec::new();
    for line in said.lines() {
        if let Some((_steps, points)) = line.strip_prefix("reached=").and_then(|line| line.split_once(' ')) {
            found.extend(points.split(','));
        } else if let Some((_, name)) = line.split_once("reached the place ") {
            found.push(name);
        }
    }
    found
}

/// What was found out about a bug.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The check that failed, and why.
    Found(String),
    Survived,
    /// No check reaches its place.
    NotReached,
}
