//! A new engine changes few files. The engine for a message broker is the proof.

use std::process::Command;

use super::root;

/// The engine's name. It is a pattern, so that this file does not have the name.
const NAME: &str = "rab{2}it";

/// The files that may name the engine, apart from its page and its two folders.
const LISTS: &[&str] = &[
    "CHANGELOG.md",
    "crates/engines/src/lib.rs",
    "docs/security/known-faults.toml",
    "src/catalog.rs",
    // Programs write these files, or their lists of engines.
    "README.md",
    "ci/qualification.json",
    "docs/SUMMARY.md",
    "docs/book/examples.json",
    "docs/compatibility.md",
    "docs/qualification.md",
    "docs/stability.md",
];

#[test]
fn an_engine_stays_in_its_own_files() {
    let mut git = Command::new("git");
    let output = git.args(["grep", "--untracked", "-IilE", NAME]).current_dir(root()).output().expect("git");
    assert!(output.status.success(), "{output:?}");
    let own = format!("^(crates/engines/src|tests/backends|docs/users)/{NAME}|^tests/releases/.*-surface.json");
    let own = regex::Regex::new(&own).expect("a pattern");
    let found = String::from_utf8_lossy(&output.stdout);
    let others: Vec<&str> = found.lines().filter(|path| !own.is_match(path) && !LISTS.contains(path)).collect();
    assert!(others.is_empty(), "move what these files say about the engine into its folders or its page: {others:#?}");
}
