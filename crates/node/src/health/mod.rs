//! Health by proof: a node is ready only while its probes succeed. What it knows about the leader and the quorum only
//! explains a missing proof.
//!
//! | file | purpose |
//! |---|---|
//! | this one | the data for `sys/health` |
//! | `probe` | takes the path of a client's request, and keeps the proof |
//! | `reachability` | on the active node: finds links that work in one direction only |

pub(crate) mod probe;
pub(crate) mod reachability;

use crate::Node;
use crate::node_info::HealthStatus;
use holdfast_raft::conditions::NodeCondition;
use holdfast_raft::transport::PeerStatus;
use probe::ProbeError;

const NO_AUDIT: &str = "no unfiltered audit device of the active node accepts entries";

impl HealthStatus {
    /// Returns the reason why a node cannot serve requests, or `None` if it serves or forwards them.
    pub fn not_ready_reason(&self) -> Option<String> {
        let why = match self {
            _ if !self.reason.is_empty() => self.reason.as_str(),
            HealthStatus { initialized: false, .. } => "there is no cluster yet",
            HealthStatus { removed: true, .. } => "this node was removed from its cluster",
            HealthStatus { sealed: true, .. } => "this node is sealed",
            HealthStatus { dr_secondary: true, .. } => "this cluster is a DR secondary",
            HealthStatus { standby: true, ha_unhealthy: true, .. } => "there is no active node",
            _ => return None,
        };
        Some(why.to_string())
    }
}

impl Node {
    /// Returns the data for `sys/health`.
    pub fn health(&self) -> HealthStatus {
        let secrets = self.cached_secrets();
        let fault =
            self.raft.fault().map(|fault| match self.raft.own_conditions().contains(NodeCondition::DiskError) {
                true => format!("{fault}: {}", NodeCondition::DiskError.verdict().remedy),
                false => fault,
            });
        let (active, site) = (self.is_active(), self.raft.state().site());
        let proof = secrets.as_ref().map(|_| probe::require_proof(self));
        let (is_proven, is_auditless) = (proof == Some(Ok(())), self.is_leader_auditless());
        HealthStatus {
            fault: fault.clone(),
            unwritable: self.raft.write_obstacle().or_else(|| probe::write_obstacle(self)),
            initialized: self.is_initialized_now() && !self.self_init.is_unfinished(),
            sealed: secrets.is_none() || fault.is_some(),
            standby: !active,
            performance_standby: false,
            removed: self.is_self_removed(),
            ha_unhealthy: !active && !is_proven,
            fails_requests: active && !is_proven || is_auditless,
            dr_secondary: !self.hooks.serves_clients(),
            last_wal: site.head().map(|head| head.position.index),
            replication_performance_mode: if secrets.is_some() { "disabled" } else { "unknown" }.into(),
            replication_dr_mode: if secrets.is_some() { site.standing.mode.name() } else { "unknown" }.into(),
            version: holdfast_base::VERSION.into(),
            cluster_name: secrets.as_ref().map_or_else(String::new, |secrets| secrets.cluster.cluster_name.clone()),
            cluster_id: secrets.as_ref().map_or_else(String::new, |secrets| secrets.cluster.cluster_id.clone()),
            reason: fault
                .or_else(|| self.is_self_removed().then(|| self.removal_message().into()))
                .or_else(
                    || if is_proven { None } else { self.admission_refusal().or_else(|| self.quorum_loss_reason()) },
                )
                .or_else(|| self.seals.sealed_reason())
                .or_else(|| self.self_init_obstacle())
                .or_else(|| self.runtime.is_rehearsal().then(|| crate::REHEARSAL.into()))
                .or_else(|| match proof? {
                    Ok(()) => is_auditless.then(|| NO_AUDIT.into()),
                    Err(error) => Some(self.explain_missing_proof(&error)),
                })
                .unwrap_or_default(),
        }
    }

    /// Returns the reason for clients without a token. Only the log has the address and the error.
    fn explain_missing_proof(&self, error: &ProbeError) -> String {
        self.leader_obstacle().unwrap_or_else(|| {
            match error {
                ProbeError::Local(_) => "this node cannot read its data: see its log",
                ProbeError::Unreachable(_) => "this node cannot reach the cluster port of the leader: see its log",
                ProbeError::Refused(_) => "there is no active node that answers reads",
                ProbeError::NoLeader => "there is no active node, or it cannot reach the cluster port of this node",
            }
            .into()
        })
    }

    /// Returns the leader's own report of why it serves no request.
    fn leader_obstacle(&self) -> Option<String> {
        match self.is_leader_sealed() {
            true => Some("there is no active node: the leader is sealed".into()),
            false => self.raft.read_obstacle(),
        }
    }

    /// Returns the leader, if it is another node.
    fn leader_peer(&self) -> Option<PeerStatus> {
        self.raft.transport().peer(self.raft.leader()?)
    }

    fn is_leader_sealed(&self) -> bool {
        self.leader_peer().is_some_and(|peer| peer.is_sealed())
    }

    /// A probe writes no audit entry, so the leader's report stands in for that step of a request.
    fn is_leader_auditless(&self) -> bool {
        match self.is_active() {
            true => self.raft.transport().conditions().contains(NodeCondition::NoAudit),
            false => self.leader_peer().is_some_and(|peer| peer.has(NodeCondition::NoAudit)),
        }
    }

    /// Returns the refusal of another member, if this node has no leader because of it.
    pub(crate) fn admission_refusal(&self) -> Option<String> {
        if self.raft.has_leader() {
            return None;
        }
        let refusals = self.raft.transport().refusals();
        refusals.first().map(|(peer, reason)| format!("{peer} does not admit this node: {reason}"))
    }

    /// Returns the names of the missing voters, if there is no leader because the quorum is lost.
    pub fn quorum_loss_reason(&self) -> Option<String> {
        let missing = self.raft.missing_voters();
        if self.raft.has_leader() || missing.is_empty() {
            return None;
        }
        let voters = self.raft.members().iter().filter(|member| member.voter).count();
        let named = missing.iter().map(|member| format!("{} at {}", member.label, member.address)).collect::<Vec<_>>();
        (missing.len() * 2 >= voters).then(|| {
            format!("the quorum is lost: {} of {voters} voters do not answer: {}", missing.len(), named.join(", "))
        })
    }
}
