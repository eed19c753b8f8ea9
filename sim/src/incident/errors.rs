//! Finds the times in which clients got more errors than usual, whether or not a fault explains them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::wording::{format_duration_clause, join_names};
use holdfast_core::journal::event::{HandshakeFailure, WINDOW_MS};
use serde::Serialize;

use super::cluster_journal::{ClusterJournal, NodeHistory};
use super::period::{Period, SECOND, merge, subtract};

pub const WINDOW: i64 = WINDOW_MS as i64;
/// Number of earlier windows with requests that show what is usual.
const HISTORY_WINDOWS: usize = 120;
/// Fewer errors are no incident.
const COUNT_MIN: u64 = 5;
/// The same for status 404, since healthy clients also look for secrets that do not exist.
const MISSES_MIN: u64 = 20;
/// Longest time without any request that does not end a time of errors.
const IDLE_MAX: i64 = 60 * SECOND;
/// From this share, the errors count as a complete outage.
const TOTAL_PERCENT: u64 = 90;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Failure {
    Status(u16),
    Handshake(HandshakeFailure),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ErrorPeriod {
    pub failure: Failure,
    #[serde(flatten)]
    pub period: Period,
    pub nodes: Vec<String>,
    /// The journal has rounded shares, so a large count is approximate.
    pub count: u64,
    /// Share of all requests to these nodes, while the errors were at their peak.
    pub percent: u64,
}

/// The requests to one node in one window.
struct Window {
    from: i64,
    /// Answers and failed handshakes.
    attempts: u64,
    failures: BTreeMap<Failure, u64>,
}

impl Failure {
    /// Whether the server has failed, or has kept its client waiting too long.
    pub fn is_server_error(self) -> bool {
        matches!(self, Failure::Status(499..))
    }
}

impl ErrorPeriod {
    pub fn is_total(&self) -> bool {
        self.percent >= TOTAL_PERCENT
    }

    /// `end` is the end of the journals.
    pub fn sentence(&self, end: i64) -> String {
        let (nodes, time, count) = (join_names(&self.nodes), format_duration_clause(self.period, end), self.count);
        let effect = match self.failure {
            Failure::Status(499) => "were abandoned by their clients before an answer".to_string(),
            Failure::Status(status) => {
                let reason = hyper::StatusCode::from_u16(status).ok().and_then(|status| status.canonical_reason());
                format!("got status {status} ({})", reason.unwrap_or("unknown"))
            }
            Failure::Handshake(reason) => {
                let reason = match reason {
                    HandshakeFailure::ServerCertificate => ": the clients refused the server's certificate",
                    HandshakeFailure::ClientCertificate => ": the clients had no certificate that the server accepts",
                    HandshakeFailure::PlainHttp => ": the clients sent plain HTTP",
                    HandshakeFailure::Other => "",
                    HandshakeFailure::NotAccepted => {
                        return format!("{nodes} could not accept connections {time}, as with too many open files.");
                    }
                };
                return format!("{count} TLS handshakes with {nodes} failed {time}{reason}.");
            }
        };
        let share = if self.percent >= 99 { "All".to_string() } else { format!("About {} % of the", self.percent) };
        format!("{share} requests to {nodes} {effect} {time} ({count} requests).")
    }
}

/// Returns the times of errors, sorted by their start. `successes` are the times in which any request succeeded.
pub fn find_error_periods(cluster_journal: &ClusterJournal, successes: &[Period]) -> Vec<ErrorPeriod> {
    let mut parts: Vec<ErrorPeriod> = Vec::new();
    for node in &cluster_journal.nodes {
        let windows = read_windows(node);
        let failures: BTreeSet<Failure> = windows.iter().flat_map(|window| window.failures.keys().copied()).collect();
        for failure in failures {
            parts.extend(find_runs(&windows, failure).into_iter().map(|run| summarize(&node.name, failure, run)));
        }
    }
    parts.sort_by_key(|part| (part.failure, part.period));
    let mut joined: Vec<ErrorPeriod> = Vec::new();
    for part in parts {
        match joined.last_mut() {
            Some(last) if last.failure == part.failure && part.period.from <= last.period.to + WINDOW => {
                last.join(part)
            }
            _ => joined.push(part),
        }
    }
    // A new cluster refuses requests until it is unsealed.
    joined.retain(|errors| errors.period.to > cluster_journal.period.from + WINDOW);
    joined.retain(|errors| errors.count >= if errors.failure == Failure::Status(404) { MISSES_MIN } else { COUNT_MIN });
    for errors in &mut joined {
        // The last and the next success date a complete outage better than the windows do.
        let gaps = subtract(&[errors.period.widen(WINDOW, WINDOW)], successes);
        let gap = gaps.into_iter().filter_map(|gap| Some((gap.intersect(errors.period)?.length(), gap))).max();
        if let Some((_, gap)) = gap.filter(|(common, _)| errors.is_total() && *common > errors.period.length() / 2) {
            errors.period = gap.intersect(errors.period.widen(WINDOW / 2, WINDOW / 2)).unwrap_or(gap);
        }
        errors.period.to = errors.period.to.min(cluster_journal.period.to).max(errors.period.from);
    }
    joined.sort_by_key(|errors| errors.period);
    joined
}

/// Returns the windows in which a node answered, or a handshake with it failed.
pub fn busy_periods(node: &NodeHistory) -> Vec<Period> {
    merge(read_windows(node).iter().map(|window| Period::new(window.from, window.from + WINDOW)).collect(), 0)
}

impl ErrorPeriod {
    fn join(&mut self, other: ErrorPeriod) {
        let count = self.count + other.count;
        self.percent = (self.percent * self.count + other.percent * other.count) / count.max(1);
        (self.count, self.period.to) = (count, self.period.to.max(other.period.to));
        self.nodes = self.nodes.drain(..).chain(other.nodes).collect::<BTreeSet<String>>().into_iter().collect();
    }
}

impl Window {
    fn count(&self, failure: Failure) -> u64 {
        self.failures.get(&failure).copied().unwrap_or(0)
    }

    fn percent(&self, failure: Failure) -> u64 {
        (self.count(failure) * 100 + self.attempts / 2) / self.attempts
    }

    /// A few handshakes may fail beside many requests on old connections, so their number counts and not their share.
    fn level(&self, failure: Failure) -> u64 {
        if matches!(failure, Failure::Handshake(_)) { 3 * self.count(failure) } else { self.percent(failure) }
    }
}

/// Returns the windows with any attempt.
fn read_windows(node: &NodeHistory) -> Vec<Window> {
    let mut windows = Vec::new();
    for (from, activity) in node.activities() {
        let outcomes = &activity.outcomes;
        for index in 0..outcomes.failed_handshakes.values().map(Vec::len).fold(outcomes.answers.len(), usize::max) {
            let answers = u64::from(outcomes.answers.get(index).copied().unwrap_or(0));
            let handshakes = outcomes.failed_handshakes.iter();
            let mut failures: BTreeMap<Failure, u64> = handshakes
                .filter_map(|(reason, counts)| Some((Failure::Handshake(*reason), u64::from(*counts.get(index)?))))
                .collect();
            let attempts = answers + failures.values().sum::<u64>();
            failures.extend(outcomes.error_percents.iter().filter_map(|(status, percents)| {
                Some((Failure::Status(*status), (answers * u64::from(*percents.get(index)?) + 50) / 100))
            }));
            failures.retain(|_, count| *count > 0);
            windows.extend((attempts > 0).then_some(Window { from: from + index as i64 * WINDOW, attempts, failures }));
        }
    }
    windows
}

/// Returns the runs of windows in which a failure was far more frequent than before the run.
fn find_runs(windows: &[Window], failure: Failure) -> Vec<&[Window]> {
    let (mut runs, mut history, mut index) = (Vec::new(), VecDeque::<u64>::new(), 0);
    while let Some(first) = windows.get(index) {
        let usual = match history.len() as u64 {
            _ if failure.is_server_error() => 0,
            // Many clients look for secrets that do not exist, or try a write that they expect to fail.
            0 if matches!(failure, Failure::Status(400 | 404)) => first.level(failure),
            count => history.iter().sum::<u64>() / count.max(1),
        };
        let limit = if failure.is_server_error() { 1 } else { (3 * usual).min(usual + 25) + 3 };
        let mut end = index;
        while windows.get(end).is_some_and(|window| {
            window.level(failure) >= limit && (end == index || window.from - windows[end - 1].from <= IDLE_MAX)
        }) {
            end += 1;
        }
        runs.extend((end > index).then(|| &windows[index..end]));
        let next = end.max(index + 1);
        // A short run must not hide the next one.
        if next - index == 1 || next - index > HISTORY_WINDOWS {
            history.extend(windows[index..next].iter().map(|window| window.level(failure)));
            history.drain(..history.len().saturating_sub(HISTORY_WINDOWS));
        }
        index = next;
    }
    runs
}

/// The errors filled only a part of the first and the last window. Their shares show which part, if the load was steady.
fn summarize(node: &str, failure: Failure, run: &[Window]) -> ErrorPeriod {
    let (first, last) = (&run[0], &run[run.len() - 1]);
    let inner = if run.len() > 2 { &run[1..run.len() - 1] } else { run };
    let percent = match run.len() > 2 {
        true => inner.iter().map(|it| it.percent(failure)).sum::<u64>() / inner.len() as u64,
        false => inner.iter().map(|it| it.percent(failure)).max().unwrap_or(0),
    };
    let calm =
        |window: &Window| WINDOW - WINDOW * window.percent(failure).min(percent).max(1) as i64 / percent.max(1) as i64;
    ErrorPeriod {
        failure,
        period: Period::new(first.from + calm(first), last.from + WINDOW - calm(last)),
        nodes: vec![node.to_string()],
        count: run.iter().map(|window| window.count(failure)).sum(),
        percent,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(status: u16, percents: &[u64]) -> Vec<(i64, i64, u64)> {
        let failure = Failure::Status(status);
        let window = |(percent, index): (&u64, i64)| Window {
            from: index * WINDOW,
            attempts: 100,
            failures: [(failure, *percent)].into(),
        };
        let windows: Vec<Window> = percents.iter().zip(0..).map(window).collect();
        let found = find_runs(&windows, failure).into_iter().map(|run| summarize("n1", failure, run));
        found.map(|errors| (errors.period.from, errors.period.to, errors.percent)).collect()
    }

    #[test]
    fn only_a_rise_of_refusals_counts() {
        assert_eq!(find(404, &[30, 35, 28, 33]), []);
        assert_eq!(find(404, &[30, 30, 100, 100, 100, 30]), [(10_000, 25_000, 100)]);
        assert_eq!(find(403, &[0, 0, 4, 10, 10, 5, 0]), [(13_000, 27_500, 10)]);
        assert_eq!(find(503, &[2, 2, 2]), [(0, 15_000, 2)]);
    }
}
