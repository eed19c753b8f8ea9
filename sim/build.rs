//! Builds the scenarios, the names of the planted bugs, marks and hold points, and the commit into the simulator.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "outside the simulation: it reads the sources")]

#[path = "src/program/checkout.rs"]
mod checkout;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

fn main() -> io::Result<()> {
    // The library has the same check, but it is compiled last, many minutes later.
    if env::var_os("CARGO_CFG_TOKIO_UNSTABLE").is_none() {
        println!(
            "cargo::error=the simulator needs RUSTFLAGS=\"--cfg tokio_unstable\": without it task order is unseeded"
        );
        return Ok(());
    }
    let out = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default());
    fs::write(out.join("scenarios.rs"), generate_scenario_list()?)?;
    fs::write(out.join("mutants.rs"), generate_name_list(&["mutant("])?)?;
    fs::write(out.join("marks.rs"), generate_name_list(&["mark(", "mark_if("])?)?;
    fs::write(out.join("hold_points.rs"), generate_name_list(&["hold_point("])?)?;
    // Cargo compiles the whole package again when this script runs. So only a release follows the commit.
    if env::var("PROFILE").is_ok_and(|profile| profile == "release") {
        embed_commit();
    }
    Ok(())
}

/// Returns Rust code for a list with the path and the text of each scenario.
fn generate_scenario_list() -> io::Result<String> {
    let mut code = String::from("&[\n");
    for path in watched_files("../scenarios", "toml")? {
        let name = path.strip_prefix("..").unwrap_or(&path);
        code += &format!("({name:?}, {:?}),\n", fs::read_to_string(&path)?);
    }
    Ok(code + "]")
}

/// Returns Rust code for a list of all names that the sources pass to these functions. The sources also have the bugs
/// that `ci/plant` adds to its copy.
fn generate_name_list(calls: &[&str]) -> io::Result<String> {
    let mut names = BTreeSet::new();
    for path in
        [watched_files("../src", "rs")?, watched_files("../crates", "rs")?, watched_files("src/world", "rs")?].concat()
    {
        let text = fs::read_to_string(path)?;
        for (at, call) in calls.iter().flat_map(|call| text.match_indices(call)) {
            let is_whole =
                !text[..at].ends_with(|before: char| before.is_alphanumeric() || matches!(before, '_' | '.'));
            let name = text[at + call.len()..].trim_start().strip_prefix('"').and_then(|rest| rest.split_once('"'));
            names.extend(name.filter(|_| is_whole).map(|(name, _)| name.to_string()));
        }
    }
    Ok(format!("&{:?}", Vec::from_iter(names)))
}

fn embed_commit() {
    let root = Path::new("..");
    println!("cargo::rustc-env=HOLDFAST_COMMIT={}", checkout::current_commit(root).as_deref().unwrap_or("unknown"));
    println!("cargo::rerun-if-changed=src");
    let branch = checkout::run_git(root, &["symbolic-ref", "--quiet", "HEAD"]);
    for name in ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref()) {
        let path = checkout::run_git(root, &["rev-parse", "--git-path", name]).map(|path| root.join(path));
        // For a missing file, cargo would run this script in every build.
        if let Some(path) = path.filter(|path| path.exists()) {
            println!("cargo::rerun-if-changed={}", path.display());
        }
    }
}

/// Returns the sorted files with this extension in a folder and below, and lets cargo watch the folder.
fn watched_files(folder: &str, extension: &str) -> io::Result<Vec<PathBuf>> {
    println!("cargo::rerun-if-changed={folder}");
    let (mut folders, mut files) = (vec![PathBuf::from(folder)], Vec::new());
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder)? {
            let path = entry?.path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|own| own == extension) {
                files.push(path);
            }
        }
    }
    files.sort();
    Ok(files)
}
