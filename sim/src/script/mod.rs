//! Scripts: lists of requests without expected answers (`scenarios/scripts/`, `tests/backends/`). The server is its own model: a run with a
//! disturbance in the middle of a request must end like a run with that disturbance before or after the request.
//!
//! | file | purpose |
//! |---|---|
//! | `parser.rs`, `files.rs` | the format of scripts, and their files |
//! | `case.rs` | the names of cases, and the cases that a script has |
//! | `judge.rs` | the runs of one case, and their comparison |
//! | `runner.rs` | one run in a world of its own |
//! | `session.rs`, `client.rs` | the lines of a run, and its requests |
//! | `recorder.rs` | the points of a request and its jobs; stops a task at one |
//! | `rewind.rs` | the answers after a restore and its undo |
//! | `changes.rs` | the refusals after a move, a merge, a deletion and other changes |
//! | `read_sets.rs` | the rule `complete-read-set` |
//! | `observation.rs` | the result of a run, without ids and times |

mod case;
mod changes;
mod client;
#[cfg(test)]
mod coverage;
mod files;
mod judge;
mod observation;
mod parser;
mod read_sets;
mod recorder;
mod rewind;
mod runner;
mod session;

pub use case::{Case, PREFIX, Priority, is_case, plain_case_names};
pub use judge::{Note, run_case};
