//! Functions for JSON, YAML and TOML.

use std::collections::BTreeMap;

use serde_json::Value as Json;

use super::super::print::{check_length, format_float};
use super::super::value::Value;
use super::{Function, Result, function};
use holdfast_base::text::yaml;

pub const ALL: &[Function] = &[
    function("toJSON", 1, 1, |_, a| Ok(escape_json_for_html(&a.value(0).to_json().to_string()).into())),
    function("toJSONPretty", 1, 1, |_, a| Ok(escape_json_for_html(&to_pretty_json(a.value(0))?).into())),
    function("toUnescapedJSON", 1, 1, |_, a| Ok(a.value(0).to_json().to_string().into())),
    function("toUnescapedJSONPretty", 1, 1, |_, a| Ok(to_pretty_json(a.value(0))?.into())),
    function("toYAML", 1, 1, |_, a| Ok(yaml::format_document(&a.value(0).to_json_with(format_float)).trim().into())),
    function("toTOML", 1, 1, |_, a| {
        let mut out = String::new();
        write_toml_table(a.map(0)?, "", 0, &mut out)?;
        Ok(out.trim().into())
    }),
    function("parseJSON", 1, 1, |_, a| parse_json(a.text(0)?)),
    function("parseYAML", 1, 1, |_, a| match a.text(0)? {
        "" => Ok(std::iter::empty::<(String, Value)>().collect()),
        text => {
            let yaml: serde_yaml_ng::Value = serde_yaml_ng::from_str(text).map_err(|error| match error.location() {
                Some(place) => format!("invalid YAML at line {}, column {}", place.line(), place.column()),
                None => "invalid YAML".to_string(),
            })?;
            from_yaml(yaml)
        }
    }),
];

pub fn parse_json(text: &str) -> Result<Value> {
    if text.is_empty() {
        return Ok(std::iter::empty::<(String, Value)>().collect());
    }
    let json: Result<Json> = serde_json::from_str(text)
        .map_err(|error| format!("invalid JSON at line {}, column {}", error.line(), error.column()).into());
    Ok(Value::of_document(&json?))
}

pub fn to_pretty_json(value: &Value) -> Result<String> {
    let text = serde_json::to_string_pretty(&value.to_json()).map_err(|error| error.to_string())?;
    check_length(text.len())?;
    Ok(text)
}

/// Escapes the characters that could start an HTML tag, as Go does in JSON. Outside of strings, JSON
/// contains none of them.
pub fn escape_json_for_html(json: &str) -> String {
    let mut out = String::with_capacity(json.len());
    for c in json.chars() {
        match c {
            '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => out.push_str(&format!("\\u{:04x}", u32::from(c))),
            c => out.push(c),
        }
    }
    out
}

fn from_yaml(yaml: serde_yaml_ng::Value) -> Result<Value> {
    use serde_yaml_ng::Value as Yaml;
    Ok(match yaml {
        Yaml::Null => Value::Nil,
        Yaml::Bool(truth) => truth.into(),
        Yaml::Number(number) => match number.as_i64() {
            Some(whole) => whole.into(),
            None => Value::Float(number.as_f64().unwrap_or(f64::NAN)),
        },
        Yaml::String(text) => text.into(),
        Yaml::Sequence(values) => {
            values.into_iter().map(from_yaml).collect::<Result<Vec<Value>>>()?.into_iter().collect()
        }
        Yaml::Mapping(pairs) => {
            let pairs = pairs.into_iter().map(|(key, value)| Ok((from_yaml(key)?.to_text(), from_yaml(value)?)));
            pairs.collect::<Result<Vec<(String, Value)>>>()?.into_iter().collect()
        }
        Yaml::Tagged(tagged) => from_yaml(tagged.value)?,
    })
}

/// Writes a table: its own values first, then its tables, indented by their depth.
fn write_toml_table(table: &BTreeMap<String, Value>, name: &str, depth: usize, out: &mut String) -> Result<()> {
    let indent = "  ".repeat(depth);
    for (key, value) in table {
        if let Some(value) = format_toml_value(value)? {
            out.push_str(&format!("{indent}{} = {value}\n", format_toml_key(key)));
        }
    }
    for (key, value) in table {
        let name = if name.is_empty() { format_toml_key(key) } else { format!("{name}.{}", format_toml_key(key)) };
        let (tables, head): (&[Value], String) = match value {
            Value::Map(_) => (std::slice::from_ref(value), format!("[{name}]")),
            Value::List(values) if is_table_array(values) => (values, format!("[[{name}]]")),
            _ => continue,
        };
        for inner in tables {
            let Value::Map(inner) = inner else { continue };
            // Separate top-level tables by a blank line.
            let blank = if out.is_empty() || depth > 0 { "" } else { "\n" };
            out.push_str(&format!("{blank}{indent}{head}\n"));
            write_toml_table(inner, &name, depth + 1, out)?;
        }
    }
    check_length(out.len())
}

fn is_table_array(values: &[Value]) -> bool {
    !values.is_empty() && values.iter().all(|value| matches!(value, Value::Map(_)))
}

fn format_toml_key(key: &str) -> String {
    let is_bare = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-');
    if !key.is_empty() && key.chars().all(is_bare) { key.to_string() } else { format_toml_string(key) }
}

fn format_toml_string(text: &str) -> String {
    let mut out = String::from("\"");
    for c in text.chars() {
        match c {
            '"' | '\\' => out.extend(['\\', c]),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            c if c.is_control() => out.push_str(&format!("\\u{:04X}", u32::from(c))),
            c => out.push(c),
        }
    }
    out.push('"');
    out
}

/// Returns a value that fits on one line; `None` for tables, which follow later, and for nil.
fn format_toml_value(value: &Value) -> Result<Option<String>> {
    Ok(Some(match value {
        Value::Nil | Value::Absent(_) | Value::Map(_) | Value::Scratch | Value::Record(_) => return Ok(None),
        Value::List(values) if is_table_array(values) => return Ok(None),
        Value::List(values) => {
            let inner = values.iter().map(|value| {
                format_toml_value(value)?
                    .ok_or_else(|| format!("TOML does not support a list that contains {}", value.kind()).into())
            });
            format!("[{}]", inner.collect::<Result<Vec<String>>>()?.join(", "))
        }
        Value::Float(number) => format!("{number:?}"),
        Value::Int(_) | Value::Number(_) | Value::Bool(_) => value.to_text(),
        Value::Text(text) => format_toml_string(text),
        Value::Bytes(_) => return Err("TOML does not support binary data".into()),
    }))
}
