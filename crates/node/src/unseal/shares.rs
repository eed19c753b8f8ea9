//! `sys/unseal`: collects shares, combines them to the seal key, and unseals the node with it (protocol.md, section 5).
//! `driver.rs` decides when.

use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use tokio::sync::{Notify, watch};

use crate::Node;
use crate::admit::propose_at_leader;
use crate::seal::auto::AutoSeal;
use crate::seal::{SealKey, SharesKey, UnsealProgress};
use crate::unseal::pending::SealId;
use crate::unseal::pending_seal;
use crate::unseal::state::SealState;
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_base::limits;
use holdfast_base::records::plain;
use holdfast_base::records::schema::Kind;
use holdfast_base::runtime::failpoint::{mark, mark_if};
use holdfast_base::runtime::{Entropy, TaskLock};
use holdfast_base::sync::Mutex;
use holdfast_base::telemetry::Metric;
use holdfast_raft::barrier::{Keyring, RootKey};
use holdfast_raft::command::CommandBody;
use holdfast_raft::types::LogId;

/// Log position of this node at the time when its shares were complete. The shares may lift only a seal that the node
/// knew by then. Otherwise pending shares could undo an emergency seal that came after them.
#[derive(Clone, Copy, Default)]
struct SharesPosition {
    /// End of the node's log.
    log: Option<LogId>,
    /// Log index up to which a leader had reported entries as committed.
    committed: u64,
    reported: ReportedSeal,
}

/// The latest committed seal that this node knows from messages. Its own log may still lack the record.
#[derive(Clone, Copy, Default)]
struct ReportedSeal {
    index: u64,
    id: Option<SealId>,
}

/// Shares and the seal key from them, until the node is unsealed.
#[derive(Default)]
pub(crate) struct UnsealState {
    shares: Mutex<UnsealProgress>,
    /// A valid seal key that is pending (protocol.md, section 5).
    held: Mutex<Option<Arc<SealKey>>>,
    /// The verifier from the last complete shares, until the cluster has stored one.
    pub(super) learned: Mutex<Option<SharesKey>>,
    position: Mutex<SharesPosition>,
    reported: Mutex<ReportedSeal>,
    /// State of the seal, as set by its driver.
    seal_state: watch::Sender<SealState>,
    /// Wakes the driver.
    changed: Notify,
    /// Locked while an unseal checks for a pending seal and takes the keys.
    pub(super) opening: TaskLock,
}

impl UnsealState {
    /// Wakes the driver after a write to a record that concerns the seal.
    pub(crate) fn on_write(&self, key: Option<&[u8]>) {
        let kinds = [Kind::Init, Kind::SealConfig, Kind::Keyring, Kind::SealRecord].map(|kind| kind as u8);
        if key.is_none_or(|key| key.first().is_some_and(|kind| kinds.contains(kind))) {
            self.wake();
        }
    }

    /// Wakes the driver after a change of shares, keys or the challenge.
    pub(crate) fn wake(&self) {
        self.changed.notify_one();
    }

    pub(crate) async fn wait_for_change(&self) {
        self.changed.notified().await;
    }

    /// Notifies waiting clients of a new state, or of a step without a new state.
    pub(crate) fn set_seal_state(&self, life: SealState) {
        self.seal_state.send_replace(life);
    }

    pub(crate) fn watch_seal_state(&self) -> watch::Receiver<SealState> {
        self.seal_state.subscribe()
    }

    fn shares(&self) -> MutexGuard<'_, UnsealProgress> {
        self.shares.lock()
    }

    /// # Errors
    /// If the text cannot be a share.
    fn add_share(&self, share: &str, entropy: &Entropy) -> Result<()> {
        Ok(self.shares().add(share, entropy)?)
    }

    /// Adds a share for `config`. Returns whether there are enough now. If so, they replace a key from earlier shares:
    /// that key must not unseal the node if the new shares are wrong. A key from a KMS stays; otherwise strangers could
    /// keep the node sealed with wrong shares. `log` is the end of the node's log.
    ///
    /// # Errors
    /// If the text cannot be a share.
    fn add_share_for(
        &self,
        config: &plain::SealConfig,
        share: &str,
        log: Option<LogId>,
        entropy: &Entropy,
    ) -> Result<bool> {
        let is_auto = AutoSeal::from_config(config)?.is_some();
        // The shares are locked until the old key and position are gone, because the driver may use them at any moment.
        let mut shares = self.shares();
        shares.add(share, entropy)?;
        let is_complete = shares.is_complete(config);
        if is_complete {
            if !is_auto {
                self.drop_key();
            }
            let reported = *self.reported.lock();
            self.set_shares_position(SharesPosition { log, committed: 0, reported });
        }
        Ok(is_complete)
    }

    /// Returns the number of shares, and the nonce of their attempt.
    pub(crate) fn progress(&self) -> (usize, String) {
        let shares = self.shares();
        (shares.count(), shares.nonce().to_string())
    }

    pub(crate) fn has_enough_shares(&self, config: &plain::SealConfig) -> bool {
        self.shares().is_complete(config)
    }

    /// Combines the shares to the seal key. Returns `None` if there are too few.
    ///
    /// # Errors
    /// If the shares are wrong. They are then deleted.
    pub(crate) fn combine_shares(&self, config: &plain::SealConfig) -> Result<Option<SealKey>> {
        let Some((key, people)) = self.shares().combine_with_verifier(config)? else { return Ok(None) };
        *self.learned.lock() = Some(people);
        Ok(Some(key))
    }

    pub(crate) fn drop_shares(&self) {
        self.shares().reset();
    }

    pub(crate) fn held_key(&self) -> Option<Arc<SealKey>> {
        self.held.lock().clone()
    }

    pub(crate) fn hold_key(&self, key: Arc<SealKey>) {
        *self.held.lock() = Some(key);
    }

    pub(crate) fn drop_key(&self) {
        *self.held.lock() = None;
    }

    /// Lets later shares lift the seal that was committed at this log index.
    pub(super) fn note_seal_index(&self, index: u64) {
        let mut reported = self.reported.lock();
        reported.index = reported.index.max(index);
    }

    /// Lets later shares lift the seal with this id.
    pub(super) fn note_seal_id(&self, id: SealId) {
        self.reported.lock().id = Some(id);
    }

    fn shares_position(&self) -> SharesPosition {
        *self.position.lock()
    }

    fn set_shares_position(&self, known: SharesPosition) {
        *self.position.lock() = known;
    }
}

/// Time that complete shares wait for the commit index from a leader.
const KNOWN_WAIT: Duration = Duration::from_millis(400);

/// Time that a share waits for a leader, if this node does not know the seal, or knows another one.
const HEAR_WAIT: Duration = Duration::from_secs(2);

/// Time after which an unseal request answers that the shares are pending.
const UNSEAL_WAIT: Duration = Duration::from_millis(800);

/// Warning on a node that has not joined a cluster yet.
const TO_BE_ADMITTED: &str = "the unseal is pending: this node waits to be admitted to the cluster";

/// Warning after the last share of a migration that is not stored yet.
const MIGRATING: &str = "the migration of the seal is not stored yet: keep the present seal and its stanza until the status \
                         shows no migration and no warning; the log names any obstacle";

impl Node {
    /// Serves `PUT sys/unseal`: adds a share, or deletes all with `reset`.
    pub async fn unseal(&self, request: &Request) -> Result<Response> {
        if self.is_self_removed() {
            return Err(Error::invalid(self.removal_message()));
        }
        if let Some(reason) = self.raft.divergence_reason() {
            return Err(Error::invalid(reason));
        }
        if request.flag("reset")?.unwrap_or(false) {
            if self.cached_secrets().is_some() {
                return Err(Error::invalid("vault is unsealed"));
            }
            self.unsealing.drop_shares();
            drop_key_of_shares(self).await;
            self.unsealing.wake();
            return self.seal_status(Vec::new()).await;
        }
        let migrates = request.flag("migrate")?.unwrap_or(false);
        let mut migration = self.migration().await?;
        if migration.is_some() && !migrates && self.cached_secrets().is_none() {
            // If the node was stopped while the seal was changed, it must first learn of the change.
            let _ = tokio::time::timeout(HEAR_WAIT, wait_for_catch_up(self)).await;
            migration = self.migration().await?;
        }
        if migrates && migration.is_none() && !self.seals.may_have_migrated() {
            return Err(Error::invalid("cannot migrate: there is no seal migration under way"));
        }
        let share = request.text("key")?.unwrap_or_default();
        if share.is_empty() {
            return Err(Error::invalid("'key' must be specified in request body as JSON, or 'reset' set to true"));
        }
        let Some(config) = self.seal_config().await? else {
            return store_early_share(self, &share).await;
        };
        if self.cached_secrets().is_some() {
            if migrates && self.seals.is_ready_to_migrate(&config)? {
                return take_shares_for_migration(self, &share, &config).await;
            }
            UnsealProgress::decode_share(&share)?;
            return self.seal_status(Vec::new()).await;
        }
        if migration.is_some() && !migrates {
            let text = "migrate option not provided and seal migration is pending: the configuration of this node names another \
                        seal than the cluster has (operator unseal -migrate)";
            return Err(Error::invalid(text));
        }
        self.seals.expect_migration(migrates);
        // The nodes learn of the commit one after the other, so the share waits a moment.
        if pending_seal(self).await?.is_some() && !self.pending_seals.wait_until_committed(UNSEAL_WAIT).await {
            let text = "this node was sealed and waits for a quorum to seal the others: enter the shares after that";
            return Err(Error::Unavailable(text.into()));
        }
        self.seals.set_refusal(None);
        let log = self.raft.log_end();
        if !self.unsealing.add_share_for(&config, &share, log, &self.runtime.entropy)? {
            return self.seal_status(Vec::new()).await;
        }
        record_commit_index(self, log).await;
        self.unsealing.wake();
        match tokio::time::timeout(UNSEAL_WAIT, wait_until_unsealed(self)).await {
            Ok(Ok(())) => {
                wait_until_active(self).await;
                match migrates {
                    true => status_after_migration(self).await,
                    false => self.seal_status(Vec::new()).await,
                }
            }
            Ok(Err(error)) => Err(error),
            Err(_) => {
                let pending =
                    match (self.state.read_plain::<plain::Init>(Kind::Init).await?, self.seals.sealed_reason()) {
                        (None, _) => TO_BE_ADMITTED.to_string(),
                        (Some(_), Some(why)) => format!("the unseal is pending: this node {why}"),
                        (Some(_), None) if self.raft.has_leader() && self.may_have_successor() => {
                            "the unseal is pending: this node checks whether a restored cluster has replaced its own"
                                .into()
                        }
                        (Some(_), None) => {
                            let refusal =
                                self.admission_refusal().map(|reason| format!(", but {reason}")).unwrap_or_default();
                            format!("the unseal is pending: this node must first find a leader and catch up{refusal}")
                        }
                    };
                self.seal_status(vec![pending]).await
            }
        }
    }
}

/// Keeps a share on a node that will join a cluster but has not found one yet. It replaces a pending key, like any
/// share. The answer waits a moment for the cluster, so that it can contain the number of shares that are needed.
async fn store_early_share(node: &Node, share: &str) -> Result<Response> {
    if !node.expects_to_join() {
        return Err(Error::invalid("Vault is not initialized"));
    }
    node.unsealing.drop_key();
    node.unsealing.add_share(share, &node.runtime.entropy)?;
    node.joining.wake();
    let _ = tokio::time::timeout(HEAR_WAIT, async {
        while node.joining_seal_config().is_none() && !node.is_in_cluster() {
            tokio::time::sleep(limits::ACTIVE_POLL).await;
        }
    })
    .await;
    node.seal_status(vec![TO_BE_ADMITTED.into()]).await
}

/// Adds the commit index of a leader to the position of complete shares.
async fn record_commit_index(node: &Node, log: Option<LogId>) {
    if let Ok(Ok(committed)) = tokio::time::timeout(KNOWN_WAIT, node.raft.read_index()).await {
        node.unsealing.set_shares_position(SharesPosition { log, committed, ..node.unsealing.shares_position() });
    }
}

/// Deletes the key from earlier shares. A key from a KMS stays, as in [`UnsealState::add_share_for`].
async fn drop_key_of_shares(node: &Node) {
    if !node.has_auto_seal().await.unwrap_or(false) {
        node.unsealing.drop_key();
    }
}

/// Waits until this node has applied everything that a leader had committed.
async fn wait_for_catch_up(node: &Node) {
    while node.raft.read_index().await.is_err() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Waits until the driver has unsealed the node or rejected the shares.
async fn wait_until_unsealed(node: &Node) -> Result<()> {
    let mut life = node.unsealing.watch_seal_state();
    while node.cached_secrets().is_none() {
        if let Some(error) = node.seals.take_refusal() {
            return Err(error);
        }
        // The sender exists as long as the node, so this never fails.
        let _ = life.changed().await;
    }
    Ok(())
}

/// Waits a moment until this node is active, if it leads. Clients often read `sys/health` right after an unseal, and a
/// single node must not report itself as a standby then.
async fn wait_until_active(node: &Node) {
    let _ = tokio::time::timeout(limits::ACTIVE_WAIT, async {
        while node.raft.leader_term().is_some() && !node.is_active() {
            tokio::time::sleep(limits::ACTIVE_POLL).await;
        }
    })
    .await;
}

/// Unseals a member that has just applied a read index. Returns whether it is unsealed now.
///
/// # Errors
/// If the shares are wrong. They are then deleted.
pub(crate) async fn try_unseal(node: &Node) -> Result<bool> {
    holdfast_base::runtime::delay::hold_point("unseal").await;
    let Some(config) = node.state.read_plain::<plain::SealConfig>(Kind::SealConfig).await? else { return Ok(false) };
    if let Some(auto) = AutoSeal::from_config(&config)? {
        return finish_auto_unseal(node, &config, &auto).await;
    }
    // If the cluster has changed from a KMS to shares, the recovery keys that were entered are unseal keys now.
    if let Some(key) = node.seals.recovery_key().filter(|key| key.verify(&config).is_ok()) {
        node.unsealing.hold_key(key);
    }
    let key = match node.unsealing.held_key() {
        Some(key) => {
            // The key was valid when it was checked, but the seal may have changed since.
            key.verify(&config).inspect_err(|_| node.unsealing.drop_key())?;
            key
        }
        None => match node.unsealing.combine_shares(&config)? {
            Some(key) => {
                let key = Arc::new(key);
                // Stored before the next wait: if the client gives up, the shares are already used.
                node.unsealing.hold_key(Arc::clone(&key));
                key
            }
            None => return Ok(false),
        },
    };
    if !lift_seal_record(node, &key).await? {
        return Ok(false);
    }
    node.seals.offer_migration_key(&key);
    unseal_with_seal_key(node, &key, &config).await
}

/// Unseals a member of a cluster with a KMS. Recovery shares only lift a deliberate seal; the seal key comes from the
/// KMS.
async fn finish_auto_unseal(node: &Node, config: &plain::SealConfig, auto: &AutoSeal) -> Result<bool> {
    if config.threshold > 0
        && let Some(recovery) = node.unsealing.combine_shares(config)?
    {
        if let Some(key) = auto.open_by_shares(&recovery) {
            node.unsealing.hold_key(Arc::new(key));
        }
        node.seals.set_recovery_key(Arc::new(recovery));
    }
    if let Some(record) = node.seal_record().await? {
        let is_lifted = match node.seals.recovery_key() {
            Some(key) => {
                key.verify(config).inspect_err(|_| node.seals.clear_recovery_key())?;
                lift_seal_record(node, &key).await.inspect_err(|_| node.seals.clear_recovery_key())?
            }
            None => lift_after_restart(node, config, record.id).await?,
        };
        if !is_lifted {
            return Ok(false);
        }
        node.seals.wake();
    }
    let Some(key) = node.unsealing.held_key() else { return Ok(false) };
    if mark_if("seal-key-replaced-during-unseal", key.check_key() != auto.check_key) {
        // The seal key was replaced after the KMS gave this one.
        node.unsealing.drop_key();
        return Ok(false);
    }
    unseal_with_seal_key(node, &key, config).await
}

async fn unseal_with_seal_key(node: &Node, key: &SealKey, config: &plain::SealConfig) -> Result<bool> {
    if node.may_have_successor() {
        return Ok(false);
    }
    let began = node.runtime.clock.boot();
    unseal_with_root_key(node, &key.unwrap_root(config)?).await?;
    node.metrics.observe(Metric::Unseal, node.runtime.clock.boot().saturating_sub(began));
    Ok(true)
}

/// Collects the shares for a migration on an unsealed node.
async fn take_shares_for_migration(node: &Node, share: &str, config: &plain::SealConfig) -> Result<Response> {
    node.unsealing.add_share(share, &node.runtime.entropy)?;
    match node.unsealing.combine_shares(config)? {
        Some(key) => {
            node.seals.expect_migration(true);
            node.seals.offer_migration_key(&Arc::new(key));
            status_after_migration(node).await
        }
        None => node.seal_status(Vec::new()).await,
    }
}

/// Returns the status after the last share of a migration. Waits a moment until the migration is stored.
async fn status_after_migration(node: &Node) -> Result<Response> {
    let stored = async {
        while node.seals.migration_key().is_some() || !matches!(node.migration().await, Ok(None)) {
            tokio::time::sleep(limits::ACTIVE_POLL).await;
        }
    };
    match tokio::time::timeout(UNSEAL_WAIT, stored).await {
        Ok(()) => node.seal_status(Vec::new()).await,
        Err(_) => node.seal_status(vec![MIGRATING.into()]).await,
    }
}

/// Lifts the seal `id` with the key from the KMS, if the cluster has no recovery keys and that seal is older than this
/// process. Returns whether there is no seal now.
async fn lift_after_restart(node: &Node, config: &plain::SealConfig, id: SealId) -> Result<bool> {
    let may_lift = config.threshold == 0 && node.was_sealed_at_startup(&id).await?;
    let Some(key) = node.unsealing.held_key().filter(|_| may_lift) else {
        mark("kms-key-older-than-seal");
        // The KMS gave this key before the node learned of the seal, so it must not lift the seal.
        node.unsealing.drop_key();
        return Ok(false);
    };
    if node.raft.read_index().await.is_err() {
        return Ok(false);
    }
    key.verify(config)?;
    propose_lift(node, &key, id).await
}

/// Lifts a deliberate seal with the key from shares. Returns whether there is none now.
async fn lift_seal_record(node: &Node, key: &SealKey) -> Result<bool> {
    let Some((record, revision)) = node.seal_record_with_revision().await? else { return Ok(true) };
    let known = node.unsealing.shares_position();
    let is_later = revision > known.committed && !node.raft.log_contained_entry(known.log, revision);
    let was_reported = revision == known.reported.index || known.reported.id == Some(record.id);
    if is_later && !was_reported {
        node.unsealing.drop_key();
        mark("sealed-after-shares");
        let text = "the cluster was sealed after these shares were entered: enter them again to lift the seal";
        return Err(Error::invalid(text));
    }
    propose_lift(node, key, record.id).await
}

/// Lifts the seal `id`, and no seal that has replaced it meanwhile. Returns whether there is no seal now.
async fn propose_lift(node: &Node, key: &SealKey, id: SealId) -> Result<bool> {
    let init = node.state.read_plain::<plain::Init>(Kind::Init).await?;
    let init = init.ok_or_else(|| Error::Internal("there is a seal record but no init record".into()))?;
    let signature = key.sign_unseal(&init.cluster_id, &id);
    if propose_at_leader(node, CommandBody::Unseal { epoch: node.raft.state().epoch(), id, signature }).await.is_err() {
        return Ok(false);
    }
    let _ = node.raft.read_index().await;
    Ok(node.seal_record().await?.is_none())
}

async fn unseal_with_root_key(node: &Node, root: &RootKey) -> Result<()> {
    let missing = |kind: Kind| Error::Internal(format!("the record {kind:?} is missing"));
    let cluster = node.state.read_plain::<plain::Init>(Kind::Init).await?.ok_or_else(|| missing(Kind::Init))?;
    let keyring =
        node.state.read_plain::<plain::Keyring>(Kind::Keyring).await?.ok_or_else(|| missing(Kind::Keyring))?;
    let keyring = Keyring::decrypt(root, &keyring)?;
    let secrets = node.load_secrets(&keyring, cluster).await?;
    if node.raft.identity().cluster().is_none() {
        node.join_own_cluster(&secrets.cluster, &secrets.cluster_key).await?;
    }
    node.refresh_self_init().await?;
    let opening = node.unsealing.opening.lock().await;
    if mark_if("sealed-during-unseal", pending_seal(node).await?.is_some()) {
        return Err(Error::Unavailable("an operator sealed this node while it was being unsealed".into()));
    }
    crate::health::probe::record_unseal(node);
    node.install_keys(keyring, secrets);
    drop(opening);
    node.unsealing.drop_key();
    node.seals.clear_recovery_key();
    node.unsealing.drop_shares();
    // A seal record may have been applied since the check. It must take effect before the first request.
    node.refresh_keys().await?;
    if node.cached_secrets().is_some() {
        tracing::info!("vault is unsealed");
        node.runtime.trace.event("core", format_args!("unsealed"));
        node.raft.set_leader_eligibility(true, true);
    }
    Ok(())
}

#[cfg(test)]
mod tests;
