//! Turns calls into requests of the Vault API, and answers into results.

use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};

use crate::cluster::http::{HttpError, HttpResponse};
use crate::history::access::{AccessCall, AccessOutcome, TokenParams};
use crate::history::kv::TIMED_OUT;

/// The request of a call.
pub(super) struct ApiRequest {
    pub method: Method,
    pub path: String,
    pub body: Option<Value>,
    /// TTL of the wrapping token, if the answer is to be wrapped.
    pub wrap: Option<Duration>,
}

/// Name of the policy that lets a token create tokens and renew itself.
pub const GROW: &str = "grow";

/// Text of that policy.
pub const GROW_TEXT: &str = "path \"auth/token/create\" { capabilities = [\"create\", \"update\"] }\n\
                             path \"auth/token/renew-self\" { capabilities = [\"update\"] }";

/// Path of the role to which the secret ids belong.
pub const ROLE: &str = "auth/approle/role/sim";

/// Id of that role.
pub const ROLE_ID: &str = "sim-role";

pub fn policy_name(policy: usize) -> String {
    format!("guard{policy}")
}

/// Returns the path of the secret to which a policy allows access.
pub fn secret_path(policy: usize) -> String {
    format!("secret/data/guarded{policy}")
}

/// Returns the text of a policy. If it is open, it allows its secret by the exact path, and a pattern denies all
/// secrets. If it is closed, a pattern denies all secrets, and another pattern with lower priority allows this one. So
/// a wrong priority of rules is visible in both cases.
pub fn policy_text(policy: usize, open: bool) -> String {
    let rule = |path: &str, capability: &str| format!("path \"{path}\" {{ capabilities = [\"{capability}\"] }}\n");
    match open {
        true => rule(&secret_path(policy), "read") + &rule("secret/data/guarded*", "deny"),
        false => rule("secret/data/g*", "deny") + &rule(&format!("secret/+/guarded{policy}*"), "read"),
    }
}

fn create_token_body(terms: &TokenParams, policies: usize) -> Value {
    let own: Vec<usize> = terms.policy.map_or_else(|| (0..policies).collect(), |policy| vec![policy]);
    let names: Vec<String> = own.into_iter().map(policy_name).chain([GROW.to_string()]).collect();
    json!({
        "policies": names,
        "no_default_policy": true,
        "num_uses": terms.uses,
        "ttl": terms.ttl.as_secs(),
        "explicit_max_ttl": terms.max.as_secs(),
    })
}

/// Returns the request of a call. `id` is the id of the token or wrapping token that the call is about.
pub(super) fn build_request(deed: &AccessCall, id: &str, policies: usize) -> ApiRequest {
    let post = |path: String, body: Value| ApiRequest { method: Method::POST, path, body: Some(body), wrap: None };
    let mount_path = |mount: &usize| format!("sys/mounts/m{mount}");
    let key_path = |mount: &usize| format!("m{mount}/data/key");
    match deed {
        AccessCall::Create { terms, .. } => post("auth/token/create".into(), create_token_body(terms, policies)),
        AccessCall::Renew { .. } => post("auth/token/renew-self".into(), json!({})),
        AccessCall::Revoke { .. } => post("auth/token/revoke".into(), json!({ "token": id })),
        AccessCall::Use { policy, .. } => {
            ApiRequest { method: Method::GET, path: secret_path(*policy), body: None, wrap: None }
        }
        AccessCall::SetPolicy { policy, open, cas } => {
            let cas = if *cas == 0 { -1 } else { i64::try_from(*cas).unwrap_or(i64::MAX) };
            let body = json!({ "policy": policy_text(*policy, *open), "cas": cas });
            post(format!("sys/policies/acl/{}", policy_name(*policy)), body)
        }
        AccessCall::Wrap { wrap, ttl } => {
            ApiRequest { wrap: Some(*ttl), ..post("sys/wrapping/wrap".into(), json!({ "wrap": wrap })) }
        }
        AccessCall::Unwrap { .. } => post("sys/wrapping/unwrap".into(), json!({})),
        AccessCall::Issue { uses, .. } => post(format!("{ROLE}/secret-id"), json!({ "num_uses": uses })),
        AccessCall::LogIn { .. } => post("auth/approle/login".into(), json!({ "role_id": ROLE_ID, "secret_id": id })),
        AccessCall::Enable { mount } => post(mount_path(mount), json!({ "type": "kv", "options": { "version": "2" } })),
        AccessCall::Disable { mount } => {
            ApiRequest { method: Method::DELETE, path: mount_path(mount), body: None, wrap: None }
        }
        AccessCall::Store { mount, serial } => post(key_path(mount), json!({ "data": { "serial": serial } })),
        AccessCall::Load { mount } => ApiRequest { method: Method::GET, path: key_path(mount), body: None, wrap: None },
    }
}

/// Returns the result of a call by its answer, if there was one.
pub(super) fn classify_response(
    deed: &AccessCall,
    result: &Result<Result<HttpResponse, HttpError>, tokio::time::error::Elapsed>,
) -> AccessOutcome {
    let unknown = |why: String| AccessOutcome::Unknown { why };
    let answer = match result {
        Ok(Ok(answer)) => answer,
        Ok(Err(HttpError::Connect(_))) => return AccessOutcome::Unsent,
        Ok(Err(error)) => return unknown(error.to_string()),
        Err(_) => return unknown(TIMED_OUT.to_string()),
    };
    match (deed, answer.status) {
        (AccessCall::Load { .. }, 200) => match answer.body["data"]["data"]["serial"].as_u64() {
            Some(serial) => AccessOutcome::Saw { serial },
            None => unknown(format!("an answer without a serial: {}", answer.body)),
        },
        (AccessCall::Unwrap { wrap }, 200) if answer.body["data"]["wrap"] != json!(wrap) => {
            unknown(format!("another answer was wrapped: {}", answer.body))
        }
        (_, 200..300) => AccessOutcome::Done,
        _ if answer.is_secondary_refusal() => AccessOutcome::Unsent,
        (_, 403) => AccessOutcome::Denied,
        // Only sys/health uses 429 and 47x for nodes that are sealed or in standby.
        (_, status @ 400..500) => AccessOutcome::Refused { status },
        (_, status) => unknown(format!("status {status}")),
    }
}
