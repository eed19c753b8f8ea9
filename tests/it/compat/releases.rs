//! This version serves all data that a release stored, and has the paths, fields, commands and flags of the previous
//! release. `tests/releases/README.md` describes the files.

use std::process::Command;

use serde_json::json;

use crate::support::ports::Ports;
use crate::support::root;

const PROGRAM: &str = env!("CARGO_BIN_EXE_holdfast");

/// Each archive is a separate test, so that archives run in parallel and fail by name.
macro_rules! archives {
    ($($name:ident: $check:expr;)*) => {
        $(#[test] fn $name() { $check })*
    };
}

archives! {
    one_node_of_9ed32c6_is_served_whole: serve("9ed32c6-one.tar.xz", &[]);
    three_nodes_of_9ed32c6_are_served_whole: serve("9ed32c6-three.tar.xz", &[]);
    an_absent_member_of_9ed32c6_blocks_nothing_and_catches_up: serve("9ed32c6-three.tar.xz", &["--absent"]);
    an_absent_member_of_4a04ecee_blocks_nothing_and_catches_up: serve("4a04ecee-rollback.tar.xz", &["--absent"]);
    all_engines_of_d7c4f37_are_served_whole: serve("d7c4f37-all.tar.xz", &[]);
    all_engines_of_aafa7ad4_are_served_whole: serve("aafa7ad4-all.tar.xz", &[]);
    all_engines_of_0b31eeeb_are_served_whole: serve("0b31eeeb-all.tar.xz", &[]);
    all_engines_of_c26d4490_are_served_whole: serve("c26d4490-all.tar.xz", &[]);
    all_engines_and_the_undo_file_of_52cc872c_are_served_whole:
        serve("52cc872c-all.tar.xz", &["--undo", "secret/data/later=200"]);
    all_engines_and_the_undo_file_of_4a04ecee_are_served_whole:
        serve("4a04ecee-all.tar.xz", &["--undo", "secret/data/later=200", "secret/data/after=404"]);

    // The keys in this snapshot are bytes. Today they are text.
    a_snapshot_of_d7c4f37_is_restored_whole: serve("d7c4f37-all.tar.xz", &["--snapshot", "d7c4f37-all.snap"]);

    the_log_archive_of_c26d4490_is_restored: restore_log("c26d4490-log-archive.txz");
    the_log_archive_of_52cc872c_is_restored: restore_log("52cc872c-log-archive.txz");
    the_log_archive_of_4a04ecee_is_restored: restore_log("4a04ecee-log-archive.txz");

    two_sites_of_aafa7ad4_follow_and_switch: switch_sites("aafa7ad4-sites.txz", None);
    two_sites_of_0b31eeeb_follow_and_switch: switch_sites("0b31eeeb-sites.txz", None);
    two_sites_of_c26d4490_follow_and_switch: switch_sites("c26d4490-sites.txz", None);
    two_sites_of_52cc872c_follow_and_switch: switch_sites("52cc872c-sites.txz", None);
    two_sites_of_4a04ecee_follow_and_switch: switch_sites("4a04ecee-sites.txz", None);
}

/// The credentials that the rollback has ended stay refused, and those that it has kept work. Only its undo file, in
/// which they were valid, brings the later ones back. The undo of that undo ends them again.
#[test]
fn three_nodes_that_a_rollback_of_4a04ecee_has_merged_are_served_whole() {
    let undo = [
        "--undo",
        "kv/later-service=200",
        "kv/later-batch=200",
        "kv/later-secret=200",
        "auth/userpass/login/changed?new=200",
        "auth/approle/login?later=200",
        "kv/service-after-rollback=403",
        "kv/secret-after-rollback=404",
    ];
    serve("4a04ecee-rollback.tar.xz", &undo);
}

#[test]
#[ignore = "needs the program of the previous release: `ci/upgrade` builds it"]
fn two_sites_replicate_from_and_to_the_previous_release() {
    switch_sites("4a04ecee-sites.txz", Some("OLD_PRIMARY"));
    switch_sites("4a04ecee-sites.txz", Some("OLD_SECONDARY"));
}

#[test]
fn only_the_changelog_removes_a_path_field_command_or_flag_of_4a04ecee() {
    needs!("python3");
    let folder = tempfile::tempdir().expect("a folder");
    let present = folder.path().join("surface.json").display().to_string();
    run_on_free_ports("surface", &["write", PROGRAM, &present]);
    run(script("surface")
        .args(["compare", "4a04ecee-surface.json", &present, "--changelog"])
        .arg(root().join("CHANGELOG.md"))
        .arg("0.5.0"));
}

#[test]
fn the_changelog_allows_only_the_removals_that_it_lists() {
    needs!("python3");
    let folder = tempfile::tempdir().expect("a folder");
    let write = |name: &str, text: String| {
        std::fs::write(folder.path().join(name), text).expect("a file");
        folder.path().join(name)
    };
    let old = json!({
        "api": { "get /a": [], "post /a": ["x"], "get /b/{}": ["?y", "?z"] },
        "commands": { "go": ["-far"], "stay": ["-long", "-short"] },
    });
    let new = json!({ "api": { "get /b/{}": ["?z"] }, "commands": { "stay": ["-short"] } });
    let (old, new) = (write("old.json", old.to_string()), write("new.json", new.to_string()));
    let lost = |coming: &str, released: &str| {
        let changelog = write("changelog.md", format!("# Log\n\n## 2.0\n\n{coming}\n\n## 1.0\n\n{released}\n"));
        let mut compare = script("surface");
        compare.arg("compare").args([&old, &new]).arg("--changelog").arg(changelog).arg("1.0");
        let output = compare.output().expect("python3 is there");
        let mut names: Vec<String> = String::from_utf8_lossy(&output.stdout).lines().map(String::from).collect();
        assert_eq!(output.status.success(), names.is_empty(), "{}", String::from_utf8_lossy(&output.stderr));
        names.sort();
        names
    };
    let all = ["GET a", "GET b/{}?y", "POST a", "go", "stay -long"];
    let whole = "### Removed\n\n- `a`, `b/{name}?y` and\n  `go`: use `b`.\n- `stay -long`: leave it out.";
    assert_eq!(lost(whole, ""), [""; 0]);
    assert_eq!(lost("", whole), all, "an earlier release");
    assert_eq!(lost("### Removed\n\n- `GET a`: use `b`.", ""), all[1..]);
    for unrelated in [
        "### Added\n\n- `go`: goes.",
        "### Removed\n\n- `other`: gone.\n\n### Fixed\n\n- `go`: goes.",
        "### Removed\n\n- `other`: use `go` or `a`: both work.",
        "### Removed\n\n- The alias of `go`: use the name.",
        "### Removed\n\n- `go` has lost an alias: use the name.",
        "### Removed\n\n- `go`:\n- `a`",
        "### Removed\n\n- `go -far`, `a?x`, `a/b`, `DELETE a`, `go on`: only these are gone.",
        "### Removed\n\n- `stay`, `-long`, `b/{name}`, `y`: too wide or too short.",
    ] {
        assert_eq!(lost(unrelated, ""), all, "{unrelated}");
    }
}

fn serve(archive: &str, options: &[&str]) {
    needs!("openssl", "python3");
    run_on_free_ports("check", &[&[PROGRAM, archive][..], options].concat());
}

fn restore_log(archive: &str) {
    needs!("curl", "jq", "xz");
    run_on_free_ports("log-archive", &["check", PROGRAM, archive]);
}

/// `old_site` is the variable of `tests/releases/sites` for the site that runs the previous release.
fn switch_sites(archive: &str, old_site: Option<&str>) {
    needs!("curl", "jq", "xz");
    // Each site has stored the other's address.
    let _ports = Ports::reserve_fixed();
    let old = || std::env::var("HOLDFAST_OLD_PROGRAM").expect("HOLDFAST_OLD_PROGRAM names a program of the release");
    run(script("sites").args(["check", PROGRAM, archive]).envs(old_site.map(|site| (site, old()))));
}

fn run_on_free_ports(name: &str, arguments: &[&str]) {
    let mut ports = Ports::reserve();
    run(script(name).args(arguments).args(["--port", &ports.next().to_string()]));
}

fn script(name: &str) -> Command {
    let folder = root().join("tests/releases");
    let mut command = Command::new(folder.join(name));
    command.current_dir(folder);
    command
}

fn run(command: &mut Command) {
    let output = command.output().expect("the script starts");
    let said = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "\n{said}");
}
