//! Audit devices on real processes: changes that would stop a node or lose entries.

use std::io::Read;
use std::process::{Command, Stdio};

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::ports::Ports;
use crate::support::{Cluster, ExtraConfig, Node, assert_contains_all, call, poll_until, tested_program};

fn enable(cluster: &Cluster, name: &str, kind: &str, options: Value) -> String {
    let body = json!({ "type": kind, "options": options });
    cluster.active().http("POST", &format!("sys/audit/{name}"), &cluster.root, &body).status_and_body()
}

#[test]
fn a_device_must_work_on_each_node_that_answers() {
    let mut cluster = Cluster::start_ready_quick(3);
    let (active, standby) = (cluster.active_index(), cluster.standby_index());
    // This path leads each node to its own file, as on separate machines.
    let own = json!({ "file_path": "/proc/self/cwd/logs/audit.log" });
    for node in &cluster.nodes {
        let logs = cluster.folder.path().join(format!("logs-{}", node.name));
        std::fs::create_dir(&logs).expect("a folder");
        std::os::unix::fs::symlink(logs, node.folder.join("logs")).expect("a link");
    }
    let obstacle = cluster.nodes[standby].folder.join("logs/audit.log");
    std::fs::create_dir_all(&obstacle).expect("a folder");
    let name = cluster.nodes[standby].name.clone();
    assert_contains_all(&enable(&cluster, "own", "file", own.clone()), &["400", &name, "Is a directory"]);

    // A node that is down blocks nothing, and the device does not keep it from being unsealed.
    cluster.nodes[standby].kill();
    assert_contains_all(&enable(&cluster, "own", "file", own.clone()), &["200", &name, "not tested"]);
    cluster.nodes[standby].start();
    cluster.unseal(&cluster.nodes[standby]);
    assert_contains_all(&enable(&cluster, "other", "file", json!({ "file_path": "discard" })), &["204"]);
    let disable = |name: &str| {
        cluster.nodes[active]
            .http("DELETE", &format!("sys/audit/{name}"), &cluster.root, &Value::Null)
            .status_and_body()
    };
    poll_until("the standby uses the second device", 30, || {
        cluster.nodes[standby].get("sys/host-info", &cluster.root).status.eq(&200).then_some(())
    });
    assert_contains_all(&disable("other"), &["400", &name, "would fail"]);
    assert_contains_all(&disable("own"), &["204"]);
}

/// Returns each health check with a query in these files, with whether it is that of a liveness probe.
fn published_checks() -> Vec<(String, bool)> {
    let files = [
        "docs/operations/health-checks.md",
        "deploy/helm/templates/statefulset.yaml",
        "deploy/kubernetes/statefulset.yaml",
    ];
    let text = files.map(|file| std::fs::read_to_string(crate::support::root().join(file)).expect("a file")).concat();
    let words = text.split(|letter: char| letter.is_whitespace() || "\"`".contains(letter));
    let checks = words.filter_map(|word| word.strip_prefix("/v1/")).filter(|path| path.starts_with("sys/health"));
    // The last one is the liveness probe of Vault's chart.
    let checks = checks.chain(["sys/health?standbyok=true&sealedcode=204&uninitcode=204"]);
    checks.map(|path| (path.to_string(), path.contains("sealedcode"))).collect()
}

#[test]
fn a_cluster_that_cannot_audit_fails_the_checks_of_balancers_and_stays_alive() {
    let (cluster, checks) = (Cluster::start_ready_quick(2), published_checks());
    assert!(checks.len() >= 8, "{checks:?}");
    let (folder, moved) = (cluster.folder.path().join("logs"), cluster.folder.path().join("moved"));
    assert_contains_all(&enable(&cluster, "file", "file", json!({ "file_path": folder.join("log") })), &["204"]);
    std::fs::remove_dir_all(&folder).and_then(|()| std::fs::write(&folder, "")).expect("a file in the way");
    poll_until("all nodes fail the checks of balancers", 30, || {
        let is_right = |node: &Node| {
            node.get("secret/data/app", &cluster.root).status == 503
                && checks
                    .iter()
                    .all(|(path, is_liveness)| node.get(path, "").status == if *is_liveness { 204 } else { 503 })
        };
        cluster.nodes.iter().all(is_right).then_some(())
    });
    std::fs::rename(&folder, moved).expect("the way is free");
    poll_until("they pass again", 30, || {
        cluster.nodes.iter().all(|node| node.get("sys/health?standbyok=true", "").status == 200).then_some(())
    });
}

#[test]
fn a_temporary_file_needs_consent_to_its_loss() {
    let (cluster, memory) = (Cluster::start_ready(1), tempfile::tempdir_in("/dev/shm").expect("a folder"));
    let (disk, file) = (holdfast_base::runtime::Runtime::real().disk, memory.path().join("audit.log"));
    let (data, tasks) = (cluster.nodes[0].data_dir(), tokio::runtime::Runtime::new().expect("a runtime"));
    // On a machine whose tests run in memory, the whole server is an experiment.
    let warning = tasks.block_on(holdfast_base::runtime::path_advice::temporary_path_warning(&disk, &file, &data));
    let [synced, unsynced] =
        ["data", "none"].map(|sync| enable(&cluster, sync, "file", json!({ "file_path": file, "sync": sync })));
    assert_contains_all(&synced, if warning.is_some() { &["400", "is temporary", "sync=none"] } else { &["204"] });
    assert_contains_all(&unsynced, if warning.is_some() { &["200", "is temporary"] } else { &["204"] });
}

/// Reloads a node with these stanzas, and returns the error about its audit devices.
fn reload(node: &Node, base: &str, stanzas: &str) -> Option<String> {
    let known = node.log().len();
    std::fs::write(node.config_path(), format!("{base}{stanzas}")).expect("a file");
    node.signal(Signal::HUP);
    let log = poll_until("the reload ends", 30, || {
        Some(node.log()[known..].to_string()).filter(|log| log.contains("reload finished"))
    });
    log.lines().find(|line| line.contains("could not reload")).map(String::from)
}

#[test]
fn a_reload_neither_breaks_nor_ends_auditing() {
    let mut cluster = Cluster::start_ready_with(1, &ExtraConfig::default());
    let (node, folder) = (&cluster.nodes[0], cluster.folder.path());
    let base = std::fs::read_to_string(node.config_path()).expect("a file");
    let [a, b] = ["a", "b"].map(|name| stanza(name, &folder.join(name)));
    let chained = |text: &str| text.replace("file_path", "chain = true\n file_path");
    let udp = "audit \"socket\" \"udp\" { options { socket_type = \"udp\"\n address = \"ADDRESS\" } }\n";
    let collector = std::net::UdpSocket::bind("127.0.0.1:0").expect("a port");
    let udp = udp.replace("ADDRESS", &collector.local_addr().expect("an address").to_string());
    // Each row has the stanzas, a part of the error, and the file that gets the entries afterwards.
    let rows = [
        (a.clone(), None, "a"),
        (stanza("a", folder), Some("Is a directory"), "a"),
        (stanza("other", folder), Some("Is a directory"), "a"),
        (String::new(), Some("no audit device would be left"), "a"),
        (a.replace("file_path", "filter = \"mount_type == ssh\"\n file_path"), Some("would fail"), "a"),
        (udp, Some("UDP"), "a"),
        (chained(&a) + &chained(&stanza("b", &folder.join("a"))), Some("hash chain"), "a"),
        (b, None, "b"),
    ];
    for (row, (stanzas, part, file)) in rows.into_iter().enumerate() {
        // A failed reload reopens the files too.
        let _ = std::fs::rename(folder.join(file), folder.join("rotated"));
        let error = reload(node, &base, &stanzas);
        assert_eq!(error.is_some(), part.is_some(), "{stanzas}: {error:?}");
        assert_contains_all(&error.unwrap_or_default(), part.as_slice());
        assert!(cluster.put(0, &format!("row-{row}"), "audited"), "{stanzas}");
        assert_contains_all(&std::fs::read_to_string(folder.join(file)).expect("a log"), &[&format!("row-{row}")]);
    }
    // A stanza may go when the API has another device.
    assert_contains_all(&enable(&cluster, "api", "file", json!({ "file_path": "discard" })), &["204"]);
    assert_eq!(reload(node, &base, ""), None);
    assert_contains_all(&node.log(), &["the reload stops an audit device"]);

    // A node starts with the two chains that a reload refuses.
    let two_chains = chained(&a) + &chained(&stanza("b", &folder.join("a")));
    std::fs::write(node.config_path(), base + &two_chains).expect("a file");
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    cluster.unseal(&cluster.nodes[0]);
    poll_until("a write", 30, || cluster.put(0, "after", "audited").then_some(()));
}

/// The standard output of the server is a pipe, as in a container.
#[test]
fn an_audit_file_may_be_a_link_to_a_device_file() {
    for (target, is_printed) in [("/dev/stdout", true), ("/dev/null", false)] {
        let (folder, mut ports) = (tempfile::tempdir().expect("a folder"), Ports::reserve());
        let (port, [log, config]) = (ports.next(), ["audit.log", "vault.hcl"].map(|name| folder.path().join(name)));
        std::os::unix::fs::symlink(target, &log).expect("a link");
        std::fs::write(&config, stanza("file", &log)).expect("a file");
        let mut command = Command::new(tested_program());
        command.args(["server", "-dev", "-dev-root-token-id=root", "-dev-no-store-token", "-config"]).arg(&config);
        command.arg(format!("-dev-listen-address=127.0.0.1:{port}"));
        let mut server = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("a server");
        let mut output = server.stdout.take().expect("a pipe");
        let reader = std::thread::spawn(move || {
            let mut printed = String::new();
            output.read_to_string(&mut printed).map(|_| printed)
        });
        let status = poll_until("the server answers or ends", 60, || {
            let answer = call(port, "GET", "sys/policies/acl", &[("X-Vault-Token", "wrong")], b"");
            answer.map(|answer| answer.status).ok().or_else(|| server.try_wait().expect("its state").map(|_| 0))
        });
        server.kill().and_then(|()| server.wait()).expect("it ends");
        let printed = reader.join().expect("it ends").expect("text");
        assert_eq!((status, printed.contains("sys/policies/acl")), (403, is_printed), "{target}");
    }
}

fn stanza(name: &str, file: &std::path::Path) -> String {
    format!("audit \"file\" \"{name}\" {{ options {{ file_path = \"{}\" }} }}\n", file.display())
}
