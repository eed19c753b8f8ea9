//! One-time passwords for logins. `creds/` creates them; the helper on the host checks them by `verify`. The roles in
//! `config/zeroaddress` create them for all hosts.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::ROLES;
use super::role::Role;
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::{Call, MountTxn, NewLease, json};
use holdfast_base::cidr;
use holdfast_base::runtime::UnixTime;

/// A one-time password. Its storage key is its hash.
#[derive(Serialize, Deserialize)]
pub(super) struct Password {
    pub username: String,
    pub ip: String,
    pub role: String,
    pub until: UnixTime,
    /// Id of the lease. Passwords of releases before 0.3.0 lack it.
    #[serde(default)]
    pub lease: Option<String>,
}

/// Creates a one-time password. It is valid until its lease ends or until it is used.
pub(super) async fn create(call: Call<'_>, name: &str) -> Result<(Response, NewLease)> {
    let request = call.request;
    let ip = request.required_text("ip")?;
    let address: IpAddr = ip.parse().map_err(|_| Error::invalid(format!("Invalid IP {ip:?}")))?;
    // The host compares this text with its own addresses.
    let ip = address.to_canonical().to_string();
    let role: Option<Role> = json::get(call.txn, &format!("{ROLES}{name}")).await?;
    let role = role.ok_or_else(|| Error::invalid(format!("Role {name:?} not found")))?;
    if !allows_address(&role, address, zero_address_roles(call.txn).await?.iter().any(|known| known == name)) {
        return Err(Error::invalid("Error validating IP: IP does not belong to role"));
    }
    let username = request.text("username")?.filter(|user| !user.is_empty());
    // A password is for one user, but a role may have several default users.
    let username = username.or_else(|| role.default_users().into_iter().next());
    let username = username.filter(|user| role.allows_user(user));
    let username = username.ok_or_else(|| Error::invalid("Username is not present is allowed users list"))?;
    let password = call.entropy.uuid();
    let until = call.now.plus(call.default_lease);
    json::put(
        call.txn,
        &storage_key(&password),
        &Password { username: username.clone(), ip: ip.clone(), role: name.into(), until, lease: None },
    );
    let lease =
        NewLease { secret: lease_secret(&password), ttl: Duration::ZERO, max_ttl: Duration::ZERO, renewable: false };
    let shown = json!({ "ip": ip, "username": username, "port": role.port, "key_type": "otp", "key": password });
    Ok((Response::data(shown), lease))
}

/// The secret of a lease.
#[derive(Serialize, Deserialize)]
pub(super) struct LeasedPassword {
    /// The hash of the password.
    otp: String,
}

/// Returns the data that the lease of a password keeps.
pub(super) fn lease_secret(password: &str) -> Value {
    json!(LeasedPassword { otp: hash(password) })
}

pub(super) async fn link_lease(secret: LeasedPassword, id: &str, txn: &mut dyn MountTxn) -> Result<()> {
    let key = format!("{PASSWORDS}{}", secret.otp);
    if let Some(password) = json::get::<Password>(txn, &key).await? {
        json::put(txn, &key, &Password { lease: Some(id.into()), ..password });
    }
    Ok(())
}

pub(super) async fn presented_lease(request: &Request, txn: &mut dyn MountTxn) -> Result<Option<(String, Error)>> {
    let found: Option<Password> = json::get(txn, &storage_key(&request.text("otp")?.unwrap_or_default())).await?;
    Ok(found.and_then(|password| Some((password.lease?, not_found()))))
}

fn not_found() -> Error {
    Error::invalid("OTP not found")
}

/// Deletes the password of a lease that ended. Does nothing if the password was used.
pub(super) fn revoke(secret: LeasedPassword, txn: &mut dyn MountTxn) {
    txn.delete(&format!("{PASSWORDS}{}", secret.otp));
}

/// Returns the roles that create passwords for all hosts, regardless of their address ranges.
async fn zero_address_roles(txn: &mut dyn MountTxn) -> Result<Vec<String>> {
    Ok(json::get(txn, FOR_ALL).await?.unwrap_or_default())
}

pub(super) async fn read_zero_address(call: Call<'_>) -> Result<Response> {
    match json::get::<Vec<String>>(call.txn, FOR_ALL).await? {
        Some(roles) => Ok(Response::data(json!({ "roles": roles }))),
        None => Err(Error::Absent),
    }
}

pub(super) async fn write_zero_address(call: Call<'_>) -> Result<Response> {
    let roles = call.request.list("roles")?.unwrap_or_default();
    for name in &roles {
        if call.txn.get(&format!("{ROLES}{name}")).await?.is_none() {
            return Err(Error::invalid(format!("Role {name:?} does not exist")));
        }
    }
    json::put(call.txn, FOR_ALL, &roles);
    Ok(Response::empty())
}

pub(super) async fn delete_zero_address(call: Call<'_>) -> Result<Response> {
    call.txn.delete(FOR_ALL);
    Ok(Response::empty())
}

/// Removes a deleted role from `config/zeroaddress`, so that a later role of the same name does not get its rights.
pub(super) async fn remove_zero_address_role(txn: &mut dyn MountTxn, name: &str) -> Result<()> {
    let mut roles = zero_address_roles(txn).await?;
    if roles.iter().any(|known| known == name) {
        roles.retain(|known| known != name);
        json::put(txn, FOR_ALL, &roles);
    }
    Ok(())
}

/// Lists the roles that create passwords for a host.
pub(super) async fn list_roles_for_host(call: Call<'_>) -> Result<Response> {
    let ip = call.request.required_text("ip")?;
    let address: IpAddr = ip.parse().map_err(|_| Error::invalid(format!("Invalid IP {ip:?}")))?;
    let for_all = zero_address_roles(call.txn).await?;
    let mut serving = Vec::new();
    for name in call.txn.list(ROLES, "", usize::MAX).await? {
        let role: Option<Role> = json::get(call.txn, &format!("{ROLES}{name}")).await?;
        if role.is_some_and(|role| allows_address(&role, address, for_all.contains(&name))) {
            serving.push(name);
        }
    }
    Ok(Response::data(json!({ "roles": serving })))
}

/// Returns the user, host and role of a password, and deletes the password.
pub(super) async fn verify(call: Call<'_>) -> Result<Response> {
    let password = call.request.text("otp")?.unwrap_or_default();
    // The helper on a host sends this text to check that the server is reachable.
    if password == "verify-echo-request" {
        return Ok(Response::data(json!({ "message": "verify-echo-response" })));
    }
    let found: Password = json::get(call.txn, &storage_key(&password)).await?.ok_or_else(not_found)?;
    if found.until <= call.now {
        return Err(not_found());
    }
    call.txn.delete(&storage_key(&password));
    Ok(Response::data(json!({ "ip": found.ip, "username": found.username, "role_name": found.role })))
}

/// Deletes a page of the expired passwords. Returns whether more pages are left.
pub(super) async fn tidy(call: Call<'_>) -> Result<bool> {
    let after = call.kept.get::<String>(CURSOR);
    let after = after.as_deref().map_or("", String::as_str);
    let hashes = call.txn.list(PASSWORDS, after, call.limits.tidy_page).await?;
    for hash in &hashes {
        let path = format!("{PASSWORDS}{hash}");
        if json::get::<Password>(call.txn, &path).await?.is_some_and(|password| password.until <= call.now) {
            call.txn.delete(&path);
        }
    }
    match hashes.into_iter().nth(call.limits.tidy_page - 1) {
        Some(last) => {
            call.kept.put(CURSOR, Arc::new(last));
            Ok(true)
        }
        None => {
            call.kept.forget(CURSOR);
            Ok(false)
        }
    }
}

pub(super) async fn is_idle(call: Call<'_>) -> Result<bool> {
    Ok(call.txn.list(PASSWORDS, "", 1).await?.is_empty())
}

/// Returns whether a role creates passwords for a host.
fn allows_address(role: &Role, address: IpAddr, for_all: bool) -> bool {
    let within = |list: &str| list.split(',').any(|range| cidr::block_contains(range.trim(), address));
    role.key_type == "otp" && (for_all || within(&role.cidr_list) && !within(&role.exclude_cidr_list))
}

/// Returns the storage key of a password. It contains a hash, because storage keys are not encrypted.
pub(super) fn storage_key(password: &str) -> String {
    format!("{PASSWORDS}{}", hash(password))
}

fn hash(password: &str) -> String {
    hex::encode(Sha256::digest(password))
}

const PASSWORDS: &str = "otp/";
pub(super) const FOR_ALL: &str = "config/zeroaddress";
const CURSOR: &str = "otp";
