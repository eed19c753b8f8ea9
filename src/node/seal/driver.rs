//! The task that unseals this node. It reports events to `state.rs`, and carries out the actions that follow. No other
//! task unseals the node.

use std::time::Duration;

use tokio::time::Instant;

use crate::logical::{Error, Result};
use crate::node::Node;
use crate::node::seal::auto_unseal::Asking;
use crate::node::seal::auto_unseal::fetch_key::{
    ask_for_seal_key, note_standing_seal, sealed_on_purpose, take_kms_answer,
};
use crate::node::seal::state::{Action, Event, Facts, KeySource, Life};
use crate::node::seal::unseal::open_seal;
use crate::node::seal::{commit_pending_seal, pending_seal};
use crate::records::plain;
use crate::records::schema::Kind;
use crate::runtime::failpoint::mark;
use crate::seal::auto::AutoSeal;

/// Pause between two attempts, if only an attempt can show whether the cluster has a leader again.
const RETRY: Duration = Duration::from_millis(100);

/// Time between two checks whether this node was removed, because there is no notification for it.
const REMOVED_CHECK: Duration = Duration::from_millis(200);

/// Runs until the node stops: applies seal records, asks the KMS for the key, and unseals the node as soon as possible.
pub async fn follow_seal(node: Node) {
    note_standing_seal(&node).await;
    let (mut life, mut asking, mut leader) = (Life::default(), Asking::default(), node.raft.changes());
    loop {
        if node.is_self_removed() {
            node.leave();
            tokio::time::sleep(REMOVED_CHECK).await;
            continue;
        }
        let must_retry = follow_life(&node, &mut life, &mut asking).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "seal: could not read the records of the seal, will retry");
            true
        });
        // Only this task unseals the node, so an unsealed node never takes an answer of the KMS. It would keep the key,
        // and unseal itself again after an operator's seal.
        if life == Life::Open || node.secrets_now().is_some() {
            asking = Asking::default();
        }
        let pause = asking.pause();
        tokio::select! {
            biased;
            () = node.unsealing.changed() => {}
            () = node.seals.retry_asked() => asking.end_pause(),
            answer = asking.answer() => take_kms_answer(&node, answer, &mut asking),
            () = leader.changed() => {}
            () = tokio::time::sleep_until(pause.unwrap_or_else(Instant::now)), if pause.is_some() => asking.end_pause(),
            () = tokio::time::sleep(RETRY), if must_retry => {}
            () = until_removed(&node) => {}
        }
    }
}

/// Carries out actions until nothing is left before the next event. Returns whether a failed attempt must be repeated,
/// because no event reports that a leader is available again.
async fn follow_life(node: &Node, life: &mut Life, asking: &mut Asking) -> Result<bool> {
    node.refresh_keys().await?;
    let mut event = Some(Event::Changed(seal_facts(node, asking.is_due()).await?));
    let mut must_retry = false;
    while let Some(happened) = event {
        let (next, action) = life.next(happened);
        *life = next;
        node.unsealing.set_life(next);
        must_retry = matches!(happened, Event::NoLeader | Event::NotOpened) || action == Some(Action::CommitSeal);
        event = match action {
            Some(action) => carry_out(node, action, asking).await?,
            None => None,
        };
    }
    Ok(must_retry)
}

async fn carry_out(node: &Node, action: Action, asking: &mut Asking) -> Result<Option<Event>> {
    Ok(match action {
        Action::CommitSeal => {
            commit_pending_seal(node).await;
            None
        }
        Action::Join => match node.join_with_shares() {
            Ok(()) => None,
            // The shares were wrong. They and the challenge were deleted.
            Err(error) => {
                refuse_shares(node, error);
                Some(Event::Changed(seal_facts(node, asking.is_due()).await?))
            }
        },
        Action::CatchUp => Some(match node.raft.read_index().await {
            Ok(_) => Event::CaughtUp(seal_facts(node, asking.is_due()).await?),
            Err(_) => {
                node.seals.forget_failure();
                Event::NoLeader
            }
        }),
        Action::AskKms => {
            ask_for_seal_key(node, asking);
            None
        }
        Action::Open => Some(match open_seal(node).await {
            Ok(true) => Event::Opened,
            Ok(false) => Event::NotOpened,
            Err(error) => {
                refuse_shares(node, error);
                Event::NotOpened
            }
        }),
    })
}

/// Stores the reason for the client that entered the last share.
fn refuse_shares(node: &Node, error: Error) {
    tracing::warn!(%error, "unseal failed: the pending shares were rejected");
    node.seals.refuse(Some(error));
}

async fn seal_facts(node: &Node, may_ask_kms: bool) -> Result<Facts> {
    if node.secrets_now().is_some() {
        if !matches!(pending_seal(node).await, Ok(Some(_))) {
            node.seals.note_operator_wait(None);
            node.seals.forget_failure();
            return Ok(Facts { is_open: true, ..Facts::default() });
        }
        // An operator sealed the cluster while this node was being unsealed.
        mark("sealed-during-unseal");
        node.drop_keys("a seal of the cluster waits for a quorum");
    }
    let has_pending_seal = pending_seal(node).await?.is_some();
    let held = node.unsealing.held_key();
    let Some(config) = node.seal_config().await? else {
        return Ok(Facts { has_pending_seal, has_key: held.is_some(), ..Facts::default() });
    };
    let is_member = node.state.plain::<plain::Init>(Kind::Init).await?.is_some();
    let facts = Facts { has_config: true, is_member, has_pending_seal, ..Facts::default() };
    let has_shares = node.unsealing.has_enough_shares(&config);
    let Some(auto) = AutoSeal::of(&config)? else {
        node.seals.note_operator_wait(None);
        let has_key =
            held.is_some() || has_shares || node.seals.recovery().is_some_and(|key| key.verify(&config).is_ok());
        return Ok(Facts { has_key, ..facts });
    };
    let has_held = held.is_some_and(|held| held.check_key() == auto.check_key);
    if !has_held {
        // The seal key was replaced after the KMS gave this one.
        node.unsealing.drop_key();
    }
    // Recovery shares lift a deliberate seal. The key itself comes from the KMS.
    let lifts = is_member
        && (has_shares && config.threshold > 0
            || node.seals.recovery().is_some() && node.seal_record().await?.is_some());
    let operators_first = sealed_on_purpose(node, &config).await?;
    node.seals.note_operator_wait(operators_first);
    let source = match operators_first {
        Some(_) => KeySource::Operators,
        None if may_ask_kms => KeySource::Kms,
        None => KeySource::KmsLater,
    };
    Ok(Facts { has_key: has_held || lifts, source, ..facts })
}

async fn until_removed(node: &Node) {
    while !node.is_self_removed() {
        tokio::time::sleep(REMOVED_CHECK).await;
    }
}
