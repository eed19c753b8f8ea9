//! Watches the nodes during a script. It records the keys and the *points* of a line and of the jobs that the line starts,
//! and can stop the task that reaches one of them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use holdfast_base::runtime::delay::{DelayPoint, DelaySource};
use holdfast_raft::command::Batch;
use holdfast_raft::observer::{self, Decrypter, Event, Observer, ReadKeys, Scope};
use holdfast_raft::state::State;

use super::read_sets::{ReviewedReads, class_of, has_key, is_checked};
use crate::base::trace::TraceLog;
use crate::fault::disk::SYNC_POINT;
use crate::fault::gate::IoGate;

const REQUEST: &str = "request";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PointKind {
    BeforeCommit,
    AfterCommit,
    /// Before or after a call to another service.
    Service,
    /// Before the sync of a file or directory, except for Raft's log.
    Sync,
}

#[derive(Clone, Copy, Debug)]
pub struct Point {
    pub kind: PointKind,
    /// `request`, or the name of a job.
    pub owner: &'static str,
}

/// The work of one line and its jobs.
#[derive(Clone, Default)]
pub struct LineRecord {
    pub points: Vec<Point>,
    /// The reads that led to a commit.
    pub reads: BTreeSet<ReadKeys>,
    pub writes: BTreeSet<Vec<u8>>,
}

/// Clones share their state.
#[derive(Clone)]
pub struct Recorder(Arc<RecorderInner>);

struct RecorderInner {
    trace: TraceLog,
    reviewed: Arc<ReviewedReads>,
    /// Opens when a task is stopped.
    stopped: IoGate,
    /// Stopped tasks wait here.
    release: IoGate,
    state: Mutex<RecorderState>,
}

/// The path of a scope that is a request, and the scope's numbered reads since its last commit.
type ScopeReads = (Option<String>, Vec<(u64, ReadKeys)>);

#[derive(Default)]
struct RecorderState {
    line: LineRecord,
    stop: Option<Stop>,
    loses_next_answer: bool,
    /// Whether the last proposal has got its answer. The server has the same delay before and after a proposal.
    is_answered: bool,
    last_activity: Duration,
    /// The state of the node that served the last request.
    store: Option<(State, Decrypter)>,
    scopes: BTreeMap<u64, ScopeReads>,
    /// Writers and classes of the reads that are neither checked nor reviewed.
    unchecked: BTreeSet<String>,
    /// All jobs that ran, and whether each has proposed anything.
    jobs: BTreeMap<&'static str, bool>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    /// At the point with this index in the present line.
    AtPoint(usize),
    /// Each job before its next read, commit or call.
    AllJobs,
}

impl Point {
    pub fn is_in_job(&self) -> bool {
        self.owner != REQUEST
    }
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let place = match self.kind {
            PointKind::BeforeCommit => "before a commit",
            PointKind::AfterCommit => "after a commit",
            PointKind::Service => "at a call to a service",
            PointKind::Sync => "before a sync",
        };
        write!(f, "{place} of {}", self.owner)
    }
}

impl LineRecord {
    pub fn has_read_from(&self, other: &LineRecord) -> bool {
        other.writes.iter().any(|key| self.reads.iter().any(|read| has_key(read, key)))
    }
}

impl Recorder {
    /// Starts to watch all nodes in this thread.
    pub fn install(trace: TraceLog, reviewed: Arc<ReviewedReads>) -> Recorder {
        let (stopped, release) = (IoGate::default(), IoGate::default());
        stopped.close();
        release.close();
        let recorder = Recorder(Arc::new(RecorderInner { trace, reviewed, stopped, release, state: Mutex::default() }));
        observer::add_observer(recorder.clone());
        holdfast_base::runtime::delay::install(recorder.clone());
        recorder
    }

    /// Returns the record since the last call.
    pub fn take_line(&self) -> LineRecord {
        std::mem::take(&mut self.state().line)
    }

    pub fn has_points(&self) -> bool {
        !self.state().line.points.is_empty()
    }

    pub fn stop(&self, stop: Stop) {
        self.state().stop = Some(stop);
    }

    pub async fn wait_until_stopped(&self) {
        self.0.stopped.wait_until_open().await;
    }

    pub fn release(&self) {
        self.state().stop = None;
        self.0.release.open();
    }

    pub fn set_answer_loss(&self, loses: bool) {
        self.state().loses_next_answer = loses;
    }

    /// Returns the time since a task last passed a point.
    pub fn idle_time(&self) -> Duration {
        self.0.trace.now().saturating_sub(self.state().last_activity)
    }

    pub fn store(&self) -> Option<(State, Decrypter)> {
        self.state().store.clone()
    }

    pub fn unchecked_reads(&self) -> Vec<String> {
        self.state().unchecked.iter().cloned().collect()
    }

    pub fn jobs(&self) -> BTreeMap<&'static str, bool> {
        self.state().jobs.clone()
    }

    fn pass_point(&self, kind: PointKind) -> Option<BoxFuture<'static, ()>> {
        let point = Point { kind, owner: observer::current_scope().map_or("the node", owner_of) };
        let mut state = self.state();
        state.last_activity = self.0.trace.now();
        state.line.points.push(point);
        match state.stop? {
            Stop::AtPoint(index) if index + 1 == state.line.points.len() => state.stop = None,
            Stop::AllJobs if point.is_in_job() && matches!(kind, PointKind::BeforeCommit | PointKind::Service) => {}
            Stop::AtPoint(_) | Stop::AllJobs => return None,
        }
        self.0.trace.event("world", "world", format_args!("a task is stopped {point}"));
        self.0.stopped.open();
        Some(self.wait_for_release())
    }

    fn wait_for_release(&self) -> BoxFuture<'static, ()> {
        let release = self.0.release.clone();
        Box::pin(async move { release.wait_until_open().await })
    }

    /// A request may have several transactions, of which each has its own reads. A job often chooses its work before
    /// it begins the transaction, so all its reads count.
    fn check_read_set(&self, scope: Scope, first_read: u64, batch: &Batch) {
        let RecorderState { scopes, line, unchecked, .. } = &mut *self.state();
        line.writes.extend(batch.writes.iter().map(|write| write.key().to_vec()));
        let Some((path, reads)) = scopes.get_mut(&scope.id) else { return };
        let first_own = if path.is_some() { reads.partition_point(|(number, _)| *number < first_read) } else { 0 };
        let writer = path.as_deref().unwrap_or(owner_of(scope));
        for (_, read) in reads.drain(first_own..) {
            let class = (!is_checked(&read, batch)).then(|| class_of(&read));
            let class = class.filter(|class| !self.0.reviewed.contains(writer, class));
            unchecked.extend(class.map(|class| format!("{writer}: {class}")));
            line.reads.insert(read);
        }
    }

    fn state(&self) -> MutexGuard<'_, RecorderState> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns `request`, or the last name in the path of a job's function.
fn owner_of(scope: Scope) -> &'static str {
    let path = scope.name.split('<').next().unwrap_or_default();
    path.rsplit("::").find(|name| !name.starts_with('{')).unwrap_or_default()
}

impl Observer for Recorder {
    fn on_event(&self, scope: Option<Scope>, event: &Event<'_>) {
        if let (Event::Prepared { first_read, batch }, Some(scope)) = (event, scope) {
            return self.check_read_set(scope, *first_read, batch);
        }
        let mut state = self.state();
        if let Some(job) = scope.filter(|scope| scope.name.contains("::")) {
            *state.jobs.entry(owner_of(job)).or_default() |= matches!(event, Event::Proposing(_));
        }
        match (event, scope) {
            (Event::RequestReads { raft, path, open, .. }, Some(scope)) => {
                state.store = Some((raft.state().clone(), Arc::clone(open)));
                state.scopes.insert(scope.id, (Some(path.to_string()), Vec::new()));
            }
            (Event::Read { number, keys }, Some(scope)) => {
                state.scopes.entry(scope.id).or_default().1.push((*number, keys.clone()));
            }
            (Event::ScopeEnds, Some(scope)) => drop(state.scopes.remove(&scope.id)),
            (Event::Proposing(_), _) => state.is_answered = false,
            (Event::Answered { .. }, _) => state.is_answered = true,
            _ => {}
        }
    }

    fn loses_answer(&self) -> bool {
        std::mem::take(&mut self.state().loses_next_answer)
    }
}

impl DelaySource for Recorder {
    fn delay(&self, wait: DelayPoint) -> Option<BoxFuture<'static, ()>> {
        let kind = match wait {
            DelayPoint::Proposal if self.state().is_answered => PointKind::AfterCommit,
            DelayPoint::Proposal => PointKind::BeforeCommit,
            DelayPoint::Outside => PointKind::Service,
            DelayPoint::Read if self.state().stop == Some(Stop::AllJobs) => {
                // A request may have begun the load of a table.
                return observer::current_scope()
                    .filter(|scope| ![REQUEST, "table"].contains(&owner_of(*scope)))
                    .map(|_| self.wait_for_release());
            }
            _ => return None,
        };
        self.pass_point(kind)
    }

    fn misses_cache(&self) -> bool {
        false
    }

    fn hold(&self, point: &'static str) -> Option<BoxFuture<'static, ()>> {
        if point == SYNC_POINT { self.pass_point(PointKind::Sync) } else { None }
    }
}
