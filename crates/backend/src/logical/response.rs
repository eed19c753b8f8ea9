//! An answer as the core makes it, without HTTP.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use serde_json::{Map, Value};
use tokio::sync::mpsc;

use holdfast_base::runtime::UnixTime;

/// The answer to a request.
#[derive(Debug, Default)]
pub struct Response {
    /// The envelope's `data`. If this is `None` and nothing else is set, the status is 204.
    pub data: Option<Map<String, Value>>,
    /// The token that the request created or renewed.
    pub auth: Option<Auth>,
    /// The accessor of the credential in `data`. If the answer is wrapped, the client learns it without the credential.
    pub accessor: Option<String>,
    /// The lease of the secret in `data`.
    pub lease: Option<Lease>,
    /// The envelope's `lease_duration` without a lease (KV v1).
    pub lease_duration: Option<Duration>,
    /// The data of the wrapping token, if the answer was wrapped; then `data` is not set.
    pub wrap_info: Option<WrapInfo>,
    /// Type of the mount that answers; empty for requests that need no permission.
    pub mount_type: String,
    /// Messages that clients show to the user.
    pub warnings: Vec<String>,
    /// Whether the data no longer exists, although the answer has a body (a deleted KV version 2 secret): the status
    /// is 404.
    pub absent: bool,
    /// Whether the work continues after the answer: the status is 202.
    pub accepted: bool,
    /// The status for a batch of which some items failed, as `data` says.
    pub partial: Option<u16>,
    /// Whether the data also appears at the top level (`sys/mounts`, `sys/auth`, `sys/policy`).
    pub flat: bool,
    /// Whether the request has started the upgrade of a mount. The answer then waits a moment for its end.
    pub upgrades: bool,
    /// The UUID of a mount that the request has disabled. The answer then waits for the end of its accounts.
    pub disabled_mount: Option<Box<[u8; 16]>>,
    /// Whether the list in `data` has more keys after the last one. The core reads them with `after`.
    pub more: bool,
    /// A body that replaces the envelope (metrics, seal status).
    pub raw: Option<RawBody>,
    /// Additional headers.
    pub headers: Vec<(&'static str, String)>,
    /// Parts that follow the body in `raw` as they are created (the log). The answer ends when the sender is dropped.
    pub rest: Option<mpsc::Receiver<Bytes>>,
}

/// The lease in the envelope.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lease {
    /// Id for renewal and revocation.
    pub id: String,
    /// Remaining time of the lease.
    pub duration: Duration,
    pub renewable: bool,
}

/// A body that replaces the envelope.
#[derive(Clone, Debug)]
pub struct RawBody {
    pub content_type: &'static str,
    pub body: Bytes,
    /// The HTTP status, for endpoints with statuses of their own (health).
    pub status: u16,
}

/// The envelope's `auth`.
#[derive(Clone, Debug, Default)]
pub struct Auth {
    pub client_token: String,
    pub accessor: String,
    /// All policies of the token.
    pub policies: Vec<String>,
    /// The token's own policies, without those of its entity.
    pub token_policies: Vec<String>,
    /// Policies of the entity and of its groups.
    pub identity_policies: Vec<String>,
    /// Id of the token's entity; empty if it has none.
    pub entity_id: String,
    /// Metadata of the login; null if empty.
    pub metadata: BTreeMap<String, String>,
    /// Remaining time of the token; 0 if it never expires.
    pub lease_duration: Duration,
    pub renewable: bool,
    /// `service` or `batch`.
    pub token_type: &'static str,
    /// Whether the token continues to exist after its parent has ended.
    pub orphan: bool,
    /// Remaining uses; 0 if they are not limited.
    pub num_uses: u64,
    /// The second factors that the login still needs. There is no token yet then.
    pub mfa_requirement: Option<Value>,
}

/// The envelope's `wrap_info`.
#[derive(Clone, Debug)]
pub struct WrapInfo {
    pub token: String,
    /// Accessor of the wrapping token.
    pub accessor: String,
    /// TTL of the wrapping token.
    pub ttl: Duration,
    pub creation_time: UnixTime,
    /// The path of the wrapped request.
    pub creation_path: String,
    /// Accessor of the wrapped token or secret id, if the answer contains one.
    pub wrapped_accessor: Option<String>,
}

impl Response {
    /// Returns whether the status is 200 or 204, and the answer is no wrapping token.
    pub fn is_plain(&self) -> bool {
        !self.absent && !self.accepted && self.partial.is_none() && self.wrap_info.is_none()
    }

    /// Returns an empty answer (204).
    pub fn empty() -> Response {
        Response::default()
    }

    /// Returns an answer with data from a JSON object.
    ///
    /// # Panics If `data` is not an object, which is a bug of the caller.
    pub fn data(data: Value) -> Response {
        match data {
            Value::Object(data) => Response { data: Some(data), ..Response::default() },
            _ => panic!("a response's data is an object"),
        }
    }

    /// Returns the answer to a list operation, with the field `keys`.
    pub fn keys(keys: Vec<String>) -> Response {
        Response::data(serde_json::json!({ "keys": keys }))
    }

    #[must_use]
    pub fn warn(mut self, warning: impl Into<String>) -> Response {
        self.warnings.push(warning.into());
        self
    }

    /// Makes the data also appear at the top level.
    #[must_use]
    pub fn with_top_level_data(mut self) -> Response {
        self.flat = true;
        self
    }
}
