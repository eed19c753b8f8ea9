//! The client and the lease settings of the engines that call a REST API.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderName, Method, StatusCode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::{Call, ExternalContext, MountTxn, RenewalLimits, deleted_settings, json as record};
use holdfast_base::url::UrlParts;
use holdfast_outbound::cache::ClientCache;
use holdfast_outbound::{Address, Http, Request, TlsFiles, TransportError, response_excerpt};

/// Deadline of one call. A creation and its rollback must fit into the time of a request.
const DEADLINE: Duration = Duration::from_secs(15);

pub(crate) const LEASE_CONFIG: &str = "config/lease";

pub(crate) const LEASE_FIELDS: &[Field] = &[
    Field::new("ttl", FieldKind::Duration, "Duration of a lease; default: the mount's.").main(),
    Field::new("max_ttl", FieldKind::Duration, "Maximum duration with renewals; default: the mount's.").main(),
];

pub(crate) const TLS_FIELDS: &[Field] = &[
    Field::new("ca_cert", FieldKind::Text, "Trusted CA certificates, PEM; default: those of the system.")
        .multiline()
        .user_data(),
    Field::new("client_cert", FieldKind::Text, "Client certificate, PEM.").multiline(),
    Field::new("client_key", FieldKind::Text, "Private key of the client certificate, PEM. Never returned.")
        .multiline()
        .secret(),
];

pub(crate) struct RestClient {
    /// For messages.
    service: &'static str,
    /// Without a final slash.
    pub url: String,
    login: (HeaderName, String),
    http: Http,
}

pub(crate) struct Reply {
    pub status: StatusCode,
    pub body: Bytes,
}

impl Reply {
    /// Returns null for a body that is no JSON.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

impl RestClient {
    pub fn new(
        outside: &ExternalContext<'_>,
        service: &'static str,
        url: &str,
        tls: TlsFiles,
        login: (HeaderName, String),
    ) -> Self {
        let http = outside.kept.get_or_default::<ClientCache>("http").client(
            outside.runtime,
            outside.environment,
            tls,
            DEADLINE,
        );
        RestClient { service, url: url.trim_end_matches('/').into(), login, http }
    }

    /// Sends a `GET` or a `DELETE` again if its connection breaks. A late copy of another request could create an account
    /// after its revocation.
    pub async fn send(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Reply> {
        let (url, is_repeatable) = (format!("{}{path}", self.url), matches!(method, Method::GET | Method::DELETE));
        let request = Request { method, ..body.map_or_else(|| Request::get(&url), |body| Request::json(&url, body)) };
        let answer = async {
            let request = request.with_secret(self.login.0.clone(), &self.login.1)?;
            if is_repeatable { self.http.send_idempotent(request).await } else { self.http.send(request).await }
        };
        let answer = answer.await.map_err(|error: TransportError| {
            let text = format!("could not call {}: {}", self.service, error.reason);
            if error.was_sent() { Error::Unknown(text) } else { Error::Unavailable(text) }
        })?;
        Ok(Reply { status: answer.status, body: answer.body })
    }

    /// Returns the error for an unexpected reply. Only a status of the 400s proves that nothing has changed.
    pub fn refusal(&self, reply: &Reply, reason: &str) -> Error {
        // The page of a proxy may repeat the request.
        let secret = self.login.1.rsplit(' ').next().filter(|secret| !secret.is_empty());
        let reason = secret.map_or_else(|| reason.to_string(), |secret| reason.replace(secret, "[secret]"));
        let text = format!("{} answered {}", self.service, response_excerpt(reply.status, reason.as_bytes()));
        match reply.status.as_u16() {
            400 | 422 => Error::invalid(text),
            300..500 => Error::Unavailable(text),
            _ => Error::Unknown(text),
        }
    }

    /// Returns whether the connection has got another address since it created an account at `url`. That is empty for an
    /// imported lease.
    pub fn has_moved_from(&self, url: &str) -> bool {
        !url.is_empty() && url != self.url
    }

    /// Returns the connection that has created an account, if the present one has another address.
    pub async fn load_former<T: DeserializeOwned>(
        &self,
        outside: &mut ExternalContext<'_>,
        created_at: &str,
    ) -> Result<Option<T>> {
        match self.has_moved_from(created_at) {
            true => deleted_settings::load_former(outside, created_at).await,
            false => Ok(None),
        }
    }

    /// Joins the deletions of an account at this address and at the former one. Each says whether the account has existed.
    /// Fails if it may live on at the former address alone.
    pub fn confirm_deletion(
        &self,
        created_at: &str,
        present: Result<bool>,
        former: Option<Result<bool>>,
    ) -> Result<()> {
        match former {
            None => {}
            Some(Err(Error::Unavailable(_))) => deleted_settings::log_unreached_former(created_at),
            Some(former) => return present.and(former).map(drop),
        }
        match !present? && self.has_moved_from(created_at) {
            true => Err(Error::invalid(format!(
                "the secret was created at {created_at}, and does not exist at {}: remove it there, and revoke the lease with -force",
                self.url
            ))),
            false => Ok(()),
        }
    }
}

/// # Errors
/// If `url` is no address of a web server, or has a query.
pub(crate) fn check_url(field: &str, url: &str, example: &str) -> Result<()> {
    let is_http = |url: UrlParts<'_>| ["http", "https"].iter().any(|scheme| url.scheme.eq_ignore_ascii_case(scheme));
    match UrlParts::split(url).is_some_and(is_http) && !url.contains(['?', '#']) && Address::parse(url).is_ok() {
        true => Ok(()),
        false => Err(Error::field(field, &format!("expected {example}"))),
    }
}

/// The values of [`TLS_FIELDS`].
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct TlsSettings {
    pub ca_cert: String,
    pub client_cert: String,
    pub client_key: String,
}

impl TlsSettings {
    /// Takes the fields that the request has.
    pub fn updated(self, call: &Call<'_>) -> Result<TlsSettings> {
        let text = |field, before| call.request.text(field).map(|given| given.unwrap_or(before));
        let (client_cert, client_key) = (text("client_cert", self.client_cert)?, text("client_key", self.client_key)?);
        if client_cert.is_empty() != client_key.is_empty() {
            return Err(Error::invalid("client_cert and client_key must be given together"));
        }
        Ok(TlsSettings { ca_cert: text("ca_cert", self.ca_cert)?, client_cert, client_key })
    }

    pub fn to_files(&self) -> TlsFiles {
        let pem = |text: &str| (!text.is_empty()).then(|| text.as_bytes().to_vec());
        TlsFiles {
            ca_cert_bytes: pem(&self.ca_cert),
            client_pem: pem(&self.client_cert).zip(pem(&self.client_key)),
            ..TlsFiles::default()
        }
    }
}

/// Returns a certificate for a read. One that has its private key in the same text is not shown.
pub(crate) fn without_private_key(pem: &str) -> &str {
    if pem.contains("PRIVATE KEY") { "" } else { pem }
}

/// 0 stands for the value of the mount.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct LeaseConfig {
    pub ttl: Duration,
    pub max_ttl: Duration,
}

impl LeaseConfig {
    pub async fn load(txn: &mut dyn MountTxn) -> Result<LeaseConfig> {
        Ok(record::get(txn, LEASE_CONFIG).await?.unwrap_or_default())
    }

    pub fn to_limits(self) -> RenewalLimits {
        RenewalLimits { ttl: self.ttl, max_ttl: self.max_ttl, ..RenewalLimits::default() }
    }
}

pub(crate) async fn read_lease_config(call: Call<'_>) -> Result<Response> {
    let lease: LeaseConfig = record::get(call.txn, LEASE_CONFIG).await?.ok_or(Error::Absent)?;
    Ok(Response::data(json!({ "ttl": lease.ttl.as_secs(), "max_ttl": lease.max_ttl.as_secs() })))
}

pub(crate) async fn write_lease_config(call: Call<'_>) -> Result<Response> {
    let duration = |field: &str| call.request.duration(field).map(Option::unwrap_or_default);
    record::put(call.txn, LEASE_CONFIG, &LeaseConfig { ttl: duration("ttl")?, max_ttl: duration("max_ttl")? });
    Ok(Response::empty())
}

/// Deletes the record whose key is the path of the request.
pub(crate) async fn delete_record(call: Call<'_>) -> Result<Response> {
    call.txn.delete(call.path);
    Ok(Response::empty())
}
