//! Calls the endpoint of an authorized request, and turns the effect that a backend returns into the next step.

use std::pin::pin;
use std::sync::Arc;

use crate::Core;
use crate::api::endpoint::call_builtin;
use crate::api::sys::help::help;
use crate::journal::event::LOCKOUT;
use crate::request::approvals::Approval;
use crate::request::audit::AuditReceipt;
use crate::request::authorize::AuthorizedRequest;
use crate::request::external::NextStep;
use crate::request::issued_token;
use crate::request::pipeline::attempt::{Attempt, AttemptResult};
use crate::request::pipeline::progress::RequestState;
use crate::request::pipeline::{recovery, tenants};
use crate::request::source::Source;
use crate::request::upgrades::upgrading_error;
use holdfast_backend::logical::{Error, Operation, Request, Response, Result};
use holdfast_backend::{Call, Effect, endpoint, fields};
use holdfast_base::runtime::meter::Meter;
use holdfast_base::runtime::slots::Account;
use holdfast_base::telemetry::RequestStep;
use holdfast_node::mounts::table::MountClass;
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::barrier::BarrierTxn;

/// A request that has passed the guards, with the transaction in which its endpoint runs.
pub(super) struct Dispatch<'a> {
    pub(super) core: &'a Core,
    pub(super) request: &'a Request,
    pub(super) state: &'a RequestState,
    pub(super) unsealed: &'a UnsealedKeys,
    pub(super) txn: &'a mut BarrierTxn,
    pub(super) authorized: &'a AuthorizedRequest,
    pub(super) _audited: &'a AuditReceipt,
}

impl Attempt<'_> {
    /// Serves an authorized request within the limits of its tenant, without the commit.
    pub(super) async fn dispatch(
        &mut self,
        authorized: AuthorizedRequest,
        meter: &mut Meter<'_>,
    ) -> Result<AttemptResult> {
        let (request, caller) = (self.request, authorized.caller.as_ref());
        let is_limited = tenants::limited_tenant(&authorized).is_some();
        if is_limited {
            tenants::take_request_share(self.core, self.state)?;
        }
        if !self.state.target.is_inline {
            meter.leave_workers();
        }
        let (owner, hash) = (tenants::slot_owner(self.state, caller), caller.map(|caller| caller.hash));
        let name = hash.as_ref().map_or(request.client.address.as_bytes(), |hash| hash.as_slice());
        let account = Account { owner, caller: name };
        let next = meter.run(account, pin!(self.serve_and_wrap(&authorized))).await?;
        let mut done = AttemptResult { authorized, next };
        if is_limited {
            meter.run(account, pin!(self.admit_commit(&mut done))).await?;
        }
        if self.core.backlogs.exist() && !std::mem::replace(&mut self.state.has_met_backlog, true) {
            Box::pin(self.wait_for_cleanup(&done)).await;
        }
        Ok(done)
    }

    async fn serve_and_wrap(&mut self, authorized: &AuthorizedRequest) -> Result<NextStep> {
        let Attempt { core, request, unsealed, .. } = *self;
        let (state, txn) = (&mut *self.state, &mut self.txn);
        holdfast_base::runtime::failpoint::panic_at(&request.path);
        if state.target.frees_space() {
            txn.raw_txn().allow_disk_reserve();
        }
        let (began, tenant) = (core.runtime.clock.boot(), tenants::limited_tenant(authorized));
        if tenant.is_some() && authorized.namespace.tenant().is_some_and(|tenant| tenant.top.has_small_inputs) {
            tenants::check_small_fields(request, &state.target).map_err(tenants::name_the_setting)?;
        }
        let _audited = state.audit_receipt()?;
        let done = Dispatch { core, request, state, unsealed, txn, authorized, _audited }.run().await;
        let response = if let Ok(NextStep::Respond(response)) = &done { Some(response) } else { None };
        let took = state.record_time(core, RequestStep::Engine).saturating_sub(began);
        core.record_request_metrics(request, state.target.operation_spec, &authorized.mount, took, response);
        let mut next = done?;
        if !matches!(next, NextStep::QueryExternal(..)) {
            core.note_uses(txn, authorized);
        }
        if let (NextStep::Respond(response), Some(receipt)) = (&mut next, &mut state.audit_receipt) {
            let is_audited = response.auth.is_some() && core.auditing.broker.is_on();
            receipt.issued = issued_token::take(response, is_audited);
        }
        if request.wrap_ttl.is_some() && !state.on_standby {
            Box::pin(tenants::admit_wrapping(core, unsealed, request, authorized, &next)).await?;
        }
        if let NextStep::Respond(mut response) = next {
            if response.is_plain() && !state.target.needs_no_policy() {
                response.mount_type = authorized.mount.api_type();
            }
            let response = core.wrap_if_requested(unsealed, txn, request, authorized.caller.as_ref(), response).await?;
            // Only the active node can store a wrapped answer, and it would answer with its own data.
            if response.wrap_info.is_some() && state.target.reads_local_data() && !core.node.is_active() {
                return Err(Error::invalid("a standby cannot wrap data about itself: read it without wrapping"));
            }
            next = NextStep::Respond(response);
        }
        Ok(next)
    }
}

impl Dispatch<'_> {
    async fn run(mut self) -> Result<NextStep> {
        let Dispatch { core, request, unsealed, authorized, .. } = self;
        if let Some(Approval::Needed(conditions, ttl)) = authorized.approval.as_deref() {
            let asked = core.ask_for_approval(unsealed, self.txn, request, authorized, (conditions, *ttl));
            return Box::pin(asked).await.map(NextStep::Respond);
        }
        let mut snapshot_txn;
        match &self.authorized.source {
            Source::Live if request.operation == Operation::Help && authorized.mount.plugin.is_some() => {
                return Ok(NextStep::CallPlugin);
            }
            _ if self.request.operation == Operation::Help => {
                return help(self.core, self.authorized).map(NextStep::Respond);
            }
            Source::Recovery(id) => return Box::pin(self.recover(id)).await.map(NextStep::Respond),
            Source::Snapshot(id) => snapshot_txn = Some(Box::pin(self.begin_in_snapshot(id)).await?),
            Source::Live => snapshot_txn = None,
        }
        Dispatch { txn: snapshot_txn.as_deref_mut().unwrap_or(self.txn), ..self }.serve().await
    }

    async fn serve(&mut self) -> Result<NextStep> {
        let Dispatch { core, request, state, unsealed, authorized, .. } = *self;
        let (target, mount) = (&state.target, &authorized.mount);
        // A request may reach a new active node before its jobs have loaded the lockouts.
        let uses_lockouts = target.marks().uses_lockouts || mount.class == MountClass::Auth && target.is_login();
        if uses_lockouts && let Some(term) = core.node.active_term() {
            Box::pin(core.limits.load_lockouts(unsealed, term)).await?;
        }
        if request.operation.lists()
            && let Some(response) = Box::pin(self.serve_checked_list()).await?
        {
            return Ok(NextStep::Respond(response));
        }
        let next = match (target.endpoint, target.backend_endpoint) {
            (Some(found), _) => {
                self.check_builtin_in_rehearsal()?;
                let answer = state.service_answer();
                Box::pin(call_builtin(core, found, unsealed, self.txn, authorized, request, answer, "")).await?
            }
            (None, Some(row)) if mount.plugin.is_some() && authorized.source.is_live() => {
                row.find_handler(request.operation).ok_or(Error::Unsupported)?;
                row.contract().filter_request(request)?;
                if request.operation.writes() && !authorized.rest.is_empty() {
                    fields::check_write_path(&authorized.rest)?;
                }
                NextStep::CallPlugin
            }
            (None, Some(row)) => {
                let effect = self.call_backend(row).await?;
                self.check_effect_in_rehearsal(&effect)?;
                match effect {
                    Effect::Answer(response) => NextStep::Respond(response),
                    _ if !authorized.source.is_live() => return Err(recovery::unsupported_error(None)),
                    effect => Box::pin(self.carry_out(effect)).await?,
                }
            }
            (None, None) => {
                let backend = core.mounts.backend(mount).ok_or_else(Error::unsupported_path)?;
                return backend.unknown_path(&authorized.rest, request.operation).map(NextStep::Respond);
            }
        };
        match next {
            NextStep::Respond(first) if first.more => {
                Box::pin(self.serve_long_list(first)).await.map(NextStep::Respond)
            }
            next => Ok(next),
        }
    }

    async fn call_backend(&mut self, row: &'static endpoint::Endpoint) -> Result<Effect> {
        let Dispatch { core, request, state, unsealed, authorized, .. } = *self;
        let (mount, caller) = (&authorized.mount, authorized.caller.as_ref());
        if mount.upgrading {
            return Err(upgrading_error(mount));
        }
        if caller.is_none() {
            Box::pin(core.check_presented_lease(unsealed, self.txn, authorized, request)).await?;
        }
        let is_live = authorized.source.is_live();
        let kept = if is_live { core.mounts.open_cache(unsealed, mount).await? } else { Arc::default() };
        let identity = |name: &str| caller.and_then(|caller| caller.template_value(authorized.namespace.id(), name));
        let view = core.view_for_caller(self.txn, mount, caller).await?.with_data_text(state.accepts_data_text);
        let view = holdfast_node::identity::store::with_aliases(view);
        let mut view = holdfast_node::mounts::view::within_tenant(view, &authorized.namespace);
        let offload = core.runtime.offload.for_client(&request.client.address);
        let bounds = authorized.namespace.limit_ttls(core.mounts.lease_bounds(mount));
        let call = Call {
            default_lease: bounds.default,
            max_lease: bounds.max,
            offload: &offload,
            caller: caller.map(|caller| &*caller.entry),
            cubbyhole: caller.map(|caller| &caller.hash),
            identity: &identity,
            told: state.service_answer(),
            ..core.mounts.call_context(request, mount, &authorized.rest, &mut view, &kept)
        };
        endpoint::run(row, call).await
    }

    async fn carry_out(&mut self, effect: Effect) -> Result<NextStep> {
        let Dispatch { core, request, unsealed, authorized, .. } = *self;
        let AuthorizedRequest { namespace, mount, .. } = authorized;
        if matches!(effect, Effect::Refuse { .. } | Effect::RefuseUnknown { .. }) {
            self.state.audit_receipt()?.note_wrong_credentials();
        }
        let response: Result<Response> = match effect {
            Effect::Answer(response) => Ok(response),
            Effect::Refuse { name, error } => {
                let was_locked = core.limits.is_locked_out(namespace, mount, &name);
                let error = core.limits.record_failure(namespace, mount, &name, true, error);
                if !was_locked && core.limits.is_locked_out(namespace, mount, &name) {
                    core.journal.record_change(LOCKOUT.into(), false, !namespace.is_root());
                    let (accessor, client) = (&mount.accessor, &*request.client.address);
                    tracing::warn!(accessor, client, "failed logins have locked out a user: sys/locked-users names it");
                }
                Err(error)
            }
            Effect::RefuseUnknown { name, error } => {
                Err(core.limits.record_failure(namespace, mount, &name, false, error))
            }
            Effect::Login(login) => {
                if let Some(name) = login.tried.as_ref().or(login.alias.as_ref().map(|alias| &alias.name)) {
                    core.limits.clear_failures(namespace, mount, name)?;
                }
                Box::pin(core.log_in(unsealed, self.txn, mount, request, *login)).await
            }
            Effect::DeleteUser { alias, login_path } => {
                Box::pin(core.end_user(unsealed, self.txn, authorized, &alias, &login_path)).await
            }
            Effect::Lease(response, lease) => {
                core.check_new_lease(unsealed, request, authorized).await?;
                Box::pin(core.create_lease(unsealed, self.txn, authorized, request, response, lease)).await
            }
            Effect::Ask(question) => return Ok(NextStep::QueryExternal(Arc::clone(mount), question)),
            Effect::Act(intent) => {
                // A read that creates something in another service returns it with a lease.
                if request.operation == Operation::Read
                    || core.mounts.backend(mount).is_some_and(|backend| backend.accounts().creates_lease(&intent.0))
                {
                    core.check_new_lease(unsealed, request, authorized).await?;
                }
                return Ok(NextStep::ChangeExternal(intent));
            }
        };
        response.map(NextStep::Respond)
    }
}
