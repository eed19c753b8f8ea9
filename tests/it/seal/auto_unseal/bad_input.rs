//! Mistakes with seals, each of which has an error that names it.

use serde_json::{Value, json};

use super::{SEAL, init, is_open, started};
use crate::support::{Cluster, ExtraConfig, assert_contains_all, poll_until};

#[test]
fn wrong_shares_are_recognised() {
    let mut cluster = started(1, SEAL, &[]);
    init(&mut cluster);
    let mut other = started(1, SEAL, &[]);
    init(&mut other);
    let node = &cluster.nodes[0];
    node.http("PUT", "sys/seal", &cluster.root, &Value::Null);
    poll_until("it is sealed", 20, || (!is_open(node)).then_some(()));
    let give = |share: &str| node.http("PUT", "sys/unseal", "", &json!({ "key": share }));
    let (good, another) = (&cluster.shares[0], &cluster.shares[1]);

    // A duplicate share is no progress. A wrong share, or one of another cluster, ends the attempt.
    assert_eq!(give(good).ok()["progress"], 1);
    assert_eq!(give(good).ok()["progress"], 1);
    let mut mistyped = hex::decode(another).expect("hex");
    mistyped[3] ^= 1;
    // The last byte of a share is its random coordinate. Two shares with the same one get another error.
    let foreign =
        other.shares.iter().find(|share| share[64..] != good[64..]).expect("the coordinates of a cluster differ");
    for wrong in [hex::encode(mistyped), foreign.clone()] {
        let refused = give(&wrong);
        assert_eq!(refused.status, 400);
        assert_contains_all(&refused.text(), &["a share is mistyped, replaced by a rekey, or of another cluster"]);
        assert_eq!(node.get("sys/seal-status", "").ok()["progress"], 0);
        give(good).ok();
    }
    assert_contains_all(&give("not a share").text(), &["'key' must be a valid hex or base64 string"]);
    assert_contains_all(&give(&good[..20]).text(), &["key is shorter than minimum 16 bytes"]);
    give(another).ok();
    poll_until("the correct shares unseal the node", 30, || is_open(node).then_some(()));
}

/// Starts a server with these lines of configuration, which it must refuse, and returns its log.
#[track_caller]
fn refused(top: &str) -> String {
    let mut cluster = Cluster::prepare(1, &ExtraConfig { top: top.into(), ..ExtraConfig::default() });
    let node = &mut cluster.nodes[0];
    node.spawn(&[&format!("-config={}", node.config_path().display())]);
    assert!(!node.wait_for_exit(20).success(), "{}", node.log());
    node.log()
}

#[test]
fn an_invalid_seal_stanza_is_named() {
    let aws = |lines: &str| {
        format!(
            "seal \"awskms\" {{\n  endpoint = \"http://127.0.0.1:1\"\n  access_key = \"a\"\n  secret_key = \"b\"\n  {lines}\n}}\n"
        )
    };
    let two = aws("name = \"a\"\n  priority = 1\n  kms_key_id = \"k\"")
        + &aws("name = \"b\"\n  priority = 1\n  kms_key_id = \"k\"");
    let transit = "seal \"transit\" {\n  token = \"t\"\n  key_name = \"k\"\n  mount_path = \"transit\"\n";
    for (top, said) in [
        (two, &["vault.hcl", "seal \"awskms\"", "has the priority of \"a\": each needs its own"][..]),
        (aws(""), &["\"kms_key_id\" is missing"]),
        (
            aws("kms_key_id = \"arn:aws:kms:eu-west-1:1:key/1\"\n  region = \"us-east-1\""),
            &["of region \"eu-west-1\", but region is \"us-east-1\""],
        ),
        (SEAL.replace("abababab", "ab"), &["current_key has 16 characters"]),
        (SEAL.replace("static", "statick"), &["seal type \"statick\" is not known: shamir, transit, static, awskms"]),
        (format!("{transit}}}"), &["\"address\" is missing"]),
        (SEAL.replace("current_key_id", "curent_key_id"), &["current_key_id"]),
    ] {
        assert_contains_all(&refused(&top), said);
    }
}

#[test]
fn a_server_cannot_unseal_itself() {
    let mut cluster = Cluster::prepare(1, &ExtraConfig::default());
    let node = &mut cluster.nodes[0];
    let text = std::fs::read_to_string(node.config_path()).expect("a file");
    let stanza = format!(
        "seal \"transit\" {{\n  address = \"{}/\"\n  token = \"t\"\n  key_name = \"k\"\n  mount_path = \"transit\"\n}}\n",
        node.address()
    );
    std::fs::write(node.config_path(), text + &stanza).expect("a file");
    node.spawn(&[&format!("-config={}", node.config_path().display())]);
    assert!(!node.wait_for_exit(20).success(), "{}", node.log());
    assert_contains_all(&node.log(), &["address", "this server itself"]);
}
