//! An operator's request to change the cluster's seal: `sys/change-seal`, `sys/rotate/root` and `unseal -migrate`.

use super::checks::{CopyState, check_seal};
use super::fetch_key::unwrap_with_any_kms;
use super::key_copies::{commit_seal, create_key_copy, to_error};
use super::members::{ask_members, hand_over_migration};
use super::{Migration, Seal, lock};
use crate::Node;
use crate::seal::auto::{AutoSeal, RecoveryConfig, SealKeyCopy};
use crate::seal::key::SHAMIR;
use crate::seal::{ChallengeKey, SealKey, ShareParams, SharesKey};
use crate::unseal::new_keys::NewKeys;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::plain::SealConfig;
use holdfast_raft::barrier::RootKey;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SealRequest {
    /// Makes the seal match the stanzas of the active node, if the other nodes agree.
    Checked,
    /// The same, without asking the other nodes.
    Forced,
    /// The same for `unseal -migrate`. In Vault's procedure, some nodes get their stanzas only afterwards.
    Migration,
    /// Replaces the seal key, and keeps the seals.
    NewKey,
}

const NO_STANZA: &str =
    "the active node has no enabled seal stanza. To return to unseal keys, run `operator unseal -migrate`";
const NOT_A_ROTATION: &str = "the stanzas differ from the cluster's seal: run `operator change-seal` first";
const DELETES: &str = "The change deletes a way to unseal, which they may need: repair or remove them, or use `force`";
const TRANSIT_CHAIN: &str =
    "the transit server is itself sealed by transit, perhaps by this cluster: add a second seal, or use `force`";
const NO_CHANGE: &str =
    "nothing to change: the seal matches the stanzas that the nodes have loaded. If you have edited them, send SIGHUP";

/// A seal that the members have tried, and that is not committed yet.
pub(crate) struct PreparedSeal {
    pub config: SealConfig,
    /// `None` if the seal key stays, and with it the root key.
    pub challenge: Option<ChallengeKey>,
    /// Names the nodes that have not tried the seal.
    warning: Option<String>,
}

impl Node {
    /// Changes the cluster's seal in one commit. Returns a warning if nodes have not tried the new seal.
    pub async fn change_seal(&self, term: u64, request: SealRequest) -> Result<Option<String>> {
        let (present, next_root) = (self.seal_config().await?.ok_or(Error::Sealed)?, self.next_root_key());
        let PreparedSeal { config, challenge, warning } =
            self.prepare_seal(&present, request, next_root.as_ref(), None).await?;
        // A success would confirm an edit that no node has read.
        if config == present && request != SealRequest::Migration {
            return Err(Error::Invalid([NO_CHANGE.to_string()].into_iter().chain(warning).collect()));
        }
        let copies = AutoSeal::from_config(&config)?.map(|auto| auto.copies).unwrap_or_default();
        let names: Vec<&str> = copies.iter().map(|copy| copy.name.as_str()).collect();
        let what = format!("an operator has changed the seal; these seals can unseal: {}", names.join(", "));
        let root = next_root.as_ref().filter(|_| challenge.is_some());
        commit_seal(
            self,
            term,
            &present,
            &config,
            NewKeys { root, challenge: challenge.as_ref(), shares: None },
            &what,
        )
        .await?;
        Ok(warning)
    }

    /// Returns the seal that follows `present`. A new seal key encrypts `next_root`, or else the present root key. `people`
    /// is the key of shares that are not stored yet.
    pub(crate) async fn prepare_seal(
        &self,
        present: &SealConfig,
        request: SealRequest,
        next_root: Option<&RootKey>,
        people: Option<&SharesKey>,
    ) -> Result<PreparedSeal> {
        let (auto, seals) = (AutoSeal::from_config(present)?, self.seals.all_seals());
        self.seals.require_current().map_err(to_error)?;
        if self.seals.enabled().is_empty() {
            return Err(Error::invalid(NO_STANZA));
        }
        // The loop leaves the copies that no enabled stanza names.
        let (mut others, mut adds) = (auto.as_ref().map(|auto| auto.copies.clone()).unwrap_or_default(), false);
        let mut enabled = Vec::new();
        for seal in seals.iter().filter(|seal| !seal.disabled) {
            if let Some(service) = seal.kms.as_ref().filter(|_| request != SealRequest::NewKey) {
                seal.within_timeout(service.create_missing_key()).await.map_err(|error| seal.to_error(error))?;
            }
            let check = check_seal(self, seal, present, auto.as_ref()).await;
            let is_same_key = match (check.copy, check.failure) {
                (CopyState::Unknown, Some(error)) => return Err(seal.to_error(error)),
                (CopyState::Unreadable, _) => false,
                (state, _) => state == CopyState::Opens || check.is_rotated,
            };
            adds |= !is_same_key;
            let own = others.extract_if(.., |copy| is_same_key && seal.has_encrypted(copy)).next();
            enabled.push((seal, own.filter(|_| check.copy == CopyState::Opens)));
        }
        // A disabled KMS can still unseal, until a migration or a new seal key deletes its copy.
        let is_migration = request == SealRequest::Migration;
        let owner = |copy: &SealKeyCopy| seals.iter().find(|seal| seal.kms.is_some() && seal.has_encrypted(copy));
        let (disabled, deleted): (Vec<_>, Vec<_>) =
            others.into_iter().partition(|copy| !is_migration && owner(copy).is_some_and(|it| it.disabled));
        match request {
            _ if !adds && deleted.is_empty() => {}
            SealRequest::NewKey => return Err(Error::invalid(NOT_A_ROTATION)),
            SealRequest::Forced => {}
            SealRequest::Checked | SealRequest::Migration => refuse_transit_chain(&seals).await?,
        }
        // A deleted seal would find a kept seal key in any old snapshot. After the loss of a KMS key, there is none to keep.
        let kept = match auto.clone().filter(|_| request != SealRequest::NewKey && deleted.is_empty()) {
            Some(auto) => unwrap_with_any_kms(self, &auto).await.ok().map(|key| (auto, key)),
            None => None,
        };
        let is_new_key = kept.is_none();
        let (mut new, key) = match kept {
            Some((auto, key)) => (AutoSeal { copies: Vec::new(), ..auto }, key),
            None => {
                let (key, root) = (SealKey::generate(&self.runtime.entropy), root_key(self).await?);
                (AutoSeal::new(&key, next_root.unwrap_or(&root), Vec::new(), &self.runtime.entropy), key)
            }
        };
        for (seal, own) in enabled {
            new.copies.push(match own.filter(|_| !is_new_key) {
                Some(own) => own,
                None => create_key_copy(self, seal, present, people, &key).await?,
            });
        }
        // The first copy gives the seal its type.
        new.copies.sort_by_key(|copy| copy.kind == SHAMIR);
        // Without recovery keys, the seal key takes their place.
        let recovery =
            if present.threshold == 0 { RecoveryConfig::none(&key) } else { RecoveryConfig::from_config(present) };
        let warning = match request {
            SealRequest::Forced => None,
            _ => ask_members(self, &new.config(recovery), is_migration).await?,
        };
        let retires_shares = auto.is_none() && !self.seals.has_shares();
        if let Some(absent) = warning.as_ref().filter(|_| !is_migration)
            && (retires_shares || !deleted.is_empty() || is_new_key && !disabled.is_empty())
        {
            return Err(Error::invalid(format!("{absent}. {DELETES}")));
        }
        new.copies.extend(disabled.into_iter().filter(|_| !is_new_key));
        Ok(PreparedSeal { config: new.config(recovery), challenge: is_new_key.then(|| key.challenge_key()), warning })
    }
}

/// Two clusters that are each other's only seal never unseal again. A server does not say who seals it, only the type.
async fn refuse_transit_chain(seals: &[Seal]) -> Result<()> {
    for seal in seals.iter().filter(|seal| !seal.disabled) {
        let Some(service) = &seal.kms else { return Ok(()) };
        if !seal.within_timeout(service.target()).await.map_err(to_error)?.is_sealed_by_transit {
            return Ok(());
        }
    }
    Err(Error::invalid(TRANSIT_CHAIN))
}

/// Carries out the migration for which operators have entered the shares of `key` on this node.
pub(super) async fn continue_migration(node: &Node, config: &SealConfig, key: &SealKey) -> Result<()> {
    // Otherwise the migration is complete or abandoned, or the shares were replaced.
    if node.seals.is_ready_to_migrate(config)? && key.verify(config).is_ok() {
        match node.active_term() {
            Some(term) => migrate(node, term, key).await?,
            None => hand_over_migration(node, key).await?,
        }
    }
    *lock(&node.seals.migration_key) = None;
    Ok(())
}

/// Migrates the seal on the active node. The shares of `key` are the operators' request.
pub(super) async fn migrate(node: &Node, term: u64, key: &SealKey) -> Result<()> {
    let present = node.seal_config().await?.ok_or(Error::Sealed)?;
    key.verify(&present)?;
    match node.seals.migration(&present)? {
        Some(Migration::ToShares) => {
            let params = ShareParams { shares: present.shares, threshold: present.threshold };
            let (root, next_root, challenge) = (root_key(node).await?, node.next_root_key(), key.challenge_key());
            let config = key.wrap_root(next_root.as_ref().unwrap_or(&root), params, &node.runtime.entropy);
            let keys = NewKeys { root: next_root.as_ref(), challenge: Some(&challenge), shares: None };
            let what = "the recovery keys are now unseal keys, and the KMS is no longer used";
            commit_seal(node, term, &present, &config, keys, what).await
        }
        _ if node.seals.is_ready_to_migrate(&present)? => {
            if let Some(absent) = node.change_seal(term, SealRequest::Migration).await? {
                tracing::warn!("seal: {absent}. They need its stanza for their next unseal");
            }
            Ok(())
        }
        _ => Err(Error::invalid("the stanzas of the active node name no migration")),
    }
}

async fn root_key(node: &Node) -> Result<RootKey> {
    let stored = node.stored_root_key().await?;
    Ok(RootKey::unwrap_under(&node.require_unsealed().await?.keyring, &stored)?)
}
