//! Only an operator's request changes the seal, and the status shows only what a node has verified.

use serde_json::{Value, json};

use super::{SEAL, all_open, change_seal, init, is_open, opened_by, reload, restart_all, rewrite, seal_of, started};
use crate::support::{Cluster, Node, assert_contains_all, poll_until};

/// Returns a static seal whose key consists of this digit, which is also its priority.
fn numbered(digit: u8) -> String {
    let key = digit.to_string().repeat(64);
    format!(
        "seal \"static\" {{\n  name = \"s{digit}\"\n  priority = {digit}\n  current_key_id = \"k{digit}\"\n  \
         current_key = \"{key}\"\n}}\n"
    )
}

fn edit(node: &Node, from: &str, to: &str) {
    let text = std::fs::read_to_string(node.config_path()).expect("a file");
    assert!(text.contains(from), "{text}");
    std::fs::write(node.config_path(), text.replace(from, to)).expect("a file");
}

fn replace_stanza(node: &Node, from: &str, to: &str) {
    edit(node, from, to);
    reload(std::slice::from_ref(node));
}

fn status(node: &Node) -> Value {
    node.get("sys/seal-backend-status", "").json()
}

/// Returns the keys that have encrypted a copy of the seal key.
fn key_ids(node: &Node) -> String {
    let backends = status(node)["backends"].take();
    let ids = backends.as_array().into_iter().flatten().filter_map(|backend| backend["key_id"].as_str());
    ids.filter(|id| !id.is_empty()).collect::<Vec<_>>().join(" ")
}

#[track_caller]
fn wait_for_flag(node: &Node, flag: &str, value: bool) {
    poll_until(&format!("{flag} is {value}"), 60, || (status(node)[flag] == value).then_some(()));
}

#[track_caller]
fn wait_for_health(node: &Node, is_healthy: bool) {
    wait_for_flag(node, "healthy", is_healthy);
}

fn enter_for_migration(cluster: &Cluster, node: &Node) {
    for share in &cluster.shares[..2] {
        node.http("PUT", "sys/unseal", "", &json!({ "key": share, "migrate": true })).ok();
    }
}

#[test]
fn a_lost_key_file_leaves_the_other_seal() {
    let (key, folder) = ("1".repeat(64), tempfile::tempdir().expect("a folder"));
    let file = folder.path().join("seal.key");
    std::fs::write(&file, &key).expect("a file");
    let mut cluster =
        started(1, &(numbered(1).replace(&key, &format!("file://{}", file.display())) + &numbered(2)), &[]);
    init(&mut cluster);
    std::fs::remove_file(&file).expect("a file");
    restart_all(&mut cluster);
    all_open(&cluster);
    wait_for_health(&cluster.nodes[0], false);
    assert!(change_seal(&cluster).text().contains("seal.key"));
    std::fs::write(&file, &key).expect("a file");
    reload(&cluster.nodes);
    wait_for_health(&cluster.nodes[0], true);
    assert_eq!(key_ids(&cluster.nodes[0]), "k1 k2");
}

#[test]
fn no_reload_or_restart_adds_or_deletes_a_seal() {
    let both = numbered(1) + &numbered(2);
    let mut cluster = started(1, &both, &[]);
    init(&mut cluster);
    let (other_key, mut present) = (both.replace("k2", "k9").replace("2222", "9999"), both.clone());
    for stanzas in
        [numbered(1), both.clone() + &numbered(3), other_key, both.clone() + "seal \"shamir\" { priority = 3 }"]
    {
        replace_stanza(&cluster.nodes[0], &present, &stanzas);
        for is_restarted in [false, true] {
            if is_restarted {
                restart_all(&mut cluster);
                all_open(&cluster);
            }
            let node = &cluster.nodes[0];
            // The second check begins only after the first one has acted.
            reload(&cluster.nodes);
            assert_eq!(status(node)["fully_wrapped"], false, "{stanzas}");
            assert_eq!(key_ids(node), "k1 k2", "{stanzas}");
        }
        present = stanzas;
    }
    edit(&cluster.nodes[0], &present, &numbered(2));
    restart_all(&mut cluster);
    all_open(&cluster);
}

#[test]
fn a_reload_does_not_turn_unseal_keys_into_recovery_keys() {
    let mut cluster = Cluster::start_ready(1);
    replace_stanza(&cluster.nodes[0], "cluster_name ", &format!("{SEAL}\ncluster_name "));
    let node = &cluster.nodes[0];
    wait_for_health(node, true);
    assert_eq!((seal_of(node), &status(node)["fully_wrapped"]), (("shamir".into(), true, false), &json!(false)));
    assert_contains_all(&node.get("sys/seal-status", "").text(), &["operator change-seal"]);
    replace_stanza(node, SEAL, "");
    restart_all(&mut cluster);
    cluster.unseal(&cluster.nodes[0]);
    opened_by(&cluster.nodes[0], "shamir");
}

#[test]
fn a_failed_reload_is_not_fully_wrapped_and_stops_no_unseal() {
    let mut cluster = started(1, SEAL, &[]);
    init(&mut cluster);
    let (node, without_priority) = (&cluster.nodes[0], format!("{SEAL}\n{}", numbered(2)));
    wait_for_flag(node, "fully_wrapped", true);
    replace_stanza(node, SEAL, &without_priority);
    assert_eq!((&status(node)["fully_wrapped"], &status(node)["healthy"]), (&json!(false), &json!(false)));
    assert_contains_all(&change_seal(&cluster).status_and_body(), &["400", "the last reload has failed"]);
    node.http("PUT", "sys/seal", &cluster.root, &Value::Null).ok();
    cluster.unseal(node);
    all_open(&cluster);
    replace_stanza(node, &without_priority, SEAL);
    wait_for_flag(node, "fully_wrapped", true);
}

#[test]
fn a_request_asks_the_nodes_and_an_absent_one_blocks_only_a_deletion() {
    let (first, both) = (numbered(1), numbered(1) + &numbered(2));
    let mut cluster = started(3, &first, &[]);
    init(&mut cluster);
    assert_contains_all(&change_seal(&cluster).status_and_body(), &["400", "nothing to change", "SIGHUP"]);
    let (active, forgotten) = (cluster.active_index(), cluster.standby_index());
    let others: Vec<usize> = (0..3).filter(|node| *node != forgotten).collect();
    others.iter().for_each(|node| replace_stanza(&cluster.nodes[*node], &first, &both));
    let name = cluster.nodes[forgotten].name.clone();
    assert_contains_all(&change_seal(&cluster).status_and_body(), &["400", &name, "no stanza for the seal"]);
    let rotation = cluster.active().http("POST", "sys/rotate/root", &cluster.root, &Value::Null);
    assert_contains_all(&rotation.status_and_body(), &["400", "operator change-seal"]);
    assert_eq!(key_ids(&cluster.nodes[active]), "k1");

    cluster.nodes[forgotten].kill();
    others.iter().for_each(|node| replace_stanza(&cluster.nodes[*node], &first, ""));
    // With only the second stanza, no node can decrypt the present seal key, and a new one would void the first copy.
    assert_contains_all(&change_seal(&cluster).status_and_body(), &["400", &name, "force"]);
    others.iter().for_each(|node| replace_stanza(&cluster.nodes[*node], &numbered(2), &both));
    assert_contains_all(&change_seal(&cluster).status_and_body(), &["200", &name]);
    others.iter().for_each(|node| replace_stanza(&cluster.nodes[*node], &first, ""));
    assert_contains_all(&change_seal(&cluster).status_and_body(), &["400", &name, "deletes a way to unseal"]);
    cluster.nodes[forgotten].start();
    all_open(&cluster);

    replace_stanza(&cluster.nodes[forgotten], &first, &numbered(2));
    let (code, output) = cluster.run_own_cli(forgotten, "operator change-seal");
    assert!(code == Some(0) && output.contains("Success!"), "{output}");
    cluster.nodes.iter().for_each(|node| wait_for_flag(node, "fully_wrapped", true));
    assert_eq!(key_ids(cluster.active()), "k2");
}

#[test]
fn one_unsealed_node_replaces_a_lost_key() {
    let mut cluster = started(3, &numbered(1), &[]);
    init(&mut cluster);
    let (active, sealed) = (cluster.active_index(), cluster.standby_index());
    let absent = 3 - active - sealed;
    rewrite(&cluster, &numbered(1), &numbered(2));
    cluster.nodes[sealed].kill();
    cluster.nodes[sealed].start();
    poll_until("the node cannot unseal", 30, || {
        cluster.nodes[sealed].get("sys/seal-status", "").json()["unseal_error"].is_string().then_some(())
    });
    cluster.nodes[absent].kill();
    reload(&cluster.nodes[active..=active]);
    let (code, output) = cluster.run_own_cli(active, "operator change-seal -force");
    assert_eq!(code, Some(0), "{output}");
    restart_all(&mut cluster);
    all_open(&cluster);
}

#[test]
fn a_rotated_static_key_waits_for_the_nodes_that_answer() {
    let mut cluster = started(2, SEAL, &[]);
    init(&mut cluster);
    let (edited, forgotten) = (cluster.active(), &cluster.nodes[1 - cluster.active_index()]);
    let next = format!("{{\n  current_key_id = \"k2\"\n  current_key = \"{}\"\n", "cd".repeat(32));
    let rotated = SEAL.replace("current_key", "previous_key").replacen("{\n", &next, 1);
    replace_stanza(edited, SEAL, &rotated);
    edited.wait_for_log(&["the seal was not changed", &forgotten.name]);
    assert_eq!((key_ids(edited).as_str(), &status(edited)["fully_wrapped"]), ("k1", &json!(false)));
    replace_stanza(forgotten, SEAL, &rotated);
    wait_for_flag(forgotten, "fully_wrapped", true);
    assert_eq!(key_ids(forgotten), "k2");
}

#[test]
fn shares_at_a_standby_migrate_to_another_seal_and_to_shares() {
    let mut cluster = started(2, &numbered(1), &[]);
    init(&mut cluster);
    let disabled = |digit| numbered(digit).replacen("{\n", "{\n  disabled = \"true\"\n", 1);
    let standby = &cluster.nodes[cluster.standby_index()];
    rewrite(&cluster, &numbered(1), &(disabled(1) + &numbered(2)));
    reload(&cluster.nodes);
    enter_for_migration(&cluster, standby);
    wait_for_flag(standby, "fully_wrapped", true);

    rewrite(&cluster, &numbered(2), &disabled(2));
    reload(&cluster.nodes);
    enter_for_migration(&cluster, standby);
    cluster.nodes.iter().for_each(|node| opened_by(node, "shamir"));
}

#[test]
fn a_migration_asks_the_nodes_that_are_prepared_for_one() {
    let cluster = Cluster::start_ready(2);
    let (active, standby) = (cluster.active(), &cluster.nodes[cluster.standby_index()]);
    let other_key = SEAL.replace("abab", "cdcd");
    replace_stanza(active, "cluster_name ", &format!("{SEAL}\ncluster_name "));
    replace_stanza(standby, "cluster_name ", &format!("{other_key}\ncluster_name "));
    enter_for_migration(&cluster, active);
    active.wait_for_log(&["the seal was not changed", &standby.name]);
    assert_eq!(seal_of(active).0, "shamir");
    replace_stanza(standby, &other_key, "");
    wait_for_flag(active, "fully_wrapped", true);
}

#[test]
fn no_key_is_replaced_by_the_way_while_a_node_is_absent() {
    let mut cluster = started(3, SEAL, &[]);
    init(&mut cluster);
    let absent = cluster.standby_index();
    cluster.nodes[absent].kill();
    let running = || cluster.nodes.iter().enumerate().filter(|(at, _)| *at != absent).map(|(_, node)| node);
    let next = format!("{{\n  current_key_id = \"k2\"\n  current_key = \"{}\"\n", "cd".repeat(32));
    let rotated = SEAL.replace("current_key", "previous_key").replacen("{\n", &next, 1);
    running().for_each(|node| replace_stanza(node, SEAL, &rotated));
    cluster.active().wait_for_log(&["To go on without them", &cluster.nodes[absent].name]);

    running().for_each(|node| replace_stanza(node, &rotated, &SEAL.replace("abab", "cdcd")));
    let rotation = cluster.active().http("POST", "sys/rotate/root", &cluster.root, &Value::Null);
    assert_contains_all(&rotation.status_and_body(), &["400", "operator change-seal"]);
    cluster.nodes[absent].start();
    all_open(&cluster);
}

#[test]
fn a_transit_server_that_transit_seals_is_not_the_only_seal() {
    let serve_transit = |cluster: &Cluster| {
        let node = &cluster.nodes[0];
        node.http("POST", "sys/mounts/transit", &cluster.root, &json!({ "type": "transit" })).ok();
        node.http("POST", "transit/keys/unseal", &cluster.root, &json!({})).ok();
        super::transit::stanza(&node.address(), &cluster.root, "unseal")
    };
    let mut first = started(1, SEAL, &[]);
    init(&mut first);
    let mut second = started(1, &serve_transit(&first), &[]);
    init(&mut second);
    let cycle = serve_transit(&second);
    replace_stanza(&first.nodes[0], SEAL, &cycle);
    assert_contains_all(&change_seal(&first).status_and_body(), &["400", "itself sealed by transit"]);

    let with_shares = cycle.replacen("{\n", "{\n  priority = 1\n", 1) + "\nseal \"shamir\" { priority = 2 }";
    replace_stanza(&first.nodes[0], &cycle, &with_shares);
    assert_eq!(change_seal(&first).status, 204);
    // The existing chain still rotates its key, and unseals.
    second.nodes[0].http("POST", "sys/rotate/root", &second.root, &Value::Null).ok();
    second.nodes[0].kill();
    restart_all(&mut first);
    assert!(!is_open(&first.nodes[0]));
    first.unseal(&first.nodes[0]);
    second.nodes[0].start();
    all_open(&second);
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
    assert_contains_all(&change_seal(&cluster).status_and_body(), &["400", "cannot unseal itself"]);

    replace_stanza(node, &own, "# no seal");
    poll_until("the reload", 60, || (status(node)["backends"][0]["configured"] == false).then_some(()));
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
