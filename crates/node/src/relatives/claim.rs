//! Decides which of two related clusters serves. Both sides reach the same result from the same two claims. There is no
//! I/O here.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use holdfast_base::runtime::UnixTime;
use holdfast_raft::join::encode;

/// Clocks that differ by less count as equal. Otherwise the delay of a message would give the two sides different times.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(5);

/// An entry of [`Claim::replaced`] by which a cluster announces that it has not yielded. Only if both sides have it do the
/// breaks of both count. The signature covers it.
pub(super) const COUNTS_ALL_BREAKS: &str = "rule/all-breaks";

/// What a serving cluster says about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Claim {
    pub(super) founding: String,
    pub(super) cluster_id: String,
    /// The clusters whose snapshots this one has restored.
    pub(super) replaced: Vec<String>,
    pub(super) first_served: UnixTime,
    pub(super) serves_since: UnixTime,
    /// The foundings beside which it has served.
    pub(super) mistakes: Vec<String>,
    pub(super) now: UnixTime,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Continue,
    /// The other cluster was started beside this one. A later break of this one does not change that.
    TheyAreMistake,
    StopAsMistake,
    /// The other cluster was started because this one did not serve.
    StopForSuccessor,
}

impl Claim {
    pub(super) fn signed_bytes(&self, nonce: &[u8]) -> Vec<u8> {
        [b"holdfast relatives\0".as_slice(), nonce, &encode(self)].concat()
    }

    pub(super) fn decide(&self, theirs: &Claim) -> Decision {
        if theirs.founding == self.founding || self.mistakes.contains(&theirs.founding) {
            return Decision::Continue;
        }
        if theirs.mistakes.contains(&self.founding) {
            return Decision::StopAsMistake;
        }
        let theirs = &theirs.by_clock_of(self);
        let descends = |one: &Claim, other: &Claim| one.replaced.contains(&other.cluster_id);
        let is_younger = match (descends(self, theirs), descends(theirs, self)) {
            (is_descendant, is_ancestor) if is_descendant != is_ancestor => is_descendant,
            _ => (self.first_served, &self.founding) > (theirs.first_served, &theirs.founding),
        };
        let (older, younger) = if is_younger { (theirs, self) } else { (self, theirs) };
        // A cluster from a backup that is older than the other cluster, as by a forgotten `-restore`, lacks all its writes.
        let may_succeed = younger.cluster_id == older.cluster_id || descends(younger, older);
        let younger_since =
            if self.counts_all_breaks_with(theirs) { younger.serves_since } else { younger.first_served };
        match (is_younger, older.serves_since <= younger_since || !may_succeed) {
            (true, true) => Decision::StopAsMistake,
            (false, true) => Decision::TheyAreMistake,
            (true, false) => Decision::Continue,
            (false, false) => Decision::StopForSuccessor,
        }
    }

    pub(super) fn counts_all_breaks_with(&self, theirs: &Claim) -> bool {
        [self, theirs].iter().all(|claim| claim.replaced.iter().any(|entry| entry == COUNTS_ALL_BREAKS))
    }

    fn by_clock_of(&self, other: &Claim) -> Claim {
        let offset =
            if self.now.abs_diff(other.now) < CLOCK_TOLERANCE { 0 } else { other.now.0.saturating_sub(self.now.0) };
        let shift = |time: UnixTime| UnixTime(time.0.saturating_add(offset));
        Claim { first_served: shift(self.first_served), serves_since: shift(self.serves_since), ..self.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::Decision::{Continue, StopAsMistake, StopForSuccessor, TheyAreMistake};
    use super::*;

    fn claim(id: &str, [first_served, serves_since, now]: [i64; 3]) -> Claim {
        let [first_served, serves_since, now] =
            [first_served, serves_since, now].map(|at| UnixTime(at * 1_000_000_000));
        Claim { founding: id.into(), cluster_id: id.into(), first_served, serves_since, now, ..Claim::default() }
    }

    fn decide(older: &Claim, younger: &Claim) -> [Decision; 2] {
        [older.decide(younger), younger.decide(older)]
    }

    #[test]
    fn the_older_stops_only_for_a_descendant_and_after_a_break() {
        let sibling = claim("b", [50, 50, 100]);
        assert_eq!(decide(&claim("a", [0, 51, 100]), &sibling), [TheyAreMistake, StopAsMistake]);
        assert_eq!(decide(&claim("a", [50, 50, 101]), &sibling), [TheyAreMistake, StopAsMistake], "a tie");
        let recovered = Claim { cluster_id: "a".into(), ..sibling.clone() };
        assert_eq!(decide(&claim("a", [0, 51, 100]), &recovered), [StopForSuccessor, Continue]);
        let younger = Claim { replaced: vec!["a".into()], ..sibling };
        assert_eq!(decide(&claim("a", [0, 49, 100]), &younger), [TheyAreMistake, StopAsMistake]);
        assert_eq!(decide(&claim("a", [0, 51, 100]), &younger), [StopForSuccessor, Continue]);
        assert_eq!(decide(&younger, &younger), [Continue, Continue]);
    }

    #[test]
    fn a_successor_that_returns_yields_if_neither_side_has_yielded() {
        let (original, abandoned) =
            (claim("a", [0, 60, 100]), Claim { cluster_id: "a".into(), ..claim("b", [50, 90, 100]) });
        let new = |claim: &Claim| Claim { replaced: vec![COUNTS_ALL_BREAKS.into()], ..claim.clone() };
        assert_eq!(decide(&new(&original), &new(&abandoned)), [TheyAreMistake, StopAsMistake]);
        assert_eq!(decide(&new(&original), &abandoned), [StopForSuccessor, Continue]);
        assert_eq!(decide(&original, &new(&abandoned)), [StopForSuccessor, Continue]);
    }

    #[test]
    fn a_recorded_mistake_outlasts_a_break() {
        let older = Claim { mistakes: vec!["b".into()], ..claim("a", [0, 90, 100]) };
        assert_eq!(decide(&older, &claim("b", [50, 50, 100])), [Continue, StopAsMistake]);
    }

    #[test]
    fn a_wrong_clock_does_not_make_a_copy_older() {
        let original = claim("a", [9000, 9000, 9100]);
        assert_eq!(decide(&original, &claim("b", [50, 50, 100])), [TheyAreMistake, StopAsMistake]);
    }
}
