//! The scenarios `lag+LAG+PROCEDURE+SETTING`: each procedure of the operator, while some nodes lag, with each setting that
//! changes the way of a request. The swarm multiplies small chances, so it would seldom draw a given combination.

use toml::{Table, Value};

use super::features::{DataLoss, Features};
use super::{ScenarioGenerator, WITHIN};
use crate::base::rng::SeededRng;
use crate::scenario::write::format_scenario;

pub const PREFIX: &str = "lag+";

/// The kind of the step that begins a lag, with its key and value.
type LagStep = (&'static str, &'static str, &'static str);

/// The name of each lag, the nodes that lag, and its step.
const LAGS: [(&str, &str, Option<LagStep>); 7] = [
    ("none", "all", None),
    ("slow-apply-at-one", "other:head", Some(SLOW_APPLY)),
    ("slow-apply-at-all", "others:head", Some(SLOW_APPLY)),
    ("slow-disk-at-one", "other:head", Some(SLOW_DISK)),
    ("slow-disk-at-all", "all", Some(SLOW_DISK)),
    ("slow-link-at-one", "other:head", Some(SLOW_LINK)),
    ("slow-link-at-all", "all", Some(SLOW_LINK)),
];

const SLOW_APPLY: LagStep = ("slow-down", "for", "60ms..250ms");
const SLOW_DISK: LagStep = ("slow-disk", "sync", "10ms..80ms");
const SLOW_LINK: LagStep = ("degrade", "latency_max", "60ms");

/// The name of a procedure, the number of nodes at each site, and its steps.
type Procedure = (&'static str, [u64; 2], fn(&mut ScenarioGenerator));

const THREE: [u64; 2] = [3, 0];

const PROCEDURES: [Procedure; 28] = [
    ("crash", THREE, |swarm| swarm.add_leader_loss("crash")),
    ("power-cut", THREE, |swarm| swarm.add_leader_loss("power-cut")),
    ("stop", THREE, |swarm| swarm.add_leader_loss("stop")),
    ("isolate", THREE, |swarm| swarm.add_leader_loss("isolate")),
    ("block-port", THREE, |swarm| swarm.add_leader_loss("block-port")),
    ("pause", THREE, |swarm| swarm.add_step("pause", &[("who", "leader"), ("for", "1s..3s")])),
    ("step-down", THREE, |swarm| swarm.add_step("step-down", &[])),
    ("seal", THREE, |swarm| swarm.add_step("try-command", &[("who", "leader"), ("command", "seal")])),
    ("remove-peer", THREE, |swarm| swarm.add_step("try-command", &[("who", "leader"), ("command", "remove-peer")])),
    ("shrink-while-down", THREE, ScenarioGenerator::add_shrinking_while_down),
    ("rolled-back-disk", THREE, ScenarioGenerator::add_rolled_back_disk),
    ("rolling-restart", THREE, ScenarioGenerator::add_rolling_restart),
    (UPGRADE, THREE, ScenarioGenerator::add_rolling_restart),
    ("generate-root", THREE, |swarm| swarm.add_step("generate-root", &[])),
    ("rekey", THREE, ScenarioGenerator::add_rekey),
    ("seal-migration", THREE, ScenarioGenerator::add_seal_migration),
    ("quorum-recovery", THREE, ScenarioGenerator::add_quorum_recovery),
    ("needless-recovery", THREE, ScenarioGenerator::add_needless_recovery),
    ("recovery-behind", THREE, |swarm| swarm.add_data_loss(DataLoss::Recovery)),
    ("loaded-snapshot", THREE, |swarm| {
        ["delete-by-mistake", "begin-recovery", "step-down", "finish-recovery"]
            .into_iter()
            .for_each(|kind| swarm.add_step(kind, &[]));
    }),
    ("copy", THREE, |swarm| swarm.after_snapshot(ScenarioGenerator::add_copy)),
    ("rehearsal", THREE, |swarm| swarm.after_snapshot(ScenarioGenerator::add_rehearsal)),
    ("restore", THREE, |swarm| swarm.after_snapshot(|swarm| swarm.add_data_loss(DataLoss::Restore))),
    ("restore-after-rekey", THREE, |swarm| swarm.after_snapshot(ScenarioGenerator::add_restore_after_rekey)),
    ("rebuild", THREE, |swarm| swarm.after_snapshot(|swarm| swarm.add_data_loss(DataLoss::Rebuild))),
    ("planned-switch", [3, 1], ScenarioGenerator::add_planned_switch),
    ("failover", [3, 1], |swarm| swarm.add_data_loss(DataLoss::Failover)),
    // The directory belongs to one node.
    ("archive", [1, 0], ScenarioGenerator::add_local_archive),
];

const UPGRADE: &str = "upgrade";

/// The name of each setting, and its keys in the scenario. A `step` comes before the lag.
const SETTINGS: [(&str, &str); 6] = [
    ("plain", ""),
    (
        "quota",
        r#"step = [{ do = "call", who = "leader", request = "POST sys/quotas/rate-limit/load", body = { path = "secret/", rate = 1000000 }, status = [204] }]"#,
    ),
    ("audit", r#"audit = ["synced-file"]"#),
    (
        "namespaces",
        r#"objects = { clients = 1, kinds = ["secret", "policy"], namespaces = true, pause_max = "400ms" }"#,
    ),
    ("wrapping", r#"access = { clients = 2, pause_max = "200ms", acts = { wrap = 30, unwrap = 70 } }"#),
    (
        "limited-uses",
        r#"access = { clients = 2, pause_max = "200ms", uses = "1..6", acts = { use = 70, create = 30 } }"#,
    ),
];

/// Returns the names of all combinations.
pub fn names() -> Vec<String> {
    let mut names = Vec::new();
    for ((lag, who, step), (procedure, sites, _)) in
        LAGS.iter().flat_map(|lag| PROCEDURES.iter().map(move |one| (lag, one)))
    {
        let needs_peers = *who != "all" || *step == Some(SLOW_LINK);
        if sites[0] > 1 || !needs_peers {
            names.extend(SETTINGS.map(|(setting, _)| format!("{PREFIX}{lag}+{procedure}+{setting}")));
        }
    }
    names
}

/// Returns the text of the scenario with this name. The seed draws the details of its procedure.
pub fn generate(name: &str, seed: u64) -> Option<String> {
    let parts: Vec<&str> = name.strip_prefix(PREFIX)?.split('+').collect();
    let [lag, procedure, setting] = parts[..] else { return None };
    let (_, who, lag_step) = LAGS.into_iter().find(|(name, ..)| *name == lag)?;
    let (_, sites, add_procedure) = PROCEDURES.into_iter().find(|(name, ..)| *name == procedure)?;
    let mut keys: Table = SETTINGS.into_iter().find(|(name, _)| *name == setting)?.1.parse().ok()?;
    let features = Features { sites, seal: "shares", old_release: procedure == UPGRADE, ..Features::default() };
    let mut scenario = features.to_table(&SeededRng::new(seed, "lag loads"));
    let mut swarm = ScenarioGenerator::new(features, SeededRng::new(seed, name));
    let first_steps = keys.remove("step").and_then(|steps| steps.try_into::<Vec<Table>>().ok());
    swarm.steps = first_steps.unwrap_or_default();
    swarm.add_set_up();
    if let Some((kind, key, value)) = lag_step {
        swarm.add_step("choose", &[("who", "leader"), ("as", "head")]);
        swarm.add_step(kind, &[("who", who), (key, value)]);
        if lag_step == Some(SLOW_APPLY) {
            swarm.set_key("point", "apply".into());
        }
    }
    swarm.add_step("wait", &[("for", "500ms..1s")]);
    add_procedure(&mut swarm);
    // The procedures that lose data end with these steps themselves.
    if swarm.steps.last().is_none_or(|step| !matches!(step["do"].as_str(), Some("progress" | "expect-in-step"))) {
        swarm.add_return_to_service();
    }
    if procedure == "rolled-back-disk" {
        // A node that needs a snapshot is overwritten without a comparison.
        scenario.insert("log_kept".into(), Value::Integer(4 << 20));
    }
    let load = if procedure == "archive" {
        "clients = 1\npause_max = \"1s\""
    } else {
        "clients = 3\nread_percent = 60\npause_max = \"150ms\""
    };
    scenario.extend(keys);
    scenario.insert("load".into(), Value::Table(load.parse().ok()?));
    scenario.insert("latency_max".into(), "4ms".into());
    scenario.insert("stalls".into(), false.into());
    scenario.insert("name".into(), name.into());
    scenario.insert(
        "about".into(),
        format!("The procedure {procedure} with the lag {lag} and the setting {setting}").into(),
    );
    scenario.insert("step".into(), Value::Array(swarm.steps.into_iter().map(Value::Table).collect()));
    Some(format_scenario(&scenario))
}

impl ScenarioGenerator {
    fn add_leader_loss(&mut self, fault: &str) {
        self.add_step(fault, &[("who", "leader")]);
        self.add_step("wait", &[("for", "2s..3s")]);
        if ["isolate", "block-port"].contains(&fault) {
            self.add_step("heal-links", &[]);
        }
    }

    fn after_snapshot(&mut self, add_procedure: fn(&mut ScenarioGenerator)) {
        self.add_step("save-snapshot", &[("who", "any"), ("as", "saved")]);
        self.snapshot_seal = Some(self.seal);
        self.add_wait(1000);
        add_procedure(self);
    }

    /// No change of the voters may cost the quorum while one of them is down.
    fn add_shrinking_while_down(&mut self) {
        let down = self.draw_node(0);
        self.add_step("crash", &[("who", &down)]);
        self.add_step("wait", &[("for", "2s..3s")]);
        self.add_step("progress", &[("who", "leader"), WITHIN]);
        for node in self.node_names(0).into_iter().filter(|node| *node != down) {
            for request in ["POST sys/storage/raft/remove-peer", "POST sys/storage/raft/demote"] {
                self.add_step("call", &[("who", "leader"), ("request", request)]);
                self.set_key("body", Table::from_iter([("server_id".into(), node.as_str().into())]).into());
                self.set_key("status", vec![400].into());
            }
        }
    }

    /// The present shares must unseal each node after the restore of a snapshot with older ones.
    fn add_restore_after_rekey(&mut self) {
        self.add_rekey();
        self.add_return_to_service();
        self.add_data_loss(DataLoss::Restore);
        self.add_rolling_restart();
    }

    /// A voter returns with an old disk while all nodes that have its later writes are down. The old leader then returns.
    fn add_rolled_back_disk(&mut self) {
        self.add_step("choose", &[("who", "leader"), ("as", "keeper")]);
        self.add_step("choose", &[("who", "other:keeper"), ("as", "old")]);
        self.add_step("crash", &[("who", "others:keeper")]);
        self.add_step("image", &[("who", "old"), ("as", "disk")]);
        self.add_step("start", &[("who", "old")]);
        self.add_step("progress", &[("who", "keeper"), WITHIN]);
        self.add_step("wait", &[("for", "300ms..1500ms")]);
        self.add_step("crash", &[("who", "keeper")]);
        self.add_step("crash", &[("who", "old")]);
        self.add_step("roll-back", &[("image", "disk"), ("who", "keeper")]);
        self.add_step("start", &[("who", "others:keeper")]);
        self.add_step("progress", &[("who", "old"), WITHIN]);
        // After a restart in the new term, nothing in the node's hello shows that its disk is old.
        self.add_step("crash", &[("who", "old")]);
        self.add_step("start", &[("who", "old")]);
        self.add_step("progress", &[("who", "old"), WITHIN]);
        self.add_step("wait", &[("for", "2s..3s")]);
        self.add_restart("keeper", None);
        self.add_step("wait", &[("for", "2s")]);
    }

    /// The archive's retention runs with each snapshot, every 30 seconds.
    fn add_local_archive(&mut self) {
        self.add_step("archive-log-locally", &[]);
        for _ in 0..3 {
            self.add_step("wait", &[("for", "45s")]);
            self.add_step("expect-restore-points", &[WITHIN]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::parse;

    #[test]
    fn each_combination_is_a_valid_scenario() {
        let names = names();
        assert_eq!(names.len(), (LAGS.len() * (PROCEDURES.len() - 1) + 2) * SETTINGS.len());
        for name in &names {
            let text = generate(name, 1).unwrap();
            assert_eq!(&parse(name, &text).unwrap_or_else(|error| panic!("{error}\n{text}")).name, name);
        }
        assert_eq!(generate("lag+none+crash", 1), None);
    }
}
