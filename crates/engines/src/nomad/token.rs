//! Creates and deletes the tokens of leases.

use std::time::Duration;

use http::{HeaderName, Method, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::settings::{ACCESS, Access, ID_LENGTH, ROLES, Role, no_access_error};
use crate::rest::{LeaseConfig, RestClient};
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::{
    Call, Effect, ExternalContext, ExternalIntent, ExternalResult, NewLease, deleted_settings, json as record,
};
use holdfast_base::runtime::UnixTime;
use holdfast_outbound::percent_encode;

/// Nomad's limit for a name.
const NAME_BYTES_MAX: usize = 256;

/// A region forwards the creation of a global token, but looks only into its own copy before a deletion. For this time, that
/// copy may lack the token.
const REPLICATION: Duration = Duration::from_secs(600);

/// The secret of a lease.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct LeasedToken {
    pub accessor: String,
    /// The address at which Nomad has created it.
    pub url: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub global: bool,
}

/// The intent to create a token.
#[derive(Serialize, Deserialize)]
pub(super) struct NewToken {
    /// Begins with a random id.
    name: String,
    role: Role,
    lease: LeaseConfig,
}

/// `creds/{name}`.
pub(super) async fn begin_creation(call: Call<'_>, role_name: &str) -> Result<Effect> {
    let role = record::get(call.txn, &format!("{ROLES}{role_name}")).await?;
    let role = role.ok_or_else(|| Error::invalid(format!("role {role_name:?} not found")))?;
    let access: Access = record::get(call.txn, ACCESS).await?.ok_or_else(no_access_error)?;
    let (id, caller) = (call.entropy.fork().base62(ID_LENGTH), call.caller.map_or("", |caller| &caller.display_name));
    let mut name = format!("{id} holdfast {}creds/{role_name} {caller}", call.mount);
    let most = Some(access.max_token_name_length).filter(|most| *most > 0).unwrap_or(NAME_BYTES_MAX);
    name.truncate(name.floor_char_boundary(most));
    Ok(Effect::Act(ExternalIntent(json!(NewToken { name, role, lease: LeaseConfig::load(call.txn).await? }))))
}

async fn connect(outside: &mut ExternalContext<'_>) -> Result<RestClient> {
    let access: Access =
        deleted_settings::load_present_or_deleted(outside.data, ACCESS).await?.ok_or_else(no_access_error)?;
    Ok(build_client(access, outside))
}

fn build_client(access: Access, outside: &ExternalContext<'_>) -> RestClient {
    let login = (HeaderName::from_static("x-nomad-token"), access.token);
    RestClient::new(outside, "Nomad", &access.address, access.tls.to_files(), login)
}

impl NewToken {
    pub async fn create(self, mut outside: ExternalContext<'_>) -> Result<ExternalResult> {
        let (client, Role { policies, global, kind }) = (connect(&mut outside).await?, self.role);
        let request = json!({ "Name": self.name, "Type": kind, "Policies": policies, "Global": global });
        let reply = client.send(Method::PUT, "/v1/acl/token", Some(&request)).await?;
        let created = reply.json();
        let (StatusCode::OK, Some(accessor), Some(secret)) =
            (reply.status, created["AccessorID"].as_str(), created["SecretID"].as_str())
        else {
            return Err(
                client.refusal(&reply, &if reply.status.is_success() { "no token".into() } else { reply.text() })
            );
        };
        let (token, LeaseConfig { ttl, max_ttl }) =
            (LeasedToken { accessor: accessor.into(), url: client.url, global }, self.lease);
        Ok(ExternalResult {
            data: json!({ "secret_id": secret, "accessor_id": accessor }).as_object().cloned(),
            lease: Some(NewLease { secret: json!(token), ttl, max_ttl, renewable: true }),
            ..ExternalResult::default()
        })
    }

    pub async fn roll_back(self, mut outside: ExternalContext<'_>) -> Result<()> {
        let (client, id) = (connect(&mut outside).await?, self.name.get(..ID_LENGTH).unwrap_or(&self.name));
        let path = format!("/v1/acl/tokens?filter={}", percent_encode(&format!("Name contains {id:?}")));
        let reply = client.send(Method::GET, &path, None).await?;
        let tokens = reply.json();
        let Some(tokens) = tokens.as_array().filter(|_| reply.status == StatusCode::OK) else {
            return Err(client.refusal(&reply, &reply.text()));
        };
        // An older Nomad ignores the filter.
        for token in tokens.iter().filter(|token| token["Name"] == self.name) {
            let accessor = token["AccessorID"].as_str().unwrap_or_default().into();
            LeasedToken { accessor, ..LeasedToken::default() }.delete_at(&client).await?;
        }
        Ok(())
    }
}

impl LeasedToken {
    pub async fn delete(self, issued: UnixTime, mut outside: ExternalContext<'_>) -> Result<()> {
        let client = connect(&mut outside).await?;
        let present = self.delete_at(&client).await;
        let former = match client.load_former(&mut outside, &self.url).await? {
            Some(access) => Some(self.delete_at(&build_client(access, &outside)).await),
            None => None,
        };
        let is_missing = matches!((&present, &former), (Ok(false), None | Some(Ok(false))));
        if is_missing && self.global && outside.now.since(issued) < REPLICATION {
            return Err(Error::Unavailable("this region of Nomad may not have received the global token yet".into()));
        }
        client.confirm_deletion(&self.url, present, former)
    }

    /// Returns whether the token has existed.
    async fn delete_at(&self, client: &RestClient) -> Result<bool> {
        let reply =
            client.send(Method::DELETE, &format!("/v1/acl/token/{}", percent_encode(&self.accessor)), None).await?;
        match reply.status {
            StatusCode::OK if reply.body.is_empty() => Ok(true),
            _ if reply.text().contains("Cannot delete nonexistent tokens") => Ok(false),
            _ => Err(client.refusal(&reply, &reply.text())),
        }
    }
}
