//! `server -restore=FOLDER@TIME`: a copy of a lost cluster's archive, or of one timeline, as the source of a new cluster.

use std::path::Path;

use super::folder::BackupFolder;
use super::inventory::{FileName, ReplayPlan, RestoreTarget, refusal};
use super::replay::Replay;
use crate::Core;
use crate::snapshots::restore::ReceivedSnapshot;
use crate::snapshots::scratch::LoadProgress;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::disk::{Disk, FileOptions};

/// A time in a local copy of a log archive.
pub struct ArchiveSource {
    folder: BackupFolder,
    plan: ReplayPlan,
}

impl ArchiveSource {
    /// Reads the argument of `-restore`. Returns `None` unless it names a directory; the name of a snapshot may also
    /// contain `@`.
    ///
    /// # Errors
    /// If the time is missing, malformed or not restorable.
    pub async fn find(disk: &Disk, argument: &Path) -> Result<Option<ArchiveSource>> {
        let (directory, time) = if disk.list(argument).await.is_ok() {
            (argument, None)
        } else if let Some((directory, time)) = argument.to_str().and_then(|text| text.rsplit_once('@'))
            && disk.open(argument, FileOptions::READ).await.is_err()
        {
            disk.list(Path::new(directory)).await.map_err(|error| Error::invalid(format!("{directory}: {error}")))?;
            (Path::new(directory), Some(time))
        } else {
            return Ok(None);
        };
        let folder = BackupFolder::Directory(disk.clone(), directory.to_path_buf());
        let inventory = folder.list_without_keys().await?;
        if inventory.last_segment().is_none() {
            return Err(Error::invalid(
                "this directory has no segments: name a snapshot file, or a copy of the folder archive/CLUSTER_ID",
            ));
        }
        let no_time = || refusal("add @TIME or @latest to the directory", &inventory.periods(), UnixTime(i64::MAX));
        let plan = inventory.plan(RestoreTarget::parse(time.ok_or_else(no_time)?)?, None)?;
        Ok(Some(ArchiveSource { folder, plan }))
    }

    /// Returns a text that differs between two sources that restore different states.
    pub fn identifier(&self) -> String {
        format!("{}@{}", FileName::Snapshot(self.plan.snapshot.0).path(""), self.plan.time.0)
    }

    /// Replays the archive, and writes the result to a file that can be restored.
    pub(crate) async fn stage(self, core: &Core) -> Result<ReceivedSnapshot> {
        tracing::info!("-restore: reading a snapshot and {} segments of the log archive", self.plan.segments.len());
        let scratch = Replay::without_keys(core, self.folder, self.plan).run(LoadProgress::default()).await?;
        tracing::warn!(
            "-restore: restoring the state of {}. Tokens, secret ids and certificates that were revoked later will be \
             valid again",
            scratch.time.unwrap_or_default().rfc3339()
        );
        scratch.stage(core).await
    }
}
