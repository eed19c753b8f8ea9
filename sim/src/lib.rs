//! The simulator runs whole Holdfast servers in one process, on a simulated network, disk and clock, with faults drawn
//! from a seed. Two runs with the same seed are equal, byte for byte.
//!
//! The modules are layers, from top to bottom. A module uses only modules in the rows below its own.
//!
//! | module | purpose |
//! |---|---|
//! | [`fault_list`] | run each dependency in each way of failing, and show the table |
//! | [`reproduce`] | draft the scenario of a real incident, search for a seed with its symptom, compare configurations |
//! | [`incident`] | read faults and outages from the journals of nodes |
//! | [`draft`] | write new scenarios, also from the logs and the configuration of real nodes |
//! | [`search`] | run the cases of all scripts, and all combinations of lag, procedure and setting, within a budget |
//! | [`soak`] | search with fresh seeds for a given time, and shrink the failures |
//! | [`failure_case`] | keep a failure as a folder that can be replayed; remove the steps that the failure does not need |
//! | [`explain`] | show a run as a timeline, in text and as an HTML page |
//! | [`sweep`] | many seeds in parallel; one seed twice, compared line by line |
//! | [`script`] | interrupt each request of a script at each point, and compare the result with serial runs |
//! | [`run`] | one scenario under one seed: build the world, drive it, check it |
//! | [`driver`] | run a scenario's steps: operator's calls over HTTP, faults through [`cluster`] |
//! | [`scenario`] | declare the kinds of steps; read scenarios, write them, and draw them from the seed |
//! | [`world`] | the simulated cluster: the library's `Runtime` on turmoil's hosts |
//! | [`workload`] | clients that call the cluster over HTTP |
//! | [`check`] | the properties, one file each, with an index in `mod.rs` |
//! | [`cluster`] | the interface to a cluster for driver and clients; `chaos/` implements it with real processes |
//! | [`services`] | the outside services that nodes call: KMS, database, account service |
//! | [`fault`] | faults of disks, processes, tasks and routes, and the limits on simultaneous faults |
//! | [`config`] | the configuration file, the certificates and the drawn limits of a node |
//! | [`history`] | the calls of the clients and their results |
//! | [`program`] | version, commit and planted bugs of this build; runs in a child process |
//! | [`base`] | random draws, sites, the event trace, the servers' log lines, the outcome of a run, text files and printing |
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

#[macro_use]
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
pub mod fault_list;
#[cfg(not(madsim))]
pub mod incident;
#[cfg(not(madsim))]
pub mod reproduce;
#[cfg(not(madsim))]
pub mod run;
#[cfg(not(madsim))]
pub mod scenario;
#[cfg(not(madsim))]
pub mod script;
#[cfg(not(madsim))]
pub mod search;
#[cfg(not(madsim))]
pub mod services;
#[cfg(not(madsim))]
pub mod soak;
#[cfg(not(madsim))]
pub mod workload;
#[cfg(not(madsim))]
pub mod world;
