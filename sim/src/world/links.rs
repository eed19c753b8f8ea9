//! The faults of the links between nodes, and what they mean for a quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Faults of the links between nodes. The network is set from them.
#[derive(Clone, Default)]
pub(super) struct LinkFaults {
    /// Cuts in one direction, as (from, to) with node numbers. The load's machine is never cut off.
    pub cut: BTreeSet<(usize, usize)>,
    /// Maximum latency of links between nodes, where it differs from the normal one. The lower number comes first.
    pub latency_max: BTreeMap<(usize, usize), Duration>,
    /// Lost messages in a million, for each link between nodes.
    pub loss_millionths: BTreeMap<(usize, usize), u64>,
}

impl LinkFaults {
    /// Returns whether a node reaches a majority of its `size` voters, but no node does so within the election timeout.
    /// The fault model promises nothing then, although a write passes now and then.
    pub fn is_quorum_slow(&self, running: &[usize], size: usize, election_timeout: Duration) -> bool {
        let has_quorum_within = |round_trip: Duration| {
            let reaches = |a: usize, b: usize| {
                let is_cut = self.cut.contains(&(a, b)) || self.cut.contains(&(b, a));
                !is_cut
                    && self
                        .latency_max
                        .get(&(a.min(b), a.max(b)))
                        .is_none_or(|latency| mean_round_trip(*latency) < round_trip)
            };
            running.iter().any(|a| running.iter().filter(|b| reaches(*a, **b)).count() > size / 2)
        };
        !has_quorum_within(election_timeout) && has_quorum_within(Duration::MAX)
    }
}

/// turmoil's mean latency is about a fifth of the maximum.
const MAX_TO_MEAN_LATENCY: u32 = 5;

fn mean_round_trip(latency_max: Duration) -> Duration {
    latency_max * 2 / MAX_TO_MEAN_LATENCY
}

/// Returns the maximum latency of a link that has this mean round trip.
pub(crate) fn latency_max_ms(round_trip_ms: i64) -> i64 {
    round_trip_ms * i64::from(MAX_TO_MEAN_LATENCY) / 2
}

/// Returns each link from one of these nodes to another one of those.
pub(super) fn link_pairs(from: &[usize], to: &[usize]) -> Vec<(usize, usize)> {
    from.iter().flat_map(|a| to.iter().map(|b| (*a, *b))).filter(|(a, b)| a != b).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: [usize; 3] = [0, 1, 2];

    fn slow_links(nodes: &[usize], latency_ms: u64) -> LinkFaults {
        let pairs = link_pairs(nodes, &ALL).into_iter().map(|(a, b)| (a.min(b), a.max(b)));
        let latency_max = pairs.map(|pair| (pair, Duration::from_millis(latency_ms))).collect();
        LinkFaults { latency_max, ..LinkFaults::default() }
    }

    #[test]
    fn a_quorum_is_slow_only_if_each_majority_needs_a_slow_link() {
        let is_slow =
            |faults: LinkFaults, running: &[usize]| faults.is_quorum_slow(running, 3, Duration::from_millis(150));
        assert!(is_slow(slow_links(&[0, 1], 375), &ALL));
        assert!(!is_slow(slow_links(&[0, 1], 374), &ALL), "the round trip is below the timeout");
        assert!(!is_slow(slow_links(&[0], 400), &ALL), "the two others are a majority");
        assert!(is_slow(slow_links(&[0], 400), &[0, 1]), "the majority needs the slow node");
        assert!(is_slow(LinkFaults { cut: [(2, 1)].into(), ..slow_links(&[0], 400) }, &ALL));
        assert!(!is_slow(slow_links(&[0], 400), &[0]), "there is no quorum at all");
    }
}
