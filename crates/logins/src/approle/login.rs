//! The login of `approle`.

use super::role::Role;
use super::secret_id::{SecretId, SecretIdLocation};
use super::{Salt, key};
use crate::roles;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::token::cidr;
use holdfast_backend::{Alias, Call, Effect, Login, json};

/// The same error for a wrong role id and a wrong secret id, so that it does not reveal which role ids exist.
fn invalid_credentials() -> Error {
    Error::invalid("invalid role or secret ID")
}

pub(super) async fn log_in(call: Call<'_>) -> Result<Effect> {
    let role_id = call.request.required_text("role_id")?;
    let Some((salt, name)) = find_role_name(call.txn, &role_id).await? else {
        return Ok(Effect::RefuseUnknown { name: role_id, error: invalid_credentials() });
    };
    match check_credentials(call, &salt, name).await? {
        Some(login) => Ok(Effect::Login(Box::new(login))),
        None => Ok(Effect::Refuse { name: role_id, error: invalid_credentials() }),
    }
}

/// Returns the mount's salt and the name of the role with this id.
async fn find_role_name(txn: &mut dyn holdfast_backend::MountTxn, role_id: &str) -> Result<Option<(Salt, String)>> {
    let Some(salt) = Salt::get(txn).await? else { return Ok(None) };
    let name = txn.get(&key::role_id_key(&salt.hash(role_id))).await?;
    Ok(name.map(|name| (salt, String::from_utf8_lossy(&name).into_owned())))
}

/// Returns `None` if the credentials are not valid for this client, which counts for the lockout.
async fn check_credentials(call: Call<'_>, salt: &Salt, name: String) -> Result<Option<Login>> {
    let request = call.request;
    let Some(role): Option<Role> = roles::get(call.txn, &name).await? else { return Ok(None) };
    let mut metadata = std::collections::BTreeMap::new();
    let mut token = role.token.clone();
    if role.bind_secret_id {
        let id = request.text("secret_id")?.filter(|id| !id.is_empty());
        let id = id.ok_or_else(|| Error::invalid("missing secret_id"))?;
        let place = SecretIdLocation::of(call.txn, salt, &role, &id).await?;
        let Some(secret): Option<SecretId> = json::get(call.txn, &place.record_key()).await? else { return Ok(None) };
        let client = &request.client.address;
        let from_there = secret.cidrs.allows_client(client) && role.secret_id_bound_cidrs.allows_client(client);
        if secret.is_expired(call.now) || !from_there {
            return Ok(None);
        }
        match secret.num_uses {
            0 => {}
            // The last use deletes the secret id in the commit that creates the token, so two logins cannot share that
            // use.
            1 => place.remove(call.txn, &secret),
            left => {
                let used = SecretId { num_uses: left - 1, updated: call.now.0, ..secret.clone() };
                json::put(call.txn, &place.record_key(), &used);
            }
        }
        if !secret.token_cidrs.is_empty() {
            token.bound_cidrs = secret.token_cidrs.to_cidrs();
        }
        metadata = secret.metadata;
    } else if !role.secret_id_bound_cidrs.allows_client(&request.client.address) {
        return Ok(None);
    } else if role.secret_id_bound_cidrs.is_empty() && !cidr::allows_client(&token.bound_cidrs, &request.client.address)
    {
        // The role id is no secret, so these networks are the only protection of the login.
        return Err(Error::denied());
    }
    // The role's name is added last, so that the metadata of a secret id cannot replace it.
    metadata.insert("role_name".into(), name.clone());
    Ok(Some(Login {
        // All secret ids share the alias, so the metadata of one would fill the templates of all their tokens.
        alias: Some(Alias { name: role.role_id, metadata: [("role_name".to_string(), name.clone())].into() }),
        metadata,
        remembered: [("role_name".to_string(), name)].into(),
        token,
        ..Login::default()
    }))
}
