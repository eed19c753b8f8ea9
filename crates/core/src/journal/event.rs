//! The records of a journal. No field takes text from a request or an error, so no record can hold a secret, a token or
//! the path of a secret.
//!
//! The file stores variants and fields by position. Add a variant only at the end of [`Event`], where older readers
//! skip it. Add a field only at the end of [`Activity`], where older readers ignore it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Length of one element of [`Traffic::slots`].
pub const SLOT_MS: u64 = 250;

/// Length of one element of the lists in [`Outcomes`].
pub const WINDOW_MS: u64 = 5000;

/// The name in an [`Event::Change`] when failed logins have locked out a user.
pub const LOCKOUT: &str = "lockout";

/// Longest time that one [`Activity`] covers.
pub const ACTIVITY_MS: u64 = 60_000;

/// Least time between two equal records of [`Event::DependencyFailed`].
pub const DEPENDENCY_MS: u64 = 10_000;

/// An event with its time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// A random number that all records of one process share.
    pub process: u32,
    /// The node's wall clock, in milliseconds since 1970.
    pub time_ms: i64,
    /// Time since the process started its journal. It includes pauses, and never jumps.
    pub uptime_ms: u64,
    pub event: Event,
}

/// A fact that a node has observed. `Members`, `Role`, `Seal`, `Epoch` and `Certificate` are states: the node records
/// them at its start, after each change, and every hour.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Event {
    Started(Box<NodeDescription>),
    /// An orderly stop has begun.
    Stopping,
    Stopped,
    /// The sign of life. The last one of a killed process is at most half a second older than its end.
    Activity(Box<Activity>),
    /// The process did not run for at least this time, which ends with the record.
    Paused {
        duration_ms: u64,
    },
    ClockJumped {
        by_ms: i64,
    },
    Members {
        cluster_id: String,
        members: Vec<Member>,
    },
    /// `leader` is `None` while the node has no contact to a leader with a quorum.
    Role {
        role: Role,
        term: u64,
        leader: Option<String>,
    },
    Seal {
        sealed: bool,
    },
    /// The epoch of the state, which a restore changes.
    Epoch {
        epoch: u64,
    },
    /// `silent_ms` is the time since the peer's last message, or `None` if this process has received none.
    PeerLost {
        peer: String,
        silent_ms: Option<u64>,
    },
    PeerFound {
        peer: String,
    },
    /// The peer's report about itself. It outlasts a peer that cannot write its own journal.
    PeerHealth {
        peer: String,
        sealed: bool,
        audit_failed: bool,
        storage_failed: bool,
        disk_full: bool,
    },
    QuorumLost {
        missing: Vec<String>,
    },
    QuorumRestored,
    /// A write or sync began `waited_ms` ago, and has not returned.
    DiskSlow {
        waited_ms: u64,
    },
    DiskResponsive,
    /// The free space has fallen below the reserve, or has risen above it again.
    DiskSpace {
        full: bool,
        free_bytes: Option<u64>,
    },
    /// A call on the journal's own file has failed.
    DiskFailed {
        call: DiskCall,
        errno: Option<i32>,
    },
    DiskRecovered {
        call: DiskCall,
    },
    /// The log or the state has failed. The node acknowledges nothing until its next start.
    StorageFailed,
    /// `remedy` is `passing`, `person` or `configuration`.
    KmsFailed {
        seal: String,
        remedy: String,
    },
    KmsRecovered {
        seal: String,
    },
    /// The audit devices, after a change of their list or of their health.
    AuditDevices {
        devices: Vec<AuditDevice>,
    },
    /// This node has carried out an operator's command. `name` is the pattern of the endpoint, such as `sys/step-down`.
    /// Without `confirmed`, the outcome is unknown.
    Command {
        name: String,
        took_ms: u64,
        confirmed: bool,
    },
    /// Records are missing: the buffer was full while the disk failed, or the bundle was full.
    RecordsDropped {
        count: u64,
    },
    /// The node could not read its file for this export, which has only the records in memory.
    FileUnreadable,
    /// A connected peer did not answer the probe that was sent `waited_ms` ago.
    ProbeFailed {
        peer: String,
        waited_ms: u64,
    },
    /// A client has written or deleted a setting, or has taken access away. `name` is the pattern of the endpoint, after
    /// the type of its mount, such as `sys/policies/acl/{name...}` or `auth/approle/role/{role_name}`.
    Change {
        name: String,
        is_deletion: bool,
        in_namespace: bool,
    },
    /// The certificate of the listener with this address. The time is that of its first expiry, in seconds since 1970.
    Certificate {
        listener: String,
        expires: i64,
    },
    /// A signal has made the node read its configuration again.
    Reloaded {
        succeeded: bool,
    },
    /// A member has refused this node, because its data directory is an old copy.
    OutdatedDirectory,
    /// A leader contradicts this node's data.
    Diverged,
    /// This leader has lost or regained the contact with its primary, or with a secondary.
    SiteContact {
        is_lost: bool,
    },
    /// The first refusal of its kind in a minute. `name` is as in `Change`.
    Refusal {
        name: String,
        reason: RefusalReason,
    },
    /// The first failure of its kind in [`DEPENDENCY_MS`]. Both fields are labels of `telemetry::dependencies`.
    DependencyFailed {
        part: String,
        reason: String,
    },
    /// The only record of a process that could not start. The fields are those of `DependencyFailed`.
    StartFailed {
        part: String,
        reason: String,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RefusalReason {
    /// Status 400.
    BadRequest,
    InvalidToken,
    /// Any other status 403.
    Denied,
    /// Status 429.
    Quota,
    /// Status 400 or 403 for a login.
    Login(LoginRefusal),
}

/// The check that a login has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LoginRefusal {
    Issuer,
    Audience,
    Expiry,
    Signature,
    Claim,
    Address,
}

/// A node and its configuration at the start of a process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeDescription {
    pub node_id: String,
    /// Changes when the data directory is emptied.
    pub incarnation: u64,
    /// Number of starts of this incarnation.
    pub start_count: u64,
    pub version: String,
    pub cluster_address: String,
    /// Time since the machine booted. It distinguishes the restart of a machine from that of a process.
    pub machine_uptime_ms: u64,
    pub performance_multiplier: u32,
    /// The names of the enabled seals that use a KMS.
    pub kms_seals: Vec<String>,
    /// The JSON text of `sys/config/state/sanitized`; empty if it is too long for a record.
    pub configuration: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub node_id: String,
    pub incarnation: u64,
    pub address: String,
    pub voter: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    Active,
    /// Leads with a quorum, but does not serve: it is sealed, or its term has only begun.
    Leader,
    Standby,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskCall {
    Write,
    Sync,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditDevice {
    pub name: String,
    /// `file`, `socket` or `syslog`.
    pub kind: String,
    pub failing: bool,
}

/// The measurements of at most one minute, which ends with the record. Its size does not grow with the load.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Activity {
    /// The uptime at which all lists begin. A list ends after its last measurement.
    pub from_uptime_ms: u64,
    /// Requests outside `sys/` at this node's listeners, including those that it forwarded.
    pub reads: Traffic,
    pub writes: Traffic,
    /// Numbers of all other answers, by status.
    pub other_answers: BTreeMap<u16, u64>,
    /// Calls of engines and auth methods to other services, like [`Traffic::slots`].
    pub service_calls: Vec<Slot>,
    /// The longest sync that ended in each second, rounded up; 0 if none ended.
    pub sync_ms: Vec<u32>,
    /// By `node_id`.
    pub peers: BTreeMap<String, PeerTiming>,
    /// Empty in the journals of 0.3.0.
    #[serde(default)]
    pub outcomes: Outcomes,
}

/// The times of the errors among the reads and writes. Each list has one element for each [`WINDOW_MS`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcomes {
    pub answers: Vec<u32>,
    /// For each status from 400, its rounded share of the answers. Counts would shorten the history under load.
    pub error_percents: BTreeMap<u16, Vec<u8>>,
    pub failed_handshakes: BTreeMap<HandshakeFailure, Vec<u32>>,
}

/// The reason why a client got no TLS connection to a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HandshakeFailure {
    /// The client has refused this node's certificate.
    ServerCertificate,
    /// This node has refused the client's certificate, or has missed it.
    ClientCertificate,
    PlainHttp,
    Other,
    /// An attempt to accept a connection has failed, usually for lack of file descriptors.
    NotAccepted,
}

impl HandshakeFailure {
    pub const ALL: [HandshakeFailure; 5] =
        [Self::ServerCertificate, Self::ClientCertificate, Self::PlainHttp, Self::Other, Self::NotAccepted];

    pub fn name(self) -> &'static str {
        match self {
            Self::ServerCertificate => "server_certificate",
            Self::ClientCertificate => "client_certificate",
            Self::PlainHttp => "plain_http",
            Self::Other => "other",
            Self::NotAccepted => "not_accepted",
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traffic {
    /// Numbers of answers by status. 499 counts the requests whose clients left before the answer.
    pub answers: BTreeMap<u16, u64>,
    /// One element for each [`SLOT_MS`].
    pub slots: Vec<Slot>,
}

/// The outcomes within one [`SLOT_MS`]. A success is a status 2xx, or 404 for a read. A failure is 499 or 5xx.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Slot {
    #[default]
    #[serde(rename = ".")]
    Idle,
    #[serde(rename = "+")]
    Succeeded,
    #[serde(rename = "-")]
    Failed,
    #[serde(rename = "*")]
    Mixed,
    /// A request has waited for the whole time, and none has ended.
    #[serde(rename = "w")]
    Waiting,
}

impl Slot {
    /// Returns the summary of both slots' requests.
    #[must_use]
    pub fn merge(self, other: Slot) -> Slot {
        match (self, other) {
            (Slot::Idle, slot) | (slot, Slot::Idle) => slot,
            (Slot::Waiting, slot) | (slot, Slot::Waiting) => slot,
            _ if self == other => self,
            _ => Slot::Mixed,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerTiming {
    /// The round trip of the probe that returned in each second, rounded up; 0 if none returned.
    pub round_trip_ms: Vec<u32>,
    /// The peer's wall clock minus this node's, measured by the fastest probe.
    pub clock_offset_ms: i64,
}
