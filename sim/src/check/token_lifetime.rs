//! I12 and I13: a token is dead on every node after its revocation or the revocation of an ancestor was acknowledged,
//! and after it expired, even if the nodes' clocks differ within their bound. Before that, the token is valid. Neither
//! renewal nor failover extends its maximum lifetime (Gray and Cheriton 1989, leases).

use super::Evidence;
use super::token_history::Tokens;
use crate::outcome::Violation;
use crate::workload::access_history::{Act, Deed, Verdict};

/// Judges every request that a token made.
pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let tokens = Tokens::new(&evidence.acts);
    let found = evidence.acts.iter().filter_map(|act| judge(&tokens, act));
    found.map(|what| Violation::safety("lifetime", what)).collect()
}

fn judge(tokens: &Tokens<'_>, act: &Act) -> Option<String> {
    let token = act.deed.by()?;
    tokens.terms(token)?;
    if act.is_done() {
        if let Some(revocation) = tokens.revoked_before(token, act) {
            return Some(format!("a revoked token was accepted: {act}, although {revocation} had ended"));
        }
        let expired = tokens.expired_before(token, act)?;
        return Some(format!("an expired token was accepted: {act}, although {expired}"));
    }
    // A policy may deny a request of a valid token. The property `authority` checks such denials.
    let denied = act.verdict == Verdict::Denied && !matches!(act.deed, Deed::Use { .. });
    (denied && !tokens.may_be_dead(token, act)).then(|| format!("a valid token was denied: {act}"))
}

#[cfg(test)]
mod tests {
    use super::super::token_history::sample::{act, birth, done, found, lost, use_of};
    use super::*;

    fn family(rest: Vec<Act>) -> Vec<String> {
        let mut all = vec![birth(0, 1, None, 0), birth(1, 2, Some(1), 0)];
        all.extend(rest);
        found(check, all)
    }

    #[test]
    fn a_revocation_ends_all_descendants() {
        let revoked = |token| done(5, Deed::Revoke { token }, (10, 12));
        assert!(family(vec![revoked(1), done(6, use_of(2), (11, 20))]).is_empty(), "concurrent");
        assert!(family(vec![revoked(1), done(6, use_of(2), (13, 14))])[0].contains("revoked token"));
        assert!(family(vec![revoked(2), done(6, use_of(1), (13, 14))]).is_empty(), "the parent stays valid");
        assert!(family(vec![lost(5, Deed::Revoke { token: 1 }, 10), done(6, use_of(2), (13, 14))]).is_empty());
    }

    #[test]
    fn tokens_end_when_they_expire() {
        assert!(family(vec![done(5, use_of(2), (101, 102))]).is_empty(), "within the bound of the clocks");
        assert!(family(vec![done(5, use_of(2), (102, 103))])[0].contains("expired token"));
        // A renewal adds the TTL from the time of the renewal, up to the maximum lifetime. The parent's expiry ends the
        // token too.
        let renewed = |token, at| done(4, Deed::Renew { token }, (at, at + 1));
        let both = |rest: Act| vec![renewed(1, 90), renewed(2, 90), rest];
        assert!(family(both(done(5, use_of(2), (180, 181)))).is_empty());
        assert_eq!(family(both(done(5, use_of(2), (193, 194)))).len(), 1);
        assert_eq!(family(vec![renewed(2, 90), done(5, use_of(2), (110, 111))]).len(), 1, "the parent has expired");
        let unknown = |token| lost(4, Deed::Renew { token }, 90);
        assert!(family(vec![unknown(1), done(5, use_of(1), (200, 201))]).is_empty());
        assert_eq!(family(vec![unknown(1), done(5, use_of(1), (202, 203))]).len(), 1);
    }

    #[test]
    fn a_valid_token_may_renew_itself() {
        let denied = |at| act(5, Deed::Renew { token: 1 }, (at, at + 1), Verdict::Denied);
        assert!(family(vec![denied(50)])[0].contains("valid token"));
        assert!(family(vec![denied(99)]).is_empty());
        assert!(family(vec![denied(50), lost(6, Deed::Revoke { token: 1 }, 40)]).is_empty());
    }
}
