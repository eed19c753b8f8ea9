//! Keeps a subscription to the changes of KV secrets open, with the agent's own token.

use std::time::Duration;

use serde_json::Value;

use super::AgentContext;
use crate::client::ApiRequest;

/// The server sends a heartbeat each second.
const SILENCE: Duration = Duration::from_secs(10);

/// The first and the longest pause before the next attempt.
const BACKOFF: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(60)];

/// The longest pause while the server cannot be reached. Unlike a refusal, such an attempt costs it nothing.
const UNREACHED_PAUSE: Duration = Duration::from_secs(2);

/// Number of notices that may wait for their reader.
pub(super) const WAITING_MAX: usize = 4096;

pub(super) enum Notice {
    /// From now on, each permitted change is reported. Earlier ones may be missing.
    Opened,
    /// All changes until a moment ago were reported.
    Heartbeat,
    Changed(ChangedSecret),
    Closed,
}

pub(super) struct ChangedSecret {
    /// The path of the mount after that of its namespace, from the root on.
    pub mount: String,
    /// The path at which the secret is read, within the mount.
    pub path: String,
    pub is_versioned: bool,
}

impl ChangedSecret {
    fn parse(line: &str) -> Option<ChangedSecret> {
        let data = serde_json::from_str::<Value>(line).ok()?["data"].take();
        let mount = data["plugin_info"]["mount_path"].as_str()?;
        Some(ChangedSecret {
            path: data["event"]["metadata"]["data_path"].as_str()?.strip_prefix(mount)?.to_string(),
            mount: [data["namespace"].as_str().unwrap_or_default(), mount].concat(),
            is_versioned: data["plugin_info"]["version"] == "2",
        })
    }

    /// Returns whether the answer to a read or a list may have changed. `path` begins at the root. In KV version 2, it may
    /// lack the part after the mount, as in a template.
    pub fn affects(&self, path: &str, is_list: bool) -> bool {
        let segments = path.split('?').next().unwrap_or_default().split('/');
        let path: String = segments.filter(|part| !matches!(*part, "" | ".")).flat_map(|part| [part, "/"]).collect();
        let Some(inner) = path.strip_prefix(&self.mount) else { return false };
        let parts: &[&str] = if self.is_versioned { &["", "data/", "metadata/", "subkeys/"] } else { &[""] };
        let name = format!("{}/", self.path.strip_prefix("data/").filter(|_| self.is_versioned).unwrap_or(&self.path));
        let mut meanings = parts.iter().filter_map(|part| inner.strip_prefix(part));
        meanings.any(|asked| if is_list { name.starts_with(asked) } else { name == asked })
    }
}

/// Reports to `take` until the agent is stopped. If `take` returns false, it has dropped a notice, and the subscription is opened anew.
pub(super) async fn follow(shared: AgentContext, mut take: impl FnMut(Notice) -> bool) {
    let mut failures = 0;
    while let Some(login) = shared.token().await {
        let client = shared.client.with(|config| config.token = login.token.clone());
        let request = ApiRequest::get("sys/events/subscribe/kv*").query("json", "true").query("namespaces", "*");
        let (mut is_open, mut tokens) = (false, shared.tokens.clone());
        let on_line = |line: Option<&str>| match line {
            _ if !std::mem::replace(&mut is_open, true) => take(Notice::Opened),
            None => take(Notice::Heartbeat),
            Some(line) => ChangedSecret::parse(line).is_some_and(|secret| take(Notice::Changed(secret))),
        };
        let ended = tokio::select! {
            biased;
            _ = shared.stop.wait() => return,
            _ = tokens.wait_for(|now| now.as_ref().is_none_or(|now| now.number != login.number)) => Ok(()),
            ended = client.subscribe(request, SILENCE, on_line) => ended,
        };
        take(Notice::Closed);
        failures = if is_open { 0 } else { failures + 1 };
        let status = ended.as_ref().err().and_then(|error| error.status());
        if status == Some(403) {
            shared.report_token_refused();
        }
        if let (Err(error), 0 | 1) = (&ended, failures) {
            let reason = status.map_or_else(|| error.to_string(), |_| error.messages().join("; "));
            tracing::warn!(
                status,
                reason,
                "no subscription to events: changed secrets are found by reading them, will retry"
            );
        }
        let longest = if status.is_some_and(|status| status < 500) { BACKOFF[1] } else { UNREACHED_PAUSE };
        let pause = BACKOFF[0].saturating_mul(2_u32.saturating_pow(failures)).min(longest);
        let pause = pause.mul_f64(1.0 - shared.runtime.entropy.random_below(500) as f64 / 1000.0);
        // A new token may have the permission that the last one lacked.
        let _ = tokio::time::timeout(pause, tokens.changed()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_affects_each_spelling_of_its_secret_and_the_folders_above() {
        let secret = ChangedSecret { mount: "team/kv/".into(), path: "data/shop/db".into(), is_versioned: true };
        for read in ["team/kv//shop/./db/", "/team/kv/data/shop/db?version=2", "team/kv/metadata/shop/db"] {
            assert!(secret.affects(read, false), "{read}");
        }
        for read in ["kv/shop/db", "team/kv/shop", "team/kv/shop/db2", "team/kv2/shop/db"] {
            assert!(!secret.affects(read, false), "{read}");
        }
        let lists = ["team/kv", "team/kv/metadata/", "team/kv/shop/", "team/kv/sho", "team/kv/other"];
        assert_eq!(lists.map(|folder| secret.affects(folder, true)), [true, true, true, false, false]);
    }
}
