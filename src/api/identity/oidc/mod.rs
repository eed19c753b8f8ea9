//! `identity/oidc/*`: signed tokens that prove a caller's identity to other systems (OpenID Connect), and the keys that
//! verify them.

mod keys;
mod provider;
mod routes;
pub(crate) mod template;
mod tokens;

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::api::identity::Identities;
use crate::backend::view::MountView;
use crate::backend::{MountTxn, json};
use crate::barrier::BarrierTxn;
use crate::logical::{Error, Operation, Response, Result};
use crate::mounts::table::Mount;
use crate::node::seal::bare;
use crate::records::schema;
use crate::runtime::point::mutant;

pub(super) use provider::ENDPOINTS as PROVIDER_ENDPOINTS;
pub(super) use routes::ENDPOINTS;

const CONFIG: &str = "oidc/config";
const ROLES: &str = "oidc/role/";
/// The most keys that a commit can check in one range.
const CHECKED_NAMES_MAX: u32 = 65_536;

/// Objects that exist without a record.
const BUILT_IN: [&str; 3] = ["oidc/key/default", "oidc/provider/default", "oidc/assignment/allow_all"];

/// Default TTL of tokens and of keys.
const DAY: Duration = Duration::from_secs(24 * 3600);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Config {
    issuer: String,
}

/// Properties of the identity tokens that a role creates.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Role {
    key: String,
    client_id: String,
    template: String,
    ttl: Duration,
}

/// Returns whether the object that a write names exists. The path of each object is also the key of its record.
pub(crate) async fn exists(txn: &mut BarrierTxn, mount: &Mount, path: &str) -> Result<bool> {
    Ok(BUILT_IN.contains(&path) || MountView::new(txn, mount.namespace, &mount.uuid).get(path).await?.is_some())
}

impl Identities<'_> {
    /// Returns the stored data of the identity mount.
    pub(crate) fn data(&mut self) -> MountView<'_> {
        let mount = &self.authorized.mount;
        MountView::new(self.txn, mount.namespace, &mount.uuid)
    }

    /// Returns the names in a folder. Unlike a list, this makes the commit fail if another request adds a name
    /// meanwhile, so a write may depend on it.
    pub(crate) async fn checked_names(&mut self, folder: &str) -> Result<Vec<String>> {
        let mount = &self.authorized.mount;
        let from = [schema::mount_prefix(mount.namespace, &mount.uuid).as_slice(), folder.as_bytes()].concat();
        if self.request.operation != Operation::Read && !mutant("names-not-checked") {
            self.txn.scan_keys(&from, &schema::prefix_end(&from), CHECKED_NAMES_MAX).await?;
        }
        self.data().list(folder, "", usize::MAX).await
    }

    pub(crate) async fn read_config(&mut self) -> Result<Response> {
        let config: Config = json::get(&mut self.data(), CONFIG).await?.unwrap_or_default();
        Ok(Response::data(json!({ "issuer": config.issuer })))
    }

    pub(crate) async fn delete_role(&mut self) -> Result<Response> {
        let place = format!("{ROLES}{}", self.param);
        self.data().delete(&place);
        Ok(Response::empty())
    }

    pub(crate) async fn discover(&mut self) -> Result<Response> {
        let issuer = self.issuer().await?;
        Ok(bare(json!({
            "issuer": issuer,
            "jwks_uri": format!("{issuer}/.well-known/keys"),
            "response_types_supported": ["id_token"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": keys::ALGORITHMS,
        })))
    }

    pub(crate) async fn list_public_keys(&mut self) -> Result<Response> {
        Ok(bare(json!({ "keys": self.public_keys().await? })))
    }

    pub(crate) async fn names(&mut self, folder: &str) -> Result<Response> {
        let names = self.data().list(folder, "", usize::MAX).await?;
        if names.is_empty() { Err(Error::Absent) } else { Ok(Response::keys(names)) }
    }

    /// Returns the `iss` claim of tokens: the URL below which verifiers find the keys.
    async fn issuer(&mut self) -> Result<String> {
        let config: Config = json::get(&mut self.data(), CONFIG).await?.unwrap_or_default();
        let own = || self.core.settings.node.api_addr.trim_end_matches('/').to_string();
        let host = if config.issuer.is_empty() { own() } else { config.issuer };
        Ok(format!("{host}/v1/identity/oidc"))
    }

    pub(crate) async fn write_config(&mut self) -> Result<Response> {
        let issuer = checked_issuer(&self.request.text("issuer")?.unwrap_or_default())?;
        let response = match issuer.is_empty() {
            true => Response::empty(),
            false => Response::empty()
                .warn("Systems that verify these tokens must be able to reach this server at the issuer's address."),
        };
        json::put(&mut self.data(), CONFIG, &Config { issuer });
        Ok(response)
    }

    pub(crate) async fn read_role(&mut self) -> Result<Response> {
        let role = self.role().await?.ok_or(Error::Absent)?;
        Ok(Response::data(json!({
            "client_id": role.client_id, "key": role.key, "template": role.template, "ttl": role.ttl.as_secs(),
        })))
    }

    async fn role(&mut self) -> Result<Option<Role>> {
        let place = format!("{ROLES}{}", self.param);
        json::get(&mut self.data(), &place).await
    }

    pub(crate) async fn write_role(&mut self) -> Result<Response> {
        let found = self.role().await?;
        let mut role = found.unwrap_or_else(|| Role {
            ttl: DAY,
            client_id: self.core.runtime.entropy.base62(26),
            ..Role::default()
        });
        if let Some(key) = self.given("key")? {
            role.key = key;
        }
        if let Some(id) = self.given("client_id")? {
            role.client_id = id;
        }
        if let Some(ttl) = self.request.duration("ttl")? {
            role.ttl = ttl;
        }
        if let Some(given) = self.request.text("template")? {
            role.template = template::read(&given)?;
        }
        if role.key.is_empty() {
            return Err(Error::invalid("the key parameter is required"));
        }
        let key = self.key(&role.key.clone()).await?;
        let key = key.ok_or_else(|| Error::invalid(format!("cannot find key {:?}", role.key)))?;
        if role.ttl > key.verification_ttl {
            return Err(Error::invalid(
                "a role's token ttl cannot be longer than the verification_ttl of the key it references",
            ));
        }
        let place = format!("{ROLES}{}", self.param);
        json::put(&mut self.data(), &place, &role);
        Ok(Response::empty())
    }
}

/// Checks an issuer: scheme and host at which other systems reach this server. Empty means the server's own address.
fn checked_issuer(given: &str) -> Result<String> {
    let issuer = given.trim_end_matches('/').to_string();
    let host = issuer.strip_prefix("https://").or(issuer.strip_prefix("http://"));
    let is_host = |host: &str| !host.is_empty() && !host.contains(['/', '?', '#', '@', ' ']);
    match issuer.is_empty() || host.is_some_and(is_host) {
        true => Ok(issuer),
        false => Err(Error::field(
            "issuer",
            "expected a scheme, a host and optionally a port, such as https://vault.example:8200",
        )),
    }
}
