//! Draws how long the tasks of the nodes wait where production can suspend them (`holdfast_base::runtime::delay`).
//!
//! A *delay* is shorter than an election, and is no fault: delays never end. A *stall* is longer than an election. It
//! holds one task while its node goes on, and is a fault: stalls begin with the first step, and end with the finale.
//! Each seed delays and stalls other kinds of waits, because a race often needs one slow task among quick ones.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use holdfast_base::runtime::delay::{DelayPoint, DelaySource};
use holdfast_raft::settings::Timing;

use super::gate::IoGate;
use super::holds::TaskHolds;
use crate::base::rng::SeededRng;
use crate::base::server_log;
use crate::base::trace::TraceLog;

/// The delays of all nodes. Clones share them.
#[derive(Clone)]
pub struct Delays(Arc<DelaysInner>);

struct DelaysInner {
    seed: u64,
    level: DelayLevel,
    /// Duration of a stall.
    stall: Range<Duration>,
    /// The gate of each node. Other hosts get no delays.
    gates: BTreeMap<String, IoGate>,
    trace: TraceLog,
    draw: SeededRng,
    /// One of this number of reads misses its cache; 0 is none.
    misses: u64,
    state: Mutex<DelayState>,
    holds: TaskHolds,
}

#[derive(Default)]
struct DelayState {
    may_stall: bool,
    profiles: BTreeMap<DelayPoint, WaitProfile>,
    /// The time for which each delay so far has held the cluster up. For a stall it includes an election.
    past: Vec<Range<Duration>>,
    /// The times in which any stall has held the cluster up, in order and without overlaps.
    stalled: Vec<Range<Duration>>,
}

impl DelayState {
    /// Returns the end of the last stall, and of the election that it may cause.
    fn stalled_until(&self) -> Duration {
        self.stalled.last().map_or(Duration::ZERO, |last| last.end)
    }

    fn add_stall(&mut self, stall: Range<Duration>) {
        match self.stalled.last_mut() {
            Some(last) if stall.start <= last.end => last.end = last.end.max(stall.end),
            _ => self.stalled.push(stall),
        }
    }
}

/// How much a run is delayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DelayLevel {
    None,
    /// Some kinds of waits have delays.
    Delays,
    /// Some kinds of waits have delays, and some have stalls.
    Stalls,
    /// All kinds of waits have delays, and many have stalls.
    Races,
}

impl DelayLevel {
    /// Returns the level of a run. `stalls` is the key of the scenario.
    pub fn from_seed(seed: u64, stalls: Option<bool>) -> DelayLevel {
        match stalls {
            Some(true) => DelayLevel::Races,
            Some(false) => DelayLevel::None,
            None => [DelayLevel::None, DelayLevel::Delays, DelayLevel::Stalls, DelayLevel::Stalls]
                [SeededRng::new(seed, "level").index(4)],
        }
    }
}

/// The behaviour of one kind of wait in a run.
struct WaitProfile {
    /// One of this number of waits is delayed; 0 is none.
    one_in: u64,
    /// Earliest time of the next stall, if this kind has stalls.
    next_stall: Option<Duration>,
}

impl Delays {
    /// Creates the delays of the nodes that have these names and gates.
    pub fn new(
        seed: u64,
        level: DelayLevel,
        timing: Timing,
        gates: BTreeMap<String, IoGate>,
        trace: TraceLog,
    ) -> Delays {
        let draw = SeededRng::new(seed, "delays");
        let misses = match level {
            DelayLevel::None => 0,
            DelayLevel::Delays | DelayLevel::Stalls => [0, 4, 32][draw.index(3)],
            DelayLevel::Races => 8,
        };
        let stall = timing.max_leaderless_time()..3 * timing.max_leaderless_time();
        let (state, holds) = Default::default();
        Delays(Arc::new(DelaysInner { seed, level, stall, gates, trace, draw, misses, state, holds }))
    }

    /// Returns the tasks that the scenario holds on purpose.
    pub fn task_holds(&self) -> &TaskHolds {
        &self.0.holds
    }

    pub fn begin_stalls(&self) {
        self.state().may_stall = true;
    }

    /// Releases all held tasks, ends the stalls, and waits until the last one is over.
    pub async fn end_stalls(&self) {
        self.0.holds.release(None);
        self.state().may_stall = false;
        let left = self.state().stalled_until().saturating_sub(self.0.trace.now());
        if !left.is_zero() {
            tokio::time::sleep(left).await;
        }
    }

    /// Returns the time by which the delays of this run may prolong a step: that of two stalls in a row, each with an
    /// election, or of several long delays.
    pub fn extra_timeout(&self) -> Duration {
        match self.0.level {
            DelayLevel::None => Duration::ZERO,
            DelayLevel::Delays => Duration::from_millis(8 * LONGEST_DELAY_MS),
            DelayLevel::Stalls | DelayLevel::Races => 2 * (self.0.stall.end + self.election_time()),
        }
    }

    /// Returns the time by which the stalls since `began` exceed the allowance. It is at most twice the allowance: stalls
    /// may follow each other without end, and a cluster that never recovers must still miss its deadline.
    pub fn excess_stall_time(&self, began: Duration) -> Duration {
        let stalled: Duration = self.state().stalled.iter().map(|it| it.end.saturating_sub(it.start.max(began))).sum();
        stalled.saturating_sub(self.extra_timeout()).min(2 * self.extra_timeout())
    }

    /// Returns the sum of all delays and stalls that may have held up a call that began at this time.
    pub fn total_delay_since(&self, began: Duration) -> Duration {
        self.state().past.iter().map(|held| held.end.saturating_sub(held.start.max(began))).sum()
    }

    /// Returns whether a stall may have held up a call that began at this time.
    pub fn has_stalled_since(&self, began: Duration) -> bool {
        self.state().stalled_until() > began
    }

    /// Returns the time in which the cluster has an active node again, even after a split vote.
    fn election_time(&self) -> Duration {
        2 * self.0.stall.start
    }

    /// Draws the time of one wait.
    fn draw_delay(&self, wait: DelayPoint) -> Option<Duration> {
        let DelaysInner { draw, trace, stall, .. } = &*self.0;
        let DelayState { may_stall, profiles: habits, .. } = &mut *self.state();
        let habit = habits.entry(wait).or_insert_with(|| self.draw_profile(wait));
        // A stall finds most if the cluster changes meanwhile, and the driver ends the calm shortly before each step.
        let chance = if trace.idle_time() < BEFORE_A_STEP { 4 } else { 64 };
        if *may_stall && habit.next_stall.is_some_and(|next| next <= trace.now()) && draw.one_in(chance) {
            let time = draw.duration(stall);
            habit.next_stall = Some(trace.now() + time + draw.duration(&BETWEEN_STALLS));
            return Some(time);
        }
        draw.one_in(habit.one_in).then(|| {
            let longest = match draw.number_below(32) {
                0 => LONGEST_DELAY_MS,
                1..8 => 30,
                _ => 3,
            };
            Duration::from_millis(1 + draw.number_below(longest))
        })
    }

    fn draw_profile(&self, wait: DelayPoint) -> WaitProfile {
        let DelaysInner { seed, level, .. } = *self.0;
        let draw = SeededRng::new(seed, &format!("habit {wait:?}"));
        // A request passes the frequent waits many times, and the cluster must still keep up with its clients.
        let often = match wait {
            DelayPoint::View => 1,
            DelayPoint::Lock | DelayPoint::Outside => 2,
            DelayPoint::Proposal | DelayPoint::ReadIndex | DelayPoint::Audit => 4,
            DelayPoint::Read | DelayPoint::Apply | DelayPoint::Pool => 16,
            DelayPoint::Disk => 64,
        };
        let (is_delayed, stalls) = match level {
            DelayLevel::None => (false, false),
            DelayLevel::Delays => (draw.one_in(2), false),
            DelayLevel::Stalls => (draw.one_in(2), draw.one_in(3)),
            DelayLevel::Races => (true, draw.one_in(2)),
        };
        let one_in = if is_delayed { often << (2 * draw.number_below(2)) } else { 0 };
        WaitProfile {
            one_in,
            next_stall: stalls.then(|| self.0.trace.now() + draw.duration(&(Duration::ZERO..BETWEEN_STALLS.end))),
        }
    }

    fn state(&self) -> MutexGuard<'_, DelayState> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl DelaySource for Delays {
    fn delay(&self, wait: DelayPoint) -> Option<BoxFuture<'static, ()>> {
        if self.0.level == DelayLevel::None {
            return None;
        }
        let time = self.draw_delay(wait)?;
        let node = server_log::current_host()?;
        let gate = self.0.gates.get(&*node)?.clone();
        let (now, is_stall) = (self.0.trace.now(), time >= self.0.stall.start);
        let mut state = self.state();
        let until = now + time + if is_stall { self.election_time() } else { Duration::ZERO };
        state.past.push(now..until);
        if is_stall {
            state.add_stall(now..until);
        }
        let word = if is_stall { "stall" } else { "delay" };
        self.0.trace.event(&node, "wait", format_args!("{word} {wait:?} {}ms", time.as_millis()));
        Some(Box::pin(async move {
            tokio::time::sleep(time).await;
            gate.wait_until_open().await;
        }))
    }

    fn suspension(&self) -> Option<BoxFuture<'static, ()>> {
        let gate = self.0.gates.get(&*server_log::current_host()?).filter(|gate| gate.is_closed())?.clone();
        Some(Box::pin(async move { gate.wait_until_open().await }))
    }

    fn misses_cache(&self) -> bool {
        self.0.draw.one_in(self.0.misses)
    }

    fn hold(&self, point: &'static str) -> Option<BoxFuture<'static, ()>> {
        let node = server_log::current_host()?;
        if let Some(time) = self.0.holds.slow_down_time(point, &node) {
            return Some(Box::pin(tokio::time::sleep(self.0.draw.duration(&time))));
        }
        let (release, gate) = (self.0.holds.try_hold_task(point, &node)?, self.0.gates.get(&*node)?.clone());
        self.0.trace.event(&node, "wait", format_args!("held {point}"));
        Some(Box::pin(async move {
            release.wait_until_open().await;
            gate.wait_until_open().await;
        }))
    }
}

const LONGEST_DELAY_MS: u64 = 120;
/// Time between two stalls of one kind of wait, on any nodes.
const BETWEEN_STALLS: Range<Duration> = Duration::from_secs(2)..Duration::from_secs(10);
const BEFORE_A_STEP: Duration = Duration::from_millis(600);

#[cfg(test)]
mod tests {
    use super::*;

    fn delays(seed: u64, level: DelayLevel) -> Delays {
        Delays::new(seed, level, Timing::new(1), BTreeMap::new(), TraceLog::new(None))
    }

    /// Returns the longest of many waits during a minute.
    fn longest_wait(delays: &Delays) -> Duration {
        let wait = |ms| {
            delays.0.trace.set_now(Duration::from_millis(ms));
            [DelayPoint::Read, DelayPoint::Lock, DelayPoint::Disk].map(|wait| delays.draw_delay(wait))
        };
        (0..6000).flat_map(|tick| wait(10 * tick)).flatten().max().unwrap_or_default()
    }

    #[test]
    fn only_real_stalls_prolong_a_deadline_beyond_the_allowance() {
        let (delays, at) = (delays(1, DelayLevel::Races), Duration::from_secs);
        assert_eq!(delays.extra_timeout(), at(6));
        [at(0)..at(3), at(1)..at(4), at(5)..at(7)].into_iter().for_each(|stall| delays.state().add_stall(stall));
        assert_eq!(delays.excess_stall_time(at(0)), at(0), "stalls at the same time count once");
        delays.state().add_stall(at(9)..at(12));
        assert_eq!([delays.excess_stall_time(at(0)), delays.excess_stall_time(at(2))], [at(3), at(1)]);
        delays.state().add_stall(at(12)..at(99));
        assert_eq!(delays.excess_stall_time(at(0)), at(12));
    }

    #[test]
    fn only_a_stall_outlasts_an_election() {
        let election = Timing::new(1).max_leaderless_time();
        let stalling = |seed, level| {
            let delays = delays(seed, level);
            delays.begin_stalls();
            longest_wait(&delays)
        };
        assert!((1..9).any(|seed| stalling(seed, DelayLevel::Races) >= election));
        for seed in 1..9 {
            assert!(stalling(seed, DelayLevel::None).is_zero() && stalling(seed, DelayLevel::Delays) < election);
            let before_the_steps = longest_wait(&delays(seed, DelayLevel::Races));
            assert!(!before_the_steps.is_zero() && before_the_steps < election);
        }
    }
}
