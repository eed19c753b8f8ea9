//! The load on objects of all kinds. In each *round* a client creates a new object, and sends bursts of requests for it
//! at the same time through random nodes: the same act twice, different acts, and reads. If the object has a short TTL,
//! one burst comes at its last moment. The finale reads every object again.
//!
//! To add an endpoint, add a request with its model to a kind (`kinds.rs`). The property `objects` judges all answers by
//! these models.

mod identity;
pub mod kinds;
mod leases;
mod mounts;
mod policies;
mod records;
mod request;
#[cfg(test)]
mod rows;
mod secrets;
mod tokens;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use self::kinds::{Kind, LONG, Plan, Scene};
use self::request::{Notes, Request};
use super::calm;
use super::http::{Answer, Http, HttpError};
use super::rounds::{Call, Reply, Round};
use crate::check::objects::{Rewind, judge};
use crate::check::tokens::SKEW;
use crate::cluster::{Hands, Status};
use crate::draw::Draw;

/// Settings of the load.
#[derive(Clone, Debug)]
pub struct Shape {
    /// Number of clients.
    pub clients: usize,
    pub kinds: Vec<&'static Kind>,
    /// Maximum pause of a client before a burst.
    pub pause_max: Duration,
    /// Time that a client waits for an answer.
    pub deadline: Duration,
}

/// The load. Clones share its rounds and its stop switch.
#[derive(Clone)]
pub struct Objects(Arc<Load>);

struct Load {
    hands: Hands,
    shape: Shape,
    root: String,
    objects: Mutex<Vec<Arc<Object>>>,
    /// Kinds and variants of the single objects that have their round.
    taken: Mutex<BTreeSet<(&'static str, usize)>>,
    /// Connections that no call uses now. Each new one costs a handshake.
    idle: Mutex<Vec<Http>>,
    /// Counts the starts and ends of calls, and gives the serial numbers.
    counter: AtomicU64,
    stop: AtomicBool,
}

/// The object of a round.
struct Object {
    kind: &'static Kind,
    scene: Scene,
    client: usize,
    draw: Draw,
    round: Mutex<Round>,
    notes: Mutex<Notes>,
    /// Time at which the last call began that started the TTL.
    renewed: Mutex<Option<Instant>>,
}

const BURSTS: Range<u64> = 3..7;
/// A round ends after this number of calls without an answer. Each of them doubles the work of the checker.
const UNKNOWN_MAX: usize = 4;
/// Longest delays of the calls of a burst, in microseconds. The long ones let a call begin during the others' commits.
const SPREADS: [u64; 4] = [0, 2_000, 10_000, 40_000];
/// Number of probes of each object in the finale.
const FINAL_PROBES: usize = 3;
/// Time in which the background jobs must finish in the finale: a revocation that failed is tried again after up to
/// five minutes.
const JOBS_WITHIN: Duration = Duration::from_secs(360);
/// The same if the services never failed. Each revocation by prefix reads all tokens, and a page may have only one.
const JOBS_WITHIN_IF_WELL: Duration = Duration::from_secs(140);
/// Time that the finale waits for an answer.
const PATIENCE: Duration = Duration::from_secs(10);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Objects {
    /// Creates the load. `root` is the root token.
    pub fn new(hands: Hands, shape: Shape, root: &str) -> Objects {
        let (objects, taken, idle, counter, stop) = Default::default();
        Objects(Arc::new(Load { hands, shape, root: root.into(), objects, taken, idle, counter, stop }))
    }

    /// Returns the clients' calls and their results.
    pub fn rounds(&self) -> Vec<Round> {
        lock(&self.0.objects).iter().map(|object| lock(&object.round).clone()).collect()
    }

    pub fn start(&self) -> Vec<JoinHandle<()>> {
        (0..self.0.shape.clients).map(|client| tokio::spawn(Arc::clone(&self.0).client(client))).collect()
    }

    /// Ends each client after its present burst.
    pub fn stop(&self) {
        self.0.stop.store(true, Ordering::Relaxed);
    }

    /// Reads every object on the healed cluster, and then removes the accounts of leases. Returns the calls that got no
    /// answer, as texts. The checkers judge the answers.
    pub async fn finale(&self, nodes: &[usize]) -> Vec<String> {
        let load = &*self.0;
        let were_well = load.hands.accounts().is_none_or(|accounts| accounts.outages().is_empty());
        let end = Instant::now() + if were_well { JOBS_WITHIN_IF_WELL } else { JOBS_WITHIN };
        let (objects, rewind) = (lock(&load.objects).clone(), load.hands.trace().look(Rewind::of));
        // The futures are collected first: the compiler cannot prove that a closure in a stream is `Send`.
        let all: Vec<_> = objects.iter().map(|object| load.finish(object, nodes, rewind, end)).collect();
        let failed: Vec<Result<(), String>> = futures_util::stream::iter(all).buffer_unordered(6).collect().await;
        failed.into_iter().filter_map(Result::err).collect()
    }
}

impl Load {
    async fn client(self: Arc<Load>, client: usize) {
        let draw = Draw::new(self.hands.seed(), &format!("object client {client}"));
        while self.pause(&draw).await {
            if calm::skips_call(&self.hands, self.shape.pause_max, &draw) {
                continue;
            }
            if let Some(object) = self.new_object(client, &draw) {
                self.round(&object).await;
            }
        }
    }

    /// Waits for a random time. Returns whether the load continues.
    async fn pause(&self, draw: &Draw) -> bool {
        sleep(draw.duration(&(Duration::from_millis(1)..self.shape.pause_max))).await;
        !self.stop.load(Ordering::Relaxed)
    }

    fn new_object(&self, client: usize, draw: &Draw) -> Option<Arc<Object>> {
        let weighted = self.shape.kinds.iter().flat_map(|kind| (0..kind.weight).map(move |_| *kind));
        let kind = weighted.clone().nth(draw.index(weighted.count()))?;
        let variant = draw.index(kind.variants);
        if kind.is_single && !lock(&self.taken).insert((kind.name, variant)) {
            return None;
        }
        let mut objects = lock(&self.objects);
        let name = format!("{}{}", kind.name, objects.len());
        let ttl = if draw.percent(35) { Duration::from_secs(1 + draw.below(2)) } else { LONG };
        objects.push(Arc::new(Object {
            kind,
            client,
            draw: Draw::new(self.hands.seed(), &name),
            round: Mutex::new(Round { name: name.clone(), ..Round::default() }),
            scene: Scene { name, variant, ttl, serial: 0, part: 0 },
            notes: Mutex::default(),
            renewed: Mutex::default(),
        }));
        objects.last().cloned()
    }

    /// Returns the requests for a part of an object, with a new serial number.
    fn plan(&self, object: &Object, part: usize) -> Plan {
        // The random bit keeps the value of a serial number apart from the number of calls.
        let serial = 1_000_000 + 2 * self.count() + object.draw.below(2);
        (object.kind.plan)(&Scene { serial, part, ..object.scene.clone() })
    }

    fn count(&self) -> u64 {
        self.counter.fetch_add(1, Ordering::Relaxed)
    }

    async fn round(&self, object: &Object) {
        let (draw, plan) = (&object.draw, self.plan(object, object.draw_part()));
        for request in &plan.set_up {
            let mut reply = self.send(object, request).await;
            while reply.is_none() && self.pause(draw).await {
                reply = self.send(object, request).await;
            }
            if !matches!(reply, Some(Reply::Done { .. })) {
                return;
            }
        }
        lock(&object.round).ready_ns = Some(self.now_ns());
        if plan.must_age {
            sleep(SKEW).await;
        }
        let mut last_moment = (object.scene.ttl != LONG).then(|| draw.below(2));
        for burst in 0..BURSTS.start + draw.below(BURSTS.end - BURSTS.start) {
            let unknown = lock(&object.round).calls.iter().filter(|call| !call.reply.is_known()).count();
            if unknown >= UNKNOWN_MAX || !self.pause(draw).await {
                return;
            }
            let renewed = lock(&object.renewed).filter(|_| last_moment.take_if(|at| *at == burst).is_some());
            if let Some(renewed) = renewed {
                // The TTL began when the server got the call, which is a few milliseconds after `renewed`.
                let early = draw.duration(&(Duration::ZERO..Duration::from_millis(30)));
                sleep_until(renewed + object.scene.ttl + Duration::from_millis(10) - early).await;
            }
            // If all acts were refused, the object is probably gone.
            if !self.burst(object, renewed.is_some()).await && draw.percent(75) {
                return;
            }
        }
    }

    /// Sends a few acts and probes at about the same time, and one more probe after their answers. Returns
    /// whether any act was not refused.
    async fn burst(&self, object: &Object, is_last_moment: bool) -> bool {
        let (draw, part) = (&object.draw, object.draw_part());
        let Plan { acts, probes, .. } = self.plan(object, part);
        let renewals: Vec<usize> = (0..acts.len()).filter(|at| acts[*at].starts_ttl).collect();
        let first = match is_last_moment && !renewals.is_empty() && draw.percent(75) {
            true => renewals[draw.index(renewals.len())],
            false => draw.index(acts.len()),
        };
        let mut requests = vec![acts[first].clone()];
        for _ in 0..1 + draw.below(2) {
            let is_twin = draw.one_in(3);
            let mut acts = self.plan(object, if is_twin || draw.one_in(2) { part } else { object.draw_part() }).acts;
            requests.push(acts.swap_remove(if is_twin { first } else { draw.index(acts.len()) }));
        }
        let act_count = requests.len();
        requests.extend((0..draw.below(3)).map(|_| probes[draw.index(probes.len())].clone()));
        let spread = Duration::ZERO..Duration::from_micros(SPREADS[draw.index(SPREADS.len())]);
        let mut sends = Vec::new();
        for request in &requests {
            let delay = draw.duration(&spread);
            sends.push(async move {
                sleep(delay).await;
                self.send(object, request).await
            });
        }
        let replies = join_all(sends).await;
        self.send(object, &probes[draw.index(probes.len())]).await;
        replies[..act_count].iter().any(|reply| !matches!(reply, Some(Reply::Refused { .. })))
    }

    /// Sends a request to a running node, and adds the call to the round. Returns `None` if it had no effect.
    async fn send(&self, object: &Object, request: &Request) -> Option<Reply> {
        let mut nodes: Vec<usize> = self.hands.sites().nodes(self.hands.primary()).collect();
        nodes.retain(|node| self.hands.status(*node) == Status::Running);
        let node = *nodes.get(object.draw.below(nodes.len() as u64) as usize)?;
        let began = Instant::now();
        let calls = self.call(object, request, node, self.shape.deadline).await?;
        let reply = calls[0].reply.clone();
        if request.starts_ttl && matches!(reply, Reply::Done { .. }) {
            *lock(&object.renewed) = Some(began);
        }
        lock(&object.round).calls.extend(calls);
        Some(reply)
    }

    /// Makes a call. Returns it with its completion, if it has one, or `None` if it can have had no effect.
    async fn call(&self, object: &Object, request: &Request, node: usize, within: Duration) -> Option<Vec<Call>> {
        let filled = request.filled(&lock(&object.notes))?;
        let http = lock(&self.idle).pop().unwrap_or_else(|| self.hands.http());
        let (id, start_ns) = (self.count(), self.now_ns());
        let (path, token) = (format!("/v1/{}", filled.path), filled.token.as_ref().unwrap_or(&self.root));
        let (address, wrap) = (self.hands.address(node), filled.wrap.map(|ttl| ttl.as_secs().to_string()));
        let sent = http.call_raw(address, filled.method.clone(), &path, token, filled.body.clone().into(), wrap);
        let result = timeout(within, sent).await;
        lock(&self.idle).push(http);
        let (mut status, unknown) = (0, |why: String| Reply::Unknown { why });
        let reply = match result {
            Ok(Ok((code, body))) => {
                let answer = Answer { status: code, body: serde_json::from_slice(&body).unwrap_or_default() };
                if answer.is_of_secondary() {
                    return None;
                }
                status = code;
                request.reply(&answer, &mut lock(&object.notes))
            }
            Ok(Err(HttpError::Connect(_))) => return None,
            Ok(Err(error)) => unknown(error.to_string()),
            Err(_) => unknown("deadline".into()),
        };
        let by = request.token.as_ref().map_or(String::new(), |token| format!(" by {token:?}"));
        let text = format!("n{} {} {}{by} {}", node + 1, request.method, request.path, request.body);
        let (took, client) = (self.now_ns() - start_ns, object.client);
        let name = &object.scene.name;
        self.hands.trace().event(
            "load",
            "object",
            format_args!("{id} c{client}->{text} of {name} {reply:?} after {took}"),
        );
        // This status invites a retry, so the request must have had no effect, unless it has several commits.
        if status == 503 && request.completion.is_none() {
            return None;
        }
        let (end, end_ns) = if reply.is_known() { (self.count(), self.now_ns()) } else { (u64::MAX, u64::MAX) };
        let model = request.model.clone();
        let call = Call { id, text, model, start_ns, end_ns, order: (id, end), is_final: false, reply };
        let completion = request.completion.clone().filter(|_| status == 204).map(|model| {
            let order = (self.count(), self.count());
            Call { model, order, text: "has completed".into(), start_ns: end_ns, ..call.clone() }
        });
        Some([call].into_iter().chain(completion).collect())
    }

    /// Reads an object in the finale. An answer that shows unfinished background work counts only at `end`.
    async fn finish(
        &self,
        object: &Object,
        nodes: &[usize],
        rewind: Option<Rewind>,
        end: Instant,
    ) -> Result<(), String> {
        let Plan { mut probes, clean_up, .. } = self.plan(object, object.draw_part());
        let is_ready = lock(&object.round).ready_ns.is_some();
        while probes.len() > if is_ready { FINAL_PROBES } else { 0 } {
            probes.swap_remove(object.draw.index(probes.len()));
        }
        probes.retain(|probe| probe.filled(&lock(&object.notes)).is_some());
        // Each probe is judged without the others. An early one may show unfinished work that another order of the
        // calls explains, and would then contradict a later one.
        let before = lock(&object.round).clone();
        let with = |call: &Call| {
            let mut round = before.clone();
            round.calls.push(call.clone());
            round
        };
        for probe in &probes {
            let is_settled = |call: &Call| {
                call.reply == Reply::InternalError || call.reply.is_known() && judge(&with(call), rewind).is_none()
            };
            let call = self.repeat(object, probe, nodes, end, is_settled).await?;
            let round = with(&call);
            let is_wrong = call.reply == Reply::InternalError || judge(&round, rewind).is_some();
            *lock(&object.round) = round;
            if is_wrong {
                break;
            }
        }
        for request in &clean_up {
            self.repeat(object, request, nodes, end + PATIENCE, |call| call.reply.is_known()).await?;
        }
        Ok(())
    }

    /// Repeats a request until its call is good, or has any answer after `end`.
    async fn repeat(
        &self,
        object: &Object,
        request: &Request,
        nodes: &[usize],
        end: Instant,
        is_good: impl Fn(&Call) -> bool,
    ) -> Result<Call, String> {
        let mut pause = Duration::from_millis(200);
        loop {
            let calls = self.call(object, request, nodes[object.draw.index(nodes.len())], PATIENCE).await;
            match calls.into_iter().flatten().next().map(|call| Call { is_final: true, ..call }) {
                Some(call) if is_good(&call) || call.reply.is_known() && Instant::now() > end => return Ok(call),
                last if Instant::now() > end + PATIENCE => {
                    let reply = last.map(|call| call.reply);
                    return Err(format!("on the healed cluster {} got no answer: {reply:?}", request.path));
                }
                _ => sleep(pause).await,
            }
            pause = (pause * 2).min(Duration::from_secs(5));
        }
    }

    fn now_ns(&self) -> u64 {
        self.hands.trace().now().as_nanos() as u64
    }
}

impl Object {
    fn draw_part(&self) -> usize {
        self.draw.index(PARTS)
    }
}

/// Number of values of [`Scene::part`]. The kinds divide it by 2, 3 and 4.
const PARTS: usize = 48;
