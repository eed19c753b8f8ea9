//! The acts of a round. Single acts alone would rarely reach the states in which roles matter. So the seed also draws
//! the procedures of the runbook, from which the operator strays: it leaves steps out, and puts any act between them.

use std::ops::Range;
use std::time::Duration;

use super::{FreeOperator, pick};
use crate::check::failovers::turns;
use crate::cluster::{Change, Status};
use crate::rng::Draw;
use crate::driver::Carried;
use crate::sites::Site;

/// Time between two acts, and the time of [`Act::Wait`].
const PAUSE: Range<Duration> = Duration::ZERO..Duration::from_millis(700);
const WAIT: Range<Duration> = Duration::from_secs(1)..Duration::from_millis(2500);

/// Maximum latency of a slow line.
const SLOW: Duration = Duration::from_millis(400);

#[derive(Clone, Copy, Debug)]
pub(super) enum Act {
    Promote {
        site: Site,
        force: bool,
    },
    Demote(Site),
    /// `update-primary` or `secondary/enable` at the first site, with a new token of the second.
    Join(Site, Site),
    Forget(Site),
    /// Gives the first site the addresses of the second as those of its primary.
    Move(Site, Site),
    Enable(Site),
    Disable(Site),
    /// Revokes one of the site's secondaries or tokens.
    Revoke(Site),
    Rekey(Site),
    StepDown(Site),
    Isolate(Site),
    /// Drops the messages from the first site to the second.
    Cut(Site, Site),
    /// Slows the links of one node down.
    Slow(Site),
    Reroute,
    /// Kills one node, or cuts its power, and starts it again.
    Restart(Site),
    KillLeader(Site),
    KillAll(Site),
    /// Heals the links, and starts the dead nodes.
    Heal,
    /// Heals too, and waits until the sites have settled.
    Settle,
    Wait,
}

impl FreeOperator<'_> {
    /// Carries out one or two procedures.
    pub(super) async fn improvise(&self, draw: &Draw) -> Carried {
        for _ in 0..=draw.below(2) {
            for act in self.procedure(draw) {
                if draw.one_in(10) {
                    self.perform(self.any_act(draw), draw).await?;
                }
                if !draw.one_in(12) {
                    self.perform(act, draw).await?;
                }
                if !draw.one_in(4) {
                    tokio::time::sleep(draw.duration(&PAUSE)).await;
                }
            }
        }
        Ok(())
    }

    fn procedure(&self, draw: &Draw) -> Vec<Act> {
        let (old, new, third) = self.cast(draw);
        let promote = |site| Act::Promote { site, force: draw.one_in(2) };
        let trouble = [Act::Isolate(old), Act::Isolate(new), Act::Cut(old, new), Act::Slow(new), Act::KillAll(new)];
        match draw.below(10) {
            // A planned switch.
            0 | 1 => vec![
                if draw.one_in(4) { Act::Heal } else { pick(draw, &trouble) },
                Act::Wait,
                Act::Demote(old),
                pick(draw, &[Act::KillLeader(old), Act::Heal, Act::Wait]),
                promote(new),
                Act::Join(old, new),
            ],
            // A failover, and its sequel.
            2..=4 => vec![
                pick(draw, &[Act::Isolate(old), Act::KillAll(old), Act::Cut(new, old), Act::Reroute]),
                promote(new),
                if draw.one_in(4) { Act::Heal } else { Act::Settle },
                Act::Wait,
                Act::Wait,
                pick(draw, &[promote(old), promote(old), promote(third), promote(third), Act::Join(old, new)]),
            ],
            // A rehearsal.
            5 | 6 => vec![
                Act::Isolate(new),
                Act::Wait,
                promote(new),
                Act::Demote(new),
                Act::Heal,
                pick(draw, &[Act::Restart(old), Act::Restart(old), Act::Restart(old), Act::StepDown(old)]),
                Act::Wait,
                Act::Join(new, old),
            ],
            // A promotion beside a primary that serves, which the third site misses.
            7 | 8 => vec![
                if third == old { Act::Reroute } else { pick(draw, &[Act::Isolate(third), Act::KillAll(third)]) },
                Act::Wait,
                pick(draw, &[Act::Wait, Act::Restart(old), Act::Demote(old)]),
                Act::Promote { site: new, force: true },
                Act::Wait,
                Act::Settle,
                Act::Wait,
                promote(third),
            ],
            _ => (0..5).map(|_| self.any_act(draw)).collect(),
        }
    }

    pub(super) fn any_act(&self, draw: &Draw) -> Act {
        let all: Vec<Site> = self.sites.all().collect();
        let (any, other) = (pick(draw, &all), pick(draw, &all));
        let (primary, secondary) = match self.cast(draw) {
            _ if draw.one_in(4) => (any, other),
            (primary, secondary, _) => (primary, secondary),
        };
        let acts = [
            Act::Promote { site: secondary, force: false },
            Act::Promote { site: secondary, force: true },
            Act::Demote(primary),
            Act::Join(secondary, primary),
            Act::Forget(secondary),
            Act::Move(secondary, primary),
            Act::Enable(any),
            Act::Disable(any),
            Act::Revoke(primary),
            Act::Rekey(primary),
            Act::StepDown(any),
            Act::Isolate(any),
            Act::Cut(any, other),
            Act::Slow(any),
            Act::Reroute,
            Act::Restart(any),
            Act::KillLeader(any),
            Act::KillAll(any),
            Act::Heal,
        ];
        pick(draw, &acts)
    }

    /// Draws a primary if there is one, and two other sites, the secondaries first. Of two sites the third is the first.
    pub(super) fn cast(&self, draw: &Draw) -> (Site, Site, Site) {
        let evidence = self.evidence();
        let turns = turns(&evidence);
        let is = |site, mode| turns.iter().rfind(|turn| turn.site == site).is_some_and(|turn| turn.is_to(mode));
        let mut sites: Vec<Site> = self.sites.all().collect();
        sites.sort_by_cached_key(|site| (!is(*site, "primary"), draw.bits()));
        sites[1..].sort_by_key(|site| !is(*site, "secondary"));
        (sites[0], sites[1], sites[2 % sites.len()])
    }

    pub(super) async fn perform(&self, act: Act, draw: &Draw) -> Carried {
        let hands = &self.driver.hands;
        // The act has its own stream, because the number of its draws depends on the answers.
        let draw = &Draw::new(draw.bits(), "act");
        let nodes = |site| self.sites.nodes(site).collect::<Vec<usize>>();
        hands.note(format_args!("act {act:?}"));
        match act {
            Act::Promote { site, force } => {
                if self.promote(site, force, draw).await.is_some_and(|answer| answer.status == 400) && !draw.one_in(3) {
                    self.promote(site, true, draw).await;
                }
            }
            Act::Demote(site) => self.demote(site, draw).await,
            Act::Join(site, primary) => self.join(site, primary, draw).await,
            Act::Forget(site) => self.forget(site, draw).await,
            Act::Move(site, primary) => self.move_primary(site, primary, draw).await,
            Act::Enable(site) => self.enable(site, draw).await,
            Act::Disable(site) => self.disable(site, draw).await,
            Act::Revoke(site) => self.revoke_any(site, draw).await,
            Act::Rekey(site) => self.rekey(site, draw).await,
            Act::StepDown(site) => self.step_down(site, draw).await,
            Act::Isolate(site) => {
                let rest: Vec<usize> = (0..hands.size()).filter(|node| self.sites.of(*node) != site).collect();
                let heals = self.state().network.heals;
                hands.change(Change::Cut { from: nodes(site), to: rest.clone() }).await?;
                hands.change(Change::Cut { from: rest, to: nodes(site) }).await?;
                if heals == self.state().network.heals {
                    self.note(format_args!("isolate site={site}"));
                }
            }
            Act::Cut(from, to) => hands.change(Change::Cut { from: nodes(from), to: nodes(to) }).await?,
            Act::Slow(site) => {
                let nodes = vec![hands.draw_node(site, draw)];
                hands.change(Change::Degrade { nodes, loss_millionths: 0, latency_max: Some(SLOW) }).await?;
            }
            Act::Reroute => self.reroute(draw).await?,
            Act::Restart(site) => {
                let node = hands.draw_node(site, draw);
                self.kill(vec![node], draw).await?;
                tokio::time::sleep(draw.duration(&PAUSE)).await;
                self.start(node).await?;
            }
            Act::KillLeader(site) => self.kill(self.driver.raft_leader(site).into_iter().collect(), draw).await?,
            Act::KillAll(site) => self.kill(nodes(site), draw).await?,
            Act::Heal => self.heal().await?,
            Act::Settle => self.settle().await?,
            Act::Wait => tokio::time::sleep(draw.duration(&WAIT)).await,
        }
        Ok(())
    }

    async fn kill(&self, mut nodes: Vec<usize>, draw: &Draw) -> Carried {
        let hands = &self.driver.hands;
        nodes.retain(|node| hands.status(*node) == Status::Running);
        match nodes.is_empty() {
            true => Ok(()),
            false => hands.change(if draw.one_in(4) { Change::PowerCut(nodes) } else { Change::Crash(nodes) }).await,
        }
    }

    async fn start(&self, node: usize) -> Carried {
        if self.driver.hands.status(node) == Status::Down {
            self.driver.hands.change(Change::Start(node)).await?;
            self.state().sealed.insert(node);
        }
        Ok(())
    }

    pub(super) async fn heal(&self) -> Carried {
        self.state().network.heals += 1;
        self.note(format_args!("heal"));
        self.driver.hands.change(Change::HealLinks).await?;
        for node in 0..self.sites.size() {
            self.start(node).await?;
        }
        Ok(())
    }
}
