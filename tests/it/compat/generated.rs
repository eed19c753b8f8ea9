//! Runs the fixed part of the generated comparison with Vault. `tests/comparison/README.md` describes it.

use std::process::Command;

use crate::support::programs::venv;
use crate::support::{find_program, root, tested_program};

#[test]
fn every_row_has_a_sample_and_answers_like_vault() {
    compare(&["--fixed"]);
}

#[test]
fn every_sample_answers_the_same_in_a_namespace() {
    compare(&["--fixed", "--namespace", "--fields", ""]);
}

#[test]
fn roles_grant_what_they_grant_in_vault() {
    compare(&["--grants", "10", "--cells", "0.25"]);
}

#[test]
fn both_agents_render_and_count_alike() {
    compare(&["--agents"]);
}

#[test]
fn a_move_reports_what_it_changes() {
    let fields = "disable_* token_no_default_policy client_tls_cert pause_duration revocation_signature_algorithm";
    let rows = ["auth/*/config", "auth/token/roles/*", "pki/config/auto-tidy", "pki/issuer/{issuer_ref}"];
    compare(&[&["--move", "--fields", fields][..], &rows[..]].concat());
}

fn compare(arguments: &[&str]) {
    // The package `cryptography` is installed together with moto.
    needs!("moto_server");
    let Some(vault) = find_program("vault") else { return };
    in_own_network!();
    let mut command = Command::new(venv().join("bin/python"));
    command.arg("-B").arg(root().join("tests/comparison")).args(arguments);
    let output = command.arg("--vault").arg(vault).arg("--holdfast").arg(tested_program()).output().expect("Python");
    let (report, errors) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "\n{report}{errors}");
}
