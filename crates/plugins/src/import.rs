//! Imports the mounts and the catalog of plugins from a snapshot of Vault or OpenBao. The plugin's records stay as they are.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::catalog::Registration;
use crate::lease::LeasedSecret;
use crate::login;
use crate::request::nanos;
use crate::storage::{DATA, INSTANCE};
use crate::wire::backend::{Alias, Auth, Lifetime};
use holdfast_backend::import::{ForeignLease, ForeignLogin, Import, ImportError, ImportResult, Importer, Object};

pub struct PluginImporter;

impl Importer for PluginImporter {
    fn import_records(&self, import: &mut Import<'_>) -> ImportResult<()> {
        import.put(INSTANCE, b"")?;
        import.for_each("", |import, key, value| {
            import.count("records of a plugin");
            import.put(&format!("{DATA}{key}"), value)
        })
    }

    fn import_lease(&self, _: &mut Import<'_>, lease: &ForeignLease<'_>) -> ImportResult<Value> {
        let (internal_data, data) = (json!(lease.internal_data.0).to_string(), json!(lease.data.0).to_string());
        Ok(json!(LeasedSecret { path: lease.path.into(), internal_data, data, ..LeasedSecret::default() }))
    }

    fn import_login(&self, _: &mut Import<'_>, login: &ForeignLogin<'_>) -> ImportResult<BTreeMap<String, String>> {
        let (old, time) = (login.auth, |name| login.auth.duration(name).map(nanos));
        let policies = old.list(if old.is_set("token_policies") { "token_policies" } else { "policies" })?;
        let auth = Auth {
            lifetime: Some(Lifetime {
                ttl: time("lease")?,
                max_ttl: time("max_ttl")?,
                is_renewable: true,
                ..Lifetime::default()
            }),
            internal_data: json!(login.internal_data.0).to_string(),
            display_name: old.text("display_name")?,
            no_default_policy: !policies.iter().any(|name| name == "default"),
            policies,
            metadata: login.metadata.clone(),
            period: time("period")?,
            alias: old.is_set("alias").then(|| parse_alias(&old.object("alias")?)).transpose()?,
            group_aliases: old.objects("group_aliases")?.iter().map(parse_alias).collect::<ImportResult<_>>()?,
            explicit_max_ttl: time("explicit_max_ttl")?,
            ..Auth::default()
        };
        Ok(login::remember(auth, login.path, login.issued))
    }
}

fn parse_alias(alias: &Object) -> ImportResult<Alias> {
    Ok(Alias { name: alias.text("name")?, metadata: alias.text_map("metadata")?, ..Alias::default() })
}

/// Reads an entry of the old catalog.
pub fn parse_registration(entry: &Object) -> ImportResult<Registration> {
    if entry.is_set("oci_image") || entry.is_set("oci") {
        return Err(ImportError::unusable("plugins in containers do not run: register the plugin's program"));
    }
    let command = entry.text("command")?;
    Ok(Registration {
        command: command.rsplit('/').next().unwrap_or_default().into(),
        sha256: hex::encode(entry.bytes("sha256")?),
        args: entry.list("args")?,
        env: entry.list("env")?,
    })
}
