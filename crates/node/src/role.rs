//! The role of this node, active or standby. It follows Raft's leadership and the seal, and starts and stops the
//! background jobs.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::{BoxFuture, join5};
use tokio::sync::watch;
use tokio::task::AbortHandle;

use crate::health::{probe, reachability};
use crate::state::UnsealedKeys;
use crate::{Node, relatives};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::delay::hold_point;
use holdfast_base::runtime::failpoint::{mark, mark_if};
use holdfast_base::sync::Mutex;
use holdfast_base::telemetry::Metric;
use holdfast_raft::types::Incarnation;

/// Time limit for becoming active. After it, the node starts again.
const ACTIVATION_DEADLINE: Duration = Duration::from_secs(10);

/// Longest time until a change without a notification is seen, such as an outdated acknowledgement.
const LOOK: Duration = Duration::from_millis(50);

/// Pause between two attempts to become active.
const ACTIVATION_PAUSE: Duration = Duration::from_millis(20);

/// Time limit for the leader's answer with its API address. No request waits for it, so it can be long.
const ADDRESS_DEADLINE: Duration = Duration::from_secs(1);

/// One start of the leader. It may restart with another API address and lead again, with no other leader in between.
#[derive(Clone, Copy, PartialEq, Eq)]
struct LeaderProcess {
    incarnation: Incarnation,
    start_counter: u64,
}

/// On the active node: the term and its background jobs. On a standby: the address of the active node.
#[derive(Default)]
pub(crate) struct Role {
    /// Raft term in which this node has become active; 0 if it has not.
    term: AtomicU64,
    /// Time at which this node became active.
    since: Mutex<Option<UnixTime>>,
    /// The leader, and its API address.
    leader_api: Mutex<Option<(LeaderProcess, String)>>,
    jobs: Mutex<Option<AbortHandle>>,
}

impl Role {
    /// Sets the term in which this node has become active.
    fn set_active(&self, term: u64, now: UnixTime) {
        *self.since.lock() = Some(now);
        self.term.store(term, Ordering::SeqCst);
    }

    /// Ends the active role. Returns the time at which the node became active, if it was active.
    pub(crate) fn clear_active(&self) -> Option<UnixTime> {
        let since = self.since.lock().take();
        since.filter(|_| self.term.swap(0, Ordering::SeqCst) != 0)
    }

    /// Returns the term in which this node has become active, or 0.
    fn term(&self) -> u64 {
        self.term.load(Ordering::SeqCst)
    }

    fn active_since(&self) -> Option<UnixTime> {
        *self.since.lock()
    }

    fn leader_api(&self) -> Option<(LeaderProcess, String)> {
        self.leader_api.lock().clone()
    }

    /// Stops the background jobs and replaces them by `next`.
    fn set_jobs(&self, next: Option<AbortHandle>) {
        let before = std::mem::replace(&mut *self.jobs.lock(), next);
        if let Some(before) = before {
            before.abort();
        }
    }

    fn have_jobs_ended(&self) -> bool {
        self.jobs.lock().as_ref().is_some_and(AbortHandle::is_finished)
    }
}

impl Node {
    /// Changes the role with the leadership and the seal, and probes whether the node serves in it, until the node stops.
    // The future is boxed so that this crate compiles it, and not the crate that awaits it.
    #[inline(never)]
    pub fn follow_role(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            // The address has its own loop, so that a slow or dead leader never delays a change of the role.
            let (sender, receiver) = watch::channel(None);
            let (role, address) = (self.run_role_loop(sender), self.follow_leader_address(receiver));
            join5(role, address, probe::run(&self), reachability::watch_members(&self), relatives::run(&self)).await;
        })
    }

    async fn run_role_loop(&self, known_leader: watch::Sender<Option<LeaderProcess>>) {
        let (mut changes, mut seal) = (self.raft.watch_leadership(), self.unsealing.watch_seal_state());
        loop {
            // This call may wait, so it must come before the check of the seal. Otherwise, the node could miss a seal
            // in the meantime.
            let audits = self.hooks.can_audit().await;
            self.raft.set_leader_eligibility(self.cached_secrets().is_some(), audits);
            self.raft.set_active_term(self.cached_secrets().map(|_| self.role.term()));
            let leader = self.leader_process();
            known_leader.send_if_modified(|known| std::mem::replace(known, leader) != leader);
            self.reload_removed_members().await;
            match (self.raft.leader_term(), self.cached_secrets().is_some()) {
                (Some(term), true) if self.role.term() != term => self.activate(term).await,
                // The jobs end if the leadership was uncertain for a moment, or if one of them panicked.
                (Some(term), true) if mark_if("jobs-started-again", self.role.have_jobs_ended()) => {
                    self.start_jobs(term)
                }
                (None, _) | (_, false) => self.deactivate(),
                _ => {}
            }
            let is_sealed = self.cached_secrets().is_none();
            tokio::select! {
                biased;
                () = changes.changed() => {}
                Ok(()) = seal.changed(), if is_sealed => {}
                () = tokio::time::sleep(LOOK) => {}
            }
        }
    }

    /// Makes this node active in `term`: applies everything that was committed before, then starts the background jobs.
    async fn activate(&self, term: u64) {
        let steps = async {
            self.state.linearize().await?;
            self.raft.load_cluster_version().await?;
            match self.raft.raise_old_version().await.map_err(Error::from) {
                Err(error @ (Error::Unknown(_) | Error::Standby)) => return Err(error),
                // A cluster with full disks must still serve reads.
                Err(error) => tracing::warn!(%error, "could not record the cluster's version, will retry"),
                Ok(()) => {}
            }
            hold_point("activation").await;
            let unsealed = self.require_unsealed().await?;
            relatives::check_before_service(self, term).await?;
            self.prepare_succession(&unsealed).await
        };
        let began = self.runtime.clock.boot();
        let outcome = tokio::time::timeout(ACTIVATION_DEADLINE, steps).await;
        let took = self.runtime.clock.boot().saturating_sub(began);
        match outcome {
            Ok(Ok(())) if self.raft.leader_term() == Some(term) => {
                self.metrics.observe(Metric::PostUnseal, took);
                self.metrics.add(Metric::RaftLeaderships, 1);
                // The steps above are those of a probe.
                probe::record_result(self, Ok(()));
                self.role.set_active(term, self.runtime.clock.now());
                self.raft.set_active_term(Some(term));
                tracing::info!(term, "this node is active");
                // Scripts for Vault wait for this line.
                tracing::info!(target: "core", "post-unseal setup complete");
                self.runtime.trace.event("core", format_args!("active term={term}"));
                self.start_jobs(term);
            }
            Ok(Ok(())) => mark("deposed-during-activation"),
            Ok(Err(error)) => {
                tracing::debug!(term, %error, "this node could not become active yet, will retry");
                // The attempt changes Raft's metrics. Without a pause, this would start the next attempt at once,
                // forever.
                tokio::time::sleep(ACTIVATION_PAUSE).await;
            }
            Err(_) => {
                self.metrics.observe(Metric::LeadershipSetupFailed, took);
                tracing::warn!(term, "this node did not become active in time, will retry");
            }
        }
    }

    fn deactivate(&self) {
        if let Some(since) = self.role.clear_active() {
            self.metrics.observe(Metric::LeadershipLost, self.runtime.clock.now().since(since));
            tracing::info!("this node is no longer active");
            // Only the active node keeps sessions with other services.
            self.mounts.memory.clear();
        }
    }

    /// Starts the background jobs of the term. Jobs that still run are stopped, so they never run twice in one term.
    fn start_jobs(&self, term: u64) {
        self.role.set_jobs(self.hooks.start_jobs(term));
    }

    /// Stops the background jobs and deletes all keys from memory, because the node stops.
    pub fn stop(&self) {
        self.role.set_jobs(None);
        self.unsealing.drop_key();
        self.wipe_keys();
    }

    /// Returns whether this node is the active one: it is Raft's leader with a recent quorum, unsealed, and has
    /// completed the first steps of its term.
    pub fn is_active(&self) -> bool {
        self.active_term().is_some()
    }

    /// Returns the term in which this node is active now.
    pub fn active_term(&self) -> Option<u64> {
        let term = self.role.term();
        (term != 0 && self.is_active_in(term)).then_some(term)
    }

    /// Returns whether this node is active in `term`.
    pub fn is_active_in(&self, term: u64) -> bool {
        !relatives::freeze::has_just_woken(self)
            && self.role.term() == term
            && self.raft.leader_term() == Some(term)
            && self.cached_secrets().is_some()
    }

    /// # Errors
    /// [`Error::Standby`] if this node is not the active one.
    pub(crate) fn require_active(&self) -> Result<()> {
        if self.is_active() { Ok(()) } else { Err(Error::Standby) }
    }

    /// Returns the API address of this node.
    pub fn api_addr(&self) -> &str {
        &self.settings.api_addr
    }

    /// Returns the time at which this node became active, or `None` if it is not active.
    pub fn active_since(&self) -> Option<UnixTime> {
        self.role.active_since().filter(|_| self.is_active())
    }

    fn leader_process(&self) -> Option<LeaderProcess> {
        let incarnation = self.raft.leader()?;
        let (counter, _) = self.raft.transport().address_book().record_order(incarnation);
        Some(LeaderProcess { incarnation, start_counter: counter })
    }

    /// Asks each new leader for its API address.
    async fn follow_leader_address(&self, mut known_leader: watch::Receiver<Option<LeaderProcess>>) {
        let mut unanswered: Option<LeaderProcess> = None;
        loop {
            tokio::select! {
                biased;
                Ok(()) = known_leader.changed() => {
                    let own = self.raft.identity().incarnation();
                    unanswered = known_leader.borrow().filter(|leader| leader.incarnation != own);
                    *self.role.leader_api.lock() = None;
                }
                Some(address) = async move { Some(self.fetch_api_address(unanswered?.incarnation).await) } => {
                    *self.role.leader_api.lock() = unanswered.take().zip(Some(address));
                }
                else => return,
            }
        }
    }

    /// Asks a member until it answers.
    async fn fetch_api_address(&self, member: Incarnation) -> String {
        loop {
            match self.fetch_node_info_within(member, ADDRESS_DEADLINE).await {
                Some(peer_info) => return peer_info.api_address,
                None => tokio::time::sleep(LOOK).await,
            }
        }
    }

    /// Returns the API and cluster address of the active node, or empty texts if this node does not know them.
    pub fn leader_addresses(&self) -> (String, String) {
        if self.is_active() {
            return (self.settings.api_addr.clone(), self.settings.cluster_addr.clone());
        }
        match self.role.leader_api() {
            Some((leader, api)) if self.leader_process() == Some(leader) => {
                let members = self.raft.members();
                let member = members.iter().find(|member| member.incarnation == leader.incarnation);
                (api, member.map_or_else(String::new, |member| format!("https://{}", member.address)))
            }
            _ => (String::new(), String::new()),
        }
    }

    /// Returns whether there is a cluster, as far as this node knows without waiting for its disk. A `true` is
    /// remembered, because the record may later be only on disk.
    pub fn is_initialized_now(&self) -> bool {
        let key = holdfast_base::records::schema::key(holdfast_base::records::schema::Kind::Init, b"");
        let seen = self.members.is_initialized()
            || matches!(self.raft.state().get_cached(&key), Some(Ok(Some(_))))
            || self.cached_secrets().is_some();
        if seen {
            self.members.set_initialized();
        }
        seen || self.joining_seal_config().is_some()
    }

    /// Checks that this node is unsealed and active, and makes sure that later reads see all acknowledged writes. It is
    /// for requests without a token; for others the pipeline does the same.
    ///
    /// # Errors
    /// [`Error::Sealed`], or [`Error::Standby`] if it is not the active one.
    pub async fn require_unsealed_active(&self) -> Result<UnsealedKeys> {
        let unsealed = self.require_unsealed().await?;
        self.require_active()?;
        let term = self.role.term();
        self.state.linearize().await?;
        // A deposed node gets the read index from its successor, and its keys may be outdated then.
        if self.is_active_in(term) { Ok(unsealed) } else { Err(Error::Standby) }
    }
}
