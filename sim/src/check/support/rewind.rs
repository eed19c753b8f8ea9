//! The time in which a run loses acknowledged writes on purpose, for the checkers of objects and of leases.

use super::failovers::PROMOTION;
use crate::base::trace::Event;

/// The steps of a run that bring back an earlier state: restores of snapshots, recoveries on a node that is behind, and
/// unplanned promotions.
#[derive(Clone, Copy, Debug)]
pub struct Rewind {
    /// The earlier state has the calls that ended before the first time, and none that began after the second.
    pub saved_ns: (u64, u64),
    /// Start of the first such step, and end of the last.
    pub restored_ns: (u64, u64),
}

const RESTORES: [&str; 6] = ["roll-back", "restore-snapshot", "try-restore", "take-over", "rebuild", "recover-behind"];

impl Rewind {
    /// Returns the rewind of a run, if it has one.
    pub fn from_events(events: &[Event]) -> Option<Rewind> {
        let world: Vec<&Event> = events.iter().filter(|event| event.kind == "world").collect();
        let ends_step = |event: &Event| event.step_name().is_some() || event.text == "finale";
        let span = |is_meant: &dyn Fn(&Event) -> bool| {
            let last = world.iter().rposition(|event| is_meant(event))?;
            let end = world[last + 1..].iter().find(|event| ends_step(event)).map_or(u64::MAX, |event| event.ns);
            Some((world.iter().find(|event| is_meant(event))?.ns, end))
        };
        let is_fork = |event: &Event| event.text.starts_with(PROMOTION) && event.text.contains("planned=false");
        let restored_ns = span(&|event| is_fork(event) || event.is_step_of(&RESTORES))?;
        let saved_ns = span(&|event| event.is_step_of(&["leave-behind"]))
            .or_else(|| span(&|event| event.is_step_of(&["save-snapshot"])))
            .filter(|_| span(&is_fork).is_none());
        Some(Rewind { saved_ns: saved_ns.unwrap_or((0, u64::MAX)), restored_ns })
    }

    /// Whether the cluster may have lost the effect of a call with these times.
    pub fn may_lose(&self, start_ns: u64, end_ns: u64) -> bool {
        end_ns >= self.saved_ns.0 && start_ns <= self.restored_ns.1
    }
}
