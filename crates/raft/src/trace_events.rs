//! Reports events of Raft to the simulator's checkers: the start of a process, and changes of its role, term and log
//! positions. Production reports none.

use std::sync::Arc;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{RaftMetrics, ServerState};

use crate::identity::Identity;
use crate::log::Log;
use crate::state::State;
use crate::types::{LogId, TypeConfig};
use holdfast_base::runtime::{Runtime, Trace};
use holdfast_base::sync::Mutex;

type Metrics = WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>;

/// Reports the state that was found on disk, before the node sends or applies anything.
pub(crate) fn trace_start(runtime: &Runtime, identity: &Identity, log: &Log, state: &State) {
    let (incarnation, counter) = (identity.incarnation(), identity.start_count());
    let (last, term) = log.recovered_position();
    let (last, applied) = (NumberOrDash(last), state.applied());
    let text =
        format_args!("start incarnation={incarnation} counter={counter} last={last} term={term} applied={applied}");
    runtime.trace.event("raft", text);
}

/// Returns a task that reports role, term and log positions whenever they change, until openraft stops.
pub(crate) fn trace_changes(trace: &Trace, mut metrics: Metrics, log: &Log) -> impl Future<Output = ()> + use<> {
    let reporter = trace.is_on().then(|| {
        let reporter = Arc::new(Reporter { trace: trace.clone(), metrics: metrics.clone(), told: Mutex::default() });
        // The task may run late. The log would then report the vote of a term before the role of the term before it.
        let early = Arc::clone(&reporter);
        log.before_each_vote(Box::new(move || early.report()));
        reporter
    });
    async move {
        let Some(reporter) = reporter else { return };
        reporter.report();
        while metrics.changed().await.is_ok() {
            reporter.report();
        }
    }
}

struct Reporter {
    trace: Trace,
    metrics: Metrics,
    told: Mutex<LastEvents>,
}

/// The contents of the last events.
#[derive(Default)]
struct LastEvents {
    role: Option<(u64, ServerState)>,
    marks: Option<[Option<u64>; 5]>,
}

impl Reporter {
    /// Reports what has changed since the last call.
    fn report(&self) {
        let (metrics, mut told) = (self.metrics.borrow_watched(), self.told.lock());
        let (term, state, last) = (metrics.current_term, metrics.state, metrics.last_log_index);
        // The metrics show term 0 until openraft has read its vote.
        if term == 0 {
            return;
        }
        if told.role.replace((term, state)) != Some((term, state)) {
            let role = format!("{state:?}").to_lowercase();
            self.trace.event("raft", format_args!("role term={term} role={role} last={}", NumberOrDash(last)));
        }
        let index = |id: &Option<LogId>| id.as_ref().map(|id| id.index);
        let (committed, applied) = (index(&metrics.local_committed), index(&metrics.last_applied));
        let marks = [last, committed, applied, index(&metrics.snapshot), index(&metrics.purged)];
        if told.marks.replace(marks) != Some(marks) {
            let [last, committed, applied, snapshot, purged] = marks.map(NumberOrDash);
            let text = format_args!(
                "mark last={last} committed={committed} applied={applied} snapshot={snapshot} purged={purged}"
            );
            self.trace.event("raft", text);
        }
    }
}

/// A number, or a dash for `None`.
struct NumberOrDash(Option<u64>);

impl std::fmt::Display for NumberOrDash {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0 {
            Some(number) => write!(f, "{number}"),
            None => f.write_str("-"),
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::async_runtime::watch::WatchSender;
    use openraft::storage::RaftLogStorage;
    use openraft::type_config::TypeConfigExt;

    use super::*;
    use crate::testing::{paused_runtime, setup};
    use crate::transport::testing::TestNet;
    use crate::types::Vote;
    use holdfast_base::runtime::mem_disk::MemDisk;
    use holdfast_base::runtime::trace::TraceSink;

    /// Keeps the name and the term of each role and vote.
    struct Terms(Arc<Mutex<Vec<String>>>);

    impl TraceSink for Terms {
        fn event(&self, _: &'static str, text: std::fmt::Arguments<'_>) {
            let text = text.to_string();
            if text.contains(" term=") {
                self.0.lock().push(text.split(' ').take(2).collect::<Vec<_>>().join(" "));
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_task_reports_no_role_after_the_vote_of_a_later_term() {
        let terms = Arc::new(Mutex::new(Vec::new()));
        let (trace, disk) = (Trace::new(Terms(Arc::clone(&terms))), MemDisk::new().disk());
        let runtime = Runtime { trace, disk, ..paused_runtime(&TestNet::default()) };
        let mut log = Log::open(&runtime, "/log".as_ref(), setup().log).await.unwrap();
        let (publisher, metrics) = TypeConfig::watch_channel(RaftMetrics::new_initial(1));
        let task = trace_changes(&runtime.trace, metrics, &log);

        let leader = RaftMetrics { current_term: 2, state: ServerState::Leader, ..RaftMetrics::new_initial(1) };
        publisher.send(leader).unwrap();
        log.save_vote(&Vote::new_committed(3, 2)).await.unwrap();
        drop(publisher);
        task.await;
        assert_eq!(*terms.lock(), ["role term=2", "vote term=3"]);
    }
}
