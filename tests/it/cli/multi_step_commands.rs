//! Commands that send several requests to a real server: `pki`, `agent generate-config` and `proxy`.

use std::path::Path;
use std::process::Stdio;

use serde_json::{Value, json};

use super::user::User;
use crate::support::http::send_raw;
use crate::support::ports::Ports;
use crate::support::{Cluster, assert_contains_all, poll_until};

#[test]
fn intermediate_cas_are_created_and_checked_across_mounts() {
    let cluster = Cluster::start_ready(1);
    let user = User::of(&cluster);
    for mount in ["pki-root", "pki-team"] {
        user.ok(&["secrets", "enable", &format!("-path={mount}"), "-max-lease-ttl=87600h", "pki"]);
    }
    let root = "pki-root/issuer/default";
    user.ok(&["write", "pki-root/root/generate/internal", "common_name=Root", "issuer_name=root", "ttl=87000h"]);
    let options = ["common_name=Team CA", "organization=Acme", "ttl=8000h", "key_type=ec"];
    let issue = [&["pki", "issue", "-format=json", "-issuer_name=team", root, "pki-team"], &options[..]].concat();
    let made = user.json(&issue);
    assert_eq!((&made["data"]["issuer_name"], &made["data"]["ca_chain"][2]), (&json!("team"), &Value::Null), "{made}");
    let refused = user.run(&issue);
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    assert_contains_all(&String::from_utf8_lossy(&refused.stderr), &["already has an issuer with the name team"]);
    assert!(made["data"]["ca_chain"][1].is_string(), "the chain has the root: {made}");
    assert_eq!(user.json(&["read", "-format=json", "pki-team/issuer/root"])["data"]["issuer_name"], "root");

    // `vault pki health-check` leaves out issuers with this error, and stops at others.
    let list = cluster.active().get("pki-team/issuer/root/crl", "");
    assert!(list.status == 400 && list.text().contains("unable to find"), "{}", list.status_and_body());

    let compare = ["pki", "verify-sign", "-format=json", root, "pki-team/issuer/team"];
    let all = json!({ "subject_match": true, "path_match": true, "trust_match": true, "key_id_match": true, "signature_match": true });
    assert_eq!(user.json(&compare), all);
    let again =
        ["pki", "reissue", "-issuer_name=next", root, "pki-team/issuer/team", "pki-team", "common_name=Next CA"];
    user.ok(&again);
    let next = cluster.active().get("pki-team/issuer/next/json", "").ok();
    let next = pem::parse(next["data"]["certificate"].as_str().expect("a certificate")).expect("PEM");
    let (_, next) = x509_parser::parse_x509_certificate(next.contents()).expect("a certificate");
    assert_eq!(next.subject().to_string(), "O=Acme, CN=Next CA");

    let listed = user.json(&["pki", "list-intermediates", "-format=json", "-use_names", root]);
    let expected = json!({
        "pki-root/issuer/root": true, "pki-team/issuer/next": true, "pki-team/issuer/root": true, "pki-team/issuer/team": true,
    });
    assert_eq!(listed, expected);
    let below_team = user.json(&["pki", "list-intermediates", "-format=json", "pki-team/issuer/team", "pki-root"]);
    assert_eq!(below_team.as_object().map(|found| found.values().all(|fits| *fits == false)), Some(true));

    // The issuer is valid for less than a year, and a root has issued a certificate directly.
    user.ok(&[
        "write",
        "pki-root/roles/web",
        "allowed_domains=example",
        "allow_subdomains=true",
        "allow_localhost=false",
    ]);
    user.ok(&["write", "pki-root/issue/web", "common_name=a.example"]);
    let checked = user.run(&["pki", "health-check", "-format=json", "pki-root"]);
    assert_eq!(checked.status.code(), Some(4), "tidy has never run: {checked:?}");
    let found: Value = serde_json::from_slice(&checked.stdout).expect("JSON");
    let status = |name: &str| found[name][0]["status"].as_str().unwrap_or_default().to_string();
    let expected = [
        ("ca_validity_period", "ok"),
        ("crl_validity_period", "ok"),
        ("root_issued_leaves", "warning"),
        ("role_allows_localhost", "ok"),
        ("role_no_store_false", "warning"),
        ("enable_auto_tidy", "informational"),
        ("tidy_last_run", "critical"),
        ("too_many_certs", "ok"),
        ("allow_acme_headers", "not_applicable"),
    ];
    assert_eq!(
        expected.map(|(name, _)| (name, status(name))),
        expected.map(|(name, status)| (name, status.to_string()))
    );
    let refused = user.run(&["pki", "health-check", "nowhere"]);
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
}

/// The program `env` prints its variables and ends, and with it the agent.
#[test]
fn a_generated_configuration_runs_a_program_with_secrets() {
    let cluster = Cluster::start_ready(1);
    let user = User::of(&cluster);
    user.ok(&["kv", "put", "secret/app", "user=ann", "db-pass=x y"]);
    user.ok(&["kv", "put", "secret/team/api", "key=k1"]);
    let made = user.ok(&["agent", "generate-config", "-type=env-template", "-path=secret/*"]);
    assert_eq!(made, "Successfully generated \"agent.hcl\" configuration file!\n");
    let printed = user.ok(&["agent", "-config=agent.hcl"]);
    assert_contains_all(&printed, &["APP_USER=ann\n", "APP_DB_PASS=x y\n", "API_KEY=k1\n"]);
    let missing = user.run(&["agent", "generate-config", "-type=env-template", "-path=secret/none", "none.hcl"]);
    assert!(missing.status.code() == Some(2) && !Path::new(&user.home.join("none.hcl")).exists(), "{missing:?}");
}

#[test]
fn overwriting_a_configuration_gives_a_warning() {
    let cluster = Cluster::start_ready(1);
    let user = User::of(&cluster);
    let generate = || {
        let output = user.run(&["agent", "generate-config", "-type=env-template"]);
        assert!(output.status.success(), "{output:?}");
        let warns = String::from_utf8_lossy(&output.stderr).contains("\"agent.hcl\" exists already");
        (warns, std::fs::read_to_string(user.home.join("agent.hcl")).expect("a file"))
    };
    let (warns, text) = generate();
    assert!(!warns);
    std::fs::write(user.home.join("agent.hcl"), text.repeat(2)).expect("a file");
    assert_eq!(generate(), (true, text));
}

#[test]
fn a_login_says_whether_it_stored_the_token() {
    let cluster = Cluster::start_ready(1);
    let user = User::of(&cluster);
    assert_contains_all(&user.ok(&["login", &cluster.root]), &["Success!", "already stored"]);
    let printed = user.ok(&["login", "-no-store", &cluster.root]);
    assert!(printed.starts_with("Success! You are now authenticated.\n\nKey "), "{printed}");
}

#[test]
fn a_proxy_forwards_requests_and_has_paths_of_its_own() {
    let cluster = Cluster::start_ready(1);
    let user = User::of(&cluster);
    let mut ports = Ports::reserve();
    let port = ports.next();
    let config = format!(
        "auto_auth {{\n method \"token_file\" {{\n config = {{ token_file_path = \".vault-token\" }}\n }}\n}}\n\
         api_proxy {{ use_auto_auth_token = true }}\ntemplate {{\n contents = \"a\"\n destination = \"file\"\n}}\n\
         listener \"tcp\" {{\n address = \"127.0.0.1:{port}\"\n tls_disable = true\n proxy_api {{ enable_quit = true }}\n}}\n"
    );
    std::fs::write(user.home.join("proxy.hcl"), config).expect("a file");
    let mut command = user.command(&["proxy", "-config=proxy.hcl"]);
    let mut proxy = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("the proxy starts");
    let send = |method: &str, path: &str| {
        let head = format!("{method} {path} HTTP/1.1\r\nHost: proxy\r\nConnection: close\r\nContent-Length: 0\r\n\r\n");
        send_raw(port, head.as_bytes())
    };
    poll_until("it forwards requests with its token", 20, || {
        send("GET", "/v1/auth/token/lookup-self").ok().filter(|answer| answer.status == 200)
    });
    assert_eq!(send("GET", "/proxy/v1/metrics").expect("an answer").status, 200);
    assert_eq!(send("POST", "/proxy/v1/quit").expect("an answer").status, 200);
    let status = poll_until("it ends", 40, || proxy.try_wait().expect("a child"));
    assert!(status.success() && !user.home.join("file").exists());
}

#[test]
fn a_folder_in_the_mount_flag_deletes_no_other_secret() {
    let cluster = Cluster::start_ready(1);
    assert!(cluster.put(0, "app", "kept"));
    for command in ["delete", "destroy -versions=1", "metadata delete"] {
        let (_, output) = cluster.run_own_cli(0, &format!("kv {command} -mount=secret/test app"));
        assert_contains_all(&output, &["test/ is a folder"]);
    }
    assert_eq!(cluster.read(0, "app").as_deref(), Some("kept"));
}
