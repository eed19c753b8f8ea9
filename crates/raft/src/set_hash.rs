//! The incremental set hash: the sum of a hash of each pair. A write costs two hashes, whatever the size of the set,
//! and the order of writes does not matter (AdHash: Bellare and Micciancio, "A new paradigm for collision-free
//! hashing", 1997). The hash detects replicas that differ. It does not protect against an attacker who can choose the
//! stored bytes.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::types::VersionedValue;

/// The sum modulo 2^256 of the pairs' BLAKE3 hashes, least significant word first.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SetHash([u64; 4]);

impl SetHash {
    /// Returns the content hash of a set with one pair.
    pub(crate) fn from_pair(key: &[u8], value: &[u8]) -> SetHash {
        SetHash(to_words(hash_pair(key, value).as_bytes()))
    }

    pub(crate) fn plus(mut self, other: SetHash) -> SetHash {
        self.add(&other.0);
        self
    }

    pub(crate) fn minus(mut self, other: SetHash) -> SetHash {
        self.subtract(&other.0);
        self
    }

    fn add(&mut self, element: &[u64; 4]) {
        let mut carry = false;
        for (sum, term) in self.0.iter_mut().zip(element) {
            let (partial, over) = sum.overflowing_add(*term);
            let (total, over_again) = partial.overflowing_add(u64::from(carry));
            (*sum, carry) = (total, over || over_again);
        }
    }

    fn subtract(&mut self, element: &[u64; 4]) {
        let mut borrow = false;
        for (sum, term) in self.0.iter_mut().zip(element) {
            let (partial, under) = sum.overflowing_sub(*term);
            let (total, under_again) = partial.overflowing_sub(u64::from(borrow));
            (*sum, borrow) = (total, under || under_again);
        }
    }
}

impl fmt::Display for SetHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().rev().try_for_each(|word| write!(f, "{word:016x}"))
    }
}

impl fmt::Debug for SetHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Two set hashes. Replicas are compared with revisions, archives without.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hashes {
    /// Hash of all (key, revision, value).
    pub revisions: SetHash,
    /// Hash of all (key, value).
    pub content: SetHash,
}

impl Hashes {
    /// Adds a pair.
    pub(crate) fn insert(&mut self, key: &[u8], found: &VersionedValue) {
        let (content, revisions) = hash_elements(key, found);
        self.content.add(&content);
        self.revisions.add(&revisions);
    }

    /// Removes a pair that was added before.
    pub(crate) fn remove(&mut self, key: &[u8], found: &VersionedValue) {
        let (content, revisions) = hash_elements(key, found);
        self.content.subtract(&content);
        self.revisions.subtract(&revisions);
    }
}

/// Returns the hash of (key, value), and the same hash combined with the revision.
fn hash_elements(key: &[u8], found: &VersionedValue) -> ([u64; 4], [u64; 4]) {
    let content = hash_pair(key, &found.value);
    let mut hasher = blake3::Hasher::new();
    hasher.update(content.as_bytes()).update(&found.revision.to_le_bytes());
    (to_words(content.as_bytes()), to_words(hasher.finalize().as_bytes()))
}

fn hash_pair(key: &[u8], value: &[u8]) -> blake3::Hash {
    blake3::Hasher::new().update(&(key.len() as u64).to_le_bytes()).update(key).update(value).finalize()
}

fn to_words(bytes: &[u8; 32]) -> [u64; 4] {
    let mut words = [0; 4];
    for (word, bytes) in words.iter_mut().zip(bytes.chunks_exact(8)) {
        *word = u64::from_le_bytes(bytes.try_into().expect("chunks of eight"));
    }
    words
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_sum_carries_through_all_words() {
        let mut sum = SetHash([u64::MAX; 4]);
        sum.add(&[1, 0, 0, 0]);
        assert_eq!(sum, SetHash::default());
        sum.subtract(&[1, 0, 0, 0]);
        assert_eq!(sum, SetHash([u64::MAX; 4]));
    }

    proptest! {
        #[test]
        fn the_order_does_not_matter_and_removal_undoes(
            pairs in prop::collection::vec((any::<Vec<u8>>(), 1..u64::MAX, any::<Vec<u8>>()), 0..20),
        ) {
            let pairs: Vec<_> = pairs
                .into_iter()
                .map(|(key, revision, value)| (key, VersionedValue { revision, value: Bytes::from(value) }))
                .collect();
            let (mut forward, mut backward) = (Hashes::default(), Hashes::default());
            pairs.iter().for_each(|(key, found)| forward.insert(key, found));
            pairs.iter().rev().for_each(|(key, found)| backward.insert(key, found));
            prop_assert_eq!(forward, backward);
            pairs.iter().for_each(|(key, found)| forward.remove(key, found));
            prop_assert_eq!(forward, Hashes::default());
        }
    }
}
