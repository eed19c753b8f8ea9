//! The scripts of `ci/` compile each thing once, and choose their cases by a committed file.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use super::root;

#[test]
fn only_its_file_changes_the_turn() {
    let output = run_in_new_repository(
        "show() (. ci/lib/steps; echo $turn $PROPTEST_RNG_SEED)
        echo 7 >ci/turn; commit; show
        echo '// A comment.' >src/a.rs; commit; show
        echo 8 >ci/turn; show
        echo eight >ci/turn; show || echo refused",
    );
    assert_eq!(output, "7 7\n7 7\n8 8\nrefused\n");
}

#[test]
fn the_optimised_build_takes_uncommitted_changes_except_in_ci() {
    let output = run_in_new_repository(
        "echo old | tee src/changed >src/removed; echo ignored >.gitignore; commit
        echo new | tee src/changed src/ignored >'src/with space'; rm src/removed; mkdir src/removed
        before=$(git status --porcelain)
        ci/optimised ci/optimised sh -c 'grep . src/*; echo left >src/left; echo left >src/changed'
        ci/optimised --committed sh -c 'grep . src/*'
        [ \"$before\" = \"$(git status --porcelain)\" ]",
    );
    assert_eq!(output, "src/changed:new\nsrc/with space:new\nsrc/changed:old\nsrc/removed:old\n");
}

/// Cargo would compile a file with another path or time again.
#[test]
fn a_commit_and_a_clone_keep_the_files_of_the_optimised_build() {
    let output = run_in_new_repository(
        "show() { ci/optimised \"$@\" sh -c 'stat -c \"%n %y\" $PWD/src/a.rs'; }
        commit; echo new >src/a.rs; show
        commit; git clone -q . ../clone; cd ../clone; show --committed",
    );
    let lines: Vec<&str> = output.lines().collect();
    assert_eq!(lines, [lines[0]; 2]);
}

#[test]
fn a_word_selects_only_the_programs_with_such_tests() {
    let select = |word: &str| run(bash(&root()).arg(format!("ci/lib/test-programs {word} 2>&1 || echo failed")));
    assert_eq!(select("tests::codes_match_the_rfc"), "--lib -p holdfast-chaos -p holdfast-kv\n");
    assert_eq!(select("differential::auth_mounts"), "--workspace --test it\n");
    assert_eq!(select("no::such"), "no test has no::such in its name\nfailed\n");
}

/// `ci/test WORD` and `cargo unit` name this package, so that they share the build of the whole workspace.
#[test]
fn the_chaos_runner_enables_all_features_of_the_workspace() {
    let features = |packages: &str| -> BTreeSet<String> {
        let tree =
            run(bash(&root()).arg(format!("cargo tree --quiet {packages} --prefix none --format '{{p}} {{f}}'")));
        tree.lines().map(|line| line.trim_end_matches(" (*)").to_string()).collect()
    };
    let (own, workspace) = (features("-p holdfast-chaos"), features("--workspace"));
    assert!(own.len() > 300 && own.is_subset(&workspace), "other features: {:#?}", &own - &workspace);
}

/// Runs a script in a repository that has only `ci/`, with an empty home folder. The function `commit` commits all files.
fn run_in_new_repository(script: &str) -> String {
    let home = tempfile::tempdir().expect("a folder");
    let start = r#"git init -q repository; cd repository; cp -r "$0/ci" "$0/Cargo.lock" .; mkdir src
        commit() { git add .; git -c user.name=test -c user.email=test@localhost commit -qm change; }"#;
    let mut bash = bash(home.path());
    // Variables such as GIT_DIR and CARGO_TARGET_DIR would lead to the real repository and its build.
    bash.env_clear().env("PATH", std::env::var_os("PATH").expect("PATH")).env("HOME", home.path());
    run(bash.arg(format!("{start}\n{script}")).arg(root()))
}

fn bash(folder: &Path) -> Command {
    let mut bash = Command::new("bash");
    bash.arg("-euc").current_dir(folder);
    bash
}

fn run(command: &mut Command) -> String {
    let output = command.output().expect("bash is there");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("UTF-8")
}
