//! Credentials for Google: the key of a service account, a federated workload, or the machine.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::{HeaderName, HeaderValue};
use rustls::SignatureScheme;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use serde_json::{Value, json};
use zeroize::Zeroizing;

use crate::outbound::{GOOGLE_CLOCK_MARGIN, Http, Request};
use crate::runtime::Runtime;
use crate::seal::kms::form::{encode_form, form_request};
use crate::seal::kms::secret_setting::read_file;
use crate::seal::kms::{KmsError, token};
use crate::secret::Secret;

pub(crate) struct TokenProvider {
    runtime: Runtime,
    http: Http,
    direct: Http,
    file: Option<String>,
    env: Arc<BTreeMap<String, String>>,
    cached_token: token::TokenCache,
}

/// Lifetime of a token that is signed here.
const LIFE: Duration = Duration::from_secs(3600);

const SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";

impl TokenProvider {
    pub fn new(
        runtime: Runtime,
        http: Http,
        direct: Http,
        file: Option<String>,
        env: Arc<BTreeMap<String, String>>,
    ) -> TokenProvider {
        TokenProvider { runtime, http, direct, file, env, cached_token: token::TokenCache::default() }
    }

    pub fn clear_cache(&self) {
        self.cached_token.clear();
    }

    pub async fn access_token(&self) -> Result<Secret, KmsError> {
        if let Some(token) = self.cached_token.get(&self.runtime.clock) {
            return Ok(token);
        }
        let (token, life) = match &self.file {
            None => self.machine_token().await?,
            Some(file) => self.token_from_file(file).await?,
        };
        self.cached_token.store(&self.runtime.clock, &token, life);
        Ok(token)
    }

    /// Returns a token for a service account whose key is in the credentials file.
    pub fn service_account_token(&self, account: &Value) -> Result<Secret, KmsError> {
        self.sign_token(account).map_err(|text| KmsError::configuration(format!("the service account's key: {text}")))
    }

    async fn machine_token(&self) -> Result<(Secret, Duration), KmsError> {
        let host = self.env.get("GCE_METADATA_HOST").map_or("metadata.google.internal", String::as_str);
        let url = format!("http://{host}/computeMetadata/v1/instance/service-accounts/default/token");
        let flavor = (HeaderName::from_static("metadata-flavor"), HeaderValue::from_static("Google"));
        let answer = self.direct.send(Request::get(url).with_header(flavor.0, flavor.1)).await?;
        token::parse_token_response(&answer, "the identity of this machine")
    }

    async fn token_from_file(&self, file: &str) -> Result<(Secret, Duration), KmsError> {
        // Terraform's users put the content of the file into GOOGLE_CREDENTIALS. No message may show it.
        let (content, file) = match file.contains('{') {
            true => (Secret::from(file), "(given as JSON)"),
            false => (read_file(&self.runtime.disk, Path::new(file.trim_start_matches("file://"))).await?, file),
        };
        let wrong = |text: &str| KmsError::configuration(format!("credentials {file}: {text}"));
        let read: Value = serde_json::from_slice(content.danger_expose()).map_err(|_| wrong("not JSON"))?;
        match read["type"].as_str().unwrap_or_default() {
            "service_account" => self.sign_token(&read).map(|token| (token, LIFE)).map_err(wrong),
            "external_account" => self.exchange_workload_token(&read, file).await,
            other => Err(wrong(&format!("{other:?} is neither a service_account nor an external_account"))),
        }
    }

    /// Returns a token that is signed with the account's key. It is valid without a request to Google
    /// (google.aip.dev/auth/4111).
    fn sign_token(&self, account: &Value) -> Result<Secret, &'static str> {
        let text = |name: &str| account[name].as_str().unwrap_or_default();
        let email = text("client_email");
        let key =
            PrivateKeyDer::from_pem_slice(text("private_key").as_bytes()).map_err(|_| "private_key is not PEM")?;
        let key =
            rustls::crypto::aws_lc_rs::sign::any_supported_type(&key).map_err(|_| "private_key is not an RSA key")?;
        let signer = key.choose_scheme(&[SignatureScheme::RSA_PKCS1_SHA256]).ok_or("private_key is not an RSA key")?;
        let now = self.runtime.clock.now().seconds() - GOOGLE_CLOCK_MARGIN;
        let until = now + LIFE.as_secs() as i64;
        let head = json!({ "alg": "RS256", "typ": "JWT", "kid": text("private_key_id") });
        let claims = json!({ "iss": email, "sub": email, "scope": SCOPE, "iat": now, "exp": until });
        let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
        let signed = Zeroizing::new(format!("{}.{}", part(&head), part(&claims)));
        let signature = signer.sign(signed.as_bytes()).map_err(|_| "private_key cannot sign")?;
        let token = Zeroizing::new(format!("{}.{}", *signed, URL_SAFE_NO_PAD.encode(signature)));
        Ok(Secret::from(token.as_str()))
    }

    /// Exchanges the workload's token for a token of Google (google.aip.dev/auth/4117).
    async fn exchange_workload_token(&self, account: &Value, file: &str) -> Result<(Secret, Duration), KmsError> {
        let text = |name: &str| account[name].as_str().unwrap_or_default();
        let source = &account["credential_source"];
        let Some(path) = source["file"].as_str() else {
            return Err(KmsError::configuration(format!(
                "credentials {file}: an external account is supported only if its token is in a file"
            )));
        };
        let mut subject = read_file(&self.runtime.disk, Path::new(path)).await?;
        if source["format"]["type"].as_str() == Some("json") {
            let field = source["format"]["subject_token_field_name"].as_str().unwrap_or_default();
            let read: Value = serde_json::from_slice(subject.danger_expose()).unwrap_or_default();
            subject = read[field].as_str().unwrap_or_default().into();
        }
        let own = [
            ("grant_type", "urn:ietf:params:oauth:grant-type:token-exchange"),
            ("requested_token_type", "urn:ietf:params:oauth:token-type:access_token"),
            ("subject_token", subject.danger_expose_text().trim()),
            ("subject_token_type", text("subject_token_type")),
            ("audience", text("audience")),
            ("scope", SCOPE),
        ];
        let source = format!("the workload identity of {file}");
        let answer = self.http.send(form_request(text("token_url").to_string(), encode_form(&own))).await?;
        let (token, life) = token::parse_token_response(&answer, &source)?;
        let impersonate = text("service_account_impersonation_url");
        if impersonate.is_empty() {
            return Ok((token, life));
        }
        let bearer = Zeroizing::new(format!("Bearer {}", token.danger_expose_text()));
        let request = Request::json(impersonate, &json!({ "scope": [SCOPE], "lifetime": "3600s" }));
        let answer = self.http.send(request.with_secret(http::header::AUTHORIZATION, &bearer)?).await?;
        let body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        match body["accessToken"].as_str() {
            Some(token) => Ok((token.into(), LIFE)),
            None => Err(KmsError::needs_operator(format!("{source}: {}", super::response_excerpt(&answer)))),
        }
    }
}
