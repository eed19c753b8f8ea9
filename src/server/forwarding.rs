//! Passes requests from the listeners to the core, and from a standby to the active node.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;

use holdfast_backend::logical::{Error, Operation, Request, Response, Result};
use holdfast_base::limits;
use holdfast_base::telemetry::{Metric, Metrics};
use holdfast_core::Core;
use holdfast_core::journal::counters::AnswerCounters;
use holdfast_core::request::cors::Cors;
use holdfast_core::request::pipeline::{self, ElectionWait};
use holdfast_http::forward::ForwardServer;
use holdfast_http::{ForwardedReply, ForwardedRequest, Handler, HealthStatus};
use holdfast_raft::Raft;
use holdfast_raft::transport::{CallError, MessageKind};
use holdfast_raft::types::Incarnation;

/// Counts forwarded requests that this node serves.
#[derive(Clone, Default)]
pub(super) struct ForwardCounter(Arc<tokio::sync::watch::Sender<usize>>);

/// A forwarded request; ends on drop.
struct ForwardGuard(ForwardCounter);

impl ForwardCounter {
    fn begin(&self) -> ForwardGuard {
        self.0.send_modify(|under_way| *under_way += 1);
        ForwardGuard(self.clone())
    }

    /// Waits until all forwarded requests are answered, at most for `within`.
    pub(super) async fn drain(&self, within: Duration) {
        let mut under_way = self.0.subscribe();
        if tokio::time::timeout(within, under_way.wait_for(|under_way| *under_way == 0)).await.is_err() {
            tracing::warn!("stopping, but some requests of other members are unanswered");
        }
    }
}

impl Drop for ForwardGuard {
    fn drop(&mut self) {
        self.0.0.send_modify(|under_way| *under_way -= 1);
    }
}

/// Gives the listeners access to the core.
pub(super) struct CoreHandler {
    pub core: Core,
    pub raft: Raft,
    pub is_draining: Arc<AtomicBool>,
}

impl Handler for CoreHandler {
    fn handle(&self, request: Request) -> BoxFuture<'static, Result<Response>> {
        let core = self.core.clone();
        Box::pin(async move { pipeline::process_http_request(&core, &request).await })
    }

    fn admit<'a>(
        &'a self,
        request: &'a Request,
        may_be_large: bool,
    ) -> BoxFuture<'a, Result<Option<pipeline::BodyLimit>>> {
        pipeline::admit_body(&self.core, request, may_be_large)
    }

    fn tenant_of<'a>(
        &'a self,
        request: &'a Request,
    ) -> BoxFuture<'a, Option<holdfast_base::runtime::shares::TenantId>> {
        pipeline::tenant_of_body(&self.core, request)
    }

    fn refuse<'a>(&'a self, request: &'a Request, error: Error) -> BoxFuture<'a, Error> {
        Box::pin(pipeline::refuse_body(&self.core, request, error))
    }

    fn takes_upload(&self, path: &str, operation: Operation) -> bool {
        self.core.rows.operation_spec(path, operation).is_some_and(|verb| verb.has_streamed_body)
    }

    fn health(&self) -> HealthStatus {
        self.core.node.health()
    }

    fn is_draining(&self) -> bool {
        self.is_draining.load(Ordering::Relaxed)
    }

    fn answer_counters(&self) -> Option<&AnswerCounters> {
        Some(&self.core.journal.answers)
    }

    fn cors(&self) -> BoxFuture<'_, Option<Arc<Cors>>> {
        Box::pin(async move {
            let unsealed = self.core.node.require_unsealed().await.ok()?;
            self.core.access.cors(&unsealed).await
        })
    }

    fn forward(&self, request: ForwardedRequest) -> BoxFuture<'static, Result<ForwardedReply>> {
        let (core, raft) = (self.core.clone(), self.raft.clone());
        Box::pin(async move {
            let began = core.runtime.clock.boot();
            let answer = forward(&core, &raft, request).await;
            core.metrics.observe(Metric::ForwardTime, core.runtime.clock.boot().saturating_sub(began));
            if matches!(answer, Err(Error::Unavailable(_) | Error::Unknown(_))) {
                core.metrics.add(Metric::ForwardErrors, 1);
            }
            answer
        })
    }

    fn wait_for_active_node(&self) -> BoxFuture<'_, ()> {
        let is_known = move || {
            let leader = self.raft.leader().and_then(|leader| self.raft.transport().peer(leader));
            self.core.node.is_active()
                || leader.is_some_and(|peer| peer.connected) && self.active_api_address().is_some()
        };
        Box::pin(async move {
            let wait = ElectionWait::begin(&self.core);
            while !is_known() && wait.pause().await {}
        })
    }

    fn active_api_address(&self) -> Option<String> {
        Some(self.core.node.leader_addresses().0).filter(|address| !address.is_empty())
    }
}

/// Forwards a request to the active node, and waits until there is one. The request is sent again only if it certainly
/// had no effect.
async fn forward(core: &Core, raft: &Raft, request: ForwardedRequest) -> Result<ForwardedReply> {
    // A faulted node reports that it is sealed. It forwards only until its last proof expires, while load balancers notice.
    if let Some(health) = raft.fault().map(|_| core.node.health()).filter(|health| health.ha_unhealthy) {
        return Err(Error::Unavailable(health.reason));
    }
    let is_plain_read = request.is_plain_read();
    let offload = &core.runtime.offload;
    let bytes = bytes::Bytes::from(offload.compute(request.size(), move || request.encode()).await);
    if bytes.len() > raft.transport().config().max_message {
        return Err(Error::TooLarge);
    }
    let decode = |bytes: bytes::Bytes| offload.compute(bytes.len(), move || ForwardedRequest::decode(&bytes));
    let mut wait = ElectionWait::begin(core);
    loop {
        let asked = tokio::time::Instant::now();
        let own = raft.identity().incarnation();
        if core.node.is_active() {
            let request = decode(bytes.clone()).await?;
            let id = request.id.clone();
            match pipeline::process_request(core, &request).await {
                Err(Error::Standby) => {}
                Ok(response) => return Ok(holdfast_http::response::buffered_reply(response, &id).await),
                Err(error) => return Err(error),
            }
        } else if let Some(leader) = raft.likely_leader().filter(|leader| *leader != own) {
            let call = raft.transport().call(leader, MessageKind::Forward, bytes.clone(), limits::FORWARD_DEADLINE);
            // The connection to a silent leader lasts longer than the election. A write keeps waiting for its outcome.
            let may_abandon = async {
                wait_until_replaced(raft, leader).await;
                let Ok(request) = decode(bytes.clone()).await else { return false };
                pipeline::may_resend(core, &request, is_plain_read).await
            };
            let result = tokio::select! {
                biased;
                result = call => result,
                true = may_abandon => {
                    wait.extend(asked.elapsed());
                    continue;
                }
            };
            match result {
                Ok(answer) => {
                    if let Some(answer) = holdfast_http::forward::decode_reply(&answer)? {
                        return Ok(answer);
                    }
                    // The request may have waited at the old leader until another node became the leader. The time to
                    // find the new leader starts now.
                    wait.extend(asked.elapsed());
                }
                Err(CallError::Unknown(reason)) => {
                    let request = decode(bytes.clone()).await?;
                    if !pipeline::may_resend(core, &request, is_plain_read).await {
                        return Err(Error::Unknown(reason));
                    }
                    wait.extend(asked.elapsed());
                }
                // The request was carried out, but its answer cannot be forwarded.
                Err(CallError::Remote(reason)) => {
                    return Err(Error::Unknown(format!("{reason}: ask the active node itself")));
                }
                // A connection to a silent host may fail only after the election.
                Err(CallError::NotSent(_)) if raft.leader() != Some(leader) => wait.extend(asked.elapsed()),
                Err(CallError::NotSent(_)) => {}
            }
        }
        if !wait.pause().await {
            return Err(Error::Unavailable(
                if core.node.is_self_removed() { core.node.removal_message() } else { "there is no active node" }
                    .into(),
            ));
        }
    }
}

/// Waits until `leader` is silent and another node leads. A leader that has handed over still answers its requests.
async fn wait_until_replaced(raft: &Raft, leader: Incarnation) {
    let timing = raft.timing();
    loop {
        tokio::time::sleep(timing.heartbeat).await;
        if raft.leader().is_some_and(|present| present != leader) {
            let silence = raft.transport().peer(leader).and_then(|peer| peer.last_heard);
            if silence.is_none_or(|silence| silence >= timing.election_max) {
                return;
            }
        }
    }
}

/// Serves the requests of other members.
pub(super) fn serve_cluster_port(
    core: &Core,
    raft: &Raft,
    handler: &Arc<dyn Handler>,
    metrics: &Metrics,
    forwards: &ForwardCounter,
) {
    let (server, forwards) = (ForwardServer::new(handler, metrics, &core.runtime.offload), forwards.clone());
    raft.transport().register(
        MessageKind::Forward,
        Arc::new(move |_, bytes| {
            let (server, under_way) = (Arc::clone(&server), forwards.begin());
            Box::pin(async move {
                let answer = server.serve(bytes).await;
                drop(under_way);
                Ok(answer.into())
            })
        }),
    );
    pipeline::serve_counted_reads(core);
    core.serve_audit_checks();
    core.node.serve_cluster_port();
    core.replication.serve_cluster_port();
}
