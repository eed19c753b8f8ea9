//! Creates and stores the encrypted copies of the seal key. The only change without an operator's request is here: a copy
//! is encrypted again after its key was rotated.

use super::Seal;
use super::checks::SealCheck;
use super::fetch_key::unwrap_with_any_kms;
use super::members::ask_members;
use crate::Node;
use crate::seal::auto::{AutoSeal, RecoveryConfig, SealKeyCopy};
use crate::seal::kms::{KmsError, RetryClass};
use crate::seal::{SealKey, SharesKey};
use crate::unseal::new_keys::NewKeys;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::codec;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::plain::SealConfig;
use holdfast_base::records::schema::{self, Kind};
use holdfast_config::SealKind;

/// Replaces the copies whose keys were rotated.
pub(super) async fn rewrap_rotated_keys(
    node: &Node,
    term: u64,
    present: &SealConfig,
    mut auto: AutoSeal,
    checks: &[(Seal, SealCheck)],
) -> Result<()> {
    let rotated = checks.iter().filter(|(seal, check)| check.is_rotated && !seal.disabled);
    let rotated: Vec<&Seal> = rotated.map(|(seal, _)| seal).collect();
    if rotated.is_empty() {
        return Ok(());
    }
    let key = unwrap_with_any_kms(node, &auto).await.map_err(to_error)?;
    for seal in &rotated {
        if let Some(own) = auto.copies.iter().position(|copy| seal.has_encrypted(copy)) {
            auto.copies[own] = create_key_copy(node, seal, present, None, &key).await?;
        }
    }
    let config = auto.config(RecoveryConfig::from_config(present));
    // Each node has its own file with a static key.
    if rotated.iter().any(|seal| seal.kind == SealKind::Static)
        && let Some(absent) = ask_members(node, &config, false).await?
    {
        return Err(Error::Unavailable(format!("{absent}. To go on without them, run `operator change-seal`")));
    }
    commit_seal(node, term, present, &config, NewKeys::default(), "the seal key was encrypted again").await
}

/// The caller has checked the seal. `people` replaces the stored key of the shares.
pub(super) async fn create_key_copy(
    node: &Node,
    seal: &Seal,
    config: &SealConfig,
    people: Option<&SharesKey>,
    key: &SealKey,
) -> Result<SealKeyCopy> {
    if seal.kms.is_some() {
        let copy = seal.within_timeout(seal.wrap_seal_key(key, &cluster_id(node))).await;
        return copy.map_err(|error| seal.to_error(error));
    }
    let missing =
        || Error::invalid("the seal \"shamir\" needs new recovery keys (operator rotate-keys -target=recovery)");
    let stored = node.stored_shares_key(config).await?;
    let people = people.or(stored.as_ref()).ok_or_else(missing)?;
    Ok(SealKeyCopy::by_shares(key, people, node.raft.cluster_version(), &node.runtime.entropy))
}

pub(super) fn cluster_id(node: &Node) -> String {
    node.cached_secrets().map(|secrets| secrets.cluster.cluster_id.clone()).unwrap_or_default()
}

/// Replaces the record `present` in one commit.
pub(super) async fn commit_seal(
    node: &Node,
    term: u64,
    present: &SealConfig,
    config: &SealConfig,
    new: NewKeys<'_>,
    what: &str,
) -> Result<()> {
    if config == present {
        return Ok(());
    }
    let unsealed = node.require_unsealed().await?;
    let mut txn = node.state.begin_job(&unsealed, NamespaceId::ROOT, term);
    let key = schema::key(Kind::SealConfig, b"");
    let stored = txn.raw_txn().get(&key).await?;
    if stored.is_none_or(|stored| stored.value != codec::encode(present)) {
        return Err(Error::Unavailable("the seal was changed in the meantime".into()));
    }
    txn.raw_txn().put_plain(key, codec::encode(config));
    node.commit_with_keys(txn, new).await?;
    tracing::warn!(kind = config.kind, "seal: {what}");
    node.runtime.trace.event("core", format_args!("seal changed to {}", config.kind));
    Ok(())
}

impl Seal {
    /// Returns a copy of the seal key that the KMS has encrypted. It must also decrypt the copy, as a test.
    pub async fn wrap_seal_key(&self, key: &SealKey, cluster: &str) -> Result<SealKeyCopy, KmsError> {
        let service = self.kms.as_ref().ok_or_else(|| KmsError::configuration("shares cannot encrypt the seal key"))?;
        service.create_missing_key().await?;
        let wrapped = service.wrap(key.danger_expose(), cluster).await?;
        let back = service.unwrap(&wrapped).await?;
        match SealKey::from_slice(&back) {
            Ok(back) if back.check_key() == key.check_key() => {
                Ok(SealKeyCopy::new(self.copy_name(), self.kind.name(), wrapped))
            }
            _ => Err(KmsError::configuration("the KMS did not decrypt what it had encrypted")),
        }
    }

    pub(super) fn to_error(&self, error: KmsError) -> Error {
        to_error(KmsError { text: format!("seal {:?}: {error}", self.name), ..error })
    }

    pub(super) async fn within_timeout<T>(
        &self,
        call: impl Future<Output = Result<T, KmsError>>,
    ) -> Result<T, KmsError> {
        let timeout = self.checks.timeout;
        let late = |_| KmsError { remedy: RetryClass::Wait, text: format!("the check took longer than {timeout:?}") };
        tokio::time::timeout(timeout, call).await.map_err(late)?
    }
}

pub(super) fn to_error(error: KmsError) -> Error {
    match error.remedy {
        RetryClass::Wait | RetryClass::Person => Error::Unavailable(error.text),
        RetryClass::Configuration => Error::invalid(error.text),
    }
}
