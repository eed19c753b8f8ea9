//! The storage keys of a namespace. Code builds every key as for the root; [`NamespaceId::stored_key`] moves it into a
//! child namespace, and [`split_namespace`] reverses that.

use std::borrow::Cow;

use bytes::Bytes;

use super::schema::{self, Kind, NAMESPACE_ROOT};

/// The reserved mount UUID below which a child keeps the records whose keys have no place for its number.
const SYSTEM: [u8; 16] = *b"\0holdfast-system";

/// Length of a kind and a namespace's number, with which some keys begin.
const NUMBER_END: usize = 5;

/// Prefixes of the settings that each namespace has for itself.
const OWN_SETTINGS: &[&str] = &[
    "password-policy/",
    "password-source/",
    "revoke-prefix-logins/",
    schema::POLICY_HISTORY,
    schema::POLICY_REFERENCES,
];

/// The number of a namespace. The default is the root.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct NamespaceId(u32);

/// Location of a key in a child namespace.
enum Placement {
    /// The key stays as it is: it belongs to the cluster, or it is a mount's data and names its namespace already.
    Unchanged,
    /// The namespace's number follows the kind.
    Numbered(u8),
    /// The whole key follows the prefix of the mount [`SYSTEM`].
    Nested,
}

impl NamespaceId {
    pub const ROOT: NamespaceId = NamespaceId(NAMESPACE_ROOT);

    pub const fn new(number: u32) -> NamespaceId {
        NamespaceId(number)
    }

    pub const fn number(self) -> u32 {
        self.0
    }

    pub const fn is_root(self) -> bool {
        self.0 == NAMESPACE_ROOT
    }

    /// Returns the key, or the prefix, under which this namespace stores `key`.
    pub fn stored_key(self, key: &[u8]) -> Cow<'_, [u8]> {
        match self.placement(key) {
            Placement::Unchanged => Cow::Borrowed(key),
            Placement::Numbered(kind) => {
                [&[kind], self.0.to_be_bytes().as_slice(), key.get(NUMBER_END..).unwrap_or_default()].concat().into()
            }
            Placement::Nested => self.nested(key).into(),
        }
    }

    /// Does the same as [`NamespaceId::stored_key`], without a copy of an unchanged key.
    pub fn into_stored_key(self, key: Bytes) -> Bytes {
        match self.stored_key(&key) {
            Cow::Borrowed(_) => key,
            Cow::Owned(stored) => stored.into(),
        }
    }

    /// Returns the stored range of `from..to`. If `from` is a key of the namespace, the range ends within it.
    pub fn stored_range<'a>(self, from: &'a [u8], to: &'a [u8]) -> (Cow<'a, [u8]>, Cow<'a, [u8]>) {
        let to = match self.placement(from) {
            Placement::Unchanged => Cow::Borrowed(to),
            Placement::Numbered(kind) if to.starts_with(&[kind, 0, 0, 0, 0]) => self.stored_key(to),
            Placement::Numbered(kind) => schema::prefix_end(&self.stored_key(&[kind])).into(),
            Placement::Nested => self.nested(to).into(),
        };
        (self.stored_key(from), to)
    }

    /// Reverses [`NamespaceId::stored_key`]. A key of another namespace stays as it is.
    pub fn local_key(self, stored: Bytes) -> Bytes {
        if self.is_root() {
            return stored;
        }
        match split_namespace(&stored) {
            (namespace, key) if namespace == self => key.into_owned().into(),
            _ => stored,
        }
    }

    /// Returns the stored key of a record about the namespace, which no transaction maps. `folder` must not begin with
    /// the byte of a [`Kind`]. The root has the registry there.
    pub fn system_key(self, folder: &str, rest: &[u8]) -> Bytes {
        self.nested(&[folder.as_bytes(), rest].concat()).into()
    }

    fn nested(self, key: &[u8]) -> Vec<u8> {
        [schema::mount_prefix(self.0, &SYSTEM).as_slice(), key].concat()
    }

    fn placement(self, key: &[u8]) -> Placement {
        let Some((&kind, rest)) = key.split_first().filter(|_| !self.is_root()) else { return Placement::Unchanged };
        let is_own_setting = || OWN_SETTINGS.iter().any(|name| rest.starts_with(name.as_bytes()));
        if is_numbered(kind) {
            Placement::Numbered(kind)
        } else if [Kind::Mount as u8, Kind::Policy as u8].contains(&kind)
            || (Kind::Entity as u8..=Kind::GroupMember as u8).contains(&kind)
            || kind == Kind::Setting as u8 && is_own_setting()
        {
            Placement::Nested
        } else {
            Placement::Unchanged
        }
    }
}

fn is_numbered(kind: u8) -> bool {
    [Kind::Lease as u8, Kind::TokenRole as u8].contains(&kind)
}

/// Returns the namespace of a stored key, and the key as code within that namespace builds it. Keys of the whole
/// cluster belong to the root.
pub fn split_namespace(stored: &[u8]) -> (NamespaceId, Cow<'_, [u8]>) {
    let of_root = (NamespaceId::ROOT, Cow::Borrowed(stored));
    let Some((&[kind, a, b, c, d], rest)) = stored.split_first_chunk::<NUMBER_END>() else { return of_root };
    let namespace = NamespaceId(u32::from_be_bytes([a, b, c, d]));
    if namespace.is_root() {
        of_root
    } else if is_numbered(kind) {
        (namespace, [&[kind, 0, 0, 0, 0], rest].concat().into())
    } else if kind == Kind::Data as u8 {
        (namespace, rest.strip_prefix(&SYSTEM).unwrap_or(stored).into())
    } else {
        of_root
    }
}

/// Returns the UUID in a stored key, if that belongs to the data of a child's mount.
pub fn parse_child_data(stored: &[u8]) -> Option<[u8; 16]> {
    let (number, rest) = stored.strip_prefix(&[Kind::Data as u8])?.split_first_chunk::<4>()?;
    rest.first_chunk::<16>().copied().filter(|uuid| u32::from_be_bytes(*number) != NAMESPACE_ROOT && *uuid != SYSTEM)
}

/// Returns whether a stored key of any namespace holds a record of this kind.
pub fn has_kind(stored: &[u8], kind: Kind) -> bool {
    split_namespace(stored).1.first() == Some(&(kind as u8))
}

/// Returns whether a stored key belongs to the registry of namespaces.
pub fn is_registry_key(stored: &[u8]) -> bool {
    stored.strip_prefix(&[Kind::Data as u8, 0, 0, 0, 0]).is_some_and(|rest| rest.starts_with(&SYSTEM))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::schema::{NAMES, key, prefix_end};

    const CHILDREN: [NamespaceId; 3] = [NamespaceId(1), NamespaceId(2), NamespaceId(u32::MAX)];

    #[test]
    fn golden_bytes() {
        let child = NamespaceId(7);
        assert_eq!(&*child.stored_key(b"\x42ops"), b"\x80\0\0\0\x07\0holdfast-system\x42ops");
        assert_eq!(&*child.stored_key(b"\x4b\0\0\0\0db/1"), b"\x4b\0\0\0\x07db/1");
        assert!(child.stored_key(b"\x50password-policy/a").starts_with(b"\x80\0\0\0\x07"));
        for of_cluster in [key(Kind::Token, b"abcdef"), key(Kind::Setting, b"autopilot"), key(Kind::Keyring, b"")] {
            assert_eq!(child.into_stored_key(of_cluster.clone()), of_cluster);
            assert!(split_namespace(&of_cluster).0.is_root());
        }
    }

    #[test]
    fn a_range_of_a_child_has_its_own_keys_only() {
        for (kind, _) in NAMES {
            let (prefix, local) = (key(*kind, b"\0\0\0\0"), key(*kind, b"\0\0\0\0name"));
            assert_eq!(NamespaceId::ROOT.into_stored_key(local.clone()), local);
            for child in CHILDREN {
                let stored = child.into_stored_key(local.clone());
                assert_eq!(child.local_key(stored.clone()), local);
                assert!(has_kind(&stored, *kind));
                for prefix in [&prefix[..1], &prefix[..], &local[..]] {
                    let end = prefix_end(prefix);
                    let (from, to) = child.stored_range(prefix, &end);
                    for other in CHILDREN.into_iter().chain([NamespaceId::ROOT]) {
                        let theirs = other.stored_key(&local);
                        assert_eq!(from <= theirs && theirs < to, *theirs == *stored, "{kind:?} of {other:?}");
                    }
                }
            }
        }
    }
}
