//! Local access to a cluster without recovery keys (protocol.md, section 9, rule 4). The caller signs a nonce of the
//! active node with the private key of a member and with the seal key. The new token is encrypted for the holder of the
//! seal key, so a server that relays the messages learns nothing.

use ed25519_dalek::SigningKey;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::Node;
use crate::seal::SealKey;
use crate::seal::auto::{seal_check_key, without_root_key};
use crate::seal::key::SHAMIR;
use crate::state::UnsealedKeys;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::plain::SealConfig;
use holdfast_base::secret::Secret;
use holdfast_raft::grant::SignatureBytes;

/// The warning in the status of a cluster without recovery keys.
pub(crate) const NO_RECOVERY_KEYS: &str = "this cluster has no recovery keys, so the holder of its seal can get a root \
    token, and a restart lifts an emergency seal: create keys with `operator rotate-keys -init -target=recovery`";

#[derive(Serialize, Deserialize)]
pub struct AccessChallenge {
    /// Valid for one token.
    pub nonce: String,
    /// The encrypted copies of the seal key, as a joining node gets them.
    pub seal_config: SealConfig,
}

#[derive(Serialize, Deserialize)]
pub struct AccessProof {
    /// The caller's account on the node's machine, as the caller states it.
    pub user: String,
    node_signature: SignatureBytes,
    seal_signature: SignatureBytes,
}

impl AccessProof {
    pub fn sign(nonce: &str, user: String, node_key: &SigningKey, seal_key: &SealKey) -> AccessProof {
        let message = signed_message(nonce, &user, &seal_key.check_key());
        AccessProof {
            user,
            node_signature: SignatureBytes::sign(node_key, &message),
            seal_signature: seal_key.sign(&message),
        }
    }
}

fn signed_message(nonce: &str, user: &str, check_key: &[u8; 32]) -> Vec<u8> {
    json!(["holdfast local access 1", nonce, user, hex::encode(check_key)]).to_string().into_bytes()
}

pub(crate) fn lacks_recovery_keys(config: &SealConfig) -> bool {
    config.kind != SHAMIR && config.threshold == 0
}

fn require_no_keys(config: &SealConfig) -> Result<()> {
    match lacks_recovery_keys(config) {
        true => Ok(()),
        false => Err(Error::invalid(
            "this cluster has unseal or recovery keys, so only their holders can create a token (operator generate-root -init)",
        )),
    }
}

impl Node {
    /// All callers get the same nonce until one of them has used it. So a stranger cannot disturb an operator.
    ///
    /// # Errors
    /// 400 if the cluster has unseal or recovery keys.
    pub fn create_local_challenge(&self, config: &SealConfig) -> Result<AccessChallenge> {
        require_no_keys(config)?;
        let nonce = self.seals.access_nonce.lock().get_or_insert_with(|| self.runtime.entropy.uuid()).clone();
        Ok(AccessChallenge { nonce, seal_config: without_root_key(config)? })
    }

    /// Checks a proof and uses up the nonce. Returns the `node_id` of the member whose key has signed.
    ///
    /// # Errors
    /// 400 if the cluster has unseal or recovery keys, or a signature is wrong.
    pub fn redeem_local_proof(
        &self,
        unsealed: &UnsealedKeys,
        config: &SealConfig,
        proof: &AccessProof,
    ) -> Result<String> {
        require_no_keys(config)?;
        let (check_key, members) = (seal_check_key(config)?, self.raft.members());
        if check_key != unsealed.secrets.check_key {
            return Err(Error::Unavailable("the seal key is being replaced: repeat the command".into()));
        }
        let mut nonce = self.seals.access_nonce.lock();
        let message = nonce.as_ref().map(|nonce| signed_message(nonce, &proof.user, &check_key));
        let Some(message) = message.filter(|message| proof.seal_signature.verify(&check_key, message)) else {
            return Err(Error::invalid("the seal key has not signed the current nonce: repeat the command"));
        };
        let member = members.into_iter().find(|member| proof.node_signature.verify(&member.public_key, &message));
        let member = member.ok_or_else(|| Error::invalid("the data directory belongs to no member of this cluster"))?;
        *nonce = None;
        Ok(member.label)
    }

    /// Returns the token in hex, encrypted for the holder of the seal key.
    pub fn encrypt_local_token(&self, unsealed: &UnsealedKeys, token: &str) -> String {
        hex::encode(unsealed.secrets.challenge_key.encrypt_token(token, &self.runtime.entropy))
    }
}

/// Reverses [`Node::encrypt_local_token`]. Returns `None` if the token was encrypted for another key.
pub fn decrypt_token(seal_key: &SealKey, encrypted: &str) -> Option<Secret> {
    Some(Secret::new(seal_key.challenge_key().decrypt_token(&hex::decode(encrypted).ok()?)?.to_vec()))
}
