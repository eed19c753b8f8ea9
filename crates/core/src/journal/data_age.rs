//! Finds in a node's journal how old its data is. The Raft log has no times.

use super::bundle::Journal;
use super::event::Event;
use holdfast_base::runtime::UnixTime;

/// Returns the id of the node's cluster, and the last time at which the node had a leader. It lacks all later writes.
pub fn last_leader_contact(journal: &Journal) -> Option<(&str, UnixTime)> {
    let (mut cluster, mut following, mut found) = ("", None, None);
    for record in &journal.records {
        if following == Some(record.process) {
            found = Some((cluster, UnixTime(record.time_ms.saturating_mul(1_000_000))));
        }
        match &record.event {
            Event::Members { cluster_id, .. } => cluster = cluster_id,
            Event::Role { leader, .. } => following = leader.is_some().then_some(record.process),
            _ => {}
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::journal::event::{Record, Role};

    #[test]
    fn time_without_a_leader_does_not_count() {
        let role = |leader: Option<&str>| Event::Role { role: Role::Standby, term: 1, leader: leader.map(Into::into) };
        let events = [
            (1, Event::Members { cluster_id: "c".into(), members: Vec::new() }),
            (1, role(Some("a"))),
            (1, Event::Stopping),
            (2, Event::Seal { sealed: true }),
            (2, role(None)),
            (2, Event::Stopped),
        ];
        let records = events.into_iter().zip(0..);
        let records = records.map(|((process, event), time_ms)| Record { process, time_ms, uptime_ms: 0, event });
        let journal = Journal { node_id: "b".into(), records: records.collect() };
        assert_eq!(last_leader_contact(&journal), Some(("c", UnixTime(2_000_000))));
    }
}
