//! Reads at a standby that a rate limit matches. The standby names them in its request for a read index, and the active
//! node counts them (ADR 16).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use crate::request::rate_limits::Allowance;
use holdfast_backend::logical::{Client, Request};
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::sync::Mutex;
use holdfast_raft::Raft;
use holdfast_raft::divergence::ReadPoint;
use holdfast_raft::transport::MessageKind;

/// Number of reads in one message.
const BATCH_READS: usize = 1024;

/// Length of a path in a message, in bytes. A read with a longer path is forwarded.
const PATH_BYTES: usize = 512;

/// Number of reads that wait for a message. Further ones are forwarded.
const QUEUED_READS: usize = 16 * BATCH_READS;

/// Number of counts that the active node remembers at least. It remembers at most twice as many.
const REMEMBERED_COUNTS: usize = 1 << 16;

/// A read, with all that decides about its rate limits. A message is a list of these, followed by a
/// [`Raft::read_question`].
#[derive(Serialize, Deserialize)]
pub(crate) struct CountedRead {
    pub(crate) id: u128,
    /// The path with that of its namespace.
    path: String,
    client: Arc<str>,
}

impl CountedRead {
    /// Returns a request that the same rules match.
    pub(crate) fn into_request(self) -> Request {
        let client = Client { address: self.client, ..Client::default() };
        Request { path: self.path, client, ..Request::internal("") }
    }
}

/// The active node's answer to a list of reads. The bytes of [`Raft::answer_read_question`] follow it.
#[derive(Serialize, Deserialize)]
pub(crate) struct CountReply {
    pub(crate) read_index: u64,
    /// One for each read; `None` if no rule matches it.
    pub(crate) allowances: Vec<Option<Allowance>>,
}

/// The part of a [`CountReply`] for one read.
pub(crate) struct ReadPermit {
    pub(crate) read_index: u64,
    pub(crate) allowance: Option<Allowance>,
}

/// Gives a waiting read its read index and its allowance.
type Waiter = oneshot::Sender<(ReadPoint, Option<Allowance>)>;

/// The reads of a standby that wait for its next message. One message is under way at a time.
#[derive(Clone, Default)]
pub(crate) struct ReadQueue(Arc<Mutex<QueueState>>);

#[derive(Default)]
struct QueueState {
    is_sending: bool,
    reads: VecDeque<(CountedRead, Waiter)>,
}

impl ReadQueue {
    /// Lets the active node count a request, and waits until this node has applied the read index. Returns `None` if the
    /// request must be forwarded.
    pub(crate) async fn count(&self, raft: &Raft, request: &Request) -> Option<ReadPermit> {
        if request.whole_path().len() > PATH_BYTES {
            return None;
        }
        let (path, client) = (request.whole_path().into_owned(), Arc::clone(&request.client.address));
        let read = CountedRead { id: parse_id(&request.id)?, path, client };
        let (sender, receiver) = oneshot::channel();
        let is_first = {
            let mut queue = self.0.lock();
            if queue.reads.len() >= QUEUED_READS {
                return None;
            }
            queue.reads.push_back((read, sender));
            !std::mem::replace(&mut queue.is_sending, true)
        };
        if is_first {
            tokio::spawn(self.clone().send_until_empty(raft.clone()));
        }
        let (point, allowance) = receiver.await.ok()?;
        plant!("counted-read-does-not-wait", return Some(ReadPermit { read_index: u64::MAX, allowance }));
        Some(ReadPermit { read_index: point.reach(raft).await.ok()??, allowance })
    }

    async fn send_until_empty(self, raft: Raft) {
        loop {
            // Requests that are ready to run join this message.
            tokio::task::yield_now().await;
            let Some((reads, waiters)) = self.take_batch() else { return };
            // A message is never repeated. Without a reply, the waiters are dropped and forward their reads.
            if let Some((point, allowances)) = ask_leader(&raft, &reads).await {
                for (waiter, allowance) in waiters.into_iter().zip(allowances) {
                    let _ = waiter.send((point, allowance));
                }
            }
        }
    }

    /// Returns `None` if no read waits. The next read then starts a new task.
    fn take_batch(&self) -> Option<(Vec<CountedRead>, Vec<Waiter>)> {
        let mut queue = self.0.lock();
        // These reads were forwarded meanwhile, and counted there.
        queue.reads.retain(|(_, waiter)| !waiter.is_closed());
        let count = queue.reads.len().min(BATCH_READS);
        queue.is_sending = count > 0;
        (count > 0).then(|| queue.reads.drain(..count).unzip())
    }
}

async fn ask_leader(raft: &Raft, reads: &[CountedRead]) -> Option<(ReadPoint, Vec<Option<Allowance>>)> {
    let leader = raft.leader().filter(|leader| *leader != raft.identity().incarnation())?;
    let (mut body, deadline) = (postcard::to_extend(reads, Vec::new()).ok()?, raft.timing().max_leaderless_time());
    body.extend(raft.read_question());
    let reply = raft.transport().call(leader, MessageKind::CountedReads, body.into(), deadline).await.ok()?;
    let (CountReply { read_index, allowances }, answer) = postcard::take_from_bytes(&reply).ok()?;
    Some((ReadPoint::from_leader(leader, read_index, answer)?, allowances))
}

/// The latest reads that the active node has allowed to standbys, by request id. A standby may still forward such a
/// read, which must not count twice.
#[derive(Default)]
pub(crate) struct RecentCounts(Mutex<[BTreeMap<u128, Allowance>; 2]>);

impl RecentCounts {
    pub(crate) fn insert(&self, id: u128, allowance: Allowance) {
        let mut generations = self.0.lock();
        let [newer, older] = &mut *generations;
        if newer.len() >= REMEMBERED_COUNTS {
            *older = std::mem::take(newer);
        }
        newer.insert(id, allowance);
    }

    /// Returns the count of a request once. Listeners draw the ids, so a client cannot name the count of another request.
    pub(crate) fn take(&self, request_id: &str) -> Option<Allowance> {
        let id = parse_id(request_id)?;
        self.0.lock().iter_mut().find_map(|generation| generation.remove(&id))
    }
}

/// Returns the number of a UUID.
fn parse_id(uuid: &str) -> Option<u128> {
    let mut digits = uuid.chars().filter(|digit| *digit != '-');
    digits.try_fold(0_u128, |id, digit| Some((id << 4) | u128::from(digit.to_digit(16)?))).filter(|_| uuid.len() == 36)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Index 7, one read without a rule, and one with 2 of 3 requests left for a second.
    const REPLY: &[u8] = &[7, 2, 0, 1, 3, 2, 1, 0, 1];

    #[test]
    fn golden_bytes() {
        let reads = vec![CountedRead { id: 9, path: "p".into(), client: "c".into() }];
        assert_eq!(postcard::to_extend(&reads, Vec::new()).unwrap(), [1, 9, 1, b'p', 1, b'c']);
        let reply: CountReply = postcard::from_bytes(REPLY).unwrap();
        assert_eq!(reply.read_index, 7);
        assert_eq!(
            format!("{:?}", reply.allowances),
            "[None, Some(Allowance { limit: 3, left: 2, wait: 1s, allowed: true })]"
        );
    }

    #[test]
    fn a_recent_count_is_taken_once() {
        let allowance = postcard::from_bytes::<CountReply>(REPLY).unwrap().allowances[1].unwrap();
        let (counts, remembered) = (RecentCounts::default(), REMEMBERED_COUNTS as u128);
        (0..=2 * remembered).for_each(|id| counts.insert(id, allowance));
        let take = |id: u128| counts.take(&format!("00000000-0000-0000-0000-{id:012x}")).is_some();
        assert_eq!([0, remembered, remembered, 2 * remembered].map(take), [false, true, false, true]);
        assert_eq!(["", "1", "test"].map(parse_id), [None; 3]);
    }
}
