//! The state machine that decides whether a cluster yields to a relative. It has no I/O, and compares no dates.
//!
//! A cluster that does not serve yields only to a relative that an operator has put in its place. Of two that serve, the
//! later generation yields. A cluster that has served beside a relative has *outlived* it, and that is final.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use holdfast_base::runtime::failpoint::plant;

/// Time without service that counts as a break. An election or the restart of a node takes less.
pub(super) const BREAK: Duration = Duration::from_secs(30);

/// Time in which a sealed node can learn that its cluster serves, or has outlived the relative.
const CATCH_UP: Duration = Duration::from_secs(5);

/// Time for which a recovered node counts after its last answer, since it may be restarting.
const LINGER: Duration = Duration::from_secs(10);

/// Maximum number of relatives or addresses of each kind in memory.
pub(super) const RELATIVES_MAX: usize = 64;

/// Whether a node may serve, given the related clusters that it has met.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Standing {
    #[default]
    Free,
    /// The node neither unseals nor becomes active.
    Waiting,
    /// The node is out of service, until it finds its cluster serving.
    Yielded,
    /// The leader makes no claim, and commits the stop of its cluster.
    Stopping,
    /// The cluster is out of service until `raft recover`.
    Stopped,
}

/// The kind of a relative, which decides whether a cluster that does not serve yields. The weakest kind comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Kinship {
    /// It has the data of this cluster, but not its place.
    Copy,
    /// An operator has recovered it, and it makes no claim yet. The cluster waits while it answers.
    Recovery,
    /// An operator has restored it in the place of this cluster.
    Successor,
}

/// The origin of a cluster: its founding, restores and recoveries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Profile {
    pub(super) founding: String,
    pub(super) cluster_id: String,
    /// The clusters whose snapshots it has restored.
    pub(super) replaced: Vec<String>,
    /// Number of members that its recoveries have removed.
    pub(super) lost_members: usize,
    pub(super) outlived: Vec<String>,
    /// Whether a `retry_join` target is none of its members. `None` from release 0.5.0 or earlier, which does not tell.
    pub(super) has_vacancy: Option<bool>,
}

#[derive(Clone, Copy)]
pub(super) enum Event<'a> {
    Tick,
    /// Whether this starting node still has to try its `retry_join` targets.
    Searching(bool),
    /// A quorum has confirmed an active node of this cluster, after this boot time.
    Served(Duration),
    Met(&'a str, Kinship),
    /// This node has yielded to the relative before its start, or was removed by it.
    Yielded(&'a str, Kinship),
    /// The last round of questions has ended without a stop.
    Round,
    /// The leader compares its profile with that of a serving relative, and says whether it is about to end a break.
    Compared(&'a Profile, &'a Profile, bool),
    /// The leader could not commit the stop of its cluster.
    StopFailed,
    /// The replicated state has these outlived relatives, and says whether the cluster has stopped.
    Loaded(&'a [String], bool),
}

/// The state of a node at the time of an event.
#[derive(Clone, Copy)]
pub(super) struct Observation {
    /// Boot time.
    pub(super) now: Duration,
    pub(super) is_sealed: bool,
    /// Whether the node is active, or follows an unsealed leader. That proves no quorum.
    pub(super) seems_served: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Open,
    Outlived,
    Yield,
}

#[derive(Clone)]
struct Relative {
    kinship: Kinship,
    verdict: Verdict,
    first_met: Duration,
    last_met: Duration,
}

#[derive(Clone, Default)]
pub(super) struct Machine {
    /// The result of the last event.
    pub(super) standing: Standing,
    /// The outlived relatives that the replicated state has.
    recorded: BTreeSet<String>,
    /// All other relatives, by their founding.
    relatives: BTreeMap<String, Relative>,
    /// `None` if this node has been sealed since.
    last_service: Option<Duration>,
    last_sealed: Duration,
    is_searching: bool,
    /// The id of the cluster that has won in this round.
    pub(super) winner: Option<String>,
    is_stopped: bool,
    has_stop_failed: bool,
}

impl Profile {
    fn descends_from(&self, other: &Profile) -> bool {
        self.replaced.contains(&other.cluster_id) && !other.replaced.contains(&self.cluster_id)
    }

    /// Both sides reach opposite results, or neither yields because the other one is not in its place.
    fn yields_to(&self, theirs: &Profile, is_starting: bool) -> bool {
        // A recovery keeps the id, and always names the members that it replaces.
        let is_in_place = theirs.cluster_id == self.cluster_id || theirs.has_vacancy != Some(false);
        match (self.outlived.contains(&theirs.founding), theirs.outlived.contains(&self.founding)) {
            (true, false) => false,
            (false, true) => true,
            // Earlier releases never yield to a relative that they have recorded.
            (true, true) if theirs.has_vacancy.is_none() => true,
            _ if self.descends_from(theirs) || is_starting && is_in_place => true,
            _ if theirs.descends_from(self) => false,
            _ => is_in_place && (self.lost_members, &self.founding) > (theirs.lost_members, &theirs.founding),
        }
    }
}

impl Machine {
    pub(super) fn apply(&mut self, event: Event<'_>, observation: Observation) -> Standing {
        let Observation { now, is_sealed, seems_served } = observation;
        match event {
            Event::Tick => {}
            Event::Searching(is_searching) => self.is_searching = is_searching,
            Event::Served(since) => {
                self.last_service = self.last_service.max(Some(since));
                for relative in self.relatives.values_mut().filter(|relative| relative.first_met <= since) {
                    plant!("copy-removes-original", continue);
                    relative.verdict = Verdict::Outlived;
                }
            }
            Event::Met(id, kinship) => self.add(id, kinship, Verdict::Open, now),
            Event::Yielded(id, kinship) => self.add(id, kinship, Verdict::Yield, now),
            Event::Round => self.winner = None,
            Event::Compared(own, theirs, _) if own.founding == theirs.founding => {}
            Event::Compared(own, theirs, is_starting) => match own.yields_to(theirs, is_starting) {
                true => self.winner = Some(theirs.cluster_id.clone()),
                false => self.add(&theirs.founding, Kinship::Copy, Verdict::Open, now),
            },
            Event::StopFailed => self.has_stop_failed = true,
            Event::Loaded(outlived, is_stopped) => {
                self.recorded.extend(outlived.iter().cloned());
                self.relatives.retain(|id, _| !outlived.contains(id));
                self.is_stopped = is_stopped;
                self.has_stop_failed &= !is_stopped;
            }
        }
        if is_sealed {
            (self.last_service, self.last_sealed) = (None, now);
        }
        let has_break = self.has_break(now);
        self.relatives.retain(|_, relative| {
            let is_catching_up = is_sealed && now.saturating_sub(relative.first_met) < CATCH_UP;
            match (relative.verdict, relative.kinship) {
                (Verdict::Open, Kinship::Recovery) => return now.saturating_sub(relative.last_met) < LINGER,
                (Verdict::Open, Kinship::Successor) if has_break && !seems_served && !is_catching_up => {
                    relative.verdict = Verdict::Yield;
                }
                _ => {}
            }
            true
        });
        let is_rival = |relative: &Relative| relative.verdict == Verdict::Open && relative.kinship != Kinship::Copy;
        let must_wait = self.is_searching && !seems_served || self.relatives.values().any(is_rival);
        self.standing = match () {
            () if self.is_stopped || self.has_stop_failed => Standing::Stopped,
            () if self.winner.is_some() => Standing::Stopping,
            () if self.yielded_to().is_some() => Standing::Yielded,
            () if has_break && must_wait => Standing::Waiting,
            () => Standing::Free,
        };
        self.standing
    }

    fn add(&mut self, id: &str, kinship: Kinship, verdict: Verdict, now: Duration) {
        if let Some(known) = self.relatives.get_mut(id) {
            (known.kinship, known.last_met) = (known.kinship.max(kinship), now);
            if known.verdict == Verdict::Open {
                known.verdict = verdict;
            }
        } else if !self.recorded.contains(id) && self.relatives.len() < RELATIVES_MAX {
            self.relatives.insert(id.to_string(), Relative { kinship, verdict, first_met: now, last_met: now });
        }
    }

    /// Returns whether this node knows of no recent service of its cluster.
    pub(super) fn has_break(&self, now: Duration) -> bool {
        self.last_service.is_none_or(|at| now.saturating_sub(at) >= BREAK)
    }

    /// Returns whether this node has been unsealed during a whole break.
    pub(super) fn has_outage(&self, now: Duration) -> bool {
        now.saturating_sub(self.last_service.unwrap_or(self.last_sealed)) >= BREAK
    }

    pub(super) fn yielded_to(&self) -> Option<(String, Kinship)> {
        let (id, relative) = self.relatives.iter().find(|(_, relative)| relative.verdict == Verdict::Yield)?;
        Some((id.clone(), relative.kinship))
    }

    /// Returns the successors that the other members must know too.
    pub(super) fn successors(&self) -> Vec<String> {
        self.ids(|relative| relative.kinship == Kinship::Successor)
    }

    pub(super) fn unrecorded_outlived(&self) -> Vec<String> {
        self.ids(|relative| relative.verdict == Verdict::Outlived)
    }

    pub(super) fn outlived(&self) -> Vec<String> {
        self.recorded.iter().cloned().chain(self.unrecorded_outlived()).collect()
    }

    fn ids(&self, filter: impl Fn(&Relative) -> bool) -> Vec<String> {
        self.relatives.iter().filter(|(_, relative)| filter(relative)).map(|(id, _)| id.clone()).collect()
    }
}
