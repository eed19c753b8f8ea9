//! `auto_auth`: one login method and any number of sinks.

use std::path::PathBuf;
use std::time::Duration;

use super::SERVICE_ACCOUNT_TOKEN;
use crate::error::ConfigError;
use crate::section::{ConfigWarnings, Section};
use holdfast_base::secret::Secret;

/// The login for the agent's own token, and the files that receive the token.
#[derive(Clone, Debug)]
pub struct AutoAuth {
    pub method: Method,
    pub sinks: Vec<Sink>,
    /// True if the agent logs in again as soon as it finds new credentials.
    pub reauth_on_new_credentials: bool,
}

#[derive(Clone, Debug)]
pub struct Method {
    pub kind: MethodKind,
    /// The mount of the auth method, such as `auth/approle`.
    pub mount_path: String,
    /// The namespace of the mount.
    pub namespace: Option<String>,
    /// If set, the server wraps the token for the sinks, and the agent cannot use it.
    pub wrap_ttl: Option<Duration>,
    /// Pause after the first failure. It doubles with each further failure.
    pub min_backoff: Duration,
    /// The longest pause.
    pub max_backoff: Duration,
    /// True if a failed login ends the agent.
    pub exit_on_err: bool,
    /// Interval at which the agent looks for new credentials between logins; `None` if it does not.
    pub read_period: Option<Duration>,
}

#[derive(Clone, Debug)]
pub enum MethodKind {
    /// Login with the id of a role and a secret id.
    AppRole {
        /// File with the role's id.
        role_id_file: PathBuf,
        /// File with a secret id; `None` for roles that need none.
        secret_id_file: Option<PathBuf>,
        /// True if the agent deletes the file after reading it.
        remove_secret_id_file: bool,
        /// If set, the file contains a wrapping token that must have been created at this path.
        secret_id_wrapping_path: Option<String>,
    },
    /// Use of an existing token.
    TokenFile { path: PathBuf },
    /// Login with the token of a pod's service account.
    Kubernetes {
        /// The role to log in with.
        role: String,
        /// File with the account's token.
        token_path: PathBuf,
    },
    /// Login with a signed token of an issuer that the server trusts.
    Jwt {
        path: PathBuf,
        role: String,
        /// True if the agent deletes the file after reading it.
        remove: bool,
        /// If the path is a symbolic link: true to delete the file behind it, not the link.
        remove_follows_links: bool,
    },
    /// Login with a name and password of an LDAP directory.
    Ldap {
        username: String,
        /// File with the password.
        password_file: PathBuf,
        /// As for `Jwt`.
        remove: bool,
        /// As for `Jwt`.
        remove_follows_links: bool,
    },
    /// Login with the client certificate of the TLS connection.
    Cert {
        /// The role to log in with; without one the server tries all roles.
        name: Option<String>,
        /// PEM file of trusted certificates, if it differs from that for other requests.
        ca_cert: Option<PathBuf>,
        /// PEM files of certificate and key, if they differ from those for other requests.
        client: Option<(PathBuf, PathBuf)>,
    },
    Aws {
        role: String,
        /// The region of the signed request.
        region: Option<String>,
        header_value: Option<String>,
        /// Key, secret and session token. Without them, credentials are looked up in the same places as by AWS's own
        /// tools.
        credentials: Option<(Secret, Secret, Option<Secret>)>,
    },
    /// Login with a token of GitHub.
    GitHub { token_file: PathBuf },
    /// Login with an identity at Google Cloud.
    Gcp {
        role: String,
        /// True for the identity of the machine (`gce`), false for a token that a service account signs (`iam`).
        is_machine: bool,
        /// The content or the path of a credentials file.
        credentials: Option<Secret>,
        service_account: Option<String>,
        /// Lifetime of the signed token.
        lifetime: Option<Duration>,
    },
    /// Login with an identity at Azure.
    Azure {
        role: String,
        /// The audience of the token.
        resource: String,
        /// A user-assigned identity, by one of its two ids.
        client_id: Option<String>,
        object_id: Option<String>,
        /// True if variables may name an application or a workload identity.
        from_environment: bool,
    },
}

impl MethodKind {
    /// Returns the method's type as in the configuration.
    pub fn name(&self) -> &'static str {
        match self {
            MethodKind::AppRole { .. } => "approle",
            MethodKind::TokenFile { .. } => "token_file",
            MethodKind::Kubernetes { .. } => "kubernetes",
            MethodKind::Jwt { .. } => "jwt",
            MethodKind::Ldap { .. } => "ldap",
            MethodKind::Cert { .. } => "cert",
            MethodKind::Aws { .. } => "aws",
            MethodKind::GitHub { .. } => "github",
            MethodKind::Gcp { .. } => "gcp",
            MethodKind::Azure { .. } => "azure",
        }
    }
}

/// A file to which the agent writes its token.
#[derive(Clone, Debug)]
pub struct Sink {
    pub path: PathBuf,
    /// Permissions of the file; 0 keeps those of an existing file.
    pub mode: Option<u32>,
    /// Owner, by name or number.
    pub owner: Option<String>,
    /// Group, by name or number.
    pub group: Option<String>,
    /// If set, the agent writes a wrapping token as JSON.
    pub wrap_ttl: Option<Duration>,
    /// Encrypts the token for one reader.
    pub encryption: Option<Encryption>,
}

/// The reader's key (`dh_type = "curve25519"`).
#[derive(Clone, Debug)]
pub struct Encryption {
    /// File with the reader's public key.
    pub dh_path: PathBuf,
    /// True to derive the key from the shared secret and both public keys; false to use the shared secret itself.
    pub derive_key: bool,
    /// Associated data of the encryption.
    pub aad: String,
    /// Environment variable with the associated data.
    pub aad_env_var: Option<String>,
}

pub(super) fn read(top: &Section<'_>, notes: &mut ConfigWarnings) -> Result<Option<AutoAuth>, ConfigError> {
    let blocks = top.blocks("auto_auth")?.into_iter().map(|block| ((), block)).collect();
    let Some((_, section)) = Section::last_block(blocks)? else { return Ok(None) };
    let Some((kind, method)) = Section::last_block(section.typed_blocks("method", METHOD_KEYS)?)? else {
        return Err(section.block_error("\"method\" is missing: method \"TYPE\" { ... }"));
    };
    let method = read_method(&kind, method, notes)?;
    let mut sinks = Vec::new();
    for (kind, sink) in section.typed_blocks("sink", SINK_KEYS)? {
        sinks.push(read_sink(&kind, sink, notes)?);
    }
    // JSON has one list for all sinks.
    for list in section.blocks("sinks")? {
        for (kind, sink) in list.typed_blocks("sink", SINK_KEYS)? {
            sinks.push(read_sink(&kind, sink, notes)?);
        }
        list.finish(notes)?;
    }
    if method.wrap_ttl.is_some() {
        if matches!(method.kind, MethodKind::TokenFile { .. }) {
            return Err(
                section.key_error("method", "wrap_ttl: token_file cannot wrap its token; set wrap_ttl in the sink")
            );
        }
        if sinks.len() != 1 || sinks[0].wrap_ttl.is_some() {
            return Err(section.key_error("method", "wrap_ttl needs exactly one sink, without a wrap_ttl of its own"));
        }
    }
    let reauth_on_new_credentials = section.flag("enable_reauth_on_new_credentials")?.unwrap_or(false);
    section.finish(notes)?;
    Ok(Some(AutoAuth { method, sinks, reauth_on_new_credentials }))
}

fn read_method(kind: &str, section: Section<'_>, notes: &mut ConfigWarnings) -> Result<Method, ConfigError> {
    let mount_path = section.text("mount_path")?.unwrap_or_else(|| format!("auth/{kind}"));
    let backoff = |key| Ok::<_, ConfigError>(section.duration(key)?.filter(|pause| !pause.is_zero()));
    let min_backoff = backoff("min_backoff")?.unwrap_or(Duration::from_secs(1));
    let max_backoff = backoff("max_backoff")?.unwrap_or(Duration::from_secs(300));
    if min_backoff > max_backoff {
        return Err(section.key_error("min_backoff", "is longer than max_backoff"));
    }
    let config = Section::last_block(section.blocks("config")?.into_iter().map(|block| ((), block)).collect())?;
    let (kind, read_period) = match config {
        Some((_, config)) => {
            let kind = read_method_kind(kind, &config)?;
            let period = read_period(&kind, &config)?;
            config.finish(notes)?;
            (kind, period)
        }
        // Without an own certificate, the login uses the agent's certificate for all requests.
        None if kind == "cert" => (MethodKind::Cert { name: None, ca_cert: None, client: None }, None),
        None => return Err(section.block_error("\"config\" is missing: config = { ... }")),
    };
    let method = Method {
        kind,
        read_period,
        mount_path: mount_path.trim_matches('/').to_string(),
        namespace: section.text("namespace")?,
        wrap_ttl: section.duration("wrap_ttl")?.filter(|ttl| !ttl.is_zero()),
        min_backoff,
        max_backoff,
        exit_on_err: section.flag("exit_on_err")?.unwrap_or(false),
    };
    section.finish(notes)?;
    Ok(method)
}

fn read_method_kind(kind: &str, config: &Section<'_>) -> Result<MethodKind, ConfigError> {
    let missing = |key: &str| config.block_error(&format!("{key:?} is missing"));
    let text = |key| config.text(key)?.ok_or_else(|| missing(key));
    let path = |key| config.path(key)?.ok_or_else(|| missing(key));
    let flag = |key, default| Ok::<_, ConfigError>(config.flag(key)?.unwrap_or(default));
    Ok(match kind {
        "approle" => MethodKind::AppRole {
            role_id_file: path("role_id_file_path")?,
            secret_id_file: config.path("secret_id_file_path")?,
            remove_secret_id_file: flag("remove_secret_id_file_after_reading", true)?,
            secret_id_wrapping_path: config.text("secret_id_response_wrapping_path")?,
        },
        "token_file" => MethodKind::TokenFile { path: path("token_file_path")? },
        "kubernetes" => MethodKind::Kubernetes {
            role: text("role")?,
            token_path: config.path("token_path")?.unwrap_or_else(|| SERVICE_ACCOUNT_TOKEN.into()),
        },
        "jwt" => MethodKind::Jwt {
            path: path("path")?,
            role: text("role")?,
            remove: flag("remove_jwt_after_reading", true)?,
            remove_follows_links: flag("remove_jwt_follows_symlinks", false)?,
        },
        "ldap" => MethodKind::Ldap {
            username: text("username")?,
            password_file: path("password_file_path")?,
            remove: flag("remove_password_after_reading", true)?,
            remove_follows_links: flag("remove_password_follows_symlinks", false)?,
        },
        "cert" => MethodKind::Cert {
            name: config.text("name")?,
            ca_cert: config.path("ca_cert")?,
            client: match (config.path("client_cert")?, config.path("client_key")?) {
                (None, None) => None,
                (Some(cert), Some(key)) => Some((cert, key)),
                _ => return Err(config.block_error("client_cert and client_key must be given together")),
            },
        },
        "aws" => {
            config.parse_with("type", |text| match text {
                "iam" => Ok(()),
                _ => Err(format!("expected iam, got {text:?}")),
            })?;
            config.ignore_keys(&["nonce"]);
            let secret = |key| Ok::<_, ConfigError>(config.text(key)?.as_deref().map(Secret::from));
            let credentials = match (secret("access_key")?, secret("secret_key")?) {
                (None, None) => None,
                (Some(key), Some(secret_key)) => Some((key, secret_key, secret("session_token")?)),
                _ => return Err(config.block_error("access_key and secret_key must be given together")),
            };
            MethodKind::Aws {
                role: text("role")?,
                region: config.text("region")?,
                header_value: config.text("header_value")?,
                credentials,
            }
        }
        "github" => MethodKind::GitHub { token_file: path("token_file_path")? },
        "gcp" => {
            let is_machine = config.parse_with("type", |text| match text {
                "gce" | "iam" => Ok(text == "gce"),
                _ => Err(format!("expected gce or iam, got {text:?}")),
            })?;
            let lifetime = config.parse_with("jwt_exp", |text| match text.parse::<u64>() {
                Ok(minutes @ 0..=60) => Ok(Duration::from_secs(minutes * 60)),
                _ => Err(format!("expected at most 60 minutes as a number, got {text:?}")),
            })?;
            // Google finds the project by the service account.
            config.ignore_keys(&["project"]);
            MethodKind::Gcp {
                role: text("role")?,
                is_machine: is_machine.ok_or_else(|| missing("type"))?,
                credentials: config.text("credentials")?.as_deref().map(Secret::from),
                service_account: config.text("service_account")?,
                lifetime: lifetime.filter(|lifetime| !lifetime.is_zero()),
            }
        }
        "azure" => {
            let (client_id, object_id) = (config.text("client_id")?, config.text("object_id")?);
            if client_id.is_some() && object_id.is_some() {
                return Err(config.block_error("give only one of client_id and object_id"));
            }
            let (resource, from_environment) = (text("resource")?, flag("authenticate_from_environment", false)?);
            let scope = config.text("scope")?.filter(|_| from_environment);
            let resource = scope.map_or(resource, |scope| scope.trim_end_matches("/.default").to_string());
            MethodKind::Azure { role: text("role")?, resource, client_id, object_id, from_environment }
        }
        _ => {
            return Err(config.block_error(&format!(
                "the method {kind:?} is not supported: approle, aws, azure, cert, gcp, github, jwt, kubernetes, ldap or \
                 token_file"
            )));
        }
    })
}

/// Reads the interval at which the agent looks for new credentials. Each method has its own key for it.
fn read_period(kind: &MethodKind, config: &Section<'_>) -> Result<Option<Duration>, ConfigError> {
    // A file that the agent removes is not meant to stay on the disk for long.
    let default = |removes: bool| if removes { Duration::from_millis(500) } else { Duration::from_secs(60) };
    let (key, default, is_watched) = match kind {
        MethodKind::Jwt { remove, .. } => ("jwt_read_period", default(*remove), true),
        MethodKind::Ldap { remove, .. } => ("password_read_period", default(*remove), true),
        // Each login reads the files, whatever `reload` says.
        MethodKind::Cert { .. } => ("reload_period", default(false), config.flag("reload")?.unwrap_or(false)),
        MethodKind::Aws { credentials, .. } => ("credential_poll_interval", default(false), credentials.is_none()),
        MethodKind::AppRole { .. }
        | MethodKind::TokenFile { .. }
        | MethodKind::Kubernetes { .. }
        | MethodKind::GitHub { .. }
        | MethodKind::Gcp { .. }
        | MethodKind::Azure { .. } => return Ok(None),
    };
    let period = config.duration(key)?.filter(|period| !period.is_zero()).unwrap_or(default);
    Ok(is_watched.then_some(period.max(READ_PERIOD_MIN)))
}

fn read_sink(kind: &str, section: Section<'_>, notes: &mut ConfigWarnings) -> Result<Sink, ConfigError> {
    if kind != "file" {
        return Err(section.block_error("this type is not supported: file"));
    }
    let encryption = match section.text("dh_type")?.as_deref() {
        None => None,
        Some("curve25519") => Some(Encryption {
            dh_path: section.path("dh_path")?.ok_or_else(|| section.block_error("\"dh_path\" is missing"))?,
            derive_key: section.flag("derive_key")?.unwrap_or(false),
            aad: section.text("aad")?.unwrap_or_default(),
            aad_env_var: section.text("aad_env_var")?,
        }),
        Some(other) => return Err(section.key_error("dh_type", &format!("expected curve25519, got {other:?}"))),
    };
    let config = Section::last_block(section.blocks("config")?.into_iter().map(|block| ((), block)).collect())?;
    let Some((_, config)) = config else { return Err(section.block_error("\"config\" is missing: config = { ... }")) };
    let sink = Sink {
        path: config.path("path")?.ok_or_else(|| config.block_error("\"path\" is missing"))?,
        // Zero means that another program sets the permissions.
        mode: config.permissions("mode")?,
        owner: config.text("owner")?,
        group: config.text("group")?,
        wrap_ttl: section.duration("wrap_ttl")?.filter(|ttl| !ttl.is_zero()),
        encryption,
    };
    config.finish(notes)?;
    section.finish(notes)?;
    Ok(sink)
}

const READ_PERIOD_MIN: Duration = Duration::from_millis(100);

const METHOD_KEYS: &[&str] =
    &["config", "mount_path", "namespace", "wrap_ttl", "min_backoff", "max_backoff", "exit_on_err"];
const SINK_KEYS: &[&str] = &["config", "wrap_ttl", "dh_type", "dh_path", "derive_key", "aad", "aad_env_var"];
