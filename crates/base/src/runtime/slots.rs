//! The threads on which heavy requests run. A request holds a slot for one poll, and waiters take turns.

use tokio::sync::OwnedSemaphorePermit;

use super::shares::{SemaphoreTable, TenantId};

/// More cores add no slots. Each slot of the six sets takes one of tokio's 512 blocking threads, and a worker that finds no
/// thread stands still.
const CORES_MAX: usize = 64;

/// The group of requests that shares a set of slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Owner {
    /// Root tokens.
    Operators,
    /// The checks of a tenant's or the root's requests, and their revocations and locks. This work is linear in its input,
    /// and must not wait behind a long computation.
    Brief(TenantId),
    /// The checks of a token that come before its request's body is read. Its tenant is not known yet.
    Unchecked,
    /// The hashing and encoding of large answers, which follow the request's own slots.
    Answers(TenantId),
    Root,
    Tenant(TenantId),
}

impl Owner {
    pub(super) fn tenant(self) -> Option<TenantId> {
        match self {
            Owner::Brief(tenant) | Owner::Answers(tenant) | Owner::Tenant(tenant) => {
                (tenant != TenantId::default()).then_some(tenant)
            }
            Owner::Operators | Owner::Unchecked | Owner::Root => None,
        }
    }
}

/// The client for which a request runs.
#[derive(Clone, Copy)]
pub struct Account<'a> {
    pub owner: Owner,
    /// The hash of a valid token, or else the client's address.
    pub caller: &'a [u8],
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    Caller(Owner, Vec<u8>),
    Owner(Owner),
    AllTenants,
    AllBrief,
    AllAnswers,
}

/// The operators, the root, all tenants together, and all brief work each have one slot more than there are cores. One
/// tenant gets half of a shared set, and one caller half of its owner's slots.
pub struct Slots {
    size: usize,
    semaphores: SemaphoreTable<Level>,
}

/// A slot, which is released on drop.
pub struct Slot {
    _permits: [Option<OwnedSemaphorePermit>; 3],
}

impl Slots {
    pub(super) fn new(cores: usize) -> Slots {
        Slots { size: cores.clamp(1, CORES_MAX) + 1, semaphores: SemaphoreTable::default() }
    }

    /// Waits at the narrowest level first, so that the queue of one caller does not stand before other callers.
    pub async fn acquire(&self, Account { owner, caller }: Account<'_>) -> Slot {
        let (size, set) = match owner {
            Owner::Operators | Owner::Root => (self.size, None),
            Owner::Brief(_) | Owner::Unchecked => (self.size / 2, Some(Level::AllBrief)),
            Owner::Answers(_) if owner.tenant().is_none() => (self.size, None),
            Owner::Answers(_) => (self.size / 2, Some(Level::AllAnswers)),
            Owner::Tenant(_) => (self.size / 2, Some(Level::AllTenants)),
        };
        let of_caller = self.semaphores.acquire(Level::Caller(owner, caller.to_vec()), size.div_ceil(2)).await;
        let of_owner = self.semaphores.acquire(Level::Owner(owner), size).await;
        let of_all = match set {
            Some(set) => Some(self.semaphores.acquire(set, self.size).await),
            None => None,
        };
        Slot { _permits: [Some(of_caller), Some(of_owner), of_all] }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_large_machine_has_fewer_slots_than_threads() {
        let slots = Slots::new(256);
        let tenants = (0..4).map(TenantId).flat_map(|id| [Owner::Brief(id), Owner::Answers(id), Owner::Tenant(id)]);
        let mut held = Vec::new();
        for owner in tenants.chain([Owner::Operators, Owner::Root, Owner::Unchecked]) {
            for caller in [b"a", b"b"] {
                held.extend(std::iter::from_fn(|| slots.acquire(Account { owner, caller }).now_or_never()));
            }
        }
        assert!((256..512).contains(&held.len()), "{}", held.len());
    }

    #[test]
    fn no_caller_and_no_tenant_takes_all_slots() {
        let (slots, mut held) = (Slots::new(7), Vec::new());
        let mut take_all = |owner, caller: &[u8]| {
            let before = held.len();
            held.extend(std::iter::from_fn(|| slots.acquire(Account { owner, caller }).now_or_never()));
            held.len() - before
        };
        let tenant = |number| Owner::Tenant(TenantId(number));
        assert_eq!([b"a", b"b", b"c"].map(|caller| take_all(tenant(1), caller)), [2, 2, 0]);
        assert_eq!([2, 3, 4].map(|number| take_all(tenant(number), b"a")), [2, 2, 0]);
        assert_eq!([b"a", b"b", b"c"].map(|caller| take_all(Owner::Root, caller)), [4, 4, 0]);
        assert_eq!(take_all(Owner::Operators, b"a"), 4);
        assert_eq!(take_all(Owner::Brief(TenantId(1)), b"a"), 2);
    }
}
