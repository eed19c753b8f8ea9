//! Lets batches share a log entry, because an entry costs every node more work than a small batch does (ADR 21).
//!
//! A batch that finds no entry in flight is appended at once. Otherwise it waits in a queue, and the first batch in the
//! queue starts a task. That task waits for the entries in flight, but at most for `group_wait`, and then appends the
//! whole queue. So the queue is empty unless such a task exists.

use std::sync::{Mutex, MutexGuard, PoisonError};

use futures_util::future::join_all;
use tokio::sync::{oneshot, watch};

use super::command::{ApplyResult, Batch, CommandBody, KeyCheck, Outcome};
use super::read_batcher::gather_callers;
use super::version::GROUPS;
use super::{ProposeError, Raft};
use crate::limits;
use crate::records::schema;
use crate::runtime::failpoint::{mark, mark_if, mutant};

type ProposeResult = Result<ApplyResult, ProposeError>;

/// The batches that wait for the next entry.
#[derive(Default)]
pub(super) struct ProposalQueue {
    waiting: Mutex<Vec<Proposal>>,
    /// Number of [`InFlightGuard`]s.
    in_flight: watch::Sender<usize>,
}

struct Proposal {
    batch: Batch,
    /// Size of the batch as a command of its own, in bytes. A group is no larger than the sum of these sizes.
    bytes: usize,
    reply: oneshot::Sender<ProposeResult>,
}

/// Makes later batches wait, until it is dropped.
struct InFlightGuard<'a>(&'a ProposalQueue);

impl Raft {
    /// Appends a command of `bytes` bytes, alone or in a group, and waits until this node has applied it. The caller
    /// holds a permit of the gate meanwhile, so a waiting batch counts as in flight.
    pub(super) async fn write_command(&self, body: CommandBody, bytes: usize) -> ProposeResult {
        let queue = &self.inner().queue;
        let batch = match body {
            CommandBody::Batch(batch) if self.may_join_group(&batch) => batch,
            body => return self.write_alone(body).await,
        };
        match queue.begin_if_idle() {
            Some(_in_flight) => self.write_alone(CommandBody::Batch(batch)).await,
            None => self.enqueue(batch, bytes).await.unwrap_or_else(|_| Err(missing_result_error())),
        }
    }

    /// A secondary learns of new shares at the end of an entry, so writes of the site's own records stay alone.
    fn may_join_group(&self, batch: &Batch) -> bool {
        (self.cluster_version() >= GROUPS || mutant("groups-too-early"))
            && !batch.writes.iter().any(|write| schema::is_site_local(write.key()))
    }

    async fn write_alone(&self, body: CommandBody) -> ProposeResult {
        self.write_entry(body).await?.pop().ok_or_else(missing_result_error)
    }

    fn enqueue(&self, batch: Batch, bytes: usize) -> oneshot::Receiver<ProposeResult> {
        let (reply, result) = oneshot::channel();
        let is_first = {
            let mut waiting = self.inner().queue.lock();
            waiting.push(Proposal { batch, bytes, reply });
            waiting.len() == 1
        };
        if is_first {
            // No proposer does this work, because any of them may stop waiting.
            tokio::spawn(self.clone().write_queue());
        }
        result
    }

    async fn write_queue(self) {
        let (queue, limits) = (&self.inner().queue, self.inner().runtime.limits);
        let mut in_flight = queue.in_flight.subscribe();
        if tokio::time::timeout(limits.group_wait, in_flight.wait_for(|count| *count == 0)).await.is_err() {
            mark("group-stops-waiting");
        }
        if !self.reject_outdated_batches() {
            return;
        }
        gather_callers(|| queue.lock().len()).await;
        let _in_flight = queue.begin();
        let mut waiting = std::mem::take(&mut *queue.lock());
        // A proposer that has stopped waiting has no permit of the gate any more.
        waiting.retain(|proposal| !mark_if("queued-proposal-cancelled", proposal.reply.is_closed()));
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
            Ok(mut results) => {
                if mutant("group-results-swapped") {
                    results.reverse();
                }
                replies.into_iter().zip(results).for_each(|(reply, result)| drop(reply.send(Ok(result))));
            }
            Err(error) => replies.into_iter().for_each(|reply| drop(reply.send(Err(error.clone())))),
        }
    }
}

impl ProposalQueue {
    /// Returns a guard if no batch is in flight or waits.
    fn begin_if_idle(&self) -> Option<InFlightGuard<'_>> {
        let waiting = self.lock();
        let is_idle = waiting.is_empty() && *self.in_flight.borrow() == 0;
        is_idle.then(|| self.begin())
    }

    fn begin(&self) -> InFlightGuard<'_> {
        self.in_flight.send_modify(|count| *count += 1);
        InFlightGuard(self)
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Proposal>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for InFlightGuard<'_> {
    fn drop(&mut self) {
        self.0.in_flight.send_modify(|count| *count -= 1);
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
