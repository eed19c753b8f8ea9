//! Steps that change the disks, the audit devices and the installation of nodes.

use super::{Action, NodeSelector, StepKind, step};
use crate::fault::{AuditFault, DiskFault};

pub(super) const KINDS: &[StepKind] = &[
    step("slow-disk", &["who", "sync"], &["as"], "each sync takes the time `sync`", |fields| {
        Ok(Action::Disk(DiskAction::Disk {
            who: fields.take_selector()?,
            fault: DiskFault::SlowSync(fields.take_sync_latency()?),
        }))
    }),
    step("stuck-disk", &["who"], &["as"], "syncs hang", |fields| {
        Ok(Action::Disk(DiskAction::Disk { who: fields.take_selector()?, fault: DiskFault::StuckSync }))
    }),
    step("full-disk", &["who"], &["as"], "calls that need space fail (ENOSPC)", |fields| {
        Ok(Action::Disk(DiskAction::Disk { who: fields.take_selector()?, fault: DiskFault::Full }))
    }),
    step(
        "nearly-full-disk",
        &["who"],
        &["as"],
        "there is less free space than the server requires for writes",
        |fields| Ok(Action::Disk(DiskAction::Disk { who: fields.take_selector()?, fault: DiskFault::NearlyFull })),
    ),
    step("failing-disk", &["who", "calls"], &["as"], "`sync`, `write` or `read` fails (EIO)", |fields| {
        Ok(Action::Disk(DiskAction::Disk { who: fields.take_selector()?, fault: fields.take_disk_fault()? }))
    }),
    step("heal-disk", &["who"], &["as"], "ends all faults of disks", |fields| {
        Ok(Action::Disk(DiskAction::HealDisk(fields.take_selector()?)))
    }),
    step("full-audit-disk", &["who"], &["as"], "the disk of the audit log is full", |fields| {
        Ok(Action::Disk(DiskAction::Audit { who: fields.take_selector()?, fault: AuditFault::FullDisk }))
    }),
    step("deaf-collector", &["who"], &["as"], "the log collector does not read from the audit socket", |fields| {
        Ok(Action::Disk(DiskAction::Audit { who: fields.take_selector()?, fault: AuditFault::DeafCollector }))
    }),
    step("heal-audit", &["who"], &["as"], "ends all faults of audit devices", |fields| {
        Ok(Action::Disk(DiskAction::Audit { who: fields.take_selector()?, fault: AuditFault::None }))
    }),
    step(
        "rot",
        &["who", "path"],
        &["as"],
        "flips bits of a synced byte in a file with `path` in its path; node down",
        |fields| {
            Ok(Action::Disk(DiskAction::Rot {
                who: fields.take_selector()?,
                path: fields.take_path()?,
                is_optional: false,
            }))
        },
    ),
    step(
        "try-rot",
        &["who", "path"],
        &["as"],
        "does the same if such a file has a byte to damage; node down",
        |fields| {
            Ok(Action::Disk(DiskAction::Rot {
                who: fields.take_selector()?,
                path: fields.take_path()?,
                is_optional: true,
            }))
        },
    )
    .simulator_only("only simulated disks report whether they have a byte to damage"),
    step("wipe", &["who"], &["as"], "deletes all files on the disk; node down", |fields| {
        Ok(Action::Disk(DiskAction::Wipe(fields.take_selector()?)))
    }),
    step(
        "recover",
        &["who"],
        &["as"],
        "lets a node continue without the others (`raft/peers.json`); node down",
        |fields| Ok(Action::Disk(DiskAction::Recover(fields.take_selector()?))),
    ),
    step("image", &["who", "as"], &[], "copies a disk; node down", |fields| {
        Ok(Action::Disk(DiskAction::Image(fields.take_selector()?)))
    }),
    step("restore-image", &["image"], &[], "puts the copy of a disk back; node down", |fields| {
        Ok(Action::Disk(DiskAction::RestoreImage(fields.take_image_name()?)))
    }),
    step(
        "roll-back",
        &["image", "who"],
        &["as"],
        "does the same and loses the writes since the copy, which only `who` keeps; other nodes down",
        |fields| {
            Ok(Action::Disk(DiskAction::RollBack {
                image: fields.take_image_name()?,
                keepers: fields.take_selector()?,
            }))
        },
    ),
    step("readdress", &["who"], &["as"], "gives nodes new addresses at their next start", |fields| {
        Ok(Action::Disk(DiskAction::Readdress(fields.take_selector()?)))
    }),
    step("upgrade", &["who"], &["as"], "installs the next release (`old_release` only); node down", |fields| {
        Ok(Action::Disk(DiskAction::Upgrade(fields.take_selector()?)))
    }),
];

#[derive(Clone, Debug)]
pub enum DiskAction {
    Disk {
        who: NodeSelector,
        fault: DiskFault,
    },
    HealDisk(NodeSelector),
    /// Breaks the audit devices of nodes.
    Audit {
        who: NodeSelector,
        fault: AuditFault,
    },
    /// Flips bits of a synced byte in a file whose path contains `path`. The node must be down.
    Rot {
        who: NodeSelector,
        /// A part of the file's path.
        path: String,
        /// Whether the step passes if there is no such byte.
        is_optional: bool,
    },
    /// Deletes all files on the disks of nodes that are down.
    Wipe(NodeSelector),
    /// Lets nodes that are down continue without the other nodes after their next start.
    Recover(NodeSelector),
    /// Copies the disks of nodes that are down. The step's `as` names the copies.
    Image(NodeSelector),
    /// Puts a copy back on the disk of its node, which must be down.
    RestoreImage(String),
    /// Puts a copy back, so that the cluster loses the writes since the copy. Only the keepers may run.
    RollBack {
        image: String,
        /// The nodes that have the lost writes.
        keepers: NodeSelector,
    },
    /// Gives nodes new addresses at their next start.
    Readdress(NodeSelector),
    /// Installs the present release on nodes that are down.
    Upgrade(NodeSelector),
}
