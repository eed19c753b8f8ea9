//! Counts the records that a request loads in the `max_memory_bytes` of the tenant that owns them, until the request ends.
//!
//! Rust cannot refuse an allocation, so readers charge a record before they decode it. The records of the root are never
//! refused, and neither are those that a job reads.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;

use super::sandbox::SandboxAccounts;
use super::shares::{Share, TenantId};
use crate::limits::tenant::{DECODED_FACTOR, EXCESS_MEMORY_BYTES, FREE_RECORD_BYTES, RESERVED_MEMORY_BYTES};
use crate::sync::Mutex;

tokio::task_local! {
    static CURRENT: RecordMemory;
}

/// Finds the owners of records.
pub trait OwnerSource: Send + Sync + 'static {
    /// Returns the tenant of a child namespace and its `max_memory_bytes`, or `None` if the namespace is deleted.
    fn find_owner(&self, namespace: u32) -> BoxFuture<'_, Option<(TenantId, usize)>>;
    fn accounts(&self) -> &SandboxAccounts;
}

/// The kinds of requests, in the order in which a full tenant loses them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Priority {
    /// One such request at a time may exceed the limit, so that stored data stays readable.
    #[default]
    Ordinary,
    /// A revocation, a lock or a deletion.
    Urgent,
    /// A request with a token of the root namespace. No request of the tenant can use up its reserve.
    Operator,
    /// An urgent request with such a token. No bulk work of administrators can use up its reserve.
    UrgentOperator,
    RootToken,
}

/// The account of one attempt of a request. The last clone releases the memory.
#[derive(Clone)]
pub struct RecordMemory(Arc<Account>);

struct Account {
    owners: Arc<dyn OwnerSource>,
    held: Mutex<HeldMemory>,
}

#[derive(Default)]
struct HeldMemory {
    priority: Priority,
    /// Bytes that the request may load before it needs another share.
    left: usize,
    /// A long list has one transaction after another, so only the largest counts.
    largest_transaction: usize,
    /// The cached records that have counted since the first share.
    counted_keys: BTreeSet<Bytes>,
    shares: Vec<Share>,
    /// The tenants whose limits this request may exceed.
    overdrafts: BTreeMap<TenantId, Share>,
}

#[derive(Debug, thiserror::Error)]
#[error("namespace quota exceeded: the records of the running requests do not fit into its max_memory_bytes")]
struct MemoryFull;

impl RecordMemory {
    pub fn new(owners: Arc<dyn OwnerSource>) -> RecordMemory {
        let held = Mutex::new(HeldMemory { left: FREE_RECORD_BYTES, ..HeldMemory::default() });
        RecordMemory(Arc::new(Account { owners, held }))
    }

    /// Makes the functions of this module use this account within `work`.
    pub fn scope<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, work)
    }

    async fn take(&self, namespace: u32, bytes: usize) -> io::Result<()> {
        let Account { owners, held } = &*self.0;
        let Some((tenant, limit)) = owners.find_owner(namespace).await else { return Ok(()) };
        let (accounts, mut held) = (owners.accounts(), held.lock());
        // Large steps keep the list of shares short.
        let amount = bytes.saturating_sub(held.left).max(FREE_RECORD_BYTES);
        let take = |excess: usize| accounts.memory.try_take(tenant, amount, limit.saturating_add(excess));
        let share = match held.priority {
            Priority::Ordinary if held.overdrafts.contains_key(&tenant) => take(EXCESS_MEMORY_BYTES),
            Priority::Ordinary => take(0).or_else(|| {
                held.overdrafts.insert(tenant, accounts.overdrafts.try_take(tenant, 1, 1)?);
                take(EXCESS_MEMORY_BYTES)
            }),
            Priority::Urgent => take(EXCESS_MEMORY_BYTES + RESERVED_MEMORY_BYTES),
            Priority::Operator => take(EXCESS_MEMORY_BYTES + 2 * RESERVED_MEMORY_BYTES),
            Priority::UrgentOperator => take(EXCESS_MEMORY_BYTES + 3 * RESERVED_MEMORY_BYTES),
            Priority::RootToken => return Ok(()),
        };
        held.shares.push(share.ok_or_else(|| io::Error::other(MemoryFull))?);
        held.shares.extend(accounts.records.try_take(tenant, amount, usize::MAX));
        held.left = held.left + amount - bytes;
        Ok(())
    }
}

/// Runs a part of the present request that releases its records at its end, such as one item of a list.
pub async fn separately<T>(work: impl Future<Output = T>) -> T {
    let part = CURRENT.try_with(|memory| {
        let part = RecordMemory::new(Arc::clone(&memory.0.owners));
        part.0.held.lock().priority = memory.0.held.lock().priority;
        part
    });
    match part {
        Ok(part) => part.scope(work).await,
        Err(_) => work.await,
    }
}

/// Raises the priority of the present request.
pub fn raise_priority(priority: Priority) {
    let _ = CURRENT.try_with(|memory| {
        let mut held = memory.0.held.lock();
        held.priority = held.priority.max(priority);
    });
}

/// Counts a stored value of this size that the caller is about to decode.
///
/// # Errors
/// If the tenant has no room: see [`is_refusal`].
pub async fn charge_stored(namespace: u32, bytes: usize) -> io::Result<()> {
    charge(namespace, |_| bytes.saturating_mul(DECODED_FACTOR)).await
}

/// Counts the decoded size of a cached record, because the request keeps or copies it. Each record counts once.
///
/// # Errors
/// Like [`charge_stored`].
pub async fn charge_cached(namespace: u32, key: &Bytes, bytes: usize) -> io::Result<()> {
    charge(namespace, |held| if held.shares.is_empty() || held.counted_keys.insert(key.clone()) { bytes } else { 0 })
        .await
}

/// Counts all memory that one transaction needs so far.
///
/// # Errors
/// Like [`charge_stored`].
pub async fn charge_transaction(namespace: u32, bytes: usize) -> io::Result<()> {
    let growth = |held: &mut HeldMemory| {
        let before = held.largest_transaction;
        held.largest_transaction = before.max(bytes);
        bytes.saturating_sub(before)
    };
    charge(namespace, growth).await
}

/// Returns whether an error comes from this module. The client gets status 429 for it.
pub fn is_refusal(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<MemoryFull>())
}

async fn charge(namespace: u32, bytes: impl FnOnce(&mut HeldMemory) -> usize) -> io::Result<()> {
    if namespace == 0 {
        return Ok(());
    }
    let uncovered = CURRENT.try_with(|memory| {
        let mut held = memory.0.held.lock();
        let bytes = bytes(&mut held);
        let Some(left) = held.left.checked_sub(bytes) else { return Some((memory.clone(), bytes)) };
        held.left = left;
        None
    });
    let Ok(Some((memory, bytes))) = uncovered else { return Ok(()) };
    // The future is boxed, because few reads need space for it.
    Box::pin(memory.take(namespace, bytes)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: usize = 16 << 20;

    /// Each namespace is a tenant.
    impl OwnerSource for SandboxAccounts {
        fn find_owner(&self, namespace: u32) -> BoxFuture<'_, Option<(TenantId, usize)>> {
            Box::pin(std::future::ready(Some((TenantId(namespace), LIMIT))))
        }

        fn accounts(&self) -> &SandboxAccounts {
            self
        }
    }

    #[tokio::test]
    async fn one_request_exceeds_the_limit_and_operators_keep_a_reserve() {
        let accounts = Arc::new(SandboxAccounts::default());
        let load = async |priority, namespace, bytes| {
            let memory = RecordMemory::new(accounts.clone());
            let work = async {
                raise_priority(priority);
                charge_transaction(namespace, FREE_RECORD_BYTES + bytes).await
            };
            memory.clone().scope(work).await.map(|()| memory).map_err(|error| assert!(is_refusal(&error))).ok()
        };
        assert!(load(Priority::Ordinary, 1, LIMIT + EXCESS_MEMORY_BYTES + 1).await.is_none());
        let mut running = Vec::new();
        for (priority, bytes) in [
            (Priority::Ordinary, LIMIT + 1),
            (Priority::Urgent, EXCESS_MEMORY_BYTES + RESERVED_MEMORY_BYTES - 1),
            (Priority::Operator, RESERVED_MEMORY_BYTES),
            (Priority::UrgentOperator, RESERVED_MEMORY_BYTES),
        ] {
            running.push(load(priority, 1, bytes).await.unwrap());
            assert!(load(priority, 1, 1).await.is_none(), "{priority:?}");
        }
        for (priority, namespace, bytes) in
            [(Priority::Ordinary, 1, 0), (Priority::RootToken, 1, 1), (Priority::Ordinary, 0, 1 << 30)]
        {
            assert!(load(priority, namespace, bytes).await.is_some());
        }
        assert!(load(Priority::Ordinary, 2, LIMIT + 1).await.is_some());
        drop(running);
        assert_eq!(accounts.memory.held_by(TenantId(1)), 0);
    }
}
