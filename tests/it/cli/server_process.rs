//! The server process: development mode, other storage types, signals, and files that it writes.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::Command;

use rustix::process::Signal;
use serde_json::json;

use crate::support::cluster::kv2_mount_body;
use crate::support::ports::Ports;
use crate::support::tls::TestCa;
use crate::support::{Bao, Cluster, ExtraConfig, Node, assert_contains_all, poll_until};

#[test]
fn development_servers_are_ready_to_use() {
    needs!("bao");
    let folder = tempfile::tempdir().expect("a folder");
    let mut ports = Ports::reserve();
    let mut dev = Node::new("dev", folder.path().join("dev"), ports.next(), ports.next());
    let address = format!("-dev-listen-address=127.0.0.1:{}", dev.api);
    dev.spawn(&["-dev", "-dev-root-token-id=root", &address]);
    dev.wait_for_api();
    dev.wait_for_log(&["Root Token", "root", &dev.address(), "Unseal Key"]);
    // The client finds the development server's token without configuration.
    assert_eq!(std::fs::read_to_string(dev.folder.join(".vault-token")).expect("a token file"), "root");
    let bao = dev.bao();
    bao.run("kv put secret/app a=b").expect_success();
    assert_eq!(bao.run("kv get -field=a secret/app").expect_success(), "b");
    assert_contains_all(bao.run("status").expect_success(), &["inmem", "false"]);
    dev.terminate();
    let left: Vec<_> = crate::support::node::list_tree(&dev.folder).into_iter().filter(|path| path.is_file()).collect();
    assert_eq!(left.len(), 2, "nothing but the token and this test's output: {left:?}");

    std::fs::remove_file(dev.folder.join(".vault-token")).expect("a file");
    dev.spawn(&["-dev", "-dev-no-store-token", &address]);
    poll_until("it is ready", 20, || (dev.log().matches("Root Token").count() == 2).then_some(()));
    assert!(!dev.folder.join(".vault-token").exists());
    let log = dev.log();
    let token =
        log.lines().rev().find(|line| line.contains("Root Token")).and_then(|line| line.split_whitespace().last());
    dev.bao().token(token.expect("a token")).run("kv put secret/app a=b").expect_success();
    dev.terminate();

    dev.spawn(&["-dev-tls", "-dev-tls-cert-dir=tls", "-dev-root-token-id=root", &address]);
    poll_until("it is ready", 20, || (dev.log().matches("Root Token").count() == 3).then_some(()));
    dev.ca = Some(dev.folder.join("tls/vault-ca.pem"));
    dev.bao().run("kv put secret/app a=b").expect_success();
    dev.terminate();
}

#[test]
fn a_development_server_is_ready_when_it_answers() {
    needs!("bao");
    let folder = tempfile::tempdir().expect("a folder");
    let mut ports = Ports::reserve();
    let mut dev = Node::new("dev", folder.path().join("dev"), ports.next(), ports.next());
    let further = ports.next();
    // Containers start the development server with a full configuration. It ignores the configured storage.
    let config = format!(
        "storage \"file\" {{\n  path = \"data\"\n}}\nlistener \"tcp\" {{\n  address = \"127.0.0.1:{further}\"\n  tls_disable = 1\n}}\n"
    );
    std::fs::write(dev.folder.join("more.hcl"), config).expect("a file");
    let address = format!("-dev-listen-address=127.0.0.1:{}", dev.api);
    for _ in 0..5 {
        dev.spawn(&["-dev", "-dev-root-token-id=root", "-config=more.hcl", &address]);
        let first =
            poll_until("an answer", 20, || Some(dev.get("secret/config", "root")).filter(|answer| answer.status != 0));
        assert_eq!(first.status, 200, "{first:?}");
        assert_eq!(std::fs::read_to_string(dev.folder.join(".vault-token")).expect("a token file"), "root");
        Bao::new(&format!("http://127.0.0.1:{further}"), folder.path())
            .token("root")
            .run("kv put secret/app a=b")
            .expect_success();
        dev.terminate();
    }
    assert!(!dev.folder.join("data").exists());
}

#[test]
fn a_development_server_accepts_a_configuration() {
    needs!("bao");
    let folder = tempfile::tempdir().expect("a folder");
    let mut ports = Ports::reserve();
    let mut dev = Node::new("dev", folder.path().join("dev"), ports.next(), ports.next());
    let (second, third) = (ports.next(), ports.next());
    let text = format!(
        "storage \"file\" {{\n  path = \"data\"\n}}\nmax_lease_ttl = \"2h\"\ndefault_lease_ttl = \"1h\"\nlog_file = \"dev.log\"\n\
         listener \"tcp\" {{\n  address = \"127.0.0.1:{second}\"\n  cluster_address = \"127.0.0.1:{third}\"\n  tls_disable = 1\n}}\n"
    );
    std::fs::write(dev.config_path(), text).expect("a file");
    let address = format!("-dev-listen-address=127.0.0.1:{}", dev.api);
    // Vault's container passes a directory that may be empty, and a root token that may be empty.
    std::fs::create_dir(dev.folder.join("empty")).expect("a folder");
    dev.spawn(&["-dev", "-config=empty", "-config=vault.hcl", "-dev-root-token-id=", &address]);
    dev.wait_for_log(&["Root Token", "server started!", "vault.hcl:1: \"storage\" is left out"]);
    let token = std::fs::read_to_string(dev.folder.join(".vault-token")).expect("a token file");
    let made = Bao::new(&format!("http://127.0.0.1:{second}"), &dev.folder).run("token create -format=json").json();
    assert!(token.starts_with("hvs.") && made["auth"]["client_token"].is_string(), "{token} {made}");
    assert_eq!(dev.get("sys/auth/token/tune", &token).json()["data"]["max_lease_ttl"], 7200);
    assert!(dev.folder.join("dev.log").exists() && !dev.folder.join("data").exists());
}

/// A server whose output is closed, such as `vault server -dev | head`, must continue. So must a server that gets
/// signals which OpenBao and Vault ignore.
#[test]
fn a_server_continues_after_its_output_was_closed() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut ports = Ports::reserve();
    let address = format!("-dev-listen-address=127.0.0.1:{}", (ports.next(), ports.next()).0);
    let mut command = Command::new(env!("CARGO_BIN_EXE_holdfast"));
    // A service may have no home directory. The server still prints the token.
    command
        .args(["server", "-dev", &address])
        .env_clear()
        .envs(crate::support::NO_METADATA)
        .env("HOME", "/proc/none")
        .current_dir(folder.path());
    // Unrelated environment variables may have any encoding.
    command.env("OTHER", std::os::unix::ffi::OsStrExt::from_bytes(&b"\xff"[..]) as &std::ffi::OsStr);
    // systemd starts a unit with `Type=notify` in this way.
    let manager = UnixDatagram::bind(folder.path().join("notify")).expect("a socket");
    manager.set_read_timeout(Some(std::time::Duration::from_secs(20))).expect("a timeout");
    command.env("NOTIFY_SOCKET", folder.path().join("notify"));
    let next_notification = || {
        let mut buffer = [0; 100];
        let length = manager.recv(&mut buffer).expect("the manager is told");
        String::from_utf8_lossy(&buffer[..length]).trim().to_string()
    };
    let mut child = command.stdout(std::process::Stdio::piped()).spawn().expect("the server starts");
    let pid = rustix::process::Pid::from_child(&child);
    let mut lines = std::io::BufReader::new(child.stdout.take().expect("a pipe"));
    let mut text = String::new();
    while !text.contains("Root Token") {
        assert!(std::io::BufRead::read_line(&mut lines, &mut text).expect("a line") > 0, "{text}");
    }
    drop(lines);
    assert_eq!(next_notification(), "READY=1");
    for signal in [Signal::USR1, Signal::USR2, Signal::HUP] {
        rustix::process::kill_process(pid, signal).expect("it runs");
    }
    // `Type=notify-reload` waits for these messages. They also show that the server has survived the three signals.
    assert_contains_all(&next_notification(), &["RELOADING=1\n", "MONOTONIC_USEC="]);
    assert_eq!(next_notification(), "STATUS=", "a good reload clears the report of a failed one");
    assert_eq!(next_notification(), "READY=1");
    rustix::process::kill_process(pid, Signal::TERM).expect("it runs");
    assert_eq!(next_notification(), "STOPPING=1");
    assert!(child.wait().expect("it ends").success());
}

/// A common mistake during a migration: the new server starts with the old server's configuration and data.
#[test]
fn data_of_another_server_is_recognised() {
    let mut cluster = Cluster::prepare(1, &ExtraConfig::default());
    let node = &mut cluster.nodes[0];
    std::fs::create_dir_all(node.data_dir().join("raft")).expect("a folder");
    std::fs::write(node.data_dir().join("vault.db"), "x").expect("a file");
    let data = node.data_dir();
    let mode = || std::fs::metadata(&data).expect("a folder").permissions().mode();
    let before = mode();
    node.spawn(&[&format!("-config={}", node.config_path().display())]);
    assert!(!node.wait_for_exit(20).success());
    assert_contains_all(
        &node.log(),
        &["data of another server (vault.db)", "an empty directory", "migrate from-snapshot"],
    );
    assert_eq!(mode(), before);
    assert_eq!(crate::support::node::list_tree(&node.data_dir()).len(), 3, "the directory, `raft` and the file");

    std::fs::remove_dir_all(&data).expect("a folder");
    std::fs::write(&data, "x").expect("a file");
    node.spawn(&[&format!("-config={}", node.config_path().display())]);
    assert!(!node.wait_for_exit(20).success());
    assert_contains_all(&node.log(), &["is a file: give a directory"]);
}

/// `-config=<(...)` gives a pipe, which can be read only once.
#[test]
fn a_configuration_may_come_from_a_pipe() {
    let mut cluster = Cluster::prepare(1, &ExtraConfig::default());
    let node = &mut cluster.nodes[0];
    let (pipe, text) = (node.folder.join("pipe"), std::fs::read_to_string(node.config_path()).expect("a file"));
    assert!(Command::new("mkfifo").arg(&pipe).status().expect("mkfifo").success());
    let flag = format!("-config={}", pipe.display());
    let writer = std::thread::spawn(move || std::fs::write(pipe, text));
    node.spawn(&[&flag]);
    node.wait_for_api();
    writer.join().expect("a thread").expect("the server has read the pipe");
    node.signal(Signal::HUP);
    poll_until("the old configuration stays", 10, || {
        node.log().contains("is a pipe, which can be read only once").then_some(())
    });
    node.terminate();
}

/// Cloud credentials, proxies and endpoints are in the environment. The pod's labels show that it is seen, without a
/// request to a cloud.
#[test]
fn a_development_server_sees_its_environment() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut ports = Ports::reserve();
    let mut dev = Node::new("dev", folder.path().join("dev"), ports.next(), ports.next());
    let port = ports.next().to_string();
    let variables = [
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("KUBERNETES_SERVICE_HOST", "127.0.0.1"),
        ("KUBERNETES_SERVICE_PORT", &port),
    ];
    dev.environment = variables.map(|(name, value)| (name.to_string(), value.to_string())).to_vec();
    let text = "service_registration \"kubernetes\" {\n  namespace = \"vault\"\n  pod_name = \"vault-0\"\n}\n";
    std::fs::write(dev.config_path(), text).expect("a file");
    dev.spawn(&["-dev", "-config=vault.hcl", &format!("-dev-listen-address=127.0.0.1:{}", dev.api)]);
    let pod = format!("https://127.0.0.1:{port}/api/v1/namespaces/vault/pods/vault-0");
    poll_until("it knows the API server", 20, || dev.log().contains(&pod).then_some(()));
}

#[test]
fn three_development_nodes_are_a_cluster() {
    needs!("bao");
    let folder = tempfile::tempdir().expect("a folder");
    let mut ports = Ports::reserve();
    let mut dev = Node::new("dev", folder.path().join("dev"), ports.next(), ports.next());
    let address = format!("-dev-listen-address=127.0.0.1:{}", dev.api);
    dev.spawn(&["-dev-three-node", "-dev-root-token-id=root", "-dev-cluster-json=cluster.json", &address]);
    poll_until("it is ready", 30, || dev.log().contains("Root Token").then_some(()));
    let others = [dev.api + 2, dev.api + 4]
        .map(|port| Bao::new(&format!("http://127.0.0.1:{port}"), folder.path()).token("root"));
    others[0].run("kv put secret/app a=b").expect_success();
    assert_eq!(others[1].run("kv get -field=a secret/app").expect_success(), "b");
    assert_eq!(dev.bao().run("operator raft list-peers").expect_success().matches("true").count(), 3, "voters");
    let described = std::fs::read_to_string(dev.folder.join("cluster.json")).expect("a file");
    let described: serde_json::Value = serde_json::from_str(&described).expect("JSON");
    assert_eq!(described["nodes"][2]["api_address"], format!("http://127.0.0.1:{}", dev.api + 4));
    assert_eq!(described["root_token"], "root");
    dev.terminate();
    // All three nodes with TLS.
    dev.spawn(&["-dev-three-node", "-dev-tls", "-dev-root-token-id=root", &address]);
    poll_until("it is ready", 30, || (dev.log().matches("Root Token").count() == 2).then_some(()));
    let log = dev.log();
    let (_, ca) = log.split_once("VAULT_CACERT='").expect("a place for the certificates");
    let ca = ca.split('\'').next().expect("a path").to_string();
    let bao =
        Bao::new(&format!("https://127.0.0.1:{}", dev.api + 4), folder.path()).token("root").env("VAULT_CACERT", &ca);
    bao.run("kv put secret/app a=b").expect_success();
    dev.terminate();
    assert!(!Path::new(&ca).exists(), "the server removes its temporary files");
}

#[test]
fn other_storage_and_directories_of_configuration() {
    needs!("bao");
    let mut cluster = Cluster::prepare(1, &ExtraConfig::default());
    let node = &mut cluster.nodes[0];
    let text = std::fs::read_to_string(node.config_path()).expect("a file");
    // Storage `file`, with the configuration in two files of a directory, one of them in JSON.
    let from = text.find("listener").expect("a listener");
    let file = format!("storage \"file\" {{\n  path = \"{}\"\n}}\n{}", node.data_dir().display(), &text[from..]);
    let folder = node.folder.join("conf.d");
    std::fs::create_dir(&folder).expect("a folder");
    std::fs::write(folder.join("a.hcl"), file.replace("cluster_name  = \"vault-prod\"", "")).expect("a file");
    std::fs::write(folder.join("b.json"), r#"{ "cluster_name": "from-json", "ui": true }"#).expect("a file");
    std::fs::write(folder.join("readme.txt"), "not a configuration").expect("a file");
    let flag = format!("-config={}", folder.display());
    node.spawn(&[&flag]);
    node.wait_for_api();
    cluster.init(1, 1);
    cluster.unseal(&cluster.nodes[0]);
    cluster.active().http("POST", "sys/mounts/secret", &cluster.root, &crate::support::cluster::kv2_mount_body()).ok();
    assert!(cluster.put(0, "app", "kept"));
    assert_eq!(cluster.nodes[0].get("sys/health", "").json()["cluster_name"], "from-json");
    cluster.nodes[0].kill();
    cluster.nodes[0].spawn(&[&flag]);
    cluster.nodes[0].wait_for_api();
    poll_until("initialised and sealed", 20, || (cluster.nodes[0].health() == 503).then_some(()));
    cluster.unseal(&cluster.nodes[0]);
    poll_until("active", 20, || (cluster.nodes[0].health() == 200).then_some(()));
    assert_eq!(cluster.read(0, "app").as_deref(), Some("kept"));
    assert_eq!(cluster.nodes[0].get("sys/seal-status", "").json()["storage_type"], "file");
    cluster.nodes[0].terminate();
    // The same directory becomes the first node of a cluster, with the `node_id` that it gets now.
    let raft = text.replace("node_id", "node_id = \"renamed\" # ");
    std::fs::write(cluster.nodes[0].config_path(), raft).expect("a file");
    cluster.nodes[0].start();
    cluster.unseal(&cluster.nodes[0]);
    poll_until("the node is listed with its name", 20, || {
        let peers = cluster.bao(0).run("operator raft list-peers");
        peers.stdout.contains("renamed ").then_some(())
    });
    assert_eq!(cluster.read(0, "app").as_deref(), Some("kept"));
    cluster.nodes[0].terminate();
    // Storage `inmem` loses its data.
    let node = &mut cluster.nodes[0];
    std::fs::write(node.config_path(), format!("storage \"inmem\" {{}}\n{}", &text[from..])).expect("a file");
    node.start();
    assert_eq!(node.health(), 501);
    cluster.init(1, 1);
    cluster.unseal(&cluster.nodes[0]);
    poll_until("active", 20, || (cluster.nodes[0].health() == 200).then_some(()));
    cluster.nodes[0].terminate();
    cluster.nodes[0].start();
    assert_eq!(cluster.nodes[0].health(), 501);
}

#[test]
fn a_listener_without_auto_reload_waits_for_the_signal() {
    needs!("curl");
    let mut cluster = Cluster::prepare(1, &ExtraConfig::default());
    let tls = cluster.folder.path().join("tls");
    TestCa::new("first CA").write_files(&tls, "vault");
    let mut text = std::fs::read_to_string(cluster.nodes[0].config_path()).expect("a file");
    let [manual, automatic] = [false, true].map(|reloads| {
        let (port, cluster_port, folder) = (cluster.ports.next(), cluster.ports.next(), tls.display());
        text += &format!(
            r#"
listener "tcp" {{
  address         = "127.0.0.1:{port}"
  cluster_address = "127.0.0.1:{cluster_port}"
  tls_cert_file   = "{folder}/vault.crt"
  tls_key_file    = "{folder}/vault.key"
  tls_auto_reload = {reloads}
}}
"#
        );
        port
    });
    let node = &mut cluster.nodes[0];
    std::fs::write(node.config_path(), text).expect("a file");
    node.start();
    let ca = TestCa::new("second CA").write_files(&tls, "vault");
    let is_renewed = |port: u16| {
        let url = format!("https://127.0.0.1:{port}/v1/sys/seal-status");
        Command::new("curl").args(["-sS", "--cacert"]).arg(&ca).arg(url).output().expect("curl").status.success()
    };
    poll_until("the other listener loads the files", 60, || is_renewed(automatic).then_some(()));
    assert!(!is_renewed(manual));
    node.signal(Signal::HUP);
    poll_until("the signal loads the files", 10, || is_renewed(manual).then_some(()));
    assert!(!node.log().contains("tls_auto_reload"), "{}", node.log());
}

#[test]
fn a_failed_reload_shows_until_a_good_one() {
    let mut cluster = Cluster::prepare(1, &ExtraConfig::default());
    cluster.nodes[0].start();
    cluster.init(1, 1);
    let node = &cluster.nodes[0];
    cluster.unseal(node);
    let good = std::fs::read_to_string(node.config_path()).expect("a file");
    for (config, gauge) in [("storage {", "vault_core_reload_failed 1"), (&good, "vault_core_reload_failed 0")] {
        std::fs::write(node.config_path(), config).expect("a file");
        node.signal(Signal::HUP);
        poll_until(gauge, 30, || {
            node.get("sys/metrics?format=prometheus", &cluster.root)
                .text()
                .lines()
                .any(|line| line == gauge)
                .then_some(())
        });
    }
}

#[test]
fn only_usable_certificates_are_reloaded() {
    needs!("curl");
    let mut cluster = Cluster::prepare(1, &ExtraConfig::default());
    let tls = cluster.folder.path().join("tls");
    let old = cluster.folder.path().join("old.crt");
    std::fs::rename(TestCa::new("first CA").write_files(&tls, "vault"), &old).expect("a file");
    let node = &mut cluster.nodes[0];
    let text = std::fs::read_to_string(node.config_path()).expect("a file").replace("http://", "https://");
    let files = format!("tls_cert_file = \"{0}/vault.crt\"\n  tls_key_file = \"{0}/vault.key\"", tls.display());
    std::fs::write(node.config_path(), text.replace("tls_disable     = true", &files)).expect("a file");
    node.ca = Some(old.clone());
    node.start();
    let api = node.api;
    let trusts = |ca: &Path| {
        let url = format!("https://127.0.0.1:{api}/v1/sys/seal-status");
        let output = Command::new("curl").args(["-sS", "--cacert"]).arg(ca).arg(url).output().expect("curl");
        output.status.success()
    };
    assert!(trusts(&old));
    let new = TestCa::new("second CA").write_files(&tls, "vault");
    node.signal(Signal::HUP);
    poll_until("the new certificate is served", 10, || trusts(&new).then_some(()));
    assert!(!trusts(&old));
    // A key that does not belong to the certificate, and a file that is no certificate.
    let log = node.log().len();
    TestCa::new("third CA").write_files(&cluster.folder.path().join("third"), "vault");
    std::fs::copy(cluster.folder.path().join("third/vault.key"), tls.join("vault.key")).expect("a file");
    node.signal(Signal::HUP);
    poll_until("the event is in the log", 10, || node.log()[log..].contains("the old certificates stay").then_some(()));
    assert!(trusts(&new));
    std::fs::write(tls.join("vault.crt"), "-----BEGIN NONSENSE-----").expect("a file");
    let log = node.log().len();
    node.signal(Signal::HUP);
    poll_until("the event is in the log", 10, || node.log()[log..].contains("vault.crt").then_some(()));
    assert!(trusts(&new));
    // Valid files are loaded again.
    let fourth = TestCa::new("fourth CA").write_files(&tls, "vault");
    node.signal(Signal::HUP);
    poll_until("the new certificate is served", 10, || trusts(&fourth).then_some(()));
    // An expired certificate with its own key.
    let (mut params, key) = (rcgen::CertificateParams::default(), rcgen::KeyPair::generate().expect("a key"));
    params.not_after = rcgen::date_time_ymd(2001, 1, 1);
    std::fs::write(tls.join("vault.crt"), params.self_signed(&key).expect("a certificate").pem()).expect("a file");
    std::fs::write(tls.join("vault.key"), key.serialize_pem()).expect("a file");
    node.signal(Signal::HUP);
    poll_until("the event is in the log", 10, || node.log().contains("is valid only from").then_some(()));
    assert!(trusts(&fourth));
    let fifth = TestCa::new("fifth CA").write_files(&tls, "vault");
    poll_until("a renewal is noticed without a signal", 60, || trusts(&fifth).then_some(()));
}

#[test]
fn a_stopping_server_completes_its_requests() {
    let mut cluster = Cluster::start_ready(1);
    let (api, root) = (cluster.nodes[0].api, cluster.root.clone());
    let body = json!({ "data": { "value": "x".repeat(1000) } }).to_string();
    let head = format!(
        "POST /v1/secret/data/app HTTP/1.1\r\nHost: x\r\nX-Vault-Token: {root}\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    let mut stream = TcpStream::connect(("127.0.0.1", api)).expect("a connection");
    stream.write_all(head.as_bytes()).expect("sent");
    stream.write_all(&body.as_bytes()[..500]).expect("sent");
    // A request on another connection shows that the server has read the headers of the first one.
    assert!(cluster.put(0, "other", "x"));
    cluster.nodes[0].signal(Signal::TERM);
    poll_until("the node accepts no new requests", 10, || {
        TcpStream::connect(("127.0.0.1", api)).is_err().then_some(())
    });
    assert!(cluster.nodes[0].is_running());
    stream.write_all(&body.as_bytes()[500..]).expect("sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("an answer");
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    assert!(cluster.nodes[0].wait_for_exit(15).success());
    cluster.nodes[0].start();
    cluster.unseal(&cluster.nodes[0]);
    poll_until("acknowledged data is there", 20, || cluster.read(0, "app").filter(|value| value.len() == 1000));
}

#[test]
fn pid_file_log_file_and_rotation() {
    let mut cluster = Cluster::prepare(1, &ExtraConfig::default());
    let folder = cluster.folder.path().to_path_buf();
    let (pid, log) = (folder.join("vault.pid"), folder.join("logs/vault.log"));
    // A relative path starts at the directory in which the server was started.
    let top = format!(
        "landlock = true\npid_file = \"../vault.pid\"\nlog_file = \"{}\"\nlog_level = \"trace\"\nlog_format = \"json\"\nlog_rotate_bytes = 4096\nlog_rotate_max_files = 2\n",
        log.display()
    );
    let node = &mut cluster.nodes[0];
    let text = std::fs::read_to_string(node.config_path()).expect("a file");
    std::fs::write(node.config_path(), format!("{text}\n{top}")).expect("a file");
    std::fs::create_dir(folder.join("logs")).expect("a folder");
    let other_log = log.with_file_name(format!("{}-0.log", log.file_stem().expect("a name").display()));
    std::fs::write(&other_log, "").expect("a file");
    node.start();
    let written =
        poll_until("a pid file", 10, || std::fs::read_to_string(&pid).ok().filter(|text| text.ends_with('\n')));
    assert_eq!(written.trim(), node.pid().to_string());
    cluster.init(1, 1);
    cluster.unseal(&cluster.nodes[0]);
    let rotated = || {
        let entries = std::fs::read_dir(folder.join("logs")).expect("a folder");
        entries
            .map(|entry| entry.expect("an entry").path())
            .filter(|path| ![&log, &other_log].contains(&path))
            .collect::<Vec<_>>()
    };
    poll_until("the log has rotated twice", 30, || {
        for _ in 0..20 {
            cluster.nodes[0].http("PUT", "sys/unseal", "", &json!({ "reset": true }));
            cluster.nodes[0].http("PUT", "sys/policies/acl/p", &cluster.root, &json!({ "policy": "" }));
        }
        cluster.nodes[0].signal(Signal::HUP);
        (rotated().len() == 2).then_some(())
    });
    for path in rotated() {
        for line in std::fs::read_to_string(&path).unwrap_or_default().lines() {
            let line: serde_json::Value = serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"));
            assert!(line["@message"].is_string() && line["@level"].is_string(), "{line}");
        }
    }
    poll_until("only two old log files are kept", 10, || (rotated().len() <= 2).then_some(()));
    assert!(other_log.exists(), "the log of another server was deleted");
    // Another program moves the file away, as logrotate does.
    // During a rotation there is no file for a moment.
    poll_until("a file to move away", 10, || std::fs::rename(&log, folder.join("moved.log")).ok());
    cluster.nodes[0].signal(Signal::HUP);
    poll_until("a new log file", 10, || log.exists().then_some(()));
    // A SIGHUP applies the configured log level.
    let text =
        std::fs::read_to_string(cluster.nodes[0].config_path()).expect("a file").replace("\"trace\"", "\"error\"");
    std::fs::write(cluster.nodes[0].config_path(), text).expect("a file");
    cluster.nodes[0].signal(Signal::HUP);
    let size = || std::fs::metadata(&log).map_or(0, |metadata| metadata.len());
    poll_until("the log is quiet", 10, || {
        let before = size();
        cluster.nodes[0].http("PUT", "sys/policies/acl/p", &cluster.root, &json!({ "policy": "" }));
        // The log is written in the background, and no event shows that a line will not come.
        std::thread::sleep(std::time::Duration::from_millis(200));
        (size() == before).then_some(())
    });
    cluster.nodes[0].terminate();
    assert!(!pid.exists(), "the pid file goes with the process");
    // Flags have priority over the configuration file.
    let text =
        std::fs::read_to_string(cluster.nodes[0].config_path()).expect("a file").replace("../vault.pid", "vault.pid");
    std::fs::write(cluster.nodes[0].config_path(), text).expect("a file");
    let flag = format!("-config={}", cluster.nodes[0].config_path().display());
    cluster.nodes[0].spawn(&[&flag, "-log-file", &folder.join("other.log").display().to_string(), "-log-level=info"]);
    cluster.nodes[0].wait_for_api();
    // The server writes the file after it has opened its listeners.
    poll_until("a pid file at the new path", 10, || cluster.nodes[0].folder.join("vault.pid").exists().then_some(()));
    poll_until("the other log has entries", 10, || folder.join("other.log").exists().then_some(()));
}

#[test]
fn background_work_continues_after_a_panic() {
    let mut cluster = Cluster::prepare(1, &ExtraConfig::default());
    let node = &mut cluster.nodes[0];
    node.environment = vec![("HOLDFAST_TEST_PANIC_AT".into(), "data of a disabled mount".into())];
    node.start();
    cluster.init(1, 1);
    cluster.unseal_all();
    let (node, root) = (&cluster.nodes[0], &cluster.root);
    poll_until("it is active", 20, || (node.health() == 200).then_some(()));
    node.http("POST", "sys/mounts/gone", root, &kv2_mount_body()).ok();
    assert_eq!(node.http("DELETE", "sys/mounts/gone", root, &json!(null)).status, 204);
    poll_until("the work has ended", 20, || node.log().contains("a test requested this panic").then_some(()));
    node.http("POST", "auth/token/create", root, &json!({ "ttl": "1s" })).ok();
    poll_until("the token that expired is removed", 20, || {
        let counted = node.get("sys/internal/counters/tokens", root).json();
        (counted["data"]["counters"]["service_tokens"]["total"] == 1).then_some(())
    });
}
