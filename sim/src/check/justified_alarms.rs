//! I19: a self-check reports a damaged backup only if something has damaged one. A false alarm stops the retention, and
//! teaches operators to ignore the alert.

use std::collections::BTreeSet;

use super::Evidence;
use super::raft::RaftEvent;
use crate::base::outcome::Violation;

/// Changes of the world after which a node's directory may lack backups, or have damaged ones.
const DISK_DAMAGE: [&str; 2] = ["rotten", "restore-image"];

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let (mut readers, mut has_damaged_disk, mut violations) = (BTreeSet::new(), false, Vec::new());
    for event in evidence.events.iter().map(RaftEvent::from_event) {
        match (event.event.kind, event.name) {
            ("download", "damaged") => drop(readers.insert(event.text_field("node"))),
            ("world", change) => has_damaged_disk |= DISK_DAMAGE.contains(&change),
            ("backup", "damaged") => {
                // While snapshots fail, the last one may really be gone, or need retired keys.
                let is_justified = readers.remove(&*event.event.node) || event.text_field("snapshot_failed") == "true";
                if !is_justified && !has_damaged_disk {
                    let what = format!("{event}, although nothing has damaged a backup");
                    violations.push(Violation::safety("justified-alarm", what));
                }
            }
            _ => {}
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::super::sample::evidence_from_events;
    use super::*;

    #[test]
    fn each_alarm_needs_its_damage() {
        let count = |events: &[(&str, &'static str, &str)]| check(&evidence_from_events(events)).len();
        let (alarm, damage) =
            (("n1", "backup", "damaged snapshot_failed=false"), ("bucket", "download", "damaged node=n1"));
        assert_eq!(count(&[alarm]), 1);
        assert_eq!(count(&[damage, alarm]), 0);
        assert_eq!(count(&[damage, alarm, alarm]), 1);
        assert_eq!(count(&[("bucket", "download", "damaged node=n2"), alarm]), 1);
    }
}
