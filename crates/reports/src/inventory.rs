//! Reads the objects of a namespace that a caller may see, in steps.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Map, Value, json};

use holdfast_backend::logical::{Operation, Result};
use holdfast_backend::objects::{CredentialKind, CredentialSource};
use holdfast_backend::token::{self, Entry, Hash, Role};
use holdfast_backend::{MountTxn, json as record};
use holdfast_base::records::schema;
use holdfast_base::runtime::UnixTime;
use holdfast_core::api::sys::policy_analysis::Viewer;
use holdfast_core::request::uses::ObjectId;
use holdfast_kv::kv2::transfer::Location;
use holdfast_node::lease;
use holdfast_node::mounts::table::{Mount, MountClass};
use holdfast_node::mounts::view::MountView;
use holdfast_node::state::policies;

/// Number of records in one step.
const STEP: usize = 250;

pub(crate) enum Source {
    Policies,
    TokenRoles,
    Tokens,
    /// The leases that name entities.
    BatchLeases,
    Secrets(Arc<Mount>),
    /// The folder of the records, and their path in the mount.
    Roles(Arc<Mount>, &'static str, &'static str),
    Credentials(Arc<Mount>, CredentialSource),
}

#[derive(Default)]
pub(crate) struct Item {
    pub kind: &'static str,
    /// The path in the API, or for a token its accessor.
    pub name: String,
    pub label: String,
    /// The key of its last use.
    pub id: Option<ObjectId>,
    /// The time of its creation, or of a later change that counts as a use.
    pub fresh_at: Option<UnixTime>,
    pub expires: Option<UnixTime>,
    pub creator: String,
    /// The path and the fields of the write that ends it.
    pub revocation: Option<(String, Value)>,
    pub token: Option<(Hash, Entry)>,
    /// See [`lease::Lease::entities`].
    pub entities: Vec<String>,
}

#[derive(Default)]
pub(crate) struct Step {
    pub items: Vec<Item>,
    /// The position of the next step; `None` at the end.
    pub next: Option<Vec<u8>>,
    /// The work of the step, in records.
    pub examined: usize,
    pub has_hidden_parts: bool,
}

/// Returns the sources of the viewer's namespace by names whose order stays when mounts come and go.
pub(crate) async fn sources(viewer: &Viewer<'_>) -> Result<BTreeMap<String, Source>> {
    let own = [
        ("\0leases", Source::BatchLeases),
        ("\0policies", Source::Policies),
        ("\0token roles", Source::TokenRoles),
        ("\0tokens", Source::Tokens),
    ];
    let mut all = BTreeMap::from(own.map(|(name, source)| (name.to_string(), source)));
    let router = viewer.core.mounts.table_of(viewer.unsealed, viewer.txn.namespace()).await?;
    for mount in router.all(MountClass::Secret).chain(router.all(MountClass::Auth)).map(|found| &found.record) {
        let Some(backend) = viewer.core.mounts.backend(mount).filter(|_| mount.kind != "cubbyhole") else { continue };
        let (description, name) = (backend.describe(), |start: &str| format!("{}\0{start}", mount.path));
        if mount.kind == "kv" {
            all.insert(name(""), Source::Secrets(Arc::clone(mount)));
            continue;
        }
        for (folder, path) in description.role_folders() {
            all.insert(name(folder), Source::Roles(Arc::clone(mount), folder, path));
        }
        for source in description.credentials {
            all.insert(name(source.start), Source::Credentials(Arc::clone(mount), *source));
        }
    }
    Ok(all)
}

impl Source {
    pub fn mount(&self) -> Option<&Mount> {
        match self {
            Source::Secrets(mount) | Source::Roles(mount, ..) | Source::Credentials(mount, _) => Some(mount),
            Source::Policies | Source::TokenRoles | Source::Tokens | Source::BatchLeases => None,
        }
    }

    /// Returns the next objects for which `is_wanted` holds.
    pub async fn step(
        &self,
        viewer: &mut Viewer<'_>,
        after: &[u8],
        is_wanted: &(dyn Fn(&Item) -> bool + Sync),
    ) -> Result<Step> {
        // The viewer's transaction would keep the records of all steps.
        viewer.txn = viewer.core.state.begin_in(viewer.unsealed, viewer.txn.namespace());
        let mut step = match self {
            Source::Policies => read_policies(viewer, after).await?,
            Source::TokenRoles => read_token_roles(viewer, after).await?,
            Source::Tokens => return read_tokens(viewer, after, is_wanted).await,
            Source::BatchLeases => return read_batch_leases(viewer, after, is_wanted).await,
            Source::Secrets(mount) => read_secrets(viewer, mount, after).await?,
            Source::Roles(mount, folder, path) => read_roles(viewer, mount, (folder, path), after).await?,
            Source::Credentials(mount, source) => read_credentials(viewer, mount, source, after).await?,
        };
        step.items.retain(is_wanted);
        Ok(step)
    }
}

impl Step {
    fn hidden() -> Step {
        Step { has_hidden_parts: true, ..Step::default() }
    }

    /// Returns the next names below a prefix of stored keys, and a step that continues behind them.
    async fn of_keys(viewer: &Viewer<'_>, prefix: &[u8], after: &[u8]) -> Result<(Vec<String>, Step)> {
        let from = schema::key_after(&[prefix, after].concat());
        let size = STEP.min(viewer.core.runtime.limits.scan_page);
        let keys =
            viewer.core.state.reader(viewer.txn.namespace()).keys(&from, &schema::prefix_end(prefix), size).await?;
        let next = keys.last().filter(|_| keys.len() == size).map(|key| key[prefix.len()..].to_vec());
        let names = keys.iter().map(|key| String::from_utf8_lossy(&key[prefix.len()..]).into_owned()).collect();
        Ok((names, Step { next, examined: keys.len() + 1, ..Step::default() }))
    }

    async fn in_mount(viewer: &Viewer<'_>, mount: &Mount, folder: &str, after: &[u8]) -> Result<(Vec<String>, Step)> {
        Step::of_keys(viewer, &[schema::mount_prefix(mount.namespace, &mount.uuid), folder.into()].concat(), after)
            .await
    }
}

async fn read_policies(viewer: &mut Viewer<'_>, after: &[u8]) -> Result<Step> {
    const PATH: &str = "sys/policies/acl/";
    if !viewer.may_list(PATH).await? {
        return Ok(Step::hidden());
    }
    let (namespace, (names, mut step)) =
        (viewer.txn.namespace(), Step::of_keys(viewer, &policies::key(""), after).await?);
    for name in names {
        if !viewer.may_read_policy(&name).await? {
            step.has_hidden_parts = true;
        } else if let Some(found) = viewer.core.access.policy(viewer.unsealed, namespace, &name).await? {
            let (id, stored) = (Some(ObjectId::of_policy(namespace, &name)), &found.record.stored);
            let (name, fresh_at, expires) = (format!("{PATH}{name}"), Some(stored.modified), stored.expires);
            step.items.push(Item { kind: "policy", name, id, fresh_at, expires, ..Item::default() });
            // A policy that is not in the cache was parsed on this thread.
            tokio::task::yield_now().await;
        }
    }
    Ok(step)
}

fn role(name: String, id: ObjectId) -> Item {
    Item { kind: "role", name, id: Some(id), ..Item::default() }
}

async fn read_token_roles(viewer: &mut Viewer<'_>, after: &[u8]) -> Result<Step> {
    const PATH: &str = "auth/token/roles/";
    let (names, step) = Step::of_keys(viewer, &Role::key_prefix(), after).await?;
    if !names.is_empty() && !viewer.may_list(PATH).await? {
        return Ok(Step::hidden());
    }
    let id = |name: &str| ObjectId::of_token_role(viewer.txn.namespace(), &name.to_lowercase());
    Ok(Step { items: names.iter().map(|name| role(format!("{PATH}{name}"), id(name))).collect(), ..step })
}

async fn read_roles(
    viewer: &mut Viewer<'_>,
    mount: &Mount,
    (folder, path): (&str, &str),
    after: &[u8],
) -> Result<Step> {
    let (path, (names, step)) = (format!("{}{path}", mount.path), Step::in_mount(viewer, mount, folder, after).await?);
    if !names.is_empty() && !viewer.may_list(&path).await? {
        return Ok(Step::hidden());
    }
    let id = |name: &str| ObjectId::in_mount(&mount.uuid, &format!("{folder}{name}"));
    Ok(Step { items: names.iter().map(|name| role(format!("{path}{name}"), id(name))).collect(), ..step })
}

async fn read_secrets(viewer: &mut Viewer<'_>, mount: &Mount, after: &[u8]) -> Result<Step> {
    let top = Location { mount: &mount.path, name: "", is_versioned: mount.is_versioned_kv() };
    if mount.upgrading || !viewer.acl.allows_any_below(&mount.path) {
        return Ok(Step::hidden());
    }
    let (names, mut step) = Step::in_mount(viewer, mount, top.storage_root(), after).await?;
    let count = names.len();
    for name in viewer.visible_names(&top.api_path("metadata"), names).await? {
        let id = Some(ObjectId::in_mount(&mount.uuid, &name));
        step.items.push(Item { kind: "secret", name: format!("{}{name}", mount.path), id, ..Item::default() });
    }
    Ok(Step { has_hidden_parts: step.items.len() < count, ..step })
}

async fn read_tokens(
    viewer: &mut Viewer<'_>,
    after: &[u8],
    is_wanted: &(dyn Fn(&Item) -> bool + Sync),
) -> Result<Step> {
    if !viewer.may_list("auth/token/accessors/").await? {
        return Ok(Step::hidden());
    }
    let (core, unsealed, namespace) = (viewer.core, viewer.unsealed, viewer.txn.namespace());
    let mut pages = core.state.reader(namespace).token_pages(after);
    let page = pages.records().await?.unwrap_or_default();
    let last = page.last().filter(|_| !pages.is_at_end()).and_then(|(key, _)| token::keys::parse_token(key));
    let mut step = Step { next: last.map(Vec::from), examined: page.len() + 1, ..Step::default() };
    for (index, (key, stored)) in page.iter().enumerate() {
        if (index + 1).is_multiple_of(STEP) {
            tokio::task::yield_now().await;
        }
        let entry = Entry::decode(key, &unsealed.keyring.open(key, &stored.value)?)?;
        // A wrapping token is used once, at its end.
        let is_listed = entry.namespace == namespace.number() && entry.wraps.is_none();
        let Some(hash) = token::keys::parse_token(key).filter(|_| is_listed) else { continue };
        let fields = json!({ "accessor": entry.accessor });
        let item = Item {
            kind: "token",
            name: entry.accessor.clone(),
            label: entry.display_name.clone(),
            id: Some(ObjectId::of_token(&hash)),
            fresh_at: Some(entry.created),
            expires: entry.expires,
            creator: entry.creator.clone(),
            revocation: Some(("auth/token/revoke-accessor".into(), fields.clone())),
            token: Some((hash, entry)),
            ..Item::default()
        };
        if !is_wanted(&item) || !core.access.is_valid_token(unsealed, &mut viewer.txn, &hash).await? {
            continue;
        }
        let data = fields.as_object().cloned().unwrap_or_else(Map::new);
        match viewer.may_send(Operation::Update, "auth/token/lookup-accessor", &data).await? {
            true => step.items.push(item),
            false => step.has_hidden_parts = true,
        }
    }
    Ok(step)
}

async fn read_batch_leases(
    viewer: &mut Viewer<'_>,
    after: &[u8],
    is_wanted: &(dyn Fn(&Item) -> bool + Sync),
) -> Result<Step> {
    let (ids, mut step) = Step::of_keys(viewer, &lease::keys::record_key(""), after).await?;
    viewer.txn.prefetch(ids.iter().map(|id| lease::keys::record_key(id)).collect()).await?;
    for id in ids {
        let Some(found) = lease::store::get(&mut viewer.txn, &id).await? else { continue };
        let folder = format!("sys/leases/lookup/{}/", lease::path_of(&id));
        let revocation = Some(("sys/leases/revoke".into(), json!({ "lease_id": id })));
        let item = Item { kind: "lease", name: id, revocation, entities: found.entities, ..Item::default() };
        if !is_wanted(&item) {
            continue;
        }
        match viewer.may_list(&folder).await? {
            true => step.items.push(item),
            false => step.has_hidden_parts = true,
        }
    }
    Ok(step)
}

async fn read_credentials(
    viewer: &mut Viewer<'_>,
    mount: &Mount,
    source: &CredentialSource,
    after: &[u8],
) -> Result<Step> {
    let (names, mut step) = match source.start.ends_with('/') {
        true => Step::in_mount(viewer, mount, source.start, after).await?,
        false => (vec![String::new()], Step { examined: 1, ..Step::default() }),
    };
    if !names.is_empty() && !viewer.acl.allows_any_below(&mount.path) {
        return Ok(Step::hidden());
    }
    let mut view = MountView::new(&mut viewer.txn, mount.namespace, &mount.uuid);
    let needs_roles = source.kind == CredentialKind::SecretId && !names.is_empty();
    let roles = if needs_roles { role_names(&mut view).await? } else { BTreeMap::new() };
    let mut credentials = Vec::new();
    for name in names {
        credentials.extend((source.read)(&mut view, &format!("{}{name}", source.start), &roles).await?);
    }
    let kind = match source.kind {
        CredentialKind::Authority => "CA",
        CredentialKind::Certificate => "certificate",
        CredentialKind::SecretId => "secret ID",
    };
    for credential in credentials {
        let folder = format!("{}{}", mount.path, credential.folder);
        if !viewer.may_list(&folder).await? {
            step.has_hidden_parts = true;
            continue;
        }
        step.items.push(Item {
            kind,
            name: format!("{folder}{}", credential.name),
            label: credential.label,
            expires: credential.expires,
            creator: credential.creator,
            revocation: credential.revocation.map(|(path, fields)| (format!("{}{path}", mount.path), fields)),
            ..Item::default()
        });
    }
    Ok(step)
}

/// See [`holdfast_backend::objects::StoredRecord::role_names`].
async fn role_names(view: &mut MountView<'_>) -> Result<BTreeMap<String, String>> {
    #[derive(serde::Deserialize)]
    struct Identified {
        uuid: String,
    }
    let (mut names, mut after) = (BTreeMap::new(), String::new());
    while let page = view.records("role/", &after, STEP).await?
        && let Some((last, _)) = page.last()
    {
        after.clone_from(last);
        for (name, stored) in page {
            names.insert(record::decode::<Identified>(&name, &stored)?.uuid, name);
        }
    }
    Ok(names)
}
