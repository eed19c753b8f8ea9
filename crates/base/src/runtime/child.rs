//! Child processes of this process.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal};
use tokio::signal::unix::{self, SignalKind};

/// A running program. It is killed if this value is dropped before the program has ended.
pub struct Child {
    process: std::process::Child,
    /// Whether the program has its own process group, which then gets its signals.
    is_detached: bool,
    signals: unix::Signal,
    ended: bool,
}

impl Child {
    /// Starts a program. The first word is its name. `variables` are added to the environment variables of this
    /// process, and the output goes to that of this process. With `is_apart` the program has no access to the
    /// terminal: it has no input, and its own child processes get its signals too.
    ///
    /// # Errors
    /// If the program does not exist or cannot be started.
    pub fn start(words: &[String], variables: &BTreeMap<String, String>, is_apart: bool) -> io::Result<Child> {
        let (program, args) = words.split_first().ok_or(io::ErrorKind::InvalidInput)?;
        // The signal handler must exist before the program can end, so that its end is not missed.
        let signals = unix::signal(SignalKind::child())?;
        let mut command = Command::new(program);
        command.args(args).envs(variables);
        if is_apart {
            command.stdin(Stdio::null()).process_group(0);
        }
        Ok(Child { process: command.spawn()?, is_detached: is_apart, signals, ended: false })
    }

    /// Waits until the program has ended. Returns its exit code in the form that shells use.
    ///
    /// # Errors
    /// If the system does not report it.
    pub async fn wait(&mut self) -> io::Result<u8> {
        loop {
            if let Some(status) = self.process.try_wait()? {
                self.ended = true;
                let code = status.code().or_else(|| Some(128 + status.signal()?));
                return Ok(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX));
            }
            self.signals.recv().await;
        }
    }

    /// Sends the program a signal, given by name: `SIGTERM`.
    ///
    /// # Errors
    /// If the signal does not exist, or if the program has ended.
    pub fn signal(&self, name: &str) -> io::Result<()> {
        let signal = match name {
            "SIGHUP" => Signal::HUP,
            "SIGINT" => Signal::INT,
            "SIGQUIT" => Signal::QUIT,
            "SIGKILL" => Signal::KILL,
            "SIGTERM" => Signal::TERM,
            "SIGUSR1" => Signal::USR1,
            "SIGUSR2" => Signal::USR2,
            "SIGWINCH" => Signal::WINCH,
            _ => return Err(io::Error::new(io::ErrorKind::InvalidInput, format!("{name} is not a signal"))),
        };
        let process = i32::try_from(self.process.id()).ok().and_then(Pid::from_raw);
        match process.filter(|_| !self.ended) {
            Some(process) if self.is_detached => Ok(rustix::process::kill_process_group(process, signal)?),
            Some(process) => Ok(rustix::process::kill_process(process, signal)?),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        if !self.ended {
            let _ = self.signal("SIGKILL");
            let _ = self.process.try_wait();
        }
    }
}

// Programs written for 0.1.0 use these names.
#[doc(hidden)]
impl Child {
    pub async fn ended(&mut self) -> io::Result<u8> {
        self.wait().await
    }
}
