//! A server process with its configuration, data directory and log.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::http::{HttpResponse, call};
use super::{Bao, poll_until};

/// A server of the tested program, running or not. It is killed when it is dropped. Its log is printed if the test
/// failed.
pub struct Node {
    pub name: String,
    pub folder: PathBuf,
    pub api: u16,
    pub cluster: u16,
    /// The CA certificate for clients, if the listener uses TLS.
    pub ca: Option<PathBuf>,
    /// Additional environment variables.
    pub environment: Vec<(String, String)>,
    /// Limit of the memory for data, in KiB. It must hold from the start, when the allocator reserves its space.
    pub data_limit: Option<u64>,
    /// Soft and hard limit of open files.
    pub file_limit: Option<u64>,
    child: Option<Child>,
}

impl Node {
    /// Creates a node without a configuration file and without starting it.
    pub fn new(name: &str, folder: PathBuf, api: u16, cluster: u16) -> Node {
        std::fs::create_dir_all(&folder).expect("a folder");
        Node {
            name: name.into(),
            folder,
            api,
            cluster,
            ca: None,
            environment: Vec::new(),
            data_limit: None,
            file_limit: None,
            child: None,
        }
    }

    /// Returns the path of the configuration file.
    pub fn config_path(&self) -> PathBuf {
        self.folder.join("vault.hcl")
    }

    /// Returns the path of the data directory.
    pub fn data_dir(&self) -> PathBuf {
        self.folder.join("data")
    }

    /// Returns the output of all runs.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(self.folder.join("output")).unwrap_or_default()).into_owned()
    }

    /// Waits until the output contains all `parts`, and returns it. The server writes its log in the background, so a
    /// line can appear after the response that it belongs to.
    #[track_caller]
    pub fn wait_for_log(&self, parts: &[&str]) -> String {
        poll_until(&format!("{} logs {parts:?}", self.name), 60, || {
            Some(self.log()).filter(|log| parts.iter().all(|part| log.contains(part)))
        })
    }

    /// Starts `holdfast server -config=...` and waits until it answers.
    #[track_caller]
    pub fn start(&mut self) {
        self.spawn(&[&format!("-config={}", self.config_path().display())]);
        self.wait_for_api();
    }

    pub fn spawn(&mut self, flags: &[&str]) {
        assert!(self.child.is_none(), "{} runs already", self.name);
        let output = File::options().create(true).append(true).open(self.folder.join("output")).expect("a file");
        // Uses umask 0, so that files are private only if the server itself sets their permissions. Without SIGXFSZ,
        // a limit on the size of files acts like a failing disk.
        let mut command = Command::new("sh");
        let limit = self.data_limit.map(|kib| format!("ulimit -d {kib} && ")).unwrap_or_default();
        let limit = limit + &self.file_limit.map(|files| format!("ulimit -n {files} && ")).unwrap_or_default();
        command
            .arg("-c")
            .arg(format!("umask 000; trap '' XFSZ; {limit}exec \"$0\" \"$@\""))
            .arg(super::tested_program());
        command
            .env_clear()
            .envs(super::NO_METADATA)
            .env("PATH", "/usr/bin:/bin")
            .env("HOME", &self.folder)
            .current_dir(&self.folder);
        // Uses more threads than a small machine would have, to find races.
        command.env("TOKIO_WORKER_THREADS", "4");
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        command.arg("server").args(flags).stdin(Stdio::null());
        command.stdout(output.try_clone().expect("a file")).stderr(output);
        self.child = Some(command.spawn().expect("the server starts"));
    }

    /// Waits until the API answers with any status.
    pub fn wait_for_api(&mut self) {
        poll_until(&format!("{} answers", self.name), 20, || {
            if let Some(Ok(Some(status))) = self.child.as_mut().map(Child::try_wait) {
                panic!("{} ended with {status}:\n{}", self.name, self.log());
            }
            match self.ca {
                Some(_) => std::net::TcpStream::connect(("127.0.0.1", self.api)).ok().map(drop),
                None => call(self.api, "GET", "sys/seal-status", &[], b"").ok().map(drop),
            }
        });
    }

    #[track_caller]
    pub fn wait_for_exit(&mut self, seconds: u64) -> ExitStatus {
        let name = self.name.clone();
        let child = self.child.as_mut().expect("it runs");
        let status = poll_until(&format!("{name} ends"), seconds, || child.try_wait().expect("a child"));
        self.child = None;
        status
    }

    pub fn is_running(&mut self) -> bool {
        self.child.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("it runs").id()
    }

    pub fn signal(&self, signal: Signal) {
        let pid = i32::try_from(self.pid()).ok().and_then(Pid::from_raw).expect("a pid");
        kill_process(pid, signal).expect("the process is there");
    }

    /// Sends SIGSTOP and waits until all threads have stopped.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
        let tasks = format!("/proc/{}/task", self.pid());
        poll_until(&format!("{} stands still", self.name), 20, || {
            let stands = |task: std::io::Result<std::fs::DirEntry>| {
                let status = std::fs::read_to_string(task.expect("a thread").path().join("status")).unwrap_or_default();
                status.is_empty() || status.lines().any(|line| line.starts_with("State:\tT"))
            };
            std::fs::read_dir(&tasks).expect("its threads").all(stands).then_some(())
        });
    }

    /// Kills the process with SIGKILL, if it runs.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Sends SIGTERM, waits for the end of the process, and returns the time that this took.
    #[track_caller]
    pub fn terminate(&mut self) -> Duration {
        // The API answers during the start, which a signal ends at once.
        poll_until("the server handles SIGTERM", 30, || {
            let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid())).ok()?;
            let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:"))?;
            (u64::from_str_radix(caught.trim(), 16).ok()? & (1 << (Signal::TERM.as_raw() - 1)) != 0).then_some(())
        });
        let from = Instant::now();
        self.signal(Signal::TERM);
        let status = self.wait_for_exit(30);
        assert!(status.success(), "{} ended with {status}:\n{}", self.name, self.log());
        from.elapsed()
    }

    /// Returns the peak of the resident memory in bytes.
    pub fn peak_resident(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid())).unwrap_or_default();
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap_or("0 kB");
        line.trim().trim_end_matches(" kB").trim().parse::<u64>().unwrap_or(0) * 1024
    }

    /// Returns the address of the API.
    pub fn address(&self) -> String {
        format!("{}://127.0.0.1:{}", if self.ca.is_some() { "https" } else { "http" }, self.api)
    }

    pub fn bao(&self) -> Bao {
        let bao = Bao::new(&self.address(), &self.folder);
        match &self.ca {
            Some(ca) => bao.env("VAULT_CACERT", &ca.display().to_string()),
            None => bao,
        }
    }

    /// Sends a request in plain HTTP. Returns an answer with status 0 if there is none.
    pub fn http(&self, method: &str, path: &str, token: &str, body: &Value) -> HttpResponse {
        let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
        let headers = [("X-Vault-Token", token)];
        let headers = if token.is_empty() { &headers[..0] } else { &headers[..] };
        call(self.api, method, path, headers, &body).unwrap_or_default()
    }

    /// Sends a GET without a body.
    pub fn get(&self, path: &str, token: &str) -> HttpResponse {
        self.http("GET", path, token, &Value::Null)
    }

    /// Returns the status of `sys/health`, or 0 if there is no answer.
    pub fn health(&self) -> u16 {
        self.get("sys/health", "").status
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("---- {} ----\n{}", self.name, lines[lines.len().saturating_sub(40)..].join("\n"));
        }
    }
}

/// Returns all files and folders below a folder, and the folder itself.
pub fn list_tree(folder: &Path) -> Vec<PathBuf> {
    let mut found = vec![folder.to_path_buf()];
    let mut at = 0;
    while at < found.len() {
        if found[at].is_dir() {
            let entries = std::fs::read_dir(&found[at]).expect("a readable folder");
            found.extend(entries.map(|entry| entry.expect("an entry").path()));
        }
        at += 1;
    }
    found
}
