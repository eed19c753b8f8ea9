//! An operator restores an earlier state, undoes that, and undoes each undo. The step checks three properties by the
//! answers that clients get:
//!
//! - `restored`: after the restore, all objects are as in the backup, including revocations, keys, leases and schedules.
//! - `exact-undo`: after an undo, all objects are as they were just before the restore or the undo that it reverses.
//! - `discarded-writes-kept`: the undo file that the history names can be loaded.

use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::loaded_snapshots::{LOAD, WITHIN, require};
use super::{Driver, StepResult};
use crate::base::outcome::Violation;
use crate::check::plaintext::secret_marker;
use crate::check::support::restores::REPLACED;
use crate::cluster::ClusterChange;
use crate::cluster::http::HttpResponse;
use crate::fault::ServiceFaultMode;
use crate::scenario::NodeSelector;

const HISTORY: &str = "sys/storage/raft/history";
const LOOKUP: &str = "auth/token/lookup-self";
const EXACT_UNDO: &str = "exact-undo";

/// The objects of one step. Their names begin with `name`.
#[derive(Default)]
struct Model {
    name: String,
    /// Tokens that work in the backup, and that are refused in the present.
    earlier_tokens: Vec<String>,
    later_token: String,
    later_ciphertext: Value,
    /// The id and the user of a later lease.
    later_account: Option<(Value, Value)>,
}

/// The states of the model. Each has another value of the secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Backup,
    /// The state just before the restore.
    Present,
    /// The backup with one write from after the restore.
    ChangedBackup,
}

enum Backup {
    Snapshot(Bytes),
    /// A time of the log archive.
    Time(Value),
    UndoFile(Value),
}

impl Driver {
    /// Ends with the data that the restore has replaced, so the clients' models stay true.
    pub(super) async fn restore_and_undo(
        &mut self,
        is_to_time: bool,
        who: Option<&NodeSelector>,
        bind: Option<&str>,
    ) -> StepResult {
        // The clients' models know no writes that vanish and return.
        self.stop_load().await;
        self.has_had_accident = true;
        let (model, backup) = self.prepare_model(is_to_time).await?;
        self.check_model(&model, Stage::Present, "expected-status").await?;

        let dying = self.select_dying(who, bind).await?;
        let mut undo_file = self.restore_once(&backup, &dying).await?;
        self.check_model(&model, Stage::Backup, "restored").await?;
        let token = self.create_token("root").await?;
        self.write_secret(&token, &model.name, Stage::ChangedBackup).await?;
        self.revoke_token(&token).await?;

        let mut dying = self.select_dying(who, bind).await?;
        for stage in [Stage::Present, Stage::ChangedBackup, Stage::Present] {
            undo_file = self.restore_once(&undo_file, &std::mem::take(&mut dying)).await?;
            self.check_model(&model, stage, EXACT_UNDO).await?;
        }
        self.remove_model(&model).await
    }

    async fn select_dying(&mut self, who: Option<&NodeSelector>, bind: Option<&str>) -> Result<Vec<usize>, Violation> {
        match who {
            Some(who) => self.select_nodes(who, bind).await,
            None => Ok(Vec::new()),
        }
    }

    async fn prepare_model(&self, is_to_time: bool) -> Result<(Model, Backup), Violation> {
        let name = format!("back{:x}", self.draw.next_u64());
        // Each phase revokes its token at its end, so that a request without an answer cannot take effect later.
        let token = self.create_token("root").await?;
        let has_service = self.lease_workload.is_some()
            && self.cluster.accounts().is_some_and(|accounts| accounts.fault_mode() == ServiceFaultMode::Well);
        for (suffix, kind) in
            [("", "kv-v2"), ("-transit", "transit"), ("-service", if has_service { "sample" } else { "kv" })]
        {
            // A repetition finds the path in use.
            self.call_until_served(
                &token,
                Method::POST,
                &format!("sys/mounts/{name}{suffix}"),
                json!({ "type": kind }),
            )
            .await?;
        }
        self.call_successfully(&token, Method::POST, &format!("{name}-transit/keys/k"), json!({})).await?;
        let (role, orphan) = (
            json!({ "allowed_entity_aliases": [name], "orphan": true }),
            json!({ "policies": ["default"], "entity_alias": name }),
        );
        self.call_successfully(&token, Method::POST, &format!("auth/token/roles/{name}"), role).await?;
        let of_entity = self
            .call_successfully(&token, Method::POST, &format!("auth/token/create/{name}"), orphan)
            .await?
            .body["auth"]
            .take();
        let secret = json!({ "data": { "v": 1 } });
        self.call_successfully(&token, Method::POST, &format!("{name}/data/destroyed"), secret.clone()).await?;
        let revoked = self.create_token("default").await?;
        // This write is the last one, so a time that has it has all the others.
        self.write_secret(&token, &name, Stage::Backup).await?;
        self.revoke_token(&token).await?;
        let backup = if is_to_time {
            self.find_time_with_secret(&name).await?
        } else {
            Backup::Snapshot(self.download_snapshot(self.draw.choose(&self.members()), Instant::now() + WITHIN).await?)
        };

        let token = self.create_token("root").await?;
        let entity = format!("identity/entity/id/{}", of_entity["entity_id"].as_str().unwrap_or_default());
        let schedule = json!({ "interval": "1h", "storage_type": "local", "path_prefix": format!("/{name}"), "local_max_space": 0 });
        self.write_secret(&token, &name, Stage::Present).await?;
        self.call_successfully(&token, Method::DELETE, &format!("{name}/metadata/destroyed"), Value::Null).await?;
        for (path, body) in [
            (format!("{name}/data/later"), secret),
            (format!("{name}-transit/keys/k/rotate"), json!({})),
            (entity, json!({ "disabled": true })),
            (format!("sys/config/auditing/request-headers/{name}"), json!({})),
            (format!("sys/storage/raft/snapshot-auto/config/{name}"), schedule),
        ] {
            self.call_successfully(&token, Method::POST, &path, body).await?;
        }
        self.revoke_token(&token).await?;
        self.revoke_token(&revoked).await?;
        let (root, encrypt) = (&self.keys.token, format!("{name}-transit/encrypt/k"));
        let later_ciphertext = self
            .call_successfully(root, Method::POST, &encrypt, json!({ "plaintext": "YQ==" }))
            .await?
            .body["data"]["ciphertext"]
            .take();
        let mut later_account = None;
        if has_service {
            let mut lease =
                self.call_successfully(root, Method::GET, &format!("{name}-service/creds"), Value::Null).await?.body;
            later_account = Some((lease["lease_id"].take(), lease["data"]["username"].take()));
        }
        let earlier_tokens = vec![revoked, of_entity["client_token"].as_str().unwrap_or_default().to_string()];
        let later_token = self.create_token("default").await?;
        Ok((Model { name, earlier_tokens, later_token, later_ciphertext, later_account }, backup))
    }

    fn secret_value(&self, stage: Stage) -> String {
        format!("{} {stage:?}", secret_marker(self.cluster.seed()))
    }

    async fn write_secret(&self, token: &str, mount: &str, stage: Stage) -> StepResult {
        let body = json!({ "data": { "v": self.secret_value(stage) } });
        self.call_successfully(token, Method::POST, &format!("{mount}/data/k"), body).await.map(drop)
    }

    /// Waits until the newest time that the log archive advertises has the secret of this mount.
    async fn find_time_with_secret(&self, mount: &str) -> Result<Backup, Violation> {
        let end = Instant::now() + WITHIN;
        loop {
            let status = self.read_as_root("sys/storage/raft/snapshot-auto/status/log").await?;
            if status.status == 404 {
                return Err(Violation::harness("this step needs an earlier `archive-log` or `archive-log-locally`"));
            }
            if let Some(period) = status.body["data"]["archive_periods"].as_array().and_then(|periods| periods.last()) {
                let time = Backup::Time(period["to"].clone());
                let id = self.load_backup(&time).await?;
                if self.read_as_root(&format!("{mount}/data/k?read_snapshot_id={id}")).await?.status == 200 {
                    return Ok(time);
                }
            }
            self.pause_or_fail(end, &format!("new writes did not become restorable: {status:?}")).await?;
        }
    }

    async fn check_model(&self, model: &Model, stage: Stage, property: &'static str) -> StepResult {
        let (name, root) = (&model.name, self.keys.token.as_str());
        let answer = self.read_as_root(&format!("{name}/data/k")).await?;
        let has_value = answer.body["data"]["data"]["v"] == self.secret_value(stage);
        require(has_value, property, &format!("in the stage {stage:?}, the secret"), &answer)?;

        // Each probe has the statuses that it gets in the backup and in the present.
        let read = |token, path: String, statuses| (token, Method::GET, path, Value::Null, statuses);
        let decryption = json!({ "ciphertext": model.later_ciphertext });
        let mut probes = vec![
            read(root, format!("{name}/data/destroyed"), [200, 404]),
            read(root, format!("{name}/data/later"), [404, 200]),
            read(model.later_token.as_str(), LOOKUP.into(), [403, 200]),
            read(root, format!("sys/config/auditing/request-headers/{name}"), [400, 200]),
            read(root, format!("sys/storage/raft/snapshot-auto/config/{name}"), [404, 200]),
            (root, Method::POST, format!("{name}-transit/decrypt/k"), decryption, [400, 200]),
        ];
        probes.extend(model.earlier_tokens.iter().map(|token| read(token.as_str(), LOOKUP.into(), [200, 403])));
        if let Some((lease, user)) = &model.later_account {
            probes.push((root, Method::POST, "sys/leases/lookup".into(), json!({ "lease_id": lease }), [400, 200]));
            let accounts = self.cluster.accounts().map(|accounts| accounts.all()).unwrap_or_default();
            if !accounts.iter().any(|account| *user == account.name && account.removed_ns.is_none()) {
                return Err(Violation::safety(property, format!("in the stage {stage:?}, the account {user} is gone")));
            }
        }
        for (token, method, path, body, statuses) in probes {
            let answer = self.call_until_served(token, method, &path, body).await?;
            let expected = statuses[usize::from(stage == Stage::Present)];
            let request = format!("in the stage {stage:?}, {path} must get {expected}, but");
            require(answer.status == expected, property, &request, &answer)?;
        }
        Ok(())
    }

    async fn remove_model(&self, Model { name, .. }: &Model) -> StepResult {
        for path in [format!("sys/storage/raft/snapshot-auto/config/{name}"), format!("sys/mounts/{name}-service")] {
            self.call_successfully(&self.keys.token, Method::DELETE, &path, Value::Null).await?;
        }
        Ok(())
    }

    /// Repeats a restore until the history shows it. Returns its undo file.
    async fn restore_once(&self, backup: &Backup, mut dying: &[usize]) -> Result<Backup, Violation> {
        let (before, end) = (self.last_history_entry().await?["id"].take(), Instant::now() + WITHIN);
        let mut entry = loop {
            let id = self.load_backup(backup).await?;
            // An attempt without an answer may have taken effect meanwhile.
            let last = self.last_history_entry().await?;
            if last["id"] != before {
                self.unload_any_snapshot().await?;
                break last;
            }
            let (through, path) = (self.draw.choose(&self.members()), format!("/v1/{HISTORY}/restore"));
            let restore = self.call(through, Method::POST, &path, Some(json!({ "snapshot_id": id })));
            let (answer, killed) = tokio::join!(restore, self.kill_soon(std::mem::take(&mut dying)));
            killed?;
            let last = self.last_history_entry().await?;
            if last["id"] != before {
                break last;
            }
            if let Some(answer @ HttpResponse { status: 200, .. }) = &answer {
                require(false, "restored", "a restore that the history lacks", answer)?;
            }
            self.pause_or_fail(end, &format!("the backup was not restored: {answer:?}")).await?;
        };
        self.cluster.trace_event(format_args!("{REPLACED}"));
        Ok(Backup::UndoFile(entry["undo_file"].take()))
    }

    async fn kill_soon(&self, nodes: &[usize]) -> StepResult {
        if nodes.is_empty() {
            return Ok(());
        }
        tokio::time::sleep(self.draw.duration(&(Duration::ZERO..Duration::from_millis(300)))).await;
        self.cluster.apply_change(ClusterChange::Crash(nodes.to_vec())).await?;
        for node in nodes {
            self.cluster.apply_change(ClusterChange::Start(*node)).await?;
        }
        for node in nodes {
            self.unseal(*node, WITHIN).await.map_err(|what| Violation::liveness("serves-again", what))?;
        }
        Ok(())
    }

    async fn last_history_entry(&self) -> Result<Value, Violation> {
        let answer = self.call_successfully(&self.keys.token, Method::GET, HISTORY, Value::Null).await?;
        Ok(answer.body["data"]["entries"].as_array().and_then(|entries| entries.last()).cloned().unwrap_or_default())
    }

    /// Returns the id of the backup when it is loaded.
    async fn load_backup(&self, backup: &Backup) -> Result<String, Violation> {
        let (root, path, end) = (&self.keys.token, format!("{HISTORY}/load"), Instant::now() + WITHIN);
        let begin_load = |body| self.call_until_served(root, Method::POST, &path, body);
        loop {
            self.unload_any_snapshot().await?;
            let mut status: Value = match backup {
                Backup::Snapshot(bytes) => {
                    let active =
                        self.wait_active(WITHIN).await.map_err(|what| Violation::liveness("serves-again", what))?;
                    let answer =
                        self.call_raw_as(root, active, Method::POST, &format!("/v1/{LOAD}"), bytes.clone()).await;
                    answer.and_then(|(_, body)| serde_json::from_slice(&body).ok()).unwrap_or_default()
                }
                Backup::Time(time) => begin_load(json!({ "time": time })).await?.body,
                Backup::UndoFile(name) => begin_load(json!({ "undo_file": name })).await?.body,
            };
            let id = status["data"]["snapshot_id"].as_str().unwrap_or_default().to_string();
            while status["data"]["status"] == "loading" {
                self.pause_or_fail(end, "a backup did not load").await?;
                status = self.read_as_root(&format!("{LOAD}/{id}")).await?.body;
            }
            if status["data"]["status"] == "ready" {
                return Ok(id);
            }
            let failure = format!("a backup cannot be loaded: {status}");
            self.pause_or_fail(end, &failure).await.map_err(|late| match backup {
                Backup::UndoFile(_) => Violation::safety("discarded-writes-kept", failure.clone()),
                Backup::Snapshot(_) | Backup::Time(_) => late,
            })?;
        }
    }
}
