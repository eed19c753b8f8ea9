//! Whether the `seal` stanzas of this node still describe the cluster's seal.
//!
//! The active node makes the seal match its stanzas. A node that the operator has forgotten must not do that when it
//! is elected: it would return to a retired KMS key, which may be deleted next.

use std::collections::BTreeSet;

use super::{ConfiguredSeals, Seal, lock};
use crate::Node;
use crate::seal::auto::{AutoSeal, SealKeyCopy};
use crate::seal::kms::RetryClass;
use holdfast_base::runtime::UnixTime;
use holdfast_config::SealStanza;

/// The name and the key id of each copy of the seal key, or `None` for a seal of only shares.
pub(super) type SealParts = BTreeSet<Option<(String, String)>>;

#[derive(Default)]
pub(super) struct Agreement {
    stanzas: Vec<SealStanza>,
    /// The parts that the stanzas may replace, because they are older or agree with them. A restore begins another epoch.
    accepted: Option<(u64, SealParts)>,
    /// Since when, and why, the stanzas are out of date.
    mismatch: Option<(UnixTime, &'static str)>,
}

const SUPERSEDED: &str = "another node has changed the cluster's seal, and this node's stanzas would undo that";
const USELESS: &str = "no stanza of this node can unseal the cluster";

fn part_of(copy: &SealKeyCopy) -> Option<(String, String)> {
    Some((copy.name.clone(), copy.key_id.clone()))
}

pub(super) fn parts_of(auto: Option<&AutoSeal>) -> SealParts {
    auto.map_or_else(|| SealParts::from([None]), |auto| auto.copies.iter().map(part_of).collect())
}

impl ConfiguredSeals {
    /// Only edited stanzas are the operator's new word: a reload for a certificate or a log file is not.
    pub fn note_stanzas(&self, stanzas: &[SealStanza]) {
        let content = |stanza: &SealStanza| {
            let options = Vec::from_iter(stanza.options.iter().map(|(key, set)| (key.to_string(), set.value.clone())));
            (stanza.kind, stanza.name.clone(), stanza.disabled, options)
        };
        let mut agreement = lock(&self.agreement);
        if !agreement.stanzas.iter().map(content).eq(stanzas.iter().map(content)) {
            (agreement.stanzas, agreement.accepted) = (stanzas.to_vec(), None);
        }
    }

    /// Lets the stanzas replace the seal that the next check finds.
    pub(super) fn accept_present_seal(&self) {
        lock(&self.agreement).accepted = None;
    }

    pub(super) fn is_superseded(&self) -> bool {
        lock(&self.agreement).mismatch.is_some_and(|(_, reason)| reason == SUPERSEDED)
    }

    pub(super) fn mismatch_since(&self) -> Option<UnixTime> {
        lock(&self.agreement).mismatch.map(|(since, _)| since)
    }

    /// Returns whether the stanzas would remove this part of the seal; `None` if the KMS does not say it now.
    async fn would_replace(&self, copy: Option<&SealKeyCopy>) -> Option<bool> {
        if self.enabled().is_empty() {
            return Some(false);
        }
        let seals = self.all_seals();
        let Some((copy, seal)) =
            copy.and_then(|copy| Some((copy, seals.iter().find(|seal| seal.has_encrypted(copy))?)))
        else {
            return Some(true);
        };
        if seal.kms.is_none() || seal.disabled {
            return Some(false);
        }
        let health = lock(&self.health).get(&seal.name)?.clone();
        if health.is_stale || health.key_id == copy.key_id {
            return Some(health.is_stale);
        }
        seal.names_other_key(copy).await
    }
}

impl Seal {
    /// Returns whether the stanza names another key than the copy's, not only another version; `None` if the KMS does not
    /// say it now.
    pub(super) async fn names_other_key(&self, copy: &SealKeyCopy) -> Option<bool> {
        match tokio::time::timeout(self.checks.timeout, self.kms.as_ref()?.check_offered_key(&copy.key_id))
            .await
            .ok()?
        {
            Ok(()) => Some(false),
            Err(error) => (error.remedy == RetryClass::Configuration).then_some(true),
        }
    }
}

/// Compares the stanzas with the cluster's seal, after each of them was checked.
pub(super) async fn check_agreement(node: &Node, auto: Option<&AutoSeal>) {
    let (seals, epoch, mut parts) = (&node.seals, node.raft.state().epoch(), parts_of(auto));
    let before = lock(&seals.agreement).accepted.clone();
    let mut reason = None;
    // A restore can bring an older seal back, but it does not make outdated stanzas current.
    if let Some((_, accepted)) = before.as_ref().filter(|(then, _)| *then == epoch || seals.is_superseded()) {
        for copy in auto.map_or_else(|| vec![None], |auto| auto.copies.iter().map(Some).collect()) {
            let part = copy.and_then(part_of);
            let verdict = if accepted.contains(&part) { Some(false) } else { seals.would_replace(copy).await };
            if verdict != Some(false) {
                parts.remove(&part);
            }
            reason = reason.or((verdict == Some(true)).then_some(SUPERSEDED));
        }
    }
    let opens = |copy: &SealKeyCopy| seals.all_seals().iter().any(|seal| seal.may_decrypt(copy));
    reason = reason.or(auto.is_some_and(|auto| !auto.copies.iter().any(opens)).then_some(USELESS));
    let mut agreement = lock(&seals.agreement);
    // The stanzas may have been edited meanwhile.
    if agreement.accepted == before {
        agreement.accepted = Some((epoch, parts));
    }
    if agreement.mismatch.map(|(_, known)| known) != reason {
        agreement.mismatch = reason.map(|reason| (node.runtime.clock.now(), reason));
        if let Some(reason) = reason {
            tracing::warn!("seal: {reason}: give this node the cluster's seal stanzas before its next restart");
        }
    }
}
