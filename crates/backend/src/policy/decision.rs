//! The decision about a request: the rules of the caller's policies, read as the endpoint of the request demands.
//! The server, `policy explain`, `policy who` and `policy rehearse` all call [`Acl::decide_with_fields`], or
//! [`Acl::decide_recovery`].

use super::acl::{Acl, AclRequest, Verdict};
use super::aliases::{
    MountAliases, find_ancestor_denial, find_primary_denial, find_primary_limit, find_primary_restriction,
};
use super::capability::Capability;
use super::control_group::Factor;
use super::explanation::MergedRule;
use crate::logical::Operation;
use crate::logical::contract::EndpointContract;
use crate::logical::route::{AccessRule, Field, OperationSpec};

/// The properties of an endpoint that change what policies mean for one path and operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndpointTerms<'a> {
    pub access: AccessRule,
    /// Whether the path ends with a slash that the endpoint ignores.
    pub ignores_slash: bool,
    /// Positions of the path's segments whose case the endpoint ignores, in rising order.
    pub caseless: &'a [usize],
}

/// The type of the mount that serves a path.
#[derive(Clone, Copy, Debug)]
pub struct MountType<'a> {
    pub kind: &'a str,
    pub is_versioned_kv: bool,
}

impl<'a> EndpointTerms<'a> {
    /// Returns the terms for a whole path. The operation, the row and the mount are `None` if they do not exist.
    pub fn new(
        path: &str,
        operation: Option<&OperationSpec>,
        contract: Option<EndpointContract>,
        mount: Option<MountType<'_>>,
        caseless: &'a [usize],
    ) -> EndpointTerms<'a> {
        // The server's own endpoints and KV version 2 ignore the slash on many paths.
        let by_mount = mount.is_some_and(|mount| matches!(mount.kind, "system" | "token") || mount.is_versioned_kv);
        let by_row = contract.is_some_and(|contract| contract.ignores_trailing_slash(path));
        EndpointTerms {
            access: operation.map_or(AccessRule::Policy, |operation| operation.access),
            ignores_slash: path.ends_with('/') && (by_mount || by_row),
            caseless,
        }
    }

    /// Returns the terms of a recovery, which always needs a rule.
    pub(super) fn for_recovery(&self, needs_sudo: bool) -> EndpointTerms<'a> {
        let needs_sudo = needs_sudo || self.access == AccessRule::Sudo;
        EndpointTerms { access: if needs_sudo { AccessRule::Sudo } else { AccessRule::Policy }, ..*self }
    }

    /// Returns the path without its slash if the policies must allow that path too. Otherwise a rule that denies
    /// `sys/mounts/a` would not protect `sys/mounts/a/`. For lists, the rules themselves handle the slash.
    pub(super) fn second_path<'p>(&self, path: &'p str, operation: Operation) -> Option<&'p str> {
        path.strip_suffix('/').filter(|_| self.ignores_slash && !operation.lists())
    }
}

impl Acl {
    /// Decides about a request with a valid token.
    pub fn decide(&self, request: &AclRequest<'_>, terms: &EndpointTerms<'_>) -> Verdict {
        self.decide_with_fields(request, terms, &[], MountAliases::builtin(request.path))
    }

    /// Like [`Acl::decide`], for an endpoint with these fields in a mount with these aliases.
    pub fn decide_with_fields(
        &self,
        request: &AclRequest<'_>,
        terms: &EndpointTerms<'_>,
        fields: &[Field],
        aliases: MountAliases,
    ) -> Verdict {
        let (rules, path) = self.ignoring_case(request.path, terms.caseless);
        let mut verdict = rules.check_fields(&AclRequest { path: &path, ..*request }, fields);
        if let Some(path) = terms.second_path(&path, request.operation) {
            let bare = rules.check_fields(&AclRequest { path, ..*request }, fields);
            verdict.allowed &= bare.allowed;
            verdict.sudo &= bare.sudo;
        }
        let allowed = match terms.access {
            AccessRule::Policy => verdict.allowed,
            AccessRule::Sudo => verdict.allowed && verdict.sudo,
            AccessRule::PerObject => !rules.forbids(&AclRequest { path: &path, ..*request }, fields),
            // The answer contains only objects that the caller's policies allow.
            AccessRule::AnyToken | AccessRule::Open => true,
        };
        Verdict { allowed: allowed && self.primary_denial(request, terms, fields, aliases).is_none(), ..verdict }
    }

    /// Returns the factors that control a request, each once. The rules may refuse it for other reasons too.
    pub fn factors(&self, request: &AclRequest<'_>, terms: &EndpointTerms<'_>) -> Vec<Factor> {
        let mut factors = Vec::new();
        if self.has_denials() {
            let (rules, path) = self.ignoring_case(request.path, terms.caseless);
            let paths = [&*path].into_iter().chain(terms.second_path(&path, request.operation));
            for factor in paths.flat_map(|path| rules.factors_at(&AclRequest { path, ..*request })) {
                if !factors.contains(&factor) {
                    factors.push(factor);
                }
            }
        }
        factors
    }

    /// Decides about a recovery from a loaded snapshot: an update that needs the capability `recover` instead.
    /// `needs_sudo` says that the row demands sudo for a recovery, even if its update does not.
    pub fn decide_recovery(
        &self,
        request: &AclRequest<'_>,
        terms: &EndpointTerms<'_>,
        needs_sudo: bool,
        aliases: MountAliases,
    ) -> Verdict {
        let (rules, path) = self.ignoring_case(request.path, terms.caseless);
        let check =
            |path: &str| rules.check_capability(&AclRequest { path, ..*request }, &[], Some(Capability::Recover));
        let verdict = check(&path);
        let bare = terms.second_path(&path, request.operation).map_or(verdict, check);
        let sudo = verdict.sudo && bare.sudo;
        let allowed =
            verdict.allowed && bare.allowed && (sudo || terms.for_recovery(needs_sudo).access != AccessRule::Sudo);
        Verdict { allowed: allowed && self.primary_denial(request, terms, &[], aliases).is_none(), sudo, ..verdict }
    }

    pub(super) fn primary_denial(
        &self,
        request: &AclRequest<'_>,
        terms: &EndpointTerms<'_>,
        fields: &[Field],
        aliases: MountAliases,
    ) -> Option<MergedRule> {
        if !matches!(terms.access, AccessRule::AnyToken | AccessRule::Open)
            && let Some(rule) = find_ancestor_denial(
                self,
                request.operation,
                request.path,
                terms.caseless,
                terms.access == AccessRule::Sudo,
            )
        {
            return Some(rule);
        }
        if aliases.table.is_empty() || terms.access == AccessRule::Open {
            return None;
        }
        find_primary_denial(self, aliases, request.operation, request.path, terms.caseless)
            .or_else(|| find_primary_restriction(self, aliases, request.operation, request.path, terms.caseless))
            .or_else(|| find_primary_limit(self, aliases, request, fields, terms.caseless))
    }
}
