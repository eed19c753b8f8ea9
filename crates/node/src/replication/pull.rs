//! The loop of a secondary's leader: it asks the primary for the steps after its position, and proposes them. It needs
//! no keys, so a sealed leader follows too.

use std::time::Duration;

use super::ancestry::lost_writes_error;
use super::connection::Connection;
use super::copy::PartialCopy;
use super::messages::{ClusterInfo, SiteRequest, StepsReply};
use super::peer_order::{PeerOrder, PullAttempt};
use super::records::{self, Primary};
use super::status::PullPhase;
use super::{LOOK, Replication, lock};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::schema;
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::delay::hold_point;
use holdfast_base::runtime::failpoint::{mark, plant};
use holdfast_base::telemetry::LogThrottle;
use holdfast_base::telemetry::dependencies::Part;
use holdfast_raft::command::{Batch, CommandBody, KeyCheck, Write};
use holdfast_raft::log_steps::StepBatch;
use holdfast_raft::sites::{FollowSteps, Mode};
use holdfast_raft::state::Site;

/// Shortest time between two requests of a secondary that is in step. Each answer then has the entries of this time,
/// which costs both sites far less than an answer for each entry.
const PACE: Duration = Duration::from_millis(50);

/// Pause after all addresses of the primary have failed.
const RETRY: Duration = Duration::from_millis(500);

/// Shortest time between two copies that mend a divergence. If its cause stays, the secondary still follows meanwhile.
const MEND_PAUSE: Duration = Duration::from_secs(30);

/// Time of streaming after which all members have had their chance to use the root key that was handed over.
const HANDED_KEY_TIME: Duration = Duration::from_secs(60);

/// Longest way to the primary and back that still allows to compare the clocks.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(2);

const REPLACED: &str =
    "another site was promoted in place of this primary: call update-primary with a token of that site";

/// The loop's state from one connection to the next. Times are boot times.
#[derive(Default)]
struct PullState {
    /// Number of addresses that have failed since the last success.
    failures: usize,
    round: PeerOrder,
    /// A head of the primary that is not applied yet, and the time at which it was the head.
    awaited: Option<(u64, Duration)>,
    failed_copies: usize,
    repaired_at: Option<Duration>,
    streams_since: Option<Duration>,
    partial: Option<PartialCopy>,
}

impl Replication {
    /// Follows the primary. Ends only if there is none.
    pub(super) async fn follow_primary(&self) {
        let (mut pulling, throttle) = (PullState::default(), LogThrottle::default());
        // A new leader does not know how long the primary has been silent.
        lock(&self.progress).reception.last_contact_at = Some(self.runtime.clock.boot());
        while let Ok(Some(primary)) = records::primary(&self.site()) {
            if pulling.round.is_exhausted() {
                // A member that cannot give a copy must not be the first choice again.
                pulling.round = PeerOrder::new(primary.with_all_addresses().addresses, pulling.failed_copies);
                if std::mem::take(&mut pulling.failures) > 0 {
                    tokio::time::sleep(RETRY).await;
                }
            }
            let (address, must_copy) = match pulling.round.next_attempt() {
                Some(PullAttempt::Steps(address)) => (address, false),
                Some(PullAttempt::Copy(address)) => (address, true),
                None => return,
            };
            let ended = self.follow_address(&primary, &address, must_copy, &mut pulling).await;
            pulling.failures += 1;
            pulling.streams_since = None;
            match ended {
                Ok(()) => {
                    // The addresses may have changed during the stream. Without a copy no member can continue.
                    let site = self.site();
                    let present = records::primary(&site).ok().flatten().filter(|_| site.standing.has_copy);
                    let candidates = present.map(|primary| primary.with_all_addresses().addresses);
                    pulling.round.record_gap(address, candidates.unwrap_or_default());
                }
                Err(error) => {
                    if throttle.allows(&self.runtime.clock, &error.to_string()) {
                        tracing::warn!(%error, "replication: could not follow the primary, will retry");
                    }
                    self.metrics.report_dependency_failure(Part::OtherSite, "primary", &error);
                    lock(&self.progress).record_failure(&error);
                }
            }
        }
    }

    /// Follows the node at `address` until it fails. Returns `Ok` if the node cannot continue from the position.
    async fn follow_address(
        &self,
        primary: &Primary,
        address: &str,
        must_copy: bool,
        pulling: &mut PullState,
    ) -> Result<()> {
        let dialled = self.dial(&primary.peer, address).await;
        if matches!(dialled, Ok(_) | Err(Error::Forbidden(_))) {
            lock(&self.progress).reception.is_refused = dialled.is_err();
        }
        // The first steps may take long to arrive, and a promotion must know meanwhile that they are on their way.
        let line = dialled?;
        let about: ClusterInfo = line.call(&SiteRequest::About { confirmed: true }).await?;
        lock(&self.progress).reception.has_source = about.is_confirmed;
        self.store_primary_info(&about, pulling).await?;
        if records::has_lost_writes(&self.site()) {
            return Err(lost_writes_error());
        }
        let listen = async {
            loop {
                lock(&self.progress).reception.record_contact(line.last_received_at());
                tokio::time::sleep(2 * LOOK).await;
            }
        };
        tokio::select! {
            biased;
            never = listen => never,
            ended = self.follow_connection(primary, &line, must_copy, pulling) => ended,
        }
    }

    async fn follow_connection(
        &self,
        primary: &Primary,
        line: &Connection,
        mut must_copy: bool,
        pulling: &mut PullState,
    ) -> Result<()> {
        let (clock, mut has_copied) = (&self.runtime.clock, false);
        loop {
            let is_diverged = self.site().standing.followed.is_some_and(|followed| followed.diverged);
            let mends =
                is_diverged && pulling.repaired_at.is_none_or(|at| clock.boot().saturating_sub(at) >= MEND_PAUSE);
            if mends {
                tracing::error!("replication: this secondary's data differs from the primary's, comparing all records");
                pulling.repaired_at = Some(clock.boot());
            }
            if std::mem::take(&mut must_copy) || mends {
                lock(&self.progress).record_contact(&line.address, PullPhase::Comparing, clock.now());
                (pulling.awaited, pulling.streams_since) = (None, None);
                let copied = Box::pin(self.copy_checkpoint(line, primary, &mut pulling.partial, has_copied)).await;
                pulling.failed_copies += usize::from(copied.is_err());
                copied?;
                has_copied = true;
            }
            let asked = tokio::time::Instant::now();
            match self.pull_once(line, pulling).await? {
                None => return Ok(()),
                Some(true) => tokio::time::sleep_until(asked + PACE).await,
                Some(false) => {}
            }
            pulling.failures = 0;
            pulling.round.record_steps_received();
        }
    }

    /// Asks for steps and commits them. Returns whether they reach the head, or `None` if the node cannot continue.
    async fn pull_once(&self, line: &Connection, pulling: &mut PullState) -> Result<Option<bool>> {
        let (site, sent) = (self.site(), self.runtime.clock.boot());
        let ask = SiteRequest::Steps {
            after: site.standing.position(),
            content: site.standing.has_copy.then_some(site.content),
        };
        let StepsReply { about, head, waited, steps, sent_at } = line.call(&ask).await?;
        self.compare_clocks(sent + waited, sent_at);
        let is_news = |steps: &StepBatch| Some(steps.upto) != site.standing.position();
        if !about.is_confirmed && !steps.as_ref().is_some_and(is_news) {
            return Err(Error::Unavailable(format!("{}: the node has no leader", line.address)));
        }
        lock(&self.progress).head = Some(head.index);
        lock(&self.progress).reception.has_source = true;
        // The version is stored before the records that need it.
        self.store_primary_info(&about, pulling).await?;
        let Some(steps) = steps.filter(|_| site.standing.has_copy) else { return Ok(None) };
        // The head of a primary that was replaced is not the present.
        let is_replaced = about.reign > head.reign;
        plant!("follows-replaced-primary", let is_replaced = false);
        if !is_replaced {
            lock(&self.progress).record_contact(&line.address, PullPhase::Streaming, self.runtime.clock.now());
        }
        let newest = (about.is_confirmed && !is_replaced).then_some((head.index, sent + waited));
        let reached = [newest, pulling.awaited].into_iter().flatten().find(|(head, _)| *head <= steps.upto.index);
        let (current, is_at_head) = (reached.map(|(_, at)| at), steps.upto == head);
        let is_final = is_at_head && about.mode == Mode::Secondary && !is_replaced;
        match self.commit_steps(&site, steps, is_final, current).await {
            // An entry of the leader before this one has moved the position meanwhile, or the site has changed.
            Err(Error::Conflict) => {
                mark("position-moved-during-pull");
                return Ok(Some(true));
            }
            committed => committed?,
        }
        if reached.is_some() || pulling.awaited.is_none() {
            pulling.awaited = newest.filter(|_| !is_at_head);
        }
        lock(&self.progress).advance_synced_time(current);
        if is_replaced && is_at_head {
            return Err(Error::Unavailable(REPLACED.into()));
        }
        pulling.streams_since.get_or_insert(sent);
        Ok(Some(is_at_head))
    }

    /// Compares the clock of the primary with this node's. `earliest` is a boot time before the primary has read it.
    fn compare_clocks(&self, earliest: Duration, theirs: Option<UnixTime>) {
        let clock = &self.runtime.clock;
        let Some(theirs) = theirs.filter(|_| clock.boot().saturating_sub(earliest) < ROUND_TRIP_MAX) else { return };
        let skew_ms = theirs.0.saturating_sub(clock.now().0) / 1_000_000;
        lock(&self.progress).reception.clock_skew_ms = Some(skew_ms);
        if let Some(warning) = super::status::clock_warning(skew_ms).filter(|_| self.throttle.allows(clock, "clocks")) {
            tracing::warn!("replication: {warning}");
        }
    }

    /// Proposes the steps, unless they change nothing. `current` is the boot time up to which they have all writes.
    async fn commit_steps(
        &self,
        site: &Site,
        steps: StepBatch,
        is_final: bool,
        current: Option<Duration>,
    ) -> Result<()> {
        let is_known = site.standing.followed.is_some_and(|known| {
            let differs = steps.content.map_or(known.diverged, |theirs| theirs != site.content);
            (known.position, known.is_final, known.diverged) == (steps.upto, is_final, differs)
        });
        let seal = self.seal_update_writes(&steps.seal).await?;
        if is_known && seal.is_none() {
            return Ok(());
        }
        let follow = FollowSteps {
            epoch: site.epoch,
            turn: site.standing.turn,
            from: site.standing.position(),
            upto: steps.upto,
            content: steps.content,
            is_final,
            current_at: current.map(|at| self.wall_time(at)),
            site: seal,
            steps: steps.steps,
        };
        let changes_seal = follow.site.is_some();
        self.state.propose(CommandBody::Follow(Box::new(follow))).await?;
        if changes_seal {
            self.node.seals.wake();
        }
        Ok(())
    }

    /// Stores the primary's addresses, version and news if they have changed, so that the next leader knows them.
    /// Deletes the root key that was handed over when it is no longer needed.
    async fn store_primary_info(&self, about: &ClusterInfo, pulling: &PullState) -> Result<()> {
        let site = self.site();
        let Some(mut primary) = records::primary(&site)? else { return Ok(()) };
        let (mut writes, news) = (Vec::new(), about.reign_report());
        lock(&self.progress).reception.record_report(news);
        let is_later = site.standing.position().is_some_and(|position| news.reign > position.reign);
        if (news.is_demoted || is_later) && Some(news) > records::reign_report(&site) {
            writes.push(records::put(records::NEWS, &news));
        }
        let has_moved = about.is_confirmed && primary.peer.addresses != about.addresses;
        if has_moved || about.version > primary.version {
            primary.version = primary.version.max(about.version);
            if has_moved {
                primary.peer.addresses.clone_from(&about.addresses);
            }
            writes.push(records::put(records::PRIMARY, &primary));
        }
        if pulling.streams_since.is_some_and(|since| self.runtime.clock.boot().saturating_sub(since) > HANDED_KEY_TIME)
        {
            writes.extend(records::delete_matching(&site, |name| {
                [schema::HANDED_ROOT_KEY, records::VOUCHER].contains(&name)
            }));
        }
        if writes.is_empty() {
            return Ok(());
        }
        hold_point("news-of-primary").await;
        match self.commit_if_same_mode(&site, writes).await {
            Err(Error::Conflict) => {
                mark("mode-changed-during-pull");
                Ok(())
            }
            committed => committed,
        }
    }

    /// Commits plain records of the site, unless the mode or the primary has changed since `site` was read.
    pub(super) async fn commit_if_same_mode(&self, site: &Site, writes: Vec<Write>) -> Result<()> {
        if writes.is_empty() {
            return Ok(());
        }
        let key = records::key(records::PRIMARY);
        let stored = self.raft.state().get(&key).await?;
        // Each change of the mode writes or deletes the record of the primary.
        let revision =
            stored.map(|stored| stored.revision).filter(|revision| Some(*revision) <= site.applied.map(|id| id.index));
        let checks = vec![KeyCheck { key, revision: revision.ok_or(Error::Conflict)? }];
        self.state
            .propose(CommandBody::Batch(Batch { epoch: site.epoch, checks, writes, ..Batch::default() }))
            .await
            .map(drop)
    }
}
