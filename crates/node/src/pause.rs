//! The pause after a restore. If that restore was a mistake, its undo finds the same accounts, passwords and keys.
//!
//! No date decides about the pause. The active node measures it by its boot clock, and stores the elapsed time for its
//! successor. `crates/core/src/jobs/gate.rs` decides which work waits.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::Node;
use holdfast_backend::logical::Result;
use holdfast_base::records::codec::{self, Record};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::UnixTime;

pub const PAUSE_TIME: Duration = Duration::from_secs(15 * 60);

/// Time between two commits of the elapsed time. Each failover can prolong the pause by this much.
const STORE_INTERVAL: Duration = Duration::from_secs(10);

/// A pause that lasts.
pub struct Pause {
    /// The revision of the restored records.
    pub revision: u64,
    /// The date of the restore, which may be wrong.
    pub date: UnixTime,
    progress: PauseProgress,
}

/// A plain record. A restore needs to write none, because the record of its backup names an earlier restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct PauseProgress {
    /// The id of the restore's entry in the history.
    restore: String,
    elapsed: Duration,
}

impl Record for PauseProgress {
    const NAME: &'static str = "pause after a restore";
}

/// Measures the pause while this node is active in one term. It has the progress and the boot time at its start.
#[derive(Default)]
pub struct PauseTimer(Option<(PauseProgress, Duration)>);

fn key() -> Bytes {
    schema::key(Kind::History, b"pause")
}

impl Node {
    /// # Errors
    /// If a record cannot be read.
    pub async fn restore_pause(&self) -> Result<Option<Pause>> {
        let Some((history, revision)) = self.stored_history().await? else { return Ok(None) };
        let Some(restore) = history.last_restore() else { return Ok(None) };
        let stored = self.raft.state().get(&key()).await?;
        let stored: Option<PauseProgress> = stored.map(|found| codec::decode(&key(), &found.value)).transpose()?;
        let elapsed = stored.filter(|stored| stored.restore == restore.id).map(|stored| stored.elapsed);
        let progress = PauseProgress { restore: restore.id.clone(), elapsed: elapsed.unwrap_or_default() };
        Ok((progress.elapsed < PAUSE_TIME).then_some(Pause { revision, date: restore.time, progress }))
    }

    /// Background job: stores the time that has elapsed. Returns whether the pause still lasted before this call.
    ///
    /// # Errors
    /// If the commit fails.
    pub async fn advance_pause(&self, term: u64, timer: &mut PauseTimer) -> Result<bool> {
        // The transaction begins first, so that it fails after another restore.
        let mut txn = self.state.begin_job(&self.require_unsealed().await?, NamespaceId::ROOT, term);
        let Some(Pause { progress: stored, .. }) = self.restore_pause().await? else { return Ok(false) };
        let now = self.runtime.clock.boot();
        timer.0.take_if(|(first, _)| first.restore != stored.restore);
        let (first, began) = timer.0.get_or_insert_with(|| (stored.clone(), now));
        let elapsed = first.elapsed + now.saturating_sub(*began);
        if elapsed >= PAUSE_TIME.min(stored.elapsed + STORE_INTERVAL) {
            txn.raw_txn().put_plain(key(), codec::encode(&PauseProgress { elapsed, ..stored }));
            self.state.commit(txn).await?;
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        let progress = PauseProgress { restore: "r".into(), elapsed: Duration::from_secs(10) };
        codec::assert_stored_as(&progress, "0101720a00");
    }
}
