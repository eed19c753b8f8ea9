//! Merges a backup with the present state. The merge begins with the backup's records, and writes only the differences.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use super::differences::Differences;
use super::objects::ObjectKind;
use super::overlay::{MergedState, UnionCursor, differs};
use crate::Core;
use crate::request::batch_key;
use holdfast_backend::creation_times::CreationTimes;
use holdfast_backend::logical::Result;
use holdfast_backend::rollback::{Denials, MergeReport, RecordClass};
use holdfast_backend::token::Hash;
use holdfast_base::records::codec::{self, Record};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind};
use holdfast_node::lease::MountId;
use holdfast_node::namespace::{NamespaceRecord, keys};
use holdfast_node::state::{UnsealedKeys, settings};
use holdfast_node::token_store::imported;
use holdfast_raft::barrier::{BarrierTxn, NameHashing, Txn};
use holdfast_raft::state::{State, VersionedValue};

pub(crate) struct MergeOptions {
    pub(crate) denials: Denials,
    /// Whether the present state descends from the backup. Otherwise it may be older, and only its denials count.
    pub(crate) is_descendant: bool,
    /// A token that stays although it is younger than the backup.
    pub(crate) caller: Option<Hash>,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct MergeSummary {
    pub(crate) report: MergeReport,
    /// The first mounts with credentials that were disabled since the backup.
    pub(super) returned_mounts: Vec<String>,
    pub(super) kept_tokens: Vec<Hash>,
    pub(crate) ends_caller: bool,
    /// The differences from the backup.
    #[serde(skip)]
    pub(crate) exceptions: Differences,
    #[serde(skip)]
    pub(super) creation_times: CreationTimes,
}

impl MergeSummary {
    pub(crate) fn warnings(&self) -> Vec<String> {
        let (MergeReport { revived, lost, lost_count, .. }, mut warnings) = (&self.report, Vec::new());
        if *revived > 0 {
            warnings.push(format!(
                "credentials that were revoked, spent or disabled since the backup work again ({revived})"
            ));
        }
        if !self.returned_mounts.is_empty() {
            warnings.push(format!(
                "disabled or moved mounts return with the passwords, secret ids and certificates of their time, so revoke \
                 again what was revoked since: {}",
                self.returned_mounts.join(", ")
            ));
        }
        if !self.report.returned_issuers.is_empty() {
            warnings.push(format!(
                "deleted issuers return, so delete again those whose keys have leaked: {}",
                self.report.returned_issuers.join(", ")
            ));
        }
        if !self.report.changed_defaults.is_empty() {
            let mounts = self.report.changed_defaults.join(", ");
            warnings
                .push(format!("these mounts get the default issuer of the backup, or none if it had none: {mounts}"));
        }
        if let Some(users) = self.exceptions.summary(&[ObjectKind::Users]) {
            warnings.push(format!(
                "these users cannot log in until you set a password. Someone deleted them or set their passwords \
                 since the backup: {users}"
            ));
        }
        if let Some(mounts) = self.exceptions.summary(&[ObjectKind::Mounts]) {
            warnings.push(format!(
                "a moved mount with leases keeps its present path, so adapt the backup's policies and \
                 quotas: {mounts}"
            ));
        }
        if *lost_count > 0 {
            warnings.push(format!(
                "keys or accounts that other systems may use remain only in the undo file, which never expires \
                 ({lost_count}): {}",
                lost.join(", ")
            ));
        }
        if self.ends_caller {
            warnings.push(
                "this locks you out: the backup gives your token no right to undo the rollback. You then need another \
                 administrator of the backup, or `operator generate-root`"
                    .into(),
            );
        }
        warnings
    }
}

pub(super) struct Merge<'a> {
    pub(super) core: &'a Core,
    pub(super) unsealed: UnsealedKeys,
    pub(super) past: State,
    pub(super) present: State,
    pub(super) options: MergeOptions,
    pub(super) merged: MergedState,
    pub(super) summary: MergeSummary,
    /// The namespaces that both states have, with their paths.
    pub(super) shared_namespaces: BTreeMap<NamespaceId, String>,
    /// The mounts that both states have, and whether each is disabled at present.
    pub(super) shared_mounts: BTreeMap<MountId, bool>,
    pub(super) shared_accessors: BTreeSet<String>,
}

/// Returns the backup `past` with the records that the present state keeps.
pub(crate) fn merge(
    core: &Core,
    past: State,
    options: MergeOptions,
) -> BoxFuture<'_, Result<(MergedState, MergeSummary)>> {
    Box::pin(async move {
        let mut merge = Merge {
            core,
            unsealed: core.node.require_unsealed().await?,
            merged: MergedState::new(core, past.clone()).await?,
            past,
            present: core.raft.state().clone(),
            options,
            summary: MergeSummary::default(),
            shared_namespaces: BTreeMap::from([(NamespaceId::ROOT, String::new())]),
            shared_mounts: BTreeMap::new(),
            shared_accessors: BTreeSet::new(),
        };
        merge.merge_namespaces().await?;
        // Tokens, leases and entities need the mounts, which come before them. The keyring comes last, so that it has the
        // keys of all records.
        let (encrypted, plain): (Vec<Kind>, Vec<Kind>) =
            schema::NAMES.iter().map(|(kind, _)| *kind).partition(|kind| *kind as u8 >= schema::SEALED_FROM);
        for kind in encrypted.into_iter().chain(plain) {
            merge.merge_kind(kind).await?;
        }
        Ok((merge.merged, merge.summary))
    })
}

impl Merge<'_> {
    #[deny(clippy::wildcard_enum_match_arm, reason = "each new kind needs a class")]
    fn merge_kind(&mut self, kind: Kind) -> BoxFuture<'_, Result<()>> {
        match kind {
            Kind::Init
            | Kind::SealConfig
            | Kind::Keyring
            | Kind::RootKey
            | Kind::SealRecord
            | Kind::Removed
            | Kind::Lineage
            | Kind::ClusterVersion
            | Kind::SealedCount
            | Kind::Replication
            | Kind::ClusterSecret => Box::pin(async move { self.take_present(&schema::key(kind, b"")).await }),
            Kind::Pending => Box::pin(async move { self.take_present(&schema::key(kind, schema::REMOVALS)).await }),
            Kind::Setting => Box::pin(self.merge_settings()),
            Kind::Mount => Box::pin(self.merge_mounts()),
            Kind::Token => Box::pin(self.merge_tokens()),
            Kind::Entity => Box::pin(self.merge_entities()),
            Kind::Lease => Box::pin(self.merge_leases()),
            // These are merged with their mounts, tokens or leases.
            Kind::Data
            | Kind::Intent
            | Kind::Accessor
            | Kind::TokenChild
            | Kind::TokenExpiry
            | Kind::LeaseDue
            | Kind::LeaseRetry
            | Kind::LeaseOfToken
            // These are data.
            | Kind::Policy
            | Kind::PolicyExpiry
            | Kind::TokenRole
            | Kind::EntityName
            | Kind::EntityAlias
            | Kind::AliasId
            | Kind::Group
            | Kind::GroupName
            | Kind::GroupAlias
            | Kind::GroupMember => Box::pin(std::future::ready(Ok(()))),
        }
    }

    /// Finds the shared namespaces, and keeps their locks. A number may have had another namespace in the backup.
    async fn merge_namespaces(&mut self) -> Result<()> {
        let (past, present) = (self.past.clone(), self.present.clone());
        let mut cursor = UnionCursor::new(&past, &present, &keys::record_prefix());
        while let Some((key, past, present)) = cursor.next().await? {
            let then = past.map(|past| self.decode::<NamespaceRecord>(&key, &past)).transpose()?;
            let now = present.as_ref().map(|present| self.decode::<NamespaceRecord>(&key, present)).transpose()?;
            if let Some(then) = then.as_ref().filter(|then| now.as_ref().is_none_or(|now| now.uuid != then.uuid)) {
                self.report_returned_namespace(then).await?;
            }
            let (Some(present), Some(now)) = (present, now) else { continue };
            let Some(then) = then.filter(|then| then.uuid == now.uuid) else {
                self.report_later_namespace(&now).await?;
                continue;
            };
            self.shared_namespaces.insert(now.id(), now.path.clone());
            let is_changed = now.lock.is_some() && now.lock != then.lock;
            if is_changed && (then.lock.is_some() || self.keeps_denial(Some(present.revision))) {
                let mut txn = self.begin_past(NamespaceId::ROOT);
                NamespaceRecord { lock: now.lock, ..then }.update(&mut txn);
                self.merged.apply(txn).await?;
                self.take_present(&keys::lock_owner(now.id())).await?;
            }
        }
        Ok(())
    }

    async fn merge_settings(&mut self) -> Result<()> {
        for (name, class) in settings::CLASSES {
            let key = settings::key(name);
            let is_key_of_tokens = [batch_key::NAME, batch_key::ISSUERS, imported::SETTING].contains(name);
            match class {
                RecordClass::Operations if self.options.is_descendant || is_key_of_tokens => {
                    self.take_present(&key).await?
                }
                // These records revoke logins, and each namespace has its own.
                RecordClass::Outside if self.options.denials != Denials::Lift => {
                    for namespace in self.shared_namespaces.keys().copied().collect::<Vec<_>>() {
                        self.copy_present(&namespace.stored_key(&key), false).await?;
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Replaces the records below a stored prefix by the present ones.
    pub(super) async fn take_present(&mut self, prefix: &[u8]) -> Result<()> {
        self.copy_present(prefix, true).await
    }

    async fn copy_present(&mut self, prefix: &[u8], deletes_others: bool) -> Result<()> {
        let (past, present) = (self.past.clone(), self.present.clone());
        let mut cursor = UnionCursor::new(&past, &present, prefix);
        while let Some((key, past, present)) = cursor.next().await? {
            if differs(past.as_ref(), present.as_ref()) && (deletes_others || present.is_some()) {
                self.merged.set(key, present.map(|found| found.value)).await?;
            }
        }
        Ok(())
    }

    /// See [`MergeReport::keeps_denial`].
    pub(super) fn keeps_denial(&mut self, revision: Option<u64>) -> bool {
        self.summary.report.keeps_denial(&self.options.denials, revision, None)
    }

    pub(super) fn decode<T: Record>(&self, key: &[u8], stored: &VersionedValue) -> Result<T> {
        Ok(codec::decode(key, &self.unsealed.keyring.open(key, &stored.value)?)?)
    }

    /// Begins a transaction that reads the backup. [`MergedState::apply`] takes its writes.
    pub(super) fn begin_past(&self, namespace: NamespaceId) -> BarrierTxn {
        let (keyring, entropy) = (Arc::clone(&self.unsealed.keyring), self.core.runtime.entropy.clone());
        let hashing =
            NameHashing { salt: self.unsealed.secrets.salt.0, cluster_version: self.core.raft.cluster_version() };
        BarrierTxn::new(Txn::new(self.past.clone()), keyring, entropy)
            .with_name_hashing(hashing)
            .in_namespace(namespace)
    }

    pub(super) fn begin_present(&self, namespace: NamespaceId) -> BarrierTxn {
        self.core.state.begin_in(&self.unsealed, namespace)
    }
}
