//! The command `agent`: a process that runs next to an application. It logs in for the application, writes the token
//! to files, forwards the application's requests to the server, and renders secrets into files and environment
//! variables.
//!
//! [`run`] starts the parts, and ends when the first of them gives a reason to. A part is a function that takes
//! [`AgentContext`] and the configuration and returns a [`TaskResult`]. It reaches the server only through [`AgentContext::client`].

mod auto_auth;
mod descendants;
mod events;
mod exec;
pub mod files;
pub mod launcher;
mod process;
pub mod proxy;
mod run;
pub mod template;
pub mod variables;

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::{Notify, watch};

pub use process::{load, serve};
pub use run::{StartParams, run};

use crate::client::Client;
use holdfast_base::runtime::Runtime;
use holdfast_base::secret::Secret;

/// The result of a part. `Ok` means that the part has finished: it was stopped ([`AgentContext::stop`]), or, with
/// `exit_after_auth`, it has done its work once. An error ends the agent with code 1. Its text is for operators, and
/// names the file or address.
pub type TaskResult = Result<(), String>;

/// The data that all parts share. Cheap to clone.
#[derive(Clone)]
pub struct AgentContext {
    pub runtime: Runtime,
    /// A client for the server in the `vault` stanza, the environment and the flags, with their namespace and
    /// retries, but **without a token**. `client.with(|config| config.token = ...)` returns a client with a token.
    pub client: Client,
    /// The environment variables of the process.
    pub environment: Arc<BTreeMap<String, String>>,
    /// The agent's own token. `None` before the first login, without `auto_auth`, and while the server accepts no
    /// token of the agent. The value does not change when the token is renewed.
    pub tokens: watch::Receiver<Option<Login>>,
    /// Number of signals to reload files (SIGHUP), such as the certificates of listeners.
    pub reloads: watch::Receiver<u64>,
    /// Stops the agent, and reports that it is stopping.
    pub stop: StopSignal,
    token_refused: Arc<Notify>,
    logins: Arc<auto_auth::metrics::LoginMetrics>,
}

/// The token from a login of the agent.
#[derive(Clone, Debug)]
pub struct Login {
    pub token: Secret,
    /// Accessor of the token; empty if it is unknown.
    pub accessor: String,
    /// Number of the login, counted from 1. When the number changes, the former token and all its leases have ended
    /// or will end soon, so everything that was read with it must be read again.
    pub number: u64,
}

impl AgentContext {
    fn new(
        client: Client,
        environment: BTreeMap<String, String>,
        tokens: watch::Receiver<Option<Login>>,
        reloads: watch::Receiver<u64>,
        stop: StopSignal,
    ) -> AgentContext {
        let (runtime, environment) = (client.runtime().clone(), Arc::new(environment));
        let (token_refused, logins) = Default::default();
        AgentContext { runtime, client, environment, tokens, reloads, stop, token_refused, logins }
    }

    /// Waits for the agent's own token. Returns `None` if the agent is stopped before.
    pub async fn token(&self) -> Option<Login> {
        let mut tokens = self.tokens.clone();
        let token = async {
            let login = tokens.wait_for(Option::is_some).await.ok().and_then(|login| login.clone());
            match login {
                Some(login) => Some(login),
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            login = token => login,
            _ = self.stop.wait() => None,
        }
    }

    /// Reports that the server has refused (403) a request with the agent's own token. Auto-auth then checks the
    /// token, and logs in again if the token is invalid. The call is cheap and may be made at each refusal.
    pub fn report_token_refused(&self) {
        self.token_refused.notify_one();
    }
}

/// Stops the agent. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct StopSignal(Arc<watch::Sender<Option<u8>>>);

impl StopSignal {
    /// Stops the agent with this exit code. Only the first call counts.
    pub fn trigger(&self, code: u8) {
        self.0.send_if_modified(|asked| match asked {
            None => {
                *asked = Some(code);
                true
            }
            Some(_) => false,
        });
    }

    /// Returns whether the agent is stopping.
    pub fn is_triggered(&self) -> bool {
        self.0.borrow().is_some()
    }

    /// Waits until the agent is stopped, and returns its exit code. Each part then has [`DRAIN`] to finish its work.
    pub async fn wait(&self) -> u8 {
        let mut asked = self.0.subscribe();
        let code = asked.wait_for(Option::is_some).await.ok().and_then(|code| *code);
        match code {
            Some(code) => code,
            // Unreachable, because `self` contains the sender.
            None => std::future::pending().await,
        }
    }
}

/// Time that the parts have to finish their work.
pub const DRAIN: std::time::Duration = std::time::Duration::from_secs(35);
