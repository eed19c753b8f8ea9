//! Chooses the one node that creates a cluster, and creates it (ADR 23).
//!
//! A node that wants to found a cluster first sets its *claim*, and then asks all nodes. Each node stores the name of
//! the claimant before it answers. The claimant continues only if no answer shows a cluster or another claim, and if
//! every claimant that any node has ever stored has answered too. Two founders would have asked one common node, so one
//! of them would have seen the claim or the cluster of the other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use serde::{Deserialize, Serialize};

use super::claimants::{CLAIMANTS_MAX, NodeName};
use super::{claimants, progress};
use crate::Node;
use crate::seal::InitResult;
use crate::seal::init::{AutoInitParams, init_auto};
use crate::unseal::init::{commit_first_records, first_records, initial_key_copies};
use crate::unseal::response_without_envelope;
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_base::records::codec::{self, Record};
use holdfast_base::runtime::delay::hold_point;
use holdfast_base::runtime::failpoint::mark;

/// File in the data directory with a [`FoundingRecord`].
const FOUNDING_FILE: &str = "founding";

/// Maximum length of each part of a [`NodeName`] in bytes.
const NAME_BYTES_MAX: usize = 128;

/// The state of the founding that must outlive a crash.
#[derive(Default, Serialize, Deserialize)]
struct FoundingRecord {
    /// The incarnation of each `node_id` that has sent a claim.
    claimants: BTreeMap<String, String>,
    /// Number of nodes that accepted the claim of this node; 0 if it has won none.
    node_count: usize,
}

impl Record for FoundingRecord {
    const NAME: &'static str = "state of the founding";
}

impl FoundingRecord {
    async fn load(node: &Node) -> Result<FoundingRecord> {
        let path = node.raft.data_dir().join(FOUNDING_FILE);
        let stored = node.raft.disk().read_if_exists(&path).await;
        let stored = stored.map_err(|error| Error::Internal(format!("{}: {error}", path.display())))?;
        Ok(stored.map(|bytes| codec::decode_at(FOUNDING_FILE, &bytes)).transpose()?.unwrap_or_default())
    }

    async fn store(&self, node: &Node) -> Result<()> {
        let path = node.raft.data_dir().join(FOUNDING_FILE);
        let stored = node.raft.disk().replace(&path, codec::encode(self)).await;
        stored.map_err(|error| Error::Internal(format!("{}: {error}", path.display())))
    }
}

/// Returns the smallest majority of this number of nodes.
fn quorum_of(node_count: usize) -> usize {
    node_count / 2 + 1
}

/// The answer of `sys/storage/raft/bootstrap/claim`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum FoundingStatus {
    /// The node belongs to a cluster, creates one, or joins one.
    HasCluster,
    NoCluster {
        node: NodeName,
        /// Whether the node is about to found a cluster.
        is_claiming: bool,
        /// The other nodes that have ever sent a claim to the node.
        claimants: Vec<NodeName>,
    },
}

/// The answers of one round of questions.
pub struct Survey {
    pub own: FoundingStatus,
    /// The answers of all addresses, which may include this node, and one node several times.
    pub answers: Vec<FoundingStatus>,
    /// The addresses without an answer, each with its error.
    pub silent: Vec<String>,
}

/// The reason why a node may not found a cluster now.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("a cluster exists already")]
    ClusterExists,
    #[error("another node is about to found the cluster")]
    OtherClaim,
    #[error("only {found} of {expected} nodes answer")]
    TooFew { found: usize, expected: usize },
    #[error("{0} of the addresses in retry_join do not answer")]
    Silent(usize),
    #[error("two nodes have the node_id {0:?}")]
    SameName(String),
    #[error("the node {0:?} may have founded the cluster, and does not answer")]
    ClaimantMissing(String),
}

impl Survey {
    /// Returns the number of nodes if this node may found the cluster. Without `expected`, every address must answer.
    ///
    /// # Errors
    /// The first reason against it.
    pub fn judge(&self, expected: Option<usize>) -> Result<usize, Obstacle> {
        // The first one is this node.
        let mut nodes: Vec<&NodeName> = Vec::new();
        let (mut all_claimants, mut has_rival) = (Vec::<&NodeName>::new(), false);
        for status in std::iter::once(&self.own).chain(&self.answers) {
            let FoundingStatus::NoCluster { node, is_claiming, claimants } = status else {
                return Err(Obstacle::ClusterExists);
            };
            if nodes.iter().all(|known| known.incarnation != node.incarnation) {
                nodes.push(node);
            }
            has_rival |= *is_claiming && node.incarnation != nodes[0].incarnation;
            all_claimants.extend(claimants);
        }
        if has_rival {
            return Err(Obstacle::OtherClaim);
        }
        let mut names = BTreeSet::new();
        if let Some(twin) = nodes.iter().find(|node| !names.insert(&node.node_id)) {
            return Err(Obstacle::SameName(twin.node_id.clone()));
        }
        let (found, silent) = (nodes.len(), self.silent.len());
        match expected {
            Some(expected) if found < expected => return Err(Obstacle::TooFew { found, expected }),
            // A cluster that serves has a quorum of the expected nodes, so fewer silent addresses cannot hide one.
            Some(expected) if silent < quorum_of(expected) => {}
            None if silent == 0 => {}
            _ => return Err(Obstacle::Silent(silent)),
        }
        // A node with an emptied data directory answers for its earlier incarnation, whose cluster is gone.
        let has_answered = |claimant: &NodeName| {
            nodes.iter().any(|node| node.incarnation == claimant.incarnation || node.node_id == claimant.node_id)
        };
        match all_claimants.into_iter().find(|claimant| !has_answered(claimant)) {
            Some(missing) => {
                mark("claimant-is-missing");
                Err(Obstacle::ClaimantMissing(missing.node_id.clone()))
            }
            None => Ok(found),
        }
    }
}

impl Node {
    /// Serves `POST sys/storage/raft/bootstrap/claim`. Without a name in the request, it only returns the status.
    pub async fn serve_claim(&self, request: &Request) -> Result<Response> {
        let part = |field: &str| match request.text(field)?.unwrap_or_default() {
            text if text.len() > NAME_BYTES_MAX => {
                Err(Error::field(field, &format!("is longer than {NAME_BYTES_MAX} bytes")))
            }
            text => Ok(text),
        };
        let claimant = NodeName { incarnation: part("incarnation")?, node_id: part("node_id")? };
        let claimant = match (claimant.incarnation.is_empty(), claimant.node_id.is_empty()) {
            (true, true) => None,
            (false, false) => Some(claimant),
            _ => return Err(Error::invalid("a claim needs both incarnation and node_id")),
        };
        // A node without stanzas may have no targets, and any caller could initialize it anyway.
        if let Some(claimant) = &claimant
            && self.self_init.has_stanzas()
            && !has_cluster(self)
        {
            let proof = request.data.get("seal_proof").cloned().unwrap_or_default();
            let proof = serde_json::from_value(proof).map_err(|_| Error::field("seal_proof", "is malformed"))?;
            claimants::require_known(self, claimant, proof).await?;
        }
        let status = serde_json::to_value(self.founding_status(claimant).await?);
        Ok(response_without_envelope(status.map_err(|error| Error::Internal(error.to_string()))?))
    }

    pub fn own_name(&self) -> NodeName {
        let identity = self.raft.identity();
        NodeName { incarnation: format!("{:016x}", identity.incarnation()), node_id: identity.label() }
    }

    /// Stores the claimant durably, and then returns the status of this node.
    ///
    /// # Errors
    /// If the disk fails, or there are too many claimants.
    pub async fn founding_status(&self, claimant: Option<NodeName>) -> Result<FoundingStatus> {
        if has_cluster(self) {
            return Ok(FoundingStatus::HasCluster);
        }
        let _one_at_a_time = self.self_init.founding_file.lock().await;
        let (own, mut record) = (self.own_name(), FoundingRecord::load(self).await?);
        if let Some(claimant) = claimant.filter(|claimant| claimant.incarnation != own.incarnation) {
            let is_new = record.claimants.insert(claimant.node_id.clone(), claimant.incarnation).is_none();
            if record.claimants.len() > CLAIMANTS_MAX {
                return Err(Error::invalid(format!("{CLAIMANTS_MAX} nodes have claimed the founding already")));
            }
            // Also if the file has the name already: an earlier process may have ended before the file was durable.
            record.store(self).await?;
            if is_new {
                tracing::info!(node_id = ?claimant.node_id, "initialize: another node claims the founding of the cluster");
            }
        }
        let claimants =
            record.claimants.into_iter().map(|(node_id, incarnation)| NodeName { incarnation, node_id }).collect();
        let is_claiming = self.self_init.is_claiming.load(Ordering::SeqCst);
        Ok(match has_cluster(self) {
            true => FoundingStatus::HasCluster,
            false => FoundingStatus::NoCluster { node: own, is_claiming, claimants },
        })
    }

    /// Returns whether this node has begun a cluster whose first records are missing.
    ///
    /// # Errors
    /// If the state cannot be read.
    pub async fn is_founding_interrupted(&self) -> Result<bool> {
        let has_begun = self.raft.identity().cluster().is_none() && self.raft.has_members();
        Ok(has_begun && self.seal_config().await?.is_none())
    }

    /// Creates the keys of a new cluster without recovery shares. It stores nothing.
    ///
    /// # Errors
    /// If a seal does not work, or this node cannot write.
    pub async fn create_founding_keys(&self) -> Result<InitResult> {
        Ok(self.create_keys_and_claim().await?.0)
    }

    /// Like [`Node::create_founding_keys`], and signs the claim of this node with the new seal key.
    pub async fn create_keys_and_claim(&self) -> Result<(InitResult, claimants::Claim)> {
        self.raft.can_write()?;
        let copies = initial_key_copies(self, &self.seals.enabled()).await?;
        let (cluster_id, key, copies) = copies.ok_or_else(|| Error::invalid("the configuration has no auto-unseal"))?;
        let claim = claimants::Claim::sign(self.own_name(), &key, copies.clone());
        let auto = AutoInitParams { cluster_id, key, copies, recovery: None, shares_open: self.seals.has_shares() };
        Ok((init_auto(auto, &self.settings.cluster_name, self.runtime.clock.now(), &self.runtime.entropy), claim))
    }

    /// Stores the number of nodes that have accepted the claim of this node. The cluster will wait for a quorum of them.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn store_founding_node_count(&self, node_count: usize) -> Result<()> {
        let _one_at_a_time = self.self_init.founding_file.lock().await;
        FoundingRecord { node_count, ..FoundingRecord::load(self).await? }.store(self).await
    }

    /// Creates an unfinished cluster with this node, which has won the claim or was interrupted.
    ///
    /// # Errors
    /// If the disk fails. The call can be repeated.
    pub async fn found_cluster(&self, keys: &InitResult) -> Result<()> {
        hold_point("founding").await;
        self.unsealing.drop_shares();
        self.raft.initialize(&self.raft.transport().advertised_address()).await.map_err(Error::Unavailable)?;
        self.wait_for_leadership().await?;
        // After a restart, the records may be in the log but not yet in the state.
        self.state.linearize().await?;
        if self.seal_config().await?.is_some() {
            return Ok(());
        }
        hold_point("init").await;
        let quorum = quorum_of(FoundingRecord::load(self).await?.node_count);
        let (mut txn, root_token) = first_records(self, keys);
        progress::begin(&mut txn, root_token, quorum);
        commit_first_records(self, txn).await?;
        self.runtime.trace.event("founding", format_args!("founded a cluster"));
        tracing::warn!(
            cluster = keys.record.cluster_name,
            cluster_id = keys.record.cluster_id,
            "initialize: this node has founded the cluster, which is new and empty; if these nodes had data before, \
             restore a snapshot"
        );
        // The unseal makes this node a member.
        self.seals.wake();
        Ok(())
    }
}

/// The log counts too, because Raft reports its membership only a moment after a start.
fn has_cluster(node: &Node) -> bool {
    node.is_in_cluster() || node.raft.log_end().is_some() || node.joining_seal_config().is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the node `a` for `a`, and another incarnation of it for `a2`.
    fn name(text: &str) -> NodeName {
        NodeName { incarnation: text.into(), node_id: text[..1].into() }
    }

    /// Judges the answers to `a`. `b!` claims, `b>d` has stored a claim of `d`, `*` has a cluster, `-` is silent.
    fn judge(answers: &str, expected: Option<usize>) -> Result<usize, Obstacle> {
        let status = |text: &str| {
            let (node, claimant) = text.split_once('>').unzip();
            let node = node.unwrap_or(text);
            match node {
                "*" => FoundingStatus::HasCluster,
                _ => FoundingStatus::NoCluster {
                    node: name(node.trim_end_matches('!')),
                    is_claiming: node.ends_with('!'),
                    claimants: claimant.map(name).into_iter().collect(),
                },
            }
        };
        let (silent, answers): (Vec<&str>, Vec<&str>) = answers.split_whitespace().partition(|text| *text == "-");
        let (silent, answers) = (silent.into_iter().map(String::from), answers.into_iter().map(status));
        Survey { own: status("a!"), answers: answers.collect(), silent: silent.collect() }.judge(expected)
    }

    #[test]
    fn golden_bytes() {
        let record = FoundingRecord { claimants: BTreeMap::from([("a".into(), "7".into())]), node_count: 3 };
        assert_eq!(&codec::encode(&record)[..], b"\x01\x01\x01a\x017\x03");
    }

    #[test]
    fn nodes_count_once_at_any_number_of_addresses() {
        assert_eq!(judge("", None), Ok(1));
        assert_eq!(judge("b c", Some(3)), Ok(3));
        assert_eq!(judge("a! b b c", None), Ok(3));
        assert_eq!(judge("a! a! b b", Some(3)), Err(Obstacle::TooFew { found: 2, expected: 3 }));
        assert_eq!(judge("b b2", Some(3)), Err(Obstacle::SameName("b".into())));
    }

    #[test]
    fn one_cluster_or_claim_prevents_the_founding() {
        assert_eq!(judge("b c d *", Some(3)), Err(Obstacle::ClusterExists));
        assert_eq!(judge("b c d!", Some(3)), Err(Obstacle::OtherClaim));
    }

    #[test]
    fn silent_addresses_must_be_fewer_than_a_quorum() {
        assert_eq!(judge("b c -", None), Err(Obstacle::Silent(1)));
        assert_eq!(judge("b c -", Some(3)), Ok(3));
        assert_eq!(judge("b c d e - -", Some(3)), Err(Obstacle::Silent(2)));
        assert_eq!(judge("b -", Some(1)), Err(Obstacle::Silent(1)), "a cluster of one node grows");
    }

    #[test]
    fn every_earlier_claimant_must_answer() {
        assert_eq!(judge("b>d c", Some(3)), Err(Obstacle::ClaimantMissing("d".into())));
        assert_eq!(judge("b>d c>a d", Some(3)), Ok(4));
        assert_eq!(judge("b>d c d2", Some(3)), Ok(4), "its data directory was emptied");
    }
}
