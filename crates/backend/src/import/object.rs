//! JSON objects as Vault and OpenBao store them. An absent field, `null` and an empty value mean the same. A field of
//! another type is an error, because it may be a restriction.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};

use super::{ImportError, ImportResult, decompress};
use holdfast_base::cidr::Cidr;
use holdfast_base::runtime::UnixTime;

/// Longest integer: the modulus of an RSA key with 16,384 bits has 4,933 digits.
const INTEGER_DIGITS_MAX: usize = 5_000;

/// A stored JSON object. Its numbers keep all their digits.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Object(pub Map<String, Value>);

/// Shows no value, because values are secrets.
impl std::fmt::Debug for Object {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl Object {
    /// Parses a record, which may be compressed.
    pub fn parse(bytes: &[u8]) -> ImportResult<Object> {
        match serde_json::from_slice::<Value>(&decompress(bytes)?) {
            Ok(Value::Object(fields)) => Ok(Object(fields)),
            Ok(Value::Null) => Ok(Object::default()),
            _ => Err(ImportError::unusable("the record is not a JSON object")),
        }
    }

    /// Returns a field, unless it is absent or `null`.
    pub fn value(&self, name: &str) -> Option<&Value> {
        self.0.get(name).filter(|value| !value.is_null())
    }

    /// Returns whether a field has another value than the empty one of its type.
    pub fn is_set(&self, name: &str) -> bool {
        match self.value(name) {
            None | Some(Value::Null) => false,
            Some(Value::Bool(flag)) => *flag,
            Some(Value::Number(number)) => number.as_i64() != Some(0),
            Some(Value::String(text)) => !text.is_empty(),
            Some(Value::Array(items)) => !items.is_empty(),
            Some(Value::Object(fields)) => !fields.is_empty(),
        }
    }

    pub fn text(&self, name: &str) -> ImportResult<String> {
        self.read(name, "text", |value| value.as_str().map(str::to_string))
    }

    pub fn flag(&self, name: &str) -> ImportResult<bool> {
        self.read(name, "true or false", Value::as_bool)
    }

    pub fn integer(&self, name: &str) -> ImportResult<i64> {
        self.read(name, "an integer", Value::as_i64)
    }

    /// Reads an integer that is not negative and fits into `T`.
    pub fn unsigned<T: TryFrom<u64> + Default>(&self, name: &str) -> ImportResult<T> {
        self.read(name, "an integer in its range", |value| T::try_from(value.as_u64()?).ok())
    }

    /// Reads an integer of any size as big-endian bytes; empty if the field is absent.
    pub fn big_integer(&self, name: &str) -> ImportResult<Vec<u8>> {
        self.read(name, "an integer", big_endian)
    }

    /// Reads nanoseconds, or a text such as `24h0m0s`.
    pub fn duration(&self, name: &str) -> ImportResult<Duration> {
        self.read(name, "a duration", |value| match value {
            Value::String(text) if text.is_empty() => Some(Duration::ZERO),
            Value::String(text) => holdfast_base::duration::parse(text),
            number => number.as_u64().map(Duration::from_nanos),
        })
    }

    /// Reads RFC 3339; `None` for the zero time of Go. A time after the year 2262 becomes the latest possible one.
    pub fn time(&self, name: &str) -> ImportResult<Option<UnixTime>> {
        self.read(name, "a time", |value| match value.as_str()? {
            text if text.is_empty() || text.starts_with("0001-01-01T") => Some(None),
            text => {
                let nanos = text.parse::<jiff::Timestamp>().ok()?.as_nanosecond();
                Some(Some(UnixTime(i64::try_from(nanos).unwrap_or(if nanos < 0 { 0 } else { i64::MAX }))))
            }
        })
    }

    /// Reads base64.
    pub fn bytes(&self, name: &str) -> ImportResult<Vec<u8>> {
        self.read(name, "base64", |value| STANDARD.decode(value.as_str()?).ok())
    }

    pub fn list(&self, name: &str) -> ImportResult<Vec<String>> {
        let text = |item: &Value| item.as_str().map(str::to_string);
        self.read(name, "a list of texts", |value| value.as_array()?.iter().map(text).collect())
    }

    pub fn cidrs(&self, name: &str) -> ImportResult<Vec<Cidr>> {
        let block = |item: &Value| Cidr::parse(item.as_str()?).ok();
        self.read(name, "a list of address blocks", |value| value.as_array()?.iter().map(block).collect())
    }

    pub fn text_map(&self, name: &str) -> ImportResult<BTreeMap<String, String>> {
        let pair = |(key, value): (&String, &Value)| Some((key.clone(), value.as_str()?.to_string()));
        self.read(name, "a map of texts", |value| value.as_object()?.iter().map(pair).collect())
    }

    pub fn object(&self, name: &str) -> ImportResult<Object> {
        self.read(name, "an object", to_object)
    }

    pub fn objects(&self, name: &str) -> ImportResult<Vec<Object>> {
        self.read(name, "a list of objects", |value| value.as_array()?.iter().map(to_object).collect())
    }

    pub(crate) fn read<T: Default>(
        &self,
        name: &str,
        expected: &str,
        convert: impl FnOnce(&Value) -> Option<T>,
    ) -> ImportResult<T> {
        match self.value(name) {
            None => Ok(T::default()),
            Some(value) => {
                convert(value).ok_or_else(|| ImportError::unusable(format!("the field {name:?} is not {expected}")))
            }
        }
    }
}

fn to_object(value: &Value) -> Option<Object> {
    match value {
        Value::Null => Some(Object::default()),
        value => value.as_object().cloned().map(Object),
    }
}

fn big_endian(value: &Value) -> Option<Vec<u8>> {
    let digits = value.as_number().map(ToString::to_string).filter(|digits| digits.len() <= INTEGER_DIGITS_MAX)?;
    Some(num_bigint::BigUint::parse_bytes(digits.as_bytes(), 10)?.to_bytes_be())
}
