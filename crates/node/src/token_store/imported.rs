//! Tokens of a Vault or an OpenBao whose data this cluster has taken over. Two forms need a key of the old cluster: a
//! signed service token contains the id of its record, and a batch token is encrypted by the old keyring.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hmac::{Hmac, KeyInit, Mac};
use prost::Message;
use serde::{Deserialize, Serialize};
use zeroize::ZeroizeOnDrop;

use crate::seal::foreign::open_barrier_value;
use holdfast_backend::policy::name;
use holdfast_backend::token::{Entry, Hash, Salt, id};
use holdfast_base::cidr::Cidr;
use holdfast_base::records::codec::Record;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::UnixTime;
use holdfast_raft::barrier::cipher::Key;

/// Name of the setting with the [`ImportedKeys`]. Unlike the secrets of the cluster, a setting reaches a second site.
pub const SETTING: &str = "imported-token-keys";

/// The beginning of each signed token: the prefix, version 1, and the length of the signature.
const SIGNED_PREFIX: &str = "hvs.CAES";

/// The old cluster's id of the root namespace.
pub const ROOT_NAMESPACE: &str = "root";

/// The keys of the old cluster. They open only tokens: nothing new is signed or encrypted with them.
#[derive(Clone, Serialize, Deserialize, ZeroizeOnDrop)]
pub struct ImportedKeys {
    /// Key of the signed tokens; empty if the old cluster had none.
    pub signing_key: String,
    /// The old keyring, by term; empty after the key of batch tokens was replaced.
    pub batch_keys: Vec<(u32, [u8; 32])>,
    /// Time of the import. A batch token that was created later is refused.
    #[zeroize(skip)]
    pub imported: UnixTime,
    /// All old batch tokens end at this time, so a stolen copy of the old keyring is useless afterwards.
    #[zeroize(skip)]
    pub batch_until: UnixTime,
}

impl Record for ImportedKeys {
    const NAME: &'static str = "record of imported token keys";
}

/// Returns whether the token may be a signed one. One of 14 million new ids begins in the same way.
pub fn may_be_signed(token: &str) -> bool {
    token.starts_with(SIGNED_PREFIX)
}

impl ImportedKeys {
    /// Returns the hash under which a service token is stored.
    pub fn hash(&self, salt: &Salt, token: &str) -> Hash {
        salt.hash(self.inner_id(token).as_deref().unwrap_or(token))
    }

    /// Returns the id in a token that the old cluster has signed.
    pub fn inner_id(&self, token: &str) -> Option<String> {
        if !may_be_signed(token) || self.signing_key.is_empty() {
            return None;
        }
        let bytes = URL_SAFE_NO_PAD.decode(token.strip_prefix(id::SERVICE)?).ok()?;
        // One token has one text, so that its hash in the audit log is always the same.
        let signed = SignedToken::decode(bytes.as_slice()).ok().filter(|signed| signed.encode_to_vec() == bytes)?;
        let mac = Hmac::<sha2::Sha256>::new_from_slice(self.signing_key.as_bytes()).ok()?;
        mac.chain_update(&signed.content).verify_slice(&signed.signature).ok()?;
        let inner = SignedContent::decode(signed.content.as_slice()).ok()?.id;
        (signed.version == 1 && inner.len() == id::ROOT_LENGTH_OF_VAULT).then_some(inner)
    }

    /// Returns the record of a batch token of the old cluster; `None` also if the token has a restriction that no
    /// record can hold.
    pub fn open_batch(&self, salt: &Salt, token: &str) -> Option<Entry> {
        self.open_batch_in(NamespaceId::ROOT, ROOT_NAMESPACE, salt, token)
    }

    /// Like [`ImportedKeys::open_batch`], for a token of this namespace. That of a child ends with its public `id`.
    pub fn open_batch_in(&self, namespace: NamespaceId, id: &str, salt: &Salt, token: &str) -> Option<Entry> {
        let is_root = namespace.is_root();
        let token = if is_root { token } else { token.strip_suffix(id)?.strip_suffix('.')? };
        let text = token.strip_prefix(super::batch::PREFIX).or(token.strip_prefix(super::batch::OLD_PREFIX))?;
        let key_of_term = |term| Key::from_slice(&self.batch_keys.iter().find(|(known, _)| *known == term)?.1);
        let clear = open_barrier_value(key_of_term, "", &URL_SAFE_NO_PAD.decode(text).ok()?)?;
        let old = BatchToken::decode(clear.as_slice()).ok()?;
        let created = UnixTime(old.created_seconds.checked_mul(1_000_000_000)?);
        let ttl = Duration::from_nanos(u64::try_from(old.ttl).ok()?);
        let policies = name::normalize_list(&old.policies);
        let is_plain = old.inline_policy.is_empty() && old.internal_metadata.is_empty() && !old.no_identity_policies;
        let is_possible =
            old.kind == BATCH && created <= self.imported && !policies.iter().any(|own| own == name::ROOT);
        // Anybody can change the suffix, but not the encrypted id.
        let is_own = if is_root { ["", ROOT_NAMESPACE].contains(&old.namespace.as_str()) } else { old.namespace == id };
        if !is_plain || !is_possible || !is_own {
            return None;
        }
        Some(Entry {
            parent: (!old.parent.is_empty()).then(|| self.hash(salt, &old.parent)),
            policies,
            path: old.path,
            display_name: old.display_name,
            metadata: old.metadata,
            created,
            creation_ttl: ttl,
            expires: Some(created.plus(ttl).min(self.batch_until)),
            role: Some(old.role).filter(|role| !role.is_empty()),
            bound_cidrs: old.bound_cidrs.iter().map(|block| Cidr::parse(block).ok()).collect::<Option<_>>()?,
            batch: true,
            namespace: namespace.number(),
            entity_id: old.entity_id,
            ..Entry::default()
        })
    }
}

#[derive(Clone, PartialEq, Message)]
struct SignedToken {
    #[prost(uint64, tag = "1")]
    version: u64,
    #[prost(bytes = "vec", tag = "2")]
    signature: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    content: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct SignedContent {
    #[prost(string, tag = "1")]
    id: String,
}

/// The number of the token type `batch`.
const BATCH: u32 = 2;

#[derive(Clone, PartialEq, Message)]
struct BatchToken {
    #[prost(string, tag = "3")]
    parent: String,
    #[prost(string, repeated, tag = "4")]
    policies: Vec<String>,
    #[prost(string, tag = "5")]
    path: String,
    #[prost(btree_map = "string, string", tag = "6")]
    metadata: BTreeMap<String, String>,
    #[prost(string, tag = "7")]
    display_name: String,
    #[prost(int64, tag = "9")]
    created_seconds: i64,
    #[prost(int64, tag = "10")]
    ttl: i64,
    #[prost(string, tag = "11")]
    role: String,
    #[prost(string, tag = "14")]
    entity_id: String,
    #[prost(string, repeated, tag = "15")]
    bound_cidrs: Vec<String>,
    #[prost(string, tag = "16")]
    namespace: String,
    #[prost(uint32, tag = "18")]
    kind: u32,
    #[prost(btree_map = "string, string", tag = "19")]
    internal_metadata: BTreeMap<String, String>,
    #[prost(string, tag = "20")]
    inline_policy: String,
    #[prost(bool, tag = "21")]
    no_identity_policies: bool,
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_base::runtime::Entropy;

    const SALT: Salt = Salt([1; 32]);
    const SECOND: i64 = 1_000_000_000;

    fn keys() -> ImportedKeys {
        ImportedKeys {
            signing_key: "e7109d00-f068-06c3-58f1-40f29a93e95d".into(),
            batch_keys: vec![(2, [7; 32])],
            imported: UnixTime(1000 * SECOND),
            batch_until: UnixTime(2000 * SECOND),
        }
    }

    fn open(change: impl FnOnce(&mut BatchToken)) -> Option<Entry> {
        keys().open_batch(&SALT, &encrypt(change)?)
    }

    fn encrypt(change: impl FnOnce(&mut BatchToken)) -> Option<String> {
        let mut token = BatchToken { created_seconds: 900, ttl: 200 * SECOND, kind: BATCH, ..BatchToken::default() };
        change(&mut token);
        let sealed = Key::from_slice(&[7; 32])?.encrypt(&Entropy::seeded_u64(1), b"", &token.encode_to_vec());
        Some(format!("b.{}", URL_SAFE_NO_PAD.encode([&[0, 0, 0, 2, 2], &sealed[..]].concat())))
    }

    #[test]
    fn golden_bytes() {
        let (imported, batch_until) = (UnixTime(1), UnixTime(2));
        let keys = ImportedKeys { signing_key: "k".into(), batch_keys: vec![(2, [7; 32])], imported, batch_until };
        holdfast_base::records::codec::assert_stored_as(&keys, &format!("01016b0102{}0204", "07".repeat(32)));
    }

    #[test]
    fn only_the_signed_text_names_the_id() {
        let token = "hvs.CAESIJdPZ65VFut83GCe4VqeOHxYyXFY9QR1fIQPNhwjqHzaGh4KHGh2cy5KamJGNUNTUmpBRlM2eFBMNTZRUFdQUUw";
        assert_eq!(keys().inner_id(token).as_deref(), Some("hvs.JjbF5CSRjAFS6xPL56QPWPQL"));
        let with_more = [URL_SAFE_NO_PAD.decode(&token[4..]).unwrap(), vec![4 << 3, 1]].concat();
        for other in [token.replace("JdPZ", "JdPY"), format!("hvs.{}", URL_SAFE_NO_PAD.encode(with_more))] {
            assert_eq!(keys().inner_id(&other), None);
            assert_eq!(keys().hash(&SALT, &other), SALT.hash(&other));
        }
    }

    #[test]
    fn a_batch_token_opens_only_in_its_namespace() {
        let team = NamespaceId::new(7);
        for (inner, number) in [("VVRnsL", Some(7)), ("other", None), ("root", None), ("", None)] {
            let token = encrypt(|token| token.namespace = inner.into()).unwrap() + ".VVRnsL";
            assert_eq!(keys().open_batch_in(team, "VVRnsL", &SALT, &token).map(|entry| entry.namespace), number);
            assert_eq!(keys().open_batch(&SALT, &token), None);
        }
    }

    #[test]
    fn old_keys_make_no_better_batch_token() {
        assert_eq!(open(|_| {}).unwrap().expires, Some(UnixTime(1100 * SECOND)));
        assert_eq!(open(|token| token.ttl = i64::MAX).unwrap().expires, Some(keys().batch_until));
        assert_eq!(open(|token| token.created_seconds = 1001), None);
        assert_eq!(open(|token| token.policies = vec!["ROOT".into()]), None);
        assert_eq!(open(|token| token.kind = 1), None);
    }

    #[test]
    fn a_batch_token_keeps_its_restrictions_or_is_refused() {
        assert_eq!(open(|token| token.bound_cidrs = vec!["10.0.0.0/8".into()]).unwrap().bound_cidrs.len(), 1);
        assert_eq!(open(|token| token.parent = "s.a".into()).unwrap().parent, Some(SALT.hash("s.a")));
        assert_eq!(open(|token| token.bound_cidrs = vec!["/run/socket".into()]), None);
        assert_eq!(open(|token| token.namespace = "VVRnsL".into()), None);
        assert_eq!(open(|token| token.no_identity_policies = true), None);
        assert_eq!(open(|token| token.inline_policy = "path".into()), None);
    }
}
