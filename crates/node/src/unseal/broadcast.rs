//! Sends a seal to the other members directly, because a full or stuck disk stops the log (protocol.md, section 5).
//! Each message may be lost, late or repeated.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use super::pending::{SealId, SealStage, accept_seal, finish_seal};
use crate::Node;
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::failpoint::plant;
use holdfast_raft::join::{decode, encode};
use holdfast_raft::transport::{MessageKind, PeerStatus};
use holdfast_raft::types::Incarnation;

/// Pause between two rounds of messages.
const INTERVAL: Duration = Duration::from_millis(250);

/// Time that the receiver of a seal waits for its disk before it answers.
const STORE_WAIT: Duration = Duration::from_millis(400);

/// Time by which a silent member can delay an unseal.
const QUERY_WAIT: Duration = Duration::from_millis(200);

#[derive(Serialize, Deserialize)]
enum SealMessage {
    /// Seals the receiver until this seal is committed.
    Pending(SealId),
    /// Seals the receiver if it has not applied the seal record at this log index.
    Committed(u64),
    /// Asks for the receiver's pending seals.
    Query,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum SealReply {
    /// The receiver is sealed. `is_durable` says whether it stays sealed after a restart.
    Sealed {
        is_durable: bool,
    },
    /// The seal is committed, or another seal record has taken its place.
    Committed,
    Lifted,
    /// The answer to a query.
    Pending(Vec<SealId>),
}

/// Registers the handler for the seals of other members.
pub(crate) fn serve_seals(node: &Node) {
    let (transport, this) = (node.raft.transport(), node.clone());
    plant!("seal-only-by-log", return);
    transport.register(
        MessageKind::Seal,
        Arc::new(move |_, bytes| {
            let node = this.clone();
            Box::pin(async move {
                let message: SealMessage = decode(&bytes)?;
                Ok(encode(&receive(&node, message).await))
            })
        }),
    );
}

async fn receive(node: &Node, message: SealMessage) -> SealReply {
    match message {
        SealMessage::Pending(id) => match accept_seal(node, id).await {
            SealStage::Pending => {
                SealReply::Sealed { is_durable: node.pending_seals.wait_until_durable(STORE_WAIT).await }
            }
            SealStage::Committed => SealReply::Committed,
            SealStage::Lifted => SealReply::Lifted,
        },
        SealMessage::Committed(index) => {
            node.unsealing.note_seal_index(index);
            // No file is needed: the next unseal applies a read index first, and so finds the record.
            let _no_unseal = node.unsealing.opening.lock().await;
            plant!("standby-misses-seal", let index = 0);
            if node.raft.state().applied() < index && node.cached_secrets().is_some() {
                node.seal_locally("another member reports that the cluster was sealed");
                node.unsealing.wake();
            }
            SealReply::Committed
        }
        SealMessage::Query => SealReply::Pending(node.pending_seals.ids()),
    }
}

/// Sends a pending seal to all members. Returns the replies that arrive in time.
pub(super) async fn send_pending_seal(node: &Node, id: SealId) -> BTreeMap<Incarnation, SealReply> {
    let replies = send(node, &SealMessage::Pending(id), |_| true, super::SEAL_WAIT).await;
    if replies.values().any(|reply| *reply == SealReply::Committed) {
        finish_seal(node, id);
    }
    replies
}

/// Takes over the pending seals of the connected members, which this node may have missed while it was stopped. Returns
/// whether a seal is pending now.
pub(super) async fn fetch_pending_seals(node: &Node) -> bool {
    let members = node.raft.member_map();
    let is_asked = |peer: &PeerStatus| peer.connected && members.contains_key(&peer.incarnation);
    for reply in send(node, &SealMessage::Query, is_asked, QUERY_WAIT).await.into_values() {
        if let SealReply::Pending(ids) = reply {
            for id in ids {
                accept_seal(node, id).await;
            }
        }
    }
    !node.pending_seals.ids().is_empty()
}

/// Repeats the seals for members that return or lag, until the node stops.
pub(super) async fn repeat_seals(node: &Node) {
    let is_unsealed = |peer: &PeerStatus| peer.connected && !peer.is_sealed();
    loop {
        tokio::time::sleep(INTERVAL).await;
        for id in node.pending_seals.ids() {
            send_pending_seal(node, id).await;
        }
        // Each sealed node sends this, because the leadership moves to the member that is still unsealed.
        if node.cached_secrets().is_none()
            && node.raft.transport().peers().iter().any(is_unsealed)
            && let Ok(Some(record)) = node.raft.state().get(&schema::key(Kind::SealRecord, b"")).await
        {
            send(node, &SealMessage::Committed(record.revision), is_unsealed, super::SEAL_WAIT).await;
        }
    }
}

/// Returns the replies of the members. Other connected nodes get the message too: a node whose removal is not committed
/// yet is no member here, but it has the keys.
async fn send(
    node: &Node,
    message: &SealMessage,
    is_receiver: impl Fn(&PeerStatus) -> bool,
    deadline: Duration,
) -> BTreeMap<Incarnation, SealReply> {
    let (transport, members) = (node.raft.transport(), node.raft.member_map());
    let mut calls = Vec::new();
    for peer in transport.peers() {
        let is_member = members.contains_key(&peer.incarnation);
        if (is_member || peer.connected) && is_receiver(&peer) {
            let call = transport.call(peer.incarnation, MessageKind::Seal, encode(message), deadline);
            calls.push(async move { Some((peer.incarnation, decode::<SealReply>(&call.await.ok()?).ok()?)) });
        }
    }
    join_all(calls).await.into_iter().flatten().filter(|(sender, _)| members.contains_key(sender)).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::testing::{self, request};
    use crate::unseal::propose_seal;
    use holdfast_base::runtime::Runtime;
    use holdfast_base::runtime::mem_disk::MemDisk;
    use holdfast_raft::testing::{PATIENCE, paused_runtime, setup_at, wait_until};
    use holdfast_raft::transport::testing::TestNet;

    #[tokio::test(start_paused = true)]
    async fn late_messages_do_not_repeat_a_lifted_seal() {
        let runtime = Runtime { disk: MemDisk::new().disk(), ..paused_runtime(&TestNet::default()) };
        let node = testing::start(runtime, setup_at("a", "a")).await;
        tokio::spawn(node.clone().run_seal_driver());
        let made = node.init(&request(&json!({ "secret_shares": 1, "secret_threshold": 1 }))).await.unwrap();
        let made: Value = serde_json::from_slice(&made.raw.unwrap().body).unwrap();
        let (first, second) = ([1; 16], [2; 16]);
        propose_seal(&node, first).await.unwrap();
        let index = node.raft.state().applied();
        // The second seal meets the record of the first, so the unseal does not list its id as lifted.
        assert_eq!(receive(&node, SealMessage::Pending(second)).await, SealReply::Sealed { is_durable: true });
        assert!(node.pending_seals.wait_until_committed(PATIENCE).await);
        node.unseal(&request(&json!({ "key": made["keys"][0] }))).await.unwrap();
        wait_until("the node is unsealed", || node.cached_secrets().is_some()).await;

        for late in [SealMessage::Pending(first), SealMessage::Pending(second), SealMessage::Committed(index)] {
            receive(&node, late).await;
            assert!(node.cached_secrets().is_some() && node.pending_seals.ids().is_empty());
        }
        receive(&node, SealMessage::Committed(node.raft.state().applied() + 1)).await;
        assert!(node.cached_secrets().is_none(), "a seal that the node has not applied");
    }

    #[test]
    fn golden_bytes() {
        assert_eq!(encode(&SealMessage::Pending([0; 16]))[..], [0; 17]);
        assert_eq!(encode(&(SealMessage::Committed(7), SealMessage::Query))[..], [1, 7, 2]);
        let sealed = SealReply::Sealed { is_durable: true };
        let replies = (sealed, SealReply::Committed, SealReply::Lifted, SealReply::Pending(Vec::new()));
        assert_eq!(encode(&replies)[..], [0, 1, 1, 2, 3, 0]);
    }
}
