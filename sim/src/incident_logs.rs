//! Reads the logs of real nodes after an incident: a folder with one file for each node, as `journalctl -o cat` or
//! `log_file` write them.

use std::path::{Path, PathBuf};

use serde_json::Value;

/// A line of a node's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Wall clock in nanoseconds since 1970.
    pub at: i64,
    /// Name of the node, which is the name of its file.
    pub node: String,
    pub said: Said,
    /// The line without its time.
    pub text: String,
}

/// Meaning of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Said {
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
const MEANINGS: &[(&str, Said)] = &[
    ("server started!", Said::Started),
    ("shutdown triggered", Said::Stopping),
    ("this node is active", Said::Active),
    ("this node is no longer active", Said::NotActive),
    ("handing leadership over", Said::HandsOver),
    ("vault is unsealed", Said::Unsealed),
    ("vault is sealed: why=", Said::Sealed),
    ("an audit device does not accept entries", Said::AuditFails),
    ("the audit device accepts entries again", Said::AuditWorks),
    ("the KMS will be asked again", Said::KmsFails),
    ("the next unseal by this KMS would fail", Said::KmsFails),
    ("seal: works again", Said::KmsWorks),
    ("no disk space", Said::DiskFull),
    // Texts of release d7c4f37 and older.
    ("no space for a snapshot", Said::DiskFull),
    ("waits for space to be installed", Said::DiskFull),
    ("an archive is restored", Said::Restored),
    ("log is faulted", Said::DiskFails),
    ("state is faulted", Said::DiskFails),
    ("restoring a snapshot", Said::Restored),
    ("a task panicked", Said::Panicked),
];

/// Reads the logs in `folder` in the order of time. Fails if the folder cannot be read, or has no log of this server.
pub fn read(folder: &Path) -> Result<Vec<Entry>, String> {
    let failed = |path: &Path, error: std::io::Error| format!("{}: {error}", path.display());
    let listed = std::fs::read_dir(folder).map_err(|error| failed(folder, error))?;
    let mut files: Vec<PathBuf> =
        listed.filter_map(|entry| Some(entry.ok()?.path())).filter(|path| path.is_file()).collect();
    files.sort();
    let mut entries = Vec::new();
    for path in files {
        let node = path.file_stem().map(|stem| stem.to_string_lossy().into_owned()).unwrap_or_default();
        let bytes = std::fs::read(&path).map_err(|error| failed(&path, error))?;
        let of_node = of_one(&node, &String::from_utf8_lossy(&bytes));
        // The folder may have other files.
        if of_node.iter().any(|entry| entry.said == Said::Started) {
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
pub fn of_one(node: &str, text: &str) -> Vec<Entry> {
    let lines: Vec<(Option<i64>, String, bool)> = text.lines().map(line).collect();
    let mut entries = Vec::new();
    let mut last = None;
    for (at, (stamp, text, warns)) in lines.iter().enumerate() {
        last = stamp.or(last);
        let meaning = MEANINGS.iter().find(|(words, _)| text.contains(words)).map(|(_, said)| *said);
        let Some(said) = meaning.or_else(|| warns.then_some(Said::Warned)) else { continue };
        // Lines of standard output have no time. They get the time of a neighbouring line.
        let next = || lines[at..].iter().find_map(|(stamp, ..)| *stamp);
        let Some(time) = stamp.or(last).or_else(next) else { continue };
        entries.push(Entry { at: time, node: node.to_string(), said, text: text.clone() });
    }
    entries
}

/// Returns the time of a line, its text without the time, and whether it is a warning or an error.
fn line(line: &str) -> (Option<i64>, String, bool) {
    if let Ok(Value::Object(fields)) = serde_json::from_str::<Value>(line) {
        let text = |key: &str| fields.get(key).and_then(Value::as_str).unwrap_or_default();
        let others = fields.iter().filter(|(key, _)| !key.starts_with('@'));
        let others: String = others.map(|(key, value)| format!(" {key}={value}")).collect();
        let warns = matches!(text("@level"), "warn" | "error");
        return (stamp(text("@timestamp")), format!("{}:{others}", text("@message")), warns);
    }
    // journalctl and other programs put their own words in front of the line.
    let words = line.split(' ').scan(0, |at, word| {
        let begin = *at;
        *at += word.len() + 1;
        Some((begin, word))
    });
    let found = words.take(8).find_map(|(begin, word)| Some((stamp(word)?, begin + word.len())));
    let (time, text) = match found {
        Some((time, end)) => (Some(time), line.get(end..).unwrap_or_default()),
        None => (None, line),
    };
    (time, text.trim().to_string(), text.contains("[WARN]") || text.contains("[ERROR]"))
}

fn stamp(text: &str) -> Option<i64> {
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
        let entries = of_one("n1", text);
        let said: Vec<Said> = entries.iter().map(|entry| entry.said).collect();
        assert_eq!(said, [Said::Warned, Said::Started, Said::Active, Said::AuditFails]);
        assert_eq!(entries[1].at, entries[0].at);
        assert_eq!(entries[3].at - entries[2].at, 1_000_000_000);
        assert!(entries[3].text.contains("No space left") && entries[3].text.contains("device=\"file/\""));
    }
}
