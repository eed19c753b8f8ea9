//! Writes changed memberships into the records of entities: large changes of a group, and the end of the external groups of a
//! disabled auth method. Only a login there could end those otherwise, and a member may still log in at another method.

use std::collections::BTreeSet;

use crate::Core;
use holdfast_backend::logical::Result;
use holdfast_base::records::codec;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema;
use holdfast_node::identity::alias_search::AliasOwner;
use holdfast_node::identity::{pending_members, store};
use holdfast_node::mounts::table::Mount;
use holdfast_node::state::UnsealedKeys;

/// Size of the entities in one commit, unless a single one is larger. Their index entries take several times as much.
const PAGE_BYTES: usize = 16 << 10;

/// Rewrites a page of members. Returns whether there were any. The aliases stay, so that operators can move them.
pub(super) async fn end_memberships(
    core: &Core,
    unsealed: &UnsealedKeys,
    (term, epoch): (u64, u64),
    mount: &Mount,
) -> Result<bool> {
    let (namespace, mut ended) = (NamespaceId::new(mount.namespace), BTreeSet::new());
    let reads = || core.state.begin_in(unsealed, namespace);
    for id in AliasOwner::Group.at_mount(&mut reads(), &mount.accessor, usize::MAX).await? {
        let group = store::group(&mut reads(), &id).await?.unwrap_or_default();
        if group.external && group.alias.is_some_and(|alias| alias.mount_accessor == mount.accessor) {
            ended.insert(id);
        }
    }
    let (mut txn, mut bytes) = (core.state.begin_job(unsealed, namespace, term), 0);
    txn.raw_txn().bind_to_epoch(epoch);
    'page: for group in &ended {
        let (prefix, most) = (store::members_prefix(group), core.runtime.limits.revoke_page);
        for key in core.state.reader(namespace).keys(&prefix, &schema::prefix_end(&prefix), most).await? {
            let old = store::entity(&mut txn, &String::from_utf8_lossy(&key[prefix.len()..])).await?;
            let size = key.len() + old.as_ref().map_or(0, |old| codec::encode(old).len());
            if bytes > 0 && bytes + size > PAGE_BYTES {
                break 'page;
            }
            bytes += size;
            txn.delete(key);
            if let Some(old) = old {
                let mut new = old.clone();
                new.groups.retain(|id| !ended.contains(id));
                store::change_entity(&mut txn, Some(&old), Some(&new));
            }
        }
    }
    if bytes > 0 {
        core.state.commit(txn).await?;
    }
    Ok(bytes > 0)
}

/// Takes one step in each namespace with [`pending_members`]. Returns whether there was one.
pub(super) async fn store_pending_members(
    core: &Core,
    unsealed: &UnsealedKeys,
    term: u64,
    page: usize,
) -> Result<bool> {
    let marked = pending_members::marked_namespaces(&mut core.state.begin_in(unsealed, NamespaceId::ROOT)).await?;
    for namespace in &marked {
        let mut txn = core.state.begin_job(unsealed, *namespace, term);
        pending_members::store_page(&mut txn, page).await?;
        core.state.commit(txn).await?;
    }
    Ok(!marked.is_empty())
}
