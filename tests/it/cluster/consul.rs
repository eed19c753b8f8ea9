//! `service_registration "consul"` with a real Consul agent, as clients see it in Consul's DNS.

use std::fs::File;
use std::net::UdpSocket;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::ports::Ports;
use crate::support::tls::TestCa;
use crate::support::{Cluster, ExtraConfig, Node, assert_contains_all, call, find_program, poll_until};

const TOKEN: &str = "consul-token";

/// An agent that keeps its data in memory.
struct Consul {
    program: PathBuf,
    child: Option<Child>,
    http: u16,
    https: u16,
    dns: u16,
    ca: PathBuf,
    folder: TempDir,
    ports: Ports,
}

impl Drop for Consul {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!("---- consul ----\n{}", std::fs::read_to_string(self.file("log")).unwrap_or_default());
        }
    }
}

impl Consul {
    /// `policy` applies to clients without [`TOKEN`]. Returns `None` if the program is missing.
    fn start(policy: &str) -> Option<Consul> {
        let program = find_program("consul")?;
        let (mut ports, folder) = (Ports::reserve(), tempfile::tempdir().expect("a folder"));
        let [http, https, dns, server, serf] = [(); 5].map(|()| ports.next());
        let ca = TestCa::new("Consul CA").write_files(folder.path(), "consul");
        let mut consul = Consul { program, child: None, http, https, dns, ca, folder, ports };
        let config = json!({
            "node_name": "agent", "bind_addr": "127.0.0.1", "log_level": "info", "disable_update_check": true,
            "connect": { "enabled": false },
            "addresses": { "http": format!("127.0.0.1 unix://{}", consul.file("socket")) },
            "ports": { "http": http, "https": https, "dns": dns, "server": server, "serf_lan": serf, "serf_wan": -1, "grpc": -1 },
            "cert_file": consul.file("vault.crt"), "key_file": consul.file("vault.key"),
            "primary_datacenter": "dc1",
            "acl": { "enabled": true, "default_policy": policy, "tokens": { "master": TOKEN, "agent": TOKEN } },
        });
        std::fs::write(consul.file("consul.json"), config.to_string()).expect("a file");
        consul.run();
        Some(consul)
    }

    fn file(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    fn run(&mut self) {
        let log = File::create(self.file("log")).expect("a file");
        let mut command = Command::new(&self.program);
        command.args(["agent", "-dev", "-config-file", &self.file("consul.json")]).env_clear().stdin(Stdio::null());
        self.child = Some(command.stdout(log.try_clone().expect("a file")).stderr(log).spawn().expect("Consul starts"));
        poll_until("Consul knows its token", 60, || self.read("acl/token/self").get("AccessorID").map(drop));
    }

    fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(self.child.as_ref().expect("it runs")), signal).expect("the process is there");
    }

    fn read(&self, path: &str) -> Value {
        call(self.http, "GET", path, &[("X-Consul-Token", TOKEN)], b"").map(|answer| answer.json()).unwrap_or_default()
    }

    /// Returns the ports in the SRV records of a name, which distinguish the nodes.
    fn resolve(&self, name: &str) -> Option<Vec<u16>> {
        let mut query = vec![0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];
        for label in name.split('.') {
            query.push(u8::try_from(label.len()).expect("a short label"));
            query.extend(label.bytes());
        }
        query.extend([0, 0, 33, 0, 1]);
        let (socket, mut answer) = (UdpSocket::bind("127.0.0.1:0").expect("a socket"), [0; 1024]);
        socket.set_read_timeout(Some(Duration::from_secs(1))).expect("a timeout");
        socket.send_to(&query, ("127.0.0.1", self.dns)).ok()?;
        socket.recv(&mut answer).ok()?;
        let number = |at: usize| u16::from_be_bytes([answer[at], answer[at + 1]]);
        let (mut at, mut ports) = (query.len(), Vec::new());
        // Each record has a pointer to the name, type, class, TTL and length, and then priority, weight and port.
        for _ in 0..number(6) {
            assert_eq!(answer[at] & 0xc0, 0xc0, "the name is compressed");
            ports.push(number(at + 16));
            at += 12 + usize::from(number(at + 10));
        }
        ports.sort_unstable();
        Some(ports)
    }

    /// Waits until the DNS names the node that is active at that time, and all others of `serving` as standbys.
    #[track_caller]
    fn wait_for_roles(&self, cluster: &Cluster, serving: &[usize]) -> usize {
        poll_until("the DNS has the present roles", 60, || {
            let active = *serving.iter().find(|node| cluster.nodes[**node].health() == 200)?;
            let others = serving.iter().filter(|node| **node != active);
            let mut standbys: Vec<u16> = others.map(|node| cluster.nodes[*node].api).collect();
            standbys.sort_unstable();
            let is_current = self.resolve("active.vault.service.consul")? == [cluster.nodes[active].api]
                && self.resolve("standby.vault.service.consul")? == standbys;
            is_current.then_some(active)
        })
    }

    fn start_cluster(&self, more: &str) -> Cluster {
        let top = format!("service_registration \"consul\" {{ address = \"127.0.0.1:{}\" }}\n{more}", self.http);
        Cluster::start_ready_with(3, &ExtraConfig { top, ..ExtraConfig::default() })
    }
}

const ALL: [usize; 3] = [0, 1, 2];

fn all_but(node: usize) -> Vec<usize> {
    ALL.into_iter().filter(|other| *other != node).collect()
}

#[test]
fn the_active_name_follows_a_failover_a_seal_and_a_stop() {
    let Some(consul) = Consul::start("allow") else { return };
    let mut cluster = consul.start_cluster("shutdown_delay = \"10m\"");

    let killed = consul.wait_for_roles(&cluster, &ALL);
    cluster.nodes[killed].kill();
    consul.wait_for_roles(&cluster, &all_but(killed));
    cluster.nodes[killed].start();
    cluster.unseal(&cluster.nodes[killed]);

    let active = consul.wait_for_roles(&cluster, &ALL);
    cluster.nodes[active].http("PUT", "sys/seal", &cluster.root, &json!({})).ok();
    poll_until("the DNS has no node of the sealed cluster", 60, || {
        let is_empty = |name| consul.resolve(name).is_some_and(|ports| ports.is_empty());
        (is_empty("active.vault.service.consul") && is_empty("vault.service.consul")).then_some(())
    });
    cluster.unseal_all();

    let stopping = consul.wait_for_roles(&cluster, &ALL);
    let id = format!("vault:127.0.0.1:{}", cluster.nodes[stopping].api);
    cluster.nodes[stopping].signal(Signal::TERM);
    consul.wait_for_roles(&cluster, &all_but(stopping));
    assert_eq!(consul.read("agent/checks")[format!("{id}:vault-sealed-check")]["Output"], "Vault Stopping");
    cluster.nodes[stopping].get("sys/mounts", &cluster.root).ok();
    // A second signal ends the delay.
    cluster.nodes[stopping].terminate();
    let services = consul.read("agent/services");
    assert!(services.get(&id).is_none() && services.as_object().expect("services").len() == 2, "{services}");
}

#[test]
fn an_outage_of_consul_delays_no_request() {
    let Some(mut consul) = Consul::start("allow") else { return };
    let cluster = consul.start_cluster("");
    let before = consul.wait_for_roles(&cluster, &ALL);

    // A frozen agent accepts connections and never answers, so a request that waited for it would take five seconds.
    consul.signal(Signal::STOP);
    let mut slowest = Duration::ZERO;
    poll_until("all nodes have given up a request to Consul", 60, || {
        for node in &cluster.nodes {
            let began = Instant::now();
            node.http("POST", "secret/data/app", &cluster.root, &json!({ "data": { "a": "b" } })).ok();
            slowest = slowest.max(began.elapsed());
        }
        cluster.nodes.iter().all(|node| node.log().contains("will retry: no answer within")).then_some(())
    });
    eprintln!("the slowest write took {slowest:?}");
    assert!(slowest < Duration::from_secs(4));
    cluster.nodes[before].http("PUT", "sys/step-down", &cluster.root, &json!({})).ok();
    poll_until("another node is active", 60, || (cluster.active_index() != before).then_some(()));
    consul.signal(Signal::CONT);
    consul.wait_for_roles(&cluster, &ALL);

    // The new agent has forgotten all services.
    consul.kill();
    consul.run();
    consul.wait_for_roles(&cluster, &ALL);
}

#[test]
fn the_settings_and_variables_of_consul_apply() {
    let Some(mut consul) = Consul::start("deny") else { return };
    let (https, socket, token_file) = (consul.https, consul.file("socket"), consul.file("token"));
    let over_tls = format!(
        r#"address = "https://127.0.0.1:{https}"
           tls_ca_file = "{}"
           token = "{TOKEN}"
           service = "secrets"
           service_tags = "B, a"
           service_meta = "{{\"team\": \"ops\"}}"
           service_address = """#,
        consul.ca.display()
    );
    let variables = [("CONSUL_HTTP_ADDR", format!("unix://{socket}")), ("CONSUL_HTTP_TOKEN_FILE", token_file.clone())];
    std::fs::write(&token_file, "wrong").expect("a file");
    let [first, second] = [("tls", over_tls), ("socket", String::new())].map(|(name, keys)| {
        let mut dev = Node::new(
            name,
            consul.folder.path().join(format!("{name}-node")),
            consul.ports.next(),
            consul.ports.next(),
        );
        dev.environment = variables.iter().map(|(name, value)| (name.to_string(), value.clone())).collect();
        std::fs::write(dev.config_path(), format!("service_registration \"consul\" {{\n{keys}\n}}")).expect("a file");
        dev.spawn(&["-dev", "-config=vault.hcl", &format!("-dev-listen-address=127.0.0.1:{}", dev.api)]);
        dev
    });
    let wait_for = |id: String, tags: Value| {
        poll_until(&id, 60, || Some(consul.read("agent/services")[&id].take()).filter(|found| found["Tags"] == tags))
    };
    let service = wait_for(format!("secrets:127.0.0.1:{}", first.api), json!(["B", "a", "active", "initialized"]));
    assert_eq!(service["Meta"], json!({ "external-source": "vault", "team": "ops" }));
    assert_eq!(service["Address"], "");

    poll_until("the log names the refusal", 60, || second.log().contains("have service:write").then_some(()));
    std::fs::write(&token_file, format!("{TOKEN}\n")).expect("a file");
    let service = wait_for(format!("vault:127.0.0.1:{}", second.api), json!(["active", "initialized"]));
    assert_eq!((&service["Address"], &service["Port"]), (&json!("127.0.0.1"), &json!(second.api)));
    assert!(!first.log().contains(TOKEN) && !second.log().contains(TOKEN));
}

#[test]
fn diagnose_names_a_silent_agent_and_keys_without_an_effect() {
    let mut ports = Ports::reserve();
    let top = format!(
        "service_registration \"consul\" {{ address = \"127.0.0.1:{}\" }}\nraw_storage_endpoint = true",
        ports.next()
    );
    let cluster = Cluster::prepare(1, &ExtraConfig { top, ..ExtraConfig::default() });
    let line = format!("operator diagnose -skip=disk -config={}", cluster.nodes[0].config_path().display());
    let (_, report) = cluster.run_own_cli(0, &line);
    assert_contains_all(&report, &["the Consul agent at http://127.0.0.1:", "cannot be used", "sys/raw is not served"]);
}
