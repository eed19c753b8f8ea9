//! No call for an object ends with an internal error, unless a disk or an audit device has failed. A race between two
//! requests must end with an answer or a retry, and a stored value must stay readable.

use super::Evidence;
use crate::base::outcome::Violation;
use crate::history::objects::Reply;

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let is_failure = |text: &str| match text.split(' ').next() {
        Some("disk") => text.contains(" Fail") || text.ends_with(" Full"),
        Some("audit") => !text.ends_with(" None"),
        word => word == Some("rot"),
    };
    if evidence.events.iter().any(|event| event.kind == "world" && is_failure(&event.text)) {
        return Vec::new();
    }
    let calls = evidence.rounds.iter().flat_map(|round| &round.calls);
    let failed = calls.filter(|call| call.reply == Reply::InternalError);
    failed
        .map(|call| Violation::safety("no-internal-error", format!("{call}; the server's log has the cause")))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::super::objects::tests::call;
    use super::super::sample::evidence_from_events;
    use super::*;
    use crate::history::objects::ObjectRound;

    #[test]
    fn only_a_broken_disk_excuses_an_internal_error() {
        let found = |change: &str| {
            let round =
                ObjectRound { calls: vec![call((0, 1), Reply::InternalError, |_| Ok(()))], ..ObjectRound::default() };
            check(&Evidence { rounds: vec![round], ..evidence_from_events(&[("world", "world", change)]) }).len()
        };
        assert_eq!(["crash n1", "disk n1 StuckSync", "disk n1 FailRead"].map(found), [1, 1, 0]);
    }
}
