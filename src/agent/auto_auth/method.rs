//! Logs in with each auth method. The credentials are read at each login from files that other programs write.

use std::path::Path;

use serde_json::{Map, Value, json};

use super::{AgentContext, format_error, is_final};
use crate::client::login::aws::{self, AwsLogin};
use crate::client::login::azure::{self, AzureLogin};
use crate::client::login::gcp::{self, GcpLogin};
use crate::client::secret::ApiAuth;
use crate::client::{ApiRequest, ApiSecret, Client, ClientError};
use holdfast_backend::logical::namespace::parse_path;
use holdfast_base::secret::Secret;
use holdfast_config::agent::{Method, MethodKind};

/// The result of a login.
pub(super) enum LoginResult {
    Token(ApiAuth),
    /// The wrapping information that a sink writes, because the token is wrapped.
    Wrapped(Secret),
}

/// Credentials that were read earlier. Their files may be missing at the next login.
#[derive(Default)]
pub(super) struct Credentials {
    role_id: Option<Secret>,
    secret_id: Option<Secret>,
    /// The signed token or the password.
    proof: Option<Secret>,
}

impl Credentials {
    /// # Errors
    /// The error names the file, or contains the server's message.
    pub(super) async fn log_in(&mut self, shared: &AgentContext, method: &Method) -> Result<LoginResult, String> {
        let client = shared.client.with(|config| {
            config.max_retries = 0;
            config.wrap_ttl = method.wrap_ttl.map(holdfast_base::duration::format_like_go);
            if let MethodKind::Cert { ca_cert, client, .. } = &method.kind {
                if ca_cert.is_some() {
                    config.tls.ca_cert_bytes = None;
                    config.tls.ca_cert.clone_from(ca_cert);
                }
                if let Some((cert, key)) = client {
                    config.tls.client_pem = None;
                    (config.tls.client_cert, config.tls.client_key) = (Some(cert.clone()), Some(key.clone()));
                }
            }
        });
        let body = match &method.kind {
            MethodKind::TokenFile { path } => return load_token_file(shared, &client, path).await,
            MethodKind::AppRole { role_id_file, secret_id_file, remove_secret_id_file, secret_id_wrapping_path } => {
                self.read_role_id(shared, role_id_file).await?;
                if let Some(file) = secret_id_file {
                    let wrapped = secret_id_wrapping_path.as_deref();
                    self.read_secret_id(shared, method, file, *remove_secret_id_file, wrapped).await?;
                }
                let mut body = json!({ "role_id": text_or_empty(self.role_id.as_ref()) });
                if self.secret_id.is_some() {
                    body["secret_id"] = text_or_empty(self.secret_id.as_ref()).into();
                }
                body
            }
            MethodKind::Kubernetes { role, token_path } => {
                let token = read_trimmed(shared, token_path).await?;
                json!({ "role": role, "jwt": token.danger_expose_text() })
            }
            MethodKind::Jwt { path, role, remove, remove_follows_links } => {
                let jwt = self.read_jwt_or_password(shared, path, remove.then_some(*remove_follows_links)).await?;
                json!({ "role": role, "jwt": jwt.danger_expose_text() })
            }
            MethodKind::Ldap { password_file: file, remove, remove_follows_links, .. } => {
                let password = self.read_jwt_or_password(shared, file, remove.then_some(*remove_follows_links)).await?;
                json!({ "password": password.danger_expose_text() })
            }
            MethodKind::Cert { name, .. } => match name {
                Some(name) => json!({ "name": name }),
                None => json!({}),
            },
            MethodKind::Aws { role, region, header_value, credentials } => {
                let (access_key, secret_key, session_token) = match credentials.clone() {
                    Some((key, secret, session)) => (Some(key), Some(secret), session),
                    None => (None, None, None),
                };
                let (role, region, header_value) = (role.clone(), region.clone(), header_value.clone());
                let login = AwsLogin { role, region, header_value, access_key, secret_key, session_token };
                Value::Object(aws::signed(&shared.runtime, &shared.environment, &login).await?)
            }
            MethodKind::GitHub { token_file } => {
                json!({ "token": read_trimmed(shared, token_file).await?.danger_expose_text() })
            }
            MethodKind::Gcp { role, is_machine, credentials, service_account, lifetime } => {
                let login = GcpLogin {
                    role: role.clone(),
                    is_machine: Some(*is_machine),
                    credentials: credentials.clone(),
                    service_account: service_account.clone(),
                    lifetime: *lifetime,
                };
                gcp::build_body(&shared.runtime, &shared.environment, &login).await?
            }
            MethodKind::Azure { role, resource, client_id, object_id, from_environment } => {
                let login = AzureLogin {
                    role: role.clone(),
                    resource: Some(resource.clone()),
                    client_id: client_id.clone(),
                    object_id: object_id.clone(),
                    from_environment: *from_environment,
                };
                azure::build_body(&shared.runtime, &shared.environment, &login).await?
            }
        };
        let path = match &method.kind {
            MethodKind::Ldap { username, .. } => format!("{}/login/{username}", method.mount_path),
            _ => format!("{}/login", method.mount_path),
        };
        let request = ApiRequest::put(path, body).anonymous();
        let answer = client.send(request).await.map_err(|error| format_error(&error))?;
        to_login_result(answer.secret().unwrap_or_default())
    }

    /// Reads the signed token or the password. If `remove` is set, removes the file, and also follows a link if it is true.
    pub(super) async fn read_jwt_or_password(
        &mut self,
        shared: &AgentContext,
        file: &Path,
        remove: Option<bool>,
    ) -> Result<Secret, String> {
        let proof = match read_trimmed(shared, file).await {
            Ok(proof) => self.proof.insert(proof).clone(),
            // The agent may have removed the file earlier, or another program is about to fill it.
            Err(error) => return self.proof.clone().ok_or(error),
        };
        if let Some(follow_link) = remove {
            remove_file(shared, file, follow_link).await;
        }
        Ok(proof)
    }

    async fn read_role_id(&mut self, shared: &AgentContext, file: &Path) -> Result<(), String> {
        match read_trimmed(shared, file).await {
            Ok(id) => self.role_id = Some(id),
            Err(error) if self.role_id.is_none() => return Err(error),
            Err(_) => {}
        }
        Ok(())
    }

    /// Reads a new secret id from its file, if the file exists. If `wrapped` is set, the file contains a wrapping
    /// token that must have been created by a request to this path. A token that was created by another path may come
    /// from an attacker.
    async fn read_secret_id(
        &mut self,
        shared: &AgentContext,
        method: &Method,
        file: &Path,
        remove: bool,
        wrapped: Option<&str>,
    ) -> Result<(), String> {
        let id = match read_trimmed(shared, file).await {
            Ok(id) => id,
            Err(error) if self.secret_id.is_none() => return Err(error),
            Err(_) => return Ok(()),
        };
        let id = match wrapped {
            Some(path) => unwrap_secret_id(shared, method, &id, path).await,
            None => Ok(id),
        };
        // A wrapping token can be used only once, so it is removed even if it was the wrong one. It stays if the
        // server did not answer, because it is then still unused.
        if remove && !matches!(id, Err(UnwrapError::Retryable(_))) {
            remove_file(shared, file, false).await;
        }
        let describe = |refusal| match refusal {
            UnwrapError::Retryable(error) | UnwrapError::Final(error) => format!("{}: {error}", file.display()),
        };
        self.secret_id = Some(id.map_err(describe)?);
        Ok(())
    }
}

fn text_or_empty(secret: Option<&Secret>) -> &str {
    secret.map_or("", Secret::danger_expose_text)
}

/// The reason why there is no secret id.
enum UnwrapError {
    /// The wrapping token may still be valid.
    Retryable(String),
    /// The wrapping token is no longer valid.
    Final(String),
}

impl From<ClientError> for UnwrapError {
    fn from(error: ClientError) -> UnwrapError {
        if is_final(&error) {
            UnwrapError::Final(format_error(&error))
        } else {
            UnwrapError::Retryable(format_error(&error))
        }
    }
}

/// Unwraps the secret id in a wrapping token.
async fn unwrap_secret_id(
    shared: &AgentContext,
    method: &Method,
    token: &Secret,
    path: &str,
) -> Result<Secret, UnwrapError> {
    let client = shared.client.with(|config| {
        config.token = token.clone();
        config.wrap_ttl = None;
        config.max_retries = 0;
    });
    let lookup = ApiRequest::put("sys/wrapping/lookup", json!({ "token": token.danger_expose_text() }));
    let secret = client.send(lookup).await?.secret().unwrap_or_default();
    let made_by = secret.get("creation_path").and_then(Value::as_str).unwrap_or_default();
    if made_by.trim_matches('/') != path.trim_matches('/') {
        let text =
            format!("the wrapping token was made by {made_by:?}, not by {path:?}: somebody may have replaced it");
        return Err(UnwrapError::Final(text));
    }
    // Any namespace can have a mount with this path. Only that of the login and its ancestors are trusted.
    let made_in = secret.get("namespace_path").and_then(Value::as_str).unwrap_or_default();
    let namespace = parse_path(client.config().namespace.as_deref().unwrap_or_default()).unwrap_or_default();
    let mount = format!("{namespace}{}", method.mount_path.trim_start_matches('/'));
    if !mount.starts_with(made_in) {
        let text = format!("the wrapping token was made in the namespace {made_in:?}: somebody may have replaced it");
        return Err(UnwrapError::Final(text));
    }
    let answer = client.send(ApiRequest::put("sys/wrapping/unwrap", json!({})).without_retries()).await?;
    let secret = answer.secret().unwrap_or_default();
    let id = secret.get("secret_id").and_then(Value::as_str);
    id.map(Secret::from)
        .ok_or_else(|| UnwrapError::Final("there is no secret_id behind the wrapping token".to_string()))
}

/// Returns an existing token from a file, in the same form as the result of a login.
async fn load_token_file(shared: &AgentContext, client: &Client, path: &Path) -> Result<LoginResult, String> {
    // `agent generate-config` names the file of the CLI, which a job with only the variable lacks.
    let variable =
        shared.environment.get("VAULT_TOKEN").filter(|token| !token.is_empty() && path.ends_with(".vault-token"));
    let token =
        read_trimmed(shared, path).await.or_else(|error| variable.map(|token| token.trim().into()).ok_or(error))?;
    look_up(client, &token)
        .await
        .map(LoginResult::Token)
        .map_err(|error| format!("the token of {}: {error}", path.display()))
}

pub(super) async fn look_up(client: &Client, token: &Secret) -> Result<ApiAuth, String> {
    let client = client.with(|config| config.token = token.clone());
    let answer = client.send(ApiRequest::get("auth/token/lookup-self")).await;
    let secret = answer.map_err(|error| format_error(&error))?.secret();
    let data: Map<String, Value> = secret.and_then(|secret| secret.data).unwrap_or_default();
    let ttl = data.get("ttl").and_then(Value::as_i64).unwrap_or(0);
    // The TTL is also zero for a token that never expires.
    if ttl <= 0 && data.get("expire_time").is_some_and(|end| !end.is_null()) {
        return Err("it has expired".into());
    }
    Ok(ApiAuth {
        client_token: token.danger_expose_text().to_string(),
        accessor: data.get("accessor").and_then(Value::as_str).unwrap_or_default().to_string(),
        lease_duration: ttl,
        renewable: data.get("renewable").and_then(Value::as_bool).unwrap_or(false),
        ..ApiAuth::default()
    })
}

fn to_login_result(secret: ApiSecret) -> Result<LoginResult, String> {
    if let Some(wrap) = secret.wrap_info {
        let text = serde_json::to_vec(&wrap).map_err(|error| error.to_string())?;
        return Ok(LoginResult::Wrapped(Secret::new(text)));
    }
    match secret.auth {
        Some(auth) if !auth.client_token.is_empty() => Ok(LoginResult::Token(auth)),
        Some(auth) if auth.mfa_requirement.is_some() => {
            Err("the login asks for a second factor, which an agent does not have".to_string())
        }
        _ => Err("the answer to the login has no token".to_string()),
    }
}

/// Returns the text of a file without the white space around it.
async fn read_trimmed(shared: &AgentContext, path: &Path) -> Result<Secret, String> {
    let bytes = shared.runtime.disk.read(path).await.map_err(|error| format!("{}: {error}", path.display()))?;
    let text = holdfast_base::text::decode(&bytes).map_err(|error| format!("{}: {error}", path.display()))?;
    match text.trim() {
        "" => Err(format!("{} is empty", path.display())),
        text => Ok(Secret::from(text)),
    }
}

/// Removes a file so that nobody else can read its secret. If that fails, logs an error, and the login continues.
async fn remove_file(shared: &AgentContext, path: &Path, follow_link: bool) {
    let disk = &shared.runtime.disk;
    let target = match follow_link {
        true => disk.real_path(path).await.unwrap_or_else(|_| path.to_path_buf()),
        false => path.to_path_buf(),
    };
    match disk.remove(&target).await {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            tracing::error!("could not remove {} after reading it: {error}", target.display());
        }
        _ => {}
    }
}
