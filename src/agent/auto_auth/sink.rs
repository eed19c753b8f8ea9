//! Writes the agent's token to files for applications.

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use tokio::sync::watch;

use super::encrypt::{self, PublicKey};
use super::{AgentContext, TaskResult, format_error, sleep_unless_stopped};
use crate::agent::Login;
use crate::agent::files::{self, FileAccess};
use crate::client::ApiRequest;
use holdfast_base::secret::Secret;
use holdfast_config::agent::{AgentConfig, Sink};

/// The content for the sinks.
#[derive(Clone)]
pub struct SinkContent {
    /// The token, or the wrapping information of a wrapped token.
    pub text: Secret,
    /// The login that returned the token; `None` if the token is already wrapped.
    pub login: Option<Login>,
}

/// Writes each new token to all sinks, until the agent is stopped; only once with `exit_after_auth`.
pub async fn run(
    shared: AgentContext,
    config: Arc<AgentConfig>,
    mut tokens: watch::Receiver<Option<SinkContent>>,
) -> TaskResult {
    let sinks = config.auto_auth.as_ref().map(|auth| auth.sinks.as_slice()).unwrap_or_default();
    // The public key of each sink's reader. It is read only once: a key that replaces it later may belong to another
    // reader.
    let mut readers: Vec<Option<PublicKey>> = vec![None; sinks.len()];
    loop {
        let changed = tokio::select! {
            biased;
            _ = shared.stop.wait() => return Ok(()),
            changed = tokens.changed() => changed,
        };
        if changed.is_err() {
            return Ok(());
        }
        let Some(written) = tokens.borrow_and_update().clone() else { continue };
        let mut left: Vec<usize> = (0..sinks.len()).collect();
        // If a newer token arrives, failed writes of the older one are not repeated.
        while !left.is_empty() && !tokens.has_changed().unwrap_or(false) {
            let mut failed = Vec::new();
            for at in left {
                let sink = &sinks[at];
                match write(&shared, sink, &written, &mut readers[at]).await {
                    Ok(()) => tracing::info!("wrote the token to {}", sink.path.display()),
                    Err(error) => {
                        tracing::error!("could not write the token to {}, will retry: {error}", sink.path.display());
                        failed.push(at);
                    }
                }
            }
            left = failed;
            if !left.is_empty() && !sleep_unless_stopped(&shared, RETRY).await {
                return Ok(());
            }
        }
        if config.exit_after_auth {
            return Ok(());
        }
    }
}

async fn write(
    shared: &AgentContext,
    sink: &Sink,
    written: &SinkContent,
    reader: &mut Option<PublicKey>,
) -> Result<(), String> {
    let mut text = match (sink.wrap_ttl, &written.login) {
        (Some(ttl), Some(login)) => tokio::select! {
            biased;
            _ = shared.stop.wait() => return Err("the agent is stopping".to_string()),
            wrapped = wrap_token(shared, login, ttl) => wrapped?,
        },
        _ => written.text.clone(),
    };
    if let Some(options) = &sink.encryption {
        let key = match *reader {
            Some(key) => key,
            None => *reader.insert(encrypt::read_public_key(shared, options).await?),
        };
        let aad = match &options.aad_env_var {
            Some(name) => shared.environment.get(name).ok_or_else(|| format!("the variable {name} is not set"))?,
            None => &options.aad,
        };
        text = encrypt::encrypt_token(&text, &key, options.derive_key, aad.as_bytes(), &shared.runtime.entropy)?;
    }
    let default_mode = files::default_mode();
    let mode = Some(sink.mode.unwrap_or(default_mode)).filter(|mode| *mode != 0);
    let access = FileAccess { mode, default_mode, user: sink.owner.clone(), group: sink.group.clone() };
    let bytes = text.danger_expose().to_vec().into();
    files::write(&shared.runtime, &sink.path, bytes, &access).await.map_err(|error| error.to_string())
}

/// Wraps the token, and returns the wrapping information that its reader needs.
async fn wrap_token(shared: &AgentContext, login: &Login, ttl: Duration) -> Result<Secret, String> {
    let client = shared.client.with(|config| {
        config.token = login.token.clone();
        config.wrap_ttl = Some(holdfast_base::duration::format_like_go(ttl));
        config.max_retries = 0;
    });
    let body = json!({ "token": login.token.danger_expose_text() });
    let answer = client.send(ApiRequest::put("sys/wrapping/wrap", body)).await.map_err(|error| format_error(&error))?;
    let wrap = answer.secret().and_then(|secret| secret.wrap_info);
    let wrap = wrap.ok_or("the server has not wrapped the token")?;
    serde_json::to_vec(&wrap).map(Secret::new).map_err(|error| error.to_string())
}

/// Pause between two attempts to write a token.
const RETRY: Duration = Duration::from_secs(2);
