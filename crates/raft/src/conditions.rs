//! The conditions that keep a node from serving well, and one table of their consequences. Detectors only report
//! conditions, and `leadership.rs` acts on them.

/// The numbers are used on the wire: never reuse one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NodeCondition {
    DiskError = 0,
    Faulted = 1,
    Sealed = 2,
    LogDeleted = 3,
    DiskFull = 4,
    NoAudit = 5,
    DiskStuck = 6,
    Unreachable = 7,
    WrongClock = 8,
    DamagedSnapshot = 9,
    NoFiles = 10,
}

/// How well a node can lead, from the best on. A leader hands over only to a better rank, so leadership never goes back and forth.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Rank {
    Sound,
    /// It would serve all requests, but not as well as a sound node.
    Impaired,
    /// It would fail some or all requests.
    LastResort,
    Never,
}

/// The row of a condition.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct NodeVerdict {
    pub name: &'static str,
    /// A sentence about the node.
    pub summary: &'static str,
    pub rank: Rank,
    /// Whether a standby may still answer reads from its own data.
    pub reads: bool,
    pub remedy: &'static str,
}

/// The only advice that gives up a node's data without a leader's word. The node may not even run, so the operator must ask.
pub(crate) const REJOIN: &str = "if the other members have a leader, move this data directory aside and join again; otherwise \
    keep it, and run `operator raft recover` on a sound member";

impl NodeCondition {
    /// All conditions. A cause comes before its effects.
    pub const ALL: &[NodeCondition] = &[
        NodeCondition::DiskError,
        NodeCondition::Faulted,
        NodeCondition::Sealed,
        NodeCondition::LogDeleted,
        NodeCondition::DiskFull,
        NodeCondition::NoAudit,
        NodeCondition::DiskStuck,
        NodeCondition::NoFiles,
        NodeCondition::Unreachable,
        NodeCondition::WrongClock,
        NodeCondition::DamagedSnapshot,
    ];

    pub fn verdict(self) -> NodeVerdict {
        use Rank::{Impaired, LastResort, Never};
        let (name, rank, reads, summary, remedy) = match self {
            Self::DiskError => {
                ("disk_error", Never, false, "its storage has failed", "restart this node when its disk works")
            }
            Self::Faulted => (
                "faulted",
                Never,
                false,
                "its storage has failed, or its data has diverged",
                "follow the `reason` in its `sys/health`",
            ),
            Self::Sealed => ("sealed", LastResort, false, "it is sealed", "unseal it"),
            Self::LogDeleted => (
                "log_deleted",
                LastResort,
                true,
                "a file of its Raft log was deleted or truncated",
                "save a snapshot before this node stops; once the other nodes are healthy, replace it",
            ),
            Self::DiskFull => (
                "disk_full",
                LastResort,
                true,
                "its disk is full",
                "enlarge the disk, or delete secrets or revoke leases",
            ),
            Self::NoAudit => (
                "no_audit",
                LastResort,
                false,
                "none of its audit devices accepts entries",
                "repair one of the devices",
            ),
            Self::DiskStuck => {
                ("disk_stuck", LastResort, false, "it does not store new entries", "repair its disk, or stop the node")
            }
            Self::NoFiles => (
                "no_files",
                LastResort,
                true,
                "it has too many open files to accept connections",
                "raise its limit of open files",
            ),
            Self::Unreachable => (
                "unreachable",
                LastResort,
                true,
                "no voter reaches its cluster port",
                "open that port in the firewalls",
            ),
            Self::WrongClock => ("wrong_clock", Impaired, false, "most members have another time", "correct its clock"),
            Self::DamagedSnapshot => (
                "damaged_snapshot",
                Impaired,
                true,
                "a file of its Raft snapshot is damaged",
                "save a snapshot; once a node without a condition is active, replace this node",
            ),
        };
        NodeVerdict { name, summary, rank, reads, remedy }
    }

    pub(crate) fn bit(self) -> u32 {
        1 << self as u32
    }
}

/// A set of conditions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Conditions(pub(crate) u32);

impl Conditions {
    /// A node with one of these conditions cannot serve as the active node. It is *unfit*: it replicates and votes, but
    /// leads only until a fit node can (protocol.md, section 4). A hello has them as flags, in this order.
    pub(crate) const UNFIT: [NodeCondition; 4] =
        [NodeCondition::Sealed, NodeCondition::NoAudit, NodeCondition::Faulted, NodeCondition::DiskFull];

    pub(crate) fn of(conditions: impl IntoIterator<Item = NodeCondition>) -> Conditions {
        conditions.into_iter().fold(Conditions::default(), |all, condition| all.with(condition, true))
    }

    /// Returns whether the node can serve as the active node.
    pub fn is_fit(self) -> bool {
        !Conditions::UNFIT.iter().any(|condition| self.contains(*condition))
    }

    /// Returns whether the node's disk accepts entries.
    pub fn can_write(self) -> bool {
        !self.contains(NodeCondition::Faulted) && !self.contains(NodeCondition::DiskFull)
    }

    pub fn contains(self, condition: NodeCondition) -> bool {
        self.0 & condition.bit() != 0
    }

    pub fn iter(self) -> impl Iterator<Item = NodeCondition> {
        NodeCondition::ALL.iter().copied().filter(move |condition| self.contains(*condition))
    }

    pub(crate) fn rank(self) -> Rank {
        self.iter().map(|condition| condition.verdict().rank).max().unwrap_or(Rank::Sound)
    }

    pub(crate) fn union(self, other: Conditions) -> Conditions {
        Conditions(self.0 | other.0)
    }

    pub(crate) fn with(self, condition: NodeCondition, holds: bool) -> Conditions {
        Conditions(if holds { self.0 | condition.bit() } else { self.0 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_has_the_table() {
        let row = |condition: &NodeCondition| {
            let NodeVerdict { name, summary, rank, reads, remedy } = condition.verdict();
            format!("| `{name}` | {summary} | {} | {} | {remedy} |\n", rank as u8, if reads { "yes" } else { "no" })
        };
        let table: String = NodeCondition::ALL.iter().map(row).collect();
        assert!(
            include_str!("../../../docs/operations/health-checks.md").contains(&table),
            "the page needs these rows:\n{table}"
        );
    }
}
