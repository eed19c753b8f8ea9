//! Applies the rate limits to the requests of this node, and on the active node to the reads of standbys.

use std::sync::Arc;

use bytes::Bytes;

use crate::Core;
use crate::api::path_case;
use crate::request::authorize::RouteMatch;
use crate::request::counted_reads::{CountReply, CountedRead};
use crate::request::pipeline::namespace::locate;
use crate::request::pipeline::progress::RequestState;
use crate::request::rate_limits::{Allowance, CountMode, QuotaId, QuotaRules, RateDecision, RateLimit};
use holdfast_backend::logical::{Error, Request, Result};
use holdfast_base::runtime::box_in_place;
use holdfast_base::runtime::failpoint::plant;
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::barrier::BarrierTxn;
use holdfast_raft::divergence;
use holdfast_raft::transport::MessageType;

/// Counts the request for the rate limits, and refuses it if it exceeds one.
pub(super) async fn check_rate_limits(
    core: &Core,
    unsealed: &UnsealedKeys,
    txn: &mut BarrierTxn,
    request: &Request,
    routed: Option<&RouteMatch>,
    progress: &mut RequestState,
) -> Result<()> {
    let all = core.limits.quota_rules(unsealed).await?;
    let rules = find_rules(core, &all, unsealed, txn, request, routed).await?;
    if rules.is_empty() {
        return Ok(());
    }
    // The standby has learnt of this rule only with its read index, so the active node has not counted the request.
    if progress.on_standby {
        return Err(Error::Standby);
    }
    let counted = core.limits.recent_counts.take(&request.id);
    plant!("forwarded-read-counted-twice", let counted = None);
    let allowance = counted.or_else(|| core.limits.count_for_rules(request, &rules, CountMode::Always));
    apply_allowance(&all, request, allowance, progress)
}

/// Notes the headers for a request that was counted, or returns its refusal.
pub(super) fn apply_allowance(
    all: &QuotaRules,
    request: &Request,
    allowance: Option<Allowance>,
    progress: &mut RequestState,
) -> Result<()> {
    match allowance.map(|allowance| all.decide(request, allowance)) {
        None => Ok(()),
        Some(RateDecision::Allowed(headers)) => {
            progress.rate_headers = headers;
            Ok(())
        }
        // The active node audits all refusals.
        Some(RateDecision::Refused { audited: true, .. }) if progress.on_standby => Err(Error::Standby),
        Some(RateDecision::Refused { error, audited }) => {
            progress.skips_audit = !audited;
            Err(error)
        }
    }
}

/// Returns the rules that count a request.
pub(super) async fn find_rules<'a>(
    core: &Core,
    all: &'a QuotaRules,
    unsealed: &UnsealedKeys,
    txn: &mut BarrierTxn,
    request: &Request,
    routed: Option<&RouteMatch>,
) -> Result<Vec<&'a (QuotaId, RateLimit)>> {
    if !all.may_limit(request) {
        return Ok(Vec::new());
    }
    // Most requests do not come here, so their future need not have room for these calls.
    let mut caseless = Vec::new();
    if let Some(RouteMatch { mount, rest, .. }) = routed {
        let contract = path_case::find_contract(&core.mounts, &request.path, mount, rest);
        caseless = box_in_place(|| path_case::caseless_segments(&core.mounts, txn, contract, mount, rest)).await?;
    }
    box_in_place(|| core.limits.find_rules(all, unsealed, txn, request, routed, &caseless)).await
}

/// Counts the reads of standbys whenever this node is active.
pub fn serve_counted_reads(core: &Core) {
    let (transport, core) = (core.raft.transport(), core.clone());
    transport.register_by_type(
        MessageType::CountedReads,
        Arc::new(move |_, message| {
            let core = core.clone();
            Box::pin(async move {
                let deadline = core.raft.timing().max_leaderless_time();
                let reply = tokio::time::timeout(deadline, count_reads(&core, &message)).await;
                reply.map_err(|_| "no quorum answered in time")?.map_err(|error| error.to_string())
            })
        }),
    );
}

async fn count_reads(core: &Core, message: &[u8]) -> Result<Bytes> {
    let malformed = |error: postcard::Error| Error::Internal(format!("malformed list of reads: {error}"));
    let (reads, question) = postcard::take_from_bytes::<Vec<CountedRead>>(message).map_err(malformed)?;
    let unsealed = core.node.require_unsealed().await?;
    let term = core.node.active_term().ok_or(Error::Standby)?;
    let all = core.limits.quota_rules(&unsealed).await?;
    let mut allowances = Vec::with_capacity(reads.len());
    // The counts come before the read index: if the quorum is slow, the standby forwards the reads meanwhile.
    for read in reads {
        let (id, request) = (read.id, read.into_request());
        let (namespace, request) = locate(core, &request).await?;
        let mut txn = core.state.begin_in(&unsealed, namespace.id());
        let routed = core.mounts.route_in(&unsealed, namespace.id(), &request).await?;
        let rules = find_rules(core, &all, &unsealed, &mut txn, &request, routed.as_ref()).await?;
        let counting = CountMode::Always;
        plant!("standby-reads-not-counted", let counting = CountMode::OnlyIfRefused);
        let allowance = core.limits.count_for_rules(&request, &rules, counting);
        if let Some(allowance) = allowance.filter(|allowance| allowance.allowed) {
            core.limits.recent_counts.insert(id, allowance);
        }
        allowances.push(allowance);
    }
    let read_index = core.raft.read_index_for_peer().await.map_err(|_| Error::Standby)?;
    let answer = divergence::answer(&core.raft, question, read_index).await.map_err(|_| Error::Standby)?;
    // Another leader in between could have changed the rules.
    if !core.node.is_active_in(term) {
        return Err(Error::Standby);
    }
    let reply = postcard::to_extend(&CountReply { read_index, allowances }, Vec::new()).map_err(malformed)?;
    Ok([reply, answer].concat().into())
}
