//! The changes of roles between two sites, for the checkers, and the branches of the clients' history.
//!
//! A *reign* is the time of one primary. A *position* is a reign and an index in the log of that primary. Nodes emit
//! events of the kind `replication`, which `docs/simulation-reference.md` lists.
//!
//! After a promotion without a demotion, the history has two branches: the old primary's, and the new primary's, which
//! lacks the entries after the fork. Each branch must look like the history of one cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::base::sites::Site;
use crate::base::trace::Event;
use crate::check::Evidence;
use crate::check::raft::{RaftEvent, events_of_kind};
use crate::history::access::{AccessOp, AccessOutcome};
use crate::history::kv::{KvOp, KvOutcome};

/// Kind of the nodes' events.
pub const REPLICATION: &str = "replication";

/// Name of the driver's event before a promotion. Its keys are `site`, `planned` and `lag_ms`.
pub const PROMOTION: &str = "promotion";

/// Reign and index.
pub type HistoryPosition = (u64, u64);

pub fn parse_position(event: &RaftEvent<'_>) -> Option<HistoryPosition> {
    event.number_field("reign").zip(event.number_field("index"))
}

/// A site's change of its role.
#[derive(Clone, Debug)]
pub struct ModeChange<'a> {
    pub site: Site,
    /// The event of the first node that applied the change.
    pub event: RaftEvent<'a>,
}

impl ModeChange<'_> {
    pub fn time_ns(&self) -> u64 {
        self.event.event.ns
    }

    /// Returns `enable`, `promote`, `demote`, `join` or `disable`.
    pub fn change_name(&self) -> &str {
        self.event.text_field("change")
    }

    pub fn has_new_mode(&self, mode: &str) -> bool {
        self.event.text_field("mode") == mode
    }
}

/// Returns each change of a role once. Every node of a site reports it, and again if it replays its log.
pub fn find_mode_changes(evidence: &Evidence) -> Vec<ModeChange<'_>> {
    let mut seen = BTreeSet::new();
    let all = events_of_kind(REPLICATION, &evidence.events).filter(|event| event.name == "turn");
    let all = all.map(|event| ModeChange { site: evidence.sites.site_of_name(&event.event.node), event });
    all.filter(|turn| seen.insert((turn.site, turn.event.event.text.as_str()))).collect()
}

/// A promotion. All times are simulated nanoseconds.
#[derive(Clone, Debug)]
pub struct Failover {
    /// The site that was not promoted.
    pub old: Site,
    /// Whether the operator demoted the old primary first.
    pub is_planned: bool,
    /// Time at which the operator read the secondary's status before the promotion.
    pub status_read_ns: u64,
    /// The lag in that status, if the secondary knew it.
    pub lag: Option<Duration>,
    /// Time at which the old primary applied the last entry that the new primary has.
    copied_ns: u64,
    /// Time at which the old primary applied the next entry, or the time of the promotion if that came first.
    diverged_ns: u64,
    pub promoted_ns: u64,
    /// Time at which the old site is promoted again, or the largest number.
    failback_ns: u64,
}

/// The fate of a call at the new primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallSurvival {
    Kept,
    /// The call ran while the old primary applied the entry at the fork, so its own entry may be on either side.
    Uncertain,
    Lost,
}

/// Returns the promotions of a run, in order.
pub fn find_failovers(evidence: &Evidence) -> Vec<Failover> {
    let turns = find_mode_changes(evidence);
    let promotions = events_of_kind("world", &evidence.events).filter(|event| event.name == PROMOTION);
    let fork = |promotion: RaftEvent<'_>| {
        let new = Site::from_name(promotion.text_field("site"))?;
        let promoted = |site: Site, after: u64| {
            turns
                .iter()
                .find(|turn| turn.site == site && turn.has_new_mode("primary") && turn.time_ns() >= after)
                .map(ModeChange::time_ns)
        };
        let (old, asked_ns) = (new.other(), promotion.event.ns);
        let promoted_ns = promoted(new, asked_ns)?;
        let at = |site: Site, name: &'static str| {
            let is_meant =
                move |event: &Event| evidence.sites.site_of_name(&event.node) == site && event.ns <= promoted_ns;
            let all = events_of_kind(REPLICATION, &evidence.events);
            all.filter(move |event| event.name == name && is_meant(event.event))
        };
        let copied = at(new, "follow").filter_map(|event| parse_position(&event)).max();
        let applied = |is_meant: &dyn Fn(Option<HistoryPosition>) -> bool| {
            at(old, "shared").find(|event| is_meant(parse_position(event))).map_or(promoted_ns, |event| event.event.ns)
        };
        Some(Failover {
            old,
            is_planned: promotion.text_field("planned") == "true",
            status_read_ns: asked_ns,
            lag: promotion.number_field("lag_ms").map(Duration::from_millis),
            copied_ns: applied(&|position| position >= copied),
            diverged_ns: applied(&|position| position > copied),
            promoted_ns,
            failback_ns: promoted(old, promoted_ns).unwrap_or(u64::MAX),
        })
    };
    promotions.filter_map(fork).collect()
}

impl Failover {
    /// Returns the fate of a call that a node of `site` answered.
    pub fn call_survival(&self, site: Site, start_ns: u64, end_ns: u64) -> CallSurvival {
        if site != self.old || end_ns < self.diverged_ns || end_ns >= self.failback_ns {
            CallSurvival::Kept
        } else if start_ns > self.copied_ns {
            CallSurvival::Lost
        } else {
            CallSurvival::Uncertain
        }
    }

    /// Returns the history that the new primary continues.
    fn new_primary_history(&self, history: &Evidence) -> Evidence {
        surviving_calls(history, |site, start_ns, end_ns| self.call_survival(site, start_ns, end_ns))
    }

    /// Returns the history as the old primary saw it until it stopped.
    fn old_primary_history(&self, history: &Evidence) -> Evidence {
        let end = |node| if history.sites.site_of(node) == self.old { self.failback_ns } else { self.promoted_ns };
        let has = |node, is_unknown, start_ns, end_ns| if is_unknown { start_ns } else { end_ns } < end(node);
        let op = |op: &&KvOp| has(op.node, matches!(op.outcome, KvOutcome::Unknown { .. }), op.start_ns, op.end_ns);
        let act = |act: &&AccessOp| has(act.node, act.end_ns == u64::MAX, act.start_ns, act.end_ns);
        let (ops, acts) = (history.ops.iter().filter(op).cloned(), history.access_ops.iter().filter(act).cloned());
        branch_of(history, ops.collect(), acts.collect())
    }
}

/// Returns a history with only these calls, and with the facts of the run that the checkers need for them.
fn branch_of(history: &Evidence, ops: Vec<KvOp>, access_ops: Vec<AccessOp>) -> Evidence {
    Evidence { ops, access_ops, sites: history.sites, clock_error_ns: history.clock_error_ns, ..Evidence::default() }
}

/// Returns a history without its lost calls, and without the outcomes of the uncertain ones. `survival` gets the site, the
/// start and the end of a call.
pub(super) fn surviving_calls(history: &Evidence, survival: impl Fn(Site, u64, u64) -> CallSurvival) -> Evidence {
    let why = || "at the fork".to_string();
    let op = |op: &KvOp| match survival(history.sites.site_of(op.node), op.start_ns, op.end_ns) {
        _ if matches!(op.outcome, KvOutcome::Unknown { .. }) => Some(op.clone()),
        CallSurvival::Kept => Some(op.clone()),
        CallSurvival::Uncertain => {
            op.written_serial().map(|_| KvOp { outcome: KvOutcome::Unknown { why: why() }, ..op.clone() })
        }
        CallSurvival::Lost => None,
    };
    // A call without an answer has no end, so it is kept.
    let act = |act: &AccessOp| match survival(history.sites.site_of(act.node), act.start_ns, act.end_ns) {
        CallSurvival::Kept => Some(act.clone()),
        CallSurvival::Uncertain => {
            Some(AccessOp { outcome: AccessOutcome::Unknown { why: why() }, end_ns: u64::MAX, ..act.clone() })
        }
        CallSurvival::Lost => None,
    };
    let (ops, acts) = (history.ops.iter().filter_map(op), history.access_ops.iter().filter_map(act));
    branch_of(history, ops.collect(), acts.collect())
}

/// Returns the branches of the clients' history, or nothing if it did not branch. A planned switch makes no branch.
pub fn history_branches(evidence: &Evidence) -> Vec<Evidence> {
    let mut branches: Vec<Evidence> = Vec::new();
    for fork in find_failovers(evidence).iter().filter(|fork| !fork.is_planned) {
        let last = branches.pop();
        let history = last.as_ref().unwrap_or(evidence);
        branches.extend([fork.old_primary_history(history), fork.new_primary_history(history)]);
    }
    branches
}

/// Hand-written runs with one node at each site, for the checkers' negative tests. Times are seconds.
#[cfg(test)]
pub(crate) mod sample {
    use super::*;
    use crate::base::sites::SiteLayout;

    const SECOND: u64 = 1_000_000_000;

    pub fn build_evidence(lines: &[(u64, &str, &str)], ops: Vec<KvOp>) -> Evidence {
        let event = |(at, node, text): &(u64, &str, &str)| {
            let kind = if *node == "world" { "world" } else { REPLICATION };
            Event { ns: at * SECOND, node: node.to_string(), kind, text: text.to_string() }
        };
        let in_seconds =
            |op: KvOp| KvOp { start_ns: op.start_ns * SECOND, end_ns: op.end_ns.saturating_mul(SECOND), ..op };
        let (events, ops) = (lines.iter().map(event).collect(), ops.into_iter().map(in_seconds).collect());
        Evidence { events, ops, sites: SiteLayout { main: 1, dr: 1, dr2: 0 }, ..Evidence::default() }
    }

    /// The secondary copies the entry of second 11, but not those of seconds 21 and 31, and is promoted in second 41.
    pub fn failover_evidence(promotion: &str, ops: Vec<KvOp>) -> Evidence {
        let lines = [
            (1, "n1", "turn mode=primary reign=1 index=1"),
            (2, "n2", "turn mode=secondary reign=1 index=1"),
            (11, "n1", "shared reign=1 index=2 content=b"),
            (12, "n2", "follow reign=1 index=2 content=b"),
            (21, "n1", "shared reign=1 index=3 content=c"),
            (31, "n1", "shared reign=1 index=4 content=d"),
            (40, "world", promotion),
            (41, "n2", "turn mode=primary reign=2 index=7"),
        ];
        build_evidence(&lines, ops)
    }

    pub fn move_to_dr(op: KvOp) -> KvOp {
        KvOp { node: 1, ..op }
    }
}

#[cfg(test)]
mod tests {
    use super::super::token_history::sample::{acknowledged_op, create_token_op, use_token};
    use super::sample::{failover_evidence, move_to_dr};
    use super::*;
    use crate::check::check_all;
    use crate::check::sample::{get, get_missing, put};
    use crate::history::access::AccessCall;

    const UNPLANNED: &str = "promotion site=dr planned=false lag_ms=30000";

    fn run_check(promotion: &str, rest: Vec<KvOp>) -> Vec<&'static str> {
        let ops = [vec![put(0, 1, (10, 12), 1), put(1, 2, (20, 22), 2), put(2, 3, (30, 32), 3)], rest].concat();
        check_all(&failover_evidence(promotion, ops)).iter().map(|violation| violation.property).collect()
    }

    #[test]
    fn an_unplanned_promotion_loses_only_the_entries_after_the_fork() {
        let goes_on = vec![move_to_dr(get(3, (50, 51), 1, 1)), move_to_dr(put(4, 4, (52, 53), 2))];
        assert_eq!(run_check(UNPLANNED, goes_on), [""; 0]);
        assert_eq!(run_check(UNPLANNED, vec![move_to_dr(get_missing(3, (50, 51)))]), ["linearizable"]);
        assert!(run_check(UNPLANNED, vec![move_to_dr(get(3, (50, 51), 2, 3))]).contains(&"phantom"), "a hole");
    }

    #[test]
    fn the_old_primary_is_judged_too() {
        assert_eq!(run_check(UNPLANNED, vec![move_to_dr(put(3, 4, (50, 51), 2)), get(4, (52, 53), 3, 3)]), [""; 0]);
        assert_eq!(run_check(UNPLANNED, vec![get(3, (52, 53), 2, 2)]), ["linearizable"]);
    }

    #[test]
    fn a_write_at_the_fork_may_be_kept_or_lost() {
        let with =
            |read: KvOp| check_all(&failover_evidence(UNPLANNED, vec![put(0, 1, (10, 22), 1), move_to_dr(read)]));
        assert!(with(get_missing(1, (50, 51))).is_empty() && with(get(1, (50, 51), 1, 1)).is_empty());
    }

    #[test]
    fn a_planned_switch_is_judged_like_one_cluster() {
        let found = run_check("promotion site=dr planned=true lag_ms=0", vec![move_to_dr(get(3, (50, 51), 1, 1))]);
        assert!(found.contains(&"linearizable"), "{found:?}");
    }

    #[test]
    fn only_a_revocation_after_the_fork_may_be_lost() {
        let is_found = |revoked: u64| {
            let used = AccessOp { node: 1, ..acknowledged_op(2, use_token(1), (50, 51)) };
            let acts = vec![
                create_token_op(0, 1, None, 0),
                acknowledged_op(1, AccessCall::Revoke { token: 1 }, (revoked, revoked + 2)),
                used,
            ];
            let found = check_all(&Evidence { access_ops: acts, ..failover_evidence(UNPLANNED, Vec::new()) });
            found.iter().any(|violation| violation.property == "lifetime")
        };
        assert!(is_found(10) && !is_found(20));
    }

    #[test]
    fn a_branch_keeps_the_error_of_the_clocks() {
        let is_found = |clock_error_ns: u64| {
            let used_late = AccessOp { node: 1, ..acknowledged_op(1, use_token(1), (103, 104)) };
            let access_ops = vec![create_token_op(0, 1, None, 0), used_late];
            let found = check_all(&Evidence { access_ops, clock_error_ns, ..failover_evidence(UNPLANNED, Vec::new()) });
            found.iter().any(|violation| violation.property == "lifetime")
        };
        assert!(is_found(1_000_000_000) && !is_found(2_000_000_000));
    }
}
