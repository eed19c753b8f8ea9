//! The objects that hold policies: policies themselves, roles, groups and entities. The roles of auth methods are found
//! through their rows: a role is an object whose read returns a field with policies.

use std::sync::Arc;

use bytes::Bytes;
use serde_json::{Map, Value};

use super::viewer::{Subject, Viewer};
use holdfast_backend::Effect;
use holdfast_backend::endpoint::{self, Endpoint};
use holdfast_backend::logical::{Error, Operation, Request, Result};
use holdfast_backend::policy::name;
use holdfast_backend::token::Role;
use holdfast_backend::token::grant::{PolicyRequest, grant_policies};
use holdfast_base::records::schema;
use holdfast_node::identity::{Entity, store};
use holdfast_node::mounts::table::{Mount, MountClass};
use holdfast_node::mounts::view::MountView;
use holdfast_node::state::policies;

const POLICIES: &str = "sys/policies/acl/";

/// The fields in which a role has its policies.
const POLICY_FIELDS: [&str; 2] = ["token_policies", "policies"];

/// All objects of one kind.
pub(super) struct Collection {
    /// The path of an object in the API is this text and the object's key.
    pub prefix: String,
    source: Source,
}

enum Source {
    Policies,
    Entities,
    Groups,
    TokenRoles,
    /// The objects of a row of an auth method. A row without a list is one object, whose key is empty.
    Login {
        mount: Arc<Mount>,
        row: &'static Endpoint,
        list: Option<&'static Endpoint>,
    },
}

/// The result of loading an object.
pub(super) enum Lookup {
    Absent,
    Hidden,
    Found(Holder),
}

pub(super) struct Holder {
    pub kind: &'static str,
    pub name: String,
    /// The sets of policies that a token can have through the object. Only a token role has more than one.
    pub subjects: Vec<Subject>,
}

/// Returns all collections, sorted by their prefix.
pub(super) async fn collections(viewer: &mut Viewer<'_>) -> Result<Vec<Collection>> {
    let own = [
        (POLICIES, Source::Policies),
        ("identity/entity/id/", Source::Entities),
        ("identity/group/id/", Source::Groups),
        ("auth/token/roles/", Source::TokenRoles),
    ];
    let mut all = Vec::from(own.map(|(prefix, source)| Collection { prefix: prefix.to_string(), source }));
    let router = viewer.core.mounts.table_of(viewer.unsealed, viewer.txn.namespace()).await?;
    for mount in router.all(MountClass::Auth).map(|found| &found.record) {
        let Some(backend) = viewer.core.mounts.backend(mount) else { continue };
        for row in backend.endpoints() {
            if policy_fields(row).next().is_none() {
                continue;
            }
            let (folder, list) = match row.path.split_once('{') {
                None => (row.path, None),
                // A path below a role shows a part of that role.
                Some((_, rest)) if rest.contains('/') => continue,
                Some((folder, _)) => (folder, backend.find(folder)),
            };
            let source = Source::Login { mount: Arc::clone(mount), row, list };
            all.push(Collection { prefix: format!("{}{folder}", mount.path), source });
        }
    }
    all.sort_by(|one, other| one.prefix.cmp(&other.prefix));
    Ok(all)
}

impl Collection {
    /// Returns whether the caller may see the keys. The position of a page is a key, so other collections are left out.
    pub async fn is_visible(&self, viewer: &mut Viewer<'_>) -> Result<bool> {
        match self.source {
            Source::Login { list: None, .. } => viewer.may_read(self.prefix.clone()).await,
            _ => viewer.may_list(&self.prefix).await,
        }
    }

    /// Returns at most `limit` keys behind `after`, in order. Only the end of the collection returns none.
    pub async fn keys(&self, viewer: &mut Viewer<'_>, after: Option<&str>, limit: usize) -> Result<Vec<String>> {
        let storage_key: fn(&str) -> Bytes = match &self.source {
            Source::Policies => policies::key,
            Source::Entities => store::entity_key,
            Source::Groups => store::group_key,
            Source::TokenRoles => Role::key,
            Source::Login { list: None, .. } => return Ok(after.is_none().then(String::new).into_iter().collect()),
            Source::Login { mount, list: Some(list), .. } => {
                let page = [("after", Value::from(after.unwrap_or_default())), ("limit", Value::from(limit))];
                let data = page.into_iter().map(|(name, value)| (name.to_string(), value)).collect();
                let request = Request { operation: Operation::List, data, ..Request::internal(&self.prefix) };
                let answer = call_backend(viewer, mount, list, &request).await?;
                let mut keys = texts(answer.as_ref().and_then(|answer| answer.get("keys")));
                keys.retain(|key| after.is_none_or(|after| key.as_str() > after));
                keys.truncate(limit);
                return Ok(keys);
            }
        };
        let (prefix, from) = (storage_key(""), schema::key_after(&storage_key(after.unwrap_or_default())));
        let keys =
            viewer.core.state.reader(viewer.txn.namespace()).keys(&from, &schema::prefix_end(&prefix), limit).await?;
        Ok(keys.iter().map(|key| String::from_utf8_lossy(&key[prefix.len()..]).into_owned()).collect())
    }

    pub async fn load(&self, viewer: &mut Viewer<'_>, key: &str) -> Result<Lookup> {
        let path = format!("{}{key}", self.prefix);
        let (kind, name, subjects) = match &self.source {
            Source::Policies if !viewer.may_read_policy(key).await? => return Ok(Lookup::Hidden),
            Source::Policies => {
                ("policy", key.to_string(), vec![viewer.token_subject(vec![key.to_string()], "").await?])
            }
            Source::Entities => {
                let subject = viewer.token_subject(Vec::new(), key).await?;
                let Some(name) = subject.entity.as_ref().map(|entity| entity.name.clone()) else {
                    return Ok(if subject.is_refused { Lookup::Absent } else { Lookup::Hidden });
                };
                ("entity", name, vec![subject])
            }
            Source::Groups => {
                let Some(group) = store::group(&mut viewer.txn, key).await? else { return Ok(Lookup::Absent) };
                if !viewer.may_read_identity("group", key, &group.name).await? {
                    return Ok(Lookup::Hidden);
                }
                ("group", group.name, vec![viewer.group_subject(key).await?])
            }
            Source::TokenRoles | Source::Login { .. } if !viewer.may(Operation::Read, &path).await? => {
                return Ok(Lookup::Hidden);
            }
            Source::TokenRoles => {
                let key = Role::key(key);
                let Some(stored) = viewer.txn.get(&key).await? else { return Ok(Lookup::Absent) };
                let role = Role::decode(&key, &stored)?;
                ("role", path, token_role_subjects(viewer, &role).await?)
            }
            Source::Login { mount, row, .. } => {
                let Some(names) = login_policies(viewer, mount, row, &path).await? else { return Ok(Lookup::Absent) };
                ("role", path, vec![viewer.token_subject(names, "").await?])
            }
        };
        Ok(Lookup::Found(Holder { kind, name, subjects }))
    }
}

/// Returns the policies that a login by the role at `path` gets; `None` if there is no such role.
async fn login_policies(
    viewer: &mut Viewer<'_>,
    mount: &Mount,
    row: &'static Endpoint,
    path: &str,
) -> Result<Option<Vec<String>>> {
    let request = Request { operation: Operation::Read, ..Request::internal(path) };
    let Some(role) = call_backend(viewer, mount, row, &request).await? else { return Ok(None) };
    let mut names = match policy_fields(row).find_map(|field| role.get(field)) {
        Some(Value::String(text)) => text.split(',').map(|policy| policy.trim().to_string()).collect(),
        list => texts(list),
    };
    if role.get("token_no_default_policy") == Some(&Value::Bool(false)) {
        names.push(name::DEFAULT.to_string());
    }
    let mut names = name::normalize_list(names);
    // A login that would get `root` fails.
    if names.iter().any(|policy| policy == name::ROOT) {
        names.clear();
    }
    Ok(Some(names))
}

/// Returns the policies of the users and roles that the entity's aliases name, and whether the caller may read all of these.
pub async fn policies_of_logins(viewer: &mut Viewer<'_>, entity: &Entity) -> Result<(Vec<String>, bool)> {
    let (mut names, mut is_complete) = (Vec::new(), true);
    for Collection { prefix, source } in collections(viewer).await? {
        let Source::Login { mount, row, list } = source else { continue };
        let Some(alias) = entity.alias_at(&mount.accessor) else { continue };
        let of_role = ["role", "role_name", "cert_name"].into_iter().filter_map(|key| alias.metadata.get(key));
        let keys = Vec::from_iter(of_role.chain([&alias.name]).map(String::as_str));
        for path in if list.is_some() { keys } else { vec![""] }.into_iter().map(|key| format!("{prefix}{key}")) {
            // An alias may have a name that no path can have.
            match login_policies(viewer, &mount, row, &path).await {
                Ok(None) | Err(Error::Invalid(_)) => {}
                found if viewer.may(Operation::Read, &path).await? => names.extend(found?.unwrap_or_default()),
                _ => is_complete = false,
            }
        }
    }
    Ok((names, is_complete))
}

/// Returns the fields with policies that a read of the row returns: the usual ones, then those that take names of policies.
fn policy_fields(row: &'static Endpoint) -> impl Iterator<Item = &'static str> {
    let shown = row.find_handler(Operation::Read).map_or(&[][..], |read| read.verb.answer);
    let usual = POLICY_FIELDS.into_iter().filter(move |name| shown.iter().any(|field| field.name == *name));
    usual.chain(shown.iter().filter(|field| field.names_from == Some("/sys/policies/acl")).map(|field| field.name))
}

/// Returns a subject for each policy that a client can choose under a token role, and one for all of them together.
async fn token_role_subjects(viewer: &mut Viewer<'_>, role: &Role) -> Result<Vec<Subject>> {
    let mut names = [role.allowed_policies.as_slice(), &[name::DEFAULT.to_string()]].concat();
    let only_forbids =
        !role.has_allowed_policies() && role.disallowed_policies.len() + role.disallowed_policies_glob.len() > 0;
    let mut has_hidden_parts = false;
    if only_forbids || !role.allowed_policies_glob.is_empty() {
        has_hidden_parts = !viewer.may_list(POLICIES).await?;
        if !has_hidden_parts {
            let prefix = policies::key("");
            let keys = viewer.core.state.reader(viewer.txn.namespace()).all_keys(&prefix).await?;
            viewer.work += keys.len();
            names.extend(keys.iter().map(|key| String::from_utf8_lossy(&key[prefix.len()..]).into_owned()));
        }
    }
    let mut names = name::normalize_list(names);
    names.retain(|policy| {
        let (policies, no_default_policy) = (Some(vec![policy.clone()]), policy != name::DEFAULT);
        grant_policies(PolicyRequest { policies, no_default_policy, makers: &[], sudo: false }, Some(role)).is_ok()
    });
    let mut subjects = Vec::new();
    for policy in &names {
        subjects.push(viewer.token_subject(vec![policy.clone()], "").await?);
    }
    let mut all = viewer.token_subject(names, "").await?;
    all.has_hidden_parts |= has_hidden_parts;
    subjects.push(all);
    Ok(subjects)
}

/// Runs a read or a list of an auth method, and returns its data.
async fn call_backend(
    viewer: &mut Viewer<'_>,
    mount: &Mount,
    row: &'static Endpoint,
    request: &Request,
) -> Result<Option<Map<String, Value>>> {
    let mounts = &viewer.core.mounts;
    let kept = mounts.mount_cache(mount);
    let mut view = MountView::new(&mut viewer.txn, mount.namespace, &mount.uuid);
    let call = mounts.call_context(request, mount, &request.path[mount.path.len()..], &mut view, &kept);
    match endpoint::run(row, call).await {
        Ok(Effect::Answer(response)) => Ok(response.data),
        Ok(_) | Err(Error::Absent | Error::NoRoute(_)) => Ok(None),
        Err(error) => Err(error),
    }
}

fn texts(list: Option<&Value>) -> Vec<String> {
    list.and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str).map(String::from).collect()
}
