//! Merges the records of each mount that both states have, by the classes of its backend. The backup decides which mounts
//! exist.

use bytes::Bytes;
use futures_util::future::BoxFuture;

use super::merge::Merge;
use super::overlay::{UnionCursor, differs};
use crate::jobs::leases::has_leases;
use holdfast_backend::logical::Result;
use holdfast_backend::rollback::{Denials, MergeFunction, RecordClass, RecordClasses, RecordMerge, find_class};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind};
use holdfast_node::mounts::table::{Mount, MountClass};
use holdfast_node::mounts::view::MountView;
use holdfast_node::namespace::NamespaceRecord;

/// The records of the mount `identity/` that are not data. Other systems trust the keys, and a code works only once.
const IDENTITY_CLASSES: RecordClasses = &[
    ("oidc/key/", RecordClass::Outside),
    ("oidc/client/", RecordClass::Mixed(merge_client)),
    ("oidc/client-id/", RecordClass::Outside),
    ("oidc/code/", RecordClass::Operations),
    ("oidc/ends/", RecordClass::Operations),
    // Only an operator destroys a secret, usually because its device was lost.
    ("mfa/secret/", RecordClass::Operations),
    ("mfa/login/", RecordClass::Operations),
    ("mfa/ends/", RecordClass::Operations),
];

/// Maximum number of returned mounts that the summary names.
const RETURNED_MOUNTS_MAX: usize = 20;

/// A rollback brings no secret of an OIDC client back. Operators replace one by creating its client again, with a new id.
fn merge_client(mut merge: RecordMerge<'_>) -> BoxFuture<'_, Result<()>> {
    #[derive(serde::Deserialize)]
    struct Client {
        id: String,
    }
    Box::pin(async move {
        let is_withdrawn = match merge.load::<Client>().await? {
            (Some(past), Some(present)) => past.id != present.id,
            // The rollback that is being undone may have discarded it.
            (Some(_), None) => !matches!(merge.denials, Denials::Undo { .. }),
            (None, _) => false,
        };
        if is_withdrawn && merge.keeps_denial(None) { merge.take_present().await } else { Ok(()) }
    })
}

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
                    [Some(then), Some(_)] => self.merge_records(&then, &format!("{path}{}", then.path)).await?,
                    [None, Some(now)] => self.report_later_mount(&now, &path).await?,
                    [Some(then), None] => self.report_returned_mount(&then, &path),
                    _ => {}
                }
            }
        }
        Ok(())
    }

    fn classes(&self, mount: &Mount) -> RecordClasses {
        match self.core.mounts.backend(mount) {
            _ if mount.kind == "identity" => IDENTITY_CLASSES,
            Some(backend) => backend.record_classes(),
            None => &[],
        }
    }

    async fn merge_records(&mut self, mount: &Mount, path: &str) -> Result<()> {
        let (past, present, classes) = (self.past.clone(), self.present.clone(), self.classes(mount));
        let prefix = schema::mount_prefix(mount.namespace, &mount.uuid);
        for (position, (entry, class)) in
            classes.iter().enumerate().filter(|(_, (_, class))| !matches!(class, RecordClass::Data))
        {
            let mut cursor = UnionCursor::new(&past, &present, &[prefix.as_slice(), entry.as_bytes()].concat());
            while let Some((stored_key, then, now)) = cursor.next().await? {
                let key = String::from_utf8_lossy(&stored_key[prefix.len()..]).into_owned();
                let is_changed = differs(then.as_ref(), now.as_ref());
                if find_class(classes, &key) != Some(position)
                    || !is_changed && !matches!(class, RecordClass::Access(_))
                {
                    continue;
                }
                match class {
                    RecordClass::Mixed(function) | RecordClass::Access(function) => {
                        self.call(*function, (mount, path), &key, now.map(|found| found.revision)).await?;
                    }
                    RecordClass::Outside if now.is_none() => {}
                    _ => self.merged.set(stored_key, now.map(|found| found.value)).await?,
                }
            }
        }
        Ok(())
    }

    async fn call(
        &mut self,
        function: MergeFunction,
        (mount, path): (&Mount, &str),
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
            denials: self.options.denials.clone(),
            report: &mut self.summary.report,
            creation_times: &mut self.summary.creation_times,
        })
        .await?;
        self.merged.apply(past).await
    }

    pub(super) async fn report_returned_namespace(&mut self, namespace: &NamespaceRecord) -> Result<()> {
        let past = self.past.clone();
        let mut pages = past.pages(&namespace.id().stored_key(&schema::key(Kind::Mount, b"")));
        while let Some(page) = pages.records().await? {
            for (key, stored) in page {
                self.report_returned_mount(&self.decode(&key, &stored)?, &namespace.path);
            }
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
        let present = self.present.clone();
        let mut pages = present.pages(&namespace.id().stored_key(&schema::key(Kind::Mount, b"")));
        while let Some(page) = pages.records().await? {
            for (key, stored) in page {
                self.report_later_mount(&self.decode(&key, &stored)?, &namespace.path).await?;
            }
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
