//! Contacts between a cluster and a copy, which is another cluster that has restored its snapshot (protocol.md, "Rules of
//! recovery"). The copy answers each hello with a removal. This file only reports that: the node decides whether to obey.

use std::sync::Arc;
use std::time::Duration;

use super::admission::{Hello, HelloReply, RemovalNotice};
use super::{DialError, Transport};
use crate::grant::PublicKey;

/// Function that is called with the id and the address of a copy that has answered. It must not block.
pub type CopyHook = Arc<dyn Fn(&str, &str) + Send + Sync>;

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
        let id = decode_copy_id(answer).unwrap_or_else(|| format!("node-{:016x}", removal.by.incarnation));
        let hook = self.0.hooks.read().copy.clone();
        if let Some(hook) = hook {
            hook(&id, address);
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
        super::admission::encode(&cluster.id)
    }
}

fn decode_copy_id(answer: &[u8]) -> Option<String> {
    let (_, _, id): (HelloReply, u32, String) = postcard::from_bytes(answer).ok()?;
    (id.len() <= ID_BYTES_MAX).then_some(id)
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
        assert_eq!(decode_copy_id(&without), None);
        assert_eq!(decode_copy_id(&with("copy")).as_deref(), Some("copy"));
        assert_eq!(decode_copy_id(&with(&"c".repeat(ID_BYTES_MAX + 1))), None);
        assert_eq!(decode_versioned::<HelloReply>(&with("copy")).unwrap(), (reply, 4));
    }
}
