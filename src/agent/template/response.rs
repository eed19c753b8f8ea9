//! Converts the server's answers for templates, and determines when each answer must be renewed or read again.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value as Json};

use crate::client::ApiSecret;
use crate::client::secret::{ApiAuth, WrapInfo};
use holdfast_base::runtime::UnixTime;
use holdfast_config::agent::TemplateConfig;
use holdfast_config::template::{Record, Value};

/// Returns the value of the template function `secret`.
pub fn secret_to_value(secret: &ApiSecret) -> Value {
    let map = |map: &Option<Map<String, Json>>| {
        map.clone().map_or(Value::Nil, |map| Value::from_response(&Json::Object(map)))
    };
    let auth = |auth: &ApiAuth| {
        make_record(
            "the token of an answer",
            vec![
                ("ClientToken", auth.client_token.as_str().into()),
                ("Accessor", auth.accessor.as_str().into()),
                ("Policies", strings_to_value(auth.policies.as_deref())),
                ("Metadata", map(&auth.metadata)),
                ("LeaseDuration", auth.lease_duration.into()),
                ("Renewable", auth.renewable.into()),
            ],
        )
    };
    let wrapped = |info: &WrapInfo| {
        make_record(
            "the wrapping of an answer",
            vec![
                ("Token", info.token.as_str().into()),
                ("TTL", info.ttl.into()),
                ("CreationTime", info.creation_time.as_str().into()),
                ("WrappedAccessor", info.wrapped_accessor.as_str().into()),
            ],
        )
    };
    make_record(
        "a secret",
        vec![
            ("RequestID", secret.request_id.as_str().into()),
            ("LeaseID", secret.lease_id.as_str().into()),
            ("LeaseDuration", secret.lease_duration.into()),
            ("Renewable", secret.renewable.into()),
            ("Data", map(&secret.data)),
            ("Warnings", strings_to_value(secret.warnings.as_deref())),
            ("Auth", secret.auth.as_ref().map_or(Value::Nil, auth)),
            ("WrapInfo", secret.wrap_info.as_ref().map_or(Value::Nil, wrapped)),
        ],
    )
}

/// Returns the value of the template function `secrets`: the names below a path, sorted.
pub fn list_to_value(secret: Option<&ApiSecret>) -> Value {
    let keys = secret.and_then(|secret| secret.get("keys")).and_then(Json::as_array);
    let mut names: Vec<&str> = keys.into_iter().flatten().filter_map(Json::as_str).collect();
    names.sort_unstable();
    names.into_iter().map(Value::from).collect()
}

pub fn make_record(name: &'static str, fields: Vec<(&'static str, Value)>) -> Value {
    Value::Record(Arc::new(Record { name, fields }))
}

fn strings_to_value(texts: Option<&[String]>) -> Value {
    texts.unwrap_or_default().iter().map(|text| Value::from(text.as_str())).collect()
}

/// The action for an answer that is about to expire.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RefreshAction {
    /// Renew the lease with this id and this original duration.
    Renew(String, Duration),
    /// Read the secret again.
    Fetch,
}

/// Times after which templates read their secrets again.
#[derive(Clone, Copy, Debug)]
pub struct RefreshSettings {
    /// Interval at which answers without an expiry are read again.
    pub every: Duration,
    /// The part of its duration after which an answer that cannot be renewed is read again.
    pub part: f64,
}

impl RefreshSettings {
    pub fn of(config: &TemplateConfig) -> RefreshSettings {
        RefreshSettings { every: config.static_secret_render_interval, part: config.lease_renewal_threshold }
    }
}

/// Returns the next action for an answer, and the time until then.
pub fn plan_refresh(secret: &ApiSecret, now: UnixTime, times: RefreshSettings) -> (RefreshAction, Duration) {
    let lease = seconds(secret.lease_duration);
    if !secret.lease_id.is_empty() && !lease.is_zero() {
        return match secret.renewable {
            // This leaves time for further attempts.
            true => (RefreshAction::Renew(secret.lease_id.clone(), lease), lease.mul_f64(2.0 / 3.0)),
            false => (RefreshAction::Fetch, lease.mul_f64(times.part)),
        };
    }
    // A token that was created for the template.
    if let Some(auth) = secret.auth.as_ref().filter(|auth| auth.lease_duration > 0) {
        return (RefreshAction::Fetch, seconds(auth.lease_duration).mul_f64(times.part));
    }
    // KV version 1 has a duration without a lease. Its fields are the user's, and say nothing about an end.
    if !lease.is_zero() {
        return (RefreshAction::Fetch, lease.mul_f64(times.part).clamp(SHORTEST, times.every.max(SHORTEST)));
    }
    (RefreshAction::Fetch, time_until_replacement(secret, now, times).unwrap_or(times.every).max(SHORTEST))
}

/// Returns the time after which an answer without a lease is read again, if its fields tell when it ends. A field
/// counts only beside the secret itself: the settings of a role have the same names.
fn time_until_replacement(secret: &ApiSecret, now: UnixTime, times: RefreshSettings) -> Option<Duration> {
    let has = |field: &str| secret.get(field).is_some();
    let number = |field: &str| secret.get(field).and_then(Json::as_i64);
    let until = |end: i64| seconds(end.saturating_sub(now.seconds()));
    let before_end = |left: Duration| left.mul_f64(times.part);
    if has("secret_id") {
        number("secret_id_ttl").filter(|ttl| *ttl > 0).map(seconds).map(before_end)
    } else if has("certificate") {
        number("expiration").map(until).map(before_end)
    } else if has("rotation_period") || has("rotation_schedule") {
        // The new password exists only after the rotation.
        number("ttl").map(|ttl| seconds(ttl.saturating_add(1)))
    } else if has("code") {
        // The same holds for the next code of TOTP.
        number("expire_time").map(|end| until(end).min(times.every))
    } else if has("token") && has("client_id") {
        // An identity token.
        number("ttl").filter(|ttl| *ttl > 0).map(|ttl| before_end(seconds(ttl)).min(times.every))
    } else {
        let end = ssh_certificate_end(secret.get("signed_key")?.as_str()?)?;
        Some(before_end(until(end)).min(times.every))
    }
}

/// Returns the end of an SSH certificate in seconds since 1970. OpenSSH's `PROTOCOL.certkeys` has the format.
fn ssh_certificate_end(text: &str) -> Option<i64> {
    fn skip_strings(bytes: &[u8], count: usize) -> Option<&[u8]> {
        (0..count).try_fold(bytes, |bytes, _| {
            let (length, rest) = bytes.split_first_chunk()?;
            rest.get(usize::try_from(u32::from_be_bytes(*length)).ok()?..)
        })
    }
    let mut words = text.split_whitespace();
    let (kind, bytes) = (words.next()?, STANDARD.decode(words.next()?).ok()?);
    let key_parts = match kind.trim_start_matches("sk-") {
        kind if kind.starts_with("ssh-ed25519") => 1,
        kind if kind.starts_with("ssh-dss") => 4,
        _ => 2,
    };
    // Before the end come: type, nonce, key; serial number (8 bytes), kind (4); id, principals; the start (8).
    let after_key = skip_strings(&bytes, 2 + key_parts + usize::from(kind.starts_with("sk-")))?;
    let end = skip_strings(after_key.get(12..)?, 2)?.get(8..)?.first_chunk()?;
    i64::try_from(u64::from_be_bytes(*end)).ok()
}

/// Converts a number of seconds from the server. The limit of 100 years keeps sums of times from overflowing.
fn seconds(number: i64) -> Duration {
    Duration::from_secs(number.clamp(0, 100 * 365 * 86400).unsigned_abs())
}

/// Minimum time between two reads of a secret, whatever the server says.
pub const SHORTEST: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn answers_determine_the_next_action() {
        let times = RefreshSettings { every: Duration::from_secs(300), part: 0.9 };
        let lease = |id: &str| RefreshAction::Renew(id.to_string(), Duration::from_secs(60));
        for (answer, what, after) in [
            (json!({ "lease_id": "a", "lease_duration": 60, "renewable": true }), lease("a"), 40),
            (json!({ "lease_id": "a", "lease_duration": 60, "renewable": false }), RefreshAction::Fetch, 54),
            (
                json!({ "auth": { "client_token": "t", "lease_duration": 100, "renewable": true } }),
                RefreshAction::Fetch,
                90,
            ),
            (json!({ "data": { "data": {} } }), RefreshAction::Fetch, 300),
            // KV version 1 returns a duration without a lease, which may be long.
            (json!({ "lease_duration": 2_764_800, "data": {} }), RefreshAction::Fetch, 300),
            (json!({ "lease_duration": 10, "data": {} }), RefreshAction::Fetch, 9),
            (json!({ "data": { "rotation_period": 86400, "ttl": 99 } }), RefreshAction::Fetch, 100),
            (json!({ "data": { "certificate": "", "expiration": 2000 } }), RefreshAction::Fetch, 900),
        ] {
            let secret: ApiSecret = serde_json::from_value(answer).unwrap();
            let found = plan_refresh(&secret, UnixTime(1_000_000_000_000), times);
            assert_eq!(found, (what, Duration::from_secs(after)), "{secret:?}");
        }
    }

    #[test]
    fn secrets_without_a_lease_are_replaced_before_their_end() {
        let times = RefreshSettings { every: Duration::from_secs(300), part: 0.9 };
        let mut cases = vec![
            (0, json!({ "secret_id": "s", "secret_id_ttl": 10 }), 9),
            (0, json!({ "secret_id": "s", "secret_id_ttl": 1000 }), 900),
            (0, json!({ "secret_id": "s", "secret_id_ttl": 0 }), 300),
            (0, json!({ "password": "p", "rotation_schedule": "0 * * * *", "ttl": 19 }), 20),
            (0, json!({ "token": "t", "client_id": "c", "ttl": 60 }), 54),
            (0, json!({ "token": "t", "client_id": "c", "ttl": 86400 }), 300),
            (0, json!({ "code": "123456", "expire_time": 1020 }), 20),
            (0, json!({ "signed_key": "ssh-rsa-cert-v01@openssh.com AAAA" }), 300),
            // The settings of roles, and the user's own fields in a cubbyhole and in KV version 1.
            (0, json!({ "secret_id_ttl": 10, "token_ttl": 10 }), 300),
            (0, json!({ "client_id": "c", "ttl": 60 }), 300),
            (0, json!({ "card": "1234", "expiration": 1229 }), 300),
            (2_764_800, json!({ "certificate": "c", "expiration": 20_301_231 }), 300),
        ];
        // `ssh-keygen` made these for three types of keys. They end at second 1100.
        let certificates = include_str!("tests/ssh-certificates.txt").lines();
        cases.extend(certificates.map(|certificate| (0, json!({ "signed_key": certificate }), 90)));
        for (duration, data, after) in cases {
            let secret = serde_json::from_value(json!({ "lease_duration": duration, "data": data })).unwrap();
            let found = plan_refresh(&secret, UnixTime(1_000_000_000_000), times);
            assert_eq!(found, (RefreshAction::Fetch, Duration::from_secs(after)), "{data}");
        }
    }
}
