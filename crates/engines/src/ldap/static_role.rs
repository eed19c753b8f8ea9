//! Static roles: existing accounts whose passwords the engine rotates.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::directory::Directory;
use super::names::{self, OWNERS};
use super::{Intent, config};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::rotation::root_password::RootAccount;
use holdfast_backend::rotation::static_password::{
    StaticAccount, StaticPassword, StaticRotation, static_password_key, static_role_key,
};
use holdfast_backend::rotation::timing::RotationTiming;
use holdfast_backend::{Call, Effect, ExternalContext, MountTxn, json as record};

/// Vault shows this time before the first rotation.
const NEVER: &str = "0001-01-01T00:00:00Z";

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct StaticRole {
    username: String,
    /// Empty if each rotation searches for `username`.
    dn: String,
    timing: RotationTiming,
}

impl StaticRole {
    pub fn account_names(&self) -> Vec<&str> {
        [self.username.as_str(), &self.dn].into_iter().filter(|name| !name.is_empty()).collect()
    }

    async fn find_entry(&self, outside: &mut ExternalContext<'_>) -> Result<(Directory, String)> {
        let mut directory = Directory::open(outside).await?;
        let dn = match self.dn.as_str() {
            "" => directory.require_user(&self.username).await?,
            dn => directory.resolve(dn).await?,
        };
        Ok((directory, dn))
    }

    /// Before the first change, refuses an entry that has an owner under another of its names.
    async fn check_sole_owner(&self, directory: &mut Directory, txn: &mut dyn MountTxn, dn: &str) -> Result<()> {
        let own: String = record::get(txn, &names::account_key(OWNERS, &self.username)).await?.unwrap_or_default();
        let name = own.strip_prefix("static-role/").unwrap_or_default();
        if load(txn, name).await?.is_none_or(|(_, held)| !held.password.is_empty()) {
            return Ok(());
        }
        let own_keys = self.index_keys();
        for name in directory.user_names(dn).await?.iter().map(String::as_str).chain([dn]) {
            if !own_keys.contains(&names::account_key(OWNERS, name)) {
                names::check_unowned(txn, name, &own).await?;
            }
        }
        Ok(())
    }

    fn to_json(&self, held: &StaticPassword) -> Value {
        let mut shown = json!({ "username": self.username, "dn": self.dn });
        if !held.password.is_empty() {
            shown["last_vault_rotation"] = json!(held.rotated.rfc3339());
        }
        self.timing.add_rotation_to_json(&mut shown);
        shown
    }
}

impl StaticAccount for StaticRole {
    const KEEPS_FORMER_PASSWORD: bool = true;

    fn timing(&self) -> &RotationTiming {
        &self.timing
    }

    fn index_keys(&self) -> Vec<String> {
        self.account_names().into_iter().map(|name| names::account_key(OWNERS, name)).collect()
    }

    async fn generate_password(&self, call: &mut Call<'_>, _: &str) -> Result<String> {
        config::load(call.txn).await?.generate_password(call).await
    }

    async fn set_password(&self, outside: &mut ExternalContext<'_>, password: &str) -> Result<()> {
        let (mut directory, dn) = self.find_entry(outside).await?;
        self.check_sole_owner(&mut directory, outside.data, &dn).await?;
        directory.set_password(outside.data, &dn, password).await
    }

    async fn accepts_login(&self, outside: &mut ExternalContext<'_>, password: &str) -> Result<bool> {
        match self.find_entry(outside).await {
            Ok((directory, dn)) => directory.accepts_login(&dn, password).await,
            Err(Error::Invalid(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

pub(super) async fn read(call: Call<'_>, name: &str) -> Result<Response> {
    let (role, held) = load(call.txn, name).await?.ok_or(Error::Absent)?;
    Ok(Response::data(role.to_json(&held)))
}

pub(super) async fn read_credentials(call: Call<'_>, name: &str) -> Result<Response> {
    let (role, held) = load(call.txn, name).await?.ok_or_else(|| Error::invalid(format!("unknown role: {name}")))?;
    if held.is_being_created() {
        return Err(Error::invalid("the password of this role is not set yet"));
    }
    held.check_not_rewound(&call, name)?;
    let mut shown = role.to_json(&held);
    if held.is_deferred {
        shown["last_vault_rotation"] = json!(NEVER);
    }
    shown["ttl"] = json!(held.time_until_rotation(&role.timing, call.now).as_secs());
    shown["password"] = json!(held.password);
    shown["last_password"] = json!(held.former);
    Ok(Response::data(shown))
}

/// Stores a role. Changes the password of a new one at once, unless the request or the settings defer that.
pub(super) async fn write(mut call: Call<'_>, name: &str) -> Result<Effect> {
    names::check_name(name)?;
    let (request, name) = (call.request, &name.to_lowercase());
    let found = load(call.txn, name).await?;
    let is_new = found.is_none();
    let (before, held) = found.unwrap_or_default();
    let mut role = StaticRole {
        username: request.text("username")?.unwrap_or_else(|| before.username.clone()),
        dn: request.text("dn")?.unwrap_or_else(|| before.dn.clone()),
        timing: before.timing.clone(),
    };
    if role.username.is_empty() {
        return Err(Error::invalid("missing username"));
    }
    if !is_new && (role.username != before.username || !role.dn.is_empty() && role.dn != before.dn) {
        return Err(Error::invalid("a static role cannot get another username or dn: delete it, and create it again"));
    }
    role.timing.apply_rotation_fields(request)?;
    let mut rotates = held.is_being_created();
    if is_new {
        for account in role.account_names() {
            names::check_unowned(call.txn, account, call.path).await?;
        }
        rotates = !match request.flag("skip_import_rotation")? {
            Some(defers) => defers,
            None => config::load(call.txn).await?.defers_first_rotation,
        };
        if !rotates {
            let deferred = StaticPassword { rotated: call.now, is_deferred: true, ..held };
            record::put(call.txn, &static_password_key(name), &deferred);
        }
    }
    before.index_keys().iter().for_each(|key| call.txn.delete(key));
    role.index_keys().iter().for_each(|key| record::put(call.txn, key, &format!("static-role/{name}")));
    record::put(call.txn, &static_role_key(name), &role);
    match rotates {
        true => Ok(Intent::RotateStatic(StaticRotation::begin(&mut call, name, &role, is_new).await?).into()),
        false => Ok(Response::empty().into()),
    }
}

/// Deletes a role. The account keeps its password.
pub(super) async fn delete(call: Call<'_>, name: &str) -> Result<Response> {
    names::check_name(name)?;
    let name = &name.to_lowercase();
    if let Some((role, _)) = load(call.txn, name).await? {
        for key in role.index_keys().into_iter().chain([static_role_key(name), static_password_key(name)]) {
            call.txn.delete(&key);
        }
    }
    Ok(Response::empty())
}

pub(super) async fn rotate(mut call: Call<'_>, name: &str) -> Result<Effect> {
    // The rotation would only share the first password, and leave no `last_password`.
    if load(call.txn, name).await?.is_some_and(|(_, held)| held.is_being_created()) {
        return Err(Error::Unavailable("this role is still being created: try again".into()));
    }
    Ok(Intent::RotateStatic(StaticRotation::begin_by_name::<StaticRole>(&mut call, &name.to_lowercase()).await?).into())
}

async fn load(txn: &mut dyn MountTxn, name: &str) -> Result<Option<(StaticRole, StaticPassword)>> {
    let name = &name.to_lowercase();
    let Some(role) = record::get(txn, &static_role_key(name)).await? else { return Ok(None) };
    Ok(Some((role, record::get(txn, &static_password_key(name)).await?.unwrap_or_default())))
}
