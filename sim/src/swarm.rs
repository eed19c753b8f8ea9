//! Draws whole scenarios from a seed: the cluster, the load and a mix of faults. Each run leaves out most kinds of
//! faults, because a fault that is always present hides the effects of others (Groce et al. 2012, swarm testing).

use toml::{Table, Value};

use crate::rng::Draw;
use crate::scenario::write::{step, write};

/// Name of the scenario that is drawn from the seed and has no file.
pub const SWARM: &str = "swarm";

/// Returns the text of the scenario that `seed` draws.
pub fn draw(seed: u64) -> String {
    let mut swarm = Swarm {
        draw: Draw::new(seed, SWARM),
        nodes: 3,
        kms: false,
        leases: false,
        audit: Vec::new(),
        steps: Vec::new(),
        names: 0,
        wiped: false,
    };
    let scenario = swarm.scenario(seed);
    write(&scenario)
}

struct Swarm {
    draw: Draw,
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
struct Broken {
    /// All nodes with a fault.
    victims: Vec<String>,
    /// Nodes whose process is down or must be restarted.
    restart: Vec<String>,
    running: Vec<String>,
}

impl Swarm {
    fn scenario(&mut self, seed: u64) -> Table {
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
        put("nodes", number(self.nodes));
        put("limit", "30m".into());
        put("latency_max", format!("{}ms", [1, 4, 4, 10, 40][draw.index(5)]).into());
        if draw.percent(60) {
            put("log_kept", number(4096 << draw.below(5)));
        }
        if self.kms {
            put("kms", ["first", "first", "both"][draw.index(3)].into());
        }
        if !self.audit.is_empty() {
            put("audit", Value::Array(self.audit.iter().map(|kind| Value::from(*kind)).collect()));
        }
        put("load", self.load());
        if draw.percent(40) {
            put("access", self.access());
        }
        if self.leases {
            put("leases", self.lending());
        }
        let enabled: Vec<Fault> =
            FAULTS.iter().copied().filter(|fault| self.applies(*fault) && draw.percent(40)).collect();
        let enabled = if enabled.is_empty() { vec![Fault::Crash] } else { enabled };
        for _ in 0..=draw.below(4) {
            self.episode(&enabled);
        }
        // Leases cannot be revoked if the cluster loses its data.
        if !self.leases && draw.one_in(5) {
            self.snapshot();
        }
        if draw.percent(40) {
            let objects = Table::from_iter([("clients".to_string(), number(1 + draw.below(4)))]);
            scenario.insert("objects".into(), objects.into());
        }
        scenario.insert("step".into(), Value::Array(std::mem::take(&mut self.steps)));
        scenario
    }

    fn load(&self) -> Value {
        let draw = &self.draw;
        let mut load = Table::new();
        load.insert("clients".into(), number(1 + draw.below(6)));
        load.insert("keys".into(), number(1 + draw.below(6)));
        load.insert("read_percent".into(), number(10 + draw.below(60)));
        load.insert("cas_percent".into(), number(draw.below(30)));
        load.insert("pause_max".into(), format!("{}ms", 20 + draw.below(180)).into());
        load.insert("deadline".into(), format!("{}ms", [300, 2000, 6000, 6000][draw.index(4)]).into());
        load.into()
    }

    fn access(&self) -> Value {
        let draw = &self.draw;
        let acts: &[&[(&str, u64)]] = &[
            &[("use", 80), ("create", 10), ("revoke", 2), ("set-policy", 8)],
            &[("use", 70), ("create", 15), ("renew", 10), ("revoke", 5)],
            &[("wrap", 30), ("unwrap", 70)],
            &[("enable", 15), ("disable", 8), ("store", 37), ("load", 40)],
        ];
        let weights = acts[draw.index(acts.len())].iter().map(|(act, weight)| (act.to_string(), number(*weight)));
        let mut access = Table::new();
        access.insert("clients".into(), number(1 + draw.below(5)));
        access.insert("policies".into(), number(1 + draw.below(4)));
        access.insert("mounts".into(), number(1 + draw.below(2)));
        access.insert("uses".into(), ["0", "0", "1..6"][draw.index(3)].into());
        access.insert("ttl".into(), ["60s", "5s..20s", "1s..4s"][draw.index(3)].into());
        access.insert("pause_max".into(), format!("{}ms", 20 + draw.below(100)).into());
        access.insert("acts".into(), Value::Table(weights.collect()));
        access.into()
    }

    fn lending(&self) -> Value {
        let draw = &self.draw;
        let mut leases = Table::new();
        leases.insert("clients".into(), number(1 + draw.below(4)));
        leases.insert("ttl".into(), ["10s..40s", "5s..10s", "10m"][draw.index(3)].into());
        leases.insert("pause_max".into(), format!("{}ms", 100 + draw.below(900)).into());
        leases.insert("renew_percent".into(), number(draw.below(40)));
        leases.insert("revoke_percent".into(), number(draw.below(20)));
        leases.into()
    }

    fn applies(&self, fault: Fault) -> bool {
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
    fn episode(&mut self, enabled: &[Fault]) {
        self.wait(2000);
        let mut broken = Broken::default();
        for number in 0..=self.draw.below(4) {
            let fault = enabled[self.draw.index(enabled.len())];
            self.fault(fault, number == 0, &mut broken);
            self.wait(4000);
        }
        self.add("heal-links", &[]);
        self.add("heal-disk", &[("who", "all")]);
        if !self.audit.is_empty() {
            self.add("heal-audit", &[("who", "all")]);
        }
        if self.kms {
            self.add("kms-up", &[]);
        }
        if self.leases {
            self.add("services-up", &[]);
        }
        for who in broken.running {
            self.add("crash", &[("who", &who)]);
        }
        for who in broken.restart {
            self.add("start", &[("who", &who)]);
        }
        self.add("unseal", &[("who", "all")]);
        self.add("progress", &[("who", "all"), ("within", "150s")]);
        if self.wiped {
            // Before the next fault, wait until the new node has replaced the old one as a voter.
            let mut whole = step("expect-peers", &[("within", "150s")]);
            whole.insert("count".into(), number(self.nodes));
            self.steps.push(whole.into());
        }
    }

    fn fault(&mut self, fault: Fault, is_first: bool, broken: &mut Broken) {
        // These steps need a leader, so the cluster must serve.
        match fault {
            Fault::StepDown if is_first => return self.add("step-down", &[]),
            Fault::Seal if is_first => {
                self.add("seal", &[]);
                self.add("expect-sealed", &[("who", "all"), ("within", "10s")]);
                self.wait(2000);
                return self.add("unseal", &[("who", "all")]);
            }
            Fault::Shares if is_first => self.add("make-shares", &[]),
            Fault::RevokeLeases if is_first => return self.add("revoke-leases", &[]),
            Fault::RotateRoot if is_first => return self.add("rotate-root", &[]),
            Fault::StepDown | Fault::Seal | Fault::Shares | Fault::RevokeLeases | Fault::RotateRoot => return,
            Fault::Kms => return self.kms(),
            Fault::Services => return self.add(["services-shaky", "services-down"][self.draw.index(2)], &[]),
            Fault::Wipe if self.wiped => return,
            _ => {}
        }
        if broken.victims.len() as u64 >= self.nodes {
            return;
        }
        let who = match is_first {
            true => ["leader", "leader", "any"][self.draw.index(3)].to_string(),
            false if broken.victims.is_empty() => format!("n{}", 1 + self.draw.below(self.nodes)),
            false => format!("other:{}", broken.victims.join(",")),
        };
        self.names += 1;
        let name = format!("v{}", self.names);
        let victim: &[(&str, &str)] = &[("who", &who), ("as", &name)];
        let with = |key: &'static str, value: &'static str| [victim, &[(key, value)]].concat();
        broken.victims.push(name.clone());
        match fault {
            Fault::Crash => self.add("crash", victim),
            Fault::PowerCut => self.add("power-cut", victim),
            Fault::Shares => self.add("replace-shares", victim),
            Fault::SealedRestart => {
                self.add("crash", victim);
                let mut start = step("start", &[("who", &name)]);
                start.insert("sealed".into(), true.into());
                return self.steps.push(start.into());
            }
            Fault::Readdress => {
                self.add("crash", victim);
                self.add("readdress", &[("who", &name)]);
                self.wait(1000);
                return self.add("start", &[("who", &name)]);
            }
            Fault::Wipe => {
                self.wiped = true;
                self.add("power-cut", victim);
                self.add("wipe", &[("who", &name)]);
            }
            Fault::Pause => {
                return self.add("pause", &with("for", ["200ms..1s", "1s..4s", "5s..12s"][self.draw.index(3)]));
            }
            Fault::Isolate => return self.add("isolate", victim),
            Fault::Cut => {
                self.add("choose", victim);
                let other = format!("other:{name}");
                return self.add("cut", &[("from", &name), ("to", &other)]);
            }
            Fault::Degrade => {
                let latency = ["20ms", "100ms", "400ms"][self.draw.index(3)];
                let mut degrade = step("degrade", &with("latency_max", latency));
                degrade.insert("loss_percent".into(), Value::Float([0.0, 0.5, 3.0][self.draw.index(3)]));
                return self.steps.push(degrade.into());
            }
            Fault::SlowDisk => {
                return self.add("slow-disk", &with("sync", ["10ms..50ms", "50ms..300ms"][self.draw.index(2)]));
            }
            Fault::StuckDisk => return self.add("stuck-disk", victim),
            Fault::FullDisk => return self.add("full-disk", victim),
            Fault::NearlyFullDisk => return self.add("nearly-full-disk", victim),
            Fault::FullAudit => return self.add("full-audit-disk", victim),
            Fault::DeafCollector => return self.add("deaf-collector", victim),
            Fault::FailingDisk => {
                self.add("failing-disk", &with("calls", ["sync", "write", "read"][self.draw.index(3)]));
                broken.running.push(name.clone());
            }
            Fault::Kms | Fault::Services | Fault::RevokeLeases | Fault::RotateRoot | Fault::StepDown | Fault::Seal => {}
        }
        broken.restart.push(name);
    }

    /// Adds a temporary fault of one KMS or both.
    fn kms(&mut self) {
        let moods = ["kms-down", "kms-slow", "kms-throttles", "kms-flaps", "kms-refuses", "kms-key-disabled"];
        let mut fault = step(moods[self.draw.index(moods.len())], &[]);
        if self.draw.percent(30) {
            fault.insert("number".into(), number(1 + self.draw.below(2)));
        }
        self.steps.push(fault.into());
    }

    /// Adds a snapshot and its restore at the end, because no client may write in between.
    fn snapshot(&mut self) {
        self.add("stop-load", &[]);
        self.add("save-snapshot", &[("who", "any"), ("as", "saved")]);
        match self.draw.percent(50) && self.nodes > 2 {
            true => {
                self.add("restore-snapshot", &[("image", "saved"), ("who", ["leader", "follower"][self.draw.index(2)])])
            }
            false => self.add("restore-snapshot", &[("image", "saved")]),
        }
        self.add("progress", &[("who", "all"), ("within", "60s")]);
    }

    fn wait(&mut self, most_ms: u64) {
        let span = format!("0ms..{}ms", 1 + self.draw.below(most_ms));
        self.add("wait", &[("for", &span)]);
    }

    fn add(&mut self, kind: &str, keys: &[(&str, &str)]) {
        self.steps.push(step(kind, keys).into());
    }
}

fn number(value: u64) -> Value {
    Value::Integer(i64::try_from(value).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::parse;

    #[test]
    fn drawn_scenarios_are_valid_and_differ() {
        let texts: std::collections::BTreeSet<String> = (1..=300).map(draw).collect();
        assert_eq!(texts.len(), 300);
        for (seed, text) in texts.iter().enumerate() {
            if let Err(error) = parse("swarm.toml", text) {
                panic!("{seed}: {error}\n{text}");
            }
        }
        assert_eq!(draw(7), draw(7));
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
