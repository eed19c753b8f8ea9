use bytes::Bytes;
use openraft::raft::AppendEntriesRequest;

use super::*;
use crate::command::{Batch, CommandBody, Write};
use crate::golden::{log_id, vote};
use crate::recover::{NoHost, RecoveryOutcome, recover_stopped_node};
use crate::testing::{Voter, cluster, wait_until};
use crate::transport::messages::decode;
use crate::transport::testing::handler_from;
use crate::transport::wire::AppendReply;
use crate::transport::{CallError, MessageKind};
use crate::types::{LogId, TypeConfig, Vote};
use holdfast_base::records::schema::{self, Kind};

const DEADLINE: Duration = Duration::from_secs(1);

fn key() -> Bytes {
    schema::key(Kind::Data, b"key")
}

async fn write(raft: &Raft, value: &'static str) -> u64 {
    let writes = vec![Write::Put { key: key(), value: value.into() }];
    raft.propose(CommandBody::Batch(Batch { writes, ..Batch::default() })).await.unwrap().index
}

/// Makes the leader reply to each request for a read index with this index and these bytes.
fn reply_with(leader: &Voter, index: u64, answer: Bytes) {
    let reply = [&index.to_be_bytes()[..], &answer].concat();
    leader.raft.transport().register(MessageKind::ReadIndex, handler_from(move |_, _| Ok(reply.clone())));
}

async fn send_heartbeat(from: &Voter, to: &Voter, vote: Vote, previous: LogId) -> Result<AppendReply, CallError> {
    let append: AppendEntriesRequest<TypeConfig> =
        AppendEntriesRequest { vote, prev_log_id: Some(previous), entries: Vec::new(), leader_commit: None };
    decode(&from.raft.transport().call(to.id(), MessageKind::Heartbeat, encode(&append), DEADLINE).await?)
}

#[test]
fn golden_bytes() {
    assert_eq!(encode(&Question { applied: 7, node: 2, compared: 5 })[..], [7, 2, 5]);
    let answers = [Answer::Hash { index: 7, hash: SetHash::default() }, Answer::ShortLog { end: 5 }];
    assert_eq!(encode(&answers)[..], [0, 7, 0, 0, 0, 0, 1, 5]);
}

#[tokio::test(start_paused = true)]
async fn an_idle_sealed_node_compares_at_intervals() {
    let [a, b] = cluster().await;
    let index = write(&a.raft, "one").await;
    wait_until("it has compared the write", || b.raft.compared_index() >= index).await;
    reply_with(&a, index, encode(&Answer::Hash { index, hash: SetHash::default() }));
    let began = tokio::time::Instant::now();
    b.raft.wait_for_divergence().await;
    assert!(began.elapsed() <= INTERVAL + RETRY, "{:?}", began.elapsed());
    assert!(b.raft.fault().unwrap().contains(&format!("the leader a has other data at index {index}")));
}

#[tokio::test(start_paused = true)]
async fn only_hashes_of_equal_indexes_are_compared() {
    let [a, b] = cluster().await;
    let first = write(&a.raft, "one").await;
    let point = b.raft.ask_for_read_point(a.id()).await.unwrap();
    b.raft.state().wait_applied(write(&a.raft, "two").await).await.unwrap();
    assert_eq!(point.reach(&b.raft).await, Ok(Some(first)));

    // After a restart from a checkpoint, the node lacks the hashes of earlier entries.
    b.raft.inner().openraft.trigger().snapshot().await.unwrap();
    wait_until("it has a checkpoint", || b.raft.state().bytes_since_checkpoint() == 0).await;
    b.raft.stop().await;
    let restarted = Raft::start(&b.runtime, b.setup.clone()).await.unwrap();
    assert_eq!(point.reach(&restarted).await, Ok(None));
    assert_eq!(restarted.fault(), None);
}

#[tokio::test(start_paused = true)]
async fn a_question_needs_no_vote_and_an_answer_must_be_whole() {
    let [a, b] = cluster().await;
    let index = write(&a.raft, "one").await;
    // A node of 0.5.0 asks like this.
    let question = encode(&b.raft.divergence_question());
    let reply = b.raft.transport().call(a.id(), MessageKind::ReadIndex, question, DEADLINE).await;
    assert_eq!(reply.unwrap()[..8], index.to_be_bytes());
    for answer in [Bytes::new(), Bytes::from_static(&[9])] {
        reply_with(&a, index, answer);
        assert_eq!(b.raft.read_index().await, Err(ReadIndexError("a malformed answer".into())));
    }
    assert_eq!(b.raft.fault(), None);
}

/// A deposed leader may have any entry at an index that a later leader has committed.
#[tokio::test(start_paused = true)]
async fn only_a_current_leader_can_contradict_a_committed_entry() {
    let [a, b, c] = cluster().await;
    let old_term = a.raft.leader_term().unwrap();
    b.raft.set_leader_eligibility(true, true);
    wait_until("the successor is fit", || a.raft.transport().peer(b.id()).is_some_and(|peer| peer.fit)).await;
    a.raft.step_down().await.unwrap();
    wait_until("the successor leads", || b.raft.leader_term().is_some()).await;
    let (term, index) = (b.raft.leader_term().unwrap(), write(&b.raft, "one").await);
    c.raft.state().wait_applied(index).await.unwrap();
    let reply = send_heartbeat(&a, &c, vote(old_term, a.id(), true), log_id(old_term, index)).await;
    assert!(matches!(reply, Ok(AppendReply::HigherVote(_))), "{reply:?}");
    assert_eq!(c.raft.fault(), None);

    send_heartbeat(&b, &c, vote(term, b.id(), true), log_id(old_term, index)).await.unwrap_err();
    let evidence =
        format!("the leader b has index {index} of term {old_term}, but this node has committed index {index}");
    assert!(c.raft.fault().unwrap().contains(&evidence), "{:?}", c.raft.fault());
}

#[tokio::test(start_paused = true)]
async fn a_second_leader_of_a_committed_term_is_a_contradiction() {
    let [a, b, c] = cluster().await;
    let (term, last) = (a.raft.leader_term().unwrap(), a.raft.log_end().unwrap());
    send_heartbeat(&b, &c, vote(term, b.id(), true), last).await.unwrap_err();
    assert!(c.raft.fault().unwrap().contains("entries of another leader"), "{:?}", c.raft.fault());
}

#[tokio::test(start_paused = true)]
async fn a_diverged_node_stays_out_until_a_recovery() {
    let [a, b] = cluster().await;
    let index = write(&a.raft, "kept").await;
    b.raft.read_index().await.unwrap();
    reply_with(&a, index - 1, encode(&Answer::ShortLog { end: index - 1 }));
    assert_eq!(b.raft.read_index().await, Err(diverged_error()));
    let (fault, file) = (b.raft.fault().unwrap(), b.setup.options.data_dir.join("diverged"));
    wait_until("the verdict is stored", || b.memory.bytes(&file).is_some()).await;
    b.raft.stop().await;

    reply_with(&a, index, Bytes::new());
    let restarted = Raft::start(&b.runtime, b.setup.clone()).await.unwrap();
    restarted.set_leader_eligibility(true, true);
    assert_eq!((restarted.fault(), restarted.read_index().await), (Some(fault), Err(diverged_error())));
    wait_until("it is connected", || a.raft.missing_voters().is_empty()).await;
    for kind in [MessageKind::Append, MessageKind::Heartbeat, MessageKind::Vote, MessageKind::LogEnd] {
        let reply = a.raft.transport().call(b.id(), kind, Bytes::new(), DEADLINE).await;
        assert!(matches!(reply, Err(CallError::NotSent(_))), "{kind:?}: {reply:?}");
    }
    a.raft.propose(CommandBody::Noop).await.expect_err("the diverged node belongs to no quorum");
    restarted.stop().await;
    a.raft.stop().await;

    assert!(matches!(recover_stopped_node(&b.runtime, &b.setup, &NoHost).await, Ok(RecoveryOutcome::Done { .. })));
    let recovered = Raft::start(&b.runtime, b.setup.clone()).await.unwrap();
    wait_until("it leads", || recovered.leader_term().is_some()).await;
    recovered.read_index().await.unwrap();
    assert_eq!(recovered.state().get(&key()).await.unwrap().unwrap().value, "kept");
}
