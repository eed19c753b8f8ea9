//! An operator's request to change the cluster's seal: `sys/change-seal`, `sys/rotate/root` and `unseal -migrate`.

use super::checks::{CopyState, check_seal};
use super::fetch_key::unwrap_with_any_kms;
use super::key_copies::{commit_seal, create_key_copy, shares_copy, to_error};
use super::members::{ask_members, hand_over_migration};
use super::{Migration, Seal, lock};
use crate::Node;
use crate::seal::auto::{AutoSeal, RecoveryConfig, SealKeyCopy};
use crate::seal::{SealKey, ShareParams};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::plain::{self, SealConfig};
use holdfast_base::records::schema::Kind;
use holdfast_raft::barrier::RootKey;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SealRequest {
    /// Makes the seal match the stanzas of the active node, as far as the other nodes confirm it.
    Checked,
    /// The same, without asking the other nodes.
    Forced,
    /// Replaces the seal key, and keeps the seals.
    NewKey,
}

impl Node {
    /// Changes the cluster's seal in one commit. Returns a warning if a part of the change has to wait.
    pub async fn change_seal(&self, term: u64, request: SealRequest) -> Result<Option<String>> {
        let present = self.seal_config().await?.ok_or(Error::Sealed)?;
        let (auto, seals) = (AutoSeal::from_config(&present)?, self.seals.all_seals());
        self.seals.require_current().map_err(to_error)?;
        if self.seals.enabled().is_empty() {
            return Err(Error::invalid(
                "the active node has no enabled seal stanza: add one, and reload. To return to unseal keys, disable the \
                 stanza, and run `operator unseal -migrate`",
            ));
        }
        // If no stanza can decrypt the seal key, as after the loss of a KMS key, the cluster gets a new one.
        let mut kept = None;
        if let Some(auto) = auto.as_ref().filter(|_| request != SealRequest::NewKey) {
            kept = unwrap_with_any_kms(self, auto).await.ok();
        }
        let is_new_key = kept.is_none();
        let key = kept.unwrap_or_else(|| SealKey::generate(&self.runtime.entropy));

        // `others` begins with all present copies, and ends with those that the change deletes.
        let (mut copies, mut others) = (Vec::new(), auto.as_ref().map(|auto| auto.copies.clone()).unwrap_or_default());
        if auto.is_none() && !self.seals.has_shares() {
            others.extend(shares_copy(self, &present, &key).await?);
        }
        let (mut wanted, mut adds_seal): (Vec<&Seal>, _) =
            (seals.iter().filter(|seal| !seal.disabled).collect(), false);
        // The first copy gives the seal its type.
        wanted.sort_by_key(|seal| seal.kms.is_none());
        for seal in &wanted {
            let check = check_seal(self, seal, &present, auto.as_ref()).await;
            let is_same_key = match (check.copy, check.failure) {
                (CopyState::Unknown, Some(error)) => return Err(seal.to_error(error)),
                (CopyState::Unreadable, _) => request == SealRequest::NewKey,
                (state, _) => state == CopyState::Opens || check.is_rotated,
            };
            adds_seal |= !is_same_key;
            let own =
                others.iter().position(|copy| is_same_key && seal.has_encrypted(copy)).map(|at| others.remove(at));
            copies.push(match own.filter(|_| !is_new_key && check.copy == CopyState::Opens) {
                Some(own) => own,
                None => create_key_copy(self, seal, &present, &key).await?,
            });
        }
        // A disabled KMS can still unseal, so its copy stays as long as the seal key does.
        let is_disabled = |copy: &mut SealKeyCopy| {
            let owner = seals.iter().find(|seal| seal.has_encrypted(copy));
            owner.is_some_and(|seal| seal.disabled && seal.kms.is_some())
        };
        let disabled: Vec<SealKeyCopy> = others.extract_if(.., is_disabled).collect();
        if adds_seal || !others.is_empty() {
            if request == SealRequest::NewKey {
                return Err(Error::invalid(
                    "the stanzas differ from the cluster's seal: run `operator change-seal` first",
                ));
            }
            refuse_transit_chain(&wanted).await?;
        }

        let mut new = match auto.clone().filter(|_| !is_new_key) {
            Some(auto) => AutoSeal { copies, ..auto },
            None => AutoSeal::new(&key, &root_key(self).await?, copies, &self.runtime.entropy),
        };
        // Without recovery keys, the seal key takes their place.
        let recovery =
            if present.threshold == 0 { RecoveryConfig::none(&key) } else { RecoveryConfig::from_config(&present) };
        let mut absent = String::new();
        if request != SealRequest::Forced {
            absent = ask_members(self, &new.config(recovery)).await?.require_consent()?;
        }
        let loses_copies = is_new_key && auto.is_some();
        let mut warning = (!absent.is_empty()).then(|| format!("these nodes have not confirmed the seal: {absent}"));
        if let Some(text) = &mut warning {
            if loses_copies && adds_seal {
                return Err(Error::invalid(format!(
                    "{text}. No stanza decrypts the present key, so the change deletes all its copies: repair or remove \
                     these nodes, or use `force`"
                )));
            }
            if !loses_copies && !others.is_empty() {
                text.push_str(". The former seal can still unseal: repeat the request when they answer");
                new.copies.append(&mut others);
            }
        }
        if !loses_copies {
            new.copies.extend(disabled);
        }
        let config = new.config(recovery);
        if config != present {
            let names: Vec<&str> = new.copies.iter().map(|copy| copy.name.as_str()).collect();
            let what = format!("an operator has changed the seal; these seals can unseal: {}", names.join(", "));
            commit_seal(self, term, &present, &config, is_new_key.then_some(&key), &what).await?;
        }
        Ok(warning)
    }
}

/// Two clusters that are each other's only seal never unseal again. A server does not say who seals it, only the type.
async fn refuse_transit_chain(seals: &[&Seal]) -> Result<()> {
    for seal in seals {
        let Some(service) = &seal.kms else { return Ok(()) };
        if !seal.within_timeout(service.target()).await.map_err(to_error)?.is_sealed_by_transit {
            return Ok(());
        }
    }
    Err(Error::invalid(
        "the transit server is itself sealed by transit, perhaps by this cluster: add a second seal, such as `seal \"shamir\"`",
    ))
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
            let config = key.wrap_root(&root_key(node).await?, params, &node.runtime.entropy);
            let what = "the recovery keys are now unseal keys, and the KMS is no longer used";
            commit_seal(node, term, &present, &config, Some(key), what).await
        }
        // In Vault's procedure, the former active node gets its stanza only after the migration.
        Some(Migration::ToAuto) => node.change_seal(term, SealRequest::Forced).await.map(drop),
        None if node.seals.is_ready_to_migrate(&present)? => {
            node.change_seal(term, SealRequest::Checked).await.map(drop)
        }
        None => Err(Error::invalid("the stanzas of the active node name no migration")),
    }
}

async fn root_key(node: &Node) -> Result<RootKey> {
    let stored = node.state.read_plain::<plain::RootKey>(Kind::RootKey).await?;
    let stored = stored.ok_or_else(|| Error::Internal("the root key's record is missing".into()))?;
    Ok(RootKey::unwrap_under(&*node.barrier.keyring()?, &stored)?)
}
