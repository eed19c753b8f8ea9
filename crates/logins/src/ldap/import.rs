//! Imports the configuration, the users and the groups of `ldap` from Vault or OpenBao.

use std::collections::BTreeMap;

use super::Ldap;
use super::login::{PASSWORD, USERNAME};
use super::mappings::{MappingKind, PolicyMapping};
use holdfast_backend::import::kinds::{Kind, Stage, Transfer, named, single};
use holdfast_backend::import::{ForeignLogin, Import, ImportResult, Importer, Object};
use holdfast_backend::policy::name::normalize_for_token;

pub(super) const KINDS: &[Kind] = &[
    Kind { restricts: true, ..named("groups", "groups") },
    Kind { restricts: true, ..named("users", "users") },
    // With this setting, every user of the directory can log in.
    Kind {
        transfer: Transfer::CopyUnless { field: "binddn", advice: "the API gives no bindpass: write this setting" },
        stage: Stage::Logins,
        // They only concern the rotation of `bindpass`.
        ignored: &["password_policy", "schema"],
        optional: &["client_tls_cert"],
        defaults: &[
            ("connection_timeout", "30"),
            ("dereference_aliases", "never"),
            ("request_timeout", "50"),
            ("request_timeout", "90"),
            ("userfilter", "({{.UserAttr}}={{.Username}})"),
        ],
        caveats: &[holdfast_ldap::settings::PLAIN_TEXT],
        ..single("config")
    },
];

impl Importer for Ldap {
    fn import_records(&self, import: &mut Import<'_>) -> ImportResult<()> {
        import.with_object("config", "config", import_config)?;
        for (folder, kind, what) in [("user/", MappingKind::User, "users"), ("group/", MappingKind::Group, "groups")] {
            // The names keep their case, which the configuration has decided, and may contain slashes.
            import.for_each(folder, |import, name, bytes| {
                let stored = Object::parse(bytes)?;
                stored.check_known(&["Policies", "Groups"])?;
                let (policies, groups) = (normalize_for_token(stored.list("Policies")?), stored.list("Groups")?);
                import.put_json(&format!("{}{name}", kind.folder()), &PolicyMapping { policies, groups })?;
                import.count(what);
                Ok(())
            })?;
        }
        import.leave_out_unknown(&["config", "user/", "group/"])
    }

    fn import_login(
        &self,
        import: &mut Import<'_>,
        login: &ForeignLogin<'_>,
    ) -> ImportResult<BTreeMap<String, String>> {
        let mut remembered = BTreeMap::from([(USERNAME.to_string(), login.require("username")?)]);
        // With `binddn`, a token without a password can be renewed too.
        let password = login.require("password");
        if password.is_ok() || !import.get_object("config")?.is_some_and(|config| config.is_set("binddn")) {
            remembered.insert(PASSWORD.to_string(), password?);
        }
        Ok(remembered)
    }
}

fn import_config(import: &mut Import<'_>, config: Object) -> ImportResult<()> {
    let fields = holdfast_ldap::settings::import_fields(import.without_root_rotation("config", config))?
        // A record from before these two settings keeps the behaviour of its time.
        .with_default("case_sensitive_names", true)
        .with_default("use_pre111_group_cn_behavior", true)
        .with_default("groupfilter", "");
    import.write(&Ldap, "config", fields.with_token_fields()?)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use holdfast_backend::import::testing::Example;

    #[test]
    fn settings_users_and_groups_are_imported() {
        for example in Example::all(crate::EXAMPLES, "auth/ldap/") {
            let (mut mount, _) = example.import(Ldap, &[]);
            example.assert_same_answers(&mut mount);
            let remembered = example.import_login(&Ldap, &json!({ "password": "p" }), &json!({ "username": "bob" }));
            assert_eq!(remembered[PASSWORD], "p");
            let question = mount.renew(&remembered).unwrap().question.unwrap();
            assert_eq!(
                (&question["username"], &question["config"]["bindpass"]),
                (&json!("bob"), &json!("bind-secret"))
            );
        }
    }

    #[test]
    fn an_old_configuration_keeps_its_group_names() {
        for mut example in Example::all(crate::EXAMPLES, "auth/ldap/") {
            example.set("config", "/use_pre111_group_cn_behavior", json!(null));
            let (mut mount, _) = example.import(Ldap, &[]);
            assert_eq!(mount.read("config", json!({})).unwrap().data.unwrap()["use_pre111_group_cn_behavior"], true);
        }
    }
}
