//! Clients that call the cluster over HTTP. They record their calls in a [`crate::history`].

pub mod access;
pub mod access_requests;
pub mod agents;
pub mod approvals;
pub mod caller;
pub mod events;
pub mod kv;
pub mod leases;
pub mod objects;
pub mod plugins;
pub mod probe;
pub mod throttle;
