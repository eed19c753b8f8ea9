//! `sys/policies/who`: the policies, roles, groups and entities that may use a path, in pages.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::access::{Access, Inquiry};
use super::holders::{self, Lookup};
use super::viewer::Viewer;
use super::{ACTIONS, Action, WRITE, requested_path};
use crate::Core;
use crate::api::endpoint::EndpointContext;
use holdfast_backend::logical::{Error, Operation, Request, Response, Result};
use holdfast_base::limits::PAGE_BYTES;
use holdfast_base::records::namespace::NamespaceId;

/// Maximum number of objects that one request examines.
pub const PAGE_OBJECTS: usize = 500;

/// A page also ends after the object with which [`Viewer::work`] reaches this number.
const PAGE_WORK: usize = 50_000;

/// An object with access.
pub struct Grantee {
    /// The whole path of the object's namespace.
    pub namespace: String,
    pub kind: &'static str,
    pub name: String,
    /// The object's path within its namespace.
    path: String,
    /// The access by path or pattern, within the namespace of the question.
    pub access: BTreeMap<String, Access>,
    is_complete: bool,
}

#[derive(Default)]
pub struct GranteePage {
    pub grantees: Vec<Grantee>,
    /// The `after` of the next page; empty on the last one.
    pub next: String,
    /// Whether the caller may not read some objects.
    pub has_hidden_parts: bool,
    /// Number of the examined objects.
    pub examined: usize,
}

pub(super) async fn who(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let EndpointContext { request, authorized, .. } = *context;
    let asked_path = requested_path(request, Operation::Read)?;
    let (mut inner, prefix) = Viewer::new(core, context)?.follow(&asked_path).await?;
    let mut warnings = Vec::new();
    if !asked_path.ends_with('*') {
        let target = inner.target_behind(&prefix, &asked_path).await?;
        warnings.extend(inner.path_warning(&target).await?);
    }
    if !authorized.caller()?.namespace().is_root() {
        warnings.push("Tokens of the namespaces above may have access too, also as members of these groups.".into());
    }
    let limit = match request.integer("limit")?.map(usize::try_from) {
        None | Some(Ok(0)) => PAGE_OBJECTS,
        Some(Ok(limit)) => limit.min(PAGE_OBJECTS),
        Some(Err(_)) => return Err(Error::field("limit", "must not be negative")),
    };
    let mut inquiry = Inquiry::with_actions(inner, &asked_path[prefix.len()..], requested_actions(request)?);
    let page = find_grantees(&mut inquiry, &request.text("after")?.unwrap_or_default(), limit).await?;
    let holders = Vec::from_iter(page.grantees.iter().map(|grantee| grantee.to_json(asked_path.ends_with('*'))));
    let data = json!({ "holders": holders, "next": page.next, "complete": !page.has_hidden_parts });
    Ok(Response { warnings, ..Response::data(data) })
}

fn requested_actions(request: &Request) -> Result<Vec<Action>> {
    let mut asked = BTreeSet::new();
    for word in request.list("operations")?.unwrap_or_default() {
        if word == WRITE {
            asked.extend(ACTIONS.iter().copied().filter(|action| action.operation.writes()));
        } else {
            asked.insert(Action::parse("operations", &word)?);
        }
    }
    Ok(ACTIONS.iter().copied().filter(|action| asked.is_empty() || asked.contains(action)).collect())
}

/// Examines at most `limit` objects, of the namespaces from the caller's own down to that of the question.
pub async fn find_grantees(inquiry: &mut Inquiry<'_>, after: &str, limit: usize) -> Result<GranteePage> {
    let (target, home) = (inquiry.viewer.namespace(), inquiry.viewer.caller.namespace());
    let levels = [NamespaceId::ROOT].into_iter().chain(target.lineage().map(|record| record.id()));
    // For each of these namespaces, the path from there to the question.
    let levels =
        Vec::from_iter(levels.skip_while(|level| *level != home).filter_map(|it| Some((it, target.path_from(it)?))));
    let path_of = |prefix: &str| &target.path()[..target.path().len() - prefix.len()];
    let first = levels.iter().rposition(|(_, prefix)| after.starts_with(path_of(prefix))).unwrap_or(0);
    let (mut page, mut memory, mut work) = (GranteePage::default(), 0, 0);
    for (level, prefix) in &levels[first..] {
        let (mut viewer, namespace) = (inquiry.viewer.above(*level).await?, path_of(prefix));
        let after = after.strip_prefix(namespace).filter(|_| *level == levels[first].0).unwrap_or_default();
        for collection in holders::collections(&mut viewer).await? {
            let mut position = after.strip_prefix(&collection.prefix).map(String::from);
            if position.is_none() && collection.prefix.as_str() < after {
                continue;
            }
            if !collection.is_visible(&mut viewer).await? {
                page.has_hidden_parts = true;
                continue;
            }
            while let keys = collection.keys(&mut viewer, position.as_deref(), limit - page.examined).await?
                && !keys.is_empty()
            {
                for key in keys {
                    let path = format!("{}{key}", collection.prefix);
                    let lookup = collection.load(&mut viewer, &key).await?;
                    page.has_hidden_parts |= matches!(lookup, Lookup::Hidden);
                    if let Lookup::Found(holder) = lookup {
                        let mut access: BTreeMap<String, Access> = BTreeMap::new();
                        for subject in holder.subjects.iter().filter(|subject| !subject.is_refused) {
                            for (pattern, found) in inquiry.examine(subject, prefix).await? {
                                access.entry(pattern).or_default().merge(&found);
                            }
                        }
                        let is_complete = holder.subjects.iter().all(|subject| !subject.has_hidden_parts);
                        page.has_hidden_parts |= !is_complete;
                        if access.values().any(Access::is_some) {
                            let (namespace, kind, name, path) =
                                (namespace.into(), holder.kind, holder.name, path.clone());
                            page.grantees.push(Grantee { namespace, kind, name, path, access, is_complete });
                            memory += page.grantees.last().map_or(0, Grantee::size_in_memory);
                        }
                    }
                    page.examined += 1;
                    if page.examined == limit
                        || work + viewer.work + inquiry.viewer.work >= PAGE_WORK
                        || memory >= PAGE_BYTES
                    {
                        return Ok(GranteePage { next: format!("{namespace}{path}"), ..page });
                    }
                    position = Some(key);
                    // Cached records need no await, and other requests must not wait for a whole page.
                    tokio::task::yield_now().await;
                }
            }
        }
        work += viewer.work;
    }
    Ok(page)
}

impl Grantee {
    /// An estimate for the answer, in which each rule repeats the name.
    fn size_in_memory(&self) -> usize {
        const FIELDS: usize = 1024;
        let of_rule = |(pattern, access): (&String, &Access)| {
            FIELDS
                + self.name.len()
                + pattern.len()
                + access.policies.iter().map(|name| 2 * name.len() + 64).sum::<usize>()
        };
        self.access.iter().map(of_rule).sum()
    }

    fn to_json(&self, has_rules: bool) -> Value {
        let to_json = |access: &Access| json!({ "operations": access.certain, "conditional_operations": access.conditional, "policies": access.policies });
        let mut all = Access::default();
        self.access.values().for_each(|access| all.merge(access));
        let mut shown = to_json(&all);
        for (field, text) in
            [("namespace", &*self.namespace), ("kind", self.kind), ("name", &self.name), ("path", &self.path)]
        {
            shown[field] = text.into();
        }
        shown["complete"] = self.is_complete.into();
        if has_rules {
            shown["rules"] =
                Value::from_iter(self.access.iter().map(|(pattern, access)| (pattern.clone(), to_json(access))));
        }
        shown
    }
}
