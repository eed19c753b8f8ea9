//! The shared parts of a run: random draws, sites, the trace, log lines, the outcome, text files and printing.

pub mod files;
pub mod outcome;
#[macro_use]
pub mod output;
pub mod rng;
#[cfg(not(madsim))]
pub mod server_log;
pub mod sites;
pub mod trace;
