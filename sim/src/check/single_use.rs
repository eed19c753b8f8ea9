//! I14: limits on uses hold over all races, retries and failovers. An answer is unwrapped once. A token of n uses
//! serves n requests, which include denied requests. A secret id of n uses gives n tokens. No use is lost (Herlihy
//! 1991, section 3: the consensus object behind both).

use std::collections::BTreeMap;

use super::Evidence;
use super::support::token_history::TokenHistory;
use crate::base::outcome::Violation;
use crate::history::SKEW;
use crate::history::access::{AccessCall, AccessOp, AccessOutcome};

/// Judges wrapped answers, secret ids and tokens with limited uses. The property `authority` finds lost uses of tokens,
/// because it asks for the reason of each denial.
pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let found = check_unwraps(&evidence.access_ops, SKEW.as_nanos() as u64 + evidence.clock_error_ns)
        .into_iter()
        .chain(check_token_uses(evidence))
        .chain(check_logins(&evidence.access_ops));
    found.map(|what| Violation::safety("once", what)).collect()
}

fn check_unwraps(acts: &[AccessOp], skew: u64) -> Vec<String> {
    let mut wraps: BTreeMap<usize, (&AccessOp, u64)> = BTreeMap::new();
    let mut attempts: BTreeMap<usize, Vec<&AccessOp>> = BTreeMap::new();
    for act in acts {
        match act.call {
            AccessCall::Wrap { wrap, ttl } if act.is_acknowledged() => {
                wraps.insert(wrap, (act, ttl.as_nanos() as u64));
            }
            AccessCall::Unwrap { wrap } => attempts.entry(wrap).or_default().push(act),
            _ => {}
        }
    }
    let mut found = Vec::new();
    for (wrap, attempts) in attempts {
        let Some((made, ttl)) = wraps.get(&wrap) else { continue };
        let mut done = attempts.iter().filter(|act| act.is_acknowledged());
        if let (Some(first), Some(second)) = (done.next(), done.next()) {
            found.push(format!("an answer was unwrapped twice: {first} and {second}"));
        }
        let late = attempts.iter().filter(|act| act.is_acknowledged() && act.start_ns > made.end_ns + ttl + skew);
        found.extend(late.map(|act| format!("an answer was unwrapped after it expired: {act}, made by {made}")));
        let lost = attempts.iter().filter(|act| {
            let others = attempts
                .iter()
                .any(|other| other.id != act.id && other.may_have_effect() && other.start_ns < act.end_ns);
            let refused = matches!(act.outcome, AccessOutcome::Refused { .. } | AccessOutcome::Denied);
            refused && !others && act.end_ns + skew < made.start_ns + ttl && act.start_ns > made.end_ns
        });
        found.extend(
            lost.map(|act| format!("a wrapped answer is gone although no client unwrapped it: {act}, made by {made}")),
        );
    }
    found
}

/// A secret id of n uses gives n tokens. A login is refused only if other logins may have used all n.
fn check_logins(acts: &[AccessOp]) -> Vec<String> {
    let mut attempts: BTreeMap<usize, Vec<&AccessOp>> = BTreeMap::new();
    for act in acts {
        if let AccessCall::LogIn { secret } = act.call {
            attempts.entry(secret).or_default().push(act);
        }
    }
    let mut found = Vec::new();
    for made in acts.iter().filter(|act| act.is_acknowledged()) {
        let AccessCall::Issue { secret, uses } = made.call else { continue };
        let Some(attempts) = attempts.get(&secret).filter(|_| uses > 0) else { continue };
        let served = attempts.iter().filter(|act| act.is_acknowledged()).count() as u64;
        if served > uses {
            found.push(format!("a secret id of {uses} uses gave {served} tokens: {made}"));
        }
        for refused in
            attempts.iter().filter(|act| matches!(act.outcome, AccessOutcome::Refused { .. } | AccessOutcome::Denied))
        {
            let others = attempts.iter().filter(|other| other.may_have_effect() && other.start_ns < refused.end_ns);
            if (others.count() as u64) < uses {
                found.push(format!("a secret id of {uses} uses refused a login too early: {refused}, made by {made}"));
            }
        }
    }
    found
}

fn check_token_uses(evidence: &Evidence) -> Vec<String> {
    let tokens = TokenHistory::new(evidence);
    let mut found = Vec::new();
    for token in tokens.all() {
        let Some(uses) = tokens.params(token).map(|terms| terms.uses).filter(|uses| *uses > 0) else { continue };
        let asked = tokens.calls_by(token);
        let served = asked.iter().filter(|act| act.is_acknowledged()).count() as u64;
        if served > uses {
            found.push(format!("a token of {uses} uses served {served} requests: token {token}"));
        }
        // Each request that was answered while the token was valid took a use, and the token was valid until its last
        // served request.
        for act in asked.iter().filter(|act| act.is_acknowledged()) {
            let answered = asked.iter().filter(|other| {
                !matches!(other.outcome, AccessOutcome::Unknown { .. } | AccessOutcome::Unsent)
                    && other.end_ns < act.start_ns
            });
            let before = answered.count() as u64;
            if before >= uses {
                found.push(format!("a token of {uses} uses served another request after {before}: {act}"));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::support::token_history::sample::{
        access_op, acknowledged_op, create_token_op, run_check, unanswered_op, use_token,
    };
    use super::*;

    const UNWRAP: AccessCall = AccessCall::Unwrap { wrap: 1 };
    const GONE: AccessOutcome = AccessOutcome::Refused { status: 400 };

    fn check_after_wrap(rest: Vec<AccessOp>) -> Vec<String> {
        let mut all = vec![acknowledged_op(0, AccessCall::Wrap { wrap: 1, ttl: Duration::from_secs(50) }, (0, 1))];
        all.extend(rest);
        run_check(check, all)
    }

    #[test]
    fn an_answer_is_unwrapped_once() {
        assert!(
            check_after_wrap(vec![acknowledged_op(1, UNWRAP, (2, 4)), access_op(2, UNWRAP, (3, 5), GONE)]).is_empty()
        );
        assert!(
            check_after_wrap(vec![acknowledged_op(1, UNWRAP, (2, 4)), acknowledged_op(2, UNWRAP, (3, 5))])[0]
                .contains("twice")
        );
        assert!(check_after_wrap(vec![unanswered_op(1, UNWRAP, 2), access_op(2, UNWRAP, (3, 5), GONE)]).is_empty());
        assert!(check_after_wrap(vec![access_op(2, UNWRAP, (3, 5), GONE)])[0].contains("no client unwrapped"));
        assert!(check_after_wrap(vec![access_op(2, UNWRAP, (50, 51), GONE)]).is_empty());
        assert!(check_after_wrap(vec![acknowledged_op(2, UNWRAP, (52, 53))])[0].contains("after it expired"));
    }

    #[test]
    fn a_secret_id_allows_its_number_of_logins() {
        const LOG_IN: AccessCall = AccessCall::LogIn { secret: 1 };
        let of_one = |rest: Vec<AccessOp>| {
            let mut all = vec![acknowledged_op(0, AccessCall::Issue { secret: 1, uses: 1 }, (0, 1))];
            all.extend(rest);
            run_check(check, all)
        };
        assert!(of_one(vec![acknowledged_op(1, LOG_IN, (2, 4)), access_op(2, LOG_IN, (3, 5), GONE)]).is_empty());
        assert!(of_one(vec![unanswered_op(1, LOG_IN, 2), access_op(2, LOG_IN, (3, 5), GONE)]).is_empty());
        assert!(
            of_one(vec![acknowledged_op(1, LOG_IN, (2, 4)), acknowledged_op(2, LOG_IN, (3, 5))])[0].contains("gave 2")
        );
        assert!(
            of_one(vec![access_op(1, LOG_IN, (2, 3), GONE), acknowledged_op(2, LOG_IN, (4, 5))])[0]
                .contains("too early")
        );
    }

    #[test]
    fn denied_requests_count_as_uses() {
        let served = |id, at| acknowledged_op(id, use_token(1), (at, at + 1));
        let of_two = |rest: Vec<AccessOp>| {
            let mut all = vec![create_token_op(0, 1, None, 2)];
            all.extend(rest);
            run_check(check, all)
        };
        assert!(
            of_two(vec![served(1, 2), served(2, 4), access_op(3, use_token(1), (6, 7), AccessOutcome::Denied)])
                .is_empty()
        );
        assert!(of_two(vec![served(1, 2), served(2, 2), served(3, 2)])[0].contains("served 3"));
        let denied =
            |id, at| access_op(id, AccessCall::Use { token: 1, policy: 9 }, (at, at + 1), AccessOutcome::Denied);
        assert!(of_two(vec![denied(1, 2), served(2, 4)]).is_empty());
        assert!(of_two(vec![denied(1, 2), denied(2, 4), served(3, 6)])[0].contains("another request after 2"));
    }
}
