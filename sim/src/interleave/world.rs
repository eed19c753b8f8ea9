//! Implements the library's `Runtime` with madsim, and starts nodes on it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use holdfast_backend::logical::{Error, Request, Response};
use holdfast_base::runtime::clock::ClockSource;
use holdfast_base::runtime::mem_disk::MemDisk;
use holdfast_base::runtime::offload::{Job, OffloadSource, Pool};
use holdfast_base::runtime::{Clock, Entropy, Offload, Runtime, UnixTime, raft_rt, real};
use holdfast_core::Core;
use holdfast_sim::base::rng::{SeededRng, stream_seed};
use holdfast_sim::base::trace::TraceLog;
use holdfast_sim::config::limits;
use madsim::net::NetSim;
use madsim::runtime::Handle;
use madsim::task::NodeId;

use super::node::{self, ProcessSpec};

/// Number of nodes.
pub const NODES: usize = 3;

/// Wall clock at the start: 2026-01-05T00:00:00Z.
const EPOCH: UnixTime = UnixTime(1_767_571_200_000_000_000);

/// The simulated machines. Clones share them.
#[derive(Clone)]
pub struct World(Arc<WorldInner>);

struct WorldInner {
    seed: u64,
    trace: TraceLog,
    nodes: Vec<Node>,
}

struct Node {
    name: String,
    id: NodeId,
    disk: MemDisk,
    skew_ns: i64,
    starts: AtomicU64,
    /// The core of the running process.
    core: Mutex<Option<Core>>,
}

impl World {
    /// Creates the machines without a process.
    pub fn new(seed: u64, trace: &TraceLog) -> World {
        let draw = SeededRng::new(seed, "skew");
        let nodes = (0..NODES).map(|index| {
            let name = format!("n{}", index + 1);
            let id = Handle::current().create_node().name(&name).ip([10, 0, 0, index as u8 + 1].into()).build().id();
            let skew_ns = draw.number_below(400_000_000) as i64 - 200_000_000;
            Node { name, id, disk: MemDisk::new(), skew_ns, starts: AtomicU64::new(0), core: Mutex::new(None) }
        });
        World(Arc::new(WorldInner { seed, trace: trace.clone(), nodes: nodes.collect() }))
    }

    pub fn trace(&self) -> &TraceLog {
        &self.0.trace
    }

    /// Returns the stream of draws for a purpose.
    pub fn rng_for(&self, purpose: &str) -> SeededRng {
        SeededRng::new(self.0.seed, purpose)
    }

    /// Returns the core of a node, if the node runs.
    pub fn core(&self, node: usize) -> Option<Core> {
        self.0.nodes[node].core.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Adds an event of the world to the trace.
    pub fn trace_event(&self, text: std::fmt::Arguments<'_>) {
        self.0.trace.event("world", "world", text);
    }

    /// Starts a process on a machine that has none.
    pub fn start(&self, index: usize) {
        self.trace_event(format_args!("start n{}", index + 1));
        let (world, node) = (self.clone(), &self.0.nodes[index]);
        Handle::current().restart(node.id);
        let machine = Handle::current().get_node(node.id).expect("a machine of this world");
        machine.spawn(async move { world.run_process(index).await });
    }

    async fn run_process(&self, index: usize) {
        let node = &self.0.nodes[index];
        let start = node.starts.fetch_add(1, Ordering::Relaxed) + 1;
        let trace = &self.0.trace;
        trace.event(&node.name, "node", format_args!("start {start}"));
        let sizes = self.rng_for("sizes");
        let spec = ProcessSpec {
            label: node.name.clone(),
            address: address(index),
            others: (0..NODES).filter(|other| *other != index).map(address).collect(),
            segment_bytes: 1 << (15 + sizes.number_below(5)),
            checkpoint_log_bytes: 1 << (13 + sizes.number_below(6)),
        };
        let raft_seed = self.rng_for(&format!("raft {} {start}", node.name)).next_u64();
        match raft_rt::with_seed(raft_seed, node::start(spec, self.runtime(node, start))).await {
            Ok(core) => *node.core.lock().unwrap_or_else(PoisonError::into_inner) = Some(core),
            Err(error) => trace.event(&node.name, "node", format_args!("exit {error}")),
        }
    }

    fn runtime(&self, node: &Node, start: u64) -> Runtime {
        let stream = |what: &str| format!("{what} {} {start}", node.name);
        Runtime {
            programs: Default::default(),
            net: real::network(),
            disk: node.disk.disk(),
            clock: Clock::new(MadsimClock { trace: self.0.trace.clone(), skew_ns: node.skew_ns }),
            entropy: Entropy::seeded(stream_seed(self.0.seed, &stream("entropy"))),
            offload: Offload::new(InlineOffload(self.rng_for(&stream("offload")))),
            trace: self.0.trace.for_node(&node.name),
            limits: limits::draw_limits(self.0.seed, &node.name),
        }
    }

    /// Kills a process. With `power`, the data that was not synced is lost too.
    pub fn kill(&self, index: usize, power: bool) {
        self.trace_event(format_args!("{} n{}", if power { "power-cut" } else { "crash" }, index + 1));
        let node = &self.0.nodes[index];
        Handle::current().kill(node.id);
        *node.core.lock().unwrap_or_else(PoisonError::into_inner) = None;
        match power {
            true => {
                let draw = self.rng_for(&format!("power {} {}", node.name, node.starts.load(Ordering::Relaxed)));
                node.disk.power_cut(&mut |bound| draw.number_below(bound));
            }
            false => node.disk.crash(),
        }
    }

    /// Blocks the messages from `from` to `to`, or delivers them again.
    pub fn set_link_blocked(&self, from: usize, to: usize, clogged: bool) {
        self.trace_event(format_args!("{} n{} -> n{}", if clogged { "cut" } else { "heal" }, from + 1, to + 1));
        let (net, from, to) = (NetSim::current(), self.0.nodes[from].id, self.0.nodes[to].id);
        if clogged { net.clog_link(from, to) } else { net.unclog_link(from, to) }
    }

    /// Runs a request as a task of a node. Returns `None` if there is no answer within `deadline`.
    pub async fn call(&self, node: usize, request: Request, deadline: Duration) -> Option<Result<Response, Error>> {
        let Some(core) = self.core(node) else { return Some(Err(Error::Unavailable("the node is down".into()))) };
        let machine = Handle::current().get_node(self.0.nodes[node].id)?;
        let task =
            machine.spawn(async move { holdfast_core::request::pipeline::process_request(&core, &request).await });
        tokio::time::timeout(deadline, task).await.ok()?.ok()
    }
}

/// Returns the address of a node's cluster port.
fn address(index: usize) -> String {
    format!("10.0.0.{}:8201", index + 1)
}

struct MadsimClock {
    trace: TraceLog,
    skew_ns: i64,
}

impl ClockSource for MadsimClock {
    fn now(&self) -> UnixTime {
        UnixTime(EPOCH.plus(self.trace.now()).0.saturating_add(self.skew_ns))
    }

    fn boot(&self) -> Duration {
        Duration::from_secs(1000) + self.trace.now()
    }
}

/// Runs blocking work inline. The number of other tasks that run before its answer, or the time that passes, is drawn.
struct InlineOffload(SeededRng);

impl OffloadSource for InlineOffload {
    fn run(&self, pool: Pool, job: Job) -> BoxFuture<'static, ()> {
        let draw = self.0.clone();
        Box::pin(async move {
            job();
            let slow = if pool == Pool::Sync { 8 } else { 64 };
            match draw.one_in(slow) {
                true => tokio::time::sleep(Duration::from_micros(1 + draw.number_below(4000))).await,
                false => {
                    for _ in 0..=draw.number_below(3) {
                        tokio::task::yield_now().await;
                    }
                }
            }
        })
    }
}
