//! Implements the library's `Runtime` on turmoil, which runs the hosts, their clocks and their network.

pub mod clock;
#[cfg(test)]
mod contracts;
pub mod host;
mod links;
pub mod net;
pub mod node;
pub mod offload;
mod rules;
pub mod simulated;
pub mod toy_server;

pub(crate) use links::latency_max_ms;
pub use simulated::{SimCluster, World};
