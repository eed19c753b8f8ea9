//! Requests to the mounts of external plugins.
//!
//! A plugin commits its own writes, and may change other services. So it gets a request once: after the call, no error may
//! lead to another attempt or to another node. Only the commit of its lease, its token or the wrapped response is repeated.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use crate::Core;
use crate::request::authorize::{AuthorizedRequest, Caller};
use crate::request::issued_token;
use holdfast_backend::logical::{Error, Operation, Request, Response, Result};
use holdfast_backend::plugin::PluginHost;
use holdfast_backend::policy::aliases::find_denial;
use holdfast_backend::{BoxResult, ExternalIntent, Login, NewLease, RenewalLimits};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::failpoint::{mark, plant};
use holdfast_node::audit::entry::IssuedToken;
use holdfast_node::identity::resolve::Identity;
use holdfast_node::mounts::intents::{IntentGuard, StoredIntent, encode};
use holdfast_node::mounts::table::Mount;
use holdfast_raft::barrier::BarrierTxn;

/// What the core needs from the feature that runs plugins.
pub trait PluginRunner: PluginHost {
    /// Sets [`Mount::plugin`] for a new mount, or for another version, after a trial start of the plugin.
    fn attach<'a>(&'a self, txn: &'a mut BarrierTxn, mount: &'a mut Mount, version: String) -> BoxResult<'a>;

    /// Waits until the mount's plugin runs. After an error the request may run again, also on another node.
    fn instance<'a>(&'a self, mount: &'a Mount) -> BoxResult<'a, Arc<dyn PluginInstance>>;
}

/// A running plugin. No error of a call is [`Error::Standby`] or [`Error::Conflict`].
pub trait PluginInstance: Send + Sync {
    /// Returns whether the object of a write exists; true if the plugin does not distinguish.
    fn exists<'a>(&'a self, call: PluginCall<'a>) -> BoxResult<'a, bool>;

    fn handle<'a>(&'a self, call: PluginCall<'a>) -> BoxResult<'a, PluginAnswer>;

    fn renew<'a>(&'a self, secret: &'a Value, issued: UnixTime, increment: Duration) -> BoxResult<'a, PluginRenewal>;

    fn revoke<'a>(&'a self, secret: &'a Value, issued: UnixTime) -> BoxResult<'a>;
}

#[derive(Clone, Copy)]
pub struct PluginCall<'a> {
    pub request: &'a Request,
    pub mount: &'a Mount,
    /// Relative to the mount.
    pub path: &'a str,
    pub operation: Operation,
    pub caller: Option<&'a Caller>,
}

#[derive(Default)]
pub struct PluginAnswer {
    pub response: Response,
    pub lease: Option<NewLease>,
    pub login: Option<Box<Login>>,
    /// Set if the plugin wants its response wrapped.
    pub wrap_ttl: Option<Duration>,
}

pub struct PluginRenewal {
    pub limits: RenewalLimits,
    /// Replaces the secret of the lease.
    pub secret: Value,
    pub response: Response,
}

/// After a migration, only the first start of a plugin tells which of its paths need no token.
pub(crate) fn awaits_first_start(mount: &Mount) -> bool {
    mount.plugin.as_ref().is_some_and(|plugin| plugin.running.sha256.is_empty())
}

impl Core {
    pub(crate) fn plugins(&self) -> Result<&dyn PluginRunner> {
        self.plugins.as_deref().ok_or(Error::Unsupported)
    }

    pub(crate) async fn plugin_instance(&self, mount: &Mount) -> Result<Arc<dyn PluginInstance>> {
        if self.runtime.is_rehearsal() {
            return Err(Error::invalid("a rehearsal runs no plugins"));
        }
        self.plugins()?.instance(mount).await
    }

    /// Returns an entity with its groups, for a plugin that asks.
    pub async fn entity_identity(&self, txn: &mut BarrierTxn, id: &str) -> Result<Identity> {
        let unsealed = self.node.require_unsealed().await?;
        Ok(self.access.entities.load_identity(&unsealed, txn, id).await?.unwrap_or_default())
    }

    /// Sends a request that `txn` has authorized. Also returns a new token for the audit log.
    pub(crate) async fn call_plugin(
        &self,
        mut txn: BarrierTxn,
        request: &Request,
        authorized: &AuthorizedRequest,
    ) -> Result<(Response, Option<Box<IssuedToken>>)> {
        let AuthorizedRequest { mount, rest: path, operation, caller, .. } = authorized;
        let instance = self.plugin_instance(mount).await?;
        // If the mount is disabled after the following check, it keeps its data and its process until this request has ended.
        let _under_way = IntentGuard::new(&self.mounts.intents, self.mounts.new_intent_key(&mount.uuid));
        if txn.raw_txn().is_outdated().await? {
            return Err(Error::Conflict);
        }
        let mut call = PluginCall { request, mount, path, operation: *operation, caller: caller.as_ref() };
        // Without a token, no policy has needed the answer.
        if caller.is_none() && *operation == Operation::Update && !instance.exists(call).await? {
            call.operation = Operation::Create;
        }
        let mut answer = instance.handle(call).await?;
        if answer.response.is_plain() && caller.is_some() {
            answer.response.mount_type.clone_from(&mount.kind);
        }
        let wrap_ttl = answer.wrap_ttl.into_iter().chain(request.requested_wrap_ttl()).min();
        if answer.lease.is_none() && answer.login.is_none() && wrap_ttl.is_none() {
            return Ok((answer.response, None));
        }
        let mut request = Cow::Borrowed(request);
        if wrap_ttl != request.wrap_ttl {
            request.to_mut().wrap_ttl = wrap_ttl;
        }
        let epoch = txn.raw_txn().epoch();
        let error = match self.commit_plugin_answer(epoch, &request, authorized, &answer).await {
            Ok(done) => return Ok(done),
            Err(error) => error,
        };
        // The client never gets the secret, so it may end even if its lease was committed after all. A move of the mount has
        // replaced the instance.
        if let Some(lease) = &answer.lease
            && let instance = self.plugin_instance(mount).await.unwrap_or(instance)
            && let Err(failure) = instance.revoke(&lease.secret, self.lease_time()).await
            && self.revoke_later(epoch, mount, &lease.secret).await.is_err()
        {
            mark("plugin-secret-without-lease");
            tracing::error!(
                path = request.path,
                request_id = request.id,
                %error,
                %failure,
                "a secret of a plugin may have no lease and could not be revoked: remove it in its service"
            );
        }
        plant!("plugin-request-repeated", return Err(error));
        Err(match error {
            Error::Standby | Error::Conflict | Error::Sealed | Error::Unavailable(_) => {
                Error::Unknown(format!("the plugin has run, but its response could not be stored: {error}"))
            }
            error => error,
        })
    }

    /// Leaves a secret without a lease to the rollback job.
    async fn revoke_later(&self, epoch: u64, mount: &Mount, secret: &Value) -> Result<()> {
        let intent = encode(&ExternalIntent(secret.clone()))?;
        let mut txn = self.state.begin_in(&self.node.require_unsealed().await?, NamespaceId::ROOT);
        txn.raw_txn().bind_to_epoch(epoch);
        txn.raw_txn().allow_disk_reserve();
        txn.put_record(
            self.mounts.new_intent_key(&mount.uuid),
            &StoredIntent { intent, late_until: UnixTime(0), given_up: true },
        );
        self.state.commit(txn).await
    }

    async fn commit_plugin_answer(
        &self,
        epoch: u64,
        request: &Request,
        authorized: &AuthorizedRequest,
        answer: &PluginAnswer,
    ) -> Result<(Response, Option<Box<IssuedToken>>)> {
        if answer.lease.is_some() {
            self.check_new_lease(&self.node.require_unsealed().await?, request, authorized).await?;
        }
        for _ in 0..self.runtime.limits.conflict_retries {
            let unsealed = self.node.require_unsealed().await?;
            let mut txn = self.state.begin_in(&unsealed, authorized.namespace.id());
            txn.raw_txn().bind_to_epoch(epoch);
            let now = self.reauthorize(&unsealed, &mut txn, request, authorized).await;
            if now.is_err() && txn.raw_txn().is_outdated().await? {
                continue;
            }
            let (now, mut response) = (now?, copy_response(&answer.response));
            if let Some(lease) = answer.lease.clone() {
                response = self.create_lease(&unsealed, &mut txn, &now, request, response, lease).await?;
            }
            if let Some(login) = answer.login.clone() {
                let issued = Box::pin(self.log_in(&unsealed, &mut txn, &now.mount, request, *login)).await?;
                response = Response { data: response.data.filter(|_| issued.data.is_none()), ..issued };
            }
            let issued = issued_token::take(&mut response, self.auditing.broker.is_on());
            let response = self.wrap_if_requested(&unsealed, &mut txn, request, now.caller.as_ref(), response).await?;
            match self.state.commit(txn).await {
                Err(Error::Conflict) => {}
                committed => return committed.map(|()| (response, issued)),
            }
        }
        Err(Error::Conflict)
    }
}

/// Copies the fields that a plugin can set.
fn copy_response(response: &Response) -> Response {
    Response {
        data: response.data.clone(),
        mount_type: response.mount_type.clone(),
        warnings: response.warnings.clone(),
        raw: response.raw.clone(),
        headers: response.headers.clone(),
        ..Response::default()
    }
}

/// Most plugins ignore the case of names, and a final slash. So a `deny` holds for these spellings too.
pub(crate) fn check_spellings(authorized: &AuthorizedRequest, path: &str) -> Result<()> {
    let segments: Vec<usize> = (authorized.mount.path.matches('/').count()..=path.matches('/').count()).collect();
    match find_denial(&authorized.acl, authorized.operation, path, &segments, path) {
        Some(_) => Err(Error::denied()),
        None => Ok(()),
    }
}
