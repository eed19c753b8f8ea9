//! Nonces against replay. They are authenticated by a key in memory, so that creating one stores nothing; only used
//! nonces are remembered. A new active node refuses the nonces of the previous one. Clients then retry with the new
//! nonce that comes with the refusal.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use holdfast_backend::MountCache;
use holdfast_base::limits;
use holdfast_base::runtime::{Entropy, UnixTime};
use holdfast_base::sync::Mutex;

/// Approximate memory of a used nonce.
const ENTRY_BYTES: usize = 128;

/// Number of used nonces that a mount remembers even if its tenant has no room.
const KEPT_MIN: usize = 128;

/// Nonces of a mount on this node.
pub(super) struct Nonces {
    key: [u8; 32],
    used: Mutex<UsedNonces>,
}

/// Creation time of a nonce, and random bytes.
type NonceId = [u8; 24];

#[derive(Default)]
struct UsedNonces {
    /// Used nonces, each with the id of its request. A request that runs again after a conflict may
    /// use its nonce again.
    by: BTreeMap<NonceId, String>,
    /// Nonces up to this one are refused, because they may be used and forgotten.
    floor: Option<NonceId>,
}

impl Nonces {
    pub fn new(entropy: &Entropy) -> Nonces {
        Nonces { key: entropy.bytes(), used: Mutex::default() }
    }

    pub fn generate(&self, entropy: &Entropy, now: UnixTime) -> String {
        let mut made: NonceId = entropy.bytes();
        made[..8].copy_from_slice(&now.0.to_be_bytes());
        URL_SAFE_NO_PAD.encode([&made[..], blake3::keyed_hash(&self.key, &made).as_bytes()].concat())
    }

    /// Forgets the older half of the used nonces if the tenant has no room for them. They stay refused.
    pub fn limit_memory(&self, kept: &MountCache) {
        let mut used = self.used.lock();
        if !kept.reserve_optional("acme nonces", used.by.len() * ENTRY_BYTES) {
            // Requests that are under way need the newest ones.
            let keep = (used.by.len() / 2).max(KEPT_MIN);
            while used.by.len() > keep {
                used.floor = used.by.pop_first().map(|(oldest, _)| oldest);
            }
            kept.reserve_optional("acme nonces", used.by.len() * ENTRY_BYTES);
        }
    }

    /// Uses up a nonce for a request. Returns whether the nonce was valid and unused.
    pub fn redeem(&self, nonce: &str, request: &str) -> bool {
        let decoded = URL_SAFE_NO_PAD.decode(nonce).unwrap_or_default();
        let Some((made, tag)) = decoded.split_first_chunk::<24>() else { return false };
        let Ok(tag) = <[u8; 32]>::try_from(tag) else { return false };
        if blake3::keyed_hash(&self.key, made) != blake3::Hash::from_bytes(tag) {
            return false;
        }
        let mut used = self.used.lock();
        if let Some(by) = used.by.get(made) {
            return by == request && !request.is_empty();
        }
        if used.floor.is_some_and(|floor| *made <= floor) {
            return false;
        }
        used.by.insert(*made, request.to_string());
        if used.by.len() > limits::ACME_NONCES {
            used.floor = used.by.pop_first().map(|(oldest, _)| oldest);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_base::runtime::Runtime;
    use holdfast_base::runtime::sandbox::{Sandbox, SandboxAccounts, SandboxRules};

    #[tokio::test]
    async fn a_full_tenant_forgets_nonces_and_still_refuses_them() {
        let (entropy, kept, accounts) = (Entropy::seeded_u64(1), MountCache::default(), SandboxAccounts::default());
        kept.sandbox_or_init(|| Sandbox::new(&Runtime::real(), &BTreeMap::new(), SandboxRules::default(), &accounts));
        let nonces = Nonces::new(&entropy);
        let all: Vec<String> = (1..).take(2 * KEPT_MIN).map(|time| nonces.generate(&entropy, UnixTime(time))).collect();
        assert!(all.iter().all(|nonce| nonces.redeem(nonce, "first")));
        nonces.limit_memory(&kept);
        assert_eq!(nonces.used.lock().by.len(), KEPT_MIN);
        assert!(!all.iter().any(|nonce| nonces.redeem(nonce, "second")));
    }

    #[test]
    fn a_nonce_is_valid_for_one_request() {
        let entropy = Entropy::seeded_u64(1);
        let nonces = Nonces::new(&entropy);
        let first = nonces.generate(&entropy, UnixTime(5));
        assert!(nonces.redeem(&first, "a") && nonces.redeem(&first, "a") && !nonces.redeem(&first, "b"));
        let of_others = Nonces::new(&entropy).generate(&entropy, UnixTime(6));
        for wrong in [of_others.as_str(), "", "x", &first[1..]] {
            assert!(!nonces.redeem(wrong, "c"), "{wrong}");
        }
        // Forgotten nonces and all older ones are refused.
        nonces.used.lock().floor = Some([255; 24]);
        assert!(!nonces.redeem(&nonces.generate(&entropy, UnixTime(7)), "d"));
    }
}
