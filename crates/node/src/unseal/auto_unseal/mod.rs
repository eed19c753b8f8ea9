//! Auto-unseal: the seals in this node's configuration, and their state (protocol.md, section 5). If a KMS does not
//! answer, the node keeps running, reports why it is sealed, and asks again.

pub mod change;
pub mod checks;
pub(crate) mod fetch_key;
mod key_copies;
pub(crate) mod members;
pub(crate) mod startup_seal;
mod status;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::Notify;

use crate::Node;
use crate::seal::auto::{AutoSeal, SealKeyCopy};
use crate::seal::kms::{Kms, KmsError, RetryClass};
use crate::seal::{SealError, SealKey};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::plain::SealConfig;
use holdfast_base::runtime::{Clock, UnixTime};
use holdfast_base::sync::{Mutex, RwLock};
use holdfast_config::SealKind;

pub(crate) use fetch_key::KmsFetch;

/// A seal in the configuration.
#[derive(Clone)]
pub struct Seal {
    pub name: String,
    pub kind: SealKind,
    /// Whether the seal only decrypts, and gets no new copies of the seal key.
    pub disabled: bool,
    /// `None` for a seal with shares.
    pub kms: Option<Arc<dyn Kms>>,
    /// Schedule of its checks.
    pub checks: CheckSchedule,
}

/// Schedule for the checks of a seal on an unsealed node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckSchedule {
    /// Time between two checks of a working seal; `None` turns regular checks off.
    pub working: Option<Duration>,
    /// Time between two checks of a failing seal.
    pub failing: Duration,
    /// Time limit for one check.
    pub timeout: Duration,
}

impl Default for CheckSchedule {
    fn default() -> CheckSchedule {
        let minute = Duration::from_secs(60);
        CheckSchedule { working: Some(10 * minute), failing: minute, timeout: minute }
    }
}

impl Seal {
    /// Returns the name that its copies of the seal key have. It does not change when the seal is disabled.
    fn copy_name(&self) -> &str {
        self.name.strip_suffix("-disabled").unwrap_or(&self.name)
    }

    /// Returns whether this seal may be able to decrypt a copy: it has the same type.
    fn may_decrypt(&self, copy: &SealKeyCopy) -> bool {
        self.kind.name() == copy.kind
    }

    /// Returns whether this seal has encrypted a copy. For shares the name does not matter, because there is only one
    /// set of them.
    fn has_encrypted(&self, copy: &SealKeyCopy) -> bool {
        self.may_decrypt(copy) && (self.kms.is_none() || copy.name == self.copy_name())
    }

    fn own_copy<'a>(&self, auto: &'a AutoSeal) -> Option<&'a SealKeyCopy> {
        auto.copies.iter().find(|copy| self.has_encrypted(copy))
    }
}

/// Decrypts a seal key that an untrusted server has sent.
///
/// # Errors
/// If none of these seals decrypts it with its own key.
pub async fn decrypt_offered_key(seals: &[Seal], auto: &AutoSeal) -> Result<SealKey, String> {
    let mut failures = vec!["no seal of this configuration decrypts the cluster's seal key".to_string()];
    for seal in seals {
        let Some(kms) = &seal.kms else { continue };
        for copy in &auto.copies {
            if !seal.may_decrypt(copy) {
                continue;
            }
            let decrypted = async {
                kms.check_offered_key(&copy.key_id).await.map_err(|error| error.text)?;
                let plain = kms.unwrap(&copy.wrapped()).await.map_err(|error| error.text)?;
                auto.verify_seal_key(&plain).map_err(|error| error.to_string())
            };
            match decrypted.await {
                Ok(key) => return Ok(key),
                Err(error) => failures.push(format!("seal {:?}: {error}", seal.name)),
            }
        }
    }
    Err(failures.join("; "))
}

/// The seals of a node and their state.
#[derive(Default)]
pub struct ConfiguredSeals {
    /// Seals in the configuration, in the order in which they are asked.
    configured: RwLock<Arc<Vec<Seal>>>,
    /// For each seal whose last call has failed, the time of its first failure, and the error.
    failures: Mutex<BTreeMap<String, (UnixTime, KmsError)>>,
    last_check: Mutex<Option<checks::LastCheck>>,
    /// Whether the last reload has failed, so that the files may name other seals.
    is_outdated: AtomicBool,
    /// Reason why the node is still sealed, in a cluster with a KMS.
    sealed_reason: Mutex<Option<SealedReason>>,
    /// Whether an operator has sealed only this node. It then waits for recovery shares or a restart.
    is_suspended: AtomicBool,
    /// Key from the recovery shares, until it is used.
    recovery: Mutex<Option<Arc<SealKey>>>,
    /// Key from shares that were entered for a migration, until the active node has stored the migration.
    migration_key: Mutex<Option<Arc<SealKey>>>,
    /// Whether the next shares are for a migration of the seal.
    migrates: AtomicBool,
    /// Reason why the last shares were rejected, until the client that entered them has read it.
    refused: Mutex<Option<Error>>,
    startup: Mutex<startup_seal::Startup>,
    /// The nonce that the next proof of local access must sign.
    pub(super) access_nonce: Mutex<Option<String>>,
    /// Wakes the task that checks the seals of an unsealed node.
    changed: Notify,
    /// Wakes the driver of the seal, so that it asks the KMS again without a pause.
    retry: Notify,
}

/// Reason why a node with a KMS is still sealed.
#[derive(Clone)]
struct SealedReason {
    error: KmsError,
    /// Time of the next attempt; `None` if an operator must act first.
    next: Option<UnixTime>,
}

impl fmt::Display for SealedReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let error = &self.error;
        match self.next {
            Some(next) => write!(f, "waits for its KMS: {error}; the next attempt is at {}", next.rfc3339()),
            None => write!(f, "waits for an operator: {error}"),
        }
    }
}

/// A change between shares and a KMS that the configuration prepares. Only an operator's request carries it out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Migration {
    /// Migration from unseal shares to a KMS.
    ToAuto,
    /// Migration from a KMS to unseal shares.
    ToShares,
}

fn lock<T>(of: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    of.lock()
}

impl ConfiguredSeals {
    fn all_seals(&self) -> Arc<Vec<Seal>> {
        Arc::clone(&self.configured.read())
    }

    /// Returns the seals that must have a copy of the seal key.
    pub fn enabled(&self) -> Vec<Seal> {
        self.all_seals().iter().filter(|seal| !seal.disabled && seal.kms.is_some()).cloned().collect()
    }

    /// Returns whether the configuration has shares as a further seal.
    pub(crate) fn has_shares(&self) -> bool {
        self.all_seals().iter().any(|seal| !seal.disabled && seal.kms.is_none())
    }

    pub(crate) fn suspend_auto_unseal(&self) {
        self.is_suspended.store(true, Ordering::SeqCst);
    }

    /// Sets whether the next shares are for a migration of the seal.
    pub(crate) fn expect_migration(&self, migrates: bool) {
        self.migrates.store(migrates, Ordering::SeqCst);
    }

    /// Keeps the key from valid shares, if they were entered for a migration.
    pub(crate) fn offer_migration_key(&self, key: &Arc<SealKey>) {
        if self.migrates.swap(false, Ordering::SeqCst) {
            *lock(&self.migration_key) = Some(Arc::clone(key));
            self.wake();
        }
    }

    pub(crate) fn migration_key(&self) -> Option<Arc<SealKey>> {
        lock(&self.migration_key).clone()
    }

    /// Stores the key from valid recovery shares.
    pub(crate) fn set_recovery_key(&self, key: Arc<SealKey>) {
        self.offer_migration_key(&key);
        *lock(&self.sealed_reason) = None;
        *lock(&self.recovery) = Some(key);
        self.is_suspended.store(false, Ordering::SeqCst);
        self.wake();
    }

    pub(crate) fn recovery_key(&self) -> Option<Arc<SealKey>> {
        lock(&self.recovery).clone()
    }

    pub(crate) fn set_refusal(&self, error: Option<Error>) {
        *lock(&self.refused) = error;
    }

    pub(crate) fn take_refusal(&self) -> Option<Error> {
        lock(&self.refused).take()
    }

    /// Deletes the key from the recovery shares.
    pub(crate) fn clear_recovery_key(&self) {
        *lock(&self.recovery) = None;
    }

    /// Deletes all keys from shares, because the node is sealed.
    pub(crate) fn clear_share_keys(&self) {
        self.clear_recovery_key();
        *lock(&self.migration_key) = None;
        self.wake();
    }

    /// Stores the result of a call. Returns whether it differs from the last one.
    fn record_check(&self, clock: &Clock, name: &str, failure: Option<KmsError>) -> bool {
        let mut failures = lock(&self.failures);
        let before = failures.remove(name);
        let is_new = before.as_ref().map(|(_, error)| error) != failure.as_ref();
        let since = before.map_or_else(|| clock.now(), |(since, _)| since);
        failures.extend(failure.map(|error| (name.to_string(), (since, error))));
        is_new
    }

    /// Returns the seals whose last call has failed, by name.
    pub fn failing_seals(&self) -> BTreeMap<String, RetryClass> {
        lock(&self.failures).iter().map(|(name, (_, error))| (name.clone(), error.remedy)).collect()
    }

    /// Notes that the configuration could not be reloaded. The status is unverified until a reload succeeds.
    pub fn record_failed_reload(&self) {
        self.is_outdated.store(true, Ordering::SeqCst);
    }

    fn require_current(&self) -> Result<(), KmsError> {
        match self.is_outdated.load(Ordering::SeqCst) {
            true => Err(KmsError::configuration("the last reload has failed: see the log, and reload again")),
            false => Ok(()),
        }
    }

    /// Starts the next check or request at once, after a change of the configuration, the seal or the shares.
    pub fn wake(&self) {
        self.changed.notify_one();
        self.retry.notify_one();
    }

    pub(crate) async fn wait_for_retry(&self) {
        self.retry.notified().await;
    }

    /// Stores the action that an operator must take before the next request to the KMS, or deletes it.
    pub(crate) fn set_operator_action(&self, text: Option<&str>) {
        let mut waits = lock(&self.sealed_reason);
        match text {
            Some(text) => *waits = Some(SealedReason { error: KmsError::needs_operator(text), next: None }),
            None => _ = waits.take_if(|waits| waits.next.is_none()),
        }
    }

    /// Deletes the stored failure of the KMS.
    pub(crate) fn clear_failure(&self) {
        lock(&self.sealed_reason).take_if(|waits| waits.next.is_some());
    }

    /// Returns whether the last request to the KMS has failed for a reason that does not pass by itself.
    pub(crate) fn has_lasting_failure(&self) -> bool {
        let reason = lock(&self.sealed_reason);
        reason.as_ref().is_some_and(|reason| reason.next.is_some() && reason.error.remedy != RetryClass::Wait)
    }

    pub(crate) fn sealed_reason(&self) -> Option<String> {
        lock(&self.sealed_reason).as_ref().map(SealedReason::to_string)
    }

    /// Returns whether the cluster may already have migrated to this configuration. Then a request with `migrate` is
    /// accepted too.
    pub(crate) fn may_have_migrated(&self) -> bool {
        self.all_seals().iter().any(|seal| seal.kms.is_some())
    }

    /// Returns whether shares can start a migration: between shares and a KMS, or away from a disabled KMS.
    pub(crate) fn is_ready_to_migrate(&self, config: &SealConfig) -> Result<bool, SealError> {
        let has_disabled_kms = self.all_seals().iter().any(|seal| seal.disabled && seal.kms.is_some());
        Ok(self.migration(config)?.is_some() || has_disabled_kms && AutoSeal::from_config(config)?.is_some())
    }

    fn migration(&self, config: &SealConfig) -> Result<Option<Migration>, SealError> {
        let (is_auto, is_wanted) = (AutoSeal::from_config(config)?.is_some(), !self.enabled().is_empty());
        Ok(match (is_auto, is_wanted) {
            (false, true) => Some(Migration::ToAuto),
            // A configuration without any seal stanza is probably a mistake, not a migration.
            (true, false) if !self.all_seals().is_empty() => Some(Migration::ToShares),
            _ => None,
        })
    }
}

impl Node {
    /// Sets the seals from the configuration, at the start or after a reload. The cluster's seal stays as it is.
    pub fn set_seals(&self, mut seals: Vec<(u32, Seal)>) {
        seals.sort_by_key(|(priority, seal)| (seal.disabled, *priority));
        let seals: Vec<Seal> = seals.into_iter().map(|(_, seal)| seal).collect();
        *self.seals.configured.write() = Arc::new(seals);
        lock(&self.seals.failures).clear();
        self.seals.is_outdated.store(false, Ordering::SeqCst);
        self.seals.wake();
    }

    /// Returns whether the cluster has a KMS.
    pub async fn has_auto_seal(&self) -> Result<bool> {
        match self.seal_config().await? {
            Some(config) => Ok(AutoSeal::from_config(&config)?.is_some()),
            None => Ok(false),
        }
    }

    /// Returns the migration of the seal that is not complete, if there is one.
    pub(crate) async fn migration(&self) -> Result<Option<Migration>> {
        match self.seal_config().await? {
            Some(config) => Ok(self.seals.migration(&config)?),
            None => Ok(None),
        }
    }
}

/// Joins the failures of several seals. The pause before the next attempt is that of the quickest remedy.
fn merge_failures(failures: Vec<(String, KmsError)>) -> KmsError {
    let remedy = failures.iter().map(|(_, error)| error.remedy).min().unwrap_or(RetryClass::Configuration);
    let texts: Vec<String> = failures.iter().map(|(name, error)| format!("seal {name:?}: {error}")).collect();
    KmsError { remedy, text: texts.join("; ") }
}
