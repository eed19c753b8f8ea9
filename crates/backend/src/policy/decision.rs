//! The decision about a request: the rules of the caller's policies, read as the endpoint of the request demands.
//! The server, `policy explain`, `policy who` and `policy rehearse` all call [`Acl::decide_with_fields`], or
//! [`Acl::decide_recovery`].

use super::acl::{Acl, AclRequest, Verdict};
use super::aliases::{
    MountAliases, find_ancestor_denial, find_ancestor_exception, find_primary_denial, find_primary_limit,
    find_primary_restriction,
};
use super::capability::Capability;
use super::control_group::Factor;
use super::explanation::MergedRule;
use super::parameters::Parameters;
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
    /// Length of the mount's path, if the path is in KV version 2 and not below `data/`.
    pub kv2_mount_bytes: Option<usize>,
}

/// The type of the mount that serves a path.
#[derive(Clone, Copy, Debug)]
pub struct MountType<'a> {
    pub path: &'a str,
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
        let is_data =
            |mount: &MountType<'_>| path.strip_prefix(mount.path).is_none_or(|rest| rest.starts_with("data/"));
        EndpointTerms {
            kv2_mount_bytes: mount
                .filter(|mount| mount.is_versioned_kv && !is_data(mount))
                .map(|mount| mount.path.len()),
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
        let allowed = allowed && self.secret_factors(request, terms.kv2_mount_bytes).is_empty();
        Verdict { allowed: allowed && self.primary_denial(request, terms, fields, aliases).is_none(), ..verdict }
    }

    /// Returns the factors that control a request, each once. The rules may refuse it for other reasons too.
    pub fn factors(&self, request: &AclRequest<'_>, terms: &EndpointTerms<'_>) -> Vec<Factor> {
        let mut factors = self.secret_factors(request, terms.kv2_mount_bytes);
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

    /// Returns the factors at `data/` of KV version 2 that also control a request to another path of the same secret. Its
    /// metadata can be read without them, but a change of the metadata can destroy versions.
    pub fn secret_factors(&self, request: &AclRequest<'_>, kv2_mount_bytes: Option<usize>) -> Vec<Factor> {
        let mut factors = Vec::new();
        let Some((mount, rest)) = kv2_mount_bytes.and_then(|bytes| request.path.split_at_checked(bytes)) else {
            return factors;
        };
        let (folder, name) = rest.split_once('/').unwrap_or_default();
        let operations: &[Operation] = match folder {
            "subkeys" if request.operation == Operation::Read => &[Operation::Read],
            "delete" | "undelete" | "destroy" | "metadata" if request.operation.changes() => {
                &[Operation::Update, Operation::Delete]
            }
            _ => return factors,
        };
        let path = &format!("{mount}data/{}", name.trim_end_matches('/'));
        for factor in
            operations.iter().flat_map(|&operation| self.factors_at(&AclRequest { operation, path, ..*request }))
        {
            if !factors.contains(&factor) {
                factors.push(factor);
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
        if self.unprefixed().is_some() && !matches!(terms.access, AccessRule::AnyToken | AccessRule::Open) {
            let AclRequest { operation, path, data, wrap_ttl } = *request;
            let permits = |limits: &Parameters| limits.permit_once_approved(operation, data, wrap_ttl, fields);
            let needs_sudo = terms.access == AccessRule::Sudo;
            let above =
                find_ancestor_denial(self, operation, path, terms.caseless, needs_sudo, &permits).or_else(|| {
                    let mut primaries = aliases.primary_paths(path, terms.caseless);
                    primaries.find_map(|primary| find_ancestor_exception(self, operation, path, &primary, &permits))
                });
            if above.is_some() {
                return above;
            }
        }
        if aliases.table.is_empty() || terms.access == AccessRule::Open {
            return None;
        }
        find_primary_denial(self, aliases, request.operation, request.path, terms.caseless)
            .or_else(|| find_primary_restriction(self, aliases, request.operation, request.path, terms.caseless))
            .or_else(|| find_primary_limit(self, aliases, request, fields, terms.caseless))
    }
}
