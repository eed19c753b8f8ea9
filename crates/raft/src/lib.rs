//! The replicated state, its transactions, and encryption at rest.
//!
//! A module may use the modules in its own row and in the rows below, but none above. `tests/tidy/` checks this
//! table against the code. Tests start whole nodes, so they may use all rows.
//!
//! | module | what it is |
//! |---|---|
//! | [`barrier`] | transactions over the replicated state, and encryption at rest |
//! | `golden` | known bytes of the formats, for tests |
//! | `start` | starts and stops a node, and connects its parts |
//! | [`restore`], [`undo`], [`recover`], `peers_file` | replace the state or the membership on an operator's request |
//! | [`Raft`], [`node`], `gate`, `group`, `membership`, [`leadership`], `failover`, `survivors`, `leader_health`, `leader_silences`, `own_conditions`, [`read_index`], `read_batcher`, [`divergence`], `version_raise`, `log_retention`, [`log_steps`], `checkpoint`, [`scratch`], [`observer`] | the running Raft: proposals, reads, leadership and membership |
//! | [`data_dir`], `trace_events` | opens log, state and identity together |
//! | [`transport`], [`address_book`], [`join`], [`identity`] | who this node is, and its connections to the other members |
//! | [`log`], [`state`], [`state_machine`], [`snapshot`], [`lineage`] | the log and the state on disk |
//! | [`command`], [`sites`], [`types`], [`grant`], [`conditions`], [`version`], [`settings`], [`staged`], `set_hash`, `node_file`, `error`, [`ReadIndexError`] | formats, and values without a node |
#![forbid(unsafe_code)]
#![cfg_attr(madsim, allow(unused_imports, reason = "its Instant is std's own, which needs no trait"))]

pub mod address_book;
pub mod barrier;
mod checkpoint;
pub mod command;
pub mod conditions;
pub mod data_dir;
pub mod divergence;
mod error;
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
pub mod log_steps;
mod membership;
pub mod node;
mod node_file;
pub mod observer;
mod own_conditions;
mod peers_file;
mod read_batcher;
pub mod read_index;
pub mod recover;
pub mod restore;
pub mod scratch;
mod set_hash;
pub mod settings;
pub mod sites;
pub mod snapshot;
pub mod staged;
mod start;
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
mod version_raise;

pub use error::{ProposeError, ReadIndexError};
pub use node::{MemberStatus, Raft};
