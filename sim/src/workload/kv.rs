//! The load on KV v2: clients read, write and check-and-set a few keys through random nodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::throttle;
use super::history::{Ask, History, Op, Outcome, Phase};
use super::http::{Answer, Http, HttpError, SECONDARY};
use crate::check::plaintext::mark;
use crate::cluster::Hands;
use crate::rng::Draw;

/// Settings of the load.
#[derive(Clone, Debug)]
pub struct Shape {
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
}

/// The load. Clones share its history and its stop switch.
#[derive(Clone)]
pub struct Kv {
    hands: Hands,
    shape: Shape,
    token: Arc<str>,
    /// A text in every value, which no file, log or traffic may contain in plain text.
    mark: Arc<str>,
    history: History,
    serials: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
}

impl Kv {
    /// Creates the load. Its clients use `token`.
    pub fn new(hands: Hands, shape: Shape, token: &str) -> Kv {
        let (serials, stop) = Default::default();
        let mark = mark(hands.seed()).into();
        Kv { hands, shape, token: token.into(), mark, history: History::default(), serials, stop }
    }

    /// Returns the clients' calls and their results.
    pub fn history(&self) -> &History {
        &self.history
    }

    pub fn start(&self) -> Vec<JoinHandle<()>> {
        (0..self.shape.clients).map(|client| tokio::spawn(self.clone().client(client))).collect()
    }

    /// Ends each client after its present call.
    pub fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    async fn client(self, client: usize) {
        let draw = Draw::new(self.hands.seed(), &format!("client {client}"));
        let http = self.hands.http();
        let mut seen = vec![0; self.shape.keys];
        while !self.stop.load(Ordering::Relaxed) {
            tokio::time::sleep(draw.duration(&(Duration::ZERO..self.shape.pause_max))).await;
            if throttle::skips_call(&self.hands, self.shape.pause_max, &draw) {
                continue;
            }
            let key = draw.index(self.shape.keys);
            let node = self.draw_node(&draw);
            let sort = draw.below(100);
            let ask = if sort < self.shape.read_percent {
                Ask::Get
            } else {
                let cas = (sort < self.shape.read_percent + self.shape.cas_percent).then_some(seen[key]);
                Ask::Put { serial: self.next_serial(), cas }
            };
            let op = self.call(&http, client, node, &key_name(key), ask, Phase::Load).await;
            seen[key] = op.witness().unwrap_or(seen[key]);
            // An acknowledged write must be visible at once, on every node.
            if matches!(op.outcome, Outcome::Written { .. }) && draw.one_in(2) {
                let node = self.draw_node(&draw);
                let op = self.call(&http, client, node, &key_name(key), Ask::Get, Phase::Load).await;
                seen[key] = op.witness().unwrap_or(seen[key]);
            }
        }
    }

    /// Draws a node of the primary, and sometimes one of the other site, like a client with an old address.
    fn draw_node(&self, draw: &Draw) -> usize {
        let (primary, strays) = (self.hands.primary(), self.hands.sites().are_two() && draw.one_in(STRAYS));
        self.hands.draw_node(if strays { primary.other() } else { primary }, draw)
    }

    /// Returns the serial number of the next write.
    pub fn next_serial(&self) -> u64 {
        self.serials.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub fn keys(&self) -> Vec<String> {
        (0..self.shape.keys).map(key_name).collect()
    }

    /// Makes a call and adds it to the history.
    pub async fn call(&self, http: &Http, client: usize, node: usize, key: &str, ask: Ask, phase: Phase) -> Op {
        let trace = self.hands.trace();
        let now_ns = || trace.now().as_nanos() as u64;
        let outcome = Outcome::Unknown { why: String::new() };
        let key_text = key.to_string();
        let op = Op { id: 0, client, node, key: key_text, ask, phase, start_ns: now_ns(), end_ns: u64::MAX, outcome };
        let id = self.history.begin(op.clone());
        let (method, body) = match &op.ask {
            Ask::Get => (Method::GET, None),
            Ask::Put { serial, cas } => {
                let options = cas.map_or(json!({}), |cas| json!({"cas": cas}));
                (Method::POST, Some(json!({"data": {"serial": serial, "marked": &*self.mark}, "options": options})))
            }
        };
        let path = format!("/v1/secret/data/{key}");
        let call = http.call(self.hands.address(node), method, &path, &self.token, body.as_ref());
        let deadline = if phase == Phase::Final { FINAL_DEADLINE } else { self.shape.deadline };
        let result = tokio::time::timeout(deadline, call).await;
        let outcome = judge(&op.ask, result);
        self.history.end(id, now_ns(), outcome.clone());
        let took = now_ns() - op.start_ns;
        let text = format_args!("{id} c{client}->n{} {key} {:?} {outcome:?} after {took}", node + 1, op.ask);
        trace.event("load", "op", text);
        Op { id, end_ns: now_ns(), outcome, ..op }
    }
}

/// One of this number of calls goes to the site that is not the primary.
const STRAYS: u64 = 6;
/// Time that a client waits in the final phase, in which all calls must succeed.
const FINAL_DEADLINE: Duration = Duration::from_secs(6);

/// Returns the result of a call by its answer, if there was one.
fn judge(ask: &Ask, result: Result<Result<Answer, HttpError>, tokio::time::error::Elapsed>) -> Outcome {
    let unknown = |why: String| Outcome::Unknown { why };
    let answer = match result {
        Ok(Ok(answer)) => answer,
        // The request was certainly not sent. But a load balancer could not know this, so the outcome counts as
        // unknown.
        Ok(Err(error)) => return unknown(error.to_string()),
        Err(_) => return unknown("deadline".to_string()),
    };
    let data = &answer.body["data"];
    let number = |value: &Value| value.as_u64();
    match (ask, answer.status) {
        (Ask::Get, 200) => match (number(&data["metadata"]["version"]), number(&data["data"]["serial"])) {
            (Some(version), Some(serial)) => Outcome::Read { version, serial },
            _ => unknown(format!("an answer without version or serial: {}", answer.body)),
        },
        (Ask::Get, 404) => Outcome::Missing,
        (Ask::Put { .. }, 200) => match number(&data["version"]) {
            Some(version) => Outcome::Written { version },
            None => unknown(format!("an answer without version: {}", answer.body)),
        },
        // The status 400 would mean that a check-and-set failed.
        _ if answer.is_of_secondary() => Outcome::Rejected { status: SECONDARY },
        (_, status @ 400..=499) => Outcome::Rejected { status },
        (_, status) => unknown(format!("status {status}")),
    }
}

fn key_name(index: usize) -> String {
    format!("k{index}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(status: u16, body: Value) -> Outcome {
        judge(&Ask::Put { serial: 1, cas: None }, Ok(Ok(Answer { status, body })))
    }

    #[test]
    fn only_certain_outcomes_are_known() {
        assert_eq!(put(200, json!({"data": {"version": 3}})), Outcome::Written { version: 3 });
        assert_eq!(put(400, Value::Null), Outcome::Rejected { status: 400 });
        let refusal = json!({"errors": ["path disabled in replication DR secondary mode"]});
        assert_eq!(put(400, refusal), Outcome::Rejected { status: SECONDARY });
        assert!(matches!(put(500, Value::Null), Outcome::Unknown { .. }));
        assert!(matches!(put(503, Value::Null), Outcome::Unknown { .. }));
        assert!(matches!(put(200, Value::Null), Outcome::Unknown { .. }));
        let missing = judge(&Ask::Get, Ok(Ok(Answer { status: 404, body: Value::Null })));
        assert_eq!(missing, Outcome::Missing);
        let broken = judge(&Ask::Get, Ok(Err(HttpError::Broken("reset".into()))));
        assert!(matches!(broken, Outcome::Unknown { .. }));
    }
}
