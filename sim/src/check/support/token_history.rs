//! Tokens for the checkers: their ancestors, and the times at which a token may or must be dead.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::check::Evidence;
use crate::history::SKEW;
use crate::history::access::{AccessCall, AccessOp, AccessOutcome, TokenParams};

pub struct TokenHistory<'a> {
    /// The acknowledged creation of each token.
    creations: BTreeMap<usize, (&'a AccessOp, &'a TokenParams)>,
    revocations: BTreeMap<usize, Vec<&'a AccessOp>>,
    renewals: BTreeMap<usize, Vec<&'a AccessOp>>,
    /// Calls that each token made.
    calls: BTreeMap<usize, Vec<&'a AccessOp>>,
    skew_ns: u64,
}

impl<'a> TokenHistory<'a> {
    pub fn new(evidence: &'a Evidence) -> TokenHistory<'a> {
        let mut tokens = TokenHistory {
            creations: BTreeMap::new(),
            revocations: BTreeMap::new(),
            renewals: BTreeMap::new(),
            calls: BTreeMap::new(),
            skew_ns: to_nanos(SKEW) + evidence.clock_error_ns,
        };
        for act in &evidence.access_ops {
            match &act.call {
                AccessCall::Create { token, terms } if act.is_acknowledged() => {
                    tokens.creations.insert(*token, (act, terms));
                }
                AccessCall::Revoke { token } => tokens.revocations.entry(*token).or_default().push(act),
                AccessCall::Renew { token } => tokens.renewals.entry(*token).or_default().push(act),
                _ => {}
            }
            if let Some(token) = act.call.calling_token() {
                tokens.calls.entry(token).or_default().push(act);
            }
        }
        tokens
    }

    /// Returns the properties that a token was created with, if its creation was acknowledged.
    pub fn params(&self, token: usize) -> Option<&'a TokenParams> {
        self.creations.get(&token).map(|(_, terms)| *terms)
    }

    /// Returns the token and all its ancestors.
    pub fn token_and_ancestors(&self, token: usize) -> Vec<usize> {
        std::iter::successors(Some(token), |token| self.params(*token)?.parent).collect()
    }

    /// Returns the calls that a token made, in the order in which they began.
    pub fn calls_by(&self, token: usize) -> &[&'a AccessOp] {
        self.calls.get(&token).map_or(&[], Vec::as_slice)
    }

    pub fn all(&self) -> impl Iterator<Item = usize> + '_ {
        self.creations.keys().copied()
    }

    /// Returns a revocation of the token or of an ancestor that was acknowledged before `act` began.
    pub fn revocation_before(&self, token: usize, act: &AccessOp) -> Option<&'a AccessOp> {
        let lineage = self.token_and_ancestors(token);
        let all = lineage.iter().filter_map(|token| self.revocations.get(token)).flatten();
        all.copied().find(|revocation| revocation.is_acknowledged() && revocation.end_ns < act.start_ns)
    }

    /// Returns the reason why the token had expired before `act` began, if it had.
    pub fn expiry_reason(&self, token: usize, act: &AccessOp) -> Option<String> {
        let dead = |token: &usize| self.latest_expiry(*token).is_some_and(|end| end + self.skew_ns < act.start_ns);
        let dead = self.token_and_ancestors(token).into_iter().find(dead)?;
        Some(format!("token {dead} lived until {:.3} ms at the latest", self.latest_expiry(dead)? as f64 / 1e6))
    }

    /// Whether the token may have been dead (revoked, expired or without uses) at any time during `act`.
    pub fn may_be_dead(&self, token: usize, act: &AccessOp) -> bool {
        let revoked = |token: &usize| {
            let all = self.revocations.get(token).into_iter().flatten();
            all.into_iter().any(|revocation| revocation.may_have_effect() && revocation.start_ns < act.end_ns)
        };
        let expired =
            |token: &usize| self.earliest_expiry(*token, act).is_none_or(|end| end < act.end_ns + self.skew_ns);
        self.token_and_ancestors(token).iter().any(|token| revoked(token) || expired(token))
            || self.may_be_used_up(token, act)
    }

    fn may_be_used_up(&self, token: usize, act: &AccessOp) -> bool {
        let Some(terms) = self.params(token) else { return true };
        let asked =
            self.calls_by(token).iter().filter(|other| other.id != act.id && other.outcome != AccessOutcome::Unsent);
        let others = asked.filter(|other| other.start_ns < act.end_ns).count();
        terms.uses > 0 && others as u64 >= terms.uses
    }

    /// Returns the latest time at which the token may be valid.
    fn latest_expiry(&self, token: usize) -> Option<u64> {
        let (birth, terms) = self.creations.get(&token)?;
        let last = birth.end_ns + to_nanos(terms.max);
        let renewed = self.renewals.get(&token).into_iter().flatten().filter_map(|renewal| match renewal.outcome {
            AccessOutcome::Unknown { .. } => Some(last),
            _ if renewal.is_acknowledged() => Some(last.min(renewal.end_ns + to_nanos(terms.ttl))),
            _ => None,
        });
        renewed.chain([birth.end_ns + to_nanos(terms.ttl)]).max()
    }

    /// Returns the earliest time at which the token may have expired, given the renewals that ended before `act`.
    fn earliest_expiry(&self, token: usize, act: &AccessOp) -> Option<u64> {
        let (birth, terms) = self.creations.get(&token)?;
        let last = birth.start_ns + to_nanos(terms.max);
        let renewals = self.renewals.get(&token).into_iter().flatten();
        let before = renewals.filter(|renewal| renewal.is_acknowledged() && renewal.end_ns < act.start_ns);
        let renewed = before.map(|renewal| last.min(renewal.start_ns + to_nanos(terms.ttl)));
        renewed.chain([birth.start_ns + to_nanos(terms.ttl)]).max()
    }
}

/// Whether a register may have had the value of `write` at any time during `act`: `write` may have taken effect by
/// then, and no later write was acknowledged before `act` began. `later(a, b)` returns whether `a` is after `b` for
/// reasons other than their times.
pub fn may_see_write(
    write: &AccessOp,
    all: &[&AccessOp],
    act: &AccessOp,
    later: impl Fn(&AccessOp, &AccessOp) -> bool,
) -> bool {
    let overwrites = |other: &&AccessOp| {
        other.id != write.id
            && other.is_acknowledged()
            && other.end_ns < act.start_ns
            && (other.start_ns > write.end_ns || later(other, write))
    };
    write.may_have_effect() && write.start_ns <= act.end_ns && !all.iter().any(overwrites)
}

fn to_nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// Hand-written acts for the checkers' negative tests; times in seconds.
#[cfg(test)]
pub(crate) mod sample {
    use super::*;
    use crate::check::Evidence;
    use crate::history::kv::Phase;

    pub fn access_op(id: usize, deed: AccessCall, span: (u64, u64), verdict: AccessOutcome) -> AccessOp {
        let at = |seconds: u64| seconds.saturating_mul(1_000_000_000);
        let (start_ns, end_ns) = (at(span.0), at(span.1));
        AccessOp { id, client: id, node: 0, call: deed, phase: Phase::Load, start_ns, end_ns, outcome: verdict }
    }

    pub fn acknowledged_op(id: usize, deed: AccessCall, span: (u64, u64)) -> AccessOp {
        access_op(id, deed, span, AccessOutcome::Done)
    }

    pub fn unanswered_op(id: usize, deed: AccessCall, start: u64) -> AccessOp {
        access_op(id, deed, (start, u64::MAX), AccessOutcome::Unknown { why: "deadline".into() })
    }

    /// A token that lives for 100 s, or for 200 s if it is renewed.
    pub fn create_token_op(id: usize, token: usize, parent: Option<usize>, uses: u64) -> AccessOp {
        let seconds = Duration::from_secs;
        let terms = TokenParams { parent, policy: Some(0), uses, ttl: seconds(100), max: seconds(200) };
        acknowledged_op(id, AccessCall::Create { token, terms }, (0, 1))
    }

    pub fn use_token(token: usize) -> AccessCall {
        AccessCall::Use { token, policy: 0 }
    }

    pub fn evidence(acts: Vec<AccessOp>) -> Evidence {
        Evidence { access_ops: acts, ..Evidence::default() }
    }

    pub fn run_check(check: fn(&Evidence) -> Vec<crate::base::outcome::Violation>, acts: Vec<AccessOp>) -> Vec<String> {
        check(&evidence(acts)).into_iter().map(|violation| violation.what).collect()
    }
}
