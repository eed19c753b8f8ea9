//! Creates and deletes the users of leases.

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::config;
use super::management::ManagementApi;
use super::role::{self, Role};
use crate::rest::LeaseConfig;
use crate::template::{log_kept_user, render_username};
use holdfast_backend::intent::require_undo;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::{Call, Effect, ExternalContext, ExternalIntent, ExternalResult, NewLease, passwords};

/// Length of a password without a policy, as in Vault.
const PASSWORD_LENGTH: usize = 36;

/// The secret of a lease.
#[derive(Serialize, Deserialize)]
pub(super) struct LeasedUser {
    pub username: String,
    /// The address at which RabbitMQ has created it; empty for an intent, an imported lease and one from before 0.6.0.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub url: String,
}

/// The intent to create a user.
#[derive(Serialize, Deserialize)]
pub(super) struct NewUser {
    user: LeasedUser,
    password: String,
    role: Role,
    lease: LeaseConfig,
    /// Whether the name has no random part. `truncate` can cut it off for a long role name.
    may_repeat: bool,
}

/// `creds/{name}`.
pub(super) async fn begin_creation(call: Call<'_>, name: &str) -> Result<Effect> {
    let role = role::load(call.txn, name).await?.ok_or_else(|| Error::invalid(format!("unknown role: {name}")))?;
    let connection = config::load_connection(call.txn).await?;
    let display_name = call.caller.map_or("", |caller| caller.display_name.as_str());
    let username = render_username(&connection.username_template, display_name, name, &call)?;
    let may_repeat = username == render_username(&connection.username_template, display_name, name, &call)?;
    // In a URL, the dots would name another resource.
    if [connection.username.as_str(), ".", ".."].contains(&username.as_str()) {
        return Err(Error::field("username_template", &format!("a new user cannot have the name {username:?}")));
    }
    let password = match connection.password_policy.as_str() {
        "" => call.entropy.fork().base62(PASSWORD_LENGTH),
        policy => passwords::generate_offloaded(call.txn, policy, call.entropy, call.offload).await?,
    };
    let lease = LeaseConfig::load(call.txn).await?;
    let user = LeasedUser { username, url: String::new() };
    Ok(Effect::Act(ExternalIntent(json!(NewUser { user, password, role, lease, may_repeat }))))
}

impl NewUser {
    pub async fn create(self, outside: ExternalContext<'_>) -> Result<ExternalResult> {
        let connection = config::load_connection(outside.data).await?;
        let name = self.user.username.as_str();
        let leased = LeasedUser { username: name.into(), url: connection.url.clone() };
        let api = ManagementApi::new(connection, &outside);
        // RabbitMQ would replace the existing user.
        if self.may_repeat && api.has_user(name).await.map_err(|error| Error::Unavailable(error.to_string()))? {
            return Err(Error::Unavailable(format!(
                "the RabbitMQ user {name:?} exists already: revoke its lease, or add a random part to username_template"
            )));
        }
        api.put(&["users", name], json!({ "password": self.password, "tags": self.role.tags })).await?;
        for (vhost, permission) in &self.role.vhosts {
            api.put(&["permissions", vhost, name], json!(permission)).await.map_err(require_undo)?;
        }
        for (vhost, exchanges) in &self.role.vhost_topics {
            for (exchange, permission) in exchanges {
                let body = json!({ "exchange": exchange, "write": permission.write, "read": permission.read });
                api.put(&["topic-permissions", vhost, name], body).await.map_err(require_undo)?;
            }
        }
        let LeaseConfig { ttl, max_ttl } = self.lease;
        Ok(ExternalResult {
            data: json!({ "username": name, "password": self.password }).as_object().cloned(),
            lease: Some(NewLease { secret: json!(leased), ttl, max_ttl, renewable: true }),
            ..ExternalResult::default()
        })
    }

    pub async fn roll_back(self, outside: ExternalContext<'_>) -> Result<()> {
        if self.may_repeat {
            log_kept_user(outside.mount, &self.user.username);
            return Ok(());
        }
        self.user.delete(outside).await
    }
}

impl LeasedUser {
    /// RabbitMQ also removes the user's permissions, and closes its connections.
    pub async fn delete(self, mut outside: ExternalContext<'_>) -> Result<()> {
        let connection = config::load_connection(outside.data).await?;
        let api = ManagementApi::new(connection, &outside);
        let present = api.delete_user(&self.username).await;
        let former = match api.client.load_former(&mut outside, &self.url).await? {
            Some(connection) => Some(ManagementApi::new(connection, &outside).delete_user(&self.username).await),
            None => None,
        };
        api.client.confirm_deletion(&self.url, present, former)
    }
}
