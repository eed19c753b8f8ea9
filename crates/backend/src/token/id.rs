//! Ids of tokens. An id is never stored: storage keys contain its HMAC with a salt behind the barrier.

use hmac::{Hmac, KeyInit, Mac};
use zeroize::ZeroizeOnDrop;

use holdfast_base::runtime::Entropy;

const ACCESSOR_CHARACTERS: usize = 24;

/// Length of new ids. Scanners for leaked secrets look for 90 to 120 characters after the prefix. Ids of any length are
/// accepted, because older ones have 24 characters.
const SERVICE_CHARACTERS: usize = 91;

pub const SERVICE: &str = "hvs.";

pub const SERVICE_LENGTH: usize = SERVICE.len() + SERVICE_CHARACTERS;

/// Length of Vault's root tokens.
pub const ROOT_LENGTH_OF_VAULT: usize = SERVICE.len() + 24;

/// HMAC-SHA-256 of an id with the salt.
pub type Hash = [u8; 32];

/// Secret salt for the HMACs of ids, stored behind the barrier.
#[derive(Clone, ZeroizeOnDrop)]
pub struct Salt(pub [u8; 32]);

impl Salt {
    /// Returns the HMAC that replaces `id` in storage keys.
    pub fn hash(&self, id: &str) -> Hash {
        let mut mac = Hmac::<sha2::Sha256>::new_from_slice(&self.0).expect("HMAC takes any key");
        mac.update(id.as_bytes());
        mac.finalize().into_bytes().into()
    }
}

pub fn new_service_id(entropy: &Entropy) -> String {
    new_service_id_of_length(entropy, SERVICE_LENGTH)
}

/// Returns an id of this length, with its prefix.
pub fn new_service_id_of_length(entropy: &Entropy, length: usize) -> String {
    format!("{SERVICE}{}", entropy.base62(length.saturating_sub(SERVICE.len())))
}

pub fn new_accessor(entropy: &Entropy) -> String {
    entropy.base62(ACCESSOR_CHARACTERS)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rules of gitleaks, which other scanners copy. If they do not match a leaked token, there is no alarm.
    #[test]
    fn scanners_find_service_tokens() {
        let rule = regex::Regex::new(r#"\b(hvs\.[\w-]{90,120})(?:['"\s;]|$)"#).unwrap();
        let id = new_service_id(&holdfast_base::runtime::Runtime::real().entropy);
        assert!(rule.is_match(&format!("VAULT_TOKEN=\"{id}\"")), "{id}");
        assert_eq!(id.len(), SERVICE_LENGTH);
    }
}
