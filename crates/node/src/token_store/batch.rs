//! A batch token contains its own encrypted record, so nothing is stored. Each token is encrypted with its own key,
//! which is derived from a salt behind the barrier, so that a nonce is never used twice with one key.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use holdfast_backend::token::{Entry, Salt};
use holdfast_base::runtime::Entropy;
use holdfast_raft::barrier::cipher::Key;

pub const PREFIX: &str = "hvb.";

/// Prefix of the batch tokens of OpenBao and of older Vaults.
pub(super) const OLD_PREFIX: &str = "b.";

/// Associated data of the ciphertext; the number is the version of the format.
const CONTEXT: &[u8] = b"holdfast batch token 1";

/// Associated data of a child namespace's token, whose plaintext begins with the namespace's UUID.
const CHILD_CONTEXT: &[u8] = b"holdfast batch token 2";

/// Bytes of a record with padding. Scanners for leaked secrets look for 138 characters behind the prefix.
const RECORD_BYTES: usize = 64;

/// Random bytes from which the key of a token is derived.
const SEED_BYTES: usize = 16;

pub fn is_batch(id: &str) -> bool {
    id.starts_with(PREFIX) || id.starts_with(OLD_PREFIX)
}

/// Returns the token: seed, nonce, ciphertext and tag in base64.
pub fn encrypt(salt: &Salt, entropy: &Entropy, entry: &Entry) -> String {
    encrypt_record(salt, entropy, CONTEXT, entry.encode())
}

/// Does the same as [`encrypt`] for a token of the child namespace with this UUID. The token outlives deletions, restores
/// and failovers, after which another namespace can have the number in its record.
pub fn encrypt_in_child(salt: &Salt, entropy: &Entropy, entry: &Entry, namespace: &[u8; 16]) -> String {
    encrypt_record(salt, entropy, CHILD_CONTEXT, [namespace.to_vec(), entry.encode()].concat())
}

fn encrypt_record(salt: &Salt, entropy: &Entropy, context: &[u8], mut record: Vec<u8>) -> String {
    let seed: [u8; SEED_BYTES] = entropy.bytes();
    let padding = RECORD_BYTES.saturating_sub(record.len());
    record.resize(record.len() + padding, 0);
    // The first release ignores bytes behind a record, so it can read these tokens too.
    record.push(u8::try_from(padding).expect("a record's padding is short"));
    let sealed = derive_key(salt, &seed).encrypt(entropy, context, &record);
    format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode([seed.as_slice(), &sealed].concat()))
}

/// The content of a batch token.
pub struct BatchToken {
    pub entry: Entry,
    /// The UUID of the token's namespace; `None` for the root.
    pub namespace: Option<[u8; 16]>,
}

/// Returns `None` if another cluster created the token.
pub fn decrypt(salt: &Salt, id: &str) -> Option<BatchToken> {
    let bytes = URL_SAFE_NO_PAD.decode(id.strip_prefix(PREFIX)?).ok()?;
    let (seed, sealed) = bytes.split_at_checked(SEED_BYTES)?;
    let key = derive_key(salt, seed);
    if let Some(record) = key.decrypt(CONTEXT, sealed) {
        return Some(BatchToken { entry: decode_padded(&record)?, namespace: None });
    }
    let plain = key.decrypt(CHILD_CONTEXT, sealed)?;
    let (namespace, record) = plain.split_first_chunk::<16>()?;
    Some(BatchToken { entry: decode_padded(record)?, namespace: Some(*namespace) })
}

fn decode_padded(record: &[u8]) -> Option<Entry> {
    // Tokens of the first release have no padding.
    Entry::decode(b"", record).ok().or_else(|| {
        let (padding, record) = record.split_last()?;
        let len = record.len().checked_sub(usize::from(*padding))?;
        Entry::decode(b"", &record[..len]).ok()
    })
}

fn derive_key(salt: &Salt, seed: &[u8]) -> Key {
    let mut key = zeroize::Zeroizing::new([0; 32]);
    hkdf::Hkdf::<sha2::Sha256>::new(Some(seed), &salt.0)
        .expand(CONTEXT, key.as_mut_slice())
        .expect("32 bytes are within HKDF's bound");
    Key::from_slice(key.as_slice()).expect("a key has 32 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_base::runtime::Runtime;

    fn root_entry(salt: &Salt, id: &str) -> Option<Entry> {
        decrypt(salt, id).filter(|token| token.namespace.is_none()).map(|token| token.entry)
    }

    #[test]
    fn a_batch_token_opens_with_its_salt_only_and_whole() {
        let entropy = Runtime::real().entropy;
        let salt = Salt([7; 32]);
        let entry = Entry { display_name: "token".into(), policies: vec!["a".into()], ..Entry::default() };
        let id = encrypt(&salt, &entropy, &entry);
        assert!(is_batch(&id));
        assert_eq!(root_entry(&salt, &id), Some(entry));
        assert_eq!(root_entry(&Salt([8; 32]), &id), None);
        for damaged in [&id[..id.len() - 2], "hvb.", "hvb.AAAA", "hvb.!", "hvs.abc", ""] {
            assert_eq!(root_entry(&salt, damaged), None, "{damaged}");
        }
        let mut flipped = id.into_bytes();
        flipped[20] = if flipped[20] == b'A' { b'B' } else { b'A' };
        assert_eq!(root_entry(&salt, std::str::from_utf8(&flipped).expect("ASCII")), None);
    }

    #[test]
    fn a_token_of_a_child_names_its_namespace_and_is_no_token_of_the_root() {
        let (salt, entry) = (Salt([7; 32]), Entry { namespace: 7, ..Entry::default() });
        assert_eq!(entry.encode()[0], 3, "a format that older programs refuse");
        let id = encrypt_in_child(&salt, &Runtime::real().entropy, &entry, &[9; 16]);
        assert_eq!(root_entry(&salt, &id), None);
        let token = decrypt(&salt, &id).unwrap();
        assert_eq!((token.entry, token.namespace), (entry, Some([9; 16])));
    }

    /// Tokens of the first release stay valid until they expire.
    #[test]
    fn a_token_without_padding_opens() {
        let entropy = Runtime::real().entropy;
        let (salt, entry) = (Salt([7; 32]), Entry { policies: vec!["a".into()], ..Entry::default() });
        let sealed = derive_key(&salt, &[3; SEED_BYTES]).encrypt(&entropy, CONTEXT, &entry.encode());
        let id = format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode([&[3; SEED_BYTES], sealed.as_slice()].concat()));
        assert_eq!(root_entry(&salt, &id), Some(entry));
    }

    /// The rule of gitleaks, which other scanners copy.
    #[test]
    fn scanners_find_batch_tokens() {
        let rule = regex::Regex::new(r"^hvb\.[0-9A-Za-z_-]{138,300}$").unwrap();
        let entropy = Runtime::real().entropy;
        let policies = |names: &[&str]| names.iter().map(ToString::to_string).collect::<Vec<_>>();
        for policies in [policies(&[]), policies(&["default", "team-payments-read", "team-payments-write"])] {
            let entry = Entry { policies, ..Entry::default() };
            let id = encrypt(&Salt([7; 32]), &entropy, &entry);
            assert!(rule.is_match(&id), "{id}");
            assert_eq!(root_entry(&Salt([7; 32]), &id), Some(entry));
        }
    }
}
