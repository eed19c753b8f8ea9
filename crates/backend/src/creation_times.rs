//! An undo must tell the credentials that its rollback has discarded from those that were revoked later. The present
//! state lacks both, so the rollback records when the discarded ones were created.
//!
//! They are usually the newest. But after a clock was set back, or after an import, they lie between those that stay.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use holdfast_base::runtime::UnixTime;

/// Maximum number of periods of one rollback. An undo leaves the credentials of the emptiest other periods refused.
const PERIODS_MAX: usize = 4096;

/// The periods in which no credential that a rollback has kept was created. They are sorted, and exclude their bounds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiscardedPeriods(Vec<(UnixTime, UnixTime)>);

impl DiscardedPeriods {
    pub fn contains(&self, created: UnixTime) -> bool {
        let position = self.0.partition_point(|(_, end)| *end <= created);
        self.0.get(position).is_some_and(|(start, _)| *start < created)
    }
}

/// The creation times of the credentials that a merge has seen.
#[derive(Default)]
pub struct CreationTimes {
    kept: Vec<UnixTime>,
    discarded: Vec<UnixTime>,
}

impl CreationTimes {
    /// Adds the times of one key in the backup and in the present state. They differ if it was created again.
    pub fn add(&mut self, past: Option<UnixTime>, present: Option<UnixTime>, stays: bool) {
        let later = present.filter(|_| present != past);
        match stays {
            true => self.kept.extend(past.into_iter().chain(later)),
            false => self.discarded.extend(later),
        }
    }

    /// `previous` are the periods of the rollback before this one. One undo may reverse both, so their ends carry over.
    pub fn into_periods(self, previous: &DiscardedPeriods) -> DiscardedPeriods {
        let CreationTimes { mut kept, discarded } = self;
        kept.extend([UnixTime(i64::MIN), UnixTime(i64::MAX)]);
        kept.sort_unstable();
        kept.dedup();
        let ends = previous.0.iter().flat_map(|(start, end)| [start.0.saturating_add(1), end.0.saturating_sub(1)]);
        // A gap has the position of its end. The last one always counts, because a merge skips a moving mount.
        let mut counts = BTreeMap::from([(kept.len() - 1, u64::from(u32::MAX))]);
        for gap in discarded.into_iter().chain(ends.map(UnixTime)).filter_map(|time| kept.binary_search(&time).err()) {
            *counts.entry(gap).or_default() += 1;
        }
        let mut gaps: Vec<usize> = counts.keys().copied().collect();
        gaps.sort_by_key(|gap| Reverse((counts[gap], *gap)));
        gaps.truncate(PERIODS_MAX);
        gaps.sort_unstable();
        DiscardedPeriods(gaps.into_iter().map(|gap| (kept[gap - 1], kept[gap])).collect())
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::btree_map;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn periods(credentials: impl IntoIterator<Item = (i64, bool)>, previous: &DiscardedPeriods) -> DiscardedPeriods {
        let mut times = CreationTimes::default();
        for (created, stays) in credentials {
            times.add(stays.then_some(UnixTime(created)), Some(UnixTime(created)), stays);
        }
        times.into_periods(previous)
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn the_periods_tell_discarded_from_kept_in_any_order(credentials in btree_map(-50_i64..50, any::<bool>(), 0..40)) {
            let found = periods(credentials.clone(), &DiscardedPeriods::default());
            for (created, stays) in credentials {
                prop_assert_eq!(found.contains(UnixTime(created)), !stays);
            }
        }
    }

    #[test]
    fn a_second_rollback_continues_the_periods_of_the_first() {
        let first = periods([(10, true), (20, false), (600, true)], &DiscardedPeriods::default());
        let second = periods([(10, true), (600, true)], &first);
        assert_eq!([10, 20, 600].map(|created| second.contains(UnixTime(created))), [false, true, false]);
    }

    #[test]
    fn a_key_that_stays_covers_its_second_creation() {
        let mut times = CreationTimes::default();
        times.add(Some(UnixTime(10)), Some(UnixTime(20)), true);
        assert!(!times.into_periods(&DiscardedPeriods::default()).contains(UnixTime(20)));
    }

    #[test]
    fn past_the_limit_the_fullest_periods_and_the_last_one_stay() {
        let alternating = (0..4 * PERIODS_MAX as i64).map(|created| (created, created % 2 == 0));
        let found = periods(alternating.chain([(-2, false), (-1, false)]), &DiscardedPeriods::default());
        assert_eq!(found.0.len(), PERIODS_MAX);
        assert_eq!([-1, 1, 2, 1 << 40].map(|created| found.contains(UnixTime(created))), [true, false, false, true]);
    }
}
