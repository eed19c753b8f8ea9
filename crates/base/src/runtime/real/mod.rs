//! The production runtime: the only directory that uses the operating system's clocks, sockets, files and random
//! numbers.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "this module implements the replacements")]
#![cfg_attr(madsim, allow(deprecated, reason = "compiled there and never used"))]

#[cfg(not(madsim))]
mod ack_gauge;
mod clock;
mod disk;
mod host;
mod launcher;
mod net;
mod offload;
mod process;
#[cfg(not(madsim))]
mod programs;
#[cfg(not(madsim))]
mod resolver;
#[cfg(not(madsim))]
mod threads;
mod users;

use super::{Clock, Entropy, Programs, Runtime, Trace};
use crate::limits::Limits;

pub use disk::disk;
pub use host::{RawHostInfo, host_name, read_host_info};
pub use launcher::{LAUNCH_ARGUMENT, launch_program};
pub use net::{network, resolve_host};
pub use offload::{offload, separate_pool_threads};
pub use process::{
    ProcessStats, notify_systemd, notify_systemd_reload, open_in_browser, read_process_stats, restrict_writes_to,
    run_in_terminal, run_shell,
};
pub use users::{
    file_mode, foreign_owner, has_owner_and_mode, inherit_directory_owner, is_pipe, owner_locked_out, owner_to_keep,
    rename_target, restrict_to_owner, set_owner_and_mode, umask,
};

/// Builds the production runtime.
pub(super) fn runtime() -> Runtime {
    let offload = offload();
    Runtime {
        net: network(),
        disk: disk(offload.clone()),
        clock: Clock::new(clock::RealClock),
        entropy: Entropy::from_os(fill_random),
        offload,
        #[cfg(not(madsim))]
        programs: Programs::new(programs::RealPrograms),
        #[cfg(madsim)]
        programs: Programs::default(),
        trace: Trace::default(),
        limits: &Limits::PRODUCTION,
    }
}

fn fill_random(mut bytes: &mut [u8]) {
    while !bytes.is_empty() {
        match rustix::rand::getrandom(&mut *bytes, rustix::rand::GetRandomFlags::empty()) {
            Ok(filled) => bytes = &mut bytes[filled..],
            Err(rustix::io::Errno::INTR) => {}
            Err(errno) => panic!("the operating system returned no random numbers: {errno}"),
        }
    }
}
