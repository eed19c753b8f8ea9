//! Restore points. The log has no times, so the active node commits a record that connects an index with a time. Each
//! point replaces the record of the previous one; the log keeps them all, also across a failover.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::end_hint::EndHint;
use crate::Backups;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::codec::{self, Record};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::UnixTime;
use holdfast_core::Core;
use holdfast_raft::barrier::BarrierTxn;
use holdfast_raft::state::SetHash;

/// Key of the newest restore point: data of the root namespace, below a reserved mount UUID.
pub const KEY: &[u8] = b"\x80\0\0\0\0\0holdfast-pointsnewest";

/// A clock that is at most this far behind the previous point continues its times. A larger step begins a new timeline:
/// otherwise a clock that was once a year ahead would spoil the times of the next year.
const CLOCK_STEP_MAX: Duration = Duration::from_secs(60);

/// Number of commits that try to store a point.
const COMMIT_ATTEMPTS: u32 = 3;

/// The state after the entry at `index`. It has no write that began after `time`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RestorePoint {
    pub(super) term: u64,
    pub(super) index: u64,
    /// Hash of the shared records.
    pub(super) content: SetHash,
    pub(super) time: UnixTime,
    /// Time of the previous point. It reveals another history that has the same terms and indexes.
    pub(super) previous: Option<UnixTime>,
}

impl Record for RestorePoint {
    const NAME: &'static str = "restore point";
}

/// Reports new writes again if a point fails or is cancelled.
struct RetryGuard<'a>(Option<&'a AtomicBool>);

impl Drop for RetryGuard<'_> {
    fn drop(&mut self) {
        if let Some(has_new_writes) = self.0 {
            has_new_writes.store(true, Ordering::Release);
        }
    }
}

impl RestorePoint {
    /// Commits a point that includes all writes that this node has applied.
    pub(super) async fn commit(core: &Core, term: u64) -> Result<RestorePoint> {
        let _only_point = Backups::of(core).log_archive.point_lock.lock().await;
        for _ in 1..COMMIT_ATTEMPTS {
            match RestorePoint::commit_once(core, term).await {
                Err(Error::Conflict | Error::Unknown(_)) => {}
                result => return result,
            }
        }
        RestorePoint::commit_once(core, term).await
    }

    async fn commit_once(core: &Core, term: u64) -> Result<RestorePoint> {
        let unsealed = core.node.require_unsealed().await?;
        let mut txn = core.state.begin_job(&unsealed, NamespaceId::ROOT, term);
        let previous = RestorePoint::read(&mut txn).await?.map(|point| point.time);
        EndHint::update(core, &mut txn).await?;
        let mut guard = RetryGuard(Some(&Backups::of(core).log_archive.has_new_writes));
        Backups::of(core).log_archive.has_new_writes.swap(false, Ordering::AcqRel);
        // `apply` reports a write before readers see it.
        let state = core.raft.state();
        state.wait_applied(state.observed_index()).await?;
        let site = state.site();
        let applied = site.applied.ok_or(Error::Standby)?;
        // The clock is read after the state.
        let now = core.runtime.clock.now();
        let (term, index, time) = (applied.leader_id.term, applied.index, next_time(previous, now));
        let point = RestorePoint { term, index, content: site.content, time, previous };
        txn.put_record(Bytes::from_static(KEY), &point);
        *Backups::of(core).log_archive.last_attempt.lock() = time;
        core.state.commit(txn).await?;
        guard.0.take();
        Ok(point)
    }

    /// Returns the newest point that this node has applied.
    pub(super) async fn newest(core: &Core) -> Result<Option<RestorePoint>> {
        let unsealed = core.node.require_unsealed().await?;
        RestorePoint::read(&mut core.state.begin_in(&unsealed, NamespaceId::ROOT)).await
    }

    /// Ends the timeline when the archive is turned on or off: the time in between has no points.
    pub(crate) fn end_timeline(txn: &mut BarrierTxn) {
        txn.delete(Bytes::from_static(KEY));
    }

    async fn read(txn: &mut BarrierTxn) -> Result<Option<RestorePoint>> {
        Ok(txn.get(KEY).await?.map(|bytes| codec::decode::<RestorePoint>(KEY, &bytes)).transpose()?)
    }
}

fn next_time(previous: Option<UnixTime>, now: UnixTime) -> UnixTime {
    let previous = previous.filter(|previous| previous.since(now) <= CLOCK_STEP_MAX);
    previous.map_or(now, |previous| now.max(previous.plus(Duration::from_nanos(1))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_base::records::schema;

    #[test]
    fn golden_bytes() {
        let (time, previous) = (UnixTime(4), Some(UnixTime(3)));
        let point = RestorePoint { term: 1, index: 2, content: SetHash::default(), time, previous };
        codec::assert_stored_as(&point, "01010200000000080106");
        assert_eq!(schema::kind_prefix(KEY), schema::mount_prefix(schema::NAMESPACE_ROOT, b"\0holdfast-points"));
    }

    #[test]
    fn times_fall_only_after_a_large_step_of_the_clock() {
        let second = |count: i64| UnixTime(count * 1_000_000_000);
        assert_eq!(next_time(Some(second(100)), second(101)), second(101));
        assert_eq!(next_time(Some(second(100)), second(40)), UnixTime(second(100).0 + 1));
        assert_eq!(next_time(Some(second(100)), second(39)), second(39));
    }
}
