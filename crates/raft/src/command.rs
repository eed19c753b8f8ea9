//! Commands: the proposals to Raft, and the results of applying them. The proposer encodes a command once, behind a
//! format version; log, replication and followers pass the bytes on, and only `apply` decodes them.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::sites::{FollowSteps, InstallCopy, ModeChange};
use crate::staged::StagedFile;

/// The latest command format that this build reads. A command is written in the earliest format that contains it. A
/// new kind of command needs a new format, which is written only from a certain version of the cluster on
/// (`crates/raft/src/version.rs`).
///
/// | format | commands |
/// |---|---|
/// | 1 | all others |
/// | 2 | [`CommandBody::Restore`] |
/// | 3 | [`CommandBody::Turn`], [`CommandBody::Follow`] |
/// | 4 | [`CommandBody::Adopt`] |
/// | 5 | [`CommandBody::Group`] |
pub const FORMAT: u8 = 5;

const RESTORES: u8 = 2;
const REPLICATES: u8 = 3;
const ADOPTS: u8 = 4;
const GROUPS: u8 = 5;

/// An encoded command: one format byte and the postcard form of [`CommandBody`].
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command(pub Bytes);

impl Command {
    pub fn encode(body: &CommandBody) -> Command {
        let format = match body {
            CommandBody::Restore { .. } => RESTORES,
            CommandBody::Turn(_) | CommandBody::Follow(_) => REPLICATES,
            CommandBody::Adopt(_) => ADOPTS,
            CommandBody::Group(_) => GROUPS,
            _ => 1,
        };
        // The log keeps these bytes in memory for a while, so they must not have spare capacity.
        let mut bytes = Vec::with_capacity(body.encoded_size());
        bytes.push(format);
        Command(postcard::to_extend(body, bytes).expect("a command body always encodes").into())
    }

    /// # Errors
    /// If the format is newer than this build, or the bytes are not a command.
    pub fn decode(&self) -> Result<CommandBody, DecodeError> {
        match self.0.split_first() {
            Some((1..=FORMAT, rest)) => postcard::from_bytes(rest).map_err(DecodeError::Malformed),
            Some((&format, _)) => Err(DecodeError::Format(format)),
            None => Err(DecodeError::Format(0)),
        }
    }

    /// Returns whether the command may replace the whole state, without decoding the command.
    pub fn replaces_state(&self) -> bool {
        matches!(self.0.first(), Some(&(RESTORES | ADOPTS)))
    }

    /// Returns the number of batches in a group, or 1 for any other command, without decoding the command.
    pub(crate) fn count(&self) -> usize {
        match self.0.split_first() {
            // A group begins with the number of its variant and its length.
            Some((&GROUPS, rest)) => postcard::from_bytes::<(u32, usize)>(rest).map_or(1, |(_, count)| count),
            _ => 1,
        }
    }

    pub fn size(&self) -> usize {
        self.0.len()
    }
}

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Command({} bytes)", self.0.len())
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    #[error("a command of format {0}; this build reads format {FORMAT}")]
    Format(u8),
    #[error("a malformed command: {0}")]
    Malformed(postcard::Error),
}

/// The kinds of commands. New kinds go to the end: postcard numbers the variants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommandBody {
    /// Applies all writes if every check still holds, otherwise none.
    Batch(Batch),
    /// Deletes at most `limit` keys that begin with `prefix`, in order. [`Outcome::Done`] says whether more keys are
    /// left.
    DeletePrefix {
        epoch: u64,
        prefix: Bytes,
        limit: u32,
    },
    /// Seals the cluster by setting the seal record (protocol.md, section 5). The command is a conflict if there is
    /// already a seal record.
    Seal {
        epoch: u64,
        /// Random id of the seal record.
        id: [u8; 16],
    },
    /// Removes the seal record `id`, which unseals the cluster. `apply` checks the signature, made with the seal's
    /// check key over cluster id and record id. A second removal of the same id does nothing.
    Unseal {
        epoch: u64,
        id: [u8; 16],
        /// Ed25519 signature over cluster id and record id.
        signature: Bytes,
    },
    /// Raises the version of the cluster, which never falls.
    ClusterVersion {
        epoch: u64,
        version: u32,
    },
    Noop,
    /// Replaces the state by the content of a file that a quorum has stored, and raises the epoch.
    Restore {
        epoch: u64,
        file: StagedFile,
        /// Whether the barrier's keys come from the file too.
        foreign: bool,
    },
    Turn(Box<ModeChange>),
    Follow(Box<FollowSteps>),
    Adopt(Box<InstallCopy>),
    /// Batches that were proposed at the same time (ADR 21). Each is applied or refused by itself, in order, and has a
    /// result of its own.
    Group(Vec<Batch>),
}

impl CommandBody {
    /// Returns the size of the encoded command in bytes.
    pub(crate) fn encoded_size(&self) -> usize {
        let size = postcard::serialize_with_flavor(self, postcard::ser_flavors::Size::default());
        1 + size.expect("a command body always encodes")
    }

    /// Returns the state epoch in which the command was prepared. In another epoch the command is a conflict
    /// (protocol.md, section 6).
    pub fn epoch(&self) -> Option<u64> {
        match self {
            CommandBody::Batch(batch) => Some(batch.epoch),
            CommandBody::DeletePrefix { epoch, .. }
            | CommandBody::Seal { epoch, .. }
            | CommandBody::Unseal { epoch, .. }
            | CommandBody::ClusterVersion { epoch, .. }
            | CommandBody::Restore { epoch, .. } => Some(*epoch),
            CommandBody::Turn(turn) => Some(turn.epoch),
            CommandBody::Follow(follow) => Some(follow.epoch),
            CommandBody::Adopt(adopt) => Some(adopt.epoch),
            // Each batch of a group has its own epoch.
            CommandBody::Noop | CommandBody::Group(_) => None,
        }
    }
}

/// Checks and writes; `apply` carries out all writes or none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// State epoch in which the batch was prepared. In another epoch it is a conflict; a restore raises the epoch.
    pub epoch: u64,
    /// If set, the batch is a conflict in any other Raft term: background work ends with the leadership in which it
    /// began.
    pub term: Option<u64>,
    /// Keys that must still have these revisions.
    pub checks: Vec<KeyCheck>,
    /// Listed ranges that must still hold the same keys at the same revisions.
    pub ranges: Vec<RangeCheck>,
    pub writes: Vec<Write>,
    /// Number of values in the batch that each barrier term has encrypted; `apply` adds them up.
    pub sealed: Vec<(u32, u32)>,
}

/// A key that was read, and its revision at that time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyCheck {
    pub key: Bytes,
    /// Log index of the last write to the key; 0 if the key was absent.
    pub revision: u64,
}

/// A listed range: the first `limit` keys in `from..to` were `count` keys whose highest revision was `revision`. Since
/// revisions only grow, any insert, write or delete changes one of these two numbers, as long as `count` is less than
/// `limit`. In a full page another key may replace a deleted one unnoticed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeCheck {
    /// First key of the range.
    pub from: Bytes,
    /// End of the range, which is the first key after it.
    pub to: Bytes,
    pub limit: u32,
    pub count: u32,
    /// Highest revision among the keys; 0 if there are none.
    pub revision: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Write {
    Put {
        key: Bytes,
        /// The value, encrypted by the barrier, or plain if the schema says so.
        value: Bytes,
    },
    /// Removes a key, which may be absent.
    Delete { key: Bytes },
}

impl Write {
    pub fn key(&self) -> &Bytes {
        match self {
            Write::Put { key, .. } | Write::Delete { key } => key,
        }
    }
}

/// The result of applying a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApplyResult {
    /// Log index of the command's entry, which becomes the revision of the keys it writes.
    pub index: u64,
    pub outcome: Outcome,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The command was carried out.
    Done {
        /// Whether there are more keys to delete; only for [`CommandBody::DeletePrefix`].
        more: bool,
    },
    /// A check failed, and nothing was written.
    Conflict {
        /// The first key whose check failed; empty if epoch or term differ.
        key: Bytes,
    },
    /// The command cannot be applied, for example because of a wrong signature or an unknown format. Nothing was
    /// written.
    Refused {
        /// The reason, in the same words on every node.
        reason: String,
    },
}
