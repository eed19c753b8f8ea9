//! Converts a query, a form or a JSON body to the fields of a request.

use std::borrow::Cow;

use serde_json::{Map, Value};

use crate::error::Refusal;
use holdfast_base::limits::http as limits;
use holdfast_base::text::DecodeError;
use holdfast_base::text::json::{self, JsonError};

/// Reads a JSON object whatever its media type is, or a form if the media type says so and the body is not JSON. An
/// empty body and `null` give no fields.
///
/// # Errors
/// 400 with the kind and place of the error, without any part of the body.
pub fn parse_body(bytes: &[u8], is_form: bool) -> Result<Map<String, Value>, Refusal> {
    let broken = |error: &dyn std::fmt::Display| Refusal::invalid(format!("failed to decode JSON input: {error}"));
    let bytes = &*as_utf8(bytes).map_err(|error| broken(&error))?;
    let Some(first) = bytes.iter().find(|byte| !byte.is_ascii_whitespace()) else { return Ok(Map::new()) };
    if is_form && !matches!(first, b'{' | b'[') {
        let text = std::str::from_utf8(bytes).map_err(|_| Refusal::invalid("the form is not UTF-8"))?;
        let mut fields = from_pairs(decode_pairs(text)?);
        // This is JSON behind a comment, which curl sends as a form. Its fields would be ignored.
        if fields.keys().any(|name| name.contains('{') && name.contains('"')) {
            return Err(broken(&"the body is neither a form nor JSON, which has no comments"));
        }
        // A name that is given several times becomes a text with commas, the form that every list accepts.
        for value in fields.values_mut() {
            if let Value::Array(values) = value {
                *value = Value::String(values.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(","));
            }
        }
        return Ok(fields);
    }
    match json::parse(bytes) {
        Ok(Value::Object(fields)) => Ok(fields),
        Ok(Value::Null) => Ok(Map::new()),
        Ok(_) => Err(Refusal::invalid("failed to decode JSON input: the body is not a JSON object")),
        Err(JsonError::Syntax(error)) => Err(match holdfast_base::text::decode(bytes) {
            Err(encoding) => broken(&encoding),
            Ok(_) => broken(&error),
        }),
        Err(limit) => Err(Refusal::invalid(format!("refused JSON input: {limit}"))),
    }
}

/// Returns the estimated memory that [`parse_body`] needs for the values of a body, in bytes.
pub(crate) fn parsed_size(bytes: &[u8]) -> usize {
    // A body that fails here is refused before it is parsed.
    as_utf8(bytes).ok().and_then(|bytes| json::estimate_memory(&bytes).ok()).unwrap_or(0)
}

fn as_utf8(bytes: &[u8]) -> Result<Cow<'_, [u8]>, DecodeError> {
    // Most bodies begin with a brace. Others may be UTF-16 or have white space first.
    if matches!(bytes, [b'{', second, ..] if *second != 0) {
        return Ok(Cow::Borrowed(bytes));
    }
    Ok(match holdfast_base::text::decode(bytes)? {
        Cow::Borrowed(text) => Cow::Borrowed(text.as_bytes()),
        Cow::Owned(text) => Cow::Owned(text.into_bytes()),
    })
}

/// Converts query parameters to fields. `list` and `help` choose the operation and are left out.
pub fn from_query(pairs: &[(String, String)]) -> Map<String, Value> {
    from_pairs(pairs.iter().filter(|(name, _)| name != "list" && name != "help").cloned())
}

/// A field is a string, or a list if its name is given several times.
fn from_pairs(pairs: impl IntoIterator<Item = (String, String)>) -> Map<String, Value> {
    let mut fields = Map::new();
    for (name, value) in pairs {
        if name.is_empty() || name.starts_with(json::RESERVED_PREFIX) {
            continue;
        }
        let value = Value::String(value);
        match fields.get_mut(&name) {
            None => drop(fields.insert(name, value)),
            Some(Value::Array(values)) => values.push(value),
            Some(first) => *first = Value::Array(vec![first.take(), value]),
        }
    }
    fields
}

/// Decodes a query or a form.
///
/// # Errors
/// 400 for an invalid escape, bytes that are not UTF-8, or too many pairs.
pub fn decode_pairs(query: &str) -> Result<Vec<(String, String)>, Refusal> {
    let mut pairs = Vec::new();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        if pairs.len() == limits::QUERY_PAIRS {
            return Err(Refusal::TooLong("query"));
        }
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        pairs.push((percent_decode(name, true)?, percent_decode(value, true)?));
    }
    Ok(pairs)
}

/// Decodes `%XX` once. In a query `+` means a space.
pub fn percent_decode(text: &str, plus_is_space: bool) -> Result<String, Refusal> {
    // The crate would keep a broken escape as it is, so that two spellings would name the same path.
    let is_escape =
        |rest: &str| rest.as_bytes().get(..2).is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit));
    if !text.split('%').skip(1).all(is_escape) {
        return Err(Refusal::invalid("a broken percent escape"));
    }
    let text = if plus_is_space { Cow::Owned(text.replace('+', " ")) } else { Cow::Borrowed(text) };
    let decoded = percent_encoding::percent_decode_str(&text).decode_utf8();
    decoded.map(Cow::into_owned).map_err(|_| Refusal::invalid("a percent escape that is not UTF-8"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use holdfast_backend::logical::Error;

    fn error_message(result: Result<Map<String, Value>, Refusal>) -> String {
        match result {
            Err(Refusal::Core(Error::Invalid(messages))) => messages.join(";"),
            other => panic!("not refused: {other:?}"),
        }
    }

    #[test]
    fn a_form_keeps_the_names_that_choose_an_operation_in_a_query() {
        let fields = parse_body(b"list=1&help=2&b=3", true).unwrap();
        assert_eq!(Value::Object(fields), serde_json::json!({ "list": "1", "help": "2", "b": "3" }));
    }

    #[test]
    fn deep_or_broad_json_is_refused_before_it_is_parsed() {
        let deep = |levels: usize| format!("{}1{}", "{\"a\":".repeat(levels), "}".repeat(levels));
        assert!(parse_body(deep(100).as_bytes(), false).is_ok());
        assert!(error_message(parse_body(deep(101).as_bytes(), false)).contains("nested more than 100"));
        assert!(error_message(parse_body(deep(10_000).as_bytes(), false)).contains("nested more than 100"));
        assert!(error_message(parse_body("[".repeat(10_000_000).as_bytes(), false)).contains("nested more than 100"));
        let broad = format!("{{\"a\":[1{}]}}", ",1".repeat(100_000));
        assert!(error_message(parse_body(broad.as_bytes(), false)).contains("more than 100000 values"));
        let nested = format!("{{\"a\":[{}]}}", vec![deep(90); 1200].join(","));
        assert!(error_message(parse_body(nested.as_bytes(), false)).contains("more than 100000 values"));
        // Brackets within strings do not count.
        let text = format!("{{\"a\":\"{}\\\"{{\"}}", "[".repeat(1000));
        assert!(parse_body(text.as_bytes(), false).is_ok());
    }

    #[test]
    fn no_field_name_turns_an_object_into_a_number() {
        let name = "$serde_json::private::Number";
        assert!(parse_body(format!(r#"{{"$ref":"{name}","b":1}}"#).as_bytes(), false).is_ok());
        for body in [
            format!(r#"{{"a":1,"{name}":"x"}}"#),
            format!(r#"{{"a":[{{"b":1,"{name}":"x"}}]}}"#),
            format!(r#"{{"a":{{"{name}":"12"}}}}"#),
            r#"{"a":{"\u0024serde\u005fjson::private::Number" : "12"}}"#.to_string(),
        ] {
            assert!(error_message(parse_body(body.as_bytes(), false)).contains("no name may begin"), "{body}");
        }
        assert_eq!(from_pairs(vec![("a".into(), "b".into()), (name.into(), "x".into())]).len(), 1);
    }

    #[test]
    fn only_objects_are_bodies() {
        for (bytes, fields) in [("", 0), ("  \n", 0), ("null", 0), ("{}", 0), ("{\"a\":1,\"a\":2}", 1)] {
            assert_eq!(parse_body(bytes.as_bytes(), false).unwrap().len(), fields, "{bytes}");
        }
        for bytes in ["[1]", "\"x\"", "1", "true", "{\"a\":1}x", "{\"a\":1}{}", "{\"a\":", "{a:1}", "nojson", "\u{0}"] {
            assert!(
                error_message(parse_body(bytes.as_bytes(), false)).contains("failed to decode JSON input"),
                "{bytes}"
            );
        }
        let error = error_message(parse_body(br#"{"password":"hunter2" "x"}"#, false));
        assert!(!error.contains("hunter2"), "{error}");
    }

    #[test]
    fn a_body_is_utf8_or_has_a_byte_order_mark() {
        let marked = "\u{feff}{\"a\":\"é\"}";
        let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [marked.as_bytes(), &utf16, "{\"a\":\r\"é\"}".as_bytes()] {
            assert_eq!(Value::Object(parse_body(bytes, false).unwrap()), serde_json::json!({"a": "é"}), "{bytes:x?}");
        }
        for bytes in [b"{\"a\":\"\xe9\"}", &utf16[2..]] {
            let error = error_message(parse_body(bytes, false));
            assert!(error.contains("save it as UTF-8"), "{error}");
        }
    }

    #[test]
    fn forms_need_their_media_type() {
        let fields = parse_body(b"a=b&c=d+e%21", true).unwrap();
        assert_eq!(Value::Object(fields), serde_json::json!({"a": "b", "c": "d e!"}));
        assert_eq!(Value::Object(parse_body(b" {\"a\":1}", true).unwrap()), serde_json::json!({"a": 1}));
        assert!(parse_body(b"a=b", false).is_err());
    }

    fn percent_encode(text: &str) -> String {
        text.bytes().map(|byte| format!("%{byte:02X}")).collect()
    }

    proptest! {
        #[test]
        fn decoding_is_done_exactly_once(text in "\\PC{1,40}") {
            let once = percent_encode(&text);
            prop_assert_eq!(percent_decode(&once, false).unwrap(), text.clone());
            let twice = percent_encode(&once);
            prop_assert_eq!(percent_decode(&twice, false).unwrap(), once.clone());
            prop_assert_eq!(decode_pairs(&format!("a={once}")).unwrap(), vec![("a".to_string(), text)]);
        }

        #[test]
        fn no_input_panics(bytes in prop::collection::vec(any::<u8>(), 0..200), is_form: bool) {
            let _ = parse_body(&bytes, is_form);
        }
    }
}
