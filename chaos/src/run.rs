//! Runs one scenario on real processes, with the driver, clients and checks of the simulator.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::time::Duration;

use holdfast_base::runtime::Runtime;
use holdfast_sim::base::outcome::Violation;
use holdfast_sim::base::trace::TraceLog;
use holdfast_sim::check::{Evidence, check_all};
use holdfast_sim::cluster::ClusterHandle;
use holdfast_sim::draft::incident_logs::{self, LogEvent};
use holdfast_sim::driver::{Driver, DriverReport, RunHistory};
use holdfast_sim::eprintln;
use holdfast_sim::failure_case::TRACE;
use holdfast_sim::fault_list::check_report;
use holdfast_sim::scenario::Scenario;
use holdfast_sim::scenario::cells::Cell;

use crate::processes::ProcessCluster;

/// Result of a run.
pub struct ChaosResult {
    /// Duration of the run.
    pub took: Duration,
    /// Violated properties, the most severe first.
    pub violations: Vec<Violation>,
}

/// Runs `scenario` with the server `program`. `folder` is for temporary files. Logs and trace are written to `into`.
pub async fn run(scenario: &Scenario, seed: u64, program: &Path, folder: &Path, into: &Path) -> ChaosResult {
    let runtime = Runtime::real();
    let began = runtime.clock.now().0;
    let trace_path = into.join(TRACE);
    let output: Option<Box<dyn Write + Send>> = match File::create(&trace_path) {
        Ok(file) => Some(Box::new(BufWriter::new(file))),
        Err(_) => None,
    };
    let trace = TraceLog::with_real_time(output);
    trace.event("world", "world", format_args!("scenario={} seed={seed} nodes={}", scenario.name, scenario.nodes));
    let (mut violations, logs) = match run_and_check(scenario, seed, program, folder, into, &trace).await {
        Ok(played) => played,
        Err(error) => (vec![Violation::harness(error)], Vec::new()),
    };
    let took = trace.now();
    violations.sort_by_key(|violation| violation.class);
    trace.finish(&violations);
    append_logs_to_trace(&trace_path, &logs, began);
    ChaosResult { took, violations }
}

type ViolationsAndLogs = (Vec<Violation>, Vec<(String, String)>);

async fn run_and_check(
    scenario: &Scenario,
    seed: u64,
    program: &Path,
    folder: &Path,
    into: &Path,
    trace: &TraceLog,
) -> Result<ViolationsAndLogs, String> {
    let processes = ProcessCluster::new(scenario, seed, program, folder, &into.join(LOGS), trace.clone()).await?;
    processes.start_all()?;
    let report = DriverReport::default();
    let driver = Driver::new(ClusterHandle::new(processes.clone()), scenario.clone());
    let limit = scenario.limit + GRACE;
    let in_time = tokio::time::timeout(limit, driver.run(report.clone())).await.is_ok();
    // There are no accounts to check: `limits::unsupported_reason` excludes such scenarios.
    let RunHistory { mut violations, ops, access_ops: acts, rounds, subscribers, secrets, .. } = report.take();
    if !in_time {
        violations.push(Violation::liveness("bounded-run", format!("the run did not end within {limit:?}")));
    }
    let panics = processes.logs().into_iter().flat_map(|(node, text)| incident_logs::parse_node_log(&node, &text));
    let panics = panics.filter(|entry| entry.event == LogEvent::Panicked);
    violations.extend(panics.map(|entry| Violation::crash(format!("{}: {}", entry.node, entry.text))));
    processes.collect_bundles(into);
    processes.kill_all();
    if let Some(cell) = Cell::parse(&scenario.name).filter(|cell| cell.has_report()) {
        let bundles: Vec<_> = processes.logs().iter().map(|(node, _)| into.join(format!("{node}.bundle"))).collect();
        violations.extend(check_report(cell, &bundles).err());
    }
    let (audit, spilled) = (processes.audit_logs(), processes.plaintext_leaks(&secrets));
    let end_ns = u64::try_from(trace.now().as_nanos()).unwrap_or(u64::MAX);
    let evidence = Evidence {
        ops,
        access_ops: acts,
        rounds,
        subscribers,
        events: trace.checker_events(),
        end_ns,
        audit,
        plaintext_leaks: spilled,
        ..Evidence::default()
    };
    violations.extend(check_all(&evidence));
    Ok((violations, processes.logs()))
}

/// Adds the log lines of the nodes to the trace, so that the trace shows which node was active.
fn append_logs_to_trace(path: &Path, logs: &[(String, String)], began: i64) {
    let Ok(bytes) = std::fs::read(path) else { return };
    let time = |line: &str| line.get(1..13).and_then(|ns| ns.trim().parse::<i64>().ok()).unwrap_or(i64::MAX);
    let mut lines: Vec<(i64, String)> =
        String::from_utf8_lossy(&bytes).lines().map(|line| (time(line), line.to_string())).collect();
    for entry in logs.iter().flat_map(|(node, text)| incident_logs::parse_node_log(node, text)) {
        let at = (entry.at - began).max(1);
        let event = match entry.event {
            LogEvent::Active => format!("core active term={}", entry.text.rsplit("term=").next().unwrap_or("?")),
            LogEvent::NotActive => "core not active".to_string(),
            LogEvent::Unsealed => "core unsealed".to_string(),
            LogEvent::Sealed => "core sealed".to_string(),
            LogEvent::Started => continue,
            _ => format!("said {}", entry.text),
        };
        lines.push((at, format!("[{at:>12}] {} {event}", entry.node)));
    }
    lines.sort_by_key(|(at, _)| *at);
    let text: String = lines.into_iter().map(|(_, line)| line + "\n").collect();
    if let Err(error) = std::fs::write(path, text) {
        eprintln!("{}: {error}", path.display());
    }
}

/// Folder with the logs of the nodes.
pub const LOGS: &str = "logs";
/// Additional time for a run: real processes start more slowly than simulated ones.
const GRACE: Duration = Duration::from_secs(60);
