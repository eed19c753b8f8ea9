//! Turns a primary's log into steps. Any member can do that without evaluating a command again, because `apply` has
//! noted the commands that had no effect.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use bytes::Bytes;
use openraft::EntryPayload;
use serde::{Deserialize, Serialize};

use crate::Raft;
use crate::command::{CommandBody, Write};
use crate::sites::{HashedPosition, Position, ReplicatedStep, is_replicated};
use crate::state::SetHash;
use crate::state::site::CommandId;
use crate::types::Entry;
use holdfast_base::records::schema;
use holdfast_base::runtime::failpoint::{mark, mark_if, plant};
use holdfast_base::sync::Mutex;

/// Maximum number of deletions by prefix in one answer: the secondary carries them out in one commit.
const DELETIONS_MAX: usize = 8;

/// The effects of a primary's entries up to a position.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepBatch {
    pub steps: Vec<ReplicatedStep>,
    pub upto: Position,
    /// Hash of the shared records at `upto`, if that is the head of the log.
    pub content: Option<SetHash>,
    /// The records of the seal, if the last entry has changed it.
    pub seal: Vec<(Bytes, Bytes)>,
}

impl StepBatch {
    /// Returns the steps of the entries that follow `after`, or of the first ones. `voids` are the commands without
    /// effect.
    pub(crate) fn from_entries(after: Position, entries: &[Entry], voids: &BTreeSet<CommandId>) -> StepBatch {
        let mut found = StepBatch { steps: Vec::new(), upto: after, content: None, seal: Vec::new() };
        plant!("ships-void-entries", let voids = &BTreeSet::new());
        let mut deletions = 0;
        for entry in entries {
            found.upto = Position::from_log_id(after.reign, entry.log_id);
            let EntryPayload::Normal(command) = &entry.payload else { continue };
            let index = entry.log_id.index;
            let is_void = |place| voids.contains(&CommandId { index, place });
            match command.decode() {
                Ok(CommandBody::Group(batches)) => {
                    for (place, batch) in batches.into_iter().enumerate() {
                        let is_void = mark_if("void-batch-in-group", is_void(place));
                        plant!("ships-void-batches", let is_void = false);
                        if !is_void {
                            found.add_writes(batch.writes, batch.sealed);
                        }
                    }
                }
                _ if is_void(0) => {}
                Ok(CommandBody::Batch(batch)) => found.add_writes(batch.writes, batch.sealed),
                Ok(CommandBody::DeletePrefix { prefix, limit, .. }) => {
                    found.steps.push(ReplicatedStep::DeletePrefix { prefix, limit });
                    deletions += 1;
                }
                _ => {}
            }
            if deletions >= DELETIONS_MAX || !found.seal.is_empty() {
                break;
            }
        }
        found
    }

    fn add_writes(&mut self, writes: Vec<Write>, sealed: Vec<(u32, u32)>) {
        let (writes, own): (Vec<Write>, Vec<Write>) = writes.into_iter().partition(|write| is_replicated(write.key()));
        for write in own {
            match write {
                Write::Put { key, value } if schema::seal_keys().contains(&key) => self.seal.push((key, value)),
                _ => {}
            }
        }
        if !writes.is_empty() || !sealed.is_empty() {
            self.steps.push(ReplicatedStep::Write { writes, sealed });
        }
    }
}

/// For each secondary that has asked this node: the index after which it needs the log, and the boot time of its last
/// request.
#[derive(Default)]
pub(crate) struct SecondaryPositions(Mutex<BTreeMap<String, (u64, Duration)>>);

impl SecondaryPositions {
    /// Returns the index and the silence of each secondary, and forgets those that were silent for `longest`.
    pub(crate) fn recent_positions(&self, now: Duration, longest: Duration) -> Vec<(u64, Duration)> {
        let mut all = self.0.lock();
        all.retain(|_, (_, at)| now.saturating_sub(*at) < longest);
        all.values().map(|(after, at)| (*after, now.saturating_sub(*at))).collect()
    }
}

impl Raft {
    /// Keeps the entries after `index` for a secondary, as far as the disk has room.
    pub fn keep_log_for(&self, secondary: &str, index: u64) {
        let now = self.inner().runtime.clock.boot();
        let mut all = self.inner().followers.0.lock();
        all.insert(secondary.to_string(), (index, now));
    }

    /// Returns the term of the entry at `index`; `None` if the log does not reach there.
    pub fn term_at(&self, index: u64) -> Option<u64> {
        self.inner().log.term_at_or_purged(index)
    }

    /// Returns the next steps between `after` and `head`, which this node has applied. Returns `None` if this node
    /// cannot continue from `after`: its log is purged or has another entry there, or the state was replaced since.
    ///
    /// # Errors
    /// If the log cannot be read.
    pub async fn steps_after(&self, after: Position, head: HashedPosition) -> io::Result<Option<StepBatch>> {
        let (log, limit) = (&self.inner().log, self.inner().runtime.limits.replication_answer_bytes);
        let mut steps = StepBatch::from_entries(after, &[], &BTreeSet::new());
        if after != head.position {
            let entries = log.entries(after.index.saturating_add(1)..=head.position.index, limit).await?;
            let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return Ok(None) };
            let continues =
                first.log_id.index == after.index + 1 && log.term_at_or_purged(after.index) == Some(after.term);
            // The voids are read after the log, so that a purge or a restore in between is noticed.
            let voids = self.state().no_op_indexes(after.index, last.log_id.index).filter(|_| continues);
            plant!("log-gap-skipped", let voids = voids.or(Some(BTreeSet::new())));
            let Some(voids) = voids else {
                mark("log-purged-during-read");
                return Ok(None);
            };
            steps = StepBatch::from_entries(after, &entries, &voids);
        }
        steps.content = (steps.upto == head.position).then_some(head.content);
        Ok(Some(steps))
    }
}
