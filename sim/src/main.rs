//! The simulator's command line. `docs/simulation.md` is its manual.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "outside the simulation: it writes trace files"
)]

use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use holdfast_sim::base::files;
use holdfast_sim::base::outcome::ViolationClass;
use holdfast_sim::base::server_log::LevelFilter;
use holdfast_sim::draft::deployment::Deployment;
use holdfast_sim::draft::incident_logs;
use holdfast_sim::explain::{Timeline, render_html, render_text};
use holdfast_sim::failure_case::{self, FailureCase, shrink};
use holdfast_sim::fault_list::{self, FaultListOptions};
use holdfast_sim::program::child_process::{self, COST, NOTE, RunResult};
use holdfast_sim::reproduce::{ReproduceOptions, reproduce};
use holdfast_sim::scenario::cells::Cell;
use holdfast_sim::scenario::steps::{StepKind, all_kinds};
use holdfast_sim::scenario::swarm::SWARM;
use holdfast_sim::scenario::{self, ScenarioError};
use holdfast_sim::script::{self, Case};
use holdfast_sim::search::{self, Budget, SearchConfig};
use holdfast_sim::soak::{self, SoakConfig};
use holdfast_sim::sweep::{MarkCoverage, Shard, SweepConfig, determinism};
use holdfast_sim::{draft, eprintln, print, println, program, run, sweep};

/// The server's allocator. It saves a fifth of a run's processor time.
#[global_allocator]
static ALLOCATOR: holdfast_allocator::Allocator = holdfast_allocator::Allocator;

#[derive(Parser)]
#[command(name = "holdfast-sim", about = "Runs whole Holdfast clusters in a deterministic simulation", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// List the scenarios: those that are built in, and the files in the folder scenarios/
    List,
    /// Run one scenario under one seed
    Run {
        #[command(flatten)]
        what: RunArgs,
        /// Write the event trace to this file (`-`: standard output)
        #[arg(long, value_name = "FILE")]
        trace: Option<String>,
        /// Write the servers' log lines of this level and above to standard error: error, warn, info, debug, trace
        #[arg(long, value_name = "LEVEL")]
        log: Option<LevelFilter>,
        /// Write the journals of the nodes to this file, as `holdfast operator incident` does
        #[arg(long, value_name = "FILE")]
        bundle: Option<PathBuf>,
        /// Before the last line, print the processor time and the places that the run reached (used by `sweep`)
        #[arg(long, hide = true)]
        cost: bool,
    },
    /// Run many seeds, each in its own process; each failure leaves a folder
    Sweep(SweepArguments),
    /// Search for failures with fresh seeds, in all scenarios and the swarm; then shrink the failures
    Soak(SoakArguments),
    /// Search for bugs that no scenario was written for: interrupt each request, and let nodes lag in each procedure
    Search(SearchArguments),
    /// Run each dependency in each way of failing, and each way to cut links, against the promises of the fault model
    Faults {
        #[command(flatten)]
        options: FaultListOptions,
        /// Number of processes at the same time
        #[arg(long, default_value_t = default_jobs(), value_parser = parse_jobs)]
        jobs: usize,
    },
    /// Tell a real incident from the nodes' journals, and search for a seed with the same symptom
    Reproduce {
        #[command(flatten)]
        options: ReproduceOptions,
        /// Number of runs at the same time
        #[arg(long, default_value_t = default_jobs(), value_parser = parse_jobs)]
        jobs: usize,
    },
    /// Run a failure's folder again and compare the results
    Replay {
        /// The folder that `sweep` or `holdfast-chaos` created
        folder: PathBuf,
        /// Write the event trace to this file (`-`: standard output)
        #[arg(long, value_name = "FILE")]
        trace: Option<String>,
    },
    /// Show a run as a timeline: steps, leaders, results of calls, and the first violation
    Explain {
        /// A failure's folder, a trace, or a scenario's name or path
        what: String,
        /// Seed, if a scenario is given
        #[arg(long)]
        seed: Option<u64>,
        /// Plant the bug with this name
        #[arg(long, value_name = "NAME")]
        mutant: Option<String>,
        /// Write the timeline to this file, as an HTML page without external parts, instead of printing it
        #[arg(long, value_name = "FILE")]
        html: Option<PathBuf>,
    },
    /// Make a failing scenario smaller: remove the parts that the failure does not need
    Shrink {
        /// A failure's folder, or a scenario's name or path
        what: String,
        /// Seed, if a scenario is given
        #[arg(long)]
        seed: Option<u64>,
        /// Plant the bug with this name
        #[arg(long, value_name = "NAME")]
        mutant: Option<String>,
        /// Number of further seeds to try with each smaller scenario
        #[arg(long, default_value_t = 8)]
        seeds: u64,
        /// Number of runs at the same time
        #[arg(long, default_value_t = default_jobs())]
        jobs: usize,
        /// The folder for the smaller scenario and its run
        #[arg(long, value_name = "FOLDER", default_value = "shrunk")]
        into: PathBuf,
    },
    /// Create a new scenario file
    New {
        /// Name of the scenario, or path of its file
        name: Option<String>,
        /// Draft the scenario from the logs of real nodes: a folder with one file or folder for each node
        #[arg(long, value_name = "FOLDER")]
        from_logs: Option<PathBuf>,
        /// Take nodes, performance multiplier, seals and audit devices from a node's configuration: a file or a folder
        #[arg(long, value_name = "PATH")]
        from_config: Option<PathBuf>,
        /// List all steps with their keys instead
        #[arg(long)]
        steps: bool,
    },
    /// Run one seed in two processes and print the first line that differs
    Verify {
        #[command(flatten)]
        what: RunArgs,
    },
    /// Print the scenario that the swarm draws from a seed
    Draw {
        /// The seed
        #[arg(long)]
        seed: u64,
    },
    /// Print the JSON Schema of scenarios
    Schema,
}

#[derive(Args)]
struct SweepArguments {
    /// Names or paths of scenarios; without any: all
    scenarios: Vec<String>,
    /// Let each seed draw its own cluster, load and mix of faults
    #[arg(long, conflicts_with = "scenarios")]
    swarm: bool,
    /// Seeds from A to B, without B
    #[arg(long, value_name = "A..B", default_value = "1..21")]
    seeds: String,
    /// Run for this time instead, starting with seed A: 30s, 10m, 8h
    #[arg(long = "for", value_name = "TIME")]
    lasts: Option<String>,
    /// Number of processes at the same time
    #[arg(long, default_value_t = default_jobs())]
    jobs: usize,
    /// Run each seed twice and compare the digests of their traces
    #[arg(long)]
    twice: bool,
    /// Run only this part of the runs, such as 2/4; the parts together are the whole sweep
    #[arg(long, value_name = "PART/COUNT", default_value = "1/1")]
    shard: String,
    /// Write the results to this file in JUnit's XML format
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Afterwards search for each mark that no run reached, in the scenario that this list names, and fail without it
    #[arg(long, value_name = "FILE", conflicts_with_all = ["lasts", "shard", "mutant", "stand_in", "nodes"])]
    marks: Option<PathBuf>,
    /// List the steps and places in the code that the runs reached, and the places and marks that they missed
    #[arg(long)]
    coverage: bool,
    /// Create a folder for each failure below this folder
    #[arg(long, value_name = "FOLDER", default_value = "failures")]
    into: PathBuf,
    /// Plant the bug with this name
    #[arg(long, value_name = "NAME")]
    mutant: Option<String>,
    /// Run the toy server instead of Holdfast
    #[arg(long)]
    stand_in: bool,
    /// Number of nodes, instead of the number in the scenarios
    #[arg(long, value_name = "N")]
    nodes: Option<usize>,
}

#[derive(Args)]
struct SoakArguments {
    /// Names or paths of scenarios, or `swarm`; without any: all, and the swarm in every second run
    scenarios: Vec<String>,
    /// Start new seeds for this time: 30s, 10m, 8h
    #[arg(long = "for", value_name = "TIME", default_value = "30m")]
    duration: String,
    /// The first seed, instead of a random one
    #[arg(long)]
    seed: Option<u64>,
    /// Number of processes at the same time
    #[arg(long, default_value_t = default_jobs(), value_parser = parse_jobs)]
    jobs: usize,
    /// Write the results to this file in JUnit's XML format
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Create a folder for each failure below this folder
    #[arg(long, value_name = "FOLDER", default_value = "failures")]
    into: PathBuf,
    /// Plant the bug with this name
    #[arg(long, value_name = "NAME")]
    mutant: Option<String>,
    /// Run the toy server instead of Holdfast
    #[arg(long)]
    stand_in: bool,
}

#[derive(Args)]
struct SearchArguments {
    /// Run only the cases whose names begin like one of these, such as `lag+` or `script+tokens+`
    prefixes: Vec<String>,
    /// Start no further case after this processor time: 30s, 10m, 8h
    #[arg(long = "for", value_name = "TIME", default_value = "5m")]
    budget: String,
    /// Run each script once, and then this number of cases. Unlike a time, it chooses the same cases on each machine
    #[arg(long, value_name = "N", conflicts_with_all = ["budget", "all"])]
    cases: Option<u32>,
    /// Run all cases, however long they take
    #[arg(long, conflicts_with = "budget")]
    all: bool,
    /// Print the names of the cases instead
    #[arg(long)]
    list: bool,
    /// The seed of the cases, which also decides their order
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Go on after a failure
    #[arg(long)]
    keep_going: bool,
    /// Number of processes at the same time
    #[arg(long, default_value_t = default_jobs(), value_parser = parse_jobs)]
    jobs: usize,
    /// Create a folder for each failure below this folder
    #[arg(long, value_name = "FOLDER", default_value = "failures")]
    into: PathBuf,
    /// Plant the bug with this name
    #[arg(long, value_name = "NAME")]
    mutant: Option<String>,
}

#[derive(Args)]
struct RunArgs {
    /// Name or path of the scenario, or a case of `search`; `swarm` draws a scenario from the seed
    scenario: String,
    #[arg(long)]
    seed: u64,
    /// Plant the bug with this name
    #[arg(long, value_name = "NAME")]
    mutant: Option<String>,
    /// Run the toy server instead of Holdfast
    #[arg(long)]
    stand_in: bool,
    /// Number of nodes, instead of the number in the scenario
    #[arg(long, value_name = "N")]
    nodes: Option<usize>,
}

impl Command {
    fn mutant(&self) -> Option<&str> {
        match self {
            Command::Run { what, .. } | Command::Verify { what } => what.mutant.as_deref(),
            Command::Sweep(arguments) => arguments.mutant.as_deref(),
            Command::Soak(arguments) => arguments.mutant.as_deref(),
            Command::Search(arguments) => arguments.mutant.as_deref(),
            Command::Faults { options, .. } => options.mutant.as_deref(),
            Command::Explain { mutant, .. } | Command::Shrink { mutant, .. } => mutant.as_deref(),
            Command::List
            | Command::Reproduce { .. }
            | Command::Replay { .. }
            | Command::New { .. }
            | Command::Draw { .. }
            | Command::Schema => None,
        }
    }
}

fn main() {
    let command = Cli::parse().command;
    if let Err(error) = program::check_mutant(command.mutant()) {
        holdfast_allocator::exit(report_harness_error(&error));
    }
    let code = match command {
        Command::List => list_scenarios(),
        Command::Run { what, trace, log, cost, .. } if script::is_case(&what.scenario) => {
            to_exit_code(run_script_case(&what, trace.as_deref(), log, cost))
        }
        Command::Search(arguments) => to_exit_code(run_search(arguments)),
        Command::Run { what, trace, log, bundle, cost } => {
            run_scenario(&what, trace.as_deref(), log, bundle.as_deref(), cost)
        }
        Command::Faults { options, jobs } => {
            let extra = extra_arguments(options.mutant.as_deref(), false, None);
            to_exit_code(clear_junit(options.junit.as_deref()).and_then(|()| fault_list::run(options, jobs, extra)))
        }
        Command::Reproduce { options, jobs } => to_exit_code(reproduce(&options, jobs)),
        Command::Sweep(arguments) => to_exit_code(run_sweep(arguments)),
        Command::Soak(arguments) => to_exit_code(run_soak(arguments)),
        Command::Replay { folder, trace } => to_exit_code(replay(&folder, trace)),
        Command::Explain { what, seed, mutant, html } => to_exit_code(explain(&what, seed, mutant, html)),
        Command::Shrink { what, seed, mutant, seeds, jobs, into } => {
            let case = load_case(&what, seed, mutant);
            to_exit_code(case.and_then(|case| shrink::shrink_into(&case, seeds, jobs, &into)).map(|()| 0))
        }
        Command::New { name, from_logs, from_config, steps } => {
            to_exit_code(draft_scenario(name, from_logs.as_deref(), from_config.as_deref(), steps))
        }
        Command::Verify { what } => determinism::verify(&[vec!["run".to_string()], arguments_for_run(&what)].concat()),
        Command::Draw { seed } => {
            print!("{}", scenario::swarm::draw_scenario(seed));
            0
        }
        Command::Schema => {
            println!("{:#}", scenario::json_schema());
            0
        }
    };
    holdfast_allocator::exit(code);
}

fn default_jobs() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// `sweep` and `shrink` do not use this, because earlier releases take 0 for 1 there.
fn parse_jobs(text: &str) -> Result<usize, &'static str> {
    text.parse::<usize>().ok().filter(|jobs| *jobs > 0).ok_or("must be a number above 0")
}

fn arguments_for_run(what: &RunArgs) -> Vec<String> {
    let extra = extra_arguments(what.mutant.as_deref(), what.stand_in, what.nodes);
    FailureCase::new(&what.scenario, what.seed, extra).arguments()
}

fn extra_arguments(mutant: Option<&str>, stand_in: bool, nodes: Option<usize>) -> Vec<String> {
    let mutant = mutant.into_iter().flat_map(|name| ["--mutant".to_string(), name.to_string()]);
    let nodes = nodes.into_iter().flat_map(|nodes| ["--nodes".to_string(), nodes.to_string()]);
    mutant.chain(stand_in.then(|| "--stand-in".to_string())).chain(nodes).collect()
}

fn run_scenario(
    what: &RunArgs,
    trace: Option<&str>,
    log: Option<LevelFilter>,
    bundle: Option<&Path>,
    cost: bool,
) -> i32 {
    let scenario = match scenario::load_or_generate(&what.scenario, what.seed, what.nodes) {
        Ok(scenario) => scenario,
        Err(error) => return report_harness_error(&error.to_string()),
    };
    scenario::print_warnings(&scenario);
    if let Some(name) = &what.mutant {
        holdfast_base::runtime::failpoint::activate_mutant(name);
    }
    let output = match trace.map(open_trace_output).transpose() {
        Ok(output) => output,
        Err(error) => return report_harness_error(&format!("{}: {error}", trace.unwrap_or_default())),
    };
    let cell = Cell::parse(&scenario.name).filter(|cell| cell.has_report());
    let temporary = match cell.map(|_| tempfile::NamedTempFile::new()).transpose() {
        Ok(file) => file,
        Err(error) => return report_harness_error(&format!("a file for the journals: {error}")),
    };
    let bundle = bundle.or(temporary.as_ref().map(|file| file.path()));
    let (mut outcome, reached) = run::run(&scenario, what.seed, what.stand_in, output, log, bundle);
    if let Some((cell, bundle)) = cell.zip(bundle) {
        outcome.violations.extend(fault_list::check_report(cell, &[bundle.into()]).err());
    }
    if cost {
        println!("{COST}{:.3}\n{}", run::processor_time().as_secs_f64(), reached.to_line());
    }
    println!("{outcome}");
    outcome.exit_code()
}

fn run_script_case(what: &RunArgs, trace: Option<&str>, log: Option<LevelFilter>, cost: bool) -> Result<i32, String> {
    let case = Case::load(&what.scenario)?;
    if let Some(name) = &what.mutant {
        holdfast_base::runtime::failpoint::activate_mutant(name);
    }
    let output = trace.map(|path| open_trace_output(path).map_err(|error| format!("{path}: {error}"))).transpose()?;
    let (outcome, notes) = script::run_case(&case, what.seed, output, log);
    if cost {
        notes.iter().for_each(|note| println!("{NOTE}{}", serde_json::json!(note)));
        println!("{COST}{:.3}", run::processor_time().as_secs_f64());
    }
    println!("{outcome}");
    Ok(outcome.exit_code())
}

fn run_search(arguments: SearchArguments) -> Result<i32, String> {
    let SearchArguments { prefixes, budget, cases, all, list, seed, keep_going, jobs, into, mutant } = arguments;
    let budget = match cases {
        _ if all || list => None,
        Some(count) => Some(Budget::Cases(count)),
        None => Some(Budget::ProcessorTime(parse_search_time(&budget)?)),
    };
    search::search(&SearchConfig {
        prefixes,
        budget,
        seed,
        jobs,
        keeps_going: keep_going,
        only_lists: list,
        extra_args: extra_arguments(mutant.as_deref(), false, None),
        failures: into,
    })
}

fn open_trace_output(path: &str) -> std::io::Result<Box<dyn Write + Send>> {
    if path == "-" {
        return Ok(Box::new(std::io::BufWriter::new(std::io::stdout())));
    }
    Ok(Box::new(std::io::BufWriter::new(std::fs::File::create(path)?)))
}

fn run_sweep(arguments: SweepArguments) -> Result<i32, String> {
    let SweepArguments {
        scenarios,
        swarm,
        seeds,
        lasts,
        jobs,
        twice,
        shard,
        junit,
        marks,
        coverage,
        into,
        mutant,
        stand_in,
        nodes,
    } = arguments;
    clear_junit(junit.as_deref())?;
    let shard: Shard = shard.parse().map_err(|error| format!("--shard {shard}: {error}"))?;
    let range = seeds.split_once("..").and_then(|(a, b)| Some(a.parse().ok()?..b.parse().ok()?));
    // A sweep without runs would pass.
    let range = range.filter(|range: &std::ops::Range<u64>| lasts.is_some() || !range.is_empty());
    let seeds = range.ok_or_else(|| format!("--seeds {seeds}: expected a range such as 1..21, which excludes 21"))?;
    let lasts = lasts.as_deref().map(parse_search_time).transpose()?;
    let scenarios = match scenarios {
        _ if swarm => vec![SWARM.to_string()],
        none if none.is_empty() => all_scenarios(),
        scenarios => scenarios,
    };
    let marks = match marks {
        // The toy server has no marks.
        None if stand_in => MarkCoverage::default(),
        None => MarkCoverage::new(program::MARKS, None)?,
        Some(path) => {
            let list = files::read_text(&path).map_err(|error| format!("--marks {error}"))?;
            let marks = MarkCoverage::new(program::MARKS, Some(&list));
            marks.map_err(|error| format!("--marks {}: {error}", path.display()))?
        }
    };
    for name in scenarios.iter().chain(marks.scenarios()) {
        check_scenario(name, seeds.start, nodes)?;
    }
    let extra = extra_arguments(mutant.as_deref(), stand_in, nodes);
    let with = extra.clone();
    let keep = move |scenario: &str, seed: u64, ran: &RunResult| {
        let case = FailureCase::new(scenario, seed, with.clone());
        case.write_folder(&into, ran).map(|folder| folder.display().to_string())
    };
    // The toy server has no places in its code to reach.
    let points = if stand_in { Default::default() } else { scenario::planted_bug_names() };
    let keep: Option<sweep::SaveFailure> = Some(Box::new(keep));
    let config = SweepConfig { scenarios, seeds, lasts, jobs, twice, extra, keep, points, marks, shard, junit };
    Ok(sweep::sweep_runs(&config, sweep::shard_runs(&config), coverage))
}

fn run_soak(arguments: SoakArguments) -> Result<i32, String> {
    let SoakArguments { scenarios, duration, seed, jobs, junit, into, mutant, stand_in } = arguments;
    clear_junit(junit.as_deref())?;
    let config = SoakConfig {
        has_swarm: scenarios.is_empty(),
        scenarios: if scenarios.is_empty() { all_scenarios() } else { scenarios },
        first_seed: seed.unwrap_or_else(soak::random_seed),
        duration: parse_search_time(&duration)?,
        jobs,
        extra_args: extra_arguments(mutant.as_deref(), stand_in, None),
        failures: into,
        junit,
    };
    for name in &config.scenarios {
        check_scenario(name, config.first_seed, None)?;
    }
    Ok(soak::soak(&config))
}

/// If a command is refused, CI must not show the results of an earlier one. The sweep reports a wrong path.
fn clear_junit(path: Option<&Path>) -> Result<(), String> {
    let Some(earlier) = path.filter(|path| path.is_file()) else { return Ok(()) };
    std::fs::write(earlier, "").map_err(|error| format!("--junit {}: {error}", earlier.display()))
}

fn parse_search_time(text: &str) -> Result<Duration, String> {
    let duration = scenario::parse_duration(text).map_err(|error| format!("--for: {error}"))?;
    if duration.is_zero() { Err("--for: must be more than 0".into()) } else { Ok(duration) }
}

fn all_scenarios() -> Vec<String> {
    scenario::list_all().iter().map(|path| path.display().to_string()).collect()
}

/// Refuses an invalid scenario before the first run, and prints its warnings, because those of a child process are dropped.
fn check_scenario(name: &str, seed: u64, nodes: Option<usize>) -> Result<(), String> {
    scenario::print_warnings(&scenario::load_or_generate(name, seed, nodes).map_err(|error| error.to_string())?);
    if let Some(path) = scenario::overriding_file(name) {
        eprintln!("note: {} runs instead of the built-in scenario of that name", path.display());
    }
    Ok(())
}

fn replay(folder: &Path, trace: Option<String>) -> Result<i32, String> {
    let case = FailureCase::open(folder)?;
    let own = program::version_and_commit();
    if let Some(other) = case.program.as_ref().filter(|other| **other != own) {
        println!("another program wrote this folder, so the run may differ: it was {other}, and this is {own}");
    }
    case.validate()?;
    // The standard output of the run is not that of this process, so its trace goes through a file.
    let shown = (trace.as_deref() == Some("-")).then(tempfile::NamedTempFile::new).transpose();
    let shown = shown.map_err(|error| format!("--trace -: {error}"))?;
    let trace = shown.as_ref().map(|file| file.path().display().to_string()).or(trace);
    let trace = trace.into_iter().flat_map(|file| ["--trace".to_string(), file]);
    let ran = child_process::run(&case.arguments().into_iter().chain(trace).collect::<Vec<_>>(), None);
    if let Some(file) = &shown {
        print!("{}", files::read_log(file.path())?);
    }
    println!("{}", ran.last_line);
    match &case.last_line {
        Some(said) if *said == ran.last_line => println!("same result as before"),
        Some(said) => println!("different result; the program has changed since this one: {said}"),
        None => {}
    }
    Ok(ran.code)
}

/// Returns the case for a command: the one in a failure's folder, or a scenario with a seed.
fn load_case(what: &str, seed: Option<u64>, mutant: Option<String>) -> Result<FailureCase, String> {
    let case = if Path::new(what).is_dir() {
        FailureCase::open(Path::new(what))?
    } else {
        let seed = seed.ok_or_else(|| format!("{what}: a scenario needs --seed"))?;
        FailureCase::new(what, seed, extra_arguments(mutant.as_deref(), false, None))
    };
    case.validate()?;
    Ok(case)
}

fn explain(what: &str, seed: Option<u64>, mutant: Option<String>, html: Option<PathBuf>) -> Result<i32, String> {
    let path = Path::new(what);
    let trace = if path.is_dir() {
        files::read_log(&path.join(failure_case::TRACE))?
    } else if path.is_file() && path.extension().is_none_or(|extension| extension != "toml") {
        files::read_log(path)?
    } else {
        let folder = tempfile::tempdir().map_err(|error| error.to_string())?;
        let trace = folder.path().join(failure_case::TRACE);
        let arguments = load_case(what, seed, mutant)?.arguments().into_iter();
        let ran = child_process::run(
            &arguments.chain(["--trace".into(), trace.display().to_string()]).collect::<Vec<_>>(),
            None,
        );
        files::read_log(&trace).map_err(|_| ran.last_line)?
    };
    let story = Timeline::from_trace(&trace).map_err(|error| format!("{what}: {error}"))?;
    match html {
        Some(file) => {
            std::fs::write(&file, render_html(&story)).map_err(|error| format!("{}: {error}", file.display()))?;
            println!("{}", file.display());
        }
        None => print!("{}", render_text(&story)),
    }
    Ok(0)
}

fn draft_scenario(
    name: Option<String>,
    from_logs: Option<&Path>,
    from_config: Option<&Path>,
    steps: bool,
) -> Result<i32, String> {
    if steps {
        for StepKind { name, required_keys: needs, optional_keys: may, about, .. } in all_kinds() {
            let may = may.iter().map(|key| format!("[{key}]"));
            let keys: Vec<String> = needs.iter().map(|key| key.to_string()).chain(may).collect();
            println!("{name:<18} {:<34} {about}", keys.join(" "));
        }
        return Ok(0);
    }
    let name = name.ok_or("the name of the scenario is missing, such as `my-incident`")?;
    let path = match name.ends_with(".toml") {
        true => PathBuf::from(&name),
        false => scenario::user_scenario_folder().join(format!("{name}.toml")),
    };
    let stem = path.file_stem().map(|stem| stem.to_string_lossy().into_owned()).unwrap_or_default();
    if path.starts_with(scenario::user_scenario_folder()) && scenario::is_built_in(&stem) {
        return Err(format!(
            "a scenario `{stem}` exists in this program, and the draft would replace it: choose another name"
        ));
    }
    let entries = from_logs.map(incident_logs::read).transpose()?;
    let text = match (from_config.map(Deployment::read).transpose()?, &entries) {
        (Some(deployment), _) => draft::from_deployment(&stem, &deployment, entries.as_deref()),
        (None, Some(entries)) => draft::from_logs(&stem, entries),
        (None, None) => draft::from_template(&stem),
    };
    let failed = |error: std::io::Error| format!("{}: {error}", path.display());
    std::fs::create_dir_all(path.parent().unwrap_or(Path::new(""))).map_err(failed)?;
    let mut file = std::fs::File::create_new(&path).map_err(failed)?;
    file.write_all(text.as_bytes()).map_err(failed)?;
    // The first line of the draft names this file.
    let schema = path.with_file_name("schema.json");
    if !schema.exists() {
        let text = format!("{:#}\n", scenario::json_schema());
        std::fs::write(&schema, text).map_err(|error| format!("{}: {error}", schema.display()))?;
    }
    println!("{}", path.display());
    Ok(0)
}

fn list_scenarios() -> i32 {
    let mut code = 0;
    for path in scenario::list_all() {
        match scenario::load(&path.display().to_string()) {
            Ok(scenario) => {
                println!("{:<28} {}", scenario.name, scenario.about);
                scenario::print_warnings(&scenario);
            }
            Err(ScenarioError(error)) => code = report_harness_error(&error),
        }
    }
    code
}

fn to_exit_code(result: Result<i32, String>) -> i32 {
    result.unwrap_or_else(|error| report_harness_error(&error))
}

fn report_harness_error(what: &str) -> i32 {
    eprintln!("error: {what}");
    ViolationClass::Harness as i32
}
