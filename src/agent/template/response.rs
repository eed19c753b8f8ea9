//! Converts the server's answers for templates, and determines when each answer must be renewed or read again.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Map, Value as Json};

use crate::client::ApiSecret;
use crate::client::secret::{ApiAuth, WrapInfo};
use crate::runtime::UnixTime;
use crate::template::{Record, Value};

/// Returns the value of the template function `secret`.
pub fn of_secret(secret: &ApiSecret) -> Value {
    let map =
        |map: &Option<Map<String, Json>>| map.clone().map_or(Value::Nil, |map| Value::of_answer(&Json::Object(map)));
    let auth = |auth: &ApiAuth| {
        record(
            "the token of an answer",
            vec![
                ("ClientToken", auth.client_token.as_str().into()),
                ("Accessor", auth.accessor.as_str().into()),
                ("Policies", texts(auth.policies.as_deref())),
                ("Metadata", map(&auth.metadata)),
                ("LeaseDuration", auth.lease_duration.into()),
                ("Renewable", auth.renewable.into()),
            ],
        )
    };
    let wrapped = |info: &WrapInfo| {
        record(
            "the wrapping of an answer",
            vec![
                ("Token", info.token.as_str().into()),
                ("TTL", info.ttl.into()),
                ("CreationTime", info.creation_time.as_str().into()),
                ("WrappedAccessor", info.wrapped_accessor.as_str().into()),
            ],
        )
    };
    record(
        "a secret",
        vec![
            ("RequestID", secret.request_id.as_str().into()),
            ("LeaseID", secret.lease_id.as_str().into()),
            ("LeaseDuration", secret.lease_duration.into()),
            ("Renewable", secret.renewable.into()),
            ("Data", map(&secret.data)),
            ("Warnings", texts(secret.warnings.as_deref())),
            ("Auth", secret.auth.as_ref().map_or(Value::Nil, auth)),
            ("WrapInfo", secret.wrap_info.as_ref().map_or(Value::Nil, wrapped)),
        ],
    )
}

/// Returns the value of the template function `secrets`: the names below a path, sorted.
pub fn of_list(secret: Option<&ApiSecret>) -> Value {
    let keys = secret.and_then(|secret| secret.get("keys")).and_then(Json::as_array);
    let mut names: Vec<&str> = keys.into_iter().flatten().filter_map(Json::as_str).collect();
    names.sort_unstable();
    names.into_iter().map(Value::from).collect()
}

pub fn record(name: &'static str, fields: Vec<(&'static str, Value)>) -> Value {
    Value::Record(Arc::new(Record { name, fields }))
}

fn texts(texts: Option<&[String]>) -> Value {
    texts.unwrap_or_default().iter().map(|text| Value::from(text.as_str())).collect()
}

/// The action for an answer that is about to expire.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// Renew the lease with this id and this original duration.
    Renew(String, Duration),
    /// Read the secret again.
    Fetch,
}

/// Times after which templates read their secrets again.
#[derive(Clone, Copy, Debug)]
pub struct Times {
    /// Interval at which answers without an expiry are read again.
    pub every: Duration,
    /// The part of its duration after which an answer that cannot be renewed is read again.
    pub part: f64,
}

/// Returns the next action for an answer, and the time until then.
pub fn next(secret: &ApiSecret, now: UnixTime, times: Times) -> (Next, Duration) {
    let seconds = |number: i64| Duration::from_secs(u64::try_from(number).unwrap_or(0));
    let number = |field: &str| secret.get(field).and_then(Json::as_i64);
    let lease = seconds(secret.lease_duration);
    if !secret.lease_id.is_empty() && !lease.is_zero() {
        return match secret.renewable {
            // This leaves time for further attempts.
            true => (Next::Renew(secret.lease_id.clone(), lease), lease.mul_f64(2.0 / 3.0)),
            false => (Next::Fetch, lease.mul_f64(times.part)),
        };
    }
    // A token that was created for the template.
    if let Some(auth) = secret.auth.as_ref().filter(|auth| auth.lease_duration > 0) {
        return (Next::Fetch, seconds(auth.lease_duration).mul_f64(times.part));
    }
    // Secrets that the server rotates contain the time until the next rotation. They are read one second later.
    if let (Some(_), Some(ttl)) = (secret.get("rotation_period"), number("ttl")) {
        return (Next::Fetch, seconds(ttl.saturating_add(1)));
    }
    // A certificate that was issued by a write.
    if let Some(end) = number("expiration") {
        let left = seconds(end.saturating_sub(now.seconds()));
        return (Next::Fetch, left.mul_f64(times.part).max(SHORTEST));
    }
    match lease.is_zero() {
        true => (Next::Fetch, times.every),
        false => (Next::Fetch, lease.mul_f64(times.part).clamp(SHORTEST, times.every.max(SHORTEST))),
    }
}

/// Minimum time between two reads of a secret, whatever the server says.
pub const SHORTEST: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn answers_determine_the_next_action() {
        let times = Times { every: Duration::from_secs(300), part: 0.9 };
        let lease = |id: &str| Next::Renew(id.to_string(), Duration::from_secs(60));
        for (answer, what, after) in [
            (json!({ "lease_id": "a", "lease_duration": 60, "renewable": true }), lease("a"), 40),
            (json!({ "lease_id": "a", "lease_duration": 60, "renewable": false }), Next::Fetch, 54),
            (json!({ "auth": { "client_token": "t", "lease_duration": 100, "renewable": true } }), Next::Fetch, 90),
            (json!({ "data": { "data": {} } }), Next::Fetch, 300),
            // KV version 1 returns a duration without a lease, which may be long.
            (json!({ "lease_duration": 2_764_800, "data": {} }), Next::Fetch, 300),
            (json!({ "lease_duration": 10, "data": {} }), Next::Fetch, 9),
            (json!({ "data": { "rotation_period": 86400, "ttl": 99 } }), Next::Fetch, 100),
            (json!({ "data": { "certificate": "", "expiration": 2000 } }), Next::Fetch, 900),
        ] {
            let secret: ApiSecret = serde_json::from_value(answer).unwrap();
            let found = next(&secret, UnixTime(1_000_000_000_000), times);
            assert_eq!(found, (what, Duration::from_secs(after)), "{secret:?}");
        }
    }
}
