//! Copies or moves one secret with its versions and metadata, also between mounts and from KV version 1.
//!
//! The caller's policies must allow each request that would do the same by hand. A transaction has one mount's view at a
//! time, so the core calls the steps of a [`Transfer`] in their order, each with the view of its mount. The first two
//! steps write nothing, and the last two cannot fail.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::authors::Author;
use super::record::{self, Config, METADATA, Metadata, Version};
use crate::kv1;
use holdfast_backend::logical::{Error, Operation, Result};
use holdfast_backend::policy::{Acl, AclRequest, Capability};
use holdfast_backend::token::Entry;
use holdfast_backend::{Bytes, MountTxn, fields};
use holdfast_base::records::codec;
use holdfast_base::runtime::UnixTime;

/// Bytes that a log entry needs for a key, without the secret's name and the value: prefixes, revision and encryption.
const KEY_OVERHEAD: usize = 96;

/// A secret or a folder in a KV mount.
#[derive(Clone, Copy)]
pub struct Location<'a> {
    /// Path of the mount, with a slash at the end.
    pub mount: &'a str,
    /// Path within the mount, without `data/` or `metadata/`.
    pub name: &'a str,
    pub is_versioned: bool,
}

/// A copy or a move of one secret.
#[derive(Clone, Copy)]
pub struct Transfer<'a> {
    /// Rules of the caller.
    pub acl: &'a Acl,
    pub source: Location<'a>,
    pub destination: Location<'a>,
    /// Whether this is a move.
    pub removes_source: bool,
    /// Whether a secret at the destination is replaced, with all its versions.
    pub overwrite: bool,
    /// The version that must be the latest at the destination; 0 if no secret may be there.
    pub cas: Option<u64>,
    pub now: UnixTime,
    /// Size of the log entry that the secret may use, in bytes.
    pub bytes_max: usize,
}

/// A secret that the caller may read. An object of version 1 has one version.
pub struct SourceSecret {
    metadata: Metadata,
    /// Encoded data of the versions that are not destroyed.
    objects: BTreeMap<u64, Bytes>,
    /// Number of versions that the source keeps.
    versions_kept: usize,
    bytes: usize,
}

/// A secret that the caller may also write to the destination.
pub struct CheckedSecret {
    secret: SourceSecret,
    /// Versions of the secret that is overwritten.
    replaced: Vec<u64>,
    /// Whether an earlier copy has written the same secret already.
    is_there: bool,
}

impl Location<'_> {
    /// Returns the storage prefix below which each secret has one key.
    pub fn storage_root(self) -> &'static str {
        if self.is_versioned { METADATA } else { kv1::DATA }
    }

    /// Returns the path of the API. In version 2, `endpoint` follows the mount.
    pub fn api_path(self, endpoint: &str) -> String {
        match self.is_versioned {
            true => format!("{}{endpoint}/{}", self.mount, self.name),
            false => self.to_string(),
        }
    }

    async fn load_metadata(self, txn: &mut dyn MountTxn, now: UnixTime) -> Result<Option<Metadata>> {
        if self.is_versioned {
            return Metadata::load(txn, self.name).await;
        }
        let versions = BTreeMap::from([(1, Version { created: now, deleted: None, destroyed: false })]);
        Ok(txn.get(&self.object_key()).await?.map(|_| Metadata { current: 1, versions, ..Metadata::new(now) }))
    }

    async fn load_object(self, txn: &mut dyn MountTxn, number: u64) -> Result<Bytes> {
        match self.is_versioned {
            true => record::load_encoded_data(txn, self.name, number).await,
            false => txn.get(&self.object_key()).await?.ok_or(Error::Conflict),
        }
    }

    async fn load_config(self, txn: &mut dyn MountTxn) -> Result<Config> {
        if self.is_versioned { Config::load(txn).await } else { Ok(Config::default()) }
    }

    /// Returns the storage key in version 1.
    fn object_key(self) -> String {
        format!("{}{}", kv1::DATA, self.name)
    }
}

impl std::fmt::Display for Location<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}{}", self.mount, self.name)
    }
}

impl CheckedSecret {
    /// Returns an upper bound for the size of the secret's reads and writes in a log entry, in bytes.
    pub fn entry_bytes(&self) -> usize {
        self.secret.bytes
    }
}

impl Transfer<'_> {
    /// Reads the secret.
    ///
    /// # Errors
    /// 403 if the caller may not read all of it, or not delete it for a move; 404; 400 if it is too large.
    pub async fn read_source(&self, txn: &mut dyn MountTxn) -> Result<SourceSecret> {
        let source = self.source;
        self.require(Operation::Read, source.api_path("metadata"), json!({}))?;
        if self.removes_source {
            self.require(Operation::Delete, source.api_path("metadata"), json!({}))?;
        }
        let metadata = source.load_metadata(txn, self.now).await?.ok_or(Error::Absent)?;
        self.require_reads(source, &metadata)?;
        // Each record has its key in the entry three times: it is read, written and deleted.
        let keys =
            (metadata.versions.len() + 2) * (3 * KEY_OVERHEAD + 2 * source.name.len() + self.destination.name.len());
        let (mut objects, mut bytes) = (BTreeMap::new(), self.check_size(keys + codec::encode(&metadata).len())?);
        for (number, _) in metadata.versions.iter().filter(|(_, version)| !version.destroyed) {
            let object = source.load_object(txn, *number).await?;
            bytes = self.check_size(bytes + object.len())?;
            objects.insert(*number, object);
        }
        let versions_kept = source.load_config(txn).await?.versions_to_keep(&metadata);
        Ok(SourceSecret { metadata, objects, versions_kept, bytes })
    }

    /// Makes the caller the secret's `last_updated_by`. The versions keep their authors.
    ///
    /// # Errors
    /// 400 if the secret becomes too large.
    pub fn set_author(&self, secret: &mut SourceSecret, caller: &Entry) -> Result<()> {
        let other_bytes = secret.bytes - codec::encode(&secret.metadata).len();
        let author = Author::of_token(caller, if self.removes_source { "move" } else { "copy" });
        secret.metadata.authors.set_last(Some(&author));
        secret.metadata.authors.remove_unused();
        secret.bytes = self.check_size(other_bytes + codec::encode(&secret.metadata).len())?;
        Ok(())
    }

    /// Checks that the secret may be written to the destination.
    ///
    /// # Errors
    /// 403 if the caller may not write all of it; 400 if the destination exists or its settings forbid the write.
    pub async fn check_destination(&self, txn: &mut dyn MountTxn, mut secret: SourceSecret) -> Result<CheckedSecret> {
        let destination = self.destination;
        let (config, present) = (destination.load_config(txn).await?, destination.load_metadata(txn, self.now).await?);
        if destination.is_versioned {
            self.require_writes(&secret, &config)?;
        } else {
            let operation = if present.is_some() && self.overwrite { Operation::Update } else { Operation::Create };
            for object in secret.objects.values() {
                self.require(operation, destination.to_string(), fields::decode_json(object)?)?;
            }
        }
        let mut replaced: Vec<u64> = Vec::new();
        if let Some(present) = &present {
            replaced.extend(present.versions.keys());
            secret.bytes = self.check_size(secret.bytes + replaced.len() * (KEY_OVERHEAD + destination.name.len()))?;
            if !self.overwrite {
                // A client repeats a copy whose answer was lost.
                return match !self.removes_source && self.has_same_secret(txn, present, &secret).await? {
                    true => Ok(CheckedSecret { secret, replaced, is_there: true }),
                    false => Err(Error::invalid(format!("{destination} already exists, and overwrite is not set"))),
                };
            }
            if destination.is_versioned {
                self.require(Operation::Delete, destination.api_path("metadata"), json!({}))?;
            }
        }
        self.check_cas(&config, present.as_ref())?;
        let (count, kept) = (secret.metadata.versions.len(), config.versions_to_keep(&secret.metadata));
        if kept < count.min(secret.versions_kept) {
            let text = format!("{} has {count} versions, but {destination} would keep only {kept}", self.source);
            return Err(Error::invalid(format!(
                "{text}: raise max_versions of the secret or of {}",
                destination.mount
            )));
        }
        // The versions are new in this mount, so its time to live applies to them. The secret's own time to live does
        // not: the versions that were written under it have their end already.
        if let Some(lifetime) = config.version_lifetime(&Metadata::new(self.now))
            && destination.mount != self.source.mount
        {
            let end = self.now.plus(lifetime);
            for version in secret.metadata.versions.values_mut().filter(|version| !version.destroyed) {
                version.deleted = Some(version.deleted.map_or(end, |deleted| deleted.min(end)));
            }
        }
        Ok(CheckedSecret { secret, replaced, is_there: false })
    }

    pub fn write_destination(&self, txn: &mut dyn MountTxn, checked: &CheckedSecret) {
        let (destination, secret) = (self.destination, &checked.secret);
        if checked.is_there {
            return;
        }
        if !destination.is_versioned {
            return secret.objects.values().for_each(|object| txn.put(&destination.object_key(), object));
        }
        for number in &checked.replaced {
            record::delete_data(txn, destination.name, *number);
        }
        for (number, object) in &secret.objects {
            record::store_encoded_data(txn, destination.name, *number, object);
        }
        secret.metadata.store(txn, destination.name);
    }

    pub fn remove_source(&self, txn: &mut dyn MountTxn, checked: &CheckedSecret) {
        if !self.source.is_versioned {
            return txn.delete(&self.source.object_key());
        }
        for number in checked.secret.objects.keys() {
            record::delete_data(txn, self.source.name, *number);
        }
        record::delete_metadata(txn, self.source.name);
    }

    /// Requires the rights to read each version that has data. Somebody could restore a deleted version at the
    /// destination, so the caller must be allowed to restore it here.
    fn require_reads(&self, location: Location<'_>, metadata: &Metadata) -> Result<()> {
        for (number, version) in metadata.versions.iter().filter(|(_, version)| !version.destroyed) {
            let path = location.api_path("data");
            if *number != metadata.current || !self.allows(Operation::Read, &path, &json!({})) {
                self.require(Operation::Read, path, json!({ "version": number.to_string() }))?;
            }
            if version.is_deleted(metadata.time(self.now)) {
                self.require(Operation::Update, location.api_path("undelete"), json!({ "versions": [number] }))?;
            }
        }
        Ok(())
    }

    /// Requires the rights to write the secret as a new one: its versions in order, then its settings.
    fn require_writes(&self, secret: &SourceSecret, config: &Config) -> Result<()> {
        let (destination, metadata, mut operation) = (self.destination, &secret.metadata, Operation::Create);
        for (written, (number, object)) in secret.objects.iter().enumerate() {
            let (path, mut body) = (destination.api_path("data"), json!({}));
            body["data"] = fields::decode_json(object)?;
            if config.cas_required || !self.allows(operation, &path, &body) {
                body["options"] = json!({ "cas": written });
                self.require(operation, path.clone(), body)?;
            }
            let is_deleted =
                metadata.versions.get(number).is_some_and(|version| version.is_deleted(metadata.time(self.now)));
            if is_deleted && !self.allows(Operation::Delete, &path, &json!({})) {
                self.require(Operation::Update, destination.api_path("delete"), json!({ "versions": [number] }))?;
            }
            operation = Operation::Update;
        }
        let (shown, defaults) = (metadata.to_json(), Metadata::new(self.now).to_json());
        let changed = super::metadata::SETTINGS.into_iter().filter(|name| shown[name] != defaults[name]);
        let mut settings: Map<String, Value> = changed.map(|name| (name.to_string(), shown[name].clone())).collect();
        if settings.is_empty() && !secret.objects.is_empty() {
            return Ok(());
        }
        if config.metadata_cas_required {
            settings.insert("metadata_cas".to_string(), 0.into());
        }
        self.require(operation, destination.api_path("metadata"), settings.into())
    }

    /// Returns whether the destination has the same versions and custom metadata. The result is false for a caller who
    /// may not read them, so that it cannot test guesses.
    async fn has_same_secret(&self, txn: &mut dyn MountTxn, present: &Metadata, secret: &SourceSecret) -> Result<bool> {
        let numbers = present.versions.iter().filter(|(_, version)| !version.destroyed).map(|(number, _)| number);
        let deleted = |of: &Metadata, number: &u64| of.versions.get(number).is_some_and(|one| one.deleted.is_some());
        if !self.allows(Operation::Read, &self.destination.api_path("metadata"), &json!({}))
            || self.require_reads(self.destination, present).is_err()
            || present.custom != secret.metadata.custom
            || !numbers.eq(secret.objects.keys())
            || secret.objects.keys().any(|number| deleted(present, number) != deleted(&secret.metadata, number))
        {
            return Ok(false);
        }
        for (number, object) in &secret.objects {
            if self.destination.load_object(txn, *number).await? != *object {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn check_cas(&self, config: &Config, present: Option<&Metadata>) -> Result<()> {
        let is_guarded = |present: &Metadata| {
            config.cas_required || config.metadata_cas_required || present.cas_required || present.metadata_cas_required
        };
        match self.cas {
            Some(_) if !self.destination.is_versioned => Err(Error::field("cas", "needs a KV mount of version 2")),
            Some(cas) if cas != present.map_or(0, |present| present.current) => {
                Err(Error::invalid("check-and-set parameter did not match the current version"))
            }
            None if present.is_some_and(is_guarded) => {
                Err(Error::invalid(format!("check-and-set parameter required to overwrite {}", self.destination)))
            }
            _ => Ok(()),
        }
    }

    fn check_size(&self, bytes: usize) -> Result<usize> {
        if bytes <= self.bytes_max {
            return Ok(bytes);
        }
        Err(Error::invalid(format!(
            "the versions of {} do not fit into one commit ({} bytes): destroy old versions, or raise max_entry_size \
             of the storage",
            self.source, self.bytes_max
        )))
    }

    /// Returns whether the policies allow a request. Its answer is not wrapped, so a rule that demands wrapping refuses it.
    fn allows(&self, operation: Operation, path: &str, data: &Value) -> bool {
        let empty = Map::new();
        let data = data.as_object().unwrap_or(&empty);
        let request = AclRequest { operation, path, data, wrap_ttl: None };
        let location = [self.source, self.destination].into_iter().find(|it| path.starts_with(it.mount));
        let kv2_mount_bytes = location.filter(|it| it.is_versioned).map(|it| it.mount.len());
        self.acl.check(&request).allowed && self.acl.secret_factors(&request, kv2_mount_bytes).is_empty()
    }

    fn require(&self, operation: Operation, path: String, data: Value) -> Result<()> {
        if self.allows(operation, &path, &data) {
            return Ok(());
        }
        let capability = Capability::for_operation(operation).map_or("", Capability::name);
        Err(Error::Denied(vec![format!("the policies do not allow the needed {capability} of {path}")]))
    }
}
