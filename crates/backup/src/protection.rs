//! Decides which backups retention must leave, for snapshots and the log archive alike.
//!
//! 1. A backup from before a restore or a recovery, or from before its schedule, its present limits or an adoption, stays
//!    for seven days after that event.
//! 2. A backup with writes that a recovery has lost stays until an operator adopts it.
//! 3. Of two schedules with the same folder and prefix, each counts only its own snapshots.

use crate::ledger::Inherited;
use crate::records::{Schedule, load_schedules};
use holdfast_backend::logical::Result;
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::runtime::{Entropy, UnixTime};
use holdfast_core::Core;
use holdfast_node::history::{History, UNDO_TIME};
use holdfast_node::state::UnsealedKeys;

/// A tag replaces the digits of a snapshot's time below a millisecond, so the names keep their form.
const TAGS: i64 = 1_000_000;

#[derive(Default)]
pub(crate) struct Protection {
    /// Earlier backups stay.
    until: Option<UnixTime>,
    history: History,
    adopted: UnixTime,
    own_tag: Option<i64>,
    other_tags: Vec<i64>,
    /// The value for the ledger, by the statuses of the schedules.
    pub(super) inherited: Inherited,
}

pub(crate) fn new_tag(entropy: &Entropy) -> i64 {
    1 + (entropy.next_u64() % (TAGS as u64 - 1)) as i64
}

impl Schedule {
    pub(crate) async fn protection(&self, core: &Core, unsealed: &UnsealedKeys) -> Result<Protection> {
        let (history, now) = (core.node.history().await?, core.runtime.clock.now());
        let adopted = self.adopted.unwrap_or_default();
        let until = history.last_break().max(self.began).filter(|at| *at > adopted && now.since(*at) < UNDO_TIME);
        plant!("deletes-foreign-snapshots", let (until, adopted) = (None, now));
        let others = load_schedules(core, unsealed).await?;
        let twins = others.iter().filter(|(_, other, _)| other.destination() == self.destination());
        let inherited = twins.clone().filter_map(|(.., status)| status.as_ref()?.inherited_time()).max();
        let inherited = Inherited(inherited.unwrap_or_default());
        let other_tags = twins.filter_map(|(_, other, _)| other.tag).filter(|tag| Some(*tag) != self.tag).collect();
        Ok(Protection { until, history, adopted, own_tag: self.tag, other_tags, inherited })
    }

    /// Returns `local_max_space` in bytes.
    pub(crate) fn space_limit(&self) -> u64 {
        if self.local_max_space == 0 { u64::MAX } else { self.local_max_space }
    }

    /// Returns the limit for the space that retention obeys at this time.
    pub(crate) fn held_space_limit(&self, now: UnixTime) -> u64 {
        let is_held = self.began.is_some_and(|at| Some(at) > self.adopted && now.since(at) < UNDO_TIME);
        self.earlier_space.filter(|_| is_held).unwrap_or(0).max(self.space_limit())
    }

    /// Returns whether this schedule would delete backups that `before` keeps.
    pub(crate) fn retains_less_than(&self, before: &Schedule) -> bool {
        let limits = |schedule: &Schedule| {
            let [by_count, by_age] =
                schedule.retention_spans().map(|span| span.map_or(u64::MAX, |span| span.as_secs()));
            [by_count, by_age, schedule.retain.wrapping_sub(1), schedule.space_limit()]
        };
        limits(self).into_iter().zip(limits(before)).any(|(new, old)| new < old)
    }

    /// Returns the time in the name of a snapshot that begins at `start`.
    pub(super) fn name_time(&self, start: UnixTime) -> UnixTime {
        self.tag.map_or(start, |tag| UnixTime((start.0 - start.0.rem_euclid(TAGS)).saturating_add(TAGS + tag)))
    }
}

impl Protection {
    /// Returns whether an adoption could release a backup.
    pub(crate) fn exists(&self) -> bool {
        self.until.is_some() || self.keeps_lost_writes()
    }

    /// Returns whether a recovery has happened since the last adoption.
    pub(crate) fn keeps_lost_writes(&self) -> bool {
        self.has_lost_writes(u64::MAX, UnixTime(0))
    }

    pub(super) fn is_recent(&self, time: UnixTime) -> bool {
        self.until.is_some_and(|until| time < until)
    }

    pub(super) fn has_lost_writes(&self, index: u64, time: UnixTime) -> bool {
        self.history.lacks_writes_of(index, time, self.adopted)
    }

    pub(super) fn belongs_to_twin(&self, name_time: UnixTime) -> bool {
        let tag = name_time.0.rem_euclid(TAGS);
        self.own_tag.map_or(self.other_tags.contains(&tag), |own| own != tag)
    }
}
