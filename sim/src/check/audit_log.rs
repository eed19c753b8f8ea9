//! I11: every acknowledged call has two entries in the audit log of one node: the request's entry, then the response's
//! entry. Every write that was stored has at least the request's entry. No line is torn. An entry in one audit device
//! is enough: if the disk of the audit file is full, the entry may be in the socket's output only.

use std::collections::BTreeSet;

use serde_json::Value;

use super::Evidence;
use crate::base::outcome::Violation;
use crate::history::kv::{KvCall, KvOp, KvOutcome};

/// Calls that the audit logs contain.
#[derive(Default)]
struct AuditedCalls {
    /// Serials of writes whose requests have an entry.
    requests: BTreeSet<u64>,
    /// Serials of writes whose responses have an entry after the request's entry.
    responses: BTreeSet<u64>,
    /// Key and version of reads whose responses have an entry.
    read: BTreeSet<(String, u64)>,
}

/// Compares the clients' calls with the audit logs.
pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let Some(logs) = &evidence.audit else { return Vec::new() };
    let (mut logged, mut violations) = (AuditedCalls::default(), Vec::new());
    for (node, log) in logs.iter().enumerate() {
        // Only the requests that this node logged: another node may have logged the same request.
        let mut asked = BTreeSet::new();
        for line in log.split_inclusive(|byte| *byte == b'\n') {
            match serde_json::from_slice::<Value>(line) {
                Ok(entry) if line.ends_with(b"\n") => logged.add_entry(&entry, &mut asked),
                _ => {
                    let what = format!("a torn line in the log of n{}: {}", node + 1, String::from_utf8_lossy(line));
                    violations.push(Violation::safety("audited", what));
                }
            }
        }
        if let Some(collected) = evidence.audit_socket_output.get(node).filter(|collected| !collected.is_empty()) {
            // Each entry may be in either device. A process that dies may tear the last line that it sends.
            let entries = collected.split(|byte| *byte == b'\n').chain(log.split(|byte| *byte == b'\n'));
            entries
                .filter_map(|line| serde_json::from_slice(line).ok())
                .for_each(|it| logged.add_entry(&it, &mut asked));
        }
        logged.requests.extend(asked);
    }
    violations.extend(evidence.ops.iter().filter_map(|op| {
        let what = logged.missing_entry(op)?;
        Some(Violation::safety("audited", format!("{what}: {op}")))
    }));
    violations
}

impl AuditedCalls {
    fn add_entry(&mut self, entry: &Value, asked: &mut BTreeSet<u64>) {
        let (request, data) = (&entry["request"], &entry["response"]["data"]);
        let Some(key) = request["path"].as_str().and_then(|path| path.strip_prefix("secret/data/")) else { return };
        let is_answer = entry["type"] == "response" && entry["error"].is_null();
        match request["data"]["data"]["serial"].as_u64() {
            Some(serial) if entry["type"] == "request" => drop(asked.insert(serial)),
            Some(serial) if is_answer && asked.contains(&serial) => drop(self.responses.insert(serial)),
            None if is_answer => self.read.extend(data["metadata"]["version"].as_u64().map(|it| (key.to_string(), it))),
            _ => {}
        }
    }

    /// Returns the missing entry of a call, if one is missing.
    fn missing_entry(&self, op: &KvOp) -> Option<&'static str> {
        match (&op.call, &op.outcome) {
            (KvCall::Put { serial, .. }, KvOutcome::Written { .. }) if !self.responses.contains(serial) => {
                Some("an acknowledged write lacks an audit entry")
            }
            (KvCall::Get, KvOutcome::Read { serial, .. }) if !self.requests.contains(serial) => {
                Some("a read returned a write that has no audit entry")
            }
            (KvCall::Get, KvOutcome::Read { version, .. }) if !self.read.contains(&(op.key.clone(), *version)) => {
                Some("an answered read has no audit entry")
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::sample::{get, put};
    use super::*;

    fn run_check(lines: &[&str]) -> Vec<String> {
        let log = lines.concat().into_bytes();
        let ops = vec![put(0, 7, (0, 10), 1), get(1, (20, 30), 1, 7)];
        let evidence = Evidence { ops, audit: Some(vec![Vec::new(), log]), ..Evidence::default() };
        check(&evidence).into_iter().map(|violation| violation.what).collect()
    }

    #[test]
    fn each_acknowledged_call_needs_its_entries() {
        const ASKED: &str =
            "{\"type\":\"request\",\"request\":{\"path\":\"secret/data/k\",\"data\":{\"data\":{\"serial\":7}}}}\n";
        const DONE: &str =
            "{\"type\":\"response\",\"request\":{\"path\":\"secret/data/k\",\"data\":{\"data\":{\"serial\":7}}}}\n";
        const READ: &str = "{\"type\":\"response\",\"request\":{\"path\":\"secret/data/k\"},\
                            \"response\":{\"data\":{\"metadata\":{\"version\":1}}}}\n";
        assert_eq!(run_check(&[ASKED, DONE, READ]), Vec::<String>::new());
        assert!(run_check(&[ASKED, READ])[0].contains("write lacks"));
        assert!(run_check(&[DONE, ASKED, READ])[0].contains("write lacks"));
        assert!(run_check(&[ASKED, DONE])[0].contains("read has no audit entry"));
        assert!(run_check(&[ASKED, DONE, READ, "{\"type\":"])[0].contains("torn"));
        let collected = vec![Vec::new(), [DONE, "{\"type\":"].concat().into_bytes()];
        let audit = Some(vec![Vec::new(), ASKED.as_bytes().to_vec()]);
        let evidence =
            Evidence { ops: vec![put(0, 7, (0, 10), 1)], audit, audit_socket_output: collected, ..Evidence::default() };
        assert!(check(&evidence).is_empty(), "the other device has the entry");
    }
}
