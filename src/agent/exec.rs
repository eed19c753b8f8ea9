//! Runs a program with secrets in its environment variables. The agent ends when the program ends, and the other way
//! round.

use std::sync::Arc;
use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use super::template::{self, Variables};
use super::{AgentContext, TaskResult};
use holdfast_base::runtime::child::Child;
use holdfast_config::agent::{AgentConfig, Exec};

/// Time that the program has to end after it was asked to.
const PATIENCE: Duration = Duration::from_secs(30);

/// Starts the program of the `exec` stanza when its variables are ready, restarts it when they change, and ends the
/// agent with the program's exit code when the program ends by itself.
pub async fn run(shared: AgentContext, config: Arc<AgentConfig>) -> TaskResult {
    let Some(exec) = config.exec.clone() else { return Ok(()) };
    let (sender, variables) = watch::channel(None);
    let renders = template::run_variables(shared.clone(), config, sender);
    let supervises = supervise(&shared, &exec, variables);
    tokio::pin!(renders, supervises);
    tokio::select! {
        biased;
        ended = &mut supervises => ended,
        rendered = &mut renders => match rendered {
            // All variables were made once (`exit_after_auth`); the program keeps running.
            Ok(()) => supervises.await,
            Err(error) => Err(error),
        },
    }
}

async fn supervise(shared: &AgentContext, exec: &Exec, mut variables: watch::Receiver<Variables>) -> TaskResult {
    let stop = shared.stop.clone();
    let first = async {
        let known = variables.wait_for(Option::is_some).await.ok().and_then(|known| known.clone());
        match known {
            Some(known) => known,
            None => std::future::pending().await,
        }
    };
    let mut known = tokio::select! {
        biased;
        _ = stop.wait() => return Ok(()),
        known = first => known,
    };
    let failed = |error: std::io::Error| format!("{:?}: {error}", exec.command[0]);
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
    let mut passed = PASSED.map(|(kind, name)| (signal(kind()), name));
    loop {
        let mut child = Child::start(&words, |_| true, &known, false).map_err(failed)?;
        tracing::info!("started {:?}", exec.command[0]);
        loop {
            let changed = async {
                // If the sender is gone, the variables no longer change.
                if !exec.restart_on_secret_changes || variables.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            };
            let [one, two, three, four] = &mut passed;
            let name = tokio::select! {
                biased;
                code = child.wait() => {
                    let code = code.map_err(failed)?;
                    tracing::info!("{:?} ended with code {code}", exec.command[0]);
                    stop.trigger(code);
                    return Ok(());
                }
                _ = stop.wait() => {
                    terminate(&mut child, &exec.restart_stop_signal).await;
                    return Ok(());
                }
                () = changed => {
                    known = variables.borrow_and_update().clone().unwrap_or_default();
                    tracing::info!("secrets have changed: restarting {:?}", exec.command[0]);
                    terminate(&mut child, &exec.restart_stop_signal).await;
                    if stop.is_triggered() {
                        return Ok(());
                    }
                    break;
                }
                name = next_signal(one) => name,
                name = next_signal(two) => name,
                name = next_signal(three) => name,
                name = next_signal(four) => name,
            };
            let _ = child.signal(name);
        }
    }
}

type SignalKindFn = fn() -> SignalKind;

/// Signals that the agent passes on to the program.
const PASSED: [(SignalKindFn, &str); 4] = [
    (SignalKind::hangup, "SIGHUP"),
    (SignalKind::user_defined1, "SIGUSR1"),
    (SignalKind::user_defined2, "SIGUSR2"),
    (SignalKind::window_change, "SIGWINCH"),
];

async fn next_signal(from: &mut (std::io::Result<tokio::signal::unix::Signal>, &'static str)) -> &'static str {
    let received = match &mut from.0 {
        Ok(signals) => signals.recv().await,
        Err(_) => None,
    };
    match received {
        Some(()) => from.1,
        None => std::future::pending().await,
    }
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
