//! The keys that steps can have: their types, their parsers and their JSON Schemas. A key means the same in each step.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use holdfast_base::text::split_list;
use serde::Deserialize;
use serde_json::{Value, json};
use toml::Spanned;

use super::NodeSelector;
use crate::base::sites::{Site, SiteLayout};
use crate::fault::DiskFault;
use crate::fault::dependencies::{DEPENDENCIES, FAILURES};
use crate::scenario::parser::{ParseResult, Parser, parse_seal_config};
use crate::scenario::ranges::{parse_duration, parse_duration_range};
use crate::services::kms::{self, SealConfig};

/// A step as its file has it, with the keys of all kinds of steps.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::scenario) struct RawStep {
    #[serde(rename = "do")]
    pub(super) kind: Spanned<String>,
    #[serde(rename = "as")]
    pub(super) bind: Option<Spanned<String>>,
    pub(super) who: Option<Spanned<String>>,
    pub(super) from: Option<Spanned<String>>,
    pub(super) to: Option<Spanned<String>>,
    #[serde(rename = "for")]
    pub(super) span: Option<Spanned<String>>,
    pub(super) within: Option<Spanned<String>>,
    pub(super) at: Option<Spanned<String>>,
    pub(super) site: Option<Spanned<String>>,
    pub(super) force: Option<Spanned<bool>>,
    pub(super) sealed: Option<Spanned<bool>>,
    pub(super) loss_percent: Option<Spanned<f64>>,
    pub(super) latency_max: Option<Spanned<String>>,
    pub(super) sync: Option<Spanned<String>>,
    pub(super) calls: Option<Spanned<String>>,
    pub(super) path: Option<Spanned<String>>,
    pub(super) image: Option<Spanned<String>>,
    pub(super) count: Option<Spanned<usize>>,
    pub(super) event: Option<Spanned<String>>,
    pub(super) by: Option<Spanned<String>>,
    pub(super) seal: Option<Spanned<String>>,
    pub(super) number: Option<Spanned<u8>>,
    pub(super) times: Option<Spanned<String>>,
    pub(super) steps: Option<Spanned<Vec<Spanned<RawStep>>>>,
    pub(super) rival: Option<Spanned<Vec<Spanned<RawStep>>>>,
    pub(super) part: Option<Spanned<String>>,
    pub(super) failure: Option<Spanned<String>>,
    pub(super) point: Option<Spanned<String>>,
    pub(super) command: Option<Spanned<String>>,
    pub(super) request: Option<Spanned<String>>,
    pub(super) body: Option<Spanned<serde_json::Value>>,
    pub(super) status: Option<Spanned<Vec<u16>>>,
}

impl RawStep {
    /// Returns the step in a few words, for traces.
    pub(super) fn summary(&self) -> String {
        let keys = [
            ("", &self.who),
            ("", &self.site),
            ("at ", &self.point),
            ("", &self.request),
            ("", &self.command),
            ("", &self.part),
            ("", &self.failure),
            ("from ", &self.from),
            ("to ", &self.to),
            ("for ", &self.span),
            ("", &self.at),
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

impl Parser<'_> {
    /// Reports keys that this kind of step does not have.
    pub(super) fn reject_unused_keys(&self, raw: &RawStep) -> ParseResult<()> {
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
        left("at", text(&raw.at))?;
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
        left("part", text(&raw.part))?;
        left("failure", text(&raw.failure))?;
        left("point", text(&raw.point))?;
        left("command", text(&raw.command))?;
        left("request", text(&raw.request))?;
        left("body", raw.body.as_ref().map(Spanned::span))?;
        left("status", raw.status.as_ref().map(Spanned::span))?;
        left("rival", raw.rival.as_ref().map(Spanned::span))?;
        left("steps", raw.steps.as_ref().map(Spanned::span))
    }
}

/// The keys of one step. Each can be taken once.
pub(super) struct StepFields<'a, 'p> {
    pub(super) parser: &'a Parser<'p>,
    pub(super) raw: &'a mut RawStep,
    pub(super) sites: SiteLayout,
    /// The names that earlier steps gave with `as`.
    pub(super) names: &'a mut BTreeSet<String>,
}

impl StepFields<'_, '_> {
    pub(super) fn take_key(
        &mut self,
        key: &str,
        field: impl Fn(&mut RawStep) -> Option<Spanned<String>>,
    ) -> ParseResult<Spanned<String>> {
        let value = field(self.raw);
        self.parser.require_key(value, &self.raw.kind, key)
    }

    pub(super) fn take_selector(&mut self) -> ParseResult<NodeSelector> {
        let text = self.take_key("who", |raw| raw.who.take())?;
        self.parse_selector(&text, "who")
    }

    pub(super) fn take_optional_selector(&mut self) -> ParseResult<Option<NodeSelector>> {
        self.raw.who.is_some().then(|| self.take_selector()).transpose()
    }

    pub(super) fn take_site(&mut self) -> ParseResult<Site> {
        let text = self.take_key("site", |raw| raw.site.take())?;
        self.parser.parse_value(&text, "site", |text| parse_site(text, self.sites))
    }

    pub(super) fn take_force_flag(&mut self) -> bool {
        self.raw.force.take().is_some_and(Spanned::into_inner)
    }

    pub(super) fn take_source_nodes(&mut self) -> ParseResult<NodeSelector> {
        let text = self.take_key("from", |raw| raw.from.take())?;
        self.parse_selector(&text, "from")
    }

    pub(super) fn take_target_nodes(&mut self) -> ParseResult<NodeSelector> {
        let text = self.take_key("to", |raw| raw.to.take())?;
        self.parse_selector(&text, "to")
    }

    pub(super) fn take_duration_range(&mut self) -> ParseResult<Range<Duration>> {
        let text = self.take_key("for", |raw| raw.span.take())?;
        self.parser.parse_value(&text, "for", parse_duration_range)
    }

    pub(super) fn take_timeout(&mut self) -> ParseResult<Duration> {
        let text = self.take_key("within", |raw| raw.within.take())?;
        self.parser.parse_value(&text, "within", parse_duration)
    }

    pub(super) fn take_sync_latency(&mut self) -> ParseResult<Range<Duration>> {
        let text = self.take_key("sync", |raw| raw.sync.take())?;
        self.parser.parse_value(&text, "sync", parse_duration_range)
    }

    pub(super) fn take_path(&mut self) -> ParseResult<String> {
        Ok(self.take_key("path", |raw| raw.path.take())?.into_inner())
    }

    pub(super) fn take_clock_offset(&mut self) -> ParseResult<Duration> {
        let text = self.take_key("by", |raw| raw.by.take())?;
        self.parser.parse_value(&text, "by", parse_duration)
    }

    pub(super) fn take_event_name(&mut self) -> ParseResult<String> {
        let text = self.take_key("event", |raw| raw.event.take())?;
        if EVENTS.contains(&text.get_ref().as_str()) {
            return Ok(text.into_inner());
        }
        Err(self.parser.error(&text, "event", &format!("expected one of {}", EVENTS.join(", "))))
    }

    pub(super) fn take_image_name(&mut self) -> ParseResult<String> {
        let text = self.take_key("image", |raw| raw.image.take())?;
        if self.names.contains(text.get_ref()) {
            return Ok(text.into_inner());
        }
        Err(self.parser.error(&text, "image", "no earlier step has this name as its `as`"))
    }

    pub(super) fn take_count(&mut self) -> ParseResult<usize> {
        let count = self.raw.count.take();
        Ok(self.parser.require_key(count, &self.raw.kind, "count")?.into_inner())
    }

    pub(super) fn take_seal_config(&mut self) -> ParseResult<SealConfig> {
        let text = self.take_key("seal", |raw| raw.seal.take())?;
        self.parser.parse_value(&text, "seal", parse_seal_config)
    }

    /// Returns the number of the KMS, or `None` for all.
    pub(super) fn take_kms_number(&mut self) -> ParseResult<Option<u8>> {
        match self.raw.number.take() {
            Some(number) if !(1..=kms::COUNT).contains(number.get_ref()) => {
                Err(self.parser.error(&number, "number", "expected 1 or 2"))
            }
            number => Ok(number.map(Spanned::into_inner)),
        }
    }

    pub(super) fn take_sealed_flag(&mut self) -> bool {
        self.raw.sealed.take().is_some_and(Spanned::into_inner)
    }

    pub(super) fn take_packet_loss(&mut self) -> ParseResult<u64> {
        let Some(percent) = self.raw.loss_percent.take() else { return Ok(0) };
        match *percent.get_ref() {
            loss if (0.0..=100.0).contains(&loss) => Ok((loss * 1e4) as u64),
            _ => Err(self.parser.error(&percent, "loss_percent", "expected 0 to 100")),
        }
    }

    pub(super) fn take_latency_max(&mut self) -> ParseResult<Option<Duration>> {
        let Some(text) = self.raw.latency_max.take() else { return Ok(None) };
        self.parser.parse_value(&text, "latency_max", parse_duration).map(Some)
    }

    pub(super) fn take_disk_fault(&mut self) -> ParseResult<DiskFault> {
        let text = self.take_key("calls", |raw| raw.calls.take())?;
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
        let known_list = |names: &str| match split_list(names).next() {
            Some(_) => split_list(names).map(known).collect::<Result<_, _>>(),
            None => Err("expected names after the colon, which earlier steps gave with `as`".to_string()),
        };
        let last = self.sites.node_count();
        let choices = format!(
            "expected all, leader, follower, any, quorum, one node from n1 to n{last}, a name that an earlier `as` gave, \
             others:NAME,NAME or other:NAME,NAME"
        );
        let who = |text: &str| match text {
            "all" => Ok(NodeSelector::All),
            "leader" => Ok(NodeSelector::Leader),
            "follower" => Ok(NodeSelector::Follower),
            "any" => Ok(NodeSelector::Any),
            "quorum" => Ok(NodeSelector::Quorum),
            _ => match (text.split_once(':'), text.strip_prefix('n').and_then(|number| number.parse::<usize>().ok())) {
                (Some(("others", names)), _) => known_list(names).map(NodeSelector::Others),
                (Some(("other", names)), _) => known_list(names).map(NodeSelector::Other),
                (_, Some(number)) if (1..=last).contains(&number) => Ok(NodeSelector::Node(number - 1)),
                (_, Some(_)) => Err(format!("there is no node `{text}`: {choices}")),
                _ => known(text).map(NodeSelector::Bound).map_err(|error| format!("{error}: {choices}")),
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

/// Returns the JSON Schema of a key of the step `kind`.
pub(in crate::scenario) fn key_schema(kind: &str, key: &str) -> Value {
    match key {
        "who" | "from" | "to" => json!({ "$ref": "#/$defs/who" }),
        "for" | "sync" => json!({ "$ref": "#/$defs/durations" }),
        "within" | "latency_max" | "by" | "at" => json!({ "$ref": "#/$defs/duration" }),
        "times" => json!({ "$ref": "#/$defs/numbers" }),
        "sealed" | "force" => json!({ "type": "boolean" }),
        "site" => json!({ "enum": Site::ALL.map(Site::name) }),
        "loss_percent" => json!({ "type": "number", "minimum": 0, "maximum": 100 }),
        "seal" => json!({ "$ref": "#/$defs/seal" }),
        "number" => json!({ "enum": [1, 2] }),
        "event" => json!({ "enum": EVENTS }),
        "calls" => json!({ "enum": ["sync", "write", "read"] }),
        "count" => json!({ "type": "integer", "minimum": 0 }),
        "steps" | "rival" => json!({ "type": "array", "items": { "$ref": "#/$defs/step" } }),
        "point" => json!({ "$ref": "#/$defs/point" }),
        "request" => json!({ "type": "string", "pattern": format!("^({}) [^/]", METHODS.join("|")) }),
        "command" => json!({ "enum": super::COMMANDS.map(|(name, _)| name) }),
        "part" => json!({ "enum": Vec::from_iter(DEPENDENCIES.iter().map(|dependency| dependency.name)) }),
        "failure" => json!({ "enum": FAILURES.map(|(name, _)| name) }),
        "body" => json!({ "type": "object" }),
        "status" => json!({ "type": "array", "items": { "type": "integer" } }),
        "image" => {
            json!({ "type": "string", "description": format!("the `as` of the earlier step that saved the data for `{kind}`") })
        }
        _ => json!({ "type": "string" }),
    }
}

/// Events at which `crash-at` can kill a node.
const EVENTS: [&str; 3] = ["intent committed", "intent carried out", "result committed"];

/// Methods of the request of a step `call`.
pub(super) const METHODS: [&str; 4] = ["GET", "POST", "PUT", "DELETE"];
