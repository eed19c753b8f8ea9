//! Joining a cluster, on the side of the active node (protocol.md, section 3): a new node proves that it has the seal
//! key, and the active node admits it. [`holdfast_raft::join`] has the messages, and the server sends them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::Node;
use crate::autopilot::{autopilot_config, is_stable};
use crate::non_voters::{has_non_voter_request, should_become_voter};
use crate::seal::{self, ChallengeKey};
use crate::self_init::progress::require_requests_done;
use crate::state::{Secrets, UnsealedKeys};
use crate::unseal::response_without_envelope;
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_base::records::plain;
use holdfast_base::records::schema::Kind as Record;
use holdfast_base::runtime::Entropy;
use holdfast_base::runtime::delay::hold_point;
use holdfast_base::runtime::failpoint::mark;
use holdfast_raft::MemberStatus;
use holdfast_raft::command::CommandBody;
use holdfast_raft::grant::PublicKey;
use holdfast_raft::join::{Challenge, ChallengeResponse, GrantReply, SealAccess, granter};
use holdfast_raft::transport::MessageKind;
use holdfast_raft::types::{Incarnation, Member};

/// Time limit for the answer to a challenge. It is long because operators may need hours to enter the shares.
const CHALLENGE_LIFETIME: Duration = Duration::from_secs(24 * 3600);

/// Answer of a member to a joining node on the cluster port.
#[derive(Debug, Serialize, Deserialize)]
pub enum JoinReply {
    Challenge(Box<Challenge>),
    /// The node was admitted.
    Granted(Box<GrantReply>),
    /// This node is not the active one. Contains the cluster address of the active node.
    Elsewhere(String),
    /// Contains the reason.
    Refused(String),
}

/// Encrypts and decrypts challenges.
pub(crate) struct ChallengeCipher<'a>(pub(crate) ChallengeKey, pub(crate) &'a Entropy);

impl SealAccess for ChallengeCipher<'_> {
    fn seal(&self, plain: &[u8]) -> Vec<u8> {
        match plain.try_into() {
            Ok(bytes) => self.0.seal(bytes, self.1),
            Err(_) => Vec::new(),
        }
    }

    fn open(&self, sealed: &[u8]) -> Option<Vec<u8>> {
        self.0.open(sealed).ok().map(|key| key.danger_expose().to_vec())
    }
}

// ---- the active node ----

impl Node {
    /// Creates a challenge for a node that wants to join.
    ///
    /// # Errors
    /// [`Error::Standby`] if this node is not the active one.
    pub async fn create_join_challenge(&self) -> Result<Challenge> {
        if self.runtime.is_rehearsal() {
            return Err(Error::invalid(crate::REHEARSAL));
        }
        let unsealed = self.require_unsealed_active().await?;
        self.require_no_running_original()?;
        require_requests_done(self).await?;
        hold_point("join-challenge").await;
        let seal_config: Option<plain::SealConfig> = self.state.read_plain(Record::SealConfig).await?;
        let seal_config = seal_config.ok_or_else(|| Error::Internal("the seal's record is missing".into()))?;
        if seal::auto::seal_check_key(&seal_config)? != unsealed.secrets.check_key {
            mark("join-during-rekey");
            return Err(Error::Unavailable("the unseal shares are being replaced: ask again".into()));
        }
        // Anybody can get a challenge, so it does not contain the encrypted root key. A joining node gets that with the
        // log.
        let seal_config = seal::auto::without_root_key(&seal_config)?;
        let secrets = &unsealed.secrets;
        let entropy = &self.runtime.entropy;
        let challenge_key = ChallengeKey::from_slice(secrets.challenge_key.danger_expose())
            .ok_or_else(|| Error::Internal("the challenge key is malformed".into()))?;
        let granter_key = self.raft.identity().public_key();
        let (now, init) = (self.runtime.clock.now(), secrets.cluster.clone());
        let access = ChallengeCipher(challenge_key, entropy);
        let cookie_key = &secrets.cookie_key;
        Ok(granter::create_challenge(
            &access,
            cookie_key,
            entropy,
            now,
            CHALLENGE_LIFETIME,
            seal_config,
            init,
            granter_key,
        ))
    }

    /// Admits a node that has answered its challenge, as a learner. The active node makes it a voter when it has caught up.
    ///
    /// # Errors
    /// [`Error::Standby`] if this node is not the active one; 400 if the answer is wrong, or its sender is too old.
    pub async fn admit_learner(&self, answer: &ChallengeResponse) -> Result<GrantReply> {
        hold_point("join-answer").await;
        let unsealed = self.require_unsealed_active().await?;
        self.require_no_running_original()?;
        // Only a node with a valid proof can make this node connect to an address.
        check_challenge_response(self, &unsealed.secrets, answer)?;
        self.raft
            .transport()
            .check_join_partner(&answer.cluster_address, answer.public_key)
            .await
            .map_err(Error::invalid)?;
        // The members may have changed meanwhile.
        let granted = check_challenge_response(self, &unsealed.secrets, answer)?;
        if !granted.members.contains_key(&answer.incarnation) {
            let (label, address) = (answer.label.clone(), answer.cluster_address.clone());
            self.raft.add_learner(answer.incarnation, Member { label, address, public_key: answer.public_key }).await?;
            tracing::info!(self = answer.label, "a new node was admitted and receives the data");
        }
        Ok(granted)
    }

    /// Background job: makes a learner that has caught up a voter. The learner replaces members with the same name, or
    /// silent ones at its address.
    pub async fn promote_learners(&self, unsealed: &UnsealedKeys) -> Result<bool> {
        hold_point("learner-search").await;
        let (members, peers) = (self.raft.members(), self.raft.transport().peers());
        let peer = |id| peers.iter().find(|peer| peer.incarnation == id && peer.connected);
        let own = self.raft.identity().incarnation();
        // A demoted node leads until a voter can take over. It has no connection to itself.
        let is_leader = |id: Incarnation| id == own;
        // Promotes only connected learners: a learner that was lost after it caught up would replace its own successor.
        let ready = |member: &&MemberStatus| {
            let id = member.incarnation;
            !member.voter && (is_leader(id) || peer(id).is_some() && self.raft.has_caught_up(id))
        };
        let mut voter = None;
        for learner in members.iter().filter(ready) {
            if should_become_voter(self, unsealed, learner).await? {
                voter = Some(learner);
                break;
            }
        }
        let Some(learner) = voter else { return Ok(false) };
        let others = || members.iter().filter(|other| other.incarnation != learner.incarnation);
        let mut replaced: Vec<_> = others().filter(|other| other.label == learner.label).collect();
        // A node that kept its name has found its predecessor. Its address may have belonged to any other member.
        if !replaced.iter().any(|old| old.voter) {
            let at_address: Vec<_> =
                others().filter(|other| other.label != learner.label && other.address == learner.address).collect();
            if are_all_silent(self, &at_address).await {
                replaced.extend(at_address);
            }
        }
        // A learner that replaces a lost voter is promoted at once, and so is the leader. Others must first be stable.
        if replaced.is_empty()
            && learner.incarnation != own
            && !is_stable(self, &autopilot_config(self, unsealed).await?, learner.incarnation)
        {
            return Ok(false);
        }
        // A new node is admitted only if the old member with the same name was lost. So if the old member was in contact
        // recently, it has come back.
        let recent = self.raft.transport().config().dead_after / 2;
        let is_back = |other: &&MemberStatus| {
            other.voter
                && (other.incarnation == own || peer(other.incarnation).is_some_and(|peer| peer.is_recent(recent)))
        };
        let returned = replaced.iter().copied().filter(|old| old.label == learner.label).find(is_back);
        if let Some(old) = returned {
            mark("replaced-member-is-back");
            // If the old member was lost a moment ago, this node may not have noticed yet. So the old member must answer
            // now.
            if old.incarnation != own && !self.raft.is_reachable(old.incarnation, recent).await {
                return Ok(false);
            }
            tracing::warn!(self = learner.label, "two nodes have this node_id: removing the newer one");
            self.mark_removal(unsealed, learner, false).await?;
            return Ok(false);
        }
        for old in &replaced {
            self.mark_removal(unsealed, old, true).await?;
        }
        let ids: BTreeSet<Incarnation> = replaced.iter().map(|old| old.incarnation).collect();
        hold_point("learner-caught-up").await;
        self.raft.promote(learner.incarnation, ids).await?;
        tracing::info!(self = learner.label, replaced = replaced.len(), "a new node has caught up and votes now");
        Ok(true)
    }

    /// Serves `sys/storage/raft/bootstrap/challenge`.
    pub async fn serve_bootstrap_challenge(&self) -> Result<Response> {
        let challenge = self.create_join_challenge().await?;
        Ok(response_without_envelope(
            serde_json::to_value(challenge).map_err(|error| Error::Internal(error.to_string()))?,
        ))
    }

    /// Serves `sys/storage/raft/bootstrap/answer`.
    pub async fn serve_bootstrap_answer(&self, request: &Request) -> Result<Response> {
        let granted = self.admit_learner(&parse_body(request)?).await?;
        Ok(response_without_envelope(
            serde_json::to_value(granted).map_err(|error| Error::Internal(error.to_string()))?,
        ))
    }

    /// Registers the handlers for messages from other members and joining nodes.
    pub fn serve_cluster_port(&self) {
        crate::unseal::broadcast::serve_seals(self);
        crate::unseal::auto_unseal::members::serve_seal_changes(self);
        crate::health::probe::serve_probes(self);
        let transport = self.raft.transport();
        let this = self.clone();
        transport.register(
            MessageKind::Status,
            Arc::new(move |_, _| {
                let node = this.clone();
                Box::pin(async move {
                    let mut info = node.node_info();
                    info.non_voter |= has_non_voter_request(&node).await.map_err(|error| error.to_string())?;
                    Ok(bytes::Bytes::from(info.to_text()))
                })
            }),
        );
        let this = self.clone();
        transport.register(
            MessageKind::Propose,
            Arc::new(move |_, bytes| {
                let node = this.clone();
                Box::pin(async move { serve_propose(&node, &bytes).await })
            }),
        );
        for kind in [MessageKind::JoinChallenge, MessageKind::JoinAnswer] {
            let this = self.clone();
            transport.register(
                kind,
                Arc::new(move |peer, bytes| {
                    let node = this.clone();
                    Box::pin(async move {
                        let reply = serve_join(&node, kind, peer.public_key, &bytes).await?;
                        Ok(holdfast_raft::join::encode(&reply))
                    })
                }),
            );
        }
        self.serve_relatives();
        let this = self.clone();
        transport.on_removed(Arc::new(move |incarnation| this.removal_index(incarnation)));
    }
}

fn check_challenge_response(node: &Node, secrets: &Secrets, answer: &ChallengeResponse) -> Result<GrantReply> {
    let transport = node.raft.transport();
    let members = node.raft.member_map();
    let mut addresses = transport.address_book().signed_peers();
    addresses.extend(transport.signed_peer());
    let peers = transport.peers();
    let context = granter::GrantContext {
        cookie_key: &secrets.cookie_key,
        cluster_id: &secrets.cluster.cluster_id,
        cluster_key: secrets.cluster_key.signing_key(),
        cluster_keys: &secrets.cluster.cluster_keys,
        public_key: node.raft.identity().public_key(),
        now: node.runtime.clock.now(),
        members: &members,
        addresses,
        connected: &|id| {
            // This node is available, although it has no connection to itself.
            if id == node.raft.identity().incarnation() {
                return Some(transport.advertised_address());
            }
            let peer = peers.iter().find(|peer| peer.incarnation == id && peer.connected)?;
            Some(peer.address.clone().unwrap_or_default())
        },
        removed: &|id| node.removal_index(id).is_some(),
    };
    granter::issue_grant(context, answer).map_err(|error| Error::invalid(error.to_string()))
}

/// Returns whether none of these members answers now. An address that two running nodes advertise identifies no node.
async fn are_all_silent(node: &Node, members: &[&MemberStatus]) -> bool {
    let (own, patience) = (node.raft.identity().incarnation(), node.raft.transport().config().dead_after / 2);
    for member in members {
        if member.incarnation == own || node.raft.is_reachable(member.incarnation, patience).await {
            return false;
        }
    }
    true
}

pub(crate) fn parse_body<T: DeserializeOwned>(request: &Request) -> Result<T> {
    serde_json::from_value(Value::Object(request.data.clone())).map_err(|error| Error::invalid(error.to_string()))
}

// ---- the cluster port ----

async fn serve_join(node: &Node, kind: MessageKind, key: PublicKey, bytes: &[u8]) -> Result<JoinReply, String> {
    let outcome = match kind {
        MessageKind::JoinChallenge => {
            node.create_join_challenge().await.map(|challenge| JoinReply::Challenge(Box::new(challenge)))
        }
        _ => {
            let answer: ChallengeResponse = holdfast_raft::join::decode(bytes)?;
            if answer.public_key != key {
                return Ok(JoinReply::Refused("the answer and the connection have different node keys".into()));
            }
            node.admit_learner(&answer).await.map(|granted| JoinReply::Granted(Box::new(granted)))
        }
    };
    Ok(match outcome {
        Ok(reply) => reply,
        Err(Error::Standby) => {
            let members = node.raft.members();
            let leader = members.iter().find(|member| member.leader);
            JoinReply::Elsewhere(leader.map_or_else(String::new, |leader| leader.address.clone()))
        }
        Err(error) => JoinReply::Refused(error.to_string()),
    })
}

/// Proposes a seal or its lifting for another member. The leader does this even if it is sealed.
async fn serve_propose(node: &Node, bytes: &[u8]) -> Result<bytes::Bytes, String> {
    let body = holdfast_raft::command::Command(bytes::Bytes::copy_from_slice(bytes)).decode();
    let body = body.map_err(|error| error.to_string())?;
    match body {
        CommandBody::Seal { .. } | CommandBody::Unseal { .. } => {}
        _ => return Err("members may forward only a seal or its lifting".into()),
    }
    node.state.propose(body).await.map_err(|error| error.to_string())?;
    Ok(bytes::Bytes::new())
}

/// Proposes a seal or its lifting, on this node or through the leader.
pub(crate) async fn propose_at_leader(node: &Node, body: CommandBody) -> Result<()> {
    let encoded = holdfast_raft::command::Command::encode(&body);
    match node.state.propose(body).await {
        Err(Error::Standby) => {}
        outcome => return outcome.map(drop),
    }
    let own = node.raft.identity().incarnation();
    let leader = node.raft.leader().filter(|leader| *leader != own).ok_or(Error::Standby)?;
    let handed = node.raft.transport().call(leader, MessageKind::Propose, encoded.0, Duration::from_secs(5)).await;
    handed.map(drop).map_err(|error| Error::Unavailable(error.to_string()))
}
