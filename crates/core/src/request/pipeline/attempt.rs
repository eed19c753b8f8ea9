//! One attempt of a request, from the start of its transaction to the commit.

use crate::Core;
use crate::jobs::leases::await_mount_leases;
use crate::request::authorize::AuthorizedRequest;
use crate::request::external::NextStep;
use crate::request::init_exchange;
use crate::request::pipeline::commands::stores_setting;
use crate::request::pipeline::consistency::ReadProof;
use crate::request::pipeline::progress::RequestState;
use crate::request::upgrades::await_upgrades;
use holdfast_backend::logical::{Error, Request, Response, Result, no_effect};
use holdfast_base::limits;
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::runtime::meter::INLINE_BYTES;
use holdfast_base::telemetry::RequestStep;
use holdfast_node::self_init::progress::put_exchange;
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::barrier::BarrierTxn;

/// Each write to these paths restarts the counters of a quota, or the failed plugins.
const RESTARTING_PATHS: [&str; 2] = ["sys/quotas/", "sys/plugins/"];

/// All that ends with a conflict. `state` has what survives it.
pub(super) struct Attempt<'a> {
    pub(super) core: &'a Core,
    pub(super) request: &'a Request,
    pub(super) state: &'a mut RequestState,
    pub(super) unsealed: &'a UnsealedKeys,
    pub(super) txn: BarrierTxn,
    /// Whether the check of the token and its policies has refused the request. The reads were checked then.
    pub(super) is_refused: bool,
    pub(super) proof: ReadProof,
}

/// Result of an attempt before its commit.
pub(super) struct AttemptResult {
    pub(super) authorized: AuthorizedRequest,
    pub(super) next: NextStep,
}

impl<'a> Attempt<'a> {
    pub(super) fn begin(
        core: &'a Core,
        request: &'a Request,
        state: &'a mut RequestState,
        unsealed: &'a UnsealedKeys,
        proof: ReadProof,
    ) -> Attempt<'a> {
        let mut txn = core.state.begin_in(unsealed, state.namespace.id());
        if let ReadProof::ByCommit { term } = proof {
            txn.raw_txn().bind_to_term(term);
        }
        Attempt { core, request, state, unsealed, txn, is_refused: false, proof }
    }

    /// Returns whether the attempt stores a setting, and needs no commit if the stored one is equal.
    pub(super) fn may_repeat_setting(&mut self, done: &Result<AttemptResult>) -> bool {
        let Attempt { core, request, state, txn, .. } = self;
        request.operation.writes()
            && stores_setting(&state.target)
            && matches!(done, Ok(AttemptResult { next: NextStep::Respond(_), .. }))
            && !RESTARTING_PATHS.iter().any(|path| request.path.starts_with(path))
            && state.init_name.is_none()
            && !state.on_standby
            && (1..=INLINE_BYTES).contains(&txn.written_bytes())
            && txn.raw_txn().required_cluster_version() <= core.raft.cluster_version()
    }

    /// Takes the next step. Returns `None` if another service was asked: the next attempt then has its answer.
    pub(super) async fn finish(self, AttemptResult { authorized, next }: AttemptResult) -> Result<Option<Response>> {
        let Attempt { core, request, state, unsealed, mut txn, .. } = self;
        // The rare steps are boxed, so that the future of most requests needs no space for them.
        let mut response = match next {
            NextStep::Respond(response) => {
                let init_name = state.init_name.as_ref().filter(|_| !txn.is_read_only() && response.partial.is_none());
                plant!("init-progress-after-commit", let init_name = None);
                if let Some(name) = init_name {
                    Box::pin(put_exchange(&mut txn, name, &init_exchange(request, Some(&response)))).await?;
                }
                let committed = core.state.commit(txn).await;
                state.record_time(core, RequestStep::Raft);
                committed.map(|()| response)?
            }
            NextStep::RunApproved(approved) => {
                Box::pin(core.state.commit(txn)).await?;
                state.unwrapped = Some(approved);
                Response::empty()
            }
            NextStep::QueryExternal(mount, question) => {
                state.external_questions += 1;
                if state.external_questions > limits::QUESTIONS_MAX {
                    // A backend asks again if its settings have changed while it waited for the answer.
                    return Err(Error::Unavailable("the mount's settings changed too often during the request".into()));
                }
                let service_answer = Box::pin(core.query_external(unsealed, &mount, &question)).await;
                state.record_time(core, RequestStep::Outside);
                state.external_answer = Some(service_answer?);
                return Ok(None);
            }
            NextStep::CallPlugin => {
                let done = Box::pin(core.call_plugin(txn, request, &authorized)).await;
                state.record_time(core, RequestStep::Outside);
                let (response, issued) = done?;
                if let Some(receipt) = &mut state.audit_receipt {
                    receipt.issued = issued;
                }
                response
            }
            NextStep::ChangeExternal(intent) => {
                let done = Box::pin(core.run_external_change(unsealed, txn, request, &authorized, intent)).await;
                state.record_time(core, RequestStep::Outside);
                done?
            }
        };
        if let Some(contract) = state.target.contract() {
            no_effect::add_warnings(contract.fields, request, &mut response);
        }
        if response.upgrades {
            Box::pin(await_upgrades(core, unsealed, state.namespace.id())).await;
            state.record_time(core, RequestStep::Raft);
        }
        if let Some(mount) = response.disabled_mount.take() {
            response.warnings.extend(Box::pin(await_mount_leases(core, &mount)).await);
            state.record_time(core, RequestStep::Outside);
        }
        Ok(Some(response))
    }
}
