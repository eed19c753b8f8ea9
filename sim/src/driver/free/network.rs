//! The routes between the sites. A site may have a balancer in front of its cluster ports, and a firewall that admits
//! other sites only through it. Connections between two sites may be possible in one direction only.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use hyper::Method;

use super::{RandomOperator, pick};
use crate::base::outcome::Violation;
use crate::base::rng::SeededRng;
use crate::base::sites::{Site, SiteLayout};
use crate::cluster::ClusterChange;
use crate::config::installation::CLUSTER_PORT;
use crate::driver::StepResult;
use crate::fault::routes::Routes;

/// Time between two health checks of a balancer.
const CHECK_PAUSE: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct SiteNetwork {
    balancers: BTreeMap<Site, Balancer>,
    /// Pairs of sites of which the first cannot connect to the second.
    closed: BTreeSet<(Site, Site)>,
    /// Number of times that the links were healed.
    pub heals: u64,
    /// The routes that the network has now.
    routes: Routes,
}

#[derive(Clone, Default)]
struct Balancer {
    /// The path that must answer 200, if the balancer checks the health of the nodes.
    check: Option<&'static str>,
    pool: Vec<usize>,
    /// Whether other sites can connect only through the balancer.
    is_only_way: bool,
}

impl SiteNetwork {
    /// Draws the sites that have a balancer. Each site with several nodes has one.
    pub fn new(sites: SiteLayout, draw: &SeededRng) -> SiteNetwork {
        let balanced = sites.all().filter(|site| !draw.one_in(2) || sites.nodes(*site).len() > 1);
        SiteNetwork { balancers: balanced.map(|site| (site, Balancer::default())).collect(), ..SiteNetwork::default() }
    }

    /// Returns the closed directions, and the sites that admit others only through their balancer.
    pub fn firewall_rules(&self) -> (BTreeSet<(Site, Site)>, BTreeSet<Site>) {
        let guarded = self.balancers.iter().filter(|(_, balancer)| balancer.is_only_way);
        (self.closed.clone(), guarded.map(|(site, _)| *site).collect())
    }
}

impl RandomOperator<'_> {
    /// Returns the address of the site's balancer, or an empty text if it has none.
    pub(super) fn balancer_endpoint(&self, site: Site) -> String {
        let has_balancer = self.state().network.balancers.contains_key(&site);
        if has_balancer { format!("{}:{CLUSTER_PORT}", balancer_address(site)) } else { String::new() }
    }

    /// Returns the addresses that an operator would give to a secondary of this site.
    pub(super) fn cluster_addresses(&self, site: Site) -> Vec<String> {
        let members =
            self.sites.nodes(site).map(|node| format!("{}:{CLUSTER_PORT}", self.driver.cluster.address(node)));
        Some(self.balancer_endpoint(site)).filter(|it| !it.is_empty()).map_or_else(|| members.collect(), |it| vec![it])
    }

    /// Draws new settings for the balancers and the firewalls.
    pub(super) async fn draw_new_routes(&self, draw: &SeededRng) -> StepResult {
        let all: Vec<Site> = self.sites.all().collect();
        let checks = ["/v1/sys/health", "/v1/sys/health?standbyok=true&drsecondarycode=200"];
        {
            let network = &mut self.state().network;
            for (site, balancer) in &mut network.balancers {
                // Without a check the balancer sticks to one node, and rarely to the leader, which hides most faults.
                let nodes = [(); 2].map(|()| self.driver.cluster.draw_node(*site, draw));
                let node = nodes[usize::from(Some(nodes[0]) == self.driver.raft_leader(*site))];
                let check = Some(pick(draw, &checks)).filter(|_| draw.one_in(3));
                *balancer = Balancer { check, pool: vec![node], is_only_way: !draw.one_in(6) };
            }
            let pair = (pick(draw, &all), pick(draw, &all));
            network.closed = (draw.one_in(2) && pair.0 != pair.1).then_some(pair).into_iter().collect();
        }
        self.set_routes().await
    }

    /// Opens the firewalls, and lets each balancer pass connections to all nodes.
    pub(super) async fn open_routes(&self) -> StepResult {
        {
            let network = &mut self.state().network;
            for (site, balancer) in &mut network.balancers {
                *balancer = Balancer { pool: self.sites.nodes(*site).collect(), ..Balancer::default() };
            }
            network.closed.clear();
        }
        self.set_routes().await
    }

    /// Runs the health checks of the balancers. Ends only if the harness fails.
    pub(super) async fn run_health_checks(&self) -> Violation {
        loop {
            tokio::time::sleep(CHECK_PAUSE).await;
            let balancers = self.state().network.balancers.clone();
            for (site, check) in balancers.into_iter().filter_map(|(site, balancer)| Some((site, balancer.check?))) {
                let mut pool = Vec::new();
                for node in self.driver.live_nodes_at(site) {
                    let answer = self.driver.call_within(CHECK_PAUSE, "", node, Method::GET, check, None).await;
                    pool.extend(answer.filter(|answer| answer.status == 200).map(|_| node));
                }
                if let Some(balancer) = self.state().network.balancers.get_mut(&site).filter(|it| it.check.is_some()) {
                    balancer.pool = pool;
                }
            }
            if let Err(failure) = self.set_routes().await {
                return failure;
            }
        }
    }

    async fn set_routes(&self) -> StepResult {
        let addresses = |site| self.sites.nodes(site).map(|node| self.driver.cluster.address(node));
        let mut routes = Routes::default();
        {
            let network = &mut self.state().network;
            for (site, balancer) in &network.balancers {
                let pool = balancer.pool.iter().map(|node| self.driver.cluster.address(*node));
                routes.pools.insert(balancer_address(*site), pool.collect());
            }
            for (from, to) in self.sites.all().flat_map(|from| self.sites.all().map(move |to| (from, to))) {
                let is_closed = network.closed.contains(&(from, to));
                let is_guarded = from != to && network.balancers.get(&to).is_some_and(|it| it.is_only_way);
                let members = addresses(to).filter(|_| is_closed || is_guarded);
                for target in members.chain(is_closed.then(|| balancer_address(to))) {
                    routes.refused.extend(addresses(from).map(|source| (source, target)));
                }
            }
            if std::mem::replace(&mut network.routes, routes.clone()) == routes {
                return Ok(());
            }
        }
        self.driver.cluster.apply_change(ClusterChange::Routes(routes)).await
    }
}

fn balancer_address(site: Site) -> IpAddr {
    IpAddr::from([10, 1, 0, site as u8 + 1])
}
