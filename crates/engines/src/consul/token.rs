//! Creates and deletes the tokens of leases.

use http::{HeaderName, Method, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::settings::{self, Access, Role};
use crate::rest::{LeaseConfig, RestClient};
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::{Call, Effect, ExternalContext, ExternalIntent, ExternalResult, NewLease};
use holdfast_outbound::percent_encode;

/// The secret of a lease.
#[derive(Serialize, Deserialize)]
pub(super) struct LeasedToken {
    pub accessor: String,
    pub namespace: String,
    pub partition: String,
    /// The address at which Consul has created it.
    pub url: String,
}

/// The intent to create a token.
#[derive(Serialize, Deserialize)]
pub(super) struct NewToken {
    pub token: LeasedToken,
    description: String,
    role: Role,
}

/// `creds/{role}`.
pub(super) async fn begin_creation(call: Call<'_>, name: &str) -> Result<Effect> {
    let role =
        settings::load_role(call.txn, name).await?.ok_or_else(|| Error::invalid(format!("role {name:?} not found")))?;
    settings::load_access(call.txn).await?;
    let (namespace, partition) = (role.namespace.clone(), role.partition.clone());
    let token = LeasedToken { accessor: call.entropy.uuid(), namespace, partition, url: String::new() };
    let description =
        format!("Holdfast {}creds/{name} {}", call.mount, call.caller.map_or("", |caller| &caller.display_name));
    Ok(Effect::Act(ExternalIntent(json!(NewToken { token, description, role }))))
}

async fn connect(outside: &mut ExternalContext<'_>) -> Result<RestClient> {
    let access = settings::load_access(outside.data).await?;
    Ok(build_client(access, outside))
}

fn build_client(access: Access, outside: &ExternalContext<'_>) -> RestClient {
    let (url, tls) = (access.url(), access.tls.to_files());
    RestClient::new(outside, "Consul", &url, tls, (HeaderName::from_static("x-consul-token"), access.token))
}

impl NewToken {
    pub async fn create(self, mut outside: ExternalContext<'_>) -> Result<ExternalResult> {
        let client = connect(&mut outside).await?;
        let reply = client.send(Method::PUT, &self.token.path(""), Some(&self.to_request())).await?;
        let created = reply.json();
        if reply.status != StatusCode::OK
            || created["AccessorID"] != self.token.accessor
            || !created["SecretID"].is_string()
        {
            let reason =
                if reply.status.is_success() { "no token with the requested accessor".into() } else { reply.text() };
            return Err(client.refusal(&reply, &reason));
        }
        let data = json!({
            "token": created["SecretID"],
            "accessor": self.token.accessor,
            "local": self.role.is_local,
            "consul_namespace": created["Namespace"].as_str().unwrap_or_default(),
            "partition": created["Partition"].as_str().unwrap_or_default(),
        });
        let LeaseConfig { ttl, max_ttl } = self.role.lease;
        let secret = json!(LeasedToken { url: client.url, ..self.token });
        let lease = Some(NewLease { secret, ttl, max_ttl, renewable: true });
        Ok(ExternalResult { data: data.as_object().cloned(), lease, ..ExternalResult::default() })
    }

    /// Consul refuses an expiry beyond a day, so the token has none.
    fn to_request(&self) -> Value {
        let links = |names: &[String]| names.iter().map(|name| json!({ "Name": name })).collect();
        let services = self.role.service_identities.iter().map(|identity| match identity.split_once(':') {
            Some((name, datacenters)) => {
                json!({ "ServiceName": name, "Datacenters": Vec::from_iter(datacenters.split(',')) })
            }
            None => json!({ "ServiceName": identity }),
        });
        let nodes = self.role.node_identities.iter().map(|identity| {
            let (name, datacenter) = identity.split_once(':').unwrap_or((identity, ""));
            json!({ "NodeName": name, "Datacenter": datacenter })
        });
        let mut request =
            json!({ "AccessorID": self.token.accessor, "Description": self.description, "Local": self.role.is_local });
        let lists: [(&str, Vec<Value>); 4] = [
            ("Policies", links(&self.role.policies)),
            ("Roles", links(&self.role.roles)),
            ("ServiceIdentities", services.collect()),
            ("NodeIdentities", nodes.collect()),
        ];
        // An older Consul refuses the fields that it lacks.
        lists.into_iter().filter(|(_, list)| !list.is_empty()).for_each(|(field, list)| request[field] = list.into());
        request
    }
}

impl LeasedToken {
    fn path(&self, rest: &str) -> String {
        let places =
            [("ns", &self.namespace), ("partition", &self.partition)].into_iter().filter(|(_, name)| !name.is_empty());
        let query: Vec<String> = places.map(|(key, name)| format!("{key}={}", percent_encode(name))).collect();
        format!("/v1/acl/token{rest}{}{}", if query.is_empty() { "" } else { "?" }, query.join("&"))
    }

    pub async fn delete(self, mut outside: ExternalContext<'_>) -> Result<()> {
        let client = connect(&mut outside).await?;
        let present = self.delete_at(&client).await;
        let former = match client.load_former(&mut outside, &self.url).await? {
            Some(access) => Some(self.delete_at(&build_client(access, &outside)).await),
            None => None,
        };
        client.confirm_deletion(&self.url, present, former)
    }

    /// Returns false if another Consul than the creating one lacks the token.
    async fn delete_at(&self, client: &RestClient) -> Result<bool> {
        let path = self.path(&format!("/{}", percent_encode(&self.accessor)));
        // An older Consul confirms the deletion of a token that it never had.
        let is_known =
            !client.has_moved_from(&self.url) || client.send(Method::GET, &path, None).await?.status == StatusCode::OK;
        let reply = client.send(Method::DELETE, &path, None).await?;
        let is_deleted = match reply.status {
            StatusCode::OK => reply.json() == true,
            // Consul says the same if it does not know the engine's own token.
            StatusCode::NOT_FOUND if reply.text().contains("Cannot find token to delete") => {
                client.send(Method::GET, "/v1/acl/token/self", None).await?.json()["AccessorID"].is_string()
            }
            _ => false,
        };
        if is_deleted { Ok(is_known) } else { Err(client.refusal(&reply, &reply.text())) }
    }
}
