//! A node on the test's own thread, with paused time, and the measurement of its requests.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{BoxFuture, ready};
use holdfast::server::Tuning;
use holdfast_allocator::counting::{counts, replace_peak};
use holdfast_backend::logical::{Error, Request, Response};
use holdfast_base::limits::Limits;
use holdfast_base::runtime::clock::ClockSource;
use holdfast_base::runtime::mem_disk::MemDisk;
use holdfast_base::runtime::net::{NetworkSource, SocketFile};
use holdfast_base::runtime::offload::{Job, OffloadSource};
use holdfast_base::runtime::shares::TenantId;
use holdfast_base::runtime::{Clock, Entropy, Listener, Network, Offload, Pool, Runtime, Stream, UnixTime};
use holdfast_core::request::pipeline::process_request;
use rustix::time::{ClockId, clock_gettime};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::time::Instant;

use super::super::Server;
use crate::support::ports::Ports;

/// Few records fill these pages. Idle jobs run seldom, so that minutes pass quickly.
const LIMITS: Limits = Limits {
    scan_page: 3,
    revoke_page: 3,
    children_page: 3,
    tick_page: 3,
    leases_page: 3,
    recent_value_bytes: 256 * 1024,
    job_pause: Duration::from_secs(10),
    ..Limits::PRODUCTION
};

/// The audit device's address. The connection ends in memory.
const COLLECTOR: &str = "127.0.0.1:9";

thread_local! {
    /// Processor time that a real node would have spent beside its workers.
    static TIME_BESIDE_WORKERS: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    static LONGEST_AUDIT_ENTRY: Cell<usize> = const { Cell::new(0) };
    static IS_AUDIT_SHORTENED: Cell<bool> = const { Cell::new(false) };
    static CLOCK_JUMPS: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// The costs of the polls of one request. Those of Raft and of the jobs are left out.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Cost {
    pub allocated: usize,
    pub peak_memory: usize,
    /// The most that counted in the memory of the tenant.
    pub charged: usize,
    pub time: Duration,
    pub longest_worker_poll: Duration,
    pub longest_audit_entry: usize,
    pub is_audit_shortened: bool,
}

/// Runs a test with a new node. All its tasks end with the test.
pub(super) fn with_server<T>(test: impl AsyncFnOnce(Server) -> T) -> T {
    with_limits(&LIMITS, test)
}

/// Like [`with_server`], but one answer lists all tokens of a tenant. They come in random order, so a part of one tenant's
/// tokens would not compare with a part of another's.
pub(super) fn with_whole_lists<T>(test: impl AsyncFnOnce(Server) -> T) -> T {
    with_limits(&Limits { scan_page: 100, ..LIMITS }, test)
}

fn with_limits<T>(limits: &'static Limits, test: impl AsyncFnOnce(Server) -> T) -> T {
    let threads = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    threads.expect("a runtime").block_on(Box::pin(async {
        let real = Runtime::real();
        let runtime = Runtime {
            net: Network::new(OnlyCollector(real.net.clone())),
            disk: MemDisk::new().disk(),
            clock: Clock::new(PausedClock(Instant::now())),
            entropy: Entropy::seeded_u64(1),
            offload: Offload::new(OneThread),
            limits,
            ..real
        };
        // A checkpoint would copy the state, which is in memory here.
        let tuning = Tuning { checkpoint_log_bytes: 1 << 40, ..Tuning::default() };
        test(Server::launch(runtime, tuning, Ports::reserve(), None).await).await
    }))
}

pub(super) async fn enable_audit(server: &Server) {
    server.written("sys/audit/socket", json!({ "type": "socket", "options": { "address": COLLECTOR } })).await;
}

pub(super) fn advance_wall_clock(by: Duration) {
    CLOCK_JUMPS.set(CLOCK_JUMPS.get() + by);
}

/// Sends a request, and reads its whole answer.
pub(super) async fn measure(server: &Server, tenant: TenantId, request: &Request) -> (Result<Response, Error>, Cost) {
    let (core, mut cost, mut live) = (server.node.core(), Cost::default(), 0);
    let mut work = pin!(process_request(core, request));
    let mut outcome = poll_fn(|context| {
        replace_peak(counts().live);
        let (before, began, beside) = (counts(), thread_time(), TIME_BESIDE_WORKERS.get());
        let polled = work.as_mut().poll(context);
        let (after, time) = (counts(), thread_time() - began);
        cost.allocated += after.allocated - before.allocated;
        cost.peak_memory = cost.peak_memory.max(usize::try_from(live + after.peak - before.live).unwrap_or(0));
        live += after.live - before.live;
        cost.charged = cost.charged.max(core.mounts.sandbox_accounts().memory.held_by(tenant));
        cost.time += time;
        cost.longest_worker_poll =
            cost.longest_worker_poll.max(time.saturating_sub(TIME_BESIDE_WORKERS.get() - beside));
        polled
    })
    .await;
    if let Some(mut rest) = outcome.as_mut().ok().and_then(|response| response.rest.take()) {
        while rest.recv().await.is_some() {}
    }
    // The collector reads the end of the last entry.
    tokio::task::yield_now().await;
    (cost.longest_audit_entry, cost.is_audit_shortened) = (LONGEST_AUDIT_ENTRY.take(), IS_AUDIT_SHORTENED.take());
    (outcome, cost)
}

/// Unlike the time on a clock, this does not depend on other processes.
fn thread_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).expect("a positive time")
}

struct OneThread;

impl OffloadSource for OneThread {
    fn run(&self, pool: Pool, job: Job) -> BoxFuture<'static, ()> {
        let (mut job, peak) = (Some(job), counts().peak);
        self.run_in_place(&mut || job.take().map_or((), |job| job()));
        // The few threads of this pool bound the memory of password hashes.
        if pool == Pool::Compute {
            replace_peak(peak.max(counts().live));
        }
        Box::pin(ready(()))
    }

    fn run_in_place(&self, job: &mut dyn FnMut()) {
        let (before, began) = (TIME_BESIDE_WORKERS.get(), thread_time());
        job();
        TIME_BESIDE_WORKERS.set(before + (thread_time() - began));
    }
}

struct PausedClock(Instant);

impl ClockSource for PausedClock {
    fn now(&self) -> UnixTime {
        UnixTime(1_800_000_000_000_000_000).plus(self.0.elapsed() + CLOCK_JUMPS.get())
    }

    fn boot(&self) -> Duration {
        Duration::from_secs(1000) + self.0.elapsed()
    }
}

/// A network that opens no outgoing connection.
struct OnlyCollector(Network);

impl NetworkSource for OnlyCollector {
    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Stream>> {
        if address != COLLECTOR {
            return Box::pin(ready(Err(io::ErrorKind::ConnectionRefused.into())));
        }
        let (device, collector) = tokio::io::duplex(1 << 20);
        tokio::spawn(async move {
            let mut entries = BufReader::with_capacity(1 << 20, collector).split(b'\n');
            while let Ok(Some(entry)) = entries.next_segment().await {
                LONGEST_AUDIT_ENTRY.set(LONGEST_AUDIT_ENTRY.get().max(entry.len()));
                let is_shortened = std::str::from_utf8(&entry).is_ok_and(|entry| entry.contains(",\"shortened\":"));
                IS_AUDIT_SHORTENED.set(IS_AUDIT_SHORTENED.get() || is_shortened);
            }
        });
        Box::pin(ready(Ok(Box::new(device) as Stream)))
    }

    fn listen(&self, address: String) -> BoxFuture<'static, io::Result<Listener>> {
        let real = self.0.clone();
        Box::pin(async move { real.listen(&address).await })
    }

    fn listen_unix(&self, file: &SocketFile) -> io::Result<Listener> {
        self.0.listen_unix(file)
    }

    fn connect_unix(&self, _: &Path) -> BoxFuture<'static, io::Result<Stream>> {
        Box::pin(ready(Err(io::ErrorKind::ConnectionRefused.into())))
    }
}
