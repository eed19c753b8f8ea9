//! JSONx, an XML form of JSON that some log collectors accept (draft-rsalz-jsonx-00).

use serde_json::Value;

/// Upper bound for the factor by which an entry grows. The worst case is a list of digits, with 28 bytes for 2.
pub(super) const GROWTH_MAX: usize = 16;

/// Converts an entry to JSONx, on one line.
pub(super) fn from_json(json: &[u8]) -> Vec<u8> {
    let mut out = String::with_capacity(json.len() * 2);
    // An entry that is not valid JSON is still logged, as a text.
    let entry: Value = serde_json::from_slice(json).unwrap_or_else(|_| String::from_utf8_lossy(json).into());
    write_element(&mut out, None, &entry, true);
    out.into_bytes()
}

fn write_element(out: &mut String, name: Option<&str>, value: &Value, is_root: bool) {
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };
    out.push_str("<json:");
    out.push_str(kind);
    if is_root {
        out.push_str(" xmlns:json=\"http://www.ibm.com/xmlns/prod/2009/jsonx\"");
    }
    if let Some(name) = name {
        out.push_str(" name=\"");
        escape(out, name);
        out.push('"');
    }
    if value.is_null() {
        return out.push_str("/>");
    }
    out.push('>');
    match value {
        Value::Array(values) => values.iter().for_each(|value| write_element(out, None, value, false)),
        Value::Object(fields) => fields.iter().for_each(|(name, value)| write_element(out, Some(name), value, false)),
        Value::String(text) => escape(out, text),
        other => out.push_str(&other.to_string()),
    }
    out.push_str("</json:");
    out.push_str(kind);
    out.push('>');
}

/// Escapes a text. Replaces most control characters by spaces, because XML 1.0 cannot contain them.
fn escape(out: &mut String, text: &str) {
    for character in text.chars() {
        match character {
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '&' => out.push_str("&amp;"),
            '"' => out.push_str("&quot;"),
            '\t' => out.push_str("&#9;"),
            '\n' => out.push_str("&#10;"),
            '\r' => out.push_str("&#13;"),
            other if other < ' ' || matches!(other, '\u{fffe}' | '\u{ffff}') => out.push(' '),
            other => out.push(other),
        }
    }
}
