//! Requests that wait while the keys, the state or the role of their node change. Each test fails without the guard at a
//! mark (`scenarios/marks.txt`).

use std::cell::Cell;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use holdfast_backend::logical::Error;
use holdfast_backend::logical::Operation::{Read, Update};
use holdfast_base::limits::Limits;
use holdfast_base::runtime::delay::{DelayPoint, DelaySource, install};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::sync::oneshot;

use crate::support::mock_server::MockServer;
use crate::support::{LocalNode, assert_contains_all, wait_until};

#[derive(Clone, Copy, PartialEq)]
enum Point {
    Delay(DelayPoint),
    Hold(&'static str),
}

struct Breakpoint {
    point: Point,
    /// Number of times that the request may still pass the point.
    passes: Cell<usize>,
    pause: Cell<Option<BoxFuture<'static, ()>>>,
}

tokio::task_local! {
    static BREAKPOINT: Breakpoint;
}

struct Breakpoints;

impl DelaySource for Breakpoints {
    fn delay(&self, wait: DelayPoint) -> Option<BoxFuture<'static, ()>> {
        pause_at(Point::Delay(wait))
    }

    fn hold(&self, name: &'static str) -> Option<BoxFuture<'static, ()>> {
        pause_at(Point::Hold(name))
    }

    fn misses_cache(&self) -> bool {
        BREAKPOINT.try_with(|_| ()).is_ok()
    }
}

fn pause_at(point: Point) -> Option<BoxFuture<'static, ()>> {
    let take_pause = |breakpoint: &Breakpoint| {
        let passes = &breakpoint.passes;
        let is_hit = breakpoint.point == point && passes.replace(passes.get().saturating_sub(1)) == 0;
        if is_hit { breakpoint.pause.take() } else { None }
    };
    BREAKPOINT.try_with(take_pause).ok().flatten()
}

/// Lets `request` pass the point `passes` times, and suspends it there the next time until `rival` has run. Returns both
/// results, or `None` if the request ended earlier.
async fn race<A, B>(
    point: Point,
    passes: usize,
    request: impl Future<Output = A>,
    rival: impl Future<Output = B>,
) -> Option<(A, B)> {
    install(Breakpoints);
    let ((report, suspended), (resume, resumed)) = (oneshot::channel(), oneshot::channel());
    let pause = async move {
        report.send(()).expect("the rival waits");
        resumed.await.expect("the rival ends");
    };
    let breakpoint = Breakpoint { point, passes: Cell::new(passes), pause: Cell::new(Some(pause.boxed())) };
    let rival = async {
        suspended.await.ok()?;
        let result = rival.await;
        resume.send(()).expect("the request waits");
        Some(result)
    };
    let (first, second) = tokio::join!(Box::pin(BREAKPOINT.scope(breakpoint, request)), Box::pin(rival));
    Some((first, second?))
}

async fn create_secret(node: &LocalNode) {
    node.write("sys/mounts/kv", json!({ "type": "kv" })).await;
    node.write("kv/a", json!({ "value": "old" })).await;
}

async fn read_secret(node: &LocalNode, token: &str) -> Result<Value, Error> {
    Ok(node.call(Read, "kv/a", token, json!({})).await?.data.expect("data")["value"].clone())
}

#[tokio::test]
async fn a_read_decrypts_a_value_of_a_newer_key() {
    let node = LocalNode::start().await;
    create_secret(&node).await;
    let rotation = async {
        node.write("sys/rotate", json!({})).await;
        node.write("kv/a", json!({ "value": "new" })).await;
    };
    let results = race(Point::Delay(DelayPoint::ReadIndex), 0, read_secret(&node, &node.root), rotation).await;
    assert_eq!(results.expect("a race").0, Ok(json!("new")));
}

#[tokio::test]
async fn a_demotion_refuses_a_waiting_read() {
    let data = tempfile::tempdir().expect("a directory");
    let node = LocalNode::start_in(Some(data.path()), &[], Limits::PRODUCTION).await;
    create_secret(&node).await;
    node.write("sys/replication/dr/primary/enable", json!({})).await;
    let demotion = node.write("sys/replication/dr/primary/demote", json!({}));
    let results = race(Point::Delay(DelayPoint::ReadIndex), 0, read_secret(&node, &node.root), demotion).await;
    let refusal = read_secret(&node, &node.root).await.expect_err("a secondary serves no secret");
    assert_eq!(results.expect("a race").0, Err(refusal));
}

#[tokio::test]
async fn a_token_reads_nothing_from_a_snapshot_that_lacks_it() {
    let data = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    // A request that has used up its repeats no longer checks whether its records have changed.
    let limits = Limits { conflict_retries: 0, ..Limits::PRODUCTION };
    let active = LocalNode::start_in(Some(data[0].path()), &[], limits).await;
    let standby = active.start_non_voter(data[1].path()).await;
    create_secret(&active).await;
    let snapshot = active.save_snapshot(&active.root).await.expect("a snapshot");
    for node in [&active, &standby] {
        for passes in 0.. {
            active.write("kv/a", json!({ "value": "new" })).await;
            let (token, _) = active.create_token(&active.root, json!({})).await;
            let epoch = node.epoch();
            let read = async {
                loop {
                    match read_secret(node, &token).await {
                        // The standby's read index was late.
                        Err(Error::Standby) if node.epoch() == epoch => tokio::task::yield_now().await,
                        answer => return answer,
                    }
                }
            };
            let restore = async {
                active.restore_snapshot(snapshot.clone()).await.expect("a restore");
                wait_until("the standby has restored", async || standby.epoch() == active.epoch()).await;
            };
            let Some((answer, ())) = race(Point::Delay(DelayPoint::Read), passes, read, restore).await else {
                assert!(passes >= 4, "the request waits before and after it reads the token and the secret");
                break;
            };
            assert_ne!(answer, Ok(json!("old")), "after {passes} waits");
        }
    }
}

/// Two voters, of which the first is active.
struct VoterPair {
    nodes: [Arc<LocalNode>; 2],
    _data: [TempDir; 2],
}

impl VoterPair {
    async fn start() -> VoterPair {
        let data = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
        let first = LocalNode::start_in(Some(data[0].path()), &[], Limits::PRODUCTION).await;
        let second = first.start_non_voter(data[1].path()).await;
        let promote = async || {
            first.call(Update, "sys/storage/raft/promote", &first.root, json!({ "server_id": "standby" })).await.is_ok()
        };
        wait_until("the standby votes", promote).await;
        VoterPair { nodes: [first, second], _data: data }
    }
}

async fn hand_over(active: &LocalNode, standby: &LocalNode) {
    let step_down = async || {
        // A transfer fails if the successor is slow.
        drop(active.call(Update, "sys/step-down", &active.root, json!({})).await);
        standby.is_active() && !active.is_active()
    };
    wait_until("the standby is active", step_down).await;
}

#[tokio::test]
async fn a_deposed_leader_forwards_no_request_that_has_used_its_token() {
    let VoterPair { nodes: [first, second], .. } = &VoterPair::start().await;
    create_secret(first).await;
    let (token, _) = first.create_token(&first.root, json!({ "num_uses": 2 })).await;
    let write = first.call(Update, "kv/a", &token, json!({ "value": "new" }));
    // The first commit counts the use.
    let (answer, ()) = race(Point::Hold("commit"), 1, write, hand_over(first, second)).await.expect("a race");
    let error = answer.expect_err("the node is deposed");
    assert!(matches!(error, Error::Unavailable(_)), "the next leader would count a second use: {error}");
}

/// The read index of the next leader does not prove that the state was current when the request read it.
#[tokio::test]
async fn a_deposed_leader_forwards_a_request_that_its_old_state_refuses() {
    let VoterPair { nodes: [first, second], .. } = &VoterPair::start().await;
    create_secret(first).await;
    let write = first.call(Update, "kv/a", "later", json!({ "value": "new" }));
    let rival = async {
        hand_over(first, second).await;
        second.create_token(&second.root, json!({ "id": "later" })).await;
    };
    let (answer, ()) = race(Point::Delay(DelayPoint::ReadIndex), 0, write, rival).await.expect("a race");
    assert_eq!(answer.err(), Some(Error::Standby));
}

#[tokio::test]
async fn a_restore_fails_if_another_one_overtakes_it() {
    let VoterPair { nodes: [first, second], .. } = &VoterPair::start().await;
    create_secret(first).await;
    let old = first.save_snapshot(&first.root).await.expect("a snapshot");
    first.write("kv/a", json!({ "value": "new" })).await;
    let new = first.save_snapshot(&first.root).await.expect("a snapshot");
    let rival = async {
        hand_over(first, second).await;
        second.restore_snapshot(new).await.expect("a restore");
        hand_over(second, first).await;
    };
    let (answer, ()) = race(Point::Hold("restore"), 0, first.restore_snapshot(old), rival).await.expect("a race");
    assert_contains_all(&answer.expect_err("a refusal").to_string(), &["another restore finished first"]);
    assert_eq!(read_secret(first, &first.root).await, Ok(json!("new")));
}

/// Mounts `aws/` with the role `user`, at an IAM that accepts all calls.
async fn mount_aws(node: &LocalNode) -> MockServer {
    let key = "<Response><CreateAccessKeyResult><AccessKey><AccessKeyId>K</AccessKeyId>\
               <SecretAccessKey>s</SecretAccessKey></AccessKey></CreateAccessKeyResult></Response>";
    let iam = MockServer::start(&[(200, key); 100]);
    let root =
        json!({ "access_key": "K", "secret_key": "s", "iam_endpoint": iam.address, "sts_endpoint": iam.address });
    node.write("sys/mounts/aws", json!({ "type": "aws" })).await;
    node.write("aws/config/root", root).await;
    node.write("aws/roles/user", json!({ "credential_type": "iam_user", "policy_arns": "a" })).await;
    iam
}

/// Returns the id of the new user's lease.
async fn create_user(node: &LocalNode, token: &str) -> Result<String, Error> {
    Ok(node.call(Read, "aws/creds/user", token, json!({})).await?.lease.expect("a lease").id)
}

fn count_calls(iam: &MockServer, action: &str) -> usize {
    iam.requests().iter().filter(|request| request.contains(&format!("Action={action}&"))).count()
}

#[tokio::test]
async fn a_conflict_repeats_only_the_commit_of_an_external_change() {
    let node = LocalNode::start().await;
    let iam = mount_aws(&node).await;
    let (token, _) = node.create_token(&node.root, json!({ "ttl": "1h" })).await;
    let renewal = node.write("auth/token/renew", json!({ "token": token }));
    let (lease, _) =
        race(Point::Hold("result-prepared"), 0, create_user(&node, &token), renewal).await.expect("a race");
    assert!(has_lease(&node, &lease.expect("credentials")).await);
    assert_eq!((count_calls(&iam, "CreateUser"), count_calls(&iam, "DeleteUser")), (1, 0));
}

#[tokio::test]
async fn a_user_that_the_next_leader_has_deleted_is_neither_returned_nor_created_again() {
    for leads_again in [false, true] {
        let VoterPair { nodes: [first, second], .. } = &VoterPair::start().await;
        let iam = mount_aws(first).await;
        let rollback = async {
            hand_over(first, second).await;
            wait_until("the user is deleted", async || count_calls(&iam, "DeleteUser") > 0).await;
            if leads_again {
                hand_over(second, first).await;
            }
        };
        let results = race(Point::Hold("result-prepared"), 0, create_user(first, &first.root), rollback).await;
        let (answer, ()) = results.expect("a race");
        assert!(matches!(answer, Err(Error::Unavailable(_))), "leads again: {leads_again}, {answer:?}");
    }
}

/// Otherwise the other service could keep the expiry of the renewal that was not committed.
#[tokio::test]
async fn a_lease_has_one_renewal_at_a_time() {
    let node = LocalNode::start().await;
    let _iam = mount_aws(&node).await;
    let lease = create_user(&node, &node.root).await.expect("credentials");
    let renew = async || node.call(Update, "sys/leases/renew", &node.root, json!({ "lease_id": lease })).await.err();
    let errors = race(Point::Hold("lease-renewal"), 0, renew(), renew()).await.expect("a race");
    assert!(matches!(errors, (None, Some(Error::Unavailable(_)))), "{errors:?}");
}

async fn has_lease(node: &LocalNode, id: &str) -> bool {
    node.call(Update, "sys/leases/lookup", &node.root, json!({ "lease_id": id })).await.is_ok()
}

#[tokio::test]
async fn a_revocation_by_prefix_does_not_wait_for_later_leases() {
    let node = LocalNode::start().await;
    node.mount_one_time_passwords().await;
    let earlier = node.create_lease(&node.root).await;
    let revocation = node.call(Update, "sys/leases/revoke-prefix/ssh", &node.root, json!({ "sync": true }));
    // The first commit stores the revocation.
    let (answer, later) =
        race(Point::Hold("commit"), 1, revocation, node.create_lease(&node.root)).await.expect("a race");
    assert!(!answer.expect("a revocation").accepted, "the answer says that the revocation goes on");
    assert_eq!((has_lease(&node, &earlier).await, has_lease(&node, &later).await), (false, true));
}

#[tokio::test]
async fn a_revocation_by_prefix_succeeds_if_the_job_overtakes_it() {
    let node = LocalNode::start().await;
    node.mount_one_time_passwords().await;
    let lease = node.create_lease(&node.root).await;
    let revocation = node.call(Update, "sys/leases/revoke-prefix/ssh", &node.root, json!({ "sync": true }));
    let job = wait_until("the job has deleted the lease", async || !node.has_key_with(&lease).await);
    let (answer, ()) = race(Point::Hold("commit"), 1, revocation, job).await.expect("a race");
    assert_eq!(answer.err(), None);
}
