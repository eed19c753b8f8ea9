//! Failures of what a node depends on. Any code [reports](report) them here. The journal's sampler takes them, and writes the
//! log line, the metric and the journal's record at a bounded rate.

use std::collections::BTreeMap;
use std::fmt::Display;

use super::Metrics;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Part {
    DataDisk,
    BackupStore,
    AuditDevice,
    Listener,
    TlsFiles,
    Member,
    OtherSite,
    Kms,
    /// A database or a cloud, which a secrets engine calls.
    AccountService,
    IdentityProvider,
    Consul,
    Clock,
}

/// Each part with its label in metrics and journals, and with its words for reports.
pub const PARTS: [(Part, &str, &str); 12] = [
    (Part::DataDisk, "data_disk", "the data disk"),
    (Part::BackupStore, "backup_store", "the folder or bucket of the backups"),
    (Part::AuditDevice, "audit_device", "an audit device"),
    (Part::Listener, "listener", "a listener"),
    (Part::TlsFiles, "tls_files", "the TLS files"),
    (Part::Member, "member", "the connection to another member"),
    (Part::OtherSite, "other_site", "the connection to the other site"),
    (Part::Kms, "kms", "the KMS"),
    (Part::AccountService, "account_service", "the database or cloud of a secrets engine"),
    (Part::IdentityProvider, "identity_provider", "the identity provider of an auth method"),
    (Part::Consul, "consul", "Consul"),
    (Part::Clock, "clock", "the clock"),
];

impl Part {
    pub fn label(self) -> &'static str {
        PARTS[self as usize].1
    }
}

/// The reason of an error that fits no row of [`REASONS`].
pub const OTHER: &str = "other";

/// Each reason's label, its words for reports, and the phrases of its errors. The first row that fits counts. Errors pass many
/// layers as text. The label only explains, and no decision depends on it.
pub const REASONS: [(&str, &str, &[&str]); 14] = [
    (
        "name_lookup",
        "a name could not be resolved",
        &["lookup address", "no such host", "name has no address", "cannot resolve"],
    ),
    ("open_files", "too many files were open", &["too many open files"]),
    ("full", "no space was left", &["no space left", "no storage space", "is full", "quota exceeded"]),
    ("io_error", "the disk returned errors", &["input/output error", "read-only file system"]),
    ("missing", "a file was missing", &["no such file", "was deleted", "entity not found"]),
    ("damaged", "a file was damaged", &["damaged", "corrupt"]),
    ("address_in_use", "its address was in use", &["address already in use", "address in use"]),
    ("refused", "connections were refused", &["connection refused"]),
    ("unreachable", "the host was unreachable", &["unreachable", "no route"]),
    ("timeout", "it did not answer in time", &["in time", "timed out", "no answer", "longer than", "does not store"]),
    ("closed", "connections broke", &["connection reset", "broken pipe", "closed"]),
    ("denied", "access was denied", &["denied", "forbidden", "unauthorized", "authentication failed", " 401", " 403"]),
    ("certificate", "a certificate or key was unusable", &["certificate", "private key"]),
    ("wrong_time", "most members had another time", &["another time"]),
];

/// Returns the label of an error's reason. It has no text of the error, so a journal may store it.
pub fn reason_of(error: &dyn Display) -> &'static str {
    let text = error.to_string().to_ascii_lowercase();
    let row = REASONS.iter().find(|(.., phrases)| phrases.iter().any(|phrase| text.contains(phrase)));
    row.map_or(OTHER, |(label, ..)| label)
}

/// The first subject of each part and reason.
pub type Failures = BTreeMap<(Part, &'static str), String>;

impl Metrics {
    /// Reports a failure. `subject` says which one of its kind has failed, such as a mount. Only the log gets it.
    pub fn report_dependency_failure(&self, part: Part, subject: &str, error: &dyn Display) {
        let reason = reason_of(error);
        self.dependency_failures().lock().entry((part, reason)).or_insert_with(|| subject.to_string());
    }

    /// Returns the failures since the last call.
    pub fn take_dependency_failures(&self) -> Failures {
        std::mem::take(&mut self.dependency_failures().lock())
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[test]
    fn errors_of_the_system_get_their_reasons() {
        let reasons =
            [2, 5, 13, 24, 28, 98, 104, 110, 111, 113, 22].map(|errno| reason_of(&io::Error::from_raw_os_error(errno)));
        assert_eq!(
            reasons.join(" "),
            "missing io_error denied open_files full address_in_use closed timeout refused unreachable other"
        );
    }

    #[test]
    fn the_parts_are_listed_in_their_order() {
        assert!(PARTS.iter().enumerate().all(|(index, (part, ..))| *part as usize == index));
    }
}
