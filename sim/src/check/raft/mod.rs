//! Raft's invariants, judged by the events that a node emits with `runtime.trace.event("raft", ...)`.
//!
//! An event is a name and `key=value` pairs, in any order. `docs/simulation-reference.md` lists when a node emits
//! each event:
//!
//! ```text
//! start    incarnation= counter= term= last= applied=   after recovery, before anything is sent
//! role     term= role= last=               role: leader, follower, candidate, learner
//! vote     term= for=                      a vote for `for` is durable
//! durable  index=                          the log is synced up to `index`
//! truncate from=                           entries from `from` on are dropped
//! apply    index= term= entry= state=      entry: hash of the entry; state: set hash after it, or -
//! install  index= state=                   a snapshot replaced the state machine's state
//! mark     last= committed= applied= flushed= snapshot= purged=   after a change of one of them
//! refuse   reason=                         the node does not take part
//! diverged                                 the node stops because a leader contradicts it
//! ```

pub mod election_safety;
pub mod index_order;
pub mod leader_completeness;
pub mod monotonic;
pub mod state_machine_safety;

use std::collections::BTreeMap;

use crate::base::trace::Event;

/// An event of Raft or of replication, with its name and fields.
#[derive(Clone, Debug)]
pub struct RaftEvent<'a> {
    pub event: &'a Event,
    pub name: &'a str,
    incarnation: u64,
}

impl<'a> RaftEvent<'a> {
    /// Reads one event, without regard to its incarnation.
    pub fn from_event(event: &'a Event) -> RaftEvent<'a> {
        RaftEvent { event, name: event.text.split(' ').next().unwrap_or(""), incarnation: 0 }
    }

    /// Returns the text of a field, or an empty text if the field is missing.
    pub fn text_field(&self, key: &str) -> &'a str {
        field(self.event, key).unwrap_or("")
    }

    pub fn number_field(&self, key: &str) -> Option<u64> {
        self.text_field(key).parse().ok()
    }

    /// Returns the node and its incarnation, which are bound by a durable promise.
    pub fn node_incarnation(&self) -> (&'a str, u64) {
        (self.event.node.as_str(), self.incarnation)
    }
}

impl std::fmt::Display for RaftEvent<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} at {} ms: {}", self.event.node, self.event.ns / 1_000_000, self.event.text)
    }
}

fn field<'a>(event: &'a Event, key: &str) -> Option<&'a str> {
    let mut fields = event.text.split(' ').filter_map(|word| word.split_once('='));
    fields.find(|(name, _)| *name == key).map(|(_, value)| value)
}

/// Returns the events of another kind that have the same form.
pub fn events_of_kind<'a>(kind: &'static str, events: &'a [Event]) -> impl Iterator<Item = RaftEvent<'a>> {
    events.iter().filter(move |event| event.kind == kind).map(RaftEvent::from_event)
}

/// Returns the Raft events of a run, in order. An event without an incarnation belongs to the incarnation of the node's
/// last `start`.
pub fn events(events: &[Event]) -> impl Iterator<Item = RaftEvent<'_>> {
    let mut incarnations: BTreeMap<&str, u64> = BTreeMap::new();
    events.iter().filter(|event| event.kind == "raft").map(move |event| {
        let name = RaftEvent::from_event(event).name;
        let node = event.node.as_str();
        let said = field(event, "incarnation").and_then(|text| text.parse().ok());
        let incarnation = said.or_else(|| incarnations.get(node).copied()).unwrap_or(0);
        if name == "start" {
            incarnations.insert(node, incarnation);
        }
        RaftEvent { event, name, incarnation }
    })
}
