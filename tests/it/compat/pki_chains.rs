//! Bundles, chains and names of CAs. The expectations are the answers of Vault 2.0.1 and the verdicts of `openssl`.

use rcgen::SigningKey;
use serde_json::{Value, json};
use x509_cert::der::asn1::AnyRef;
use x509_cert::der::{Decode, Reader, SliceReader};

use super::common_inputs::Server;
use crate::support::assert_contains_all;

#[track_caller]
fn post(server: &Server, path: &str, body: Value) -> Value {
    server.write(path, body)["data"].take()
}

#[track_caller]
fn text(value: &Value) -> &str {
    value.as_str().expect("a text")
}

fn labels(bundle: &Value) -> Vec<String> {
    pem::parse_many(text(bundle)).expect("PEM").iter().map(|block| block.tag().to_string()).collect()
}

fn mount(server: &Server, path: &str) {
    server.write(&format!("sys/mounts/{path}"), json!({"type": "pki"}));
    let role = json!({"allow_any_name": true, "key_type": "ec", "ttl": "1h", "allowed_uri_sans": "*"});
    server.write(&format!("{path}/roles/web"), role);
}

/// Starts a server with the mount `pki`, and creates its root with these further fields.
fn start(fields: Value) -> (Server, Value) {
    let server = Server::start();
    mount(&server, "pki");
    let mut body = json!({"common_name": "Old Root", "key_type": "ec", "ttl": "700h"});
    body.as_object_mut().expect("an object").extend(fields.as_object().expect("an object").clone());
    let root = post(&server, "pki/root/generate/exported", body);
    (server, root)
}

fn create_csr(server: &Server, mount: &str) -> Value {
    let body = json!({"common_name": "Sub CA", "key_type": "ec"});
    post(server, &format!("{mount}/intermediate/generate/internal"), body)["csr"].take()
}

#[test]
fn bundles_have_the_key_and_the_whole_chain() {
    const KEY: &str = "EC PRIVATE KEY";
    const CERT: &str = "CERTIFICATE";
    let (server, root) = start(json!({"format": "pem_bundle"}));
    assert_eq!(labels(&root["certificate"]), [KEY, CERT]);
    mount(&server, "sub");
    let body = json!({"common_name": "x", "key_type": "ec", "format": "pem_bundle", "private_key_format": "pem"});
    let exported = post(&server, "sub/intermediate/generate/exported", body.clone());
    assert_eq!(labels(&exported["csr"]), [KEY, "CERTIFICATE REQUEST"]);

    let csr = create_csr(&server, "sub");
    let signed = post(&server, "pki/root/sign-intermediate", json!({"csr": csr, "format": "pem_bundle"}));
    let chain = format!("{}\n{}", text(&signed["ca_chain"][0]), text(&root["issuing_ca"]));
    assert_eq!(signed["certificate"], chain);
    server.write("sub/intermediate/set-signed", json!({"certificate": chain}));
    assert_eq!(server.data("GET", "sub/cert/ca_chain")["ca_chain"], chain);
    assert_eq!(labels(&post(&server, "sub/issue/web", body)["certificate"]), [KEY, CERT, CERT, CERT]);
    let csr = server.shell("openssl req -new -newkey ec -pkeyopt group:P-256 -nodes -keyout key -subj /CN=a");
    for path in ["sub/sign/web", "sub/sign-verbatim"] {
        let leaf = post(&server, path, json!({"csr": csr, "format": "pem_bundle", "ttl": "1h"}));
        assert!(text(&leaf["certificate"]).ends_with(&chain), "{path}");
    }
    let leaf = post(&server, "sub/sign/web", json!({"csr": csr, "format": "der", "remove_roots_from_chain": true}));
    assert_eq!(leaf["ca_chain"], json!([leaf["issuing_ca"]]));
}

#[test]
fn a_cross_signed_chain_reaches_the_old_root() {
    let (server, old) = start(json!({}));
    let new = post(&server, "pki/root/rotate/internal", json!({"common_name": "New Root", "key_type": "ec"}));
    let import_signed = |by: &Value, body: Value| {
        let signed = post(&server, &format!("pki/issuer/{}/sign-intermediate", text(&by["issuer_id"])), body);
        let imported = post(&server, "pki/intermediate/set-signed", json!({"certificate": signed["certificate"]}));
        (signed["certificate"].clone(), imported["imported_issuers"][0].clone())
    };
    let cross_sign = |name: &str, root: &Value, by: &Value| {
        let made =
            post(&server, "pki/intermediate/cross-sign", json!({"common_name": name, "key_ref": root["key_id"]}));
        import_signed(by, json!({"csr": made["csr"], "common_name": name, "permitted_dns_domains": "a.test"})).0
    };
    let issue = |id: &Value, name: &str| {
        post(&server, &format!("pki/issuer/{}/issue/web", text(id)), json!({"common_name": name}))
    };
    let cross = cross_sign("New Root", &new, &old);
    let leaf = issue(&new["issuer_id"], "a.test");
    assert_eq!(leaf["ca_chain"], json!([new["certificate"], cross, old["certificate"]]));
    let (sub, id) = import_signed(&new, json!({"csr": create_csr(&server, "pki")}));
    // The constraints of the cross-signature do not bind clients that trust the new root.
    assert_eq!(issue(&id, "b.test")["ca_chain"], json!([sub, new["certificate"], cross, old["certificate"]]));
    let back = cross_sign("Old Root", &old, &new);
    assert_eq!(issue(&id, "a.test")["ca_chain"], json!([sub, new["certificate"], cross, old["certificate"], back]));
    server.write("pki/issuer/next", json!({"issuer_name": "next", "manual_chain": "self"}));
    assert_eq!(issue(&new["issuer_id"], "a.test")["ca_chain"], json!([new["certificate"]]));
    assert_eq!(post(&server, "pki/root/replace", json!({}))["default"], new["issuer_id"]);
}

/// Swaps the values `AAAA` and `BBBB` in an Ed25519 root, and signs it again. Vault 1.1.3 wrote such unsorted sets.
fn unsort_name(root: &Value) -> String {
    let mut der = pem::parse(text(&root["certificate"])).expect("PEM").into_contents();
    for at in 0..der.len() - 4 {
        if der[at..].starts_with(b"AAAA") {
            der[at..at + 4].fill(b'B');
        } else if der[at..].starts_with(b"BBBB") {
            der[at..at + 4].fill(b'A');
        }
    }
    let content = SliceReader::new(AnyRef::from_der(&der).expect("DER").value())
        .expect("a short value")
        .tlv_bytes()
        .expect("the signed part");
    let signature =
        rcgen::KeyPair::from_pem(text(&root["private_key"])).expect("a key").sign(content).expect("a signature");
    der.truncate(der.len() - signature.len());
    pem::encode(&pem::Pem::new("CERTIFICATE", [der, signature].concat()))
}

#[test]
fn certificates_and_names_keep_their_bytes() {
    let subject = json!({"common_name": "Old Root", "organization": "AAAA,BBBB"});
    let (server, root) = start(json!({"key_type": "ed25519", "organization": subject["organization"]}));
    let original = unsort_name(&root);
    let der = |text: &str| pem::parse(text).unwrap().into_contents();
    mount(&server, "old");
    server.write("old/config/ca", json!({"pem_bundle": format!("{original}{}", text(&root["private_key"]))}));
    let bytes = der(&original);
    assert_eq!(der(text(&server.data("GET", "old/cert/ca")["certificate"])), bytes);

    let (_, parsed) = x509_parser::parse_x509_certificate(&bytes).unwrap();
    let name = parsed.subject().as_raw();
    let count_names = |value: &Value| der(text(value)).windows(name.len()).filter(|part| *part == name).count();
    let leaf = post(&server, "old/issue/web", json!({"common_name": "a.test"}));
    let crl = server.data("GET", "old/issuer/default/crl")["crl"].take();
    let csr = post(&server, "old/intermediate/cross-sign", subject.clone())["csr"].take();
    assert_eq!([&leaf["certificate"], &crl, &csr].map(count_names), [1, 1, 1]);
    server.write("old/issuer/default/resign-crls", json!({"crls": [crl]}));
    for (path, body, count) in [
        ("pki/root/sign-intermediate", json!({"csr": csr, "use_csr_values": true}), 1),
        ("pki/sign-verbatim", json!({"csr": csr, "ttl": "1h"}), 1),
        ("old/root/sign-self-issued", json!({"certificate": original}), 2),
        ("old/root/generate/existing", subject, 2),
    ] {
        assert_eq!(count_names(&post(&server, path, body)["certificate"]), count, "{path}");
    }
    server.save("root.pem", &original);
    server.save("leaf.pem", text(&leaf["certificate"]));
    server.shell("openssl verify -check_ss_sig -CAfile root.pem leaf.pem");
    server.write("old/revoke", json!({"certificate": leaf["certificate"]}));
    let url = server.url("old/ocsp");
    let status = server.shell(&format!("openssl ocsp -issuer root.pem -cert leaf.pem -VAfile root.pem -url {url}"));
    assert_contains_all(&status, &["leaf.pem: revoked"]);
}

#[test]
fn names_outside_the_constraints_are_refused() {
    let (server, _) = start(json!({
        "permitted_dns_domains": "a.test", "excluded_dns_domains": "x.a.test", "permitted_ip_ranges": "10.0.0.0/8",
        "permitted_email_addresses": "a.test", "permitted_uri_domains": "a.test",
    }));
    for (field, permitted, forbidden) in [
        ("alt_names", "*.b.a.test", "b.test"),
        ("alt_names", "y.a.test", "x.a.test"),
        ("alt_names", "ann@b.a.test", "ann@b.test"),
        ("ip_sans", "10.1.2.3", "11.1.2.3"),
        ("uri_sans", "spiffe://a.test:1/web", "spiffe://b.test/a.test"),
    ] {
        server.write("pki/issue/web", json!({"common_name": "a.test", field: permitted}));
        let refusal = server.send("POST", "pki/issue/web", json!({"common_name": "a.test", field: forbidden}));
        assert_eq!(refusal.status, 400, "{forbidden}");
    }
}

#[test]
fn imported_constraints_may_be_empty_or_have_host_bits() {
    // Permits the empty email address and the empty URI.
    const EMPTY: &str = "DER:300aa0083002810030028600";
    let server = Server::start();
    for (path, constraint, field, name, status) in [
        ("inside", "permitted;IP:10.1.2.3/255.0.0.0", "ip_sans", "10.9.9.9", 200),
        ("excluded", "excluded;IP:10.1.2.3/255.0.0.0", "ip_sans", "10.9.9.9", 400),
        ("email", EMPTY, "alt_names", "ann@b.test", 200),
        ("uri", EMPTY, "uri_sans", "spiffe://b.test/web", 200),
    ] {
        mount(&server, path);
        let bundle = server.shell(&format!(
            "openssl req -x509 -newkey ec -pkeyopt group:P-256 -nodes -keyout - -subj /CN=ca \
             -addext 'nameConstraints={constraint}'"
        ));
        server.write(&format!("{path}/config/ca"), json!({"pem_bundle": bundle}));
        let answer = server.send("POST", &format!("{path}/issue/web"), json!({"common_name": "a.test", field: name}));
        assert_eq!(answer.status, status, "{path}");
    }
}

#[test]
fn an_intermediate_inherits_its_name_and_path_length() {
    let (server, _) = start(json!({"max_path_length": 1}));
    mount(&server, "sub");
    let body = json!({"csr": create_csr(&server, "sub")});
    let signed = post(&server, "pki/root/sign-intermediate", body.clone());
    server.save("sub.pem", text(&signed["certificate"]));
    assert_contains_all(&server.shell("openssl x509 -in sub.pem -noout -text"), &["Sub CA", "pathlen:0"]);
    server.write("sub/intermediate/set-signed", json!({"certificate": signed["certificate"]}));
    assert_eq!(server.send("POST", "sub/root/sign-intermediate", body).status, 400);
}

#[test]
fn the_order_of_imports_does_not_matter() {
    let (server, root) = start(json!({}));
    mount(&server, "sub");
    let body = json!({"csr": create_csr(&server, "sub"), "common_name": "Sub CA"});
    let signed = post(&server, "pki/root/sign-intermediate", body);
    let bundle = format!("{}\n{}", text(&root["certificate"]), text(&signed["certificate"]));
    let imported = post(&server, "sub/intermediate/set-signed", json!({"certificate": bundle}));
    assert_eq!(post(&server, "sub/issue/web", json!({"common_name": "a"}))["issuing_ca"], signed["certificate"]);
    server.write("sub/keys/import", json!({"pem_bundle": root["private_key"]}));
    let path = format!("sub/issuer/{}/issue/web", text(&imported["imported_issuers"][0]));
    assert_eq!(post(&server, &path, json!({"common_name": "a"}))["issuing_ca"], root["certificate"]);
}

#[test]
fn the_crl_has_each_certificate_right_after_its_revocation() {
    let (server, _) = start(json!({}));
    for count in 1..=3 {
        let leaf = post(&server, "pki/issue/web", json!({"common_name": "a.test"}));
        server.write("pki/revoke", json!({"serial_number": leaf["serial_number"]}));
        let answer = server.send("GET", "pki/crl", Value::Null);
        let (_, crl) = x509_parser::parse_x509_crl(&answer.body).expect("a CRL");
        assert_eq!(crl.iter_revoked_certificates().count(), count);
    }
}

#[test]
fn a_retired_issuer_has_the_crl_of_its_renewal() {
    let (server, _) = start(json!({"issuer_name": "old"}));
    let leaves = [(); 2].map(|()| post(&server, "pki/issue/web", json!({"common_name": "a.test"})));
    for (name, subject) in [("renewed", "Old Root"), ("other", "Other Root")] {
        let root = json!({"common_name": subject, "issuer_name": name, "key_ref": "default"});
        server.write("pki/root/generate/existing", root);
    }
    let retire_and_revoke = |name: &str, leaf: &Value| {
        server.write(&format!("pki/issuer/{name}"), json!({"issuer_name": name, "usage": "read-only"}));
        server.write("pki/revoke", json!({"serial_number": leaf["serial_number"]}));
        server.send("GET", "pki/issuer/old/crl/der", Value::Null)
    };
    let answer = retire_and_revoke("old", &leaves[0]);
    let (_, crl) = x509_parser::parse_x509_crl(&answer.body).expect("a CRL");
    assert_eq!(crl.iter_revoked_certificates().count(), 1);
    assert_eq!(retire_and_revoke("renewed", &leaves[1]).status, 400);
}
