//! Imports the settings and the roles of `gcp` from Vault.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::api::Instance;
use super::role::{self, Role};
use super::{Gcp, config, login};
use crate::cloud_api::without_enterprise_settings;
use crate::roles;
use holdfast_backend::import::kinds::{Caveat, Kind, Transfer, login_objects, single, text};
use holdfast_backend::import::{Draft, ForeignLogin, Import, ImportResult, Importer, Object};

pub(super) const KINDS: &[Kind] = &[
    Kind {
        transfer: Transfer::CopyUnless {
            field: "client_email",
            advice: "the API gives no credentials: write this setting",
        },
        restricts: true,
        ..single("config")
    },
    Kind {
        assigned: &["role_id"],
        caveats: &[Caveat {
            applies: |data| {
                let is_empty = |field| data.get(field).and_then(Value::as_array).is_none_or(Vec::is_empty);
                text(data, "type") == role::GCE && is_empty("bound_projects") && is_empty("bound_service_accounts")
            },
            advice: role::NO_OWNER,
        }],
        ..login_objects("role", "roles")
    },
];

impl Importer for Gcp {
    fn import_records(&self, import: &mut Import<'_>) -> ImportResult<()> {
        // The roles work without the settings, but would give other aliases. So an error leaves the whole mount out.
        if let Some(stored) = import.get_object("config")? {
            let fields = without_enterprise_settings(import, stored);
            import.write(&Gcp, "config", config_fields(fields)?)?;
        }
        import.for_each_object("role/", "role/", "roles", import_role)?;
        import.leave_out_unknown(&["config", "role/"])
    }

    /// The old server has these facts only in the metadata, from which the settings may have left some out.
    fn import_login(&self, _: &mut Import<'_>, old: &ForeignLogin<'_>) -> ImportResult<BTreeMap<String, String>> {
        let instance = Instance::from_claims(&json!(old.metadata));
        let mut remembered = instance.as_ref().map(Instance::to_claims).unwrap_or_default();
        remembered.insert("role".into(), old.require("role")?.to_lowercase());
        remembered.insert(login::ACCOUNT_ID.into(), old.require(login::ACCOUNT_ID)?);
        Ok(remembered)
    }
}

fn config_fields(mut stored: Object) -> ImportResult<Object> {
    let key = stored.object("credentials")?;
    let file = if key.is_set("private_key") { json!(key.0).to_string() } else { String::new() };
    stored = stored.with("credentials", file);
    for kind in [role::IAM, role::GCE] {
        // `null` stands for the default names, an empty list for none.
        let handler = format!("{kind}_auth_metadata_handler");
        let names = stored.object(&handler)?.value("auth_metadata").cloned();
        stored = stored.without(&[&handler]).with(&format!("{kind}_metadata"), names);
    }
    let mut endpoints = Map::new();
    for (name, _) in config::SERVICES {
        let field = format!("{name}_custom_endpoint");
        endpoints.insert(name.to_string(), stored.text(&field)?.into());
        stored = stored.without(&[&field]);
    }
    Ok(stored.with("custom_endpoint", endpoints))
}

fn import_role(import: &mut Import<'_>, name: &str, stored: Object) -> ImportResult<()> {
    let (mut draft, path) = (Draft::default(), format!("role/{name}"));
    // The role's id is the name of its callers' alias.
    let role_id = roles::imported_role_id(import, name, &stored)?;
    roles::put(&mut draft, name, &Role::new(role_id));
    let mut fields = stored.without(&["role_id"]).renamed(&[("role_type", "type")]).without_empty(&["bound_labels"]);
    if fields.text("type")? == role::IAM {
        // The record leaves empty values out, which are not the defaults of the endpoint.
        fields = fields.with_default("allow_gce_inference", false).with_default("max_jwt_exp", 0);
    }
    import.write_to_draft(&mut draft, &Gcp, &path, fields.with_token_fields()?)?;
    let role: Role = draft.get_json(&roles::storage_key::<Role>(name))?;
    if role.has_zones_and_regions() {
        import.note_change(&path, role::ZONES_AND_REGIONS);
    }
    import.store(draft)
}
