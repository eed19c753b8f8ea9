//! Pools for blocking work, bounded per kind.

use std::sync::Arc;
#[cfg(not(madsim))]
use std::sync::atomic::{AtomicBool, Ordering};
#[cfg(not(madsim))]
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt};
use tokio::sync::Semaphore;

#[cfg(not(madsim))]
use super::threads::Threads;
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

/// Whether the pools use [`THREADS`].
#[cfg(not(madsim))]
static HAS_OWN_THREADS: AtomicBool = AtomicBool::new(false);

#[cfg(not(madsim))]
static THREADS: Threads = Threads::new(Duration::from_secs(1));

/// Gives the pools of this process threads that no request can take, and lets the idle threads of `workers` end soon. To be
/// called after the process has restricted itself, which affects only later threads.
///
/// Each computation in place moves a worker to another thread, and the allocator keeps free pages for each thread until it
/// ends. The steady work of the pools would keep all former workers alive.
#[cfg_attr(madsim, allow(unused_variables, reason = "madsim has no threads"))]
pub fn separate_pool_threads(workers: &mut tokio::runtime::Builder) {
    #[cfg(not(madsim))]
    {
        HAS_OWN_THREADS.store(true, Ordering::Relaxed);
        workers.thread_keep_alive(Duration::from_millis(50));
    }
}

/// Starts the job, and returns its end. If the job panics, its caller notices because it gets no answer.
fn spawn_blocking(job: impl FnOnce() + Send + 'static) -> impl Future<Output = ()> {
    #[cfg(not(madsim))]
    if HAS_OWN_THREADS.load(Ordering::Relaxed) {
        let (caller, (running, ended)) = (tokio::runtime::Handle::current(), tokio::sync::oneshot::channel::<()>());
        THREADS.spawn(Box::new(move || {
            // A job may start a task, which only the caller's runtime would run.
            let _context = caller.enter();
            job();
            drop(running);
        }));
        return ended.map(drop).left_future();
    }
    let ended = tokio::task::spawn_blocking(job).then(|ended| async move {
        // A job that did not run because the process ends is not a panic: its caller will be dropped too.
        if ended.is_err_and(|error| error.is_cancelled()) {
            std::future::pending::<()>().await;
        }
    });
    #[cfg(not(madsim))]
    let ended = ended.right_future();
    ended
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
            meter::shared(start).await.await;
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
    use std::sync::Barrier;

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(30);

    /// Runs the test with separate threads. They would outlast it, so it has its own process.
    fn with_separate_threads(name: &str, test: impl Future<Output = ()>) {
        const IS_CHILD: &str = "HOLDFAST_TEST_POOL_CHILD";
        if std::env::var_os(IS_CHILD).is_none() {
            let mut child = Command::new(std::env::current_exe().expect("a program"));
            let ended = child.arg(name).env(IS_CHILD, "1").output().expect("a process");
            assert!(String::from_utf8_lossy(&ended.stdout).contains(" 1 passed; 0 failed"), "{ended:?}");
            return;
        }
        let mut builder = tokio::runtime::Builder::new_current_thread();
        separate_pool_threads(builder.enable_time().max_blocking_threads(1));
        builder.build().expect("a runtime").block_on(test);
    }

    #[test]
    fn the_disk_works_while_requests_hold_all_threads() {
        with_separate_threads("the_disk_works_while_requests_hold_all_threads", async {
            let (_running, end) = std::sync::mpsc::channel::<()>();
            tokio::task::spawn_blocking(move || end.recv());
            for pool in [Pool::Sync, Pool::Disk, Pool::State] {
                let ended = tokio::time::timeout(PATIENCE, offload().run(pool, || ())).await;
                assert!(ended.is_ok(), "{pool:?} got no thread");
            }
        });
    }

    #[test]
    fn the_threads_of_a_burst_end_under_a_steady_load() {
        thread_local!(static HELD: std::cell::OnceCell<Arc<Barrier>> = const { std::cell::OnceCell::new() });
        with_separate_threads("the_threads_of_a_burst_end_under_a_steady_load", async {
            let (offload, barrier) = (offload(), Arc::new(Barrier::new(16)));
            let burst = [Pool::Disk, Pool::State].repeat(8).into_iter().map(|pool| {
                let barrier = Arc::clone(&barrier);
                offload.run(pool, move || HELD.with(|held| held.get_or_init(|| barrier).wait()))
            });
            futures_util::future::join_all(burst).await;
            let remaining = || Arc::strong_count(&barrier) - 1;
            let load = async {
                while remaining() > 4 {
                    offload.run(Pool::Disk, || ()).await;
                }
            };
            assert!(tokio::time::timeout(PATIENCE, load).await.is_ok(), "{} threads remain", remaining());
        });
    }
}
