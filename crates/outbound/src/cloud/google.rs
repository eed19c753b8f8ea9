//! Credentials for Google: the key of a service account, a federated workload, a person, or the machine.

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

use super::{
    TokenCache, TokenError, fetch_metadata, form_request, parse_token_response, read_secret_file, response_error,
};
use crate::{GOOGLE_CLOCK_MARGIN, Http, Request, percent_encode};
use holdfast_base::runtime::Runtime;
use holdfast_base::secret::Secret;

pub struct TokenProvider {
    runtime: Runtime,
    http: Http,
    direct: Http,
    file: Option<String>,
    env: Arc<BTreeMap<String, String>>,
    cached_token: TokenCache,
}

/// Lifetime of a token that is signed here.
const LIFE: Duration = Duration::from_secs(3600);

const SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";

/// Returns the credentials that the environment names: the path of a file, or its content.
pub fn credentials_from_env(env: &BTreeMap<String, String>) -> Option<String> {
    let names = ["GOOGLE_CREDENTIALS", "GOOGLE_APPLICATION_CREDENTIALS"];
    names.iter().find_map(|name| env.get(*name).filter(|file| !file.is_empty())).cloned()
}

/// Signs claims with the key in the credentials of a service account.
///
/// # Errors
/// If `private_key` is no RSA key.
pub fn sign_claims(account: &Value, claims: &Value) -> Result<Secret, &'static str> {
    let text = |name: &str| account[name].as_str().unwrap_or_default();
    let key = PrivateKeyDer::from_pem_slice(text("private_key").as_bytes()).map_err(|_| "private_key is not PEM")?;
    let key = rustls::crypto::aws_lc_rs::sign::any_supported_type(&key).map_err(|_| "private_key is not an RSA key")?;
    let signer = key.choose_scheme(&[SignatureScheme::RSA_PKCS1_SHA256]).ok_or("private_key is not an RSA key")?;
    let head = json!({ "alg": "RS256", "typ": "JWT", "kid": text("private_key_id") });
    let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
    let signed = Zeroizing::new(format!("{}.{}", part(&head), part(claims)));
    let signature = signer.sign(signed.as_bytes()).map_err(|_| "private_key cannot sign")?;
    let token = Zeroizing::new(format!("{}.{}", *signed, URL_SAFE_NO_PAD.encode(signature)));
    Ok(Secret::from(token.as_str()))
}

impl TokenProvider {
    /// Sends no request yet. `file` is the path or the content of the credentials; without it the machine's identity is
    /// used. `direct` sends without a proxy.
    pub fn new(
        runtime: Runtime,
        http: Http,
        direct: Http,
        file: Option<String>,
        env: Arc<BTreeMap<String, String>>,
    ) -> TokenProvider {
        TokenProvider {
            runtime: runtime.for_server_identity(),
            http,
            direct,
            file,
            env,
            cached_token: TokenCache::default(),
        }
    }

    pub fn clear_cache(&self) {
        self.cached_token.clear();
    }

    pub async fn access_token(&self) -> Result<Secret, TokenError> {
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
    pub fn service_account_token(&self, account: &Value) -> Result<Secret, TokenError> {
        self.sign_token(account).map_err(|text| TokenError::Settings(format!("the service account's key: {text}")))
    }

    /// Returns the content of the credentials; `None` for the identity of the machine.
    pub async fn credentials(&self) -> Result<Option<Value>, TokenError> {
        match &self.file {
            Some(file) => Ok(Some(self.read_credentials(file).await?.0)),
            None => Ok(None),
        }
    }

    /// Returns a token in which Google states the identity of this machine and of one of its service accounts.
    pub async fn identity_token(&self, account: &str, audience: &str) -> Result<Secret, TokenError> {
        let path = format!("{}/identity?audience={}&format=full", percent_encode(account), percent_encode(audience));
        let answer = fetch_metadata(&self.direct, self.metadata_request(&path)).await?;
        match std::str::from_utf8(&answer.body) {
            Ok(token) if answer.status == 200 => Ok(token.trim().into()),
            _ => Err(response_error(&answer, "the identity of this machine")),
        }
    }

    /// Asks Google to sign claims for a service account. That needs the permission `iam.serviceAccounts.signJwt`.
    pub async fn sign_as(&self, account: &str, claims: &Value) -> Result<Secret, TokenError> {
        let endpoint = self.env.get("CLOUDSDK_API_ENDPOINT_OVERRIDES_IAMCREDENTIALS");
        let endpoint = endpoint.map_or("https://iamcredentials.googleapis.com", |url| url.trim_end_matches('/'));
        let url = format!("{endpoint}/v1/projects/-/serviceAccounts/{}:signJwt", percent_encode(account));
        let bearer = Zeroizing::new(format!("Bearer {}", self.access_token().await?.danger_expose_text()));
        let request = Request::json(url, &json!({ "payload": claims.to_string() }));
        let answer = self.http.send_idempotent(request.with_secret(http::header::AUTHORIZATION, &bearer)?).await?;
        let body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        let token = body["signedJwt"].as_str().map(Secret::from);
        token.ok_or_else(|| response_error(&answer, &format!("the signature of {account}")))
    }

    async fn machine_token(&self) -> Result<(Secret, Duration), TokenError> {
        self.runtime.check_server_identity().map_err(|error| TokenError::Settings(error.to_string()))?;
        let answer = fetch_metadata(&self.direct, self.metadata_request("default/token")).await?;
        parse_token_response(&answer, "the identity of this machine", &self.runtime.clock)
    }

    fn metadata_request(&self, path: &str) -> Request {
        let host = self.env.get("GCE_METADATA_HOST").map_or("metadata.google.internal", String::as_str);
        let request = Request::get(format!("http://{host}/computeMetadata/v1/instance/service-accounts/{path}"));
        request.with_header(HeaderName::from_static("metadata-flavor"), HeaderValue::from_static("Google"))
    }

    /// Returns the credentials, and their name for messages.
    async fn read_credentials<'a>(&self, file: &'a str) -> Result<(Value, &'a str), TokenError> {
        // Terraform's users put the content of the file into GOOGLE_CREDENTIALS. No message may show it.
        let (content, file) = match file.contains('{') {
            true => (Secret::from(file), "(given as JSON)"),
            false => (read_secret_file(&self.runtime.disk, Path::new(file.trim_start_matches("file://"))).await?, file),
        };
        let read = serde_json::from_slice(content.danger_expose());
        Ok((read.map_err(|_| TokenError::Settings(format!("credentials {file}: not JSON")))?, file))
    }

    async fn token_from_file(&self, file: &str) -> Result<(Secret, Duration), TokenError> {
        let (read, file) = self.read_credentials(file).await?;
        if read["type"] != "impersonated_service_account" {
            return self.token_from_credentials(&read, file).await;
        }
        let (token, _) = self.token_from_credentials(&read["source_credentials"], file).await?;
        self.impersonate(&read, &token, &format!("the impersonation of {file}")).await
    }

    async fn token_from_credentials(&self, read: &Value, file: &str) -> Result<(Secret, Duration), TokenError> {
        let wrong = |text: &str| TokenError::Settings(format!("credentials {file}: {text}"));
        match read["type"].as_str().unwrap_or_default() {
            "service_account" => self.sign_token(read).map(|token| (token, LIFE)).map_err(wrong),
            "external_account" => self.exchange_workload_token(read, file).await,
            "authorized_user" => self.refresh_user_token(read, file).await,
            other => Err(wrong(&format!("{other:?} is not a supported type"))),
        }
    }

    /// Returns a token that is signed with the account's key. It is valid without a request to Google
    /// (google.aip.dev/auth/4111).
    fn sign_token(&self, account: &Value) -> Result<Secret, &'static str> {
        let email = account["client_email"].as_str().unwrap_or_default();
        let now = self.runtime.clock.now().seconds() - GOOGLE_CLOCK_MARGIN;
        let until = now + LIFE.as_secs() as i64;
        sign_claims(account, &json!({ "iss": email, "sub": email, "scope": SCOPE, "iat": now, "exp": until }))
    }

    /// Uses the credentials that `gcloud auth application-default login` has stored (google.aip.dev/auth/4113).
    async fn refresh_user_token(&self, user: &Value, file: &str) -> Result<(Secret, Duration), TokenError> {
        let field = |name: &'static str| (name, user[name].as_str().unwrap_or_default());
        let form =
            [("grant_type", "refresh_token"), field("refresh_token"), field("client_id"), field("client_secret")];
        let url = user["token_uri"].as_str().unwrap_or("https://oauth2.googleapis.com/token");
        parse_token_response(
            &self.http.send(form_request(url, &form)).await?,
            &format!("the user of {file}"),
            &self.runtime.clock,
        )
    }

    /// Exchanges the workload's token for a token of Google (google.aip.dev/auth/4117).
    async fn exchange_workload_token(&self, account: &Value, file: &str) -> Result<(Secret, Duration), TokenError> {
        let text = |name: &str| account[name].as_str().unwrap_or_default();
        let source = &account["credential_source"];
        let mut subject = match (source["file"].as_str(), source["url"].as_str()) {
            (Some(path), _) => read_secret_file(&self.runtime.disk, Path::new(path)).await?,
            // With `environment_id`, the URL returns keys of AWS instead of a token.
            (None, Some(url)) if source["environment_id"].is_null() => {
                self.fetch_workload_token(url, &source["headers"], file).await?
            }
            _ => {
                let reason = "an external account is supported only if its token is in a file or at a URL";
                return Err(TokenError::Settings(format!("credentials {file}: {reason}")));
            }
        };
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
        let answer = self.http.send(form_request(text("token_url"), &own)).await?;
        let (token, life) = parse_token_response(&answer, &source, &self.runtime.clock)?;
        match text("service_account_impersonation_url") {
            "" => Ok((token, life)),
            _ => self.impersonate(account, &token, &source).await,
        }
    }

    async fn fetch_workload_token(&self, url: &str, headers: &Value, file: &str) -> Result<Secret, TokenError> {
        let mut request = Request::get(url);
        for (name, value) in headers.as_object().cloned().unwrap_or_default() {
            let invalid = |_| TokenError::Settings(format!("credentials {file}: {name:?} is not the name of a header"));
            let header = HeaderName::from_bytes(name.as_bytes()).map_err(invalid)?;
            request = request.with_secret(header, value.as_str().unwrap_or_default())?;
        }
        // A source without TLS is local to the machine, and a proxy must not see its token.
        let client = if url.starts_with("https://") { &self.http } else { &self.direct };
        let answer = fetch_metadata(client, request).await?;
        match std::str::from_utf8(&answer.body) {
            Ok(token) if answer.status == 200 => Ok(token.into()),
            _ => Err(response_error(&answer, &format!("the credential_source of {file}"))),
        }
    }

    /// Exchanges a token for one of the service account that the credentials name.
    async fn impersonate(
        &self,
        credentials: &Value,
        token: &Secret,
        source: &str,
    ) -> Result<(Secret, Duration), TokenError> {
        let mut fields = json!({ "scope": [SCOPE], "lifetime": "3600s" });
        if let Some(delegates) = credentials.get("delegates") {
            fields["delegates"] = delegates.clone();
        }
        let bearer = Zeroizing::new(format!("Bearer {}", token.danger_expose_text()));
        let request =
            Request::json(credentials["service_account_impersonation_url"].as_str().unwrap_or_default(), &fields);
        let answer = self.http.send(request.with_secret(http::header::AUTHORIZATION, &bearer)?).await?;
        let body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        match body["accessToken"].as_str() {
            Some(token) => Ok((token.into(), LIFE)),
            None => Err(response_error(&answer, source)),
        }
    }
}
