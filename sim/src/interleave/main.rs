//! The second simulator: three nodes with everything from the core down to Raft, called directly, whose tasks run in
//! random order (madsim). It has the checks, the last line and the exit codes of `holdfast-sim`. `ci/madsim` builds and
//! runs it.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "outside the simulation: it writes trace files"
)]

mod driver;
mod load;
mod node;
mod world;

use std::io::Write;

use clap::{Args, Parser, Subcommand};
use holdfast_sim::base::outcome::{RunOutcome, Violation, ViolationClass};
use holdfast_sim::base::trace::TraceLog;
use holdfast_sim::sweep::determinism;
use holdfast_sim::{check, eprintln, println, program, sweep};

#[derive(Parser)]
#[command(name = "holdfast-interleave", about = "Runs three nodes' core and Raft under random interleaving", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run one seed
    Run {
        #[command(flatten)]
        what: RunArgs,
        /// Write the event trace to this file (`-`: standard output)
        #[arg(long, value_name = "FILE")]
        trace: Option<String>,
        /// Write the nodes' log lines of this level and above to standard error: error, warn, info, debug, trace
        #[arg(long, value_name = "LEVEL")]
        log: Option<tracing_subscriber::filter::LevelFilter>,
    },
    /// Run one seed in two processes and print the first line that differs
    Verify {
        #[command(flatten)]
        what: RunArgs,
    },
    /// Run many seeds, each in its own process
    Sweep {
        /// Seeds from A to B, without B
        #[arg(long, value_name = "A..B", default_value = "1..21")]
        seeds: String,
        /// Number of processes at the same time
        #[arg(long, default_value_t = std::thread::available_parallelism().map_or(1, usize::from))]
        jobs: usize,
        /// Plant the bug with this name
        #[arg(long, value_name = "NAME")]
        mutant: Option<String>,
    },
}

#[derive(Args)]
struct RunArgs {
    /// Name of the scenario; there is only one
    #[arg(default_value = SCENARIO)]
    scenario: String,
    #[arg(long)]
    seed: u64,
    /// Plant the bug with this name
    #[arg(long, value_name = "NAME")]
    mutant: Option<String>,
}

const SCENARIO: &str = "interleave";

fn main() {
    let command = Cli::parse().command;
    let planted = match &command {
        Command::Run { what, .. } | Command::Verify { what } => &what.mutant,
        Command::Sweep { mutant, .. } => mutant,
    };
    if let Err(error) = program::check_mutant(planted.as_deref()) {
        holdfast_allocator::exit(report_harness_error(&error));
    }
    let code = match command {
        Command::Run { what, trace, log } => {
            if let Some(level) = log {
                let subscriber = tracing_subscriber::fmt().without_time().with_ansi(false).with_max_level(level);
                subscriber.with_writer(std::io::stderr).init();
            }
            what.mutant.iter().for_each(|name| holdfast_base::runtime::failpoint::activate_mutant(name));
            run(what.seed, trace.as_deref())
        }
        Command::Verify { what } => {
            let mut words = vec!["run".to_string(), what.scenario, "--seed".to_string(), what.seed.to_string()];
            words.extend(mutant_args(what.mutant));
            determinism::verify(&words)
        }
        Command::Sweep { seeds, jobs, mutant: name, .. } => {
            let range = seeds.split_once("..").and_then(|(a, b)| Some(a.parse().ok()?..b.parse().ok()?));
            match range {
                Some(seeds) => {
                    let scenarios = vec![SCENARIO.to_string()];
                    let (extra, points) = (mutant_args(name), Default::default());
                    let (lasts, keep, twice, shard, junit) = (None, None, false, sweep::Shard::WHOLE, None);
                    sweep::sweep(&sweep::SweepConfig {
                        scenarios,
                        seeds,
                        lasts,
                        jobs,
                        twice,
                        extra,
                        keep,
                        points,
                        marks: sweep::MarkCoverage::default(),
                        shard,
                        junit,
                    })
                }
                None => report_harness_error(&format!("--seeds {seeds}: expected a range such as 1..21")),
            }
        }
    };
    holdfast_allocator::exit(code);
}

fn mutant_args(name: Option<String>) -> Vec<String> {
    name.into_iter().flat_map(|name| ["--mutant".to_string(), name]).collect()
}

fn run(seed: u64, output: Option<&str>) -> i32 {
    let output = match output.map(open_trace_output).transpose() {
        Ok(output) => output,
        Err(error) => return report_harness_error(&error.to_string()),
    };
    let trace = TraceLog::new(output);
    let (evidence, mut violations) = driver::run_simulation(seed, &trace);
    violations.extend(check::check_all(&evidence));
    violations.sort_by_key(|violation: &Violation| violation.class);
    trace.finish(&violations);
    let (events, digest) = trace.digest();
    let sim_seconds = trace.step_time().as_secs_f64();
    let outcome = RunOutcome { scenario: SCENARIO.into(), seed, sim_seconds, events, digest, violations };
    println!("{outcome}");
    outcome.exit_code()
}

fn open_trace_output(path: &str) -> std::io::Result<Box<dyn Write + Send>> {
    if path == "-" {
        return Ok(Box::new(std::io::BufWriter::new(std::io::stdout())));
    }
    Ok(Box::new(std::io::BufWriter::new(std::fs::File::create(path)?)))
}

fn report_harness_error(error: &str) -> i32 {
    eprintln!("error: {error}");
    ViolationClass::Harness as i32
}
