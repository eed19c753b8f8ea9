//! Tells an incident in sentences: what clients saw, what had changed, and what happened.

use super::wording::{format_duration_clause, join_names};
use holdfast_core::journal::event::{HandshakeFailure, RefusalReason};

use super::changes::{Change, Topic};
use super::dependencies::DependencyFailure;
use super::errors::{ErrorPeriod, Failure, WINDOW};
use super::fault::{Fault, FaultKind};
use super::period::{Period, SECOND, format_length, merge};
use super::refusals::Refusal;
use super::{Incident, NodeStates};

/// The journals may date an effect this long before its cause.
const DATING_ERROR: i64 = 2500;
/// Limit of the lines on errors, and of those on changes.
const LINES_MAX: usize = 12;

impl Incident {
    /// Returns the node that was active at this time, or until just before it.
    pub fn leader_at(&self, at: i64) -> Option<&str> {
        let periods = self.nodes.iter().flat_map(|node| node.active.iter().map(move |period| (*period, node)));
        let near = periods.filter(|(period, _)| period.widen(0, SECOND).contains(at));
        near.max_by_key(|(period, _)| period.from).map(|(_, node)| node.name.as_str())
    }

    pub fn fault_sentence(&self, fault: &Fault) -> String {
        fault.sentence(self.leader_at(fault.period.from), self.journals_end)
    }

    /// Returns the symptom, the other errors of clients with their causes, the worst first, and the numbers of all answers.
    pub fn client_sentences(&self) -> Vec<String> {
        let all = self.errors.iter().zip(&self.refusals_of_errors);
        let mut others: Vec<_> = all.filter(|(it, _)| Some(*it) != self.symptom.errors.as_ref()).collect();
        others.sort_by_key(|(errors, _)| std::cmp::Reverse(errors.count));
        let mut lines = vec![self.symptom.sentence(self.journals_end)];
        lines.extend(self.refusals.iter().take(LINES_MAX).map(Refusal::sentence));
        for (errors, refusals) in others.into_iter().take(LINES_MAX) {
            lines.push(errors.sentence(self.journals_end));
            let reasons = refusals.iter().take(1).map(Refusal::sentence).chain([self.cause_of(errors, refusals)]);
            lines.extend(reasons.map(|reason| format!("  {reason}")));
        }
        let counts: Vec<String> =
            self.answers.iter().map(|(status, count)| format!("{count} with status {status}")).collect();
        lines.push(match counts.is_empty() {
            true => "No read or write was answered in these minutes.".into(),
            false => format!("Answers to reads and writes in these minutes: {}.", counts.join(", ")),
        });
        lines
    }

    /// Returns the last changes before the clients were hit.
    pub fn earlier_changes(&self) -> &[Change] {
        let errors = self.symptom.errors.as_ref().map(|errors| errors.period);
        let start = errors.or(self.symptom.period()).map_or(self.period.to, |period| period.from + DATING_ERROR);
        let count = self.changes.partition_point(|change| change.at <= start);
        &self.changes[count.saturating_sub(LINES_MAX)..count]
    }

    /// Names the change that has probably caused errors which no fault explains.
    pub fn cause_sentence(&self) -> Option<String> {
        Some(self.cause_of(self.symptom.errors.as_ref()?, &self.refusals))
    }

    /// Returns the failures of dependencies that add something to the faults.
    pub fn failed_dependencies(&self) -> impl Iterator<Item = &DependencyFailure> {
        self.dependencies.iter().filter(|failure| !failure.is_lost_member())
    }

    /// Names the dependency or the fault that has probably made the server fail in this time.
    fn cause_of_server_errors(&self, period: Period) -> Option<String> {
        let near = period.widen(WINDOW, WINDOW);
        let fails_requests =
            |kind: &FaultKind| kind.blocks_writes() || matches!(kind, FaultKind::BlockedPort | FaultKind::LinkCut);
        let failures = self.dependencies.iter().filter(|it| it.hits_requests() && it.period.overlaps(near));
        let faults = self.faults.iter().filter(|it| fails_requests(&it.kind) && it.period.overlaps(near));
        let failure = failures.min_by_key(|it| (it.period.from - period.from).abs()).map(DependencyFailure::sentence);
        failure.or_else(|| Some(self.fault_sentence(faults.min_by_key(|it| (it.period.from - period.from).abs())?)))
    }

    fn cause_of(&self, errors: &ErrorPeriod, refusals: &[Refusal]) -> String {
        if errors.failure == Failure::Handshake(HandshakeFailure::NotAccepted) {
            return "Probable cause: The limit of open files was reached. The server's log has the error.".into();
        }
        if let Some(cause) = self.cause_of_server_errors(errors.period).filter(|_| errors.failure.is_server_error()) {
            return format!("Probable cause: {cause}");
        }
        let has_invalid_tokens = refusals.iter().any(|it| it.reason == RefusalReason::InvalidToken);
        let refused_login = refusals.iter().find(|it| matches!(it.reason, RefusalReason::Login(_)));
        let candidates =
            self.changes.iter().filter(|it| it.at <= errors.period.from + WINDOW && it.topic.can_cause(errors.failure));
        // The repair comes after the start, and is usually further from it.
        match candidates.min_by_key(|change| (change.at - errors.period.from).abs()) {
            Some(change) if errors.period.from - change.at <= WINDOW => format!("Probable cause: {}", change.sentence),
            _ if let Some(refusal) = refused_login => format!("Probable cause: {}", refusal.sentence()),
            _ if has_invalid_tokens => {
                "Probable cause: A token or its parent expired: no revocation is recorded.".into()
            }
            Some(change) => {
                let distance = format_length(errors.period.from - change.at);
                format!("Possible cause, {distance} before the first error: {}", change.sentence)
            }
            None => {
                "No recorded change explains these errors. The audit log and the server's log have the requests.".into()
            }
        }
    }

    /// Returns what happened, in the order of time. A cause comes before its effects.
    pub fn sentences(&self) -> Vec<(i64, String)> {
        let clause = |period: &Period| format_duration_clause(*period, self.journals_end);
        let changes = self.changes.iter().filter(|it| it.topic != Topic::Command && self.period.contains(it.at));
        let mut lines: Vec<(i64, String)> = changes.take(LINES_MAX).map(|it| (it.at, it.sentence.clone())).collect();
        let after_cause = |at: i64, causes: &[i64]| {
            let has_earlier = causes.iter().any(|cause| (at - DATING_ERROR..=at).contains(cause));
            let slack = if has_earlier { SECOND } else { DATING_ERROR };
            causes.iter().copied().filter(|cause| (at..at + slack).contains(cause)).max().unwrap_or(at)
        };
        let mut causes: Vec<i64> = lines.iter().map(|(at, _)| *at).collect();
        for fault in &self.faults {
            let at = if fault.kind.locks_out() { after_cause(fault.period.from, &causes) } else { fault.period.from };
            lines.push((at, self.fault_sentence(fault)));
        }
        causes = lines.iter().map(|(at, _)| *at).collect();
        let mut effects: Vec<(i64, String)> = Vec::new();
        for (at, node, missing) in self.quorum_losses.iter().filter(|(_, _, missing)| !missing.is_empty()) {
            effects.push((*at, format!("{node} had no quorum without {}.", join_names(missing))));
        }
        for NodeStates { name, sealed, .. } in &self.nodes {
            let long = sealed.iter().filter(|period| period.length() >= SECOND);
            effects.extend(long.map(|period| (period.from, format!("{name} was sealed {}.", clause(period)))));
        }
        effects.extend(self.outages.iter().map(|it| (it.from, format!("No write succeeded {}.", clause(it)))));
        effects.extend(self.errors.iter().take(LINES_MAX).map(|it| (it.period.from, it.sentence(self.journals_end))));
        for NodeStates { name, active, .. } in &self.nodes {
            let elected = merge(active.clone(), SECOND).into_iter().filter(|period| period.from > self.period.from);
            effects.extend(elected.map(|period| (period.from, format!("{name} became active."))));
        }
        lines.extend(effects.into_iter().map(|(at, text)| (after_cause(at, &causes), text)));
        lines.sort_by_key(|(at, _)| *at);
        lines
    }
}
