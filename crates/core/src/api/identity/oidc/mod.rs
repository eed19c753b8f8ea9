//! `identity/oidc/*`: signed tokens that prove a caller's identity to other systems (OpenID Connect), and the keys that
//! verify them.

#[cfg(not(madsim))]
pub mod import;
mod keys;
mod provider;
mod routes;
pub(crate) mod template;
mod tokens;

use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::Core;
use crate::api::endpoint::EndpointContext;
use crate::api::identity::oidc::keys::find_key;
use crate::api::identity::optional_text;
use crate::request::oidc_references;
use holdfast_backend::logical::{Error, Operation, Response, Result};
use holdfast_backend::reference_index::ReferenceIndex;
use holdfast_backend::{MountTxn, json};
use holdfast_base::url::UrlParts;
use holdfast_node::mounts::table::Mount;
use holdfast_node::mounts::view::MountView;
use holdfast_node::unseal::response_without_envelope;
use holdfast_outbound::percent_encode;
use holdfast_raft::barrier::BarrierTxn;

pub(super) use provider::ENDPOINTS as PROVIDER_ENDPOINTS;
pub(super) use routes::ENDPOINTS;

const CONFIG: &str = "oidc/config";
const ROLES: &str = oidc_references::ROLES.records;

/// Objects that exist without a record.
const BUILT_IN: [&str; 3] = ["oidc/key/default", "oidc/provider/default", "oidc/assignment/allow_all"];

/// An issuer speaks only for its own entities. Names repeat between namespaces, and a tenant's templates and clients must
/// not get the metadata of an entity from above.
const FOREIGN_ENTITY: &str = "the token's entity is of another namespace: log in at the issuer's namespace";

/// An error names at most this many objects that use another.
const NAMED_USERS_MAX: usize = 5;

/// Default TTL of tokens and of keys.
const DAY: Duration = Duration::from_secs(24 * 3600);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Config {
    issuer: String,
}

/// Properties of the identity tokens that a role creates.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Role {
    key: String,
    client_id: String,
    template: String,
    ttl: Duration,
}

/// Returns whether the object that a write names exists. The path of each object is also the key of its record.
pub(crate) async fn object_exists(txn: &mut BarrierTxn, mount: &Mount, path: &str) -> Result<bool> {
    Ok(BUILT_IN.contains(&path) || MountView::new(txn, mount.namespace, &mount.uuid).get(path).await?.is_some())
}

/// Returns the names in a folder. Unlike a list, this makes the commit fail if another request adds a name
/// meanwhile, so a write may depend on it.
pub(crate) async fn list_in_read_set(context: &mut EndpointContext<'_>, folder: &str) -> Result<Vec<String>> {
    match context.request.operation == Operation::Read {
        true => context.mount_view().list(folder, "", usize::MAX).await,
        false => context.mount_view().list_checked(folder).await,
    }
}

/// Stores an object that uses others under the name in the path.
async fn write_indexed(
    context: &mut EndpointContext<'_>,
    index: &ReferenceIndex,
    object: &(impl Serialize + Sync),
) -> Result<()> {
    let name = context.param();
    index.store(&mut context.mount_view(), name, Some(&json::encode(object))).await
}

async fn delete_indexed(context: &mut EndpointContext<'_>, index: &ReferenceIndex) -> Result<Response> {
    let name = context.param();
    index.store(&mut context.mount_view(), name, None).await.map(|()| Response::empty())
}

/// Returns the first names of the `chosen` objects of an index that use the object in the path, for an error. `kind` is the
/// start of its target.
async fn select_users<T: DeserializeOwned>(
    context: &mut EndpointContext<'_>,
    index: &ReferenceIndex,
    kind: &str,
    chosen: impl Fn(T) -> bool + Sync,
) -> Result<Vec<String>> {
    let (target, mut users) = (format!("{kind}{}", context.param()), Vec::new());
    let select = |name: String, stored: &[u8]| {
        if chosen(json::decode(index.records, stored)?) {
            users.push(if users.len() < NAMED_USERS_MAX { name } else { "and others".into() });
        }
        Ok(users.len() <= NAMED_USERS_MAX)
    };
    index.for_each(&mut context.mount_view(), &target, select).await?;
    Ok(users)
}

pub(crate) async fn read_config(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let config: Config = json::get(&mut context.mount_view(), CONFIG).await?.unwrap_or_default();
    Ok(Response::data(json!({ "issuer": config.issuer })))
}

pub(crate) async fn delete_role(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    delete_indexed(context, &oidc_references::ROLES).await
}

pub(crate) async fn read_discovery(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let issuer = issuer_url(core, context).await?;
    Ok(response_without_envelope(json!({
        "issuer": issuer,
        "jwks_uri": format!("{issuer}/.well-known/keys"),
        "response_types_supported": ["id_token"],
        "subject_types_supported": ["public"],
        "id_token_signing_alg_values_supported": keys::ALGORITHMS,
    })))
}

pub(crate) async fn list_public_keys(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let names = keys::key_names(context).await?;
    keys::key_set_response(core, context, names).await
}

pub(crate) async fn list_names(_: &Core, context: &mut EndpointContext<'_>, folder: &str) -> Result<Response> {
    let list_folder = context.mount_view().list(folder, "", usize::MAX).await?;
    if list_folder.is_empty() { Err(Error::Absent) } else { Ok(Response::keys(list_folder)) }
}

/// Returns the `iss` claim of tokens: the URL below which verifiers find the keys.
async fn issuer_url(core: &Core, context: &mut EndpointContext<'_>) -> Result<String> {
    let config: Config = json::get(&mut context.mount_view(), CONFIG).await?.unwrap_or_default();
    let own = || core.settings.node.api_addr.trim_end_matches('/').to_string();
    let host = if config.issuer.is_empty() { own() } else { config.issuer };
    Ok(format!("{host}/v1/{}", url_path(context)))
}

/// Returns the path of these endpoints with their namespace, because verifiers and browsers send no header.
fn url_path(context: &EndpointContext<'_>) -> String {
    let names: Vec<String> = context.authorized.namespace.path().split('/').map(percent_encode).collect();
    format!("{}identity/oidc", names.join("/"))
}

pub(crate) async fn write_config(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let Some(given) = context.request.text("issuer")? else { return Ok(Response::empty()) };
    let issuer = parse_issuer(&given)?;
    let response = match issuer.is_empty() {
        true => Response::empty(),
        false => Response::empty()
            .warn("Systems that verify these tokens must be able to reach this server at the issuer's address."),
    };
    json::put(&mut context.mount_view(), CONFIG, &Config { issuer });
    Ok(response)
}

pub(crate) async fn read_role(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let role = find_role(context).await?.ok_or(Error::Absent)?;
    Ok(Response::data(json!({
        "client_id": role.client_id, "key": role.key, "template": role.template, "ttl": role.ttl.as_secs(),
    })))
}

async fn find_role(context: &mut EndpointContext<'_>) -> Result<Option<Role>> {
    let place = format!("{ROLES}{}", context.param());
    json::get(&mut context.mount_view(), &place).await
}

pub(crate) async fn write_role(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let found = find_role(context).await?;
    let mut role =
        found.unwrap_or_else(|| Role { ttl: DAY, client_id: core.runtime.entropy.base62(26), ..Role::default() });
    role.key = optional_text(context, "key")?.unwrap_or(role.key);
    role.client_id = optional_text(context, "client_id")?.unwrap_or(role.client_id);
    role.ttl = context.request.duration("ttl")?.unwrap_or(role.ttl);
    if let Some(given) = context.request.text("template")? {
        role.template = template::parse_template(&given)?;
    }
    if role.key.is_empty() {
        return Err(Error::invalid("the key parameter is required"));
    }
    let key = find_key(context, &role.key.clone()).await?;
    let key = key.ok_or_else(|| Error::invalid(format!("cannot find key {:?}", role.key)))?;
    if role.ttl > key.verification_ttl {
        return Err(Error::invalid(
            "a role's token ttl cannot be longer than the verification_ttl of the key it references",
        ));
    }
    write_indexed(context, &oidc_references::ROLES, &role).await?;
    Ok(Response::empty())
}

/// Checks an issuer: scheme and host at which other systems reach this server. Empty means the server's own address.
fn parse_issuer(given: &str) -> Result<String> {
    let issuer = given.trim_end_matches('/').to_string();
    let host = UrlParts::split_http(&issuer).filter(|url| url.after_authority.is_empty()).map(|url| url.authority);
    let is_host = |host: &str| !host.is_empty() && !host.contains(['@', ' ']);
    match issuer.is_empty() || host.is_some_and(is_host) {
        true => Ok(issuer),
        false => Err(Error::field(
            "issuer",
            "expected a scheme, a host and optionally a port, such as https://vault.example:8200",
        )),
    }
}
