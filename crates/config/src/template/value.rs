//! Values of templates. Their kinds are those of Go, because printing, truth and comparison depend on the kind.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use serde_json::Value as Json;

/// Maximum nesting of lists and maps. Dropping a deeper value would overflow the stack.
pub(super) const DEPTH_MAX: usize = 100;

/// Contents of a map.
pub(super) type Map = BTreeMap<String, Value>;

/// A value, which is cheap to clone.
#[derive(Clone)]
pub enum Value {
    /// `nil` or a JSON null.
    Nil,
    /// The key that a map lacks. Tests take it for `nil`, but it cannot be printed or passed to other functions.
    Absent(Arc<str>),
    /// `true` or `false`.
    Bool(bool),
    /// A whole number from a template or a function.
    Int(i64),
    /// A number with a fraction, from a template or a function.
    Float(f64),
    /// A number from a response of the server, as written there. Go treats it as a text that can be read as a number.
    Number(Arc<str>),
    Text(Arc<str>),
    /// Bytes that are not UTF-8, such as a decoded keystore.
    Bytes(Bytes),
    /// A list, which `range` goes through.
    List(Arc<Vec<Value>>),
    /// A map, ordered by key.
    Map(Arc<BTreeMap<String, Value>>),
    /// A response of the server, with known fields.
    Record(Arc<Record>),
    /// The template's scratchpad, which `scratch` returns.
    Scratch,
}

/// A value with a fixed set of fields.
pub struct Record {
    /// Name in errors.
    pub name: &'static str,
    /// Fields, in the order in which they are printed.
    pub fields: Vec<(&'static str, Value)>,
}

impl Record {
    /// Returns a field. As with Go's methods of these names, the field `String` is what an action prints, and
    /// `MarshalJSON` is the record's form in JSON.
    pub(super) fn field(&self, name: &str) -> Option<&Value> {
        self.fields.iter().find(|(known, _)| *known == name).map(|(_, value)| value)
    }
}

/// Shows only the kind, because values may be secret.
impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind())
    }
}

impl Value {
    /// Creates a text, or binary data if the bytes are not UTF-8.
    pub fn of_bytes(bytes: Vec<u8>) -> Value {
        match String::from_utf8(bytes) {
            Ok(text) => Value::from(text),
            Err(error) => Value::Bytes(error.into_bytes().into()),
        }
    }

    pub(super) fn record(name: &'static str, fields: Vec<(&'static str, Value)>) -> Value {
        Value::Record(Arc::new(Record { name, fields }))
    }

    /// Converts a part of a server's response.
    pub fn from_response(json: &Json) -> Value {
        Value::from_json(json, &|number| Value::Number(number.to_string().into()))
    }

    /// Converts a document that a function parsed. Its numbers can be used in calculations.
    pub fn of_document(json: &Json) -> Value {
        Value::from_json(json, &|number| Value::Float(number.as_f64().unwrap_or_default()))
    }

    pub(super) fn from_json(json: &Json, number: &dyn Fn(&serde_json::Number) -> Value) -> Value {
        match json {
            Json::Null => Value::Nil,
            Json::Bool(truth) => Value::Bool(*truth),
            Json::Number(written) => number(written),
            Json::String(text) => text.as_str().into(),
            Json::Array(values) => values.iter().map(|value| Value::from_json(value, number)).collect(),
            Json::Object(map) => {
                map.iter().map(|(key, value)| (key.clone(), Value::from_json(value, number))).collect()
            }
        }
    }

    pub(super) fn is_nil(&self) -> bool {
        matches!(self, Value::Nil | Value::Absent(_))
    }

    /// Refuses an absent key, which must not become a part of the output.
    pub(super) fn check_present(&self) -> Result<(), String> {
        match self {
            Value::Absent(key) => Err(format!("there is no key {key:?}")),
            _ => Ok(()),
        }
    }

    /// Formats the value as `%v` does.
    pub fn to_text(&self) -> String {
        let mut out = Vec::new();
        super::print::write_value(self, &mut out);
        String::from_utf8_lossy(&out).into_owned()
    }

    /// Returns the name of the kind, for errors.
    pub fn kind(&self) -> &'static str {
        match self {
            Value::Nil | Value::Absent(_) => "nothing",
            Value::Bool(_) => "a boolean",
            Value::Int(_) => "a whole number",
            Value::Float(_) | Value::Number(_) => "a number",
            Value::Text(_) => "a string",
            Value::Bytes(_) => "binary data",
            Value::List(_) => "a list",
            Value::Map(_) => "a map",
            Value::Record(record) => record.name,
            Value::Scratch => "the scratchpad",
        }
    }

    /// Returns whether `if` and `with` treat the value as true: everything except nil, false, zero and empty values.
    pub fn is_true(&self) -> bool {
        match self {
            Value::Nil | Value::Absent(_) => false,
            Value::Bool(truth) => *truth,
            Value::Int(number) => *number != 0,
            Value::Float(number) => *number != 0.0,
            Value::Text(text) => !text.is_empty(),
            Value::Bytes(bytes) => !bytes.is_empty(),
            Value::List(values) => !values.is_empty(),
            Value::Map(map) => !map.is_empty(),
            // For Go, a number from the server is a text, so even a zero is not empty.
            Value::Number(_) | Value::Record(_) | Value::Scratch => true,
        }
    }

    /// Converts a number from the server to one that can be used in calculations.
    pub fn as_number(&self) -> Value {
        let Value::Number(text) = self else { return self.clone() };
        match text.parse() {
            Ok(whole) => Value::Int(whole),
            Err(_) => text.parse().map_or(Value::Nil, Value::Float),
        }
    }

    /// Converts the value to JSON. Bytes that are not UTF-8 are converted with losses.
    pub fn to_json(&self) -> Json {
        self.to_json_with(super::print::format_json_float)
    }

    /// Converts the value to JSON. `float` formats the numbers.
    pub(super) fn to_json_with(&self, float: fn(f64) -> String) -> Json {
        match self {
            Value::Nil | Value::Absent(_) | Value::Scratch => Json::Null,
            Value::Bool(truth) => Json::Bool(*truth),
            Value::Int(number) => Json::Number((*number).into()),
            Value::Float(number) => json_number(&float(*number)),
            Value::Number(text) => json_number(text),
            Value::Text(text) => Json::String(text.to_string()),
            Value::Bytes(bytes) => Json::String(String::from_utf8_lossy(bytes).into_owned()),
            Value::List(values) => Json::Array(values.iter().map(|value| value.to_json_with(float)).collect()),
            Value::Map(map) => {
                Json::Object(map.iter().map(|(key, value)| (key.clone(), value.to_json_with(float))).collect())
            }
            Value::Record(record) => {
                if let Some(own) = record.field("MarshalJSON") {
                    return own.to_json_with(float);
                }
                let fields = record.fields.iter();
                Json::Object(fields.map(|(name, value)| ((*name).to_string(), value.to_json_with(float))).collect())
            }
        }
    }

    /// Returns the size of the value in bytes and elements, counting shared parts each time. Returns `None` if it is
    /// larger than `most`, or nested too deeply.
    pub fn size_up_to(&self, most: usize) -> Option<usize> {
        fn subtract_size(value: &Value, depth: usize, left: usize) -> Option<usize> {
            let left = left.checked_sub(1)?;
            match value {
                Value::Text(text) | Value::Number(text) => left.checked_sub(text.len()),
                Value::Bytes(bytes) => left.checked_sub(bytes.len()),
                Value::List(values) if depth > 0 => {
                    values.iter().try_fold(left, |left, value| subtract_size(value, depth - 1, left))
                }
                Value::Map(map) if depth > 0 => map
                    .iter()
                    .try_fold(left, |left, (key, value)| subtract_size(value, depth - 1, left.checked_sub(key.len())?)),
                Value::Record(record) if depth > 0 => {
                    record.fields.iter().try_fold(left, |left, (_, value)| subtract_size(value, depth - 1, left))
                }
                Value::List(_) | Value::Map(_) | Value::Record(_) => None,
                _ => Some(left),
            }
        }
        subtract_size(self, DEPTH_MAX, most).map(|left| most - left)
    }
}

fn json_number(text: &str) -> Json {
    text.parse().map_or_else(|_| Json::String(text.to_string()), Json::Number)
}

impl From<&str> for Value {
    fn from(text: &str) -> Value {
        Value::Text(text.into())
    }
}

impl From<String> for Value {
    fn from(text: String) -> Value {
        Value::Text(text.into())
    }
}

impl From<bool> for Value {
    fn from(truth: bool) -> Value {
        Value::Bool(truth)
    }
}

impl From<i64> for Value {
    fn from(number: i64) -> Value {
        Value::Int(number)
    }
}

impl FromIterator<Value> for Value {
    fn from_iter<I: IntoIterator<Item = Value>>(values: I) -> Value {
        Value::List(Arc::new(values.into_iter().collect()))
    }
}

impl FromIterator<(String, Value)> for Value {
    fn from_iter<I: IntoIterator<Item = (String, Value)>>(pairs: I) -> Value {
        Value::Map(Arc::new(pairs.into_iter().collect()))
    }
}
