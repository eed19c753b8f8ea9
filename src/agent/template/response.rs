//! Converts the server's answers for templates, and determines when each answer must be renewed or read again.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Map, Value as Json};

use crate::client::ApiSecret;
use crate::client::secret::{ApiAuth, WrapInfo};
use crate::runtime::UnixTime;
use crate::template::{Record, Value};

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

/// Returns the next action for an answer, and the time until then.
pub fn plan_refresh(secret: &ApiSecret, now: UnixTime, times: RefreshSettings) -> (RefreshAction, Duration) {
    let seconds = |number: i64| Duration::from_secs(u64::try_from(number).unwrap_or(0));
    let number = |field: &str| secret.get(field).and_then(Json::as_i64);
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
    // Secrets that the server rotates contain the time until the next rotation. They are read one second later.
    if let (Some(_), Some(ttl)) = (secret.get("rotation_period"), number("ttl")) {
        return (RefreshAction::Fetch, seconds(ttl.saturating_add(1)));
    }
    // A certificate that was issued by a write.
    if let Some(end) = number("expiration") {
        let left = seconds(end.saturating_sub(now.seconds()));
        return (RefreshAction::Fetch, left.mul_f64(times.part).max(SHORTEST));
    }
    match lease.is_zero() {
        true => (RefreshAction::Fetch, times.every),
        false => (RefreshAction::Fetch, lease.mul_f64(times.part).clamp(SHORTEST, times.every.max(SHORTEST))),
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
}
