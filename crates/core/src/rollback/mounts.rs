//! Merges the records of each mount that both states have, by the classes of its backend. The backup decides which mounts
//! exist.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::future::BoxFuture;

use super::merge::Merge;
use super::objects::{ObjectKind, Objects};
use super::overlay::{UnionCursor, differs};
use crate::jobs::leases::has_leases;
use holdfast_backend::MountCache;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::rollback::{Denials, MergeFunction, RecordClass, RecordClasses, RecordMerge, find_class};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind};
use holdfast_node::mounts::table::{Mount, MountClass};
use holdfast_node::mounts::view::MountView;
use holdfast_node::namespace::{NamespaceRecord, keys};
use holdfast_raft::state::{State, VersionedValue};

/// Maximum number of returned mounts that the summary names.
const RETURNED_MOUNTS_MAX: usize = 20;

impl Merge<'_> {
    pub(super) async fn merge_mounts(&mut self) -> Result<()> {
        if !self.options.is_descendant {
            return Ok(());
        }
        let (past, present) = (self.past.clone(), self.present.clone());
        for (namespace, path) in self.shared_namespaces.clone() {
            let mut cursor = UnionCursor::new(&past, &present, &namespace.stored_key(&schema::key(Kind::Mount, b"")));
            while let Some((key, then, now)) = cursor.next().await? {
                let [then, now] =
                    [then, now].map(|found| found.map(|found| self.decode::<Mount>(&key, &found)).transpose());
                let (then, now) = (then?, now?);
                if let (Some(_), Some(now)) = (&then, &now) {
                    self.shared_mounts.insert(now.uuid, now.disabling);
                    self.shared_accessors.insert(now.accessor.clone());
                    self.take_present(&schema::key(Kind::Intent, &now.uuid)).await?;
                }
                // Such a mount has only a part of its records.
                match [then, now].map(|mount| mount.filter(|mount| !mount.disabling && !mount.is_moving())) {
                    [Some(then), Some(now)] => {
                        self.keep_path_of_leases(&then, now, &path).await?;
                        self.merge_records(&then, &path).await?;
                    }
                    [None, Some(now)] => self.report_later_mount(&now, &path).await?,
                    [Some(then), None] => self.report_returned_mount(&then, &path),
                    _ => {}
                }
            }
        }
        Ok(())
    }

    /// A moved mount with leases stays where it is, because their ids have its path. Any other mount returns to the path that
    /// the backup's policies protect.
    async fn keep_path_of_leases(&mut self, then: &Mount, now: Mount, namespace_path: &str) -> Result<()> {
        if then.path == now.path || !has_leases(self.core, &now.uuid).await? {
            return Ok(());
        }
        let (namespace, path) = (NamespaceId::new(then.namespace), format!("{namespace_path}{}", now.path));
        let first_segment = now.path.split('/').next().unwrap_or_default();
        let overlaps = |other: &Mount| {
            other.uuid != now.uuid
                && !other.disabling
                && (other.path.starts_with(&now.path) || now.path.starts_with(&other.path))
        };
        if self.past.get(&keys::child(namespace, first_segment)).await?.is_some()
            || self.list_mounts(&self.past, namespace).await?.iter().any(overlaps)
        {
            return Err(Error::invalid(format!(
                "the mount {path} has moved and has leases, but the backup has something else at its path: revoke those \
                 leases first"
            )));
        }
        let mut txn = self.begin_past(namespace);
        Mount { path: now.path, moved: now.moved, ..then.clone() }.store(&mut txn)?;
        self.merged.apply(txn).await
    }

    async fn list_mounts(&self, state: &State, namespace: NamespaceId) -> Result<Vec<Mount>> {
        let (mut pages, mut mounts) = (state.pages(&namespace.stored_key(&schema::key(Kind::Mount, b""))), Vec::new());
        while let Some(page) = pages.records().await? {
            for (key, stored) in page {
                mounts.push(self.decode(&key, &stored)?);
            }
        }
        Ok(mounts)
    }

    fn classes(&self, mount: &Mount) -> RecordClasses {
        match self.core.mounts.backend(mount) {
            _ if mount.kind == "identity" => super::identity::CLASSES,
            Some(backend) => backend.record_classes(),
            None => &[],
        }
    }

    async fn merge_records(&mut self, mount: &Mount, namespace_path: &str) -> Result<()> {
        let (path, cache) = (format!("{namespace_path}{}", mount.path), MountCache::default());
        let (past, present, classes) = (self.past.clone(), self.present.clone(), self.classes(mount));
        let prefix = schema::mount_prefix(mount.namespace, &mount.uuid);
        let needs_connections = self.has_used_connections(mount).await?;
        for (position, (entry, class)) in
            classes.iter().enumerate().filter(|(_, (_, class))| !matches!(class, RecordClass::Data))
        {
            let mut cursor = UnionCursor::new(&past, &present, &[prefix.as_slice(), entry.as_bytes()].concat());
            while let Some((stored_key, then, now)) = cursor.next().await? {
                let key = String::from_utf8_lossy(&stored_key[prefix.len()..]).into_owned();
                let (is_access, revision) =
                    (matches!(class, RecordClass::Access(_)), now.as_ref().map(|now| now.revision));
                if find_class(classes, &key) != Some(position) || !is_access && !differs(then.as_ref(), now.as_ref()) {
                    continue;
                }
                let is_undone = !is_access
                    && (then.is_some() || !needs_connections)
                    && self.options.denials.is_from_undone_rollback(revision);
                match class {
                    _ if is_undone => {
                        self.report_undone_keys((mount, namespace_path), (&stored_key, &key), [then, now])?
                    }
                    RecordClass::Mixed(function) | RecordClass::Access(function) => {
                        self.call(*function, (mount, &path, &cache), &key, revision).await?;
                    }
                    RecordClass::Outside if now.is_none() => {}
                    _ => self.merged.set(stored_key, now.map(|found| found.value)).await?,
                }
            }
        }
        Ok(())
    }

    /// Returns whether a database mount has got a lease or a password since the undone rollback. These may need a connection
    /// that the rollback has brought back.
    async fn has_used_connections(&self, mount: &Mount) -> Result<bool> {
        if mount.kind != "database" || !matches!(self.options.denials, Denials::Undo { .. }) {
            return Ok(false);
        }
        let passwords = [schema::mount_prefix(mount.namespace, &mount.uuid).as_slice(), b"root/"].concat();
        let [due, retried] = [Kind::LeaseDue, Kind::LeaseRetry]
            .map(|kind| holdfast_node::lease::keys::mount_prefix(kind, &mount.uuid).to_vec());
        for prefix in [passwords, due, retried] {
            let mut pages = self.present.pages(&prefix);
            while let Some(page) = pages.records().await? {
                if page.iter().any(|(_, stored)| !self.options.denials.is_from_undone_rollback(Some(stored.revision))) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Reports the keys that a rollback has brought back, and that its undo removes. Clients may have used them meanwhile.
    fn report_undone_keys(
        &mut self,
        (mount, namespace_path): (&Mount, &str),
        (stored_key, key): (&[u8], &str),
        records: [Option<VersionedValue>; 2],
    ) -> Result<()> {
        let [then, now] = records.map(|record| -> Result<Objects> {
            let Some(record) = record else { return Ok(Objects::default()) };
            Ok(Objects::of_mount(mount, key, &self.unsealed.keyring.open(stored_key, &record.value)?, &BTreeMap::new()))
        });
        let then = then?.0;
        let mut lost: Vec<_> = now?.0.into_keys().filter(|object| !then.contains_key(object)).collect();
        lost.retain(|object| matches!(object.kind, ObjectKind::KeyVersions | ObjectKind::Issuers));
        lost.dedup_by(|one, other| one.name == other.name);
        lost.into_iter().for_each(|object| self.summary.report.add_loss(format!("{namespace_path}{}", object.name)));
        Ok(())
    }

    async fn call(
        &mut self,
        function: MergeFunction,
        (mount, path, cache): (&Mount, &str, &MountCache),
        key: &str,
        revision: Option<u64>,
    ) -> Result<()> {
        let namespace = NamespaceId::new(mount.namespace);
        let (mut past, mut present) = (self.begin_past(namespace), self.begin_present(namespace));
        let (state, prefix) = (self.present.clone(), schema::mount_prefix(mount.namespace, &mount.uuid));
        let revision_of = move |key: &str| -> BoxFuture<'static, Result<Option<u64>>> {
            let (state, key) = (state.clone(), Bytes::from([prefix.as_slice(), key.as_bytes()].concat()));
            Box::pin(async move { Ok(state.get(&key).await?.map(|found| found.revision)) })
        };
        function(RecordMerge {
            key,
            past: &mut MountView::new(&mut past, mount.namespace, &mount.uuid),
            present: &mut MountView::new(&mut present, mount.namespace, &mount.uuid),
            mount: path,
            revision,
            revision_of: &revision_of,
            cache,
            denials: self.options.denials.clone(),
            report: &mut self.summary.report,
            creation_times: &mut self.summary.creation_times,
        })
        .await?;
        self.merged.apply(past).await
    }

    pub(super) async fn report_returned_namespace(&mut self, namespace: &NamespaceRecord) -> Result<()> {
        for mount in self.list_mounts(&self.past, namespace.id()).await? {
            self.report_returned_mount(&mount, &namespace.path);
        }
        Ok(())
    }

    /// Reports a mount that only the backup has. Its later revocations were deleted with it.
    fn report_returned_mount(&mut self, mount: &Mount, namespace_path: &str) {
        let has_denials = match mount.class {
            MountClass::Auth => self.core.mounts.backend(mount).is_some(),
            _ => self.classes(mount).iter().any(|(_, class)| matches!(class, RecordClass::Mixed(_))),
        };
        if has_denials && self.summary.returned_mounts.len() < RETURNED_MOUNTS_MAX {
            self.summary.returned_mounts.push(format!("{namespace_path}{}", mount.path));
        }
    }

    pub(super) async fn report_later_namespace(&mut self, namespace: &NamespaceRecord) -> Result<()> {
        for mount in self.list_mounts(&self.present, namespace.id()).await? {
            self.report_later_mount(&mount, &namespace.path).await?;
        }
        Ok(())
    }

    /// Reports a mount that the backup lacks, if other systems may rely on it.
    async fn report_later_mount(&mut self, mount: &Mount, namespace_path: &str) -> Result<()> {
        let prefix = schema::mount_prefix(mount.namespace, &mount.uuid);
        let mut is_relied_on = has_leases(self.core, &mount.uuid).await?;
        for (entry, class) in self.classes(mount).iter().filter(|_| mount.class == MountClass::Secret) {
            let from = [prefix.as_slice(), entry.as_bytes()].concat();
            is_relied_on |= matches!(class, RecordClass::Outside | RecordClass::Mixed(_))
                && !self.present.keys(&from, &schema::prefix_end(&from), 1).await?.is_empty();
        }
        if is_relied_on {
            self.summary.report.add_loss(format!("{namespace_path}{}", mount.path));
        }
        Ok(())
    }
}
