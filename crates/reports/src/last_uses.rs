//! The day on which each object was last used. The active node collects the notes of all members, and writes an object's record
//! at most once a day. It also knows since when no note was lost.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};

use crate::Reports;
use crate::outbox::{FIRST_RUN, Page, PageId, Poll};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::codec::{self, Record};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, LAST_USES};
use holdfast_base::runtime::UnixTime;
use holdfast_core::Core;
use holdfast_core::request::uses::{Day, KEY_BYTES_MAX, ObjectId, Use, day_of};
use holdfast_kv::{kv1, kv2};
use holdfast_node::state::{UnsealedKeys, settings};
use holdfast_raft::transport::MessageKind;
use holdfast_raft::types::Incarnation;

/// Nodes of earlier versions note nothing.
pub(crate) const CLUSTER_VERSION: u32 = 8;

/// Older records are deleted. No report asks for a longer period.
pub(crate) const KEPT_DAYS: Day = 400;

/// A record stays this long even without its object. A request notes a use before its commit, and only once a day, also if it
/// creates the object again.
const DAYS_WITHOUT_OBJECT: Day = 1;

const PAUSE: Duration = Duration::from_secs(60);
const POLL_DEADLINE: Duration = Duration::from_secs(3);

/// The longest time for which a report waits for a round.
const PATIENCE: Duration = Duration::from_secs(20);

/// Size of a note in a log entry, with a margin.
const NOTE_BYTES: usize = 256 + KEY_BYTES_MAX;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct LastUse(Use);

impl Record for LastUse {
    const NAME: &'static str = "day of a last use";

    fn required_version(&self) -> u32 {
        CLUSTER_VERSION
    }
}

/// The time since which all uses are known, as long as the other fields describe the cluster.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Coverage {
    since: UnixTime,
    cluster_id: String,
    epoch: u64,
    /// The run of each member.
    runs: BTreeMap<Incarnation, u64>,
}

impl Record for Coverage {
    const NAME: &'static str = "time since which uses are counted";

    fn required_version(&self) -> u32 {
        CLUSTER_VERSION
    }
}

/// The result of a round: the time since which all uses are stored, or the reason why some may be missing.
pub(crate) type Counted = std::result::Result<UnixTime, String>;

/// Lets a report start a round, and wait for it.
#[derive(Default)]
pub(crate) struct Rounds {
    wanted: Notify,
    begun: AtomicU64,
    ended: watch::Sender<Option<(u64, Counted)>>,
}

/// Stores all uses that any member has served so far.
pub(crate) async fn collect_now(core: &Core) -> Counted {
    let rounds = &core.feature::<Reports>().rounds;
    let (earlier, mut ended) = (rounds.begun.load(Ordering::SeqCst), rounds.ended.subscribe());
    rounds.wanted.notify_one();
    let round = ended.wait_for(|ended| ended.as_ref().is_some_and(|(number, _)| *number > earlier));
    let round = tokio::time::timeout(PATIENCE, round).await.ok().and_then(|round| round.ok()?.clone());
    round.map_or_else(|| Err("the uses could not be collected in time".into()), |(_, counted)| counted)
}

fn key(object: ObjectId) -> Bytes {
    settings::key(&format!("{LAST_USES}{}", hex::encode(object.0)))
}

/// Returns the day of each object's last use, if one is stored.
pub(crate) async fn read(core: &Core, unsealed: &UnsealedKeys, objects: &[ObjectId]) -> Result<Vec<Option<Day>>> {
    let mut txn = core.state.begin_in(unsealed, NamespaceId::ROOT);
    let (keys, mut days) = (Vec::from_iter(objects.iter().copied().map(key)), Vec::new());
    txn.prefetch(keys.clone()).await?;
    for key in keys {
        days.push(
            txn.get(&key).await?.map(|stored| codec::decode::<LastUse>(&key, &stored)).transpose()?.map(|it| it.0.day),
        );
    }
    Ok(days)
}

/// Never returns.
pub(crate) async fn collect_periodically(core: &Core, term: u64) {
    let rounds = &core.feature::<Reports>().rounds;
    let mut collector = Collector { core, term, stored: BTreeMap::new(), sweep_day: 0, unswept: None };
    loop {
        let _ = tokio::time::timeout(PAUSE, rounds.wanted.notified()).await;
        let number = rounds.begun.fetch_add(1, Ordering::SeqCst) + 1;
        let counted = holdfast_raft::in_scope!("last_uses", collector.run_round()).await.unwrap_or_else(|error| {
            tracing::debug!(%error, "collection of the last uses failed, will retry");
            Err(format!("the uses could not be collected: {error}"))
        });
        rounds.ended.send_replace(Some((number, counted)));
    }
}

struct Collector<'a> {
    core: &'a Core,
    term: u64,
    stored: BTreeMap<Incarnation, PageId>,
    /// The day on which the last sweep began, and the key at which it continues.
    sweep_day: Day,
    unswept: Option<Vec<u8>>,
}

impl Collector<'_> {
    async fn run_round(&mut self) -> Result<Counted> {
        let core = self.core;
        if core.raft.cluster_version() < CLUSTER_VERSION {
            return Ok(Err("uses are counted when all nodes run this release".into()));
        }
        let unsealed = core.node.require_unsealed().await?;
        let mut txn = core.state.begin_job(&unsealed, NamespaceId::ROOT, self.term);
        let (epoch, cluster_id) = (txn.raw_txn().epoch(), unsealed.secrets.cluster.cluster_id.clone());
        let old: Option<Coverage> = settings::get(&mut txn, LAST_USES).await?;
        let valid = old.as_ref().filter(|old| old.epoch == epoch && old.cluster_id == cluster_id);
        let (mut runs, mut silent) = (BTreeMap::new(), Vec::new());
        for (incarnation, member) in core.raft.member_map() {
            let known = valid.and_then(|old| old.runs.get(&incarnation).copied());
            let run = self.drain(&unsealed, incarnation, epoch).await?;
            silent.extend(run.is_none().then_some(member.label));
            runs.insert(incarnation, run.or(known).unwrap_or(FIRST_RUN));
        }
        // A member that has left may have taken notes along.
        let is_unbroken = |old: &&Coverage| {
            old.runs.keys().all(|member| runs.contains_key(member))
                && runs.iter().all(|(member, run)| old.runs.get(member).unwrap_or(&FIRST_RUN) == run)
        };
        let since = valid.filter(is_unbroken).map_or_else(|| core.access.time.for_access(), |old| old.since);
        let new = Coverage { since, cluster_id, epoch, runs };
        if old.as_ref() != Some(&new) {
            settings::put(&mut txn, LAST_USES, &new);
        }
        core.state.commit(txn).await?;
        self.sweep(&unsealed).await?;
        Ok(if silent.is_empty() { Ok(since) } else { Err(format!("these nodes do not answer: {}", silent.join(", "))) })
    }

    fn page_size(&self) -> usize {
        self.core.runtime.limits.scan_page.min(self.core.raft.entry_bytes_max() / NOTE_BYTES).max(1)
    }

    /// Stores the notes of a member, and returns its run; `None` if it does not answer.
    async fn drain(&mut self, unsealed: &UnsealedKeys, member: Incarnation, epoch: u64) -> Result<Option<u64>> {
        let core = self.core;
        loop {
            let poll = Poll { stored: self.stored.get(&member).copied(), limit: self.page_size() };
            let Some(page) = ask(core, member, &poll).await else { return Ok(None) };
            let objects = Vec::from_iter(page.notes.iter().map(|(object, _)| *object));
            // Unlike other jobs, this one must not use the disk's reserve.
            let mut txn = core.state.begin_in(unsealed, NamespaceId::ROOT);
            txn.raw_txn().bind_to_term(self.term);
            txn.raw_txn().bind_to_epoch(epoch);
            for ((object, note), known) in page.notes.iter().zip(read(core, unsealed, &objects).await?) {
                if known < Some(note.day) {
                    txn.put_record(key(*object), &LastUse(note.clone()));
                }
            }
            core.state.commit(txn).await?;
            self.stored.insert(member, page.id);
            if page.is_last {
                return Ok(Some(page.run));
            }
        }
    }

    /// Checks each record once a day, and deletes the outdated ones and those of deleted objects.
    async fn sweep(&mut self, unsealed: &UnsealedKeys) -> Result<()> {
        let (core, prefix) = (self.core, settings::key(LAST_USES));
        let today = day_of(core.access.time.for_deletion());
        if self.sweep_day != today && self.unswept.is_none() {
            (self.sweep_day, self.unswept) = (today, Some(schema::key_after(&prefix)));
        }
        for _ in 0..core.runtime.limits.job_steps {
            let Some(from) = &self.unswept else { break };
            let mut txn = core.state.begin_job(unsealed, NamespaceId::ROOT, self.term);
            let records = txn.scan_untracked(from, &schema::prefix_end(&prefix), self.page_size()).await?;
            for (key, stored) in &records {
                let LastUse(Use { day, key: object }) = codec::decode(key, stored)?;
                let age = today.saturating_sub(day);
                if age > KEPT_DAYS || age > DAYS_WITHOUT_OBJECT && !exists(core, object).await? {
                    txn.delete(key.clone());
                }
            }
            core.state.commit(txn).await?;
            self.unswept = records.get(self.page_size() - 1).map(|(key, _)| schema::key_after(key));
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}

/// Returns whether the object with this [key](Use::key) exists. A key that was cut stands for all that begin with it.
async fn exists(core: &Core, key: Vec<u8>) -> Result<bool> {
    let end: fn(&[u8]) -> Vec<u8> = if key.len() < KEY_BYTES_MAX { schema::key_after } else { schema::prefix_end };
    // The upgrade of a KV mount moves its secrets, so their new place is read last.
    let upgraded = schema::split_data_key(&key)
        .and_then(|(_, path)| path.strip_prefix(kv1::DATA.as_bytes()))
        .map(|name| [schema::kind_prefix(&key), kv2::METADATA.as_bytes(), name].concat());
    for key in std::iter::once(key).chain(upgraded) {
        if !core.raft.state().keys(&key, &end(&key), 1).await?.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn ask(core: &Core, member: Incarnation, poll: &Poll) -> Option<Page> {
    if member == core.raft.identity().incarnation() {
        return Some(core.feature::<Reports>().outbox.next_page(core, poll).await);
    }
    let body = postcard::to_extend(poll, Vec::new()).ok()?;
    let answer = core.raft.transport().call(member, MessageKind::Uses, body.into(), POLL_DEADLINE).await.ok()?;
    codec::decode(b"", &answer).ok()
}

pub(crate) fn require_version(core: &Core) -> Result<()> {
    match core.raft.cluster_version() >= CLUSTER_VERSION {
        true => Ok(()),
        false => Err(Error::invalid(format!(
            "uses are not counted yet: {}",
            core.raft.upgrade_instructions(CLUSTER_VERSION)
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        codec::assert_stored_as(&LastUse(Use { day: 300, key: vec![7] }), "01ac020107");
        let coverage = Coverage { since: UnixTime(1), cluster_id: "c".into(), epoch: 3, runs: [(4, 5)].into() };
        assert_eq!(hex::encode(codec::encode(&coverage)), "0102016303010405");
    }
}
