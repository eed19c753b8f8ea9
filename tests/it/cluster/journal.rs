//! The journals of real servers, and `operator incident`.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;

use rustix::process::Signal;
use serde_json::json;

use crate::support::network::SmallDisk;
use crate::support::node::list_tree;
use crate::support::{Cluster, ExtraConfig, assert_contains_all, poll_until};
use holdfast_core::journal::bundle::{Bundle, Journal};
use holdfast_core::journal::event::{Event, Role, SLOT_MS, Slot};

fn read_bundle(path: &Path) -> Bundle {
    Bundle::decode(&std::fs::read(path).expect("a file")).expect("a bundle")
}

fn has_event(journal: &Journal, is_wanted: impl Fn(&Event) -> bool) -> bool {
    journal.records.iter().any(|record| is_wanted(&record.event))
}

/// Waits until the event is in the node's data directory, and returns that journal.
fn wait_for_event(cluster: &Cluster, node: usize, what: &str, is_wanted: impl Fn(&Event) -> bool) -> Journal {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let (disk, data_dir) = (holdfast::Runtime::real().disk, cluster.nodes[node].data_dir());
    poll_until(what, 30, || {
        runtime.block_on(Journal::read(&disk, &data_dir)).ok().filter(|journal| has_event(journal, &is_wanted))
    })
}

#[test]
fn a_failed_start_is_recorded_with_its_kind() {
    let mut cluster = Cluster::start_ready(1);
    let node = &mut cluster.nodes[0];
    node.terminate();
    let _taken = std::net::TcpListener::bind(("127.0.0.1", node.api)).expect("the port is free");
    node.spawn(&[&format!("-config={}", node.config_path().display())]);
    assert!(!node.wait_for_exit(30).success());
    let expected = Event::StartFailed { part: "listener".into(), reason: "address_in_use".into() };
    assert_eq!(
        wait_for_event(&cluster, 0, "the failed start", |event| *event == expected).node_id,
        cluster.nodes[0].name
    );
}

#[test]
fn an_outage_is_recorded_and_collected() {
    let mut cluster = Cluster::start_ready(3);
    let folder = cluster.folder.path().to_path_buf();
    let command = |file: &str| format!("operator incident -output={}", folder.join(file).display());
    let leader = cluster.active_index();
    let (frozen, killed) = ((leader + 1) % 3, (leader + 2) % 3);
    let names: Vec<String> = cluster.nodes.iter().map(|node| node.name.clone()).collect();
    assert!(cluster.put(killed, "private-path", "private-value"));
    cluster.active().http("POST", "sys/leases/revoke-prefix/secret/private-path", &cluster.root, &json!({})).ok();
    let policy = json!({ "policy": r#"path "private-rule" { capabilities = ["read"] }"# });
    cluster.active().http("PUT", "sys/policies/acl/private-policy", &cluster.root, &policy).ok();
    cluster.active().http("DELETE", "secret/data/private-path", &cluster.root, &json!({})).ok();
    assert_eq!(cluster.active().get("secret/data/private-path", "private-token").status, 403);
    let post = |path: &str, body| cluster.active().http("POST", path, &cluster.root, &body);
    post("sys/auth/private-mount", json!({ "type": "userpass" })).ok();
    post("auth/private-mount/users/private-user", json!({ "password": "private-password" })).ok();
    for _ in 0..5 {
        assert_eq!(post("auth/private-mount/login/private-user", json!({ "password": "wrong" })).status, 400);
    }
    let has_write = |event: &Event| matches!(event, Event::Activity(minute) if minute.writes.slots.contains(&Slot::Succeeded) && minute.peers.len() == 2);
    wait_for_event(&cluster, killed, "the write and the probes", has_write);

    let (code, text) = cluster.run_own_cli(frozen, &command("all"));
    assert_eq!(code, Some(0), "{text}");
    let bundle = read_bundle(&folder.join("all"));
    assert_eq!(bundle.journals.len(), 3);
    let content = format!("{bundle:?}");
    assert_contains_all(&content, &["sys/init", "sys/unseal", "sys/leases/revoke-prefix/{", "max_lease_ttl"]);
    assert_contains_all(&content, &["Change { name: \"sys/policies/acl/{", "\"kv/data/{path...}\", is_deletion: true"]);
    assert_contains_all(&content, &["\"kv/data/{path...}\", reason: InvalidToken", "Change { name: \"lockout\""]);
    assert!(!content.contains("\"kv/data/{path...}\", is_deletion: false"), "a write of a secret is no change");
    for secret in ["private-", cluster.root.as_str(), cluster.shares[0].as_str()] {
        assert!(!content.contains(secret), "{secret}");
    }
    assert_eq!(cluster.run_own_cli(frozen, &command("all")).0, Some(1), "a bundle is not replaced");

    cluster.nodes[killed].kill();
    let address = cluster.nodes[leader].address().replace("://", "://ann:private-password@");
    let (code, text) = cluster.run_own_cli(leader, &format!("{} -address={address}", command("two")));
    assert_eq!(code, Some(2), "{text}");
    let bundle = read_bundle(&folder.join("two"));
    assert_eq!((bundle.journals.len(), &bundle.missing[0].source), (2, &names[killed]));
    assert!(bundle.missing[0].reason.contains("://[redacted]@"), "{:?}", bundle.missing);

    cluster.nodes[frozen].pause();
    let mut missing = vec![names[frozen].clone(), names[killed].clone()];
    missing.sort();
    let line = format!("the quorum is lost: no answer from {}", missing.join(", "));
    let lost = Event::QuorumLost { missing };
    wait_for_event(&cluster, leader, "the lost quorum", |event| *event == lost);
    poll_until("the line in the log", 30, || cluster.nodes[leader].log().contains(&line).then_some(()));

    // The directories of a running, a frozen and a killed node can be read, and stay as they are.
    let change_times = |directory: &Path| -> Vec<_> {
        list_tree(directory).iter().map(|path| path.metadata().and_then(|data| data.modified()).ok()).collect()
    };
    let before = change_times(&cluster.nodes[killed].data_dir());
    let directories: Vec<String> = cluster.nodes.iter().map(|node| node.data_dir().display().to_string()).collect();
    let (code, text) = cluster.run_own_cli(killed, &format!("{} {}", command("disks"), directories.join(" ")));
    assert_eq!(code, Some(0), "{text}");
    assert_eq!(change_times(&cluster.nodes[killed].data_dir()), before);
    let journals = read_bundle(&folder.join("disks")).journals;
    assert!(has_event(&journals[killed], has_write));
    assert!(!has_event(&journals[killed], |event| *event == Event::Stopped));
    assert!(has_event(&journals[leader], |event| matches!(event, Event::Role { role: Role::Active, .. })));

    cluster.nodes[frozen].signal(Signal::CONT);
    wait_for_event(&cluster, frozen, "the pause", |event| matches!(event, Event::Paused { .. }));
    wait_for_event(&cluster, leader, "the quorum", |event| *event == Event::QuorumRestored);
    cluster.nodes[killed].start();
    cluster.nodes[killed].terminate();
    let journal = wait_for_event(&cluster, killed, "the orderly stop", |event| *event == Event::Stopping);
    assert!(has_event(&journal, has_write), "the restart keeps the last minute");
}

#[test]
fn collecting_needs_sudo_or_the_data_directory() {
    let cluster = Cluster::start_ready_quick(1);
    let (node, root, folder) = (&cluster.nodes[0], &cluster.root, cluster.folder.path());
    assert_eq!(node.get("sys/journal", "").status, 403);
    let (sudo, denial) = (r#""read", "sudo""#, r#"path "sys/config/*" { capabilities = ["deny"] }"#);
    for (capabilities, other_rule, status) in [(r#""read""#, "", 403), (sudo, "", 200), (sudo, denial, 403)] {
        let policy =
            json!({ "policy": format!("path \"sys/journal\" {{ capabilities = [{capabilities}] }}\n{other_rule}") });
        node.http("POST", "sys/policies/acl/collector", root, &policy).ok();
        let created = node.http("POST", "auth/token/create", root, &json!({ "policies": ["collector"] })).ok();
        assert_eq!(node.get("sys/journal", created["auth"]["client_token"].as_str().expect("a token")).status, status);
    }
    assert_eq!(node.get("sys/journal?node_id=stranger", root).status, 400);
    let debug = |name: &str, flags: &str| {
        let output = folder.join(name);
        let line = format!("debug -duration=1ms -target=journal -compress=false -output={}{flags}", output.display());
        let (code, text) = cluster.run_own_cli(0, &line);
        assert_eq!(code, Some(0), "{text}");
        assert_eq!(read_bundle(&output.join("incident.jsonl.gz")).journals[0].node_id, node.name);
    };
    debug("unsealed", "");

    node.http("POST", "sys/seal", root, &json!({})).ok();
    wait_for_event(&cluster, 0, "the seal", |event| matches!(event, Event::Command { name, .. } if name == "sys/seal"));
    debug("sealed", &format!(" -config={}", node.config_path().display()));
    let command = format!("operator incident -output={}", folder.join("bundle").display());
    let (code, text) = cluster.run_own_cli(0, &command);
    assert!(code == Some(2) && text.contains("DATA_DIR"), "{text}");
    let (code, text) = cluster.run_own_cli(0, &format!("{command} {}", folder.join("absent").display()));
    assert!(code == Some(1) && text.contains("not the data directory"), "{text}");
    assert!(!folder.join("bundle").exists() && !folder.join("absent").exists());
}

#[test]
fn a_full_disk_still_takes_the_journal() {
    in_own_network!();
    let mut cluster = Cluster::prepare(1, &ExtraConfig::default());
    let disk = SmallDisk::mount(cluster.nodes[0].data_dir());
    cluster.nodes[0].start();
    cluster.init(1, 1);
    wait_for_event(&cluster, 0, "the start", |event| matches!(event, Event::Started(_)));
    disk.fill();
    let journal =
        wait_for_event(&cluster, 0, "the full disk", |event| matches!(event, Event::DiskSpace { full: true, .. }));
    assert!(!has_event(&journal, |event| matches!(event, Event::DiskFailed { .. })));
    cluster.nodes[0].terminate();
    wait_for_event(&cluster, 0, "the stop", |event| *event == Event::Stopped);
}

#[test]
fn a_slow_upload_is_no_outage() {
    let cluster = Cluster::start_ready_quick(1);
    let newest_minute = || {
        let journal = Journal::decode(&cluster.nodes[0].get("sys/journal", &cluster.root).body).expect("a journal");
        let newest = journal.records.into_iter().rev().find_map(|record| match record.event {
            Event::Activity(minute) => Some((record.uptime_ms, minute)),
            _ => None,
        });
        newest.expect("a sign of life")
    };
    let mut stream = TcpStream::connect(("127.0.0.1", cluster.nodes[0].api)).expect("a connection");
    stream
        .write_all(b"PUT /v1/secret/a HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 2\r\n\r\n")
        .expect("a head");
    let mut status = [0; 12];
    stream.read_exact(&mut status).expect("the server asks for the body");
    assert_eq!(&status, b"HTTP/1.1 100");
    let began = newest_minute().0 + SLOT_MS;
    let (_, minute) =
        poll_until("four more samples", 30, || Some(newest_minute()).filter(|(now, _)| *now > began + 4 * SLOT_MS));
    let earlier_slots = (began.saturating_sub(minute.from_uptime_ms) / SLOT_MS) as usize;
    assert!(minute.writes.slots.iter().skip(earlier_slots).all(|slot| *slot != Slot::Waiting), "{minute:?}");
}

#[test]
fn a_restore_at_the_start_is_recorded() {
    let original = Cluster::start_ready_quick(1);
    let restore = format!("-restore={}", crate::backup::copies::save_snapshot(&original).display());
    let mut copy = Cluster::prepare(1, &ExtraConfig::default());
    let config = format!("-config={}", copy.nodes[0].config_path().display());
    copy.nodes[0].spawn(&[&config, &restore]);
    wait_for_event(
        &copy,
        0,
        "the restore",
        |event| matches!(event, Event::Command { name, .. } if name == "server -restore"),
    );
}
