//! The commands of a careless operator. A node may refuse each of them or give no answer. The usual properties show that
//! they do no harm, and `slip-opens-nothing` that the wrong ones do not succeed.

use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use serde_json::{Value, json};

use super::api::{PAUSE, SHARES, THRESHOLD};
use super::rekey::{RekeyOutcome, json_body};
use super::replication::DR;
use super::{Driver, StepResult};
use crate::base::outcome::Violation;
use crate::check::backups::ADOPTION;
use crate::cluster::{ClusterChange, node_name};
use crate::config::installation::API_PORT;
use crate::scenario::NodeSelector;
use crate::scenario::steps::{MistakeAction, OperatorCommand};

/// Time in which a seal must reach a running node over working links. A node that has just started must connect first.
const SEAL_WITHIN: Duration = Duration::from_secs(10);

impl Driver {
    pub(super) async fn run_mistake_step(&mut self, action: &MistakeAction, bind: Option<&str>) -> StepResult {
        match action {
            MistakeAction::TryCommand { who, command } => {
                for node in self.select_nodes(who, bind).await? {
                    self.try_command(node, *command).await?;
                }
            }
            MistakeAction::TryRestore { image, who } => {
                let snapshot = self.saved_snapshot(image)?;
                self.restore_began = self.restore_began.or(Some(self.step_began));
                for node in self.select_nodes(who, bind).await? {
                    self.send_restore(node, snapshot.clone()).await;
                }
            }
            MistakeAction::FollowAdvice { who, within } => {
                let nodes = self.select_nodes(who, bind).await?;
                self.follow_advice(&nodes, *within).await?;
            }
            MistakeAction::ExpectTrueHealth(who) => {
                for node in self.select_nodes(who, bind).await? {
                    self.expect_true_health(node).await?;
                }
            }
            MistakeAction::StartFromSnapshot { image, who, is_copy } => match self.select_nodes(who, bind).await?[..] {
                [node] => self.start_from_snapshot(image, node, *is_copy).await?,
                ref nodes @ [_, ..] if !is_copy => self.rebuild_on_all(image, nodes).await?,
                _ => return Err(Violation::harness("this step needs exactly one node")),
            },
            MistakeAction::RebuildByForce { image, who } => {
                let node = self.select_one_node(who, bind).await?;
                self.rebuild_by_force(image, node).await?;
            }
            MistakeAction::TryRecovery(who) => {
                let node = self.select_one_node(who, bind).await?;
                self.try_recovery(node).await?;
            }
            MistakeAction::LeaveBehind(who) => {
                let node = self.select_one_node(who, bind).await?;
                self.leave_behind(node).await?;
            }
            MistakeAction::RecoverBehind(who) => {
                let node = self.select_one_node(who, bind).await?;
                self.recover_behind(node).await?;
            }
            MistakeAction::RestoreAndUndo { who, is_to_time } => {
                Box::pin(self.restore_and_undo(*is_to_time, who.as_ref(), bind)).await?;
            }
            MistakeAction::ConnectCopy(who) => {
                let node = self.select_one_node(who, bind).await?;
                self.connect_copy(node).await?;
            }
            MistakeAction::ExpectOneWriter(who) => {
                let expected = self.select_nodes(who, bind).await?;
                self.expect_one_writer(&expected).await?;
            }
            MistakeAction::DiscardCopy(who) => {
                for node in self.select_nodes(who, bind).await? {
                    self.discard_copy(node).await?;
                }
            }
        }
        Ok(())
    }

    async fn select_one_node(&mut self, who: &NodeSelector, bind: Option<&str>) -> Result<usize, Violation> {
        match self.select_nodes(who, bind).await?[..] {
            [node] => Ok(node),
            _ => Err(Violation::harness("this step needs exactly one node")),
        }
    }

    async fn try_command(&mut self, node: usize, command: OperatorCommand) -> StepResult {
        let other = self.cluster.draw_node(self.scenario.sites.site_of(node), &self.draw);
        let member = json!({ "server_id": node_name(other) });
        let (path, body) = match command {
            OperatorCommand::Join => {
                let target = format!("https://{}:{API_PORT}", self.cluster.address(other));
                ("storage/raft/join", json!({ "leader_api_addr": target }))
            }
            OperatorCommand::StepDown => ("step-down", json!({})),
            OperatorCommand::SealNode => ("seal", json!({ "scope": "node" })),
            OperatorCommand::ResetUnseal => ("unseal", json!({ "reset": true })),
            OperatorCommand::Rotate => ("rotate", json!({})),
            OperatorCommand::RemovePeer => ("storage/raft/remove-peer", member),
            OperatorCommand::DemoteVoter => ("storage/raft/demote", member),
            OperatorCommand::PromoteVoter => ("storage/raft/promote", member),
            OperatorCommand::AdoptSnapshots => {
                self.expect_foreign_backups()?;
                self.foreign_backups.clear();
                self.cluster.trace_event(format_args!("{ADOPTION}"));
                ("storage/raft/snapshot-auto/adopt/often", json!({ "expire_now": true }))
            }
            OperatorCommand::Init => return self.try_init(node).await,
            OperatorCommand::Seal => return self.try_seal(node).await,
            OperatorCommand::WrongShares => return self.try_wrong_shares(node).await,
            OperatorCommand::TruncatedRestore => return self.try_truncated_restore(node).await,
            OperatorCommand::PromoteSite => return self.try_promotion(node, "mistyped").await,
            OperatorCommand::DeletedOperationToken => return self.try_deleted_operation_token(node).await,
            OperatorCommand::CancelledRekey => return self.try_cancelled_rekey(node).await,
            OperatorCommand::GenerateRoot => return self.try_new_root_token(node).await,
            OperatorCommand::Reload => return self.cluster.apply_change(ClusterChange::Reload(node)).await,
            OperatorCommand::Unseal => {
                self.enter_shares(node, false).await;
                return Ok(());
            }
            OperatorCommand::UnverifiedRekey => {
                // The operator loses the new shares, so the old ones must stay valid.
                self.try_rekey_at(node, self.rekey_path(node).await, &self.keys.shares).await;
                return Ok(());
            }
            OperatorCommand::SaveSnapshot => {
                self.call_snapshot_api(node, Method::GET, Bytes::new()).await;
                return Ok(());
            }
        };
        self.call(node, Method::PUT, &format!("/v1/sys/{path}"), Some(body)).await;
        Ok(())
    }

    async fn try_promotion(&self, node: usize, invalid_token: &str) -> StepResult {
        let body = json!({ "dr_operation_token": invalid_token, "force": true });
        let answer = self.call_as("", node, Method::POST, &format!("{DR}/secondary/promote"), Some(body)).await;
        expect_refusal(node, "a promotion with a wrong token", answer.is_some_and(|it| it.status < 300))
    }

    async fn try_deleted_operation_token(&mut self, node: usize) -> StepResult {
        let Ok(token) = self.try_operation_token(node).await else { return Ok(()) };
        let (path, body) = (format!("{DR}/secondary/operation-token/delete"), json!({ "dr_operation_token": token }));
        match self.call_as("", node, Method::POST, &path, Some(body)).await {
            Some(answer) if answer.status < 300 => self.try_promotion(node, &token).await,
            _ => Ok(()),
        }
    }

    /// New shares must not become valid by a verification that was restarted or cancelled.
    async fn try_cancelled_rekey(&self, node: usize) -> StepResult {
        let form = self.rekey_path(node).await;
        let RekeyOutcome::New(shares) = self.try_rekey_at(node, form, &self.keys.shares).await else { return Ok(()) };
        let verify = format!("{form}/verify");
        let nonce = json_body(self.call(node, Method::GET, &verify, None).await)["nonce"].clone();
        let backup = format!("{form}/backup").replace("rekey-recovery-key/", "rekey/recovery-key-");
        self.call(node, Method::DELETE, &backup, None).await;
        let cancelled = format!("{form}/{}", self.draw.choose(&["verify", "init"]));
        if self.call(node, Method::DELETE, &cancelled, None).await.is_none_or(|answer| answer.status >= 300) {
            return Ok(());
        }
        let last = json_body(self.submit_shares(node, &verify, &shares, &nonce).await);
        expect_refusal(node, "shares for a cancelled verification", last["complete"] == true)
    }

    async fn try_new_root_token(&mut self, node: usize) -> StepResult {
        self.has_generated_root = true;
        let caller = self.keys_of(node)[0].token.clone();
        let Ok(token) = self.try_token_from_shares(node, &caller, "/v1/sys/generate-root").await else { return Ok(()) };
        let answer = self.call_as(&token, node, Method::GET, "/v1/auth/token/lookup-self", None).await;
        // An unanswered restore may remove the token at any time.
        if self.restore_began.is_none() && answer.is_some_and(|answer| answer.status == 403) {
            return Err(Violation::safety(
                "durable",
                format!("n{} refuses the root token that it generated", node + 1),
            ));
        }
        Ok(())
    }

    async fn try_init(&self, node: usize) -> StepResult {
        let body = match self.seal_status(node).await["recovery_seal"] == true {
            true => json!({ "recovery_shares": SHARES, "recovery_threshold": THRESHOLD }),
            false => json!({ "secret_shares": SHARES, "secret_threshold": THRESHOLD }),
        };
        let answer = self.call_as("", node, Method::PUT, "/v1/sys/init", Some(body)).await;
        expect_refusal(node, "a second init", answer.is_some_and(|answer| answer.status < 300))
    }

    /// An acknowledged seal must reach every running node while the links work, whatever the disks do.
    async fn try_seal(&self, node: usize) -> StepResult {
        if self.seal_through(node).await.is_err() || self.has_link_faults {
            return Ok(());
        }
        let end = tokio::time::Instant::now() + SEAL_WITHIN;
        for other in self.live_nodes_at(self.scenario.sites.site_of(node)) {
            while !self.cluster.is_avoided(other) && self.is_unsealed(other).await {
                if tokio::time::Instant::now() > self.extended_deadline(end) {
                    let what = format!("a seal did not reach n{} within {SEAL_WITHIN:?}", other + 1);
                    return Err(Violation::safety("sealed-means-sealed", what));
                }
                tokio::time::sleep(PAUSE).await;
            }
        }
        Ok(())
    }

    async fn try_wrong_shares(&self, node: usize) -> StepResult {
        let mut shares = self.keys.shares.clone();
        let Some(first) = shares.first_mut() else { return Ok(()) };
        let typo = if first.starts_with('0') { "1" } else { "0" };
        first.replace_range(..1, typo);
        self.submit_shares(node, "/v1/sys/unseal", &shares, &Value::Null).await;
        let attempt = "/v1/sys/generate-root/attempt";
        let begun = json_body(self.call(node, Method::PUT, attempt, Some(json!({}))).await);
        let last = json_body(self.submit_shares(node, "/v1/sys/generate-root/update", &shares, &begun["nonce"]).await);
        expect_refusal(node, "a mistyped share for a root token", last["complete"] == true)
    }

    async fn try_truncated_restore(&self, node: usize) -> StepResult {
        let Some((200, snapshot)) = self.call_snapshot_api(node, Method::GET, Bytes::new()).await else {
            return Ok(());
        };
        let length = snapshot.len() * self.draw.index(10) / 10;
        let answer = self.call_snapshot_api(node, Method::POST, snapshot.slice(..length)).await;
        expect_refusal(node, "a truncated snapshot", answer.is_some_and(|(status, _)| status < 300))
    }
}

fn expect_refusal(node: usize, mistake: &str, is_accepted: bool) -> StepResult {
    match is_accepted {
        true => Err(Violation::safety("slip-opens-nothing", format!("n{} accepted {mistake}", node + 1))),
        false => Ok(()),
    }
}
