//! `transit`: uses the transit engine of another server with the Vault API.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::BoxFuture;
use http::{HeaderName, HeaderValue};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::{
    Kms, KmsError, SecretSetting, TargetCluster, WrappedKey, check_path_segment, require_own_key, response_excerpt,
};
use holdfast_base::runtime::Runtime;
use holdfast_base::sync::Mutex;
use holdfast_base::url::UrlParts;
use holdfast_outbound::error_text::ApiMessage;
use holdfast_outbound::{BufferedResponse, Http, Request};

#[derive(Clone, Debug)]
pub struct TransitOptions {
    /// Address of the other server: `https://host:8200`.
    pub address: String,
    /// The token for the other server; `None` if a proxy adds it.
    pub token: Option<SecretSetting>,
    /// Path of the engine's mount.
    pub mount_path: String,
    pub key_name: String,
    /// The namespace of the mount.
    pub namespace: Option<String>,
    /// Whether the token must be renewed.
    pub renews: bool,
}

pub struct Transit {
    http: Http,
    runtime: Runtime,
    options: TransitOptions,
    /// The last warning about the token, to log each only once.
    last_warning: Mutex<String>,
    /// The ciphertext of the last probe.
    probed: Mutex<Option<String>>,
}

impl Transit {
    /// Creates the client, and sends no request yet.
    pub fn new(runtime: Runtime, http: Http, mut options: TransitOptions) -> Transit {
        options.mount_path = options.mount_path.trim_matches('/').to_string();
        options.address = options.address.trim_end_matches('/').to_string();
        Transit { http, runtime, options, last_warning: Mutex::default(), probed: Mutex::default() }
    }

    /// Sends a request. A standby that does not forward requests returns the address of the active node.
    async fn send(&self, path: &str, body: Value) -> Result<BufferedResponse, KmsError> {
        let url = format!("{}/v1/{path}", self.options.address);
        let answer = self.http.send(self.build_request(&url, &body).await?).await?;
        let location = answer.headers.get(http::header::LOCATION).and_then(|value| value.to_str().ok());
        let scheme = |url: &str| UrlParts::split(url).map(|url| url.scheme.to_ascii_lowercase());
        match location.filter(|to| answer.status.as_u16() == 307 && scheme(to) == scheme(&url)) {
            Some(active) => Ok(self.http.send(self.build_request(active, &body).await?).await?),
            None => Ok(answer),
        }
    }

    async fn build_request(&self, url: &str, body: &Value) -> Result<Request, KmsError> {
        let mut request = Request::json(url, body)
            .with_header(HeaderName::from_static("x-vault-request"), HeaderValue::from_static("true"));
        if let Some(token) = &self.options.token {
            let token = token.get(&self.runtime.disk).await?;
            request = request
                .with_secret(HeaderName::from_static("x-vault-token"), token.danger_expose_text().trim())
                .map_err(|broken| KmsError::configuration(broken.reason))?;
        }
        if let Some(namespace) = &self.options.namespace {
            let namespace = HeaderValue::from_str(namespace);
            let namespace = namespace.map_err(|_| KmsError::configuration("the namespace is not valid"))?;
            request = request.with_header(HeaderName::from_static("x-vault-namespace"), namespace);
        }
        Ok(request)
    }

    /// Sends a request for a key: `MOUNT/NAME`.
    async fn send_for_key(&self, operation: &str, key: &str, body: Value) -> Result<BufferedResponse, KmsError> {
        let (mount_path, key_name) = check_path_segment(key)?.rsplit_once('/').unwrap_or(("transit", key));
        self.send(&format!("{mount_path}/{operation}/{key_name}"), body).await
    }

    async fn call(&self, operation: &str, key: &str, body: Value) -> Result<Value, KmsError> {
        self.response_data(operation, key, &self.send_for_key(operation, key, body).await?)
    }

    fn response_data(&self, operation: &str, key: &str, answer: &BufferedResponse) -> Result<Value, KmsError> {
        let address = &self.options.address;
        if answer.status != http::StatusCode::OK {
            let refused = classify_error(answer);
            return Err(KmsError { text: format!("{operation} with {key} at {address}: {refused}"), ..refused });
        }
        let body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        match body.get("data") {
            Some(data) => Ok(data.clone()),
            None => Err(KmsError::transient(format!("{address} returned no data: {}", response_excerpt(answer)))),
        }
    }

    /// Checks that the key exists, by decrypting. Encrypting would create a missing key, if the token may do that. A
    /// mistyped name or a deleted key would then go unnoticed until the cluster cannot be unsealed any more.
    async fn check_key_exists(&self, key: &str) -> Result<(), KmsError> {
        let probed = self.probed.lock().clone();
        let text = probed.unwrap_or_else(|| format!("vault:v1:{}", STANDARD.encode([0; 32])));
        let answer = self.send_for_key("decrypt", key, json!({ "ciphertext": text })).await?;
        match answer.status.as_u16() {
            // Any other refusal of this text shows that the key exists. RSA keys answer 500.
            400 | 500 if !ApiMessage::TransitKeyMissing.is_in(&response_excerpt(&answer)) => Ok(()),
            _ => self.response_data("decrypt", key, &answer).map(drop),
        }
    }

    fn warn_once(&self, text: String) {
        let mut logged_warning = self.last_warning.lock();
        if *logged_warning != text {
            tracing::warn!(address = self.options.address, "seal \"transit\": {text}");
            *logged_warning = text;
        }
    }
}

/// Classifies an error, and says what to do about it.
fn classify_error(answer: &BufferedResponse) -> KmsError {
    let text = response_excerpt(answer);
    match answer.status.as_u16() {
        403 => KmsError::needs_operator(format!(
            "{text}: its token has expired, is missing or revoked, or has no policy for `update` on the key's encrypt and decrypt"
        )),
        400 if ApiMessage::TransitVersionTooOld.is_in(&text) => KmsError::needs_operator(format!(
            "{text}: lower min_decryption_version until the seal key has been encrypted again"
        )),
        400 | 404 if ApiMessage::TransitKeyMissing.is_in(&text) => KmsError::configuration(format!(
            "{text}: there is no key with this name. It is not created automatically, because the name may be mistyped: \
             create it (write -f MOUNT/keys/NAME), or check key_name and mount_path"
        )),
        400 if ApiMessage::TransitWrongKey.is_in(&text) => KmsError::configuration(format!(
            "{text}: the key with this name is not the one that encrypted the seal key"
        )),
        400 | 404 | 405 => KmsError::configuration(format!("{text}: check mount_path, key_name and namespace")),
        _ => KmsError::transient(text),
    }
}

impl Kms for Transit {
    fn key_id(&self) -> String {
        format!("{}/{}", self.options.mount_path, self.options.key_name)
    }

    fn wrap<'a>(&'a self, key: &'a [u8], context: &'a str) -> BoxFuture<'a, Result<WrappedKey, KmsError>> {
        Box::pin(async move {
            let name = self.key_id();
            self.check_key_exists(&name).await?;
            let plain = Zeroizing::new(STANDARD.encode(key));
            let data = self.call("encrypt", &name, json!({ "plaintext": *plain })).await?;
            let text = data.get("ciphertext").and_then(Value::as_str).unwrap_or_default();
            let version = match text.split(':').collect::<Vec<_>>()[..] {
                ["vault", version, _] => version,
                _ => return Err(KmsError::transient("the transit engine returned no ciphertext")),
            };
            if context == super::PROBE {
                *self.probed.lock() = Some(text.to_string());
            }
            // Not every type of key supports associated data, so the context is only stored.
            Ok(WrappedKey {
                key_id: format!("{name}:{version}"),
                context: String::new(),
                blob: text.to_string().into(),
            })
        })
    }

    fn check_offered_key<'a>(&'a self, key_id: &'a str) -> BoxFuture<'a, Result<(), KmsError>> {
        let is_own = key_id.rsplit_once(':').is_some_and(|(key, _)| key == self.key_id());
        Box::pin(std::future::ready(require_own_key(key_id, is_own)))
    }

    fn unwrap<'a>(&'a self, wrapped: &'a WrappedKey) -> BoxFuture<'a, Result<Zeroizing<Vec<u8>>, KmsError>> {
        Box::pin(async move {
            let text = String::from_utf8_lossy(&wrapped.blob);
            // The key that encrypted the copy, whatever key the configuration names now.
            let key = wrapped.key_id.rsplit_once(':').map_or(wrapped.key_id.as_str(), |(key, _)| key);
            let (body, own) = (json!({ "ciphertext": text }), self.key_id());
            let data = match self.call("decrypt", key, body.clone()).await {
                // The key may have moved to the place that the configuration names.
                Err(error) if key != own => self.call("decrypt", &own, body).await.map_err(|_| error)?,
                decrypted => decrypted?,
            };
            let plain = data.get("plaintext").and_then(Value::as_str).and_then(|plain| STANDARD.decode(plain).ok());
            plain.map(Zeroizing::new).ok_or_else(|| KmsError::transient("the transit engine returned no plaintext"))
        })
    }

    /// A proxy may refuse this path, so only an outage is an error.
    fn target(&self) -> BoxFuture<'_, Result<TargetCluster, KmsError>> {
        Box::pin(async move {
            let request = Request::get(format!("{}/v1/sys/seal-status", self.options.address));
            let request =
                request.with_header(HeaderName::from_static("x-vault-request"), HeaderValue::from_static("true"));
            let answer = self.http.send(request).await?;
            let status: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
            if answer.status.is_server_error() || answer.status.as_u16() == 429 {
                return Err(classify_error(&answer));
            }
            match status["sealed"] == true {
                true => Err(KmsError::transient(format!("{} is sealed", self.options.address))),
                false => Ok(TargetCluster {
                    id: status["cluster_id"].as_str().map(String::from),
                    is_sealed_by_transit: status["type"] == "transit",
                }),
            }
        })
    }

    /// Renews the token, and tries again after a failure. Otherwise an expired token would be noticed only at the
    /// next restart.
    fn tend(&self) -> BoxFuture<'_, Result<Option<Duration>, KmsError>> {
        Box::pin(async move {
            if !self.options.renews || self.options.token.is_none() {
                return Ok(None);
            }
            let answer = self.send("auth/token/renew-self", json!({})).await?;
            let body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
            let lease = body.pointer("/auth/lease_duration").and_then(Value::as_u64);
            match (answer.status.as_u16(), lease) {
                (200, Some(0)) => Ok(None),
                (200, Some(seconds)) => {
                    if body.pointer("/auth/renewable") == Some(&Value::Bool(false)) {
                        self.warn_once(format!(
                            "its token cannot be renewed and expires in {seconds} s: use a periodic token"
                        ));
                    }
                    Ok(Some(Duration::from_secs(seconds / 3)))
                }
                // A root token, and one without the policy `default`, cannot be renewed and need not be.
                (400, _) => Ok(None),
                (403, _) => {
                    self.warn_once(
                        "its token cannot renew itself: it is invalid, or lacks the policy `default`".into(),
                    );
                    Ok(None)
                }
                _ => Err(classify_error(&answer)),
            }
        })
    }
}
