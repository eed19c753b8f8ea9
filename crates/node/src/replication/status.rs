//! The status of replication, and its metrics.
//!
//! The lag of a secondary is the time since it last had every write that the primary had acknowledged. So it also grows
//! while the primary does not answer, which is what a failover would lose. It does not depend on the primary's clock.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::promotion::DemotionResult;
use super::records::{self, PeerCluster, Primary};
use super::role::{PrimaryContact, PrimaryLink, ReignReport, RoleInputs, SecondaryFaults};
use super::{Replication, lock, messages, modes};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::telemetry::Metric;
use holdfast_raft::sites::{HashedPosition, Mode};
use holdfast_raft::state::Site;
use holdfast_raft::transport::MessageKind;

/// Allowance for the difference between the clocks of two members. Without it, a lag could look shorter than it is.
const CLOCK_MARGIN: Duration = Duration::from_secs(1);

/// Difference between the clocks of two sites from which on operators are warned, in milliseconds.
const CLOCK_SKEW_MAX_MS: u64 = 30_000;

/// Stands in a copy for the time up to which it has all writes, if no such time is known.
pub(super) const NEVER_CURRENT: UnixTime = UnixTime(0);

/// Time that a node waits for another member's view.
pub(super) const MEMBER_WAIT: Duration = Duration::from_millis(500);

/// How often a node checks whether its secondaries have caught up, before it gives up.
const CURRENT_CHECKS: usize = 6;

/// A secondary that has asked within this time counts as connected.
const CONNECTED: Duration = Duration::from_secs(5);

/// Time between two checks whether a secondary has shares.
const SHARES_CHECK: Duration = Duration::from_secs(5);

/// The present work of a secondary's leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum PullPhase {
    #[default]
    Connecting,
    Failing,
    Comparing,
    Fetching,
    Streaming,
}

/// The progress of a secondary's leader.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct PullProgress {
    phase: PullPhase,
    /// The node of the primary that answered last, and the time of that answer.
    heard: Option<(String, UnixTime)>,
    streams_since: Option<UnixTime>,
    error: String,
    /// The index of the primary's head in the last answer.
    pub head: Option<u64>,
    /// The copy has every write that was acknowledged before this boot time.
    current: Option<Duration>,
    /// Number of records that the present copy has compared, and of all.
    pub keys: (u64, u64),
    /// Other members get this as a part of [`ViewExtension`], since this struct cannot grow in a message.
    #[serde(skip)]
    pub reception: ConnectionState,
}

/// The state of the line to the primary, for the decision about a promotion.
#[derive(Clone, Debug, Default)]
pub(super) struct ConnectionState {
    /// Whether the node at the other end has a quorum or has sent steps. Otherwise its signs of life do not count.
    pub has_source: bool,
    /// Boot time of the last sign of life.
    pub last_contact_at: Option<Duration>,
    pub is_refused: bool,
    reign_report: Option<ReignReport>,
    /// The primary's clock minus this node's, in milliseconds.
    pub clock_skew_ms: Option<i64>,
}

impl ConnectionState {
    pub fn record_contact(&mut self, at: Duration) {
        self.last_contact_at = self.last_contact_at.max(self.has_source.then_some(at));
    }

    pub fn record_report(&mut self, news: ReignReport) {
        self.reign_report = self.reign_report.max(Some(news));
    }
}

impl PullProgress {
    pub fn record_contact(&mut self, address: &str, phase: PullPhase, now: UnixTime) {
        self.streams_since = (phase == PullPhase::Streaming).then(|| self.streams_since.unwrap_or(now));
        (self.phase, self.heard) = (phase, Some((address.to_string(), now)));
        self.error.clear();
    }

    pub fn advance_synced_time(&mut self, current: Option<Duration>) {
        self.current = self.current.max(current);
    }

    pub fn record_failure(&mut self, error: &Error) {
        (self.phase, self.streams_since, self.error) = (PullPhase::Failing, None, error.to_string());
    }

    fn is_connected(&self) -> bool {
        !matches!(self.phase, PullPhase::Connecting | PullPhase::Failing)
    }

    fn lag_entries(&self, site: &Site) -> Option<u64> {
        Some(self.head?.saturating_sub(site.standing.position()?.index))
    }
}

/// One member's view of the other sites.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct MemberView {
    leads: bool,
    is_active: bool,
    progress: PullProgress,
    lag: Option<Duration>,
    /// The time since the last request of each secondary, by cluster id.
    silences: Vec<(String, Duration)>,
    report: ViewExtension,
}

/// The part of [`MemberView`] that a promotion depends on.
#[derive(Default, Serialize, Deserialize)]
struct ViewExtension {
    contact: PrimaryContact,
    lacks_space: bool,
    clock_skew_ms: Option<i64>,
    /// The position and the content that each secondary has committed, by cluster id.
    reached: Vec<(String, HashedPosition)>,
}

impl MemberView {
    /// Returns a sentence about the writes that a promotion loses now.
    pub(super) fn describe_possible_loss(&self, site: &Site) -> String {
        let time =
            self.lag.map_or("an unknown time".into(), |lag| format!("the last {:.1} seconds", lag.as_secs_f64()));
        let entries = self.progress.lag_entries(site).unwrap_or(0);
        format!(
            "Writes that it acknowledged in {time} may be missing here; {entries} of its log entries are known to be \
             missing."
        )
    }

    pub(super) fn clock_warning(&self) -> Option<String> {
        clock_warning(self.report.clock_skew_ms?)
    }
}

/// Returns a warning if the primary's clock is too far ahead of this site's, or behind it.
pub(super) fn clock_warning(skew_ms: i64) -> Option<String> {
    let (seconds, direction) = (skew_ms.unsigned_abs() / 1000, if skew_ms < 0 { "ahead of" } else { "behind" });
    (skew_ms.unsigned_abs() > CLOCK_SKEW_MAX_MS).then(|| {
        format!(
            "The clock of this site is {seconds} seconds {direction} that of the site which it copies. Tokens and \
             leases expire by the clock of the site that serves: correct the clocks."
        )
    })
}

impl DemotionResult {
    /// Returns how far the secondaries of a demoted site have come, by the views of its members.
    pub(super) fn from_views(site: &Site, members: &[MemberView]) -> DemotionResult {
        let (head, mut has_secondary, mut lagging) = (site.head(), false, Vec::new());
        for (name, peer) in records::secondaries(site).filter_map(|(name, known)| Some((name, known.peer?))) {
            has_secondary = true;
            let mut reached = members.iter().flat_map(|seen| &seen.report.reached);
            let has_all = reached.any(|(cluster_id, mark)| *cluster_id == peer.cluster_id && Some(*mark) == head);
            plant!("switch-does-not-wait", continue);
            if !has_all {
                lagging.push(name);
            }
        }
        let last_wal = head.map_or(0, |head| head.position.index);
        let has_former = records::former_primary(site).is_some();
        DemotionResult { last_wal, is_in_step: has_secondary && lagging.is_empty(), lagging, has_former }
    }
}

impl Replication {
    pub(super) fn own_view(&self) -> MemberView {
        let (now, progress) = (self.runtime.clock.boot(), lock(&self.progress).clone());
        // A new leader knows only the time in the last command, by the clock of the leader before it.
        let stored = || {
            let current_at = self.site().standing.followed?.current_at.filter(|at| *at != NEVER_CURRENT)?;
            Some(self.runtime.clock.now().since(current_at) + CLOCK_MARGIN)
        };
        let lag = progress.current.map(|at| now.saturating_sub(at)).or_else(stored);
        let (leads, is_active) = (self.raft.leader_term().is_some(), self.node.is_active());
        let ConnectionState { last_contact_at: heard_at, is_refused, reign_report: news, clock_skew_ms, .. } =
            progress.reception;
        let contact = PrimaryContact { silence: now.saturating_sub(heard_at.unwrap_or(now)), is_refused, news };
        let lacks_space = self.raft.can_write().is_err();
        let report = ViewExtension { contact, lacks_space, clock_skew_ms, reached: self.serving.reached_positions() };
        MemberView { leads, is_active, progress, lag, silences: self.serving.idle_times(now), report }
    }

    /// Converts a boot time of this process to the wall clock.
    pub(super) fn wall_time(&self, at: Duration) -> UnixTime {
        let ago = self.runtime.clock.boot().saturating_sub(at);
        UnixTime(self.runtime.clock.now().0.saturating_sub(i64::try_from(ago.as_nanos()).unwrap_or(i64::MAX)))
    }

    /// Collects the facts about this site's role. `can_audit` says whether this node's audit devices work.
    pub(super) fn role_inputs<'a>(
        &self,
        site: &'a Site,
        leader: &MemberView,
        can_audit: bool,
    ) -> Result<RoleInputs<'a>> {
        let (primary, version) = (records::last_primary(site)?, self.raft.cluster_version());
        let link = match &primary {
            None => PrimaryLink::None,
            Some(primary) if primary.is_forgotten() => PrimaryLink::Forgotten,
            Some(_) => PrimaryLink::Known,
        };
        let faults = SecondaryFaults {
            lacks_version: primary.map(|primary| (primary.version, version)).filter(|(needed, own)| needed > own),
            lacks_leader: !leader.leads,
            is_sealed: !leader.is_active,
            lacks_space: leader.report.lacks_space,
            lacks_audit: !can_audit,
            has_retired_shares: records::pending_shares(site).is_some(),
            lacks_shares: self.lacked_shares.load(Ordering::Relaxed),
        };
        let contact = PrimaryContact {
            news: leader.report.contact.news.max(records::reign_report(site)),
            ..leader.report.contact
        };
        let has_former = records::former_primary(site).is_some();
        Ok(RoleInputs { link, has_former, contact, faults, ..RoleInputs::new(&site.standing, self.later_reign(site)) })
    }

    /// Returns the data of `sys/replication/dr/status`. `can_audit` says whether this node's audit devices work.
    pub async fn status(&self, can_audit: bool) -> Result<Value> {
        if self.raft.state().mode() == Mode::Disabled {
            return Ok(json!({ "mode": "disabled" }));
        }
        self.lacks_shares().await;
        let (members, site) = (self.member_views().await, self.site());
        let standing = &site.standing;
        let diverged = standing.followed.is_some_and(|followed| followed.diverged);
        let leader = members.iter().find(|seen| seen.leads).unwrap_or(&members[0]);
        let facts = self.role_inputs(&site, leader, can_audit)?;
        let mut status = match standing.mode {
            Mode::Secondary => secondary_status(&site, leader, &facts)?,
            _ => self.primary_status(&site, &members)?,
        };
        let common = json!({
            "mode": standing.mode.name(),
            "cluster_id": standing.set,
            "role": facts.role().name(),
            "reign": facts.latest_reign(),
            "merkle_root": site.content.to_string(),
            "diverged": diverged,
            "corrupted_merkle_tree": diverged,
            "last_corruption_check_epoch": "-62135596800",
            "last_reindex_epoch": "0",
        });
        for (name, value) in common.as_object().into_iter().flatten() {
            status[name] = value.clone();
        }
        if let Some(head) = site.head() {
            (status["last_wal"], status["last_dr_wal"]) = (json!(head.position.index), json!(head.position.index));
        }
        if standing.mode == Mode::Secondary && standing.source.is_some() {
            let DemotionResult { is_in_step, lagging, .. } = DemotionResult::from_views(&site, &members);
            (status["secondaries_in_step"], status["lagging_secondaries"]) = (json!(is_in_step), json!(lagging));
        }
        Ok(status)
    }

    /// Returns whether this site has neither unseal shares nor recovery shares. If the disk fails, the last result holds.
    pub async fn lacks_shares(&self) -> bool {
        if let Ok(Some(config)) = self.node.seal_config().await {
            self.lacked_shares.store(config.threshold == 0, Ordering::Relaxed);
        }
        self.lacked_shares.load(Ordering::Relaxed)
    }

    pub(super) async fn watch_shares(&self) {
        while self.is_secondary() {
            self.lacks_shares().await;
            tokio::time::sleep(SHARES_CHECK).await;
        }
    }

    /// Reports each secondary at its primary. A secondary that has lost its disks reports nothing itself.
    pub(super) fn update_secondary_gauges(&self, silent: &[PeerCluster]) {
        self.has_silent_secondary.store(!silent.is_empty(), Ordering::Relaxed);
        let site = self.site();
        let series = records::secondaries(&site).filter_map(|(name, known)| {
            let peer = known.peer?;
            let is_connected = silent.iter().all(|other| other.cluster_id != peer.cluster_id);
            Some((vec![name], f64::from(u8::from(is_connected))))
        });
        self.metrics.replace_series(Metric::ReplicationSecondaryConnected, series);
    }

    /// Returns what this node has seen, and then what the members that know more have seen.
    pub(super) async fn member_views(&self) -> Vec<MemberView> {
        let (transport, leader) = (self.raft.transport(), self.raft.leader());
        let is_source = self.site().standing.source.is_some();
        let mut asking = Vec::new();
        for peer in transport.peers() {
            if peer.connected && (is_source || Some(peer.incarnation) == leader) {
                asking.push(transport.call(peer.incarnation, MessageKind::Sites, Bytes::new(), MEMBER_WAIT));
            }
        }
        let others = join_all(asking).await.into_iter().filter_map(|answer| messages::decode(&answer.ok()?).ok());
        std::iter::once(self.own_view()).chain(others).collect()
    }

    /// Returns whether each secondary has all that this node had applied before the call. Waits for that only briefly.
    pub async fn are_secondaries_current(&self) -> bool {
        let site = self.site();
        let mut lagging: Vec<PeerCluster> = records::secondary_peers(&site).collect();
        let Some(head) = site.head().map(|head| head.position).filter(|_| !lagging.is_empty()) else { return true };
        for _ in 0..CURRENT_CHECKS {
            for member in self.member_views().await {
                for (cluster_id, HashedPosition { position, .. }) in member.report.reached {
                    if position.reign == head.reign && position.index >= head.index {
                        lagging.retain(|peer| peer.cluster_id != cluster_id);
                    }
                }
            }
            if lagging.is_empty() {
                return true;
            }
            tokio::time::sleep(super::LOOK).await;
        }
        false
    }

    /// Returns the secondaries that have asked no member within this time.
    pub(super) async fn silent_secondaries(&self, time: Duration) -> Vec<PeerCluster> {
        let mut peers: Vec<PeerCluster> = records::secondary_peers(&self.site()).collect();
        if !peers.is_empty() {
            let members = self.member_views().await;
            peers.retain(|peer| secondary_idle_time(peer, &members).is_none_or(|silence| silence >= time));
        }
        peers
    }

    fn primary_status(&self, site: &Site, members: &[MemberView]) -> Result<Value> {
        let now = self.runtime.clock.boot();
        let mut secondaries = Vec::new();
        for (name, peer) in records::secondaries(site).filter_map(|(name, known)| Some((name, known.peer?))) {
            let silence = secondary_idle_time(&peer, members);
            let mut entry = json!({
                "node_id": name,
                "api_address": peer.api_address,
                "cluster_address": peer.addresses.last().map_or_else(String::new, |address| format_url(address)),
                "connection_status": connection_status(silence.is_some_and(|silence| silence < CONNECTED)),
                "last_heartbeat": silence.map(|silence| self.wall_time(now.saturating_sub(silence)).rfc3339()),
            });
            if let Some(reason) = self.raft.transport().too_old_site(&peer.cluster_id) {
                entry["last_error"] = reason.into();
            }
            secondaries.push(entry);
        }
        Ok(json!({
            "state": "running",
            "known_secondaries": records::secondaries(site).map(|(name, _)| name).collect::<Vec<_>>(),
            "secondaries": secondaries,
            "primary_cluster_addr": modes::read_primary_address(site)?.as_deref().map_or_else(String::new, format_url),
        }))
    }

    /// Updates the gauges. Those about the line to the primary exist only on the leader of a secondary.
    pub fn update_gauges(&self, can_audit: bool) {
        let (site, flag) = (self.site(), |value: bool| f64::from(u8::from(value)));
        let (standing, seen) = (&site.standing, self.own_view());
        if standing.turn == 0 {
            // Only a leader knows that replication was never enabled.
            for metric in [Metric::ReplicationPrimary, Metric::ReplicationSecondary] {
                if seen.leads { self.metrics.set(metric, 0.0) } else { self.metrics.clear(metric) }
            }
            return;
        }
        let (is_on, is_secondary) = (standing.mode != Mode::Disabled, standing.mode == Mode::Secondary);
        if standing.mode != Mode::Primary || !seen.leads {
            self.metrics.clear(Metric::ReplicationSecondaryConnected);
        }
        let (leads, progress) = (is_secondary && seen.leads, &seen.progress);
        let head = site.head().map(|head| head.position.index as f64);
        let diverged = standing.followed.is_some_and(|followed| followed.diverged);
        let facts = self.role_inputs(&site, &seen, can_audit).ok();
        let (reign, is_promotable) =
            facts.map_or((standing.reign, false), |facts| (facts.latest_reign(), facts.promotion_obstacle().is_none()));
        let gauges = [
            (Metric::ReplicationPrimary, Some(flag(is_on && !is_secondary))),
            (Metric::ReplicationSecondary, Some(flag(is_secondary))),
            (Metric::ReplicationReign, is_on.then_some(reign as f64)),
            (Metric::ReplicationLastWal, head),
            (Metric::ReplicationLastDrWal, head),
            (Metric::ReplicationRemoteWal, standing.position().map(|position| position.index as f64)),
            (Metric::ReplicationDiverged, is_secondary.then_some(flag(diverged))),
            (Metric::ReplicationTwoPrimaries, is_on.then(|| flag(self.sees_two_primaries(&site)))),
            (Metric::ReplicationLagSeconds, seen.lag.filter(|_| leads).map(|lag| lag.as_secs_f64())),
            (Metric::ReplicationLagEntries, progress.lag_entries(&site).filter(|_| leads).map(|lag| lag as f64)),
            (Metric::ReplicationConnected, leads.then_some(flag(progress.is_connected()))),
            (
                Metric::ReplicationCopying,
                leads.then_some(flag(matches!(progress.phase, PullPhase::Comparing | PullPhase::Fetching))),
            ),
            (Metric::ReplicationPromotable, leads.then_some(flag(is_promotable))),
        ];
        for (metric, value) in gauges {
            match value {
                Some(value) => self.metrics.set(metric, value),
                None => self.metrics.clear(metric),
            }
        }
    }

    /// Returns whether this node leads its site, and has no contact with its primary or with one of its secondaries.
    pub fn has_lost_other_site(&self) -> bool {
        let is_lost = match self.site().standing.mode {
            Mode::Primary => self.has_silent_secondary.load(Ordering::Relaxed),
            Mode::Secondary => !lock(&self.progress).is_connected(),
            Mode::Disabled => false,
        };
        is_lost && self.raft.leader_term().is_some()
    }
}

/// Returns the time since the last request of a secondary to any of the members.
fn secondary_idle_time(secondary: &PeerCluster, members: &[MemberView]) -> Option<Duration> {
    let silences = members.iter().flat_map(|seen| &seen.silences);
    silences.filter(|(id, _)| *id == secondary.cluster_id).map(|(_, silence)| *silence).min()
}

fn secondary_status(site: &Site, leader: &MemberView, facts: &RoleInputs<'_>) -> Result<Value> {
    let (primary, progress) = (records::primary(site)?, &leader.progress);
    let (state, connection) = match progress.phase {
        _ if primary.is_none() => ("idle", "idle"),
        PullPhase::Connecting => ("idle", "connecting"),
        PullPhase::Failing => ("idle", "transientfailure"),
        PullPhase::Comparing => ("merkle-diff", "ready"),
        PullPhase::Fetching => ("merkle-sync", "ready"),
        PullPhase::Streaming => ("stream-wals", "ready"),
    };
    let obstacle = facts.promotion_obstacle();
    let addresses = primary.iter().flat_map(|primary| primary.with_all_addresses().addresses);
    let addresses: Vec<String> = addresses.map(|address| format_url(&address)).collect();
    let mut status = json!({
        "state": state,
        "connection_state": connection,
        "secondary_id": primary.as_ref().map_or("", |primary| primary.name.as_str()),
        "primaries": primary.iter().map(|primary| primary_to_json(primary, leader)).collect::<Vec<_>>(),
        "primary_cluster_addr": addresses.first().map_or("", String::as_str),
        "known_primary_cluster_addrs": addresses,
        "last_remote_wal": site.standing.position().map_or(0, |position| position.index),
        "last_start": progress.streams_since.map(UnixTime::rfc3339),
        "last_error": progress.error,
        "lag_seconds": leader.lag.map(|lag| lag.as_micros().div_ceil(1000) as f64 / 1000.0),
        "lag_entries": progress.lag_entries(site),
        "promotable": obstacle.is_none(),
        "not_promotable_reason": obstacle.unwrap_or_default(),
    });
    if matches!(progress.phase, PullPhase::Comparing | PullPhase::Fetching) {
        (status["sync_progress"], status["sync_total_keys"]) = (json!(progress.keys.0), json!(progress.keys.1));
    }
    Ok(status)
}

fn primary_to_json(primary: &Primary, leader: &MemberView) -> Value {
    let progress = &leader.progress;
    json!({
        "api_address": primary.peer.api_address,
        "cluster_address": progress.heard.as_ref().map_or_else(String::new, |(address, _)| format_url(address)),
        "connection_status": connection_status(progress.is_connected()),
        "last_heartbeat": progress.heard.as_ref().map(|(_, at)| at.rfc3339()),
        // Vault has a text here.
        "clock_skew_ms": leader.report.clock_skew_ms.map(|skew| skew.to_string()),
    })
}

fn connection_status(is_connected: bool) -> &'static str {
    if is_connected { "connected" } else { "disconnected" }
}

fn format_url(address: &str) -> String {
    format!("https://{address}")
}
