//! Real servers, the stock client and a small HTTP client for the tests.

#[macro_use]
pub mod programs;
#[macro_use]
pub mod network;

pub mod agent;
pub mod audit;
pub mod backends;
pub mod bao;
pub mod bucket;
pub mod clock;
pub mod cloud;
pub mod cluster;
pub mod discovery;
pub mod events;
pub mod http;
pub mod iam;
pub mod kubernetes;
pub mod listener;
pub mod local;
pub mod mock_server;
pub mod node;
pub mod people;
pub mod ports;
pub mod process;
pub mod relay;
pub mod tls;

use std::path::PathBuf;
use std::time::{Duration, Instant};

pub use audit::wait_for_audited_response;
pub use bao::Bao;
pub use cluster::{Cluster, ExtraConfig};
pub use http::{HttpResponse, call};
pub use local::LocalNode;
pub use node::Node;
pub use programs::find_program;

/// Keeps a program from asking the metadata service of the machine on which the tests run.
/// Nothing can connect to port 0.
pub const NO_METADATA: [(&str, &str); 3] = [
    ("AWS_EC2_METADATA_DISABLED", "true"),
    ("AZURE_POD_IDENTITY_AUTHORITY_HOST", "http://127.0.0.1:0"),
    ("GCE_METADATA_HOST", "127.0.0.1:0"),
];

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
pub fn poll_until<T>(what: &str, seconds: u64, mut look: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + Duration::from_secs(seconds);
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(Instant::now() < deadline, "after {seconds} s still waiting: {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Waits for a condition without blocking the thread. Fails with the text `what` after a minute.
pub async fn wait_until(what: &str, holds: impl AsyncFn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !holds().await {
        assert!(Instant::now() < deadline, "after 60 s still waiting: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Checks that `text` contains all `parts`.
#[track_caller]
pub fn assert_contains_all(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}
