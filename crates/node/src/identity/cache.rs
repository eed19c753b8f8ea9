//! The cache of entities and groups. `resolve.rs` reads it.

use crate::identity::upper_members::{self, Memberships, UpperMembers};
use crate::identity::{Entity, Group, pending_members};
use crate::state::SharedState;
use crate::state::views::{RecordMemorySize, Table, TableView, View, measured_view};
use holdfast_base::records::codec;
use holdfast_base::records::namespace::has_kind;
use holdfast_base::records::schema::Kind;
use holdfast_base::runtime::Runtime;

/// Cache of the cluster's entities and groups.
pub struct EntityCache {
    pub(super) runtime: Runtime,
    pub(super) state: SharedState,
    pub(super) entities: View<Entity>,
    pub(super) groups: View<Group>,
    pub(super) upper_members: TableView<UpperMembers, Memberships>,
    /// The marks of [`pending_members`].
    pub(super) pending_marks: TableView<(), Table<()>>,
}

impl EntityCache {
    /// Creates an empty cache of the records in `state`.
    pub fn new(runtime: Runtime, state: SharedState) -> EntityCache {
        let of_entity = |entity: &Entity| RecordMemorySize { bytes: entity.size_in_memory(), owner: None };
        let of_group = |group: &Group| RecordMemorySize { bytes: group.size_in_memory(), owner: None };
        let entities = measured_view(|key, bytes| Ok(codec::decode(key, bytes)?), of_entity, runtime.limits.view_bytes);
        let groups = measured_view(|key, bytes| Ok(codec::decode(key, bytes)?), of_group, runtime.limits.view_bytes);
        EntityCache {
            runtime,
            state,
            entities,
            groups,
            upper_members: upper_members::new_cache(),
            pending_marks: pending_members::new_cache(),
        }
    }

    /// Marks the cached record at `key` as outdated; `None` marks all.
    pub fn on_write(&self, key: Option<&[u8]>) {
        let is = |kind: Kind| key.is_none_or(|key| has_kind(key, kind));
        if is(Kind::GroupMember) {
            self.upper_members.mark_dirty(key);
        }
        if is(Kind::Pending) {
            self.pending_marks.mark_dirty(key);
        }
        if is(Kind::Entity) {
            self.entities.mark_dirty(key);
        }
        if is(Kind::Group) {
            self.groups.mark_dirty(key);
        }
    }
}
