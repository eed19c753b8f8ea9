//! Reports the rules of Vault's policies that reach endpoints which Vault lacks.

use std::collections::BTreeMap;

use super::mounts::MountTable;
use super::policies::ACL_PATH;
use super::{Conversion, ConvertOptions};
use holdfast_backend::Backend;
use holdfast_backend::catalog::Catalog;
use holdfast_backend::import::{ImportResult, Object, Product};
use holdfast_backend::logical::endpoint::EndpointInfo;
use holdfast_backend::logical::route::AccessRule;
use holdfast_backend::policy::aliases::MountAliases;
use holdfast_backend::policy::{Capability, PathRule, Policy, name, sudo_required};
use holdfast_core::api::BuiltinRows;

/// Number of endpoints that the finding of one rule names.
const NAMED_MAX: usize = 8;

/// A row that Vault lacks, in a mount.
struct Extension {
    /// The whole path, with the names of its parameters.
    path: String,
    row: EndpointInfo,
    /// For a list with the content of objects, the path at which Vault returns that content.
    object_path: Option<String>,
}

/// The rows that Vault lacks, in the mounts of one server.
pub struct ExtensionRows {
    builtin: BuiltinRows,
    extensions: Vec<Extension>,
}

impl ExtensionRows {
    pub fn new(builtin: BuiltinRows) -> ExtensionRows {
        ExtensionRows { builtin, extensions: Vec::new() }
    }

    /// `path` ends with a slash. That of an auth method begins with `auth/`.
    pub fn add_mount(&mut self, catalog: &Catalog, path: &str, kind: &str, options: &BTreeMap<String, String>) {
        self.extensions.extend(find_extensions(
            &self.builtin,
            catalog.find(kind, path.starts_with("auth/"), options),
            path,
        ));
    }

    /// Returns a sentence for each rule that grants some of the rows.
    pub fn findings(&self, policy: &Policy) -> Vec<String> {
        let describe = |rule: &PathRule| {
            let mut reached = self.extensions.iter().filter(|extension| extension.is_granted_by(rule));
            let named: Vec<&str> = reached.by_ref().take(NAMED_MAX).map(|found| found.path.as_str()).collect();
            let more = if reached.next().is_some() { ", and more" } else { "" };
            let (path, named) = (&rule.path, named.join(", "));
            (!named.is_empty())
                .then(|| format!("the rule {path:?} also matches endpoints that Vault lacks: {named}{more}"))
        };
        policy.rules.iter().filter_map(describe).collect()
    }
}

impl Conversion<'_> {
    pub(super) fn report_extensions(&mut self, options: &ConvertOptions, mounts: &MountTable) -> ImportResult<()> {
        if self.product != Product::Vault {
            return Ok(());
        }
        let mut extensions = ExtensionRows::new(options.builtin_rows.clone());
        for mount in mounts.records() {
            extensions.add_mount(&options.catalog, &mount.path, &mount.kind, &mount.options);
        }
        self.for_each("sys/policy/", ACL_PATH, |this, name, stored| {
            let name = name::normalize(name);
            // The import of policies has reported the invalid ones.
            let Ok(policy) = Policy::parse(&name, &Object::parse(stored)?.text("Raw")?) else { return Ok(()) };
            for reason in extensions.findings(&policy) {
                this.report.note_change(format!("{ACL_PATH}{name}"), reason);
            }
            Ok(())
        })
    }
}

fn find_extensions(builtin: &BuiltinRows, backend: Option<&dyn Backend>, mount: &str) -> Vec<Extension> {
    let (aliases, rows) = match backend {
        Some(backend) => (MountAliases::new(mount, backend.describe().path_aliases), backend.rows()),
        None => {
            let builtin = builtin.by_mount().into_iter().find(|(path, _)| *path == mount);
            (MountAliases::builtin(mount), builtin.map(|(_, rows)| rows).unwrap_or_default())
        }
    };
    let to_extension = |row: EndpointInfo| {
        let path = format!("{mount}{}", row.path);
        let primary = aliases.primary_paths(&path, &[]).find(|primary| primary.alias.is_extension)?;
        Some(Extension { path, row, object_path: primary.alias.lists_objects.then_some(primary.path) })
    };
    rows.into_iter().filter_map(to_extension).collect()
}

impl Extension {
    fn is_granted_by(&self, rule: &PathRule) -> bool {
        let has = |capability| rule.capabilities.has(capability);
        let reads_objects = |path: &str| has(Capability::Read) && can_match(&rule.path, path);
        can_match(&rule.path, &self.path)
            && !self.object_path.as_deref().is_some_and(reads_objects)
            && self.row.verbs.iter().any(|verb| {
                let needs_sudo = verb.access == AccessRule::Sudo || sudo_required(&self.path);
                Capability::for_operation(verb.operation).is_some_and(has) && (has(Capability::Sudo) || !needs_sudo)
            })
    }
}

/// Returns whether the path of a rule matches the path of a row for some values of its parameters and templates.
fn can_match(rule: &str, row: &str) -> bool {
    let (rule, is_glob) = rule.strip_suffix('*').map_or((rule, false), |body| (body, true));
    let (mut wanted, mut parts) = (rule.split('/').peekable(), row.split('/'));
    while let Some(want) = wanted.next() {
        let is_last = wanted.peek().is_none();
        let Some(part) = parts.next() else { return false };
        let is_free = part.starts_with('{') || want == "+" || want.contains("{{");
        if part.ends_with("...}") || is_last && is_glob {
            return is_free || part.starts_with(want);
        }
        if !is_free && part != want {
            return false;
        }
    }
    parts.next().is_none_or(|part| part.ends_with("...}"))
}
