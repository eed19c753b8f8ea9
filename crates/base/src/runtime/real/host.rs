//! The machine that this process runs on.

use std::fs;
use std::path::Path;

/// Texts of the system about this machine, for `sys/host-info` only. A text is empty if the system does not have it.
#[derive(Clone, Debug, Default)]
pub struct RawHostInfo {
    /// Content of `/proc/cpuinfo`.
    pub processors: String,
    /// Content of `/proc/stat`.
    pub times: String,
    /// Content of `/proc/meminfo`.
    pub memory: String,
    /// Content of `/etc/os-release`.
    pub release: String,
    /// Host name, kernel's version and the machine's architecture.
    pub names: [String; 3],
    /// Seconds since the machine started.
    pub uptime: u64,
    /// Size of a file system in bytes, and the part that is free for the server; number of its inodes, and of free
    /// ones.
    pub space: [u64; 4],
    /// Number of processes.
    pub processes: u64,
}

/// Returns the name of this machine.
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Reads [`RawHostInfo`]. `path` determines the file system whose space is read. Blocks until the kernel answers.
pub fn read_host_info(path: &Path) -> RawHostInfo {
    let text = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let names = rustix::system::uname();
    let name = |name: &std::ffi::CStr| name.to_string_lossy().into_owned();
    let uptime = rustix::time::clock_gettime(rustix::time::ClockId::Boottime).tv_sec;
    let space = rustix::fs::statvfs(path).map_or([0; 4], |stat| {
        [
            stat.f_blocks.saturating_mul(stat.f_frsize),
            stat.f_bavail.saturating_mul(stat.f_frsize),
            stat.f_files,
            stat.f_favail,
        ]
    });
    let is_process = |entry: &fs::DirEntry| entry.file_name().to_string_lossy().bytes().all(|b| b.is_ascii_digit());
    RawHostInfo {
        processors: text("/proc/cpuinfo"),
        times: text("/proc/stat"),
        memory: text("/proc/meminfo"),
        release: text("/etc/os-release"),
        names: [name(names.nodename()), name(names.release()), name(names.machine())],
        uptime: u64::try_from(uptime).unwrap_or(0),
        space,
        processes: fs::read_dir("/proc").map_or(0, |all| all.flatten().filter(is_process).count() as u64),
    }
}
