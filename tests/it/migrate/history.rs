//! A Vault that began as release 1.1.3 on file storage. `tests/peer/snapshots/history.py` made its snapshot.

use std::net::UdpSocket;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::examples::{self, Example, arguments, from_snapshot};
use super::live_snapshot::{Peer, spawn_peer, start_peer_with};
use super::servers::{DevServer, findings};
use crate::support::{Bao, Cluster, assert_contains_all, call, find_program, poll_until, tested_program};

/// The setting of the server that wrote the snapshot.
const MAX_TTL: &str = "max_lease_ttl = \"876000h\"";

#[test]
fn old_logins_and_cross_signed_chains_work() {
    needs!("openssl");
    let example = Example::load("vault-history");
    let (cluster, report) = example.take_over("");
    assert_eq!(examples::findings(&report, "left_out"), [""; 0]);
    assert_eq!(
        examples::findings(&report, "changed"),
        ["pki/roles", "issuing/roles", "auth/cert/crls", "auth/gcp/role/app", "auth/kubernetes/config"]
    );
    let node = cluster.active();
    example.assert_old_answers(node, 12);
    node.http("POST", "auth/token/renew-self", example.token("app"), &json!({})).ok();

    // The client trusts only the first root, in the bytes that Vault 1.1.3 returned.
    let folder = cluster.folder.path();
    let write = |name: &str, text: &str| std::fs::write(folder.join(name), text).unwrap();
    let root = example.facts["old_root"].as_str().unwrap();
    write("root.pem", root);
    for path in ["pki/issue/web", "pki/issuer/new/issue/web", "issuing/issue/web"] {
        let issued = node.http("POST", path, &cluster.root, &json!({ "common_name": "a.example.com" })).ok();
        let chain = issued["data"]["ca_chain"].as_array().unwrap().iter().filter_map(Value::as_str);
        // OpenSSL tries only one path, which would end at the new root.
        write("chain.pem", &chain.filter(|pem| *pem == root || !is_self_issued(pem)).collect::<Vec<_>>().join("\n"));
        write("leaf.pem", issued["data"]["certificate"].as_str().unwrap());
        let args = "verify -check_ss_sig -trusted root.pem -untrusted chain.pem leaf.pem".split(' ');
        let verified = Command::new("openssl").args(args).current_dir(folder).output().unwrap();
        assert!(verified.status.success(), "{path}: {verified:?}");
    }
}

fn is_self_issued(text: &str) -> bool {
    let block = pem::parse(text).expect("PEM");
    let (_, certificate) = x509_parser::parse_x509_certificate(block.contents()).expect("a certificate");
    certificate.subject().as_raw() == certificate.issuer().as_raw()
}

/// Starts a current Vault with the data of the example.
fn restore_in_vault(vault: &Path, example: &Example) -> (Cluster, Peer) {
    let (mut old, peer) = start_peer_with(vault, MAX_TTL);
    let (node, snapshot) = (old.active(), std::fs::read(&example.file).expect("a file"));
    let headers = [("X-Vault-Token", old.root.as_str())];
    call(node.api, "POST", "sys/storage/raft/snapshot-force", &headers, &snapshot).unwrap_or_default().ok();
    poll_until("the other keys seal Vault", 60, || (node.health() == 503).then_some(()));
    // Vault reads the configuration of the restored seal at its start.
    drop(peer);
    let peer = spawn_peer(vault, node);
    (old.shares, old.root) = (example.keys("unseal_keys"), example.token("root").into());
    old.unseal_all();
    old.active();
    (old, peer)
}

#[test]
fn compare_raises_no_false_alarm() {
    in_own_network!();
    let Some(vault) = find_program("vault") else { return };
    let example = Example::load("vault-history");
    let ((old, _peer), (new, _)) = (restore_in_vault(&vault, &example), example.take_over(""));
    let client = Bao::new(&new.active().address(), new.folder.path()).with_program(&tested_program()).token(&new.root);
    let compare = |other: &Cluster| {
        client.run(&format!(
            "migrate compare -format=json -exclude=sys/audit {} {}",
            old.active().address(),
            other.active().address()
        ))
    };
    let (rehearsal, _) = examples::take_over_with(&example.file, &old.shares, MAX_TTL, &["-rehearsal"]);
    // The report of the conversion announces this difference.
    assert_eq!(findings(&compare(&rehearsal), 3), ["different auth/gcp/role/app role_id"]);

    // The products hide and escape different parts of these strings.
    for (name, plugin, url) in [
        ("dsn", "mysql", "root:hush@tcp(127.0.0.1:1)/"),
        ("pairs", "postgresql", "host=127.0.0.1 password='hush hush' port=1"),
        ("query", "postgresql", "postgresql://127.0.0.1:1/app?password=hush%26hush&user=root"),
        ("user", "postgresql", "postgresql://root@main:hush@127.0.0.1:1/app"),
    ] {
        let plugin = format!("{plugin}-database-plugin");
        let body = json!({ "plugin_name": plugin, "connection_url": url, "verify_connection": false });
        for cluster in [&old, &new] {
            cluster.active().http("POST", &format!("database/config/{name}"), &cluster.root, &body).ok();
        }
    }
    let changes = [
        ("auth/kubernetes/role/pod", "alias_name_source", "serviceaccount_name"),
        ("auth/ldap/config", "userfilter", "(uid={{.Username}})"),
        ("auth/userpass/users/ann", "token_ttl", "1h"),
        ("aws/config/root", "username_template", "{{ random 20 }}"),
    ];
    for (path, field, value) in changes {
        new.active().http("POST", path, &new.root, &json!({ field: value })).ok();
    }
    assert_eq!(findings(&compare(&new), 3)[1..], changes.map(|(path, field, _)| format!("different {path} {field}")));
}

#[test]
fn a_copy_holds_back_only_the_affected_logins() {
    in_own_network!();
    let Some(vault) = find_program("vault") else { return };
    let ((old, _peer), new) = (restore_in_vault(&vault, &Example::load("vault-history")), DevServer::holdfast());
    let copy = |flags: &str, code: i32| {
        let line = format!("migrate from-server -format=json {flags} {}", old.active().address());
        let mut found = findings(&new.client().env("VAULT_OLD_TOKEN", &old.root).run(&line), code);
        found.retain(|finding| !finding.starts_with("by_hand") || finding.contains("/crls/"));
        found
    };
    let expected = [
        "left_out auth/cert/certs/web",
        "changed auth/cert/crls/",
        "by_hand auth/cert/crls/old",
        "changed auth/kubernetes/config",
        "left_out auth/userpass/users/ann",
        "changed database/config/",
        "left_out identity/entity-alias/auth/userpass/benjamin",
        "changed issuing/roles/",
        "changed pki/roles/",
    ];
    assert_eq!(copy("-dry-run", 3), expected);
    assert_eq!(copy("", 3), expected);
    assert_eq!(
        copy("-exclude=auth/cert/crls -exclude=identity/entity-alias/auth/userpass/benjamin", 0),
        ["changed auth/kubernetes/config", "changed database/config/", "changed issuing/roles/", "changed pki/roles/"]
    );
    assert_eq!(new.get("auth/ldap/config").ok()["data"]["use_pre111_group_cn_behavior"], true);
    assert_eq!(new.get("auth/github/map/users/member").ok()["data"]["value"], "reader");
    assert_eq!(new.get("aws/roles/legacy").ok()["data"]["credential_type"], "iam_user,federation_token");
}

#[test]
fn the_report_names_collectors_and_stricter_logins() {
    let Some(vault) = find_program("vault") else { return };
    let ((old, _peer), collector) = (start_peer_with(&vault, ""), UdpSocket::bind("127.0.0.1:0").unwrap());
    let address = collector.local_addr().unwrap().to_string();
    for (path, body) in [
        ("sys/auth/approle", json!({ "type": "approle" })),
        ("auth/approle/role/open", json!({ "bind_secret_id": false, "token_bound_cidrs": "10.0.0.0/8" })),
        ("sys/mounts/pki", json!({ "type": "pki" })),
        ("pki/root/generate/internal", json!({ "common_name": "Retired", "key_type": "ec" })),
        ("pki/issuer/default", json!({ "usage": "read-only" })),
        ("sys/audit/siem", json!({ "type": "socket", "options": { "address": address, "socket_type": "udp" } })),
    ] {
        old.active().http("POST", path, &old.root, &body).ok();
    }
    let file = old.folder.path().join("old.snap");
    std::fs::write(&file, old.active().get("sys/storage/raft/snapshot", &old.root).body).unwrap();
    let (_, report, _) = from_snapshot(old.folder.path(), "", &arguments(&old.shares[1..], &["-dry-run"], &file));
    assert_contains_all(&report, &["Left out: nothing", "sys/audit/siem/: ", &address, "auth/approle/role/open: "]);
    assert_contains_all(&report, &["pki/issuer/", "the issuer has no CRL"]);
}
