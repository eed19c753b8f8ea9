//! Storage records of KV version 2 and their JSON: the mount's settings, a key's metadata, a version's data.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::authors::Authors;
use holdfast_backend::logical::{Error, Request, Result};
use holdfast_backend::{Bytes, MountTxn, fields};
use holdfast_base::records::codec::{self, AddedFields, Record};
use holdfast_base::runtime::UnixTime;

/// Settings of the mount.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Config {
    /// Number of versions to keep for each key; 0 is the default.
    pub max_versions: u32,
    pub cas_required: bool,
    pub metadata_cas_required: bool,
    /// Seconds until a version is deleted; 0 is never; -1 is never, and overrides the keys' settings.
    pub delete_version_after: i64,
}

/// Settings and versions of a key.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Metadata {
    pub created: UnixTime,
    pub updated: UnixTime,
    /// Number of the latest version; 0 before the first write.
    pub current: u64,
    /// Number of the oldest version; 0 until the limit of versions is reached.
    pub oldest: u64,
    pub versions: BTreeMap<u64, Version>,
    /// Number of versions to keep; 0 for the mount's setting.
    pub max_versions: u32,
    pub cas_required: bool,
    /// Seconds until a version is deleted; 0 for the mount's setting.
    pub delete_version_after: i64,
    pub custom: BTreeMap<String, String>,
    /// Counts the changes of the metadata, without new versions.
    pub metadata_version: u64,
    pub metadata_cas_required: bool,
    /// Format 2.
    pub authors: Authors,
}

/// The first fields of [`Metadata`], which are enough to read a version. It builds no tree of versions, and skips the authors.
#[derive(Deserialize)]
pub(super) struct MetadataStart {
    _created: UnixTime,
    updated: UnixTime,
    pub current: u64,
    _oldest: u64,
    versions: Vec<(u64, Version)>,
    _settings: (u32, bool, i64),
    pub custom: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Version {
    pub created: UnixTime,
    /// Time when the version was deleted or will be.
    pub deleted: Option<UnixTime>,
    pub destroyed: bool,
}

impl Record for Config {
    const NAME: &'static str = "configuration of the mount";
}

impl Record for Metadata {
    const NAME: &'static str = "metadata of the secret";
    const ADDED: &'static [AddedFields] = &[AddedFields { empty_bytes: 4 }];

    fn format(&self) -> u8 {
        if self.authors.is_empty() { 1 } else { 2 }
    }
}

impl Config {
    pub async fn load(txn: &mut dyn MountTxn) -> Result<Config> {
        match txn.get(CONFIG).await? {
            Some(bytes) => Ok(codec::decode_at(CONFIG, &bytes)?),
            None => Ok(Config::default()),
        }
    }

    pub fn store(&self, txn: &mut dyn MountTxn) {
        txn.put(CONFIG, &codec::encode(self));
    }

    pub fn to_json(&self) -> Value {
        json!({
            "max_versions": self.max_versions,
            "cas_required": self.cas_required,
            "metadata_cas_required": self.metadata_cas_required,
            "delete_version_after": format_duration(self.delete_version_after),
        })
    }

    /// Returns how long a version of this key lives: the shorter of the key's and the mount's time.
    pub fn version_lifetime(&self, metadata: &Metadata) -> Option<Duration> {
        let seconds = match (self.delete_version_after, metadata.delete_version_after) {
            (..0, _) => 0,
            (0, key) => key,
            (mount, ..=0) => mount,
            (mount, key) => mount.min(key),
        };
        u64::try_from(seconds).ok().filter(|seconds| *seconds > 0).map(Duration::from_secs)
    }

    /// Returns how many versions of this key to keep: the larger of the key's and the mount's number.
    pub fn versions_to_keep(&self, metadata: &Metadata) -> usize {
        match self.max_versions.max(metadata.max_versions) {
            0 => VERSIONS_KEPT,
            max => max as usize,
        }
    }
}

impl Metadata {
    pub fn new(now: UnixTime) -> Metadata {
        Metadata {
            created: now,
            updated: now,
            current: 0,
            oldest: 0,
            versions: BTreeMap::new(),
            max_versions: 0,
            cas_required: false,
            delete_version_after: 0,
            custom: BTreeMap::new(),
            metadata_version: 0,
            metadata_cas_required: false,
            authors: Authors::default(),
        }
    }

    pub async fn load(txn: &mut dyn MountTxn, path: &str) -> Result<Option<Metadata>> {
        let key = metadata_key(path);
        let Some(bytes) = txn.get(&key).await? else { return Ok(None) };
        Ok(Some(codec::decode_at(&key, &bytes)?))
    }

    pub fn store(&self, txn: &mut dyn MountTxn, path: &str) {
        txn.need_version(self.required_version());
        txn.put(&metadata_key(path), &codec::encode(self));
    }

    pub fn to_json(&self) -> Value {
        let versions: Map<String, Value> = (self.versions.iter())
            .map(|(number, version)| (number.to_string(), self.authors.add_to_json(*number, version.to_json())))
            .collect();
        json!({
            "cas_required": self.cas_required,
            "created_time": self.created.rfc3339(),
            "current_metadata_version": self.metadata_version,
            "current_version": self.current,
            "custom_metadata": self.custom_json(),
            "delete_version_after": format_duration(self.delete_version_after),
            "last_updated_by": self.authors.last_json(),
            "max_versions": self.max_versions,
            "metadata_cas_required": self.metadata_cas_required,
            "oldest_version": self.oldest,
            "updated_time": self.updated.rfc3339(),
            "versions": versions,
        })
    }

    /// Returns the time by which deletions are judged. This node's clock may be behind that of the node that has deleted.
    pub fn time(&self, now: UnixTime) -> UnixTime {
        now.max(self.updated)
    }

    /// Returns the metadata of a version as JSON.
    pub fn version_json(&self, number: u64, version: &Version) -> Value {
        json!(version.with_metadata(number, &self.custom))
    }

    fn custom_json(&self) -> Value {
        if self.custom.is_empty() { Value::Null } else { json!(self.custom) }
    }
}

impl MetadataStart {
    pub async fn load(txn: &mut dyn MountTxn, path: &str) -> Result<Option<MetadataStart>> {
        let key = metadata_key(path);
        let Some(bytes) = txn.get(&key).await? else { return Ok(None) };
        Ok(Some(codec::decode_start_at::<Metadata, _>(&key, &bytes)?))
    }

    /// Returns a version, and whether it is readable at [`Metadata::time`].
    pub fn version(&self, number: u64, now: UnixTime) -> Option<(Version, bool)> {
        let (_, version) = self.versions.iter().rfind(|(own, _)| *own == number)?;
        Some((version.clone(), version.is_readable(now.max(self.updated))))
    }
}

/// The metadata of a version in an answer. The fields are sorted, like those of a [`Map`].
#[derive(Serialize)]
pub(super) struct VersionMetadata<'a> {
    created_time: String,
    custom_metadata: Option<&'a BTreeMap<String, String>>,
    deletion_time: String,
    destroyed: bool,
    version: u64,
}

impl Version {
    pub fn with_metadata<'a>(&self, number: u64, custom: &'a BTreeMap<String, String>) -> VersionMetadata<'a> {
        VersionMetadata {
            created_time: self.created.rfc3339(),
            custom_metadata: (!custom.is_empty()).then_some(custom),
            deletion_time: self.deleted.map(UnixTime::rfc3339).unwrap_or_default(),
            destroyed: self.destroyed,
            version: number,
        }
    }

    /// Returns whether the data can be read: it is neither deleted nor destroyed.
    pub fn is_readable(&self, now: UnixTime) -> bool {
        !self.destroyed && !self.is_deleted(now)
    }

    pub fn is_deleted(&self, now: UnixTime) -> bool {
        self.deleted.is_some_and(|deleted| deleted <= now)
    }

    fn to_json(&self) -> Map<String, Value> {
        Map::from_iter([
            ("created_time".to_string(), self.created.rfc3339().into()),
            ("deletion_time".to_string(), json!(self.deleted.map(UnixTime::rfc3339).unwrap_or_default())),
            ("destroyed".to_string(), json!(self.destroyed)),
        ])
    }
}

/// Reads the data of a version.
pub(super) async fn load_data(txn: &mut dyn MountTxn, path: &str, number: u64) -> Result<Value> {
    fields::decode_json(&load_encoded_data(txn, path, number).await?)
}

pub(super) async fn load_encoded_data(txn: &mut dyn MountTxn, path: &str, number: u64) -> Result<Bytes> {
    let key = data_key(path, number);
    txn.get(&key).await?.ok_or_else(|| malformed_record_error(&key))
}

pub(super) fn store_data(txn: &mut dyn MountTxn, path: &str, number: u64, data: &Value) {
    txn.put(&data_key(path, number), &fields::encode_json(data));
}

/// Writes the data of a version that is already encoded.
pub(super) fn store_encoded_data(txn: &mut dyn MountTxn, path: &str, number: u64, object: &[u8]) {
    txn.put(&data_key(path, number), object);
}

pub(super) fn delete_data(txn: &mut dyn MountTxn, path: &str, number: u64) {
    txn.delete(&data_key(path, number));
}

pub(super) fn delete_metadata(txn: &mut dyn MountTxn, path: &str) {
    txn.delete(&metadata_key(path));
}

/// Reads the field `max_versions`. Null and the empty text are 0.
pub(super) fn parse_max_versions(request: &Request) -> Result<Option<u32>> {
    let wrong = || Error::field("max_versions", "expected a whole number that is not negative");
    parse_integer(request, "max_versions")?.map(|number| u32::try_from(number).map_err(|_| wrong())).transpose()
}

/// Reads a boolean setting. Null and the empty text are false.
pub(super) fn parse_flag(request: &Request, field: &str) -> Result<Option<bool>> {
    if is_null_or_empty(request, field) { Ok(Some(false)) } else { request.flag(field) }
}

/// Reads an integer setting. Null and the empty text are 0.
pub(super) fn parse_integer(request: &Request, field: &str) -> Result<Option<i64>> {
    if is_null_or_empty(request, field) { Ok(Some(0)) } else { request.integer(field) }
}

/// Reads the field `delete_version_after`, in seconds. The empty text is 0.
pub(super) fn parse_delete_version_after(request: &Request) -> Result<Option<i64>> {
    let seconds = fields::parse_signed_seconds(request, "delete_version_after")?;
    let is_empty = request.data.get("delete_version_after").is_some_and(|value| value == "");
    Ok(seconds.or(is_empty.then_some(0)))
}

/// Returns whether a field is null or an empty text.
fn is_null_or_empty(request: &Request, field: &str) -> bool {
    request.data.get(field).is_some_and(|value| value.is_null() || value == "")
}

fn metadata_key(path: &str) -> String {
    [METADATA, path].concat()
}

/// Returns the storage key of a version's data. The number has a fixed length, so that two versions never share a key.
fn data_key(path: &str, number: u64) -> String {
    [DATA, path, "\0", &hex::encode(number.to_be_bytes())].concat()
}

fn malformed_record_error(key: &str) -> Error {
    Error::Internal(format!("the record {key:?} is missing or of an unknown format"))
}

fn format_duration(seconds: i64) -> String {
    match u64::try_from(seconds) {
        Ok(seconds) => holdfast_base::duration::format_like_go(Duration::from_secs(seconds)),
        Err(_) => format!("-{}", holdfast_base::duration::format_like_go(Duration::from_secs(seconds.unsigned_abs()))),
    }
}

/// Storage prefix of the metadata records.
pub const METADATA: &str = "metadata/";
const DATA: &str = "versions/";
const CONFIG: &str = "config";
const VERSIONS_KEPT: usize = 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        let now = UnixTime(1_700_000_000_000_000_000);
        let config =
            Config { max_versions: 3, cas_required: true, metadata_cas_required: false, delete_version_after: -1 };
        codec::assert_stored_as(&config, "0103010001");
        let versions = [
            (1, Version { created: now, deleted: Some(now), destroyed: false }),
            (2, Version { created: now, deleted: None, destroyed: true }),
        ];
        let metadata = Metadata {
            current: 2,
            oldest: 1,
            versions: versions.into(),
            max_versions: 5,
            delete_version_after: 60,
            custom: [("k".into(), "v".into())].into(),
            metadata_version: 7,
            metadata_cas_required: true,
            ..Metadata::new(now)
        };
        codec::assert_stored_as(
            &metadata,
            "018080d0e2c6bfce972f8080d0e2c6bfce972f020102018080d0e2c6bfce972f018080d0e2c6bfce972f00028080d0e2c6bfce972f000105007801016b01760701",
        );
        let start: MetadataStart = codec::decode_start_at::<Metadata, _>("", &codec::encode(&metadata)).unwrap();
        assert_eq!((start.current, start.updated, &start.custom), (2, now, &metadata.custom));
        assert!(start.version(2, now).is_some_and(|(version, is_readable)| version.destroyed && !is_readable));
        let [actor, operation, entity_id, client_id] = ["a", "o", "e", "c"].map(String::from);
        let author = crate::kv2::authors::Author { actor, operation, entity_id, client_id };
        let mut metadata = Metadata::new(now);
        metadata.authors.set_creator(1, Some(&author));
        metadata.authors.set_deleter(2, Some(&author));
        metadata.authors.set_last(Some(&author));
        codec::assert_stored_as(
            &metadata,
            "028080d0e2c6bfce972f8080d0e2c6bfce972f000000000000000000010161016f016501630101000102000100",
        );
    }
}
