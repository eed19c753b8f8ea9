//! Decides whether a node ignores a copy of its cluster, or obeys it as the successor. There is no I/O here.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_base::runtime::failpoint::plant;

/// Time without service after which a cluster counts as lost. An election or the restart of a node takes less.
const OUTAGE: Duration = Duration::from_secs(30);

/// Time in which a sealed node can learn that its cluster serves, or has recorded the copy.
const CATCH_UP: Duration = Duration::from_secs(5);

/// Begins the id of a relative whose claim has shown that it is the successor. No service of this cluster changes that.
pub(super) const PROVEN_PREFIX: &str = "successor/";

/// Maximum number of unrecorded copies in memory.
const UNRECORDED_MAX: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The node does not know yet whether its cluster serves. If it is sealed, it stays sealed.
    Wait,
    /// The cluster has served beside the copy. This is final, and the active node records it.
    Ignore,
    /// The copy is the successor of a lost cluster.
    Obey,
}

/// The state of a node at one moment.
#[derive(Clone, Copy)]
pub(super) struct Observation {
    /// Boot time.
    pub(super) now: Duration,
    pub(super) cluster_serves: bool,
    pub(super) is_sealed: bool,
}

/// The copies that a node knows, by id.
#[derive(Default)]
pub(super) struct Verdicts {
    recorded: BTreeSet<String>,
    /// The verdict, and the time at which this node learned of the copy.
    unrecorded: BTreeMap<String, (Verdict, Duration)>,
    last_service: Option<Duration>,
}

impl Verdicts {
    pub(super) fn add(&mut self, id: &str, now: Duration) {
        if !self.recorded.contains(id) && self.unrecorded.len() < UNRECORDED_MAX {
            let verdict = if id.starts_with(PROVEN_PREFIX) { Verdict::Obey } else { Verdict::Wait };
            self.unrecorded.entry(id.to_string()).or_insert((verdict, now));
        }
    }

    pub(super) fn set_recorded(&mut self, id: &str) {
        self.unrecorded.remove(id);
        self.recorded.insert(id.to_string());
    }

    pub(super) fn recorded(&self) -> Vec<String> {
        self.recorded.iter().cloned().collect()
    }

    /// Takes note that a quorum has confirmed an unsealed leader after this node learned of the copy.
    pub(super) fn ignore(&mut self, id: &str) {
        plant!("copy-removes-original", return);
        if let Some((verdict, _)) = self.unrecorded.get_mut(id).filter(|_| !id.starts_with(PROVEN_PREFIX)) {
            *verdict = Verdict::Ignore;
        }
    }

    pub(super) fn update(&mut self, Observation { now, cluster_serves, is_sealed }: Observation) {
        if cluster_serves {
            self.last_service = Some(now);
        }
        let has_just_served = self.last_service.is_some_and(|at| now.saturating_sub(at) < OUTAGE);
        for (verdict, since) in self.unrecorded.values_mut() {
            let may_wait = has_just_served || is_sealed && now.saturating_sub(*since) < CATCH_UP;
            plant!("copy-removes-original", *verdict = Verdict::Obey);
            *verdict = match *verdict {
                Verdict::Wait if !may_wait => Verdict::Obey,
                unchanged => unchanged,
            };
        }
    }

    /// Returns the ids of the unrecorded copies whose verdict passes `filter`.
    pub(super) fn unrecorded(&self, filter: impl Fn(Verdict) -> bool) -> Vec<String> {
        self.unrecorded.iter().filter(|(_, (verdict, _))| filter(*verdict)).map(|(id, _)| id.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Ignore, Obey, Wait};
    use super::*;

    /// Lets a node meet the copy at this second, and returns its verdict.
    fn meet(verdicts: &mut Verdicts, second: u64, cluster_serves: bool, is_sealed: bool) -> Option<Verdict> {
        let now = Duration::from_secs(second);
        verdicts.add("copy", now);
        verdicts.update(Observation { now, cluster_serves, is_sealed });
        verdicts.unrecorded.get("copy").map(|(verdict, _)| *verdict)
    }

    fn after_service() -> Verdicts {
        let mut verdicts = Verdicts::default();
        verdicts.update(Observation { now: Duration::ZERO, cluster_serves: true, is_sealed: false });
        verdicts
    }

    #[test]
    fn an_election_is_no_outage() {
        let verdicts = &mut after_service();
        assert_eq!(meet(verdicts, 29, false, false), Some(Wait));
        assert_eq!(meet(verdicts, 30, true, false), Some(Wait));
        verdicts.ignore("copy");
        assert_eq!(meet(verdicts, 900, false, true), Some(Ignore));
    }

    #[test]
    fn an_unsealed_survivor_without_a_quorum_obeys_at_once() {
        let verdicts = &mut after_service();
        assert_eq!(meet(verdicts, 30, false, false), Some(Obey));
        assert_eq!(meet(verdicts, 31, false, true), Some(Obey));
    }

    #[test]
    fn a_starting_node_obeys_until_it_finds_its_cluster_serving() {
        let verdicts = &mut Verdicts::default();
        assert_eq!(meet(verdicts, 0, false, true), Some(Wait));
        assert_eq!(meet(verdicts, 5, false, true), Some(Obey));
        assert_eq!(meet(verdicts, 59, true, true), Some(Obey), "heartbeats do not prove a quorum");
        verdicts.ignore("copy");
        assert_eq!(meet(verdicts, 60, true, true), Some(Ignore));
    }

    #[test]
    fn a_record_ends_the_obedience() {
        let verdicts = &mut Verdicts::default();
        assert_eq!(meet(verdicts, 0, false, false), Some(Obey));
        verdicts.set_recorded("copy");
        assert_eq!(meet(verdicts, 60, false, true), None);
    }
}
