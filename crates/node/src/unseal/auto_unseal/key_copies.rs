//! Updates the encrypted copies of the seal key to match the configuration of the active node: for a new seal, after
//! the rotation of a KMS key, and when a cluster changes between shares and a KMS.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::Node;
use crate::seal::auto::{AutoSeal, RecoveryConfig, SealKeyCopy};
use crate::seal::kms::{KmsError, RetryClass};
use crate::seal::{self, SealKey, SharesKey};
use crate::unseal::auto_unseal::fetch_key::unwrap_with_any_kms;
use crate::unseal::auto_unseal::{Migration, Seal, SealHealth, lock};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::codec;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::plain::{self, SealConfig};
use holdfast_base::records::schema::{self, Kind};
use holdfast_raft::barrier::RootKey;

/// After this time of failure, a KMS may be lost forever.
const AWAY: Duration = Duration::from_secs(60);

/// A new configuration of the seal.
struct SealChange {
    config: SealConfig,
    /// The new seal key, if it changes.
    key: Option<SealKey>,
    what: &'static str,
}

/// Updates the cluster's seal to match the configuration of the active node, in one commit. Returns whether it has
/// changed.
pub(super) async fn update_key_copies(node: &Node, term: u64) -> Result<bool> {
    let Some(present) = node.state.read_plain::<SealConfig>(Kind::SealConfig).await? else { return Ok(false) };
    let change = match (node.seals.migration(&present)?, AutoSeal::from_config(&present)?) {
        (Some(Migration::ToAuto), _) => Some(change_to_auto(node, &present).await?),
        (Some(Migration::ToShares), Some(_)) => change_to_shares(node, &present).await?,
        (None, Some(auto)) => plan_copy_changes(node, &present, &auto).await?,
        _ => None,
    };
    match change {
        Some(change) => commit_change(node, term, &present, change).await.map(|()| true),
        None => Ok(false),
    }
}

impl Node {
    /// Replaces the seal key of a cluster with a KMS.
    pub async fn rotate_seal_key(&self, term: u64) -> Result<()> {
        let Some(present) = self.state.read_plain::<SealConfig>(Kind::SealConfig).await? else {
            return Err(Error::Sealed);
        };
        let (auto, key) = new_seal_key(self, &present, &self.seals.enabled()).await?;
        let config = auto.config(current_recovery_config(&present, auto.check_key));
        commit_change(self, term, &present, SealChange { config, key: Some(key), what: "there is a new seal key" })
            .await
    }
}

/// Changes from shares to a KMS: creates a seal key with a copy encrypted by each KMS. The unseal shares become
/// recovery shares.
async fn change_to_auto(node: &Node, present: &SealConfig) -> Result<SealChange> {
    let (auto, key) = new_seal_key(node, present, &node.seals.enabled()).await?;
    let config = auto.config(RecoveryConfig::from_config(present));
    Ok(SealChange {
        config,
        key: Some(key),
        what: "a KMS unseals the cluster from now on; the unseal keys are now recovery keys",
    })
}

/// Changes from a KMS to shares, if the recovery shares were entered: they become unseal shares.
async fn change_to_shares(node: &Node, present: &SealConfig) -> Result<Option<SealChange>> {
    let Some(recovery) = lock(&node.seals.to_shares).clone() else { return Ok(None) };
    if recovery.verify(present).is_err() {
        *lock(&node.seals.to_shares) = None;
        return Err(Error::invalid("the recovery keys were replaced after they were entered: enter the new ones"));
    }
    let params = seal::ShareParams { shares: present.shares, threshold: present.threshold };
    let config = recovery.wrap_root(&root_key(node).await?, params, &node.runtime.entropy);
    let key = Some((*recovery).clone());
    Ok(Some(SealChange { config, key, what: "the recovery keys are now unseal keys, and the KMS is no longer used" }))
}

async fn plan_copy_changes(node: &Node, present: &SealConfig, auto: &AutoSeal) -> Result<Option<SealChange>> {
    let enabled = node.seals.enabled();
    let health = lock(&node.seals.health).clone();
    let wraps = |seal: &Seal| health.get(&seal.name).filter(|health| !health.key_id.is_empty());
    let works = |seal: &Seal| wraps(seal).is_some_and(|health| health.failure.is_none());
    let own = |seal: &Seal| auto.copies.iter().position(|copy| seal.has_encrypted(copy));
    // The key for shares that the configuration adds as a further seal.
    let people = shares_key(node, present).await?;
    let people = people.filter(|_| !auto.copies.iter().any(|copy| copy.kind == seal::key::SHAMIR));
    // A wrong key file or a recreated key looks the same as a lost key, and the right key must still unseal afterwards. So
    // an unreadable copy gives way only to a stanza that names another key.
    let (mut outdated, mut has_other_key) = (Vec::new(), false);
    for seal in &enabled {
        let Some(now) = wraps(seal) else { continue };
        let is_other = match own(seal).map(|at| &auto.copies[at]) {
            None => true,
            Some(copy) if copy.key_id == now.key_id => continue,
            Some(copy) => seal.names_other_key(copy).await == Some(true),
        };
        outdated.extend((is_other || !now.is_stale).then_some(seal));
        has_other_key |= is_other;
    }
    // The copy of a removed seal is deleted only after all remaining seals have been checked.
    let configured = node.seals.all_seals();
    let is_kept = |copy: &SealKeyCopy| {
        // A disabled KMS can still unseal, so its copy stays as long as the configuration names it. Disabled shares
        // cannot.
        configured.iter().any(|seal| seal.has_encrypted(copy) && (seal.kms.is_some() || !seal.disabled))
    };
    let all_work = !enabled.is_empty() && enabled.iter().all(|seal| works(seal) && own(seal).is_some());
    if outdated.is_empty() && people.is_none() && !(all_work && auto.copies.iter().any(|copy| !is_kept(copy))) {
        return Ok(None);
    }
    let key = match unwrap_with_any_kms(node, auto).await {
        Ok(key) => key,
        // The KMS may come back, so its copy is replaced only after it has failed for a while.
        Err(error) if !has_other_key || error.remedy == RetryClass::Wait && !has_long_outage(node, &health) => {
            return Err(unavailable_error(error));
        }
        Err(error) => {
            tracing::warn!("seal: no KMS can decrypt the present seal key, replacing it by a new one: {error}");
            let working: Vec<Seal> = enabled.iter().filter(|seal| wraps(seal).is_some()).cloned().collect();
            let (auto, key) = new_seal_key(node, present, &working).await?;
            let config = auto.config(current_recovery_config(present, auto.check_key));
            return Ok(Some(SealChange {
                config,
                key: Some(key),
                what: "there is a new seal key, encrypted by the working seals",
            }));
        }
    };
    let mut copies = auto.copies.clone();
    for seal in &outdated {
        let copy = create_key_copy(node, seal, &key).await.map_err(unavailable_error)?;
        copies.retain(|old| old.name != copy.name);
        copies.push(copy);
    }
    copies.extend(people.map(|people| SealKeyCopy::by_shares(&key, &people, &node.runtime.entropy)));
    if all_work {
        copies.retain(is_kept);
    }
    let place =
        |copy: &SealKeyCopy| enabled.iter().position(|seal| seal.copy_name() == copy.name).unwrap_or(usize::MAX);
    copies.sort_by_key(place);
    let config = AutoSeal { copies, ..auto.clone() }.config(RecoveryConfig::from_config(present));
    Ok(Some(SealChange { config, key: None, what: "the seal key was encrypted again" }))
}

fn has_long_outage(node: &Node, health: &BTreeMap<String, SealHealth>) -> bool {
    let now = node.runtime.clock.now();
    health.values().filter_map(|health| health.failure.as_ref()).any(|(since, _)| now.since(*since) >= AWAY)
}

/// Creates a new seal key for the present root key, with an encrypted copy from each working seal.
async fn new_seal_key(node: &Node, present: &SealConfig, seals: &[Seal]) -> Result<(AutoSeal, SealKey)> {
    let key = SealKey::generate(&node.runtime.entropy);
    let (mut copies, mut failures) = (Vec::new(), Vec::new());
    for seal in seals {
        match create_key_copy(node, seal, &key).await {
            Ok(copy) => copies.push(copy),
            Err(error) => failures.push((seal.name.clone(), error)),
        }
    }
    if copies.is_empty() {
        return Err(unavailable_error(crate::unseal::auto_unseal::merge_failures(failures)));
    }
    let people = shares_key(node, present).await?;
    copies.extend(people.map(|people| SealKeyCopy::by_shares(&key, &people, &node.runtime.entropy)));
    Ok((AutoSeal::new(&key, &root_key(node).await?, copies, &node.runtime.entropy), key))
}

/// Returns the key that encrypts for the holders of shares, if the configuration has shares as a further seal.
async fn shares_key(node: &Node, present: &SealConfig) -> Result<Option<SharesKey>> {
    if !node.seals.has_shares() {
        return Ok(None);
    }
    let key = schema::key(Kind::ClusterSecret, schema::SHARES_KEY);
    let Some(stored) = node.raft.state().get(&key).await? else { return Ok(None) };
    let plain = node.barrier.keyring()?.open(&key, &stored.value)?;
    // An earlier release may have replaced the shares without this key.
    Ok(SharesKey::decode(&plain).filter(|people| people.check_key == present.check_key))
}

async fn create_key_copy(node: &Node, seal: &Seal, key: &SealKey) -> Result<SealKeyCopy, KmsError> {
    check_independent(node, seal).await?;
    seal.wrap_seal_key(key, &cluster_id(node)).await
}

fn cluster_id(node: &Node) -> String {
    node.cached_secrets().map(|secrets| secrets.cluster.cluster_id.clone()).unwrap_or_default()
}

/// Refuses a KMS that is this cluster. It passes every other test until all nodes are sealed at once.
pub(super) async fn check_independent(node: &Node, seal: &Seal) -> Result<(), KmsError> {
    let Some(service) = &seal.kms else { return Ok(()) };
    match service.cluster_id().await? {
        Some(id) if id == cluster_id(node) => {
            Err(KmsError::configuration("its address leads to this cluster, which cannot unseal itself"))
        }
        _ => Ok(()),
    }
}

async fn root_key(node: &Node) -> Result<RootKey> {
    let stored = node.state.read_plain::<plain::RootKey>(Kind::RootKey).await?;
    let stored = stored.ok_or_else(|| Error::Internal("the root key's record is missing".into()))?;
    Ok(RootKey::unwrap_under(&*node.barrier.keyring()?, &stored)?)
}

async fn commit_change(node: &Node, term: u64, present: &SealConfig, change: SealChange) -> Result<()> {
    let unsealed = node.require_unsealed().await?;
    let mut txn = node.state.begin_job(&unsealed, NamespaceId::ROOT, term);
    let key = schema::key(Kind::SealConfig, b"");
    let stored = txn.raw_txn().get(&key).await?;
    if stored.is_none_or(|stored| stored.value != codec::encode(present)) {
        return Err(Error::Unavailable("the seal was changed in the meantime".into()));
    }
    txn.raw_txn().put_plain(key, codec::encode(&change.config));
    if let Some(new) = &change.key {
        // Challenges of joining nodes were created with the old key. A new cookie key makes them invalid.
        let secret = |name: &[u8]| schema::key(Kind::ClusterSecret, name);
        txn.put(secret(schema::CHALLENGE_KEY), &seal::init::encode(new.challenge_key().danger_expose()));
        txn.put(secret(schema::COOKIE_KEY), &seal::init::encode(&node.runtime.entropy.bytes()));
    }
    // Also if the outcome stays unknown, the next seal is this node's own.
    node.seals.accept_present_seal();
    node.state.commit(txn).await?;
    *lock(&node.seals.to_shares) = None;
    tracing::warn!(kind = change.config.kind, "seal: {}", change.what);
    node.runtime.trace.event("core", format_args!("seal changed to {}", change.config.kind));
    Ok(())
}

impl Seal {
    /// Returns a copy of the seal key that the KMS has encrypted. It must also decrypt the copy, as a test.
    pub async fn wrap_seal_key(&self, key: &SealKey, cluster: &str) -> Result<SealKeyCopy, KmsError> {
        let service = self.kms.as_ref().ok_or_else(|| KmsError::configuration("shares cannot encrypt the seal key"))?;
        let wrapped = service.wrap(key.danger_expose(), cluster).await?;
        let back = service.unwrap(&wrapped).await?;
        match SealKey::from_slice(&back) {
            Ok(back) if back.check_key() == key.check_key() => {
                Ok(SealKeyCopy::new(self.copy_name(), self.kind.name(), wrapped))
            }
            _ => Err(KmsError::configuration("the KMS did not decrypt what it had encrypted")),
        }
    }
}

/// Returns the present recovery shares. Without any, the new seal key takes their place.
fn current_recovery_config(present: &SealConfig, check_key: [u8; 32]) -> RecoveryConfig {
    match present.threshold {
        0 => RecoveryConfig { shares: 0, threshold: 0, check_key },
        _ => RecoveryConfig::from_config(present),
    }
}

fn unavailable_error(error: KmsError) -> Error {
    Error::Unavailable(error.to_string())
}
