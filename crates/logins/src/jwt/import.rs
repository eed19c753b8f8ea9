//! Imports the configuration and the roles of `jwt` and `oidc` from Vault or OpenBao.

use std::collections::BTreeMap;

use super::Jwt;
use holdfast_backend::import::kinds::{Caveat, Kind, Transfer, login_objects, single, text, unserved};
use holdfast_backend::import::{ForeignLogin, Import, ImportResult, Importer};

pub(super) const KINDS: &[Kind] = &[
    Kind {
        transfer: Transfer::CopyUnless {
            field: "oidc_client_id",
            advice: "the API gives no oidc_client_secret: write this setting",
        },
        ignored: &["status"],
        caveats: &[Caveat {
            applies: |config| !text(config, "oidc_discovery_url").is_empty() && text(config, "bound_issuer").is_empty(),
            advice: "only tokens of the issuer in oidc_discovery_url log in: if theirs is another, set bound_issuer",
        }],
        ..single("config")
    },
    Kind { defaults: &[("callback_mode", "client")], ..login_objects("role", "roles") },
    unserved("cel/role", "roles", "Holdfast has no CEL roles: write it as a plain role"),
];

impl Importer for Jwt {
    fn import_records(&self, import: &mut Import<'_>) -> ImportResult<()> {
        import.with_object("config", "config", |import, config| {
            import.write(&Jwt, "config", config.with_default("namespace_in_state", false))
        })?;
        import.for_each_object("role/", "role/", "roles", |import, name, mut role| {
            if role.text("callback_mode")? == "client" {
                role = role.without(&["callback_mode"]);
            }
            // Roles from before logins by browser have no type.
            let role = role.without_empty(&["role_type"]).with_default("role_type", "jwt");
            import.write(&Jwt, &format!("role/{name}"), role.with_token_fields()?)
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
    use holdfast_backend::import::Product;
    use holdfast_backend::import::testing::Example;

    fn left_out(example: &Example) -> &'static [&'static str] {
        if example.product == Product::OpenBao { &["cel/role/c", "role/device"] } else { &[] }
    }

    #[test]
    fn roles_keep_their_bounds() {
        for example in Example::all(crate::EXAMPLES, "auth/jwt/") {
            let (mut mount, _) = example.import(Jwt, left_out(&example));
            example.assert_same_answers(&mut mount);
            let remembered = example.import_login(&Jwt, &json!({ "role": "job" }), &json!({}));
            assert_eq!(mount.renew(&remembered).unwrap().ttl.as_secs(), 3600);
        }
    }

    #[test]
    fn a_provider_is_not_asked_for_its_keys() {
        for mut example in Example::all(crate::EXAMPLES, "auth/jwt/") {
            example.set("config", "/jwt_validation_pubkeys", json!([]));
            example.set("config", "/oidc_discovery_url", json!("https://id.example"));
            let (mut mount, _) = example.import(Jwt, left_out(&example));
            assert_eq!(
                mount.read("config", json!({})).unwrap().data.unwrap()["oidc_discovery_url"],
                "https://id.example"
            );
        }
    }
}
