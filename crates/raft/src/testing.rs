//! Rafts for tests, in one process, with disks and network in memory.
#![cfg_attr(not(test), allow(dead_code, reason = "only the tests of this crate use some of it"))]

pub mod threads;

use std::collections::BTreeSet;
use std::time::Duration;

use crate::command::CommandBody;
use crate::data_dir::Setup;
use crate::settings::Options;
use crate::settings::Timing;
use crate::state::EngineKind;
use crate::transport::TransportConfig;
use crate::transport::testing::{TestNet, join_test_cluster};
use crate::version::KNOWN;
use crate::{Raft, log};
use holdfast_base::limits;
use holdfast_base::runtime::clock::ClockSource;
use holdfast_base::runtime::mem_disk::MemDisk;
use holdfast_base::runtime::{Clock, Entropy, Offload, Runtime, UnixTime};

/// Time limit for each condition.
pub const PATIENCE: Duration = Duration::from_secs(40);

/// Pause between two checks of a condition.
pub const POLL: Duration = Duration::from_millis(10);

/// Returns the settings of the node `a`, which listens on loopback.
pub fn setup() -> Setup {
    let options = Options {
        data_dir: "/data".into(),
        timing: Timing::new(1),
        entry_bytes_max: limits::ENTRY_BYTES_MAX,
        checkpoint_log_bytes: 1 << 20,
        knows: KNOWN,
    };
    Setup {
        options,
        label: "a".into(),
        node_key_path: None,
        listen: vec!["127.0.0.1:0".into()],
        advertise: "a:8201".into(),
        engine: EngineKind::Memory,
        engine_dir: None,
        log: log::Options { segment_bytes: 1 << 20, ..log::Options::default() },
        background_flush: false,
        transport: TransportConfig::default(),
    }
}

/// Returns the settings of a node on a [`TestNet`].
pub fn setup_at(label: &str, host: &str) -> Setup {
    let advertise = format!("{host}:8201");
    Setup { label: label.into(), listen: vec![advertise.clone()], advertise, ..setup() }
}

/// Returns a runtime with a seed, for tests with paused time.
pub fn paused_runtime(net: &TestNet) -> Runtime {
    let clock = Clock::new(TokioClock(tokio::time::Instant::now()));
    Runtime { clock, entropy: Entropy::seeded_u64(1), offload: Offload::inline(), ..net.runtime() }
}

/// A running Raft, and everything that another start of it needs.
pub(crate) struct Voter {
    pub(crate) raft: Raft,
    pub(crate) runtime: Runtime,
    pub(crate) setup: Setup,
    pub(crate) memory: MemDisk,
}

impl Voter {
    async fn start(shared: &Runtime, number: u8, seed: u64, knows: u32) -> Voter {
        let (memory, label) = (MemDisk::new(), char::from(b'a' + number).to_string());
        let runtime = Runtime {
            disk: memory.disk(),
            entropy: Entropy::seeded_u64(seed << 8 | u64::from(number)),
            ..shared.clone()
        };
        let mut setup = setup_at(&label, &label);
        (setup.options.knows, setup.transport.knows) = (knows, knows);
        let raft = Raft::start(&runtime, setup.clone()).await.expect("it starts");
        join_test_cluster(raft.identity()).await;
        Voter { raft, runtime, setup, memory }
    }

    pub(crate) fn id(&self) -> u64 {
        self.raft.identity().incarnation()
    }
}

/// Returns the voters `a`, `b`, and so on, with equal logs and at the latest version. Only `a` is fit, and it leads.
/// The test must pause the time.
pub(crate) async fn cluster<const N: usize>() -> [Voter; N] {
    seeded_cluster(0).await
}

/// Like [`cluster`], with other incarnations and random numbers for each seed.
pub(crate) async fn seeded_cluster<const N: usize>(seed: u64) -> [Voter; N] {
    cluster_at(KNOWN, seed).await
}

/// Like [`seeded_cluster`], with programs that support versions up to `knows`.
pub(crate) async fn cluster_at<const N: usize>(knows: u32, seed: u64) -> [Voter; N] {
    let shared = paused_runtime(&TestNet::default());
    let mut voters = Vec::new();
    for number in (0..).take(N) {
        voters.push(Voter::start(&shared, number, seed, knows).await);
    }
    let leader = voters[0].raft.clone();
    leader.initialize(&voters[0].setup.advertise).await.expect("a cluster of one");
    leader.set_leader_eligibility(true, true);
    wait_until("the first node leads", || leader.leader_term().is_some()).await;
    for voter in &voters[1..] {
        leader.add_learner(voter.id(), voter.raft.own_member(&voter.setup.advertise)).await.expect("a learner");
        leader.promote(voter.id(), BTreeSet::new()).await.expect("a voter");
    }
    leader.propose(CommandBody::ClusterVersion { epoch: 0, version: knows }).await.expect("a version");
    let is_ready = |voter: &Voter| voter.raft.term_and_indexes() == leader.term_and_indexes();
    wait_until("all nodes have applied the log", || voters.iter().all(is_ready)).await;
    voters.try_into().ok().expect("N voters")
}

/// Waits until a condition holds.
pub async fn wait_until(what: &str, holds: impl Fn() -> bool) {
    let held = async {
        while !holds() {
            tokio::time::sleep(POLL).await;
        }
    };
    tokio::time::timeout(PATIENCE, held).await.expect(what);
}

/// A clock that follows tokio's time, which began at this instant.
struct TokioClock(tokio::time::Instant);

impl ClockSource for TokioClock {
    fn now(&self) -> UnixTime {
        UnixTime(1_800_000_000_000_000_000).plus(self.0.elapsed())
    }

    fn boot(&self) -> Duration {
        Duration::from_secs(3600) + self.0.elapsed()
    }
}
