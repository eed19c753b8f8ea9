//! Removes the agent's own token from responses, so that a client cannot use it without the agent.

use std::io;

use bytes::Bytes;
use http::{Response, header};
use percent_encoding::percent_decode_str;
use serde_json::Value;

use super::body::{ProxyBody, buffer_body};
use holdfast_base::secret::Secret;
use holdfast_base::text::json;

/// Returns whether the response to this path and query can have the token of its request.
pub(super) fn returns_token(target: &str) -> bool {
    let target = percent_decode_str(target).decode_utf8_lossy();
    let path = target.split('?').next().unwrap_or_default();
    let mut segments = path.rsplit('/').filter(|segment| !["", "."].contains(segment));
    matches!(segments.next(), Some("lookup" | "lookup-self" | "renew" | "renew-self"))
        && segments.next() == Some("token")
}

/// Leaves out the same fields as Vault's agent. The body must not be compressed.
pub(super) async fn redact_token(response: Response<ProxyBody>, token: &Secret) -> io::Result<Response<ProxyBody>> {
    let (mut head, body) = response.into_parts();
    let (mut body, None) = buffer_body(body).await? else {
        return Err(io::Error::other("the description of the token is too long"));
    };
    let mut fields: Value = json::parse(&body).unwrap_or_default();
    let is_own = |value: &Value| value.as_str().is_some_and(|text| token.constant_time_eq(text.as_bytes()));
    let (is_lookup, is_renewal) = (is_own(&fields["data"]["id"]), is_own(&fields["auth"]["client_token"]));
    if is_lookup && let Some(data) = fields["data"].as_object_mut() {
        data.retain(|name, _| name != "id" && name != "accessor");
    }
    if is_renewal {
        (fields["auth"]["client_token"], fields["auth"]["accessor"]) = ("".into(), "".into());
    }
    if is_lookup || is_renewal {
        body = Bytes::from(fields.to_string());
        head.headers.remove(header::CONTENT_LENGTH);
    }
    Ok(Response::from_parts(head, body.into()))
}
