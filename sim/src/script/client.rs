//! Sends the requests of a script, and fills their references in from earlier answers.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use holdfast_base::runtime::UnixTime;
use hyper::Method;
use serde_json::{Value, json};
use x509_parser::prelude::{CertificateRevocationList, FromDer};

use super::parser::Request;
use crate::cluster::Cluster;
use crate::cluster::http::HttpClient;
use crate::services::providers::keys::{CA_PEM, CERTIFICATES, FixedKey, USERS, acme_csr, crl_pem};
use crate::services::providers::{HOST, URL, first_password, google_key_file};
use crate::services::{account_service, postgres};
use crate::workload::objects::{BASE_KEY, PASSWORD_HASHES};
use crate::world::SimCluster;
use crate::world::clock::EPOCH;

const DEADLINE: Duration = Duration::from_secs(90);

/// A request without references.
#[derive(Clone, Default)]
pub struct Call {
    pub method: Method,
    pub path: String,
    pub token: String,
    pub body: Bytes,
    pub namespace: Option<&'static str>,
    pub is_wrapped: bool,
    pub has_certificate: bool,
}

#[derive(Clone, Default)]
pub struct Answer {
    /// 0 if there was no answer.
    pub status: u16,
    pub body: Value,
    pub bytes: Bytes,
    pub time: UnixTime,
}

/// The facts of a CRL that do not depend on random numbers.
#[derive(Clone, Copy)]
pub struct Crl {
    pub entries: usize,
    /// Whether the time of its next update had passed when it was returned.
    pub is_expired: bool,
}

/// Answers by their labels.
#[derive(Default)]
pub struct Answers(pub BTreeMap<String, Answer>);

pub struct Client {
    cluster: SimCluster,
    http: HttpClient,
    /// The node that gets the requests.
    pub node: usize,
}

/// The values of `${fixed.NAME}`.
static FIXED: LazyLock<Value> = LazyLock::new(|| {
    let (user, expiry) = (USERS[0], EPOCH.seconds() + 3000);
    let jwt = |issuer: &str, audience: &str| {
        let claims =
            json!({ "iss": issuer, "aud": audience, "sub": user, "oid": user, "groups": ["staff"], "exp": expiry });
        FixedKey::Trusted.sign_jwt(&claims)
    };
    let pem =
        |kind: &str, der: &[u8]| format!("-----BEGIN {kind}-----\n{}\n-----END {kind}-----\n", STANDARD.encode(der));
    json!({
        "url": URL,
        "url_base64": STANDARD.encode(URL),
        "host": HOST,
        "iam_url": format!("http://{}", std::net::IpAddr::from(account_service::ADDRESS)),
        "database_url": postgres::URL,
        "create_user": postgres::CREATE,
        "ca": *CA_PEM,
        "certificate": pem("CERTIFICATE", &CERTIFICATES[0].cert[0]),
        "crl": crl_pem(&[user], EPOCH.seconds(), Duration::from_secs(10_000 * 3600)),
        "csr": pem("CERTIFICATE REQUEST", &URL_SAFE_NO_PAD.decode(acme_csr("app.test")).unwrap_or_default()),
        "private_key": FixedKey::Trusted.private_pem(),
        "public_key": FixedKey::Trusted.public_pem(),
        "other_public_key": FixedKey::Subject.public_pem(),
        "key_backup": STANDARD.encode(BASE_KEY),
        "passwords": USERS.map(first_password),
        "password_hashes": PASSWORD_HASHES,
        "jwt": jwt(URL, "own"),
        "google_jwt": jwt("accounts.google.com", "vault/app"),
        "google_key": google_key_file("robot", "robot.0"),
    })
});

impl Answer {
    pub fn is_success(&self) -> bool {
        (200..400).contains(&self.status)
    }

    /// A locked namespace answers with status 503, as in Vault.
    pub fn is_refusal(&self) -> bool {
        (400..500).contains(&self.status) || self.text("/errors/0").is_some_and(|text| text.contains("has been locked"))
    }

    pub fn crl(&self) -> Option<Crl> {
        let mut texts = ["/data/certificate", "/data/crl", "/text"].into_iter().filter_map(|field| self.text(field));
        let text = texts.find(|text| text.starts_with("-----BEGIN X509 CRL"))?;
        let (_, pem) = x509_parser::pem::parse_x509_pem(text.as_bytes()).ok()?;
        let (_, crl) = CertificateRevocationList::from_der(&pem.contents).ok()?;
        let is_expired = crl.next_update().is_some_and(|next| next.timestamp() < self.time.seconds());
        Some(Crl { entries: crl.iter_revoked_certificates().count(), is_expired })
    }

    pub fn text(&self, pointer: &str) -> Option<&str> {
        self.body.pointer(pointer)?.as_str().filter(|text| !text.is_empty())
    }
}

impl Answers {
    /// Returns the value of a reference such as `ann.data.id`.
    pub fn find(&self, reference: &str) -> Option<&Value> {
        let (label, path) = reference.split_once('.')?;
        let body = if label == "fixed" { &*FIXED } else { &self.0.get(label)?.body };
        body.pointer(&format!("/{}", path.replace('.', "/"))).filter(|value| !value.is_null())
    }

    /// Returns `None` if the request refers to an answer that is missing.
    pub fn fill_in(&self, request: &Request, root_token: &str) -> Option<Call> {
        let body = match &request.upload {
            Some(label) => self.0.get(label)?.bytes.clone(),
            None => self.replace_references(&request.body)?.into(),
        };
        Some(Call {
            method: request.method.clone(),
            path: self.replace_references(&request.path)?,
            token: self.replace_references(request.token.as_deref().unwrap_or(root_token))?,
            body,
            namespace: None,
            is_wrapped: request.is_wrapped,
            has_certificate: request.has_certificate,
        })
    }

    pub fn replace_references(&self, text: &str) -> Option<String> {
        let mut parts = text.split("${");
        let mut filled = parts.next()?.to_string();
        for part in parts {
            let (reference, rest) = part.split_once('}')?;
            // A text keeps its escapes of JSON, but not its quotes.
            let value = self.find(reference)?.to_string();
            filled += value.strip_prefix('"').and_then(|inner| inner.strip_suffix('"')).unwrap_or(&value);
            filled += rest;
        }
        Some(filled)
    }
}

impl Client {
    pub fn new(cluster: SimCluster) -> Client {
        Client { http: cluster.new_client(), cluster, node: 0 }
    }

    pub fn now(&self) -> UnixTime {
        self.http.clock().now()
    }

    /// Drops the connections, which a power cut leaves open.
    pub fn reconnect(&mut self) {
        self.http = self.cluster.new_client();
    }

    pub async fn send(&self, call: &Call) -> Answer {
        self.send_to(self.node, call).await
    }

    pub async fn send_to(&self, node: usize, call: &Call) -> Answer {
        let http = call.namespace.map_or_else(|| self.http.clone(), |namespace| self.http.with_namespace(namespace));
        let http = if call.has_certificate { http.with_certificate(&CERTIFICATES[0]) } else { http };
        let (path, wrap) = (format!("/v1/{}", call.path), call.is_wrapped.then(|| "2h".to_string()));
        let sent =
            http.call_raw(self.cluster.address(node), call.method.clone(), &path, &call.token, call.body.clone(), wrap);
        let (status, bytes) = tokio::time::timeout(DEADLINE, sent).await.ok().and_then(Result::ok).unwrap_or_default();
        let as_text = |_| std::str::from_utf8(&bytes).map_or(Value::Null, |text| json!({ "text": text }));
        let body = serde_json::from_slice(&bytes).unwrap_or_else(as_text);
        let errors = body.get("errors").map(Value::to_string).unwrap_or_default();
        self.cluster.trace().event(
            "load",
            "api",
            format_args!("n{} {} {path} {status} {errors}", node + 1, call.method),
        );
        Answer { status, body, bytes, time: self.now() }
    }
}
