//! The format of requests that a standby forwards to the active node, and of the answers. `raft/transport` sends them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde_json::Map;

use holdfast_backend::logical::envelope;
use holdfast_backend::logical::namespace::builtin_suffix;
use holdfast_backend::logical::{Client, Error, Operation, Request};
use holdfast_base::runtime::Offload;
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::secret::Secret;
use holdfast_base::telemetry::Metrics;

use crate::Handler;
use crate::reply::Reply;

/// A forwarded request. It contains everything that the active node needs to serve the request as if it came from the
/// client.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub struct ForwardedRequest {
    id: String,
    operation: Operation,
    path: String,
    /// The fields as JSON text, so that numbers keep their exact form.
    data: Vec<u8>,
    token: Option<Token>,
    wrap_ttl: Option<Duration>,
    client: Client,
    headers: BTreeMap<String, String>,
}

/// A token without `Debug` output.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
struct Token(Vec<u8>);

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Token")
    }
}

impl ForwardedRequest {
    /// Returns whether this is a read without response wrapping, which would create a token.
    pub fn is_plain_read(&self) -> bool {
        matches!(self.operation, Operation::Read | Operation::List | Operation::Scan | Operation::Help)
            && self.wrap_ttl.is_none()
            && !builtin_suffix(&self.path).is_some_and(|path| path.starts_with("sys/wrapping/"))
    }

    /// Returns the token that the client sent.
    pub fn token(&self) -> Option<Secret> {
        self.token.as_ref().map(|token| Secret::new(token.0.clone()))
    }
}

pub type ForwardedReply = Reply;

impl From<Request> for ForwardedRequest {
    fn from(request: Request) -> ForwardedRequest {
        let mut data = Vec::new();
        envelope::write_json(&mut data, &request.data);
        let mut headers = request.headers;
        plant!("forwarded-to-root", headers.remove(holdfast_backend::logical::namespace::HEADER));
        if !request.client.certificates.is_empty()
            && builtin_suffix(&request.path).is_some_and(|path| path.starts_with("auth/"))
        {
            let certificates: Vec<String> =
                request.client.certificates.iter().map(|one| STANDARD.encode(one)).collect();
            headers.insert(CERTIFICATES.into(), certificates.join(","));
        }
        ForwardedRequest {
            id: request.id,
            operation: request.operation,
            path: request.path,
            data,
            token: request.token.map(|token| Token(token.danger_expose().to_vec())),
            wrap_ttl: request.wrap_ttl,
            client: request.client,
            headers,
        }
    }
}

impl ForwardedRequest {
    /// Returns the approximate size in bytes.
    pub fn size(&self) -> usize {
        self.data.len()
    }

    /// Encodes as a version byte and postcard.
    pub fn encode(&self) -> Vec<u8> {
        // Postcard fails only for sequences of unknown length, and there are none.
        postcard::to_extend(self, vec![VERSION]).unwrap_or_default()
    }

    /// Decodes a request.
    ///
    /// # Errors
    /// If the format version is unknown or the bytes are incomplete.
    pub fn decode(bytes: &[u8]) -> Result<Request, Error> {
        let mut forwarded: ForwardedRequest = decode_versioned(bytes)?;
        if let Some(certificates) = forwarded.headers.remove(CERTIFICATES) {
            let decoded =
                certificates.split(',').map(|one| STANDARD.decode(one)).collect::<std::result::Result<_, _>>();
            forwarded.client.certificates = decoded.map_err(|_| {
                Error::Internal("malformed forwarded request: its certificates cannot be read".to_string())
            })?;
        }
        let data: Map<String, serde_json::Value> = serde_json::from_slice(&forwarded.data)
            .map_err(|_| Error::Internal("malformed forwarded request: its data is not an object".to_string()))?;
        Ok(Request {
            id: forwarded.id,
            operation: forwarded.operation,
            path: forwarded.path,
            data,
            token: forwarded.token.map(|token| Secret::new(token.0)),
            wrap_ttl: forwarded.wrap_ttl,
            client: forwarded.client,
            headers: forwarded.headers,
            upload: None,
        })
    }
}

/// Decodes the answer of [`serve`]. Returns `None` if that node is not active and did nothing, so that the request
/// can be sent to another node. If the answer cannot be read, the outcome is unknown, because the request may have
/// had an effect.
///
/// # Errors
/// If the format version is unknown or the bytes are incomplete.
pub fn decode_reply(bytes: &[u8]) -> Result<Option<ForwardedReply>, Error> {
    decode_versioned(bytes).map_err(|_| Error::Unknown("the active node's answer could not be read".to_string()))
}

/// Serves a forwarded request on the active node and returns the bytes for [`decode_reply`]. The request runs to its end even
/// if the connection breaks, and a panic ends only this request. A node that is no longer active says so and does not
/// forward the request again.
// The future is boxed so that this crate compiles it, and not the crate that awaits it.
#[inline(never)]
pub fn serve<'a>(
    handler: &'a Arc<dyn Handler>,
    metrics: &'a Metrics,
    offload: &'a Offload,
    bytes: Bytes,
) -> BoxFuture<'a, Vec<u8>> {
    Box::pin(decode_and_serve(handler, metrics, offload, bytes))
}

async fn decode_and_serve(handler: &Arc<dyn Handler>, metrics: &Metrics, offload: &Offload, bytes: Bytes) -> Vec<u8> {
    let answer = match offload.compute(bytes.len(), move || ForwardedRequest::decode(&bytes)).await {
        Err(error) => Some(crate::error::error_reply(&error, "")),
        Ok(request) => {
            let id = request.id.clone();
            match crate::service::run_handler(handler, metrics, request, None).await {
                Ok(Ok(response)) => Some(crate::response::buffered_reply(response, &id).await),
                Ok(Err(Error::Standby)) => None,
                Ok(Err(error)) => Some(crate::error::error_reply(&error, &id)),
                Err(crate::service::HandlerPanic) => Some(crate::error::panic_reply(&id)),
            }
        }
    };
    encode_reply(&answer)
}

fn encode_reply(answer: &Option<ForwardedReply>) -> Vec<u8> {
    postcard::to_extend(answer, vec![VERSION]).unwrap_or_default()
}

fn decode_versioned<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    match bytes.split_first() {
        Some((&VERSION, rest)) => {
            postcard::from_bytes(rest).map_err(|_| Error::Internal("malformed forwarded request".to_string()))
        }
        _ => Err(Error::Internal("the forwarded request has an unknown version".to_string())),
    }
}

const VERSION: u8 = 1;

/// Name under which the client's certificates are forwarded among the headers. HTTP has no header of this name, and
/// older nodes ignore it.
const CERTIFICATES: &str = ":client-certificates";

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_forwarded_request_decodes_to_the_original() {
        let Value::Object(mut data) = json!({"a": {"b": [1, null, "x"]}}) else { panic!() };
        data.insert("n".into(), serde_json::from_str("1.10").unwrap());
        let request = Request {
            id: "id".into(),
            operation: Operation::Update,
            path: "auth/cert/login".into(),
            data: data.clone(),
            token: Some(Secret::from("hvs.x")),
            wrap_ttl: Some(Duration::from_secs(60)),
            client: Client {
                address: "192.0.2.1".into(),
                port: 1234,
                certificates: Arc::new([vec![1, 2], vec![3]]),
                ..Client::default()
            },
            headers: BTreeMap::from([("x-vault-request".to_string(), "true".to_string())]),
            upload: None,
        };
        let bytes = ForwardedRequest::from(request.clone()).encode();
        let back = ForwardedRequest::decode(&bytes).unwrap();
        assert_eq!(
            (back.id, back.operation, back.path, back.data, back.wrap_ttl, back.client, back.headers),
            (request.id, request.operation, request.path, data, request.wrap_ttl, request.client, request.headers)
        );
        assert!(back.token.unwrap().constant_time_eq(b"hvs.x"));
        assert!(
            !format!("{:?}", ForwardedRequest::from(Request { token: Some(Secret::from("hvs.x")), ..blank_request() }))
                .contains("120")
        );
    }

    fn blank_request() -> Request {
        Request {
            id: String::new(),
            operation: Operation::Read,
            path: String::new(),
            data: Map::new(),
            token: None,
            wrap_ttl: None,
            client: Client::default(),
            headers: BTreeMap::new(),
            upload: None,
        }
    }

    #[test]
    fn a_forwarded_answer_decodes_to_the_original() {
        for answer in [None, Some(Reply::json(503, "{}").with_header("Retry-After", "1"))] {
            assert_eq!(decode_reply(&encode_reply(&answer)).unwrap(), answer);
        }
        assert!(matches!(decode_reply(b""), Err(Error::Unknown(_))));
    }

    proptest! {
        #[test]
        fn no_bytes_panic(bytes in prop::collection::vec(any::<u8>(), 0..100)) {
            let _ = ForwardedRequest::decode(&bytes);
            let _ = decode_reply(&bytes);
        }
    }
}
