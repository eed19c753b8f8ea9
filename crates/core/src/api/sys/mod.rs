//! `sys/*`: the server's own endpoints, one file for each area. Each area has a table of its endpoints with the
//! functions that serve them; help, the OpenAPI document, audit and forwarding read the same tables.

mod approvals;
pub mod audit;
pub mod autopilot;
mod capabilities;
mod cluster;
mod cors;
mod describe;
mod features;
mod forms;
mod generate_root;
mod group_policies;
pub(crate) mod help;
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
pub(crate) mod policies;
pub mod policy_analysis;
mod policy_defaults;
mod policy_history;
mod public;
pub(super) mod quotas;
mod rekey;
mod remount;
mod replication;
mod share_backup;
mod tenants;
mod tools;
pub mod tune;
mod ui;
pub mod ui_headers;
mod wrapping;

pub use holdfast_backend::logical::marks::RowScope;

use crate::api::endpoint::Endpoint;
use holdfast_backend::logical::Error;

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
    policy_history::ENDPOINTS,
    approvals::ENDPOINTS,
    password_policies::ENDPOINTS,
    capabilities::ENDPOINTS,
    wrapping::ENDPOINTS,
    keys::ENDPOINTS,
    cluster::ENDPOINTS,
    autopilot::ENDPOINTS,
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
    openapi::ENDPOINTS,
    generate_root::ENDPOINTS,
    local_access::ENDPOINTS,
    share_backup::ENDPOINTS,
    rekey::ENDPOINTS,
    replication::ENDPOINTS,
    public::ENDPOINTS,
];

/// Returns the rows of the core itself. [`crate::api::BuiltinRows`] adds those of the features.
pub(super) fn rows() -> impl Iterator<Item = &'static Endpoint> {
    TABLES.iter().copied().flatten()
}

pub(crate) fn unsupported_path() -> Error {
    Error::unsupported_path()
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_backend::logical::endpoint::EndpointInfo;
    use holdfast_backend::logical::route::AuditMode;
    use holdfast_backend::logical::{Operation, Request};

    pub(super) fn endpoint_rows() -> impl Iterator<Item = EndpointInfo> {
        rows().map(Endpoint::to_info)
    }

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
}
