//! The load on objects of all kinds. In each *round* a client creates a new object, and sends bursts of requests for it
//! at the same time through random nodes: the same act twice, different acts, and reads. If the object has a short TTL,
//! one burst comes at its last moment. The finale reads every object again, and changes it once more.
//!
//! Each request of a kind (`kinds.rs`) has a model, and the property `objects` judges all answers by these models.

mod acme;
mod acme_client;
mod authorities;
mod batch_key;
mod connections;
mod credentials;
mod engines;
mod expiry;
mod final_checks;
mod identity;
mod imported_keys;
mod issuers;
mod jobs;
pub mod kinds;
mod leases;
mod login_methods;
mod logins;
mod mount_records;
mod mounts;
mod moves;
mod namespaces;
mod ocsp_client;
mod one_time_logins;
mod policies;
mod records;
mod request;
mod secrets;
mod signing_keys;
mod switches;
mod token_lifetimes;
mod tokens;

pub(crate) use imported_keys::BASE_KEY;
pub(crate) use login_methods::PASSWORD_HASHES;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_base::runtime::Clock;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use self::batch_key::{BatchKeyRotations, ROTATION_PATH};
use self::kinds::{LONG, ObjectKind, PlanParams, RequestPlan, namespace_name};
use self::request::{CapturedValues, Protocol, Request};
use super::throttle;
use crate::base::rng::SeededRng;
use crate::cluster::http::{HttpClient, HttpError, HttpResponse};
use crate::cluster::{ClusterHandle, ProcessStatus};
use crate::history::SKEW;
use crate::history::kv::TIMED_OUT;
use crate::history::namespaces::{CallScope, find_labels, marked_value};
use crate::history::objects::{ObjectCall, ObjectRound, Reply};

/// Settings of the load.
#[derive(Clone, Debug)]
pub struct ObjectsConfig {
    /// Number of clients.
    pub clients: usize,
    pub kinds: Vec<&'static ObjectKind>,
    /// Whether most objects get a namespace of their own.
    pub namespaces: bool,
    /// Maximum pause of a client before a burst.
    pub pause_max: Duration,
    /// Time that a client waits for an answer.
    pub deadline: Duration,
}

/// The load. Clones share its rounds and its stop switch.
#[derive(Clone)]
pub struct ObjectWorkload(Arc<WorkloadInner>);

struct WorkloadInner {
    cluster: ClusterHandle,
    config: ObjectsConfig,
    root: String,
    /// See [`PlanParams::has_kms`].
    has_kms: Option<bool>,
    objects: Mutex<Vec<Arc<Object>>>,
    /// Kinds and variants of the single objects that have their round.
    taken: Mutex<BTreeSet<(&'static str, usize)>>,
    /// Connections that no call uses now. Each new one costs a handshake.
    idle: Mutex<Vec<HttpClient>>,
    batch_key_rotations: BatchKeyRotations,
    clock: Clock,
    /// Counts the starts and ends of calls, and gives the serial numbers.
    counter: AtomicU64,
    stop: AtomicBool,
    /// See [`PlanParams::is_rewound`].
    is_rewound: AtomicBool,
}

/// The object of a round.
struct Object {
    kind: &'static ObjectKind,
    plan_params: PlanParams,
    client: usize,
    draw: SeededRng,
    round: Mutex<ObjectRound>,
    captured_values: Mutex<CapturedValues>,
    /// Time at which the last call began that started the TTL.
    renewed: Mutex<Option<Instant>>,
    /// The last act that had no effect and no answer, or the request at which the set-up stopped.
    unanswered: Mutex<Option<Request>>,
}

const BURSTS: Range<u64> = 3..7;
/// A round ends after this number of calls without an answer. Each of them doubles the work of the checker.
const UNKNOWN_MAX: usize = 4;
/// Longest delays of the calls of a burst, in microseconds. The long ones let a call begin during the others' commits.
const SPREADS: [u64; 4] = [0, 2_000, 10_000, 40_000];

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl ObjectWorkload {
    /// Creates the load. `root` is the root token. `has_kms` says whether a KMS unseals the cluster, if that cannot
    /// change.
    pub fn new(hands: ClusterHandle, shape: ObjectsConfig, root: &str, has_kms: Option<bool>) -> ObjectWorkload {
        let (objects, taken, idle, counter, stop, is_rewound) = Default::default();
        ObjectWorkload(Arc::new(WorkloadInner {
            clock: hands.new_client().clock(),
            cluster: hands,
            config: shape,
            root: root.into(),
            has_kms,
            objects,
            taken,
            idle,
            batch_key_rotations: BatchKeyRotations::default(),
            counter,
            stop,
            is_rewound,
        }))
    }

    /// Returns the clients' calls and their results.
    pub fn rounds(&self) -> Vec<ObjectRound> {
        lock(&self.0.objects).iter().map(|object| lock(&object.round).clone()).collect()
    }

    pub fn start(&self) -> Vec<JoinHandle<()>> {
        (0..self.0.config.clients).map(|client| tokio::spawn(Arc::clone(&self.0).run_client(client))).collect()
    }

    /// Ends each client after its present burst.
    pub fn stop(&self) {
        self.0.stop.store(true, Ordering::Relaxed);
    }
}

impl WorkloadInner {
    async fn run_client(self: Arc<WorkloadInner>, client: usize) {
        let draw = SeededRng::new(self.cluster.seed(), &format!("object client {client}"));
        while self.pause_unless_stopped(&draw).await {
            if throttle::should_skip_call(&self.cluster, self.config.pause_max, &draw) {
                continue;
            }
            if let Some(object) = self.new_object(client, &draw) {
                self.run_round(&object).await;
            }
        }
    }

    /// Waits for a random time. Returns whether the load continues.
    async fn pause_unless_stopped(&self, draw: &SeededRng) -> bool {
        sleep(draw.duration(&(Duration::from_millis(1)..self.config.pause_max))).await;
        !self.stop.load(Ordering::Relaxed)
    }

    fn new_object(&self, client: usize, draw: &SeededRng) -> Option<Arc<Object>> {
        let weighted = self.config.kinds.iter().flat_map(|kind| (0..kind.weight).map(move |_| *kind));
        let kind = weighted.clone().nth(draw.index(weighted.count()))?;
        let drawn = draw.index(kind.variants);
        // An optional kind takes its variants in turn, so that a short run has each auth method.
        let last = lock(&self.objects)
            .iter()
            .rfind(|object| object.kind.name == kind.name)
            .map(|object| object.plan_params.variant);
        let variant = last.filter(|_| !kind.is_default).map_or(drawn, |last| (last + 1) % kind.variants);
        if kind.is_single && !lock(&self.taken).insert((kind.name, variant)) {
            return None;
        }
        let mut objects = lock(&self.objects);
        let number = objects.len();
        let is_in_child = self.config.namespaces && kind.runs_in_children(variant) && !draw.one_in(4);
        let name = match (is_in_child, self.config.namespaces) {
            (true, _) => marked_value(kind.name, &namespace_name(number)),
            (false, true) => format!("{}{number}", marked_value(kind.name, "")),
            (false, false) => format!("{}{number}", kind.name),
        };
        let ttl = match kind.expires_unused {
            true => Duration::from_secs(1),
            false if draw.chance_percent(35) => Duration::from_secs(1 + draw.number_below(2)),
            false => LONG,
        };
        objects.push(Arc::new(Object {
            kind,
            client,
            draw: SeededRng::new(self.cluster.seed(), &name),
            round: Mutex::new(ObjectRound { name: name.clone(), ..ObjectRound::default() }),
            plan_params: PlanParams {
                name,
                number,
                is_in_child,
                variant,
                ttl,
                serial: 0,
                part: 0,
                has_kms: self.has_kms,
                batch_key_rotations: self.batch_key_rotations.clone(),
                is_rewound: false,
                now: 0,
            },
            captured_values: Mutex::default(),
            renewed: Mutex::default(),
            unanswered: Mutex::default(),
        }));
        objects.last().cloned()
    }

    /// Returns the requests for a part of an object, with a new serial number.
    fn build_plan(&self, object: &Object, part: usize) -> RequestPlan {
        // The random bit keeps the value of a serial number apart from the number of calls.
        let serial = 1_000_000 + 2 * self.next_serial() + object.draw.number_below(2);
        let (is_rewound, now) = (self.is_rewound.load(Ordering::Relaxed), self.clock.now().seconds());
        let params = PlanParams { serial, part, is_rewound, now, ..object.plan_params.clone() };
        let plan = (object.kind.plan)(&params);
        if params.is_in_child { namespaces::move_into_child(plan, &params) } else { plan }
    }

    fn next_serial(&self) -> u64 {
        self.counter.fetch_add(1, Ordering::Relaxed)
    }

    /// Creates an object. Returns whether all requests succeeded.
    async fn set_up(&self, object: &Object, plan: &RequestPlan) -> bool {
        for request in &plan.set_up {
            if let Some(delay) = request.delay {
                sleep(delay).await;
            }
            let mut reply = self.send(object, request).await;
            while reply.is_none() && self.pause_unless_stopped(&object.draw).await {
                reply = self.send(object, request).await;
            }
            if !matches!(reply, Some(Reply::Done { .. })) {
                *lock(&object.unanswered) = reply.is_none().then(|| request.clone());
                return false;
            }
        }
        lock(&object.round).ready_ns = Some(self.now_ns());
        true
    }

    async fn run_round(&self, object: &Object) {
        let (draw, plan) = (&object.draw, self.build_plan(object, object.draw_part()));
        if !self.set_up(object, &plan).await {
            return;
        }
        if plan.must_age {
            sleep(SKEW).await;
        }
        let mut last_moment =
            (object.plan_params.ttl != LONG).then(|| if object.kind.expires_unused { 0 } else { draw.number_below(2) });
        for burst in 0..BURSTS.start + draw.number_below(BURSTS.end - BURSTS.start) {
            let unknown = lock(&object.round).calls.iter().filter(|call| !call.reply.is_known()).count();
            if unknown >= UNKNOWN_MAX || !self.pause_unless_stopped(draw).await {
                return;
            }
            let renewed = lock(&object.renewed).filter(|_| last_moment.take_if(|at| *at == burst).is_some());
            if let Some(renewed) = renewed {
                // The TTL began when the server got the call, which is a few milliseconds after `renewed`.
                let earliest = Duration::from_millis(if object.kind.expires_unused { 70 } else { 30 });
                let early = draw.duration(&(Duration::ZERO..earliest));
                sleep_until(renewed + object.plan_params.ttl + Duration::from_millis(10) - early).await;
            }
            // If all acts were refused, the object is probably gone.
            if !self.send_burst(object, renewed.is_some()).await && draw.chance_percent(75) {
                return;
            }
        }
    }

    /// Sends a few acts and probes at about the same time, and one more probe right after each act that succeeds: an
    /// answer must not come before its effect. Returns whether any act was not refused.
    async fn send_burst(&self, object: &Object, is_last_moment: bool) -> bool {
        let (draw, part) = (&object.draw, object.draw_part());
        let RequestPlan { actions: acts, probes, .. } = self.build_plan(object, part);
        let renewals: Vec<usize> = (0..acts.len()).filter(|at| acts[*at].starts_ttl).collect();
        let first = match is_last_moment && !renewals.is_empty() && draw.chance_percent(75) {
            true => renewals[draw.index(renewals.len())],
            false => draw.index(acts.len()),
        };
        let mut requests = vec![acts[first].clone()];
        for _ in 0..1 + draw.number_below(2) {
            let is_twin = draw.one_in(3);
            let mut acts =
                self.build_plan(object, if is_twin || draw.one_in(2) { part } else { object.draw_part() }).actions;
            requests.push(acts.swap_remove(if is_twin { first } else { draw.index(acts.len()) }));
        }
        let act_count = requests.len();
        requests.extend((0..draw.number_below(3)).map(|_| probes[draw.index(probes.len())].clone()));
        let spread = Duration::ZERO..Duration::from_micros(SPREADS[draw.index(SPREADS.len())]);
        let mut sends = Vec::new();
        for (at, request) in requests.iter().enumerate() {
            let delay = draw.duration(&spread);
            let probe = (at < act_count).then(|| &probes[draw.index(probes.len())]);
            sends.push(async move {
                sleep(delay).await;
                let reply = self.send(object, request).await;
                if let Some(probe) = probe.filter(|_| matches!(reply, Some(Reply::Done { .. }))) {
                    self.send(object, probe).await;
                }
                reply
            });
        }
        let replies = join_all(sends).await;
        for (act, reply) in requests[..act_count].iter().zip(&replies) {
            // An act with several commits may take longer than the finale waits for an answer.
            if reply.is_none()
                && act.completion.is_none()
                && act.fill_placeholders(&lock(&object.captured_values)).is_some()
            {
                *lock(&object.unanswered) = Some(act.clone());
            }
        }
        if !replies[..act_count].iter().all(|reply| matches!(reply, Some(Reply::Done { .. }))) {
            self.send(object, &probes[draw.index(probes.len())]).await;
        }
        replies[..act_count].iter().any(|reply| !matches!(reply, Some(Reply::Refused { .. })))
    }

    /// Sends a request to a running node, and adds the call to the round. Returns `None` if it had no effect.
    async fn send(&self, object: &Object, request: &Request) -> Option<Reply> {
        let mut nodes: Vec<usize> = self.cluster.sites().nodes(self.cluster.primary()).collect();
        nodes.retain(|node| self.cluster.status(*node) == ProcessStatus::Running && !self.cluster.is_avoided(*node));
        let node = *nodes.get(object.draw.number_below(nodes.len() as u64) as usize)?;
        let began = Instant::now();
        let calls = self.call(object, request, node, self.config.deadline).await?;
        let reply = calls[0].reply.clone();
        if request.starts_ttl && matches!(reply, Reply::Done { .. }) {
            *lock(&object.renewed) = Some(began);
        }
        lock(&object.round).calls.extend(calls);
        Some(reply)
    }

    /// Makes a call. Returns it with its completion, if it has one, or `None` if it can have had no effect.
    async fn call(&self, object: &Object, request: &Request, node: usize, within: Duration) -> Option<Vec<ObjectCall>> {
        // The call takes this number as its start, before it first waits.
        let rotation = (request.path == ROTATION_PATH).then(|| self.counter.load(Ordering::Relaxed));
        if let Some(start) = rotation {
            self.batch_key_rotations.begin(start);
        }
        let calls = self.call_node(object, request, node, within).await;
        if let Some(start) = rotation {
            self.batch_key_rotations.finish(start, calls.as_ref().map(|calls| calls[0].order.1));
        }
        calls
    }

    async fn call_node(
        &self,
        object: &Object,
        request: &Request,
        node: usize,
        within: Duration,
    ) -> Option<Vec<ObjectCall>> {
        let mut filled = request.fill_placeholders(&lock(&object.captured_values))?;
        let http = lock(&self.idle).pop().unwrap_or_else(|| self.cluster.new_client());
        // An ACME client signs the path.
        let (sender, place) = match request.namespace.as_str() {
            "" => (http.clone(), String::new()),
            namespace if matches!(request.protocol, Protocol::Acme(_)) || object.draw.one_in(2) => {
                (http.with_namespace(namespace), format!("[{namespace}] "))
            }
            namespace => {
                filled.path = format!("{namespace}/{}", filled.path);
                (http.clone(), format!("{namespace}/"))
            }
        };
        let (namespace, token_namespace) = (request.namespace.clone(), request.token_namespace.clone());
        let mut scope = CallScope { namespace, token_namespace, shown_labels: BTreeSet::new() };
        let (id, start_ns) = (self.next_serial(), self.now_ns());
        let sent = self.exchange(&sender, self.cluster.address(node), &filled);
        let result = timeout(within, sent).await;
        lock(&self.idle).push(http);
        let (mut status, unknown) = (0, |why: String| Reply::Unknown { why });
        let mut refusal = String::new();
        let reply = match result {
            Ok(Ok(answer)) => {
                if answer.is_secondary_refusal() {
                    return None;
                }
                status = answer.status;
                if let Some(error) = answer.body["errors"][0].as_str().filter(|_| status < 500) {
                    refusal = format!(" ({})", error.escape_debug());
                }
                if self.config.namespaces || !request.namespace.is_empty() {
                    scope.shown_labels = find_labels(&answer.body.to_string());
                }
                request.parse_reply(&answer, &mut lock(&object.captured_values), self.cluster.accounts(), start_ns)
            }
            Ok(Err(HttpError::Connect(_))) => return None,
            Ok(Err(error)) => unknown(error.to_string()),
            Err(_) => unknown(TIMED_OUT.into()),
        };
        let by = request.token.as_ref().map_or(String::new(), |token| format!(" by {token:?}"));
        let text = format!("n{} {} {place}{}{by} {}", node + 1, request.method, request.path, request.body);
        let (took, client) = (self.now_ns() - start_ns, object.client);
        let name = &object.plan_params.name;
        self.cluster.trace().event(
            "load",
            "object",
            format_args!("{id} c{client}->{text} of {name} {reply:?} after {took}"),
        );
        // This status invites a retry, so the request must have had no effect, unless it has several commits.
        if status == 503 && !reply.is_known() && request.completion.is_none() && !request.acts_despite_503 {
            return None;
        }
        let (end, end_ns) = if reply.is_known() { (self.next_serial(), self.now_ns()) } else { (u64::MAX, u64::MAX) };
        let text = text + refusal.as_str();
        let (model, order, is_final, is_after_jobs) = (request.model.clone(), (id, end), false, false);
        let call = ObjectCall { id, node, text, model, start_ns, end_ns, order, is_final, is_after_jobs, reply, scope };
        let completion = request.completion.clone().filter(|_| status == 204).map(|model| {
            let order = (self.next_serial(), self.next_serial());
            ObjectCall { model, order, text: "has completed".into(), start_ns: end_ns, ..call.clone() }
        });
        Some([call].into_iter().chain(completion).collect())
    }

    /// Sends a request without placeholders by its protocol.
    async fn exchange(&self, http: &HttpClient, to: IpAddr, request: &Request) -> Result<HttpResponse, HttpError> {
        let (path, token) = (format!("/v1/{}", request.path), request.token.as_ref().unwrap_or(&self.root));
        let http = match request.protocol {
            Protocol::Acme(signer) => return signer.send(http, to, &path, &request.body).await,
            Protocol::Ocsp => return ocsp_client::send(http, to, &path, &request.body).await,
            Protocol::ClientCertificate(certificate) => http.with_certificate(certificate),
            Protocol::Plain | Protocol::Browser => http.clone(),
        };
        let wrap = request.wrap.map(|ttl| ttl.as_secs().to_string());
        let (status, body) =
            http.call_raw(to, request.method.clone(), &path, token, request.body.clone().into(), wrap).await?;
        let mut body: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
        if let (Protocol::Browser, Some(url)) = (request.protocol, body["data"]["auth_url"].as_str()) {
            body = url.split(['?', '&']).filter_map(|pair| pair.split_once('=')).collect();
        }
        Ok(HttpResponse { status, body })
    }

    fn now_ns(&self) -> u64 {
        self.cluster.trace().now().as_nanos() as u64
    }
}

impl Object {
    fn draw_part(&self) -> usize {
        self.draw.index(PARTS)
    }
}

/// Number of values of [`PlanParams::part`]. The kinds divide it by 2, 3 and 4.
const PARTS: usize = 48;

/// Returns the method, path and body of each request that these kinds may send.
#[cfg(test)]
pub(crate) fn planned_requests(names: &[&str]) -> BTreeSet<(String, String, String)> {
    let mut all = BTreeSet::new();
    for kind in kinds::KINDS.iter().filter(|kind| names.contains(&kind.name)) {
        for (variant, part) in (0..kind.variants).flat_map(|variant| (0..PARTS).map(move |part| (variant, part))) {
            let plan = (kind.plan)(&PlanParams {
                name: "name".into(),
                number: 0,
                is_in_child: false,
                variant,
                ttl: LONG,
                serial: 2,
                part,
                has_kms: None,
                batch_key_rotations: BatchKeyRotations::default(),
                is_rewound: false,
                now: 0,
            });
            let requests = [plan.set_up, plan.actions, plan.probes, plan.clean_up].concat();
            all.extend(requests.into_iter().map(|request| (request.method.to_string(), request.path, request.body)));
        }
    }
    all
}
