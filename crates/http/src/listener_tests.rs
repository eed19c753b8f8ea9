//! Tests requests over real loopback sockets.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use http_body_util::{BodyExt, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::{ForwardedReply, ForwardedRequest, HealthStatus, Reply, forward, self_signed};
use holdfast_backend::logical::{Error, Operation, RawBody, Request, Response};
use holdfast_base::runtime::net::SocketFile;
use holdfast_base::runtime::{Entropy, Offload};
use holdfast_base::sync::Mutex;
use holdfast_config::listener::ProxyBehavior;
use holdfast_core::request::pipeline::BodyLimit;

/// Returns the request in its answer, or misbehaves if the path says so.
#[derive(Default)]
struct EchoHandler {
    finished: Arc<AtomicUsize>,
    standby: AtomicBool,
    draining: AtomicBool,
    forwarded: Arc<Mutex<Vec<Request>>>,
}

impl Handler for EchoHandler {
    fn handle(&self, request: Request) -> BoxFuture<'static, holdfast_backend::logical::Result<Response>> {
        let (finished, standby) = (Arc::clone(&self.finished), self.standby.load(Ordering::Relaxed));
        Box::pin(async move {
            if standby {
                return Err(Error::Standby);
            }
            match request.path.as_str() {
                "panic" => panic!("planted"),
                "endless-login" | "endless" => {
                    finished.fetch_add(1, Ordering::Relaxed);
                    std::future::pending().await
                }
                "slow" => {
                    tokio::time::sleep(Duration::from_millis(300)).await;
                    finished.fetch_add(1, Ordering::Relaxed);
                    Ok(Response::empty())
                }
                "whole-list" => Ok(streamed_json(br#"{"keys":["a"]}"#)),
                "half-list" => Ok(streamed_json(br#"{"keys":["a""#)),
                "sys/storage/raft/snapshot" if request.token.is_none() => Err(Error::denied()),
                "sys/storage/raft/snapshot" => {
                    let (mut pieces, mut len) = (request.upload.and_then(|upload| upload.take()).unwrap(), 0);
                    while let Some(piece) = pieces.next().await {
                        len += piece?.len();
                    }
                    Ok(Response::data(json!({ "len": len })))
                }
                _ => Ok(Response::data(json!({
                    "path": request.path, "data": request.data, "client": request.client.address,
                    "token": request.token.is_some(),
                }))),
            }
        })
    }

    fn admit<'a>(
        &'a self,
        request: &'a Request,
        may_be_large: bool,
    ) -> BoxFuture<'a, holdfast_backend::logical::Result<Option<BodyLimit>>> {
        let limit = BodyLimit { bytes: limits::OPEN_BODY, refusal: Error::TooLarge };
        Box::pin(std::future::ready(Ok((may_be_large && request.path == "endless-login").then_some(limit))))
    }

    fn takes_upload(&self, path: &str, operation: Operation) -> bool {
        (path, operation) == ("sys/storage/raft/snapshot", Operation::Update)
    }

    fn health(&self) -> HealthStatus {
        HealthStatus { initialized: true, version: "1.19.0".into(), ..HealthStatus::default() }
    }

    fn forward(
        &self,
        request: ForwardedRequest,
    ) -> BoxFuture<'static, holdfast_backend::logical::Result<ForwardedReply>> {
        let request = ForwardedRequest::decode(&request.encode()).unwrap();
        self.forwarded.lock().push(request);
        Box::pin(async { Ok(Reply::json(200, "{\"from\":\"active\"}\n")) })
    }

    fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Relaxed)
    }

    fn active_api_address(&self) -> Option<String> {
        Some("https://active:8200".into())
    }
}

fn streamed_json(text: &'static [u8]) -> Response {
    let (parts, rest) = tokio::sync::mpsc::channel(1);
    parts.try_send(Bytes::from_static(text)).unwrap();
    let raw = RawBody { content_type: "application/json", body: Bytes::new(), status: 200 };
    Response { raw: Some(raw), rest: Some(rest), ..Response::default() }
}

struct Fixture {
    runtime: Runtime,
    directory: tempfile::TempDir,
    server: Server,
    handler: Arc<EchoHandler>,
    metrics: Metrics,
}

impl Fixture {
    async fn start(change: impl FnOnce(&mut ListenerOptions)) -> Fixture {
        let (runtime, directory) = (Runtime::real(), tempfile::tempdir().unwrap());
        let handler = Arc::new(EchoHandler::default());
        let metrics = Metrics::new(runtime.clock.clone());
        let mut options = ListenerOptions::new(Address::Tcp("127.0.0.1:0".into()));
        change(&mut options);
        if let Some(tls) = &mut options.tls {
            tls.cert_file = directory.path().join("cert.pem");
            tls.key_file = directory.path().join("key.pem");
            write_cert_and_key(&runtime, directory.path(), 1).await;
        }
        let unix = ListenerOptions::new(Address::Unix(SocketFile::private(directory.path().join("sock"))));
        let started = Server::start(&runtime, vec![options, unix], handler.clone(), metrics.clone());
        let server = started.await.unwrap();
        Fixture { runtime, directory, server, handler, metrics }
    }

    async fn connect(&self) -> Stream {
        let address = self.server.addresses()[0].unwrap().to_string();
        self.runtime.net.connect(&address).await.unwrap()
    }

    async fn send(&self, request: http::Request<Full<Bytes>>) -> (u16, http::HeaderMap, String) {
        send_on_stream(self.connect().await, request).await
    }

    async fn get(&self, path: &str) -> (u16, http::HeaderMap, String) {
        self.send(http::Request::get(path).body(Full::default()).unwrap()).await
    }
}

async fn write_cert_and_key(runtime: &Runtime, directory: &std::path::Path, seed: u64) -> self_signed::SelfSignedCerts {
    let made = self_signed(&Entropy::seeded_u64(seed), &["localhost".to_string()]).unwrap();
    runtime.disk.replace(&directory.join("cert.pem"), made.cert.clone().into()).await.unwrap();
    runtime.disk.replace(&directory.join("key.pem"), made.key.clone().into()).await.unwrap();
    made
}

async fn send_on_stream(stream: impl Io, request: http::Request<Full<Bytes>>) -> (u16, http::HeaderMap, String) {
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    read_response(sender.send_request(request).await.unwrap()).await
}

async fn read_response(response: http::Response<hyper::body::Incoming>) -> (u16, http::HeaderMap, String) {
    let (parts, body) = response.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    (parts.status.as_u16(), parts.headers, String::from_utf8(body.to_vec()).unwrap())
}

fn post_request(path: &str, body: impl Into<Bytes>) -> http::Request<Full<Bytes>> {
    http::Request::post(path).body(Full::new(body.into())).unwrap()
}

#[tokio::test]
async fn a_request_is_served_over_a_socket() {
    let world = Fixture::start(|_| {}).await;
    let mut request = post_request("/v1/secret/data/a%20b", "{\"n\":1.10}");
    request.headers_mut().insert("x-vault-token", "t".parse().unwrap());
    let (status, headers, body) = world.send(request).await;
    let body: Value = serde_json::from_str(&body).unwrap();
    assert_eq!(
        (status, &headers["cache-control"], &headers["content-type"]),
        (200, &"no-store".parse().unwrap(), &"application/json".parse().unwrap())
    );
    assert_eq!(headers.get_all("date").iter().count(), 1);
    assert!(!headers.contains_key("strict-transport-security"));
    assert_eq!(body["data"]["path"], "secret/data/a b");
    assert_eq!(body["data"]["data"].to_string(), "{\"n\":1.10}");
    assert_eq!((&body["data"]["client"], &body["data"]["token"]), (&json!("127.0.0.1"), &json!(true)));

    let (status, _, body) = world.get("/v1/sys/health?activecode=299").await;
    assert_eq!((status, body.lines().count()), (299, 1));
    let head = http::Request::head("/v1/sys/health").body(Full::default()).unwrap();
    let (status, _, body) = world.send(head).await;
    assert_eq!((status, body.as_str()), (200, ""));
    assert_eq!(world.send(post_request("/v1/sys/health", "")).await.0, 405);
    assert_eq!(world.get("/ui/").await.0, 404);

    let unix = world.runtime.net.connect_unix(&world.directory.path().join("sock")).await.unwrap();
    let (status, _, body) = send_on_stream(unix, http::Request::get("/v1/x").body(Full::default()).unwrap()).await;
    assert_eq!(status, 200);
    assert!(body.contains("\"client\":\"\""), "{body}");
}

#[tokio::test]
async fn an_incomplete_list_breaks_its_transfer() {
    let world = Fixture::start(|_| {}).await;
    assert_eq!(world.get("/v1/whole-list").await.2, r#"{"keys":["a"]}"#);
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(world.connect().await)).await.unwrap();
    tokio::spawn(connection);
    let request = http::Request::get("/v1/half-list").body(Full::<Bytes>::default()).unwrap();
    let transfer = async { sender.send_request(request).await?.into_body().collect().await };
    assert!(transfer.await.is_err());
}

#[tokio::test]
async fn an_incomplete_list_is_forwarded_as_an_error() {
    let forward = async |text| crate::response::buffered_reply(streamed_json(text), "id").await.status;
    assert_eq!((forward(br#"{"keys":["a"]}"#).await, forward(br#"{"keys":["a""#).await), (200, 503));
}

#[tokio::test]
async fn bad_input_gets_a_clear_answer() {
    let world = Fixture::start(|options| options.max_request_size = 1024 * 1024).await;
    let (status, _, body) = world.send(post_request("/v1/a", vec![b'a'; 3 * 1024 * 1024])).await;
    assert_eq!((status, body.trim()), (413, "{\"errors\":[\"request body too large\"]}"));
    let deep = format!("{}1{}", "{\"a\":".repeat(10_000), "}".repeat(10_000));
    let (status, _, body) = world.send(post_request("/v1/a", deep)).await;
    assert_eq!(status, 400, "{body}");
    assert!(body.contains("nested more than"), "{body}");
    let token = http::Request::get("/v1/a").header("x-vault-token", "a".repeat(1_000_000));
    let (status, _, body) = world.send(token.body(Full::default()).unwrap()).await;
    assert_eq!((status, body.trim()), (431, "{\"errors\":[\"the request's token is too long\"]}"));
    let (status, _, body) = world.get("/v1/panic").await;
    assert_eq!(status, 500, "{body}");
    assert_eq!(world.get("/v1/after").await.0, 200);
    let text = world.metrics.render_prometheus();
    assert!(text.contains("vault_core_in_flight_requests 0\n"), "{text}");
}

#[tokio::test]
async fn a_request_outlives_its_client_and_its_deadline() {
    let world = Fixture::start(|options| options.max_request_duration = Duration::from_millis(50)).await;
    let (status, _, body) = world.get("/v1/slow").await;
    assert_eq!(status, 500);
    assert!(body.contains("outcome of the request is unknown"), "{body}");
    let mut stream = world.connect().await;
    stream.write_all(b"GET /v1/slow HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
    tokio::time::sleep(Duration::from_millis(30)).await;
    drop(stream);
    tokio::time::sleep(Duration::from_millis(600)).await;
    assert_eq!(world.handler.finished.load(Ordering::Relaxed), 2);
    // A body that never arrives ends the request.
    let mut stream = world.connect().await;
    stream.write_all(b"POST /v1/a HTTP/1.1\r\nHost: x\r\nContent-Length: 10\r\n\r\n{").await.unwrap();
    let mut answer = vec![0; 12];
    stream.read_exact(&mut answer).await.unwrap();
    assert_eq!(answer, b"HTTP/1.1 408");
}

#[tokio::test]
async fn a_connection_continues_after_an_answer_without_reading_the_body() {
    let world = Fixture::start(|options| options.closed = vec!["sys/rekey/"]).await;
    let mut stream = world.connect().await;
    for (path, status) in [("sys/health", "200"), ("sys/rekey/init", "405"), ("sys/health", "200")] {
        // Python's client sends head and body separately.
        let head = format!("GET /v1/{path} HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\n");
        stream.write_all(head.as_bytes()).await.unwrap();
        tokio::time::sleep(Duration::from_millis(50)).await;
        stream.write_all(b"{}").await.unwrap();
        let mut answer = vec![0; 8192];
        let len = stream.read(&mut answer).await.unwrap();
        let answer = String::from_utf8_lossy(&answer[..len]);
        assert!(answer.starts_with(&format!("HTTP/1.1 {status}")), "{path}: {answer:?}");
    }
}

#[tokio::test]
async fn metrics_may_have_their_own_listener() {
    for (serves, of_metrics, of_others) in
        [(ServedPaths::All, 200, 200), (ServedPaths::AllButMetrics, 403, 200), (ServedPaths::OnlyMetrics, 200, 404)]
    {
        let world = Fixture::start(|options| options.serves = serves).await;
        for (path, status) in [
            ("sys/metrics", of_metrics),
            ("sys/metrics?format=prometheus", of_metrics),
            ("sys/%6Detrics", of_metrics),
            ("sys/metrics-of-others", of_others),
            ("secret/data/a", of_others),
        ] {
            assert_eq!(world.get(&format!("/v1/{path}")).await.0, status, "{serves:?} {path}");
        }
        let health = world.get("/v1/sys/health").await.0;
        assert_eq!(health == 404, serves == ServedPaths::OnlyMetrics, "{serves:?}: {health}");
    }
    let world = Fixture::start(|options| options.metrics_path = Some("/metrics".into())).await;
    let (status, _, body) = world.get("/metrics?format=prometheus").await;
    assert!(status == 200 && body.contains("\"path\":\"sys/metrics\"") && body.contains("prometheus"), "{body}");
    assert_eq!(world.get("/metrics/").await.0, 404);
}

#[tokio::test]
async fn a_listener_hides_fields_from_clients_without_a_token() {
    let world = Fixture::start(|options| options.hidden = vec!["version", "path"]).await;
    let (status, _, body) = world.get("/v1/sys/health").await;
    assert!(status == 200 && body.contains("\"version\":\"\"") && body.contains("\"initialized\":true"), "{body}");
    let (_, _, body) = world.get("/v1/a").await;
    assert!(body.contains("\"path\":\"a\""), "{body}");
}

#[tokio::test]
async fn the_load_balancer_reports_the_clients_address() {
    let block = holdfast_base::cidr::Cidr::parse("127.0.0.0/8").unwrap();
    let proxy = ProxyProtocol { behavior: ProxyBehavior::DenyUnauthorized, authorized: vec![block] };
    let world = Fixture::start(|options| options.proxy = Some(proxy)).await;
    let mut stream = world.connect().await;
    stream.write_all(b"PROXY TCP4 192.0.2.1 192.0.2.2 1000 443\r\n").await.unwrap();
    let (_, _, body) = send_on_stream(stream, http::Request::get("/v1/a").body(Full::default()).unwrap()).await;
    assert!(body.contains("\"client\":\"192.0.2.1\""), "{body}");
    let (_, _, body) = world.get("/v1/a").await;
    assert!(body.contains("\"client\":\"127.0.0.1\""), "{body}");
}

#[tokio::test]
async fn sixty_four_bodies_of_the_largest_size() {
    let world = Arc::new(Fixture::start(|options| options.max_request_size = 2 * 1024 * 1024).await);
    let body = Bytes::from(format!("{{\"a\":\"{}\"}}", "a".repeat(2 * 1024 * 1024 - 100)));
    let answers = (0..64).map(|_| {
        let (world, body) = (Arc::clone(&world), body.clone());
        tokio::spawn(async move { world.send(post_request("/v1/slow", body)).await.0 })
    });
    let answers = futures_util::future::join_all(answers).await;
    assert!(answers.into_iter().all(|status| status.unwrap() == 204));
}

#[tokio::test]
async fn a_standby_forwards_or_redirects() {
    let world = Fixture::start(|_| {}).await;
    world.handler.standby.store(true, Ordering::Relaxed);
    let mut request = post_request("/v1/a/b?x=1", "{\"k\":\"v\"}");
    assert_eq!(world.send(request.clone()).await.2, "{\"from\":\"active\"}\n");
    let forwarded = world.handler.forwarded.lock().pop().unwrap();
    assert_eq!((forwarded.path.as_str(), &*forwarded.client.address), ("a/b", "127.0.0.1"));
    assert_eq!(Value::Object(forwarded.data), json!({"k": "v"}));
    // The other node: if it is active, it answers; otherwise it reports that it did nothing.
    let (handler, metrics): (Arc<dyn Handler>, _) = (world.handler.clone(), &world.metrics);
    let (bytes, offload) = (Bytes::from(ForwardedRequest::from(sample_read_request()).encode()), Offload::inline());
    assert_eq!(forward::decode_reply(&forward::serve(&handler, metrics, &offload, bytes.clone()).await).unwrap(), None);
    world.handler.standby.store(false, Ordering::Relaxed);
    let answer =
        forward::decode_reply(&forward::serve(&handler, metrics, &offload, bytes.clone()).await).unwrap().unwrap();
    assert_eq!(answer.status, 200);
    world.handler.standby.store(true, Ordering::Relaxed);
    request.headers_mut().insert("x-vault-no-request-forwarding", "true".parse().unwrap());
    let (status, headers, _) = world.send(request).await;
    assert_eq!((status, headers["location"].to_str().unwrap()), (307, "https://active:8200/v1/a/b?x=1"));
}

#[tokio::test(start_paused = true)]
async fn forwarded_requests_share_one_limit_of_memory() {
    let echo = Arc::new(EchoHandler::default());
    let metrics = Metrics::new(Runtime::real().clock);
    let server = forward::ForwardServer::new(&(echo.clone() as _), &metrics, &Offload::inline());
    let encode = |path: &str, bytes: usize| {
        let data = serde_json::Map::from_iter([("a".to_string(), json!("a".repeat(bytes)))]);
        Bytes::from(ForwardedRequest::from(Request { path: path.into(), data, ..sample_read_request() }).encode())
    };
    let status = async |request: Bytes| {
        forward::decode_reply(&Arc::clone(&server).serve(request).await).unwrap().unwrap().status
    };
    // Three of these fit.
    let large = encode("endless", limits::LARGE_PARSED_AT_ONCE / limits::TEXT_COPIES / 4);
    let requests = (0..4).map(|_| Box::pin(status(large.clone())));
    let (first, _, _running) = futures_util::future::select_all(requests).await;
    assert_eq!((first, echo.finished.load(Ordering::Relaxed)), (503, 3));
    assert_eq!(status(encode("a", 1000)).await, 200);
}

fn sample_read_request() -> Request {
    Request {
        id: "id".into(),
        operation: Operation::Read,
        path: "a".into(),
        data: serde_json::Map::new(),
        token: None,
        wrap_ttl: None,
        client: Client::default(),
        headers: std::collections::BTreeMap::new(),
        ..Request::internal("")
    }
}

#[tokio::test]
async fn an_upload_has_no_limits_and_a_refused_one_is_not_sent() {
    let world = Fixture::start(|options| {
        options.max_request_size = 1000;
        options.max_request_duration = Duration::from_millis(20);
    });
    let world = world.await;
    let head = |token: &str| {
        format!(
            "POST /v1/sys/storage/raft/snapshot HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\n{token}\
             Connection: close\r\nContent-Length: 3000000\r\n\r\n"
        )
    };
    // A refusal arrives before the client has sent the body.
    let refused = async |head: String| {
        let (mut stream, mut answer) = (world.connect().await, String::new());
        stream.write_all(head.as_bytes()).await.unwrap();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    };
    assert!(refused(head("")).await.starts_with("HTTP/1.1 403"));
    world.handler.standby.store(true, Ordering::Relaxed);
    let answer = refused(head("X-Vault-Token: t\r\n")).await;
    assert!(answer.starts_with("HTTP/1.1 307") && answer.contains("https://active:8200/v1/sys/storage"), "{answer}");
    world.handler.standby.store(false, Ordering::Relaxed);

    let mut stream = world.connect().await;
    stream.write_all(head("X-Vault-Token: t\r\n").as_bytes()).await.unwrap();
    let mut leave = [0; 25];
    stream.read_exact(&mut leave).await.unwrap();
    assert_eq!(&leave, b"HTTP/1.1 100 Continue\r\n\r\n");
    for _ in 0..3 {
        tokio::time::sleep(Duration::from_millis(10)).await;
        stream.write_all(&vec![b'a'; 1_000_000]).await.unwrap();
    }
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 200") && answer.contains("\"len\":3000000"), "{answer}");
}

#[tokio::test]
async fn slow_and_idle_clients_are_disconnected() {
    let world = Fixture::start(|options| options.idle_time = Duration::from_millis(100)).await;
    for sent in [&b""[..], b"GET /v1/a HTTP/1.1\r\nHost: x\r\nX-A:", b"GET /v1/a HTTP/1.1\r\nHost: x\r\n\r\n"] {
        let mut stream = world.connect().await;
        stream.write_all(sent).await.unwrap();
        let mut rest = Vec::new();
        let read = tokio::time::timeout(Duration::from_secs(5), stream.read_to_end(&mut rest)).await;
        assert!(read.is_ok(), "still open after {sent:?}");
    }
    // A connection with a running request is not idle.
    assert_eq!(world.get("/v1/slow").await.0, 204);
}

#[tokio::test]
async fn idle_connections_are_closed_for_new_ones() {
    let world = Fixture::start(|options| options.max_connections = 2).await;
    let (mut first, _second) = (world.connect().await, world.connect().await);
    assert_eq!(world.get("/v1/a").await.0, 200);
    assert_eq!(first.read(&mut [0; 1]).await.unwrap_or(0), 0, "it was closed");
}

#[tokio::test]
async fn a_client_that_does_not_read_its_answer_is_disconnected() {
    let world = Fixture::start(|options| options.idle_time = Duration::from_millis(200)).await;
    let mut stream = world.connect().await;
    let body = format!("{{\"a\":\"{}\"}}", "x".repeat(20 << 20));
    let head = format!("POST /v1/a HTTP/1.1\r\nHost: x\r\nContent-Length: {}\r\n\r\n", body.len());
    stream.write_all(head.as_bytes()).await.unwrap();
    stream.write_all(body.as_bytes()).await.unwrap();
    let gone = async {
        while world.server.open_connections() > 0 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), gone).await.expect("its place is free again");
}

#[tokio::test]
async fn a_waiting_login_holds_no_memory_of_other_clients() {
    let world = Fixture::start(|_| {}).await;
    // Parsed, two such bodies exceed the limit.
    let body = format!("{{\"a\":[{}]}}", vec!["[]"; 80_000].join(","));
    let login = tokio::spawn(send_on_stream(world.connect().await, post_request("/v1/endless-login", body.clone())));
    while world.handler.finished.load(Ordering::Relaxed) == 0 {
        assert!(!login.is_finished(), "the login was refused");
        tokio::task::yield_now().await;
    }
    assert_eq!(world.send(post_request("/v1/secret/data/a", body)).await.0, 200);
}

#[tokio::test]
async fn long_heads_are_limited_in_total_and_for_each_stream() {
    let budget = BodyBudget::new(1000, 1000, Duration::from_millis(1));
    let headers = |bytes: usize| {
        let value = http::HeaderValue::from_str(&"x".repeat(bytes)).unwrap();
        http::HeaderMap::from_iter([(http::header::ACCEPT, value)])
    };
    assert!(budget.reserve_headers(&headers(1000)).unwrap().is_none(), "short ones take nothing");
    let held: Vec<_> = std::iter::from_fn(|| budget.reserve_headers(&headers(1 << 20)).ok()).collect();
    // The size of the head includes names.
    assert_eq!(held.len(), (limits::LONG_HEADS_AT_ONCE >> 20) - 1);
    drop(held);
    assert!(budget.reserve_headers(&headers(1 << 20)).is_ok());

    let world =
        Fixture::start(|options| options.tls = Some(listener::Tls::new("cert.pem".into(), "key.pem".into()))).await;
    let ca = self_signed(&Entropy::seeded_u64(1), &["localhost".to_string()]).unwrap().ca;
    let stream = connect_tls(&world, &ca, &[b"h2"]).await.unwrap();
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.unwrap();
    tokio::spawn(connection);
    let mut ask = async |bytes: usize| {
        let mut request = http::Request::get("https://localhost/v1/a").body(Full::<Bytes>::default()).unwrap();
        *request.headers_mut() = headers(bytes);
        sender.send_request(request).await.map(|answer| answer.status().as_u16())
    };
    assert_eq!(ask(32 << 10).await.unwrap(), 200);
    assert!(!matches!(ask(100 << 10).await, Ok(200)), "more than a stream's head may have");
}

#[tokio::test]
async fn a_shutdown_waits_for_running_requests() {
    let world = Fixture::start(|_| {}).await;
    let (slow, idle) = (world.connect().await, world.connect().await);
    let answer = tokio::spawn(send_on_stream(slow, http::Request::get("/v1/slow").body(Full::default()).unwrap()));
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(world.server.open_connections(), 2);
    let began = tokio::time::Instant::now();
    world.server.shutdown(Duration::from_secs(10)).await;
    assert!(began.elapsed() < Duration::from_secs(5));
    assert_eq!(answer.await.unwrap().0, 204);
    assert_eq!(world.server.open_connections(), 0);
    drop(idle);

    let world = Fixture::start(|_| {}).await;
    let mut stuck = world.connect().await;
    stuck.write_all(b"POST /v1/a HTTP/1.1\r\nHost: x\r\nContent-Length: 10\r\n\r\n{").await.unwrap();
    tokio::time::sleep(Duration::from_millis(50)).await;
    world.server.shutdown(Duration::from_millis(100)).await;
    let mut rest = Vec::new();
    let _ = tokio::time::timeout(Duration::from_secs(5), stuck.read_to_end(&mut rest)).await.unwrap();
}

/// Connects with TLS and trusts one CA.
async fn connect_tls(
    world: &Fixture,
    ca: &str,
    alpn: &[&[u8]],
) -> std::io::Result<tokio_rustls::client::TlsStream<Stream>> {
    use rustls::pki_types::pem::PemObject;
    let mut roots = rustls::RootCertStore::empty();
    roots.add(rustls::pki_types::CertificateDer::from_pem_slice(ca.as_bytes()).unwrap()).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = alpn.iter().map(|name| name.to_vec()).collect();
    let name = rustls::pki_types::ServerName::try_from("localhost").unwrap();
    tokio_rustls::TlsConnector::from(Arc::new(config)).connect(name, world.connect().await).await
}

#[tokio::test]
async fn tls_with_both_versions_of_http_and_a_reload() {
    let world =
        Fixture::start(|options| options.tls = Some(listener::Tls::new("cert.pem".into(), "key.pem".into()))).await;
    let old = self_signed(&Entropy::seeded_u64(1), &["localhost".to_string()]).unwrap().ca;
    let get = || http::Request::get("https://localhost/v1/a").body(Full::<Bytes>::default()).unwrap();
    let (status, headers, _) = send_on_stream(connect_tls(&world, &old, &[]).await.unwrap(), get()).await;
    assert_eq!((status, headers.contains_key("strict-transport-security")), (200, true));
    let metrics_text = world.metrics.render_prometheus();
    assert!(metrics_text.contains("vault_http_certificate_end{listener=\"127.0.0.1:0\"} "), "{metrics_text}");

    let stream = connect_tls(&world, &old, &[b"h2"]).await.unwrap();
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.unwrap();
    tokio::spawn(connection);
    let answers = futures_util::future::join_all((0..20).map(|_| sender.send_request(get()))).await;
    assert!(answers.into_iter().all(|answer| answer.unwrap().status() == 200));

    // An invalid pair of files changes nothing. A valid pair is used for new connections; open ones stay.
    world.runtime.disk.replace(&world.directory.path().join("cert.pem"), "x".into()).await.unwrap();
    assert!(world.server.reload_tls(&[], &BTreeSet::new()).await.unwrap_err().to_string().contains("cert.pem"));
    assert!(connect_tls(&world, &old, &[]).await.is_ok());
    let new = write_cert_and_key(&world.runtime, world.directory.path(), 2).await.ca;
    world.server.reload_tls(&[], &BTreeSet::new()).await.unwrap();
    assert!(connect_tls(&world, &new, &[]).await.is_ok());
    assert!(connect_tls(&world, &old, &[]).await.is_err());
    assert_eq!(sender.send_request(get()).await.unwrap().status(), 200);
}

#[tokio::test]
async fn a_draining_listener_ends_connections_after_their_next_answer() {
    let world =
        Fixture::start(|options| options.tls = Some(listener::Tls::new("cert.pem".into(), "key.pem".into()))).await;
    let ca = self_signed(&Entropy::seeded_u64(1), &["localhost".to_string()]).unwrap().ca;
    let get = || http::Request::get("https://localhost/v1/a").body(Full::<Bytes>::default()).unwrap();
    let http1 = connect_tls(&world, &ca, &[]).await.unwrap();
    let http2 = TokioIo::new(connect_tls(&world, &ca, &[b"h2"]).await.unwrap());
    let (mut sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), http2).await.unwrap();
    tokio::spawn(connection);
    world.handler.draining.store(true, Ordering::Relaxed);
    let (status, headers, _) = send_on_stream(http1, get()).await;
    assert_eq!((status, headers["connection"].to_str().unwrap()), (200, "close"));
    assert_eq!(read_response(sender.send_request(get()).await.unwrap()).await.0, 200);
    let closed = tokio::time::timeout(Duration::from_secs(30), world.server.connections.wait_until_empty());
    closed.await.expect("both connections end");
}

#[tokio::test]
async fn http2_needs_alpn_and_can_be_switched_off() {
    let world = Fixture::start(|options| {
        options.tls = Some(listener::Tls::new("cert.pem".into(), "key.pem".into()));
        options.http2 = false;
    })
    .await;
    let ca = self_signed(&Entropy::seeded_u64(1), &["localhost".to_string()]).unwrap().ca;
    let stream = connect_tls(&world, &ca, &[b"h2", b"http/1.1"]).await.unwrap();
    assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"http/1.1"[..]));
    let world = Fixture::start(|_| {}).await;
    let handshake =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(world.connect().await)).await;
    let (mut sender, connection) = handshake.unwrap();
    tokio::spawn(connection);
    let request = http::Request::get("http://localhost/v1/a").body(Full::<Bytes>::default()).unwrap();
    assert!(sender.send_request(request).await.is_err());
}

#[tokio::test]
async fn errors_of_a_start_name_the_listener() {
    let runtime = Runtime::real();
    let metrics = Metrics::new(runtime.clock.clone());
    let start = |options| Server::start(&runtime, vec![options], Arc::new(EchoHandler::default()), metrics.clone());
    let address = Address::Tcp("127.0.0.1:0".into());
    let tls = Some(listener::Tls::new("/nowhere/cert.pem".into(), "/nowhere/key.pem".into()));
    let error = start(ListenerOptions { tls, ..ListenerOptions::new(address.clone()) }).await.err().unwrap();
    assert!(error.to_string().starts_with("listener 127.0.0.1:0: tls_cert_file /nowhere/cert.pem: "), "{error}");
    let headers = vec![(StatusPattern::Any, "bad name".to_string(), "x".to_string())];
    assert!(start(ListenerOptions { headers, ..ListenerOptions::new(address.clone()) }).await.is_err());
    let first = start(ListenerOptions::new(address)).await.unwrap();
    let taken = first.addresses()[0].unwrap().to_string();
    let error = start(ListenerOptions::new(Address::Tcp(taken.clone()))).await.err().unwrap();
    assert!(error.to_string().starts_with(&format!("listener {taken}: ")), "{error}");
}

use holdfast_base::runtime::net::Io;
