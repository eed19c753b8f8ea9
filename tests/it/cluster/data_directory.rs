//! Data directories: their permissions, and damage to their files.

use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};

use crate::backup::copies::{move_data_aside, restore_at_start, save_snapshot};
use crate::support::node::list_tree;
use crate::support::{Cluster, ExtraConfig, poll_until};

#[test]
fn a_damaged_directory_is_reported_and_does_not_affect_other_nodes() {
    let mut cluster = Cluster::start_ready(3);
    for number in 0..30 {
        assert!(cluster.put(number % 3, &format!("app/{number}"), "kept"));
    }
    private(&cluster);
    let node = 2;
    cluster.nodes[node].terminate();
    let kept = cluster.folder.path().join("kept");
    copy(&cluster.nodes[node].data_dir(), &kept);
    let damages: [(&str, Damage); 2] = [("flipped", flip), ("cut", cut)];
    for kind in
        ["/raft/log/0", "/identity", "/node-key", "/state/CURRENT", "/MANIFEST-", "/state/1/CURRENT", ".sst", "/peers"]
    {
        for (what, damage) in damages {
            let files = list_tree(&kept).into_iter().filter(|path| path.is_file());
            let found: Vec<PathBuf> = files.filter(|path| named(path, kind)).collect();
            assert!(!found.is_empty(), "no file with {kind}: {:#?}", list_tree(&kept));
            let noticed = damage_and_start(&mut cluster, node, &kept, &found[0], damage);
            println!("{} {what}: {noticed:?}", found[0].strip_prefix(&kept).expect("inside").display());
            // The other nodes also know the contents of the peers file, so the node sets a damaged file aside.
            let wanted = if kind == "/peers" { Noticed::AndServes } else { Noticed::AndStays };
            assert_eq!(noticed, wanted, "{} {what}: {}", found[0].display(), cluster.nodes[node].log());
            if noticed == Noticed::AndServes {
                // After each start that other nodes have seen, older copies of the directory are invalid.
                cluster.nodes[node].terminate();
                std::fs::remove_dir_all(&kept).expect("a folder");
                copy(&cluster.nodes[node].data_dir(), &kept);
            }
        }
    }
    // The unchanged directory is valid.
    restore(&cluster.nodes[node].data_dir(), &kept);
    cluster.nodes[node].start();
    cluster.unseal(&cluster.nodes[node]);
    check(&cluster, node);
    // An older copy is refused with this reason.
    cluster.nodes[node].kill();
    restore(&cluster.nodes[node].data_dir(), &kept);
    cluster.nodes[node].start();
    poll_until("the copy is refused", 20, || cluster.nodes[node].log().contains("move it aside").then_some(()));
    assert_ne!(cluster.nodes[node].health(), 429);
    cluster.nodes[node].kill();
    // With an empty directory, the node joins again.
    std::fs::remove_dir_all(cluster.nodes[node].data_dir()).expect("a folder");
    cluster.nodes[node].start();
    cluster.unseal(&cluster.nodes[node]);
    check(&cluster, node);
}

#[test]
fn a_start_keeps_the_files_of_an_operator() {
    let mut cluster = Cluster::start_ready(1);
    cluster.nodes[0].terminate();
    let files = [
        "snapshots/vault-snapshot-1774260930123000000.snap",
        "snapshots/20260101/vault.snap",
        "state/1.saved/CURRENT",
        "scratch/notes",
        "restore/vault.snap.new",
    ]
    .map(|name| cluster.nodes[0].data_dir().join(name));
    for file in &files {
        std::fs::create_dir_all(file.parent().expect("a parent")).expect("a folder");
        std::fs::write(file, "kept").expect("a file");
    }
    cluster.nodes[0].start();
    cluster.unseal_all();
    assert_eq!(files.iter().filter(|file| !file.exists()).collect::<Vec<_>>(), Vec::<&PathBuf>::new());
}

#[test]
fn a_sole_node_whose_files_were_deleted_saves_a_snapshot() {
    let mut cluster = Cluster::start_ready(1);
    assert!(cluster.put(0, "app", "flushed"));
    save_snapshot(&cluster);
    assert!(cluster.put(0, "other", "in memory"));
    for path in list_tree(&cluster.nodes[0].data_dir()).iter().filter(|path| path.is_file()) {
        std::fs::remove_file(path).expect("a file");
    }
    cluster.nodes[0].wait_for_log(&["save a snapshot before it stops"]);
    let snapshot = save_snapshot(&cluster);
    assert_eq!(cluster.read(0, "app").as_deref(), Some("flushed"));

    move_data_aside(&mut cluster.nodes[0]);
    restore_at_start(&mut cluster.nodes[0], &snapshot);
    cluster.unseal(&cluster.nodes[0]);
    assert_eq!(poll_until("the restored node serves", 30, || cluster.read(0, "app")), "flushed");
    assert_eq!(cluster.read(0, "other").as_deref(), Some("in memory"));
}

#[test]
fn a_node_whose_log_ends_in_zeros_does_not_vote() {
    let mut cluster = Cluster::start_ready(3);
    for number in 0..30 {
        assert!(cluster.put(number % 3, &format!("app/{number}"), "kept"));
    }
    let (node, other) = (cluster.standby_index(), cluster.active_index());
    let third = (0..3).find(|at| ![node, other].contains(at)).expect("a third node");
    // After a normal stop, the node itself notices that data is missing.
    cluster.nodes[node].terminate();
    let kept = cluster.folder.path().join("kept");
    copy(&cluster.nodes[node].data_dir(), &kept);
    let log = list_tree(&kept).into_iter().find(|path| named(path, "/raft/log/0")).expect("a log");
    assert_eq!(damage_and_start(&mut cluster, node, &kept, &log, zeros), Noticed::AndStays);
    // The unchanged directory is valid. After a crash, only the nodes that got its acknowledgements know that data is
    // missing.
    restore(&cluster.nodes[node].data_dir(), &kept);
    cluster.nodes[node].start();
    cluster.unseal(&cluster.nodes[node]);
    for number in 0..30 {
        assert!(cluster.put(other, &format!("app/{number}"), "kept"));
    }
    poll_until("the node has all data", 20, || (cluster.read(node, "app/29").as_deref() == Some("kept")).then_some(()));
    cluster.nodes[node].kill();
    std::fs::remove_file(cluster.nodes[node].data_dir().join("raft/log-end")).expect("a file");
    let log = cluster.nodes[node].data_dir().join(log.strip_prefix(&kept).expect("inside"));
    std::fs::write(&log, zeros(std::fs::read(&log).expect("a file"))).expect("a file");
    cluster.nodes[node].start();
    poll_until("the node reports why it does not take part", 20, || {
        let answer = cluster.nodes[node].get("sys/health", "");
        let reason = answer.json()["reason"].as_str().unwrap_or_default().to_string();
        (answer.status == 503 && reason.contains("has acknowledged") && reason.contains("aside")).then_some(())
    });
    poll_until("the log has the message", 10, || {
        cluster.nodes[node].log().contains("raft/log: the log is damaged").then_some(())
    });
    // The damaged node belongs to no quorum.
    cluster.nodes[third].kill();
    let body = serde_json::json!({ "data": { "value": "must not be acknowledged" } });
    let answer = cluster.nodes[other].http("POST", "secret/data/alone", &cluster.root, &body);
    assert_ne!(answer.status, 200, "{}", answer.text());
    cluster.nodes[third].start();
    cluster.unseal(&cluster.nodes[third]);
    check(&cluster, other);
    // With an empty directory, the node joins again.
    cluster.nodes[node].kill();
    std::fs::remove_dir_all(cluster.nodes[node].data_dir()).expect("a folder");
    cluster.nodes[node].start();
    cluster.unseal(&cluster.nodes[node]);
    check(&cluster, node);
}

#[test]
fn a_leader_that_cannot_read_its_log_gives_up_leadership_and_reports_why() {
    needs!("bao");
    let mut cluster = Cluster::start_ready(3);
    let used = |bytes: &[u8]| bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
    let log_of = |cluster: &Cluster, node: usize| {
        list_tree(&cluster.nodes[node].data_dir()).into_iter().find(|path| named(path, "/raft/log/0")).expect("a log")
    };
    let late = cluster.standby_index();
    cluster.nodes[late].kill();
    let others: Vec<usize> = (0..3).filter(|node| *node != late).collect();
    let before = others.iter().map(|node| used(&std::fs::read(log_of(&cluster, *node)).expect("a file"))).max();
    for number in 0..30 {
        assert!(cluster.put(others[0], &format!("app/{number}"), "kept"));
    }
    // After a restart, the nodes have no log entries in memory.
    for node in &others {
        cluster.nodes[*node].terminate();
    }
    for node in &others {
        cluster.nodes[*node].start();
    }
    for node in &others {
        cluster.unseal(&cluster.nodes[*node]);
    }
    let rotten = cluster.active_index();
    let log = log_of(&cluster, rotten);
    let (from, bytes) = (before.expect("two logs") / 4096 * 4096 + 4096, std::fs::read(&log).expect("a file"));
    let damaged: Vec<u8> = bytes[from..used(&bytes)].iter().map(|byte| byte ^ 0x10).collect();
    std::fs::File::options()
        .write(true)
        .open(&log)
        .and_then(|file| file.write_all_at(&damaged, from as u64))
        .expect("rot");
    // This node needs the entries that the leader must read from its disk.
    cluster.nodes[late].start();
    cluster.unseal(&cluster.nodes[late]);
    poll_until("the leader reports the damage", 20, || {
        let health = cluster.nodes[rotten].get("sys/health", "");
        (health.status == 503 && health.json()["reason"].as_str()?.contains("entry")).then_some(())
    });
    poll_until("another node leads, and all data is there", 20, || {
        (cluster.read(late, "app/29").as_deref() == Some("kept")).then_some(())
    });
    // Without this node, the cluster would have no quorum, because the node with the damaged log does not count.
    let name = cluster.nodes[late].name.clone();
    assert_ne!(cluster.bao(late).run(&format!("operator raft remove-peer {name}")).code, 0);
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Noticed {
    AndStays,
    AndServes,
    Not,
}

fn check(cluster: &Cluster, node: usize) {
    for number in 0..30 {
        assert_eq!(cluster.read(node, &format!("app/{number}")).as_deref(), Some("kept"));
    }
}

/// Restores the kept directory with one damaged file and starts the node. The node must end with exit code 1 and name
/// the file, or serve the old data.
fn damage_and_start(cluster: &mut Cluster, node: usize, kept: &Path, file: &Path, damage: Damage) -> Noticed {
    let data = cluster.nodes[node].data_dir();
    restore(&data, kept);
    let inside = file.strip_prefix(kept).expect("a file of the kept ones");
    let bytes = std::fs::read(data.join(inside)).expect("a file");
    let bytes = damage(bytes);
    std::fs::write(data.join(inside), bytes).expect("a file");
    let before = cluster.nodes[node].log().len();
    let flag = format!("-config={}", cluster.nodes[node].config_path().display());
    cluster.nodes[node].spawn(&[&flag]);
    let running = poll_until("it runs or ends", 20, || match cluster.nodes[node].is_running() {
        false => Some(false),
        true => (cluster.nodes[node].health() != 0).then_some(true),
    });
    let name = inside.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    if !running {
        let status = cluster.nodes[node].wait_for_exit(5);
        let log = cluster.nodes[node].log()[before..].to_string();
        // If the node ended for another reason, the test would say nothing about the damage.
        assert!(!log.contains("in use"), "{}: {log}", inside.display());
        assert_eq!(status.code(), Some(1), "{}: {log}", inside.display());
        assert!(!log.contains("panicked"), "{}: {log}", inside.display());
        assert!(
            log.contains(name) || log.contains(&data.display().to_string()),
            "{} is not named: {log}",
            inside.display()
        );
        // The other nodes are not affected.
        check(cluster, cluster.active_index());
        return Noticed::AndStays;
    }
    cluster.enter_shares(&cluster.nodes[node]);
    let serves = poll_until("the node serves or reports why not", 20, || {
        let log = &cluster.nodes[node].log()[before..];
        match cluster.nodes[node].health() {
            429 => Some(true),
            _ => (log.contains(name) && !log.contains("starting with an empty one")).then_some(false),
        }
    });
    let log = cluster.nodes[node].log()[before..].to_string();
    assert!(!log.contains("panicked"), "{}: {log}", inside.display());
    check(cluster, if serves { node } else { cluster.active_index() });
    match serves {
        true if log.contains(name) => Noticed::AndServes,
        true => Noticed::Not,
        false => {
            cluster.nodes[node].kill();
            Noticed::AndStays
        }
    }
}

/// Changes the bytes of a file.
type Damage = fn(Vec<u8>) -> Vec<u8>;

/// Flips a bit in the middle of the data. Bytes that are zero are skipped, because the padding between the groups of a
/// log is never read.
fn flip(mut bytes: Vec<u8>) -> Vec<u8> {
    let used = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
    let middle = bytes.iter().take(used / 2 + 1).rposition(|byte| *byte != 0).unwrap_or(0);
    if let Some(byte) = bytes.get_mut(middle) {
        *byte ^= 0x10;
    }
    bytes
}

/// Cuts the file in the middle of its data.
fn cut(mut bytes: Vec<u8>) -> Vec<u8> {
    let used = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
    bytes.truncate(used / 2);
    bytes
}

/// Overwrites the second half of the data with zeros, without changing the file's length.
fn zeros(mut bytes: Vec<u8>) -> Vec<u8> {
    let used = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
    // A damaged disk loses whole sectors, not single bytes.
    bytes[used / 2 / 4096 * 4096..].fill(0);
    bytes
}

/// Whether the path has `part` in it. Temporary files that were not renamed yet do not count.
fn named(path: &Path, part: &str) -> bool {
    path.display().to_string().contains(part) && path.extension().is_none_or(|end| end != "new")
}

fn copy(from: &Path, to: &Path) {
    let status = std::process::Command::new("cp").arg("-a").arg(from).arg(to).status().expect("cp");
    assert!(status.success());
}

fn restore(data: &Path, kept: &Path) {
    std::fs::remove_dir_all(data).expect("a folder");
    copy(kept, data);
}

/// Checks that all files are private. All test servers run with umask 0.
fn private(cluster: &Cluster) {
    for node in &cluster.nodes {
        for path in list_tree(&node.data_dir()) {
            let mode = std::fs::metadata(&path).map(|metadata| metadata.permissions().mode() & 0o777);
            // State files may disappear meanwhile.
            let Ok(mode) = mode else { continue };
            let wanted = if path.is_dir() { 0o700 } else { 0o600 };
            assert_eq!(mode, wanted, "{} has mode {mode:o}", path.display());
        }
    }
}

#[test]
fn a_node_knows_its_cluster_after_the_record_moved_from_memory_to_disk() {
    let cluster = Cluster::start_ready(1);
    let node = &cluster.nodes[0];
    let value = "x".repeat(250_000);
    // Several times the data that is kept in memory before it is written to files.
    for number in 0..160 {
        assert!(cluster.put(0, &format!("app/{number}"), &value));
        assert_eq!(node.health(), 200, "after {number} writes");
    }
}

/// While a process writes its log, the end of the log may look damaged. If a second process repaired it, acknowledged
/// data would be lost.
#[test]
fn a_second_process_does_not_change_a_directory_in_use() {
    let top = "pid_file = \"../vault.pid\"\n".to_string();
    let mut cluster = Cluster::start_ready_with(1, &ExtraConfig { top, ..ExtraConfig::default() });
    let pid_file = cluster.nodes[0].folder.join("../vault.pid");
    cluster.nodes[0].wait_for_log(&["server started!"]);
    let pid = std::fs::read_to_string(&pid_file).expect("a pid file");
    let config = format!("-config={}", cluster.nodes[0].config_path().display());
    std::thread::scope(|scope| {
        let cluster = &cluster;
        let writers: Vec<_> = (0..4)
            .map(|writer| {
                scope.spawn(move || (0..50).all(|key| cluster.put(0, &format!("app/{writer}-{key}"), "kept")))
            })
            .collect();
        while !writers.iter().all(|writer| writer.is_finished()) {
            let second = std::process::Command::new(env!("CARGO_BIN_EXE_holdfast"))
                .args(["server", &config])
                .current_dir(&cluster.nodes[0].folder)
                .output()
                .expect("the binary runs");
            let said = String::from_utf8_lossy(&second.stderr).into_owned();
            assert_eq!(second.status.code(), Some(1), "{said}");
            assert!(said.contains("another process uses this data directory"), "{said}");
        }
        assert!(writers.into_iter().all(|writer| writer.join().expect("a writer")));
    });
    assert_eq!(std::fs::read_to_string(&pid_file).expect("a pid file"), pid);
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    cluster.unseal(&cluster.nodes[0]);
    for writer in 0..4 {
        for key in 0..50 {
            assert_eq!(cluster.read(0, &format!("app/{writer}-{key}")).as_deref(), Some("kept"));
        }
    }
}

#[test]
fn a_node_whose_log_is_deleted_or_truncated_refuses_writes() {
    for command in
        ["rm -r raft", "rm raft/log/0*", "truncate -s 4096 raft/log/0*", "cp -a raft new && mv raft old && mv new raft"]
    {
        let cluster = Cluster::start_ready(1);
        let node = &cluster.nodes[0];
        let done = std::process::Command::new("sh").args(["-c", command]).current_dir(node.data_dir()).status();
        assert!(done.expect("a shell").success());
        poll_until("the node reports it", 30, || (node.get("sys/health/write", "").status == 503).then_some(()));
        node.wait_for_log(&["was deleted"]);
        let refused = node.http("PUT", "cubbyhole/a", &cluster.root, &serde_json::json!({ "a": 1 }));
        assert_eq!(refused.status, 503);
        assert!(refused.text().contains("save a snapshot"), "{}", refused.text());
    }
}

#[test]
fn idle_connections_leave_files_for_the_storage() {
    let mut cluster = Cluster::start_ready(1);
    cluster.nodes[0].terminate();
    cluster.nodes[0].file_limit = Some(200);
    cluster.nodes[0].start();
    cluster.unseal(&cluster.nodes[0]);
    poll_until("the node is active", 30, || (cluster.nodes[0].health() == 200).then_some(()));
    let connect = || std::net::TcpStream::connect(("127.0.0.1", cluster.nodes[0].api)).expect("a connection");
    let _idle = [(); 250].map(|()| connect());
    // The server closes idle connections to make room.
    poll_until("a new client is served", 30, || (cluster.nodes[0].health() == 200).then_some(()));
    // More than the data that is kept in memory before it is written to a new file.
    let value = "x".repeat(250_000);
    for number in 0..60 {
        assert!(cluster.put(0, &format!("app/{number}"), &value), "{number}");
    }
}
