//! Applies the rate limits to the requests of this node, and on the active node to the reads of standbys.

use std::sync::Arc;

use bytes::Bytes;

use crate::Core;
use crate::api::path_case;
use crate::request::authorize::RouteMatch;
use crate::request::counted_reads::{CountReply, CountedRead};
use crate::request::pipeline::attempt::Attempt;
use crate::request::pipeline::consistency::ReadProof;
use crate::request::pipeline::namespace::locate;
use crate::request::pipeline::progress::RequestState;
use crate::request::rate_limits::{Allowance, CountMode, QuotaId, QuotaRules, RateDecision, RateLimit};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::runtime::box_in_place;

use holdfast_raft::transport::MessageKind;
use holdfast_raft::types::Incarnation;

impl Attempt<'_> {
    /// Counts the request for the rate limits, once in all its attempts, and refuses it if it exceeds one.
    pub(super) async fn check_rate_limits(&mut self, routed: Option<&RouteMatch>) -> Result<()> {
        if self.state.rate_counted {
            return Ok(());
        }
        let (limits, request) = (&self.core.limits, self.request);
        let all = limits.quota_rules(self.unsealed).await?;
        let rules = self.find_rate_limits(&all, routed).await?;
        if !rules.is_empty() {
            // The standby has learnt of this rule only with its read index, so the active node has not counted the request.
            if self.state.on_standby {
                return Err(Error::Standby);
            }
            let counted = limits.recent_counts.take(&request.id);
            self.apply_allowance(&all, counted.or_else(|| limits.count_for_rules(request, &rules, CountMode::Always)))?;
        }
        self.state.rate_counted = true;
        Ok(())
    }

    /// Notes the headers for a request that was counted, or returns its refusal.
    pub(super) fn apply_allowance(&mut self, all: &QuotaRules, allowance: Option<Allowance>) -> Result<()> {
        match allowance.map(|allowance| all.decide(self.request, allowance)) {
            None => {}
            Some(RateDecision::Allowed(headers)) => self.state.rate_headers = headers,
            // The active node audits all refusals.
            Some(RateDecision::Refused { audited: true, .. }) if self.state.on_standby => return Err(Error::Standby),
            Some(RateDecision::Refused { error, audited }) => {
                self.state.skips_audit = !audited;
                return Err(error);
            }
        }
        Ok(())
    }

    /// Returns the rules that count the request.
    pub(super) async fn find_rate_limits<'a>(
        &mut self,
        all: &'a QuotaRules,
        routed: Option<&RouteMatch>,
    ) -> Result<Vec<&'a (QuotaId, RateLimit)>> {
        let Attempt { core, request, unsealed, .. } = *self;
        if !all.may_limit(request) {
            return Ok(Vec::new());
        }
        // Most requests do not come here, so their future need not have room for these calls.
        let (txn, mut caseless) = (&mut self.txn, Vec::new());
        if let Some(RouteMatch { mount, rest, .. }) = routed {
            let contract = path_case::find_contract(core, &request.path, mount, rest);
            caseless = box_in_place(|| path_case::caseless_segments(&core.mounts, txn, contract, mount, rest)).await?;
        }
        box_in_place(|| core.limits.find_rules(all, unsealed, txn, request, routed, &caseless)).await
    }
}

/// Counts the reads of standbys whenever this node is active.
pub fn serve_counted_reads(core: &Core) {
    let (transport, core) = (core.raft.transport(), core.clone());
    transport.register(
        MessageKind::CountedReads,
        Arc::new(move |peer, message| {
            let core = core.clone();
            Box::pin(async move {
                let deadline = core.raft.timing().max_leaderless_time();
                let reply = tokio::time::timeout(deadline, count_reads(&core, peer.incarnation, &message)).await;
                reply.map_err(|_| "no quorum answered in time")?.map_err(|error| error.to_string())
            })
        }),
    );
}

async fn count_reads(core: &Core, standby: Incarnation, message: &[u8]) -> Result<Bytes> {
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

        let routed = core.mounts.route_in(&unsealed, namespace.id(), &request).await?;
        let mut state = RequestState { namespace, ..RequestState::default() };
        let mut trial = Attempt::begin(core, &request, &mut state, &unsealed, ReadProof::ByReadIndex);
        let rules = trial.find_rate_limits(&all, routed.as_ref()).await?;
        let allowance = core.limits.count_for_rules(&request, &rules, CountMode::Always);
        if let Some(allowance) = allowance.filter(|allowance| allowance.allowed) {
            core.limits.recent_counts.insert(id, allowance);
        }
        allowances.push(allowance);
    }
    let (read_index, answer) = core.raft.answer_read_question(standby, question).await.map_err(|_| Error::Standby)?;
    // Another leader in between could have changed the rules.
    if !core.node.is_active_in(term) {
        return Err(Error::Standby);
    }
    let reply = postcard::to_extend(&CountReply { read_index, allowances }, Vec::new()).map_err(malformed)?;
    Ok([reply, answer].concat().into())
}
