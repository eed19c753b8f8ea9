//! Steps that save, restore and await snapshots.

use std::time::Duration;

use super::keys::StepFields;
use super::{Action, NodeSelector, StepKind, step};
use crate::scenario::parser::ParseResult;

pub(super) const KINDS: &[StepKind] = &[
    step("save-snapshot", &["who", "as"], &[], "saves a snapshot through a node", |fields| {
        Ok(Action::Snapshot(SnapshotAction::SaveSnapshot(fields.take_selector()?)))
    }),
    step(
        "restore-snapshot",
        &["image"],
        &["who", "as"],
        "restores a snapshot; these nodes are killed meanwhile and start again",
        |fields| {
            Ok(Action::Snapshot(SnapshotAction::RestoreSnapshot {
                image: fields.take_image_name()?,
                who: fields.take_optional_selector()?,
            }))
        },
    ),
    step(
        "delete-by-mistake",
        &[],
        &[],
        "saves a snapshot, then changes and deletes secrets, a policy and a mount",
        |_| Ok(Action::Snapshot(SnapshotAction::DeleteByMistake)),
    ),
    step(
        "begin-recovery",
        &[],
        &[],
        "loads that snapshot, checks reads in it, and begins to recover the mount",
        |_| Ok(Action::Snapshot(SnapshotAction::BeginRecovery)),
    ),
    step(
        "finish-recovery",
        &[],
        &[],
        "recovers the mount, the policy and some secrets, and checks that nothing else has changed",
        |_| Ok(Action::Snapshot(SnapshotAction::FinishRecovery)),
    ),
    step(
        "take-over",
        &["image", "who"],
        &["as"],
        "founds a new cluster on a wiped node and restores a snapshot of the old cluster there",
        |fields| {
            if fields.sites.is_multi_site() {
                return Err(fields.parser.error(&fields.raw.kind, "do", "`take-over` works only without `sites`"));
            }
            Ok(Action::Snapshot(SnapshotAction::TakeOver {
                image: fields.take_image_name()?,
                who: fields.take_selector()?,
            }))
        },
    ),
    step(
        "rehearse",
        &["image", "who"],
        &["as"],
        "starts a wiped node as a rehearsal of a snapshot, and checks that it stores nothing, also after a power cut",
        |fields| {
            if fields.sites.is_multi_site() {
                return Err(fields.parser.error(&fields.raw.kind, "do", "`rehearse` works only without `sites`"));
            }
            Ok(Action::Snapshot(SnapshotAction::Rehearse {
                image: fields.take_image_name()?,
                who: fields.take_selector()?,
            }))
        },
    )
    .simulator_only("only simulated nodes start from a snapshot"),
    step(
        "schedule-snapshots",
        &[],
        &["within"],
        "lets the active node take a snapshot in each such time, or every 2 s",
        |fields| Ok(Action::Snapshot(SnapshotAction::ScheduleSnapshots(take_interval(fields)?))),
    ),
    step(
        "schedule-uploads",
        &[],
        &["within"],
        "does the same with a bucket, which throttles and loses answers",
        |fields| Ok(Action::Snapshot(SnapshotAction::ScheduleUploads(take_interval(fields)?))),
    )
    .simulator_only("only the simulator has a bucket"),
    step(
        "archive-log",
        &[],
        &[],
        "archives the log to the bucket, which also refuses uploads and damages downloads",
        |_| Ok(Action::Snapshot(SnapshotAction::ArchiveLog)),
    )
    .simulator_only("only the simulator has a bucket"),
    step("archive-log-locally", &[], &[], "archives the log to a directory of the active node", |_| {
        Ok(Action::Snapshot(SnapshotAction::ArchiveLogLocally))
    })
    .simulator_only("only a simulated disk lists slowly"),
    step(
        "expect-restore-points",
        &["within"],
        &[],
        "loads times that the archive advertises, and compares them with the writes; no time may expire early",
        |fields| Ok(Action::Snapshot(SnapshotAction::ExpectRestorePoints(fields.take_timeout()?))),
    ),
    step(
        "expect-snapshots",
        &["count", "within"],
        &[],
        "waits until this number of further snapshots were taken",
        |fields| {
            Ok(Action::Snapshot(SnapshotAction::ExpectSnapshots {
                count: fields.take_count()?,
                within: fields.take_timeout()?,
            }))
        },
    ),
    step(
        "expect-full",
        &["who", "within"],
        &["as"],
        "waits until writes are refused because the disk is full; deletions and snapshots must still work",
        |fields| {
            Ok(Action::Snapshot(SnapshotAction::ExpectFull {
                who: fields.take_selector()?,
                within: fields.take_timeout()?,
            }))
        },
    ),
];

fn take_interval(fields: &mut StepFields<'_, '_>) -> ParseResult<Duration> {
    if fields.raw.within.is_some() { fields.take_timeout() } else { Ok(Duration::from_secs(2)) }
}

#[derive(Clone, Debug)]
pub enum SnapshotAction {
    /// Saves a snapshot through a node. The step's `as` names it.
    SaveSnapshot(NodeSelector),
    /// Restores a snapshot. These nodes are killed meanwhile and start again.
    RestoreSnapshot {
        /// Name of the snapshot.
        image: String,
        /// Nodes that are killed, if any.
        who: Option<NodeSelector>,
    },
    DeleteByMistake,
    BeginRecovery,
    FinishRecovery,
    /// Founds a new cluster on a wiped node and restores a snapshot of the old cluster there.
    TakeOver {
        /// Name of the snapshot.
        image: String,
        who: NodeSelector,
    },
    /// Starts a wiped node as a rehearsal, and checks that it stores neither writes nor backups.
    Rehearse {
        /// Name of the snapshot.
        image: String,
        who: NodeSelector,
    },
    /// Lets the active node take snapshots automatically, at this interval.
    ScheduleSnapshots(Duration),
    /// Does the same with the simulated bucket.
    ScheduleUploads(Duration),
    /// Adds a second schedule, which archives the log to the simulated bucket.
    ArchiveLog,
    /// Does the same with a directory on each node.
    ArchiveLogLocally,
    /// Loads some times from the archive. The duration is the longest wait for each.
    ExpectRestorePoints(Duration),
    /// Waits until this number of further automatic snapshots were taken.
    ExpectSnapshots {
        count: usize,
        /// Longest time to wait.
        within: Duration,
    },
    /// Waits until a node refuses writes because its disk is full, while secrets can still be deleted and snapshots
    /// saved.
    ExpectFull {
        who: NodeSelector,
        /// Longest time to wait.
        within: Duration,
    },
}

impl SnapshotAction {
    pub(super) fn timeout_mut(&mut self) -> Option<&mut Duration> {
        match self {
            Self::ExpectSnapshots { within, .. } | Self::ExpectFull { within, .. } => Some(within),
            Self::ExpectRestorePoints(within) => Some(within),
            _ => None,
        }
    }
}
