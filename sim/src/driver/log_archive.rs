//! The property `restore-points`: each time that the status advertises can be loaded until it expires. The result has the
//! writes before its restore point, and no later one. The versions of one secret connect states with times; the server
//! compares the hash of all other records.

use std::time::Duration;

use holdfast_base::runtime::UnixTime;
use hyper::Method;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::snapshots::VERIFY_SECONDS;
use super::{Driver, StepResult};
use crate::base::outcome::Violation;
use crate::cluster::ClusterChange;
use crate::history::SKEW;
use crate::services::bucket;

const PROPERTY: &str = "restore-points";

const SCHEDULES: &str = "/v1/sys/storage/raft/snapshot-auto";

const LOADED: &str = "/v1/sys/storage/raft/snapshot-load";

const PROBE: &str = "/v1/secret/data/archive-probe";

const INTERVAL_SECONDS: u64 = 30;

const RETAIN: u64 = 4;

/// Age up to which a time certainly has not expired.
const WINDOW: Duration = Duration::from_secs(INTERVAL_SECONDS * RETAIN - 2);

const POLL: Duration = Duration::from_millis(250);

/// Time for writing the schedule.
const WITHIN: Duration = Duration::from_secs(60);

/// Number of failed loads of one time that the faults of the bucket can explain.
const FAILURES_MAX: u32 = 12;

/// The results of earlier steps.
#[derive(Default)]
pub(super) struct ArchiveHistory {
    /// Each write with the timeline that has it.
    writes: Vec<(String, ProbeWrite)>,
    /// After a wrong clock, advertised times must still load, but they say nothing about writes or about the expiry.
    pub(super) has_moved_clock: bool,
    /// Whether a recovery has lost a key. Only then may the status move times to `periods_without_key`.
    pub(super) has_lost_key: bool,
    url: Value,
    periods: Vec<ArchivePeriod>,
    periods_without_key: Vec<ArchivePeriod>,
}

#[derive(Clone, Copy, Debug)]
struct ProbeWrite {
    version: u64,
    /// Both times are by the clock of the server.
    created: UnixTime,
    acknowledged_by: UnixTime,
    sent: Instant,
}

#[derive(Clone, Debug)]
struct ArchivePeriod {
    timeline: String,
    from: UnixTime,
    to: UnixTime,
}

impl ArchiveHistory {
    /// Returns whether the status lists each time of `old` that is not before `start`.
    fn keeps(&self, old: &ArchivePeriod, start: UnixTime) -> bool {
        let without_key = self.periods_without_key.iter().filter(|_| self.has_lost_key);
        let listed = self.periods.iter().chain(without_key).filter(|new| new.timeline == old.timeline);
        let mut next = old.from.max(start);
        while let Some(new) = listed.clone().find(|new| (new.from..=new.to).contains(&next)) {
            next = UnixTime(new.to.0 + 1);
        }
        next > old.to
    }
}

impl ArchivePeriod {
    fn parse_list(periods: &Value) -> Vec<ArchivePeriod> {
        periods.as_array().into_iter().flatten().filter_map(ArchivePeriod::parse).collect()
    }

    fn parse(period: &Value) -> Option<ArchivePeriod> {
        let timeline = period["timeline"].as_str()?.to_string();
        Some(ArchivePeriod { timeline, from: parse_time(&period["from"])?, to: parse_time(&period["to"])? })
    }

    fn includes(&self, write: &ProbeWrite) -> bool {
        self.from.plus(SKEW) < write.created && write.acknowledged_by.plus(SKEW) < self.to
    }
}

impl ProbeWrite {
    /// Returns the earliest time that the server must still keep.
    fn window_start(&self) -> UnixTime {
        UnixTime(self.created.plus(self.sent.elapsed()).0 - UnixTime(0).plus(WINDOW).0)
    }
}

impl Driver {
    pub(super) async fn archive_log(&mut self) -> StepResult {
        self.cluster.apply_change(ClusterChange::AddBucket).await?;
        let schedule = json!({
            "interval": INTERVAL_SECONDS, "retain": RETAIN, "archive_interval": 3, "verify_interval": VERIFY_SECONDS,
            "storage_type": "aws-s3",
            "path_prefix": "log", "aws_s3_bucket": bucket::NAME, "aws_s3_region": "sim-1",
            "aws_s3_endpoint": format!("http://{}:80", std::net::IpAddr::from(bucket::ADDRESS)),
            "aws_s3_force_path_style": true, "aws_access_key_id": "simulated", "aws_secret_access_key": "simulated"
        });
        self.write_archive_schedule(schedule).await
    }

    pub(super) async fn archive_log_locally(&self) -> StepResult {
        let schedule = json!({
            "interval": INTERVAL_SECONDS, "retain": RETAIN, "archive_interval": 1, "verify_interval": VERIFY_SECONDS,
            "storage_type": "local",
            "path_prefix": format!("{}/log", self.cluster.snapshot_folder()), "local_max_space": 0
        });
        self.write_archive_schedule(schedule).await
    }

    async fn write_archive_schedule(&self, schedule: Value) -> StepResult {
        let (path, end) = (format!("{SCHEDULES}/config/log"), Instant::now() + WITHIN);
        loop {
            match self.call_archive_api(Method::POST, &path, Some(schedule.clone())).await {
                (200..300, _) => return Ok(()),
                answer => self.wait_for_archive(end, &format!("the schedule was refused: {answer:?}")).await?,
            }
        }
    }

    pub(super) async fn expect_restore_points(&mut self, within: Duration) -> StepResult {
        let (earlier_url, earlier) = (self.archive.url.clone(), self.archive.periods.clone());
        let write = self.write_until_archived(Instant::now() + within).await?;
        let start = write.window_start();
        // Another cluster has another archive.
        let is_comparable = earlier_url == self.archive.url && !self.archive.has_moved_clock;
        for old in earlier.iter().filter(|old| old.to >= start && is_comparable) {
            if !self.archive.keeps(old, start) {
                let what = format!("{old:?} was lost before its expiry; the archive has {:?}", self.archive.periods);
                return Err(Violation::safety(PROPERTY, what));
            }
        }
        for period in self.archive.periods.iter().rev().filter(|period| period.to >= start).take(3) {
            let from = period.from.max(start);
            let drawn = UnixTime(from.0 + self.draw.number_below(period.to.0.abs_diff(from.0) + 1) as i64);
            let among_writes = period.includes(&write).then_some(write.created);
            for time in [drawn, period.to].into_iter().chain(among_writes) {
                self.check_restore_point(&period.timeline, time, &write, Instant::now() + within).await?;
            }
        }
        Ok(())
    }

    /// Writes versions until the archive has some of them. Returns the first of those.
    async fn write_until_archived(&mut self, end: Instant) -> Result<ProbeWrite, Violation> {
        let mut writes = Vec::new();
        loop {
            let sent = Instant::now();
            let (_, body) = self.call_archive_api(Method::POST, PROBE, Some(json!({ "data": { "v": 1 } }))).await;
            if let Some((version, created)) = parse_version(&body["data"]) {
                writes.push(ProbeWrite { version, created, acknowledged_by: created.plus(sent.elapsed()), sent });
            }
            let (_, status) = self.call_archive_api(Method::GET, &format!("{SCHEDULES}/status/log"), None).await;
            let periods = ArchivePeriod::parse_list(&status["data"]["archive_periods"]);
            let with_timeline = |write: &ProbeWrite| {
                periods.iter().rfind(|period| period.includes(write)).map(|period| (period.timeline.clone(), *write))
            };
            let archived: Vec<(String, ProbeWrite)> = writes.iter().filter_map(with_timeline).collect();
            if let [(_, first), _, _, ..] = archived[..] {
                self.archive.writes.extend(archived);
                self.archive.periods_without_key =
                    ArchivePeriod::parse_list(&status["data"]["archive_periods_without_key"]);
                (self.archive.url, self.archive.periods) = (status["data"]["archive_url"].clone(), periods);
                return Ok(first);
            }
            self.wait_for_archive(end, &format!("new writes did not become restorable: {status}")).await?;
        }
    }

    async fn check_restore_point(
        &self,
        timeline: &str,
        time: UnixTime,
        clock: &ProbeWrite,
        end: Instant,
    ) -> StepResult {
        let subject = format!("{} in the timeline {timeline}", time.rfc3339());
        let violation = |what: String| Err(Violation::safety(PROPERTY, format!("{subject} {what}")));
        let mut failures = 0;
        let (point, found) = loop {
            let loaded = self.load_restore_point(timeline, time, end).await?;
            let (data, text) = (&loaded["data"], loaded.to_string());
            if let (Some(point), Some(id)) = (parse_time(&data["time"]), data["snapshot_id"].as_str()) {
                let (status, body) =
                    self.call_archive_api(Method::GET, &format!("{PROBE}?read_snapshot_id={id}"), None).await;
                self.call_archive_api(Method::DELETE, &format!("{LOADED}/{id}"), None).await;
                if matches!(status, 200 | 404) {
                    break (point, parse_version(&body["data"]["metadata"]));
                }
            }
            if time < clock.window_start() {
                return Ok(());
            }
            failures += u32::from(data["status"] == "error");
            // No fault of the bucket explains these errors.
            let is_wrong = ["NoSuchKey", "state differs", "restorable"].iter().any(|words| text.contains(words));
            if is_wrong || failures > FAILURES_MAX {
                return violation(format!("is advertised, but cannot be loaded: {text}"));
            }
            self.wait_for_archive(end, &format!("{subject} was not loaded: {text}")).await?;
        };
        if self.archive.has_moved_clock && point <= time {
            return Ok(());
        }
        let (version, created) = found.unwrap_or_default();
        if point > time || created > point.plus(SKEW) {
            return violation(format!("has the point {} and a write of {}", point.rfc3339(), created.rfc3339()));
        }
        let is_lost = |write: &ProbeWrite| write.acknowledged_by.plus(SKEW) < point && write.version > version;
        match self.archive.writes.iter().find(|(name, write)| name == timeline && is_lost(write)) {
            Some((_, lost)) => violation(format!("has version {version}, but not the earlier write {}", lost.version)),
            None => Ok(()),
        }
    }

    /// Tries once to load a time. Returns the last answer.
    async fn load_restore_point(&self, timeline: &str, time: UnixTime, end: Instant) -> Result<Value, Violation> {
        let (_, listed) = self.call_archive_api(Method::GET, &format!("{LOADED}?list=true"), None).await;
        for id in listed["data"]["keys"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            self.call_archive_api(Method::DELETE, &format!("{LOADED}/{id}?force=true"), None).await;
        }
        let body = json!({ "time": time.rfc3339(), "timeline": timeline });
        let mut answer =
            self.call_archive_api(Method::POST, &format!("{SCHEDULES}/snapshot-load/log"), Some(body)).await.1;
        while answer["data"]["status"] == "loading" {
            self.wait_for_archive(end, &format!("a load did not end: {answer}")).await?;
            let path = format!("{LOADED}/{}", answer["data"]["snapshot_id"].as_str().unwrap_or_default());
            answer = self.call_archive_api(Method::GET, &path, None).await.1;
        }
        Ok(answer)
    }

    /// Calls the active node. The status is 0 without an answer.
    async fn call_archive_api(&self, method: Method, path: &str, body: Option<Value>) -> (u16, Value) {
        let Ok(active) = self.wait_active(WITHIN).await else { return (0, Value::Null) };
        self.call(active, method, path, body).await.map(|answer| (answer.status, answer.body)).unwrap_or_default()
    }

    /// Pauses before the next attempt, or fails with `problem` after the deadline.
    async fn wait_for_archive(&self, end: Instant, problem: &str) -> StepResult {
        if Instant::now() > self.extended_deadline(end) {
            return Err(Violation::liveness(PROPERTY, problem.to_string()));
        }
        sleep(POLL).await;
        Ok(())
    }
}

fn parse_time(value: &Value) -> Option<UnixTime> {
    UnixTime::parse_rfc3339(value.as_str()?)
}

fn parse_version(metadata: &Value) -> Option<(u64, UnixTime)> {
    metadata["version"].as_u64().zip(parse_time(&metadata["created_time"]))
}
