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
use holdfast_base::secret::Secret;
use holdfast_base::telemetry::Metrics;

use crate::Handler;
use crate::body::{BodyBudget, BufferedBody, ParsedSize};
use crate::error::{Refusal, error_reply, panic_reply};
use crate::reply::Reply;
use crate::response::{append_rest, offloaded_reply};
use crate::service::{HandlerPanic, run_handler};

/// A forwarded request. It contains everything that the active node needs to serve the request as if it came from the
/// client.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
#[serde(transparent)]
pub struct ForwardedRequest(Message<Bytes>);

/// The receiver borrows `Data` from the bytes that it got.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
struct Message<Data> {
    id: String,
    operation: Operation,
    path: String,
    /// The fields as JSON text, so that numbers keep their exact form.
    data: Data,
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
        matches!(self.0.operation, Operation::Read | Operation::List | Operation::Scan | Operation::Help)
            && self.0.wrap_ttl.is_none()
            && !builtin_suffix(&self.0.path).is_some_and(|path| path.starts_with("sys/wrapping/"))
    }

    /// Returns the token that the client sent.
    pub fn token(&self) -> Option<Secret> {
        self.0.token.as_ref().map(|token| Secret::new(token.0.clone()))
    }
}

pub type ForwardedReply = Reply;

impl From<Request> for ForwardedRequest {
    fn from(request: Request) -> ForwardedRequest {
        let mut data = Vec::new();
        envelope::write_json(&mut data, &request.data);
        let mut headers = request.headers;
        if !request.client.certificates.is_empty()
            && builtin_suffix(&request.path).is_some_and(|path| path.starts_with("auth/"))
        {
            let certificates: Vec<String> =
                request.client.certificates.iter().map(|one| STANDARD.encode(one)).collect();
            headers.insert(CERTIFICATES.into(), certificates.join(","));
        }
        if !request.misplaced.is_empty() {
            headers.insert(MISPLACED.into(), serde_json::Value::from(request.misplaced).to_string());
        }
        ForwardedRequest(Message {
            id: request.id,
            operation: request.operation,
            path: request.path,
            data: data.into(),
            token: request.token.map(|token| Token(token.danger_expose().to_vec())),
            wrap_ttl: request.wrap_ttl,
            client: request.client,
            headers,
        })
    }
}

impl ForwardedRequest {
    /// Returns the approximate size in bytes.
    pub fn size(&self) -> usize {
        self.0.data.len()
    }

    /// Encodes as a version byte and postcard.
    pub fn encode(&self) -> Vec<u8> {
        encode_versioned(self)
    }

    /// Decodes a request.
    ///
    /// # Errors
    /// If the format version is unknown or the bytes are incomplete.
    pub fn decode(bytes: &[u8]) -> Result<Request, Error> {
        let (request, data) = decode_head(bytes)?;
        Ok(Request { data: decode_fields(data)?, ..request })
    }
}

/// Returns the request without its fields, and their text.
fn decode_head(bytes: &[u8]) -> Result<(Request, &[u8]), Error> {
    let mut forwarded: Message<&[u8]> = decode_versioned(bytes)?;
    if let Some(certificates) = forwarded.headers.remove(CERTIFICATES) {
        let decoded = certificates.split(',').map(|one| STANDARD.decode(one)).collect::<std::result::Result<_, _>>();
        forwarded.client.certificates = decoded
            .map_err(|_| Error::Internal("malformed forwarded request: its certificates cannot be read".to_string()))?;
    }
    let misplaced = forwarded.headers.remove(MISPLACED).and_then(|names| serde_json::from_str(&names).ok());
    let request = Request {
        id: forwarded.id,
        operation: forwarded.operation,
        path: forwarded.path,
        data: Map::new(),
        misplaced: misplaced.unwrap_or_default(),
        defaults: &[],
        token: forwarded.token.map(|token| Secret::new(token.0)),
        wrap_ttl: forwarded.wrap_ttl,
        client: forwarded.client,
        headers: forwarded.headers,
        resolved_namespace: None,
        upload: None,
    };
    Ok((request, forwarded.data))
}

fn decode_fields(text: &[u8]) -> Result<Map<String, serde_json::Value>, Error> {
    serde_json::from_slice(text)
        .map_err(|_| Error::Internal("malformed forwarded request: its data is not an object".to_string()))
}

/// Decodes the answer of [`ForwardServer::serve`]. Returns `None` if that node is not active and did nothing, so that the request
/// can be sent to another node. If the answer cannot be read, the outcome is unknown, because the request may have
/// had an effect.
///
/// # Errors
/// If the format version is unknown or the bytes are incomplete.
pub fn decode_reply(bytes: &[u8]) -> Result<Option<ForwardedReply>, Error> {
    decode_versioned(bytes).map_err(|_| Error::Unknown("the active node's answer could not be read".to_string()))
}

/// Serves the requests that the standbys forward to this node.
pub struct ForwardServer {
    handler: Arc<dyn Handler>,
    metrics: Metrics,
    offload: Offload,
    /// Each standby has its own limits, so they add up here. The listeners cannot share this budget: they hold a share
    /// while they forward, and two nodes may forward to each other during an election.
    budget: BodyBudget,
}

impl ForwardServer {
    pub fn new(handler: &Arc<dyn Handler>, metrics: &Metrics, offload: &Offload) -> Arc<ForwardServer> {
        let (handler, metrics, offload) = (Arc::clone(handler), metrics.clone(), offload.clone());
        Arc::new(ForwardServer { handler, metrics, offload, budget: BodyBudget::with_default_limits() })
    }

    /// Returns the bytes for [`decode_reply`]. The request runs to its end even if the connection breaks, and a panic ends
    /// only this request. A node that is no longer active says so and does not forward the request again.
    // The future is boxed so that this crate compiles it, and not the crate that awaits it.
    #[inline(never)]
    pub fn serve(self: Arc<Self>, bytes: Bytes) -> BoxFuture<'static, Vec<u8>> {
        Box::pin(async move { encode_reply(&self.answer(bytes).await) })
    }

    async fn answer(&self, bytes: Bytes) -> Option<ForwardedReply> {
        let length = bytes.len();
        let head =
            move || decode_head(&bytes).map(|(request, text)| (request, ParsedSize::of(text), bytes.slice_ref(text)));
        let (mut request, size, text) = match self.offload.compute(length, head).await {
            Ok(decoded) => decoded,
            Err(error) => return Some(error_reply(&error, "")),
        };
        let id = request.id.clone();
        let held = match size.is_free() {
            true => None,
            false => match Box::pin(self.reserve(&request, size)).await {
                Ok(held) => Some(held),
                Err(refusal) => return Some(refusal.reply(&id)),
            },
        };
        let offload = self.offload.for_client(&request.client.address);
        let without_fields = request.clone();
        request.data = match offload.compute(text.len(), move || decode_fields(&text)).await {
            Ok(fields) => fields,
            Err(error) => return Some(error_reply(&error, &id)),
        };
        match run_handler(&self.handler, &self.metrics, request, held).await {
            Ok(Ok(mut response)) => {
                let rest = response.rest.take();
                let tenant = async { self.handler.tenant_of(&without_fields).await };
                Some(append_rest(offloaded_reply(&self.offload, tenant, response, &id).await, rest, &id).await)
            }
            Ok(Err(Error::Standby)) => None,
            Ok(Err(error)) => Some(error_reply(&error, &id)),
            Err(HandlerPanic) => Some(panic_reply(&id)),
        }
    }

    async fn reserve(&self, request: &Request, size: ParsedSize) -> Result<Arc<BufferedBody>, Refusal> {
        let mut held = BufferedBody::default();
        self.budget.for_request(&*self.handler, request).await?.reserve_parsed(&mut held, size).await?;
        Ok(Arc::new(held))
    }
}

/// Serves one request with a [`ForwardServer`] of its own, so its memory counts for no other request.
pub fn serve<'a>(
    handler: &'a Arc<dyn Handler>,
    metrics: &'a Metrics,
    offload: &'a Offload,
    bytes: Bytes,
) -> BoxFuture<'a, Vec<u8>> {
    ForwardServer::new(handler, metrics, offload).serve(bytes)
}

fn encode_reply(answer: &Option<ForwardedReply>) -> Vec<u8> {
    encode_versioned(answer)
}

fn encode_versioned(message: &impl serde::Serialize) -> Vec<u8> {
    // Postcard fails only for sequences of unknown length, and there are none.
    let mut bytes = Vec::with_capacity(1 + postcard::experimental::serialized_size(message).unwrap_or_default());
    bytes.push(VERSION);
    postcard::to_extend(message, bytes).unwrap_or_default()
}

fn decode_versioned<'a, T: serde::Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, Error> {
    match bytes.split_first() {
        Some((&VERSION, rest)) => {
            postcard::from_bytes(rest).map_err(|_| Error::Internal("malformed forwarded request".to_string()))
        }
        _ => Err(Error::Internal("the forwarded request has an unknown version".to_string())),
    }
}

const VERSION: u8 = 1;

/// Name under which the client's certificates are forwarded among the headers. HTTP has no header of this name.
const CERTIFICATES: &str = ":client-certificates";

/// The same for [`Request::misplaced`].
const MISPLACED: &str = ":misplaced";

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
            misplaced: vec!["n".into()],
            defaults: &[],
            token: Some(Secret::from("hvs.x")),
            wrap_ttl: Some(Duration::from_secs(60)),
            client: Client {
                address: "192.0.2.1".into(),
                port: 1234,
                certificates: Arc::new([vec![1, 2], vec![3]]),
                ..Client::default()
            },
            headers: BTreeMap::from([("x-vault-request".to_string(), "true".to_string())]),
            resolved_namespace: None,
            upload: None,
        };
        let bytes = ForwardedRequest::from(request.clone()).encode();
        let back = ForwardedRequest::decode(&bytes).unwrap();
        assert_eq!(
            (back.id, back.operation, back.path, back.data, back.wrap_ttl, back.client, back.headers),
            (request.id, request.operation, request.path, data, request.wrap_ttl, request.client, request.headers)
        );
        assert_eq!(back.misplaced, ["n"]);
        assert!(back.token.unwrap().constant_time_eq(b"hvs.x"));
        assert!(
            !format!("{:?}", ForwardedRequest::from(Request { token: Some(Secret::from("hvs.x")), ..blank_request() }))
                .contains("120")
        );
    }

    fn blank_request() -> Request {
        Request { operation: Operation::Read, ..Request::internal("") }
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
