//! Decides how much of the log is kept. A checkpoint replaces the entries before it, but a member that lacks a
//! removed entry needs a whole snapshot. If more of the log were removed while that snapshot is sent and installed,
//! the member would need another one, without end. So the leader keeps the entries that reachable members lack, as
//! far as the disk has room, and every node keeps a little more than it must. A member of a primary does the same for
//! the secondaries that follow it.

use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;

use crate::Raft;
use crate::log::Log;

/// A member that was reachable within this time is receiving missing entries, or will soon.
const HERE: Duration = Duration::from_secs(60);

/// A member that was unreachable for less than this time, because of a restart or a short network failure, gets the
/// missing entries instead of a snapshot.
const SOON_BACK: Duration = Duration::from_secs(600);

/// A secondary that has asked this node within this time is following or copying.
const SECONDARY_HERE: Duration = Duration::from_secs(5);

/// Maximum number of entries that are kept: each takes 24 bytes of memory.
const ENTRIES_MAX: u64 = 4_000_000;

/// Time for which the file of a restored snapshot is kept. A slow member may still be fetching it, and could never
/// start again without it.
const RESTORED_FOR: Duration = Duration::from_secs(3600);

/// Least time between two checkpoints that a nearly full disk causes.
const RECLAIM_INTERVAL: Duration = Duration::from_secs(10);

/// Interval of the checks.
const PAUSE: Duration = Duration::from_secs(1);

/// The entries that one member needs.
#[derive(Clone, Copy, Debug)]
struct RetentionNeed {
    /// The member needs all entries after this index.
    after: u64,
    /// If the entries take more bytes than this, the member gets a snapshot instead.
    bytes_max: u64,
}

impl Raft {
    /// Takes a checkpoint when the log since the last one exceeds its limit, and removes entries that no member
    /// needs. Runs until the node stops.
    pub async fn compact_log(self) {
        let limit = self.inner().options.checkpoint_log_bytes;
        let mut end = u64::MAX;
        // An entry of the log may still refer to a staged file, of a restore in this process or before this start.
        let (mut epoch, mut sweep_at) = (self.state().epoch(), self.log_end().map(|end| end.index));
        let boot = || self.inner().runtime.clock.boot();
        let (mut restored, mut reclaimed) = (boot(), boot());
        loop {
            tokio::time::sleep(PAUSE).await;
            let past = std::mem::replace(&mut end, self.log_end().map_or(0, |end| end.index));
            self.inner().past_end.store(past, Ordering::Relaxed);
            if self.fault().is_some() {
                continue;
            }
            // Deletions are small entries, so they would never cause a checkpoint, and would free nothing.
            let reclaims = !self.inner().log.has_space()
                && self.inner().log.has_reserve()
                && boot().saturating_sub(reclaimed) >= RECLAIM_INTERVAL;
            if reclaims && self.inner().state.bytes_since_checkpoint() > 0 {
                reclaimed = boot();
                self.state().request_compaction();
                let _ = self.inner().openraft.trigger().snapshot().await;
            } else if self.inner().state.bytes_since_checkpoint() > limit {
                let _ = self.inner().openraft.trigger().snapshot().await;
            }
            self.purge_log(limit).await;
            if std::mem::replace(&mut epoch, self.state().epoch()) != epoch {
                (sweep_at, restored) = (Some(self.state().applied()), boot());
            }
            // The files are removed earlier if the space is needed.
            let is_over = boot().saturating_sub(restored) >= RESTORED_FOR || !self.inner().log.has_space();
            if is_over
                && sweep_at.is_some_and(|index| self.purged_index() >= Some(index))
                && let Ok(_nobody_restores) = self.inner().locks.restoring.try_lock()
            {
                crate::staged::remove_staged_files(self.disk(), self.data_dir()).await;
                sweep_at = None;
            }
        }
    }

    fn purged_index(&self) -> Option<u64> {
        let metrics = self.inner().openraft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.purged.as_ref().map(|id| id.index)
    }

    async fn purge_log(&self, limit: u64) {
        let (purged, snapshot) = {
            let metrics = self.inner().openraft.metrics();
            let metrics = metrics.borrow_watched();
            let index = |id: &Option<crate::types::LogId>| id.as_ref().map(|id| id.index);
            (index(&metrics.purged), index(&metrics.snapshot))
        };
        let Some(snapshot) = snapshot.filter(|snapshot| Some(*snapshot) > purged) else { return };
        let log = &self.inner().log;
        let mut needs = vec![RetentionNeed { after: log.index_before_tail(limit / 2), bytes_max: u64::MAX }];
        let (runtime, leads) = (&self.inner().runtime, self.is_leader());
        let secondaries = self.inner().followers.recent_positions(runtime.clock.boot(), SOON_BACK);
        if leads || !secondaries.is_empty() {
            let room = runtime.disk.free_space(&self.inner().options.data_dir).await.unwrap_or(0) / 4;
            if leads {
                needs.extend(self.retention_needs(purged.unwrap_or(0), limit, room));
            }
            let for_absent = room.min(runtime.limits.replication_log_bytes);
            needs.extend(secondaries.into_iter().map(|(after, silence)| RetentionNeed {
                after,
                bytes_max: if silence < SECONDARY_HERE { room.max(limit) } else { for_absent },
            }));
        }
        let upto = purge_point(snapshot, &needs, log);
        if Some(upto) > purged {
            self.state().prune_no_ops(upto);
            let _ = self.inner().openraft.trigger().purge_log(upto).await;
        }
    }

    fn retention_needs(&self, purged: u64, limit: u64, room: u64) -> Vec<RetentionNeed> {
        let transport = self.transport();
        let matched = {
            let metrics = self.inner().openraft.metrics();
            let metrics = metrics.borrow_watched();
            metrics.replication.clone().unwrap_or_default()
        };
        let needs = transport.peers().into_iter().filter_map(|peer| {
            let matched = matched.get(&peer.incarnation)?.as_ref().map(|id| id.index);
            // `sent_snapshot_index` is the index that the member will have after it has installed the snapshot that is being sent.
            // The position of a member that has not answered yet is unknown.
            let after = matched.max(transport.sent_snapshot_index(peer.incarnation)).unwrap_or(purged);
            let bytes_max = match () {
                () if peer.connected || peer.is_recent(HERE) => room.max(limit),
                () if peer.is_recent(SOON_BACK) => (limit * 2).min(room),
                () => 0,
            };
            Some(RetentionNeed { after, bytes_max })
        });
        needs.collect()
    }
}

/// Returns the index up to which the log may be removed, with a checkpoint at `snapshot`.
fn purge_point(snapshot: u64, needs: &[RetentionNeed], log: &impl LogSizes) -> u64 {
    let kept = needs.iter().filter(|need| {
        let (entries, bytes) = log.size_after(need.after);
        entries <= ENTRIES_MAX && bytes <= need.bytes_max
    });
    kept.map(|need| need.after).fold(snapshot, u64::min)
}

/// The sizes of a log that the decision needs.
trait LogSizes {
    /// Returns the number and bytes of the entries after `index`.
    fn size_after(&self, index: u64) -> (u64, u64);
}

impl LogSizes for Log {
    fn size_after(&self, index: u64) -> (u64, u64) {
        Log::size_after(self, index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{cluster, wait_until};

    /// A log of entries of 10 bytes each, up to this index.
    struct UniformLog(u64);

    impl LogSizes for UniformLog {
        fn size_after(&self, index: u64) -> (u64, u64) {
            let entries = self.0.saturating_sub(index);
            (entries, entries * 10)
        }
    }

    #[test]
    fn entries_that_a_member_needs_stay_while_there_is_room() {
        let need = |after, bytes_max| RetentionNeed { after, bytes_max };
        let purged = |needs: &[RetentionNeed]| purge_point(1000, needs, &UniformLog(1200));
        assert_eq!(purged(&[]), 1000);
        assert_eq!(purged(&[need(1100, 5000)]), 1000, "entries after the checkpoint always stay");
        assert_eq!(purged(&[need(900, 5000), need(950, 5000)]), 900);
        assert_eq!(purged(&[need(100, 5000), need(950, 5000)]), 950, "a member that lacks too much gets a snapshot");
        assert_eq!(
            purge_point(9_000_000, &[need(1, u64::MAX)], &UniformLog(9_000_001)),
            9_000_000,
            "memory is bounded too"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn the_longer_a_member_is_away_the_less_is_kept_for_it() {
        let [a, b] = cluster().await;
        a.raft.demote(b.id()).await.unwrap();
        let (limit, room) = (100, 5000);
        let kept = || a.raft.retention_needs(0, limit, room).iter().map(|need| need.bytes_max).collect::<Vec<_>>();
        assert_eq!(kept(), [room]);
        b.raft.stop().await;
        wait_until("the connections are closed", || a.raft.transport().peers().iter().all(|peer| !peer.connected))
            .await;
        assert_eq!(kept(), [room]);
        tokio::time::advance(HERE + PAUSE).await;
        assert_eq!(kept(), [2 * limit]);
        tokio::time::advance(SOON_BACK).await;
        assert_eq!(kept(), [0]);
    }
}
