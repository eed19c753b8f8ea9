//! Ensures that a request sees all acknowledged writes, and that its reads belong to one state.

use crate::Core;
use crate::api::BuiltinEndpoint;
use crate::request::external::NextStep;
use crate::request::pipeline::attempt::{Attempt, AttemptResult};
use crate::request::pipeline::election::linearize_after_election;
use crate::request::pipeline::progress::RequestState;
use crate::request::pipeline::standby;
use holdfast_backend::logical::{Error, Operation, Request, Result};
use holdfast_base::runtime::failpoint::{mark, mark_if, plant};
use holdfast_base::telemetry::RequestStep;
use holdfast_node::state::UnsealedKeys;

/// Proof that a request has seen all writes that were acknowledged before it.
///
/// One proof is a read index, which a quorum confirms. Another proof, without this extra round, is the commit of a
/// transaction that is bound to a term in which this node was already active when the request began. It is a proof for
/// three reasons. This node has applied the term's first entry, and so all entries of earlier terms. It has applied
/// every write that it acknowledged itself. And if a later leader had acknowledged a write before the request began, no
/// quorum would have accepted this commit. An answer without such a commit (a refusal, or a write that changes nothing)
/// is proven by a read index afterwards, in the same term.
#[derive(Clone, Copy)]
pub(super) enum ReadProof {
    /// A quorum has confirmed a read index.
    ByReadIndex,
    /// The leader has applied this read index, and so has this standby.
    OnStandby { index: u64 },
    /// The commit of the transaction, which is bound to this term, will be the proof.
    ByCommit { term: u64 },
}

/// Returns whether a request most likely does nothing but one commit of its transaction. This is true for all writes
/// except those to `sys/`.
fn is_single_commit(request: &Request, endpoint: Option<BuiltinEndpoint>) -> bool {
    let writes =
        matches!(request.operation, Operation::Create | Operation::Update | Operation::Patch | Operation::Delete);
    writes && !matches!(endpoint, Some(BuiltinEndpoint::System(_)))
}

/// Decides whether this node serves the request as a standby, and gets the proof. A standby renews its keys then.
pub(super) async fn catch_up(
    core: &Core,
    request: &Request,
    state: &mut RequestState,
    unsealed: &mut UnsealedKeys,
) -> Result<ReadProof> {
    let term = core.node.active_term();
    state.on_standby = term.is_none() && !state.target.is_for_this_node();
    if state.on_standby {
        return Box::pin(standby::catch_up(core, request, state, unsealed)).await;
    }
    let proof = match term.filter(|_| is_single_commit(request, state.target.endpoint)) {
        Some(term) => Ok(ReadProof::ByCommit { term }),
        None => acquire_read_index(core, term, state).await,
    };
    state.record_time(core, RequestStep::Quorum);
    proof
}

/// Gets a read index before the request reads anything. `term` is the term in which this node was active before.
async fn acquire_read_index(core: &Core, term: Option<u64>, state: &RequestState) -> Result<ReadProof> {
    if state.target.reads_local_data() {
        Box::pin(linearize_after_election(core)).await?;
        // The cluster may have been sealed during the wait.
        core.node.require_unsealed().await?;
        return Ok(ReadProof::ByReadIndex);
    }
    let linearized = core.state.linearize().await;
    plant!("deposed-node-serves-read", let term = core.node.active_term());
    match linearized {
        // In an emergency, a node must be able to seal itself without a quorum, based on its own state.
        _ if state.target.is_for_this_node() => {}
        // A deposed node gets the index from its successor. It must start again, with the keys and the seal of that index.
        Ok(()) if core.node.active_term() != term => {
            return Err(Error::Conflict);
        }
        linearized => linearized?,
    }
    Ok(ReadProof::ByReadIndex)
}

/// Replaces an internal error if a copy or a restore has replaced the state since `epoch`. The new state may have other
/// keys, so the request could not decrypt its records.
pub(super) fn explain_if_replaced(
    core: &Core,
    request: &Request,
    state: &RequestState,
    epoch: u64,
    error: Error,
) -> Error {
    let Error::Internal(cause) = &error else { return error };
    plant!("copy-causes-internal-error", return error);
    if !core.raft.state().is_replaced_since(epoch) {
        return error;
    }
    let text = "replication or a restore replaced this node's data during the request";
    tracing::warn!(request_id = request.id, error = %cause, "a request failed: {text}");
    // Only an endpoint without a token can run without an audit receipt.
    let may_have_run = state.audit_receipt.is_some() || state.target.anonymous_handler(request).is_some();
    if may_have_run && !is_read(request) { Error::Unknown(text.into()) } else { Error::Unavailable(text.into()) }
}

pub(super) fn is_read(request: &Request) -> bool {
    request.operation == Operation::Read || request.operation.lists()
}

impl Attempt<'_> {
    /// Checks the reads behind the outcome of an attempt that began in `epoch`, unless its commit will do that.
    pub(super) async fn verify_reads(&mut self, epoch: u64, done: &Result<AttemptResult>) -> Result<()> {
        // After a restore during the request, the old state allowed it, but the answer contains the new state.
        let is_restored = self.core.raft.state().is_replaced_since(epoch);
        let must_repeat = match self.state.on_standby {
            true => mark_if("restored-during-standby-read", is_restored),
            false => mark_if("restored-during-read", is_restored && self.txn.is_read_only() && self.is_repeatable()),
        };
        if must_repeat {
            return Err(Error::Conflict);
        }
        let checked = if self.has_no_effect(done) { self.check_reads(done.as_ref().err()).await } else { Ok(()) };
        if done.is_err() || self.txn.is_read_only() {
            let proven = self.ensure_linearizable().await;
            self.state.record_time(self.core, RequestStep::Quorum);
            proven?;
        }
        // The store may be ahead of the views. The proof has waited for them, so the next attempt finds the new records.
        checked
    }

    /// Ensures that the request has seen all writes that were acknowledged before it began, and no write that a later
    /// request could miss.
    pub(super) async fn ensure_linearizable(&mut self) -> Result<()> {
        let core = self.core;
        match self.proof {
            ReadProof::ByReadIndex => {}
            // The answer may contain writes that the leader has not applied yet, so it must wait for the leader.
            ReadProof::OnStandby { index } => {
                if mark_if("standby-ahead-of-read-index", core.raft.state().observed_index() > index) {
                    core.state.linearize().await?;
                }
            }
            ReadProof::ByCommit { term } => {
                core.state.linearize().await?;
                if mark_if("term-changed-during-proof", core.node.active_term() != Some(term)) {
                    return Err(Error::Conflict);
                }
                self.proof = ReadProof::ByReadIndex;
            }
        }
        Ok(())
    }

    /// Returns whether an attempt whose transaction has no writes can be repeated. This includes POSTs that only read,
    /// such as a decryption. Other writes to `sys/`, such as a restore, may have commits of their own.
    fn is_repeatable(&self) -> bool {
        let target = &self.state.target;
        is_read(self.request) || is_single_commit(self.request, target.endpoint) || target.is_read_only()
    }

    /// Returns whether the attempt ends without a commit, and has no other effect that a repetition would double.
    fn has_no_effect(&self, done: &Result<AttemptResult>) -> bool {
        let target = &self.state.target;
        let reads = is_read(self.request) || target.endpoint.is_some() && target.is_read_only();
        match done.as_ref().map(|done| &done.next) {
            // A backend's response, such as an error document of ACME, counts no failed login.
            Ok(NextStep::Respond(_)) if target.endpoint.is_none() && target.is_login() => self.txn.is_read_only(),
            // Failed logins are counted, and the audit log has the refusal.
            _ if target.is_login() || self.is_refused => false,
            Ok(NextStep::Respond(_)) => {
                let is_own = matches!(target.endpoint, Some(BuiltinEndpoint::Token(_) | BuiltinEndpoint::Identity(_)));
                self.txn.is_read_only() && (reads || is_own)
            }
            Err(Error::Denied(_)) => true,
            // Some writes to `sys/` have commits of their own before they fail.
            Err(Error::Invalid(_) | Error::Forbidden(_) | Error::Absent | Error::Internal(_)) => {
                reads || is_single_commit(self.request, target.endpoint)
            }
            _ => false,
        }
    }

    /// Checks the reads of an attempt without a commit. It has read its records one after the other, so a write in
    /// between can make a valid token look revoked, or a secret look damaged.
    ///
    /// # Errors
    /// [`Error::Conflict`] if one of the records has changed.
    pub(super) async fn check_reads(&mut self, error: Option<&Error>) -> Result<()> {
        plant!("reads-not-checked", return Ok(()));
        // A read of a record that changes all the time must get its answer in the end, unless that is an internal error.
        let has_failed = matches!(error, Some(Error::Internal(_)));
        let may_repeat = has_failed || self.state.outdated_attempts < self.core.runtime.limits.conflict_retries;
        if may_repeat && self.txn.raw_txn().is_outdated().await? {
            mark("torn-read");
            self.state.outdated_attempts += 1;
            return Err(Error::Conflict);
        }
        Ok(())
    }
}
