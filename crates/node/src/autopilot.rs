//! Autopilot: the active node checks the health of the members, and can remove dead ones.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Node;
use crate::health::reachability::link_fault;
use crate::state::UnsealedKeys;
use crate::state::settings;
use holdfast_backend::logical::Result;
use holdfast_base::records::codec::Record;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::UnixTime;
use holdfast_base::sync::Mutex;
use holdfast_base::telemetry::Metric;
use holdfast_raft::MemberStatus;
use holdfast_raft::conditions::NodeCondition;
use holdfast_raft::transport::PeerStatus;
use holdfast_raft::types::Incarnation;

/// Settings of autopilot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Config {
    /// Whether dead members are removed.
    pub cleanup_dead_servers: bool,
    /// Silence after which a member counts as dead.
    pub dead_server_last_contact_threshold: Duration,
    /// Silence after which a member counts as unhealthy.
    pub last_contact_threshold: Duration,
    /// A member that lacks more log entries than this is unhealthy.
    pub max_trailing_logs: u64,
    /// Autopilot never removes voters below this number.
    pub min_quorum: u64,
    /// Time that a new node must be healthy before it becomes a voter.
    pub server_stabilization_time: Duration,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            cleanup_dead_servers: false,
            dead_server_last_contact_threshold: Duration::from_secs(24 * 3600),
            last_contact_threshold: Duration::from_secs(10),
            max_trailing_logs: 1000,
            min_quorum: 0,
            server_stabilization_time: Duration::from_secs(10),
        }
    }
}

impl Record for Config {
    const NAME: &'static str = "setting";
}

/// Health of a member, as seen by the active node.
pub struct MemberHealth {
    pub member: MemberStatus,
    /// Time since its last message.
    pub silence: Duration,
    /// Number of log entries that it lacks; `None` if it has not reported its position yet.
    pub lag: Option<u64>,
    /// Whether it is connected and sealed.
    pub sealed: bool,
    /// Reason why it cannot serve, according to its last report or its connections.
    pub unfit: Option<&'static str>,
    /// Whether it follows the log and can serve.
    pub healthy: bool,
    /// Time of the last change of `healthy`.
    pub since: UnixTime,
}

/// Minimum time without a stored entry after which a member that lacks some is unhealthy.
const STUCK_TIME: Duration = Duration::from_secs(10);

/// Earlier observations of the members by the active node.
#[derive(Default)]
pub(crate) struct HealthHistory(Mutex<TermObservations>);

#[derive(Default)]
struct TermObservations {
    term: u64,
    /// Time of the first observation in this term (boot time).
    began: Duration,
    /// Time of the last search for dead members (boot time).
    reconciled: Duration,
    members: BTreeMap<Incarnation, MemberObservation>,
}

#[derive(Clone, Copy)]
struct MemberObservation {
    healthy: bool,
    since: UnixTime,
    /// Boot time since which the member follows the log. A sealed member does so too, and may become a voter.
    follows_since: Option<Duration>,
    /// The member's last entry, and the boot time since which it has lacked the next one.
    position: (u64, Duration),
}

impl Node {
    /// Returns the health of all members, observed in the term in which this node is active. If a member has never sent a
    /// message to this process, its silence counts from the first observation. Without a term, the node is not active: it
    /// does not know how many log entries the others lack, and a member without a connection counts as lost.
    pub fn check_members(&self, config: &Config, active_in: Option<u64>) -> Vec<MemberHealth> {
        let (own, now, boot) =
            (self.raft.identity().incarnation(), self.runtime.clock.now(), self.runtime.clock.boot());
        let peers = self.raft.transport().peers();
        let (members, (_, last_index, _)) = (self.raft.members(), self.raft.term_and_indexes());
        let mut watched = self.members.health_history.0.lock();
        let term = active_in.unwrap_or(0);
        if watched.term != term {
            *watched = TermObservations { term, began: boot, reconciled: Duration::ZERO, members: BTreeMap::new() };
        }
        watched.members.retain(|id, _| members.iter().any(|member| member.incarnation == *id));
        let unheard = if active_in.is_some() { boot.saturating_sub(watched.began) } else { boot };
        let looked = members.into_iter().map(|member| {
            let id = member.incarnation;
            let peer = peers.iter().find(|peer| peer.incarnation == id);
            let heard = peer.and_then(|peer| peer.last_heard);
            let silence = if id == own { Duration::ZERO } else { heard.unwrap_or(unheard) };
            let lag = if id == own { Some(0) } else { self.raft.lag(id) };
            let is_near = match active_in {
                Some(_) => lag.is_some_and(|lag| lag <= config.max_trailing_logs),
                None => id == own || peer.is_some_and(|peer| peer.connected),
            };
            let follows = silence <= config.last_contact_threshold && is_near;
            // A fault of the link says the same as `Unreachable`, and names the address.
            let condition = self.raft.member_conditions(id).iter().find(|it| *it != NodeCondition::Unreachable);
            let unfit = condition
                .map(|condition| condition.verdict().summary)
                .or_else(|| link_fault(self, id).map(|fault| fault.summary()));
            let index = last_index.saturating_sub(lag.unwrap_or(0));
            let position = watched.members.get(&id).map(|seen| seen.position);
            let position =
                position.filter(|(before, _)| *before == index && index < last_index).unwrap_or((index, boot));
            // A node with a hanging disk still answers, and lacks few entries in a quiet cluster.
            let is_stuck = follows && boot.saturating_sub(position.1) > config.last_contact_threshold.max(STUCK_TIME);
            let unfit = unfit.or(is_stuck.then_some(NodeCondition::DiskStuck.verdict().summary));
            let healthy = follows && unfit.is_none();
            let first = MemberObservation { healthy, since: now, follows_since: None, position };
            let seen = watched.members.entry(id).or_insert(first);
            seen.position = position;
            if seen.healthy != healthy {
                (seen.healthy, seen.since) = (healthy, now);
            }
            seen.follows_since = follows.then(|| seen.follows_since.unwrap_or(boot));
            let sealed = peer.is_some_and(PeerStatus::is_sealed);
            MemberHealth { member, silence, lag, sealed, unfit, healthy, since: seen.since }
        });
        looked.collect()
    }

    /// Returns the reason why a member cannot serve. For a fault of its connections, the reason names the address.
    pub fn explain_unfitness(&self, server: &MemberHealth) -> Option<String> {
        let summary = server.unfit?;
        Some(link_fault(self, server.member.incarnation).map_or_else(|| summary.into(), |fault| fault.to_string()))
    }

    /// Background job: removes a dead member, if autopilot is configured to. Returns whether it did.
    pub async fn remove_dead_member(&self, unsealed: &UnsealedKeys, term: u64) -> Result<bool> {
        let config = autopilot_config(self, unsealed).await?;
        let servers = self.check_members(&config, Some(term));
        update_member_gauges(self, &servers);
        if !is_time_to_reconcile(self) {
            return Ok(false);
        }
        let Some(dead) = next_to_remove(&config, &servers) else { return Ok(false) };
        // If all machines were suspended together, all members have been silent for long, but none is dead.
        if self.raft.transport().peer(dead.member.incarnation).is_some_and(|peer| peer.connected) {
            return Ok(false);
        }
        // As in a removal by an operator, a majority of the others must answer.
        if !self.raft.has_quorum_without(dead.member.incarnation) {
            return Ok(false);
        }
        tracing::warn!(self = dead.member.label, silent_for = ?dead.silence, "autopilot: removing a dead member");
        self.remove_incarnation(unsealed, &dead.member).await?;
        Ok(true)
    }
}

/// Returns whether a new node has followed the log for the configured time. At the beginning of a term this is not
/// known yet, and counts as true, so that a new cluster gets all its voters soon.
pub(crate) fn is_stable(node: &Node, config: &Config, id: Incarnation) -> bool {
    let watched = node.members.health_history.0.lock();
    let wanted = config.server_stabilization_time;
    let now = node.runtime.clock.boot();
    if now.saturating_sub(watched.began) <= wanted + wanted / 10 {
        return true;
    }
    let seen = watched.members.get(&id);
    seen.and_then(|seen| seen.follows_since).is_some_and(|since| now.saturating_sub(since) >= wanted)
}

fn is_time_to_reconcile(node: &Node) -> bool {
    let now = node.runtime.clock.boot();
    let mut watched = node.members.health_history.0.lock();
    let is_time = now.saturating_sub(watched.reconciled) >= node.settings.reconcile_interval;
    if is_time {
        watched.reconciled = now;
    }
    is_time
}

/// Returns the member to remove next, if any. At least `min_quorum` voters must remain.
fn next_to_remove<'a>(config: &Config, servers: &'a [MemberHealth]) -> Option<&'a MemberHealth> {
    if !config.cleanup_dead_servers {
        return None;
    }
    let is_dead = |server: &&MemberHealth| server.silence > config.dead_server_last_contact_threshold;
    let voters = servers.iter().filter(|server| server.member.voter).count() as u64;
    let may_go = |server: &&MemberHealth| !server.member.voter || voters > config.min_quorum.max(1);
    servers.iter().filter(is_dead).filter(may_go).max_by_key(|server| server.silence)
}

/// Returns the number of healthy voters beyond a majority. Sealed voters still vote, but do not count here, because
/// they cannot take over.
pub fn failure_tolerance(servers: &[MemberHealth]) -> usize {
    let voters = servers.iter().filter(|server| server.member.voter);
    let (healthy, all) = (voters.clone().filter(|server| server.healthy).count(), voters.count());
    healthy.saturating_sub(all / 2 + 1)
}

/// Name of the setting.
pub const NAME: &str = holdfast_base::records::schema::AUTOPILOT;

/// Returns the settings of autopilot.
pub(crate) async fn autopilot_config(node: &Node, unsealed: &UnsealedKeys) -> Result<Config> {
    Ok(settings::get(&mut node.state.begin_in(unsealed, NamespaceId::ROOT), NAME).await?.unwrap_or_default())
}

/// Updates the metrics about the health of the members.
pub(crate) fn update_member_gauges(node: &Node, servers: &[MemberHealth]) {
    node.metrics.set_flag(Metric::AutopilotHealthy, servers.iter().all(|server| server.healthy));
    node.metrics.set(Metric::AutopilotTolerance, failure_tolerance(servers) as f64);
    let each = servers.iter().map(|server| (vec![server.member.label.clone()], f64::from(u8::from(server.healthy))));
    node.metrics.replace_series(Metric::AutopilotNodeHealthy, each);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(label: &str, voter: bool, silent_hours: u64) -> MemberHealth {
        let member = MemberStatus {
            incarnation: label.len() as u64,
            label: label.into(),
            address: String::new(),
            public_key: [0; 32],
            leader: false,
            voter,
            last_heard: None,
        };
        let silence = Duration::from_secs(silent_hours * 3600);
        MemberHealth {
            member,
            silence,
            lag: Some(0),
            sealed: false,
            unfit: None,
            healthy: silent_hours == 0,
            since: UnixTime(0),
        }
    }

    #[test]
    fn dead_members_are_removed_down_to_the_minimum() {
        let config = Config { cleanup_dead_servers: true, min_quorum: 3, ..Config::default() };
        let removed = |config: &Config, servers: &[MemberHealth]| {
            next_to_remove(config, servers).map(|server| server.member.label.clone()).unwrap_or_default()
        };
        let all = [("a", 0), ("b", 0), ("c", 0), ("d", 30), ("e", 40)];
        let mut servers: Vec<MemberHealth> = all.into_iter().map(|(label, hours)| server(label, true, hours)).collect();
        assert_eq!(failure_tolerance(&servers), 0);
        assert_eq!(removed(&Config::default(), &servers), "", "off by default");
        assert_eq!(removed(&config, &servers), "e");
        servers.pop();
        assert_eq!(removed(&config, &servers), "d");
        servers.pop();
        assert_eq!(failure_tolerance(&servers), 1);
        servers[2] = server("c", true, 50);
        assert_eq!(removed(&config, &servers), "", "three voters must remain");
        servers.push(server("learner", false, 25));
        assert_eq!(removed(&config, &servers), "learner");
        servers[3] = server("learner", false, 23);
        assert_eq!(removed(&config, &servers), "", "not dead yet");
    }

    #[test]
    fn a_sealed_member_is_not_dead() {
        let config = Config { cleanup_dead_servers: true, min_quorum: 3, ..Config::default() };
        let mut servers = ["a", "b", "c", "d", "e"].map(|label| server(label, true, 0));
        servers[4] = MemberHealth { sealed: true, unfit: Some("it is sealed"), healthy: false, ..server("e", true, 0) };
        assert_eq!(failure_tolerance(&servers), 1);
        assert!(next_to_remove(&config, &servers).is_none());
    }
}
