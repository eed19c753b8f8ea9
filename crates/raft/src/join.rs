//! The join protocol, without I/O (protocol.md, section 3): a node proves that it can open the cluster's seal, and the
//! cluster proves the same to the node, before a grant is made and accepted.
//!
//! 1. [`granter::create_challenge`]: 32 random bytes sealed by the seal, with a cookie that holds them for any active node.
//! 2. [`joiner::solve_challenge`]: the joiner decrypts the bytes, maybe hours later, and proves that with an HMAC; the bytes
//!    are never sent back.
//! 3. [`granter::issue_grant`]: the active node checks the answer and returns a grant and the member list, under an HMAC of
//!    its own.
//! 4. [`joiner::verify_grant_reply`]: the joiner checks that HMAC. The caller then stores the grant with
//!    [`Identity::join_cluster`](crate::identity::Identity::enter).
//!
//! An attacker between the nodes can pass messages on but cannot open the seal. So it can neither get a grant for
//! another key nor make a joining node accept another cluster.

use std::collections::BTreeMap;

use bytes::Bytes;
use hmac::{Hmac, KeyInit, Mac};
use serde::{Deserialize, Serialize};
use sha2::Sha256;
use zeroize::Zeroizing;

use crate::address_book::SignedPeer;
use crate::grant::{Grant, PublicKey};
use crate::types::{Incarnation, Member};
use holdfast_base::records::plain;
use holdfast_base::runtime::UnixTime;

/// The seal operations that joining needs, without root key and keyring. An implementation must bind its ciphertext
/// to this use (by associated data), so that other data that the seal has encrypted cannot serve as a challenge.
pub trait SealAccess: Send + Sync {
    /// Encrypts bytes with the seal key.
    fn seal(&self, plain: &[u8]) -> Vec<u8>;
    /// Decrypts the result of [`seal`](SealAccess::seal); returns `None` if the bytes were encrypted in another way.
    fn open(&self, sealed: &[u8]) -> Option<Vec<u8>>;
}

/// A challenge that only a node with the unseal shares can answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Challenge {
    /// Number of shares, threshold and check key of the seal.
    pub seal_config: plain::SealConfig,
    /// Id, name and public keys of the cluster. The joiner trusts them only after it has opened the seal.
    pub init: plain::Init,
    /// 32 random bytes, encrypted by the seal.
    #[serde(with = "base64_if_text")]
    pub sealed: Vec<u8>,
    /// The same bytes and an expiry, encrypted so that any active node can check them.
    #[serde(with = "base64_if_text")]
    pub cookie: Vec<u8>,
    /// Public key of the node that expects the answer.
    pub granter_key: PublicKey,
}

/// The answer of the joining node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChallengeResponse {
    #[serde(with = "base64_if_text")]
    pub cookie: Vec<u8>,
    pub incarnation: Incarnation,
    pub public_key: PublicKey,
    pub label: String,
    /// `host:port` of the joiner's cluster listener.
    pub cluster_address: String,
    /// Public key of the node that this answer is for.
    pub granter_key: PublicKey,
    /// HMAC over the other fields; its key is the challenge's bytes.
    #[serde(with = "base64_if_text")]
    pub proof: Vec<u8>,
}

/// The response to an accepted answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantReply {
    pub grant: Grant,
    /// Public halves of the cluster key, newest first.
    pub cluster_keys: Vec<PublicKey>,
    pub members: BTreeMap<Incarnation, Member>,
    pub addresses: Vec<SignedPeer>,
    /// HMAC over the other fields and the joining node's answer; its key is the challenge's bytes.
    #[serde(with = "base64_if_text")]
    pub proof: Vec<u8>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinError {
    #[error("the challenge cannot be opened with this seal: wrong shares, or another cluster")]
    Seal,
    #[error("the challenge was not made by this cluster; ask for a new one")]
    Cookie,
    #[error("the challenge has expired; ask for a new one")]
    Expired,
    #[error("the answer belongs to another node's challenge: send it to the active node")]
    OtherGranter,
    #[error("the proof is wrong")]
    Proof,
    /// Another node with this label is connected.
    #[error("a node with node_id \"{label}\" is already connected, at {address}: give this node another node_id")]
    LabelInUse { label: String, address: String },
    /// A member with another key has this incarnation.
    #[error("another node has this incarnation")]
    IncarnationInUse,
    #[error("this node was removed from the cluster; move its data directory aside and join as a new node")]
    Removed,
    #[error("the grant is not for this node")]
    Grant,
}

/// The active node's part of the protocol.
pub mod granter {
    use aes_gcm::Aes256Gcm;
    use aes_gcm::aead::{Aead, KeyInit, Payload};
    use ed25519_dalek::SigningKey;

    use super::*;
    use holdfast_base::runtime::Entropy;

    /// Makes a challenge that can be answered until `lifetime` after `now`. The `cookie_key` is behind the barrier,
    /// so any active node can check the answer, and no node has to store the challenge.
    pub fn create_challenge(
        seal: &dyn SealAccess,
        cookie_key: &[u8; 32],
        entropy: &Entropy,
        now: UnixTime,
        lifetime: std::time::Duration,
        seal_config: plain::SealConfig,
        init: plain::Init,
        granter_key: PublicKey,
    ) -> Challenge {
        let bytes = Zeroizing::new(entropy.bytes::<32>());
        let expires = now.plus(lifetime);
        let mut plain = Zeroizing::new(bytes.to_vec());
        plain.extend_from_slice(&expires.0.to_le_bytes());
        let nonce: [u8; NONCE] = entropy.bytes();
        let associated = associated_data(&init.cluster_id);
        let encrypted = Aes256Gcm::new(cookie_key.into())
            .encrypt(&nonce.into(), Payload { msg: &plain, aad: &associated })
            .expect("a cookie always encrypts");
        let cookie = [nonce.as_slice(), &encrypted].concat();
        Challenge { seal_config, init, sealed: seal.seal(bytes.as_slice()), cookie, granter_key }
    }

    /// The data that [`grant`] needs.
    pub struct GrantContext<'a> {
        pub cookie_key: &'a [u8; 32],
        pub cluster_id: &'a str,
        pub cluster_key: &'a SigningKey,
        /// Public halves of the cluster key, newest first.
        pub cluster_keys: &'a [PublicKey],
        /// Public key of this node.
        pub public_key: PublicKey,
        pub now: UnixTime,
        pub members: &'a BTreeMap<Incarnation, Member>,
        pub addresses: Vec<SignedPeer>,
        /// Returns the address of a member if the member is connected.
        pub connected: &'a dyn Fn(Incarnation) -> Option<String>,
        pub removed: &'a dyn Fn(Incarnation) -> bool,
    }

    /// Checks an answer and makes the grant. The same answer always gets the same grant; nothing is stored.
    ///
    /// # Errors
    /// [`JoinError`] if a proof fails, or if the label or the incarnation belongs to another node.
    pub fn issue_grant(context: GrantContext<'_>, answer: &ChallengeResponse) -> Result<GrantReply, JoinError> {
        let bytes = open_cookie(&context, &answer.cookie)?;
        if answer.granter_key != context.public_key {
            return Err(JoinError::OtherGranter);
        }
        let proved = compute_mac(&bytes, &answer.mac_input(context.cluster_id)).verify_slice(&answer.proof);
        proved.map_err(|_| JoinError::Proof)?;
        if (context.removed)(answer.incarnation) {
            return Err(JoinError::Removed);
        }
        check_member_conflicts(&context, answer)?;
        let grant =
            Grant::sign(context.cluster_key, context.cluster_id, answer.incarnation, answer.public_key, &answer.label);
        let mut granted = GrantReply {
            grant,
            cluster_keys: context.cluster_keys.to_vec(),
            members: context.members.clone(),
            addresses: context.addresses,
            proof: Vec::new(),
        };
        granted.proof = finalize_mac(compute_mac(&bytes, &granted.mac_input(context.cluster_id, answer)));
        Ok(granted)
    }

    fn open_cookie(context: &GrantContext<'_>, cookie: &[u8]) -> Result<Zeroizing<[u8; 32]>, JoinError> {
        let (nonce, encrypted) = cookie.split_first_chunk::<NONCE>().ok_or(JoinError::Cookie)?;
        let associated = associated_data(context.cluster_id);
        let plain = Aes256Gcm::new(context.cookie_key.into())
            .decrypt(nonce.into(), Payload { msg: encrypted, aad: &associated });
        let plain = Zeroizing::new(plain.map_err(|_| JoinError::Cookie)?);
        let (bytes, expires) = plain.split_first_chunk::<32>().ok_or(JoinError::Cookie)?;
        let expires = i64::from_le_bytes(expires.try_into().map_err(|_| JoinError::Cookie)?);
        if context.now.0 >= expires {
            return Err(JoinError::Expired);
        }
        Ok(Zeroizing::new(*bytes))
    }

    fn check_member_conflicts(context: &GrantContext<'_>, answer: &ChallengeResponse) -> Result<(), JoinError> {
        if let Some(member) = context.members.get(&answer.incarnation)
            && member.public_key != answer.public_key
        {
            return Err(JoinError::IncarnationInUse);
        }
        for (incarnation, member) in context.members {
            if *incarnation != answer.incarnation
                && member.label == answer.label
                && let Some(address) = (context.connected)(*incarnation)
            {
                return Err(JoinError::LabelInUse { label: answer.label.clone(), address });
            }
        }
        Ok(())
    }

    fn associated_data(cluster_id: &str) -> Vec<u8> {
        [b"holdfast join cookie\0".as_slice(), cluster_id.as_bytes()].concat()
    }

    /// Length of an AES-GCM nonce in bytes.
    const NONCE: usize = 12;
}

/// The joining node's part of the protocol.
pub mod joiner {
    use super::*;

    /// Facts about the joining node.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct JoiningNode {
        pub incarnation: Incarnation,
        pub public_key: PublicKey,
        pub label: String,
        /// `host:port` of its cluster listener.
        pub cluster_address: String,
    }

    /// An opened challenge, which [`verify_grant_reply`] needs to verify the granter. It stays in memory only, and is wiped when
    /// dropped.
    pub struct OpenedChallenge {
        bytes: Zeroizing<[u8; 32]>,
        cluster_id: String,
        answer: ChallengeResponse,
    }

    /// Opens a challenge and answers it. `granter_key` is the public key that TLS has proved on the cluster port, or
    /// [`Challenge::granter_key`] over HTTP.
    ///
    /// # Errors
    /// If the seal cannot open the challenge.
    pub fn solve_challenge(
        challenge: &Challenge,
        seal: &dyn SealAccess,
        joiner: &JoiningNode,
        granter_key: PublicKey,
    ) -> Result<(ChallengeResponse, OpenedChallenge), JoinError> {
        let bytes = Zeroizing::new(seal.open(&challenge.sealed).ok_or(JoinError::Seal)?);
        let bytes = Zeroizing::new(<[u8; 32]>::try_from(bytes.as_slice()).map_err(|_| JoinError::Seal)?);
        let cluster_id = challenge.init.cluster_id.clone();
        let mut answer = ChallengeResponse {
            cookie: challenge.cookie.clone(),
            incarnation: joiner.incarnation,
            public_key: joiner.public_key,
            label: joiner.label.clone(),
            cluster_address: joiner.cluster_address.clone(),
            granter_key,
            proof: Vec::new(),
        };
        answer.proof = finalize_mac(compute_mac(&bytes, &answer.mac_input(&cluster_id)));
        Ok((answer.clone(), OpenedChallenge { bytes, cluster_id, answer }))
    }

    /// Checks a granted answer and returns the cluster to enter. Only a node that can open the seal can have made
    /// that answer.
    ///
    /// # Errors
    /// If a node that cannot open the seal made the answer, or if it belongs to another challenge.
    pub fn verify_grant_reply(
        opened: &OpenedChallenge,
        granted: &GrantReply,
    ) -> Result<crate::identity::Cluster, JoinError> {
        let proved = compute_mac(&opened.bytes, &granted.mac_input(&opened.cluster_id, &opened.answer));
        proved.verify_slice(&granted.proof).map_err(|_| JoinError::Proof)?;
        let (grant, answer) = (&granted.grant, &opened.answer);
        let fits = grant.cluster_id == opened.cluster_id
            && grant.incarnation == answer.incarnation
            && grant.public_key == answer.public_key
            && grant.verify(&granted.cluster_keys);
        if !fits {
            return Err(JoinError::Grant);
        }
        let (id, keys) = (opened.cluster_id.clone(), granted.cluster_keys.clone());
        Ok(crate::identity::Cluster { id, keys, grant: grant.clone() })
    }
}

impl ChallengeResponse {
    /// Returns the bytes that the joining node's HMAC covers.
    fn mac_input(&self, cluster_id: &str) -> Vec<u8> {
        let covered = (
            "join",
            cluster_id,
            &self.public_key,
            &self.granter_key,
            &self.label,
            self.incarnation,
            &self.cluster_address,
        );
        postcard::to_allocvec(&covered).expect("an answer always encodes")
    }
}

impl GrantReply {
    /// Returns the bytes that the granter's HMAC covers.
    fn mac_input(&self, cluster_id: &str, answer: &ChallengeResponse) -> Vec<u8> {
        let covered = (
            "grant",
            cluster_id,
            &answer.public_key,
            &answer.granter_key,
            (&self.grant, &self.cluster_keys, &self.members, &self.addresses),
        );
        postcard::to_allocvec(&covered).expect("a grant always encodes")
    }
}

fn compute_mac(bytes: &[u8; 32], message: &[u8]) -> Hmac<Sha256> {
    let mut mac = Hmac::<Sha256>::new_from_slice(bytes).expect("HMAC takes keys of any length");
    mac.update(message);
    mac
}

fn finalize_mac(mac: Hmac<Sha256>) -> Vec<u8> {
    mac.finalize().into_bytes().to_vec()
}

pub fn encode(message: &impl Serialize) -> Bytes {
    postcard::to_allocvec(message).expect("a join message always encodes").into()
}

pub fn decode<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    postcard::from_bytes(bytes).map_err(|error| format!("a malformed join message: {error}"))
}

/// Serialises bytes as they are for postcard, and as Base64 for text formats (JSON).
mod base64_if_text {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(super) fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        match serializer.is_human_readable() {
            true => STANDARD.encode(bytes).serialize(serializer),
            false => bytes.serialize(serializer),
        }
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        if !deserializer.is_human_readable() {
            return Vec::deserialize(deserializer);
        }
        let text = String::deserialize(deserializer)?;
        STANDARD.decode(text).map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests;
