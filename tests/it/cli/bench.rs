//! `operator bench` as a process. The tests check what it prints and leaves, never how fast a disk is.

use std::path::Path;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::support::{Cluster, assert_contains_all, poll_until, tested_program};

#[test]
fn bench_measures_the_disk_of_a_running_server() {
    let cluster = Cluster::start_ready(1);
    let node = &cluster.nodes[0];
    let output =
        bench(&["-duration=100ms", "-writers=4", "-format=json"], &node.data_dir()).output().expect("the program");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let commits = report["commits"].as_array().expect("a list");
    let shapes: Vec<Value> = commits.iter().map(|commits| json!([commits["nodes"], commits["writers"]])).collect();
    assert_eq!(json!(shapes), json!([[1, 1], [1, 4], [3, 1], [3, 4], [5, 1], [5, 4]]));
    for latencies in commits.iter().chain([&report["sync"]]) {
        let number = |value: &Value| value.as_u64().expect("a number");
        let buckets = latencies["histogram"].as_array().expect("a list");
        let in_buckets: u64 = buckets.iter().map(|bucket| number(&bucket["count"])).sum();
        assert!(in_buckets > 0 && in_buckets == number(&latencies["count"]), "{latencies}");
        let quantiles = ["p50_us", "p90_us", "p99_us", "p999_us", "max_us"].map(|field| number(&latencies[field]));
        assert!(quantiles.is_sorted() && quantiles[4] > 0, "{latencies}");
    }
    assert_contains_all(report["summary"].as_str().expect("a text"), &["on three nodes", "vault.raft.commitTime"]);

    assert!(names(&node.data_dir()).iter().all(|name| !name.contains("bench")));
    node.http("PUT", "cubbyhole/after", &cluster.root, &json!({ "the": "benchmark" })).ok();
}

#[test]
fn an_interrupted_bench_leaves_no_file() {
    let directory = tempfile::tempdir().expect("a directory");
    let child = bench(&["-duration=2s"], directory.path()).stderr(Stdio::piped()).spawn().expect("the program");
    let has_nodes = |folder: &String| directory.path().join(folder).join("3").exists();
    poll_until("the files of three nodes", 120, || names(directory.path()).iter().any(has_nodes).then_some(()));
    kill_process(Pid::from_child(&child), Signal::INT).expect("the process is there");

    let output = child.wait_with_output().expect("its end");
    assert_eq!(output.status.code(), Some(1));
    assert_contains_all(&String::from_utf8_lossy(&output.stderr), &["interrupted"]);
    assert_eq!(names(directory.path()), [""; 0]);
}

#[test]
fn bench_names_bad_input() {
    let directory = tempfile::tempdir().expect("a directory");
    let (missing, file) = (directory.path().join("missing"), directory.path().join("file"));
    std::fs::write(&file, "").expect("a file");
    for (flag, path, words) in [
        ("-writers=2", missing.as_path(), "missing: No such file"),
        ("-writers=2", &file, "file: Not a directory"),
        ("-writers=1025", directory.path(), "-writers must be from 2 to 1024"),
        ("-duration=0s", directory.path(), "-duration must be more than 0 and at most 60s"),
        ("-duration=61s", directory.path(), "-duration must be more than 0 and at most 60s"),
    ] {
        let output = bench(&[flag], path).output().expect("the program");
        assert_eq!(output.status.code(), Some(1));
        assert_contains_all(&String::from_utf8_lossy(&output.stderr), &[words]);
    }
    assert_eq!(names(directory.path()), ["file"]);
}

fn bench(flags: &[&str], directory: &Path) -> Command {
    let mut command = Command::new(tested_program());
    command.args(["operator", "bench"]).args(flags).arg(directory).env_clear();
    command
}

fn names(directory: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(directory).expect("a directory");
    entries.map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned()).collect()
}
