//! The properties, one file each. A checker sees the whole run: the clients' history and the events of the nodes.
//! `docs/protocol.md` defines the invariants. [`support`] has the code that several checkers share.
//!
//! | property | invariant | source | file |
//! |---|---|---|---|
//! | `durable` | I1: an acknowledged write stays readable | Jepsen's set and register tests | [`durability`] |
//! | `linearizable` | I2: per key, reads and writes take effect in one order that respects real time | Herlihy and Wing 1990, section 3 | [`linearizable`] |
//! | `cas` | I3: one of several concurrent check-and-sets on a version succeeds; versions have no gaps | Herlihy 1991, section 3 (compare-and-swap) | [`cas`] |
//! | `phantom` | I5: a read returns only writes that were not rejected | Crooks et al. 2017, read provenance | [`phantom_reads`] |
//! | `authority` | I9: closed policies allow nothing, open policies deny nothing | Anderson 1972, reference monitor | [`acl`] |
//! | `isolation` | no value and no token crosses the border of a namespace; a deleted one stays dead | Goguen and Meseguer 1982, noninterference | [`isolation`] |
//! | `lifetime` | I12, I13: a revoked or expired token is dead with all its descendants; other tokens are valid | Gray and Cheriton 1989 | [`token_lifetime`] |
//! | `once` | I14: an answer is unwrapped once; n uses allow n requests | Herlihy 1991, section 3 | [`single_use`] |
//! | `leases` | I12: an account at an outside service exists as long as its lease | Gray and Cheriton 1989 | [`leases`] |
//! | `events` | a subscriber gets each permitted change or is closed, and no other; agents show changes in time | `docs/users/events.md` | [`events`] |
//! | `approvals` | a controlled request runs only with its approvals, once, and not after its end; approvals stay | `docs/users/approvals.md` | [`approvals`] |
//! | `plugins` | no request reaches a plugin twice, no ended instance writes, and the plugin serves again | `docs/operations/plugins.md` | [`plugins`] |
//! | `leftovers` | I12, I13: the records of a deleted namespace, mount, token or lease are deleted too | `docs/protocol.md` | [`leftovers`] |
//! | `mounts` | I5: a mount has exactly the data written since it was enabled | Herlihy and Wing 1990, section 3 | [`mounts`] |
//! | `objects` | each object behaves like its model, also in refusals and empty answers | Herlihy and Wing 1990; Wing and Gong 1993 | [`objects`] |
//! | `no-internal-error` | no call for an object ends with an internal error while disks and audit devices work | Yuan et al. 2014 | [`internal_errors`] |
//! | `sealed-means-sealed` | no call that begins after an acknowledged seal succeeds before the next share is entered | `docs/protocol.md` | [`sealed`] |
//! | `backups-kept` | no cluster deletes or replaces a snapshot of another one in the bucket | `docs/protocol.md` | [`backups`] |
//! | `kept-secret` | I10: no file, log or traffic contains a marked secret in plain text | `docs/protocol.md` | [`plaintext`] |
//! | `audited` | I11: an acknowledged call has its entries in an audit log; each stored write has an entry | `docs/protocol.md` | [`audit_log`] |
//! | `election-safety` | I6: at most one leader a term | Ongaro and Ousterhout 2014, figure 3; TLA+ `OneLeaderPerTerm` | [`raft::election_safety`] |
//! | `state-machine-safety` | I6: all nodes apply the same entry at an index | ibid., figure 3; TLA+ `StateMachineSafety` | [`raft::state_machine_safety`] |
//! | `leader-completeness` | I6: a new leader has all entries that were applied before | ibid., figure 3; TLA+ `LeaderCompleteness` | [`raft::leader_completeness`] |
//! | `raft-order` | I6: purged <= snapshot <= flushed <= applied <= committed <= last | openraft's invariants, and no RocksDB WAL | [`raft::index_order`] |
//! | `raft-monotonic` | I6: term, commit and applied index never fall within a process | ibid., section 5.1 | [`raft::monotonic`] |
//! | `replica-equality` | I7: nodes with the same applied index have the same state hash | TigerBeetle's state checker | [`equal_replicas`] |
//! | `honest-recovery` | I8: a node that lost synced data does not vote | Alagappan et al. 2018 (protocol-aware recovery) | [`recovery`] |
//! | `justified-stop` | I18: a node stops as diverged only after a rolled-back disk has split the history | `docs/protocol.md` | [`justified_stops`] |
//! | `justified-alarm` | I19: a self-check reports a damaged backup only if something has damaged one | `docs/protocol.md` | [`justified_alarms`] |
//! | `one-cluster` | nodes that initialise themselves found at most one cluster | ADR 23 | [`one_cluster`] |
//! | `one-history` | both sites have the same content at the same position | TigerBeetle's state checker | [`one_history`] |
//! | `one-primary` | one site acknowledges the writes of a reign; a secondary answers no client | Raft's election safety | [`one_primary`] |
//! | `recovery-point` | a promotion loses only the last writes, within the reported lag; a planned one loses none | NIST SP 800-34 | [`recovery_point`] |
//! | `planned-switch` | a secondary that a demoted site has reported as in step has all its writes | `docs/protocol.md` | [`operator::planned_switch`] |
//! | `announced-loss` | a promotion loses no write, or warns | `docs/protocol.md` | [`operator::announced_loss`] |
//! | `honest-status` | the status promises no more than a promotion delivers | `docs/protocol.md` | [`operator::honest_status`] |
//! | `one-site-serves` | of two sites that know each other at most one serves, on all its nodes; a rehearsal stops none | `docs/protocol.md` | [`operator::one_site_serves`] |
//! | `honest-readiness` | a node that refuses clients is not ready | `docs/protocol.md` | [`operator::honest_readiness`] |
//! | `fresh-read`, `true-cache`, `one-commit`, `durable-file`, `complete-read-set` | the rules inside the server | TigerBeetle's assertions | [`rules`] |
//! | `true-health` | L4: no node stays ready while all calls to it fail, or unready while all succeed | `docs/protocol.md` | [`true_health`] |
//! | `serves-again` | L1, L2: after all faults end, the cluster converges and accepts new writes | TigerBeetle's liveness mode, openraft's `liveness.rs` | [`liveness`] |
//! | `answers-in-time` | L3: each call on a healthy cluster gets an answer within its deadline | `docs/protocol.md` | [`liveness`] |

pub mod acl;
pub mod approvals;
pub mod audit_log;
pub mod backups;
pub mod cas;
pub mod durability;
pub mod equal_replicas;
pub mod events;
pub mod internal_errors;
pub mod isolation;
pub mod justified_alarms;
pub mod justified_stops;
pub mod leases;
pub mod leftovers;
pub mod linearizable;
pub mod liveness;
pub mod mounts;
pub mod objects;
pub mod one_cluster;
pub mod one_history;
pub mod one_primary;
pub mod operator;
pub mod phantom_reads;
pub mod plaintext;
pub mod plugins;
pub mod raft;
pub mod recovery;
pub mod recovery_point;
pub mod rules;
pub mod sealed;
pub mod single_use;
pub mod support;
pub mod token_lifetime;
pub mod true_health;

use crate::base::outcome::Violation;
use crate::base::sites::SiteLayout;
use crate::base::trace::Event;
use crate::history::access::AccessOp;
use crate::history::approvals::ApprovalRound;
use crate::history::events::EventHistory;
use crate::history::kv::KvOp;
use crate::history::leases::{Account, LeaseRecord, Outage};
use crate::history::objects::ObjectRound;

/// Data of a run that the checkers judge.
#[derive(Clone, Debug, Default)]
pub struct Evidence {
    /// The time by which the fault model lets a token's expiry be wrong, after jumps of less than a minute.
    pub clock_error_ns: u64,
    /// The clients' calls, in the order in which they began.
    pub ops: Vec<KvOp>,
    /// The clients' calls for tokens, policies, mounts and wrapped answers, in the order in which they began.
    pub access_ops: Vec<AccessOp>,
    /// The clients' calls for objects, by object.
    pub rounds: Vec<ObjectRound>,
    /// The events that clients have subscribed to.
    pub subscribers: EventHistory,
    pub approvals: Vec<ApprovalRound>,
    /// The events of the nodes and of the world, in order.
    pub events: Vec<Event>,
    /// Accounts that clients got with a lease.
    pub leases: Vec<LeaseRecord>,
    /// All accounts that the outside services ever had.
    pub accounts: Vec<Account>,
    /// Times at which the outside services were disturbed.
    pub outages: Vec<Outage>,
    /// Times at which each majority of a site had a round trip above the election timeout.
    pub slow_quorums: Vec<Outage>,
    /// End of the run in nanoseconds.
    pub end_ns: u64,
    /// The audit log of each node, if the run has audit logs.
    pub audit: Option<Vec<Vec<u8>>>,
    /// The output of each node's audit socket, if it has one.
    pub audit_socket_output: Vec<Vec<u8>>,
    /// Places where marked secrets were found in plain text.
    pub plaintext_leaks: Vec<String>,
    pub sites: SiteLayout,
}

pub struct Property {
    /// The name, which is printed with a violation.
    pub name: &'static str,
    pub check: fn(&Evidence) -> Vec<Violation>,
}

/// All properties, the most severe first.
pub const PROPERTIES: &[Property] = &[
    Property { name: "one-cluster", check: one_cluster::check },
    Property { name: "one-history", check: one_history::check },
    Property { name: "one-primary", check: one_primary::check },
    Property { name: "recovery-point", check: recovery_point::check },
    Property { name: "planned-switch", check: operator::planned_switch::check },
    Property { name: "announced-loss", check: operator::announced_loss::check },
    Property { name: "honest-status", check: operator::honest_status::check },
    Property { name: "one-site-serves", check: operator::one_site_serves::check },
    Property { name: "durable", check: durability::check },
    Property { name: "phantom", check: phantom_reads::check },
    Property { name: "linearizable", check: linearizable::check },
    Property { name: "cas", check: cas::check },
    Property { name: "isolation", check: isolation::check },
    Property { name: "authority", check: acl::check },
    Property { name: "lifetime", check: token_lifetime::check },
    Property { name: "leases", check: leases::check },
    Property { name: "once", check: single_use::check },
    Property { name: "mounts", check: mounts::check },
    Property { name: "objects", check: objects::check },
    Property { name: "approvals", check: approvals::check },
    Property { name: "plugins", check: plugins::check },
    Property { name: "events", check: events::check },
    Property { name: "no-internal-error", check: internal_errors::check },
    Property { name: "sealed-means-sealed", check: sealed::check },
    Property { name: "backups-kept", check: backups::check },
    Property { name: "kept-secret", check: plaintext::check },
    Property { name: "audited", check: audit_log::check },
    Property { name: "election-safety", check: raft::election_safety::check },
    Property { name: "state-machine-safety", check: raft::state_machine_safety::check },
    Property { name: "leader-completeness", check: raft::leader_completeness::check },
    Property { name: "raft-order", check: raft::index_order::check },
    Property { name: "raft-monotonic", check: raft::monotonic::check },
    Property { name: "replica-equality", check: equal_replicas::check },
    Property { name: "honest-recovery", check: recovery::check },
    Property { name: "justified-stop", check: justified_stops::check },
    Property { name: "justified-alarm", check: justified_alarms::check },
    Property { name: "rules", check: rules::check },
    Property { name: "true-health", check: true_health::check },
    Property { name: "answers-in-time", check: liveness::check },
];

/// Properties that hold for each cluster alone, if a run has several.
const OF_ONE_CLUSTER: [&str; 4] =
    ["election-safety", "state-machine-safety", "leader-completeness", "replica-equality"];

/// Start of the event that says that a node founds another cluster. The node's name follows.
pub const NEW_CLUSTER: &str = "new cluster on ";

/// The event that says that the newest cluster is gone.
pub const CLUSTER_DISCARDED: &str = "discarded the newest cluster";

/// Properties that hold for each branch of the clients' history alone, if it has several (see [`support::failovers`]).
const OF_ONE_BRANCH: [&str; 8] =
    ["durable", "phantom", "linearizable", "cas", "authority", "lifetime", "once", "mounts"];

/// Checks all properties of a run.
pub fn check_all(evidence: &Evidence) -> Vec<Violation> {
    let (clusters, mut branches) = (split_by_cluster(evidence), support::failovers::history_branches(evidence));
    if branches.is_empty() {
        branches = support::restores::history_branches(evidence);
    }
    let judge = |property: &Property| match property.name {
        name if OF_ONE_CLUSTER.contains(&name) && !clusters.is_empty() => {
            clusters.iter().flat_map(property.check).collect()
        }
        name if OF_ONE_BRANCH.contains(&name) && !branches.is_empty() => {
            branches.iter().flat_map(property.check).collect()
        }
        _ => (property.check)(evidence),
    };
    PROPERTIES.iter().flat_map(judge).collect()
}

/// Returns the events of each cluster, if there was more than one. Each site is a cluster. Without a second site, a node
/// that is wiped belongs to the newest cluster. After the step `roll-back`, the nodes without the lost writes are a new one.
fn split_by_cluster(evidence: &Evidence) -> Vec<Evidence> {
    if evidence.sites.is_multi_site() {
        let at = |site| evidence.events.iter().filter(move |event| evidence.sites.site_of_name(&event.node) == site);
        let cluster = |site| Evidence { events: at(site).cloned().collect(), ..Evidence::default() };
        return evidence.sites.all().map(cluster).collect();
    }
    if let Some(lost) = one_cluster::find_lost_cluster(&evidence.events) {
        let (before, after) = evidence.events.split_at(lost);
        return [before, after].map(|events| Evidence { events: events.to_vec(), ..Evidence::default() }).into();
    }
    let is_rollback = |event: &Event| event.kind == "world" && event.text.starts_with(support::restores::ROLLED_BACK);
    if !evidence.events.iter().any(|event| event.text.starts_with(NEW_CLUSTER) || is_rollback(event)) {
        return Vec::new();
    }
    let mut clusters = vec![Evidence::default()];
    let mut existing: Vec<usize> = Vec::new();
    // The cluster of the nodes that `of` does not name.
    let mut usual = 0;
    let mut of: std::collections::BTreeMap<&str, usize> = Default::default();
    for event in &evidence.events {
        if let Some(node) = event.text.strip_prefix(NEW_CLUSTER) {
            clusters.push(Evidence::default());
            of.insert(node, clusters.len() - 1);
            existing.push(clusters.len() - 1);
        } else if is_rollback(event) {
            // Until a keeper notices the split, it may apply entries of both histories.
            let keepers: Vec<&str> = raft::RaftEvent::from_event(event).text_field("keepers").split(',').collect();
            let next = clusters.len();
            clusters.resize(next + 1 + keepers.len(), Evidence::default());
            existing.push(next);
            (usual, of) = (next, keepers.into_iter().zip(next + 1..).collect());
        } else if event.text == CLUSTER_DISCARDED {
            existing.pop();
        } else if let Some(node) = event.text.strip_prefix("wipe ").filter(|_| event.kind == "world") {
            // A cluster that has run ends with the data of its only node.
            let is_lost = |newest: &mut usize| {
                of.iter().filter(|(_, its)| **its == *newest).map(|(name, _)| *name).eq([node])
                    && clusters[*newest].events.iter().any(|event| event.kind == "raft")
            };
            existing.pop_if(is_lost);
            of.insert(node, existing.last().copied().unwrap_or(0));
        }
        let its = of.get(event.node.as_str()).copied().unwrap_or(usual);
        clusters[its].events.push(event.clone());
    }
    clusters
}

/// Returns the calls of each key, in the order in which they began.
fn group_by_key(ops: &[KvOp]) -> std::collections::BTreeMap<&str, Vec<&KvOp>> {
    let mut keys: std::collections::BTreeMap<&str, Vec<&KvOp>> = Default::default();
    for op in ops {
        keys.entry(op.key.as_str()).or_default().push(op);
    }
    keys
}

#[cfg(test)]
mod tests {
    use super::sample::evidence_from_events;
    use super::*;

    #[test]
    fn each_cluster_is_judged_by_itself() {
        let leader = "role incarnation=1 term=4 role=leader last=1";
        let found = |world: &'static str, next: &'static str| {
            let lines = [
                ("n1", "raft", leader),
                ("world", "world", world),
                ("world", "world", "wipe n3"),
                (next, "raft", leader),
            ];
            check_all(&evidence_from_events(&lines)).len()
        };
        assert_eq!(found("crash n1", "n2"), 1);
        assert_eq!((found("new cluster on n2", "n2"), found("new cluster on n2", "n3")), (0, 0));
        assert_eq!(found("new cluster on n3", "n2"), 1, "n3 has its old data");
        let rejoined = [
            ("n1", "raft", leader),
            ("world", "world", "new cluster on n2"),
            ("n2", "raft", "role incarnation=2 term=1 role=leader last=1"),
            ("world", "world", "wipe n2"),
            ("n2", "raft", leader),
        ];
        assert_eq!(check_all(&evidence_from_events(&rejoined)).len(), 1, "n2 has returned to the first cluster");
        let two = evidence_from_events(&[("n1", "raft", leader), ("n2", "raft", leader)]);
        let at = |main| check_all(&Evidence { sites: SiteLayout { main, dr: 1, dr2: 0 }, ..two.clone() }).len();
        assert_eq!((at(1), at(2)), (0, 1));
    }
}

/// Hand-written histories for the checkers' negative tests.
#[cfg(test)]
pub(crate) mod sample {
    use super::*;
    use crate::history::kv::{KvCall, KvOutcome, Phase};

    pub fn kv_op(id: usize, ask: KvCall, span: (u64, u64), outcome: KvOutcome) -> KvOp {
        let (client, node, key) = (id, 0, "k".to_string());
        KvOp { id, client, node, key, call: ask, phase: Phase::Load, start_ns: span.0, end_ns: span.1, outcome }
    }

    pub fn put(id: usize, serial: u64, span: (u64, u64), version: u64) -> KvOp {
        kv_op(id, KvCall::Put { serial, cas: None }, span, KvOutcome::Written { version })
    }

    pub fn cas(id: usize, serial: u64, cas: u64, span: (u64, u64), outcome: KvOutcome) -> KvOp {
        kv_op(id, KvCall::Put { serial, cas: Some(cas) }, span, outcome)
    }

    pub fn unanswered_put(id: usize, serial: u64, start: u64) -> KvOp {
        kv_op(id, KvCall::Put { serial, cas: None }, (start, u64::MAX), KvOutcome::Unknown { why: "deadline".into() })
    }

    pub fn get(id: usize, span: (u64, u64), version: u64, serial: u64) -> KvOp {
        kv_op(id, KvCall::Get, span, KvOutcome::Read { version, serial })
    }

    pub fn get_missing(id: usize, span: (u64, u64)) -> KvOp {
        kv_op(id, KvCall::Get, span, KvOutcome::Missing)
    }

    pub fn evidence_from_ops(ops: Vec<KvOp>) -> Evidence {
        Evidence { ops, ..Evidence::default() }
    }

    pub fn evidence_from_events(lines: &[(&str, &'static str, &str)]) -> Evidence {
        let events = lines.iter().enumerate().map(|(i, (node, kind, text))| Event {
            ns: i as u64,
            node: node.to_string(),
            kind,
            text: text.to_string(),
        });
        Evidence { events: events.collect(), ..Evidence::default() }
    }
}
