//! `sys/internal/ui/*`, with which clients find mounts, and `sys/internal/inspect/router/*`.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde_json::{Map, Value, json};

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, Subject, read, serve};
use crate::api::sys::mounts::PLACED;
use crate::api::sys::mounts::show_mounts;
use crate::request::authorize::AuthorizedRequest;
use crate::request::record_sizes::charge_shown_mount;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, RawBody, Request, Response, Result, envelope};
use holdfast_base::records::schema;
use holdfast_node::mounts::table::{Mount, MountClass, Router, TuneValue, uuid_text};

const CLASSES: [(&str, MountClass); 2] = [("auth", MountClass::Auth), ("secret", MountClass::Secret)];

const UNSHARED_LIST_BYTES_MAX: usize = 16 * 1024;

const TABLES: &[Field] = &[
    Field::new("auth", FieldKind::Any, "Mounts of auth methods by path."),
    Field::new("secret", FieldKind::Any, "Mounts of secret engines by path."),
];

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "internal/ui/mounts",
        about: "Mounts that the caller may use, and mounts that are visible to everybody.",
        fields: &[],
        verbs: &[read("Returns the mounts.", serve!(list_mounts, anonymous(WithoutToken) = list_public_mounts))
            .in_namespaces()
            .with_response_fields(TABLES)
            .without_authentication()],
    },
    Endpoint {
        path: "internal/ui/mounts/{path...}",
        about: "The mount that serves a path, if the caller may use it.",
        fields: &[Field::new("path", FieldKind::Text, "Any path that the mount serves.")],
        verbs: &[read("Returns the mount.", serve!(read_mount))
            .in_namespaces()
            .acts_on(Subject::Mount)
            .with_response_fields(PLACED)
            .any_token()
            .any_node()],
    },
    Endpoint {
        path: "internal/ui/resultant-acl",
        about: "Combined capabilities from all policies of the caller's token.",
        fields: &[],
        verbs: &[read("Returns the paths and their capabilities.", serve!(resultant_acl))
            .in_namespaces()
            .with_response_fields(ACL)
            .any_node()],
    },
    Endpoint {
        path: "internal/ui/namespaces",
        about: "Child namespaces in which the caller may do something.",
        fields: &[],
        verbs: &[read("Returns their names in `keys`, if there are any.", serve!(list_namespaces))
            .in_namespaces()
            .any_token()],
    },
    Endpoint {
        path: "internal/inspect/router/{tag}",
        about: "All mounts and the location of their data, to find errors.",
        fields: &[Field::new(
            "tag",
            FieldKind::Text,
            "`root` or `storage`; `uuid` and `accessor` omit the location of the data.",
        )
        .one_of(&["root", "storage", "uuid", "accessor"])],
        verbs: &[read("Returns the list of mounts in a field with the name of the tag.", serve!(inspect_router))],
    },
];

const ACL: &[Field] = &[
    Field::new("root", FieldKind::Flag, "Whether everything is allowed."),
    Field::new("exact_paths", FieldKind::Any, "Capabilities on exact paths."),
    Field::new("glob_paths", FieldKind::Any, "Capabilities on all paths with a prefix."),
];

/// Each path begins with the whole path of the request's namespace, as in OpenBao.
async fn resultant_acl(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (mut shown, prefix) = (context.authorized.acl.to_resultant_acl_json(), context.authorized.namespace.path());
    for field in ["exact_paths", "glob_paths"] {
        if let Some(Value::Object(rules)) = shown.get_mut(field) {
            *rules = std::mem::take(rules).into_iter().map(|(path, rule)| (format!("{prefix}{path}"), rule)).collect();
        }
    }
    Ok(Response::data(shown))
}

async fn list_namespaces(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    /// Number of names that are checked before other tasks get their turn.
    const NAMES_AT_ONCE: usize = 64;
    let (authorized, mut after, mut visible) = (context.authorized, String::new(), Vec::new());
    let caller = authorized.caller()?;
    let lower = core.lower_policies(context.unsealed, caller.namespace(), &caller.identity).await?;
    let with_groups: BTreeSet<&str> = lower
        .by_namespace
        .iter()
        .filter_map(|(namespace, _)| namespace.path_from(authorized.namespace.id())?.split_inclusive('/').next())
        .collect();
    loop {
        let names = core.mounts.namespaces.child_names(context.namespace(), &after, NAMES_AT_ONCE).await?;
        let Some(last) = names.last() else { break };
        after.clone_from(last);
        visible.extend(
            names
                .into_iter()
                .filter(|name| with_groups.contains(name.as_str()) || authorized.acl.allows_any_below(name)),
        );
        tokio::task::yield_now().await;
    }
    let data = if visible.is_empty() { json!({}) } else { json!({ "keys": visible }) };
    let warnings = lower.warning().into_iter().collect();
    Ok(Response { warnings, mount_type: authorized.mount.api_type(), ..Response::data(data) })
}

async fn list_mounts(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let router = core.mounts.table_of(context.unsealed, context.namespace()).await?;
    visible_mounts(&router, Some(context.authorized)).await
}

async fn list_public_mounts(core: &Core, request: &Request) -> Result<Response> {
    let unsealed = core.node.require_unsealed_active().await?;
    let namespace = core.unlocked_namespace(&unsealed, request).await?;
    let router = core.mounts.table_of(&unsealed, namespace.id()).await?;
    // The memory limit of its tenant covers the list of a child.
    if namespace.id().is_root()
        && let Some(body) = router.public_list.get_or_init(|| large_public_list(&router))
    {
        let raw = RawBody { content_type: "application/json", body: body.clone(), status: 200 };
        return Ok(Response { raw: Some(raw), ..Response::default() });
    }
    visible_mounts(&router, None).await
}

/// Returns the body that all requests without a token share, so that their number cannot fill the memory. It has no request
/// id, so a small list is left to each request.
fn large_public_list(router: &Router) -> Option<Bytes> {
    let table = |class| {
        let mounts = visible_of_class(router, class, None);
        Map::from_iter(mounts.map(|mount| (mount.api_path().to_string(), mount.to_public_json())))
    };
    let tables = CLASSES.into_iter().map(|(name, class)| (name.to_string(), table(class).into())).collect();
    let body = envelope::render(&Response { data: Some(tables), ..Response::default() }, "");
    (body.len() > UNSHARED_LIST_BYTES_MAX).then(|| body.into())
}

fn visible_of_class<'a>(
    router: &'a Router,
    class: MountClass,
    authorized: Option<&AuthorizedRequest>,
) -> impl Iterator<Item = &'a Mount> {
    router.all(class).map(|found| &*found.record).filter(move |mount| is_visible(mount, authorized))
}

/// Returns the mounts that the caller may use, and those with `listing_visibility` set to `unauth`.
async fn visible_mounts(router: &Router, authorized: Option<&AuthorizedRequest>) -> Result<Response> {
    let show = if authorized.is_some() { Mount::to_json } else { Mount::to_public_json };
    let mut tables = Map::new();
    for (name, class) in CLASSES {
        let mounts = visible_of_class(router, class, authorized).collect();
        tables.insert(name.into(), show_mounts(mounts, show).await?.into());
    }
    Ok(Response { data: Some(tables), ..Response::default() })
}

async fn inspect_router(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (router, tag) = (core.mounts.table_of(context.unsealed, context.namespace()).await?, context.param());
    let with_data = match tag {
        "root" | "storage" => true,
        "uuid" | "accessor" => false,
        _ => return Err(crate::api::sys::unsupported_path()),
    };
    let shown = |mount: &Mount| {
        let mut shown = json!({
            "accessor": mount.accessor,
            "mount_namespace": "",
            "mount_path": mount.api_path(),
            "mount_type": mount.kind,
            "uuid": uuid_text(&mount.uuid),
        });
        if with_data {
            shown["storage_prefix"] = hex::encode(schema::mount_prefix(mount.namespace, &mount.uuid)).into();
            shown["tainted"] = false.into();
        }
        shown
    };
    let mounts = [MountClass::Secret, MountClass::Auth].into_iter().flat_map(|class| router.all(class));
    Ok(Response::data(json!({ tag: mounts.map(|found| shown(&found.record)).collect::<Vec<_>>() })))
}

/// Returns whether the caller may see the mount.
pub(super) fn is_visible(mount: &Mount, authorized: Option<&AuthorizedRequest>) -> bool {
    mount.tune.get("listing_visibility") == Some(&TuneValue::Text("unauth".into()))
        || authorized.is_some_and(|authorized| authorized.acl.allows_any_below(&mount.path))
}

async fn read_mount(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (authorized, path) = (context.authorized, context.param());
    let router = core.mounts.table_of(context.unsealed, context.namespace()).await?;
    // Clients compare the answer with their own path, which is relative to their header.
    let prefix = context.request.namespace_below_header();
    let denied = || {
        let path = format!("{prefix}{}/", path.trim_end_matches('/'));
        let text = "preflight capability check returned 403, please ensure client's policies grant access to path";
        Error::Forbidden(format!("{text} \"{path}\""))
    };
    let (found, _) = router.route(path).ok_or_else(denied)?;
    if !authorized.acl.allows_any_below(&found.record.path) {
        return Err(denied());
    }
    charge_shown_mount(&found.record).await?;
    let (mut shown, bounds) =
        (found.record.to_json(), core.mounts.lease_bounds_in_tenant(context.unsealed, &found.record).await?);
    shown["config"]["default_lease_ttl"] = bounds.default.as_secs().into();
    shown["config"]["max_lease_ttl"] = bounds.max.as_secs().into();
    shown["path"] = format!("{prefix}{}", found.record.api_path()).into();
    Ok(Response::data(shown))
}
