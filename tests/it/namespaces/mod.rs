//! Namespaces.

mod audit;
mod audit_limits;
mod clients;
mod cluster;
mod costs;
mod derived_tokens;
mod groups;
mod host_access;
mod issuers;
mod jobs;
mod known_faults;
mod locks;
pub mod logins;
mod policy_analysis;
mod registry;
mod remount;
mod requests;
mod snapshots;
mod tenant_limits;
pub mod tree;
