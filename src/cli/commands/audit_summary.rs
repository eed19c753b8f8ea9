//! Groups the entries that `audit query` has found.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::cli::context::Context;
use crate::cli::{Failure, Outcome, output};
use holdfast_outbound::error_text::ApiMessage;

pub(super) const COLUMNS: [&str; 8] =
    ["path", "operation", "outcome", "caller", "entity", "accessor", "address", "day"];

/// Number of groups, so that a column with a value for each entry cannot fill the memory.
const GROUPS_MAX: usize = 1_000_000;

pub(super) struct Summary {
    columns: Vec<String>,
    groups: BTreeMap<Vec<String>, Totals>,
}

/// The number of entries, and the times of the first and of the last one.
type Totals = (usize, String, String);

impl Summary {
    pub fn new(columns: Vec<String>) -> Result<Summary, Failure> {
        match columns.iter().find(|column| !COLUMNS.contains(&column.as_str())) {
            Some(unknown) => Err(Failure::local(format!("-by: expected {}, got {unknown:?}", COLUMNS.join(", ")))),
            None => Ok(Summary { columns, groups: BTreeMap::new() }),
        }
    }

    pub fn add(&mut self, entry: &Value) {
        // Whole seconds sort as text, which fractions of different lengths do not.
        let time =
            entry["time"].as_str().and_then(|time| time.get(..19)).map_or(String::new(), |time| format!("{time}Z"));
        let key = Vec::from_iter(self.columns.iter().map(|column| cell(entry, column)));
        if self.groups.len() <= GROUPS_MAX {
            let (count, first, last) = self.groups.entry(key).or_insert((0, time.clone(), time.clone()));
            *count += 1;
            (*first, *last) = (time.clone().min(first.clone()), time.max(last.clone()));
        }
    }

    /// Returns the groups, the largest first.
    pub fn into_groups(self) -> Result<Vec<(Vec<String>, Totals)>, Failure> {
        if self.groups.len() > GROUPS_MAX {
            return Err(Failure::local(format!("There are more than {GROUPS_MAX} groups: narrow the query")));
        }
        let mut groups = Vec::from_iter(self.groups);
        groups.sort_by_key(|(_, (count, ..))| std::cmp::Reverse(*count));
        Ok(groups)
    }

    pub fn print(self, context: &Context) -> Outcome {
        let header = [&self.columns[..], &["count", "first", "last"].map(String::from)].concat();
        let row = |(key, (count, first, last)): (Vec<String>, Totals)| {
            key.into_iter().map(Value::from).chain([count.into(), first.into(), last.into()]).collect()
        };
        output::print_rows(context, &header, self.into_groups()?.into_iter().map(row).collect())
    }
}

fn cell(entry: &Value, column: &str) -> String {
    let (auth, request) = (&entry["auth"], &entry["request"]);
    let text = |value: &Value| value.as_str().unwrap_or_default().to_string();
    match column {
        "path" => text(&request["namespace"]["path"]) + &text(&request["path"]),
        "operation" => text(&request["operation"]),
        "outcome" => outcome(entry).into(),
        // All tokens of AppRole have one display name.
        "caller" => match auth["metadata"]["role_name"].as_str() {
            Some(role) => format!("{} ({role})", text(&auth["display_name"])),
            None => text(&auth["display_name"]),
        },
        "entity" => text(&auth["entity_id"]),
        "accessor" => text(&auth["accessor"]),
        "address" => text(&request["remote_address"]),
        _ => text(&entry["time"]).chars().take(10).collect(),
    }
}

/// Returns `allowed`, `denied` or `failed` for the entry of a response.
pub(super) fn outcome(entry: &Value) -> &'static str {
    match entry["error"].as_str() {
        None | Some("") => "allowed",
        Some(error) if ApiMessage::PermissionDenied.is_in(error) => "denied",
        Some(_) => "failed",
    }
}
