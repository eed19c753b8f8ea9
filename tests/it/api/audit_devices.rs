//! Audit devices on a whole node.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use holdfast_backend::logical::{Error, Operation, Request};
use serde_json::{Value, json};
use tokio::net::UnixDatagram;
use tokio::task::JoinHandle;

use crate::support::local::LocalNode;
use crate::support::wait_until;

fn lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).expect("a whole entry")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_and_answers_are_in_the_log() {
    let node = LocalNode::start().await;
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("audit.log");
    let device = json!({ "type": "file", "options": { "file_path": path.display().to_string() } });
    node.write("sys/audit/file", device).await;
    node.write("sys/mounts/kv", json!({ "type": "kv" })).await;
    node.write("kv/a", json!({ "pass": "hunter2" })).await;
    assert!(node.call(Operation::Read, "kv/a", "nobody", json!({})).await.is_err());
    node.call(Operation::Read, "kv/a", &node.root, json!({})).await.expect("an answer");
    let text = std::fs::read_to_string(&path).expect("the log");
    assert!(!text.contains("hunter2") && !text.contains(&node.root), "{text}");
    let shown = |entry: &Value| {
        let text = |value: &Value| value.as_str().unwrap_or("-").to_string();
        format!("{} {} {}", text(&entry["type"]), text(&entry["request"]["path"]), text(&entry["error"]))
    };
    let shown: Vec<String> = lines(&text).iter().map(shown).collect();
    let expected = [
        "request sys/audit/test -",
        "response sys/audit/file -",
        "request sys/mounts/kv -",
        "response sys/mounts/kv -",
        "request kv/a -",
        "response kv/a -",
        "request kv/a permission denied",
        "response kv/a permission denied",
        "request kv/a -",
        "response kv/a -",
    ];
    assert_eq!(shown, expected);
    // The log has the accessor as an HMAC.
    let (token, accessor) = node.create_token(&node.root, json!({ "policies": "default" })).await;
    let hash = node.write("sys/audit-hash/file", json!({ "input": accessor })).await["hash"].clone();
    node.write("auth/token/revoke-accessor", json!({ "accessor": hash })).await;
    assert!(node.call(Operation::Read, "auth/token/lookup-self", &token, json!({})).await.is_err());

    // A device that is enabled again has other hashes.
    let (_, accessor) = node.create_token(&node.root, json!({ "policies": "default" })).await;
    let hash = node.write("sys/audit-hash/file", json!({ "input": accessor })).await["hash"].clone();
    node.call(Operation::Delete, "sys/audit/file", &node.root, json!({})).await.expect("it is disabled");
    let device = json!({ "type": "file", "options": { "file_path": path.display().to_string() } });
    node.write("sys/audit/file", device).await;
    for path in ["auth/token/revoke-accessor", "auth/token/lookup-accessor"] {
        let refused = node.call(Operation::Update, path, &node.root, json!({ "accessor": hash })).await.map(drop);
        assert!(matches!(&refused, Err(Error::Invalid(why)) if why[0].contains("auth/token/accessors")), "{refused:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_request_is_in_an_audit_log() {
    let node = LocalNode::start().await;
    let folder = tempfile::tempdir().expect("a folder");
    let device = |name: &str, more: Value| {
        let mut options = json!({ "file_path": folder.path().join(name).display().to_string() });
        options.as_object_mut().expect("options").extend(more.as_object().cloned().unwrap_or_default());
        json!({ "type": "file", "options": options })
    };
    let refused = async |operation, path: &str, data: Value, word: &str| {
        let error = node.call(operation, path, &node.root, data).await.map(drop).expect_err(path);
        assert!(error.to_string().contains(word), "{path}: {error}");
    };
    let filter = json!({ "filter": "mount_type == kv" });
    refused(Operation::Update, "sys/audit/kv", device("kv", filter.clone()), "without a filter").await;
    node.write("sys/audit/rest", device("rest", json!({ "fallback": true }))).await;
    refused(Operation::Update, "sys/audit/other", device("other", json!({ "fallback": true })), "already").await;
    node.write("sys/audit/kv", device("kv", filter)).await;
    node.write("sys/mounts/kv", json!({ "type": "kv" })).await;
    node.write("kv/a", json!({ "n": 1 })).await;
    refused(Operation::Delete, "sys/audit/rest", json!({}), "disable them first").await;
    let read = |name: &str| std::fs::read_to_string(folder.path().join(name)).expect("a log");
    let paths = |text: &str| {
        let path = |entry: Value| entry["request"]["path"].as_str().unwrap_or_default().to_string();
        lines(text).into_iter().map(path).collect::<Vec<_>>()
    };
    assert_eq!(paths(&read("kv")), ["sys/audit/test", "kv/a", "kv/a"]);
    assert!(!paths(&read("rest")).contains(&"kv/a".to_string()));
}

/// Reads from a unix socket until the task is aborted.
fn collect(path: &Path) -> JoinHandle<()> {
    let socket = UnixDatagram::bind(path).expect("a socket");
    tokio::spawn(async move {
        let mut entry = vec![0; 1 << 16];
        while socket.recv(&mut entry).await.is_ok() {}
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_no_device_accepts_has_no_effect() {
    let node = LocalNode::start().await;
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("collector");
    let collector = collect(&path);
    let device =
        json!({ "type": "socket", "options": { "socket_type": "unix", "address": path.display().to_string() } });
    node.write("sys/audit/socket", device).await;
    node.write("sys/mounts/kv", json!({ "type": "kv" })).await;
    node.write("kv/a", json!({ "n": 1 })).await;
    collector.abort();
    assert!(collector.await.is_err());
    std::fs::remove_file(&path).expect("the socket's file");
    let refused = node.call(Operation::Update, "kv/a", &node.root, json!({ "n": 2 })).await.map(drop);
    assert!(matches!(&refused, Err(Error::Unavailable(why)) if why.contains("socket/")), "{refused:?}");
    let _collector = collect(&path);
    let read = async {
        loop {
            match node.call(Operation::Read, "kv/a", &node.root, json!({})).await {
                Ok(answer) => return answer.data,
                Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
            }
        }
    };
    let found = tokio::time::timeout(Duration::from_secs(30), read).await.expect("it serves again");
    assert_eq!(found.map(Value::Object), Some(json!({ "n": 1 })));
}

/// The entry of a read is deferred, so these reads run before the node knows that its device fails.
#[tokio::test(flavor = "multi_thread")]
async fn a_read_changes_nothing_before_a_device_has_its_entry() {
    for (uses, wrap_ttl) in [(5, None), (0, Some(Duration::from_secs(60))), (0, None)] {
        let (node, folder) = (LocalNode::start().await, tempfile::tempdir().expect("a folder"));
        let (token, _) = node.create_token(&node.root, json!({ "num_uses": uses })).await;
        let path = folder.path().join("collector");
        let collector = collect(&path);
        let device = json!({ "type": "socket", "options": { "socket_type": "unix", "address": path } });
        node.write("sys/audit/socket", device).await;
        collector.abort();
        assert!(collector.await.is_err());
        let read = Request::internal("auth/token/lookup-self");
        let read = Request { operation: Operation::Read, token: Some(token.as_str().into()), wrap_ttl, ..read };
        let tokens = async || {
            let _ = std::fs::remove_file(&path);
            let _collector = collect(&path);
            let list = async || node.call(Operation::List, "auth/token/accessors", &node.root, json!({})).await;
            wait_until("the device works", async || list().await.is_ok()).await;
            list().await.expect("a list").data.expect("data")["keys"].as_array().map(Vec::len)
        };
        let refused = node.send(&read).await.map(drop);
        assert!(matches!(refused, Err(Error::Unavailable(_))), "{refused:?}");
        assert_eq!(tokens().await, Some(2));
        assert_eq!(node.write("auth/token/lookup", json!({ "token": token })).await["num_uses"], uses);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_working_device_is_not_disabled_before_a_broken_one() {
    let (node, folder) = (LocalNode::start().await, tempfile::tempdir().expect("a folder"));
    let path = folder.path().join("collector");
    let collector = collect(&path);
    node.write("sys/audit/socket", json!({ "type": "socket", "options": { "socket_type": "unix", "address": path } }))
        .await;
    node.write("sys/audit/file", json!({ "type": "file", "options": { "file_path": folder.path().join("log") } }))
        .await;
    collector.abort();
    assert!(collector.await.is_err());
    // No entry has failed yet.
    let call = async |operation, path: &str| node.call(operation, path, &node.root, json!({})).await;
    assert!(call(Operation::Delete, "sys/audit/file").await.unwrap_err().to_string().contains("would fail"));
    for path in ["sys/audit/socket", "sys/audit/file"] {
        call(Operation::Delete, path).await.expect("it is disabled");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_change_leaves_a_log_that_cannot_be_trusted() {
    let (node, folder) = (LocalNode::start().await, tempfile::tempdir().expect("a folder"));
    let collector = std::net::UdpSocket::bind("127.0.0.1:0").expect("a port");
    std::os::unix::fs::symlink(".", folder.path().join("here")).expect("a link");
    std::fs::write(folder.path().join("notes"), "no log\n").expect("a file");
    let file = |name: &str, chain: bool| {
        let options = json!({ "file_path": folder.path().join(name), "chain": chain, "skip_test": true });
        json!({ "type": "file", "options": options })
    };
    let socket = |kind: &str, address: Value, skips: bool| json!({ "type": "socket", "options": { "socket_type": kind, "address": address, "skip_test": skips } });
    let udp = socket("udp", json!(collector.local_addr().expect("an address")), false);
    let down = |skips| socket("unix", json!(folder.path().join("none")), skips);
    // Each row has the device, its definition or `null` to disable it, and a part of the refusal.
    for (name, body, refusal) in [
        ("udp", udp.clone(), Some("UDP")),
        ("down", down(true), Some("failed test")),
        ("chained", file("a", true), None),
        ("second", file("a", true), Some("hash chain")),
        ("second", file("here/a", false), Some("hash chain")),
        ("second", file("notes", false), Some("not an audit log")),
        ("down", down(false), Some("failed test")),
        ("down", down(true), None),
        ("udp", udp, None),
        ("chained", Value::Null, Some("would fail")),
        ("down", Value::Null, None),
        ("chained", Value::Null, Some("UDP")),
        ("plain", file("b", false), None),
        ("second", file("b", true), Some("hash chain")),
        ("second", file("b", false), None),
        ("chained", Value::Null, None),
    ] {
        let (operation, body) = if body.is_null() { (Operation::Delete, json!({})) } else { (Operation::Update, body) };
        match (node.call(operation, &format!("sys/audit/{name}"), &node.root, body).await, refusal) {
            (Ok(answer), None) => assert!(answer.warnings.is_empty(), "{name}: {:?}", answer.warnings),
            (Err(error), Some(part)) if error.to_string().contains(part) => {}
            (other, _) => panic!("{operation:?} {name}: {:?} instead of {refusal:?}", other.map(drop)),
        }
    }
}

/// A node with a file device, and the user `ann`, whose password is `hunter2`.
struct AuditedNode {
    node: Arc<LocalNode>,
    folder: tempfile::TempDir,
}

impl AuditedNode {
    async fn start() -> AuditedNode {
        let (node, folder) = (LocalNode::start().await, tempfile::tempdir().expect("a folder"));
        node.write("sys/audit/file", json!({ "type": "file", "options": { "file_path": folder.path().join("log") } }))
            .await;
        node.write("sys/auth/userpass", json!({ "type": "userpass" })).await;
        node.write("auth/userpass/users/ann", json!({ "password": "hunter2" })).await;
        AuditedNode { node, folder }
    }

    fn last_entry(&self) -> Value {
        let text = std::fs::read_to_string(self.folder.path().join("log")).expect("the log");
        assert!(!text.contains("hunter2") && !text.contains("hvs."), "{text}");
        lines(&text).pop().expect("an entry")
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_names_its_person_even_if_wrapped() {
    let (audited, path, password) =
        (AuditedNode::start().await, "auth/userpass/login/ann", json!({ "password": "hunter2" }));
    let login = audited.node.call(Operation::Update, path, "", password.clone()).await.expect("a login");
    assert!(login.headers.is_empty(), "{:?}", login.headers);
    let (entity, entry) = (login.auth.expect("a token").entity_id, audited.last_entry());
    assert_eq!((&entry["auth"], &entry["auth"]["entity_created"]), (&entry["response"]["auth"], &json!(true)));
    audited.node.call_wrapped(Operation::Update, path, "", password).await;
    for entry in [entry, audited.last_entry()] {
        assert_eq!(
            (&entry["auth"]["display_name"], &entry["auth"]["entity_id"]),
            (&json!("userpass-ann"), &json!(entity))
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrapped_token_is_logged_at_its_creation_and_when_it_is_unwrapped() {
    let audited = AuditedNode::start().await;
    let (node, body) = (&audited.node, json!({ "policies": ["root"] }));
    let wrapper = node.call_wrapped(Operation::Update, "auth/token/create", &node.root, body).await;
    let created = audited.last_entry()["response"]["auth"].take();
    node.call(Operation::Update, "sys/wrapping/unwrap", &wrapper, json!({})).await.expect("the token");
    let unwrapped = audited.last_entry()["response"]["auth"].take();
    assert!(created["client_token"].is_string() && created["policies"] == json!(["root"]), "{created}");
    for field in ["client_token", "accessor", "policies", "token_type"] {
        assert_eq!(created[field], unwrapped[field], "{field}");
    }

    let wrapper =
        node.call_wrapped(Operation::Update, "sys/wrapping/wrap", &node.root, json!({ "http_status_code": 5 })).await;
    node.call(Operation::Update, "sys/wrapping/unwrap", &wrapper, json!({})).await.expect("the data");
    let log = std::fs::read_to_string(audited.folder.path().join("log")).expect("the log");
    assert_eq!(log.lines().last().map(|line| line.matches("http_status_code").count()), Some(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_in_a_child_names_its_namespace() {
    let (audited, password) = (AuditedNode::start().await, json!({ "password": "hunter2" }));
    audited.node.write("sys/namespaces/team", json!({})).await;
    audited.node.write("team/sys/auth/userpass", json!({ "type": "userpass" })).await;
    audited.node.write("team/auth/userpass/users/ann", password.clone()).await;
    audited.node.call(Operation::Update, "team/auth/userpass/login/ann", "", password).await.expect("a login");
    assert_eq!(audited.last_entry()["auth"]["namespace"]["path"], "team/");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clients_text_is_bounded_and_has_no_token() {
    let audited = AuditedNode::start().await;
    let mut request = Request { operation: Operation::Read, ..Request::internal("sys/mounts") };
    request.headers.insert("user-agent".into(), "é\"\n".repeat(1000));
    request.headers.insert("x-correlation-id".into(), format!("id {}", audited.node.root));
    assert!(audited.node.send(&request).await.is_err());
    let headers = audited.last_entry()["request"]["headers"].clone();
    assert_eq!(headers["user-agent"][0].as_str().map(|text| text.chars().count()), Some(256));
    assert!(headers["x-correlation-id"][0].as_str().is_some_and(|text| text.starts_with("hmac-sha256:")), "{headers}");

    audited.node.write("sys/config/auditing/request-headers/User-Agent", json!({ "hmac": true })).await;
    assert!(audited.node.send(&request).await.is_err());
    let hash = audited.last_entry()["request"]["headers"]["user-agent"][0].clone();
    let input = json!({ "input": request.headers["user-agent"] });
    assert_eq!(hash, audited.node.write("sys/audit-hash/file", input).await["hash"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn granting_policies_are_those_of_the_deciding_rule() {
    let audited = AuditedNode::start().await;
    for (name, path, capability) in [
        ("capital", "auth/userpass/users/ANN", "read"),
        ("exact", "auth/userpass/users/ann", "read"),
        ("other", "auth/userpass/users/ann", "delete"),
        ("wide", "auth/*", "read"),
    ] {
        let policy = format!("path {path:?} {{ capabilities = [{capability:?}] }}");
        audited.node.write(&format!("sys/policies/acl/{name}"), json!({ "policy": policy })).await;
    }
    let (token, _) = audited
        .node
        .create_token(&audited.node.root, json!({ "policies": ["capital", "exact", "other", "wide"] }))
        .await;
    audited.node.call(Operation::Read, "auth/userpass/users/Ann", &token, json!({})).await.expect("the user");
    let expected = ["capital", "exact"].map(|name| json!({ "name": name, "namespace_id": "root", "type": "acl" }));
    assert_eq!(
        audited.last_entry()["auth"]["policy_results"],
        json!({ "allowed": true, "granting_policies": expected })
    );
}
