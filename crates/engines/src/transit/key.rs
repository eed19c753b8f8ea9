//! Named keys: their versions, their settings, and the allowed uses of each version.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::kind::KeyKind;
use super::signature;
use super::version::KeyVersion;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::rotation::timing::unless_future;
use holdfast_backend::{Call, MountTxn, json, record_cache};
use holdfast_base::runtime::UnixTime;

/// A key with all its versions. Stored as JSON, so that a later release can add settings.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Key {
    pub kind: KeyKind,
    pub versions: BTreeMap<u32, KeyVersion>,
    pub latest: u32,
    /// Oldest version that may decrypt and verify.
    pub min_decryption: u32,
    /// Oldest version that may encrypt and sign; 0 allows only the latest, unless a request names another.
    pub min_encryption: u32,
    /// Oldest version that still exists; 0 if none was ever removed.
    pub min_available: u32,
    #[serde(default)]
    pub derived: bool,
    /// Whether keys are derived by HMAC in counter mode instead of HKDF, as some keys from Vault and OpenBao are.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub counter_kdf: bool,
    #[serde(default)]
    pub convergent: bool,
    #[serde(default)]
    pub exportable: bool,
    #[serde(default)]
    pub plaintext_backup: bool,
    #[serde(default)]
    pub deletable: bool,
    /// Size of an HMAC key in bytes.
    #[serde(default)]
    pub size: usize,
    /// Seconds between automatic rotations; 0 for never.
    #[serde(default)]
    pub rotates_after: u64,
    /// For an imported key: whether the server may rotate it. `None` if the key was not imported.
    #[serde(default)]
    pub imported: Option<bool>,
    /// Whether the key is soft-deleted: kept, but unusable until it is restored.
    #[serde(default)]
    pub soft_deleted: bool,
    #[serde(default)]
    pub backed_up: Option<BackupInfo>,
    #[serde(default)]
    pub restored: Option<BackupInfo>,
    /// The first version whose convergent nonces depend on the associated data too. Earlier versions encrypt only
    /// without such data: other nonces would hide their ciphertexts from clients that search for them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub full_nonces_from: Option<u32>,
    /// Estimated number of encryptions since the last rotation, if [`Key::has_short_random_nonces`].
    #[serde(default)]
    pub encryptions: u64,
}

/// Encryptions after which a key is rotated. NIST SP 800-38D (section 8.3) allows twice as many with random nonces.
pub(super) const ENCRYPTIONS_MAX: u64 = 1 << 31;

/// Time of a backup or restore, and the latest version at that time.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct BackupInfo {
    pub time: UnixTime,
    pub version: u32,
}

/// Intended use of a version, for error texts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Encryption,
    Signing,
}

impl Key {
    /// Loads a key by its name.
    ///
    /// # Errors
    /// If the store fails or the record is invalid.
    pub async fn load(call: &mut Call<'_>, name: &str) -> Result<Option<Arc<Key>>> {
        record_cache::get(call.txn, call.kept, &storage_key(name), Key::decode).await
    }

    /// Creates a key with its first version and default settings.
    ///
    /// # Errors
    /// 400 if a derived key is requested, and the type does not support derivation.
    pub fn new(kind: KeyKind, derived: bool, convergent: bool, first: KeyVersion) -> Result<Key> {
        if (derived || convergent) && !kind.can_derive() {
            let text =
                format!("key derivation and convergent encryption not supported for keys of type {}", kind.name());
            return Err(Error::invalid(text));
        }
        Ok(Key {
            kind,
            versions: BTreeMap::from([(1, first)]),
            latest: 1,
            min_decryption: 1,
            min_encryption: 0,
            min_available: 0,
            derived,
            counter_kdf: false,
            convergent,
            exportable: false,
            plaintext_backup: false,
            deletable: false,
            size: 0,
            rotates_after: 0,
            imported: None,
            soft_deleted: false,
            backed_up: None,
            restored: None,
            full_nonces_from: None,
            encryptions: 0,
        })
    }

    /// Decodes the record at `path`.
    ///
    /// # Errors
    /// If the record is invalid.
    pub fn decode(path: &str, record: &[u8]) -> Result<Key> {
        json::decode(path, record)
    }

    pub fn store(&self, txn: &mut dyn MountTxn, name: &str) {
        txn.put(&storage_key(name), &zeroize::Zeroizing::new(json::encode(self)));
    }

    pub fn delete(txn: &mut dyn MountTxn, name: &str) {
        txn.delete(&storage_key(name));
    }

    /// # Errors
    /// 400 if the key is soft-deleted.
    pub fn check_usable(&self) -> Result<&Key> {
        match self.soft_deleted {
            true => Err(Error::invalid("refusing to use soft-deleted key")),
            false => Ok(self),
        }
    }

    /// Returns the version for encrypting or signing; `asked` is its number, or 0 for the latest.
    ///
    /// # Errors
    /// 400 if the version does not exist or must not be used.
    pub fn select_version(&self, asked: i64, purpose: Purpose) -> Result<(u32, &KeyVersion)> {
        let what = if purpose == Purpose::Encryption { "encryption" } else { "signing" };
        let refuse = |why: &str| Err(Error::invalid(format!("requested version for {what} is {why}")));
        let number = match asked {
            ..0 => return refuse("negative"),
            0 => self.latest,
            _ if asked > i64::from(self.latest) => return refuse("higher than the latest key version"),
            _ if asked < i64::from(self.min_encryption) => {
                return refuse("less than the minimum encryption key version");
            }
            _ if asked < i64::from(self.min_decryption) => {
                return refuse("less than the minimum decryption key version");
            }
            _ => u32::try_from(asked).unwrap_or(self.latest),
        };
        let found = self.versions.get(&number).map(|version| (number, version));
        found.ok_or_else(|| Error::invalid(format!("version {number} of the key was removed")))
    }

    /// Adds a version and makes it the latest.
    pub fn add_version(&mut self, version: KeyVersion) {
        self.latest += 1;
        self.encryptions = 0;
        self.versions.insert(self.latest, version);
    }

    /// Call this for a latest version that has encrypted nothing yet.
    pub fn begin_full_nonces(&mut self) {
        if self.convergent {
            self.full_nonces_from.get_or_insert(self.latest);
        }
    }

    /// Returns whether the key encrypts with random nonces of 96 bits, which may repeat after many encryptions.
    pub fn has_short_random_nonces(&self) -> bool {
        self.kind.is_aead() && self.kind != KeyKind::XChaCha20 && !self.convergent
    }

    /// Returns the time of the next automatic rotation, if there is one.
    pub fn rotation_time(&self, now: UnixTime) -> Option<UnixTime> {
        let latest = self.versions.get(&self.latest).filter(|_| !self.soft_deleted && self.imported != Some(false))?;
        if self.encryptions >= ENCRYPTIONS_MAX {
            return Some(UnixTime(0));
        }
        let period = Duration::from_secs(self.rotates_after);
        (!period.is_zero()).then(|| unless_future(latest.created, now).plus(period))
    }

    /// Returns the key as the API shows it. For a derived key, `context` selects the public keys.
    pub fn to_json(&self, name: &str, context: Option<&[u8]>) -> Result<Value> {
        let mut shown = json!({
            "name": name,
            "type": self.kind.name(),
            "allow_plaintext_backup": self.plaintext_backup,
            "auto_rotate_period": self.rotates_after,
            "deletion_allowed": self.deletable,
            "derived": self.derived,
            "exportable": self.exportable,
            "imported_key": self.imported.is_some(),
            "latest_version": self.latest,
            "min_available_version": self.min_available,
            "min_decryption_version": self.min_decryption,
            "min_encryption_version": self.min_encryption,
            "soft_deleted": self.soft_deleted,
            "supports_decryption": self.kind.can_encrypt(),
            "supports_derivation": self.kind.can_derive(),
            "supports_encryption": self.kind.can_encrypt(),
            "supports_signing": self.kind.can_sign(),
        });
        let moment = |moment: BackupInfo| json!({ "time": moment.time.rfc3339(), "version": moment.version });
        if let Some(rotatable) = self.imported {
            shown["imported_key_allow_rotation"] = json!(rotatable);
        }
        if let Some(backed_up) = self.backed_up {
            shown["backup_info"] = moment(backed_up);
        }
        if let Some(restored) = self.restored {
            shown["restore_info"] = moment(restored);
        }
        if self.derived {
            shown["kdf"] = json!(if self.counter_kdf { "hmac-sha256-counter" } else { "hkdf_sha256" });
            if self.counter_kdf {
                shown["kdf_mode"] = shown["kdf"].clone();
            }
            shown["convergent_encryption"] = json!(self.convergent);
            if self.convergent {
                // -1: each version has its own.
                shown["convergent_encryption_version"] = json!(-1);
            }
        }
        match self.kind {
            KeyKind::Hmac => shown["key_size"] = json!(self.size),
            _ => shown["keys"] = Value::Object(self.versions_json(context)?),
        }
        Ok(shown)
    }

    fn versions_json(&self, context: Option<&[u8]>) -> Result<Map<String, Value>> {
        let mut shown = Map::new();
        for (number, version) in self.versions.range(self.min_decryption..) {
            let value = match self.kind.can_sign() {
                false => json!(version.created.seconds()),
                true => json!({
                    "name": self.kind.version_name(),
                    "creation_time": version.created.rfc3339(),
                    "certificate_chain": version.certificates,
                    "public_key": match (self.derived, context) {
                        (false, _) => version.export_public_key(self.kind),
                        (true, None) => String::new(),
                        (true, Some(context)) => {
                            let public = signature::derive_public_key(version, context)?;
                            KeyVersion { public, ..version.clone() }.export_public_key(self.kind)
                        }
                    },
                }),
            };
            shown.insert(number.to_string(), value);
        }
        Ok(shown)
    }
}

/// Returns the storage key of a key's record.
pub(super) fn storage_key(name: &str) -> String {
    format!("{KEYS}{name}")
}

/// Returns whether the text is a valid key name: letters, digits and `_`. In the middle, `-` and `.` are allowed too.
pub(super) fn is_valid_name(name: &str) -> bool {
    let word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    name.starts_with(word) && name.ends_with(word) && name.chars().all(|c| word(c) || c == '-' || c == '.')
}

/// Storage prefix of the keys.
pub(super) const KEYS: &str = "keys/";
