//! Finds the time of the majority of the members.
//!
//! Each clock is kept as its *origin*: its time when this node's boot clock was zero, in milliseconds. So a change of this
//! node's system clock does not change what the node knows of the others.

use std::collections::BTreeMap;

use holdfast_raft::types::Incarnation;

/// Clocks that differ by less agree. A slow link can falsify a comparison by half of this.
pub(super) const SKEW_MIN_MS: u64 = 3000;

/// A standby accepts tokens for at most this time after the active node has begun to refuse them.
const BEHIND_LEADER_MS: i64 = 5000;

#[derive(Default)]
pub(super) struct ClockSkew {
    /// The origin of each other member that answers.
    origins: BTreeMap<Incarnation, i64>,
    pub(super) verdict: SkewVerdict,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SkewVerdict {
    /// The origin of the majority's time, if it is known.
    pub(super) majority: Option<i64>,
    /// The origin of the latest time that a quorum has reached. A silent member confirms no time.
    pub(super) reached: Option<i64>,
    /// Whether a quorum has the time of `majority`.
    pub(super) is_agreed: bool,
    pub(super) is_behind_leader: bool,
}

impl ClockSkew {
    /// `members` includes this node, whose origin is `own`. `origin` is `None` if the member does not answer.
    pub(super) fn record(
        &mut self,
        (members, leader): (&[Incarnation], Option<Incarnation>),
        own: i64,
        member: Incarnation,
        origin: Option<i64>,
    ) -> SkewVerdict {
        self.origins.retain(|known, _| *known != member && members.contains(known));
        self.origins.extend(origin.map(|origin| (member, origin)));
        let latest_first = |own: i64| {
            let mut all = Vec::from_iter(self.origins.values().copied().chain([own]));
            all.sort_unstable_by_key(|origin| std::cmp::Reverse(*origin));
            all
        };
        let (known, quorum) = (latest_first(own), members.len() / 2 + 1);
        let agree = |first: i64, second: i64| first.abs_diff(second) < SKEW_MIN_MS;
        let count_near = |origin: i64| known.iter().filter(|other| agree(**other, origin)).count();
        let ahead = known.get(quorum - 1).filter(|origin| **origin > own);
        let behind = known.iter().rev().nth(quorum - 1).filter(|origin| **origin < own);
        let majority = (ahead.or(behind).copied().filter(|origin| !agree(*origin, own)))
            .or((count_near(own) >= quorum).then_some(own))
            // The silence of a member does not correct a clock. The last verdict holds while one clock confirms it.
            .or(self.verdict.majority.filter(|last| count_near(*last) > 0));
        let used = majority.unwrap_or(own);
        let corrected = latest_first(used);
        let of_leader = leader.and_then(|leader| self.origins.get(&leader));
        self.verdict = SkewVerdict {
            majority,
            reached: corrected.get(quorum - 1).or(corrected.last()).copied(),
            is_agreed: count_near(used) >= quorum,
            is_behind_leader: of_leader.is_some_and(|origin| origin.saturating_sub(used) >= BEHIND_LEADER_MS),
        };
        self.verdict
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    #[test]
    fn a_wrong_clock_stays_known_while_one_member_confirms_it() {
        for error in [HOUR, -HOUR, 4000, -4000] {
            // The other member's answer that ends the verdict: a corrected clock, another time, or silence.
            for end in [Some(0), Some(2 * error), None] {
                let mut skew = ClockSkew::default();
                let mut record =
                    |member, origin| skew.record((&[0, 1, 2], None), 0, member, origin).majority.unwrap_or(0);
                assert_eq!([record(1, Some(error)), record(2, Some(error)), record(1, None)], [0, error, error]);
                assert_eq!([record(2, end), record(2, Some(error))], [0, 0], "one member alone begins no verdict");
            }
        }
    }

    #[test]
    fn only_a_majority_corrects_a_clock_but_one_member_delays_deletions() {
        for (origins, expected) in [
            ([Some(-HOUR), None], (None, -HOUR, false, false)),
            ([Some(HOUR), None], (None, 0, false, true)),
            ([Some(-HOUR), Some(0)], (Some(0), 0, true, false)),
            ([Some(-HOUR), Some(-2 * HOUR)], (Some(-HOUR), -HOUR, false, false)),
            ([Some(HOUR), Some(HOUR)], (Some(HOUR), HOUR, true, false)),
            ([Some(4000), Some(4000)], (Some(4000), 4000, true, false)),
            ([Some(900), Some(900)], (Some(0), 900, true, false)),
        ] {
            let mut skew = ClockSkew::default();
            skew.record((&[0, 1, 2], Some(1)), 0, 2, Some(9 * HOUR));
            for (member, origin) in [1, 2].into_iter().zip(origins).rev() {
                skew.record((&[0, 1, 2], Some(1)), 0, member, origin);
            }
            let SkewVerdict { majority, reached, is_agreed, is_behind_leader } = skew.verdict;
            assert_eq!((majority, reached.unwrap(), is_agreed, is_behind_leader), expected, "{origins:?}");
        }
    }
}
