//! Finds what has changed: operators' commands, settings, configurations, releases and certificates.

use std::collections::{BTreeMap, BTreeSet};

use super::wording::join_names;
use holdfast_core::journal::event::{Event, LOCKOUT};
use serde::Serialize;
use serde_json::Value;

use super::cluster_journal::{ClusterJournal, NodeHistory};
use super::errors::Failure;
use super::period::{SECOND, format_time};

/// Number of keys that the sentence on a configuration names.
const KEYS_MAX: usize = 8;

/// Words for the endpoints whose names begin with a text, and the topic of their changes. The first row that fits counts.
const SETTINGS: [(&str, &str, Topic); 12] = [
    ("sys/policies/acl/", "A policy", Topic::Access),
    ("sys/policy/", "A policy", Topic::Access),
    ("sys/quotas/rate-limit/", "A rate limit", Topic::Quota),
    ("sys/quotas/", "A quota", Topic::Quota),
    ("sys/mounts/", "A secrets engine", Topic::Data),
    ("sys/auth/", "An auth method", Topic::Access),
    ("sys/namespaces/", "A namespace", Topic::Any),
    ("identity/entity", "An entity", Topic::Access),
    ("identity/group", "A group", Topic::Access),
    ("auth/", "A setting of an auth method", Topic::Access),
    ("kv/", "A secret or its settings", Topic::Data),
    ("", "A setting", Topic::Any),
];

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Change {
    pub at: i64,
    pub topic: Topic,
    pub sentence: String,
}

/// The errors that a change can cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Topic {
    Access,
    Quota,
    Data,
    Certificate,
    /// The faults tell these changes too.
    Command,
    Any,
}

impl Topic {
    pub fn can_cause(self, failure: Failure) -> bool {
        match self {
            Topic::Access => matches!(failure, Failure::Status(400 | 403 | 404 | 500..)),
            Topic::Quota => failure == Failure::Status(429),
            Topic::Data => matches!(failure, Failure::Status(400 | 403 | 404)),
            Topic::Certificate => matches!(failure, Failure::Handshake(_)),
            Topic::Command | Topic::Any => true,
        }
    }
}

/// Returns all changes, the oldest first.
pub fn find_changes(cluster_journal: &ClusterJournal) -> Vec<Change> {
    let mut changes: Vec<Change> = Vec::new();
    for node in &cluster_journal.nodes {
        let name = &node.name;
        changes.extend(node.events().filter_map(|(at, event)| {
            let (topic, sentence) = describe_event(name, event)?;
            Some(Change { at, topic, sentence })
        }));
        changes.extend(changes_at_starts(node));
        changes.extend(certificate_changes(node));
    }
    changes.sort_by_key(|change| change.at);
    // Some commands need one call for each key share.
    changes.dedup_by(|next, last| next.sentence == last.sentence && next.at - last.at < SECOND);
    changes
}

fn describe_event(node: &str, event: &Event) -> Option<(Topic, String)> {
    Some(match event {
        Event::Change { name, is_deletion, in_namespace } => {
            let (topic, action) = describe_setting(name, *is_deletion);
            let place = if *in_namespace { " in a namespace" } else { "" };
            (topic, format!("{action}{place} ({name})."))
        }
        Event::Command { name, .. } if name != "sys/unseal" => {
            (Topic::Command, format!("An operator called {name} on {node}."))
        }
        Event::Reloaded { succeeded: true } => (Topic::Any, format!("{node} reloaded its configuration.")),
        Event::Reloaded { .. } => {
            (Topic::Any, format!("{node} could not reload all of its configuration: see its log."))
        }
        Event::ClockJumped { by_ms } => (Topic::Any, format!("The clock of {node} jumped by {by_ms} ms.")),
        _ => return None,
    })
}

fn describe_setting(name: &str, is_deletion: bool) -> (Topic, String) {
    if name == LOCKOUT {
        return (Topic::Access, "Failed logins locked out a user or an AppRole".into());
    }
    if name.starts_with("auth/token/revoke") {
        return (Topic::Access, "A token was revoked".into());
    }
    if let Some(rest) = name.strip_prefix("sys/namespaces/api-lock/") {
        return (
            Topic::Any,
            format!("A namespace was {}", if rest.starts_with("lock") { "locked" } else { "unlocked" }),
        );
    }
    let (_, subject, topic) = SETTINGS.into_iter().find(|(start, ..)| name.starts_with(start)).unwrap_or(SETTINGS[11]);
    (topic, format!("{subject} was {}", if is_deletion { "deleted" } else { "written" }))
}

fn changes_at_starts(node: &NodeHistory) -> Vec<Change> {
    let starts: Vec<_> = node.processes.iter().filter_map(|it| Some((it.period().from, it.description()?))).collect();
    let mut changes = Vec::new();
    for ((_, before), (at, after)) in starts.iter().zip(starts.iter().skip(1)) {
        let mut add = |sentence| changes.push(Change { at: *at, topic: Topic::Any, sentence });
        if before.version != after.version {
            add(format!("{} started with version {} instead of {}.", node.name, after.version, before.version));
        } else if let (Ok(old), Ok(new)) = (before.configuration.parse(), after.configuration.parse()) {
            let mut keys = Vec::new();
            find_differences("", &old, &new, &mut keys);
            if keys.len() > KEYS_MAX {
                keys.splice(KEYS_MAX.., ["others".to_string()]);
            }
            if !keys.is_empty() {
                add(format!("{} started with other values of {}.", node.name, join_names(&keys)));
            }
        }
    }
    changes
}

fn find_differences(path: &str, old: &Value, new: &Value, keys: &mut Vec<String>) {
    match (old, new) {
        _ if old == new => {}
        (Value::Object(old_fields), Value::Object(new_fields)) => {
            for key in old_fields.keys().chain(new_fields.keys()).collect::<BTreeSet<&String>>() {
                let path = format!("{path}{}{}", if path.is_empty() { "" } else { "." }, key.escape_debug());
                find_differences(&path, &old[key], &new[key], keys);
            }
        }
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            old.iter().zip(new).for_each(|(old, new)| find_differences(path, old, new, keys));
        }
        _ => keys.push(path.to_string()),
    }
}

/// Returns when a listener got another certificate, and when the one in use expired.
fn certificate_changes(node: &NodeHistory) -> Vec<Change> {
    let (mut changes, mut in_use) = (Vec::new(), BTreeMap::<&str, (i64, i64)>::new());
    let mut add = |at, sentence| changes.push(Change { at, topic: Topic::Certificate, sentence });
    let mut periods = Vec::new();
    for (at, event) in node.events() {
        let Event::Certificate { listener, expires } = event else { continue };
        let expires = expires.saturating_mul(SECOND);
        let (since, before) = *in_use.entry(listener).or_insert((at, expires));
        if before != expires {
            let end = format_time(expires, "%Y-%m-%d %H:%M:%S UTC");
            add(at, format!("{} loaded another certificate for {listener}, valid until {end}.", node.name));
            periods.push((listener.as_str(), since, at, before));
            in_use.insert(listener, (at, expires));
        }
    }
    let end = node.recorded_period().map_or(0, |period| period.to);
    periods.extend(in_use.into_iter().map(|(listener, (since, expires))| (listener, since, end, expires)));
    for (listener, from, _, expires) in periods.into_iter().filter(|(_, _, to, expires)| expires < to) {
        let verb = if expires < from { "had already expired" } else { "expired" };
        add(expires.max(from), format!("The certificate of {} for {listener} {verb}.", node.name));
    }
    changes
}
