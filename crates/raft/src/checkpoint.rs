//! Takes a checkpoint on request, as the source of a snapshot.

use std::time::Duration;

use crate::Raft;
use crate::snapshot::CheckpointReader;

/// Deadline of a checkpoint, which hashes all new files.
const CHECKPOINT_DEADLINE: Duration = Duration::from_secs(50);

/// Interval at which the new checkpoint is looked for.
const CHECKPOINT_POLL: Duration = Duration::from_millis(10);

impl Raft {
    /// Takes a checkpoint that includes every write acknowledged before this call.
    ///
    /// # Errors
    /// If there is no leader, or no space.
    pub async fn checkpoint_now(&self) -> Result<crate::snapshot::Checkpoint, String> {
        self.checkpoint_at(self.read_index().await.map_err(|error| error.to_string())?).await
    }

    /// Returns a checkpoint with all entries up to `index`, which this node has applied. It needs no quorum.
    ///
    /// # Errors
    /// If the disk fails or is full.
    pub async fn checkpoint_at(&self, index: u64) -> Result<crate::snapshot::Checkpoint, String> {
        let failures = self.state().checkpoints_without_space();
        let taken = async {
            loop {
                let newest = self.inner().openraft.get_snapshot().await.map_err(|error| error.to_string())?;
                if let Some(newest) =
                    newest.filter(|newest| newest.meta.last_log_id.is_some_and(|id| id.index >= index))
                {
                    return Ok(newest.snapshot);
                }
                if self.state().checkpoints_without_space() > failures {
                    let node = self.identity().label();
                    return Err(format!("no space for a snapshot on the disk of {node}: free or add space there"));
                }
                self.inner().openraft.trigger().snapshot().await.map_err(|error| error.to_string())?;
                // This loop waits with a pause instead of a notification, because each query of Raft's state causes
                // notifications itself.
                tokio::time::sleep(CHECKPOINT_POLL).await;
            }
        };
        let taken = tokio::time::timeout(CHECKPOINT_DEADLINE, taken).await;
        taken.unwrap_or_else(|_| Err("could not take a checkpoint in time: check the free disk space".into()))
    }

    /// Opens a state with all writes that were acknowledged before. A node whose files were deleted can take no
    /// checkpoint. It refuses writes, so it reads the state that it still has open.
    ///
    /// # Errors
    /// If there is no quorum, or the disk fails or is full.
    pub async fn read_state_now(&self) -> Result<CheckpointReader, String> {
        let offload = &self.inner().runtime.offload;
        let opened = match self.checkpoint_now().await {
            Ok(checkpoint) => CheckpointReader::open(offload, checkpoint).await.map_err(|error| error.to_string()),
            Err(error) => Err(error),
        };
        if opened.is_ok() || !self.inner().log.is_deleted() || self.fault().is_some() {
            return opened;
        }
        self.read_index().await.map_err(|error| error.to_string())?;
        CheckpointReader::of_engine(offload, self.state().open_engine()).await.map_err(|error| error.to_string())
    }
}
