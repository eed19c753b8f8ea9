//! The log archive: a schedule with `archive_interval` also stores the log, so that any second can be restored
//! (protocol.md, "The log archive").
//!
//! | file | content |
//! |---|---|
//! | `point` | restore points, which give times to the log |
//! | `segment` | the file format of a part of the log |
//! | `inventory` | the names of the files; from them, the restorable periods and the expired files |
//! | `folder` | a directory, or a folder in a bucket |
//! | `end_hint` | finds the last segment without a full list |
//! | `writer` | stores segments and snapshots, and begins timelines |
//! | `job` | runs the writer on the active node, and reports its status |
//! | `flush` | stores the rest of the log before a restore or a stop |
//! | `replay` | builds the state of a time |
//! | `newest` | finds the newest snapshot of each history in a folder |
//! | `startup` | the argument of `server -restore` |

mod end_hint;
pub mod flush;
pub(crate) mod folder;
pub(crate) mod inventory;
pub(crate) mod job;
mod newest;
pub mod point;
pub(crate) mod replay;
pub mod segment;
pub mod startup;
pub(crate) mod writer;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use crate::records::{Schedule, load_schedules};
use end_hint::EndHint;
use holdfast_backend::logical::Result;
use holdfast_base::records::schema::Kind;
use holdfast_base::runtime::{TaskLock, UnixTime};
use holdfast_base::sync::Mutex;
use holdfast_core::Core;
use writer::ArchiveWriter;

/// The log archive's state in the memory of a node.
#[derive(Default)]
pub(crate) struct ArchiveState {
    /// Whether this node has applied a write that no restore point includes.
    has_new_writes: AtomicBool,
    /// A restore point with this index includes all writes that this node has applied.
    last_write: AtomicU64,
    /// Time of the last restore point that this node has tried to commit.
    last_attempt: Mutex<UnixTime>,
    /// Held during the commit of a restore point, since two of them would conflict.
    point_lock: TaskLock<()>,
    /// Held by the job that owns `writer` and `health`.
    job_lock: TaskLock<()>,
    writer: Mutex<Weak<ArchiveWriter>>,
    health: Mutex<job::ArchiveHealth>,
    /// Each running replay holds a clone, which postpones the deletion of expired files.
    replays: Arc<()>,
}

impl ArchiveState {
    /// `index` is not below that of the write's entry.
    pub(crate) fn on_write(&self, key: Option<&[u8]>, index: u64) {
        // A restore point changes these records itself.
        let is_of_point =
            |key: &[u8]| key == point::KEY || key.first() == Some(&(Kind::SealedCount as u8)) || EndHint::has_key(key);
        if !key.is_some_and(is_of_point) {
            self.has_new_writes.store(true, Ordering::Release);
            self.last_write.fetch_max(index, Ordering::AcqRel);
        }
    }

    fn last_write(&self) -> u64 {
        self.last_write.load(Ordering::Acquire)
    }

    fn has_new_writes(&self) -> bool {
        self.has_new_writes.load(Ordering::Acquire)
    }

    /// Postpones the deletion of expired files until the result is dropped.
    pub(super) fn hold_files(&self) -> Arc<()> {
        Arc::clone(&self.replays)
    }

    /// Returns the writer of a schedule, if it runs on this node.
    pub(crate) fn writer(&self, name: &str) -> Option<Arc<ArchiveWriter>> {
        self.writer.lock().upgrade().filter(|writer| writer.name == name)
    }
}

/// Returns the schedule that archives the log, with its name.
async fn find_schedule(core: &Core) -> Result<Option<(String, Schedule)>> {
    let unsealed = core.node.require_unsealed().await?;
    let mut schedules = load_schedules(core, &unsealed).await?.into_iter();
    Ok(schedules.find(|(_, schedule, _)| schedule.archives()).map(|(name, schedule, _)| (name, schedule)))
}
