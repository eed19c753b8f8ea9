//! `approle`: programs log in with the id of a role and, usually, a secret id.

mod import;
mod login;
mod networks;
mod role;
mod routes;
mod secret_id;

use std::collections::BTreeMap;

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

use crate::roles;
use holdfast_backend::endpoint::Endpoint;
use holdfast_backend::logical::Result;
use holdfast_backend::objects::{ObjectKind, Objects};
use holdfast_backend::{Backend, BoxResult, Call, Description, Logins, MountTxn, Periodic, RenewalLimits};
use holdfast_base::runtime::Entropy;
use role::Role;

pub struct AppRole;

/// Storage keys of the mount's data. They contain role ids and secret ids only as HMACs.
mod key {
    pub const SALT: &str = "salt";

    /// Key of the record that maps a role id to the role's name.
    pub fn role_id_key(hash: &str) -> String {
        format!("role-id/{hash}")
    }

    /// Folder of a role's secret ids. `role` is the UUID of the role's record, so a role that was deleted and created
    /// again does not get the earlier secret ids.
    pub fn secret_ids_folder(role: &str) -> String {
        format!("{}{role}/", super::secret_id::RECORDS)
    }

    /// Folder of the records that map accessors to secret ids. `role` is the UUID of the role's record.
    pub fn accessors_folder(role: &str) -> String {
        format!("accessor/{role}/")
    }
}

/// The key of the HMACs in storage keys. It is created with the first role.
pub(crate) struct Salt(Vec<u8>);

impl Salt {
    /// The mount's salt; `None` if no role was ever written.
    async fn get(txn: &mut dyn MountTxn) -> Result<Option<Salt>> {
        Ok(txn.get(key::SALT).await?.map(|salt| Salt(salt.to_vec())))
    }

    async fn get_or_create(txn: &mut dyn MountTxn, entropy: &Entropy) -> Result<Salt> {
        if let Some(salt) = Salt::get(txn).await? {
            return Ok(salt);
        }
        let salt: [u8; 32] = entropy.bytes();
        txn.put(key::SALT, &salt);
        Ok(Salt(salt.to_vec()))
    }

    fn hash(&self, id: &str) -> String {
        let mut mac = Hmac::<Sha256>::new_from_slice(&self.0).expect("HMAC takes keys of any length");
        mac.update(id.as_bytes());
        hex::encode(mac.finalize().into_bytes())
    }
}

impl Backend for AppRole {
    fn about(&self) -> &'static str {
        "Logs programs in by the id of a role and a secret id."
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        routes::ENDPOINTS
    }

    fn describe(&self) -> Description<'_> {
        Description {
            logins: Some(self),
            periodic: Some(self),
            path_aliases: routes::PATH_ALIASES,
            // `secret_id_bound_cidrs` limits the logins.
            allows_login_for_other_hosts: true,
            has_roles: true,
            locks_out_users: true,
            unnamed_records: &["accessor/", "ends/", "removed/", "role-id/", "salt"],
            split_record: |record| {
                let uuid = record.below("secret-id")?.split('/').next()?;
                let role = record.role_names.get(uuid).map_or(uuid, String::as_str);
                let name = format!("{}role/{role}/secret-id", record.mount);
                Some(Objects::of(ObjectKind::Credentials, name, record.plain))
            },
            credentials: &[secret_id::SOURCE],
            importer: Some(&AppRole),
            migrated_objects: import::KINDS,
            ..Description::PLAIN
        }
    }
}

impl Logins for AppRole {
    fn role_of_login<'a>(&'a self, call: Call<'a>) -> BoxResult<'a, Option<String>> {
        Box::pin(async move {
            let (Some(salt), Some(id)) = (Salt::get(call.txn).await?, call.request.text("role_id")?) else {
                return Ok(None);
            };
            let name = call.txn.get(&key::role_id_key(&salt.hash(&id))).await?;
            Ok(name.map(|name| String::from_utf8_lossy(&name).into_owned()))
        })
    }

    fn renew<'a>(&'a self, call: Call<'a>, remembered: &'a BTreeMap<String, String>) -> BoxResult<'a, RenewalLimits> {
        Box::pin(roles::renew_login::<Role>(call, remembered, "role_name"))
    }
}

impl Periodic for AppRole {
    fn is_idle<'a>(&'a self, call: Call<'a>) -> BoxResult<'a, bool> {
        Box::pin(secret_id::is_idle(call))
    }

    fn tick<'a>(&'a self, call: Call<'a>) -> BoxResult<'a, bool> {
        Box::pin(secret_id::delete_expired(call))
    }
}

#[cfg(test)]
mod tests;
