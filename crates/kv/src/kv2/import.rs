//! Imports a mount of KV version 2 from Vault or OpenBao. Its records are protobuf messages in a folder of their own.

use std::collections::BTreeMap;

use prost::Message;
use serde_json::Value;

use super::authors::Author;
use super::record::{self, Config, Metadata, Version};
use super::{Kv2, upgrade};
use crate::kv1;
use holdfast_backend::fields;
use holdfast_backend::import::kinds::{Class, Kind, named, single};
use holdfast_backend::import::{Draft, Import, ImportError, ImportResult, Importer, Timestamp, salted_sha256};

pub(super) const KINDS: &[Kind] = &[
    Kind {
        class: Class::Kv2,
        ignored: &["current_metadata_version"],
        assigned: &["created_by", "deleted_by", "last_updated_by", "oldest_version"],
        ..named("metadata", "secrets")
    },
    // It comes after the secrets, because it would give each copied version a new time of deletion.
    single("config"),
];

impl Importer for Kv2 {
    fn import_records(&self, import: &mut Import<'_>) -> ImportResult<()> {
        let root = format!("{}/", import.mount.backend_aware_uuid);
        // Without its settings the mount would accept writes without check-and-set, and keep versions for too long.
        if let Some(bytes) = import.get(&format!("{root}config"))? {
            let (stored, mut draft) = (StoredConfig::decode(&*bytes)?, Draft::default());
            let config = Config {
                max_versions: stored.max_versions,
                cas_required: stored.cas_required,
                metadata_cas_required: stored.metadata_cas_required,
                delete_version_after: stored.delete_version_after.map_or(0, whole_seconds).max(-1),
            };
            config.store(&mut draft);
            import.store(draft)?;
        }
        // An unfinished upgrade leaves objects of version 1. If a key has both forms, the later write counts.
        import.for_each_key("", |import, path| match path.starts_with(&root) {
            true => Ok(()),
            false => import_unversioned(import, path),
        })?;
        let salt = import.get_text(&format!("{root}salt"))?.unwrap_or_default();
        import.for_each(&format!("{root}metadata/"), |import, _, bytes| {
            let stored = StoredMetadata::decode(bytes)?;
            let imported = import_secret(import, &root, &salt, &stored);
            import.or_leave_out(&format!("metadata/{}", stored.path), imported).map(drop)
        })
    }
}

fn import_unversioned(import: &mut Import<'_>, path: &str) -> ImportResult<()> {
    let object = kv1::encode_imported(path, &import.get(path)?.unwrap_or_default())?;
    let mut draft = Draft::default();
    upgrade::put_data(&mut draft, path, &object);
    upgrade::put_metadata(&mut draft, path, import.now);
    import.count("secrets");
    import.store(draft)
}

fn import_secret(import: &mut Import<'_>, root: &str, salt: &str, stored: &StoredMetadata) -> ImportResult<()> {
    let path = fields::check_write_path(&stored.path)?;
    let time = |time: Option<Timestamp>| time.unwrap_or_default().time();
    let mut metadata = Metadata {
        updated: time(stored.updated),
        current: stored.current_version,
        oldest: stored.oldest_version,
        max_versions: stored.max_versions,
        cas_required: stored.cas_required,
        delete_version_after: stored.delete_version_after.map_or(0, whole_seconds).max(0),
        custom: stored.custom_metadata.clone(),
        metadata_version: stored.metadata_version,
        metadata_cas_required: stored.metadata_cas_required,
        ..Metadata::new(time(stored.created))
    };
    for (number, version) in &stored.versions {
        let mut destroyed = version.destroyed;
        if !destroyed {
            let imported = import_data(import, root, salt, path, *number);
            // The other versions stay readable.
            destroyed = import.or_leave_out(&format!("data/{path}?version={number}"), imported)?.is_none();
        }
        let deleted = version.deleted.map(Timestamp::time);
        metadata.versions.insert(*number, Version { created: time(version.created), deleted, destroyed });
        metadata.authors.set_creator(*number, version.created_by.clone().map(Author::from).as_ref());
        metadata.authors.set_deleter(*number, version.deleted_by.clone().map(Author::from).as_ref());
    }
    metadata.authors.set_last(stored.last_updated_by.clone().map(Author::from).as_ref());
    let mut draft = Draft::default();
    metadata.store(&mut draft, path);
    import.count("secrets");
    import.store(draft)
}

fn import_data(import: &mut Import<'_>, root: &str, salt: &str, path: &str, number: u64) -> ImportResult<()> {
    let hash = salted_sha256(salt, &format!("{path}|{number}"));
    let bytes = import.get(&format!("{root}versions/{}/{}", &hash[..3], &hash[3..]))?;
    let bytes = bytes.ok_or_else(|| ImportError::unusable("the data of this version is missing"))?;
    let json = StoredData::decode(&*bytes)?.json;
    let data: Value = serde_json::from_slice(&json).map_err(|_| {
        let name = format!("{}{path} in version {number}", import.mount.path);
        kv1::fail_if_too_deep(&name, &json, ImportError::unusable("the data of this version is not JSON"))
    })?;
    let mut draft = Draft::default();
    record::store_data(&mut draft, path, number, &data);
    import.count("versions");
    import.store(draft)
}

/// Zero means never, so a part of a second must not become zero.
fn whole_seconds(duration: Timestamp) -> i64 {
    duration.seconds.saturating_add(duration.nanos.signum().into())
}

#[derive(Message)]
struct StoredConfig {
    #[prost(uint32, tag = "1")]
    max_versions: u32,
    #[prost(bool, tag = "2")]
    cas_required: bool,
    #[prost(message, optional, tag = "3")]
    delete_version_after: Option<Timestamp>,
    #[prost(bool, tag = "400")]
    metadata_cas_required: bool,
}

#[derive(Message)]
struct StoredMetadata {
    #[prost(string, tag = "1")]
    path: String,
    #[prost(btree_map = "uint64, message", tag = "2")]
    versions: BTreeMap<u64, StoredVersion>,
    #[prost(uint64, tag = "3")]
    current_version: u64,
    #[prost(uint64, tag = "4")]
    oldest_version: u64,
    #[prost(message, optional, tag = "5")]
    created: Option<Timestamp>,
    #[prost(message, optional, tag = "6")]
    updated: Option<Timestamp>,
    #[prost(uint32, tag = "7")]
    max_versions: u32,
    #[prost(bool, tag = "8")]
    cas_required: bool,
    #[prost(message, optional, tag = "9")]
    delete_version_after: Option<Timestamp>,
    #[prost(btree_map = "string, string", tag = "10")]
    custom_metadata: BTreeMap<String, String>,
    #[prost(message, optional, tag = "11")]
    last_updated_by: Option<StoredAuthor>,
    #[prost(bool, tag = "400")]
    metadata_cas_required: bool,
    #[prost(uint64, tag = "401")]
    metadata_version: u64,
}

#[derive(PartialEq, Message)]
struct StoredVersion {
    #[prost(message, optional, tag = "1")]
    created: Option<Timestamp>,
    #[prost(message, optional, tag = "2")]
    deleted: Option<Timestamp>,
    #[prost(bool, tag = "3")]
    destroyed: bool,
    #[prost(message, optional, tag = "4")]
    created_by: Option<StoredAuthor>,
    #[prost(message, optional, tag = "5")]
    deleted_by: Option<StoredAuthor>,
}

#[derive(Clone, PartialEq, Message)]
struct StoredAuthor {
    #[prost(string, tag = "1")]
    actor: String,
    #[prost(string, tag = "2")]
    operation: String,
    #[prost(string, tag = "3")]
    entity_id: String,
    #[prost(string, tag = "4")]
    client_id: String,
}

impl From<StoredAuthor> for Author {
    fn from(StoredAuthor { actor, operation, entity_id, client_id }: StoredAuthor) -> Author {
        Author { actor, operation, entity_id, client_id }
    }
}

#[derive(Message)]
struct StoredData {
    #[prost(bytes = "vec", tag = "1")]
    json: Vec<u8>,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use holdfast_backend::import::testing::Example;
    use holdfast_backend::testing::TestMount;

    fn examples() -> Vec<Example> {
        Example::all(crate::EXAMPLES, "secret/")
    }

    #[test]
    fn versions_settings_and_authors_are_imported() {
        for example in examples() {
            let (mut mount, _) = example.import(Kv2, &[]);
            example.assert_same_answers(&mut mount);
            assert!(mount.update("data/app/db", json!({ "data": {} })).is_err(), "check-and-set is required");
            mount.update("undelete/app/db", json!({ "versions": [2] })).unwrap();
            assert_eq!(mount.read("data/app/db", json!({ "version": 2 })).unwrap().data.unwrap()["data"]["n"], 2);
        }
    }

    #[test]
    fn a_version_without_data_counts_as_destroyed() {
        for mut example in examples() {
            let root = example.mount.backend_aware_uuid.clone();
            let salt = String::from_utf8(example.records[&format!("{root}/salt")].clone()).unwrap();
            let hash = salted_sha256(&salt, "app/db|3");
            example.records.retain(|key, _| !key.ends_with(&hash[3..]));
            let (mut mount, _) = example.import(Kv2, &["data/app/db?version=3"]);
            let third = mount.read("data/app/db", json!({ "version": 3 })).unwrap().data.unwrap();
            assert_eq!(third["metadata"]["destroyed"], true);
            assert_eq!(mount.read("data/app/db", json!({})).unwrap().data.unwrap()["data"]["n"], 4);
        }
    }

    #[test]
    fn a_deep_version_ends_the_import() {
        for mut example in examples() {
            let root = example.mount.backend_aware_uuid.clone();
            let salt = String::from_utf8(example.records[&format!("{root}/salt")].clone()).unwrap();
            let hash = salted_sha256(&salt, "app/db|3");
            let json = format!("{}1{}", r#"{"a":"#.repeat(150), "}".repeat(150)).into_bytes();
            let key = format!("{root}/versions/{}/{}", &hash[..3], &hash[3..]);
            example.records.insert(key, StoredData { json }.encode_to_vec());
            let imported = TestMount::new(Kv2).import(example.product, &example.mount, &example.records);
            assert!(matches!(imported, Err(ImportError::Failed(text)) if text.contains("app/db in version 3")));
        }
    }

    #[test]
    fn an_unfinished_upgrade_is_completed() {
        for mut example in examples() {
            example.records.insert("left/behind".into(), br#"{"a":1}"#.to_vec());
            let (mut mount, _) = example.import(Kv2, &[]);
            assert_eq!(mount.read("data/left/behind", json!({})).unwrap().data.unwrap()["data"], json!({ "a": 1 }));
        }
    }

    #[test]
    fn damaged_settings_leave_the_mount_out() {
        for mut example in examples() {
            example.records.insert(format!("{}/config", example.mount.backend_aware_uuid), vec![0xff]);
            let imported = TestMount::new(Kv2).import(example.product, &example.mount, &example.records);
            assert!(matches!(imported, Err(ImportError::Unusable(_))));
        }
    }
}
