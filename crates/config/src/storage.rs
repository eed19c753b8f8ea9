//! `storage "raft" | "file" | "inmem"`.

use std::path::PathBuf;
use std::time::Duration;

use crate::address::Url;
use crate::auto_join::{self, AutoJoin, Provider};
use crate::consequences;
use crate::error::ConfigError;
use crate::section::{ConfigWarnings, Environment, Section};

/// The storage of the state. All kinds use Raft: `file` and `inmem` are clusters of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Storage {
    pub kind: StorageKind,
    /// The data directory; `None` for `inmem`.
    pub path: Option<PathBuf>,
    /// The operator's label for this node; `None` for a generated one, which is stored.
    pub node_id: Option<String>,
    /// Factor for Raft's timeouts, from 1 (fast) to 10.
    pub performance_multiplier: u32,
    /// Members of the cluster that this node can join. All are asked at once.
    pub retry_join: Vec<RetryJoin>,
    /// Searches for further members.
    pub auto_join: Vec<AutoJoin>,
    /// Whether a faulty search was left out. The cluster may then have more nodes than `retry_join` names.
    pub has_faulty_search: bool,
    /// True if this node joins as a non-voter.
    pub retry_join_as_non_voter: bool,
    /// Maximum size of a log entry in bytes.
    pub max_entry_size: u64,
    /// Settings of this node for autopilot.
    pub autopilot: Autopilot,
}

/// `autopilot_*` of `storage "raft"`. The API sets everything that can change while the cluster runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Autopilot {
    /// Interval at which members are promoted or removed.
    pub reconcile_interval: Duration,
    /// Interval at which the state of members is checked.
    pub update_interval: Duration,
    /// The zone of this node; one node of each zone votes.
    pub redundancy_zone: Option<String>,
    /// Replaces the version of the program in automated upgrades.
    pub upgrade_version: Option<String>,
}

impl Default for Autopilot {
    fn default() -> Autopilot {
        Autopilot {
            reconcile_interval: Duration::from_secs(10),
            update_interval: Duration::from_secs(2),
            redundancy_zone: None,
            upgrade_version: None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StorageKind {
    /// Several nodes.
    Raft,
    /// One node, on disk.
    File,
    /// One node, in memory.
    Inmem,
}

/// A member of the cluster to join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetryJoin {
    /// API address or cluster address of the member.
    pub leader_api_addr: Url,
    /// Trusted authorities; `None` for those of the system.
    pub ca_cert: Option<Pem>,
    /// The client certificate and its key.
    pub client: Option<(Pem, Pem)>,
    /// The name that the certificate must have; `None` for the host of the address.
    pub tls_servername: Option<String>,
}

/// PEM text, or a file with it.
#[derive(Clone, PartialEq, Eq)]
pub enum Pem {
    /// Read when needed.
    File(PathBuf),
    Inline(String),
}

impl std::fmt::Debug for Pem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Pem::File(path) => write!(f, "File({})", path.display()),
            Pem::Inline(_) => f.write_str("Inline"),
        }
    }
}

impl Storage {
    /// Returns a cluster of one node in memory.
    pub fn inmem() -> Storage {
        Storage {
            kind: StorageKind::Inmem,
            path: None,
            node_id: None,
            performance_multiplier: DEFAULT_MULTIPLIER,
            retry_join: Vec::new(),
            auto_join: Vec::new(),
            has_faulty_search: false,
            retry_join_as_non_voter: false,
            autopilot: Autopilot::default(),
            // Vault has no limit without Raft.
            max_entry_size: holdfast_base::limits::ENTRY_BYTES_CEILING as u64,
        }
    }

    /// Returns whether this node names other nodes or searches for them.
    pub fn has_join_targets(&self) -> bool {
        !self.retry_join.is_empty() || !self.auto_join.is_empty()
    }
}

pub(crate) fn read(
    top: &Section<'_>,
    env: &Environment<'_>,
    notes: &mut ConfigWarnings,
) -> Result<Storage, ConfigError> {
    let mut stanzas = top.labelled_blocks("storage")?;
    stanzas.extend(top.labelled_blocks("backend")?);
    let Some((label, section)) = Section::last_block(stanzas)? else {
        return Err(ConfigError::Whole("no storage stanza: add storage \"raft\" { path = \"...\" }".to_string()));
    };
    let kind = match label {
        "raft" => StorageKind::Raft,
        "file" => StorageKind::File,
        "inmem" => StorageKind::Inmem,
        _ => {
            let mut message = "this type is not supported: raft, file or inmem. To keep the data of a Vault, move it \
                    to Raft with `vault operator migrate`, and convert a snapshot with `holdfast migrate from-snapshot`"
                .to_string();
            if label == "consul" && !matches!(section.flag("disable_registration"), Ok(Some(true))) {
                message.push_str(". To keep the nodes in Consul's DNS, add service_registration \"consul\"");
            }
            return Err(section.block_error(&message));
        }
    };
    let mut storage = Storage { kind, path: section.path("path")?, ..Storage::inmem() };
    if kind == StorageKind::Raft {
        read_raft(&mut storage, &section, env, notes)?;
    }
    match kind {
        StorageKind::Inmem => storage.path = None,
        _ if storage.path.is_none() => return Err(section.block_error("\"path\" is missing")),
        _ => {}
    }
    if let Some(size) = section.number("max_entry_size", 4096, holdfast_base::limits::ENTRY_BYTES_CEILING as i64)? {
        storage.max_entry_size = size.unsigned_abs();
    }
    section.finish(notes)?;
    Ok(storage)
}

fn read_raft(
    storage: &mut Storage,
    section: &Section<'_>,
    env: &Environment<'_>,
    notes: &mut ConfigWarnings,
) -> Result<(), ConfigError> {
    storage.max_entry_size = DEFAULT_ENTRY_SIZE;
    storage.node_id = section.text("node_id")?;
    env.override_value("RAFT_NODE_ID", &mut storage.node_id, |text| Ok(Some(text.to_string())))?;
    env.override_value("RAFT_PATH", &mut storage.path, |text| Ok(Some(PathBuf::from(text))))?;
    match section.number("performance_multiplier", 0, 10)? {
        None | Some(0) => {}
        Some(factor) => storage.performance_multiplier = u32::try_from(factor).unwrap_or(DEFAULT_MULTIPLIER),
    }
    let autopilot = &mut storage.autopilot;
    let interval = |key, default| {
        let interval = section.duration(key)?.filter(|interval| !interval.is_zero());
        Ok::<_, ConfigError>(interval.unwrap_or(default))
    };
    autopilot.reconcile_interval = interval("autopilot_reconcile_interval", autopilot.reconcile_interval)?;
    autopilot.update_interval = interval("autopilot_update_interval", autopilot.update_interval)?;
    autopilot.redundancy_zone = section.text("autopilot_redundancy_zone")?;
    autopilot.upgrade_version = section.text("autopilot_upgrade_version")?;
    storage.retry_join_as_non_voter = section.flag("retry_join_as_non_voter")?.unwrap_or(false);
    env.override_value("RAFT_RETRY_JOIN_AS_NON_VOTER", &mut storage.retry_join_as_non_voter, |text| {
        holdfast_base::flag::parse(text).ok_or_else(|| format!("expected true or false, got {text:?}"))
    })?;
    section.duration("snapshot_interval")?;
    for key in [
        "snapshot_threshold",
        "trailing_logs",
        "max_batch_entries",
        "max_batch_size",
        "max_mount_and_namespace_table_entry_size",
    ] {
        section.number(key, 0, i64::MAX)?;
    }
    for key in ["raft_log_verifier_enabled", "raft_wal"] {
        section.flag(key)?;
    }
    section.duration("raft_log_verification_interval")?;
    section.ignore_keys(LATER);
    notes.consequences.extend(consequences::find(section, consequences::RAFT));
    read_join_blocks(storage, section, notes)
}

fn read_join_blocks(
    storage: &mut Storage,
    section: &Section<'_>,
    notes: &mut ConfigWarnings,
) -> Result<(), ConfigError> {
    let mut faulty_searches = Vec::new();
    for block in section.blocks("retry_join")? {
        let address = block.url("leader_api_addr")?;
        let JoinTls { ca_cert, client, tls_servername } = read_join_tls(&block)?;
        if block.text("auto_join")?.is_none() {
            block.ignore_keys(&["auto_join_scheme", "auto_join_port"]);
            if address.is_none() {
                return Err(block.block_error("\"leader_api_addr\" is missing"));
            }
        } else {
            match read_auto_join(&block) {
                Ok(search) => storage.auto_join.extend(search),
                Err(error) => faulty_searches.push(error),
            }
        }
        if let Some(leader_api_addr) = address {
            storage.retry_join.push(RetryJoin { leader_api_addr, ca_cert, client, tls_servername });
        }
        block.finish(notes)?;
    }
    // A file for several clouds may have searches that cannot work here, and the node does not depend on them.
    if storage.retry_join.is_empty() && !faulty_searches.is_empty() {
        return Err(faulty_searches.remove(0));
    }
    storage.has_faulty_search = !faulty_searches.is_empty();
    notes.warnings.extend(faulty_searches.iter().map(|error| format!("{error}; this search is left out")));
    Ok(())
}

fn read_auto_join(block: &Section<'_>) -> Result<Option<AutoJoin>, ConfigError> {
    // All keys are read before an error is returned, so that none of them counts as unknown.
    let tls = block.parse_with("auto_join_scheme", |scheme| match scheme {
        "http" | "https" => Ok(scheme == "https"),
        _ => Err(format!("expected http or https, got {scheme:?}")),
    });
    let port = block.number("auto_join_port", 0, i64::from(u16::MAX));
    let Some(provider) = block.parse_with("auto_join", Provider::parse)? else { return Ok(None) };
    let port = port?.and_then(|port| u16::try_from(port).ok()).filter(|port| *port != 0);
    let (tls, port) = (tls?.unwrap_or(true), port.unwrap_or(auto_join::DEFAULT_PORT));
    let JoinTls { ca_cert, client, tls_servername } = read_join_tls(block)?;
    Ok(Some(AutoJoin { provider, tls, port, ca_cert, client, tls_servername }))
}

/// The keys of a `retry_join` block that apply to written and discovered addresses.
struct JoinTls {
    ca_cert: Option<Pem>,
    client: Option<(Pem, Pem)>,
    tls_servername: Option<String>,
}

fn read_join_tls(section: &Section<'_>) -> Result<JoinTls, ConfigError> {
    let pem = |inline: &'static str, file: &'static str| match (section.text(inline)?, section.path(file)?) {
        (Some(_), Some(_)) => Err(section.key_error(inline, &format!("and {file:?} exclude each other"))),
        (Some(text), None) => Ok(Some(Pem::Inline(text))),
        (None, path) => Ok(path.map(Pem::File)),
    };
    let client = match (
        pem("leader_client_cert", "leader_client_cert_file")?,
        pem("leader_client_key", "leader_client_key_file")?,
    ) {
        (Some(certificate), Some(key)) => Some((certificate, key)),
        (None, None) => None,
        _ => return Err(section.block_error("a client certificate needs its key, and a key its certificate")),
    };
    let ca_cert = pem("leader_ca_cert", "leader_ca_cert_file")?;
    let tls_servername = section.text("leader_tls_servername")?;
    Ok(JoinTls { ca_cert, client, tls_servername })
}

/// Known keys without an effect. Checkpoints depend on the bytes of the log, and autopilot is set by its commands.
const LATER: &[&str] = &[
    "autopilot_redundancy_zone",
    "autopilot_update_interval",
    "autopilot_upgrade_version",
    "max_batch_entries",
    "max_batch_size",
    "max_mount_and_namespace_table_entry_size",
    "raft_log_verification_interval",
    "raft_log_verifier_enabled",
    "raft_wal",
    "snapshot_interval",
    "snapshot_threshold",
    "trailing_logs",
];

/// The documented default of `performance_multiplier`.
const DEFAULT_MULTIPLIER: u32 = 5;
const DEFAULT_ENTRY_SIZE: u64 = 1024 * 1024;
