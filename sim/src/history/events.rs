//! The events that subscribers have got, and the versions that agents have shown. Times are in nanoseconds.

use std::ops::Range;

#[derive(Clone, Debug, Default)]
pub struct EventHistory {
    pub subscriptions: Vec<Subscription>,
    pub agents: Vec<AgentRecord>,
    /// Time by which the delays and stalls of tasks may hold anything back.
    pub allowance_ns: u64,
}

/// A subscription to the changes of secrets that only its own client writes, all after the handshake.
#[derive(Clone, Debug, Default)]
pub struct Subscription {
    pub name: String,
    /// From the handshake until the end of the subscription, or until the client has left.
    pub open: Range<u64>,
    pub writes: Vec<Write>,
    pub events: Vec<SeenEvent>,
    pub heartbeats: Vec<u64>,
    /// Whether a disk or a link was slow, or the node was suspended.
    pub was_degraded: bool,
}

#[derive(Clone, Debug)]
pub struct Write {
    /// The whole path, with its namespace.
    pub path: String,
    pub audience: Audience,
    /// `None` after a refusal and without an answer.
    pub version: Option<u64>,
    pub is_refused: bool,
    pub end_ns: u64,
}

/// Whether the subscriber may learn of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    Permitted,
    /// Its policy has never allowed the path.
    Forbidden,
    /// The end of its token or of its permission was acknowledged before the write began.
    Revoked,
}

#[derive(Clone, Debug)]
pub struct SeenEvent {
    pub path: String,
    pub version: u64,
    pub ns: u64,
    /// The version that a read at any node has returned right afterwards; 0 if it has found none.
    pub read_version: Option<u64>,
}

/// An agent with a template of one secret, and a cache of it.
#[derive(Clone, Debug, Default)]
pub struct AgentRecord {
    pub name: String,
    /// Each acknowledged version with the time of its answer.
    pub writes: Vec<(u64, u64)>,
    /// The versions that the template's file had, and that the cache has returned, with the times of the looks.
    pub in_template: Vec<(u64, u64)>,
    pub in_cache: Vec<(u64, u64)>,
    /// The scenario has no faults, so both must show each version after this time.
    pub shown_within_ns: Option<u64>,
}
