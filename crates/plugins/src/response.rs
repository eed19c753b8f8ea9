//! Turns the reply of a plugin into the response, the lease or the error that Vault would make of it.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Map, Value, json};

use crate::lease::LeasedSecret;
use crate::login;
use crate::request::tuned_names;
use crate::wire::backend::{self as wire, PluginError, RequestReply};
use holdfast_backend::logical::{Error, Operation, RawBody, Response, Result};
use holdfast_base::runtime::UnixTime;
use holdfast_core::request::plugin::{PluginAnswer, PluginCall};
use holdfast_node::mounts::table::{Mount, MountClass};

/// The kinds of [`PluginError`] that have a meaning here.
pub(crate) const USER_ERROR: u32 = 1;
const WITH_STATUS: u32 = 3;
const BAD_REQUEST: u32 = 4;
pub(crate) const UNSUPPORTED_OPERATION: u32 = 5;
pub(crate) const UNSUPPORTED_PATH: u32 = 6;

/// The statuses of the errors that all plugins share.
const STATUSES: [(&str, u16); 5] = [
    ("permission denied", 403),
    ("unsupported operation", 405),
    ("unsupported path", 404),
    ("invalid request", 400),
    ("invalid credentials", 400),
];

/// The media types of a raw body. Any other counts as binary.
const MEDIA_TYPES: &str = "application/json application/jwk-set+json application/ocsp-response application/pem-certificate-chain \
    application/pkix-cert application/pkix-crl application/problem+json application/x-pem-file application/xml text/html text/plain";

/// The headers that `allowed_response_headers` can allow. A plugin shares the console's origin, so it may set no cookie.
const HEADERS: &str = "Content-Disposition ETag Last-Modified Link Location Replay-Nonce Retry-After WWW-Authenticate";

pub(crate) fn duration(nanos: i64) -> Duration {
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(0))
}

/// A response of a plugin that is no error.
pub(crate) struct Success {
    pub response: wire::Response,
    pub data: Option<Map<String, Value>>,
}

/// Returns `None` for an empty response. Vault wraps the errors of requests with a token in a list: `is_listed`.
pub(crate) fn split_reply(reply: RequestReply, is_listed: bool) -> Result<Option<Success>> {
    let parse = |response: wire::Response| {
        let data = serde_json::from_str(if response.data.is_empty() { "null" } else { &response.data });
        Ok::<_, Error>(Success {
            data: data.map_err(|error| broken(&format!("data that is no JSON object: {error}")))?,
            response,
        })
    };
    let success: Option<Success> = reply.response.map(parse).transpose()?;
    let data = success.as_ref().and_then(|success| success.data.as_ref());
    let is_error = |data: &&Map<String, Value>| data.len() == 1 || data.len() == 2 && data.contains_key("data");
    let refusal = data.filter(is_error).and_then(|data| data.get("error")).filter(|text| !text.is_null());
    let refusal = refusal.map(|text| text.as_str().map_or_else(|| text.to_string(), String::from));
    let Some(error) = reply.error else {
        return refusal.map_or(Ok(success), |message| Err(Error::Plugin { status: 400, message }));
    };
    let status = status_of(&error).unwrap_or(if success.is_some() { 400 } else { 500 });
    let own = if is_listed { format!("1 error occurred:\n\t* {}\n\n", error.message) } else { error.message };
    Err(Error::Plugin { status, message: refusal.unwrap_or(own) })
}

fn status_of(error: &PluginError) -> Option<u16> {
    match error.kind {
        WITH_STATUS => u16::try_from(error.status).ok().filter(|status| (400..600).contains(status)),
        BAD_REQUEST => Some(400),
        _ => STATUSES.iter().find(|(message, _)| error.message == *message).map(|(_, status)| *status),
    }
}

pub(crate) fn broken(what: &str) -> Error {
    Error::Unknown(format!("the plugin returned {what}"))
}

pub(crate) fn to_answer(reply: RequestReply, call: PluginCall<'_>, now: UnixTime) -> Result<PluginAnswer> {
    let Some(Success { mut response, data }) = split_reply(reply, call.caller.is_some())? else {
        let is_absent = call.operation == Operation::Read || call.operation.lists();
        return if is_absent { Err(Error::Absent) } else { Ok(PluginAnswer::default()) };
    };
    let is_login = call.caller.is_none() && call.mount.class == MountClass::Auth;
    let login = response.auth.take().map(|auth| match is_login {
        true => login::to_login(auth, call.path, response.warnings.clone(), now).map(Box::new),
        false => Err(broken("a token for a request that is no login")),
    });
    let lease = response.secret.take().map(|secret| match is_login {
        true => Err(broken("a leased secret for a login")),
        false => Ok(LeasedSecret::new_lease(secret, call.path, &response.data)),
    });
    let wrap_ttl = response.wrapping.as_ref().map(|wrapping| duration(wrapping.ttl)).filter(|ttl| !ttl.is_zero());
    let (login, lease) = (login.transpose()?, lease.transpose()?);
    let is_empty_list = |data: &Map<String, Value>| data.get("keys").map_or(data.is_empty(), |keys| *keys == json!([]));
    if call.operation.lists() && data.as_ref().is_none_or(is_empty_list) && response.warnings.is_empty() {
        return Err(Error::Absent);
    }
    Ok(PluginAnswer { response: to_response(response, data, call)?, lease, login, wrap_ttl })
}

fn to_response(sent: wire::Response, data: Option<Map<String, Value>>, call: PluginCall<'_>) -> Result<Response> {
    let mut response = Response { headers: allowed_headers(&sent, call.mount), ..Response::default() };
    let json = |status, body: String| Some(RawBody { content_type: "application/json", body: body.into(), status });
    if !sent.redirect.is_empty() {
        response.raw = json(307, String::new());
        response.headers.push(("Location", sent.redirect));
    } else if call.operation == Operation::Help {
        response.raw = json(200, sent.data);
    } else if let Some(data) = data.as_ref().filter(|data| data.contains_key("http_status_code")) {
        response.raw = Some(parse_raw_body(data)?);
        response.headers.push(("Content-Security-Policy", "sandbox; default-src 'none'".into()));
    } else {
        (response.data, response.warnings) = (data, sent.warnings);
    }
    Ok(response)
}

fn allowed_headers(sent: &wire::Response, mount: &Mount) -> Vec<(&'static str, String)> {
    let allowed = tuned_names(mount, "allowed_response_headers");
    let headers =
        sent.headers.iter().filter(|(name, _)| allowed.iter().any(|allowed| allowed.eq_ignore_ascii_case(name)));
    let known = headers
        .filter_map(|(name, values)| Some((HEADERS.split(' ').find(|it| it.eq_ignore_ascii_case(name))?, values)));
    known.flat_map(|(name, values)| values.texts.iter().map(move |value| (name, value.clone()))).collect()
}

fn parse_raw_body(data: &Map<String, Value>) -> Result<RawBody> {
    let text = |name: &str| data.get(name).and_then(Value::as_str).unwrap_or_default();
    let status = data["http_status_code"].as_u64().and_then(|status| u16::try_from(status).ok());
    let status =
        status.filter(|status| (200..600).contains(status)).ok_or_else(|| broken("an invalid http_status_code"))?;
    let media_type = text("http_content_type").split(';').next().unwrap_or_default().trim();
    let content_type =
        MEDIA_TYPES.split_whitespace().find(|known| *known == media_type).unwrap_or("application/octet-stream");
    // Go writes bytes as base64, and a text as it is.
    let body = STANDARD.decode(text("http_raw_body")).unwrap_or_else(|_| text("http_raw_body").into());
    Ok(RawBody { content_type, body: Bytes::from(body), status })
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_backend::logical::Request;

    fn answer(
        operation: Operation,
        response: Option<wire::Response>,
        error: Option<PluginError>,
    ) -> Result<PluginAnswer> {
        let (request, mount) = (&Request::internal("m/a"), &Mount::default());
        to_answer(
            RequestReply { response, error },
            PluginCall { request, mount, path: "a", operation, caller: None },
            UnixTime(0),
        )
    }

    fn with_data(data: Value) -> Option<wire::Response> {
        Some(wire::Response { data: data.to_string(), ..wire::Response::default() })
    }

    #[test]
    fn errors_have_the_statuses_of_vault() {
        let error = |kind, message: &str, status| Some(PluginError { kind, message: message.into(), status });
        for (response, error, status, message) in [
            (with_data(json!({ "error": "no" })), None, 400, "no"),
            (with_data(json!({ "error": "no" })), error(8, "permission denied", 0), 403, "no"),
            (None, error(0, "down", 0), 500, "down"),
            (None, error(WITH_STATUS, "taken", 409), 409, "taken"),
            (None, error(WITH_STATUS, "fine", 200), 500, "fine"),
            (None, error(UNSUPPORTED_PATH, "unsupported path", 0), 404, "unsupported path"),
        ] {
            assert_eq!(
                answer(Operation::Read, response, error).err(),
                Some(Error::Plugin { status, message: message.into() })
            );
        }
        assert!(answer(Operation::Read, with_data(json!({ "error": "a field", "b": 1 })), None).is_ok());
        assert_eq!(answer(Operation::List, with_data(json!({ "keys": [] })), None).err(), Some(Error::Absent));
    }

    #[test]
    fn a_secret_engine_cannot_log_anybody_in() {
        let response = wire::Response { auth: Some(wire::Auth::default()), ..wire::Response::default() };
        assert!(matches!(answer(Operation::Update, Some(response), None), Err(Error::Unknown(_))));
    }

    #[test]
    fn a_raw_body_runs_no_script_and_sets_no_cookie() {
        let data = json!({ "http_status_code": 200, "http_content_type": "text/html; charset=utf-8", "http_raw_body": "PGI+" });
        let mut sent = with_data(data).unwrap();
        sent.headers.insert("Set-Cookie".into(), crate::wire::Texts { texts: vec!["a=b".into()] });
        let response = answer(Operation::Read, Some(sent), None).unwrap().response;
        assert_eq!(response.raw.map(|raw| (raw.content_type, raw.body)), Some(("text/html", "<b>".into())));
        assert_eq!(response.headers, [("Content-Security-Policy", "sandbox; default-src 'none'".into())]);
    }
}
