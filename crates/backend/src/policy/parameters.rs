//! Limits that a policy sets for the parameters and the wrapping of a request.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Map, Value};

use super::lists::ListRules;
use crate::logical::Operation;

/// The limits of one path. The names of parameters are compared in lower case, except that a client has to send a
/// required name exactly as written.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Parameters {
    /// If not empty, a request may have only these parameters, with one of these values. An empty list allows any
    /// value; the value `*` allows only `*` itself. The name `*` allows all other parameters.
    pub allowed: BTreeMap<String, Vec<Value>>,
    /// A request may not have these parameters with one of these values. An empty list or the value `*` means any
    /// value; the name `*` means all parameters.
    pub denied: BTreeMap<String, Vec<Value>>,
    /// A request must have these parameters.
    pub required: BTreeSet<String>,
    /// The answer must be wrapped for at least this long.
    pub min_wrapping_ttl: Option<Duration>,
    /// The answer must be wrapped for at most this long.
    pub max_wrapping_ttl: Option<Duration>,
    pub lists: ListRules,
}

impl Parameters {
    pub fn is_empty(&self) -> bool {
        *self == Parameters::default()
    }

    /// Checks a request. The limits of parameters apply to creates, updates, patches and reads, those of wrapping to
    /// all requests.
    pub fn permit(&self, operation: Operation, data: &Map<String, Value>, wrap_ttl: Option<Duration>) -> bool {
        self.permits_wrapping(wrap_ttl)
            && match operation {
                Operation::Create | Operation::Update | Operation::Patch | Operation::Read => self.permits_data(data),
                Operation::List | Operation::Scan => self.lists.permits(data, self.required.contains("limit")),
                Operation::Delete | Operation::Help => true,
            }
    }

    fn permits_wrapping(&self, wrap_ttl: Option<Duration>) -> bool {
        let wrapped = wrap_ttl.filter(|ttl| !ttl.is_zero());
        self.min_wrapping_ttl.is_none_or(|min| wrapped.is_some_and(|ttl| ttl >= min))
            && self.max_wrapping_ttl.is_none_or(|max| wrapped.is_some_and(|ttl| ttl <= max))
    }

    fn permits_data(&self, data: &Map<String, Value>) -> bool {
        // Engines compare names exactly: an engine that needs `owner` ignores `OWNER`.
        if !self.required.iter().all(|wanted| data.contains_key(wanted)) {
            return false;
        }
        let given: Vec<(String, &Value)> = data.iter().map(|(name, value)| (name.to_lowercase(), value)).collect();
        if self.denied.contains_key(ANY) && !given.is_empty() {
            return false;
        }
        given.iter().all(|(name, value)| {
            let denied = self
                .denied
                .get(name)
                .is_some_and(|values| values.is_empty() || values.iter().any(|v| matches_loosely(v, value)));
            let allowed = self.allowed.is_empty()
                || match self.allowed.get(name) {
                    Some(values) => values.is_empty() || values.iter().any(|v| matches_value(v, value)),
                    None => self.allowed.contains_key(ANY),
                };
            allowed && !denied
        })
    }

    /// Merges the limits of another policy on the same path, as Vault does: lists of values are joined, an empty list
    /// (any value) replaces the other list, and the smaller wrapping limit applies.
    pub fn merge(&mut self, other: &Parameters) {
        merge_values(&mut self.allowed, &other.allowed);
        merge_values(&mut self.denied, &other.denied);
        self.required.extend(other.required.iter().cloned());
        self.min_wrapping_ttl = min_limit(self.min_wrapping_ttl, other.min_wrapping_ttl);
        self.max_wrapping_ttl = min_limit(self.max_wrapping_ttl, other.max_wrapping_ttl);
        self.lists.merge(&other.lists);
    }
}

fn merge_values(into: &mut BTreeMap<String, Vec<Value>>, from: &BTreeMap<String, Vec<Value>>) {
    for (name, values) in from {
        match into.get_mut(name) {
            None => {
                into.insert(name.clone(), values.clone());
            }
            Some(existing) if existing.is_empty() || values.is_empty() => existing.clear(),
            Some(existing) => existing.extend(values.iter().cloned()),
        }
    }
}

fn min_limit(a: Option<Duration>, b: Option<Duration>) -> Option<Duration> {
    match (a, b) {
        (Some(a), Some(b)) => Some(a.min(b)),
        (a, b) => a.or(b),
    }
}

/// Compares a parameter's value with a listed one. A listed string may begin or end with `*`; `*` alone matches only
/// itself.
fn matches_value(listed: &Value, given: &Value) -> bool {
    match (listed, given) {
        (Value::String(listed), Value::String(given)) if listed != ANY => matches_glob(listed, given),
        _ => listed == given,
    }
}

/// Like [`matches_value`], but also matches other spellings that an engine would read as the same value: a number or boolean
/// as text, `1` for true, one element of a list, other case, extra spaces. Otherwise a client could send a denied value
/// in another spelling. `*` matches any value, since a policy that denies `*` hardly means that one character.
fn matches_loosely(listed: &Value, given: &Value) -> bool {
    let plain = |text: &str| text.trim().to_lowercase();
    let flag = |value: &Value| scalar_to_string(value).and_then(|text| crate::flag::parse(&text));
    let is_flag =
        |value: &Value| scalar_to_string(value).is_some_and(|text| ["true", "false"].contains(&&*plain(&text)));
    listed == ANY
        || matches_value(listed, given)
        || is_flag(listed) && flag(listed) == flag(given)
        || match (scalar_to_string(listed), scalar_to_string(given), given) {
            (_, _, Value::Array(given)) => given.iter().any(|one| matches_loosely(listed, one)),
            (Some(listed), Some(given), _) => {
                let listed = plain(&listed);
                matches_glob(&listed, &plain(&given)) || given.split(',').any(|one| matches_glob(&listed, &plain(one)))
            }
            _ => false,
        }
}

fn scalar_to_string(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        Value::Bool(flag) => Some(flag.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

fn matches_glob(pattern: &str, text: &str) -> bool {
    match (pattern.strip_prefix('*'), pattern.strip_suffix('*')) {
        (Some(rest), Some(_)) => text.contains(rest.strip_suffix('*').unwrap_or(rest)),
        (Some(end), None) => text.ends_with(end),
        (None, Some(start)) => text.starts_with(start),
        (None, None) => pattern == text,
    }
}

const ANY: &str = "*";
