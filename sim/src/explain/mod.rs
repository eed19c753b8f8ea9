//! A run as a timeline for people: what was done to the cluster, which node led, what clients got, and the first
//! violation. It is made from the trace, which simulated and real runs write in the same format.

mod page;
mod text;

use std::collections::BTreeMap;

use serde::Serialize;

use crate::base::outcome::FailedStep;

pub(crate) use page::escape_html;
pub use page::render_html;
pub use text::render_text;

/// Contents of a trace.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Timeline {
    pub scenario: String,
    pub seed: String,
    /// Names of the nodes.
    pub nodes: Vec<String>,
    /// End of the run in nanoseconds.
    pub end: u64,
    /// Roles, faults, steps and other spans of time.
    pub spans: Vec<Span>,
    /// Events without a duration.
    pub marks: Vec<PointEvent>,
    /// The clients' calls.
    pub calls: Vec<ClientCall>,
    /// Violations, as the trace has them.
    pub violations: Vec<String>,
    /// Whether the trace has the run's last event. Without it, violations may be missing.
    pub is_complete: bool,
    /// Time at which the first violation is visible: the end of the last call that it names, or else the event
    /// that it quotes, or else the end of the failed step, or else the end of the last step.
    pub first_violation: Option<u64>,
}

/// An event with a duration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Span {
    /// Lane: `steps`, a node, `disk n1`, `audit n1`, `kms-1` or `services`.
    pub lane: String,
    /// Kind, which decides the colour: `leader`, `follower`, `down`, `fault`, ...
    pub kind: &'static str,
    /// Start in nanoseconds.
    pub from: u64,
    /// End in nanoseconds.
    pub to: u64,
    pub text: String,
}

/// An event without a duration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PointEvent {
    pub lane: String,
    /// Time in nanoseconds.
    pub at: u64,
    pub text: String,
}

/// A client's call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ClientCall {
    /// Name in violations, such as `op355` or `act12`.
    pub id: String,
    pub client: String,
    /// Start in nanoseconds.
    pub from: u64,
    /// End in nanoseconds.
    pub to: u64,
    /// `done`, `refused` or `unknown`.
    pub outcome: &'static str,
    /// The request and its result.
    pub text: String,
    /// Whether a violation names this call.
    pub named: bool,
}

/// A line of a trace, split into its parts.
struct TraceLine<'a> {
    at: u64,
    node: &'a str,
    kind: &'a str,
    text: &'a str,
}

impl<'a> TraceLine<'a> {
    fn parse(line: &'a str) -> Option<TraceLine<'a>> {
        let (at, rest) = line.strip_prefix('[')?.split_once("] ")?;
        let mut words = rest.splitn(3, ' ');
        let (node, kind) = (words.next()?, words.next()?);
        Some(TraceLine { at: at.trim().parse().ok()?, node, kind, text: words.next().unwrap_or_default() })
    }
}

impl Timeline {
    /// Reads a trace. The error is a text, and means that this is no trace.
    pub fn from_trace(trace: &str) -> Result<Timeline, String> {
        let mut reader = TimelineBuilder::default();
        trace.lines().filter_map(TraceLine::parse).for_each(|line| reader.add_line(&line));
        if reader.timeline.scenario.is_empty() {
            return Err("this is no trace: the first event of a trace is `world world scenario=...`".to_string());
        }
        Ok(reader.finish())
    }

    /// Returns all lanes from top to bottom: steps, nodes with their disks, KMS, clients.
    pub fn lanes(&self) -> Vec<String> {
        let mut lanes = vec![STEPS.to_string()];
        let is_used = |lane: &String| {
            self.spans.iter().any(|span| span.lane == *lane) || self.marks.iter().any(|mark| mark.lane == *lane)
        };
        for node in &self.nodes {
            let own = [node.clone(), format!("disk {node}"), format!("audit {node}")];
            lanes.extend(
                own.into_iter().enumerate().filter(|(at, lane)| *at == 0 || is_used(lane)).map(|(_, lane)| lane),
            );
        }
        lanes.extend(KMS.map(str::to_string).into_iter().filter(is_used));
        lanes.extend(Some(SERVICES.to_string()).filter(is_used));
        let mut clients: Vec<&String> = self.calls.iter().map(|call| &call.client).collect();
        clients.sort_by_key(|client| (client.len(), *client));
        clients.dedup();
        lanes.extend(clients.into_iter().cloned());
        lanes
    }
}

#[derive(Default)]
struct TimelineBuilder {
    timeline: Timeline,
    /// Spans that have not ended yet, by lane and kind.
    open: BTreeMap<(String, &'static str), Span>,
    step: Option<Span>,
    /// The Raft role of each sealed node, with its text. The lane shows the role once the node is unsealed.
    sealed_roles: BTreeMap<String, (&'static str, String)>,
}

impl TimelineBuilder {
    fn add_line(&mut self, line: &TraceLine<'_>) {
        self.timeline.end = self.timeline.end.max(line.at);
        match (line.node, line.kind) {
            ("world", "world") => self.add_world_event(line),
            ("world", "violation") => self.timeline.violations.push(line.text.to_string()),
            ("world", "verdict") => self.timeline.is_complete = true,
            ("load", "op" | "act" | "object") => self.add_call(line),
            ("load", _) => {}
            (node, "kms") => self.add_point_event(node, line.at, line.text),
            (node, "node") => self.add_process_event(node, line),
            (node, "raft") => self.add_raft_event(node, line),
            (node, "core") => self.add_core_event(node, line),
            (node, "replication") if line.text.starts_with("turn ") => self.add_point_event(node, line.at, line.text),
            (node, "said") => self.add_point_event(node, line.at, line.text),
            _ => {}
        }
    }

    fn add_world_event(&mut self, line: &TraceLine<'_>) {
        let (verb, rest) = line.text.split_once(' ').unwrap_or((line.text, ""));
        if let Some(name) = verb.strip_prefix("scenario=") {
            let word = |key: &str| rest.split(' ').find_map(|word| word.strip_prefix(key)).unwrap_or_default();
            let count: usize = word("nodes=").parse().unwrap_or(0);
            (self.timeline.scenario, self.timeline.seed) = (name.to_string(), word("seed=").to_string());
            self.timeline.nodes = (1..=count).map(|node| format!("n{node}")).collect();
            return;
        }
        let nodes: Vec<String> = rest
            .split([',', ' '])
            .filter(|word| self.timeline.nodes.iter().any(|node| node == word))
            .map(str::to_string)
            .collect();
        let first = nodes.first().cloned().unwrap_or_default();
        let what = rest.split_once(' ').map_or("", |(_, what)| what);
        match verb {
            "step" | "finale" => {
                let text =
                    rest.strip_prefix("line=").map_or("everything heals".to_string(), |rest| format!("line {rest}"));
                self.begin_next_step(line.at, Some(text));
            }
            "crash" | "power-cut" => {
                for node in &nodes {
                    self.close_span(node, "role", line.at);
                    self.close_span(node, "pause", line.at);
                    self.open_span(
                        node,
                        "role",
                        "down",
                        line.at,
                        if verb == "crash" { "killed" } else { "without power" },
                    );
                }
            }
            "start" => {}
            "stop" => self.add_point_event(&first, line.at, "is asked to shut down"),
            "pause" => nodes.iter().for_each(|node| self.open_span(node, "pause", "paused", line.at, "paused")),
            "resume" => nodes.iter().for_each(|node| self.close_span(node, "pause", line.at)),
            "reset" => self.add_point_event(&first, line.at, line.text),
            "cut" | "reject" => {
                let from = rest.split(" -> ").next().unwrap_or_default();
                for node in from.split(',') {
                    self.open_span(node, "link", "cut", line.at, &format!("{verb} {rest}"));
                }
            }
            "block-port" => nodes.iter().for_each(|node| self.open_span(node, "link", "cut", line.at, line.text)),
            "degrade" => nodes.iter().for_each(|node| self.open_span(node, "link", "lossy", line.at, line.text)),
            "heal" => {
                let nodes = self.timeline.nodes.clone();
                nodes.iter().for_each(|node| self.close_span(node, "link", line.at));
            }
            "disk" | "audit" => {
                let lane = format!("{verb} {first}");
                self.close_span(&lane, "disk", line.at);
                if !matches!(what, "Healed" | "None") {
                    self.open_span(&lane, "disk", "fault", line.at, what);
                }
            }
            "rotten" | "wipe" | "image" | "restore-image" => {
                self.add_point_event(&format!("disk {first}"), line.at, &format!("{verb} {what}"))
            }
            "readdress" => self.add_point_event(&first, line.at, "gets a new address"),
            "kms" | "kms-1" | "kms-2" => {
                for lane in KMS.into_iter().filter(|lane| verb == "kms" || *lane == verb) {
                    self.close_span(lane, "kms", line.at);
                    if rest != "Well" {
                        self.open_span(lane, "kms", "fault", line.at, rest);
                    }
                }
            }
            "services" => {
                self.close_span(SERVICES, "services", line.at);
                if rest != "Well" {
                    self.open_span(SERVICES, "services", "fault", line.at, rest);
                }
            }
            "upgrade" => self.add_point_event(&first, line.at, "is upgraded to the present release"),
            "recover" => self.add_point_event(&first, line.at, "is set to continue without the other nodes"),
            "configure" => {
                self.add_point_event(&first, line.at, &format!("gets a new configuration with the seals {what}"))
            }
            "reload" => self.add_point_event(&first, line.at, "reads its configuration again"),
            "clock" => self.add_point_event(&first, line.at, &format!("its wall clock moves by {what}")),
            _ => {}
        }
    }

    fn add_process_event(&mut self, node: &str, line: &TraceLine<'_>) {
        self.close_span(node, "role", line.at);
        match line.text.split_once(' ') {
            Some(("start", _)) => self.begin_sealed(node, line.at),
            Some(("exit", "stopped")) => self.open_span(node, "role", "down", line.at, "stopped"),
            Some(("exit", said)) => self.open_span(node, "role", "down", line.at, &format!("ended by itself: {said}")),
            _ => {}
        }
    }

    fn add_raft_event(&mut self, node: &str, line: &TraceLine<'_>) {
        let word = |key: &str| line.text.split(' ').find_map(|word| word.strip_prefix(key)).unwrap_or_default();
        match line.text.split(' ').next() {
            Some("role") => {
                let role = match word("role=") {
                    "leader" => "leader",
                    "candidate" => "candidate",
                    "learner" => "learner",
                    _ => "follower",
                };
                self.set_unsealed_role(node, role, line.at, &format!("{role}, term {}", word("term=")));
            }
            Some("refuse") => self.add_point_event(
                node,
                line.at,
                &format!("refuses to take part: {}", word("reason=").replace('_', " ")),
            ),
            Some("install") => {
                self.add_point_event(node, line.at, &format!("installs a snapshot of index {}", word("index=")))
            }
            Some("truncate") => {
                self.add_point_event(node, line.at, &format!("drops its log entries from index {} on", word("from=")))
            }
            _ => {}
        }
    }

    fn add_core_event(&mut self, node: &str, line: &TraceLine<'_>) {
        match line.text.split_once(" term=") {
            Some(("active", term)) => self.set_role(node, "active", line.at, &format!("active, term {term}")),
            _ => match line.text {
                // Real nodes do not report their Raft role.
                "not active" => self.set_unsealed_role(node, "follower", line.at, "standby"),
                "sealed" if self.has_role(node, "sealed") => {}
                "sealed" => self.begin_sealed(node, line.at),
                "unsealed" if self.has_role(node, "sealed") => {
                    let (role, text) = self.sealed_roles.remove(node).unwrap_or(("follower", "standby".to_string()));
                    self.set_role(node, role, line.at, &text);
                }
                text => self.add_point_event(node, line.at, text),
            },
        }
    }

    fn add_call(&mut self, line: &TraceLine<'_>) {
        // `355 c1->n2 k0 Put { .. } Written { version: 3 } after 3000000`
        let (text, took) = line.text.rsplit_once(" after ").unwrap_or((line.text, "0"));
        let mut words = text.splitn(3, ' ');
        let (number, way, rest) = (words.next().unwrap_or(""), words.next().unwrap_or(""), words.next().unwrap_or(""));
        let (client, node) = way.split_once("->").unwrap_or((way, ""));
        let is = |words: &[&str]| words.iter().any(|word| rest.contains(word));
        let outcome = match () {
            () if is(&[" Unknown {"]) => "unknown",
            () if is(&[" Rejected {", " Denied", " Refused {", " Unsent"]) => "refused",
            () => "done",
        };
        self.timeline.calls.push(ClientCall {
            id: format!("{}{number}", line.kind),
            client: match (line.kind, client) {
                (_, "c99") => "driver".to_string(),
                ("act", client) => format!("access {client}"),
                ("object", client) => format!("objects {client}"),
                (_, client) => client.to_string(),
            },
            from: line.at.saturating_sub(took.parse().unwrap_or(0)),
            to: line.at,
            outcome,
            text: format!("{node} {rest}"),
            named: false,
        });
    }

    fn add_point_event(&mut self, lane: &str, at: u64, text: &str) {
        self.timeline.marks.push(PointEvent { lane: lane.to_string(), at, text: text.to_string() });
    }

    fn set_role(&mut self, node: &str, role: &'static str, at: u64, text: &str) {
        // The Raft leader becomes active a little later. The timeline shows both as one role.
        self.close_span(node, "role", at);
        self.open_span(node, "role", role, at, text);
    }

    fn begin_sealed(&mut self, node: &str, at: u64) {
        self.sealed_roles.remove(node);
        self.set_role(node, "sealed", at, "sealed");
    }

    /// A sealed node takes part in Raft, but its lane stays sealed.
    fn set_unsealed_role(&mut self, node: &str, role: &'static str, at: u64, text: &str) {
        if !self.has_role(node, "sealed") {
            return self.set_role(node, role, at, text);
        }
        if role == "leader" {
            self.add_point_event(node, at, &format!("{text}, while sealed"));
        }
        self.sealed_roles.insert(node.to_string(), (role, text.to_string()));
    }

    fn has_role(&self, node: &str, role: &str) -> bool {
        self.open.get(&(node.to_string(), "role")).is_some_and(|span| span.kind == role)
    }

    fn begin_next_step(&mut self, at: u64, text: Option<String>) {
        if let Some(step) = self.step.take() {
            self.timeline.spans.push(Span { to: at, ..step });
        }
        self.step = text.map(|text| Span { lane: STEPS.into(), kind: "step", from: at, to: at, text });
    }

    fn open_span(&mut self, lane: &str, sort: &'static str, kind: &'static str, from: u64, text: &str) {
        let span = Span { lane: lane.to_string(), kind, from, to: from, text: text.to_string() };
        // A second fault of the same kind extends the first one.
        self.open.entry((lane.to_string(), sort)).or_insert(span);
    }

    fn close_span(&mut self, lane: &str, sort: &'static str, to: u64) {
        if let Some(span) = self.open.remove(&(lane.to_string(), sort)) {
            self.timeline.spans.push(Span { to, ..span });
        }
    }

    fn finish(mut self) -> Timeline {
        let end = self.timeline.end;
        self.begin_next_step(end, None);
        for (lane, sort) in self.open.keys().cloned().collect::<Vec<_>>() {
            self.close_span(&lane, sort, end);
        }
        let mut story = self.timeline;
        story.spans.retain(|span| span.to > span.from || span.kind == "step");
        story.spans.sort_by_key(|span| span.from);
        let first = story.violations.first().cloned().unwrap_or_default();
        let words: Vec<&str> = first.split(|c: char| !c.is_ascii_alphanumeric()).collect();
        for call in &mut story.calls {
            call.named = words.contains(&call.id.as_str());
        }
        let named = story.calls.iter().filter(|call| call.named).map(|call| call.to).max();
        let is_quoted = |span: &&Span| span.kind == "down" && first.contains(&format!("{} {}", span.lane, span.text));
        let exit = story.spans.iter().find(is_quoted).map(|span| span.from);
        let times = words.windows(3).filter(|three| three[0] == "at" && three[2] == "ms");
        let quoted = times.filter_map(|three| three[1].parse::<u64>().ok()?.checked_mul(1_000_000)).max();
        let stopped = story.spans.iter().rev().find(|span| span.kind == "step").map(|span| span.to);
        story.first_violation = (!story.violations.is_empty())
            .then(|| named.or(exit).or(quoted).or(FailedStep::time_in(&first)).or(stopped).unwrap_or(end));
        story
    }
}

/// Lane of the scenario's steps.
const STEPS: &str = "steps";
/// Lanes of the KMS.
const KMS: [&str; 2] = ["kms-1", "kms-2"];
/// Lane of the services that hand out accounts.
const SERVICES: &str = "services";

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) const TRACE: &str = "\
[           0] world world scenario=leader-crash seed=7 nodes=3
[           0] n1 node start 1
[     1000000] n2 node start 1
[     5000000] n1 raft role term=1 role=leader last=1
[     9000000] n1 core active term=1
[    10000000] world world step line=5 Crash(Leader)
[    10000000] world world crash n1
[    12000000] load op 0 c1->n2 k0 Put { serial: 1, cas: None } Written { version: 1 } after 4000000
[    13000000] load op 1 c0->n1 k0 Get Unknown { why: \"deadline\" } after 1000000
[    20000000] world world finale
[    20000000] world world disk n2 Full
[    30000000] world world disk n2 Healed
[    40000000] load op 2 c99->n2 k0 Get Missing after 1000000
[    50000000] world violation safety durable: an acknowledged write is lost: op0 c1->n2; at the end op2 c99->n2
";

    #[test]
    fn a_trace_is_read() {
        let story = Timeline::from_trace(TRACE).unwrap();
        assert_eq!((story.scenario.as_str(), story.seed.as_str(), story.nodes.len()), ("leader-crash", "7", 3));
        assert_eq!(story.lanes(), ["steps", "n1", "n2", "disk n2", "n3", "c0", "c1", "driver"]);
        let span =
            |lane: &str, kind: &str| story.spans.iter().find(|span| span.lane == lane && span.kind == kind).unwrap();
        assert_eq!((span("n1", "active").from, span("n1", "active").to), (9_000_000, 10_000_000));
        assert_eq!((span("n1", "down").from, span("n1", "down").to), (10_000_000, 50_000_000));
        assert_eq!((span("disk n2", "fault").from, span("disk n2", "fault").to), (20_000_000, 30_000_000));
        let outcomes: Vec<_> = story.calls.iter().map(|call| (call.outcome, call.named, call.from)).collect();
        assert_eq!(outcomes, [("done", true, 8_000_000), ("unknown", false, 12_000_000), ("done", true, 39_000_000)]);
        assert_eq!(story.first_violation, Some(40_000_000));
        assert!(Timeline::from_trace("nothing\n").is_err());
    }

    #[test]
    fn only_a_complete_trace_says_that_all_properties_hold() {
        let (cut, _) = TRACE.split_once("[    50000000]").unwrap();
        assert!(
            render_text(&Timeline::from_trace(cut).unwrap())
                .ends_with("no verdict: the trace ends before the run did\n")
        );
        let complete = format!("{cut}[    50000000] world verdict violations=0\n");
        assert!(render_text(&Timeline::from_trace(&complete).unwrap()).ends_with("all properties hold\n"));
    }
}
