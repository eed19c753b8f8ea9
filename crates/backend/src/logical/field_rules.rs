//! The rules that a row states for one field: whether it is required, its allowed values, and its default.

use serde_json::Value;

use super::route::{Field, FieldKind};
use super::{Error, Request, Result};

impl Field {
    /// Returns the default with the type that the field has in requests; `None` if there is none of this type.
    pub fn default_as_json(&self) -> Option<Value> {
        let text = self.default?;
        match self.kind {
            FieldKind::Text => Some(Value::from(text)),
            FieldKind::Duration => holdfast_base::duration::parse(text).map(|_| Value::from(text)),
            FieldKind::Integer => text.parse::<i64>().ok().map(Value::from),
            FieldKind::Flag => text.parse::<bool>().ok().map(Value::from),
            FieldKind::List => Some(Value::Array(text.split(',').map(Value::from).collect())),
            FieldKind::Map | FieldKind::Moment | FieldKind::Any => None,
        }
    }

    /// Returns the default that the function gets. It stores a field without an effect as the client sent it.
    pub(crate) fn applied_default(&self) -> Option<&'static str> {
        self.default.filter(|_| self.no_effect.is_none())
    }

    /// # Errors
    /// 400 if the request lacks this required field, or gives it `null` or an empty value.
    pub(super) fn check_present(&self, request: &Request) -> Result<()> {
        let is_missing = match (self.kind, request.data.get(self.name)) {
            (_, None) => true,
            (FieldKind::Any, _) => false,
            (FieldKind::List, _) => request.list(self.name)?.is_none_or(|list| list.is_empty()),
            (_, Some(value)) => value.is_null() || value == "" && self.kind != FieldKind::Flag,
        };
        if is_missing { Err(self.missing_error()) } else { Ok(()) }
    }

    /// Returns the value without its blank space, if [`Field::trimmed`] changes it.
    pub(crate) fn trim(&self, given: &Value) -> Option<Value> {
        match given {
            _ if !self.is_trimmed => None,
            Value::String(text) => Some(text.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}'))
                .filter(|id| id.len() < text.len())
                .map(Value::from),
            Value::Array(items) if items.iter().any(|item| self.trim(item).is_some()) => {
                Some(items.iter().map(|item| self.trim(item).unwrap_or_else(|| item.clone())).collect())
            }
            _ => None,
        }
    }

    pub fn missing_error(&self) -> Error {
        self.missing.map_or_else(|| missing_error(self.name), Error::invalid)
    }

    /// # Errors
    /// 400 if the request gives this field a value that it does not list.
    pub(super) fn check_value(&self, request: &Request) -> Result<()> {
        let given = match self.kind {
            FieldKind::List => request.list(self.name)?.unwrap_or_default(),
            _ => Vec::from_iter(request.text(self.name)?),
        };
        let is_allowed = |text: &str| {
            let is_same = |listed: &&str| *listed == text || self.takes_any_case && listed.eq_ignore_ascii_case(text);
            self.values.iter().any(is_same) || self.takes_blank && text.is_empty()
        };
        given.iter().find(|text| !is_allowed(text)).map_or(Ok(()), |text| Err(self.value_error(text)))
    }

    /// Returns the refusal of a value that the field does not list.
    pub fn value_error(&self, value: &str) -> Error {
        match (self.refusal, self.values) {
            (Some(text), _) if text.contains("{:?}") => Error::invalid(text.replace("{:?}", &format!("{value:?}"))),
            (Some(text), _) => Error::invalid(text.replace("{}", value)),
            (None, [others @ .., last]) if !others.is_empty() => {
                Error::field(self.name, &format!("expected {} or {last}", others.join(", ")))
            }
            (None, only) => Error::field(self.name, &format!("expected {}", only.concat())),
        }
    }
}

pub(super) fn missing_error(field: &str) -> Error {
    Error::invalid(format!("missing {field}"))
}
