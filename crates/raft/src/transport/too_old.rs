//! Peers that support less than [`OLDEST`](version::OLDEST). This node exchanges no data with such a peer, and reports it
//! with the remedy. Only the guards against two related clusters still work across that gap, because a restore is the way
//! back to an older release, and a newer release may restore the snapshot of an older one.

use std::time::Duration;

use super::admission::{Hello, HelloReply, copy_notice, decode_versioned};
use super::{ConnectionPurpose, DialError, Transport};
use crate::grant::PublicKey;
use crate::types::Incarnation;
use crate::version::{self, format_too_old};

/// Time that a join waits for the version of the other node. If it stays unknown, the first connection checks it.
const PATIENCE: Duration = Duration::from_millis(500);

/// An unsealed node before this cluster version would obey any copy, even a mere clone.
const JUDGES_COPIES: u32 = 5;

impl Transport {
    /// Asks the cluster port at `address` for its version, because the messages of a join do not contain it.
    ///
    /// # Errors
    /// The reason and the remedy, if the node with `key` answers there and is too old.
    pub async fn check_join_partner(&self, address: &str, key: PublicKey) -> Result<(), String> {
        let purpose = ConnectionPurpose::Join;
        let exchange = self.exchange_hello(address, (purpose, self.introduction(purpose)), Some(key));
        let Ok(Ok((.., answer))) = tokio::time::timeout(PATIENCE, exchange).await else { return Ok(()) };
        let Ok((_, knows)) = decode_versioned::<HelloReply>(&answer) else { return Ok(()) };
        self.refuse_too_old_answer(address, purpose, knows, key).map_err(|error| error.to_string())
    }

    /// Returns the reason and the remedy if a member ran a too old release at the last contact.
    pub fn too_old_member(&self, member: Incarnation) -> Option<String> {
        self.peer_table().too_old_members.get(&member).map(|knows| format_too_old("it", *knows))
    }

    /// Returns the reason and the remedy if the last node of another site that connected ran a too old release.
    pub fn too_old_site(&self, cluster_id: &str) -> Option<String> {
        self.peer_table().too_old_sites.get(cluster_id).map(|knows| format_too_old("a node of this site", *knows))
    }

    /// Refuses the hello of a node that supports versions up to `knows`, if that is too old.
    pub(super) fn refuse_too_old_hello(&self, hello: &Hello, knows: u32, proven: PublicKey) -> Result<(), HelloReply> {
        if !self.is_too_old(knows) {
            return Ok(());
        }
        let old_grant = |cluster_id: &str| self.peer_table().old_grants.get(cluster_id).cloned();
        if (knows >= JUDGES_COPIES || hello.introduction.is_sealed())
            && let Some(notice) = copy_notice(hello, &self.0.identity, &old_grant)
        {
            return Err(notice);
        }
        if hello.purpose != ConnectionPurpose::Site {
            self.store_too_old_member(proven, knows);
        } else if let Ok(site) = self.admit_site(hello, proven) {
            self.peer_table().too_old_sites.insert(site.label, knows);
        }
        Err(HelloReply::Refused(format_too_old("the connecting node", knows)))
    }

    /// Refuses the answer of the node at `address`, which supports versions up to `knows`, if that is too old.
    pub(super) fn refuse_too_old_answer(
        &self,
        address: &str,
        purpose: ConnectionPurpose,
        knows: u32,
        key: PublicKey,
    ) -> Result<(), DialError> {
        if !self.is_too_old(knows) {
            return Ok(());
        }
        let reason = format_too_old(&format!("the node at {address}"), knows);
        if self.0.not_admitted.allows(&self.0.runtime.clock, &reason) {
            tracing::warn!("{reason}");
        }
        if purpose == ConnectionPurpose::Member {
            self.store_too_old_member(key, knows);
            let (mut table, reason) = (self.peer_table(), format_too_old("it", knows));
            table.store_member_refusal(key, address, &reason);
            table.store_refusal(address, &reason);
        }
        Err(DialError::TooOld(reason))
    }

    fn is_too_old(&self, knows: u32) -> bool {
        knows < version::oldest_for(self.0.config.knows)
    }

    fn store_too_old_member(&self, key: PublicKey, knows: u32) {
        let mut table = self.peer_table();
        if let Some(member) = table.member_with_key(key) {
            table.too_old_members.insert(member, knows);
        }
    }
}
