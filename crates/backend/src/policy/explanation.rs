//! The reason for a decision. [`Acl::decide`] makes the decision; this file only finds the rule and the cause.

use super::acl::{Acl, AclRequest, Verdict};
use super::aliases::MountAliases;
use super::capability::{Capabilities, Capability};
use super::decision::EndpointTerms;
use super::lists::ListRules;
use super::parameters::Parameters;
use super::root_paths;
use crate::logical::Operation;
use crate::logical::route::{AccessRule, Field};
use crate::logical::snapshot::{READ_PARAMETER, read_parameter};

/// A decision with its reason.
#[derive(Clone, Debug, PartialEq)]
pub struct Explanation {
    pub allowed: bool,
    pub reason: Reason,
    /// The rule that has decided, if any.
    pub rule: Option<MergedRule>,
    /// Whether other parameters or another wrapping may change the decision.
    pub is_conditional: bool,
}

/// The rules of all policies that have the same path.
#[derive(Clone, Debug, PartialEq)]
pub struct MergedRule {
    /// Path or pattern, with the values of its templates.
    pub path: String,
    pub capabilities: Capabilities,
    pub parameters: Option<Box<Parameters>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    Root,
    /// The endpoint needs no token.
    Open,
    /// The endpoint needs a token, but no rule.
    AnyToken,
    /// The endpoint needs no rule for its own path, and checks the policies for each object that it uses.
    PerObject,
    Granted,
    NoRule,
    Denied,
    MissingCapability(Capability),
    MissingSudo,
    /// The rule demands a wrapping TTL that the request does not have.
    Wrapping,
    /// The rule refuses this parameter, or its value.
    RefusedParameter(String),
    MissingParameter(String),
    /// The request needs these numbers of approvals, by the names of the factors.
    Approval(Vec<(String, usize)>),
}

impl Reason {
    /// Returns the name of the reason in the API.
    pub fn code(&self) -> &'static str {
        match self {
            Reason::Root => "root",
            Reason::Open => "open",
            Reason::AnyToken => "any_token",
            Reason::PerObject => "per_object",
            Reason::Granted => "granted",
            Reason::NoRule => "no_rule",
            Reason::Denied => "denied",
            Reason::MissingCapability(_) => "missing_capability",
            Reason::MissingSudo => "missing_sudo",
            Reason::Wrapping => "wrapping",
            Reason::RefusedParameter(_) => "refused_parameter",
            Reason::MissingParameter(_) => "missing_parameter",
            Reason::Approval(_) => "approval",
        }
    }
}

impl Explanation {
    /// Returns the reason as a sentence.
    pub fn message(&self) -> String {
        let rule = self.rule.as_ref().map_or("", |rule| rule.path.as_str());
        match &self.reason {
            Reason::Root => "The policy root allows everything.".to_string(),
            Reason::Open => "The endpoint needs no token.".to_string(),
            Reason::AnyToken => "The endpoint needs a valid token, but no rule for its own path.".to_string(),
            Reason::PerObject => {
                "The endpoint needs no rule for its own path, but for each object that it uses.".to_string()
            }
            Reason::Granted => format!("The rule {rule:?} allows the request."),
            Reason::NoRule => "No rule matches the path.".to_string(),
            Reason::Denied => format!("The rule {rule:?} denies the path."),
            Reason::MissingCapability(needed) => format!("The rule {rule:?} lacks the capability {}.", needed.name()),
            Reason::MissingSudo => format!("The rule {rule:?} lacks the capability sudo, which this path needs."),
            Reason::Wrapping => format!("The rule {rule:?} demands a wrapped answer with a TTL within its limits."),
            Reason::RefusedParameter(name) => format!("The rule {rule:?} refuses the parameter {name:?} or its value."),
            Reason::MissingParameter(name) => format!("The rule {rule:?} requires the parameter {name:?}."),
            Reason::Approval(factors) => {
                let factors = Vec::from_iter(factors.iter().map(|(name, number)| format!("{number} for {name:?}")));
                format!("The rule {rule:?} allows the request after approvals: {}.", factors.join(", "))
            }
        }
    }
}

impl Acl {
    /// Decides about a request with a valid token, and returns the reason.
    pub fn explain(&self, request: &AclRequest<'_>, terms: &EndpointTerms<'_>) -> Explanation {
        self.explain_with_fields(request, terms, &[], MountAliases::builtin(request.path))
    }

    /// Like [`Acl::explain`], for an endpoint with these fields in a mount with these aliases.
    pub fn explain_with_fields(
        &self,
        request: &AclRequest<'_>,
        terms: &EndpointTerms<'_>,
        fields: &[Field],
        aliases: MountAliases,
    ) -> Explanation {
        let verdict = self.decide_with_fields(request, terms, fields, aliases);
        self.explain_verdict(verdict, Capability::for_operation(request.operation), request, terms, fields, aliases)
    }

    /// Like [`Acl::decide_recovery`], and returns the reason.
    pub fn explain_recovery(
        &self,
        request: &AclRequest<'_>,
        terms: &EndpointTerms<'_>,
        needs_sudo: bool,
        aliases: MountAliases,
    ) -> Explanation {
        let verdict = self.decide_recovery(request, terms, needs_sudo, aliases);
        let terms = terms.for_recovery(needs_sudo);
        self.explain_verdict(verdict, Some(Capability::Recover), request, &terms, &[], aliases)
    }

    fn explain_verdict(
        &self,
        verdict: Verdict,
        needed: Option<Capability>,
        request: &AclRequest<'_>,
        terms: &EndpointTerms<'_>,
        fields: &[Field],
        aliases: MountAliases,
    ) -> Explanation {
        let plain = |reason, rule| Explanation { allowed: verdict.allowed, reason, rule, is_conditional: false };
        if let Some(rule) = self.primary_denial(request, terms, fields, aliases) {
            return plain(Reason::Denied, Some(rule));
        }
        let needed = match (terms.access, needed) {
            (AccessRule::Open, _) => return plain(Reason::Open, None),
            _ if verdict.root => return plain(Reason::Root, None),
            (AccessRule::AnyToken, _) | (_, None) => return plain(Reason::AnyToken, None),
            (AccessRule::Policy | AccessRule::Sudo | AccessRule::PerObject, Some(needed)) => needed,
        };
        let (rules, path) = self.ignoring_case(request.path, terms.caseless);
        let is_per_object = terms.access == AccessRule::PerObject;
        let explain_path = |path: &str| {
            let operation = rules.lookup_operation(&AclRequest { path, ..*request });
            let Some(rule) = rules.merged_rule(path, operation) else {
                return plain(if is_per_object { Reason::PerObject } else { Reason::NoRule }, None);
            };
            let needs_sudo = terms.access == AccessRule::Sudo || root_paths::sudo_required(path);
            let missing = missing_capability(rule.capabilities, needed, needs_sudo).or_else(|| {
                missing_capability(rule.capabilities, Capability::Recover, false)
                    .filter(|_| request.reads_past_secret())
            });
            if let Some(reason) = missing.filter(|reason| !is_per_object || *reason == Reason::Denied) {
                return plain(reason, Some(rule));
            }
            let parameters = rule.parameters.as_deref();
            if needed == Capability::Recover
                && let Some(name) = parameters.and_then(Parameters::restricted_content).cloned()
            {
                return plain(Reason::RefusedParameter(name), Some(rule));
            }
            if needed == Capability::Recover && parameters.is_some_and(|limits| limits.controls_capability(needed)) {
                return plain(Reason::Denied, Some(rule));
            }
            let is_conditional = parameters.is_some_and(|parameters| restricts(parameters, request.operation));
            let reason = parameters.and_then(|parameters| find_violation(parameters, request, fields));
            let allowing = if is_per_object { Reason::PerObject } else { Reason::Granted };
            Explanation { is_conditional, ..plain(reason.unwrap_or(allowing), Some(rule)) }
        };
        let first = explain_path(&path);
        // Of two rules, the stricter one has decided.
        let strictness = |one: &Explanation| match one.reason == Reason::Granted {
            true => u8::from(one.is_conditional),
            false => 3 - u8::from(one.is_conditional),
        };
        let second = terms.second_path(&path, request.operation).filter(|_| !is_per_object).map(explain_path);
        let own = second.filter(|second| strictness(second) > strictness(&first)).unwrap_or(first);
        let inherited = self.secret_factors(request, terms.kv2_mount_bytes);
        if own.reason == Reason::Granted && !inherited.is_empty() {
            let factors = inherited.into_iter().map(|factor| (factor.name, factor.approvals)).collect();
            return Explanation { reason: Reason::Approval(factors), is_conditional: true, ..own };
        }
        match self.ceiling() {
            Some(ceiling) if !verdict.allowed && matches!(own.reason, Reason::Granted | Reason::PerObject) => {
                ceiling.explain_verdict(verdict, Some(needed), request, terms, fields, aliases)
            }
            _ => own,
        }
    }
}

fn missing_capability(granted: Capabilities, needed: Capability, needs_sudo: bool) -> Option<Reason> {
    if granted.has(Capability::Deny) {
        Some(Reason::Denied)
    } else if !granted.has(needed) {
        Some(Reason::MissingCapability(needed))
    } else {
        (needs_sudo && !granted.has(Capability::Sudo)).then_some(Reason::MissingSudo)
    }
}

/// Returns whether any of the limits applies to the operation.
pub(super) fn restricts(limits: &Parameters, operation: Operation) -> bool {
    let mut limits = limits.clone();
    if !operation.writes() && operation != Operation::Read {
        limits.allowed.clear();
        limits.denied.clear();
        limits.required.clear();
    }
    if !operation.lists() {
        limits.lists = ListRules::default();
    }
    if !limits.controls(operation) {
        limits.factors.clear();
    }
    !limits.is_empty()
}

/// Finds the limit that refuses a request.
fn find_violation(limits: &Parameters, request: &AclRequest<'_>, fields: &[Field]) -> Option<Reason> {
    if limits.permit_once_approved(request.operation, request.data, request.wrap_ttl, fields) {
        let needed = Capability::for_operation(request.operation)?;
        let factors = limits.factors.iter().filter(|factor| factor.controls(needed));
        let factors = Vec::from_iter(factors.map(|factor| (factor.name.clone(), factor.approvals)));
        return (!factors.is_empty()).then_some(Reason::Approval(factors));
    }
    if !limits.permits_wrapping(request.wrap_ttl) {
        return Some(Reason::Wrapping);
    }
    if request.operation.lists() {
        if read_parameter(request.data).is_some_and(|id| !limits.permits_snapshot(id)) {
            return Some(Reason::RefusedParameter(READ_PARAMETER.to_string()));
        }
        let reason =
            if request.data.contains_key("limit") { Reason::RefusedParameter } else { Reason::MissingParameter };
        return Some(reason("limit".to_string()));
    }
    let refused = limits.refused_parameter(request.data, fields).cloned().map(Reason::RefusedParameter);
    refused.or_else(|| limits.missing_parameter(request.data, fields).cloned().map(Reason::MissingParameter))
}
