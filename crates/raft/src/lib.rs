//! The replicated state, its transactions, and encryption at rest.
//!
//! A module may use the modules in its own row and in the rows below, but none above. `tests/tidy/` checks this
//! table against the code.
//!
//! | module | what it is |
//! |---|---|
//! | [`barrier`] | transactions over the replicated state, and encryption at rest |
//! | this file and all others | replicates and stores the state |
#![forbid(unsafe_code)]
#![cfg_attr(madsim, allow(unused_imports, reason = "its Instant is std's own, which needs no trait"))]

pub mod address_book;
pub mod barrier;
pub mod command;
pub mod conditions;
pub mod divergence;
mod failover;
mod gate;
#[cfg(test)]
mod golden;
pub mod grant;
mod group;
pub mod identity;
pub mod join;
mod leader_health;
mod leader_silences;
pub mod leadership;
pub mod lineage;
pub mod log;
mod log_retention;
mod membership;
pub mod node;
mod node_file;
pub mod observer;
mod peers_file;
mod read_batcher;
pub mod read_index;
pub mod recover;
pub mod restore;
pub mod scratch;
pub mod settings;
pub mod sites;
pub mod snapshot;
pub mod start;
pub mod state;
pub mod state_machine;
mod survivors;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod trace_events;
pub mod transport;
pub mod types;
pub mod undo;
pub mod version;

pub use node::{MemberStatus, ProposeError, Raft};
pub use read_index::ReadIndexError;
