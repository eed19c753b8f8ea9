//! Turns the counts of one sample into the [`Outcomes`] of the journal, and into the metrics on what clients get.

use std::collections::BTreeMap;

use super::counters::ABANDONED;
use super::event::{HandshakeFailure, Outcomes};
use holdfast_base::telemetry::{Metric, Metrics};

/// One status of each value of the label `result`.
const RESULTS: [u16; 8] = [200, 400, 403, 404, 405, 429, ABANDONED, 500];

/// The answers to reads and writes by status, and the failed handshakes.
#[derive(Default)]
pub(super) struct ClientCounts {
    pub(super) answers: BTreeMap<u16, u64>,
    pub(super) failed_handshakes: BTreeMap<HandshakeFailure, u32>,
}

impl ClientCounts {
    /// Returns a zero for each series. Prometheus sees no increase in a counter that begins with its first error.
    pub(super) fn zeros() -> ClientCounts {
        let failed_handshakes = HandshakeFailure::ALL.map(|reason| (reason, 0)).into();
        ClientCounts { answers: RESULTS.map(|status| (status, 0)).into(), failed_handshakes }
    }

    pub(super) fn add(&mut self, other: &ClientCounts) {
        add_counts(&mut self.answers, &other.answers);
        add_counts(&mut self.failed_handshakes, &other.failed_handshakes);
    }

    /// Stores the counts as the window with this index. A later call for the same window replaces them.
    pub(super) fn store(&self, outcomes: &mut Outcomes, index: usize) {
        let total: u64 = self.answers.values().sum();
        if total > 0 {
            set_element(&mut outcomes.answers, index, u32::try_from(total).unwrap_or(u32::MAX));
        }
        for (status, count) in self.answers.range(400..600) {
            let percent = u8::try_from((count * 100 + total / 2) / total.max(1)).unwrap_or(100);
            set_element(outcomes.error_percents.entry(*status).or_default(), index, percent);
        }
        for (reason, count) in &self.failed_handshakes {
            set_element(outcomes.failed_handshakes.entry(*reason).or_default(), index, *count);
        }
    }

    pub(super) fn add_to_metrics(&self, metrics: &Metrics) {
        for (status, count) in &self.answers {
            let result = match *status {
                ..400 => "success",
                400 => "400",
                403 => "403",
                404 => "404",
                429 => "429",
                ABANDONED => "abandoned",
                500.. => "5xx",
                _ => "other_4xx",
            };
            metrics.add_with_labels(Metric::ClientAnswers, &[result], *count);
        }
        for (reason, count) in &self.failed_handshakes {
            metrics.add_with_labels(Metric::HandshakeFailures, &[reason.name()], u64::from(*count));
        }
    }
}

pub(super) fn add_counts<K: Copy + Ord, N: Copy + Default + std::ops::AddAssign>(
    totals: &mut BTreeMap<K, N>,
    counts: &BTreeMap<K, N>,
) {
    counts.iter().for_each(|(key, count)| *totals.entry(*key).or_default() += *count);
}

fn set_element<T: Clone + Default>(list: &mut Vec<T>, index: usize, value: T) {
    list.resize(list.len().max(index + 1), T::default());
    list[index] = value;
}
