//! The stored forms of aliases and revocation lists.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use holdfast_backend::logical::Operation::{Read, Update};
use holdfast_base::limits::Limits;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind};
use serde_json::{Value, json};

use super::accessor;
use crate::support::local::LocalNode;

async fn start_with_logins(data: &Path) -> Arc<LocalNode> {
    let node = LocalNode::start_in(Some(data), &[], Limits::PRODUCTION).await;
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
    let node = start_with_logins(data.path()).await;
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
    // Old data has the names in the keys.
    let hashed = schema::key(Kind::EntityAlias, b"#");
    let hashed = node.core().raft.state().all_keys(&hashed).await.expect("the keys");
    let approle = accessor(&node, "approle").await;
    let [approle, cert] = [&approle, &cert].map(|accessor| accessor.as_str().expect("an accessor"));
    let plain = [
        (format!("{approle}\0old-role-id"), program.as_str()),
        (format!("{cert}\0admin"), admin.as_str().expect("an id")),
    ];
    assert_eq!(hashed.len(), plain.len());
    node.change_records(NamespaceId::ROOT, async |txn| {
        hashed.into_iter().for_each(|key| txn.delete(key));
        plain.iter().for_each(|(name, id)| txn.put(schema::key(Kind::EntityAlias, name.as_bytes()), id.as_bytes()));
    })
    .await;

    let node = node.restart_with(|_| {}).await;
    assert_eq!(entity_of(&node, "old-role-id").await, program);
    until("the plain key is gone", async || !node.has_key_with("old-role-id").await).await;
    assert_eq!(entity_of(&node, "old-role-id").await, program);
    assert_ne!(entity_of(&node, "new-role-id").await, program);
    assert!(!node.has_key_with("old-role-id").await && !node.has_key_with("new-role-id").await);
    assert_ne!(alias(&node, "admin").await, admin);
    assert_eq!(alias(&node, "Admin").await, admin);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revocation_list_above_the_size_of_a_log_entry_is_stored_in_parts() {
    let data = tempfile::tempdir().expect("a folder");
    let node = start_with_logins(data.path()).await;
    let (short, long) = (revocations(10), revocations(100_000));
    node.write("auth/cert/crls/short", short).await;
    assert!(!node.has_key_with("crl-part/").await);
    node.write("auth/cert/crls/long", long).await;
    assert!(node.has_key_with("crl-part/").await);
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
