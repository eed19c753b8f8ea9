//! Sends the `lasting` refusals of a script through each change that an operator can make. A refusal must stay, unless
//! the change names the restriction that it lifts.

use std::collections::BTreeSet;

use hyper::Method;
use serde_json::{Value, json};

use super::client::{Answer, Call};
use super::rewind::RECOUNT_TIME;
use super::session::{Session, StepResult, summary};
use crate::base::outcome::Violation;

const STAYS_REFUSED: &str = "stays-refused";
const OTHER_NAMESPACE: &str = "elsewhere";

/// The paths of mounts end with a slash.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    Seal,
    /// Twice, a restore of the state before the script and its undo.
    RestoreAndUndo,
    Move(String),
    MoveToNamespace(String),
    UpgradeKv(String),
    /// Afterwards the script's writes to the mount are repeated, as Terraform would repeat them.
    DisableAndEnable(String),
    /// Merges the entity with this id into a new one.
    Merge(String),
    Rename(String),
    Delete(String),
}

/// Runs the script through `line`, and makes the change with this index. Returns the number of all changes.
pub async fn check_change(session: &mut Session, line: usize, index: usize) -> Result<usize, Violation> {
    let restore = session.prepare_restore().await?;
    session.run_lines(line + 1).await?;
    let mut run = ChangeRun { session, line, restore, names: String::new(), moved: None };
    let changes = run.list_changes().await;
    if let Some(change) = changes.iter().nth(index) {
        let with_change = |found: Violation| Violation { what: format!("after {change:?}, {}", found.what), ..found };
        run.check(change).await.map_err(with_change)?;
    }
    Ok(changes.len())
}

struct ChangeRun<'a> {
    session: &'a Session,
    /// The last of the adjacent `lasting` lines.
    line: usize,
    restore: Call,
    /// The texts in which the change may name a restriction: its warnings, and the path of a deletion.
    names: String,
    /// The old and the new prefix of the paths.
    moved: Option<(String, String)>,
}

impl ChangeRun<'_> {
    async fn list_changes(&self) -> BTreeSet<Change> {
        let mut changes = BTreeSet::from([Change::Seal, Change::RestoreAndUndo]);
        for mount in self.mounts() {
            let found = self.send(Method::GET, &table_path(&mount), Value::Null).await;
            if found.text("/data/type") == Some("kv") && found.text("/data/options/version") != Some("2") {
                changes.insert(Change::UpgradeKv(mount.clone()));
            }
            changes.extend(
                [Change::Move, Change::MoveToNamespace, Change::DisableAndEnable].map(|new| new(mount.clone())),
            );
        }
        for folder in ["entity/id", "entity-alias/id", "group/id", "group-alias/id", "mfa/method/totp"] {
            let list = self.send(Method::GET, &format!("identity/{folder}?list=true"), Value::Null).await;
            for id in list.body["data"]["keys"].as_array().into_iter().flatten().filter_map(Value::as_str) {
                let path = format!("identity/{folder}/{id}");
                changes.extend((folder == "entity/id").then(|| Change::Merge(id.to_string())));
                changes.extend(folder.ends_with("/id").then(|| Change::Rename(path.clone())));
                changes.insert(Change::Delete(path));
            }
        }
        for Call { path, .. } in self.operator_writes() {
            let has_own_change = ["sys/auth/", "sys/mounts/", "identity/entity", "identity/group"];
            if !has_own_change.iter().any(|prefix| path.starts_with(prefix))
                && self.send(Method::GET, &path, Value::Null).await.is_success()
            {
                changes.insert(Change::Delete(path));
            }
        }
        changes
    }

    async fn check(&mut self, change: &Change) -> StepResult {
        self.apply(change).await?;
        self.check_refusals().await?;
        // A mount that has lost a setting must not end together with the leases that it cannot revoke.
        if self.session.live_accounts() > 0 {
            for mount in self.mounts() {
                self.change(Method::DELETE, &table_path(&mount), Value::Null).await?;
            }
        }
        let (accounts, leases) = (self.session.live_accounts(), self.session.lease_count().await);
        if accounts > leases {
            return Err(Violation::safety("leftovers", format!("{accounts} accounts have only {leases} leases")));
        }
        Ok(())
    }

    async fn apply(&mut self, change: &Change) -> StepResult {
        let session = self.session;
        match change {
            Change::Seal => {
                session.require(&session.call(Method::POST, "sys/seal", Value::Null)).await?;
                session.unseal(0).await?;
            }
            Change::RestoreAndUndo => {
                for _ in 0..2 {
                    self.check_refusals().await?;
                    let report = session.restore_with_report(&self.restore).await?;
                    session.wait_until_idle().await;
                    session.undo(&report).await?;
                    tokio::time::sleep(RECOUNT_TIME).await;
                }
            }
            Change::Move(mount) => self.move_mount(mount, format!("{}-moved/", mount.trim_end_matches('/'))).await?,
            Change::MoveToNamespace(mount) => {
                session
                    .require(&session.call(Method::POST, &format!("sys/namespaces/{OTHER_NAMESPACE}"), json!({})))
                    .await?;
                self.move_mount(mount, format!("{OTHER_NAMESPACE}/{mount}")).await?;
            }
            Change::UpgradeKv(mount) => {
                let (path, body) = (format!("sys/mounts/{mount}tune"), json!({ "options": { "version": "2" } }));
                if self.change(Method::POST, &path, body).await? {
                    self.moved = Some((mount.clone(), format!("{mount}data/")));
                }
            }
            Change::DisableAndEnable(mount) => {
                let table = table_path(mount);
                self.change(Method::DELETE, &table, Value::Null).await?;
                for call in self.operator_writes() {
                    if call.path.starts_with(mount) || call.path == table && call.method == Method::POST {
                        session.client.send(&call).await;
                    }
                }
            }
            Change::Merge(id) => {
                let heir = session.require(&session.call(Method::POST, "identity/entity", json!({}))).await?;
                let body = json!({ "from_entity_ids": [id], "to_entity_id": heir.text("/data/id") });
                self.change(Method::POST, "identity/entity/merge", body).await?;
            }
            Change::Rename(path) => {
                self.change(Method::POST, path, json!({ "name": "renamed" })).await?;
            }
            Change::Delete(path) => {
                self.names += path;
                self.change(Method::DELETE, path, Value::Null).await?;
            }
        }
        Ok(())
    }

    async fn move_mount(&mut self, from: &str, to: String) -> StepResult {
        if self.change(Method::POST, "sys/remount", json!({ "from": from, "to": to })).await? {
            self.session.finish_jobs().await?;
            self.moved = Some((from.to_string(), to));
        }
        Ok(())
    }

    /// Returns whether the server has accepted the change.
    async fn change(&mut self, method: Method, path: &str, body: Value) -> Result<bool, Violation> {
        let answer = self.send(method, path, body).await;
        if !answer.is_success() && !answer.is_refusal() {
            return Err(Violation::safety(STAYS_REFUSED, format!("{path} gets status {}", answer.status)));
        }
        self.names += &answer.body["warnings"].to_string();
        self.session.wait_until_idle().await;
        Ok(answer.is_success())
    }

    async fn check_refusals(&self) -> StepResult {
        let session = self.session;
        for (index, line) in session.script.lines[..=self.line].iter().enumerate().rev() {
            let Some((names, mut call)) = line.lasting.as_ref().zip(session.call_of(index)) else { break };
            if let Some((rest, to)) =
                self.moved.as_ref().and_then(|(from, to)| Some((call.path.strip_prefix(from)?, to)))
            {
                call.path = format!("{to}{rest}");
            }
            let answer = session.client.send(&call).await;
            let mut names = names.iter().filter_map(|name| session.answers.replace_references(name));
            let is_named = answer.is_success() && names.any(|name| self.names.contains(&name));
            if !(answer.is_refusal() || answer.body["auth"]["mfa_requirement"].is_object() || is_named) {
                let what = format!("`{}` gets status {}, and no warning names it", summary(&line.text), answer.status);
                return Err(Violation::safety(STAYS_REFUSED, what));
            }
        }
        Ok(())
    }

    fn mounts(&self) -> Vec<String> {
        self.session.script.lines[..self.line].iter().filter_map(|line| line.request()?.enabled_mount()).collect()
    }

    fn operator_writes(&self) -> Vec<Call> {
        let is_write = |index: &usize| {
            let line = &self.session.script.lines[*index];
            !line.is_rival && line.request().is_some_and(|request| request.token.is_none() && !request.is_read())
        };
        (0..self.line).filter(is_write).filter_map(|index| self.session.call_of(index)).collect()
    }

    async fn send(&self, method: Method, path: &str, body: Value) -> Answer {
        self.session.client.send(&self.session.call(method, path, body)).await
    }
}

/// Returns the path that enables and disables a mount.
pub fn table_path(mount: &str) -> String {
    let table = if mount.starts_with("auth/") { "sys" } else { "sys/mounts" };
    format!("{table}/{}", mount.trim_end_matches('/'))
}
