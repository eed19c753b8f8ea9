//! Runs the simulator's scenarios on real processes: release binaries, each with its own network, disks and process ids
//! in isolated namespaces. `docs/simulation-reference.md` explains how to use it.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "it is about real processes, files and time")]

mod compare;
mod limits;
mod namespaces;
mod node;
mod processes;
mod run;
mod slow_link;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clap::{Args, Parser, Subcommand};
use holdfast_sim::base::outcome::{Violation, ViolationClass};
use holdfast_sim::explain::Timeline;
use holdfast_sim::failure_case;
use holdfast_sim::scenario::{self, Scenario};
use holdfast_sim::{eprintln, println};

#[derive(Parser)]
#[command(name = "holdfast-chaos", about = "Runs the simulator's scenarios on real Holdfast processes", version)]
struct Cli {
    #[command(subcommand)]
    command: CliCommand,
}

#[derive(Subcommand)]
enum CliCommand {
    /// List the scenarios
    List,
    /// Run one scenario on real processes and compare it with the simulator
    Run(RunArgs),
    /// Part of `run` within the isolated namespaces
    #[command(hide = true)]
    Inside {
        #[command(flatten)]
        what: RunArgs,
        #[arg(long)]
        room: PathBuf,
    },
    /// Delay the connections of one machine
    #[command(hide = true)]
    Link {
        #[arg(long)]
        delays: PathBuf,
        #[arg(long)]
        seed: u64,
    },
    /// Run the same scenario in the simulator
    #[command(hide = true)]
    Simulate(RunArgs),
}

#[derive(Args, Clone)]
struct RunArgs {
    /// Name or path of the scenario
    scenario: String,
    /// Seed of all random choices, as in the simulator
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of nodes, instead of the scenario's number
    #[arg(long, value_name = "N")]
    nodes: Option<usize>,
    /// Path of the server's program
    #[arg(long, value_name = "FILE", default_value = "holdfast")]
    server: PathBuf,
    /// Folder for the results: each run creates a folder with its logs, trace and HTML page
    #[arg(long, value_name = "FOLDER", default_value = "chaos-runs")]
    into: PathBuf,
    /// Do not run the simulator for comparison
    #[arg(long)]
    alone: bool,
}

fn main() {
    let code = match Cli::parse().command {
        CliCommand::List => list_scenarios(),
        CliCommand::Run(what) => run_one(&what),
        CliCommand::Inside { what, room } => run_in_namespaces(&what, &room),
        CliCommand::Link { delays, seed } => slow_link::serve(&delays, seed),
        CliCommand::Simulate(what) => simulate(&what),
    };
    holdfast_allocator::exit(code.unwrap_or_else(|error| {
        eprintln!("error: {error}");
        ViolationClass::Harness as i32
    }));
}

type ExitResult = Result<i32, String>;

impl RunArgs {
    fn load_scenario(&self) -> Result<Scenario, String> {
        scenario::load_or_generate(&self.scenario, self.seed, self.nodes).map_err(|error| error.to_string())
    }

    /// Returns the same arguments for another process, with absolute paths.
    fn to_arguments(&self, into: &Path, server: &Path) -> Vec<String> {
        let path = |path: &Path| path.display().to_string();
        let mut words = vec![self.scenario.clone(), "--seed".into(), self.seed.to_string()];
        words.extend(["--into".into(), path(into), "--server".into(), path(server)]);
        words.extend(self.nodes.into_iter().flat_map(|nodes| ["--nodes".to_string(), nodes.to_string()]));
        words
    }
}

fn list_scenarios() -> ExitResult {
    for path in scenario::list_all() {
        let scenario = scenario::load(&path.display().to_string()).map_err(|error| error.to_string())?;
        println!("{:<28} {}", scenario.name, scenario.about);
    }
    Ok(0)
}

fn run_one(what: &RunArgs) -> ExitResult {
    let scenario = what.load_scenario()?;
    if let Some(obstacle) =
        limits::unsupported_reason(&scenario).map(str::to_string).or_else(namespaces::unsupported_reason)
    {
        println!("{obstacle}\nscenario={} seed={} skipped", scenario.name, what.seed);
        return Ok(SKIPPED);
    }
    let server = find_program(&what.server)?;
    let into = what.into.join(format!("{}-{}", scenario.name, what.seed));
    let failed = |error: std::io::Error| format!("{}: {error}", into.display());
    // Otherwise the logs of an earlier run would count as logs of this run.
    if into.join(failure_case::FILE).exists() {
        std::fs::remove_dir_all(&into).map_err(failed)?;
    }
    std::fs::create_dir_all(into.join(run::LOGS)).map_err(failed)?;
    let into = into.canonicalize().map_err(failed)?;
    write_replay_files(what, &into)?;
    let folder = tempfile::Builder::new().prefix("holdfast-chaos-").tempdir().map_err(failed)?;
    let own = std::env::current_exe().map_err(failed)?;
    let entrance = namespaces::unshare_command();
    let mut command = Command::new(entrance[0]);
    command
        .args(&entrance[1..])
        .arg(&own)
        .arg("inside")
        .args(what.to_arguments(&into, &server))
        .arg("--room")
        .arg(folder.path());
    let status = command.stdin(Stdio::null()).status().map_err(|error| format!("{}: {error}", entrance[0]))?;
    let code = status.code().unwrap_or(ViolationClass::Harness as i32);
    let real = failure_case::write_timeline(&into)?;
    let (mut same, is_alone) = (true, what.alone || limits::breaks_dependency(&scenario, false));
    if !is_alone {
        let simulated = spawn_simulation(what, &own, &into, &server)?;
        println!("\n{}", compare::format_table(&simulated, &real));
        same = compare::has_same_verdict(&simulated, &real);
    }
    for difference in limits::differences_from_simulator(&scenario) {
        println!("different from the simulator: {difference}");
    }
    println!("folder: {}", into.display());
    let verdict = real.violations.first().map_or("ok".to_string(), |violation| format!("VIOLATION {violation}"));
    let compared = if is_alone {
        ""
    } else if same {
        " (same result as in the simulator)"
    } else {
        " (DIFFERENT result than in the simulator)"
    };
    println!("scenario={} seed={} nodes={} real {verdict}{compared}", scenario.name, what.seed, scenario.nodes);
    // If only the results differ, one of the two runs has a bug, so the run fails.
    Ok(if code == 0 && !same { ViolationClass::Harness as i32 } else { code })
}

/// Writes the input files for `holdfast-sim replay`.
fn write_replay_files(what: &RunArgs, into: &Path) -> Result<(), String> {
    let (name, text) = scenario::read_text(&what.scenario, what.seed).map_err(|error| error.to_string())?;
    let nodes = what.nodes.map(|nodes| format!("extra = [\"--nodes\", \"{nodes}\"]\n")).unwrap_or_default();
    let program = holdfast_sim::program::version_and_commit();
    let case = format!("scenario = \"{name}.toml\"\nseed = \"{}\"\nprogram = \"{program}\"\n{nodes}", what.seed);
    let write = |file: &str, text: &str| {
        let path = into.join(file);
        std::fs::write(&path, text).map_err(|error| format!("{}: {error}", path.display()))
    };
    write(&format!("{name}.toml"), &text)?;
    write(failure_case::FILE, &case)
}

/// Runs the same scenario and seed in the simulator, in a separate process.
fn spawn_simulation(what: &RunArgs, own: &Path, into: &Path, server: &Path) -> Result<Timeline, String> {
    let mut command = Command::new(own);
    command.arg("simulate").args(what.to_arguments(into, server)).stdin(Stdio::null()).stderr(Stdio::null());
    command.status().map_err(|error| error.to_string())?;
    let path = into.join(SIMULATED);
    let bytes = std::fs::read(&path).map_err(|error| format!("{}: {error}", path.display()))?;
    Timeline::from_trace(&String::from_utf8_lossy(&bytes))
}

fn simulate(what: &RunArgs) -> ExitResult {
    let trace = std::fs::File::create(what.into.join(SIMULATED)).map_err(|error| error.to_string())?;
    let output = Box::new(std::io::BufWriter::new(trace));
    let (outcome, _) = holdfast_sim::run::run(&what.load_scenario()?, what.seed, false, Some(output), None, None);
    println!("{outcome}");
    Ok(outcome.exit_code())
}

fn run_in_namespaces(what: &RunArgs, room: &Path) -> ExitResult {
    let scenario = what.load_scenario()?;
    let runtime =
        tokio::runtime::Builder::new_multi_thread().enable_all().build().map_err(|error| error.to_string())?;
    let ended = runtime.block_on(async {
        let run = run::run(&scenario, what.seed, &what.server, room, &what.into);
        tokio::select! {
            biased;
            _ = tokio::signal::ctrl_c() => None,
            ended = run => Some(ended),
        }
    });
    let Some(ended) = ended else { return Err("interrupted".to_string()) };
    println!("{} took {:.1} s on real processes", scenario.name, ended.took.as_secs_f64());
    ended.violations.iter().for_each(|violation: &Violation| println!("VIOLATION {violation}"));
    Ok(ended.violations.first().map_or(0, |violation| violation.class as i32))
}

/// Returns the absolute path of a program. A name without a slash is searched in PATH.
fn find_program(program: &Path) -> Result<PathBuf, String> {
    let missing = || format!("--server {}: this program does not exist", program.display());
    let folders = std::env::var_os("PATH").unwrap_or_default();
    let in_path = || std::env::split_paths(&folders).map(|folder| folder.join(program)).find(|path| path.is_file());
    let found = if program.components().count() > 1 { Some(program.to_path_buf()) } else { in_path() };
    found.and_then(|path| path.canonicalize().ok()).ok_or_else(missing)
}

/// Exit code for a skipped run, as other test programs use it.
const SKIPPED: i32 = 77;
/// File with the trace of the simulated run.
const SIMULATED: &str = "simulated.txt";
