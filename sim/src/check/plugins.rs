//! No request reaches a plugin twice, no instance writes after the start of its successor, and the plugin serves again.

use std::collections::BTreeSet;

use super::Evidence;
use crate::base::outcome::Violation;
use crate::history::plugins::{EVENT, RECEIVED, UNSERVED};

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let mut received = BTreeSet::new();
    let events = evidence.events.iter().filter(|event| event.kind == EVENT);
    let violations = events.filter_map(|event| match event.text.strip_prefix(RECEIVED) {
        Some(id) if received.insert(id) => None,
        Some(id) => Some(Violation::safety("plugins", format!("{id} has reached a plugin again, on {}", event.node))),
        None if event.text == UNSERVED => Some(Violation::liveness("plugins", UNSERVED)),
        None => Some(Violation::safety("plugins", format!("{} at {} ns: {}", event.node, event.ns, event.text))),
    });
    violations.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::trace::Event;
    use crate::history::plugins::FOREIGN_WRITE;

    fn count(texts: &[&str]) -> usize {
        let event = |text: &&str| Event { ns: 0, node: "n1".into(), kind: EVENT, text: text.to_string() };
        check(&Evidence { events: texts.iter().map(event).collect(), ..Evidence::default() }).len()
    }

    #[test]
    fn only_first_deliveries_pass() {
        assert_eq!(count(&["received a", "received b"]), 0);
        assert_eq!(count(&["received a", "received a", FOREIGN_WRITE, UNSERVED]), 3);
    }
}
