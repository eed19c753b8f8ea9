//! Clients of the simulated plugin. One more client makes it die, hang or reload from time to time.

use std::time::Duration;

use serde_json::json;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::caller::{self, Load};
use crate::history::plugins::{EVENT, UNSERVED};
use crate::services::plugin::{NAME, SHA256};

/// A plugin that fails more often gets longer and longer pauses.
const TROUBLE_INTERVAL: std::ops::Range<Duration> = Duration::from_secs(8)..Duration::from_secs(16);

/// The time to notice a hung plugin, the longest pause, and a start.
const RECOVERY: Duration = Duration::from_secs(60);

/// The configuration is the number of clients.
pub type PluginWorkload = Load<usize, ()>;

type Caller = caller::Caller<usize, ()>;

impl PluginWorkload {
    pub fn start(&self) -> Vec<JoinHandle<()>> {
        let names = (0..self.config).map(|number| format!("plugin-client-{number}"));
        let clients = names.map(|name| tokio::spawn(self.caller(&name).use_plugin(name)));
        clients.chain([tokio::spawn(self.caller("plugin-trouble").trouble_plugin())]).collect()
    }
}

impl Caller {
    /// Returns whether the plugin has given a lease.
    async fn call_plugin(&self, id: &str, kind: &str) -> bool {
        let answer = self.call(&format!("{NAME}/calls/{id}/{kind}"), Some(json!({}))).await;
        let status = answer.map(|answer| answer.status);
        // A restore may have removed the mount.
        if status == Some(404) {
            self.write(&format!("sys/plugins/catalog/secret/{NAME}"), json!({ "command": NAME, "sha256": SHA256 }))
                .await;
            self.write(&format!("sys/mounts/{NAME}"), json!({ "type": NAME })).await;
        }
        status == Some(200)
    }

    async fn use_plugin(self, name: String) {
        let mut stopped = None;
        for round in 0.. {
            self.pause().await;
            let is_last = self.load.is_stopped();
            if self.call_plugin(&format!("{name}-{round}"), "lease").await && is_last {
                return;
            }
            if is_last && stopped.get_or_insert_with(Instant::now).elapsed() > RECOVERY {
                return self.load.cluster.trace().event("load", EVENT, format_args!("{UNSERVED}"));
            }
        }
    }

    async fn trouble_plugin(self) {
        for round in 0.. {
            let due = Instant::now() + self.draw.duration(&TROUBLE_INTERVAL);
            while Instant::now() < due {
                if self.load.is_stopped() {
                    return;
                }
                sleep(caller::PAUSE_MAX).await;
            }
            match ["die", "die", "hang", "reload"][self.draw.index(4)] {
                "reload" => _ = self.write("sys/plugins/reload/backend", json!({ "plugin": NAME })).await,
                kind => _ = self.call_plugin(&format!("trouble-{round}"), kind).await,
            }
        }
    }
}
