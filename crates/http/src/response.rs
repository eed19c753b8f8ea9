//! Converts an answer of the core to HTTP.

use bytes::Bytes;
use tokio::sync::mpsc::Receiver;

use holdfast_backend::logical::{Error, Response, data_text, envelope};
use holdfast_base::limits;
use holdfast_base::runtime::Offload;
use holdfast_base::runtime::meter::{INLINE_BYTES, run_in_slot};
use holdfast_base::runtime::shares::TenantId;
use holdfast_base::text::json;

use crate::completeness::Completeness;
use crate::error;
use crate::reply::Reply;

/// Returns the answer to a successful request.
pub fn success_reply(mut response: Response, request_id: &str) -> Reply {
    let headers = std::mem::take(&mut response.headers);
    headers
        .into_iter()
        .fold(encode_response(response, request_id), |reply, (name, value)| reply.with_header(name, value))
}

/// Like [`success_reply`], but a large answer is encoded and freed beside the threads that Raft needs, in a slot of its
/// tenant. Only a large answer awaits `tenant`.
pub(crate) async fn offloaded_reply(
    offload: &Offload,
    tenant: impl Future<Output = Option<TenantId>>,
    response: Response,
    request_id: &str,
) -> Reply {
    let is_long = response.data.as_ref().is_some_and(|data| json::has_size(data, INLINE_BYTES));
    let tenant = if is_long { tenant.await } else { None };
    let mut reply = None;
    run_in_slot(offload, tenant.unwrap_or_default(), is_long, || reply = Some(success_reply(response, request_id)))
        .await;
    reply.unwrap_or_else(|| error::panic_reply(request_id))
}

fn encode_response(response: Response, request_id: &str) -> Reply {
    if data_text::get(&response).is_none()
        && let Some(raw) = response.raw
    {
        let reply = Reply::raw(raw.status, raw.content_type, raw.body);
        return response.headers.into_iter().fold(reply, |reply, (name, value)| reply.with_header(name, value));
    }
    match (is_empty(&response), response.absent) {
        (true, true) => Reply::json(404, "{\"errors\":[]}\n"),
        (true, false) => Reply::json(if response.accepted { 202 } else { 204 }, ""),
        (false, absent) => {
            let status = match (absent, response.accepted) {
                (true, _) => 404,
                (false, true) => 202,
                (false, false) => response.partial.unwrap_or(200),
            };
            Reply::json(status, envelope::render(&response, request_id))
        }
    }
}

/// Like [`success_reply`], but waits for the whole body, for a node that forwards it in one message.
pub async fn buffered_reply(mut response: Response, request_id: &str) -> Reply {
    let rest = response.rest.take();
    append_rest(success_reply(response, request_id), rest, request_id).await
}

/// Appends the parts of a streamed answer to its beginning.
pub(crate) async fn append_rest(mut reply: Reply, rest: Option<Receiver<Bytes>>, request_id: &str) -> Reply {
    if let Some(mut rest) = rest {
        let mut body = reply.body.to_vec();
        let mut completeness = Completeness::of_media_type(reply.content_type.as_bytes());
        if !body.is_empty() {
            completeness.push(&body);
        }
        while let Some(part) = rest.recv().await {
            completeness.push(&part);
            body.extend_from_slice(&part);
            if body.len() > limits::MESSAGE_BYTES_MAX {
                let reason = "the response is too long to be forwarded: ask the active node directly, or for one page \
                              (limit, after)";
                return error::error_reply(&Error::Unavailable(reason.into()), request_id);
            }
        }
        if !completeness.is_complete() {
            let reason = "the active node could not complete the response, and its log has the reason: try again";
            return error::error_reply(&Error::Unavailable(reason.into()), request_id);
        }
        reply.body = body.into();
    }
    reply
}

fn is_empty(response: &Response) -> bool {
    response.data.is_none()
        && response.auth.is_none()
        && response.wrap_info.is_none()
        && response.warnings.is_empty()
        && response.lease_duration.is_none()
        && response.lease.is_none()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use serde_json::{Value, json};

    use super::*;
    use holdfast_backend::logical::{Auth, RawBody, WrapInfo};
    use holdfast_base::runtime::UnixTime;

    fn format_reply(response: Response) -> String {
        let reply = success_reply(response, "11111111-2222-4333-8444-555555555555");
        format!("{} {:?}", reply.status, String::from_utf8_lossy(&reply.body)).replace("\\\"", "\"")
    }

    #[test]
    fn empty_is_204_and_absent_is_404() {
        assert_eq!(format_reply(Response::empty()), "204 \"\"");
        assert_eq!(format_reply(Response { absent: true, ..Response::default() }), "404 \"{\"errors\":[]}\\n\"");
        let mut gone = Response::data(json!({"data": null, "metadata": {"version": 1}}));
        gone.absent = true;
        insta::assert_snapshot!(format_reply(gone), @r#"404 "{"request_id":"11111111-2222-4333-8444-555555555555","lease_id":"","renewable":false,"lease_duration":0,"data":{"data":null,"metadata":{"version":1}},"wrap_info":null,"warnings":null,"auth":null,"mount_type":""}""#);
    }

    #[test]
    fn data_and_warnings() {
        let response =
            Response::data(json!({"b": 1.10, "a": "x\n\"é", "z": 123456789012345678901234567890_u128 as f64}))
                .warn("careful");
        let text = format_reply(response);
        assert!(text.contains(r#""warnings":["careful"]"#), "{text}");
        assert!(text.contains(r#""data":{"a":"#), "{text}");
    }

    #[test]
    fn numbers_are_kept_to_the_digit() {
        let text = r#"{"e":1e400,"f":1.10,"n":123456789012345678901234567890}"#;
        let Ok(Value::Object(data)) = serde_json::from_str(text) else { panic!("an object") };
        let reply = success_reply(Response { data: Some(data), ..Response::default() }, "id");
        let body = String::from_utf8_lossy(&reply.body).into_owned();
        assert!(body.contains("1.10") && body.contains("123456789012345678901234567890"), "{body}");
    }

    #[test]
    fn flat_shows_the_data_twice() {
        let response = Response::data(json!({"keys": ["a"], "data": 1})).with_top_level_data();
        insta::assert_snapshot!(format_reply(response), @r#"200 "{"keys":["a"],"request_id":"11111111-2222-4333-8444-555555555555","lease_id":"","renewable":false,"lease_duration":0,"data":{"data":1,"keys":["a"]},"wrap_info":null,"warnings":null,"auth":null,"mount_type":""}\n""#);
    }

    #[test]
    fn auth_and_wrapping() {
        let auth = Auth {
            client_token: "hvs.x".into(),
            accessor: "acc".into(),
            policies: vec!["default".into()],
            token_policies: vec!["default".into()],
            identity_policies: vec![],
            entity_id: String::new(),
            metadata: BTreeMap::new(),
            lease_duration: Duration::from_secs(3600),
            renewable: true,
            token_type: "service",
            orphan: false,
            num_uses: 0,
            mfa_requirement: None,
        };
        let response = Response { auth: Some(auth), ..Response::default() };
        insta::assert_snapshot!(format_reply(response), @r#"200 "{"request_id":"11111111-2222-4333-8444-555555555555","lease_id":"","renewable":false,"lease_duration":0,"data":null,"wrap_info":null,"warnings":null,"auth":{"client_token":"hvs.x","accessor":"acc","policies":["default"],"token_policies":["default"],"metadata":null,"lease_duration":3600,"renewable":true,"entity_id":"","token_type":"service","orphan":false,"mfa_requirement":null,"num_uses":0},"mount_type":""}\n""#);
        let wrap_info = WrapInfo {
            token: "hvs.w".into(),
            accessor: "acc".into(),
            ttl: Duration::from_secs(60),
            creation_time: UnixTime(1_774_260_930_123_000_000),
            creation_path: "sys/mounts".into(),
            wrapped_accessor: None,
        };
        let response = Response { wrap_info: Some(wrap_info), ..Response::default() };
        insta::assert_snapshot!(format_reply(response), @r#"200 "{"request_id":"","lease_id":"","renewable":false,"lease_duration":0,"data":null,"wrap_info":{"token":"hvs.w","accessor":"acc","ttl":60,"creation_time":"2026-03-23T10:15:30.123Z","creation_path":"sys/mounts"},"warnings":null,"auth":null,"mount_type":""}\n""#);
    }

    #[test]
    fn a_raw_body_is_sent_unchanged() {
        let raw = RawBody { content_type: "text/plain", body: "x".into(), status: 429 };
        assert_eq!(format_reply(Response { raw: Some(raw), ..Response::default() }), "429 \"x\"");
    }
}
