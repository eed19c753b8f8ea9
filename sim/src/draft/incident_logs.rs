//! Reads the logs of real nodes after an incident: a folder with one file for each node, as `journalctl -o cat` or
//! `log_file` write them.

use std::path::{Path, PathBuf};

use serde_json::Value;

/// A line of a node's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntry {
    /// Wall clock in nanoseconds since 1970.
    pub at: i64,
    /// Name of the node, which is the name of its file.
    pub node: String,
    pub event: LogEvent,
    /// The line without its time.
    pub text: String,
}

/// Meaning of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogEvent {
    /// The process started.
    Started,
    /// The process was asked to stop.
    Stopping,
    /// The node became active.
    Active,
    /// The node is no longer active.
    NotActive,
    /// The node hands leadership over, by itself or on request.
    HandsOver,
    Unsealed,
    Sealed,
    /// An audit device accepts no entries.
    AuditFails,
    /// The audit device accepts entries again.
    AuditWorks,
    /// The KMS failed to do what the seal needs.
    KmsFails,
    /// The KMS works again.
    KmsWorks,
    /// The log or the state of the node failed permanently.
    DiskFails,
    /// The node's disk is full.
    DiskFull,
    /// A snapshot was restored.
    Restored,
    Panicked,
    /// Another warning or error.
    Warned,
}

/// Texts to search for in a line; the first match counts. `vault is sealed` needs a reason, because a new cluster is
/// sealed without an incident.
const MEANINGS: &[(&str, LogEvent)] = &[
    ("server started!", LogEvent::Started),
    ("shutdown triggered", LogEvent::Stopping),
    ("this node is active", LogEvent::Active),
    ("this node is no longer active", LogEvent::NotActive),
    ("handing leadership over", LogEvent::HandsOver),
    ("vault is unsealed", LogEvent::Unsealed),
    ("vault is sealed: why=", LogEvent::Sealed),
    ("an audit device does not accept entries", LogEvent::AuditFails),
    ("the audit device accepts entries again", LogEvent::AuditWorks),
    ("the KMS will be asked again", LogEvent::KmsFails),
    ("the next unseal by this KMS would fail", LogEvent::KmsFails),
    ("seal: works again", LogEvent::KmsWorks),
    ("no disk space", LogEvent::DiskFull),
    // Texts of release d7c4f37 and older.
    ("no space for a snapshot", LogEvent::DiskFull),
    ("waits for space to be installed", LogEvent::DiskFull),
    ("an archive is restored", LogEvent::Restored),
    ("log is faulted", LogEvent::DiskFails),
    ("state is faulted", LogEvent::DiskFails),
    ("restoring a snapshot", LogEvent::Restored),
    ("a task panicked", LogEvent::Panicked),
];

/// Reads the logs in `folder` in the order of time. Fails if the folder cannot be read, or has no log of this server.
pub fn read(folder: &Path) -> Result<Vec<LogEntry>, String> {
    let failed = |path: &Path, error: std::io::Error| format!("{}: {error}", path.display());
    let listed = std::fs::read_dir(folder).map_err(|error| failed(folder, error))?;
    let mut files: Vec<PathBuf> =
        listed.filter_map(|entry| Some(entry.ok()?.path())).filter(|path| path.is_file()).collect();
    files.sort();
    let mut entries = Vec::new();
    for path in files {
        let node = path.file_stem().map(|stem| stem.to_string_lossy().into_owned()).unwrap_or_default();
        let bytes = std::fs::read(&path).map_err(|error| failed(&path, error))?;
        let of_node = parse_node_log(&node, &String::from_utf8_lossy(&bytes));
        // The folder may have other files.
        if of_node.iter().any(|entry| entry.event == LogEvent::Started) {
            entries.extend(of_node);
        }
    }
    entries.sort_by_key(|entry| entry.at);
    match entries.is_empty() {
        true => Err(format!(
            "{}: no file in this folder is the log of a node, which has the line `server started!`",
            folder.display()
        )),
        false => Ok(entries),
    }
}

/// Returns the entries of one node's log, in the order of the file.
pub fn parse_node_log(node: &str, text: &str) -> Vec<LogEntry> {
    let lines: Vec<(Option<i64>, String, bool)> = text.lines().map(parse_line).collect();
    let mut entries = Vec::new();
    let mut last = None;
    for (at, (stamp, text, warns)) in lines.iter().enumerate() {
        last = stamp.or(last);
        let meaning = MEANINGS.iter().find(|(words, _)| text.contains(words)).map(|(_, said)| *said);
        let Some(said) = meaning.or_else(|| warns.then_some(LogEvent::Warned)) else { continue };
        // Lines of standard output have no time. They get the time of a neighbouring line.
        let next = || lines[at..].iter().find_map(|(stamp, ..)| *stamp);
        let Some(time) = stamp.or(last).or_else(next) else { continue };
        entries.push(LogEntry { at: time, node: node.to_string(), event: said, text: text.clone() });
    }
    entries
}

/// Returns the time of a line, its text without the time, and whether it is a warning or an error.
fn parse_line(line: &str) -> (Option<i64>, String, bool) {
    if let Ok(Value::Object(fields)) = serde_json::from_str::<Value>(line) {
        let text = |key: &str| fields.get(key).and_then(Value::as_str).unwrap_or_default();
        let others = fields.iter().filter(|(key, _)| !key.starts_with('@'));
        let others: String = others.map(|(key, value)| format!(" {key}={value}")).collect();
        let warns = matches!(text("@level"), "warn" | "error");
        return (parse_timestamp(text("@timestamp")), format!("{}:{others}", text("@message")), warns);
    }
    // journalctl and other programs put their own words in front of the line.
    let words = line.split(' ').scan(0, |at, word| {
        let begin = *at;
        *at += word.len() + 1;
        Some((begin, word))
    });
    let found = words.take(8).find_map(|(begin, word)| Some((parse_timestamp(word)?, begin + word.len())));
    let (time, text) = match found {
        Some((time, end)) => (Some(time), line.get(end..).unwrap_or_default()),
        None => (None, line),
    };
    (time, text.trim().to_string(), text.contains("[WARN]") || text.contains("[ERROR]"))
}

fn parse_timestamp(text: &str) -> Option<i64> {
    let time: jiff::Timestamp = text.parse().ok()?;
    i64::try_from(time.as_nanosecond()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_formats_and_lines_without_a_time_are_read() {
        let text = "2026-03-23T10:15:30.123Z [WARN]  server.process: memory is not locked\n\
                    ==> Vault server started! (Holdfast 0.1.0)\n\
                    Mar 23 10:15:31 host vault[7]: 2026-03-23T10:15:31.000Z [INFO]  core.role: this node is active: term=2\n\
                    {\"@level\":\"error\",\"@message\":\"an audit device does not accept entries: No space left\",\
                    \"@module\":\"audit\",\"@timestamp\":\"2026-03-23T10:15:32.000000Z\",\"device\":\"file/\"}\n\
                    2026-03-23T10:15:33.000Z [DEBUG] core: nothing of interest\n";
        let entries = parse_node_log("n1", text);
        let said: Vec<LogEvent> = entries.iter().map(|entry| entry.event).collect();
        assert_eq!(said, [LogEvent::Warned, LogEvent::Started, LogEvent::Active, LogEvent::AuditFails]);
        assert_eq!(entries[1].at, entries[0].at);
        assert_eq!(entries[3].at - entries[2].at, 1_000_000_000);
        assert!(entries[3].text.contains("No space left") && entries[3].text.contains("device=\"file/\""));
    }
}
