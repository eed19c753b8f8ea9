//! Records of policies and their storage keys.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use holdfast_backend::logical::{Error, Result};
use holdfast_backend::policy::template::AllowedChars;
use holdfast_backend::policy::{Capability, Policy};
use holdfast_base::records::codec::{self, AddedFields, Record};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema;
use holdfast_base::runtime::UnixTime;
use holdfast_raft::barrier::BarrierTxn;

/// Record of a policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredPolicy {
    /// Normalized name, in lower case.
    pub name: String,
    /// Text of the policy, unchanged from the request.
    pub text: String,
    /// Number of writes.
    pub version: u64,
    /// Time of the last write.
    pub modified: UnixTime,
    /// Whether the last write had a `cas` parameter.
    pub checked: bool,
    /// Whether each write must have a `cas` parameter.
    pub cas_required: bool,
    /// Time after which the policy counts as deleted.
    pub expires: Option<UnixTime>,
    /// Whether values in place of templates may contain slashes.
    pub slashes_in_templates: bool,
    /// Whether values in place of templates may contain `*` and `+`.
    pub wildcards_in_templates: bool,
    /// Whether the text has `scan` or the keys for lists, and was written to a cluster that knows them. Older clusters
    /// accepted `scan` without an effect, and an upgrade must not add rights to their policies. Format 2.
    pub has_list_words: bool,
}

impl Record for StoredPolicy {
    const NAME: &'static str = "policy";
    const ADDED: &'static [AddedFields] = &[AddedFields { empty_bytes: 1 }];

    fn format(&self) -> u8 {
        if self.has_list_words { 2 } else { 1 }
    }
}

impl StoredPolicy {
    /// Returns the first version of a policy.
    pub fn new(name: &str, text: &str, now: UnixTime) -> StoredPolicy {
        StoredPolicy {
            name: name.into(),
            text: text.into(),
            version: 1,
            modified: now,
            checked: false,
            cas_required: false,
            expires: None,
            slashes_in_templates: false,
            wildcards_in_templates: false,
            has_list_words: false,
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        codec::encode(self).to_vec()
    }

    /// Returns whether the policy uses only a name and a text. Vault's policies have nothing else, and some of its
    /// clients accept nothing else.
    pub fn is_plain(&self) -> bool {
        let more = self.checked || self.cas_required || self.slashes_in_templates || self.wildcards_in_templates;
        !more && self.expires.is_none()
    }

    /// Returns whether the policy has expired.
    pub fn is_expired(&self, now: UnixTime) -> bool {
        self.expires.is_some_and(|expires| expires <= now)
    }
}

/// The cluster's defaults for new policies.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct PolicyDefaults {
    pub slashes_in_templates: bool,
}

impl Record for PolicyDefaults {
    const NAME: &'static str = "defaults of policies";
}

impl PolicyDefaults {
    pub const SETTING: &str = "policy-defaults";

    pub async fn read(txn: &mut BarrierTxn) -> Result<PolicyDefaults> {
        Ok(super::settings::get(txn, PolicyDefaults::SETTING).await?.unwrap_or_default())
    }
}

/// A policy's record, parsed.
pub struct PolicyRecord {
    pub stored: StoredPolicy,
    pub parsed: Arc<Policy>,
    used_on: AtomicU32,
}

impl PolicyRecord {
    pub fn new(stored: StoredPolicy, parsed: Policy) -> PolicyRecord {
        PolicyRecord { stored, parsed: Arc::new(parsed), used_on: AtomicU32::new(0) }
    }

    /// Returns true for the first call with this day, so that only one request of a day pays for noting the use.
    pub fn is_first_use(&self, day: u32) -> bool {
        self.used_on.load(Ordering::Relaxed) != day && self.used_on.swap(day, Ordering::Relaxed) != day
    }

    /// Decodes a record that is stored under `key`.
    ///
    /// # Errors
    /// If the record has a newer format or is damaged, or if this build cannot parse the policy.
    pub fn decode(key: &[u8], bytes: &[u8]) -> Result<PolicyRecord> {
        let stored: StoredPolicy = codec::decode(key, bytes)?;
        let mut parsed = Policy::parse_stored(&stored.name, &stored.text).map_err(|error| {
            Error::Internal(format!("the stored policy {:?} cannot be parsed: {error}", stored.name))
        })?;
        parsed.in_templates =
            AllowedChars { slashes: stored.slashes_in_templates, wildcards: stored.wildcards_in_templates };
        if !stored.has_list_words {
            parsed.rules.iter_mut().for_each(|rule| rule.capabilities.remove(Capability::Scan));
        }
        Ok(PolicyRecord::new(stored, parsed))
    }
}

/// Returns the storage key of a policy's record.
pub fn key(name: &str) -> Bytes {
    schema::key(schema::Kind::Policy, name.as_bytes())
}

/// Returns a policy's key in the index of expirations, which is sorted by time.
pub fn expiry_key(at: UnixTime, name: &str) -> Bytes {
    schema::key(schema::Kind::PolicyExpiry, &[at.0.max(0).to_be_bytes().as_slice(), name.as_bytes()].concat())
}

/// Comes before the number of a child namespace in the index of expirations. No name has this byte.
const CHILD_MARKER: u8 = 0xff;

/// Does the same as [`expiry_key`] for a policy of any namespace. All namespaces share the index.
pub fn expiry_key_in(namespace: NamespaceId, at: UnixTime, name: &str) -> Bytes {
    if namespace.is_root() {
        return expiry_key(at, name);
    }
    let mut key = expiry_key(at, "").to_vec();
    key.push(CHILD_MARKER);
    key.extend(namespace.number().to_be_bytes());
    key.extend(name.as_bytes());
    key.into()
}

/// Returns the namespace and the name in a key from [`expiry_key_in`].
pub fn parse_expiry_key(key: &[u8]) -> Option<(NamespaceId, &str)> {
    let (namespace, name) = match key.get(9..)? {
        [CHILD_MARKER, a, b, c, d, name @ ..] => (NamespaceId::new(u32::from_be_bytes([*a, *b, *c, *d])), name),
        name => (NamespaceId::ROOT, name),
    };
    Some((namespace, std::str::from_utf8(name).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expiry_key_names_its_namespace() {
        for namespace in [0, 7, u32::MAX].map(NamespaceId::new) {
            let key = expiry_key_in(namespace, UnixTime(5), "p");
            assert_eq!(parse_expiry_key(&key), Some((namespace, "p")));
            assert!(key < expiry_key(UnixTime(6), ""));
        }
    }

    #[test]
    fn golden_bytes() {
        let now = UnixTime(1_700_000_000_000_000_000);
        let policy = StoredPolicy {
            version: 300,
            checked: true,
            expires: Some(now),
            wildcards_in_templates: true,
            ..StoredPolicy::new("p", "path \"a\" {}", now)
        };
        codec::assert_stored_as(
            &policy,
            "0101700b7061746820226122207b7dac028080d0e2c6bfce972f0100018080d0e2c6bfce972f0001",
        );
        codec::assert_stored_as(
            &StoredPolicy { has_list_words: true, ..policy },
            "0201700b7061746820226122207b7dac028080d0e2c6bfce972f0100018080d0e2c6bfce972f000101",
        );
    }
}
