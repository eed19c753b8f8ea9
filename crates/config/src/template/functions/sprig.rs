//! The functions of Sprig that configuration files use most. The main argument is the last, so that it can be piped.

use std::collections::BTreeSet;

use base64::engine::general_purpose::STANDARD;
use sha1::Sha1;
use sha2::{Digest, Sha256};

use super::super::print::{check_length, quote_like_go};
use super::super::run::make_list;
use super::super::value::Value;
use super::data::{escape_json_for_html, parse_json, to_pretty_json};
use super::lists::contains_value;
use super::{ANY, Args, Function, Result, function, strings};

pub const ALL: &[Function] = &[
    function("sprig_default", 1, 2, |_, a| Ok(a.value(if a.value(1).is_true() { 1 } else { 0 }).clone())),
    function("sprig_empty", 1, 1, |_, a| Ok((!a.value(0).is_true()).into())),
    function("sprig_coalesce", 0, ANY, |_, a| {
        Ok(a.0.iter().find(|value| value.is_true()).cloned().unwrap_or(Value::Nil))
    }),
    function("sprig_ternary", 3, 3, |_, a| Ok(a.value(if a.value(2).is_true() { 0 } else { 1 }).clone())),
    function("sprig_list", 0, ANY, |_, a| Ok(make_list(a.0.to_vec()))),
    function("sprig_dict", 0, ANY, |_, a| {
        let pairs = a.0.chunks(2).map(|pair| (pair[0].to_text(), pair.get(1).cloned().unwrap_or_else(|| "".into())));
        Ok(pairs.collect())
    }),
    function("sprig_get", 2, 2, |_, a| Ok(a.map(0)?.get(a.text(1)?).cloned().unwrap_or_else(|| "".into()))),
    function("sprig_hasKey", 2, 2, |_, a| Ok(a.map(0)?.contains_key(a.text(1)?).into())),
    function("sprig_keys", 1, 1, |_, a| Ok(a.map(0)?.keys().map(|key| Value::from(key.as_str())).collect())),
    function("sprig_has", 2, 2, |_, a| Ok(contains_value(&make_list(a.list(1)?.to_vec()), a.value(0)).into())),
    function("sprig_first", 1, 1, |_, a| Ok(a.list(0)?.first().cloned().unwrap_or(Value::Nil))),
    function("sprig_last", 1, 1, |_, a| Ok(a.list(0)?.last().cloned().unwrap_or(Value::Nil))),
    function("sprig_rest", 1, 1, |_, a| Ok(make_list(a.list(0)?.iter().skip(1).cloned().collect()))),
    function("sprig_sortAlpha", 1, 1, |_, a| {
        let mut all: Vec<String> = a.list(0)?.iter().map(Value::to_text).collect();
        all.sort();
        Ok(all.into_iter().map(Value::from).collect())
    }),
    function("sprig_join", 2, 2, |_, a| match a.value(1) {
        Value::List(values) => strings::join(a.text(0)?, values),
        other => Ok(other.to_text().into()),
    }),
    function("sprig_splitList", 2, 2, |_, a| strings::split(a.text(0)?, a.text(1)?)),
    function("sprig_quote", 0, ANY, |_, a| Ok(format_and_join(a, |text| quote_like_go(text.as_bytes())).into())),
    function("sprig_squote", 0, ANY, |_, a| Ok(format_and_join(a, |text| format!("'{text}'")).into())),
    function("sprig_upper", 1, 1, |_, a| Ok(a.text(0)?.to_uppercase().into())),
    function("sprig_lower", 1, 1, |_, a| Ok(a.text(0)?.to_lowercase().into())),
    function("sprig_title", 1, 1, |_, a| Ok(strings::to_title_case(a.text(0)?).into())),
    function("sprig_trim", 1, 1, |_, a| Ok(a.text(0)?.trim().into())),
    function("sprig_trimAll", 2, 2, |_, a| {
        let cut = a.text(0)?;
        Ok(a.text(1)?.trim_matches(|c| cut.contains(c)).into())
    }),
    function("sprig_trimPrefix", 2, 2, |_, a| {
        let (prefix, text) = (a.text(0)?, a.text(1)?);
        Ok(text.strip_prefix(prefix).unwrap_or(text).into())
    }),
    function("sprig_trimSuffix", 2, 2, |_, a| {
        let (suffix, text) = (a.text(0)?, a.text(1)?);
        Ok(text.strip_suffix(suffix).unwrap_or(text).into())
    }),
    function("sprig_replace", 3, 3, |_, a| strings::replace(a.text(0)?, a.text(1)?, a.text(2)?)),
    function("sprig_contains", 2, 2, |_, a| Ok(a.text(1)?.contains(a.text(0)?).into())),
    function("sprig_hasPrefix", 2, 2, |_, a| Ok(a.text(1)?.starts_with(a.text(0)?).into())),
    function("sprig_hasSuffix", 2, 2, |_, a| Ok(a.text(1)?.ends_with(a.text(0)?).into())),
    function("sprig_repeat", 2, 2, |_, a| {
        check_length(a.text(1)?.len().saturating_mul(a.size(0)?))?;
        Ok(a.text(1)?.repeat(a.size(0)?).into())
    }),
    function("sprig_indent", 2, 2, |_, a| indent_all_lines("", a.size(0)?, a.text(1)?)),
    function("sprig_nindent", 2, 2, |_, a| indent_all_lines("\n", a.size(0)?, a.text(1)?)),
    function("sprig_b64enc", 1, 1, |_, a| Ok(base64::Engine::encode(&STANDARD, a.bytes(0)?).into())),
    function("sprig_b64dec", 1, 1, |_, a| strings::decode_base64(&STANDARD, a.text(0)?)),
    function("sprig_toString", 1, 1, |_, a| Ok(a.value(0).to_text().into())),
    function("sprig_int", 1, 1, |_, a| Ok(to_int_value(a.value(0)))),
    function("sprig_int64", 1, 1, |_, a| Ok(to_int_value(a.value(0)))),
    function("sprig_toJson", 1, 1, |_, a| Ok(escape_json_for_html(&a.value(0).to_json().to_string()).into())),
    function("sprig_toPrettyJson", 1, 1, |_, a| Ok(escape_json_for_html(&to_pretty_json(a.value(0))?).into())),
    function("sprig_trunc", 2, 2, |_, a| {
        let (length, text) = (a.integer(0)?, a.text(1)?.as_bytes());
        let size = usize::try_from(length.unsigned_abs()).unwrap_or(usize::MAX).min(text.len());
        Ok(Value::of_bytes(if length < 0 { &text[text.len() - size..] } else { &text[..size] }.to_vec()))
    }),
    function("sprig_substr", 3, 3, |_, a| {
        let text = a.text(2)?;
        let (from, to) = (a.integer(0)?, a.integer(1)?);
        // A negative number means the end of the text.
        let place = |at: i64, other| usize::try_from(at).map_or(other, |at| at.min(text.len()));
        let (from, to) = (place(from, 0), place(to, text.len()));
        Ok(Value::of_bytes(text.as_bytes().get(from..to).unwrap_or_default().to_vec()))
    }),
    function("sprig_nospace", 1, 1, |_, a| Ok(a.text(0)?.split_whitespace().collect::<String>().into())),
    function("sprig_cat", 0, ANY, |_, a| Ok(format_and_join(a, str::to_string).into())),
    function("sprig_sha1sum", 1, 1, |_, a| Ok(hex::encode(Sha1::digest(a.bytes(0)?)).into())),
    function("sprig_sha256sum", 1, 1, |_, a| Ok(hex::encode(Sha256::digest(a.bytes(0)?)).into())),
    function("sprig_atoi", 1, 1, |_, a| Ok(to_int_value(a.value(0)))),
    function("sprig_toStrings", 1, 1, |_, a| Ok(a.list(0)?.iter().map(|value| Value::from(value.to_text())).collect())),
    function("sprig_until", 1, 1, |_, a| super::number_range(0, a.integer(0)?).map(make_list)),
    function("sprig_add1", 1, 1, |_, a| Ok(to_i64(a.value(0)).wrapping_add(1).into())),
    function("sprig_add", 0, ANY, |_, a| Ok(a.0.iter().map(to_i64).fold(0, i64::wrapping_add).into())),
    function("sprig_sub", 2, 2, |_, a| Ok(to_i64(a.value(0)).wrapping_sub(to_i64(a.value(1))).into())),
    function("sprig_mul", 1, ANY, |_, a| Ok(a.0.iter().map(to_i64).fold(1, i64::wrapping_mul).into())),
    function("sprig_div", 2, 2, |_, a| division_result(to_i64(a.value(0)).checked_div(to_i64(a.value(1))))),
    function("sprig_mod", 2, 2, |_, a| division_result(to_i64(a.value(0)).checked_rem(to_i64(a.value(1))))),
    function("sprig_max", 1, ANY, |_, a| Ok(a.0.iter().map(to_i64).max().unwrap_or_default().into())),
    function("sprig_min", 1, ANY, |_, a| Ok(a.0.iter().map(to_i64).min().unwrap_or_default().into())),
    function("sprig_compact", 1, 1, |_, a| Ok(a.list(0)?.iter().filter(|value| value.is_true()).cloned().collect())),
    function("sprig_values", 1, 1, |_, a| Ok(a.map(0)?.values().cloned().collect())),
    function("sprig_append", 2, 2, |_, a| Ok(a.list(0)?.iter().chain([a.value(1)]).cloned().collect())),
    function("sprig_prepend", 2, 2, |_, a| Ok([a.value(1)].into_iter().chain(a.list(0)?).cloned().collect())),
    function("sprig_concat", 0, ANY, |_, a| {
        let mut all = Vec::new();
        for at in 0..a.len() {
            all.extend_from_slice(a.list(at)?);
        }
        Ok(make_list(all))
    }),
    function("sprig_initial", 1, 1, |_, a| {
        let all = a.list(0)?;
        Ok(make_list(all[..all.len().saturating_sub(1)].to_vec()))
    }),
    function("sprig_reverse", 1, 1, |_, a| Ok(a.list(0)?.iter().rev().cloned().collect())),
    function("sprig_uniq", 1, 1, |_, a| {
        let mut seen = BTreeSet::new();
        // Values are equal if they have the same text and kind.
        let is_new = |value: &&Value| seen.insert((value.kind(), value.to_text()));
        Ok(a.list(0)?.iter().filter(is_new).cloned().collect())
    }),
    function("sprig_without", 1, ANY, |_, a| {
        let without = make_list(a.0[1..].to_vec());
        Ok(a.list(0)?.iter().filter(|value| !contains_value(&without, value)).cloned().collect())
    }),
    function("sprig_pick", 1, ANY, |_, a| filter_map_keys(a, true)),
    function("sprig_omit", 1, ANY, |_, a| filter_map_keys(a, false)),
    function("sprig_split", 2, 2, |_, a| {
        let Value::List(parts) = strings::split(a.text(0)?, a.text(1)?)? else { return Ok(Value::Nil) };
        Ok(parts.iter().enumerate().map(|(at, part)| (format!("_{at}"), part.clone())).collect())
    }),
    function("sprig_regexMatch", 2, 2, |_, a| Ok(strings::compile_regex(a.text(0)?)?.is_match(a.text(1)?).into())),
    function("sprig_regexFind", 2, 2, |_, a| {
        Ok(strings::compile_regex(a.text(0)?)?.find(a.text(1)?).map_or("", |found| found.as_str()).into())
    }),
    function("sprig_regexFindAll", 3, 3, |_, a| {
        let most = usize::try_from(a.integer(2)?).unwrap_or(usize::MAX);
        let pattern = strings::compile_regex(a.text(0)?)?;
        Ok(pattern.find_iter(a.text(1)?).take(most).map(|found| Value::from(found.as_str())).collect())
    }),
    function("sprig_regexReplaceAll", 3, 3, |_, a| strings::replace_pattern(a.text(0)?, a.text(2)?, a.text(1)?)),
    function("sprig_regexReplaceAllLiteral", 3, 3, |_, a| {
        strings::replace_pattern(a.text(0)?, &a.text(2)?.replace('$', "$$"), a.text(1)?)
    }),
    function("sprig_regexSplit", 3, 3, |_, a| {
        let (pattern, text) = (strings::compile_regex(a.text(0)?)?, a.text(1)?);
        Ok(match usize::try_from(a.integer(2)?) {
            Ok(most) => pattern.splitn(text, most).map(Value::from).collect(),
            Err(_) => pattern.split(text).map(Value::from).collect(),
        })
    }),
    function("sprig_float64", 1, 1, |_, a| Ok(Value::Float(a.value(0).to_text().parse().unwrap_or_default()))),
    function("sprig_base", 1, 1, |_, a| {
        let last = a.text(0)?.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
        Ok(if last.is_empty() { if a.text(0)?.is_empty() { "." } else { "/" } } else { last }.into())
    }),
    function("sprig_ext", 1, 1, |_, a| {
        let last = a.text(0)?.rsplit('/').next().unwrap_or_default();
        Ok(last.rfind('.').map_or("", |at| &last[at..]).into())
    }),
    function("sprig_fromJson", 1, 1, |_, a| parse_json(a.text(0)?)),
    function("sprig_toRawJson", 1, 1, |_, a| Ok(a.value(0).to_json().to_string().into())),
    function("sprig_fail", 1, 1, |_, a| Err(a.text(0)?.into())),
];

/// Joins all values except nil with spaces, after formatting each as a string.
fn format_and_join(a: Args<'_>, form: impl Fn(&str) -> String) -> String {
    let texts = a.0.iter().filter(|value| !matches!(value, Value::Nil)).map(|value| form(&value.to_text()));
    texts.collect::<Vec<String>>().join(" ")
}

/// Indents all lines, including empty ones, which `indent` does not change.
fn indent_all_lines(before: &str, spaces: usize, text: &str) -> Result<Value> {
    let lines = text.matches('\n').count() + 1;
    check_length(text.len().saturating_add(lines.saturating_mul(spaces)))?;
    let prefix = " ".repeat(spaces);
    Ok(format!("{before}{prefix}{}", text.replace('\n', &format!("\n{prefix}"))).into())
}

fn to_i64(value: &Value) -> i64 {
    match to_int_value(value) {
        Value::Int(number) => number,
        _ => 0,
    }
}

fn division_result(result: Option<i64>) -> Result<Value> {
    result.map(Value::Int).ok_or_else(|| "division by zero".into())
}

/// Returns a map with only the named keys, or with all other keys.
fn filter_map_keys(a: Args<'_>, is_named: bool) -> Result<Value> {
    let names: Vec<String> = a.0[1..].iter().map(Value::to_text).collect();
    let pairs = a.map(0)?.iter().filter(|(key, _)| names.contains(key) == is_named);
    Ok(pairs.map(|(key, value)| (key.clone(), value.clone())).collect())
}

/// Converts a value to a whole number; 0 if it is not a number.
fn to_int_value(value: &Value) -> Value {
    let value = match value {
        Value::Text(text) => Value::Number(text.clone()).as_number(),
        value => value.as_number(),
    };
    match value {
        Value::Int(number) => Value::Int(number),
        Value::Float(number) => Value::Int(number as i64),
        Value::Bool(truth) => Value::Int(i64::from(truth)),
        _ => Value::Int(0),
    }
}
