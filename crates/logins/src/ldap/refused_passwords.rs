//! Remembers the passwords that the directory has refused at a renewal. Clients repeat a failed renewal, and each bind with an
//! outdated password counts towards a lock of the account.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use sha2::{Digest, Sha256};

use holdfast_backend::MountCache;
use holdfast_base::runtime::UnixTime;
use holdfast_base::sync::Mutex;

/// The directory also refuses the right password of a locked account, and that lock may end.
const LIFETIME: Duration = Duration::from_secs(3600);

const ENTRIES_MAX: usize = 256;

#[derive(Default)]
pub(super) struct RefusedPasswords(Mutex<VecDeque<([u8; 32], UnixTime)>>);

fn digest(name: &str, password: &str) -> [u8; 32] {
    Sha256::new().chain_update(Sha256::digest(name)).chain_update(password).finalize().into()
}

impl RefusedPasswords {
    pub(super) fn of(cache: &MountCache) -> Arc<RefusedPasswords> {
        cache.get_or_default("refused-passwords")
    }

    pub(super) fn contains(&self, name: &str, password: &str, now: UnixTime) -> bool {
        let wanted = digest(name, password);
        self.0.lock().iter().any(|(known, at)| *known == wanted && now.abs_diff(*at) < LIFETIME)
    }

    pub(super) fn insert(&self, name: &str, password: &str, now: UnixTime) {
        let mut all = self.0.lock();
        all.truncate(ENTRIES_MAX - 1);
        all.push_front((digest(name, password), now));
    }

    pub(super) fn remove(&self, name: &str, password: &str) {
        let accepted = digest(name, password);
        self.0.lock().retain(|(known, _)| *known != accepted);
    }
}
