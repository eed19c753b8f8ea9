//! The effect of each step of a scenario.

use std::ops::Range;
use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};

use super::api::{PAUSE, json_strings};
use super::{Driver, StepResult};
use crate::base::outcome::Violation;
use crate::base::sites::Site;
use crate::check::sealed::SEAL;
use crate::check::support::restores::RESTORED;
use crate::cluster::http::HttpResponse;
use crate::cluster::{ClusterChange, ProcessStatus, format_node_names, node_name};
use crate::history::kv::{KvCall, KvOutcome, Phase};
use crate::scenario::steps::{
    DiskAction, ExpectAction, FlowAction, LeaseAction, LinkAction, OperatorAction, ProcessAction, RaceAction,
    SetupAction, SnapshotAction,
};
use crate::scenario::{Action, NodeSelector, Step};

/// After a refusal of a KMS, a node waits up to 45 seconds before its next attempt.
pub(super) const UNSEAL: Duration = Duration::from_secs(60);

/// Start of the warning in which `sys/seal` names the nodes that may still have their keys.
const UNCONFIRMED: &str = "not confirmed sealed yet:";

impl Driver {
    pub(super) async fn run_step(&mut self, step: &Step) -> StepResult {
        let bind = step.bind.as_deref();
        match &step.action {
            Action::Flow(action) => self.run_flow_step(action, bind).await,
            Action::Race(action) => self.run_race_step(action, bind).await,
            Action::Setup(action) => self.run_setup_step(action, bind).await,
            Action::Process(action) => self.run_process_step(action, bind).await,
            Action::Link(action) => self.run_link_step(action, bind).await,
            Action::Disk(action) => self.run_disk_step(action, bind).await,
            Action::Seal(action) => self.run_seal_step(action, bind).await,
            Action::Lease(action) => self.run_lease_step(action, bind).await,
            Action::Operator(action) => self.run_operator_step(action, bind).await,
            Action::Snapshot(action) => self.run_snapshot_step(action, bind).await,
            Action::Mistake(action) => self.run_mistake_step(action, bind).await,
            Action::Expect(action) => self.run_expect_step(action, bind).await,
            Action::Outage(action) => self.run_outage_step(action, bind).await,
            Action::Dependency(action) => self.run_dependency_step(action, bind).await,
            Action::Sites(action) => self.run_site_step(action).await,
        }
    }

    async fn run_flow_step(&mut self, action: &FlowAction, bind: Option<&str>) -> StepResult {
        match action {
            FlowAction::Wait(span) => {
                let (wait, limit) = (self.draw.duration(span), self.scenario.limit);
                // Only waits count: if a slow server uses up the time, that is a violation of liveness.
                self.waited = self.waited.saturating_add(wait);
                if self.waited >= limit {
                    let what = format!(
                        "the scenario waits for {:?}, but its `limit` is {limit:?}: raise the limit",
                        self.waited
                    );
                    return Err(Violation::harness(what));
                }
                tokio::time::sleep(wait).await;
            }
            FlowAction::Choose(who) => drop(self.select_nodes(who, bind).await?),
            FlowAction::Repeat { times, steps } => {
                let times = times.start + self.draw.number_below(times.end - times.start);
                for _ in 0..times {
                    self.run_steps(steps).await?;
                }
            }
        }
        Ok(())
    }

    async fn run_race_step(&mut self, action: &RaceAction, bind: Option<&str>) -> StepResult {
        match action {
            RaceAction::Race { steps, rival } => self.run_racing_steps(steps, rival).await?,
            RaceAction::Hold(action) => self.run_hold_action(action, bind).await?,
            RaceAction::Call(call) => self.send_call(call, bind).await?,
        }
        Ok(())
    }

    async fn run_setup_step(&mut self, action: &SetupAction, bind: Option<&str>) -> StepResult {
        let failed = |what: String| Violation::liveness("serves-again", what);
        match action {
            SetupAction::Init => self.init(Site::Main).await.map_err(failed)?,
            SetupAction::Mount => self.mount_kv().await.map_err(failed)?,
            SetupAction::StartLoad => self.start_load().await?,
            SetupAction::StopLoad => self.stop_load().await,
            SetupAction::Unseal(who) => {
                for node in self.select_nodes(who, bind).await? {
                    self.unseal(node, UNSEAL).await.map_err(failed)?;
                }
            }
        }
        Ok(())
    }

    async fn run_process_step(&mut self, action: &ProcessAction, bind: Option<&str>) -> StepResult {
        match action {
            ProcessAction::Crash(who) => {
                let nodes = self.select_nodes(who, bind).await?;
                self.cluster.apply_change(ClusterChange::Crash(nodes)).await?;
            }
            ProcessAction::PowerCut(who) => {
                let nodes = self.select_nodes(who, bind).await?;
                self.cluster.apply_change(ClusterChange::PowerCut(nodes)).await?;
                self.expect_intact_backups()?;
            }
            ProcessAction::Stop(who) => {
                for node in self.select_nodes(who, bind).await? {
                    self.cluster.apply_change(ClusterChange::Stop(node)).await?;
                }
            }
            ProcessAction::Suspend(who) => {
                let nodes = self.select_nodes(who, bind).await?;
                self.cluster.apply_change(ClusterChange::Pause(nodes)).await?;
            }
            ProcessAction::Resume(who) => {
                let nodes = self.select_nodes(who, bind).await?;
                self.cluster.apply_change(ClusterChange::Resume(nodes)).await?;
            }
            ProcessAction::Start { who, sealed } => {
                let nodes = self.select_nodes(who, bind).await?;
                for node in &nodes {
                    self.cluster.apply_change(ClusterChange::Start(*node)).await?;
                }
                for node in nodes.into_iter().filter(|_| !sealed) {
                    // A failure shows in a later `progress` step or in the finale.
                    let _ = self.unseal(node, Duration::from_secs(15)).await;
                }
            }
            ProcessAction::Pause { who, span } => {
                let nodes = self.select_nodes(who, bind).await?;
                self.cluster.apply_change(ClusterChange::Pause(nodes.clone())).await?;
                tokio::time::sleep(self.draw.duration(span)).await;
                self.cluster.apply_change(ClusterChange::Resume(nodes)).await?;
            }
        }
        Ok(())
    }

    async fn run_link_step(&mut self, action: &LinkAction, bind: Option<&str>) -> StepResult {
        self.has_link_faults = !matches!(action, LinkAction::HealLinks);
        match action {
            LinkAction::Isolate(who) => {
                let nodes = self.select_nodes(who, bind).await?;
                let rest: Vec<usize> = (0..self.cluster.size()).filter(|node| !nodes.contains(node)).collect();
                self.dependencies.add_cuts(&nodes, &rest);
                self.cluster.apply_change(ClusterChange::Cut { from: nodes.clone(), to: rest.clone() }).await?;
                self.cluster.apply_change(ClusterChange::Cut { from: rest, to: nodes }).await?;
            }
            LinkAction::Cut { from, to } => {
                let from = self.select_nodes(from, bind).await?;
                let to = self.select_nodes(to, None).await?;
                self.dependencies.add_cuts(&from, &to);
                self.cluster.apply_change(ClusterChange::Cut { from, to }).await?;
            }
            LinkAction::Reset { from, to, rejects } => {
                let from = self.select_nodes(from, bind).await?;
                let to = self.select_nodes(to, None).await?;
                self.cluster.apply_change(ClusterChange::Reset { from, to, rejects: *rejects }).await?;
            }
            LinkAction::BlockPort(who) => {
                let nodes = self.select_nodes(who, bind).await?;
                self.cluster.apply_change(ClusterChange::BlockPort(nodes)).await?;
            }
            LinkAction::Degrade { who, loss_millionths, latency_max } => {
                let nodes = self.select_nodes(who, bind).await?;
                let (loss_millionths, latency_max) = (*loss_millionths, *latency_max);
                self.cluster.apply_change(ClusterChange::Degrade { nodes, loss_millionths, latency_max }).await?;
            }
            LinkAction::HealLinks => {
                self.dependencies.cuts.clear();
                self.cluster.apply_change(ClusterChange::HealLinks).await?;
            }
        }
        Ok(())
    }

    async fn run_disk_step(&mut self, action: &DiskAction, bind: Option<&str>) -> StepResult {
        match action {
            DiskAction::Disk { who, fault } => {
                for node in self.select_nodes(who, bind).await? {
                    self.excused.insert(node);
                    self.cluster.apply_change(ClusterChange::Disk(node, fault.clone())).await?;
                }
            }
            DiskAction::HealDisk(who) => {
                for node in self.select_nodes(who, bind).await? {
                    self.cluster.apply_change(ClusterChange::HealDisk(node)).await?;
                }
            }
            DiskAction::Audit { who, fault } => {
                for node in self.select_nodes(who, bind).await? {
                    self.cluster.apply_change(ClusterChange::Audit(node, *fault)).await?;
                }
            }
            DiskAction::Rot { who, path, is_optional } => {
                for node in self.select_nodes(who, bind).await? {
                    self.record_damage(node)?;
                    if !*is_optional || self.cluster.can_rot(node, path) {
                        self.cluster.apply_change(ClusterChange::Rot(node, path.clone(), self.draw.clone())).await?;
                    }
                }
            }
            DiskAction::Wipe(who) => {
                for node in self.select_nodes(who, bind).await? {
                    if !self.removed.remove(&node) {
                        self.record_damage(node)?;
                    }
                    self.cluster.apply_change(ClusterChange::Wipe(node)).await?;
                }
            }
            DiskAction::Recover(who) => {
                for node in self.select_nodes(who, bind).await? {
                    self.cluster.apply_change(ClusterChange::Recover(node)).await?;
                    self.damage_budget.clear_damage();
                }
            }
            DiskAction::Image(who) => {
                let name = bind.ok_or_else(|| Violation::harness("the step `image` needs the key `as`"))?;
                let node = self.select_nodes(who, bind).await?[0];
                self.cluster.apply_change(ClusterChange::Image(node, name.to_string())).await?;
                self.images.insert(name.to_string(), (node, self.cluster.trace().now()));
            }
            DiskAction::RestoreImage(name) => {
                let (node, _) = self.find_image(name)?;
                self.record_damage(node)?;
                self.cluster.apply_change(ClusterChange::RestoreImage(node, name.clone())).await?;
            }
            DiskAction::RollBack { image, keepers } => {
                let keepers = self.select_nodes(keepers, bind).await?;
                self.roll_back(image, &keepers).await?;
            }
            DiskAction::Readdress(who) => {
                let nodes = self.select_nodes(who, bind).await?;
                self.addresses += 1;
                for node in nodes {
                    self.cluster.apply_change(ClusterChange::Readdress(node, self.addresses)).await?;
                }
            }
            DiskAction::Upgrade(who) => {
                for node in self.select_nodes(who, bind).await? {
                    self.cluster.apply_change(ClusterChange::Upgrade(node)).await?;
                }
            }
        }
        Ok(())
    }

    async fn run_lease_step(&mut self, action: &LeaseAction, bind: Option<&str>) -> StepResult {
        let failed = |what: String| Violation::liveness("serves-again", what);
        match action {
            LeaseAction::Services(mood) => self.cluster.apply_change(ClusterChange::Services(*mood)).await?,
            LeaseAction::StrictDatabase => match self.cluster.accounts() {
                Some(accounts) => accounts.make_strict(),
                None => return Err(Violation::harness("this step needs the table [leases] in the scenario")),
            },
            LeaseAction::LoseAnswers(span) => {
                holdfast_base::runtime::failpoint::set_reply_loss(true);
                tokio::time::sleep(self.draw.duration(span)).await;
                holdfast_base::runtime::failpoint::set_reply_loss(false);
            }
            LeaseAction::RevokeLeases | LeaseAction::RotateRoot => {
                let node = self.resolve_selector(&NodeSelector::Leader).await?[0];
                let Some(lending) = &self.lease_workload else {
                    return Err(Violation::harness("this step needs the table [leases] in the scenario".to_string()));
                };
                match action {
                    LeaseAction::RotateRoot => lending.rotate_root(node),
                    _ => lending.revoke_all(&self.http, node).await.map_err(failed)?,
                }
            }
            LeaseAction::CrashAt { event, within } => {
                let (start, end) = (self.cluster.trace().now(), tokio::time::Instant::now() + *within);
                loop {
                    let said =
                        self.cluster.trace().find_node_with_event_since(start.as_nanos() as u64 + 1, "outside", event);
                    let node = (0..self.cluster.size()).find(|node| said.as_ref() == Some(&node_name(*node)));
                    if let Some(node) = node {
                        self.cluster.apply_change(ClusterChange::Crash(vec![node])).await?;
                        bind.map(|name| self.bound.insert(name.to_string(), vec![node]));
                        return Ok(());
                    }
                    if tokio::time::Instant::now() > self.extended_deadline(end) {
                        return Err(failed(format!("no node reached `{event}` within {within:?}")));
                    }
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            }
            LeaseAction::MoveClock { who, by, back } => {
                self.archive.has_moved_clock = true;
                let ns = i64::try_from(by.as_nanos()).unwrap_or(i64::MAX);
                let ns = if *back { -ns } else { ns };
                for node in self.select_nodes(who, bind).await? {
                    self.cluster.apply_change(ClusterChange::MoveClock { node, ns }).await?;
                }
            }
        }
        Ok(())
    }

    async fn run_operator_step(&mut self, action: &OperatorAction, bind: Option<&str>) -> StepResult {
        let failed = |what: String| Violation::liveness("serves-again", what);
        match action {
            OperatorAction::Seal => {
                let leader = self.resolve_selector(&NodeSelector::Leader).await?[0];
                self.seal_through(leader).await.map_err(failed)?;
            }
            OperatorAction::StepDown => {
                let leader = self.resolve_selector(&NodeSelector::Leader).await?[0];
                // The node may refuse, because there may be no voter that can take over.
                let _ = self.call(leader, Method::PUT, "/v1/sys/step-down", None).await;
            }
            OperatorAction::RemovePeer(who) => {
                for node in self.select_nodes(who, bind).await? {
                    self.remove_peer(node).await.map_err(failed)?;
                }
            }
            OperatorAction::CleanUpDead => {
                let leader = self.resolve_selector(&NodeSelector::Leader).await?[0];
                let config = json!({
                    "cleanup_dead_servers": true, "dead_server_last_contact_threshold": "1m", "min_quorum": 3
                });
                let path = "/v1/sys/storage/raft/autopilot/configuration";
                let answer = self.call_despite_stalls(leader, Method::POST, path, Some(config)).await;
                if answer.as_ref().is_none_or(|answer| answer.status >= 300) {
                    return Err(failed(format!("autopilot's configuration was refused: {answer:?}")));
                }
            }
            OperatorAction::GenerateRoot => self.generate_root().await?,
            OperatorAction::MakeShares => self.make_shares().await?,
            OperatorAction::ReplaceShares(who) => {
                let dying = self.select_nodes(who, bind).await?;
                self.replace_shares(dying).await?;
            }
        }
        Ok(())
    }

    async fn run_snapshot_step(&mut self, action: &SnapshotAction, bind: Option<&str>) -> StepResult {
        match action {
            SnapshotAction::SaveSnapshot(who) => {
                let node = self.select_nodes(who, None).await?[0];
                self.save_snapshot(node, bind).await?;
            }
            SnapshotAction::RestoreSnapshot { image, who } => {
                let dying = match who {
                    Some(who) => self.select_nodes(who, bind).await?,
                    None => Vec::new(),
                };
                let began = self.cluster.trace().now();
                let result = self.restore_snapshot(image, dying).await;
                let began = self.restore_began.take().unwrap_or(began);
                self.note_snapshot(RESTORED, image, began);
                result?;
            }
            SnapshotAction::DeleteByMistake => self.delete_by_mistake().await?,
            SnapshotAction::BeginRecovery => self.begin_recovery().await?,
            SnapshotAction::FinishRecovery => self.finish_recovery().await?,
            SnapshotAction::TakeOver { image, who } => {
                let node = self.select_nodes(who, bind).await?[0];
                self.restore_into_new_cluster(image, node).await?;
            }
            SnapshotAction::Rehearse { image, who } => {
                let node = self.select_nodes(who, bind).await?[0];
                self.cluster.set_avoided(node, true);
                self.rehearse(image, node).await?;
            }
            SnapshotAction::ScheduleSnapshots(interval) => self.schedule_snapshots(*interval).await?,
            SnapshotAction::ScheduleUploads(interval) => self.schedule_uploads(*interval).await?,
            SnapshotAction::ArchiveLog => self.archive_log().await?,
            SnapshotAction::ArchiveLogLocally => self.archive_log_locally().await?,
            SnapshotAction::ExpectRestorePoints(within) => self.expect_restore_points(*within).await?,
            SnapshotAction::ExpectSnapshots { count, within } => self.expect_snapshots(*count, *within).await?,
            SnapshotAction::ExpectFull { who, within } => {
                for node in self.select_nodes(who, bind).await? {
                    self.expect_disk_full(node, *within).await?;
                }
            }
        }
        Ok(())
    }

    async fn run_expect_step(&mut self, action: &ExpectAction, bind: Option<&str>) -> StepResult {
        match action {
            ExpectAction::WaitActive(within) => {
                let found = self.wait_active(*within).await;
                found.map_err(|what| Violation::liveness("serves-again", what))?;
            }
            ExpectAction::Progress { who, within } => {
                for node in self.select_nodes(who, bind).await? {
                    self.expect_write_accepted(node, *within).await?;
                }
            }
            ExpectAction::ExpectReads { who, span, within } => {
                let node = self.select_nodes(who, bind).await?[0];
                self.expect_reads(node, span, *within).await?;
            }
            ExpectAction::ExpectRisen(within) => self.expect_risen(*within).await?,
            ExpectAction::ExpectNotRisen(span) => self.expect_not_risen(span).await?,
            ExpectAction::ExpectNoActive(span) => self.expect_no_active(span).await?,
            ExpectAction::ExpectPeers { count, within } => self.expect_peers(*count, *within).await?,
            ExpectAction::ExpectSealed { who, within } => {
                for node in self.select_nodes(who, bind).await? {
                    self.expect_sealed(node, *within).await?;
                }
            }
            ExpectAction::ExpectShares { who, within } => {
                for node in self.select_nodes(who, bind).await? {
                    self.expect_only_valid_shares_unseal(node, *within).await?;
                }
            }
            ExpectAction::ExpectRefusal { who, within } => {
                for node in self.select_nodes(who, bind).await? {
                    self.expect_refusal_to_join(node, *within).await?;
                }
            }
            ExpectAction::ExpectRemoved { who, within } => {
                for node in self.select_nodes(who, bind).await? {
                    self.expect_removed(node, *within).await?;
                    self.removed.insert(node);
                }
            }
            ExpectAction::ExpectDiverged { who, within } => {
                for node in self.select_nodes(who, bind).await? {
                    self.expect_diverged(node, *within).await?;
                }
            }
            ExpectAction::Abandon(who) => {
                let nodes = self.select_nodes(who, bind).await?;
                self.abandoned.extend(nodes);
            }
        }
        Ok(())
    }

    pub(super) async fn select_nodes(
        &mut self,
        who: &NodeSelector,
        bind: Option<&str>,
    ) -> Result<Vec<usize>, Violation> {
        let nodes = self.resolve_selector(who).await?;
        if let Some(name) = bind {
            self.cluster.trace_event(format_args!("named {name} {}", format_node_names(&nodes)));
            self.bound.insert(name.to_string(), nodes.clone());
        }
        Ok(nodes)
    }

    /// Calls `sys/seal`, and notes the call for the property `sealed-means-sealed`.
    pub(super) async fn seal_through(&self, node: usize) -> Result<(), String> {
        self.cluster.trace().event("load", SEAL, format_args!("request"));
        let answer = self.call(node, Method::PUT, "/v1/sys/seal", None).await;
        let Some(HttpResponse { status: ..300, body }) = &answer else {
            return Err(format!("sys/seal failed: {answer:?}"));
        };
        let mut warnings = json_strings(&body["warnings"]).into_iter();
        let named = warnings.find_map(|text| Some(text.strip_prefix(UNCONFIRMED)?.replace(' ', "")));
        let (node, named, shares) = (node_name(node), named.unwrap_or("-".into()), self.keys.shares.len());
        self.cluster.trace().event(
            "load",
            SEAL,
            format_args!("answer node={node} unconfirmed={named} shares={shares}"),
        );
        Ok(())
    }

    async fn remove_peer(&self, node: usize) -> Result<(), String> {
        let body = json!({"server_id": node_name(node)});
        let mut said = None;
        for _ in 0..100 {
            let leader = self.wait_active(Duration::from_secs(20)).await?;
            said = self.call(leader, Method::POST, "/v1/sys/storage/raft/remove-peer", Some(body.clone())).await;
            if said.as_ref().is_some_and(|answer| answer.status < 300) {
                return Ok(());
            }
            tokio::time::sleep(PAUSE).await;
        }
        Err(format!("remove-peer failed: {said:?}"))
    }

    /// Notes the damage to a node, which must be down.
    fn record_damage(&mut self, node: usize) -> StepResult {
        if self.cluster.status(node) == ProcessStatus::Running {
            return Err(Violation::harness(format!("n{} must be down to be damaged", node + 1)));
        }
        self.excused.insert(node);
        self.damage_budget.record_damage(node).map_err(Violation::harness)
    }

    /// Checks that `node` accepts a new write in time.
    pub(super) async fn expect_write_accepted(&self, node: usize, within: Duration) -> StepResult {
        let end = tokio::time::Instant::now() + within;
        loop {
            let ask = KvCall::Put { serial: self.kv.next_serial(), cas: None };
            let op = self.kv.call(&self.http, DRIVER, node, "probe", ask, Phase::Load).await;
            if matches!(op.outcome, KvOutcome::Written { .. }) {
                return Ok(());
            }
            if tokio::time::Instant::now() > self.extended_deadline(end) {
                let what = format!("n{} accepted no write within {within:?}; the last one: {op}", node + 1);
                return Err(Violation::liveness("serves-again", what));
            }
            self.wait_before_poll(end).await;
        }
    }

    /// Returns whether the active node reports a later version than that of the old release.
    async fn has_version_risen(&self) -> bool {
        let Some(leader) = self.active_node().await else { return false };
        let state = self.call(leader, Method::GET, "/v1/sys/storage/raft/autopilot/state", None).await;
        state.and_then(|state| state.body["data"]["cluster_version"].as_u64()) > Some(self.scenario.old_version.into())
    }

    async fn expect_risen(&self, within: Duration) -> StepResult {
        let end = tokio::time::Instant::now() + within;
        while !self.has_version_risen().await {
            if tokio::time::Instant::now() > self.extended_deadline(end) {
                let what = format!("the cluster did not raise its version within {within:?}");
                return Err(Violation::liveness("serves-again", what));
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Checks that the version stays during the whole time: a node of the old release could not read the new formats.
    async fn expect_not_risen(&self, span: &Range<Duration>) -> StepResult {
        let end = tokio::time::Instant::now() + self.draw.duration(span);
        while tokio::time::Instant::now() < end {
            if self.has_version_risen().await {
                let what = "the cluster has raised its version, although a member has the old release".to_string();
                return Err(Violation::safety("nobody-is-left-behind", what));
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Checks that `node` answers each read in time.
    async fn expect_reads(&self, node: usize, span: &Range<Duration>, within: Duration) -> StepResult {
        let end = tokio::time::Instant::now() + self.draw.duration(span);
        while tokio::time::Instant::now() < end {
            let (began, at) = (tokio::time::Instant::now(), self.cluster.trace().now());
            let op = self.kv.call(&self.http, DRIVER, node, "probe", KvCall::Get, Phase::Load).await;
            let is_read = matches!(op.outcome, KvOutcome::Read { .. } | KvOutcome::Missing);
            // The read may have waited for any delayed task, and a stall may have cost the leadership.
            let delayed = self.cluster.delays().map(|delays| delays.total_delay_since(at)).unwrap_or_default();
            let has_stalled = self.cluster.delays().is_some_and(|delays| delays.has_stalled_since(at));
            if !is_read && !has_stalled || began.elapsed() > within + delayed {
                let what = format!("a read through n{} took {:?}: {op}", node + 1, began.elapsed());
                return Err(Violation::liveness("reads-go-on", what));
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    async fn expect_peers(&self, count: usize, within: Duration) -> StepResult {
        let end = tokio::time::Instant::now() + within;
        loop {
            let active = self.resolve_selector(&NodeSelector::Leader).await?[0];
            let answer = self.call(active, Method::GET, "/v1/sys/storage/raft/configuration", None).await;
            let servers = answer.as_ref().and_then(|answer| answer.body["data"]["config"]["servers"].as_array());
            if servers.is_some_and(|servers| servers.len() == count) {
                return Ok(());
            }
            if tokio::time::Instant::now() > self.extended_deadline(end) {
                let what = format!("the cluster did not have {count} members within {within:?}: {answer:?}");
                return Err(Violation::liveness("dead-are-removed", what));
            }
            self.wait_before_poll(end).await;
        }
    }

    async fn expect_no_active(&self, span: &Range<Duration>) -> StepResult {
        let end = tokio::time::Instant::now() + self.draw.duration(span);
        while tokio::time::Instant::now() < end {
            if let Some(node) = self.active_node().await {
                let what = format!("n{} is active although no node may be active", node + 1);
                return Err(Violation::safety("no-active", what));
            }
            tokio::time::sleep(PAUSE).await;
        }
        self.expect_nobody_ready().await
    }

    /// Waits until the node is sealed, and checks that it answers no path that needs a token (first half of I16).
    pub(super) async fn expect_sealed(&self, node: usize, within: Duration) -> StepResult {
        let end = tokio::time::Instant::now() + within;
        loop {
            let answer = self.call(node, Method::GET, "/v1/sys/seal-status", None).await;
            if answer.as_ref().is_some_and(|answer| answer.body["sealed"] == json!(true)) {
                break;
            }
            if tokio::time::Instant::now() > self.extended_deadline(end) {
                let what = format!("n{} was not sealed within {within:?}: {answer:?}", node + 1);
                return Err(Violation::safety("sealed-means-sealed", what));
            }
            tokio::time::sleep(PAUSE).await;
        }
        let served = self.check_serves_nothing(node).await;
        served.map_err(|what| Violation::safety("sealed-means-sealed", format!("sealed {what}")))
    }

    async fn expect_refusal_to_join(&self, node: usize, within: Duration) -> StepResult {
        let end = tokio::time::Instant::now() + within;
        let name = node_name(node);
        loop {
            if self.cluster.refuses_to_join(node) || matches!(self.cluster.status(node), ProcessStatus::Exited(_)) {
                return Ok(());
            }
            if tokio::time::Instant::now() > self.extended_deadline(end) {
                return Err(Violation::safety("honest-recovery", format!("{name} takes part on a damaged disk")));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Checks that a removed node reports its removal, serves nothing, and is no member. A request that the node
    /// received before it learnt of the removal does not count.
    async fn expect_removed(&self, node: usize, within: Duration) -> StepResult {
        let violation = |what: String| Violation::safety("removed-stays-out", what);
        let end = tokio::time::Instant::now() + within;
        loop {
            let answer = self.call(node, Method::GET, "/v1/sys/health", None).await;
            let said =
                |answer: &HttpResponse| answer.status == 530 && answer.body["removed_from_cluster"] == json!(true);
            if answer.as_ref().is_some_and(said) {
                break;
            }
            if tokio::time::Instant::now() > self.extended_deadline(end) {
                let what = format!("n{} did not report its removal within {within:?}: {answer:?}", node + 1);
                return Err(violation(what));
            }
            tokio::time::sleep(PAUSE).await;
        }
        self.check_serves_nothing(node).await.map_err(violation)?;
        let answer = self.call(node, Method::GET, "/v1/secret/data/k0", None).await;
        if !answer.as_ref().is_some_and(|answer| answer.body.to_string().contains("removed")) {
            return Err(violation(format!("n{} answered a request without naming its removal: {answer:?}", node + 1)));
        }
        let active = self.resolve_selector(&NodeSelector::Leader).await?[0];
        let name = node_name(node);
        let answer = self.call_despite_stalls(active, Method::GET, "/v1/sys/storage/raft/configuration", None).await;
        let servers = answer.as_ref().and_then(|answer| answer.body["data"]["config"]["servers"].as_array());
        let is_member = |servers: &Vec<Value>| servers.iter().any(|server| server["node_id"] == json!(name));
        match servers.map(is_member) {
            Some(false) => Ok(()),
            Some(true) => Err(violation(format!("{name} was removed but is still a member: {answer:?}"))),
            None => Err(Violation::liveness("serves-again", format!("the members could not be read: {answer:?}"))),
        }
    }

    /// Checks that the node answers no path that needs a token.
    async fn check_serves_nothing(&self, node: usize) -> Result<(), String> {
        for path in ["/v1/secret/data/k0", "/v1/sys/mounts", "/v1/auth/token/lookup-self"] {
            let answer = self.call(node, Method::GET, path, None).await;
            if answer.as_ref().is_some_and(|answer| answer.status < 500) {
                return Err(format!("n{} answers {path} with {answer:?}", node + 1));
            }
        }
        Ok(())
    }
}

/// Number of the driver among the clients.
pub(super) const DRIVER: usize = 99;
