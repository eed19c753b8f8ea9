//! The stored form of records: one byte for the format, then the record in postcard. Each kind of record numbers its own
//! formats. A format that was ever written must stay readable.
//!
//! # Adding a field to a record
//!
//! 1. Put the field at the end of the struct. Its empty value (no text, `None`, `false`, zero) must mean what applied
//!    before the field existed.
//! 2. Add an element to the record's [`Record::ADDED`]: the size of the new fields while they are empty.
//! 3. If one of the new fields is set, return the new format from [`Record::format`], and the cluster version that
//!    introduces it from [`Record::required_version`].
//! 4. Add a record of the new format with its bytes to the test of the record's golden bytes. Never change the
//!    existing bytes.
//!
//! Nothing else is needed. Older records are read as if the new fields were empty. A record whose new fields are
//! empty is written in the older format, so that nodes of the older version can read it while a cluster is upgraded
//! node by node. A transaction with a record in a newer format is refused until the cluster's version allows it
//! (`Txn::required_cluster_version`).
//!
//! Any other change (another type, a removed field) needs [`Record::older`].

use std::fmt;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::records::schema;

pub trait Record: Serialize + DeserializeOwned {
    /// The name of the record in errors: "the {NAME} ...".
    const NAME: &'static str;

    /// For each format since format 2, the fields that it added.
    const ADDED: &'static [AddedFields] = &[];

    /// Returns the oldest format that can hold this record.
    fn format(&self) -> u8 {
        1
    }

    /// Returns the cluster version that all members must support before this record may be written; 0 for any. A new kind
    /// of record needs a version too, if a node of the previous release would do harm by ignoring it.
    fn required_version(&self) -> u32 {
        0
    }

    /// Reads the bytes of an older format. Returns `None` if they are malformed. Fields that were added later are
    /// empty.
    fn older(format: u8, bytes: &[u8]) -> Option<Self> {
        decode_exact(&[bytes, &vec![0; added_fields_size::<Self>(format)]].concat())
    }
}

/// The fields that one format added to a record.
#[derive(Clone, Copy, Debug)]
pub struct AddedFields {
    /// Size of the new fields while they are empty: one byte for each text, number, flag, list, map or `Option`, two
    /// for a `Duration`, N for an array of N bytes.
    pub empty_bytes: usize,
}

/// Returns the newest format of a kind of record.
const fn newest_format<T: Record>() -> u8 {
    1 + T::ADDED.len() as u8
}

/// Returns the size of all fields that were added after `format`, in bytes, while they are empty.
fn added_fields_size<T: Record>(format: u8) -> usize {
    T::ADDED.iter().skip(usize::from(format.saturating_sub(1))).map(|added| added.empty_bytes).sum()
}

/// Encodes a record in the oldest format that can hold it.
pub fn encode<T: Record>(record: &T) -> Bytes {
    let format = record.format();
    let mut bytes = postcard::to_extend(record, vec![format]).expect("a record always encodes");
    let kept = bytes.len().saturating_sub(added_fields_size::<T>(format));
    assert!(bytes[kept..].iter().all(|byte| *byte == 0), "format {format} does not hold all of the {}", T::NAME);
    bytes.truncate(kept);
    bytes.into()
}

/// Decodes the record that is stored under `key`; only the error uses the key.
///
/// # Errors
/// If a newer version wrote the record, or the bytes are malformed.
pub fn decode<T: Record>(key: &[u8], bytes: &[u8]) -> Result<T, UnreadableRecord> {
    decode_any_format(bytes).map_err(|why| UnreadableRecord { name: T::NAME, key: schema::format_key(key), why })
}

/// Like [`decode`], for a record that an engine stores at `path` in its mount.
///
/// # Errors
/// Like [`decode`].
pub fn decode_at<T: Record>(path: &str, bytes: &[u8]) -> Result<T, UnreadableRecord> {
    decode_any_format(bytes).map_err(|why| UnreadableRecord { name: T::NAME, key: format!("{path:?}"), why })
}

/// Like [`decode_at`], but decodes only the first fields of `T`, which `S` repeats. All formats of `T` must have them.
///
/// # Errors
/// Like [`decode`].
pub fn decode_start_at<T: Record, S: DeserializeOwned>(path: &str, bytes: &[u8]) -> Result<S, UnreadableRecord> {
    let start = split_format::<T>(bytes)
        .and_then(|(_, rest)| postcard::from_bytes(rest).map_err(|_| UnreadableReason::Malformed));
    start.map_err(|why| UnreadableRecord { name: T::NAME, key: format!("{path:?}"), why })
}

fn split_format<T: Record>(bytes: &[u8]) -> Result<(u8, &[u8]), UnreadableReason> {
    let newest = newest_format::<T>();
    match bytes.split_first() {
        None | Some((0, _)) => Err(UnreadableReason::Malformed),
        Some((&format, _)) if format > newest => Err(UnreadableReason::Newer { format, newest }),
        Some((&format, rest)) => Ok((format, rest)),
    }
}

fn decode_any_format<T: Record>(bytes: &[u8]) -> Result<T, UnreadableReason> {
    let (format, rest) = split_format::<T>(bytes)?;
    let found = if format < newest_format::<T>() { T::older(format, rest) } else { decode_exact(rest) };
    found.ok_or(UnreadableReason::Malformed)
}

/// Decodes a record. Returns `None` if bytes are left over.
fn decode_exact<T: Record>(bytes: &[u8]) -> Option<T> {
    postcard::take_from_bytes(bytes).ok().filter(|(_, rest)| rest.is_empty()).map(|(record, _)| record)
}

/// A stored record that this build cannot read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnreadableRecord {
    name: &'static str,
    key: String,
    why: UnreadableReason,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum UnreadableReason {
    Newer { format: u8, newest: u8 },
    Malformed,
}

impl fmt::Display for UnreadableRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the {}", self.name)?;
        if !self.key.is_empty() {
            write!(f, " {}", self.key)?;
        }
        match self.why {
            UnreadableReason::Newer { format, newest } => write!(
                f,
                " was written by a newer version of Holdfast (format {format}, this version reads up to {newest}): \
                 upgrade this node"
            ),
            UnreadableReason::Malformed => write!(f, " is damaged: its bytes are not a valid record"),
        }
    }
}

impl std::error::Error for UnreadableRecord {}

/// Checks that the record encodes to these bytes (in hex) and decodes from them. A release has written these bytes, so
/// they must never change.
#[cfg(any(test, feature = "testing"))]
#[track_caller]
pub fn assert_stored_as<T: Record>(record: &T, golden: &str) {
    assert_eq!(hex::encode(encode(record)), golden, "the {} is stored in other bytes than before", T::NAME);
    let read: T = decode(b"", &hex::decode(golden).expect("hex")).expect("the bytes are readable");
    assert_eq!(encode(&read), encode(record), "the {} is not read whole", T::NAME);
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct FirstFormat {
        name: String,
    }

    impl Record for FirstFormat {
        const NAME: &'static str = "sample";
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Second {
        name: String,
        size: u32,
        tags: Vec<String>,
    }

    impl Record for Second {
        const NAME: &'static str = "sample";
        const ADDED: &'static [AddedFields] = &[AddedFields { empty_bytes: 2 }];

        fn format(&self) -> u8 {
            if self.size == 0 && self.tags.is_empty() { 1 } else { 2 }
        }
    }

    const KEY: &[u8] = b"\x42a name";

    #[test]
    fn new_fields_of_older_records_are_empty() {
        let old = encode(&FirstFormat { name: "a".into() });
        let read: Second = decode(KEY, &old).unwrap();
        assert_eq!(read, Second { name: "a".into(), size: 0, tags: Vec::new() });
        assert_eq!(encode(&read), old, "written as the older version reads it");
    }

    #[test]
    fn the_error_for_a_newer_format_names_the_record() {
        let record = Second { name: "a".into(), size: 0, tags: vec!["b".into()] };
        let new = encode(&record);
        assert_eq!(decode::<Second>(KEY, &new).unwrap(), record);
        let refused = decode::<FirstFormat>(KEY, &new).unwrap_err().to_string();
        assert!(refused.starts_with("the sample \"a name\" was written by a newer version"), "{refused}");
    }

    #[test]
    fn malformed_bytes_are_reported_as_damage() {
        for bytes in [&b""[..], b"\0\0", b"\x01", b"\x01\x05a", b"\x01\x01a\0", b"\x02\x01a\0"] {
            let refused = decode::<Second>(KEY, bytes).unwrap_err().to_string();
            assert!(refused.contains("is damaged"), "{bytes:?}: {refused}");
        }
    }
}
