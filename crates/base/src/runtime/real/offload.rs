//! Pools for blocking work: threads of the async runtime, bounded per kind.

use std::sync::Arc;

use futures_util::future::{BoxFuture, FutureExt};
use tokio::sync::Semaphore;

use crate::runtime::meter;
use crate::runtime::offload::{Job, Offload, OffloadSource, Pool};

/// Returns the real pools: blocking threads of the runtime, bounded per kind.
pub fn offload() -> Offload {
    let pool = |size| Arc::new(Semaphore::new(size));
    Offload::new(RealOffload {
        disk: pool(8),
        sync: pool(4),
        state: pool(8),
        compute: pool(crate::limits::COMPUTE_THREADS),
        audit: pool(AUDIT_THREADS),
    })
}

struct RealOffload {
    disk: Arc<Semaphore>,
    sync: Arc<Semaphore>,
    state: Arc<Semaphore>,
    compute: Arc<Semaphore>,
    audit: Arc<Semaphore>,
}

/// One thread for each audit device, and for each that is being tested before it is enabled.
const AUDIT_THREADS: usize = crate::limits::AUDIT_DEVICES + crate::limits::AUDIT_TRIALS;

impl OffloadSource for RealOffload {
    fn run(&self, pool: Pool, job: Job) -> BoxFuture<'static, ()> {
        let semaphore = match pool {
            Pool::Disk => &self.disk,
            Pool::Sync => &self.sync,
            Pool::State => &self.state,
            Pool::Compute => &self.compute,
            Pool::Audit => &self.audit,
        };
        let semaphore = Arc::clone(semaphore);
        Box::pin(async move {
            let start = semaphore.acquire_owned().map(|permit| {
                tokio::task::spawn_blocking(move || {
                    job();
                    drop(permit);
                })
            });
            // A waiter keeps its permit until its next poll, and Raft needs these pools too.
            let ended = meter::shared(start).await;
            // If the job panics, the caller notices because the channel is closed without an answer. A job that did
            // not run because the process ends is not a panic: its caller will be dropped too.
            if ended.await.is_err_and(|error| error.is_cancelled()) {
                std::future::pending::<()>().await;
            }
        })
    }

    fn cores(&self) -> usize {
        std::thread::available_parallelism().map_or(1, usize::from)
    }

    fn run_in_place(&self, job: &mut dyn FnMut()) {
        #[cfg(not(madsim))]
        if tokio::runtime::Handle::current().runtime_flavor() == tokio::runtime::RuntimeFlavor::MultiThread {
            tokio::task::block_in_place(job);
            return super::handover::run_hook();
        }
        job();
    }
}
