//! The TOML format of scenarios. A step is a flat table: `do` names its kind, and the kind decides which keys the step
//! has (see [`super::steps`]).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_raft::version::OLDEST;
use serde::Deserialize;
use toml::Spanned;

use super::ranges::{parse_duration, parse_duration_range, parse_number_range};
use super::steps::keys::RawStep;
use super::{Scenario, ScenarioError};
use crate::base::sites::SiteLayout;
use crate::config::installation::AUDIT_DEVICES;
use crate::services::kms::SealConfig;
use crate::workload::access::{self, AccessCallKind};
use crate::workload::events::EventsConfig;
use crate::workload::kv::KvConfig;
use crate::workload::{leases, objects};

/// Parses a scenario. Errors name line and key, and use `file` as the file's name.
pub fn parse(file: &str, text: &str) -> Result<Scenario, ScenarioError> {
    parse_with_nodes(file, text, None)
}

/// Does the same as [`parse`]. `nodes` replaces the scenario's number of nodes.
pub fn parse_with_nodes(file: &str, text: &str, nodes: Option<usize>) -> Result<Scenario, ScenarioError> {
    let raw: RawScenario = toml::from_str(text).map_err(|error| {
        let line = error.span().map_or(1, |span| line_number_at(text, span.start));
        ScenarioError(format!("{file}:{line}: {}", error.message().replace('\n', " ")))
    })?;
    Parser { file, text }.parse_scenario(raw, nodes)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawScenario {
    name: String,
    about: String,
    nodes: Option<Spanned<usize>>,
    sites: Option<Spanned<Vec<usize>>>,
    #[serde(default)]
    bare: bool,
    self_init: Option<Spanned<usize>>,
    kms: Option<Spanned<String>>,
    dr_kms: Option<Spanned<String>>,
    limit: Option<Spanned<String>>,
    latency_max: Option<Spanned<String>>,
    log_kept: Option<u64>,
    performance_multiplier: Option<Spanned<u32>>,
    audit: Option<Spanned<Vec<String>>>,
    #[serde(default)]
    old_release: bool,
    old_version: Option<Spanned<u32>>,
    stalls: Option<bool>,
    #[serde(default)]
    load: RawLoad,
    access: Option<RawAccess>,
    leases: Option<RawLeases>,
    objects: Option<RawObjects>,
    #[serde(default)]
    step: Vec<Spanned<RawStep>>,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
struct RawLoad {
    clients: Option<usize>,
    keys: Option<usize>,
    read_percent: Option<u64>,
    cas_percent: Option<u64>,
    requesters: Option<usize>,
    plugin_clients: Option<usize>,
    subscribers: Option<usize>,
    agents: Option<usize>,
    shown_within: Option<Spanned<String>>,
    pause_max: Option<Spanned<String>>,
    deadline: Option<Spanned<String>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawAccess {
    clients: Option<usize>,
    policies: Option<usize>,
    mounts: Option<usize>,
    newest: Option<usize>,
    uses: Option<Spanned<String>>,
    ttl: Option<Spanned<String>>,
    pause_max: Option<Spanned<String>>,
    deadline: Option<Spanned<String>>,
    acts: Spanned<BTreeMap<String, u64>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawLeases {
    clients: Option<usize>,
    ttl: Option<Spanned<String>>,
    pause_max: Option<Spanned<String>>,
    deadline: Option<Spanned<String>>,
    renew_percent: Option<u64>,
    revoke_percent: Option<u64>,
    aws: Option<bool>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawObjects {
    clients: Option<usize>,
    kinds: Option<Spanned<Vec<String>>>,
    #[serde(default)]
    namespaces: bool,
    pause_max: Option<Spanned<String>>,
    deadline: Option<Spanned<String>>,
}

pub(super) struct Parser<'a> {
    file: &'a str,
    text: &'a str,
}

pub(super) type ParseResult<T> = Result<T, ScenarioError>;

impl Parser<'_> {
    fn parse_scenario(&self, raw: RawScenario, nodes: Option<usize>) -> ParseResult<Scenario> {
        let sites = self.parse_sites(&raw, nodes)?;
        let (kms, dr_kms) = self.parse_seals(&raw, sites)?;
        let is_device = |name: &String| AUDIT_DEVICES.contains(&name.as_str());
        if let Some(devices) = raw.audit.as_ref().filter(|devices| !devices.get_ref().iter().all(is_device)) {
            return Err(self.error(devices, "audit", &format!("expected one of {}", AUDIT_DEVICES.join(", "))));
        }
        if let Some(factor) = raw.performance_multiplier.as_ref().filter(|factor| !(1..=10).contains(factor.get_ref()))
        {
            return Err(self.error(factor, "performance_multiplier", "expected 1 to 10"));
        }
        if let Some(version) =
            raw.old_version.as_ref().filter(|it| !raw.old_release || ![OLDEST - 1, OLDEST].contains(it.get_ref()))
        {
            return Err(self.error(
                version,
                "old_version",
                &format!("expected {} or {OLDEST}, and `old_release = true`", OLDEST - 1),
            ));
        }
        if let Some(expected) = &raw.self_init {
            let can_found = raw.bare && !raw.old_release && kms.is_some_and(SealConfig::is_auto);
            if !can_found || !(1..=sites.node_count()).contains(expected.get_ref()) {
                let what = "expected at most the number of nodes, with `bare = true`, a `kms` and no `old_release`";
                return Err(self.error(expected, "self_init", what));
            }
        }
        let or = |text: &Option<Spanned<String>>, key, default: u64| match text {
            Some(text) => self.parse_value(text, key, parse_duration),
            None => Ok(Duration::from_millis(default)),
        };
        let load = KvConfig {
            clients: raw.load.clients.unwrap_or(3),
            keys: raw.load.keys.unwrap_or(4),
            read_percent: raw.load.read_percent.unwrap_or(40),
            cas_percent: raw.load.cas_percent.unwrap_or(20),
            pause_max: or(&raw.load.pause_max, "pause_max", 80)?,
            deadline: or(&raw.load.deadline, "deadline", 6000)?,
            requesters: raw.load.requesters.unwrap_or(0),
            plugin_clients: raw.load.plugin_clients.unwrap_or(0),
            events: EventsConfig {
                subscribers: raw.load.subscribers.unwrap_or(0),
                agents: raw.load.agents.unwrap_or(0),
                shown_within: Some(or(&raw.load.shown_within, "shown_within", 0)?).filter(|time| !time.is_zero()),
            },
        };
        let objects = raw.objects.as_ref().map(|objects| self.parse_objects(objects, &raw, sites)).transpose()?;
        let access = raw.access.map(|access| self.parse_access(access)).transpose()?;
        let leases = raw.leases.map(|leases| self.parse_leases(&leases)).transpose()?;
        let mut names = BTreeSet::new();
        let steps = self.parse_steps(raw.step, sites, &mut names)?;
        Ok(Scenario {
            name: raw.name,
            about: raw.about,
            nodes: sites.node_count(),
            sites,
            bare: raw.bare,
            self_init: raw.self_init.map(Spanned::into_inner),
            kms,
            dr_kms,
            limit: or(&raw.limit, "limit", 180_000)?,
            latency_max: or(&raw.latency_max, "latency_max", 4)?,
            log_kept: raw.log_kept,
            performance_multiplier: raw.performance_multiplier.map_or(1, Spanned::into_inner),
            audit: raw.audit.map(Spanned::into_inner).unwrap_or_default(),
            old_release: raw.old_release,
            old_version: raw.old_version.map_or(OLDEST, Spanned::into_inner),
            stalls: raw.stalls,
            load,
            access,
            leases,
            objects,
            steps,
        })
    }

    /// Returns the number of nodes at each site. `nodes` replaces the scenario's number of nodes.
    fn parse_sites(&self, raw: &RawScenario, nodes: Option<usize>) -> ParseResult<SiteLayout> {
        let Some(sites) = &raw.sites else {
            let given = raw.nodes.clone().unwrap_or_else(|| Spanned::new(0..0, 3));
            return match nodes.unwrap_or(*given.get_ref()) {
                nodes @ 1..=9 => Ok(SiteLayout::single(nodes)),
                _ => Err(self.error(&given, "nodes", "expected 1 to 9 nodes")),
            };
        };
        let wrong = |what: &str| Err(self.error(sites, "sites", what));
        match *sites.get_ref().as_slice() {
            _ if raw.nodes.is_some() || nodes.is_some() => {
                wrong("this key gives the number of nodes: leave out `nodes`")
            }
            _ if raw.bare => wrong("a scenario with two sites cannot be `bare`"),
            [main @ 1..=8, dr @ 1..=8] if main + dr <= 9 => Ok(SiteLayout { main, dr, dr2: 0 }),
            [_, _, _] if raw.kms.is_some() || raw.dr_kms.is_some() => wrong("three sites cannot have a KMS"),
            [main @ 1..=7, dr @ 1..=7, dr2 @ 1..=7] if main + dr + dr2 <= 9 => Ok(SiteLayout { main, dr, dr2 }),
            _ => wrong("expected two or three numbers of nodes, together at most 9, like [3, 3]"),
        }
    }

    /// Returns the seals of both sites. If `main` has a KMS, `dr` has the second one, unless the scenario says otherwise.
    fn parse_seals(
        &self,
        raw: &RawScenario,
        sites: SiteLayout,
    ) -> ParseResult<(Option<SealConfig>, Option<SealConfig>)> {
        let kms = raw.kms.as_ref().map(|text| self.parse_value(text, "kms", parse_seal_config)).transpose()?;
        match &raw.dr_kms {
            None => Ok((kms, kms.filter(|kms| kms.is_auto()).map(|_| SealConfig::Second))),
            Some(text) if !sites.is_multi_site() => Err(self.error(text, "dr_kms", NEEDS_SITES)),
            Some(text) => {
                Ok((kms.or(Some(SealConfig::Shares)), Some(self.parse_value(text, "dr_kms", parse_seal_config)?)))
            }
        }
    }

    fn parse_access(&self, raw: RawAccess) -> ParseResult<access::AccessConfig> {
        let or = |text: &Option<Spanned<String>>, key, default: u64| match text {
            Some(text) => self.parse_value(text, key, parse_duration),
            None => Ok(Duration::from_millis(default)),
        };
        let mut acts = Vec::new();
        for (name, weight) in raw.acts.get_ref() {
            let kind = AccessCallKind::from_name(name);
            acts.push((kind.ok_or_else(|| self.error(&raw.acts, name, "unknown act"))?, *weight));
        }
        if acts.iter().all(|(_, weight)| *weight == 0) {
            return Err(self.error(&raw.acts, "acts", "expected at least one act"));
        }
        Ok(access::AccessConfig {
            clients: raw.clients.unwrap_or(4),
            policies: raw.policies.unwrap_or(2).max(1),
            mounts: raw.mounts.unwrap_or(1).max(1),
            newest: raw.newest.unwrap_or(4),
            uses: raw.uses.map_or(Ok(0..1), |text| self.parse_value(&text, "uses", parse_number_range))?,
            ttl: raw.ttl.map_or(Ok(MINUTE..MINUTE), |text| self.parse_value(&text, "ttl", parse_duration_range))?,
            pause_max: or(&raw.pause_max, "pause_max", 60)?,
            deadline: or(&raw.deadline, "deadline", 6000)?,
            acts,
        })
    }

    fn parse_leases(&self, raw: &RawLeases) -> ParseResult<leases::LeaseConfig> {
        let or = |text: &Option<Spanned<String>>, key, default: u64| match text {
            Some(text) => self.parse_value(text, key, parse_duration),
            None => Ok(Duration::from_millis(default)),
        };
        let ttl = match &raw.ttl {
            Some(text) => self.parse_value(text, "ttl", parse_duration_range)?,
            None => Duration::from_secs(10)..Duration::from_secs(40),
        };
        Ok(leases::LeaseConfig {
            clients: raw.clients.unwrap_or(3),
            ttl,
            pause_max: or(&raw.pause_max, "pause_max", 500)?,
            deadline: or(&raw.deadline, "deadline", 15_000)?,
            renew_percent: raw.renew_percent.unwrap_or(20),
            revoke_percent: raw.revoke_percent.unwrap_or(10),
            aws: raw.aws.unwrap_or(false),
        })
    }

    fn parse_objects(
        &self,
        raw: &RawObjects,
        scenario: &RawScenario,
        sites: SiteLayout,
    ) -> ParseResult<objects::ObjectsConfig> {
        let or = |text: &Option<Spanned<String>>, key, default: u64| {
            text.as_ref().map_or(Ok(Duration::from_millis(default)), |text| self.parse_value(text, key, parse_duration))
        };
        let has_audit = scenario.audit.as_ref().is_some_and(|devices| !devices.get_ref().is_empty());
        let obstacle = |kind: &objects::kinds::ObjectKind| {
            kind.unsupported_reason(scenario.leases.is_some(), has_audit, sites.is_multi_site())
        };
        let all = objects::kinds::KINDS.iter();
        let kinds = match &raw.kinds {
            None => all.filter(|kind| kind.is_default && obstacle(kind).is_none()).collect(),
            Some(names) if names.get_ref().is_empty() => return Err(self.error(names, "kinds", "expected a kind")),
            Some(names) => {
                let named = |name: &String| {
                    let wrong = |why: &str| self.error(names, "kinds", &format!("`{name}` {why}"));
                    let kind =
                        all.clone().find(|kind| kind.name == name).ok_or_else(|| wrong("is no kind of object"))?;
                    obstacle(kind).map_or(Ok(kind), |why| Err(wrong(why)))
                };
                names.get_ref().iter().map(named).collect::<ParseResult<_>>()?
            }
        };
        Ok(objects::ObjectsConfig {
            clients: raw.clients.unwrap_or(4),
            kinds,
            namespaces: raw.namespaces,
            pause_max: or(&raw.pause_max, "pause_max", 100)?,
            deadline: or(&raw.deadline, "deadline", 2000)?,
        })
    }

    pub(super) fn require_key<T>(
        &self,
        value: Option<Spanned<T>>,
        kind: &Spanned<String>,
        key: &str,
    ) -> ParseResult<Spanned<T>> {
        value.ok_or_else(|| self.error(kind, key, &format!("`{}` needs this key", kind.get_ref())))
    }

    pub(super) fn parse_value<T>(
        &self,
        text: &Spanned<String>,
        key: &str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> ParseResult<T> {
        parse(text.get_ref()).map_err(|what| self.error(text, key, &what))
    }

    pub(super) fn line_of<T>(&self, value: &Spanned<T>) -> usize {
        line_number_at(self.text, value.span().start)
    }

    pub(super) fn error<T>(&self, at: &Spanned<T>, key: &str, what: &str) -> ScenarioError {
        self.error_at(at.span().start, key, what)
    }

    pub(super) fn error_at(&self, at: usize, key: &str, what: &str) -> ScenarioError {
        ScenarioError(format!("{}:{}: {key}: {what}", self.file, line_number_at(self.text, at)))
    }
}

pub(super) const NEEDS_SITES: &str = "this needs two sites, like `sites = [3, 3]`";

pub(super) fn parse_seal_config(text: &str) -> Result<SealConfig, String> {
    SealConfig::from_name(text).ok_or_else(|| "expected shares, first, no-more, both, moving or second".to_string())
}

/// TTL of tokens, if the scenario sets none.
const MINUTE: Duration = Duration::from_secs(60);

fn line_number_at(text: &str, at: usize) -> usize {
    text.as_bytes()[..at.min(text.len())].iter().filter(|byte| **byte == b'\n').count() + 1
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::sites::Site;
    use crate::scenario::steps::{Action, FlowAction, NodeSelector, ProcessAction};

    const HEAD: &str = "name = \"x\"\nabout = \"y\"\n";

    fn parse_error(rest: &str) -> String {
        parse("x.toml", &format!("{HEAD}{rest}")).expect_err("must not parse").to_string()
    }

    #[test]
    fn a_scenario_parses() {
        let text = "[[step]]\ndo = \"crash\"\nwho = \"leader\"\nas = \"dead\"\n[[step]]\ndo = \"repeat\"\ntimes = \"2..4\"\n\
                    steps = [{ do = \"wait\", for = \"1s..2s\" }, { do = \"start\", who = \"dead\" }]\n";
        let scenario = parse("x.toml", &format!("{HEAD}{text}")).unwrap();
        assert_eq!(scenario.nodes, 3);
        assert_eq!((scenario.steps[0].line, scenario.steps[0].bind.as_deref()), (4, Some("dead")));
        assert!(
            matches!(&scenario.steps[1].action, Action::Flow(FlowAction::Repeat { times, steps }) if *times == (2..4) && steps.len() == 2)
        );
    }

    #[test]
    fn a_scenario_has_one_site_or_two() {
        let crash = |who: &str| format!("sites = [3, 1]\nkms = \"first\"\n[[step]]\ndo = \"crash\"\nwho = \"{who}\"\n");
        let two = parse("x.toml", &format!("{HEAD}{}", crash("leader@dr"))).unwrap();
        assert_eq!((two.nodes, two.sites.nodes(Site::Dr), two.dr_kms), (4, 3..4, Some(SealConfig::Second)));
        assert!(
            matches!(&two.steps[0].action, Action::Process(ProcessAction::Crash(NodeSelector::At(who, Site::Dr))) if **who == NodeSelector::Leader)
        );
        assert_eq!(parse_error(&crash("all@moon")), "x.toml:7: who: there is no site `moon`: expected main or dr");
        assert_eq!(parse_error(&crash("n1@dr")), "x.toml:7: who: `n1` names its nodes without a site");
        for sites in [
            "[3]",
            "[3, 0]",
            "[5, 5]",
            "[1, 1, 1, 1]",
            "[1, 1, 1]\nkms = \"first\"",
            "[3, 3]\nnodes = 6",
            "[3, 3]\nbare = true",
        ] {
            assert!(parse_error(&format!("sites = {sites}\n")).starts_with("x.toml:3: sites: "), "{sites}");
        }
        assert_eq!(parse_error("[[step]]\ndo = \"replicate\"\n"), format!("x.toml:4: do: {NEEDS_SITES}"));
        assert!(parse_error("sites = [1, 1, 1]\n[[step]]\ndo = \"replicate\"\n").ends_with("not with three"));
        assert_eq!(parse_error("dr_kms = \"first\"\n"), format!("x.toml:3: dr_kms: {NEEDS_SITES}"));
    }

    #[test]
    fn errors_name_line_and_key() {
        assert!(parse_error("node = 3\n").starts_with("x.toml:3: unknown field `node`"));
        assert_eq!(parse_error("performance_multiplier = 0\n"), "x.toml:3: performance_multiplier: expected 1 to 10");
        assert!(parse_error("self_init = 3\n").starts_with("x.toml:3: self_init: expected at most"));
        assert_eq!(parse_error("nodes = 12\n"), "x.toml:3: nodes: expected 1 to 9 nodes");
        assert_eq!(parse_error("[[step]]\ndo = \"fly\"\n"), "x.toml:4: do: no step is called `fly`");
        assert_eq!(parse_error("[[step]]\ndo = \"crash\"\n"), "x.toml:4: who: `crash` needs this key");
        let dead = "[[step]]\ndo = \"crash\"\nwho = \"dead\"\n";
        assert!(
            parse_error(dead).starts_with("x.toml:5: who: no earlier step has `as = \"dead\"`: expected all, leader")
        );
        let named = "[[step]]\ndo = \"crash\"\nwho = \"any\"\nas = \"leader\"\n";
        assert_eq!(parse_error(named), "x.toml:6: as: `leader` already has a meaning");
        assert_eq!(parse_error("[[step]]\ndo = \"init\"\nwho = \"all\"\n"), "x.toml:5: who: `init` has no such key");
        let weeks = "[[step]]\ndo = \"wait\"\nfor = \"3w\"\n";
        assert!(parse_error(weeks).starts_with("x.toml:5: for: `3w` is no duration: expected"));
        assert_eq!(parse_error("[access]\nacts = { fly = 1 }\n"), "x.toml:4: fly: unknown act");
        assert_eq!(parse_error("[access]\nacts = { use = 0 }\n"), "x.toml:4: acts: expected at least one act");
        assert!(parse_error("[[step]]\ndo = \"wait\"\nfore = \"3s\"\n").starts_with("x.toml:5: unknown field `fore`"));
    }
}
