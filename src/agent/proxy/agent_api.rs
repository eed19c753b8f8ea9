//! Answers the requests for the agent itself: `agent/v1/...`, or `proxy/v1/...` as for `vault proxy`.

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method, Response, StatusCode};
use hyper::body::Incoming;
use serde_json::{Value, json};

use super::Proxy;
use super::request::{Digest, Ends, digest, joined};
use super::body::{Sent, hold};
use super::cache::Cache;
use crate::config::agent::AgentListener;
use crate::secret::Secret;

/// Returns an error with the body `{"errors":[message]}`.
pub(super) fn refusal(status: StatusCode, message: &str) -> Response<Sent> {
    answer(status, "application/json", json!({ "errors": [message] }).to_string())
}

fn answer(status: StatusCode, kind: &'static str, body: String) -> Response<Sent> {
    let mut answer = Response::new(Sent::from(Bytes::from(body)));
    *answer.status_mut() = status;
    answer.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    answer
}

fn empty(status: StatusCode) -> Response<Sent> {
    let mut answer = Response::new(Sent::default());
    *answer.status_mut() = status;
    answer
}

/// Returns the name after `/agent/v1/` or `/proxy/v1/`; `None` if the request is for the server.
pub(super) fn own_name(path: &str) -> Option<&str> {
    path.strip_prefix("/agent/v1/").or_else(|| path.strip_prefix("/proxy/v1/"))
}

impl Proxy {
    /// Answers a request for the agent itself.
    pub(super) async fn own(&self, options: &AgentListener, request: http::Request<Incoming>) -> Response<Sent> {
        let writes = [Method::POST, Method::PUT].contains(request.method());
        match own_name(request.uri().path()).unwrap_or_default() {
            "cache-clear" if writes => self.clear(request.into_body()).await,
            "quit" if !options.enable_quit => empty(StatusCode::NOT_FOUND),
            "quit" if writes => {
                tracing::info!("received a request to quit");
                self.shared.stop.ask(0);
                empty(StatusCode::OK)
            }
            "metrics" if request.method() == Method::GET => self.metrics(request.uri().query().unwrap_or_default()),
            "cache-clear" | "quit" | "metrics" => empty(StatusCode::METHOD_NOT_ALLOWED),
            _ => refusal(StatusCode::NOT_FOUND, "unknown path: the agent supports cache-clear, metrics and quit"),
        }
    }

    fn metrics(&self, query: &str) -> Response<Sent> {
        let kept = self.cache.as_ref().map_or((0, 0), |store| store.lock().size());
        match query.split('&').find_map(|pair| pair.strip_prefix("format=")) {
            Some("prometheus") => answer(StatusCode::OK, "text/plain; version=0.0.4", self.figures.text(kept)),
            None | Some("") => {
                let figures = self.figures.json(self.shared.runtime.clock.now(), kept);
                answer(StatusCode::OK, "application/json", figures.to_string())
            }
            Some(_) => refusal(StatusCode::BAD_REQUEST, "format: must be prometheus, or absent for JSON"),
        }
    }

    async fn clear(&self, body: Incoming) -> Response<Sent> {
        let body = match hold(body).await {
            Ok((body, None)) => body,
            Ok((_, Some(_))) => return refusal(StatusCode::PAYLOAD_TOO_LARGE, "the body is too long"),
            Err(error) => return refusal(StatusCode::BAD_REQUEST, &format!("failed to read the body: {error}")),
        };
        let wanted = match Wanted::read(&body) {
            Ok(wanted) => wanted,
            Err(message) => return refusal(StatusCode::BAD_REQUEST, &format!("failed to clear cache: {message}")),
        };
        if let Some(store) = &self.cache {
            wanted.clear(&mut store.lock());
        }
        empty(StatusCode::OK)
    }
}

/// The entries to remove from the cache.
#[derive(Debug, PartialEq, Eq)]
enum Wanted {
    All,
    /// Entries whose path begins with this path, in this namespace.
    Path(String, String),
    /// Leases whose ids begin with this text.
    Lease(String),
    Token(Digest),
    Accessor(String),
}

impl Wanted {
    fn read(body: &[u8]) -> Result<Wanted, String> {
        let body: Value = serde_json::from_slice(body).map_err(|error| format!("the body is not JSON: {error}"))?;
        let field = |name: &str| match body.get(name) {
            None | Some(Value::Null) => Ok(""),
            Some(value) => value.as_str().ok_or_else(|| format!("{name} must be a string")),
        };
        let (kind, value) = (field("type")?, field("value")?);
        let given = match value {
            "" => Err(format!("value is missing: {kind} needs one")),
            value => Ok(value.to_string()),
        };
        match kind {
            "all" => Ok(Wanted::All),
            "request_path" => {
                let path = given?.trim_start_matches('/').trim_start_matches("v1/").to_string();
                Ok(Wanted::Path(path, field("namespace")?.trim_matches('/').to_string()))
            }
            "lease" => given.map(Wanted::Lease),
            "token" => given.map(|token| Wanted::Token(digest(&Secret::from(token.as_str())))),
            "token_accessor" => given.map(Wanted::Accessor),
            "" => Err("type is missing: all, request_path, lease, token or token_accessor".to_string()),
            _ => Err(format!("invalid type {kind:?}: all, request_path, lease, token or token_accessor")),
        }
    }

    fn clear(self, cache: &mut Cache) {
        match self {
            Wanted::All => cache.clear(),
            Wanted::Path(path, namespace) => {
                let begin = joined(&namespace, &path);
                cache.end_if(|entry| joined(&entry.namespace, &entry.path).starts_with(&begin));
            }
            Wanted::Lease(begin) => cache.end_if(|entry| entry.lease().is_some_and(|id| id.starts_with(&begin))),
            Wanted::Token(token) => _ = cache.end(&Ends::Token(token)),
            Wanted::Accessor(accessor) => _ = cache.end(&Ends::Accessor(accessor)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use super::super::cache::{Entry, Kept};
    use super::super::renewable::Kind;
    use super::*;

    #[test]
    fn a_path_is_removed_in_its_namespace_however_that_is_written() {
        for (path, namespace, expected) in [
            ("auth/approle", "team", 1),
            ("/v1/team/auth/approle/login", "", 1),
            ("auth/approle", "", 0),
            ("auth/approle", "other", 0),
            ("auth/userpass", "team", 0),
        ] {
            let mut cache = Cache::default();
            let entry = Entry {
                key: [1; 32],
                path: "auth/approle/login".into(),
                namespace: "team".into(),
                kept: Kept { status: 200, head: Box::default(), body: Secret::from("{}") },
                owner: None,
                kind: Kind::Token { token: Arc::new(Secret::from("t")), accessor: "a".into() },
                ttl: Duration::from_secs(60),
                ends: Duration::from_secs(60),
                is_last: false,
            };
            assert!(cache.keep(entry, 0));
            let body = json!({ "type": "request_path", "value": path, "namespace": namespace }).to_string();
            Wanted::read(body.as_bytes()).unwrap().clear(&mut cache);
            assert_eq!(1 - cache.size().0, expected, "{path} in {namespace:?}");
        }
    }

    #[test]
    fn agents_and_proxies_have_paths_of_their_own() {
        let paths = ["/agent/v1/quit", "/proxy/v1/quit", "/v1/agent/v1/quit", "/proxy/quit"];
        assert_eq!(paths.map(own_name), [Some("quit"), Some("quit"), None, None]);
    }

    #[test]
    fn requests_to_clear_the_cache_are_checked() {
        let read = |text: &str| Wanted::read(text.as_bytes());
        assert_eq!(read(r#"{"type":"all"}"#), Ok(Wanted::All));
        let path = Wanted::Path("database/creds".to_string(), "team".to_string());
        assert_eq!(read(r#"{"type":"request_path","value":"/v1/database/creds","namespace":"team/"}"#), Ok(path));
        assert_eq!(read(r#"{"type":"lease","value":"a/b"}"#), Ok(Wanted::Lease("a/b".to_string())));
        for (text, part) in [
            ("", "not JSON"),
            ("{}", "type is missing"),
            (r#"{"type":"foo"}"#, "invalid type \"foo\""),
            (r#"{"type":"token"}"#, "value is missing"),
            (r#"{"type":"token","value":7}"#, "value must be a string"),
        ] {
            let error = read(text).unwrap_err();
            assert!(error.contains(part), "{text}: {error}");
        }
    }
}
