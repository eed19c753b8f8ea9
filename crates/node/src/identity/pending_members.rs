//! Changes of a group's members that are committed, but not yet in the records of the entities.
//!
//! An entity's record names its groups, and no commit can rewrite 50,000 records. So a large change is committed as lists of
//! ids, which all readers of memberships obey, and a job moves it into the records. The lists are split into buckets by the
//! entity's id. A mark tells that a namespace has any, so that other requests read nothing.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Entity, store};
use crate::state::views::{Table, TableView};
use holdfast_backend::logical::Result;
use holdfast_base::records::codec::{self, Record};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind, PENDING_MEMBERS};
use holdfast_raft::barrier::BarrierTxn;

/// Nodes of earlier versions would not obey the lists.
pub const CLUSTER_VERSION: u32 = 8;

/// Under `Kind::Pending`: prefix of the marks. The namespace's number follows.
const MARKS: &str = "members/";

/// For each entity's id, whether it is a member of one group from now on.
pub type Changes = BTreeMap<String, bool>;

#[derive(Default, Serialize, Deserialize)]
struct List(Changes);

impl Record for List {
    const NAME: &'static str = "change of a group's members";

    fn required_version(&self) -> u32 {
        CLUSTER_VERSION
    }
}

fn bucket_of(entity: &str) -> u8 {
    entity.bytes().fold(0, |sum, byte| sum.wrapping_mul(31).wrapping_add(byte))
}

fn list_key(bucket: u8, group: &str) -> Bytes {
    schema::key(Kind::GroupMember, format!("{PENDING_MEMBERS}{bucket:02x}/{group}").as_bytes())
}

fn group_of(key: &[u8]) -> String {
    String::from_utf8_lossy(key.get(list_key(0, "").len()..).unwrap_or_default()).into_owned()
}

pub(super) fn mark_key(namespace: NamespaceId) -> Bytes {
    schema::key(Kind::Pending, &[MARKS.as_bytes(), &namespace.number().to_be_bytes()].concat())
}

pub(super) fn new_cache() -> TableView<(), Table<()>> {
    TableView::new(Kind::Pending, |_, _| Ok(()), |table| table).with_prefix(MARKS)
}

/// Returns the namespaces that have lists.
pub async fn marked_namespaces(txn: &mut BarrierTxn) -> Result<Vec<NamespaceId>> {
    let marks = txn.raw_txn().state().all_keys(&schema::key(Kind::Pending, MARKS.as_bytes())).await?;
    Ok(marks.iter().filter_map(|key| Some(NamespaceId::new(u32::from_be_bytes(*key.last_chunk()?)))).collect())
}

/// Returns whether the transaction's namespace has lists. The mark joins the read set, and each new list writes it.
pub async fn exist(txn: &mut BarrierTxn) -> Result<bool> {
    Ok(txn.get(&mark_key(txn.namespace())).await?.is_some())
}

async fn read_list(txn: &mut BarrierTxn, key: &[u8]) -> Result<Changes> {
    let list = txn.get_untracked(key).await?.map(|stored| codec::decode::<List>(key, &stored)).transpose()?;
    Ok(list.unwrap_or_default().0)
}

/// Adds changes of a group's members. The caller writes the group's record, as every writer of its members does. So the lists
/// stay out of the read set, where the job would make them conflict: a change that the job stores twice does no harm.
pub async fn add(txn: &mut BarrierTxn, group: &str, changes: Changes) -> Result<()> {
    let mut buckets = BTreeMap::<u8, Changes>::new();
    for (entity, is_member) in changes {
        buckets.entry(bucket_of(&entity)).or_default().insert(entity, is_member);
    }
    for (bucket, changes) in buckets {
        let key = list_key(bucket, group);
        let mut list = read_list(txn, &key).await?;
        list.extend(changes);
        txn.put_record(key, &List(list));
        txn.put(mark_key(txn.namespace()), b"");
    }
    Ok(())
}

/// Returns the changes of a group. Read them before the index of members, into which the job moves them.
pub async fn of_group(txn: &mut BarrierTxn, group: &str) -> Result<Changes> {
    let mut changes = Changes::new();
    if txn.get_untracked(&mark_key(txn.namespace())).await?.is_some() {
        for bucket in 0..=u8::MAX {
            changes.append(&mut read_list(txn, &list_key(bucket, group)).await?);
        }
    }
    Ok(changes)
}

/// Returns the lists of a bucket by their keys.
async fn read_bucket(txn: &mut BarrierTxn, bucket: u8) -> Result<Vec<(Bytes, Changes)>> {
    let prefix = list_key(bucket, "");
    let lists = txn.scan_untracked(&prefix, &schema::prefix_end(&prefix), usize::MAX).await?;
    lists.into_iter().map(|(key, stored)| Ok((key.clone(), codec::decode::<List>(&key, &stored)?.0))).collect()
}

fn set_membership(entity: &mut Entity, group: String, is_member: bool) {
    entity.groups.retain(|own| *own != group);
    entity.groups.extend(is_member.then_some(group));
    entity.groups.sort();
}

/// Returns the entity with its present groups. The caller has its record and the mark in the read set: the job changes that
/// record when it removes an id from a list.
pub(super) async fn apply(txn: &mut BarrierTxn, entity: &Entity) -> Result<Entity> {
    let mut entity = entity.clone();
    for (key, list) in read_bucket(txn, bucket_of(&entity.id)).await? {
        if let Some(is_member) = list.get(&entity.id) {
            set_membership(&mut entity, group_of(&key), *is_member);
        }
    }
    Ok(entity)
}

/// Returns an entity that the transaction has read with its present groups. The result must not be stored.
pub async fn with_present_groups(txn: &mut BarrierTxn, entity: &Entity) -> Result<Entity> {
    if exist(txn).await? { apply(txn, entity).await } else { Ok(entity.clone()) }
}

/// Moves the changes of an entity into its record, for a request that changes its groups itself.
pub async fn settle(txn: &mut BarrierTxn, entity: &str) -> Result<()> {
    if !exist(txn).await? {
        return Ok(());
    }
    let lists = read_bucket(txn, bucket_of(entity)).await?;
    let own = lists.into_iter().filter(|(_, list)| list.contains_key(entity)).map(|(key, _)| key).collect();
    store_changes(txn, own, &BTreeSet::from([entity.to_string()])).await
}

/// Moves the changes of at most `page` entities into their records, or else removes the mark.
pub async fn store_page(txn: &mut BarrierTxn, page: usize) -> Result<()> {
    let all = schema::key(Kind::GroupMember, PENDING_MEMBERS.as_bytes());
    let lists = txn.scan_untracked(&all, &schema::prefix_end(&all), page).await?;
    let (mut keys, mut entities) = (Vec::new(), BTreeSet::new());
    // An entity that is in several lists is written once.
    for (key, stored) in lists {
        let ids = codec::decode::<List>(&key, &stored)?.0.into_keys();
        let fitting = ids.filter(|id| entities.contains(id) || entities.len() < page && entities.insert(id.clone()));
        if fitting.count() > 0 {
            keys.push(key);
        }
    }
    if keys.is_empty() && txn.scan_keys(&all, &schema::prefix_end(&all), 1).await?.is_empty() {
        txn.delete(mark_key(txn.namespace()));
    }
    store_changes(txn, keys, &entities).await
}

async fn store_changes(txn: &mut BarrierTxn, lists: Vec<Bytes>, entities: &BTreeSet<String>) -> Result<()> {
    let mut by_entity = BTreeMap::<String, Vec<(String, bool)>>::new();
    for key in lists {
        let Some(stored) = txn.get(&key).await? else { continue };
        let list = codec::decode::<List>(&key, &stored)?.0;
        let (taken, left): (Changes, Changes) = list.into_iter().partition(|(id, _)| entities.contains(id));
        taken
            .into_iter()
            .for_each(|(id, is_member)| by_entity.entry(id).or_default().push((group_of(&key), is_member)));
        if left.is_empty() { txn.delete(key) } else { txn.put_record(key, &List(left)) }
    }
    txn.prefetch(by_entity.keys().map(|id| store::entity_key(id)).collect()).await?;
    for (id, changes) in by_entity {
        change_groups(txn, &id, changes).await?;
    }
    Ok(())
}

/// Writes an entity's record with these memberships, unless the entity was deleted.
pub async fn change_groups(txn: &mut BarrierTxn, id: &str, changes: Vec<(String, bool)>) -> Result<()> {
    let Some(old) = store::entity(txn, id).await? else { return Ok(()) };
    let mut new = old.clone();
    changes.into_iter().for_each(|(group, is_member)| set_membership(&mut new, group, is_member));
    store::change_entity(txn, Some(&old), Some(&new));
    Ok(())
}
