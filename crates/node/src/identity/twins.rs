//! Twins: aliases of one mount whose names differ only in case. Vault and OpenBao treat them as one name, so a mount
//! that was moved from there ignores case unless an alias matches exactly. A new mount does so for groups.
//!
//! The index has one key for each alias: `~`, a hash of the accessor, a hash of the name in lower case, and the id of the
//! owner. Releases before 0.3.0 did not maintain it, so readers check each entry against its owner. A second index has one
//! key for each name that has ever had twins among entities.

use bytes::Bytes;

use super::{Alias, Entity, Group, alias, store};
use crate::record_writer::RecordWriter;
use holdfast_backend::token::id::Salt;
use holdfast_base::records::codec;
use holdfast_base::records::schema::{self, Kind};
use holdfast_raft::barrier::{BarrierError, BarrierTxn};

/// Maximum number of aliases that differ only in case.
pub const TWINS_MAX: usize = 64;

/// Number of index entries that a report reads at once, and the maximum number of its sets.
const REPORT_PAGE: usize = 1000;

/// Under `Kind::EntityAlias`: the key at which [`index_old_aliases`] continues; empty when it has finished.
const CURSOR: &[u8] = b"!twin-cursor";

/// Under `Kind::EntityAlias`: prefix of the second index. As a key, it says that the index has the twins of earlier releases.
const SETS: &[u8] = b"!twin-sets/";

/// The cluster version from which each active node maintains the second index.
const SETS_VERSION: u32 = 8;

/// Decides whether a name without an exact alias finds a twin. The numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CaseRule {
    Exact = 0,
    Ignored = 1,
    /// Two subjects that differ only in case may be two people, so they keep two entities.
    IgnoredForGroups = 2,
}

/// Returns the rule of a mount. A mount that cannot have twins has the rule `Exact`, for its normalized names.
///
/// # Errors
/// If the store or the barrier fails, or a record is invalid. This applies to all functions below.
pub async fn case_rule(txn: &mut BarrierTxn, accessor: &str) -> Result<CaseRule, BarrierError> {
    if !alias::can_have_twins(accessor) {
        return Ok(CaseRule::Exact);
    }
    let stored = txn.get(&setting_key(accessor)).await?;
    let is_stored = |rule: &CaseRule| stored.as_ref().is_some_and(|stored| stored[..] == [*rule as u8]);
    Ok([CaseRule::Ignored, CaseRule::IgnoredForGroups].into_iter().find(is_stored).unwrap_or(CaseRule::Exact))
}

pub fn set_case_rule(txn: &mut impl RecordWriter, accessor: &str, rule: CaseRule) {
    if alias::can_have_twins(accessor) {
        txn.put(setting_key(accessor), &[rule as u8]);
    }
}

pub fn delete_case_rule(txn: &mut BarrierTxn, accessor: &str) {
    if alias::can_have_twins(accessor) {
        txn.delete(setting_key(accessor));
    }
}

/// Returns whether a mount that can have twins ignores case for entities and groups.
pub async fn ignores_case(txn: &mut BarrierTxn, accessor: &str) -> Result<bool, BarrierError> {
    Ok(case_rule(txn, accessor).await? == CaseRule::Ignored)
}

/// Returns whether an operator has written `ignore_case=false`.
pub async fn are_different_people(txn: &mut BarrierTxn, accessor: &str) -> Result<bool, BarrierError> {
    Ok(txn.get(&setting_key(accessor)).await?.is_some_and(|stored| stored[..] == [CaseRule::Exact as u8]))
}

pub fn set_ignores_case(txn: &mut impl RecordWriter, accessor: &str, ignores_case: bool) {
    set_case_rule(txn, accessor, if ignores_case { CaseRule::Ignored } else { CaseRule::Exact });
}

/// Returns the entities that have this alias in any case; `None` if there are [`TWINS_MAX`] or more. The commit fails
/// if another one is added meanwhile.
pub async fn entities(txn: &mut BarrierTxn, accessor: &str, name: &str) -> Result<Option<Vec<Entity>>, BarrierError> {
    let Some(prefix) = name_prefix(txn, Kind::EntityAlias, accessor, name) else { return Ok(Some(Vec::new())) };
    let entries = txn.scan(&prefix, &schema::prefix_end(&prefix), TWINS_MAX as u32).await?;
    if entries.len() == TWINS_MAX {
        return Ok(None);
    }
    let mut owners = Vec::new();
    for (_, _, id) in entries {
        let owner = store::entity(txn, &String::from_utf8_lossy(&id)).await?;
        owners.extend(owner.filter(|owner| owner.aliases.iter().any(|alias| is_twin(alias, accessor, name))));
    }
    Ok(Some(owners))
}

/// Returns the groups that have this alias in any case. The range stays out of the read set, because a login may name
/// thousands of groups.
pub(super) async fn groups(txn: &mut BarrierTxn, accessor: &str, name: &str) -> Result<Vec<Group>, BarrierError> {
    let Some(prefix) = name_prefix(txn, Kind::GroupAlias, accessor, name) else { return Ok(Vec::new()) };
    let mut owners = Vec::new();
    for (_, id) in txn.scan_untracked(&prefix, &schema::prefix_end(&prefix), TWINS_MAX).await? {
        let owner = store::group(txn, &String::from_utf8_lossy(&id)).await?;
        owners.extend(owner.filter(|owner| owner.alias.iter().any(|alias| is_twin(alias, accessor, name))));
    }
    Ok(owners)
}

/// Returns the ids of the owners for each of the first 1,000 sets of twins at a mount. `kind` is that of the aliases.
pub async fn owners_of_twins(
    txn: &mut BarrierTxn,
    kind: Kind,
    accessor: &str,
) -> Result<Vec<Vec<String>>, BarrierError> {
    let Some(prefix) = mount_prefix(txn, kind, accessor) else { return Ok(Vec::new()) };
    let mut sets = Vec::new();
    for set in find_sets(txn, &prefix).await? {
        let mut owners = Vec::new();
        for (key, id) in txn.scan_untracked(&set, &schema::prefix_end(&set), REPORT_PAGE).await? {
            let id = String::from_utf8_lossy(&id).into_owned();
            let record = if kind == Kind::EntityAlias { store::entity_key(&id) } else { store::group_key(&id) };
            let Some(stored) = txn.get(&record).await? else { continue };
            let (_, _, aliases) = decode_owner(&record, &stored)?;
            if aliases.iter().any(|alias| index_key(txn, kind, alias, &id).as_ref() == Some(&key)) {
                owners.push(id);
            }
        }
        sets.extend((owners.len() > 1).then_some(owners));
        if sets.len() == REPORT_PAGE {
            break;
        }
    }
    Ok(sets)
}

/// Returns each [`name_prefix`] below `prefix` that has several entries.
async fn find_sets(txn: &mut BarrierTxn, prefix: &[u8]) -> Result<Vec<Bytes>, BarrierError> {
    let (mut from, end, mut sets) = (prefix.to_vec(), schema::prefix_end(prefix), Vec::new());
    let mut previous = None;
    loop {
        let page = txn.scan_untracked(&from, &end, REPORT_PAGE).await?;
        for (key, id) in &page {
            let name = key.slice(..key.len().saturating_sub(id.len()));
            if previous.replace(name.clone()).as_ref() == Some(&name) && sets.last() != Some(&name) {
                sets.push(name);
            }
        }
        let Some((last, _)) = page.get(REPORT_PAGE - 1) else { return Ok(sets) };
        from = schema::key_after(last);
    }
}

/// Notes that entities have twins with this name.
pub fn add_set(txn: &mut BarrierTxn, accessor: &str, name: &str) {
    if let Some(set) = name_prefix(txn, Kind::EntityAlias, accessor, name) {
        txn.put(set_key(&set), b"");
    }
}

/// Returns the arguments for [`entities_in_set`] of all twins in the namespace. Only the first call reads all aliases.
pub async fn sets(txn: &mut BarrierTxn, cluster_version: u32) -> Result<Vec<Bytes>, BarrierError> {
    let (all, first) = (schema::key(Kind::EntityAlias, SETS), schema::key(Kind::EntityAlias, b"~"));
    let keys = txn.scan_keys(&all, &schema::prefix_end(&all), REPORT_PAGE as u32).await?;
    if keys.first() == Some(&all) && keys.len() < REPORT_PAGE {
        return Ok(keys[1..].iter().map(|key| [&first[..], &key[all.len()..]].concat().into()).collect());
    }
    let found = find_sets(txn, &first).await?;
    if cluster_version >= SETS_VERSION && keys.len() + found.len() < REPORT_PAGE {
        found.iter().map(|set| set_key(set)).chain([all]).for_each(|key| txn.put(key, b""));
    }
    Ok(found)
}

/// Returns the entities of a set, each with the accessor of the mount at which it is a twin.
pub async fn entities_in_set(txn: &mut BarrierTxn, set: &[u8]) -> Result<Vec<(Entity, String)>, BarrierError> {
    let mut owners = Vec::new();
    for (key, _, id) in txn.scan(set, &schema::prefix_end(set), TWINS_MAX as u32).await? {
        let Some(owner) = store::entity(txn, &String::from_utf8_lossy(&id)).await? else { continue };
        let is_indexed = |alias: &&Alias| index_key(txn, Kind::EntityAlias, alias, &owner.id).as_ref() == Some(&key);
        let accessor = owner.aliases.iter().find(is_indexed).map(|alias| alias.mount_accessor.clone());
        owners.extend(accessor.map(|accessor| (owner, accessor)));
    }
    Ok(owners)
}

/// `set` begins with its kind and `~`.
fn set_key(set: &[u8]) -> Bytes {
    schema::key(Kind::EntityAlias, &[SETS, &set[2..]].concat())
}

/// Adds the aliases of a page of entities or groups to the index, and logs the twins among them. Returns whether there
/// was any work.
pub async fn index_old_aliases(txn: &mut BarrierTxn, page: usize) -> Result<bool, BarrierError> {
    let (cursor, first_group) = (schema::key(Kind::EntityAlias, CURSOR), store::group_key(""));
    let stored = txn.get(&cursor).await?;
    let from = stored.clone().unwrap_or_else(|| store::entity_key(""));
    if from.is_empty() {
        return Ok(false);
    }
    // Logins change entities all the time, and index them themselves. So the pages stay out of the read set.
    let records = txn.scan_untracked(&from, &schema::prefix_end(&from[..1]), page).await?;
    if stored.is_none() && records.is_empty() && txn.list(&first_group, "", 1).await?.is_empty() {
        return Ok(false);
    }
    for (key, record) in &records {
        let (kind, owner, aliases) = decode_owner(key, record)?;
        for alias in &aliases {
            let Some(key) = index_key(txn, kind, alias, &owner) else { continue };
            txn.put(key.clone(), owner.as_bytes());
            let owners = txn.list(&key[..key.len() - owner.len()], "", 2).await?;
            if owners.len() > 1 {
                if kind == Kind::EntityAlias {
                    add_set(txn, &alias.mount_accessor, &alias.name);
                }
                tracing::warn!(
                    mount_accessor = alias.mount_accessor.as_str(),
                    ?owners,
                    "aliases differ only in case: each keeps its owner; identity/entity-alias/matching lists them"
                );
            }
        }
    }
    let next = match records.last() {
        Some((last, _)) if records.len() == page => schema::key_after(last),
        _ if from < first_group => first_group.to_vec(),
        _ => Vec::new(),
    };
    txn.put(cursor, &next);
    Ok(true)
}

/// Returns whether the index has all aliases of the transaction's namespace. Child namespaces are younger than the index.
pub(super) async fn is_complete(txn: &mut BarrierTxn) -> Result<bool, BarrierError> {
    let cursor = schema::key(Kind::EntityAlias, CURSOR);
    Ok(!txn.namespace().is_root() || txn.get_untracked(&cursor).await?.is_some_and(|cursor| cursor.is_empty()))
}

/// Returns the prefix that the index keys of twins share; `None` if the mount cannot have twins.
pub fn name_prefix(txn: &impl RecordWriter, kind: Kind, accessor: &str, name: &str) -> Option<Bytes> {
    let mount = mount_prefix(txn, kind, accessor)?;
    let hash = Salt(txn.name_hashing()?.salt).hash(&format!("twin\n{accessor}\n{}", alias::twin_name(name)));
    Some([&mount[..], &hash[..16]].concat().into())
}

pub(super) fn index_key(txn: &impl RecordWriter, kind: Kind, alias: &Alias, owner: &str) -> Option<Bytes> {
    let prefix = name_prefix(txn, kind, &alias.mount_accessor, &alias.name)?;
    Some([&prefix[..], owner.as_bytes()].concat().into())
}

pub(super) fn mount_prefix(txn: &impl RecordWriter, kind: Kind, accessor: &str) -> Option<Bytes> {
    let hashing = txn.name_hashing().filter(|_| alias::can_have_twins(accessor))?;
    let hash = Salt(hashing.salt).hash(&format!("twin\n{accessor}"));
    Some(schema::key(kind, &[b"~".as_slice(), &hash[..8]].concat()))
}

fn setting_key(accessor: &str) -> Bytes {
    schema::key(Kind::EntityAlias, format!("!ignore-case/{accessor}").as_bytes())
}

fn is_twin(other: &Alias, accessor: &str, name: &str) -> bool {
    other.mount_accessor == accessor && alias::twin_name(&other.name) == alias::twin_name(name)
}

/// Returns the kind of the aliases, the id and the aliases of an entity or a group.
pub(super) fn decode_owner(key: &[u8], record: &[u8]) -> Result<(Kind, String, Vec<Alias>), BarrierError> {
    if key.first() == Some(&(Kind::Entity as u8)) {
        let entity: Entity = codec::decode(key, record)?;
        return Ok((Kind::EntityAlias, entity.id, entity.aliases));
    }
    let group: Group = codec::decode(key, record)?;
    Ok((Kind::GroupAlias, group.id, group.alias.into_iter().collect()))
}
