//! The kinds of steps, one file for each topic. A kind is declared once, in the `KINDS` of its topic. The parser, the
//! JSON Schema, `new --steps` and `holdfast-chaos` read that declaration. The driver gives the step its effect.

mod dependencies;
mod disks;
mod expectations;
mod flow;
pub(super) mod keys;
mod leases;
mod links;
mod mistakes;
mod operator;
mod outages;
mod processes;
mod races;
mod seals;
mod setup;
mod sites;
mod snapshots;

use std::collections::BTreeSet;
use std::time::Duration;

pub use dependencies::DependencyAction;
pub use disks::DiskAction;
pub use expectations::ExpectAction;
pub use flow::FlowAction;
use keys::{RawStep, StepFields};
pub use leases::LeaseAction;
pub use links::LinkAction;
pub(super) use mistakes::COMMANDS;
pub use mistakes::{MistakeAction, OperatorCommand};
pub use operator::OperatorAction;
pub use outages::OutageAction;
pub use processes::ProcessAction;
pub use races::{ApiCall, HoldAction, RaceAction};
pub use seals::SealAction;
pub use setup::SetupAction;
pub use sites::SiteAction;
pub use snapshots::SnapshotAction;
use toml::Spanned;

use super::parser::{ParseResult, Parser};
use crate::base::sites::{Site, SiteLayout};

/// The declaration of a kind of step.
#[derive(Debug)]
pub struct StepKind {
    /// Value of `do`.
    pub name: &'static str,
    pub required_keys: &'static [&'static str],
    pub optional_keys: &'static [&'static str],
    /// The description, in the same words as in the manual.
    pub about: &'static str,
    /// The reason why the step cannot run on real processes, if it cannot.
    pub needs_simulator: Option<&'static str>,
    parse: ParseAction,
}

/// Takes the keys of a step, except `do` and `as`. A key that it leaves is an error.
type ParseAction = fn(&mut StepFields<'_, '_>) -> ParseResult<Action>;

const fn step(
    name: &'static str,
    required_keys: &'static [&'static str],
    optional_keys: &'static [&'static str],
    about: &'static str,
    parse: ParseAction,
) -> StepKind {
    StepKind { name, required_keys, optional_keys, about, needs_simulator: None, parse }
}

impl StepKind {
    const fn simulator_only(self, reason: &'static str) -> StepKind {
        StepKind { needs_simulator: Some(reason), ..self }
    }
}

/// Returns all kinds of steps, in the order of the JSON Schema and of `new --steps`.
pub fn all_kinds() -> impl Iterator<Item = &'static StepKind> {
    let topics = [
        flow::KINDS,
        races::KINDS,
        setup::KINDS,
        processes::KINDS,
        links::KINDS,
        disks::KINDS,
        seals::KINDS,
        leases::KINDS,
        operator::KINDS,
        snapshots::KINDS,
        mistakes::KINDS,
        expectations::KINDS,
        outages::KINDS,
        dependencies::KINDS,
        sites::KINDS,
    ];
    topics.into_iter().flatten()
}

/// Returns the kind with the most similar name, if one is similar.
fn suggest_kind(name: &str) -> Option<&'static str> {
    let near = all_kinds().map(|kind| (strsim::jaro_winkler(kind.name, name), kind.name));
    near.filter(|(nearness, _)| *nearness > 0.8).max_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, name)| name)
}

#[derive(Clone, Debug)]
pub struct Step {
    /// Line number in the scenario's file.
    pub line: usize,
    pub kind: &'static StepKind,
    /// Kind and keys of the step, as text.
    pub summary: String,
    pub action: Action,
    /// Name for the nodes of this step, which later steps may use.
    pub bind: Option<String>,
}

/// Effect of a step, by topic.
#[derive(Clone, Debug)]
pub enum Action {
    Flow(FlowAction),
    Race(RaceAction),
    Setup(SetupAction),
    Process(ProcessAction),
    Link(LinkAction),
    Disk(DiskAction),
    Seal(SealAction),
    Lease(LeaseAction),
    Operator(OperatorAction),
    Snapshot(SnapshotAction),
    Mistake(MistakeAction),
    Expect(ExpectAction),
    Outage(OutageAction),
    Dependency(DependencyAction),
    Sites(SiteAction),
}

impl Action {
    /// Returns the time that the step waits for the cluster, which a run with delays and stalls extends. `expect-reads`
    /// has none: it looks at the delays of each read instead.
    pub(super) fn timeout_mut(&mut self) -> Option<&mut Duration> {
        match self {
            Action::Race(action) => action.timeout_mut(),
            Action::Seal(action) => action.timeout_mut(),
            Action::Lease(action) => action.timeout_mut(),
            Action::Snapshot(action) => action.timeout_mut(),
            Action::Mistake(MistakeAction::FollowAdvice { within, .. }) => Some(within),
            Action::Expect(action) => action.timeout_mut(),
            Action::Sites(action) => action.timeout_mut(),
            _ => None,
        }
    }
}

/// The nodes that a step applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeSelector {
    All,
    /// The active node, once there is one.
    Leader,
    /// A random running node that is not active.
    Follower,
    /// A random running node.
    Any,
    /// Random running nodes. The other nodes have no majority without them.
    Quorum,
    /// A node by its number, from 0.
    Node(usize),
    /// The nodes to which an earlier step gave this name.
    Bound(String),
    /// All nodes except these (`others:a,b`).
    Others(Vec<String>),
    /// A random node that is none of these (`other:a,b`).
    Other(Vec<String>),
    /// Nodes of this site (`leader@dr`). Without a site, nodes are chosen at the primary.
    At(Box<NodeSelector>, Site),
}

impl Parser<'_> {
    pub(super) fn parse_steps(
        &self,
        raw: Vec<Spanned<RawStep>>,
        sites: SiteLayout,
        names: &mut BTreeSet<String>,
    ) -> ParseResult<Vec<Step>> {
        raw.into_iter().map(|step| self.parse_step(step.into_inner(), sites, names)).collect()
    }

    fn parse_step(&self, mut raw: RawStep, sites: SiteLayout, names: &mut BTreeSet<String>) -> ParseResult<Step> {
        let (line, summary) = (self.line_of(&raw.kind), raw.summary());
        let bind = match raw.bind.take() {
            Some(name) if is_reserved_word(name.get_ref()) => {
                return Err(self.error(&name, "as", &format!("`{}` already has a meaning", name.get_ref())));
            }
            name => name.map(Spanned::into_inner),
        };
        let name = raw.kind.get_ref();
        let Some(kind) = all_kinds().find(|kind| kind.name == name) else {
            let near = suggest_kind(name).map(|near| format!("; `{near}`?")).unwrap_or_default();
            return Err(self.error(&raw.kind, "do", &format!("no step is called `{name}`{near}")));
        };
        let action = (kind.parse)(&mut StepFields { parser: self, raw: &mut raw, sites, names })?;
        self.reject_unused_keys(&raw)?;
        names.extend(bind.clone());
        Ok(Step { line, kind, summary, action, bind })
    }
}

/// Whether `name` is a word with a fixed meaning in `who`.
fn is_reserved_word(name: &str) -> bool {
    let node = name.strip_prefix('n').is_some_and(|number| number.parse::<usize>().is_ok());
    node || name.contains([':', ',']) || matches!(name, "all" | "leader" | "follower" | "any" | "quorum")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_value(key: &str) -> &'static str {
        match key {
            "who" | "from" | "to" => "\"n1\"",
            "sealed" | "force" => "true",
            "site" => "\"dr\"",
            "loss_percent" => "2.5",
            "calls" => "\"sync\"",
            "seal" => "\"both\"",
            "number" => "2",
            "event" => "\"intent committed\"",
            "count" => "3",
            "times" => "\"2..4\"",
            "steps" | "rival" => "[{ do = \"wait\", for = \"1s\" }]",
            "command" => "\"rotate\"",
            "part" => "\"kms\"",
            "failure" => "\"silent\"",
            "point" => "\"commit\"",
            "request" => "\"PUT sys/seal\"",
            "body" => "{ scope = \"node\" }",
            "status" => "[204]",
            "image" => "\"earlier\"",
            "path" => "\"log\"",
            "as" => "\"name\"",
            _ => "\"2s\"",
        }
    }

    fn try_parse(kind: &str, keys: &[&str]) -> Result<Step, String> {
        let earlier = "[[step]]\ndo = \"image\"\nwho = \"n1\"\nas = \"earlier\"\n";
        let keys: String = keys.iter().map(|key| format!("{key} = {}\n", sample_value(key))).collect();
        let sites = if matches!(kind, "take-over" | "rehearse" | "start-copy" | "rebuild" | "recover-behind") {
            ""
        } else {
            "sites = [3, 3]\n"
        };
        let text = format!("name = \"x\"\nabout = \"y\"\n{sites}{earlier}[[step]]\ndo = \"{kind}\"\n{keys}");
        super::super::parse("x.toml", &text)
            .map(|mut scenario| scenario.steps.remove(1))
            .map_err(|error| error.to_string())
    }

    #[test]
    fn the_parser_accepts_the_steps_of_the_table() {
        for StepKind { name, required_keys: needs, optional_keys: may, .. } in all_kinds() {
            let all: Vec<&str> = needs.iter().chain(*may).copied().collect();
            assert_eq!(try_parse(name, &all).map(drop), Ok(()));
            assert_eq!(try_parse(name, needs).map(drop), Ok(()));
            // The parser does not require `as`. The step itself checks it.
            for missing in needs.iter().filter(|key| **key != "as") {
                let rest: Vec<&str> = needs.iter().filter(|key| *key != missing).copied().collect();
                assert!(try_parse(name, &rest).is_err(), "{name} was accepted without {missing}");
            }
        }
    }

    #[test]
    fn the_manual_describes_every_step_in_the_same_words() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/simulation-reference.md");
        let manual = std::fs::read_to_string(path).unwrap();
        let is_described = |kind: &&StepKind| {
            let (begin, end) = (format!("| `{}` |", kind.name), format!("| {} |", kind.about));
            manual.lines().any(|line| line.starts_with(&begin) && line.ends_with(&end))
        };
        let missing: Vec<&str> = all_kinds().filter(|kind| !is_described(kind)).map(|kind| kind.name).collect();
        assert!(missing.is_empty(), "{missing:?}");
    }

    #[test]
    fn no_two_kinds_have_one_name() {
        let names: BTreeSet<&str> = all_kinds().map(|kind| kind.name).collect();
        assert_eq!(names.len(), all_kinds().count());
    }

    #[test]
    fn each_step_that_waits_for_the_cluster_has_a_timeout() {
        for kind in all_kinds() {
            let waits = kind.required_keys.contains(&"within") && kind.name != "expect-reads";
            let mut step = try_parse(kind.name, kind.required_keys).unwrap();
            assert_eq!(step.action.timeout_mut().is_some(), waits, "see `timeout_mut` for {}", kind.name);
        }
    }

    #[test]
    fn typing_errors_get_a_suggestion() {
        assert_eq!(suggest_kind("full-audit"), Some("full-audit-disk"));
        assert_eq!(suggest_kind("powercut"), Some("power-cut"));
        assert_eq!(suggest_kind("fly"), None);
    }
}
