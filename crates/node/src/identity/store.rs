//! Reads and writes entities and groups within a transaction: their records and indexes.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{Alias, Entity, Group, alias, twins};
use crate::mounts::view::MountView;
use crate::record_writer::RecordWriter;
use holdfast_backend::token::id::Salt;
use holdfast_base::records::codec::{self, Record};
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::UnixTime;
use holdfast_raft::barrier::{BarrierError, BarrierTxn};

/// Returns the key of an entity's record.
pub fn entity_key(id: &str) -> Bytes {
    schema::key(Kind::Entity, id.as_bytes())
}

/// Returns the key of a group's record.
pub fn group_key(id: &str) -> Bytes {
    schema::key(Kind::Group, id.as_bytes())
}

fn entity_name_key(name: &str) -> Bytes {
    schema::key(Kind::EntityName, alias::normalize_name(name).as_bytes())
}

fn group_name_key(name: &str) -> Bytes {
    schema::key(Kind::GroupName, alias::normalize_name(name).as_bytes())
}

/// Returns the index key of an alias, by mount and name.
pub(super) fn alias_key(kind: Kind, accessor: &str, name: &str) -> Bytes {
    schema::key(kind, format!("{accessor}\0{}", alias::normalize_alias_name(accessor, name)).as_bytes())
}

/// Returns the index key of an entity's alias at a mount of [`alias::HASHED`]; `None` for other mounts. No accessor begins
/// with `#`.
fn hashed_alias_key(txn: &impl RecordWriter, accessor: &str, name: &str) -> Option<Bytes> {
    let hashing = txn.name_hashing().filter(|_| alias::HASHED.iter().any(|kind| accessor.starts_with(kind)))?;
    let hash = Salt(hashing.salt).hash(&format!("alias\n{accessor}\n{name}"));
    Some(schema::key(Kind::EntityAlias, &[b"#".as_slice(), &hash].concat()))
}

/// Returns the index key under which this transaction writes an alias. A plain key that a hashed one replaces is left to
/// [`hash_alias_keys`]: it may belong to another alias, whose name differs only in case.
fn alias_key_to_write(txn: &impl RecordWriter, kind: Kind, alias: &Alias) -> Bytes {
    let (accessor, name) = (&alias.mount_accessor, &alias.name);
    let hashed = hashed_alias_key(txn, accessor, name).filter(|_| kind == Kind::EntityAlias);
    hashed.unwrap_or_else(|| alias_key(kind, accessor, name))
}

/// Returns the index key for the id of an alias, or of an entity that was merged into another.
fn alias_id_key(id: &str) -> Bytes {
    schema::key(Kind::AliasId, id.as_bytes())
}

/// Returns the index key that marks an entity as a direct member of a group.
fn member_key(group: &str, entity: &str) -> Bytes {
    schema::key(Kind::GroupMember, format!("{group}/{entity}").as_bytes())
}

/// Returns the prefix of the index keys of a group's entities. The rest of each key is the entity's id.
pub fn members_prefix(group: &str) -> Bytes {
    member_key(group, "")
}

/// Returns the key after those of all direct members. The keys of the other members begin with it.
pub fn members_end() -> Bytes {
    schema::key(Kind::GroupMember, b"~")
}

/// The index of temporary members is sorted by their ends, so that a reader skips those that have ended.
fn temporary_key(group: &str, expires: UnixTime, entity: &str) -> Bytes {
    schema::key(Kind::GroupMember, format!("~temporary/{group}/{:020}/{entity}", expires.0.max(0)).as_bytes())
}

fn temporary_keys(entity: &Entity) -> impl Iterator<Item = Bytes> {
    entity.temporary.iter().map(|it| temporary_key(&it.group, it.expires, &entity.id))
}

/// Returns the range of the index keys of a group's present temporary members. Each ends with a slash and the entity's id.
pub fn temporary_members_range(group: &str, now: UnixTime) -> (Bytes, Bytes) {
    (temporary_key(group, now, ""), temporary_key(group, UnixTime(i64::MAX), ""))
}

async fn read<T: Record>(txn: &mut BarrierTxn, key: &[u8]) -> Result<Option<T>, BarrierError> {
    match txn.get(key).await? {
        None => Ok(None),
        Some(bytes) => Ok(Some(codec::decode(key, &bytes)?)),
    }
}

/// Reads the record to which an index entry points.
async fn read_via_index<T: Record>(
    txn: &mut BarrierTxn,
    index: Bytes,
    key: fn(&str) -> Bytes,
) -> Result<Option<T>, BarrierError> {
    let Some(id) = txn.get(&index).await? else { return Ok(None) };
    read(txn, &key(&String::from_utf8_lossy(&id))).await
}

/// Returns the entity with this id.
///
/// # Errors
/// If the store or the barrier fails, or the record is invalid. This applies to all functions below.
pub async fn entity(txn: &mut BarrierTxn, id: &str) -> Result<Option<Entity>, BarrierError> {
    read(txn, &entity_key(id)).await
}

/// Returns the entity with this name.
pub async fn entity_by_name(txn: &mut BarrierTxn, name: &str) -> Result<Option<Entity>, BarrierError> {
    read_via_index(txn, entity_name_key(name), entity_key).await
}

/// Returns the entity with this alias. At a mount that ignores case, that is otherwise the owner of its only twin.
pub async fn entity_by_alias(txn: &mut BarrierTxn, accessor: &str, name: &str) -> Result<Option<Entity>, BarrierError> {
    let exact = entity_by_exact_alias(txn, accessor, name).await?;
    if exact.is_some() || !twins::ignores_case(txn, accessor).await? {
        return Ok(exact);
    }
    let mut owners = twins::entities(txn, accessor, name).await?.unwrap_or_default();
    Ok(owners.pop().filter(|_| owners.is_empty()))
}

/// Enables [`holdfast_backend::MountTxn::has_entity_alias`].
pub fn with_aliases(view: MountView<'_>) -> MountView<'_> {
    view.with_alias_lookup(|txn, accessor, name| {
        Box::pin(async move {
            Ok(entity_by_alias(txn, accessor, name).await?.is_some()
                || super::barred::contains(txn, accessor, name).await?)
        })
    })
}

async fn entity_by_exact_alias(
    txn: &mut BarrierTxn,
    accessor: &str,
    name: &str,
) -> Result<Option<Entity>, BarrierError> {
    let plain = alias_key(Kind::EntityAlias, accessor, name);
    let Some(hashed) = hashed_alias_key(txn, accessor, name) else {
        return read_via_index(txn, plain, entity_key).await;
    };
    // A plain key counts until the migration has replaced it. Either key may be outdated.
    let is_same = |alias: &Alias| alias.name == name;
    for (index, is_plain) in [(hashed, false), (plain, true)] {
        // The read set goes into the Raft log, so the name may be in it only while the mount still has plain keys.
        if is_plain {
            let prefix = alias_key(Kind::EntityAlias, accessor, "");
            if txn.scan_keys(&prefix, &schema::prefix_end(&prefix), 1).await?.is_empty() {
                break;
            }
        }
        let found: Option<Entity> = read_via_index(txn, index, entity_key).await?;
        if found.as_ref().is_some_and(|entity| entity.alias_at(accessor).is_some_and(is_same)) {
            return Ok(found);
        }
    }
    Ok(None)
}

/// Replaces at most `page` plain index keys of aliases by hashed ones. Returns whether there were any.
pub async fn hash_alias_keys(txn: &mut BarrierTxn, page: usize) -> Result<bool, BarrierError> {
    for kind in alias::HASHED {
        let from = schema::key(Kind::EntityAlias, kind.as_bytes());
        let plain = txn.scan(&from, &schema::prefix_end(&from), u32::try_from(page).unwrap_or(u32::MAX)).await?;
        for (key, _, id) in &plain {
            let aliases = entity(txn, &String::from_utf8_lossy(id)).await?.unwrap_or_default().aliases;
            for alias in
                aliases.iter().filter(|alias| alias_key(Kind::EntityAlias, &alias.mount_accessor, &alias.name) == *key)
            {
                txn.put(alias_key_to_write(txn, Kind::EntityAlias, alias), id);
            }
            txn.delete(key.clone());
        }
        if !plain.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the entity that has the alias with this id.
pub async fn entity_by_alias_id(txn: &mut BarrierTxn, id: &str) -> Result<Option<Entity>, BarrierError> {
    let found: Option<Entity> = read_via_index(txn, alias_id_key(id), entity_key).await?;
    Ok(found.filter(|entity| entity.aliases.iter().any(|alias| alias.id == id)))
}

/// Returns the id of the entity into which this one was merged, if it was.
pub async fn merged_into(txn: &mut BarrierTxn, id: &str) -> Result<Option<String>, BarrierError> {
    Ok(txn.get(&alias_id_key(id)).await?.map(|id| String::from_utf8_lossy(&id).into_owned()))
}

/// Returns the group with this id.
pub async fn group(txn: &mut BarrierTxn, id: &str) -> Result<Option<Group>, BarrierError> {
    read(txn, &group_key(id)).await
}

/// Returns the group with this name.
pub async fn group_by_name(txn: &mut BarrierTxn, name: &str) -> Result<Option<Group>, BarrierError> {
    read_via_index(txn, group_name_key(name), group_key).await
}

/// Does the same as [`entity_by_alias`], for a group.
pub async fn group_by_alias(txn: &mut BarrierTxn, accessor: &str, name: &str) -> Result<Option<Group>, BarrierError> {
    let exact = group_by_exact_alias(txn, accessor, name).await?;
    if exact.is_some() || !twins::ignores_case(txn, accessor).await? {
        return Ok(exact);
    }
    let mut groups = twins::groups(txn, accessor, name).await?;
    Ok(groups.pop().filter(|_| groups.is_empty()))
}

pub(super) async fn group_by_exact_alias(
    txn: &mut BarrierTxn,
    accessor: &str,
    name: &str,
) -> Result<Option<Group>, BarrierError> {
    read_via_index(txn, alias_key(Kind::GroupAlias, accessor, name), group_key).await
}

/// Returns the group that has the alias with this id.
pub async fn group_by_alias_id(txn: &mut BarrierTxn, id: &str) -> Result<Option<Group>, BarrierError> {
    let found: Option<Group> = read_via_index(txn, alias_id_key(id), group_key).await?;
    Ok(found.filter(|group| group.alias.as_ref().is_some_and(|alias| alias.id == id)))
}

/// Replaces `old` by `new`, with all index entries. `old` is `None` for a new entity, `new` for a deleted one. The
/// caller must have checked that no other entity has the name or the aliases.
pub fn change_entity(txn: &mut BarrierTxn, old: Option<&Entity>, new: Option<&Entity>) {
    if let (Some(old), Some(new)) = (old, new) {
        return update_entity(txn, old, new);
    }
    if let Some(old) = old {
        txn.delete(entity_name_key(&old.name));
        old.aliases.iter().for_each(|alias| unindex_alias(txn, Kind::EntityAlias, alias, &old.id));
        old.groups.iter().for_each(|group| txn.delete(member_key(group, &old.id)));
        old.merged.iter().for_each(|merged| txn.delete(alias_id_key(merged)));
        temporary_keys(old).for_each(|key| txn.delete(key));
        txn.delete(entity_key(&old.id));
    }
    if let Some(new) = new {
        insert_entity(txn, new);
    }
}

/// Writes only the index entries that differ: an entity may have a thousand groups.
fn update_entity(txn: &mut BarrierTxn, old: &Entity, new: &Entity) {
    if old.name != new.name {
        txn.delete(entity_name_key(&old.name));
        txn.put(entity_name_key(&new.name), new.id.as_bytes());
    }
    if old.aliases != new.aliases {
        old.aliases.iter().for_each(|alias| unindex_alias(txn, Kind::EntityAlias, alias, &old.id));
        new.aliases.iter().for_each(|alias| index_alias(txn, Kind::EntityAlias, alias, &new.id));
    }
    let [before, after] = [old, new].map(|entity| BTreeSet::from_iter(&entity.groups));
    before.difference(&after).for_each(|group| txn.delete(member_key(group, &old.id)));
    after.difference(&before).for_each(|group| txn.put(member_key(group, &new.id), b""));
    if old.merged != new.merged {
        old.merged.iter().for_each(|merged| txn.delete(alias_id_key(merged)));
        new.merged.iter().for_each(|merged| txn.put(alias_id_key(merged), new.id.as_bytes()));
    }
    if old.temporary != new.temporary {
        temporary_keys(old).for_each(|key| txn.delete(key));
        temporary_keys(new).for_each(|key| txn.put(key, b""));
    }
    txn.put_record(entity_key(&new.id), new);
}

/// Writes a new entity with all index entries.
pub fn insert_entity(txn: &mut impl RecordWriter, new: &Entity) {
    txn.put(entity_name_key(&new.name), new.id.as_bytes());
    new.aliases.iter().for_each(|alias| index_alias(txn, Kind::EntityAlias, alias, &new.id));
    new.groups.iter().for_each(|group| txn.put(member_key(group, &new.id), b""));
    new.merged.iter().for_each(|merged| txn.put(alias_id_key(merged), new.id.as_bytes()));
    txn.put(entity_key(&new.id), &codec::encode(new));
}

/// Does the same as [`change_entity`], for a group.
pub fn change_group(txn: &mut BarrierTxn, old: Option<&Group>, new: Option<&Group>) {
    if let Some(old) = old {
        txn.delete(group_name_key(&old.name));
        old.alias.iter().for_each(|alias| unindex_alias(txn, Kind::GroupAlias, alias, &old.id));
        txn.delete(group_key(&old.id));
    }
    if let Some(new) = new {
        insert_group(txn, new);
    }
}

/// Writes a new group with all index entries.
pub fn insert_group(txn: &mut impl RecordWriter, new: &Group) {
    txn.put(group_name_key(&new.name), new.id.as_bytes());
    new.alias.iter().for_each(|alias| index_alias(txn, Kind::GroupAlias, alias, &new.id));
    txn.put(group_key(&new.id), &codec::encode(new));
}

/// Returns the index keys of an entity's name and of its aliases, in this order. No two entities may share one.
pub fn unique_keys_of_entity(txn: &impl RecordWriter, entity: &Entity) -> Vec<Bytes> {
    let aliases = entity.aliases.iter().map(|alias| alias_key_to_write(txn, Kind::EntityAlias, alias));
    std::iter::once(entity_name_key(&entity.name)).chain(aliases).collect()
}

/// Does the same as [`unique_keys_of_entity`], for a group.
pub fn unique_keys_of_group(txn: &impl RecordWriter, group: &Group) -> Vec<Bytes> {
    let aliases = group.alias.iter().map(|alias| alias_key_to_write(txn, Kind::GroupAlias, alias));
    std::iter::once(group_name_key(&group.name)).chain(aliases).collect()
}

fn index_alias(txn: &mut impl RecordWriter, kind: Kind, alias: &Alias, of: &str) {
    txn.put(alias_key_to_write(txn, kind, alias), of.as_bytes());
    txn.put(alias_id_key(&alias.id), of.as_bytes());
    if let Some(key) = twins::index_key(txn, kind, alias, of) {
        txn.put(key, of.as_bytes());
    }
}

fn unindex_alias(txn: &mut BarrierTxn, kind: Kind, alias: &Alias, of: &str) {
    if let Some(key) = twins::index_key(txn, kind, alias, of) {
        txn.delete(key);
    }
    txn.delete(alias_key_to_write(txn, kind, alias));
    txn.delete(alias_id_key(&alias.id));
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_raft::barrier::NameHashing;
    use holdfast_raft::barrier::testing::Store;

    const CERT: &str = "auth_cert_0a1b2c3d";

    fn begin(store: &Store) -> BarrierTxn {
        store.begin().with_name_hashing(NameHashing { salt: [7; 32] })
    }

    fn entity_with_alias(id: &str, name: &str) -> Entity {
        let alias =
            Alias { id: format!("of {id}"), name: name.into(), mount_accessor: CERT.into(), ..Alias::default() };
        Entity { id: id.into(), name: id.into(), aliases: vec![alias], ..Entity::default() }
    }

    async fn change(store: &mut Store, old: Option<&Entity>, new: Option<&Entity>) {
        let mut txn = begin(store);
        change_entity(&mut txn, old, new);
        store.commit(txn).await;
    }

    /// Returns the id of the alias's entity; empty if there is none.
    async fn alias_owner(store: &Store, name: &str) -> String {
        entity_by_alias(&mut begin(store), CERT, name).await.unwrap().unwrap_or_default().id
    }

    #[tokio::test]
    async fn aliases_of_earlier_releases_join_the_index_of_twins() {
        let mut store = Store::new().await;
        let mut txn = begin(&store);
        for entity in [entity_with_alias("1", "Ann"), entity_with_alias("2", "bob"), entity_with_alias("3", "ann")] {
            txn.put(entity_key(&entity.id), &codec::encode(&entity));
        }
        let alias = entity_with_alias("4", "Staff").aliases.pop();
        txn.put(group_key("4"), &codec::encode(&Group { id: "4".into(), alias, ..Group::default() }));
        store.commit(txn).await;
        for is_busy in [true, true, true, false] {
            let mut txn = begin(&store);
            assert_eq!(twins::index_old_aliases(&mut txn, 2).await.unwrap(), is_busy);
            store.commit(txn).await;
        }
        let txn = &mut begin(&store);
        assert_eq!(twins::entities(txn, CERT, "ANN").await.unwrap().unwrap().len(), 2);
        assert_eq!(twins::groups(txn, CERT, "STAFF").await.unwrap().len(), 1);
        assert_eq!(twins::owners_of_twins(txn, Kind::EntityAlias, CERT).await.unwrap(), [["1", "3"]]);
    }

    #[tokio::test]
    async fn aliases_are_right_before_and_after_their_keys_are_hashed() {
        let mut store = Store::new().await;
        let (first, second, renamed) =
            (entity_with_alias("1", "Admin"), entity_with_alias("2", "admin"), entity_with_alias("3", "ann"));
        for entity in [&first, &renamed] {
            // Without a salt, the keys are plain as in old data.
            let mut txn = store.begin();
            change_entity(&mut txn, None, Some(entity));
            store.commit(txn).await;
        }
        assert_eq!(alias_owner(&store, "admin").await, "");
        // Neither change may touch the plain key of `Admin`, or be undone by the plain key of `ann`.
        change(&mut store, None, Some(&second)).await;
        change(&mut store, Some(&second), Some(&second)).await;
        change(&mut store, Some(&renamed), Some(&entity_with_alias("3", "bob"))).await;
        for is_left in [true, true, false] {
            for (name, id) in [("Admin", "1"), ("admin", "2"), ("ADMIN", ""), ("ann", ""), ("bob", "3")] {
                assert_eq!(alias_owner(&store, name).await, id, "{name}");
            }
            let mut txn = begin(&store);
            assert_eq!(hash_alias_keys(&mut txn, 1).await.unwrap(), is_left);
            store.commit(txn).await;
        }
        assert!(store.keys().await.iter().all(|key| !String::from_utf8_lossy(key).contains(CERT)));
    }
}
