//! Checks that a restore has not replaced the keyring. Two relatives may have different keys under the same term, so the
//! number of the term proves nothing.

use crate::state::SharedState;
use holdfast_backend::logical::Result;
use holdfast_base::records::plain;
use holdfast_base::records::schema::Kind;
use holdfast_raft::barrier::{Keyring, RootKey};

impl SharedState {
    /// Returns whether the stored keyring has all keys of `held`. Otherwise nobody could decrypt what `held` encrypts.
    pub(crate) async fn stores_keys_of(&self, held: &Keyring, epoch: u64) -> Result<bool> {
        // A site that has copied its state loads the keys of each copy (`load_copied_keys`).
        if epoch == 0 || self.raft.state().site().standing.turn != 0 {
            return Ok(true);
        }
        let checked = (epoch, held.active_fingerprint());
        if *self.checked_keyring.lock() == checked {
            return Ok(true);
        }
        let mut records = self.keyring_records().await?;
        loop {
            let (Some(keyring), Some(root)) = &records else { return Ok(false) };
            let stored = RootKey::unwrap_under(held, root).and_then(|root| Keyring::decrypt(&root, keyring));
            if stored.is_ok_and(|stored| stored.fingerprints().is_superset(&held.fingerprints())) {
                *self.checked_keyring.lock() = checked;
                return Ok(true);
            }
            // A rekey may have changed both records between their reads.
            let again = self.keyring_records().await?;
            if std::mem::replace(&mut records, again) == records {
                return Ok(false);
            }
        }
    }

    async fn keyring_records(&self) -> Result<(Option<plain::Keyring>, Option<plain::RootKey>)> {
        Ok((self.read_plain(Kind::Keyring).await?, self.read_plain(Kind::RootKey).await?))
    }
}
