//! The processing of a request from its token to its answer. The order of the steps is enforced by types: a step that
//! needs an earlier check takes a value that only this check can create ([`Unsealed`], [`Caller`], [`Authorized`],
//! [`Audited`]).

mod admission;
mod standby;

pub use admission::{BodyLimit, admit, refuse};

use std::sync::Arc;

use serde_json::Value;

use crate::api::endpoint::{Door, Open, is_for_all};
use crate::api::sys::help::help;
use crate::api::{self, Found, identity, spelling, sys, token};
use crate::backend::view::MountView;
use crate::backend::{Call, Effect, endpoint};
use crate::barrier::BarrierTxn;
use crate::catalog;
use crate::core::Core;
use crate::limits;
use crate::logical::route::{Access, Audit, Node, Verb, Wrapping};
use crate::logical::{Error, Operation, Request, Response, Result};
use crate::mounts::table::Mount;
use crate::replication::refusal;
use crate::request::audit::Audited;
use crate::request::authorize::{AccessRequest, Authorized, Caller, Routed};
use crate::request::external::Next;
use crate::request::lease_counts::Given;
use crate::request::pipeline::admission::keep_to_rate;
use crate::request::pipeline::standby::{leave_to_active, serve_as_standby};
use crate::request::rate_limits::{Counted, Counting};
use crate::request::upgrades::await_upgrades;
use crate::request::wrap::ends_own_token;
use crate::runtime::point::{mark, marked};
use crate::state::Unsealed;
use crate::telemetry::{Metric, Part, Times};

/// Proof that a request has seen all writes that were acknowledged before it.
///
/// One proof is a read index, which a quorum confirms. Another proof, without this extra round, is the commit of a
/// transaction that is bound to a term in which this node was already active when the request began. It is a proof for
/// three reasons. This node has applied the term's first entry, and so all entries of earlier terms. It has applied
/// every write that it acknowledged itself. And if a later leader had acknowledged a write before the request began, no
/// quorum would have accepted this commit. An answer without such a commit (a refusal, or a write that changes nothing)
/// is proven by a read index afterwards, in the same term.
pub(crate) enum Proof {
    /// A quorum has confirmed a read index.
    Given,
    /// The commit of the transaction will be the proof.
    ByCommit {
        /// Term that the transaction is bound to.
        term: u64,
    },
}

/// Returns whether a request most likely does nothing but one commit of its transaction. This is true for all writes
/// except those to `sys/`.
fn commits(request: &Request, endpoint: Option<Found>) -> bool {
    let writes =
        matches!(request.operation, Operation::Create | Operation::Update | Operation::Patch | Operation::Delete);
    writes && !matches!(endpoint, Some(Found::System(_)))
}

/// State of a request that is kept from one attempt to the next.
#[derive(Default)]
pub(crate) struct Progress {
    /// Endpoint, if it is one of the server's own.
    endpoint: Option<Found>,
    /// Endpoint, if it belongs to a backend. It is known as soon as the mount is known.
    row: Option<&'static endpoint::Endpoint>,
    /// Mount of `row`.
    mount: Option<Arc<Mount>>,
    /// Properties of the operation on the endpoint.
    verb: Option<&'static Verb>,
    /// Whether a use of the token was counted. This happens only once, even if the request is retried after conflicts.
    spent: bool,
    /// Answer of another service.
    told: Option<Value>,
    /// Number of questions to other services.
    questions: usize,
    /// Number of attempts whose reads were outdated before their answer.
    outdated: u32,
    /// Whether the check of the token and its policies has refused this attempt. Its reads were checked then.
    is_refused: bool,
    /// Proof that an audit device has accepted the request's entry. This also happens only once.
    audited: Option<Audited>,
    /// Whether the request gets no further audit entry: no device has accepted the first one, or a rate limit without
    /// audit has refused the request.
    unaudited: bool,
    /// Whether the rate limits have counted the request. This also happens only once.
    counted: bool,
    /// Whether this node serves the request as a standby.
    pub(crate) stands_in: bool,
    /// Whether this node answers with its own view, because the cluster has no quorum.
    is_alone: bool,
    /// Headers of the answer from the rate limits.
    headers: Vec<(&'static str, String)>,
    /// Time that each part of the request took.
    times: Times,
}

impl Progress {
    /// Finds the endpoint of a request to a backend. Later calls for the same mount do nothing.
    pub(crate) fn route(&mut self, routed: &Routed, operation: Operation) {
        if self.mount.as_ref().is_some_and(|mount| Arc::ptr_eq(mount, &routed.mount)) {
            return;
        }
        self.mount = Some(Arc::clone(&routed.mount));
        let Some(backend) = catalog::find(&routed.mount.kind, &routed.mount.options) else { return };
        self.row = backend.find(&routed.rest);
        self.verb = self.row.and_then(|row| row.verb(operation)).map(|served| &served.verb);
    }

    /// Returns whether the node that gets the request must serve it, even if it is not the active one.
    fn is_for_this_node(&self) -> bool {
        self.is_alone || self.verb.is_some_and(|verb| verb.node == Node::This)
    }

    /// Returns whether any unsealed node may serve the request.
    pub(crate) fn is_for_any_node(&self) -> bool {
        self.verb.is_some_and(|verb| verb.node == Node::Any)
    }

    /// Returns whether the request reads information that only this node has.
    fn asks_this_node(&self) -> bool {
        self.verb.is_some_and(|verb| verb.node == Node::This && verb.operation == Operation::Read)
    }

    /// Returns the proof that an audit device has accepted the request's entry.
    fn audited(&self) -> Result<&Audited> {
        self.audited.as_ref().ok_or_else(|| Error::Internal("a request continued without its audit entry".into()))
    }

    /// Returns the endpoint of a request to `sys/`.
    fn system_endpoint(&self) -> Option<&'static api::endpoint::Endpoint> {
        match self.endpoint {
            Some(Found::System(endpoint)) => endpoint,
            _ => None,
        }
    }

    /// Returns the function that serves the request without a check of its token, if there is one.
    fn open(&self, request: &Request) -> Option<Open> {
        self.system_endpoint()?.verb(request.operation)?.serve.open.filter(|open| open.lets(request))
    }

    /// Returns whether all operations of the path work without a token. Then an unsupported operation is refused
    /// without a check of the token.
    fn is_for_all(&self, request: &Request) -> bool {
        request.operation != Operation::Help && self.system_endpoint().is_some_and(is_for_all)
    }

    /// Returns whether the request needs no token but runs in a transaction, like a login.
    fn is_login(&self, request: &Request) -> bool {
        let served = self.system_endpoint().and_then(|endpoint| endpoint.verb(request.operation));
        let has_function = served.is_some_and(|served| served.serve.open.is_some());
        self.verb.is_some_and(|verb| verb.access == Access::Open) && !has_function
    }

    /// Returns whether the request deletes data. Such requests are served even if the disk is nearly full, because they
    /// free space and because a revocation cannot wait.
    fn frees_space(&self) -> bool {
        self.verb.is_some_and(|verb| verb.frees_space)
    }

    /// Returns what the endpoint does with a wrapping token, whatever the operation is.
    fn wrapping(&self) -> Wrapping {
        let served = self.system_endpoint().and_then(|endpoint| endpoint.verb(Operation::Update));
        served.map_or(Wrapping::None, |served| served.wrapping)
    }

    /// Returns whether a DR secondary serves the request.
    fn is_for_secondary(&self, request: &Request) -> bool {
        let reads = request.operation == Operation::Read;
        self.verb.is_some_and(|verb| verb.on_secondary)
            || reads && crate::runtime::point::mutant("secondary-serves-reads")
    }

    fn audit(&self) -> Audit {
        self.verb.map_or(Audit::Strict, |verb| verb.audit)
    }

    /// Returns whether any valid token is sufficient, without a policy. The request then does not count as a use of the
    /// token.
    fn is_free(&self) -> bool {
        self.verb.is_some_and(|verb| matches!(verb.access, Access::AnyToken | Access::Open))
    }
}

/// Result of an attempt before its commit.
pub(crate) struct Carried {
    authorized: Authorized,
    pub(crate) next: Next,
}

/// Serves a request.
///
/// # Errors
/// [`Error::Standby`] if the active node must serve the request; otherwise the error for the client.
pub async fn handle(core: &Core, request: &Request) -> Result<Response> {
    let endpoint = api::find(&request.path);
    let verb = endpoint.and_then(|endpoint| endpoint.verb(request.operation));
    let times = Times::begin(core.runtime.clock.boot());
    let is_alone = verb.is_some_and(|verb| verb.alone_too) && core.node.no_quorum().is_some();
    let mut progress = Progress { endpoint, verb, times, is_alone, ..Progress::default() };
    let synced = core.metrics.synced();
    let outcome = serve(core, request, &mut progress).await.map_err(|error| core.node.explain_if_removed(error));
    core.tell_times(request, &progress.times, synced, outcome.as_ref().err());
    match outcome {
        // These errors get no headers here. The caller of this function handles the first two: it forwards or retries
        // the request. The last one has its own headers.
        Err(error @ (Error::Standby | Error::Conflict | Error::TooMany { .. })) => Err(error),
        Err(error) if !progress.headers.is_empty() => {
            Err(Error::With { error: Box::new(error), headers: progress.headers })
        }
        outcome => outcome,
    }
}

async fn serve(core: &Core, request: &Request, progress: &mut Progress) -> Result<Response> {
    let _in_flight = core.traffic.in_flight.begin(request, core.runtime.clock.now());
    let open = progress.open(request);
    if open.is_some() && (progress.is_for_this_node() || core.node.is_active()) {
        progress.headers = Box::pin(keep_to_rate(core, request, Counting::Always)).await?;
        progress.counted = true;
    }
    let is_silent = open.is_some() && progress.audit() == Audit::Silent;
    let needs_entry = open.is_some_and(|open| open.door != Door::Unsure) && !is_silent;
    if needs_entry && (progress.is_for_this_node() || core.node.is_active()) {
        progress.audited = Some(Box::pin(core.audit_early(request, progress.audit(), None)).await?);
        spent(core, progress, Part::Audit);
    }
    let answer = match open {
        // Without this check, a node that has just become active would serve the request without an audit entry.
        Some(_) if needs_entry && progress.audited.is_none() => {
            Some(Err(core.node.unsealed().await.err().unwrap_or(Error::Standby)))
        }
        Some(_) if !core.replication.serves_now() && !progress.is_for_secondary(request) => Some(Err(refusal())),
        Some(open) => Box::pin(open.run(progress.system_endpoint(), core, request)).await.transpose(),
        None if progress.verb.is_none() && progress.is_for_all(request) => Some(Err(Error::Unsupported)),
        None => None,
    };
    spent(core, progress, Part::Engine);
    let outcome = match answer {
        Some(answer) if is_silent => return answer,
        Some(answer) => answer,
        None => attempts(core, request, progress).await,
    };
    let outcome = outcome.map(|mut response| {
        response.headers.append(&mut progress.headers);
        response
    });
    if progress.unaudited {
        return outcome;
    }
    let has_answer = outcome.is_ok();
    let outcome = core.audit_outcome(request, progress.verb, progress.audited.as_ref(), outcome).await;
    spent(core, progress, Part::Audit);
    match outcome {
        // The audit devices of this node refuse the entry, but those of the active node may accept it.
        Err(_) if progress.stands_in && has_answer => Err(Error::Standby),
        outcome => outcome,
    }
}

/// Adds the time since the last step of the request to this part.
pub(crate) fn spent(core: &Core, progress: &mut Progress, part: Part) {
    progress.times.spent(part, core.runtime.clock.boot());
}

/// Repeats the request until an attempt has no conflict with other requests.
async fn attempts(core: &Core, request: &Request, progress: &mut Progress) -> Result<Response> {
    let (mut line, retries) = (None, core.runtime.limits.conflict_retries);
    let mut conflicts = 0;
    loop {
        match attempt(core, request, progress).await {
            Ok(None) => continue,
            Err(Error::Standby) if marked("deposed-after-use", progress.spent) => {
                let text =
                    "this node lost its leadership: the request had no effect, but it counts as a use of its token";
                return Err(Error::Unavailable(text.into()));
            }
            Err(Error::Standby) if progress.asks_this_node() => {
                let text = "this node cannot check the token: there is no active node, or the token has a limited \
                            number of uses, which only the active node counts";
                return Err(Error::Unavailable(text.into()));
            }
            Err(Error::Conflict) if conflicts < retries => {}
            Err(Error::Conflict) if line.is_none() => {
                mark("conflicts-queue");
                line = Some(core.traffic.conflicts.wait(&request.path).await);
                spent(core, progress, Part::Queue);
            }
            Err(Error::Conflict) if conflicts < 2 * retries => {}
            Err(Error::Conflict) => return Err(Error::Unavailable("too many conflicting writes".into())),
            Ok(Some(response)) => return Ok(response),
            Err(error) => return Err(error),
        }
        conflicts += 1;
    }
}

/// Makes one attempt. Returns `None` if another service was asked: the next attempt then has its answer.
async fn attempt(core: &Core, request: &Request, progress: &mut Progress) -> Result<Option<Response>> {
    let unsealed = core.node.unsealed().await?;
    if !core.replication.serves().await && !progress.is_for_secondary(request) {
        return Err(refusal());
    }
    let term = core.node.active_in();
    progress.stands_in = term.is_none() && !progress.is_for_this_node();
    if progress.stands_in {
        return Box::pin(serve_as_standby(core, &unsealed, request, progress)).await.map(Some);
    }
    let proof = match term.filter(|_| commits(request, progress.endpoint)) {
        Some(term) => Ok(Proof::ByCommit { term }),
        None => read_first(core, progress).await,
    };
    spent(core, progress, Part::Quorum);
    let mut proof = proof?;
    let mut txn = core.state.begin(&unsealed);
    if let Proof::ByCommit { term } = proof {
        txn.below().bind_to_term(term);
    }
    let epoch = txn.below().epoch();
    let done = carry_out(core, &unsealed, &mut txn, request, &mut proof, progress).await;
    let only_reads = matches!(request.operation, Operation::Read | Operation::List) && txn.is_read_only();
    if marked("restored-during-read", only_reads && core.raft.state().is_replaced_since(epoch)) {
        // A snapshot was restored during the request: the old state allowed the request, but the answer contains the
        // new state.
        return Err(Error::Conflict);
    }
    let mut checked = Ok(());
    if has_no_effect(&txn, request, &done, progress) {
        let has_failed = matches!(done, Err(Error::Internal(_)));
        checked = check_reads(core, &mut txn, has_failed, progress).await;
    }
    let skips_proof = done.is_err() && crate::runtime::point::mutant("refusal-without-proof");
    if (done.is_err() || txn.is_read_only()) && !skips_proof {
        let proven = prove(core, &mut proof).await;
        spent(core, progress, Part::Quorum);
        proven?;
    }
    // The store may be ahead of the views. The proof has waited for them, so the next attempt finds the new records.
    checked?;
    let Carried { authorized, next } = done?;
    let response = match next {
        Next::Answer(response) => {
            let committed = core.state.commit(txn).await;
            spent(core, progress, Part::Raft);
            committed?;
            response
        }
        Next::Ask(mount, question) => {
            progress.questions += 1;
            if progress.questions > limits::QUESTIONS_MAX {
                return Err(Error::Internal("a backend has asked other services too many questions".into()));
            }
            // The future is boxed, because most requests ask no other service and do not need space for it.
            let told = Box::pin(core.ask_outside(&unsealed, &mount, &question)).await;
            spent(core, progress, Part::Outside);
            progress.told = Some(told?);
            return Ok(None);
        }
        Next::Act(intent) => {
            let done = Box::pin(core.act_outside(&unsealed, txn, request, &authorized, intent)).await;
            spent(core, progress, Part::Outside);
            done?
        }
    };
    if response.upgrades {
        Box::pin(await_upgrades(core, &unsealed)).await;
        spent(core, progress, Part::Raft);
    }
    Ok(Some(response))
}

/// Returns whether an attempt ends without a commit, and has no other effect that a repetition would double.
pub(crate) fn has_no_effect(txn: &BarrierTxn, request: &Request, done: &Result<Carried>, progress: &Progress) -> bool {
    let reads = matches!(request.operation, Operation::Read | Operation::List);
    match done {
        // Failed logins are counted, and the audit log has the refusal.
        _ if progress.is_login(request) || progress.is_refused => false,
        Ok(Carried { next: Next::Answer(_), .. }) => {
            txn.is_read_only() && (reads || matches!(progress.endpoint, Some(Found::Token(_) | Found::Identity(_))))
        }
        Err(Error::Denied(_)) => true,
        // Some writes to `sys/` have commits of their own before they fail.
        Err(Error::Invalid(_) | Error::Forbidden(_) | Error::Absent | Error::Internal(_)) => {
            reads || commits(request, progress.endpoint)
        }
        _ => false,
    }
}

/// Checks the reads of an attempt without a commit. It has read its records one after the other, so a write in between
/// can make a valid token look revoked, or a secret look damaged.
///
/// # Errors
/// [`Error::Conflict`] if one of the records has changed.
pub(crate) async fn check_reads(
    core: &Core,
    txn: &mut BarrierTxn,
    has_failed: bool,
    progress: &mut Progress,
) -> Result<()> {
    // A read of a record that changes all the time must get its answer in the end, unless that is an internal error.
    let may_repeat = has_failed || progress.outdated < core.runtime.limits.conflict_retries;
    if may_repeat && !crate::runtime::point::mutant("reads-not-checked") && txn.below().is_outdated().await? {
        mark("torn-read");
        progress.outdated += 1;
        return Err(Error::Conflict);
    }
    Ok(())
}

/// Gets a read index before the request reads anything.
async fn read_first(core: &Core, progress: &Progress) -> Result<Proof> {
    match core.state.linearize().await {
        // In an emergency, a node must be able to seal itself without a quorum, based on its own state.
        Err(_) if progress.is_for_this_node() && !progress.asks_this_node() => {}
        linearized => linearized?,
    }
    Ok(Proof::Given)
}

/// Serves a request from the check of its token to its answer, without the commit.
pub(crate) async fn carry_out(
    core: &Core,
    unsealed: &Unsealed,
    txn: &mut BarrierTxn,
    request: &Request,
    proof: &mut Proof,
    progress: &mut Progress,
) -> Result<Carried> {
    // The read index may have brought a demotion.
    if marked("demoted-during-request", !core.replication.serves_now() && !progress.is_for_secondary(request)) {
        return Err(refusal());
    }
    let began = core.runtime.clock.boot();
    let routed = core.mounts.routed(unsealed, request).await?;
    if !std::mem::replace(&mut progress.counted, true) {
        keep_to_limits(core, unsealed, txn, request, routed.as_ref(), progress).await?;
    }
    if let Some(routed) = routed.as_ref().filter(|_| progress.endpoint.is_none()) {
        progress.route(routed, request.operation);
    }
    if let Some(routed) = routed.as_ref().filter(|_| progress.is_login(request)) {
        let (authorized, mount) = (Ok(core.open_to_anybody(txn, routed, request)), Some(&routed.mount));
        audit_once(core, unsealed, request, None, mount, &authorized, progress).await?;
        return answer(core, unsealed, txn, request, progress, authorized?).await;
    }
    let (caller, mut authorized) = check(core, unsealed, txn, request, routed.as_ref(), progress).await?;
    for figure in [Metric::CheckToken, Metric::FetchAclAndToken] {
        core.metrics.observe(figure, core.runtime.clock.boot().saturating_sub(began));
    }
    spent(core, progress, Part::Policy);
    let mount = routed.as_ref().map(|routed| &routed.mount);
    if progress.stands_in {
        leave_to_active(&authorized)?;
    }
    // The audit entry names the refusal, so outdated reads must be found before it is written.
    if let Err(refusal) = &authorized {
        check_reads(core, txn, matches!(refusal, Error::Internal(_)), progress).await?;
    }
    progress.is_refused = authorized.is_err();
    audit_once(core, unsealed, request, caller.as_ref(), mount, &authorized, progress).await?;
    let free = authorized.is_err() && crate::runtime::point::mutant("free-denied-use");
    // An allowed unwrap needs no separate count of uses: its commit deletes the token together with the wrapped answer.
    let ends_with_it = |caller: &Caller| progress.wrapping() != Wrapping::None && ends_own_token(caller, request);
    let free = free || progress.is_free() || authorized.is_ok() && caller.as_ref().is_some_and(ends_with_it);
    let is_counted = progress.spent && !crate::runtime::point::mutant("use-taken-each-attempt");
    if !is_counted && !free && consume_use(core, unsealed, caller.as_ref(), progress.audited()?, proof).await? {
        progress.spent = true;
        spent(core, progress, Part::Raft);
        // The count of uses has changed the token's record, so this reads everything again for a complete read set.
        *txn = core.state.begin(unsealed);
        (_, authorized) = check(core, unsealed, txn, request, routed.as_ref(), progress).await?;
    }
    answer(core, unsealed, txn, request, progress, authorized?).await
}

/// Checks the token of a request and the permissions of its caller.
async fn check(
    core: &Core,
    unsealed: &Unsealed,
    txn: &mut BarrierTxn,
    request: &Request,
    routed: Option<&Routed>,
    progress: &Progress,
) -> Result<(Option<Caller>, Result<Authorized>)> {
    let caller = match progress.verb.is_some_and(|verb| verb.needs_operation_token) && core.replication.is_secondary() {
        true => match Box::pin(core.operator(unsealed, txn, request)).await {
            Ok(operator) => Some(operator),
            Err(refusal) => return Ok((None, Err(refusal))),
        },
        false => core.access.authenticate(unsealed, txn, request, progress.wrapping(), progress.spent).await?,
    };
    let operation = match &caller {
        Some(caller) => create_or_update(core, txn, request, routed, caller, progress).await,
        None => Ok(request.operation),
    };
    let authorized = match operation {
        Ok(operation) => {
            let contract = progress.endpoint.map_or(progress.row.map(|row| row.contract()), Found::contract);
            let caseless = match routed.filter(|_| caller.is_some()) {
                Some(Routed { mount, rest, .. }) => spelling::caseless_segments(txn, contract, mount, rest).await?,
                None => Vec::new(),
            };
            let (verb, wrapping) = (progress.verb, progress.wrapping());
            let asked = AccessRequest { request, operation, verb, wrapping, routed, contract, caseless: &caseless };
            core.access.authorize(unsealed, txn, caller.clone(), asked).await
        }
        Err(error) => Err(error),
    };
    Ok((caller, authorized))
}

/// Returns the operation that the policies must allow. On some endpoints a write is a `create` if its object does not exist.
async fn create_or_update(
    core: &Core,
    txn: &mut BarrierTxn,
    request: &Request,
    routed: Option<&Routed>,
    caller: &Caller,
    progress: &Progress,
) -> Result<Operation> {
    let creates = request.operation == Operation::Update && progress.verb.is_some_and(|verb| verb.creates);
    let Some(Routed { mount, rest, .. }) = routed.filter(|_| creates) else { return Ok(request.operation) };
    let exists = match (progress.endpoint, progress.row) {
        (Some(Found::Token(Some(endpoint))), _) => token::role_exists(endpoint, txn, rest).await?,
        (Some(Found::Identity(_)), _) => identity::oidc::exists(txn, mount, rest).await?,
        (None, Some(row)) => {
            let kept = core.mounts.kept(mount);
            let mut view = MountView::new(txn, mount.namespace, &mount.uuid);
            let call = Call {
                caller: Some(&caller.entry),
                cubbyhole: Some(&caller.hash),
                ..core.mounts.call(request, mount, rest, &mut view, &kept)
            };
            endpoint::exists(row, call).await? != Some(false)
        }
        _ => true,
    };
    Ok(if exists { Operation::Update } else { Operation::Create })
}

/// Counts the request for the rate limits, and refuses it if it exceeds one.
async fn keep_to_limits(
    core: &Core,
    unsealed: &Unsealed,
    txn: &mut BarrierTxn,
    request: &Request,
    routed: Option<&Routed>,
    progress: &mut Progress,
) -> Result<()> {
    match core.limits.count_request(unsealed, txn, request, routed).await? {
        None => Ok(()),
        Some(Counted::Allowed(headers)) => {
            progress.headers = headers;
            Ok(())
        }
        Some(Counted::Refused { error, audited }) => {
            progress.unaudited = !audited;
            Err(error)
        }
    }
}

/// Serves an authorized request, without the commit.
async fn answer(
    core: &Core,
    unsealed: &Unsealed,
    txn: &mut BarrierTxn,
    request: &Request,
    progress: &mut Progress,
    authorized: Authorized,
) -> Result<Carried> {
    crate::runtime::point::panic_at(&request.path);
    if progress.frees_space() {
        txn.below().use_reserve();
    }
    let began = core.runtime.clock.boot();
    let done = execute(core, unsealed, txn, &authorized, request, progress, progress.audited()?).await;
    let response = if let Ok(Next::Answer(response)) = &done { Some(response) } else { None };
    core.count_served(request, progress.verb, &authorized.mount, began, response);
    spent(core, progress, Part::Engine);
    let next = match done? {
        Next::Answer(mut response) => {
            if response.is_plain() && !progress.is_free() {
                response.mount_type.clone_from(&authorized.mount.kind);
            }
            Next::Answer(core.wrap_if_asked(unsealed, txn, request, response).await?)
        }
        next => next,
    };
    Ok(Carried { authorized, next })
}

/// Ensures that the request has seen all writes that were acknowledged before it began.
async fn prove(core: &Core, proof: &mut Proof) -> Result<()> {
    let Proof::ByCommit { term } = *proof else { return Ok(()) };
    core.state.linearize().await?;
    if marked("term-changed-during-proof", core.node.active_in() != Some(term)) {
        return Err(Error::Conflict);
    }
    *proof = Proof::Given;
    Ok(())
}

/// Writes the audit entry of the request, unless an earlier attempt has written it.
async fn audit_once(
    core: &Core,
    unsealed: &Unsealed,
    request: &Request,
    caller: Option<&Caller>,
    mount: Option<&Arc<Mount>>,
    authorized: &Result<Authorized>,
    progress: &mut Progress,
) -> Result<()> {
    match authorized {
        _ if progress.audited.is_some() => {}
        // No entry yet: another node or the next attempt will decide about this request.
        Err(error @ (Error::Standby | Error::Conflict)) => return Err(error.clone()),
        _ => {
            let audited =
                core.audit_request(Some(unsealed), request, progress.audit(), caller, mount, authorized).await;
            progress.unaudited = audited.is_err();
            spent(core, progress, Part::Audit);
            progress.audited = Some(match audited {
                // The audit devices of this node refuse the entry, but those of the active node may accept it.
                Err(_) if progress.stands_in => return Err(Error::Standby),
                audited => audited?,
            });
        }
    }
    Ok(())
}

/// Counts one use of a token with a limited number of uses, in a separate commit. The use is not given back, even if
/// the request is then denied. Returns whether a use was counted.
async fn consume_use(
    core: &Core,
    unsealed: &Unsealed,
    caller: Option<&Caller>,
    _audited: &Audited,
    proof: &mut Proof,
) -> Result<bool> {
    match caller {
        Some(caller) if caller.entry.num_uses > 0 && !crate::runtime::point::mutant("uses-not-taken") => {
            prove(core, proof).await?;
            Box::pin(core.access.spend(unsealed, caller)).await?;
            Ok(true)
        }
        _ => Ok(false),
    }
}

async fn execute(
    core: &Core,
    unsealed: &Unsealed,
    txn: &mut BarrierTxn,
    authorized: &Authorized,
    request: &Request,
    progress: &Progress,
    _audited: &Audited,
) -> Result<Next> {
    let told = progress.told.as_ref();
    let mount = &authorized.mount;
    if request.operation == Operation::Help {
        return help(authorized).map(Next::Answer);
    }
    match progress.endpoint {
        Some(Found::System(endpoint)) => {
            Box::pin(sys::serve_request(core, endpoint, unsealed, txn, authorized, request)).await.map(Next::Answer)
        }
        Some(Found::Token(endpoint)) => {
            Box::pin(token::serve_request(core, endpoint, unsealed, txn, authorized, request, told)).await
        }
        Some(Found::Identity(endpoint)) => {
            Box::pin(identity::serve_request(core, endpoint, unsealed, txn, authorized, request))
                .await
                .map(Next::Answer)
        }
        None => {
            let Some(row) = progress.row else {
                let backend = catalog::find(&mount.kind, &mount.options).ok_or_else(Error::unsupported_path)?;
                return backend.unknown_path(&authorized.rest, request.operation).map(Next::Answer);
            };
            if mount.upgrading {
                return Err(crate::request::upgrades::unavailable());
            }
            let caller = authorized.caller.as_ref();
            let kept = core.mounts.kept(mount);
            let identity = |name: &str| caller.and_then(|caller| caller.identity.value(name));
            let mut view = MountView::new(txn, mount.namespace, &mount.uuid);
            let offload = core.runtime.offload.for_client(&request.client.address);
            let call = Call {
                offload: &offload,
                caller: caller.map(|caller| &*caller.entry),
                cubbyhole: caller.map(|caller| &caller.hash),
                identity: &identity,
                told,
                ..core.mounts.call(request, mount, &authorized.rest, &mut view, &kept)
            };
            Ok(match endpoint::run(row, call).await? {
                Effect::Answer(response) if response.more => {
                    Next::Answer(core.send_list(authorized, request, response)?)
                }
                Effect::Answer(response) => Next::Answer(response),
                Effect::Refuse { name, error } => return Err(core.limits.record_failure(mount, &name, true, error)),
                Effect::RefuseUnknown { name, error } => {
                    return Err(core.limits.record_failure(mount, &name, false, error));
                }
                Effect::Login(login) => {
                    if let Some(name) = login.tried.as_ref().or(login.alias.as_ref().map(|alias| &alias.name)) {
                        core.limits.clear_failures(mount, name)?;
                    }
                    Next::Answer(Box::pin(core.log_in(unsealed, txn, mount, request, *login)).await?)
                }
                Effect::Lease(response, lease) => {
                    Box::pin(keep_to_leases(core, unsealed, request, authorized)).await?;
                    Next::Answer(Box::pin(core.lease(unsealed, txn, authorized, request, response, lease)).await?)
                }
                Effect::Ask(question) => Next::Ask(Arc::clone(mount), question),
                Effect::Act(intent) => {
                    // A read that creates something in another service returns it with a lease.
                    if request.operation == Operation::Read {
                        Box::pin(keep_to_leases(core, unsealed, request, authorized)).await?;
                    }
                    Next::Act(intent)
                }
            })
        }
    }
}

/// Refuses a new lease if a limit for the number of leases is reached. Root tokens are exempt, so that they can fix the
/// problem.
async fn keep_to_leases(core: &Core, unsealed: &Unsealed, request: &Request, authorized: &Authorized) -> Result<()> {
    if authorized.caller.as_ref().is_some_and(|caller| caller.entry.is_root()) {
        return Ok(());
    }
    let given = Given { path: &request.path, mount: &authorized.mount, role: None, counts: true };
    core.limits.keep_to_lease_counts(unsealed, given).await
}
