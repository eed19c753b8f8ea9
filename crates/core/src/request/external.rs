//! Calls of backends to other services on behalf of a request: questions, which change nothing there, and external
//! changes.
//!
//! Before an external change, the node commits an intent. Afterwards, one commit writes the result and deletes the
//! intent. So if a node stops at any point, the state has either the result or the intent. A change whose intent is
//! left is rolled back: at once by the node that served the request, or later by the next active node.
//!
//! Another service may carry out a change after the request has timed out. So a change whose outcome is unknown is
//! rolled back twice: at once, and again when the service can no longer carry it out.

use std::sync::Arc;

use bytes::Bytes;
use serde_json::Value;

use crate::Core;
use crate::request::approvals::ApprovedRequest;
use crate::request::authorize::{AuthorizedRequest, RouteMatch, mount_aliases};
use crate::request::tenant_storage::admit_intent;
use holdfast_backend::logical::route::WrappingUse;
use holdfast_backend::logical::{Error, Operation, Request, Response, Result};
use holdfast_backend::policy::AclRequest;
use holdfast_backend::{ExternalContext, ExternalIntent, ExternalResult};
use holdfast_base::limits;
use holdfast_base::records::codec;
use holdfast_base::runtime::answer_memory::AnswerMemory;
use holdfast_base::runtime::delay::{DelayPoint, delay, hold_point};
use holdfast_base::runtime::failpoint::{mark, mark_if};
use holdfast_base::telemetry::dependencies::Part;
use holdfast_node::mounts::engine_memory::run_with_timeout;
use holdfast_node::mounts::intents::{IntentGuard, StoredIntent, apply_writes, encode, retain_conditions};
use holdfast_node::mounts::table::{Mount, MountClass};
use holdfast_node::mounts::view::MountView;
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::barrier::BarrierTxn;

/// Maximum runs of a convergent intent whose records other requests change meanwhile.
const CONVERGENT_ATTEMPTS: usize = 16;

enum AttemptOutcome {
    Committed(Box<Response>),
    /// The records that a convergent intent has read have changed, so it must run again.
    Outdated,
    ChangeFailed(Error),
    CommitFailed(Error),
}

/// Next step of a request after its backend was called.
#[expect(clippy::large_enum_variant, reason = "each request has one, which is nearly always an answer")]
pub(crate) enum NextStep {
    /// Commit the transaction and send the response.
    Respond(Response),
    /// Let this mount's backend ask another service, and start the request again with the answer.
    QueryExternal(Arc<Mount>, Value),
    /// Commit the transaction with the intent, and carry out the external change.
    ChangeExternal(ExternalIntent),
    /// Send the request to the plugin of its mount.
    CallPlugin,
    /// Commit the transaction, and run this request as a new one.
    RunApproved(Box<ApprovedRequest>),
}

impl Core {
    /// Counts the result of a backend's call to another service, and reports a failure of that service.
    fn record_service_call<T>(&self, mount: &Mount, result: &Result<T>) {
        self.journal.answers.count_service_call(result);
        if let Err(error @ (Error::Unavailable(_) | Error::Unknown(_) | Error::Internal(_))) = result {
            let part = if mount.class == MountClass::Auth { Part::IdentityProvider } else { Part::AccountService };
            self.metrics.report_dependency_failure(part, &mount.path, error);
        }
    }

    /// Lets the mount's backend ask another service. The caller keeps the account as long as the answer.
    pub(crate) async fn query_external(
        &self,
        unsealed: &UnsealedKeys,
        mount: &Mount,
        question: &Value,
    ) -> Result<(Value, AnswerMemory)> {
        let (backend, kept, mut txn) = self.mounts.open_external_work(unsealed, mount).await?;
        let mut view = MountView::new(&mut txn, mount.namespace, &mount.uuid);
        let context = self.mounts.external_context(mount, &mut view, &kept);
        // A question changes nothing, so a rehearsal may ask an identity provider.
        let runtime = context.runtime;
        let open = (mount.class == MountClass::Auth).then(|| runtime.with_open_network());
        let context =
            ExternalContext { runtime: open.as_ref().unwrap_or(runtime), data: &mut *context.data, ..context };
        let memory = kept.answer_memory();
        let answer = run_with_timeout(mount, memory.clone().scope(backend.ask(question, context))).await;
        self.record_service_call(mount, &answer);
        Ok((answer?, memory))
    }

    /// Commits the transaction with the intent, carries out the external change, and commits the result.
    pub(crate) async fn run_external_change(
        &self,
        unsealed: &UnsealedKeys,
        mut txn: BarrierTxn,
        request: &Request,
        authorized: &AuthorizedRequest,
        intent: ExternalIntent,
    ) -> Result<Response> {
        let mount = &authorized.mount;
        if let Some(tenant) = authorized.namespace.tenant().filter(|_| request.operation != Operation::Delete) {
            admit_intent(self, tenant.id)?;
        }
        let key = self.mounts.new_intent_key(&mount.uuid);
        let late_until = self.runtime.clock.now().plus(limits::OUTSIDE_EFFECT);
        txn.put_record(key.clone(), &StoredIntent { intent: encode(&intent)?, late_until, given_up: false });
        let _under_way = IntentGuard::new(&self.mounts.intents, key.clone());
        self.state.commit(txn).await?;
        self.runtime.trace.event("outside", format_args!("intent committed"));
        holdfast_base::runtime::failpoint::panic_at("intent committed");
        delay(DelayPoint::Outside).await;
        let mut attempts = 0;
        let outcome = loop {
            let outcome = self.attempt_external_change(unsealed, request, authorized, &key, &intent).await;
            attempts += 1;
            if !matches!(outcome, AttemptOutcome::Outdated) || attempts == CONVERGENT_ATTEMPTS {
                break outcome;
            }
        };
        let is_carried_out = matches!(outcome, AttemptOutcome::CommitFailed(_));
        let (error, is_over) = match outcome {
            AttemptOutcome::Committed(answer) => return Ok(*answer),
            AttemptOutcome::Outdated => (Error::Unavailable("too many conflicting writes".into()), true),
            // It is unknown whether the result was committed. The rollback job finds out: the intent still exists
            // only if the result was not committed.
            AttemptOutcome::CommitFailed(error @ Error::Unknown(_)) => return Err(error),
            AttemptOutcome::CommitFailed(error) => (error, true),
            // Nothing was changed. If this commit fails, the rollback job removes the intent.
            AttemptOutcome::ChangeFailed(error @ Error::Unavailable(_)) => {
                let mut txn = self.state.begin_in(unsealed, authorized.namespace.id());
                txn.delete(key);
                let _ = self.state.commit(txn).await;
                return Err(error);
            }
            AttemptOutcome::ChangeFailed(error) => {
                let is_over = matches!(error, Error::Invalid(_));
                (error, is_over)
            }
        };
        if let Err(failure) = self.mounts.undo_intent(unsealed, None, &key, is_over).await {
            tracing::warn!(mount = mount.path, error = %failure, "rollback of an external change failed, will retry");
            self.mounts.intents.record_failure(&key, self.runtime.clock.boot());
        }
        let lasting = match request.operation {
            Operation::Delete => Some("the server goes on with the deletion"),
            _ => self.mounts.backend(mount).and_then(|backend| backend.accounts().failure_notice(&intent.0)),
        };
        let next = lasting.unwrap_or("the change is rolled back");
        Err(match error {
            // These errors would run the request again, but its change was already carried out once.
            Error::Standby | Error::Conflict => {
                mark("deposed-during-change");
                Error::Unavailable(format!("this node lost its leadership; {next}"))
            }
            Error::Unknown(reason) | Error::Unavailable(reason) => Error::Unavailable(format!("{reason}; {next}")),
            Error::Internal(_) => error,
            // The rollback of such a change repeats it, and the service may accept it then. So 400 would be wrong.
            Error::Invalid(_) if !is_carried_out && lasting.is_some() => Error::Unavailable(format!("{error}; {next}")),
            // The caller has lost its permission meanwhile. A refusal would say that nothing has changed.
            error if is_carried_out && lasting.is_some() => {
                Error::Unavailable(format!("the request became invalid while it ran ({error}); {next}"))
            }
            error => error,
        })
    }

    /// Carries out a committed intent, and commits its result.
    async fn attempt_external_change(
        &self,
        unsealed: &UnsealedKeys,
        request: &Request,
        authorized: &AuthorizedRequest,
        key: &Bytes,
        intent: &ExternalIntent,
    ) -> AttemptOutcome {
        let mount = &authorized.mount;
        let (backend, kept, mut reads) = match self.mounts.open_external_work(unsealed, mount).await {
            Ok(work) => work,
            Err(error) => return AttemptOutcome::ChangeFailed(error),
        };
        let done = {
            let mut view = MountView::new(&mut reads, mount.namespace, &mount.uuid).with_confirmation(&self.state);
            let act = backend.accounts().act(&intent.0, self.mounts.external_context(mount, &mut view, &kept));
            let late = |_| Err(Error::Unknown(format!("{} got no answer in time", mount.path)));
            tokio::time::timeout(limits::OUTSIDE, kept.answer_memory().scope(act)).await.unwrap_or_else(late)
        };
        self.record_service_call(mount, &done);
        self.runtime.trace.event("outside", format_args!("intent carried out"));
        holdfast_base::runtime::failpoint::panic_at("intent carried out");
        delay(DelayPoint::Outside).await;
        let is_convergent = backend.accounts().is_convergent(&intent.0);
        match done {
            Ok(done) => {
                retain_conditions(&mut reads, is_convergent, &done.writes);
                let committed = self.commit_external_result(request, authorized, key, done, &mut reads).await;
                committed.unwrap_or_else(AttemptOutcome::CommitFailed)
            }
            Err(Error::Conflict) if is_convergent => AttemptOutcome::Outdated,
            Err(error) => AttemptOutcome::ChangeFailed(error),
        }
    }

    /// Commits the result of an external change if the reads of `conditions` are unchanged. After any other conflict, only
    /// this commit is repeated.
    async fn commit_external_result(
        &self,
        request: &Request,
        authorized: &AuthorizedRequest,
        key: &Bytes,
        done: ExternalResult,
        conditions: &mut BarrierTxn,
    ) -> Result<AttemptOutcome> {
        let ExternalResult { data, warnings, lease, writes } = done;
        for _ in 0..self.runtime.limits.conflict_retries {
            let unsealed = self.node.require_unsealed().await?;
            let mut txn = self.state.begin_in(&unsealed, authorized.namespace.id());
            let stored = txn.get(key).await?.map(|stored| codec::decode::<StoredIntent>(key, &stored)).transpose()?;
            if mark_if("intent-rolled-back-first", stored.is_none_or(|stored| stored.given_up)) {
                return Err(Error::Unavailable("another node has taken over this request".into()));
            }
            if conditions.raw_txn().is_outdated().await? {
                return Ok(AttemptOutcome::Outdated);
            }
            txn.raw_txn().expect_reads_of(conditions.raw_txn());
            txn.delete(key.clone());
            let now = self.reauthorize(&unsealed, &mut txn, request, authorized).await;
            // A token that became an orphan between the reads of its record and of its parent's looks revoked.
            if now.is_err() && txn.raw_txn().is_outdated().await? {
                continue;
            }
            let now = now?;
            apply_writes(&mut txn, &now.mount, &writes);
            self.note_uses(&txn, &now);
            let (data, warnings, mount_type) = (data.clone(), warnings.clone(), now.mount.kind.clone());
            let mut answer = Response { data, warnings, mount_type, ..Response::default() };
            if let Some(lease) = lease.clone() {
                answer = self.create_lease(&unsealed, &mut txn, &now, request, answer, lease).await?;
            }
            let answer = self.wrap_if_requested(&unsealed, &mut txn, request, now.caller.as_ref(), answer).await?;
            hold_point("result-prepared").await;
            match self.state.commit(txn).await {
                Err(Error::Conflict) => mark("result-of-change-conflicts"),
                result => {
                    self.runtime.trace.event("outside", format_args!("result committed"));
                    return result.map(|()| AttemptOutcome::Committed(Box::new(answer)));
                }
            }
        }
        Err(Error::Unavailable("too many conflicting writes".into()))
    }

    /// Checks the caller and the mount again: a caller that has lost its token or its permission must not get a secret.
    pub(super) async fn reauthorize(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        request: &Request,
        before: &AuthorizedRequest,
    ) -> Result<AuthorizedRequest> {
        let namespace = self.unlocked_namespace(unsealed, request).await?;
        namespace.expect_unchanged(txn);
        let routed = self
            .mounts
            .route_in(unsealed, txn.namespace(), request)
            .await?
            .filter(|routed| routed.mount.uuid == before.mount.uuid);
        let RouteMatch { mount, revision, rest } =
            routed.ok_or_else(|| Error::Unavailable("the mount was moved or disabled".into()))?;
        txn.expect_revision(&mount.key(), revision);
        let mut caller = match &before.caller {
            None => None,
            Some(_) => Some(
                self.access
                    .authenticate(unsealed, txn, request, WrappingUse::None, true)
                    .await?
                    .ok_or_else(Error::no_token)?,
            ),
        };
        if let Some(caller) = &mut caller {
            self.access.add_lower_groups(unsealed, txn, &namespace, caller).await?;
        }
        let (operation, acl) = (before.operation, Arc::clone(&before.acl));
        if let Some(caller) = &caller {
            let asked = AclRequest { operation, path: &request.path, data: &request.data, wrap_ttl: request.wrap_ttl };
            let row = self.mounts.find_row(&mount, &rest);
            self.access
                .recheck_policies(
                    unsealed,
                    &namespace,
                    caller,
                    &acl,
                    &asked,
                    row.map(|row| row.fields).unwrap_or_default(),
                    mount_aliases(&self.mounts, &mount),
                )
                .await?;
        }
        Ok(AuthorizedRequest { caller, namespace, mount, rest, ..before.clone() })
    }
}
