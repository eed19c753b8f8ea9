//! Reads the audit log of a running node.

use std::path::Path;

use serde_json::Value;

use super::poll_until;

/// Returns the log once it has a response for `path`. A request waits only for the first device that logs it, so with
/// several devices a log can be behind the client.
pub fn wait_for_audited_response(log: &Path, path: &str) -> String {
    poll_until(&format!("the audit log has a response for {path}"), 60, || {
        let text = std::fs::read_to_string(log).expect("the audit log");
        let mut entries = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        entries.any(|entry| entry["type"] == "response" && entry["request"]["path"] == path).then_some(text)
    })
}
