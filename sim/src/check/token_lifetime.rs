//! I12 and I13: a token is dead on every node after its revocation or the revocation of an ancestor was acknowledged,
//! and after it expired, even if the nodes' clocks differ within their bound. Before that, the token is valid. Neither
//! renewal nor failover extends its maximum lifetime (Gray and Cheriton 1989, leases).

use super::Evidence;
use super::support::token_history::TokenHistory;
use crate::base::outcome::Violation;
use crate::history::access::{AccessCall, AccessOp, AccessOutcome};

/// Judges every request that a token made.
pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let tokens = TokenHistory::new(evidence);
    let found = evidence.access_ops.iter().filter_map(|act| check_request(&tokens, act));
    found.map(|what| Violation::safety("lifetime", what)).collect()
}

fn check_request(tokens: &TokenHistory<'_>, act: &AccessOp) -> Option<String> {
    let token = act.call.calling_token()?;
    tokens.params(token)?;
    if act.is_acknowledged() {
        if let Some(revocation) = tokens.revocation_before(token, act) {
            return Some(format!("a revoked token was accepted: {act}, although {revocation} had ended"));
        }
        let expired = tokens.expiry_reason(token, act)?;
        return Some(format!("an expired token was accepted: {act}, although {expired}"));
    }
    // A policy may deny a request of a valid token. The property `authority` checks such denials.
    let denied = act.outcome == AccessOutcome::Denied && !matches!(act.call, AccessCall::Use { .. });
    (denied && !tokens.may_be_dead(token, act)).then(|| format!("a valid token was denied: {act}"))
}

#[cfg(test)]
mod tests {
    use super::super::support::token_history::sample::{
        access_op, acknowledged_op, create_token_op, run_check, unanswered_op, use_token,
    };
    use super::*;

    fn check_with_token_tree(rest: Vec<AccessOp>) -> Vec<String> {
        let mut all = vec![create_token_op(0, 1, None, 0), create_token_op(1, 2, Some(1), 0)];
        all.extend(rest);
        run_check(check, all)
    }

    #[test]
    fn a_revocation_ends_all_descendants() {
        let revoked = |token| acknowledged_op(5, AccessCall::Revoke { token }, (10, 12));
        assert!(
            check_with_token_tree(vec![revoked(1), acknowledged_op(6, use_token(2), (11, 20))]).is_empty(),
            "concurrent"
        );
        assert!(
            check_with_token_tree(vec![revoked(1), acknowledged_op(6, use_token(2), (13, 14))])[0]
                .contains("revoked token")
        );
        assert!(
            check_with_token_tree(vec![revoked(2), acknowledged_op(6, use_token(1), (13, 14))]).is_empty(),
            "the parent stays valid"
        );
        assert!(
            check_with_token_tree(vec![
                unanswered_op(5, AccessCall::Revoke { token: 1 }, 10),
                acknowledged_op(6, use_token(2), (13, 14))
            ])
            .is_empty()
        );
    }

    #[test]
    fn tokens_end_when_they_expire() {
        assert!(
            check_with_token_tree(vec![acknowledged_op(5, use_token(2), (101, 102))]).is_empty(),
            "within the bound of the clocks"
        );
        assert!(check_with_token_tree(vec![acknowledged_op(5, use_token(2), (102, 103))])[0].contains("expired token"));
        // A renewal adds the TTL from the time of the renewal, up to the maximum lifetime. The parent's expiry ends the
        // token too.
        let renewed = |token, at| acknowledged_op(4, AccessCall::Renew { token }, (at, at + 1));
        let both = |rest: AccessOp| vec![renewed(1, 90), renewed(2, 90), rest];
        assert!(check_with_token_tree(both(acknowledged_op(5, use_token(2), (180, 181)))).is_empty());
        assert_eq!(check_with_token_tree(both(acknowledged_op(5, use_token(2), (193, 194)))).len(), 1);
        assert_eq!(
            check_with_token_tree(vec![renewed(2, 90), acknowledged_op(5, use_token(2), (110, 111))]).len(),
            1,
            "the parent has expired"
        );
        let unknown = |token| unanswered_op(4, AccessCall::Renew { token }, 90);
        assert!(check_with_token_tree(vec![unknown(1), acknowledged_op(5, use_token(1), (200, 201))]).is_empty());
        assert_eq!(check_with_token_tree(vec![unknown(1), acknowledged_op(5, use_token(1), (202, 203))]).len(), 1);
    }

    #[test]
    fn a_valid_token_may_renew_itself() {
        let denied = |at| access_op(5, AccessCall::Renew { token: 1 }, (at, at + 1), AccessOutcome::Denied);
        assert!(check_with_token_tree(vec![denied(50)])[0].contains("valid token"));
        assert!(check_with_token_tree(vec![denied(99)]).is_empty());
        assert!(
            check_with_token_tree(vec![denied(50), unanswered_op(6, AccessCall::Revoke { token: 1 }, 40)]).is_empty()
        );
    }
}
