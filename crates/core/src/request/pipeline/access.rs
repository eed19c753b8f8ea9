//! Decides whether the caller of an attempt may make its request.

use crate::api::path_target::object_exists;
use crate::api::{BuiltinEndpoint, path_case};
use crate::request::authorize::{AccessRequest, AuthorizedRequest, Caller, RouteMatch};
use crate::request::pipeline::attempt::Attempt;
use crate::request::pipeline::recovery;
use crate::request::pipeline::tenants::memory_priority;
use crate::request::plugin::{awaits_first_start, check_spellings};
use holdfast_backend::logical::{Error, Operation, Result};
use holdfast_base::runtime::record_memory::raise_priority;

pub(super) struct Access {
    /// The valid token of the request, also if the request is refused.
    pub(super) caller: Option<Caller>,
    pub(super) authorized: Result<AuthorizedRequest>,
    /// False if the row needs no token, or if the namespace refuses all callers.
    pub(super) is_by_token: bool,
}

impl Attempt<'_> {
    /// # Errors
    /// If the check itself fails. A refusal is part of the result.
    pub(super) async fn check_access(&mut self, routed: Option<&RouteMatch>) -> Result<Access> {
        let Attempt { core, request, unsealed, .. } = *self;
        let (target, namespace, txn) = (&self.state.target, &self.state.namespace, &mut self.txn);
        if let Some(routed) = routed.filter(|routed| target.source.is_live() && awaits_first_start(&routed.mount)) {
            Box::pin(core.plugin_instance(&routed.mount)).await?;
            return Err(Error::Conflict);
        }
        if let Some(routed) = routed.filter(|_| target.is_login()) {
            let authorized = core.authorize_anonymous(txn, namespace, routed, request, &target.source);
            return Ok(Access { caller: None, authorized: Ok(authorized), is_by_token: false });
        }
        // A restore may have returned the use, so that the request would be free.
        if self.state.use_epoch.is_some_and(|epoch| epoch != txn.raw_txn().epoch()) {
            let text = "a restore replaced the data: the request had no effect, but may count as a use of its token";
            return Err(Error::Unavailable(text.into()));
        }
        raise_priority(memory_priority(target, None));
        let needs_operator = target.operation_spec.is_some_and(|verb| verb.needs_operation_token);
        let mut caller = match needs_operator && core.replication.is_secondary() {
            true => match Box::pin(core.authenticate_dr_operator(unsealed, txn, request)).await {
                Ok(operator) => Some(operator),
                Err(refusal) => return Ok(Access { caller: None, authorized: Err(refusal), is_by_token: true }),
            },
            false => {
                core.access
                    .authenticate(unsealed, txn, request, target.wrapping_use(), self.state.use_epoch.is_some())
                    .await?
            }
        };
        raise_priority(memory_priority(target, caller.as_ref()));
        if let Some(refusal) = self.state.namespace_refusal {
            let authorized = Err(refusal.error(namespace, request, caller.as_ref()));
            return Ok(Access { caller, authorized, is_by_token: false });
        }
        let authorized = match self.complete_caller(routed, caller.as_mut()).await {
            Ok(operation) => self.apply_policies(routed, caller.clone(), operation).await?,
            Err(refusal) => Err(refusal),
        };
        Ok(Access { caller, authorized, is_by_token: true })
    }

    /// Adds the caller's groups in lower namespaces. Returns the operation that its policies must allow: on some endpoints
    /// a write is a `create` if its object does not exist.
    async fn complete_caller(&mut self, routed: Option<&RouteMatch>, caller: Option<&mut Caller>) -> Result<Operation> {
        let Attempt { core, request, unsealed, .. } = *self;
        let (target, namespace, txn) = (&self.state.target, &self.state.namespace, &mut self.txn);
        let Some(caller) = caller else { return Ok(request.operation) };
        core.access.add_lower_groups(unsealed, txn, namespace, caller).await?;
        if !caller.lower_groups.is_empty() {
            Box::pin(core.check_lower_enforcements(unsealed, txn, &caller.lower_groups)).await?;
        }
        let creates = request.operation == Operation::Update && target.operation_spec.is_some_and(|verb| verb.creates);
        // The error of an engine's existence check must not reach a token from outside the namespace.
        let may_ask = creates && !target.source.is_recovery() && namespace.is_within(caller.namespace());
        let Some(routed) = routed.filter(|_| may_ask) else { return Ok(request.operation) };
        let exists =
            object_exists(core, txn, request, routed, target.endpoint, target.backend_endpoint, caller).await?;
        Ok(if exists { Operation::Update } else { Operation::Create })
    }

    async fn apply_policies(
        &mut self,
        routed: Option<&RouteMatch>,
        caller: Option<Caller>,
        operation: Operation,
    ) -> Result<Result<AuthorizedRequest>> {
        let Attempt { core, request, unsealed, .. } = *self;
        let (target, txn) = (&self.state.target, &mut self.txn);
        let contract = target.contract();
        let caseless = match routed.filter(|_| caller.is_some()) {
            Some(found) => path_case::caseless_segments(&core.mounts, txn, contract, &found.mount, &found.rest).await?,
            None => Vec::new(),
        };
        let asked = AccessRequest {
            request,
            source: &target.source,
            namespace: &self.state.namespace,
            operation,
            operation_spec: target.operation_spec,
            wrapping: target.wrapping_use(),
            route_match: routed,
            contract,
            caseless: &caseless,
            recovery_needs_sudo: target.endpoint.is_some_and(BuiltinEndpoint::recovery_needs_sudo),
            approved: self.state.approved.as_ref(),
        };
        Ok(match core.access.authorize(unsealed, txn, caller, asked).await {
            Ok(allowed) if target.source.is_recovery() => {
                Box::pin(recovery::authorize(core, txn, &allowed, request, target)).await.map(|()| allowed)
            }
            Ok(allowed) if allowed.mount.plugin.is_some() => check_spellings(&allowed, &request.path).map(|()| allowed),
            authorized => authorized,
        })
    }
}
