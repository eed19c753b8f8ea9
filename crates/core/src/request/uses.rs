//! Notes in memory which secrets, roles, policies and tokens this node's requests use. The reports collect these notes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::Core;
use crate::request::authorize::AuthorizedRequest;
use crate::request::source::Source;
use holdfast_backend::logical::Operation;
use holdfast_backend::token::{self, Entry, Hash, Role};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema;
use holdfast_base::runtime::UnixTime;
use holdfast_base::sync::Mutex;
use holdfast_kv::{kv1, kv2};
use holdfast_node::lease::expiry_clock::ClusterTime;
use holdfast_node::mounts::table::Mount;
use holdfast_node::state::policies;
use holdfast_raft::barrier::BarrierTxn;

/// Size of the table by which most requests find without a lock that their object is noted.
const SLOTS: usize = 1 << 14;

/// Number of notes that wait for their collection. Further ones are lost, which the reports learn.
const PENDING_MAX: usize = 500_000;

/// Limits the memory of the waiting notes.
pub const KEY_BYTES_MAX: usize = 160;

/// A day in UTC, counted from 1970.
pub type Day = u32;

pub const DAY_NANOS: i64 = 24 * 3600 * 1_000_000_000;

pub fn day_of(time: UnixTime) -> Day {
    Day::try_from(time.0 / DAY_NANOS).unwrap_or_default()
}

/// The hash of an object's place. Records have it as their key, so it must never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ObjectId(pub [u8; 16]);

impl ObjectId {
    fn new(kind: u8, scope: &[u8], name: &[u8]) -> ObjectId {
        let mut id = [0; 16];
        id.copy_from_slice(
            &blake3::Hasher::new().update(&[kind]).update(scope).update(name).finalize().as_bytes()[..16],
        );
        ObjectId(id)
    }

    /// `name` is that of a secret, or the storage key of a role.
    pub fn in_mount(mount: &[u8; 16], name: &str) -> ObjectId {
        ObjectId::new(1, mount, name.as_bytes())
    }

    /// Stands for the arrival of a mount's data from another mount, whose uses it does not inherit.
    pub fn of_copied_mount(mount: &[u8; 16]) -> ObjectId {
        ObjectId::new(2, mount, b"")
    }

    pub fn of_policy(namespace: NamespaceId, name: &str) -> ObjectId {
        ObjectId::new(3, &namespace.number().to_be_bytes(), name.as_bytes())
    }

    pub fn of_token_role(namespace: NamespaceId, name: &str) -> ObjectId {
        ObjectId::new(4, &namespace.number().to_be_bytes(), name.as_bytes())
    }

    pub fn of_token(hash: &Hash) -> ObjectId {
        ObjectId(*hash.first_chunk().expect("a hash has 32 bytes"))
    }
}

/// The last use of an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Use {
    pub day: Day,
    /// The stored key of the object's record, cut to [`KEY_BYTES_MAX`]. It tells whether the object still exists.
    pub key: Vec<u8>,
}

pub struct UseLog {
    time: Arc<ClusterTime>,
    /// Fingerprints of recent notes with their days.
    noted: Box<[AtomicU64]>,
    pending: Mutex<Pending>,
}

#[derive(Default)]
struct Pending {
    notes: BTreeMap<ObjectId, Use>,
    has_lost_some: bool,
}

impl UseLog {
    pub(super) fn new(time: Arc<ClusterTime>) -> UseLog {
        UseLog { time, noted: (0..SLOTS).map(|_| AtomicU64::new(0)).collect(), pending: Mutex::default() }
    }

    pub fn today(&self) -> Day {
        day_of(self.time.for_access())
    }

    pub(crate) fn note_secret(&self, mount: &Mount, name: &str) {
        self.note_in_mount(mount, if mount.is_versioned_kv() { kv2::METADATA } else { kv1::DATA }, name);
    }

    fn note_in_mount(&self, mount: &Mount, folder: &str, name: &str) {
        let key = || {
            [&schema::mount_prefix(mount.namespace, &mount.uuid), folder.as_bytes(), name.as_bytes()].concat().into()
        };
        self.note_on(ObjectId::in_mount(&mount.uuid, name), self.today(), key);
    }

    pub(crate) fn note_copied_mount(&self, mount: &Mount) {
        let key = || NamespaceId::new(mount.namespace).into_stored_key(mount.key());
        self.note_on(ObjectId::of_copied_mount(&mount.uuid), self.today(), key);
    }

    pub(super) fn note_policy(&self, namespace: NamespaceId, name: &str) {
        self.note_on(ObjectId::of_policy(namespace, name), self.today(), || {
            namespace.into_stored_key(policies::key(name))
        });
    }

    pub(crate) fn note_token_role(&self, namespace: NamespaceId, name: &str) {
        let key = || namespace.into_stored_key(Role::key(name));
        self.note_on(ObjectId::of_token_role(namespace, &name.to_lowercase()), self.today(), key);
    }

    /// Returns false if the token was noted on that day already.
    pub(super) fn note_token_on(&self, hash: &Hash, day: Day) -> bool {
        self.note_on(ObjectId::of_token(hash), day, || token::keys::token(hash))
    }

    fn note_on(&self, object: ObjectId, day: Day, key: impl FnOnce() -> Bytes) -> bool {
        let bits = u128::from_be_bytes(object.0);
        let (slot, fingerprint) = (&self.noted[(bits >> 64) as usize % SLOTS], bits as u64 ^ u64::from(day));
        if slot.load(Ordering::Relaxed) == fingerprint {
            return false;
        }
        let key = key();
        self.put_back([(object, Use { day, key: key[..key.len().min(KEY_BYTES_MAX)].to_vec() })]);
        slot.store(fingerprint, Ordering::Relaxed);
        true
    }

    /// Returns whether the token's parent was not noted today. Most tokens end on their first day, and need no record.
    pub(super) fn note_token(&self, hash: &Hash, entry: &Entry) -> bool {
        let today = self.today();
        if !entry.batch && day_of(entry.created) < today {
            self.note_token_on(hash, today);
        }
        entry.parent.is_some_and(|parent| self.note_token_on(&parent, today))
    }

    /// A restore has taken back the stored uses, so each one is news again.
    pub(super) fn forget_noted(&self) {
        self.noted.iter().for_each(|slot| slot.store(0, Ordering::Relaxed));
    }

    /// Removes at most `limit` notes. Also returns whether any were lost since the last call.
    pub fn take(&self, limit: usize) -> (Vec<(ObjectId, Use)>, bool) {
        let mut pending = self.pending.lock();
        let notes = std::iter::from_fn(|| pending.notes.pop_first()).take(limit).collect();
        (notes, std::mem::take(&mut pending.has_lost_some))
    }

    pub fn put_back(&self, notes: impl IntoIterator<Item = (ObjectId, Use)>) {
        let mut pending = self.pending.lock();
        for (object, note) in notes {
            if pending.notes.len() < PENDING_MAX || pending.notes.contains_key(&object) {
                if pending.notes.get(&object).is_none_or(|known| known.day < note.day) {
                    pending.notes.insert(object, note);
                }
            } else {
                pending.has_lost_some = true;
            }
        }
    }
}

impl Core {
    /// Notes the secret or the roles of a request that its endpoint has served. A new object counts as used, so that its first
    /// days are not reported as idle.
    pub(super) fn note_uses(&self, txn: &BarrierTxn, authorized: &AuthorizedRequest) {
        let AuthorizedRequest { mount, rest, operation, source, .. } = authorized;
        if matches!(source, Source::Snapshot(_)) || operation.lists() {
            return;
        }
        if mount.kind == "kv" {
            let name = if mount.is_versioned_kv() { rest.strip_prefix("data/") } else { Some(rest.as_str()) };
            let counts = matches!(operation, Operation::Read | Operation::Create) || source.is_recovery();
            if let Some(name) = name.filter(|_| counts) {
                self.access.uses.note_secret(mount, name.trim_end_matches('/'));
            }
            return;
        }
        let Some(backend) = self.mounts.backend(mount) else { return };
        let description = backend.describe();
        let own = txn.touched_keys().filter_map(schema::split_data_key).filter(|(uuid, _)| *uuid == mount.uuid);
        for key in own.filter_map(|(_, key)| std::str::from_utf8(key).ok()) {
            let role = description.role_folders().find(|(folder, _)| key.starts_with(folder));
            // Tools read the settings of all roles all the time.
            if role.is_some_and(|(_, path)| *operation != Operation::Read || !rest.starts_with(path)) {
                self.access.uses.note_in_mount(mount, "", key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        let whole = blake3::hash(b"\x03\0\0\0\x07ops");
        assert_eq!(ObjectId::of_policy(NamespaceId::new(7), "ops").0, whole.as_bytes()[..16]);
    }
}
