//! Records of logins whose formats need cluster version 4: before that version, and after the upgrade.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use holdfast_backend::logical::Operation::{Read, Update};
use holdfast_base::limits::Limits;
use serde_json::{Value, json};

use super::accessor;
use crate::support::local::LocalNode;

async fn of_version_3(data: &Path) -> Arc<LocalNode> {
    let node = LocalNode::start_with(Some(data), &[], Limits::PRODUCTION, |_, tuning| tuning.knows = 3).await;
    for kind in ["approle", "cert"] {
        node.write(&format!("sys/auth/{kind}"), json!({ "type": kind })).await;
    }
    node
}

async fn until(what: &str, done: impl AsyncFn() -> bool) {
    let waiting = async {
        while !done().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), waiting).await.expect(what);
}

#[tokio::test(flavor = "multi_thread")]
async fn aliases_keep_their_entities_and_leave_the_storage_keys() {
    let data = tempfile::tempdir().expect("a folder");
    let node = of_version_3(data.path()).await;
    for role in ["old", "new"] {
        let settings =
            json!({"role_id": format!("{role}-role-id"), "bind_secret_id": false, "token_bound_cidrs": "10.0.0.0/8"});
        node.write(&format!("auth/approle/role/{role}"), settings).await;
    }
    let entity_of = async |node: &LocalNode, role_id: &str| {
        let login = node.call_from("10.0.0.1", Update, "auth/approle/login", "", json!({ "role_id": role_id })).await;
        login.expect("a login").auth.expect("a token").entity_id
    };
    let program = entity_of(&node, "old-role-id").await;
    let cert = accessor(&node, "cert").await;
    let alias = async |node: &LocalNode, name: &str| {
        node.write("identity/entity-alias", json!({"name": name, "mount_accessor": cert})).await["canonical_id"].clone()
    };
    let admin = alias(&node, "Admin").await;
    assert!(node.has_key_with("old-role-id").await, "older nodes need the plain key");

    let node = node.upgrade().await;
    assert_eq!(entity_of(&node, "old-role-id").await, program);
    until("the plain key is gone", async || !node.has_key_with("old-role-id").await).await;
    assert_eq!(entity_of(&node, "old-role-id").await, program);
    assert_ne!(entity_of(&node, "new-role-id").await, program);
    assert!(!node.has_key_with("old-role-id").await && !node.has_key_with("new-role-id").await);
    assert_ne!(alias(&node, "admin").await, admin);
    assert_eq!(alias(&node, "Admin").await, admin);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revocation_list_above_the_size_of_a_log_entry_waits_for_the_upgrade() {
    let data = tempfile::tempdir().expect("a folder");
    let node = of_version_3(data.path()).await;
    let (short, long) = (revocations(10), revocations(100_000));
    node.write("auth/cert/crls/short", short).await;
    let refused = node.call(Update, "auth/cert/crls/long", &node.root, long.clone()).await.expect_err("version 3");
    assert!(refused.to_string().contains("needs version 4"), "{refused}");
    assert!(!node.has_key_with("crl-part/").await);

    let node = node.upgrade().await;
    let is_written = async || node.call(Update, "auth/cert/crls/long", &node.root, long.clone()).await.is_ok();
    until("the version has risen", is_written).await;
    for (name, count) in [("short", 10), ("long", 100_000)] {
        let read = node.call(Read, &format!("auth/cert/crls/{name}"), &node.root, json!({})).await.expect("a list");
        assert_eq!(read.data.expect("data")["serials"].as_object().expect("serial numbers").len(), count);
    }
}

/// Returns the body that writes a list with this number of entries.
pub fn revocations(count: u64) -> Value {
    let mut ca = rcgen::CertificateParams::default();
    ca.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let ca = rcgen::Issuer::new(ca, rcgen::KeyPair::generate().expect("a key"));
    let this_update = rcgen::date_time_ymd(2020, 1, 1);
    let revoked = |serial: u64| rcgen::RevokedCertParams {
        serial_number: serial.into(),
        revocation_time: this_update,
        reason_code: None,
        invalidity_date: None,
    };
    let list = rcgen::CertificateRevocationListParams {
        this_update,
        next_update: rcgen::date_time_ymd(2040, 1, 1),
        crl_number: 1_u64.into(),
        issuing_distribution_point: None,
        revoked_certs: (1..=count).map(revoked).collect(),
        key_identifier_method: rcgen::KeyIdMethod::Sha256,
    };
    json!({ "crl": list.signed_by(&ca).and_then(|list| list.pem()).expect("a list") })
}
