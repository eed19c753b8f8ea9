//! The `token_*` fields that the roles and users of all auth methods have in common.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::RenewalLimits;
use crate::logical::metadata::check_metadata;
use crate::logical::route::{Field, FieldKind};
use crate::logical::{Error, Request, Result};
use crate::policy::name::{normalize_in_order, trim_list};
use crate::token::role::TokenType;
use holdfast_base::cidr::{self, Cidr};

/// Settings for the tokens of logins. They are stored in the record of the role or user, so new fields need a default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TokenParams {
    /// Address blocks from which the token can be used; empty for no limit.
    pub bound_cidrs: Vec<Cidr>,
    /// Maximum TTL of the token, including all renewals; 0 for no maximum.
    pub explicit_max_ttl: Duration,
    /// Maximum TTL of the token; 0 for the mount's maximum.
    pub max_ttl: Duration,
    /// Whether the token is created without the policy `default`.
    pub no_default_policy: bool,
    /// Number of requests that the token allows; 0 for no limit.
    pub num_uses: u64,
    /// TTL after each renewal, which makes endless renewals possible; 0 for no period.
    pub period: Duration,
    /// Names as they were written. A login converts them to lower case.
    pub policies: Vec<String>,
    /// Whether the token can only be used from the address of its login.
    pub strictly_bind_ip: bool,
    /// TTL of the token until its first renewal; 0 for the mount's default.
    pub ttl: Duration,
    /// Type of the token; `None` for the type that the mount sets.
    pub kind: Option<TokenType>,
    /// Older names by which settings were last written, without `token_`. Reads return these settings by both names.
    pub older: Vec<String>,
    /// Custom metadata of the alias that the first login of a caller creates.
    pub alias_metadata: BTreeMap<String, String>,
}

/// The `token_*` fields for the endpoints of auth methods.
pub const FIELDS: [Field; 11] = [
    Field::new(
        "token_bound_cidrs",
        FieldKind::List,
        "Address blocks from which the token can be used; empty for no limit.",
    ),
    Field::new(
        "token_explicit_max_ttl",
        FieldKind::Duration,
        "Maximum TTL of the token, including all renewals; 0 for no maximum.",
    ),
    Field::new("token_max_ttl", FieldKind::Duration, "Maximum TTL of the token; 0 for the mount's maximum."),
    Field::new("token_no_default_policy", FieldKind::Flag, "Whether to omit the policy `default`."),
    Field::new("token_num_uses", FieldKind::Integer, "Number of requests that the token allows; 0 for no limit."),
    Field::new(
        "token_period",
        FieldKind::Duration,
        "TTL after each renewal. A token with a period can be renewed forever.",
    ),
    Field::new("token_policies", FieldKind::List, "Policies of the token.").main().names_from("/sys/policies/acl"),
    Field::new(
        "token_ttl",
        FieldKind::Duration,
        "TTL of the token until its first renewal; 0 for the mount's default.",
    )
    .main(),
    Field::new("token_type", FieldKind::Text, "Type of the token; `default` for the type that the mount sets.")
        .one_of(&["default", "service", "batch", "default-service", "default-batch"])
        .or_blank()
        .refused_with("invalid 'token_type' value")
        .defaults_to("default"),
    Field::new(
        "token_strictly_bind_ip",
        FieldKind::Flag,
        "Whether the token can only be used from the address of its login.",
    ),
    Field::new(
        "alias_metadata",
        FieldKind::Map,
        "`custom_metadata` of the alias that the first login of a caller creates. Policy templates can use it.",
    ),
];

/// Fields that most auth methods also accept without the prefix `token_`.
pub const OLDER: [&str; 6] = ["bound_cidrs", "max_ttl", "num_uses", "period", "policies", "ttl"];

/// The fields with the names of [`OLDER`], in the same order.
pub const OLDER_FIELDS: [Field; 6] = [
    Field::new("bound_cidrs", FieldKind::List, "The older name of token_bound_cidrs.").deprecated(),
    Field::new("max_ttl", FieldKind::Duration, "The older name of token_max_ttl.").deprecated(),
    Field::new("num_uses", FieldKind::Integer, "The older name of token_num_uses.").deprecated(),
    Field::new("period", FieldKind::Duration, "The older name of token_period.").deprecated(),
    Field::new("policies", FieldKind::List, "The older name of token_policies.").deprecated(),
    Field::new("ttl", FieldKind::Duration, "The older name of token_ttl.").deprecated(),
];

impl TokenParams {
    /// Returns the limits for the renewal of a token with these settings.
    pub fn renewal_limits(&self) -> RenewalLimits {
        RenewalLimits { ttl: self.ttl, max_ttl: self.max_ttl, period: self.period, ..RenewalLimits::default() }
    }

    /// Like [`TokenParams::apply_fields`], but also accepts the names without `token_`. They are from before 2020, and many
    /// guides still use them. If a request has both names, the newer one counts.
    ///
    /// # Errors
    /// See [`TokenParams::apply_fields`].
    pub fn apply_fields_with_legacy_names(&mut self, request: &Request, older: &[&str]) -> Result<()> {
        let mut request = request.with_only_fields(&[&FIELDS.map(|field| field.name)[..], older].concat());
        let has_only_older_policies = !request.data.contains_key("token_policies")
            && request.data.get("policies").is_some_and(|value| !value.is_null());
        for name in older {
            let newer = format!("token_{name}");
            let given = request.data.get(*name).filter(|value| !value.is_null()).cloned();
            if given.is_some() || request.data.contains_key(&newer) {
                self.older.retain(|known| known != name);
            }
            if let Some(value) = given {
                self.older.push((*name).to_string());
                request.data.entry(newer).or_insert(value);
            }
        }
        self.apply_fields(&request)?;
        // Vault keeps capitals only under the newer name.
        if has_only_older_policies {
            self.policies = normalize_in_order(&self.policies);
        }
        Ok(())
    }

    /// Changes the settings that the request contains.
    ///
    /// # Errors
    /// If a field is malformed, or if the settings contradict each other.
    pub fn apply_fields(&mut self, request: &Request) -> Result<()> {
        if let Some(given) = request.cidrs("token_bound_cidrs")? {
            self.bound_cidrs = given;
        }
        for (field, duration) in [
            ("token_explicit_max_ttl", &mut self.explicit_max_ttl),
            ("token_max_ttl", &mut self.max_ttl),
            ("token_period", &mut self.period),
            ("token_ttl", &mut self.ttl),
        ] {
            *duration = request.duration(field)?.unwrap_or(*duration);
        }
        for (field, own) in [
            ("token_no_default_policy", &mut self.no_default_policy),
            ("token_strictly_bind_ip", &mut self.strictly_bind_ip),
        ] {
            *own = request.flag(field)?.unwrap_or(*own);
        }
        if let Some(metadata) = request.text_map("alias_metadata")? {
            check_metadata("alias_metadata", &metadata)?;
            self.alias_metadata = metadata;
        }
        if let Some(uses) = request.integer("token_num_uses")? {
            self.num_uses = u64::try_from(uses).map_err(|_| Error::invalid("'token_num_uses' cannot be negative"))?;
        }
        if let Some(policies) = request.list("token_policies")? {
            self.policies = trim_list(&policies);
        }
        if let Some(name) = request.text("token_type")? {
            self.kind = TokenType::parse(&name);
        }
        self.check()
    }

    fn check(&self) -> Result<()> {
        if !self.max_ttl.is_zero() && self.ttl > self.max_ttl {
            return Err(Error::invalid("'token_ttl' cannot be greater than 'token_max_ttl'"));
        }
        let is_batch = matches!(self.kind, Some(TokenType::Batch | TokenType::DefaultBatch));
        if is_batch && !self.period.is_zero() {
            return Err(Error::invalid(
                "'token_type' cannot be 'batch' or 'default_batch' when set to generate periodic tokens",
            ));
        }
        if is_batch && self.num_uses != 0 {
            return Err(Error::invalid(
                "'token_type' cannot be 'batch' or 'default_batch' when set to generate tokens with limited use count",
            ));
        }
        Ok(())
    }

    /// Adds the fields to the answer for a role or user.
    pub fn add_to_json(&self, data: &mut Map<String, Value>) {
        data.insert("token_bound_cidrs".into(), json!(cidr::to_strings(&self.bound_cidrs)));
        for (name, duration) in [
            ("token_explicit_max_ttl", self.explicit_max_ttl),
            ("token_max_ttl", self.max_ttl),
            ("token_period", self.period),
            ("token_ttl", self.ttl),
        ] {
            data.insert(name.into(), json!(duration.as_secs()));
        }
        data.insert("token_no_default_policy".into(), json!(self.no_default_policy));
        data.insert("token_num_uses".into(), json!(self.num_uses));
        data.insert("token_policies".into(), json!(self.policies));
        data.insert("token_strictly_bind_ip".into(), json!(self.strictly_bind_ip));
        data.insert("token_type".into(), json!(self.kind.map_or("default", TokenType::name)));
        if !self.alias_metadata.is_empty() {
            data.insert("alias_metadata".into(), json!(self.alias_metadata));
        }
        for name in &self.older {
            let value = data.get(&format!("token_{name}")).cloned().unwrap_or_default();
            if value != json!([]) && value != json!(0) {
                data.insert(name.clone(), value);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logical::Operation::Update;
    use crate::testing::request;

    #[test]
    fn alias_metadata_has_the_limits_of_other_metadata() {
        let take = |metadata: Value| {
            TokenParams::default().apply_fields(&request(Update, "", json!({ "alias_metadata": metadata })))
        };
        assert_eq!(take(json!({ "team": "a".repeat(512) })), Ok(()));
        let many: Map<String, Value> = (0..65).map(|number| (number.to_string(), json!("a"))).collect();
        for unfit in [json!({ "team": "a".repeat(513) }), json!({ "a".repeat(129): "a" }), Value::Object(many)] {
            let refused = take(unfit).unwrap_err().to_string();
            assert!(refused.starts_with("alias_metadata"), "{refused}");
        }
    }
}
