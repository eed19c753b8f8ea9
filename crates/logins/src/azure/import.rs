//! Imports the settings and the roles of `azure` from Vault.

use std::collections::BTreeMap;

use super::Azure;
use super::config::{self, Config};
use super::role::NO_IDENTITIES;
use crate::cloud_api::without_enterprise_settings;
use holdfast_backend::import::kinds::{Kind, Transfer, login_objects, single};
use holdfast_backend::import::{Draft, ForeignLogin, Import, ImportResult, Importer, Object};

/// The old server's record of its last rotation.
const ROTATION: &[&str] = &[
    "client_secret_key_id",
    "new_client_secret",
    "new_client_secret_created",
    "new_client_secret_expiration_date",
    "new_client_secret_key_id",
    "root_password_expiration_date",
];

pub(super) const KINDS: &[Kind] = &[
    Kind {
        transfer: Transfer::CopyUnless {
            field: "client_id",
            advice: "the API gives no client_secret: write this setting",
        },
        restricts: true,
        ignored: &["root_password_expiration_date"],
        // The API returns the delays in another unit than it takes.
        derived: &["max_retry_delay", "retry_delay"],
        ..single("config")
    },
    login_objects("role", "roles"),
];

impl Importer for Azure {
    fn import_records(&self, import: &mut Import<'_>) -> ImportResult<()> {
        // Without the settings, the roles would accept the tenant of the server's variables. So an error leaves the whole
        // mount out.
        if let Some(stored) = import.get_object("config")? {
            import_config(import, stored)?;
        }
        import.for_each_object("role/", "role/", "roles", |import, name, role| {
            let path = format!("role/{name}");
            if !role.is_set("bound_service_principal_ids") && !role.is_set("bound_group_ids") {
                import.note_change(&path, NO_IDENTITIES);
            }
            import.write(&Azure, &path, role.with_token_fields()?)
        })?;
        import.leave_out_unknown(&["config", "role/"])
    }

    fn import_login(&self, _: &mut Import<'_>, login: &ForeignLogin<'_>) -> ImportResult<BTreeMap<String, String>> {
        Ok([("role".to_string(), login.require("role")?.to_lowercase())].into())
    }
}

fn import_config(import: &mut Import<'_>, mut stored: Object) -> ImportResult<()> {
    // The old server deletes the other secrets a minute after a rotation, so only the new one is sure to work.
    if stored.is_set("new_client_secret") {
        stored = stored.renamed(&[
            ("new_client_secret", "client_secret"),
            ("new_client_secret_key_id", "client_secret_key_id"),
            ("new_client_secret_expiration_date", "root_password_expiration_date"),
        ]);
    }
    let expires = stored.time("root_password_expiration_date")?;
    let fields = without_enterprise_settings(import, stored).without(ROTATION);
    let mut draft = Draft::default();
    import.write_to_draft(&mut draft, &Azure, "config", fields)?;
    let mut config: Config = draft.get_json(config::KEY)?;
    config.secret.expires = expires.map(|end| end.rfc3339());
    import.put_json(config::KEY, &config)
}
