//! Merges the rules of several policies, so that a request needs one lookup.

use std::borrow::Cow;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Map, Value};

use super::aliases::find_ancestor_denial;
use super::capability::{Capabilities, Capability};
use super::control_group::Factor;
use super::explanation::MergedRule;
use super::grants::{Grant, Grants, PolicySource};
use super::lists::ListRules;
use super::parameters::Parameters;
use super::parse::{PathRule, Policy};
use super::path::{lowercase_policy_name, lowercase_segments};
use super::pattern::Pattern;
use super::pattern_table::PatternTable;
use super::template::{AllowedChars, BudgetExceeded, TemplateBudget};
use super::{name, root_paths, template};
use crate::logical::Operation;
use crate::logical::route::Field;
use crate::logical::snapshot::read_parameter;
use holdfast_base::runtime::UnixTime;
use holdfast_base::text::glob::matches_glob;

/// The merged rules of several policies. The default allows nothing.
///
/// Selects the rule that applies to a request. The order is: the rule with exactly this path; for a list, the rule with
/// the path without its trailing slash; the matching pattern with the highest [priority](Pattern::priority). Rules with
/// the same path are merged over all policies, and `deny` in one of them wins. A `deny` on a pattern that does not
/// apply is ignored.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Acl {
    root: bool,
    /// See [`Acl::below`].
    prefix: String,
    exact: BTreeMap<Box<str>, Rule>,
    patterns: PatternTable<Rule>,
    /// Time at which the next rule expires; then the ACL has to be built again.
    until: Option<UnixTime>,
    /// Whether the path of a rule would change in lower case.
    has_capitals: bool,
    has_denials: bool,
    /// Bytes that the values of templates have added to the paths, and those of copied rules.
    template_bytes: usize,
    template_error: Option<BudgetExceeded>,
    /// The policies to which the grants of the rules refer.
    sources: Vec<PolicySource>,
    /// A rule grants nothing if a value of its templates is empty or has a slash, but it may narrow a wider rule. If the
    /// caller has such a value, a request must also pass these rules, which take each value as it is.
    ceiling: Option<Box<Acl>>,
    /// All rules without a prefix, if [`Acl::below`] has dropped some and any rule denies.
    unprefixed: Option<Box<Acl>>,
    /// See [`Acl::with_approval`].
    approved: Vec<Factor>,
}

/// The policies that a caller has in one namespace.
#[derive(Clone)]
pub struct PolicyLayer<'a> {
    /// The path from the token's namespace down to that of the policies, with its slash.
    pub prefix: &'a str,
    pub policies: &'a [Arc<Policy>],
}

/// The parts of a request that policies check.
#[derive(Clone, Copy, Debug)]
pub struct AclRequest<'a> {
    /// A write counts as a create or an update, by the engine's existence check.
    pub operation: Operation,
    /// The whole canonical path.
    pub path: &'a str,
    pub data: &'a Map<String, Value>,
    /// Wrapping TTL that the client asked for.
    pub wrap_ttl: Option<Duration>,
}

impl AclRequest<'_> {
    /// Returns whether this is a read in a loaded snapshot that also needs `recover`, because the secret may have been
    /// destroyed since. A cubbyhole has only the caller's own secrets.
    pub(super) fn reads_past_secret(&self) -> bool {
        self.operation == Operation::Read
            && read_parameter(self.data).is_some()
            && !["sys/", "cubbyhole/"].iter().any(|mount| self.path.starts_with(mount))
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    /// True if the request is allowed, including `sudo` for a root-protected path.
    pub allowed: bool,
    /// True if the rule grants `sudo`: engines check that themselves for orphan tokens and periods.
    pub sudo: bool,
    /// True if the `root` policy allows the request.
    pub root: bool,
}

#[derive(Clone, Debug, Default, PartialEq)]
struct Rule {
    capabilities: Capabilities,
    /// Boxed because few rules have any.
    parameters: Option<Box<Parameters>>,
    grants: Grants,
    event_types: Vec<String>,
}

/// Has the arguments and the result of [`expand_rule_paths`].
type RuleExpansion<'a> =
    dyn Fn(&Policy, &PathRule, &dyn Fn(&str) -> Option<String>) -> Vec<(String, Option<Pattern>)> + 'a;

impl Acl {
    /// Merges policies as they are at `now`; their order does not matter. Rules with templates are left out.
    pub fn new<'a>(policies: impl IntoIterator<Item = &'a Arc<Policy>>, now: UnixTime) -> Acl {
        Acl::with_templates(policies, now, &|_| None)
    }

    /// Like [`Acl::new`], with rules that have templates: `value` returns the caller's value for a template's name.
    /// If the values exceed their budget, the result denies every path: any missing rule could be a restriction.
    pub fn with_templates<'a>(
        policies: impl IntoIterator<Item = &'a Arc<Policy>>,
        now: UnixTime,
        value: &dyn Fn(&str) -> Option<String>,
    ) -> Acl {
        let policies: Vec<Arc<Policy>> = policies.into_iter().cloned().collect();
        Acl::from_layers(&[PolicyLayer { prefix: "", policies: &policies }], now, &|_, name| value(name))
    }

    /// Like [`Acl::with_templates`], for the policies of several namespaces. Each rule gets the prefix of its layer, so
    /// it matches nothing outside of its namespace. `value` also takes the position of the layer.
    pub fn from_layers(
        layers: &[PolicyLayer<'_>],
        now: UnixTime,
        value: &dyn Fn(usize, &str) -> Option<String>,
    ) -> Acl {
        let needs_ceiling = Cell::new(false);
        let mut acl = Acl::merge_layers(layers, now, value, &|policy, rule, value| {
            let is_unusual = |text: &String| {
                text.is_empty() || text.starts_with('/') || !policy.in_templates.slashes && text.contains('/')
            };
            let note = |text: &String| needs_ceiling.set(needs_ceiling.get() || is_unusual(text));
            expand_rule_paths(policy, rule, &|name| value(name).inspect(note))
        });
        if needs_ceiling.get() && !acl.root && acl.template_error.is_none() {
            let ceiling = Acl::merge_layers(layers, now, value, &|policy, rule, value| {
                let allowed = AllowedChars { slashes: true, ..policy.in_templates };
                expand_templates(rule, allowed, true, value)
            });
            let rules = layers.iter().flat_map(|layer| layer.policies).flat_map(|policy| policy.rules.iter());
            let copied: usize = rules.map(|rule| size_of::<(Pattern, Rule)>() + rule.path.len()).sum();
            acl.template_bytes += ceiling.template_bytes + copied;
            acl.has_capitals |= ceiling.has_capitals;
            acl.ceiling = Some(Box::new(ceiling));
        }
        acl
    }

    fn merge_layers(
        layers: &[PolicyLayer<'_>],
        now: UnixTime,
        value: &dyn Fn(usize, &str) -> Option<String>,
        expand: &RuleExpansion<'_>,
    ) -> Acl {
        let mut acl = Acl::default();
        let budget = TemplateBudget::of_policies();
        let mut patterns: BTreeMap<Pattern, Rule> = BTreeMap::new();
        for (position, layer) in layers.iter().enumerate() {
            let value = |name: &str| budget.look_up(|| value(position, name));
            for policy in layer.policies {
                acl.root |= policy.name == name::ROOT && layer.prefix.is_empty();
                let source = u32::try_from(acl.sources.len()).unwrap_or(u32::MAX);
                acl.sources.push(PolicySource { name: policy.name.to_string(), layer: position });
                for rule in policy.rules.iter().filter(|rule| rule.expires.is_none_or(|end| end > now)) {
                    acl.until = acl.until.into_iter().chain(rule.expires).min();
                    // A long prefix multiplies the size of short rules, as the value of a template does.
                    if budget.spend(layer.prefix.len()).is_ok() {
                        acl.add_rule(&mut patterns, layer.prefix, source, rule, expand(policy, rule, &value));
                    }
                }
            }
        }
        if let (Err(error), false) = (budget.check(), acl.root) {
            let denial = Rule { capabilities: Capabilities::of(&[Capability::Deny]), ..Rule::default() };
            let patterns = PatternTable::new(Pattern::parse("*").map(|all| (all, denial)).into_iter().collect());
            return Acl {
                patterns,
                until: acl.until,
                template_error: Some(error),
                has_denials: true,
                ..Acl::default()
            };
        }
        Acl { patterns: PatternTable::new(patterns), template_bytes: budget.spent(), ..acl }
    }

    fn add_rule(
        &mut self,
        patterns: &mut BTreeMap<Pattern, Rule>,
        prefix: &str,
        source: u32,
        rule: &PathRule,
        paths: Vec<(String, Option<Pattern>)>,
    ) {
        let mut parameters = Cow::Borrowed(&rule.parameters);
        if !prefix.is_empty() {
            for filter in &mut parameters.to_mut().lists.filters {
                filter.prefix = prefix.to_string();
            }
            for factor in &mut parameters.to_mut().factors {
                factor.prefix = prefix.to_string();
            }
        }
        for (mut path, pattern) in paths {
            self.has_capitals |= !path.chars().flat_map(char::to_lowercase).eq(path.chars());
            self.has_denials |= rule.capabilities.has(Capability::Deny) || !parameters.factors.is_empty();
            path.insert_str(0, prefix);
            let merged = match pattern {
                Some(pattern) => patterns.entry(pattern.with_prefix(prefix)).or_default(),
                None => self.exact.entry(path.into()).or_default(),
            };
            merged.merge(rule.capabilities, Some(&*parameters));
            merged.event_types.extend_from_slice(&rule.event_types);
            merged.grants.add(Grant { policy: source, capabilities: rule.capabilities });
        }
    }

    /// Returns the rules for the requests of a namespace below that of the policies. `prefix` is the path between the
    /// two, with its slash. All methods then take paths within that namespace, and put `prefix` in front to find the rule.
    #[must_use]
    pub fn below(mut self, prefix: &str) -> Acl {
        if prefix.is_empty() {
            return self;
        }
        if self.has_denials() && self.prefix.is_empty() {
            let (exact, patterns) = (self.exact.clone(), self.patterns.clone());
            let of_patterns = patterns.rows().iter().map(|(pattern, _)| pattern.to_string().len());
            let paths = exact.keys().map(|path| path.len()).chain(of_patterns);
            self.template_bytes += paths.map(|bytes| size_of::<(Pattern, Rule)>() + bytes).sum::<usize>();
            let (has_capitals, has_denials) = (self.has_capitals, true);
            self.unprefixed = Some(Box::new(Acl { exact, patterns, has_capitals, has_denials, ..Acl::default() }));
        }
        self.restrict_to(prefix)
    }

    fn restrict_to(self, prefix: &str) -> Acl {
        let mut acl = Acl {
            prefix: format!("{}{prefix}", self.prefix),
            exact: BTreeMap::new(),
            patterns: PatternTable::default(),
            ..self
        };
        acl.ceiling = acl.ceiling.map(|ceiling| Box::new(ceiling.restrict_to(prefix)));
        // The parser could not know that `a/sys/policies/acl/Admin` names a policy.
        let depth = acl.depth();
        let spell = |path: &str| {
            let inner = skip_segments(path, depth).unwrap_or_default();
            format!("{}{}", &path[..path.len() - inner.len()], lowercase_policy_name(inner))
        };
        for (path, rule) in self.exact {
            if path.starts_with(acl.prefix.as_str()) {
                acl.exact.entry(spell(&path).into()).or_default().merge_rule(&rule);
            }
        }
        let mut patterns: BTreeMap<Pattern, Rule> = BTreeMap::new();
        for (pattern, rule) in self.patterns.into_rows() {
            if pattern.can_match_below(&acl.prefix) {
                patterns.entry(pattern.respell(spell)).or_default().merge_rule(&rule);
            }
        }
        Acl { patterns: PatternTable::new(patterns), ..acl }
    }

    /// Returns the argument of [`Acl::below`]; empty within the policies' own namespace.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Returns a path as the rules name it.
    pub fn with_prefix<'a>(&self, path: &'a str) -> Cow<'a, str> {
        if self.prefix.is_empty() { Cow::Borrowed(path) } else { Cow::Owned(format!("{}{path}", self.prefix)) }
    }

    /// Returns the positions that these segments have in the result of [`Acl::with_prefix`].
    pub(super) fn shift_segments(&self, segments: &[usize]) -> Vec<usize> {
        segments.iter().map(|at| at + self.depth()).collect()
    }

    fn depth(&self) -> usize {
        self.prefix.matches('/').count()
    }

    /// Returns the bytes that templates have added to the rules, for the weight in a cache.
    pub fn template_bytes(&self) -> usize {
        self.template_bytes
    }

    /// Returns the reason if every path is denied because of the caller's templates.
    pub fn template_error(&self) -> Option<BudgetExceeded> {
        self.template_error
    }

    /// Returns the rules and the path for a request to an endpoint that ignores the case of these segments, in rising
    /// order. Both have the segments in lower case, and rules that then have the same path are merged. The rules are
    /// valid only for this path, with or without a slash at its end.
    pub fn ignoring_case<'a>(&'a self, path: &'a str, segments: &[usize]) -> (Cow<'a, Acl>, Cow<'a, str>) {
        if segments.is_empty() {
            return (Cow::Borrowed(self), Cow::Borrowed(path));
        }
        let lowered: Cow<'a, str> = Cow::Owned(lowercase_segments(path, segments));
        if self.root || !self.has_capitals {
            return (Cow::Borrowed(self), lowered);
        }
        let segments = self.shift_segments(segments);
        let rules = self.lowercase_rules(&self.with_prefix(&lowered), &segments);
        (Cow::Owned(rules), lowered)
    }

    /// Returns the rules that may match `lowered`, with these segments in lower case. Both arguments include the prefix.
    fn lowercase_rules(&self, lowered: &str, segments: &[usize]) -> Acl {
        let prefix: String = lowered.split_inclusive('/').take(segments.first().copied().unwrap_or(0)).collect();
        let mut exact: BTreeMap<Box<str>, Rule> = BTreeMap::new();
        let later = self.exact.range::<str, _>((Bound::Included(prefix.as_str()), Bound::Unbounded));
        for (path, rule) in later.take_while(|(path, _)| path.starts_with(&prefix)) {
            // This test allocates nothing, and `sys/capabilities` may ask for thousands of paths.
            if path.is_ascii() && !path.trim_end_matches('/').eq_ignore_ascii_case(lowered.trim_end_matches('/')) {
                continue;
            }
            let merged = exact.entry(lowercase_segments(path, segments).into()).or_default();
            merged.merge_rule(rule);
        }
        let mut patterns: BTreeMap<Pattern, Rule> = BTreeMap::new();
        let is_relevant =
            |pattern: &Pattern| pattern.may_match_ignoring_case(lowered) && pattern.can_match_below(&prefix);
        for (pattern, rule) in self.patterns.rows().iter().filter(|(pattern, _)| is_relevant(pattern)) {
            for pattern in pattern.lowercase_variants(segments) {
                patterns.entry(pattern).or_default().merge_rule(rule);
            }
        }
        Acl {
            prefix: self.prefix.clone(),
            exact,
            patterns: PatternTable::new(patterns),
            has_denials: self.has_denials,
            ceiling: self.ceiling().map(|ceiling| Box::new(ceiling.lowercase_rules(lowered, segments))),
            ..Acl::default()
        }
    }

    pub fn root() -> Acl {
        Acl { root: true, ..Acl::default() }
    }

    /// Returns false if a rule has expired since the ACL was built.
    pub fn is_current(&self, now: UnixTime) -> bool {
        self.until.is_none_or(|until| now < until)
    }

    /// Checks a request. Help is allowed for everyone.
    pub fn check(&self, ask: &AclRequest<'_>) -> Verdict {
        let verdict = self.check_fields(ask, &[]);
        let permits = |limits: &Parameters| limits.permit_once_approved(ask.operation, ask.data, ask.wrap_ttl, &[]);
        let is_denied_above = || {
            find_ancestor_denial(self, ask.operation, ask.path, &[], root_paths::sudo_required(ask.path), &permits)
                .is_some()
        };
        Verdict { allowed: verdict.allowed && !is_denied_above(), ..verdict }
    }

    pub(super) fn check_fields(&self, ask: &AclRequest<'_>, fields: &[Field]) -> Verdict {
        self.check_capability(ask, fields, Capability::for_operation(ask.operation))
    }

    pub(super) fn check_capability(
        &self,
        ask: &AclRequest<'_>,
        fields: &[Field],
        needed: Option<Capability>,
    ) -> Verdict {
        if self.root {
            return Verdict { allowed: true, sudo: true, root: true };
        }
        let Some(needed) = needed else {
            return Verdict { allowed: true, ..Verdict::default() };
        };
        let Some(rule) = self.find_rule(ask.path, self.lookup_operation(ask)) else {
            return Verdict::default();
        };
        let sudo = rule.capabilities.has(Capability::Sudo);
        let allowed = rule.capabilities.has(needed)
            && (!ask.reads_past_secret() || rule.capabilities.has(Capability::Recover))
            && (sudo || !root_paths::sudo_required(ask.path))
            && rule.parameters.as_ref().is_none_or(|demands| {
                demands.permit_fields(ask.operation, ask.data, ask.wrap_ttl, fields)
                    && (needed != Capability::Recover
                        || demands.restricted_content().is_none() && !demands.controls_capability(needed))
            });
        let own = Verdict { allowed, sudo, root: false };
        let most = self.ceiling().map_or(own, |ceiling| ceiling.check_capability(ask, fields, Some(needed)));
        Verdict { allowed: allowed && most.allowed, sudo: sudo && most.sudo, root: false }
    }

    /// Returns whether the caller gets the events of this type about a path.
    pub fn allows_event(&self, path: &str, event_type: &str) -> bool {
        let covers = |rule: &Rule| {
            rule.capabilities.has(Capability::Subscribe)
                && !rule.parameters.as_ref().is_some_and(|limits| limits.controls_capability(Capability::Subscribe))
                && rule.event_types.iter().any(|pattern| matches_glob(pattern, event_type))
        };
        self.root
            || self.find_rule(path, Operation::Read).is_some_and(covers)
                && self.ceiling().is_none_or(|ceiling| ceiling.allows_event(path, event_type))
    }

    /// Returns the number of patterns that a check may have to try.
    pub fn pattern_count(&self) -> usize {
        self.patterns.rows().len()
    }

    pub(super) fn unprefixed(&self) -> Option<&Acl> {
        self.unprefixed.as_deref()
    }

    pub(super) fn ceiling(&self) -> Option<&Acl> {
        self.ceiling.as_deref()
    }

    /// Returns whether a rule denies the request's path or forbids its parameters. The rule need not grant anything.
    pub(super) fn forbids(&self, ask: &AclRequest<'_>, fields: &[Field]) -> bool {
        let refuses = |limits: &Parameters| !limits.permit_fields(ask.operation, ask.data, ask.wrap_ttl, fields);
        let rule = self.find_rule(ask.path, ask.operation).filter(|_| !self.root);
        rule.is_some_and(|rule| {
            rule.capabilities.has(Capability::Deny) || rule.parameters.as_deref().is_some_and(refuses)
        }) || self.ceiling().is_some_and(|ceiling| ceiling.forbids(ask, fields))
    }

    /// Returns whether the rule of a folder forbids its list or scan in the loaded snapshot `id`.
    pub fn hides_snapshot_folder(&self, path: &str, id: &str) -> bool {
        let rules =
            [Operation::List, Operation::Scan].into_iter().filter_map(|operation| self.find_rule(path, operation));
        !self.root
            && rules.filter_map(|rule| rule.parameters.as_deref()).any(|limits| !limits.permits_snapshot(&id.into()))
    }

    /// Returns the operation whose rule decides. A list of `a/b/` prefers the rule `a/*` to `a/b/*`, unlike a scan, but
    /// must not avoid the refusal of a snapshot in that way.
    pub(super) fn lookup_operation(&self, ask: &AclRequest<'_>) -> Operation {
        let is_refused = |id: &Value| {
            let limits = self.find_rule(ask.path, Operation::Scan).and_then(|rule| rule.parameters.as_deref());
            limits.is_some_and(|limits| !limits.permits_snapshot(id))
        };
        match ask.operation {
            Operation::List if read_parameter(ask.data).is_some_and(is_refused) => Operation::Scan,
            operation => operation,
        }
    }

    /// Returns the limits for the answer to a list or scan of the path, if its rule has any.
    pub fn list_rules(&self, path: &str) -> Option<&ListRules> {
        self.own_list_rules(path).or_else(|| self.ceiling()?.own_list_rules(path))
    }

    fn own_list_rules(&self, path: &str) -> Option<&ListRules> {
        let parameters = self.find_rule(path, Operation::List).filter(|_| !self.root)?.parameters.as_ref()?;
        Some(&parameters.lists).filter(|lists| **lists != ListRules::default())
    }

    /// Returns whether a rule denies the path. A path without any rule is not allowed either, but this
    /// returns false for it.
    pub fn denies(&self, path: &str) -> bool {
        self.denies_operation(path, Operation::Read)
    }

    pub(super) fn denies_operation(&self, path: &str, operation: Operation) -> bool {
        self.find_rule(path, operation).is_some_and(|rule| rule.denies(operation))
    }

    /// Returns whether a pattern with `deny` matches the path, even if another rule decides about it.
    pub(super) fn has_denying_pattern(&self, path: &str) -> bool {
        let path = self.with_prefix(path);
        self.patterns
            .rows()
            .iter()
            .any(|(pattern, rule)| rule.capabilities.has(Capability::Deny) && pattern.matches(&path))
    }

    /// Returns the factors of the rule that decides about a path, also those of the ceiling.
    pub(super) fn factors_at(&self, ask: &AclRequest<'_>) -> Vec<Factor> {
        let limits = self.find_rule(ask.path, self.lookup_operation(ask)).and_then(|rule| rule.parameters.as_deref());
        let needed = Capability::for_operation(ask.operation).filter(|_| !self.root);
        let own = limits
            .iter()
            .flat_map(|limits| &limits.factors)
            .filter(|it| needed.is_some_and(|needed| it.controls(needed)));
        own.cloned().chain(self.ceiling().into_iter().flat_map(|ceiling| ceiling.factors_at(ask))).collect()
    }

    /// Returns the rules for a request that has met these factors. They count as met in all rules, because several paths
    /// may name the request's object.
    #[must_use]
    pub fn with_approval(&self, factors: &[Factor]) -> Acl {
        let mut acl = Acl { approved: factors.to_vec(), ..self.clone() };
        let rules = acl.exact.values_mut().chain(acl.patterns.values_mut());
        for limits in rules.filter_map(|rule| rule.parameters.as_mut()) {
            limits.factors.retain(|factor| !factors.contains(factor));
        }
        acl.ceiling = self.ceiling().map(|ceiling| Box::new(ceiling.with_approval(factors)));
        acl
    }

    /// Returns the argument of [`Acl::with_approval`].
    pub fn approved(&self) -> &[Factor] {
        &self.approved
    }

    pub fn is_root(&self) -> bool {
        self.root
    }

    /// Returns false if no rule denies a path.
    pub fn has_denials(&self) -> bool {
        self.has_denials && !self.root
    }

    /// Returns whether the rule that decides about `path` is a pattern that matches `other` too.
    pub fn rule_matches(&self, path: &str, operation: Operation, other: &str) -> bool {
        let Some(rule) = self.find_rule(path, operation) else { return false };
        self.patterns
            .rows()
            .iter()
            .any(|(pattern, known)| std::ptr::eq(known, rule) && pattern.matches(&self.with_prefix(other)))
    }

    /// Returns the answer of `sys/capabilities` for a canonical path, sorted: `["root"]`,
    /// `["deny"]` or the capabilities.
    pub fn capabilities(&self, path: &str) -> Vec<&'static str> {
        if self.root {
            return vec![name::ROOT];
        }
        let path = lowercase_policy_name(path);
        let granted = |operation| self.find_rule(&path, operation).map(|rule| rule.capabilities).unwrap_or_default();
        let (scan, deny) = (Capability::Scan.name(), Capability::Deny.name());
        let mut names = granted(Operation::List).names();
        // Another rule may decide about the scan of a folder.
        names.retain(|name| ![scan, deny].contains(name));
        names.extend(granted(Operation::Scan).has(Capability::Scan).then_some(scan));
        if let Some(most) = self.ceiling().map(|ceiling| ceiling.capabilities(&path)) {
            names.retain(|name| most.contains(name));
        }
        names.sort_unstable();
        if names.is_empty() { vec![deny] } else { names }
    }

    /// Returns the answer of `sys/internal/ui/resultant-acl`: capabilities by exact path, and by prefix without its
    /// star or pattern with `+`.
    pub fn to_resultant_acl_json(&self) -> Value {
        if self.root {
            return serde_json::json!({ "root": true });
        }
        let shown = |rule: &Rule| serde_json::json!({ "capabilities": rule.capabilities.names() });
        // A pattern that ends within the prefix matches all paths of the namespace.
        let inner = |path: &str| skip_segments(path, self.depth()).unwrap_or("*").to_string();
        let exact: Map<String, Value> = self.exact.iter().map(|(path, rule)| (inner(path), shown(rule))).collect();
        let key = |pattern: String| match pattern.strip_suffix('*') {
            Some(beginning) if !pattern.contains('+') => beginning.to_string(),
            _ => pattern,
        };
        let mut patterns = Map::new();
        for (pattern, rule) in self.patterns.rows() {
            patterns.entry(key(inner(&pattern.to_string()))).or_insert_with(|| shown(rule));
        }
        serde_json::json!({ "root": false, "exact_paths": exact, "glob_paths": patterns })
    }

    /// Returns whether anything on or below a mount (`secret/`) is allowed: then
    /// `sys/internal/ui/mounts` lists the mount.
    pub fn allows_any_below(&self, mount: &str) -> bool {
        let grants =
            |rule: &Rule| rule.capabilities != Capabilities::default() && !rule.capabilities.has(Capability::Deny);
        let mount = &*self.with_prefix(mount);
        let bare = mount.strip_suffix('/').unwrap_or(mount);
        self.root
            || self.exact.iter().any(|(path, rule)| grants(rule) && (path.starts_with(mount) || **path == *bare))
            || self.patterns.rows().iter().any(|(pattern, rule)| grants(rule) && pattern.can_match_below(mount))
    }

    /// Returns the rule that applies to a path, together with its own path, which a real request does not need.
    pub(super) fn merged_rule(&self, path: &str, operation: Operation) -> Option<MergedRule> {
        let rule = self.find_rule(path, operation)?;
        let path = &*self.with_prefix(path);
        let is_exact = |path: &&str| self.exact.get(*path).is_some_and(|exact| std::ptr::eq(exact, rule));
        let path = match [path, path.strip_suffix('/').unwrap_or(path)].into_iter().find(is_exact) {
            Some(exact) => exact.to_string(),
            None => self.patterns.rows().iter().find(|(_, other)| std::ptr::eq(other, rule))?.0.to_string(),
        };
        Some(MergedRule { path, capabilities: rule.capabilities, parameters: rule.parameters.clone() })
    }

    fn find_rule(&self, path: &str, operation: Operation) -> Option<&Rule> {
        let path = &*self.with_prefix(path);
        let bare = if operation.lists() { path.strip_suffix('/') } else { None };
        if let Some(rule) = self.exact.get(path).or_else(|| self.exact.get(bare?)) {
            return Some(rule);
        }
        let found = self.patterns.find(path);
        let of_bare = bare.and_then(|bare| self.patterns.find(bare));
        let (Some((pattern, rule)), Some((bare_pattern, bare_rule))) = (found, of_bare) else {
            return found.or(of_bare).map(|(_, rule)| rule);
        };
        // A `deny` with the higher priority holds with and without the slash. In Vault, a list of `a/b/` avoids a `deny`
        // on `a/b/*` that restricts `a/*`.
        let higher = if bare_pattern.compare_priority(pattern).is_gt() { bare_rule } else { rule };
        if higher.denies(operation) {
            return Some(higher);
        }
        // Vault prefers the path without the slash. Scans and the limits of lists come from OpenBao, which does not. A
        // rule that grants only `scan` says nothing about lists.
        let has_limits =
            |rule: &Rule| rule.parameters.as_ref().is_some_and(|limits| limits.lists != ListRules::default());
        let prefers_slash = operation == Operation::Scan
            || has_limits(rule)
            || has_limits(bare_rule)
            || bare_rule.capabilities == Capabilities::of(&[Capability::Scan]);
        Some(if prefers_slash { rule } else { bare_rule })
    }
}

/// Calls `visit` with the name and the layer of each policy that gives `needed` in the rule that decides about a request.
/// `caseless` is [`EndpointTerms::caseless`](super::EndpointTerms::caseless).
pub fn for_each_granting_policy(
    acl: &Acl,
    ask: &AclRequest<'_>,
    needed: Capability,
    caseless: &[usize],
    mut visit: impl FnMut(&str, usize),
) {
    if acl.root {
        return visit(name::ROOT, 0);
    }
    let (rules, path) = acl.ignoring_case(ask.path, caseless);
    let Some(rule) = rules.find_rule(&path, rules.lookup_operation(&AclRequest { path: &path, ..*ask })) else {
        return;
    };
    // Some endpoints serve a caller whom the rule denies.
    if !rule.capabilities.has(needed) {
        return;
    }
    for source in rule.grants.policies_with(needed).filter_map(|at| acl.sources.get(at)) {
        visit(&source.name, source.layer);
    }
}

/// Returns the rest of a path after `count` segments and their slashes.
fn skip_segments(path: &str, count: usize) -> Option<&str> {
    path.splitn(count + 1, '/').nth(count)
}

/// Returns the paths of a rule for this caller, each with its pattern unless it is exact. There are none if the rule
/// does not apply to the caller.
pub(super) fn expand_rule_paths(
    policy: &Policy,
    rule: &PathRule,
    value: &dyn Fn(&str) -> Option<String>,
) -> Vec<(String, Option<Pattern>)> {
    expand_templates(rule, policy.in_templates, false, value)
}

fn expand_templates(
    rule: &PathRule,
    allowed: AllowedChars,
    only_restricts: bool,
    value: &dyn Fn(&str) -> Option<String>,
) -> Vec<(String, Option<Pattern>)> {
    if !rule.templated {
        return vec![(rule.path.to_string(), Pattern::parse(&rule.path))];
    }
    let denies = rule.capabilities.has(Capability::Deny);
    let fill = if denies || only_restricts { template::fill_with_empty_values } else { template::fill };
    let Some(filled) = fill(&rule.path, allowed, value) else { return Vec::new() };
    // As in a rule without templates, a slash at the start does not count. It must not give new rights, though.
    let spell =
        |path: &str| lowercase_policy_name(path.strip_prefix('/').filter(|_| denies || only_restricts).unwrap_or(path));
    let path = spell(&filled.path);
    let mut paths = Vec::new();
    // A caller with a name such as `*` must not get more rights, and must not escape a rule that denies.
    if (denies || !filled.reaches_further) && !path.contains("+*") {
        paths.push((path.clone(), Pattern::parse(&path)));
    }
    // As a wildcard, such a name lowers the priority of the rule. So the rule also denies the name as plain text.
    let plain = |name: &str| value(name).map(|value| value.replace(['*', '+'], "x"));
    if denies && let Some(shape) = fill(&rule.path, allowed, &plain) {
        paths.push((path.clone(), Pattern::parse_with_wildcard_mask(&path, &spell(&shape.path))));
    }
    paths
}

impl Rule {
    /// For all other paths of its object, a rule that demands approval counts as a `deny`.
    fn denies(&self, operation: Operation) -> bool {
        self.capabilities.has(Capability::Deny)
            || self.parameters.as_ref().is_some_and(|limits| limits.controls(operation))
    }

    fn merge_rule(&mut self, other: &Rule) {
        self.merge(other.capabilities, other.parameters.as_deref());
        self.event_types.extend_from_slice(&other.event_types);
        other.grants.iter().for_each(|grant| self.grants.add(grant));
    }

    fn merge(&mut self, capabilities: Capabilities, parameters: Option<&Parameters>) {
        self.capabilities.merge(capabilities);
        if let Some(parameters) = parameters.filter(|parameters| !parameters.is_empty()) {
            self.parameters.get_or_insert_default().merge(parameters);
        }
    }
}

#[cfg(test)]
mod tests;
