//! No guard stops a sound cluster, and the advice of a stopped one keeps its data.

use std::path::Path;
use std::process::Command;

use serde_json::json;

use super::quorum_recovery::recover;
use crate::backup::copies::{declare_targets_lost, move_data_aside};
use crate::support::cloud::Relay;
use crate::support::node::list_tree;
use crate::support::{Cluster, Node, assert_contains_all, poll_until};

fn copy_disk(node: &Node, to: &Path) {
    node.pause();
    assert!(Command::new("cp").arg("-a").arg(node.data_dir()).arg(to).status().expect("cp runs").success());
    node.signal(rustix::process::Signal::CONT);
}

fn start_and_unseal(cluster: &mut Cluster, nodes: &[usize]) {
    nodes.iter().for_each(|node| cluster.nodes[*node].start());
    nodes.iter().for_each(|node| drop(cluster.enter_shares(&cluster.nodes[*node])));
    nodes.iter().for_each(|node| cluster.wait_unsealed(&cluster.nodes[*node]));
}

fn write(cluster: &Cluster, node: usize, value: &str) {
    poll_until("the node takes a write", 60, || cluster.put(node, "app", value).then_some(()));
}

fn assert_served(cluster: &Cluster, nodes: &[usize], value: &str) {
    for node in nodes {
        assert_eq!(poll_until("the node serves", 60, || cluster.read(*node, "app")), value);
    }
}

fn wait_for_reason(node: &Node, part: &str) -> String {
    let reason = || node.get("sys/health", "").json()["reason"].as_str().map(String::from);
    poll_until(&format!("{} reports {part:?}", node.name), 30, || reason().filter(|reason| reason.contains(part)))
}

/// Saves a snapshot, and returns the flag that restores it.
fn save_latest(cluster: &Cluster) -> String {
    let file = cluster.folder.path().join("latest.snap").display().to_string();
    let (code, said) = cluster.run_own_cli(cluster.active_index(), &format!("operator raft snapshot save {file}"));
    assert_eq!(code, Some(0), "{said}");
    format!("-restore={file}")
}

fn spawn_empty(node: &mut Node, flag: &str) {
    std::fs::create_dir_all(node.data_dir()).and_then(|()| std::fs::remove_dir_all(node.data_dir())).expect("a folder");
    node.spawn(&[&format!("-config={}", node.config_path().display()), flag]);
}

#[test]
fn copies_of_running_nodes_leave_no_trace() {
    let mut cluster = Cluster::start_ready(3);
    for copied in [vec![cluster.standby_index()], vec![0, 1, 2]] {
        let mut copies = Cluster::prepare(3, &Default::default());
        copied.iter().for_each(|node| copy_disk(&cluster.nodes[*node], &copies.nodes[*node].data_dir()));
        write(&cluster, 0, "after the copy");
        copied.iter().for_each(|node| copies.nodes[*node].start());
        copied
            .iter()
            .for_each(|node| drop(copies.nodes[*node].wait_for_log(&["which was running: stop this process"])));
        drop(copies);
        cluster.nodes.iter_mut().for_each(Node::kill);
        start_and_unseal(&mut cluster, &[0, 1, 2]);
        assert_served(&cluster, &[0, 1, 2], "after the copy");
    }
}

#[test]
fn an_old_copy_of_a_stopped_node_does_not_lock_its_original_out() {
    let (mut cluster, mut copies) = (Cluster::start_ready(3), Cluster::prepare(1, &Default::default()));
    let (leader, original) = (cluster.active_index(), cluster.standby_index());
    let follower = 3 - leader - original;
    copy_disk(&cluster.nodes[original], &copies.nodes[0].data_dir());
    for value in ["after the copy", "acknowledged"] {
        write(&cluster, leader, value);
        assert_served(&cluster, &[original], value);
    }
    cluster.nodes[original].terminate();
    copies.nodes[0].start();
    wait_for_reason(&copies.nodes[0], "this node has acknowledged");
    drop(copies);
    start_and_unseal(&mut cluster, &[original]);
    cluster.nodes[leader].kill();
    write(&cluster, follower, "by the follower and the original");
}

/// Returns three stopped nodes with the value `old`, of which these were recovered separately.
fn stop_and_recover(nodes: &[usize]) -> Cluster {
    let mut cluster = Cluster::start_ready(3);
    write(&cluster, 0, "old");
    assert_served(&cluster, &[0, 1, 2], "old");
    cluster.nodes.iter_mut().for_each(Node::kill);
    nodes.iter().for_each(|node| assert_eq!(recover(&cluster.nodes[*node]).0, Some(0)));
    cluster
}

#[test]
fn the_old_majority_waits_until_a_recovered_node_is_unsealed_or_stopped() {
    for keeps_recovery in [true, false] {
        let mut cluster = stop_and_recover(&[0]);
        start_and_unseal(&mut cluster, &[0]);
        write(&cluster, 0, "new");
        cluster.nodes[0].kill();
        cluster.nodes.iter_mut().for_each(Node::start);
        cluster.nodes[1..].iter().for_each(|node| drop(cluster.enter_shares(node)));
        poll_until("the old leader waits", 60, || {
            cluster.nodes.iter().find(|node| node.log().contains("waits for a recovered node"))
        });
        assert_eq!([1, 2].map(|node| cluster.read(node, "app")), [None, None]);
        if keeps_recovery {
            cluster.unseal(&cluster.nodes[0]);
            poll_until("the old majority stops", 60, || {
                cluster.nodes[1..].iter().all(|node| node.health() == 530).then_some(())
            });
            assert_served(&cluster, &[0], "new");
        } else {
            cluster.nodes[0].kill();
            assert_served(&cluster, &[1, 2], "old");
        }
    }
}

#[test]
fn of_two_recovered_nodes_only_one_ever_serves() {
    let mut cluster = stop_and_recover(&[0, 1]);
    // The silent target delays both nodes, so that their starts overlap.
    cluster.nodes[2].start();
    cluster.nodes[2].pause();
    cluster.nodes[..2].iter_mut().for_each(Node::start);
    let starts = |node: usize| cluster.nodes[node].log().matches("this node is active").count();
    let before = [0, 1].map(starts);
    std::thread::scope(|scope| {
        for node in &cluster.nodes[..2] {
            scope.spawn(|| drop(cluster.enter_shares(node)));
        }
    });
    let stopped = poll_until("one node stops", 60, || cluster.nodes[..2].iter().position(|node| node.health() == 530));
    assert_eq!(starts(stopped), before[stopped]);
    write(&cluster, 1 - stopped, "new");
}

#[test]
fn an_abandoned_recovery_yields_to_the_serving_majority() {
    let mut cluster = stop_and_recover(&[0]);
    start_and_unseal(&mut cluster, &[0]);
    assert_served(&cluster, &[0], "old");
    cluster.nodes[0].terminate();
    start_and_unseal(&mut cluster, &[1, 2]);
    write(&cluster, 1, "new");
    cluster.nodes[0].start();
    // A member that restarts beside the sealed node stays a member.
    cluster.nodes[2].terminate();
    start_and_unseal(&mut cluster, &[2]);
    assert_served(&cluster, &[1, 2], "new");
    cluster.enter_shares(&cluster.nodes[0]);
    poll_until("the stale node stops", 60, || {
        assert_eq!(cluster.read(0, "app"), None);
        (cluster.nodes[0].health() == 530).then_some(())
    });
    write(&cluster, 2, "newer");

    // The operator chooses the stopped side after all, as its message describes.
    cluster.nodes.iter_mut().for_each(|node| _ = node.terminate());
    assert_eq!(recover(&cluster.nodes[0]).0, Some(0));
    let stops = cluster.nodes[0].log().matches("this cluster has stopped").count();
    cluster.nodes[0].start();
    cluster.unseal(&cluster.nodes[0]);
    assert_served(&cluster, &[0], "old");
    assert_eq!(cluster.nodes[0].log().matches("this cluster has stopped").count(), stops);
}

#[test]
fn a_frozen_original_yields_to_its_restored_successor() {
    let mut cluster = Cluster::prepare(2, &Default::default());
    cluster.nodes[0].start();
    cluster.init(1, 1);
    cluster.unseal(&cluster.nodes[0]);
    let flag = save_latest(&cluster);
    let join = format!(
        "retry_join {{ leader_api_addr = \"{}\" }}\n retry_join_as_non_voter = true",
        cluster.nodes[0].address()
    );
    let mut non_voter = cluster.prepare_extra_node("reader", &join);
    non_voter.start();
    cluster.unseal(&non_voter);
    cluster.active().http("POST", "sys/mounts/old", &cluster.root, &json!({ "type": "kv" })).ok();
    cluster.active().http("POST", "old/app", &cluster.root, &json!({ "a": "b" })).ok();
    non_voter.get("old/app", &cluster.root).ok();
    cluster.nodes[0].pause();
    let frozen = std::time::Instant::now();
    spawn_empty(&mut cluster.nodes[1], &flag);
    cluster.nodes[1].wait_for_log(&["restore-alone"]);
    declare_targets_lost(&cluster.nodes[1]);
    cluster.nodes[1].wait_for_log(&["restoring alone"]);
    cluster.nodes[1].wait_for_log(&["server started"]);
    cluster.unseal(&cluster.nodes[1]);
    poll_until("the freeze counts as a break", 60, || {
        (frozen.elapsed().as_secs() > 30 && cluster.nodes[1].health() == 200).then_some(())
    });
    cluster.nodes[0].signal(rustix::process::Signal::CONT);
    poll_until("one node stops", 60, || {
        std::thread::scope(|scope| {
            for node in [&cluster.nodes[0], &non_voter] {
                scope.spawn(|| assert_ne!(node.get("old/app", &cluster.root).status, 200, "{} serves", node.name));
            }
        });
        cluster.nodes.iter().find(|node| node.health() == 530)
    });
    wait_for_reason(&cluster.nodes[0], "Its data is unchanged");
    assert_eq!([cluster.nodes[0].health(), cluster.nodes[1].health()], [530, 200]);
}

#[test]
fn a_forgotten_restore_flag_waits_for_the_other_nodes_or_for_the_operator() {
    let mut cluster = Cluster::start_ready(3);
    write(&cluster, 0, "saved");
    let flag = save_latest(&cluster);
    write(&cluster, 0, "later");
    for (node, expected) in [(0, "later"), (1, "saved")] {
        assert_served(&cluster, &[0, 1, 2], "later");
        cluster.nodes.iter_mut().for_each(Node::kill);
        spawn_empty(&mut cluster.nodes[node], &flag);
        cluster.nodes[node].wait_for_log(&["which may have newer data"]);
        let permit = cluster.nodes[node].data_dir().join("restore-alone");
        match expected {
            "later" => start_and_unseal(&mut cluster, &[1, 2]),
            _ => std::fs::write(&permit, "").expect("a file"),
        }
        poll_until("the node consumes the file", 60, || (!permit.exists()).then_some(()));
        cluster.unseal(&cluster.nodes[node]);
        assert_served(&cluster, &[node], expected);
    }
}

#[test]
fn init_is_refused_beside_a_member_but_not_beside_a_silent_target() {
    let mut cluster = Cluster::start_ready(3);
    cluster.nodes[1..].iter_mut().for_each(move_data_aside);
    cluster.nodes[0].kill();
    cluster.nodes.iter_mut().for_each(Node::start);
    let init = |node: &Node| node.http("PUT", "sys/init", "", &json!({ "secret_shares": 1, "secret_threshold": 1 }));
    let refusal = init(&cluster.nodes[1]).status_and_body();
    assert_contains_all(&refusal, &["400", &cluster.nodes[0].address(), "has a cluster"]);
    assert_eq!(cluster.nodes[1].get("sys/init", "").ok()["initialized"], false);

    // Of two requests at once, one founds the cluster.
    cluster.nodes[0].pause();
    let mut statuses = std::thread::scope(|scope| {
        [1, 2]
            .map(|node| &cluster.nodes[node])
            .map(|node| scope.spawn(move || init(node).status))
            .map(|it| it.join().expect("a status"))
    });
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 400]);
}

#[test]
fn init_is_refused_beside_a_member_whose_cluster_port_is_hidden() {
    let mut cluster = Cluster::start_ready(1);
    let balancer = Relay::start(cluster.ports.next(), cluster.nodes[0].api);
    cluster.nodes[0].http("PUT", "sys/seal", &cluster.root, &json!({})).ok();
    let mut empty =
        cluster.prepare_extra_node("empty", &format!("retry_join {{ leader_api_addr = \"{}\" }}", balancer.address()));
    empty.start();
    let refusal = empty.http("PUT", "sys/init", "", &json!({ "secret_shares": 1, "secret_threshold": 1 }));
    assert_contains_all(&refusal.status_and_body(), &["400", "has a cluster"]);
}

#[test]
fn staggered_copies_of_all_disks_name_the_node_to_recover() {
    let mut cluster = Cluster::start_ready(3);
    let leader = cluster.active_index();
    let followers = [1, 2].map(|step| (leader + step) % 3);
    followers.iter().for_each(|node| copy_disk(&cluster.nodes[*node], &cluster.nodes[*node].folder.join("image")));
    for value in ["first", "last"] {
        write(&cluster, leader, value);
        assert_served(&cluster, &followers, value);
    }
    followers.iter().for_each(|node| cluster.nodes[*node].kill());
    cluster.nodes[leader].terminate();
    cluster.nodes[leader].start();
    let advice = format!("run `operator raft recover` on {}", cluster.nodes[leader].name);
    for node in followers {
        let node = &mut cluster.nodes[node];
        std::fs::remove_dir_all(node.data_dir()).expect("a folder");
        std::fs::rename(node.folder.join("image"), node.data_dir()).expect("a folder");
        node.start();
        assert!(!wait_for_reason(node, &advice).contains("aside"));
    }
    cluster.nodes.iter_mut().for_each(Node::kill);
    assert_eq!(recover(&cluster.nodes[leader]).0, Some(0));
    start_and_unseal(&mut cluster, &[leader]);
    assert_served(&cluster, &[leader], "last");
}

#[test]
fn a_supervised_node_exits_when_its_failed_disk_works_again() {
    let mut cluster = Cluster::start_ready(1);
    cluster.nodes[0].terminate();
    cluster.nodes[0].environment.push(("HOLDFAST_EXIT_AFTER_DISK_ERROR".into(), "true".into()));
    start_and_unseal(&mut cluster, &[0]);
    write(&cluster, 0, "kept");
    let pid = format!("--pid={}", cluster.nodes[0].pid());
    let limit = |flag: &str| assert!(Command::new("prlimit").args([&pid, flag]).status().expect("it runs").success());
    limit("--fsize=0:");
    assert!(!cluster.put(0, "other", "refused"));
    wait_for_reason(&cluster.nodes[0], "restart this node when its disk works");
    limit("--fsize=unlimited:");
    assert_eq!(cluster.nodes[0].wait_for_exit(60).code(), Some(1));
    start_and_unseal(&mut cluster, &[0]);
    assert_served(&cluster, &[0], "kept");
    write(&cluster, 0, "later");
}

#[test]
fn a_cleaner_of_log_files_takes_no_data() {
    let mut cluster = Cluster::start_ready(1);
    let data = cluster.nodes[0].data_dir();
    let with_suffix = |suffix: &'static str| {
        list_tree(&data).into_iter().filter(move |path| path.extension() == Some(suffix.as_ref()))
    };
    assert!(with_suffix("wal").next().is_some());
    write(&cluster, 0, "kept");
    with_suffix("log").for_each(|path| std::fs::remove_file(path).expect("a file"));
    // These writes need a further segment, a flush and a checkpoint.
    let large = "x".repeat(512 << 10);
    assert!((0..140).all(|number| cluster.put(0, &format!("large-{number}"), &large)));
    cluster.nodes[0].kill();
    with_suffix("log").for_each(|path| std::fs::remove_file(path).expect("a file"));
    start_and_unseal(&mut cluster, &[0]);
    assert_served(&cluster, &[0], "kept");
}

#[test]
fn a_majority_that_has_yielded_stays_out_after_a_power_cut() {
    let mut cluster = stop_and_recover(&[0]);
    start_and_unseal(&mut cluster, &[0]);
    write(&cluster, 0, "new");
    for node in &mut cluster.nodes[1..] {
        node.start();
        poll_until("the old member yields", 60, || node.data_dir().join("yielded").exists().then_some(()));
    }
    cluster.nodes.iter_mut().for_each(Node::kill);
    for node in &mut cluster.nodes[1..] {
        node.start();
        wait_for_reason(node, "without the file `yielded`");
    }
    start_and_unseal(&mut cluster, &[0]);
    assert_served(&cluster, &[0], "new");
    assert_eq!([1, 2].map(|node| cluster.nodes[node].health()), [530, 530]);
}
