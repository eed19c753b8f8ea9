//! The simulator runs whole Holdfast servers in one process, on a simulated network, disk and clock, with faults drawn
//! from a seed. Two runs with the same seed are equal, byte for byte.
//!
//! | module | purpose |
//! |---|---|
//! | [`run`] | one scenario under one seed: build the world, drive it, check it |
//! | [`sweep`] [`determinism`] | many seeds in parallel; one seed twice, compared line by line |
//! | [`failure_case`] [`shrink`] | keep a failure as a folder that can be replayed; remove the steps that the failure does not need |
//! | [`explain`] | show a run as a timeline, in text and as an HTML page |
//! | [`draft`] [`incident_logs`] [`deployment`] | write new scenarios, also from the logs and the configuration of real nodes |
//! | [`swarm`] | draw whole scenarios from the seed |
//! | [`scenario`] | read scenarios, from files or built in; errors name line and key |
//! | [`cluster`] | the interface to a cluster for driver and clients; `chaos/` implements it with real processes |
//! | [`sites`] | the nodes of each site, in scenarios with two clusters |
//! | [`driver`] | run a scenario's steps: operator's calls over HTTP, faults through [`cluster`] |
//! | [`workload`] | clients over HTTP, and the history of their calls |
//! | [`check`] | the properties, one file each, with an index in `mod.rs` |
//! | [`limits`] | draw the limits of the nodes |
//! | [`fault`] | faults, and the limits on simultaneous faults |
//! | [`disk`] | a fault layer for each host over the library's disk in memory |
//! | [`world`] | the library's `Runtime` on turmoil's hosts |
//! | [`program`] | version, commit and planted bugs of this build |
//! | [`trace`] | the event trace and its digest |
//!
//! `interleave/` is a separate program: everything from the core down to Raft under madsim, with the same checks.
//!
//! `docs/simulation.md` explains how to use the simulator, and its limits.

// The simulator itself is not simulated: it writes trace files and starts processes.
#![allow(clippy::disallowed_methods, clippy::disallowed_types)]
// The JSON Schema of scenarios is one long `json!`.
#![recursion_limit = "256"]

#[cfg(not(tokio_unstable))]
compile_error!("the simulator needs RUSTFLAGS=\"--cfg tokio_unstable\": without it task order is unseeded");

pub mod base;
pub mod check;
pub mod config;
pub mod history;
pub mod program;
pub mod sweep;

// These modules need the whole server, which does not run under madsim. `interleave/` is the program for madsim.
#[cfg(not(madsim))]
pub mod cluster;
#[cfg(not(madsim))]
pub mod draft;
#[cfg(not(madsim))]
pub mod driver;
#[cfg(not(madsim))]
pub mod explain;
#[cfg(not(madsim))]
pub mod failure_case;
#[cfg(not(madsim))]
pub mod fault;
#[cfg(not(madsim))]
pub mod run;
#[cfg(not(madsim))]
pub mod scenario;
#[cfg(not(madsim))]
pub mod services;
#[cfg(not(madsim))]
pub mod workload;
#[cfg(not(madsim))]
pub mod world;
