//! How operators and their monitoring see that a node is sealed.

use serde_json::{Value, json};

use crate::support::{Cluster, assert_contains_all, poll_until};

#[test]
fn sealed_members_are_shown_and_do_not_count_for_the_tolerance() {
    needs!("bao");
    let mut cluster = Cluster::start_ready(3);
    let state = |cluster: &Cluster, tolerance: u64| -> Value {
        poll_until(&format!("a tolerance of {tolerance}"), 30, || {
            let state = cluster.active().get("sys/storage/raft/autopilot/state", &cluster.root).json();
            (state["data"]["failure_tolerance"] == tolerance).then(|| state["data"].clone())
        })
    };
    let lines_with_sealed = |cluster: &Cluster, command: &str| -> Vec<String> {
        let (code, text) = cluster.run_own_cli(cluster.active_index(), command);
        assert_eq!(code, Some(0), "{text}");
        text.lines().filter(|line| line.contains("sealed")).map(String::from).collect()
    };
    state(&cluster, 1);
    let one = cluster.standby_index();
    let (name, address) = (cluster.nodes[one].name.clone(), format!(":{}", cluster.nodes[one].cluster));
    cluster.nodes[one].http("PUT", "sys/seal", &cluster.root, &json!({ "scope": "node" })).ok();
    let shown = state(&cluster, 0);
    let server = &shown["servers"][&name];
    assert_eq!([&shown["healthy"], &server["healthy"], &server["sealed"]], [false, false, true], "{shown}");
    assert!(!shown.to_string().contains(['µ']) && !server["last_contact"].to_string().contains("ns"), "{shown}");
    let autopilot = lines_with_sealed(&cluster, "operator raft autopilot state");
    assert_eq!(autopilot, ["      Node Status:       sealed", "      Cannot Serve:      it is sealed"]);
    for command in ["operator raft list-peers", "operator members"] {
        let lines = lines_with_sealed(&cluster, command);
        assert!(lines.len() == 1 && lines[0].contains(&address), "{command}: {lines:?}");
    }
    // Other clients read these answers as before.
    let stock = cluster.bao(cluster.active_index());
    assert_contains_all(stock.run("operator raft autopilot state").expect_success(), &["Node Status:       sealed"]);
    assert_contains_all(stock.run("operator raft list-peers").expect_success(), &[&name]);

    // A node that was stopped is not shown as sealed. After its start it is sealed again.
    cluster.nodes[one].kill();
    poll_until("it is gone", 30, || lines_with_sealed(&cluster, "operator raft list-peers").is_empty().then_some(()));
    assert_eq!(state(&cluster, 0)["servers"][&name]["healthy"], false);
    cluster.nodes[one].start();
    poll_until("it is back", 30, || (state(&cluster, 0)["servers"][&name]["node_status"] == "sealed").then_some(()));
    cluster.unseal(&cluster.nodes[one]);
    assert_eq!(state(&cluster, 1)["healthy"], true);
    for command in ["operator raft autopilot state", "operator raft list-peers", "operator members"] {
        assert_eq!(lines_with_sealed(&cluster, command), [""; 0], "{command}");
    }
}

#[test]
fn the_recommended_scrape_sees_that_a_node_is_sealed() {
    let scrape = include_str!("../../../deploy/prometheus/scrape.yaml");
    let params = scrape.lines().filter_map(|line| line.strip_prefix("    ")?.strip_suffix(']')?.split_once(": ["));
    let params = params.filter(|(name, _)| !name.starts_with('-'));
    let query: Vec<String> = params.map(|(name, value)| format!("{name}={}", value.trim_matches('"'))).collect();
    let path = format!("sys/metrics?{}", query.join("&"));
    let cluster = Cluster::start_ready(1);
    let node = &cluster.nodes[0];
    assert_contains_all(&node.get(&path, &cluster.root).text(), &["vault_core_unsealed{", "vault_raft_"]);
    assert_eq!(node.get(&path, "").status, 403, "an unsealed node needs the token");

    node.http("PUT", "sys/seal", &cluster.root, &json!({})).ok();
    poll_until("it is sealed", 20, || (node.health() == 503).then_some(()));
    let answer = node.get(&path, &cluster.root);
    assert_eq!(answer.status, 200, "{}", answer.status_and_body());
    let text = answer.text();
    let series: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
    assert_eq!(series, ["vault_core_unsealed 0", "vault_core_active 0"]);
    assert_eq!(node.get("sys/metrics?format=prometheus", &cluster.root).status, 503);
}
