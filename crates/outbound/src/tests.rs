//! Sends requests to a server with prepared answers, over in-memory streams.

use std::convert::Infallible;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream;
use http_body_util::BodyExt;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;

use crate::pool::Pool;
use crate::testing::{FakeWebServer, make_response, redirect};
use crate::{Address, Body, Http, HttpOptions, Request, TlsFiles};
use holdfast_base::runtime::clock::ClockSource;
use holdfast_base::runtime::net::{NetworkSource, SocketFile};
use holdfast_base::runtime::{Clock, Listener, Network, Runtime, Stream, UnixTime};
use holdfast_base::sync::Mutex;

/// Returns the request's method, path, headers and body in its answer. Never answers `/stuck`.
struct Echo;

async fn echo(request: http::Request<hyper::body::Incoming>) -> Result<http::Response<Body>, Infallible> {
    if request.uri().path() == "/stuck" {
        std::future::pending::<()>().await;
    }
    let head = format!("{} {} {:?} ", request.method(), request.uri(), request.headers().get("host"));
    let body = request.into_body().collect().await.expect("a whole body").to_bytes();
    let parts = [Bytes::from(head), body].map(Ok);
    Ok(http::Response::new(Body::stream(stream::iter(parts))))
}

impl NetworkSource for Echo {
    fn connect(&self, _address: String) -> BoxFuture<'static, io::Result<Stream>> {
        let (client, server) = tokio::io::duplex(64 * 1024);
        let service = service_fn(|request| async { echo(request).await.map(|answer| answer.map(Body::boxed)) });
        tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(server), service));
        Box::pin(std::future::ready(Ok(Box::new(client) as Stream)))
    }

    fn listen(&self, _address: String) -> BoxFuture<'static, io::Result<Listener>> {
        Box::pin(std::future::ready(Err(io::ErrorKind::Unsupported.into())))
    }

    fn listen_unix(&self, _file: &SocketFile) -> io::Result<Listener> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn connect_unix(&self, path: &Path) -> BoxFuture<'static, io::Result<Stream>> {
        self.connect(path.display().to_string())
    }
}

fn http(change: impl FnOnce(&mut HttpOptions)) -> Http {
    let mut options = HttpOptions { answer_bytes_max: 100, ..HttpOptions::default() };
    change(&mut options);
    Http::new(Runtime { net: Network::new(Echo), ..Runtime::real() }, options)
}

fn run<F: Future>(future: F) -> F::Output {
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime").block_on(future)
}

#[test]
fn bodies_are_sent_complete_or_in_parts() {
    run(async {
        let http = http(|_| {});
        let answer =
            http.send(Request::json("http://kms:1/a?b=c#d", &serde_json::json!({ "k": 1 }))).await.expect("it answers");
        assert_eq!(answer.body, r#"POST /a?b=c Some("kms:1") {"k":1}"#);
        let parts = stream::iter([Ok(Bytes::from("one ")), Ok(Bytes::from("two"))]);
        let request = Request::new(http::Method::PUT, "http://kms", Body::stream(parts));
        let mut streamed = http.stream(request).await.expect("it answers");
        let mut body = Vec::new();
        while let Some(part) = streamed.body.next().await {
            body.extend(part.expect("a part"));
        }
        assert_eq!(String::from_utf8_lossy(&body), r#"PUT / Some("kms") one two"#);
    });
}

#[test]
fn answers_are_bounded_in_time_and_size() {
    run(async {
        let late =
            http(|options| options.deadline = Duration::from_millis(20)).send(Request::get("http://kms/stuck")).await;
        let late = late.expect_err("nothing comes");
        assert_eq!((late.to_string().as_str(), late.was_sent()), ("no answer within 20ms", true));
        let long = Request::new(http::Method::POST, "http://kms/", Bytes::from(vec![b'a'; 101]));
        let long = http(|_| {}).send(long).await.expect_err("it is too long");
        assert_eq!(long.to_string(), "reading the response: length limit exceeded");
        let none = http(|_| {}).send(Request::get("ftp://kms/")).await.expect_err("another protocol");
        assert!(!none.was_sent());
    });
}

#[test]
fn a_secret_that_cannot_be_sent_is_not_repeated() {
    let refused = Request::get("http://kms").with_secret(http::header::AUTHORIZATION, "hunter2\n");
    let refused = refused.err().expect("a line end is none of a header").to_string();
    assert!(refused.contains("authorization") && !refused.contains("hunter2"), "{refused}");
}

#[test]
fn a_fetch_follows_redirects_but_never_out_of_tls() {
    run(async {
        let web = FakeWebServer::new(|asked| match asked.line.as_str() {
            "GET /old?a=b" => redirect(302, "http://new.test/keys"),
            "GET /keys" => redirect(301, "/current"),
            "GET /current" => make_response(200, "found"),
            "GET /up" => redirect(302, "https://new.test/"),
            _ => redirect(302, "/loop"),
        });
        let http = Http::new(web.runtime(), HttpOptions::default());
        assert_eq!(http.fetch("http://old.test/old?a=b").await.expect("it answers").body, "found");
        let places: Vec<String> = web.take_requests().into_iter().map(|asked| asked.authority).collect();
        assert_eq!(places, ["old.test:80", "new.test:80", "new.test:80"]);
        let lost = http.fetch("http://old.test/loop").await.expect_err("a loop").to_string();
        assert!(lost.contains("redirects"), "{lost}");
        // This server speaks no TLS, so the attempt fails at the handshake.
        assert!(http.fetch("http://old.test/up").await.is_err());
        let down = crate::resolve_redirect(&Address::parse("https://a").unwrap(), "/", "http://a/x")
            .expect_err("out of TLS")
            .reason;
        assert!(down.contains("downgrade"), "{down}");
    });
}

/// A service may close an idle connection just when the next request is sent.
#[test]
fn a_question_is_repeated_if_the_connection_breaks() {
    run(async {
        let web = FakeWebServer::new(|asked| match asked.connection {
            1 => panic!("the connection breaks"),
            _ => make_response(200, &asked.body),
        });
        let http = Http::new(web.runtime(), HttpOptions::default());
        let question = || Request::new(http::Method::POST, "http://kms/", Bytes::from("a"));
        assert_eq!(http.send_idempotent(question()).await.expect("the second attempt").body, "a");
        let web = FakeWebServer::new(|asked| match asked.connection {
            1 => panic!("the connection breaks"),
            _ => make_response(200, &asked.body),
        });
        let broken = Http::new(web.runtime(), HttpOptions::default()).send(question()).await;
        assert!(broken.expect_err("only the caller knows whether to repeat it").was_sent());
    });
}

/// Firewalls forget idle connections without a word. A request on such a connection gets no answer.
#[test]
fn old_idle_connections_are_not_reused() {
    run(async {
        let web = FakeWebServer::new(|_| make_response(200, ""));
        let clock = Arc::new(Mutex::new(Duration::ZERO));
        let runtime = Runtime { clock: Clock::new(ManualClock(Arc::clone(&clock))), ..web.runtime() };
        let http = Http::new(runtime, HttpOptions::default());
        let mut connections = Vec::new();
        for wait in [0, 30, 59, 61] {
            *clock.lock() += Duration::from_secs(wait);
            http.send(Request::get("http://kms/")).await.expect("it answers");
            connections.push(web.take_requests()[0].connection);
        }
        assert_eq!(connections, [1, 1, 1, 2]);
        *clock.lock() += Duration::from_secs(61);
        http.send(Request::get("http://other/")).await.expect("it answers");
        assert_eq!(http.0.pool.idle.lock().len(), 1, "the connection to the first host is closed");
    });
}

/// A clock that the test moves.
struct ManualClock(Arc<Mutex<Duration>>);

impl ClockSource for ManualClock {
    fn now(&self) -> UnixTime {
        UnixTime::default().plus(self.boot())
    }

    fn boot(&self) -> Duration {
        *self.0.lock()
    }
}

/// An operator may add the files later, and certificates are renewed while the server runs.
#[test]
fn tls_files_are_read_again_when_they_change() {
    run(async {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("ca.pem");
        let tls = TlsFiles { ca_cert: Some(file.clone()), ..TlsFiles::default() };
        let runtime = Runtime::real();
        let pool = Pool::new(runtime.clone(), HttpOptions { tls, ..HttpOptions::default() });
        assert!(pool.tls().await.expect_err("no file").0.contains("no such file"));
        let write = async |name: &str| {
            let mut params = rcgen::CertificateParams::new(Vec::new()).unwrap();
            params.distinguished_name.push(rcgen::DnType::CommonName, name);
            let ca = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem();
            runtime.disk.replace(&file, ca.into()).await.unwrap();
        };
        write("a").await;
        let first = pool.tls().await.unwrap();
        assert!(Arc::ptr_eq(&first, &pool.tls().await.unwrap()));
        write("b").await;
        let second = pool.tls().await.unwrap();
        assert!(!Arc::ptr_eq(&first, &second));
        // The file is being replaced.
        runtime.disk.replace(&file, Bytes::new()).await.unwrap();
        assert!(Arc::ptr_eq(&second, &pool.tls().await.unwrap()));
    });
}

#[tokio::test]
async fn an_empty_post_or_put_has_a_length() {
    let web = FakeWebServer::new(|_| make_response(200, ""));
    let http = Http::new(web.runtime(), HttpOptions::default());
    for (method, length) in [(http::Method::POST, "0"), (http::Method::PUT, "0"), (http::Method::GET, "")] {
        http.send_idempotent(Request::new(method.clone(), "http://store.test/a?uploads=", Bytes::new()))
            .await
            .expect("an answer");
        assert_eq!(web.take_requests()[0].header("content-length"), length, "{method}");
    }
}

#[tokio::test]
async fn a_fetch_follows_relative_redirects() {
    let web = FakeWebServer::new(|asked| match asked.line.as_str() {
        "GET /realm/old/certs" => redirect(302, "../keys"),
        "GET /realm/keys" => redirect(302, "current"),
        line => make_response(200, line),
    });
    let answer = Http::new(web.runtime(), HttpOptions::default()).fetch("http://idp.test/realm/old/certs").await;
    assert_eq!(answer.expect("it answers").body, "GET /realm/current");
}

#[tokio::test]
async fn requests_have_a_user_agent() {
    let web = FakeWebServer::new(|_| make_response(403, ""));
    let proxies = crate::Proxies { https: Some("proxy.test:3128".into()), ..crate::Proxies::default() };
    let http = Http::new(web.runtime(), HttpOptions { proxies, ..HttpOptions::default() });
    let own = Request::get("http://idp.test/").with_header(http::header::USER_AGENT, "own".parse().unwrap());
    http.send(own).await.expect("an answer");
    http.fetch("http://idp.test/").await.expect("an answer");
    http.fetch("https://idp.test/").await.expect_err("the proxy refuses the tunnel");
    let agents: Vec<String> = web.take_requests().iter().map(|asked| asked.header("user-agent").into()).collect();
    let product = concat!("holdfast/", env!("CARGO_PKG_VERSION"));
    assert_eq!(agents, ["own", product, product]);
}

#[test]
fn only_unreserved_characters_stay_unencoded() {
    assert_eq!(crate::percent_encode("aZ0-_.~ +*/ü"), "aZ0-_.~%20%2B%2A%2F%C3%BC");
}
