//! The parts of an audit entry that policies decide on. The logs of Vault and OpenBao have the same fields.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Map, Value};

use holdfast_backend::logical::Operation;
use holdfast_node::audit::redact::HASH_PREFIX;
use holdfast_outbound::error_text::ApiMessage;

#[derive(Debug, Deserialize)]
pub(super) struct AuditEntry {
    #[serde(rename = "type")]
    kind: String,
    #[serde(default)]
    pub time: String,
    #[serde(default)]
    pub auth: LoggedToken,
    pub request: LoggedRequest,
    error: Option<String>,
    /// The parts that the server has emptied or cut, because the entry was too long.
    #[serde(default)]
    shortened: Vec<ShortenedPart>,
}

#[derive(Debug, Deserialize)]
struct ShortenedPart {
    /// A JSON pointer.
    field: String,
}

/// A line of a container's output in Docker's log file.
#[derive(Deserialize)]
struct DockerLine {
    log: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct LoggedToken {
    pub display_name: String,
    /// Policies of the token and of its identity.
    pub policies: Option<Vec<String>>,
    pub token_policies: Option<Vec<String>>,
    pub entity_id: String,
    metadata: Option<LoginMetadata>,
    /// Vault and OpenBao log neither this field nor the next one.
    pub namespace: LoggedNamespace,
    /// Policies through the groups of namespaces below the token's, by the path of the namespace.
    pub namespace_policies: BTreeMap<String, Vec<String>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct LoggedNamespace {
    /// Empty for the root.
    pub path: String,
}

/// The names under which auth methods record the role of a login.
#[derive(Debug, Deserialize)]
struct LoginMetadata {
    role: Option<String>,
    role_name: Option<String>,
    cert_name: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct LoggedRequest {
    pub id: String,
    pub operation: String,
    pub namespace: LoggedNamespace,
    /// The path within the namespace.
    pub path: String,
    /// The path that a recovery reads, if that is not `path`.
    pub recover_source_path: String,
    mount_point: String,
    pub mount_type: String,
    pub data: Option<Map<String, Value>>,
    /// In seconds; 0 for none.
    pub wrap_ttl: u64,
}

impl AuditEntry {
    /// Parses a line; `None` if it is not an entry. A device may write a prefix before each line.
    pub fn parse(line: &[u8]) -> Option<AuditEntry> {
        let start = line.iter().position(|byte| *byte == b'{')?;
        serde_json::from_slice(&line[start..]).ok().or_else(|| {
            let DockerLine { log } = serde_json::from_slice(&line[start..]).ok()?;
            serde_json::from_str(log.get(log.find('{')?..)?).ok()
        })
    }

    /// Returns false for the entry of a response, which repeats its request.
    pub fn is_request(&self) -> bool {
        self.kind == "request"
    }

    fn lacks(&self, pointers: &[&str]) -> bool {
        self.shortened.iter().any(|part| pointers.contains(&part.field.as_str()))
    }

    /// Returns whether the entry was too long for the caller's policies.
    pub fn lacks_policies(&self) -> bool {
        self.lacks(&["/auth/policies", "/auth/token_policies", "/auth/namespace_policies"])
    }

    /// Returns whether the entry was too long for the mount, without which the endpoint is unknown.
    pub fn lacks_mount(&self) -> bool {
        self.lacks(&["/request/mount_point"])
    }

    /// Returns whether the entry was too long for the request's parameters.
    pub fn lacks_parameters(&self) -> bool {
        self.lacks(&["/request/data"])
    }

    /// Returns whether the entry of a request says that the token or the policies refused it.
    pub fn was_denied(&self) -> bool {
        self.error.as_ref().is_some_and(|error| ApiMessage::PermissionDenied.is_in(error))
    }
}

impl LoggedToken {
    /// Returns the names of the caller's policies that belong to a namespace.
    pub fn policies_of(&self, namespace: &str) -> &[String] {
        let own = self.policies.as_ref().filter(|_| self.namespace.path == namespace);
        own.or(self.namespace_policies.get(namespace)).map(Vec::as_slice).unwrap_or_default()
    }

    /// Returns the role of the login that created the token; empty if the entry has none.
    pub fn role(&self) -> &str {
        let role =
            self.metadata.as_ref().and_then(|of| of.role_name.as_ref().or(of.role.as_ref()).or(of.cert_name.as_ref()));
        role.map_or("", String::as_str)
    }
}

impl LoggedRequest {
    /// Returns the mount's path within the namespace.
    pub fn mount(&self) -> &str {
        self.mount_point.strip_prefix(self.namespace.path.as_str()).unwrap_or(&self.mount_point)
    }

    pub fn whole_path(&self) -> String {
        format!("{}{}", self.namespace.path, self.path)
    }

    pub fn is_recovery(&self) -> bool {
        self.operation == "recover"
    }

    pub fn parse_operation(&self) -> Option<Operation> {
        if self.is_recovery() {
            return Some(Operation::Update);
        }
        serde_json::from_value(self.operation.as_str().into()).ok()
    }

    pub fn requested_wrap_ttl(&self) -> Option<Duration> {
        (self.wrap_ttl > 0).then(|| Duration::from_secs(self.wrap_ttl))
    }

    pub fn has_hashed_path(&self) -> bool {
        self.path.contains(HASH_PREFIX)
    }
}

/// Returns whether the log has replaced a value, or a part of it, by a hash.
pub(super) fn is_hashed(value: &Value) -> bool {
    match value {
        Value::String(text) => text.starts_with(HASH_PREFIX),
        Value::Array(values) => values.iter().any(is_hashed),
        Value::Object(fields) => fields.values().any(is_hashed),
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
    }
}
