//! Limits that a policy sets for the parameters and the wrapping of a request.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Map, Value};

use super::blanks::meaning_of_blank;
use super::capability::Capability;
use super::control_group::Factor;
use super::lists::ListRules;
use super::parameter_values::ValueMatcher;
use super::synonyms::names_of_field;
use crate::logical::Operation;
use crate::logical::route::{Field, FieldKind};
use crate::logical::snapshot::{DRY_RUN, FORCE, OVERWRITE, READ_PARAMETER, read_parameter};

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
    /// A request that one of these controls is refused, until `Acl::with_approval` removes it.
    pub factors: Vec<Factor>,
}

impl Parameters {
    /// Returns whether a limit has the name of this parameter.
    pub(super) fn names(&self, name: &str) -> bool {
        self.allowed.contains_key(name) || self.denied.contains_key(name) || self.required.iter().any(|it| it == name)
    }

    pub fn is_empty(&self) -> bool {
        *self == Parameters::default()
    }

    /// Checks a request. The limits of parameters apply to creates, updates, patches and reads, those of wrapping to
    /// all requests.
    pub fn permit(&self, operation: Operation, data: &Map<String, Value>, wrap_ttl: Option<Duration>) -> bool {
        self.permit_fields(operation, data, wrap_ttl, &[])
    }

    /// Like [`Parameters::permit`], and reads the values as an endpoint with these fields does.
    pub fn permit_fields(
        &self,
        operation: Operation,
        data: &Map<String, Value>,
        wrap_ttl: Option<Duration>,
        fields: &[Field],
    ) -> bool {
        !self.controls(operation) && self.permit_once_approved(operation, data, wrap_ttl, fields)
    }

    pub(super) fn controls(&self, operation: Operation) -> bool {
        Capability::for_operation(operation).is_some_and(|needed| self.controls_capability(needed))
    }

    pub(super) fn controls_capability(&self, capability: Capability) -> bool {
        self.factors.iter().any(|factor| factor.controls(capability))
    }

    pub(super) fn permit_once_approved(
        &self,
        operation: Operation,
        data: &Map<String, Value>,
        wrap_ttl: Option<Duration>,
        fields: &[Field],
    ) -> bool {
        self.permits_wrapping(wrap_ttl)
            && match operation {
                Operation::Create | Operation::Update | Operation::Patch | Operation::Read => {
                    self.missing_parameter(data, fields).is_none() && self.refused_parameter(data, fields).is_none()
                }
                Operation::List | Operation::Scan => {
                    self.lists.permits(data, self.required.contains("limit"))
                        && read_parameter(data).is_none_or(|id| self.permits_snapshot(id))
                }
                Operation::Delete | Operation::Help => true,
            }
    }

    /// The id of a loaded snapshot is the only parameter whose limits apply to lists too.
    pub(super) fn permits_snapshot(&self, id: &Value) -> bool {
        self.permits_value(&mut ValueMatcher::new(), READ_PARAMETER, id, &[]) == Some(true)
    }

    /// Returns a field of the object that these limits restrict. A recovery would write it without a check, because the
    /// values come from the snapshot.
    pub(super) fn restricted_content(&self) -> Option<&String> {
        let allowed = self.allowed.keys().filter(|name| *name != ANY);
        let mut names = allowed.chain(self.denied.keys()).chain(&self.required);
        names.find(|name| ![READ_PARAMETER, DRY_RUN, FORCE, OVERWRITE].contains(&name.as_str()))
    }

    pub(super) fn permits_wrapping(&self, wrap_ttl: Option<Duration>) -> bool {
        let wrapped = wrap_ttl.filter(|ttl| !ttl.is_zero());
        self.min_wrapping_ttl.is_none_or(|min| wrapped.is_some_and(|ttl| ttl >= min))
            && self.max_wrapping_ttl.is_none_or(|max| wrapped.is_some_and(|ttl| ttl <= max))
    }

    pub(super) fn missing_parameter(&self, data: &Map<String, Value>, fields: &[Field]) -> Option<&String> {
        // The endpoint would use its default instead, which the rule on the values has not seen.
        let is_ignored = |field: &Field, value: &Value| match field.kind {
            FieldKind::Any => false,
            FieldKind::Integer | FieldKind::Duration => value.is_null() || value == "",
            _ => value.is_null(),
        };
        // Engines compare names exactly: an engine that needs `owner` ignores `OWNER`.
        self.required.iter().find(|wanted| {
            data.get(*wanted)
                .is_none_or(|value| fields.iter().any(|field| field.name == *wanted && is_ignored(field, value)))
        })
    }

    /// Returns the first parameter that is refused, or at which the budget of the check ends.
    pub(super) fn refused_parameter<'a>(&self, data: &'a Map<String, Value>, fields: &[Field]) -> Option<&'a String> {
        let mut matcher = ValueMatcher::new();
        let refused = data
            .iter()
            .find(|(name, value)| self.permits_value(&mut matcher, &name.to_lowercase(), value, fields) != Some(true));
        refused.map(|(name, _)| name)
    }

    fn permits_value(&self, matcher: &mut ValueMatcher, name: &str, value: &Value, fields: &[Field]) -> Option<bool> {
        let is_named = self.allowed.contains_key(name);
        if self.denied.contains_key(ANY) || !(is_named || self.allowed.is_empty() || self.allowed.contains_key(ANY)) {
            return Some(false);
        }
        let field = fields.iter().find(|field| field.name == name);
        let default = field.filter(|field| field.kind == FieldKind::Text && value == "").and_then(|field| {
            field
                .default_as_json()
                .or_else(|| field.values.first().filter(|_| field.takes_blank).map(|it| (*it).into()))
        });
        let meant = default.or_else(|| meaning_of_blank(field?, value, fields));
        // A rule may forbid one name of a field in order to limit the values under the other name.
        let has_own_limit = is_named || self.denied.contains_key(name);
        for key in names_of_field(name, fields) {
            let is_denied = match self.denied.get(key) {
                Some(listed) if listed.is_empty() => key == name || !has_own_limit,
                Some(listed) => {
                    matcher.is_denied(listed, value, field)?
                        || meant.as_ref().map_or(Some(false), |meant| matcher.is_denied(listed, meant, field))?
                }
                None => false,
            };
            let is_allowed = match self.allowed.get(key).filter(|_| key == name || !is_named) {
                Some(listed) if !listed.is_empty() => matcher.is_allowed(listed, value, field)?,
                _ => true,
            };
            if is_denied || !is_allowed {
                return Some(false);
            }
        }
        Some(true)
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
        self.factors.extend_from_slice(&other.factors);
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

const ANY: &str = "*";
