//! Imports the settings, teams and users of `github` from Vault.

use std::collections::BTreeMap;

use super::{GitHub, login};
use holdfast_backend::import::kinds::{Class, Kind, Stage, named, single};
use holdfast_backend::import::{ForeignLogin, Import, ImportResult, Importer, Object};

pub(super) const KINDS: &[Kind] = &[
    Kind { class: Class::GitHubMapping, restricts: true, ..named("map/teams", "teams") },
    Kind { class: Class::GitHubMapping, restricts: true, ..named("map/users", "users") },
    // With this setting, every member of the organization can log in.
    Kind { stage: Stage::Logins, ..single("config") },
];

impl Importer for GitHub {
    fn import_records(&self, import: &mut Import<'_>) -> ImportResult<()> {
        import.with_object("config", "config", |import, config| {
            if !config.is_set("organization_id") {
                import.note_change("config", "there is no organization_id: the first login sets it by the name");
            }
            import.write(&GitHub, "config", config.with_token_fields()?)
        })?;
        for (path, what) in [("map/teams/", "teams"), ("map/users/", "users")] {
            import.for_each_object(&format!("struct/{path}"), path, what, |import, name, stored| {
                // The old server stores each field of the request, but reads only `value`.
                let spelling = Some(stored.text("key")?).filter(|key| key.eq_ignore_ascii_case(name));
                let fields = Object::default().with("value", stored.value("value").cloned());
                import.write(&GitHub, &format!("{path}{}", spelling.as_deref().unwrap_or(name)), fields)
            })?;
        }
        import.leave_out_unknown(&["config", "struct/map/teams/", "struct/map/users/"])
    }

    fn import_login(&self, _: &mut Import<'_>, old: &ForeignLogin<'_>) -> ImportResult<BTreeMap<String, String>> {
        Ok([(login::TOKEN.to_string(), old.require("token")?)].into())
    }
}
