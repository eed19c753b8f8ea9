//! Finds the newest snapshot of each history in a folder. A date never decides alone: a leader's clock may be wrong, and a
//! clone of a disk has the id of its original. This file does no I/O.

use super::inventory::{ReplayPlan, RestoreTarget};
use holdfast_base::archive::{Ancestors, Meta};
use holdfast_base::runtime::UnixTime;

/// A snapshot in a folder, as its name and its `meta.json` describe it.
pub(super) struct Head {
    /// The time in its name.
    pub(super) time: UnixTime,
    pub(super) path: String,
    pub(super) size: u64,
    pub(super) cluster_id: String,
    /// Term and index of its last log entry.
    position: (u64, u64),
    /// `None` if an earlier release or a script has stored it.
    ancestors: Option<Ancestors>,
}

impl Head {
    pub(super) fn new(time: UnixTime, path: String, size: u64, meta: Meta) -> Head {
        let (position, own) = ((meta.term, meta.index), meta.holdfast.unwrap_or_default());
        Head { time, path, size, cluster_id: own.cluster_id, position, ancestors: own.ancestors }
    }

    /// Returns whether the snapshot of this time is listed as an ancestor.
    pub(super) fn names(&self, time: UnixTime) -> bool {
        self.ancestors.as_ref().is_some_and(|ancestors| ancestors.times.contains(&time.0))
    }

    fn descends_from(&self, other: &Head) -> bool {
        let unlisted_until = self.ancestors.as_ref().map_or(i64::MAX, |ancestors| ancestors.until);
        // For a snapshot that no list covers, its date and its position must agree.
        let is_earlier = other.time.0 <= unlisted_until
            && other.position <= self.position
            && (other.time, &other.path) < (self.time, &self.path);
        self.cluster_id == other.cluster_id && (self.names(other.time) || is_earlier)
    }

    /// Returns whether this snapshot has later data than an archive of its cluster; `None` if date and position disagree.
    pub(super) fn is_after_archive(&self, plan: &ReplayPlan, target: RestoreTarget) -> Option<bool> {
        let by_date = self.time > plan.time;
        let (RestoreTarget::Latest, Some((end, _))) = (target, plan.segments.last()) else { return Some(by_date) };
        let by_position = self.position > (end.term, end.last);
        // Only a recovery lets the positions fall, and it begins a term.
        (self.position.0 == end.term || by_position == by_date).then_some(by_position)
    }
}

/// Returns the snapshots from which no other one descends.
pub(super) fn find_tips(heads: Vec<Head>) -> Vec<Head> {
    let are_tips: Vec<bool> = heads.iter().map(|head| !heads.iter().any(|other| other.descends_from(head))).collect();
    heads.into_iter().zip(are_tips).filter_map(|(head, is_tip)| is_tip.then_some(head)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The time in the name, the index, and the ancestors with the end of the unlisted ones.
    type Sample = (i64, u64, Option<(&'static [i64], i64)>);

    #[test]
    fn ancestry_decides_and_a_fork_leaves_two_tips() {
        let cases: [(&str, &[Sample], &[i64]); 7] = [
            ("in order", &[(1, 10, Some((&[], 0))), (2, 20, Some((&[1], 0)))], &[2]),
            ("a clock that was ahead", &[(900, 10, Some((&[], 0))), (2, 20, Some((&[900], 0)))], &[2]),
            ("a clone", &[(1, 10, Some((&[], 0))), (2, 20, Some((&[1], 0))), (3, 30, Some((&[1], 0)))], &[2, 3]),
            ("an upgrade", &[(1, 10, None), (2, 20, None), (3, 30, Some((&[], 2)))], &[3]),
            ("an upgraded clone", &[(1, 10, None), (2, 20, None), (3, 30, Some((&[], 1)))], &[2, 3]),
            ("a leader of the earlier release", &[(1, 10, Some((&[], 0))), (2, 20, None)], &[2]),
            ("a wrong clock in the earlier release", &[(2, 20, None), (900, 10, None)], &[2, 900]),
        ];
        for (case, samples, expected) in cases {
            let heads = samples.iter().map(|(time, index, ancestors)| Head {
                ancestors: ancestors.map(|(times, until)| Ancestors { times: times.to_vec(), until }),
                ..Head::new(UnixTime(*time), time.to_string(), 0, Meta { index: *index, ..Meta::default() })
            });
            let tips: Vec<i64> = find_tips(heads.collect()).iter().map(|head| head.time.0).collect();
            assert_eq!(tips, expected, "{case}");
        }
    }
}
