//! The result of a rehearsal. Its size has a limit, however long the log is.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::loader::Doubt;
use super::outcome::Change;
use crate::cli::commands::audit_entry::AuditEntry;
use crate::cli::commands::policy_explain::{EXIT_DENIED, EXIT_UNKNOWN};
use crate::cli::table;
use holdfast_backend::policy::Policy;
use holdfast_base::runtime::UnixTime;

/// Maximum number of different callers or paths that one list counts. Further ones count only for the total.
const ROWS_MAX: usize = 1000;

/// Maximum number of rows of a table. JSON has all rows.
const TABLE_ROWS: usize = 20;

/// Longer texts of an entry are cut to this number of characters.
const TEXT_CHARS_MAX: usize = 1024;

#[derive(Default)]
pub(super) struct Report {
    /// Name of the policy.
    pub policy: String,
    /// Number of all requests, also of those by tokens without the policy.
    pub requests: u64,
    pub damaged_lines: u64,
    /// Times of the first and the last request.
    period: Option<(UnixTime, UnixTime)>,
    with_policy: u64,
    differing_from_log: u64,
    denied: Tally,
    allowed: Tally,
    unknown: Tally,
    doubts: BTreeMap<Doubt, u64>,
    /// The path of each rule of the new text, and whether the rule has decided a request.
    rules: Vec<(String, bool)>,
}

/// The requests with one kind of change.
#[derive(Default)]
struct Tally {
    count: u64,
    /// By display name and role.
    callers: Rows,
    /// By operation and path.
    paths: Rows,
}

/// The number of requests for each key, with the id of the first one.
#[derive(Default)]
struct Rows(BTreeMap<[String; 2], (u64, String)>);

impl Report {
    pub fn new(policy: &Policy) -> Report {
        let rules = policy.rules.iter().map(|rule| (rule.path.clone(), false)).collect();
        Report { policy: policy.name.clone(), rules, ..Report::default() }
    }

    pub fn count_request(&mut self, time: Option<UnixTime>) {
        self.requests += 1;
        if let Some(time) = time {
            let (first, last) = self.period.unwrap_or((time, time));
            self.period = Some((first.min(time), last.max(time)));
        }
    }

    pub fn count_change(&mut self, entry: &AuditEntry, change: Change) {
        self.with_policy += 1;
        match change {
            Change::None => {}
            Change::DiffersFromLog => self.differing_from_log += 1,
            Change::Denied => self.denied.add(entry),
            Change::Allowed => self.allowed.add(entry),
            Change::Unknown(doubt) => {
                self.unknown.add(entry);
                *self.doubts.entry(doubt).or_default() += 1;
            }
        }
    }

    /// `rule` is a position among the rules of the new text.
    pub fn mark_used(&mut self, rule: usize) {
        self.rules[rule].1 = true;
    }

    pub fn exit_code(&self) -> u8 {
        match (self.denied.count, self.unknown.count) {
            // A line that cannot be read may be the only affected request.
            (0, 0) if self.damaged_lines == 0 => 0,
            (0, _) => EXIT_UNKNOWN,
            _ => EXIT_DENIED,
        }
    }

    pub fn to_json(&self) -> Value {
        let doubts: BTreeMap<&str, u64> =
            self.doubts.iter().map(|(doubt, count)| (doubt.describe().0, *count)).collect();
        json!({
            "policy": self.policy,
            "from": self.period.map(|(first, _)| first.rfc3339()),
            "until": self.period.map(|(_, last)| last.rfc3339()),
            "requests": self.requests,
            "requests_with_policy": self.with_policy,
            "newly_denied": self.denied.to_json(),
            "newly_allowed": self.allowed.to_json(),
            "unknown": self.unknown.to_json(),
            "unknown_reasons": doubts,
            "unused_rules": self.unused_rules().collect::<Vec<_>>(),
            "differing_from_log": self.differing_from_log,
            "damaged_lines": self.damaged_lines,
        })
    }

    pub fn to_text(&self) -> String {
        let period = self.period.map(|(first, last)| format!(" from {} to {}", first.rfc3339(), last.rfc3339()));
        let (all, own) = (requests(self.requests), self.with_policy);
        let mut parts = vec![
            format!(
                "The log has {all}{}, {own} of them with the policy {:?}.",
                period.unwrap_or_default(),
                self.policy
            ),
            format!("The new text would have denied {} that the present one allows.", requests(self.denied.count)),
        ];
        parts.extend(self.denied.to_tables());
        if self.allowed.count > 0 {
            parts.push(format!("It would have allowed {} that the present one denies.", requests(self.allowed.count)));
            parts.extend(self.allowed.to_tables());
        }
        for (doubt, count) in &self.doubts {
            parts.push(format!("The effect on {} is unknown, because {}.", requests(*count), doubt.describe().1));
        }
        parts.extend(self.unknown.to_tables());
        let unused: Vec<String> = self.unused_rules().map(|path| format!("\n  path {path:?}")).collect();
        if !unused.is_empty() {
            parts.push(format!("These rules of the new text decided no request:{}", unused.concat()));
        }
        if self.differing_from_log > 0 {
            let count = requests(self.differing_from_log);
            parts.push(format!(
                "Both texts decide {count} otherwise than the log: policies or entities have changed since."
            ));
        }
        if self.damaged_lines > 0 {
            parts.push(format!("Lines that are not audit entries and were skipped: {}", self.damaged_lines));
        }
        parts.join("\n\n")
    }

    fn unused_rules(&self) -> impl Iterator<Item = &str> {
        self.rules.iter().filter(|(_, is_used)| !is_used).map(|(path, _)| path.as_str())
    }
}

fn requests(count: u64) -> String {
    format!("{count} request{}", if count == 1 { "" } else { "s" })
}

impl Tally {
    fn add(&mut self, entry: &AuditEntry) {
        self.count += 1;
        self.callers.add([&entry.auth.display_name, entry.auth.role()], &entry.request.id);
        self.paths.add([&entry.request.operation, &entry.request.whole_path()], &entry.request.id);
    }

    fn to_json(&self) -> Value {
        json!({
            "count": self.count,
            "callers": self.callers.to_json(["display_name", "role"]),
            "paths": self.paths.to_json(["operation", "path"]),
        })
    }

    fn to_tables(&self) -> Vec<String> {
        match self.count {
            0 => Vec::new(),
            all => {
                vec![self.callers.to_table(["Caller", "Role"], all), self.paths.to_table(["Operation", "Path"], all)]
            }
        }
    }
}

impl Rows {
    fn add(&mut self, key: [&str; 2], id: &str) {
        let cut = |text: &str| text.chars().take(TEXT_CHARS_MAX).collect::<String>();
        let key = key.map(cut);
        if self.0.len() < ROWS_MAX || self.0.contains_key(&key) {
            self.0.entry(key).or_insert_with(|| (0, cut(id))).0 += 1;
        }
    }

    /// Returns the rows with the most requests first.
    fn sorted(&self) -> Vec<(&[String; 2], u64, &str)> {
        let mut rows: Vec<_> = self.0.iter().map(|(key, (count, id))| (key, *count, id.as_str())).collect();
        rows.sort_by_key(|(_, count, _)| Reverse(*count));
        rows
    }

    fn to_json(&self, [first, second]: [&str; 2]) -> Vec<Value> {
        let rows = self.sorted().into_iter();
        rows.map(|(key, count, id)| json!({ first: key[0], second: key[1], "count": count, "first_request_id": id }))
            .collect()
    }

    fn to_table(&self, [first, second]: [&str; 2], all: u64) -> String {
        let (mut rows, mut left) = (Vec::new(), all);
        for (key, count, id) in self.sorted().into_iter().take(TABLE_ROWS) {
            rows.push(vec![count.to_string(), key[0].clone(), key[1].clone(), id.to_string()]);
            left -= count;
        }
        if left > 0 {
            rows.push(vec![left.to_string(), "(others)".to_string()]);
        }
        table::format_table(&["Requests", first, second, "First request"], &rows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_paths_count_for_the_total_only() {
        let mut report = Report::default();
        for number in 0..ROWS_MAX + 500 {
            let line = json!({ "type": "request", "request": { "operation": "read", "path": format!("a/{number}") } });
            report.count_change(&AuditEntry::parse(line.to_string().as_bytes()).unwrap(), Change::Denied);
        }
        assert_eq!((report.denied.count, report.denied.paths.0.len()), (1500, ROWS_MAX));
        assert!(report.to_text().contains("1480        (others)"), "{}", report.to_text());
    }
}
