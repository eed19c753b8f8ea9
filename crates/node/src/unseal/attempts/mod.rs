//! Attempts to create a root token or new unseal shares, for which operators enter shares. The active node keeps them
//! in memory. There is one attempt at a time of each kind and family, and each ends by itself
//! (`docs/adr/0011-attempts-with-shares.md`).
//!
//! Attempts with and without a token are separate: a client without a token cannot see or disturb an attempt that was
//! started with a token.

pub mod new_shares;
pub mod root_token;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::Node;
use crate::seal::UnsealProgress;
use crate::unseal::attempts::new_shares::RekeyParams;
use crate::unseal::attempts::root_token::TokenEncoding;
use holdfast_backend::logical::{Error, Request, Result};
use holdfast_base::runtime::Entropy;
use holdfast_base::sync::Mutex;

/// All attempts on this node.
pub struct Attempts {
    /// Attempts to create a root token.
    pub root: AttemptSlots<TokenEncoding>,
    /// Attempt to create an operation token on a DR secondary. It never has a token.
    pub operation: AttemptSlot<TokenEncoding>,
    /// Attempts to create new shares.
    pub shares: AttemptSlots<RekeyParams>,
}

impl Default for Attempts {
    fn default() -> Attempts {
        Attempts { root: AttemptSlots::new(), operation: AttemptSlot::new(OPEN), shares: AttemptSlots::new() }
    }
}

impl Attempts {
    /// A seal is the answer to a breach, so no share that was entered before it counts afterwards.
    pub(crate) fn clear(&self) {
        let Attempts { root, operation, shares } = self;
        [&root.open, &root.token, operation].iter().for_each(|slot| slot.state.lock().attempt = None);
        [&shares.open, &shares.token].iter().for_each(|slot| slot.state.lock().attempt = None);
    }
}

/// Place for one attempt without a token, and for one with a token.
pub struct AttemptSlots<T> {
    open: AttemptSlot<T>,
    token: AttemptSlot<T>,
}

impl<T> AttemptSlots<T> {
    fn new() -> AttemptSlots<T> {
        AttemptSlots { open: AttemptSlot::new(OPEN), token: AttemptSlot::new(TOKEN) }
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

/// Time limits of attempts.
#[derive(Clone, Copy, Debug)]
struct AttemptLimits {
    /// Time after which an attempt ends without a new share.
    idle: Duration,
    /// Time after which it ends in any case.
    total: Duration,
    /// Time for which the address that started it cannot start another.
    cooldown: Duration,
}

const OPEN: AttemptLimits = AttemptLimits {
    idle: Duration::from_secs(600),
    total: Duration::from_secs(1800),
    cooldown: Duration::from_secs(120),
};
const TOKEN: AttemptLimits =
    AttemptLimits { idle: Duration::from_secs(600), total: Duration::from_secs(24 * 3600), cooldown: Duration::ZERO };

/// Time limit for the verification of new shares. It is long because people have to pass the shares on first.
const VERIFICATION: Duration = Duration::from_secs(24 * 3600);

/// Maximum number of addresses that must wait. Above this number, the address whose wait ends first is released.
const RESTING_MAX: usize = 1024;

/// Place for one attempt.
pub struct AttemptSlot<T> {
    rule: AttemptLimits,
    state: Mutex<SlotState<T>>,
}

struct SlotState<T> {
    attempt: Option<Attempt<T>>,
    /// Addresses that cannot start an attempt, with the end of their wait (boot time).
    cooldown_until: BTreeMap<Arc<str>, Duration>,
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
    began: Duration,
    last: Duration,
    /// Whether the shares were right, so that only the verification is missing.
    proven: bool,
}

impl<T> Attempt<T> {
    /// Adds a share.
    ///
    /// # Errors
    /// If the text is not a share, or the share was entered before. The error then names the `operation`.
    pub fn add_share(&mut self, share: &str, operation: &str, now: Duration, entropy: &Entropy) -> Result<()> {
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
        (self.proven, self.last) = (true, now);
    }

    fn is_expired(&self, rule: AttemptLimits, term: u64, now: Duration) -> bool {
        let since = |then: Duration| now.saturating_sub(then);
        let late = match self.proven {
            true => since(self.last) >= VERIFICATION,
            false => since(self.last) >= rule.idle || since(self.began) >= rule.total,
        };
        late || self.term != term
    }
}

impl<T> AttemptSlot<T> {
    fn new(rule: AttemptLimits) -> AttemptSlot<T> {
        AttemptSlot { rule, state: Mutex::new(SlotState { attempt: None, cooldown_until: BTreeMap::new() }) }
    }

    /// Calls `work` with the attempt, if there is one.
    fn with_attempt<R>(&self, term: u64, now: Duration, work: impl FnOnce(&mut Option<Attempt<T>>) -> R) -> R {
        let mut state = self.state.lock();
        state.remove_if_expired(self.rule, term, now);
        work(&mut state.attempt)
    }

    /// Starts an attempt. Returns the result of `shown`.
    ///
    /// # Errors
    /// `busy` if there is one already; another error if this address must wait.
    fn begin<R>(&self, begun: AttemptParams<'_, T>, busy: &str, shown: impl FnOnce(&Attempt<T>) -> R) -> Result<R> {
        let AttemptParams { purpose: of, term, now, entropy, request } = begun;
        let mut state = self.state.lock();
        state.remove_if_expired(self.rule, term, now);
        if state.attempt.is_some() {
            return Err(Error::invalid(busy));
        }
        let by = Arc::clone(&request.client.address);
        if let Some(until) = state.cooldown_until.get(&by).filter(|until| **until > now) {
            let wait = until.saturating_sub(now).as_secs() + 1;
            return Err(Error::invalid(format!(
                "the last attempt from this address expired: start another one in {wait} seconds, or with a token"
            )));
        }
        let nonce = entropy.uuid();
        let attempt = Attempt {
            nonce,
            shares: UnsealProgress::new(),
            purpose: of,
            term,
            started_by: by,
            began: now,
            last: now,
            proven: false,
        };
        Ok(shown(state.attempt.insert(attempt)))
    }
}

/// Data of a new attempt.
struct AttemptParams<'a, T> {
    /// Purpose and its data.
    purpose: T,
    /// Raft term in which this node is active.
    term: u64,
    /// Present boot time.
    now: Duration,
    /// Creates its nonce.
    entropy: &'a Entropy,
    /// Request that starts it.
    request: &'a Request,
}

impl<T> SlotState<T> {
    /// Deletes the attempt if its time is over.
    fn remove_if_expired(&mut self, rule: AttemptLimits, term: u64, now: Duration) {
        let Some(over) = self.attempt.take_if(|held| held.is_expired(rule, term, now)) else { return };
        // After a change of the active node, the caller does not have to wait.
        if rule.cooldown.is_zero() || over.term != term {
            return;
        }
        self.cooldown_until.retain(|_, until| *until > now);
        if self.cooldown_until.len() >= RESTING_MAX
            && let Some(first) =
                self.cooldown_until.iter().min_by_key(|(_, until)| **until).map(|(by, _)| Arc::clone(by))
        {
            self.cooldown_until.remove(&first);
        }
        self.cooldown_until.insert(over.started_by, now + rule.cooldown);
    }
}

impl Node {
    /// Calls `work` with the attempt of a slot, if there is one.
    ///
    /// # Errors
    /// [`Error::Standby`] if this node is not the active one.
    pub fn with_attempt<T, R>(
        &self,
        slot: &AttemptSlot<T>,
        work: impl FnOnce(&mut Option<Attempt<T>>) -> R,
    ) -> Result<R> {
        let term = self.active_term().ok_or(Error::Standby)?;
        Ok(slot.with_attempt(term, self.runtime.clock.boot(), work))
    }

    /// Starts an attempt for the purpose `of`. Returns the result of `shown`.
    ///
    /// # Errors
    /// As [`AttemptSlot::begin`], and [`Error::Standby`] if this node is not the active one.
    pub fn begin_attempt<T, R>(
        &self,
        slot: &AttemptSlot<T>,
        of: T,
        request: &Request,
        busy: &str,
        shown: impl FnOnce(&Attempt<T>) -> R,
    ) -> Result<R> {
        let (term, now) = (self.active_term().ok_or(Error::Standby)?, self.runtime.clock.boot());
        slot.begin(AttemptParams { purpose: of, term, now, entropy: &self.runtime.entropy, request }, busy, shown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_backend::logical::Client;

    const SHARE: &str = "abababababababababababababababababababababababababababababababab";

    struct Fixture {
        slot: AttemptSlot<()>,
        entropy: Entropy,
    }

    impl Fixture {
        fn begin(&self, by: &str, seconds: u64) -> Result<String> {
            let request = Request {
                client: Client { address: by.into(), ..Client::default() },
                ..Request::internal("sys/rekey/init")
            };
            let now = Duration::from_secs(seconds);
            let begun = AttemptParams { purpose: (), term: 3, now, entropy: &self.entropy, request: &request };
            self.slot.begin(begun, "busy", |attempt| attempt.nonce.clone())
        }

        fn is_alive(&self, term: u64, seconds: u64) -> bool {
            self.slot.with_attempt(term, Duration::from_secs(seconds), |held| held.is_some())
        }

        fn add_share(&self, share: &str, seconds: u64) -> Result<()> {
            let now = Duration::from_secs(seconds);
            self.slot.with_attempt(3, now, |held| {
                held.as_mut().expect("one").add_share(share, "operation", now, &self.entropy)
            })
        }
    }

    fn new_fixture(rule: AttemptLimits) -> Fixture {
        Fixture { slot: AttemptSlot::new(rule), entropy: Entropy::seeded_u64(1) }
    }

    #[test]
    fn an_attempt_expires_and_ends_with_its_term() {
        for rule in [OPEN, TOKEN] {
            let desk = new_fixture(rule);
            desk.begin("a", 100).expect("begun");
            assert_eq!(desk.begin("b", 101).expect_err("one at a time").to_string(), "busy");
            assert!(desk.is_alive(3, 699));
            assert!(!desk.is_alive(3, 700));
            desk.begin("b", 700).expect("begun");
            assert!(!desk.is_alive(4, 701));
            desk.begin("b", 702).expect("no wait after a change of the active node");
        }
    }

    #[test]
    fn wrong_shares_prolong_an_attempt_only_up_to_its_limit() {
        let desk = new_fixture(OPEN);
        desk.begin("stranger", 0).expect("begun");
        for (number, seconds) in (0..2000).step_by(500).enumerate() {
            if seconds < 1800 {
                assert!(desk.is_alive(3, seconds));
                desk.add_share(&format!("{number:02x}{SHARE}"), seconds).expect("taken");
            }
        }
        assert!(desk.is_alive(3, 1799));
        assert!(!desk.is_alive(3, 1800), "the time limit was reached");
        let refused = desk.begin("stranger", 1800).expect_err("must wait").to_string();
        assert!(refused.contains("in 121 seconds"), "{refused}");
        desk.begin("operator", 1801).expect("another address need not wait");
        desk.slot.with_attempt(3, Duration::from_secs(1802), |held| *held = None);
        desk.begin("stranger", 1920).expect("the wait is over");
    }

    #[test]
    fn a_repeated_share_does_not_prolong_an_attempt() {
        let desk = new_fixture(OPEN);
        desk.begin("a", 0).expect("begun");
        desk.add_share(SHARE, 1).expect("taken");
        let again = desk.add_share(SHARE, 500).expect_err("it is here").to_string();
        assert_eq!(again, "given key has already been provided during this operation");
        assert!(!desk.is_alive(3, 601));
    }

    #[test]
    fn new_shares_can_be_verified_for_a_day() {
        let desk = new_fixture(OPEN);
        desk.begin("a", 0).expect("begun");
        desk.slot.with_attempt(3, Duration::from_secs(10), |held| {
            held.as_mut().expect("one").mark_proven(Duration::from_secs(10));
        });
        assert!(desk.is_alive(3, 24 * 3600));
        assert!(!desk.is_alive(3, 24 * 3600 + 10));
    }

    #[test]
    fn the_number_of_waiting_addresses_is_limited() {
        let mut state: SlotState<()> = SlotState { attempt: None, cooldown_until: BTreeMap::new() };
        let entropy = Entropy::seeded_u64(1);
        for number in 0..2 * RESTING_MAX {
            let now = Duration::from_millis(number as u64);
            let by: Arc<str> = number.to_string().into();
            let nonce = entropy.uuid();
            let shares = UnsealProgress::new();
            state.attempt = Some(Attempt {
                nonce,
                shares,
                purpose: (),
                term: 3,
                started_by: by,
                began: now,
                last: now,
                proven: false,
            });
            state.remove_if_expired(OPEN, 3, now + OPEN.idle);
        }
        assert_eq!(state.cooldown_until.len(), RESTING_MAX);
        assert!(!state.cooldown_until.contains_key("0"));
    }
}
