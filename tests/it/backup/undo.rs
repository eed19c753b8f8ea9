//! The undo file, which the leader saves before each restore.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use holdfast_backend::logical::{Request, Upload};
use serde_json::json;

use super::copies::{move_data_aside, restore_at_start, save_snapshot};
use super::log_archive::BackgroundWriter;
use super::recovery::run;
use super::recovery_rules::live;
use super::restore::RESTORE;
use crate::support::{Cluster, LocalNode, assert_contains_all, poll_until};

/// Restores a file through a node. Returns the output of the command, and the undo file that it names.
fn restore(cluster: &Cluster, node: usize, flags: &str, file: &Path) -> (String, PathBuf) {
    let (code, output) =
        cluster.run_own_cli(node, &format!("operator raft snapshot restore {flags}{}", file.display()));
    assert_eq!(code, Some(0), "{output}");
    let undo = output.split_whitespace().find(|word| word.contains("/undo-")).unwrap_or_else(|| panic!("{output}"));
    (output.clone(), undo.into())
}

#[test]
fn a_restore_under_load_is_undone_without_losing_a_write() {
    let cluster = Cluster::start_ready(3);
    let (leader, standby) = (cluster.active_index(), cluster.standby_index());
    assert!(cluster.put(leader, "app", "old"));
    let snapshot = save_snapshot(&cluster);
    assert!(cluster.put(leader, "app", "present"));
    let writer = BackgroundWriter::start(&cluster);
    poll_until("the load", 30, || cluster.read(leader, "load/5"));

    let (output, undo) = restore(&cluster, standby, "", &snapshot);
    assert_contains_all(&output, &["the data of the cluster", "s ago)", &cluster.nodes[leader].name]);
    let writes = writer.finish();
    let lost: Vec<&String> =
        writes.iter().map(|(path, _)| path).filter(|path| cluster.read(leader, path).is_none()).collect();
    assert!(lost.len() > 5 && cluster.read(leader, "app").as_deref() == Some("old"));
    // A second attempt must not replace the first undo file.
    assert_ne!(restore(&cluster, leader, "", &snapshot).1, undo);

    restore(&cluster, leader, "", &undo);
    assert_eq!(cluster.read(leader, "app").as_deref(), Some("present"));
    for path in lost {
        assert_eq!(cluster.read(leader, path).as_deref(), Some("kept"), "{path}");
    }
}

/// Returns the first flag `-undo=NAME` that a command offers.
fn offered_undo(output: &str) -> &str {
    let mut words = output.split([' ', '\n', '`']);
    words.find(|word| word.starts_with("-undo=")).unwrap_or_else(|| panic!("{output}"))
}

#[test]
fn an_undo_runs_once_and_can_be_undone() {
    let cluster = Cluster::start_ready(1);
    let snapshot = save_snapshot(&cluster);
    assert!(cluster.put(0, "app", "before"));
    restore(&cluster, 0, "", &snapshot);
    assert!(cluster.put(0, "app", "between"));
    let said = run(&cluster, 0, &format!("{RESTORE} -undo"));
    assert_contains_all(&said, &["for seven days"]);

    let (code, refusal) = cluster.run_own_cli(0, &format!("{RESTORE} -undo"));
    assert!(code != Some(0) && refusal.contains("an undo already"), "{refusal}");
    assert_eq!(cluster.read(0, "app").as_deref(), Some("before"));
    assert_eq!(offered_undo(&refusal), offered_undo(&said));
    run(&cluster, 0, &format!("{RESTORE} {}", offered_undo(&said)));
    assert_eq!(cluster.read(0, "app").as_deref(), Some("between"));
}

#[test]
fn the_data_before_two_restores_is_offered_and_returns() {
    let cluster = Cluster::start_ready(1);
    let snapshot = save_snapshot(&cluster);
    assert!(cluster.put(0, "app", "real"));
    (0..2).for_each(|_| drop(restore(&cluster, 0, "", &snapshot)));
    let said = run(&cluster, 0, &format!("{RESTORE} -undo"));
    let earlier = said.split_once("To go further back").unwrap_or_else(|| panic!("{said}")).1;
    run(&cluster, 0, &format!("{RESTORE} {}", offered_undo(earlier)));
    assert_eq!(cluster.read(0, "app").as_deref(), Some("real"));
    let (code, refusal) = cluster.run_own_cli(0, &format!("{RESTORE} -undo"));
    assert!(code != Some(0) && refusal.contains("an undo already"), "{refusal}");
}

#[test]
fn a_restore_that_cannot_save_its_undo_file_needs_its_own_flag() {
    let cluster = Cluster::start_ready(3);
    let (leader, standby) = (cluster.active_index(), cluster.standby_index());
    run(&cluster, leader, "secrets enable transit");
    let snapshot = save_snapshot(&cluster);
    let command = |flag| format!("{RESTORE} {flag}{}", snapshot.display());
    assert!(!run(&cluster, standby, &command("-dry-run ")).contains("would be refused"));
    // The free space must be as large as all undo files. This file is sparse.
    let earlier = restore(&cluster, leader, "", &snapshot).1;
    std::fs::File::options().write(true).open(&earlier).and_then(|file| file.set_len(1 << 43)).expect("a file");
    let lack = format!("would be refused, because {} lacks", cluster.nodes[leader].name);
    assert_contains_all(&run(&cluster, standby, &command("-dry-run ")), &[&lack]);

    assert!(cluster.put(leader, "app", "present"));
    for flag in ["", "-force "] {
        let (code, refusal) = cluster.run_own_cli(standby, &command(flag));
        assert_ne!(code, Some(0), "{refusal}");
        assert_contains_all(&refusal, &["nothing was changed", "-without-undo-file"]);
    }
    assert_eq!(cluster.read(leader, "app").as_deref(), Some("present"));
    run(&cluster, leader, "write -f transit/keys/only");
    let said = run(&cluster, standby, &command("-without-undo-file "));
    assert_contains_all(&said, &["could not save", "transit/keys/only"]);

    cluster.active().http("PUT", "sys/step-down", &cluster.root, &json!({})).ok();
    poll_until("another active node", 30, || (cluster.active_index() != leader).then_some(()));
    let history = cluster.active().get("sys/storage/raft/history", &cluster.root).ok()["data"].take();
    let name = earlier.file_name().and_then(|name| name.to_str()).expect("a name");
    assert_eq!(history["undo_nodes"], json!({ name: cluster.nodes[leader].name }));
}

#[test]
fn only_a_file_with_the_only_copy_of_a_key_is_kept() {
    let cluster = Cluster::start_ready(1);
    run(&cluster, 0, "secrets enable transit");
    run(&cluster, 0, "write -f transit/keys/app");
    let snapshot = save_snapshot(&cluster);
    run(&cluster, 0, "write -f transit/keys/app/rotate");
    let (said, kept) = restore(&cluster, 0, "", &snapshot);
    let reason = "until you delete it, because it has the only copy of these keys and passwords: transit/keys/app.";
    assert_contains_all(&said, &[reason, "delete that file on the node"]);
    assert!(kept.exists() && kept.to_string_lossy().ends_with("-kept.snap"), "{said}");

    // The undo file has every version of the key.
    assert_contains_all(&run(&cluster, 0, &format!("{RESTORE} -undo")), &["for seven days"]);
    assert_eq!(run(&cluster, 0, "read -field=latest_version transit/keys/app"), "2");
    let history = cluster.active().get("sys/storage/raft/history", &cluster.root).ok()["data"].take();
    assert_eq!(history["kept_undo_files"], json!([kept.file_name().and_then(|name| name.to_str())]));
    assert_eq!(history["undo_files"].as_array().map(Vec::len), Some(1));
}

#[test]
fn the_forced_restore_of_a_foreign_snapshot_leaves_a_way_back() {
    let (mut cluster, other) = (Cluster::start_ready(1), Cluster::start_ready(1));
    assert!(cluster.put(0, "app", "present"));
    let (output, undo) = restore(&cluster, 0, "-force ", &save_snapshot(&other));
    assert_contains_all(&output, &["server -restore"]);
    cluster.nodes[0].kill();

    let mut node = cluster.prepare_extra_node("again", "");
    node.spawn(&[&format!("-config={}", node.config_path().display()), &format!("-restore={}", undo.display())]);
    node.wait_for_api();
    cluster.unseal(&node);
    let secret =
        poll_until("a read", 30, || Some(node.get("secret/data/app", &cluster.root)).filter(|it| it.status == 200));
    assert_eq!(secret.json()["data"]["data"]["value"], "present");
    node.wait_for_log(&["with the data of the cluster", "s ago)"]);
    assert!(!node.log().contains("could not save"), "an empty node has nothing to save");
}

#[test]
fn a_forced_restore_seals_if_the_same_term_has_another_key() {
    let mut cluster = Cluster::start_ready(1);
    let base = cluster.folder.path().join("base.snap");
    std::fs::rename(save_snapshot(&cluster), &base).expect("a file");
    run(&cluster, 0, "operator rotate");
    assert!(cluster.put(0, "app", "forked"));
    let fork = save_snapshot(&cluster);
    move_data_aside(&mut cluster.nodes[0]);
    restore_at_start(&mut cluster.nodes[0], &base);
    let unseal = |cluster: &Cluster| {
        cluster.unseal(&cluster.nodes[0]);
        poll_until("the node is active", 30, || (cluster.nodes[0].get("sys/health", "").status == 200).then_some(()));
    };
    unseal(&cluster);
    run(&cluster, 0, "operator rotate");
    assert_contains_all(&restore(&cluster, 0, "-force ", &fork).0, &["only the unseal keys"]);
    assert_eq!(cluster.nodes[0].get("sys/seal-status", "").ok()["sealed"], true);
    unseal(&cluster);
    assert_eq!(cluster.read(0, "app").as_deref(), Some("forked"));
}

#[tokio::test]
async fn a_snapshot_with_a_newer_key_than_its_request_is_not_foreign() {
    let node = LocalNode::start().await;
    let source = Arc::clone(&node);
    // A lagging standby has the same view: the request has its keyring before the node learns of the rotation.
    let archive = futures_util::stream::once(async move {
        source.write("sys/rotate", json!({})).await;
        let archive = source.save_snapshot(&source.root).await;
        source.write("sys/rotate", json!({})).await;
        archive.map(Into::into)
    });
    let (upload, token) = (Some(Upload::new(Box::pin(archive))), Some(node.root.as_str().into()));
    let request = Request { upload, token, ..Request::internal("sys/storage/raft/snapshot-force") };
    node.send(&request).await.expect("a restore");
    assert_eq!(live(&node, "sys/key-status").await.expect("the node is unsealed")["term"], 3);
}
