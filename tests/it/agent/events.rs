//! The programs that follow events: our agent, proxy and CLI, and Vault's.

use std::fs::File;
use std::path::Path;
use std::process::Command;

use rustix::process::Signal;
use serde_json::json;

use crate::support::agent::{Agent, create_approle};
use crate::support::events::Subscriber;
use crate::support::http::send_raw;
use crate::support::process::{Running, wait_for_text};
use crate::support::programs::find_program;
use crate::support::{Cluster, HttpResponse, call, poll_until, tested_program};

const RULES: &str = r#"path "sys/events/subscribe/kv*" { capabilities = ["read"] }
    path "secret/*" { capabilities = ["read", "list", "subscribe"] subscribe_event_types = ["kv*"] }"#;

const VALUE: &str = r#"{{ with secret \"secret/data/app\" }}{{ .Data.data.value }}{{ end }}"#;

/// Returns a configuration for an agent in `folder` that asks the node `node`.
fn config(cluster: &Cluster, node: usize, folder: &Path, stanzas: &str) -> String {
    let (method, address) = (create_approle(cluster, folder, RULES), cluster.nodes[node].address());
    format!("vault {{ address = \"{address}\" }}\nauto_auth {{ {method} }}\n{stanzas}")
}

fn proxy_stanzas(port: u16) -> String {
    format!(
        "cache {{ cache_static_secrets = true }}\napi_proxy {{ use_auto_auth_token = true }}\n\
         listener \"tcp\" {{\n address = \"127.0.0.1:{port}\"\n tls_disable = true\n}}"
    )
}

/// Waits until a proxy answers with this value from its cache.
#[track_caller]
fn wait_for_hit(port: u16, headers: &[(&str, &str)], value: &str) {
    let is_hit = |it: &HttpResponse| it.header("x-cache") == Some("HIT") && it.json()["data"]["data"]["value"] == value;
    poll_until(&format!("the proxy has cached {value:?}"), 60, || {
        call(port, "GET", "secret/data/app", headers, b"").ok().filter(is_hit)
    });
}

#[test]
fn files_and_programs_follow_a_change_without_polling() {
    let cluster = Cluster::start_ready(1);
    assert!(cluster.put(0, "app", "one"));
    let (files, program) = (cluster.folder.path().join("files"), cluster.folder.path().join("program"));
    let list = r#"{{ range secrets \"secret/metadata/\" }}{{ . }},{{ end }}"#;
    let templates = format!("template {{\n contents = \"{VALUE}/{list}\"\n destination = \"out\"\n}}");
    let exec = format!(
        "env_template \"V\" {{ contents = \"{VALUE}\" }}\nexec {{ command = [\"sh\", \"-c\", \"echo $V >>out; exec sleep 99\"] }}"
    );
    let base = config(&cluster, 0, &files, "template_config { instant_updates = true }\n");
    let mut agents =
        [Agent::start(&files, &format!("{base}{templates}")), Agent::start(&program, &format!("{base}{exec}"))];
    wait_for_text(&files.join("out"), "one/app,");
    wait_for_text(&program.join("out"), "one\n");
    assert!(cluster.put(0, "app", "two") && cluster.put(0, "new", "v"));
    wait_for_text(&files.join("out"), "two/app,new,");
    wait_for_text(&program.join("out"), "two\n");
    assert_eq!(agents.each_mut().map(Agent::terminate), [Some(0); 2]);
    assert_eq!(std::fs::read_to_string(program.join("out")).expect("a file"), "one\ntwo\n");
}

#[test]
fn sighup_renders_all_templates_again() {
    let cluster = Cluster::start_ready(1);
    assert!(cluster.put(0, "app", "one"));
    let folder = cluster.folder.path().join("agent");
    let template = format!("template {{\n contents = \"{VALUE}\"\n destination = \"out\"\n}}");
    let agent = Agent::start(&folder, &config(&cluster, 0, &folder, &template));
    wait_for_text(&folder.join("out"), "one");
    assert!(cluster.put(0, "app", "two"));
    agent.signal(Signal::HUP);
    wait_for_text(&folder.join("out"), "two");
}

#[test]
fn the_proxy_forgets_a_changed_secret_a_revoked_token_and_a_silent_server() {
    let mut cluster = Cluster::start_ready(1);
    assert!(cluster.put(0, "app", "one"));
    let (folder, port) = (cluster.folder.path().join("proxy"), cluster.ports.next());
    let mut proxy = Agent::start(&folder, &config(&cluster, 0, &folder, &proxy_stanzas(port)));
    proxy.wait_for_port(port);
    let post = |path: &str, body| cluster.active().http("POST", path, &cluster.root, &body).ok();
    let [reader, stranger] = ["agent", "default"].map(|policy| {
        let created = post("auth/token/create", json!({ "policies": [policy] }));
        created["auth"]["client_token"].as_str().expect("a token").to_string()
    });
    let status =
        |token: &str| call(port, "GET", "secret/data/app", &[("X-Vault-Token", token)], b"").expect("an answer").status;
    wait_for_hit(port, &[("X-Vault-Token", &reader)], "one");
    assert_eq!(status(&stranger), 403);
    assert!(cluster.put(0, "app", "two"));
    wait_for_hit(port, &[("X-Vault-Token", &reader)], "two");

    post("auth/token/revoke", json!({ "token": reader }));
    poll_until("the revoked token is refused", 20, || (status(&reader) == 403).then_some(()));

    wait_for_hit(port, &[], "two");
    let clear = "POST /proxy/v1/cache-clear HTTP/1.0\r\nContent-Length: 14\r\n\r\n{\"type\":\"all\"}";
    assert_eq!(send_raw(port, clear.as_bytes()).expect("an answer").status, 200);
    assert_eq!(call(port, "GET", "secret/data/app", &[], b"").expect("an answer").header("x-cache"), Some("MISS"));

    wait_for_hit(port, &[], "two");
    cluster.nodes[0].kill();
    poll_until("the outage shows", 60, || {
        call(port, "GET", "secret/data/app", &[], b"").ok().filter(|it| it.status >= 500)
    });
}

#[test]
fn a_forwarded_subscription_does_not_delay_the_stop() {
    let mut cluster = Cluster::start_ready(1);
    let (folder, port) = (cluster.folder.path().join("proxy"), cluster.ports.next());
    let mut proxy = Agent::start(&folder, &config(&cluster, 0, &folder, &proxy_stanzas(port)));
    proxy.wait_for_port(port);
    let refused = call(port, "GET", "sys/events/subscribe/*", &[("Upgrade", "websocket")], b"").expect("an answer");
    assert!(refused.status == 400 && refused.text().contains("WebSocket"), "{}", refused.text());
    let mut subscriber = Subscriber::open(port, &cluster.root, "*");
    assert!(cluster.put(0, "app", "one"));
    assert_eq!(subscriber.next_change(), "kv-v2/data-write secret/data/app");
    assert_eq!(proxy.terminate(), Some(0));
    assert!(!proxy.log().contains("unanswered requests"));
}

#[test]
fn the_clients_of_vault_and_ours_follow_a_failover() {
    let Some(vault) = find_program("vault") else { return };
    let mut cluster = Cluster::start_ready_quick(3);
    let (leader, standby) = (cluster.active_index(), cluster.standby_index());
    assert!(cluster.put(leader, "app", "one"));
    let (folder, ports) = (cluster.folder.path().join("clients"), [cluster.ports.next(), cluster.ports.next()]);
    let base = config(&cluster, standby, &folder, "");
    let start = |name: &str, program: &Path, words: &str, token: &str| {
        let output = File::create(folder.join(name)).expect("a file");
        let mut command = Command::new(program);
        command.args(words.split(' ')).current_dir(&folder).env_clear().env("HOME", &folder).env("VAULT_TOKEN", token);
        command.env("VAULT_ADDR", cluster.nodes[standby].address()).stdout(output.try_clone().expect("a file"));
        Running(command.stderr(output).spawn().expect("it starts"))
    };
    let mut running = Vec::new();
    for (name, program, port) in [("vault", vault, ports[0]), ("ours", tested_program(), ports[1])] {
        std::fs::write(folder.join(format!("{name}.hcl")), format!("{base}{}", proxy_stanzas(port))).expect("a file");
        running.push(start(&format!("{name}.log"), &program, &format!("proxy -config={name}.hcl"), ""));
        running.push(start(name, &program, "events subscribe kv-v2/data-write", &cluster.root));
    }
    poll_until("four subscriptions", 60, || {
        let metrics = cluster.nodes[standby].get("sys/metrics?format=prometheus", &cluster.root).text();
        metrics.lines().any(|line| line.starts_with("vault_events_subscriptions") && line.ends_with(" 4")).then_some(())
    });
    ports.into_iter().for_each(|port| wait_for_hit(port, &[], "one"));

    for value in ["two", "three"] {
        poll_until("a write succeeds", 60, || {
            (cluster.put(standby, "app", value) && cluster.put(standby, value, "v")).then_some(())
        });
        for (name, port) in ["vault", "ours"].into_iter().zip(ports) {
            wait_for_text(&folder.join(name), &format!("secret/data/{value}"));
            wait_for_hit(port, &[], value);
        }
        cluster.nodes[leader].kill();
    }
}
