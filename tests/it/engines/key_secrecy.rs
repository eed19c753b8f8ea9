//! Keys that the engines store and create must not be in plain text on the disk, in the log, in an audit log, or in an
//! error.

use std::path::Path;
use std::process::Command;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::support::{Cluster, ExtraConfig, Node};

/// Parts of a key by which the test finds it: a part of its text, and one of its bytes.
struct Mark {
    what: String,
    text: String,
    bytes: Vec<u8>,
}

impl Mark {
    /// Returns parts of a private key in PEM format that the public key does not contain: from the first line of an EC
    /// key, or from one of the last lines of an RSA key.
    fn of_pem(what: &str, key: &Value) -> Mark {
        let key = key.as_str().unwrap_or_else(|| panic!("{what}: no text"));
        let mut lines = key.lines().filter(|line| line.len() == 64);
        let line = if key.contains("EC PRIVATE KEY") { lines.next() } else { lines.next_back() };
        let text = line.expect("a whole line").to_string();
        // The bytes at both ends may differ in another encoding of the key.
        let bytes = STANDARD.decode(&text).expect("base64")[8..38].to_vec();
        Mark { what: what.into(), text, bytes }
    }

    fn of_base64(what: &str, key: &Value) -> Mark {
        let text = key.as_str().unwrap_or_else(|| panic!("{what}: no text")).to_string();
        Mark { what: what.into(), bytes: STANDARD.decode(&text).expect("base64"), text }
    }

    /// Returns the files below a folder that contain the key.
    fn files(&self, folder: &Path) -> String {
        // `grep` searches within lines.
        let line = self.bytes.split(|byte| *byte == b'\n').max_by_key(|line| line.len()).expect("bytes");
        let bytes: String = line.iter().map(|byte| format!("\\x{byte:02x}")).collect();
        let found = |kind: &str, pattern: &str| {
            let output =
                Command::new("grep").env("LC_ALL", "C").args(["-rla", kind, "-e", pattern]).arg(folder).output();
            String::from_utf8_lossy(&output.expect("grep").stdout).into_owned()
        };
        found("-F", &self.text) + &found("-P", &bytes)
    }
}

/// Creates a key with each engine that returns keys, and uses them.
fn marks(node: &Node, root: &str) -> Vec<Mark> {
    let write = |path: &str, body: Value| node.http("POST", path, root, &body).ok()["data"].clone();
    for engine in ["transit", "pki", "ssh", "totp"] {
        write(&format!("sys/mounts/{engine}"), json!({ "type": engine }));
    }
    let mut marks = Vec::new();
    for kind in ["aes256-gcm96", "ed25519", "ecdsa-p256", "rsa-2048"] {
        write(&format!("transit/keys/{kind}"), json!({ "type": kind, "exportable": true }));
        let what = if kind.starts_with("aes") { "encryption-key" } else { "signing-key" };
        let key = node.get(&format!("transit/export/{what}/{kind}"), root).ok()["data"]["keys"]["1"].clone();
        let of = if key.as_str().is_some_and(|key| key.starts_with("-----")) { Mark::of_pem } else { Mark::of_base64 };
        marks.push(of(kind, &key));
    }
    let authority =
        write("pki/root/generate/exported", json!({ "common_name": "Root", "key_type": "ec", "ttl": "700h" }));
    marks.push(Mark::of_pem("a root's key", &authority["private_key"]));
    write("pki/roles/web", json!({ "allow_any_name": true, "key_type": "rsa" }));
    let issued = write("pki/issue/web", json!({ "common_name": "a.example.com", "ttl": "1h" }));
    marks.push(Mark::of_pem("a certificate's key", &issued["private_key"]));
    write("ssh/config/ca", json!({ "generate_signing_key": true, "key_type": "ed25519" }));
    let role = json!({ "key_type": "ca", "allow_user_certificates": true, "default_user": "a", "allowed_users": "a" });
    write("ssh/roles/a", role);
    marks.push(Mark::of_pem("an SSH key", &write("ssh/issue/a", json!({ "key_type": "rsa" }))["private_key"]));
    let data_key = write("transit/datakey/plaintext/aes256-gcm96", json!({}));
    marks.push(Mark::of_base64("a data key", &data_key["plaintext"]));
    let totp =
        write("totp/keys/a", json!({ "generate": true, "issuer": "Example", "account_name": "a", "key_size": 40 }));
    let url = totp["url"].as_str().expect("a URL");
    let secret = url.split_once("secret=").expect("a secret").1.split('&').next().unwrap_or_default();
    marks.push(Mark { what: "a TOTP key".into(), text: secret.into(), bytes: secret.as_bytes().to_vec() });
    marks
}

#[test]
fn keys_are_nowhere_in_plain_text() {
    let mut cluster =
        Cluster::start_ready_with(1, &ExtraConfig { top: "log_level = \"trace\"".into(), ..ExtraConfig::default() });
    let root = cluster.root.clone();
    let node = &cluster.nodes[0];
    let (folder, log) = (cluster.folder.path().to_path_buf(), cluster.folder.path().join("audit.log"));
    let device = json!({ "type": "file", "options": { "file_path": log.display().to_string() } });
    node.http("PUT", "sys/audit/file", &root, &device).ok();
    let marks = marks(node, &root);
    // Keys in wrong fields: an error names the field, but not its value.
    for mark in &marks {
        for (path, field) in [
            ("pki/keys/import", "pem_bundle"),
            ("pki/config/ca", "pem_bundle"),
            ("pki/revoke-with-key", "private_key"),
            ("ssh/config/ca", "private_key"),
            ("transit/keys/new/import", "ciphertext"),
            ("transit/restore", "backup"),
            ("totp/keys/b", "key"),
        ] {
            for given in [json!(mark.text), json!([mark.text]), json!({ "key": mark.text })] {
                let answer = node.http("POST", path, &root, &json!({ field: given, "serial_number": "00" }));
                assert_ne!(answer.status, 500, "{path}: {}", answer.text());
                assert!(!answer.text().contains(&mark.text), "{path} repeats {}: {}", mark.what, answer.text());
            }
        }
    }
    cluster.nodes[0].terminate();
    assert!(std::fs::read_to_string(log).expect("a log").contains("transit/export"));
    for mark in &marks {
        assert_eq!(mark.files(&folder), "", "{} was found in plain text", mark.what);
    }
}
