//! Clients without retries notice neither a rolling restart nor, if they read, the death of the leader. A load
//! balancer keeps them away from nodes that a firewall has cut off.

use std::process::{Child, Command};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::json;

use crate::support::cluster::kv2_mount_body;
use crate::support::network::BlockedPort;
use crate::support::{Cluster, ExtraConfig, assert_contains_all, call, poll_until, programs};

/// Port, method and path of the request that a client repeats.
type ClientRequest = (u16, &'static str, &'static str);

/// Runs `steps` while clients repeat their requests, and checks that none fails. The argument of `steps` waits until
/// each client has got further answers.
fn assert_no_request_fails(token: &str, requests: &[ClientRequest], steps: impl FnOnce(&dyn Fn())) {
    let counts: Vec<_> = requests.iter().map(|_| AtomicUsize::new(0)).collect();
    let wait_for_answers = || {
        for count in &counts {
            let wanted = count.load(Ordering::Relaxed) + 5;
            poll_until("a client gets answers", 60, || (count.load(Ordering::Relaxed) >= wanted).then_some(()));
        }
    };
    let failures: Vec<String> = std::thread::scope(|scope| {
        let (mut running, mut clients) = (Vec::new(), Vec::new());
        for (&(port, method, path), count) in requests.iter().zip(&counts) {
            // A client ends with its sender, and so also after a panic in the steps.
            let (sender, receiver) = channel::<()>();
            running.push(sender);
            clients.push(scope.spawn(move || {
                let body = if method == "GET" { "" } else { r#"{"data":{"a":"b"}}"# };
                let mut failures = Vec::new();
                while receiver.recv_timeout(CLIENT_PAUSE) == Err(RecvTimeoutError::Timeout) {
                    match call(port, method, path, &[("X-Vault-Token", token)], body.as_bytes()) {
                        Ok(answer) if answer.status == 200 => {}
                        other => failures.push(format!("{method} {path}: {:?}", other.map(|it| it.status_and_body()))),
                    }
                    count.fetch_add(1, Ordering::Relaxed);
                }
                failures
            }));
        }
        wait_for_answers();
        steps(&wait_for_answers);
        wait_for_answers();
        drop(running);
        clients.into_iter().flat_map(|client| client.join().expect("no panic")).collect()
    });
    assert!(failures.is_empty(), "of {counts:?} requests, these failed: {failures:#?}");
}

/// Leaves processor time and ports for other tests.
const CLIENT_PAUSE: Duration = Duration::from_millis(2);

#[test]
fn no_read_at_a_standby_fails_when_the_leader_dies() {
    let mut cluster = Cluster::prepare(3, &ExtraConfig::default());
    for node in &mut cluster.nodes {
        // The default timeouts are longer than those of other tests.
        let config = std::fs::read_to_string(node.config_path()).expect("a file");
        std::fs::write(node.config_path(), config.replace("performance_multiplier = 3", "")).expect("a file");
        node.start();
    }
    cluster.init(1, 1);
    cluster.unseal_all();
    cluster.wait_for_voters(3);
    let (leader, root) = (cluster.active_index(), cluster.root.clone());
    let post = |path: &str, body| cluster.nodes[leader].http("POST", path, &root, &body).ok();
    post("sys/mounts/secret", kv2_mount_body());
    post("sys/quotas/rate-limit/one", json!({ "path": "secret/data/limited", "rate": 1_000_000 }));
    let secrets = ["secret/data/app", "secret/data/limited", "cubbyhole/app"];
    for path in secrets {
        post(path, json!({ "data": { "a": "b" } }));
    }
    // Only the active node serves the first of these, and only the standby itself the second.
    let paths = [&secrets[..], &["sys/mounts", "sys/config/state/sanitized"]].concat();
    let ports = [1, 2].map(|offset| cluster.nodes[(leader + offset) % 3].api);
    let requests: Vec<_> = paths.iter().flat_map(|path| ports.map(|port| (port, "GET", *path))).collect();
    assert_no_request_fails(&root, &requests, |_| cluster.nodes[leader].kill());
}

/// An HAProxy in front of all nodes, with the manual's check. It keeps its connections to them open, and repeats no request.
struct LoadBalancer {
    process: Child,
    port: u16,
}

impl LoadBalancer {
    fn start(cluster: &mut Cluster) -> LoadBalancer {
        let port = cluster.ports.next();
        let servers: Vec<_> =
            cluster.nodes.iter().map(|node| format!("server {} 127.0.0.1:{}", node.name, node.api)).collect();
        let manual = std::fs::read_to_string(crate::support::root().join("docs/operations/health-checks.md"));
        let manual = manual.expect("the manual");
        let line = manual.lines().find(|line| line.contains("default-server check")).expect("the check of the manual");
        let (check, _) = line.split_once(" ssl ").expect("its TLS settings");
        let config = format!("{HAPROXY_CONFIG}{check}\nbind 127.0.0.1:{port}\n{}\n", servers.join("\n"));
        let file = cluster.folder.path().join("haproxy.cfg");
        std::fs::write(&file, config).expect("a file");
        let mut command = Command::new(programs::find("haproxy").expect("it is installed"));
        LoadBalancer { process: command.args(["-db", "-f"]).arg(file).spawn().expect("it starts"), port }
    }

    /// Waits until the statistics of a server have these values.
    fn wait_for(&self, server: &str, wanted: &[(&str, &str)]) {
        poll_until(&format!("HAProxy reports {wanted:?} for {server}"), 30, || {
            let table = call(self.port, "GET", "statistics;csv", &[], b"").ok()?.text();
            let row = table.lines().find(|row| row.split(',').nth(1) == Some(server))?;
            let values: Vec<_> = table.lines().next()?.split(',').zip(row.split(',')).collect();
            wanted.iter().all(|pair| values.contains(pair)).then_some(())
        });
    }
}

impl Drop for LoadBalancer {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

const HAPROXY_CONFIG: &str = "
global
maxconn 100
listen vault
mode http
balance roundrobin
retries 0
retry-on none
http-reuse always
timeout connect 30s
timeout check 30s
timeout client 60s
timeout server 60s
stats uri /v1/statistics
option httpchk GET /v1/sys/health?standbyok=true
";

#[test]
fn a_rolling_restart_behind_haproxy_fails_no_request() {
    needs!("haproxy");
    // A second signal ends the delay, so that the test does not depend on the speed of the machine.
    let config = ExtraConfig { top: "shutdown_delay = \"10m\"".into(), ..ExtraConfig::default() };
    let mut cluster = Cluster::start_ready_with(3, &config);
    let (leader, root) = (cluster.active_index(), cluster.root.clone());
    assert!(cluster.put(leader, "app", "a secret"));
    let balancer = LoadBalancer::start(&mut cluster);
    balancer.wait_for("vault-1", &[("status", "UP")]);
    let requests =
        [("GET", "secret/data/app"), ("GET", "sys/mounts"), ("POST", "secret/data/a"), ("POST", "secret/data/b")];
    assert_no_request_fails(&root, &requests.map(|(method, path)| (balancer.port, method, path)), |wait_for_answers| {
        // The leader stops first, so its successor stops as a leader too.
        for index in (0..3).map(|offset| (leader + offset) % 3) {
            let node = &mut cluster.nodes[index];
            node.signal(Signal::TERM);
            balancer.wait_for(&node.name, &[("status", "DOWN"), ("scur", "0")]);
            poll_until("another node leads", 30, || {
                (node.get("sys/leader", "").json()["is_self"] == false).then_some(())
            });
            node.terminate();
            wait_for_answers();
            node.start();
            cluster.unseal(&cluster.nodes[index]);
            balancer.wait_for(&cluster.nodes[index].name, &[("status", "UP")]);
            wait_for_answers();
        }
    });
}

/// Starts a cluster behind HAProxy, and drops all packets to the cluster port of its leader. Checks that ten seconds later
/// at most, HAProxy sends requests only to the nodes that `is_up` accepts, and that all of them succeed.
fn block_leader_port(size: usize, is_up: fn(bool) -> bool) -> (Cluster, usize, BlockedPort) {
    let mut cluster = Cluster::start_ready(size);
    let (leader, root) = (cluster.active_index(), cluster.root.clone());
    assert!(cluster.put(leader, "app", "a secret"));
    let balancer = LoadBalancer::start(&mut cluster);
    for node in &cluster.nodes {
        balancer.wait_for(&node.name, &[("status", "UP"), ("check_status", "L7OK")]);
    }
    let (block, began) = (BlockedPort::new(cluster.nodes[leader].cluster), Instant::now());
    // The leader comes last, because it takes writes before its hand-over too.
    let (serving, failing): (Vec<_>, Vec<_>) =
        (1..=size).map(|step| (leader + step) % size).partition(|index| is_up(*index == leader));
    // A node counts as up before the fault is noticed, and may be down during the election.
    for index in failing {
        balancer.wait_for(&cluster.nodes[index].name, &[("status", "DOWN")]);
    }
    for index in serving {
        poll_until("the node takes a write", 30, || cluster.put(index, "app", "a secret").then_some(()));
        balancer.wait_for(&cluster.nodes[index].name, &[("status", "UP"), ("check_status", "L7OK")]);
    }
    assert!(began.elapsed() < Duration::from_secs(10), "{:?}", began.elapsed());
    let requests = [("GET", "secret/data/app"), ("GET", "sys/mounts"), ("POST", "secret/data/a")];
    assert_no_request_fails(&root, &requests.map(|(method, path)| (balancer.port, method, path)), |_| {});
    (cluster, leader, block)
}

/// Waits until autopilot shows a member as unhealthy, and returns the reason.
fn wait_for_autopilot_reason(cluster: &Cluster, member: usize) -> String {
    poll_until("autopilot gives a reason", 30, || {
        let state = cluster.active().get("sys/storage/raft/autopilot/state", &cluster.root).json()["data"].take();
        let reason = state["servers"][&cluster.nodes[member].name]["reason"].as_str()?;
        assert_eq!((&state["healthy"], &state["failure_tolerance"]), (&json!(false), &json!(0)), "{state}");
        Some(reason.to_string())
    })
}

fn wait_until_healthy(cluster: &Cluster) {
    poll_until("all nodes are ready, and autopilot agrees", 30, || {
        let state = cluster.active().get("sys/storage/raft/autopilot/state", &cluster.root).json();
        let are_ready = cluster.nodes.iter().all(|node| node.get("sys/health/write", "").status == 200);
        (are_ready && state["data"]["healthy"] == true).then_some(())
    });
}

#[test]
fn a_leader_with_a_blocked_cluster_port_hands_over() {
    needs!("haproxy", "nft");
    in_own_network!();
    let (cluster, blocked, block) = block_leader_port(3, |_| true);
    let address = format!("127.0.0.1:{}", cluster.nodes[blocked].cluster);
    let log = cluster.nodes[blocked].wait_for_log(&["no voter reaches"]);
    assert!(log.lines().any(|line| line.contains("no voter reaches") && line.contains(&address)), "{log}");
    assert_eq!(wait_for_autopilot_reason(&cluster, blocked), format!("the active node cannot reach it at {address}"));
    drop(block);
    wait_until_healthy(&cluster);
}

/// One of two voters cannot be elected without the other, so the leader stays.
#[test]
fn a_standby_that_cannot_reach_the_leader_leaves_the_balancer() {
    needs!("haproxy", "nft");
    in_own_network!();
    let (cluster, leader, block) = block_leader_port(2, |is_blocked| is_blocked);
    let (standby, address) = (&cluster.nodes[1 - leader], format!("127.0.0.1:{}", cluster.nodes[leader].cluster));
    let answers = ["?standbyok=true", "/ready", "/write"].map(|check| standby.get(&format!("sys/health{check}"), ""));
    assert_eq!(answers.each_ref().map(|answer| answer.status), [474, 503, 503]);
    assert_contains_all(&answers[0].text(), &["cannot reach the cluster port", r#""ha_connection_healthy":false"#]);
    poll_until("the standby logs the address", 30, || {
        standby
            .log()
            .lines()
            .any(|line| line.contains("cannot reach the leader") && line.contains(&address))
            .then_some(())
    });
    assert_eq!(
        wait_for_autopilot_reason(&cluster, 1 - leader),
        format!("it cannot reach the active node at {address}")
    );
    drop(block);
    wait_until_healthy(&cluster);
}

#[test]
fn a_leader_without_open_files_hands_over() {
    let cluster = Cluster::start_ready(3);
    let leader = &cluster.nodes[cluster.active_index()];
    let pid = format!("--pid={}", leader.pid());
    let limit = |flag: &str| assert!(Command::new("prlimit").args([&pid, flag]).status().expect("it runs").success());
    limit("--nofile=0:");
    let _waiting = std::net::TcpStream::connect(("127.0.0.1", leader.api)).expect("a place in the backlog");
    let others = || cluster.nodes.iter().filter(|node| node.name != leader.name);
    poll_until("another node is active", 30, || others().find(|node| node.health() == 200));
    leader.wait_for_log(&["no_files"]);
    limit("--nofile=1024:");
    wait_until_healthy(&cluster);
}

#[test]
fn a_stopping_node_is_alive_and_serves_but_is_not_ready() {
    let config = ExtraConfig { top: "shutdown_delay = \"10m\"".into(), ..ExtraConfig::default() };
    let mut cluster = Cluster::start_ready_with(1, &config);
    let node = &cluster.nodes[0];
    node.signal(Signal::TERM);
    poll_until("the health check fails", 20, || (node.health() == 503).then_some(()));
    let checks = ["?standbyok=true", "/ready", "/write", "/live", "?sealedcode=204"];
    assert_eq!(checks.map(|check| node.get(&format!("sys/health{check}"), "").status), [503, 503, 503, 200, 204]);
    let health = node.get("sys/health", "").json();
    assert_eq!((&health["sealed"], &health["reason"]), (&json!(false), &json!("this node is stopping")));
    assert!(cluster.put(0, "app", "a secret"));

    let node = &mut cluster.nodes[0];
    node.terminate();
    node.environment.push(("HOLDFAST_SHUTDOWN_DELAY".into(), "1s".into()));
    node.start();
    cluster.unseal(&cluster.nodes[0]);
    assert!(cluster.nodes[0].terminate() >= Duration::from_secs(1), "one signal ends the process after the delay");
}
