//! Archives of the whole state, in the format of HashiCorp's Raft snapshots: a gzipped tar with `meta.json`,
//! `state.bin`, `SHA256SUMS` and `SHA256SUMS.sealed`, so that existing scripts and tools can read them. Reader and
//! writer process the data in pieces, use constant memory, and do no I/O.
//!
//! `state.bin` is a sequence of records: the length as a varint, then a protobuf message with the key in field 1 and
//! the value in field 2. The peers use the same format, so [`pairs`] reads their archives too. Their programs accept
//! only keys that are text. Keys are in the order of the state. The caller seals the checksums.

pub mod pairs;
mod reader;
mod writer;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use reader::{ArchivePart, Reader};
pub use writer::Writer;

/// Names of the files in an archive, in their order.
pub const META: &str = "meta.json";
/// File with all keys and values.
pub const STATE: &str = "state.bin";
/// File with the SHA-256 sums of the first two files, in the format of `sha256sum`.
pub const SUMS: &str = "SHA256SUMS";
/// File with the encrypted sums. They prove that the writer had the cluster's keys.
pub const SEALED_SUMS: &str = "SHA256SUMS.sealed";

/// Context for the encryption of the sums.
pub const SUMS_CONTEXT: &[u8] = b"snapshot checksums";

/// Format of `state.bin` that this build writes.
pub const FORMAT: u32 = WITH_TEXT_KEYS;

/// First format of `state.bin` in which keys are text (`records::key_text`). In format 1 they are the bytes of the state.
pub const WITH_TEXT_KEYS: u32 = 2;

/// Content of `meta.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Meta {
    /// Version of the format, always 1.
    pub version: u32,
    /// Id of the archive.
    #[serde(rename = "ID")]
    pub id: String,
    /// Log index of the state.
    pub index: u64,
    /// Term of the log entry at `index`.
    pub term: u64,
    /// Members in older formats; unused today.
    pub peers: Value,
    /// Members of the cluster when the archive was made.
    pub configuration: Value,
    /// Log index of `configuration`.
    pub configuration_index: u64,
    /// Size of `state.bin` in bytes.
    pub size: u64,
    /// Fields that only Holdfast writes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub holdfast: Option<HoldfastMeta>,
}

/// Fields of `meta.json` that only Holdfast writes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct HoldfastMeta {
    /// Format of `state.bin`.
    pub format: u32,
    /// Cluster version. A node that does not know this version would misread the records.
    pub cluster_version: u32,
    pub cluster_id: String,
    pub keys: u64,
    /// Names of the kinds of keys, by the number at the start of each key.
    pub kinds: BTreeMap<u8, String>,
    /// Only in the snapshot of a schedule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ancestors: Option<Ancestors>,
}

/// The earlier snapshots in a folder that the same history has stored, by the times in their names. They order the
/// snapshots without a clock, and reveal those of a clone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Ancestors {
    pub times: Vec<i64>,
    /// Snapshots up to this time are not listed.
    pub until: i64,
}

impl Default for Meta {
    fn default() -> Meta {
        Meta {
            version: 1,
            id: String::new(),
            index: 0,
            term: 0,
            peers: Value::Null,
            configuration: Value::Null,
            configuration_index: 0,
            size: 0,
            holdfast: None,
        }
    }
}

/// Reason why an archive cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ArchiveError {
    /// The data is not gzip, or is damaged.
    #[error("failed to decompress snapshot: {0}")]
    Gzip(String),
    /// The tar has another layout, or is damaged.
    #[error("failed to read snapshot file: {0}")]
    Layout(String),
    /// The data ends too early.
    #[error("failed to read snapshot file: it is cut off")]
    Cut,
    /// A checksum is wrong.
    #[error("failed to read snapshot file: the checksum of {0} is wrong")]
    Checksum(String),
    /// `state.bin` has an invalid format.
    #[error("failed to read snapshot file: state.bin: {0}")]
    State(String),
}

impl HoldfastMeta {
    /// Returns the name of a key's kind; for `logical` with the UUID of the mount.
    pub fn kind_name(&self, key: &[u8]) -> String {
        let kind = key.first().copied().unwrap_or(0);
        match (self.kinds.get(&kind).map(String::as_str), key.get(5..21)) {
            (Some("logical"), Some(mount)) => format!("logical/{}", hex::encode(mount)),
            (Some(name), _) => name.to_string(),
            (None, _) => format!("kind-{kind:02x}"),
        }
    }
}

/// Formats the sums as `sha256sum` does.
pub fn format_checksums(sums: &[(String, [u8; 32])]) -> String {
    sums.iter().map(|(name, sum)| format!("{}  {name}\n", hex::encode(sum))).collect()
}

#[cfg(test)]
mod tests;
