//! Finds the nodes that a step names.

use std::time::Duration;

use super::Driver;
use super::api::PAUSE;
use super::replication::wait_or_time_out;
use crate::base::outcome::Violation;
use crate::base::sites::Site;
use crate::check::raft::RaftEvent;
use crate::cluster::node_name;
use crate::scenario::NodeSelector;

/// Longest time until a site has a leader.
const LEADER_WITHIN: Duration = Duration::from_secs(30);

/// Returns the longest time for which a leader without a quorum stays active, with the highest `performance_multiplier`.
fn deposed_within() -> Duration {
    holdfast_raft::settings::Timing::new(u32::MAX).max_leaderless_time()
}

impl Driver {
    /// Returns the nodes that `who` names now. Fails if there is no leader in time, or no node to choose from.
    pub(super) async fn resolve_selector(&self, who: &NodeSelector) -> Result<Vec<usize>, Violation> {
        let (who, site) = match who {
            NodeSelector::At(who, site) => (who.as_ref(), *site),
            who => (who, self.cluster.primary()),
        };
        let all: Vec<usize> = self.scenario.sites.nodes(site).collect();
        let but = |names: &[String]| {
            let out = |node: &usize| names.iter().any(|name| self.bound[name].contains(node));
            all.iter().copied().filter(|node| !out(node)).collect::<Vec<_>>()
        };
        Ok(match who {
            NodeSelector::All => all,
            NodeSelector::Node(node) => vec![*node],
            NodeSelector::Bound(name) => self.bound[name].clone(),
            NodeSelector::Others(names) => but(names),
            NodeSelector::Other(names) => vec![self.draw_one_of(&but(names))?],
            NodeSelector::Any => vec![self.draw_one_of(&self.live_nodes_at(site))?],
            NodeSelector::Quorum => {
                let (mut live, mut chosen) = (self.live_nodes_at(site), Vec::new());
                while live.len() * 2 > all.len() {
                    let node = self.draw_one_of(&live)?;
                    live.retain(|other| *other != node);
                    chosen.push(node);
                }
                chosen
            }
            NodeSelector::Leader => vec![self.leader_at(site).await?],
            NodeSelector::Follower => {
                let leader = self.leader_at(site).await?;
                let rest: Vec<usize> = self.live_nodes_at(site).into_iter().filter(|node| *node != leader).collect();
                vec![self.draw_one_of(&rest)?]
            }
            NodeSelector::At(..) => unreachable!("the parser allows one site"),
        })
    }

    /// Returns the nodes of a site whose process runs and is not suspended.
    pub(super) fn live_nodes_at(&self, site: Site) -> Vec<usize> {
        self.cluster.live_nodes().into_iter().filter(|node| self.scenario.sites.site_of(*node) == site).collect()
    }

    /// Waits for the active node of a site. With two sites this is the Raft leader, because `sys/health` does not show
    /// the active node of a secondary. At the site of the clients it must be unsealed.
    pub(super) async fn leader_at(&self, site: Site) -> Result<usize, Violation> {
        if !self.scenario.sites.is_multi_site() {
            return self.newest_active_node(site).await;
        }
        let end = tokio::time::Instant::now() + LEADER_WITHIN;
        loop {
            if let Some(node) = self.raft_leader(site)
                && (site != self.cluster.primary() || self.is_unsealed(node).await)
            {
                return Ok(node);
            }
            wait_or_time_out(end, || format!("{site} had no leader within {LEADER_WITHIN:?}")).await?;
        }
    }

    /// A node reports that it is active until it learns of its successor, but steps such as `recover` need the node with
    /// all writes. If the node stays active, the higher term is that of another cluster.
    async fn newest_active_node(&self, site: Site) -> Result<usize, Violation> {
        let end = tokio::time::Instant::now() + deposed_within();
        loop {
            let found = self.wait_active(LEADER_WITHIN).await;
            let active = found.map_err(|what| Violation::liveness("serves-again", what))?;
            if self.raft_leader(site).is_none_or(|newest| newest == active) || tokio::time::Instant::now() > end {
                return Ok(active);
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Returns the running node of a site that leads in the highest term, according to its events.
    pub(super) fn raft_leader(&self, site: Site) -> Option<usize> {
        let term = |node: usize| {
            let name = node_name(node);
            self.cluster.trace().with_events(|events| {
                let own = events.iter().rev().filter(|event| event.node == name).map(RaftEvent::from_event);
                let role = own.take_while(|event| event.name != "start").find(|event| event.name == "role")?;
                role.number_field("term").filter(|_| role.text_field("role") == "leader")
            })
        };
        self.live_nodes_at(site).into_iter().filter_map(|node| Some((term(node)?, node))).max().map(|(_, node)| node)
    }

    fn draw_one_of(&self, nodes: &[usize]) -> Result<usize, Violation> {
        if nodes.is_empty() {
            return Err(Violation::harness("the step has no node to choose from"));
        }
        Ok(nodes[self.draw.index(nodes.len())])
    }
}
