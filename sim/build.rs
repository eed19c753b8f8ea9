//! Builds the scenarios, the scripts, the names of the planted bugs, marks and hold points, and the commit into the simulator.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "outside the simulation: it reads the sources")]

mod embed_commit;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

const BACKENDS: &str = "../tests/backends";

fn main() -> io::Result<()> {
    // The library has the same check, but it is compiled last, many minutes later.
    if env::var_os("CARGO_CFG_TOKIO_UNSTABLE").is_none() {
        println!(
            "cargo::error=the simulator needs RUSTFLAGS=\"--cfg tokio_unstable\": without it task order is unseeded"
        );
        return Ok(());
    }
    let out = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default());
    let mut scenarios = [watched_files("../scenarios", "toml")?, watched_files(BACKENDS, "toml")?].concat();
    scenarios.retain(|path| path.iter().any(|folder| folder == "scenarios"));
    fs::write(out.join("scenarios.rs"), generate_file_list(scenarios)?)?;
    let mut scripts = watched_files(BACKENDS, "txt")?;
    scripts.retain(|path| path.ends_with("script.txt") || path.ends_with("unchecked-reads.txt"));
    scripts.extend(watched_files("../scenarios/scripts", "txt")?);
    fs::write(out.join("scripts.rs"), generate_file_list(scripts)?)?;
    fs::write(out.join("mutants.rs"), generate_name_list(&["plant!(", "mutant("])?)?;
    fs::write(out.join("marks.rs"), generate_name_list(&["mark(", "mark_if("])?)?;
    fs::write(out.join("hold_points.rs"), generate_name_list(&["hold_point("])?)?;
    embed_commit::in_release(Path::new(".."), &["src"]);
    Ok(())
}

/// Returns Rust code for a list with the path and the text of each file.
fn generate_file_list(files: Vec<PathBuf>) -> io::Result<String> {
    let mut code = String::from("&[\n");
    for path in files {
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
