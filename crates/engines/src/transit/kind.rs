//! Key types and their abilities.

use serde::{Deserialize, Serialize};

/// A key type. Records use the API's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum KeyKind {
    #[serde(rename = "aes128-gcm96")]
    Aes128,
    #[serde(rename = "aes256-gcm96")]
    Aes256,
    #[serde(rename = "chacha20-poly1305")]
    ChaCha20,
    #[serde(rename = "xchacha20-poly1305")]
    XChaCha20,
    #[serde(rename = "ed25519")]
    Ed25519,
    #[serde(rename = "ecdsa-p256")]
    P256,
    #[serde(rename = "ecdsa-p384")]
    P384,
    #[serde(rename = "ecdsa-p521")]
    P521,
    #[serde(rename = "rsa-2048")]
    Rsa2048,
    #[serde(rename = "rsa-3072")]
    Rsa3072,
    #[serde(rename = "rsa-4096")]
    Rsa4096,
    #[serde(rename = "hmac")]
    Hmac,
    /// An RSA key of another length. Only certificate authorities have such keys, and only imported ones. Records name
    /// the longest usual type instead: no use of a stored key depends on this length.
    #[serde(rename = "rsa-4096", skip_deserializing)]
    OtherRsa,
}

/// All types with their names and their numbers in OpenBao's backups.
const ALL: [(KeyKind, &str, u64); 12] = [
    (KeyKind::Aes256, "aes256-gcm96", 0),
    (KeyKind::P256, "ecdsa-p256", 1),
    (KeyKind::Ed25519, "ed25519", 2),
    (KeyKind::Rsa2048, "rsa-2048", 3),
    (KeyKind::Rsa4096, "rsa-4096", 4),
    (KeyKind::ChaCha20, "chacha20-poly1305", 5),
    (KeyKind::P384, "ecdsa-p384", 6),
    (KeyKind::P521, "ecdsa-p521", 7),
    (KeyKind::Aes128, "aes128-gcm96", 8),
    (KeyKind::Rsa3072, "rsa-3072", 9),
    (KeyKind::Hmac, "hmac", 10),
    (KeyKind::XChaCha20, "xchacha20-poly1305", 11),
];

/// Number of HMAC keys in Vault's backups. Vault takes OpenBao's number for a key in an HSM, and cannot use it.
const HMAC_AT_VAULT: u64 = 11;

/// Row of the type that keys of this engine never have.
const OTHER_RSA: (KeyKind, &str, u64) = (KeyKind::OtherRsa, "rsa", u64::MAX);

impl KeyKind {
    pub fn from_name(name: &str) -> Option<KeyKind> {
        ALL.iter().find(|(_, known, _)| *known == name).map(|(kind, _, _)| *kind)
    }

    /// Returns the type with this number in a backup. `key_size` is the backup's field of that name.
    pub fn from_backup_number(number: u64, key_size: u64) -> Option<KeyKind> {
        // Only HMAC keys have a size.
        if number == HMAC_AT_VAULT && key_size > 0 {
            return Some(KeyKind::Hmac);
        }
        ALL.iter().find(|(_, _, known)| *known == number).map(|(kind, _, _)| *kind)
    }

    pub fn name(self) -> &'static str {
        self.table_entry().1
    }

    /// Returns the number of the type in a backup for Vault or for OpenBao.
    pub fn backup_type_number(self, for_openbao: bool) -> u64 {
        if self == KeyKind::Hmac && !for_openbao { HMAC_AT_VAULT } else { self.table_entry().2 }
    }

    fn table_entry(self) -> &'static (KeyKind, &'static str, u64) {
        ALL.iter().find(|(kind, _, _)| *kind == self).unwrap_or(&OTHER_RSA)
    }

    /// Returns whether this is a cipher with authenticated additional data (AEAD).
    pub fn is_aead(self) -> bool {
        matches!(self, KeyKind::Aes128 | KeyKind::Aes256 | KeyKind::ChaCha20 | KeyKind::XChaCha20)
    }

    /// Returns the cost of a private-key operation, as the number of bytes that a cipher encrypts in the same time. RSA
    /// takes a millisecond or more.
    pub fn private_key_cost(self) -> usize {
        if self.is_rsa() { 1 << 20 } else { self.public_key_cost() }
    }

    /// Returns the cost of a public-key operation in the same unit. An RSA signature may be
    /// checked with several paddings.
    pub fn public_key_cost(self) -> usize {
        match self.can_sign() {
            true if self.is_rsa() => 8000,
            true => 2000,
            false => 0,
        }
    }

    pub fn is_rsa(self) -> bool {
        matches!(self, KeyKind::Rsa2048 | KeyKind::Rsa3072 | KeyKind::Rsa4096 | KeyKind::OtherRsa)
    }

    pub fn is_ecdsa(self) -> bool {
        matches!(self, KeyKind::P256 | KeyKind::P384 | KeyKind::P521)
    }

    pub fn can_encrypt(self) -> bool {
        self.is_aead() || self.is_rsa()
    }

    pub fn can_sign(self) -> bool {
        self == KeyKind::Ed25519 || self.is_ecdsa() || self.is_rsa()
    }

    /// Returns whether the type supports keys that are derived from a context.
    pub fn can_derive(self) -> bool {
        self.is_aead() || self == KeyKind::Ed25519
    }

    /// Returns the key size of a cipher in bytes.
    pub fn key_len(self) -> usize {
        if self == KeyKind::Aes128 { 16 } else { 32 }
    }

    /// Returns the API's name for the key of a single version.
    pub fn version_name(self) -> &'static str {
        match self {
            KeyKind::P256 => "P-256",
            KeyKind::P384 => "P-384",
            KeyKind::P521 => "P-521",
            other => other.name(),
        }
    }
}
