//! `identity/oidc/provider/*`: users log in to other applications through this server (OpenID Connect, authorization
//! code flow). A client is such an application, an assignment lists its allowed entities and groups, and a scope is a
//! set of claims that it may request.

mod access_token;
mod flow;
#[cfg(not(madsim))]
pub(super) mod import;
mod routes;

use std::collections::BTreeSet;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::Core;
use crate::api::endpoint::EndpointContext;
use crate::api::identity::oidc::keys::{key_set_response, load_key_or_default};
use crate::api::identity::oidc::{
    DAY, delete_indexed, list_in_read_set, parse_issuer, select_users, template, url_path, write_indexed,
};
use crate::api::identity::optional_text;
use crate::request::oidc_references::{self, ASSIGNMENT, KEY, SCOPE};
use holdfast_backend::logical::list_page::ListPage;
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::{MountTxn, json as record};
use holdfast_node::identity::resolve::Identity;
use holdfast_node::unseal::response_without_envelope;

pub(crate) use routes::ENDPOINTS;

const PROVIDERS: &str = oidc_references::PROVIDERS.records;
const CLIENTS: &str = oidc_references::CLIENTS.records;
/// Index from client ids to client names.
const CLIENT_IDS: &str = "oidc/client-id/";
const ASSIGNMENTS: &str = "oidc/assignment/";
const SCOPES: &str = "oidc/scope/";

/// Name of the provider that always exists, and of the default key of clients.
pub(super) const DEFAULT: &str = "default";

/// Name of the built-in assignment, which includes all users.
const EVERYBODY: &str = "allow_all";

/// The scope that every request must have.
const OPENID: &str = "openid";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Provider {
    /// Scheme and host; empty for the server's own address.
    issuer: String,
    allowed_client_ids: Vec<String>,
    scopes_supported: Vec<String>,
}

impl Provider {
    fn allows(&self, client_id: &str) -> bool {
        self.allowed_client_ids.iter().any(|allowed| allowed == "*" || allowed == client_id)
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Client {
    id: String,
    /// Client secret; empty for a public client.
    secret: String,
    is_public: bool,
    key: String,
    redirect_uris: Vec<String>,
    assignments: Vec<String>,
    id_token_ttl: Duration,
    access_token_ttl: Duration,
}

impl Client {
    fn to_json(&self) -> Value {
        json!({
            "access_token_ttl": self.access_token_ttl.as_secs(),
            "assignments": self.assignments,
            "client_id": self.id,
            "client_type": if self.is_public { "public" } else { "confidential" },
            "id_token_ttl": self.id_token_ttl.as_secs(),
            "key": self.key,
            "redirect_uris": self.redirect_uris,
        })
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Assignment {
    entity_ids: Vec<String>,
    group_ids: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Scope {
    template: String,
    description: String,
}

pub(super) async fn read_provider(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let provider = find_provider(context, context.param()).await?.ok_or(Error::Absent)?;
    Ok(Response::data(provider_to_json(core, context, context.param(), &provider)))
}

pub(super) async fn delete_provider(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    match context.param() {
        DEFAULT => Err(Error::invalid("the provider \"default\" cannot be deleted")),
        _ => delete_indexed(context, &oidc_references::PROVIDERS).await,
    }
}

pub(super) async fn list_clients(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (after, mut page) = (context.list_position, ListPage::default());
    for name in list_in_read_set(context, CLIENTS).await? {
        if name.as_str() > after
            && let Some(client) = read_record::<Client>(context, CLIENTS, &name).await?
        {
            page.push(&name, client.to_json());
        }
        if page.is_full() {
            return page.continue_at(&name);
        }
    }
    page.finish(false)
}

pub(super) async fn read_client(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let client: Client = read_record(context, CLIENTS, context.param()).await?.ok_or(Error::Absent)?;
    let mut shown = client.to_json();
    if !client.is_public {
        shown["client_secret"] = client.secret.into();
    }
    Ok(Response::data(shown))
}

pub(super) async fn delete_client(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    if let Some(client) = read_record::<Client>(context, CLIENTS, context.param()).await? {
        context.mount_view().delete(&format!("{CLIENT_IDS}{}", client.id));
    }
    delete_indexed(context, &oidc_references::CLIENTS).await
}

pub(super) async fn list_assignments(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let mut names = context.mount_view().list(ASSIGNMENTS, "", usize::MAX).await?;
    names.push(EVERYBODY.into());
    names.sort();
    Ok(Response::keys(names))
}

pub(super) async fn read_assignment(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let assignment = find_assignment(context, context.param()).await?.ok_or(Error::Absent)?;
    Ok(Response::data(json!({ "entity_ids": assignment.entity_ids, "group_ids": assignment.group_ids })))
}

pub(super) async fn delete_assignment(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    check_not_builtin(context)?;
    let users = select_users(context, &oidc_references::CLIENTS, ASSIGNMENT, |_: Client| true).await?;
    check_unused("assignment", context.param(), "clients", users)?;
    Ok(delete_record(context, ASSIGNMENTS))
}

/// Refuses changes of the built-in assignment.
fn check_not_builtin(context: &EndpointContext<'_>) -> Result<()> {
    match context.param() {
        EVERYBODY => Err(Error::invalid(format!("the assignment {EVERYBODY:?} cannot be changed"))),
        _ => Ok(()),
    }
}

pub(super) async fn read_scope(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let scope: Scope = read_record(context, SCOPES, context.param()).await?.ok_or(Error::Absent)?;
    Ok(Response::data(json!({ "description": scope.description, "template": scope.template })))
}

async fn read_record<T: DeserializeOwned>(
    context: &mut EndpointContext<'_>,
    folder: &str,
    name: &str,
) -> Result<Option<T>> {
    record::get(&mut context.mount_view(), &format!("{folder}{name}")).await
}

/// Stores an object under the name in the path.
fn write_record<T: Serialize>(context: &mut EndpointContext<'_>, folder: &str, value: &T) {
    let place = format!("{folder}{}", context.param());
    record::put(&mut context.mount_view(), &place, value);
}

/// Deletes the object with the name in the path.
fn delete_record(context: &mut EndpointContext<'_>, folder: &str) -> Response {
    let place = format!("{folder}{}", context.param());
    context.mount_view().delete(&place);
    Response::empty()
}

async fn find_provider(context: &mut EndpointContext<'_>, name: &str) -> Result<Option<Provider>> {
    let found = read_record(context, PROVIDERS, name).await?;
    let for_all = || Provider { allowed_client_ids: vec!["*".into()], ..Provider::default() };
    Ok(found.or_else(|| (name == DEFAULT).then(for_all)))
}

async fn find_assignment(context: &mut EndpointContext<'_>, name: &str) -> Result<Option<Assignment>> {
    match name {
        EVERYBODY => Ok(Some(Assignment { entity_ids: vec!["*".into()], group_ids: vec!["*".into()] })),
        name => read_record(context, ASSIGNMENTS, name).await,
    }
}

/// Returns the client with this id.
async fn client_by_id(context: &mut EndpointContext<'_>, id: &str) -> Result<Option<Client>> {
    match read_record::<String>(context, CLIENT_IDS, id).await? {
        // A rollback of an earlier release may have left the ids of replaced clients in the index.
        Some(name) => Ok(read_record::<Client>(context, CLIENTS, &name).await?.filter(|client| client.id == id)),
        None => Ok(None),
    }
}

/// Refuses to delete a key that signs the tokens of a client.
pub(super) async fn check_key_unused(context: &mut EndpointContext<'_>) -> Result<()> {
    let users = select_users(context, &oidc_references::CLIENTS, KEY, |_: Client| true).await?;
    check_unused("key", context.param(), "clients", users)
}

/// Returns the clients of the request's key whose tokens live longer than `ttl`.
pub(super) async fn clients_of_key(context: &mut EndpointContext<'_>, ttl: Duration) -> Result<Vec<String>> {
    select_users(context, &oidc_references::CLIENTS, KEY, |client: Client| client.id_token_ttl > ttl).await
}

/// Returns the scheme and host at which applications reach the server.
fn provider_host(core: &Core, provider: &Provider) -> String {
    match provider.issuer.is_empty() {
        true => core.settings.node.api_addr.trim_end_matches('/').to_string(),
        false => provider.issuer.clone(),
    }
}

fn provider_issuer(core: &Core, context: &EndpointContext<'_>, name: &str, provider: &Provider) -> String {
    format!("{}/v1/{}/provider/{name}", provider_host(core, provider), url_path(context))
}

fn provider_to_json(core: &Core, context: &EndpointContext<'_>, name: &str, provider: &Provider) -> Value {
    json!({
        "allowed_client_ids": provider.allowed_client_ids,
        "issuer": provider_issuer(core, context, name, provider),
        "scopes_supported": provider.scopes_supported,
    })
}

pub(super) async fn list_providers(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let client = optional_text(context, "allowed_client_id")?;
    let mut names: BTreeSet<String> = context.mount_view().list(PROVIDERS, "", usize::MAX).await?.into_iter().collect();
    names.insert(DEFAULT.into());
    names.retain(|name| name.as_str() > context.list_position);
    let mut page = ListPage::default();
    for name in names {
        let Some(provider) = find_provider(context, &name).await? else { continue };
        if client.as_ref().is_none_or(|client| provider.allows(client)) {
            page.push(&name, provider_to_json(core, context, &name, &provider));
        }
        if page.is_full() {
            return page.continue_at(&name);
        }
    }
    page.finish(false)
}

pub(super) async fn write_provider(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let mut provider = find_provider(context, context.param()).await?.unwrap_or_default();
    if let Some(issuer) = context.request.text("issuer")? {
        provider.issuer = parse_issuer(&issuer)?;
    }
    provider.allowed_client_ids = context.request.list("allowed_client_ids")?.unwrap_or(provider.allowed_client_ids);
    if let Some(mut scopes) = context.request.list("scopes_supported")? {
        scopes.retain(|name| name != OPENID);
        provider.scopes_supported = scopes;
    }
    let (mut seen, mut twice) = (BTreeSet::new(), BTreeSet::new());
    for name in &provider.scopes_supported {
        let scope: Option<Scope> = read_record(context, SCOPES, name).await?;
        let scope = scope.ok_or_else(|| Error::invalid(format!("scope {name:?} does not exist")))?;
        twice.extend(template::claim_names(&scope.template)?.into_iter().filter(|claim| !seen.insert(claim.clone())));
    }
    write_indexed(context, &oidc_references::PROVIDERS, &provider).await?;
    Ok(match twice.is_empty() {
        true => Response::empty(),
        false => {
            let twice = Vec::from_iter(twice).join(", ");
            Response::empty()
                .warn(format!("Requests for all of these scopes will be refused: several scopes set {twice}."))
        }
    })
}

pub(super) async fn write_client(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (core, request) = (core, context.request);
    let found: Option<Client> = read_record(context, CLIENTS, context.param()).await?;
    let is_new = found.is_none();
    let mut client = found.unwrap_or_else(|| Client {
        id: core.runtime.entropy.base62(32),
        key: DEFAULT.into(),
        id_token_ttl: DAY,
        access_token_ttl: DAY,
        ..Client::default()
    });
    let key = optional_text(context, "key")?.unwrap_or_else(|| client.key.clone());
    let is_public = optional_text(context, "client_type")?.map_or(client.is_public, |kind| kind == "public");
    if !is_new && (key != client.key || is_public != client.is_public) {
        return Err(Error::invalid("key and client_type of a client cannot be changed"));
    }
    (client.key, client.is_public) = (key, is_public);
    if is_new && !is_public {
        client.secret = format!("hvo_secret_{}", core.runtime.entropy.base62(64));
    }
    if let Some(uris) = request.list("redirect_uris")? {
        if let Some(unfit) = uris.iter().find(|uri| !uri.contains(':') || uri.contains('#')) {
            return Err(Error::field("redirect_uris", &format!("{unfit:?} must be a URI without a fragment")));
        }
        client.redirect_uris = uris;
    }
    if let Some(assignments) = request.list("assignments")? {
        for name in &assignments {
            let known = find_assignment(context, name).await?;
            known.ok_or_else(|| Error::invalid(format!("assignment {name:?} does not exist")))?;
        }
        client.assignments = assignments;
    }
    for (field, ttl) in [("id_token_ttl", &mut client.id_token_ttl), ("access_token_ttl", &mut client.access_token_ttl)]
    {
        *ttl = request.duration(field)?.unwrap_or(*ttl);
    }
    let key = load_key_or_default(core, context, &client.key).await?;
    let key = key.ok_or_else(|| Error::invalid(format!("cannot find key {:?}", client.key)))?;
    if client.id_token_ttl > key.verification_ttl {
        return Err(Error::invalid(
            "a client's id_token_ttl cannot be greater than the verification_ttl of the key it references",
        ));
    }
    let (place, name) = (format!("{CLIENT_IDS}{}", client.id), context.param());
    record::put(&mut context.mount_view(), &place, &name);
    write_indexed(context, &oidc_references::CLIENTS, &client).await?;
    Ok(Response::empty())
}

pub(super) async fn write_assignment(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    check_not_builtin(context)?;
    let mut assignment = find_assignment(context, context.param()).await?.unwrap_or_default();
    assignment.entity_ids = context.request.list("entity_ids")?.unwrap_or(assignment.entity_ids);
    assignment.group_ids = context.request.list("group_ids")?.unwrap_or(assignment.group_ids);
    write_record(context, ASSIGNMENTS, &assignment);
    Ok(Response::empty())
}

pub(super) async fn write_scope(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    if context.param() == OPENID {
        return Err(Error::invalid("the \"openid\" scope name is reserved"));
    }
    let mut scope: Scope = read_record(context, SCOPES, context.param()).await?.unwrap_or_default();
    if let Some(given) = context.request.text("template")? {
        scope.template = template::parse_template(&given)?;
    }
    scope.description = context.request.text("description")?.unwrap_or(scope.description);
    write_record(context, SCOPES, &scope);
    Ok(Response::empty())
}

pub(super) async fn delete_scope(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let users = select_users(context, &oidc_references::PROVIDERS, SCOPE, |_: Provider| true).await?;
    check_unused("scope", context.param(), "providers", users)?;
    Ok(delete_record(context, SCOPES))
}

pub(super) async fn read_provider_discovery(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let provider = find_provider(context, context.param()).await?.ok_or(Error::Absent)?;
    let (host, issuer) = (provider_host(core, &provider), provider_issuer(core, context, context.param(), &provider));
    let mut scopes = provider.scopes_supported;
    let mut claims = BTreeSet::from(["sub".to_string()]);
    for name in &scopes {
        let scope: Option<Scope> = read_record(context, SCOPES, name).await?;
        claims.extend(template::claim_names(&scope.unwrap_or_default().template)?);
    }
    scopes.push(OPENID.into());
    Ok(response_without_envelope(json!({
        "issuer": issuer,
        "jwks_uri": format!("{issuer}/.well-known/keys"),
        "authorization_endpoint": format!("{host}/ui/vault/{}/provider/{}/authorize", url_path(context), context.param()),
        "token_endpoint": format!("{issuer}/token"),
        "userinfo_endpoint": format!("{issuer}/userinfo"),
        "request_parameter_supported": false,
        "request_uri_parameter_supported": false,
        "id_token_signing_alg_values_supported": crate::api::identity::oidc::keys::ALGORITHMS,
        "response_types_supported": ["code"],
        "scopes_supported": scopes,
        "claims_supported": claims,
        "subject_types_supported": ["public"],
        "grant_types_supported": ["authorization_code"],
        "token_endpoint_auth_methods_supported": ["client_secret_basic", "client_secret_post", "none"],
        "code_challenge_methods_supported": ["plain", "S256"],
    })))
}

/// Returns the public keys of all clients that may use the provider.
pub(super) async fn read_provider_keys(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let provider = find_provider(context, context.param()).await?.ok_or(Error::Absent)?;
    let mut names = BTreeSet::new();
    if provider.allows("*") {
        let targets = oidc_references::CLIENTS.targets_in_use(&mut context.mount_view(), KEY).await?;
        names.extend(targets.iter().map(|target| target[KEY.len()..].to_string()));
    } else {
        for id in &provider.allowed_client_ids {
            names.extend(client_by_id(context, id).await?.map(|client| client.key));
        }
    }
    key_set_response(core, context, names.into_iter().collect()).await
}

/// Returns whether an assignment of the client includes the user.
async fn is_assigned(context: &mut EndpointContext<'_>, client: &Client, identity: &Identity) -> Result<bool> {
    let Some(entity) = &identity.entity else { return Ok(false) };
    for name in &client.assignments {
        let assignment = find_assignment(context, name).await?.unwrap_or_default();
        let names = |ids: &[String], id: &str| ids.iter().any(|own| own == "*" || own == id);
        if names(&assignment.entity_ids, &entity.record.id)
            || identity.groups.iter().any(|group| names(&assignment.group_ids, &group.record.id))
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Refuses to delete an object that others use.
pub(super) fn check_unused(what: &str, name: &str, by: &str, users: impl IntoIterator<Item = String>) -> Result<()> {
    let users = Vec::from_iter(users);
    match users.is_empty() {
        true => Ok(()),
        false => Err(Error::invalid(format!(
            "unable to delete {what} {name:?} because it is currently referenced by these {by}: {}",
            users.join(", ")
        ))),
    }
}
