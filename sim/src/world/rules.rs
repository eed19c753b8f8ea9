//! Checks three rules inside the nodes of every run: fresh reads, true caches, and one commit for each proposal.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use holdfast_raft::command::{ApplyResult, Outcome};
use holdfast_raft::observer::{BatchTag, Event, Observer, Scope};
use holdfast_raft::{ProposeError, Raft};

use crate::base::server_log;
use crate::base::trace::TraceLog;
use crate::check::rules::{EVENT, FRESH_READ, ONE_COMMIT, TRUE_CACHE};

/// Clones share their state.
#[derive(Clone)]
pub struct RuleObserver {
    trace: TraceLog,
    state: Arc<Mutex<RuleState>>,
}

#[derive(Default)]
struct RuleState {
    /// The highest index that a leader has acknowledged, by the id of its cluster.
    acknowledged: BTreeMap<String, u64>,
    /// That index at the arrival of each running request, by its scope.
    floors: BTreeMap<u64, u64>,
    has_second_history: bool,
    batches: BTreeMap<BatchTag, BatchState>,
}

#[derive(Default)]
struct BatchState {
    proposals: u32,
    is_applied: bool,
    is_reported_as_failed: bool,
}

impl RuleObserver {
    pub fn new(trace: TraceLog) -> RuleObserver {
        RuleObserver { trace, state: Arc::default() }
    }

    /// Ends the check of fresh reads. After a recovery or with an old disk, a cluster may use an index a second time.
    pub fn allow_second_history(&self) {
        self.state().has_second_history = true;
    }

    fn check_freshness(&self, scope: Scope, raft: &Raft, path: &str) {
        let (state, applied) = (self.state(), raft.state().applied());
        if let Some(floor) = state.floors.get(&scope.id).filter(|floor| applied < **floor && !state.has_second_history)
        {
            let finding =
                format!("a request for {path} reads at index {applied}, but {floor} was acknowledged before it");
            self.report(FRESH_READ, &finding);
        }
    }

    fn record_answer(&self, raft: &Raft, tag: Option<BatchTag>, result: &Result<ApplyResult, ProposeError>) {
        match result {
            Ok(ApplyResult { index, outcome: Outcome::Done { .. } }) => {
                let Some(cluster) = raft.identity().cluster() else { return };
                let mut state = self.state();
                let highest = state.acknowledged.entry(cluster.id).or_default();
                *highest = (*highest).max(*index);
            }
            Err(ProposeError::Unknown(_)) => {}
            Ok(_) | Err(_) => self.update_batch(tag, |batch| batch.is_reported_as_failed = true),
        }
    }

    fn update_batch(&self, tag: Option<BatchTag>, update: impl FnOnce(&mut BatchState)) {
        let mut state = self.state();
        let Some(batch) = tag.and_then(|tag| state.batches.get_mut(&tag)) else { return };
        update(batch);
        // Of two proposals with the same bytes, one may fail while the other is applied.
        if batch.is_applied && batch.is_reported_as_failed && batch.proposals == 1 {
            self.report(ONE_COMMIT, "a batch was applied although its proposer was told that it had no effect");
        }
    }

    fn report(&self, rule: &str, finding: &str) {
        let node = server_log::current_host();
        self.trace.event(node.as_deref().unwrap_or("world"), EVENT, format_args!("{rule}: {finding}"));
    }

    fn state(&self) -> MutexGuard<'_, RuleState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Observer for RuleObserver {
    fn on_event(&self, scope: Option<Scope>, event: &Event<'_>) {
        match (event, scope) {
            (Event::RequestArrives(raft), Some(scope)) => {
                let mut state = self.state();
                let floor = raft.identity().cluster().and_then(|cluster| state.acknowledged.get(&cluster.id).copied());
                state.floors.insert(scope.id, floor.unwrap_or(0));
            }
            (Event::RequestReads { raft, path, has_read_index: true, .. }, Some(scope)) => {
                self.check_freshness(scope, raft, path);
            }
            (Event::ScopeEnds, Some(scope)) => drop(self.state().floors.remove(&scope.id)),
            (Event::Proposing(Some(tag)), _) => self.state().batches.entry(*tag).or_default().proposals += 1,
            (Event::Answered { raft, tag, result }, _) => self.record_answer(raft, *tag, result),
            (Event::Applied(tag), _) => self.update_batch(Some(*tag), |batch| batch.is_applied = true),
            (Event::StaleCache(key), _) => {
                self.report(TRUE_CACHE, &format!("a view has an old revision of {}", key.escape_ascii()));
            }
            _ => {}
        }
    }
}
