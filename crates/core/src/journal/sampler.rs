//! Compares the node's state with the previous sample, and records the changes. It reads only memory, so it also runs
//! while the disk hangs. It logs the changes that no other module logs.

use std::collections::BTreeMap;
use std::time::Duration;

use super::dependencies::DependencyRecorder;
use super::event::{AuditDevice, Event, Member, Role, SLOT_MS};
use super::outcomes::ClientCounts;
use super::recorder::millis;
use crate::Core;
use holdfast_base::runtime::delay::wait_while_suspended;
use holdfast_node::seal::kms::RetryClass;
use holdfast_raft::MemberStatus;
use holdfast_raft::conditions::NodeCondition;

/// Time after which the states are recorded again, because the ring drops old records.
const REPEAT_MS: u64 = 3_600_000;

/// A connected member sends a message each second, so it is lost after this silence. A new member has as long to connect.
const SILENCE_MAX: Duration = Duration::from_millis(2500);

/// Time after a pause in which the node reads waiting messages. Until then, its peers and its disk only seem silent.
const RESUME_MS: u64 = 1000;

/// Shortest wait for the disk that is recorded, and shortest pause that is logged.
const STALL_MIN_MS: u64 = 1000;

const CLOCK_JUMP_MIN_MS: u64 = 500;

/// Samples until the node stops.
pub(super) async fn run(core: Core) {
    let (mut sampler, recorder) = (Sampler::default(), &core.journal);
    let (mut settled_ms, mut writes_now) = (0, false);
    ClientCounts::zeros().add_to_metrics(&core.metrics);
    loop {
        if let Some(pause) = recorder.sample_counters() {
            settled_ms = recorder.uptime_ms() + RESUME_MS;
            if pause >= STALL_MIN_MS {
                tracing::info!("this process did not run for {pause} ms; check CPU limits, swap and the hypervisor");
            }
        }
        recorder.take_unreported_counts().add_to_metrics(&core.metrics);
        let members = core.raft.members();
        sampler.sample_clock(&core);
        sampler.sample_states(&core, &members);
        sampler.sample_storage(&core);
        sampler.sample_kms(&core);
        if recorder.uptime_ms() >= settled_ms {
            sampler.sample_disk_wait(&core);
            sampler.sample_peers(&core, &members);
            sampler.sample_quorum(&core, &members);
            sampler.sample_sites(&core);
            sampler.dependencies.record_failures(&core, &members);
        }
        // Every second sample becomes the sign of life on disk.
        writes_now = !writes_now;
        if writes_now {
            recorder.write_signal.notify_one();
        }
        tokio::time::sleep(Duration::from_millis(SLOT_MS - recorder.uptime_ms() % SLOT_MS)).await;
        wait_while_suspended().await;
    }
}

/// The previous sample.
#[derive(Default)]
struct Sampler {
    states: Vec<Event>,
    repeat_at_ms: u64,
    has_had_audit: bool,
    /// The wall clock minus the uptime.
    clock_base_ms: Option<i64>,
    is_disk_slow: bool,
    is_disk_full: bool,
    has_storage_failed: bool,
    is_outdated: bool,
    has_lost_site: bool,
    is_quorum_lost: bool,
    kms_failures: BTreeMap<String, RetryClass>,
    peers: BTreeMap<String, PeerSample>,
    dependencies: DependencyRecorder,
}

struct PeerSample {
    /// The uptime at which the peer became a member.
    known_since: Duration,
    is_lost: bool,
    /// The flags of the last [`Event::PeerHealth`].
    health: [bool; 4],
}

impl Sampler {
    fn sample_clock(&mut self, core: &Core) {
        let (before, time, after) = (core.journal.uptime_ms(), core.journal.time_ms(), core.journal.uptime_ms());
        // A pause between the readings would look like a jump.
        if after > before + 1 {
            return;
        }
        let base = time.saturating_sub_unsigned(before);
        let by_ms = base - self.clock_base_ms.replace(base).unwrap_or(base);
        if by_ms.unsigned_abs() >= CLOCK_JUMP_MIN_MS {
            tracing::info!("the system clock has jumped by {by_ms} ms");
            core.journal.record(Event::ClockJumped { by_ms });
        }
    }

    fn sample_states(&mut self, core: &Core, members: &[MemberStatus]) {
        let raft = &core.raft;
        let role = match raft.leader_term() {
            Some(term) if core.node.is_active_in(term) => Role::Active,
            Some(_) => Role::Leader,
            None => Role::Standby,
        };
        // A cluster that has stopped for another one still has a leader, but its data gets no newer.
        let leader = members.iter().find(|member| member.leader && raft.has_leader() && !core.node.is_self_removed());
        let describe = |member: &MemberStatus| Member {
            node_id: member.label.clone(),
            incarnation: member.incarnation,
            address: member.address.clone(),
            voter: member.voter,
        };
        let cluster_id = raft.identity().cluster().map(|cluster| cluster.id).unwrap_or_default();
        let mut states = vec![
            Event::Members { cluster_id, members: members.iter().map(describe).collect() },
            Event::Seal { sealed: core.node.cached_secrets().is_none() },
            Event::Role { role, term: raft.term_and_indexes().0, leader: leader.map(|member| member.label.clone()) },
            Event::Epoch { epoch: raft.state().epoch() },
        ];
        let devices = core.auditing.broker.map_devices(|definition, is_healthy| AuditDevice {
            name: definition.path.clone(),
            kind: definition.kind.clone(),
            failing: !is_healthy,
        });
        self.has_had_audit |= !devices.is_empty();
        if self.has_had_audit {
            states.push(Event::AuditDevices { devices });
        }
        let certificates = core.journal.answers.certificates.lock().clone();
        states.extend(certificates.into_iter().map(|(listener, expires)| Event::Certificate { listener, expires }));
        if core.journal.uptime_ms() >= self.repeat_at_ms {
            self.repeat_at_ms = core.journal.uptime_ms() + REPEAT_MS;
            self.states.clear();
        }
        for state in states.iter().filter(|state| !self.states.contains(state)) {
            core.journal.record(state.clone());
        }
        self.states = states;
    }

    fn sample_storage(&mut self, core: &Core) {
        let full = core.raft.transport().conditions().contains(NodeCondition::DiskFull);
        if update(&mut self.is_disk_full, full) {
            core.journal.record(Event::DiskSpace { full, free_bytes: core.raft.free_space() });
        }
        if !self.has_storage_failed && core.raft.fault().is_some() {
            self.has_storage_failed = true;
            core.journal.record(if core.raft.divergence_reason().is_some() {
                Event::Diverged
            } else {
                Event::StorageFailed
            });
        }
        if update(&mut self.is_outdated, core.raft.identity().is_known_outdated()) {
            core.journal.record(Event::OutdatedDirectory);
        }
    }

    fn sample_sites(&mut self, core: &Core) {
        let is_lost = core.replication.has_lost_other_site();
        if update(&mut self.has_lost_site, is_lost) {
            core.journal.record(Event::SiteContact { is_lost });
        }
    }

    fn sample_disk_wait(&mut self, core: &Core) {
        let waited_ms = core.journal.disk_wait_ms().max(millis(core.raft.current_io_duration()));
        if !update(&mut self.is_disk_slow, waited_ms >= STALL_MIN_MS) {
            return;
        }
        if self.is_disk_slow {
            tracing::info!("the data disk has not answered for {waited_ms} ms; writes on this node wait for it");
            core.journal.record(Event::DiskSlow { waited_ms });
        } else {
            tracing::info!("the data disk answers again");
            core.journal.record(Event::DiskResponsive);
        }
    }

    fn sample_kms(&mut self, core: &Core) {
        let failures = core.node.seals.failing_seals();
        for (seal, remedy) in &failures {
            if self.kms_failures.remove(seal) != Some(*remedy) {
                core.journal.record(Event::KmsFailed { seal: seal.clone(), remedy: remedy.name().into() });
            }
        }
        for seal in std::mem::replace(&mut self.kms_failures, failures).into_keys() {
            core.journal.record(Event::KmsRecovered { seal });
        }
    }

    fn sample_peers(&mut self, core: &Core, members: &[MemberStatus]) {
        let (statuses, now) = (core.raft.transport().peers(), core.journal.uptime());
        // An emptied node is a member twice until it has replaced its old incarnation.
        let mut newest = BTreeMap::<&str, &MemberStatus>::new();
        for member in members {
            let known = newest.entry(&member.label).or_insert(member);
            if member.last_heard > known.last_heard {
                *known = member;
            }
        }
        newest.remove(core.raft.identity().label().as_str());
        self.peers.retain(|name, _| newest.contains_key(name.as_str()));
        for (name, member) in newest {
            let Some(status) = statuses.iter().find(|status| status.incarnation == member.incarnation) else {
                continue;
            };
            let first = PeerSample { known_since: now, is_lost: false, health: [false; 4] };
            let sample = self.peers.entry(name.to_string()).or_insert(first);
            let is_lost = match status.last_heard {
                Some(silence) => !status.connected || silence > SILENCE_MAX,
                None => now > sample.known_since + SILENCE_MAX,
            };
            match (update(&mut sample.is_lost, is_lost), is_lost) {
                (true, true) => {
                    tracing::info!("lost contact with the member {name}, will reconnect");
                    core.journal
                        .record(Event::PeerLost { peer: name.into(), silent_ms: status.last_heard.map(millis) });
                }
                (true, false) => {
                    tracing::info!("the member {name} answers again");
                    core.journal.record(Event::PeerFound { peer: name.into() });
                }
                (false, _) => {}
            }
            let health =
                [NodeCondition::Sealed, NodeCondition::NoAudit, NodeCondition::Faulted, NodeCondition::DiskFull]
                    .map(|condition| status.has(condition));
            if status.conditions.is_some() && update(&mut sample.health, health) {
                let [sealed, audit_failed, storage_failed, disk_full] = health;
                let peer = name.to_string();
                core.journal.record(Event::PeerHealth { peer, sealed, audit_failed, storage_failed, disk_full });
            }
        }
    }

    fn sample_quorum(&mut self, core: &Core, members: &[MemberStatus]) {
        let voters = members.iter().filter(|member| member.voter).map(|member| &member.label);
        let missing: Vec<String> =
            voters.clone().filter(|name| self.peers.get(*name).is_some_and(|peer| peer.is_lost)).cloned().collect();
        let is_lost = !missing.is_empty() && missing.len() * 2 >= voters.count() && !core.raft.has_leader();
        // The members of a cluster disconnect a node that they have removed.
        if core.node.is_self_removed() || !update(&mut self.is_quorum_lost, is_lost) {
            return;
        }
        if is_lost {
            let names = missing.join(", ");
            tracing::warn!("the quorum is lost: no answer from {names}; requests fail until a majority is connected");
            core.journal.record(Event::QuorumLost { missing });
        } else {
            tracing::info!("the quorum is restored");
            core.journal.record(Event::QuorumRestored);
        }
    }
}

/// Stores a value, and returns whether it has changed.
fn update<T: Copy + PartialEq>(stored: &mut T, value: T) -> bool {
    std::mem::replace(stored, value) != value
}
