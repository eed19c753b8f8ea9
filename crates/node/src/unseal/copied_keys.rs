//! Keeps the keys of an unsealed node in step with a state that replication has copied. A copy may bring another root
//! key, and a failback another keyring with the same number of terms. The node stays unsealed in both cases.

use crate::Node;
use crate::state::Secrets;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::plain;
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::delay::hold_point;
use holdfast_base::runtime::failpoint::mark_if;
use holdfast_raft::barrier::{Keyring, RootKey};

impl Node {
    /// Returns the root keys that `held` decrypts: that of the state, one that a primary has handed over, and offered ones.
    pub(crate) async fn root_keys(&self, held: &Keyring) -> Result<Vec<RootKey>> {
        let own = self.state.read_plain::<plain::RootKey>(Kind::RootKey).await?;
        hold_point("root-key-read").await;
        let handed = self.raft.state().site().record::<plain::RootKey>(schema::HANDED_ROOT_KEY)?;
        let all = own.into_iter().chain(handed).chain(self.state.offered_root_keys());
        Ok(all.filter_map(|stored| RootKey::unwrap_under(held, &stored).ok()).collect())
    }

    /// Loads the keyring and the secrets of the present state. Seals this node if its keys cannot decrypt them.
    pub(super) async fn load_copied_keys(&self) -> Result<()> {
        // Otherwise an earlier read could replace the result of a later one.
        let _one_at_a_time = self.keys.loading.lock().await;
        loop {
            let epoch = self.raft.state().epoch();
            match self.read_keys().await {
                // The records may be of two states.
                _ if mark_if("state-copied-while-keys-load", self.raft.state().is_replaced_since(epoch)) => {
                    tokio::task::yield_now().await
                }
                Ok(Some((keyring, secrets))) => {
                    self.keys.replace(secrets);
                    self.barrier.replace(keyring);
                    return Ok(());
                }
                Ok(None) => {
                    tracing::warn!("sealing this node: it cannot decrypt the new keyring");
                    self.seal_locally("the state was replaced by one with other keys");
                    return Ok(());
                }
                Err(Error::Sealed) => return Ok(()),
                Err(error) => return Err(error),
            }
        }
    }

    async fn read_keys(&self) -> Result<Option<(Keyring, Secrets)>> {
        let roots = self.root_keys(&*self.barrier.keyring()?).await?;
        let (stored, cluster) = (self.state.read_plain(Kind::Keyring).await?, self.state.read_plain(Kind::Init).await?);
        let (Some(stored), Some(cluster)) = (stored, cluster) else { return Ok(None) };
        let Some(keyring) = roots.iter().find_map(|root| Keyring::decrypt(root, &stored).ok()) else { return Ok(None) };
        let secrets = self.load_secrets(&keyring, cluster).await?;
        hold_point("copied-keys-read").await;
        Ok(Some((keyring, secrets)))
    }
}
