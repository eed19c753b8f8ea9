//! The hash of the state after each of the latest entries. Replicas compare these (`crate::divergence`).

use std::collections::VecDeque;

use super::SetHash;

/// Number of hashes, which take 320 KiB. A node needs those of the entries that it applies during one round trip.
const CAPACITY: usize = 8192;

/// Log indexes with their hashes, in rising order. An installed snapshot leaves a gap.
#[derive(Default)]
pub(super) struct RecentHashes(VecDeque<(u64, SetHash)>);

impl RecentHashes {
    pub(super) fn push(&mut self, index: u64, hash: SetHash) {
        while self.0.back().is_some_and(|(last, _)| *last >= index) {
            self.0.pop_back();
        }
        if self.0.len() == CAPACITY {
            self.0.pop_front();
        }
        self.0.push_back((index, hash));
    }

    /// Returns the hash at `index`, or else the next later one.
    pub(super) fn first_from(&self, index: u64) -> Option<(u64, SetHash)> {
        self.0.get(self.0.partition_point(|(known, _)| *known < index)).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_latest_hashes_are_kept() {
        let hash = |index: u64| SetHash::from_pair(b"key", &index.to_be_bytes());
        let (mut hashes, last) = (RecentHashes::default(), 3 * CAPACITY as u64);
        (1..=last).chain([last + 10]).for_each(|index| hashes.push(index, hash(index)));
        assert_eq!(hashes.0.capacity(), CAPACITY);
        let oldest = last - CAPACITY as u64 + 2;
        for (asked, found) in [(1, Some(oldest)), (last, Some(last)), (last + 1, Some(last + 10)), (last + 11, None)] {
            assert_eq!(hashes.first_from(asked), found.map(|index| (index, hash(index))), "from {asked}");
        }
    }
}
