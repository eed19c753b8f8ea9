//! The clients' calls for secrets, and their results. The outcome of a timeout, a 5xx status or a broken connection is
//! unknown. After a 4xx status, the call had no effect. Clients do not repeat writes.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

/// A client's call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KvCall {
    /// Writes a value with a unique serial number. With `cas`, it replaces only that version.
    Put {
        serial: u64,
        /// Required current version (0: the key has no value).
        cas: Option<u64>,
    },
    /// Reads the current version.
    Get,
}

/// The reason of an unknown outcome if the client's deadline has passed.
pub const TIMED_OUT: &str = "deadline";

/// The start of the reason after a 5xx status.
pub const SERVER_ERROR: &str = "status 5";

/// Result of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KvOutcome {
    /// A write was acknowledged and created this version.
    Written { version: u64 },
    /// A read returned this version and serial number.
    Read {
        version: u64,
        /// Serial number in the value.
        serial: u64,
    },
    /// A read found no value, which counts as version 0.
    Missing,
    /// A 4xx status: the call had no effect.
    Rejected { status: u16 },
    /// Unknown: the call may or may not have had an effect.
    Unknown { why: String },
}

/// Phase of the run in which a call was made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Faults may be present.
    Load,
    /// All faults have ended and the cluster serves again: each call must succeed.
    Final,
}

/// A call with its result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KvOp {
    /// Number of the call, in the order in which calls began.
    pub id: usize,
    /// Number of the client.
    pub client: usize,
    /// Number of the node that got the request.
    pub node: usize,
    pub key: String,
    pub call: KvCall,
    /// Phase of the run in which the call was made.
    pub phase: Phase,
    /// Simulated start time in nanoseconds.
    pub start_ns: u64,
    /// Simulated end time in nanoseconds, or the largest number while there is no answer.
    pub end_ns: u64,
    pub outcome: KvOutcome,
}

impl KvOp {
    /// Returns a call that has no id and no answer yet.
    pub fn begin(client: usize, node: usize, key: &str, call: KvCall, phase: Phase, start_ns: u64) -> KvOp {
        let outcome = KvOutcome::Unknown { why: String::new() };
        KvOp { id: 0, client, node, key: key.to_string(), call, phase, start_ns, end_ns: u64::MAX, outcome }
    }

    /// Returns the version that was the current one at some time during this call, if the result proves one.
    pub fn observed_version(&self) -> Option<u64> {
        match self.outcome {
            KvOutcome::Written { version } | KvOutcome::Read { version, .. } => Some(version),
            KvOutcome::Missing => Some(0),
            KvOutcome::Rejected { .. } | KvOutcome::Unknown { .. } => None,
        }
    }

    /// Returns the serial number that this call wrote or may have written.
    pub fn written_serial(&self) -> Option<u64> {
        match (&self.call, &self.outcome) {
            (KvCall::Put { serial, .. }, KvOutcome::Written { .. } | KvOutcome::Unknown { .. }) => Some(*serial),
            _ => None,
        }
    }
}

impl fmt::Display for KvOp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let KvOp { id, client, node, key, call: ask, start_ns, end_ns, outcome, .. } = self;
        let ms = |ns: u64| if ns == u64::MAX { "-".to_string() } else { format!("{:.3}", ns as f64 / 1e6) };
        write!(f, "op{id} c{client}->n{} {key} {ask:?} {outcome:?} [{}..{} ms]", node + 1, ms(*start_ns), ms(*end_ns))
    }
}

/// The calls of a run. Clones share them.
#[derive(Clone, Default)]
pub struct KvHistory(Arc<Mutex<Vec<KvOp>>>);

impl KvHistory {
    /// Notes the start of a call and returns its number.
    pub fn begin(&self, mut op: KvOp) -> usize {
        let mut ops = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        op.id = ops.len();
        op.end_ns = u64::MAX;
        op.outcome = KvOutcome::Unknown { why: "in flight".to_string() };
        ops.push(op);
        ops.len() - 1
    }

    /// Notes the result of a call.
    pub fn end(&self, id: usize, end_ns: u64, outcome: KvOutcome) {
        let op = &mut self.0.lock().unwrap_or_else(PoisonError::into_inner)[id];
        op.outcome = outcome;
        op.end_ns = end_ns;
    }

    /// Returns all calls so far, in the order in which they began.
    pub fn ops(&self) -> Vec<KvOp> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
