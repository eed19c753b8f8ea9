use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Hash;
use holdfast_base::cidr::Cidr;
use holdfast_base::records::codec::{self, AddedFields, Record, UnreadableRecord};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::UnixTime;

/// The stored record of a token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub accessor: String,
    /// HMAC of the parent's id; `None` for an orphan.
    pub parent: Option<Hash>,
    pub policies: Vec<String>,
    /// Path of the request that created the token.
    pub path: String,
    /// Name for operators, in logs and look-ups.
    pub display_name: String,
    /// Metadata that was set when the token was created.
    pub metadata: BTreeMap<String, String>,
    pub created: UnixTime,
    /// The first lifetime; zero for a token that never expires.
    pub creation_ttl: Duration,
    /// `None` for a token that never expires.
    pub expires: Option<UnixTime>,
    pub renewed: Option<UnixTime>,
    /// The longest lifetime from the creation on; zero for no limit.
    pub explicit_max_ttl: Duration,
    /// The lifetime after each renewal; zero for a token without a period.
    pub period: Duration,
    /// Uses left; zero for no limit, [`Entry::USED_UP`] if no use is left.
    pub num_uses: u64,
    pub renewable: bool,
    /// Number of the token's namespace. A child's token has format 3.
    pub namespace: u32,
    /// For a wrapping token: the creator of the answer and the path of the wrapped request.
    pub wraps: Option<String>,
    /// The role through which the token was created.
    pub role: Option<String>,
    /// CIDR blocks from which the token may be used; empty for any address.
    pub bound_cidrs: Vec<Cidr>,
    /// Whether this is a batch token, which contains its own record. Not stored.
    pub batch: bool,
    /// The token was revoked and its children are being made orphans: it is invalid, but they stay valid.
    pub orphaning: bool,
    /// The token acts for this entity of the identity engine; empty for none. Format 2.
    pub entity_id: String,
    /// The login that created the token; `None` if another token created it. Format 2.
    pub login: Option<Login>,
    /// Policies of the entity and its groups at the creation, for display only. Format 2.
    pub identity_policies: Vec<String>,
    /// The entity whose token has created this service token, also through other tokens; empty if that is its own. Format 4.
    pub creator: String,
}

/// A login through an auth method.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Login {
    /// The UUID of the auth mount.
    pub mount: [u8; 16],
    /// The accessor of the auth mount.
    pub accessor: String,
    /// Data of the auth method, returned to it when the token is renewed.
    pub data: BTreeMap<String, String>,
}

impl Record for Entry {
    const NAME: &'static str = "token";
    const ADDED: &'static [AddedFields] =
        &[AddedFields { empty_bytes: 3 }, AddedFields { empty_bytes: 0 }, AddedFields { empty_bytes: 1 }];

    fn required_version(&self) -> u32 {
        if self.creator.is_empty() { 0 } else { Entry::CREATOR_VERSION }
    }

    fn format(&self) -> u8 {
        if !self.creator.is_empty() {
            return 4;
        }
        if !NamespaceId::new(self.namespace).is_root() {
            return 3;
        }
        let is_first = self.entity_id.is_empty() && self.login.is_none() && self.identity_policies.is_empty();
        if is_first { 1 } else { 2 }
    }
}

impl Entry {
    /// Value of `num_uses` after the last use.
    pub const USED_UP: u64 = u64::MAX;

    /// The cluster version from which tokens record their creator.
    pub const CREATOR_VERSION: u32 = 8;

    /// Returns the id of the entity that answers for what this token creates; empty for none.
    pub fn responsible_entity(&self) -> &str {
        if self.entity_id.is_empty() { &self.creator } else { &self.entity_id }
    }

    /// Returns the record after one more use. After its last use a token is invalid, except for the request that took
    /// this use. The record stays for the time `while_in_use`, because that request still reads it.
    pub fn after_use(&self, now: UnixTime, while_in_use: Duration) -> Entry {
        match self.num_uses {
            0 | Entry::USED_UP => self.clone(),
            1 => {
                let end = now.plus(while_in_use);
                let expires = Some(self.expires.map_or(end, |expires| expires.min(end)));
                Entry { num_uses: Entry::USED_UP, expires, ..self.clone() }
            }
            uses => Entry { num_uses: uses - 1, ..self.clone() },
        }
    }

    pub fn is_used_up(&self) -> bool {
        self.num_uses == Entry::USED_UP
    }

    /// Returns the uses left as the API shows them: -1 while the last one is in progress.
    pub fn remaining_uses(&self) -> i64 {
        if self.is_used_up() { -1 } else { i64::try_from(self.num_uses).unwrap_or(i64::MAX) }
    }

    pub fn encode(&self) -> Vec<u8> {
        codec::encode(self).to_vec()
    }

    /// Decodes a record. `key` is its storage key, for the error.
    ///
    /// # Errors
    /// If a newer version wrote the record, or it is damaged.
    pub fn decode(key: &[u8], bytes: &[u8]) -> Result<Entry, UnreadableRecord> {
        codec::decode(key, bytes)
    }

    pub fn is_root(&self) -> bool {
        NamespaceId::new(self.namespace).is_root() && self.policies.iter().any(|policy| policy == "root")
    }

    pub fn is_expired(&self, now: UnixTime) -> bool {
        self.expires.is_some_and(|expires| expires <= now)
    }

    /// Returns the remaining lifetime at `now`; zero if the token never expires or has expired.
    pub fn ttl(&self, now: UnixTime) -> Duration {
        self.expires.map_or(Duration::ZERO, |expires| expires.since(now))
    }

    /// Returns the lifetime that the creation or the last renewal gave.
    pub fn last_ttl(&self) -> Duration {
        match (self.renewed, self.expires) {
            (Some(renewed), Some(expires)) => expires.since(renewed),
            _ => self.creation_ttl,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        let now = UnixTime(1_700_000_000_000_000_000);
        let first = Entry {
            accessor: "acc".into(),
            parent: Some([7; 32]),
            policies: vec!["default".into()],
            path: "auth/token/create".into(),
            display_name: "token".into(),
            metadata: [("k".into(), "v".into())].into(),
            created: now,
            creation_ttl: Duration::from_secs(3600),
            expires: Some(now),
            renewed: Some(now),
            period: Duration::from_secs(60),
            num_uses: 300,
            renewable: true,
            wraps: Some("w".into()),
            role: Some("r".into()),
            bound_cidrs: vec![Cidr::parse("10.0.0.0/8").expect("a block")],
            ..Entry::default()
        };
        codec::assert_stored_as(
            &first,
            "0103616363010707070707070707070707070707070707070707070707070707070707070707010764656661756c7411617574682f746f6b656e2f63726561746505746f6b656e01016b01768080d0e2c6bfce972f901c00018080d0e2c6bfce972f018080d0e2c6bfce972f00003c00ac02010001017701017201000a000000080000",
        );
        let login = Login { mount: [7; 16], accessor: "m".into(), data: [("role".into(), "x".into())].into() };
        let second = Entry { entity_id: "e".into(), login: Some(login), identity_policies: vec!["p".into()], ..first };
        codec::assert_stored_as(
            &second,
            "0203616363010707070707070707070707070707070707070707070707070707070707070707010764656661756c7411617574682f746f6b656e2f63726561746505746f6b656e01016b01768080d0e2c6bfce972f901c00018080d0e2c6bfce972f018080d0e2c6bfce972f00003c00ac02010001017701017201000a00000008000001650107070707070707070707070707070707016d0104726f6c650178010170",
        );
        let fourth = Entry { creator: "c".into(), ..Entry::default() };
        codec::assert_stored_as(&fourth, &format!("04{}0163", "00".repeat(26)));
    }
}
