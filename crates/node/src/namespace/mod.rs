//! Namespaces: a tree in which each node has its own mounts, policies, tokens and identities.
//!
//! Nothing is loaded at the start. [`Registry`] finds a namespace when a request names it.

pub mod keys;
mod record;
mod registry;
mod tenant;

use std::sync::Arc;

use crate::state::views::VersionedRecord;
use holdfast_backend::logical::namespace::ROOT;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_raft::barrier::BarrierTxn;

pub use record::{IndexedMount, NamespaceRecord, descend_in_txn};
pub use registry::{NAMESPACES_MAX, Registry};
pub use tenant::{Tenant, TenantLimits};

/// A namespace with its ancestors, as the registry had them. Cheap to clone. The default is the root.
#[derive(Clone, Default)]
pub struct Namespace(Option<Arc<[VersionedRecord<NamespaceRecord>]>>);

impl Namespace {
    pub const ROOT: Namespace = Namespace(None);

    pub fn is_root(&self) -> bool {
        self.0.is_none()
    }

    pub fn id(&self) -> NamespaceId {
        self.record().map_or(NamespaceId::ROOT, NamespaceRecord::id)
    }

    /// Returns the id that the API shows.
    pub fn public_id(&self) -> &str {
        self.record().map_or(ROOT, |record| record.public_id.as_str())
    }

    /// Returns the whole path, such as `team/app/`; empty for the root.
    pub fn path(&self) -> &str {
        self.record().map_or("", |record| record.path.as_str())
    }

    /// Returns the record; the root has none.
    pub fn record(&self) -> Option<&NamespaceRecord> {
        self.lineage().next_back()
    }

    /// Returns the records of the ancestors from the top down, and then that of this namespace.
    pub fn lineage(&self) -> impl DoubleEndedIterator<Item = &NamespaceRecord> {
        self.versions().iter().map(|found| &*found.record)
    }

    /// Returns whether this is `other` or a namespace below it.
    pub fn is_within(&self, other: NamespaceId) -> bool {
        self.path_from(other).is_some()
    }

    /// Returns the path from `ancestor` down to this namespace; `None` if this one is not within it.
    pub fn path_from(&self, ancestor: NamespaceId) -> Option<&str> {
        match ancestor.is_root() {
            true => Some(self.path()),
            false => self.path().strip_prefix(self.lineage().find(|record| record.id() == ancestor)?.path.as_str()),
        }
    }

    /// Returns a new accessor or lease id with the suffix that names this namespace.
    pub fn with_suffix(&self, id: String) -> String {
        if self.is_root() { id } else { format!("{id}.{}", self.public_id()) }
    }

    /// Returns the highest locked namespace of the lineage.
    pub fn locked_by(&self) -> Option<&NamespaceRecord> {
        self.lineage().find(|record| record.lock.is_some())
    }

    /// # Errors
    /// 503 if this namespace or an ancestor is locked.
    pub fn require_unlocked(&self) -> Result<()> {
        let Some(NamespaceRecord { path, .. }) = self.locked_by() else { return Ok(()) };
        Err(Error::Unavailable(format!(
            "API access to this namespace has been locked by an administrator - \"{path}\" must be unlocked to gain access."
        )))
    }

    /// Adds the records of the lineage to the read set, so that the commit cannot follow a deletion or a lock.
    pub fn expect_unchanged(&self, txn: &mut BarrierTxn) {
        for found in self.versions() {
            txn.expect_revision(&keys::record(found.record.id()), found.revision);
        }
    }

    fn versions(&self) -> &[VersionedRecord<NamespaceRecord>] {
        self.0.as_deref().unwrap_or_default()
    }

    /// Returns `None` if the record is not that of a child: its number was given away between two reads.
    fn with_child(&self, child: VersionedRecord<NamespaceRecord>) -> Option<Namespace> {
        let is_child = child.record.parent() == self.id() && child.record.path.starts_with(self.path());
        is_child.then(|| Namespace(Some(self.versions().iter().cloned().chain([child]).collect())))
    }
}
