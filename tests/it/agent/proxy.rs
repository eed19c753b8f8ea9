//! Applications that use the server through an agent.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::sync::mpsc::{self, Receiver};

use serde_json::{Value, json};

use crate::engines::database::{CREATE, Postgres};
use crate::support::agent::{Agent, create_approle};
use crate::support::http::send_raw;
use crate::support::listener::connections;
use crate::support::ports::Ports;
use crate::support::tls::TestCa;
use crate::support::{Bao, Cluster, HttpResponse, assert_contains_all, call, poll_until};

/// Returns the guide's configuration for an application, with this login method and the server's address.
fn config(cluster: &Cluster, method: &str, more: &str) -> String {
    format!(
        "vault {{\n address = \"{}\"\n retry {{ num_retries = -1 }}\n}}\nauto_auth {{\n {method}\n}}\n{more}",
        cluster.active().address()
    )
}

const MARKED: (&str, &str) = ("X-Vault-Request", "true");

fn get(port: u16, path: &str) -> HttpResponse {
    call(port, "GET", path, &[], b"").expect("an answer")
}

/// Sends a request to the agent itself.
fn own(port: u16, path: &str, body: &Value) -> HttpResponse {
    let body = body.to_string();
    let head = format!("POST /agent/v1/{path} HTTP/1.1\r\nHost: agent\r\nConnection: close\r\nContent-Length: ");
    send_raw(port, format!("{head}{}\r\n\r\n{body}", body.len()).as_bytes()).expect("an answer")
}

#[test]
fn an_application_without_a_token_reads_secrets_that_are_never_stale() {
    needs!("bao");
    let mut cluster = Cluster::start_ready(1);
    let folder = cluster.folder.path().join("agent");
    let rules = r#"path "secret/*" { capabilities = ["create", "read", "update"] }"#;
    let (port, strict, socket) = (cluster.ports.next(), cluster.ports.next(), folder.join("agent.sock"));
    let (secure, metrics) = (cluster.ports.next(), cluster.ports.next());
    let method = create_approle(&cluster, &folder, rules);
    let ca = TestCa::new("of the pod").write_files(&folder.join("tls"), "agent");
    let listeners = format!(
        "cache {{ use_auto_auth_token = true }}\n\
         listener \"tcp\" {{\n address = \"127.0.0.1:{port}\"\n tls_disable = true\n agent_api {{ enable_quit = true }}\n}}\n\
         listener \"tcp\" {{\n address = \"127.0.0.1:{strict}\"\n tls_disable = true\n require_request_header = true\n}}\n\
         listener \"tcp\" {{\n address = \"127.0.0.1:{secure}\"\n tls_cert_file = \"tls/vault.crt\"\n \
         tls_key_file = \"tls/vault.key\"\n}}\n\
         listener \"tcp\" {{\n address = \"127.0.0.1:{metrics}\"\n tls_disable = true\n role = \"metrics_only\"\n}}\n\
         listener \"unix\" {{\n address = \"{}\"\n socket_mode = \"660\"\n}}",
        socket.display()
    );
    let mut agent = Agent::start(&folder, &config(&cluster, &method, &listeners));
    agent.wait_for_port(port);

    // The stock client, with only an address.
    let bao = Bao::new(&format!("http://127.0.0.1:{port}"), &folder);
    bao.run("kv put secret/app password=first").expect_success();
    assert_eq!(bao.run("kv get -field=password secret/app").expect_success().trim(), "first");
    let other = Bao::new("http://127.0.0.1:1", &folder).env("VAULT_AGENT_ADDR", &format!("http://127.0.0.1:{port}"));
    assert_eq!(other.run("kv get -field=password secret/app").expect_success().trim(), "first");
    for value in ["second", "third"] {
        assert!(cluster.put(0, "app", value));
        let answer = get(port, "secret/data/app");
        assert_eq!(answer.header("x-cache"), Some("MISS"));
        assert_eq!(Some(answer.ok()["data"]["data"].clone()), cluster.read(0, "app").map(|v| json!({ "value": v })));
    }
    // The agent passes on the application's own token unchanged, and the server's answer too.
    let denied = call(port, "GET", "secret/data/app", &[("X-Vault-Token", "hvs.nobody")], b"").expect("an answer");
    assert_eq!((denied.status, denied.header("x-cache")), (403, None));
    assert_eq!(get(port, "sys/mounts").status, 403);
    // The agent sends a long body in parts.
    let long = json!({ "data": { "long": "x".repeat(300_000) } }).to_string();
    let written = call(port, "POST", "secret/data/long", &[], long.as_bytes()).expect("an answer");
    assert_eq!(written.ok()["data"]["version"], 1);
    assert!(get(port, "secret/data/long").body.len() > 300_000);

    let missing = get(strict, "secret/data/app");
    assert_eq!(missing.status_and_body(), r#"412 {"errors":["missing \"X-Vault-Request\" header"]}"#);
    call(strict, "GET", "secret/data/app", &[MARKED], b"").expect("an answer").ok();

    let bao = Bao::new(&format!("https://127.0.0.1:{secure}"), &folder).env("VAULT_CACERT", &ca.display().to_string());
    assert_eq!(bao.run("kv get -field=value secret/app").expect_success().trim(), "third");
    assert_eq!(get(metrics, "secret/data/app").status, 404);
    let figures =
        send_raw(metrics, b"GET /agent/v1/metrics?format=prometheus HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n");
    assert_contains_all(&figures.expect("an answer").text(), &["# TYPE vault_agent_proxy_success counter\n"]);

    let mode = std::fs::metadata(&socket).expect("a socket").permissions().mode() & 0o777;
    assert_eq!(mode, 0o660);
    let socket = Bao::new(&format!("unix://{}", socket.display()), &folder);
    assert_eq!(socket.run("kv get -field=value secret/app").expect_success().trim(), "third");

    cluster.nodes[0].kill();
    let lost = get(port, "secret/data/app");
    assert_eq!(lost.status, 502, "{}", lost.text());
    assert!(lost.json()["errors"][0].as_str().expect("a message").contains("the agent got no answer from http://"));
    assert_eq!(own(strict, "quit", &Value::Null).status, 412);
    assert_eq!(own(port, "quit", &Value::Null).status, 200);
    assert_eq!(agent.wait_for_exit(), Some(0));
}

/// Returns the user and the lease of credentials, and whether the cache had them.
fn credentials(port: u16, token: &str) -> (String, String, bool) {
    let headers = [("X-Vault-Token", token)];
    let headers = if token.is_empty() { &headers[..0] } else { &headers[..] };
    let answer = call(port, "GET", "database/creds/app", headers, b"").expect("an answer");
    let (made, is_hit) = (answer.ok(), answer.header("x-cache") == Some("HIT"));
    assert_eq!(is_hit, answer.header("age").is_some());
    let text = |value: &Value| value.as_str().expect("a text").to_string();
    (text(&made["data"]["username"]), text(&made["lease_id"]), is_hit)
}

/// Creates accounts of a database at `database/creds/app`.
pub fn give_accounts(cluster: &Cluster, server: &Postgres) {
    let write = |path: &str, body| cluster.active().http("POST", path, &cluster.root, &body).ok();
    let url = format!("postgresql://{{{{username}}}}:{{{{password}}}}@127.0.0.1:{}/postgres", server.port);
    write("sys/mounts/database", json!({ "type": "database" }));
    let database = json!({ "plugin_name": "postgresql-database-plugin", "connection_url": url, "username": "root",
                           "password": "first", "allowed_roles": "*" });
    write("database/config/main", database);
    write("database/roles/app", json!({ "db_name": "main", "creation_statements": CREATE, "default_ttl": "1h" }));
}

#[test]
fn leases_and_tokens_are_cached_until_they_are_revoked() {
    needs!("postgresql");
    let server = Postgres::start();
    let mut cluster = Cluster::start_ready(1);
    give_accounts(&cluster, &server);
    let folder = cluster.folder.path().join("agent");
    let rules = r#"path "*" { capabilities = ["create", "read", "update", "sudo"] }"#;
    let method = create_approle(&cluster, &folder, rules);
    let port = cluster.ports.next();
    std::fs::write(folder.join("account"), "a token of Kubernetes").expect("a file");
    let listener = format!(
        "cache {{\n use_auto_auth_token = true\n persist \"kubernetes\" {{\n path = \"{0}/kept\"\n \
         service_account_token_file = \"{0}/account\"\n }}\n}}\n\
         listener \"tcp\" {{\n address = \"127.0.0.1:{port}\"\n tls_disable = true\n}}\n\
         template {{\n contents = \"{{{{ with secret \\\"database/creds/app\\\" }}}}{{{{ .Data.username }}}}{{{{ end }}}}\"\n \
         destination = \"{0}/user\"\n}}",
        folder.display()
    );
    let config = config(&cluster, &method, &listener);
    let mut agent = Agent::start(&folder, &config);
    agent.wait_for_port(port);

    // Simultaneous requests get the same credentials, also the template.
    let all = std::thread::scope(|scope| {
        let all = Vec::from_iter((0..8).map(|_| scope.spawn(|| credentials(port, ""))));
        Vec::from_iter(all.into_iter().map(|one| one.join().expect("credentials")))
    });
    let first = credentials(port, "");
    assert!(first.2 && all.iter().all(|(user, lease, _)| (user, lease) == (&first.0, &first.1)), "{first:?}: {all:?}");
    assert_eq!(server.made("first"), "1");

    let user = || std::fs::read_to_string(folder.join("user")).ok();
    poll_until("the template has the same user", 20, || user().filter(|user| *user == first.0));

    // The credentials stay valid after the agent's end, and end when they are revoked through it.
    assert_eq!(agent.terminate(), Some(0));
    agent = Agent::start(&folder, &config);
    agent.wait_for_port(port);
    let (user, lease, is_hit) = credentials(port, "");
    assert!(is_hit && user == first.0, "{user} is not {}", first.0);
    let revoke = json!({ "lease_id": lease, "sync": true }).to_string();
    assert_eq!(call(port, "PUT", "sys/leases/revoke", &[], revoke.as_bytes()).expect("an answer").status, 204);
    let second = credentials(port, "");
    assert!(!second.2 && second.0 != first.0);
    assert_eq!(own(port, "cache-clear", &json!({ "type": "lease", "value": second.1 })).status, 200);
    assert!(!credentials(port, "").2);

    // A token that was created through the agent has its own leases, which end with the token.
    let create = || call(port, "POST", "auth/token/create", &[], br#"{"ttl":"30m"}"#).expect("an answer");
    let (made, again) = (create(), create());
    assert_eq!((made.header("x-cache"), again.header("x-cache")), (Some("MISS"), Some("HIT")));
    assert_eq!(made.ok(), again.ok());
    let token = made.json()["auth"]["client_token"].as_str().expect("a token").to_string();
    assert!(!credentials(port, &token).2 && credentials(port, &token).2);
    let revoked = call(port, "POST", "auth/token/revoke-self", &[("X-Vault-Token", &token)], b"").expect("an answer");
    assert_eq!(revoked.status, 204);
    let refused = call(port, "GET", "database/creds/app", &[("X-Vault-Token", &token)], b"").expect("an answer");
    assert_eq!(refused.status, 403);
    assert_eq!(create().header("x-cache"), Some("MISS"));
}

/// Leases and tokens are revoked without the agent. The first refusal of the server must remove them from the cache.
#[test]
fn the_cache_drops_refused_leases_and_tokens() {
    needs!("postgresql");
    let server = Postgres::start();
    let mut cluster = Cluster::start_ready(1);
    give_accounts(&cluster, &server);
    let folder = cluster.folder.path().join("agent");
    let rules = r#"path "*" { capabilities = ["create", "read", "update", "sudo"] }
                   path "secret/denied" { capabilities = ["deny"] }"#;
    let sink = format!("\nsink \"file\" {{ config = {{ path = \"{}\" }} }}", folder.join("token").display());
    let method = create_approle(&cluster, &folder, rules) + &sink;
    let port = cluster.ports.next();
    let listener = format!(
        "cache {{ use_auto_auth_token = true }}\n\
         listener \"tcp\" {{\n address = \"127.0.0.1:{port}\"\n tls_disable = true\n}}"
    );
    let mut agent = Agent::start(&folder, &config(&cluster, &method, &listener));
    agent.wait_for_port(port);
    let revoke = |path: &str, body| cluster.active().http("PUT", path, &cluster.root, &body).ok();
    let ask = |method: &str, path: &str, token: &str, body: &Value| {
        let headers = [("X-Vault-Token", token)];
        let headers = if token.is_empty() { &headers[..0] } else { &headers[..] };
        let body = if body.is_null() { String::new() } else { body.to_string() };
        call(port, method, path, headers, body.as_bytes()).expect("an answer")
    };
    let cache = |answer: &HttpResponse| answer.header("x-cache").map(str::to_string);
    let (hit, miss) = (Some("HIT".to_string()), Some("MISS".to_string()));

    // A lease. An invalid renewal does not remove it from the cache.
    let (user, lease, _) = credentials(port, "");
    let wrong = ask("PUT", "sys/leases/renew", "", &json!({ "lease_id": lease, "increment": "soon" }));
    assert_eq!(wrong.status, 400, "{}", wrong.text());
    assert!(credentials(port, "").2);
    revoke("sys/leases/revoke", json!({ "lease_id": lease, "sync": true }));
    assert_eq!(ask("PUT", "sys/leases/renew", "", &json!({ "lease_id": lease })).status, 400);
    let (next, _, is_hit) = credentials(port, "");
    assert!(!is_hit && next != user, "{next}");

    // The token of a login. A path that its policies deny does not remove it from the cache.
    let read = |name: &str| std::fs::read_to_string(folder.join(name)).expect("a file");
    let login =
        || ask("POST", "auth/approle/login", "", &json!({ "role_id": read("role"), "secret_id": read("secret") }));
    let token = |answer: &HttpResponse| answer.ok()["auth"]["client_token"].as_str().expect("a token").to_string();
    let first = token(&login());
    assert_eq!(ask("GET", "secret/denied", &first, &Value::Null).status, 403);
    let second = login();
    assert_eq!((cache(&second), token(&second)), (hit.clone(), first.clone()));
    revoke("auth/token/revoke", json!({ "token": first }));
    assert_eq!(ask("GET", "secret/data/app", &first, &Value::Null).status, 403);
    let third = login();
    assert_eq!(cache(&third), miss);
    assert_ne!(token(&third), first);

    // The agent's own token, which a client gets only from the sink.
    let own = &poll_until("the sink", 20, || std::fs::read_to_string(folder.join("token")).ok());
    for endpoint in ["lookup-self", "/lookup-self", "%6cookup-self?a=b", "lookup", "renew-self"] {
        let method = if endpoint == "renew-self" { "POST" } else { "GET" };
        let shown = ask(method, &format!("auth/token/{endpoint}"), "", &Value::Null).ok().to_string();
        assert!(shown.contains("policies") && !shown.contains(own), "{endpoint}");
        let wrapped = call(port, method, &format!("auth/token/{endpoint}"), &[("X-Vault-Wrap-TTL", "60")], b"");
        assert_eq!(wrapped.expect("an answer").status, 400, "{endpoint}");
    }
    let create = || ask("POST", "auth/token/create", own, &json!({ "ttl": "30m" }));
    assert_eq!((cache(&create()), cache(&create())), (miss, hit));
    revoke("auth/token/revoke", json!({ "token": own }));
    assert_eq!(ask("GET", "secret/data/app", own, &Value::Null).status, 403);
    poll_until("the child token is not in the cache any more", 20, || (create().status == 403).then_some(()));
    poll_until("the agent has another token", 20, || {
        (ask("GET", "auth/token/lookup-self", "", &Value::Null).status == 200).then_some(())
    });
    assert_eq!(agent.terminate(), Some(0));
}

/// Answers each request, which has a body of four bytes, with `text`. Returns the requests.
fn answering(port: u16, text: String) -> Receiver<String> {
    let listener = TcpListener::bind(("127.0.0.1", port)).expect("a free port");
    let (heads, asked) = mpsc::channel();
    let streams = connections(listener);
    std::thread::spawn(move || {
        for mut stream in streams {
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                let mut byte = [0];
                // A connection that only tests the port sends no request.
                if stream.read_exact(&mut byte).is_err() {
                    break;
                }
                head.push(byte[0]);
            }
            let _ = stream.read_exact(&mut [0; 4]).and_then(|()| stream.write_all(text.as_bytes()));
            if !head.is_empty() && heads.send(String::from_utf8_lossy(&head).into_owned()).is_err() {
                return;
            }
        }
    });
    asked
}

#[test]
fn a_redirected_request_keeps_its_method_path_headers_and_body() {
    let (mut ports, folder) = (Ports::reserve(), tempfile::tempdir().expect("a folder"));
    let (standby, active, port) = (ports.next(), ports.next(), ports.next());
    let to = format!("Location: http://127.0.0.1:{active}/v1/a%20b?c=d%2Fe\r\n");
    let first = answering(standby, format!("HTTP/1.1 307 Temporary Redirect\r\n{to}Content-Length: 0\r\n\r\n"));
    let answer =
        "HTTP/1.1 418 Other\r\nX-Own: 1\r\nConnection: close, X-Not\r\nX-Not: 1\r\nContent-Length: 2\r\n\r\nhi";
    let second = answering(active, answer.to_string());
    let config = format!(
        "vault {{ address = \"http://127.0.0.1:{standby}\" }}\n\
         listener \"tcp\" {{\n address = \"127.0.0.1:{port}\"\n tls_disable = true\n}}"
    );
    let mut agent = Agent::start(folder.path(), &config);
    agent.wait_for_port(port);
    let headers = [("X-Vault-Token", "own"), ("Connection", "X-Hop"), ("X-Hop", "1"), ("X-Vault-Namespace", "team")];
    let answer = call(port, "PUT", "a%20b?c=d%2Fe", &headers, b"body").expect("an answer");
    assert_eq!(
        (answer.status_and_body(), answer.header("x-own"), answer.header("x-not")),
        ("418 hi".to_string(), Some("1"), None)
    );
    for asked in [first, second] {
        let head = asked.recv().expect("it was asked").to_ascii_lowercase();
        assert_contains_all(
            &head,
            &["put /v1/a%20b?c=d%2fe http/1.1\r\n", "x-vault-token: own\r\n", "x-vault-namespace: team\r\n"],
        );
        assert!(
            head.contains("content-length: 4\r\n") && !head.contains("x-hop") && !head.contains(&port.to_string()),
            "{head}"
        );
    }
}
