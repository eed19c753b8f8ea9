//! Facts about this build of the simulator: its version and commit, and the bugs that can be planted in it.

mod checkout;
pub mod child_process;

use std::path::Path;

/// Names of all bugs that can be planted, from the build script.
const MUTANTS: &[&str] = include!(concat!(env!("OUT_DIR"), "/mutants.rs"));

/// Names of all marks in the server's code, from the build script.
pub const MARKS: &[&str] = include!(concat!(env!("OUT_DIR"), "/marks.rs"));

/// Names of all points at which a scenario can hold a task, from the build script.
pub const HOLD_POINTS: &[&str] = include!(concat!(env!("OUT_DIR"), "/hold_points.rs"));

/// Returns the version and the commit. A seed repeats a run only with the same program.
pub fn version_and_commit() -> String {
    let version = env!("CARGO_PKG_VERSION");
    if let Some(commit) = option_env!("HOLDFAST_COMMIT") {
        return format!("{version} (commit {commit})");
    }
    // A development build has no commit built in, because each commit would compile the simulator again.
    match checkout::current_commit(&Path::new(env!("CARGO_MANIFEST_DIR")).join("..")) {
        Some(commit) => format!("{version} (development build, checkout at commit {commit})"),
        None => format!("{version} (development build, commit unknown)"),
    }
}

/// Refuses the name of a bug that this program does not have: the run would pass and prove nothing.
pub fn check_mutant(name: Option<&str>) -> Result<(), String> {
    let Some(name) = name.filter(|name| !MUTANTS.contains(name)) else { return Ok(()) };
    let nearest = MUTANTS.iter().min_by_key(|known| strsim::levenshtein(known, name));
    let hint = nearest.map(|known| format!("; the nearest name is `{known}`")).unwrap_or_default();
    Err(format!("--mutant {name}: this program has no planted bug with this name{hint}"))
}
