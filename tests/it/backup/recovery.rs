//! Recovery from a loaded snapshot on real nodes, with our client and Vault's.

use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};

use crate::support::{Cluster, assert_contains_all, call, find_program, poll_until, wait_for_audited_response};

#[track_caller]
pub(super) fn run(cluster: &Cluster, node: usize, line: &str) -> String {
    let (code, text) = cluster.run_own_cli(node, line);
    assert_eq!(code, Some(0), "{line}: {text}");
    text
}

/// Saves a snapshot, loads it, and returns its id.
fn load_present_state(cluster: &Cluster, node: usize) -> String {
    let file = cluster.folder.path().join("saved.snap");
    run(cluster, node, &format!("operator raft snapshot save {}", file.display()));
    run(cluster, node, &format!("operator raft snapshot load -field=snapshot_id {}", file.display()))
}

#[test]
fn a_mount_comes_back_through_a_standby_under_writes() {
    let cluster = Cluster::start_ready(3);
    let (active, standby, is_done) = (cluster.active(), cluster.standby_index(), AtomicBool::new(false));
    run(&cluster, standby, "secrets enable -path=lost kv-v2");
    run(&cluster, standby, "kv put lost/app password=old");
    let id = load_present_state(&cluster, standby);
    let commands = ["secrets disable lost".to_string(), format!("recover -snapshot-id={id} sys/mounts/lost")];
    let (outputs, written) = std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let numbers = (0..u32::MAX).take_while(|number| *number == 0 || !is_done.load(Ordering::Relaxed));
            numbers.map(|number| format!("k{number}")).filter(|key| cluster.put(standby, key, key)).collect::<Vec<_>>()
        });
        let outputs = commands.map(|line| cluster.run_own_cli(standby, &line));
        is_done.store(true, Ordering::Relaxed);
        (outputs, writer.join().expect("the writer"))
    });
    assert!(outputs.iter().all(|(code, _)| *code == Some(0)), "{outputs:?}");
    assert_eq!(run(&cluster, standby, "kv get -field=password lost/app"), "old");
    assert!(!written.is_empty() && written.iter().all(|key| cluster.read(standby, key).as_ref() == Some(key)));

    let file = cluster.folder.path().join("export.snap");
    let said = run(&cluster, standby, &format!("operator raft snapshot save -snapshot-id={id} {}", file.display()));
    assert_contains_all(&said, &["WARNING", "revocations of tokens"]);
    let changes = run(&cluster, standby, &format!("operator raft snapshot restore -dry-run {}", file.display()));
    assert_contains_all(&changes, &["Would be removed"]);

    run(&cluster, standby, "operator step-down");
    let is_empty = || std::fs::read_dir(active.data_dir().join("scratch")).expect("a folder").next().is_none();
    poll_until("the old leader removes the snapshot", 60, || is_empty().then_some(()));
    let (_, said) = cluster.run_own_cli(standby, &format!("read -snapshot-id={id} secret/data/k0"));
    assert_contains_all(&said, &["load it again"]);
}

#[test]
fn a_folder_comes_back_and_is_audited() {
    let mut cluster = Cluster::start_ready(1);
    let log = cluster.folder.path().join("audit.log");
    run(&cluster, 0, &format!("audit enable file file_path={}", log.display()));
    assert!(["team/same", "team/changed", "team/a/größe", "team/deleted", "other"].iter().all(|key| cluster.put(
        0,
        &encode(key),
        "old"
    )));
    assert!(["odd/a", "odd/a%20"].iter().all(|key| cluster.put(0, key, key)));
    run(&cluster, 0, "kv delete secret/team/deleted");
    let id = load_present_state(&cluster, 0);
    assert!(["team/changed", "team/later", "other"].iter().all(|key| cluster.put(0, key, "new")));
    run(&cluster, 0, "kv metadata delete secret/team/a/größe");
    for (flags, summary) in [
        ("-dry-run -overwrite secret/data/team", "Would recover 2; 1 unchanged; 1 deleted"),
        ("secret/data/team", "Kept: secret/data/team/changed"),
        ("-overwrite secret/data/team", "Recovered 1; 2 unchanged"),
        ("secret/data/team", "Recovered 0; 3 unchanged"),
        ("-from=secret/data/team secret/data/copy", "Recovered 3; 0 unchanged"),
    ] {
        assert_contains_all(&run(&cluster, 0, &format!("recover -snapshot-id={id} -recursive {flags}")), &[summary]);
    }
    let (_, said) =
        cluster.run_own_cli(0, &format!("recover -snapshot-id={id} -recursive -from=secret/data/odd secret/data/new"));
    assert_contains_all(&said, &["Recovered 1;", "ends with a space"]);
    for command in ["read -snapshot-id=", "list -snapshot-id=", &format!("recover -snapshot-id={id} -from=")] {
        assert_contains_all(&cluster.run_own_cli(0, &format!("{command} secret/data/other")).1, &["must not be empty"]);
    }
    for (key, value) in [("team/changed", "old"), ("copy/a/größe", "old"), ("team/later", "new"), ("other", "new")] {
        assert_eq!(cluster.read(0, &encode(key)).as_deref(), Some(value), "{key}");
    }
    let log = std::fs::read_to_string(log).expect("the audit log");
    let mut requests = log.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON")["request"].take());
    let entry = requests.find(|request| request["path"] == "secret/data/copy/same").expect("an entry");
    assert_eq!(
        json!([entry["operation"], entry["snapshot_id"], entry["recover_source_path"]]),
        json!(["recover", id, "secret/data/team/same"])
    );

    let node = &mut cluster.nodes[0];
    node.kill();
    assert!(node.data_dir().join("scratch").exists());
    node.start();
    assert!(!node.data_dir().join("scratch").exists(), "a start removes the loaded snapshot");
}

#[test]
fn recoveries_are_filtered_and_rehearsed() {
    let cluster = Cluster::start_ready(1);
    let (node, [log, file]) =
        (&cluster.nodes[0], ["audit.log", "new.hcl"].map(|name| cluster.folder.path().join(name)));
    let write_rule = |capabilities: &[&str]| {
        std::fs::write(&file, format!(r#"path "secret/*" {{ capabilities = {capabilities:?} }}"#)).expect("a file");
    };
    write_rule(&["read", "recover"]);
    run(&cluster, 0, &format!("policy write app {}", file.display()));
    run(&cluster, 0, "audit enable -path=all file file_path=discard");
    let options = json!({ "file_path": log, "filter": "operation == recover" });
    assert_eq!(
        node.http("POST", "sys/audit/file", &cluster.root, &json!({ "type": "file", "options": options })).status,
        204
    );
    assert!(cluster.put(0, "a", "old"));
    let (token, id) = (run(&cluster, 0, "token create -policy=app -field=token"), load_present_state(&cluster, 0));
    let headers = [("X-Vault-Token", token.as_str()), ("X-Vault-Recover-Source-Path", "secret/data/a")];
    for name in ["a", "copy"] {
        let path = format!("secret/data/{name}?recover_snapshot_id={id}");
        assert_eq!(call(node.api, "PUT", &path, &headers, b"").expect("an answer").status, 200);
    }
    assert_eq!(wait_for_audited_response(&log, "secret/data/copy").matches(r#""type":"response""#).count(), 2);
    for (capabilities, counts) in
        [(["read", "recover"], [0, 0]), (["read", "update"], [2, 0]), (["list", "recover"], [0, 1])]
    {
        write_rule(&capabilities);
        let (_, text) =
            cluster.run_own_cli(0, &format!("policy rehearse -format=json app {} {}", file.display(), log.display()));
        let report: Value = serde_json::from_str(&text).expect("JSON");
        assert_eq!(json!([report["newly_denied"]["count"], report["unknown"]["count"]]), json!(counts), "{text}");
    }
}

fn encode(key: &str) -> String {
    holdfast::client::encode::path(key)
}

#[test]
fn requests_of_vaults_clients_work() {
    let Some(program) = find_program("vault") else { return };
    let cluster = Cluster::start_ready(1);
    let node = &cluster.nodes[0];
    run(&cluster, 0, "write cubbyhole/app password=old");
    let id = load_present_state(&cluster, 0);
    run(&cluster, 0, "delete cubbyhole/app");
    let vault = cluster.bao(0).with_program(&program);
    assert_eq!(
        vault.run(&format!("read -snapshot-id={id} -field=password cubbyhole/app")).expect_success().trim(),
        "old"
    );
    assert_eq!(vault.run(&format!("list -snapshot-id={id} -format=json cubbyhole")).json(), json!(["app"]));

    let headers = [("X-Vault-Token", cluster.root.as_str()), ("X-Vault-Recover-Snapshot-Id", id.as_str())];
    let with_id = |path: &str| format!("{path}_snapshot_id={id}");
    for (method, path, headers, status) in [
        ("RECOVER", "cubbyhole/app".to_string(), &headers[..1], 400),
        ("PUT", "cubbyhole/app?recover_snapshot_id=other".to_string(), &headers[..], 400),
        ("DELETE", "cubbyhole/app".to_string(), &headers[..], 400),
        ("DELETE", with_id("cubbyhole/app?read"), &headers[..1], 400),
        ("GET", with_id("sys/health?read"), &headers[..1], 400),
        ("PUT", with_id("cubbyhole/app?recover"), &headers[..], 200),
    ] {
        assert_eq!(call(node.api, method, &path, headers, b"").expect("an answer").status, status, "{method} {path}");
    }
    run(&cluster, 0, &format!("operator raft snapshot unload {id}"));
    vault.run(&format!("read -snapshot-id={id} cubbyhole/app")).expect_failure(2);
    assert_eq!(run(&cluster, 0, "read -field=password cubbyhole/app"), "old");
}
