//! Decrypts the stored keyring with the one in memory, and checks that a restore has not replaced it. Two relatives may have
//! different keys under the same term, so the number of the term proves nothing.

use crate::state::SharedState;
use holdfast_backend::logical::Result;
use holdfast_base::records::plain;
use holdfast_base::records::schema::Kind;
use holdfast_raft::barrier::{Keyring, RootKey};

/// Several changes of the seal may compete for the commit.
const OFFERS_MAX: usize = 8;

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
        let stored = self.stored_keyring(held).await?;
        let has_all = stored.is_some_and(|stored| stored.fingerprints().is_superset(&held.fingerprints()));
        if has_all {
            *self.checked_keyring.lock() = checked;
        }
        Ok(has_all)
    }

    /// Returns the stored keyring, if `held` decrypts its root key.
    pub(crate) async fn stored_keyring(&self, held: &Keyring) -> Result<Option<Keyring>> {
        let mut records = self.keyring_records().await?;
        loop {
            let (Some(keyring), Some(root)) = &records else { return Ok(None) };
            let open = |root: &plain::RootKey| Keyring::decrypt(&RootKey::unwrap_under(held, root).ok()?, keyring).ok();
            if let Some(stored) = open(root).or_else(|| self.offered_root_keys().iter().find_map(open)) {
                return Ok(Some(stored));
            }
            // A rekey may have changed both records between their reads.
            let again = self.keyring_records().await?;
            if std::mem::replace(&mut records, again) == records {
                return Ok(None);
            }
        }
    }

    pub(crate) fn offered_root_keys(&self) -> Vec<plain::RootKey> {
        self.offered_roots.lock().clone()
    }

    pub(crate) fn keep_offered_root_key(&self, root: plain::RootKey) {
        let mut offers = self.offered_roots.lock();
        offers.insert(0, root);
        offers.truncate(OFFERS_MAX);
    }

    pub(crate) fn drop_offered_root_keys(&self) {
        self.offered_roots.lock().clear();
    }

    async fn keyring_records(&self) -> Result<(Option<plain::Keyring>, Option<plain::RootKey>)> {
        Ok((self.read_plain(Kind::Keyring).await?, self.read_plain(Kind::RootKey).await?))
    }
}
