//! Roles: the namespaces that a client may choose, and the objects that it gets there.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::api::ObjectKind;
use crate::template::{TemplateValues, render_name};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::{BoxResult, Call, MountTxn, json as record};
use holdfast_outbound::kubernetes::LabelSelector;

pub(super) const ROLES: &str = "roles/";

const DEFAULT_NAME_TEMPLATE: &str = r#"{{printf "v-%s-%s-%s-%s" (.DisplayName | truncate 8) (.RoleName | truncate 8) (unix_time) (random 24) | truncate 62 | lowercase}}"#;

/// The names are those of the API.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Role {
    pub allowed_kubernetes_namespaces: Vec<String>,
    pub allowed_kubernetes_namespace_selector: String,
    pub token_default_ttl: Duration,
    pub token_max_ttl: Duration,
    pub token_default_audiences: Vec<String>,
    pub service_account_name: String,
    pub kubernetes_role_name: String,
    pub kubernetes_role_type: String,
    pub generated_role_rules: String,
    name_template: String,
    pub extra_labels: BTreeMap<String, String>,
    pub extra_annotations: BTreeMap<String, String>,
}

#[derive(Deserialize)]
struct Rules {
    rules: Vec<Rule>,
}

/// A misspelled `resourceNames` would widen the rule, so unknown keys are refused.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct Rule {
    api_groups: Vec<String>,
    resources: Vec<String>,
    resource_names: Vec<String>,
    #[serde(rename = "nonResourceURLs")]
    non_resource_urls: Vec<String>,
    verbs: Vec<String>,
}

impl Role {
    pub fn role_kind(&self) -> ObjectKind {
        if self.kubernetes_role_type == "ClusterRole" { ObjectKind::ClusterRole } else { ObjectKind::Role }
    }

    pub fn selector(&self) -> Result<Option<LabelSelector>> {
        let text = Some(&self.allowed_kubernetes_namespace_selector).filter(|text| !text.is_empty());
        text.map(|text| LabelSelector::parse(text))
            .transpose()
            .map_err(|reason| Error::field("allowed_kubernetes_namespace_selector", &reason))
    }

    /// Returns `None` if the role creates no Kubernetes role.
    pub fn rules(&self) -> Result<Option<Vec<Rule>>> {
        let text = Some(&self.generated_role_rules).filter(|text| !text.is_empty());
        let parsed = text.map(|text| serde_yaml_ng::from_str::<Rules>(text).map(|parsed| parsed.rules)).transpose();
        parsed.map_err(|error| Error::field("generated_role_rules", &error.to_string()))
    }

    /// Makes the name of new objects.
    pub fn render_name(&self, call: &Call<'_>, name: &str) -> Result<String> {
        // The name of a person may have an `@`, which Kubernetes refuses.
        let safe = |text: &str| text.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        let fields = [
            ("DisplayName", &*safe(call.caller.map_or("", |caller| &caller.display_name))),
            ("RoleName", &*safe(name)),
        ];
        let template = if self.name_template.is_empty() { DEFAULT_NAME_TEMPLATE } else { &self.name_template };
        let rendered = render_name(template, &TemplateValues { fields: &fields, entropy: call.entropy, now: call.now });
        rendered.map_err(|reason| Error::field("name_template", &reason))
    }
}

fn key(name: &str) -> String {
    format!("{ROLES}{}", name.to_lowercase())
}

pub(super) async fn load(txn: &mut dyn MountTxn, name: &str) -> Result<Option<Role>> {
    record::get(txn, &key(name)).await
}

pub(super) fn exists(call: Call<'_>) -> BoxResult<'_, bool> {
    Box::pin(async move { Ok(call.txn.get(&call.path.to_lowercase()).await?.is_some()) })
}

pub(super) async fn read(call: Call<'_>, name: &str) -> Result<Response> {
    let role = load(call.txn, name).await?.ok_or(Error::Absent)?;
    let mut shown = json!(role);
    (shown["token_default_ttl"], shown["token_max_ttl"]) =
        (role.token_default_ttl.as_secs().into(), role.token_max_ttl.as_secs().into());
    shown["name"] = name.to_lowercase().into();
    let values = shown.as_object_mut().into_iter().flat_map(|fields| fields.values_mut());
    values.filter(|value| **value == json!([]) || **value == json!({})).for_each(|value| drop(value.take()));
    Ok(Response::data(shown))
}

pub(super) async fn write(call: Call<'_>, name: &str) -> Result<Response> {
    let (request, before) = (call.request, load(call.txn, name).await?.unwrap_or_default());
    let text = |field, before| request.text(field).map(|given| given.unwrap_or(before));
    let sorted = |mut names: Vec<String>| {
        names.retain(|name| !name.is_empty());
        names.sort();
        names.dedup();
        names
    };
    let namespaces = request.list("allowed_kubernetes_namespaces")?.unwrap_or(before.allowed_kubernetes_namespaces);
    let is_cluster_role =
        text("kubernetes_role_type", before.kubernetes_role_type)?.eq_ignore_ascii_case("ClusterRole");
    let role = Role {
        allowed_kubernetes_namespaces: sorted(namespaces.iter().map(|name| name.to_lowercase()).collect()),
        allowed_kubernetes_namespace_selector: text(
            "allowed_kubernetes_namespace_selector",
            before.allowed_kubernetes_namespace_selector,
        )?,
        token_default_ttl: request.duration("token_default_ttl")?.unwrap_or(before.token_default_ttl),
        token_max_ttl: request.duration("token_max_ttl")?.unwrap_or(before.token_max_ttl),
        token_default_audiences: sorted(
            request.list("token_default_audiences")?.unwrap_or(before.token_default_audiences),
        ),
        service_account_name: text("service_account_name", before.service_account_name)?,
        kubernetes_role_name: text("kubernetes_role_name", before.kubernetes_role_name)?,
        kubernetes_role_type: if is_cluster_role { "ClusterRole" } else { "Role" }.into(),
        generated_role_rules: text("generated_role_rules", before.generated_role_rules)?,
        name_template: text("name_template", before.name_template)?,
        extra_labels: request.text_map("extra_labels")?.unwrap_or(before.extra_labels),
        extra_annotations: request.text_map("extra_annotations")?.unwrap_or(before.extra_annotations),
    };
    if role.selector()?.is_none() && role.allowed_kubernetes_namespaces.is_empty() {
        return Err(Error::invalid(
            "a role needs allowed_kubernetes_namespaces or allowed_kubernetes_namespace_selector",
        ));
    }
    let sources = [&role.service_account_name, &role.kubernetes_role_name, &role.generated_role_rules];
    if sources.iter().filter(|source| !source.is_empty()).count() != 1 {
        return Err(Error::invalid(
            "a role needs exactly one of service_account_name, kubernetes_role_name and generated_role_rules",
        ));
    }
    if !role.token_max_ttl.is_zero() && role.token_default_ttl > role.token_max_ttl {
        return Err(Error::field("token_default_ttl", "cannot be greater than token_max_ttl"));
    }
    role.rules()?;
    role.render_name(&call, name)?;
    record::put(call.txn, &key(name), &role);
    Ok(Response::empty())
}

pub(super) async fn delete(call: Call<'_>, name: &str) -> Result<Response> {
    call.txn.delete(&key(name));
    Ok(Response::empty())
}
