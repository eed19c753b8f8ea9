//! Clients that read, write and check-and-set a few keys through random nodes. They call the core directly.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use holdfast_backend::logical::{Client, Error, Operation, Request, Response};
use holdfast_base::secret::Secret;
use holdfast_sim::history::kv::{KvCall, KvHistory, KvOp, KvOutcome, Phase};
use serde_json::{Map, Value, json};

use super::world::{NODES, World};

/// Number of keys.
const KEYS: usize = 4;

/// Time that a client waits for an answer.
const DEADLINE: Duration = Duration::from_secs(6);

/// The load. Clones share its history and its stop switch.
#[derive(Clone)]
pub struct KvWorkload {
    world: World,
    token: Arc<str>,
    history: KvHistory,
    serials: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
}

impl KvWorkload {
    /// Creates a load whose clients use `token`.
    pub fn new(world: &World, token: &str, history: &KvHistory) -> KvWorkload {
        let (serials, stop) = Default::default();
        KvWorkload { world: world.clone(), token: token.into(), history: history.clone(), serials, stop }
    }

    pub fn start(&self, clients: usize) -> Vec<tokio::task::JoinHandle<()>> {
        (0..clients).map(|client| tokio::spawn(self.clone().run_client(client))).collect()
    }

    /// Ends each client after its present call.
    pub fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    async fn run_client(self, client: usize) {
        let draw = self.world.rng_for(&format!("client {client}"));
        let mut seen = [0; KEYS];
        while !self.stop.load(Ordering::Relaxed) {
            tokio::time::sleep(Duration::from_millis(draw.number_below(60))).await;
            let (key, node) = (draw.index(KEYS), draw.index(NODES));
            let ask = match draw.number_below(100) {
                0..40 => KvCall::Get,
                sort => self.next_put((sort < 60).then_some(seen[key])),
            };
            let op = self.call(client, node, &format!("k{key}"), ask, Phase::Load).await;
            seen[key] = op.observed_version().unwrap_or(seen[key]);
        }
    }

    /// Returns a write with its own serial number.
    pub fn next_put(&self, cas: Option<u64>) -> KvCall {
        KvCall::Put { serial: self.serials.fetch_add(1, Ordering::Relaxed) + 1, cas }
    }

    pub fn keys() -> Vec<String> {
        (0..KEYS).map(|key| format!("k{key}")).collect()
    }

    /// Makes a call and adds it to the history.
    pub async fn call(&self, client: usize, node: usize, key: &str, ask: KvCall, phase: Phase) -> KvOp {
        let trace = self.world.trace();
        let now_ns = || trace.now().as_nanos() as u64;
        let op = KvOp::begin(client, node, key, ask, phase, now_ns());
        let id = self.history.begin(op.clone());
        let path = format!("secret/data/{key}");
        let request = match &op.call {
            KvCall::Get => build_request(Operation::Read, &path, Some(&self.token), json!({})),
            KvCall::Put { serial, cas } => {
                let options = cas.map_or(json!({}), |cas| json!({"cas": cas}));
                let body = json!({"data": {"serial": serial}, "options": options});
                build_request(Operation::Update, &path, Some(&self.token), body)
            }
        };
        let outcome = classify_response(&op.call, self.world.call(node, request, DEADLINE).await);
        self.history.end(id, now_ns(), outcome.clone());
        trace.event("load", "op", format_args!("{id} c{client}->n{} {key} {:?} {outcome:?}", node + 1, op.call));
        KvOp { id, end_ns: now_ns(), outcome, ..op }
    }
}

/// Returns a request as the HTTP layer creates it.
pub fn build_request(operation: Operation, path: &str, token: Option<&str>, body: Value) -> Request {
    let data = match body {
        Value::Object(data) => data,
        _ => Map::new(),
    };
    Request {
        id: "00000000-0000-4000-8000-000000000000".into(),
        operation,
        path: path.into(),
        data,
        token: token.map(Secret::from),
        wrap_ttl: None,
        client: Client::default(),
        headers: BTreeMap::new(),
        ..Request::internal("")
    }
}

/// Returns the outcome of a call by its answer, if there was one. The core's errors say which calls certainly had no
/// effect.
fn classify_response(ask: &KvCall, answer: Option<Result<Response, Error>>) -> KvOutcome {
    let unknown = |why: String| KvOutcome::Unknown { why };
    let response = match answer {
        Some(Ok(response)) => response,
        Some(Err(Error::Absent)) if *ask == KvCall::Get => return KvOutcome::Missing,
        Some(Err(error @ (Error::Unknown(_) | Error::Internal(_)))) => return unknown(error.to_string()),
        Some(Err(Error::Invalid(_) | Error::Denied(_))) => return KvOutcome::Rejected { status: 400 },
        Some(Err(_)) => return KvOutcome::Rejected { status: 503 },
        None => return unknown("no answer".into()),
    };
    let Some(data) = response.data.map(Value::Object) else {
        return if response.absent { KvOutcome::Missing } else { unknown("an answer without data".into()) };
    };
    match ask {
        KvCall::Get => match (data["metadata"]["version"].as_u64(), data["data"]["serial"].as_u64()) {
            (Some(version), Some(serial)) => KvOutcome::Read { version, serial },
            _ => unknown(format!("an answer without version or serial: {data}")),
        },
        KvCall::Put { .. } => match data["version"].as_u64() {
            Some(version) => KvOutcome::Written { version },
            None => unknown(format!("an answer without version: {data}")),
        },
    }
}
