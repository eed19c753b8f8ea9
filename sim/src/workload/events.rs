//! Clients that subscribe to events at random nodes, and write through others. Each round has its own token and secrets.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::Method;
use hyper::body::Incoming;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::caller::{self, DEADLINE, Load, PAUSE_MAX};
use crate::fault::delays::Delays;
use crate::history::events::{Audience, EventHistory, SeenEvent, Subscription, Write};

const LOOK: Duration = Duration::from_millis(50);

/// The longest wait for an event or a heartbeat. The checker allows less.
const PATIENCE: Duration = Duration::from_secs(40);

const CHILD: &str = "listeners/";

#[derive(Clone, Debug, Default)]
pub struct EventsConfig {
    pub subscribers: usize,
    pub agents: usize,
    /// For a scenario without faults: the time in which an agent must show a change.
    pub shown_within: Option<Duration>,
}

pub type EventWorkload = Load<EventsConfig, EventHistory>;

pub(super) type Caller = caller::Caller<EventsConfig, EventHistory>;

impl EventWorkload {
    pub fn start(&self) -> Vec<JoinHandle<()>> {
        self.history().allowance_ns =
            self.cluster.delays().map(Delays::extra_timeout).unwrap_or_default().as_nanos() as u64;
        let subscribers = (0..self.config.subscribers).map(|number| format!("subscriber-{number}"));
        let subscribers = subscribers.map(|name| tokio::spawn(self.caller(&name).run_rounds(name)));
        let agents = (0..self.config.agents)
            .map(|number| tokio::spawn(self.caller(&format!("agent-{number}")).run_agent(number)));
        subscribers.chain(agents).collect()
    }
}

impl Caller {
    /// Returns a token that may read the secrets that match `pattern`, and subscribe to them.
    pub async fn create_token(&self, namespace: &str, name: &str, pattern: &str) -> Option<String> {
        let policy = json!({ "path": {
            "sys/events/subscribe/*": { "capabilities": ["read"] },
            pattern: { "capabilities": ["read", "subscribe"], "subscribe_event_types": ["kv*"] },
        } });
        self.write(&format!("{namespace}sys/policies/acl/{name}"), json!({ "policy": policy.to_string() })).await?;
        let made =
            self.write(&format!("{namespace}auth/token/create"), json!({ "policies": [name], "ttl": "24h" })).await?;
        Some(made["auth"]["client_token"].as_str()?.to_string())
    }

    async fn run_rounds(self, name: String) {
        // Another client may have created these, and a round without them ends early.
        self.write(&format!("sys/namespaces/{}", CHILD.trim_end_matches('/')), json!({})).await;
        self.write(&format!("{CHILD}sys/mounts/secret"), json!({ "type": "kv-v2" })).await;
        for round in (0..).take_while(|_| !self.load.is_stopped()) {
            self.pause().await;
            self.run_round(format!("{name}-{round}")).await;
        }
    }

    async fn run_round(&self, name: String) -> Option<()> {
        let (own, other) = if self.draw.one_in(3) { (CHILD, "") } else { ("", CHILD) };
        let folder = format!("secret/data/{name}");
        let token = self.create_token(own, &name, &format!("{folder}/open*")).await?;
        let (node, path) = (self.draw_node(), format!("/v1/{own}sys/events/subscribe/kv*?namespaces=*"));
        let call =
            self.http.begin_call(self.load.cluster.address(node), Method::GET, &path, &token, Bytes::new(), None);
        let (_connection, answer) =
            tokio::time::timeout(DEADLINE, call).await.ok()?.ok().filter(|(_, it)| it.status() == 200)?;
        let now = self.load.now_ns();
        let at = {
            let subscriptions = &mut self.load.history().subscriptions;
            subscriptions.push(Subscription {
                name: format!("{name} at n{}", node + 1),
                open: now..now,
                ..Default::default()
            });
            subscriptions.len() - 1
        };
        let round = Round { caller: self, at, node };
        let write_all = async {
            for _ in 0..3 + self.draw.number_below(8) {
                self.pause().await;
                match self.draw.number_below(8) {
                    0 => round.write(format!("{own}{folder}/closed"), Audience::Forbidden, None).await?,
                    1 => round.write(format!("{other}{folder}/open"), Audience::Forbidden, None).await?,
                    2 => round.write(format!("{own}{folder}/open"), Audience::Permitted, Some(1000)).await?,
                    _ => round.write(format!("{own}{folder}/open"), Audience::Permitted, None).await?,
                }
            }
            match self.draw.one_in(2) {
                true => self.write(&format!("{own}auth/token/revoke"), json!({ "token": token })).await?,
                false => self.write(&format!("{own}sys/policies/acl/{name}"), json!({ "policy": "# nothing" })).await?,
            };
            round.write(format!("{own}{folder}/open-late"), Audience::Revoked, None).await?;
            tokio::time::sleep(PAUSE_MAX).await;
            Some(())
        };
        // A write that the end of the subscription interrupts is already in the history.
        tokio::select! {
            biased;
            _ = round.listen(answer.into_body()) => {}
            _ = write_all => {}
        }
        round.change(|record| record.open.end = self.load.now_ns());
        Some(())
    }
}

struct Round<'a> {
    caller: &'a Caller,
    /// Position in the history.
    at: usize,
    node: usize,
}

impl Round<'_> {
    fn change<T>(&self, change: impl FnOnce(&mut Subscription) -> T) -> T {
        change(&mut self.caller.load.history().subscriptions[self.at])
    }

    /// Also waits for the write's event, and for the end of a silence. Returns `None` if the round must end.
    async fn write(&self, path: String, audience: Audience, cas: Option<u64>) -> Option<()> {
        let load = &self.caller.load;
        let unanswered = Write { path: path.clone(), audience, version: None, is_refused: false, end_ns: u64::MAX };
        self.change(|record| record.writes.push(unanswered.clone()));
        let body = json!({ "data": { "key": "value" }, "options": cas.map_or(json!({}), |cas| json!({ "cas": cas })) });
        let answer = self.caller.call(&path, Some(body)).await;
        let version = answer.as_ref().and_then(|answer| answer.body["data"]["version"].as_u64());
        let is_refused = answer.is_some_and(|answer| (400..500).contains(&answer.status));
        let answered = Write { version, is_refused, end_ns: load.now_ns(), ..unanswered };
        self.change(|record| record.writes.pop().map(|_| record.writes.push(answered)));
        for _ in 0..PATIENCE.as_millis() / LOOK.as_millis() {
            let is_done = self.change(|record| {
                record.was_degraded |= load.cluster.is_degraded() || load.cluster.is_paused(self.node);
                let has_event = record.events.iter().any(|event| event.path == path && Some(event.version) == version);
                let heard = record.heartbeats.last().copied().unwrap_or(record.open.start);
                (has_event || version.is_none() || audience != Audience::Permitted)
                    && load.now_ns() - heard < 2_000_000_000
            });
            if is_done || load.is_stopped() {
                return is_done.then_some(()).filter(|()| !load.is_stopped());
            }
            tokio::time::sleep(LOOK).await;
        }
        None
    }

    async fn listen(&self, mut body: Incoming) -> Option<()> {
        let mut pending = Vec::new();
        loop {
            pending.extend_from_slice(body.frame().await?.ok()?.data_ref()?);
            while let Some(end) = pending.iter().position(|byte| *byte == b'\n') {
                let (line, ns) = (Vec::from_iter(pending.drain(..=end)), self.caller.load.now_ns());
                if end == 0 {
                    self.change(|record| record.heartbeats.push(ns));
                    continue;
                }
                let data = serde_json::from_slice::<Value>(&line).ok()?.get_mut("data")?.take();
                let text = |name: &str| data["event"]["metadata"][name].as_str();
                let path = [data["namespace"].as_str().unwrap_or_default(), text("path")?].concat();
                let event = SeenEvent {
                    path: path.clone(),
                    version: text("current_version")?.parse().ok()?,
                    ns,
                    read_version: None,
                };
                self.change(|record| record.events.push(event));
                let read = self.caller.call(&path, None).await.and_then(|answer| match answer.status {
                    404 => Some(0),
                    _ => answer.body["data"]["metadata"]["version"].as_u64(),
                });
                self.change(|record| record.events.last_mut().map(|event| event.read_version = read));
            }
        }
    }
}
