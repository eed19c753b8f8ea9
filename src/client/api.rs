//! Typed values for the answers that the command line interprets. It prints all others unchanged.

use serde::{Deserialize, Serialize};

use super::{ApiRequest, ApiSecret, Client, ClientError};

/// The answer of `sys/seal-status` and `sys/unseal`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SealStatus {
    /// `shamir`, `awskms`, ...
    #[serde(rename = "type")]
    pub kind: String,
    /// Whether the cluster has a root key.
    pub initialized: bool,
    pub sealed: bool,
    /// Number of shares needed.
    pub t: i64,
    /// Number of shares.
    pub n: i64,
    /// Number of shares entered so far.
    pub progress: i64,
    /// Id of the unseal attempt.
    pub nonce: String,
    pub version: String,
    /// Date of the commit that the server was built from (RFC 3339).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commit_date: Option<String>,
    /// Whether the seal is being migrated.
    pub migration: bool,
    /// Name of the cluster; empty while the node is sealed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cluster_name: String,
    /// Id of the cluster; empty while the node is sealed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cluster_id: String,
    /// Whether the shares are recovery shares, because the server uses auto-unseal.
    pub recovery_seal: bool,
    /// `raft`, `inmem`, ...
    #[serde(skip_serializing_if = "String::is_empty")]
    pub storage_type: String,
    /// Date of the build (RFC 3339).
    pub build_date: String,
    /// Problems of the seal.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The answer of `sys/leader`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Leader {
    /// Whether the storage can elect a leader.
    pub ha_enabled: bool,
    /// Whether this node is active.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_self: bool,
    /// Time at which the node became active (RFC 3339); the year 1 means never.
    #[serde(skip_serializing_if = "is_never")]
    pub active_time: String,
    /// API address of the active node.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub leader_address: String,
    /// Cluster address of the active node.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub leader_cluster_address: String,
    /// Whether this node answers reads as a standby.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub performance_standby: bool,
    /// Highest committed log index.
    #[serde(skip_serializing_if = "is_zero")]
    pub raft_committed_index: u64,
    /// Highest applied log index.
    #[serde(skip_serializing_if = "is_zero")]
    pub raft_applied_index: u64,
}

/// Returns whether the time is the one that means never.
pub fn is_never(time: &str) -> bool {
    time.is_empty() || time.starts_with("0001-")
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct InitRequest {
    /// Number of unseal shares; 0 with auto-unseal.
    pub secret_shares: i64,
    /// Number of unseal shares needed.
    pub secret_threshold: i64,
    /// PGP keys that encrypt the shares.
    pub pgp_keys: Option<Vec<String>>,
    /// Number of recovery shares; 0 without auto-unseal.
    pub recovery_shares: i64,
    /// Number of recovery shares needed.
    pub recovery_threshold: i64,
    /// PGP keys that encrypt the recovery shares.
    pub recovery_pgp_keys: Option<Vec<String>>,
    /// PGP key that encrypts the root token.
    pub root_token_pgp_key: String,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct InitResponse {
    /// Unseal shares in hex.
    pub keys: Vec<String>,
    /// Unseal shares in base64.
    pub keys_base64: Vec<String>,
    /// Recovery shares in hex.
    pub recovery_keys: Option<Vec<String>>,
    /// Recovery shares in base64.
    pub recovery_keys_base64: Option<Vec<String>>,
    pub root_token: String,
}

/// A member of the Raft cluster, as returned by `sys/storage/raft/configuration`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RaftPeer {
    /// The operator's label.
    pub node_id: String,
    /// Cluster address without a scheme.
    pub address: String,
    pub leader: bool,
    pub voter: bool,
}

impl Client {
    /// Sends a read that is a step of a larger task. Returns `None` for a 404 without data or warnings.
    pub async fn logical(&self, request: ApiRequest) -> Result<Option<ApiSecret>, ClientError> {
        optional_secret(self.send(ApiRequest { may_wait: Some(false), ..request }).await)
    }

    /// Reads `sys/seal-status`.
    pub async fn seal_status(&self) -> Result<SealStatus, ClientError> {
        self.send(ApiRequest::get("sys/seal-status")).await?.parse()
    }

    /// Reads `sys/leader`.
    pub async fn leader(&self) -> Result<Leader, ClientError> {
        self.send(ApiRequest::get("sys/leader")).await?.parse()
    }
}

/// Converts the result of [`Client::send`] to that of [`Client::logical`].
pub(crate) fn optional_secret(
    answer: Result<super::ApiResponse, ClientError>,
) -> Result<Option<ApiSecret>, ClientError> {
    match answer {
        Ok(response) => Ok(response.secret()),
        Err(ClientError::Api(error)) if error.response.status.as_u16() == 404 => Ok(error.secret()),
        Err(error) => Err(error),
    }
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}
