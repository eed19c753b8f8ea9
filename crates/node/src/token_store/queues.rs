//! The keys of the background work for tokens. Each namespace has its own ranges, so that its tokens never wait behind
//! those of another. The root's keys are those of [`keys`].

use bytes::Bytes;

use holdfast_backend::token::{Hash, keys};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::UnixTime;

/// Follows the kind in a child's key. No time and no name of a mark begins with this byte.
const CHILD: u8 = 0xff;

/// The prefixes of all children's keys.
pub const CHILD_PREFIXES: [[u8; 2]; 2] = [[Kind::TokenExpiry as u8, CHILD], [Kind::Pending as u8, CHILD]];

/// Length of the kind, [`CHILD`] and the namespace's number.
const HEAD_LENGTH: usize = 6;

/// Moves a key or prefix of the index by expiry, or of the marks of revocation and orphaning, into a namespace's range.
pub fn key_in(namespace: NamespaceId, key: Bytes) -> Bytes {
    if namespace.is_root() {
        return key;
    }
    [&key[..1], [CHILD].as_slice(), namespace.number().to_be_bytes().as_slice(), &key[1..]].concat().into()
}

/// Returns the token in any of these keys.
pub fn parse_token(key: &[u8]) -> Option<Hash> {
    key.last_chunk().copied()
}

/// Returns the time and the token in a key of any namespace's index by expiry.
pub fn parse_expiry(key: &[u8]) -> Option<(UnixTime, Hash)> {
    let (rest, hash) = key.split_last_chunk::<32>()?;
    Some((UnixTime(i64::from_be_bytes(*rest.last_chunk::<8>()?)), *hash))
}

/// Returns the namespace of a child's key, and the time at which its work is due.
pub fn parse_due_time(key: &[u8]) -> Option<(NamespaceId, UnixTime)> {
    let [kind, CHILD, number @ ..] = *key.first_chunk::<HEAD_LENGTH>()? else { return None };
    let namespace = NamespaceId::new(u32::from_be_bytes(number));
    if kind == Kind::TokenExpiry as u8 {
        return Some((namespace, parse_expiry(key)?.0));
    }
    (kind == Kind::Pending as u8).then_some((namespace, UnixTime(0)))
}

/// Returns the end of the range that contains a child's key.
pub fn range_end(key: &[u8]) -> Vec<u8> {
    schema::prefix_end(key.get(..HEAD_LENGTH).unwrap_or(key))
}

/// Returns the keys of which one exists during a token's revocation: the first for a token of the root, the second for a
/// token of a child. They serve readers that do not know the namespace, because the token's record is deleted.
pub fn revocation_flags(hash: &Hash) -> [Bytes; 2] {
    [keys::revocation_marker(hash), schema::key(Kind::Pending, &[b"revoked/".as_slice(), hash].concat())]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_keys_of_children_name_a_namespace() {
        let (child, hash, last) = (NamespaceId::new(7), [CHILD; 32], UnixTime(i64::MAX));
        for (key, due) in [(keys::expiry(last, &hash), last), (keys::orphaning_marker(&hash), UnixTime(0))] {
            assert_eq!(parse_due_time(&key_in(NamespaceId::ROOT, key.clone())), None);
            let moved = key_in(child, key.clone());
            assert_eq!((parse_due_time(&moved), parse_token(&moved)), (Some((child, due)), Some(hash)));
            assert!(moved > key);
        }
    }
}
