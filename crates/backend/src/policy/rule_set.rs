//! The rules of some policies, each with its policy. An [`Acl`] merges rules and forgets where they came from; an
//! explanation needs both forms.

use std::sync::Arc;

use super::acl::{Acl, PolicyLayer, expand_rule_paths};
use super::capability::Capability;
use super::explanation::Explanation;
use super::folder::Overlap;
use super::parse::{PathRule, Policy};
use super::path::lowercase_segments;
use super::pattern::Pattern;
use super::template;
use crate::logical::Operation;
use holdfast_base::runtime::UnixTime;

/// Stands for the value of a template. No path contains this character.
const PLACEHOLDER: &str = "\0";

pub struct RuleSet {
    pub acl: Acl,
    rules: Vec<SourceRule>,
}

/// One rule of one policy.
pub struct SourceRule {
    pub policy: Arc<Policy>,
    /// Position among the rules of the policy.
    pub index: usize,
    /// See [`PolicyLayer::prefix`].
    pub prefix: String,
    /// The path with the prefix and the values of its templates; `None` if a value is missing or not allowed.
    pub filled_path: Option<String>,
    is_expired: bool,
}

/// The path and operation for which rules are searched.
#[derive(Clone, Copy)]
pub struct RuleQuery<'a> {
    pub path: &'a str,
    pub operation: Operation,
    /// See [`EndpointTerms::caseless`](super::EndpointTerms::caseless).
    pub caseless: &'a [usize],
}

/// The reason why a rule with the needed capability did not allow a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NearMiss {
    /// The rule is for a secret of KV version 2, but lacks this segment behind the mount.
    KvSegment(String),
    /// The rule matches, but another rule has a higher priority.
    Outranked,
    Expired,
    /// A template has no value for the caller.
    Template,
    /// The rule matches only paths below the path.
    OnlyBelow,
    /// The rule matches only a folder above the path.
    OnlyAbove,
    /// The rule differs in upper and lower case.
    Case,
    /// The rule has a `*` in its middle.
    InnerStar,
}

impl RuleSet {
    /// The arguments are those of [`Acl::with_templates`].
    pub fn new(policies: &[Arc<Policy>], now: UnixTime, value: &dyn Fn(&str) -> Option<String>) -> RuleSet {
        RuleSet::from_layers(&[PolicyLayer { prefix: "", policies }], now, &|_, name| value(name))
    }

    /// The arguments are those of [`Acl::from_layers`].
    pub fn from_layers(
        layers: &[PolicyLayer<'_>],
        now: UnixTime,
        value: &dyn Fn(usize, &str) -> Option<String>,
    ) -> RuleSet {
        let mut rules = Vec::new();
        let budget = template::TemplateBudget::of_policies();
        for (position, PolicyLayer { prefix, policies }) in layers.iter().enumerate() {
            let limited = |name: &str| budget.look_up(|| value(position, name));
            for policy in *policies {
                rules.extend(policy.rules.iter().enumerate().map(|(index, rule)| SourceRule {
                    policy: Arc::clone(policy),
                    index,
                    prefix: prefix.to_string(),
                    filled_path:
                        expand_rule_paths(policy, rule, &limited).pop().map(|(path, _)| format!("{prefix}{path}")),
                    is_expired: rule.expires.is_some_and(|end| end <= now),
                }));
            }
        }
        RuleSet { acl: Acl::from_layers(layers, now, value), rules }
    }

    /// Returns the rules that match paths with this beginning. With `open_templates`, a template without a value matches any.
    pub fn overlaps(&self, start: &str, open_templates: bool) -> Vec<(&SourceRule, Overlap)> {
        let start = self.acl.with_prefix(start);
        let overlap = |rule: &SourceRule| match &rule.filled_path {
            Some(path) => Overlap::new(path, &start),
            None => Overlap::new(&rule.shape().filter(|_| open_templates)?, &start),
        };
        self.rules.iter().filter(|rule| !rule.is_expired).filter_map(|rule| Some((rule, overlap(rule)?))).collect()
    }

    /// Does the same as [`Acl::below`].
    #[must_use]
    pub fn below(self, prefix: &str) -> RuleSet {
        RuleSet { acl: self.acl.below(prefix), rules: self.rules }
    }

    pub fn rule_count(&self) -> usize {
        self.rules.len()
    }

    /// Returns the rules that were merged into the rule of an explanation.
    pub fn deciding_rules<'a>(
        &'a self,
        explanation: &'a Explanation,
        caseless: &'a [usize],
    ) -> impl Iterator<Item = &'a SourceRule> {
        let caseless = self.acl.shift_segments(caseless);
        self.rules.iter().filter(move |rule| rule.has_decided(explanation, &caseless))
    }

    /// Returns the rules whose templates have no value here, but which may match the path for some entity.
    pub fn open_templates<'a>(&'a self, query: RuleQuery<'a>) -> impl Iterator<Item = &'a SourceRule> {
        let (path, caseless) = (self.acl.with_prefix(query.path), self.acl.shift_segments(query.caseless));
        self.rules.iter().filter(move |rule| {
            let query = RuleQuery { path: &path, operation: query.operation, caseless: &caseless };
            rule.filled_path.is_none() && !rule.is_expired && rule.may_match(query)
        })
    }

    /// Returns the rules that grant the capability and were probably meant for the path. `kv_mount` is the path's mount
    /// if that is a KV engine of version 2.
    pub fn near_misses<'a>(
        &'a self,
        needed: Capability,
        query: RuleQuery<'a>,
        explanation: &'a Explanation,
        kv_mount: Option<&'a str>,
    ) -> impl Iterator<Item = (&'a SourceRule, NearMiss)> {
        let (path, caseless) = (self.acl.with_prefix(query.path), self.acl.shift_segments(query.caseless));
        let kv_mount = kv_mount.map(|mount| self.acl.with_prefix(mount));
        self.rules.iter().filter_map(move |rule| {
            let query = RuleQuery { path: &path, operation: query.operation, caseless: &caseless };
            if rule.has_decided(explanation, &caseless) || !rule.rule().capabilities.has(needed) {
                return None;
            }
            Some((rule, rule.near_miss(query, kv_mount.as_deref())?))
        })
    }
}

impl SourceRule {
    /// Returns the rule as it is written.
    pub fn rule(&self) -> &PathRule {
        &self.policy.rules[self.index]
    }

    /// Returns the name of the policy, behind the path to its namespace.
    pub fn policy_name(&self) -> String {
        format!("{}{}", self.prefix, self.policy.name)
    }

    pub fn grants(&self, operation: Operation) -> bool {
        Capability::for_operation(operation).is_some_and(|needed| self.rule().capabilities.has(needed))
    }

    fn has_decided(&self, explanation: &Explanation, caseless: &[usize]) -> bool {
        let (Some(own), Some(merged), false) = (&self.filled_path, &explanation.rule, self.is_expired) else {
            return false;
        };
        *own == merged.path
            || !caseless.is_empty() && lowercase_segments(own, caseless) == lowercase_segments(&merged.path, caseless)
    }

    /// Returns false only if the rule matches the path with no values of its templates.
    fn may_match(&self, query: RuleQuery<'_>) -> bool {
        // This test allocates nothing, and a rehearsal asks for millions of paths.
        let (plain, rest) =
            (self.rule().path.split(['{', '+']).next().unwrap_or_default(), query.path.strip_prefix(&self.prefix));
        if query.caseless.is_empty() && !rest.is_some_and(|rest| rest.starts_with(plain)) {
            return false;
        }
        // An endpoint may also check the path without its slash.
        self.shape().is_some_and(|shape| {
            query.matches(&shape, query.path) || query.matches(&shape, query.path.trim_end_matches('/'))
        })
    }

    /// Returns a pattern that matches the rule's paths for all values of its templates.
    fn shape(&self) -> Option<String> {
        let (rule, allowed) = (self.rule(), self.policy.in_templates);
        let filled = template::fill(&rule.path, allowed, &|_| Some(PLACEHOLDER.to_string()))?;
        let is_unbounded = allowed.slashes || allowed.wildcards || rule.capabilities.has(Capability::Deny);
        let mut segments = Vec::new();
        for segment in filled.path.split('/') {
            match segment.split_once(PLACEHOLDER) {
                None => segments.push(segment.to_string()),
                Some((start, end)) if is_unbounded || end.ends_with('*') => {
                    segments.push(format!("{}*", start.trim_end_matches('+')));
                    break;
                }
                Some(_) => segments.push("+".to_string()),
            }
        }
        Some(format!("{}{}", self.prefix, segments.join("/")))
    }

    fn near_miss(&self, query: RuleQuery<'_>, kv_mount: Option<&str>) -> Option<NearMiss> {
        let Some(own) = self.filled_path.as_deref() else {
            return self.may_match(query).then_some(NearMiss::Template);
        };
        let path = query.path;
        if query.matches(own, path) {
            return Some(if self.is_expired { NearMiss::Expired } else { NearMiss::Outranked });
        }
        if let Some(mount) = kv_mount
            && let Some((segment, name)) = path.strip_prefix(mount).and_then(|rest| rest.split_once('/'))
            && (query.matches(own, &format!("{mount}{name}"))
                || query.operation.lists() && query.matches(own, &format!("{mount}data/{name}")))
        {
            return Some(NearMiss::KvSegment(segment.to_string()));
        }
        let folder = format!("{}/", own.trim_end_matches('/'));
        if query.matches(own, &format!("{path}/")) {
            Some(NearMiss::OnlyBelow)
        } else if !own.ends_with('*') && query.matches(&format!("{folder}*"), path) {
            Some(NearMiss::OnlyAbove)
        } else if query.matches(&own.to_lowercase(), &path.to_lowercase()) {
            Some(NearMiss::Case)
        } else {
            query.matches(&own.replace("/*/", "/+/"), path).then_some(NearMiss::InnerStar)
        }
    }
}

impl RuleQuery<'_> {
    /// Returns whether the path of a rule matches `path`, whatever the priority of the rule is.
    fn matches(&self, rule: &str, path: &str) -> bool {
        let (rule, path) = (lowercase_segments(rule, self.caseless), lowercase_segments(path, self.caseless));
        let pattern = Pattern::parse(&rule);
        let matches = |path: &str| pattern.as_ref().map_or(rule == path, |pattern| pattern.matches(path));
        matches(&path) || self.operation.lists() && path.strip_suffix('/').is_some_and(matches)
    }
}

impl NearMiss {
    /// Returns the name of the reason in the API.
    pub fn code(&self) -> &'static str {
        match self {
            NearMiss::KvSegment(_) => "kv_segment",
            NearMiss::Outranked => "outranked",
            NearMiss::Expired => "expired",
            NearMiss::Template => "template",
            NearMiss::OnlyBelow => "only_below",
            NearMiss::OnlyAbove => "only_above",
            NearMiss::Case => "case",
            NearMiss::InnerStar => "inner_star",
        }
    }

    /// Returns the reason as a sentence.
    pub fn message(&self) -> String {
        let text = match self {
            NearMiss::KvSegment(segment) => {
                return format!("The mount is KV version 2: the rule needs \"{segment}/\" behind the mount's path.");
            }
            NearMiss::Outranked => "The rule matches, but only the rule with the highest priority applies.",
            NearMiss::Expired => "The rule has expired.",
            NearMiss::Template => {
                "A template of the rule has no value for this caller, or one with \"/\", \"*\" or \"+\". The \
                 policy's setting allow_slashes_in_identity_templates permits \"/\"."
            }
            NearMiss::OnlyBelow => "The rule matches only the paths below this path.",
            NearMiss::OnlyAbove => "The rule matches no paths below its own: that needs \"/*\" at its end.",
            NearMiss::Case => "The rule differs from the path in upper and lower case.",
            NearMiss::InnerStar => "A \"*\" is a wildcard only at the end of a rule; \"+\" matches one segment.",
        };
        text.to_string()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Map;

    use super::*;
    use crate::policy::{AclRequest, EndpointTerms};

    fn rule_set(rules: &str) -> RuleSet {
        let policy = Arc::new(Policy::parse("p", rules).unwrap());
        RuleSet::new(&[policy], UnixTime(1_000_000_000_000_000_000), &|_| None)
    }

    /// Returns the reason for a denied request, and the reasons of the rules that came close.
    fn explain(rules: &str, operation: Operation, path: &str) -> String {
        let rules = rule_set(rules);
        let request = AclRequest { operation, path, data: &Map::new(), wrap_ttl: None };
        let explanation = rules.acl.explain(&request, &EndpointTerms::new(path, None, None, None, &[]));
        assert!(!explanation.allowed, "{path}");
        let needed = Capability::for_operation(operation).unwrap();
        let close = rules.near_misses(needed, RuleQuery { path, operation, caseless: &[] }, &explanation, Some("kv/"));
        let codes: Vec<&str> = close.map(|(_, miss)| miss.code()).collect();
        format!("{}: {}", explanation.reason.code(), codes.join(" "))
    }

    #[test]
    fn the_usual_mistakes_come_close() {
        for (rule, expected) in [
            ("kv/app/db", "no_rule: kv_segment"),
            ("kv/app/*", "no_rule: kv_segment"),
            ("kv/data/app/db/*", "no_rule: only_below"),
            ("kv/data/app", "no_rule: only_above"),
            ("kv/data/App/*", "no_rule: case"),
            ("kv/data/*/db", "no_rule: inner_star"),
            ("kv/data/{{identity.entity.name}}/*", "no_rule: template"),
            ("kv/data/{{identity.entity.name}}", "no_rule: "),
            ("kv/data/other/*", "no_rule: "),
        ] {
            let rules = format!("path {rule:?} {{ capabilities = [\"read\"] }}");
            assert_eq!(explain(&rules, Operation::Read, "kv/data/app/db"), expected, "{rule}");
        }
        let list = r#"path "kv/data/*" { capabilities = ["list"] }"#;
        assert_eq!(explain(list, Operation::List, "kv/metadata/app/"), "no_rule: kv_segment");
    }

    #[test]
    fn each_refusal_has_its_reason() {
        for (rules, expected) in [
            (r#"path "a/*" { policy = "read" } path "a/b" { policy = "deny" }"#, "denied: outranked"),
            (
                r#"path "a/*" { policy = "read" } path "a/+" { capabilities = ["list"] }"#,
                "missing_capability: outranked",
            ),
            (r#"path "a/b" { policy = "read" expiration = "2000-01-01T00:00:00Z" }"#, "no_rule: expired"),
            (r#"path "a/b" { policy = "read" min_wrapping_ttl = "1s" }"#, "wrapping: "),
            (r#"path "a/b" { policy = "read" required_parameters = ["x"] }"#, "missing_parameter: "),
        ] {
            assert_eq!(explain(rules, Operation::Read, "a/b"), expected, "{rules}");
        }
        assert_eq!(explain(r#"path "sys/*" { policy = "write" }"#, Operation::Read, "sys/audit"), "missing_sudo: ");
        let legacy = r#"path "sys/policy/*" { policy = "read" } path "sys/policies/*" { policy = "deny" }"#;
        assert_eq!(explain(legacy, Operation::Read, "sys/policy/a"), "denied: outranked");
    }

    #[test]
    fn a_templated_deny_may_match_any_depth() {
        let query = RuleQuery { path: "a/b/c/d", operation: Operation::Read, caseless: &[] };
        let count = |word: &str| {
            let rules = rule_set(&format!("path \"a/{{{{identity.entity.name}}}}/d\" {{ policy = {word:?} }}"));
            rules.open_templates(query).count()
        };
        assert_eq!((count("read"), count("deny")), (0, 1));
    }
}
