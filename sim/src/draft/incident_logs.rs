//! Reads the logs of real nodes after an incident: a folder with one file or folder for each node. The files come from
//! `log_file` or `journalctl`, as text or JSON.

use std::collections::BTreeMap;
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

impl LogEntry {
    /// Returns the word that follows `prefix` in the line.
    pub fn word_after(&self, prefix: &str) -> Option<&str> {
        Some(self.text.split_once(prefix)?.1.split([' ', ',']).next()?.trim_matches('"'))
    }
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
    PeerLost,
    /// A peer or the disk answers again.
    AnswersAgain,
    /// The process continues after it was frozen.
    Resumed,
    /// Another warning or error.
    Warned,
}

/// Texts to search for in a line; the first match counts. `vault is sealed` needs a reason, because a new cluster is
/// sealed without an incident.
const MEANINGS: &[(&str, LogEvent)] = &[
    ("server started", LogEvent::Started),
    ("lost contact with the member", LogEvent::PeerLost),
    (" answers again", LogEvent::AnswersAgain),
    ("this process did not run for", LogEvent::Resumed),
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
    let mut logs: BTreeMap<String, Vec<LogEntry>> = BTreeMap::new();
    for path in list_folder(folder)? {
        let node = node_name(&path);
        let files = if path.is_dir() { list_folder(&path)? } else { vec![path] };
        for file in files.iter().filter(|file| file.is_file()) {
            logs.entry(node.clone()).or_default().extend(parse_node_log(&node, &crate::base::files::read_log(file)?));
        }
    }
    // The folder may have other files, including the logs of other programs.
    logs.retain(|_, entries| entries.iter().any(|entry| entry.event != LogEvent::Warned));
    let mut entries: Vec<LogEntry> = logs.into_values().flatten().collect();
    entries.sort_by_key(|entry| entry.at);
    match entries.is_empty() {
        true => Err(format!(
            "{}: no file in this folder is the log of a node, with a start, a change of its role or a fault",
            folder.display()
        )),
        false => Ok(entries),
    }
}

fn list_folder(folder: &Path) -> Result<Vec<PathBuf>, String> {
    let listed = std::fs::read_dir(folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    let mut paths: Vec<PathBuf> = listed.filter_map(|entry| Some(entry.ok()?.path())).collect();
    paths.sort();
    Ok(paths)
}

/// Returns `n1` for the folder `n1`, and for the files `n1.log`, `n1.log.1` and `n1-1774260930123000000.log`.
fn node_name(path: &Path) -> String {
    let name = if path.is_dir() { path.file_name() } else { path.file_stem() };
    let name = name.unwrap_or_default().to_string_lossy();
    let name = name.trim_end_matches(".log");
    let rotated = name.rsplit_once('-').filter(|(_, stamp)| stamp.len() == 19 && stamp.parse::<u64>().is_ok());
    rotated.map_or(name, |(stem, _)| stem).to_string()
}

/// Returns the entries of one node's log, in the order of the file.
pub fn parse_node_log(node: &str, text: &str) -> Vec<LogEntry> {
    let lines: Vec<(Option<i64>, String, bool)> = text.lines().map(parse_line).collect();
    let mut entries = Vec::new();
    let mut last = None;
    for (at, (stamp, text, warns)) in lines.iter().enumerate() {
        last = stamp.or(last);
        let meaning = MEANINGS.iter().find(|(words, _)| text.contains(words));
        // Since 0.3.0 the server also logs its start and its stop, which it prints after `==>`.
        let mut near = lines.iter().skip(at.saturating_sub(NEAR_LINES)).take(2 * NEAR_LINES).map(|(_, line, _)| line);
        if text.contains("==>")
            && meaning.is_some_and(|(words, _)| near.any(|it| it.contains(words) && !it.contains("==>")))
        {
            continue;
        }
        let Some(event) = meaning.map(|(_, event)| *event).or_else(|| warns.then_some(LogEvent::Warned)) else {
            continue;
        };
        // Lines of standard output have no time. The line before a stop may be hours old, so a stop prefers the next one.
        let next = || lines[at..].iter().find_map(|(stamp, ..)| *stamp);
        let time = if event == LogEvent::Stopping { next().or(last) } else { last.or_else(next) };
        let Some(time) = time else { continue };
        entries.push(LogEntry { at: time, node: node.to_string(), event, text: text.clone() });
    }
    entries
}

/// Number of lines by which standard output and the log may overtake each other.
const NEAR_LINES: usize = 32;

/// Returns the time of a line, its text without the time, and whether it is a warning or an error.
fn parse_line(line: &str) -> (Option<i64>, String, bool) {
    // `journalctl -o json` has the server's line in a field: as text, or as bytes if it has control characters.
    let record: Value = serde_json::from_str(line).unwrap_or_default();
    let message = match &record["MESSAGE"] {
        Value::String(text) => text.clone(),
        Value::Array(bytes) => {
            let bytes: Vec<u8> = bytes.iter().filter_map(|byte| u8::try_from(byte.as_u64()?).ok()).collect();
            String::from_utf8_lossy(&bytes).into_owned()
        }
        _ => return parse_server_line(line),
    };
    let received = record["__REALTIME_TIMESTAMP"].as_str().and_then(|us| us.parse::<i64>().ok()?.checked_mul(1000));
    let (time, text, warns) = parse_server_line(&message);
    (time.or(received), text, warns)
}

/// journalctl and other programs may put their own words in front of the server's line.
fn parse_server_line(line: &str) -> (Option<i64>, String, bool) {
    let json = line.find('{').and_then(|start| serde_json::from_str::<Value>(&line[start..]).ok());
    if let Some(Value::Object(fields)) = json.filter(|json| json["@message"].is_string()) {
        let text = |key: &str| fields.get(key).and_then(Value::as_str).unwrap_or_default();
        let others = fields.iter().filter(|(key, _)| !key.starts_with('@'));
        let others: String = others.map(|(key, value)| format!(" {key}={value}")).collect();
        let warns = matches!(text("@level"), "warn" | "error");
        return (parse_timestamp(text("@timestamp")), format!("{}:{others}", text("@message")), warns);
    }
    let (mut time, mut text, mut end) = (None, line, 0);
    for word in line.split(' ').take(8) {
        end += word.len() + 1;
        // The last time before the level is the server's own, which is the most exact.
        if let Some(parsed) = parse_timestamp(word) {
            (time, text) = (Some(parsed), line.get(end..).unwrap_or_default());
        } else if time.is_some() && word.starts_with('[') {
            break;
        }
    }
    (time, text.trim().to_string(), text.contains("[WARN]") || text.contains("[ERROR]"))
}

fn parse_timestamp(text: &str) -> Option<i64> {
    holdfast_base::runtime::UnixTime::parse_rfc3339(text).map(|time| time.0)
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
