//! The envelope of most answers of the API.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The envelope. Its fields are serialised in the order in which other clients print them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ApiSecret {
    /// Id of the request in the server's audit log.
    #[serde(deserialize_with = "null_as_default")]
    pub request_id: String,
    /// Id of the lease; empty if there is none.
    #[serde(deserialize_with = "null_as_default")]
    pub lease_id: String,
    /// Duration of the lease in seconds.
    #[serde(deserialize_with = "null_as_default")]
    pub lease_duration: i64,
    #[serde(deserialize_with = "null_as_default")]
    pub renewable: bool,
    pub data: Option<Map<String, Value>>,
    /// The server's warnings.
    pub warnings: Option<Vec<String>>,
    /// A new or renewed token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auth: Option<ApiAuth>,
    /// The wrapping token, if the answer was wrapped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wrap_info: Option<WrapInfo>,
    /// Type of the mount that has answered; empty if the server does not say. It is not serialised, because OpenBao's
    /// client does not print it.
    #[serde(deserialize_with = "null_as_default", skip_serializing)]
    pub mount_type: String,
}

/// A token in the answer of a login, creation or renewal.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ApiAuth {
    #[serde(deserialize_with = "null_as_default")]
    pub client_token: String,
    #[serde(deserialize_with = "null_as_default")]
    pub accessor: String,
    /// All policies.
    pub policies: Option<Vec<String>>,
    /// Policies of the token itself.
    pub token_policies: Option<Vec<String>>,
    /// Policies of the entity and its groups.
    pub identity_policies: Option<Vec<String>>,
    /// Metadata of the login.
    pub metadata: Option<Map<String, Value>>,
    #[serde(deserialize_with = "null_as_default")]
    pub orphan: bool,
    /// Id of the token's entity; empty if there is none.
    #[serde(deserialize_with = "null_as_default")]
    pub entity_id: String,
    /// TTL of the token in seconds; 0 for a token that does not expire.
    #[serde(deserialize_with = "null_as_default")]
    pub lease_duration: i64,
    #[serde(deserialize_with = "null_as_default")]
    pub renewable: bool,
    /// The second factors that the login still needs.
    pub mfa_requirement: Option<Value>,
}

/// A wrapping token, and facts about the wrapped answer.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct WrapInfo {
    #[serde(deserialize_with = "null_as_default")]
    pub token: String,
    #[serde(deserialize_with = "null_as_default")]
    pub accessor: String,
    /// TTL of the wrapping token in seconds.
    #[serde(deserialize_with = "null_as_default")]
    pub ttl: i64,
    /// Time of the wrapping (RFC 3339).
    #[serde(deserialize_with = "null_as_default")]
    pub creation_time: String,
    /// The path of the wrapped request.
    #[serde(deserialize_with = "null_as_default")]
    pub creation_path: String,
    /// Accessor of the wrapped token; empty if the answer contains no token.
    #[serde(deserialize_with = "null_as_default")]
    pub wrapped_accessor: String,
}

impl ApiSecret {
    pub fn warnings(&self) -> &[String] {
        self.warnings.as_deref().unwrap_or_default()
    }

    /// Returns whether no field is set.
    pub fn is_blank(&self) -> bool {
        let named =
            !self.request_id.is_empty() || !self.lease_id.is_empty() || self.lease_duration != 0 || self.renewable;
        let filled = self.data.is_some() || self.warnings.is_some() || self.auth.is_some() || self.wrap_info.is_some();
        !named && !filled
    }

    /// Returns whether there is no data.
    pub fn is_empty(&self) -> bool {
        self.data.as_ref().is_none_or(Map::is_empty)
    }

    /// Returns a field of the data.
    pub fn get(&self, field: &str) -> Option<&Value> {
        self.data.as_ref()?.get(field).filter(|value| !value.is_null())
    }
}

fn null_as_default<'de, D: serde::Deserializer<'de>, T: Deserialize<'de> + Default>(from: D) -> Result<T, D::Error> {
    Ok(Option::<T>::deserialize(from)?.unwrap_or_default())
}
