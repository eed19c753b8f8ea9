//! The roles of `gcp`: their fields, and which callers they allow.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::api::{Account, Caller, Instance};
use crate::roles;
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::{Call, Effect, TokenParams};

pub(super) const IAM: &str = "iam";
pub(super) const GCE: &str = "gce";

/// Lifetime of Google's identity tokens, and the longest of any token.
pub(super) const LIFETIME_MAX: Duration = Duration::from_secs(3600);
const LIFETIME_DEFAULT: Duration = Duration::from_secs(900);

/// Stands for any service account in a role of the type `iam`. For `gce` it is a name that nobody has, as in Vault: otherwise an
/// imported role would begin to let instances in.
const ANY: &str = "*";

const IAM_FIELDS: &[&str] = &["allow_gce_inference", "max_jwt_exp"];
const GCE_FIELDS: &[&str] = &[
    "bound_instance_group",
    "bound_instance_groups",
    "bound_labels",
    "bound_region",
    "bound_regions",
    "bound_zone",
    "bound_zones",
];

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Role {
    pub role_id: String,
    /// [`IAM`] or [`GCE`].
    pub kind: String,
    pub service_accounts: BTreeSet<String>,
    pub projects: BTreeSet<String>,
    pub add_group_aliases: bool,
    pub max_jwt_exp: Duration,
    pub allow_gce_inference: bool,
    pub zones: BTreeSet<String>,
    pub regions: BTreeSet<String>,
    pub instance_groups: BTreeSet<String>,
    pub labels: BTreeMap<String, String>,
    pub token: TokenParams,
}

impl roles::Role for Role {
    const FOLDER: &'static str = "role/";

    fn add_to_json(&mut self, data: &mut Map<String, Value>) {
        data.insert("role_id".into(), json!(self.role_id));
        data.insert("type".into(), json!(self.kind));
        data.insert("add_group_aliases".into(), json!(self.add_group_aliases));
        for (field, _, names) in self.bounds() {
            if !names.is_empty() {
                data.insert(field.into(), json!(names));
            }
        }
        if !self.labels.is_empty() {
            data.insert("bound_labels".into(), json!(self.labels));
        }
        if self.kind == IAM {
            data.insert("allow_gce_inference".into(), json!(self.allow_gce_inference));
            data.insert("max_jwt_exp".into(), json!(self.max_jwt_exp.as_secs()));
        }
    }

    fn token_params(&self) -> &TokenParams {
        &self.token
    }

    async fn write(call: Call<'_>, name: &str, found: Option<Role>) -> Result<Effect> {
        // An imported role may lack an owner already. It admits nobody.
        let needs_owner = found.as_ref().is_none_or(Role::has_owner);
        let mut role = found.unwrap_or_else(|| Role::new(call.entropy.uuid()));
        role.apply_fields(call.request)?;
        if needs_owner && role.kind == GCE && !role.has_owner() {
            return Err(Error::invalid(NO_OWNER));
        }
        role.store(call, name).map(Into::into)
    }
}

impl Role {
    pub(super) fn new(role_id: String) -> Role {
        Role { role_id, max_jwt_exp: LIFETIME_DEFAULT, allow_gce_inference: true, ..Role::default() }
    }

    /// Returns whether the role names something that strangers cannot choose, unlike zones, labels and groups.
    fn has_owner(&self) -> bool {
        !self.projects.is_empty() || !self.service_accounts.is_empty()
    }

    /// # Errors
    /// 400 with the first restriction that the caller does not meet.
    pub(super) fn check_caller(&self, caller: &Caller, instance: Option<&Instance>) -> Result<()> {
        let allows = |bound: &BTreeSet<String>, name: &str| bound.is_empty() || bound.contains(name);
        let Account { id, email, project } = &caller.account;
        let is_any = self.kind == IAM && self.service_accounts.contains(ANY);
        let is_listed = is_any || allows(&self.service_accounts, id) || allows(&self.service_accounts, email);
        let mut checks = vec![("bound_service_accounts", is_listed)];
        match (self.kind.as_str(), instance) {
            (IAM, _) => checks.extend([
                ("bound_projects", allows(&self.projects, project)),
                ("allow_gce_inference", instance.is_none() || self.allow_gce_inference),
            ]),
            (_, Some(_)) if !self.has_owner() => return Err(Error::invalid(NO_OWNER)),
            (_, Some(instance)) => checks.extend([
                ("bound_projects", allows(&self.projects, &instance.project)),
                ("bound_zones", allows(&self.zones, &instance.zone)),
                ("bound_regions", allows(&self.regions, instance.region())),
                ("bound_labels", self.labels.iter().all(|(key, value)| caller.labels.get(key) == Some(value))),
                ("bound_instance_groups", self.instance_groups.is_empty() || caller.is_in_group),
            ]),
            (_, None) => return Err(not_an_instance()),
        }
        match checks.into_iter().find(|(_, holds)| !holds) {
            Some((field, _)) => Err(Error::invalid(format!("the caller does not match {field} of the role"))),
            None => Ok(()),
        }
    }

    /// Returns whether this key of the metadata has one value for all callers that the role admits.
    pub(super) fn is_same_for_all_callers(&self, key: &str) -> bool {
        let has_one_account = self.service_accounts.len() == 1 && !self.service_accounts.contains(ANY);
        match key {
            "role" => true,
            "service_account_id" | "service_account_email" => has_one_account,
            // An instance may use the account of another project.
            "project_id" | "project_number" => self.projects.len() == 1 || self.kind == IAM && has_one_account,
            "zone" => self.zones.len() == 1,
            _ => false,
        }
    }

    /// Returns each list with the name of its field, and with the older name.
    fn bounds(&mut self) -> [(&'static str, &'static str, &mut BTreeSet<String>); 5] {
        [
            ("bound_service_accounts", "service_accounts", &mut self.service_accounts),
            ("bound_projects", "project_id", &mut self.projects),
            ("bound_zones", "bound_zone", &mut self.zones),
            ("bound_regions", "bound_region", &mut self.regions),
            ("bound_instance_groups", "bound_instance_group", &mut self.instance_groups),
        ]
    }

    fn apply_fields(&mut self, request: &Request) -> Result<()> {
        match request.text("type")? {
            Some(kind) if self.kind.is_empty() => self.kind = kind,
            Some(kind) if kind != self.kind => return Err(Error::field("type", "cannot be changed")),
            _ => {}
        }
        let foreign = match self.kind.as_str() {
            IAM => GCE_FIELDS,
            GCE => IAM_FIELDS,
            _ => return Err(Error::field("type", "expected iam or gce")),
        };
        let is_set = |value: &Value| match value {
            Value::Array(values) => !values.is_empty(),
            Value::Object(values) => !values.is_empty(),
            other => !other.is_null(),
        };
        if let Some(field) = foreign.iter().find(|field| request.field(field).is_some_and(is_set)) {
            return Err(Error::field(field, &format!("a role of the type {} does not have it", self.kind)));
        }
        for (field, older, names) in self.bounds() {
            match (request.list(field)?, request.list(older)?) {
                (None, None) => {}
                (Some(_), Some(_)) => return Err(Error::field(older, &format!("give only {field}"))),
                // As in Vault, an empty value under the older name does not lift the restriction.
                (None, Some(given)) if given.is_empty() && GCE_FIELDS.contains(&older) => {}
                (Some(given), None) | (None, Some(given)) => *names = trimmed(given),
            }
        }
        // A read returns the labels as an object, which a client may write back.
        let labels = match request.field("bound_labels") {
            Some(Value::Object(_)) => (request.text_map("bound_labels")?)
                .map(|labels| labels.iter().map(|(key, value)| format!("{key}:{value}")).collect()),
            _ => request.list("bound_labels")?,
        };
        if let Some(labels) = labels {
            if !labels.is_empty() && labels.iter().all(|label| label.trim().is_empty()) {
                return Err(Error::field(
                    "bound_labels",
                    "has only blank entries; send an empty text to remove them all",
                ));
            }
            self.labels = parse_labels("bound_labels", trimmed(labels))?;
        }
        self.add_group_aliases = request.flag("add_group_aliases")?.unwrap_or(self.add_group_aliases);
        self.allow_gce_inference = request.flag("allow_gce_inference")?.unwrap_or(self.allow_gce_inference);
        self.max_jwt_exp = request.duration("max_jwt_exp")?.unwrap_or(self.max_jwt_exp);
        self.token.apply_fields_with_legacy_names(request, &["max_ttl", "period", "policies", "ttl"])
    }

    fn store(&self, call: Call<'_>, name: &str) -> Result<Response> {
        if self.kind == IAM && self.service_accounts.is_empty() {
            return Err(Error::field("bound_service_accounts", "a role of the type iam needs at least one"));
        }
        if self.kind == IAM && self.service_accounts.len() > 1 && self.service_accounts.contains(ANY) {
            return Err(Error::field("bound_service_accounts", "`*` cannot be combined with other names"));
        }
        if self.max_jwt_exp > LIFETIME_MAX {
            return Err(Error::field("max_jwt_exp", "cannot be more than 60 minutes"));
        }
        if !self.instance_groups.is_empty() && self.zones.is_empty() && self.regions.is_empty() {
            return Err(Error::field("bound_instance_groups", "needs bound_zones or bound_regions"));
        }
        roles::put(call.txn, name, self);
        let response = Response::data(json!({ "role_id": self.role_id }));
        let response = if self.has_zones_and_regions() { response.warn(ZONES_AND_REGIONS) } else { response };
        Ok(match self.kind == GCE && self.service_accounts.contains(ANY) {
            true => response
                .warn("`*` in bound_service_accounts matches no instance: leave the field empty to allow any account"),
            false => response,
        })
    }

    pub(super) fn has_zones_and_regions(&self) -> bool {
        !self.zones.is_empty() && !self.regions.is_empty()
    }
}

pub(super) const NO_OWNER: &str =
    "a role of the type gce needs bound_projects or bound_service_accounts, or it would admit any customer of Google";

pub(super) const ZONES_AND_REGIONS: &str = "an instance must be both in bound_zones and in bound_regions";

pub(super) fn not_an_instance() -> Error {
    Error::invalid("the role needs the identity token of an instance, in the format `full`")
}

pub(super) async fn edit_service_accounts(mut call: Call<'_>, name: &str) -> Result<Response> {
    let name = name.to_lowercase();
    let (mut role, added, removed) = begin_edit(&mut call, &name, IAM).await?;
    role.service_accounts.extend(added);
    role.service_accounts.retain(|account| !removed.contains(account));
    role.store(call, &name)
}

pub(super) async fn edit_labels(mut call: Call<'_>, name: &str) -> Result<Response> {
    let name = name.to_lowercase();
    let (mut role, added, removed) = begin_edit(&mut call, &name, GCE).await?;
    role.labels.extend(parse_labels("add", added)?);
    role.labels.retain(|key, _| !removed.contains(key));
    role.store(call, &name)
}

/// Returns the role, and the fields `add` and `remove`.
async fn begin_edit(call: &mut Call<'_>, name: &str, kind: &str) -> Result<(Role, BTreeSet<String>, BTreeSet<String>)> {
    let added = trimmed(call.request.list("add")?.unwrap_or_default());
    let removed = trimmed(call.request.list("remove")?.unwrap_or_default());
    if added.is_empty() && removed.is_empty() {
        return Err(Error::invalid("give at least one value in add or remove"));
    }
    match roles::get::<Role>(call.txn, name).await? {
        Some(role) if role.kind == kind => Ok((role, added, removed)),
        Some(_) => Err(Error::invalid(format!("this path needs a role of the type {kind}"))),
        None => Err(Error::invalid(format!("role {name:?} not found"))),
    }
}

fn trimmed(names: Vec<String>) -> BTreeSet<String> {
    names.iter().map(|name| name.trim().to_string()).filter(|name| !name.is_empty()).collect()
}

/// Google's labels have no capital letters, so a role with one would allow no instance.
fn parse_labels(field: &str, labels: BTreeSet<String>) -> Result<BTreeMap<String, String>> {
    let is_allowed = |letter: char| letter.is_alphanumeric() && !letter.is_uppercase() || "-_".contains(letter);
    let parse = |label: String| match label.split_once(':') {
        Some((key, value)) if !key.is_empty() && key.chars().chain(value.chars()).all(is_allowed) => {
            Ok((key.to_string(), value.to_string()))
        }
        _ => Err(Error::field(field, &format!("expected KEY:VALUE in lower case, got {label:?}"))),
    };
    let (count, parsed) = (labels.len(), labels.into_iter().map(parse).collect::<Result<BTreeMap<_, _>>>()?);
    if parsed.len() == count { Ok(parsed) } else { Err(Error::field(field, "a key can have only one value")) }
}
