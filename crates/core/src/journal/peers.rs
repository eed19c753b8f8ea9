//! The journal's messages between members. They need no leader and no keys.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::task::JoinHandle;

use super::event::Event;
use super::recorder::{READ_DEADLINE, millis};
use crate::Core;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::telemetry::LogThrottle;
use holdfast_base::telemetry::dependencies::Part;
use holdfast_raft::conditions::NodeCondition;
use holdfast_raft::transport::MessageKind;
use holdfast_raft::types::Incarnation;

/// An idle connection would send a ping after the same time.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

const PROBE_DEADLINE: Duration = Duration::from_secs(3);

/// Number of probes with a wrong clock after which the node reports it. All clocks may be corrected at once.
const WRONG_ROUNDS: u32 = 3;

/// A node whose clock is wrong by this much avoids leading, because its logs and certificate checks use that clock. A smaller
/// error only shifts the time of expiries.
const WRONG_SECONDS: u64 = 60;

/// Time for sending a whole journal, after the member has read it.
const TRANSFER_DEADLINE: Duration = Duration::from_secs(20);

pub(super) fn serve_cluster_port(core: &Core) {
    let (transport, recorder) = (core.raft.transport(), Arc::clone(&core.journal));
    transport.register(
        MessageKind::Clock,
        Arc::new(move |_, _| {
            Box::pin(std::future::ready(Ok(Bytes::copy_from_slice(&recorder.time_ms().to_be_bytes()))))
        }),
    );
    let core = core.clone();
    transport.register(
        MessageKind::Journal,
        Arc::new(move |_, _| {
            let core = core.clone();
            Box::pin(async move { Ok(export_own_journal(&core).await) })
        }),
    );
}

async fn export_own_journal(core: &Core) -> Bytes {
    core.journal.export(core.raft.disk(), core.raft.data_dir()).await
}

/// Returns the export of a member's journal. An empty `node_id` means this node.
pub(crate) async fn fetch_journal(core: &Core, node_id: &str) -> Result<Bytes> {
    if node_id.is_empty() || node_id == core.raft.identity().label() {
        return Ok(export_own_journal(core).await);
    }
    // An emptied node is a member twice until it has replaced its old incarnation.
    let members = core.raft.members();
    let member = members.iter().filter(|member| member.label == node_id).max_by_key(|member| member.last_heard);
    let member = member.ok_or_else(|| Error::field("node_id", "the cluster has no such member"))?.incarnation;
    if member == core.raft.identity().incarnation() {
        return Ok(export_own_journal(core).await);
    }
    let transport = core.raft.transport();
    let answer = transport.call(member, MessageKind::Journal, Bytes::new(), READ_DEADLINE + TRANSFER_DEADLINE);
    answer.await.map_err(|error| Error::Unavailable(format!("{node_id} did not send its journal: {error}")))
}

/// Measures the round trip to each connected member and the offset of its clock, until the node stops.
pub(super) async fn probe_members(core: Core) {
    let (throttle, mut wrong_rounds) = (LogThrottle::default(), 0_u32);
    loop {
        tokio::time::sleep(PROBE_INTERVAL).await;
        // A standby must have seen the time before a jump, or it would believe the jump when it takes over.
        core.lease_time();
        let seconds = core.access.time.error_ms() / 1000;
        wrong_rounds = if seconds == 0 { 0 } else { wrong_rounds.saturating_add(1) };
        let is_wrong = wrong_rounds >= WRONG_ROUNDS;
        if is_wrong {
            let verdict = NodeCondition::WrongClock.verdict();
            core.metrics.report_dependency_failure(Part::Clock, verdict.name, &verdict.summary);
            if throttle.allows(&core.runtime.clock, "") {
                tracing::error!(
                    seconds,
                    "most members have another time: correct this node's clock; expiry follows theirs"
                );
            }
        }
        core.raft.report_condition(NodeCondition::WrongClock, is_wrong && seconds.unsigned_abs() >= WRONG_SECONDS);
        start_probes(&core);
    }
}

/// Before a node that has just started deletes anything, it compares its clock with the others.
pub(crate) async fn confirm_clock(core: &Core) {
    if !core.access.time.is_confirmed() {
        futures_util::future::join_all(start_probes(core)).await;
    }
}

fn start_probes(core: &Core) -> Vec<JoinHandle<()>> {
    let (mut members, mut probes) = (core.raft.member_map(), Vec::new());
    // No probe would ever replace the times of removed members.
    if members.len() == 1 {
        core.access.time.forget_members();
    }
    for peer in core.raft.transport().peers() {
        if peer.connected
            && let Some(member) = members.remove(&peer.incarnation)
        {
            probes.push(tokio::spawn(probe(core.clone(), peer.incarnation, member.label)));
        }
    }
    members.remove(&core.raft.identity().incarnation());
    members.into_keys().for_each(|silent| record_time(core, silent, None));
    probes
}

async fn probe(core: Core, member: Incarnation, node_id: String) {
    let began = core.journal.uptime();
    let answer = core.raft.transport().call(member, MessageKind::Clock, Bytes::new(), PROBE_DEADLINE).await;
    let round_trip = core.journal.uptime().saturating_sub(began);
    // The sampler misses a connection that breaks and is replaced at once.
    if answer.is_err() {
        core.journal.record(Event::ProbeFailed { peer: node_id, waited_ms: millis(round_trip) });
        return record_time(&core, member, None);
    }
    let Some(time) = answer.ok().and_then(|bytes| <[u8; 8]>::try_from(&bytes[..]).ok()) else { return };
    let time_ms = i64::from_be_bytes(time).saturating_add_unsigned(millis(round_trip / 2));
    core.journal.observe_probe(node_id, round_trip, time_ms.saturating_sub(core.journal.time_ms()));
    // A process that was suspended meanwhile cannot tell the age of the answer.
    if round_trip < PROBE_DEADLINE {
        record_time(&core, member, Some(time_ms));
    }
}

fn record_time(core: &Core, member: Incarnation, time_ms: Option<i64>) {
    let members = Vec::from_iter(core.raft.member_map().into_keys());
    core.access.time.record_time((&members, core.raft.leader()), member, time_ms);
}
