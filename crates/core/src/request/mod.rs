//! The way of a request. [`pipeline`] takes it from its token to its answer. The other files are the steps on that way:
//! authentication, permissions, limits, the audit log, leases.
//!
//! The pipeline calls the endpoints in `api`. The steps are below `api`, so endpoints and background jobs use them too.
//! [`crate`] has the table of these layers.

mod acl_cache;
pub(crate) mod approvals;
pub(crate) mod audit;
pub(crate) mod audit_changes;
pub mod audit_devices;
pub(crate) mod authenticate;
pub(crate) mod authorize;
pub mod batch_key;
pub mod cors;
pub(crate) mod counted_reads;
mod deleted_users;
pub(crate) mod external;
pub(crate) mod imported_tokens;
pub(crate) mod in_flight;
mod init_exchange;
pub(crate) mod issued_token;
pub(crate) mod lease;
pub(crate) mod lease_counts;
pub(crate) mod limits;
pub mod lockout;
pub(crate) mod login;
pub(crate) mod memberships;
pub(crate) mod metrics;
pub(crate) mod namespaces;
pub(crate) mod oidc_references;
pub(crate) mod openapi_budget;
pub(crate) mod operation_token;
pub mod pipeline;
pub mod plugin;
pub(crate) mod policies;
pub mod rate_limits;
pub(crate) mod record_sizes;
pub(crate) mod related_paths;
pub(crate) mod restrictions;
pub(crate) mod revocations;
pub mod second_factor;
pub(crate) mod slow_log;
pub(crate) mod source;
pub(crate) mod source_entities;
pub mod stream_access;
pub(crate) mod tenant_storage;
mod token_uses;
pub(crate) mod upgrades;
pub mod uses;
pub(crate) mod wrap;

pub use authorize::Caller;
pub use init_exchange::init_exchange;

use crate::request::in_flight::InFlightRequests;
use crate::request::openapi_budget::DocumentBudget;
use holdfast_base::runtime::shares::ShareTable;
use holdfast_base::telemetry::LogThrottle;
use holdfast_node::state::conflicts::ConflictQueue;

/// The requests that this node serves now.
#[derive(Default)]
pub(crate) struct RequestTracking {
    pub(crate) in_flight: InFlightRequests,
    /// Limits the log lines about slow requests.
    slow_log: LogThrottle,
    /// Queue of requests that had too many conflicts.
    pub(crate) conflicts: ConflictQueue,
    /// Number of running requests of each tenant.
    pub(crate) tenant_requests: ShareTable,
    pub(crate) namespace_labels: metrics::NamespaceLabels,
    pub(crate) documents: DocumentBudget,
}
