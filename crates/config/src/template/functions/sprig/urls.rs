//! Splits URLs into their parts (RFC 3986) and joins them. Errors do not show the URL, which may contain a password.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};

use crate::template::Value;
use crate::template::functions::{Function, Result, function};
use crate::template::value::Map;

pub const ALL: &[Function] = &[
    function("sprig_urlParse", 1, 1, |_, a| parse(a.text(0)?)),
    function("sprig_urlJoin", 1, 1, |_, a| join(a.map(0)?)),
];

// The characters that Go encodes in each part of a URL.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
const IN_USER: &AsciiSet = &RESERVED.remove(b'$').remove(b'&').remove(b'+').remove(b',').remove(b';').remove(b'=');
const IN_PATH: &AsciiSet = &IN_USER.remove(b'/').remove(b':').remove(b'@');
const IN_FRAGMENT: &AsciiSet = &IN_PATH.remove(b'?').remove(b'!').remove(b'(').remove(b')').remove(b'*');
const IN_HOST: &AsciiSet = &IN_USER.remove(b':').remove(b'[').remove(b']');

fn parse(url: &str) -> Result<Value> {
    if url.contains(|c: char| c.is_ascii_control()) {
        return Err("the URL contains a control character".into());
    }
    let (rest, fragment) = url.split_once('#').unwrap_or((url, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (scheme, rest) = match rest.split_once(':').filter(|(before, _)| !before.contains('/')) {
        Some((scheme, rest)) if is_scheme(scheme) => (scheme, rest),
        Some(_) => return Err("the URL has no valid scheme before its colon".into()),
        None => ("", rest),
    };
    let (opaque, authority, path) = match rest.strip_prefix("//") {
        Some(rest) => {
            let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
            ("", authority, path)
        }
        None if !scheme.is_empty() && !rest.starts_with('/') => (rest, "", ""),
        None => ("", "", rest),
    };
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    let (name, port) = host.rsplit_once(':').filter(|_| !host.ends_with(']')).unwrap_or((host, ""));
    if !port.bytes().all(|byte| byte.is_ascii_digit()) || host.contains(' ') {
        return Err("the URL has an invalid host or port".into());
    }
    let parts = [
        ("scheme", scheme.to_ascii_lowercase().into()),
        ("opaque", opaque.into()),
        ("userinfo", encode_user(user)?.into()),
        ("host", Value::of_bytes(decode(host)?)),
        ("hostname", Value::of_bytes(decode(name.trim_start_matches('[').trim_end_matches(']'))?)),
        ("path", Value::of_bytes(decode(path)?)),
        ("query", query.into()),
        ("fragment", Value::of_bytes(decode(fragment)?)),
    ];
    Ok(parts.into_iter().map(|(name, value)| (name.to_string(), value)).collect())
}

fn join(parts: &Map) -> Result<Value> {
    let part = |name: &str| match parts.get(name) {
        Some(Value::Text(text)) => Ok(&**text),
        Some(other) => Err(format!("{name:?} must be a string, not {}", other.kind())),
        None => Ok(""),
    };
    let encoded = |name: &str, set| part(name).map(|text| percent_encode(text.as_bytes(), set).to_string());
    let marked = |before: &str, text: &str, after: &str| match text {
        "" => String::new(),
        text => format!("{before}{text}{after}"),
    };
    let scheme = marked("", part("scheme")?, ":");
    let authority = marked("", &encode_user(part("userinfo")?)?, "@") + &encoded("host", IN_HOST)?;
    let path = encoded("path", IN_PATH)?;
    let middle = match part("opaque")? {
        "" if authority.is_empty() && (scheme.is_empty() || path.is_empty()) => path,
        "" if authority.is_empty() || path.starts_with('/') => format!("//{authority}{path}"),
        "" => format!("//{authority}{}", marked("/", &path, "")),
        opaque => opaque.to_string(),
    };
    let (query, fragment) = (marked("?", part("query")?, ""), marked("#", &encoded("fragment", IN_FRAGMENT)?, ""));
    Ok([scheme, middle, query, fragment].concat().into())
}

fn is_scheme(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '+' | '-' | '.'))
}

/// Returns `NAME` or `NAME:PASSWORD` with all special characters encoded.
fn encode_user(user: &str) -> Result<String> {
    let parts = user.splitn(2, ':').map(|part| Ok(percent_encode(&decode(part)?, IN_USER).to_string()));
    Ok(parts.collect::<Result<Vec<String>>>()?.join(":"))
}

fn decode(text: &str) -> Result<Vec<u8>> {
    let is_escape = |after: &str| after.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    match text.split('%').skip(1).all(is_escape) {
        true => Ok(percent_decode_str(text).collect()),
        false => Err("the URL has a % without two hexadecimal digits".into()),
    }
}
