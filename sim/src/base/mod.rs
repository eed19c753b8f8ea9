//! What all parts of a run use: its random draws, its sites, its trace, its log lines, its outcome, text files and printing.

pub mod files;
pub mod outcome;
#[macro_use]
pub mod output;
pub mod rng;
#[cfg(not(madsim))]
pub mod server_log;
pub mod sites;
pub mod trace;
