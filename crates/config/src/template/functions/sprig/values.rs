//! Defaults, types and JSON.

use crate::template::Value;
use crate::template::compare::are_deeply_equal;
use crate::template::functions::data::{escape_json_for_html, parse_json, to_pretty_json};
use crate::template::functions::{ANY, Function, function};
use crate::template::print::go_type_name;

pub const ALL: &[Function] = &[
    function("sprig_default", 1, ANY, |_, a| Ok(a.value(if a.value(1).is_true() { 1 } else { 0 }).clone())),
    function("sprig_empty", 1, 1, |_, a| Ok((!a.value(0).is_true()).into())),
    function("sprig_coalesce", 0, ANY, |_, a| {
        let absent = || a.0.last().filter(|value| value.is_nil());
        Ok(a.0.iter().find(|value| value.is_true()).or_else(absent).cloned().unwrap_or(Value::Nil))
    }),
    function("sprig_ternary", 3, 3, |_, a| Ok(a.value(if a.value(2).is_true() { 0 } else { 1 }).clone())),
    function("sprig_all", 0, ANY, |_, a| Ok(a.0.iter().all(Value::is_true).into())),
    function("sprig_any", 0, ANY, |_, a| Ok(a.0.iter().any(Value::is_true).into())),
    function("sprig_fail", 1, 1, |_, a| Err(a.text(0)?.into())),
    function("sprig_toJson", 1, 1, |_, a| Ok(escape_json_for_html(&a.value(0).to_json().to_string()).into())),
    function("sprig_toPrettyJson", 1, 1, |_, a| Ok(escape_json_for_html(&to_pretty_json(a.value(0))?).into())),
    function("sprig_toRawJson", 1, 1, |_, a| Ok(a.value(0).to_json().to_string().into())),
    function("sprig_fromJson", 1, 1, |_, a| match a.text(0)? {
        "" => Ok(Value::Nil),
        text => Ok(parse_json(text).unwrap_or(Value::Nil)),
    }),
    function("sprig_mustFromJson", 1, 1, |_, a| parse_json(a.text(0)?)),
    function("sprig_deepEqual", 2, 2, |_, a| Ok(are_deeply_equal(a.value(0), a.value(1)).into())),
    function("sprig_deepCopy", 1, 1, |_, a| Ok(deep_copy(a.value(0)))),
    function("sprig_typeOf", 1, 1, |_, a| Ok(go_type_name(a.value(0)).into())),
    function("sprig_typeIs", 2, 2, |_, a| Ok((a.text(0)? == go_type_name(a.value(1))).into())),
    function("sprig_typeIsLike", 2, 2, |_, a| {
        let (wanted, name) = (a.text(0)?, go_type_name(a.value(1)));
        Ok((name == wanted || name.strip_prefix('*') == Some(wanted)).into())
    }),
    function("sprig_kindOf", 1, 1, |_, a| Ok(go_kind(a.value(0)).into())),
    function("sprig_kindIs", 2, 2, |_, a| Ok((a.text(0)? == go_kind(a.value(1))).into())),
];

/// Returns a value that later changes of the original's maps do not reach.
fn deep_copy(value: &Value) -> Value {
    match value {
        Value::List(values) => values.iter().map(deep_copy).collect(),
        Value::Map(map) => map.iter().map(|(key, value)| (key.clone(), deep_copy(value))).collect(),
        other => other.clone(),
    }
}

/// Returns the name of the value's kind in Go's package `reflect`.
fn go_kind(value: &Value) -> &'static str {
    match value {
        Value::Nil | Value::Absent(_) => "invalid",
        Value::Number(_) => "string",
        Value::List(_) => "slice",
        Value::Map(_) => "map",
        Value::Record(_) if !go_type_name(value).starts_with('*') => "struct",
        Value::Record(_) | Value::Scratch => "ptr",
        Value::Bool(_) | Value::Int(_) | Value::Float(_) | Value::Text(_) | Value::Bytes(_) => go_type_name(value),
    }
}
