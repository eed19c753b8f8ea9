//! Attempts to create a root token or new unseal shares, for which operators enter shares. The active node keeps them
//! in memory, and each ends by itself (`docs/adr/0011-attempts-with-shares.md`).
//!
//! Anybody can start an attempt without a token, so such an attempt excludes others only after a valid share. Attempts
//! with a token are separate: a client without a token cannot see them.

pub mod new_shares;
pub mod root_token;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::Node;
use crate::seal::{ShareVerifier, UnsealProgress};
use crate::unseal::attempts::new_shares::RekeyParams;
use crate::unseal::attempts::root_token::TokenEncoding;
use holdfast_backend::logical::{Error, Request, Result};
use holdfast_base::runtime::Entropy;
use holdfast_base::sync::Mutex;

/// Time after which an attempt ends without a new share.
const IDLE: Duration = Duration::from_secs(600);

/// Time limit for the verification of new shares. It is long because people have to pass the shares on first.
const VERIFICATION: Duration = Duration::from_secs(24 * 3600);

/// Maximum number of attempts in one slot. An attempt may hold 255 PGP keys.
const ATTEMPTS_MAX: usize = 128;

/// All attempts on this node.
pub struct Attempts {
    /// Attempts to create a root token.
    pub root: AttemptSlots<TokenEncoding>,
    /// Attempts to create an operation token on a DR secondary. They never have a token.
    pub operation: AttemptSlot<TokenEncoding>,
    /// Attempts to create new shares.
    pub shares: AttemptSlots<RekeyParams>,
}

impl Default for Attempts {
    fn default() -> Attempts {
        let operation = AttemptSlot::new(AttemptAuth::Open);
        Attempts { root: AttemptSlots::new(), operation, shares: AttemptSlots::new() }
    }
}

impl Attempts {
    /// A seal is the answer to a breach, so no share that was entered before it counts afterwards.
    pub(crate) fn clear(&self) {
        let Attempts { root, operation, shares } = self;
        [&root.open, &root.token, operation].iter().for_each(|slot| slot.attempts.lock().clear());
        [&shares.open, &shares.token].iter().for_each(|slot| slot.attempts.lock().clear());
    }
}

/// Places for the attempts without a token, and for the one with a token.
pub struct AttemptSlots<T> {
    open: AttemptSlot<T>,
    token: AttemptSlot<T>,
}

impl<T> AttemptSlots<T> {
    fn new() -> AttemptSlots<T> {
        AttemptSlots { open: AttemptSlot::new(AttemptAuth::Open), token: AttemptSlot::new(AttemptAuth::Token) }
    }

    /// Returns the place for one family.
    pub fn slot(&self, family: AttemptAuth) -> &AttemptSlot<T> {
        match family {
            AttemptAuth::Open => &self.open,
            AttemptAuth::Token => &self.token,
        }
    }
}

/// Whether an attempt needs a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttemptAuth {
    Open,
    Token,
}

/// Place for the attempts of one kind and family.
pub struct AttemptSlot<T> {
    family: AttemptAuth,
    attempts: Mutex<AttemptList<T>>,
}

impl<T> AttemptSlot<T> {
    fn new(family: AttemptAuth) -> AttemptSlot<T> {
        AttemptSlot { family, attempts: Mutex::new(AttemptList(Vec::new())) }
    }
}

pub struct Attempt<T> {
    pub nonce: String,
    /// Shares that were entered.
    pub shares: UnsealProgress,
    /// Purpose and its data.
    pub purpose: T,
    /// Raft term in which it started. Another active node does not know the attempt.
    pub term: u64,
    started_by: Arc<str>,
    /// Time of the start or of the last share (boot time).
    last: Duration,
    /// Whether a token or a valid share stands behind it, so that it excludes other attempts.
    is_exclusive: bool,
    /// Whether the shares were right, so that only the verification is missing.
    proven: bool,
}

impl<T> Attempt<T> {
    /// Adds a share. Without a verifier, a wrong share shows only when all are combined.
    ///
    /// # Errors
    /// If the text is not a valid share, or the share was entered before. The error then names the `operation`.
    pub fn add_share(
        &mut self,
        share: &str,
        verifier: Option<&ShareVerifier>,
        operation: &str,
        now: Duration,
        entropy: &Entropy,
    ) -> Result<()> {
        if let Some(verifier) = verifier {
            UnsealProgress::verify(share, verifier)?;
            self.is_exclusive = true;
        }
        let before = self.shares.count();
        self.shares.add(share, entropy)?;
        if self.shares.count() == before {
            return Err(Error::invalid(format!("given key has already been provided during this {operation}")));
        }
        self.last = now;
        Ok(())
    }

    /// Sets that the shares were right, so that the attempt waits for the verification.
    pub fn mark_proven(&mut self, now: Duration) {
        (self.proven, self.is_exclusive, self.last) = (true, true, now);
    }

    fn is_alive(&self, term: u64, now: Duration) -> bool {
        self.term == term && now.saturating_sub(self.last) < if self.proven { VERIFICATION } else { IDLE }
    }
}

/// The attempts of a slot, the oldest first: either one that is exclusive, or any number of others.
pub struct AttemptList<T>(Vec<Attempt<T>>);

impl<T> AttemptList<T> {
    /// Returns the attempt if there is exactly one. A status must not choose among several: key holders take the nonce
    /// from it, and would serve a stranger's password or PGP keys.
    pub fn only(&mut self) -> Option<&mut Attempt<T>> {
        if self.0.len() == 1 { self.0.first_mut() } else { None }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether no other attempt can start.
    pub fn is_busy(&self) -> bool {
        self.0.iter().any(|attempt| attempt.is_exclusive)
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }

    /// Ends all attempts if `take` finds something in one of them. Returns that, with the term of its attempt.
    pub fn finish<R>(&mut self, mut take: impl FnMut(&mut T) -> Option<R>) -> Option<(u64, R)> {
        let found = self.0.iter_mut().find_map(|attempt| Some((attempt.term, take(&mut attempt.purpose)?)))?;
        self.clear();
        Some(found)
    }

    /// Ends the attempts with such a purpose. Returns whether there was one.
    pub fn cancel(&mut self, is_meant: impl Fn(&T) -> bool) -> bool {
        self.0.extract_if(.., |attempt| is_meant(&attempt.purpose)).count() > 0
    }

    /// Calls `work` with the attempt that has this nonce, or else with the only one. If `work` completes the attempt or
    /// makes it exclusive, the others end.
    ///
    /// # Errors
    /// Those of `work`, and if none of several attempts has the nonce.
    pub fn with_one<R>(&mut self, nonce: &str, work: impl FnOnce(&mut Option<Attempt<T>>) -> Result<R>) -> Result<R> {
        let at = match self.0.iter().position(|attempt| attempt.nonce == nonce) {
            Some(at) => at,
            None if self.0.is_empty() => return work(&mut None),
            None if self.0.len() == 1 => 0,
            None => {
                let text = "incorrect nonce supplied; several attempts were started, so use the nonce that the start of \
                            yours has returned";
                return Err(Error::invalid(text));
            }
        };
        let mut chosen = Some(self.0.remove(at));
        let result = work(&mut chosen);
        match chosen {
            Some(attempt) if !attempt.is_exclusive => self.0.insert(at, attempt),
            chosen => self.0 = Vec::from_iter(chosen),
        }
        result
    }

    /// Adds an attempt. If there are too many, the address with the most attempts loses its oldest one.
    fn add(&mut self, attempt: Attempt<T>) {
        self.0.push(attempt);
        if self.0.len() <= ATTEMPTS_MAX {
            return;
        }
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        self.0.iter().for_each(|attempt| *counts.entry(&attempt.started_by).or_default() += 1);
        let most = counts.values().max();
        let oldest = self.0.iter().position(|attempt| counts.get(&*attempt.started_by) == most);
        self.0.remove(oldest.unwrap_or_default());
    }
}

impl Node {
    /// Calls `work` with the attempts of a slot.
    ///
    /// # Errors
    /// [`Error::Standby`] if this node is not the active one.
    pub fn with_attempts<T, R>(&self, slot: &AttemptSlot<T>, work: impl FnOnce(&mut AttemptList<T>) -> R) -> Result<R> {
        let (term, now) = (self.active_term().ok_or(Error::Standby)?, self.runtime.clock.boot());
        let mut attempts = slot.attempts.lock();
        attempts.0.retain(|attempt| attempt.is_alive(term, now));
        Ok(work(&mut attempts))
    }

    /// Starts an attempt for the `purpose`. Returns the result of `shown`.
    ///
    /// # Errors
    /// `busy` if an exclusive attempt is running, and [`Error::Standby`] if this node is not the active one.
    pub fn begin_attempt<T, R>(
        &self,
        slot: &AttemptSlot<T>,
        purpose: T,
        request: &Request,
        busy: &str,
        shown: impl FnOnce(&mut Attempt<T>) -> R,
    ) -> Result<R> {
        let term = self.active_term().ok_or(Error::Standby)?;
        self.with_attempts(slot, |attempts| {
            if attempts.is_busy() {
                return Err(Error::invalid(busy));
            }
            let mut attempt = Attempt {
                nonce: self.runtime.entropy.uuid(),
                shares: UnsealProgress::new(),
                purpose,
                term,
                started_by: Arc::clone(&request.client.address),
                last: self.runtime.clock.boot(),
                is_exclusive: slot.family == AttemptAuth::Token,
                proven: false,
            };
            let answer = shown(&mut attempt);
            attempts.add(attempt);
            Ok(answer)
        })?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARE: &str = "abababababababababababababababababababababababababababababababab";

    fn attempt(nonce: &str, by: &str) -> Attempt<()> {
        Attempt {
            nonce: nonce.into(),
            shares: UnsealProgress::new(),
            purpose: (),
            term: 3,
            started_by: by.into(),
            last: Duration::ZERO,
            is_exclusive: false,
            proven: false,
        }
    }

    #[test]
    fn an_attempt_expires_and_ends_with_its_term() {
        let attempt = attempt("n", "a");
        assert!(attempt.is_alive(3, IDLE - Duration::from_secs(1)));
        assert!(!attempt.is_alive(3, IDLE) && !attempt.is_alive(4, Duration::ZERO));
    }

    #[test]
    fn a_repeated_share_does_not_prolong_an_attempt() {
        let (mut attempt, entropy) = (attempt("n", "a"), Entropy::seeded_u64(1));
        let mut add = |seconds| attempt.add_share(SHARE, None, "operation", Duration::from_secs(seconds), &entropy);
        add(1).expect("taken");
        assert_eq!(add(500).unwrap_err().to_string(), "given key has already been provided during this operation");
        assert!(!attempt.is_alive(3, Duration::from_secs(601)));
        assert!(!attempt.is_exclusive, "a share that nothing has verified blocks nobody");
    }

    #[test]
    fn new_shares_can_be_verified_for_a_day() {
        let mut attempt = attempt("n", "a");
        attempt.mark_proven(Duration::from_secs(10));
        assert!(attempt.is_alive(3, VERIFICATION));
        assert!(!attempt.is_alive(3, VERIFICATION + Duration::from_secs(10)));
    }

    #[test]
    fn a_flood_displaces_only_the_attempts_of_its_own_address() {
        let mut attempts = AttemptList(vec![attempt("own", "operator")]);
        (0..3 * ATTEMPTS_MAX).for_each(|number| attempts.add(attempt(&number.to_string(), "stranger")));
        assert_eq!((attempts.0.len(), attempts.0[0].nonce.as_str()), (ATTEMPTS_MAX, "own"));
        assert!(attempts.only().is_none() && attempts.with_one("0", |_| Ok(())).is_err());
    }
}
