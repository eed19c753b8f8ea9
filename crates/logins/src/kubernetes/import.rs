//! Imports the configuration and the roles of `kubernetes` from Vault or OpenBao.

use std::collections::BTreeMap;

use super::Kubernetes;
use holdfast_backend::import::kinds::{Class, Kind, Transfer, login_objects, single};
use holdfast_backend::import::{ForeignLogin, Import, ImportResult, Importer};

/// The issuer that the old server may require if it checks issuers and the configuration names none.
const DEFAULT_ISSUER: &str = "kubernetes/serviceaccount";

pub(super) const KINDS: &[Kind] = &[
    Kind {
        transfer: Transfer::CopyUnless {
            field: "token_reviewer_jwt_set",
            advice: "the API gives no token_reviewer_jwt: write this setting",
        },
        class: Class::KubernetesConfig,
        derived: &["token_reviewer_jwt_set"],
        ..single("config")
    },
    Kind { defaults: &[("alias_name_source", "serviceaccount_uid")], ..login_objects("role", "roles") },
];

impl Importer for Kubernetes {
    fn import_records(&self, import: &mut Import<'_>) -> ImportResult<()> {
        import.with_object("config", "config", |import, mut config| {
            if !config.flag("disable_iss_validation")? {
                if !config.is_set("issuer") {
                    let reason = format!(
                        "tokens must have the issuer {DEFAULT_ISSUER}, which Vault 2.0 does not check: if yours have \
                         another, set issuer or disable_iss_validation=true"
                    );
                    import.note_change("config", reason);
                }
                config = config.with("disable_iss_validation", false);
                config = config.without_empty(&["issuer"]).with_default("issuer", DEFAULT_ISSUER);
            }
            let fields = config.renamed(&[("host", "kubernetes_host"), ("ca_cert", "kubernetes_ca_cert")]);
            import.write(&Kubernetes, "config", fields)
        })?;
        import.for_each_object("role/", "role/", "roles", |import, name, role| {
            import.write(&Kubernetes, &format!("role/{name}"), role.with_token_fields()?)
        })?;
        import.leave_out_unknown(&["config", "role/"])
    }

    fn import_login(&self, _: &mut Import<'_>, login: &ForeignLogin<'_>) -> ImportResult<BTreeMap<String, String>> {
        Ok([("role".to_string(), login.require("role")?.to_lowercase())].into())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use holdfast_backend::import::testing::Example;

    #[test]
    fn pods_log_in_by_imported_roles() {
        for example in Example::all(crate::EXAMPLES, "auth/kubernetes/") {
            let (mut mount, _) = example.import(Kubernetes, &[]);
            example.assert_same_answers(&mut mount);
            let mut log_in = |account: &str| {
                let user = json!({ "username": format!("system:serviceaccount:{account}"), "uid": "1" });
                mount.external_reply = Some(json!({ "authenticated": true, "user": user }));
                mount.login("login", json!({ "role": "app", "jwt": "a.b.c" }))
            };
            assert!(log_in("test:app").is_err());
            let remembered = example.import_login(&Kubernetes, &json!({ "role": "app" }), &json!({}));
            assert_eq!(log_in("prod:app").unwrap().remembered, remembered);
        }
    }

    #[test]
    fn the_default_issuer_is_still_required() {
        for mut example in Example::all(crate::EXAMPLES, "auth/kubernetes/") {
            example.set("config", "/disable_iss_validation", json!(false));
            let (mut mount, _) = example.import(Kubernetes, &[]);
            assert_eq!(mount.read("config", json!({})).unwrap().data.unwrap()["issuer"], DEFAULT_ISSUER);
        }
    }
}
