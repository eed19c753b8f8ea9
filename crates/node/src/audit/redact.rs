//! Decides which parts of an entry are readable and which are hashed. No other file does.
//!
//! All strings in the data of requests and responses are hashed. Field names are not, and numbers and booleans only in
//! secret fields. A hash is an HMAC with the device's own salt, so that equal values have equal hashes within one log.

use std::borrow::Cow;
use std::collections::BTreeSet;

use aws_lc_rs::hmac;
use serde_json::{Map, Value};

use super::options::Options;
use holdfast_backend::logical::Error;
use holdfast_backend::logical::envelope::write_json;
use holdfast_base::telemetry::log::IN_PATH;

/// Prefix of each hash.
pub const HASH_PREFIX: &str = "hmac-sha256:";

/// Redaction rules of a device.
#[derive(Clone)]
pub struct Redactor {
    /// On a processor without instructions for SHA-256, AWS-LC hashes faster than the crate `sha2`.
    key: hmac::Key,
    /// The hash of the empty text, which most responses of KV contain.
    empty_digits: [u8; 64],
    raw: bool,
    hides_accessors: bool,
    elides_lists: bool,
}

impl Redactor {
    /// Returns the rules for these options and this salt.
    pub fn new(salt: &[u8; 32], options: &Options) -> Redactor {
        Redactor::with_salt(salt, options)
    }

    /// Like [`Redactor::new`], for a salt of any length.
    pub(super) fn with_salt(salt: &[u8], options: &Options) -> Redactor {
        let key = hmac::Key::new(hmac::HMAC_SHA256, salt);
        Redactor {
            empty_digits: hash_digits(&key, ""),
            key,
            raw: options.log_raw,
            hides_accessors: options.hmac_accessor,
            elides_lists: options.elide_list_responses,
        }
    }

    /// Returns the hash of a text in the device's log.
    pub fn hash(&self, text: &[u8]) -> String {
        format!("{HASH_PREFIX}{}", hex::encode(hmac::sign(&self.key, text)))
    }

    /// Appends a token or another secret text as JSON, hashed.
    pub(super) fn write_secret(&self, out: &mut Vec<u8>, text: &str) {
        if self.raw {
            return write_json(out, text);
        }
        let digits = if text.is_empty() { self.empty_digits } else { hash_digits(&self.key, text) };
        out.reserve(HASH_PREFIX.len() + digits.len() + 2);
        out.push(b'"');
        out.extend_from_slice(HASH_PREFIX.as_bytes());
        out.extend_from_slice(&digits);
        out.push(b'"');
    }

    /// Appends an accessor as JSON.
    pub(super) fn write_accessor(&self, out: &mut Vec<u8>, text: &str) {
        if self.hides_accessors { self.write_secret(out, text) } else { write_json(out, text) }
    }

    /// Appends an object as JSON. With `is_secret`, all fields but the plain ones are treated as secret.
    pub(super) fn write_data(
        &self,
        out: &mut Vec<u8>,
        data: &Map<String, Value>,
        is_secret: bool,
        names: &FieldNames<'_>,
    ) {
        if self.raw { write_json(out, data) } else { self.write_object(out, data, is_secret, names) }
    }

    /// `is_secret` says whether the object is within a secret field.
    fn write_object(&self, out: &mut Vec<u8>, data: &Map<String, Value>, is_secret: bool, names: &FieldNames<'_>) {
        out.push(b'{');
        for (index, (name, value)) in data.iter().enumerate() {
            if index > 0 {
                out.push(b',');
            }
            write_json(out, name);
            out.push(b':');
            let is_secret = is_secret || !value.is_string() && names.is_secret(name);
            self.write_value(out, value, names.plain.contains(name.as_str()), is_secret, names);
        }
        out.push(b'}');
    }

    fn write_value(&self, out: &mut Vec<u8>, value: &Value, is_plain: bool, is_secret: bool, names: &FieldNames<'_>) {
        match value {
            Value::String(text) if !is_plain => self.write_secret(out, text),
            Value::Number(_) | Value::Bool(_) if is_secret && !is_plain => self.write_secret(out, &value.to_string()),
            Value::Object(object) => self.write_object(out, object, is_secret, names),
            Value::Array(values) => {
                out.push(b'[');
                for (index, value) in values.iter().enumerate() {
                    if index > 0 {
                        out.push(b',');
                    }
                    self.write_value(out, value, is_plain, is_secret, names);
                }
                out.push(b']');
            }
            other => write_json(out, other),
        }
    }

    /// Like [`Redactor::write_data`], for an object as `serde_json` writes it.
    pub(super) fn write_data_text(&self, out: &mut Vec<u8>, data: &[u8], is_secret: bool, names: &FieldNames<'_>) {
        if self.raw {
            return out.extend_from_slice(data);
        }
        let (start, scope) = (out.len(), FieldScope { is_plain: false, is_secret, depth: 0 });
        let rest = std::str::from_utf8(data).ok().and_then(|text| self.write_value_text(out, text, scope, names));
        if rest != Some("") {
            // Text in another form must neither reveal a secret nor break the entry.
            out.truncate(start);
            self.write_secret(out, &String::from_utf8_lossy(data));
        }
    }

    /// Like [`Redactor::write_value`], for the value at the start of `text`. Returns the text after that value.
    fn write_value_text<'a>(
        &self,
        out: &mut Vec<u8>,
        text: &'a str,
        scope: FieldScope,
        names: &FieldNames<'_>,
    ) -> Option<&'a str> {
        let (literal, rest) = match text.as_bytes().first()? {
            b'{' => return self.write_items_text(out, text, *b"{}", scope, names),
            b'[' => return self.write_items_text(out, text, *b"[]", scope, names),
            b'"' => split_string(text)?,
            b'-' | b'0'..=b'9' | b't' | b'f' | b'n' => text.split_at(text.find([',', '}', ']'])?),
            _ => return None,
        };
        match literal.starts_with('"') {
            true if !scope.is_plain => self.write_secret(out, &unquote(literal)?),
            false if scope.is_secret && !scope.is_plain && literal != "null" => self.write_secret(out, literal),
            _ => out.extend_from_slice(literal.as_bytes()),
        }
        Some(rest)
    }

    /// Appends the object or the array at the start of `text`, and returns the text after it.
    fn write_items_text<'a>(
        &self,
        out: &mut Vec<u8>,
        text: &'a str,
        [open, close]: [u8; 2],
        outer: FieldScope,
        names: &FieldNames<'_>,
    ) -> Option<&'a str> {
        let mut scope = FieldScope { depth: outer.depth.checked_add(1)?, ..outer };
        let mut rest = text.strip_prefix(char::from(open))?;
        out.push(open);
        let mut has_item = !rest.starts_with(char::from(close));
        while has_item {
            if open == b'{' {
                let (literal, after) = split_string(rest)?;
                let name = unquote(literal)?;
                rest = after.strip_prefix(':')?;
                out.extend_from_slice(literal.as_bytes());
                out.push(b':');
                scope.is_plain = names.plain.contains(&*name);
                scope.is_secret = outer.is_secret || !rest.starts_with('"') && names.is_secret(&name);
            }
            rest = self.write_value_text(out, rest, scope, names)?;
            has_item = rest.starts_with(',');
            if has_item {
                out.push(b',');
                rest = &rest[1..];
            }
        }
        out.push(close);
        rest.strip_prefix(char::from(close))
    }

    /// Appends the data of a list response as JSON: the names, or their number.
    pub(super) fn write_list_data(&self, out: &mut Vec<u8>, data: &Map<String, Value>, names: &FieldNames<'_>) {
        if !self.elides_lists {
            return self.write_data(out, data, false, names);
        }
        let count = |value: &Value| match value {
            Value::Array(names) => names.len(),
            Value::Object(names) => names.len(),
            _ => 0,
        };
        let counted = ["keys", "key_info"].into_iter().filter_map(|name| Some((name, count(data.get(name)?))));
        write_json(out, &counted.collect::<std::collections::BTreeMap<_, _>>());
    }

    /// Returns the path of a request, with hashes for tokens and accessors, which old endpoints have in their paths.
    pub(super) fn redact_path<'a>(&self, path: &'a str) -> Cow<'a, str> {
        if self.raw {
            return Cow::Borrowed(path);
        }
        let named = IN_PATH.iter().find_map(|family| path.strip_prefix(family)).filter(|rest| !rest.is_empty());
        if let Some(rest) = named {
            return Cow::Owned(format!("{}{}", &path[..path.len() - rest.len()], self.hash(rest.as_bytes())));
        }
        if !path.contains("hv") {
            return Cow::Borrowed(path);
        }
        let is_token = |part: &str| TOKENS.iter().any(|begin| part.starts_with(begin));
        let part = |part: &str| if is_token(part) { self.hash(part.as_bytes()) } else { part.to_string() };
        Cow::Owned(path.split('/').map(part).collect::<Vec<_>>().join("/"))
    }

    /// Returns the field `error` of a response's entry. Alerts for Vault look for its words about wrong credentials.
    pub(super) fn redact_failure<'a>(&self, error: &'a Error, has_wrong_credentials: bool) -> Cow<'a, str> {
        match without_headers(error) {
            Error::Invalid(_) if has_wrong_credentials && !self.raw => Cow::Borrowed("invalid credentials"),
            _ => self.redact_error(error),
        }
    }

    /// Returns the field `error` of a response's data. If that is among the `plain` fields, a refusal has its own words.
    pub(super) fn redact_error_field<'a>(&self, error: &'a Error, plain: &[String]) -> Cow<'a, str> {
        let is_plain = !self.raw && plain.iter().any(|name| name == "error");
        let text = match without_headers(error) {
            Error::Invalid(messages) => messages.first(),
            Error::Forbidden(message) | Error::NoRoute(message) => Some(message),
            _ => None,
        };
        match text.filter(|text| is_plain && !contains_token(text)) {
            Some(text) => Cow::Borrowed(first_chars(text, ERROR_CHARS)),
            None => self.redact_error(error),
        }
    }

    /// Returns the kind of an error. The full text could repeat secrets that the client sent.
    pub(super) fn redact_error<'a>(&self, error: &'a Error) -> Cow<'a, str> {
        if self.raw {
            return Cow::Owned(error.to_string());
        }
        Cow::Borrowed(match error {
            Error::Invalid(_) => "invalid request",
            Error::Denied(_) | Error::Forbidden(_) => "permission denied",
            Error::Absent => "nothing is there",
            Error::NoRoute(_) => "unsupported path",
            Error::Unsupported => "unsupported operation",
            Error::TooLarge | Error::EntryTooLarge => "request too large",
            Error::TooMany { .. } => "quota exceeded",
            Error::With { error, .. } => return self.redact_error(error),
            Error::Sealed => "Vault is sealed",
            Error::Unavailable(_) | Error::Conflict => "not carried out, may be sent again",
            Error::Standby => "this node is not the active node",
            Error::Unknown(_) => "the outcome is unknown",
            Error::Internal(_) | Error::Plugin { status: 500.., .. } => "internal error",
            Error::Plugin { status: 403, .. } => "permission denied",
            Error::Plugin { .. } => "invalid request",
        })
    }
}

fn hash_digits(key: &hmac::Key, text: &str) -> [u8; 64] {
    let mut digits = [0; 64];
    hex::encode_to_slice(hmac::sign(key, text.as_bytes()), &mut digits).expect("two digits a byte");
    digits
}

/// Characters that an entry keeps of the words of an error.
const ERROR_CHARS: usize = 512;

pub(super) fn without_headers(error: &Error) -> &Error {
    match error {
        Error::With { error, .. } => without_headers(error),
        error => error,
    }
}

/// Returns whether a client's text may contain a token.
pub(super) fn contains_token(text: &str) -> bool {
    TOKENS.iter().any(|prefix| text.contains(prefix))
}

pub(super) fn first_chars(text: &str, count: usize) -> &str {
    text.char_indices().nth(count).map_or(text, |(end, _)| &text[..end])
}

/// The rules for a value in JSON text, which come from the fields around it.
#[derive(Clone, Copy)]
struct FieldScope {
    is_plain: bool,
    is_secret: bool,
    /// Its type limits the recursion, at twice the depth that `serde_json` parses.
    depth: u8,
}

/// Splits the text after the JSON string at its start.
fn split_string(text: &str) -> Option<(&str, &str)> {
    let mut rest = text.strip_prefix('"')?;
    loop {
        let (before, after) = rest.split_once('"')?;
        rest = after;
        let backslashes = before.bytes().rev().take_while(|byte| *byte == b'\\').count();
        if backslashes.is_multiple_of(2) {
            return Some(text.split_at(text.len() - rest.len()));
        }
    }
}

/// Returns the content of a JSON string.
fn unquote(literal: &str) -> Option<Cow<'_, str>> {
    match literal.contains('\\') {
        true => serde_json::from_str(literal).ok().map(Cow::Owned),
        false => literal.strip_prefix('"')?.strip_suffix('"').map(Cow::Borrowed),
    }
}

impl std::fmt::Debug for Redactor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Redactor")
    }
}

/// Names of the secret fields of the server's own endpoints; the catalog has those of the backends. Endpoints take a number
/// or a boolean there as its text, so it is hashed like that text. `src/catalog.rs` has a test that none is missing here.
pub const SECRET_FIELDS: &[&str] = &[
    "aws_secret_access_key",
    "aws_session_token",
    "azure_account_key",
    "client_secret",
    "code",
    "code_verifier",
    "data",
    "dr_operation_token",
    "google_service_account_key",
    "id",
    "key",
    "leader_client_key",
    "mfa_code",
    "mfa_payload",
    "otp",
    "password",
    "receipt",
    "role_id",
    "token",
    "unlock_key",
    "url",
];

const TOKENS: [&str; 3] = ["hvs.", "hvb.", "hvr."];

/// The names of the fields that have their own rules.
pub(super) struct FieldNames<'a> {
    /// A client chooses both the fields and these names, so no field may search the whole list.
    plain: BTreeSet<&'a str>,
    secret: Option<&'a BTreeSet<&'static str>>,
}

impl<'a> FieldNames<'a> {
    pub(super) const NONE: FieldNames<'static> = FieldNames { plain: BTreeSet::new(), secret: None };

    /// Strings in the `plain` fields stay readable. `secret` adds to [`SECRET_FIELDS`].
    pub(super) fn new(plain: &'a [String], secret: Option<&'a BTreeSet<&'static str>>) -> FieldNames<'a> {
        FieldNames { plain: plain.iter().map(String::as_str).collect(), secret }
    }

    fn is_secret(&self, name: &str) -> bool {
        SECRET_FIELDS.contains(&name) || self.secret.is_some_and(|secret| secret.contains(name))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NAME: &str = r#"data|key|plain|[a"\\é:]{0,3}"#;
    const TEXT: &str = r#"[a1n"\\\né,:{}\[\]]{0,12}"#;

    fn redactor(raw: bool) -> Redactor {
        let key = hmac::Key::new(hmac::HMAC_SHA256, b"salt");
        Redactor { empty_digits: hash_digits(&key, ""), key, raw, hides_accessors: true, elides_lists: false }
    }

    fn any_value() -> impl Strategy<Value = Value> {
        let literal =
            r"null|true|false|-?[1-9][0-9]{0,25}(\.10)?(e400)?".prop_map(|text| text.parse::<Value>().unwrap());
        prop_oneof![literal, TEXT.prop_map(Value::String)].prop_recursive(4, 32, 4, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..4).prop_map(Value::Array),
                prop::collection::vec((NAME, inner), 0..4).prop_map(Value::from_iter),
            ]
        })
    }

    proptest! {
        #[test]
        fn text_is_redacted_like_its_value(
            fields in prop::collection::vec((NAME, any_value()), 0..4),
            is_secret in any::<bool>(),
            raw in prop::bool::weighted(0.1),
        ) {
            let (data, plain) = (Map::from_iter(fields), ["plain".to_string(), "\"".to_string()]);
            let secret = BTreeSet::from(["a"]);
            let names = FieldNames::new(&plain, Some(&secret));
            let (mut of_value, mut of_text) = (Vec::new(), Vec::new());
            redactor(raw).write_data(&mut of_value, &data, is_secret, &names);
            redactor(raw).write_data_text(&mut of_text, &serde_json::to_vec(&data).unwrap(), is_secret, &names);
            prop_assert_eq!(String::from_utf8(of_text), String::from_utf8(of_value));
        }

        #[test]
        fn damaged_text_reveals_no_value(damage in TEXT) {
            let (text, mut out) = ([r#"{"a":"secret","b":"#, damage.as_str()].concat(), Vec::new());
            redactor(false).write_data_text(&mut out, text.as_bytes(), true, &FieldNames::NONE);
            prop_assert!(!String::from_utf8_lossy(&out).contains("secret"));
        }
    }

    #[test]
    fn text_in_another_form_is_hashed_whole() {
        for text in [r#"{"a": "b"}"#, r#"{"a":"b"#, "{}x", "", "[".repeat(100_000).as_str()] {
            let mut out = Vec::new();
            redactor(false).write_data_text(&mut out, text.as_bytes(), false, &FieldNames::NONE);
            assert_eq!(serde_json::from_slice::<String>(&out).unwrap(), redactor(false).hash(text.as_bytes()));
        }
    }
}
