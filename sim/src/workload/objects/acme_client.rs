//! An ACME client (RFC 8555): it fetches a nonce, signs a request, and extracts the ids from the answer.

use std::io;
use std::net::IpAddr;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use hmac::{Hmac, KeyInit, Mac};
use hyper::{Method, Response};
use serde_json::{Value, json};
use sha2::Sha256;

use crate::cluster::http::{HttpClient, HttpError, HttpResponse};
use crate::services::providers::keys::{FixedKey, base64url};

/// The beginning of the URLs in signatures. No client connects to it.
pub const ORIGIN: &str = "https://ca.test";

#[derive(Clone, Copy)]
pub struct AcmeSigner {
    pub key: FixedKey,
    /// Whether the client sends the signed request twice, and reports the second answer.
    pub replays: bool,
}

impl AcmeSigner {
    /// Sends a request. `body` has the `payload`, and the id of the `account` or the `binding` of a new one.
    pub async fn send(self, http: &HttpClient, to: IpAddr, path: &str, body: &str) -> Result<HttpResponse, HttpError> {
        let no_effect = || HttpError::Connect(io::Error::other("the client has no valid nonce"));
        let directory = format!("{}/acme", path.split("/acme/").next().unwrap_or_default());
        let nonce_path = format!("{directory}/new-nonce");
        let fresh = http.call_with_headers(to, Method::GET, &nonce_path, "", Bytes::new(), None).await;
        let fresh = fresh.map_err(|_| no_effect())?;
        // A restore may have removed the mount.
        if fresh.status().is_client_error() {
            return Ok(summarize(&fresh));
        }
        let signed = self.sign(&directory, path, header(&fresh, "replay-nonce").ok_or_else(no_effect)?, body);
        let answer = summarize(&http.call_with_headers(to, Method::POST, path, "", signed.clone(), None).await?);
        // A new active node refuses the nonces of its predecessor.
        if answer.body["type"] == "urn:ietf:params:acme:error:badNonce" {
            return Err(no_effect());
        }
        if self.replays && answer.status < 500 && !answer.is_secondary_refusal() {
            return Ok(summarize(&http.call_with_headers(to, Method::POST, path, "", signed, None).await?));
        }
        Ok(answer)
    }

    fn sign(self, directory: &str, path: &str, nonce: &str, body: &str) -> Bytes {
        let (body, url) = (serde_json::from_str::<Value>(body).unwrap_or_default(), format!("{ORIGIN}{path}"));
        let (mut protected, mut payload) =
            (json!({ "alg": "EdDSA", "nonce": nonce, "url": url }), body["payload"].clone());
        match body["account"].as_str() {
            Some(id) => protected["kid"] = format!("{ORIGIN}{directory}/account/{id}").into(),
            None => protected["jwk"] = self.key.jwk(),
        }
        if let Some(secret) = body["binding"]["key"].as_str() {
            let protected = json!({ "alg": "HS256", "kid": body["binding"]["id"], "url": url });
            payload["externalAccountBinding"] = build_jws(&protected, &self.key.jwk(), |text| {
                let secret = URL_SAFE_NO_PAD.decode(secret).unwrap_or_default();
                let mac = Hmac::<Sha256>::new_from_slice(&secret).expect("HMAC takes keys of any length");
                base64url(mac.chain_update(text).finalize().into_bytes())
            });
        }
        build_jws(&protected, &payload, |text| self.key.sign(text)).to_string().into()
    }
}

fn build_jws(protected: &Value, payload: &Value, sign: impl Fn(&str) -> String) -> Value {
    let protected = base64url(protected.to_string());
    let payload = if payload.is_null() { String::new() } else { base64url(payload.to_string()) };
    json!({ "signature": sign(&format!("{protected}.{payload}")), "protected": protected, "payload": payload })
}

fn header<'a>(response: &'a Response<Bytes>, name: &str) -> Option<&'a str> {
    response.headers().get(name)?.to_str().ok()
}

/// Adds the `id` of the object, the id of its first `authorization`, and the `der` of a certificate to the answer.
fn summarize(response: &Response<Bytes>) -> HttpResponse {
    let last_segment = |url: Option<&str>| json!(url.and_then(|url| url.rsplit('/').next()));
    let mut body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    body["id"] = last_segment(header(response, "location"));
    body["authorization"] = last_segment(body["authorizations"][0].as_str());
    if let Ok((_, pem)) = x509_parser::pem::parse_x509_pem(response.body()) {
        body["der"] = base64url(&pem.contents).into();
    }
    HttpResponse { status: response.status().as_u16(), body }
}
