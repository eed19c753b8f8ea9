//! Merges tokens. A token of the backup stays if a request with it would pass the check of its token today. It then has
//! today's expiry, parent and remaining uses. Later tokens end.

use std::collections::BTreeSet;

use super::entities::find_entity;
use super::merge::Merge;
use super::overlay::{UnionCursor, differs};
use holdfast_backend::logical::Result;
use holdfast_backend::rollback::Denials;
use holdfast_backend::token::{Entry, Hash, keys};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind};
use holdfast_kv::cubbyhole;
use holdfast_node::{history, token_store};
use holdfast_raft::state::VersionedValue;

impl Merge<'_> {
    pub(super) async fn merge_tokens(&mut self) -> Result<()> {
        let (past, present) = (self.past.clone(), self.present.clone());
        let router = self.core.mounts.table_of(&self.unsealed, NamespaceId::ROOT).await?;
        let cubbyholes =
            router.by_path("cubbyhole/").map(|found| schema::mount_prefix(found.record.namespace, &found.record.uuid));
        let entries = history::load(&self.core.node).await?.entries;
        let kept: BTreeSet<Hash> = entries.into_iter().flat_map(|entry| entry.kept_tokens).collect();
        let mut cursor = UnionCursor::new(&past, &present, &schema::key(Kind::Token, b""));
        while let Some((key, then, now)) = cursor.next().await? {
            let changed = now.as_ref().filter(|now| differs(then.as_ref(), Some(now)));
            let created = self.decode_token(&key, changed)?.map(|now| now.created);
            let then = self.decode_token(&key, then.as_ref())?.filter(|then| !then.orphaning);
            let (Some(hash), Some(then)) = (keys::parse_token(&key), then) else {
                self.summary.creation_times.add(None, created, false);
                continue;
            };
            let ends = self.merge_token(&hash, &then, kept.contains(&hash)).await?;
            self.summary.creation_times.add(Some(then.created), created, !ends);
            if let Some(prefix) = cubbyholes.as_ref().filter(|_| ends) {
                self.delete_all(&[prefix, cubbyhole::prefix(&hash).trim_end_matches('/').as_bytes()].concat()).await?;
            }
        }
        self.keep_caller().await
    }

    fn decode_token(&self, key: &[u8], stored: Option<&VersionedValue>) -> Result<Option<Entry>> {
        let Some(stored) = stored else { return Ok(None) };
        Ok(Some(Entry::decode(key, &self.unsealed.keyring.open(key, &stored.value)?)?))
    }

    /// Returns whether the token ends. If a rollback has kept it, its age does not show that a rollback has discarded it.
    async fn merge_token(&mut self, hash: &Hash, then: &Entry, was_kept: bool) -> Result<bool> {
        let (mut txn, denials) = (self.begin_past(NamespaceId::ROOT), self.options.denials.clone());
        let now = self.valid_token(hash).await?.filter(|now| now.accessor == then.accessor);
        let ends = match &now {
            Some(_) => false,
            None if then.is_expired(self.core.access.time.for_access()) || then.is_used_up() => {
                denials == Denials::Keep
            }
            None => self.summary.report.keeps_denial(&denials, None, (!was_kept).then_some(then.created)),
        };
        if let Some(now) = now.filter(|now| now != then) {
            if let Some(parent) = then.parent.filter(|parent| now.parent != Some(*parent)) {
                txn.delete(keys::child(&parent, hash));
            }
            token_store::update(&mut txn, hash, then, &now);
        } else if ends && denials == Denials::Keep && self.options.is_descendant {
            // Its children end in the same way, and its leases are the present ones. So no work is left for a job.
            token_store::remove_record(&mut txn, &self.unsealed.secrets.salt, hash, then);
        } else if ends {
            token_store::revoke(&mut txn, &self.unsealed.secrets.salt, hash, then);
        }
        self.merged.apply(txn).await?;
        Ok(ends)
    }

    /// Returns the present record of a valid token. Its entities may be disabled, because the merge keeps that flag.
    pub(super) async fn valid_token(&self, hash: &Hash) -> Result<Option<Entry>> {
        let mut txn = self.begin_present(NamespaceId::ROOT);
        let Some(found) = self.core.access.valid_token_by_hash(&self.unsealed, &mut txn, hash).await? else {
            return Ok(None);
        };
        let own = (NamespaceId::new(found.entry.namespace), found.entry.entity_id.clone());
        for (namespace, id) in found.sources.iter().chain([&own]).filter(|(_, id)| !id.is_empty()) {
            if find_entity(&mut txn.enter(*namespace), id).await?.is_none() {
                return Ok(None);
            }
        }
        let mut entry = Entry::clone(&found.entry);
        // The parent was revoked without its children, and the job has not reached this one yet.
        if let Some(parent) = entry.parent
            && token_store::get(&mut txn, &parent).await?.is_none()
        {
            entry.parent = None;
        }
        Ok(Some(entry))
    }

    async fn delete_all(&mut self, prefix: &[u8]) -> Result<()> {
        let past = self.past.clone();
        let mut pages = past.pages(prefix);
        while let Some(page) = pages.keys().await? {
            for key in page {
                self.merged.set(key, None).await?;
            }
        }
        Ok(())
    }
}
