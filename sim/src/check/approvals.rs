//! A controlled request runs only with its approvals, at most once, and never after its denial, revocation or expiry. An early
//! unwrap changes nothing, and an acknowledged approval stays.

use super::Evidence;
use super::support::histories::{has_one_history, is_rewound};
use crate::base::outcome::Violation;
use crate::history::SKEW;
use crate::history::approvals::{Action, ApprovalRound, Outcome};

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    if evidence.approvals.is_empty() || is_rewound(evidence) {
        return Vec::new();
    }
    let (skew_ns, must_last) = (SKEW.as_nanos() as u64 + evidence.clock_error_ns, has_one_history(evidence));
    let faults = evidence.approvals.iter().filter_map(|round| find_fault(round, skew_ns, must_last));
    faults.map(|what| Violation::safety("approvals", what)).collect()
}

/// `must_last` is false if a restore or a promotion may end a request.
fn find_fault(round: &ApprovalRound, skew_ns: u64, must_last: bool) -> Option<String> {
    let (mut tried, mut approved) = ([false; 2], [false; 2]);
    let (mut is_stopped, mut may_have_ended) = (false, !must_last || round.expires_ns.is_some());
    let (mut has_open_unwrap, mut may_have_run, mut has_run) = (false, false, false);
    for (at, call) in round.calls.iter().enumerate() {
        let may_have_effect = call.outcome != Outcome::Refused;
        is_stopped |= round.expires_ns.is_some_and(|ns| call.begin_ns > ns + skew_ns);
        if let Action::Approve(member) = call.action {
            tried[member] |= may_have_effect;
            approved[member] |= call.outcome == Outcome::Done;
        }
        let is_approved = tried == [true; 2];
        has_open_unwrap |= call.action == Action::Unwrap && call.outcome == Outcome::Unknown;
        may_have_run |= has_open_unwrap && is_approved && !is_stopped;
        may_have_ended |= has_open_unwrap && is_approved;
        let mut racing = round.calls[at..].iter().take_while(|later| later.action == Action::Unwrap);
        let fault = match (call.action, call.outcome) {
            (Action::Unwrap, Outcome::Done | Outcome::Spent) if !is_approved && must_last => {
                "has spent a request without its approvals"
            }
            (Action::Unwrap, Outcome::Done) if !is_approved => "has run a request without its approvals",
            (Action::Unwrap, Outcome::Done) if is_stopped => "has run a request that had ended",
            (Action::Unwrap, Outcome::Done) if has_run => "has run a request again",
            (Action::Unwrap, Outcome::Done) => {
                (has_run, may_have_run, may_have_ended) = (true, true, true);
                continue;
            }
            (Action::Unwrap, _)
                if approved == [true; 2]
                    && !may_have_ended
                    && !racing.any(|it| matches!(it.outcome, Outcome::Done | Outcome::Unknown)) =>
            {
                "was refused after both approvals"
            }
            (Action::Approve(_), Outcome::Refused) if !may_have_ended => "was refused while the request waited",
            (Action::ApproveWithoutRight, Outcome::Done) => "was accepted",
            (Action::Stop, _) => {
                is_stopped |= call.outcome == Outcome::Done;
                may_have_ended |= may_have_effect;
                continue;
            }
            (Action::Read(..), _) if !may_have_run => "has found the effect of a request that must not have run",
            (Action::Read(versions, is_right), _) if versions > 1 || !is_right => {
                "has found another effect than one run"
            }
            _ => continue,
        };
        return Some(format!("{}: {:?} at {} ns {fault}", round.name, call.action, call.begin_ns));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::Action::*;
    use super::Outcome::*;
    use super::*;
    use crate::history::approvals::ApprovalCall;

    const BOTH: [(Action, Outcome); 2] = [(Approve(0), Done), (Approve(1), Done)];

    fn judge(first: &[(Action, Outcome)], then: &[(Action, Outcome)], expires_ns: Option<u64>) -> String {
        let calls = first.iter().chain(then).zip(0..);
        let calls = calls.map(|(&(action, outcome), begin_ns)| ApprovalCall { action, outcome, begin_ns }).collect();
        find_fault(&ApprovalRound { name: String::new(), expires_ns, calls }, 0, true).unwrap_or_default()
    }

    #[test]
    fn wrong_histories_fail() {
        for (first, then, fault) in [
            (&BOTH[..1], &[(Unwrap, Done)][..], "without its approvals"),
            (&BOTH[..1], &[(Unwrap, Spent)], "has spent"),
            (&BOTH[..1], &[(Unwrap, Unknown), (Read(1, true), Done)], "must not have run"),
            (&BOTH[..1], &[(Unwrap, Refused), (Approve(1), Refused)], "while the request waited"),
            (&BOTH, &[(Unwrap, Done), (Unwrap, Done)], "again"),
            (&BOTH, &[(Unwrap, Unknown), (Read(2, true), Done)], "another effect"),
            (&BOTH, &[(Stop, Done), (Unwrap, Done)], "had ended"),
            (&BOTH, &[(Unwrap, Refused), (Unwrap, Refused)], "after both approvals"),
        ] {
            assert!(judge(first, then, None).contains(fault), "{then:?}");
        }
        assert!(judge(&BOTH, &[(Unwrap, Done)], Some(1)).contains("had ended"));
    }

    #[test]
    fn races_and_unknown_outcomes_pass() {
        assert_eq!(judge(&BOTH, &[(Unwrap, Refused), (Unwrap, Done), (Read(1, true), Done)], None), "");
        assert_eq!(
            judge(&[(Unwrap, Unknown)], &[BOTH[0], BOTH[1], (Unwrap, Refused), (Read(1, true), Done)], None),
            ""
        );
        assert_eq!(judge(&BOTH, &[(Stop, Unknown), (Unwrap, Done)], None), "");
    }
}
