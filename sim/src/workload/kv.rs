//! The load on KV v2: clients read, write and check-and-set a few keys through random nodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::throttle;
use crate::base::rng::SeededRng;
use crate::check::plaintext::secret_marker;
use crate::cluster::ClusterHandle;
use crate::cluster::http::{HttpClient, HttpError, HttpResponse, SECONDARY};
use crate::history::kv::{KvCall, KvHistory, KvOp, KvOutcome, Phase, TIMED_OUT};

/// Settings of the load.
#[derive(Clone, Debug)]
pub struct KvConfig {
    /// Number of clients.
    pub clients: usize,
    /// Number of keys.
    pub keys: usize,
    /// Percentage of reads.
    pub read_percent: u64,
    /// Percentage of check-and-sets. The other calls are plain writes.
    pub cas_percent: u64,
    /// Maximum pause of a client between two calls.
    pub pause_max: Duration,
    /// Time that a client waits for an answer.
    pub deadline: Duration,
    pub events: super::events::EventsConfig,
    /// Number of clients whose writes need approvals.
    pub requesters: usize,
    /// Number of clients that call a plugin.
    pub plugin_clients: usize,
}

/// The load. Clones share its history and its stop switch.
#[derive(Clone)]
pub struct KvWorkload {
    cluster: ClusterHandle,
    config: KvConfig,
    token: Arc<str>,
    /// A text in every value, which no file, log or traffic may contain in plain text.
    mark: Arc<str>,
    history: KvHistory,
    serials: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
}

impl KvWorkload {
    /// Creates the load. Its clients use `token`.
    pub fn new(hands: ClusterHandle, shape: KvConfig, token: &str) -> KvWorkload {
        let (serials, stop) = Default::default();
        let mark = secret_marker(hands.seed()).into();
        KvWorkload {
            cluster: hands,
            config: shape,
            token: token.into(),
            mark,
            history: KvHistory::default(),
            serials,
            stop,
        }
    }

    /// Returns the clients' calls and their results.
    pub fn history(&self) -> &KvHistory {
        &self.history
    }

    pub fn start(&self) -> Vec<JoinHandle<()>> {
        (0..self.config.clients).map(|client| tokio::spawn(self.clone().run_client(client))).collect()
    }

    /// Ends each client after its present call.
    pub fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    async fn run_client(self, client: usize) {
        let draw = SeededRng::new(self.cluster.seed(), &format!("client {client}"));
        let http = self.cluster.new_client();
        let mut seen = vec![0; self.config.keys];
        while !self.stop.load(Ordering::Relaxed) {
            tokio::time::sleep(draw.duration(&(Duration::ZERO..self.config.pause_max))).await;
            if throttle::should_skip_call(&self.cluster, self.config.pause_max, &draw) {
                continue;
            }
            let key = draw.index(self.config.keys);
            let node = self.draw_node(&draw);
            let sort = draw.number_below(100);
            let ask = if sort < self.config.read_percent {
                KvCall::Get
            } else {
                let cas = (sort < self.config.read_percent + self.config.cas_percent).then_some(seen[key]);
                KvCall::Put { serial: self.next_serial(), cas }
            };
            let op = self.call(&http, client, node, &key_name(key), ask, Phase::Load).await;
            seen[key] = op.observed_version().unwrap_or(seen[key]);
            // An acknowledged write must be visible at once, on every node.
            if matches!(op.outcome, KvOutcome::Written { .. }) && draw.one_in(2) {
                let node = self.draw_node(&draw);
                let op = self.call(&http, client, node, &key_name(key), KvCall::Get, Phase::Load).await;
                seen[key] = op.observed_version().unwrap_or(seen[key]);
            }
        }
    }

    /// Draws a node of the primary, and sometimes one of the other site, like a client with an old address.
    fn draw_node(&self, draw: &SeededRng) -> usize {
        let (primary, strays) = (self.cluster.primary(), self.cluster.sites().is_multi_site() && draw.one_in(STRAYS));
        self.cluster.draw_node(if strays { primary.other() } else { primary }, draw)
    }

    /// Returns the serial number of the next write.
    pub fn next_serial(&self) -> u64 {
        self.serials.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub fn keys(&self) -> Vec<String> {
        (0..self.config.keys).map(key_name).collect()
    }

    /// Makes a call and adds it to the history.
    pub async fn call(
        &self,
        http: &HttpClient,
        client: usize,
        node: usize,
        key: &str,
        ask: KvCall,
        phase: Phase,
    ) -> KvOp {
        let trace = self.cluster.trace();
        let now_ns = || trace.now().as_nanos() as u64;
        let op = KvOp::begin(client, node, key, ask, phase, now_ns());
        let id = self.history.begin(op.clone());
        let (method, body) = match &op.call {
            KvCall::Get => (Method::GET, None),
            KvCall::Put { serial, cas } => {
                let options = cas.map_or(json!({}), |cas| json!({"cas": cas}));
                (Method::POST, Some(json!({"data": {"serial": serial, "marked": &*self.mark}, "options": options})))
            }
        };
        let path = format!("/v1/secret/data/{key}");
        let call = http.call(self.cluster.address(node), method, &path, &self.token, body.as_ref());
        let deadline = if phase == Phase::Final { FINAL_DEADLINE } else { self.config.deadline };
        let result = tokio::time::timeout(deadline, call).await;
        let outcome = classify_response(&op.call, result);
        self.history.end(id, now_ns(), outcome.clone());
        let took = now_ns() - op.start_ns;
        let text = format_args!("{id} c{client}->n{} {key} {:?} {outcome:?} after {took}", node + 1, op.call);
        trace.event("load", "op", text);
        KvOp { id, end_ns: now_ns(), outcome, ..op }
    }
}

/// One of this number of calls goes to the site that is not the primary.
const STRAYS: u64 = 6;
/// Time that a client waits in the final phase, in which all calls must succeed.
const FINAL_DEADLINE: Duration = Duration::from_secs(6);

/// Returns the result of a call by its answer, if there was one.
fn classify_response(
    ask: &KvCall,
    result: Result<Result<HttpResponse, HttpError>, tokio::time::error::Elapsed>,
) -> KvOutcome {
    let unknown = |why: String| KvOutcome::Unknown { why };
    let answer = match result {
        Ok(Ok(answer)) => answer,
        // The request was certainly not sent. But a load balancer could not know this, so the outcome counts as
        // unknown.
        Ok(Err(error)) => return unknown(error.to_string()),
        Err(_) => return unknown(TIMED_OUT.to_string()),
    };
    let data = &answer.body["data"];
    let number = |value: &Value| value.as_u64();
    match (ask, answer.status) {
        (KvCall::Get, 200) => match (number(&data["metadata"]["version"]), number(&data["data"]["serial"])) {
            (Some(version), Some(serial)) => KvOutcome::Read { version, serial },
            _ => unknown(format!("an answer without version or serial: {}", answer.body)),
        },
        (KvCall::Get, 404) => KvOutcome::Missing,
        (KvCall::Put { .. }, 200) => match number(&data["version"]) {
            Some(version) => KvOutcome::Written { version },
            None => unknown(format!("an answer without version: {}", answer.body)),
        },
        // The status 400 would mean that a check-and-set failed.
        _ if answer.is_secondary_refusal() => KvOutcome::Rejected { status: SECONDARY },
        (_, status @ 400..=499) => KvOutcome::Rejected { status },
        (_, status) => unknown(format!("status {status}")),
    }
}

fn key_name(index: usize) -> String {
    format!("k{index}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(status: u16, body: Value) -> KvOutcome {
        classify_response(&KvCall::Put { serial: 1, cas: None }, Ok(Ok(HttpResponse { status, body })))
    }

    #[test]
    fn only_certain_outcomes_are_known() {
        assert_eq!(put(200, json!({"data": {"version": 3}})), KvOutcome::Written { version: 3 });
        assert_eq!(put(400, Value::Null), KvOutcome::Rejected { status: 400 });
        let refusal = json!({"errors": ["path disabled in replication DR secondary mode"]});
        assert_eq!(put(400, refusal), KvOutcome::Rejected { status: SECONDARY });
        assert!(matches!(put(500, Value::Null), KvOutcome::Unknown { .. }));
        assert!(matches!(put(503, Value::Null), KvOutcome::Unknown { .. }));
        assert!(matches!(put(200, Value::Null), KvOutcome::Unknown { .. }));
        let missing = classify_response(&KvCall::Get, Ok(Ok(HttpResponse { status: 404, body: Value::Null })));
        assert_eq!(missing, KvOutcome::Missing);
        let broken = classify_response(&KvCall::Get, Ok(Err(HttpError::Broken("reset".into()))));
        assert!(matches!(broken, KvOutcome::Unknown { .. }));
    }
}
