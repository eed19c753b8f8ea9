//! The task that unseals this node. It reports events to `state.rs`, and carries out the actions that follow. No other
//! task unseals the node.

use std::time::Duration;

use futures_util::future::{BoxFuture, join3};
use tokio::time::Instant;

use crate::Node;
use crate::seal::auto::AutoSeal;
use crate::unseal::auto_unseal::KmsFetch;
use crate::unseal::auto_unseal::fetch_key::{handle_kms_result, required_operator_action, start_key_fetch};
use crate::unseal::broadcast::{fetch_pending_seals, repeat_seals};
use crate::unseal::pending::{commit_pending_seal, pending_seal, store_pending_seals};
use crate::unseal::shares::try_unseal;
use crate::unseal::state::{KeySource, SealAction, SealConditions, SealEvent, SealState};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::plain;
use holdfast_base::records::schema::Kind;

/// Pause between two attempts, if only an attempt can show whether the cluster has a leader again.
const RETRY: Duration = Duration::from_millis(100);

/// Time between two checks whether this node was removed, because there is no notification for it.
const REMOVED_CHECK: Duration = Duration::from_millis(200);

impl Node {
    /// Runs until the node stops: applies seal records, asks the KMS for the key, and unseals the node as soon as possible.
    /// It also stores the pending seals, and sends them to the other members.
    pub async fn run_seal_driver(self) {
        start_loops(self).await;
    }
}

// The future is boxed so that this crate compiles it, and not the crate that awaits it.
#[inline(never)]
fn start_loops(node: Node) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        join3(follow_seal_state(node.clone()), store_pending_seals(&node), repeat_seals(&node)).await;
    })
}

async fn follow_seal_state(node: Node) {
    node.record_startup_seal().await;
    let (mut life, mut asking, mut leader) = (SealState::default(), KmsFetch::default(), node.raft.watch_leadership());
    loop {
        if node.is_self_removed() {
            node.wipe_after_removal();
            tokio::time::sleep(REMOVED_CHECK).await;
            continue;
        }
        if node.raft.divergence_reason().is_some() {
            // Even `sys/seal` must not accept a token from this state. Only this task could unseal the node again.
            node.unsealing.drop_shares();
            node.unsealing.drop_key();
            if node.cached_secrets().is_some() {
                node.seal_locally("this node has diverged");
            }
            return;
        }
        let must_retry = run_actions(&node, &mut life, &mut asking).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "seal: could not read the records of the seal, will retry");
            true
        });
        // Only this task unseals the node, so an unsealed node never takes an answer of the KMS. It would keep the key,
        // and unseal itself again after an operator's seal.
        if life == SealState::Open || node.cached_secrets().is_some() {
            asking = KmsFetch::default();
        }
        let pause = asking.paused_until();
        tokio::select! {
            biased;
            () = node.unsealing.wait_for_change() => {}
            () = node.seals.wait_for_retry() => asking.end_pause(),
            answer = asking.wait_for_key() => handle_kms_result(&node, answer, &mut asking),
            () = leader.changed() => {}
            () = tokio::time::sleep_until(pause.unwrap_or_else(Instant::now)), if pause.is_some() => asking.end_pause(),
            () = tokio::time::sleep(RETRY), if must_retry => {}
            () = wait_until_removed(&node) => {}
            () = node.raft.wait_for_divergence() => {}
        }
    }
}

/// Carries out actions until nothing is left before the next event. Returns whether a failed attempt must be repeated,
/// because no event reports that a leader is available again.
async fn run_actions(node: &Node, life: &mut SealState, asking: &mut KmsFetch) -> Result<bool> {
    node.refresh_keys().await?;
    let mut event = Some(SealEvent::Changed(read_seal_conditions(node, asking.is_due()).await?));
    let mut must_retry = false;
    while let Some(happened) = event {
        let (next, action) = life.transition(happened);
        *life = next;
        node.unsealing.set_seal_state(next);
        must_retry =
            matches!(happened, SealEvent::NoLeader | SealEvent::NotOpened) || action == Some(SealAction::CommitSeal);
        event = match action {
            Some(action) => run_action(node, action, asking).await?,
            None => None,
        };
    }
    Ok(must_retry)
}

async fn run_action(node: &Node, action: SealAction, asking: &mut KmsFetch) -> Result<Option<SealEvent>> {
    Ok(match action {
        SealAction::CommitSeal => {
            commit_pending_seal(node).await;
            None
        }
        SealAction::Join => match node.join_with_shares() {
            Ok(()) => None,
            // The shares were wrong. They and the challenge were deleted.
            Err(error) => {
                refuse_shares(node, error);
                Some(SealEvent::Changed(read_seal_conditions(node, asking.is_due()).await?))
            }
        },
        SealAction::CatchUp => Some(match node.raft.read_index().await {
            Ok(_) => {
                drop_replaced_key(node).await?;
                SealEvent::CaughtUp(read_seal_conditions(node, asking.is_due()).await?)
            }
            Err(_) => {
                node.seals.clear_failure();
                SealEvent::NoLeader
            }
        }),
        SealAction::AskKms => {
            start_key_fetch(node, asking);
            None
        }
        SealAction::Open if fetch_pending_seals(node).await => Some(SealEvent::NotOpened),
        SealAction::Open => Some(match try_unseal(node).await {
            Ok(true) => SealEvent::Opened,
            Ok(false) => SealEvent::NotOpened,
            Err(error) => {
                refuse_shares(node, error);
                SealEvent::NotOpened
            }
        }),
    })
}

/// Stores the reason for the client that entered the last share.
fn refuse_shares(node: &Node, error: Error) {
    tracing::warn!(%error, "unseal failed: the pending shares were rejected");
    node.seals.set_refusal(Some(error));
}

/// Deletes a pending key if the cluster's KMS has another one. The node must know the present seal.
async fn drop_replaced_key(node: &Node) -> Result<()> {
    let Some(held) = node.unsealing.held_key() else { return Ok(()) };
    let auto = node.seal_config().await?.map(|config| AutoSeal::from_config(&config)).transpose()?.flatten();
    if auto.is_some_and(|auto| auto.check_key != held.check_key()) {
        tracing::info!("the cluster has replaced the pending seal key, asking the KMS for the present one");
        node.unsealing.drop_key();
    }
    Ok(())
}

async fn read_seal_conditions(node: &Node, may_ask_kms: bool) -> Result<SealConditions> {
    if node.cached_secrets().is_some() {
        node.seals.set_operator_action(None);
        node.seals.clear_failure();
        return Ok(SealConditions { is_open: true, ..SealConditions::default() });
    }
    let has_pending_seal = pending_seal(node).await?.is_some();
    let held = node.unsealing.held_key();
    let Some(config) = node.seal_config().await? else {
        return Ok(SealConditions { has_pending_seal, has_key: held.is_some(), ..SealConditions::default() });
    };
    let is_member = node.state.read_plain::<plain::Init>(Kind::Init).await?.is_some();
    let facts = SealConditions { has_config: true, is_member, has_pending_seal, ..SealConditions::default() };
    let has_shares = node.unsealing.has_enough_shares(&config);
    let Some(auto) = AutoSeal::from_config(&config)? else {
        node.seals.set_operator_action(None);
        let has_key =
            held.is_some() || has_shares || node.seals.recovery_key().is_some_and(|key| key.verify(&config).is_ok());
        return Ok(SealConditions { has_key, ..facts });
    };
    let has_held = held.is_some_and(|held| held.check_key() == auto.check_key);
    // A challenge has the present seal. A member's records may be older than its key, until it has caught up.
    if !is_member {
        drop_replaced_key(node).await?;
    }
    // Recovery shares lift a deliberate seal. The key itself comes from the KMS.
    let lifts = is_member
        && (has_shares && config.threshold > 0
            || node.seals.recovery_key().is_some() && node.seal_record().await?.is_some());
    let operators_first = required_operator_action(node, &config).await?;
    node.seals.set_operator_action(operators_first);
    let source = match operators_first {
        Some(_) => KeySource::Operators,
        None if may_ask_kms => KeySource::Kms,
        None => KeySource::KmsLater,
    };
    Ok(SealConditions { has_key: has_held || lifts, source, ..facts })
}

async fn wait_until_removed(node: &Node) {
    while !node.is_self_removed() {
        tokio::time::sleep(REMOVED_CHECK).await;
    }
}
