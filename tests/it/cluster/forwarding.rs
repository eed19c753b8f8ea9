//! Answers of standbys, sealed nodes and new nodes.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::json;

use crate::support::relay::Relay;
use crate::support::{Cluster, ExtraConfig, HttpResponse, Node, assert_contains_all, call, poll_until};

#[test]
fn standbys_forward_or_redirect() {
    let cluster = Cluster::start_ready(3);
    let (active, standby) = (cluster.active_index(), cluster.standby_index());
    assert!(cluster.put(standby, "app", "through a standby"));
    assert_eq!(cluster.read(standby, "app").as_deref(), Some("through a standby"));
    // Errors of the active node are forwarded unchanged.
    let node = &cluster.nodes[standby];
    assert_eq!(node.get("secret/data/none", &cluster.root).status, 404);
    assert_eq!(node.get("secret/data/app", "hvs.wrong").status, 403);
    assert_eq!(node.http("POST", "secret/data/app", &cluster.root, &json!({ "data": 1 })).status, 400);

    let headers = [("X-Vault-Token", cluster.root.as_str()), ("X-Vault-No-Request-Forwarding", "true")];
    let answer = call(node.api, "PUT", "secret/data/app?x=1", &headers, b"{\"data\":{\"value\":\"redirected\"}}")
        .expect("an answer");
    assert_eq!(answer.status, 307);
    let to = format!("{}/v1/secret/data/app?x=1", cluster.nodes[active].address());
    assert_eq!(answer.header("location"), Some(to.as_str()));
    assert_eq!(cluster.read(active, "app").as_deref(), Some("through a standby"), "the refused request had no effect");
    let at_the_active = call(cluster.nodes[active].api, "GET", "secret/data/app", &headers, b"").expect("an answer");
    assert_eq!(at_the_active.status, 200);
    // Each node answers these paths itself.
    for path in ["sys/health?standbyok", "sys/seal-status", "sys/leader", "sys/init"] {
        assert_eq!(call(node.api, "GET", path, &headers[1..], b"").expect("an answer").status, 200, "{path}");
    }
    let leader = node.get("sys/leader", "").json();
    assert_eq!(leader["leader_address"], cluster.nodes[active].address());
    assert_eq!(leader["is_self"], false);
    // Behaviour that HTTP requires.
    for method in ["POST", "PUT"] {
        let headers = [("Authorization", format!("Bearer {}", cluster.root)), ("Content-Type", "text/plain".into())];
        let headers: Vec<(&str, &str)> = headers.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let answer = call(node.api, method, "secret/data/app", &headers, b"{\"data\":{\"value\":\"bearer\"}}")
            .expect("an answer");
        assert_eq!(answer.status, 200);
        assert_eq!(answer.header("cache-control"), Some("no-store"));
    }
    let list = call(node.api, "LIST", "secret/metadata", &headers[..1], b"").expect("an answer");
    assert_eq!(list.json()["data"]["keys"], json!(["app"]));
    let elsewhere = call(node.api, "GET", "secret/data/app", &[headers[0], ("X-Vault-Namespace", "team")], b"");
    assert_eq!(elsewhere.expect("an answer").status, 404);
    for served in ["sys/internal/ui/mounts", "sys/mounts", "sys/ha-status"] {
        assert_eq!(node.get(served, &cluster.root).status, 200, "{served}");
    }
    // Monitoring reads the metrics of each node separately.
    let name = node.get("sys/seal-status", "").json()["cluster_name"].as_str().expect("a name").to_string();
    for (asked, active) in [(node, 0), (cluster.active(), 1)] {
        let figure = format!("vault_core_active{{cluster=\"{name}\"}} {active}\n");
        assert_contains_all(&asked.get("sys/metrics?format=prometheus", &cluster.root).text(), &[&figure]);
        assert_eq!(asked.get("sys/metrics?format=prometheus", "wrong").status, 403);
    }
}

/// The requests have a header that forbids forwarding. So a standby either answers a request itself, or redirects it to
/// the active node.
#[test]
fn standbys_answer_reads_themselves() {
    let cluster = Cluster::start_ready(2);
    let standby = &cluster.nodes[cluster.standby_index()];
    let ask = |token: &str, more: &[(&str, &str)], method: &str, path: &str, body: &serde_json::Value| {
        let own = [("X-Vault-Token", token), ("X-Vault-No-Request-Forwarding", "true")];
        let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
        call(standby.api, method, path, &[&own, more].concat(), &body).expect("an answer")
    };
    let root = cluster.root.as_str();
    let read = |token: &str, more: &[(&str, &str)]| ask(token, more, "GET", "secret/data/app", &json!(null));
    for value in ["first", "second"] {
        assert!(cluster.put(cluster.active_index(), "app", value));
        assert_eq!(read(root, &[]).json()["data"]["data"]["value"], value, "an acknowledged write is visible at once");
    }
    assert_eq!(ask(root, &[], "LIST", "secret/metadata", &json!(null)).json()["data"]["keys"], json!(["app"]));
    assert_eq!(ask(root, &[], "GET", "secret/data/none", &json!(null)).status, 404);

    assert_eq!(standby.http("POST", "sys/mounts/transit", root, &json!({"type": "transit"})).status, 204);
    let encrypt = |key: &str| ask(root, &[], "POST", &format!("transit/encrypt/{key}"), &json!({"plaintext": "YQ=="}));
    assert_eq!(encrypt("new").status, 307, "the request creates the key");
    assert_eq!(standby.http("POST", "transit/keys/new", root, &json!({})).status, 200);
    let ciphertext = encrypt("new").json()["data"]["ciphertext"].clone();
    let plain = ask(root, &[], "POST", "transit/decrypt/new", &json!({"ciphertext": ciphertext}));
    assert_eq!(plain.json()["data"]["plaintext"], "YQ==");

    // The active node must answer all other requests.
    assert_eq!(read("hvs.wrong", &[]).status, 307, "a refusal");
    assert_eq!(read(root, &[("X-Vault-Wrap-TTL", "60")]).status, 307, "a wrapping token");
    let once = standby.http("POST", "auth/token/create", root, &json!({"num_uses": 1, "policies": ["root"]})).json();
    let once = once["auth"]["client_token"].as_str().expect("a token").to_string();
    assert_eq!(read(&once, &[]).status, 307, "a use of a token");
    assert_eq!(standby.get("secret/data/app", &once).status, 200);
    assert_eq!(standby.get("secret/data/app", &once).status, 403, "it had one use");
}

/// A node that was suspended while the cluster was sealed still has its keys when it continues. It must not use them.
#[test]
fn a_standby_that_missed_a_seal_reveals_nothing() {
    let cluster = Cluster::start_ready(3);
    let standby = &cluster.nodes[cluster.standby_index()];
    assert!(cluster.put(cluster.active_index(), "app", "a secret"));
    assert_eq!(standby.get("secret/data/app", &cluster.root).status, 200);
    standby.pause();
    let sealed = cluster.active().http("PUT", "sys/seal", &cluster.root, &json!({}));
    assert_contains_all(&sealed.text(), &["not confirmed sealed yet"]);
    let mut stream = TcpStream::connect(("127.0.0.1", standby.api)).expect("the kernel takes it");
    let head = format!("Host: x\r\nConnection: close\r\nX-Vault-Token: {}", cluster.root);
    write!(stream, "GET /v1/secret/data/app HTTP/1.1\r\n{head}\r\n\r\n").expect("it is sent");
    standby.signal(Signal::CONT);
    let answer = std::io::read_to_string(stream).expect("an answer");
    assert!(answer.starts_with("HTTP/1.1 503") && !answer.contains("a secret"), "{answer}");
}

#[test]
fn every_node_knows_which_pages_may_use_the_api_and_shows_its_own_log() {
    let cluster = Cluster::start_ready(2);
    let (active, standby) = (&cluster.nodes[cluster.active_index()], &cluster.nodes[cluster.standby_index()]);
    pages_of_other_sites(&cluster, active, standby);
    followers_of_the_log(&cluster, standby);
}

fn pages_of_other_sites(cluster: &Cluster, active: &Node, standby: &Node) {
    let ask = |node: &Node, origin: &str| {
        call(node.api, "GET", "sys/seal-status", &[("Origin", origin)], b"").expect("an answer")
    };
    let allowed = |answer: &HttpResponse| answer.header("access-control-allow-origin").map(String::from);
    let page = "https://app.example";
    for node in [active, standby] {
        assert_eq!((ask(node, page).status, allowed(&ask(node, page))), (200, None));
    }
    let body = json!({ "allowed_origins": page });
    assert_eq!(standby.http("POST", "sys/config/cors", &cluster.root, &body).status, 204);
    for node in [active, standby] {
        poll_until("the node has applied it", 10, || allowed(&ask(node, page)));
        assert_eq!(allowed(&ask(node, page)).as_deref(), Some(page));
        assert_eq!(ask(node, "https://other.example").status, 403);
        // Other clients get no additional headers.
        assert_eq!(node.get("sys/seal-status", "").header("vary"), None);
        let headers = [("Origin", page), ("Access-Control-Request-Method", "LIST")];
        let preflight = call(node.api, "OPTIONS", "secret/metadata", &headers, b"").expect("an answer");
        assert_eq!((preflight.status, allowed(&preflight).as_deref()), (200, Some(page)));
    }
    // A forwarded answer has the headers too, and only once.
    let headers = [("Origin", page), ("X-Vault-Token", &cluster.root)];
    let forwarded = call(standby.api, "GET", "sys/mounts", &headers, b"").expect("an answer");
    let count = forwarded.headers.iter().filter(|(name, _)| name == "access-control-allow-origin").count();
    assert_eq!((forwarded.status, count), (200, 1));
    assert_eq!(active.http("DELETE", "sys/config/cors", &cluster.root, &json!(null)).status, 204);
    for node in [active, standby] {
        poll_until("the node has applied it", 10, || (ask(node, "https://other.example").status == 200).then_some(()));
    }
}

fn followers_of_the_log(cluster: &Cluster, node: &Node) {
    let follow = |query: &str| {
        poll_until("another token is allowed", 10, || {
            let mut stream = TcpStream::connect(("127.0.0.1", node.api)).expect("a connection");
            let headers = format!("Host: x\r\nConnection: close\r\nX-Vault-Token: {}", cluster.root);
            write!(stream, "GET /v1/sys/monitor?{query} HTTP/1.1\r\n{headers}\r\n\r\n").expect("it is sent");
            stream.set_read_timeout(Some(Duration::from_secs(20))).expect("a timeout");
            let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
            let head: Vec<String> = lines.by_ref().take_while(|line| !line.is_empty()).collect();
            head.first().is_some_and(|line| line.contains(" 200 ")).then_some(lines)
        })
    };
    // A closed connection uses no place, even if the log has no new lines to send to it.
    for _ in 0..50 {
        drop(follow("log_level=error"));
    }
    let mut debug = follow("log_level=debug&log_format=json");
    let info = follow("");
    node.get("sys/mounts", &cluster.root);
    assert!(debug.any(|line| line.contains("\"@message\":\"request\"")));
    assert!(!node.log().contains("[DEBUG]"), "the server's own log level does not change");
    // A seal ends the stream.
    assert_eq!(node.http("PUT", "sys/seal?scope=node", &cluster.root, &json!(null)).status, 204);
    let rest: Vec<String> = info.collect();
    assert!(rest.iter().any(|line| line.contains("[INFO]") || line.contains("[WARN]")), "{rest:?}");
    assert_eq!(rest.last().map(String::as_str), Some(""), "the stream ends correctly: {rest:?}");
    assert!(!rest.join("").contains(&cluster.root));
}

#[test]
fn a_follower_of_the_log_gets_no_line_after_its_policy_is_deleted() {
    let cluster = Cluster::start_ready(1);
    let node = cluster.active();
    let post = |path: &str, body| node.http("POST", path, &cluster.root, &body).ok();
    post("sys/policies/acl/log", json!({ "policy": r#"path "sys/monitor" { capabilities = ["read", "sudo"] }"# }));
    let token = post("auth/token/create", json!({ "policies": ["log"] }))["auth"]["client_token"].take();
    let mut stream = TcpStream::connect(("127.0.0.1", node.api)).expect("a connection");
    let headers = format!("Host: x\r\nConnection: close\r\nX-Vault-Token: {}", token.as_str().expect("a token"));
    write!(stream, "GET /v1/sys/monitor HTTP/1.1\r\n{headers}\r\n\r\n").expect("it is sent");
    stream.set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout");
    let mut lines = BufReader::new(stream).lines().map(|line| line.expect("the stream ends in time"));
    assert!(lines.next().is_some_and(|line| line.contains(" 200 ")));
    post("sys/remount", json!({ "from": "secret", "to": "early-path" }));
    assert!(lines.any(|line| line.contains("early-path")));
    node.http("DELETE", "sys/policies/acl/log", &cluster.root, &json!(null)).ok();
    post("sys/remount", json!({ "from": "early-path", "to": "late-path" }));
    assert_eq!(lines.find(|line| line.contains("late-path")), None);
}

#[test]
fn health_has_a_code_for_every_state() {
    let mut cluster = Cluster::start(3, &ExtraConfig::default());
    let health = |cluster: &Cluster, node: usize, query: &str| {
        let get = cluster.nodes[node].get(&format!("sys/health{query}"), "");
        let head = cluster.nodes[node].http("HEAD", &format!("sys/health{query}"), "", &json!(null));
        assert_eq!(get.status, head.status);
        assert!(head.body.is_empty());
        assert_eq!(get.text().trim_end().lines().count(), 1, "{}", get.text());
        get.status
    };
    // During a change of the state, two requests may get different answers.
    let becomes = |cluster: &Cluster, node: usize, status: u16| {
        (cluster.nodes[node].get("sys/health", "").status == status).then_some(())
    };
    assert_eq!((health(&cluster, 0, ""), health(&cluster, 0, "?uninitcode=244")), (501, 244));
    cluster.init(1, 1);
    poll_until("sealed", 10, || becomes(&cluster, 0, 503));
    assert_eq!(health(&cluster, 0, "?sealedcode=298&uninitcode=244"), 298);
    cluster.unseal_all();
    cluster.wait_for_voters(3);
    let (active, standby) = (cluster.active_index(), cluster.standby_index());
    assert_eq!((health(&cluster, active, ""), health(&cluster, active, "?activecode=299")), (200, 299));
    assert_eq!((health(&cluster, standby, ""), health(&cluster, standby, "?standbyok=true")), (429, 200));
    assert_eq!(health(&cluster, standby, "?standbycode=288&perfstandbyok=true"), 288);
    assert_eq!(health(&cluster, standby, "?standbycode=nonsense"), 400);
    let body = cluster.nodes[active].get("sys/health", "").json();
    assert_eq!(
        (&body["cluster_name"], &body["initialized"], &body["standby"]),
        (&json!("vault-prod"), &json!(true), &json!(false))
    );
    let version = body["version"].as_str().unwrap_or_default();
    assert!(version.starts_with("2.") && !version.contains("ent"), "{version}");
    // Without a quorum, no node is active.
    for node in 0..3 {
        if node != standby {
            cluster.nodes[node].kill();
        }
    }
    poll_until("a standby without a leader says so", 10, || becomes(&cluster, standby, 474));
    assert_eq!(health(&cluster, standby, "?haunhealthycode=285"), 285);
    let answer = cluster.nodes[standby].get("sys/mounts", &cluster.root);
    assert_eq!(answer.status, 503, "{}", answer.text());
    assert!(answer.header("retry-after").is_some(), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn distant_nodes_know_each_others_addresses() {
    let (mut cluster, mut relays) = (Cluster::prepare(2, &ExtraConfig::default()), Vec::new());
    for node in &mut cluster.nodes {
        let relay = Relay::start_with_latency(Duration::from_millis(110)).await;
        relay.set_target(format!("127.0.0.1:{}", node.cluster));
        let [direct, relayed] = [node.cluster, relay.port].map(|port| format!("\"https://127.0.0.1:{port}\""));
        let config = std::fs::read_to_string(node.config_path()).expect("the configuration");
        assert!(config.contains(&direct), "{config}");
        std::fs::write(node.config_path(), config.replace(&direct, &relayed)).expect("the configuration");
        node.start();
        relays.push(relay);
    }
    cluster.init(1, 1);
    cluster.unseal_all();
    poll_until("both nodes name the active one", 60, || {
        let address = cluster.active().address();
        cluster.nodes.iter().all(|node| node.get("sys/leader", "").ok()["leader_address"] == address).then_some(())
    });
    poll_until("the active node lists both addresses", 60, || {
        let status = cluster.active().get("sys/ha-status", &cluster.root).text();
        cluster.nodes.iter().all(|node| status.contains(&node.address())).then_some(())
    });
}
