//! The faults that journals can show, and their sentences.

use super::wording::{format_duration_clause, join_names};
use holdfast_core::journal::event::HandshakeFailure;
use serde::Serialize;

use super::errors::Failure;
use super::period::{Period, SECOND};

/// A fault, or an operator's command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Fault {
    #[serde(flatten)]
    pub kind: FaultKind,
    /// One node, both ends of a link, or all nodes that a seal or a KMS affected.
    pub nodes: Vec<String>,
    #[serde(flatten)]
    pub period: Period,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum FaultKind {
    Killed,
    PowerLoss,
    Stopped,
    /// Only the peers show that the node was gone.
    Unreachable,
    /// The next five kinds happen at a start, which ends one of the kinds above.
    OldDisk,
    Upgraded,
    Wiped,
    Readdressed,
    Recovered,
    Frozen,
    Isolated,
    LinkCut,
    /// Peers could not connect to the node, whose own connections worked.
    BlockedPort,
    SiteCut,
    Diverged,
    BadNetwork {
        round_trip_ms: i64,
        is_lossy: bool,
    },
    SlowDisk {
        sync_ms: i64,
    },
    StuckDisk,
    FullDisk,
    NearlyFullDisk,
    FailingDisk {
        call: &'static str,
    },
    AuditFile,
    AuditSocket,
    Kms {
        seal: String,
        is_refusal: bool,
    },
    Services,
    StepDown,
    Seal,
    Restore,
    /// The next four kinds are inferred from the errors of clients.
    RateLimit,
    LockOut,
    BadCertificate,
    LostAnswers,
    /// A command that no step repeats.
    Command {
        name: String,
    },
}

impl FaultKind {
    /// Returns the fault with which a scenario causes a failure of clients.
    pub fn behind(failure: Failure) -> Option<FaultKind> {
        match failure {
            Failure::Status(429) => Some(Self::RateLimit),
            Failure::Status(403) => Some(Self::LockOut),
            Failure::Status(500) => Some(Self::LostAnswers),
            Failure::Status(_) | Failure::Handshake(HandshakeFailure::NotAccepted) => None,
            Failure::Handshake(_) => Some(Self::BadCertificate),
        }
    }

    /// Whether a healthy cluster refuses all requests of a client.
    pub fn locks_out(&self) -> bool {
        matches!(self, Self::RateLimit | Self::LockOut | Self::BadCertificate)
    }

    pub fn is_down(&self) -> bool {
        matches!(self, Self::Killed | Self::PowerLoss | Self::Stopped | Self::Unreachable)
    }

    /// Whether the node exchanges no message with any peer.
    pub fn is_silent(&self) -> bool {
        self.is_down() || matches!(self, Self::Frozen | Self::Isolated)
    }

    /// Whether the node cannot commit a write, even if it claims to be active.
    pub fn blocks_writes(&self) -> bool {
        self.is_silent()
            || matches!(self, Self::StuckDisk | Self::FullDisk | Self::NearlyFullDisk | Self::FailingDisk { .. })
            || matches!(self, Self::OldDisk | Self::Diverged)
    }

    /// Returns a word or two for a timeline.
    pub fn label(&self) -> &'static str {
        match self {
            Self::Killed => "killed",
            Self::PowerLoss => "machine down",
            Self::Stopped => "stopped",
            Self::Unreachable => "unreachable",
            Self::OldDisk => "old disk",
            Self::Upgraded => "upgrade",
            Self::BlockedPort => "port blocked",
            Self::SiteCut => "site lost",
            Self::Diverged => "diverged",
            Self::RateLimit => "rate limit",
            Self::LockOut => "denied",
            Self::BadCertificate => "TLS fails",
            Self::LostAnswers => "status 500",
            Self::Wiped => "wiped",
            Self::Readdressed => "new address",
            Self::Recovered => "recovered",
            Self::Frozen => "frozen",
            Self::Isolated => "cut off",
            Self::LinkCut => "link cut",
            Self::BadNetwork { .. } => "bad network",
            Self::SlowDisk { .. } => "slow disk",
            Self::StuckDisk => "stuck disk",
            Self::FullDisk | Self::NearlyFullDisk => "full disk",
            Self::FailingDisk { .. } => "failing disk",
            Self::AuditFile | Self::AuditSocket => "audit fails",
            Self::Kms { .. } => "KMS fails",
            Self::Services => "service fails",
            Self::StepDown => "step-down",
            Self::Seal => "seal",
            Self::Restore => "restore",
            Self::Command { .. } => "command",
        }
    }
}

impl Fault {
    pub fn new(kind: FaultKind, node: &str, period: Period) -> Fault {
        Fault { kind, nodes: vec![node.to_string()], period }
    }

    /// Whether a busy cluster has such faults all day.
    pub fn is_minor(&self) -> bool {
        match self.kind {
            FaultKind::SlowDisk { .. }
            | FaultKind::BadNetwork { .. }
            | FaultKind::Services
            | FaultKind::Command { .. } => true,
            FaultKind::Frozen | FaultKind::LinkCut => self.period.length() <= SECOND,
            _ => false,
        }
    }

    pub fn affects(&self, node: &str) -> bool {
        self.nodes.iter().any(|name| name == node)
    }

    /// `leader` is the node that was active before the fault, and `end` is the end of the journals.
    pub fn sentence(&self, leader: Option<&str>, end: i64) -> String {
        let name =
            |node: &String| if Some(node.as_str()) == leader { format!("{node} (active)") } else { node.clone() };
        let who = join_names(&self.nodes.iter().map(name).collect::<Vec<String>>());
        let time = format_duration_clause(self.period, end);
        match &self.kind {
            FaultKind::Killed => format!("{who} crashed or was killed, and was down {time}."),
            FaultKind::PowerLoss => format!("The machine of {who} lost power or was reset, and was down {time}."),
            FaultKind::Stopped => format!("{who} was shut down cleanly, and was down {time}."),
            FaultKind::Unreachable => format!("{who} did not answer its peers {time}."),
            FaultKind::OldDisk => format!("{who} started with an old copy of its disk, and was refused {time}."),
            FaultKind::Upgraded => format!("{who} started with another release."),
            FaultKind::BlockedPort => format!("The other nodes could not connect to the cluster port of {who} {time}."),
            FaultKind::SiteCut => format!("{who} had no contact with the other site {time}."),
            FaultKind::Diverged => format!("{who} stopped, because its data differs from the leader's."),
            FaultKind::RateLimit => format!("A rate limit or a quota refused requests {time}."),
            FaultKind::LockOut => format!("Clients were refused access {time}."),
            FaultKind::BadCertificate => format!("Clients got no TLS connection to {who} {time}."),
            FaultKind::LostAnswers => format!("Requests ended with an internal error or an unknown outcome {time}."),
            FaultKind::Wiped => format!("{who} started with an empty data directory."),
            FaultKind::Readdressed => format!("{who} started with a new address."),
            FaultKind::Recovered => {
                format!("{who} started as the only member of the cluster, after a recovery or a restore.")
            }
            FaultKind::Frozen => format!("The process of {who} was frozen {time}."),
            FaultKind::Isolated => format!("The network cut {who} off from all other nodes {time}."),
            FaultKind::LinkCut => format!("The network between {who} was cut {time}."),
            FaultKind::BadNetwork { is_lossy: true, .. } => format!("The network of {who} was unreliable {time}."),
            FaultKind::BadNetwork { round_trip_ms, .. } => {
                format!("The network of {who} was slow {time}: a round trip took about {round_trip_ms} ms.")
            }
            FaultKind::SlowDisk { sync_ms } => {
                format!("The disk of {who} was slow {time}: a sync took about {sync_ms} ms.")
            }
            FaultKind::StuckDisk => format!("The disk of {who} did not answer {time}."),
            FaultKind::FullDisk => format!("The disk of {who} was full {time}."),
            FaultKind::NearlyFullDisk => format!("The disk of {who} had too little space for writes {time}."),
            FaultKind::FailingDisk { call } => format!("The disk of {who} failed to {call} {time}."),
            FaultKind::AuditFile => format!("{who} could not write its audit file {time}."),
            FaultKind::AuditSocket => format!("The audit collector of {who} accepted no entries {time}."),
            FaultKind::Kms { seal, is_refusal: true } => format!("The KMS of the seal {seal} refused {who} {time}."),
            FaultKind::Kms { seal, .. } => format!("The KMS of the seal {seal} was unavailable to {who} {time}."),
            FaultKind::Services => format!("Calls from {who} to a database or another service failed {time}."),
            FaultKind::StepDown => format!("An operator made {who} step down."),
            FaultKind::Seal => format!("An operator sealed {who}."),
            FaultKind::Restore => format!("An operator restored a snapshot on {who}."),
            FaultKind::Command { name } => format!("An operator called {name} on {who}."),
        }
    }

    /// Returns what the scenario assumes about this fault, beyond the facts in the journals.
    pub fn guess(&self, end: i64) -> Option<String> {
        let who = join_names(&self.nodes);
        Some(match &self.kind {
            FaultKind::Killed if self.period.to >= end => {
                format!(
                    "The journal of {who} just ends. The scenario kills the node, but it may be frozen or without power."
                )
            }
            FaultKind::Stopped if self.period.to >= end => {
                format!("The scenario leaves {who} down, but it may run a release before 0.3.0, which has no journal.")
            }
            FaultKind::Unreachable => {
                format!(
                    "{who} has no journal of its absence. The scenario kills it, but it may have been frozen or cut off."
                )
            }
            FaultKind::Isolated | FaultKind::LinkCut => {
                "The scenario cuts links in both directions, and lets clients reach all nodes.".into()
            }
            FaultKind::BadNetwork { .. } => "Latency and loss are estimated from one probe a second.".into(),
            FaultKind::FailingDisk { call: "read" } => {
                format!("The storage of {who} failed while its journal was written. The scenario lets reads fail.")
            }
            FaultKind::AuditFile => {
                "The journal does not say why an audit file failed. The scenario fills its disk.".into()
            }
            FaultKind::Kms { .. } => {
                "Nodes notice a KMS only when they call it, so it may have failed and recovered earlier.".into()
            }
            FaultKind::Recovered => {
                format!("The scenario recovers {who} with raft/peers.json, and leaves the other nodes down.")
            }
            FaultKind::BlockedPort => format!("The scenario blocks the cluster port of {who} for all other nodes."),
            FaultKind::OldDisk => format!(
                "The old disk of {who} lacks its later journal. The scenario copies the disk just before the incident."
            ),
            FaultKind::Upgraded => {
                "The scenario begins with all nodes at the previous cluster version, and has only the present code."
                    .into()
            }
            FaultKind::SiteCut => "The scenario has one site, and leaves out the lost contact with the other.".into(),
            FaultKind::Diverged => {
                format!("The scenario kills {who}, and leaves out the rolled-back disk that made it diverge.")
            }
            FaultKind::RateLimit => {
                "The scenario refuses all writes by a rate limit, even if only some clients were hit.".into()
            }
            FaultKind::LockOut => {
                "The scenario deletes the client's policy. An expired or revoked token has the same effect.".into()
            }
            FaultKind::BadCertificate => {
                "The scenario lets certificates expire, whatever made the handshakes fail.".into()
            }
            FaultKind::LostAnswers => {
                "The scenario loses the answers to commits. The server's log has the real errors.".into()
            }
            FaultKind::Restore => "The scenario restores a small snapshot. A large one takes longer.".into(),
            FaultKind::Services => "The scenario leaves out the failed calls to other services.".into(),
            FaultKind::Command { name } => format!("The scenario leaves out the call of {name}."),
            _ => return None,
        })
    }
}
