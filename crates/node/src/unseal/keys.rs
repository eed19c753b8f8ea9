//! The keys that an unsealed node has in memory, and their deletion when it is sealed.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::Node;
use crate::seal::{self, ChallengeKey, ClusterKey};
use crate::state::{Secrets, UnsealedKeys};
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::token::Salt;
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::records::{codec, plain};
use holdfast_base::runtime::TaskLock;
use holdfast_base::runtime::failpoint::{mark_if, plant};
use holdfast_base::sync::RwLock;
use holdfast_base::telemetry::Metric;
use holdfast_raft::barrier::Keyring;

/// Secrets of an unsealed node, and whether they were checked against the last change of the replicated state.
pub(crate) struct Keys {
    secrets: RwLock<Option<Arc<Secrets>>>,
    /// Number of writes to the seal record, the keyring and the seal's configuration.
    written: AtomicU64,
    /// Value of `written` at the last check.
    checked: AtomicU64,
    /// Locked while the keys of a copied state are loaded.
    pub(super) loading: TaskLock,
}

impl Default for Keys {
    fn default() -> Keys {
        Keys {
            secrets: RwLock::default(),
            written: AtomicU64::new(1),
            checked: AtomicU64::new(0),
            loading: TaskLock::default(),
        }
    }
}

impl Keys {
    /// Counts a write that may seal this node or replace its keys. The next request then checks the keys first.
    pub(crate) fn on_write(&self, key: Option<&[u8]>) {
        let kinds = [Kind::SealRecord, Kind::Keyring, Kind::SealConfig].map(|kind| kind as u8);
        if key.is_none_or(|key| key.first().is_some_and(|kind| kinds.contains(kind))) {
            self.written.fetch_add(1, Ordering::SeqCst);
        }
    }

    /// Returns the secrets, or `None` on a sealed node.
    pub(crate) fn secrets(&self) -> Option<Arc<Secrets>> {
        self.secrets.read().clone()
    }

    /// Stores the secrets after an unseal. The next request checks whether a seal record was applied in the meantime.
    fn store_secrets(&self, secrets: Secrets) {
        *self.secrets.write() = Some(Arc::new(secrets));
        self.written.fetch_add(1, Ordering::SeqCst);
    }

    /// Stores the secrets for a new seal key, unless the node was sealed in the meantime. Returns whether they were
    /// stored.
    pub(super) fn replace(&self, secrets: Secrets) -> bool {
        let mut held = self.secrets.write();
        let is_unsealed = !mark_if("sealed-while-keys-load", held.is_none());
        if is_unsealed {
            *held = Some(Arc::new(secrets));
        }
        is_unsealed
    }

    fn clear(&self) {
        *self.secrets.write() = None;
    }

    /// Returns the number to pass to [`Keys::set_checked`] after a check, or `None` if there was no write since the
    /// last check.
    fn unchecked_writes(&self) -> Option<u64> {
        let written = self.written.load(Ordering::SeqCst);
        (self.checked.load(Ordering::SeqCst) < written).then_some(written)
    }

    fn set_checked(&self, written: u64) {
        self.checked.fetch_max(written, Ordering::SeqCst);
    }
}

impl Node {
    /// Returns the secrets without a check for newer ones, or `None` on a sealed node.
    pub fn cached_secrets(&self) -> Option<Arc<Secrets>> {
        self.keys.secrets()
    }

    /// Returns the keyring and the secrets, after a check for seal records and new keys that were applied.
    ///
    /// # Errors
    /// [`Error::Sealed`].
    pub async fn require_unsealed(&self) -> Result<UnsealedKeys> {
        self.refresh_keys().await?;
        let secrets = self.cached_secrets().ok_or(Error::Sealed)?;
        Ok(UnsealedKeys { keyring: self.barrier.keyring()?, secrets })
    }

    /// Seals this node or updates its keys, if a seal record or new keys were applied since the last check.
    pub async fn refresh_keys(&self) -> Result<()> {
        let Some(written) = self.keys.unchecked_writes() else { return Ok(()) };
        plant!("keys-checked-too-early", self.keys.set_checked(written));
        // Set only after the check, so that other requests wait for it and none continues with old keys.
        Box::pin(self.check_keys()).await?;
        self.keys.set_checked(written);
        Ok(())
    }

    pub(crate) async fn check_keys(&self) -> Result<()> {
        if self.cached_secrets().is_none() {
            return Ok(());
        }
        if self.seal_record().await?.is_some() {
            self.seal_locally("the cluster was sealed");
            return Ok(());
        }
        if self.raft.state().site().standing.turn != 0 {
            return Box::pin(self.load_copied_keys()).await;
        }
        let held = self.barrier.keyring()?;
        if !self.state.stores_keys_of(&held, self.raft.state().epoch()).await? {
            tracing::warn!("sealing this node: a restored snapshot has another keyring");
            self.seal_locally("the state was replaced by one with other keys");
            return Ok(());
        }
        let record = self.state.read_plain::<plain::Keyring>(Kind::Keyring).await?;
        let is_rotated = record.is_some_and(|record| record.active != held.active());
        let stored = if is_rotated { self.state.stored_keyring(&held).await? } else { None };
        holdfast_base::runtime::delay::hold_point("keyring-read").await;
        let active = self.barrier.keyring()?.active();
        match stored {
            Some(stored) if stored.active() != active => {
                self.runtime.trace.event("keyring", format_args!("rotated term={}", stored.active()));
                self.barrier.advance(stored);
            }
            // If another request has loaded newer keys meanwhile, the next check begins with those.
            None if is_rotated && active == held.active() => {
                tracing::warn!("sealing this node: it was out of reach while the root key was replaced");
                self.seal_locally("the keyring was replaced");
            }
            _ => {}
        }
        self.reload_secrets().await
    }

    /// Loads the new secrets after the seal key was replaced.
    pub(crate) async fn reload_secrets(&self) -> Result<()> {
        let (Some(held), Some(config)) =
            (self.cached_secrets(), self.state.read_plain::<plain::SealConfig>(Kind::SealConfig).await?)
        else {
            return Ok(());
        };
        if held.check_key == seal::auto::seal_check_key(&config)? {
            return Ok(());
        }
        let cluster = self.state.read_plain::<plain::Init>(Kind::Init).await?.unwrap_or_else(|| held.cluster.clone());
        let secrets = match self.load_secrets(&*self.barrier.keyring()?, cluster).await {
            Ok(secrets) => secrets,
            // The keyring was replaced meanwhile, so another check follows.
            Err(Error::Conflict) => return Ok(()),
            // A snapshot of another cluster has replaced the whole state with its keys.
            Err(error) if self.raft.state().epoch() > 0 => {
                tracing::warn!(%error, "sealing this node: a restored snapshot has other unseal keys");
                self.seal_locally("the state was replaced by one with other keys");
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        holdfast_base::runtime::delay::hold_point("secrets-read").await;
        if self.keys.replace(secrets) {
            tracing::info!("the seal key was replaced");
        }
        Ok(())
    }

    /// Seals this node: deletes all keys from memory.
    pub(crate) fn seal_locally(&self, why: &str) {
        let began = self.runtime.clock.boot();
        self.wipe_keys();
        // Dashboards read this time under three names.
        for figure in [Metric::PreSeal, Metric::Seal, Metric::SealInternal] {
            self.metrics.observe(figure, self.runtime.clock.boot().saturating_sub(began));
        }
        self.raft.set_leader_eligibility(false, true);
        tracing::info!(why, "vault is sealed");
        self.runtime.trace.event("core", format_args!("sealed"));
    }

    /// Deletes all keys, and all cached data that was decrypted with them.
    pub(crate) fn wipe_keys(&self) {
        self.barrier.seal();
        self.state.drop_offered_root_keys();
        self.seals.clear_share_keys();
        self.keys.clear();
        let _ = self.role.clear_active();
        self.attempts.clear();
        *self.unsealing.learned.lock() = None;
        self.hooks.clear_decrypted_caches();
        self.mounts.on_write(None);
    }

    pub(crate) async fn seal_record(&self) -> Result<Option<plain::SealRecord>> {
        self.state.read_plain(Kind::SealRecord).await
    }

    /// Returns the deliberate seal, and the index of the log entry that wrote it.
    pub(super) async fn seal_record_with_revision(&self) -> Result<Option<(plain::SealRecord, u64)>> {
        let key = schema::key(Kind::SealRecord, b"");
        let Some(stored) = self.raft.state().get(&key).await? else { return Ok(None) };
        Ok(Some((codec::decode(&key, &stored.value)?, stored.revision)))
    }

    /// Returns the configuration of the seal, from the state or from the challenge of a cluster to join.
    pub async fn seal_config(&self) -> Result<Option<plain::SealConfig>> {
        match self.state.read_plain(Kind::SealConfig).await? {
            Some(config) => Ok(Some(config)),
            None => Ok(self.joining_seal_config()),
        }
    }

    pub(crate) async fn load_secrets(&self, keyring: &Keyring, cluster: plain::Init) -> Result<Secrets> {
        // Read first: if the seal is replaced while the other records are read, the next check notices it.
        let config = self.state.read_plain::<plain::SealConfig>(Kind::SealConfig).await?;
        let config = config.ok_or_else(|| Error::Internal("the seal's record is missing".into()))?;
        let read = async |name: &[u8]| {
            let key = schema::key(Kind::ClusterSecret, name);
            let stored = self.raft.state().get(&key).await?;
            let stored = stored.ok_or_else(|| Error::Internal("a secret of the cluster is missing".into()))?;
            let plain = keyring.open(&key, &stored.value)?;
            seal::init::decode(&plain).ok_or_else(|| Error::Internal("a secret of the cluster is malformed".into()))
        };
        let malformed = || Error::Internal("a secret of the cluster is malformed".into());
        let cluster_key = read(schema::CLUSTER_KEY).await?;
        let challenge_key = read(schema::CHALLENGE_KEY).await?;
        Ok(Secrets {
            cluster_key: ClusterKey::decode(&seal::init::encode(cluster_key.danger_expose())).ok_or_else(malformed)?,
            challenge_key: ChallengeKey::from_slice(challenge_key.danger_expose()).ok_or_else(malformed)?,
            cookie_key: *read(schema::COOKIE_KEY).await?.danger_expose(),
            salt: Salt(*read(schema::TOKEN_SALT).await?.danger_expose()),
            cluster,
            check_key: seal::auto::seal_check_key(&config)?,
        })
    }

    /// Unseals the node with a keyring, and with the secrets that were decrypted by it.
    pub(crate) fn install_keys(&self, keyring: Keyring, secrets: Secrets) {
        self.barrier.unseal(keyring);
        self.metrics.set_cluster(&secrets.cluster.cluster_name);
        self.keys.store_secrets(secrets);
    }
}
