//! Saves and restores snapshots, also while nodes die.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use holdfast_base::archive::Reader;
use holdfast_base::limits::OUTSIDE_EFFECT;
use hyper::Method;
use serde_json::{Value, json};

use super::{Driver, StepResult, api::PAUSE};
use crate::base::outcome::Violation;
use crate::check::support::restores::{HOLD, RESTORED, SAVED, has_restore};
use crate::check::{CLUSTER_DISCARDED, NEW_CLUSTER, leftovers};
use crate::cluster::{ClusterChange, ProcessStatus, node_name};
use crate::services::bucket;

/// Longest duration of a restore during which nodes die and start again.
const WITHIN: Duration = Duration::from_secs(60);

/// Longest duration of one call.
const DEADLINE: Duration = Duration::from_secs(20);

/// Time for which a rehearsal runs after each start. A serving cluster contacts its join targets within this time.
const REHEARSAL_TIME: Duration = Duration::from_secs(35);

/// Number of log entries with which `-restore` founds a cluster and restores the snapshot.
const RESTORE_ENTRIES: usize = 5;

/// Time after which a start is interrupted even if the node has applied fewer entries. It first waits for its targets.
const INTERRUPT_WITHIN: Duration = Duration::from_secs(15);

/// Path that is written after each snapshot. A restore must remove it.
const LATER: &str = "/v1/secret/data/later-than-the-snapshot";

const SNAPSHOT: &str = "/v1/sys/storage/raft/snapshot";

const SCHEDULE: &str = "/v1/sys/storage/raft/snapshot-auto/config/often";

const STATUS: &str = "/v1/sys/storage/raft/snapshot-auto/status/often";

/// Time between two self-checks of a schedule, so that faults meet them.
pub(super) const VERIFY_SECONDS: u64 = 15;

impl Driver {
    pub(super) async fn save_snapshot(&mut self, node: usize, name: Option<&str>) -> StepResult {
        let name = name.ok_or_else(|| Violation::harness("the step `save-snapshot` needs the key `as`"))?;
        let end = tokio::time::Instant::now() + WITHIN;
        let began = self.cluster.trace().now();
        let saved = self.download_snapshot(node, end).await?;
        self.note_snapshot(SAVED, name, began);
        self.snapshots.insert(name.to_string(), saved);
        self.snapshot_keys.insert(name.to_string(), self.keys.clone());
        let later = json!({ "data": { "v": 1 } });
        while self.call(node, Method::POST, LATER, Some(later.clone())).await.is_none_or(|said| said.status != 200) {
            if tokio::time::Instant::now() > self.extended_deadline(end) {
                return Err(liveness_violation("a write after a snapshot failed".into()));
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Notes for the checkers that a snapshot was saved or restored between `began` and now.
    pub(super) fn note_snapshot(&self, event: &str, name: &str, began: Duration) {
        self.cluster.trace_event(format_args!("{event} name={name} began={}", began.as_nanos()));
    }

    pub(super) async fn download_snapshot(&self, node: usize, end: tokio::time::Instant) -> Result<Bytes, Violation> {
        loop {
            match self.call_snapshot_api(node, Method::GET, Bytes::new()).await {
                Some((200, bytes)) => return Ok(bytes),
                said if tokio::time::Instant::now() > self.extended_deadline(end) => {
                    let status = said.map(|said| said.0);
                    return Err(liveness_violation(format!("n{} did not save a snapshot: {status:?}", node + 1)));
                }
                _ => tokio::time::sleep(PAUSE).await,
            }
        }
    }

    /// Waits until the background jobs have deleted all records of deleted mounts, tokens and leases.
    pub(super) async fn expect_no_orphan_records(&self) -> StepResult {
        let began = tokio::time::Instant::now();
        let mut end = began + WITHIN;
        let is_restored = self.cluster.trace().with_events(has_restore);
        loop {
            let snapshot = self.download_snapshot(self.members()[0], end).await?;
            let found = leftovers::find_orphan_records(&snapshot)
                .map_err(|error| liveness_violation(format!("a saved snapshot: {error}")))?;
            if found.is_empty() {
                return Ok(());
            }
            // The server repeats a rollback when the unanswered request can no longer take effect.
            let awaits_rollback = began.elapsed() < OUTSIDE_EFFECT && leftovers::awaits_rollback(&snapshot);
            // During the pause after a restore, it deletes no key that an undo would need.
            let is_held = is_restored && began.elapsed() < HOLD && leftovers::awaits_closing(&snapshot);
            if awaits_rollback || is_held {
                // Both times are longer than most scenarios.
                let pause = Duration::from_secs(10);
                self.cluster.extend_time_limit(pause);
                tokio::time::sleep(pause).await;
                end = tokio::time::Instant::now() + WITHIN;
                continue;
            }
            if tokio::time::Instant::now() > self.extended_deadline(end) {
                // The keys are sorted, so a sample at equal distances shows most of their kinds.
                let sample: Vec<&str> = found.iter().step_by(found.len().div_ceil(12)).map(String::as_str).collect();
                let (sample, waited) = (sample.join(", "), began.elapsed());
                let what = format!("{} records of deleted things are left after {waited:.0?}: {sample}", found.len());
                return Err(Violation::safety("leftovers", what));
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    pub(super) async fn restore_snapshot(&mut self, name: &str, dying: Vec<usize>) -> StepResult {
        let snapshot = self.saved_snapshot(name)?;
        let first = self.scenario.sites.nodes(self.cluster.primary()).start;
        let through = self.members().into_iter().find(|node| !dying.contains(node)).unwrap_or(first);
        let when = self.draw.duration(&(Duration::ZERO..Duration::from_millis(600)));
        let restoring = async { self.send_restore(through, snapshot.clone()).await };
        let killing = async {
            if dying.is_empty() {
                return Ok(());
            }
            tokio::time::sleep(when).await;
            self.cluster.apply_change(ClusterChange::Crash(dying.clone())).await
        };
        let (mut said, killed) = tokio::join!(restoring, killing);
        killed?;
        for node in &dying {
            self.cluster.apply_change(ClusterChange::Start(*node)).await?;
        }
        for node in &dying {
            // A failure shows in the next calls.
            let _ = self.unseal(*node, Duration::from_secs(15)).await;
        }
        let end = tokio::time::Instant::now() + WITHIN;
        while said != Some(204) {
            if tokio::time::Instant::now() > self.extended_deadline(end) {
                return Err(liveness_violation(format!("the snapshot was not restored within {WITHIN:?}: {said:?}")));
            }
            tokio::time::sleep(PAUSE).await;
            said = self.send_restore(through, snapshot.clone()).await;
        }
        self.expect_restored(end).await
    }

    /// Checks on every node that the path written after the snapshot is gone.
    async fn expect_restored(&self, end: tokio::time::Instant) -> StepResult {
        for node in self.members() {
            loop {
                let said = self.call(node, Method::GET, LATER, None).await.map(|said| said.status);
                match said {
                    Some(404) => break,
                    Some(200) => {
                        let what = format!("n{} still has data written after the snapshot", node + 1);
                        return Err(Violation::safety("restored", what));
                    }
                    _ if tokio::time::Instant::now() > self.extended_deadline(end) => {
                        return Err(liveness_violation(format!(
                            "n{} did not serve after a restore: {said:?}",
                            node + 1
                        )));
                    }
                    _ => tokio::time::sleep(PAUSE).await,
                }
            }
        }
        Ok(())
    }

    /// Follows the guide for the loss of a quorum: initialises a new cluster, then forces the restore of a snapshot.
    pub(super) async fn restore_into_new_cluster(&mut self, name: &str, node: usize) -> StepResult {
        let snapshot = self.saved_snapshot(name)?;
        self.cluster.trace().event("world", "world", format_args!("{NEW_CLUSTER}n{}", node + 1));
        // A cluster that still runs deletes its own snapshots.
        if self.cluster.live_nodes() == [node] {
            self.note_foreign_backups(node);
        }
        let end = tokio::time::Instant::now() + WITHIN;
        let one = json!({ "secret_shares": 1, "secret_threshold": 1 });
        let made = loop {
            match self.call(node, Method::PUT, "/v1/sys/init", Some(one.clone())).await {
                Some(answer) if answer.status == 200 => break answer.body,
                said if tokio::time::Instant::now() > self.extended_deadline(end) => {
                    return Err(liveness_violation(format!("the new cluster could not be initialised: {said:?}")));
                }
                _ => tokio::time::sleep(PAUSE).await,
            }
        };
        let token = made["root_token"].as_str().unwrap_or_default().to_string();
        let path = format!("{SNAPSHOT}-force");
        loop {
            let _ = self.call(node, Method::PUT, "/v1/sys/unseal", Some(json!({ "key": made["keys"][0] }))).await;
            let said = self.call_raw_as(&token, node, Method::POST, &path, snapshot.clone()).await.map(|said| said.0);
            if said == Some(204) {
                break;
            }
            if tokio::time::Instant::now() > self.extended_deadline(end) {
                return Err(liveness_violation(format!("the new cluster did not restore the snapshot: {said:?}")));
            }
            tokio::time::sleep(PAUSE).await;
        }
        // Now the keys of the old cluster unseal this node.
        self.keys = self.snapshot_keys[name].clone();
        self.damage_budget.clear_damage();
        self.unseal(node, WITHIN).await.map_err(liveness_violation)
    }

    fn note_foreign_backups(&mut self, node: usize) {
        let files = self.cluster.snapshot_files(node).into_iter();
        let complete = files.filter(|path| path.extension().is_some_and(|ending| ending == "snap"));
        self.foreign_backups.extend(complete.map(|path| (node, path)));
    }

    /// Starts a node, and kills it or cuts its power soon after it has applied one of its first log entries.
    async fn start_and_interrupt(&self, node: usize) -> StepResult {
        let (trace, name, entries) = (self.cluster.trace(), node_name(node), 1 + self.draw.index(RESTORE_ENTRIES));
        let (began_ns, end) = (trace.now().as_nanos() as u64, tokio::time::Instant::now() + INTERRUPT_WITHIN);
        self.cluster.apply_change(ClusterChange::Start(node)).await?;
        let count_applied = || {
            trace.with_events(|events| {
                let recent = events.iter().rev().take_while(|event| event.ns >= began_ns);
                recent.filter(|event| event.node == name && event.text.starts_with("apply ")).count()
            })
        };
        while count_applied() < entries && tokio::time::Instant::now() < end {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        tokio::time::sleep(self.draw.duration(&(Duration::ZERO..Duration::from_millis(10)))).await;
        if let ProcessStatus::Exited(message) = self.cluster.status(node) {
            return Err(liveness_violation(format!("{name} did not start from the snapshot: {message}")));
        }
        let nodes = vec![node];
        let change = if self.draw.one_in(2) { ClusterChange::Crash(nodes) } else { ClusterChange::PowerCut(nodes) };
        self.cluster.apply_change(change).await?;
        Ok(())
    }

    /// Wipes a node and starts it with `-restore`: as a copy beside the cluster, or as the cluster's replacement.
    pub(super) async fn start_from_snapshot(&mut self, name: &str, node: usize, is_copy: bool) -> StepResult {
        let (snapshot, began) = (self.saved_snapshot(name)?, self.cluster.trace().now());
        if is_copy {
            self.damage_budget.record_damage(node).map_err(Violation::harness)?;
            self.copy_keys.insert(node, self.snapshot_keys[name].clone());
        } else {
            self.keys = self.snapshot_keys[name].clone();
        }
        self.cluster.set_avoided(node, is_copy);
        self.cluster.apply_change(ClusterChange::Crash(if is_copy { vec![node] } else { self.members() })).await?;
        self.cluster.apply_change(ClusterChange::Wipe(node)).await?;
        self.note_foreign_backups(node);
        self.cluster.trace_event(format_args!("{NEW_CLUSTER}n{}", node + 1));
        self.cluster.apply_change(ClusterChange::Restore(node, snapshot, !is_copy)).await?;
        // With targets, the node would join the serving cluster.
        self.cluster.apply_change(ClusterChange::SetTargets(node, !is_copy)).await?;
        for _ in 0..self.draw.index(3) {
            self.start_and_interrupt(node).await?;
        }
        self.cluster.apply_change(ClusterChange::Start(node)).await?;
        let result = self.follow_advice(&[node], WITHIN).await;
        if !is_copy {
            self.note_snapshot(RESTORED, name, began);
        }
        result
    }

    /// Wipes these nodes and starts all of them with `-restore`, as a shared unit file would.
    pub(super) async fn rebuild_on_all(&mut self, name: &str, nodes: &[usize]) -> StepResult {
        let (snapshot, began) = (self.saved_snapshot(name)?, self.cluster.trace().now());
        self.keys = self.snapshot_keys[name].clone();
        self.cluster.apply_change(ClusterChange::Crash(self.members())).await?;
        self.cluster.trace_event(format_args!("{NEW_CLUSTER}n{}", nodes[0] + 1));
        for &node in nodes {
            self.cluster.apply_change(ClusterChange::Wipe(node)).await?;
            self.note_foreign_backups(node);
            let lacks_nodes = nodes.len() < self.scenario.sites.nodes(self.cluster.primary()).count();
            let is_alone = lacks_nodes && node == nodes[0];
            self.cluster.apply_change(ClusterChange::Restore(node, snapshot.clone(), is_alone)).await?;
        }
        for &node in nodes {
            self.cluster.apply_change(ClusterChange::Start(node)).await?;
            if self.draw.one_in(2) {
                tokio::time::sleep(self.draw.duration(&(Duration::ZERO..Duration::from_secs(15)))).await;
            }
        }
        let end = tokio::time::Instant::now() + WITHIN;
        while self.count_founders(began) == 0 {
            if tokio::time::Instant::now() > self.extended_deadline(end) {
                return Err(liveness_violation(format!("no node began to restore the snapshot within {WITHIN:?}")));
            }
            tokio::time::sleep(PAUSE).await;
        }
        let result = self.follow_advice(nodes, WITHIN).await;
        self.note_snapshot(RESTORED, name, began);
        match self.count_founders(began) {
            1 => result,
            count => Err(Violation::safety("one-cluster", format!("{count} nodes have restored the snapshot"))),
        }
    }

    /// Returns the number of nodes that have begun to restore at their start.
    fn count_founders(&self, since: Duration) -> usize {
        self.cluster.trace().with_events(|events| {
            let recent = events.iter().rev().take_while(|event| u128::from(event.ns) >= since.as_nanos());
            let founders = recent.filter(|event| event.kind == "restore" && event.text == "founding");
            founders.map(|event| &event.node).collect::<BTreeSet<_>>().len()
        })
    }

    /// Replaces the cluster by Vault's procedure. Clients avoid the node while it has an empty cluster.
    pub(super) async fn rebuild_by_force(&mut self, name: &str, node: usize) -> StepResult {
        let began = self.cluster.trace().now();
        self.cluster.set_avoided(node, true);
        self.cluster.apply_change(ClusterChange::Crash(self.members())).await?;
        self.cluster.apply_change(ClusterChange::Wipe(node)).await?;
        self.cluster.apply_change(ClusterChange::Start(node)).await?;
        let mut result = self.restore_into_new_cluster(name, node).await;
        if result.is_ok() {
            result = self.follow_advice(&[node], WITHIN).await;
        }
        self.cluster.set_avoided(node, false);
        self.note_snapshot(RESTORED, name, began);
        result
    }

    /// Leaves the node of a copy or a rehearsal down and empty, so that it can join its former cluster.
    pub(super) async fn discard_copy(&mut self, node: usize) -> StepResult {
        if !self.cluster.is_avoided(node) {
            return Err(Violation::harness(format!("n{} is neither a copy nor a rehearsal", node + 1)));
        }
        self.expect_foreign_backups()?;
        self.copy_keys.remove(&node);
        self.foreign_backups.retain(|(holder, _)| *holder != node);
        self.cluster.apply_change(ClusterChange::Crash(vec![node])).await?;
        self.cluster.trace_event(format_args!("{CLUSTER_DISCARDED}"));
        self.cluster.apply_change(ClusterChange::Wipe(node)).await?;
        self.cluster.set_avoided(node, false);
        Ok(())
    }

    pub(super) fn saved_snapshot(&self, name: &str) -> Result<Bytes, Violation> {
        let snapshot = self.snapshots.get(name).cloned();
        snapshot.ok_or_else(|| Violation::harness(format!("there is no snapshot with the name {name:?}")))
    }

    /// Runs a rehearsal twice, each time until a power cut. The node is down afterwards.
    pub(super) async fn rehearse(&mut self, name: &str, node: usize) -> StepResult {
        let (snapshot, backups) = (self.saved_snapshot(name)?, self.cluster.snapshot_files(node));
        self.cluster.trace().event("world", "world", format_args!("{NEW_CLUSTER}n{}", node + 1));
        self.copy_keys.insert(node, self.snapshot_keys[name].clone());
        self.cluster.apply_change(ClusterChange::Rehearse(node, snapshot)).await?;
        for _ in 0..2 {
            self.cluster.apply_change(ClusterChange::Start(node)).await?;
            self.unseal(node, WITHIN).await.map_err(liveness_violation)?;
            tokio::time::sleep(REHEARSAL_TIME).await;
            if self.cluster.snapshot_files(node) != backups {
                return Err(Violation::safety(
                    "backups-kept",
                    format!("the rehearsal on n{} changed backups", node + 1),
                ));
            }
            let write = self.call_despite_stalls(node, Method::POST, LATER, Some(json!({ "data": { "v": 1 } }))).await;
            let read = self.call_despite_stalls(node, Method::GET, LATER, None).await;
            let statuses = [write, read].map(|answer| answer.map(|answer| answer.status));
            if statuses != [Some(400), Some(404)] {
                let what = format!("the rehearsal on n{} answers a write and its read with {statuses:?}", node + 1);
                return Err(Violation::safety("restored", what));
            }
            self.cluster.apply_change(ClusterChange::PowerCut(vec![node])).await?;
        }
        self.copy_keys.remove(&node);
        Ok(())
    }

    pub(super) async fn schedule_snapshots(&mut self, interval: Duration) -> StepResult {
        let (interval, folder) = (interval.as_secs(), self.cluster.snapshot_folder());
        let schedule = json!({
            "interval": interval, "retain": 3, "storage_type": "local", "path_prefix": folder, "local_max_space": 0
        });
        self.write_schedule(schedule).await
    }

    pub(super) async fn schedule_uploads(&mut self, interval: Duration) -> StepResult {
        self.cluster.apply_change(ClusterChange::AddBucket).await?;
        let endpoint = format!("http://{}:80", std::net::IpAddr::from(bucket::ADDRESS));
        let schedule = json!({
            "interval": interval.as_secs(), "retain": 3, "latest": true, "storage_type": "aws-s3", "path_prefix": "raft",
            "aws_s3_bucket": bucket::NAME, "aws_s3_region": "sim-1", "aws_s3_endpoint": endpoint,
            "aws_s3_force_path_style": true, "aws_access_key_id": "simulated", "aws_secret_access_key": "simulated"
        });
        self.write_schedule(schedule).await
    }

    async fn write_schedule(&self, mut schedule: Value) -> StepResult {
        schedule["verify_interval"] = VERIFY_SECONDS.into();
        self.call_leader(Method::POST, SCHEDULE, Some(schedule)).await.map(drop)
    }

    pub(super) async fn expect_snapshots(&mut self, count: usize, within: Duration) -> StepResult {
        let end = tokio::time::Instant::now() + within;
        let mut seen = BTreeSet::new();
        loop {
            let mut said = None;
            if let Ok(active) = self.wait_active(within).await {
                said = self.call(active, Method::GET, STATUS, None).await;
            }
            let url = said.as_ref().and_then(|said| said.body["data"]["last_snapshot_url"].as_str());
            seen.extend(url.filter(|url| !url.is_empty()).map(str::to_string));
            // The first snapshot may be older than this step.
            if seen.len() > count {
                self.expect_intact_backups()?;
                return self.expect_foreign_backups();
            }
            if tokio::time::Instant::now() > self.extended_deadline(end) {
                return Err(liveness_violation(format!(
                    "only the snapshots {seen:?} were taken within {within:?}: {said:?}"
                )));
            }
            self.wait_before_poll(end).await;
        }
    }

    /// Checks that each file with the name of a finished snapshot is complete, and has the right checksums.
    pub(super) fn expect_intact_backups(&self) -> StepResult {
        for node in (0..self.cluster.size()).filter(|node| !self.damage_budget.is_damaged(*node)) {
            let files = self.cluster.snapshot_files(node).into_iter();
            for path in files.filter(|path| path.extension().is_some_and(|ending| ending == "snap")) {
                let Some(content) = self.cluster.file_content(node, &path) else { continue };
                let mut reader = Reader::default();
                if let Err(error) = reader.push(&content).and_then(|_| reader.finish()) {
                    let what = format!("{} on n{} cannot be restored: {error}", path.display(), node + 1);
                    return Err(Violation::safety("backups-intact", what));
                }
            }
        }
        Ok(())
    }

    pub(super) fn expect_foreign_backups(&self) -> StepResult {
        for (node, path) in &self.foreign_backups {
            if !self.cluster.snapshot_files(*node).contains(path) {
                let what = format!("n{} has deleted {}, a snapshot of the lost cluster", node + 1, path.display());
                return Err(Violation::safety("backups-kept", what));
            }
        }
        Ok(())
    }

    pub(super) async fn expect_disk_full(&mut self, node: usize, within: Duration) -> StepResult {
        let end = tokio::time::Instant::now() + within;
        let text = json!({ "data": { "v": 1 } });
        loop {
            let write = self.call(node, Method::POST, LATER, Some(text.clone())).await;
            let refused =
                write.as_ref().is_some_and(|said| said.status == 503 && said.body.to_string().contains("full"));
            let deleted = self.call(node, Method::DELETE, LATER, None).await.map(|said| said.status);
            let saved = self.call_snapshot_api(node, Method::GET, Bytes::new()).await.map(|said| said.0);
            if refused && deleted == Some(204) && saved == Some(200) {
                return Ok(());
            }
            if tokio::time::Instant::now() > self.extended_deadline(end) {
                let what = format!(
                    "n{} has little space and answers a write, a deletion and a snapshot with {write:?}, {deleted:?}, {saved:?}",
                    node + 1
                );
                return Err(liveness_violation(what));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Returns the status of a restore. The loads are divided between both routes.
    pub(super) async fn send_restore(&self, node: usize, snapshot: Bytes) -> Option<u16> {
        let scenario = &self.scenario;
        let is_forced = scenario.access.is_some() || scenario.leases.is_some() || scenario.objects.is_some();
        let path = if is_forced { format!("{SNAPSHOT}-force") } else { SNAPSHOT.to_string() };
        self.call_raw_as(&self.keys.token, node, Method::POST, &path, snapshot).await.map(|(status, _)| status)
    }

    pub(super) async fn call_snapshot_api(&self, node: usize, method: Method, body: Bytes) -> Option<(u16, Bytes)> {
        self.call_raw_as(&self.keys.token, node, method, SNAPSHOT, body).await
    }

    pub(super) async fn call_raw_as(
        &self,
        token: &str,
        node: usize,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Option<(u16, Bytes)> {
        let call = self.http.call_raw(self.cluster.address(node), method.clone(), path, token, body, None);
        let answer = tokio::time::timeout(DEADLINE, call).await.ok().and_then(Result::ok);
        let status = answer.as_ref().map_or(0, |answer| answer.0);
        self.cluster.trace().event("load", "api", format_args!("n{} {method} {path} {status}", node + 1));
        answer
    }
}

fn liveness_violation(what: String) -> Violation {
    Violation::liveness("serves-again", what)
}
