//! A subscriber gets each permitted change once and in order, or its subscription ends, and it gets no other change. A read
//! after an event sees that change. A node without a quorum ends its subscriptions. An agent shows changes in time.

use std::collections::BTreeMap;

use super::Evidence;
use super::support::histories;
use crate::base::outcome::Violation;
use crate::history::events::{AgentRecord, Audience, Subscription};

const SECOND: u64 = 1_000_000_000;

/// A node closes a subscription, or sends a heartbeat, within this time.
const SILENCE_MAX: u64 = 30 * SECOND;

/// Three seconds, and the delay of the connection.
const CACHE_LAG_MAX: u64 = 3 * SECOND + SECOND / 2;

/// After a change that begins with one of these words, a connection may be silent forever.
const LOST_CONNECTION: [&str; 7] = ["crash", "power-cut", "stop", "start", "pause", "routes", "break"];

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let changes = || evidence.events.iter().filter(|event| event.kind == "world").skip(1);
    let has_one_history = histories::has_one_history(evidence);
    let (history, mut faults) = (&evidence.subscribers, Vec::new());
    for subscription in &history.subscriptions {
        let is_lost = changes().any(|event| {
            (subscription.open.start.saturating_sub(SECOND)..subscription.open.end).contains(&event.ns)
                && LOST_CONNECTION.iter().any(|word| event.text.starts_with(word))
        });
        let found = wrong_event(subscription, has_one_history)
            .or_else(|| missing_event(subscription, history.allowance_ns).filter(|_| has_one_history))
            .or_else(|| {
                long_silence(subscription, history.allowance_ns).filter(|_| !is_lost && !subscription.was_degraded)
            });
        faults.extend(found.map(|what| format!("{}: {what}", subscription.name)));
    }
    for agent in history.agents.iter().filter(|_| has_one_history) {
        faults.extend(late_change(agent, history.allowance_ns).map(|what| format!("{}: {what}", agent.name)));
    }
    faults.into_iter().map(|what| Violation::safety("events", what)).collect()
}

fn wrong_event(subscription: &Subscription, has_one_history: bool) -> Option<String> {
    let mut last = BTreeMap::new();
    subscription.events.iter().find_map(|event| {
        let may_tell = |audience| audience == Audience::Permitted || audience == Audience::Revoked && !has_one_history;
        let writes = subscription.writes.iter().filter(|write| write.path == event.path && !write.is_refused);
        let what = if event.version > writes.filter(|write| may_tell(write.audience)).count() as u64 {
            "has no write that the subscriber may learn of"
        } else if last.insert(&event.path, event.version).unwrap_or(0) + 1 != event.version {
            "does not follow the event of the version before"
        } else if has_one_history && event.read_version.is_some_and(|read| read < event.version) {
            "came before a read that has returned an older version"
        } else {
            return None;
        };
        Some(format!("the event of version {} of {} at {} ns {what}", event.version, event.path, event.ns))
    })
}

/// A few heartbeats may have been on their way during the write, but not several seconds of them.
fn missing_event(subscription: &Subscription, allowance_ns: u64) -> Option<String> {
    subscription.writes.iter().filter(|write| write.audience == Audience::Permitted).find_map(|write| {
        let version = write.version?;
        let later =
            subscription.heartbeats.windows(2).filter(|two| two[0] > write.end_ns && two[1] - two[0] > SECOND / 2);
        let is_overdue = later.skip(3).any(|two| two[1] > write.end_ns + 6 * SECOND + allowance_ns);
        let has_event = subscription.events.iter().any(|event| event.path == write.path && event.version == version);
        (is_overdue && !has_event)
            .then(|| format!("heartbeats went on without the event of version {version} of {}", write.path))
    })
}

fn long_silence(subscription: &Subscription, allowance_ns: u64) -> Option<String> {
    let Subscription { open, heartbeats, .. } = subscription;
    let times = [&[open.start], heartbeats.as_slice(), &[open.end]].concat();
    let silent = times.windows(2).find(|two| two[1].saturating_sub(two[0]) > SILENCE_MAX + allowance_ns)?;
    Some(format!("the subscription stayed open without a heartbeat from {} to {} ns", silent[0], silent[1]))
}

fn late_change(agent: &AgentRecord, allowance_ns: u64) -> Option<String> {
    let outdated = |place: &str, looks: &[(u64, u64)], lag: u64| {
        looks.iter().find_map(|(shown, look_ns)| {
            let (version, ns) = agent.writes.iter().find(|(version, ns)| version > shown && ns + lag < *look_ns)?;
            Some(format!(
                "at {look_ns} ns the {place} had version {shown}, but version {version} was written at {ns} ns"
            ))
        })
    };
    let Some(within) = agent.shown_within_ns else {
        return outdated("cache", &agent.in_cache, CACHE_LAG_MAX + allowance_ns);
    };
    let is_idle = agent.in_cache.is_empty() || agent.in_template.is_empty();
    let idle = is_idle.then(|| "the template or the cache has never shown the secret".to_string());
    idle.or_else(|| outdated("cache", &agent.in_cache, within))
        .or_else(|| outdated("template", &agent.in_template, within))
}
