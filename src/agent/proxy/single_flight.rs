//! Sends equal requests that arrive at the same time only once: the second client waits for the answer to the first.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::watch;

use super::request::Digest;
use crate::limits::agent as limits;

/// Requests in progress whose answers may be cached.
#[derive(Default)]
pub(super) struct Turns {
    under_way: Mutex<BTreeMap<Digest, watch::Receiver<()>>>,
    /// Paths whose last answer could not be cached. Requests to them do not wait for each other, since that would not
    /// help.
    plain: Mutex<BTreeSet<String>>,
}

/// The right to send a request. Equal requests wait until this is dropped.
pub(super) struct Turn {
    turns: Arc<Turns>,
    key: Digest,
    _done: watch::Sender<()>,
}

impl Turns {
    /// Returns the right to send a request, or, if an equal request is in progress, a channel that signals its end.
    pub fn take(self: &Arc<Self>, key: Digest) -> Result<Turn, watch::Receiver<()>> {
        let mut under_way = self.under_way.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(other) = under_way.get(&key) {
            return Err(other.clone());
        }
        let (done, waiting) = watch::channel(());
        under_way.insert(key, waiting);
        Ok(Turn { turns: Arc::clone(self), key, _done: done })
    }

    /// Returns whether the answer from this path probably cannot be cached.
    pub fn is_plain(&self, path: &str) -> bool {
        self.plain.lock().unwrap_or_else(PoisonError::into_inner).contains(path)
    }

    /// Stores whether the last answer from a path could not be cached.
    pub fn tell(&self, path: &str, is_plain: bool) {
        let mut plain = self.plain.lock().unwrap_or_else(PoisonError::into_inner);
        match is_plain {
            false => drop(plain.remove(path)),
            true if plain.contains(path) => {}
            true => {
                if plain.len() >= limits::PLAIN_PATHS {
                    plain.clear();
                }
                plain.insert(path.to_string());
            }
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.turns.under_way.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_second_request_waits_for_the_first() {
        let turns = Arc::new(Turns::default());
        let first = turns.take([1; 32]).ok().unwrap();
        assert!(turns.take([2; 32]).is_ok());
        let mut second = turns.take([1; 32]).err().unwrap();
        drop(first);
        assert!(second.changed().await.is_err());
        assert!(turns.take([1; 32]).is_ok());
    }

    #[test]
    fn the_number_of_stored_paths_is_bounded() {
        let turns = Turns::default();
        for number in 0..limits::PLAIN_PATHS + 3 {
            turns.tell(&number.to_string(), true);
        }
        assert_eq!(turns.plain.lock().unwrap().len(), 3);
        let last = (limits::PLAIN_PATHS + 2).to_string();
        assert!(turns.is_plain(&last));
        turns.tell(&last, false);
        assert!(!turns.is_plain(&last));
    }
}
