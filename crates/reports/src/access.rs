//! `sys/reports/access`: the answer of `sys/policies/who` for all namespaces, with a row for each holder and rule.

use crate::walk::Walk;
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::policy::path::canonicalize;
use holdfast_core::Core;
use holdfast_core::api::endpoint::EndpointContext;
use holdfast_core::api::sys::policy_analysis::{Inquiry, PAGE_OBJECTS, find_grantees};

const COLUMNS: &[&str] = &["path", "namespace", "kind", "name", "operations", "conditional", "policies"];

/// The work for an object with its policies, in records.
const OBJECT_WORK: usize = 4;

pub(crate) async fn report(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let path = context.request.text("path")?.unwrap_or_default();
    let path = canonicalize(&path).map_err(|error| Error::field("path", &error.to_string()))?;
    if path.is_empty() {
        return Err(Error::field("path", "must not be empty"));
    }
    let top = &context.authorized.namespace;
    let (owner, inner) = core.mounts.split_path(context.unsealed, top.clone(), &path).await?;
    let start = path.strip_suffix('*').map(|start| format!("{}{start}", top.path()));
    let mut walk: Walk<'_, ()> = Walk::resume(core, context, COLUMNS).await?;
    while let Some(viewer) = walk.enter().await? {
        let namespace = viewer.namespace();
        let is_covered = start.as_ref().is_some_and(|start| namespace.path().starts_with(start));
        let Some(path) = (namespace.id() == owner.id()).then_some(inner).or(is_covered.then_some("*")) else {
            walk.leave();
            continue;
        };
        let after = String::from_utf8_lossy(&walk.position.after).into_owned();
        let page = find_grantees(&mut Inquiry::new(viewer, path), &after, PAGE_OBJECTS).await?;
        for grantee in &page.grantees {
            for (pattern, access) in &grantee.access {
                let [certain, conditional] =
                    [&access.certain, &access.conditional].map(|it| Vec::from_iter(it.iter().copied()));
                let certain = if access.is_some() { certain.join(" ") } else { "deny".into() };
                let policies = Vec::from_iter(access.policies.iter().map(String::as_str)).join(" ");
                let path = format!("{}{pattern}", namespace.path());
                walk.push([
                    &path,
                    &grantee.namespace,
                    grantee.kind,
                    &grantee.name,
                    &certain,
                    &conditional.join(" "),
                    &policies,
                ]);
            }
        }
        // A page of objects that ends early has had much work.
        walk.work += OBJECT_WORK * if page.next.is_empty() { page.examined } else { PAGE_OBJECTS };
        walk.has_hidden_parts |= page.has_hidden_parts;
        walk.position.after = page.next.into_bytes();
        if walk.position.after.is_empty() {
            walk.leave();
        }
    }
    walk.finish()
}
