//! The import of a mount from a snapshot of Vault or OpenBao (`holdfast migrate from-snapshot`).
//!
//! Each engine and auth method converts its own records: it implements [`Importer`], and names it in its
//! [`Description`](crate::Description). The core imports everything else, also cubbyholes and aliases. An
//! import runs without a server and without a network, so its functions are synchronous. It must not collect the
//! records of its mount in memory: [`Import::for_each`] reads them page by page.

mod compression;
mod draft;
mod fields;
pub mod kinds;
mod object;
mod report;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod token_fields;

use std::collections::BTreeMap;

use hmac::{Hmac, KeyInit, Mac};
use serde::Serialize;
use serde_json::Value;
use sha2::Digest;

use holdfast_base::runtime::{Entropy, UnixTime};

pub use compression::decompress;
#[cfg(any(test, feature = "testing"))]
pub(crate) use draft::list_names;
pub use draft::{Draft, run_now};
pub use fields::{ROOT_ROTATION, STRAY_CONNECTION_DETAILS};
pub use object::Object;
pub use report::{Finding, FindingKind, Report};

/// Keys that [`Import::for_each_key`] holds at a time.
const PAGE_KEYS: usize = 256;

/// Converts the records of one type of mount.
pub trait Importer: Send + Sync {
    /// Writes all records of the mount. [`ImportError::Unusable`] leaves the mount out, so it must come before the
    /// first write.
    fn import_records(&self, import: &mut Import<'_>) -> ImportResult<()>;

    /// Returns [`NewLease::secret`](crate::NewLease::secret) for a lease of the mount. Called after
    /// [`Importer::import_records`], also for leases that have expired.
    fn import_lease(&self, import: &mut Import<'_>, lease: &ForeignLease<'_>) -> ImportResult<Value> {
        let _ = (import, lease);
        Err(ImportError::unusable("this engine has no leases"))
    }

    /// Returns [`Login::remembered`](crate::Login::remembered) for a token that the mount has issued. After
    /// [`ImportError::Unusable`] the token works until its end, but cannot be renewed.
    fn import_login(
        &self,
        import: &mut Import<'_>,
        login: &ForeignLogin<'_>,
    ) -> ImportResult<BTreeMap<String, String>> {
        let _ = (import, login);
        Err(ImportError::unusable("this auth method cannot check a renewal"))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ImportError {
    /// One record cannot be imported. The report shows this reason, so it must not contain a secret.
    #[error("{0}")]
    Unusable(String),
    /// The whole import ends: a file cannot be read or written, or a value cannot be decrypted.
    #[error("{0}")]
    Failed(String),
}

impl ImportError {
    pub fn unusable(reason: impl Into<String>) -> ImportError {
        ImportError::Unusable(reason.into())
    }
}

/// The checks of an endpoint also apply to an imported record.
impl From<crate::logical::Error> for ImportError {
    fn from(error: crate::logical::Error) -> ImportError {
        ImportError::Unusable(error.to_string())
    }
}

impl From<prost::DecodeError> for ImportError {
    fn from(error: prost::DecodeError) -> ImportError {
        ImportError::Unusable(format!("the record is damaged: {error}"))
    }
}

pub type ImportResult<T> = Result<T, ImportError>;

/// The program that wrote a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Product {
    Vault,
    OpenBao,
}

/// Decrypted records of the old cluster.
pub trait ForeignRecords {
    fn get(&self, key: &str) -> ImportResult<Option<Vec<u8>>>;
    /// Returns at most `limit` whole keys that begin with `prefix` and are greater than `after`, in byte order.
    fn keys(&self, prefix: &str, after: &str, limit: usize) -> ImportResult<Vec<String>>;
}

/// Takes the records of a mount in any order. The last value of a key counts.
pub trait RecordSink {
    fn put(&mut self, key: &str, value: &[u8]) -> ImportResult<()>;
}

/// A mount of the old cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ForeignMount {
    /// Path with a slash at the end. That of an auth method begins with `auth/`.
    pub path: String,
    /// Type of the mount, such as `kv` or `oidc`.
    pub kind: String,
    pub uuid: String,
    pub accessor: String,
    /// The folder in which KV version 2 has its records.
    pub backend_aware_uuid: String,
    pub options: BTreeMap<String, String>,
}

/// The lease of a secret in the old cluster.
pub struct ForeignLease<'a> {
    pub id: &'a str,
    /// Path of the request that created the lease, relative to the mount.
    pub path: &'a str,
    /// The data that the old engine kept for renewal and revocation.
    pub internal_data: &'a Object,
    /// The data of the answer.
    pub data: &'a Object,
    pub expires: UnixTime,
}

/// The login that created a token in the old cluster.
pub struct ForeignLogin<'a> {
    /// Path of the login, relative to the mount.
    pub path: &'a str,
    /// The data that the old method kept for renewals.
    pub internal_data: &'a Object,
    pub metadata: &'a BTreeMap<String, String>,
    /// The whole login, as the old server stored it.
    pub auth: &'a Object,
    pub issued: UnixTime,
    /// Name of the caller's alias; empty for none.
    pub alias: &'a str,
}

impl ForeignLogin<'_> {
    /// Returns a text of the internal data, or else of the metadata.
    pub fn require(&self, name: &str) -> ImportResult<String> {
        let text = self.internal_data.value(name).and_then(Value::as_str).filter(|text| !text.is_empty());
        let text = text.map(String::from).or_else(|| self.metadata.get(name).cloned());
        text.ok_or_else(|| ImportError::unusable(format!("the login has no {name:?}")))
    }
}

/// The import of one mount. All keys and paths are relative to the mount.
pub struct Import<'a> {
    pub product: Product,
    pub mount: &'a ForeignMount,
    pub source: &'a dyn ForeignRecords,
    pub sink: &'a mut dyn RecordSink,
    pub report: &'a mut Report,
    pub now: UnixTime,
    pub entropy: &'a Entropy,
}

impl Import<'_> {
    /// Returns a record of the old mount.
    pub fn get(&self, key: &str) -> ImportResult<Option<Vec<u8>>> {
        self.source.get(key)
    }

    /// Returns a record of the old mount that is a JSON object.
    pub fn get_object(&self, key: &str) -> ImportResult<Option<Object>> {
        self.get(key)?.map(|bytes| Object::parse(&bytes)).transpose()
    }

    /// Returns a record of the old mount that is plain text, such as a salt.
    pub fn get_text(&self, key: &str) -> ImportResult<Option<String>> {
        let text = self.get(key)?.map(String::from_utf8).transpose();
        text.map_err(|_| ImportError::unusable(format!("the record {key:?} is not text")))
    }

    /// Calls `convert` with the rest of the key and with the value of each record below `prefix`, also in subfolders. A
    /// record that is [`ImportError::Unusable`] is reported as left out, by its key.
    pub fn for_each(
        &mut self,
        prefix: &str,
        mut convert: impl FnMut(&mut Self, &str, &[u8]) -> ImportResult<()>,
    ) -> ImportResult<()> {
        self.for_each_key(prefix, |import, name| match import.get(&format!("{prefix}{name}"))? {
            Some(value) => convert(import, name, &value),
            None => Ok(()),
        })
    }

    /// Like [`Import::for_each`], without reading the values.
    pub fn for_each_key(
        &mut self,
        prefix: &str,
        mut convert: impl FnMut(&mut Self, &str) -> ImportResult<()>,
    ) -> ImportResult<()> {
        let source = self.source;
        for_each_key(source, prefix, |key| {
            let converted = convert(self, key.strip_prefix(prefix).unwrap_or(key));
            self.or_leave_out(key, converted).map(drop)
        })
    }

    /// Writes a record of the new mount.
    pub fn put(&mut self, key: &str, value: &[u8]) -> ImportResult<()> {
        self.sink.put(key, value)
    }

    /// Writes a record of the new mount in the format of [`json::put`](crate::json::put).
    pub fn put_json<T: Serialize>(&mut self, key: &str, record: &T) -> ImportResult<()> {
        self.sink.put(key, &crate::json::encode(record))
    }

    /// Counts one imported object. `what` is a noun in the plural, such as `roles`.
    pub fn count(&mut self, what: &'static str) {
        self.report.count(&self.mount.path, what);
    }

    /// Reports an object that is not imported, if possible by its path in the API.
    pub fn leave_out(&mut self, path: &str, reason: impl Into<String>) {
        self.report.leave_out(format!("{}{path}", self.mount.path), reason);
    }

    /// Reports an imported object that behaves differently than before, or needs an operator.
    pub fn note_change(&mut self, path: &str, reason: impl Into<String>) {
        self.report.note_change(format!("{}{path}", self.mount.path), reason);
    }

    /// Reports [`ImportError::Unusable`] as left out at `path`, and returns `None` for it.
    pub fn or_leave_out<T>(&mut self, path: &str, result: ImportResult<T>) -> ImportResult<Option<T>> {
        self.report.or_leave_out(&format!("{}{path}", self.mount.path), result)
    }
}

/// Calls `visit` with each whole key that begins with `prefix`, and stops at the first error.
pub fn for_each_key(
    source: &dyn ForeignRecords,
    prefix: &str,
    mut visit: impl FnMut(&str) -> ImportResult<()>,
) -> ImportResult<()> {
    let mut after = String::new();
    loop {
        let mut keys = source.keys(prefix, &after, PAGE_KEYS)?;
        keys.iter().try_for_each(|key| visit(key))?;
        let is_full = keys.len() == PAGE_KEYS;
        match keys.pop() {
            Some(last) if is_full => after = last,
            _ => return Ok(()),
        }
    }
}

impl ForeignRecords for BTreeMap<String, Vec<u8>> {
    fn get(&self, key: &str) -> ImportResult<Option<Vec<u8>>> {
        Ok(BTreeMap::get(self, key).cloned())
    }

    fn keys(&self, prefix: &str, after: &str, limit: usize) -> ImportResult<Vec<String>> {
        let keys = BTreeMap::keys(self).filter(|key| key.starts_with(prefix) && key.as_str() > after);
        Ok(keys.take(limit).cloned().collect())
    }
}

impl RecordSink for BTreeMap<String, Vec<u8>> {
    fn put(&mut self, key: &str, value: &[u8]) -> ImportResult<()> {
        self.insert(key.to_string(), value.to_vec());
        Ok(())
    }
}

/// A time or a duration in a protobuf record.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Timestamp {
    #[prost(int64, tag = "1")]
    pub seconds: i64,
    #[prost(int32, tag = "2")]
    pub nanos: i32,
}

impl Timestamp {
    pub fn time(self) -> UnixTime {
        UnixTime(self.seconds.saturating_mul(1_000_000_000).saturating_add(i64::from(self.nanos)))
    }

    /// Returns the value as a duration; zero if it is negative.
    pub fn duration(self) -> std::time::Duration {
        self.time().since(UnixTime(0))
    }
}

/// Returns SHA-1 of the salt and the id in hex, as in older storage keys.
pub fn salted_sha1(salt: &str, id: &str) -> String {
    hex::encode(sha1::Sha1::new().chain_update(salt).chain_update(id).finalize())
}

/// Returns SHA-256 of the salt and the id in hex.
pub fn salted_sha256(salt: &str, id: &str) -> String {
    hex::encode(sha2::Sha256::new().chain_update(salt).chain_update(id).finalize())
}

/// Returns HMAC-SHA-256 of the text in hex. The key is the text of a salt.
pub fn salted_hmac(key: &str, text: &str) -> String {
    let mac = Hmac::<sha2::Sha256>::new_from_slice(key.as_bytes()).expect("HMAC takes keys of any length");
    hex::encode(mac.chain_update(text).finalize().into_bytes())
}
