//! The types that openraft needs, with Holdfast's choices.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::command::{ApplyResult, Command};
use holdfast_base::runtime::raft_rt::RaftRuntime;

/// Raft's node id: a random number that is created together with a data directory and bound to it. The operator's
/// `node_id` is only a label (protocol.md, section 1).
pub type Incarnation = u64;

/// A member in the membership. The address is the one with which the member joined; the address book has the current
/// one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub label: String,
    /// `host:port` of the cluster listener when the member joined.
    pub address: String,
    pub public_key: [u8; 32],
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.label, self.address)
    }
}

/// A value and the log index of its last write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VersionedValue {
    pub revision: u64,
    pub value: Bytes,
}

openraft::declare_raft_types!(
    /// Holdfast's instance of openraft: one leader in each term, as in the Raft paper. An entry has a result for each
    /// of its commands.
    pub TypeConfig:
        D = Command,
        R = Vec<ApplyResult>,
        NodeId = Incarnation,
        Node = Member,
        Term = u64,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>,
        AsyncRuntime = RaftRuntime,
);

pub type LogId = openraft::type_config::alias::LogIdOf<TypeConfig>;

/// Formats the end of a log as text.
pub struct LogEndDisplay(pub Option<LogId>);

impl std::fmt::Display for LogEndDisplay {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.0 {
            Some(id) => id.fmt(f),
            None => f.write_str("its beginning"),
        }
    }
}

/// A vote: term, candidate and whether a quorum granted it.
pub type Vote = openraft::type_config::alias::VoteOf<TypeConfig>;
pub type Entry = openraft::type_config::alias::EntryOf<TypeConfig>;
pub type Payload = <TypeConfig as openraft::RaftTypeConfig>::Payload;
/// A membership, and the position of its log entry.
pub type StoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;
/// Log position and membership of a snapshot.
pub type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<TypeConfig>;
