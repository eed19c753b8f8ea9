//! Lets batches share a log entry, because an entry costs every node more work than a small batch does (ADR 21).
//!
//! A batch that finds no entry in flight is appended at once. Otherwise it waits in a queue, and the first batch in the
//! queue starts a task. That task waits for the entries in flight, but at most for `group_wait`, and then appends the
//! queue. So the queue is empty unless such a task exists.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::MutexGuard;

use futures_util::future::join_all;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep_until};

use crate::command::{ApplyResult, Batch, CommandBody, KeyCheck, Outcome};
use crate::read_batcher::gather_callers;
use crate::{ProposeError, Raft};
use holdfast_base::limits;
use holdfast_base::records::schema;
use holdfast_base::runtime::failpoint::{mark, mark_if, plant};
use holdfast_base::sync::Mutex;

type ProposeResult = Result<ApplyResult, ProposeError>;

/// The batches that wait for the next entry.
#[derive(Default)]
pub(crate) struct ProposalQueue {
    waiting: Mutex<Vec<Proposal>>,
    /// Checksums of the keys that the batches in flight write, by the number of their [`InFlightGuard`].
    in_flight: watch::Sender<BTreeMap<u64, Vec<u32>>>,
}

struct Proposal {
    batch: Batch,
    /// Size of the batch as a command of its own, in bytes. A group is no larger than the sum of these sizes.
    bytes: usize,
    reply: oneshot::Sender<ProposeResult>,
}

/// Makes later batches wait, until it is dropped.
struct InFlightGuard<'a> {
    queue: &'a ProposalQueue,
    number: u64,
}

impl Raft {
    /// Appends a command of `bytes` bytes, alone or in a group, and waits until this node has applied it. The caller
    /// holds a permit of the gate meanwhile, so a waiting batch counts as in flight.
    pub(crate) async fn write_command(&self, body: CommandBody, bytes: usize) -> ProposeResult {
        let queue = &self.inner().queue;
        let batch = match body {
            CommandBody::Batch(batch) if Self::may_join_group(&batch) => batch,
            body => return self.write_alone(body).await,
        };
        match queue.begin_if_idle(&batch) {
            Some(_in_flight) => self.write_alone(CommandBody::Batch(batch)).await,
            None => self.enqueue(batch, bytes).await.unwrap_or_else(|_| Err(missing_result_error())),
        }
    }

    /// A secondary learns of new shares at the end of an entry, so writes of the site's own records stay alone.
    fn may_join_group(batch: &Batch) -> bool {
        !batch.writes.iter().any(|write| schema::is_site_local(write.key()))
    }

    async fn write_alone(&self, body: CommandBody) -> ProposeResult {
        self.write_entry(body).await?.pop().ok_or_else(missing_result_error)
    }

    fn enqueue(&self, batch: Batch, bytes: usize) -> oneshot::Receiver<ProposeResult> {
        let (reply, result) = oneshot::channel();
        if self.inner().queue.push(Proposal { batch, bytes, reply }) {
            self.spawn_queue_writer();
        }
        result
    }

    /// No proposer does this work, because any of them may stop waiting.
    fn spawn_queue_writer(&self) {
        tokio::spawn(self.clone().write_queue());
    }

    async fn write_queue(self) {
        let (queue, limits) = (&self.inner().queue, self.inner().runtime.limits);
        let (deadline, mut in_flight) = (Instant::now() + limits.group_wait, queue.in_flight.subscribe());
        loop {
            let is_idle = in_flight.borrow_and_update().is_empty();
            if !self.reject_outdated_batches() {
                return;
            }
            if is_idle {
                break;
            }
            let is_late = tokio::select! {
                biased;
                _ = in_flight.changed() => false,
                () = sleep_until(deadline) => true,
            };
            if mark_if("group-stops-waiting", is_late) {
                break;
            }
        }
        gather_callers(|| queue.lock().len()).await;
        let leads = self.leader_term().is_some();
        let Some((waiting, _in_flight)) = queue.take_ready_batches(leads, || self.spawn_queue_writer()) else { return };
        let bytes_max = limits.group_bytes.min(self.inner().options.entry_bytes_max);
        let groups = split_into_groups(waiting, limits.group_batches, bytes_max);
        mark_if("group-second-entry", groups.len() > 1);
        join_all(groups.into_iter().map(|group| self.write_group(group))).await;
    }

    /// Answers the waiting batches that an applied entry has put in conflict. Returns whether any batch is left.
    ///
    /// In the log they would learn of their conflict one commit later than the winner learns of its success. The winner's
    /// client could then write the key again each time before they have read it, and they would never succeed.
    fn reject_outdated_batches(&self) -> bool {
        let (state, mut waiting) = (self.state(), self.inner().queue.lock());
        let has_changed = |check: &&KeyCheck| match state.get_cached(&check.key) {
            Some(Ok(found)) => found.map_or(0, |found| found.revision) != check.revision,
            // `apply` decides.
            Some(Err(_)) | None => false,
        };
        for proposal in std::mem::take(&mut *waiting) {
            match proposal.batch.checks.iter().find(has_changed) {
                Some(check) => {
                    mark("queued-batch-outdated");
                    let outcome = Outcome::Conflict { key: check.key.clone() };
                    drop(proposal.reply.send(Ok(ApplyResult { index: state.applied(), outcome })));
                }
                None => waiting.push(proposal),
            }
        }
        !waiting.is_empty()
    }

    /// Appends one entry, and gives each proposer its result. An error of the entry is the error of all its batches.
    async fn write_group(&self, group: Vec<Proposal>) {
        let (mut batches, replies): (Vec<_>, Vec<_>) =
            group.into_iter().map(|proposal| (proposal.batch, proposal.reply)).unzip();
        let body = match batches.len() {
            1 => CommandBody::Batch(batches.remove(0)),
            _ => CommandBody::Group(batches),
        };
        let written = tokio::time::timeout(limits::PROPOSAL_DEADLINE, self.write_entry(body)).await;
        match written.unwrap_or_else(|_| Err(ProposeError::timed_out())) {
            Ok(results) => {
                plant!("group-results-swapped", let results = results.into_iter().rev().collect());
                replies.into_iter().zip(results).for_each(|(reply, result)| drop(reply.send(Ok(result))));
            }
            Err(error) => replies.into_iter().for_each(|reply| drop(reply.send(Err(error.clone())))),
        }
    }
}

impl ProposalQueue {
    /// Returns a guard if no batch is in flight or waits.
    fn begin_if_idle(&self, batch: &Batch) -> Option<InFlightGuard<'_>> {
        let waiting = self.lock();
        let is_idle = waiting.is_empty() && self.in_flight.borrow().is_empty();
        is_idle.then(|| self.begin([batch]))
    }

    /// Returns whether the proposal is the first in the queue. The caller must then start the task that appends it.
    fn push(&self, proposal: Proposal) -> bool {
        let mut waiting = self.lock();
        waiting.push(proposal);
        waiting.len() == 1
    }

    /// Takes the batches to append now, if there are any. A batch that checks a key which an entry in flight writes
    /// stays in the queue, with a new task: it will most likely be outdated. A node that has lost its leadership holds
    /// nothing back, because its entries may stay in flight for long.
    fn take_ready_batches(
        &self,
        leads: bool,
        spawn_writer: impl FnOnce(),
    ) -> Option<(Vec<Proposal>, InFlightGuard<'_>)> {
        let mut waiting = self.lock();
        // A proposer that has stopped waiting has no permit of the gate any more.
        waiting.retain(|proposal| !mark_if("queued-proposal-cancelled", proposal.reply.is_closed()));
        let written: BTreeSet<u32> = self.in_flight.borrow().values().flatten().copied().collect();
        let is_written = |check: &KeyCheck| written.contains(&crc32c::crc32c(&check.key));
        let is_ready = |proposal: &mut Proposal| !(leads && proposal.batch.checks.iter().any(is_written));
        let ready: Vec<Proposal> = waiting.extract_if(.., is_ready).collect();
        if mark_if("batch-awaits-its-key", !waiting.is_empty()) {
            spawn_writer();
        }
        let guard = (!ready.is_empty()).then(|| self.begin(ready.iter().map(|proposal| &proposal.batch)))?;
        Some((ready, guard))
    }

    fn begin<'b>(&self, batches: impl IntoIterator<Item = &'b Batch>) -> InFlightGuard<'_> {
        let writes = batches.into_iter().flat_map(|batch| &batch.writes);
        let (keys, mut number) = (writes.map(|write| crc32c::crc32c(write.key())).collect(), 0);
        self.in_flight.send_modify(|all| {
            number = all.last_key_value().map_or(0, |(last, _)| last + 1);
            all.insert(number, keys);
        });
        InFlightGuard { queue: self, number }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Proposal>> {
        #[cfg(test)]
        crate::testing::threads::switch_point();
        self.waiting.lock()
    }
}

impl Drop for InFlightGuard<'_> {
    fn drop(&mut self) {
        self.queue.in_flight.send_modify(|all| drop(all.remove(&self.number)));
    }
}

/// Keeps the order. Only a group of one proposal may exceed `bytes_max`.
fn split_into_groups(proposals: Vec<Proposal>, count_max: usize, bytes_max: usize) -> Vec<Vec<Proposal>> {
    let (mut groups, mut bytes) = (Vec::<Vec<Proposal>>::new(), 0);
    for proposal in proposals {
        bytes += proposal.bytes;
        match groups.last_mut() {
            Some(group) if group.len() < count_max && bytes <= bytes_max => group.push(proposal),
            _ => {
                bytes = proposal.bytes;
                groups.push(vec![proposal]);
            }
        }
    }
    groups
}

fn missing_result_error() -> ProposeError {
    ProposeError::Unknown("the node is stopping".into())
}

#[cfg(test)]
#[path = "group_tests.rs"]
mod tests;
