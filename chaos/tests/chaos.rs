//! Tests the command line of `holdfast-chaos`, without a cluster. `ci/chaos` runs whole scenarios.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "it starts processes")]
#![allow(clippy::unwrap_used, reason = "a test")]

use std::process::Command;

fn run_chaos(arguments: &[&str]) -> (i32, String, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_holdfast-chaos"));
    let output = command.args(arguments).current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/..")).output().unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

#[test]
fn obstacles_are_reported_before_the_run() {
    let (code, _, err) = run_chaos(&["run", "no-such"]);
    assert_eq!(code, 14);
    assert!(err.contains("no scenario `no-such`"), "{err}");
    // The run is skipped if the programs for the namespaces are missing.
    let mut command = Command::new(env!("CARGO_BIN_EXE_holdfast-chaos"));
    let run = command.args(["run", "quorum-loss"]).env("PATH", "/nowhere");
    let output = run.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/..")).output().unwrap();
    let out = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(77), "{out}");
    assert!(out.contains("apt-get install util-linux") && out.ends_with("skipped\n"), "{out}");
}

#[test]
fn every_scenario_is_listed() {
    let (code, out, err) = run_chaos(&["list"]);
    assert_eq!(code, 0, "{err}");
    assert!(out.lines().any(|line| line.starts_with("quorum-loss ")), "{out}");
}
