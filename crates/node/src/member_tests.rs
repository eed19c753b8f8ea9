//! Joins, promotions, removals and roles on clusters in memory, with paused time. The tests run the background jobs
//! themselves, so that they can stop between two steps.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

use crate::Node;
use crate::autopilot::{Config, is_stable};
use crate::relatives::founder::{FoundingGuard, Offer, Target};
use crate::state::UnsealedKeys;
use crate::testing::{self, request};
use holdfast_backend::logical::Error;
use holdfast_base::records::plain;
use holdfast_base::runtime::Runtime;
use holdfast_base::runtime::mem_disk::MemDisk;
use holdfast_raft::ProposeError;
use holdfast_raft::command::CommandBody;
use holdfast_raft::testing::{PATIENCE, paused_runtime, setup_at, wait_until};
use holdfast_raft::transport::testing::TestNet;
use holdfast_raft::types::{Incarnation, Member};

const ENTRY_BYTES_MAX: usize = 32 << 10;

/// Pause between two rounds of the background jobs.
const ROUND: Duration = Duration::from_millis(50);

/// A cluster whose active node has the name `a`.
struct Cluster {
    runtime: Runtime,
    net: TestNet,
    active: Node,
    /// Disk of the active node.
    disk: MemDisk,
    unsealed: UnsealedKeys,
    share: Value,
}

impl Cluster {
    async fn with_one_node() -> Cluster {
        let (net, disk) = (TestNet::default(), MemDisk::new());
        let runtime = paused_runtime(&net);
        let active = start(&runtime, &disk, "a").await;
        let made = active.init(&request(&json!({ "secret_shares": 1, "secret_threshold": 1 }))).await;
        let made: Value = serde_json::from_slice(&made.expect("a cluster").raw.expect("a body").body).expect("JSON");
        let share = json!({ "key": made["keys_base64"][0] });
        active.unseal(&request(&share)).await.expect("a valid share");
        wait_until("the first node is active", || active.is_active()).await;
        let unsealed = active.require_unsealed().await.expect("unsealed");
        Cluster { runtime, net, active, disk, unsealed, share }
    }

    /// Joins a new node, which is a learner until the background jobs promote it.
    async fn join(&self, label: &str, non_voter: bool) -> Node {
        let node = start(&self.runtime, &MemDisk::new(), label).await;
        let target = json!({ "leader_api_addr": self.active.api_addr(), "retry": true, "non_voter": non_voter });
        node.serve_join_request(&request(&target)).await.expect("a valid request");
        node.store_challenge(self.active.create_join_challenge().await.expect("a challenge"), "a");
        node.unseal(&request(&self.share)).await.expect("a valid share");
        let answer = node.join_answer().expect("the seal key").expect("an answer");
        node.accept_grant(&self.active.admit_learner(&answer).await.expect("a grant")).await.expect("a valid grant");
        wait_until("the new node is unsealed", || node.cached_secrets().is_some()).await;
        node
    }

    /// Joins a new node, and waits until it votes and is fit.
    async fn join_as_voter(&self, label: &str) -> Node {
        let node = self.join(label, false).await;
        self.run_jobs_until("the node is a fit voter", || self.is_voter(id(&node)) == Some(true) && self.is_fit(&node))
            .await;
        node
    }

    /// Returns whether the active node counts another node as fit.
    fn is_fit(&self, node: &Node) -> bool {
        self.active.raft.transport().peer(id(node)).is_some_and(|peer| peer.fit)
    }

    async fn seal(&self, node: &Node) {
        node.seal_locally("a test");
        wait_until("the active node knows of the seal", || !self.is_fit(node)).await;
    }

    async fn demote(&self, label: &str) -> Result<(), Error> {
        self.active.set_voter_status(&self.unsealed, &request(&json!({ "server_id": label })), false).await.map(drop)
    }

    /// Adds a learner that never answers.
    async fn add_lost_learner(&self, incarnation: Incarnation, label: &str) {
        let member = Member { label: label.into(), address: "lost:8201".into(), public_key: [7; 32] };
        self.active.raft.add_learner(incarnation, member).await.expect("a learner");
        wait_until("the learner is a member", || self.is_voter(incarnation).is_some()).await;
    }

    /// Returns whether a member votes; `None` if it is not a member.
    fn is_voter(&self, incarnation: Incarnation) -> Option<bool> {
        let mut members = self.active.raft.members().into_iter();
        members.find(|member| member.incarnation == incarnation).map(|member| member.voter)
    }

    /// Runs the background jobs for members once, in the order of the server.
    async fn run_jobs(&self) {
        let (node, unsealed) = (&self.active, &self.unsealed);
        node.finish_removals(unsealed).await.expect("finish_removals");
        node.remove_dead_member(unsealed, node.active_term().expect("the first node stays active"))
            .await
            .expect("remove_dead");
        node.promote_learners(unsealed).await.expect("promote_learners");
        node.restore_non_voters(unsealed).await.expect("restore_non_voters");
    }

    /// Runs the background jobs until the condition holds. Returns the time that this took.
    async fn run_jobs_until(&self, what: &str, holds: impl Fn() -> bool) -> Duration {
        let began = Instant::now();
        while !holds() {
            assert!(began.elapsed() < PATIENCE, "not in time: {what}");
            self.run_jobs().await;
            tokio::time::sleep(ROUND).await;
        }
        began.elapsed()
    }

    /// Runs the background jobs until autopilot no longer counts every node as stable.
    async fn pass_beginning_of_term(&self) {
        let unknown = id(&self.active) ^ 1;
        self.run_jobs().await;
        self.run_jobs_until("the term is no longer new", || !is_stable(&self.active, &Config::default(), unknown))
            .await;
    }

    /// Takes a member out of the membership without a removal, as a leader does that fails while it demotes the member.
    async fn drop_from_membership(&self, incarnation: Incarnation) {
        self.active.raft.remove(incarnation).await.expect("a new membership");
        wait_until("the node is not a member", || self.is_voter(incarnation).is_none()).await;
    }
}

/// Starts a node with an address of its own.
async fn start(runtime: &Runtime, disk: &MemDisk, label: &str) -> Node {
    let runtime = Runtime { disk: disk.disk(), ..runtime.clone() };
    let mut setup = setup_at(label, &format!("node-{}", runtime.entropy.next_u64()));
    setup.options.entry_bytes_max = ENTRY_BYTES_MAX;
    let node = testing::start(runtime, setup).await;
    node.serve_cluster_port();
    tokio::spawn(node.clone().follow_role());
    tokio::spawn(node.clone().run_seal_driver());
    node
}

fn id(node: &Node) -> Incarnation {
    node.raft.identity().incarnation()
}

#[tokio::test(start_paused = true)]
async fn a_new_node_must_be_stable_to_vote_except_in_a_new_term() {
    let cluster = Cluster::with_one_node().await;
    let wanted = Config::default().server_stabilization_time;
    let early = id(&cluster.join("b", false).await);
    let took = cluster.run_jobs_until("the early node votes", || cluster.is_voter(early) == Some(true)).await;
    assert!(took < wanted / 2, "{took:?}");

    cluster.pass_beginning_of_term().await;
    let late = id(&cluster.join("c", false).await);
    let took = cluster.run_jobs_until("the late node votes", || cluster.is_voter(late) == Some(true)).await;
    assert!(took >= wanted && took < wanted * 2, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_drops_out_is_no_longer_stable() {
    let cluster = Cluster::with_one_node().await;
    let node = id(&cluster.join("b", true).await);
    let is_stable = || is_stable(&cluster.active, &Config::default(), node);
    cluster.pass_beginning_of_term().await;
    cluster.run_jobs_until("the node is stable", is_stable).await;
    cluster.drop_from_membership(node).await;
    cluster.run_jobs().await;
    assert!(!is_stable());
}

#[tokio::test(start_paused = true)]
async fn a_node_that_asks_to_join_as_a_non_voter_is_not_promoted() {
    let cluster = Cluster::with_one_node().await;
    // The first node would be promoted first, if it were to vote.
    let (first, second) = (id(&cluster.join("b", true).await), id(&cluster.join("c", false).await));
    cluster.run_jobs_until("the second node votes", || cluster.is_voter(second) == Some(true)).await;
    assert_eq!(cluster.is_voter(first), Some(false));
}

#[tokio::test(start_paused = true)]
async fn a_new_node_with_the_name_of_a_demoted_one_votes() {
    let cluster = Cluster::with_one_node().await;
    let old = cluster.join_as_voter("b").await;
    cluster.demote("b").await.unwrap();
    cluster.active.remove_member(&cluster.unsealed, "b").await.unwrap();
    cluster.run_jobs_until("the node is removed", || cluster.active.removal_index(id(&old)).is_some()).await;
    cluster.join_as_voter("b").await;
}

#[tokio::test(start_paused = true)]
async fn a_non_voter_that_drops_out_is_added_again_unless_it_was_removed() {
    let cluster = Cluster::with_one_node().await;
    let node = id(&cluster.join("b", true).await);
    cluster.run_jobs().await;
    cluster.drop_from_membership(node).await;
    cluster.run_jobs_until("the node is a non-voter again", || cluster.is_voter(node) == Some(false)).await;

    cluster.active.remove_member(&cluster.unsealed, "b").await.unwrap();
    cluster.run_jobs_until("the node is removed", || cluster.active.removal_index(node).is_some()).await;
    cluster.run_jobs().await;
    assert_eq!(cluster.is_voter(node), None);
}

#[tokio::test(start_paused = true)]
async fn a_learner_with_the_name_of_the_active_node_is_removed() {
    let cluster = Cluster::with_one_node().await;
    let (active, secrets) = (&cluster.active, &cluster.unsealed.secrets);
    // This is the state after an earlier leader has admitted the learner, while the active node was lost.
    let double = start(&cluster.runtime, &MemDisk::new(), "a").await;
    double.join_own_cluster(&secrets.cluster, &secrets.cluster_key).await.unwrap();
    double.raft.transport().set_members(active.raft.member_map());
    let (address, public_key) = (double.raft.transport().advertised_address(), double.raft.identity().public_key());
    active.raft.add_learner(id(&double), Member { label: "a".into(), address, public_key }).await.unwrap();

    cluster.run_jobs_until("the learner is removed", || active.removal_index(id(&double)).is_some()).await;
    assert_eq!((cluster.is_voter(id(active)), cluster.is_voter(id(&double))), (Some(true), None));
}

#[tokio::test(start_paused = true)]
async fn a_removal_can_be_repeated_but_an_unknown_name_is_refused() {
    let cluster = Cluster::with_one_node().await;
    cluster.add_lost_learner(7, "b").await;
    for _ in 0..2 {
        assert_eq!(cluster.active.remove_member(&cluster.unsealed, "b").await, Ok(()));
        assert_eq!(cluster.is_voter(7), None);
    }
    let unknown = cluster.active.remove_member(&cluster.unsealed, "c").await;
    assert_eq!(unknown, Err(Error::invalid("no member has the node id \"c\"")));
}

/// Without the mark, the member would never be added to the list of removed incarnations, and could still connect.
#[tokio::test(start_paused = true)]
async fn a_member_stays_if_the_mark_of_its_removal_cannot_be_stored() {
    let cluster = Cluster::with_one_node().await;
    // The mark contains the name, so it does not fit into a log entry. A change of the membership has no such limit.
    let label = "b".repeat(ENTRY_BYTES_MAX);
    cluster.add_lost_learner(7, &label).await;
    assert_eq!(cluster.active.remove_member(&cluster.unsealed, &label).await, Err(Error::EntryTooLarge));
    assert_eq!(cluster.is_voter(7), Some(false));
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_removal_is_finished_once() {
    let cluster = Cluster::with_one_node().await;
    let (active, unsealed) = (&cluster.active, &cluster.unsealed);
    cluster.add_lost_learner(7, "b").await;
    let member = active.raft.members().into_iter().find(|member| member.incarnation == 7).unwrap();
    active.mark_removal(unsealed, &member, false).await.unwrap();
    cluster.drop_from_membership(7).await;
    assert_eq!(active.removal_index(7), None);
    assert_eq!(active.finish_removals(unsealed).await, Ok(true));
    assert!(active.removal_index(7).is_some());
    assert_eq!(active.finish_removals(unsealed).await, Ok(false));
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_removal_of_a_non_voter_ends() {
    let cluster = Cluster::with_one_node().await;
    let (active, node) = (&cluster.active, id(&cluster.join("b", true).await));
    cluster.run_jobs().await;
    let member = active.raft.members().into_iter().find(|member| member.incarnation == node).unwrap();
    active.mark_removal(&cluster.unsealed, &member, false).await.unwrap();
    cluster.run_jobs_until("the node is removed", || active.removal_index(node).is_some()).await;
    assert_eq!(cluster.is_voter(node), None);
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_removal_of_the_last_unsealed_voter_waits_for_another_one() {
    let cluster = Cluster::with_one_node().await;
    let (active, unsealed, other) = (&cluster.active, &cluster.unsealed, cluster.join_as_voter("b").await);
    let member = active.raft.members().into_iter().find(|member| member.incarnation == id(active)).unwrap();
    active.mark_removal(unsealed, &member, false).await.unwrap();

    cluster.seal(&other).await;
    assert_eq!(active.finish_removals(unsealed).await, Ok(false));
    assert_eq!(cluster.is_voter(id(active)), Some(true));

    other.unseal(&request(&cluster.share)).await.expect("a valid share");
    wait_until("the other node is fit again", || cluster.is_fit(&other)).await;
    assert_eq!(active.finish_removals(unsealed).await, Ok(true));
    wait_until("the other node is active", || other.is_active()).await;
    assert_eq!(other.finish_removals(&other.require_unsealed().await.unwrap()).await, Ok(true));
    assert!(other.removal_index(id(active)).is_some());
}

#[tokio::test(start_paused = true)]
async fn two_removals_at_once_leave_an_unsealed_voter() {
    let cluster = Cluster::with_one_node().await;
    let (active, other) = (&cluster.active, cluster.join_as_voter("b").await);
    cluster.seal(&cluster.join_as_voter("c").await).await;
    let removed = tokio::join!(active.remove_from_membership(id(&other)), active.remove_from_membership(id(active)));
    assert!(matches!(removed, (Ok(()), Err(ProposeError::Refused(_)))), "{removed:?}");
}

#[tokio::test(start_paused = true)]
async fn the_last_unsealed_voter_is_not_demoted_but_a_sealed_one_is() {
    let cluster = Cluster::with_one_node().await;
    let other = cluster.join_as_voter("b").await;
    cluster.seal(&other).await;
    let refusal = cluster.demote("a").await.unwrap_err().to_string();
    assert!(refusal.contains("there would be no active node"), "{refusal}");
    cluster.demote("b").await.unwrap();
    wait_until("the sealed node has no vote", || cluster.is_voter(id(&other)) == Some(false)).await;
    assert_eq!(cluster.is_voter(id(&cluster.active)), Some(true));
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_cannot_audit_keeps_the_last_fit_voter() {
    let cluster = Cluster::with_one_node().await;
    let other = cluster.join_as_voter("b").await;
    cluster.active.raft.set_leader_eligibility(true, false);
    let removed = cluster.active.remove_from_membership(id(&other)).await;
    assert!(matches!(removed, Err(ProposeError::Refused(_))), "{removed:?}");
}

#[tokio::test(start_paused = true)]
async fn a_removed_node_deletes_its_keys() {
    let cluster = Cluster::with_one_node().await;
    let node = cluster.join("b", false).await;
    cluster.active.remove_member(&cluster.unsealed, "b").await.unwrap();
    wait_until("the node knows of its removal", || node.is_self_removed()).await;
    wait_until("the node is sealed", || node.cached_secrets().is_none()).await;
    assert!(node.barrier.keyring().is_err());
}

#[tokio::test(start_paused = true)]
async fn failed_challenges_are_counted_by_target() {
    let cluster = Cluster::with_one_node().await;
    let node = start(&cluster.runtime, &MemDisk::new(), "b").await;
    for target in ["x", "y", "x"] {
        node.store_challenge(cluster.active.create_join_challenge().await.unwrap(), target);
        node.drop_challenge();
    }
    // There is no challenge now, so nothing has failed.
    node.drop_challenge();
    assert_eq!(["x", "y", "z"].map(|target| node.challenge_failures(target)), [2, 1, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_leader_becomes_active_only_after_a_quorum_has_confirmed_it() {
    let cluster = Cluster::with_one_node().await;
    let other = id(&cluster.join("b", false).await);
    cluster.run_jobs_until("the other node votes", || cluster.is_voter(other) == Some(true)).await;
    let leader = &cluster.active;
    // Raft counts the node as the leader for some time after the last acknowledgement.
    cluster.net.set_silent(true);
    assert!(leader.role.clear_active().is_some() && leader.raft.leader_term().is_some());
    wait_until("the leadership ends", || {
        assert!(!leader.is_active());
        leader.raft.leader_term().is_none()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_node_with_a_failed_disk_reports_itself_as_sealed() {
    let cluster = Cluster::with_one_node().await;
    assert!(!cluster.active.health().sealed);
    cluster.disk.crash();
    assert!(cluster.active.raft.propose(CommandBody::Noop).await.is_err());
    wait_until("the node has noticed the failure", || cluster.active.raft.fault().is_some()).await;
    let health = cluster.active.health();
    assert!(health.sealed && health.fault.as_ref() == Some(&health.reason), "{health:?}");
}

#[tokio::test(start_paused = true)]
async fn health_names_a_refusal_only_on_a_node_without_a_leader() {
    let cluster = Cluster::with_one_node().await;
    let (active, secrets) = (&cluster.active, &cluster.unsealed.secrets);
    let stranger = start(&cluster.runtime, &MemDisk::new(), "b").await;
    let other = plain::Init { cluster_id: "other".into(), ..secrets.cluster.clone() };
    stranger.join_own_cluster(&other, &secrets.cluster_key).await.unwrap();
    let address = |node: &Node| node.raft.transport().advertised_address();
    for (from, to) in [(&stranger, active), (active, &stranger)] {
        assert!(from.discover_member(&address(to)).await.is_err());
        assert_eq!(from.raft.transport().refusals().len(), 1);
    }
    let reason = stranger.health().reason;
    assert!(reason.starts_with(&format!("{} does not admit this node: ", address(active))), "{reason}");
    assert_eq!(active.health().reason, "");
}

#[tokio::test(start_paused = true)]
async fn a_new_member_that_has_not_applied_a_restore_keeps_and_reports_the_key_of_the_backup() {
    let cluster = Cluster::with_one_node().await;
    let (member, backup_key) = (cluster.join("b", false).await, [9; 32]);
    // The grant has named a key that the state lacks.
    let mut granted = member.raft.identity().cluster().expect("a member");
    granted.keys.insert(0, backup_key);
    member.raft.identity().join_cluster(granted).await.unwrap();
    member.serve_relative_questions();

    let empty = start(&cluster.runtime, &MemDisk::new(), "c").await;
    let address = member.raft.transport().advertised_address();
    empty.set_target_source(Box::new(move |_| {
        vec![Target { name: "b".into(), addresses: vec![address.clone()], api: None }]
    }));
    let running = FoundingGuard::new(&empty).choose_founder(Offer::Nothing, "/no-permit".as_ref()).await;
    let running = running.unwrap().expect("a running cluster");
    assert!(running.keys.contains(&backup_key));

    member.load_cluster_state().await.unwrap();
    assert!(member.raft.identity().cluster().expect("a member").keys.contains(&backup_key));
}
