//! A request that takes access away has its effect before its answer. The nodes of these tests run no jobs.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use holdfast_backend::logical::Operation::{self, Delete, List, Read, Update};
use holdfast_backend::logical::{Auth, Error};
use holdfast_base::limits::Limits;
use holdfast_base::runtime::Runtime;
use serde_json::{Value, json};

use crate::support::LocalNode;
use crate::support::clock::skewed_runtime;

const LOGIN: &str = "auth/apps/login";

/// Starts a node with the roles `service` and `batch`, whose tokens may do everything.
async fn start() -> Arc<LocalNode> {
    start_on(Runtime::real()).await
}

async fn start_on(runtime: Runtime) -> Arc<LocalNode> {
    let limits = Box::leak(Box::new(Limits { job_steps: 0, list_page: 1, ..Limits::PRODUCTION }));
    let node = LocalNode::start_on(Runtime { limits, ..runtime }, None, &[], |_, _| {}).await;
    let policy = r#"path "*" { capabilities = ["create", "update", "read", "list"] }"#;
    node.write("sys/policies/acl/app", json!({ "policy": policy })).await;
    node.write("sys/mounts/kv", json!({ "type": "kv" })).await;
    node.mount_one_time_passwords().await;
    enable_method(&node).await;
    node
}

async fn enable_method(node: &LocalNode) {
    node.write("sys/auth/apps", json!({ "type": "approle" })).await;
    for kind in ["service", "batch"] {
        let role = format!("auth/apps/role/{kind}");
        node.write(&role, json!({ "role_id": kind, "token_type": kind, "token_policies": "app" })).await;
        node.write(&format!("{role}/custom-secret-id"), json!({ "secret_id": kind })).await;
    }
}

fn credentials(role: &str) -> Value {
    json!({ "role_id": role, "secret_id": role })
}

async fn log_in(node: &LocalNode, role: &str) -> Auth {
    node.call(Update, LOGIN, "", credentials(role)).await.expect("a login").auth.expect("a token")
}

async fn can_write(node: &LocalNode, token: &str) -> bool {
    match node.call(Update, "kv/a", token, json!({ "a": 1 })).await {
        Ok(_) => true,
        Err(Error::Denied(_)) => false,
        Err(error) => panic!("{error}"),
    }
}

/// Returns the requests that end all service tokens of the auth method.
fn bulk_revocations() -> [(Operation, &'static str, Value); 4] {
    [
        (Delete, "sys/auth/apps", json!({})),
        (Update, "sys/remount", json!({ "from": "auth/apps", "to": "auth/moved" })),
        (Update, "sys/leases/revoke-prefix/auth/apps", json!({ "sync": false })),
        (Update, "sys/leases/revoke-force/auth/apps/login", json!({ "sync": false })),
    ]
}

#[tokio::test]
async fn tokens_end_with_their_method_or_prefix() {
    for (operation, path, data) in bulk_revocations() {
        let node = start().await;
        let (token, batch) = (log_in(&node, "service").await.client_token, log_in(&node, "batch").await.client_token);
        let (child, _) = node.create_token(&token, json!({})).await;
        let (batch_child, _) = node.create_token(&child, json!({ "type": "batch" })).await;
        let orphan = node.call(Update, "auth/token/create-orphan", &token, json!({})).await.unwrap().auth.unwrap();
        let wrapping = node.call_wrapped(Update, LOGIN, "", credentials("batch")).await;
        for token in [&token, &child, &batch_child, &batch] {
            assert!(can_write(&node, token).await);
        }
        node.call(operation, path, &node.root, data).await.unwrap();
        for token in [&token, &child, &batch_child] {
            assert!(!can_write(&node, token).await, "{path}");
        }
        assert_eq!(can_write(&node, &batch).await, path.starts_with("sys/leases/"), "{path}");
        assert!(can_write(&node, &orphan.client_token).await, "{path}");
        for (rescue, token) in
            [("auth/token/revoke-orphan", &token), ("auth/token/renew", &child), ("sys/wrapping/unwrap", &wrapping)]
        {
            assert!(node.call(Update, rescue, &node.root, json!({ "token": token })).await.is_err(), "{path} {rescue}");
        }
    }
}

#[tokio::test]
async fn only_new_tokens_work_when_a_method_returns_to_its_path() {
    let node = start().await;
    for role in ["service", "batch"] {
        let first = log_in(&node, role).await.client_token;
        node.write("sys/remount", json!({ "from": "auth/apps", "to": "auth/moved" })).await;
        node.write("sys/remount", json!({ "from": "auth/moved", "to": "auth/apps" })).await;
        let second = log_in(&node, role).await.client_token;
        node.write("sys/auth/apps/tune", json!({ "description": role })).await;
        assert_eq!([can_write(&node, &first).await, can_write(&node, &second).await], [false, true], "{role}");
        node.call(Delete, "sys/auth/apps", &node.root, json!({})).await.unwrap();
        enable_method(&node).await;
        let third = log_in(&node, role).await.client_token;
        assert_eq!([can_write(&node, &second).await, can_write(&node, &third).await], [false, true], "{role}");
    }
}

#[tokio::test]
async fn a_prefix_may_be_the_whole_id_of_a_lease() {
    let node = start().await;
    for verb in ["revoke-prefix", "revoke-force"] {
        let token = log_in(&node, "service").await.client_token;
        let listed = node.call(List, &format!("sys/leases/lookup/{LOGIN}/"), &node.root, json!({})).await.unwrap();
        let names = listed.data.unwrap();
        node.write(&format!("sys/leases/{verb}/{LOGIN}/{}", names["keys"][0].as_str().unwrap()), json!({})).await;
        assert!(!can_write(&node, &token).await, "{verb}");

        let issued = node.call(Update, "ssh/creds/otp", &node.root, json!({ "ip": "127.0.0.1" })).await.unwrap();
        node.write(&format!("sys/leases/{verb}/{}", issued.lease.unwrap().id), json!({})).await;
        let password = json!({ "otp": issued.data.unwrap()["key"] });
        assert!(node.call(Update, "ssh/verify", &node.root, password).await.is_err(), "{verb}");
    }
}

#[tokio::test]
async fn a_long_list_ends_with_the_access_of_its_caller() {
    for (operation, path, data, is_complete) in [
        (Update, "identity/entity/id/ID", json!({ "policies": ["other"] }), true),
        (Update, "sys/mounts/kv/tune", json!({ "description": "new", "max_lease_ttl": "1h" }), true),
        (Update, "identity/entity/id/ID", json!({ "disabled": true }), false),
        (Delete, "sys/policies/acl/app", json!({}), false),
        (Delete, "sys/auth/apps", json!({}), false),
        (Delete, "sys/mounts/kv", json!({}), false),
    ] {
        let node = start().await;
        for name in ["a", "b", "c", "d", "e", "last"] {
            node.write(&format!("kv/{name}"), json!({ "a": 1 })).await;
        }
        let auth = log_in(&node, "service").await;
        let mut parts = node.call(List, "kv/", &auth.client_token, json!({})).await.unwrap().rest.expect("a stream");
        node.call(operation, &path.replace("ID", &auth.entity_id), &node.root, data).await.unwrap();
        let mut text = String::new();
        while let Some(part) = parts.recv().await {
            text.push_str(&String::from_utf8_lossy(&part));
        }
        assert_eq!(text.contains("last"), is_complete, "{path}: {text}");
    }
}

#[tokio::test]
async fn a_second_factor_completes_no_login_of_a_moved_method() {
    let node = start().await;
    let entity = log_in(&node, "service").await.entity_id;
    let id = node
        .write("identity/mfa/method/totp", json!({ "issuer": "us", "method_name": "phone", "period": 3600 }))
        .await["method_id"]
        .take();
    let secret =
        node.write("identity/mfa/method/totp/admin-generate", json!({ "method_id": id, "entity_id": entity })).await;
    node.write(
        "identity/mfa/login-enforcement/all",
        json!({ "mfa_method_ids": [id], "identity_entity_ids": [entity] }),
    )
    .await;
    node.write("sys/mounts/totp", json!({ "type": "totp" })).await;
    node.write("totp/keys/app", json!({ "url": secret["url"] })).await;
    let code = node.call(Read, "totp/code/app", &node.root, json!({})).await.unwrap().data.unwrap();
    let waiting = log_in(&node, "service").await.mfa_requirement.unwrap();
    node.write("sys/remount", json!({ "from": "auth/apps", "to": "auth/moved" })).await;
    let payload = json!({ "mfa_request_id": waiting["mfa_request_id"], "mfa_payload": { "phone": [code["code"]] } });
    let error = node.call(Update, "sys/mfa/validate", "", payload).await.unwrap_err();
    assert!(error.to_string().contains("moved"), "{error}");
}

/// Returns the body that verifies a new one-time password.
async fn issue_password(node: &LocalNode, token: &str) -> Value {
    let issued = node.call(Update, "ssh/creds/otp", token, json!({ "ip": "127.0.0.1" })).await.expect("a password");
    json!({ "otp": issued.data.expect("data")["key"] })
}

#[tokio::test]
async fn a_one_time_password_ends_with_its_lease() {
    let of_engine = [
        (Update, "sys/leases/revoke-prefix/ssh", json!({ "sync": false })),
        (Update, "sys/remount", json!({ "from": "ssh", "to": "moved" })),
        (Update, "auth/token/revoke-self", json!({})),
    ];
    for (operation, path, data) in bulk_revocations().into_iter().chain(of_engine) {
        let node = start().await;
        let token = log_in(&node, "service").await.client_token;
        node.call(Update, "ssh/verify", "", issue_password(&node, &token).await).await.unwrap();
        let password = issue_password(&node, &token).await;
        let verify = if data["from"] == "ssh" { "moved/verify" } else { "ssh/verify" };
        node.call(operation, path, if path.ends_with("self") { &token } else { &node.root }, data).await.unwrap();
        for caller in ["", &node.root] {
            let refusal = node.call(Update, verify, caller, password.clone()).await.err();
            assert_eq!(refusal, Some(Error::invalid("OTP not found")), "{path}");
        }
    }
}

#[tokio::test]
async fn a_prefix_ends_tokens_and_leases_of_a_clock_that_was_ahead() {
    for sync in [false, true] {
        let (runtime, skew) = skewed_runtime();
        let node = start_on(runtime).await;
        // The clock of leases follows a step of less than ten seconds at once.
        skew.store(9, Ordering::SeqCst);
        let password = issue_password(&node, &node.root).await;
        skew.store(3600, Ordering::SeqCst);
        let token = log_in(&node, "service").await.client_token;
        skew.store(0, Ordering::SeqCst);
        for prefix in ["ssh", "auth/apps"] {
            node.write(&format!("sys/leases/revoke-prefix/{prefix}"), json!({ "sync": sync })).await;
        }
        assert!(!can_write(&node, &token).await, "{sync}");
        assert!(node.call(Update, "ssh/verify", "", password).await.is_err(), "{sync}");
        assert_eq!(node.call(Update, LOGIN, "", credentials("service")).await.is_ok(), sync);
    }
}

#[tokio::test]
async fn the_certificate_of_a_revoked_issuer_reads_as_revoked() {
    let node = start().await;
    node.write("sys/mounts/pki", json!({ "type": "pki" })).await;
    let subject = |name| json!({ "common_name": name, "key_type": "ec" });
    let root = node.write("pki/root/generate/internal", subject("root")).await;
    let request = node.write("pki/intermediate/generate/internal", subject("below")).await;
    let body = json!({ "csr": request["csr"], "common_name": "below", "ttl": "1h" });
    let below = node.write("pki/root/sign-intermediate", body).await;
    let imported = node.write("pki/intermediate/set-signed", json!({ "certificate": below["certificate"] })).await;
    for (id, certificate) in [(&imported["imported_issuers"][0], &below), (&root["issuer_id"], &root)] {
        let path = format!("pki/cert/{}", certificate["serial_number"].as_str().unwrap());
        let read = async || node.call(Read, &path, "", json!({})).await.unwrap().data.unwrap();
        assert_eq!(read().await["revocation_time"], 0);
        let revoked = node.write(&format!("pki/issuer/{}/revoke", id.as_str().unwrap()), json!({})).await;
        assert_eq!(read().await["revocation_time"], revoked["revocation_time"]);
    }
}

#[tokio::test]
async fn a_wrapped_answer_ends_with_the_entity_that_asked_for_it() {
    let node = start().await;
    node.write("kv/a", json!({ "a": 1 })).await;
    let auth = log_in(&node, "service").await;
    let wrapped = node.call_wrapped(Read, "kv/a", &auth.client_token, json!({})).await;
    node.call(Update, "auth/token/revoke-self", &auth.client_token, json!({})).await.unwrap();
    for is_disabled in [true, false] {
        node.write(&format!("identity/entity/id/{}", auth.entity_id), json!({ "disabled": is_disabled })).await;
        assert_eq!(node.call(Update, "sys/wrapping/unwrap", &wrapped, json!({})).await.is_err(), is_disabled);
    }
}

#[tokio::test]
async fn a_lease_from_the_last_use_of_a_token_reports_its_real_end() {
    let node = start().await;
    let created = node.call(Update, "auth/token/create", &node.root, json!({ "policies": "app", "num_uses": 2 })).await;
    let token = created.unwrap().auth.unwrap().client_token;
    for is_last in [false, true] {
        let issued = node.call(Update, "ssh/creds/otp", &token, json!({ "ip": "127.0.0.1" })).await.unwrap();
        assert_eq!(issued.lease.unwrap().duration <= holdfast_base::limits::LAST_USE, is_last);
    }
}
