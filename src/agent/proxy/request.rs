//! A request of a client: which other requests are equal to it, and which tokens and leases it ends.

use std::borrow::Cow;

use bytes::Bytes;
use http::{HeaderMap, Method};
use percent_encoding::percent_decode_str;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::renewable::RenewableKind;
use holdfast_base::secret::Secret;

/// A hash that is compared instead of a secret or a whole request.
pub(super) type Digest = [u8; 32];

pub(super) fn hash_token(token: &Secret) -> Digest {
    Sha256::digest(token.danger_expose()).into()
}

/// A request with its complete body.
#[derive(Clone)]
pub(super) struct ProxyRequest {
    pub method: Method,
    /// Path and query as the client sent them.
    pub target: String,
    /// The headers that are forwarded.
    pub headers: HeaderMap,
    /// The token in the headers.
    pub token: Option<Secret>,
    pub body: Bytes,
}

/// The cached tokens and leases that a request refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RevocationTarget {
    /// A token, and everything that was obtained with it.
    Token(Digest),
    /// A token, and everything that was obtained with it except child tokens.
    TokenAlone(Digest),
    /// The token with this accessor.
    Accessor(String),
    /// The lease with this id.
    Lease(String),
    /// All leases and tokens that were created at this path or below it.
    Prefix(String),
}

impl ProxyRequest {
    /// Returns the decoded path below `/v1/`, without a slash at its end, and without a namespace before `sys` or
    /// `auth`.
    pub fn path(&self) -> Cow<'_, str> {
        match self.full_path() {
            Cow::Borrowed(path) => Cow::Borrowed(split_namespace(path).1),
            Cow::Owned(path) => Cow::Owned(split_namespace(&path).1.to_string()),
        }
    }

    fn full_path(&self) -> Cow<'_, str> {
        let path = self.target.split('?').next().unwrap_or_default();
        let path = path.strip_prefix("/v1/").unwrap_or(path).trim_end_matches('/');
        percent_decode_str(path).decode_utf8_lossy()
    }

    /// Returns the decoded path after the namespace of the header.
    pub fn whole_path(&self) -> String {
        join_namespace(&header_namespace(&self.headers), &self.full_path())
    }

    /// Returns the namespace from the header and from the path before `sys` or `auth`, without slashes around it.
    pub fn namespace(&self) -> String {
        let name = &header_namespace(&self.headers);
        join_namespace(name, split_namespace(&self.full_path()).0).trim_end_matches('/').to_string()
    }

    /// Returns namespace and path of the token or lease that this request created. The path may begin with a
    /// namespace. The id of a lease reveals where that ends, because it begins with the path within the namespace.
    pub fn namespace_and_path(&self, made: &RenewableKind) -> (String, String) {
        let (namespace, path) = (self.namespace(), self.path());
        let begin = match made {
            RenewableKind::Lease { id } => id.rsplit_once('/').map_or("", |(begin, _)| begin),
            RenewableKind::Token { .. } => "",
        };
        let before = path.strip_suffix(begin).and_then(|before| before.strip_suffix('/'));
        match before.filter(|_| !begin.is_empty()) {
            Some(before) => (join_namespace(&namespace, before), begin.to_string()),
            None => (namespace, path.into_owned()),
        }
    }

    /// Returns a hash that is equal for requests with the same meaning to the server.
    pub fn cache_key(&self) -> Digest {
        let mut hash = Sha256::new();
        let mut add = |part: &[u8]| {
            hash.update((part.len() as u64).to_le_bytes());
            hash.update(part);
        };
        add(self.method.as_str().as_bytes());
        add(self.target.as_bytes());
        add(self.token.as_ref().map_or(&[], Secret::danger_expose));
        add(&self.body);
        // Only these headers change the meaning of a request.
        for name in ["x-vault-namespace", "x-vault-wrap-ttl", "x-vault-mfa", "x-vault-policy-override", "content-type"]
        {
            let values = Vec::from_iter(self.headers.get_all(name));
            add(&(values.len() as u64).to_le_bytes());
            values.iter().for_each(|value| add(value.as_bytes()));
        }
        hash.finalize().into()
    }

    /// Returns whether the answer may contain a token or a lease that can be returned again for an equal request.
    /// Answers below `/sys/` are never kept: a second unwrapping must fail, and a renewal counts only once.
    pub fn is_cacheable(&self) -> bool {
        let path = self.path();
        let asks = [Method::GET, Method::POST, Method::PUT].contains(&self.method);
        asks && self.target.starts_with("/v1/") && !path.starts_with("sys/") && !path.starts_with("auth/token/renew")
    }

    /// Returns whether the request renews a token or a lease, so that its answer contains the new TTL.
    pub fn is_renewal(&self) -> bool {
        let path = self.path();
        let is_renewal = ["auth/token/renew", "sys/leases/renew", "sys/renew"].iter().any(|all| path.starts_with(all));
        is_renewal && self.is_write()
    }

    /// Returns whether a renewal asks for the longest possible time.
    pub fn requests_max_ttl(&self) -> bool {
        let body: Value = serde_json::from_slice(&self.body).unwrap_or_default();
        body.get("increment").is_none_or(|increment| [Value::Null, 0.into(), "".into(), "0".into()].contains(increment))
    }

    /// Returns the token or lease that the request renews, looks up or revokes. If the server refuses the request,
    /// that may have ended already.
    pub fn referenced_target(&self) -> Option<RevocationTarget> {
        let path = self.path();
        match &*path {
            "auth/token/renew" | "auth/token/lookup" => return self.body_token_hash().map(RevocationTarget::Token),
            "auth/token/renew-self" | "auth/token/lookup-self" => {
                return self.header_token_hash().map(RevocationTarget::Token);
            }
            "auth/token/renew-accessor" | "auth/token/lookup-accessor" => {
                return self.body_field("accessor").map(RevocationTarget::Accessor);
            }
            _ => {}
        }
        let lease = path.strip_prefix("sys/leases/").or_else(|| path.strip_prefix("sys/"));
        match lease.map(|lease| lease.split_once('/').unwrap_or((lease, ""))) {
            Some(("renew" | "lookup", "")) => self.body_field("lease_id").map(RevocationTarget::Lease),
            Some(("renew", id)) => Some(RevocationTarget::Lease(id.to_string())),
            _ => self.revoked_target(),
        }
    }

    /// Returns the tokens and leases that have ended once the server has carried out the request.
    pub fn revoked_target(&self) -> Option<RevocationTarget> {
        let path = self.path();
        let below = |prefix: &str| RevocationTarget::Prefix(join_namespace(&self.namespace(), prefix));
        if self.method == Method::DELETE {
            let mount = path.strip_prefix("sys/mounts/").map(str::to_string);
            let mount = mount.or_else(|| Some(format!("auth/{}", path.strip_prefix("sys/auth/")?)));
            let all = path.strip_prefix("sys/namespaces/");
            return mount.as_deref().or(all).map(below);
        }
        if !self.is_write() {
            return None;
        }
        match &*path {
            "auth/token/revoke" => return self.body_token_hash().map(RevocationTarget::Token),
            "auth/token/revoke-orphan" => return self.body_token_hash().map(RevocationTarget::TokenAlone),
            "auth/token/revoke-self" => return self.header_token_hash().map(RevocationTarget::Token),
            "auth/token/revoke-accessor" => return self.body_field("accessor").map(RevocationTarget::Accessor),
            "sys/remount" => {
                return self.body_field("from").map(|from| below(from.trim_matches('/')));
            }
            _ => {}
        }
        let lease = path.strip_prefix("sys/leases/").or_else(|| path.strip_prefix("sys/"))?;
        match lease.split_once('/').unwrap_or((lease, "")) {
            ("revoke", "") => self.body_field("lease_id").map(RevocationTarget::Lease),
            ("revoke", id) => Some(RevocationTarget::Lease(id.to_string())),
            ("revoke-prefix" | "revoke-force", prefix) => Some(below(prefix)),
            _ => None,
        }
    }

    fn is_write(&self) -> bool {
        self.method == Method::POST || self.method == Method::PUT
    }

    /// Returns a string field of the body.
    fn body_field(&self, name: &str) -> Option<String> {
        let body: Value = serde_json::from_slice(&self.body).ok()?;
        body.get(name)?.as_str().map(str::to_string)
    }

    /// Returns the hash of the token in the body.
    fn body_token_hash(&self) -> Option<Digest> {
        self.body_field("token").map(|token| hash_token(&Secret::from(token.as_str())))
    }

    /// Returns the hash of the token in the headers.
    fn header_token_hash(&self) -> Option<Digest> {
        self.token.as_ref().map(hash_token)
    }
}

/// Splits a path into namespace and rest: `team/sys/mounts` is `sys/mounts` in `team`. In a path without `sys` and
/// `auth` only the server knows where a namespace ends.
fn split_namespace(path: &str) -> (&str, &str) {
    let mut begin = 0;
    for part in path.split('/') {
        if part == "sys" || part == "auth" {
            return (path[..begin].trim_matches('/'), &path[begin..]);
        }
        begin += part.len() + 1;
    }
    ("", path)
}

/// Returns the namespace in the header without slashes around it; empty for the root.
pub(super) fn header_namespace(headers: &HeaderMap) -> String {
    let given = headers.get("x-vault-namespace").map(|value| String::from_utf8_lossy(value.as_bytes()));
    let name = given.as_deref().unwrap_or_default().trim_matches('/');
    if name == "root" { String::new() } else { name.to_string() }
}

/// Joins a namespace and a path.
pub(super) fn join_namespace(namespace: &str, path: &str) -> String {
    format!("{namespace}/{path}").trim_start_matches('/').to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn make_request(method: Method, target: &str, body: &str) -> ProxyRequest {
        ProxyRequest {
            method,
            target: target.to_string(),
            headers: HeaderMap::new(),
            token: Some(Secret::from("own")),
            body: Bytes::copy_from_slice(body.as_bytes()),
        }
    }

    #[test]
    fn requests_with_different_meanings_have_different_keys() {
        let first = make_request(Method::POST, "/v1/auth/token/create", "{}");
        let mut same = first.clone();
        same.headers.insert("user-agent", "another".parse().unwrap());
        assert_eq!(first.cache_key(), same.cache_key());
        let mut others = vec![
            make_request(Method::PUT, "/v1/auth/token/create", "{}"),
            make_request(Method::POST, "/v1/auth/token/create?a", "{}"),
            make_request(Method::POST, "/v1/auth/token/create", "{ }"),
            ProxyRequest { token: None, ..first.clone() },
            ProxyRequest { token: Some(Secret::from("other")), ..first.clone() },
        ];
        for name in ["x-vault-namespace", "x-vault-wrap-ttl", "x-vault-mfa"] {
            let mut other = first.clone();
            other.headers.insert(name, "1".parse().unwrap());
            others.push(other);
        }
        let keys = std::collections::BTreeSet::from_iter(others.iter().chain([&first]).map(ProxyRequest::cache_key));
        assert_eq!(keys.len(), others.len() + 1);
    }

    #[test]
    fn requests_that_end_tokens_and_leases_are_recognised() {
        let token = |text: &str| hash_token(&Secret::from(text));
        let prefix = |text: &str| Some(RevocationTarget::Prefix(text.to_string()));
        let lease = Some(RevocationTarget::Lease("database/creds/a/1".to_string()));
        for (method, path, body, expected) in [
            ("POST", "auth/token/revoke", r#"{"token":"t"}"#, Some(RevocationTarget::Token(token("t")))),
            ("POST", "auth/token/revoke-self", "", Some(RevocationTarget::Token(token("own")))),
            ("PUT", "auth/token/revoke-orphan", r#"{"token":"t"}"#, Some(RevocationTarget::TokenAlone(token("t")))),
            (
                "POST",
                "auth/token/revoke-accessor",
                r#"{"accessor":"a"}"#,
                Some(RevocationTarget::Accessor("a".to_string())),
            ),
            ("PUT", "sys/leases/revoke", r#"{"lease_id":"database/creds/a/1"}"#, lease.clone()),
            ("PUT", "sys/revoke", r#"{"lease_id":"database/creds/a/1"}"#, lease.clone()),
            ("PUT", "sys/leases/revoke/database/creds/a/1", "", lease.clone()),
            ("PUT", "sys/leases/revoke/database%2Fcreds/a/1", "", lease),
            ("PUT", "sys/leases/revoke-prefix/database/creds/a", "", prefix("database/creds/a")),
            ("POST", "sys/leases/revoke-force/database/", "", prefix("database")),
            ("DELETE", "sys/mounts/database", "", prefix("database")),
            ("DELETE", "sys/auth/approle", "", prefix("auth/approle")),
            ("POST", "sys/remount", r#"{"from":"a","to":"b"}"#, prefix("a")),
            ("POST", "auth/token/revoke", "not JSON", None),
            ("GET", "auth/token/revoke-self", "", None),
            ("GET", "sys/leases/lookup", "", None),
            ("DELETE", "secret/data/a", "", None),
        ] {
            let asked = make_request(method.parse().unwrap(), &format!("/v1/{path}"), body);
            assert_eq!(asked.revoked_target(), expected, "{method} {path}");
        }
    }

    #[test]
    fn the_path_may_contain_a_namespace() {
        let team = |method: Method, target: &str, body: &str| {
            let mut asked = make_request(method, target, body);
            asked.headers.insert("x-vault-namespace", "a/".parse().unwrap());
            asked
        };
        let token = |text: &str| Some(RevocationTarget::Token(hash_token(&Secret::from(text))));
        assert_eq!(team(Method::POST, "/v1/team/auth/token/revoke-self", "").revoked_target(), token("own"));
        assert_eq!(team(Method::POST, "/v1/b/team/auth/token/revoke", r#"{"token":"t"}"#).revoked_target(), token("t"));
        let lease = Some(RevocationTarget::Lease("database/creds/a/1.x".to_string()));
        assert_eq!(team(Method::PUT, "/v1/team/sys/leases/revoke/database/creds/a/1.x", "").revoked_target(), lease);
        let all = Some(RevocationTarget::Prefix("a/team/b".to_string()));
        assert_eq!(team(Method::DELETE, "/v1/team/sys/namespaces/b", "").revoked_target(), all);
        let mut unmount = team(Method::DELETE, "/v1/sys/mounts/database", "");
        assert_eq!(unmount.revoked_target(), Some(RevocationTarget::Prefix("a/database".to_string())));
        unmount.headers.insert("x-vault-namespace", "root".parse().unwrap());
        assert_eq!(unmount.revoked_target(), Some(RevocationTarget::Prefix("database".to_string())));
        for path in
            ["team/sys/wrapping/unwrap", "/sys/wrapping/unwrap", "a/b/%73ys/tools/random", "team/auth/token/renew"]
        {
            assert!(!team(Method::POST, &format!("/v1/{path}"), "").is_cacheable(), "{path}");
        }
        assert!(team(Method::PUT, "/v1/team/sys/leases/renew", "").is_renewal());

        let place = |target: &str, kind: RenewableKind| team(Method::GET, target, "").namespace_and_path(&kind);
        let made = |namespace: &str, path: &str| (namespace.to_string(), path.to_string());
        let token = RenewableKind::Token { token: std::sync::Arc::new(Secret::from("t")), accessor: "".into() };
        let lease = || RenewableKind::Lease { id: "database/creds/a/1.x".into() };
        assert_eq!(place("/v1/b/auth/approle/login", token.clone()), made("a/b", "auth/approle/login"));
        assert_eq!(place("/v1/auth/approle/login", token), made("a", "auth/approle/login"));
        assert_eq!(place("/v1/b/c/database/creds/a", lease()), made("a/b/c", "database/creds/a"));
        assert_eq!(place("/v1/database/creds/a", lease()), made("a", "database/creds/a"));
    }

    #[test]
    fn the_subject_of_a_refused_request_is_recognised() {
        let token = |text: &str| Some(RevocationTarget::Token(hash_token(&Secret::from(text))));
        let lease = Some(RevocationTarget::Lease("a/1".to_string()));
        for (path, body, expected) in [
            ("auth/token/renew", r#"{"token":"t"}"#, token("t")),
            ("auth/token/lookup", r#"{"token":"t"}"#, token("t")),
            ("auth/token/renew-self", "", token("own")),
            ("auth/token/renew-accessor", r#"{"accessor":"a"}"#, Some(RevocationTarget::Accessor("a".to_string()))),
            ("auth/token/revoke", r#"{"token":"t"}"#, token("t")),
            ("sys/leases/renew", r#"{"lease_id":"a/1"}"#, lease.clone()),
            ("sys/leases/lookup", r#"{"lease_id":"a/1"}"#, lease.clone()),
            ("sys/leases/renew/a/1", "", lease.clone()),
            ("sys/renew/a/1", "", lease.clone()),
            ("team/sys/leases/revoke", r#"{"lease_id":"a/1"}"#, lease),
            ("sys/leases/renew", "not JSON", None),
            ("secret/data/a", "", None),
        ] {
            assert_eq!(
                make_request(Method::POST, &format!("/v1/{path}"), body).referenced_target(),
                expected,
                "{path}"
            );
        }
    }

    #[test]
    fn only_answers_with_new_tokens_or_leases_may_be_kept() {
        let may = |method: Method, path: &str| make_request(method, path, "").is_cacheable();
        assert!(may(Method::POST, "/v1/auth/approle/login") && may(Method::GET, "/v1/database/creds/a"));
        assert!(!may(Method::POST, "/v1/sys/wrapping/unwrap") && !may(Method::POST, "/v1/auth/token/renew-self"));
        assert!(!may(Method::DELETE, "/v1/database/roles/a") && !may(Method::GET, "/ui/"));
        assert!(make_request(Method::PUT, "/v1/sys/leases/renew", "").is_renewal());
        let all = |body: &str| make_request(Method::PUT, "/v1/sys/leases/renew", body).requests_max_ttl();
        assert!(all("") && all(r#"{"increment":0}"#) && !all(r#"{"increment":60}"#) && !all(r#"{"increment":"1m"}"#));
    }
}
