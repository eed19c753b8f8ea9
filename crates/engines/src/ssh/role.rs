//! Roles: rules for certificates or for one-time passwords. The stored record is the API's own JSON.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use holdfast_backend::Call;
use holdfast_backend::logical::{Error, Request, Result};
use holdfast_backend::policy::template::{self, AllowedChars, TemplateBudget};
use holdfast_base::cidr::Cidr;
use holdfast_base::text::split_list;

/// A role. The fields have the names of the API.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Role {
    pub key_type: String,
    pub default_user: String,
    pub allowed_users: String,
    // Settings for one-time passwords.
    pub cidr_list: String,
    pub exclude_cidr_list: String,
    pub port: i64,
    // Settings for certificates.
    pub algorithm_signer: String,
    pub allow_bare_domains: bool,
    pub allow_commas_in_identity_templates: bool,
    pub allow_empty_principals: bool,
    pub allow_host_certificates: bool,
    pub allow_subdomains: bool,
    pub allow_user_certificates: bool,
    pub allow_user_key_ids: bool,
    pub allow_wildcards_in_identity_templates: bool,
    pub allowed_critical_options: String,
    pub allowed_domains: String,
    pub allowed_domains_template: bool,
    pub allowed_extensions: String,
    /// Allowed key types with their allowed lengths; empty allows all.
    pub allowed_user_key_lengths: BTreeMap<String, Vec<i64>>,
    pub allowed_users_template: bool,
    pub default_critical_options: BTreeMap<String, String>,
    pub default_extensions: BTreeMap<String, String>,
    pub default_extensions_template: bool,
    pub default_user_template: bool,
    pub issuer_ref: String,
    pub key_id_format: String,
    pub max_ttl: u64,
    pub not_before_duration: u64,
    pub ttl: u64,
    /// Whether `allowed_users` also restricts the default users. This is decided before templates can empty the list.
    #[serde(skip)]
    pub restricts_default_users: bool,
    /// A default extension for whose template the client's entity has no usable value.
    #[serde(skip)]
    pub unfilled_extension: Option<String>,
}

impl Role {
    /// Reads a role from a request.
    ///
    /// # Errors
    /// 400 if a field is invalid, or if the fields contradict each other.
    pub fn from_request(request: &Request) -> Result<Role> {
        let text = |field: &str| Ok::<_, Error>(request.text(field)?.unwrap_or_default());
        // A text keeps its spaces, because tools such as Terraform compare it with what they wrote.
        let listed = |field: &str| {
            let entries = request.list(field)?.unwrap_or_default();
            // A list of blanks must not become the empty list, which can allow everything.
            let joined = if entries == [""] { ",".to_string() } else { entries.join(",") };
            let written = request.data.get(field).and_then(Value::as_str).filter(|_| !joined.is_empty());
            Ok::<_, Error>(written.map_or(joined, String::from))
        };
        let flag = |field: &str| Ok::<_, Error>(request.flag(field)?.unwrap_or(false));
        let seconds = |field: &str| Ok::<_, Error>(request.duration(field)?.map(|time| time.as_secs()));
        let algorithm_signer = request.text("algorithm_signer")?.filter(|name| !name.is_empty());
        let algorithm_signer = algorithm_signer.unwrap_or_else(|| "default".into());
        let role = Role {
            key_type: text("key_type")?.to_ascii_lowercase(),
            default_user: text("default_user")?,
            allowed_users: listed("allowed_users")?,
            cidr_list: listed("cidr_list")?,
            exclude_cidr_list: listed("exclude_cidr_list")?,
            port: request.integer("port")?.filter(|port| *port != 0).unwrap_or(22),
            algorithm_signer,
            allow_bare_domains: flag("allow_bare_domains")?,
            allow_commas_in_identity_templates: flag("allow_commas_in_identity_templates")?,
            allow_empty_principals: flag("allow_empty_principals")?,
            allow_host_certificates: flag("allow_host_certificates")?,
            allow_subdomains: flag("allow_subdomains")?,
            allow_user_certificates: flag("allow_user_certificates")?,
            allow_user_key_ids: flag("allow_user_key_ids")?,
            allow_wildcards_in_identity_templates: flag("allow_wildcards_in_identity_templates")?,
            allowed_critical_options: listed("allowed_critical_options")?,
            allowed_domains: listed("allowed_domains")?,
            allowed_domains_template: flag("allowed_domains_template")?,
            allowed_extensions: listed("allowed_extensions")?,
            allowed_user_key_lengths: parse_key_lengths(request)?,
            allowed_users_template: flag("allowed_users_template")?,
            default_critical_options: parse_string_map(request, "default_critical_options")?.unwrap_or_default(),
            default_extensions: parse_string_map(request, "default_extensions")?.unwrap_or_default(),
            default_extensions_template: flag("default_extensions_template")?,
            default_user_template: flag("default_user_template")?,
            issuer_ref: request.text("issuer_ref")?.filter(|name| !name.is_empty()).unwrap_or_else(|| "default".into()),
            key_id_format: text("key_id_format")?,
            max_ttl: seconds("max_ttl")?.unwrap_or(0),
            not_before_duration: seconds("not_before_duration")?.unwrap_or(30),
            ttl: seconds("ttl")?.unwrap_or(0),
            restricts_default_users: false,
            unfilled_extension: None,
        };
        if !role.exclude_cidr_list.is_empty() && split_list(&role.exclude_cidr_list).next().is_none() {
            return Err(Error::field(
                "exclude_cidr_list",
                "has only blank entries; send an empty text to exclude no host",
            ));
        }
        // An invalid block would exclude no host.
        for block in split_list(&role.exclude_cidr_list) {
            Cidr::parse(block).map_err(|error| Error::field("exclude_cidr_list", &error.to_string()))?;
        }
        match role.key_type.as_str() {
            "otp" if role.default_user.is_empty() => Err(Error::invalid("missing default user")),
            "ca" if !role.allow_user_certificates && !role.allow_host_certificates => Err(Error::invalid(
                "Either 'allow_user_certificates' or 'allow_host_certificates' must be set to 'true'",
            )),
            "ca" if role.ttl > 0 && role.max_ttl > 0 && role.ttl > role.max_ttl => {
                Err(Error::invalid("\"ttl\" value must be less than \"max_ttl\" when both are specified"))
            }
            _ => Ok(role),
        }
    }

    /// Returns the role as JSON, with only the fields of its key type.
    pub fn to_json(&self) -> Value {
        if self.key_type == "otp" {
            return json!({
                "key_type": self.key_type,
                "default_user": self.default_user,
                "allowed_users": self.allowed_users,
                "cidr_list": self.cidr_list,
                "exclude_cidr_list": self.exclude_cidr_list,
                "port": self.port,
            });
        }
        let mut shown = serde_json::to_value(self).unwrap_or_default();
        if let Some(fields) = shown.as_object_mut() {
            for field in ["cidr_list", "exclude_cidr_list", "port"] {
                fields.remove(field);
            }
        }
        shown
    }

    /// Fills the role's templates for a client. A template without a value for this client allows nothing.
    pub fn fill_templates(mut self, call: &Call<'_>) -> Result<Role> {
        self.restricts_default_users = self.key_type == "ca" && !self.allowed_users.is_empty();
        let budget = TemplateBudget::default();
        let all = AllowedChars { slashes: true, wildcards: true };
        // A value with commas or wildcards stands for several names, so the role must allow it.
        let (commas, wildcards) = (self.allow_commas_in_identity_templates, self.allow_wildcards_in_identity_templates);
        let fits = |value: &String| (commas || !value.contains(',')) && (wildcards || !value.contains('*'));
        let value = |name: &str| budget.look_up(|| (call.identity)(name)).filter(fits);
        let fill = |text: &str| template::fill(text, all, &value).map(|filled| filled.path);
        // The commas stay, so that no `*` beside a template without a value becomes the whole list.
        let fill_list = |list: &str| {
            list.split(',').map(|text| fill(text.trim()).unwrap_or_default()).collect::<Vec<_>>().join(",")
        };
        if self.allowed_users_template {
            self.allowed_users = fill_list(&self.allowed_users);
        }
        if self.allowed_domains_template {
            self.allowed_domains = fill_list(&self.allowed_domains);
        }
        if self.default_user_template {
            self.default_user = fill(&self.default_user).unwrap_or_default();
            // A client without a value for the default user must not get a certificate that is valid for all users. A
            // value of only spaces or commas names no user either.
            self.allow_empty_principals &= !self.default_users().is_empty();
        }
        if self.default_extensions_template {
            // As in Vault, a client without an entity gets the other extensions.
            let has_entity = (call.identity)("identity.entity.name").is_some();
            for (name, text) in std::mem::take(&mut self.default_extensions) {
                match fill(&text) {
                    Some(value) => drop(self.default_extensions.insert(name, value)),
                    None => self.unfilled_extension = has_entity.then_some(name),
                }
            }
        }
        budget.check().map_err(|error| Error::invalid(format!("in the templates of the role, {error}")))?;
        Ok(self)
    }

    /// Returns the users of a certificate for which the client names none.
    pub fn default_users(&self) -> Vec<String> {
        let users = split_list(&self.default_user);
        users.map(String::from).collect()
    }

    /// Returns whether the role allows a user. Without a list, only the default users are allowed.
    pub fn allows_user(&self, user: &str) -> bool {
        self.lists_user(user) || !self.restricts_default_users && self.default_users().iter().any(|known| known == user)
    }

    fn lists_user(&self, user: &str) -> bool {
        allows_all(&self.allowed_users) || split_list(&self.allowed_users).any(|allowed| allowed == user)
    }

    /// Returns whether the role allows a host.
    pub fn allows_host(&self, host: &str) -> bool {
        allows_all(&self.allowed_domains)
            || split_list(&self.allowed_domains).any(|domain| {
                let below = host.strip_suffix(domain).is_some_and(|front| front.ends_with('.') && front.len() > 1);
                self.allow_bare_domains && host == domain || self.allow_subdomains && below
            })
    }
}

/// As in Vault, `*` is a wildcard only as the whole list. Otherwise a role would allow more after a move from there.
pub(super) fn allows_all(list: &str) -> bool {
    list.trim() == "*"
}

/// Reads a field with an object of strings.
pub(super) fn parse_string_map(request: &Request, field: &str) -> Result<Option<BTreeMap<String, String>>> {
    isolate_map_field(request, field).text_map(field)
}

/// Returns a request with only this field. A list of objects, also as JSON text, becomes one object with the pairs of
/// all.
fn isolate_map_field(request: &Request, field: &str) -> Request {
    let data = merged_field_value(request, field).map(|given| (field.to_string(), given)).into_iter().collect();
    Request { data, ..Request::internal("") }
}

fn merged_field_value(request: &Request, field: &str) -> Option<Value> {
    let given = request.data.get(field).filter(|given| !given.is_null())?;
    let read = given.as_str().and_then(|text| holdfast_base::text::json::parse_field(text).ok());
    let given = read.filter(|read: &Value| read.is_object() || read.is_array()).unwrap_or_else(|| given.clone());
    match given.as_array().map(|parts| parts.iter().map(Value::as_object).collect::<Option<Vec<_>>>()) {
        Some(Some(parts)) => {
            let pairs = parts.into_iter().flatten().map(|(name, value)| (name.clone(), value.clone()));
            Some(Value::Object(pairs.collect()))
        }
        _ => Some(given),
    }
}

/// Reads the field `allowed_user_key_lengths`: key types, each with a length or a list of lengths.
fn parse_key_lengths(request: &Request) -> Result<BTreeMap<String, Vec<i64>>> {
    const FIELD: &str = "allowed_user_key_lengths";
    let wrong = || Error::field(FIELD, "expected key types with their lengths, such as {\"rsa\": [3072, 4096]}");
    let length = |value: &Value| match value {
        Value::String(text) => text.parse().ok(),
        number => number.as_i64(),
    };
    let lengths = |value: &Value| match value {
        Value::Array(values) => values.iter().map(length).collect::<Option<Vec<i64>>>(),
        value => length(value).map(|length| vec![length]),
    };
    let types = isolate_map_field(request, FIELD).map(FIELD).map_err(|_| wrong())?.unwrap_or_default();
    types.iter().map(|(name, value)| Ok((name.clone(), lengths(value).ok_or_else(wrong)?))).collect()
}
