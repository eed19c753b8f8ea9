//! Confirms leadership: the leader asks the voters, and they answer from their logs. openraft's heartbeat would prove
//! the same, but it passes many tasks at both ends, which would take most of the time of a read.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::raft::AppendEntriesRequest;

use super::messages::{decode, encode};
use super::wire::AppendReply;
use super::{MessageKind, Transport};
use crate::types::{Incarnation, TypeConfig, Vote};
use holdfast_base::runtime::failpoint::plant;

/// Time after which the remaining voters are asked too.
const PATIENCE: Duration = Duration::from_millis(1);

/// Returns the request for a confirmation: a heartbeat that contains only the vote. Every release answers it.
fn confirmation_request(vote: Vote) -> AppendEntriesRequest<TypeConfig> {
    AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None }
}

/// Returns whether a heartbeat is such a request.
pub(super) fn is_confirmation_request(append: &AppendEntriesRequest<TypeConfig>) -> bool {
    append.prev_log_id.is_none() && append.leader_commit.is_none() && append.entries.is_empty()
}

impl Transport {
    /// Returns whether a majority of each of these sets of voters follows this node's vote. `witness` has confirmed that
    /// already. All other answers are requested after this call began. The voters that answered fastest last time are
    /// asked first, and no more than a majority needs.
    pub(crate) async fn is_confirmed_by_quorum(
        &self,
        vote: Vote,
        voters: &[BTreeSet<Incarnation>],
        witness: Option<Incarnation>,
        deadline: Duration,
    ) -> bool {
        let mut followers: BTreeSet<Incarnation> = witness.into_iter().chain([self.identity().incarnation()]).collect();
        let is_enough = |some: &BTreeSet<Incarnation>| voters.iter().all(|set| is_majority(some, set));
        plant!("witness-is-a-quorum" if witness.is_some(), return true);
        if is_enough(&followers) {
            return true;
        }
        let question = encode(&confirmation_request(vote));
        let ask = |voter: Incarnation| {
            let question = question.clone();
            async move { (voter, self.call(voter, MessageKind::Heartbeat, question, deadline).await) }
        };
        let mut later: BTreeSet<Incarnation> =
            voters.iter().flatten().copied().filter(|voter| !followers.contains(voter)).collect();
        let mut answers = FuturesUnordered::new();
        let quick = self.0.fastest_voters.lock().clone();
        if is_enough(&quick) {
            answers.extend(quick.iter().filter(|voter| later.remove(voter)).map(|voter| ask(*voter)));
        }
        let patience = tokio::time::sleep(PATIENCE);
        tokio::pin!(patience);
        while !is_enough(&followers) {
            let answered = tokio::select! {
                biased;
                Some((voter, answer)) = answers.next(), if !answers.is_empty() => {
                    let answer = answer.and_then(|answer| decode::<AppendReply>(&answer));
                    matches!(answer, Ok(AppendReply::Success)) && followers.insert(voter)
                }
                () = &mut patience, if !later.is_empty() && !answers.is_empty() => false,
                else => false,
            };
            if !answered {
                if later.is_empty() && answers.is_empty() {
                    return false;
                }
                answers.extend(std::mem::take(&mut later).into_iter().map(ask));
            }
        }
        // A witness has not shown that it answers fast.
        if witness.is_none() && followers != quick {
            *self.0.fastest_voters.lock() = followers;
        }
        true
    }
}

pub(crate) fn is_majority(some: &BTreeSet<Incarnation>, of: &BTreeSet<Incarnation>) -> bool {
    some.intersection(of).count() > of.len() / 2
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use bytes::Bytes;
    use futures_util::FutureExt;

    use super::*;
    use crate::transport::testing::{TestNet, TestNode, cluster, handler_from};

    const DEADLINE: Duration = Duration::from_secs(5);

    /// Makes a node answer questions with `answer`. Returns the counter of these questions.
    fn count_confirmations(node: &TestNode, answer: Result<Vec<u8>, String>) -> Arc<AtomicUsize> {
        let questions = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&questions);
        let handler = handler_from(move |_, _| {
            counter.fetch_add(1, Ordering::SeqCst);
            answer.clone()
        });
        node.transport.register(MessageKind::Heartbeat, handler);
        questions
    }

    #[tokio::test]
    async fn only_the_last_majority_is_asked_at_first() {
        let (directory, net) = (tempfile::tempdir().unwrap(), TestNet::default());
        let nodes = cluster(&net, directory.path(), 3).await;
        let (leader, vote) = (&nodes[0].transport, Vote::new_committed(1, nodes[0].id()));
        let voters = [BTreeSet::from_iter(nodes.iter().map(TestNode::id))];
        // A request in the same lane is answered only after all earlier questions have arrived.
        let deliver = async || {
            for node in &nodes[1..] {
                node.transport.register(MessageKind::Vote, handler_from(|_, _| Ok(Vec::new())));
                leader.call(node.id(), MessageKind::Vote, Bytes::new(), DEADLINE).await.unwrap();
            }
        };
        for (follows, fails) in [(1, 2), (2, 1)] {
            let success = encode(&AppendReply::Success).to_vec();
            let questions = [
                count_confirmations(&nodes[follows], Ok(success)),
                count_confirmations(&nodes[fails], Err("no".into())),
            ];
            let take_counts = || questions.each_ref().map(|count| count.swap(0, Ordering::SeqCst));
            assert!(leader.is_confirmed_by_quorum(vote, &voters, None, DEADLINE).await);
            deliver().await;
            take_counts();
            // A single poll sends the first questions, and no timer can fire during it.
            assert_eq!(leader.is_confirmed_by_quorum(vote, &voters, None, DEADLINE).now_or_never(), None);
            deliver().await;
            assert_eq!(take_counts(), [1, 0], "n{follows} has answered last time");
        }
    }

    #[tokio::test]
    async fn a_witness_counts_once_in_each_set_that_has_it() {
        let (directory, net) = (tempfile::tempdir().unwrap(), TestNet::default());
        let nodes = cluster(&net, directory.path(), 5).await;
        nodes.iter().for_each(|node| drop(count_confirmations(node, Err("no".into()))));
        let set = |places: &[usize]| BTreeSet::from_iter(places.iter().map(|place| nodes[*place].id()));
        let (leader, vote) = (&nodes[0].transport, Vote::new_committed(1, nodes[0].id()));
        for (voters, is_enough) in [
            (vec![set(&[0, 1, 2])], true),
            (vec![set(&[0, 1, 2]), set(&[0, 1, 3])], true),
            (vec![set(&[0, 2, 3])], false),
            (vec![set(&[0, 1, 2]), set(&[0, 2, 3])], false),
            (vec![set(&[1, 2, 3])], false),
            (vec![set(&[0, 1, 2, 3, 4])], false),
        ] {
            let is_confirmed = leader.is_confirmed_by_quorum(vote, &voters, Some(nodes[1].id()), DEADLINE).await;
            assert_eq!(is_confirmed, is_enough, "{voters:?}");
        }
    }

    #[test]
    fn half_is_not_a_majority() {
        let set = |ids: &[u64]| BTreeSet::from_iter(ids.iter().copied());
        for (some, of, is) in [
            (&[1][..], &[1][..], true),
            (&[1], &[1, 2], false),
            (&[1, 2], &[1, 2, 3], true),
            (&[1, 9], &[1, 2, 3], false),
            (&[1, 2], &[1, 2, 3, 4], false),
            (&[1], &[2, 3, 4], false),
        ] {
            assert_eq!(is_majority(&set(some), &set(of)), is, "{some:?} of {of:?}");
        }
    }
}
