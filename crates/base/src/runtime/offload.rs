//! Runs blocking work: RocksDB, file system calls, password hashes. Production runs it on bounded thread pools, one
//! for each kind, so that a stuck disk does not block password hashes. A simulation runs it on the calling thread.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use tokio::sync::OwnedSemaphorePermit;

use super::shares::{SemaphoreTable, TenantId};
use super::slots::Slots;
use crate::limits;

/// Kinds of blocking work. Each has its own thread pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Pool {
    /// Reads and writes of files.
    Disk,
    /// Syncs of the log. They are few and long, and never wait for other work.
    Sync,
    /// RocksDB.
    State,
    /// Slow computations. Clients take turns, and no client gets all threads.
    Compute,
    /// Writes of audit devices, one at a time for each device, so that a blocked device does not delay others.
    Audit,
}

pub type Job = Box<dyn FnOnce() + Send>;

/// The operations that thread pools must provide.
pub trait OffloadSource: Send + Sync + 'static {
    /// Runs the job. It continues even if the future is dropped.
    fn run(&self, pool: Pool, job: Job) -> BoxFuture<'static, ()>;
    /// Runs the job on the calling thread. If possible, other threads take over the other tasks of this thread.
    fn run_in_place(&self, job: &mut dyn FnMut()) {
        job();
    }
    /// Returns the number of processors that the process may use.
    fn cores(&self) -> usize {
        2
    }
}

/// A handle to the pools.
#[derive(Clone)]
pub struct Offload {
    shared: Arc<OffloadInner>,
    /// Address of the client that the computations are for; `None` for the server's own.
    client: Option<Arc<str>>,
    tenant: Option<TenantId>,
}

struct OffloadInner {
    source: Box<dyn OffloadSource>,
    /// The places in [`Pool::Compute`] of each client that has a job there.
    client_permits: SemaphoreTable<(Option<TenantId>, Option<Arc<str>>)>,
    /// All clients of a tenant together have the places of one client.
    tenant_permits: SemaphoreTable<TenantId>,
    slots: Slots,
}

impl Offload {
    pub fn new(source: impl OffloadSource) -> Offload {
        Offload {
            shared: Arc::new(OffloadInner {
                slots: Slots::new(source.cores()),
                source: Box::new(source),
                client_permits: SemaphoreTable::default(),
                tenant_permits: SemaphoreTable::default(),
            }),
            client: None,
            tenant: None,
        }
    }

    /// Returns a handle whose computations count for the client with this address.
    #[must_use]
    pub fn for_client(&self, address: &Arc<str>) -> Offload {
        Offload { shared: Arc::clone(&self.shared), client: Some(Arc::clone(address)), tenant: self.tenant }
    }

    /// Returns a handle whose jobs in all pools count for this tenant.
    #[must_use]
    pub(crate) fn for_tenant(&self, tenant: TenantId) -> Offload {
        Offload { tenant: Some(tenant), ..self.clone() }
    }

    pub(super) fn slots(&self) -> &Slots {
        &self.shared.slots
    }

    /// Returns pools that run every job at once on the calling thread, for simulations and tests.
    pub fn inline() -> Offload {
        struct Inline;
        impl OffloadSource for Inline {
            fn run(&self, _pool: Pool, job: Job) -> BoxFuture<'static, ()> {
                job();
                Box::pin(std::future::ready(()))
            }
        }
        Offload::new(Inline)
    }

    /// Runs a computation over `bytes` bytes. A short one runs on the calling thread, a long one on a pool, because
    /// heartbeats need the calling thread too.
    ///
    /// # Panics
    /// Panics if `work` panicked.
    pub async fn compute<T: Send + 'static>(&self, bytes: usize, work: impl FnOnce() -> T + Send + 'static) -> T {
        match Offload::is_small_input(bytes) {
            true => work(),
            false => self.run(Pool::Compute, work).await,
        }
    }

    /// Runs a computation on the calling thread. If it is long, other threads take over the other tasks of this
    /// thread. Unlike the work of [`Offload::compute`], it may borrow.
    pub fn run_on_this_thread(&self, is_long: bool, work: impl FnOnce()) {
        let mut work = Some(work);
        let mut run = || {
            if let Some(work) = work.take() {
                work();
            }
        };
        if is_long { self.shared.source.run_in_place(&mut run) } else { run() }
    }

    /// Returns whether this number of bytes can be read or written as JSON in less than a millisecond.
    pub fn is_small_input(bytes: usize) -> bool {
        bytes <= super::meter::INLINE_BYTES
    }

    /// Runs `work` on a pool and waits for its result.
    ///
    /// # Panics
    /// Panics if `work` panicked.
    pub async fn run<T: Send + 'static>(&self, pool: Pool, work: impl FnOnce() -> T + Send + 'static) -> T {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let place = match pool == Pool::Compute || self.tenant.is_some() {
            // The future is boxed, because reads of the state do not need space for it.
            true => Some(Box::pin(self.acquire_permits()).await),
            false => None,
        };
        let job = move || {
            drop(sender.send(work()));
            drop(place);
        };
        self.shared.source.run(pool, Box::new(job)).await;
        receiver.await.expect("blocking work panicked")
    }

    /// Waits for one of the client's places. Its other jobs wait here, and not in the pool before those of other clients.
    async fn acquire_permits(&self) -> (OwnedSemaphorePermit, Option<OwnedSemaphorePermit>) {
        let tenant = super::meter::current_tenant().or(self.tenant);
        let places = limits::COMPUTE_THREADS_PER_CLIENT;
        let of_client = self.shared.client_permits.acquire((tenant, self.client.clone()), places).await;
        match tenant {
            Some(tenant) => (of_client, Some(self.shared.tenant_permits.acquire(tenant, places).await)),
            None => (of_client, None),
        }
    }
}

impl std::fmt::Debug for Offload {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Offload")
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::runtime::Runtime;
    use crate::runtime::meter::Meter;
    use crate::runtime::slots::{Account, Owner};
    use crate::sync::Mutex;

    /// A pool whose jobs wait until the test runs them.
    #[derive(Clone, Default)]
    struct Queue(Arc<Mutex<Vec<Job>>>);

    impl OffloadSource for Queue {
        fn run(&self, _pool: Pool, job: Job) -> BoxFuture<'static, ()> {
            self.0.lock().push(job);
            Box::pin(std::future::ready(()))
        }
    }

    #[test]
    fn one_client_cannot_take_all_threads() {
        let queue = Queue::default();
        let offload = Offload::new(queue.clone());
        let (greedy, other) = (offload.for_client(&"192.0.2.1".into()), offload.for_client(&"192.0.2.2".into()));
        let job = || {};
        let mut jobs: Vec<_> = (0..10).map(|_| Box::pin(greedy.run(Pool::Compute, job))).collect();
        jobs.push(Box::pin(other.run(Pool::Compute, job)));
        let mut poll = || jobs.retain_mut(|job| job.now_or_never().is_none());
        poll();
        assert_eq!(queue.0.lock().len(), limits::COMPUTE_THREADS_PER_CLIENT + 1);
        // The end of a job lets the client's next job in.
        let first = queue.0.lock().remove(0);
        first();
        poll();
        assert_eq!(queue.0.lock().len(), limits::COMPUTE_THREADS_PER_CLIENT + 1);
        assert_eq!(jobs.len(), 10);
    }

    #[test]
    fn the_clients_of_one_tenant_cannot_take_all_threads() {
        let queue = Queue::default();
        let offload = Offload::new(queue.clone());
        let runtime = Runtime { offload: offload.clone(), ..Runtime::real() };
        let start = |tenant: u32, host: u8| {
            let client = offload.for_client(&format!("192.0.2.{host}").into());
            let account = Account { owner: Owner::Tenant(TenantId(tenant)), caller: b"" };
            let runtime = &runtime;
            let mut job = Box::pin(async move {
                Meter::new(runtime, 0).run(account, std::pin::pin!(client.run(Pool::Compute, || {}))).await
            });
            assert!((&mut job).now_or_never().is_none());
            job
        };
        let _greedy: Vec<_> = (0..10).map(|host| start(1, host / 2)).collect();
        assert_eq!(queue.0.lock().len(), limits::COMPUTE_THREADS_PER_CLIENT);
        // Behind a load balancer, tenants have the same address.
        let _other = start(2, 0);
        assert_eq!(queue.0.lock().len(), limits::COMPUTE_THREADS_PER_CLIENT + 1);
    }
}
