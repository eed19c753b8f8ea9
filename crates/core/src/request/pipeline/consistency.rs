//! Ensures that a request sees all acknowledged writes, and that its reads belong to one state.

use crate::Core;
use crate::api::BuiltinEndpoint;
use crate::request::external::NextStep;
use crate::request::pipeline::dispatch::AttemptResult;
use crate::request::pipeline::election::linearize_after_election;
use crate::request::pipeline::progress::RequestState;
use holdfast_backend::logical::{Error, Operation, Request, Result};
use holdfast_base::runtime::failpoint::{mark, mark_if, plant};
use holdfast_raft::barrier::BarrierTxn;

/// Proof that a request has seen all writes that were acknowledged before it.
///
/// One proof is a read index, which a quorum confirms. Another proof, without this extra round, is the commit of a
/// transaction that is bound to a term in which this node was already active when the request began. It is a proof for
/// three reasons. This node has applied the term's first entry, and so all entries of earlier terms. It has applied
/// every write that it acknowledged itself. And if a later leader had acknowledged a write before the request began, no
/// quorum would have accepted this commit. An answer without such a commit (a refusal, or a write that changes nothing)
/// is proven by a read index afterwards, in the same term.
pub(super) enum ReadProof {
    /// A quorum has confirmed a read index.
    ByReadIndex,
    /// The commit of the transaction will be the proof.
    ByCommit {
        /// Term that the transaction is bound to.
        term: u64,
    },
}

/// Returns whether a request most likely does nothing but one commit of its transaction. This is true for all writes
/// except those to `sys/`.
pub(super) fn is_single_commit(request: &Request, endpoint: Option<BuiltinEndpoint>) -> bool {
    let writes =
        matches!(request.operation, Operation::Create | Operation::Update | Operation::Patch | Operation::Delete);
    writes && !matches!(endpoint, Some(BuiltinEndpoint::System(_)))
}

/// Gets a read index before the request reads anything. `term` is the term in which this node was active before.
pub(super) async fn acquire_read_index(core: &Core, term: Option<u64>, progress: &RequestState) -> Result<ReadProof> {
    if progress.target.reads_local_data() {
        Box::pin(linearize_after_election(core)).await?;
        // The cluster may have been sealed during the wait.
        core.node.require_unsealed().await?;
        return Ok(ReadProof::ByReadIndex);
    }
    let linearized = core.state.linearize().await;
    plant!("deposed-node-serves-read", let term = core.node.active_term());
    match linearized {
        // In an emergency, a node must be able to seal itself without a quorum, based on its own state.
        _ if progress.target.is_for_this_node() => {}
        // A deposed node gets the index from its successor. It must start again, with the keys and the seal of that index.
        Ok(()) if core.node.active_term() != term => {
            return Err(Error::Conflict);
        }
        linearized => linearized?,
    }
    Ok(ReadProof::ByReadIndex)
}

/// Ensures that the request has seen all writes that were acknowledged before it began.
pub(super) async fn ensure_linearizable(core: &Core, proof: &mut ReadProof) -> Result<()> {
    let ReadProof::ByCommit { term } = *proof else { return Ok(()) };
    core.state.linearize().await?;
    if mark_if("term-changed-during-proof", core.node.active_term() != Some(term)) {
        return Err(Error::Conflict);
    }
    *proof = ReadProof::ByReadIndex;
    Ok(())
}

/// Returns whether an attempt whose transaction has no writes can be repeated. This includes POSTs that only read, such as
/// a decryption. Other writes to `sys/`, such as a restore, may have commits of their own.
pub(super) fn is_repeatable(request: &Request, progress: &RequestState) -> bool {
    is_read(request) || is_single_commit(request, progress.target.endpoint) || progress.target.is_read_only()
}

/// Replaces an internal error if a copy or a restore has replaced the state since `epoch`. The new state may have other
/// keys, so the request could not decrypt its records.
pub(super) fn explain_if_replaced(
    core: &Core,
    request: &Request,
    progress: &RequestState,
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
    let may_have_run = progress.audit_receipt.is_some() || progress.target.anonymous_handler(request).is_some();
    if may_have_run && !is_read(request) { Error::Unknown(text.into()) } else { Error::Unavailable(text.into()) }
}

fn is_read(request: &Request) -> bool {
    request.operation == Operation::Read || request.operation.lists()
}

/// Returns whether an attempt ends without a commit, and has no other effect that a repetition would double.
pub(super) fn has_no_effect(
    txn: &BarrierTxn,
    request: &Request,
    done: &Result<AttemptResult>,
    progress: &RequestState,
) -> bool {
    let reads = is_read(request) || progress.target.endpoint.is_some() && progress.target.is_read_only();
    match done {
        // A backend's response, such as an error document of ACME, counts no failed login.
        Ok(AttemptResult { next: NextStep::Respond(_), .. })
            if progress.target.endpoint.is_none() && progress.target.is_login() =>
        {
            txn.is_read_only()
        }
        // Failed logins are counted, and the audit log has the refusal.
        _ if progress.target.is_login() || progress.is_refused => false,
        Ok(AttemptResult { next: NextStep::Respond(_), .. }) => {
            txn.is_read_only()
                && (reads
                    || matches!(
                        progress.target.endpoint,
                        Some(BuiltinEndpoint::Token(_) | BuiltinEndpoint::Identity(_))
                    ))
        }
        Err(Error::Denied(_)) => true,
        // Some writes to `sys/` have commits of their own before they fail.
        Err(Error::Invalid(_) | Error::Forbidden(_) | Error::Absent | Error::Internal(_)) => {
            reads || is_single_commit(request, progress.target.endpoint)
        }
        _ => false,
    }
}

/// Checks the reads of an attempt without a commit. It has read its records one after the other, so a write in between
/// can make a valid token look revoked, or a secret look damaged.
///
/// # Errors
/// [`Error::Conflict`] if one of the records has changed.
pub(super) async fn check_reads(
    core: &Core,
    txn: &mut BarrierTxn,
    error: Option<&Error>,
    progress: &mut RequestState,
) -> Result<()> {
    plant!("reads-not-checked", return Ok(()));
    // A read of a record that changes all the time must get its answer in the end, unless that is an internal error.
    let has_failed = matches!(error, Some(Error::Internal(_)));
    let may_repeat = has_failed || progress.outdated_attempts < core.runtime.limits.conflict_retries;
    if may_repeat && txn.raw_txn().is_outdated().await? {
        mark("torn-read");
        progress.outdated_attempts += 1;
        return Err(Error::Conflict);
    }
    Ok(())
}
