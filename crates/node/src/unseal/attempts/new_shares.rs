//! An attempt to create new unseal shares, and the backup of their encrypted texts.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::seal::ShareParams;
use crate::seal::init::encode_shares;
use crate::seal::pgp::Recipients;
use crate::seal::rekey::NewSeal;
use crate::state::settings;
use holdfast_base::records::codec::Record;
use holdfast_base::secret::Secret;
use holdfast_raft::barrier::BarrierTxn;

/// Data of an attempt to create new shares.
pub struct RekeyParams {
    pub params: ShareParams,
    /// Holders of the new shares, with their PGP keys.
    pub holders: Recipients,
    /// Whether the cluster stores the encrypted shares.
    pub backup: bool,
    /// Whether only the seal key is replaced, in a cluster with a KMS and without new shares.
    pub only_key: bool,
    /// Whether the new shares must be verified before they replace the old ones.
    pub verify: bool,
    /// The new seal while it waits for its verification.
    pub unverified: Option<UnverifiedSeal>,
    /// The new seal while it waits for the client's receipt. The nonce is the receipt, which no status shows.
    pub undelivered: Option<UnverifiedSeal>,
}

pub struct UnverifiedSeal {
    /// Nonce of the verification.
    pub nonce: String,
    pub new: SealReplacement,
}

/// A new seal.
pub struct SealReplacement {
    pub seal: NewSeal,
    /// Check key of the seal that it replaces.
    pub replaces: [u8; 32],
    /// Encrypted shares to store, if a backup is wanted.
    pub backup: Option<SharesBackup>,
}

/// Name of the setting with the backup.
pub const NAME: &str = "unseal-shares-backup";

/// Backup of the encrypted shares.
#[derive(Clone, Serialize, Deserialize)]
pub struct SharesBackup {
    nonce: String,
    /// Encrypted shares by the fingerprint of the PGP key. One key may have several.
    messages: BTreeMap<String, Vec<Vec<u8>>>,
}

impl Record for SharesBackup {
    const NAME: &'static str = "setting";
}

impl SharesBackup {
    /// Creates the backup of the shares from the attempt with this nonce.
    pub fn new(nonce: &str, holders: &Recipients, shares: &[Secret]) -> SharesBackup {
        let mut messages: BTreeMap<String, Vec<Vec<u8>>> = BTreeMap::new();
        for (fingerprint, share) in holders.fingerprints().into_iter().zip(shares) {
            messages.entry(fingerprint.into()).or_default().push(share.danger_expose().to_vec());
        }
        SharesBackup { nonce: nonce.into(), messages }
    }

    /// Stores the backup. It replaces an earlier one.
    pub fn store(&self, txn: &mut BarrierTxn) {
        settings::put(txn, NAME, self);
    }

    pub fn to_json(&self) -> Value {
        let (mut hex, mut base64) = (BTreeMap::new(), BTreeMap::new());
        for (fingerprint, messages) in &self.messages {
            let messages: Vec<Secret> = messages.iter().cloned().map(Secret::new).collect();
            let texts = encode_shares(&messages);
            hex.insert(fingerprint, texts.0);
            base64.insert(fingerprint, texts.1);
        }
        json!({ "nonce": self.nonce, "keys": hex, "keys_base64": base64 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        let backup = SharesBackup { nonce: "n".into(), messages: [("f".into(), vec![vec![1, 2]])].into() };
        holdfast_base::records::codec::assert_stored_as(&backup, "01016e01016601020102");
    }
}
