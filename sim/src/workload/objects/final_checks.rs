//! The finale of the load on objects. On the healed cluster each object is read until its background work is done, and
//! must then answer one more act.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use tokio::time::{Instant, sleep};

use super::kinds::RequestPlan;
use super::request::{CheckedValue, Request};
use super::{Object, ObjectWorkload, WorkloadInner, lock};
use crate::base::outcome::Violation;
use crate::base::rng::SeededRng;
use crate::check::objects::check_round;
use crate::check::support::restores::{HOLD, has_restore};
use crate::check::support::rewind::Rewind;
use crate::history::objects::{ObjectCall, Reply};

/// Number of probes of each object.
const PROBES: usize = 3;
/// Time in which the background jobs must finish: a revocation that failed is tried again after up to five minutes.
const JOBS_WITHIN: Duration = Duration::from_secs(360);
/// The same if the services never failed. Each revocation by prefix reads all tokens, and a page may have only one.
const JOBS_WITHIN_IF_WELL: Duration = Duration::from_secs(140);
/// Time in which a static password must work again. A statement on a dead connection takes a minute of it.
const PASSWORD_WITHIN: Duration = Duration::from_secs(80);
/// Time that the finale waits for an answer.
const PATIENCE: Duration = Duration::from_secs(10);
/// Number of attempts to set up an object, if the faults of a run have prevented every set-up.
const SET_UPS: usize = 20;

impl ObjectWorkload {
    /// Reads and changes every object, and then removes the accounts of leases. Returns a violation for each request
    /// that got no answer. The checkers judge the answers.
    pub async fn run_final_checks(&self, nodes: &[usize]) -> Vec<Violation> {
        let load = &*self.0;
        let has_object = load.config.clients == 0 || load.ensure_object().await;
        let were_well = load.cluster.accounts().is_none_or(|accounts| accounts.outages().is_empty());
        let end = Instant::now() + if were_well { JOBS_WITHIN_IF_WELL } else { JOBS_WITHIN };
        let (objects, rewind) = (lock(&load.objects).clone(), load.cluster.trace().with_events(Rewind::from_events));
        load.is_rewound.store(rewind.is_some(), Ordering::Relaxed);
        // The pause counts only the time with an active node, which the faults may have prevented until now.
        let is_restored = load.cluster.trace().with_events(has_restore);
        let end_after_hold = if is_restored { end + HOLD } else { end };
        let end_of = |object: &Object| if object.kind.is_held_by_restore { end_after_hold } else { end };
        // The futures are collected first: the compiler cannot prove that a closure in a stream is `Send`.
        let all: Vec<_> =
            objects.iter().map(|object| load.check_object(object, nodes, rewind, end_of(object))).collect();
        let results: Vec<Result<(), String>> = futures_util::stream::iter(all).buffer_unordered(6).collect().await;
        let unanswered = results.into_iter().filter_map(Result::err);
        let untested = (!has_object).then(|| Violation::harness("the clients of [objects] could set up no object"));
        unanswered.map(|what| Violation::liveness("serves-again", what)).chain(untested).collect()
    }
}

impl WorkloadInner {
    /// Sets up an object unless the run has one. Returns whether it has one now.
    async fn ensure_object(&self) -> bool {
        let draw = SeededRng::new(self.cluster.seed(), "object finale");
        let has_object = || lock(&self.objects).iter().any(|object| lock(&object.round).ready_ns.is_some());
        for _ in 0..SET_UPS {
            if has_object() {
                break;
            }
            if let Some(object) = self.new_object(0, &draw) {
                self.set_up(&object, &self.build_plan(&object, object.draw_part())).await;
            }
        }
        has_object()
    }

    async fn check_object(
        &self,
        object: &Object,
        nodes: &[usize],
        rewind: Option<Rewind>,
        end: Instant,
    ) -> Result<(), String> {
        let RequestPlan { mut probes, actions: acts, clean_up, .. } = self.build_plan(object, object.draw_part());
        let is_ready = lock(&object.round).ready_ns.is_some();
        while probes.len() > if is_ready { PROBES } else { 0 } {
            probes.swap_remove(object.draw.index(probes.len()));
        }
        probes.retain(|probe| probe.fill_placeholders(&lock(&object.captured_values)).is_some());
        let has_password = probes.iter().any(|probe| matches!(probe.checked_value, CheckedValue::DatabaseLogin));
        let jobs_end = if has_password { end.min(Instant::now() + PASSWORD_WITHIN) } else { end };
        if self.probe_until_jobs_done(object, &probes, nodes, rewind, jobs_end).await? {
            let act = lock(&object.unanswered).take().or(acts.into_iter().next().filter(|_| is_ready));
            if let Some(act) = act.filter(|act| act.fill_placeholders(&lock(&object.captured_values)).is_some()) {
                let is_answered = |call: &ObjectCall| call.reply.is_known() || call.reply == Reply::InternalError;
                let mut calls = self.repeat_request(object, &act, nodes, end, is_answered).await?;
                // After a rewind the notes may have texts of lost calls, which the models of acts do not expect.
                calls.retain(|call| rewind.is_none() || call.reply == Reply::InternalError);
                lock(&object.round).calls.extend(calls);
            }
        }
        for request in &clean_up {
            self.repeat_request(object, request, nodes, end + PATIENCE, |call| call.reply.is_known()).await?;
        }
        Ok(())
    }

    /// Repeats each probe until its answer shows no unfinished background work, and adds all answers to the round.
    /// Returns `false` if an answer is wrong, is an internal error, or still shows such work at `end`.
    async fn probe_until_jobs_done(
        &self,
        object: &Object,
        probes: &[Request],
        nodes: &[usize],
        rewind: Option<Rewind>,
        end: Instant,
    ) -> Result<bool, String> {
        // Only one call at a time counts as after the jobs. An early one may show unfinished work that another order of
        // the calls explains, and would then contradict a later one.
        let before = lock(&object.round).clone();
        let with = |call: &ObjectCall, is_after_jobs: bool| {
            let mut round = before.clone();
            round.calls.push(ObjectCall { is_after_jobs, ..call.clone() });
            round
        };
        let fits = |call: &ObjectCall, is_after_jobs: bool| check_round(&with(call, is_after_jobs), rewind).is_none();
        let is_settled = |call: &ObjectCall| call.reply.is_known() && fits(call, true);
        for probe in probes {
            let is_last =
                |call: &ObjectCall| call.reply == Reply::InternalError || is_settled(call) || !fits(call, false);
            let calls = self.repeat_request(object, probe, nodes, end, is_last).await?;
            if let Some(wrong) = calls.last().filter(|call| !is_settled(call)) {
                *lock(&object.round) = with(wrong, true);
                return Ok(false);
            }
            lock(&object.round).calls.extend(calls.into_iter().filter(|call| call.reply.is_known()));
        }
        Ok(true)
    }

    /// Repeats a request through random nodes until its call is good, or has any answer after `end`. Returns all calls.
    async fn repeat_request(
        &self,
        object: &Object,
        request: &Request,
        nodes: &[usize],
        end: Instant,
        is_good: impl Fn(&ObjectCall) -> bool,
    ) -> Result<Vec<ObjectCall>, String> {
        let (mut calls, mut pause) = (Vec::new(), Duration::from_millis(200));
        // The jobs of other objects may have used up the time until `end`.
        let last_attempt = end.max(Instant::now()) + PATIENCE;
        loop {
            let made = self.call(object, request, nodes[object.draw.index(nodes.len())], PATIENCE).await;
            let call = made.into_iter().flatten().next().map(|call| ObjectCall { is_final: true, ..call });
            calls.extend(call.clone());
            match call {
                Some(call) if is_good(&call) || call.reply.is_known() && Instant::now() > end => return Ok(calls),
                last if Instant::now() > last_attempt => {
                    let (Request { method, path, .. }, reply) = (request, last.map(|call| call.reply));
                    return Err(format!("on the healed cluster {method} {path} got no answer: {reply:?}"));
                }
                _ => sleep(pause).await,
            }
            pause = (pause * 2).min(Duration::from_secs(5));
        }
    }
}
