//! Intents: records of work in another service that a request has started, or that a mount requires.
//!
//! An intent is committed before the work starts, and the commit of the work's result deletes it. So if a node stops at
//! any point, either the result or the intent is stored. If it is the intent, the work is undone.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::lease::MountId;
use crate::mounts::Mounts;
use crate::mounts::engine_memory::run_with_timeout;
use crate::mounts::table::Mount;
use crate::mounts::view::MountView;
use crate::state::UnsealedKeys;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::{ExternalIntent, MountTxn, RecordWrite};
use holdfast_base::limits;
use holdfast_base::records::codec::{self, Record};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::delay::hold_point;
use holdfast_base::runtime::failpoint::{mark, mark_if, plant};
use holdfast_base::sync::Mutex;
use holdfast_raft::barrier::BarrierTxn;

/// Wait between the first two attempts to undo an intent. Each further wait is twice as long.
const FIRST_WAIT: Duration = Duration::from_secs(1);

/// Maximum wait between two attempts.
const LONGEST_WAIT: Duration = Duration::from_secs(300);

/// Wait between two runs of a convergent intent while an earlier attempt may still take effect.
const REPAIR_INTERVAL: Duration = Duration::from_secs(5);

/// Maximum wait after a failure of a convergent intent. Until it succeeds, clients may get a password that does not work.
const LONGEST_REPAIR_WAIT: Duration = Duration::from_secs(15);

/// Record of the type `Kind::Intent`: work that a backend starts in another service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredIntent {
    /// Data of the backend about the work, as JSON.
    pub intent: Vec<u8>,
    /// Time until which the work in the other service may still take effect; zero if it has not started.
    pub late_until: UnixTime,
    /// Whether the intent is being undone. Its result can then no longer be committed.
    pub given_up: bool,
}

impl Record for StoredIntent {
    const NAME: &'static str = "intent";
}

/// Intents that this node is working on, or has failed to undo.
#[derive(Default)]
pub struct IntentTracker {
    /// State of each intent, by storage key.
    attempts: Mutex<BTreeMap<Bytes, IntentState>>,
    /// The results of [`IntentTracker::settles_at`].
    settle_times: Mutex<BTreeMap<Bytes, Duration>>,
    /// The key of the convergent intent that runs at short intervals, by the hash of its mount and its data. A client that
    /// retries leaves many equal intents, and one does the work of all.
    repairers: Mutex<BTreeMap<[u8; 32], Bytes>>,
}

/// State of an intent on this node.
pub(crate) enum IntentState {
    /// A request is carrying out the intent, or undoing it.
    InFlight,
    /// No attempt to undo the intent until `until` (boot time), after this number of failures.
    Backoff { failures: u32, until: Duration },
}

impl IntentTracker {
    /// Returns the intents among `keys` that must be undone now, by mount. Deletes the state of all intents that are
    /// not in `keys`.
    pub fn due_by_mount(&self, keys: &BTreeSet<Bytes>, now: Duration) -> BTreeMap<MountId, Vec<Bytes>> {
        self.settle_times.lock().retain(|key, _| keys.contains(key));
        self.repairers.lock().retain(|_, key| keys.contains(&*key));
        self.attempts.lock().retain(|key, attempt| matches!(attempt, IntentState::InFlight) || keys.contains(key));
        self.due_among(keys, now)
    }

    /// Does the same as [`IntentTracker::due_by_mount`] for a part of the stored intents, and deletes nothing.
    pub fn due_among(&self, keys: &BTreeSet<Bytes>, now: Duration) -> BTreeMap<MountId, Vec<Bytes>> {
        let intents = self.attempts.lock();
        let mut due: BTreeMap<MountId, Vec<Bytes>> = BTreeMap::new();
        for key in keys {
            let is_due = match intents.get(key) {
                None => true,
                Some(IntentState::InFlight) => {
                    mark("rollback-meets-running-intent");
                    false
                }
                Some(IntentState::Backoff { until, .. }) => *until <= now,
            };
            if let Some(mount) = parse_mount_id(key).filter(|_| is_due) {
                due.entry(mount).or_default().push(key.clone());
            }
        }
        // Intents with short waits must not starve the others.
        for keys in due.values_mut() {
            keys.sort_by_key(|key| match intents.get(key) {
                Some(IntentState::Backoff { until, .. }) => *until,
                _ => Duration::ZERO,
            });
        }
        due
    }

    pub(crate) fn set_backoff(&self, key: &Bytes, failures: u32, until: Duration) {
        let mut intents = self.attempts.lock();
        intents.insert(key.clone(), IntentState::Backoff { failures, until });
    }

    /// Returns the boot time after which the intent's work can no longer take effect. It counts from this node's first
    /// attempt to undo the work, because the stored time comes from a clock that may differ.
    fn settles_at(&self, key: &Bytes, now: Duration) -> Duration {
        *self.settle_times.lock().entry(key.clone()).or_insert(now + limits::OUTSIDE_EFFECT)
    }

    /// Lets a convergent intent run at short intervals, unless an equal one that settles later does.
    fn nominate_repairer(&self, key: &Bytes, mount: &MountId, intent: &[u8]) {
        let hash: [u8; 32] = Sha256::new().chain_update(mount).chain_update(intent).finalize().into();
        let (settle_times, mut repairers) = (self.settle_times.lock(), self.repairers.lock());
        if repairers.get(&hash).is_none_or(|other| settle_times.get(other) < settle_times.get(key)) {
            repairers.insert(hash, key.clone());
        }
    }

    fn is_in_flight(&self, prefix: &Bytes) -> bool {
        let attempts = self.attempts.lock();
        let mut own = attempts.range(prefix.clone()..).take_while(|(key, _)| key.starts_with(prefix));
        own.any(|(_, state)| matches!(state, IntentState::InFlight))
    }

    fn is_repairer(&self, key: &Bytes) -> bool {
        self.repairers.lock().values().any(|repairer| repairer == key)
    }

    pub fn record_failure(&self, key: &Bytes, now: Duration) {
        let failures = match self.attempts.lock().get(key) {
            Some(IntentState::Backoff { failures, .. }) => failures + 1,
            _ => 1,
        };
        let longest = if self.is_repairer(key) { LONGEST_REPAIR_WAIT } else { LONGEST_WAIT };
        let wait = FIRST_WAIT.saturating_mul(1 << failures.min(16)).min(longest);
        self.set_backoff(key, failures, now + wait);
    }
}

/// Marks an intent as under way until this value is dropped, however its request ends.
pub struct IntentGuard<'a>(&'a IntentTracker, Bytes);

impl<'a> IntentGuard<'a> {
    pub fn new(intents: &'a IntentTracker, key: Bytes) -> IntentGuard<'a> {
        intents.attempts.lock().insert(key.clone(), IntentState::InFlight);
        IntentGuard(intents, key)
    }
}

impl Drop for IntentGuard<'_> {
    fn drop(&mut self) {
        let mut intents = self.0.attempts.lock();
        if matches!(intents.get(&self.1), Some(IntentState::InFlight)) {
            intents.remove(&self.1);
        }
    }
}

pub(crate) async fn read_intent(txn: &mut BarrierTxn, key: &Bytes) -> Result<Option<StoredIntent>> {
    let stored = txn.get(key).await?;
    Ok(stored.map(|stored| codec::decode(key, &stored)).transpose()?)
}

pub fn encode(intent: &ExternalIntent) -> Result<Vec<u8>> {
    serde_json::to_vec(&intent.0).map_err(|error| Error::Internal(error.to_string()))
}

/// Returns the mount in the key of an intent.
pub(crate) fn parse_mount_id(key: &[u8]) -> Option<MountId> {
    key.get(1..17)?.try_into().ok()
}

pub fn apply_writes(txn: &mut BarrierTxn, mount: &Mount, writes: &[RecordWrite]) {
    let mut view = MountView::new(txn, mount.namespace, &mount.uuid);
    for RecordWrite { key, value } in writes {
        match value {
            Some(value) => view.put(key, value),
            None => view.delete(key),
        }
    }
}

/// Reduces the reads of an intent's work to the conditions of its result. A checked result must not overwrite a newer
/// record. If it writes nothing, the work must have sent the newest value.
pub fn retain_conditions(reads: &mut BarrierTxn, is_checked: bool, writes: &[RecordWrite]) {
    let is_written = |key: &[u8]| writes.iter().any(|write| key.ends_with(write.key.as_bytes()));
    reads.raw_txn().retain_reads(|key| is_checked && (writes.is_empty() || is_written(key)));
}

impl Mounts {
    pub fn new_intent_key(&self, mount: &MountId) -> Bytes {
        let id: [u8; 16] = self.runtime.entropy.bytes();
        schema::key(Kind::Intent, &[mount.as_slice(), &id].concat())
    }

    /// Undoes an intent of any node. If `term` is given, the commits are valid only in that term. `is_over` means that
    /// the work can no longer take effect.
    pub async fn undo_intent(
        &self,
        unsealed: &UnsealedKeys,
        term: Option<u64>,
        key: &Bytes,
        is_over: bool,
    ) -> Result<()> {
        let begin = || match term {
            Some(term) => self.state.begin_job(unsealed, NamespaceId::ROOT, term),
            None => self.state.begin_in(unsealed, NamespaceId::ROOT),
        };
        let mut txn = begin();
        let Some(stored) = read_intent(&mut txn, key).await? else { return Ok(()) };
        let intent: Value =
            serde_json::from_slice(&stored.intent).map_err(|error| Error::Internal(error.to_string()))?;
        let uuid = parse_mount_id(key).ok_or_else(|| Error::Internal("the key of an intent is malformed".into()))?;
        let mount = self.mount_by_uuid(unsealed, &uuid).await?;
        let backend = mount.as_ref().and_then(|mount| self.backend(mount));
        let is_convergent = backend.is_some_and(|backend| backend.accounts().is_convergent(&intent));
        // Scheduled work starts here. If this attempt does not finish, the next one must know that it may be late.
        let late_until = match is_convergent && stored.late_until == UnixTime(0) {
            true => self.runtime.clock.now().plus(limits::OUTSIDE_EFFECT),
            false => stored.late_until,
        };
        // The first step prevents that another request commits the result.
        if !stored.given_up || late_until != stored.late_until {
            txn.put_record(key.clone(), &StoredIntent { given_up: true, late_until, ..stored.clone() });
            self.state.commit(txn).await?;
        }
        hold_point("intent-given-up").await;
        let mut txn = begin();
        if mark_if("intent-undone-twice", read_intent(&mut txn, key).await?.is_none()) {
            return Ok(());
        }
        let began = self.runtime.clock.boot();
        let may_be_late = !is_over && stored.late_until != UnixTime(0);
        let repeat_at = may_be_late.then(|| self.intents.settles_at(key, began)).filter(|at| *at > began);
        if is_convergent {
            self.intents.nominate_repairer(key, &uuid, &stored.intent);
        }
        match mount {
            Some(mount) => {
                let (backend, kept, mut reads) = self.open_external_work(unsealed, &mount).await?;
                let mut view = MountView::new(&mut reads, mount.namespace, &mount.uuid).with_confirmation(&self.state);
                let undo = backend.accounts().undo(&intent, self.external_context(&mount, &mut view, &kept));
                let undone = run_with_timeout(&mount, kept.answer_memory().scope(undo)).await;
                if is_convergent && matches!(undone, Err(Error::Unknown(_))) {
                    // This attempt may take effect late too, so the next one starts the wait again.
                    self.intents.settle_times.lock().remove(key);
                }
                let undone = undone?;
                // Unlike a request's work, this can be repeated. So it never overwrites a record that has changed meanwhile.
                let is_checked = is_convergent || !undone.is_empty();
                plant!("undo-overwrites-newer-record", let is_checked = is_convergent);
                retain_conditions(&mut reads, is_checked, &undone);
                txn.raw_txn().expect_reads_of(reads.raw_txn());
                apply_writes(&mut txn, &mount, &undone);
            }
            None => tracing::warn!("cannot undo a change in another service: its mount was deleted"),
        }
        if repeat_at.is_none() {
            txn.delete(key.clone());
        }
        if !txn.is_read_only() {
            self.state.commit(txn).await?;
        }
        if let Some(at) = repeat_at {
            // If the clocks agree, an attempt at the stored time already finds every late change.
            let late = stored.late_until.since(self.runtime.clock.now());
            let at = if late.is_zero() { at } else { at.min(self.runtime.clock.boot() + late) };
            let at =
                if self.intents.is_repairer(key) { at.min(self.runtime.clock.boot() + REPAIR_INTERVAL) } else { at };
            self.intents.set_backoff(key, 0, at);
        }
        Ok(())
    }

    /// Returns whether a mount has intents, or a request that is about to store one.
    pub async fn has_intents(&self, mount: &MountId) -> Result<bool> {
        let from = schema::key(Kind::Intent, mount);
        // Before the stored ones, because a request stores its intent and then drops its guard.
        let is_under_way = self.intents.is_in_flight(&from);
        Ok(is_under_way || !self.state.replicated().keys(&from, &schema::prefix_end(&from), 1).await?.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{SharedState, testing};
    use holdfast_backend::token::ttl::TtlBounds;
    use holdfast_base::telemetry::Metrics;

    #[test]
    fn golden_bytes() {
        let late_until = UnixTime(1_700_000_000_000_000_000);
        let intent = StoredIntent { intent: b"{}".to_vec(), late_until, given_up: true };
        codec::assert_stored_as(&intent, "01027b7d8080d0e2c6bfce972f01");
    }

    #[test]
    fn an_intent_rests_longer_after_each_failure() {
        let (intents, key) = (IntentTracker::default(), schema::key(Kind::Intent, &[7; 32]));
        let keys = BTreeSet::from([key.clone()]);
        let is_due = |now: u64| !intents.due_by_mount(&keys, Duration::from_secs(now)).is_empty();
        assert!(is_due(0));
        let under_way = IntentGuard::new(&intents, key.clone());
        assert!(!is_due(0));
        drop(under_way);
        assert!(is_due(0));
        for (failed, next) in [(10, 12), (12, 16), (16, 24)] {
            intents.record_failure(&key, Duration::from_secs(failed));
            assert!(!is_due(next - 1) && is_due(next), "{failed}");
        }
        assert!(intents.due_by_mount(&BTreeSet::new(), Duration::ZERO).is_empty());
        assert!(intents.attempts.lock().is_empty(), "the state of a deleted intent is deleted");
    }

    #[test]
    fn only_the_last_of_equal_convergent_intents_has_short_waits() {
        let (intents, mount) = (IntentTracker::default(), [7; 16]);
        let keys = [1, 2, 3].map(|id| schema::key(Kind::Intent, &[mount, [id; 16]].concat()));
        for (key, data, second) in [(&keys[0], b"a", 0), (&keys[1], b"a", 1), (&keys[2], b"b", 0), (&keys[0], b"a", 2)]
        {
            intents.settles_at(key, Duration::from_secs(second));
            intents.nominate_repairer(key, &mount, data);
        }
        for key in keys.iter().cycle().take(30) {
            intents.record_failure(key, Duration::ZERO);
        }
        let due = intents.due_by_mount(&BTreeSet::from(keys.clone()), LONGEST_REPAIR_WAIT);
        assert_eq!(due[&mount], keys[1..].to_vec());
    }

    #[tokio::test]
    async fn an_undone_intent_is_kept_only_while_its_work_may_take_effect() {
        let (runtime, raft) = testing::single_node().await;
        let (unsealed, clock) = (testing::new_unsealed_keys(&runtime), &runtime.clock);
        let state = SharedState::new(runtime.clone(), raft.clone(), Metrics::new(clock.clone()));
        let (day, longest) = (Duration::from_secs(24 * 3600), limits::OUTSIDE_EFFECT);
        let mounts = Mounts::new(runtime.clone(), state.clone(), TtlBounds { default: day, max: day });
        // The work of the first intent has not started. The last two are from nodes whose clocks were ahead and behind.
        let (now, behind) = (clock.now(), UnixTime(1));
        let cases = [
            (UnixTime(0), None),
            (now.plus(longest / 2), Some(longest / 2)),
            (now.plus(day), Some(longest)),
            (behind, Some(longest)),
        ];
        for (late, wait) in cases {
            let (key, started) = (mounts.new_intent_key(&[7; 16]), clock.boot());
            let intent = StoredIntent { intent: b"{}".to_vec(), late_until: late, given_up: false };
            let mut txn = state.begin_in(&unsealed, NamespaceId::ROOT);
            txn.put_record(key.clone(), &intent);
            state.commit(txn).await.unwrap();
            mounts.undo_intent(&unsealed, None, &key, false).await.unwrap();
            let stored = read_intent(&mut state.begin_in(&unsealed, NamespaceId::ROOT), &key).await.unwrap();
            assert_eq!(stored.is_some(), wait.is_some(), "{late:?}");
            if let Some(wait) = wait {
                let is_due = |now| !mounts.intents.due_by_mount(&BTreeSet::from([key.clone()]), now).is_empty();
                let margin = Duration::from_secs(10);
                assert!(!is_due(started + wait - margin) && is_due(clock.boot() + wait + margin), "{late:?}");
            }
            if wait.is_some() {
                mounts.intents.record_failure(&key, clock.boot());
                mounts.undo_intent(&unsealed, None, &key, false).await.unwrap();
                let stored = read_intent(&mut state.begin_in(&unsealed, NamespaceId::ROOT), &key).await.unwrap();
                assert!(stored.is_some(), "a retry does not shorten the wait: {late:?}");
                // The wait ends.
                mounts.intents.settle_times.lock().insert(key.clone(), clock.boot());
                mounts.undo_intent(&unsealed, None, &key, false).await.unwrap();
                assert_eq!(
                    read_intent(&mut state.begin_in(&unsealed, NamespaceId::ROOT), &key).await.unwrap(),
                    None,
                    "it waits only once"
                );
            }
        }
        raft.stop().await;
    }
}
