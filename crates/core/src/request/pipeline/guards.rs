//! The guards of a request, in their order. The active node and a standby run the same ones.

use std::pin::pin;

use crate::Core;
use crate::api::endpoint::AnonymousHandler;
use crate::request::approvals::is_for_approval;
use crate::request::authorize::{AuthorizedRequest, RouteMatch};
use crate::request::external::NextStep;
use crate::request::login::SEAL_PATH;
use crate::request::pipeline::access::Access;
use crate::request::pipeline::attempt::Attempt;
use crate::request::pipeline::consistency::{catch_up, is_read};
use crate::request::pipeline::progress::RequestState;
use crate::request::pipeline::tenants::{brief_owner, slot_owner};
use crate::request::pipeline::{namespace, standby};
use crate::request::record_sizes::new_account;
use crate::request::wrap::consumes_caller_token;
use holdfast_backend::logical::contract::size_in_memory;
use holdfast_backend::logical::route::WrappingUse;
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_base::runtime::box_in_place;
use holdfast_base::runtime::delay::hold_point;
use holdfast_base::runtime::failpoint::mark_if;
use holdfast_base::runtime::meter::{INLINE_BYTES, Meter};
use holdfast_base::runtime::slots::Account;
use holdfast_base::telemetry::{Metric, RequestStep};
use holdfast_node::replication::secondary_error;
use holdfast_raft::observe;

/// Makes one attempt. Returns `None` if another service was asked: the next attempt then has its answer.
pub(super) async fn run_attempt(core: &Core, request: &Request, state: &mut RequestState) -> Result<Option<Response>> {
    // 1. The node is unsealed, and its cluster serves such requests.
    let mut unsealed = core.node.require_unsealed().await?;
    hold_point("request-keys-read").await;
    require_service(core, state).await?;
    // 2. The request will see all acknowledged writes. A standby continues only with a read.
    observe!(request_arrives(&core.raft));
    let proof = catch_up(core, request, state, &mut unsealed).await?;
    observe!(request_reads(
        &core.raft,
        &request.path,
        !matches!(proof, super::consistency::ReadProof::ByCommit { .. }) && !state.target.is_for_this_node(),
        {
            let keyring = std::sync::Arc::clone(&unsealed.keyring);
            std::sync::Arc::new(move |key: &[u8], value: &[u8]| Some(keyring.open(key, value).ok()?.to_vec()))
        }
    ));
    let mut attempt = Attempt::begin(core, request, state, &unsealed, proof);
    let epoch = attempt.txn.raw_txn().epoch();
    let mut meter = Meter::new(&core.runtime, size_in_memory(request));
    // This replaces the account of the previous attempt. The answer may contain the records, so they count until the end.
    let memory = attempt.state.record_memory.insert(new_account(core)).clone();
    // This future is large and seldom waits. On the heap, the next request reuses its memory while that is in the cache.
    let steps = box_in_place(|| async {
        let account = Account { owner: brief_owner(attempt.state), caller: request.client.address.as_bytes() };
        // 3 to 6 are the checks below. Large inputs and records move them off the worker threads.
        let authorized = meter.run(account, pin!(attempt.run_checks())).await?;
        // 7. The endpoint runs, within the limits of its tenant.
        attempt.dispatch(authorized, &mut meter).await
    });
    let done = memory.scope(steps).await;
    attempt.report_slot_time(meter.slot_time);
    if attempt.may_repeat_setting(&done) {
        let (_, last_index, _) = core.raft.term_and_indexes();
        Box::pin(attempt.txn.drop_repeated_writes(last_index)).await?;
    }
    // 8. An answer without a commit comes from one state, which has all acknowledged writes.
    attempt.verify_reads(epoch, &done).await?;
    let done = if attempt.state.on_standby { standby::keep_if_final(&attempt, done)? } else { done? };
    if !matches!(done.next, NextStep::Respond(_)) || !attempt.txn.is_read_only() {
        attempt.confirm_audit().await?;
    }
    // 9. The commit fails if anything that steps 3 to 7 have read has changed.
    if matches!(done.next, NextStep::Respond(_)) && attempt.txn.written_bytes() <= INLINE_BYTES {
        return attempt.finish(done).await;
    }
    // Encrypting a large write takes long, and so can the intent and the answer of another service.
    let owner = slot_owner(attempt.state, done.authorized.caller.as_ref());
    meter.leave_workers();
    meter
        .run(
            Account { owner, caller: request.client.address.as_bytes() },
            box_in_place(|| attempt.finish(done)).as_mut(),
        )
        .await
}

/// Runs an endpoint that needs no token and no transaction. Its costs count like those of any other.
pub(super) async fn run_anonymous(
    core: &Core,
    request: &Request,
    state: &mut RequestState,
    handler: AnonymousHandler,
) -> Result<Option<Response>> {
    let memory = state.record_memory.insert(new_account(core)).clone();
    let account = Account { owner: slot_owner(state, None), caller: request.client.address.as_bytes() };
    let work = pin!(handler.run(state.target.system_endpoint(), core, request));
    // An unseal or a join must not wait for a slot because of its own size.
    memory.scope(Meter::new(&core.runtime, 0).run(account, work)).await
}

async fn require_service(core: &Core, state: &RequestState) -> Result<()> {
    if state.init_name.is_none() {
        core.node.self_init.require_finished()?;
    }
    if !core.replication.confirm_serving().await && !state.target.is_for_secondary {
        return Err(secondary_error());
    }
    Ok(())
}

impl Attempt<'_> {
    async fn run_checks(&mut self) -> Result<AuthorizedRequest> {
        // 3. The mount and the namespace are still those of the path, and no rate limit is used up.
        let began = self.core.runtime.clock.boot();
        let routed = self.route().await?;
        self.check_rate_limits(routed.as_ref()).await?;
        // 4. The namespace serves the row, the token is valid, and its policies allow the request.
        let mut access = self.check_access(routed.as_ref()).await?;
        if access.is_by_token {
            self.confirm_verdict(&access, began).await?;
        }
        // 5. An audit device has the request, also a refused one.
        self.ensure_audited(routed.as_ref(), &access).await?;
        // 6. A token with limited uses pays one, also for a refused request. That changes its record: 4 and 5 run again.
        if access.is_by_token && self.take_token_use(&access).await? {
            access = Box::pin(self.check_access_again(routed.as_ref(), access)).await?;
        }
        access.authorized
    }

    /// Finds the mount in the state of the read index.
    async fn route(&mut self) -> Result<Option<RouteMatch>> {
        let is_demoted = !self.core.replication.is_serving() && !self.state.target.is_for_secondary;
        if mark_if("demoted-during-request", is_demoted) {
            return Err(secondary_error());
        }
        let routed = self.state.route(self.core, self.unsealed, self.request).await?;
        // A mount of the root proves that no namespace has the path.
        if routed.is_none() || self.state.client_path.is_some() {
            Box::pin(namespace::confirm(self.core, self.request, self.state)).await?;
        }
        Ok(routed)
    }

    /// Checks that this node may act on the verdict of the policies. Their check has taken the time since `began`.
    async fn confirm_verdict(&mut self, access: &Access, began: std::time::Duration) -> Result<()> {
        let took = self.state.record_time(self.core, RequestStep::Policy).saturating_sub(began);
        for figure in [Metric::CheckToken, Metric::FetchAclAndToken] {
            self.core.metrics.observe(figure, took);
        }
        if self.state.on_standby {
            standby::check_may_serve(self.core, access)?;
        }
        // The audit entry names the refusal, so outdated reads must be found before it is written.
        match &access.authorized {
            Ok(_) => Ok(()),
            Err(refusal) => self.check_reads(Some(refusal)).await,
        }
    }

    /// Writes the audit entry of the request, unless an earlier check has written it. A request that was refused and is
    /// allowed now gets another entry, so that nothing is served under the entry of a refusal.
    async fn ensure_audited(&mut self, routed: Option<&RouteMatch>, access: &Access) -> Result<()> {
        self.is_refused = access.authorized.is_err();
        let (Attempt { core, request, state, unsealed, .. }, Access { caller, authorized, .. }) = (self, access);
        if state.audit_receipt.as_ref().is_some_and(|receipt| !receipt.names_refusal() || authorized.is_err()) {
            return Ok(());
        }
        // Another node or the next attempt will decide about this request.
        if let Err(error @ (Error::Standby | Error::Conflict)) = authorized {
            return Err(error.clone());
        }
        let mode = (state.target.audit_mode(), is_read(request) || state.target.is_read_only());
        let mount = routed.map(|routed| &routed.mount);
        let audited = core.audit_request(Some(unsealed), request, mode, caller.as_ref(), mount, authorized).await;
        state.skips_audit = audited.is_err();
        state.record_time(core, RequestStep::Audit);
        // If the audit devices of a standby refuse the entry, those of the active node may accept it.
        state.audit_receipt = Some(audited.map_err(|error| if state.on_standby { Error::Standby } else { error })?);
        Ok(())
    }

    /// Waits for a deferred audit entry, because the request is about to change something.
    async fn confirm_audit(&mut self) -> Result<()> {
        let receipt = self.state.audit_receipt()?;
        if !receipt.is_deferred() {
            return Ok(());
        }
        let confirmed = Box::pin(self.core.confirm_audit(receipt)).await;
        self.state.skips_audit = confirmed.is_err();
        self.state.record_time(self.core, RequestStep::Audit);
        confirmed
    }

    /// Counts one use of a token with a limited number of uses, in a separate commit. Returns whether it counted one.
    async fn take_token_use(&mut self, access: &Access) -> Result<bool> {
        let Some(caller) = access.caller.as_ref().filter(|caller| caller.entry.num_uses > 0) else { return Ok(false) };
        let (target, is_allowed) = (&self.state.target, access.authorized.is_ok());
        // The commit of an unwrap deletes the token together with the wrapped answer.
        let ends_token =
            is_allowed && target.wrapping_use() != WrappingUse::None && consumes_caller_token(caller, self.request);
        let is_counted = self.state.use_epoch.is_some();
        // The token of a waiting request opens nothing else, so no other request spends it.
        if is_counted || ends_token || is_for_approval(&caller.entry) || target.needs_no_policy() {
            return Ok(false);
        }
        self.confirm_audit().await?;
        self.ensure_linearizable().await?;
        let seals = is_allowed && self.request.path == SEAL_PATH;
        let epoch = self.txn.raw_txn().epoch();
        Box::pin(self.core.access.consume_token_use(self.unsealed, caller, epoch, seals)).await?;
        self.state.use_epoch = Some(epoch);
        self.state.record_time(self.core, RequestStep::Raft);
        Ok(true)
    }

    /// Repeats the check in a new transaction, so that its read set is complete.
    async fn check_access_again(&mut self, routed: Option<&RouteMatch>, first: Access) -> Result<Access> {
        self.txn = self.core.state.begin_in(self.unsealed, self.state.namespace.id());
        let authorized = self.check_access(routed).await?.authorized;
        let (was_refused, access) = (first.authorized.is_err(), Access { authorized, ..first });
        self.ensure_audited(routed, &access).await?;
        // The reads of a new refusal were not checked yet.
        self.is_refused &= was_refused;
        Ok(access)
    }
}
