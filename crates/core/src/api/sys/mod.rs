//! `sys/*`: the server's own endpoints, one file for each area. Each area has a table of its endpoints with the
//! functions that serve them; help, the OpenAPI document, audit and forwarding read the same tables.

pub(crate) mod audit;
pub(crate) mod autopilot;
mod capabilities;
mod cluster;
mod cors;
mod describe;
mod features;
mod forms;
mod generate_root;
mod group_policies;
pub(crate) mod help;
mod history;
mod host;
mod keys;
mod kv;
pub(crate) mod leases;
mod local_access;
mod locked_users;
mod mfa;
mod monitor;
pub(crate) mod mounts;
mod namespace_lock;
mod namespaces;
mod node;
mod openapi;
mod password_policies;
mod plugins;
pub(crate) mod policies;
mod policy_analysis;
mod policy_defaults;
mod public;
pub(super) mod quotas;
pub(crate) mod raft_snapshot;
mod rekey;
mod remount;
mod replication;
mod share_backup;
pub(crate) mod snapshot_auto;
mod snapshot_export;
mod snapshot_load;
mod tenants;
mod tools;
pub(crate) mod tune;
mod ui;
pub(crate) mod ui_headers;
mod wrapping;

pub use holdfast_backend::logical::marks::RowScope;

use crate::api::endpoint::Endpoint;
use holdfast_backend::logical::endpoint::EndpointInfo;
use holdfast_backend::logical::route::OperationSpec;
use holdfast_backend::logical::{Error, Operation};

/// Tables of endpoints, one for each area.
static TABLES: &[&[Endpoint]] = &[
    // Must come before `mounts/{path...}`, which matches the same paths.
    tune::ENDPOINTS,
    mounts::ENDPOINTS,
    mounts::AUTH_ENDPOINTS,
    ui::ENDPOINTS,
    features::ENDPOINTS,
    policies::ENDPOINTS,
    policy_analysis::ENDPOINTS,
    password_policies::ENDPOINTS,
    capabilities::ENDPOINTS,
    wrapping::ENDPOINTS,
    keys::ENDPOINTS,
    cluster::ENDPOINTS,
    autopilot::ENDPOINTS,
    raft_snapshot::ENDPOINTS,
    snapshot_load::ENDPOINTS,
    snapshot_auto::ENDPOINTS,
    history::ENDPOINTS,
    leases::ENDPOINTS,
    remount::ENDPOINTS,
    kv::ENDPOINTS,
    tools::ENDPOINTS,
    cors::ENDPOINTS,
    group_policies::ENDPOINTS,
    policy_defaults::ENDPOINTS,
    audit::ENDPOINTS,
    quotas::ENDPOINTS,
    tenants::ENDPOINTS,
    locked_users::ENDPOINTS,
    mfa::ENDPOINTS,
    ui_headers::ENDPOINTS,
    // Must come before `namespaces/{path...}`.
    namespace_lock::ENDPOINTS,
    namespaces::ENDPOINTS,
    node::ENDPOINTS,
    monitor::ENDPOINTS,
    plugins::ENDPOINTS,
    openapi::ENDPOINTS,
    generate_root::ENDPOINTS,
    local_access::ENDPOINTS,
    share_backup::ENDPOINTS,
    rekey::ENDPOINTS,
    replication::ENDPOINTS,
    public::ENDPOINTS,
];

pub(crate) fn rows() -> impl Iterator<Item = &'static Endpoint> {
    TABLES.iter().copied().flatten()
}

/// Returns the scope of the row with this pattern, without `sys/`.
pub fn row_scope(pattern: &str) -> RowScope {
    rows().find(|row| row.path == pattern).map_or(RowScope::Root, RowScope::of)
}

/// Returns all endpoints of the system mount, without their functions.
pub(crate) fn endpoint_rows() -> impl Iterator<Item = EndpointInfo> {
    rows().map(Endpoint::to_info)
}

/// Returns the properties of an operation on a path of the system mount (with `sys/`).
pub fn find_operation_spec(path: &str, operation: Operation) -> Option<&'static OperationSpec> {
    Some(&find_endpoint(path.strip_prefix("sys/")?)?.find_handler(operation)?.verb)
}

/// Finds the endpoint for a path within the system mount (without `sys/`).
pub(crate) fn find_endpoint(path: &str) -> Option<&'static Endpoint> {
    let (endpoint, params) = Endpoint::find(rows(), path)?;
    // The path `mounts/` names no mount. It is not the endpoint `mounts` either: a policy that denies `mounts` does not
    // deny `mounts/`.
    let is_named = params.first() != Some(&"") || endpoint.find_handler(Operation::List).is_some();
    is_named.then_some(endpoint)
}

pub(crate) fn unsupported_path() -> Error {
    Error::unsupported_path()
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_backend::logical::Request;
    use holdfast_backend::logical::route::AuditMode;

    pub(super) fn request(path: &str) -> Request {
        Request::internal(path)
    }

    /// A withheld response with the only copy of new shares would lock the cluster forever.
    #[test]
    fn responses_with_new_shares_are_never_withheld() {
        let verbs = endpoint_rows().filter_map(|row| row.find_operation(Operation::Update));
        let shares: Vec<_> = verbs.filter(|verb| verb.answer.iter().any(|field| field.name == "keys_base64")).collect();
        assert_eq!(shares.len(), 5);
        assert!(shares.iter().all(|verb| verb.audit == AuditMode::AnswerLater), "{shares:?}");
    }

    #[test]
    fn no_route_hides_another() {
        let all: Vec<EndpointInfo> = endpoint_rows().collect();
        for row in &all {
            let path = row.path.replace("...}", "}").replace(['{', '}'], "");
            assert_eq!(find_endpoint(&path).map(|found| found.path), Some(row.path), "{path}");
            assert_eq!(all.iter().filter(|other| other.path == row.path).count(), 1, "{}", row.path);
        }
    }
}
