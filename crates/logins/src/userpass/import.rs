//! Imports the users of `userpass` from Vault or OpenBao, with their bcrypt hashes.

use std::collections::BTreeMap;

use super::Userpass;
use holdfast_backend::import::kinds::{Class, Kind, Transfer, login_objects};
use holdfast_backend::import::{ForeignLogin, Import, ImportError, ImportResult, Importer};

pub(super) const KINDS: &[Kind] = &[Kind {
    class: Class::User,
    transfer: Transfer::CopyWithout("the API gives no passwords: each copied user has a random one, so set new ones"),
    ..login_objects("users", "users")
}];

impl Importer for Userpass {
    fn import_records(&self, import: &mut Import<'_>) -> ImportResult<()> {
        import.for_each_object("user/", "users/", "users", |import, name, user| {
            let hash = String::from_utf8(user.bytes("PasswordHash")?);
            let hash = hash.map_err(|_| ImportError::unusable("the hash of the password is damaged"))?;
            // The oldest records have the password itself. It counts only without a hash.
            let fields = match hash.is_empty() {
                true => user.renamed(&[("Password", "password")]),
                false => user.with("password_hash", hash),
            };
            let fields = fields.without(&["Password", "PasswordHash"]).with_token_fields()?;
            import.write(&Userpass, &format!("users/{name}"), fields)
        })?;
        import.leave_out_unknown(&["user/"])
    }

    fn import_login(&self, _: &mut Import<'_>, login: &ForeignLogin<'_>) -> ImportResult<BTreeMap<String, String>> {
        Ok([("username".to_string(), login.require("username")?.to_lowercase())].into())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use holdfast_backend::import::testing::Example;

    #[test]
    fn users_log_in_with_their_old_passwords() {
        for example in Example::all(crate::EXAMPLES, "auth/userpass/") {
            let (mut mount, _) = example.import(Userpass, &[]);
            example.assert_same_answers(&mut mount);
            assert!(mount.login("login/ann", json!({ "password": "wrong" })).is_err());
            let login = mount.login("login/ann", json!({ "password": "ann's password" })).unwrap();
            assert_eq!(example.import_login(&Userpass, &json!({}), &json!({ "username": "Ann" })), login.remembered);
        }
    }

    #[test]
    fn users_with_unknown_settings_or_hashes_are_left_out() {
        for mut example in Example::all(crate::EXAMPLES, "auth/userpass/") {
            example.set("user/ann", "/allowed_hours", json!("9-17"));
            example.set("user/old", "/PasswordHash", json!("bm8gaGFzaA=="));
            example.set("user/rich", "/token_bound_cidrs", json!(["/run/vault.sock"]));
            assert!(example.import(Userpass, &["users/ann", "users/old", "users/rich"]).0.keys().is_empty());
        }
    }
}
