//! The calls of the clients and their results. The workloads record them, and the checkers judge them.

pub mod access;
pub mod approvals;
pub mod events;
pub mod kv;
pub mod leases;
pub mod model;
pub mod namespaces;
pub mod objects;
pub mod plugins;

use std::time::Duration;

/// Largest difference between the times at which two nodes expire a token. Each wall clock is wrong by up to 200 ms.
pub const SKEW: Duration = Duration::from_millis(400);
