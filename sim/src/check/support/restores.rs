//! A restore splits the clients' history. One branch ends at the restore. The other has the calls before the snapshot and
//! those after the restore. Each must look like one cluster, so a restore loses exactly the writes after its snapshot.

use std::ops::Range;
use std::time::Duration;

use super::failovers::{CallSurvival, surviving_calls};
use crate::base::trace::Event;
use crate::check::Evidence;
use crate::check::raft::{RaftEvent, events_of_kind};

/// The driver's event after it has saved a snapshot. Its keys are `name`, and `began` in nanoseconds.
pub const SAVED: &str = "saved";
/// The driver's event after it has restored a snapshot, with the same keys.
pub const RESTORED: &str = "restored";
/// The driver's event after each restore of a step that ends with the data that it began with. Clients lose no write.
pub const REPLACED: &str = "replaced-for-undo";
/// The driver's event after the step `roll-back`, which is a restore for the clients. Its keys are `node`, `copied` in
/// nanoseconds, and `keepers`: the nodes that have the lost writes.
pub const ROLLED_BACK: &str = "rolled-back";

/// Time for which a restore spares the accounts of its leases, and pauses scheduled rotations.
pub(crate) const HOLD: Duration = Duration::from_secs(15 * 60);

pub(crate) fn restore_times_ns(events: &[Event]) -> impl Iterator<Item = u64> {
    let is_restore = |event: &Event| event.text.starts_with(RESTORED) || event.text == REPLACED;
    events.iter().filter(move |event| event.kind == "world" && is_restore(event)).map(|event| event.ns)
}

pub(crate) fn has_restore(events: &[Event]) -> bool {
    restore_times_ns(events).next().is_some()
}

/// Returns the branches of the clients' history, or nothing if no snapshot was restored.
pub fn history_branches(evidence: &Evidence) -> Vec<Evidence> {
    let mut branches: Vec<Evidence> = Vec::new();
    let events: Vec<RaftEvent<'_>> = events_of_kind("world", &evidence.events).collect();
    for (saved, restored) in (0..events.len()).filter_map(|at| restore_times(&events[at], &events[..at])) {
        let last = branches.pop();
        let history = last.as_ref().unwrap_or(evidence);
        let mut before = surviving_calls(history, |_, _, end_ns| match end_ns <= restored.start {
            true => CallSurvival::Kept,
            false => CallSurvival::Uncertain,
        });
        before.ops.retain(|op| op.start_ns <= restored.start);
        before.access_ops.retain(|op| op.start_ns <= restored.start);
        let after = surviving_calls(history, |_, start_ns, end_ns| {
            if end_ns <= saved.start || start_ns >= restored.end {
                CallSurvival::Kept
            } else if start_ns > saved.end && end_ns < restored.start {
                CallSurvival::Lost
            } else {
                CallSurvival::Uncertain
            }
        });
        branches.extend([before, after]);
    }
    branches
}

/// If `event` ends a restore, returns the times during which its data was saved and restored.
fn restore_times(event: &RaftEvent<'_>, earlier: &[RaftEvent<'_>]) -> Option<(Range<u64>, Range<u64>)> {
    let span = |event: &RaftEvent<'_>| event.number_field("began").unwrap_or(0)..event.event.ns;
    match event.name {
        RESTORED => {
            let name = event.text_field("name");
            let save = earlier.iter().rfind(|save| save.name == SAVED && save.text_field("name") == name)?;
            Some((span(save), span(event)))
        }
        ROLLED_BACK => {
            let copied = event.number_field("copied")?;
            Some((copied..copied, event.event.ns..event.event.ns))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use crate::check::check_all;
    use crate::check::sample::{evidence_from_events, get, get_missing, put};

    #[test]
    fn a_restore_loses_exactly_the_writes_after_its_snapshot() {
        let is_correct = |read| {
            let events = [("world", "world", "saved name=a began=10"), ("world", "world", "restored name=a began=30")];
            let mut evidence = evidence_from_events(&events);
            (evidence.events[0].ns, evidence.events[1].ns) = (20, 40);
            evidence.ops = vec![put(0, 1, (1, 2), 1), put(1, 2, (11, 12), 2), put(2, 3, (21, 22), 3), read];
            check_all(&evidence).is_empty()
        };
        assert!(is_correct(get(3, (41, 42), 1, 1)) && is_correct(get(3, (41, 42), 2, 2)));
        assert!(!is_correct(get(3, (41, 42), 3, 3)) && !is_correct(get_missing(3, (41, 42))));
        assert!(!is_correct(get(3, (25, 26), 1, 1)), "nothing is lost before the restore");
    }
}
