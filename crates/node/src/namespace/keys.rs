//! The storage keys of the registry. They are the same in the transactions of all namespaces.

use bytes::Bytes;

use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind};

pub fn record(namespace: NamespaceId) -> Bytes {
    with_number(&record_prefix(), namespace)
}

pub fn record_prefix() -> Bytes {
    NamespaceId::ROOT.system_key("record/", b"")
}

/// Returns the key in the index of a namespace's children. It ends with a slash, so the index has the order of the API.
pub fn child(parent: NamespaceId, name: &str) -> Bytes {
    [&children_prefix(parent)[..], name.as_bytes(), b"/".as_slice()].concat().into()
}

pub fn children_prefix(parent: NamespaceId) -> Bytes {
    NamespaceId::ROOT.system_key("name/", &parent.number().to_be_bytes())
}

/// Returns the key in the index of the ids that the API shows. It stays until the end of a deletion.
pub fn public_id(id: &str) -> Bytes {
    NamespaceId::ROOT.system_key("id/", id.as_bytes())
}

/// Returns the key of an [`IndexedMount`](super::IndexedMount).
pub fn mount(uuid: &[u8; 16]) -> Bytes {
    [&mount_prefix()[..], uuid.as_slice()].concat().into()
}

pub fn mount_prefix() -> Bytes {
    NamespaceId::ROOT.system_key("mount/", b"")
}

/// Returns the key that marks an unfinished deletion. Its value is the namespace's last record.
pub fn deletion(namespace: NamespaceId) -> Bytes {
    with_number(&deletion_prefix(), namespace)
}

pub fn deletion_prefix() -> Bytes {
    schema::key(Kind::Pending, b"namespace/")
}

/// Reverses [`deletion`].
pub fn parse_deletion(key: &[u8]) -> Option<NamespaceId> {
    Some(NamespaceId::new(u32::from_be_bytes(key.strip_prefix(&deletion_prefix()[..])?.try_into().ok()?)))
}

/// Returns the key that marks a child's mount whose data a job must delete or upgrade.
pub fn mount_change(uuid: &[u8; 16]) -> Bytes {
    [&mount_change_prefix()[..], uuid.as_slice()].concat().into()
}

pub fn mount_change_prefix() -> Bytes {
    schema::key(Kind::Pending, b"mount/")
}

/// Returns the key of the record that says who has locked a namespace.
pub fn lock_owner(namespace: NamespaceId) -> Bytes {
    namespace.system_key("lock-owner", b"")
}

fn with_number(prefix: &[u8], namespace: NamespaceId) -> Bytes {
    [prefix, namespace.number().to_be_bytes().as_slice()].concat().into()
}
