//! The layout of every storage key; no other code builds keys. A key is one byte for its kind and a rest that depends
//! on the kind. Kinds below [`SEALED_FROM`] hold plain records, which a sealed node must read. All others hold values
//! that the barrier has encrypted, with the key as associated data. Never use the number of a retired kind again.

use bytes::Bytes;

/// The number of the root namespace. [`namespace`](super::namespace) has the keys of the others.
pub const NAMESPACE_ROOT: u32 = 0;

/// The values of this and all higher kinds are encrypted by the barrier.
pub const SEALED_FROM: u8 = 0x40;

/// The kind of a key: its first byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    /// Plain: the init record (cluster id, cluster public keys, name, time).
    Init = 0x01,
    /// Plain: the seal configuration and the encrypted root key.
    SealConfig = 0x02,
    /// Plain: the keyring, encrypted by the root key.
    Keyring = 0x03,
    /// Plain: the root key, encrypted by the keyring's active term.
    RootKey = 0x04,
    /// Plain: an operator has sealed the cluster.
    SealRecord = 0x05,
    /// Plain: removed incarnations of nodes, one key each.
    Removed = 0x06,
    /// Plain: the lineage list.
    Lineage = 0x07,
    /// Plain: the cluster's version.
    ClusterVersion = 0x08,
    /// Plain: number of values that each term of the barrier has encrypted, one key a term.
    SealedCount = 0x09,
    /// Plain: the mode of replication, and the other sites.
    Replication = 0x0a,
    /// Plain: the foundings, promotions and restores that have led to the state, and the pause after the last one.
    History = 0x0b,
    /// Encrypted: the cluster's private key and other secrets of the cluster itself.
    ClusterSecret = 0x40,
    /// Encrypted: mounts by UUID.
    Mount = 0x41,
    /// Encrypted: policies by name.
    Policy = 0x42,
    /// Encrypted: tokens by HMAC of the id.
    Token = 0x43,
    /// Encrypted: HMAC of an accessor to the token.
    Accessor = 0x44,
    /// Encrypted: parent to child, by both HMACs.
    TokenChild = 0x45,
    /// Encrypted: tokens, ordered by expiry.
    TokenExpiry = 0x46,
    /// Encrypted: unfinished background work (deleting a mount, revoking the children of a token).
    Pending = 0x47,
    /// Encrypted: token roles by namespace and name.
    TokenRole = 0x48,
    /// Encrypted: policies, ordered by expiry.
    PolicyExpiry = 0x49,
    /// Encrypted: changes outside of the server that an engine has announced, by mount and a random id.
    Intent = 0x4a,
    /// Encrypted: leases by namespace and id.
    Lease = 0x4b,
    /// Encrypted: leases by mount, ordered by expiry.
    LeaseDue = 0x4c,
    /// Encrypted: leases that could not be revoked, by mount, ordered by the time of the next attempt.
    LeaseRetry = 0x4d,
    /// Encrypted: token to the leases that end with it.
    LeaseOfToken = 0x4e,
    /// Encrypted: tokens by namespace and the hashed parts of their paths.
    TokenPath = 0x4f,
    /// Encrypted: settings that clients change at run time for the whole cluster, by name.
    Setting = 0x50,
    /// Encrypted: entities by id.
    Entity = 0x60,
    /// Encrypted: name of an entity to its id.
    EntityName = 0x61,
    /// Encrypted: accessor of an auth mount and name of the alias, or `#` and their HMAC, to the entity's id.
    EntityAlias = 0x62,
    /// Encrypted: id of an alias to the id of its entity or group; id of a merged entity to the id of the remaining
    /// one.
    AliasId = 0x63,
    /// Encrypted: groups by id.
    Group = 0x64,
    /// Encrypted: name of a group to its id.
    GroupName = 0x65,
    /// Encrypted: accessor of an auth mount and name of the alias to the group's id.
    GroupAlias = 0x66,
    /// Encrypted: direct members of groups, by the ids of group and entity.
    GroupMember = 0x67,
    /// Encrypted: data of a mount, by namespace, mount UUID and the engine's own path.
    Data = 0x80,
}

/// Returns the kinds of records that stay when a snapshot archive is restored: the identity of the cluster, and the
/// records that unseal it. The archive of another cluster replaces the latter too.
pub fn kinds_kept_on_restore(foreign: bool) -> &'static [Kind] {
    const OWN: &[Kind] = &[
        Kind::Init,
        Kind::SealRecord,
        Kind::Removed,
        Kind::Lineage,
        Kind::ClusterVersion,
        Kind::Replication,
        Kind::SealConfig,
        Kind::Keyring,
        Kind::RootKey,
        Kind::SealedCount,
        Kind::ClusterSecret,
    ];
    if foreign { &OWN[..6] } else { OWN }
}

/// Kinds whose records all belong to the site.
const KINDS_OF_SITE: [Kind; 7] = [
    Kind::Init,
    Kind::SealConfig,
    Kind::SealRecord,
    Kind::Removed,
    Kind::Lineage,
    Kind::ClusterVersion,
    Kind::Replication,
];

/// Returns whether a cluster keeps this record for itself: its identity, seal and members. Replication copies all other
/// records, the *shared* ones.
pub fn is_site_local(key: &[u8]) -> bool {
    match key.split_first() {
        Some((&kind, rest)) if kind == Kind::ClusterSecret as u8 => rest != TOKEN_SALT,
        Some((&kind, rest)) if kind == Kind::Pending as u8 => rest.starts_with(REMOVALS),
        Some((&kind, rest)) if kind == Kind::Setting as u8 => {
            rest == AUTOPILOT.as_bytes() || rest == VERSIONS.as_bytes() || rest.starts_with(SUFFRAGES.as_bytes())
        }
        Some((&kind, _)) => kind < SEALED_FROM && KINDS_OF_SITE.iter().any(|own| *own as u8 == kind),
        None => false,
    }
}

/// Returns prefixes that contain all records of the site, and few others.
pub fn site_prefixes() -> Vec<Bytes> {
    let mut prefixes = KINDS_OF_SITE.map(|kind| key(kind, b"")).to_vec();
    prefixes.extend([key(Kind::ClusterSecret, b""), key(Kind::Pending, REMOVALS)]);
    prefixes.extend([AUTOPILOT, SUFFRAGES, VERSIONS].map(|name| key(Kind::Setting, name.as_bytes())));
    prefixes
}

/// Returns the keys of the records that change together with the shares. A secondary derives its own from them.
pub fn seal_keys() -> [Bytes; 4] {
    let secret = |name| key(Kind::ClusterSecret, name);
    [key(Kind::SealConfig, b""), secret(SHARES_KEY), secret(CHALLENGE_KEY), secret(COOKIE_KEY)]
}

/// Under `Kind::Pending`: prefix of the marks of unfinished removals of members.
pub const REMOVALS: &[u8] = b"removal/";

/// Under `Kind::GroupMember`: prefix of the changes of members that a job has yet to store in the entities.
pub const PENDING_MEMBERS: &str = "~pending/";

/// Under `Kind::Setting`: prefix of the earlier versions of policies.
pub const POLICY_HISTORY: &str = "policy-history/";

/// Under `Kind::Setting`: prefix of the index of the policies that may name the accessor of an auth method.
pub const POLICY_REFERENCES: &str = "policy-references/";

/// Under `Kind::Setting`: prefix of the days on which objects were last used.
pub const LAST_USES: &str = "last-use/";

/// Returns whether a record does not count for `max_entry_size`. The operator sets that limit for the users' data. A change of
/// 50,000 members must be one commit, and so must the largest policy with its history.
pub fn is_exempt_from_entry_size(stored: &[u8]) -> bool {
    let (_, key) = super::namespace::split_namespace(stored);
    let is_below =
        |kind: Kind, prefix: &str| key.strip_prefix(&[kind as u8]).is_some_and(|it| it.starts_with(prefix.as_bytes()));
    is_below(Kind::GroupMember, PENDING_MEMBERS) || is_below(Kind::Setting, POLICY_HISTORY)
}

/// Under `Kind::Setting`: the configuration of autopilot.
pub const AUTOPILOT: &str = "autopilot";

/// Under `Kind::Setting`: prefix of the records that say whether a member votes.
pub const SUFFRAGES: &str = "suffrage/";

/// Under `Kind::Setting`: the program versions that were active.
pub const VERSIONS: &str = "versions";

/// Under `Kind::Replication`: a voucher for the primary's root key, encrypted by the keyring that a secondary had before its
/// copy. Below cluster version 8, it is the root key itself.
pub const HANDED_ROOT_KEY: &[u8] = b"root-key";

/// Under `Kind::Replication`: prefix of the DR operation tokens that were made from shares.
pub const OPERATION_TOKENS: &[u8] = b"operation-token/";

/// Under `Kind::ClusterSecret`: the seed of the cluster's Ed25519 key.
pub const CLUSTER_KEY: &[u8] = b"cluster-key";

/// Under `Kind::ClusterSecret`: encrypts the challenges for joining nodes.
pub const CHALLENGE_KEY: &[u8] = b"challenge-key";

/// Under `Kind::ClusterSecret`: the salt that hides token ids in storage keys.
pub const TOKEN_SALT: &[u8] = b"token-salt";

/// Under `Kind::ClusterSecret`: the key for the cookies of joining nodes.
pub const COOKIE_KEY: &[u8] = b"cookie-key";

/// Under `Kind::ClusterSecret`: encrypts a seal key for the holders of shares, if shares are one of several seals.
pub const SHARES_KEY: &[u8] = b"shares-key";

/// Under `Kind::SealRecord`: the ids of the latest removed seal records.
pub const LIFTED: &[u8] = b"lifted";

pub fn key(kind: Kind, rest: &[u8]) -> Bytes {
    let mut key = Vec::with_capacity(1 + rest.len());
    key.push(kind as u8);
    key.extend_from_slice(rest);
    key.into()
}

/// Returns the prefix of a mount's data.
pub fn mount_prefix(namespace: u32, mount: &[u8; 16]) -> Vec<u8> {
    let mut key = Vec::with_capacity(21);
    key.push(Kind::Data as u8);
    key.extend_from_slice(&namespace.to_be_bytes());
    key.extend_from_slice(mount);
    key
}

/// Returns the UUID of the mount and the engine's own path in a key of [`Kind::Data`].
pub fn split_data_key(key: &[u8]) -> Option<(&[u8], &[u8])> {
    key.strip_prefix(&[Kind::Data as u8])?.get(4..)?.split_at_checked(16)
}

/// Returns the prefix of all keys of one kind. For data, it is the prefix of one mount.
pub fn kind_prefix(key: &[u8]) -> &[u8] {
    let length = if key.first() == Some(&(Kind::Data as u8)) { 21 } else { 1 };
    key.get(..length).unwrap_or(key)
}

/// Returns the smallest key after `key`, which is the start of the next page.
pub fn key_after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

/// Returns the smallest key after all keys that begin with `prefix`.
pub fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < 0xff {
            end.push(last + 1);
            return end;
        }
    }
    vec![0xff; prefix.len() + 1]
}

/// Returns the key for an error message, without its kind: as text if possible, otherwise in hex.
pub fn format_key(key: &[u8]) -> String {
    let key = &*super::namespace::split_namespace(key).1;
    // Data is stored under the mount's UUID, but operators know only the path below it.
    let rest = if key.first() == Some(&(Kind::Data as u8)) { key.get(21..) } else { key.get(1..) }.unwrap_or_default();
    match std::str::from_utf8(rest) {
        _ if rest.is_empty() => String::new(),
        Ok(text) if !text.chars().any(char::is_control) => format!("{text:?}"),
        _ => hex::encode(rest),
    }
}

/// Names of the kinds for operators, and in archives ([`key_text`](super::key_text)): never change them. No name may be
/// a folder of another. `History` is missing, because earlier releases know it only as `kind-0b`.
pub const NAMES: &[(Kind, &str)] = &[
    (Kind::Init, "core/cluster"),
    (Kind::SealConfig, "core/seal-config"),
    (Kind::Keyring, "core/keyring"),
    (Kind::RootKey, "core/root-key"),
    (Kind::SealRecord, "core/seal-record"),
    (Kind::Removed, "core/removed"),
    (Kind::Lineage, "core/lineage"),
    (Kind::ClusterVersion, "core/version"),
    (Kind::SealedCount, "core/sealed-counts"),
    (Kind::Replication, "core/replication"),
    (Kind::ClusterSecret, "core/secrets"),
    (Kind::Mount, "core/mounts"),
    (Kind::Policy, "sys/policy"),
    (Kind::Token, "sys/token/id"),
    (Kind::Accessor, "sys/token/accessor"),
    (Kind::TokenChild, "sys/token/parent"),
    (Kind::TokenExpiry, "sys/token/expiry"),
    (Kind::Pending, "core/pending"),
    (Kind::TokenRole, "sys/token/role"),
    (Kind::PolicyExpiry, "sys/policy-expiry"),
    (Kind::Intent, "core/intents"),
    (Kind::Lease, "sys/expire/id"),
    (Kind::LeaseDue, "sys/expire/due"),
    (Kind::LeaseRetry, "sys/expire/retry"),
    (Kind::LeaseOfToken, "sys/expire/token"),
    (Kind::TokenPath, "sys/token/path"),
    (Kind::Setting, "core/settings"),
    (Kind::Entity, "identity/entity"),
    (Kind::EntityName, "identity/entity-name"),
    (Kind::EntityAlias, "identity/entity-alias"),
    (Kind::AliasId, "identity/alias-id"),
    (Kind::Group, "identity/group"),
    (Kind::GroupName, "identity/group-name"),
    (Kind::GroupAlias, "identity/group-alias"),
    (Kind::GroupMember, "identity/group-member"),
    (Kind::Data, "logical"),
];

/// Returns whether the barrier encrypts the value under `key`.
pub fn is_encrypted(key: &[u8]) -> bool {
    key.first().is_some_and(|kind| *kind >= SEALED_FROM)
}
