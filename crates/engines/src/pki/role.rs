//! Roles: rules for certificates. The stored record is the API's own JSON.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{key_pair, policy, subject};
use holdfast_backend::Call;
use holdfast_backend::logical::{Error, Operation, Request, Result};
use holdfast_backend::policy::template::{self, AllowedChars, TemplateBudget};

/// A role. The fields have the names of the API.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Role {
    pub allow_any_name: bool,
    pub allow_bare_domains: bool,
    pub allow_glob_domains: bool,
    pub allow_globs_in_identity_templates: bool,
    pub allow_ip_sans: bool,
    pub allow_localhost: bool,
    pub allow_subdomains: bool,
    pub allow_token_displayname: bool,
    pub allow_wildcard_certificates: bool,
    pub allowed_domains: Vec<String>,
    pub allowed_domains_template: bool,
    pub allowed_ip_sans_cidr: Vec<String>,
    pub allowed_other_sans: Vec<String>,
    pub allowed_serial_numbers: Vec<String>,
    pub allowed_uri_sans: Vec<String>,
    pub allowed_uri_sans_template: bool,
    pub allowed_user_ids: Vec<String>,
    pub basic_constraints_valid_for_non_ca: bool,
    pub client_flag: bool,
    pub cn_validations: Vec<String>,
    pub code_signing_flag: bool,
    pub country: Vec<String>,
    pub email_protection_flag: bool,
    pub enforce_hostnames: bool,
    pub ext_key_usage: Vec<String>,
    pub ext_key_usage_oids: Vec<String>,
    pub generate_lease: bool,
    pub issuer_ref: String,
    pub key_bits: i64,
    pub key_type: String,
    pub key_usage: Vec<String>,
    pub locality: Vec<String>,
    pub max_ttl: u64,
    pub no_store: bool,
    pub not_after: String,
    pub not_after_bound: String,
    pub not_before: String,
    pub not_before_bound: String,
    pub not_before_duration: u64,
    pub organization: Vec<String>,
    pub ou: Vec<String>,
    pub policy_identifiers: Vec<String>,
    pub postal_code: Vec<String>,
    pub province: Vec<String>,
    pub require_cn: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub separate_ou: bool,
    pub serial_number_source: String,
    pub server_flag: bool,
    pub signature_bits: i64,
    pub street_address: Vec<String>,
    pub ttl: u64,
    pub use_csr_common_name: bool,
    pub use_csr_sans: bool,
    pub use_pss: bool,
    /// `key_bits` of a role for Ed25519. It has no effect, and is returned because tools such as Terraform compare it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unused_key_bits: Option<i64>,
    /// Whether subjects have Vault's order. Roles from before 0.3.0 keep theirs, because services compare whole subjects.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_vault_subject_order: bool,
    /// The client's display name, if the role allows it as a name; see [`Role::fill_templates`].
    #[serde(skip)]
    pub display_name: String,
}

impl Default for Role {
    fn default() -> Role {
        let texts = |texts: &[&str]| texts.iter().map(ToString::to_string).collect::<Vec<_>>();
        Role {
            allow_any_name: false,
            allow_bare_domains: false,
            allow_glob_domains: false,
            allow_globs_in_identity_templates: false,
            allow_ip_sans: true,
            allow_localhost: true,
            allow_subdomains: false,
            allow_token_displayname: false,
            allow_wildcard_certificates: true,
            allowed_domains: vec![],
            allowed_domains_template: false,
            allowed_ip_sans_cidr: vec![],
            allowed_other_sans: vec![],
            allowed_serial_numbers: vec![],
            allowed_uri_sans: vec![],
            allowed_uri_sans_template: false,
            allowed_user_ids: vec![],
            basic_constraints_valid_for_non_ca: false,
            client_flag: true,
            cn_validations: texts(&["email", "hostname"]),
            code_signing_flag: false,
            country: vec![],
            email_protection_flag: false,
            enforce_hostnames: true,
            ext_key_usage: vec![],
            ext_key_usage_oids: vec![],
            generate_lease: false,
            issuer_ref: "default".into(),
            key_bits: 0,
            key_type: "rsa".into(),
            key_usage: texts(&["DigitalSignature", "KeyAgreement", "KeyEncipherment"]),
            locality: vec![],
            max_ttl: 0,
            no_store: false,
            not_after: String::new(),
            not_after_bound: "permit".into(),
            not_before: String::new(),
            not_before_bound: "permit".into(),
            not_before_duration: 30,
            organization: vec![],
            ou: vec![],
            policy_identifiers: vec![],
            postal_code: vec![],
            province: vec![],
            require_cn: true,
            separate_ou: false,
            serial_number_source: "json-csr".into(),
            server_flag: true,
            signature_bits: 0,
            street_address: vec![],
            ttl: 0,
            use_csr_common_name: true,
            use_csr_sans: true,
            use_pss: false,
            unused_key_bits: None,
            has_vault_subject_order: true,
            display_name: String::new(),
        }
    }
}

/// Fields with durations, which a request may send as text.
const TIMES: [&str; 10] = [
    "ttl",
    "max_ttl",
    "not_before_duration",
    "safety_buffer",
    "revoked_safety_buffer",
    "issuer_safety_buffer",
    "acme_account_safety_buffer",
    "interval_duration",
    "min_startup_backoff_duration",
    "max_startup_backoff_duration",
];

impl Role {
    /// Returns the role with the fields of the request.
    ///
    /// # Errors
    /// 400 if a field is invalid, or if the fields contradict each other.
    pub fn with_request_fields(&self, request: &Request) -> Result<Role> {
        let Value::Object(mut fields) = self.to_json() else {
            return Err(Error::Internal("the role is not an object".into()));
        };
        // Vault has no such field, so a read shows it only if it is set.
        fields.insert("separate_ou".into(), self.separate_ou.into());
        merge_request_fields(&mut fields, request)?;
        let mut role: Role = serde_json::from_value(Value::Object(fields))
            .map_err(|error| Error::invalid(format!("invalid role: {error}")))?;
        if role.ttl > 0 && role.max_ttl > 0 && role.ttl > role.max_ttl {
            return Err(Error::invalid("\"ttl\" value must be less than \"max_ttl\" value"));
        }
        if role.issuer_ref.is_empty() {
            role.issuer_ref = "default".into();
        }
        role.has_vault_subject_order = self.has_vault_subject_order;
        role.unused_key_bits = Some(role.key_bits).filter(|bits| *bits != 0 && role.key_type == "ed25519");
        if role.key_type != "any" {
            role.key_bits = key_pair::key_bits(key_pair::parse_key_kind(&role.key_type, role.key_bits)?).into();
        }
        if role.serial_number_source.is_empty() {
            role.serial_number_source = "json-csr".into();
        }
        let is_any_of = |way: &String, known: &[&str]| known.contains(&way.to_ascii_lowercase().as_str());
        let ways = &role.cn_validations;
        let is_valid = ways.iter().all(|way| is_any_of(way, &["email", "hostname"]))
            || ways.iter().all(|way| is_any_of(way, &["disabled"]));
        if !is_valid && *ways != self.cn_validations {
            return Err(Error::field("cn_validations", "expected 'email', 'hostname' or both, or 'disabled' alone"));
        }
        if role.cn_validations.is_empty() {
            role.cn_validations = Role::default().cn_validations;
        }
        role.cn_validations.iter_mut().for_each(|way| way.make_ascii_lowercase());
        // A certificate that is not stored cannot be revoked when its lease ends.
        role.generate_lease &= !role.no_store;
        for (field, text) in [("not_after", &role.not_after), ("not_before", &role.not_before)] {
            if !text.is_empty() {
                subject::parse_time(field, text)?;
            }
        }
        Ok(role)
    }

    /// Fills the role's templates for a client. A template without a value for this client allows nothing.
    pub fn fill_templates(mut self, call: &Call<'_>) -> Result<Role> {
        let budget = TemplateBudget::default();
        let all = AllowedChars { slashes: true, wildcards: true };
        let globs = self.allow_globs_in_identity_templates;
        let value = |name: &str| budget.look_up(|| (call.identity)(name)).filter(|value| globs || !value.contains('*'));
        let fill = |texts: &[String]| {
            let filled = texts.iter().filter_map(|text| template::fill(text, all, &value));
            filled.map(|filled| filled.path).collect::<Vec<_>>()
        };
        if self.allowed_domains_template {
            self.allowed_domains = fill(&self.allowed_domains);
        }
        if self.allowed_uri_sans_template {
            self.allowed_uri_sans = fill(&self.allowed_uri_sans);
        }
        if let Some(caller) = call.caller.filter(|_| self.allow_token_displayname) {
            self.display_name = caller.display_name.to_ascii_lowercase();
        }
        budget.check().map_err(|error| Error::invalid(format!("in the templates of the role, {error}")))?;
        Ok(self)
    }

    pub fn to_json(&self) -> Value {
        let key_bits = self.unused_key_bits.unwrap_or(self.key_bits);
        serde_json::to_value(Role { key_bits, unused_key_bits: None, has_vault_subject_order: false, ..self.clone() })
            .unwrap_or(Value::Null)
    }
}

fn empty_value_like(value: &Value) -> Value {
    match value {
        Value::Bool(_) => json!(false),
        Value::Number(_) => json!(0),
        Value::String(_) => json!(""),
        Value::Array(_) => json!([]),
        other => other.clone(),
    }
}

/// Overwrites fields with those of the request, each converted to its existing type.
pub(super) fn merge_request_fields(fields: &mut Map<String, Value>, request: &Request) -> Result<()> {
    for (name, value) in fields.iter_mut() {
        let Some(sent) = request.data.get(name) else { continue };
        let given = match value {
            // In a patch, null removes a value.
            _ if sent.is_null() => (request.operation == Operation::Patch).then(|| empty_value_like(value)),
            _ if name == policy::FIELD => policy::parse_policies(request)?.map(|policies| json!(policies)),
            _ if TIMES.contains(&name.as_str()) => request.duration(name)?.map(|time| json!(time.as_secs())),
            Value::Bool(_) => request.flag(name)?.map(|flag| json!(flag)),
            Value::Number(_) => request.integer(name)?.map(|number| json!(number)),
            Value::Array(_) => request.list(name)?.map(|list| json!(list)),
            _ => request.text(name)?.map(|text| json!(text)),
        };
        if let Some(given) = given {
            *value = given;
        }
    }
    Ok(())
}
