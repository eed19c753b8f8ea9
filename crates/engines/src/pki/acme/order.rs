//! ACME orders: the names that a client requests a certificate for, and then the certificate.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::request::CertReq;

use super::super::authority::format_serial;
use super::super::{issue, names, store, verify_csr};
use super::account::{self, Account};
use super::authorization::{self, AUTHORIZATIONS, Authorization, Identifier};
use super::policy::Policy;
use super::problem::{AcmeError, Problem, ProblemKind, malformed_error};
use super::{AcmeResponse, DirectoryContext, account_record_key, jws};
use holdfast_backend::logical::Error;
use holdfast_backend::{Call, json};
use holdfast_base::limits;
use holdfast_base::runtime::UnixTime;

/// Time in which a client must prove control of the names and fetch the certificate.
const LIFE: Duration = Duration::from_secs(24 * 3600);

/// Number of orders that an operator sees. Each may have a hundred authorizations to read.
const SUMMARIZED: usize = 100;

#[derive(Clone, Serialize, Deserialize)]
struct Order {
    id: String,
    expires: UnixTime,
    identifiers: Vec<Identifier>,
    authorizations: Vec<String>,
    /// Certificate and its chain, PEM; empty before the certificate is issued.
    certificate: String,
}

impl Order {
    fn url(&self, place: &DirectoryContext) -> String {
        place.url_of(&format!("order/{}", self.id))
    }

    async fn load(call: &mut Call<'_>, account: &Account, id: &str) -> Result<Order, AcmeError> {
        let found: Option<Order> = json::get(call.txn, &account_record_key(ORDERS, account, id)).await?;
        found.ok_or_else(|| malformed_error("the order does not exist"))
    }

    /// Returns the status, which depends on the order's authorizations.
    async fn status(&self, call: &mut Call<'_>, account: &Account) -> Result<&'static str, AcmeError> {
        if !self.certificate.is_empty() {
            return Ok("valid");
        }
        if call.now >= self.expires {
            return Ok("invalid");
        }
        let mut status = "ready";
        for id in &self.authorizations {
            match authorization::load(call, account, id).await?.status(call.now) {
                "valid" => {}
                "pending" => status = "pending",
                _ => return Ok("invalid"),
            }
        }
        Ok(status)
    }

    fn to_response(&self, place: &DirectoryContext, code: u16, status: &str) -> AcmeResponse {
        let url = self.url(place);
        let authorizations = self.authorizations.iter().map(|id| place.url_of(&format!("authorization/{id}")));
        let mut shown = json!({
            "status": status,
            "expires": self.expires.rfc3339(),
            "identifiers": self.identifiers,
            "authorizations": authorizations.collect::<Vec<_>>(),
            "finalize": format!("{url}/finalize"),
        });
        if !self.certificate.is_empty() {
            shown["certificate"] = json!(format!("{url}/cert"));
        }
        AcmeResponse::json(code, &shown).with_location(url)
    }
}

pub(super) async fn create(
    call: &mut Call<'_>,
    place: &DirectoryContext,
    policy: &Policy,
    account: &Account,
    payload: Option<&Map<String, Value>>,
) -> Result<AcmeResponse, AcmeError> {
    let payload = payload.ok_or_else(|| malformed_error("missing required identifiers argument"))?;
    if ["notBefore", "notAfter"].iter().any(|field| payload.get(*field).is_some_and(|value| !value.is_null())) {
        return Err(malformed_error("NotBefore and NotAfter are not supported"));
    }
    let identifiers = parse_identifiers(payload)?;
    for identifier in &identifiers {
        let checked = match identifier.value.parse::<IpAddr>() {
            Ok(address) => names::check_ip_address(&policy.role, address),
            Err(_) => names::check_host_name(&policy.role, &identifier.value),
        };
        if let Err(error) = checked {
            return Err(Problem::new(ProblemKind::RejectedIdentifier, error.to_string()).into());
        }
    }
    // Start at a random order, so that all of them are cleaned up in time.
    tidy(call, account, &call.entropy.uuid()).await?;
    let expires = call.now.plus(LIFE);
    let made: Vec<Authorization> =
        identifiers.iter().map(|asked| Authorization::new(asked, expires, call.entropy)).collect();
    for authorization in &made {
        authorization::store(call, account, authorization);
    }
    let order = Order {
        id: call.entropy.uuid(),
        expires,
        identifiers,
        authorizations: made.into_iter().map(|authorization| authorization.id).collect(),
        certificate: String::new(),
    };
    json::put(call.txn, &account_record_key(ORDERS, account, &order.id), &order);
    Ok(order.to_response(place, 201, "pending"))
}

/// Returns the names of an order, without duplicates.
fn parse_identifiers(payload: &Map<String, Value>) -> Result<Vec<Identifier>, AcmeError> {
    let given = payload.get("identifiers").ok_or_else(|| malformed_error("missing required identifiers argument"))?;
    let given: Vec<Identifier> =
        serde_json::from_value(given.clone()).map_err(|error| malformed_error(format!("'identifiers': {error}")))?;
    if given.is_empty() || given.len() > limits::ACME_NAMES {
        return Err(malformed_error(format!("an order must have 1 to {} identifiers", limits::ACME_NAMES)));
    }
    let mut read: Vec<Identifier> = Vec::new();
    for Identifier { kind, value } in given {
        let address = value.parse::<IpAddr>();
        let value = match kind.as_str() {
            "ip" => address.map_err(|_| malformed_error(format!("{value:?} is not an IP address")))?.to_string(),
            "dns" if address.is_ok() => {
                return Err(malformed_error(format!("{value} is an IP address, not a name of type dns")));
            }
            "dns" if names::is_host(value.strip_prefix("*.").unwrap_or(&value)) => value.to_ascii_lowercase(),
            "dns" => return Err(malformed_error(format!("{value:?} is not a host name"))),
            _ => {
                let text = format!("unsupported identifier type {kind}");
                return Err(Problem::new(ProblemKind::UnsupportedIdentifier, text).into());
            }
        };
        let identifier = Identifier { kind, value };
        if !read.contains(&identifier) {
            read.push(identifier);
        }
    }
    Ok(read)
}

/// Removes expired orders of an account, one page after `after`. Returns their number, and whether the account may have
/// other orders.
pub(super) async fn tidy(
    call: &mut Call<'_>,
    account: &Account,
    after: &str,
) -> holdfast_backend::logical::Result<(usize, bool)> {
    let folder = account_record_key(ORDERS, account, "");
    let ids = call.txn.list(&folder, after, limits::ACME_ORDERS_TIDIED).await?;
    // After a full page there may be more.
    let mut has_others = ids.len() == limits::ACME_ORDERS_TIDIED;
    let mut removed = 0;
    for id in ids {
        let Some(order) = json::get::<Order>(call.txn, &format!("{folder}{id}")).await? else { continue };
        if call.now < order.expires.plus(LIFE) {
            has_others = true;
        } else {
            for authorization in &order.authorizations {
                call.txn.delete(&account_record_key(AUTHORIZATIONS, account, authorization));
            }
            call.txn.delete(&format!("{folder}{id}"));
            removed += 1;
        }
    }
    Ok((removed, has_others))
}

/// Describes the first [`SUMMARIZED`] orders of an account for an operator.
pub(super) async fn summarize(call: &mut Call<'_>, account: &Account) -> holdfast_backend::logical::Result<Vec<Value>> {
    let (folder, mut summaries) = (account_record_key(ORDERS, account, ""), Vec::new());
    for (id, record) in call.txn.records(&folder, "", SUMMARIZED).await? {
        let order: Order = json::decode(&format!("{folder}{id}"), &record)?;
        let status = match order.status(call, account).await {
            Ok(status) => status,
            Err(AcmeError::Client(_)) => "invalid",
            Err(AcmeError::Server(error)) => return Err(error),
        };
        let issued = pem::parse(&order.certificate).ok().and_then(|block| Certificate::from_der(block.contents()).ok());
        let end = issued.as_ref().map(|issued| issued.tbs_certificate.validity.not_after.to_date_time().to_string());
        summaries.push(json!({
            "order_id": order.id,
            "status": status,
            "identifiers": order.identifiers.iter().map(|identifier| &identifier.value).collect::<Vec<_>>(),
            "order_expiry": order.expires.rfc3339(),
            "cert_serial_number": issued.as_ref().map(format_serial).unwrap_or_default(),
            "cert_expiry": end.unwrap_or_default(),
        }));
    }
    Ok(summaries)
}

/// Lists the URLs of an account's orders.
pub(super) async fn list(
    call: &mut Call<'_>,
    place: &DirectoryContext,
    account: &Account,
) -> Result<AcmeResponse, AcmeError> {
    let ids = call.txn.list(&account_record_key(ORDERS, account, ""), "", limits::LIST_PAGE).await?;
    let urls: Vec<String> = ids.iter().map(|id| place.url_of(&format!("order/{id}"))).collect();
    Ok(AcmeResponse::json(200, &json!({ "orders": urls })))
}

pub(super) async fn read(
    call: &mut Call<'_>,
    place: &DirectoryContext,
    account: &Account,
    id: &str,
) -> Result<AcmeResponse, AcmeError> {
    let order = Order::load(call, account, id).await?;
    let status = order.status(call, account).await?;
    Ok(order.to_response(place, 200, status))
}

/// Issues the certificate of an order.
pub(super) async fn finalize(
    call: &mut Call<'_>,
    place: &DirectoryContext,
    policy: &Policy,
    account: &Account,
    id: &str,
    payload: Option<&Map<String, Value>>,
) -> Result<AcmeResponse, AcmeError> {
    let order = Order::load(call, account, id).await?;
    let csr = payload.and_then(|payload| payload.get("csr")).and_then(Value::as_str);
    let csr = jws::decode_base64url("csr", csr.ok_or_else(|| malformed_error("missing csr in payload"))?)?;
    let csr = verify_csr(&csr)?;
    let status = order.status(call, account).await?;
    match status {
        "ready" => {}
        // The client repeats its request, because the first response was lost.
        "valid" => return Ok(order.to_response(place, 200, "valid")),
        status => {
            let text = format!("the order is {status}, but must be ready");
            return Err(Problem::new(ProblemKind::OrderNotReady, text).into());
        }
    }
    let refused = |text: String| AcmeError::from(Problem::new(ProblemKind::BadCsr, text));
    let common_name = check_csr_names(&order, &csr).map_err(refused)?;
    let own: Option<jsonwebtoken::jwk::Jwk> = serde_json::from_value(account.key.clone()).ok();
    if own.is_some_and(|own| jws::is_same_public_key(&own, &csr.info.public_key)) {
        return Err(refused("the certificate must not use the key of the account".into()));
    }
    let first = order.identifiers.iter().find(|identifier| identifier.kind == "dns").map(|it| it.value.clone());
    // With a role, the first name becomes the common name, as in all certificates of roles.
    let common_name = common_name.or(first.filter(|_| policy.name.is_some()));
    let fields = common_name.map(|name| ("common_name".to_string(), json!(name))).into_iter().collect();
    let made = issue::issue_for_acme(call, &policy.role, &policy.issuer, csr, fields).await;
    let made = made.map_err(|error| match error {
        Error::Invalid(reasons) => refused(format!("refusing to sign: {}", reasons.join("; "))),
        error => error.into(),
    })?;
    let text = |name: &str| made.get(name).and_then(Value::as_str).unwrap_or_default();
    let above = made.get("ca_chain").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
    let chain: String = std::iter::once(text("certificate")).chain(above).map(|pem| format!("{pem}\n")).collect();
    store::set_acme_account(call.txn, text("serial_number"), &account.id).await?;
    let end = made.get("expiration").and_then(Value::as_i64).unwrap_or(0);
    account::extend_retention(call, account, UnixTime(end.saturating_mul(1_000_000_000)));
    let order = Order { certificate: chain, ..order };
    json::put(call.txn, &account_record_key(ORDERS, account, id), &order);
    Ok(order.to_response(place, 200, "valid"))
}

/// Checks that the CSR has exactly the ordered names. Returns its common name if that is a host name.
fn check_csr_names(order: &Order, csr: &CertReq) -> Result<Option<String>, String> {
    let common_name = issue::common_name(csr);
    let asked = issue::csr_alt_names(csr, None).map_err(|error| error.to_string())?;
    if !asked.emails.is_empty() || !asked.uris.is_empty() || !asked.others.is_empty() {
        return Err("the CSR has names that are neither host names nor IP addresses".into());
    }
    let addresses = asked.addresses.iter().map(ToString::to_string);
    let dns = asked.dns.iter().map(|name| name.to_ascii_lowercase());
    let in_csr: BTreeSet<String> =
        dns.chain(addresses).chain(common_name.iter().map(|it| it.to_ascii_lowercase())).collect();
    let ordered: BTreeSet<String> = order.identifiers.iter().map(|identifier| identifier.value.clone()).collect();
    if let Some(missing) = ordered.difference(&in_csr).next() {
        return Err(format!("the CSR lacks the ordered name {missing}"));
    }
    if let Some(other) = in_csr.difference(&ordered).next() {
        return Err(format!("the CSR contains {other}, which was not ordered"));
    }
    Ok(common_name.filter(|name| name.parse::<IpAddr>().is_err()))
}

/// Returns the certificate of an order and its chain.
pub(super) async fn read_certificate(
    call: &mut Call<'_>,
    account: &Account,
    id: &str,
) -> Result<AcmeResponse, AcmeError> {
    let order = Order::load(call, account, id).await?;
    if order.certificate.is_empty() {
        return Err(Problem::new(ProblemKind::OrderNotReady, "the order has no certificate yet").into());
    }
    let content_type = "application/pem-certificate-chain";
    Ok(AcmeResponse { status: 200, content_type, body: order.certificate.into_bytes(), location: None, up: None })
}

const ORDERS: &str = "orders";
