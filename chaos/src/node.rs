//! A real server with its process, its small disks and its log.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use holdfast_sim::cluster::{ProcessStatus, STOP_TIMEOUT};
use holdfast_sim::config::installation::{CONFIG_FILE, ETC};
use holdfast_sim::fault::DiskFault;
use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, kill_process, prlimit};

use crate::namespaces::{self, Machine};

/// A node, which continues to exist when its process ends.
pub struct Node {
    /// Name of the node: `n1`, `n2`, ...
    pub name: String,
    /// Root folder of all paths of the node. It is a separate disk, and `audit` in it is another one.
    pub root: PathBuf,
    /// Network of the node.
    pub machine: Machine,
    log: PathBuf,
    process: Mutex<Process>,
    /// Fault of the data disk, except for a full disk.
    fault: Mutex<Option<DiskFault>>,
}

#[derive(Default)]
struct Process {
    child: Option<Child>,
    /// The `strace` process that delays or fails system calls.
    tracer: Option<Child>,
    exited: Option<String>,
    paused: bool,
    starts: u64,
    /// Length of the log when the present process started.
    log_from: usize,
}

impl Node {
    /// Creates a node without a process. Its log is the file `log`.
    ///
    /// # Errors
    /// If a disk cannot be mounted.
    pub fn new(name: &str, root: PathBuf, machine: Machine, log: PathBuf) -> Result<Node, String> {
        namespaces::mount_tmpfs(&root, DISK_BYTES)?;
        namespaces::mount_tmpfs(&root.join("audit"), AUDIT_DISK_BYTES)?;
        let (process, fault) = Default::default();
        Ok(Node { name: name.to_string(), root, machine, log, process, fault })
    }

    fn process(&self) -> MutexGuard<'_, Process> {
        self.process.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts the server `program`, after killing the present process if there is one. Returns the number of starts.
    ///
    /// # Errors
    /// If the process cannot be started or traced.
    pub fn start(&self, program: &Path) -> Result<u64, String> {
        self.kill();
        let failed = |error: io::Error| format!("{}: {error}", self.name);
        let output = File::options().create(true).append(true).open(&self.log).map_err(failed)?;
        let [enter, network] = self.machine.nsenter_command();
        let mut command = Command::new(enter);
        command.arg(network).arg(program).arg("server");
        command.arg(format!("-config={}{ETC}/{CONFIG_FILE}", self.root.display()));
        command
            .env_clear()
            .env("AWS_EC2_METADATA_DISABLED", "true")
            .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin")
            .env("HOME", &self.root)
            .current_dir(&self.root);
        command.stdin(Stdio::null()).stdout(output.try_clone().map_err(failed)?).stderr(output);
        let log_from = self.log().len();
        let mut process = self.process();
        let child = Some(command.spawn().map_err(failed)?);
        *process = Process { child, starts: process.starts + 1, log_from, ..Process::default() };
        let starts = process.starts;
        drop(process);
        self.inject_fault()?;
        Ok(starts)
    }

    /// Sets or heals a fault of the data disk. The fault remains when the process is restarted.
    ///
    /// # Errors
    /// If the process cannot be traced.
    pub fn set_fault(&self, fault: Option<DiskFault>) -> Result<(), String> {
        *self.fault.lock().unwrap_or_else(PoisonError::into_inner) = fault;
        self.inject_fault()
    }

    /// Lets `strace` apply the fault to the process's system calls.
    fn inject_fault(&self) -> Result<(), String> {
        let fault = self.fault.lock().unwrap_or_else(PoisonError::into_inner).clone();
        self.trace_calls(fault.as_ref().map(strace_fault_arguments), None)
    }

    /// Gives the writes to the server's log the effect that this fault has on syncs, until the next [`Node::set_fault`].
    ///
    /// # Errors
    /// If the process cannot be traced.
    pub fn break_log(&self, fault: &DiskFault) -> Result<(), String> {
        self.trace_calls(Some(("write,writev", strace_fault_arguments(fault).1)), Some(&self.log))
    }

    /// Lets each call that names this path hang, until the next [`Node::set_fault`].
    ///
    /// # Errors
    /// If the process cannot be traced.
    pub fn hang_path(&self, path: &Path) -> Result<(), String> {
        self.trace_calls(Some(("%file", strace_fault_arguments(&DiskFault::StuckSync).1)), Some(path))
    }

    /// Sets the process's limit of open files, or raises it to the maximum. Open files stay open.
    ///
    /// # Errors
    /// If the system refuses the limit.
    pub fn limit_open_files(&self, limit: Option<u64>) -> Result<(), String> {
        let Some(pid) = self.process().child.as_ref().map(Pid::from_child) else { return Ok(()) };
        let maximum = getrlimit(Resource::Nofile).maximum;
        let changed = prlimit(Some(pid), Resource::Nofile, Rlimit { current: limit.or(maximum), maximum });
        changed.map(drop).map_err(|error| format!("{}: {error}", self.name))
    }

    /// Replaces the system calls that `strace` changes, and its effect on them. With a file, it changes only the calls on it.
    fn trace_calls(&self, fault: Option<(&str, String)>, file: Option<&Path>) -> Result<(), String> {
        let mut process = self.process();
        if let Some(mut tracer) = process.tracer.take() {
            // After a SIGTERM, `strace` detaches from the process.
            let _ = send_signal(&tracer, Signal::TERM);
            let _ = tracer.wait();
        }
        let (Some((calls, effect)), Some(child)) = (fault, process.child.as_ref()) else { return Ok(()) };
        let pid = child.id();
        let mut command = Command::new("strace");
        command.args(["-q", "-f", "-p", &pid.to_string(), "-o", "/dev/null", "-e", &format!("trace={calls}")]);
        command.args(["-e", &format!("inject={calls}:{effect}")]);
        command.args(file.into_iter().flat_map(|file| [Path::new("-P"), file]));
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        process.tracer = Some(command.spawn().map_err(|error| format!("strace: {error}"))?);
        drop(process);
        let from = Instant::now();
        while from.elapsed() < Duration::from_secs(5) {
            let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
            if status.lines().any(|line| line.strip_prefix("TracerPid:").is_some_and(|tracer| tracer.trim() != "0")) {
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        Err(format!("{} cannot be traced", self.name))
    }

    /// Kills the process with SIGKILL, if it runs.
    pub fn kill(&self) {
        let mut process = self.process();
        // A traced process cannot end while its tracer delays a call, so both get the signal first.
        let mut dying: Vec<Child> = process.child.take().into_iter().chain(process.tracer.take()).collect();
        dying.iter_mut().for_each(|child| drop(child.kill()));
        dying.iter_mut().for_each(|child| drop(child.wait()));
        (process.exited, process.paused) = (None, false);
    }

    /// Shuts the process down with SIGTERM, if it runs, and waits for its end.
    pub fn stop(&self) {
        if let Some(child) = &self.process().child {
            let _ = send_signal(child, Signal::TERM);
        }
        let from = Instant::now();
        while self.status() == ProcessStatus::Running && from.elapsed() < STOP_TIMEOUT {
            std::thread::sleep(Duration::from_millis(5));
        }
        self.kill();
    }

    /// Suspends or resumes the process.
    ///
    /// # Errors
    /// If there is no process.
    pub fn set_paused(&self, paused: bool) -> Result<(), String> {
        let mut process = self.process();
        let child = process.child.as_ref().ok_or_else(|| format!("{} does not run", self.name))?;
        send_signal(child, if paused { Signal::STOP } else { Signal::CONT })
            .map_err(|error| format!("{}: {error}", self.name))?;
        process.paused = paused;
        Ok(())
    }

    /// Sends a SIGHUP, so that the process reloads its configuration.
    ///
    /// # Errors
    /// If there is no process.
    pub fn send_sighup(&self) -> Result<(), String> {
        let process = self.process();
        let child = process.child.as_ref().ok_or_else(|| format!("{} does not run", self.name))?;
        send_signal(child, Signal::HUP).map_err(|error| format!("{}: {error}", self.name))
    }

    /// Returns the state of the process.
    pub fn status(&self) -> ProcessStatus {
        let mut process = self.process();
        let ended = process.child.as_mut().and_then(|child| child.try_wait().ok().flatten());
        if let Some(status) = ended {
            let log = self.log();
            let last = log.lines().rev().find(|line| !line.trim().is_empty()).unwrap_or_default();
            process.exited = Some(format!("{status}: {last}"));
            process.child = None;
        }
        match (&process.child, &process.exited) {
            (Some(_), _) => ProcessStatus::Running,
            (None, Some(said)) => ProcessStatus::Exited(said.clone()),
            (None, None) => ProcessStatus::Down,
        }
    }

    /// Returns whether the process is suspended.
    pub fn is_paused(&self) -> bool {
        self.process().paused
    }

    /// Returns the output of all processes of this node.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Returns whether the present process has logged that it does not join the cluster.
    pub fn refuses_to_join(&self) -> bool {
        let (log, from) = (self.log(), self.process().log_from);
        REFUSALS.iter().any(|said| log.get(from..).unwrap_or(&log).contains(said))
    }

    /// Fills a disk except for `but` bytes, or frees the space if `but` is `None`. `audit` selects the disk of the
    /// audit log.
    ///
    /// # Errors
    /// If the file system returns an error other than "disk full".
    pub fn fill_disk(&self, audit: bool, but: Option<u64>) -> Result<(), String> {
        let path = self.filler_path(audit);
        let result = match but {
            Some(but) => write_filler_file(&path, but),
            None => std::fs::remove_file(&path),
        };
        match result {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(format!("{}: {error}", path.display())),
            _ => Ok(()),
        }
    }

    /// Returns whether the data disk has any fault.
    pub fn has_fault(&self) -> bool {
        self.is_full() || self.fault.lock().unwrap_or_else(PoisonError::into_inner).is_some()
    }

    /// Returns whether the data disk is full.
    pub fn is_full(&self) -> bool {
        self.filler_path(false).exists()
    }

    fn filler_path(&self, audit: bool) -> PathBuf {
        self.root.join(if audit { "audit/filler" } else { "filler" })
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Sends a signal to a child process.
fn send_signal(child: &Child, signal: Signal) -> io::Result<()> {
    let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw).ok_or(io::ErrorKind::NotFound)?;
    Ok(kill_process(pid, signal)?)
}

/// Returns the system calls that a fault affects, and its effect on them, as arguments for `strace`. The server reads
/// and writes files at offsets, and uses other calls for sockets.
fn strace_fault_arguments(fault: &DiskFault) -> (&'static str, String) {
    const SYNC: &str = "fsync,fdatasync,sync_file_range";
    const EIO: &str = "error=EIO";
    match fault {
        DiskFault::SlowSync(span) => {
            let middle = (span.start + span.end) / 2;
            (SYNC, format!("delay_enter={}", middle.as_micros()))
        }
        // Longer than any run.
        DiskFault::StuckSync => (SYNC, "delay_enter=2000000000".to_string()),
        DiskFault::FailSync => (SYNC, EIO.to_string()),
        DiskFault::FailWrite => ("pwrite64,pwritev,pwritev2,fallocate", EIO.to_string()),
        DiskFault::FailRead => ("pread64,preadv,preadv2", EIO.to_string()),
        DiskFault::Full | DiskFault::NearlyFull => ("fallocate", "error=ENOSPC".to_string()),
    }
}

/// Writes a file until the disk is full, then frees `back` bytes.
fn write_filler_file(path: &Path, back: u64) -> io::Result<()> {
    let mut file = File::options().create(true).append(true).open(path)?;
    let mut size = 1 << 20;
    while size > 0 {
        match file.write(&vec![0; size]) {
            Ok(1..) => {}
            Ok(0) => size /= 2,
            Err(error) if error.kind() == io::ErrorKind::StorageFull => size /= 2,
            Err(error) => return Err(error),
        }
    }
    file.set_len(file.metadata()?.len().saturating_sub(back))
}

/// Size of the data disk. It holds the preallocated segments of the log, and the state.
const DISK_BYTES: u64 = 512 << 20;
/// Size of the disk for the audit log.
const AUDIT_DISK_BYTES: u64 = 32 << 20;
/// Log lines of a node that does not join the cluster, because its disk is damaged or too old.
const REFUSALS: [&str; 3] = ["does not admit this node", "log is faulted", "state is faulted"];
