//! Dynamic roles: the templates of LDIF that create and delete an account.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::names;
use crate::template::{REPEATED_NAMES, TemplateValues, render_ldif, repeats_usernames};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::{Call, MountTxn, deleted_settings, json as record};
use holdfast_base::runtime::{Entropy, UnixTime};
use holdfast_ldap::change::{Action, EntryChange};
use holdfast_ldap::ldif;

pub(super) const ROLES: &str = "role/";

const DEFAULT_USERNAME_TEMPLATE: &str = "v_{{.DisplayName}}_{{.RoleName}}_{{random 10}}_{{unix_time}}";

/// Maximum length of a template in bytes. Each lease has a copy of one.
const TEMPLATE_MAX: usize = 32 * 1024;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Role {
    pub creation: String,
    pub deletion: String,
    /// Empty if `deletion` also undoes a failed creation.
    pub rollback: String,
    username_template: String,
    /// Both durations are 0 for those of the mount.
    pub ttl: Duration,
    pub max_ttl: Duration,
}

impl Role {
    pub fn username_template(&self) -> &str {
        if self.username_template.is_empty() { DEFAULT_USERNAME_TEMPLATE } else { &self.username_template }
    }

    /// Refuses templates that give no valid LDIF with these values.
    pub fn check_templates(&self, values: &AccountValues, call: &Call<'_>) -> Result<()> {
        let creation = values.render("creation_ldif", &self.creation, call.entropy, call.now)?;
        let deletion = values.render("deletion_ldif", &self.deletion, call.entropy, call.now)?;
        let mut attributes = creation.iter().flat_map(|change| match &change.action {
            Action::Add(attributes) => attributes.iter().collect(),
            Action::Modify(modifications) => modifications.iter().map(|(_, attribute)| attribute).collect(),
            Action::Delete => Vec::new(),
        });
        let password = values.get("Password").as_bytes();
        let is_padded = |value: &Vec<u8>| value != password && value.trim_ascii_end() == password;
        if let Some(attribute) = attributes.find(|attribute| attribute.values.iter().any(is_padded)) {
            let reason =
                format!("blank space ends the line of {}, and would become part of the password", attribute.name);
            return Err(Error::field("creation_ldif", &reason));
        }
        // A missing entry counts as deleted, so a mistyped name would silently keep every account.
        let added = creation.iter().filter(|change| matches!(change.action, Action::Add(_)));
        let added: BTreeSet<String> = added.map(|change| names::normalize_account(&change.dn)).collect();
        if !added.is_empty() && !deletion.iter().any(|change| added.contains(&names::normalize_account(&change.dn))) {
            return Err(Error::field("deletion_ldif", "it names none of the entries that creation_ldif adds"));
        }
        if !self.rollback.is_empty() {
            values.render("rollback_ldif", &self.rollback, call.entropy, call.now)?;
        }
        Ok(())
    }
}

/// The fields of the templates for one account, by their names there.
#[derive(Serialize, Deserialize)]
pub(super) struct AccountValues(pub BTreeMap<String, String>);

impl AccountValues {
    pub fn new([username, password, display_name, role]: [&str; 4], issued: UnixTime, ttl: Duration) -> AccountValues {
        let texts = [("Username", username), ("Password", password), ("DisplayName", display_name), ("RoleName", role)];
        let mut values = BTreeMap::from(texts.map(|(field, text)| (field.to_string(), text.to_string())));
        for (field, time) in [("IssueTime", issued), ("ExpirationTime", issued.plus(ttl))] {
            values.insert(field.into(), holdfast_config::template::format_time(time, "2006-01-02T15:04:05Z"));
            values.insert(format!("{field}Seconds"), time.seconds().to_string());
        }
        AccountValues(values)
    }

    pub fn get(&self, field: &str) -> &str {
        self.0.get(field).map_or("", String::as_str)
    }

    /// Returns at least one change. `field` names the template in errors.
    pub fn render(&self, field: &str, template: &str, entropy: &Entropy, now: UnixTime) -> Result<Vec<EntryChange>> {
        let fields: Vec<(&str, &str)> = self.0.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        match render_ldif(template, &TemplateValues { fields: &fields, entropy, now })
            .and_then(|text| ldif::parse(&text))
        {
            Ok(changes) if changes.is_empty() => Err(Error::field(field, "expected LDIF with at least one record")),
            parsed => parsed.map_err(|reason| Error::field(field, &reason)),
        }
    }
}

pub(super) async fn load(txn: &mut dyn MountTxn, name: &str) -> Result<Option<Role>> {
    record::get(txn, &names::storage_key(ROLES, name)).await
}

pub(super) async fn read(call: Call<'_>, name: &str) -> Result<Response> {
    let role = load(call.txn, name).await?.ok_or(Error::Absent)?;
    Ok(Response::data(json!({
        "creation_ldif": role.creation,
        "deletion_ldif": role.deletion,
        "rollback_ldif": role.rollback,
        "username_template": role.username_template,
        "default_ttl": role.ttl.as_secs(),
        "max_ttl": role.max_ttl.as_secs(),
    })))
}

pub(super) async fn write(call: Call<'_>, name: &str) -> Result<Response> {
    names::check_name(name)?;
    let (request, before) = (call.request, load(call.txn, name).await?.unwrap_or_default());
    let template = |field: &str, before: String| match request.text(field)?.map_or(before, decode_if_base64) {
        text if text.len() > TEMPLATE_MAX => Err(Error::field(field, &format!("is longer than {TEMPLATE_MAX} bytes"))),
        text => Ok(text),
    };
    let role = Role {
        creation: template("creation_ldif", before.creation)?,
        deletion: template("deletion_ldif", before.deletion)?,
        rollback: template("rollback_ldif", before.rollback)?,
        username_template: request.text("username_template")?.unwrap_or(before.username_template),
        ttl: request.duration("default_ttl")?.unwrap_or(before.ttl),
        max_ttl: request.duration("max_ttl")?.unwrap_or(before.max_ttl),
    };
    role.check_templates(&AccountValues::new(["user", "password", "token", name], call.now, role.ttl), &call)?;
    let repeats_names = repeats_usernames(role.username_template(), &call)?;
    record::put(call.txn, &names::storage_key(ROLES, name), &role);
    Ok(if repeats_names { Response::empty().warn(REPEATED_NAMES) } else { Response::empty() })
}

/// Keeps `deletion_ldif` for the role's leases, whose own template may have been corrected since.
pub(super) async fn delete(mut call: Call<'_>, name: &str) -> Result<Response> {
    names::check_name(name)?;
    let key = names::storage_key(ROLES, name);
    if let Some(Role { deletion, .. }) = load(call.txn, name).await? {
        deleted_settings::keep(&mut call, &key, &Role { deletion, ..Role::default() });
    }
    call.txn.delete(&key);
    Ok(Response::empty())
}

/// LDIF itself has a colon, so it is never base64.
fn decode_if_base64(text: String) -> String {
    STANDARD.decode(text.replace(['\r', '\n'], "")).ok().and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or(text)
}
