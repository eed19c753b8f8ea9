//! Encrypts the records of the new cluster, sorts them, and writes them as a snapshot.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::ProgressFn;
use super::files::Workspace;
use super::sorted::Sorter;
use holdfast_backend::import::{ImportResult, RecordSink};
use holdfast_backend::token::Salt;
use holdfast_base::archive::SUMS_CONTEXT;
use holdfast_base::archive::{FORMAT, HoldfastMeta, Meta, Writer, pairs};
use holdfast_base::records::key_text::put_record;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::records::{codec, key_text, plain};
use holdfast_node::mounts::table::Mount;
use holdfast_node::record_writer::RecordWriter;
use holdfast_node::seal::{self, InitResult};
use holdfast_raft::barrier::{Keyring, NameHashing};
use holdfast_raft::version::KNOWN;

/// Bytes of one write of the snapshot.
const PAGE_BYTES: usize = 1 << 20;

/// The records of the new cluster.
pub(super) struct Output {
    pub salt: Salt,
    /// The namespace into which keys are mapped, as in a transaction.
    pub namespace: NamespaceId,
    snapshot: NewSnapshot,
    dry_run: bool,
    /// Number of values that the keyring has encrypted.
    encrypted: u64,
}

impl Output {
    /// Begins with the records that each cluster has.
    pub(super) fn new(workspace: &Workspace, init: &InitResult, dry_run: bool) -> Output {
        let snapshot = NewSnapshot {
            workspace: workspace.clone(),
            records: Sorter::new(workspace),
            keyring: Arc::clone(&init.keyring),
            cluster_id: init.record.cluster_id.clone(),
            size: 0,
        };
        let entropy = &workspace.entropy;
        let mut output =
            Output { salt: Salt(entropy.bytes()), namespace: NamespaceId::ROOT, snapshot, dry_run, encrypted: 0 };
        for (key, value) in init.records() {
            output.put(key.clone(), value);
        }
        output.put_record(schema::key(Kind::ClusterVersion, b""), &plain::ClusterVersion(KNOWN));
        for (name, secret) in [(schema::TOKEN_SALT, output.salt.0), (schema::COOKIE_KEY, entropy.bytes())] {
            output.put(schema::key(Kind::ClusterSecret, name), &seal::init::encode(&secret));
        }
        output
    }

    /// Bounds the memory of the records so far. Call this after each object.
    pub(super) fn spill(&mut self) -> ImportResult<()> {
        self.snapshot.records.spill()
    }

    pub(super) fn finish(mut self) -> Option<NewSnapshot> {
        let key = schema::key(Kind::SealedCount, &self.snapshot.keyring.active().to_be_bytes());
        self.put(key, &codec::encode(&plain::EncryptionCount(self.encrypted)));
        (!self.dry_run).then_some(self.snapshot)
    }
}

#[cfg(test)]
impl Output {
    /// Returns the decrypted values of one kind of records.
    pub(super) fn values(&self, kind: Kind) -> Vec<Vec<u8>> {
        let mut values = Vec::new();
        let visited = self.snapshot.records.for_each(|key, value| {
            if key.first() == Some(&(kind as u8)) {
                values.push(self.snapshot.keyring.open(key, value).unwrap().to_vec());
            }
            Ok(())
        });
        visited.unwrap();
        values
    }
}

impl RecordWriter for Output {
    fn put(&mut self, key: Bytes, value: &[u8]) {
        if self.dry_run {
            return;
        }
        let key = self.namespace.into_stored_key(key);
        let NewSnapshot { workspace, records, keyring, size, .. } = &mut self.snapshot;
        let stored = if schema::is_encrypted(&key) {
            self.encrypted += 1;
            keyring.seal(&workspace.entropy, &key, value).into_bytes()
        } else {
            Bytes::copy_from_slice(value)
        };
        *size += stored.len() as u64;
        records.put(key, stored);
    }

    /// The new cluster has the latest version.
    fn require_cluster_version(&mut self, _: u32) {}

    fn namespace(&self) -> NamespaceId {
        self.namespace
    }

    fn name_hashing(&self) -> Option<NameHashing> {
        Some(NameHashing { salt: self.salt.0 })
    }
}

/// The part of the output that belongs to one mount.
pub(super) struct MountSink<'a> {
    pub output: &'a mut Output,
    pub mount: &'a Mount,
}

impl RecordSink for MountSink<'_> {
    fn put(&mut self, key: &str, value: &[u8]) -> ImportResult<()> {
        let mut whole = schema::mount_prefix(self.mount.namespace, &self.mount.uuid);
        whole.extend_from_slice(key.as_bytes());
        self.output.put(whole.into(), value);
        self.output.spill()
    }
}

/// All records of the new cluster, encrypted.
pub struct NewSnapshot {
    workspace: Workspace,
    records: Sorter,
    keyring: Arc<Keyring>,
    cluster_id: String,
    size: u64,
}

impl NewSnapshot {
    /// Returns the size of the values in bytes.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Writes the snapshot under a temporary name, and renames it.
    ///
    /// # Errors
    /// If the disk fails. No file is left then.
    pub fn write(&self, path: &Path, progress: ProgressFn<'_>) -> ImportResult<()> {
        let mut writer = Writer::begin(&self.meta()?, self.workspace.now);
        self.workspace.create_whole(path, |file| {
            let (mut page, mut offset) = (Vec::new(), 0);
            self.records.for_each(|key, value| {
                put_record(&mut page, key, value);
                progress(value.len());
                if page.len() < PAGE_BYTES {
                    return Ok(());
                }
                writer.write_state(&page);
                page.clear();
                file.write(&mut offset, writer.take_output())
            })?;
            writer.write_state(&page);
            let sums = writer.end_state();
            let sealed = self.keyring.seal(&self.workspace.entropy, SUMS_CONTEXT, sums.as_bytes());
            file.write(&mut offset, writer.finish(&sums, &sealed.into_bytes()))
        })
    }

    /// The archive names its size before its records, so this reads all records once more.
    fn meta(&self) -> ImportResult<Meta> {
        let (mut keys, mut size) = (0, 0);
        self.records.for_each(|key, value| {
            keys += 1;
            size += pairs::record_length(key_text::length(key), value.len()) as u64;
            Ok(())
        })?;
        let kinds = schema::NAMES.iter().map(|(kind, name)| (*kind as u8, name.to_string())).collect();
        let own = HoldfastMeta {
            format: FORMAT,
            cluster_version: KNOWN,
            cluster_id: self.cluster_id.clone(),
            keys,
            kinds,
            ancestors: None,
        };
        let configuration = serde_json::json!({ "Servers": [] });
        Ok(Meta {
            id: "holdfast-migrated".into(),
            index: 1,
            term: 1,
            configuration,
            size,
            holdfast: Some(own),
            ..Meta::default()
        })
    }
}
