//! Stanzas that would leave the cluster without a seal that opens it.

use rustix::process::Signal;
use serde_json::{Value, json};

use super::{SEAL, all_open, init, restart_all, started};
use crate::support::{Node, poll_until};

fn replace_stanza(node: &Node, from: &str, to: &str) {
    let text = std::fs::read_to_string(node.config_path()).expect("a file");
    std::fs::write(node.config_path(), text.replace(from, to)).expect("a file");
    node.signal(Signal::HUP);
}

fn status(node: &Node) -> Value {
    node.get("sys/seal-backend-status", "").json()
}

#[track_caller]
fn wait_for_health(node: &Node, is_healthy: bool) {
    poll_until("the health of the seal", 60, || (status(node)["healthy"] == is_healthy).then_some(()));
}

#[test]
fn a_forgotten_node_does_not_return_to_a_retired_key() {
    let mut cluster = started(2, SEAL, &[]);
    init(&mut cluster);
    let (edited, forgotten) = (cluster.active(), &cluster.nodes[1 - cluster.active_index()]);
    let next = format!("{{\n  current_key_id = \"k2\"\n  current_key = \"{}\"\n", "cd".repeat(32));
    let rotated = SEAL.replace("current_key", "previous_key").replacen("{\n", &next, 1);
    let key = || status(edited)["backends"][0]["key_id"].take();
    replace_stanza(edited, SEAL, &rotated);
    poll_until("the new key wraps", 60, || (key() == "k2").then_some(()));
    poll_until("the warning", 60, || forgotten.log().contains("would undo that").then_some(()));
    // Neither a restore nor a reload for another purpose says anything about the seal.
    for verb in ["save", "restore"] {
        let line = format!("operator raft snapshot {verb} {}", cluster.folder.path().join("snapshot").display());
        let (code, output) = cluster.run_own_cli(cluster.active_index(), &line);
        assert_eq!(code, Some(0), "{output}");
    }
    all_open(&cluster);
    forgotten.signal(Signal::HUP);
    poll_until("the forgotten node leads", 60, || {
        let _ =
            edited.health() == 200 && edited.http("PUT", "sys/step-down", &cluster.root, &Value::Null).status == 204;
        (forgotten.health() == 200).then_some(())
    });
    wait_for_health(forgotten, false);
    assert!(cluster.put(0, "app", "kept"));

    replace_stanza(forgotten, SEAL, &rotated);
    wait_for_health(forgotten, true);
    assert_eq!(key(), "k2");
    assert!(!forgotten.log().contains("there is a new seal key"), "{}", forgotten.log());
}

#[test]
fn a_cluster_does_not_seal_itself_and_reports_a_missing_stanza() {
    let mut cluster = started(1, SEAL, &[]);
    init(&mut cluster);
    let node = &cluster.nodes[0];
    node.http("POST", "sys/mounts/transit", &cluster.root, &json!({ "type": "transit" })).ok();
    node.http("POST", "transit/keys/own", &cluster.root, &json!({})).ok();
    let own = super::transit::stanza(&format!("http://localhost:{}", node.api), &cluster.root, "own");
    replace_stanza(node, SEAL, &own);
    poll_until("the refusal", 60, || node.log().contains("cannot unseal itself").then_some(()));

    replace_stanza(node, &own, "# no seal");
    poll_until("the reload", 60, || (status(node)["backends"] == json!([])).then_some(()));
    wait_for_health(node, false);
    assert_eq!(status(node)["fully_wrapped"], false);

    replace_stanza(node, "# no seal", SEAL);
    wait_for_health(node, true);
    restart_all(&mut cluster);
    all_open(&cluster);
}

#[test]
fn a_wrong_key_with_the_same_id_does_not_replace_the_seal() {
    let mut cluster = started(1, SEAL, &[]);
    init(&mut cluster);
    let (node, wrong) = (&cluster.nodes[0], SEAL.replace("abab", "cdcd"));
    replace_stanza(node, SEAL, &wrong);
    poll_until("the advice", 60, || node.log().contains("Restore the right key").then_some(()));
    wait_for_health(node, false);
    super::rewrite(&cluster, &wrong, SEAL);
    restart_all(&mut cluster);
    all_open(&cluster);
}
