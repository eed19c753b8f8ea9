//! The acts of a round. Single acts alone would rarely reach the states in which roles matter. So the seed also draws
//! the procedures of the runbook, from which the operator strays: it leaves steps out, and puts any act between them.

use std::ops::Range;
use std::time::Duration;

use super::{RandomOperator, pick};
use crate::base::rng::SeededRng;
use crate::base::sites::Site;
use crate::check::support::failovers::find_mode_changes;
use crate::cluster::{ClusterChange, ProcessStatus};
use crate::driver::StepResult;

/// Time between two acts, and the time of [`OperatorAction::Wait`].
const PAUSE: Range<Duration> = Duration::ZERO..Duration::from_millis(700);
const WAIT: Range<Duration> = Duration::from_secs(1)..Duration::from_millis(2500);

/// Maximum latency of a slow line.
const SLOW: Duration = Duration::from_millis(400);

#[derive(Clone, Copy, Debug)]
pub(super) enum OperatorAction {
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

impl RandomOperator<'_> {
    /// Carries out one or two procedures.
    pub(super) async fn run_random_procedures(&self, draw: &SeededRng) -> StepResult {
        for _ in 0..=draw.number_below(2) {
            for act in self.draw_procedure(draw) {
                if draw.one_in(10) {
                    self.perform_action(self.draw_action(draw), draw).await?;
                }
                if !draw.one_in(12) {
                    self.perform_action(act, draw).await?;
                }
                if !draw.one_in(4) {
                    tokio::time::sleep(draw.duration(&PAUSE)).await;
                }
            }
        }
        Ok(())
    }

    fn draw_procedure(&self, draw: &SeededRng) -> Vec<OperatorAction> {
        let (old, new, third) = self.draw_sites(draw);
        let promote = |site| OperatorAction::Promote { site, force: draw.one_in(2) };
        let trouble = [
            OperatorAction::Isolate(old),
            OperatorAction::Isolate(new),
            OperatorAction::Cut(old, new),
            OperatorAction::Slow(new),
            OperatorAction::KillAll(new),
        ];
        match draw.number_below(10) {
            // A planned switch.
            0 | 1 => vec![
                if draw.one_in(4) { OperatorAction::Heal } else { pick(draw, &trouble) },
                OperatorAction::Wait,
                OperatorAction::Demote(old),
                pick(draw, &[OperatorAction::KillLeader(old), OperatorAction::Heal, OperatorAction::Wait]),
                promote(new),
                OperatorAction::Join(old, new),
            ],
            // A failover, and its sequel.
            2..=4 => vec![
                pick(
                    draw,
                    &[
                        OperatorAction::Isolate(old),
                        OperatorAction::KillAll(old),
                        OperatorAction::Cut(new, old),
                        OperatorAction::Reroute,
                    ],
                ),
                promote(new),
                if draw.one_in(4) { OperatorAction::Heal } else { OperatorAction::Settle },
                OperatorAction::Wait,
                OperatorAction::Wait,
                pick(
                    draw,
                    &[promote(old), promote(old), promote(third), promote(third), OperatorAction::Join(old, new)],
                ),
            ],
            // A rehearsal.
            5 | 6 => vec![
                OperatorAction::Isolate(new),
                OperatorAction::Wait,
                promote(new),
                OperatorAction::Demote(new),
                OperatorAction::Heal,
                pick(
                    draw,
                    &[
                        OperatorAction::Restart(old),
                        OperatorAction::Restart(old),
                        OperatorAction::Restart(old),
                        OperatorAction::StepDown(old),
                    ],
                ),
                OperatorAction::Wait,
                OperatorAction::Join(new, old),
            ],
            // A promotion beside a primary that serves, which the third site misses.
            7 | 8 => vec![
                if third == old {
                    OperatorAction::Reroute
                } else {
                    pick(draw, &[OperatorAction::Isolate(third), OperatorAction::KillAll(third)])
                },
                OperatorAction::Wait,
                pick(draw, &[OperatorAction::Wait, OperatorAction::Restart(old), OperatorAction::Demote(old)]),
                OperatorAction::Promote { site: new, force: true },
                OperatorAction::Wait,
                OperatorAction::Settle,
                OperatorAction::Wait,
                promote(third),
            ],
            _ => (0..5).map(|_| self.draw_action(draw)).collect(),
        }
    }

    pub(super) fn draw_action(&self, draw: &SeededRng) -> OperatorAction {
        let all: Vec<Site> = self.sites.all().collect();
        let (any, other) = (pick(draw, &all), pick(draw, &all));
        let (primary, secondary) = match self.draw_sites(draw) {
            _ if draw.one_in(4) => (any, other),
            (primary, secondary, _) => (primary, secondary),
        };
        let acts = [
            OperatorAction::Promote { site: secondary, force: false },
            OperatorAction::Promote { site: secondary, force: true },
            OperatorAction::Demote(primary),
            OperatorAction::Join(secondary, primary),
            OperatorAction::Forget(secondary),
            OperatorAction::Move(secondary, primary),
            OperatorAction::Enable(any),
            OperatorAction::Disable(any),
            OperatorAction::Revoke(primary),
            OperatorAction::Rekey(primary),
            OperatorAction::StepDown(any),
            OperatorAction::Isolate(any),
            OperatorAction::Cut(any, other),
            OperatorAction::Slow(any),
            OperatorAction::Reroute,
            OperatorAction::Restart(any),
            OperatorAction::KillLeader(any),
            OperatorAction::KillAll(any),
            OperatorAction::Heal,
        ];
        pick(draw, &acts)
    }

    /// Draws a primary if there is one, and two other sites, the secondaries first. Of two sites the third is the first.
    pub(super) fn draw_sites(&self, draw: &SeededRng) -> (Site, Site, Site) {
        let evidence = self.evidence();
        let turns = find_mode_changes(&evidence);
        let is = |site, mode| turns.iter().rfind(|turn| turn.site == site).is_some_and(|turn| turn.has_new_mode(mode));
        let mut sites: Vec<Site> = self.sites.all().collect();
        sites.sort_by_cached_key(|site| (!is(*site, "primary"), draw.next_u64()));
        sites[1..].sort_by_key(|site| !is(*site, "secondary"));
        (sites[0], sites[1], sites[2 % sites.len()])
    }

    pub(super) async fn perform_action(&self, act: OperatorAction, draw: &SeededRng) -> StepResult {
        let hands = &self.driver.cluster;
        // The act has its own stream, because the number of its draws depends on the answers.
        let draw = &SeededRng::new(draw.next_u64(), "act");
        let nodes = |site| self.sites.nodes(site).collect::<Vec<usize>>();
        hands.trace_event(format_args!("act {act:?}"));
        match act {
            OperatorAction::Promote { site, force } => {
                if self.promote(site, force, draw).await.is_some_and(|answer| answer.status == 400) && !draw.one_in(3) {
                    self.promote(site, true, draw).await;
                }
            }
            OperatorAction::Demote(site) => self.demote(site, draw).await,
            OperatorAction::Join(site, primary) => self.join_primary(site, primary, draw).await,
            OperatorAction::Forget(site) => self.forget_primary(site, draw).await,
            OperatorAction::Move(site, primary) => self.update_primary_address(site, primary, draw).await,
            OperatorAction::Enable(site) => self.enable_primary(site, draw).await,
            OperatorAction::Disable(site) => self.disable_replication(site, draw).await,
            OperatorAction::Revoke(site) => self.revoke_random_secondary(site, draw).await,
            OperatorAction::Rekey(site) => self.rekey(site, draw).await,
            OperatorAction::StepDown(site) => self.step_down(site, draw).await,
            OperatorAction::Isolate(site) => {
                let rest: Vec<usize> = (0..hands.size()).filter(|node| self.sites.site_of(*node) != site).collect();
                let heals = self.state().network.heals;
                hands.apply_change(ClusterChange::Cut { from: nodes(site), to: rest.clone() }).await?;
                hands.apply_change(ClusterChange::Cut { from: rest, to: nodes(site) }).await?;
                if heals == self.state().network.heals {
                    self.trace_event(format_args!("isolate site={site}"));
                }
            }
            OperatorAction::Cut(from, to) => {
                hands.apply_change(ClusterChange::Cut { from: nodes(from), to: nodes(to) }).await?
            }
            OperatorAction::Slow(site) => {
                let nodes = vec![hands.draw_node(site, draw)];
                hands
                    .apply_change(ClusterChange::Degrade { nodes, loss_millionths: 0, latency_max: Some(SLOW) })
                    .await?;
            }
            OperatorAction::Reroute => self.draw_new_routes(draw).await?,
            OperatorAction::Restart(site) => {
                let node = hands.draw_node(site, draw);
                self.kill_nodes(vec![node], draw).await?;
                tokio::time::sleep(draw.duration(&PAUSE)).await;
                self.start_node(node).await?;
            }
            OperatorAction::KillLeader(site) => {
                self.kill_nodes(self.driver.raft_leader(site).into_iter().collect(), draw).await?
            }
            OperatorAction::KillAll(site) => self.kill_nodes(nodes(site), draw).await?,
            OperatorAction::Heal => self.heal_links_and_start_nodes().await?,
            OperatorAction::Settle => self.heal_and_wait().await?,
            OperatorAction::Wait => tokio::time::sleep(draw.duration(&WAIT)).await,
        }
        Ok(())
    }

    async fn kill_nodes(&self, mut nodes: Vec<usize>, draw: &SeededRng) -> StepResult {
        let hands = &self.driver.cluster;
        nodes.retain(|node| hands.status(*node) == ProcessStatus::Running);
        match nodes.is_empty() {
            true => Ok(()),
            false => {
                hands
                    .apply_change(if draw.one_in(4) {
                        ClusterChange::PowerCut(nodes)
                    } else {
                        ClusterChange::Crash(nodes)
                    })
                    .await
            }
        }
    }

    async fn start_node(&self, node: usize) -> StepResult {
        if self.driver.cluster.status(node) == ProcessStatus::Down {
            self.driver.cluster.apply_change(ClusterChange::Start(node)).await?;
            self.state().sealed.insert(node);
        }
        Ok(())
    }

    pub(super) async fn heal_links_and_start_nodes(&self) -> StepResult {
        self.state().network.heals += 1;
        self.trace_event(format_args!("heal"));
        self.driver.cluster.apply_change(ClusterChange::HealLinks).await?;
        for node in 0..self.sites.node_count() {
            self.start_node(node).await?;
        }
        Ok(())
    }
}
