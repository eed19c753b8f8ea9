//! How far this node's clock is from those of the other members.

use std::collections::BTreeMap;

use holdfast_base::sync::Mutex;
use holdfast_raft::types::Incarnation;

/// Smaller differences are ordinary.
const SKEW_MIN_MS: i64 = 60_000;

/// A standby accepts tokens for at most this time after the active node has begun to refuse them.
const BEHIND_LEADER_MS: i64 = 5000;

#[derive(Default)]
pub struct ClockSkew {
    /// The time of each other member that answers, minus this node's.
    offsets_ms: Mutex<BTreeMap<Incarnation, i64>>,
    verdict: Mutex<SkewVerdict>,
}

/// The offsets are 0 unless they are large.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SkewVerdict {
    /// By how much a majority of the members is ahead of this node, or behind it if negative.
    pub majority_ms: i64,
    /// The offset of the latest time that a quorum has reached, if that is behind. A silent member confirms no time.
    pub confirmed_ms: i64,
    /// Whether a quorum has the time of `majority_ms`.
    pub is_agreed: bool,
    pub is_behind_leader: bool,
}

impl ClockSkew {
    pub fn verdict(&self) -> SkewVerdict {
        *self.verdict.lock()
    }

    pub fn clear(&self) {
        let mut offsets = self.offsets_ms.lock();
        offsets.clear();
        *self.verdict.lock() = SkewVerdict::default();
    }

    /// `members` includes this node. `offset_ms` is `None` if the member does not answer.
    pub fn record(
        &self,
        (members, leader): (&[Incarnation], Option<Incarnation>),
        member: Incarnation,
        offset_ms: Option<i64>,
    ) -> SkewVerdict {
        let mut offsets = self.offsets_ms.lock();
        offsets.retain(|known, _| *known != member && members.contains(known));
        offsets.extend(offset_ms.map(|offset| (member, offset)));
        let mut known = Vec::from_iter(offsets.values().copied().chain([0]));
        known.sort_unstable_by_key(|offset| std::cmp::Reverse(*offset));
        let quorum = members.len() / 2 + 1;
        let ahead = known.get(quorum - 1).filter(|ms| **ms >= SKEW_MIN_MS);
        let behind = known.iter().rev().nth(quorum - 1).filter(|ms| **ms <= -SKEW_MIN_MS);
        let count_near =
            |offset: i64| known.iter().filter(|ms| ms.saturating_sub(offset).saturating_abs() < SKEW_MIN_MS).count();
        // The silence of a member does not correct this node's clock. The last verdict holds while another member confirms it.
        let last = Some(self.verdict().majority_ms).filter(|ms| count_near(*ms) > 0 && count_near(0) < quorum);
        let majority_ms = ahead.or(behind).copied().or(last).unwrap_or(0);
        let confirmed = known.get(quorum - 1).or(known.last()).filter(|ms| **ms <= -SKEW_MIN_MS);
        let verdict = SkewVerdict {
            majority_ms,
            confirmed_ms: confirmed.copied().unwrap_or(0),
            is_agreed: count_near(majority_ms) >= quorum,
            is_behind_leader: leader.and_then(|leader| offsets.get(&leader)).is_some_and(|ms| *ms >= BEHIND_LEADER_MS),
        };
        *self.verdict.lock() = verdict;
        verdict
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    #[test]
    fn a_wrong_clock_stays_known_while_one_member_confirms_it() {
        for error in [HOUR, -HOUR] {
            // The other member's answer that ends the verdict: a corrected clock, another time, or silence.
            for end in [Some(0), Some(2 * error), None] {
                let skew = ClockSkew::default();
                let record = |member, offset| skew.record((&[0, 1, 2], None), member, offset).majority_ms;
                assert_eq!([record(1, Some(error)), record(2, Some(error)), record(1, None)], [0, error, error]);
                assert_eq!([record(2, end), record(2, Some(error))], [0, 0], "one member alone begins no verdict");
            }
        }
    }

    #[test]
    fn only_a_majority_corrects_a_clock_but_one_member_delays_deletions() {
        for (offsets, expected) in [
            ([Some(-HOUR), None], (0, -HOUR, false, false)),
            ([Some(HOUR), None], (0, 0, false, true)),
            ([Some(-HOUR), Some(0)], (0, 0, true, false)),
            ([Some(-HOUR), Some(-2 * HOUR)], (-HOUR, -HOUR, false, false)),
            ([Some(HOUR), Some(HOUR)], (HOUR, 0, true, true)),
            ([Some(900), Some(900)], (0, 0, true, false)),
        ] {
            let skew = ClockSkew::default();
            skew.record((&[0, 1, 2], Some(1)), 2, Some(9 * HOUR));
            for (member, offset) in [1, 2].into_iter().zip(offsets).rev() {
                skew.record((&[0, 1, 2], Some(1)), member, offset);
            }
            let SkewVerdict { majority_ms, confirmed_ms, is_agreed, is_behind_leader } = skew.verdict();
            assert_eq!((majority_ms, confirmed_ms, is_agreed, is_behind_leader), expected, "{offsets:?}");
        }
    }
}
