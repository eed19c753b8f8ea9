//! Finds the row of a logged request among the rows of this program, by the type of the mount in the entry.

use std::collections::BTreeMap;

use crate::catalog;
use crate::cli::commands::audit_entry::LoggedRequest;
use holdfast_backend::logical::Operation;
use holdfast_backend::logical::contract::EndpointContract;
use holdfast_backend::logical::endpoint::EndpointInfo;
use holdfast_backend::logical::route::{Field, OperationSpec};
use holdfast_backend::policy::aliases::MountAliases;
use holdfast_backend::policy::{EndpointTerms, MountType};

pub(super) struct Endpoints {
    builtin: [(&'static str, Vec<EndpointInfo>); 3],
}

/// The row of one request.
pub(super) struct LoggedEndpoint<'a> {
    mount: &'a str,
    kind: &'a str,
    operation: Option<&'static OperationSpec>,
    contract: Option<EndpointContract>,
    caseless: Vec<usize>,
    pub aliases: MountAliases,
}

impl Endpoints {
    pub fn new() -> Endpoints {
        Endpoints { builtin: crate::features::builtin_rows().by_mount() }
    }

    pub fn find<'a>(&self, request: &'a LoggedRequest, operation: Operation) -> LoggedEndpoint<'a> {
        let (mount, kind) = (request.mount(), request.mount_type.as_str());
        let rest = request.path.strip_prefix(mount).unwrap_or_default();
        let row = match self.builtin.iter().find(|(path, _)| *path == mount) {
            Some((_, rows)) => rows
                .iter()
                .find(|row| row.matches_path(rest))
                .map(|row| (row.find_operation(operation), EndpointContract { path: row.path, fields: row.fields })),
            None => catalog::find_backend(kind, mount.starts_with("auth/"), &BTreeMap::new())
                .and_then(|backend| backend.find(rest))
                .map(|row| (row.find_handler(operation).map(|handler| &handler.verb), row.contract())),
        };
        let (operation, contract) = row.unzip();
        let caseless = contract.map(|contract| contract.caseless_segments(mount, rest)).unwrap_or_default();
        // Only version 2 of KV has aliases, and a key of version 1 hardly begins like one.
        let versioned = BTreeMap::from([("version".to_string(), "2".to_string())]);
        let aliases = match catalog::find_backend(kind, mount.starts_with("auth/"), &versioned) {
            Some(backend) => MountAliases::new(mount, backend.describe().path_aliases),
            None => MountAliases::builtin(mount),
        };
        LoggedEndpoint { mount, kind, operation: operation.flatten(), contract, caseless, aliases }
    }
}

impl LoggedEndpoint<'_> {
    pub fn fields(&self) -> &'static [Field] {
        self.contract.map(|row| row.fields).unwrap_or_default()
    }

    /// Returns the terms with the default settings of the mount, and other terms if a setting can change them. The log
    /// has neither the version of a KV mount nor `case_sensitive_names` of LDAP.
    pub fn terms(&self, path: &str) -> (EndpointTerms<'_>, Option<EndpointTerms<'_>>) {
        let mount = |is_versioned_kv| Some(MountType { path: self.mount, kind: self.kind, is_versioned_kv });
        let usual = EndpointTerms::new(path, self.operation, self.contract, mount(false), &self.caseless);
        let caseless = if self.kind == "ldap" { &[][..] } else { &self.caseless[..] };
        let other = EndpointTerms::new(path, self.operation, self.contract, mount(self.kind == "kv"), caseless);
        (usual, Some(other).filter(|other| *other != usual))
    }
}
