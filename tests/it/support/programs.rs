//! Programs of other projects that tests need. `ci/setup --tests` installs them, if Node.js and micromamba are there. A
//! test whose program is missing says so and is skipped, unless `HOLDFAST_NEEDS_ALL` is set, as in CI: then it fails.

use std::io::Write;
use std::path::{Path, PathBuf};

/// Skips the rest of a test unless all these programs are installed.
macro_rules! needs {
    ($($name:literal),+) => {
        if $crate::support::programs::lacks(&[$($name),+]) {
            return;
        }
    };
}

/// Returns whether any of these programs is missing, and then reports the test as skipped.
pub fn lacks(names: &[&str]) -> bool {
    let missing: Vec<&str> = names.iter().copied().filter(|name| !is_installed(name)).collect();
    if !missing.is_empty() {
        skip(&format!("needs {}: run `ci/setup --tests`", missing.join(", ")));
    }
    !missing.is_empty()
}

/// Reports that the running test is skipped, or fails it if `HOLDFAST_NEEDS_ALL` is set.
pub fn skip(reason: &str) {
    let test = std::thread::current().name().unwrap_or_default().to_string();
    assert!(std::env::var_os("HOLDFAST_NEEDS_ALL").is_none(), "{test}: {reason}");
    let line = format!("SKIPPED {test}: {reason}\n");
    // `eprintln!` would not work here, because the output of successful tests is hidden.
    let _ = std::io::stderr().write_all(line.as_bytes());
    // Nextest hides that too, so `ci/test` prints this file.
    if let Some(list) = std::env::var_os("HOLDFAST_SKIPPED_TESTS") {
        let file = std::fs::File::options().append(true).open(list);
        file.and_then(|mut file| file.write_all(line.as_bytes())).expect("the list of skipped tests is writable");
    }
}

/// Returns the path of a program from conda-forge, or reports the test as skipped. `PATH` is not searched, because its
/// `vault` may be our own program.
pub fn find_program(name: &str) -> Option<PathBuf> {
    let file = folder("HOLDFAST_PROGRAMS", "programs").join("bin").join(name);
    if !file.is_file() {
        skip(&format!("needs {}: run `ci/setup --tests`", file.display()));
        return None;
    }
    Some(file)
}

/// Returns the path of a program among the Python packages of the tests or on this machine.
pub fn find(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = [venv().join("bin")].into_iter().chain(std::env::split_paths(&path)).chain(["/usr/sbin".into()]);
    folders.map(|folder| folder.join(name)).find(|file| file.is_file())
}

/// Returns the folder of the Python packages of the tests.
pub fn venv() -> PathBuf {
    folder("HOLDFAST_VENV", "venv")
}

/// Returns the folder in this variable, or else the one that `ci/lib/env` would have put there.
fn folder(variable: &str, name: &str) -> PathBuf {
    let usual = || std::env::home_dir().unwrap_or_default().join(".cache/holdfast").join(name);
    std::env::var_os(variable).map_or_else(usual, PathBuf::from)
}

fn is_installed(name: &str) -> bool {
    match name {
        // `ci/setup` copies the list after it has installed all packages.
        "hvac" => venv().join("requirements.txt").is_file(),
        "node-vault" => venv().join("node/node_modules/node-vault").is_dir(),
        "playwright-core" => super::root().join("console/node_modules/playwright-core").is_dir(),
        // The package of the client creates the folders of the versions too.
        "postgresql" => {
            let mut versions = Path::new("/usr/lib/postgresql").read_dir().into_iter().flatten().flatten();
            versions.any(|version| version.path().join("bin/initdb").is_file())
        }
        _ => find(name).is_some(),
    }
}
