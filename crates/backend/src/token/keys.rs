//! Builds and parses the storage keys of tokens and their indexes.

use bytes::Bytes;

use super::Hash;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{Kind, key};
use holdfast_base::runtime::UnixTime;

pub fn token(hash: &Hash) -> Bytes {
    key(Kind::Token, hash)
}

/// Reverses [`token`].
pub fn parse_token(key: &[u8]) -> Option<Hash> {
    key.strip_prefix(&[Kind::Token as u8])?.try_into().ok()
}

/// Returns the key of the index from an accessor to its token. Both are HMACs.
pub fn accessor(hash: &Hash) -> Bytes {
    key(Kind::Accessor, hash)
}

/// Returns the key in the index from a parent to its children.
pub fn child(parent: &Hash, child: &Hash) -> Bytes {
    key(Kind::TokenChild, &[parent.as_slice(), child].concat())
}

/// Returns the prefix of a parent's children in that index.
pub fn children_prefix(parent: &Hash) -> Bytes {
    key(Kind::TokenChild, parent)
}

/// Returns the child's HMAC; reverses [`child`].
pub fn parse_child(key: &[u8]) -> Option<Hash> {
    key.get(33..65)?.try_into().ok()
}

/// Returns the key in the index of tokens by expiry.
pub fn expiry(at: UnixTime, hash: &Hash) -> Bytes {
    key(Kind::TokenExpiry, &[at.0.max(0).to_be_bytes().as_slice(), hash].concat())
}

/// Reverses [`expiry`].
pub fn parse_expiry(key: &[u8]) -> Option<(UnixTime, Hash)> {
    let at = i64::from_be_bytes(key.get(1..9)?.try_into().ok()?);
    Some((UnixTime(at), key.get(9..41)?.try_into().ok()?))
}

/// Returns the smallest key after all tokens that have expired at `now`.
pub fn expiry_upper_bound(now: UnixTime) -> Bytes {
    key(Kind::TokenExpiry, &now.0.max(0).saturating_add(1).to_be_bytes())
}

/// Returns the key that marks a revoked token whose children must be removed.
pub fn revocation_marker(hash: &Hash) -> Bytes {
    key(Kind::Pending, &[b"tree/".as_slice(), hash].concat())
}

/// Returns the prefix of the keys of [`revocation_marker`].
pub fn revocation_prefix() -> Bytes {
    key(Kind::Pending, b"tree/")
}

/// Returns the key that marks a revoked token whose children must become orphans.
pub fn orphaning_marker(hash: &Hash) -> Bytes {
    key(Kind::Pending, &[b"orphan/".as_slice(), hash].concat())
}

/// Returns the prefix of the keys of [`orphaning_marker`].
pub fn orphaning_prefix() -> Bytes {
    key(Kind::Pending, b"orphan/")
}

/// Returns the key that marks a running `tidy`. Its value is the last key checked.
pub fn tidy_marker() -> Bytes {
    key(Kind::Pending, b"tidy")
}

/// Returns the key in a child namespace's index of its tokens. The root has no such index.
pub fn of_namespace(namespace: NamespaceId, hash: &Hash) -> Bytes {
    namespace.system_key("token/", hash)
}

/// Returns the prefix of the keys of [`of_namespace`].
pub fn namespace_prefix(namespace: NamespaceId) -> Bytes {
    namespace.system_key("token/", b"")
}

/// Reverses [`of_namespace`].
pub fn parse_of_namespace(key: &[u8]) -> Option<Hash> {
    key.last_chunk().copied()
}
