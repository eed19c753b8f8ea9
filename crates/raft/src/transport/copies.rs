//! Contacts between a cluster and a copy, which is another cluster that has restored its snapshot (protocol.md, "Rules of
//! recovery"). The copy answers each hello with a removal. This file only reports that: the node decides whether to obey.

use std::sync::Arc;
use std::time::Duration;

use super::admission::{Hello, HelloReply, RemovalNotice};
use super::{DialError, Transport};
use crate::grant::PublicKey;
use holdfast_base::runtime::failpoint::plant;

/// Function that is called with the id and the address of a copy that has answered, and with whether the copy is in the place
/// of this cluster. It must not block.
pub type CopyHook = Arc<dyn Fn(&str, &str, bool) + Send + Sync>;

/// The log index in a removal by a copy. No committed removal has it.
pub(super) const COPY_INDEX: u64 = 0;

/// Maximum length of a copy's id in bytes.
const ID_BYTES_MAX: usize = 64;

/// Maximum number of nodes of the original that a copy remembers.
const ORIGINALS_MAX: usize = 64;

impl Transport {
    /// Sets the function that learns of copies. Without it, a removal by a copy has no effect.
    pub fn on_copy(&self, hook: CopyHook) {
        self.0.hooks.write().copy = Some(hook);
    }

    /// Sets whether this node obeys a copy as the successor of its cluster. It counts as removed meanwhile.
    pub fn set_superseded(&self, is_superseded: bool) {
        self.peer_table().is_superseded = is_superseded;
    }

    /// Sets whether a `retry_join` target is none of this cluster's members, so that a node of the original may belong there.
    pub fn set_has_vacancy(&self, has_vacancy: bool) {
        self.peer_table().has_vacancy = has_vacancy;
    }

    pub fn has_vacancy(&self) -> bool {
        self.peer_table().has_vacancy
    }

    /// On a copy: returns the number of unsealed nodes of the original that have connected within this time.
    pub fn unsealed_originals(&self, within: Duration) -> usize {
        let now = self.0.runtime.clock.boot();
        self.peer_table().unsealed_originals.values().filter(|at| now.saturating_sub(**at) <= within).count()
    }

    /// Reports the verified removal by a copy. `answer` is the whole encoded answer.
    pub(super) fn report_copy(
        &self,
        address: &str,
        removal: &RemovalNotice,
        key: PublicKey,
        answer: &[u8],
    ) -> DialError {
        // The signature does not cover the id, so only the signer itself may deliver the notice.
        if removal.by.public_key != key {
            return DialError::Refused("a removal without proof".into());
        }
        // Versions before 0.3.0 send no id, so each of their nodes counts as a copy.
        let (id, is_in_place) =
            decode_copy(answer).unwrap_or_else(|| (format!("node-{:016x}", removal.by.incarnation), true));
        let hook = self.0.hooks.read().copy.clone();
        if let Some(hook) = hook {
            hook(&id, address, is_in_place);
        }
        DialError::Refused(format!("{address} belongs to the cluster {id}, which has restored a snapshot of this one"))
    }

    /// On a copy: notes the hello of a node of the original. Returns the bytes that follow the answer and its version.
    pub(super) fn meet_original(&self, hello: &Hello, proven: PublicKey) -> Vec<u8> {
        let (Some(cluster), Some(card)) = (self.0.identity.cluster(), &hello.introduction.card) else {
            return Vec::new();
        };
        let (grant, clock) = (&card.grant, &self.0.runtime.clock);
        if grant.public_key == proven && grant.verify(&cluster.keys) {
            let originals = &mut self.peer_table().unsealed_originals;
            originals.remove(&grant.incarnation);
            if !hello.introduction.is_sealed() {
                if originals.len() == ORIGINALS_MAX {
                    originals.pop_first();
                }
                originals.insert(grant.incarnation, clock.boot());
                if self.0.not_admitted.allows(clock, &grant.cluster_id) {
                    tracing::warn!(
                        original = grant.cluster_id,
                        node = grant.label,
                        "this cluster is a restored copy, and its original still runs. Both may serve, with different \
                         data: stop one of them"
                    );
                }
            }
        }
        let own_address = self.advertised_address();
        let is_at_member = hello.introduction.book.iter().any(|member| member.record.address == own_address);
        let is_in_place = is_at_member || self.has_vacancy();
        plant!("every-copy-succeeds", let is_in_place = true);
        super::admission::encode(&(&cluster.id, is_in_place))
    }
}

/// Returns the id of the copy, and whether it has replaced its original. Release 0.5.0 does not say that, and a restore is
/// the way back to it.
fn decode_copy(answer: &[u8]) -> Option<(String, bool)> {
    let ((_, _, id), rest): ((HelloReply, u32, String), _) = postcard::take_from_bytes(answer).ok()?;
    (id.len() <= ID_BYTES_MAX).then_some((id, rest != [0]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::admission::{decode_versioned, encode, encode_versioned};

    #[test]
    fn the_id_follows_the_answer_and_the_version() {
        let reply = HelloReply::Retry("later".into());
        let without = encode_versioned(&reply, 4);
        let with = |id: &str| [without.clone(), encode(&id)].concat();
        assert_eq!(decode_copy(&without), None);
        assert_eq!(decode_copy(&with("copy")), Some(("copy".into(), true)));
        for is_in_place in [false, true] {
            let answer = [with("copy"), encode(&is_in_place)].concat();
            assert_eq!(decode_copy(&answer), Some(("copy".into(), is_in_place)));
        }
        assert_eq!(decode_copy(&with(&"c".repeat(ID_BYTES_MAX + 1))), None);
        assert_eq!(decode_versioned::<HelloReply>(&with("copy")).unwrap(), (reply, 4));
    }
}
