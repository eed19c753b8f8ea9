//! `sys/capabilities`, `-self` and `-accessor`: the capabilities of a token on paths.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Map, json};

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, HandlerFunctions, serve, update};
use crate::api::path_case;
use crate::api::path_target::is_other_name_denied;
use crate::request::authenticate::ValidToken;
use crate::request::authorize::{merge_names, mount_aliases};
use crate::request::source_entities::SourceEntities;
use holdfast_backend::logical::endpoint::OperationHandler;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Operation, Request, Response, Result};
use holdfast_backend::policy::aliases::{find_ancestor_denial, find_primary_denial};
use holdfast_backend::policy::{Acl, Capability};
use holdfast_backend::token::Entry;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_node::identity::resolve::Identity;
use holdfast_node::namespace::Namespace;
use holdfast_node::state::UnsealedKeys;
use holdfast_node::token_store;

/// Number of paths that are checked before other tasks get their turn. Each check may try all patterns of the token.
const PATHS_AT_ONCE: usize = 16;

pub(crate) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "capabilities",
        about: "Capabilities of a token on the given paths.",
        fields: &[
            PATHS,
            PATH,
            Field::new("token", FieldKind::Text, "The token.").required_with(INVALID_TOKEN).secret().trimmed(),
        ],
        verbs: &capability_operations(serve!(read_for_token)),
    },
    Endpoint {
        path: "capabilities-accessor",
        about: "Capabilities of the token with this accessor on the given paths.",
        fields: &[PATHS, PATH, Field::new("accessor", FieldKind::Text, "Accessor of the token.").required().trimmed()],
        verbs: &capability_operations(serve!(read_for_accessor)),
    },
    Endpoint {
        path: "capabilities-self",
        about: "Capabilities of the caller's token on the given paths.",
        fields: &[PATHS, PATH, Field::new("token", FieldKind::Text, "Ignored: the caller's token is always used.")],
        verbs: &capability_operations(serve!(read_for_caller)),
    },
];

const fn capability_operations(serve: HandlerFunctions) -> [OperationHandler<HandlerFunctions>; 1] {
    [update("Returns the capabilities on each path; if there is only one path, also under \"capabilities\".", serve)
        .in_namespaces()
        .with_response_fields(CAPABILITIES)
        .any_node()
        .with_top_level_data()]
}

const CAPABILITIES: &[Field] = &[
    Field::new("capabilities", FieldKind::List, "Capabilities as in policies, or only root, or only deny."),
    Field::new("*", FieldKind::Any, "The capabilities on this path."),
];

const PATHS: Field = Field::new("paths", FieldKind::List, "The paths, without /v1/.");
const PATH: Field = Field::new("path", FieldKind::List, "Older name of \"paths\".");

async fn read_for_caller(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let paths = requested_paths(context.request)?;
    let caller = context.authorized.caller()?;
    build_response(core, context, &paths, &caller.entry, &caller.sources).await
}

async fn read_for_accessor(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let accessor = context.request.required_text("accessor")?;
    let paths = requested_paths(context.request)?;
    let found = token_store::find_by_accessor(context.txn, &context.unsealed.secrets.salt, &accessor).await?;
    let (hash, _) = found.ok_or_else(|| Error::invalid("1 error occurred:\n\t* invalid accessor\n\n"))?;
    let ValidToken { entry, sources, .. } =
        core.access.valid_token_by_hash(context.unsealed, context.txn, &hash).await?.ok_or_else(invalid_token)?;
    build_response(core, context, &paths, &entry, &sources).await
}

async fn read_for_token(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let paths = requested_paths(context.request)?;
    let id = context.request.text("token")?.unwrap_or_default();
    let ValidToken { entry, sources, .. } =
        core.access.valid_token_by_id(context.unsealed, context.txn, &id).await?.ok_or_else(invalid_token)?;
    // The policies of a token from above or beside are none of the caller's business.
    let namespace = core.mounts.namespaces.require(context.unsealed, NamespaceId::new(entry.namespace)).await?;
    if !namespace.is_within(context.authorized.caller()?.granting_namespace()) {
        return Err(invalid_token());
    }
    build_response(core, context, &paths, &entry, &sources).await
}

const INVALID_TOKEN: &str = "1 error occurred:\n\t* invalid token\n\n";

fn invalid_token() -> Error {
    Error::invalid(INVALID_TOKEN)
}

fn requested_paths(request: &Request) -> Result<Vec<String>> {
    let paths = match (request.list("paths")?.filter(|paths| !paths.is_empty()), request.list("path")?) {
        (Some(paths), _) | (None, Some(paths)) if !paths.is_empty() => paths,
        _ => return Err(Error::invalid("paths must be supplied")),
    };
    match paths.iter().any(String::is_empty) {
        true => Err(Error::invalid("1 error occurred:\n\t* missing path\n\n")),
        false => Ok(paths),
    }
}

async fn build_response(
    core: &Core,
    context: &mut EndpointContext<'_>,
    paths: &[String],
    entry: &Entry,
    sources: &SourceEntities,
) -> Result<Response> {
    let EndpointContext { unsealed, ref mut txn, authorized, .. } = *context;
    let identity = core.access.token_identity(unsealed, txn, entry, sources).await?.ok_or_else(invalid_token)?;
    let (own, policies) = (NamespaceId::new(entry.namespace), merge_names(&entry.policies, &identity.policies));
    let acl_here = core.access.acl_in(unsealed, own, &authorized.namespace, &policies, &identity).await?;
    let (mut data, mut refusals) = (Map::new(), BTreeMap::<u32, bool>::new());
    for (index, given) in paths.iter().enumerate() {
        if (index + 1).is_multiple_of(PATHS_AT_ONCE) {
            tokio::task::yield_now().await;
        }
        // Paths that users copy from a browser begin with a slash.
        let path = given.trim_start_matches('/');
        let (namespace, path) = core.mounts.split_path(unsealed, authorized.namespace.clone(), path).await?;
        let acl = match namespace.id() == authorized.namespace.id() {
            true => Arc::clone(&acl_here),
            false => core.access.acl_in(unsealed, own, &namespace, &policies, &identity).await?,
        };
        let router = core.mounts.table_of(unsealed, namespace.id()).await?;
        let (caseless, aliases, has_denied_name) = match router.route(path) {
            Some((found, rest)) => {
                let contract = path_case::find_contract(core, path, &found.record, rest);
                let caseless = path_case::caseless_segments(&core.mounts, txn, contract, &found.record, rest).await?;
                let read = Request { operation: Operation::Read, ..Request::internal(path) };
                let is_denied = Box::pin(is_other_name_denied(core, txn, &acl, (&found.record, rest), &read)).await?;
                (caseless, mount_aliases(&core.mounts, &found.record), is_denied)
            }
            None => Default::default(),
        };
        let is_refused = match refusals.get(&namespace.id().number()) {
            Some(known) => *known,
            None => lacks_second_factor(core, unsealed, &namespace, entry, &identity).await?,
        };
        refusals.insert(namespace.id().number(), is_refused);
        let is_denied = is_refused
            || has_denied_name
            || find_primary_denial(&acl, aliases, Operation::List, path, &caseless).is_some();
        let capabilities = if is_denied { Vec::new() } else { usable_capabilities(&acl, path, &caseless) };
        let capabilities = if capabilities.is_empty() { json!(["deny"]) } else { json!(capabilities) };
        if paths.len() == 1 {
            data.insert("capabilities".into(), capabilities.clone());
        }
        data.insert(given.clone(), capabilities);
    }
    Ok(Response { data: Some(data), ..Response::default() }.with_top_level_data())
}

/// Returns the capabilities at a path, without those that the rules for a namespace above take away.
fn usable_capabilities(acl: &Acl, path: &str, caseless: &[usize]) -> Vec<&'static str> {
    use Operation::{Create, Delete, List, Patch, Read, Scan, Update};
    let (rules, spelled) = acl.ignoring_case(path, caseless);
    let mut names = rules.capabilities(&spelled);
    for operation in [Create, Delete, List, Patch, Read, Scan, Update] {
        if let Some(rule) = find_ancestor_denial(acl, operation, path, caseless, false, &|_| true) {
            let lost = Capability::for_operation(operation).map(Capability::name);
            names.retain(|name| Some(*name) != lost && !rule.capabilities.has(Capability::Deny));
        }
    }
    names
}

/// Returns whether an enforcement refuses all requests of a member from above in this namespace.
async fn lacks_second_factor(
    core: &Core,
    unsealed: &UnsealedKeys,
    namespace: &Namespace,
    entry: &Entry,
    identity: &Identity,
) -> Result<bool> {
    let home = NamespaceId::new(entry.namespace);
    if home == namespace.id() || entry.is_root() {
        return Ok(false);
    }
    let mut reads = core.state.begin_in(unsealed, namespace.id());
    let lower = core.access.entities.load_lower_groups(unsealed, &mut reads, home, namespace, identity).await?;
    match core.check_lower_enforcements(unsealed, &mut reads, &lower).await {
        Err(Error::Forbidden(_)) => Ok(true),
        checked => checked.map(|()| false),
    }
}
