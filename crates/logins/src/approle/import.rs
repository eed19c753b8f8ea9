//! Imports the roles and the secret ids of `approle` from Vault or OpenBao. A snapshot has only the HMAC of each secret
//! id, under a key of its role. So the role keeps that key, and uses it only to find the imported secret ids.

use std::collections::BTreeMap;

use super::networks::Networks;
use super::role::Role;
use super::secret_id::{SecretId, SecretIdLocation};
use super::{AppRole, key};
use crate::roles;
use holdfast_backend::MountTxn;
use holdfast_backend::import::kinds::{Class, Kind, Transfer, login_objects};
use holdfast_backend::import::{
    Draft, ForeignLogin, Import, ImportError, ImportResult, Importer, Object, salted_hmac, salted_sha256,
};

const KNOWN_KEYS: &[&str] =
    &["salt", "role/", "role_id/", "secret_id/", "secret_id_local/", "accessor/", "accessor_local/"];

const SECRET_ID_FIELDS: &[&str] = &[
    "secret_id_accessor",
    "secret_id_num_uses",
    "SecretIDNumUses",
    "secret_id_ttl",
    "creation_time",
    "expiration_time",
    "last_updated_time",
    "metadata",
    "cidr_list",
    "token_cidr_list",
];

pub(super) const KINDS: &[Kind] = &[Kind {
    class: Class::AppRole,
    transfer: Transfer::CopyWithout(
        "the API gives no secret ids: create new ones, or write those that you know to custom-secret-id",
    ),
    ..login_objects("role", "roles")
}];

impl Importer for AppRole {
    fn import_records(&self, import: &mut Import<'_>) -> ImportResult<()> {
        let old_salt = import.get_text("salt")?.unwrap_or_default();
        let mut with_salt = Draft::default();
        with_salt.put(key::SALT, &import.entropy.bytes::<32>());
        import.for_each_object("role/", "role/", "roles", |import, name, stored| {
            let hmac_name = name_in_hmacs(import, &old_salt, name, &stored)?;
            let role = import_role(import, with_salt.clone(), name, stored)?;
            let local = if role.local_secret_ids { "_local" } else { "" };
            let folder = format!("secret_id{local}/{}/", salted_hmac(&role.imported_hmac_key, &hmac_name));
            import.for_each(&folder, |import, hash, bytes| {
                let secret = read_secret_id(&Object::parse(bytes)?)?;
                // The old server refuses a secret id whose destruction has removed only the accessor.
                if import.get(&format!("accessor{local}/{}", salted_sha256(&old_salt, &secret.accessor)))?.is_none() {
                    return Err(ImportError::unusable("the secret id has no accessor"));
                }
                let mut draft = Draft::default();
                SecretIdLocation { role: &role.uuid, hash: hash.to_string() }.insert(&mut draft, &secret);
                import.count("secret ids");
                import.store(draft)
            })
        })?;
        import.leave_out_unknown(KNOWN_KEYS)
    }

    fn import_login(&self, _: &mut Import<'_>, login: &ForeignLogin<'_>) -> ImportResult<BTreeMap<String, String>> {
        Ok([("role_name".to_string(), login.require("role_name")?.to_lowercase())].into())
    }
}

/// Returns the name in the keys of a role's secret ids. For old roles it has the case in which the role was written.
fn name_in_hmacs(import: &Import<'_>, old_salt: &str, name: &str, role: &Object) -> ImportResult<String> {
    if role.flag("lower_case_role_name")? {
        return Ok(name.to_string());
    }
    let index = import.get_object(&format!("role_id/{}", salted_sha256(old_salt, &role.text("role_id")?)))?;
    index.map_or_else(|| Ok(name.to_string()), |index| index.text("name"))
}

fn import_role(import: &mut Import<'_>, mut draft: Draft, name: &str, stored: Object) -> ImportResult<Role> {
    let imported_hmac_key = stored.text("hmac_key")?;
    let is_local = stored.text("secret_id_prefix")? == "secret_id_local/";
    let fields = (stored.without(&["hmac_key", "secret_id_prefix", "lower_case_role_name"]))
        .renamed(&[("bound_cidr_list_list", "bound_cidr_list")])
        .without_empty(&["secret_id_bound_cidrs"])
        .with_default("role_id", "")
        .with("local_secret_ids", is_local);
    import.write_to_draft(&mut draft, &AppRole, &format!("role/{name}"), fields.with_token_fields()?)?;
    let role = Role { imported_hmac_key, ..draft.get_json(&roles::storage_key::<Role>(name))? };
    if !role.bind_secret_id && role.secret_id_bound_cidrs.is_empty() {
        let reason =
            "only clients in token_bound_cidrs can log in: set secret_id_bound_cidrs if others log in for them";
        import.note_change(&format!("role/{name}"), reason);
    }
    roles::put(&mut draft, name, &role);
    import.store(draft)?;
    Ok(role)
}

fn read_secret_id(stored: &Object) -> ImportResult<SecretId> {
    stored.check_known(SECRET_ID_FIELDS)?;
    let request = stored.to_request();
    let limits = [stored.unsigned::<u64>("secret_id_num_uses")?, stored.unsigned("SecretIDNumUses")?];
    Ok(SecretId {
        creator: String::new(),
        accessor: stored.text("secret_id_accessor")?,
        num_uses: limits.into_iter().filter(|uses| *uses > 0).min().unwrap_or(0),
        ttl: stored.duration("secret_id_ttl")?,
        created: stored.time("creation_time")?.unwrap_or_default().0,
        expires: stored.time("expiration_time")?.map(|time| time.0),
        updated: stored.time("last_updated_time")?.unwrap_or_default().0,
        metadata: stored.text_map("metadata")?,
        cidrs: Networks::from_request(&request, "cidr_list")?.unwrap_or_default(),
        token_cidrs: Networks::from_request(&request, "token_cidr_list")?.unwrap_or_default(),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use holdfast_backend::import::testing::Example;

    fn examples() -> Vec<Example> {
        Example::all(crate::EXAMPLES, "auth/approle/")
    }

    fn credentials(example: &Example, secret_id: impl Into<Value>) -> Value {
        json!({ "role_id": example.facts["role_id"], "secret_id": secret_id.into() })
    }

    #[test]
    fn old_secret_ids_work_within_their_limits() {
        for example in examples() {
            let (mut mount, _) = example.import(AppRole, &[]);
            example.assert_same_answers(&mut mount);
            let local = json!({ "role_id": "chosen-role-id", "secret_id": example.facts["local_secret_id"] });
            mount.login("login", local).unwrap();
            assert!(mount.login("login", credentials(&example, example.facts["local_secret_id"].clone())).is_err());

            let own = credentials(&example, example.facts["secret_id"].clone());
            mount.client.address = "127.0.0.2".into();
            assert!(mount.login("login", own.clone()).is_err());
            mount.client.address = "127.0.0.1".into();
            let login = mount.login("login", own.clone()).unwrap();
            assert_eq!(login.metadata["host"], "w1");
            assert_eq!(example.import_login(&AppRole, &json!({ "role_name": "web" }), &json!({})), login.remembered);
            // Of 40 uses, two were taken before the snapshot.
            assert_eq!((0..40).filter(|_| mount.login("login", own.clone()).is_ok()).count(), 37);
        }
    }

    #[test]
    fn an_old_secret_id_exists_once_and_can_be_destroyed() {
        for example in examples() {
            let (mut mount, _) = example.import(AppRole, &[]);
            let chosen = json!({ "secret_id": "chosen-secret-id" });
            assert!(mount.update("role/web/custom-secret-id", chosen.clone()).is_err());
            mount.update("role/web/secret-id/destroy", chosen).unwrap();
            assert!(mount.login("login", credentials(&example, "chosen-secret-id")).is_err());
        }
    }

    #[test]
    fn the_old_key_is_useless_for_new_secret_ids() {
        for example in examples() {
            let (mut mount, _) = example.import(AppRole, &[]);
            let old_key = Object::parse(&example.records["role/web"]).unwrap().text("hmac_key").unwrap();
            mount.update("role/web/custom-secret-id", json!({ "secret_id": "new" })).unwrap();
            mount.login("login", credentials(&example, "new")).unwrap();
            assert!(!mount.keys().iter().any(|key| key.contains(&salted_hmac(&old_key, "new"))));
            assert!(mount.login("login", credentials(&example, salted_hmac(&old_key, "chosen-secret-id"))).is_err());
        }
    }

    #[test]
    fn a_secret_id_without_its_accessor_is_left_out() {
        for mut example in examples() {
            example.records.retain(|key, _| !key.starts_with("accessor_local/"));
            let (mut mount, _) = example.import(AppRole, &[&example.key_below("secret_id_local/")]);
            let local = json!({ "role_id": "chosen-role-id", "secret_id": example.facts["local_secret_id"] });
            assert!(mount.login("login", local).is_err());
        }
    }
}
