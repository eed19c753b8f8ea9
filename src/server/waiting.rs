//! The API of a node that starts with `peers.json`, while it waits for the other members. Scripts start the next node
//! only after the API of this one answers, but the core does not exist before the recovery has ended.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use serde_json::{Value, json};
use tokio::sync::watch;

use holdfast_backend::logical::{Error, Operation, Request, Response, Result};
use holdfast_base::records::plain::SealConfig;
use holdfast_base::runtime::shares::TenantId;
use holdfast_base::sync::Mutex;
use holdfast_config::SealKind;
use holdfast_core::journal::counters::AnswerCounters;
use holdfast_core::request::cors::Cors;
use holdfast_core::request::pipeline::BodyLimit;
use holdfast_http::{ForwardedReply, ForwardedRequest, Handler, HealthStatus};
use holdfast_node::unseal::{response_without_envelope, stored_seal_status};

/// Maximum time that an unseal share waits for the end of the recovery. Scripts unseal as soon as the API answers.
const SHARE_WAIT: Duration = Duration::from_secs(20);

/// Answers like a sealed node, and passes all requests on once it has the handler of the core.
#[derive(Default)]
pub(super) struct WaitingHandler {
    core: Arc<OnceLock<Arc<dyn Handler>>>,
    has_core: watch::Sender<bool>,
    seal_config: Mutex<Option<SealConfig>>,
    reason: Mutex<String>,
}

impl WaitingHandler {
    pub(super) fn set_seal_config(&self, config: Option<&SealConfig>) {
        *self.seal_config.lock() = config.cloned();
    }

    pub(super) fn set_reason(&self, reason: &str) {
        *self.reason.lock() = reason.to_string();
    }

    pub(super) fn pass_requests_to(&self, core: Arc<dyn Handler>) {
        let _ = self.core.set(core);
        self.has_core.send_replace(true);
    }

    fn seal_status(&self) -> Value {
        let config = self.seal_config.lock().clone();
        let kind = config.as_ref().map_or(SealKind::Shamir.name(), |config| config.kind.as_str());
        let mut status = stored_seal_status(config.as_ref(), kind, "raft");
        status["initialized"] = json!(true);
        status["warnings"] = json!([self.reason.lock().as_str()]);
        status
    }

    /// Returns the answer of this handler, or `None` if the request must wait for the core.
    fn answer(&self, request: &Request) -> Option<Result<Response>> {
        Some(match (request.path.trim_end_matches('/'), request.operation) {
            ("sys/unseal", _) => return None,
            ("sys/seal-status", Operation::Read) => Ok(response_without_envelope(self.seal_status())),
            ("sys/init", Operation::Read) => Ok(response_without_envelope(json!({ "initialized": true }))),
            ("sys/init", _) => Err(Error::invalid("Vault is already initialized")),
            _ => Err(Error::Sealed),
        })
    }

    fn wait_for_core(&self) -> BoxFuture<'static, Result<Arc<dyn Handler>>> {
        let (core, mut has_core) = (Arc::clone(&self.core), self.has_core.subscribe());
        let refusal = format!("this node takes no share yet: {}", self.reason.lock().as_str());
        Box::pin(async move {
            drop(tokio::time::timeout(SHARE_WAIT, has_core.wait_for(|has_core| *has_core)).await);
            core.get().cloned().ok_or(Error::Unavailable(refusal))
        })
    }
}

#[deny(clippy::missing_trait_methods, reason = "the core's handler must get each call")]
impl Handler for WaitingHandler {
    fn handle(&self, request: Request) -> BoxFuture<'static, Result<Response>> {
        if let Some(core) = self.core.get() {
            return core.handle(request);
        }
        if let Some(answer) = self.answer(&request) {
            return Box::pin(std::future::ready(answer));
        }
        let core = self.wait_for_core();
        Box::pin(async move { core.await?.handle(request).await })
    }

    fn admit<'a>(&'a self, request: &'a Request, may_be_large: bool) -> BoxFuture<'a, Result<Option<BodyLimit>>> {
        if let Some(core) = self.core.get() {
            return core.admit(request, may_be_large);
        }
        Box::pin(async move {
            match self.answer(request) {
                Some(Err(error)) => Err(error),
                // No body is read before the core has admitted it.
                _ => self.wait_for_core().await?.admit(request, may_be_large).await,
            }
        })
    }

    fn tenant_of<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Option<TenantId>> {
        match self.core.get() {
            Some(core) => core.tenant_of(request),
            None => Box::pin(std::future::ready(None)),
        }
    }

    fn refuse<'a>(&'a self, request: &'a Request, error: Error) -> BoxFuture<'a, Error> {
        match self.core.get() {
            Some(core) => core.refuse(request, error),
            None => Box::pin(std::future::ready(error)),
        }
    }

    fn takes_upload(&self, path: &str, operation: Operation) -> bool {
        self.core.get().is_some_and(|core| core.takes_upload(path, operation))
    }

    fn health(&self) -> HealthStatus {
        match self.core.get() {
            Some(core) => core.health(),
            None => HealthStatus {
                initialized: true,
                sealed: true,
                standby: true,
                version: holdfast_base::VERSION.into(),
                reason: self.reason.lock().clone(),
                ..HealthStatus::default()
            },
        }
    }

    fn is_draining(&self) -> bool {
        self.core.get().is_some_and(|core| core.is_draining())
    }

    fn answer_counters(&self) -> Option<&AnswerCounters> {
        self.core.get()?.answer_counters()
    }

    fn cors(&self) -> BoxFuture<'_, Option<Arc<Cors>>> {
        Box::pin(async move { self.core.get()?.cors().await })
    }

    fn forward(&self, request: ForwardedRequest) -> BoxFuture<'static, Result<ForwardedReply>> {
        match self.core.get() {
            Some(core) => core.forward(request),
            None => Box::pin(std::future::ready(Err(Error::Sealed))),
        }
    }

    fn wait_for_active_node(&self) -> BoxFuture<'_, ()> {
        match self.core.get() {
            Some(core) => core.wait_for_active_node(),
            None => Box::pin(std::future::ready(())),
        }
    }

    fn active_api_address(&self) -> Option<String> {
        self.core.get()?.active_api_address()
    }
}
