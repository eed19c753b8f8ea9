//! Runs one scenario with one seed.

use std::io::Write;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use holdfast_base::limits::Limits;
use holdfast_core::journal::bundle::Bundle;

use crate::base::outcome::{RunOutcome, Violation, ViolationClass};
use crate::base::server_log::{LevelFilter, ServerLog};
use crate::base::trace::{Event, TraceLog};
use crate::check::plaintext::PlaintextScanner;
use crate::check::{Evidence, check_all};
use crate::cluster::ClusterHandle;
use crate::config::installation::audit_log_path;
use crate::driver::{Driver, DriverReport, RunHistory};
use crate::fault::delays::{DelayLevel, Delays};
use crate::fault::dependencies::Failure;
use crate::program::child_process::Coverage;
use crate::scenario::steps::DependencyAction;
use crate::scenario::{Action, Scenario, Step, extend_timeouts};
use crate::world::World;
use crate::world::clock::EPOCH;
use crate::world::node::Node;
use crate::world::simulated::WorldSettings;

/// A node follows the majority if its clock is wrong by more than this.
const CORRECTED_ERROR_NS: u64 = 3_500_000_000;

/// Runs `scenario` with `seed` and writes the line of each event to `output`. A process may do this only once, because
/// process-wide state of one run must not affect another run. Log lines of the servers from the level `log` on go to
/// standard error, and their journals to the file `bundle`. Also returns the places that the run reached.
pub fn run(
    scenario: &Scenario,
    seed: u64,
    stand_in: bool,
    output: Option<Box<dyn Write + Send>>,
    log: Option<LevelFilter>,
    bundle: Option<&Path>,
) -> (RunOutcome, Coverage) {
    let (trace, log) = (TraceLog::new(output), ServerLog::capture(log));
    trace.event("world", "world", format_args!("scenario={} seed={seed} nodes={}", scenario.name, scenario.nodes));
    install_panic_hook();
    start_watchdog(scenario.name.clone(), seed, trace.clone());
    let Scenario { sites, limit, latency_max, log_kept, performance_multiplier, kms, dr_kms, old_release, .. } =
        *scenario;
    let audit = scenario.audit.clone();
    let accounts = scenario.leases.is_some();
    let settings = WorldSettings {
        seed,
        sites,
        limit,
        latency_max,
        log_kept,
        performance_multiplier,
        audit,
        old_release,
        old_version: scenario.old_version,
        kms,
        dr_kms,
        self_init: scenario.self_init,
        accounts,
        has_plugin: scenario.load.plugin_clients > 0,
        stand_in,
        // The toy server has no places for delays.
        delays: if stand_in { DelayLevel::None } else { DelayLevel::from_seed(seed, scenario.stalls) },
        limits: scenario.steps.iter().any(slows_audit_collector).then_some(&Limits::PRODUCTION),
    };
    let mut violations = match World::new(settings, trace.clone()) {
        Ok(world) => {
            let nodes = world.cluster().nodes().to_vec();
            let mut violations = run_and_check(world, scenario, &trace, &log);
            violations.extend(bundle.and_then(|path| write_bundle(&nodes, &trace, path).err()));
            violations
        }
        Err(error) => vec![Violation::harness(error)],
    };
    violations.sort_by_key(|violation| violation.class);
    trace.finish(&violations);
    let (events, digest) = trace.digest();
    let sim_seconds = trace.now().as_secs_f64();
    let reached = trace.with_events(collect_coverage);
    (RunOutcome { scenario: scenario.name.clone(), seed, sim_seconds, events, digest, violations }, reached)
}

fn write_bundle(nodes: &[Arc<Node>], trace: &TraceLog, path: &Path) -> Result<(), Violation> {
    let journals = nodes.iter().flat_map(|node| [node.take_collected_journal(), node.journal()]).flatten().collect();
    let bundle = Bundle { collected_ms: EPOCH.plus(trace.now()).0 / 1_000_000, journals, ..Bundle::default() };
    std::fs::write(path, bundle.encode()).map_err(|error| Violation::harness(format!("{}: {error}", path.display())))
}

/// Returns the kinds of steps, the places in the code and the rare Raft events of a run.
fn collect_coverage(events: &[Event]) -> Coverage {
    let steps = events.iter().filter_map(Event::step_name).map(str::to_string).collect();
    let first = |event: &Event| event.text.split(' ').next().map(|name| format!("raft:{name}"));
    let of_raft = events.iter().filter(|event| event.kind == "raft").filter_map(first);
    let points =
        of_raft.chain(holdfast_base::runtime::failpoint::reached_mutants().into_iter().map(str::to_string)).collect();
    let marks = holdfast_base::runtime::failpoint::reached_marks().into_iter().map(str::to_string).collect();
    Coverage { steps, points, marks }
}

fn run_and_check(mut world: World, scenario: &Scenario, trace: &TraceLog, log: &ServerLog) -> Vec<Violation> {
    let report = DriverReport::default();
    let cluster = world.cluster();
    let (hands, mut patient) = (ClusterHandle::new(cluster.clone()), scenario.clone());
    extend_timeouts(&mut patient.steps, hands.delays().map(Delays::extra_timeout).unwrap_or_default());
    let driver = Driver::new(hands, patient);
    let load = driver.run(report.clone());
    let end = catch_unwind(AssertUnwindSafe(|| world.run(load)));
    let RunHistory { mut violations, ops, access_ops: acts, rounds, leases: loans, subscribers, approvals, secrets } =
        report.take();
    match end {
        Ok(Ok(())) => drop(world),
        Ok(Err(violation)) => violations.push(violation),
        Err(_) => {
            // After the panic, the rest of the world cannot be dropped in order.
            std::mem::forget(world);
            violations.push(Violation::crash(last_panic().unwrap_or_else(|| "a panic".to_string())));
        }
    }
    // The toy server has no secrets.
    let search = PlaintextScanner::new(if cluster.settings().stand_in { &[] } else { &secrets });
    for node in cluster.nodes() {
        node.for_each_file(&mut |path, bytes| search.scan(&format!("{} {path}", node.name), bytes));
    }
    search.scan("the log of the servers", &log.bytes());
    let spilled = [search.leaks(), cluster.plaintext_leaks()].concat();
    // The destructors of nodes cannot do this: a killed process keeps its RocksDB, and so its node, forever.
    cluster.nodes().iter().for_each(|node| node.remove_real_dir());
    // tokio and the server catch the panic of a task or a request, so the checkers would not see it.
    if let Some(what) =
        last_panic().filter(|_| !violations.iter().any(|violation| violation.class == ViolationClass::Crash))
    {
        violations.push(Violation::crash(what));
    }
    let path = |node: &Node| scenario.audit.iter().find_map(|device| audit_log_path(device, &node.name));
    let log = |node: &Arc<Node>| Some(node.disk.bytes(Path::new(&path(node)?)).unwrap_or_default());
    let audit = cluster.nodes().iter().map(log).collect();
    let collected = cluster.nodes().iter().map(|node| node.collector.log()).collect();
    let (accounts, outages) = (cluster.accounts().all(), cluster.accounts().outages());
    let end_ns = trace.now().as_nanos() as u64;
    let (events, sites) = (trace.checker_events(), scenario.sites);
    // One node creates a token, and another one judges it.
    let mut offsets: Vec<i64> = cluster.nodes().iter().flat_map(|node| node.small_clock_offsets()).collect();
    // The majority corrects larger errors of a minority.
    let is_large = |offset: &i64| offset.unsigned_abs() > CORRECTED_ERROR_NS;
    let wrong = cluster.nodes().iter().filter(|node| node.small_clock_offsets().iter().any(is_large)).count();
    if 2 * wrong < cluster.nodes().len() {
        offsets.retain(|offset| !is_large(offset));
    }
    let evidence = Evidence {
        clock_error_ns: offsets
            .iter()
            .max()
            .zip(offsets.iter().min())
            .map_or(0, |(ahead, behind)| ahead.abs_diff(*behind)),
        ops,
        access_ops: acts,
        rounds,
        subscribers,
        approvals,
        events,
        leases: loans,
        accounts,
        outages,
        slow_quorums: cluster.slow_quorums(),
        end_ns,
        audit,
        audit_socket_output: collected,
        plaintext_leaks: spilled,
        sites,
    };
    violations.extend(check_all(&evidence));
    violations
}

/// Ends the process when simulated time stands still, because a task never waits and its step never ends.
fn start_watchdog(scenario: String, seed: u64, trace: TraceLog) {
    std::thread::spawn(move || {
        let mut seen = (trace.step_time(), std::time::Instant::now(), processor_time());
        loop {
            std::thread::sleep(std::time::Duration::from_secs(1));
            let now = trace.step_time();
            let spun = processor_time().saturating_sub(seen.2);
            if now != seen.0 {
                seen = (now, std::time::Instant::now(), processor_time());
            } else if spun > STANDS_STILL || seen.1.elapsed() > STUCK {
                let what = format!("simulated time stands still at {now:?}: a task runs without waiting");
                let violations = vec![Violation::liveness("bounded-run", what)];
                trace.finish(&violations);
                let (sim_seconds, (events, digest)) = (now.as_secs_f64(), trace.digest());
                println!("{}", RunOutcome { scenario, seed, sim_seconds, events, digest, violations });
                holdfast_allocator::exit(crate::base::outcome::ViolationClass::Liveness as i32);
            }
        }
    });
}

/// Returns the processor time of this process. Real time would be wrong: on a busy machine a run may wait long for its
/// turn.
pub fn processor_time() -> std::time::Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    std::time::Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap_or(0))
}

/// Processor time without a step of the simulation after which the run ends, because a task runs without waiting.
pub(crate) const STANDS_STILL: std::time::Duration = std::time::Duration::from_secs(30);
/// Real time without a step after which the run ends, because the process waits for an event that does not come.
const STUCK: std::time::Duration = std::time::Duration::from_secs(600);

static PANIC: Mutex<Option<String>> = Mutex::new(None);

/// Keeps the message and the place of the first panic for the last line.
pub(crate) fn install_panic_hook() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        print(info);
        PANIC.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert_with(|| info.to_string());
    }));
}

pub(crate) fn last_panic() -> Option<String> {
    PANIC.lock().unwrap_or_else(PoisonError::into_inner).clone()
}

/// A slow collector takes the same time for each batch. With the drawn batches of one entry, it could not keep up with any load.
fn slows_audit_collector(step: &Step) -> bool {
    let Action::Dependency(DependencyAction::Break { dependency, failure, .. }) = &step.action else { return false };
    (dependency.name, *failure) == ("audit-collector", Failure::Slow)
}
