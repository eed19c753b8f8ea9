//! Converts an HTTP request to a [`core::Request`](holdfast_backend::logical::Request): path, operation, token and headers.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::request::Parts;
use http::{HeaderMap, HeaderName, Method};
use serde_json::{Map, Value};

use holdfast_backend::logical::options::{is_option, join_misplaced};
use holdfast_backend::logical::snapshot::{RECOVER_HEADER, RECOVER_PARAMETER, SOURCE_HEADER};
use holdfast_backend::logical::{Client, Operation, Request, namespace};
use holdfast_backend::policy::path;
use holdfast_base::secret::Secret;

use crate::error::Refusal;
use crate::{fields, header_names, health, snapshot_params};
use holdfast_base::limits::http as limits;

/// The request without its body.
#[derive(Clone, Debug)]
pub struct RequestHead {
    pub operation: Operation,
    /// The canonical path without `/v1/`; for a list it ends with a slash.
    pub path: String,
    pub query: Vec<(String, String)>,
    pub token: Option<Secret>,
    /// The value of `X-Vault-Wrap-TTL`; `None` for zero.
    pub wrap_ttl: Option<Duration>,
    /// Whether the client wants a redirect instead of forwarding.
    pub no_forwarding: bool,
    /// Whether the media type of the body is a form.
    pub is_form: bool,
    /// Whether the method is HEAD or GET, even if the query chose another operation.
    pub is_get: bool,
}

/// [`Request::data`] and [`Request::misplaced`].
pub(crate) type ParsedFields = (Map<String, Value>, Vec<String>);

/// Reads the head of a request.
pub fn parse_head(parts: &Parts) -> Result<RequestHead, Refusal> {
    let path = api_path(parts)?;
    let ocsp_path = if parts.method == Method::GET { escape_ocsp_slashes(path) } else { None };
    let path = ocsp_path.as_deref().unwrap_or(path);
    if let Some(better) = collapse_slashes(parts).filter(|_| ocsp_path.is_none()) {
        return Err(Refusal::Moved(better));
    }
    let query = fields::decode_pairs(parts.uri.query().unwrap_or(""))?;
    let is_get = matches!(parts.method, Method::GET | Method::HEAD);
    let operation = parse_operation(&parts.method, &query)?;
    parse_namespace(&parts.headers)?;
    let media_type = header_text(&parts.headers, &CONTENT_TYPE).unwrap_or("");
    let media_type = media_type.split(';').next().unwrap_or("").trim();
    if operation == Operation::Patch && !media_type.eq_ignore_ascii_case(MERGE_PATCH) {
        return Err(Refusal::MediaType(media_type.chars().take(100).collect()));
    }
    let path = path::canonicalize(&fields::percent_decode(path, false)?)
        .map_err(|error| Refusal::invalid(error.to_string()))?;
    // A read can create an account or spend a token, and the answer to a HEAD would drop the result.
    if parts.method == Method::HEAD && !health::is_health_path(&path) && !is_nonce_path(&path) {
        return Err(Refusal::NoSuchMethod);
    }
    let path = if operation.lists() { path::with_trailing_slash(path) } else { path };
    // The core refuses the other paths, but does not see these.
    if snapshot_params::check(parts, &query, operation)? && health::is_health_path(&path) {
        return Err(Refusal::invalid("this path does not support a loaded snapshot"));
    }
    Ok(RequestHead {
        operation,
        path,
        query,
        token: parse_token(&parts.headers)?,
        wrap_ttl: parse_wrap_ttl(&parts.headers)?,
        no_forwarding: header_text(&parts.headers, &header_names::NO_FORWARDING)
            .is_some_and(|value| !value.is_empty() && value != "false"),
        is_form: media_type.eq_ignore_ascii_case("application/x-www-form-urlencoded"),
        is_get,
    })
}

impl RequestHead {
    /// Adds the fields of the body and the query.
    ///
    /// # Errors
    /// If the body is not a JSON object.
    pub fn into_request(
        self,
        id: String,
        headers: &HeaderMap,
        body: &[u8],
        client: Client,
    ) -> Result<Request, Refusal> {
        let (data, misplaced) = self.parse_fields(headers, body)?;
        Ok(Request { data, misplaced, ..self.request_without_fields(id, headers, client) })
    }

    /// Returns the fields: those of a write's body, or of another operation's query.
    pub(crate) fn parse_fields(&self, headers: &HeaderMap, body: &[u8]) -> Result<ParsedFields, Refusal> {
        let mut query = fields::from_query(&self.query);
        let (mut data, misplaced) = match self.operation {
            Operation::Help => return Ok(ParsedFields::default()),
            Operation::Create | Operation::Update | Operation::Patch => {
                query.retain(|name, _| self.operation == Operation::Patch || name != RECOVER_PARAMETER);
                (self.parse_write_body(headers, body)?, query)
            }
            // Broken JSON may contain an option.
            Operation::Delete if body.contains(&b'{') => (query, fields::parse_body(body, self.is_form)?),
            _ => (query, fields::parse_body(body, self.is_form).unwrap_or_default()),
        };
        // A recovery takes its fields in both places.
        let recovers = !misplaced.is_empty() && snapshot_params::parse_recovery(&self.query, headers)?.is_some();
        let misplaced = join_misplaced(&mut data, misplaced, |name| recovers || is_option(name))?;
        Ok((data, if recovers { Vec::new() } else { misplaced }))
    }

    fn parse_write_body(&self, headers: &HeaderMap, body: &[u8]) -> Result<Map<String, Value>, Refusal> {
        Ok(match self.operation {
            Operation::Update if header_text(headers, &CONTENT_TYPE) == Some("application/ocsp-request") => {
                Map::from_iter([("req".to_string(), STANDARD.encode(body).into())])
            }
            Operation::Update if is_token_endpoint(&self.path, self.token.is_some()) => {
                let mut data = fields::parse_body(body, self.is_form)?;
                data.extend(parse_basic_auth(headers)?);
                data
            }
            _ => fields::parse_body(body, self.is_form)?,
        })
    }

    pub(crate) fn request_without_fields(&self, id: String, headers: &HeaderMap, client: Client) -> Request {
        let mut visible = visible_headers(headers);
        // A name may have other letters than ASCII. If a caller has skipped `parse_head`, the core refuses the dots.
        if let Some(path) = parse_namespace(headers).unwrap_or_else(|_| Some("..".to_string())) {
            visible.insert(namespace::HEADER.into(), path);
        }
        // `parse_head` has refused invalid values.
        if let Ok(Some(recovery)) = snapshot_params::parse_recovery(&self.query, headers) {
            visible.insert(RECOVER_HEADER.into(), recovery.id.into());
            visible.extend(recovery.source.map(|source| (SOURCE_HEADER.to_string(), source)));
        }
        Request {
            id,
            operation: self.operation,
            path: self.path.clone(),
            data: Map::new(),
            misplaced: Vec::new(),
            defaults: &[],
            token: self.token.clone(),
            wrap_ttl: self.wrap_ttl,
            client,
            headers: visible,
            resolved_namespace: None,
            upload: None,
        }
    }
}

/// Returns the path below `/v1/`, not decoded.
fn api_path(parts: &Parts) -> Result<&str, Refusal> {
    if parts.uri.path_and_query().is_some_and(|text| text.as_str().len() > limits::PATH_BYTES) {
        return Err(Refusal::TooLong("path"));
    }
    parts.uri.path().trim_start_matches('/').strip_prefix("v1/").ok_or(Refusal::NoSuchPath)
}

/// An OCSP request in a path is base64 (RFC 6960, appendix A.1), which can contain `//` or end with `/`. A canonical path
/// cannot keep these, so this returns the path with `_` for each slash of such a request, as in base64 for URLs.
fn escape_ocsp_slashes(path: &str) -> Option<String> {
    /// A request contains two hashes of at least 20 bytes, a serial number and their headers.
    const REQUEST_BYTES_MIN: usize = 60;
    // The base64 of a DER sequence begins with M.
    let (endpoint, request) = path.split_at(path.find("/ocsp/M")? + "/ocsp/".len());
    let request = fields::percent_decode(request, false).ok()?;
    let has_empty_segment = request.split('/').any(str::is_empty);
    (has_empty_segment && STANDARD.decode(request.as_bytes()).ok()?.len() >= REQUEST_BYTES_MIN)
        .then(|| format!("{endpoint}{}", request.replace('/', "_")))
}

/// Returns path and query with single slashes, or `None` if there are no double ones. This helps scripts that write
/// `$VAULT_ADDR/v1/...` with an address that ends with a slash. The result never starts with two slashes, because
/// that would mean another host.
fn collapse_slashes(parts: &Parts) -> Option<String> {
    let path = parts.uri.path();
    if !path.contains("//") || !path.is_ascii() {
        return None;
    }
    let mut better = String::with_capacity(path.len());
    for segment in path.split('/').filter(|segment| !segment.is_empty()) {
        better.push('/');
        better.push_str(segment);
    }
    if path.ends_with('/') {
        better.push('/');
    }
    if let Some(query) = parts.uri.query() {
        better.push('?');
        better.push_str(query);
    }
    Some(better)
}

/// Returns whether a path is the one at which ACME clients ask for a nonce.
pub(crate) fn is_nonce_path(path: &str) -> bool {
    path.trim_end_matches('/').ends_with("/acme/new-nonce")
}

fn parse_operation(method: &Method, query: &[(String, String)]) -> Result<Operation, Refusal> {
    match method.as_str() {
        "GET" if query.iter().any(|(name, _)| name == "help") => Ok(Operation::Help),
        "GET" | "HEAD" => match (query_flag(query, "list")?, query_flag(query, "scan")?) {
            (false, false) => Ok(Operation::Read),
            (true, false) => Ok(Operation::List),
            (false, true) => Ok(Operation::Scan),
            (true, true) => Err(Refusal::invalid("query parameters list and scan: only one of them may be true")),
        },
        "POST" | "PUT" | "RECOVER" => Ok(Operation::Update),
        "PATCH" => Ok(Operation::Patch),
        "DELETE" => Ok(Operation::Delete),
        "LIST" => Ok(Operation::List),
        "SCAN" => Ok(Operation::Scan),
        _ => Err(Refusal::NoSuchMethod),
    }
}

fn query_flag(query: &[(String, String)], flag: &str) -> Result<bool, Refusal> {
    match query.iter().find(|(name, _)| name == flag) {
        Some((_, value)) if !value.is_empty() => holdfast_base::flag::parse(value)
            .ok_or_else(|| Refusal::invalid(format!("query parameter {flag}: expected a boolean"))),
        _ => Ok(false),
    }
}

/// Returns the token from `X-Vault-Token`, else from `Authorization: Bearer`.
fn parse_token(headers: &HeaderMap) -> Result<Option<Secret>, Refusal> {
    let bytes = match headers.get(&header_names::TOKEN) {
        Some(value) if !value.is_empty() => value.as_bytes(),
        _ => match headers.get(AUTHORIZATION).map(|value| value.as_bytes()) {
            Some(value) if value.len() > BEARER.len() && value[..BEARER.len()].eq_ignore_ascii_case(BEARER) => {
                value[BEARER.len()..].trim_ascii()
            }
            _ => return Ok(None),
        },
    };
    if bytes.len() > limits::TOKEN_BYTES {
        return Err(Refusal::TooLong("token"));
    }
    Ok((!bytes.is_empty()).then(|| Secret::new(bytes.to_vec())))
}

fn parse_wrap_ttl(headers: &HeaderMap) -> Result<Option<Duration>, Refusal> {
    let Some(value) = headers.get(&header_names::WRAP_TTL) else { return Ok(None) };
    let value = value.to_str().unwrap_or("?").trim();
    if value.is_empty() {
        return Ok(None);
    }
    if value.starts_with('-') {
        return Err(Refusal::invalid(format!("{BAD_WRAP_TTL}: requested wrap ttl cannot be negative")));
    }
    match holdfast_base::duration::parse(value) {
        Some(ttl) => Ok((!ttl.is_zero()).then_some(ttl)),
        None => Err(Refusal::invalid(format!("{BAD_WRAP_TTL}: expected a duration such as 300, \"300s\" or \"1h\""))),
    }
}

/// Returns the canonical path in `X-Vault-Namespace`, if the request has that header.
fn parse_namespace(headers: &HeaderMap) -> Result<Option<String>, Refusal> {
    let mut found: Option<String> = None;
    for value in headers.get_all(&header_names::NAMESPACE) {
        let text =
            std::str::from_utf8(value.as_bytes()).map_err(|_| Refusal::invalid("X-Vault-Namespace: expected UTF-8"))?;
        let path =
            namespace::parse_path(text).map_err(|error| Refusal::invalid(format!("X-Vault-Namespace: {error}")))?;
        // A proxy in front may have judged the request by the other one.
        if found.as_ref().is_some_and(|first| *first != path) {
            return Err(Refusal::invalid("X-Vault-Namespace: the request names two namespaces"));
        }
        found = Some(path);
    }
    Ok(found)
}

/// Returns whether the path is the token endpoint of an OpenID Connect provider. A name in front may be a namespace or a
/// mount. A request without a token can store nothing in a mount, so its credentials never become a secret there.
fn is_token_endpoint(path: &str, has_token: bool) -> bool {
    let inner = if has_token { path } else { namespace::builtin_suffix(path).unwrap_or(path) };
    inner.strip_prefix("identity/oidc/provider/").is_some_and(|rest| rest.ends_with("/token"))
}

/// Reads the client's id and secret from HTTP basic authentication, each encoded like a form (RFC 6749, section 2.3.1).
fn parse_basic_auth(headers: &HeaderMap) -> Result<Map<String, Value>, Refusal> {
    let (scheme, pair) =
        header_text(headers, &AUTHORIZATION).and_then(|value| value.split_once(' ')).unwrap_or_default();
    if !scheme.eq_ignore_ascii_case("basic") {
        return Ok(Map::new());
    }
    let pair = STANDARD.decode(pair.trim()).ok().and_then(|pair| String::from_utf8(pair).ok());
    let pair = pair.as_deref().and_then(|pair| pair.split_once(':'));
    let (id, secret) =
        pair.ok_or_else(|| Refusal::invalid("the Authorization header does not contain an id and a secret"))?;
    let decode = |text: &str| fields::percent_decode(text, true).map(Value::from);
    Ok(Map::from_iter([("client_id".to_string(), decode(id)?), ("client_secret".to_string(), decode(secret)?)]))
}

/// Returns the headers that the core and audit devices may read, without tokens and other credentials.
fn visible_headers(headers: &HeaderMap) -> BTreeMap<String, String> {
    let mut kept = BTreeMap::new();
    for (name, value) in headers {
        let name = name.as_str();
        if !SECRET.contains(&name) {
            kept.insert(name.to_string(), String::from_utf8_lossy(value.as_bytes()).into_owned());
        }
    }
    kept
}

fn header_text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    headers.get(name).and_then(|value| value.to_str().ok())
}

const MERGE_PATCH: &str = "application/merge-patch+json";
const BEARER: &[u8] = b"Bearer ";
const BAD_WRAP_TTL: &str = "error parsing X-Vault-Wrap-TTL header";
const SECRET: [&str; 4] = ["x-vault-token", "authorization", "proxy-authorization", "cookie"];

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_header_with_other_letters_than_ascii_stays_visible() {
        let value = http::HeaderValue::from_bytes("café".as_bytes()).unwrap();
        assert_eq!(visible_headers(&HeaderMap::from_iter([(http::header::USER_AGENT, value)]))["user-agent"], "café");
    }

    fn request_parts(method: &str, uri: &str, headers: &[(&str, &str)]) -> Parts {
        let mut request = http::Request::builder().method(method).uri(uri);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.body(()).unwrap().into_parts().0
    }

    fn parse_request(method: &str, uri: &str, headers: &[(&str, &str)], body: &str) -> Result<Request, Refusal> {
        let parts = request_parts(method, uri, headers);
        parse_head(&parts)?.into_request("id".into(), &parts.headers, body.as_bytes(), Client::default())
    }

    fn describe_request(method: &str, uri: &str, body: &str) -> String {
        match parse_request(method, uri, &[("content-type", MERGE_PATCH)], body) {
            Ok(r) => format!("{:?} {} {}", r.operation, r.path, Value::Object(r.data)),
            Err(refusal) => format!("{:?}", refusal),
        }
    }

    #[test]
    fn an_ocsp_request_keeps_its_slashes() {
        let parse = |path: &str| {
            let request = http::Request::get(format!("/v1/{path}")).body(()).expect("a request");
            parse_head(&request.into_parts().0).map(|head| head.path)
        };
        let start = format!("pki/ocsp/M{}", "A".repeat(79));
        for (end, expected) in [("A//+", "A__+"), ("A%2F%2F%2B", "A__+"), ("AAA/", "AAA_"), ("A/AA", "A/AA")] {
            assert_eq!(parse(&format!("{start}{end}")).ok(), Some(format!("{start}{expected}")));
        }
        assert!(matches!(parse("secret/ocsp/Main//db"), Err(Refusal::Moved(_))));
    }

    #[test]
    fn methods_become_operations() {
        let table = [
            ("GET", "/v1/secret/data/a?version=2", "", "Read secret/data/a {\"version\":\"2\"}"),
            ("HEAD", "/v1/sys/health", "", "Read sys/health {}"),
            ("HEAD", "/v1/pki/acme/new-nonce", "", "Read pki/acme/new-nonce {}"),
            ("HEAD", "/v1/database/creds/app", "", "NoSuchMethod"),
            ("GET", "/v1/secret/metadata?list=true&after=x", "", "List secret/metadata/ {\"after\":\"x\"}"),
            ("GET", "/v1/secret/metadata/?list=1", "", "List secret/metadata/ {}"),
            ("GET", "/v1/secret/metadata/?list=0", "", "Read secret/metadata/ {}"),
            ("LIST", "/v1/secret/metadata", "", "List secret/metadata/ {}"),
            ("SCAN", "/v1/secret/metadata", "", "Scan secret/metadata/ {}"),
            ("POST", "/v1/a/b?x=y", "{\"k\":1.10}", "Update a/b {\"k\":1.10}"),
            ("PUT", "/v1/a/b", "", "Update a/b {}"),
            ("PUT", "/v1/a/b?cas=1", "{\"cas\":1}", "Update a/b {\"cas\":1}"),
            ("PUT", "/v1/a/b?dry-run", "", "Update a/b {\"dry-run\":\"\"}"),
            ("DELETE", "/v1/a/b", "{\"dry_run\":true,\"a\":1}", "Delete a/b {\"dry_run\":true}"),
            ("GET", "/v1/a/b", "no JSON", "Read a/b {}"),
            ("PATCH", "/v1/a/b", "{\"k\":null}", "Patch a/b {\"k\":null}"),
            ("DELETE", "/v1/a/b?versions=1&versions=2", "", "Delete a/b {\"versions\":[\"1\",\"2\"]}"),
            ("GET", "/v1/sys/mounts?help=1", "", "Help sys/mounts {}"),
            ("GET", "/v1/a/b%2Fc%20d+e%252F?x=a+b%2B", "", "Read a/b/c d+e%2F {\"x\":\"a b+\"}"),
        ];
        for (method, uri, body, expected) in table {
            assert_eq!(describe_request(method, uri, body), expected, "{method} {uri}");
        }
    }

    #[test]
    fn double_slashes_redirect_to_the_path_without_them() {
        for (uri, better) in [
            ("//v1/a/b", "/v1/a/b"),
            ("/v1//a///b//?x=//", "/v1/a/b/?x=//"),
            ("/v1/a//../b", "/v1/a/../b"),
            ("/v1/%2F//a", "/v1/%2F/a"),
        ] {
            let refusal = parse_request("GET", uri, &[], "").unwrap_err();
            assert_eq!(refusal, Refusal::Moved(better.into()), "{uri}");
        }
        assert_eq!(describe_request("GET", "//v2//a", ""), "NoSuchPath");
    }

    #[test]
    fn other_requests_than_those_of_the_api_are_refused() {
        for (method, uri) in [("GET", "/"), ("GET", "/v1"), ("GET", "/v2/a"), ("GET", "/ui/")] {
            assert_eq!(describe_request(method, uri, ""), "NoSuchPath", "{uri}");
        }
        for method in ["OPTIONS", "TRACE", "FOO"] {
            assert_eq!(describe_request(method, "/v1/a", ""), "NoSuchMethod");
        }
        for uri in ["/v1/a/%zz", "/v1/a/%f", "/v1/a/%ff", "/v1/a?x=%", "/v1/a%00", "/v1/a/%2e%2e/b", "/v1/a?list=maybe"]
        {
            assert!(
                describe_request("GET", uri, "").starts_with("Core(Invalid"),
                "{uri}: {}",
                describe_request("GET", uri, "")
            );
        }
        assert_eq!(describe_request("GET", &format!("/v1/{}", "a".repeat(9000)), ""), "TooLong(\"path\")");
        let patch = parse_request("PATCH", "/v1/a", &[("content-type", "application/json")], "{}");
        assert_eq!(patch.unwrap_err(), Refusal::MediaType("application/json".into()));
        assert!(
            parse_request("PATCH", "/v1/a", &[("content-type", "application/merge-patch+json; charset=utf-8")], "{}")
                .is_ok()
        );
    }

    #[test]
    fn tokens_come_from_two_headers_and_are_bounded() {
        let token = |headers: &[(&str, &str)]| {
            let token = parse_request("GET", "/v1/a", headers, "")?.token;
            Ok(token.map(|token| token.danger_expose_text().to_string()))
        };
        assert_eq!(token(&[]), Ok(None));
        assert_eq!(token(&[("X-Vault-Token", "hvs.a")]), Ok(Some("hvs.a".into())));
        assert_eq!(token(&[("Authorization", "Bearer hvs.b")]), Ok(Some("hvs.b".into())));
        assert_eq!(token(&[("X-Vault-Token", "hvs.a"), ("Authorization", "Bearer hvs.b")]), Ok(Some("hvs.a".into())));
        assert_eq!(token(&[("Authorization", "Basic abc")]), Ok(None));
        assert_eq!(token(&[("Authorization", "Bearer ")]), Ok(None));
        let long = "a".repeat(1_000_000);
        assert_eq!(token(&[("X-Vault-Token", &long)]), Err(Refusal::TooLong("token")));
        assert_eq!(token(&[("Authorization", &format!("Bearer {long}"))]), Err(Refusal::TooLong("token")));
    }

    #[test]
    fn the_token_endpoint_accepts_basic_authentication() {
        let basic = |value: &str| ("Authorization", format!("Basic {}", STANDARD.encode(value)));
        let data = |uri: &str, (name, value): (&str, String)| {
            let headers = [(name, value.as_str()), ("Content-Type", "application/x-www-form-urlencoded")];
            parse_request("POST", uri, &headers, "code=c&client_id=x").map(|request| Value::Object(request.data))
        };
        let place = "/v1/identity/oidc/provider/default/token";
        let both = serde_json::json!({"code": "c", "client_id": "a", "client_secret": "b:c d"});
        assert_eq!(data(place, basic("a:b%3Ac+d")), Ok(both));
        let own = serde_json::json!({"code": "c", "client_id": "x"});
        assert_eq!(data(place, ("Authorization", "Bearer y".into())), Ok(own.clone()));
        assert_eq!(data("/v1/secret/token", basic("a:b")), Ok(own));
        assert!(data(place, basic("a")).is_err());
    }

    #[test]
    fn the_other_headers() {
        let request = |headers: &[(&str, &str)]| parse_request("GET", "/v1/a", headers, "");
        let wrap = |value| request(&[("X-Vault-Wrap-TTL", value)]).map(|request| request.wrap_ttl);
        assert_eq!(wrap("60s"), Ok(Some(Duration::from_secs(60))));
        assert_eq!(wrap("0"), Ok(None));
        assert!(wrap("abc").is_err() && wrap("-5").is_err());
        assert!(request(&[("X-Vault-Namespace", "root/")]).is_ok());
        assert!(request(&[("X-Vault-Namespace", "ns1")]).is_ok());
        assert!(request(&[("X-Vault-Namespace", "a/../b")]).is_err());
        let headers = request(&[
            ("X-Vault-Token", "secret"),
            ("X-Vault-Request", "true"),
            ("X-Vault-No-Request-Forwarding", "true"),
            ("Authorization", "Bearer x"),
            ("Cookie", "x"),
            ("User-Agent", "curl"),
        ])
        .unwrap()
        .headers;
        let names: Vec<&str> = headers.keys().map(String::as_str).collect();
        assert_eq!(names, ["user-agent", "x-vault-no-request-forwarding", "x-vault-request"]);
    }

    proptest! {
        #[test]
        fn plain_paths_pass_unchanged(path in "[a-zA-Z0-9_~-]{1,8}(/[a-zA-Z0-9_+*~-]{1,8}){0,4}/?") {
            let request = parse_request("GET", &format!("/v1/{path}"), &[], "").unwrap();
            prop_assert_eq!(request.path, path);
        }

        #[test]
        fn no_path_leads_to_a_parent(path in "[./%2eE5cf+a]{1,20}") {
            if let Ok(uri) = format!("/v1/{path}").parse::<http::Uri>() {
                let mut parts = request_parts("GET", "/v1/x", &[]);
                parts.uri = uri;
                if let Ok(head) = parse_head(&parts) {
                    prop_assert!(!head.path.split('/').any(|part| part == ".." || part == "."));
                    prop_assert!(!head.path.contains("//") && !head.path.starts_with('/'));
                }
            }
        }
    }
}
