//! Answers the requests for the agent itself: `agent/v1/...`, or `proxy/v1/...` as for `vault proxy`.

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method, Response, StatusCode};
use hyper::body::Incoming;
use serde_json::{Value, json};

use super::Proxy;
use super::body::{ProxyBody, buffer_body};
use super::cache::Cache;
use super::request::{Digest, RevocationTarget, hash_token, join_namespace};
use holdfast_base::secret::Secret;
use holdfast_config::agent::AgentListener;

/// Returns an error with the body `{"errors":[message]}`.
pub(super) fn error_response(status: StatusCode, message: &str) -> Response<ProxyBody> {
    build_response(status, "application/json", json!({ "errors": [message] }).to_string())
}

fn build_response(status: StatusCode, kind: &'static str, body: String) -> Response<ProxyBody> {
    let mut answer = Response::new(ProxyBody::from(Bytes::from(body)));
    *answer.status_mut() = status;
    answer.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    answer
}

fn empty_response(status: StatusCode) -> Response<ProxyBody> {
    let mut answer = Response::new(ProxyBody::default());
    *answer.status_mut() = status;
    answer
}

/// Returns the name after `/agent/v1/` or `/proxy/v1/`; `None` if the request is for the server.
pub(super) fn agent_endpoint(path: &str) -> Option<&str> {
    path.strip_prefix("/agent/v1/").or_else(|| path.strip_prefix("/proxy/v1/"))
}

impl Proxy {
    /// Answers a request for the agent itself.
    pub(super) async fn serve_agent_api(
        &self,
        options: &AgentListener,
        request: http::Request<Incoming>,
    ) -> Response<ProxyBody> {
        let writes = [Method::POST, Method::PUT].contains(request.method());
        match agent_endpoint(request.uri().path()).unwrap_or_default() {
            "cache-clear" if writes => self.serve_cache_clear(request.into_body()).await,
            "quit" if !options.enable_quit => empty_response(StatusCode::NOT_FOUND),
            "quit" if writes => {
                tracing::info!("received a request to quit");
                self.shared.stop.trigger(0);
                empty_response(StatusCode::OK)
            }
            "metrics" if request.method() == Method::GET => {
                self.serve_metrics(request.uri().query().unwrap_or_default())
            }
            "cache-clear" | "quit" | "metrics" => empty_response(StatusCode::METHOD_NOT_ALLOWED),
            _ => {
                error_response(StatusCode::NOT_FOUND, "unknown path: the agent supports cache-clear, metrics and quit")
            }
        }
    }

    fn serve_metrics(&self, query: &str) -> Response<ProxyBody> {
        let kept = self.cache.as_ref().map_or((0, 0), |store| store.lock().size());
        let format = form_urlencoded::parse(query.as_bytes()).find(|(name, _)| name == "format");
        match format.as_ref().map(|(_, value)| &**value) {
            Some("prometheus") => build_response(
                StatusCode::OK,
                "text/plain; version=0.0.4",
                self.metrics.to_prometheus(kept, &self.shared.logins),
            ),
            None | Some("") => {
                let figures = self.metrics.to_json(self.shared.runtime.clock.now(), kept, &self.shared.logins);
                build_response(StatusCode::OK, "application/json", figures.to_string())
            }
            Some(_) => error_response(StatusCode::BAD_REQUEST, "format: must be prometheus, or absent for JSON"),
        }
    }

    async fn serve_cache_clear(&self, body: Incoming) -> Response<ProxyBody> {
        let body = match buffer_body(body).await {
            Ok((body, None)) => body,
            Ok((_, Some(_))) => return error_response(StatusCode::PAYLOAD_TOO_LARGE, "the body is too long"),
            Err(error) => return error_response(StatusCode::BAD_REQUEST, &format!("failed to read the body: {error}")),
        };
        let wanted = match CacheClearTarget::parse(&body) {
            Ok(wanted) => wanted,
            Err(message) => {
                return error_response(StatusCode::BAD_REQUEST, &format!("failed to clear cache: {message}"));
            }
        };
        self.clear_static_secrets();
        if let Some(store) = &self.cache {
            wanted.clear(&mut store.lock());
        }
        empty_response(StatusCode::OK)
    }
}

/// The entries to remove from the cache.
#[derive(Debug, PartialEq, Eq)]
enum CacheClearTarget {
    All,
    /// Entries whose path begins with this path, in this namespace.
    Path(String, String),
    /// Leases whose ids begin with this text.
    Lease(String),
    Token(Digest),
    Accessor(String),
}

impl CacheClearTarget {
    fn parse(body: &[u8]) -> Result<CacheClearTarget, String> {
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
            "all" => Ok(CacheClearTarget::All),
            "request_path" => {
                let path = given?.trim_start_matches('/').trim_start_matches("v1/").to_string();
                Ok(CacheClearTarget::Path(path, field("namespace")?.trim_matches('/').to_string()))
            }
            "lease" => given.map(CacheClearTarget::Lease),
            "token" => given.map(|token| CacheClearTarget::Token(hash_token(&Secret::from(token.as_str())))),
            "token_accessor" => given.map(CacheClearTarget::Accessor),
            "" => Err("type is missing: all, request_path, lease, token or token_accessor".to_string()),
            _ => Err(format!("invalid type {kind:?}: all, request_path, lease, token or token_accessor")),
        }
    }

    fn clear(self, cache: &mut Cache) {
        match self {
            CacheClearTarget::All => cache.clear(),
            CacheClearTarget::Path(path, namespace) => {
                let begin = join_namespace(&namespace, &path);
                cache.evict_if(|entry| join_namespace(&entry.namespace, &entry.path).starts_with(&begin));
            }
            CacheClearTarget::Lease(begin) => {
                cache.evict_if(|entry| entry.lease_id().is_some_and(|id| id.starts_with(&begin)))
            }
            CacheClearTarget::Token(token) => _ = cache.evict(&RevocationTarget::Token(token)),
            CacheClearTarget::Accessor(accessor) => _ = cache.evict(&RevocationTarget::Accessor(accessor)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use super::super::cache::{CachedResponse, Entry};
    use super::super::renewable::RenewableKind;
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
                response: CachedResponse { status: 200, head: Box::default(), body: Secret::from("{}") },
                owner: None,
                kind: RenewableKind::Token { token: Arc::new(Secret::from("t")), accessor: "a".into() },
                ttl: Duration::from_secs(60),
                expires_at: Duration::from_secs(60),
                is_last: false,
            };
            assert!(cache.insert(entry, 0));
            let body = json!({ "type": "request_path", "value": path, "namespace": namespace }).to_string();
            CacheClearTarget::parse(body.as_bytes()).unwrap().clear(&mut cache);
            assert_eq!(1 - cache.size().0, expected, "{path} in {namespace:?}");
        }
    }

    #[test]
    fn agents_and_proxies_have_paths_of_their_own() {
        let paths = ["/agent/v1/quit", "/proxy/v1/quit", "/v1/agent/v1/quit", "/proxy/quit"];
        assert_eq!(paths.map(agent_endpoint), [Some("quit"), Some("quit"), None, None]);
    }

    #[test]
    fn requests_to_clear_the_cache_are_checked() {
        let read = |text: &str| CacheClearTarget::parse(text.as_bytes());
        assert_eq!(read(r#"{"type":"all"}"#), Ok(CacheClearTarget::All));
        let path = CacheClearTarget::Path("database/creds".to_string(), "team".to_string());
        assert_eq!(read(r#"{"type":"request_path","value":"/v1/database/creds","namespace":"team/"}"#), Ok(path));
        assert_eq!(read(r#"{"type":"lease","value":"a/b"}"#), Ok(CacheClearTarget::Lease("a/b".to_string())));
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
