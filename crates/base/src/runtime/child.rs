//! Child processes of this process.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal};
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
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
    /// Starts a program. The first word is its name. It gets `variables`, and those of this process that it
    /// `inherits`. The output goes to that of this process. With `is_apart` the program has no access to the
    /// terminal: it has no input, and its own child processes get its signals too.
    ///
    /// # Errors
    /// If the program does not exist or cannot be started.
    pub fn start(
        words: &[String],
        inherits: impl Fn(&str) -> bool,
        variables: &BTreeMap<String, String>,
        is_apart: bool,
    ) -> io::Result<Child> {
        let (program, args) = words.split_first().ok_or(io::ErrorKind::InvalidInput)?;
        // The signal handler must exist before the program can end, so that its end is not missed.
        let signals = unix::signal(SignalKind::child())?;
        let mut command = Command::new(program);
        let inherited = std::env::vars_os().filter(|(name, _)| inherits(&name.to_string_lossy()));
        command.args(args).env_clear().envs(inherited).envs(variables);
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

/// Runs a shell command. Returns its exit code and its standard output; its standard error is dropped. If the caller
/// stops waiting, the command is killed. Its child processes are killed too, unless this process reads from a terminal:
/// the command may then ask the user, which it cannot do from another process group.
///
/// # Errors
/// If the command cannot be started, or prints more than `bytes_max` bytes.
pub async fn read_command_output(command: &str, bytes_max: usize) -> io::Result<(u8, Vec<u8>)> {
    read_output(command, bytes_max, !io::stdin().is_terminal()).await
}

async fn read_output(command: &str, bytes_max: usize, is_detached: bool) -> io::Result<(u8, Vec<u8>)> {
    let signals = unix::signal(SignalKind::child())?;
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", command]).stdout(Stdio::piped()).stderr(Stdio::null());
    if is_detached {
        shell.process_group(0);
    }
    let mut process = shell.spawn()?;
    let stdout = process.stdout.take();
    let mut guard = ReapOnDrop(None);
    let child = guard.0.insert(Child { process, is_detached, signals, ended: false });
    let stdout = pipe::Receiver::from_owned_fd(stdout.ok_or(io::ErrorKind::BrokenPipe)?.into())?;
    let mut output = Vec::new();
    if stdout.take(bytes_max as u64 + 1).read_to_end(&mut output).await? > bytes_max {
        return Err(io::Error::other(format!("its output is longer than {bytes_max} bytes")));
    }
    Ok((child.wait().await?, output))
}

/// Kills a program and collects its exit code in the background. Otherwise each one would stay as a zombie.
struct ReapOnDrop(Option<Child>);

impl Drop for ReapOnDrop {
    fn drop(&mut self) {
        if let Some(mut child) = self.0.take()
            && child.signal("SIGKILL").is_ok()
            && let Ok(tasks) = tokio::runtime::Handle::try_current()
        {
            tasks.spawn(async move { child.wait().await });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::time::Duration;

    use super::*;
    use crate::runtime::Runtime;

    async fn wait_for_file(path: &Path, is_expected: impl Fn(&str) -> bool) -> String {
        let disk = Runtime::real().disk;
        for _ in 0..3000 {
            let text = String::from_utf8_lossy(&disk.read(path).await.unwrap_or_default()).into_owned();
            if is_expected(&text) {
                return text;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("{} has another content", path.display());
    }

    #[tokio::test]
    async fn the_output_of_a_command_is_limited() {
        assert_eq!(read_output("echo abc; exit 3", 4, true).await.unwrap(), (3, b"abc\n".to_vec()));
        assert!(read_output("yes", 4, true).await.unwrap_err().to_string().contains("longer than 4 bytes"));
    }

    #[tokio::test]
    async fn an_abandoned_command_ends_with_its_children() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("ids");
        let command = format!("sleep 600 & echo $$ $! > {}; wait", file.display());
        let ids = tokio::select! {
            biased;
            ended = read_output(&command, 4, true) => panic!("{ended:?}"),
            ids = wait_for_file(&file, |text| text.ends_with('\n')) => ids,
        };
        let (shell, sleep) = ids.trim().split_once(' ').unwrap();
        wait_for_file(format!("/proc/{shell}/stat").as_ref(), str::is_empty).await;
        // The first process of a container may never collect an orphan.
        wait_for_file(format!("/proc/{sleep}/stat").as_ref(), |text| text.is_empty() || text.contains(") Z")).await;
    }
}
