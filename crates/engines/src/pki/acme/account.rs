//! ACME accounts: the client's key and contacts.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::jws::{self, SignedRequest};
use super::nonce::Nonces;
use super::problem::{AcmeError, Problem, ProblemKind, malformed_error};
use super::{AcmeResponse, DirectoryContext, binding, order};
use holdfast_backend::logical::{Error, Response};
use holdfast_backend::{Call, fields, json};
use holdfast_base::limits;
use holdfast_base::runtime::UnixTime;

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Account {
    pub id: String,
    /// Public key of the account, as a JWK.
    pub key: Value,
    /// Thumbprint of the key (RFC 7638).
    pub thumbprint: String,
    /// `valid`, `deactivated` by the client, or `revoked` by an operator.
    pub status: String,
    pub contact: Vec<String>,
    /// Directory in which the account was created.
    pub directory: String,
    /// Binding to an external account, as the client sent it.
    pub binding: Option<Value>,
    pub created: UnixTime,
    /// Time until which the account must be kept: its certificates end then, and the client renews
    /// them with this account.
    #[serde(default)]
    pub wanted: Option<UnixTime>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revoked: Option<UnixTime>,
}

impl Account {
    fn url(&self, place: &DirectoryContext) -> String {
        place.url_of(&format!("account/{}", self.id))
    }

    fn to_response(&self, place: &DirectoryContext, status: u16) -> AcmeResponse {
        let mut shown = Map::new();
        shown.insert("status".into(), json!(self.status));
        shown.insert("orders".into(), json!(place.url_of("orders")));
        if !self.contact.is_empty() {
            shown.insert("contact".into(), json!(self.contact));
        }
        if let Some(binding) = &self.binding {
            shown.insert("externalAccountBinding".into(), binding.clone());
        }
        AcmeResponse::json(status, &Value::Object(shown)).with_location(self.url(place))
    }

    /// Returns the account as operators see it.
    fn to_json(&self) -> Value {
        let directory = format!("{}/", self.directory);
        let mut shown = json!({
            "key_id": self.id,
            "status": self.status,
            "contacts": self.contact,
            "directory": directory,
            "created_time": self.created.rfc3339(),
            "revoked_time": self.revoked.map(UnixTime::rfc3339).unwrap_or_default(),
        });
        if let Some(id) = self.binding.as_ref().and_then(jws::binding_secret_id) {
            shown["eab"] = json!({ "eab_id": id, "directory": directory, "key_type": "hs" });
        }
        shown
    }
}

/// Loads the account with this URL.
pub(super) async fn find(call: &mut Call<'_>, place: &DirectoryContext, url: &str) -> Result<Account, AcmeError> {
    let missing = || AcmeError::from(Problem::new(ProblemKind::AccountDoesNotExist, "the account does not exist"));
    let id = url.strip_prefix(&place.url_of("account/")).filter(|id| !id.is_empty() && !id.contains('/'));
    let account: Option<Account> = json::get(call.txn, &format!("{ACCOUNTS}{}", id.ok_or_else(missing)?)).await?;
    account.filter(|account| account.directory == place.directory).ok_or_else(missing)
}

/// Creates an account for the key that signed the request, or returns the key's existing account.
pub(super) async fn create(
    call: &mut Call<'_>,
    place: &DirectoryContext,
    nonces: &Nonces,
) -> Result<AcmeResponse, AcmeError> {
    let signed = SignedRequest::verify(call, place, nonces).await?;
    if signed.account_if_named(place)?.is_some() {
        return Err(malformed_error("a request for a new account must contain its key as 'jwk'"));
    }
    let payload = signed.payload.clone().unwrap_or_default();
    let of_key = thumbprint_index_key(&signed.thumbprint, &place.directory);
    if let Some(id) = json::get::<String>(call.txn, &of_key).await? {
        let known: Option<Account> = json::get(call.txn, &format!("{ACCOUNTS}{id}")).await?;
        if let Some(known) = known {
            return match known.status.as_str() {
                "valid" => Ok(known.to_response(place, 200)),
                status => {
                    Err(Problem::new(ProblemKind::Unauthorized, format!("the account of this key is {status}")).into())
                }
            };
        }
    }
    if payload.get("onlyReturnExisting").and_then(Value::as_bool).unwrap_or(false) {
        return Err(Problem::new(ProblemKind::AccountDoesNotExist, "an account with this key does not exist").into());
    }
    let contact = parse_contacts(&payload)?.unwrap_or_default();
    let bound = payload.get("externalAccountBinding").filter(|binding| !binding.is_null());
    if let Some(bound) = bound {
        let (id, check) = jws::parse_account_binding(bound, place, &signed.key)?;
        binding::redeem(call, place, &id, check).await?;
    } else if place.settings.requires_binding() {
        let text = "the request must include a value for the 'externalAccountBinding' field";
        return Err(Problem::new(ProblemKind::ExternalAccountRequired, text).into());
    }
    let account = Account {
        id: call.entropy.uuid(),
        key: serde_json::to_value(&signed.key).unwrap_or_default(),
        thumbprint: signed.thumbprint,
        status: "valid".into(),
        contact,
        directory: place.directory.clone(),
        binding: bound.cloned(),
        created: call.now,
        wanted: None,
        revoked: None,
    };
    json::put(call.txn, &of_key, &account.id);
    json::put(call.txn, &format!("{ACCOUNTS}{}", account.id), &account);
    Ok(account.to_response(place, 201))
}

/// Returns an account after changing its contacts or deactivating it, if the request says so.
pub(super) fn update(
    call: &mut Call<'_>,
    place: &DirectoryContext,
    account: &Account,
    id: &str,
    payload: Option<&Map<String, Value>>,
) -> Result<AcmeResponse, AcmeError> {
    if account.id != id {
        return Err(Problem::new(ProblemKind::Unauthorized, "the account belongs to another key").into());
    }
    let mut changed = account.clone();
    if let Some(payload) = payload {
        changed.contact = parse_contacts(payload)?.unwrap_or(changed.contact);
        match payload.get("status").and_then(Value::as_str) {
            None | Some("valid") => {}
            Some("deactivated") => changed.status = "deactivated".into(),
            Some(other) => return Err(malformed_error(format!("the status of an account cannot be set to {other:?}"))),
        }
        json::put(call.txn, &format!("{ACCOUNTS}{id}"), &changed);
    }
    Ok(changed.to_response(place, 200))
}

pub(super) async fn list(call: Call<'_>) -> Result<Response, Error> {
    fields::serve_list(call, ACCOUNTS, "").await
}

/// Returns an account with its orders to an operator.
pub(super) async fn read(mut call: Call<'_>, id: &str) -> Result<Response, Error> {
    let account = load_by_id(&mut call, id).await?;
    let mut shown = account.to_json();
    shown["orders"] = order::summarize(&mut call, &account).await?.into();
    Ok(Response::data(shown))
}

/// Revokes an account, or makes it valid again. Its certificates stay valid.
pub(super) async fn set_status(mut call: Call<'_>, id: &str) -> Result<Response, Error> {
    let mut account = load_by_id(&mut call, id).await?;
    let status = call.request.required_text("status")?;
    account.revoked = (status == "revoked").then(|| account.revoked.unwrap_or(call.now));
    // RFC 8555, section 7.3.6: the client may have given the account up because its key was stolen.
    if account.status == "deactivated" {
        return Err(Error::field("status", "the client has deactivated this account, which is final"));
    }
    account.status = status;
    json::put(call.txn, &format!("{ACCOUNTS}{id}"), &account);
    Ok(Response::data(account.to_json()))
}

async fn load_by_id(call: &mut Call<'_>, id: &str) -> Result<Account, Error> {
    let found = json::get(call.txn, &format!("{ACCOUNTS}{id}")).await?;
    found.ok_or_else(|| Error::NoRoute(format!("the ACME account {id:?} does not exist")))
}

/// Keeps the account at least until the certificate ends. Adds a day, so that not every new
/// certificate changes the record.
pub(super) fn extend_retention(call: &mut Call<'_>, account: &Account, end: UnixTime) {
    if account.wanted.is_none_or(|wanted| wanted < end) {
        let wanted = Some(end.plus(Duration::from_secs(24 * 3600)));
        json::put(call.txn, &format!("{ACCOUNTS}{}", account.id), &Account { wanted, ..account.clone() });
    }
}

/// Numbers for `tidy-status`, summed over the pages of a run.
#[derive(Default, Serialize, Deserialize)]
pub(in super::super) struct TidyCounts {
    pub checked_accounts: usize,
    pub removed_orders: usize,
}

/// Removes a page of the accounts that have no orders, and whose certificates ended more than `buffer` ago. Returns the
/// number of removed accounts, and the start of the next page.
pub(in super::super) async fn tidy(
    call: &mut Call<'_>,
    after: &str,
    buffer: Duration,
    counts: &mut TidyCounts,
) -> holdfast_backend::logical::Result<(usize, Option<String>)> {
    let ids = call.txn.list(ACCOUNTS, after, limits::ACME_ACCOUNTS_TIDIED).await?;
    let mut removed = 0;
    for id in &ids {
        let path = format!("{ACCOUNTS}{id}");
        let Some(account) = json::get::<Account>(call.txn, &path).await? else { continue };
        let (orders, has_orders) = order::tidy(call, &account, "").await?;
        counts.checked_accounts += 1;
        counts.removed_orders += orders;
        if !has_orders && call.now.since(account.wanted.unwrap_or(account.created)) > buffer {
            call.txn.delete(&path);
            call.txn.delete(&thumbprint_index_key(&account.thumbprint, &account.directory));
            removed += 1;
        }
    }
    Ok((removed, ids.into_iter().nth(limits::ACME_ACCOUNTS_TIDIED - 1)))
}

/// Returns the storage key under which the account of a public key is found.
pub(super) fn thumbprint_index_key(thumbprint: &str, directory: &str) -> String {
    format!("acme/keys/{thumbprint}/{directory}")
}

fn parse_contacts(payload: &Map<String, Value>) -> Result<Option<Vec<String>>, AcmeError> {
    let Some(given) = payload.get("contact").filter(|given| !given.is_null()) else { return Ok(None) };
    let wrong = |text: &str| AcmeError::from(Problem::new(ProblemKind::InvalidContact, text));
    let list: Vec<String> = serde_json::from_value(given.clone()).map_err(|_| wrong("expected a list of URLs"))?;
    match list.len() <= limits::ACME_CONTACTS && list.iter().all(|url| url.len() <= 500 && url.contains(':')) {
        true => Ok(Some(list)),
        false => Err(wrong("expected a few URLs such as mailto:admin@example.com")),
    }
}

/// Storage prefix of the accounts.
pub(super) const ACCOUNTS: &str = "acme/accounts/";
