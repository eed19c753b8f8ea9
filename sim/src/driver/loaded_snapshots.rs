//! An operator deletes the wrong things, and brings them back from a loaded snapshot. The steps compare every answer
//! with a model: `snapshot-reads` (I16) for the snapshot, and `exact-recovery` (I17) for the live data.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{Driver, StepResult, api::PAUSE};
use crate::base::outcome::Violation;
use crate::check::plaintext::secret_marker;
use crate::cluster::http::HttpResponse;

pub(super) const LOAD: &str = "sys/storage/raft/snapshot-load";

/// Longest time for one request with its repetitions, and for the copy of the mount.
pub(super) const WITHIN: Duration = Duration::from_secs(150);

/// Number of secrets in each mount. Most seeds have smaller pages.
const SECRETS: usize = 8;

const READS: &str = "snapshot-reads";
const RECOVERY: &str = "exact-recovery";

/// Values by the names of their secrets.
type Secrets = BTreeMap<String, String>;

/// The model of one mistake.
pub(super) struct Accident {
    /// Name of the policy, and of the mount whose secrets were changed.
    name: String,
    /// Path of the mount that was disabled.
    lost_mount: String,
    snapshot: Bytes,
    /// Id of the last load.
    id: String,
    /// The secrets of each mount in the snapshot.
    saved: Secrets,
    live: Secrets,
    /// A token whose policy allowed everything in the snapshot. Today it may update `k0`, and recover only `k2`.
    reader: String,
}

impl Driver {
    pub(super) async fn delete_by_mistake(&mut self) -> StepResult {
        let name = format!("past{:x}", self.draw.next_u64());
        let (lost_mount, marker) = (format!("{name}-lost"), secret_marker(self.cluster.seed()));
        let saved: Secrets = (0..SECRETS).map(|at| (format!("k{at}"), format!("{marker} old {at}"))).collect();
        let policy = format!("sys/policies/acl/{name}");

        // Each phase revokes its token at its end, so that a request without an answer cannot take effect later.
        let token = self.create_token("root").await?;
        for mount in [&name, &lost_mount] {
            // A repetition finds the path in use. The writes below show whether the mount exists.
            self.call_until_served(&token, Method::POST, &format!("sys/mounts/{mount}"), json!({ "type": "kv-v2" }))
                .await?;
            for (key, value) in &saved {
                self.call_successfully(
                    &token,
                    Method::POST,
                    &format!("{mount}/data/{key}"),
                    json!({ "data": { "v": value } }),
                )
                .await?;
            }
        }
        self.call_successfully(&token, Method::POST, &policy, json!({ "policy": old_policy(&name) })).await?;
        self.revoke_token(&token).await?;
        let reader = self.create_token(&name).await?;
        let snapshot = self.download_snapshot(self.draw.choose(&self.members()), Instant::now() + WITHIN).await?;

        let (token, mut live) = (self.create_token("root").await?, saved.clone());
        for at in 0..=SECRETS {
            let (key, value) = (format!("k{at}"), format!("{marker} new {at}"));
            if at < SECRETS && self.draw.one_in(2) {
                self.call_successfully(&token, Method::DELETE, &format!("{name}/metadata/{key}"), Value::Null).await?;
                live.remove(&key);
            } else {
                self.call_successfully(
                    &token,
                    Method::POST,
                    &format!("{name}/data/{key}"),
                    json!({ "data": { "v": value } }),
                )
                .await?;
                live.insert(key, value);
            }
        }
        let rule = format!(
            r#"path "{name}/data/k0" {{ capabilities = ["read", "create", "update"] }}
               path "{name}/data/k2" {{ capabilities = ["read", "recover"] }}"#
        );
        self.call_successfully(&token, Method::POST, &policy, json!({ "policy": rule })).await?;
        self.call_successfully(&token, Method::DELETE, &format!("sys/mounts/{lost_mount}"), Value::Null).await?;
        self.revoke_token(&token).await?;
        self.has_had_accident = true;
        self.accident = Some(Accident { name, lost_mount, snapshot, id: String::new(), saved, live, reader });
        Ok(())
    }

    /// Returns during the copy of the mount, unless the copy is quicker than the operator's look at its status.
    pub(super) async fn begin_recovery(&mut self) -> StepResult {
        let mut accident = self.take_accident()?;
        self.check_snapshot_reads(&mut accident).await?;
        let (path, end) = (format!("sys/mounts/{}", accident.lost_mount), Instant::now() + WITHIN);
        self.call_with_snapshot(&mut accident, &self.keys.token, Method::PUT, &format!("{path}?")).await?;
        while self.read_as_root(&format!("{LOAD}/{}", accident.id)).await?.body["data"]["mount_recovery"]["copied_records"]
            == 0
        {
            self.pause_or_fail(end, "the copy of a mount did not begin").await?;
        }
        self.accident = Some(accident);
        Ok(())
    }

    pub(super) async fn finish_recovery(&mut self) -> StepResult {
        let mut accident = self.take_accident()?;
        let (name, root) = (accident.name.clone(), self.keys.token.as_str());
        let (mount, end) = (format!("sys/mounts/{}", accident.lost_mount), Instant::now() + WITHIN);
        while self.read_as_root(&mount).await?.status != 200 {
            let answer = self.call_with_snapshot(&mut accident, root, Method::PUT, &format!("{mount}?")).await?;
            self.pause_or_fail(end, &format!("{mount} was not recovered: {answer:?}")).await?;
        }
        self.check_live_secrets(&accident.lost_mount, &accident.saved).await?;
        self.check_snapshot_reads(&mut accident).await?;

        let (reader, path) = (accident.reader.clone(), format!("{name}/data/k0?"));
        let answer = self.call_with_snapshot(&mut accident, &reader, Method::PUT, &path).await?;
        require(answer.status == 403, RECOVERY, "a recovery without the capability", &answer)?;
        for at in 1..=SECRETS {
            let (key, is_dry_run) = (format!("k{at}"), at % 2 == 1);
            let path = format!("{name}/data/{key}?dry_run={is_dry_run}&");
            let answer = self.call_with_snapshot(&mut accident, root, Method::PUT, &path).await?;
            let old = accident.saved.get(&key).cloned();
            require(answer.status == if old.is_some() { 200 } else { 404 }, RECOVERY, &path, &answer)?;
            accident.live.extend(old.filter(|_| !is_dry_run).map(|old| (key, old)));
        }
        let policy = format!("sys/policies/acl/{name}");
        self.call_with_snapshot(&mut accident, root, Method::PUT, &format!("{policy}?")).await?;
        let answer = self.read_as_root(&policy).await?;
        require(answer.body["data"]["policy"] == old_policy(&name), RECOVERY, &policy, &answer)?;
        self.check_live_secrets(&name, &accident.live).await?;
        self.unload_any_snapshot().await
    }

    fn take_accident(&mut self) -> Result<Accident, Violation> {
        self.accident.take().ok_or_else(|| Violation::harness("this step needs an earlier `delete-by-mistake`"))
    }

    async fn check_snapshot_reads(&self, accident: &mut Accident) -> StepResult {
        let (name, root, reader) = (accident.name.clone(), self.keys.token.as_str(), accident.reader.clone());
        for key in (0..=SECRETS).map(|at| format!("k{at}")) {
            let path = format!("{name}/data/{key}?");
            let answer = self.call_with_snapshot(accident, root, Method::GET, &path).await?;
            require(has_value(&answer, accident.saved.get(&key)), READS, &path, &answer)?;
        }
        for path in ["list", "scan"].map(|operation| format!("{name}/metadata?{operation}=true&")) {
            let answer = self.call_with_snapshot(accident, root, Method::GET, &path).await?;
            require(has_names(&answer, &accident.saved), READS, &path, &answer)?;
        }
        for (key, status) in [("k0", 403), ("k1", 403), ("k2", 200)] {
            let answer =
                self.call_with_snapshot(accident, &reader, Method::GET, &format!("{name}/data/{key}?")).await?;
            require(answer.status == status, READS, &format!("a read of {key} under today's policy"), &answer)?;
        }
        self.cluster.scan_scratch_files();
        Ok(())
    }

    async fn check_live_secrets(&self, mount: &str, expected: &Secrets) -> StepResult {
        let answer = self.read_as_root(&format!("{mount}/metadata?list=true")).await?;
        require(has_names(&answer, expected), RECOVERY, &format!("the list of {mount}"), &answer)?;
        for (key, value) in expected {
            let path = format!("{mount}/data/{key}");
            let answer = self.read_as_root(&path).await?;
            require(has_value(&answer, Some(value)), RECOVERY, &path, &answer)?;
        }
        Ok(())
    }

    /// Reads (GET) or recovers (PUT) a path that ends with `?` or `&`. Loads the snapshot whenever it is missing.
    async fn call_with_snapshot(
        &self,
        accident: &mut Accident,
        token: &str,
        method: Method,
        path: &str,
    ) -> Result<HttpResponse, Violation> {
        let parameter = if method == Method::GET { "read_snapshot_id" } else { "recover_snapshot_id" };
        let (upload, end) = (format!("/v1/{LOAD}"), Instant::now() + WITHIN);
        loop {
            let id = &accident.id;
            if !id.is_empty() {
                let answer = self
                    .call_until_served(token, method.clone(), &format!("{path}{parameter}={id}"), Value::Null)
                    .await?;
                if answer.status != 400
                    || self.read_as_root(&format!("{LOAD}/{id}")).await?.body["data"]["status"] == "ready"
                {
                    return Ok(answer);
                }
            }
            self.unload_any_snapshot().await?;
            let active = self.wait_active(WITHIN).await.map_err(|what| Violation::liveness("serves-again", what))?;
            let answer =
                self.call_raw_as(&self.keys.token, active, Method::POST, &upload, accident.snapshot.clone()).await;
            let body: Value = answer.and_then(|(_, body)| serde_json::from_slice(&body).ok()).unwrap_or_default();
            accident.id = body["data"]["snapshot_id"].as_str().unwrap_or_default().to_string();
            self.pause_or_fail(end, &format!("the snapshot did not stay loaded: {body}")).await?;
        }
    }

    pub(super) async fn unload_any_snapshot(&self) -> StepResult {
        let listed = self.read_as_root(&format!("{LOAD}?list=true")).await?;
        let Some(id) = listed.body["data"]["keys"][0].as_str() else { return Ok(()) };
        self.call_until_served(&self.keys.token, Method::DELETE, &format!("{LOAD}/{id}?force=true"), Value::Null)
            .await
            .map(drop)
    }

    pub(super) async fn create_token(&self, policy: &str) -> Result<String, Violation> {
        let body = json!({ "policies": [policy] });
        let answer = self.call_successfully(&self.keys.token, Method::POST, "auth/token/create", body).await?;
        Ok(answer.body["auth"]["client_token"].as_str().unwrap_or_default().to_string())
    }

    pub(super) async fn revoke_token(&self, token: &str) -> StepResult {
        self.call_successfully(&self.keys.token, Method::POST, "auth/token/revoke", json!({ "token": token }))
            .await
            .map(drop)
    }

    pub(super) async fn read_as_root(&self, path: &str) -> Result<HttpResponse, Violation> {
        self.call_until_served(&self.keys.token, Method::GET, path, Value::Null).await
    }

    /// Sends a request that must succeed.
    pub(super) async fn call_successfully(
        &self,
        token: &str,
        method: Method,
        path: &str,
        body: Value,
    ) -> Result<HttpResponse, Violation> {
        let answer = self.call_until_served(token, method, path, body).await?;
        require(answer.status < 300, "expected-status", path, &answer).map(|()| answer)
    }

    /// Repeats a request through random nodes until its answer is complete and certain.
    pub(super) async fn call_until_served(
        &self,
        token: &str,
        method: Method,
        path: &str,
        body: Value,
    ) -> Result<HttpResponse, Violation> {
        let (path, body, end) = (format!("/v1/{path}"), (!body.is_null()).then_some(body), Instant::now() + WITHIN);
        loop {
            match self.call_as(token, self.draw.choose(&self.members()), method.clone(), &path, body.clone()).await {
                Some(answer) if answer.status == 204 || answer.status < 429 && !answer.body.is_null() => {
                    return Ok(answer);
                }
                answer => self.pause_or_fail(end, &format!("{method} {path} was not served: {answer:?}")).await?,
            }
        }
    }

    /// Pauses before the next attempt, or reports `failure` after `end`.
    pub(super) async fn pause_or_fail(&self, end: Instant, failure: &str) -> StepResult {
        if Instant::now() > self.extended_deadline(end) {
            return Err(Violation::liveness("serves-again", failure));
        }
        tokio::time::sleep(PAUSE).await;
        Ok(())
    }
}

fn old_policy(mount: &str) -> String {
    format!(r#"path "{mount}/*" {{ capabilities = ["read", "recover"] }}"#)
}

fn has_value(answer: &HttpResponse, expected: Option<&String>) -> bool {
    expected.map_or(answer.status == 404, |value| answer.body["data"]["data"]["v"] == *value)
}

fn has_names(answer: &HttpResponse, expected: &Secrets) -> bool {
    answer.body["data"]["keys"] == json!(expected.keys().collect::<Vec<_>>())
}

pub(super) fn require(holds: bool, property: &'static str, request: &str, answer: &HttpResponse) -> StepResult {
    if holds {
        Ok(())
    } else {
        Err(Violation::safety(property, format!("{request} got an unexpected answer: {answer:?}")))
    }
}
