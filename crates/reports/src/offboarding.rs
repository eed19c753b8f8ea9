//! `sys/reports/offboarding`: what an entity holds, has created and can read. It changes nothing. Each row has the request that
//! ends its credential, so that the caller's policies and the audit log see each step.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::inventory::{Item, Source};
use crate::walk::Walk;
use holdfast_backend::MountTxn;
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::objects::{CredentialKind, ObjectKind};
use holdfast_backend::policy::name::normalize_list;
use holdfast_core::Core;
use holdfast_core::api::endpoint::EndpointContext;
use holdfast_core::api::sys::policy_analysis::{Inquiry, Viewer, policies_of_logins};
use holdfast_node::identity::{Entity, store};
use holdfast_node::mounts::table::MountClass;
use holdfast_node::mounts::view::MountView;

const COLUMNS: &[&str] = &["step", "namespace", "kind", "name", "label"];

/// The position of a page has the names of the policies of the entity's tokens, up to this size.
const POLICY_BYTES_MAX: usize = 1500;

const ENDED_TOKENS: &str = "The paths to rotate are those that the entity, its users and roles, and its present tokens can read. \
                            What it has read with earlier rights, only the audit log shows.";

const LOST_POLICIES: &str = "Paths to rotate may be missing: the entity's tokens have too many policies of their own. \
                             The audit log shows what they have read.";

/// The policies and mounts of the entity's present tokens.
#[derive(Default, Serialize, Deserialize)]
struct TokenSummary {
    /// Without those of the entity's users and roles, which each page finds again.
    policies: BTreeSet<String>,
    has_lost_policies: bool,
    /// The accessors of the [`mounts_with_unknown_policies`] that have given a token.
    mounts: BTreeSet<String>,
}

pub(crate) async fn report(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let mut home = Viewer::new(core, context)?;
    let entity = find_entity(&mut home, &context.request.required_text("entity")?).await?;
    let ids = BTreeSet::from_iter(entity.merged.iter().chain([&entity.id]).cloned());
    let is_own = |item: &Item| {
        item.token.iter().map(|(_, token)| &token.entity_id).chain(&item.entities).any(|id| ids.contains(id))
    };
    // A token with a parent ends with that.
    let is_created =
        |item: &Item| ids.contains(&item.creator) && item.token.as_ref().is_none_or(|(_, it)| it.parent.is_none());
    let has_creators = |source: &Source| match source {
        Source::Credentials(_, source) => source.kind == CredentialKind::SecretId,
        source => matches!(source, Source::Tokens | Source::BatchLeases),
    };
    let (of_logins, is_complete) = policies_of_logins(&mut home, &entity).await?;
    let unknown = mounts_with_unknown_policies(&mut home, &entity).await?;
    let mut walk: Walk<'_, TokenSummary> = Walk::resume(core, context, COLUMNS).await?;
    walk.has_hidden_parts = !is_complete;
    while let Some(mut viewer) = walk.enter().await? {
        let namespace = viewer.namespace();
        for source in walk.sources(&viewer, has_creators).await? {
            while let Some(items) = walk.step(&mut viewer, &source, &|item| is_own(item) || is_created(item)).await? {
                for item in items {
                    let step = if is_own(&item) { "end" } else { "review" };
                    let row = walk.push([step, namespace.path(), item.kind, &item.name, &item.label]);
                    row["request"] =
                        item.revocation.as_ref().map(|(path, data)| json!({ "path": path, "data": data })).into();
                    if let Some((_, token)) = item.token.as_ref().filter(|_| is_own(&item)) {
                        let TokenSummary { policies, mounts, .. } = &mut walk.position.memory;
                        policies.extend(token.policies.iter().filter(|name| !of_logins.contains(name)).cloned());
                        let mount = token.login.as_ref().map(|login| &login.accessor);
                        mounts.extend(mount.filter(|accessor| unknown.contains_key(*accessor)).cloned());
                    }
                }
            }
        }
        if !walk.is_full() {
            list_readable(&mut walk, &home, viewer, &entity, &of_logins).await?;
            walk.leave();
        }
    }
    let (is_last_page, seen, mut gaps) = (walk.is_last_page(), &mut walk.position.memory, Vec::new());
    if is_last_page {
        gaps.extend(seen.has_lost_policies.then(|| LOST_POLICIES.to_string()));
        gaps.extend(unknown.iter().filter(|(accessor, _)| !seen.mounts.contains(*accessor)).map(|(_, path)| {
            format!(
                "Paths to rotate may be missing: only a login at {path} shows which policies the person gets there by \
                 groups, and no token of one is left. Check the policies of the person's groups."
            )
        }));
    } else {
        let mut bytes = 0;
        seen.policies.retain(|name| {
            bytes += name.len();
            bytes <= POLICY_BYTES_MAX
        });
        seen.has_lost_policies |= bytes > POLICY_BYTES_MAX;
    }
    walk.has_hidden_parts |= !gaps.is_empty();
    let mut response = walk.finish()?;
    response.warnings.extend(gaps);
    let shown = json!({ "id": entity.id, "name": entity.name, "disabled": entity.disabled });
    response.data.get_or_insert_default().insert("entity".into(), shown);
    Ok(response.warn(ENDED_TOKENS))
}

async fn find_entity(viewer: &mut Viewer<'_>, name: &str) -> Result<Entity> {
    let found = match store::entity(&mut viewer.txn, name).await? {
        None => {
            let named = store::entity_by_name(&mut viewer.txn, name).await?;
            check_no_other_login(viewer, name, named.as_ref()).await?;
            named
        }
        found => found,
    };
    match found {
        Some(entity) if viewer.may_read_identity("entity", &entity.id, &entity.name).await? => Ok(entity),
        _ => Err(Error::field("entity", "no entity that you may read has this id or name")),
    }
}

/// Returns the paths, by accessor, of the entity's auth methods whose policies depend on the answer of another program.
async fn mounts_with_unknown_policies(home: &mut Viewer<'_>, entity: &Entity) -> Result<BTreeMap<String, String>> {
    let router = home.core.mounts.table_of(home.unsealed, home.txn.namespace()).await?;
    let mut found = BTreeMap::new();
    for mount in router.all(MountClass::Auth).map(|found| &found.record) {
        if entity.alias_at(&mount.accessor).is_none() {
            continue;
        }
        let records = home.core.mounts.backend(mount).map_or(&[][..], |backend| backend.describe().named_records);
        let mut view = MountView::new(&mut home.txn, mount.namespace, &mount.uuid);
        let has_mapped_groups = match records.iter().find(|(_, kind, _)| *kind == ObjectKind::Groups) {
            Some((folder, ..)) => !view.list(folder, "", 1).await?.is_empty(),
            None => false,
        };
        if has_mapped_groups || mount.plugin.is_some() {
            found.insert(mount.accessor.clone(), mount.path.clone());
        }
    }
    Ok(found)
}

/// Refuses a name with which another enabled entity logs in. The operator may mean that person, who would keep all access.
async fn check_no_other_login(viewer: &mut Viewer<'_>, name: &str, named: Option<&Entity>) -> Result<()> {
    let router = viewer.core.mounts.table_of(viewer.unsealed, viewer.txn.namespace()).await?;
    let mut owners = Vec::new();
    for mount in router.all(MountClass::Auth) {
        if let Some(owner) = store::entity_by_alias(&mut viewer.txn, &mount.record.accessor, name).await?
            && !owner.disabled
            && named.is_none_or(|named| named.id != owner.id)
            && viewer.may_read_identity("entity", &owner.id, &owner.name).await?
        {
            owners.push(format!("{} at {}", owner.id, mount.record.path));
        }
    }
    if owners.is_empty() {
        return Ok(());
    }
    let owners = owners.join(", ");
    Err(Error::field("entity", &format!("give an id, because entities with another name log in as {name:?}: {owners}")))
}

/// Adds the paths of the engines in the viewer's namespace that the entity can read.
async fn list_readable(
    walk: &mut Walk<'_, TokenSummary>,
    home: &Viewer<'_>,
    viewer: Viewer<'_>,
    entity: &Entity,
    of_logins: &[String],
) -> Result<()> {
    let namespace = viewer.namespace();
    let mut above = viewer.above(home.txn.namespace()).await?;
    let policies = Vec::from_iter(of_logins.iter().chain(&walk.position.memory.policies).cloned());
    let subject = above.subject_if_enabled(entity, normalize_list(policies)).await?;
    walk.has_hidden_parts |= subject.has_hidden_parts;
    let prefix = namespace.path_from(home.txn.namespace()).unwrap_or_default();
    for (pattern, access) in Inquiry::new(viewer, "*").examine(&subject, prefix).await? {
        let is_built_in = ["sys/", "auth/", "identity/", "cubbyhole/"].iter().any(|mount| pattern.starts_with(mount));
        if !is_built_in && (access.certain.contains("read") || access.conditional.contains("read")) {
            let policies = Vec::from_iter(access.policies).join(" ");
            walk.push(["rotate", namespace.path(), "path", &pattern, &policies]);
        }
    }
    walk.work += above.work;
    Ok(())
}
