//! A cluster of whole nodes in this process, with their data on a real disk.

use std::path::Path;

use futures_util::future::join_all;

use super::network::PrivateNetwork;
use crate::server::{Node, Tuning, dev};
use holdfast_base::runtime::{Network, Runtime};
use holdfast_config::Config;
use holdfast_raft::Raft;

/// The first port in the cluster's [`PrivateNetwork`]. No node binds it on the machine.
const FIRST_PORT: usize = 23700;

/// The election timeout is long, so that a slow disk or a busy machine causes no election.
const PERFORMANCE_MULTIPLIER: u32 = 5;

#[derive(Default)]
pub(super) struct Cluster {
    nodes: Vec<Node>,
}

impl Cluster {
    /// Starts `count` unsealed voters and returns their leader. Call [`Cluster::stop`] after an error too.
    pub(super) async fn start(&mut self, count: usize, directory: &Path) -> Result<Raft, String> {
        let network = Network::new(PrivateNetwork::new(Runtime::real().net));
        let address = |node: usize| format!("127.0.0.1:{}", FIRST_PORT + 2 * node);
        let (first, mut share) = (address(0), String::new());
        for number in 0..count {
            let targets: &[&str] = if number == 0 { &[] } else { &[&first] };
            let label = format!("node-{}", number + 1);
            let config = Config::dev_member(&address(number), &label, &directory.join(&label), targets);
            let mut config = config.map_err(|error| error.to_string())?;
            config.storage.performance_multiplier = PERFORMANCE_MULTIPLIER;
            // Each node has its own threads for the disk, as on a machine of its own.
            let runtime = Runtime { net: network.clone(), ..Runtime::real() };
            let node = Node::start(config, runtime, Tuning::default()).await.map_err(|error| error.to_string())?;
            let core = node.core().clone();
            self.nodes.push(node);
            match number {
                0 => share = dev::initialize(&core).await?.share,
                _ => dev::unseal(&core, &share).await?,
            }
        }
        if !dev::wait_for_voters(&self.nodes).await {
            return Err(format!("the {count} nodes did not form a cluster: the disk or the machine is too slow"));
        }
        let leader = self.nodes.iter().find(|node| node.core().node.is_active());
        leader.map(|node| node.raft().clone()).ok_or_else(|| format!("the {count} nodes have no leader"))
    }

    pub(super) async fn stop(self) {
        // Raft stops first, because a leader would otherwise wait for a successor that is stopping too.
        join_all(self.nodes.iter().map(|node| node.raft().stop())).await;
        join_all(self.nodes.into_iter().map(Node::shutdown)).await;
    }
}
