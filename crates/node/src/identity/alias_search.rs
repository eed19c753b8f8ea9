//! Finds aliases by their indexes, without reading the entities and groups that have none.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::{Alias, alias, store, twins};
use holdfast_base::records::schema::{self, Kind};
use holdfast_raft::barrier::{BarrierError, BarrierTxn};

/// Number of index entries that are read at once.
const PAGE: usize = 250;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum AliasOwner {
    Entity,
    Group,
}

pub struct AliasPage {
    /// Each alias with the id of its owner. A page may have none.
    pub aliases: Vec<(Alias, String)>,
    /// The position after which the next page begins; `None` after the last one.
    pub next: Option<String>,
}

impl AliasOwner {
    fn record_key(self, id: &[u8]) -> Bytes {
        schema::key(if self == AliasOwner::Entity { Kind::Entity } else { Kind::Group }, id)
    }

    /// Returns the ids of the owners that may have an alias at a mount, from at most `limit` entries of each index. The caller
    /// checks their records. Nothing joins the read set.
    ///
    /// # Errors
    /// If the store or the barrier fails.
    pub async fn at_mount(
        self,
        txn: &mut BarrierTxn,
        accessor: &str,
        limit: usize,
    ) -> Result<BTreeSet<String>, BarrierError> {
        let kind = if self == AliasOwner::Entity { Kind::EntityAlias } else { Kind::GroupAlias };
        let (mut prefixes, mut owners) = (vec![store::alias_key(kind, accessor, "")], BTreeSet::new());
        // A hashed key does not show its mount, but the key of its twins does.
        if self == AliasOwner::Entity && alias::HASHED.iter().any(|start| accessor.starts_with(start)) {
            prefixes.extend(match twins::is_complete(txn).await? {
                true => twins::mount_prefix(txn, kind, accessor),
                false => Some(schema::key(kind, b"#")),
            });
        }
        for prefix in prefixes {
            let (mut from, to, mut left) = (prefix.to_vec(), schema::prefix_end(&prefix), limit);
            while left > 0 {
                let entries = txn.scan_untracked(&from, &to, PAGE.min(left)).await?;
                owners.extend(entries.iter().map(|(_, id)| String::from_utf8_lossy(id).into_owned()));
                let Some((last, _)) = entries.get(PAGE - 1) else { break };
                (from, left) = (schema::key_after(last), left - PAGE);
            }
        }
        Ok(owners)
    }

    /// Returns the next aliases of all mounts. The first page begins after the empty position. Give each page a new
    /// transaction, because that keeps the owners.
    ///
    /// # Errors
    /// If the store or the barrier fails, or a record is invalid.
    pub async fn page(self, txn: &mut BarrierTxn, after: &str) -> Result<AliasPage, BarrierError> {
        // Both ranges have exactly one entry for each alias. The twins of groups follow the second.
        let (kind, to) = match self {
            AliasOwner::Entity => (Kind::AliasId, schema::prefix_end(&[Kind::AliasId as u8])),
            AliasOwner::Group => (Kind::GroupAlias, schema::key(Kind::GroupAlias, b"~").to_vec()),
        };
        let entries = txn.scan_untracked(&schema::key_after(&schema::key(kind, after.as_bytes())), &to, PAGE).await?;
        let mut seen = BTreeSet::new();
        let ids = Vec::from_iter(entries.iter().map(|(_, id)| id).filter(|id| seen.insert(*id)));
        // Large owners end the page early.
        let fitting = txn.prefetch_page(ids.iter().map(|id| self.record_key(id)).collect()).await?;
        let mut owners = BTreeMap::new();
        for id in ids.into_iter().take(fitting) {
            let key = self.record_key(id);
            let owner = txn.get(&key).await?.map(|stored| twins::decode_owner(&key, &stored)).transpose()?;
            owners.insert(id, owner.map(|(_, _, aliases)| aliases).unwrap_or_default());
        }
        let (mut aliases, mut count) = (Vec::new(), 0);
        for (key, id) in &entries {
            let Some(own) = owners.get_mut(id) else { break };
            // The index of ids also has the aliases of groups, and merged entities.
            let found = own.iter().position(|alias| self == AliasOwner::Group || *alias.id.as_bytes() == key[1..]);
            aliases.extend(found.map(|at| (own.swap_remove(at), String::from_utf8_lossy(id).into_owned())));
            count += 1;
        }
        let last = entries[..count].last().filter(|_| count < entries.len() || count == PAGE);
        Ok(AliasPage { aliases, next: last.map(|(key, _)| String::from_utf8_lossy(&key[1..]).into_owned()) })
    }
}
