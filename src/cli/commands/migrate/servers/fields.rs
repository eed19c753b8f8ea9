//! Decides which fields of two objects differ. The products show the same object in different ways: with other empty
//! values, in another order, or with fields that the others lack.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::kinds::{Class, Kind, Shape};
use super::{Data, text};
use holdfast_backend::policy::{PathRule, Policy, name};
use holdfast_base::runtime::UnixTime;
use holdfast_engines::database::redact_url;

/// Fields that say nothing in any object.
const IGNORED: &[&str] =
    &["last_update_time", "merged_from_canonical_ids", "namespace_id", "namespace_path", "plugin_version"];

/// Fields that only qualify a feature of Vault Enterprise. The use of that feature shows in other fields.
const WITHOUT_EFFECT: &[&str] = &["config.allowed_managed_keys", "disable_automated_rotation", "identity_token_ttl"];

/// Fields that the server chooses in any object.
const ASSIGNED: &[&str] = &["created_time", "creation_time", "id", "merged_entity_ids", "updated_time"];

/// Times of which a copy keeps only that they are set.
const EVENTS: &[&str] = &["deletion_time", "revocation_time", "revocation_time_rfc3339"];

/// Objects whose fields the server names. In all others the user does, so they are compared whole, and a report does
/// not show their names.
const NESTED: &[&str] = &[
    "config",
    "connection_details",
    "created_by",
    "deleted_by",
    "keys",
    "last_updated_by",
    "options",
    "user_lockout_config",
    "versions",
];

/// Older names of the fields that begin with `token_`. A server shows them only if a client has used them.
const OLD_TOKEN_FIELDS: &[&str] =
    &["bound_cidrs", "explicit_max_ttl", "max_ttl", "num_uses", "period", "policies", "ttl"];

/// How the new server got its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// From a snapshot, with all ids and times.
    Snapshot,
    /// Through the API.
    Copy,
}

/// The fields of an object in a form that all products share. An empty field is null.
#[derive(Debug)]
pub struct Fields {
    kind: &'static Kind,
    values: BTreeMap<String, Value>,
}

impl Fields {
    pub fn new(kind: &'static Kind, data: &Data, origin: Origin) -> Fields {
        let mut fields = Fields { kind, values: BTreeMap::new() };
        fields.add_all("", data, origin);
        for old_name in OLD_TOKEN_FIELDS {
            let name = format!("token_{old_name}");
            if let Some(unset) = fields.values.get(&name).map(Value::is_null)
                && let Some(value) = fields.values.remove(*old_name)
                && unset
            {
                fields.values.insert(name, value);
            }
        }
        if kind.class == Class::Policy
            && text(data, "name") == name::DEFAULT
            && let Some(rules) = default_policy_rules(text(data, "policy"))
        {
            fields.values.insert("policy".to_string(), rules);
        }
        fields
    }

    /// Returns the names of the fields that differ.
    pub fn differences(&self, other: &Fields) -> Vec<String> {
        let names: BTreeSet<&String> = self.values.keys().chain(other.values.keys()).collect();
        names.into_iter().filter(|name| self.differs(other, name)).cloned().collect()
    }

    /// Returns the names of the fields of this object that `copy` has not kept. An older server lacks some fields, and
    /// those have their defaults in the copy.
    pub fn lost_in(&self, copy: &Fields) -> Vec<String> {
        self.values.keys().filter(|name| self.differs(copy, name)).cloned().collect()
    }

    pub fn is_set(&self, name: &str) -> bool {
        !self.get(name).is_null()
    }

    /// Returns the names of the fields that are neither empty nor have their default.
    pub fn set_names(&self) -> impl Iterator<Item = &str> {
        self.values.keys().map(String::as_str).filter(|name| self.is_set(name))
    }

    fn get(&self, name: &str) -> &Value {
        self.values.get(name).unwrap_or(&Value::Null)
    }

    fn differs(&self, other: &Fields, name: &str) -> bool {
        let is_shown = !self.kind.optional.contains(&name) || (self.is_set(name) && other.is_set(name));
        is_shown && !WITHOUT_EFFECT.contains(&name) && !are_equal(self.get(name), other.get(name))
    }

    fn add_all(&mut self, prefix: &str, data: &Data, origin: Origin) {
        for (name, value) in data {
            if is_ignored(self.kind, name) || (origin == Origin::Copy && is_assigned(self.kind, name)) {
                continue;
            }
            let path = format!("{prefix}{name}");
            let is_version = !prefix.is_empty() && name.parse::<u64>().is_ok();
            match value {
                // A copy cannot tell a destroyed version from one that was removed for its age.
                Value::Object(version) if is_version && origin == Origin::Copy && is_destroyed(version) => {}
                Value::Object(inner) if is_version || NESTED.contains(&name.as_str()) => {
                    self.add_all(&format!("{path}."), inner, origin);
                }
                _ => {
                    let mut value = normalize(name, value);
                    if origin == Origin::Copy && EVENTS.contains(&name.as_str()) && !value.is_null() {
                        value = Value::Bool(true);
                    }
                    let shown = value.as_str().map_or_else(|| value.to_string(), String::from);
                    let is_default = self.kind.defaults.contains(&(path.as_str(), shown.as_str()));
                    self.values.insert(path, if is_default { Value::Null } else { value });
                }
            }
        }
    }
}

/// Returns the body of the write that creates `data`, or that turns `present` into it.
pub fn to_write(kind: &Kind, data: &Data, present: Option<&Data>) -> Data {
    let mut body = Data::new();
    for (name, value) in data {
        if is_ignored(kind, name) || is_assigned(kind, name) || kind.derived.contains(&name.as_str()) {
            continue;
        }
        let new_name = format!("token_{name}");
        let new_value = data.get(&new_name).filter(|_| OLD_TOKEN_FIELDS.contains(&name.as_str()));
        // Null leaves a field as it is.
        let value = match (value, present.and_then(|present| present.get(name))) {
            (Value::Null, Some(Value::Array(_))) => Value::Array(Vec::new()),
            (Value::Null, Some(Value::Object(_))) => Value::Object(Data::new()),
            (Value::Null, _) => continue,
            // Some settings show an empty text that a write refuses.
            (value, Some(present)) if kind.shape == Shape::Single && value == "" && present == "" => continue,
            (value, _) => value.clone(),
        };
        match new_value {
            Some(new_value) if is_empty(new_value) && !is_empty(&value) => drop(body.insert(new_name, value)),
            Some(_) => {}
            None => drop(body.entry(name).or_insert(value)),
        }
    }
    body
}

/// Compares exactly, except that `2.50` equals `2.5`: OpenBao does not keep the form of a fraction.
pub fn are_equal(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Number(one), Value::Number(other)) => {
            let is_fraction = [one, other].iter().any(|number| number.as_str().contains(['.', 'e', 'E']));
            one == other || (is_fraction && one.as_f64().is_some() && one.as_f64() == other.as_f64())
        }
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(one, other)| are_equal(one, other))
        }
        (Value::Object(one), Value::Object(other)) => have_equal_data(one, other),
        _ => one == other,
    }
}

pub fn have_equal_data(one: &Data, other: &Data) -> bool {
    one.len() == other.len() && one.iter().all(|(name, value)| other.get(name).is_some_and(|it| are_equal(value, it)))
}

pub fn is_destroyed(version: &Data) -> bool {
    version.get("destroyed") == Some(&Value::Bool(true))
}

fn is_ignored(kind: &Kind, name: &str) -> bool {
    IGNORED.contains(&name) || kind.ignored.contains(&name)
}

fn is_assigned(kind: &Kind, name: &str) -> bool {
    ASSIGNED.contains(&name) || kind.assigned.contains(&name)
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => matches!(text.trim(), "" | "0s" | "0001-01-01T00:00:00Z"),
        Value::Array(values) => values.is_empty(),
        Value::Object(object) => object.is_empty(),
    }
}

/// Vault shows some passwords that Holdfast hides. It also escapes user names, and strings that are not URLs.
fn normalize_connection(text: &str) -> String {
    let decode = |text: &str| percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned();
    if text.contains("://") { decode(&redact_url(text)) } else { redact_url(&decode(text)) }
}

fn normalize(name: &str, value: &Value) -> Value {
    let is_time = name.contains("_time") || matches!(name, "expiration" | "last_renewal");
    match value {
        _ if is_empty(value) => Value::Null,
        Value::String(text) if matches!(name, "groups" | "usage") => {
            text.split(',').collect::<BTreeSet<_>>().into_iter().collect()
        }
        // The products keep different fractions of a second, and show different time zones.
        Value::String(text) if is_time => {
            UnixTime::parse_rfc3339(text).map_or_else(|| value.clone(), |time| Value::from(time.seconds()))
        }
        Value::String(text) if name == "connection_url" => Value::from(normalize_connection(text)),
        Value::String(text) if name.ends_with("cidrs") => Value::from(text.trim_end_matches("/32")),
        Value::String(text) if name.ends_with("_key") || text.starts_with("-----BEGIN") => Value::from(text.trim()),
        Value::Array(values) => {
            let mut values: Vec<Value> = values.iter().map(|value| normalize(name, value)).collect();
            if !name.ends_with("statements") && !name.ends_with("chain") {
                values.sort_by_cached_key(Value::to_string);
            }
            Value::Array(values)
        }
        _ => value.clone(),
    }
}

/// Returns the rules of the policy `default`, which each product words differently. Two of their rules say nothing:
/// `sys/control-group/request` needs no rule here, and `sys/renew` is an older name of `sys/leases/renew`.
fn default_policy_rules(text: &str) -> Option<Value> {
    let says_nothing = |rule: &PathRule| {
        matches!(rule.path.as_str(), "sys/control-group/request" | "sys/renew")
            && rule.capabilities.names() == ["update"]
    };
    let rules = Policy::parse(name::DEFAULT, text).ok()?.rules;
    let rules: BTreeSet<String> =
        rules.iter().filter(|rule| !says_nothing(rule)).map(|rule| format!("{rule:?}")).collect();
    Some(rules.into_iter().collect())
}
