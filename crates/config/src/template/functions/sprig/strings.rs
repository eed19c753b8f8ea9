//! Strings, their encodings, and regular expressions.

use base64::engine::general_purpose::STANDARD;
use data_encoding::BASE32;

use crate::template::Value;
use crate::template::functions::{ANY, Args, Function, Result, collect_list, function, strings};
use crate::template::print::{check_length, quote_like_go};

pub const ALL: &[Function] = &[
    function("sprig_hello", 0, 0, |_, _| Ok("Hello!".into())),
    function("sprig_toString", 1, 1, |_, a| Ok(a.value(0).to_text().into())),
    function("sprig_cat", 0, ANY, |_, a| format_and_join(a, str::to_string)),
    function("sprig_quote", 0, ANY, |_, a| format_and_join(a, |text| quote_like_go(text.as_bytes()))),
    function("sprig_squote", 0, ANY, |_, a| format_and_join(a, |text| format!("'{text}'"))),
    function("sprig_upper", 1, 1, |_, a| Ok(a.text(0)?.to_uppercase().into())),
    function("sprig_lower", 1, 1, |_, a| Ok(a.text(0)?.to_lowercase().into())),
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
    function("sprig_nospace", 1, 1, |_, a| Ok(a.text(0)?.split_whitespace().collect::<String>().into())),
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
    function("sprig_plural", 3, 3, |_, a| Ok(a.text(if a.integer(2)? == 1 { 0 } else { 1 })?.into())),
    function("sprig_shuffle", 1, 1, |machine, a| {
        let entropy = machine.host(a.text(0)?.len() as u64)?.entropy;
        let mut chars: Vec<char> = a.text(0)?.chars().collect();
        for last in (1..chars.len()).rev() {
            chars.swap(last, entropy.random_below(last as u64 + 1) as usize);
        }
        Ok(String::from_iter(chars).into())
    }),
    function("sprig_splitList", 2, 2, |_, a| strings::split(a.text(0)?, a.text(1)?)),
    function("sprig_split", 2, 2, |_, a| split_to_map(a.text(0)?, usize::MAX, a.text(1)?)),
    function("sprig_splitn", 3, 3, |_, a| split_to_map(a.text(0)?, count_limit(a, 1)?, a.text(2)?)),
    function("sprig_b64enc", 1, 1, |_, a| Ok(base64::Engine::encode(&STANDARD, a.bytes(0)?).into())),
    function("sprig_b64dec", 1, 1, |_, a| strings::decode_base64(&STANDARD, a.text(0)?)),
    function("sprig_b32enc", 1, 1, |_, a| Ok(BASE32.encode(a.bytes(0)?).into())),
    function("sprig_b32dec", 1, 1, |_, a| {
        let text = a.text(0)?.replace(['\r', '\n'], "");
        BASE32.decode(text.as_bytes()).map(Value::of_bytes).map_err(|_| "invalid base32".into())
    }),
    function("sprig_regexMatch", 2, 2, |_, a| {
        let text = a.text(1)?;
        Ok(strings::compile_regex(a.text(0)?).is_ok_and(|pattern| pattern.is_match(text)).into())
    }),
    function("sprig_mustRegexMatch", 2, 2, |_, a| Ok(strings::compile_regex(a.text(0)?)?.is_match(a.text(1)?).into())),
    function("sprig_regexFind", 2, 2, |_, a| {
        Ok(strings::compile_regex(a.text(0)?)?.find(a.text(1)?).map_or("", |found| found.as_str()).into())
    }),
    function("sprig_regexFindAll", 3, 3, |_, a| {
        let pattern = strings::compile_regex(a.text(0)?)?;
        collect_list(pattern.find_iter(a.text(1)?).take(count_limit(a, 2)?).map(|found| found.as_str().into()))
    }),
    function("sprig_regexReplaceAll", 3, 3, |_, a| strings::replace_pattern(a.text(0)?, a.text(2)?, a.text(1)?)),
    function("sprig_regexReplaceAllLiteral", 3, 3, |_, a| {
        strings::replace_pattern(a.text(0)?, &a.text(2)?.replace('$', "$$"), a.text(1)?)
    }),
    function("sprig_regexSplit", 3, 3, |_, a| {
        let (pattern, text, most) = (strings::compile_regex(a.text(0)?)?, a.text(1)?, count_limit(a, 2)?);
        // An empty match at the start or the end of the text does not give an empty part.
        let matches = pattern.find_iter(text).filter(|found| found.end() > 0 && found.start() < text.len());
        let separators = matches.map(|found| found.range()).take(most.saturating_sub(1));
        let mut start = 0;
        let parts = separators.chain(std::iter::once(text.len()..text.len())).take(most);
        collect_list(parts.map(|next| text[std::mem::replace(&mut start, next.end)..next.start].into()))
    }),
    function("sprig_regexQuoteMeta", 1, 1, |_, a| {
        let escape = |c: char| r"\.+*?()|[]{}^$".contains(c).then_some('\\').into_iter().chain([c]);
        Ok(a.text(0)?.chars().flat_map(escape).collect::<String>().into())
    }),
];

/// Reads a maximum number of results. A negative number means all.
fn count_limit(a: Args<'_>, at: usize) -> Result<usize> {
    Ok(usize::try_from(a.integer(at)?).unwrap_or(usize::MAX))
}

/// Joins all values except nil with spaces, after formatting each as a string.
fn format_and_join(a: Args<'_>, form: impl Fn(&str) -> String) -> Result<Value> {
    let mut out = String::new();
    for (at, value) in a.0.iter().filter(|value| !matches!(value, Value::Nil)).enumerate() {
        out.push_str(if at > 0 { " " } else { "" });
        out.push_str(&form(&value.to_text()));
        check_length(out.len())?;
    }
    Ok(out.into())
}

/// Splits a text into at most `most` parts, with the keys `_0`, `_1` and so on.
fn split_to_map(separator: &str, most: usize, text: &str) -> Result<Value> {
    let Value::List(parts) = strings::split(separator, text)? else { return Ok(Value::Nil) };
    let mut parts = parts.to_vec();
    if parts.len() > most && most > 0 {
        parts[most - 1] = strings::join(separator, &parts[most - 1..])?;
    }
    Ok(parts.into_iter().take(most).enumerate().map(|(at, part)| (format!("_{at}"), part)).collect())
}

/// Indents all lines, including empty ones, which `indent` does not change.
fn indent_all_lines(before: &str, spaces: usize, text: &str) -> Result<Value> {
    let lines = text.matches('\n').count() + 1;
    check_length(text.len().saturating_add(lines.saturating_mul(spaces)))?;
    let prefix = " ".repeat(spaces);
    Ok(format!("{before}{prefix}{}", text.replace('\n', &format!("\n{prefix}"))).into())
}
