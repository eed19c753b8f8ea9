//! The events in which the simulated plugin and its clients say what they have seen.

pub const EVENT: &str = "plugin";

/// The id of a client's request follows.
pub const RECEIVED: &str = "received ";

/// An instance has found the write of another one, and could still write afterwards.
pub const FOREIGN_WRITE: &str = "an instance that had ended has written after the start of its successor";

pub const UNSERVED: &str = "the plugin does not serve after the last fault";
