//! Decides whether the journals prove that clients were served. Only successful writes prove that: the nodes do not see
//! requests that never reach them.

use std::collections::BTreeMap;

use holdfast_core::journal::event::{ACTIVITY_MS, Slot};

use super::cluster_journal::ClusterJournal;
use super::errors::{WINDOW, busy_periods};
use super::period::{Period, SECOND, format_length, merge, subtract};
use super::symptom::{OUTAGE_MIN, is_success, slot_periods};

/// Shortest time without any request that is an incident.
const SILENCE_MIN: i64 = 5 * SECOND;
/// Time before a silence that shows how often requests usually arrive.
const HISTORY: i64 = 60 * SECOND;
/// A silence is an incident if it is this many times as long as each pause in that time.
const SILENCE_FACTOR: i64 = 5;

/// The times of the requests to all nodes.
pub struct Coverage {
    writes: Vec<Period>,
    /// Successful reads and writes.
    pub successes: Vec<Period>,
    failures: Vec<Period>,
    arrivals: Vec<Period>,
    /// The minutes of 0.3.0 that have refusals, whose times are unknown.
    undated: Vec<Period>,
}

impl Coverage {
    pub fn new(cluster_journal: &ClusterJournal) -> Coverage {
        let activities = || cluster_journal.nodes.iter().flat_map(|node| node.activities());
        let periods = |has_reads: bool, is_wanted: fn(Slot) -> bool| {
            let lists = activities().flat_map(|(from, it)| {
                [Some(&it.writes), has_reads.then_some(&it.reads)]
                    .into_iter()
                    .flatten()
                    .map(move |one| (from, &one.slots))
            });
            merge(lists.flat_map(|(from, slots)| slot_periods(from, slots, is_wanted)).collect(), 0)
        };
        let mut arrivals = periods(true, |slot| slot != Slot::Idle);
        // A refusal fills no slot, so only its window shows it.
        let busy: Vec<Period> = cluster_journal.nodes.iter().flat_map(busy_periods).collect();
        let refusals = subtract(&busy, &merge(arrivals.iter().map(|it| it.widen(WINDOW, WINDOW)).collect(), 0));
        arrivals.extend(refusals.iter().map(|it| it.widen(WINDOW, WINDOW)));
        let undated = activities().filter(|(_, it)| {
            it.outcomes.answers.is_empty()
                && [&it.reads, &it.writes].iter().any(|one| one.answers.range(400..499).next().is_some())
        });
        Coverage {
            writes: periods(false, is_success),
            successes: periods(true, is_success),
            failures: periods(true, |slot| matches!(slot, Slot::Failed | Slot::Mixed)),
            arrivals: merge(arrivals, 0),
            undated: merge(undated.map(|(from, _)| Period::new(from, from + ACTIVITY_MS as i64)).collect(), 0),
        }
    }

    /// Returns the times in which requests, which had arrived steadily, stayed away.
    pub fn silences(&self, end: i64) -> Vec<Period> {
        let Some(first) = self.arrivals.first() else { return Vec::new() };
        let pauses = subtract(&[Period::new(first.from, end)], &self.arrivals);
        let is_unusual = |(index, pause): &(usize, &Period)| {
            let mut earlier = pauses[..*index].iter().rev().take_while(|it| it.to > pause.from - HISTORY);
            pause.length() >= SILENCE_MIN
                && pause.from - first.from >= SILENCE_MIN
                && earlier.all(|it| it.length() * SILENCE_FACTOR <= pause.length())
        };
        pauses.iter().enumerate().filter(is_unusual).map(|(_, pause)| *pause).collect()
    }

    /// Returns why a period without a known outage may not have been harmless.
    pub fn find_doubt(&self, period: Period) -> Option<String> {
        let longest_gap = |periods: &[Period]| subtract(&[period], periods).into_iter().max_by_key(|gap| gap.length());
        let Some(gap) = longest_gap(&self.writes).filter(|gap| gap.length() >= OUTAGE_MIN) else {
            let has_failures = self.failures.iter().any(|it| it.overlaps(period));
            return has_failures.then(|| "Writes never stopped for a second, but some requests failed.".into());
        };
        Some(match longest_gap(&self.arrivals).filter(|silence| silence.length() * 2 > gap.length()) {
            Some(silence) if self.undated.iter().any(|it| it.overlaps(silence)) => format!(
                "No request succeeded for {}. Some were refused, but the journals of 0.3.0 count those only by the minute.",
                format_length(silence.length())
            ),
            Some(silence) => format!(
                "No request arrived for {}. The journals do not show whether the clients were idle, or could not reach the nodes.",
                format_length(silence.length())
            ),
            None => format!(
                "Requests arrived, but no write succeeded for {}. The journals do not show whether writes would have worked.",
                format_length(gap.length())
            ),
        })
    }
}

/// Returns the number of answers to reads and writes by status, in the recorded minutes that overlap a period.
pub fn count_answers(cluster_journal: &ClusterJournal, period: Period) -> BTreeMap<u16, u64> {
    let activities = cluster_journal.nodes.iter().flat_map(|node| node.activities());
    let minutes = activities.filter(|(from, _)| Period::new(*from, from + ACTIVITY_MS as i64).overlaps(period));
    let mut totals = BTreeMap::new();
    for (status, count) in minutes.flat_map(|(_, it)| it.reads.answers.iter().chain(&it.writes.answers)) {
        let total: &mut u64 = totals.entry(*status).or_default();
        *total = total.saturating_add(*count);
    }
    totals
}
