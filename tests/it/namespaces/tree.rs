//! A node in memory with the namespaces `a`, `a/x` and `b`. Each of them and the root has a secret `kv/s` that names it.
//!
//! A request is one line: `[HEADER] METHOD PATH BODY`. The header, in its brackets, and the body are optional.

use std::sync::Arc;

use holdfast_backend::logical::Client;
use holdfast_http::{error, response, router};
use serde_json::{Value, json};

use crate::support::LocalNode;

pub const ALL: &str = "create read update patch delete list scan sudo";

pub struct Tree {
    pub node: Arc<LocalNode>,
    pub root: String,
}

impl Tree {
    pub async fn start() -> Tree {
        Tree::create_on(LocalNode::start().await).await
    }

    pub async fn create_on(node: Arc<LocalNode>) -> Tree {
        let tree = Tree { root: node.root.clone(), node };
        for path in ["sys/namespaces/a", "a/sys/namespaces/x", "sys/namespaces/b"] {
            tree.ok(&format!("POST {path}")).await;
        }
        for name in ["root", "a", "a/x", "b"] {
            tree.ok(&format!(r#"[{name}] POST sys/mounts/kv {{"type":"kv"}}"#)).await;
            tree.ok(&format!(r#"[{name}] POST kv/s {{"of":"<{name}>"}}"#)).await;
        }
        tree
    }

    /// Returns the status and the body, as a listener would.
    pub async fn send(&self, token: &str, line: &str) -> (u16, Value) {
        let (names, line) = line.strip_prefix('[').and_then(|rest| rest.split_once("] ")).unwrap_or(("", line));
        let (method, rest) = line.split_once(' ').expect("a method");
        let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));
        let media_type = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let mut head = http::Request::builder().method(method).uri(format!("/v1/{path}"));
        head = head.header("x-vault-token", token).header("content-type", media_type);
        // A comma separates two headers.
        for name in names.split(',').filter(|name| !name.is_empty()) {
            head = head.header("x-vault-namespace", name.as_bytes());
        }
        let (parts, ()) = head.body(()).expect("a request").into_parts();
        let request = router::parse_head(&parts)
            .and_then(|head| head.into_request("test".into(), &parts.headers, body.as_bytes(), Client::default()));
        let reply = match request {
            Err(refusal) => refusal.reply("test"),
            Ok(request) => match self.node.send(&request).await {
                Ok(answer) => response::buffered_reply(answer, "test").await,
                Err(failure) => error::error_reply(&failure, "test"),
            },
        };
        (reply.status, serde_json::from_slice(&reply.body).unwrap_or_default())
    }

    /// Sends a request with the root token, which must succeed.
    pub async fn ok(&self, line: &str) -> Value {
        let (status, body) = self.send(&self.root, line).await;
        assert!(status < 300, "{line}: {status} {body}");
        body
    }

    /// Checks lines of the form `REQUEST => STATUS TEXT`. The body must contain the optional text.
    pub async fn check(&self, token: &str, lines: &str) {
        let mut failures = Vec::new();
        for line in lines.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let (request, expected) = line.split_once(" => ").expect("an arrow");
            let (status, text) = expected.split_once(' ').unwrap_or((expected, ""));
            let (got, body) = self.send(token, request).await;
            if status.parse() != Ok(got) || !body.to_string().contains(text) {
                failures.push(format!("{line}: {got} {body}"));
            }
        }
        assert!(failures.is_empty(), "{}", failures.join("\n"));
    }

    /// Writes the policy `p` of a namespace, and returns a token with it and `default`.
    pub async fn token(&self, namespace: &str, rules: &[(&str, &str)]) -> String {
        let rule = |(path, words): &(&str, &str)| {
            format!("path {path:?} {{ capabilities = {:?} }}\n", words.split(' ').collect::<Vec<_>>())
        };
        let policy = json!({ "policy": rules.iter().map(rule).collect::<String>() });
        self.ok(&format!("[{namespace}] POST sys/policies/acl/p {policy}")).await;
        self.create_token(namespace, json!({ "policies": ["p"], "ttl": "1h" })).await.0
    }

    pub async fn admin(&self, namespace: &str) -> String {
        self.token(namespace, &[("*", ALL)]).await
    }

    /// Returns the id and the accessor of a new token.
    pub async fn create_token(&self, namespace: &str, fields: Value) -> (String, String) {
        let made = self.ok(&format!("[{namespace}] POST auth/token/create {fields}")).await;
        (text(&made["auth"]["client_token"]), text(&made["auth"]["accessor"]))
    }
}

pub fn text(value: &Value) -> String {
    value.as_str().expect("a text").to_string()
}
