//! `config/acme`.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::super::authority::Authority;
use super::super::role::{Role, merge_request_fields};
use super::super::role_path;
use holdfast_backend::logical::{Error, Operation, Response, Result};
use holdfast_backend::{Call, MountTxn, json};
use holdfast_base::cidr::Cidr;

/// Settings of all ACME directories of a mount. The fields have the names of the API.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Settings {
    pub enabled: bool,
    pub allowed_issuers: Vec<String>,
    pub allowed_roles: Vec<String>,
    pub allow_role_ext_key_usage: bool,
    pub default_directory_policy: String,
    pub dns_resolver: String,
    pub eab_policy: String,
    /// Maximum validity of certificates, in seconds. It can be short, because ACME clients renew automatically.
    pub max_ttl: u64,
    /// Addresses to which challenges may connect; empty for all except local ones.
    pub challenge_permitted_ip_ranges: Vec<String>,
    /// Addresses to which challenges must not connect.
    pub challenge_excluded_ip_ranges: Vec<String>,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            enabled: false,
            allowed_issuers: vec!["*".into()],
            allowed_roles: vec!["*".into()],
            allow_role_ext_key_usage: false,
            default_directory_policy: "sign-verbatim".into(),
            dns_resolver: String::new(),
            eab_policy: "not-required".into(),
            max_ttl: 90 * 24 * 3600,
            challenge_permitted_ip_ranges: Vec::new(),
            challenge_excluded_ip_ranges: Vec::new(),
        }
    }
}

impl Settings {
    pub async fn load(txn: &mut dyn MountTxn) -> Result<Settings> {
        Ok(json::get(txn, SETTINGS).await?.unwrap_or_default())
    }

    /// Returns whether new accounts need an external account binding.
    pub fn requires_binding(&self) -> bool {
        self.eab_policy != "not-required"
    }

    fn to_json(&self) -> Map<String, Value> {
        let shown = serde_json::to_value(self).unwrap_or_default();
        shown.as_object().cloned().unwrap_or_default()
    }

    async fn check(&self, txn: &mut dyn MountTxn) -> Result<()> {
        let authority = Authority::load(txn).await?;
        if self.enabled && authority.cluster_path.is_empty() {
            return Err(Error::invalid("ACME needs the URL of this mount: set 'path' in config/cluster first"));
        }
        for (field, list) in [("allowed_issuers", &self.allowed_issuers), ("allowed_roles", &self.allowed_roles)] {
            if list.is_empty() {
                return Err(Error::field(field, "expected names, or '*' for all; to disable ACME, set enabled=false"));
            }
        }
        if self.max_ttl == 0 {
            return Err(Error::field("max_ttl", "expected a time of at least one second"));
        }
        for (field, ranges) in [
            ("challenge_permitted_ip_ranges", &self.challenge_permitted_ip_ranges),
            ("challenge_excluded_ip_ranges", &self.challenge_excluded_ip_ranges),
        ] {
            if let Some(range) = ranges.iter().find(|range| Cidr::parse(range).is_err()) {
                return Err(Error::field(
                    field,
                    &format!("{range:?} is no IP address, and no block such as 10.0.0.0/8"),
                ));
            }
        }
        for name in self.allowed_issuers.iter().filter(|name| *name != "*") {
            authority.issuer(name)?;
        }
        let of_default = match self.default_directory_policy.as_str() {
            "sign-verbatim" | "forbid" => None,
            other => {
                let role = other.strip_prefix("role:").filter(|role| !role.is_empty());
                let expected = "expected 'sign-verbatim', 'forbid' or 'role:NAME'";
                Some(role.ok_or_else(|| Error::field("default_directory_policy", expected))?)
            }
        };
        for name in self.allowed_roles.iter().map(String::as_str).filter(|name| *name != "*").chain(of_default) {
            let role: Option<Role> = json::get(txn, &role_path(name)).await?;
            if role.ok_or_else(|| Error::invalid(format!("the role {name} does not exist")))?.no_store {
                return Err(Error::invalid(format!(
                    "the role {name} does not store certificates, which ACME requires"
                )));
            }
        }
        if let Some(role) = of_default
            && !self.allows_role(role)
        {
            return Err(Error::invalid(format!("the role {role} of the default directory is not in allowed_roles")));
        }
        if !self.dns_resolver.is_empty()
            && self.dns_resolver.rsplit_once(':').is_none_or(|(_, port)| port.parse::<u16>().is_err())
        {
            return Err(Error::field("dns_resolver", "expected HOST:PORT"));
        }
        Ok(())
    }

    pub fn allows_role(&self, role: &str) -> bool {
        self.allowed_roles.iter().any(|allowed| allowed == "*" || allowed == role)
    }
}

/// Returns or changes `config/acme`.
pub(in super::super) async fn serve(call: Call<'_>) -> Result<Response> {
    let mut settings = Settings::load(call.txn).await?;
    if call.request.operation != Operation::Read {
        let (mut fields, was_enabled) = (settings.to_json(), settings.enabled);
        merge_request_fields(&mut fields, call.request)?;
        let is_chosen = call.request.data.get(POLICY).is_some_and(|policy| !policy.is_null());
        if fields["enabled"] == true && !was_enabled && !is_chosen && fields[POLICY] == "sign-verbatim" {
            let text =
                "is needed to enable ACME: `role:NAME`, `forbid`, or `sign-verbatim`, which signs any proven name";
            return Err(Error::field(POLICY, text));
        }
        settings = serde_json::from_value(Value::Object(fields))
            .map_err(|error| Error::invalid(format!("invalid settings: {error}")))?;
        settings.eab_policy.make_ascii_lowercase();
        settings.check(call.txn).await?;
        json::put(call.txn, SETTINGS, &settings);
    }
    Ok(Response::data(json!(settings.to_json())))
}

const POLICY: &str = "default_directory_policy";

const SETTINGS: &str = "acme/settings";
