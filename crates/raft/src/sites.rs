//! The part of disaster-recovery replication that `apply` carries out (protocol.md, section 8): the standing of this
//! cluster among its sites, and the three commands that change it. `replication` connects the sites.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::command::Write;
use crate::set_hash::SetHash;
use crate::staged::StagedFile;
use crate::types::LogId;
use holdfast_base::records::codec::Record;
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::failpoint::plant;

/// The reason for everything that a secondary refuses. Clients know this text from Vault.
pub const REFUSAL: &str = "path disabled in replication DR secondary mode";

/// The role of a whole cluster in replication.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    #[default]
    Disabled,
    Primary,
    /// The cluster keeps a copy of a primary's data and serves no client.
    Secondary,
}

impl Mode {
    /// Returns the mode's name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Mode::Disabled => "disabled",
            Mode::Primary => "primary",
            Mode::Secondary => "secondary",
        }
    }
}

/// An entry in the log of a primary. A *reign* is the time of one primary; each promotion begins the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub reign: u64,
    /// Raft term of the entry. It reveals a primary that was recovered by hand and has other entries at this index.
    pub term: u64,
    pub index: u64,
}

impl Position {
    pub fn from_log_id(reign: u64, id: LogId) -> Position {
        Position { reign, term: id.leader_id.term, index: id.index }
    }
}

/// A position, and the hash of the shared records after its entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HashedPosition {
    pub position: Position,
    pub content: SetHash,
}

/// The part of this cluster's own log that secondaries may follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceRange {
    /// The entry that made this cluster the primary.
    pub start: HashedPosition,
    /// The last position that this cluster had from the primary before it.
    pub fork: Option<Position>,
    /// The entry that demoted this cluster.
    pub end: Option<HashedPosition>,
}

/// `Kind::Replication`, without a rest of the key. Only `apply` writes it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrState {
    pub mode: Mode,
    /// Id that a primary and all its secondaries share.
    pub set: String,
    /// The highest reign of the set that this cluster knows.
    pub reign: u64,
    /// Log index of the last [`ModeChange`]. A command that was prepared before another turn is a conflict.
    pub turn: u64,
    /// Set on a primary, and on a demoted one until it follows another.
    pub source: Option<SourceRange>,
    /// Whether the shared records are the data of `set`. A new secondary has its own old data until the first copy.
    pub has_copy: bool,
    /// How far a secondary has followed its present primary.
    pub followed: Option<FollowProgress>,
}

impl Record for DrState {
    const NAME: &'static str = "record of replication";
}

/// The progress of a secondary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowProgress {
    pub position: Position,
    /// Whether the primary was demoted at this position, so that nothing follows.
    pub is_final: bool,
    /// Whether the content differed from the primary's at the last comparison.
    pub diverged: bool,
    /// The copy has every write that the primary acknowledged before this time, by this site's clock.
    pub current_at: Option<UnixTime>,
}

/// The effect of one command of a primary on the shared records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicatedStep {
    /// The writes of a batch, and the number of values that it encrypted with each term of the keyring.
    Write { writes: Vec<Write>, sealed: Vec<(u32, u32)> },
    /// The deleted keys depend only on the content, so they are the same at both sites.
    DeletePrefix { prefix: Bytes, limit: u32 },
}

/// Writes to the records of the site, on condition that none of them has changed since they were read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteWrites {
    /// Hash of all records of the site at that time.
    pub before: SetHash,
    pub writes: Vec<Write>,
}

/// Carries out the primary's steps after `from`. The check of `from` makes each step take effect exactly once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowSteps {
    pub epoch: u64,
    pub turn: u64,
    pub from: Option<Position>,
    pub upto: Position,
    pub steps: Vec<ReplicatedStep>,
    /// The primary's hash of the shared records at `upto`, if it knows it.
    pub content: Option<SetHash>,
    /// See [`FollowProgress::is_final`].
    pub is_final: bool,
    /// See [`FollowProgress::current_at`]; `None` keeps the earlier time.
    pub current_at: Option<UnixTime>,
    /// Changes of the seal that follow from the steps.
    pub site: Option<SiteWrites>,
}

/// Replaces all shared records by a file that a quorum has stored, and raises the epoch like a restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstallCopy {
    pub epoch: u64,
    pub turn: u64,
    pub file: StagedFile,
    pub at: Position,
    /// See [`FollowProgress::current_at`].
    pub current_at: UnixTime,
    /// The seal and the site's secrets, for the keys that come with the file.
    pub site: SiteWrites,
}

/// Changes the mode.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModeChange {
    pub epoch: u64,
    pub turn: u64,
    pub change: ModeTransition,
    /// Writes to the records of the site.
    pub writes: Vec<Write>,
}

/// A change of the mode.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ModeTransition {
    /// Begins a new set with this cluster as its primary.
    Enable {
        set: String,
    },
    /// Makes a secondary the primary of this reign.
    Promote {
        reign: u64,
    },
    /// Ends the reign of a primary. `reign` is the highest one that is known. A secondary keeps its position.
    Demote {
        reign: u64,
    },
    /// Makes the cluster the secondary of a new primary, or of none.
    Join {
        set: String,
        reign: u64,
        /// Whether that primary has shown the root key of the present data. Otherwise none of its steps may touch the
        /// data before a copy has replaced it.
        has_same_root: bool,
    },
    Disable,
}

impl ModeTransition {
    /// Returns the change's name in the trace.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            ModeTransition::Enable { .. } => "enable",
            ModeTransition::Promote { .. } => "promote",
            ModeTransition::Demote { .. } => "demote",
            ModeTransition::Join { .. } => "join",
            ModeTransition::Disable => "disable",
        }
    }
}

impl DrState {
    pub fn position(&self) -> Option<Position> {
        self.followed.map(|followed| followed.position)
    }

    /// Returns the standing after the entry `id`, at which the shared records have the hash `content`.
    ///
    /// # Errors
    /// The reason, if the present mode does not allow the change.
    pub fn after_transition(&self, change: &ModeTransition, id: LogId, content: SetHash) -> Result<DrState, String> {
        let mark = |reign| HashedPosition { position: Position::from_log_id(reign, id), content };
        let primary = |set: &str, reign, fork| DrState {
            mode: Mode::Primary,
            set: set.to_string(),
            reign,
            source: Some(SourceRange { start: mark(reign), fork, end: None }),
            has_copy: true,
            ..DrState::default()
        };
        let next = match (self.mode, change) {
            (Mode::Disabled, ModeTransition::Enable { set }) => primary(set, self.reign + 1, None),
            (Mode::Secondary, ModeTransition::Promote { .. }) if !self.has_copy => {
                return Err("this secondary has no copy of the primary's data yet".into());
            }
            (Mode::Secondary, ModeTransition::Promote { reign }) => primary(&self.set, *reign, self.position()),
            (Mode::Primary | Mode::Secondary, ModeTransition::Demote { reign }) => {
                let end = |source: SourceRange| source.end.or(Some(mark(source.start.position.reign)));
                let source = self.source.map(|source| SourceRange { end: end(source), ..source });
                DrState { mode: Mode::Secondary, reign: self.reign.max(*reign), source, ..self.clone() }
            }
            (Mode::Disabled | Mode::Secondary, ModeTransition::Join { set, reign, has_same_root }) => {
                let stays = self.mode == Mode::Secondary && self.set == *set;
                DrState {
                    mode: Mode::Secondary,
                    set: set.clone(),
                    reign: if stays { self.reign.max(*reign) } else { *reign },
                    has_copy: stays && self.has_copy && *has_same_root,
                    ..DrState::default()
                }
            }
            (Mode::Primary | Mode::Secondary, ModeTransition::Disable) => {
                DrState { reign: self.reign, ..DrState::default() }
            }
            (mode, _) => return Err(format!("not possible while the replication mode is {}", mode.name())),
        };
        Ok(DrState { turn: id.index, ..next })
    }

    /// Returns the standing of a secondary that has come this far.
    pub fn with_progress(&self, followed: FollowProgress) -> DrState {
        let reign = self.reign.max(followed.position.reign);
        DrState { reign, has_copy: true, followed: Some(followed), ..self.clone() }
    }

    /// Returns whether the cluster's own commands may change only the records of the site.
    pub(crate) fn is_copy_read_only(&self) -> bool {
        plant!("secondary-runs-jobs", return false);
        plant!("demotion-forgets-in-flight" if self.source.is_some(), return false);
        self.mode == Mode::Secondary
    }
}

/// Returns whether a primary sends the record to its secondaries.
pub fn is_replicated(key: &[u8]) -> bool {
    plant!("sends-site-keys", return true);
    !holdfast_base::records::schema::is_site_local(key)
}
