//! Lists the dependencies of a server, and the failures of each (`docs/security/fault-model.md`).

use holdfast_base::telemetry::dependencies::Part;

use crate::config::installation::{AUDIT, BACKUP, DATA};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    Slow,
    /// Each write succeeds, but only after its caller has given up.
    Late,
    Hung,
    Error,
    Full,
    NoInodes,
    Deleted,
    Replaced,
    Unresolved,
    Refused,
    Silent,
    /// The service accepts connections, but never reads.
    Deaf,
    WrongAnswer,
    ExpiredCredential,
    UsedUp,
    /// The clock is wrong by these seconds.
    Offset(i64),
    /// The same, and the node restarts.
    OffsetAtStart(i64),
}

use Failure::*;

pub const FAILURES: [(&str, Failure); 21] = [
    ("slow", Slow),
    ("late", Late),
    ("hung", Hung),
    ("error", Error),
    ("full", Full),
    ("no-inodes", NoInodes),
    ("deleted", Deleted),
    ("replaced", Replaced),
    ("unresolved", Unresolved),
    ("refused", Refused),
    ("silent", Silent),
    ("deaf", Deaf),
    ("wrong-answer", WrongAnswer),
    ("expired-credential", ExpiredCredential),
    ("used-up", UsedUp),
    ("30s-ahead", Offset(30)),
    ("30s-behind", Offset(-30)),
    ("1h-ahead", Offset(3600)),
    ("1h-behind", Offset(-3600)),
    ("starts-ahead", OffsetAtStart(3600)),
    ("starts-behind", OffsetAtStart(-3600)),
];

impl Failure {
    pub fn name(self) -> &'static str {
        FAILURES.iter().find(|(_, failure)| *failure == self).map_or("unnamed", |(name, _)| name)
    }
}

/// The folder, address or resource that fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    Folder(&'static str),
    /// The connections to all addresses that contain this text.
    Address(&'static str),
    Clock,
    SealStanza,
    /// The task that applies entries to the state, while the log works.
    State,
    /// Only real processes have the remaining places.
    RocksDb,
    ServerLog,
    TlsFiles,
    OpenFiles,
    /// The threads that look names up.
    Resolver,
    /// The threads that reach the backup folder.
    BackupMount,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Dependency {
    pub name: &'static str,
    pub place: Place,
    /// The part by which the server reports its failures.
    pub part: Option<Part>,
    pub failures: &'static [Failure],
}

const OF_FOLDERS: &[Failure] = &[Slow, Late, Hung, Error, Full, NoInodes, Deleted];
const OF_SERVICES: &[Failure] = &[Unresolved, Refused, Silent, Slow, Deaf, WrongAnswer, ExpiredCredential];
const OF_CLOCKS: &[Failure] =
    &[Offset(30), Offset(-30), Offset(3600), Offset(-3600), OffsetAtStart(3600), OffsetAtStart(-3600)];

pub const CONSUL_ADDRESS: &str = "consul:8500";

const fn row(name: &'static str, place: Place, part: Part, failures: &'static [Failure]) -> Dependency {
    Dependency { name, place, part: Some(part), failures }
}

/// The first row of a part stands for that part in the report of an incident.
pub static DEPENDENCIES: &[Dependency] = &[
    row("data-disk", Place::Folder(DATA), Part::DataDisk, &[Slow, Hung, Error, Full, NoInodes]),
    row("raft-log", Place::Folder("/data/raft/log"), Part::DataDisk, OF_FOLDERS),
    row("state", Place::State, Part::DataDisk, &[Hung]),
    row("backup-folder", Place::Folder(BACKUP), Part::BackupStore, OF_FOLDERS),
    row("audit-file", Place::Folder(AUDIT), Part::AuditDevice, OF_FOLDERS),
    // The members of a cluster have names, so each connection to them needs the name server.
    row("name-server", Place::Address(":8201"), Part::Member, &[Unresolved, Silent, WrongAnswer]),
    row("kms", Place::Address("10.0.0.201:"), Part::Kms, OF_SERVICES),
    row("bucket", Place::Address("10.0.0.230:"), Part::BackupStore, OF_SERVICES),
    // A collector sends no answer and wants no credential.
    row("audit-collector", Place::Address("collector:"), Part::AuditDevice, &[Unresolved, Refused, Silent, Slow, Deaf]),
    row("database", Place::Address("10.0.0.203:"), Part::AccountService, OF_SERVICES),
    row("cloud-api", Place::Address("10.0.0.204:"), Part::AccountService, OF_SERVICES),
    row("identity-provider", Place::Address("10.0.0.204:8080"), Part::IdentityProvider, OF_SERVICES),
    row("consul", Place::Address(CONSUL_ADDRESS), Part::Consul, OF_SERVICES),
    row(
        "other-site",
        Place::Address("10.0.1.1:8201"),
        Part::OtherSite,
        &[Unresolved, Refused, Silent, Slow, Deaf, WrongAnswer],
    ),
    row("clock", Place::Clock, Part::Clock, OF_CLOCKS),
    row("seal-stanza", Place::SealStanza, Part::Kms, &[Deleted, Replaced]),
    row("rocksdb", Place::RocksDb, Part::DataDisk, &[Slow, Hung, Error, Full]),
    row("tls-files", Place::TlsFiles, Part::TlsFiles, &[Deleted, Replaced]),
    row("open-files", Place::OpenFiles, Part::Listener, &[UsedUp]),
    row("resolver", Place::Resolver, Part::IdentityProvider, &[Hung]),
    row("backup-mount", Place::BackupMount, Part::BackupStore, &[Hung]),
    Dependency { name: "server-log", place: Place::ServerLog, part: None, failures: &[Slow, Hung, Error, Full] },
];

impl Dependency {
    pub fn find(name: &str) -> Option<&'static Dependency> {
        DEPENDENCIES.iter().find(|dependency| dependency.name == name)
    }

    pub fn failure(&self, name: &str) -> Option<Failure> {
        self.failures.iter().copied().find(|failure| failure.name() == name)
    }

    pub fn is_simulated(&self) -> bool {
        matches!(self.place, Place::Folder(_) | Place::Address(_) | Place::Clock | Place::SealStanza | Place::State)
    }

    /// Returns why a node need not name this failure.
    pub fn reason_for_silence(&self, failure: Failure) -> Option<&'static str> {
        Some(match (self.name, failure) {
            ("server-log", _) => "a broken log cannot name itself",
            (_, Slow) | ("backup-folder", Late) => "a slow call that succeeds is no failure",
            ("backup-folder" | "audit-file", Deleted) => "the node creates new files",
            ("audit-file", NoInodes) => "an open file needs no new inode",
            (_, UsedUp) => "no connection reaches the metrics, so only the log and the journal name the part",
            ("consul", WrongAnswer) => "the answers of Consul have no content that the node could check",
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use holdfast_base::telemetry::dependencies::PARTS;

    use super::*;

    #[test]
    fn each_part_that_the_server_reports_has_a_row() {
        for (part, label, _) in PARTS {
            assert!(DEPENDENCIES.iter().any(|dependency| dependency.part == Some(part)), "{label}");
        }
    }

    #[test]
    fn each_connection_and_each_configured_path_has_a_row_or_a_reason() {
        let (root, mut users) = (Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap(), Vec::new());
        let mut list: toml::Table = include_str!("dependencies.toml").parse().unwrap();
        for folder in crate::base::files::backend_folders(root) {
            let text = std::fs::read_to_string(folder.join("dependencies.toml")).unwrap_or_default();
            list.extend(text.parse::<toml::Table>().unwrap());
        }
        for (user, row) in &list {
            let row = row.as_str().unwrap();
            assert!(row.starts_with("none: ") || Dependency::find(row).is_some(), "{user}: there is no row {row}");
        }
        for folder in ["crates", "src/server"] {
            crate::fault::damage::for_each_file(&root.join(folder), &mut |path, bytes| {
                let (path, text) =
                    (Path::new(path).strip_prefix(root).unwrap().display().to_string(), String::from_utf8_lossy(bytes));
                if path.starts_with("crates/config/src/") && !path.contains("agent") {
                    let fields = text.lines().filter_map(|line| line.strip_prefix("    pub ")?.split_once(": "));
                    let paths = fields.filter(|(name, kind)| !name.contains(' ') && kind.contains("PathBuf"));
                    users.extend(paths.map(|(name, _)| name.to_string()));
                }
                if !path.contains("tests")
                    && ["net.connect", "net.lookup", "Http::new("].iter().any(|call| text.contains(call))
                {
                    users.push(path);
                }
            });
        }
        assert!(users.len() > 20, "{users:?}");
        users.retain(|user| !list.keys().any(|key| key == user || key.ends_with('/') && user.starts_with(key)));
        assert!(users.is_empty(), "add these to dependencies.toml, here or in tests/backends/: {users:?}");
    }
}
