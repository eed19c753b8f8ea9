//! One run of a script, in a world and a thread of its own.

use std::collections::BTreeMap;
use std::io::Write;
use std::pin::pin;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use futures_util::future::maybe_done;
use holdfast_base::limits::Limits;
use holdfast_base::runtime::UnixTime;
use hyper::Method;
use serde_json::{Value, json};

use super::case::{Disturbance, Setting, find_mount};
use super::changes::{check_change, table_path};
use super::client::{Answer, Call};
use super::observation::Observation;
use super::parser::Script;
use super::read_sets::ReviewedReads;
use super::recorder::{LineRecord, PointKind, Recorder, Stop};
use super::rewind::{self, Findings, Probe, Stage};
use super::session::{JOB_PAUSE, NAMESPACE, Session, StepResult, check_status};
use crate::base::outcome::Violation;
use crate::base::server_log::ServerLog;
use crate::base::sites::SiteLayout;
use crate::base::trace::TraceLog;
use crate::check::plaintext::PlaintextScanner;
use crate::check::rules::{self, COMPLETE_READ_SET};
use crate::check::{Evidence, check_all};
use crate::cluster::ClusterChange;
use crate::fault::ServiceFaultMode;
use crate::fault::delays::DelayLevel;
use crate::run::{STANDS_STILL, last_panic, processor_time};
use crate::scenario::parse_duration;
use crate::world::World;
use crate::world::simulated::WorldSettings;

/// Names of the answers to the disturbed request and to its rival in the observation.
pub const REQUEST: &str = "the request";
pub const RIVAL: &str = "the rival";

/// A rival that takes longer waits for the stopped task, which is then released.
const RIVAL_TIME: Duration = Duration::from_secs(1);

/// Distance between a deadline and the requests on both sides of it.
const MARGIN: Duration = Duration::from_secs(5);

const STACK_BYTES: usize = 64 << 20;

static SMALL_PAGES: Limits = Limits {
    scan_page: 3,
    list_page: 2,
    list_keys_min: 2,
    list_keys_max: 4,
    intents_page: 2,
    leases_page: 2,
    leases_marked: 2,
    leases_marked_idle: 2,
    leases_marked_busy: 2,
    revoke_page: 2,
    children_page: 2,
    orphans: 2,
    tidy_page: 3,
    tick_page: 2,
    direct_members: 1,
    delete_page: 3,
    upgrade_page_keys: 2,
    job_pause: JOB_PAUSE,
    ..Limits::PRODUCTION
};

static LARGE_PAGES: Limits = Limits { job_pause: JOB_PAUSE, ..Limits::PRODUCTION };

#[derive(Clone, Copy, Debug)]
pub enum Plan {
    Whole(Setting),
    /// Sends the line just before or just after its deadline.
    Deadline {
        line: usize,
        is_late: bool,
    },
    /// Probes a stage of the return from the state before the second line to that before the first.
    Rewind((usize, usize), Stage),
    /// Sends the refusals that end at the line again, after the change with this index.
    Change {
        line: usize,
        index: usize,
    },
    Serial {
        line: usize,
        disturbance: Disturbance,
        order: SerialOrder,
    },
    /// Disturbs the line at the point with this index.
    Interrupted {
        line: usize,
        disturbance: Disturbance,
        point: usize,
        kind: PointKind,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SerialOrder {
    pub is_request_first: bool,
    pub request: Part,
    pub rival: Part,
}

/// The part that a request plays in a serial run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    Answered,
    /// The request is served, but its client does not get the answer.
    Unanswered,
    LeftOut,
}

#[derive(Default)]
pub struct RunReport {
    pub violations: Vec<Violation>,
    pub observation: Observation,
    pub records: Vec<LineRecord>,
    /// The statuses of the disturbed request and of its rival; 0 without an answer.
    pub statuses: (u16, Option<u16>),
    pub findings: Findings,
    /// The number of the changes from which [`Plan::Change`] chooses.
    pub change_count: usize,
    pub jobs: BTreeMap<&'static str, bool>,
    pub sim_seconds: f64,
    /// The number of events in the trace, and its digest.
    pub digest: (u64, String),
}

/// All that the runs of a case share.
#[derive(Clone)]
pub struct Runner {
    pub name: String,
    pub script: Arc<Script>,
    pub seed: u64,
    pub reviewed: Arc<ReviewedReads>,
    pub log: ServerLog,
    /// See [`Session::is_patient`].
    pub is_patient: bool,
    /// The requests at the end of [`Plan::Rewind`].
    pub probes: Vec<Probe>,
}

impl Runner {
    /// The nodes keep state in variables of their thread, so each run gets a new one. `verdict` ends the trace.
    pub fn run(&self, plan: Plan, output: Option<Box<dyn Write + Send>>, verdict: &[Violation]) -> RunReport {
        let (runner, verdict, (sender, receiver)) = (self.clone(), verdict.to_vec(), mpsc::channel());
        let work = move || drop(sender.send(runner.run_here(plan, &TraceLog::new(output), &verdict)));
        let (began, thread) = (processor_time(), std::thread::Builder::new().stack_size(STACK_BYTES).spawn(work));
        let violation = loop {
            match receiver.recv_timeout(Duration::from_secs(1)) {
                Ok(report) => return report,
                Err(mpsc::RecvTimeoutError::Timeout) if processor_time() < began + STANDS_STILL => {}
                Err(mpsc::RecvTimeoutError::Timeout) => {
                    break Violation::liveness("bounded-run", "the run does not end");
                }
                Err(mpsc::RecvTimeoutError::Disconnected) => match &thread {
                    Ok(_) => break Violation::crash(last_panic().unwrap_or_default()),
                    Err(error) => break Violation::harness(format!("a thread for the run: {error}")),
                },
            }
        };
        RunReport { violations: vec![violation], ..RunReport::default() }
    }

    fn run_here(&self, plan: Plan, trace: &TraceLog, verdict: &[Violation]) -> RunReport {
        let setting = match plan {
            Plan::Whole(setting) => setting,
            Plan::Serial { disturbance: Disturbance::DeleteNamespace, .. }
            | Plan::Interrupted { disturbance: Disturbance::DeleteNamespace, .. } => Setting::Namespace,
            _ => Setting::Plain,
        };
        let settings = self.world_settings(setting);
        let sites = settings.sites;
        trace.event(
            "world",
            "world",
            format_args!("scenario={} seed={} nodes={}", self.name, self.seed, sites.node_count()),
        );
        let mut world = match World::new(settings, trace.clone()) {
            Ok(world) => world,
            Err(error) => return RunReport { violations: vec![Violation::harness(error)], ..RunReport::default() },
        };
        let (cluster, recorder) = (world.cluster(), Recorder::install(trace.clone(), Arc::clone(&self.reviewed)));
        let mut session = Session::new(Arc::clone(&self.script), setting, cluster.clone(), recorder.clone());
        session.is_patient = self.is_patient;
        let (sender, receiver) = mpsc::channel();
        let probes = self.probes.clone();
        let ended = world.run(async move {
            let mut report = RunReport::default();
            let violations = Vec::from_iter(follow_plan(&mut session, plan, &probes, &mut report).await.err());
            let (secrets, Session { observation, records, .. }) = (session.secrets(), session);
            let _ = sender.send((RunReport { violations, observation, records, ..report }, secrets));
        });
        drop(world);
        let (mut report, secrets) = receiver.try_recv().unwrap_or_default();
        let unchecked = recorder.unchecked_reads();
        // The reviewed reads are those of undisturbed runs.
        if !unchecked.is_empty() && matches!(plan, Plan::Whole(Setting::Plain)) {
            let finding = format!("these reads are outside the read set of their commit: {}", unchecked.join("; "));
            trace.event("world", rules::EVENT, format_args!("{COMPLETE_READ_SET}: {finding}"));
        }
        let scanner = PlaintextScanner::new(&secrets);
        for node in cluster.nodes() {
            if matches!(plan, Plan::Whole(_)) {
                node.for_each_file(&mut |path, bytes| scanner.scan(&format!("{} {path}", node.name), bytes));
                scanner.scan("the log of the servers", &self.log.bytes());
            }
            node.remove_real_dir();
        }
        let evidence =
            Evidence { events: trace.checker_events(), plaintext_leaks: scanner.leaks(), sites, ..Evidence::default() };
        report
            .violations
            .extend(ended.err().into_iter().chain(last_panic().map(Violation::crash)).chain(check_all(&evidence)));
        report.violations.sort_by_key(|violation| violation.class);
        trace.finish(if verdict.is_empty() { &report.violations } else { verdict });
        RunReport { jobs: recorder.jobs(), sim_seconds: trace.now().as_secs_f64(), digest: trace.digest(), ..report }
    }

    fn world_settings(&self, setting: Setting) -> WorldSettings {
        WorldSettings {
            // Odd seeds keep the state in memory, which is faster than RocksDB.
            seed: self.seed.wrapping_mul(2) + 1,
            sites: SiteLayout::single(if matches!(setting, Setting::Standby | Setting::StepDowns) { 3 } else { 1 }),
            limit: Duration::from_secs(1800),
            latency_max: Duration::from_millis(4),
            log_kept: Some(4 << 20),
            performance_multiplier: 1,
            audit: Vec::from_iter((setting == Setting::Namespace).then(|| "synced-file".to_string())),
            old_release: false,
            old_version: holdfast_raft::version::OLDEST,
            kms: None,
            dr_kms: None,
            self_init: None,
            accounts: self.script.has_services,
            has_plugin: false,
            stand_in: false,
            delays: DelayLevel::None,
            limits: Some(if setting == Setting::LargePages { &LARGE_PAGES } else { &SMALL_PAGES }),
        }
    }
}

async fn follow_plan(session: &mut Session, plan: Plan, probes: &[Probe], report: &mut RunReport) -> StepResult {
    let end = session.script.lines.len();
    session.set_up().await?;
    let (line, disturbance) = match plan {
        Plan::Whole(_) => {
            session.run_lines(end).await?;
            session.settle().await?;
            session.note_state().await;
            return session.expect_clean_end().await;
        }
        Plan::Deadline { line, is_late } => return send_at_deadline(session, line, is_late).await,
        Plan::Change { line, index } => {
            report.change_count = check_change(session, line, index).await?;
            return Ok(());
        }
        Plan::Rewind(lines, stage) => {
            report.findings = rewind::probe_stage(session, lines, stage, probes).await?;
            return Ok(());
        }
        Plan::Serial { line, disturbance, .. } | Plan::Interrupted { line, disturbance, .. } => (line, disturbance),
    };
    session.run_lines(line).await?;
    session.expects_statuses = false;
    let (call, rival) = prepare_calls(session, line, disturbance).await?;
    session.begin_line(line);
    let (answer, rival_answer, record) = match plan {
        Plan::Serial { order, .. } => run_serially(session, line, call, rival, disturbance, order).await?,
        Plan::Interrupted { point, kind, .. } => {
            session.recorder.stop(Stop::AtPoint(point));
            interrupt(session, line, call, rival, disturbance, kind).await?
        }
        Plan::Whole(_) | Plan::Deadline { .. } | Plan::Rewind(..) | Plan::Change { .. } => {
            return Ok(());
        }
    };
    report.statuses =
        (answer.as_ref().map_or(0, |answer| answer.status), rival_answer.as_ref().map(|answer| answer.status));
    session.records.push(record);
    session.note(REQUEST, answer.as_ref())?;
    session.note(RIVAL, rival_answer.as_ref())?;
    session.keep(line, answer);
    session.settle().await?;
    session.probe(line + 1).await?;
    session.run_lines(end).await?;
    session.settle().await?;
    session.note_state().await;
    Ok(())
}

/// Returns the request of the line, and the request that disturbs it.
async fn prepare_calls(
    session: &Session,
    line: usize,
    disturbance: Disturbance,
) -> Result<(Option<Call>, Option<Call>), Violation> {
    let mut call = session.call_of(line);
    let rival = match disturbance {
        Disturbance::Rival(rival) => session.call_of(rival),
        Disturbance::Restore => Some(session.prepare_restore().await?),
        Disturbance::DeleteNamespace => {
            Some(session.call(Method::DELETE, &format!("sys/namespaces/{NAMESPACE}"), Value::Null))
        }
        Disturbance::DisableMount => find_mount(&session.script, line)
            .map(|mount| session.call(Method::DELETE, &table_path(&mount), Value::Null)),
        Disturbance::RevokeCaller => {
            // The rest of the script needs the first root token.
            if let Some(call) = call.as_mut().filter(|call| call.token == session.root_token) {
                let created = session.require(&session.call(Method::POST, "auth/token/create", json!({}))).await?;
                call.token = created.text("/auth/client_token").unwrap_or_default().to_string();
            }
            call.as_ref().map(|call| session.call(Method::POST, "auth/token/revoke", json!({ "token": call.token })))
        }
        Disturbance::Crash | Disturbance::PowerCut | Disturbance::LostAnswer | Disturbance::Outage => None,
    };
    Ok((call, rival))
}

/// The answers to the request and to its rival, and the record of the request.
type LineResult = Result<(Option<Answer>, Option<Answer>, LineRecord), Violation>;

fn node_stop(disturbance: Disturbance) -> Option<ClusterChange> {
    match disturbance {
        Disturbance::Crash => Some(ClusterChange::Crash(vec![0])),
        Disturbance::PowerCut => Some(ClusterChange::PowerCut(vec![0])),
        _ => None,
    }
}

async fn run_serially(
    session: &mut Session,
    line: usize,
    call: Option<Call>,
    rival: Option<Call>,
    disturbance: Disturbance,
    order: SerialOrder,
) -> LineResult {
    let (mut answer, mut rival_answer, mut record) = (None, None, LineRecord::default());
    if let (None, Some(rival), false) = (session.script.lines[line].request(), &rival, order.is_request_first) {
        // The rival of a jump comes after the new time, but before the jobs that it starts.
        session.recorder.stop(Stop::AllJobs);
        answer = session.perform(line, None).await;
        let mut sent = pin!(maybe_done(session.client.send(rival)));
        let _ = tokio::time::timeout(RIVAL_TIME, sent.as_mut()).await;
        session.recorder.release();
        sent.as_mut().await;
        session.finish_jobs().await?;
        return Ok((answer, sent.take_output(), record));
    }
    for is_request in [order.is_request_first, !order.is_request_first] {
        if is_request && order.request != Part::LeftOut {
            answer = session.perform(line, call.clone()).await.filter(|_| order.request == Part::Answered);
            session.finish_jobs().await?;
            record = session.recorder.take_line();
        } else if let Some(stop) = node_stop(disturbance).filter(|_| !is_request) {
            session.restart(stop).await?;
            session.finish_jobs().await?;
        } else if let Some(rival) = rival.as_ref().filter(|_| !is_request && order.rival != Part::LeftOut) {
            rival_answer = Some(session.client.send(rival).await);
            session.finish_jobs().await?;
        }
    }
    Ok((answer, rival_answer, record))
}

/// The recorder stops a task at the point.
async fn interrupt(
    session: &mut Session,
    line: usize,
    call: Option<Call>,
    rival: Option<Call>,
    disturbance: Disturbance,
    kind: PointKind,
) -> LineResult {
    let (answer, rival_answer) = {
        let session = &*session;
        let mut request = pin!(maybe_done(session.perform(line, call)));
        let undisturbed = async {
            request.as_mut().await;
            session.finish_jobs().await
        };
        tokio::select! {
            biased;
            () = session.recorder.wait_until_stopped() => {}
            _ = undisturbed => return Err(Violation::harness("the run does not reach a point of the serial run")),
        }
        let mut rival = pin!(maybe_done(async { Some(session.client.send(rival.as_ref()?).await) }));
        match disturbance {
            Disturbance::LostAnswer if kind == PointKind::Service => session.cluster.accounts().set_answer_loss(true),
            Disturbance::LostAnswer => session.recorder.set_answer_loss(true),
            Disturbance::Outage => session.change(ClusterChange::Services(ServiceFaultMode::Down)).await?,
            Disturbance::Crash | Disturbance::PowerCut => {}
            _ => {
                let _ = tokio::time::timeout(RIVAL_TIME, rival.as_mut()).await;
                session.wait_until_idle().await;
            }
        }
        if !disturbance.stops_node() {
            session.recorder.release();
            tokio::join!(request.as_mut(), rival.as_mut());
        }
        (request.take_output().flatten(), rival.take_output().flatten())
    };
    match node_stop(disturbance) {
        Some(stop) => session.restart(stop).await?,
        None => session.wait_until_idle().await,
    }
    session.cluster.accounts().set_answer_loss(false);
    if disturbance == Disturbance::Outage {
        session.change(ClusterChange::Services(ServiceFaultMode::Well)).await?;
    }
    session.finish_jobs().await?;
    Ok((answer, rival_answer, session.recorder.take_line()))
}

/// After the deadline, the request must be refused before any job has noticed the time.
async fn send_at_deadline(session: &mut Session, line: usize, is_late: bool) -> StepResult {
    session.run_lines(line).await?;
    let text = session.script.lines[line].text.clone();
    let deadline = find_deadline(session, line).ok_or_else(|| Violation::harness(format!("`{text}` names no time")))?;
    let left = deadline.since(session.client.now());
    session.begin_line(line);
    if is_late {
        session.recorder.stop(Stop::AllJobs);
        session.cluster.jump_clocks(left + MARGIN);
    } else {
        session.cluster.jump_clocks(left.saturating_sub(MARGIN));
        session.finish_jobs().await?;
    }
    let answer = session.perform(line, session.call_of(line)).await;
    check_status(&text, answer.as_ref(), is_late).map_err(|violation| {
        let side = if is_late { "after" } else { "before" };
        Violation::safety("valid-until", format!("{MARGIN:?} {side} its deadline, {}", violation.what))
    })?;
    session.recorder.release();
    session.finish_jobs().await
}

fn find_deadline(session: &Session, line: usize) -> Option<UnixTime> {
    let until = session.script.lines[line].until.as_deref()?;
    let answered = session.answers.0.get(until.split(['.', '+']).next()?)?.time;
    if let Some((_, duration)) = until.split_once('+') {
        return Some(answered.plus(parse_duration(duration).ok()?));
    }
    match session.answers.find(until)? {
        Value::String(time) => UnixTime::parse_rfc3339(time),
        seconds => Some(answered.plus(Duration::from_secs(seconds.as_u64()?))),
    }
}
