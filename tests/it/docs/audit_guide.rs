//! Runs the commands of the guide for audit devices, exactly as written, on a real server: with the stock client and
//! with our own.

use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{Receiver, channel};

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::http::call;
use crate::support::listener::connections;
use crate::support::{Cluster, ExtraConfig, assert_contains_all, poll_until, wait_for_audited_response};

/// Starts a log collector. Returns its address and the lines that it receives.
fn collector() -> (String, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let (sender, lines) = channel();
    let streams = connections(listener);
    std::thread::spawn(move || {
        for stream in streams {
            for line in BufReader::new(stream).lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    return;
                }
            }
        }
    });
    (address, lines)
}

/// Listens on a socket like that of the system's log. Returns the messages that it receives.
fn syslog(path: &Path) -> Receiver<String> {
    let socket = UnixDatagram::bind(path).expect("a socket");
    let (sender, messages) = channel();
    std::thread::spawn(move || {
        let mut message = vec![0; 1 << 20];
        while let Ok(len) = socket.recv(&mut message) {
            if sender.send(String::from_utf8_lossy(&message[..len]).into_owned()).is_err() {
                return;
            }
        }
    });
    messages
}

/// Runs a command of our own client and returns its output.
#[track_caller]
fn ours(cluster: &Cluster, line: &str) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_holdfast"))
        .args(line.split_whitespace())
        .env_clear()
        .env("VAULT_ADDR", cluster.nodes[0].address())
        .env("VAULT_TOKEN", &cluster.root)
        .output()
        .expect("the client");
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Runs a line of the guide in a shell and returns its output.
#[track_caller]
fn shell(line: &str) -> String {
    let output = Command::new("sh").args(["-c", line]).env_clear().env("PATH", "/usr/bin:/bin").output().expect("sh");
    assert!(output.status.success() && output.stderr.is_empty(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Parses the JSON objects that jq printed.
fn objects(text: &str) -> Vec<Value> {
    serde_json::Deserializer::from_str(text).into_iter().map(|value| value.expect("JSON")).collect()
}

#[test]
fn the_guides_devices_and_queries_work() {
    needs!("bao", "jq");
    let forwarded = "x_forwarded_for_authorized_addrs = \"127.0.0.1\"\n x_forwarded_for_reject_not_present = false";
    let cluster = Cluster::start_ready_with(1, &ExtraConfig { listener: forwarded.into(), ..ExtraConfig::default() });
    let folder = cluster.folder.path();
    let log = folder.join("audit.log");
    let (address, collected) = collector();
    let messages = syslog(&folder.join("syslog"));
    let enable = [
        format!(
            "audit enable -path=file-primary file file_path={} log_raw=false hmac_accessor=true mode=0600",
            log.display()
        ),
        // The machine's own system log is not used.
        format!(
            "audit enable -path=syslog-backup syslog tag=vault facility=AUTH socket_path={}",
            folder.join("syslog").display()
        ),
        format!("audit enable -path=socket-elk socket address={address} socket_type=tcp"),
    ];
    let bao = cluster.bao(0);
    for line in &enable {
        let said = bao.run(line);
        assert!(said.expect_success().contains("Success! Enabled the "), "{said}");
    }
    let listed = bao.run("audit list -detailed").expect_success().to_string();
    for name in ["file-primary/", "syslog-backup/", "socket-elk/"] {
        assert!(listed.contains(name), "{listed}");
        bao.run(&format!("audit disable {name}")).expect_success();
    }
    enable.iter().for_each(|line| assert!(ours(&cluster, line).contains("Success! Enabled the ")));
    assert_eq!(ours(&cluster, "audit list -detailed").lines().filter(|line| line.contains("replicated")).count(), 3);
    assert_eq!(std::fs::metadata(&log).expect("the log").permissions().mode() & 0o777, 0o600);

    // Requests for the queries to find.
    let root = cluster.root.as_str();
    let say = |method: &str, path: &str, token: &str, from: &str, body: Value| {
        let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
        let headers = [("X-Vault-Token", token), ("X-Forwarded-For", from)];
        call(cluster.nodes[0].api, method, path, &headers, &body).expect("an answer")
    };
    let secret = "secret/data/webapp/production";
    say("POST", secret, root, "10.0.1.1", json!({ "data": { "password": "hunter2" } })).ok();
    let policy = json!({ "policy": format!("path \"{secret}\" {{ capabilities = [\"read\"] }}") });
    say("PUT", "sys/policies/acl/webapp", root, "10.0.1.1", policy).ok();
    say("POST", "sys/auth/userpass", root, "10.0.1.1", json!({ "type": "userpass" })).ok();
    let user = json!({ "password": "correct horse", "token_policies": "webapp" });
    say("POST", "auth/userpass/users/mallory", root, "10.0.1.1", user).ok();
    let login =
        say("POST", "auth/userpass/login/mallory", "", "10.0.1.45", json!({ "password": "correct horse" })).ok();
    let token = login["auth"]["client_token"].as_str().expect("a token").to_string();
    say("GET", secret, &token, "10.0.1.45", Value::Null).ok();
    assert_eq!(say("GET", "secret/data/other", &token, "10.0.1.45", Value::Null).status, 403);

    let text = wait_for_audited_response(&log, "secret/data/other");
    let log = log.display().to_string();
    assert!(!["hunter2", "correct horse", root, &token].iter().any(|hidden| text.contains(hidden)), "{text}");
    let ask = |query: &str| objects(&shell(&format!("cat {log} | jq {query}")));
    // Find all requests for a path: each has a request entry and a response entry.
    let found = ask("'select(.request.path == \"secret/data/webapp/production\")'");
    assert_eq!(found.len(), 4, "{found:?}");
    let read = &found[3];
    assert_eq!(read["type"], "response");
    assert_eq!(read["auth"]["display_name"], "userpass-mallory");
    assert_eq!(read["auth"]["policies"], json!(["default", "webapp"]));
    assert_eq!(read["request"]["remote_address"], "10.0.1.45");
    assert_eq!(read["response"]["mount_type"], "kv");
    // Find denied requests.
    let denied =
        ask("'select(.response.data.error != null) | {time: .time, path: .request.path, error: .response.data.error}'");
    assert_eq!(denied.len(), 1, "{denied:?}");
    assert_eq!((&denied[0]["path"], &denied[0]["error"]), (&json!("secret/data/other"), &json!("permission denied")));
    // Find requests from an address: a login, a read and a refusal.
    assert_eq!(ask("'select(.request.remote_address == \"10.0.1.45\")'").len(), 6);
    // Count requests by path.
    let counts = shell(&format!(
        "cat {log} | jq -r 'select(.type == \"request\") | .request.path' | sort | uniq -c | sort -rn | head -20"
    ));
    assert!(counts.lines().any(|line| line.split_whitespace().eq(["2", secret])), "{counts}");
    // Find requests with root tokens.
    let by_root = ask("'select(.auth.policies | index(\"root\"))'");
    assert!(!by_root.is_empty() && by_root.iter().all(|entry| entry["auth"]["display_name"] == "root"), "{by_root:?}");
    assert!(by_root.iter().any(|entry| entry["request"]["path"] == "auth/userpass/users/mallory"));

    // The runbook's queries, on a copy of the log.
    let folder = folder.join("investigation");
    std::fs::create_dir(&folder).expect("a folder");
    let at = folder.display();
    shell(&format!("cp {log} {at}/"));
    shell(&format!(
        "cat {at}/audit.log | jq 'select(.auth.display_name == \"userpass-mallory\")' > {at}/suspicious.json"
    ));
    // The response of the login, and both entries of the read and of the refusal.
    assert_eq!(objects(&shell(&format!("cat {at}/suspicious.json"))).len(), 5);
    shell(&format!(
        "cat {at}/audit.log | jq 'select(.request.remote_address | startswith(\"10.0.1.4\"))' >> {at}/suspicious.json"
    ));
    shell(&format!("cat {at}/suspicious.json | jq -r '.auth.accessor' | sort -u > {at}/compromised-accessors.txt"));
    let accessors = shell(&format!("cat {at}/compromised-accessors.txt"));
    let accessors: Vec<&str> = accessors.lines().filter(|accessor| *accessor != "null").collect();
    assert_eq!(accessors.len(), 1, "{accessors:?}");
    bao.run_args(&["token", "revoke", "-accessor", accessors[0]], "").expect_success();
    assert_eq!(say("GET", secret, &token, "10.0.1.45", Value::Null).status, 403);

    // Each audit device has the same entries.
    let last = text.lines().last().expect("a line");
    let id = serde_json::from_str::<Value>(last).expect("JSON")["request"]["id"].as_str().expect("an id").to_string();
    let has = |lines: &Receiver<String>| {
        poll_until("the log has the entry", 20, || lines.recv().ok().filter(|line| line.contains(&id)))
    };
    assert!(has(&collected).starts_with('{'));
    assert!(has(&messages).starts_with("<38>"), "facility auth, severity info");
}

#[test]
fn unusable_audit_devices_are_refused_with_the_reason() {
    needs!("bao");
    let cluster = Cluster::start_ready(1);
    let folder = cluster.folder.path();
    std::fs::write(folder.join("notes.txt"), "not an audit log\n").expect("a file");
    let closed = TcpListener::bind("127.0.0.1:0").expect("a port").local_addr().expect("an address");
    let at = |name: &str| folder.join(name).display().to_string();
    let data = cluster.nodes[0].data_dir();
    for (device, word) in [
        (format!("file file_path={}", at("notes.txt/audit.log")), "Not a directory"),
        (format!("file file_path={}", at("")), "Is a directory"),
        (format!("file file_path={}", at("notes.txt")), "not an audit log"),
        (format!("file file_path={}", data.join("audit.log").display()), "own files"),
        (format!("file file_path={} mode=rw", at("a")), "mode"),
        (format!("file file_path={} mode=0755", at("a")), "mode"),
        ("file".to_string(), "file_path is required"),
        (format!("syslog facility=NOPE socket_path={}", at("none")), "invalid syslog facility"),
        (format!("syslog socket_path={}", at("none")), "No such file"),
        (format!("socket address={closed}"), "refused"),
        ("nonsense".to_string(), "unknown backend type"),
    ] {
        let said = cluster.bao(0).run(&format!("audit enable {device}"));
        assert!(said.expect_failure(2).contains(word), "{device}: {said}");
        assert_eq!(cluster.nodes[0].get("sys/audit", &cluster.root).ok()["data"], json!({}), "{device}");
    }
    let left: Vec<PathBuf> = ["a", "none"].iter().map(|name| folder.join(name)).filter(|path| path.exists()).collect();
    assert!(left.is_empty(), "{left:?}");
    assert_eq!(std::fs::read_to_string(folder.join("notes.txt")).expect("a file"), "not an audit log\n");
    assert!(cluster.put(0, "app", "goes on"));
}

#[test]
fn a_node_serves_after_any_way_of_making_room_for_its_audit_file() {
    let mut cluster = Cluster::start_ready(1);
    let file = cluster.folder.path().join("audit.log");
    let device = json!({ "type": "file", "options": { "file_path": file } });
    cluster.active().http("PUT", "sys/audit/file", &cluster.root, &device).ok();
    for line in
        ["echo >audit.log", "tail -c 50 audit.log >end; mv end audit.log", "mv audit.log far; ln -s far audit.log"]
    {
        cluster.nodes[0].kill();
        let done = std::process::Command::new("sh").args(["-c", line]).current_dir(cluster.folder.path()).status();
        assert!(done.expect("a shell").success());
        cluster.nodes[0].start();
        cluster.unseal_all();
        poll_until(line, 30, || cluster.put(0, "app", "audited").then_some(()));
        assert!(std::fs::read_to_string(&file).expect("the log").contains("secret/data/app"), "{line}");
    }
}

/// The contents of a malformed body may only reach its sender.
#[test]
fn no_part_of_a_malformed_body_is_written() {
    let cluster =
        Cluster::start_ready_with(1, &ExtraConfig { top: "log_level = \"trace\"".into(), ..ExtraConfig::default() });
    let log = cluster.folder.path().join("audit.log");
    ours(&cluster, &format!("audit enable file file_path={}", log.display()));
    cluster.nodes[0].http("POST", "sys/auth/userpass", &cluster.root, &json!({ "type": "userpass" })).ok();
    let user = json!({ "password": "correct horse" });
    cluster.nodes[0].http("POST", "auth/userpass/users/ann", &cluster.root, &user).ok();
    let long = format!(r#"{{"data": {{"a": "{}MARK"#, "x".repeat(100_000));
    let bodies = [
        "MARK",
        r#""MARK""#,
        r#"["MARK"]"#,
        r#"{"data": {"a": "MARK"#,
        r#"{"data": {"a": "MARK"}"#,
        r#"{"data": {"a": "MARK"}} more"#,
        r#"{"data": {"a": "MARK\q"}}"#,
        r#"{"data": "MARK", "options": "MARK"}"#,
        r#"{"data": ["MARK"], "password": {"a": 1}}"#,
        r#"{"password": ["MARK"], "key": "MARK", "ttl": "MARK", "policies": {"a": "MARK"}}"#,
        "data=MARK&password=MARK",
        long.as_str(),
    ];
    let paths = ["secret/data/a", "auth/userpass/login/ann", "auth/token/create", "sys/unseal", "sys/policies/acl/a"];
    for (path, body) in paths.iter().flat_map(|path| bodies.iter().map(move |body| (path, body))) {
        let headers = [("X-Vault-Token", cluster.root.as_str()), ("Content-Type", "application/json")];
        let answer = call(cluster.nodes[0].api, "POST", path, &headers, body.as_bytes()).expect("an answer");
        assert!(answer.status >= 200 && answer.status < 500, "{path} {body}: {}", answer.status_and_body());
    }
    for (name, text) in
        [("audit log", std::fs::read_to_string(&log).expect("the log")), ("log", cluster.nodes[0].log())]
    {
        let found: Vec<&str> = text.lines().filter(|line| line.contains("MARK")).collect();
        assert!(found.is_empty(), "{name}: {found:#?}");
    }
}

/// Counts the entries for a path in a log and in its rotated files, as `audit query` finds them, by type.
fn count(cluster: &Cluster, path: &str, log: &Path) -> [usize; 2] {
    ["request", "response"].map(|kind| {
        let line = format!("audit query -path={path} -type={kind} {}", log.display());
        ours(cluster, &line).lines().count()
    })
}

/// Uses the guide's configuration of `logrotate` with other paths and another owner.
#[test]
fn logrotate_loses_no_entry() {
    needs!("logrotate");
    let folder = tempfile::tempdir().expect("a folder");
    let (log, pid) = (folder.path().join("audit.log"), folder.path().join("vault.pid"));
    let top = format!("pid_file = \"{}\"", pid.display());
    let cluster = Cluster::start_ready_with(1, &ExtraConfig { top, ..ExtraConfig::default() });
    ours(&cluster, &format!("audit enable file file_path={}", log.display()));
    let recipe = |how: &str| {
        let recipe = format!(
            "{} {{\ndaily\nrotate 90\ncompress\ndelaycompress\nmissingok\nnotifempty\n{how}\n}}\n",
            log.display()
        );
        let file = folder.path().join("recipe");
        std::fs::write(&file, recipe).expect("a file");
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o644)).expect("its mode");
        // `logrotate` is not in every user's path.
        let path = format!("{}:/usr/sbin", std::env::var("PATH").unwrap_or_default());
        let mut logrotate = Command::new("logrotate");
        logrotate.env("PATH", path).arg("-f").arg("-s").arg(folder.path().join("state")).arg(file);
        let output = logrotate.output().expect("logrotate (ci/setup --tests installs it)");
        assert!(output.status.success() && output.stderr.is_empty(), "{}", String::from_utf8_lossy(&output.stderr));
    };
    let hang_up = format!(
        "create 0600\npostrotate\n/usr/bin/kill -HUP $(cat {} 2>/dev/null) 2>/dev/null || true\nendscript",
        pid.display()
    );
    let mut written = 0;
    for round in 1..=3 {
        // Write during the rotation.
        std::thread::scope(|scope| {
            let writer = scope.spawn(|| (0..50).filter(|_| cluster.put(0, "app", "served")).count());
            recipe(&hang_up);
            written += writer.join().expect("it ends");
        });
        poll_until("the new file is used", 20, || {
            written += usize::from(cluster.put(0, "app", "served"));
            std::fs::metadata(&log).is_ok_and(|log| log.len() > 0).then_some(())
        });
        assert_eq!(count(&cluster, "secret/data/app", &log), [written; 2], "in round {round}");
    }
    assert!(folder.path().join("audit.log.3.gz").exists() && folder.path().join("audit.log.1").exists());

    recipe("copytruncate");
    assert_eq!(std::fs::metadata(&log).expect("the log").len(), 0);
    written += usize::from(cluster.put(0, "app", "served"));
    assert!(std::fs::read_to_string(&log).expect("the log").starts_with("{\"time\""), "zeros before the first line");
    assert_eq!(count(&cluster, "secret/data/app", &log), [written; 2]);
}

/// After a restore on another site, the restored audit devices may not work there, and nobody could disable them.
#[test]
fn an_audit_override_replaces_unusable_devices() {
    let mut cluster = Cluster::start_ready(1);
    let folder = cluster.folder.path().to_path_buf();
    let socket = folder.join("collector");
    let collector = UnixDatagram::bind(&socket).expect("a socket");
    let lost = json!({ "type": "socket", "options": { "socket_type": "unix", "address": socket } });
    cluster.nodes[0].http("PUT", "sys/audit/lost", &cluster.root, &lost).ok();
    drop(collector);
    std::fs::remove_file(&socket).expect("a file");
    // The node can still be unsealed, and reports the failure.
    cluster.nodes[0].terminate();
    cluster.nodes[0].start();
    cluster.unseal_all();
    let refused = cluster.nodes[0].http("PUT", "sys/audit/new", &cluster.root, &lost);
    assert!(refused.status >= 500 && refused.text().contains("lost/"), "{}", refused.status_and_body());
    assert_contains_all(&refused.text(), &["operator audit-override"]);

    let config = cluster.nodes[0].config_path().display().to_string();
    let log = folder.join("override.log");
    let override_with = |device: &str| ours(&cluster, &format!("operator audit-override -config={config} {device}"));
    override_with(&format!("file file_path={}", log.display()));
    assert!(override_with("").contains("override.log"));
    cluster.nodes[0].signal(Signal::HUP);
    poll_until("it serves", 20, || cluster.put(0, "app", "served").then_some(()));
    let text = std::fs::read_to_string(&log).expect("the log");
    let first: Value = serde_json::from_str(text.lines().next().expect("a line")).expect("JSON");
    assert_eq!(first["type"], "override", "{first}");
    let listed = cluster.nodes[0].get("sys/audit", &cluster.root).ok();
    assert!(listed["data"]["lost/"]["degraded"].as_str().is_some_and(|why| why.contains("audit-override")), "{listed}");

    cluster.nodes[0].http("DELETE", "sys/audit/lost", &cluster.root, &Value::Null).ok();
    let found = json!({ "type": "file", "options": { "file_path": folder.join("new.log") } });
    cluster.nodes[0].http("PUT", "sys/audit/new", &cluster.root, &found).ok();
    override_with("-end");
    cluster.nodes[0].signal(Signal::HUP);
    poll_until("the new device is used", 20, || {
        assert!(cluster.put(0, "app", "served"));
        std::fs::read_to_string(folder.join("new.log")).is_ok_and(|text| text.contains("secret/data/app")).then_some(())
    });
}
