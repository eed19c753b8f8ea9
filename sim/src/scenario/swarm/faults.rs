//! Outages: some faults and careless commands, a look at the nodes' health, and the repair.

use toml::Value;

use super::{SITES, ScenarioGenerator, toml_integer};
use crate::scenario::steps::OperatorCommand;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Crash,
    Stop,
    PowerCut,
    Restart,
    Readdress,
    Upgrade,
    Wipe,
    OldDisk,
    Rot,
    Pause,
    Isolate,
    Cut,
    Reset,
    BlockPort,
    CutSites,
    Degrade,
    SlowDisk,
    StuckDisk,
    FullDisk,
    NearlyFullDisk,
    FailingDisk,
    FullAudit,
    DeafCollector,
    Kms,
    Services,
    RevokeLeases,
    RotateRoot,
    LostAnswers,
    ClockJump,
}

pub(super) const FAULTS: &[Fault] = &[
    Fault::Crash,
    Fault::Stop,
    Fault::PowerCut,
    Fault::Restart,
    Fault::Readdress,
    Fault::Upgrade,
    Fault::Wipe,
    Fault::OldDisk,
    Fault::Rot,
    Fault::Pause,
    Fault::Isolate,
    Fault::Cut,
    Fault::Reset,
    Fault::BlockPort,
    Fault::CutSites,
    Fault::Degrade,
    Fault::SlowDisk,
    Fault::StuckDisk,
    Fault::FullDisk,
    Fault::NearlyFullDisk,
    Fault::FailingDisk,
    Fault::FullAudit,
    Fault::DeafCollector,
    Fault::Kms,
    Fault::Services,
    Fault::RevokeLeases,
    Fault::RotateRoot,
    Fault::LostAnswers,
    Fault::ClockJump,
];

/// The faults of an outage so far.
#[derive(Default)]
struct Outage {
    faults: Vec<Fault>,
    /// Whether a node has lost data, or may have lost its vote. The fault atlas allows no further loss then.
    has_lost_voter: bool,
    /// The name of the node that has lost data.
    damaged: Option<String>,
    /// Whether the operator is going to promote the secondary, which must work for that.
    spares_secondary: bool,
    /// Steps that correct clocks, each with its nodes.
    clock_repairs: Vec<(&'static str, String)>,
}

impl Outage {
    fn has_any(&self, faults: &[Fault]) -> bool {
        self.faults.iter().any(|fault| faults.contains(fault))
    }
}

const DAMAGE: &[Fault] = &[Fault::Wipe, Fault::OldDisk, Fault::Rot];

/// After these steps alone, the driver knows whether a majority runs and is connected.
const PLAIN_STEPS: [&str; 7] = ["choose", "wait", "isolate", "cut", "crash", "stop", "power-cut"];

const CLOCK_JUMP: &str = "10m";

impl ScenarioGenerator {
    pub(super) fn add_outage(&mut self) {
        self.add_outage_with(|_| {});
    }

    /// `add_act` adds the operator's reaction to each fault.
    pub(super) fn add_outage_with(&mut self, add_act: fn(&mut ScenarioGenerator)) {
        let outage = self.add_faults(Outage::default(), add_act);
        self.add_repairs(&outage);
        if self.is_replicated() && outage.has_any(&[Fault::Readdress]) {
            // A secondary needs `update-primary` if all addresses of its primary have changed.
            for who in self.all_nodes() {
                self.add_advice(who);
            }
            self.add_step("follow", &[("site", SITES[1 - self.primary])]);
        }
        self.add_return_to_service();
    }

    /// Adds an outage of the primary. The machines are repaired after `add_failover`.
    pub(super) fn add_disaster(&mut self, add_failover: fn(&mut ScenarioGenerator)) {
        let outage = self.add_faults(Outage { spares_secondary: true, ..Outage::default() }, |_| {});
        add_failover(self);
        self.add_repairs(&outage);
    }

    fn add_faults(&mut self, mut outage: Outage, add_act: fn(&mut ScenarioGenerator)) -> Outage {
        let first_step = self.steps.len();
        self.add_step("choose", &[("who", "leader"), ("as", "head")]);
        for _ in 0..=self.draw.number_below(3) {
            let mut faults = self.faults.clone();
            faults.retain(|fault| self.is_possible(*fault, &outage));
            let fault = if faults.is_empty() { Fault::Crash } else { self.draw.choose(&faults) };
            self.add_fault(fault, &mut outage);
            outage.faults.push(fault);
            self.add_wait(3000);
            add_act(self);
            for _ in 0..self.draw.number_below(3) {
                self.add_command(&mut outage);
            }
        }
        let is_plain = self.steps[first_step..]
            .iter()
            .all(|step| PLAIN_STEPS.iter().any(|kind| step["do"].as_str() == Some(kind)));
        if is_plain && outage.has_any(&[Fault::Isolate, Fault::Cut]) {
            self.add_step("expect-promises", &[]);
        }
        self.add_step("expect-true-health", &[("who", "all")]);
        if self.has_emergencies && self.draw.one_in(2) {
            self.add_step("try-command", &[("who", "head"), ("command", "seal")]);
            self.add_wait(2000);
        }
        outage
    }

    fn is_possible(&self, fault: Fault, outage: &Outage) -> bool {
        let features = &self.features;
        let can_lose_node = self.node_count() >= 3 && !outage.has_lost_voter;
        match fault {
            Fault::Kms => self.seal != "shares" && !outage.spares_secondary,
            Fault::Services => features.leases,
            // The database would keep a password that the cluster has lost.
            Fault::RotateRoot if features.data_loss.is_some() => false,
            // These steps need a cluster that serves.
            Fault::RevokeLeases | Fault::RotateRoot => features.leases && outage.faults.is_empty(),
            Fault::OldDisk => can_lose_node && outage.faults.is_empty(),
            Fault::Wipe | Fault::Rot => can_lose_node,
            Fault::FullAudit => features.audit.iter().any(|kind| kind.ends_with("file")),
            Fault::DeafCollector => features.audit.contains(&"socket"),
            Fault::Isolate | Fault::Cut | Fault::Reset | Fault::BlockPort | Fault::Degrade => self.node_count() > 1,
            Fault::CutSites => features.has_second_site(),
            // A former primary with new addresses never learns of its successor. The free operator has its own routes.
            Fault::Readdress if outage.spares_secondary || features.has_second_site() && !self.is_replicated() => false,
            Fault::Readdress => !outage.has_any(&[Fault::Readdress]),
            Fault::Upgrade => self.has_old_nodes,
            // The models of leases, objects and the secondary's lag allow only small errors of the clocks.
            Fault::ClockJump => !(features.objects || features.leases || features.has_second_site()),
            _ => true,
        }
    }

    fn add_fault(&mut self, fault: Fault, outage: &mut Outage) {
        let draw = self.draw.clone();
        let name = self.add_victims(DAMAGE.contains(&fault) || matches!(fault, Fault::Cut | Fault::Reset), outage);
        let who = ("who", name.as_str());
        match fault {
            Fault::Crash => self.add_step("crash", &[who]),
            Fault::Stop => self.add_step("stop", &[who]),
            Fault::PowerCut => self.add_step("power-cut", &[who]),
            Fault::Restart => self.add_restart(&name, None),
            Fault::Readdress => {
                self.add_restart(&name, Some("readdress"));
                // An empty node knows only its `retry_join` targets, and reads the new ones at its start.
                if let Some(empty) = outage.damaged.as_ref().filter(|_| outage.has_any(&[Fault::Wipe])) {
                    self.add_restart(empty, None);
                }
            }
            Fault::Rot => {
                self.add_step("crash", &[who]);
                self.add_step("try-rot", &[who, ("path", draw.choose(&["/log/", "/data/", "/data/", "/journal/"]))]);
                self.add_step("start", &[who]);
                self.set_key("sealed", true.into());
            }
            Fault::Upgrade => self.add_restart(&name, Some("upgrade")),
            Fault::Wipe => self.add_restart(&name, Some("wipe")),
            Fault::OldDisk => {
                self.add_step("crash", &[who]);
                self.add_step("image", &[who, ("as", "disk")]);
                self.add_advice("all");
                self.add_step("crash", &[who]);
                self.add_step("restore-image", &[("image", "disk")]);
                self.add_step("start", &[who]);
                self.set_key("sealed", true.into());
            }
            Fault::Pause => self.add_step("pause", &[who, ("for", draw.choose(&["200ms..1s", "1s..4s", "5s..12s"]))]),
            Fault::Isolate => self.add_step("isolate", &[who]),
            Fault::Cut => self.add_step("cut", &[("from", &name), ("to", &format!("other:{name}"))]),
            Fault::Reset => {
                let to = format!("{}:{name}", draw.choose(&["other", "others"]));
                self.add_step(draw.choose(&["reset", "reject"]), &[("from", &name), ("to", &to)]);
            }
            Fault::BlockPort => {
                self.add_step("block-port", &[who]);
                // `true-health` judges only faults that last.
                self.add_step("wait", &[("for", draw.choose(&["0ms..3s", "12s..15s"]))]);
            }
            Fault::CutSites => self.add_step("cut-sites", &[]),
            Fault::Degrade => {
                self.add_step("degrade", &[who, ("latency_max", draw.choose(&["20ms", "100ms", "400ms"]))]);
                self.set_key("loss_percent", Value::Float(draw.choose(&[0.0, 0.5, 3.0])));
            }
            Fault::SlowDisk => {
                self.add_step("slow-disk", &[who, ("sync", draw.choose(&["10ms..50ms", "50ms..300ms"]))])
            }
            Fault::StuckDisk => self.add_step("stuck-disk", &[who]),
            Fault::FullDisk => self.add_step("full-disk", &[who]),
            Fault::NearlyFullDisk => self.add_step("nearly-full-disk", &[who]),
            Fault::FailingDisk => {
                self.add_step("failing-disk", &[who, ("calls", draw.choose(&["sync", "write", "read"]))])
            }
            Fault::FullAudit => self.add_step("full-audit-disk", &[who]),
            Fault::DeafCollector => self.add_step("deaf-collector", &[who]),
            Fault::Kms => {
                let modes = ["kms-down", "kms-slow", "kms-throttles", "kms-flaps", "kms-refuses", "kms-key-disabled"];
                self.add_step(draw.choose(&modes), &[]);
                if self.seal == "both" && draw.one_in(2) {
                    self.set_key("number", toml_integer(1 + draw.number_below(2)));
                }
            }
            Fault::Services => self.add_step(draw.choose(&["services-shaky", "services-down"]), &[]),
            Fault::RevokeLeases => self.add_step("revoke-leases", &[]),
            Fault::RotateRoot => self.add_step("rotate-root", &[]),
            Fault::LostAnswers => self.add_step("lose-answers", &[("for", "500ms..2s")]),
            Fault::ClockJump => {
                let (jump, repair) = draw.choose(&[("clock-ahead", "clock-back"), ("clock-back", "clock-ahead")]);
                self.add_step(jump, &[who, ("by", self.clock_jump())]);
                outage.clock_repairs.push((repair, name.clone()));
            }
        }
        if DAMAGE.contains(&fault) {
            (outage.has_lost_voter, outage.damaged) = (true, Some(name));
        }
    }

    /// The jump may hit a majority, so a token's expiry may be wrong by its size. After a large one, no expiry could be judged.
    fn clock_jump(&self) -> &'static str {
        if self.features.access { "2s" } else { CLOCK_JUMP }
    }

    /// Draws the nodes of a fault, and returns their name. `is_single` asks for one node of the primary.
    fn add_victims(&mut self, is_single: bool, outage: &Outage) -> String {
        let who = match self.draw.number_below(if is_single { 2 } else { 6 }) {
            0 => "head".to_string(),
            1 => self.draw_node(self.primary),
            2 if self.features.has_second_site() && !outage.spares_secondary => self.draw_node(1 - self.primary),
            // The leader keeps one standby, but no quorum.
            3 if self.node_count() > 3 => {
                self.add_step("choose", &[("who", "other:head"), ("as", "standby")]);
                "others:head,standby".to_string()
            }
            2 | 3 if self.node_count() > 1 => "quorum".to_string(),
            4 if self.node_count() > 1 => "others:head".to_string(),
            _ => self.draw.choose(&["all", "head"]).to_string(),
        };
        let name = format!("v{}", self.steps.len());
        self.add_step("choose", &[("who", &who), ("as", &name)]);
        name
    }

    /// Restarts nodes without entering shares. The step `change` runs while they are down.
    pub(super) fn add_restart(&mut self, who: &str, change: Option<&str>) {
        self.add_step("crash", &[("who", who)]);
        if let Some(change) = change {
            self.add_step(change, &[("who", who)]);
        }
        self.add_step("start", &[("who", who)]);
        self.set_key("sealed", true.into());
    }

    /// Adds a command on any node of any site, sometimes twice.
    fn add_command(&mut self, outage: &mut Outage) {
        if self.commands.is_empty() {
            return;
        }
        let (name, command) = self.draw.choose(&self.commands);
        match command {
            // On an empty node without stanzas, `init` is no mistake that the node could notice.
            OperatorCommand::Init if outage.has_any(DAMAGE) && !self.features.self_init => return,
            OperatorCommand::RemovePeer | OperatorCommand::DemoteVoter if outage.has_any(DAMAGE) => return,
            OperatorCommand::RemovePeer | OperatorCommand::DemoteVoter => outage.has_lost_voter = true,
            _ => {}
        }
        let is_elsewhere = self.features.has_second_site()
            && !outage.spares_secondary
            && (command == OperatorCommand::DeletedOperationToken || self.draw.one_in(4));
        let node = self.draw_node(if is_elsewhere { 1 - self.primary } else { self.primary });
        for _ in 0..self.draw.choose(&[1, 1, 2]) {
            self.add_step("try-command", &[("who", &node), ("command", name)]);
        }
    }

    /// Repairs the machines and services. The nodes must say what else they need.
    fn add_repairs(&mut self, outage: &Outage) {
        self.add_step("heal-links", &[]);
        for who in self.all_nodes() {
            self.add_step("heal-disk", &[("who", who)]);
            if !self.features.audit.is_empty() {
                self.add_step("heal-audit", &[("who", who)]);
            }
        }
        for (fault, repair) in [(Fault::Kms, "kms-up"), (Fault::Services, "services-up")] {
            if outage.has_any(&[fault]) {
                self.add_step(repair, &[]);
            }
        }
        for (repair, who) in &outage.clock_repairs {
            self.add_step(repair, &[("who", who.as_str()), ("by", self.clock_jump())]);
        }
    }
}
