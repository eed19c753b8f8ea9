//! PKI certificates with leases.

use holdfast_backend::logical::Operation::{Read, Update};
use serde_json::{Value, json};

use crate::support::{LocalNode, wait_until};

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_is_revoked_with_its_lease() {
    let node = LocalNode::start().await;
    node.write("sys/mounts/pki", json!({"type": "pki"})).await;
    node.write("pki/root/generate/internal", json!({"common_name": "Root CA", "key_type": "ec"})).await;
    node.write("pki/roles/web", json!({"allow_any_name": true, "key_type": "ec", "generate_lease": true})).await;
    let mut leases = Vec::new();
    for name in ["a.example.com", "b.example.com"] {
        let body = json!({"common_name": name, "ttl": "1h"});
        let answer = node.call(Update, "pki/issue/web", &node.root, body).await.expect("a certificate");
        let serial = answer.data.expect("data")["serial_number"].as_str().expect("text").to_string();
        leases.push((answer.lease.expect("a lease").id, serial));
    }
    let revoked = async |serial: &str| {
        let shown = node.call(Read, &format!("pki/cert/{serial}"), &node.root, json!({})).await.expect("a certificate");
        shown.data.expect("data")["revocation_time"].as_i64().expect("a moment") > 0
    };
    node.write("sys/namespaces/team", json!({})).await;
    let refused = node.call(Update, "sys/remount", &node.root, json!({"from": "pki", "to": "team/pki"})).await;
    assert!(refused.expect_err("a refusal").to_string().contains("would revoke"));
    for (from, to) in [("pki", "ca"), ("ca", "pki")] {
        node.write("sys/remount", json!({"from": from, "to": to})).await;
    }
    node.write("sys/leases/revoke", json!({"lease_id": leases[0].0})).await;
    assert!(revoked(&leases[0].1).await && !revoked(&leases[1].1).await);
    let left = node.write("sys/leases/lookup", json!({"lease_id": leases[1].0})).await;
    assert_eq!((&left["renewable"], &left["id"]), (&Value::Bool(false), &json!(leases[1].0)));
    node.write("sys/leases/revoke-prefix/pki", json!({})).await;
    assert!(revoked(&leases[1].1).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn large_certificates_do_not_block_the_leases_of_their_mount() {
    let node = LocalNode::start().await;
    node.write("sys/mounts/pki", json!({"type": "pki"})).await;
    node.write("pki/root/generate/internal", json!({"common_name": "Root CA", "key_type": "ec"})).await;
    node.write("pki/roles/web", json!({"allow_any_name": true, "key_type": "ec", "generate_lease": true})).await;
    let (token, _) = node.create_token(&node.root, json!({})).await;
    let names: Vec<String> = (0..600).map(|number| format!("{0}.{0}.{0}.n{number}.test", "a".repeat(60))).collect();
    for _ in 0..16 {
        let body = json!({"common_name": "a.test", "alt_names": names.join(","), "ttl": "1h"});
        node.call(Update, "pki/issue/web", &token, body).await.expect("a certificate");
    }
    node.write("auth/token/revoke", json!({ "token": token })).await;
    // While a request runs, the job takes small pages anyway.
    wait_until("no lease is left", async || !node.has_key_with("pki/issue/web/").await).await;
}
