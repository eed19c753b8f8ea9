//! `sys/reports/offboarding`: what an entity holds, has created and can read. It changes nothing. Each row has the request that
//! ends its credential, so that the caller's policies and the audit log see each step.

use std::collections::BTreeSet;

use serde_json::json;

use crate::inventory::{Item, Source};
use crate::walk::Walk;
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::objects::CredentialKind;
use holdfast_backend::policy::name::normalize_list;
use holdfast_core::Core;
use holdfast_core::api::endpoint::EndpointContext;
use holdfast_core::api::sys::policy_analysis::{Inquiry, Viewer, policies_of_logins};
use holdfast_node::identity::{Entity, store};

const COLUMNS: &[&str] = &["step", "namespace", "kind", "name", "label"];

/// The position of a page has the names of the policies of the entity's tokens, up to this size.
const POLICY_BYTES_MAX: usize = 1500;

const ENDED_TOKENS: &str = "The paths to rotate are those that the entity, its users and roles, and its present tokens can read. \
                            What it has read with earlier rights, only the audit log shows.";

pub(crate) async fn report(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let mut home = Viewer::new(core, context)?;
    let entity = find_entity(&mut home, &context.request.required_text("entity")?).await?;
    let ids = BTreeSet::from_iter(entity.merged.iter().chain([&entity.id]).cloned());
    let is_own = |item: &Item| item.token.as_ref().is_some_and(|(_, token)| ids.contains(&token.entity_id));
    // A token with a parent ends with that.
    let is_created =
        |item: &Item| ids.contains(&item.creator) && item.token.as_ref().is_none_or(|(_, it)| it.parent.is_none());
    let has_creators = |source: &Source| match source {
        Source::Credentials(_, source) => source.kind == CredentialKind::SecretId,
        source => matches!(source, Source::Tokens),
    };
    let mut walk: Walk<'_, BTreeSet<String>> = Walk::resume(core, context, COLUMNS).await?;
    while let Some(mut viewer) = walk.enter().await? {
        let namespace = viewer.namespace();
        for source in walk.sources(&viewer, has_creators).await? {
            while let Some(items) = walk.step(&mut viewer, &source, &|item| is_own(item) || is_created(item)).await? {
                for item in items {
                    let step = if is_own(&item) { "end" } else { "review" };
                    let row = walk.push([step, namespace.path(), item.kind, &item.name, &item.label]);
                    row["request"] =
                        item.revocation.as_ref().map(|(path, data)| json!({ "path": path, "data": data })).into();
                    for policy in item.token.iter().filter(|_| is_own(&item)).flat_map(|(_, token)| &token.policies) {
                        let known = &mut walk.position.memory;
                        match known.contains(policy)
                            || known.iter().chain([policy]).map(String::len).sum::<usize>() <= POLICY_BYTES_MAX
                        {
                            true => drop(known.insert(policy.clone())),
                            false => walk.has_hidden_parts = true,
                        }
                    }
                }
            }
        }
        if !walk.is_full() {
            list_readable(&mut walk, &home, viewer, &entity).await?;
            walk.leave();
        }
    }
    let mut response = walk.finish()?;
    let shown = json!({ "id": entity.id, "name": entity.name, "disabled": entity.disabled });
    response.data.get_or_insert_default().insert("entity".into(), shown);
    Ok(response.warn(ENDED_TOKENS))
}

async fn find_entity(viewer: &mut Viewer<'_>, name: &str) -> Result<Entity> {
    let found = match store::entity(&mut viewer.txn, name).await? {
        None => store::entity_by_name(&mut viewer.txn, name).await?,
        found => found,
    };
    match found {
        Some(entity) if viewer.may_read_identity("entity", &entity.id, &entity.name).await? => Ok(entity),
        _ => Err(Error::field("entity", "no entity that you may read has this id or name")),
    }
}

/// Adds the paths of the engines in the viewer's namespace that the entity can read.
async fn list_readable(
    walk: &mut Walk<'_, BTreeSet<String>>,
    home: &Viewer<'_>,
    viewer: Viewer<'_>,
    entity: &Entity,
) -> Result<()> {
    let namespace = viewer.namespace();
    let mut above = viewer.above(home.txn.namespace()).await?;
    let (mut policies, is_complete) = policies_of_logins(&mut above, entity).await?;
    policies.extend(walk.position.memory.iter().cloned());
    let subject = above.subject_if_enabled(entity, normalize_list(policies)).await?;
    walk.has_hidden_parts |= subject.has_hidden_parts || !is_complete;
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
