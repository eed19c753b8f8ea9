//! This process, and programs that it runs.

use std::fs;
use std::io::{self, Write};
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

/// Notifies the service manager that started this process, if there is one (`sd_notify(3)`).
pub fn notify_systemd(state: sd_notify::NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(false, &[state]) {
        tracing::warn!(%error, "could not notify the service manager");
    }
}

/// Notifies the service manager that a reload begins. The manager then waits for [`sd_notify::NotifyState::Ready`], and matches it
/// to this reload by the time (`Type=notify-reload`).
pub fn notify_systemd_reload() {
    let notified = sd_notify::NotifyState::monotonic_usec_now()
        .and_then(|now| sd_notify::notify(false, &[sd_notify::NotifyState::Reloading, now]));
    if let Err(error) = notified {
        tracing::warn!(%error, "could not notify the service manager of a reload");
    }
}

/// Memory, time and files that this process uses.
pub struct ProcessStats {
    /// Bytes of memory in use.
    pub resident: u64,
    /// Bytes of address space.
    pub total: u64,
    /// Limit of the address space in bytes; `None` without a limit.
    pub total_max: Option<u64>,
    /// Processor time since the process began.
    pub cpu: Duration,
    /// Number of threads.
    pub threads: u64,
    /// Open files and connections.
    pub files: u64,
    /// The limit of open files; `None` without a limit.
    pub files_max: Option<u64>,
}

/// Reads [`ProcessStats`] for metrics. Returns `None` if the system does not have the numbers.
pub fn read_process_stats() -> Option<ProcessStats> {
    let memory = fs::read_to_string("/proc/self/statm").ok()?;
    let mut pages = memory.split(' ').map_while(|word| word.trim().parse::<u64>().ok());
    let (virtual_pages, resident_pages) = (pages.next()?, pages.next()?);
    let count = |folder| fs::read_dir(folder).ok().map(|entries| entries.count() as u64);
    let page = rustix::param::page_size() as u64;
    Some(ProcessStats {
        resident: resident_pages * page,
        total: virtual_pages * page,
        total_max: rustix::process::getrlimit(rustix::process::Resource::As).current,
        cpu: cpu_time()?,
        threads: count("/proc/self/task")?,
        files: count("/proc/self/fd")?,
        files_max: rustix::process::getrlimit(rustix::process::Resource::Nofile).current,
    })
}

/// Returns the CPU time of all threads, in user and system mode (`proc_pid_stat(5)`, fields 14 and 15).
fn cpu_time() -> Option<Duration> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    // The name before may contain spaces and brackets.
    let (_, rest) = stat.rsplit_once(')')?;
    let ticks: u64 = rest.split_whitespace().skip(11).take(2).map_while(|word| word.parse::<u64>().ok()).sum();
    Some(Duration::from_secs_f64(ticks as f64 / rustix::param::clock_ticks_per_second() as f64))
}

/// Runs a shell command with `input` on its standard input, and returns its output. Its standard error goes to that
/// of this process.
///
/// # Errors
/// If the command cannot be started, or returns an exit code other than 0.
pub fn run_shell(command: &str, variables: &[(&str, String)], input: &[u8]) -> io::Result<Vec<u8>> {
    let mut shell = Command::new("/bin/sh");
    shell.envs(variables.iter().map(|(name, value)| (name, value)));
    let mut child = shell.args(["-c", command]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    // The command may end without reading its input.
    drop(child.stdin.take().map(|mut stdin| stdin.write_all(input)));
    let output = child.wait_with_output()?;
    match output.status.success() {
        true => Ok(output.stdout),
        false => Err(io::Error::other(format!("{command:?} ended with {}", output.status))),
    }
}

/// Runs a program with the terminal of this process. The first word is its name. Returns the exit code in the form
/// that shells use.
///
/// # Errors
/// If the program cannot be started.
pub fn run_in_terminal(words: &[String], variables: &[(&str, String)], has_input: bool) -> io::Result<u8> {
    let (program, args) = words.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let mut command = Command::new(program);
    command.args(args).envs(variables.iter().map(|(name, value)| (name, value)));
    if !has_input {
        command.stdin(Stdio::null());
    }
    let status = command.status()?;
    let code = status.code().or_else(|| Some(128 + status.signal()?));
    Ok(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX))
}

/// Shows a page in the user's browser, if there is one.
///
/// # Errors
/// If no program can open it.
pub fn open_in_browser(url: &str) -> io::Result<()> {
    let mut open = Command::new("xdg-open");
    open.arg(url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().map(drop)
}

/// Restricts this thread, and threads that it starts later: they can write files only in these places and run no
/// other program. Returns false if the kernel does not support this (Landlock).
///
/// # Errors
/// If a place is missing, or if the kernel refuses.
pub fn restrict_writes_to(places: &[PathBuf]) -> Result<bool, String> {
    use landlock::{ABI, AccessFs, PathBeneath, PathFd, Ruleset, RulesetAttr, RulesetCreatedAttr, RulesetStatus};
    let writes = AccessFs::from_write(ABI::V3);
    let handled = Ruleset::default().handle_access(writes | AccessFs::Execute);
    let mut rules = handled.and_then(Ruleset::create).map_err(|error| error.to_string())?;
    for place in places {
        let place = PathFd::new(place).map_err(|error| error.to_string())?;
        rules = rules.add_rule(PathBeneath::new(place, writes)).map_err(|error| error.to_string())?;
    }
    let status = rules.restrict_self().map_err(|error| error.to_string())?;
    Ok(status.ruleset != RulesetStatus::NotEnforced)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each test has its own thread, so only that thread is restricted.
    #[test]
    fn a_restricted_thread_writes_only_in_its_places() {
        let (open, closed) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let write = |directory: &tempfile::TempDir| fs::write(directory.path().join("a"), "x").map_err(|e| e.kind());
        assert_eq!((write(&open), write(&closed)), (Ok(()), Ok(())));
        if restrict_writes_to(&[open.path().to_path_buf()]).unwrap() {
            assert_eq!((write(&open), write(&closed)), (Ok(()), Err(io::ErrorKind::PermissionDenied)));
            assert_eq!(fs::read(closed.path().join("a")).unwrap(), b"x");
        }
        assert!(restrict_writes_to(&[closed.path().join("none")]).is_err());
    }
}
