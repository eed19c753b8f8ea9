//! An option that restricts is obeyed or refused, a secret keeps its bytes, and the defaults are safe.

use std::process::Command;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::support::tls::TestCa;
use crate::support::{Cluster, ExtraConfig, HttpResponse, NO_METADATA, assert_contains_all, call, tested_program};

fn post(cluster: &Cluster, path: &str, body: Value) -> HttpResponse {
    cluster.active().http("POST", path, &cluster.root, &body)
}

fn read(cluster: &Cluster, path: &str) -> Value {
    cluster.active().get(path, &cluster.root).ok()["data"].take()
}

#[track_caller]
fn assert_refused(answer: &HttpResponse, part: &str) {
    assert!(answer.status == 400 && answer.text().contains(part), "{}", answer.status_and_body());
}

fn start_with_mount(kind: &str) -> Cluster {
    let cluster = Cluster::start_ready(1);
    post(&cluster, &format!("sys/mounts/{kind}"), json!({ "type": kind })).ok();
    cluster
}

/// Runs a command in the cluster's folder. Returns its exit code and all its output.
fn run(cluster: &Cluster, token: &str, line: &str) -> (i32, String) {
    let mut command = Command::new(tested_program());
    command.env_clear().envs(NO_METADATA).env("VAULT_ADDR", cluster.active().address()).env("VAULT_TOKEN", token);
    let done = command.current_dir(cluster.folder.path()).args(line.split(' ')).output().expect("it runs");
    (done.status.code().expect("a code"), String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned())
}

fn save(cluster: &Cluster, name: &str, bytes: impl AsRef<[u8]>) {
    std::fs::write(cluster.folder.path().join(name), bytes).expect("a file");
}

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn a_value_from_a_file_keeps_its_bytes_and_a_token_or_a_policy_is_text() {
    let cluster = Cluster::start_ready(1);
    let run = |line: &str| run(&cluster, &cluster.root, line);
    for value in ["a\0b\0", "\u{feff}one\r\n"] {
        save(&cluster, "value", value);
        assert_eq!(run("kv put secret/app key=@value").0, 0);
        assert_eq!(read(&cluster, "secret/data/app")["data"]["key"], value);
    }
    save(&cluster, "value", utf16("one"));
    assert_contains_all(&run("kv put secret/app key=@value").1, &["not UTF-8", "base64"]);

    let token = super::token(cluster.active(), &cluster.root, &json!({}));
    save(&cluster, "token", utf16(&format!("{token}\r\n")));
    save(&cluster, "policy", utf16("path \"a\" { capabilities = [\"read\"] }"));
    assert_eq!(
        [run("write auth/token/revoke token=@token").0, run("write sys/policies/acl/a policy=@policy").0],
        [0, 0]
    );
    assert_eq!(cluster.active().get("auth/token/lookup-self", &token).status, 403);

    save(&cluster, "number.json", r#"{"a":0.1234567890123456789012,"b":10.0}"#);
    assert_eq!(run("kv put secret/app @number.json").0, 0);
    assert_contains_all(&run("kv get -format=yaml secret/app").1, &["a: 0.1234567890123456789012\n", "b: 10\n"]);
}

#[test]
fn kv_commands_obey_cas_and_refuse_a_folder_in_the_mount() {
    let cluster = Cluster::start_ready(1);
    for value in ["one", "two"] {
        post(&cluster, "secret/data/app", json!({ "data": { "a": value } })).ok();
    }
    let rules = "path \"secret/data/*\" { capabilities = [\"read\", \"update\"] }";
    let token = super::token_with(cluster.active(), &cluster.root, "writer", rules);
    for line in ["kv patch -cas=1 secret/app a=b", "kv patch -method=rw -cas=1 secret/app a=b"] {
        assert_contains_all(&run(&cluster, &token, line).1, &["check-and-set"]);
    }
    for line in ["put -mount=secret/team app a=b", "get -mount=secret/team app", "delete -mount=secret/secret app"] {
        assert_contains_all(&run(&cluster, &cluster.root, &format!("kv {line}")).1, &["is a folder"]);
    }
    assert_eq!(read(&cluster, "secret/data/app")["data"]["a"], "two");

    let before = read(&cluster, "secret/metadata/app")["updated_time"].take();
    post(&cluster, "secret/destroy/app", json!({ "versions": [1] })).ok();
    assert_ne!(read(&cluster, "secret/metadata/app")["updated_time"], before);
}

#[test]
fn a_command_works_with_only_the_policy_that_it_prints() {
    let cluster = Cluster::start_ready(1);
    post(&cluster, "sys/mounts/team/ca", json!({ "type": "pki" })).ok();
    post(&cluster, "sys/mounts/transit", json!({ "type": "transit" })).ok();
    post(&cluster, "secret/data/app", json!({ "data": { "a": "b" } })).ok();
    for (command, args) in [
        ("delete", "team/ca/root"),
        ("token create", "-orphan"),
        ("token create", "-period=1h"),
        ("kv rollback", "-version=1 secret/app"),
        ("kv patch", "-method=rw secret/app a=c"),
        ("kv patch", "secret/app a=d"),
        ("secrets move", "team/ca other"),
        ("operator rotate", "-non-interactive"),
        ("transit import", "transit/keys/own MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY="),
        ("kv promote", "secret/app secret/copy"),
        ("kv diff", "secret/ secret/"),
    ] {
        let (_, rules) = run(&cluster, &cluster.root, &format!("{command} -output-policy {args}"));
        let token = super::token_with(cluster.active(), &cluster.root, "printed", &rules);
        let (code, output) = run(&cluster, &token, &format!("{command} {args}"));
        assert_eq!(code, 0, "{command} {args} with {rules}: {output}");
    }
    assert!(!run(&cluster, &cluster.root, "token create -output-policy").1.contains("sudo"));
}

#[test]
fn checks_before_a_restart_and_an_upgrade_run_beside_the_server() {
    let cluster = start_with_mount("pki");
    let run = |line: &str| run(&cluster, &cluster.root, line);
    assert_eq!(run(&format!("operator validate-config -config={}", cluster.active().config_path().display())).0, 0);
    save(&cluster, "wrong.hcl", "storage \"inmem\" {}\nlistener \"tcp\" {\n adress = \"a\"\n}");
    let (code, output) = run("operator validate-config -config=wrong.hcl");
    assert!(code == 1 && output.contains("wrong.hcl"), "{output}");

    assert_eq!(run("operator upgrade-check").0, 0);
    for role in ["a", "b"] {
        post(&cluster, &format!("pki/roles/{role}"), json!({ "max_ttl": "1h" })).ok();
    }
    post(&cluster, "sys/namespaces/team", json!({})).ok();
    post(&cluster, "team/sys/auth/ldap", json!({ "type": "ldap" })).ok();
    post(&cluster, "team/auth/ldap/config", json!({ "url": "ldap://ldap.test" })).ok();
    assert_eq!(read(&cluster, "team/auth/ldap/config")["starttls"], true, "the default for another host");
    assert!(!run("operator upgrade-check").1.contains("ldap"));
    post(&cluster, "team/auth/ldap/config", json!({ "starttls": false })).ok();
    let (code, output) = run("operator upgrade-check");
    assert_eq!((code, output.matches("pki/roles").count()), (3, 1), "{output}");
    assert_contains_all(&output, &["not_after", "team/auth/ldap/config", "starttls=false"]);
}

#[test]
fn transit_uses_no_retired_version_and_ignores_no_field_of_a_batch() {
    let cluster = start_with_mount("transit");
    for (name, kind) in [("aes", "aes256-gcm96"), ("ec", "ed25519")] {
        post(&cluster, &format!("transit/keys/{name}"), json!({ "type": kind })).ok();
        post(&cluster, &format!("transit/keys/{name}/rotate"), json!({})).ok();
        post(&cluster, &format!("transit/keys/{name}/config"), json!({ "min_decryption_version": 2 })).ok();
    }
    for (path, field) in [("encrypt/aes", "plaintext"), ("hmac/aes", "input"), ("sign/ec", "input")] {
        let answer = post(&cluster, &format!("transit/{path}"), json!({ field: "YQ==", "key_version": 1 }));
        assert_refused(&answer, "minimum decryption");
    }
    for (field, value) in [("associated_data", json!("YQ==")), ("key_version", json!(2))] {
        let body = json!({ "batch_input": [{ "plaintext": "YQ==" }], field: value });
        assert_refused(&post(&cluster, "transit/encrypt/aes", body), "put it into each item");
    }
    post(&cluster, "transit/sign/ec", json!({ "batch_input": [{ "input": "YQ==" }], "key_version": 2 })).ok();
}

#[test]
fn transit_imports_the_keys_of_openssl_or_names_their_format() {
    needs!("openssl");
    let cluster = start_with_mount("transit");
    let import = |name: &str, script: &str| {
        let made = Command::new("sh").args(["-c", script]).output().expect("it runs");
        save(&cluster, "key", STANDARD.encode(made.stdout));
        run(&cluster, &cluster.root, &format!("transit import transit/keys/{name} @key type=rsa-2048")).1
    };
    let pss =
        "openssl genpkey -algorithm RSA-PSS -pkeyopt rsa_keygen_bits:2048 | openssl pkcs8 -topk8 -nocrypt -outform DER";
    assert_contains_all(&import("pss", pss), &["Success"]);
    post(&cluster, "transit/sign/pss", json!({ "input": "YQ==" })).ok();
    let plain = "openssl genrsa 2048 | openssl rsa -traditional -outform DER";
    assert_contains_all(&import("plain", plain), &["PKCS #1", "PKCS #8"]);
}

#[test]
fn pki_caps_each_end_and_opens_acme_only_by_a_choice() {
    let cluster = start_with_mount("pki");
    let far = "2090-01-01T00:00:00Z";
    post(&cluster, "pki/root/generate/internal", json!({ "common_name": "ca", "key_type": "ec", "not_after": far }))
        .ok();
    let role = json!({ "allow_any_name": true, "key_type": "ec", "max_ttl": "1h", "ou": "Zeta,Alpha,Mid", "separate_ou": true });
    post(&cluster, "pki/roles/web", role).ok();
    let issued = post(&cluster, "pki/issue/web", json!({ "common_name": "a.test", "not_after": far })).ok();
    assert_contains_all(&issued["warnings"].to_string(), &["max_ttl"]);
    let der = pem::parse(issued["data"]["certificate"].as_str().expect("a certificate")).expect("PEM").into_contents();
    let (_, certificate) = x509_parser::parse_x509_certificate(&der).expect("a certificate");
    assert!(certificate.validity().not_after.timestamp() - certificate.validity().not_before.timestamp() < 3700);
    assert_eq!(certificate.subject().to_string(), "OU=Zeta, OU=Alpha, OU=Mid, CN=a.test");

    post(&cluster, "pki/config/cluster", json!({ "path": "https://vault.test/v1/pki" })).ok();
    assert_refused(&post(&cluster, "pki/config/acme", json!({ "enabled": true })), "default_directory_policy");
    post(&cluster, "pki/config/acme", json!({ "enabled": true, "default_directory_policy": "sign-verbatim" })).ok();
    post(&cluster, "pki/config/acme", json!({ "enabled": true, "max_ttl": "1h" })).ok();
}

#[test]
fn a_second_ssh_ca_is_refused_and_null_takes_a_grant_back() {
    let cluster = start_with_mount("ssh");
    let first = post(&cluster, "ssh/config/ca", json!({ "key_type": "ed25519" })).ok()["data"]["public_key"].take();
    assert_refused(&post(&cluster, "ssh/config/ca", json!({ "key_type": "ed25519" })), "already configured");
    assert_eq!(read(&cluster, "ssh/config/ca")["public_key"], first);
    post(&cluster, "ssh/issuers/import/next", json!({ "key_type": "ed25519" })).ok();
    post(&cluster, "ssh/config/issuers", json!({ "default": "next" })).ok();
    assert_ne!(read(&cluster, "ssh/config/ca")["public_key"], first);

    post(&cluster, "sys/auth/ldap", json!({ "type": "ldap" })).ok();
    post(&cluster, "auth/ldap/config", json!({ "insecure_tls": true, "starttls": true })).ok();
    post(&cluster, "auth/ldap/config", json!({ "insecure_tls": null, "starttls": null })).ok();
    let config = read(&cluster, "auth/ldap/config");
    assert_eq!([&config["insecure_tls"], &config["starttls"]], [false, true], "null lifts no restriction");
}

#[test]
fn a_listener_requires_its_header_except_for_health_and_metrics() {
    let mut cluster = Cluster::prepare(1, &ExtraConfig::default());
    let port = cluster.add_listener("tls_disable = true\n require_request_header = true");
    cluster.nodes[0].start();
    cluster.init(1, 1);
    cluster.unseal_all();
    let token = ("X-Vault-Token", cluster.root.as_str());
    let status =
        |path: &str, headers: &[(&str, &str)]| call(port, "GET", path, headers, b"").expect("an answer").status;
    cluster.active();
    assert_eq!(["sys/mounts", "sys/health", "sys/metrics"].map(|path| status(path, &[token])), [412, 200, 200]);
    assert_eq!(status("sys/mounts", &[token, ("X-Vault-Request", "true")]), 200);
}

#[test]
fn only_an_authorized_proxy_passes_a_certificate() {
    let mut cluster = Cluster::prepare(1, &ExtraConfig::default());
    let ca = TestCa::new("clients");
    ca.write_files(cluster.folder.path(), "ann");
    let text = std::fs::read_to_string(cluster.folder.path().join("vault.crt")).expect("a certificate");
    let der = STANDARD.encode(pem::parse(&text).expect("PEM").contents());
    let escaped = percent_encoding::utf8_percent_encode(&text, percent_encoding::NON_ALPHANUMERIC).to_string();
    let cases = [
        ("127.0.0.1", "header_decoders = \"BASE64\"", der.clone(), 200),
        ("127.0.0.1", "header_decoders = \"URL,DER\"", escaped, 200),
        ("127.0.0.1", "decoders = [\"RFC9440\"]", format!(":{der}:"), 200),
        ("127.0.0.2", "header_decoders = \"BASE64\"", der, 400),
    ];
    let ports = cases.each_ref().map(|(proxy, decoders, ..)| {
        cluster.add_listener(&format!(
            "tls_disable = true\n x_forwarded_for_authorized_addrs = \"{proxy}\"\n \
             x_forwarded_for_client_cert_header = \"Client-Cert\"\n x_forwarded_for_client_cert_{decoders}"
        ))
    });
    cluster.nodes[0].start();
    cluster.init(1, 1);
    cluster.unseal_all();
    post(&cluster, "sys/auth/cert", json!({ "type": "cert" })).ok();
    post(&cluster, "auth/cert/certs/all", json!({ "certificate": ca.pem() })).ok();
    for (port, (_, decoders, value, status)) in ports.into_iter().zip(&cases) {
        let (address, certificate) = (("X-Forwarded-For", "192.0.2.1"), ("Client-Cert", value.as_str()));
        let log_in =
            |headers: &[(&str, &str)]| call(port, "POST", "auth/cert/login", headers, b"{}").expect("an answer");
        assert_eq!(log_in(&[address, certificate]).status, *status, "{decoders}");
        assert_eq!([log_in(&[certificate]).status, log_in(&[address, certificate, certificate]).status], [400, 400]);
    }
}
