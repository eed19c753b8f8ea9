//! Paths that reach the object of another path, their *primary path*. A `deny` or a limit on parameters there holds for
//! them too.
//!
//! This file has the aliases of the server's own mounts. Each backend lists its own beside its rows.

use super::acl::{Acl, AclRequest};
use super::capability::Capability;
use super::explanation::{MergedRule, restricts};
use super::parameters::Parameters;
use super::path::lowercase_segments;
use super::synonyms::names_of_field;
use crate::logical::route::Field;
use crate::logical::{Operation, pattern};

/// A path with one of its primary paths. Both are [patterns](pattern), relative to their mount.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct PathAlias {
    pub path: &'static str,
    /// Uses the parameters of `path` by their names. The path of a list ends with a slash.
    pub primary: &'static str,
    /// Whether Vault lacks the path, so that the author of an imported policy did not expect it.
    pub is_extension: bool,
    /// Whether the path allows only a part of what the primary path allows. A policy may then deny the whole and
    /// grant the part, by a rule that does not match the primary path.
    pub is_narrower: bool,
    /// Whether a list of the path has the content of each object, and so omits the denied ones.
    pub lists_objects: bool,
}

/// Returns the alias `path` for `primary`. A path with several primary paths has several aliases.
pub const fn alias(path: &'static str, primary: &'static str) -> PathAlias {
    PathAlias { path, primary, is_extension: false, is_narrower: false, lists_objects: false }
}

const SYSTEM: &[PathAlias] = &[
    alias("change-seal", "rotate").extension().narrower(),
    alias("generate-root", "generate-root/attempt"),
    alias("generate-root-token/{step}", "generate-root/{step}").extension(),
    alias("leases/renew/{id...}", "leases/renew").narrower(),
    alias("leases/revoke/{id...}", "leases/revoke").narrower(),
    alias("mounts/auth/{path...}", "auth/{path...}"),
    alias("policies/detailed/acl", "policies/acl/").extension(),
    alias("policy", "policies/acl/"),
    alias("policy/{name...}", "policies/acl/{name...}"),
    alias("renew", "leases/renew"),
    alias("renew/{id...}", "leases/renew/{id...}"),
    alias("renew/{id...}", "leases/renew").narrower(),
    alias("revoke", "leases/revoke"),
    alias("revoke/{id...}", "leases/revoke/{id...}"),
    alias("revoke/{id...}", "leases/revoke").narrower(),
    alias("revoke-force/{prefix...}", "leases/revoke-force/{prefix...}"),
    alias("revoke-prefix/{prefix...}", "leases/revoke-prefix/{prefix...}"),
    alias("rotate/batch-token-key", "rotate").extension().narrower(),
    alias("rotate/keyring", "rotate").extension(),
    alias("rotate/keyring/config", "rotate/config").extension(),
    alias("rotate/recovery/backup", "rekey/recovery-key-backup").extension(),
    alias("rotate/recovery/init", "rekey-recovery-key/init").extension(),
    alias("rotate/recovery/update", "rekey-recovery-key/update").extension(),
    alias("rotate/recovery/verify", "rekey-recovery-key/verify").extension(),
    alias("rotate/root", "rekey/init").extension().narrower(),
    alias("rotate/root/{step}", "rekey/{step}").extension(),
    alias("storage/raft/demote", "storage/raft/remove-peer").extension().narrower(),
    alias("storage/raft/history/load", "storage/raft/snapshot-load").extension(),
    alias("storage/raft/history/restore", "storage/raft/snapshot").extension(),
    alias("storage/raft/promote", "storage/raft/remove-peer").extension().narrower(),
    alias("storage/raft/snapshot-auto/adopt/{name}", "storage/raft/snapshot-auto/config/{name}").extension(),
    alias("storage/raft/snapshot-auto/snapshot-load/{name}", "storage/raft/snapshot-load"),
    alias("storage/raft/snapshot-force", "storage/raft/snapshot"),
    alias("storage/raft/snapshot-load/{snapshot_id}/export", "storage/raft/snapshot").extension(),
    alias("tools/hash/{algorithm}", "tools/hash").narrower(),
    alias("tools/random/{options...}", "tools/random").narrower(),
];

const TOKEN: &[PathAlias] = &[
    alias("lookup/{token}", "lookup").extension(),
    alias("lookup-accessor/{accessor}", "lookup-accessor").extension(),
    alias("renew/{token}", "renew").extension(),
    alias("revoke/{token}", "revoke").extension(),
    alias("revoke-accessor/{accessor}", "revoke-accessor").extension(),
    alias("revoke-orphan/{token}", "revoke-orphan").extension(),
];

const IDENTITY: &[PathAlias] = &[
    alias("alias", "entity-alias"),
    alias("alias/id", "entity-alias/id/"),
    alias("alias/id/{id}", "entity-alias/id/{id}"),
    alias("entity-alias/matching", "entity-alias").extension().narrower(),
    alias("persona", "entity-alias"),
    alias("persona/id", "entity-alias/id/"),
    alias("persona/id/{id}", "entity-alias/id/{id}"),
];

impl PathAlias {
    /// See [`PathAlias::is_extension`].
    pub const fn extension(self) -> PathAlias {
        PathAlias { is_extension: true, ..self }
    }

    /// See [`PathAlias::is_narrower`].
    pub const fn narrower(self) -> PathAlias {
        PathAlias { is_narrower: true, ..self }
    }

    /// See [`PathAlias::lists_objects`].
    pub const fn listing_objects(self) -> PathAlias {
        PathAlias { lists_objects: true, ..self }
    }

    fn resolve(&'static self, mount: &str, rest: &str, caseless: &[usize]) -> Option<PrimaryPath> {
        if !pattern::matches_prefix(self.path, rest) {
            return None;
        }
        let values = pattern::match_params(self.path, true, rest)?;
        let depth = |path: &str| path.matches('/').count();
        let mut primary =
            PrimaryPath { alias: self, path: mount.to_string(), caseless: Vec::new(), options: Vec::new() };
        let options = pattern::param_names(self.path).zip(&values);
        let options = options.filter(|(name, _)| !pattern::param_names(self.primary).any(|shared| shared == *name));
        primary.options = options.map(|(name, value)| (name, (*value).to_string())).collect();
        for part in self.primary.split('/') {
            let parameters = self.path.split('/').enumerate().filter(|(_, own)| own.starts_with('{'));
            match parameters.zip(&values).find(|((_, own), _)| *own == part) {
                Some(((position, _), value)) => {
                    let first = depth(&primary.path);
                    primary.path.push_str(value);
                    if caseless.contains(&(depth(mount) + position)) {
                        primary.caseless.extend(first..=depth(&primary.path));
                    }
                }
                None => primary.path.push_str(part),
            }
            primary.path.push('/');
        }
        primary.path.pop();
        Some(primary)
    }
}

/// The whole primary path of a request.
#[derive(Debug)]
#[non_exhaustive]
pub struct PrimaryPath {
    pub alias: &'static PathAlias,
    pub path: String,
    /// Positions of the segments whose case the endpoint ignores.
    pub caseless: Vec<usize>,
    /// The parameters that only the alias has in its path. At the primary path they are fields.
    options: Vec<(&'static str, String)>,
}

/// The aliases of one mount. The default has none.
#[derive(Clone, Copy, Debug, Default)]
pub struct MountAliases {
    /// Length of the mount's path.
    mount_bytes: usize,
    pub table: &'static [PathAlias],
}

impl MountAliases {
    /// `mount` ends with a slash.
    pub fn new(mount: &str, table: &'static [PathAlias]) -> MountAliases {
        MountAliases { mount_bytes: mount.len(), table }
    }

    /// Returns the aliases of the server's own mount that has this path; none for other paths.
    pub fn builtin(path: &str) -> MountAliases {
        let mounts = [("sys/", SYSTEM), ("auth/token/", TOKEN), ("identity/", IDENTITY)];
        let found = mounts.into_iter().find(|(mount, _)| path.starts_with(mount));
        found.map(|(mount, table)| MountAliases::new(mount, table)).unwrap_or_default()
    }

    /// Returns the primary paths of a whole path in this mount. Allocates nothing for a path that begins like no alias.
    pub fn primary_paths(self, path: &str, caseless: &[usize]) -> impl Iterator<Item = PrimaryPath> {
        let (mount, rest) = path.split_at_checked(self.mount_bytes).unwrap_or_default();
        self.table.iter().filter_map(move |alias| alias.resolve(mount, rest, caseless))
    }
}

/// The names of one stored object, each of which gives a path `FOLDER/NAME` with the same suffix.
#[derive(Debug)]
pub struct ObjectNames {
    folder: &'static str,
    names: Vec<String>,
    suffixes: Vec<String>,
}

impl ObjectNames {
    /// `suffix` is empty or begins with a slash.
    pub fn new(folder: &'static str, names: Vec<String>, suffix: &str) -> ObjectNames {
        ObjectNames { folder, names, suffixes: vec![suffix.to_string()] }
    }

    /// Adds the suffix of a primary path, whose `deny` holds too.
    #[must_use]
    pub fn with_primary_suffix(mut self, suffix: &str) -> ObjectNames {
        self.suffixes.push(suffix.to_string());
        self
    }

    /// Returns whether a rule denies one of the names. A rule for all names does not count, so a policy can deny the
    /// folder and allow one name.
    pub fn is_denied(&self, acl: &Acl, mount: &str, operation: Operation) -> bool {
        self.suffixes.iter().any(|suffix| {
            let path = |name: &str| format!("{mount}{}/{name}{suffix}", self.folder);
            self.names.iter().any(|name| find_denial(acl, operation, &path(name), &[], &path("*")).is_some())
        })
    }
}

/// For a path that Vault lacks, returns the rule that excepts its primary path from the pattern that grants both. At
/// Vault nothing avoids that rule. The two rows have different fields, so any limit refuses the request.
pub(super) fn find_primary_restriction(
    acl: &Acl,
    aliases: MountAliases,
    operation: Operation,
    path: &str,
    caseless: &[usize],
) -> Option<MergedRule> {
    if acl.is_root() || operation.lists() || operation == Operation::Help {
        return None;
    }
    aliases.primary_paths(path, caseless).filter(|primary| primary.alias.is_extension).find_map(|primary| {
        let (own_rules, own) = acl.ignoring_case(path, caseless);
        let (rules, other) = acl.ignoring_case(&primary.path, &primary.caseless);
        if !own_rules.rule_matches(&own, operation, &other) || rules.rule_matches(&other, operation, &own) {
            return None;
        }
        let rule = rules.merged_rule(&other, operation)?;
        let has = |capability| rule.capabilities.has(capability);
        let is_granted = match operation {
            Operation::Delete => has(Capability::Delete),
            // Some primary paths, such as the lookup of a token, answer a write.
            Operation::Read => has(Capability::Read) || has(Capability::Update),
            _ => has(Capability::Create) || has(Capability::Update),
        };
        let is_limited =
            rule.parameters.as_deref().is_some_and(|limits| restricts(limits, operation) || !limits.factors.is_empty());
        (is_limited || !is_granted).then_some(rule)
    })
}

/// Returns the rule whose limits on parameters would refuse the same request at its primary path.
pub(super) fn find_primary_limit(
    acl: &Acl,
    aliases: MountAliases,
    request: &AclRequest<'_>,
    fields: &[Field],
    caseless: &[usize],
) -> Option<MergedRule> {
    let AclRequest { operation, path, .. } = *request;
    aliases.primary_paths(path, caseless).filter(|_| !acl.is_root() && !operation.lists()).find_map(|primary| {
        let (rules, other) = acl.ignoring_case(&primary.path, &primary.caseless);
        let rule = rules.merged_rule(&other, operation)?;
        let limits = rule.parameters.as_deref()?;
        // As for a `deny`: see `find_denial` and `PathAlias::is_narrower`.
        let is_exempt = rules.rule_matches(&other, operation, &lowercase_segments(path, caseless))
            || primary.alias.is_narrower && !acl.rule_matches(path, operation, &primary.path);
        let mut data = request.data.clone();
        for (name, value) in &primary.options {
            let names = names_of_field(if *name == "id" { "lease_id" } else { name }, fields);
            // The rest of a path stands for several fields.
            let unnamed =
                names.first().filter(|_| !limits.allowed.is_empty() && !primary.alias.path.contains("options..."));
            data.extend(
                names
                    .iter()
                    .find(|name| limits.names(name))
                    .or(unnamed)
                    .map(|name| (name.to_string(), value.as_str().into())),
            );
        }
        (!is_exempt && !limits.permit_fields(operation, &data, request.wrap_ttl, fields)).then_some(rule)
    })
}

/// Returns whether the rule of `other`, which is another path of a request's object, forbids a parameter of the request. As in
/// [`find_denial`], a pattern that matches both paths does not count.
pub fn exceeds_limit_of(acl: &Acl, request: &AclRequest<'_>, other: &str, caseless: &[usize]) -> bool {
    let (rules, other) = acl.ignoring_case(other, caseless);
    let is_own =
        acl.is_root() || *other == *request.path || rules.rule_matches(&other, request.operation, request.path);
    let limits = rules.merged_rule(&other, request.operation).filter(|_| !is_own).and_then(|rule| rule.parameters);
    // These fields name the object here, as its path does there.
    let mut data = request.data.clone();
    data.retain(|name, value| {
        name != "id" && !(name == "name" && value.as_str().is_some_and(|name| other.ends_with(name)))
    });
    limits.is_some_and(|limits| !limits.permit_fields(request.operation, &data, request.wrap_ttl, &[]))
}

/// Returns the rule that denies a primary path of a request.
pub fn find_primary_denial(
    acl: &Acl,
    aliases: MountAliases,
    operation: Operation,
    path: &str,
    caseless: &[usize],
) -> Option<MergedRule> {
    aliases.primary_paths(path, caseless).find_map(|primary| {
        let is_list = operation.lists() || primary.alias.primary.ends_with('/');
        let on_primary = if is_list { Operation::List } else { operation };
        let denial =
            find_denial(acl, on_primary, &primary.path, &primary.caseless, &lowercase_segments(path, caseless))?;
        let is_exempt = primary.alias.is_narrower && !acl.rule_matches(path, operation, &primary.path);
        (!is_exempt).then_some(denial)
    })
}

/// Returns the rule that refuses the same administrative request in a namespace above: a `deny`, or an exception to one that
/// grants too little. A policy that excepts `sys/*` from `*` must not grant `team/sys/*`.
pub fn find_ancestor_denial(
    acl: &Acl,
    operation: Operation,
    path: &str,
    caseless: &[usize],
    needs_sudo: bool,
    permits: &dyn Fn(&Parameters) -> bool,
) -> Option<MergedRule> {
    find_in_ancestors(acl, operation, path, caseless, |rules, ancestor, caseless_there| {
        let requested = lowercase_segments(&acl.with_prefix(path), &acl.shift_segments(caseless)).to_string();
        let other = format!("{ancestor}{path}");
        find_denial(rules, operation, &other, caseless_there, &requested)
            .or_else(|| find_exception(rules, operation, &other, caseless_there, needs_sudo, permits))
    })
}

/// Returns the exception to a `deny` above that grants too little at a primary path of the request to `path`.
pub(super) fn find_ancestor_exception(
    acl: &Acl,
    operation: Operation,
    path: &str,
    primary: &PrimaryPath,
    permits: &dyn Fn(&Parameters) -> bool,
) -> Option<MergedRule> {
    if primary.alias.primary.ends_with('/') || !acl.rule_matches(path, operation, &primary.path) {
        return None;
    }
    find_in_ancestors(acl, operation, &primary.path, &primary.caseless, |rules, ancestor, caseless| {
        let found = find_exception(rules, operation, &format!("{ancestor}{}", primary.path), caseless, false, permits);
        found.filter(|rule| !rule.capabilities.has(Capability::Deny))
    })
}

/// Returns the rule of a path that a wider pattern denies, unless that rule allows the request.
fn find_exception(
    rules: &Acl,
    operation: Operation,
    path: &str,
    caseless: &[usize],
    needs_sudo: bool,
    permits: &dyn Fn(&Parameters) -> bool,
) -> Option<MergedRule> {
    let (rules, path) = rules.ignoring_case(path, caseless);
    let rule = rules.merged_rule(&path, operation)?;
    let mut needed = Capability::for_operation(operation).into_iter().chain(needs_sudo.then_some(Capability::Sudo));
    // The limits of a list shape its answer only at their own path.
    let is_within = |limits: &Parameters| permits(limits) && (!operation.lists() || limits.lists == Default::default());
    let is_granted =
        needed.all(|capability| rule.capabilities.has(capability)) && rule.parameters.as_deref().is_none_or(is_within);
    (!is_granted && rules.has_denying_pattern(&path)).then_some(rule)
}

/// Calls `find` for each namespace above in which the same pattern grants an administrative path. It gets the rules without a
/// prefix, the path of that namespace, and the segments that ignore case there.
fn find_in_ancestors(
    acl: &Acl,
    operation: Operation,
    path: &str,
    caseless: &[usize],
    find: impl Fn(&Acl, &str, &[usize]) -> Option<MergedRule>,
) -> Option<MergedRule> {
    let is_administrative = || ["sys/", "auth/", "identity/"].iter().any(|folder| path.starts_with(folder));
    let rules = acl.unprefixed().filter(|_| operation != Operation::Help && is_administrative())?;
    let (own, mut end) = (acl.with_prefix(path), 0);
    acl.prefix().split_inclusive('/').enumerate().find_map(|(depth, name)| {
        let ancestor = &acl.prefix()[..end];
        end += name.len();
        rules.rule_matches(&own, operation, &format!("{ancestor}{path}")).then_some(())?;
        find(rules, ancestor, &Vec::from_iter(caseless.iter().map(|at| at + depth)))
    })
}

/// Returns the rule that denies `other`, which is another path of an object that a request to `requested` uses.
///
/// A pattern that matches both paths does not count: the priority of rules has already decided whether it denies
/// `requested`. So a policy can still deny a whole mount except for one path. The namespaces above count as in
/// [`find_ancestor_denial`].
pub fn find_denial(
    acl: &Acl,
    operation: Operation,
    other: &str,
    caseless: &[usize],
    requested: &str,
) -> Option<MergedRule> {
    if !acl.has_denials() {
        return None;
    }
    let above = find_in_ancestors(acl, operation, other, caseless, |rules, ancestor, caseless| {
        find_denial(rules, operation, &format!("{ancestor}{other}"), caseless, &format!("{ancestor}{requested}"))
    });
    if above.is_some() {
        return above;
    }
    let (rules, other) = acl.ignoring_case(other, caseless);
    let bare = other.strip_suffix('/').filter(|_| !operation.lists());
    let is_denied =
        |path: &&str| rules.denies_operation(path, operation) && !rules.rule_matches(path, operation, requested);
    let denied = [&*other].into_iter().chain(bare).find(is_denied)?;
    rules.merged_rule(denied, operation)
}
