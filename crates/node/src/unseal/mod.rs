//! The seal of this node: init, sealing, unsealing, and the keys that an unsealed node holds. `state.rs` has the states
//! of the seal, and `driver.rs` the task that moves between them. The cryptography is in [`crate::seal`].
//!
//! This file serves `sys/seal` and `sys/seal-status`: it seals the cluster or this node (protocol.md, section 5).
//! `pending.rs` keeps a seal that the log cannot take now, and `broadcast.rs` sends it to the other members.

pub mod attempts;
pub mod auto_unseal;
pub(crate) mod broadcast;
mod copied_keys;
pub mod driver;
pub mod init;
pub(crate) mod keys;
pub mod local_access;
pub(crate) mod new_keys;
pub(crate) mod pending;
pub mod shares;
pub(crate) mod state;
mod verifier;

use std::time::Duration;

use serde_json::{Value, json};

use self::broadcast::{SealReply, send_pending_seal};
use self::pending::{SealId, accept_seal, pending_seal};
use crate::Node;
use crate::admit::propose_at_leader;
use holdfast_backend::logical::{Error, RawBody, Request, Response, Result};
use holdfast_base::records::plain::SealConfig;
use holdfast_config::SealKind;
use holdfast_raft::command::CommandBody;
use holdfast_raft::types::Incarnation;

/// Time that `sys/seal` waits for a quorum, and then again for the confirmations of the other nodes.
const SEAL_WAIT: Duration = Duration::from_secs(1);

/// Time between two checks during these waits.
const PAUSE: Duration = Duration::from_millis(10);

impl Node {
    /// Serves `PUT sys/seal`: seals the whole cluster, or with `scope=node` only this node.
    pub async fn seal_cluster(&self, request: &Request) -> Result<Response> {
        if request.text("scope")?.as_deref() == Some("node") {
            self.seals.suspend_auto_unseal();
            self.seal_locally("an operator sealed this node");
            return Ok(Response::empty());
        }
        let id = self.runtime.entropy.bytes();
        match tokio::time::timeout(SEAL_WAIT, propose_seal(self, id)).await {
            Ok(Ok(())) => {
                self.runtime.trace.event("seal", format_args!("committed"));
                self.seal_locally("an operator sealed the cluster");
                Ok(unconfirmed_response(wait_for_confirmations(self).await))
            }
            Ok(Err(_)) | Err(_) => seal_without_log(self, id).await,
        }
    }

    /// Serves `GET sys/seal-status`.
    pub async fn seal_status(&self, pending: Vec<String>) -> Result<Response> {
        let config = self.seal_config().await?;
        let unsealed = self.cached_secrets();
        let (progress, nonce) = self.unsealing.progress();
        let (kind, migrates) = self.seal_status_fields(config.as_ref())?;
        let mut status = stored_seal_status(config.as_ref(), &kind, &self.settings.storage_type);
        status["progress"] = json!(progress);
        status["nonce"] = json!(nonce);
        status["migration"] = json!(migrates);
        if let Some(secrets) = unsealed {
            status["sealed"] = json!(false);
            status["cluster_name"] = Value::String(secrets.cluster.cluster_name.clone());
            status["cluster_id"] = Value::String(secrets.cluster.cluster_id.clone());
        }
        self.add_seal_warnings(&mut status, config.as_ref());
        if self.is_self_removed() {
            status["removed_from_cluster"] = json!(true);
            status["warnings"] = json!([self.removal_message()]);
        } else if let Some(reason) = self.raft.divergence_reason() {
            status["diverged"] = json!(true);
            status["warnings"] = json!([reason]);
        } else if !pending.is_empty() {
            status["warnings"] = json!(pending);
            status["pending"] = json!(true);
        }
        if self.runtime.is_rehearsal() {
            status["rehearsal"] = json!(true);
            add_warning(&mut status, crate::REHEARSAL);
        } else if status["sealed"] == false && config.as_ref().is_some_and(local_access::lacks_recovery_keys) {
            add_warning(&mut status, local_access::NO_RECOVERY_KEYS);
        }
        Ok(response_without_envelope(status))
    }
}

/// Seals this node and all members that answer. Each of them commits the seal as soon as it can.
///
/// # Errors
/// If no disk has the seal, or if this node was removed. The nodes that were reached are sealed anyway.
async fn seal_without_log(node: &Node, id: SealId) -> Result<Response> {
    accept_seal(node, id).await;
    let deadline = tokio::time::Instant::now() + SEAL_WAIT;
    let replies = send_pending_seal(node, id).await;
    let may_be_removed = replies.is_empty() && !node.raft.is_alone();
    if may_be_removed {
        require_membership(node, deadline).await?;
    }
    let is_stored_elsewhere = replies.values().any(|reply| *reply != SealReply::Sealed { is_durable: false });
    let patience = if is_stored_elsewhere { SEAL_WAIT } else { 3 * SEAL_WAIT };
    let is_stored = node.pending_seals.wait_until_durable(patience).await;
    // A member that only reports to be sealed does not count: its KMS may unseal it at any moment.
    let response = unconfirmed_response(members_without(node, |id| replies.contains_key(&id)));
    if is_stored || is_stored_elsewhere {
        return Ok(response);
    }
    let text = "the nodes that answer are sealed, but no disk has stored the seal yet, so a restart may lift it";
    Err(Error::Unavailable([vec![text.to_string()], response.warnings].concat().join("; ")))
}

/// Fails if this node learns by `deadline` that it was removed: its seal can then never reach the cluster. The members
/// close the connections of a removed node, and give the reason only when it connects again.
async fn require_membership(node: &Node, deadline: tokio::time::Instant) -> Result<()> {
    while node.raft.transport().removal_notice().is_none() {
        if tokio::time::Instant::now() >= deadline {
            return Ok(());
        }
        tokio::time::sleep(PAUSE).await;
    }
    Err(Error::Unavailable(
        "the cluster is not sealed, because this node was removed: send the request to a member".into(),
    ))
}

/// Commits a seal record. Succeeds too if the cluster is already sealed by another one.
pub(crate) async fn propose_seal(node: &Node, id: [u8; 16]) -> Result<()> {
    holdfast_base::runtime::delay::hold_point("seal").await;
    match propose_at_leader(node, CommandBody::Seal { epoch: node.raft.state().epoch(), id }).await {
        // A conflict means success only if there is a seal record.
        Err(Error::Conflict) if matches!(node.seal_record().await, Ok(Some(_))) => Ok(()),
        proposed => proposed,
    }
}

async fn wait_for_confirmations(node: &Node) -> Vec<String> {
    let deadline = tokio::time::Instant::now() + SEAL_WAIT;
    loop {
        let unconfirmed = unconfirmed_members(node);
        if unconfirmed.is_empty() || tokio::time::Instant::now() >= deadline {
            return unconfirmed;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Returns the names of members that have not confirmed that they are sealed.
fn unconfirmed_members(node: &Node) -> Vec<String> {
    let peers = node.raft.transport().peers();
    members_without(node, |id| peers.iter().any(|peer| peer.incarnation == id && peer.is_sealed()))
}

fn members_without(node: &Node, has_confirmed: impl Fn(Incarnation) -> bool) -> Vec<String> {
    let members = node.raft.other_key_holders().into_iter();
    let mut labels: Vec<String> = members.filter(|(id, _)| !has_confirmed(*id)).map(|(_, label)| label).collect();
    labels.sort();
    labels
}

fn unconfirmed_response(unconfirmed: Vec<String>) -> Response {
    match unconfirmed.is_empty() {
        true => Response::empty(),
        false => Response::empty().warn(format!("not confirmed sealed yet: {}", unconfirmed.join(", "))),
    }
}

/// Returns the status of a sealed node that has no shares yet. `kind` is the type of its seal.
pub fn stored_seal_status(config: Option<&SealConfig>, kind: &str, storage_type: &str) -> Value {
    let recovers = kind != SealKind::Shamir.name();
    let mut status = json!({
        "type": kind,
        "initialized": config.is_some(),
        "sealed": true,
        "t": config.map_or(0, |config| config.threshold),
        "n": config.map_or(0, |config| config.shares),
        "progress": 0,
        "nonce": "",
        "recovery_seal": recovers,
        "version": holdfast_base::VERSION,
        "build_date": holdfast_base::BUILD_DATE,
        "commit_date": holdfast_base::BUILD_DATE,
        "migration": false,
        "storage_type": storage_type,
    });
    if recovers {
        status["recovery_seal_type"] = json!("shamir");
    }
    status
}

fn add_warning(status: &mut Value, warning: &str) {
    let mut warnings = status["warnings"].as_array().cloned().unwrap_or_default();
    warnings.push(json!(warning));
    status["warnings"] = json!(warnings);
}

/// Returns a response that has only this body, without the usual envelope.
pub fn response_without_envelope(body: impl serde::Serialize) -> Response {
    let mut bytes = Vec::new();
    holdfast_backend::logical::envelope::write_json(&mut bytes, &body);
    bytes.push(b'\n');
    let raw = RawBody { content_type: "application/json", body: bytes.into(), status: 200 };
    Response { raw: Some(raw), ..Response::default() }
}
