//! Messages between the members about a change of the seal.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use super::change::migrate;
use super::checks::{CopyState, check_seal};
use crate::Node;
use crate::seal::SealKey;
use crate::seal::auto::{AutoSeal, without_root_key};
use crate::seal::kms::{KmsError, RetryClass};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::plain::{self, SealConfig};
use holdfast_raft::join::{decode, encode};
use holdfast_raft::transport::MessageKind;

/// A member whose KMS needs longer counts as absent.
const TRIAL_WAIT: Duration = Duration::from_secs(5);

/// A member that gets a new root key only after its commit seals itself.
const OFFER_WAIT: Duration = Duration::from_secs(2);

const MIGRATION_WAIT: Duration = Duration::from_secs(20);

/// The answer is the receiver's objection, if it has one. A receiver that cannot decide returns an error.
#[derive(Serialize, Deserialize)]
enum ChangeMessage {
    /// Lets the receiver try its stanzas on this seal.
    Try(SealConfig),
    /// Hands the key from the operators' shares to the active node.
    Migrate([u8; 32]),
    /// Like `Try`, but a receiver whose stanzas prepare no migration counts as absent.
    TryMigration(SealConfig),
    /// The root key of the next commit, encrypted by the present keyring.
    NextRoot(plain::RootKey),
}

/// Gives the next root key to all members, so that they stay unsealed if this node dies right after its commit.
///
/// # Errors
/// 503 if the commit needs another member, and none has got the key.
pub(crate) async fn offer_root_key(node: &Node, root: plain::RootKey) -> Result<()> {
    node.state.keep_offered_root_key(root.clone());
    let message = encode(&ChangeMessage::NextRoot(root));
    let deliver = async |member| {
        while node.raft.transport().call(member, MessageKind::SealChange, message.clone(), OFFER_WAIT).await.is_err() {
            tokio::time::sleep(node.raft.timing().heartbeat).await;
        }
    };
    let members = node.raft.other_key_holders();
    let deliveries =
        join_all(members.into_keys().map(|member| tokio::time::timeout(OFFER_WAIT, deliver(member)))).await;
    let is_only_voter = node.raft.sole_voter() == Some(node.raft.identity().incarnation());
    match is_only_voter || deliveries.iter().any(|delivery| delivery.is_ok()) {
        true => Ok(()),
        false => Err(Error::Unavailable("no other node has got the new root key, so nothing was changed".into())),
    }
}

/// Lets the other members try a new seal, also the sealed ones. Returns a warning if some could not try it.
///
/// # Errors
/// If the seal does not fit the stanzas of a member.
pub(super) async fn ask_members(node: &Node, config: &SealConfig, is_migration: bool) -> Result<Option<String>> {
    let question = if is_migration { ChangeMessage::TryMigration } else { ChangeMessage::Try };
    let message = encode(&question(without_root_key(config)?));
    let (members, transport) = (node.raft.other_key_holders(), node.raft.transport());
    let calls = members.keys().map(|id| transport.call(*id, MessageKind::SealChange, message.clone(), TRIAL_WAIT));
    let (replies, mut absent) = (join_all(calls).await, Vec::new());
    for (label, reply) in members.into_values().zip(replies) {
        match reply.ok().and_then(|reply| decode::<Option<String>>(&reply).ok()) {
            Some(Some(why)) => return Err(Error::invalid(format!("the seal was not changed: node {label}: {why}"))),
            Some(None) => {}
            None => absent.push(label),
        }
    }
    Ok((!absent.is_empty()).then(|| format!("these nodes have not tried the new seal: {}", absent.join(", "))))
}

pub(super) async fn hand_over_migration(node: &Node, key: &SealKey) -> Result<()> {
    let own = node.raft.identity().incarnation();
    let leader = node.raft.leader().filter(|leader| *leader != own).ok_or(Error::Standby)?;
    let message = encode(&ChangeMessage::Migrate(*key.danger_expose()));
    let answer = node.raft.transport().call(leader, MessageKind::SealChange, message, MIGRATION_WAIT).await;
    answer.map(drop).map_err(|error| Error::Unavailable(format!("the active node has not migrated: {error}")))
}

pub(crate) fn serve_seal_changes(node: &Node) {
    let this = node.clone();
    node.raft.transport().register(
        MessageKind::SealChange,
        Arc::new(move |_, bytes| {
            let node = this.clone();
            Box::pin(
                async move { Ok(encode(&receive(&node, decode(&bytes)?).await.map_err(|error| error.to_string())?)) },
            )
        }),
    );
}

async fn receive(node: &Node, message: ChangeMessage) -> Result<Option<String>> {
    let present = node.seal_config().await?;
    match message {
        ChangeMessage::TryMigration(_)
            if !present.is_some_and(|it| node.seals.is_ready_to_migrate(&it).unwrap_or(false)) =>
        {
            Err(Error::invalid("its stanzas prepare no migration"))
        }
        ChangeMessage::Try(config) | ChangeMessage::TryMigration(config) => {
            match try_seal(node, &config, AutoSeal::from_config(&config)?.as_ref()).await {
                Err(error) if error.remedy == RetryClass::Wait => Err(Error::Unavailable(error.text)),
                tried => Ok(tried.err().map(|error| error.text)),
            }
        }
        ChangeMessage::NextRoot(root) => {
            node.state.keep_offered_root_key(root);
            Ok(None)
        }
        ChangeMessage::Migrate(key) => {
            let term = node.active_term().ok_or(Error::Standby)?;
            migrate(node, term, &SealKey::from_slice(&key)?).await.map(|()| None)
        }
    }
}

/// Checks that each copy has a stanza on this node, and that each enabled stanza decrypts its copy.
async fn try_seal(node: &Node, config: &SealConfig, auto: Option<&AutoSeal>) -> Result<(), KmsError> {
    node.seals.require_current()?;
    let seals = node.seals.all_seals();
    let mut copies = auto.iter().flat_map(|auto| &auto.copies);
    if let Some(copy) = copies.find(|copy| !seals.iter().any(|seal| seal.has_encrypted(copy))) {
        return Err(KmsError::configuration(format!("it has no stanza for the seal {:?}", copy.name)));
    }
    let mut failures = Vec::new();
    for seal in seals.iter().filter(|seal| !seal.disabled) {
        let check = check_seal(node, seal, config, auto).await;
        let other = || KmsError::configuration("the active node has no stanza with this key");
        let failure = check.failure.or_else(|| (check.copy != CopyState::Opens).then(other));
        failures.extend(failure.map(|error| KmsError { text: format!("seal {:?}: {error}", seal.name), ..error }));
    }
    // An outage of one KMS must not hide an objection.
    failures.into_iter().max_by_key(|error| error.remedy).map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        assert_eq!(encode(&ChangeMessage::Migrate([1; 32]))[..], [1; 33]);
        let config =
            SealConfig { kind: "k".into(), shares: 3, threshold: 2, check_key: [0; 32], wrapped_root_key: "r".into() };
        assert_eq!(encode(&ChangeMessage::Try(config))[..], [&b"\0\x01k\x03\x02"[..], &[0; 32], b"\x01r"].concat());
    }
}
