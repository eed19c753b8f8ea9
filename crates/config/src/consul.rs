//! `service_registration "consul" { ... }`. The stanza's keys have priority over the variables of Consul's own tools.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use crate::address::HostPort;
use crate::error::ConfigError;
use crate::section::{ConfigWarnings, Environment, Section};
use holdfast_base::secret::Secret;
use holdfast_base::url::UrlParts;

/// The node's entry in Consul's catalog, and the agent that takes it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConsulRegistration {
    /// `http://HOST:PORT`, `https://HOST:PORT` or `unix://PATH`.
    pub address: String,
    pub token: Option<ConsulToken>,
    pub tls: ConsulTls,
    pub service: String,
    /// Tags in addition to those of the node's role.
    pub tags: BTreeSet<String>,
    pub meta: BTreeMap<String, String>,
    /// `None` for the host of `api_addr`; empty for the address of the agent's machine.
    pub service_address: Option<String>,
    /// Time after which Consul takes a silent node for dead.
    pub check_timeout: Duration,
    /// Interval at which the entry is written again, in case somebody has changed it.
    pub reconcile_timeout: Duration,
}

/// An ACL token of Consul.
#[derive(Clone, Debug)]
pub enum ConsulToken {
    Inline(Secret),
    /// Read for each request, so that the token can be replaced.
    File(PathBuf),
}

impl PartialEq for ConsulToken {
    fn eq(&self, other: &ConsulToken) -> bool {
        match (self, other) {
            (ConsulToken::Inline(own), ConsulToken::Inline(other)) => own.constant_time_eq(other.danger_expose()),
            (ConsulToken::File(own), ConsulToken::File(other)) => own == other,
            _ => false,
        }
    }
}

impl Eq for ConsulToken {}

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConsulTls {
    pub ca_file: Option<PathBuf>,
    pub ca_directory: Option<PathBuf>,
    pub cert_file: Option<PathBuf>,
    pub key_file: Option<PathBuf>,
    pub server_name: Option<String>,
    pub skip_verify: bool,
}

const DEFAULT_ADDRESS: &str = "127.0.0.1:8500";
const DEFAULT_CHECK_TIMEOUT: Duration = Duration::from_secs(5);
const DEFAULT_RECONCILE_TIMEOUT: Duration = Duration::from_secs(60);

/// A shorter timeout would keep the agent busy.
const TIMEOUT_MIN: Duration = Duration::from_millis(200);
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);

/// Consul's limit. The server adds one key of its own.
const META_KEYS_MAX: usize = 64;

/// Variables of Consul's tools that would change the request, and are not supported.
const UNSUPPORTED_VARIABLES: &[&str] = &["CONSUL_HTTP_AUTH", "CONSUL_NAMESPACE", "CONSUL_PARTITION"];

/// Returns `None` if the stanza turns the registration off.
pub(crate) fn read(
    section: Section<'_>,
    env: &Environment<'_>,
    notes: &mut ConfigWarnings,
) -> Result<Option<ConsulRegistration>, ConfigError> {
    if section.flag("disable_registration")? == Some(true) {
        return Ok(None);
    }
    let timeout = |key, default| match section.duration(key)? {
        Some(timeout) if !(TIMEOUT_MIN..=TIMEOUT_MAX).contains(&timeout) => {
            Err(section.key_error(key, "must be between 200ms and 24h"))
        }
        timeout => Ok(timeout.unwrap_or(default)),
    };
    let token = match (section.text("token")?, variable(env, "CONSUL_HTTP_TOKEN_FILE")) {
        (Some(token), _) => Some(ConsulToken::Inline(token.as_str().into())),
        (None, Some(file)) => Some(ConsulToken::File(file.into())),
        (None, None) => variable(env, "CONSUL_HTTP_TOKEN").map(|token| ConsulToken::Inline(token.into())),
    };
    let service_address = section.text("service_address")?;
    let registration = ConsulRegistration {
        address: read_address(&section, env)?,
        token,
        tls: read_tls(&section, env)?,
        service: section.parse_with("service", parse_service)?.unwrap_or_else(|| "vault".into()),
        tags: section.list("service_tags")?.into_iter().collect(),
        meta: section.parse_with("service_meta", parse_meta)?.unwrap_or_default(),
        service_address: section.get("service_address").map(|_| service_address.unwrap_or_default()),
        check_timeout: timeout("check_timeout", DEFAULT_CHECK_TIMEOUT)?,
        reconcile_timeout: timeout("reconcile_timeout", DEFAULT_RECONCILE_TIMEOUT)?,
    };
    if section.text("tls_min_version")?.is_some_and(|version| version == "tls13") {
        notes.warnings.push(section.key_error("tls_min_version", "has no effect: TLS 1.2 is accepted too").to_string());
    }
    for name in UNSUPPORTED_VARIABLES.iter().filter(|name| variable(env, name).is_some()) {
        notes.warnings.push(section.block_error(&format!("the variable {name} has no effect")).to_string());
    }
    section.finish(notes)?;
    Ok(Some(registration))
}

fn variable<'a>(env: &'a Environment<'_>, name: &str) -> Option<&'a str> {
    env.get_by_full_name(name).map(|(_, value)| value)
}

fn flag_variable(env: &Environment<'_>, name: &str) -> Result<Option<bool>, ConfigError> {
    let invalid = |text| ConfigError::Environment {
        variable: name.into(),
        message: format!("expected true or false, got {text:?}"),
    };
    variable(env, name).map(|text| holdfast_base::flag::parse(text).ok_or_else(|| invalid(text))).transpose()
}

fn read_address(section: &Section<'_>, env: &Environment<'_>) -> Result<String, ConfigError> {
    let scheme = section.parse_with("scheme", |scheme| match scheme {
        "http" | "https" => Ok(scheme == "https"),
        _ => Err(format!("expected http or https, got {scheme:?}")),
    })?;
    let given = section.text("address")?;
    let text = given.as_deref().or(variable(env, "CONSUL_HTTP_ADDR")).unwrap_or(DEFAULT_ADDRESS);
    if text.starts_with("unix://") {
        return Ok(text.to_string());
    }
    let url = UrlParts::split_http(text);
    let (in_address, rest) = url.map_or((None, text), |url| (Some(url.scheme == "https"), url.after_scheme));
    // If the two disagree, the token must not travel in plain text.
    let tls = scheme.max(in_address).or(flag_variable(env, "CONSUL_HTTP_SSL")?).unwrap_or(false);
    let at = HostPort::parse(rest.trim_end_matches('/'), Some(if tls { 443 } else { 80 }));
    let at = at.map_err(|message| section.key_error("address", &message))?;
    Ok(format!("{}://{at}", if tls { "https" } else { "http" }))
}

fn read_tls(section: &Section<'_>, env: &Environment<'_>) -> Result<ConsulTls, ConfigError> {
    let path = |key, name| Ok::<_, ConfigError>(section.path(key)?.or(variable(env, name).map(PathBuf::from)));
    let verifies = flag_variable(env, "CONSUL_HTTP_SSL_VERIFY")?.unwrap_or(true);
    let tls = ConsulTls {
        ca_file: path("tls_ca_file", "CONSUL_CACERT")?,
        ca_directory: variable(env, "CONSUL_CAPATH").map(PathBuf::from),
        cert_file: path("tls_cert_file", "CONSUL_CLIENT_CERT")?,
        key_file: path("tls_key_file", "CONSUL_CLIENT_KEY")?,
        server_name: variable(env, "CONSUL_TLS_SERVER_NAME").map(String::from),
        skip_verify: section.flag("tls_skip_verify")?.unwrap_or(!verifies),
    };
    match tls.cert_file.is_some() == tls.key_file.is_some() {
        true => Ok(tls),
        false => Err(section.block_error("tls_cert_file needs tls_key_file, and a key its certificate")),
    }
}

/// The name becomes a part of a DNS name.
fn parse_service(name: &str) -> Result<String, String> {
    let is_label =
        |label: &str| (1..64).contains(&label.len()) && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
    match name.split('.').all(is_label) {
        true => Ok(name.to_string()),
        false => Err(format!("expected a DNS name of letters, digits and hyphens, got {name:?}")),
    }
}

fn parse_meta(text: &str) -> Result<BTreeMap<String, String>, String> {
    let meta = serde_json::from_str::<BTreeMap<String, String>>(text).ok().filter(|meta| meta.len() < META_KEYS_MAX);
    meta.ok_or_else(|| format!("expected a JSON object with fewer than {META_KEYS_MAX} strings"))
}
