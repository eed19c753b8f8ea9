//! Real servers, the stock client and a small HTTP client for the tests.

pub mod agent;
pub mod bao;
pub mod cloud;
pub mod cluster;
pub mod http;
pub mod local;
pub mod mock_server;
pub mod node;
pub mod ports;
pub mod relay;
pub mod tls;

use std::io::Write;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

pub use bao::Bao;
pub use cluster::{Cluster, Shape};
pub use http::{Answer, call};
pub use local::Local;
pub use node::Node;

/// Keeps a program from asking the metadata service of the machine on which the tests run.
pub const NO_METADATA: [(&str, &str); 1] = [("AWS_EC2_METADATA_DISABLED", "true")];

/// Returns the root folder of the sources.
pub fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

/// Returns the program that [`Node`] and the agent run: the one in `HOLDFAST_TESTED_PROGRAM`, such as a release build, or
/// else that of this build.
pub fn tested_program() -> PathBuf {
    std::env::var_os("HOLDFAST_TESTED_PROGRAM").map_or_else(|| env!("CARGO_BIN_EXE_holdfast").into(), PathBuf::from)
}

/// Repeats `look` until it returns something. Fails with the text `what` after `seconds`.
#[track_caller]
pub fn until<T>(what: &str, seconds: u64, mut look: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + Duration::from_secs(seconds);
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(Instant::now() < deadline, "after {seconds} s still waiting: {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Returns true if Node.js is missing. Node.js is optional, so the caller then skips its test. `ci/setup --tests`
/// installs packages for Node.js only if `npm` exists.
pub fn lacks_node() -> bool {
    let is_missing = Command::new("node").arg("--version").output().is_err();
    if is_missing {
        assert!(std::env::var_os("HOLDFAST_NEEDS_ALL").is_none(), "there is no `node`");
        // `eprintln!` would not work here, because the output of successful tests is hidden.
        let test = std::thread::current().name().unwrap_or_default().to_string();
        let _ = writeln!(std::io::stderr(), "SKIPPED {test}: there is no `node`");
    }
    is_missing
}

/// Returns the path of a program that `ci/setup --tests` installs from conda-forge. If it is missing, the caller skips
/// its test; in CI the test fails.
pub fn program(name: &str) -> Option<PathBuf> {
    let file = PathBuf::from(std::env::var_os("HOLDFAST_PROGRAMS").unwrap_or_default()).join("bin").join(name);
    if file.is_file() {
        return Some(file);
    }
    assert!(std::env::var_os("HOLDFAST_NEEDS_ALL").is_none(), "{} is missing", file.display());
    let test = std::thread::current().name().unwrap_or_default().to_string();
    let _ = writeln!(std::io::stderr(), "SKIPPED {test}: there is no {}: run `ci/setup --tests`", file.display());
    None
}

/// Checks that `text` contains all `parts`.
#[track_caller]
pub fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}
