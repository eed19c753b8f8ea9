//! Shares that have unsealed a secondary beside its KMS find the seal key in its old snapshots. So that key ends with them.

use std::path::Path;

use holdfast_base::records::schema::{self, Kind};
use holdfast_base::records::{codec, key_text};
use holdfast_node::seal::auto::seal_check_key;
use serde_json::json;

use super::operator_commands::{OURS, connect, operate, wait_in_step};
use crate::backup::snapshots::Files;
use crate::support::cluster::STATIC_SEAL;
use crate::support::{Cluster, ExtraConfig};

fn kms_and_shares() -> String {
    STATIC_SEAL.replace('{', "{\n  priority = 1") + "seal \"shamir\" { priority = 2 }"
}

fn start(seals: &str) -> Cluster {
    let mut site = Cluster::start(1, &ExtraConfig { top: seals.into(), ..ExtraConfig::default() });
    let wanted = json!({ "recovery_shares": 3, "recovery_threshold": 2 });
    let mut made = site.nodes[0].http("PUT", "sys/init", "", &wanted).ok();
    site.root = made["root_token"].as_str().expect("a token").into();
    site.shares = serde_json::from_value(made["recovery_keys"].take()).expect("shares");
    site.active().http("POST", "sys/mounts/secret", &site.root, &json!({ "type": "kv-v2" })).ok();
    site
}

/// Returns the public half of the seal key in a new snapshot.
fn seal_key_of(site: &Cluster, token: &str) -> [u8; 32] {
    let (snapshot, key) = (site.nodes[0].get("sys/storage/raft/snapshot", token), schema::key(Kind::SealConfig, b""));
    assert_eq!(snapshot.status, 200, "{}", snapshot.text());
    let records = Files::of(&snapshot.body).records();
    let found = records.iter().find(|(text, _)| key_text::parse(text).is_some_and(|parsed| parsed == key));
    seal_check_key(&codec::decode(&key, &found.expect("a seal").1).expect("a record")).expect("a seal")
}

fn assert_keys_end_with_their_shares(primary_seals: &str) {
    let (a, b) = (start(primary_seals), start(&kms_and_shares()));
    let first = seal_key_of(&b, &b.root);
    let policy = json!({ "policy": r#"path "sys/storage/raft/snapshot" { capabilities = ["read"] }"# });
    a.active().http("PUT", "sys/policies/acl/backup", &a.root, &policy).ok();
    let wanted = json!({ "type": "batch", "policies": ["backup"] });
    let token =
        a.active().http("POST", "auth/token/create-orphan", &a.root, &wanted).ok()["auth"]["client_token"].take();
    let token = token.as_str().expect("a token");
    let (a, mut b) = connect(Path::new(OURS), a, b);
    let second = seal_key_of(&b, token);
    assert_ne!(second, first, "the first copy has retired the secondary's own shares");

    let (primary, wanted) = (a.active(), json!({ "secret_shares": 1, "secret_threshold": 1 }));
    let term = || primary.get("sys/key-status", &a.root).json()["term"].as_u64();
    let (before, begun) = (term(), primary.http("PUT", "sys/rekey-recovery-key/init", "", &wanted).ok());
    let give = |share| {
        primary.http("PUT", "sys/rekey-recovery-key/update", "", &json!({ "key": share, "nonce": begun["nonce"] }))
    };
    give(&a.shares[0]).ok();
    let new = give(&a.shares[1]).ok()["keys"][0].take();
    assert!(term() > before);
    wait_in_step(&b, &a);
    assert_ne!(seal_key_of(&b, token), second, "the rekey has retired the primary's shares");

    b.nodes[0].terminate();
    b.nodes[0].start();
    wait_in_step(&b, &a);
    let new = [new.as_str().expect("a share").to_string()];
    assert_eq!(operate(&b.nodes[0], &new, "operation-token/delete", &json!({})).status, 204);
}

#[test]
fn shares_that_unseal_both_sites_end_with_their_seal_key() {
    assert_keys_end_with_their_shares(&kms_and_shares());
}

#[test]
fn shares_that_unseal_only_the_secondary_end_with_their_seal_key() {
    assert_keys_end_with_their_shares(STATIC_SEAL);
}
