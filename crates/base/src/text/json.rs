//! Parses JSON from clients within limits. A parsed object takes over a hundred times the memory of its text, so the
//! text is measured before the parser sees it.

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::limits::http as limits;

/// serde_json reads an object with such a name as a number: in a request, from storage and in audit entries.
pub const RESERVED_PREFIX: &str = "$serde_json::private::";

/// The reason why JSON was not parsed.
#[derive(Debug, thiserror::Error)]
pub enum JsonError {
    #[error("longer than {} bytes", limits::JSON_FIELD_BYTES)]
    TooLong,
    #[error("nested more than {} levels deep", limits::JSON_DEPTH)]
    TooDeep,
    #[error("more than {} values", limits::JSON_VALUES)]
    TooManyValues,
    #[error(transparent)]
    Syntax(#[from] serde_json::Error),
}

/// The place that a reader has reached in a text of JSON, which may arrive in parts.
#[derive(Clone, Copy, Debug, Default)]
pub struct JsonPosition {
    has_begun: bool,
    /// Number of open objects and lists.
    depth: usize,
    in_text: bool,
    after_backslash: bool,
}

impl JsonPosition {
    pub fn advance(&mut self, byte: u8) {
        self.has_begun = true;
        match (self.in_text, byte) {
            _ if self.after_backslash => self.after_backslash = false,
            (true, b'\\') => self.after_backslash = true,
            (_, b'"') => self.in_text = !self.in_text,
            (false, b'{' | b'[') => self.depth += 1,
            (false, b'}' | b']') => self.depth = self.depth.saturating_sub(1),
            _ => {}
        }
    }

    pub fn has_begun(&self) -> bool {
        self.has_begun
    }

    /// Returns whether no object, list or text is open.
    pub fn is_at_top(&self) -> bool {
        self.depth == 0 && !self.in_text
    }
}

/// Parses JSON of any length.
///
/// # Errors
/// If the text is invalid, nested too deeply, has too many values, or has a name with [`RESERVED_PREFIX`].
pub fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, JsonError> {
    let mut has_reserved_name = false;
    scan(bytes, |name| has_reserved_name |= is_reserved(name))?;
    if has_reserved_name {
        let message = format!("no name may begin with {RESERVED_PREFIX:?}");
        return Err(JsonError::Syntax(serde::de::Error::custom(message)));
    }
    Ok(serde_json::from_slice(bytes)?)
}

/// Parses JSON inside a text field of a request.
///
/// # Errors
/// Like [`parse`], and if the text is too long.
pub fn parse_field<T: DeserializeOwned>(text: impl AsRef<[u8]>) -> Result<T, JsonError> {
    match text.as_ref() {
        bytes if bytes.len() > limits::JSON_FIELD_BYTES => Err(JsonError::TooLong),
        bytes => parse(bytes),
    }
}

/// Returns the estimated memory of the parsed values in bytes, without their texts. Uses no recursion and allocates
/// nothing.
///
/// # Errors
/// If the text is nested too deeply or has too many values.
pub fn estimate_memory(bytes: &[u8]) -> Result<usize, JsonError> {
    scan(bytes, |_| {})
}

/// `quoted` is a name as it stands in the text, where any character may be escaped.
fn is_reserved(quoted: &[u8]) -> bool {
    matches!(quoted, [b'"', b'$' | b'\\', ..])
        && serde_json::from_slice::<String>(quoted).is_ok_and(|name| name.starts_with(RESERVED_PREFIX))
}

/// Does the work of [`estimate_memory`], and passes each quoted name to `on_name`.
fn scan(text: &[u8], mut on_name: impl FnMut(&[u8])) -> Result<usize, JsonError> {
    let (mut depth, mut values, mut containers) = (0_usize, 1_usize, 0_usize);
    let (mut bytes, mut last_string) = (text.iter(), 0..0);
    while let Some(byte) = bytes.next() {
        match byte {
            // Skips to the end of the text.
            b'"' => {
                let start = text.len() - bytes.len() - 1;
                while let Some(b'\\') = bytes.find(|byte| matches!(byte, b'"' | b'\\')) {
                    bytes.next();
                }
                last_string = start..text.len() - bytes.len();
            }
            b':' => on_name(&text[std::mem::take(&mut last_string)]),
            b'{' | b'[' => (depth, containers) = (depth + 1, containers + 1),
            b'}' | b']' => depth = depth.saturating_sub(1),
            b',' => values += 1,
            _ => {}
        }
        if depth > limits::JSON_DEPTH {
            return Err(JsonError::TooDeep);
        }
        // Nested objects need no comma, so they are counted too. Each value of a full list may be an object.
        if values > limits::JSON_VALUES || containers > limits::JSON_VALUES + limits::JSON_DEPTH {
            return Err(JsonError::TooManyValues);
        }
    }
    Ok(values * VALUE_BYTES + containers * CONTAINER_BYTES)
}

/// Returns the estimated memory of a value in bytes, with its texts.
pub fn memory_of(value: &Value) -> usize {
    match value {
        Value::String(text) => memory_of_text(text),
        Value::Array(values) => VALUE_BYTES + values.iter().map(memory_of).sum::<usize>(),
        Value::Object(fields) => {
            CONTAINER_BYTES + fields.iter().map(|(name, value)| name.len() + memory_of(value)).sum::<usize>()
        }
        _ => size_of::<Value>(),
    }
}

pub fn memory_of_text(text: &str) -> usize {
    size_of::<Value>() + text.len()
}

/// Returns whether these fields take about `bytes` of memory or more. It reads only that many, to be quick for large ones.
pub fn has_size(fields: &Map<String, Value>, bytes: usize) -> bool {
    fn exceeds_budget(left: &mut usize, name: &str, value: &Value) -> bool {
        *left = left.saturating_sub(name.len() + value.as_str().map_or(0, str::len) + VALUE_BYTES);
        *left == 0
            || match value {
                Value::Array(values) => values.iter().any(|value| exceeds_budget(left, "", value)),
                Value::Object(fields) => fields.iter().any(|(name, value)| exceeds_budget(left, name, value)),
                _ => false,
            }
    }
    let mut left = bytes;
    fields.iter().any(|(name, value)| exceeds_budget(&mut left, name, value))
}

/// Memory of a value in its object or list, with its name and the unused room beside it.
const VALUE_BYTES: usize = 128;

/// Memory of an object with one field: a node of a B-tree, which has room for eleven.
const CONTAINER_BYTES: usize = 640;

#[cfg(test)]
mod tests {
    use super::*;

    fn list_of(item: &str, count: usize) -> String {
        format!("{{\"a\":[{}]}}", vec![item; count].join(","))
    }

    #[test]
    fn nested_objects_count_as_values() {
        for (open, close) in [("{\"\":", "}"), ("[", "]")] {
            let nested = format!("{}0{}", open.repeat(90), close.repeat(90));
            assert!(estimate_memory(list_of(&nested, 1000).as_bytes()).is_ok());
            assert!(matches!(parse::<Value>(list_of(&nested, 1200).as_bytes()), Err(JsonError::TooManyValues)));
        }
    }

    #[test]
    fn a_full_batch_of_objects_fits() {
        assert!(estimate_memory(list_of("{\"input\":\"\"}", limits::JSON_VALUES).as_bytes()).is_ok());
        assert!(estimate_memory(list_of("0", limits::JSON_VALUES + 1).as_bytes()).is_err());
    }

    #[test]
    fn a_field_has_a_limit_of_size() {
        let text = |bytes: usize| format!("\"{}\"", "a".repeat(bytes - 2));
        assert!(parse_field::<Value>(text(limits::JSON_FIELD_BYTES)).is_ok());
        assert!(matches!(parse_field::<Value>(text(limits::JSON_FIELD_BYTES + 1)), Err(JsonError::TooLong)));
    }
}
