//! Non-voters: members that have all data and serve requests, but do not count for the quorum. If an operator has
//! promoted or demoted a member, this is stored under its name, and holds for a node that replaces it. Otherwise the
//! node's configuration or its join request decides.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Node;
use crate::state::UnsealedKeys;
use crate::state::settings;
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_base::records::codec::Record;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind};
use holdfast_raft::MemberStatus;
use holdfast_raft::barrier::BarrierTxn;
use holdfast_raft::grant::PublicKey;
use holdfast_raft::types::{Incarnation, Member};

/// Prefix of the settings, followed by the name of the node.
const PREFIX: &str = holdfast_base::records::schema::SUFFRAGES;

/// File in the data directory of a node that was asked to join as a non-voter. The node may restart before the active
/// node has stored that.
const REQUEST_FILE: &str = "non-voter";

/// Time limit for the question whether a node joins as a non-voter.
const ANSWER_WAIT: Duration = Duration::from_secs(2);

/// Time that a promote request waits until the node votes.
const PROMOTE_WAIT: Duration = Duration::from_secs(10);

/// Whether a node votes. The other fields are needed to add the node again: it can drop out of the membership if the
/// leader fails while it demotes the node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct VoterStatus {
    votes: bool,
    incarnation: Incarnation,
    address: String,
    public_key: PublicKey,
}

impl Record for VoterStatus {
    const NAME: &'static str = "setting";
}

impl VoterStatus {
    fn from_member(member: &MemberStatus, votes: bool) -> VoterStatus {
        let MemberStatus { incarnation, address, public_key, .. } = member;
        VoterStatus { votes, incarnation: *incarnation, address: address.clone(), public_key: *public_key }
    }
}

/// Stores whether the last request to join was for a non-voter.
pub(crate) async fn store_non_voter_request(node: &Node, non_voter: bool) -> Result<()> {
    let (disk, path) = (node.raft.disk(), node.raft.data_dir().join(REQUEST_FILE));
    if has_non_voter_request(node).await? == non_voter {
        return Ok(());
    }
    let stored = disk.replace(&path, bytes::Bytes::from(non_voter.to_string())).await;
    stored.map_err(|error| Error::Internal(format!("{}: {error}", path.display())))
}

/// Returns whether this node was asked to join as a non-voter, and does not vote.
pub(crate) async fn has_non_voter_request(node: &Node) -> Result<bool> {
    let own = node.raft.identity().incarnation();
    if node.raft.members().iter().any(|member| member.incarnation == own && member.voter) {
        return Ok(false);
    }
    let path = node.raft.data_dir().join(REQUEST_FILE);
    let stored = node.raft.disk().read_if_exists(&path).await;
    let stored = stored.map_err(|error| Error::Internal(format!("{}: {error}", path.display())))?;
    Ok(stored.is_some_and(|text| text == "true"))
}

/// Returns whether a learner becomes a voter after it has caught up.
pub(crate) async fn should_become_voter(node: &Node, unsealed: &UnsealedKeys, learner: &MemberStatus) -> Result<bool> {
    let mut txn = node.state.begin_in(unsealed, NamespaceId::ROOT);
    // The learner may replace a voter whose disk is full.
    txn.raw_txn().allow_disk_reserve();
    let name = format!("{PREFIX}{}", learner.label);
    let known: Option<VoterStatus> = settings::get(&mut txn, &name).await?;
    // The record's node may have been removed, and a restore may have brought back an outdated record.
    let is_replaced = |known: &VoterStatus| {
        node.raft.members().iter().any(|old| old.incarnation == known.incarnation && old.voter == known.votes)
    };
    let votes = match known {
        Some(known) if known.incarnation == learner.incarnation => return Ok(known.votes),
        Some(known) if is_replaced(&known) => known.votes,
        // If the node does not answer, the next round asks again.
        _ => match node.fetch_node_info_within(learner.incarnation, ANSWER_WAIT).await {
            Some(peer_info) => !peer_info.non_voter,
            None => return Ok(false),
        },
    };
    if !votes {
        settings::put(&mut txn, &name, &VoterStatus::from_member(learner, false));
        node.state.commit(txn).await?;
    }
    Ok(votes)
}

/// Returns whether a learner has caught up and stays without a vote.
pub(crate) async fn is_non_voter(txn: &mut BarrierTxn, learner: &MemberStatus) -> Result<bool> {
    let known: Option<VoterStatus> = settings::get(txn, &format!("{PREFIX}{}", learner.label)).await?;
    Ok(known.is_some_and(|known| !known.votes && known.incarnation == learner.incarnation))
}

impl Node {
    /// Background job: adds a node again that has dropped out of the membership while it was demoted.
    pub async fn restore_non_voters(&self, unsealed: &UnsealedKeys) -> Result<bool> {
        let from = schema::key(Kind::Setting, PREFIX.as_bytes());
        for key in self.raft.state().all_keys(&from).await? {
            let label = String::from_utf8_lossy(&key[from.len()..]).into_owned();
            let name = format!("{PREFIX}{label}");
            let Some(known) =
                settings::get::<VoterStatus>(&mut self.state.begin_in(unsealed, NamespaceId::ROOT), &name).await?
            else {
                continue;
            };
            let is_missing = || {
                let members = self.raft.member_map();
                let is_here = members.iter().any(|(id, member)| *id == known.incarnation || member.label == label);
                !is_here && self.removal_index(known.incarnation).is_none()
            };
            if known.votes || !is_missing() {
                continue;
            }
            // A member is missing between the two commits of its removal too.
            let _one_at_a_time = self.members.lock().await;
            // The mark is read first: the commit that deletes it also lists the member as removed.
            if !self.is_being_removed(known.incarnation).await? && is_missing() {
                let VoterStatus { incarnation, address, public_key, .. } = known;
                self.raft.add_learner(incarnation, Member { label, address, public_key }).await?;
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Serves `sys/storage/raft/promote` and `demote`.
    pub async fn set_voter_status(&self, unsealed: &UnsealedKeys, request: &Request, votes: bool) -> Result<Response> {
        let label = request.required_text("server_id")?;
        let one_at_a_time = self.members.lock().await;
        let members = self.raft.members();
        let member = members.iter().find(|member| member.label == label);
        let member = member.ok_or_else(|| Error::invalid(format!("no member has the node id {label:?}")))?;
        if !votes && member.voter {
            if members.iter().filter(|member| member.voter).count() == 1 {
                return Err(Error::invalid("the last voter cannot be demoted"));
            }
            self.check_quorum_without(member).await?;
            self.check_fit_voter_without(member).await?;
            if member.incarnation == self.raft.identity().incarnation() && self.try_step_down().await {
                // The new leader demotes this node.
                return Err(Error::Standby);
            }
        }
        let mut txn = self.state.begin_in(unsealed, NamespaceId::ROOT);
        txn.raw_txn().allow_disk_reserve();
        settings::put(&mut txn, &format!("{PREFIX}{label}"), &VoterStatus::from_member(member, votes));
        self.state.commit(txn).await?;
        if !votes {
            if member.voter {
                self.raft.demote(member.incarnation).await?;
                tracing::info!(self = label, "a voter was demoted");
            }
            return Ok(Response::empty());
        }
        // A background job promotes the node, and other jobs of its round need the lock.
        drop(one_at_a_time);
        self.work_signal.notify_one();
        let is_voter = || self.raft.members().iter().any(|member| member.label == label && member.voter);
        let promoted = async {
            while !is_voter() {
                tokio::time::sleep(holdfast_base::limits::ACTIVE_POLL).await;
            }
        };
        Ok(match tokio::time::timeout(PROMOTE_WAIT, promoted).await {
            Ok(()) => Response::empty(),
            Err(_) => Response::empty().warn(format!("{label} will vote when it has caught up")),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        let known = VoterStatus { votes: false, incarnation: 300, address: "a:1".into(), public_key: [7; 32] };
        holdfast_base::records::codec::assert_stored_as(
            &known,
            "0100ac0203613a310707070707070707070707070707070707070707070707070707070707070707",
        );
    }
}
