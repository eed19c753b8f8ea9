//! How far this node's clock is from those of the other members.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};

use holdfast_base::sync::Mutex;
use holdfast_raft::types::Incarnation;

/// Smaller differences are ordinary.
const SKEW_MIN_MS: i64 = 60_000;

#[derive(Default)]
pub struct ClockSkew {
    /// The last measured time of each other member, minus this node's.
    offsets_ms: Mutex<BTreeMap<Incarnation, i64>>,
    majority_ms: AtomicI64,
}

impl ClockSkew {
    /// Returns by how much a majority of the members is ahead of this node, or behind it if negative; 0 unless that is much.
    pub fn majority_offset_ms(&self) -> i64 {
        self.majority_ms.load(Ordering::Relaxed)
    }

    /// `members` includes this node. A member without a measurement counts as having the same time.
    pub fn record(&self, members: &[Incarnation], member: Incarnation, offset_ms: i64) {
        let mut offsets = self.offsets_ms.lock();
        offsets.insert(member, offset_ms);
        offsets.retain(|known, _| members.contains(known));
        let mut all: Vec<i64> = members.iter().map(|member| offsets.get(member).copied().unwrap_or(0)).collect();
        all.sort_unstable();
        let (lower, upper) = (all.get(all.len().saturating_sub(1) / 2), all.get(all.len() / 2));
        let offset = lower.filter(|ms| **ms >= SKEW_MIN_MS).or(upper.filter(|ms| **ms <= -SKEW_MIN_MS));
        self.majority_ms.store(offset.copied().unwrap_or(0), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_corrects_a_clock() {
        const HOUR: i64 = 3_600_000;
        for (offsets, expected) in
            [(&[-HOUR][..], 0), (&[-HOUR, 0], 0), (&[-HOUR, -2 * HOUR], -HOUR), (&[HOUR, HOUR], HOUR), (&[900, 900], 0)]
        {
            let (skew, members) = (ClockSkew::default(), Vec::from_iter(0..=offsets.len() as u64));
            (1..).zip(offsets).for_each(|(member, offset)| skew.record(&members, member, *offset));
            assert_eq!(skew.majority_offset_ms(), expected, "{offsets:?}");
        }
    }
}
