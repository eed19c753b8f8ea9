//! All access to time, network, disk, random numbers, other programs and threads for blocking work.
//!
//! [`Runtime`] is a plain value that is cloned into all code that needs it. [`Runtime::real`] is for production; the
//! simulator builds one from its own parts. No code outside this module opens a socket or a file, reads a clock or
//! asks the operating system for random numbers; `clippy.toml` forbids the functions that would.

pub mod answer_memory;
#[cfg(not(madsim))]
pub mod child;
pub mod clock;
mod confinement;
pub mod delay;
mod dial;
pub mod disk;
pub mod entropy;
pub mod failpoint;
mod future;
mod lock;
pub mod mem_disk;
pub mod meter;
pub mod net;
pub mod offload;
pub mod path_advice;
pub mod programs;
pub mod raft_rt;
pub mod real;
pub mod record_memory;
pub mod sandbox;
pub mod shares;
pub mod slots;
pub mod trace;

pub use clock::{Clock, UnixTime};
pub use disk::{Disk, File};
pub use entropy::Entropy;
pub use future::box_in_place;
pub use lock::TaskLock;
pub use net::{Listener, Network, Stream};
pub use offload::{Offload, Pool};
pub use programs::Programs;
pub use trace::Trace;

use crate::limits::Limits;

/// The environment of one node.
#[derive(Clone)]
pub struct Runtime {
    pub net: Network,
    pub disk: Disk,
    pub clock: Clock,
    /// Random values for all data that is written to logs, files or answers.
    pub entropy: Entropy,
    /// Bounded thread pools for blocking work.
    pub offload: Offload,
    pub programs: Programs,
    /// Receives the events of a simulation's trace. Production has none.
    pub trace: Trace,
    /// Pages, batches, caches and retries. Simulations draw them.
    pub limits: &'static Limits,
}

impl Runtime {
    /// Returns the runtime for production: tokio's sockets, the file system, the system's clock and random numbers.
    pub fn real() -> Runtime {
        real::runtime()
    }
}
