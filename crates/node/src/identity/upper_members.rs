//! The members that a group of a child namespace has in the namespaces above it.
//!
//! The child stores them, so its administrators never change an entity or a group above. An index of the cluster leads
//! from a member to the namespaces that name it. No permission depends on that index.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::record_writer::RecordWriter;
use crate::state::views::{Table, TableView};
use holdfast_base::records::codec::{self, Record};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind};
use holdfast_raft::barrier::{BarrierError, BarrierTxn};

/// Comes before the group's id in the key of a record. No id begins with it.
const PREFIX: &str = "^";

/// The ids of one group's members from above. An id stays after its entity or group is deleted or merged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpperMembers {
    pub entities: BTreeSet<String>,
    pub groups: BTreeSet<String>,
}

impl Record for UpperMembers {
    const NAME: &'static str = "members of a group from above";
}

impl UpperMembers {
    pub fn count(&self) -> usize {
        self.entities.len() + self.groups.len()
    }

    pub async fn read(txn: &mut BarrierTxn, group: &str) -> Result<UpperMembers, BarrierError> {
        if txn.namespace().is_root() {
            return Ok(UpperMembers::default());
        }
        let key = record_key(group);
        match txn.get(&key).await? {
            Some(stored) => Ok(codec::decode(&key, &stored)?),
            None => Ok(UpperMembers::default()),
        }
    }

    /// Writes the record with its index entries, unless it is empty.
    pub fn insert(&self, txn: &mut impl RecordWriter, group: &str) {
        let namespace = txn.namespace();
        for member in self.ids() {
            txn.put(index_key(member, namespace, group), b"");
        }
        if self.count() > 0 {
            txn.put_record(record_key(group), self);
        }
    }

    /// Deletes this stored record with its index entries.
    pub fn remove(&self, txn: &mut BarrierTxn, group: &str) {
        let namespace = txn.namespace();
        for member in self.ids() {
            txn.delete(index_key(member, namespace, group));
        }
        if self.count() > 0 {
            txn.delete(record_key(group));
        }
    }

    fn ids(&self) -> impl Iterator<Item = &String> {
        self.entities.iter().chain(&self.groups)
    }
}

/// Deletes one record of the transaction's namespace, and returns whether there was any. The deletion of a namespace
/// needs this step, because the index lies outside of the namespace.
pub async fn remove_next(txn: &mut BarrierTxn) -> Result<bool, BarrierError> {
    let prefix = record_key("");
    let Some((key, _, stored)) = txn.scan(&prefix, &schema::prefix_end(&prefix), 1).await?.pop() else {
        return Ok(false);
    };
    codec::decode::<UpperMembers>(&key, &stored)?.remove(txn, &group_of_key(&key));
    Ok(true)
}

/// Returns at most `limit` namespaces in which a group has this member from above. Some may be deleted.
pub async fn namespaces_of(txn: &mut BarrierTxn, member: &str, limit: usize) -> Result<Vec<NamespaceId>, BarrierError> {
    let folders = txn.list(&index_prefix(&format!("{member}/")), "", limit).await?;
    Ok(folders.iter().filter_map(|folder| folder.trim_end_matches('/').parse().ok().map(NamespaceId::new)).collect())
}

/// Returns whether any group of the cluster has a member from above.
pub async fn exist(txn: &mut BarrierTxn) -> Result<bool, BarrierError> {
    Ok(!txn.list(&index_prefix(""), "", 1).await?.is_empty())
}

pub fn record_key(group: &str) -> Bytes {
    schema::key(Kind::GroupMember, format!("{PREFIX}{group}").as_bytes())
}

fn group_of_key(key: &[u8]) -> String {
    String::from_utf8_lossy(key.get(1 + PREFIX.len()..).unwrap_or_default()).into_owned()
}

fn index_key(member: &str, namespace: NamespaceId, group: &str) -> Bytes {
    index_prefix(&format!("{member}/{}/{group}", namespace.number()))
}

fn index_prefix(rest: &str) -> Bytes {
    NamespaceId::ROOT.system_key("member/", rest.as_bytes())
}

/// For each member from above, its groups in one namespace, each with the revision of its [`UpperMembers`].
pub(super) type Memberships = BTreeMap<String, Vec<(String, u64)>>;

pub(super) fn new_cache() -> TableView<UpperMembers, Memberships> {
    let view: TableView<UpperMembers, Memberships> =
        TableView::new(Kind::GroupMember, |key, bytes| Ok(codec::decode(key, bytes)?), by_member);
    view.with_prefix(PREFIX)
}

fn by_member(table: Table<UpperMembers>) -> Memberships {
    let mut memberships = Memberships::new();
    for (key, found) in table {
        for member in found.record.ids() {
            memberships.entry(member.clone()).or_default().push((group_of_key(&key), found.revision));
        }
    }
    memberships
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_raft::barrier::testing::Store;

    const CHILD: NamespaceId = NamespaceId::new(7);

    fn members() -> UpperMembers {
        UpperMembers { entities: ["e".to_string()].into(), groups: ["f".to_string()].into() }
    }

    #[test]
    fn golden_bytes() {
        codec::assert_stored_as(&members(), "01010165010166");
        assert_eq!(&record_key("g")[..], b"\x67^g");
        assert_eq!(&index_key("e", CHILD, "g")[..], b"\x80\0\0\0\0\0holdfast-systemmember/e/7/g");
    }

    #[tokio::test]
    async fn the_index_ends_with_the_last_group_of_a_namespace() {
        let mut store = Store::new().await;
        let mut txn = store.begin().in_namespace(CHILD);
        members().insert(&mut txn, "g");
        members().insert(&mut txn, "h");
        store.commit(txn).await;
        for _ in 0..2 {
            let mut txn = store.begin().in_namespace(CHILD);
            assert_eq!(namespaces_of(&mut txn, "e", 9).await.unwrap(), [CHILD]);
            assert!(remove_next(&mut txn).await.unwrap());
            store.commit(txn).await;
        }
        assert!(!exist(&mut store.begin()).await.unwrap());
    }
}
