//! Runs the program's own agent beside the clients, with a template and a cache of one secret, and looks at both.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use holdfast::agent::{self, StartParams, StopSignal};
use holdfast::{ApiRequest, Client, ClientConfig, Runtime};
use holdfast_base::runtime::mem_disk::MemDisk;
use serde_json::json;
use tokio::sync::watch;

use super::events::Caller;
use crate::history::events::AgentRecord;

const LOOK: Duration = Duration::from_millis(100);

/// The proxy of the first agent has this port on the clients' host.
const FIRST_PORT: usize = 9100;

impl Caller {
    pub(super) async fn run_agent(self, number: usize) {
        let name = format!("agent-{number}");
        let (path, body) = (format!("secret/data/{name}"), json!({ "data": { "key": "value" } }));
        let token = loop {
            self.pause().await;
            if self.load.is_stopped() {
                return;
            }
            let is_written = self.call(&path, Some(body.clone())).await.is_some_and(|answer| answer.status == 200);
            if let Some(token) = self.create_token("", &name, &path).await.filter(|_| is_written) {
                break token;
            }
        };
        let runtime = Runtime { disk: MemDisk::new().disk(), ..self.http.runtime().clone() };
        let (address, stop) = (format!("127.0.0.1:{}", FIRST_PORT + number), StopSignal::default());
        let start = self.configure(&runtime, &address, &path, &token, stop.clone()).await;
        let agent = tokio::spawn(agent::run(start));
        let proxy = ClientConfig { max_retries: 0, timeout: 2 * LOOK, ..ClientConfig::at(format!("http://{address}")) };
        let proxy = Client::new(runtime.clone(), proxy);
        let shown_within_ns = self.load.config.shown_within.map(|time| time.as_nanos() as u64);
        let mut record = AgentRecord { name, shown_within_ns, ..AgentRecord::default() };
        while !self.load.is_stopped() {
            for _ in 0..5 + self.draw.number_below(20) {
                tokio::time::sleep(LOOK).await;
                let (ns, was_degraded) = (self.load.now_ns(), self.load.cluster.is_degraded());
                let rendered = runtime.disk.read(Path::new("/rendered")).await.ok();
                let version = rendered.and_then(|text| String::from_utf8_lossy(&text).parse().ok());
                record.in_template.extend(version.map(|version| (version, ns)));
                let answer = proxy.send(ApiRequest::get(&path)).await.ok().filter(|_| !was_degraded);
                let hit = answer.filter(|answer| answer.headers.get("x-cache").is_some_and(|value| value == "HIT"));
                let version = hit.and_then(|answer| answer.body?["data"]["metadata"]["version"].as_u64());
                record.in_cache.extend(version.map(|version| (version, ns)));
            }
            let version =
                self.call(&path, Some(body.clone())).await.and_then(|answer| answer.body["data"]["version"].as_u64());
            record.writes.extend(version.map(|version| (version, self.load.now_ns())));
        }
        self.load.history().agents.push(record);
        stop.trigger(0);
        agent.abort();
    }

    async fn configure(
        &self,
        runtime: &Runtime,
        address: &str,
        path: &str,
        token: &str,
        stop: StopSignal,
    ) -> StartParams {
        let template = format!("{{{{ with secret {path:?} }}}}{{{{ .Data.metadata.version }}}}{{{{ end }}}}");
        let config = json!({
            "auto_auth": { "method": { "type": "token_file", "config": { "token_file_path": "/token" } } },
            "api_proxy": { "use_auto_auth_token": true },
            "cache": { "cache_static_secrets": true },
            "listener": { "tcp": { "address": address, "tls_disable": true } },
            "template_config": { "instant_updates": true },
            "template": { "contents": template, "destination": "/rendered" },
        });
        for (file, text) in [("/token", token.to_string()), ("/agent.json", config.to_string())] {
            runtime.disk.replace(Path::new(file), text.into()).await.expect("a disk in memory");
        }
        let environment = BTreeMap::new();
        let config = holdfast_config::agent::load(
            &runtime.disk,
            &["/agent.json".into()],
            &environment,
            &[],
            holdfast_config::agent::Purpose::Agent,
        )
        .await;
        let mut server = ClientConfig::at(self.http.url(self.load.cluster.address(self.draw_node())));
        server.tls.skip_verify = true;
        let (client, reloads) = (Client::new(runtime.clone(), server), watch::channel(0).1);
        StartParams {
            runtime: runtime.clone(),
            client,
            environment,
            config: config.expect("a valid configuration"),
            reloads,
            stop,
        }
    }
}
