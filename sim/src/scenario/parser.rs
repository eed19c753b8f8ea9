//! The TOML format of scenarios. A step is a flat table: `do` names its kind, and the kind decides which keys the step
//! has.

mod races;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use serde::Deserialize;
use toml::Spanned;

use super::ranges::{parse_duration, parse_duration_range, parse_number_range};
use super::step_kinds::{EVENTS, suggest_kind};
use super::{Action, HoldAction, NodeSelector, Scenario, ScenarioError, SiteAction, Step};
use crate::base::sites::{Site, SiteLayout};
use crate::config::installation::AUDIT_DEVICES;
use crate::fault::{AuditFault, DiskFault, KmsFaultMode, ServiceFaultMode};
use crate::services::kms::{self, SealConfig};
use crate::workload::access::{self, AccessCallKind};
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
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawObjects {
    clients: Option<usize>,
    kinds: Option<Spanned<Vec<String>>>,
    pause_max: Option<Spanned<String>>,
    deadline: Option<Spanned<String>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawStep {
    #[serde(rename = "do")]
    kind: Spanned<String>,
    #[serde(rename = "as")]
    bind: Option<Spanned<String>>,
    who: Option<Spanned<String>>,
    from: Option<Spanned<String>>,
    to: Option<Spanned<String>>,
    #[serde(rename = "for")]
    span: Option<Spanned<String>>,
    within: Option<Spanned<String>>,
    site: Option<Spanned<String>>,
    force: Option<Spanned<bool>>,
    sealed: Option<Spanned<bool>>,
    loss_percent: Option<Spanned<f64>>,
    latency_max: Option<Spanned<String>>,
    sync: Option<Spanned<String>>,
    calls: Option<Spanned<String>>,
    path: Option<Spanned<String>>,
    image: Option<Spanned<String>>,
    count: Option<Spanned<usize>>,
    event: Option<Spanned<String>>,
    by: Option<Spanned<String>>,
    seal: Option<Spanned<String>>,
    number: Option<Spanned<u8>>,
    times: Option<Spanned<String>>,
    steps: Option<Spanned<Vec<Spanned<RawStep>>>>,
    rival: Option<Spanned<Vec<Spanned<RawStep>>>>,
    point: Option<Spanned<String>>,
    request: Option<Spanned<String>>,
    body: Option<Spanned<serde_json::Value>>,
    status: Option<Spanned<Vec<u16>>>,
}

impl RawStep {
    /// Returns the step in a few words, for traces.
    fn summary(&self) -> String {
        let keys = [
            ("", &self.who),
            ("", &self.site),
            ("at ", &self.point),
            ("", &self.request),
            ("from ", &self.from),
            ("to ", &self.to),
            ("for ", &self.span),
            ("within ", &self.within),
            ("latency ", &self.latency_max),
            ("", &self.sync),
            ("", &self.calls),
            ("in ", &self.path),
            ("", &self.image),
            ("times ", &self.times),
        ];
        let keys = keys.into_iter().filter_map(|(word, value)| Some(format!(" {word}{}", value.as_ref()?.get_ref())));
        std::iter::once(self.kind.get_ref().clone()).chain(keys).collect()
    }
}

struct Parser<'a> {
    file: &'a str,
    text: &'a str,
}

type ParseResult<T> = Result<T, ScenarioError>;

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
        if let Some(version) = raw.old_version.as_ref().filter(|it| !raw.old_release || ![1, 3].contains(it.get_ref()))
        {
            return Err(self.error(version, "old_version", "expected 1 or 3, and `old_release = true`"));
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
            kms,
            dr_kms,
            limit: or(&raw.limit, "limit", 180_000)?,
            latency_max: or(&raw.latency_max, "latency_max", 4)?,
            log_kept: raw.log_kept,
            performance_multiplier: raw.performance_multiplier.map_or(1, Spanned::into_inner),
            audit: raw.audit.map(Spanned::into_inner).unwrap_or_default(),
            old_release: raw.old_release,
            old_version: raw.old_version.map_or(1, Spanned::into_inner),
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
            pause_max: or(&raw.pause_max, "pause_max", 100)?,
            deadline: or(&raw.deadline, "deadline", 2000)?,
        })
    }

    fn parse_steps(
        &self,
        raw: Vec<Spanned<RawStep>>,
        sites: SiteLayout,
        names: &mut BTreeSet<String>,
    ) -> ParseResult<Vec<Step>> {
        raw.into_iter().map(|step| self.parse_step(step.into_inner(), sites, names)).collect()
    }

    fn parse_step(&self, mut raw: RawStep, sites: SiteLayout, names: &mut BTreeSet<String>) -> ParseResult<Step> {
        let line = line_number_at(self.text, raw.kind.span().start);
        let kind = raw.kind.get_ref().clone();
        let words = raw.summary();
        let bind = match raw.bind.take() {
            Some(name) if is_reserved_word(name.get_ref()) => {
                return Err(self.error(&name, "as", &format!("`{}` already has a meaning", name.get_ref())));
            }
            name => name.map(Spanned::into_inner),
        };
        let action = match kind.as_str() {
            "repeat" => {
                let times = self.require_key(raw.times.take(), &raw.kind, "times")?;
                let steps = self.require_key(raw.steps.take(), &raw.kind, "steps")?.into_inner();
                let steps = self.parse_steps(steps, sites, names)?;
                Action::Repeat { times: self.parse_value(&times, "times", parse_number_range)?, steps }
            }
            "race" => self.race(&mut raw, sites, names)?,
            _ => self.parse_action(&kind, &mut raw, sites, names)?,
        };
        self.reject_unused_keys(&raw)?;
        names.extend(bind.clone());
        Ok(Step { line, summary: words, action, bind })
    }

    fn parse_action(
        &self,
        kind: &str,
        raw: &mut RawStep,
        sites: SiteLayout,
        names: &BTreeSet<String>,
    ) -> ParseResult<Action> {
        let mut fields = StepFields { parser: self, raw, sites, names };
        Ok(match kind {
            "wait" => Action::Wait(fields.span()?),
            "init" => Action::Init,
            "unseal" => Action::Unseal(fields.selector()?),
            "mount" => Action::Mount,
            "start-load" => Action::StartLoad,
            "stop-load" => Action::StopLoad,
            "crash" => Action::Crash(fields.selector()?),
            "start" => Action::Start { who: fields.selector()?, sealed: fields.sealed() },
            "power-cut" => Action::PowerCut(fields.selector()?),
            "pause" => Action::Pause { who: fields.selector()?, span: fields.span()? },
            "cut" => Action::Cut { from: fields.source_nodes()?, to: fields.target_nodes()? },
            "isolate" => Action::Isolate(fields.selector()?),
            "heal-links" => Action::HealLinks,
            "degrade" => Action::Degrade {
                who: fields.selector()?,
                loss_millionths: fields.loss()?,
                latency_max: fields.latency_max()?,
            },
            "slow-disk" => Action::Disk { who: fields.selector()?, fault: DiskFault::SlowSync(fields.sync()?) },
            "stuck-disk" => Action::Disk { who: fields.selector()?, fault: DiskFault::StuckSync },
            "failing-disk" => Action::Disk { who: fields.selector()?, fault: fields.failing_calls()? },
            "full-disk" => Action::Disk { who: fields.selector()?, fault: DiskFault::Full },
            "nearly-full-disk" => Action::Disk { who: fields.selector()?, fault: DiskFault::NearlyFull },
            "full-audit-disk" => Action::Audit { who: fields.selector()?, fault: AuditFault::FullDisk },
            "deaf-collector" => Action::Audit { who: fields.selector()?, fault: AuditFault::DeafCollector },
            "heal-audit" => Action::Audit { who: fields.selector()?, fault: AuditFault::None },
            "heal-disk" => Action::HealDisk(fields.selector()?),
            "rot" => Action::Rot { who: fields.selector()?, path: fields.path()? },
            "wipe" => Action::Wipe(fields.selector()?),
            "recover" => Action::Recover(fields.selector()?),
            "image" => Action::Image(fields.selector()?),
            "restore-image" => Action::RestoreImage(fields.image()?),
            "readdress" => Action::Readdress(fields.selector()?),
            "upgrade" => Action::Upgrade(fields.selector()?),
            "expect-risen" => Action::ExpectRisen(fields.within()?),
            "expect-not-risen" => Action::ExpectNotRisen(fields.span()?),
            "seal" => Action::Seal,
            "lose-answers" => Action::LoseAnswers(fields.span()?),
            "services-up" => Action::Services(ServiceFaultMode::Well),
            "services-shaky" => Action::Services(ServiceFaultMode::Shaky),
            "services-down" => Action::Services(ServiceFaultMode::Down),
            "revoke-leases" => Action::RevokeLeases,
            "rotate-root" => Action::RotateRoot,
            "crash-at" => Action::CrashAt { event: fields.event()?, within: fields.within()? },
            "clock-ahead" => Action::MoveClock { who: fields.selector()?, by: fields.clock_offset()?, back: false },
            "clock-back" => Action::MoveClock { who: fields.selector()?, by: fields.clock_offset()?, back: true },
            "kms-up" => Action::Kms { number: fields.kms_number()?, mood: KmsFaultMode::Well },
            "kms-down" => Action::Kms { number: fields.kms_number()?, mood: KmsFaultMode::Down },
            "kms-slow" => Action::Kms { number: fields.kms_number()?, mood: KmsFaultMode::Slow },
            "kms-throttles" => Action::Kms { number: fields.kms_number()?, mood: KmsFaultMode::Throttling },
            "kms-flaps" => Action::Kms { number: fields.kms_number()?, mood: KmsFaultMode::Flapping },
            "kms-refuses" => Action::Kms { number: fields.kms_number()?, mood: KmsFaultMode::Refusing },
            "kms-key-disabled" => Action::Kms { number: fields.kms_number()?, mood: KmsFaultMode::Disabled },
            "kms-key-replaced" => Action::Kms { number: fields.kms_number()?, mood: KmsFaultMode::Replaced },
            "configure" => Action::Configure { who: fields.selector()?, seal: fields.seal()? },
            "reload" => Action::Reload(fields.selector()?),
            "lift" => Action::Lift(fields.selector()?),
            "migrate" => Action::Migrate(if fields.raw.who.is_some() { Some(fields.selector()?) } else { None }),
            "expect-seal" => {
                Action::ExpectSeal { who: fields.selector()?, seal: fields.seal()?, within: fields.within()? }
            }
            "step-down" => Action::StepDown,
            "remove-peer" => Action::RemovePeer(fields.selector()?),
            "clean-up-dead" => Action::CleanUpDead,
            "expect-peers" => Action::ExpectPeers { count: fields.count()?, within: fields.within()? },
            "save-snapshot" => Action::SaveSnapshot(fields.selector()?),
            "restore-snapshot" => Action::RestoreSnapshot {
                image: fields.image()?,
                who: if fields.raw.who.is_some() { Some(fields.selector()?) } else { None },
            },
            "take-over" if sites.is_multi_site() => {
                return Err(self.error(&fields.raw.kind, "do", "`take-over` works only without `sites`"));
            }
            "take-over" => Action::TakeOver { image: fields.image()?, who: fields.selector()? },
            "schedule-snapshots" => Action::ScheduleSnapshots(match fields.raw.within {
                Some(_) => fields.within()?,
                None => Duration::from_secs(2),
            }),
            "expect-snapshots" => Action::ExpectSnapshots { count: fields.count()?, within: fields.within()? },
            "expect-full" => Action::ExpectFull { who: fields.selector()?, within: fields.within()? },
            "generate-root" => Action::GenerateRoot,
            "make-shares" => Action::MakeShares,
            "replace-shares" => Action::ReplaceShares(fields.selector()?),
            "wait-active" => Action::WaitActive(fields.within()?),
            "progress" => Action::Progress { who: fields.selector()?, within: fields.within()? },
            "expect-reads" => {
                Action::ExpectReads { who: fields.selector()?, span: fields.span()?, within: fields.within()? }
            }
            "expect-no-active" => Action::ExpectNoActive(fields.span()?),
            "expect-sealed" => Action::ExpectSealed { who: fields.selector()?, within: fields.within()? },
            "expect-shares" => Action::ExpectShares { who: fields.selector()?, within: fields.within()? },
            "expect-refusal" => Action::ExpectRefusal { who: fields.selector()?, within: fields.within()? },
            "expect-removed" => Action::ExpectRemoved { who: fields.selector()?, within: fields.within()? },
            "replicate" => fields.parse_site_action(|_| Ok(SiteAction::Replicate))?,
            "demote" => fields.parse_site_action(|it| Ok(SiteAction::Demote(it.site()?)))?,
            "promote" => {
                fields.parse_site_action(|it| Ok(SiteAction::Promote { site: it.site()?, force: it.force() }))?
            }
            "follow" => fields.parse_site_action(|it| Ok(SiteAction::Follow(it.site()?)))?,
            "revoke-secondary" => fields.parse_site_action(|_| Ok(SiteAction::RevokeSecondary))?,
            "cut-sites" => fields.parse_site_action(|_| Ok(SiteAction::CutSites))?,
            "expect-in-step" => fields.parse_site_action(|it| Ok(SiteAction::ExpectInStep(it.within()?)))?,
            "expect-secondary" => fields
                .parse_site_action(|it| Ok(SiteAction::ExpectSecondary { site: it.site()?, within: it.within()? }))?,
            "expect-fenced" => fields
                .parse_site_action(|it| Ok(SiteAction::ExpectFenced { site: it.site()?, within: it.within()? }))?,
            "expect-no-promotion" => fields.parse_site_action(|it| Ok(SiteAction::ExpectNoPromotion(it.site()?)))?,
            "operate-freely" => fields.parse_site_action(|it| {
                let times = it.take("times", |raw| raw.times.take())?;
                let rounds = self.parse_value(&times, "times", parse_number_range)?;
                Ok(SiteAction::OperateFreely {
                    least: rounds.start,
                    most: rounds.end.saturating_sub(1).max(rounds.start),
                })
            })?,
            "hold" => fields.hold()?,
            "wait-held" => Action::Hold(HoldAction::Await { point: fields.point()?, within: fields.within()? }),
            "release" => Action::Hold(HoldAction::Release(fields.point()?)),
            "call" => fields.call()?,
            "choose" => Action::Choose(fields.selector()?),
            "abandon" => Action::Abandon(fields.selector()?),
            _ => {
                let near = suggest_kind(kind).map(|near| format!("; `{near}`?")).unwrap_or_default();
                return Err(self.error(&fields.raw.kind, "do", &format!("no step is called `{kind}`{near}")));
            }
        })
    }

    /// Reports keys that this kind of step does not have.
    fn reject_unused_keys(&self, raw: &RawStep) -> ParseResult<()> {
        let kind = raw.kind.get_ref();
        let left = |key: &str, span: Option<Range<usize>>| match span {
            Some(span) => Err(self.error_at(span.start, key, &format!("`{kind}` has no such key"))),
            None => Ok(()),
        };
        let text = |value: &Option<Spanned<String>>| value.as_ref().map(Spanned::span);
        left("who", text(&raw.who))?;
        left("from", text(&raw.from))?;
        left("to", text(&raw.to))?;
        left("for", text(&raw.span))?;
        left("within", text(&raw.within))?;
        left("site", text(&raw.site))?;
        left("force", raw.force.as_ref().map(Spanned::span))?;
        left("sealed", raw.sealed.as_ref().map(Spanned::span))?;
        left("loss_percent", raw.loss_percent.as_ref().map(Spanned::span))?;
        left("latency_max", text(&raw.latency_max))?;
        left("sync", text(&raw.sync))?;
        left("calls", text(&raw.calls))?;
        left("path", text(&raw.path))?;
        left("image", text(&raw.image))?;
        left("event", text(&raw.event))?;
        left("by", text(&raw.by))?;
        left("count", raw.count.as_ref().map(Spanned::span))?;
        left("seal", text(&raw.seal))?;
        left("number", raw.number.as_ref().map(Spanned::span))?;
        left("times", text(&raw.times))?;
        left("point", text(&raw.point))?;
        left("request", text(&raw.request))?;
        left("body", raw.body.as_ref().map(Spanned::span))?;
        left("status", raw.status.as_ref().map(Spanned::span))?;
        left("rival", raw.rival.as_ref().map(Spanned::span))?;
        left("steps", raw.steps.as_ref().map(Spanned::span))
    }

    fn require_key<T>(&self, value: Option<Spanned<T>>, kind: &Spanned<String>, key: &str) -> ParseResult<Spanned<T>> {
        value.ok_or_else(|| self.error(kind, key, &format!("`{}` needs this key", kind.get_ref())))
    }

    fn parse_value<T>(
        &self,
        text: &Spanned<String>,
        key: &str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> ParseResult<T> {
        parse(text.get_ref()).map_err(|what| self.error(text, key, &what))
    }

    fn error<T>(&self, at: &Spanned<T>, key: &str, what: &str) -> ScenarioError {
        self.error_at(at.span().start, key, what)
    }

    fn error_at(&self, at: usize, key: &str, what: &str) -> ScenarioError {
        ScenarioError(format!("{}:{}: {key}: {what}", self.file, line_number_at(self.text, at)))
    }
}

/// The keys of one step. Each can be taken once.
struct StepFields<'a, 'p> {
    parser: &'a Parser<'p>,
    raw: &'a mut RawStep,
    sites: SiteLayout,
    names: &'a BTreeSet<String>,
}

impl StepFields<'_, '_> {
    fn take(
        &mut self,
        key: &str,
        field: impl Fn(&mut RawStep) -> Option<Spanned<String>>,
    ) -> ParseResult<Spanned<String>> {
        let value = field(self.raw);
        self.parser.require_key(value, &self.raw.kind, key)
    }

    fn selector(&mut self) -> ParseResult<NodeSelector> {
        let text = self.take("who", |raw| raw.who.take())?;
        self.parse_selector(&text, "who")
    }

    /// Reads a step that needs two sites.
    fn parse_site_action(&mut self, read: impl FnOnce(&mut Self) -> ParseResult<SiteAction>) -> ParseResult<Action> {
        if !self.sites.is_multi_site() {
            return Err(self.parser.error(&self.raw.kind, "do", NEEDS_SITES));
        }
        if self.sites.dr2 > 0 && self.raw.kind.get_ref() != "operate-freely" {
            return Err(self.parser.error(&self.raw.kind, "do", "this step works only with two sites, not with three"));
        }
        read(self).map(Action::Sites)
    }

    fn site(&mut self) -> ParseResult<Site> {
        let text = self.take("site", |raw| raw.site.take())?;
        self.parser.parse_value(&text, "site", |text| parse_site(text, self.sites))
    }

    fn force(&mut self) -> bool {
        self.raw.force.take().is_some_and(Spanned::into_inner)
    }

    fn source_nodes(&mut self) -> ParseResult<NodeSelector> {
        let text = self.take("from", |raw| raw.from.take())?;
        self.parse_selector(&text, "from")
    }

    fn target_nodes(&mut self) -> ParseResult<NodeSelector> {
        let text = self.take("to", |raw| raw.to.take())?;
        self.parse_selector(&text, "to")
    }

    fn span(&mut self) -> ParseResult<Range<Duration>> {
        let text = self.take("for", |raw| raw.span.take())?;
        self.parser.parse_value(&text, "for", parse_duration_range)
    }

    fn within(&mut self) -> ParseResult<Duration> {
        let text = self.take("within", |raw| raw.within.take())?;
        self.parser.parse_value(&text, "within", parse_duration)
    }

    fn sync(&mut self) -> ParseResult<Range<Duration>> {
        let text = self.take("sync", |raw| raw.sync.take())?;
        self.parser.parse_value(&text, "sync", parse_duration_range)
    }

    fn path(&mut self) -> ParseResult<String> {
        Ok(self.take("path", |raw| raw.path.take())?.into_inner())
    }

    fn clock_offset(&mut self) -> ParseResult<Duration> {
        let text = self.take("by", |raw| raw.by.take())?;
        self.parser.parse_value(&text, "by", parse_duration)
    }

    fn event(&mut self) -> ParseResult<String> {
        let text = self.take("event", |raw| raw.event.take())?;
        if EVENTS.contains(&text.get_ref().as_str()) {
            return Ok(text.into_inner());
        }
        Err(self.parser.error(&text, "event", &format!("expected one of {}", EVENTS.join(", "))))
    }

    fn image(&mut self) -> ParseResult<String> {
        let text = self.take("image", |raw| raw.image.take())?;
        if self.names.contains(text.get_ref()) {
            return Ok(text.into_inner());
        }
        Err(self.parser.error(&text, "image", "no earlier step has this name as its `as`"))
    }

    fn count(&mut self) -> ParseResult<usize> {
        let count = self.raw.count.take();
        Ok(self.parser.require_key(count, &self.raw.kind, "count")?.into_inner())
    }

    fn seal(&mut self) -> ParseResult<SealConfig> {
        let text = self.take("seal", |raw| raw.seal.take())?;
        self.parser.parse_value(&text, "seal", parse_seal_config)
    }

    /// Returns the number of the KMS, or `None` for all.
    fn kms_number(&mut self) -> ParseResult<Option<u8>> {
        match self.raw.number.take() {
            Some(number) if !(1..=kms::COUNT).contains(number.get_ref()) => {
                Err(self.parser.error(&number, "number", "expected 1 or 2"))
            }
            number => Ok(number.map(Spanned::into_inner)),
        }
    }

    fn sealed(&mut self) -> bool {
        self.raw.sealed.take().is_some_and(Spanned::into_inner)
    }

    fn loss(&mut self) -> ParseResult<u64> {
        let Some(percent) = self.raw.loss_percent.take() else { return Ok(0) };
        match *percent.get_ref() {
            loss if (0.0..=100.0).contains(&loss) => Ok((loss * 1e4) as u64),
            _ => Err(self.parser.error(&percent, "loss_percent", "expected 0 to 100")),
        }
    }

    fn latency_max(&mut self) -> ParseResult<Option<Duration>> {
        let Some(text) = self.raw.latency_max.take() else { return Ok(None) };
        self.parser.parse_value(&text, "latency_max", parse_duration).map(Some)
    }

    fn failing_calls(&mut self) -> ParseResult<DiskFault> {
        let text = self.take("calls", |raw| raw.calls.take())?;
        self.parser.parse_value(&text, "calls", |text| match text {
            "sync" => Ok(DiskFault::FailSync),
            "write" => Ok(DiskFault::FailWrite),
            "read" => Ok(DiskFault::FailRead),
            _ => Err("expected sync, write or read".to_string()),
        })
    }

    fn parse_selector(&self, text: &Spanned<String>, key: &str) -> ParseResult<NodeSelector> {
        let known = |name: &str| match self.names.contains(name) {
            true => Ok(name.to_string()),
            false => Err(format!("no earlier step has `as = \"{name}\"`")),
        };
        let who = |text: &str| match text {
            "all" => Ok(NodeSelector::All),
            "leader" => Ok(NodeSelector::Leader),
            "follower" => Ok(NodeSelector::Follower),
            "any" => Ok(NodeSelector::Any),
            "quorum" => Ok(NodeSelector::Quorum),
            _ => match (text.split_once(':'), text.strip_prefix('n').and_then(|number| number.parse::<usize>().ok())) {
                (Some(("others", names)), _) => {
                    names.split(',').map(known).collect::<Result<_, _>>().map(NodeSelector::Others)
                }
                (Some(("other", names)), _) => {
                    names.split(',').map(known).collect::<Result<_, _>>().map(NodeSelector::Other)
                }
                (_, Some(number)) if (1..=self.sites.node_count()).contains(&number) => {
                    Ok(NodeSelector::Node(number - 1))
                }
                (_, Some(_)) => Err(format!("there is no node `{text}`")),
                _ => known(text).map(NodeSelector::Bound),
            },
        };
        self.parser.parse_value(text, key, |text| match text.split_once('@').filter(|_| self.sites.is_multi_site()) {
            None => who(text),
            Some((nodes, at)) => match who(nodes)? {
                NodeSelector::Node(_) | NodeSelector::Bound(_) => {
                    Err(format!("`{nodes}` names its nodes without a site"))
                }
                who => Ok(NodeSelector::At(Box::new(who), parse_site(at, self.sites)?)),
            },
        })
    }
}

fn parse_site(text: &str, sites: SiteLayout) -> Result<Site, String> {
    let names: Vec<&str> = sites.all().map(Site::name).collect();
    let site = sites.all().find(|site| site.name() == text);
    site.ok_or_else(|| format!("there is no site `{text}`: expected {}", names.join(" or ")))
}

const NEEDS_SITES: &str = "this needs two sites, like `sites = [3, 3]`";

fn parse_seal_config(text: &str) -> Result<SealConfig, String> {
    SealConfig::from_name(text).ok_or_else(|| "expected shares, first, no-more, both, moving or second".to_string())
}

/// TTL of tokens, if the scenario sets none.
const MINUTE: Duration = Duration::from_secs(60);

/// Whether `name` is a word with a fixed meaning in `who`.
fn is_reserved_word(name: &str) -> bool {
    let node = name.strip_prefix('n').is_some_and(|number| number.parse::<usize>().is_ok());
    node || name.contains([':', ',']) || matches!(name, "all" | "leader" | "follower" | "any" | "quorum")
}

fn line_number_at(text: &str, at: usize) -> usize {
    text.as_bytes()[..at.min(text.len())].iter().filter(|byte| **byte == b'\n').count() + 1
}

#[cfg(test)]
mod tests {
    use super::*;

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
            matches!(&scenario.steps[1].action, Action::Repeat { times, steps } if *times == (2..4) && steps.len() == 2)
        );
    }

    #[test]
    fn a_scenario_has_one_site_or_two() {
        let crash = |who: &str| format!("sites = [3, 1]\nkms = \"first\"\n[[step]]\ndo = \"crash\"\nwho = \"{who}\"\n");
        let two = parse("x.toml", &format!("{HEAD}{}", crash("leader@dr"))).unwrap();
        assert_eq!((two.nodes, two.sites.nodes(Site::Dr), two.dr_kms), (4, 3..4, Some(SealConfig::Second)));
        assert!(
            matches!(&two.steps[0].action, Action::Crash(NodeSelector::At(who, Site::Dr)) if **who == NodeSelector::Leader)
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
        assert_eq!(parse_error("nodes = 12\n"), "x.toml:3: nodes: expected 1 to 9 nodes");
        assert_eq!(parse_error("[[step]]\ndo = \"fly\"\n"), "x.toml:4: do: no step is called `fly`");
        assert_eq!(parse_error("[[step]]\ndo = \"crash\"\n"), "x.toml:4: who: `crash` needs this key");
        let dead = "[[step]]\ndo = \"crash\"\nwho = \"dead\"\n";
        assert_eq!(parse_error(dead), "x.toml:5: who: no earlier step has `as = \"dead\"`");
        let named = "[[step]]\ndo = \"crash\"\nwho = \"any\"\nas = \"leader\"\n";
        assert_eq!(parse_error(named), "x.toml:6: as: `leader` already has a meaning");
        assert_eq!(parse_error("[[step]]\ndo = \"init\"\nwho = \"all\"\n"), "x.toml:5: who: `init` has no such key");
        let hours = "[[step]]\ndo = \"wait\"\nfor = \"3h\"\n";
        assert_eq!(parse_error(hours), "x.toml:5: for: `h` is no unit of time: us, ms, s or m");
        assert_eq!(parse_error("[access]\nacts = { fly = 1 }\n"), "x.toml:4: fly: unknown act");
        assert_eq!(parse_error("[access]\nacts = { use = 0 }\n"), "x.toml:4: acts: expected at least one act");
        assert!(parse_error("[[step]]\ndo = \"wait\"\nfore = \"3s\"\n").starts_with("x.toml:5: unknown field `fore`"));
    }
}
