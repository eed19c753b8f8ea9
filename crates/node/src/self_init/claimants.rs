//! Checks that a claimant exists. A claim needs no token, and a stored claimant that never answers prevents the founding.
//! So a node with `initialize` stanzas accepts only the claims of nodes that it has found at its own `retry_join` targets,
//! or that can use its seal.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::Notify;

use crate::Node;
use crate::seal::SealKey;
use crate::seal::auto::{AutoSeal, SealKeyCopy};
use crate::unseal::auto_unseal::decrypt_offered_key;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::runtime::TaskLock;
use holdfast_base::sync::Mutex;
use holdfast_raft::grant::SignatureBytes;

/// A node, at whichever address it is reached.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeName {
    /// The incarnation of the data directory, in hex.
    pub incarnation: String,
    pub node_id: String,
}

/// Maximum number of stored claimants, since a claim needs no token.
pub(super) const CLAIMANTS_MAX: usize = 128;

/// Time that a claim waits for the search for its node. It is shorter than the claimant's deadline.
const SEARCH_WAIT: Duration = Duration::from_secs(2);

/// Pause before each check of a proof. It limits the requests to the KMS that callers without a token can cause.
const PROOF_PAUSE: Duration = Duration::from_millis(100);

/// Maximum number of encrypted keys that a node tries for one proof.
const PROOF_COPIES_MAX: usize = 4;

/// The body of a claim.
#[derive(Serialize)]
pub struct Claim {
    #[serde(flatten)]
    claimant: NodeName,
    seal_proof: SealProof,
}

/// The claimant's name, signed by a key that its seals have encrypted. Every joining node gets these copies too.
#[derive(Serialize, Deserialize)]
pub(super) struct SealProof {
    check_key: [u8; 32],
    copies: Vec<SealKeyCopy>,
    signature: SignatureBytes,
}

impl Claim {
    pub fn sign(claimant: NodeName, key: &SealKey, copies: Vec<SealKeyCopy>) -> Claim {
        let signature = key.sign(&signed_message(&claimant));
        Claim { claimant, seal_proof: SealProof { check_key: key.check_key(), copies, signature } }
    }
}

fn signed_message(claimant: &NodeName) -> Vec<u8> {
    json!(["holdfast claim 1", claimant.incarnation, claimant.node_id]).to_string().into_bytes()
}

#[derive(Default)]
pub(super) struct KnownPeers {
    /// The nodes that have answered at a target, the latest one last.
    names: Mutex<VecDeque<NodeName>>,
    search_wanted: Notify,
    peer_found: Notify,
    proof_check: TaskLock,
}

impl Node {
    /// Records a node that has answered at a `retry_join` target.
    pub fn record_founding_peer(&self, name: &NodeName) {
        let peers = &self.self_init.peers;
        let mut names = peers.names.lock();
        names.retain(|known| known != name);
        if names.len() == CLAIMANTS_MAX {
            names.pop_front();
        }
        names.push_back(name.clone());
        peers.peer_found.notify_waiters();
    }

    /// Waits for the claim of an unknown node. The caller then asks all targets.
    pub async fn wait_for_unknown_claimant(&self) {
        self.self_init.peers.search_wanted.notified().await;
    }
}

async fn is_proven(node: &Node, claimant: &NodeName, proof: Option<SealProof>) -> bool {
    let Some(SealProof { check_key, mut copies, signature }) = proof else { return false };
    let _one_at_a_time = node.self_init.peers.proof_check.lock().await;
    tokio::time::sleep(PROOF_PAUSE).await;
    copies.truncate(PROOF_COPIES_MAX);
    let (seals, offered) = (node.seals.enabled(), AutoSeal { check_key, root_key: Bytes::new(), copies });
    signature.verify(&check_key, &signed_message(claimant)) && decrypt_offered_key(&seals, &offered).await.is_ok()
}

/// # Errors
/// If the claimant answers at none of this node's targets, and has no valid proof.
pub(super) async fn require_known(node: &Node, claimant: &NodeName, proof: Option<SealProof>) -> Result<()> {
    let peers = &node.self_init.peers;
    let search = async {
        loop {
            let found = peers.peer_found.notified();
            if peers.names.lock().contains(claimant) {
                return;
            }
            peers.search_wanted.notify_one();
            found.await;
        }
    };
    tokio::select! {
        biased;
        found = tokio::time::timeout(SEARCH_WAIT, search) => found.map_err(|_| {
            Error::invalid(format!(
                "the claimant {:?} answers at none of this node's retry_join targets, and has not proved the same seal",
                claimant.node_id
            ))
        }),
        true = is_proven(node, claimant, proof) => Ok(()),
    }
}
