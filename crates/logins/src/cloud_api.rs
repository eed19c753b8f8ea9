//! What the logins `github`, `gcp` and `azure` share: their questions, the names in a cloud, and the times in its tokens.

use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use holdfast_backend::import::{Import, Object};
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::{Effect, RenewalLimits, jws};
use holdfast_base::runtime::UnixTime;
use holdfast_outbound::{TransportError, percent_encode};

/// Number of pages that a login reads of one list.
pub(crate) const PAGES_MAX: usize = 50;

/// Accepted difference between the clocks of a cloud and of this server, in seconds.
pub(crate) const SKEW: i64 = 60;

/// Field of Vault Enterprise, with which a mount proves its identity by a token of this server.
const WORKLOAD_IDENTITY: Field = Field::unsupported(
    "identity_token_audience",
    "is not supported: give credentials, or give the server its own identity in the cloud",
);

/// The fields of Vault Enterprise in `config`, apart from those that turn a rotation by time on.
pub(crate) const ENTERPRISE_FIELDS: &[Field] = &[
    WORKLOAD_IDENTITY,
    Field::unsupported("rotation_window", "is not supported: call rotate-root when you want a rotation"),
    Field::new(
        "identity_token_ttl",
        FieldKind::Duration,
        "Not needed: it applies only with identity_token_audience, which is refused.",
    )
    .deprecated(),
    Field::new(
        "disable_automated_rotation",
        FieldKind::Flag,
        "Not needed: the server never rotates this credential by itself.",
    )
    .deprecated(),
];

/// Returns the reply to a question. It contains the question, because the settings may change before the request runs again.
pub(crate) fn build_reply(question: &Value, found: impl Serialize) -> Value {
    json!({ "asked": question, "found": found })
}

/// Returns the content of a reply; `None` if this question has not been answered yet.
pub(crate) fn read_reply<T: DeserializeOwned>(reply: Option<&Value>, question: &Value) -> Result<Option<T>> {
    reply.filter(|reply| reply["asked"] == *question).map(|reply| decode(&reply["found"])).transpose()
}

/// Adds the question to a reply that is an object, for [`current_reply`].
pub(crate) fn attach_question(mut reply: Value, question: &Value) -> Value {
    if reply.is_object() {
        reply["asked"] = question.clone();
    }
    reply
}

/// Returns the provider's reply only if it was requested with the current settings. Otherwise a login could pass the old
/// restrictions and get the new policies.
pub(crate) fn current_reply<'a>(reply: Option<&'a Value>, question: &Value) -> Option<&'a Value> {
    reply.filter(|reply| reply.get("asked").is_none_or(|asked| asked == question))
}

/// Reads a question or a reply of this server.
pub(crate) fn decode<T: DeserializeOwned>(value: &Value) -> Result<T> {
    T::deserialize(value).map_err(|_| Error::Internal("cannot read a question to another service".into()))
}

/// Turns a repeated login into the decision on a renewal.
pub(crate) fn renewal_of(login: Effect) -> Result<RenewalLimits> {
    match login {
        Effect::Ask(question) => Ok(RenewalLimits::with_question(question)),
        Effect::Login(login) => {
            let limits = login.token.renewal_limits();
            Ok(RenewalLimits { login: Some(login), ..limits })
        }
        _ => Err(Error::Internal("a repeated login has no result".into())),
    }
}

/// Removes the settings of Vault Enterprise from an imported `config`. They restrict no caller.
pub(crate) fn without_enterprise_settings(import: &mut Import<'_>, config: Object) -> Object {
    if config.is_set(WORKLOAD_IDENTITY.name) {
        import.note_change("config", "identity_token_audience has no effect: the server uses its own identity");
    }
    import.without_root_rotation("config", config).without(&[WORKLOAD_IDENTITY.name, "identity_token_ttl"])
}

/// Returns a text of a JSON object; empty if it is missing.
pub(crate) fn text<'a>(object: &'a Value, name: &str) -> &'a str {
    object[name].as_str().unwrap_or_default()
}

/// Returns the entries of a JSON array; none if it is missing.
pub(crate) fn entries(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Encodes a name as one segment of a path. Refuses each name that a server could read as another path.
pub(crate) fn path_segment(name: &str) -> Result<String> {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-_.@:+".contains(letter);
    match (1..=256).contains(&name.len()) && name.chars().all(is_allowed) && !name.starts_with('.') {
        true => Ok(percent_encode(name)),
        false => Err(Error::invalid(format!("\"{:.64}\" is not a valid name", name.escape_debug().to_string()))),
    }
}

/// Returns whether two names differ only in case. Both directions count, because the lower case of the Kelvin sign is `k`.
pub(crate) fn is_same(one: &str, other: &str) -> bool {
    one.to_lowercase() == other.to_lowercase() && one.to_uppercase() == other.to_uppercase()
}

/// Returns the claims of a token that is valid now, and the time until its end. The signature is not checked.
pub(crate) fn current_claims(token: &str, now: UnixTime) -> Result<(Value, Duration)> {
    jws::check_size("jwt", token)?;
    let claims = jws::JwsHeader::from_token(token).and_then(|_| jws::unverified_claims(token));
    let claims = claims.filter(Value::is_object).ok_or_else(|| Error::field("jwt", "expected a signed JWT"))?;
    let from_now = |name: &str| claims[name].as_f64().map(|time| (time as i64).saturating_sub(now.seconds()));
    let Some(left) = from_now("exp").filter(|left| *left > -SKEW) else {
        return Err(Error::invalid("the token has expired, or has no expiration time (exp)"));
    };
    if !claims["nbf"].is_null() && !claims["nbf"].is_number() {
        return Err(Error::invalid("the start of the token (nbf) is not a number"));
    }
    if from_now("nbf").is_some_and(|wait| wait > SKEW) {
        return Err(Error::invalid("the token is not valid yet (nbf)"));
    }
    Ok((claims, Duration::from_secs(u64::try_from(left).unwrap_or(0))))
}

pub(crate) fn signature_error() -> Error {
    Error::invalid("no known key verifies the signature of the token")
}

pub(crate) fn unanswered(service: &str, error: &TransportError) -> Error {
    Error::Unavailable(format!("{service} did not answer: {error}"))
}

pub(crate) fn too_many_pages(what: &str) -> Error {
    Error::invalid(format!("the list of {what} has more than {PAGES_MAX} pages"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_one_segment_of_a_path() {
        assert_eq!(path_segment("web@shop.example").unwrap(), "web%40shop.example");
        for name in ["", ".", "..", "a/b", "a%2Fb", "a?b", "a#b", "a b", "a\\b", "a\n", &"a".repeat(257)] {
            assert!(path_segment(name).is_err(), "{name}");
        }
    }

    #[test]
    fn names_differ_only_in_case() {
        assert!(is_same("Küche-1", "KÜCHE-1"));
        assert!(!is_same("\u{212a}ube", "kube") && !is_same("\u{17f}hop", "shop"));
    }

    #[test]
    fn a_reply_counts_only_for_its_question() {
        let reply = build_reply(&json!({ "url": "a" }), 7);
        assert_eq!(read_reply::<u8>(Some(&reply), &json!({ "url": "a" })), Ok(Some(7)));
        assert_eq!(read_reply::<u8>(Some(&reply), &json!({ "url": "b" })), Ok(None));
    }
}
