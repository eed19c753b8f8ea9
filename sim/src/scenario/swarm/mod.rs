//! Draws whole scenarios from a seed: features, loads, faults and the acts of a careless operator. Each run leaves out
//! most of them, because a fault that is always present hides the effects of others (Groce et al. 2012, swarm testing).

mod faults;
mod features;
pub mod lag;
mod procedures;

use toml::{Table, Value};

use self::faults::{FAULTS, Fault};
use self::features::{DataLoss, Features};
use crate::base::rng::SeededRng;
use crate::scenario::steps::{COMMANDS, OperatorCommand};
use crate::scenario::write::{build_step, format_scenario};

/// Name of the scenario that is drawn from the seed and has no file.
pub const SWARM: &str = "swarm";

/// The time limit of all steps. A node may wait 45 seconds for its next attempt at a KMS, and then has to join.
const WITHIN: (&str, &str) = ("within", "150s");

const SITES: [&str; 2] = ["main", "dr"];

/// Returns the text of the scenario that `seed` draws.
pub fn draw_scenario(seed: u64) -> String {
    let draw = SeededRng::new(seed, SWARM);
    let features = Features::draw(&draw);
    // The loads have their own stream, so that a new kind of object does not change the steps of a seed.
    let mut scenario = features.to_table(&SeededRng::new(seed, "swarm loads"));
    let command_percent = draw.choose(&[0, 30, 30, 60]);
    let mut swarm = ScenarioGenerator {
        faults: FAULTS.iter().copied().filter(|_| draw.chance_percent(40)).collect(),
        commands: COMMANDS.into_iter().filter(|_| draw.chance_percent(command_percent)).collect(),
        has_emergencies: draw.one_in(2),
        has_archive: features.data_loss != Some(DataLoss::FreeOperator)
            && SeededRng::new(seed, "swarm archive").one_in(4),
        ..ScenarioGenerator::new(features, draw)
    };
    swarm.add_all_steps();
    scenario.insert("name".into(), SWARM.into());
    scenario.insert("about".into(), format!("Cluster, load, faults and mistakes drawn from seed {seed}").into());
    scenario.insert("step".into(), Value::Array(swarm.steps.into_iter().map(Value::Table).collect()));
    format_scenario(&scenario)
}

struct ScenarioGenerator {
    draw: SeededRng,
    features: Features,
    /// The faults that this run may have.
    faults: Vec<Fault>,
    /// The commands that its operator may run.
    commands: Vec<(&'static str, OperatorCommand)>,
    /// Whether the operator may seal the cluster at the worst moment of an outage.
    has_emergencies: bool,
    /// Whether the cluster archives its log as soon as its version allows that.
    has_archive: bool,
    /// Index into [`SITES`]. This field and the next three describe the cluster after the steps so far.
    primary: usize,
    seal: &'static str,
    has_old_nodes: bool,
    /// The seals at the time of the snapshot, once there is one.
    snapshot_seal: Option<&'static str>,
    steps: Vec<Table>,
}

impl ScenarioGenerator {
    /// Returns a generator that adds no faults and no careless commands by itself.
    fn new(features: Features, draw: SeededRng) -> ScenarioGenerator {
        ScenarioGenerator {
            faults: Vec::new(),
            commands: Vec::new(),
            has_emergencies: false,
            has_archive: false,
            primary: 0,
            seal: features.seal,
            has_old_nodes: features.old_release,
            snapshot_seal: None,
            steps: Vec::new(),
            features,
            draw,
        }
    }

    fn add_all_steps(&mut self) {
        self.add_set_up();
        self.add_archive();
        self.add_wait(2000);
        if self.has_old_nodes {
            self.add_outage_or_procedure();
            self.add_rolling_restart();
        } else if !self.features.snapshot || self.draw.one_in(2) {
            self.add_outage_or_procedure();
        }
        if self.features.snapshot {
            self.add_snapshot();
        }
        self.add_outage_or_procedure();
        self.add_archive_check();
        if let Some(loss) = self.features.data_loss {
            self.add_data_loss(loss);
        }
        // After the free operator, the generator cannot know the primary.
        if self.features.data_loss != Some(DataLoss::FreeOperator) {
            self.add_outage();
            self.add_scheduled_snapshots(1);
            self.add_archive_check();
            self.add_restore_and_undo();
        }
    }

    fn add_archive(&mut self) {
        if self.has_archive {
            self.add_step("archive-log", &[]);
            self.add_archive_check();
        }
    }

    fn add_archive_check(&mut self) {
        if self.has_archive {
            self.add_step("expect-restore-points", &[WITHIN]);
        }
    }

    fn add_outage_or_procedure(&mut self) {
        if self.draw.chance_percent(40) { self.add_procedure() } else { self.add_outage() }
    }

    /// Follows the advice of all nodes, and requires that the cluster serves.
    fn add_return_to_service(&mut self) {
        for who in self.all_nodes() {
            self.add_advice(who);
        }
        self.add_step("progress", &[("who", "all"), WITHIN]);
        if self.is_replicated() {
            self.add_step("expect-in-step", &[WITHIN]);
        }
    }

    /// The free operator connects its sites itself.
    fn is_replicated(&self) -> bool {
        self.features.has_second_site() && self.features.data_loss != Some(DataLoss::FreeOperator)
    }

    /// Returns a value of `who` for each site.
    fn all_nodes(&self) -> Vec<&'static str> {
        if self.features.has_second_site() { vec!["all@main", "all@dr"] } else { vec!["all"] }
    }

    /// Returns the number of nodes at the primary.
    fn node_count(&self) -> u64 {
        self.features.sites[self.primary]
    }

    fn node_names(&self, site: usize) -> Vec<String> {
        let before: u64 = self.features.sites[..site].iter().sum();
        (1..=self.features.sites[site]).map(|number| format!("n{}", before + number)).collect()
    }

    fn draw_node(&self, site: usize) -> String {
        self.draw.choose(&self.node_names(site))
    }

    fn add_advice(&mut self, who: &str) {
        self.add_step("follow-advice", &[("who", who), WITHIN]);
    }

    fn add_wait(&mut self, most_ms: u64) {
        let span = format!("0ms..{}ms", 1 + self.draw.number_below(most_ms));
        self.add_step("wait", &[("for", &span)]);
    }

    fn add_step(&mut self, kind: &str, keys: &[(&str, &str)]) {
        self.steps.push(build_step(kind, keys));
    }

    /// Adds a key to the last step.
    fn set_key(&mut self, key: &str, value: Value) {
        self.steps.last_mut().expect("a step was added").insert(key.into(), value);
    }
}

fn toml_integer(value: u64) -> Value {
    Value::Integer(i64::try_from(value).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::parse;

    #[test]
    fn drawn_scenarios_are_valid_and_have_every_feature() {
        let texts: Vec<String> = (1..=400).map(draw_scenario).collect();
        for text in &texts {
            if let Err(error) = parse("swarm.toml", text) {
                panic!("{error}\n{text}");
            }
        }
        assert_eq!(draw_scenario(7), texts[6]);
        let all = texts.concat();
        let steps = "kms-up wipe replace-shares readdress heal-audit restore-snapshot services-up upgrade promote rebuild \
                     start-copy rehearse recover schedule-uploads configure operate-freely clock-back start-load \
                     try-rot try-recover recover-behind clean-up-dead archive-log finish-recovery";
        for kind in steps.split(' ') {
            assert!(all.contains(&format!("do = \"{kind}\"")), "{kind} is never drawn");
        }
        assert!(all.contains("namespaces = true") && all.contains("namespace-neighbours"));
        for (command, _) in COMMANDS {
            assert!(all.contains(&format!("command = \"{command}\"")), "{command} is never drawn");
        }
    }
}
