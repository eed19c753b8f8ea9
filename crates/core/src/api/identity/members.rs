//! The entities of a group: reads and replaces their list.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;

use crate::Core;
use crate::api::endpoint::EndpointContext;
use crate::api::identity::upper_members::{self, MemberKind};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::limits;
use holdfast_base::records::schema;
use holdfast_node::identity::pending_members::{self, Changes};
use holdfast_node::identity::store;

/// Size of the entities that the write of a group changes itself, in bytes.
const DIRECT_BYTES: usize = 64 * 1024;

/// Returns the ids of the entities in a group. They are not in the read set, because a range there has a limit. So whoever
/// adds a member to an internal group also writes the group's record.
pub(super) async fn list(core: &Core, context: &EndpointContext<'_>, group: &str) -> Result<BTreeSet<String>> {
    let changes =
        pending_members::of_group(&mut core.state.begin_in(context.unsealed, context.namespace()), group).await?;
    let prefix = store::members_prefix(group);
    let keys = core.state.reader(context.namespace()).all_keys(&prefix).await?;
    let stored = keys.iter().map(|key| String::from_utf8_lossy(&key[prefix.len()..]).into_owned());
    let mut members: BTreeSet<String> = stored.filter(|id| !changes.contains_key(id)).collect();
    let added = changes.iter().filter(|(_, is_member)| **is_member).map(|(id, _)| id);
    members.append(&mut select_existing(core, context, added.collect()).await?);
    Ok(members)
}

/// Counts the entities of groups that come in the order of their ids. One page of the index serves many small groups.
#[derive(Default)]
pub(super) struct MemberCounter {
    /// All keys of the index in `range`.
    keys: Vec<Bytes>,
    range: Range<Bytes>,
}

impl MemberCounter {
    pub async fn count(&mut self, core: &Core, context: &EndpointContext<'_>, group: &str) -> Result<usize> {
        let start = store::members_prefix(group);
        let end = Bytes::from(schema::prefix_end(&start));
        let is_covered = |range: &Range<Bytes>| range.start <= start && end <= range.end;
        let (last, page) = (store::members_end(), core.runtime.limits.scan_page);
        if !is_covered(&self.range)
            && end <= last
            && !pending_members::exist(&mut core.state.begin_in(context.unsealed, context.namespace())).await?
        {
            self.keys = core.state.reader(context.namespace()).keys(&start, &last, page).await?;
            self.range = start.clone()..self.keys.get(page - 1).cloned().unwrap_or(last);
        }
        if !is_covered(&self.range) {
            return Ok(list(core, context, group).await?.len());
        }
        Ok(self.keys.partition_point(|key| *key < end) - self.keys.partition_point(|key| *key < start))
    }
}

/// Returns the ids that name an entity of the request's namespace. Logins change entities all the time, and an id is never
/// used again. So these reads stay out of the commit.
async fn select_existing(core: &Core, context: &EndpointContext<'_>, ids: Vec<&String>) -> Result<BTreeSet<String>> {
    let mut existing = BTreeSet::new();
    for page in ids.chunks(core.runtime.limits.scan_page) {
        let found =
            core.state.reader(context.namespace()).have_keys(page.iter().map(|id| store::entity_key(id))).await?;
        existing.extend(page.iter().zip(found).filter(|(_, exists)| *exists).map(|(id, _)| id.to_string()));
    }
    Ok(existing)
}

/// Replaces the entities of a group. Returns those of `given` that belong to the namespaces above.
pub(super) async fn replace(
    core: &Core,
    context: &mut EndpointContext<'_>,
    group: &str,
    mut given: BTreeSet<String>,
) -> Result<BTreeSet<String>> {
    let before = list(core, context, group).await?;
    let new: Vec<&String> = given.difference(&before).collect();
    if new.len() > limits::GROUP_MEMBERS {
        return Err(Error::field(
            "member_entity_ids",
            &format!("a request can add at most {} members", limits::GROUP_MEMBERS),
        ));
    }
    let mut own = select_existing(core, context, new).await?;
    own.extend(given.intersection(&before).cloned());
    let upper = upper_members::split_off(core, context, MemberKind::Entity, &mut given, &own).await?;
    if let Some(unknown) = given.difference(&own).next() {
        return Err(Error::invalid(format!("invalid entity ID {unknown:?}")));
    }
    let changes = given.symmetric_difference(&before).map(|id| (id.clone(), given.contains(id)));
    change(core, context, group, changes.collect()).await?;
    Ok(upper)
}

/// Takes a deleted group out of its entities. If they are too many, they keep its id, which gives them nothing.
pub(super) async fn remove_all(core: &Core, context: &mut EndpointContext<'_>, group: &str) -> Result<()> {
    let members = list(core, context, group).await?;
    if has_pending_lists(core) && members.len() <= 2 * limits::GROUP_MEMBERS {
        change(core, context, group, members.into_iter().map(|id| (id, false)).collect()).await?;
    }
    Ok(())
}

fn has_pending_lists(core: &Core) -> bool {
    core.raft.cluster_version() >= pending_members::CLUSTER_VERSION
}

async fn change(core: &Core, context: &mut EndpointContext<'_>, group: &str, mut changes: Changes) -> Result<()> {
    let (txn, most) = (&mut *context.txn, core.runtime.limits.direct_members);
    let is_direct = match has_pending_lists(core) {
        // An earlier change that still waits would override a direct one.
        true => changes.len() <= most && pending_members::of_group(txn, group).await?.is_empty(),
        false => changes.len() <= limits::IDENTITY_CHANGES,
    };
    while is_direct
        && (!has_pending_lists(core) || txn.written_bytes() < DIRECT_BYTES)
        && let Some((id, is_member)) = changes.pop_first()
    {
        pending_members::change_groups(txn, &id, vec![(group.to_string(), is_member)]).await?;
    }
    pending_members::add(txn, group, changes).await
}
