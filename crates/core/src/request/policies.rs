//! Reads policies, and deletes expired ones.

use std::sync::{Arc, LazyLock};

use crate::request::authorize::AccessControl;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::policy::{builtin, name};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::{codec, schema};
use holdfast_base::runtime::UnixTime;
use holdfast_node::state::UnsealedKeys;
use holdfast_node::state::policies::{PolicyRecord, StoredPolicy, expiry_key, key, parse_expiry_key};
use holdfast_node::state::policy_history::{self, PolicyVersion};
use holdfast_node::state::policy_references::update_references;
use holdfast_node::state::views::VersionedRecord;
use holdfast_raft::barrier::BarrierTxn;

/// The built-in policies that are not in storage. They are parsed once, not for each request.
static UNSTORED: LazyLock<Vec<Arc<PolicyRecord>>> = LazyLock::new(|| {
    let record = |name| {
        let parsed = builtin::find_unstored(name)?;
        let stored = StoredPolicy { version: 0, ..StoredPolicy::new(name, &parsed.text, UnixTime(0)) };
        Some(Arc::new(PolicyRecord::new(stored, parsed)))
    };
    [name::ROOT, name::RESPONSE_WRAPPING].into_iter().filter_map(record).collect()
});

impl AccessControl {
    /// Returns the record of a policy, or `None` if the policy does not exist or has expired.
    pub async fn policy(
        &self,
        unsealed: &UnsealedKeys,
        namespace: NamespaceId,
        name: &str,
    ) -> Result<Option<VersionedRecord<PolicyRecord>>> {
        let found = self.policy_record(unsealed, namespace, name).await?;
        let now = self.time.for_access();
        Ok(found.filter(|found| !found.record.stored.is_expired(now)))
    }

    /// Returns the record of a policy, even if it has expired and is not deleted yet. Some built-in policies are not in
    /// storage.
    pub(crate) async fn policy_record(
        &self,
        unsealed: &UnsealedKeys,
        namespace: NamespaceId,
        name: &str,
    ) -> Result<Option<VersionedRecord<PolicyRecord>>> {
        // Whatever names this policy in a child namespace, such as an imported group, gets nothing by it.
        if !namespace.is_root() && name == name::ROOT {
            return Ok(None);
        }
        if let Some(record) = UNSTORED.iter().find(|record| record.stored.name == name) {
            return Ok(Some(VersionedRecord { revision: 0, record: Arc::clone(record) }));
        }
        self.policies.get_in(self.state.replicated(), &unsealed.keyring, namespace, &key(name)).await
    }

    /// Records that `new` replaces the policy `old`.
    pub(crate) async fn add_to_history(
        &self,
        txn: &mut BarrierTxn,
        name: &str,
        old: Option<&StoredPolicy>,
        new: PolicyVersion,
    ) -> Result<()> {
        if self.state.cluster_version() < policy_history::CLUSTER_VERSION {
            return Ok(());
        }
        if new.content.is_none() {
            policy_history::prune(txn, self.time.for_deletion()).await?;
        }
        policy_history::add(txn, name, old, &new).await
    }

    /// Deletes a page of expired policies, which have no effect any more. Returns whether there were any.
    pub(crate) async fn remove_expired_policies(
        &self,
        unsealed: &UnsealedKeys,
        (term, lease_time): (u64, UnixTime),
        page: usize,
    ) -> Result<bool> {
        // A jump of the clock must delete nothing.
        let now = self.time.for_access().min(lease_time);
        let mut txn = self.state.begin_job(unsealed, NamespaceId::ROOT, term);
        let from = schema::key(schema::Kind::PolicyExpiry, b"");
        let until = expiry_key(UnixTime(now.0.saturating_add(1)), "");
        let ended = txn.scan_keys(&from, &until, page as u32).await?;
        for index in &ended {
            txn.delete(index.clone());
            let Some((namespace, name)) = parse_expiry_key(index) else { continue };
            let mut txn = txn.enter(namespace);
            let Some(bytes) = txn.get(&key(name)).await? else { continue };
            // The policy may have been written again, with another expiry or none.
            let stored: StoredPolicy = codec::decode(&key(name), &bytes)?;
            if let Some(end) = stored.expires.filter(|end| *end <= now) {
                self.add_to_history(&mut txn, name, Some(&stored), PolicyVersion::new(None, end, None)).await?;
                update_references(&mut txn, Some(&stored), None);
                txn.delete(key(name));
            }
        }
        self.state.commit(txn).await?;
        Ok(!ended.is_empty())
    }
}

/// The size of the policies of one token so far. Parsed rules take up to 50 times the memory of their text.
#[derive(Default)]
pub(crate) struct PolicyBudget {
    bytes: usize,
}

impl PolicyBudget {
    /// As much as the cache of policies holds. Each request would parse larger policies again.
    const BYTES_MAX: usize = 8 * 1024 * 1024;

    /// # Errors
    /// 403 beyond the budget: leaving a policy out could lift a `deny`.
    pub fn spend(&mut self, policy: &PolicyRecord) -> Result<()> {
        self.bytes += policy.stored.text.len();
        if self.bytes > Self::BYTES_MAX {
            let limit = Self::BYTES_MAX >> 20;
            return Err(Error::Forbidden(format!(
                "permission denied: the token's policies exceed {limit} MiB together"
            )));
        }
        Ok(())
    }
}
