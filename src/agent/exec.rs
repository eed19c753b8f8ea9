//! Runs a program with secrets in its environment variables. The agent ends when the program ends, and the other way
//! round.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

use super::descendants::Descendants;
use super::template::{self, Variables};
use super::{AgentContext, TaskResult};
use holdfast_base::runtime::Disk;
use holdfast_base::runtime::child::Child;
use holdfast_config::agent::{AgentConfig, Exec};

/// Time that the program has to end after it was asked to.
const PATIENCE: Duration = Duration::from_secs(30);

/// A signal that the program gets too.
pub(super) type Passed = (SignalKind, &'static str);

/// The last three end the program, or the wait for its variables. An agent handles them itself.
pub(super) const ALL_SIGNALS: [Passed; 7] = [
    (SignalKind::hangup(), "SIGHUP"),
    (SignalKind::user_defined1(), "SIGUSR1"),
    (SignalKind::user_defined2(), "SIGUSR2"),
    (SignalKind::window_change(), "SIGWINCH"),
    (SignalKind::interrupt(), "SIGINT"),
    (SignalKind::quit(), "SIGQUIT"),
    (SignalKind::terminate(), "SIGTERM"),
];

pub(super) struct Signals(Vec<(Signal, Passed)>);

impl Signals {
    /// A signal that this process ignores, as under `nohup`, stays ignored for the program.
    pub async fn listen(disk: &Disk, passed: &[Passed]) -> Result<Signals, String> {
        let status = disk.read(Path::new("/proc/self/status")).await.unwrap_or_default();
        let status = String::from_utf8_lossy(&status);
        let ignored =
            status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
        let heard = passed.iter().filter(|(kind, _)| ignored.unwrap_or(0) >> (kind.as_raw_value() - 1) & 1 == 0);
        let listeners = heard.map(|passed| Ok((signal(passed.0)?, *passed))).collect::<io::Result<_>>();
        listeners.map(Signals).map_err(|error| format!("cannot listen for signals: {error}"))
    }

    async fn next(&mut self) -> Passed {
        if self.0.is_empty() {
            return std::future::pending().await;
        }
        let waits = self.0.iter_mut().map(|(signal, passed)| Box::pin(async { (signal.recv().await, *passed).1 }));
        futures_util::future::select_all(waits).await.0
    }

    async fn next_end(&mut self) -> u8 {
        loop {
            let (kind, name) = self.next().await;
            if ALL_SIGNALS[4..].iter().any(|passed| passed.1 == name) {
                return u8::try_from(128 + kind.as_raw_value()).unwrap_or(u8::MAX);
            }
        }
    }
}

pub(super) struct Program<'a> {
    pub words: Vec<String>,
    /// Whether the program gets a variable of this process.
    pub inherits: &'a (dyn Fn(&str) -> bool + Sync),
    /// Ends the program before a restart, and when the agent stops.
    pub stop_signal: &'a str,
    pub restarts: bool,
}

/// Starts the program of the `exec` stanza when its variables are ready, restarts it when they change, and ends the
/// agent with the program's exit code when the program ends by itself.
pub async fn run(shared: AgentContext, config: Arc<AgentConfig>) -> TaskResult {
    let Some(exec) = config.exec.clone() else { return Ok(()) };
    let (sender, variables) = watch::channel(None);
    let (stop_signal, restarts) = (&exec.restart_stop_signal, exec.restart_on_secret_changes);
    let program = Program { words: command_words(&exec), inherits: &|_| true, stop_signal, restarts };
    let mut signals = Signals::listen(&shared.runtime.disk, &ALL_SIGNALS[..4]).await?;
    tokio::select! {
        biased;
        ended = supervise(&shared, &program, &mut signals, variables) => {
            ended.map_err(|error| format!("{:?}: {error}", exec.command[0]))
        }
        // With `exit_after_auth` the variables are made once, and the program keeps running.
        Err(error) = template::run_variables(shared.clone(), config, sender) => Err(error),
    }
}

fn command_words(exec: &Exec) -> Vec<String> {
    let mut words = match &exec.command[..] {
        // A single text is a command line for the shell. With `exec` a single command replaces the shell, and so gets
        // the signals.
        [line] if line.contains(char::is_whitespace) => {
            let place = if line.contains([';', '&', '|', '\n', '(']) { "" } else { "exec " };
            vec!["/bin/sh".to_string(), "-c".to_string(), format!("{place}{line}")]
        }
        words => words.to_vec(),
    };
    for (descriptor, file) in [(1, &exec.stdout), (2, &exec.stderr)] {
        if let Some(file) = file {
            // The shell opens the file, and the program then replaces the shell.
            let script = format!("exec \"$@\" {descriptor}>>\"$0\"");
            words.splice(..0, ["/bin/sh".to_string(), "-c".to_string(), script, file.clone()]);
        }
    }
    words
}

/// Runs the program until it ends, and then stops the agent with its exit code.
pub(super) async fn supervise(
    shared: &AgentContext,
    program: &Program<'_>,
    signals: &mut Signals,
    mut variables: watch::Receiver<Variables>,
) -> io::Result<()> {
    let (stop, disk, name) = (&shared.stop, &shared.runtime.disk, &program.words[0]);
    loop {
        tokio::select! {
            biased;
            _ = stop.wait() => return Ok(()),
            code = signals.next_end() => {
                stop.trigger(code);
                return Ok(());
            }
            true = async { variables.wait_for(Option::is_some).await.is_ok() } => {}
        }
        let known = variables.borrow_and_update().clone().unwrap_or_default();
        let mut child = Child::start(&program.words, program.inherits, &known, false)?;
        tracing::info!("started {name:?}");
        let (mut restarts, mut descendants) = (program.restarts, Descendants::default());
        loop {
            tokio::select! {
                biased;
                code = child.wait() => {
                    let code = code?;
                    tracing::info!("{name:?} ended with code {code}");
                    descendants.end(disk, PATIENCE).await;
                    stop.trigger(code);
                    return Ok(());
                }
                _ = stop.wait() => break,
                Ok(()) = variables.changed(), if restarts => {
                    tracing::info!("secrets have changed: restarting {name:?}");
                    break;
                }
                (_, signal) = signals.next() => {
                    if ALL_SIGNALS[4..].iter().any(|passed| passed.1 == signal) {
                        restarts = false;
                        descendants.add_present(disk).await;
                    }
                    if !(matches!(signal, "SIGINT" | "SIGQUIT") && is_in_foreground()) {
                        let _ = child.signal(signal);
                    }
                }
            }
        }
        descendants.add_present(disk).await;
        let began = tokio::time::Instant::now();
        terminate(&mut child, program.stop_signal).await;
        descendants.end(disk, PATIENCE.saturating_sub(began.elapsed())).await;
    }
}

/// A terminal sends the signal of Ctrl-C to the program too, and many programs abort at the second one.
fn is_in_foreground() -> bool {
    let groups = [rustix::termios::tcgetpgrp(io::stdin()), rustix::termios::tcgetpgrp(io::stderr())];
    groups.contains(&Ok(rustix::process::getpgrp()))
}

/// Asks the program to end, and kills it if it does not.
async fn terminate(child: &mut Child, name: &str) {
    let _ = child.signal(name);
    if tokio::time::timeout(PATIENCE, child.wait()).await.is_err() {
        tracing::warn!("the program did not stop within {PATIENCE:?}: killing it");
        let _ = child.signal("SIGKILL");
        let _ = child.wait().await;
    }
}
