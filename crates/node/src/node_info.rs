//! Data about a node that other members and clients without a token can read.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;

use crate::Node;
use holdfast_raft::transport::MessageKind;
use holdfast_raft::types::Incarnation;

/// Data for `sys/health`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HealthStatus {
    /// Whether the cluster has been initialised.
    pub initialized: bool,
    /// Whether this node is sealed.
    pub sealed: bool,
    /// Whether this node is not the active one, so that writes must go to another node.
    pub standby: bool,
    /// Whether this standby reports itself as a performance standby.
    pub performance_standby: bool,
    /// Whether this node has been removed from its cluster.
    pub removed: bool,
    /// Whether no recent probe of this standby has reached an active node.
    pub ha_unhealthy: bool,
    /// Whether requests fail at the active node, because it cannot audit, or because this node is active and its probes fail.
    pub fails_requests: bool,
    /// Whether this cluster is a DR secondary, or this node knows that it is about to become one.
    pub dr_secondary: bool,
    /// The position of a DR primary.
    pub last_wal: Option<u64>,
    /// `disabled`, `primary`, `secondary` or `unknown`.
    pub replication_performance_mode: String,
    /// `disabled`, `primary`, `secondary` or `unknown`.
    pub replication_dr_mode: String,
    /// The product's version as clients parse it.
    pub version: String,
    /// The cluster's name; empty if not known.
    pub cluster_name: String,
    /// The cluster's id; empty if not known.
    pub cluster_id: String,
    /// Fault that needs a restart of the process; `None` if there is none.
    pub fault: Option<String>,
    /// Reason why writes are refused although the node serves; `None` if they are accepted.
    pub unwritable: Option<String>,
    /// Reason why the node does not serve although nobody sealed it, such as a failed disk; empty if it serves.
    pub reason: String,
}

/// Data that members ask each other for.
#[derive(Default)]
pub struct NodeInfo {
    pub api_address: String,
    /// Name of the machine.
    pub host: String,
    /// Whether the node joins as a non-voter.
    pub(crate) non_voter: bool,
    /// Version of the program.
    pub version: String,
}

impl NodeInfo {
    /// Returns the data as lines.
    pub(crate) fn to_text(&self) -> String {
        let NodeInfo { api_address, host, non_voter, version } = self;
        let non_voter = if *non_voter { NON_VOTER } else { "" };
        format!("{api_address}\n{host}{non_voter}{VERSION}{version}")
    }

    pub(crate) fn parse(text: &str) -> NodeInfo {
        let (text, version) = text.split_once(VERSION).unwrap_or((text, ""));
        let (text, non_voter) = text.strip_suffix(NON_VOTER).map_or((text, false), |rest| (rest, true));
        let (api_address, host) = text.split_once('\n').unwrap_or((text, ""));
        NodeInfo { api_address: api_address.into(), host: host.into(), non_voter, version: version.into() }
    }
}

pub(crate) const NON_VOTER: &str = "\nnon-voter";

pub(crate) const VERSION: &str = "\nversion=";

/// The body of the question. Without it, 0.5.0 omits its version.
const WITH_VERSION: &[u8] = b"version";

impl Node {
    /// Asks a member for its data. Returns `None` if it does not answer within 500 ms, which allows for a member on
    /// another continent.
    pub async fn fetch_node_info(&self, member: Incarnation) -> Option<NodeInfo> {
        self.fetch_node_info_within(member, Duration::from_millis(500)).await
    }

    pub(crate) async fn fetch_node_info_within(&self, member: Incarnation, deadline: Duration) -> Option<NodeInfo> {
        if member == self.raft.identity().incarnation() {
            return Some(self.node_info());
        }
        let question = bytes::Bytes::from_static(WITH_VERSION);
        let asked = self.raft.transport().call(member, MessageKind::Status, question, deadline);
        let text = String::from_utf8(asked.await.ok()?.to_vec()).ok()?;
        Some(NodeInfo::parse(&text))
    }

    /// Returns the program versions of all members that answer.
    pub async fn fetch_versions(&self) -> BTreeMap<Incarnation, String> {
        // All members are asked at the same time, because dead ones take until the deadline.
        let infos = join_all(self.raft.members().into_iter().map(async |member| {
            let peer_info = self.fetch_node_info(member.incarnation).await;
            (member.incarnation, peer_info.map(|peer_info| peer_info.version))
        }));
        infos.await.into_iter().filter_map(|(member, version)| Some((member, version?))).collect()
    }

    /// Returns the data of this node. `non_voter` is only that of the configuration.
    pub(crate) fn node_info(&self) -> NodeInfo {
        let host = match self.runtime.trace.is_on() {
            true => self.raft.identity().label(),
            false => holdfast_base::runtime::real::host_name(),
        };
        NodeInfo {
            api_address: self.settings.api_addr.clone(),
            host,
            non_voter: self.settings.non_voter,
            version: holdfast_base::VERSION.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_keeps_all_fields() {
        let info_of = |non_voter| NodeInfo {
            api_address: "https://a:8200".into(),
            host: "a".into(),
            non_voter,
            version: "1.20.0+hf.0.2.0".into(),
        };
        let seen = |text: &str| {
            let NodeInfo { api_address, host, non_voter, version } = NodeInfo::parse(text);
            assert_eq!((api_address.as_str(), host.as_str()), ("https://a:8200", "a"));
            (non_voter, version)
        };
        for non_voter in [false, true] {
            assert_eq!(seen(&info_of(non_voter).to_text()), (non_voter, "1.20.0+hf.0.2.0".into()));
        }
    }
}
