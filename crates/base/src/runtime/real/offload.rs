//! Pools for blocking work, bounded per kind.

use std::sync::Arc;

use futures_util::future::{BoxFuture, FutureExt};
use tokio::sync::Semaphore;

use crate::runtime::meter;
use crate::runtime::offload::{Job, Offload, OffloadSource, Pool};

/// Returns the real pools. They use the blocking threads of the caller's runtime, unless the process has separate ones.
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

/// A runtime without tasks, whose blocking threads serve the pools. It may have more threads than all pools have permits.
#[cfg(not(madsim))]
static POOL_THREADS: std::sync::OnceLock<tokio::runtime::Runtime> = std::sync::OnceLock::new();

/// Gives the pools of this process threads that no request can take, and lets the idle threads of `workers` end soon. To be
/// called after the process has restricted itself, which affects only later threads.
///
/// Each computation in place moves a worker to another thread, and the allocator keeps free pages for each thread until it
/// ends. The steady work of the pools would keep all former workers alive.
///
/// # Errors
/// If tokio cannot build a runtime.
#[cfg_attr(madsim, allow(unused_variables, reason = "madsim has no threads"))]
pub fn separate_pool_threads(workers: &mut tokio::runtime::Builder) -> std::io::Result<()> {
    #[cfg(not(madsim))]
    {
        let threads = tokio::runtime::Builder::new_current_thread().thread_name("pool").build()?;
        POOL_THREADS.get_or_init(|| threads);
        workers.thread_keep_alive(std::time::Duration::from_millis(50));
    }
    Ok(())
}

fn spawn_blocking(job: impl FnOnce() + Send + 'static) -> tokio::task::JoinHandle<()> {
    #[cfg(not(madsim))]
    if let Some(threads) = POOL_THREADS.get() {
        let caller = tokio::runtime::Handle::current();
        return threads.spawn_blocking(move || {
            // A job may start a task, which only the caller's runtime would run.
            let _context = caller.enter();
            job();
        });
    }
    tokio::task::spawn_blocking(job)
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
                spawn_blocking(move || {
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
            return tokio::task::block_in_place(job);
        }
        job();
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use std::process::Command;
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_disk_works_while_requests_hold_all_threads() {
        // The separate threads would outlast this test, so it has its own process.
        const IS_CHILD: &str = "HOLDFAST_TEST_POOL_CHILD";
        if std::env::var_os(IS_CHILD).is_none() {
            let mut child = Command::new(std::env::current_exe().unwrap());
            let ended =
                child.arg("the_disk_works_while_requests_hold_all_threads").env(IS_CHILD, "1").output().unwrap();
            assert!(ended.status.success(), "{ended:?}");
            return;
        }
        let mut builder = tokio::runtime::Builder::new_current_thread();
        separate_pool_threads(builder.enable_time().max_blocking_threads(1)).unwrap();
        builder.build().unwrap().block_on(async {
            let (_running, end) = std::sync::mpsc::channel::<()>();
            tokio::task::spawn_blocking(move || end.recv());
            for pool in [Pool::Sync, Pool::Disk, Pool::State] {
                let ended = tokio::time::timeout(Duration::from_secs(30), offload().run(pool, || ())).await;
                assert!(ended.is_ok(), "{pool:?} got no thread");
            }
        });
    }
}
