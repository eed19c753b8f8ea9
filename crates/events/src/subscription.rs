//! Sends one subscriber its events as lines of JSON. An empty line is a heartbeat. The last line has the reason for the end.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde_json::json;
use tokio::sync::{mpsc, watch};

use crate::event::{Event, Notice};
use crate::publisher;
use crate::queue::{Closure, HEARTBEAT, Progress, Queue};
use holdfast_backend::logical::{Error, Request, Result};
use holdfast_backend::policy::Acl;
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::runtime::meter;
use holdfast_base::runtime::shares::{Share, TenantId};
use holdfast_base::telemetry::Metric;
use holdfast_base::text::glob::matches_glob;
use holdfast_core::Core;
use holdfast_core::request::Caller;
use holdfast_node::audit::condition::Condition;
use holdfast_node::namespace::Namespace;

/// Number of subscriptions on a node, and of one tenant or token there.
const SUBSCRIPTIONS_MAX: usize = 4096;
const SHARE_MAX: usize = 1024;

/// A subscriber that reads nothing for this time is closed.
const PATIENCE: Duration = Duration::from_secs(30);

const PAGE: usize = 128;

/// The events that a subscriber has asked for.
pub(crate) struct Selection {
    pub namespace: Namespace,
    /// Patterns of further namespaces, below that one.
    pub descendants: Vec<String>,
    pub types: Vec<&'static str>,
    pub filter: Option<Condition>,
    /// The length of the patterns and the filter, as a measure of their cost.
    pub bytes: usize,
}

impl Selection {
    fn covers(&self, namespace: &Namespace) -> bool {
        namespace.path_from(self.namespace.id()).is_some_and(|below| {
            below.is_empty()
                || self.descendants.iter().any(|pattern| matches_glob(pattern, below.trim_end_matches('/')))
        })
    }

    async fn lower_rules(&self, core: &Core, caller: &Caller) -> Result<BTreeMap<String, Arc<Acl>>> {
        if self.descendants.is_empty() {
            return Ok(BTreeMap::new());
        }
        core.lower_rules(&core.node.require_unsealed().await?, caller).await
    }

    fn includes(&self, event: &Event) -> bool {
        self.types.contains(&event.event_type.as_str())
            && self.covers(&event.namespace)
            && self.filter.as_ref().is_none_or(|filter| filter.evaluate(&|selector| event.select(selector)))
    }
}

/// A place among the subscriptions of the node, of a tenant and of a token.
struct Place {
    queue: Arc<Queue>,
    _shares: [Option<Share>; 2],
}

impl Drop for Place {
    fn drop(&mut self) {
        self.queue.remove_subscriber();
    }
}

pub(crate) struct Subscription {
    core: Core,
    place: Place,
    progress: watch::Receiver<Progress>,
    /// The progress of the last heartbeat that was sent.
    seen: Progress,
    selection: Arc<Selection>,
    caller: Caller,
    request: Request,
    /// The caller's rules in the subscription's namespace. The subscription ends if they change.
    rules: Arc<Acl>,
    /// Likewise its rules from groups in the namespaces below, if the subscription covers such namespaces.
    lower_rules: BTreeMap<String, Arc<Acl>>,
    /// Log index of the last change of the replication mode.
    turn: u64,
    /// The read index of the handshake.
    start: u64,
    /// Whether the subscriber also gets the earlier events that the node still has.
    wants_earlier: bool,
    /// Number of the next notice.
    position: u64,
}

impl Subscription {
    pub async fn open(
        core: &Core,
        queue: &Arc<Queue>,
        (caller, rules): (Caller, Arc<Acl>),
        request: Request,
        selection: Selection,
    ) -> Result<Subscription> {
        let full = |whose: &str| Error::Unavailable(format!("{whose} has too many subscriptions to events"));
        let take_share = |tenant| queue.tenants.try_take(tenant, 1, SHARE_MAX).ok_or_else(|| full("the tenant"));
        let of_tenant = selection.namespace.tenant().map(|tenant| take_share(tenant.id)).transpose()?;
        // Two tokens whose hashes begin alike share one limit.
        let token = TenantId(u32::from_be_bytes(caller.hash.first_chunk().copied().unwrap_or_default()));
        let of_token = queue.tokens.try_take(token, 1, SHARE_MAX).ok_or_else(|| full("the token"))?;
        if queue.add_subscriber(SUBSCRIPTIONS_MAX).ok_or_else(|| full("this node"))? {
            tokio::spawn(publisher::run(core.downgrade(), Arc::clone(queue)));
        }
        let place = Place { queue: Arc::clone(queue), _shares: [of_tenant, Some(of_token)] };
        let (progress, turn) = (queue.progress.subscribe(), core.raft.state().site().standing.turn);
        let seen = *progress.borrow();
        // The Vault Secrets Operator reads before it subscribes, and not after a reconnection. Repeated events do it no harm.
        let wants_earlier = request.headers.get("user-agent").is_some_and(|agent| agent.starts_with("vso/"));
        let failed = |reason: Closure| Error::Unavailable(reason.describe().1.into());
        let start = meter::shared(core.raft.read_index()).await.map_err(|_| failed(Closure::Quorum))?;
        let position = queue.position(start, wants_earlier).ok_or_else(|| failed(Closure::Slow))?;
        let lower_rules = selection.lower_rules(core, &caller).await?;
        let (core, selection) = (core.clone(), Arc::new(selection));
        Ok(Subscription {
            core,
            place,
            progress,
            seen,
            selection,
            caller,
            request,
            rules,
            lower_rules,
            turn,
            start,
            wants_earlier,
            position,
        })
    }

    /// Returns the lines of the subscription. It ends when they are dropped.
    pub fn spawn(mut self) -> mpsc::Receiver<Bytes> {
        let (lines, receiver) = mpsc::channel(2);
        tokio::spawn(async move {
            let ended = tokio::select! {
                biased;
                () = lines.closed() => return,
                ended = self.send_lines(&lines) => ended,
            };
            let Err(reason) = ended;
            let (label, text) = reason.describe();
            self.core.metrics.add_with_labels(Metric::SubscriptionsClosed, &[label], 1);
            drop(self);
            if reason != Closure::Slow {
                let _ = send(&lines, format!("{}\n", json!({ "errors": [text] })).into()).await;
            }
        });
        receiver
    }

    async fn send_lines(&mut self, lines: &mpsc::Sender<Bytes>) -> Result<std::convert::Infallible, Closure> {
        send(lines, Bytes::from_static(b"\n")).await?;
        loop {
            // The notices of a heartbeat are published before it, and so are read below.
            let progress = *self.progress.borrow_and_update();
            loop {
                let page = self.place.queue.read(self.position, PAGE);
                self.check_open()?;
                let page = page.ok_or(Closure::Slow)?;
                let count = page.len();
                self.position += count as u64;
                self.send_page(page, lines).await?;
                if count < PAGE {
                    break;
                }
                tokio::task::yield_now().await;
            }
            if std::mem::replace(&mut self.seen.confirmed, progress.confirmed) != progress.confirmed {
                self.present_rules(Vec::new()).await?;
                if progress.confirmed.is_some_and(|time| time.elapsed() < HEARTBEAT) {
                    send(lines, Bytes::from_static(b"\n")).await?;
                }
            }
            self.progress.changed().await.map_err(|_| Closure::Data)?;
        }
    }

    fn check_open(&self) -> Result<(), Closure> {
        let (count, reason) = self.progress.borrow().closures;
        reason.filter(|_| count != self.seen.closures.0).map_or(Ok(()), Err)
    }

    async fn send_page(
        &mut self,
        mut page: Vec<(u64, Arc<Notice>)>,
        lines: &mpsc::Sender<Bytes>,
    ) -> Result<(), Closure> {
        page.retain(|(index, notice)| {
            *index > self.start || self.wants_earlier && matches!(**notice, Notice::Event(_))
        });
        let (selection, rules) = (Arc::clone(&self.selection), Arc::clone(&self.rules));
        let offload = self.core.runtime.offload.for_client(&self.request.client.address);
        // Most subscribers want few of the events, and need no look at their token for the others.
        let cost = page.len() * (selection.bytes + rules.pattern_count()) * 16;
        let is_wanted = move |notice: &Notice| match notice {
            Notice::Event(event) if event.namespace.id() == selection.namespace.id() => {
                selection.includes(event) && allows(&rules, event)
            }
            Notice::Event(event) => selection.includes(event),
            // A pattern may match a namespace far below the child.
            Notice::Gap { namespace, is_child: true, .. } => {
                !selection.descendants.is_empty() && namespace.is_within(selection.namespace.id())
            }
            Notice::Gap { namespace, .. } => selection.covers(namespace),
            Notice::Loss => true,
        };
        let wanted =
            move || Vec::from_iter(page.into_iter().map(|(_, notice)| notice).filter(|notice| is_wanted(notice)));
        let page = offload.compute(cost, wanted).await;
        if page.is_empty() {
            return Ok(());
        }
        let namespaces = page.iter().filter_map(|notice| match &**notice {
            Notice::Event(Event { namespace, .. }) | Notice::Gap { namespace, .. } => Some(namespace.clone()),
            Notice::Loss => None,
        });
        let rules = self.present_rules(namespaces.collect()).await?;
        let (mut text, mut count, mut end) = (Vec::new(), 0, Ok(()));
        for notice in &page {
            match &**notice {
                Notice::Event(event) if rules.get(event.namespace.path()).is_some_and(|rules| allows(rules, event)) => {
                    text.extend_from_slice(&event.line);
                    count += 1;
                }
                Notice::Gap { namespace, path, .. }
                    if rules.get(namespace.path()).is_some_and(|rules| rules.allows_any_below(path))
                        || self
                            .lower_rules
                            .keys()
                            .any(|below| below.starts_with(&[namespace.path(), path].concat())) =>
                {
                    end = Err(Closure::Mount);
                    break;
                }
                Notice::Loss => {
                    end = Err(Closure::Slow);
                    break;
                }
                _ => {}
            }
        }
        if count > 0 {
            self.core.metrics.add(Metric::EventsSent, count);
            send(lines, text.into()).await?;
        }
        end
    }

    /// Checks that the subscriber still has the same access. Returns its rules in those of `namespaces` that are not locked,
    /// by their paths.
    async fn present_rules(&mut self, namespaces: Vec<Namespace>) -> Result<BTreeMap<String, Arc<Acl>>, Closure> {
        let core = &self.core;
        plant!("events-not-rechecked", {
            return Ok(namespaces.iter().map(|it| (it.path().into(), Arc::clone(&self.rules))).collect());
        });
        let unsealed = core.node.require_unsealed().await.map_err(|_| Closure::Data)?;
        if core.raft.state().site().standing.turn != self.turn || !core.replication.is_serving() {
            return Err(Closure::Data);
        }
        let (caller, own) =
            core.present_caller(&unsealed, &self.caller, &self.request).await.map_err(|_| Closure::Access)?;
        let present = core.rules_of(&unsealed, &caller, &own).await.map_err(|_| Closure::Access)?;
        if !Arc::ptr_eq(&present, &self.rules) && present != self.rules {
            return Err(Closure::Access);
        }
        let lower = self.selection.lower_rules(core, &caller).await.map_err(|_| Closure::Access)?;
        if lower != self.lower_rules {
            return Err(Closure::Access);
        }
        self.rules = Arc::clone(&present);
        let mut rules = BTreeMap::from([(own.path().to_string(), present)]);
        for namespace in namespaces.iter().filter(|namespace| namespace.locked_by().is_none()) {
            if !rules.contains_key(namespace.path()) {
                let below = core.rules_of(&unsealed, &caller, namespace).await.map_err(|_| Closure::Access)?;
                rules.insert(namespace.path().into(), below);
            }
        }
        Ok(rules)
    }
}

/// A `deny` on a secret also hides its name in the events of other paths.
fn allows(rules: &Acl, event: &Event) -> bool {
    rules.allows_event(&event.path, &event.event_type) && !(rules.has_denials() && rules.denies(&event.data_path))
}

async fn send(lines: &mpsc::Sender<Bytes>, text: Bytes) -> Result<(), Closure> {
    tokio::time::timeout(PATIENCE, lines.send(text)).await.ok().and_then(Result::ok).ok_or(Closure::Slow)
}
