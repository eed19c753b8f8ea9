//! Holdfast exchanges keys with OpenBao and Vault. Each server, and `openssl`, can read what the other one encrypted or signed with
//! them.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::{file, must, run};
use crate::compat::differential::pair::{Pair, Side};
use crate::support::assert_contains_all;

/// "plain text" in base64.
const TEXT: &str = "cGxhaW4gdGV4dA==";

const KINDS: [&str; 12] = [
    "aes128-gcm96",
    "aes256-gcm96",
    "chacha20-poly1305",
    "xchacha20-poly1305",
    "ed25519",
    "ecdsa-p256",
    "ecdsa-p384",
    "ecdsa-p521",
    "rsa-2048",
    "rsa-3072",
    "rsa-4096",
    "hmac",
];

/// Sends a write with the root token, which must succeed, and returns the answer's data.
#[track_caller]
fn write(side: &Side, path: &str, body: &Value) -> Value {
    side.ask("POST", &format!("/v1/{path}"), &[("X-Vault-Token", "root")], &body.to_string()).ok()["data"].clone()
}

#[track_caller]
fn read(side: &Side, path: &str) -> Value {
    side.ask("GET", &format!("/v1/{path}"), &[("X-Vault-Token", "root")], "").ok()["data"].clone()
}

/// Starts both servers with engines at their usual paths.
fn both(name: &str, engines: &[&str]) -> Pair {
    let pair = Pair::with_vault(name);
    for side in [&pair.peer, &pair.own].into_iter().chain(&pair.vault) {
        for engine in engines {
            write(side, &format!("sys/mounts/{engine}"), &json!({ "type": engine }));
        }
    }
    pair
}

/// Checks that `reader` can decrypt and verify what `maker` encrypted and signed with a key.
#[track_caller]
fn reads(reader: &Side, maker: &Side, key: &str, context: Option<&str>) {
    let with = |mut body: Value| {
        if let Some(context) = context {
            body["context"] = json!(context);
        }
        body
    };
    let shown = read(maker, &format!("transit/keys/{key}"));
    if shown["supports_encryption"] == true {
        let made = write(maker, &format!("transit/encrypt/{key}"), &with(json!({ "plaintext": TEXT })));
        let body = with(json!({ "ciphertext": made["ciphertext"] }));
        assert_eq!(write(reader, &format!("transit/decrypt/{key}"), &body)["plaintext"], TEXT, "{key}");
    }
    let mut proofs = vec!["hmac"];
    proofs.extend((shown["supports_signing"] == true).then_some("sign"));
    for proof in proofs {
        let made = write(maker, &format!("transit/{proof}/{key}"), &with(json!({ "input": TEXT })));
        let field = if proof == "sign" { "signature" } else { "hmac" };
        let mut body = with(json!({ "input": TEXT }));
        body[field] = made[field].clone();
        assert_eq!(write(reader, &format!("transit/verify/{key}"), &body)["valid"], true, "{key} {proof}");
    }
}

#[test]
fn a_backup_of_one_server_is_restored_by_the_other() {
    needs!("bao");
    let pair = both("backups", &["transit"]);
    let mut ways = vec![(&pair.peer, &pair.own, "theirs"), (&pair.own, &pair.peer, "ours")];
    if let Some(vault) = &pair.vault {
        ways.extend([(vault, &pair.own, "vaults"), (&pair.own, vault, "for-vault")]);
    }
    for (from, to, name) in ways {
        let has_vault = name.contains("vault");
        let go = |key: &str, mut settings: Value, context: Option<&str>| {
            settings["exportable"] = json!(true);
            settings["allow_plaintext_backup"] = json!(true);
            write(from, &format!("transit/keys/{key}"), &settings);
            write(from, &format!("transit/keys/{key}/rotate"), &json!({}));
            // Archived versions must get their own keys, also if the first ones are gone. New RSA keys take too long.
            if !key.contains("rsa") {
                write(from, &format!("transit/keys/{key}/rotate"), &json!({}));
                let lowest = json!({ "min_decryption_version": 2, "min_encryption_version": 2 });
                write(from, &format!("transit/keys/{key}/config"), &lowest);
                write(from, &format!("transit/keys/{key}/trim"), &json!({ "min_available_version": 2 }));
            }
            let target = if name == "ours" { "?target=openbao" } else { "" };
            write(to, &format!("transit/restore/{key}"), &read(from, &format!("transit/backup/{key}{target}")));
            assert_eq!(read(to, &format!("transit/keys/{key}"))["type"], settings["type"], "{key}");
            reads(to, from, key, context);
            reads(from, to, key, context);
        };
        // Vault has no XChaCha20 keys.
        let is_for_all = |kind: &&str| !["xchacha20-poly1305", "rsa-3072", "rsa-4096"].contains(kind);
        for kind in KINDS.into_iter().filter(|kind| !has_vault || is_for_all(kind)) {
            let size = if kind == "hmac" { 32 } else { 0 };
            go(&format!("{name}-{kind}"), json!({ "type": kind, "key_size": size }), None);
        }
        let derived = json!({ "type": "aes256-gcm96", "derived": true, "convergent_encryption": true });
        go(&format!("{name}-convergent"), derived, Some("Y29udGV4dA=="));
    }
}

#[test]
fn a_key_is_wrapped_for_the_other_server() {
    needs!("bao");
    let pair = both("wrapped", &["transit"]);
    for (from, to, name) in [(&pair.peer, &pair.own, "theirs"), (&pair.own, &pair.peer, "ours")] {
        let public = read(to, "transit/wrapping_key")["public_key"].clone();
        write(from, "transit/keys/target/import", &json!({ "type": "rsa-4096", "public_key": public }));
        for kind in ["aes256-gcm96", "xchacha20-poly1305", "ed25519", "ecdsa-p384", "rsa-2048"] {
            let key = format!("{name}-{kind}");
            write(from, &format!("transit/keys/{key}"), &json!({ "type": kind, "exportable": true }));
            let wrapped = read(from, &format!("transit/byok-export/target/{key}"))["keys"]["1"].clone();
            write(to, &format!("transit/keys/{key}/import"), &json!({ "type": kind, "ciphertext": wrapped }));
            let shown = read(from, &format!("transit/keys/{key}"));
            if shown["supports_encryption"] == true {
                let made = write(from, &format!("transit/encrypt/{key}"), &json!({ "plaintext": TEXT }));
                let opened = write(to, &format!("transit/decrypt/{key}"), &json!({ "ciphertext": made["ciphertext"] }));
                assert_eq!(opened["plaintext"], TEXT, "{key}");
            } else {
                let made = write(to, &format!("transit/sign/{key}"), &json!({ "input": TEXT }));
                let body = json!({ "input": TEXT, "signature": made["signature"] });
                assert_eq!(write(from, &format!("transit/verify/{key}"), &body)["valid"], true, "{key}");
            }
        }
    }
}

#[test]
fn openssl_verifies_signatures() {
    needs!("bao", "openssl");
    let pair = both("openssl", &["transit"]);
    let own = &pair.own;
    let folder = tempfile::tempdir().expect("a folder");
    let home = folder.path();
    let text = file(home, "text", "plain text");
    let salted = ["-sigopt", "rsa_padding_mode:pss", "-sigopt", "rsa_pss_saltlen:-1"];
    let forms: [(&str, Value, &[&str]); 4] = [
        ("ecdsa-p256", json!({}), &[]),
        ("ecdsa-p521", json!({}), &[]),
        ("rsa-2048", json!({ "signature_algorithm": "pkcs1v15" }), &[]),
        ("rsa-3072", json!({ "salt_length": "hash" }), &salted),
    ];
    for (kind, mut body, options) in forms {
        write(own, &format!("transit/keys/{kind}"), &json!({ "type": kind }));
        let public = read(own, &format!("transit/keys/{kind}"))["keys"]["1"]["public_key"].clone();
        let public = file(home, "public.pem", public.as_str().expect("PEM"));
        body["input"] = json!(TEXT);
        let made = write(own, &format!("transit/sign/{kind}"), &body)["signature"].clone();
        let made = STANDARD.decode(made.as_str().expect("text").trim_start_matches("vault:v1:")).expect("base64");
        let signature = file(home, "signature", made);
        let args = ["dgst", "-sha256", "-verify", &public, "-signature", &signature];
        let args = [&args[..], options, &[text.as_str()]].concat();
        assert_contains_all(&must(home, "openssl", &args), &["Verified OK"]);
    }
}

/// Whether `openssl` accepts a server's certificate with this root and these intermediate certificates.
fn accepts(home: &Path, options: &[&str], root: &Value, between: &str, leaf: &Value) -> (bool, String) {
    let pem = |value: &Value| format!("{}\n", value.as_str().expect("PEM"));
    let root = file(home, "root.pem", pem(root));
    let (between, leaf) = (file(home, "between.pem", between), file(home, "leaf.pem", pem(leaf)));
    let args = ["verify", "-x509_strict", "-purpose", "sslserver", "-CAfile", &root, "-untrusted", &between];
    run(home, "openssl", &[&args[..], options, &[leaf.as_str()]].concat())
}

#[test]
fn one_servers_ca_can_be_an_intermediate_of_the_others() {
    needs!("bao", "openssl");
    let pair = Pair::start("chain");
    let folder = tempfile::tempdir().expect("a folder");
    let home = folder.path();
    for (above, below, kind) in [(&pair.peer, &pair.own, "ec"), (&pair.own, &pair.peer, "rsa")] {
        for (side, mount) in [(above, "above"), (below, "below")] {
            write(side, &format!("sys/mounts/{mount}"), &json!({ "type": "pki" }));
        }
        let root = json!({ "common_name": "Root", "key_type": kind, "ttl": "700h" });
        let root = write(above, "above/root/generate/internal", &root)["certificate"].clone();
        let csr = json!({ "common_name": "Between", "key_type": kind });
        let csr = write(below, "below/intermediate/generate/internal", &csr)["csr"].clone();
        let signing = json!({ "csr": csr, "common_name": "Between", "ttl": "600h" });
        let between = write(above, "above/root/sign-intermediate", &signing)["certificate"].clone();
        let between = format!("{}\n{}\n", between.as_str().expect("PEM"), root.as_str().expect("PEM"));
        write(below, "below/intermediate/set-signed", &json!({ "certificate": between }));
        // The import creates two issuers, and the root may be the first one. The one with a key must be the default.
        let keys = read_list(below, "below/issuers");
        let own = keys["key_info"].as_object().expect("issuers").iter().find(|(_, issuer)| issuer["key_id"] != "");
        write(below, "below/config/issuers", &json!({ "default": own.expect("one with a key").0 }));
        write(below, "below/roles/web", &json!({ "allow_any_name": true, "key_type": kind }));
        let leaf = write(below, "below/issue/web", &json!({ "common_name": "a.example.com", "ttl": "1h" }));
        let (is_well, said) =
            accepts(home, &["-verify_hostname", "a.example.com"], &root, &between, &leaf["certificate"]);
        assert!(is_well, "{said}");

        write(below, "below/revoke", &json!({ "serial_number": leaf["serial_number"] }));
        let list = below.ask("GET", "/v1/below/crl/pem", &[], "");
        let list = file(home, "list.pem", format!("{}\n", list.text().trim_end()));
        let options = ["-crl_check", "-CRLfile", list.as_str()];
        let (is_well, said) = accepts(home, &options, &root, &between, &leaf["certificate"]);
        assert!(!is_well);
        assert_contains_all(&said, &["certificate revoked"]);
        let (issuer, leaf) =
            (home.join("between.pem").display().to_string(), home.join("leaf.pem").display().to_string());
        let url = format!("{}/v1/below/ocsp", below.address());
        let args = ["ocsp", "-issuer", &issuer, "-cert", &leaf, "-url", &url, "-CAfile", &issuer, "-partial_chain"];
        assert_contains_all(&must(home, "openssl", &args), &["Response verify OK", "leaf.pem: revoked"]);
    }
}

#[track_caller]
fn read_list(side: &Side, path: &str) -> Value {
    side.ask("LIST", &format!("/v1/{path}"), &[("X-Vault-Token", "root")], "").ok()["data"].clone()
}
