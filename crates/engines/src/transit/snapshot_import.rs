//! Imports the keys and the settings of a transit mount from Vault or OpenBao. A stored key has the format of a backup.

use serde_json::json;

use super::Transit;
use super::backup::{decode_backup, decode_backup_info};
use super::import::WRAPPING_KEY;
use super::key::{Key, is_valid_name};
use holdfast_backend::import::kinds::{Class, Kind, Transfer, named, single};
use holdfast_backend::import::{Draft, Import, ImportError, ImportResult, Importer, Object};

/// Name of the key with which clients encrypt the keys that they import.
const OLD_WRAPPING_KEY: &str = "import/wrapping-key";

/// Type of HMAC keys in OpenBao, and of keys in an HSM in Vault. Only HMAC keys have a size.
const HMAC_OR_MANAGED: i64 = 10;

const KEY_FIELDS: &[&str] = &[
    "AllowImportedKeyRotation",
    "HybridConfig",
    "Imported",
    "allow_plaintext_backup",
    "archive_min_version",
    "archive_version",
    "auto_rotate_period",
    "backup_info",
    "convergent_encryption",
    "convergent_version",
    "deletion_allowed",
    "derived",
    "exportable",
    "kdf",
    "key_size",
    "keys",
    "latest_version",
    "min_available_version",
    "min_decryption_version",
    "min_encryption_version",
    "name",
    "restore_info",
    "soft_deleted",
    "type",
];

pub(super) const KINDS: &[Kind] = &[
    Kind {
        class: Class::TransitKey,
        transfer: Transfer::ByHand(
            "move the key with backup/ and restore/ before a client encrypts, or decrypt its data on the old server",
        ),
        ignored: &["backup_info", "restore_info"],
        ..named("keys", "keys")
    },
    single("config/keys"),
];

impl Importer for Transit {
    fn import_records(&self, import: &mut Import<'_>) -> ImportResult<()> {
        let mut settings = Draft::default();
        for (key, path) in [("config/keys", "config/keys"), ("config/cache", "cache-config")] {
            import.with_object(key, path, |import, fields| {
                import.write_to_draft(&mut settings, &Transit, path, fields)
            })?;
        }
        import.store(settings)?;
        import.for_each("policy/", |import, name, bytes| {
            let imported = import_key(import, name, bytes);
            import.or_leave_out(&format!("keys/{name}"), imported).map(drop)
        })?;
        import.leave_out_unknown(&["config/keys", "config/cache", "policy/", "archive/"])
    }
}

fn import_key(import: &mut Import<'_>, name: &str, bytes: &[u8]) -> ImportResult<()> {
    let key = read_key(import, name, Object::parse(bytes)?)?;
    if name == OLD_WRAPPING_KEY {
        return key.versions.get(&key.latest).map_or(Ok(()), |version| import.put_json(WRAPPING_KEY, version));
    }
    if !is_valid_name(name) {
        return Err(ImportError::unusable("the name is not valid"));
    }
    let mut draft = Draft::default();
    key.store(&mut draft, name);
    import.count("keys");
    import.store(draft)
}

fn read_key(import: &Import<'_>, name: &str, policy: Object) -> ImportResult<Key> {
    policy.check_known(KEY_FIELDS)?;
    if policy.integer("type")? == HMAC_OR_MANAGED && !policy.is_set("key_size") {
        return Err(ImportError::unusable("the key is in an HSM or a KMS"));
    }
    let archive = import.get_object(&format!("archive/{name}"))?.unwrap_or_default();
    let (_, mut key) = decode_backup(&json!({ "policy": policy.0, "archived_keys": archive.0 }))?;
    key.restored = policy.value("restore_info").and_then(decode_backup_info);
    Ok(key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_backend::import::testing::Example;

    #[test]
    fn keys_decrypt_and_verify_as_before() {
        for example in Example::all(crate::EXAMPLES, "transit/") {
            let (mut mount, _) = example.import(Transit, &[]);
            example.assert_same_answers(&mut mount);
            // The archive has the second version, at the position of the first before the key was trimmed.
            mount.update("keys/old/config", json!({ "min_decryption_version": 2 })).unwrap();
            let exported = mount.read("export/encryption-key/old", json!({})).unwrap().data.unwrap();
            let archive = Object::parse(&example.records["archive/old"]).unwrap();
            assert_eq!(exported["keys"]["2"], archive.0["keys"][0]["key"]);
        }
    }

    #[test]
    fn keys_that_would_give_other_results_are_left_out() {
        for mut example in Example::all(crate::EXAMPLES, "transit/") {
            example.set("policy/aes", "/version_template", json!("own:{{version}}:"));
            example.set("policy/aes128", "/type", json!(HMAC_OR_MANAGED));
            example.set("policy/chacha", "/type", json!(13));
            example.set("policy/derived", "/kdf", json!(2));
            example.records.remove("archive/old");
            example.import(Transit, &["keys/aes", "keys/aes128", "keys/chacha", "keys/derived", "keys/old"]);
        }
    }
}
