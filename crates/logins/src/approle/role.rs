//! Roles of `approle`.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::networks::Networks;
use super::{Salt, key, secret_id};
use crate::roles;
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::{Call, Effect, MountTxn, TokenParams};

/// The stored record of a role.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Role {
    /// Identifies the role in the storage keys of its secret ids. A role that is created again gets another UUID.
    pub uuid: String,
    /// Identifies the role in a login.
    pub role_id: String,
    pub bind_secret_id: bool,
    pub secret_id_bound_cidrs: Networks,
    pub secret_id_num_uses: u64,
    pub secret_id_ttl: Duration,
    pub local_secret_ids: bool,
    pub token: TokenParams,
    /// Key of the HMACs of the secret ids from a snapshot of Vault or OpenBao. New secret ids use the mount's salt.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub imported_hmac_key: String,
}

impl Role {
    /// Without any constraint everybody who knows the role id could log in.
    fn check_has_constraint(&self) -> Result<()> {
        let is_open = self.secret_id_bound_cidrs.is_empty() && self.token.bound_cidrs.is_empty();
        match is_open && !self.bind_secret_id {
            true => Err(Error::invalid("at least one constraint should be enabled on the role")),
            false => Ok(()),
        }
    }
}

impl roles::Role for Role {
    const FOLDER: &'static str = "role/";

    fn add_to_json(&mut self, data: &mut Map<String, Value>) {
        let cidrs = self.secret_id_bound_cidrs.to_strings();
        data.insert("bind_secret_id".into(), json!(self.bind_secret_id));
        data.insert("local_secret_ids".into(), json!(self.local_secret_ids));
        data.insert("secret_id_bound_cidrs".into(), if cidrs.is_empty() { Value::Null } else { json!(cidrs) });
        data.insert("secret_id_num_uses".into(), json!(self.secret_id_num_uses));
        data.insert("secret_id_ttl".into(), json!(self.secret_id_ttl.as_secs()));
    }

    fn token_params(&self) -> &TokenParams {
        &self.token
    }

    async fn write(call: Call<'_>, name: &str, found: Option<Role>) -> Result<Effect> {
        let request = call.request;
        write(call, request, name, found).await
    }

    /// The role's secret ids are invalid from now on. The periodic work deletes their records.
    async fn delete(call: Call<'_>, name: &str) -> Result<()> {
        let Some(role) = roles::get::<Role>(call.txn, name).await? else { return Ok(()) };
        if let Some(salt) = Salt::get(call.txn).await? {
            call.txn.delete(&key::role_id_key(&salt.hash(&role.role_id)));
        }
        call.txn.delete(&roles::storage_key::<Role>(name));
        secret_id::mark_role_deleted(call.txn, &role);
        Ok(())
    }
}

async fn require_role(txn: &mut dyn MountTxn, name: &str) -> Result<Role> {
    roles::get(txn, name).await?.ok_or(Error::Absent)
}

pub(super) async fn read_role_id(call: Call<'_>, name: &str) -> Result<Response> {
    let role = require_role(call.txn, &name.to_lowercase()).await?;
    Ok(Response::data(json!({ "role_id": role.role_id })))
}

/// Returns one setting under the name `field`, which may be an older name of the setting.
pub(super) async fn read_setting(call: Call<'_>, name: &str, field: &str) -> Result<Response> {
    let all = roles::role_to_json(require_role(call.txn, &name.to_lowercase()).await?);
    let stored = if field == "bound_cidr_list" { "secret_id_bound_cidrs" } else { field };
    let mut data = Map::from_iter([(field.to_string(), all.get(stored).cloned().unwrap_or_default())]);
    // A client that wrote `policies` or `period` reads the setting under that name.
    data.extend(field.strip_prefix("token_").and_then(|older| Some((older.to_string(), all.get(older)?.clone()))));
    Ok(Response { data: Some(data), ..Response::default() })
}

/// Changes one setting of a role that exists. `names` are the names of its field. No other field counts, because a
/// policy may allow the path of one setting without the path of the role.
pub(super) async fn write_setting(call: Call<'_>, name: &str, names: &[&str]) -> Result<Effect> {
    let name = name.to_lowercase();
    let role = require_role(call.txn, &name).await?;
    let mut setting = call.request.with_only_fields(names);
    // At this path, Vault converts the names to lower case.
    if let Some(policies) = setting.list("token_policies")? {
        let policies = holdfast_backend::policy::name::normalize_in_order(&policies);
        setting.data.insert("token_policies".into(), policies.into());
    }
    if setting.data.is_empty() {
        return Err(Error::invalid(format!("missing {}", names.join(" or "))));
    }
    write(call, &setting, &name, Some(role)).await
}

async fn write(call: Call<'_>, request: &Request, name: &str, found: Option<Role>) -> Result<Effect> {
    let is_new = found.is_none();
    let mut role = found.unwrap_or_else(|| Role {
        uuid: call.entropy.uuid(),
        bind_secret_id: true,
        role_id: call.entropy.uuid(),
        ..Role::default()
    });
    let old_id = role.role_id.clone();
    apply_fields(&mut role, request, is_new)?;
    let salt = Salt::get_or_create(call.txn, call.entropy).await?;
    if is_new || role.role_id != old_id {
        let place = key::role_id_key(&salt.hash(&role.role_id));
        if call.txn.get(&place).await?.is_some() {
            return Err(Error::invalid("role_id already in use"));
        }
        call.txn.delete(&key::role_id_key(&salt.hash(&old_id)));
        call.txn.put(&place, name.as_bytes());
    }
    roles::put(call.txn, name, &role);
    let mut response = Response::empty();
    if role.token.max_ttl > call.max_lease {
        response = response.warn(format!(
            "token_max_ttl is greater than the backend mount's maximum TTL value; issued tokens' max TTL value will be \
             truncated to {} seconds",
            call.max_lease.as_secs()
        ));
    }
    Ok(response.into())
}

/// Changes the fields that the request gives.
fn apply_fields(role: &mut Role, request: &Request, is_new: bool) -> Result<()> {
    role.bind_secret_id = request.flag("bind_secret_id")?.unwrap_or(role.bind_secret_id);
    if let Some(flag) = request.flag("local_secret_ids")? {
        if !is_new && flag != role.local_secret_ids {
            return Err(Error::invalid("local_secret_ids can only be modified during role creation"));
        }
        role.local_secret_ids = flag;
    }
    let older = Networks::from_request(request, "bound_cidr_list")?;
    if let Some(given) = Networks::from_request(request, "secret_id_bound_cidrs")?.or(older) {
        role.secret_id_bound_cidrs = given;
    }
    if let Some(uses) = request.integer("secret_id_num_uses")? {
        role.secret_id_num_uses =
            u64::try_from(uses).map_err(|_| Error::invalid("secret_id_num_uses cannot be negative"))?;
    }
    role.secret_id_ttl = request.duration("secret_id_ttl")?.unwrap_or(role.secret_id_ttl);
    if let Some(id) = request.text("role_id")? {
        if id.is_empty() {
            return Err(Error::invalid("missing role_id"));
        }
        role.role_id = id;
    }
    role.token.apply_fields_with_legacy_names(request, &["period", "policies"])?;
    role.check_has_constraint()
}

/// Resets one setting to its default.
pub(super) async fn reset_setting(call: Call<'_>, name: &str, field: &str) -> Result<Response> {
    let name = name.to_lowercase();
    let mut role = require_role(call.txn, &name).await?;
    match field {
        "bind_secret_id" => role.bind_secret_id = true,
        "secret_id_bound_cidrs" | "bound_cidr_list" => role.secret_id_bound_cidrs = Networks::default(),
        "secret_id_num_uses" => role.secret_id_num_uses = 0,
        "secret_id_ttl" => role.secret_id_ttl = Duration::ZERO,
        "token_policies" => role.token.policies.clear(),
        "token_bound_cidrs" => role.token.bound_cidrs.clear(),
        "token_num_uses" => role.token.num_uses = 0,
        "token_ttl" => role.token.ttl = Duration::ZERO,
        "token_max_ttl" => role.token.max_ttl = Duration::ZERO,
        "token_period" => role.token.period = Duration::ZERO,
        "token_no_default_policy" => role.token.no_default_policy = false,
        _ => return Err(Error::Unsupported),
    }
    role.check_has_constraint()?;
    roles::put(call.txn, &name, &role);
    Ok(Response::empty())
}
