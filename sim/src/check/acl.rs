//! I9: a request is not allowed if the policies forbid it during the whole request, and not denied if they allow it
//! during the whole request. So no node obeys an old policy after its change was acknowledged (the reference monitor of
//! Anderson 1972; the register of Herlihy and Wing 1990, section 3).

use super::Evidence;
use super::support::token_history::{TokenHistory, may_see_write};
use crate::base::outcome::Violation;
use crate::history::access::{AccessCall, AccessOp, AccessOutcome};

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let tokens = TokenHistory::new(evidence);
    let found = evidence.access_ops.iter().filter_map(|act| check_request(&tokens, &evidence.access_ops, act));
    found.map(|what| Violation::safety("authority", what)).collect()
}

fn check_request(tokens: &TokenHistory<'_>, acts: &[AccessOp], act: &AccessOp) -> Option<String> {
    let AccessCall::Use { token, policy } = act.call else { return None };
    let holds = tokens.params(token)?.policy.is_none_or(|own| own == policy);
    let may_be = |wanted: bool| {
        let sets = |act: &&AccessOp| matches!(act.call, AccessCall::SetPolicy { policy: set, .. } if set == policy);
        let writes: Vec<&AccessOp> = acts.iter().filter(sets).collect();
        let opens = |act: &AccessOp| matches!(act.call, AccessCall::SetPolicy { open, .. } if open == wanted);
        writes.iter().any(|write| opens(write) && may_see_write(write, &writes, act, is_later_version))
    };
    match act.outcome {
        AccessOutcome::Done if !holds => {
            Some(format!("a request was allowed although its token lacks the policy: {act}"))
        }
        AccessOutcome::Done if !may_be(true) => {
            Some(format!("a request was allowed although its policy was closed: {act}"))
        }
        AccessOutcome::Denied if holds && !may_be(false) && !tokens.may_be_dead(token, act) => {
            Some(format!("a request was denied although its token was valid and its policy open: {act}"))
        }
        AccessOutcome::Refused { status } => {
            Some(format!("the read of an existing secret failed with status {status}: {act}"))
        }
        _ => None,
    }
}

/// Policies are written with check-and-set: of two writes, the write with the higher version is the later one.
fn is_later_version(one: &AccessOp, other: &AccessOp) -> bool {
    match (&one.call, &other.call) {
        (AccessCall::SetPolicy { cas: one, .. }, AccessCall::SetPolicy { cas: other, .. }) => one >= other,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::super::support::token_history::sample::{
        access_op, acknowledged_op, create_token_op, run_check, unanswered_op, use_token,
    };
    use super::*;

    fn set_policy(open: bool, cas: u64) -> AccessCall {
        AccessCall::SetPolicy { policy: 0, open, cas }
    }

    fn find_violations(rest: Vec<AccessOp>) -> Vec<String> {
        let mut all = vec![acknowledged_op(0, set_policy(true, 0), (0, 1)), create_token_op(1, 1, None, 0)];
        all.extend(rest);
        run_check(check, all)
    }

    #[test]
    fn a_closed_policy_holds_at_once() {
        let close = || acknowledged_op(2, set_policy(false, 1), (10, 12));
        assert!(find_violations(vec![close(), acknowledged_op(3, use_token(1), (9, 20))]).is_empty(), "concurrent");
        assert!(find_violations(vec![close(), access_op(3, use_token(1), (13, 14), AccessOutcome::Denied)]).is_empty());
        assert!(find_violations(vec![close(), acknowledged_op(3, use_token(1), (13, 14))])[0].contains("closed"));
        assert!(
            find_violations(vec![
                close(),
                acknowledged_op(3, use_token(1), (13, 14)),
                unanswered_op(4, set_policy(true, 2), 11)
            ])
            .is_empty()
        );
        // This write names the version before, so it can no longer succeed.
        assert_eq!(
            find_violations(vec![
                close(),
                acknowledged_op(3, use_token(1), (13, 14)),
                unanswered_op(4, set_policy(true, 1), 5)
            ])
            .len(),
            1
        );
    }

    #[test]
    fn a_denial_needs_a_reason() {
        let denied = || access_op(9, use_token(1), (13, 14), AccessOutcome::Denied);
        assert!(find_violations(vec![denied()])[0].contains("token was valid"));
        assert!(find_violations(vec![unanswered_op(2, set_policy(false, 1), 10), denied()]).is_empty());
        assert!(find_violations(vec![unanswered_op(2, AccessCall::Revoke { token: 1 }, 10), denied()]).is_empty());
        assert_eq!(
            find_violations(vec![acknowledged_op(2, AccessCall::Revoke { token: 2 }, (10, 11)), denied()]).len(),
            1
        );
        assert!(
            find_violations(vec![access_op(9, use_token(1), (99, 101), AccessOutcome::Denied)]).is_empty(),
            "it may have expired"
        );
        let absent = access_op(9, use_token(1), (13, 14), AccessOutcome::Refused { status: 404 });
        assert_eq!(find_violations(vec![absent]).len(), 1);
    }

    #[test]
    fn another_policy_opens_nothing() {
        let other = AccessCall::Use { token: 1, policy: 5 };
        assert!(find_violations(vec![acknowledged_op(2, other.clone(), (3, 4))])[0].contains("lacks the policy"));
        assert!(find_violations(vec![access_op(2, other, (3, 4), AccessOutcome::Denied)]).is_empty());
    }
}
