//! Probes take the steps that all requests of clients need: the keys and the mount table of this node, the connection on
//! which a standby forwards, and on the active node a read index, its keys and its mount table.
//!
//! A probe has no token, rate limit, audit entry or log entry, and does not wait behind forwarded requests. So it leaves
//! no trace, and load alone does not fail it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, timeout};

use crate::Node;
use holdfast_backend::logical::Error;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::sync::Mutex;
use holdfast_base::telemetry::LogThrottle;
use holdfast_raft::settings::Timing;
use holdfast_raft::transport::{CallError, MessageKind};
use holdfast_raft::types::Incarnation;

/// Longest time until a new leader is probed. It is also the pause between the probes of a node without proof.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(50);

const NO_ANSWER: &str = "no answer in time";

/// Returns the time between the starts of two probes. Probes overlap, so a slow one does not delay the next.
pub(super) fn interval(timing: Timing) -> Duration {
    timing.heartbeat * 4
}

/// Returns how long a success counts. It outlasts an election, during which standbys hold the requests of clients.
fn proof_lifetime(timing: Timing) -> Duration {
    timing.max_leaderless_time() + interval(timing)
}

/// Returns the time limit of a probe: as long as a client's request waits for an active node.
fn deadline(timing: Timing) -> Duration {
    timing.max_leaderless_time() * 2
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ProbeError {
    #[error("this node cannot read its data: {0}")]
    Local(String),
    #[error("this node knows no leader")]
    NoLeader,
    #[error("cannot reach the leader: {0}")]
    Unreachable(String),
    #[error("the leader serves no requests: {0}")]
    Refused(String),
}

/// The results of this node's probes.
#[derive(Default)]
pub(crate) struct Proof(Mutex<ProbeResults>);

#[derive(Default)]
struct ProbeResults {
    /// Boot time of the last success.
    succeeded_at: Option<Duration>,
    /// The last error since that success.
    error: Option<ProbeError>,
    /// The leader that gave the last answer, and the reason why it could not write then.
    write_obstacle: Option<(Incarnation, String)>,
}

/// Checks that a probe has succeeded recently.
pub(crate) fn require_proof(node: &Node) -> Result<(), ProbeError> {
    plant!("ready-without-proof" if node.raft.has_leader(), return Ok(()));
    let (now, is_active) = (node.runtime.clock.boot(), node.is_active());
    let results = node.proof.0.lock();
    if results.succeeded_at.is_some_and(|at| now.saturating_sub(at) <= proof_lifetime(node.raft.timing())) {
        return Ok(());
    }
    // The proof expires before the first probe that hangs has reached its deadline.
    let hanging = if is_active { ProbeError::Refused } else { ProbeError::Unreachable };
    Err(results.error.clone().unwrap_or_else(|| hanging(NO_ANSWER.into())))
}

/// Returns the reason why the leader could not write when it last answered a probe. Its reports say the same sooner,
/// but they do not reach a standby whose cluster port is blocked.
pub(super) fn write_obstacle(node: &Node) -> Option<String> {
    let (leader, reason) = node.proof.0.lock().write_obstacle.clone()?;
    (node.raft.leader() == Some(leader)).then_some(reason)
}

pub(crate) fn record_result(node: &Node, result: Result<(), ProbeError>) {
    let mut results = node.proof.0.lock();
    if result.is_ok() {
        results.succeeded_at = Some(node.runtime.clock.boot());
    }
    results.error = result.err();
}

pub(super) fn discard_proof(node: &Node) {
    *node.proof.0.lock() = ProbeResults { error: Some(ProbeError::NoLeader), ..ProbeResults::default() };
}

/// Counts an unseal as the first probe, so that a node is ready as soon as it is unsealed: it has just taken a read index
/// from the leader and read its keys. A sealed leader also gives read indexes, but serves no request.
pub(crate) fn record_unseal(node: &Node) {
    *node.proof.0.lock() = ProbeResults::default();
    record_result(node, if node.is_leader_sealed() { Err(ProbeError::Refused("it is sealed".into())) } else { Ok(()) });
}

/// Sends probes while this node is unsealed, until it stops.
pub(crate) async fn run(node: &Node) {
    let timing = node.raft.timing();
    let mut running = FuturesUnordered::new();
    let (mut probed_leader, mut due) = (None, Instant::now());
    let mut log = ProofLog::default();
    loop {
        let pause = tokio::time::sleep(RETRY_PAUSE);
        let record_results = async {
            while let Some((began, result)) = running.next().await {
                if Result::is_ok(&result) {
                    crate::relatives::record_service(node, began);
                }
                record_result(node, result);
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            () = record_results => {}
            () = pause => {}
        }
        crate::relatives::freeze::detect_freeze(node);
        if node.cached_secrets().is_none() || node.raft.fault().is_some() {
            running.clear();
            log.missing_since = None;
            continue;
        }
        let (leader, proof) = (node.raft.leader(), require_proof(node));
        // The first probe of a new leader fails if it is not active yet.
        let has_failed = proof.is_err() || node.proof.0.lock().error.is_some();
        let is_new_leader = std::mem::replace(&mut probed_leader, leader) != leader;
        if is_new_leader || Instant::now() >= due || has_failed && running.is_empty() {
            due = Instant::now() + interval(timing);
            running.push(async { (node.runtime.clock.boot(), probe(node).await) });
        }
        log.update(node, proof);
    }
}

async fn probe(node: &Node) -> Result<(), ProbeError> {
    if node.is_active() {
        return check_active_node(node).await.map_err(|error| match error {
            Error::Standby => ProbeError::Refused("it got no read index".into()),
            error @ Error::Unavailable(_) => ProbeError::Refused(error.to_string()),
            error => ProbeError::Local(error.to_string()),
        });
    }
    // The leader must get the probe even if this node's disk hangs: it would otherwise suspect its own port.
    let (local, remote) = join(within_deadline(node, read_mount_table(node)), ask_leader(node)).await;
    local.map_err(|error| ProbeError::Local(error.to_string())).and(remote)
}

async fn check_active_node(node: &Node) -> Result<(), Error> {
    let steps = async {
        node.require_unsealed_active().await?;
        read_mount_table(node).await
    };
    within_deadline(node, steps).await
}

async fn read_mount_table(node: &Node) -> Result<(), Error> {
    let unsealed = node.require_unsealed().await?;
    // A secondary routes no request, and its keys may not open the copied table.
    if node.hooks.serves_clients() {
        node.mounts.table_of(&unsealed, NamespaceId::ROOT).await?;
    }
    Ok(())
}

async fn within_deadline(node: &Node, steps: impl Future<Output = Result<(), Error>>) -> Result<(), Error> {
    timeout(deadline(node.raft.timing()), steps).await.unwrap_or_else(|_| Err(Error::Unavailable(NO_ANSWER.into())))
}

pub(crate) async fn ask_leader(node: &Node) -> Result<(), ProbeError> {
    let leader = node.leader_peer().ok_or(ProbeError::NoLeader)?;
    let call =
        node.raft.transport().call(leader.incarnation, MessageKind::Probe, Bytes::new(), deadline(node.raft.timing()));
    match call.await {
        Ok(reason) => {
            let obstacle = (!reason.is_empty()).then(|| (leader.incarnation, String::from_utf8_lossy(&reason).into()));
            node.proof.0.lock().write_obstacle = obstacle;
            Ok(())
        }
        Err(CallError::Remote(reason)) => Err(ProbeError::Refused(reason)),
        Err(CallError::NotSent(reason) | CallError::Unknown(reason)) => Err(ProbeError::Unreachable(reason)),
    }
}

/// Answers the probes of standbys. An answer is empty, or says why this node cannot write.
pub(crate) fn serve_probes(node: &Node) {
    let this = node.clone();
    node.raft.transport().register(
        MessageKind::Probe,
        Arc::new(move |peer, _| {
            let node = this.clone();
            super::reachability::record_probe(&node, peer.incarnation);
            Box::pin(async move {
                check_active_node(&node).await.map_err(|error| error.to_string())?;
                Ok(node.raft.write_obstacle().map(Bytes::from).unwrap_or_default())
            })
        }),
    );
}

/// Logs when the proof is missing, and when it is back.
#[derive(Default)]
struct ProofLog {
    missing_since: Option<Instant>,
    has_warned: bool,
    throttle: LogThrottle,
}

impl ProofLog {
    fn update(&mut self, node: &Node, proof: Result<(), ProbeError>) {
        let Err(error) = proof else {
            self.missing_since = None;
            if std::mem::take(&mut self.has_warned) {
                tracing::info!("the health probes succeed again");
            }
            return;
        };
        // A short gap is normal after an unseal or an election.
        if self.missing_since.get_or_insert_with(Instant::now).elapsed() < interval(node.raft.timing()) {
            return;
        }
        let leader_address = node.leader_peer().and_then(|leader| leader.address);
        let subject = format!("{:?} {leader_address:?}", std::mem::discriminant(&error));
        if self.throttle.allows(&node.runtime.clock, &subject) {
            self.has_warned = true;
            tracing::warn!(leader_address, %error, "the health probes fail: this node is not ready until one succeeds");
        }
    }
}
