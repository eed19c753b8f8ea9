//! Drafts of scenarios: an empty one to fill in, and ones from the logs or the configuration of real nodes.

use std::collections::BTreeSet;

use toml::{Table, Value};

use crate::deployment::Deployment;
use crate::incident_logs::{Entry, Said};
use crate::scenario::write::{step, write};

/// Returns a scenario with an example of each part.
pub fn empty(name: &str) -> String {
    write(&example(name, 3, 1))
}

/// Returns a scenario that repeats an incident, as far as `entries` (of [`crate::incident_logs::read`]) show it.
pub fn of_logs(name: &str, entries: &[Entry]) -> String {
    write(&incident(name, entries))
}

/// Returns a scenario for an operator's cluster, with the steps of the incident in `entries`, or else with examples.
pub fn of_deployment(name: &str, deployment: &Deployment, entries: Option<&[Entry]>) -> String {
    let Deployment { nodes, performance_multiplier, kms, audit, notes } = deployment;
    let mut scenario = match entries {
        Some(entries) => incident(name, entries),
        None => example(name, *nodes, *performance_multiplier),
    };
    // The logs may show nodes and audit devices that the configuration does not name.
    let logged_nodes = scenario.get("nodes").and_then(Value::as_integer).unwrap_or(1);
    scenario.insert("nodes".into(), logged_nodes.max(*nodes as i64).into());
    scenario.insert("performance_multiplier".into(), (*performance_multiplier).into());
    if let Some(kms) = kms {
        scenario.insert("kms".into(), (*kms).into());
    }
    let logged = scenario.get("audit").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
    let further = logged.filter(|kind| !audit.iter().any(|own| own.ends_with(kind)));
    let devices: Vec<Value> = audit.iter().map(|kind| Value::from(*kind)).chain(further.map(Value::from)).collect();
    scenario.insert("audit".into(), devices.into());
    let comment = scenario.get("#").and_then(Value::as_str).unwrap_or_default();
    let comment = format!("{comment}\nThe cluster is drafted from a node's configuration.\n{}", notes.join("\n"));
    scenario.insert("#".into(), comment.into());
    write(&scenario)
}

fn example(name: &str, nodes: usize, performance_multiplier: u32) -> Table {
    let mut scenario = head(name, "Describe the fault and what the cluster must do", nodes);
    scenario.insert("#".into(), SCHEMA.into());
    let within = format!("{}s", 8 * performance_multiplier);
    let progress = ("What must work during the fault", step("progress", &[("who", "other:dead"), ("within", &within)]));
    let steps = [
        Some(("The state before the fault", step("wait", &[("for", "500ms..2s")]))),
        Some(("The fault", step("crash", &[("who", "leader"), ("as", "dead")]))),
        // Fewer nodes have no majority without the leader.
        (nodes >= 3).then_some(progress),
        Some((
            "After the last step all faults end, and the cluster must serve again",
            step("start", &[("who", "dead")]),
        )),
    ];
    let steps = steps.into_iter().flatten().map(|(why, step)| with_comment(step, why).into());
    scenario.insert("step".into(), Value::Array(steps.collect()));
    scenario
}

fn incident(name: &str, entries: &[Entry]) -> Table {
    let nodes: BTreeSet<&str> = entries.iter().map(|entry| entry.node.as_str()).collect();
    let mut draft = Draft { entries, ..Draft::default() };
    for at in 0..entries.len() {
        draft.take(at);
    }
    let mut scenario = head(name, "Drafted from logs: describe what the cluster must do", nodes.len().clamp(1, 9));
    let listed: Vec<&str> = nodes.iter().copied().collect();
    let comment = format!(
        "{SCHEMA}\nDrafted from the logs of {}. A node is known here by the part that it played, as another one may lead in a\n\
         simulation. Logs do not tell when a process was killed or a link was cut: these times are guesses.",
        listed.join(", ")
    );
    scenario.insert("#".into(), comment.into());
    if draft.kms {
        scenario.insert("kms".into(), "first".into());
    }
    if !draft.audit.is_empty() {
        scenario.insert("audit".into(), Value::Array(draft.audit.iter().map(|kind| Value::from(*kind)).collect()));
    }
    scenario.insert("step".into(), Value::Array(draft.timed()));
    scenario
}

#[derive(Default)]
struct Draft<'a> {
    entries: &'a [Entry],
    steps: Vec<Planned<'a>>,
    /// The nodes whose process runs.
    running: BTreeSet<&'a str>,
    /// The nodes that a step has ended.
    down: BTreeSet<&'a str>,
    active: Option<&'a str>,
    /// Time at which the cluster began to serve.
    begun: Option<i64>,
    audit: BTreeSet<&'static str>,
    kms: bool,
    /// Present faults. A fault's step is not added again before the fault was healed.
    broken: BTreeSet<(&'a str, &'static str)>,
}

/// A step with its time.
struct Planned<'a> {
    /// Time of the step, in nanoseconds since 1970.
    at: i64,
    step: Table,
    /// The step's node, and whether it was active at that time.
    on: Option<(&'a str, bool)>,
}

impl<'a> Draft<'a> {
    fn take(&mut self, at: usize) {
        let entries = self.entries;
        let entry = &entries[at];
        let node = entry.node.as_str();
        match entry.said {
            Said::Started => {
                if !self.running.insert(node) {
                    self.killed(node, entry.at - 2 * SECOND, "the log ends here without a stop");
                    self.running.insert(node);
                }
                if self.down.remove(node) {
                    self.on(entry, entry.at, "start", &[]);
                }
            }
            Said::Stopping => {
                self.on(entry, entry.at, "crash", &[]);
                self.running.remove(node);
                self.down.insert(node);
            }
            Said::Active => {
                // The log of the previous leader does not show when its leadership ended.
                if let Some(before) = self.active.filter(|before| *before != node)
                    && self.is_silent(before, at)
                {
                    let why = "another node leads now, and this node logs nothing more";
                    self.killed(before, entry.at - 3 * SECOND / 2, why);
                }
                self.active = Some(node);
                self.begun.get_or_insert(entry.at);
            }
            Said::NotActive => {
                if !self.has_reason(node, entry.at) {
                    self.on(entry, entry.at - 2 * SECOND, "isolate", &[]);
                    self.plan(entry.at + 5 * SECOND, step("heal-links", &[]), None);
                }
                self.active = self.active.filter(|active| *active != node);
            }
            Said::HandsOver if !self.has_reason(node, entry.at) => self.plan(entry.at, noted("step-down", entry), None),
            Said::AuditFails => {
                let full = entry.text.to_lowercase().contains("space");
                self.audit.insert(if full { "file" } else { "socket" });
                self.breaks(entry, if full { "full-audit-disk" } else { "deaf-collector" }, &[]);
            }
            Said::AuditWorks => self.heals(entry, "heal-audit", &["full-audit-disk", "deaf-collector"]),
            Said::DiskFull => self.breaks(entry, "full-disk", &[]),
            Said::DiskFails => {
                let calls = ["sync", "read"].into_iter().find(|call| entry.text.contains(call)).unwrap_or("write");
                self.breaks(entry, "failing-disk", &[("calls", calls)]);
            }
            Said::KmsFails => {
                self.kms = true;
                let text = entry.text.to_lowercase();
                let mood = match () {
                    () if text.contains("throttl") || text.contains("too many") => "kms-throttles",
                    () if text.contains("disabled") => "kms-key-disabled",
                    () => "kms-down",
                };
                if self.broken.iter().all(|(who, _)| *who != KMS) {
                    self.broken.insert((KMS, mood));
                    self.plan(entry.at, noted(mood, entry), None);
                }
            }
            Said::KmsWorks | Said::Unsealed => {
                let before = self.broken.len();
                self.broken.retain(|(who, _)| *who != KMS);
                if self.broken.len() < before {
                    self.plan(entry.at - SECOND, noted("kms-up", entry), None);
                }
                if self.broken.remove(&(CLUSTER, "seal")) {
                    self.plan(entry.at, step("unseal", &[("who", "all")]), None);
                }
            }
            Said::Sealed if self.broken.insert((CLUSTER, "seal")) => self.plan(entry.at, noted("seal", entry), None),
            _ => {}
        }
    }

    /// Whether a node logs nothing from this entry until its next start.
    fn is_silent(&self, node: &str, from: usize) -> bool {
        let next = self.entries[from..].iter().find(|entry| entry.node == node && entry.said != Said::Warned);
        self.running.contains(node) && next.is_none_or(|entry| entry.said == Said::Started)
    }

    /// Whether the log has the reason why a node gave up leadership.
    fn has_reason(&self, node: &str, at: i64) -> bool {
        let reasons =
            [Said::AuditFails, Said::DiskFull, Said::DiskFails, Said::Stopping, Said::HandsOver, Said::Sealed];
        let near = |entry: &&Entry| entry.at < at && at - entry.at < 15 * SECOND && entry.node == node;
        self.entries.iter().filter(near).any(|entry| reasons.contains(&entry.said))
    }

    fn killed(&mut self, node: &'a str, at: i64, why: &str) {
        let at = at.max(self.begun.unwrap_or(at));
        let step = with_comment(step("crash", &[]), &format!("{node}: {why}"));
        self.plan(at, step, Some(node));
        self.running.remove(node);
        self.down.insert(node);
        self.active = self.active.filter(|active| *active != node);
    }

    fn breaks(&mut self, entry: &'a Entry, kind: &'static str, keys: &[(&str, &str)]) {
        if self.broken.insert((entry.node.as_str(), kind)) {
            self.on(entry, entry.at, kind, keys);
        }
    }

    fn heals(&mut self, entry: &'a Entry, kind: &str, broken: &[&'static str]) {
        let healed = broken.iter().filter(|kind| self.broken.remove(&(entry.node.as_str(), **kind))).count();
        if healed > 0 {
            self.on(entry, entry.at, kind, &[]);
        }
    }

    fn on(&mut self, entry: &'a Entry, at: i64, kind: &str, keys: &[(&str, &str)]) {
        let step = with_comment(step(kind, keys), &format!("{}: {}", entry.node, entry.text));
        self.plan(at, step, Some(&entry.node));
    }

    fn plan(&mut self, at: i64, step: Table, node: Option<&'a str>) {
        let on = node.map(|node| (node, self.active == Some(node)));
        self.steps.push(Planned { at, step, on });
    }

    /// Returns the steps in their order, with `wait` steps between them. Long idle times are shortened. The first step
    /// for a node names its role; later steps use the name that this step binds.
    fn timed(mut self) -> Vec<Value> {
        self.steps.sort_by_key(|planned| planned.at);
        let mut last = self.begun.unwrap_or(0);
        let (mut steps, mut bound) = (Vec::new(), Vec::new());
        for Planned { at, mut step, on } in self.steps {
            let ms = ((at - last) / 1_000_000).clamp(0, IDLE_MS);
            if ms > 50 {
                let span = format!("{}ms..{}ms", ms * 9 / 10, ms * 11 / 10);
                steps.push(crate::scenario::write::step("wait", &[("for", &span)]).into());
            }
            last = at.max(last);
            if let Some((node, was_active)) = on {
                let name = format!("was-{node}");
                let who = match bound.is_empty() {
                    _ if bound.contains(&name) => name.clone(),
                    _ if was_active => "leader".to_string(),
                    true => "follower".to_string(),
                    false => format!("other:{}", bound.join(",")),
                };
                step.insert("who".into(), who.into());
                if !bound.contains(&name) {
                    step.insert("as".into(), name.clone().into());
                    bound.push(name);
                }
            }
            steps.push(step.into());
        }
        steps
    }
}

fn head(name: &str, about: &str, nodes: usize) -> Table {
    let mut scenario = Table::new();
    scenario.insert("name".into(), name.into());
    scenario.insert("about".into(), about.into());
    scenario.insert("nodes".into(), Value::Integer(i64::try_from(nodes).unwrap_or(3)));
    scenario
}

fn noted(kind: &str, entry: &Entry) -> Table {
    with_comment(step(kind, &[]), &format!("{}: {}", entry.node, entry.text))
}

fn with_comment(mut step: Table, comment: &str) -> Table {
    let line: String = comment.replace('\n', " ").chars().take(150).collect();
    step.insert("#".into(), line.into());
    step
}

const SECOND: i64 = 1_000_000_000;
/// Maximum time between two steps.
const IDLE_MS: i64 = 20_000;
/// Stands for the KMS where a node's name is expected.
const KMS: &str = "(kms)";
const CLUSTER: &str = "(cluster)";
/// Line by which editors find the schema.
const SCHEMA: &str = ":schema schema.json";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::{Action, AuditFault, Who, parse};

    fn entry(seconds: i64, node: &str, said: Said) -> Entry {
        Entry { at: seconds * SECOND, node: node.into(), said, text: "No space left".into() }
    }

    #[test]
    fn an_empty_draft_is_a_valid_scenario() {
        let scenario = parse("x.toml", &empty("x")).unwrap();
        assert_eq!(scenario.steps.len(), 4);
    }

    #[test]
    fn logs_add_to_the_configuration() {
        let (kms, audit) = (Some("both"), vec!["socket"]);
        let deployment = Deployment { nodes: 1, performance_multiplier: 5, kms, audit, notes: Vec::new() };
        let entries = [entry(0, "a", Said::Started), entry(1, "b", Said::Active), entry(8, "b", Said::AuditFails)];
        let scenario = parse("x.toml", &of_deployment("x", &deployment, Some(&entries))).unwrap();
        assert_eq!((scenario.nodes, scenario.performance_multiplier), (2, 5));
        assert_eq!(scenario.audit, ["socket", "file"]);
        assert_eq!(scenario.kms, Some(crate::world::kms::Stanza::Both));
    }

    #[test]
    fn a_leader_that_stops_logging_was_killed() {
        let entries = [
            entry(0, "a", Said::Started),
            entry(0, "b", Said::Started),
            entry(0, "c", Said::Started),
            entry(2, "b", Said::Active),
            entry(8, "b", Said::AuditFails),
            entry(12, "a", Said::Active),
            entry(20, "b", Said::Started),
            entry(21, "b", Said::Unsealed),
        ];
        let text = of_logs("incident", &entries);
        let scenario = parse("incident.toml", &text).unwrap_or_else(|error| panic!("{error}\n{text}"));
        assert_eq!((scenario.nodes, scenario.audit.as_slice()), (3, ["file".to_string()].as_slice()));
        let steps: Vec<&Action> = scenario.steps.iter().map(|step| &step.action).collect();
        let was_b = Who::Bound("was-b".into());
        assert!(matches!(steps[1], Action::Audit { who: Who::Leader, fault: AuditFault::FullDisk }), "{text}");
        assert!(matches!(steps[3], Action::Crash(who) if *who == was_b), "{text}");
        assert!(matches!(steps[5], Action::Start { who, sealed: false } if *who == was_b), "{text}");
    }
}
