//! An operator rolls the cluster back, and undoes that. The step checks five properties by the answers that clients get:
//!
//! - `discarded-writes-kept`: the undo file that the history names has the discarded writes.
//! - `outside-facts-kept`: accounts, leases and ciphertexts still work.
//! - `refusals-kept`: a refused credential stays refused.
//! - `exact-undo`: the rollback and its undo leave every secret and every valid token as it was.
//! - `operations-kept`: schedules and the settings of the audit log stay.

use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::loaded_snapshots::{LOAD, WITHIN, require};
use super::{Driver, StepResult};
use crate::base::outcome::Violation;
use crate::check::plaintext::secret_marker;
use crate::cluster::ClusterChange;
use crate::cluster::http::HttpResponse;
use crate::fault::ServiceFaultMode;

const HISTORY: &str = "sys/storage/raft/history";
const LOOKUP: &str = "auth/token/lookup-self";

/// The objects of one step. Their names begin with `name`.
#[derive(Default)]
struct RollbackModel {
    name: String,
    /// The secret's value in the snapshot, and its later one.
    values: [String; 2],
    ciphertext: Value,
    /// Tokens of the snapshot that are refused today.
    refused: Vec<String>,
    later_token: String,
    /// The id and the user of a later lease.
    account: Option<(Value, Value)>,
}

/// The state that a rollback restores.
enum Backup {
    Snapshot(Bytes),
    UndoFile(Value),
}

impl Driver {
    pub(super) async fn roll_back_and_undo(&mut self, dying: &[usize]) -> StepResult {
        // The clients' models know no writes that vanish and return.
        self.stop_load().await;
        self.has_had_accident = true;
        let (model, snapshot) = self.prepare_rollback().await?;
        let undo_file = self.roll_back_once(&Backup::Snapshot(snapshot), dying).await?;
        self.check_rollback(&model, 0).await?;
        let answer = self.call_until_served(&model.later_token, Method::GET, LOOKUP, Value::Null).await?;
        require(answer.status == 403, "restored", "a token from after the snapshot", &answer)?;

        let undo_file = Backup::UndoFile(undo_file);
        let (path, end) = (format!("{}/data/k?read_snapshot_id=", model.name), Instant::now() + WITHIN);
        loop {
            let answer = self.read_as_root(&format!("{path}{}", self.load_backup(&undo_file).await?)).await?;
            if answer.status != 400 {
                require(answer.body["data"]["data"]["v"] == model.values[1], "discarded-writes-kept", &path, &answer)?;
                break;
            }
            self.pause_or_fail(end, "the undo file did not stay loaded").await?;
        }
        self.roll_back_once(&undo_file, &[]).await?;
        self.check_rollback(&model, 1).await?;
        let answer = self.call_until_served(&model.later_token, Method::GET, LOOKUP, Value::Null).await?;
        require(answer.status == 200, "exact-undo", "a token from after the snapshot", &answer)?;
        self.remove_rollback_model(&model).await
    }

    async fn prepare_rollback(&self) -> Result<(RollbackModel, Bytes), Violation> {
        let (name, marker) = (format!("back{:x}", self.draw.next_u64()), secret_marker(self.cluster.seed()));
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
        let (secret, values) = (format!("{name}/data/k"), ["old", "new"].map(|age| format!("{marker} {age}")));
        self.call_successfully(&token, Method::POST, &secret, json!({ "data": { "v": values[0] } })).await?;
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
        self.revoke_token(&token).await?;
        let revoked = self.create_token("default").await?;
        let snapshot = self.download_snapshot(self.draw.choose(&self.members()), Instant::now() + WITHIN).await?;

        let token = self.create_token("root").await?;
        let entity = format!("identity/entity/id/{}", of_entity["entity_id"].as_str().unwrap_or_default());
        let schedule = json!({ "interval": "1h", "storage_type": "local", "path_prefix": format!("/{name}"), "local_max_space": 0 });
        for (path, body) in [
            (secret, json!({ "data": { "v": values[1] } })),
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
        let ciphertext = self
            .call_successfully(root, Method::POST, &encrypt, json!({ "plaintext": "YQ==" }))
            .await?
            .body["data"]["ciphertext"]
            .take();
        let mut account = None;
        if has_service {
            let mut lease =
                self.call_successfully(root, Method::GET, &format!("{name}-service/creds"), Value::Null).await?.body;
            account = Some((lease["lease_id"].take(), lease["data"]["username"].take()));
        }
        let refused = vec![revoked, of_entity["client_token"].as_str().unwrap_or_default().to_string()];
        let later_token = self.create_token("default").await?;
        Ok((RollbackModel { name, values, ciphertext, refused, later_token, account }, snapshot))
    }

    /// Checks the state after the rollback (0) or after its undo (1).
    async fn check_rollback(&self, model: &RollbackModel, step: usize) -> StepResult {
        let (name, root) = (&model.name, &self.keys.token);
        let answer = self.read_as_root(&format!("{name}/data/k")).await?;
        require(
            answer.body["data"]["data"]["v"] == model.values[step],
            ["restored", "exact-undo"][step],
            "the secret",
            &answer,
        )?;
        let body = json!({ "ciphertext": model.ciphertext });
        let answer = self.call_until_served(root, Method::POST, &format!("{name}-transit/decrypt/k"), body).await?;
        require(answer.body["data"]["plaintext"] == "YQ==", "outside-facts-kept", "a later ciphertext", &answer)?;
        if let Some((lease, user)) = &model.account {
            let answer =
                self.call_until_served(root, Method::POST, "sys/leases/lookup", json!({ "lease_id": lease })).await?;
            let accounts = self.cluster.accounts().map(|accounts| accounts.all()).unwrap_or_default();
            let exists = accounts.iter().any(|account| *user == account.name && account.removed_ns.is_none());
            require(answer.status == 200 && exists, "outside-facts-kept", "a later account", &answer)?;
        }
        for token in &model.refused {
            let answer = self.call_until_served(token, Method::GET, LOOKUP, Value::Null).await?;
            require(answer.status == 403, "refusals-kept", "a revoked token, or one of a disabled entity", &answer)?;
        }
        for path in ["config/auditing/request-headers", "storage/raft/snapshot-auto/config"] {
            let answer = self.read_as_root(&format!("sys/{path}/{name}")).await?;
            require(answer.status == 200, "operations-kept", path, &answer)?;
        }
        Ok(())
    }

    async fn remove_rollback_model(&self, RollbackModel { name, .. }: &RollbackModel) -> StepResult {
        for path in [format!("sys/storage/raft/snapshot-auto/config/{name}"), format!("sys/mounts/{name}-service")] {
            self.call_successfully(&self.keys.token, Method::DELETE, &path, Value::Null).await?;
        }
        Ok(())
    }

    /// Repeats a rollback until the history shows it. Returns the name of its undo file.
    async fn roll_back_once(&self, backup: &Backup, mut dying: &[usize]) -> Result<Value, Violation> {
        let (before, end) = (self.last_history_entry().await?["id"].take(), Instant::now() + WITHIN);
        loop {
            let id = self.load_backup(backup).await?;
            let mut last = self.last_history_entry().await?;
            if last["id"] != before {
                self.unload_any_snapshot().await?;
                return Ok(last["undo_file"].take());
            }
            let through = self.draw.choose(&self.members());
            let rollback =
                self.call(through, Method::POST, "/v1/sys/storage/raft/rollback", Some(json!({ "snapshot_id": id })));
            let (answer, killed) = tokio::join!(rollback, self.kill_soon(std::mem::take(&mut dying)));
            killed?;
            let mut last = self.last_history_entry().await?;
            if last["id"] != before {
                return Ok(last["undo_file"].take());
            }
            if let Some(answer @ HttpResponse { status: 200, .. }) = &answer {
                require(false, "restored", "a rollback that the history lacks", answer)?;
            }
            self.pause_or_fail(end, &format!("the cluster was not rolled back: {answer:?}")).await?;
        }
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
        let (root, end) = (&self.keys.token, Instant::now() + WITHIN);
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
                Backup::UndoFile(name) => {
                    self.call_until_served(root, Method::POST, &format!("{HISTORY}/load"), json!({ "undo_file": name }))
                        .await?
                        .body
                }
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
                Backup::Snapshot(_) => late,
            })?;
        }
    }
}
