//! Removes members. Two commits are needed: one changes the membership, the other adds the member to the list of
//! removed incarnations, which also ends its connections. A mark is committed before both, so that the next leader can
//! finish a removal.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::error::Elapsed;

use crate::state::UnsealedKeys;
use crate::{Node, autopilot};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::codec::{self, Record};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::plain;
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::TaskLock;
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::sync::Mutex;
use holdfast_raft::grant::PublicKey;
use holdfast_raft::identity::Cluster;
use holdfast_raft::lineage::{self, ReplacedCluster};
use holdfast_raft::types::Incarnation;
use holdfast_raft::{MemberStatus, ProposeError};

/// Time that a removal waits until enough other voters are connected.
const MEET_WAIT: Duration = Duration::from_secs(2);

/// Mark of an unfinished removal.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct PendingRemoval {
    label: String,
    public_key: [u8; 32],
    /// Whether another incarnation replaces the member. Then one membership change does both, and
    /// the member stays until then.
    replaced: bool,
}

impl Record for PendingRemoval {
    const NAME: &'static str = "mark of a removal";
}

/// Removed members, and the health of the others.
#[derive(Default)]
pub(crate) struct MemberTracker {
    /// Whether this node has seen the init record of its cluster.
    initialized: AtomicBool,
    /// Removed incarnations and the log index of each removal.
    removed: Mutex<BTreeMap<Incarnation, u64>>,
    /// Whether a snapshot has replaced the list of removed incarnations.
    removed_is_stale: AtomicBool,
    pub(crate) health_history: autopilot::HealthHistory,
    /// Lock for removals: whether a member may be removed depends on earlier removals.
    removing: TaskLock,
    /// Lock from a removal's last check to its change of the membership. The background job takes only this one.
    leaving: TaskLock,
}

impl MemberTracker {
    /// Reacts to a write at the log index `index`. Returns the incarnation that the write removes, if any.
    pub(crate) fn on_write(&self, key: Option<&[u8]>, index: u64) -> Option<Incarnation> {
        let is = |kind: Kind| key.is_some_and(|key| key.first() == Some(&(kind as u8)));
        if is(Kind::Lineage) || key.is_none() {
            self.removed_is_stale.store(true, Ordering::SeqCst);
        }
        if !is(Kind::Removed) {
            return None;
        }
        let id = Incarnation::from_be_bytes(key?.get(1..9)?.try_into().ok()?);
        self.record_removal(id, index);
        Some(id)
    }

    /// Adds a removal. Returns whether it is new.
    fn record_removal(&self, id: Incarnation, index: u64) -> bool {
        self.removed.lock().insert(id, index).is_none()
    }

    pub(crate) fn is_initialized(&self) -> bool {
        self.initialized.load(Ordering::SeqCst)
    }

    pub(crate) fn set_initialized(&self) {
        self.initialized.store(true, Ordering::SeqCst);
    }

    /// Waits for other changes of the members to end, and delays later ones.
    pub(crate) async fn lock(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.removing.lock().await
    }
}

impl Node {
    /// Removes the member with this name.
    ///
    /// # Errors
    /// 400 for an unknown name, or if the other members could not serve. [`Error::Unknown`] for a failure after the
    /// mark: then the active node finishes the removal.
    pub async fn remove_member(&self, unsealed: &UnsealedKeys, label: &str) -> Result<()> {
        let _one_at_a_time = self.members.lock().await;
        let members = self.raft.members();
        // While one member replaces another, both have the same name. The silent one is removed.
        let own = self.raft.identity().incarnation();
        let named = members.iter().filter(|member| member.label == label);
        let Some(member) = named.min_by_key(|member| (member.incarnation == own, member.last_heard)) else {
            // Scripts may repeat the request.
            if self.was_removed(label).await? {
                return Ok(());
            }
            return Err(Error::invalid(format!("no member has the node id {label:?}")));
        };
        self.commit_removal(unsealed, &members, member).await
    }

    /// Removes this incarnation of a member.
    ///
    /// # Errors
    /// As [`Node::remove_member`].
    pub(crate) async fn remove_incarnation(&self, unsealed: &UnsealedKeys, member: &MemberStatus) -> Result<()> {
        let _one_at_a_time = self.members.lock().await;
        self.commit_removal(unsealed, &self.raft.members(), member).await
    }

    async fn commit_removal(
        &self,
        unsealed: &UnsealedKeys,
        members: &[MemberStatus],
        member: &MemberStatus,
    ) -> Result<()> {
        if member.voter && members.iter().filter(|member| member.voter).count() == 1 {
            return Err(Error::invalid("the last voter cannot be removed"));
        }
        self.check_quorum_without(member).await?;
        self.check_fit_voter_without(member).await?;
        if member.incarnation == self.raft.identity().incarnation() && self.try_step_down().await {
            return Err(Error::Standby);
        }
        self.mark_removal(unsealed, member, false).await?;
        let removed = async {
            self.remove_from_membership(member.incarnation).await?;
            holdfast_base::runtime::failpoint::die_at("a removal's commits");
            self.finish_removals(unsealed).await.map(drop)
        };
        removed.await.map_err(|error| Error::Unknown(format!("the removal started and continues by itself: {error}")))
    }

    /// Changes the membership for a removal that has a mark. The other voters may have been sealed since its request.
    pub(crate) async fn remove_from_membership(&self, incarnation: Incarnation) -> Result<(), ProposeError> {
        let _one_at_a_time = self.members.leaving.lock().await;
        if self.is_last_fit_member(incarnation) {
            return Err(ProposeError::Refused("the other voters are sealed, down or cannot audit".into()));
        }
        self.raft.remove(incarnation).await
    }

    /// Hands leadership over before this node is removed, so that the new leader removes it. A leader that removes
    /// itself may stop before the removal is complete. Returns whether another node leads now; if not, this node must
    /// remove itself.
    pub(crate) async fn try_step_down(&self) -> bool {
        let handed_over = self.raft.step_down().await;
        if let Err(error) = &handed_over {
            tracing::warn!(error, "removing the leader without handing leadership over first");
        }
        handed_over.is_ok()
    }

    /// # Errors
    /// 400 if the cluster would lose its quorum. Probably a node is down, and the request names another one.
    pub(crate) async fn check_quorum_without(&self, member: &MemberStatus) -> Result<()> {
        wait_for_voters(|| self.raft.has_quorum_without(member.incarnation)).await.map_err(|_| {
            Error::invalid(format!(
                "without {:?} there would be no quorum: too few of the other voters answer. Remove dead nodes first",
                member.label
            ))
        })
    }

    /// Returns whether no voter could serve without this member. A removed node drops its keys, and during an outage of
    /// the KMS no other node could get them.
    fn is_last_fit_member(&self, incarnation: Incarnation) -> bool {
        plant!("last-unsealed-voter-removed", return false);
        let (own, peers) = (self.raft.identity().incarnation(), self.raft.transport().peers());
        let is_fit = |id| match id == own {
            true => self.raft.transport().conditions().is_fit(),
            false => peers.iter().any(|peer| peer.incarnation == id && peer.connected && peer.fit),
        };
        let voters = self.raft.members().into_iter().filter(|member| member.voter).map(|member| member.incarnation);
        match voters.filter(|id| is_fit(*id)).collect::<Vec<_>>()[..] {
            // A demoted or unfit leader may have the last keys.
            [] => incarnation == own,
            [only] => incarnation == only,
            _ => false,
        }
    }

    pub(crate) async fn check_fit_voter_without(&self, member: &MemberStatus) -> Result<()> {
        wait_for_voters(|| !self.is_last_fit_member(member.incarnation)).await.map_err(|_| {
            Error::invalid(format!(
                "without {:?} there would be no active node: the other voters are sealed, down or cannot audit. Unseal \
                 or repair one first",
                member.label
            ))
        })
    }

    /// Commits the mark of a removal, before the membership changes.
    pub(crate) async fn mark_removal(
        &self,
        unsealed: &UnsealedKeys,
        member: &MemberStatus,
        replaced: bool,
    ) -> Result<()> {
        let mut txn = self.state.begin_in(unsealed, NamespaceId::ROOT);
        // An operator must be able to replace a member whose disk is full.
        txn.raw_txn().allow_disk_reserve();
        let begun = PendingRemoval { label: member.label.clone(), public_key: member.public_key, replaced };
        txn.put(removal_key(member.incarnation), &codec::encode(&begun));
        self.state.commit(txn).await
    }

    /// Returns whether the removal of an incarnation has begun and is not finished.
    pub(crate) async fn is_being_removed(&self, incarnation: Incarnation) -> Result<bool> {
        Ok(self.raft.state().get(&removal_key(incarnation)).await?.is_some())
    }

    /// Finishes removals that have a mark: removes the member from the membership, then adds it to the list of removed
    /// incarnations. Returns whether there was anything to do.
    pub async fn finish_removals(&self, unsealed: &UnsealedKeys) -> Result<bool> {
        let from = schema::key(Kind::Pending, schema::REMOVALS);
        let marks = self.raft.state().scan(&from, &schema::prefix_end(&from), usize::MAX).await?;
        let members = self.raft.member_map();
        let mut busy = false;
        for (key, stored) in marks {
            let id = key.get(from.len()..).and_then(|id| id.try_into().ok()).map(Incarnation::from_be_bytes);
            let id = id.ok_or_else(|| Error::Internal("the mark of a removal names no member".into()))?;
            let begun: PendingRemoval = codec::decode(&key, &unsealed.keyring.open(&key, &stored.value)?)?;
            if members.contains_key(&id) {
                if !begun.replaced {
                    match self.remove_from_membership(id).await {
                        // The removal waits until other members return. Other jobs continue.
                        Err(ProposeError::Refused(reason)) => tracing::debug!(reason, "removal refused, will retry"),
                        removed => {
                            removed?;
                            busy = true;
                        }
                    }
                }
                continue;
            }
            let mut txn = self.state.begin_in(unsealed, NamespaceId::ROOT);
            txn.raw_txn().allow_disk_reserve();
            let removed = plain::RemovedMember { label: begun.label, public_key: begun.public_key };
            txn.raw_txn().put_plain(schema::key(Kind::Removed, &id.to_be_bytes()), codec::encode(&removed));
            txn.delete(key);
            self.state.commit(txn).await?;
            tracing::info!(node = removed.label, "a member was removed");
            busy = true;
        }
        Ok(busy)
    }

    async fn was_removed(&self, label: &str) -> Result<bool> {
        let from = schema::key(Kind::Removed, b"");
        let pairs = self.raft.state().scan(&from, &schema::prefix_end(&from), usize::MAX).await?;
        for (key, stored) in &pairs {
            if codec::decode::<plain::RemovedMember>(key, &stored.value)?.label == label {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the log index at which an incarnation was removed, or `None` if it was not.
    pub(crate) fn removal_index(&self, incarnation: Incarnation) -> Option<u64> {
        self.members.removed.lock().get(&incarnation).copied()
    }

    /// Returns whether this node was removed, as far as it knows.
    pub fn is_self_removed(&self) -> bool {
        self.raft.transport().is_removed()
    }

    /// Deletes the keys and pending shares of a removed node.
    pub(crate) fn wipe_after_removal(&self) {
        self.unsealing.drop_shares();
        self.unsealing.drop_key();
        if self.cached_secrets().is_some() {
            self.seal_locally(self.removal_message());
        }
    }

    /// Replaces an error by the statement that this node was removed, if that is the cause.
    pub fn explain_if_removed(&self, error: Error) -> Error {
        match error {
            Error::Sealed | Error::Standby if self.is_self_removed() => {
                Error::Unavailable(self.removal_message().into())
            }
            error => error,
        }
    }

    /// Reads from disk whether there is a cluster, and which members were removed, so that this is known later without
    /// waiting. Later writes update this data; after a snapshot it is read again.
    ///
    /// # Errors
    /// If the state cannot be read.
    pub async fn load_cluster_state(&self) -> Result<()> {
        if let Some(init) = self.state.read_plain::<plain::Init>(Kind::Init).await? {
            self.members.set_initialized();
            self.metrics.set_cluster(&init.cluster_name);
            self.store_trusted_keys().await?;
        }
        self.load_lineage().await?;
        let from = schema::key(Kind::Removed, b"");
        let pairs = self.raft.state().scan(&from, &schema::prefix_end(&from), usize::MAX).await?;
        for (key, stored) in pairs {
            let Some(id) = key.get(1..).and_then(|id| id.try_into().ok()).map(Incarnation::from_be_bytes) else {
                continue;
            };
            if self.members.record_removal(id, stored.revision) {
                self.raft.evict(id);
            }
        }
        Ok(())
    }

    /// Returns the keys whose grants this node accepts. A restore adds one, and nothing removes one. The state learns it
    /// first on an old member, and the identity on a new member that has not applied the restore yet.
    pub(crate) async fn trusted_keys(&self) -> Result<Vec<PublicKey>> {
        let init = self.state.read_plain::<plain::Init>(Kind::Init).await?;
        let mut keys = init.map(|init| init.cluster_keys).unwrap_or_default();
        for key in self.raft.identity().cluster().into_iter().flat_map(|cluster| cluster.keys) {
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
        Ok(keys)
    }

    async fn store_trusted_keys(&self) -> Result<()> {
        let keys = self.trusted_keys().await?;
        match self.raft.identity().cluster() {
            Some(cluster) if cluster.keys != keys => {
                let cluster = Cluster { keys, ..cluster };
                self.raft.identity().join_cluster(cluster).await.map_err(|error| Error::Internal(error.to_string()))
            }
            _ => Ok(()),
        }
    }

    async fn replaced_clusters(&self) -> Result<Vec<(bytes::Bytes, String, ReplacedCluster)>> {
        let from = schema::key(Kind::Lineage, b"");
        let pairs = self.raft.state().scan(&from, &schema::prefix_end(&from), usize::MAX).await?;
        let service = lineage::key(lineage::SERVICE);
        let decoded = pairs.into_iter().filter(|(key, _)| *key != service).map(|(key, stored)| {
            let id = String::from_utf8_lossy(key.get(1..).unwrap_or_default()).into_owned();
            let succeeded = codec::decode(&key, &stored.value)?;
            Ok((key, id, succeeded))
        });
        decoded.collect()
    }

    /// Returns the ids of the clusters whose snapshots this one has restored with their keys.
    pub(crate) async fn replaced_cluster_ids(&self) -> Result<Vec<String>> {
        let found = self.replaced_clusters().await?.into_iter();
        Ok(found.filter(|(.., replaced)| !replaced.keys.is_empty()).map(|(_, id, _)| id).collect())
    }

    /// Loads the records about relatives, and the grants by which this node proves to members of an old cluster that this cluster
    /// has restored its snapshot.
    pub(crate) async fn load_lineage(&self) -> Result<()> {
        let own = self.raft.identity().incarnation();
        let found = self.replaced_clusters().await?;
        let names: Vec<&str> = found.iter().map(|(_, name, _)| name.as_str()).collect();
        let standing = crate::relatives::load(self, &names).await?;
        // A stopped copy must not pass as the successor when its original restarts.
        let found = found.into_iter().filter(|_| standing != crate::relatives::Standing::Stopped);
        let grants = found.filter_map(|(_, id, succeeded)| {
            Some((id, succeeded.grants.into_iter().find(|grant| grant.incarnation == own)?))
        });
        self.raft.transport().set_old_grants(grants.collect());
        Ok(())
    }

    /// Signs and loads these grants before a restored cluster serves. Without them, a returning quorum of the lost cluster
    /// would not recognise its successor, and both would accept writes.
    pub(crate) async fn prepare_succession(&self, unsealed: &UnsealedKeys) -> Result<()> {
        if self.runtime.is_rehearsal() {
            return Ok(());
        }
        loop {
            match self.sign_old_cluster_grants(unsealed).await {
                Ok(true) => self.load_lineage().await?,
                Ok(false) => return Ok(()),
                Err(error @ (Error::Unknown(_) | Error::Conflict | Error::Standby)) => return Err(error),
                // A cluster with full disks must still serve reads.
                Err(error) => {
                    tracing::warn!(%error, "could not sign the grants of the restored cluster, will retry");
                    return Ok(());
                }
            }
        }
    }

    /// Background job: signs grants for the members with the key of a restored snapshot.
    pub async fn sign_old_cluster_grants(&self, unsealed: &UnsealedKeys) -> Result<bool> {
        let members = self.raft.member_map();
        for (key, id, mut succeeded) in self.replaced_clusters().await? {
            let signing_key = unsealed.secrets.cluster_key.signing_key();
            if succeeded.sign_missing_grants(&id, signing_key, members.iter().map(|(id, member)| (*id, member))) {
                let mut txn = self.state.begin_in(unsealed, NamespaceId::ROOT);
                txn.raw_txn().allow_disk_reserve();
                txn.raw_txn().put_plain(key, codec::encode(&succeeded));
                self.state.commit(txn).await?;
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Reads the removed members again after a snapshot was installed.
    pub(crate) async fn reload_removed_members(&self) {
        if self.members.removed_is_stale.swap(false, Ordering::SeqCst)
            && let Err(error) = self.load_cluster_state().await
        {
            tracing::warn!(%error, "could not read the list of removed members, will retry");
            self.members.removed_is_stale.store(true, Ordering::SeqCst);
        }
    }
}

/// A new leader may not be connected to all voters yet.
async fn wait_for_voters(are_enough: impl Fn() -> bool) -> Result<(), Elapsed> {
    let enough = async {
        while !are_enough() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(MEET_WAIT, enough).await
}

/// Returns the storage key of a mark.
fn removal_key(incarnation: Incarnation) -> bytes::Bytes {
    schema::key(Kind::Pending, &[schema::REMOVALS, &incarnation.to_be_bytes()].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        let begun = PendingRemoval { label: "a".into(), public_key: [7; 32], replaced: true };
        codec::assert_stored_as(&begun, "010161070707070707070707070707070707070707070707070707070707070707070701");
    }

    #[test]
    fn only_a_snapshot_or_a_new_lineage_makes_the_list_of_removed_members_stale() {
        let is_stale_after = |key: Option<&[u8]>| {
            let members = MemberTracker::default();
            assert_eq!(members.on_write(key, 1), None);
            members.removed_is_stale.load(Ordering::SeqCst)
        };
        assert!(is_stale_after(None));
        assert!(is_stale_after(Some(&schema::key(Kind::Lineage, b"old")[..])));
        assert!(!is_stale_after(Some(&schema::key(Kind::Setting, b"other")[..])));
    }
}
