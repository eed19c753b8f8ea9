//! Hash algorithms by name, and their HMACs.

use hmac::{KeyInit, Mac, SimpleHmac};
use sha2::Digest;
use subtle::ConstantTimeEq;

use holdfast_backend::logical::{Error, Result};

/// A hash algorithm, or `None` for input that is signed without hashing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hash {
    None,
    Sha1,
    Sha224,
    Sha256,
    Sha384,
    Sha512,
    Sha3x224,
    Sha3x256,
    Sha3x384,
    Sha3x512,
}

const NAMES: [(&str, Hash); 10] = [
    ("none", Hash::None),
    ("sha1", Hash::Sha1),
    ("sha2-224", Hash::Sha224),
    ("sha2-256", Hash::Sha256),
    ("sha2-384", Hash::Sha384),
    ("sha2-512", Hash::Sha512),
    ("sha3-224", Hash::Sha3x224),
    ("sha3-256", Hash::Sha3x256),
    ("sha3-384", Hash::Sha3x384),
    ("sha3-512", Hash::Sha3x512),
];

/// Runs a body with the implementation type of the hash.
macro_rules! with_hash {
    ($hash:expr, $name:ident => $body:expr, $none:expr) => {
        match $hash {
            Hash::None => $none,
            Hash::Sha1 => with_hash!(@ $name, sha1::Sha1, $body),
            Hash::Sha224 => with_hash!(@ $name, sha2::Sha224, $body),
            Hash::Sha256 => with_hash!(@ $name, sha2::Sha256, $body),
            Hash::Sha384 => with_hash!(@ $name, sha2::Sha384, $body),
            Hash::Sha512 => with_hash!(@ $name, sha2::Sha512, $body),
            Hash::Sha3x224 => with_hash!(@ $name, sha3::Sha3_224, $body),
            Hash::Sha3x256 => with_hash!(@ $name, sha3::Sha3_256, $body),
            Hash::Sha3x384 => with_hash!(@ $name, sha3::Sha3_384, $body),
            Hash::Sha3x512 => with_hash!(@ $name, sha3::Sha3_512, $body),
        }
    };
    (@ $name:ident, $implementation:ty, $body:expr) => {{
        type $name = $implementation;
        $body
    }};
}

impl Hash {
    /// # Errors
    /// 400 if the algorithm is unknown.
    pub fn from_name(name: &str) -> Result<Hash> {
        let found = NAMES.iter().find(|(known, _)| *known == name);
        found.map(|(_, hash)| *hash).ok_or_else(|| Error::invalid(format!("invalid hash algorithm {name:?}")))
    }

    /// Returns the hash of `data`; for [`Hash::None`] the data itself.
    pub fn digest(self, data: &[u8]) -> Vec<u8> {
        with_hash!(self, D => D::digest(data).to_vec(), data.to_vec())
    }

    /// # Errors
    /// 400 for [`Hash::None`].
    pub fn hmac(self, key: &[u8], data: &[u8]) -> Result<Vec<u8>> {
        with_hash!(self, D => {
            let mut mac = SimpleHmac::<D>::new_from_slice(key).expect("HMAC takes a key of any length");
            mac.update(data);
            Ok(mac.finalize().into_bytes().to_vec())
        }, Err(Error::invalid("algorithm cannot be none")))
    }

    /// Returns whether `tag` is the HMAC of `data`. Compares in constant time.
    ///
    /// # Errors
    /// 400 for [`Hash::None`].
    pub fn verify_hmac(self, key: &[u8], data: &[u8], tag: &[u8]) -> Result<bool> {
        Ok(self.hmac(key, data)?.ct_eq(tag).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Test case 2 of RFC 4231 and RFC 2202. The SHA-3 value comes from OpenSSL 3, for the same input.
    #[test]
    fn hmac_matches_the_published_values() {
        let (key, data) = (b"Jefe".as_slice(), b"what do ya want for nothing?".as_slice());
        for (name, expected) in [
            ("sha1", "effcdf6ae5eb2fa2d27416d5f184df9c259a7c79"),
            ("sha2-224", "a30e01098bc6dbbf45690f3a7e9e6d0f8bbea2a39e6148008fd05e44"),
            ("sha2-256", "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843"),
            (
                "sha2-384",
                "af45d2e376484031617f78d2b58a6b1b9c7ef464f5a01b47e42ec3736322445e8e2240ca5e69e2c78b3239ecfab21649",
            ),
            (
                "sha2-512",
                "164b7a7bfcf819e2e395fbe73b56e0a387bd64222e831fd610270cd7ea250554\
                 9758bf75c05a994a6d034f65f8f0e6fdcaeab1a34d4a6b4b636e070a38bce737",
            ),
            ("sha3-256", "c7d4072e788877ae3596bbb0da73b887c9171f93095b294ae857fbe2645e1ba5"),
        ] {
            let hash = Hash::from_name(name).unwrap();
            let tag = hash.hmac(key, data).unwrap();
            assert_eq!(hex::encode(&tag), expected, "{name}");
            assert!(hash.verify_hmac(key, data, &tag).unwrap());
            assert!(!hash.verify_hmac(key, b"else", &tag).unwrap());
        }
        assert!(Hash::None.hmac(key, data).is_err());
        assert!(Hash::from_name("md5").is_err());
    }
}
