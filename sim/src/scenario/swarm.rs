//! Draws whole scenarios from a seed: the cluster, the load and a mix of faults. Each run leaves out most kinds of
//! faults, because a fault that is always present hides the effects of others (Groce et al. 2012, swarm testing).

use toml::{Table, Value};

use crate::base::rng::SeededRng;
use crate::scenario::write::{build_step, format_scenario};

/// Name of the scenario that is drawn from the seed and has no file.
pub const SWARM: &str = "swarm";

/// Returns the text of the scenario that `seed` draws.
pub fn draw_scenario(seed: u64) -> String {
    let mut swarm = ScenarioGenerator {
        draw: SeededRng::new(seed, SWARM),
        nodes: 3,
        kms: false,
        leases: false,
        audit: Vec::new(),
        steps: Vec::new(),
        names: 0,
        wiped: false,
    };
    let scenario = swarm.build_scenario(seed);
    format_scenario(&scenario)
}

struct ScenarioGenerator {
    draw: SeededRng,
    nodes: u64,
    kms: bool,
    leases: bool,
    audit: Vec<&'static str>,
    steps: Vec<Value>,
    names: usize,
    wiped: bool,
}

/// A fault that a run may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Crash,
    PowerCut,
    SealedRestart,
    Pause,
    Isolate,
    Cut,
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
    StepDown,
    Readdress,
    Wipe,
    Shares,
    Seal,
}

const FAULTS: &[Fault] = &[
    Fault::Crash,
    Fault::PowerCut,
    Fault::SealedRestart,
    Fault::Pause,
    Fault::Isolate,
    Fault::Cut,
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
    Fault::StepDown,
    Fault::Readdress,
    Fault::Wipe,
    Fault::Shares,
    Fault::Seal,
];

/// Faults of an episode that must be repaired.
#[derive(Default)]
struct PendingRepairs {
    /// All nodes with a fault.
    victims: Vec<String>,
    /// Nodes whose process is down or must be restarted.
    restart: Vec<String>,
    running: Vec<String>,
}

impl ScenarioGenerator {
    fn build_scenario(&mut self, seed: u64) -> Table {
        let draw = self.draw.clone();
        self.nodes = [3, 3, 3, 3, 5, 5, 5, 4, 2, 1][draw.index(10)];
        self.kms = draw.one_in(5);
        self.leases = draw.one_in(5);
        self.audit = [vec![], vec![], vec![], vec!["file"], vec!["socket"], vec!["synced-file", "socket"]]
            [draw.index(6)]
        .clone();
        let mut scenario = Table::new();
        let mut put = |key: &str, value: Value| drop(scenario.insert(key.to_string(), value));
        put("name", SWARM.into());
        put("about", format!("Cluster, load and faults drawn from seed {seed}").into());
        put("nodes", toml_integer(self.nodes));
        put("limit", "30m".into());
        put("latency_max", format!("{}ms", [1, 4, 4, 10, 40][draw.index(5)]).into());
        if draw.chance_percent(60) {
            put("log_kept", toml_integer(4096 << draw.number_below(5)));
        }
        if self.kms {
            put("kms", ["first", "first", "both"][draw.index(3)].into());
        }
        if !self.audit.is_empty() {
            put("audit", Value::Array(self.audit.iter().map(|kind| Value::from(*kind)).collect()));
        }
        put("load", self.draw_kv_load());
        if draw.chance_percent(40) {
            put("access", self.draw_access_load());
        }
        if self.leases {
            put("leases", self.draw_lease_load());
        }
        let enabled: Vec<Fault> =
            FAULTS.iter().copied().filter(|fault| self.is_possible(*fault) && draw.chance_percent(40)).collect();
        let enabled = if enabled.is_empty() { vec![Fault::Crash] } else { enabled };
        for _ in 0..=draw.number_below(4) {
            self.add_faults_and_repairs(&enabled);
        }
        // Leases cannot be revoked if the cluster loses its data.
        if !self.leases && draw.one_in(5) {
            self.add_snapshot_restore();
        }
        if draw.chance_percent(40) {
            let objects = Table::from_iter([("clients".to_string(), toml_integer(1 + draw.number_below(4)))]);
            scenario.insert("objects".into(), objects.into());
        }
        scenario.insert("step".into(), Value::Array(std::mem::take(&mut self.steps)));
        scenario
    }

    fn draw_kv_load(&self) -> Value {
        let draw = &self.draw;
        let mut load = Table::new();
        load.insert("clients".into(), toml_integer(1 + draw.number_below(6)));
        load.insert("keys".into(), toml_integer(1 + draw.number_below(6)));
        load.insert("read_percent".into(), toml_integer(10 + draw.number_below(60)));
        load.insert("cas_percent".into(), toml_integer(draw.number_below(30)));
        load.insert("pause_max".into(), format!("{}ms", 20 + draw.number_below(180)).into());
        load.insert("deadline".into(), format!("{}ms", [300, 2000, 6000, 6000][draw.index(4)]).into());
        load.into()
    }

    fn draw_access_load(&self) -> Value {
        let draw = &self.draw;
        let acts: &[&[(&str, u64)]] = &[
            &[("use", 80), ("create", 10), ("revoke", 2), ("set-policy", 8)],
            &[("use", 70), ("create", 15), ("renew", 10), ("revoke", 5)],
            &[("wrap", 30), ("unwrap", 70)],
            &[("enable", 15), ("disable", 8), ("store", 37), ("load", 40)],
        ];
        let weights = acts[draw.index(acts.len())].iter().map(|(act, weight)| (act.to_string(), toml_integer(*weight)));
        let mut access = Table::new();
        access.insert("clients".into(), toml_integer(1 + draw.number_below(5)));
        access.insert("policies".into(), toml_integer(1 + draw.number_below(4)));
        access.insert("mounts".into(), toml_integer(1 + draw.number_below(2)));
        access.insert("uses".into(), ["0", "0", "1..6"][draw.index(3)].into());
        access.insert("ttl".into(), ["60s", "5s..20s", "1s..4s"][draw.index(3)].into());
        access.insert("pause_max".into(), format!("{}ms", 20 + draw.number_below(100)).into());
        access.insert("acts".into(), Value::Table(weights.collect()));
        access.into()
    }

    fn draw_lease_load(&self) -> Value {
        let draw = &self.draw;
        let mut leases = Table::new();
        leases.insert("clients".into(), toml_integer(1 + draw.number_below(4)));
        leases.insert("ttl".into(), ["10s..40s", "5s..10s", "10m"][draw.index(3)].into());
        leases.insert("pause_max".into(), format!("{}ms", 100 + draw.number_below(900)).into());
        leases.insert("renew_percent".into(), toml_integer(draw.number_below(40)));
        leases.insert("revoke_percent".into(), toml_integer(draw.number_below(20)));
        leases.into()
    }

    fn is_possible(&self, fault: Fault) -> bool {
        match fault {
            Fault::Kms => self.kms,
            // The other nodes replace the shares while one is dead.
            Fault::Shares if self.nodes < 3 => false,
            // A cluster with auto-unseal needs no shares for a restart.
            Fault::Shares | Fault::Seal | Fault::SealedRestart => !self.kms,
            Fault::Services | Fault::RevokeLeases | Fault::RotateRoot => self.leases,
            // A power cut loses unsynced data, which includes the entries of such an audit log.
            Fault::PowerCut | Fault::Wipe if self.audit.contains(&"file") => false,
            Fault::FullAudit => self.audit.iter().any(|kind| kind.ends_with("file")),
            Fault::DeafCollector => self.audit.contains(&"socket"),
            // Synced data may be lost on less than half of the nodes.
            Fault::Wipe => self.nodes >= 3,
            Fault::Isolate | Fault::Cut | Fault::Degrade | Fault::StepDown => self.nodes > 1,
            _ => true,
        }
    }

    /// Adds some faults to a healthy cluster, then repairs everything and requires that the cluster serves.
    fn add_faults_and_repairs(&mut self, enabled: &[Fault]) {
        self.add_wait(2000);
        let mut broken = PendingRepairs::default();
        for number in 0..=self.draw.number_below(4) {
            let fault = enabled[self.draw.index(enabled.len())];
            self.add_fault(fault, number == 0, &mut broken);
            self.add_wait(4000);
        }
        self.add_step("heal-links", &[]);
        self.add_step("heal-disk", &[("who", "all")]);
        if !self.audit.is_empty() {
            self.add_step("heal-audit", &[("who", "all")]);
        }
        if self.kms {
            self.add_step("kms-up", &[]);
        }
        if self.leases {
            self.add_step("services-up", &[]);
        }
        for who in broken.running {
            self.add_step("crash", &[("who", &who)]);
        }
        for who in broken.restart {
            self.add_step("start", &[("who", &who)]);
        }
        self.add_step("unseal", &[("who", "all")]);
        self.add_step("progress", &[("who", "all"), ("within", "150s")]);
        if self.wiped {
            // Before the next fault, wait until the new node has replaced the old one as a voter.
            let mut whole = build_step("expect-peers", &[("within", "150s")]);
            whole.insert("count".into(), toml_integer(self.nodes));
            self.steps.push(whole.into());
        }
    }

    fn add_fault(&mut self, fault: Fault, is_first: bool, broken: &mut PendingRepairs) {
        // These steps need a leader, so the cluster must serve.
        match fault {
            Fault::StepDown if is_first => return self.add_step("step-down", &[]),
            Fault::Seal if is_first => {
                self.add_step("seal", &[]);
                self.add_step("expect-sealed", &[("who", "all"), ("within", "10s")]);
                self.add_wait(2000);
                return self.add_step("unseal", &[("who", "all")]);
            }
            Fault::Shares if is_first => self.add_step("make-shares", &[]),
            Fault::RevokeLeases if is_first => return self.add_step("revoke-leases", &[]),
            Fault::RotateRoot if is_first => return self.add_step("rotate-root", &[]),
            Fault::StepDown | Fault::Seal | Fault::Shares | Fault::RevokeLeases | Fault::RotateRoot => return,
            Fault::Kms => return self.add_kms_fault(),
            Fault::Services => return self.add_step(["services-shaky", "services-down"][self.draw.index(2)], &[]),
            Fault::Wipe if self.wiped => return,
            _ => {}
        }
        if broken.victims.len() as u64 >= self.nodes {
            return;
        }
        let who = match is_first {
            true => ["leader", "leader", "any"][self.draw.index(3)].to_string(),
            false if broken.victims.is_empty() => format!("n{}", 1 + self.draw.number_below(self.nodes)),
            false => format!("other:{}", broken.victims.join(",")),
        };
        self.names += 1;
        let name = format!("v{}", self.names);
        let victim: &[(&str, &str)] = &[("who", &who), ("as", &name)];
        let with = |key: &'static str, value: &'static str| [victim, &[(key, value)]].concat();
        broken.victims.push(name.clone());
        match fault {
            Fault::Crash => self.add_step("crash", victim),
            Fault::PowerCut => self.add_step("power-cut", victim),
            Fault::Shares => self.add_step("replace-shares", victim),
            Fault::SealedRestart => {
                self.add_step("crash", victim);
                let mut start = build_step("start", &[("who", &name)]);
                start.insert("sealed".into(), true.into());
                return self.steps.push(start.into());
            }
            Fault::Readdress => {
                self.add_step("crash", victim);
                self.add_step("readdress", &[("who", &name)]);
                self.add_wait(1000);
                return self.add_step("start", &[("who", &name)]);
            }
            Fault::Wipe => {
                self.wiped = true;
                self.add_step("power-cut", victim);
                self.add_step("wipe", &[("who", &name)]);
            }
            Fault::Pause => {
                return self.add_step("pause", &with("for", ["200ms..1s", "1s..4s", "5s..12s"][self.draw.index(3)]));
            }
            Fault::Isolate => return self.add_step("isolate", victim),
            Fault::Cut => {
                self.add_step("choose", victim);
                let other = format!("other:{name}");
                return self.add_step("cut", &[("from", &name), ("to", &other)]);
            }
            Fault::Degrade => {
                let latency = ["20ms", "100ms", "400ms"][self.draw.index(3)];
                let mut degrade = build_step("degrade", &with("latency_max", latency));
                degrade.insert("loss_percent".into(), Value::Float([0.0, 0.5, 3.0][self.draw.index(3)]));
                return self.steps.push(degrade.into());
            }
            Fault::SlowDisk => {
                return self.add_step("slow-disk", &with("sync", ["10ms..50ms", "50ms..300ms"][self.draw.index(2)]));
            }
            Fault::StuckDisk => return self.add_step("stuck-disk", victim),
            Fault::FullDisk => return self.add_step("full-disk", victim),
            Fault::NearlyFullDisk => return self.add_step("nearly-full-disk", victim),
            Fault::FullAudit => return self.add_step("full-audit-disk", victim),
            Fault::DeafCollector => return self.add_step("deaf-collector", victim),
            Fault::FailingDisk => {
                self.add_step("failing-disk", &with("calls", ["sync", "write", "read"][self.draw.index(3)]));
                broken.running.push(name.clone());
            }
            Fault::Kms | Fault::Services | Fault::RevokeLeases | Fault::RotateRoot | Fault::StepDown | Fault::Seal => {}
        }
        broken.restart.push(name);
    }

    /// Adds a temporary fault of one KMS or both.
    fn add_kms_fault(&mut self) {
        let moods = ["kms-down", "kms-slow", "kms-throttles", "kms-flaps", "kms-refuses", "kms-key-disabled"];
        let mut fault = build_step(moods[self.draw.index(moods.len())], &[]);
        if self.draw.chance_percent(30) {
            fault.insert("number".into(), toml_integer(1 + self.draw.number_below(2)));
        }
        self.steps.push(fault.into());
    }

    /// Adds a snapshot and its restore at the end, because no client may write in between.
    fn add_snapshot_restore(&mut self) {
        self.add_step("stop-load", &[]);
        self.add_step("save-snapshot", &[("who", "any"), ("as", "saved")]);
        match self.draw.chance_percent(50) && self.nodes > 2 {
            true => self.add_step(
                "restore-snapshot",
                &[("image", "saved"), ("who", ["leader", "follower"][self.draw.index(2)])],
            ),
            false => self.add_step("restore-snapshot", &[("image", "saved")]),
        }
        self.add_step("progress", &[("who", "all"), ("within", "60s")]);
    }

    fn add_wait(&mut self, most_ms: u64) {
        let span = format!("0ms..{}ms", 1 + self.draw.number_below(most_ms));
        self.add_step("wait", &[("for", &span)]);
    }

    fn add_step(&mut self, kind: &str, keys: &[(&str, &str)]) {
        self.steps.push(build_step(kind, keys).into());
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
    fn drawn_scenarios_are_valid_and_differ() {
        let texts: std::collections::BTreeSet<String> = (1..=300).map(draw_scenario).collect();
        assert_eq!(texts.len(), 300);
        for (seed, text) in texts.iter().enumerate() {
            if let Err(error) = parse("swarm.toml", text) {
                panic!("{seed}: {error}\n{text}");
            }
        }
        assert_eq!(draw_scenario(7), draw_scenario(7));
        let all: String = texts.into_iter().collect();
        for kind in [
            "kms-down",
            "wipe",
            "replace-shares",
            "readdress",
            "full-audit-disk",
            "restore-snapshot",
            "seal",
            "revoke-leases",
        ] {
            assert!(all.contains(&format!("do = \"{kind}\"")), "{kind} is never drawn");
        }
    }
}
