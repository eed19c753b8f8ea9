//! The connection to Consul, and the roles.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::rest::{LeaseConfig, TlsSettings, check_url};
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::{Call, MountTxn, deleted_settings, json as record};

pub(super) const ACCESS: &str = "config/access";
pub(super) const ROLES: &str = "roles/";

#[derive(Serialize, Deserialize)]
pub(super) struct Access {
    address: String,
    scheme: String,
    pub token: String,
    pub tls: TlsSettings,
}

impl Access {
    /// An address with `https://` wins over the scheme, as in Consul's own client.
    pub fn url(&self) -> String {
        match self.address.starts_with("https://") {
            true => self.address.clone(),
            false => format!("{}://{}", self.scheme, self.address.trim_start_matches("http://")),
        }
    }
}

pub(super) async fn load_access(txn: &mut dyn MountTxn) -> Result<Access> {
    let found = record::get(txn, ACCESS).await?;
    found.ok_or_else(|| Error::invalid("the mount has no connection to Consul: write config/access"))
}

pub(super) async fn read_access(call: Call<'_>) -> Result<Response> {
    let Access { address, scheme, .. } = record::get(call.txn, ACCESS).await?.ok_or(Error::Absent)?;
    Ok(Response::data(json!({ "address": address, "scheme": scheme })))
}

pub(super) async fn write_access(mut call: Call<'_>) -> Result<Response> {
    let access = Access {
        address: call.request.required_text("address")?,
        scheme: call.request.text("scheme")?.filter(|scheme| !scheme.is_empty()).unwrap_or_else(|| "http".into()),
        token: call.request.required_text("token")?,
        tls: TlsSettings::default().updated(&call)?,
    };
    check_url("address", &access.url(), "a host and a port, such as consul.example.com:8501")?;
    if access.tls.to_files() != Default::default() && !access.url().starts_with("https://") {
        return Err(Error::field("scheme", "expected https, because the request has certificates"));
    }
    if let Some(former) = record::get::<Access>(call.txn, ACCESS).await? {
        deleted_settings::keep_if_moved(&mut call, &former, &former.url(), &access.url());
    }
    record::put(call.txn, ACCESS, &access);
    Ok(Response::empty())
}

#[derive(Serialize, Deserialize)]
pub(super) struct Role {
    pub policies: Vec<String>,
    pub roles: Vec<String>,
    /// Each is `SERVICE`, or `SERVICE:DATACENTER,...`.
    pub service_identities: Vec<String>,
    /// Each is `NODE:DATACENTER`.
    pub node_identities: Vec<String>,
    pub is_local: bool,
    pub namespace: String,
    pub partition: String,
    pub lease: LeaseConfig,
}

pub(super) async fn load_role(txn: &mut dyn MountTxn, name: &str) -> Result<Option<Role>> {
    record::get(txn, &format!("{ROLES}{name}")).await
}

pub(super) async fn read_role(call: Call<'_>, name: &str) -> Result<Response> {
    let role = load_role(call.txn, name).await?.ok_or(Error::Absent)?;
    let mut shown = json!({
        "consul_namespace": role.namespace,
        "lease": role.lease.ttl.as_secs(),
        "local": role.is_local,
        "max_ttl": role.lease.max_ttl.as_secs(),
        "partition": role.partition,
        "token_type": "client",
        "ttl": role.lease.ttl.as_secs(),
    });
    let lists = [
        ("consul_policies", role.policies),
        ("consul_roles", role.roles),
        ("service_identities", role.service_identities),
        ("node_identities", role.node_identities),
    ];
    lists.into_iter().filter(|(_, list)| !list.is_empty()).for_each(|(field, list)| shown[field] = list.into());
    Ok(Response::data(shown))
}

pub(super) async fn write_role(call: Call<'_>, name: &str) -> Result<Response> {
    let request = call.request;
    let list = |field| request.list(field).map(|list| list.filter(|list| !list.is_empty()));
    let role = Role {
        policies: list("consul_policies")?.or(list("policies")?).unwrap_or_default(),
        roles: list("consul_roles")?.unwrap_or_default(),
        service_identities: parse_identities(request, "service_identities")?,
        node_identities: parse_identities(request, "node_identities")?,
        is_local: request.flag("local")?.unwrap_or_default(),
        namespace: request.text("consul_namespace")?.unwrap_or_default(),
        partition: request.text("partition")?.unwrap_or_default(),
        lease: LeaseConfig {
            ttl: request.duration("ttl")?.or(request.duration("lease")?).unwrap_or_default(),
            max_ttl: request.duration("max_ttl")?.unwrap_or_default(),
        },
    };
    if [&role.policies, &role.roles, &role.service_identities, &role.node_identities].iter().all(|list| list.is_empty())
    {
        return Err(Error::invalid(
            "a role needs consul_policies, consul_roles, service_identities or node_identities",
        ));
    }
    record::put(call.txn, &format!("{ROLES}{name}"), &role);
    Ok(Response::empty())
}

/// A text is one identity, because its commas separate datacenters.
fn parse_identities(request: &Request, field: &str) -> Result<Vec<String>> {
    let identities = match request.field(field) {
        Some(Value::String(text)) if !text.is_empty() => vec![text.clone()],
        _ => request.list(field)?.unwrap_or_default(),
    };
    match identities.iter().find(|identity| identity.matches(':').count() > 1) {
        Some(identity) => Err(Error::field(
            field,
            &format!("{identity:?} has several colons: give each identity as an entry of its own"),
        )),
        None => Ok(identities),
    }
}
