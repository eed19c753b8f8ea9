//! Attempts to create a root token or new unseal shares, for which operators enter shares. The active node keeps them
//! in memory. There is one attempt at a time of each kind and family, and each ends by itself
//! (`docs/adr/0011-attempts-with-shares.md`).
//!
//! Attempts with and without a token are separate: a client without a token cannot see or disturb an attempt that was
//! started with a token.

pub(crate) mod new_shares;
pub(crate) mod root_token;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use crate::logical::{Error, Request, Result};
use crate::node::Node;
use crate::node::seal::attempts::new_shares::NewShares;
use crate::node::seal::attempts::root_token::Cover;
use crate::runtime::Entropy;
use crate::seal::UnsealProgress;

/// All attempts on this node.
pub(crate) struct Attempts {
    /// Attempts to create a root token.
    pub root: Families<Cover>,
    /// Attempt to create an operation token on a DR secondary. It never has a token.
    pub operation: Slot<Cover>,
    /// Attempts to create new shares.
    pub shares: Families<NewShares>,
}

impl Default for Attempts {
    fn default() -> Attempts {
        Attempts { root: Families::new(), operation: Slot::new(OPEN), shares: Families::new() }
    }
}

/// Place for one attempt without a token, and for one with a token.
pub(crate) struct Families<T> {
    open: Slot<T>,
    token: Slot<T>,
}

impl<T> Families<T> {
    fn new() -> Families<T> {
        Families { open: Slot::new(OPEN), token: Slot::new(TOKEN) }
    }

    /// Returns the place for one family.
    pub fn of(&self, family: Family) -> &Slot<T> {
        match family {
            Family::Open => &self.open,
            Family::Token => &self.token,
        }
    }
}

/// Whether an attempt needs a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Family {
    Open,
    Token,
}

/// Time limits of attempts.
#[derive(Clone, Copy, Debug)]
struct Rule {
    /// Time after which an attempt ends without a new share.
    idle: Duration,
    /// Time after which it ends in any case.
    whole: Duration,
    /// Time for which the address that started it cannot start another.
    rest: Duration,
}

const OPEN: Rule =
    Rule { idle: Duration::from_secs(600), whole: Duration::from_secs(1800), rest: Duration::from_secs(120) };
const TOKEN: Rule =
    Rule { idle: Duration::from_secs(600), whole: Duration::from_secs(24 * 3600), rest: Duration::ZERO };

/// Time limit for the verification of new shares. It is long because people have to pass the shares on first.
const VERIFICATION: Duration = Duration::from_secs(24 * 3600);

/// Maximum number of addresses that must wait. Above this number, the address whose wait ends first is released.
const RESTING_MAX: usize = 1024;

/// Place for one attempt.
pub(crate) struct Slot<T> {
    rule: Rule,
    state: Mutex<State<T>>,
}

struct State<T> {
    held: Option<Attempt<T>>,
    /// Addresses that cannot start an attempt, with the end of their wait (boot time).
    resting: BTreeMap<Arc<str>, Duration>,
}

pub(crate) struct Attempt<T> {
    pub nonce: String,
    /// Shares that were entered.
    pub shares: UnsealProgress,
    /// Purpose and its data.
    pub of: T,
    /// Raft term in which it started. Another active node does not know the attempt.
    pub term: u64,
    by: Arc<str>,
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
    pub fn give(&mut self, share: &str, operation: &str, now: Duration, entropy: &Entropy) -> Result<()> {
        let before = self.shares.count();
        self.shares.add(share, entropy)?;
        if self.shares.count() == before {
            return Err(Error::invalid(format!("given key has already been provided during this {operation}")));
        }
        self.last = now;
        Ok(())
    }

    /// Sets that the shares were right, so that the attempt waits for the verification.
    pub fn prove(&mut self, now: Duration) {
        (self.proven, self.last) = (true, now);
    }

    fn is_over(&self, rule: Rule, term: u64, now: Duration) -> bool {
        let since = |then: Duration| now.saturating_sub(then);
        let late = match self.proven {
            true => since(self.last) >= VERIFICATION,
            false => since(self.last) >= rule.idle || since(self.began) >= rule.whole,
        };
        late || self.term != term
    }
}

impl<T> Slot<T> {
    fn new(rule: Rule) -> Slot<T> {
        Slot { rule, state: Mutex::new(State { held: None, resting: BTreeMap::new() }) }
    }

    /// Calls `work` with the attempt, if there is one.
    fn with<R>(&self, term: u64, now: Duration, work: impl FnOnce(&mut Option<Attempt<T>>) -> R) -> R {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.end(self.rule, term, now);
        work(&mut state.held)
    }

    /// Starts an attempt. Returns the result of `shown`.
    ///
    /// # Errors
    /// `busy` if there is one already; another error if this address must wait.
    fn begin<R>(&self, begun: Begun<'_, T>, busy: &str, shown: impl FnOnce(&Attempt<T>) -> R) -> Result<R> {
        let Begun { of, term, now, entropy, request } = begun;
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.end(self.rule, term, now);
        if state.held.is_some() {
            return Err(Error::invalid(busy));
        }
        let by = Arc::clone(&request.client.address);
        if let Some(until) = state.resting.get(&by).filter(|until| **until > now) {
            let wait = until.saturating_sub(now).as_secs() + 1;
            return Err(Error::invalid(format!(
                "the last attempt from this address expired: start another one in {wait} seconds, or with a token"
            )));
        }
        let nonce = entropy.uuid();
        let attempt =
            Attempt { nonce, shares: UnsealProgress::new(), of, term, by, began: now, last: now, proven: false };
        Ok(shown(state.held.insert(attempt)))
    }
}

/// Data of a new attempt.
struct Begun<'a, T> {
    /// Purpose and its data.
    of: T,
    /// Raft term in which this node is active.
    term: u64,
    /// Present boot time.
    now: Duration,
    /// Creates its nonce.
    entropy: &'a Entropy,
    /// Request that starts it.
    request: &'a Request,
}

impl<T> State<T> {
    /// Deletes the attempt if its time is over.
    fn end(&mut self, rule: Rule, term: u64, now: Duration) {
        let Some(over) = self.held.take_if(|held| held.is_over(rule, term, now)) else { return };
        // After a change of the active node, the caller does not have to wait.
        if rule.rest.is_zero() || over.term != term {
            return;
        }
        self.resting.retain(|_, until| *until > now);
        if self.resting.len() >= RESTING_MAX
            && let Some(first) = self.resting.iter().min_by_key(|(_, until)| **until).map(|(by, _)| Arc::clone(by))
        {
            self.resting.remove(&first);
        }
        self.resting.insert(over.by, now + rule.rest);
    }
}

/// Calls `work` with the attempt of a slot, if there is one.
///
/// # Errors
/// [`Error::Standby`] if this node is not the active one.
pub(crate) fn with_attempt<T, R>(
    node: &Node,
    slot: &Slot<T>,
    work: impl FnOnce(&mut Option<Attempt<T>>) -> R,
) -> Result<R> {
    let term = node.active_in().ok_or(Error::Standby)?;
    Ok(slot.with(term, node.runtime.clock.boot(), work))
}

/// Starts an attempt for the purpose `of`. Returns the result of `shown`.
///
/// # Errors
/// As [`Slot::begin`], and [`Error::Standby`] if this node is not the active one.
pub(crate) fn begin_attempt<T, R>(
    node: &Node,
    slot: &Slot<T>,
    of: T,
    request: &Request,
    busy: &str,
    shown: impl FnOnce(&Attempt<T>) -> R,
) -> Result<R> {
    let (term, now) = (node.active_in().ok_or(Error::Standby)?, node.runtime.clock.boot());
    slot.begin(Begun { of, term, now, entropy: &node.runtime.entropy, request }, busy, shown)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logical::Client;

    const SHARE: &str = "abababababababababababababababababababababababababababababababab";

    struct Desk {
        slot: Slot<()>,
        entropy: Entropy,
    }

    impl Desk {
        fn begin(&self, by: &str, seconds: u64) -> Result<String> {
            let request = Request {
                client: Client { address: by.into(), ..Client::default() },
                ..Request::internal("sys/rekey/init")
            };
            let now = Duration::from_secs(seconds);
            let begun = Begun { of: (), term: 3, now, entropy: &self.entropy, request: &request };
            self.slot.begin(begun, "busy", |attempt| attempt.nonce.clone())
        }

        fn lives(&self, term: u64, seconds: u64) -> bool {
            self.slot.with(term, Duration::from_secs(seconds), |held| held.is_some())
        }

        fn give(&self, share: &str, seconds: u64) -> Result<()> {
            let now = Duration::from_secs(seconds);
            self.slot.with(3, now, |held| held.as_mut().expect("one").give(share, "operation", now, &self.entropy))
        }
    }

    fn desk(rule: Rule) -> Desk {
        Desk { slot: Slot::new(rule), entropy: Entropy::seeded_u64(1) }
    }

    #[test]
    fn an_attempt_expires_and_ends_with_its_term() {
        for rule in [OPEN, TOKEN] {
            let desk = desk(rule);
            desk.begin("a", 100).expect("begun");
            assert_eq!(desk.begin("b", 101).expect_err("one at a time").to_string(), "busy");
            assert!(desk.lives(3, 699));
            assert!(!desk.lives(3, 700));
            desk.begin("b", 700).expect("begun");
            assert!(!desk.lives(4, 701));
            desk.begin("b", 702).expect("no wait after a change of the active node");
        }
    }

    #[test]
    fn wrong_shares_prolong_an_attempt_only_up_to_its_limit() {
        let desk = desk(OPEN);
        desk.begin("stranger", 0).expect("begun");
        for (number, seconds) in (0..2000).step_by(500).enumerate() {
            if seconds < 1800 {
                assert!(desk.lives(3, seconds));
                desk.give(&format!("{number:02x}{SHARE}"), seconds).expect("taken");
            }
        }
        assert!(desk.lives(3, 1799));
        assert!(!desk.lives(3, 1800), "the time limit was reached");
        let refused = desk.begin("stranger", 1800).expect_err("must wait").to_string();
        assert!(refused.contains("in 121 seconds"), "{refused}");
        desk.begin("operator", 1801).expect("another address need not wait");
        desk.slot.with(3, Duration::from_secs(1802), |held| *held = None);
        desk.begin("stranger", 1920).expect("the wait is over");
    }

    #[test]
    fn a_repeated_share_does_not_prolong_an_attempt() {
        let desk = desk(OPEN);
        desk.begin("a", 0).expect("begun");
        desk.give(SHARE, 1).expect("taken");
        let again = desk.give(SHARE, 500).expect_err("it is here").to_string();
        assert_eq!(again, "given key has already been provided during this operation");
        assert!(!desk.lives(3, 601));
    }

    #[test]
    fn new_shares_can_be_verified_for_a_day() {
        let desk = desk(OPEN);
        desk.begin("a", 0).expect("begun");
        desk.slot.with(3, Duration::from_secs(10), |held| {
            held.as_mut().expect("one").prove(Duration::from_secs(10));
        });
        assert!(desk.lives(3, 24 * 3600));
        assert!(!desk.lives(3, 24 * 3600 + 10));
    }

    #[test]
    fn the_number_of_waiting_addresses_is_limited() {
        let mut state: State<()> = State { held: None, resting: BTreeMap::new() };
        let entropy = Entropy::seeded_u64(1);
        for number in 0..2 * RESTING_MAX {
            let now = Duration::from_millis(number as u64);
            let by: Arc<str> = number.to_string().into();
            let nonce = entropy.uuid();
            let shares = UnsealProgress::new();
            state.held = Some(Attempt { nonce, shares, of: (), term: 3, by, began: now, last: now, proven: false });
            state.end(OPEN, 3, now + OPEN.idle);
        }
        assert_eq!(state.resting.len(), RESTING_MAX);
        assert!(!state.resting.contains_key("0"));
    }
}
