//! The activation token, which lets one cluster become a secondary. The secondary proves that it knows the token's
//! secret, and gets the root key. Both messages are bound to the keys that TLS has proved, so a party in between learns
//! nothing, even if it gets the token later.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::json;
use zeroize::Zeroizing;

use super::Replication;
use super::messages::{decode, encode};
use super::records::{self, PeerCluster, Secondary};
use crate::state::UnsealedKeys;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::{codec, plain};
use holdfast_raft::barrier::cipher::Key;
use holdfast_raft::barrier::{BarrierTxn, RootKey};
use holdfast_raft::grant::{Grant, PublicKey};
use holdfast_raft::sites::Mode;
use holdfast_raft::transport::{CallError, MessageKind, PeerInfo};

const PREFIX: &str = "hfdr1.";

/// Maximum number of secondaries of one primary, including unused tokens.
const SECONDARIES_MAX: usize = 8;

/// Maximum number of a secondary's cluster keys, and of its addresses.
const LISTED_MAX: usize = 64;

/// Deadline of one attempt to redeem a token, and of all attempts.
const ATTEMPT: Duration = Duration::from_secs(3);
const PATIENCE: Duration = Duration::from_secs(10);

/// The content of an activation token. It has no `Debug`, because of its secret.
#[derive(Serialize, Deserialize)]
pub(super) struct ActivationToken {
    pub primary: PeerCluster,
    /// See [`Primary::entrance`](super::records::Primary::entrance).
    pub entrance: Option<String>,
    /// The primary's name for the secondary.
    pub name: String,
    pub has_kms: bool,
    secret: [u8; 32],
}

impl ActivationToken {
    /// # Errors
    /// 400 if the text is not an activation token.
    pub fn parse(text: &str) -> Result<ActivationToken> {
        let bytes =
            text.trim().strip_prefix(PREFIX).and_then(|rest| URL_SAFE_NO_PAD.decode(rest).ok()).map(Zeroizing::new);
        bytes.and_then(|bytes| decode(&bytes).ok()).ok_or_else(|| {
            Error::field("token", "expected the whole wrapping token from sys/replication/dr/primary/secondary-token")
        })
    }

    fn encode(&self) -> String {
        format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(encode(self)))
    }
}

/// A cluster's request to become a secondary.
#[derive(Serialize, Deserialize)]
struct ActivationRequest {
    name: String,
    secondary: PeerCluster,
    /// Grant of the node that asks.
    grant: Grant,
    /// See [`proof`].
    proof: [u8; 32],
}

#[derive(Serialize, Deserialize)]
enum ActivationOutcome {
    /// An encrypted [`Welcome`].
    Welcome(Vec<u8>),
    /// The node is not the active one; contains the cluster address of the leader, if it knows one.
    Elsewhere(Option<String>),
}

/// The primary's answer to a new secondary.
#[derive(Serialize, Deserialize)]
pub(super) struct ActivationReply {
    pub set: String,
    pub reign: u64,
    pub version: u32,
    /// Grant of the node that answers.
    grant: Grant,
    /// The root key, encrypted for the node that has asked.
    root_key: Vec<u8>,
}

pub(super) struct HandedKey {
    pub root: RootKey,
    /// It follows the [`ActivationReply`], except in release 0.5.0.
    pub voucher: Option<Voucher>,
}

/// A random key that the primary takes for one of its former root keys. It decrypts nothing that is stored, so a secondary
/// can keep it under its first keys, and still ask for the root key after a restart.
pub(super) struct Voucher {
    pub key: RootKey,
    /// The same key, encrypted by the primary's keyring.
    pub record: plain::RootKey,
}

/// Returns a MAC of the request under the token's secret. The grant contains the key of the node that asks.
fn compute_proof(secret: &[u8], name: &str, secondary: &PeerCluster, grant: &Grant) -> blake3::Hash {
    let key = Zeroizing::new(blake3::derive_key("holdfast replication 1: redeem", secret));
    blake3::keyed_hash(&key, &encode(&(name, secondary, grant)))
}

fn derive_reply_key(secret: &[u8]) -> Key {
    let mut key = Key::zero();
    *key.danger_expose_mut() = blake3::derive_key("holdfast replication 1: welcome", secret);
    key
}

impl Replication {
    /// Adds a secondary in the transaction, and returns its activation token.
    ///
    /// # Errors
    /// 400 if this is no primary, the name is taken, or there are too many secondaries.
    pub async fn create_activation_token(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        name: &str,
        ttl: Duration,
    ) -> Result<String> {
        let (key, prefix) = (records::secondary_key(name), records::key(records::SECONDARIES));
        // With the standing in the read set, the commit fails if the mode changes.
        txn.raw_txn().get(&records::key(b"")).await?;
        let site = self.site();
        self.expect_mode(&site, Mode::Primary)?;
        let known = txn
            .raw_txn()
            .list(&prefix, &holdfast_base::records::schema::prefix_end(&prefix), 2 * SECONDARIES_MAX as u32)
            .await?;
        if known.iter().any(|(known, _)| *known == key) {
            return Err(Error::field("id", "a secondary with this id exists: revoke it, or choose another id"));
        }
        if known.len() >= SECONDARIES_MAX {
            return Err(Error::invalid(format!(
                "a primary has at most {SECONDARIES_MAX} secondaries: revoke one first"
            )));
        }
        let token = ActivationToken {
            primary: self.own_peer_record(unsealed),
            entrance: super::modes::read_primary_address(&site)?,
            name: name.to_string(),
            has_kms: self.node.has_auto_seal().await?,
            secret: self.runtime.entropy.bytes(),
        };
        let secret = unsealed.keyring.seal(&self.runtime.entropy, &key, &token.secret).into_bytes();
        let record = Secondary { secret, expires: self.runtime.clock.now().plus(ttl), peer: None };
        txn.raw_txn().put_plain(key, codec::encode(&record));
        Ok(token.encode())
    }

    /// Deletes a secondary or its unused token in the transaction. Each node then closes its connections. Returns
    /// whether a cluster had redeemed the token.
    ///
    /// # Errors
    /// 400 if there is no secondary with this name: the one that the operator means would still get all writes.
    pub async fn revoke_secondary(&self, txn: &mut BarrierTxn, name: &str) -> Result<bool> {
        self.expect_mode(&self.site(), Mode::Primary)?;
        let key = records::secondary_key(name);
        let unknown = || Error::field("id", "no secondary has this id; known_secondaries in the status lists them");
        let stored = txn.raw_txn().get(&key).await?.ok_or_else(unknown)?;
        // A malformed record can be revoked too.
        let is_unused = codec::decode::<Secondary>(&key, &stored.value).is_ok_and(|record| record.peer.is_none());
        txn.raw_txn().delete(key);
        Ok(!is_unused)
    }

    /// On a primary: answers a [`ActivationRequest`].
    pub(super) async fn handle_activation(&self, from: &PeerInfo, body: &[u8]) -> Result<Bytes, String> {
        let answer = match self.admit_secondary(decode(body)?, from).await {
            Ok(welcome) => ActivationOutcome::Welcome(welcome),
            Err(error @ (Error::Invalid(_) | Error::Internal(_))) => {
                let reason = error.to_string();
                if self.throttle.allows(&self.runtime.clock, &reason) {
                    tracing::warn!(from = ?from.remote, reason, "replication: refused an activation token");
                }
                return Err(reason);
            }
            Err(_) => ActivationOutcome::Elsewhere(
                self.raft.members().into_iter().find(|member| member.leader).map(|member| member.address),
            ),
        };
        Ok(encode(&answer))
    }

    async fn admit_secondary(&self, redeem: ActivationRequest, from: &PeerInfo) -> Result<Vec<u8>> {
        let (ActivationRequest { name, secondary, grant, proof: given }, proven) = (redeem, from.public_key);
        let unsealed = self.node.require_unsealed().await?;
        let mut txn =
            self.state.begin_job(&unsealed, NamespaceId::ROOT, self.node.active_term().ok_or(Error::Standby)?);
        let (key, site) = (records::secondary_key(&name), self.site());
        let invalid =
            || Error::invalid("the primary does not know this activation token: it was revoked, or is damaged");
        let stored =
            txn.raw_txn().get(&key).await?.filter(|_| site.standing.mode == Mode::Primary).ok_or_else(invalid)?;
        let mut record: Secondary = codec::decode(&key, &stored.value)?;
        let secret = unsealed.keyring.open(&key, &record.secret).map_err(|_| invalid())?;
        // The proof comes first: anybody can send this request, and signatures take long to check. The comparison of
        // hashes takes constant time.
        let is_proved = compute_proof(&secret, &name, &secondary, &grant) == given
            && secondary.keys.len().max(secondary.addresses.len()) <= LISTED_MAX
            && (grant.public_key, &grant.cluster_id) == (proven, &secondary.cluster_id)
            && grant.verify(&secondary.keys);
        if !is_proved {
            return Err(invalid());
        }
        if record.expires <= self.runtime.clock.now() {
            return Err(Error::invalid("the activation token has expired: revoke its id, and make a new token"));
        }
        // The same cluster may try again: the first answer may have been lost.
        if record.peer.is_some_and(|first| (&first.cluster_id, &first.keys) != (&secondary.cluster_id, &secondary.keys))
        {
            return Err(Error::invalid("another cluster has used this activation token"));
        }
        // A cluster has one name here, so that one revocation cuts it off.
        for (other, known) in records::secondaries(&site) {
            if other != name && known.peer.is_some_and(|peer| peer.cluster_id == secondary.cluster_id) {
                txn.raw_txn().delete(records::secondary_key(&other));
            }
        }
        if records::former_primary(&site).is_some_and(|former| former.peer.cluster_id == secondary.cluster_id) {
            txn.raw_txn().delete(records::key(records::FORMER));
        }
        if records::predecessors(&site).iter().any(|known| known.peer.cluster_id == secondary.cluster_id) {
            txn.raw_txn().delete(records::key(&records::predecessor_name(&secondary.cluster_id)));
        }
        let entry = json!({
            "event": "root-key-handover",
            "id": name,
            "cluster_id": secondary.cluster_id,
            "remote_address": from.remote,
        });
        // As an invalid request, the failure reaches the operator of the secondary with its reason.
        (self.audit)(entry)
            .await
            .map_err(|error| Error::invalid(format!("the primary admits no secondary: {error}")))?;
        record.peer = Some(secondary);
        txn.raw_txn().put_plain(key, codec::encode(&record));
        self.state.commit(txn).await?;
        tracing::warn!(
            id = name,
            cluster = grant.cluster_id,
            "replication: a secondary was admitted and gets the root key"
        );
        let (stored, keyring) = (self.node.stored_root_key().await?, self.node.require_unsealed().await?.keyring);
        let (key, entropy) = (derive_reply_key(&secret), &self.runtime.entropy);
        let (root, voucher) = (RootKey::unwrap_under(&keyring, &stored)?, RootKey::generate(entropy));
        let welcome = ActivationReply {
            set: site.standing.set.clone(),
            reign: site.standing.reign,
            version: self.raft.cluster_version(),
            grant: self.own_grant()?,
            root_key: key.encrypt(entropy, b"root key", root.key().danger_expose()),
        };
        // Both keys are encrypted on their own, because the buffers of the reply are not wiped.
        let encrypted_voucher = key.encrypt(entropy, b"voucher", voucher.key().danger_expose());
        Ok(key.encrypt(entropy, &proven, &encode(&(welcome, encrypted_voucher, voucher.wrap_under(&keyring, entropy)))))
    }

    /// On a future secondary: redeems the token at the primary's active node.
    ///
    /// # Errors
    /// 400 if the primary refuses the token, 503 if it cannot be reached.
    pub(super) async fn redeem_token(
        &self,
        unsealed: &UnsealedKeys,
        token: &ActivationToken,
    ) -> Result<(ActivationReply, HandedKey)> {
        let (secondary, grant) = (self.own_peer_record(unsealed), self.own_grant()?);
        let (proof, own_key) =
            (*compute_proof(&token.secret, &token.name, &secondary, &grant).as_bytes(), grant.public_key);
        let request = encode(&ActivationRequest { name: token.name.clone(), secondary, grant, proof });
        let (until_then, mut failure) = (tokio::time::Instant::now() + PATIENCE, String::new());
        let known: Vec<&String> = token.entrance.iter().chain(token.primary.addresses.iter().rev()).collect();
        let (mut known, mut named) = (known.into_iter().cycle(), None);
        while tokio::time::Instant::now() < until_then {
            let is_named = named.is_some();
            let Some(address) = named.take().or_else(|| known.next().cloned()) else { break };
            match self.raft.transport().join_call(&address, MessageKind::Activate, request.clone(), ATTEMPT).await {
                Ok(reply) => match decode(&reply.body).map_err(Error::invalid)? {
                    ActivationOutcome::Welcome(sealed) => {
                        let opened = decrypt_activation_reply(token, &sealed, own_key, reply.public_key);
                        return opened.ok_or_else(|| Error::invalid(format!("{address} is not the token's primary")));
                    }
                    ActivationOutcome::Elsewhere(leader) => {
                        named = leader.filter(|_| !is_named);
                        failure = format!("{address} is not the active node");
                    }
                },
                Err(CallError::Remote(reason)) => return Err(Error::invalid(reason)),
                Err(error) => failure = error.to_string(),
            }
            if named.is_none() {
                tokio::time::sleep(super::LOOK).await;
            }
        }
        Err(Error::Unavailable(format!("could not reach the primary's active node at its cluster port: {failure}")))
    }

    fn own_peer_record(&self, unsealed: &UnsealedKeys) -> PeerCluster {
        let cluster = &unsealed.secrets.cluster;
        PeerCluster {
            cluster_id: cluster.cluster_id.clone(),
            keys: cluster.cluster_keys.clone(),
            addresses: self.member_addresses(),
            api_address: self.node.api_addr().to_string(),
        }
    }

    fn own_grant(&self) -> Result<Grant> {
        let cluster = self.raft.identity().cluster();
        cluster.map(|cluster| cluster.grant).ok_or_else(|| Error::Internal("this node has no grant".into()))
    }
}

/// Decrypts the answer to the node with `own_key`. Returns `None` unless the node with the key `proven` has made it, as
/// a member of the token's primary.
fn decrypt_activation_reply(
    token: &ActivationToken,
    sealed: &[u8],
    own_key: PublicKey,
    proven: PublicKey,
) -> Option<(ActivationReply, HandedKey)> {
    let key = derive_reply_key(&token.secret);
    let plain = key.decrypt(&own_key, sealed)?;
    let (welcome, rest) = postcard::take_from_bytes::<ActivationReply>(&plain).ok()?;
    let root = RootKey::from_slice(&key.decrypt(b"root key", &welcome.root_key)?)?;
    let voucher = decode::<(Vec<u8>, plain::RootKey)>(rest).ok().and_then(|(encrypted, record)| {
        Some(Voucher { key: RootKey::from_slice(&key.decrypt(b"voucher", &encrypted)?)?, record })
    });
    let handed = HandedKey { root, voucher };
    (welcome.grant.public_key == proven && welcome.grant.verify(&token.primary.keys)).then_some((welcome, handed))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn token() -> String {
        let primary =
            PeerCluster { cluster_id: "c".into(), keys: vec![[7; 32]], addresses: vec![], api_address: "a".into() };
        ActivationToken { primary, entrance: None, name: "b".into(), has_kms: false, secret: [9; 32] }.encode()
    }

    proptest! {
        #[test]
        fn only_a_whole_token_is_read(cut in 0..token().len(), bytes: Vec<u8>) {
            prop_assert_eq!(ActivationToken::parse(&token()).unwrap().secret, [9; 32]);
            prop_assert!(ActivationToken::parse(&token()[..cut]).is_err());
            let _ = ActivationToken::parse(&[PREFIX, &URL_SAFE_NO_PAD.encode(bytes)].concat());
        }
    }
}
