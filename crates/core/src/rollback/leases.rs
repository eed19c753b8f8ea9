//! Merges leases. Those of a mount that both states have are the present ones, because only they match the accounts in
//! other services. A mount that returns brings its leases back.

use super::merge::Merge;
use super::overlay::UnionCursor;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::namespace::{NamespaceId, split_namespace};
use holdfast_base::records::schema::{self, Kind};
use holdfast_node::lease::keys::{self, DueTime};
use holdfast_node::lease::{Lease, store};

impl Merge<'_> {
    pub(super) async fn merge_leases(&mut self) -> Result<()> {
        let (past, present) = (self.past.clone(), self.present.clone());
        let mut cursor = UnionCursor::new(&past, &present, &schema::key(Kind::Lease, b""));
        while let Some((key, then, now)) = cursor.next().await? {
            let (namespace, local_key) = split_namespace(&key);
            let Some(id) = keys::parse_id(&local_key) else { continue };
            let [then, now] =
                [then, now].map(|found| found.map(|found| self.decode::<Lease>(&key, &found)).transpose());
            let [then, now] =
                [then?, now?].map(|lease| lease.filter(|lease| self.shared_mounts.contains_key(&lease.mount)));
            let mut txn = self.begin_past(namespace);
            if then != now {
                then.iter().for_each(|then| store::remove(&mut txn, id, then));
                now.iter().for_each(|now| store::create(&mut txn, id, now));
            }
            if let Some(now) = &now
                && let Some(due) = self.find_revocation(namespace, id, now).await?
            {
                store::request_revocation(&mut txn, &now.mount, id, due);
            }
            self.merged.apply(txn).await?;
        }
        Ok(())
    }

    /// Returns how a lease must end, if the present state has begun its revocation in any way.
    async fn find_revocation(&self, namespace: NamespaceId, id: &str, lease: &Lease) -> Result<Option<DueTime>> {
        for due in [DueTime::Forced, DueTime::Now] {
            if self.present.get(&keys::due_key(&lease.mount, due, id)).await?.is_some() {
                return Ok(Some(due));
            }
        }
        let is_revoked = loop {
            // Only an export or a dry run meets concurrent writes.
            match self.core.access.is_lease_revoked(&self.unsealed, namespace, id, lease).await {
                Err(Error::Conflict) => {}
                result => break result?,
            }
        };
        Ok((is_revoked || self.shared_mounts.get(&lease.mount) == Some(&true)).then_some(DueTime::Now))
    }
}
