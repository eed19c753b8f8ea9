//! Keeps the token of the operator, and finds out whether it can undo the rollback.

use serde_json::Map;

use super::entities::find_entity;
use super::merge::Merge;
use holdfast_backend::logical::{Operation, Result};
use holdfast_backend::policy::{Acl, AclRequest};
use holdfast_backend::token::Entry;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind};
use holdfast_node::mounts::table::Mount;
use holdfast_node::state::policies::{self, PolicyRecord};
use holdfast_node::token_store;
use holdfast_raft::barrier::BarrierTxn;

/// The requests of `operator rollback -undo`, and whether each needs `sudo`.
const UNDO_REQUESTS: [(Operation, &str, bool); 4] = [
    (Operation::Read, "sys/storage/raft/history", false),
    (Operation::Update, "sys/storage/raft/history/load", true),
    (Operation::Read, "sys/storage/raft/snapshot-load/id", false),
    (Operation::Update, "sys/storage/raft/rollback", true),
];

impl Merge<'_> {
    /// The token's parents stay too: they can revoke it.
    pub(super) async fn keep_caller(&mut self) -> Result<()> {
        let (mut txn, mut next) = (self.begin_past(NamespaceId::ROOT), self.options.caller);
        while let Some(hash) = next {
            let entry = self.valid_token(&hash).await?.filter(|entry| NamespaceId::new(entry.namespace).is_root());
            let Some(entry) = entry else { break };
            self.summary.ends_caller |= !has_auth_method(&mut txn, &entry).await?
                || Some(hash) == self.options.caller && !self.may_roll_back(&mut txn, &entry).await?;
            if token_store::get_including_revoked(&mut txn, &hash).await?.is_some() {
                break;
            }
            token_store::create(&mut txn, &self.unsealed.secrets.salt, &hash, &entry);
            self.summary.kept_tokens.push(hash);
            next = entry.parent;
        }
        self.merged.apply(txn).await
    }

    /// Judges by the entity, groups and policies of the backup.
    async fn may_roll_back(&self, past: &mut BarrierTxn, entry: &Entry) -> Result<bool> {
        let (mut names, mut parsed, now) = (entry.policies.clone(), Vec::new(), self.core.access.time.for_access());
        if !entry.entity_id.is_empty() {
            let entity = find_entity(past, &entry.entity_id).await?.filter(|entity| !entity.disabled);
            let Some(entity) = entity else { return Ok(false) };
            names.extend(self.core.access.entities.policies_in_txn(past, &entity).await?);
        }
        for key in names.iter().map(|name| policies::key(name)) {
            let record = past.get(&key).await?.map(|stored| PolicyRecord::decode(&key, &stored)).transpose()?;
            parsed.extend(record.filter(|record| !record.stored.is_expired(now)).map(|record| record.parsed));
        }
        let (acl, data) = (Acl::new(&parsed, now), &Map::new());
        let allows = |(operation, path, needs_sudo): &(Operation, &str, bool)| {
            let verdict = acl.check(&AclRequest { operation: *operation, path, data, wrap_ttl: None });
            verdict.allowed && (verdict.sudo || !needs_sudo)
        };
        Ok(entry.is_root() || UNDO_REQUESTS.iter().all(allows))
    }
}

/// Returns whether the backup has the method of the token's login at the same path.
async fn has_auth_method(past: &mut BarrierTxn, entry: &Entry) -> Result<bool> {
    let Some(login) = &entry.login else { return Ok(true) };
    let key = schema::key(Kind::Mount, &login.mount);
    let mount = past.get(&key).await?.map(|stored| Mount::decode(&key, &stored)).transpose()?;
    Ok(mount.is_some_and(|mount| entry.path.starts_with(&mount.path)))
}
