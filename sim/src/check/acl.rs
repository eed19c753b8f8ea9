//! I9: a request is not allowed if the policies forbid it during the whole request, and not denied if they allow it
//! during the whole request. So no node obeys an old policy after its change was acknowledged (the reference monitor of
//! Anderson 1972; the register of Herlihy and Wing 1990, section 3).

use super::Evidence;
use super::token_history::{Tokens, may_hold};
use crate::outcome::Violation;
use crate::workload::access_history::{Act, Deed, Verdict};

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let tokens = Tokens::new(&evidence.acts);
    let found = evidence.acts.iter().filter_map(|act| judge(&tokens, &evidence.acts, act));
    found.map(|what| Violation::safety("authority", what)).collect()
}

fn judge(tokens: &Tokens<'_>, acts: &[Act], act: &Act) -> Option<String> {
    let Deed::Use { token, policy } = act.deed else { return None };
    let holds = tokens.terms(token)?.policy.is_none_or(|own| own == policy);
    let may_be = |wanted: bool| {
        let sets = |act: &&Act| matches!(act.deed, Deed::SetPolicy { policy: set, .. } if set == policy);
        let writes: Vec<&Act> = acts.iter().filter(sets).collect();
        let opens = |act: &Act| matches!(act.deed, Deed::SetPolicy { open, .. } if open == wanted);
        writes.iter().any(|write| opens(write) && may_hold(write, &writes, act, is_later_version))
    };
    match act.verdict {
        Verdict::Done if !holds => Some(format!("a request was allowed although its token lacks the policy: {act}")),
        Verdict::Done if !may_be(true) => Some(format!("a request was allowed although its policy was closed: {act}")),
        Verdict::Denied if holds && !may_be(false) && !tokens.may_be_dead(token, act) => {
            Some(format!("a request was denied although its token was valid and its policy open: {act}"))
        }
        Verdict::Refused { status } => {
            Some(format!("the read of an existing secret failed with status {status}: {act}"))
        }
        _ => None,
    }
}

/// Policies are written with check-and-set: of two writes, the write with the higher version is the later one.
fn is_later_version(one: &Act, other: &Act) -> bool {
    match (&one.deed, &other.deed) {
        (Deed::SetPolicy { cas: one, .. }, Deed::SetPolicy { cas: other, .. }) => one >= other,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::super::token_history::sample::{act, birth, done, found, lost, use_of};
    use super::*;

    fn set(open: bool, cas: u64) -> Deed {
        Deed::SetPolicy { policy: 0, open, cas }
    }

    fn acts(rest: Vec<Act>) -> Vec<String> {
        let mut all = vec![done(0, set(true, 0), (0, 1)), birth(1, 1, None, 0)];
        all.extend(rest);
        found(check, all)
    }

    #[test]
    fn a_closed_policy_holds_at_once() {
        let close = || done(2, set(false, 1), (10, 12));
        assert!(acts(vec![close(), done(3, use_of(1), (9, 20))]).is_empty(), "concurrent");
        assert!(acts(vec![close(), act(3, use_of(1), (13, 14), Verdict::Denied)]).is_empty());
        assert!(acts(vec![close(), done(3, use_of(1), (13, 14))])[0].contains("closed"));
        assert!(acts(vec![close(), done(3, use_of(1), (13, 14)), lost(4, set(true, 2), 11)]).is_empty());
        // This write names the version before, so it can no longer succeed.
        assert_eq!(acts(vec![close(), done(3, use_of(1), (13, 14)), lost(4, set(true, 1), 5)]).len(), 1);
    }

    #[test]
    fn a_denial_needs_a_reason() {
        let denied = || act(9, use_of(1), (13, 14), Verdict::Denied);
        assert!(acts(vec![denied()])[0].contains("token was valid"));
        assert!(acts(vec![lost(2, set(false, 1), 10), denied()]).is_empty());
        assert!(acts(vec![lost(2, Deed::Revoke { token: 1 }, 10), denied()]).is_empty());
        assert_eq!(acts(vec![done(2, Deed::Revoke { token: 2 }, (10, 11)), denied()]).len(), 1);
        assert!(acts(vec![act(9, use_of(1), (99, 101), Verdict::Denied)]).is_empty(), "it may have expired");
        let absent = act(9, use_of(1), (13, 14), Verdict::Refused { status: 404 });
        assert_eq!(acts(vec![absent]).len(), 1);
    }

    #[test]
    fn another_policy_opens_nothing() {
        let other = Deed::Use { token: 1, policy: 5 };
        assert!(acts(vec![done(2, other.clone(), (3, 4))])[0].contains("lacks the policy"));
        assert!(acts(vec![act(2, other, (3, 4), Verdict::Denied)]).is_empty());
    }
}
