//! ACME (RFC 8555): issues certificates to clients that prove control of a name. Clients sign their requests
//! with their own key.
//!
//! A directory belongs to the mount, an issuer, a role, or both. An account is valid only in the directory that created
//! it. Requests need no token: the signature identifies the client. `serve` builds every response, with its nonce and links.

mod account;
mod allowed_addresses;
mod authorization;
mod binding;
mod challenge;
mod import;
mod jws;
mod nonce;
mod order;
mod policy;
mod problem;
mod revocation;
mod routes;
mod settings;
mod tls_alpn;

use serde_json::{Value, json};

use self::account::Account;
use self::jws::SignedRequest;
use self::nonce::Nonces;
use self::policy::Policy;
use self::problem::AcmeError;
use self::settings::Settings;
use super::authority::Authority;
use holdfast_backend::logical::{RawBody, Response, Result};
use holdfast_backend::{Call, Effect};

pub(super) use self::account::{TidyCounts, tidy};
pub(super) use self::challenge::validate;
pub(super) use self::import::import_accounts;
pub(super) use self::routes::{COUNT, with_directory_endpoints as with_endpoints};
pub(super) use self::settings::serve as config;

/// Directory of a request, with its URLs and settings.
struct DirectoryContext {
    /// Path relative to the mount: `acme`, `roles/web/acme`, ...
    directory: String,
    /// URL of the directory, as clients use it.
    url: String,
    /// URL of the request, as clients use it.
    request_url: String,
    settings: Settings,
}

impl DirectoryContext {
    /// Returns the URL of a path in this directory.
    fn url_of(&self, path: &str) -> String {
        format!("{}/{path}", self.url)
    }
}

/// A response to an ACME client.
struct AcmeResponse {
    status: u16,
    content_type: &'static str,
    body: Vec<u8>,
    /// Header `Location`.
    location: Option<String>,
    /// URL of the parent resource, for the header `Link`.
    up: Option<String>,
}

impl AcmeResponse {
    fn json(status: u16, body: &Value) -> AcmeResponse {
        let body = body.to_string().into_bytes();
        AcmeResponse { status, content_type: "application/json", body, location: None, up: None }
    }

    fn with_location(self, location: String) -> AcmeResponse {
        AcmeResponse { location: Some(location), ..self }
    }
}

enum AcmeOutcome {
    Respond(AcmeResponse),
    /// A check of a challenge is needed first.
    Ask(Value),
}

impl From<AcmeResponse> for AcmeOutcome {
    fn from(answer: AcmeResponse) -> AcmeOutcome {
        AcmeOutcome::Respond(answer)
    }
}

/// Operations of a directory. Their rows in [`routes`] have the paths.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DirectoryOperation {
    Directory,
    NewNonce,
    NewAccount,
    RevokeCertificate,
    OfAccount(AccountOperation),
}

/// Operations of an account, which signs the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AccountOperation {
    Update,
    NewOrder,
    ListOrders,
    ReadOrder,
    Finalize,
    Certificate,
    Authorization,
    Challenge,
}

/// Returns the path of the directory whose endpoints begin with `front`, and splits the parameters into those of the
/// directory and the others.
fn split_directory_path<'a, 'p>(front: &str, params: &'a [&'p str]) -> (String, &'a [&'p str], &'a [&'p str]) {
    let (own, others) = params.split_at(front.matches('{').count().min(params.len()));
    (format!("{}acme", fill_placeholders(front, own)), own, others)
}

/// Creates a secret for external account binding in a directory.
async fn create_account_binding(call: Call<'_>, front: &str, params: &[&str]) -> Result<Response> {
    binding::create(call, &split_directory_path(front, params).0)
}

/// Serves an operation of the directory whose endpoints begin with `front`.
async fn serve(mut call: Call<'_>, front: &str, step: DirectoryOperation, params: &[&str]) -> Result<Effect> {
    let (directory, of_directory, params) = split_directory_path(front, params);
    let settings = Settings::load(call.txn).await?;
    let authority = Authority::cached(&mut call).await?;
    if !settings.enabled || authority.cluster_path.is_empty() {
        let raw = RawBody { content_type: "application/json", body: Vec::new().into(), status: 404 };
        return Ok(Response { raw: Some(raw), ..Response::default() }.into());
    }
    let base = authority.cluster_path.trim_end_matches('/');
    let (url, own) = (format!("{base}/{directory}"), format!("{base}/{}", call.path));
    let place = DirectoryContext { directory, url, request_url: own, settings };
    let nonces = call.kept.get_or_make("acme nonces", || Nonces::new(call.entropy));
    nonces.limit_memory(call.kept);
    let role = front.contains("{role}").then(|| of_directory.last().copied().unwrap_or_default());
    let issuer = front.contains("{issuer_ref}").then(|| of_directory[0]);
    let outcome = match Policy::load(&mut call, &authority, &place.settings, issuer, role).await {
        Ok(policy) => dispatch(&mut call, &place, &policy, &nonces, step, params).await,
        Err(failure) => Err(failure),
    };
    let answer = match outcome {
        Ok(AcmeOutcome::Ask(question)) => return Ok(Effect::Ask(question)),
        Ok(AcmeOutcome::Respond(answer)) => answer,
        Err(AcmeError::Server(error)) => return Err(error),
        Err(AcmeError::Client(problem)) => problem.into_response(),
    };
    let mut headers = Vec::new();
    if step != DirectoryOperation::Directory {
        let index = format!("<{}>;rel=\"index\"", place.url_of("directory"));
        let up = answer.up.map(|up| format!("<{up}>;rel=\"up\", ")).unwrap_or_default();
        headers = vec![("Replay-Nonce", nonces.generate(call.entropy, call.now)), ("Link", format!("{up}{index}"))];
    }
    headers.extend(answer.location.map(|location| ("Location", location)));
    let raw = RawBody { content_type: answer.content_type, body: answer.body.into(), status: answer.status };
    Ok(Response { raw: Some(raw), headers, ..Response::default() }.into())
}

/// Answers a request in a directory. Checks everything before the first write, so that a
/// refused request changes nothing.
async fn dispatch(
    call: &mut Call<'_>,
    place: &DirectoryContext,
    policy: &Policy,
    nonces: &Nonces,
    step: DirectoryOperation,
    params: &[&str],
) -> Result<AcmeOutcome, AcmeError> {
    let first = params.first().copied().unwrap_or_default();
    let step = match step {
        DirectoryOperation::Directory => return Ok(AcmeResponse::json(200, &directory_to_json(place)).into()),
        DirectoryOperation::NewNonce => {
            let empty = AcmeResponse { status: 204, content_type: "", body: Vec::new(), location: None, up: None };
            return Ok(empty.into());
        }
        DirectoryOperation::NewAccount => return Ok(account::create(call, place, nonces).await?.into()),
        DirectoryOperation::RevokeCertificate => return Ok(revocation::revoke(call, place, nonces).await?.into()),
        DirectoryOperation::OfAccount(step) => step,
    };
    let signed = SignedRequest::verify(call, place, nonces).await?;
    let account = signed.account(place)?;
    let payload = signed.payload.as_ref();
    Ok(match step {
        AccountOperation::Update => account::update(call, place, account, first, payload)?.into(),
        AccountOperation::NewOrder => order::create(call, place, policy, account, payload).await?.into(),
        AccountOperation::ListOrders => order::list(call, place, account).await?.into(),
        AccountOperation::ReadOrder => order::read(call, place, account, first).await?.into(),
        AccountOperation::Finalize => order::finalize(call, place, policy, account, first, payload).await?.into(),
        AccountOperation::Certificate => order::read_certificate(call, account, first).await?.into(),
        AccountOperation::Authorization => authorization::read(call, place, account, first, payload).await?.into(),
        AccountOperation::Challenge => {
            let kind = params.get(1).copied().unwrap_or_default();
            challenge::serve_challenge(call, place, account, first, kind, payload).await?
        }
    })
}

fn directory_to_json(place: &DirectoryContext) -> Value {
    json!({
        "newNonce": place.url_of("new-nonce"),
        "newAccount": place.url_of("new-account"),
        "newOrder": place.url_of("new-order"),
        "revokeCert": place.url_of("revoke-cert"),
        "keyChange": place.url_of("key-change"),
        "meta": { "externalAccountRequired": place.settings.requires_binding() },
    })
}

/// Replaces the placeholders in the first part of a path pattern.
fn fill_placeholders(front: &str, params: &[&str]) -> String {
    let mut params = params.iter();
    let parts = front.split('/').map(|part| match part.starts_with('{') {
        true => params.next().copied().unwrap_or_default(),
        false => part,
    });
    parts.collect::<Vec<_>>().join("/")
}

/// Returns the storage key of a record that belongs to an account.
fn account_record_key(kind: &str, account: &Account, id: &str) -> String {
    format!("acme/{kind}/{}/{id}", account.id)
}

#[cfg(test)]
mod tests;
