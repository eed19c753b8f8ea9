//! What all parts of a run use: its random draws, its sites, its trace, its log lines and its outcome.

pub mod outcome;
pub mod rng;
#[cfg(not(madsim))]
pub mod server_log;
pub mod sites;
pub mod trace;
