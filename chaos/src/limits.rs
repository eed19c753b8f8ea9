//! Differences between real processes and the simulator.

use holdfast_sim::fault::DiskFault;
use holdfast_sim::scenario::steps::{DependencyAction, DiskAction, FlowAction, LinkAction, ProcessAction, RaceAction};
use holdfast_sim::scenario::{Action, Scenario, Step};

/// Returns why a scenario cannot run on real processes; `None` if it can.
pub fn unsupported_reason(scenario: &Scenario) -> Option<&'static str> {
    let mut found = scenario.leases.is_some().then_some("its accounts come from services that only the simulator has");
    if scenario.load.plugin_clients > 0 {
        found = Some("its plugin runs only in the simulator: use `ci/plugins`");
    }
    if scenario.old_release {
        found = Some("it needs the programs of two releases: use `deploy/drills/mixed-versions`");
    }
    if scenario.self_init.is_some() {
        found = Some("its check for a second cluster needs events that only simulated nodes emit: use `holdfast-sim`");
    }
    if scenario.sites.is_multi_site() {
        found = Some("it has two sites, whose checks need events that only simulated nodes emit: use `holdfast-sim`");
    }
    for_each_step(&scenario.steps, &mut |step| found = step.kind.needs_simulator.or(found));
    found.or(breaks_dependency(scenario, true).then_some("only the simulator can break its dependency"))
}

/// Returns whether a scenario breaks a dependency of the simulator, or else one that only real processes have.
pub fn breaks_dependency(scenario: &Scenario, is_simulated: bool) -> bool {
    let mut found = false;
    for_each_step(&scenario.steps, &mut |step| {
        if let Action::Dependency(DependencyAction::Break { dependency, .. }) = step.action {
            found |= dependency.is_simulated() == is_simulated;
        }
    });
    found
}

/// Returns what is different on real processes, one line for each difference.
pub fn differences_from_simulator(scenario: &Scenario) -> Vec<&'static str> {
    let mut found = Vec::new();
    if scenario.log_kept.is_some() {
        found.push("log_kept has no effect: the server takes snapshots as in production, after many more log entries");
    }
    for_each_step(&scenario.steps, &mut |step| {
        let difference = match &step.action {
            Action::Disk(DiskAction::Disk { fault: DiskFault::SlowSync(_), .. }) => {
                "slow-disk: each sync takes the average of the two times in the scenario"
            }
            Action::Disk(DiskAction::Disk { fault: DiskFault::FailWrite, .. }) => {
                "failing-disk: only writes of the log fail, not those of RocksDB"
            }
            Action::Link(LinkAction::Degrade { .. }) => {
                "degrade: TCP sends lost packets again; the simulator ends the connection"
            }
            Action::Process(ProcessAction::PowerCut(_)) => {
                "power-cut: the network is cut, but writes that were not synced are kept"
            }
            Action::Process(ProcessAction::Pause { .. } | ProcessAction::Suspend(_)) => {
                "pause: the timers of a suspended process stop too"
            }
            _ => return,
        };
        if !found.contains(&difference) {
            found.push(difference);
        }
    });
    found
}

/// Returns whether a scenario slows links down.
pub fn has_slow_links(steps: &[Step]) -> bool {
    let mut slow = false;
    for_each_step(steps, &mut |step| {
        slow |= matches!(step.action, Action::Link(LinkAction::Degrade { latency_max: Some(_), .. }))
    });
    slow
}

fn for_each_step(steps: &[Step], see: &mut dyn FnMut(&Step)) {
    for step in steps {
        match &step.action {
            Action::Flow(FlowAction::Repeat { steps, .. }) => for_each_step(steps, see),
            Action::Race(RaceAction::Race { steps, rival }) => {
                for_each_step(steps, see);
                for_each_step(rival, see);
            }
            _ => see(step),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsupported_scenarios_are_refused() {
        let parsed = |steps: &str| {
            let text = format!("name = \"x\"\nabout = \"y\"\n{steps}");
            holdfast_sim::scenario::parse("x.toml", &text).unwrap()
        };
        let clock = "[[step]]\ndo = \"clock-back\"\nwho = \"n1\"\nby = \"2s\"\n";
        assert!(unsupported_reason(&parsed(clock)).is_some_and(|said| said.contains("clock")));
        assert!(unsupported_reason(&parsed("[leases]\n")).is_some_and(|said| said.contains("accounts")));
        assert!(unsupported_reason(&parsed("sites = [1, 1]\n")).is_some_and(|said| said.contains("two sites")));
        assert_eq!(unsupported_reason(&parsed("[[step]]\ndo = \"crash\"\nwho = \"n1\"\n")), None);
    }

    #[test]
    fn each_difference_is_listed_once() {
        let text = "name = \"x\"\nabout = \"y\"\n[[step]]\ndo = \"power-cut\"\nwho = \"n1\"\n[[step]]\ndo = \"repeat\"\n\
                    times = \"2\"\nsteps = [{ do = \"degrade\", who = \"n1\", latency_max = \"1s\" }, { do = \"power-cut\", who = \"n1\" }]\n";
        let scenario = holdfast_sim::scenario::parse("x.toml", text).unwrap();
        assert_eq!(differences_from_simulator(&scenario).len(), 2);
        assert!(has_slow_links(&scenario.steps));
    }
}
